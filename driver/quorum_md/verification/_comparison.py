"""The results of a corrected diagram as `Verified`: each beside that of the model."""

from __future__ import annotations

import math
from dataclasses import replace

import numpy as np

from .._messages.reasons import full_reasons
from ..averages._result import PlainResult
from ..diagram import TieLine, Transition
from ..diagram._combination import LinearCombination
from ..diagram._equilibria import Equilibria
from ..diagram._reference import K_POINTS, SINGLE_POINTS, SMALL_CELLS
from ._results import Verified
from ._tie_cells import is_like


def compare_result(
    of_model: PlainResult, corrected: PlainResult, response: LinearCombination
) -> Verified:
    """Return a corrected result with its error in parts, which its `response` gives."""
    (point_variance,) = response.sum_variances(SINGLE_POINTS)
    (k_point_variance,) = response.variances.get(K_POINTS, [math.nan])
    return Verified(
        corrected.mean,
        corrected.sampling_error,
        corrected.model_error,
        corrected.model_error_noise,
        corrected.members,
        corrected.verdict,
        full_reasons(corrected),
        replace(corrected.origin, models={}, potentials=("DFT",)),
        single_point_error=np.sqrt(point_variance),
        run_error=np.sqrt(max(corrected.sampling_error**2 - point_variance, 0.0)),
        of_model=of_model,
        shift=corrected.mean - of_model.mean,
        k_point_error=math.sqrt(k_point_variance),
        _cell_error=math.sqrt(*response.sum_variances(SMALL_CELLS)),
    )


def compare_transition(of_model: Transition, corrected: Transition) -> Verified:
    """Return a corrected transition, with the compositions of an invariant point."""
    responses = corrected._composition_responses
    compositions = map(compare_result, of_model.compositions, corrected.compositions, responses)
    result = compare_result(of_model, corrected, corrected._balance)
    return replace(result, compositions=tuple(compositions))


def compare_tie_lines(corrected: Equilibria, kelvin: float) -> list[TieLine]:
    """Return the tie lines at a temperature. `of_model` is NaN if the model lacks them there."""
    lines = []
    for line in corrected.tie_lines(kelvin):
        alike = (x.fractions for x in corrected.of_model.tie_lines(kelvin) if is_like(x, line))
        ends = next(alike, None) or [
            replace(end, mean=math.nan, sampling_error=math.nan, verdict="invalid")
            for end in line.fractions
        ]
        first, second = map(compare_result, ends, line.fractions, line._responses)
        lines.append(replace(line, fractions=(first, second)))
    return lines
