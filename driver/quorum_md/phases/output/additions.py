"""The runs for quantum nuclei and vacancies, as text and as numbers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from ...averages.result_rows import rounded
from ...base.arrays import Array
from ...diagram import Transition
from ...diagram.nuclei import NUCLEI
from ...diagram.output.text import Table
from ...diagram.surface import Stencil
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import PhaseFit
from ..fit.nuclei.term import BIAS
from ..fit.vacancy import Vacancy
from ..planning.additions import farthest
from ..planning.budget import count_added_steps, has_spent
from ..planning.goals import ErrorTarget
from ..system.grid import State

_MATTERS = 0.5  # shift of a transition by the nuclei, over its sampling error
_MOST_NAMED = 5  # transitions whose shifts are all told


def added_status(diagram: FittedDiagram) -> list[str]:
    """A line for each phase that has added jobs."""
    lines = []
    for phase in diagram.fits:
        counts = {"path integrals": len(phase.nuclei.done)} if phase.nuclei.integrals else {}
        if phase.runs.phase.table.vacancy:
            counts["a vacancy"] = len(Vacancy(phase).removals)
        if phase.links:
            n_steps = phase.links.n_evaluations
            done = f"has run {n_steps} steps" if n_steps else "has not run yet"
            lines.append(f"in the links of {phase.name}, {diagram.potential.name} {done}")
        if counts:
            done = " and ".join(f"{name} at {n} states" for name, n in counts.items())
            lines.append(
                f"{phase.name} has {done}, by {count_added_steps(phase.runs)} further steps"
            )
    return lines


def added_shortfalls(diagram: FittedDiagram) -> Iterator[str]:
    """Sentences on the path integrals and vacancies that a finished run lacks."""
    for phase in diagram.fits:
        runs, integrals = phase.runs, [*phase.nuclei.integrals.values()]
        if integrals and not phase.nuclei.done:
            where = integrals[-1].state.words(runs.phase, runs.system)
            reason = f"at {where} {integrals[-1].change}"
            yield f"{phase.name}: has no path integrals ({reason}); give another range"
        if runs.phase.table.vacancy and phase.name not in diagram.vacancies:
            blocks = (
                block for state in runs.states for block in runs.store.blocks("vacancy", state)
            )
            reason = next(
                (block["change"] for block in blocks if block["change"]), "its atoms diffuse"
            )
            advice = "let the range begin lower"
            yield f"{phase.name}: is unstable everywhere with a vacancy ({reason}); {advice}"
    for vacancy in diagram.vacancies.values():
        name, error_meV, goal_meV = farthest(vacancy)
        is_asked = diagram.system.file.settings.goal.vacancy_meV > 0
        if error_meV > 1.001 * goal_meV and (is_asked or has_spent(diagram.all_runs)):
            advice = "that of G of the crystal is too large; lower error_meV, or give more atoms"
            if has_spent(diagram.all_runs):
                advice = f"raise most_steps in [goal] of {diagram.system.file.path}"
            yield f"{name}: has the error {error_meV:.2g} meV, not {goal_meV:.2g}: {advice}"


def advice_on_nuclei(target: ErrorTarget) -> str:
    """Advice if the time step of the nuclei keeps a target from its goal; else ""."""
    bias = float(np.max(target.balance.sum_variances(BIAS)) ** 0.5)
    if bias**2 < 0.5 * target.balance.fixed_variance.max():
        return ""
    advice = "halve timestep_factor in [run], and give another [output] folder"
    return f"{bias:.2g} is due to the {BIAS}; {advice}"


def shift_of(transition: Transition, diagram: FittedDiagram) -> float:
    """The change of a transition by quantum nuclei, as far as it is linear in their terms.

    With classical nuclei it is the change that the term in ħ² would make.
    """
    nuclei = {fit.name: fit.nuclei for fit in diagram.fits}
    shifts = (
        stencil.apply(nuclei[name].terms.get(NUCLEI) or nuclei[name].first_order)[0]
        for name, stencil in transition.balance.stencils.items()
    )
    return float(sum(shifts))


def added_notes(diagram: FittedDiagram) -> Iterator[str]:
    """Remarks on the nuclei."""
    mode = diagram.system.file.settings.state.nuclei
    found = [
        (point, shift_of(point, diagram))
        for point in diagram.transitions
        if point.is_stable and point.kind != "critical"
    ]
    if mode == "classical":
        found = [
            (point, shift) for point, shift in found if abs(shift) > _MATTERS * point.sampling_error
        ]
    is_cut = len(found) > _MOST_NAMED or len({point.title for point, _ in found}) < len(found)
    if is_cut:  # points of lines: the largest shift of each
        found.sort(key=lambda pair: abs(pair[1]) / pair[0].sampling_error)
        found = [*{(point.phases, point.unit): (point, shift) for point, shift in found}.values()]
    amount = "up to " if is_cut else ""
    shifts = ", ".join(
        f"{point.title} by {amount}{float(f'{s:.2g}'):+g} {point.unit}" for point, s in found
    )
    if found and mode == "classical" and diagram.system.size > 1:
        yield 'the nuclei are classical; nuclei = "path-integrals" adds their quantum effects'
    elif found and mode == "classical":
        yield f'quantum nuclei would move {shifts}, to order ħ²; nuclei = "first-order" adds that'
    elif found:
        yield f"the quantum nuclei have moved {shifts}"
    if mode == "first-order" and any(phase.shifts is not None for phase in diagram.free_energies):
        yield "all members get the term in ħ² of their mean: the model error is the classical one"
    if mode != "classical" and diagram.vacancies:
        yield "the vacancies are those of classical nuclei"


def _nuclei_states(phase: PhaseFit) -> Array:
    """(m, 3) the states of the path integrals; else the coldest and the hottest of the range."""
    if phase.nuclei.done:
        return np.array([integral.place for integral in phase.nuclei.done])
    held = np.array(sorted(means.state for means in phase.runs.states.values()))[[0, -1]]
    held[:, 0] = np.clip(held[:, 0], *phase.runs.system.temperatures_K)
    return np.unique(held, axis=0)


def _nuclei_numbers(phase: PhaseFit) -> list[dict[str, Any]]:
    nuclei, states = phase.nuclei, _nuclei_states(phase)
    beads = [integral.n_beads for integral in nuclei.done] or [None] * len(states)
    variances = sum(term.variance(Stencil.at(states)) for term in nuclei.terms.values())
    columns = {
        "quantum_over_kT": nuclei.oscillators.compute_quanta_kT(states).max(axis=0),
        "beads": beads,
        "first_order_eV": nuclei.first_order(states),
        "added_eV": sum(term(states) for term in nuclei.terms.values()) + np.zeros(len(states)),
        "sampling_error_eV": np.sqrt(variances + np.zeros(len(states))),
    }
    size = phase.runs.phase.size
    columns |= {
        key: size * np.asarray(values) for key, values in columns.items() if key.endswith("_eV")
    }
    return [
        State(*state)._asdict() | {key: column[k] for key, column in columns.items()}
        for k, state in enumerate(states)
    ]


def nuclei_table(diagram: FittedDiagram) -> Table:
    """The terms of the quantum nuclei at the states where they were measured."""
    rows = [["quantum nuclei", "at", "ħω/kT", "in G / meV", "± sampling", "beads", "ħ² alone"]]
    for phase in (fit for fit in diagram.fits if fit.nuclei.terms):
        for entry in _nuclei_numbers(phase):
            words = State(*[*entry.values()][:3]).words(phase.runs.phase, diagram.system)
            added = rounded(1e3 * entry["added_eV"], 1e3 * entry["sampling_error_eV"], np.nan, 0.0)[
                :2
            ]
            paths = str(entry["beads"] or "–"), f"{1e3 * entry['first_order_eV']:.4g}"
            rows.append([phase.name, words, f"{entry['quantum_over_kT']:.2f}", *added, *paths])
    has_paths = diagram.system.file.settings.state.nuclei == "path-integrals"
    return [row if has_paths else row[:5] for row in rows], [[] for _ in rows[1:]]


def nuclei_numbers(diagram: FittedDiagram) -> dict[str, Any]:
    """The quantum nuclei for JSON."""
    return {
        "kind": diagram.system.file.settings.state.nuclei,
        "phases": {phase.name: _nuclei_numbers(phase) for phase in diagram.fits},
        "transition_shifts": [shift_of(point, diagram) for point in diagram.transitions],
    }
