"""The results and the status of `quorum phases`, as text and as numbers."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

import numpy as np

from ...base.files import write_atomically
from ...base.model_notes import notes_on_tuning
from ...base.reasons import Kind, Reason, Sentence
from ...base.text_table import aligned
from ...diagram.boundaries.missed import (
    extrapolate_crossing,
    find_cut_off_phases,
    find_unseen_transitions,
)
from ...diagram.correction import SIZE, TIMESTEP
from ...diagram.experiment import list_missed_targets
from ...diagram.output.experiment import collect_experiment, format_experiment
from ...diagram.output.selection import add_included_phases, collect_numbers
from ...diagram.output.summary import describe_figure, format_summary
from ...diagram.output.text import format_diagram
from ...lammps.collapse import AGAINST_HOLES
from ...lammps.probe import read_warnings
from ...structures.symmetry import symmetry_of
from ..blocks.reference import LEAST_MELT
from ..fit.alloy_terms import BIAS, ROUNDING
from ..fit.centring import CENTRING, CENTRING_BIAS
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import judge_box
from ..fit.phase_runs import PhaseRuns
from ..planning.budget import has_spent, has_spent_default
from ..planning.goals import ErrorTarget, list_error_targets
from ..planning.ranges import LACKS_RANGE, describe_glass, other_range
from ..planning.rules import describe_next_round
from ..planning.spread import useful_ranks
from ..planning.widening import find_fatal_changes
from ..sampling.anchor_run import AGAINST_STICKING
from ..system.grid import expect_n_states, first_columns
from ..system.system import System
from .additions import (
    added_notes,
    added_shortfalls,
    added_status,
    advice_on_nuclei,
    nuclei_numbers,
    nuclei_table,
)
from .alloys import alloy_notes, alloy_numbers, alloy_shortfalls, box_notes
from .crystals import describe_crystals
from .links import (
    advise_on_links,
    collect_links,
    describe_refit,
    describe_surrogate,
    suspect_surrogate,
)
from .member_links import collect_member_links, describe_member_links, describe_member_steps

_ROOM = 0.5  # part of a goal that the box may take, and the time step too
_MOST_NOTED = 5  # transitions that each get a note on their members
_FREEDOMS = {
    "fixed": "box fixed",
    "volume": "volume free",
    "axis": "a and c free",
    "edges": "three edges free",
    "all": "edges and angles free",
}


def describe(
    system: System, facts: Mapping[str, Mapping[str, Any]], has_runs: bool = False
) -> list[str]:
    """Lines on the boxes and states of a run, from the facts of `check`."""
    rows = [["phase", "space group", "atoms", "Å³ at rest", "cell", "states", "from … to / K"]]
    for phase in system.phases:
        columns = [*first_columns(phase, system).values()]
        volume, kelvins = phase.size * facts[phase.name]["volume_at_rest_A3"], columns[0]
        ends = f"{kelvins[0]:g} … {kelvins[-1]:g}"
        rows.append(
            [
                phase.name,
                "–" if phase.is_melt else str(symmetry_of(phase.lattice)),
                str(phase.n_atoms),
                f"{volume:.2f}",
                _FREEDOMS[phase.freedom],
                ("about " if system.is_near_hull else "") + str(expect_n_states(phase, system)),
                ends,
            ]
        )
    n_members = next(iter(facts.values()))["n_members"]
    committee = f"{n_members} members" if n_members > 1 else "no committee, so no model error"
    axis = f"; x is the fraction of {system.components[1]}" if system.axis else ""
    molecules = "; volumes are per molecule, and first guesses" if system.size > 1 else ""
    return [
        *aligned(rows),
        f"{committee}{axis}{molecules}",
        *(
            f"{phase.name} becomes a phase if a short estimate finds that it may be stable"
            for phase in system.untried
        ),
        *box_notes(system),
        *chosen_notes(system, has_runs),
        *(
            ["that is a guess, which the run moves until it has the transition"]
            if system.finds_range and not has_runs
            else []
        ),
        f"up to {useful_ranks(system)} MPI ranks shorten the run; fewer use the cores better",
    ]


def list_box_warnings(system: System) -> list[str]:
    """Return a warning for each box that is too small for a sound result."""
    doubts = (reason for phase in system.phases for reason in judge_box(phase, system.per))
    return [f"warning: the result will be doubtful, as {doubt}" for doubt in doubts]


def first_pass(all_runs: Sequence[PhaseRuns]) -> str:
    """Return the title of the progress bar of the first pass."""
    columns = [column for runs in all_runs for column in runs.columns.values()]
    if all_runs[0].is_near_hull or any(column.lacking for column in columns):
        return "first pass"
    return "first pass, reference free energies"


def status(diagram: FittedDiagram) -> list[str]:
    """A line for each phase, and what is left to do."""
    rows = [["number", "phase", "(meta)stable states", "unstable", "reference states", "steps"]]
    for number, runs in enumerate(diagram.all_runs):
        n_changed = sum(len(column.changes) for column in runs.columns.values())
        counts = len(runs.states), n_changed, len(runs.anchors), runs.steps
        rows.append([str(number), runs.phase.name, *map(str, counts)])
    command = f"quorum phases {diagram.system.file.path}"
    left = _left(diagram)
    return [
        *aligned(rows),
        *added_status(diagram),
        *(line for runs in diagram.all_runs for line in describe_member_steps(runs)),
        *describe_refit(diagram.system),
        "",
        f"{left}: {command}" if left else f"Nothing is left to run: {command} --analyse",
    ]


@lru_cache(1)  # it plans a whole round, and the text, the JSON and the exit code each need it
def _left(diagram: FittedDiagram) -> str:
    return describe_next_round(diagram)


def shortfalls(diagram: FittedDiagram) -> list[Sentence]:
    """Sentences on what the run file asks for and has not got."""
    return _describe_unfinished(diagram) or _list_final_shortfalls(diagram)


def _describe_unfinished(diagram: FittedDiagram, is_running: bool = False) -> list[Sentence]:
    advice = f"resume with `quorum phases {diagram.system.file.path}`"
    left = "Further runs are planned" if is_running else _left(diagram)
    fact = f"not finished ({left[:1].lower()}{left[1:]})"
    return [Reason(Kind.UNFINISHED_RUN, fact, advice)] if left else []


def _list_final_shortfalls(diagram: FittedDiagram) -> list[Sentence]:
    path = diagram.system.file.path
    sentences = [*missing_phases(diagram), *added_shortfalls(diagram), *alloy_shortfalls(diagram)]
    if diagram.system.finds_range and not sentences and not diagram.transitions:
        sentences.append("no transition was found; give temperatures_K in [state]")
    sentences += suspect_surrogate(diagram) if sentences else []
    sentences += diagram.system.search.untried_alloys.values() if diagram.system.search else ()
    is_spent = has_spent(diagram.all_runs)
    if is_spent and (diagram.system.is_near_hull or not diagram.binary) and other_range(diagram):
        fact = "the steps were spent before the temperatures and fractions covered all melting"
        if not diagram.system.axis:
            fact = "the steps were spent before the temperatures covered the transition"
        sentences.append(f"{fact}; raise most_steps in [goal] of {path}")
    missed = [
        target
        for target in list_error_targets(diagram)
        if target.error > 1.001 * target.goal and (target.is_asked or is_spent)
    ]
    if missed:
        target = max(missed, key=lambda target: target.error / target.goal)
        advice = advice_on_nuclei(target) or advise_on_links(target)
        advice = advice or _advice_on_allowances(target, diagram.system)
        if is_spent:
            advice = f"raise most_steps in [goal] of {path}"
        error = f"{target.error:.2g} {target.unit}".rstrip()
        sentences.append(f"{target.name}: has the error {error}, not {target.goal:.2g}: {advice}")
    return sentences + list_missed_targets(diagram)


def missing_phases(
    diagram: FittedDiagram, other_ways: Mapping[str, str] | None = None
) -> list[Sentence]:
    """Sentences on phases without a free energy, or without one where a transition would be.

    `other_ways` has further advice by the name of a phase.
    """
    sentences: list[Sentence] = []
    for runs in (runs for runs in diagram.all_runs if runs.phase.name not in diagram.phases):
        if runs.is_dispensable and not all(phase.is_melt for phase in diagram.free_energies):
            continue
        why, name = why_none(runs), runs.phase.name
        advice = ", or ".join(filter(None, [why.advice, (other_ways or {}).get(name)]))
        sentences.append(why.but(advice=advice).about(name).locate(name))
    return [*sentences, *_unseen(diagram)]


def _advice_on_allowances(target: ErrorTarget, system: System) -> str:
    """The box and the time step with which a goal is within reach."""
    of_box = target.balance.sum_variances(SIZE, ROUNDING, BIAS)
    size, step = (
        float(np.max(variances) ** 0.5)
        for variances in (of_box, target.balance.sum_variances(TIMESTEP))
    )
    of_driver = float(np.max(target.balance.sum_variances(CENTRING, CENTRING_BIAS)) ** 0.5)
    if of_driver > math.hypot(size, step):
        return (
            f"{of_driver:.2g} is due to driven_by; leave it out, and give another [output] folder"
        )
    if math.hypot(size, step) <= 0.8 * target.goal:
        return "a phase becomes unstable too far from it"
    causes, keys, room = [], [], _ROOM * target.goal
    if size > room:
        n_atoms = max(phase.n_atoms for phase, _ in target.balance.parts)
        causes.append(f"{size:.2g} is due to the size of the box")
        keys.append(f"atoms = {100 * math.ceil(n_atoms * size / room / 100)}")
    if step > room:
        factor = system.file.settings.run.timestep_factor
        causes.append(f"{step:.2g} is due to the time step")
        factor = max(math.floor(10 * factor * (room / step) ** 0.5) / 10, 0.1)
        keys.append(f"timestep_factor = {factor:g}")
    return f"{', '.join(causes)}; give [run] {' and '.join(keys)}, and another [output] folder"


def _unseen(diagram: FittedDiagram) -> list[Sentence]:
    """Sentences on transitions that lie where a phase has not held."""
    if sentence := describe_glass(diagram):
        return [sentence]
    if names := [
        *dict.fromkeys(point.origin.name for point in diagram.transitions if point.is_extrapolated)
    ]:
        ends = [
            f"at {state.words(runs.phase, diagram.system)}, {runs.phase.name} ends as {change}"
            for runs, state, change in find_fatal_changes(diagram)
        ]
        cause = f" ({'; '.join(ends)})" if ends else ""
        fact = f"{' and '.join(names)}: found only by extrapolation{cause}"
        return [Reason(Kind.EXTRAPOLATED, fact, "see the unknown field")]
    return [
        f"{first.name} and {lost.name} "
        + (
            "are (meta)stable at no common state"
            if place is None
            else f"would cross near {place:.4g} {unit}, where {lost.name} is not (meta)stable"
        )
        + f"; {lost.how_to_keep}"
        for first, lost, place, unit in find_unseen_transitions(diagram.domain, diagram.competing)
    ]


def why_none(runs: PhaseRuns) -> Reason:
    """The reason why a phase has no free energy, with the kind of its change.

    Its fact lacks the name of the phase.
    """
    phase = runs.phase
    if runs.states:
        change = runs.change_of_anchors
        if phase.is_solution and not phase.is_melt and not runs.store.all_blocks("anchor"):
            where = "at its stoichiometry" if phase.is_ordered else "as a pure element"
            where = "at both ends of the section" if phase.shared else where
            change = Reason(Kind.NOT_RUN, f"it is unstable {where}", level="invalid")
        advice = "raise the range" if phase.is_melt else "let the range begin lower"
        if runs.system.finds_range:
            low_K, high_K = runs.system.temperatures_K
            end = f"end above {high_K:g} K" if phase.is_melt else f"begin below {low_K:g} K"
            advice = f"give temperatures_K in [state] that {end}"
        if change.kind == Kind.BREAKS_MOLECULE:
            advice = "lower the range, or fit the model to hotter molecules"
        elif change.kind == Kind.NO_SWAPS and phase.is_solution:
            advice = "its atoms differ too much for swaps, so check it by a run of coexistence"
        elif phase.is_melt and change.kind in (Kind.STICKS, Kind.RUN_FAILS):
            advice = AGAINST_STICKING
        fact = f"has no free energy, as its thermodynamic integration fails: {change}"
        return change.but(fact=fact, advice=advice)
    changes = [pair for column in runs.columns.values() for pair in column.changes.items()]
    state, change = changes[0] if phase.is_melt else changes[-1]
    advice = "give a range in which it is (meta)stable"
    if change.kind not in (Kind.MELTS, Kind.BOILS, Kind.BREAKS_MOLECULE, Kind.DOES_NOT_FLOW):
        box = runs.system.choices.boxes.get(phase.name)
        lost = "leave it out, as a larger box has not helped"
        advice += f", or {lost if box and box.atoms else phase.how_to_keep}"
    if change.kind == Kind.RUN_FAILS:
        advice = AGAINST_HOLES
    if change.kind == Kind.DISORDERS:
        advice = "let temperatures_K begin below its ordering temperature, or leave it out"
    if change.kind == Kind.BOILS and phase.is_melt:
        advice = "give a pressure_GPa in [state] above its vapour pressure"
        advice += "" if runs.system.finds_range else ", or lower temperatures"
        advice += "; a gas needs [state] volume_A3 in place of a pressure"
    if change.kind == Kind.FREEZES and phase.n_atoms < (least := LEAST_MELT * phase.size) / 2:
        advice = f"so small a melt can look frozen when it is not; give it atoms = {least}"
    where = state.words(phase, runs.system)
    fact = f"is unstable in the whole range (at {where} {change})"
    return change.but(fact=fact, advice=advice)


def notes_on(diagram: FittedDiagram) -> list[str]:
    """Remarks on the results that do not change a verdict."""
    system = diagram.system
    notes = notes_on_tuning(diagram.potential.models, diagram.potential.root)
    notes += describe_surrogate(diagram)
    notes += describe_member_links(diagram)
    notes += read_warnings(fit.runs.store.path for fit in diagram.fits)
    stable = [point for point in diagram.transitions if point.is_stable]
    for point in stable if len(stable) <= _MOST_NOTED else ():
        if len(point.members) and point.n_crossing == len(point.members):
            shift = float(np.mean(point.members)) - point.mean
            if abs(shift) < 0.5 * np.hypot(point.sampling_error, point.model_error_or_bound):
                continue
            shift = float(f"{shift:.2g}")
            notes.append(
                f"{point.title}: the mean of the members is {shift:+g} {point.unit} from the "
                "value above, which is that of their mean potential"
            )
    notes += [
        f"{fit.name} changes far below its liquidus; {len(states)} states there are left out"
        for fit in diagram.fits
        if (states := fit.runs.left_out)
    ]
    notes += [
        f"{runs.phase.name} is left out, as it is unstable in the whole range"
        for runs in diagram.all_runs
        if runs.is_dispensable
    ]
    notes += [
        f"the layers of {fit.name} slide, and were held in their stacking; the error covers that"
        for fit in diagram.fits
        if fit.runs.n_held_layers
    ]
    notes += describe_crystals(diagram, diagram)
    reweighted = (point for point in stable if not point.balance.has_links)
    if any(point.n_crossing < len(point.members) for point in reweighted):
        notes.append(
            "where some members have no transition in the range, the model error is the spread of "
            "the free energies over their slope"
        )
    if (
        len(diagram.competing) > 1
        and not stable
        and not _unseen(diagram)
        and not system.axis
        and (np.ptp(system.temperatures_K) or np.ptp(system.pressures_GPa))
    ):
        crossing = extrapolate_crossing(diagram.domain, diagram.competing)
        where = f": by their slopes, {crossing.words}" if crossing else ""
        notes.append(
            f"no transition lies in the range{where}; a wider range in the same folder keeps what "
            "has run"
        )
    for phase, (kelvin, pressure, _) in find_cut_off_phases(diagram.domain, diagram.competing):
        notes.append(
            f"{phase.name} ends near {kelvin:.0f} K and {pressure:.3g} GPa while it is stable, so "
            f"that its lines there are missing; {phase.how_to_keep}"
        )
    if system.size > 1 and diagram.phases:
        notes.append("energies, entropies and volumes are per molecule")
    if has_spent_default(diagram.all_runs) and any(
        target.error > target.goal for target in list_error_targets(diagram)
    ):
        notes.append("the steps for the default goals are spent; for smaller errors, give error_K")
    if system.axis:
        notes.append(f"x is the fraction of {system.components[1]}")
    return [*notes, *chosen_notes(system), *alloy_notes(diagram), *added_notes(diagram)]


def lines(diagram: FittedDiagram, is_running: bool = False, figure: str | None = None) -> list[str]:
    """The results as tables with notes, and the summary of a T–x diagram, which names its figure.

    `is_running` saves the plan that finds them unfinished.
    """
    further = [nuclei_table(diagram)]
    if lacking := _describe_unfinished(diagram, is_running):  # the only advice is then to go on
        tables = [
            *map(str, lacking),
            "",
            *format_diagram(diagram, notes_on(diagram), further, False),
        ]
    else:
        lacking = _list_final_shortfalls(diagram)
        tables = format_diagram(diagram, [*notes_on(diagram), *map(str, lacking)], further)
    ending = describe_figure(diagram, figure, diagram.system.file.path)
    return tables + format_experiment(diagram) + format_summary(diagram, lacking, ending)


def write_results(
    diagram: FittedDiagram, is_running: bool = False, figure: str | None = None
) -> str:
    """Return the text of the results, and keep it in the output folder if there are any."""
    text = "\n".join(lines(diagram, is_running, figure))
    if diagram.phases:
        write_atomically(diagram.system.file.folder / "results.txt", f"{text}\n")
    return text


def numbers(diagram: FittedDiagram) -> dict[str, Any]:
    """All results for JSON, with the runs of each phase."""
    content = collect_numbers(diagram)
    phases = {
        runs.phase.name: _phase_numbers(diagram, runs) | content["phases"].get(runs.phase.name, {})
        for runs in diagram.all_runs
    }
    phases = add_included_phases(phases, diagram.system.hosts)
    of_runs: dict[str, Any] = {
        "nuclei": nuclei_numbers(diagram),
        "shortfalls": [*map(str, shortfalls(diagram))],
    }
    estimates = diagram.system.choices.estimates
    of_runs["left_out"] = {
        phase.name: estimates[phase.name].reason
        for phase in diagram.system.candidates
        if phase.name in estimates
    }
    adopted = diagram.system.choices.adopted
    of_runs["adopted"] = {name: crystal.source for name, crystal in adopted.items()}
    of_runs["candidates"] = diagram.system.search.numbers() if diagram.system.search else []
    return content | {"phases": phases} | of_runs | collect_experiment(diagram)


def _phase_numbers(diagram: FittedDiagram, runs: PhaseRuns) -> dict[str, Any]:
    changes = [pair for column in runs.columns.values() for pair in column.changes.items()]
    size = runs.phase.size
    return {
        "n_atoms": runs.phase.n_atoms,
        "alloy": alloy_numbers(diagram.system, runs.phase),
        "folder": runs.store.path.name,
        "n_molecules": runs.phase.n_atoms // size if size > 1 else None,
        "steps": runs.steps,
        "held": [
            state._asdict() | {"volume_A3": size * means.volume_A3}
            for state, means in runs.states.items()
        ],
        "changed": [
            state._asdict() | {"change": str(change), "change_kind": change.kind.value}
            for state, change in changes
        ],
        "anchors": [
            anchor.state._asdict()
            | {
                "sampling_error_eV": size * anchor.variance_eV2**0.5,
                "dissipated_eV": size * anchor.dissipated_eV,
                "spring_eV_A2": anchor.spring_eV_A2,
                "steps": anchor.steps,
                "pair_steps": anchor.step_ratio * anchor.steps,
            }
            for anchor in runs.anchors.values()
        ],
        **dict.fromkeys(("free_energy", "distances", "distance_limit")),
        **collect_links(diagram, runs.phase.name),
        **collect_member_links(runs),
    }


def chosen_notes(system: System, has_runs: bool = True) -> Iterator[str]:
    """Sentences on what the run has chosen, or will begin with."""
    if system.finds_range and system.choices.middles_K:
        verb = "has chosen" if has_runs else "will begin with"
        yield "the run {} the range {:g} to {:g} K".format(verb, *system.temperatures_K)
    for phase in (
        phase
        for phase in system.phases
        if phase.table.widen and phase.name in system.choices.fractions
    ):
        yield "the run has widened {} to x = {:g} … {:g}".format(phase.name, *phase.fractions)
    for name, twin in system.absorbed:
        yield f"{name} includes {twin}, as both are one solution"
    for phase in (
        phase
        for phase in system.phases
        if phase.name in system.choices.lines and not phase.is_solution
    ):
        yield f"{phase.name} has one composition, as it {LACKS_RANGE}"
    for phase in (phase for phase in system.phases if phase.name in system.choices.boxes):
        box = system.choices.boxes[phase.name]
        parts = [f"{phase.n_atoms} atoms"] if box.atoms else []
        if box.hold_shape:
            parts.append("a fixed shape")
        yield f"{phase.name} has {' and '.join(parts)}, as it was unstable in its first box"
