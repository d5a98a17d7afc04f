"""Add the members or observables of another file to a run.

The run has the state and the evidence on its ensemble. The other file may have its own stride.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from ..averages.ensemble import reference_energies
from ..base import tables
from ..base.arrays import Array, Integers
from ..base.join import Rows, join_rows
from ..base.tables import Column, Table
from ..errors import QuorumError
from .conditions import Trait
from .members import drop_copies
from .pool import interleaved
from .run import ALLOWED_KT, REPLICA, Run, volumes_A3

_SAME_VOLUME = 1e-3  # relative; LAMMPS prints few digits by default
_LEAST_CORRELATION = 0.5  # of the energies of two potentials in the same frames
_LEAST_COVERED = 0.8  # part of a run that another file may span without a note
_SINGLE_PRECISION = 3e-7
_OF_MEAN = "--each potential gives the averages of each member"
_ROUNDING_EV = 1e-6


def pair_rows(run: Run, other: Rows) -> list[Integers]:
    """Match the frames of a run to the rows of another file.

    Returns:
        Indices (m,) into the run, and the indices (m,) of the matching rows of the other file.

    Raises:
        QuorumError: the steps of the run do not identify its frames.
    """
    stages = run.stages.stages
    if run.exchange or run.n_beads > 1 or (stages and not stages[-1].is_averaged):
        if run.n_beads > 1:
            cause = "has several beads"
        elif run.exchange:
            cause = "exchanges replicas"
        else:
            cause = "has a later run with the same steps"
        raise QuorumError(
            f"{other.path}: cannot be joined by its steps, as {run.table.path} {cause}; record "
            "these numbers with the run itself"
        )
    if other.steps is not None:
        return join_rows(Rows.at(run.table.path, run.steps), other)
    if np.ptp(np.diff(run.steps)):
        raise QuorumError(f"{other.path}: has no steps, and {run.table.path} has gaps; add them")
    own, theirs = join_rows(Rows(run.table.path, run.n_discarded + len(run.steps)), other)
    is_kept = own >= run.n_discarded
    return [own[is_kept] - run.n_discarded, theirs[is_kept]]


def add_column(run: Run, rows: Rows, column: Column) -> Run:
    """Add a column from another file to a run, keeping only the frames that this file has.

    Args:
        rows: The path, length and steps of the other file.
        column: Its values, one for each of these rows.
    """
    own, theirs = pair_rows(run, rows)
    joined = run.part(own).with_column(replace(column, values=column.values[theirs]))
    if np.ptp(joined.steps) < _LEAST_COVERED * np.ptp(run.steps):
        first, last = joined.steps[[0, -1]]
        return joined.with_note(f"{rows.path} has only the steps {first} to {last} of the run")
    return joined


class Members(NamedTuple):
    """The energies of a committee in a file of their own."""

    rows: Rows
    energies_eV: Array  # (n, K)
    scored: Run | None = None  # the file as a run, if it has frames


def add_members(run: Run, members: Members, driven_by: str | int | None) -> Run:
    """Add member energies from another file to a run, keeping only the frames that it has.

    Args:
        driven_by: "mean", a member, or the column of the run if another potential drove it. By
            default the file says it, or it is found by the potential energy.

    Raises:
        QuorumError: the file is of another run, or its potentials are not those of the run.
    """
    own, theirs = pair_rows(run, members.rows)
    path = members.rows.path
    note = f"members from {path}: {len(own)} of {len(run.steps)} steps"
    run = run.part(own).with_note(note)
    energies_eV = members.energies_eV[theirs]
    tables.check_finite(path, run.steps, energies_eV)
    scored = members.scored and members.scored.part(theirs)
    if scored:
        run = _add_frames(run, scored)
    stated: str | int | Array | None = driven_by
    if scored and driven_by is None and isinstance(scored.reference, np.ndarray):
        stated = scored.reference  # `quorum score` has written it
    if Trait.NO_ENERGY in run.traits or run.sampling.moves_after_energies:
        run = _trust_members(run, energies_eV, stated, path)
    else:
        run = _compare_members(run, energies_eV, stated, path)
    return drop_copies(replace(run, committee_paths=(path,)))


def add_members_of_replicas(run: Run, files: Sequence[Members], driven_by: str | int | None) -> Run:
    """Add member energies to one state of a replica exchange, from its replicas' scored frames.

    Args:
        files: The frames of each replica, which must have the keys step and replica.
        driven_by: As in `add_members`.
    """
    parts = []
    for members in files:
        column = members.scored and members.scored.table.get(REPLICA)
        if not column or np.ptp(column.values) or members.rows.steps is None:
            raise QuorumError(
                f"{members.rows.path}: expected the frames of one replica of {run.table.path}, "
                "each with its keys step and replica; score the file of each replica"
            )
        is_own = (run.replicas == column.values[0]) & np.isin(run.steps, members.rows.steps)
        if is_own.sum() > 1:
            own = replace(run.part(np.flatnonzero(is_own)), exchange="")
            parts.append(add_members(own, members, driven_by))
    if len(files) < len(np.unique(run.replicas)) or not parts:
        raise QuorumError(f"--committee: expected the frames of all replicas of {run.table.path}")
    kept = {
        name: getattr(run, name) for name in ("exchange", "trajectories", "n_discarded", "notes")
    }
    return replace(interleaved(parts), **kept)


def _add_frames(run: Run, scored: Run) -> Run:
    """Give a run the trajectory, warnings, member names and properties of its scored frames.

    `scored` is the file that `quorum score` wrote, read as a run with the same frames. Raises
    `QuorumError` if it has another number of atoms or other volumes.
    """
    path = scored.table.path
    if run.n_atoms not in (None, scored.n_atoms):
        raise QuorumError(
            f"{path}: has {scored.n_atoms} atoms, expected {run.n_atoms} as in {run.table.path}; "
            "score a dump of all atoms of this run"
        )
    if all(x.table.has(x.roles.volume) for x in (run, scored)):
        if not np.allclose(volumes_A3(run), volumes_A3(scored), rtol=_SAME_VOLUME):
            raise QuorumError(
                f"{path}: has other volumes than {run.table.path}, and so is of another run; score "
                "the frames of this one"
            )
    columns = [x for x in scored.table.columns if x.committee]
    if not run.table.has(run.roles.volume) and scored.table.has(scored.roles.volume):
        columns.append(Column(run.roles.volume, "angstrom3", volumes_A3(scored)))
    table = replace(run.table, columns=[*run.table.columns, *columns], models=scored.table.models)
    return replace(
        run,
        table=table,
        n_atoms=scored.n_atoms,
        potentials=scored.potentials,
        trajectories=scored.trajectories,
        departures=(*run.departures, *scored.departures),
    )


def _trust_members(
    run: Run, energies_eV: Array, stated: str | int | Array | None, path: str
) -> Run:
    """Give members to a run whose rows lack the energies of its frames, so that none is checked.

    The driving energy becomes the run's column of the potential energy.

    Args:
        energies_eV: The member energies, shape (n, K).
        stated: The driving potential: "mean", the index of a member, or its energies (n,) in eV.
        path: The file of the members, for messages.

    Raises:
        QuorumError: `stated` is None, or the run's energies contain a bias.
    """
    if stated is None or any(bias.in_energies for bias in run.biases):
        raise QuorumError(
            f"{path}: no energy in {run.table.path} shows what drove the run; give --driven-by "
            "mean or a member, or print the potential energy"
        )
    driving = Column(run.roles.driving, "electronvolt", reference_energies(energies_eV, stated))
    columns = [driving, *(x for x in run.table.columns if x.name != driving.name)]
    table: Table = replace(run.table, columns=columns)
    run = replace(run, table=table, traits=run.traits - {Trait.NO_ENERGY})
    return _with_members(run, energies_eV, stated)


def _compare_members(
    run: Run, energies_eV: Array, stated: str | int | Array | None, path: str
) -> Run:
    """Give members to a run, after checking that they follow its potential energy.

    If their mean or one of them drove the run, all are shifted in each frame so that it equals the
    run's energy.

    Args:
        energies_eV: The member energies, shape (n, K).
        stated: The driving potential: "mean", the index of a member, the name of a column, or its
            energies (n,) in eV. With None, the best fit among the mean and the members is taken.
        path: The file of the members, for messages.

    Raises:
        QuorumError: the energies do not follow those of the run.
    """
    driving_eV = reference_energies(run.energies_eV, run.reference)
    is_other = isinstance(stated, str) and stated != "mean"
    mean_eV = energies_eV.mean(axis=1)
    has_bias = any(bias.in_energies for bias in run.biases)
    if is_other and not has_bias:
        if not np.corrcoef(mean_eV, driving_eV)[0, 1] > _LEAST_CORRELATION:
            raise QuorumError(
                f"{path}: its energies do not follow those of {run.table.path}; give the members "
                "of this run's frames"
            )
        return _with_members(run, energies_eV, driving_eV)
    candidates = ["mean", *range(energies_eV.shape[1])] if stated is None or is_other else [stated]
    rests_eV = [driving_eV - reference_energies(energies_eV, x) for x in candidates]
    misses_eV = np.array([rest_eV.std() for rest_eV in rests_eV])
    best = int(np.argmax(misses_eV <= misses_eV.min() + _ROUNDING_EV))  # the mean wins a tie
    allowed_eV = ALLOWED_KT * run.kT_eV + _SINGLE_PRECISION * np.abs(driving_eV).max()
    is_trusted = has_bias and len(candidates) == 1  # the bias explains any rest
    if rests_eV[best].std() > allowed_eV and not is_trusted:
        advice = f"or --driven-by {run.roles.driving} if another potential drove it"
        if has_bias:
            advice = "and --driven-by mean or a member, as a bias hides that"
        raise QuorumError(
            f"{path}: {run.roles.driving} of {run.table.path} fluctuates by "
            f"{rests_eV[best].std():.3g} eV against these energies; give the whole potentials in "
            f"this run's frames, in the right --committee-unit, {advice}"
        )
    if isinstance(candidates[best], int):
        run = run.with_note(f"member {candidates[best]} drove the run; {_OF_MEAN}")
    reference = driving_eV if isinstance(candidates[best], np.ndarray) else candidates[best]
    run = replace(run, checked=not is_trusted)
    return _with_members(run, energies_eV + rests_eV[best][:, None], reference)


def _with_members(run: Run, energies_eV: Array, reference: str | int | Array) -> Run:
    """Return the run with the member energies (n, K), and with `reference` as driving potential.

    `reference` is "mean", the index of a member, or energies (n,) in eV. Energies that follow the
    members' mean closely are replaced by "mean".
    """
    if isinstance(reference, np.ndarray):
        if np.std(energies_eV.mean(axis=1) - reference) > 0.1 * ALLOWED_KT * run.kT_eV:
            name = run.roles.driving
            return replace(run, energies_eV=energies_eV, reference=reference, reference_name=name)
        reference = "mean"
    return replace(run, energies_eV=energies_eV, reference=reference, reference_name=str(reference))
