"""The changes that a run makes to the box of a phase that fails."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from ...base import checks
from ...base.reasons import Kind
from ...diagram.boundaries.missed import find_cut_off_phases, find_unseen_transitions
from ..fit.fitted_diagram import FittedDiagram
from ..fit.phase_runs import PhaseRuns
from ..system.choices import BoxChoice
from ..system.system import is_open
from .ranges import Change, list_changes
from .widening import find_fatal_changes

_LARGER = 1.7  # least factor on the atoms; the next cube has about twice as many
_OF_SHAPE = (Kind.TRANSFORMS,)


def change_transformed_box(diagram: FittedDiagram) -> Change | None:
    """Return another box for a crystal that transforms at all states, which no range would cure."""
    failing = (runs for runs in _list_lacking(diagram) if set(list_changes(runs)) <= set(_OF_SHAPE))
    return next(filter(None, map(_other_box, failing)), None)


def change_unstable_box(diagram: FittedDiagram) -> Change | None:
    """Return another box for a phase that does not hold where the diagram needs it."""
    failing = [runs for runs in _list_lacking(diagram) if set(list_changes(runs)) & set(_OF_SHAPE)]
    return next(filter(None, map(_other_box, (*failing, *_ending_too_soon(diagram)))), None)


def _list_lacking(diagram: FittedDiagram) -> list[PhaseRuns]:
    return [runs for runs in diagram.all_runs if not (runs.states or runs.phase.table.optional)]


def _ending_too_soon(diagram: FittedDiagram) -> Iterator[PhaseRuns]:
    """The phases that do not hold up to a stable transition."""
    system, phases = diagram.system, diagram.competing
    if system.axis:  # a larger melt would freeze sooner, and no box makes swaps easier
        fatal = find_fatal_changes(diagram)
        yield from (runs for runs, _, change in fatal if change.kind in (*_OF_SHAPE, Kind.MELTS))
    if system.axis or not phases:
        return
    yield from (
        diagram.get_runs(lost.name)
        for _, lost, _, _ in find_unseen_transitions(diagram.domain, phases)
    )
    yield from (
        diagram.get_runs(phase.name) for phase, _ in find_cut_off_phases(diagram.domain, phases)
    )
    for point in (point for point in diagram.transitions if point.is_stable):
        ended = (
            phase
            for phase in phases
            if phase.name in point.phases and not phase.has_held(point.state)
        )
        yield from (diagram.get_runs(phase.name) for phase in ended)


def _other_box(runs: PhaseRuns) -> Change | None:
    """A held shape for a crystal that transforms; else more atoms, once."""
    system, phase = runs.system, runs.phase
    box = system.choices.boxes.get(phase.name)
    if box is None and not is_open(system.file, phase):
        return None
    box = box or BoxChoice(phase.identity())
    if set(list_changes(runs)) & set(_OF_SHAPE) and phase.freedom not in ("fixed", "volume"):
        box = replace(box, hold_shape=True, stretch=_mean_stretch(runs))
        words = "a fixed shape"
    elif not box.atoms and (n_atoms := round(_LARGER * phase.n_atoms)) <= checks.PHASE_ATOMS:
        box, words = replace(box, atoms=n_atoms), "more atoms"
    else:
        return None
    choices = replace(system.choices, boxes={**system.choices.boxes, phase.name: box})
    return choices, f"{phase.name} is unstable where it is needed; continuing with {words}"


def _mean_stretch(runs: PhaseRuns) -> tuple[tuple[float, ...], ...]:
    """The change of shape from the given cell to the mean one of the states that held."""
    blocks = [block for state in runs.states for block in runs.store.blocks("state", state)]
    if not blocks:
        return ()
    mean_A = np.mean([block["mean_cell_A"] for block in blocks], axis=0)
    stretch = np.tril(np.linalg.solve(runs.phase.atoms.cell.array, mean_A))
    stretch = np.round(stretch / np.linalg.det(stretch) ** (1 / 3), 5)
    return tuple(map(tuple, stretch.tolist()))
