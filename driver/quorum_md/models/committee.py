"""Files of committees: joined, calibrated, with a baseline, or converted from MACE and metatrain.

`Committee` calls complete metatomic models. It puts their energies into columns, scales the spread
by α, and mixes in a baseline. It has the standard outputs of metatomic, for every engine:

    energy              mean of the members, or energy U of a weighted baseline
    energy_ensemble     K calibrated members V̄ + α (V_i − V̄)
    energy_uncertainty  their standard deviation (ddof = 1)
    energy/baseline     V_b, if there is a baseline

The mixing w of a baseline depends on total energies. An engine that splits a structure over several
ranks must compute it from energies that are summed over all ranks. The engines of this package do
so, from the last three outputs.
"""

import io
import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from shutil import copytree
from tempfile import TemporaryDirectory
from typing import Any, BinaryIO, Dict, List, Optional, Tuple

import metatomic.torch as mta
import numpy as np
import torch
from ase import Atoms
from ase.data import atomic_numbers, covalent_radii
from metatensor.torch import Labels, TensorMap
from torch import Tensor

from ..base.files import write_atomically, writing
from ..base.model_notes import SOURCES_KEY, carried
from ..base.outputs import ModelFile
from ..errors import QuorumError
from .built_in import REMAINDERS
from .calculators import AsePotential, JoinedPotential, has_coarse_references, mace_calculator
from .data_range import RANGE_KEY, as_metadata
from .density import energy_map, needs_remainders, remainder_output
from .files import refuse_foreign
from .known_files import remember
from .mace_export import export_mace
from .metatomic import (
    ALPHA_ERROR_KEY,
    ALPHA_KEY,
    DTYPES,
    SIGMA_KEY,
    MetatomicPotential,
    extension_names,
    load_file,
    quiet_metatomic,
    with_dtype,
)
from .potential import Potential, WeightedBaseline, offsets_table
from .probe import BASELINE_OUTPUT
from .systems import dense_rows


def rows_of_systems(systems: List[mta.System], per_atom: bool) -> Tuple[Tensor, Tensor]:
    """System of each row, and first row of each system. Rows are atoms, or else whole systems."""
    device = systems[0].positions.device
    n_rows = torch.tensor([len(s) if per_atom else 1 for s in systems], device=device)
    owner = torch.repeat_interleave(torch.arange(len(systems), device=device), n_rows)
    return owner, torch.cumsum(n_rows, 0) - n_rows


def sum_by_system(table: Tensor, owner: Tensor, n_systems: int) -> Tensor:
    """(n_systems, columns) sums over the rows of each system."""
    return table.new_zeros([n_systems, table.shape[1]]).index_add(0, owner, table)


def rows_of_elements(values: Tensor, systems: List[mta.System], per_atom: bool) -> Tensor:
    """(rows, 1) values of atoms, from ``values`` (119,) by atomic number, or their sums."""
    parts = [values[system.types.to(torch.int64)].double() for system in systems]
    if not per_atom:
        parts = [part.sum(0, keepdim=True) for part in parts]
    return torch.cat(parts).unsqueeze(1)


def energy_outputs(
    tables: Dict[str, Tensor],
    per_atom: bool,
    systems: List[mta.System],
    outputs: Dict[str, mta.ModelOutput],
    selected_atoms: Optional[Labels],
) -> Dict[str, TensorMap]:
    """Make the outputs that metatomic requests, from tables by the names of the outputs.

    The rows of the tables are atoms if ``per_atom``, else systems. ``energy_uncertainty`` is
    computed from ``energy_ensemble``. A table of remainders always has systems as rows.
    """
    owner, first = rows_of_systems(systems, per_atom)
    chosen = torch.arange(owner.shape[0], device=owner.device)
    if selected_atoms is not None:
        if not per_atom:
            raise ValueError("this committee gives no energies per atom to select from")
        pairs = selected_atoms.values.to(torch.int64)
        chosen = first[pairs[:, 0]] + pairs[:, 1]
    owner = owner[chosen]
    atom = chosen - first[owner]
    results: Dict[str, TensorMap] = {}
    for name, output in outputs.items():
        of_atoms = output.sample_kind == "atom"
        if of_atoms and not per_atom:
            raise ValueError("this committee gives no energies per atom")
        source = "energy_ensemble" if name == "energy_uncertainty" else name
        table = tables[source]
        if name != "quorum::remainders":
            table = table[chosen] if of_atoms else sum_by_system(table[chosen], owner, len(systems))
        if source == "energy_ensemble" and not of_atoms and "quorum::remainders" in tables:
            table = table + tables["quorum::remainders"]
        if name == "energy_uncertainty":
            table = table.std(dim=1, keepdim=True)
        table = table.to(systems[0].positions.dtype)
        results[name] = energy_map(table, owner, atom, len(systems), of_atoms)
    return results


def remainder_options(length_unit: str, selected: Optional[Labels]) -> mta.ModelEvaluationOptions:
    """The request for the remainders of a model."""
    outputs = {"quorum::remainders": mta.ModelOutput(unit="eV", sample_kind="system")}
    return mta.ModelEvaluationOptions(length_unit, outputs, selected)


class Committee(torch.nn.Module):
    """Committee of complete metatomic models; the docstring of this file lists its outputs."""

    def __init__(
        self,
        models: Sequence[mta.AtomisticModel],  # the last is the baseline if there is a weighting
        names: List[str],  # for each model, name of the output with its members
        per_atom: bool,  # whether all models give energies per atom
        alpha: float,  # factor for the members' deviations from their mean
        weighting: Optional[WeightedBaseline],
        offsets_eV: Tensor,  # (119,) energies per atom to add to the baseline, by atomic number
        length_unit: str,  # unit of all models: metatomic allows one in a file
        member: int = -1,  # the only member to keep, or -1 for all
    ):
        super().__init__()
        self.length_unit = length_unit
        self.member = member
        self.models = torch.nn.ModuleList(models)
        self.names: List[str] = names
        self.per_atom, self.alpha = per_atom, alpha
        self.has_baseline = weighting is not None
        self.sigma_eV = weighting.sigma_eV if weighting is not None else 1.0
        self.correction = weighting is not None and weighting.correction
        self.register_buffer("offsets_eV", offsets_eV)
        # the mixing of a baseline needs forces of the members, and so is left to their heads
        self.has_remainders: List[bool] = [
            weighting is None and per_atom and REMAINDERS in model.capabilities().outputs
            for model in models
        ]

    def forward(
        self,
        systems: List[mta.System],
        outputs: Dict[str, mta.ModelOutput],
        selected_atoms: Optional[Labels],
    ) -> Dict[str, TensorMap]:
        """Named outputs of the systems in eV, as metatomic requests them."""
        owner, first = rows_of_systems(systems, self.per_atom)
        # w needs the energies of all atoms; without a baseline, the selected atoms are enough
        selection = None if self.has_baseline else selected_atoms
        columns: List[Tensor] = []
        remainders: List[Tensor] = []
        for m, model in enumerate(self.models):
            name = self.names[m]
            request = mta.ModelOutput(unit="eV", sample_kind="atom" if self.per_atom else "system")
            options = mta.ModelEvaluationOptions(
                length_unit=self.length_unit, outputs={name: request}, selected_atoms=selection
            )
            block = model(systems, options, False)[name].block()
            columns.append(dense_rows(block, first, owner.shape[0]))
            remainders.append(columns[-1].new_zeros([len(systems), columns[-1].shape[1]]))
            if self.has_remainders[m] and needs_remainders(outputs):
                own = model(systems, remainder_options(self.length_unit, selection), False)
                remainders[-1] = remainders[-1] + own["quorum::remainders"].block().values

        base = columns[-1]
        if self.has_baseline:
            base = base + rows_of_elements(self.offsets_eV, systems, self.per_atom)
            columns = columns[:-1]
        members = torch.cat(columns, dim=1)
        if self.correction:
            members = members + base
        mean = members.mean(dim=1, keepdim=True)
        members = mean + self.alpha * (members - mean)

        energy = mean if self.member < 0 else members[:, self.member : self.member + 1]
        if self.has_baseline:
            variance = torch.zeros(len(systems), dtype=members.dtype, device=members.device)
            if members.shape[1] > 1:
                variance = sum_by_system(members, owner, len(systems)).var(dim=1)
            w = self.sigma_eV**2 / (self.sigma_eV**2 + variance)
            energy = base + w[owner][:, None] * (mean - base)
        tables = {"energy": energy, "energy_ensemble": members, "energy/baseline": base}
        if any(self.has_remainders):
            tables["quorum::remainders"] = self.alpha * torch.cat(remainders, dim=1)
        return energy_outputs(tables, self.per_atom, systems, outputs, selected_atoms)


def assemble(
    parts: Sequence[MetatomicPotential],
    out: Path,
    *,
    description: str,
    alpha: float = 1.0,
    alpha_error: Optional[float] = None,
    weighting: Optional[WeightedBaseline] = None,
    offsets_eV: Optional[Dict[str, float]] = None,
    extra: Optional[Dict[str, str]] = None,
    member: Optional[int] = None,
) -> JoinedPotential:
    """Write a committee of several files to one file, and return it as a potential.

    Args:
        parts: potentials of the files; with ``weighting``, the last one is the baseline
        alpha, alpha_error: calibration of the spread, and its error
        offsets_eV: energies per atom to add to the baseline, by element
        extra: further metadata
        member: write a file with the energy of only this member, counted from 0

    Raises:
        QuorumError: the models have no common element, already have a baseline, or have different
            length units; or ``out`` cannot be written.
    """
    joined = JoinedPotential(parts, weighting)
    declared = [p.model.capabilities() for p in parts]
    units = {capabilities.length_unit or "angstrom" for capabilities in declared}
    if len(units) > 1:
        raise QuorumError(
            f"the models have different length units ({', '.join(sorted(units))}); export them in "
            "the same, or join them in Python with load_potential([…])"
        )
    unit = units.pop()
    dtypes = {capabilities.dtype for capabilities in declared}
    dtype = dtypes.pop() if len(dtypes) == 1 else "float64"
    per_atom = all(p.per_atom for p in parts)
    module = Committee(
        [with_dtype(load_file(p.path, p.extensions), dtype) for p in parts],
        [p.output_names[0] for p in parts],
        per_atom,
        alpha,
        weighting,
        torch.from_numpy(offsets_table(offsets_eV or {})),
        unit,
        -1 if member is None else member,
    ).to(DTYPES[dtype])
    module.offsets_eV = module.offsets_eV.double()
    names = ["energy"]
    n_members = joined.n_members if member is None else 1
    if member is not None and (any(module.has_remainders) or not 0 <= member < joined.n_members):
        raise QuorumError(
            f"--member: got {member}, expected one of the members 0 to {joined.n_members - 1} of a "
            "file in which no committees of `quorum fit` are joined"
        )
    if n_members > 1:
        names += ["energy_ensemble", "energy_uncertainty"]
    if weighting is not None:
        names.append(BASELINE_OUTPUT)
    kind = "atom" if per_atom else "system"
    devices = [p.supported_devices for p in declared]
    capabilities = mta.ModelCapabilities(
        # metatomic warns of variants of the energy that have no description
        outputs={n: mta.ModelOutput(unit="eV", sample_kind=kind, description=n) for n in names}
        | remainder_output(any(module.has_remainders)),
        atomic_types=[atomic_numbers[s] for s in joined.species],
        interaction_range=joined.interaction_range_A / mta.unit_conversion_factor(unit, "angstrom"),
        length_unit=unit,
        supported_devices=[d for d in devices[0] if all(d in each for each in devices)],
        dtype=dtype,
    )
    # a committee of one file, which was calibrated or got a baseline, keeps its metadata
    single = len(parts) - (weighting is not None) == 1
    old = parts[0].metadata if single else mta.ModelMetadata()
    scaled = float(old.extra.get(ALPHA_KEY, "1"))
    notes = {
        **old.extra,
        **carried(*(part.metadata.extra for part in parts)),
        "quorum:members": str(n_members),
        SOURCES_KEY: json.dumps([(p.path.name, p.digest) for p in parts]),
        ALPHA_KEY: repr(alpha * scaled),
        **(extra or {}),
    }
    notes.pop(RANGE_KEY, None)
    if (
        len(parts) == 1 and weighting is None and member is None
    ):  # the same members, with their deviations scaled
        notes |= as_metadata(parts[0].data_range, alpha)
    else:
        notes |= as_metadata(joined.data_range, 0.0)
    if alpha_error is not None:
        notes[ALPHA_ERROR_KEY] = repr(alpha_error * scaled)
    if weighting is not None:
        notes[SIGMA_KEY] = repr(weighting.sigma_eV)
    origin = {"authors": old.authors, "references": old.references}
    metadata = mta.ModelMetadata(name=out.stem, description=description, extra=notes, **origin)
    extensions = {name for p in parts for name in extension_names(p.path)}
    with quiet_metatomic():
        model = mta.AtomisticModel(module.eval(), metadata, capabilities)
    save(model, out, extensions)
    return joined


def save(model: mta.AtomisticModel, out: Path, extensions: Collection[str] = ()) -> None:
    """Write a model file; QuorumError if that fails. An existing file is then kept.

    Args:
        extensions: names of native libraries that the model needs; they are copied to the folder
            ``<stem>-extensions``
    """
    file = ModelFile(out)
    file.check()
    # first in memory: torch would end the process if the disk were full, and metatomic would empty
    # the folder of the libraries
    with scratch_file() as (scratch, name), TemporaryDirectory() as libraries:
        model.save(name, collect_extensions=libraries if extensions else None)
        data = _tidied(scratch, out.stem, extensions)
        if extensions:
            folder = out.with_name(f"{out.stem}-extensions")
            with writing(folder):
                copytree(libraries, folder, copy_function=_copy, dirs_exist_ok=True)
    file.write(data)
    remember(out)


@contextmanager
def scratch_file() -> Iterator[tuple[BinaryIO, str]]:
    """An empty file with its path: in memory on Linux, else on the disk."""
    if hasattr(os, "memfd_create"):
        with open(os.memfd_create("model"), "rb") as scratch:
            yield scratch, f"/proc/self/fd/{scratch.fileno()}"
        return
    with TemporaryDirectory() as folder, open(Path(folder, "model.pt"), "w+b") as on_disk:
        yield on_disk, on_disk.name


def _copy(source: str, target: str) -> None:
    """Copy a library to a new file, because running programs may have loaded the old one."""
    write_atomically(target, Path(source).read_bytes())


def _tidied(archive: BinaryIO, name: str, extensions: Collection[str]) -> bytes:
    """Clean up the archive of a model.

    Debugging records are removed: they are a quarter of a small model, and hold paths of source
    files on this machine. The root folder is called ``name``, not after a temporary file. metatomic
    lists all libraries that this process has loaded; only those that the model needs are kept.
    """
    result = io.BytesIO()
    with zipfile.ZipFile(archive) as old, zipfile.ZipFile(result, "w") as new:
        for entry in old.infolist():
            if entry.filename.endswith(".debug_pkl"):
                continue
            data = old.read(entry)
            if entry.filename.endswith("extra/extensions"):
                data = json.dumps([x for x in json.loads(data) if x["name"] in extensions]).encode()
            elif entry.filename.endswith("extra/extensions-deps") and not extensions:
                data = b"[]"
            elif entry.filename.endswith("extra/export-metadata"):
                notes = json.loads(data)
                notes.pop("extensions_directory", None)  # a path on this machine
                data = json.dumps(notes).encode()
            inside = entry.filename.partition("/")[2]
            new.writestr(zipfile.ZipInfo(f"{name}/{inside}"), data)
    return result.getvalue()


# --- Files of MACE and metatrain ------------------------------------------------------------------


def converted(
    path: Path, folder: Path, head: Optional[str] = None
) -> Tuple[MetatomicPotential, Optional[str]]:
    """Convert a MACE model (.model) or a checkpoint of metatrain (.ckpt) to a metatomic file.

    Args:
        folder: new folder for the metatomic file and the compiled code that it needs
        head: name of one of several energies

    Returns:
        The potential and, for a MACE model, a text with its differences from MACE's own calculator.

    Raises:
        QuorumError: MACE or metatrain is not installed, the head does not exist, the conversion
            fails, or its result differs from the original.
    """
    if path.suffix == ".model":
        return _convert_mace(path, folder, head)
    refuse_foreign(path)
    extensions = folder / "extensions"
    extensions.mkdir(parents=True)
    command = ["export", str(path.resolve()), "-o", "model.pt", "-e", "extensions"]
    done = subprocess.run(
        [sys.executable, "-m", "metatrain", *command], cwd=folder, capture_output=True, text=True
    )
    if done.returncode:
        output = done.stdout.rpartition("Thank you!")[2].strip() or done.stderr.strip()
        reason = output.splitlines()[0 if "Thank you!" in done.stdout else -1].partition(". ")[0]
        raise QuorumError(f"{path}: metatrain failed ({reason}); pip install metatrain")
    remember(folder / "model.pt")
    needed = extensions if any(extensions.iterdir()) else None
    return MetatomicPotential(folder / "model.pt", extensions=needed, head=head), None


def _convert_mace(path: Path, folder: Path, head: Optional[str]) -> Tuple[MetatomicPotential, str]:
    calculator = mace_calculator(path, "cpu", None, head)
    if has_coarse_references(calculator):  # a metatomic file has one precision for all its numbers
        calculator = mace_calculator(path, "cpu", "float64", head)
    folder.mkdir(parents=True, exist_ok=True)
    export_mace(calculator, path, folder / "model.pt")
    remember(folder / "model.pt")
    potential = MetatomicPotential(folder / "model.pt")
    return potential, _difference(path, potential, calculator)


def _trial_structure(numbers: list[int]) -> Atoms:
    """Distorted crystal of 32 atoms with all of the elements."""
    from ase.build import bulk  # slow to import

    radius = covalent_radii[numbers].mean()
    atoms = bulk("Cu", "fcc", a=2**1.5 * 1.05 * radius, cubic=True) * (2, 2, 2)
    atoms.numbers = np.resize(numbers, len(atoms))
    atoms.rattle(0.1 * radius, seed=1)
    return atoms


def _difference(path: Path, potential: Potential, calculator: Any) -> str:
    """Text with the largest differences in energy, forces and stress; QuorumError if too large."""
    atoms = _trial_structure(calculator.z_table.zs)
    both = potential, AsePotential(calculator)
    results: list[Any] = [each.evaluate([atoms], virial=True)[0] for each in both]
    energy = np.ptp([result.energy_eV for result in results]) / len(atoms)
    forces = np.ptp([result.forces_eV_A for result in results], axis=0).max()
    stress = np.ptp([result.virial_eV for result in results], axis=0).max() / atoms.get_volume()
    text = f"{energy:.1e} eV/atom, {forces:.1e} eV/Å and {stress:.1e} eV/Å³"
    if not max(energy, forces) < 1e-2:  # rounding in single precision is far smaller
        raise QuorumError(f"{path}: metatrain's copy is {text} off; list it in a Python file")
    return text
