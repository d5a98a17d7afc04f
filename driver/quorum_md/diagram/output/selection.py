"""The results that tables, reports and JSON show of a diagram."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

import numpy as np

from ...averages.result import Result, from_members
from ...averages.verdict import worst
from ...base.reasons import Problem
from ..boundaries.transitions import evaluate_where_known
from ..domain import Domain
from ..equilibria import Equilibria
from ..results import MeltingRange, Transition
from ..vacancy import convert_to_log10_concentration
from .members import collect_distances, collect_interval, collect_members

AnyResult = TypeVar("AnyResult", bound=Result)
_N_RANKINGS = 5
_ORDERING_STEP = 0.05  # in x


def list_table_temperatures_K(domain: Domain) -> list[float]:
    """Return the temperatures at which tie lines are printed."""
    return [*map(float, np.linspace(*domain.temperatures_K, 9))]


def list_json_temperatures_K(domain: Domain) -> list[float]:
    """Return the temperatures at which JSON has tie lines."""
    return [*map(float, np.linspace(*domain.temperatures_K, 21))]


def name_compositions(
    point: Transition, compositions: Sequence[AnyResult]
) -> Iterator[tuple[str, AnyResult]]:
    """Yield the compositions of an invariant point that can move, each with a title."""
    for number, result in enumerate(compositions):
        if result.sampling_error and not (point.kind == "congruent" and number):
            names = [f"[{x}]" if k == number else x for k, x in enumerate(point.labels)]
            yield f"x of {' + '.join(names)}, {point.reaction}", result


def list_orderings(diagram: Equilibria) -> list[Transition]:
    """Return the points of the continuous transitions that tables show."""
    return [point for line in diagram.trace_orderings(_ORDERING_STEP) for point in line]


def list_remarks(diagram: Equilibria) -> list[Problem]:
    """Return the sentences on what a T–x diagram leaves open."""
    return [*(field.sentence for field in diagram.grey_fields), *diagram.range_notes]


def name_melting_range(melting: MeltingRange) -> dict[str, Result]:
    """Return its two ends, and its width if both are known.

    The sampling error of the width is an upper bound: the error that both ends share cancels.
    """
    low, high = melting.solidus, melting.liquidus
    named: dict[str, Result] = {"solidus": low, "liquidus": high}
    if np.isfinite(high.mean - low.mean):
        named["width"] = from_members(
            high.mean - low.mean,
            np.hypot(low.sampling_error, high.sampling_error),
            high.members - low.members,
            np.hypot(low.model_error_noise, high.model_error_noise),
            verdict=worst(low.verdict, high.verdict),
            reason_details=[*dict.fromkeys([*low.reason_details, *high.reason_details])],
            origin=high.origin,
        )
    return named


class Ranking(NamedTuple):
    """The order of the phases at one state."""

    temperature_K: float
    pressure_GPa: float
    phases: list[str]  # with rising free energy
    lead: Result  # of the lowest one over the next
    shares: dict[str, float] | None  # of the members for which each is the lowest


def rank_phases(diagram: Equilibria) -> list[Ranking]:
    """Rank the phases at some states along a single range."""
    domain = diagram.domain
    if domain.elements or domain.is_plane or len(diagram.phases) < 2:
        return []
    rankings = []
    for state in np.unique(domain.make_path(_N_RANKINGS), axis=0):
        energies_eV = evaluate_where_known(diagram.free_energies, state)
        names = [diagram.phases[k] for k in np.argsort(energies_eV) if np.isfinite(energies_eV[k])]
        if len(names) < 2:
            continue
        shares = None
        if all(diagram.phase(name).has_members for name in names):
            members_eV = np.array([diagram.free_energy(name, *state).members for name in names])
            votes = np.bincount(members_eV.argmin(axis=0), minlength=len(names))
            shares = dict(zip(names, (votes / votes.sum()).tolist(), strict=True))
        lead = diagram.doubt_by_missing(diagram.difference(*names[:2], *state), state[0])
        rankings.append(Ranking(state[0], state[1], names, lead, shares))
    return rankings


def collect_transitions(diagram: Equilibria) -> list[dict[str, Any]]:
    """Return the transitions of a diagram for JSON."""
    return [
        x.numbers() | {"title": diagram.name_transition(x)} | collect_members(diagram, x)
        for x in diagram.transitions
    ]


def add_included_phases(phases: Mapping[str, Any], hosts: Mapping[str, str]) -> dict[str, Any]:
    """Return the phases for JSON, where an included solution repeats the entry of its host."""
    return {**phases, **{name: phases[x] | {"included_in": x} for name, x in hosts.items()}}


def collect_numbers(diagram: Equilibria) -> dict[str, Any]:
    """Return the results of a diagram for JSON."""
    domain = diagram.domain
    kelvins = list_json_temperatures_K(domain)
    phases = {
        x.name: {"free_energy": diagram.free_energy(x.name, *x.held_states.T).numbers()}
        | collect_distances(x)
        for x in diagram.free_energies
    }
    return {
        "formula": diagram.formula,
        "elements": domain.elements,
        "components": domain.components,
        "per": domain.per,
        "temperatures_K": domain.temperatures_K,
        "corrections": [correction.name for correction in diagram.corrections],
        **collect_interval(diagram),
        "phases": add_included_phases(phases, diagram.hosts),
        "transitions": collect_transitions(diagram),
        "triple_points": [point.numbers() for point in diagram.triple_points],
        "melting_ranges": [melting.numbers() for melting in diagram.melting_ranges],
        "tie_lines": [line.numbers() for kelvin in kelvins for line in diagram.tie_lines(kelvin)],
        "orderings": [point.numbers() for point in list_orderings(diagram)],
        "metastable_phases": [x.numbers() for x in diagram.metastable_phases],
        "unknown_fields": [x.numbers() for x in diagram.unknown_fields],
        "stability": [x._asdict() | {"lead": x.lead.numbers()} for x in rank_phases(diagram)],
        "vacancies": {name: _collect_vacancy(diagram, name) for name in diagram.vacancy_energies},
    }


def _collect_vacancy(diagram: Equilibria, phase: str) -> dict[str, Any]:
    kelvins, pressures_GPa, _ = diagram.vacancy_energies[phase].states.T
    formation = diagram.vacancy(phase, kelvins, pressures_GPa)
    logarithms = convert_to_log10_concentration(formation, kelvins)
    return {
        "temperature_K": kelvins,
        "pressure_GPa": pressures_GPa,
        "free_energy": formation.numbers(),
        "concentration": 10.0**logarithms.mean,
        "log10_concentration": logarithms.numbers(),
    }
