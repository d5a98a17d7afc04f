"""The changes that a run makes to its ranges of temperatures and fractions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from ...base import checks
from ...base.files import CONTINUE, writing
from ...base.reasons import Kind, kind_of
from ...diagram.boundaries.missed import extrapolate_crossing
from ...diagram.domain import RUNG
from ...diagram.free_energy import FreeEnergy
from ...lammps.superheating import guess_of_melting_K
from ..fit.columns import TOO_HOT
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import PhaseFit
from ..fit.phase_runs import PhaseRuns
from ..system.choices import Choices, read_choices, write_choices
from ..system.grid import nearest_rung_K, temperatures
from ..system.system import System
from .ends import ROOM
from .near_hull import OpenEnd
from .stranded import list_stranded_states
from .widening import estimate_melting_limits_K, find_open_ends, find_tight_ends, widen_fractions

_SOLID_PART = 2 / 3  # of the melting point, where a transition between crystals is sought first
_WIDTH = 1.15  # factor from the middle of a range to its ends
_MARGIN = 1.01  # least factor from a transition to them
# a small crystal melts at about so many times its melting point, and a melt freezes at so many
_LIMITS = {Kind.MELTS: 1.2, Kind.FREEZES: 0.7}
_FARTHEST, _MOST_MOVES = 1.6, 6  # factor on the middle in a blind move; its square in any
_LOWEST_K = 2.0
_BELOW_ENDS = 0.9  # a first guess of the solidus, over the lowest melting point
_OF_POTENTIAL = (Kind.RUN_FAILS, Kind.STICKS)  # failures of an anchor
LACKS_RANGE = "cannot be sampled with swaps"

Change = tuple[Choices, str]  # with a sentence on it


def first_range(system: System, facts: Mapping[str, Mapping[str, Any]]) -> Choices:
    """The choices with a range that is guessed from the stiffness of the crystals."""
    phases = [phase for phase in system.phases if not phase.is_melt] or system.phases
    kelvins = [guess_of_melting_K(facts[phase.name]["bulk_energy_eV"]) for phase in phases]
    return _around(system.choices, choose_first_middle_K(system, kelvins))


def choose_first_middle_K(system: System, meltings_K: Sequence[float]) -> float:
    """Return the middle of the first range, from rough melting points of the crystals."""
    part = 1.0 if any(phase.is_melt for phase in system.phases) else _SOLID_PART
    return part * float(np.mean(meltings_K))


def begin_search_at(folder: Path, *kelvins: float) -> None:
    """Let a run that is to find its range begin around a temperature, or between two."""
    if not read_choices(folder).middles_K:
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        choices = _around(Choices(), *kelvins)
        write_choices(folder, replace(choices, temperatures_K=kelvins) if kelvins[1:] else choices)


def _around(choices: Choices, *kelvins: float) -> Choices:
    """The choices with a range that has room around these temperatures."""
    low_K, high_K = np.clip([min(kelvins), max(kelvins)], _LOWEST_K, checks.PHASE_K / 2)
    middle_K = float(np.sqrt(low_K * high_K))
    ends_K = (
        min(nearest_rung_K(middle_K / _WIDTH), low_K / ROOM),
        max(nearest_rung_K(middle_K * _WIDTH), high_K * ROOM),
    )
    rounded_K = tuple(float(f"{kelvin:.3g}") for kelvin in ends_K)
    return replace(choices, middles_K=(*choices.middles_K, middle_K), temperatures_K=rounded_K)


def list_changes(runs: PhaseRuns) -> list[Kind]:
    """Return the kind of each change by which a state has left its phase."""
    return [change.kind for column in runs.columns.values() for change in column.changes.values()]


def other_range(diagram: FittedDiagram) -> Change | None:
    """A range that should have the transition, if the run is to find it and this one has not."""
    system, (low_K, high_K) = diagram.system, diagram.system.temperatures_K
    if system.axis:
        return _extend_binary(diagram)
    if not _may_move(system) or describe_glass(diagram):
        return None
    crystals = [runs for runs in diagram.all_runs if not runs.phase.is_melt]
    failing = [crystal for crystal in crystals if crystal.states and not crystal.anchors]
    if failing and not any(crystal.anchors for crystal in crystals):
        return _colder(failing[0])
    needs_cold = any(means.has_strays for crystal in crystals for means in crystal.states.values())
    change = _moved(system, *_wanted_K(diagram), low_K if needs_cold else np.inf)
    if change is None and failing and high_K < low_K * _FARTHEST**2:  # twice at most
        return _colder(failing[0])
    return change


def describe_glass(diagram: FittedDiagram) -> str:
    """Return a sentence if the melt stops flowing well above the melting point sought; else ""."""
    system = diagram.system
    melts = {phase.name for phase in diagram.competing if phase.is_melt}
    has_melting = any(melts & {*point.phases} for point in diagram.transitions if point.is_stable)
    if system.axis or not system.finds_range or len(melts) != 1 or has_melting:
        return ""
    crossing = extrapolate_crossing(diagram.domain, diagram.competing, melts)
    runs = diagram.get_runs(*melts)
    coldest = min(runs.states)
    if crossing is None or not 0 < RUNG * crossing.place < coldest.temperature_K:
        return ""
    for kelvin in reversed(temperatures(crossing.place, coldest.temperature_K)):
        blocks = runs.store.blocks("state", coldest._replace(temperature_K=kelvin))
        is_stuck = any(kind_of(block["change"]) == Kind.DOES_NOT_FLOW for block in blocks)
        if is_stuck and kelvin > RUNG * crossing.place:  # a former range may have run it
            return (
                f"{crossing.words}, but {runs.phase.name} does not flow at {kelvin:g} K, as it "
                "forms a glass or another solid; add that crystal, or try a higher pressure_GPa"
            )
    return ""


def _extend_binary(diagram: FittedDiagram) -> Change | None:
    """Other temperatures or wider fractions for a T–x diagram, as far as they are open."""
    choices = diagram.system.choices
    may_move = _may_move(diagram.system) and not _is_cut_by_guess(diagram)
    if may_move and (kelvins := estimate_melting_limits_K(diagram, _FARTHEST)):
        new = _around(choices, *kelvins)
        if diagram.system.is_near_hull and diagram.binary:  # a new end needs new states
            cut = find_tight_ends(diagram) or (0, 1)
            moved = (end for end in cut if kelvins[end] != choices.temperatures_K[end])
            ends_K = [*choices.temperatures_K, *(new.temperatures_K[end] for end in moved)]
            new = replace(new, temperatures_K=(min(ends_K), max(ends_K)))
        if new.temperatures_K != choices.temperatures_K:
            return _going_on(new, "the melting reaches beyond the range")
    return _widen(choices, find_open_ends(diagram), diagram.free_energies)


def _is_cut_by_guess(diagram: FittedDiagram) -> bool:
    """Return whether the crystal at the highest temperature has states without a free energy."""
    name = diagram.binary.find_cut_ends().get(1) if diagram.binary else None
    return any(list_stranded_states(fit) for fit in diagram.fits if fit.name == name)


def widen_early(system: System, ends: Sequence[OpenEnd], fits: Sequence[PhaseFit]) -> Change | None:
    """Return wider fractions within the first pass.

    Disordered solutions come first, as they may well cover the ends of the ordered phases.
    """
    phases = [fit.free_energy for fit in fits]
    disordered = [end for end in ends if not end.runs.phase.is_ordered]
    return _widen(system.choices, disordered, phases) or _widen(system.choices, ends, phases)


def _widen(
    choices: Choices, ends: Sequence[OpenEnd], phases: Sequence[FreeEnergy]
) -> Change | None:
    if not (wider := widen_fractions(ends, phases)):
        return None
    parts = " and ".join(
        f"{name} from x = {low:g} to {high:g}" for name, (low, high) in wider.items()
    )
    why = f"a solution may be stable beyond its fractions; continuing with {parts}"
    return replace(choices, fractions=choices.fractions | wider), why


def _colder(crystal: PhaseRuns) -> Change:
    """A range that begins lower, for a crystal whose atoms leave their sites in this one.

    Its free energy is carried up from a cold reference state, as that of an ionic conductor.
    """
    system, (low_K, high_K) = crystal.system, crystal.system.temperatures_K
    new = _around(system.choices, low_K * ROOM / _FARTHEST, high_K / ROOM)
    return _going_on(new, f"the thermodynamic integration of {crystal.phase.name} fails")


def estimated_range(system: System, kelvin: float | None) -> Change | None:
    """A range around a first estimate of the melting point, unless this one has it."""
    if kelvin is None:
        return None
    return _moved(system, [kelvin], f"the melting point should lie near {kelvin:.0f} K")


def bound_low_meltings_K(all_runs: Sequence[PhaseRuns]) -> list[float]:
    """Return a guess for each element whose crystals have melted at all states that were tried."""
    kelvins = []
    for end in (0.0, 1.0):
        crystals = (
            runs for runs in all_runs if not runs.phase.is_melt and end in runs.end_fractions
        )
        columns = [crystal.find_column(end) for crystal in crystals]
        if columns and all(
            kind_of(column.changes.get(column.states[0], "")) == Kind.MELTS for column in columns
        ):
            kelvins.append(columns[0].states[0].temperature_K / _LIMITS[Kind.MELTS])
    return kelvins


def range_of_ends(system: System, kelvins: list[float]) -> Change | None:
    """Return a range around the melting points of a T–x diagram, in place of a poor first guess."""
    if not (kelvins and system.finds_range and len(system.choices.middles_K) == 1):
        return None
    new = _around(system.choices, _BELOW_ENDS * min(kelvins), max(kelvins))
    low_K, high_K = system.temperatures_K
    if low_K < _BELOW_ENDS * min(kelvins) and _MARGIN < high_K / max(kelvins) < _WIDTH * RUNG:
        return None
    return _going_on(new, "the range follows from these melting points")


def early_range(system: System, all_runs: list[PhaseRuns]) -> Change | None:
    """Another range by the states alone, before the first anchors of this one are run in vain."""
    has_begun = any(runs.lacking_states or runs.anchors for runs in all_runs)
    if not _may_move(system) or system.axis or has_begun:
        return None
    melts, crystals = (
        [runs for runs in all_runs if runs.phase.is_melt == own] for own in (True, False)
    )
    if not melts or any(
        means.has_strays for crystal in crystals for means in crystal.states.values()
    ):
        return None
    for own, kind, last in ((crystals, Kind.MELTS, min), (melts, Kind.FREEZES, max)):
        limits_K = [last(_kelvins_of(runs, kind), default=None) for runs in own]
        if limits_K and all(limits_K):
            kelvin = max(filter(None, limits_K)) / _LIMITS[kind]
            if not any(runs.states for runs in own):  # the limit itself lies outside the range
                kelvin *= _WIDTH ** (-1 if own is crystals else 1)
            return _moved(system, [kelvin], f"{own[0].phase.name} {kind.value} too soon")
    return None


def _kelvins_of(runs: PhaseRuns, kind: Kind) -> list[float]:
    changes = (pair for column in runs.columns.values() for pair in column.changes.items())
    return [state.temperature_K for state, change in changes if change.kind == kind]


def _may_move(system: System) -> bool:
    return system.finds_range and 0 < len(system.choices.middles_K) <= _MOST_MOVES


def _moved(
    system: System, kelvins: list[float], why: str, lowest_K: float = np.inf
) -> Change | None:
    """A range around these temperatures that begins at `lowest_K` or below, unless the run has
    such a one or has had it."""
    choices, (low_K, high_K) = system.choices, system.temperatures_K
    if not kelvins or (low_K * _MARGIN < min(kelvins) and max(kelvins) * _MARGIN < high_K):
        return None
    middle_K = choices.middles_K[-1]
    kelvins = np.clip(kelvins, middle_K / _FARTHEST**2, middle_K * _FARTHEST**2).tolist()
    new = _around(choices, *kelvins)
    if len(kelvins) == 1 and np.abs(np.divide(choices.middles_K, kelvins[0]) - 1).min() < 0.02:
        return None
    low_K, high_K = new.temperatures_K
    return _going_on(replace(new, temperatures_K=(min(low_K, lowest_K), high_K)), why)


def _going_on(choices: Choices, why: str) -> Change:
    return choices, "{}; continuing from {:g} to {:g} K".format(why, *choices.temperatures_K)


def _locate_observed_melting(diagram: FittedDiagram) -> tuple[str, float] | None:
    """Return the observed crystal and its melting point, if a search has found a more stable one.

    A point outside the range is extrapolated, unless it is too far below that of the other crystal.
    """
    if not diagram.seeks_observed_melting:
        return None
    if point := diagram.observed_melting:
        return point.phases[0], point.temperature_K
    crossing = diagram.extrapolate_observed_melting()
    highest_K = max(point.temperature_K for point in diagram.meltings)
    if crossing is None or not 1 < highest_K / crossing.place < _FARTHEST**2:
        return None
    return next(x for x in crossing.names if x in diagram.observed_crystals), crossing.place


def _wanted_K(diagram: FittedDiagram) -> tuple[list[float], str]:
    """The temperatures that the range should have, and the reason."""
    melts = {phase.name for phase in diagram.system.phases if phase.is_melt}
    found = [
        point
        for point in diagram.transitions
        if point.is_stable and (not melts or melts & {*point.phases})
    ]
    if observed := _locate_observed_melting(diagram):
        name, observed_K = observed
        crossing = extrapolate_crossing(diagram.domain, diagram.competing, melts)
        kelvins = [point.temperature_K for point in found] or ([crossing.place] if crossing else [])
        near_K = [kelvin for kelvin in kelvins if 1 < kelvin / observed_K < _FARTHEST**2]
        why = f"the range should have the melting of {name} and of the stable crystal"
        return [observed_K, *near_K], why
    if found:
        ends = (
            end for partition in diagram.partitions for end in partition.ends if not end.is_vague
        )
        ends_K = [float(end.temperature.mean) for end in ends]
        what = "the melting range" if ends_K else found[0].origin.name
        return [found[0].temperature_K, *ends_K], f"{what} lies at the edge of the range"
    middle_K = diagram.system.choices.middles_K[-1]
    lacking = [runs for runs in diagram.all_runs if runs.phase.name not in diagram.phases]
    if not {*diagram.phases} - melts:
        return [middle_K / _FARTHEST], "no crystal is (meta)stable"
    if melts and not melts & {*diagram.phases}:
        own = [runs for runs in lacking if runs.phase.is_melt]
        is_hot = all(kind in TOO_HOT for runs in own for kind in list_changes(runs))
        if any(runs.states and runs.change_of_anchors.kind in _OF_POTENTIAL for runs in own) or (
            not is_hot and Kind.BOILS in [kind for runs in own for kind in list_changes(runs)]
        ):
            return [], ""  # no other temperature helps
        is_hot &= not any(runs.states for runs in own)
        return [middle_K * _FARTHEST ** (-1 if is_hot else 1)], "the melt is unstable"
    if crossing := extrapolate_crossing(diagram.domain, diagram.competing, melts):
        return [crossing.place], crossing.words
    if lacking and not melts:  # a crystal may be stable only when hot, or melt early
        factor = 1 / _FARTHEST if Kind.MELTS in list_changes(lacking[0]) else _FARTHEST
        return [middle_K * factor], f"{lacking[0].phase.name} is unstable"
    return [], ""


def keep_to_line(system: System, all_runs: list[PhaseRuns]) -> Change | None:
    """Return the choices without the range of a crystal whose first antisites or solutes fail.

    Either one kind does not swap, or none holds at any temperature. The test of a line bounds its
    solubility without swaps.
    """
    for runs in (runs for runs in all_runs if runs.phase.table.widen and runs.end_fractions):
        phase = runs.phase
        name = phase.name
        every = [*runs.columns.values()]
        perfect = phase.stoichiometry if phase.is_ordered else runs.end_fractions[0]
        place = every.index(runs.find_column(perfect))
        is_terminal = len(runs.end_fractions) == 1 and every[place].held and not phase.shared
        if phase.is_melt or not (phase.is_ordered or is_terminal):
            continue
        columns = [column for k, column in enumerate(every) if abs(k - place) == 1]
        empty = [column for column in columns if not column.held]
        is_stuck = any(
            change.kind == Kind.NO_SWAPS for column in empty for change in column.changes.values()
        )
        # the hull may never ask for the last try on the other side
        are_spent = [column.find_open(runs.rungs_K) is None for column in empty]
        have_failed = [
            is_spent or len(column.changes) > 1
            for is_spent, column in zip(are_spent, empty, strict=True)
        ]
        if is_stuck or (any(are_spent) and sum(have_failed) == len(columns)):
            choices = replace(system.choices, lines=(*system.choices.lines, name))
            return choices, f"{name} {LACKS_RANGE}, and continues at one composition"
    return None
