"""Scale the spread of a committee to its errors on held-out structures."""

import json
import math
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
from ase import Atoms

from ..averages import reliability
from ..averages.result_rows import rounded
from ..base.arrays import Array
from ..base.model_notes import FIT_KEY
from ..base.outputs import CalibratedFile, ModelFile
from ..base.tables import PathLike
from ..errors import QuorumError, progress, warn
from ..migrations.pickles import Restorable
from ..structures.consistency import better_unit
from ..structures.labels import digest_of, groups_of, is_free_atom, take_results
from ..structures.read import read_frames
from .built_in import SEEN_KEY
from .committee import assemble, save
from .compiled import CompiledPotential, compiled
from .density.redraw import training_and_held_out, with_new_members
from .load import find_model, load_quietly, several
from .metatomic import MetatomicPotential
from .potential import Potential
from .scaled import write_members


@dataclass(frozen=True)
class Calibration(Restorable):
    """The result of `calibrate`.

    Attributes:
        alpha, alpha_error: factor by which the spread was scaled, and its standard error.
        table: errors and spread before and after, as text.
        notes: sentences on energies of free atoms that were shifted.
        energies_eV, members_eV: (n,) held-out energies, and (n, K) those of the members as given.
        n_atoms, groups: (n,) size and kind of each structure.
        fitted: the committee is from `quorum fit`.
    """

    alpha: float
    alpha_error: float
    table: str
    notes: list[str]
    energies_eV: Array = field(repr=False)
    members_eV: Array = field(repr=False)
    n_atoms: Array = field(repr=False)
    groups: Any = field(repr=False)
    fitted: bool

    def reliabilities(self) -> list[tuple[str, reliability.Reliability]]:
        """Errors against the spread in meV per atom, as given and calibrated, each with a title."""
        per_atom = 1e3 * self.members_eV / self.n_atoms[:, None]
        numbers = 1e3 * (self.energies_eV / self.n_atoms), per_atom.mean(axis=1)
        spread, n_members = per_atom.std(axis=1, ddof=1), per_atom.shape[1]
        options: dict[str, Any] = {"groups": self.groups, "fitted": self.fitted}
        alpha, error, _ = rounded(self.alpha, self.alpha_error, math.nan, 0.0)
        title = f"calibrated, α = {alpha} ± {error}"
        return [
            (name, reliability.reliability(*numbers, x * spread, n_members, alpha=x, **options))
            for name, x in (("as given", 1.0), (title, self.alpha))
            if x  # a spread of 0 predicts nothing; `calibrate` has warned
        ]


def calibrate(
    model: PathLike,
    heldout: PathLike,
    output: PathLike,
    *,
    data: Sequence[PathLike] = (),
    energy_key: str | None = None,
    forces_key: str | None = None,
    device: str = "cpu",
    extensions: str | None = None,
    elements: Sequence[str] | None = None,
    units: str | None = None,
    cell: Sequence[float] | None = None,
) -> Calibration:
    """Write a committee whose spread is as large as its errors on held-out structures.

    Args:
        model: four members or more: a shipped name, a metatomic file, a Python file of members,
            or several files in one text.
        heldout: structures with DFT energies, to which the committee was not fitted.
        output: the file to write. Unless `model` is one metatomic file, this is a Python file of
            members that names the files of `model`, and its name must end in .py.
        data: the files that a model of `quorum fit` was fitted to. It then gets new members,
            which differ in all weights. `heldout` may be one of these files: its structures that
            the fit held out are taken.
        energy_key, forces_key: names of the energies and forces, if they cannot be guessed.
        device, extensions: as in `load_potential`.
        elements, units, cell: facts that `heldout` lacks, as in `iter_frames`.

    Raises:
        QuorumError: too few members, a weighted baseline, or energies of another unit or method.
    """
    files, out = [find_model(name) for name in several(str(model))], Path(output)
    path = files[0] if len(files) == 1 else Path(model)
    one_file: MetatomicPotential | None = None
    potential: Potential
    if len(files) == 1 and path.suffix not in (".py", ".model"):
        potential = one_file = MetatomicPotential(path, device, extensions=extensions)
    elif out.suffix == ".py":
        CalibratedFile(out).check()
        potential = load_quietly(files, device, extensions=extensions)
    else:
        raise QuorumError(
            f"{out}: the members of {path} are not one metatomic file, so the result is a Python "
            f"file; give the output {out.with_suffix('.py')}"
        )
    if potential.n_members <= 3:
        raise QuorumError(f"{path} has {potential.n_members} member(s); expected 4 or more")
    if potential.weighting is not None:
        raise QuorumError(f"{path} has a weighted baseline already; calibrate the committee first")
    data = [data] if isinstance(data, str | os.PathLike) else data or []
    stated: dict[str, Any] = {"elements": elements, "units": units, "cell": cell}
    stated["together"] = [heldout, *data]
    frames, training = read_frames(heldout, **stated), list[Atoms]()
    take_results(frames, str(heldout), energy_key, forces_key="")
    if not data:
        metadata = _metadata_of(potential, extensions)
        return _scaled(potential, one_file, metadata, files, path, frames, str(heldout), out)
    if one_file is None:
        raise QuorumError(f"--data: {path} is not one file of `quorum fit`; leave this option out")
    ModelFile(out).check()
    for name in data:
        training += (part := read_frames(name, **stated))
        take_results(part, str(name), energy_key, forces_key, needs_energy=False)
    training, frames = training_and_held_out(one_file, training, frames)
    with TemporaryDirectory() as folder:
        save(with_new_members(one_file, training), new := Path(folder, path.name))
        drawn = MetatomicPotential(new, device)
        drawn.name = one_file.name
        return _scaled(drawn, drawn, drawn.metadata.extra, files, path, frames, str(heldout), out)


def _scaled(
    potential: Potential,
    one_file: MetatomicPotential | None,
    metadata: dict[str, str],
    files: Sequence[Path],
    path: Path,
    frames: list[Atoms],
    data: str,
    out: Path,
) -> Calibration:
    """Calibrate the committee of `files`, called `path`, on the frames of the file `data`."""
    notes: list[str] = []
    if 0 < (n_free := sum(map(is_free_atom, frames))) < len(frames):
        warn(f"{data}: {n_free} isolated atoms are left out")
        frames = [atoms for atoms in frames if not is_free_atom(atoms)]
    energies = np.array([atoms.get_potential_energy() for atoms in frames])
    seen = json.loads(metadata.get(SEEN_KEY, "[]"))
    n_seen = len({digest_of(atoms) for atoms in frames} & set(seen))
    if n_seen:
        warn(
            f"{data}: {path} was fitted to {n_seen} or more of the {len(frames)} "
            "structures, where errors are smaller than elsewhere; calibrate with others"
        )
    potential.check(frames)
    fast_potential, rows = potential if one_file is None else compiled(one_file), []
    with progress(len(frames), "held-out structures", "structures") as bar:
        for atoms in frames:
            rows.append(fast_potential.evaluate([atoms], forces=False)[0].member_energies_eV)
            bar.update(1)
    members = np.array(rows)
    fitted = FIT_KEY in metadata
    numbers = energies, members, fitted
    frames, energies, members = _with_zeros_of(path, data, frames, *numbers, notes)
    counts = np.array([len(a) for a in frames])
    groups = groups_of(frames)
    formulas = [a.get_chemical_formula() for a in frames]
    squared = reliability.alpha_squared(energies, members, formulas, fitted=fitted)
    if squared < 0:
        warn(
            f"calibration: α² = {squared:.3g} is negative and is set to 0: the spread is far "
            "larger than the errors; refit the members on different subsets of the data"
        )
    alpha = math.sqrt(max(squared, 0.0))
    before = reliability.scores(energies, members, counts, groups)
    after = reliability.scores(energies, reliability.rescaled(members, alpha), counts, groups)
    error = reliability.alpha_error(alpha, members, fitted=fitted)
    description = f"{path.name} with its spread scaled by {alpha:.4g} ± {error:.2g}"
    extra = {
        "quorum:calibration_structures": str(len(frames)),
        "quorum:calibration_file": Path(data).name,
    }
    options: dict[str, Any] = {"alpha": alpha, "alpha_error": error, "extra": extra}
    if one_file is not None:
        assemble([one_file], out, description=description, **options)
    else:
        remark = f"spread scaled by {alpha:.4g} ± {error:.2g}, from {len(frames)} structures"
        write_members(out, files, potential, alpha, remark)
    table = reliability.report(before, after, alpha, error)
    return Calibration(alpha, error, table, notes, energies, members, counts, groups, fitted)


def _metadata_of(potential: Potential, extensions: str | None) -> dict[str, str]:
    """Metadata of a committee that is one metatomic file, also within a Python file; else {}."""
    while len(parts := getattr(potential, "parts", [])) == 1:
        potential = parts[0]
    if isinstance(potential, CompiledPotential):
        potential = MetatomicPotential(potential.path, extensions=extensions)
    return dict(potential.metadata.extra) if isinstance(potential, MetatomicPotential) else {}


def _with_zeros_of(
    model: Path,
    data: str,
    frames: list[Atoms],
    energies: Array,
    members: Array,
    fitted: bool,
    notes: list[str],
) -> tuple[list[Atoms], Array, Array]:
    """Return structures, energies (n,) and member energies (n, K) with the same zeros of energy.

    Data of another code may have other energies of the free atoms, which are removed and named in
    `notes`. Raises `QuorumError` for energies in another unit or by another method.
    """
    elements = np.unique(np.concatenate([a.numbers for a in frames]))
    composition = np.array([(a.numbers[:, None] == elements).sum(axis=0) for a in frames])
    if unit := better_unit(energies, members.mean(axis=1), composition):
        raise QuorumError(
            f"{data}: energies agree with those of {model} if they are in {unit}; state "
            f"energy_unit={unit} in the file"
        )
    offsets = reliability.element_offsets(composition, energies, members, fitted=fitted)
    if offsets is not None and offsets.differ:
        table = ", ".join(
            f"{symbol} {offset:+.3f}"
            for symbol, offset in zip(Atoms(elements).symbols, offsets.offsets_eV, strict=True)
        )
        notes.append(
            f"{data}: the free atoms have other energies, which are not errors: {table} eV"
        )
        frames = [atoms for atoms, kept in zip(frames, offsets.kept, strict=True) if kept]
        return frames, offsets.reference_eV, offsets.member_energies_eV
    offset_eV = float(np.median((energies - members.mean(axis=1)) / composition.sum(axis=1)))
    if abs(offset_eV) > 1:
        raise QuorumError(
            f"{data}: energies are {offset_eV:.3g} eV per atom from those of {model}, expected "
            "about 0; give energies by the method that it was fitted to"
        )
    return frames, energies, members
