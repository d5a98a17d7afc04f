"""Runs that single members drove, beside the run of their committee.

Such a member takes its average from its own run, so that it may lie at any distance. The mean and
the other members still come from the committee's run.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from ..averages.distance import FEWEST_ATOMS, name_members
from ..averages.ensemble import reference_energies
from ..averages.model_error import spread
from ..averages.result import same_axes
from ..averages.reweighting import Reweighted, unresolved
from ..base.arrays import Array
from ..base.reasons import (
    OF_MEMBERS,
    Kind,
    Reason,
    verdict_of,
)
from ..errors import QuorumError
from ..runs.member_trials import has_trials
from ..runs.overlaps import state_in_words, state_of
from ..runs.pool import check_models, find_pooling_problem
from ..runs.run import ALLOWED_KT, Run, rms
from ..runs.softening import find_soft_members

_SIGMAS = 4.0  # a member's run contradicts the committee's beyond so many standard errors
# Per atom; metals have about 1, and silicon 3.6. A larger excess is another zero of energy.
_LATENT_HEATS_KT = 0.5, 5.0
_HIGHER_ORDERS_KT = 2.5  # the most that they add to the energy per atom of one phase, over ε²
_OF_REACH = Kind.HIGHER_ORDERS, Kind.UNRESOLVED_ORDER, Kind.FEW_EFFECTIVE_SAMPLES
_BY_TRIALS = Kind.FAR_MEMBERS, *_OF_REACH
_MOST_MISS = 0.5  # of the reweighted averages of members that have runs, over the model error


class OwnAverage(NamedTuple):
    """The average of an observable in the runs of one member."""

    run: Run
    result: Reweighted


def sort_by_driver(runs: Sequence[Run]) -> tuple[list[int], dict[int, list[int]]]:
    """Return the places of the committee's runs, and those of the runs of each member.

    Runs that the mean drove are the committee's. Without any, those are that have the driving
    potential of the first. Raises `QuorumError` if a member's run does not fit them.
    """
    committees = [run for run in runs if run.energies_eV.shape[1] > 1 and run.member is None]
    if not committees and (stated := [run for run in runs if run.member is not None]):
        raise QuorumError(
            f"--member-run: {stated[0].table.path} has no run of a committee beside it, expected "
            "one in the same state with the energies of all members; give that first"
        )
    if not committees or len(runs) == 1 or any(run.exchange for run in runs):
        return [*range(len(runs))], {}
    first = next((run for run in committees if _find_driver(run) is None), committees[0])
    members = [_find_member(run, first) for run in runs]
    shared = [place for place, k in enumerate(members) if k in (None, _find_driver(first))]
    shared = [place for place in shared if runs[place].energies_eV.shape[1] > 1]
    own: dict[int, list[int]] = {}
    for place, member in enumerate(members):
        if place not in shared and member is not None:
            _check_run(runs[place], [runs[k] for k in shared])
            own.setdefault(member, []).append(place)
    return shared, dict(sorted(own.items()))


def _find_driver(run: Run) -> int | None:
    """Return the member whose energies drove a run, unless those of the mean did as well."""
    driving_eV = reference_energies(run.energies_eV, run.reference)
    energies_eV = np.column_stack([run.energies_eV.mean(axis=1), run.energies_eV])
    of_mean, *misses_kT = (energies_eV - driving_eV[:, None]).std(axis=0) / run.kT_eV
    return int(np.argmin(misses_kT)) if min(misses_kT) <= ALLOWED_KT < of_mean else None


def _find_member(run: Run, first: Run) -> int | None:
    """Return the member of the first run's committee that drove a run; None if none did."""
    path, n_members = run.table.path, first.energies_eV.shape[1]
    is_single = run.energies_eV.shape[1] == 1
    found = None
    if is_single and run.potentials and run.potentials[0] in first.potentials:
        found = first.potentials.index(run.potentials[0])
    elif run.energies_eV.shape[1] == n_members:
        found = _find_driver(run)
        if found is not None and run.potentials and first.potentials:
            if run.potentials != first.potentials:
                raise QuorumError(
                    f"{path}: has the members {', '.join(run.potentials)}, expected "
                    f"{', '.join(first.potentials)} as in {first.table.path}; print them alike"
                )
    if run.member is None and is_single and found is None:
        raise QuorumError(
            f"{path}: has 1 potential, but {first.table.path} has {n_members} members; expected "
            "one committee, or --member-run INDEX FILE if one of its members drove this run"
        )
    if run.member is None:
        return found
    if not 0 <= run.member < n_members:
        raise QuorumError(
            f"--member-run: got {run.member}, expected a member from 0 to {n_members - 1}"
        )
    if found != run.member and (found is not None or not is_single):
        driver = "none of them" if found is None else f"member {found}"
        raise QuorumError(
            f"{path}: among the members of {first.table.path}, {driver} drove it, expected member "
            f"{run.member}; correct --member-run"
        )
    return run.member


def _check_run(run: Run, committees: Sequence[Run]) -> None:
    """Raise `QuorumError` unless a member's run has the system and a state of the committee's."""
    first = committees[0]
    if first.committee_run().is_linear:
        raise QuorumError(
            f"{run.table.path}: is the run of one member, but those of {first.table.path} are a "
            "linear response, which counts to first order only; average this run by itself"
        )
    if run.energies_eV.shape[1] > 1:
        check_models([first, run])
    # without their members, the two must be runs that could be pooled
    own, other = (replace(x, energies_eV=x.energies_eV[:, :1], reference=0) for x in (run, first))
    if problem := find_pooling_problem(own, other, True, True):
        raise QuorumError(f"{run.table.path}: {problem}")
    if state_of(run) not in map(state_of, committees):
        raise QuorumError(
            f"{run.table.path}: is the run of a member at {state_in_words(run)}, expected "
            f"{state_in_words(first)} as in {first.table.path}; run the member there"
        )


def take_own_averages(
    run: Run, result: Reweighted, own: Mapping[int, OwnAverage], expanded: Reweighted
) -> Reweighted:
    """Return an average in which some members have the values of their own runs.

    `result` is from `run`, whose `own_runs` are these members. So its verdict does not concern
    them, and its noise lacks only their sampling errors. Their runs are compared with it and with
    `expanded`, which is the same average by the cumulant expansion.
    """
    members, errors = result.members.copy(), result.members_statistical_error.copy()
    noise2 = np.square(result.model_error_noise)
    reasons = result.reason_details
    if len(own) == len(members) and run.reference_name == "mean":  # nothing is reweighted
        reasons = [x for x in reasons if x.kind not in OF_MEMBERS]
    elif len({*own, _find_driver(run)} - {None}) == len(members):  # only their mean is reweighted
        advice = "run the mean of the members in this state, and give that run first"
        reasons = [x.but(advice=advice) if x.kind in _OF_REACH else x for x in reasons]
    for member, average in own.items():
        _check_axes(result, average)
        doubts = _judge_own_average(run, result, expanded, member, average)
        reasons += [x.about(f"the run of {name_members([member], run.potentials)}") for x in doubts]
        members[member] = average.result.mean
        errors[member] = average.result.sampling_error
        noise2 = noise2 + errors[member] ** 2 / len(members)
    centred = np.broadcast_to(noise2 * (1 - 1 / len(members)), members.shape)
    model, uncorrected, noise = (x[()] for x in spread(members, centred))
    stale = unresolved(result.model_error, result.model_error_noise)
    notes = [x for x in result.notes if x not in stale]
    if any(x.kind in _BY_TRIALS for x in reasons) and _confirms(run, result, own, model):
        reasons = [x for x in reasons if x.kind not in _BY_TRIALS]
        notes.append(f"the runs of {len(own)} members confirm the reweighting of the others")
    digests = [*result.origin.runs, *(x for average in own.values() for x in average.run.digests)]
    return replace(
        result,
        members=members,
        members_statistical_error=errors,
        model_error=model,
        model_error_uncorrected=uncorrected,
        model_error_noise=noise,
        verdict=verdict_of(reasons),
        reason_details=reasons,
        notes=[*notes, *unresolved(model, noise)],
        origin=replace(result.origin, runs=(*digests,)),
        own_runs=(*own,),
    )


def _confirms(
    run: Run, result: Reweighted, own: Mapping[int, OwnAverage], model_error: Array
) -> bool:
    """Return whether reweighting has held for the members for which it is most in doubt."""
    soft = find_soft_members(run, run.committee_run(), result)
    if run.reference_name != "mean" or not has_trials(result, soft, [*own]):
        return False
    misses = np.array([average.result.mean - result.members[k] for k, average in own.items()])
    return rms(misses) < _MOST_MISS * rms(model_error)


def _check_axes(result: Reweighted, own: OwnAverage) -> None:
    """Raise `QuorumError` if a member's run has an observable in other units or on other axes."""
    if result.unit != own.result.unit or not same_axes(result, own.result):
        raise QuorumError(
            f"{result.origin.name}: has other units or axes in {own.run.table.path}, expected "
            "those of the committee's run; state its range and its bins in --observable"
        )


def _judge_own_average(
    run: Run, result: Reweighted, expanded: Reweighted, member: int, own: OwnAverage
) -> list[Reason]:
    """Return the reasons against a member's own average; they concern the model error only."""
    motions = _describe_motion(run), _describe_motion(own.run)
    if {*motions} == {"vibrate", "flow"}:  # all other reasons would advise to run longer
        fact = f"its atoms {motions[1]}, unlike those of the committee's run"
        return [Reason(Kind.MEMBER_RUNS, fact, "take a state in which all members have one phase")]
    doubts = [
        Reason(Kind.MEMBER_RUNS, x.fact, x.advice, x.level) for x in own.result.reason_details
    ]
    if expanded.distances is None or (run.n_atoms or 0) < FEWEST_ATOMS:
        return doubts
    advice = "see if it is in the same phase, and has the same zero of energy"
    if not all(motions):
        advice += " (trajectories or mean square displacements of both runs show whether it melts)"
        heat_kT = abs(_measure_excess_energy_kT(run, member, own.run))
        least_kT, most_kT = _LATENT_HEATS_KT
        if max(least_kT, _HIGHER_ORDERS_KT * expanded.distances[member] ** 2) < heat_kT < most_kT:
            fact = f"its energy is {heat_kT:.2g} kT per atom from the reweighted one, a latent heat"
            return [Reason(Kind.MEMBER_RUNS, fact, advice), *doubts]
    # The first order is σ_a σ_h at most, and within one phase the others add ε times as much.
    # Melting adds hardly more than σ_a σ_h, so that is allowed only if both runs show their phase.
    width = rms(expanded.sampling_error) * np.sqrt(expanded.independent_frames)
    share = max(2 * expanded.distances[member], 1.0 if all(motions) else 0.0)
    noise = rms(np.hypot(expanded.members_statistical_error[member], own.result.sampling_error))
    miss = min(rms(own.result.mean - x.members[member]) for x in (result, expanded))
    if miss <= share * width * expanded.sigma_h[member] + _SIGMAS * noise:
        return doubts
    fact = f"its average is {miss:.3g} from the reweighted one, too far for higher orders"
    return [Reason(Kind.MEMBER_RUNS, fact, advice), *doubts]


def _measure_excess_energy_kT(run: Run, member: int, own: Run) -> float:
    """Return a member's energy per atom in its own run, less that reweighted to first order."""
    committee, alone = run.committee_run(), own.committee_run()
    energies_eV, weights = committee.energies_eV[:, member], committee.weights.values
    mean_eV = weights @ energies_eV
    h = committee.reduced(slice(None))[:, member]
    reweighted_eV = mean_eV - weights @ (h * (energies_eV - mean_eV))
    excess_eV = alone.weights.values @ alone.driving_eV - reweighted_eV
    return float(excess_eV / (run.kT_eV * (run.n_atoms or 1)))


def _describe_motion(run: Run) -> str:
    """Return "vibrate" or "flow" if a run shows that all of its atoms do so, else ""."""
    if run.relaxation and run.relaxation.is_solid:
        return "vibrate"
    return "flow" if run.relaxation and run.relaxation.is_liquid else ""
