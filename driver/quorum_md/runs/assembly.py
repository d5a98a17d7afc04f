"""The last step in reading a run: discard its start, and check the ensemble that it sampled."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import numpy as np

from ..averages.equilibration import count_outlying_start, frames_to_discard, transient
from ..averages.timeseries import block_length
from ..base.alarm_terms import EXTRAPOLATED
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..base.tables import fluctuates
from ..units import ipi_unit
from .bias_actions import judge_changes
from .columns import is_one_of
from .conditions import Trait, vapour
from .displacements import judge_displacements
from .ensemble_checks import check_ensemble
from .members import drop_copies
from .momenta import FREE, UNKNOWN, Momenta, measure_momenta
from .relaxation import (
    FEWEST_ROWS,
    Motion,
    Relaxation,
    advice_in_steps,
    independent_frames,
    motion_of,
    typical_motions,
)
from .run import REPLICA, Run, volumes_A3
from .swaps import UNCOUNTED

_MIN_BULK_ATOMS = 12  # atoms; fewer are a molecule or a cluster
_KINETIC_OF_ALL = ("kinetic_md", "kinetic", "kinetic_energy")  # KinEng may be that of a group


def assemble(run: Run, discard: str | float, returns: Sequence[int] = ()) -> Run:
    """Finish reading a run: discard its first frames, and check its ensemble and temperature.

    Args:
        discard: Frames to leave out at the start: "auto", a number, or a fraction below 1.
        returns: Steps at which the run comes back from another state. With `discard="auto"`, the
            equilibration after each of them is discarded too.
    """
    run = drop_copies(run)
    n_learning = 0
    if discard == "auto":
        run, n_learning = _drop_learning(run)
    n_frames, steps = len(run.steps), run.steps
    starts = [0, *np.searchsorted(run.steps, returns)] if discard == "auto" else [0]
    keep = np.ones(n_frames, dtype=bool)
    for start, end in pairwise([*starts, n_frames]):
        part = run.part(slice(start, end))
        skip = (
            count_transient_frames(part)
            if discard == "auto"
            else frames_to_discard(discard, n_frames=n_frames)
        )
        keep[start : start + skip] = False
    if not run.exchange and run.table.has(REPLICA):
        run = replace(run, exchange=str(Path(run.table.files[0]).parent))
    run = replace(run.part(np.flatnonzero(keep)), n_discarded=n_learning + int((~keep).sum()))
    run = _without_early_departures(replace(run, digests=_digests(run)))
    run = check_ensemble(judge_changes(run, run.biases))
    run = replace(run, momenta=run.momenta or _find_momenta(run))
    volume_A3 = _volume_per_atom_A3(run)
    is_open = Trait.OPEN_BOUNDARY in run.traits or 0 < (run.n_atoms or 0) < _MIN_BULK_ATOMS
    if reason := vapour(run.table.models, np.inf if is_open else volume_A3):
        run = replace(run, doubts=(*run.doubts, reason))
    if len(run.steps) < 2:
        return run
    may_be_glass = run.sampling.has_momenta and not (is_open or run.exchange)
    relaxation = Relaxation(
        n_rows=len(run.steps),
        n_steps=run.stride * len(run.steps),
        n_discarded_steps=int(run.steps[0] - steps[0]),
        has_transient=discard == "auto",
        is_exchange=bool(run.exchange),
        may_be_glass=may_be_glass,
    )
    return replace(run, relaxation=_add_slow_motions(run, relaxation))


def _drop_learning(run: Run) -> tuple[Run, int]:
    """Drop the rows from the steps in which the swap moves still adapted, and were not exact.

    If too few rows would be left, all are kept and the run gets a doubt.

    Returns:
        The run, and the number of rows that were dropped.
    """
    step = run.sampling.learned_at
    (rows,) = np.nonzero(run.steps >= step)
    if len(rows) == len(run.steps):
        return run, 0
    if len(rows) < FEWEST_ROWS:
        fact = f"swaps learn their chains until step {step}, and are exact only afterwards"
        doubt = Reason(Kind.SHORT_RUN, fact, advice_in_steps(2 * step))
        return replace(run, doubts=(*run.doubts, doubt)), 0
    if not run.exchange:  # each of its states would repeat this
        run = run.with_note(
            f"left out: the steps before {run.steps[rows[0]]}, in which swaps learn"
        )
    return run.part(rows), len(run.steps) - len(rows)


def _find_momenta(run: Run) -> Momenta | None:
    """Determine the heat capacity of the momenta, for a run whose reader has not counted them.

    It follows from the number of fixed atoms, or else from the mean kinetic energy. If neither is
    known, the result is `UNKNOWN` for a run with fixed atoms or constraints, and otherwise None.
    """
    if not run.sampling.has_momenta:
        return Momenta(0.0)
    restraints = run.traits & {Trait.HELD_ATOMS, Trait.CONSTRAINTS}
    if run.n_atoms and restraints == {Trait.HELD_ATOMS} and run.n_held > 0:
        return Momenta(FREE.capacity_kB - run.n_held / (2 * run.n_atoms))
    for column in filter(None, map(run.table.get, _KINETIC_OF_ALL)):
        unit_eV = run.unit_eV(column)
        if unit_eV and run.n_atoms and run.n_beads == column.values.ndim == 1:
            measured = measure_momenta(unit_eV * column.values / run.kT_eV, run.n_atoms)
            is_free = not restraints and measured.agrees_with(FREE, run.n_atoms)
            return FREE if is_free else measured
    return UNKNOWN if restraints else None


def _volume_per_atom_A3(run: Run) -> float:
    """Return the mean volume per atom; NaN if the run does not state it."""
    column = run.table.get(run.roles.volume)
    if not (run.n_atoms and column and column.unit and ipi_unit("volume", column.unit)):
        return np.nan
    return float(volumes_A3(run).mean()) / run.n_atoms


def add_motions(run: Run, displacements_A2: Mapping[str, Array]) -> Run:
    """Judge the diffusion of an assembled run by mean square displacements from elsewhere.

    Args:
        displacements_A2: Time series of the mean square displacement, by element or group. Series
            that are constant or not finite are ignored.
    """
    usable = {name: x for name, x in displacements_A2.items() if 0 < np.ptp(x) < np.inf}
    if not (usable and run.relaxation and (volume_A3 := _volume_per_atom_A3(run)) > 0):
        return run
    motions = tuple(_judge_motion(run, name, values, volume_A3) for name, values in usable.items())
    return replace(run, relaxation=_with_motions(run.relaxation, motions, run))


def _judge_motion(run: Run, name: str, displacements_A2: Array, volume_A3: float) -> Motion:
    """Classify the motion that a series of mean square displacements shows.

    A vibration measured from the lattice sites has half the mean square displacement of one
    measured from a thermal frame, so its amplitude is doubled.
    """
    motion = motion_of(name, displacements_A2, volume_A3)
    if Trait.DISPLACED_FROM_SITES in run.traits:
        return motion._replace(amplitude2=2 * motion.amplitude2)
    return motion


def _with_motions(relaxation: Relaxation, motions: tuple[Motion, ...], run: Run) -> Relaxation:
    """Return `relaxation` with its motions replaced by `motions`, unless these may mislead.

    It is returned unchanged if `run` is a mixture without swaps, and a single column shows that its
    atoms flow: that average over all elements may hide a slow one.
    """
    is_mixture = run.traits & {Trait.SEVERAL_TYPES, Trait.SWAPS} == {Trait.SEVERAL_TYPES}
    hides_slow_atoms = is_mixture and [motion.state for motion in motions] == ["flows"]
    return relaxation if hides_slow_atoms else replace(relaxation, motions=motions)


def _add_slow_motions(run: Run, relaxation: Relaxation) -> Relaxation:
    """Return `relaxation` completed with the swaps, diffusion and slowest column of a run.

    A run with very few rows gets only the swaps, and a state of a replica exchange gets no slowest
    column.
    """
    roles = run.roles

    def series(names: Sequence[str]) -> dict[str, Array]:
        """Return by name the values of the named columns that are scalar, finite and fluctuate."""
        columns = (x for x in map(run.table.get, names) if x and x.values.ndim == 1)
        with np.errstate(all="ignore"):
            return {x.name: x.values for x in columns if x.values.std() < np.inf and fluctuates(x)}

    def motions_along(replica: int) -> tuple[Motion, ...]:
        """Classify each column of mean square displacements, in the rows of one replica."""
        own = run.replicas == replica
        columns = series(roles.displacements).items()
        return tuple(_judge_motion(run, name, values[own], volume_A3) for name, values in columns)

    if Trait.SWAPS in run.traits:
        rarest = run.swaps.turnover(run.steps, run.replicas) if run.swaps else UNCOUNTED
        relaxation = replace(relaxation, rarest=rarest)
    if Trait.SWAPS in run.traits and not run.exchange:
        counts = [x.values for x in map(run.table.get, roles.accepted_swaps) if x]
        # a restart may begin to count anew, and each swap moves two atoms
        n_moved = 2 * sum(np.maximum(np.diff(values), 0).sum() for values in counts)
        is_known = counts and len(counts) == len(roles.accepted_swaps)
        swaps = n_moved / run.n_atoms if is_known and run.n_atoms else np.nan
        tried = 2 * run.swap_trials * relaxation.n_steps / (run.n_atoms or 1)
        relaxation = replace(relaxation, swaps=float(swaps), tried_swaps=tried)
    if len(run.steps) < FEWEST_ROWS:
        return relaxation
    if (volume_A3 := _volume_per_atom_A3(run)) > 0:
        motions = typical_motions(run.replicas, motions_along)
        relaxation = _with_motions(relaxation, motions, run)
    if run.exchange:  # its columns jump between replicas, which its errors follow
        return relaxation
    if not relaxation.shows_motion and (run.n_atoms or _MIN_BULK_ATOMS) >= _MIN_BULK_ATOMS:
        recorded = judge_displacements(run.sampling.displacements, run.steps)
        relaxation = replace(relaxation, motions=recorded or relaxation.motions)
    names = run.part(slice(None, None, block_length(len(run.steps)))).names()
    ignored = (*roles.wandering, *(bias.column for bias in run.biases))
    slow = series([name for name in names if not is_one_of(name, ignored)])
    # a column that only rises or only falls is a clock or a set point
    slow = {name: x for name, x in slow.items() if np.diff(x).min() < 0 < np.diff(x).max()}
    if not slow:
        return relaxation
    fast = [np.empty((len(run.steps), 0)), *series([roles.temperature, *roles.pressures]).values()]
    numbers = independent_frames(np.column_stack([*slow.values()]), np.column_stack(fast))
    return replace(relaxation, slowest=[*slow][numbers.argmin()], independent=float(numbers.min()))


def _digests(run: Run) -> tuple[str, ...]:
    """Compute hashes that results share if they are from the same run or replica exchange.

    A run is known by its last energies, which neither a copy nor a longer equilibration changes.
    """
    marks = [run.fingerprints[-1:].tobytes()]
    if run.exchange:
        marks.append(bytes(Path(run.exchange).resolve()))
    return tuple(hashlib.sha256(mark).hexdigest()[:16] for mark in marks)


def _without_early_departures(run: Run) -> Run:
    """Replace the extrapolation warnings that ended before the averaged frames by a note.

    They then no longer make the averages invalid.
    """
    early = [x for x in run.departures if len(run.steps) and x.end_step <= run.steps[0]]
    if not early:
        return run
    run = run.with_note(
        f"the run {EXTRAPOLATED} from step {early[0].step} ({early[0].finding}), but only "
        "before the frames that are averaged"
    )
    return replace(run, departures=tuple(x for x in run.departures if x not in early))


def count_transient_frames(run: Run) -> int:
    """Count the first frames, in which energy, volume or the members' differences equilibrate.

    Without an energy, all columns that are known to depend on the state take its place.
    """
    if Trait.NO_ENERGY in run.traits:
        roles = run.roles
        physical = roles.positions + roles.momenta + roles.forces + roles.with_members
        ignored = roles.no_observable + roles.wandering + roles.accumulated
        series = [
            x.values
            for x in run.table.columns
            if is_one_of(x.name, physical)
            and not is_one_of(x.name, ignored)
            and x.values.ndim == 1
            and np.isfinite(x.values).all()
            and fluctuates(x)
        ]
        return max(map(transient, series), default=0)
    mean = run.energies_eV.mean(axis=1)
    skip = max(transient(mean), *(transient(member - mean) for member in run.energies_eV.T))
    skip = max(skip, count_outlying_start(mean))
    volume = run.table.get(run.roles.volume)
    return max(skip, transient(volume.values)) if volume and fluctuates(volume) else skip
