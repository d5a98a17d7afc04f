"""Remarks on which crystals are stable, which are equal, and which were left out."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import numpy as np

from ...averages.result_rows import rounded
from ...diagram.boundaries.rivals import OTHER_CRYSTALS, find_rivals
from ...diagram.boundaries.transitions import evaluate_where_known
from ...diagram.equilibria import Equilibria
from ..fit.fitted_diagram import FittedDiagram
from ..search.search import SAME_MEV
from ..system.adopted import locate_cell


def describe_crystals(runs: FittedDiagram, diagram: Equilibria) -> list[str]:
    """Return the remarks on a diagram, which is that of the `runs` or a corrected one."""
    system = runs.system
    dropped = [phase.name for phase in system.candidates if phase not in system.untried]
    return [
        *_describe_rivals(diagram),
        *_describe_unobserved(runs, diagram),
        *_describe_ground_state(runs, diagram),
        *(system.search.scope if system.search else ()),
        *(system.search.remarks if system.search else ()),
        *_describe_observed_melting(runs, diagram),
        *(
            f"{name} is adopted because {crystal.source} turns into it; its cell is in "
            f"{locate_cell(Path(system.file.settings.output.folder), name)}"
            for name, crystal in system.choices.adopted.items()
            if name not in system.file.settings.search.leave_out
        ),
        *(f"{name} is left out, as {system.choices.estimates[name].reason}" for name in dropped),
    ]


def _describe_rivals(diagram: Equilibria) -> Iterator[str]:
    stable = [point for point in diagram.transitions if point.is_stable]
    seen = {name for point in stable for name in point.phases}
    rivals = {
        rival.name: rival
        for rival in find_rivals(diagram.competing, stable)
        if rival.name not in seen
    }
    for name, (_, point, gap, *_) in rivals.items():
        if OTHER_CRYSTALS not in point.error_budget:
            yield (
                f"{name} may be stable at {point.origin.name}, as it lies less than two "
                "sampling errors above; a smaller error in [goal] may tell"
            )
            continue
        crystal = next(
            phase_name for phase_name in point.phases if not diagram.phase(phase_name).is_melt
        )
        value, error, *_ = rounded(1e3 * gap.value[0], 1e3 * gap.sampling_error[0], np.nan, 0.0)
        yield (
            f"the order of {crystal} and {name} is not resolved ({value} ± {error} meV per atom); "
            "the error of the melting point covers both"
        )


def _describe_unobserved(runs: FittedDiagram, diagram: Equilibria) -> Iterator[str]:
    """Yield a sentence if an element melts from a lattice that it does not have in nature."""
    observed = runs.observed_crystals
    if not observed:  # as in a T–x diagram, whose points may have three phases
        return
    names = " or ".join(observed)
    for first, second in (point.phases for point in diagram.transitions if point.is_stable):
        if observed and diagram.phase(second).is_melt and first not in observed:
            yield f"{runs.formula} melts from {first}, not from the observed {names}"


def _describe_observed_melting(runs: FittedDiagram, diagram: Equilibria) -> Iterator[str]:
    """Yield a sentence on the melting point of the observed crystal, if another one is stable."""
    if runs.prefers_unobserved and not runs.observed_melting:
        if crossing := runs.extrapolate_observed_melting():
            yield (
                f"the observed crystal melts beyond the states that were sampled, as "
                f"{crossing.words}; for that point, give temperatures_K in [state] that include it"
            )
    names = runs.observed_melting.phases if runs.observed_melting else ()
    for point in (
        point for point in diagram.transitions if point.phases == names and not point.is_stable
    ):
        value, error, *_ = rounded(point.mean, point.sampling_error, np.nan, 0.0)
        yield (
            f"the observed {point.phases[0]} is metastable, and melts at {value} ± {error} K "
            f"({point.verdict})"
        )


def _describe_ground_state(runs: FittedDiagram, diagram: Equilibria) -> Iterator[str]:
    """Yield a sentence if the crystal at the cold end of the range is not the one of 0 K."""
    system = runs.system
    crystals = [
        other
        for other in runs.all_runs
        if not (other.phase.is_melt or other.phase.molecule or other.phase.alloy)
    ]
    at_rest_eV = {
        crystal.phase.name: crystal.store.facts({}).get("enthalpy_at_rest_eV")
        for crystal in crystals
    }
    known_eV = {
        name: enthalpy_eV for name, enthalpy_eV in at_rest_eV.items() if enthalpy_eV is not None
    }
    if system.axis or np.ptp(system.pressures_GPa) or not (known_eV and diagram.competing):
        return
    state = np.array([system.temperatures_K[0], system.pressures_GPa[0], 0.0])
    warm = diagram.competing[evaluate_where_known(diagram.competing, state).argmin()].name
    cold = min(known_eV, key=known_eV.__getitem__)
    is_named = any(point.is_stable and cold in point.phases for point in diagram.transitions)
    if not is_named and known_eV.get(warm, -np.inf) > known_eV[cold] + SAME_MEV / 1e3:
        yield (
            f"{cold} is stable at 0 K, so that {cold} → {warm} lies below {state[0]:g} K; to find "
            "it, let temperatures_K in [state] begin lower"
        )
