"""The test of the other side: does DFT prefer a chemical order that a run with swaps never visits?

The frames of the run give only the first response to the difference from DFT. Near an ordering
transition the whole response is several times larger. So the model is simulated with that part of
the fitted difference which acts on the order. If it leaves the arrangements of the run, it must
have moved as the series predicts, and DFT must agree with the fit in some of the new frames.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..models.dft.inputs import bare, name_of
from .frames import RunFrames
from .pushed import N_PUSHED, Pushed, keep_pushed, read_pushed, run_pushed
from .sample import Sample, read_free_energy_eV
from .shells import measure_orders

_STRENGTH = 1.5  # of the push over the fit, if that has no error
_MARGIN = 2.0  # errors of the fit that are added to the push, up to so many times the fit
_NEGLIGIBLE_KT = 0.3  # size of a push that needs no simulation
_MOST_ERROR_KT = 1.0  # of a push whose direction is known
_OVERLAP_KT = 1.0  # scatter of ΔV up to which a run stands for DFT without a test
_VISITED = 0.02  # part of the run's frames that must reach the mean of the pushed ones
_MOST_RESPONSE = 2.0  # of the simulation, over that of the series
_RESPONSE_ERRORS = 2.0  # standard errors by which it must also exceed the series
_RESIDUAL_ERRORS = 3.5  # the same for DFT below the fit
_LEAST_SWAPS = 1.0  # accepted for each atom
_IMPROVE = "fit the model to ordered structures too, such as the pushed frames, and run again"


class _Push(NamedTuple):
    """The part of ΔV that depends on the order. Sizes are standard deviations in the run."""

    weights_eV: Array  # (Q,) of the order
    size_kT: float
    error_kT: float  # the size of its error


class _Response(NamedTuple):
    """A pushed simulation beside its run. Pushes are in kT, and relative to the run's mean."""

    pushed: Pushed
    of_run: Array  # (M,)
    of_pushed: Array  # (sweeps,)

    @property
    def is_visited(self) -> bool:
        """True if the run has frames that are as ordered as the pushed ones."""
        return bool(np.mean(self.of_run <= self.of_pushed.mean()) >= _VISITED)


def _name_obstacle(sample: Sample) -> tuple[str, str] | None:
    """Return why the order of a sample cannot be pushed, and the cure; None if it can."""
    if sample.n_beads > 1:
        return "in a path integral", "verify a classical run, or improve the model"
    if sample.model is None or sample.model.potential is None:
        return "without the model", "give --model, the potential that drove the run"
    if not sample.difference().has_forces:
        return "without forces", "give the forces of DFT in all results"
    if not sample.features.tells_elements:
        return "with so many elements", "improve the model"
    return None


def _fit_push(sample: Sample, n_points: int | None = None) -> _Push | None:
    """Return the part of the fit of ΔV that follows the order, if there is a fit.

    One that is too poor for the correction is used too. Its error is a jackknife over the folds.
    """
    difference = sample.difference(n_points)
    if difference.fold_weights is None:
        return None
    design = sample.order_table - sample.order_table.mean(axis=0)
    gram = design.T @ design
    ridge = (np.trace(gram) / len(design) + 1e-12) * np.eye(len(gram))
    fits_eV = sample.feature_table @ difference.fold_weights.T
    weights_eV = np.linalg.solve(gram + ridge, design.T @ fits_eV)
    pushes_kT = design @ weights_eV / sample.kT_eV
    error_kT = np.sqrt((pushes_kT.shape[1] - 1) * pushes_kT.var(axis=1).mean())
    most_kT = difference.rest_eV.std(ddof=1) / sample.kT_eV
    size_kT = pushes_kT.mean(axis=1).std()
    return _Push(weights_eV.mean(axis=1), float(size_kT), float(min(error_kT, most_kT)))


def estimate_ordering_eV(sample: Sample, n_points: int | None = None) -> float:
    """Return what DFT gains in the whole cell by its own order, to second order; 0 without swaps.

    It bounds the error of a free energy whose order is not tested by a pushed simulation.
    """
    if len({atoms.numbers.tobytes() for atoms in sample.frames.structures}) == 1:
        return 0.0
    push = _fit_push(sample, n_points)
    scatter_kT = sample.difference(n_points).energies_eV.std(ddof=1) / sample.kT_eV
    return float(sample.kT_eV * (push.size_kT if push else scatter_kT) ** 2 / 2)


def _respond(sample: Sample) -> _Response | None:
    """Return the pushed simulation of a sample, which is made once; None if it tells nothing."""
    if sample.pushed_path is None or len(sample.rows) < 2 or _name_obstacle(sample):
        return None
    assert sample.model is not None and sample.model.potential is not None
    push = _fit_push(sample)
    if push is None or push.size_kT < _NEGLIGIBLE_KT or push.error_kT > _MOST_ERROR_KT:
        return None
    structures = sample.frames.structures
    order = sample.order_table
    weights_eV = (_STRENGTH + _MARGIN * min(1, push.error_kT / push.size_kT)) * push.weights_eV
    key = _name_push(sample)
    if key not in sample.pushed:
        sample.pushed |= read_pushed(sample.pushed_path)
    if key not in sample.pushed:
        start = structures[sample.frames.evenly()[0]]
        pushed = run_pushed(
            sample.model.potential, structures, start, sample.shells_A, weights_eV, sample.kT_eV
        )
        sample.pushed[key] = pushed
        keep_pushed(sample.pushed_path, key, pushed)
    pushed = sample.pushed[key]
    of_run_eV = order @ pushed.weights_eV
    both = ((x - of_run_eV.mean()) / sample.kT_eV for x in (of_run_eV, pushed.pushes_eV))
    return _Response(pushed, *both)


def _name_push(sample: Sample) -> str:
    """Return a digest of the frames and results that determine a push."""
    rows = sample.rows.tolist()
    names = [name_of(sample.structure(row)) for row in rows]
    numbers = [*sample.shells_A, *(sample.points[row].energy_eV for row in rows)]
    return hashlib.sha256(" ".join(names + [f"{x:.3f}" for x in numbers]).encode()).hexdigest()[:16]


def list_missing_pushed(sample: Sample) -> list[Atoms]:
    """Return the pushed frames that DFT has yet to compute; none if the run covers their order."""
    response = _respond(sample)
    if response is None or response.is_visited:
        return []
    missing = [x for x in response.pushed.frames if name_of(x) not in sample.pushed_energies_eV]
    info = sample.for_dft(int(sample.frames.evenly()[0])).info
    return [bare(atoms, **info) for atoms in missing]


def add_pushed(sample: Sample, results: Sequence[Atoms]) -> list[bool]:
    """Give a sample the results that are of its pushed frames, and return which those are."""
    if sample.pushed_path is not None:
        sample.pushed |= read_pushed(sample.pushed_path)
    frames = [atoms for pushed in sample.pushed.values() for atoms in pushed.frames]
    if not frames:
        return [False] * len(results)
    none = np.zeros(len(frames), dtype=np.int64)
    places = RunFrames(frames, none, none, np.zeros(len(frames))).find(results)
    for row, result in filter(None, places):
        sample.pushed_energies_eV[name_of(frames[row])] = read_free_energy_eV(result)
    return [place is not None for place in places]


def judge_order(sample: Sample) -> list[Reason]:
    """Return the doubts on a run with swaps, whose model may lack an order of DFT."""
    if sample.pushed_path is None:
        return []
    if obstacle := _name_obstacle(sample):
        scatter_kT = sample.difference().energies_eV.std(ddof=1) / sample.kT_eV
        fact = (
            f"DFT minus model scatters by {scatter_kT:.2g} kT (limit {_OVERLAP_KT:g}), so that DFT "
            f"may prefer an order that {sample.name} lacks; this cannot be tested {obstacle[0]}"
        )
        return [Reason(Kind.UNTESTED_ORDER, fact, obstacle[1])] if scatter_kT > _OVERLAP_KT else []
    if (push := _fit_push(sample)) and push.error_kT > _MOST_ERROR_KT:
        n_points = len(sample.rows)
        fact = (
            f"{n_points} single points do not tell which order DFT prefers to that of "
            f"{sample.name}: its energy is uncertain by {push.error_kT:.2g} kT (limit "
            f"{_MOST_ERROR_KT:g})"
        )
        advice = f"raise -n to {2 * n_points}, and for results in files add -o"
        return [Reason(Kind.UNTESTED_ORDER, fact, advice, shortfall=2)]
    response = _respond(sample)
    if response is None:
        return []
    if response.pushed.n_swaps < _LEAST_SWAPS:
        fact = (
            f"the order of {sample.name} is not tested, as an atom of the pushed simulation was "
            f"swapped only {response.pushed.n_swaps:.2g} times (limit {_LEAST_SWAPS:g})"
        )
        return [Reason(Kind.UNTESTED_ORDER, fact, "verify a hotter state, or improve the model")]
    if response.is_visited:
        return []
    return _judge_response(sample, response) or _judge_residuals(sample, response)


def _judge_response(sample: Sample, response: _Response) -> list[Reason]:
    """Compare the fall of the push with that of the series, which is its variance."""
    fall = -response.of_pushed.mean()
    squares = response.of_run**2
    error = np.sqrt(variance_of_mean(response.of_pushed) + variance_of_mean(squares))
    if fall < max(_MOST_RESPONSE * squares.mean(), squares.mean() + _RESPONSE_ERRORS * error):
        return []
    fact = (
        f"the correction leads to an order that {sample.name} never visits: pushed along it, the "
        f"model moves {fall / squares.mean():.1f} times as far as predicted (limit "
        f"{_MOST_RESPONSE:g})"
    )
    return [Reason(Kind.UNVISITED_ORDER, fact, _IMPROVE)]


def _judge_residuals(sample: Sample, response: _Response) -> list[Reason]:
    """Compare ΔV in the pushed frames with the line that the single points give against the push.

    The correction has that slope. A steeper fall is a preference that it lacks.
    """
    pushed = response.pushed
    known = [k for k, x in enumerate(pushed.frames) if name_of(x) in sample.pushed_energies_eV]
    if len(known) < N_PUSHED - 1:
        fact = (
            f"the correction leads beyond the order of {sample.name}, and DFT has results for "
            f"{len(known)} of the {N_PUSHED} pushed frames that test it"
        )
        advice = "let these converge, or for results in files add -o to write them"
        return [Reason(Kind.UNTESTED_ORDER, fact, advice)]
    assert sample.model is not None
    difference = sample.difference()
    frames = [pushed.frames[k] for k in known]
    model_eV = pushed.energies_eV[known] - sample.model.zero_eV
    table = np.column_stack([[sample.features.values(x) for x in frames], model_eV])
    rest_eV = [sample.pushed_energies_eV[name_of(x)] for x in frames] - model_eV
    if difference.fit_eV.any() and difference.fold_weights is not None:
        rest_eV -= (table - sample.feature_table.mean(axis=0)) @ difference.fold_weights.mean(
            axis=0
        )
    place = np.mean(measure_orders(frames, pushed.shells_A) @ pushed.weights_eV)
    places = sample.order_table[difference.rows] @ pushed.weights_eV - place
    (_, expected), spread = np.polyfit(places, difference.rest_eV, 1, cov=True)
    scatter_eV2 = max(difference.rest_eV.var(ddof=1), rest_eV.var(ddof=1))
    error_eV = np.sqrt(spread[1, 1] + scatter_eV2 / len(known))
    gain_eV = expected - rest_eV.mean()
    if gain_eV < max(_RESIDUAL_ERRORS * error_eV, _OVERLAP_KT * sample.kT_eV):
        return []
    fact = (
        f"DFT prefers an order that {sample.name} never visits: it favours the pushed frames by "
        f"{gain_eV / sample.kT_eV:.1f} ± {error_eV / sample.kT_eV:.1f} kT more than the correction"
    )
    return [Reason(Kind.UNVISITED_ORDER, fact, _IMPROVE)]
