"""Read runs from extended XYZ (energies in eV), and from `dump_observer observe` of GPUMD."""

import re
from array import array
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import numpy as np

from ..averages.ensemble import reference_energies
from ..base import tables
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..base.tables import Column, NumberRows, PathLike, Table
from ..errors import QuorumError
from ..structures.beside import facts_beside
from ..structures.formats import value_of
from ..structures.scan import scan
from ..structures.trajectory import Trajectory
from ..units import LAMMPS_UNITS
from .assembly import assemble
from .columns import ColumnRoles
from .driving_column import find_driving_column
from .frame_evidence import FrameEvidence
from .frame_rows import match_intervals
from .gpumd.outputs import list_columns
from .run import REPLICA, Run, positive_temperature
from .sampling import Sampling
from .thermostat import CANONICAL_KEY

MEMBERS = "energy_ensemble"
DRIVING = "energy"
POTENTIALS = "potentials"  # key of `quorum score` for the names of the members
SCORED = "driving_energy"  # key of `quorum score` for the energy that drove the run
# key and value of `quorum score` if nobody has said that the energy in the frames drove the run
ASSUMED = "driven_by", "assumed"
_ASSUMED_NOTE = "the energy that the frames had is taken for that of the driving potential"
COUNTED = "frames have no step and are counted"
GPUMD_FILE = re.compile(r"observer[0-9]+\.out")
WORDS = ColumnRoles(
    driving=DRIVING,
    temperature="temperature",
    volume="volume",
    positions=("volume", "density", "energy_uncertainty*"),
    with_driving=("free_energy", "total_energy", "potential_energy"),
    no_observable=(REPLICA, "step", "time", "target_*", CANONICAL_KEY),
    momenta=("temperature", "kinetic*", "total_energy", "pressure*"),
    forces=("pressure*", "stress*", "virial*"),
    energies=(DRIVING,),
)
# text that ASE, numpy and Python write between the numbers of an array, list or dictionary
_BETWEEN = re.compile(r"""_JSON|\\?"[^"\\]*\\?"\s*:|np\.float\d+|array|[\[\](){},]""")
# keys that programs write in any letter case; LAMMPS calls the step Timestep
_KEYS = {
    key: key for key in (DRIVING, MEMBERS, "step", "temperature", "volume", "free_energy", "time")
}
_KEYS |= {"timestep": "step"}
_NO_NUMBERS = ("lattice", "pbc", "properties", "ipi_comment", "origin")
_UNITS = {"volume": "angstrom3", "temperature": "kelvin"}


def load_run(
    path: PathLike,
    *,
    temperature_K: float | None = None,
    members: str | None = None,
    every: int | None = None,
    reference: str | int | None = None,
    discard: str | float = "auto",
    units: str | None = None,
    is_compared: bool = True,
) -> Run:
    """Read a run from the energies in the frames of an extended XYZ file.

    Args:
        path: extended XYZ with ``energy`` and, for a committee, ``energy_ensemble`` in every frame;
            or one of GPUMD's files observer0.out, observer1.out, ….
        temperature_K: temperature of the run; required.
        members: keys of the member energies, if not ``energy_ensemble``: one for an array, or
            several for numbers, "mace1_energy,mace2_energy".
        every: steps between frames that have no ``step``.
        reference: the driving potential: "mean", the index of a member, or the key of an energy;
            None: the mean, if ``energy`` equals it.
        discard: frames to leave out at the start: "auto", a number, or a fraction below 1.
        units: "metal" or "real" for a file of LAMMPS, if the log beside it does not say it.
        is_compared: False if the caller compares the members with the energy of their run.

    Raises:
        QuorumError: unreadable file, no energies, members that change in number, a temperature or
            reference that is not known.
    """
    if temperature_K is None:
        raise QuorumError(
            f"{path}: does not state its temperature; give --temperature in K (to --pool it, first "
            "write a --record with that)"
        )
    kelvin = positive_temperature(temperature_K)
    of_gpumd = GPUMD_FILE.fullmatch(Path(path).name)
    atoms = FrameEvidence(path)
    read = _read_observers(path, every) if of_gpumd else _read(path, members, every, units, atoms)
    table, names, energies_eV, notes, potentials = read
    steps = tables.whole_numbers(path, "step", table.column("step").values)
    # the potential energy, if there is one
    beside = names[0].replace("_ensemble", "") if names else DRIVING
    variants = [column.name for column in table.columns if column.name.startswith(f"{DRIVING}/")]
    known = [beside, beside.split("::")[-1], DRIVING, *variants]
    key = next((name for name in known if table.has(name)), "")
    if key and (n_numbers := table.column(key).values[0].size) > 1:
        raise QuorumError(
            f"{path}: {key} has {n_numbers} numbers in a frame, expected one; write the energies "
            f"of members as {MEMBERS}, or name them with --member-column"
        )
    if energies_eV is None and key:
        energies_eV = table.column(key).values[:, None]
    elif energies_eV is None:
        energies = [c.name for c in table.columns if c.unit == "electronvolt"]
        others = ",".join(n for n in energies if n not in WORDS.with_driving)
        cure = f"name others: --member-column {others}" if others else "use `quorum score`"
        raise QuorumError(
            f"{path}: has neither {MEMBERS} nor {DRIVING} in every frame; write them into "
            f"atoms.info, or {cure}"
        )
    tables.check_finite(path, steps, energies_eV)
    volume = table.get("volume")
    keep = np.flatnonzero(tables.current_branch(steps, path))
    if len(keep) < len(steps):
        repeated = len(steps) - len(keep)
        notes = (*notes, f"left out: {repeated} frames whose steps a restart repeated")
    table, steps, energies_eV = table.take(keep), steps[keep], tables.taken(energies_eV, keep)
    run = Run(
        table,
        steps,
        energies_eV,
        kelvin,
        replace(WORDS, driving=key or DRIVING),
        committee_paths=(str(path),) if names else (),
        constant_volume=True if volume and not tables.fluctuates(volume) else None,
        n_atoms=None if of_gpumd else int(next(filter(str.strip, tables.text_lines(path, "ASE")))),
        notes=notes,
        potentials=potentials,
        trajectories=() if of_gpumd else (str(path),),
        sampling=Sampling(
            states_temperature=False, states_thermostat=False, has_steps=not of_gpumd
        ),
    )
    if reference is not None:
        run = replace(run, notes=tuple(note for note in notes if note != _ASSUMED_NOTE))
    if not of_gpumd:
        run = atoms.describe(run, keep)
    if is_compared or table.has(SCORED):
        run = _with_reference(run, reference)
    if not key:  # the potential energy is that of the reference
        driving_eV = reference_energies(energies_eV, run.reference)
        table.columns.append(Column(DRIVING, "electronvolt", driving_eV))
    if not names and run.reference_name == "mean":
        run = replace(run, reference_name=key)
    return with_doubt_of_driving(assemble(run, discard))


def with_doubt_of_driving(run: Run) -> Run:
    """Add a doubt if the energy in the frames is only assumed to be that of the driving potential.

    An energy that equals a member's or the members' mean is trusted. Any other may be a label that
    was computed after the run, which looks the same but reverses the correction.
    """
    if _ASSUMED_NOTE not in run.notes:
        return run
    driving_eV = reference_energies(run.energies_eV, run.reference)
    candidates_eV = np.column_stack([run.energies_eV, run.energies_eV.mean(axis=1)])
    least_eV = float((candidates_eV - driving_eV[:, None]).std(axis=0).min())
    if least_eV <= 0.01 * run.kT_eV + 1e-7 * np.abs(driving_eV).max():
        return run
    doubt = Reason(
        Kind.OTHER_POTENTIAL,
        f"the energy in the frames is not that of the models ({least_eV:.2g} eV rms), and may have "
        "been computed after the run",
        "give --driven-by energy if its potential drove the run, else --driven-by mean or a member",
    )
    return replace(run, doubts=(doubt, *run.doubts))


# the columns, the keys of the member energies, these energies (n, K) in eV, notes, and member names
_Contents = tuple[Table, tuple[str, ...], Array | None, tuple[str, ...], tuple[str, ...]]


def _read(
    path: PathLike, keys: str | None, every: int | None, units: str | None, atoms: FrameEvidence
) -> _Contents:
    """Read the numbers in the comment lines of all frames of an extended XYZ file.

    Args:
        keys: Keys of the member energies, separated by commas; None finds them by their name.
        every: Steps between frames that state no step; None counts them one by one.
        units: "metal" or "real" for a file of LAMMPS; None takes them from the files beside it.
        atoms: Is given every frame, to collect what the rows of the atoms show.

    Returns:
        The table, the keys of the member energies, these energies (n, K) in eV or None without
        members, notes for the user, and the names of the members.
    """
    names, potentials = tuple[str, ...](), tuple[str, ...]()
    n_with_step = n_frames = n_atoms = 0
    notes = ["energies of extended XYZ are in eV, lengths in Å"]
    columns: dict[str, array[float]] = {}  # numbers that every frame has
    shapes: dict[str, tuple[int, ...]] = {}  # their shapes in one frame
    cells, members = array("d"), NumberRows(path, "the members of the first frame")
    for frame in scan(path, notes.append):
        line, given = frame.line + 1, frame.header.pairs
        of_lammps = "Timestep" in given  # `dump extxyz`
        pairs = {_KEYS.get(key.lower(), key): text for key, text in given.items()}
        if of_lammps and "Potential_energy" in pairs:
            pairs.setdefault(DRIVING, pairs.pop("Potential_energy"))
            keys = keys and keys.replace("Potential_energy", DRIVING)
        n_atoms = n_atoms or frame.header.n_atoms
        if frame.header.n_atoms != n_atoms:
            raise QuorumError(
                f"{path}, line {frame.line}: got {frame.header.n_atoms} atoms, expected {n_atoms} "
                "as before; give frames of one system"
            )
        cells.extend(frame.header.cell)
        atoms.add(frame)
        if not n_frames:
            names = _members(path, pairs, keys)
            if pairs.get(ASSUMED[0]) == ASSUMED[1] and SCORED in pairs:
                notes.append(_ASSUMED_NOTE)
            if POTENTIALS in pairs and names == (MEMBERS,):
                potentials = tuple(pairs[POTENTIALS].strip('"').split(" | "))
            others = [k for k in pairs if k not in names and k.lower() not in _NO_NUMBERS]
            arrays = {key: _numbers(pairs[key]) for key in others}
            # longer arrays are features of a model, which would take most of the time
            shapes = {
                key: value.shape
                for key, value in arrays.items()
                if value.size and (value.size <= 100 or key.endswith(("_ensemble", "_members")))
            }
            columns = {key: array("d") for key in shapes}
        if [name for name in names or _list_ensemble_keys(pairs) if name in pairs] != [*names]:
            expected = ", ".join(names) or "no members"
            raise QuorumError(f"{path}, line {line}: expected {expected} as in frame 0")
        if names:
            members.add(_BETWEEN.sub(" ", " ".join(pairs[name] for name in names)), line)
        for key in [*columns]:
            value = _numbers(pairs.get(key, ""))
            columns[key].extend(value.ravel().tolist())
            if value.shape != shapes[key]:
                del columns[key]
        n_frames += 1
        n_with_step += "step" in pairs
    if not n_frames:
        raise QuorumError(f"{path}: holds no complete frame; the run has not written any yet")
    numbers = {key: np.array(value).reshape(-1, *shapes[key]) for key, value in columns.items()}
    volumes_A3 = np.abs(np.linalg.det(np.reshape(cells, (-1, 3, 3))))
    if volumes_A3.all():
        numbers.setdefault("volume", volumes_A3)
    if not n_with_step:
        numbers["step"] = np.arange(float(n_frames)) * (every or 1)
        notes.append(COUNTED if every is None else f"{COUNTED} with {every} steps between them")
    elif numbers.get("step", np.empty(0)).shape != (n_frames,):
        raise QuorumError(f"{path}: expected step=NUMBER in all frames or none")
    if lost := [key for key in shapes if key not in columns]:
        notes.append(f"left out: {', '.join(lost)}, not in every frame")
    unit_eV = 1.0
    if of_lammps:
        unit_eV = _lammps_energy_eV(path, units)
        notes[0] = "energies, which LAMMPS writes in the units of its run, are converted to eV"
    table = Table((str(path),), [], how_to_add="add {} to the frames (atoms.info in ASE)")
    for key, values in numbers.items():
        is_energy = DRIVING in key.lower() and values.ndim == 1
        unit = "electronvolt" if is_energy else _UNITS.get(key, "")
        column = Column(key, unit, values * unit_eV if is_energy else values)
        if values.ndim > 2 and not column.committee:
            column = replace(column, values=values.reshape(n_frames, -1))
        # keep columns that are not finite if `check_finite` is to name the step
        if np.isfinite(values).all() or not (names and is_energy) or key == SCORED:
            table.columns.append(column)
    table.columns.extend(x for x in atoms.collect_columns() if not table.has(x.name))
    energies_eV = members.finish() * unit_eV if names else None
    return table, names, energies_eV, tuple(notes), potentials


def _lammps_energy_eV(path: PathLike, units: str | None) -> float:
    """Return the unit in eV of the energies of LAMMPS's `dump extxyz`, which is that of its run.

    `units` is "metal" or "real"; with None, it is sought in the files beside `path`. Raises
    `QuorumError` if it is not known.
    """
    units = units or facts_beside(str(path)).units
    if units not in LAMMPS_UNITS:
        raise QuorumError(
            f"{path}: is from LAMMPS, with energies in units that it does not say; give "
            "--lammps-units metal or real"
        )
    return LAMMPS_UNITS[units].energy_eV


def _numbers(text: str) -> Array:
    """Parse a value such as 1, "1 2 3" or [[1, 2], [3, 4]]; the array is empty for any other."""
    value = np.asarray(value_of(text))
    return value.astype(float) if value.dtype.kind in "if" else np.empty(0)


def _members(path: PathLike, pairs: Iterable[str], keys: str | None) -> tuple[str, ...]:
    """Choose the keys of the member energies; the result is empty if there is no committee.

    Args:
        pairs: The keys in the comment line of the first frame.
        keys: The user's choice, separated by commas; None finds the key by its name.

    Raises:
        QuorumError: a chosen key is missing, or several keys fit and none is chosen.
    """
    ensembles = _list_ensemble_keys(pairs)
    names = (MEMBERS,) if MEMBERS in ensembles else ensembles
    if keys is not None:
        names = tuple(dict.fromkeys(keys.split(",")))
    if not {*names} <= {*pairs} or (keys is None and len(names) > 1):
        known = ", ".join(ensembles if keys is None else pairs)
        raise QuorumError(f"{path}: has {known}; choose the member energies with --member-column")
    return names


def _list_ensemble_keys(pairs: Iterable[str]) -> tuple[str, ...]:
    """List the keys whose name says that they are energies of a committee."""
    return tuple(key for key in pairs if "energy" in key and "_ensemble" in key)


def _with_reference(run: Run, reference: str | int | None) -> Run:
    """Set the driving potential of a run, and compare it with the potential energy, if known.

    Args:
        reference: "mean", the index of a member, or the key of an energy. None stands for the
            driving energy that `quorum score` wrote, or else for the mean.

    Raises:
        QuorumError: the driving potential is not known, or the mean or member does not follow the
            potential energy.
    """
    table, key = run.table, run.roles.driving
    if table.has(SCORED) and (
        reference is None or (reference == DRIVING and not table.has(DRIVING))
    ):
        reference = SCORED
    if isinstance(reference, str) and reference != "mean":
        driving_eV = find_driving_column(table, reference).values
        tables.check_finite(table.path, run.steps, driving_eV, f"a {reference}")
        return replace(run, reference=driving_eV, reference_name=reference)
    if reference is None and not table.has(key):
        raise QuorumError(
            f"{table.path}: has no {key} in every frame, so it is not known what drove them; "
            "give --driven-by mean, the index of a member, or the name of a number in them"
        )
    chosen = "mean" if reference is None else reference
    run = replace(run, reference=chosen, reference_name=str(chosen), checked=table.has(key))
    if not run.checked:
        return run
    potential_eV = table.column(key).values
    # 1e-7: single precision models of large systems
    allowed = 0.01 * run.kT_eV + 1e-7 * np.abs(potential_eV).max()
    # a constant difference does not matter
    rms_eV = float(np.std(reference_energies(run.energies_eV, chosen) - potential_eV))
    if rms_eV > allowed:
        what = "the mean of the members" if chosen == "mean" else f"member {chosen}"
        raise QuorumError(
            f"{table.path}: {key} fluctuates by {rms_eV:.3g} eV against {what}; give --driven-by "
            f"{key} if that drove the frames, or a member"
        )
    return run


def _read_observers(path: PathLike, every: int | None) -> _Contents:
    """Read GPUMD's observer0.out, observer1.out, … in a folder that lacks their run.in.

    Each file is one member, and the first drove the run. `path` is any of them, `every` is as in
    `_find_row_stride`, and the result is as in `_read`.
    """
    observers = list[Array]()
    while (file := Path(path).with_name(f"observer{len(observers)}.out")).exists():
        observers.append(tables.read_rows(file, "GPUMD")[1])
    sizes = [len(rows) for rows in observers]
    n_rows = min(sizes, default=0)  # a running job may be writing the last row
    if len(sizes) < 2 or max(sizes) > n_rows + 1 or observers[0].shape[1] not in (12, 18):
        raise QuorumError(f"{path}: expected observer0.out, observer1.out, … of one run")
    first = observers[0][:n_rows]
    columns = [
        Column("step", "", np.arange(float(n_rows)) * _find_row_stride(path, first[:, 2], every)),
        *list_columns(first, path),
        Column(SCORED, "electronvolt", first[:, 2]),
    ]
    table = Table((str(path),), columns, how_to_add="compute {} from the trajectory")
    energies_eV = np.column_stack([rows[:n_rows, 2] for rows in observers])
    return table, (MEMBERS,), energies_eV, ("the first potential drove the run",), ()


def _find_row_stride(path: PathLike, energies_eV: Array, every: int | None) -> int:
    """Return the number of steps between two rows of GPUMD's observer files.

    Args:
        energies_eV: Potential energy (n,) in the rows, by which they are matched to frames.
        every: Steps between the frames of observer0.xyz beside `path`, or between the rows if there
            are no such frames. None gives 1.

    Raises:
        QuorumError: `every` gives no whole number of steps between rows.
    """
    frames = Path(path).with_name("observer0.xyz")
    if every is None or not frames.is_file() or not frames.stat().st_size:
        return every or 1
    rows = np.arange(len(energies_eV))
    n_frames, n_rows = match_intervals(Trajectory(frames), rows, energies_eV)
    if every * n_frames % n_rows:
        raise QuorumError(
            f"--stride: got {every}, expected a multiple of {n_rows}, as {frames} has a frame for "
            "that many rows; give the steps between its frames"
        )
    return every * n_frames // n_rows
