"""The test of a phase that a T–x diagram has as a line: short runs with a few antisites.

Swaps keep their number, and so measure their chemical potential. That gives the solubility at
any tie line, also where swaps at its own chemical potential would be too rare to show it.
"""

from __future__ import annotations

import numpy as np
from scipy.special import logit

from ...base.reasons import Kind, Reason, kind_of
from ...diagram.free_energy import AnalyticPart, compute_momentum_term_eV
from ...diagram.solubility import Solute
from ...units import thermal_energy_eV
from ..blocks.store import Block, needs_centring
from ..sampling.state_dynamics import has_swapped
from ..sampling.state_run import SOLUTE
from ..system.grid import State
from ..system.phase import Phase
from ..system.system import System
from .measurements import error_of, measure_slope, rows_of
from .phase_runs import PhaseRuns
from .smooth import spread_states

_MOST_FAILURES = 4
_LOSS_PART = 0.2  # of the energy that a change of element loses: the bias of the guess of μ
_MARGIN = 2.0  # standard errors, in favour of a solubility


def list_solutes(system: System, phase: Phase) -> list[str]:
    """Return the elements that swaps can put on the sites of the other one, in a line."""
    is_charged = system.file.settings.potential.atom_style != "atomic" and not phase.shared
    if phase.is_solution or is_charged or _is_mixed(phase):
        return []
    hosts = zip(phase.axis, phase.axis[::-1], strict=True)
    return [solute for solute, host in hosts if host in phase.counts]


def _is_mixed(phase: Phase) -> bool:
    """Return whether a phase has both elements of its diagram on the same sites."""
    has_both = bool(phase.axis) and all(element in phase.counts for element in phase.axis)
    return has_both and bool(phase.is_melt or phase.alloy or phase.is_one_arrangement)


def _read_tests(runs: PhaseRuns, element: str) -> dict[State, Block]:
    blocks = {state: runs.store.blocks(SOLUTE + element, state) for state in sorted(runs.states)}
    return {state: along_axis(own[0], runs.phase) for state, own in blocks.items() if own}


def along_axis(block: Block, phase: Phase) -> Block:
    """Return a block for today's x. Further phases may have reversed the axis since it has run."""
    if block["change"] or block.get("second_element", phase.axis[1]) == phase.axis[1]:
        return block
    fractions = {key: 1 - block[key] for key in ("target", "fraction")}
    slopes = {key: -block[key] for key in ("mu_eV", "guessed_mu_eV")}
    return {**block, **fractions, **slopes, "occupancies": 1 - block["occupancies"][:, ::-1]}


def find_lacking_tests(runs: PhaseRuns) -> list[tuple[str, State]]:
    """Return kind and state of the runs that a line lacks, near both ends of its range."""
    lacking = []
    for element in list_solutes(runs.system, runs.phase):
        tests = _read_tests(runs, element)
        failed = {state for state, block in tests.items() if block["change"]}
        if len(failed) < _MOST_FAILURES:
            wanted = spread_states(runs, 2, (runs.states.keys() - failed).__contains__)
            lacking += [(SOLUTE + element, state) for state in wanted if state not in tests]
    return lacking


def measure_solutes(runs: PhaseRuns, analytic: AnalyticPart) -> tuple[Solute, ...]:
    """Return what a line dissolves; nothing for any other phase."""
    phase = runs.phase
    if _is_mixed(phase) and not phase.is_solution:
        fact = f"{phase.name} is a mixture, but is given at one composition"
        reason = Reason(Kind.HOMOGENEITY_RANGE, fact, "give it fractions, under a new name")
        return (Solute("", 0.0, 1.0, np.empty(0), np.empty(0), reason),)
    return tuple(_measure(runs, analytic, element) for element in list_solutes(runs.system, phase))


def _measure(runs: PhaseRuns, analytic: AnalyticPart, element: str) -> Solute:
    phase, tests = runs.phase, _read_tests(runs, element)
    reach = phase.axis.index(element) - phase.stoichiometry
    good = [state for state, block in tests.items() if not block["change"]]
    kelvins = np.array([state.temperature_K for state in good])
    first_eV, second_eV = (
        compute_momentum_term_eV(analytic.masses_Da[symbol], thermal_energy_eV(1.0) * kelvins)
        for symbol in phase.axis
    )
    energies_eV = np.array([estimate_energy_eV(runs, state, tests[state], reach) for state in good])
    energies_eV += np.sign(reach) * (second_eV - first_eV)
    solute = Solute(element, reach, phase.mixing_share, kelvins, energies_eV)
    if not tests:
        fact = f"{phase.name} is treated as a line, and its solubility is not tested yet"
        advice = f"resume with `quorum phases {runs.system.file.path}`"
        return solute._replace(failure=Reason(Kind.HOMOGENEITY_RANGE, fact, advice))
    # Henry's law still applies where the test has only melted a crystal, or frozen a melt
    failed = [
        state for state in tests if not good or kind_of(tests[state]["change"]) == Kind.DISORDERS
    ]
    if not failed:
        return solute
    change = tests[failed[0]]["change"]
    colder_K = kelvins[kelvins < failed[0].temperature_K]
    fact = f"{phase.name} is treated as a line, but with some {element} on other sites {change}"
    reason = Reason(Kind.HOMOGENEITY_RANGE, fact, "give it fractions, under a new name")
    return solute._replace(failure=reason, failed_K=colder_K.max(initial=0.0))


def estimate_energy_eV(runs: PhaseRuns, state: State, block: Block, reach: float) -> float:
    """Return a lower bound on the free energy of a solute's positions, without ideal mixing."""
    phase, kT_eV = runs.phase, thermal_energy_eV(state.temperature_K)
    x, mu_eV = float(block["target"]), float(block["guessed_mu_eV"])
    error_eV = _LOSS_PART * abs(block["loss_eV"]) + kT_eV / 2
    if has_swapped(block["fraction"][:, None]):
        slope = measure_slope(phase, state._replace(fraction=x), [block])
        x, mu_eV = float(block["fraction"].mean()), slope.value_eV / phase.mixing_share
        error_eV = error_of(slope, [slope]) / phase.mixing_share
    excess = (x - phase.stoichiometry) / reach
    # thermal antisites of both kinds add to those of the excess
    counted = block["occupancies"].mean(axis=0)
    y = max(counted[0] if reach > 0 else 1 - counted[1], excess, 1e-4)
    energy_eV = np.sign(reach) * mu_eV - kT_eV * logit(y)
    if block["gaps_eV"].size:
        perfect_eV = rows_of(runs.store.blocks("state", state), "gaps_eV").mean(axis=0)
        gaps_eV = block["gaps_eV"].mean(axis=0) - perfect_eV
        n_present = abs(block["fraction"].mean() - phase.stoichiometry) * phase.n_mixing
        if needs_centring(block) and n_present:
            energy_eV += gaps_eV.mean() / n_present
        # members may differ by this much for one atom, which a model has often not been fitted to
        if len(gaps_eV) > 1:
            n_solutes = max(abs(excess * reach) * phase.n_mixing, 1.0)
            error_eV = np.hypot(error_eV, gaps_eV.std(ddof=1) / n_solutes)
    return float(energy_eV - _MARGIN * error_eV)
