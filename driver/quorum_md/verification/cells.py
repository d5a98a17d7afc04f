"""Runs of a phase in a cell that is small enough for DFT, by LAMMPS.

A small melt freezes within some 10 ps at its melting point. So each cell has several short runs,
and those that leave their phase are dropped. One run of a supercell gives the bulk's structure.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..analysis import load_runs
from ..base import checks
from ..base.arrays import Array, Integers
from ..base.checks import at_least
from ..base.files import CONTINUE, Format, fingerprint, write_json, writing
from ..base.reasons import Problem
from ..base.tables import PathLike
from ..errors import QuorumError, warn
from ..lammps.plain_run import PlainRun
from ..lammps.potential import ForceField
from ..lammps.stability import (
    Change,
    average_enthalpies,
    change_in_trajectory,
    change_of_enthalpy,
    judge_order,
)
from ..observables import Trajectory
from ..runs.run import Run, volumes_A3
from ..units import EV_A3_BAR, LAMMPS_UNITS
from .frames import Model, ModelResult, RunFrames, read_run_frames
from .sample import Sample, driving_energies_eV

Tell = Callable[[str], None]
CELLS, CELLS_FORMAT = "cells.json", Format("quorum-md verify cells", 3)
_STEPS, _SETTLING, _STRIDE = 2400, 1000, 20
_N_RUNS, MOST_RUNS = 8, 24  # of each cell: those that are needed, and those that are tried
PATIENT_RUNS = 64  # a melt of 32 copper atoms lasts in one run of four
HOT = 2.5  # temperature at which a melt is made, over that of its run
MELT_EDGES = 1 / 1.12, 1.0, 1.12  # a small melt soon freezes in a box that fits the crystal
NEAR = 0.02  # cells are kept while their transition is within this part of their temperature
_BULK_WIDTH = 5.0  # least width of a supercell, over the cube root of the volume per atom
_SUPERCELL_ATOMS = 256  # a larger one has fewer steps, down to half
_SUPERCELL_TRIES = 3
_WHOLE_ATOMS = 36  # a melt up to this size freezes as a whole, and a larger one also in part
_LIMIT_PLAY = 0.1  # part of its margin by which the limit of a melt may move for stored runs
_NARROWS = "narrows_margin"  # cells before version 3 lack it, and keep the runs of their DFT


class UselessCells(QuorumError):
    """Small cells explode, or leave their phase."""


class Cell(NamedTuple):
    """A phase at one state."""

    name: str  # for messages
    stem: Path  # the files of its runs begin with this
    atoms: Atoms  # the sites of a crystal; a melt begins with them too
    freedom: str  # a key of `FREEDOMS`
    temperature_K: float
    pressure_GPa: float
    melt_K: float  # temperature at which a melt is made; 0 for a crystal
    limit_eV: float  # enthalpy per atom, less the kinetic energy: least of a melt, else largest
    swapped: Sequence[str] = ()  # the two elements of a solution, which begin at random
    mixed: Sequence[Sequence[str]] = ()  # elements of an alloy that each run arranges anew
    seed_offset: int = 0
    may_flip: bool = False  # LAMMPS may flip its box, which can be skew
    sublattices: Integers | None = None  # of an ordered phase: the elements of its perfect crystal
    runs_supercell: bool = True  # False takes only a stored run of it
    n_copies: int = 1  # of the small cell, if this is its supercell
    margin_eV: float = 0.0  # of a melt: the enthalpy of the bulk minus `limit_eV`

    @property
    def n_steps(self) -> int:
        """The steps of a run that have frames."""
        part = np.clip(_SUPERCELL_ATOMS / len(self.atoms), 0.5, 1) if self.n_copies > 1 else 1
        return _STRIDE * int(part * _STEPS / _STRIDE)


def folder_of_cells(folder: PathLike, n_atoms: int) -> Path:
    """The place of cells of a size; raises `QuorumError` for a bad --atoms."""
    at_least("--atoms", n_atoms, 2)
    checks.at_most("--atoms", n_atoms, checks.DFT_ATOMS)
    return Path(folder).resolve() / f"cells-{n_atoms}"


def with_volume(atoms: Atoms, volume_A3: float, is_melt: bool) -> Atoms:
    """A copy with this volume per atom; the box of a melt gets unequal edges."""
    atoms, edges = atoms.copy(), np.array(MELT_EDGES if is_melt else (1.0, 1.0, 1.0))
    edges *= (len(atoms) * volume_A3 / atoms.get_volume()) ** (1 / 3)
    atoms.set_cell(atoms.cell * edges[:, None], scale_atoms=True)
    return atoms


def kept_temperature(
    folder: Path, facts: Any, kelvin: float, former_facts: Any = None, **more: float
) -> float:
    """The temperature of the cells in a folder, which is made for these facts if it is not there.

    `former_facts` are those that 0.2.0 stored in their place. Raises `QuorumError` if the cells are
    of other facts, or far from `kelvin`.
    """
    path, digest = folder / CELLS, fingerprint(facts, 16)
    if not path.exists():
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        content = {"input": digest, "temperature_K": float(f"{kelvin:.4g}"), _NARROWS: True, **more}
        write_json(path, CELLS_FORMAT.stamped(content))
    kept = read_cells(path)
    if kept["input"] == fingerprint(former_facts, 16):
        write_json(path, CELLS_FORMAT.stamped(kept := kept | {"input": digest}))
    if kept["input"] != digest or abs(kept["temperature_K"] - kelvin) > NEAR * kelvin:
        raise QuorumError(
            f"{folder}: has cells of another potential, crystal, pressure or melting point "
            f"({kept['temperature_K']:g} K); give another --folder"
        )
    return float(kept["temperature_K"])


def read_cells(path: Path) -> dict[str, Any]:
    """The content of a cells.json; raises `QuorumError`."""
    kept = CELLS_FORMAT.read(path, "give another --folder")
    state = kept.get("temperature_K"), kept.get("pressure_GPa", 0.0)
    if "input" not in kept or not all(isinstance(x, int | float) for x in state):
        raise QuorumError(f"{path}: is damaged; give another --folder")
    return kept


def sample_of(potential: ForceField, cell: Cell, tell: Tell, most_runs: int) -> Sample:
    """Frames of a cell. Its runs are made unless they are there; raises `UselessCells`."""
    kept, n_atoms = dict[Path, Run](), len(cell.atoms)
    is_stored = True
    stems = [cell.stem.with_name(f"{cell.stem.name}-{k + 1:02d}") for k in range(most_runs)]
    stored = {stem: _load_run(stem) for stem in takewhile(_has_ended, stems)}
    cell = keep_choice_of_runs(cell, [*stored.values()])
    for seed, stem in enumerate(stems, 1):
        if not _has_ended(stem):
            is_stored = False
            tell(f"{cell.name}, {n_atoms} atoms: run {seed}, {len(kept)} kept")
            if failure := _run_cell(potential, cell, stem, cell.seed_offset + seed):
                raise UselessCells(failure)
        run = stored[stem] if stem in stored else _load_run(stem)
        if has_held(cell, run, stem.with_suffix(".dump")):
            kept[stem.with_suffix(".dump")] = run
        is_hopeless = seed - len(kept) > most_runs - _N_RUNS or (seed == MOST_RUNS and not kept)
        if len(kept) == _N_RUNS or is_hopeless:
            break
    if len(kept) < _N_RUNS:
        raise UselessCells(
            Problem(
                f"{cell.name} in a cell of {n_atoms} atoms leaves its phase in {seed - len(kept)} "
                f"of {seed} short runs",
                "give more atoms",
                subject="--atoms",
            )
        )
    sample = _read_sample(cell, kept)
    supercell = make_supercell(cell)
    if supercell.n_copies == 1:
        return sample
    sample.is_small = True
    try:
        sample.supercell = _sample_supercell(potential, supercell, tell)
    except QuorumError as error:
        if not is_stored:  # stored cells stay of use where LAMMPS cannot run
            raise
        warn(f"{cell.name}: its supercell is left out: {error}")
    return sample


def _load_run(stem: Path) -> Run:
    (run,) = load_runs(stem.with_suffix(".log"), discard=0)
    return run


def keep_choice_of_runs(cell: Cell, stored: Sequence[Run]) -> Cell:
    """Return a melt whose limit keeps the same stored runs as before, if today's is near enough.

    The limit follows the free energies, which further steps move a little. Another choice of runs
    would need new single points. A finished cell has ended with the last run that it needed.
    """
    if not cell.margin_eV or len(stored) < _N_RUNS:
        return cell
    lowest_eV = [average_enthalpies(_read_enthalpies_eV(cell, run)).min() for run in stored]
    gaps_eV = np.subtract(lowest_eV, _compute_limit_eV(cell))
    dropped_eV, kept_eV = np.sort([-np.inf, *gaps_eV])[[-_N_RUNS - 1, -_N_RUNS]]
    shift_eV = float(np.clip(0.0, dropped_eV + 1e-12, kept_eV - 1e-12))
    if gaps_eV[-1] < kept_eV or abs(shift_eV) > _LIMIT_PLAY * cell.margin_eV:
        return cell
    return cell._replace(limit_eV=cell.limit_eV + shift_eV)


def make_supercell(cell: Cell) -> Cell:
    """Return a cell repeated until it is wide enough for the structure of the bulk."""
    spacing_A = np.cbrt(cell.atoms.get_volume() / len(cell.atoms))
    repeats = np.ceil(_BULK_WIDTH * spacing_A * cell.atoms.cell.reciprocal().lengths() - 1e-6)
    n_copies = int(repeats.prod())
    return cell._replace(
        stem=cell.stem.with_name(f"supercell-{cell.stem.name}"),
        atoms=cell.atoms.repeat(repeats.astype(int)),
        sublattices=None if cell.sublattices is None else np.tile(cell.sublattices, n_copies),
        seed_offset=cell.seed_offset + PATIENT_RUNS,
        n_copies=n_copies,
    )


def _sample_supercell(potential: ForceField, cell: Cell, tell: Tell) -> Sample | None:
    """Return the frames of the first run of a supercell that stays in its phase, if any does."""
    for seed in range(1, _SUPERCELL_TRIES + 1):
        stem = cell.stem.with_name(f"{cell.stem.name}-{seed:02d}")
        if cell.runs_supercell and not _is_complete(cell, stem):
            tell(f"{cell.name}: a supercell of {len(cell.atoms)} atoms, which needs no DFT")
            _run_cell(potential, cell, stem, cell.seed_offset + seed)
        if _is_complete(cell, stem):
            run = _load_run(stem)
            if has_held(cell, run, stem.with_suffix(".dump")):
                return _read_sample(cell, {stem.with_suffix(".dump"): run})
    return None


def _read_sample(cell: Cell, kept: Mapping[Path, Run]) -> Sample:
    """Return the frames of runs, which are given by their dumps."""
    for dump in kept:
        _check_dump(dump)
    kT_eV = [*kept.values()][-1].kT_eV
    frames = read_run_frames([*kept.values()], [Trajectory(dump) for dump in kept])
    energies_eV = driving_energies_eV(frames, [*kept.values()])
    model = _model_in_files(kept, frames) if cell.n_copies == 1 else None
    return Sample(cell.name, frames, energies_eV, kT_eV, model, pressure_GPa=cell.pressure_GPa)


def _has_ended(stem: Path) -> bool:
    log = stem.with_suffix(".log")
    return log.exists() and "Total wall time" in log.read_text(errors="replace")[-300:]


def _is_complete(cell: Cell, stem: Path) -> bool:
    """Return whether a run has ended, and its dump still has all frames."""
    dump = stem.with_suffix(".dump")
    frames = dump.read_bytes().split(b"ITEM: ATOMS")[1:] if dump.exists() else []
    has_all = len(frames) > cell.n_steps // _STRIDE and frames[-1].count(b"\n") > len(cell.atoms)
    return has_all and _has_ended(stem)


def shuffled(
    atoms: Atoms,
    groups: Sequence[Sequence[str]],
    rng: np.random.Generator,
    sublattices: Integers | None = None,
) -> Atoms:
    """A copy in which atoms have changed places at random within each group of elements.

    If `sublattices` (N,) are given, they take the place of the groups.
    """
    atoms = atoms.copy()
    parts = [np.isin(atoms.get_chemical_symbols(), group) for group in groups]
    if sublattices is not None:
        parts = [sublattices == k for k in np.unique(sublattices)]
    for own in parts:
        atoms.numbers[own] = rng.permutation(atoms.numbers[own])
    return atoms


def swaps_of(
    potential: ForceField,
    atoms: Atoms,
    pair: Sequence[str],
    kelvin: float,
    seed: int,
    n_copies: int = 1,
) -> str:
    """The command that swaps the two elements of a solution; "" unless it has both.

    A supercell of `n_copies` small cells gets as many attempts per atom as these.
    """
    present = {*pair} & {*atoms.symbols}
    types = [str(k) for k, x in enumerate(potential.table.elements, 1) if x in present]
    if len(types) < 2:
        return ""
    attempts = f"20 {3 * n_copies} {seed} {kelvin:.10g}"
    if n_copies > 1 and potential.is_model_alone:  # evaluates only the neighbours of a swap
        return f"fix swaps all quorum/swap {attempts} pairs {' '.join(types)} 1"
    return f"fix swaps all atom/swap {attempts} ke no types {' '.join(types)}"


def _run_cell(potential: ForceField, cell: Cell, stem: Path, seed: int) -> Change:
    """Run a cell, and return the reason if its dynamics fail.

    A melt is made far above its temperature, where a potential need not hold. If it fails before
    its first frame, it is made again with half of that excess.
    """
    dump = stem.with_suffix(".dump")
    dump.unlink(missing_ok=True)  # of an interrupted run
    failure = _run_of(potential, cell, stem, seed).run(cell.name)
    if failure and cell.melt_K and not dump.exists():
        cooler = cell._replace(melt_K=(cell.melt_K + cell.temperature_K) / 2)
        return _run_of(potential, cooler, stem, seed).run(cell.name)
    return failure


def _run_of(potential: ForceField, cell: Cell, stem: Path, seed: int) -> PlainRun:
    """One run of a cell. A solution begins in a random arrangement, and swaps its atoms."""
    kelvin, mixed = cell.temperature_K, [cell.swapped] if cell.swapped else cell.mixed
    atoms = shuffled(cell.atoms, mixed, np.random.default_rng(seed), cell.sublattices)
    swaps = swaps_of(potential, atoms, cell.swapped, kelvin, seed, cell.n_copies)
    return PlainRun(
        potential,
        stem,
        atoms,
        kelvin,
        cell.pressure_GPa,
        cell.freedom,
        seed,
        steps=cell.n_steps,
        frame_steps=_STRIDE,
        start_K=cell.melt_K or kelvin,
        row_steps=_STRIDE,
        settling_steps=_SETTLING,
        may_flip=cell.may_flip,
        swaps=swaps,
        has_forces=cell.n_copies == 1,
    )


def _check_dump(dump: Path) -> None:
    if not dump.exists():
        raise QuorumError(
            f"{dump}: is missing; put it back from a copy, or remove {dump.stem}.log beside it to "
            "repeat that run, which may need new single points"
        )


def _read_enthalpies_eV(cell: Cell, run: Run) -> Array:
    """Return the enthalpy per atom of each frame, less the kinetic energy."""
    enthalpies_eV = run.energies_eV[:, 0] + (run.pressure_bar or 0.0) / EV_A3_BAR * volumes_A3(run)
    return np.asarray(enthalpies_eV[-(cell.n_steps // _STRIDE) :] / len(cell.atoms))


def _compute_limit_eV(cell: Cell) -> float:
    """Return `limit_eV` for this size. The margin shrinks as the fluctuations do, down to half."""
    if not (cell.margin_eV and read_cells(cell.stem.with_name(CELLS)).get(_NARROWS)):
        return cell.limit_eV
    part = np.clip(np.sqrt(_WHOLE_ATOMS / len(cell.atoms)), 0.5, 1)
    return float(cell.limit_eV + cell.margin_eV * (1 - part))


def has_held(cell: Cell, run: Run, dump: Path) -> bool:
    """True if a run has the enthalpy of its phase throughout, and a crystal its Bragg peaks."""
    is_melt = bool(cell.melt_K)
    if change_of_enthalpy(_read_enthalpies_eV(cell, run), _compute_limit_eV(cell), is_melt):
        return False
    if not is_melt:
        _check_dump(dump)
    if cell.sublattices is not None:
        frames, element = Trajectory(dump).read(), cell.sublattices[0]
        numbers = np.concatenate([frames.atoms(row).numbers for row in range(len(frames))])
        if judge_order(np.resize(cell.sublattices, len(numbers)) == element, numbers == element):
            return False
    return is_melt or not change_in_trajectory(dump, cell.atoms, is_melt=False, by_motion=False)


def _model_in_files(runs: Mapping[Path, Run], frames: RunFrames) -> Model:
    """The potential of runs, by the forces in their dumps and the virials in their logs."""

    def result_in(row: int) -> ModelResult:
        (dump, run), step = [*runs.items()][frames.runs[row]], int(frames.steps[row])
        text, atoms = dump.read_text(), frames.structures[row]
        units = LAMMPS_UNITS[text.split("\n", 2)[1].strip()]
        table = text.partition(f"ITEM: TIMESTEP\n{step}\n")[2].partition("ITEM: ATOMS")[2]
        forces = np.loadtxt(table.split("\n", len(atoms) + 1)[1:-1], usecols=(5, 6, 7))
        pressure = run.table.column("c_virial").values[run.steps == step][0]
        virial_eV = 3 * atoms.get_volume() * pressure * units.pressure_bar / EV_A3_BAR
        return ModelResult(forces * units.energy_eV, virial_eV)

    names = [*next(iter(runs.values())).table.models.values()]
    return Model(result_in, names[0] if len(names) == 1 else "")
