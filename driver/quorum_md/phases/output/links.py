"""The part of the results that concerns a surrogate."""

from __future__ import annotations

from typing import Any

from ..fit.fitted_diagram import FittedDiagram
from ..fit.link.term import LINK_BIAS, RUN_DIRECTLY
from ..planning.goals import ErrorTarget
from ..sampling.link_run import LINK
from ..system.input import has_surrogate
from ..system.surrogate_rounds import SurrogateRounds
from ..system.system import System


def describe_surrogate(diagram: FittedDiagram) -> list[str]:
    """Return a sentence on the share of the surrogate, if there is one."""
    n_linked = sum(fit.links.n_evaluations for fit in diagram.fits if fit.links)
    if not n_linked:
        return []
    return [
        f"the results are those of {diagram.potential.name}, by {n_linked} steps of its own and "
        f"{sum(runs.steps for runs in diagram.all_runs)} of its surrogate"
    ]


def describe_refit(system: System) -> list[str]:
    """Return a sentence on whether the next start fits a surrogate; none without one."""
    if not has_surrogate(system.file):
        return []
    rounds = SurrogateRounds.read(system.file.folder)
    if not rounds.n_fitted:
        return ["the surrogate has not been fitted yet"]
    fault = rounds.find_fault([phase.name for phase in (*system.phases, *system.candidates)])
    if fault:
        return [f"another fit and new runs of all phases follow, as {fault}"]
    return ["the surrogate has been fitted, and is kept"]


def suspect_surrogate(diagram: FittedDiagram) -> list[str]:
    """Return the advice for phases that only a surrogate has been seen to lose."""
    advice = f"this was found with the surrogate; to try the potential itself, {RUN_DIRECTLY}"
    return [advice] * has_surrogate(diagram.system.file)


def advise_on_links(target: ErrorTarget) -> str:
    """Return advice if the links keep a target from its goal; else ""."""
    variance = target.balance.sum_variances(LINK, LINK_BIAS).max()
    if variance <= 0.5 * target.balance.fixed_variance.max():
        return ""
    return f"{variance**0.5:.2g} is due to the surrogate; {RUN_DIRECTLY}"


def collect_links(diagram: FittedDiagram, phase: str) -> dict[str, Any]:
    """Return the links of a phase for JSON; nothing without a surrogate."""
    links = next((fit.links for fit in diagram.fits if fit.name == phase), None)
    if links is None:
        return {}
    rows = [
        link.state._asdict()
        | {
            "difference_kT": link.free_energy_kT.value,
            "sampling_error_kT": link.free_energy_kT.error,
            "variance_kT2": link.variance_kT2,
            "steps": link.steps,
        }
        for link in links.measured.values()
    ]
    return {"links": rows}
