"""The jobs that quantum nuclei, vacancies and the tests of lines add."""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np

from ...base.arrays import Array
from ...diagram.nuclei import NUCLEI
from ...diagram.surface import Stencil
from ...units import thermal_energy_eV
from ..fit.fitted_diagram import FittedDiagram
from ..fit.nuclei.paths import MassIntegral
from ..fit.nuclei.term import Nuclei
from ..fit.phase_runs import PhaseRuns
from ..fit.smooth import Datum
from ..fit.solutes import find_lacking_tests
from ..fit.vacancy import Vacancy, good_blocks, wanted_states
from ..sampling.lengths import FULL_STEPS, count_settling_steps
from ..sampling.path_run import SETTLING_STEPS
from ..sampling.vacancy_run import COUPLINGS, steps_of_block
from ..sampling.vacancy_run import KIND as VACANCY
from ..system.grid import State
from .allocation import GROWTH, allocate_factors
from .goals import ErrorTarget
from .jobs import BLOCK_STEPS, Job

_PATH_STEPS, _STAGE_STEPS = 600, 200  # of the first block of a node; of a stage of a vacancy's
_MOST_EVALUATIONS = 20_000  # of a block
_NUCLEI_PART, _TERMS_PART = 0.5, 0.8  # of a goal's variance: see `plan_further_paths`
_GOAL_KT, _GOAL_PART = 0.1, 0.005  # default goal of a vacancy: the larger of these, of kT and G_f


def first_additions(nuclei: Nuclei) -> list[Job]:
    """The added jobs that a phase lacks, once its own have given it a free energy."""
    runs = nuclei.runs
    if not runs.anchors:
        return []
    jobs = [
        _path_job(integral, kind, _PATH_STEPS)
        for integral in nuclei.lacking
        for kind in integral.lacking
    ]
    for state in wanted_states(runs):
        has_run = {int(block["is_rising"]) for block in good_blocks(runs, state) or ()}
        number = runs.store.next_number(VACANCY, state)
        numbers = [k for k in (number, number + 1) if k % 2 not in has_run]
        jobs += [_vacancy_job(runs, state, k, _STAGE_STEPS) for k in numbers]
    steps = FULL_STEPS + count_settling_steps(runs.phase)
    for kind, state in find_lacking_tests(runs):
        jobs.append(Job(runs.phase.name, kind, state, 0, (FULL_STEPS,), steps))
    return jobs


def _lengths(steps: float, longest: float) -> tuple[int, ...]:
    n = math.ceil(steps / longest)
    return (100 * math.ceil(steps / (100 * n)),) * n


def _path_job(integral: MassIntegral, kind: str, steps: float) -> Job:
    runs, n_beads = integral.runs, integral.n_beads
    number = runs.store.next_number(kind, integral.state)
    lengths = _lengths(steps, max(_MOST_EVALUATIONS / n_beads, 200))
    in_all = sum(lengths) + (0 if number else SETTLING_STEPS)
    return Job(runs.phase.name, kind, integral.state, number, lengths, n_beads * in_all)


def _vacancy_job(runs: PhaseRuns, state: State, number: int, steps: int) -> Job:
    return Job(runs.phase.name, VACANCY, state, number, (steps,), steps_of_block(steps))


def _more_steps(datum: Datum, factor: float, least: int) -> float:
    return max(min(factor - 1, GROWTH) * datum.steps, least)


def plan_further_paths(
    diagram: FittedDiagram, targets: Sequence[ErrorTarget]
) -> tuple[list[Job], str]:
    """Jobs that lower the errors which the nuclei give to the targets.

    All terms together get a part of a goal's variance, and the nuclei a part of what is left of it.
    """
    measured = [(fit, fit.nuclei.factor) for fit in diagram.fits if fit.nuclei.factor is not None]
    if not measured or not targets:
        return [], ""
    data = [(phase.nuclei, datum) for phase, factor in measured for datum in factor.data]
    factors, line = np.ones(len(data)), ""
    for target in targets:
        own, stencils = target.balance.sum_variances(NUCLEI), target.balance.stencils
        others = target.balance.fixed_variance - own
        allowed = np.maximum(_NUCLEI_PART * (_TERMS_PART * target.goal**2 - others), others / 20)
        shares = np.vstack([
            factor.shares(stencils[fit.name].apply(fit.nuclei.terms[NUCLEI].basis))
            if fit.name in stencils else np.zeros((len(factor.data), len(own)))
            for fit, factor in measured
        ])  # fmt: skip
        wanted = allocate_factors(
            [datum for _, datum in data], shares, own - shares.sum(axis=0), allowed
        )
        if wanted.max() > factors.max():
            error = f"{own.max() ** 0.5:.2g} {target.unit}".rstrip()
            line = (
                f"{target.name}: ± {error} from the quantum nuclei, goal {target.goal:.2g} in all"
            )
        factors = np.maximum(factors, wanted)
    jobs = []
    for (nuclei, datum), factor in zip(data, factors, strict=True):
        steps, runs = _more_steps(datum, factor, _PATH_STEPS), nuclei.runs
        if factor > 1 and datum.kind == "state":
            number, slowness = runs.store.next_number(*datum[:2]), runs.phase.slowness("state")
            # a molecular melt needs a long block to show that it flows
            lengths = _lengths(max(steps, _PATH_STEPS * slowness), BLOCK_STEPS * slowness)
            state, name = datum.state, runs.phase.name
            jobs.append(Job(name, "state", state, number, lengths, sum(lengths), state))
        elif factor > 1:
            jobs.append(_path_job(nuclei.integrals[datum.state], datum.kind, steps))
    return jobs, line


def _goals_eV(vacancy: Vacancy) -> tuple[Array, Array]:
    """The measured states (m, 3) of a vacancy, and the errors that it is to have there."""
    states = np.array([*vacancy.removals])
    given_eV = 1e-3 * vacancy.runs.system.file.settings.goal.vacancy_meV
    of_kT = _GOAL_KT * thermal_energy_eV(1.0) * states[:, 0]
    default_eV = np.maximum(of_kT, _GOAL_PART * np.abs(vacancy.fit.surface(states)))
    return states, np.full(len(states), given_eV) if given_eV else default_eV


def farthest(vacancy: Vacancy) -> tuple[str, float, float]:
    """Name, error and goal in meV of a vacancy at the state that is farthest from its goal."""
    (states, goals_eV), runs = _goals_eV(vacancy), vacancy.runs
    errors_eV = np.sqrt(
        vacancy.fit.surface.variance(Stencil.at(states)) + vacancy.crystal_variance(states)
    )
    k = int((errors_eV / goals_eV).argmax())
    words = State(*states[k]).words(runs.phase, runs.system)
    return f"the vacancy of {vacancy.name} at {words}", 1e3 * errors_eV[k], 1e3 * goals_eV[k]


def plan_further_vacancies(vacancy: Vacancy) -> list[Job]:
    """Pairs of blocks, one in each direction, that bring a vacancy to its goal."""
    (states, goals_eV), fit, runs = _goals_eV(vacancy), vacancy.fit, vacancy.runs
    shares = fit.shares(fit.basis(states))
    rest = fit.surface.variance(Stencil.at(states)) - shares.sum(axis=0)
    factors = allocate_factors(
        fit.data, shares, rest + vacancy.crystal_variance(states), goals_eV**2
    )
    jobs, longest = [], _MOST_EVALUATIONS / (2 * len(COUPLINGS))
    for datum, factor in zip(fit.data, factors, strict=True):
        lengths = 2 * _lengths(_more_steps(datum, factor, 2 * _STAGE_STEPS) / 2, longest)
        number = runs.store.next_number(*datum[:2])
        own = enumerate(lengths if factor > 1 else (), number)
        jobs += [_vacancy_job(runs, datum.state, *pair) for pair in own]
    return jobs
