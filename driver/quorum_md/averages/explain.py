"""An average in words: an explanation of its errors."""

from __future__ import annotations

import math
import textwrap
from collections.abc import Iterable
from functools import partial

import numpy as np

from .distance import name_members
from .ensemble import FrameWeights
from .result_rows import join_errors, rounded
from .reweighting import Reweighted
from .verdict import EFFECTIVE_DOUBTFUL, SECOND_TO_FIRST_DOUBTFUL

_WIDTH = 98
_MEANING = {
    "ok": "nothing speaks against either error",
    "doubtful": "the numbers may be right, but the run does not show it: ",
    "invalid": "do not use the model error: ",
}
# a number as text, with three digits and without an exponent
_number = partial(np.format_float_positional, precision=3, unique=False, fractional=False, trim="-")


def explain(
    result: Reweighted,
    name: str,
    *,
    unit: str = "",
    reference: str = "mean",
    weights: FrameWeights | None = None,
    again: bool = False,
) -> str:
    """Explain an average in short paragraphs: its two errors, which is larger, and what would help.

    The errors of a curve are given as root mean squares over it.

    Args:
        reference: the potential that drove the run: "mean", the number of a member, or the name of
            a column with its energies.
        weights: weights of the frames, if they are not equal.
        again: leave out what the explanation of another average of the run has said.
    """
    sampling = _rms(result.statistical_error)
    model = _rms(result.model_error)
    noise = _rms(result.model_error_noise)
    bound = _rms(result.model_error_bound)
    n, K = result.n_frames, result.n_members

    def size(value: float) -> str:
        """Format an error with three significant digits and the unit."""
        return f"{_number(value)} {unit}".rstrip()

    curve = np.ndim(result.mean) > 0
    mean, first, second = rounded(0.0 if curve else result.mean, sampling, model, bound)
    head = f"{name}: {np.size(result.mean)} numbers," if curve else f"{name} = {mean}"
    errors = join_errors("", first, second.replace("–", "unknown"), unit).lstrip()
    weighted = n if weights is None else weights.values.sum() ** 2 / (weights.values**2).sum()
    texts = [
        f"{head} {errors}. Verdict {result.verdict}: {_MEANING[result.verdict]}"
        f"{'; '.join(result.reasons)}.",
    ]
    relative = (
        f"The model error is {'' if model > 0 else 'at most '}"
        f"{_number((model or bound) / max(sampling, 1e-300))} times the sampling error."
    )
    if again:
        texts[0] += f" The frames hold {_number(result.independent_frames)} independent ones."
        if K > 1:
            texts[0] += f" {relative}"
        return _wrap_paragraphs(texts)
    texts += [
        f"Sampling error, {size(sampling)}: one standard deviation; falls with the root of the "
        f"length. The {n} frames hold {_number(result.independent_frames)} independent ones for "
        f"{name}; other quantities forget faster or more slowly."
    ]
    if weighted < 0.995 * n:
        texts[-1] += f" Frames are weighted: the weights leave {_number(weighted)} of {n}."
    if K == 1:
        texts.append("Model error: not known. There is no committee; it is not 0.")
    else:
        source, limits = _describe_method(result, reference)
        texts += [
            f"Model error, {size(model) if model > 0 else 'below what this run resolves'}: the "
            f"standard deviation of the {K} members' averages, {source}; sampling noise of "
            f"{size(noise)} is taken out (in squares). A spread of {K} "
            f"members is itself known to {100 / math.sqrt(2 * (K - 1)):.0f} %, and an error of the "
            "model only if the committee is calibrated (quorum calibrate).",
            limits,
            f"{relative} A longer run reduces only the sampling error, with the root of its "
            "length. A better model reduces only the model error: add training data where the "
            "members disagree, and calibrate.",
        ]
    return _wrap_paragraphs(texts)


def _describe_method(result: Reweighted, reference: str) -> tuple[str, str]:
    """Describe how the members' averages were found, for the text of `explain`.

    Args:
        reference: the potential that drove the run, as in `explain`.

    Returns:
        A phrase such as "from a run driven by member 0, by direct reweighting", and a paragraph on
        the limits of that method.
    """
    if len(result.own_runs) == result.n_members:
        return (
            "from runs of their own",
            "No member is reweighted, so they may differ by any amount.",
        )
    method = f"a cumulant expansion to {'second' if result.order == 2 else 'first'} order"
    method = "direct reweighting" if result.method == "direct" else method
    ratio = _second_to_first(result)
    found = f"{100 * ratio:.0f} %" if ratio else "not resolved"
    limits = (
        f"Direct reweighting needs {EFFECTIVE_DOUBTFUL:.0f} independent ones, the expansion a "
        f"second order below {100 * SECOND_TO_FIRST_DOUBTFUL:.0f} % of the first, shared by "
        f"the members, or within the sampling error: here it is {found}."
    )
    if result.method == "lattice":
        method = "Monte Carlo on a lattice model of the frames"
        limits = "The lattice model needs neither these nor a small second order."
    if result.own_runs:
        method += f", or from runs of their own for {name_members(result.own_runs)}"
    driving = f"member {reference}" if reference.isdecimal() else reference
    driving = "the mean of the members" if reference == "mean" else driving
    samples = result.effective_samples
    return (
        f"from a run driven by {driving}, by {method}",
        f"Members differ from what drove the run by up to {_number(result.sigma_h.max())} kT, "
        f"which leaves {_number(samples.min())} to {_number(samples.max())} of {result.n_frames} "
        f"frames as effective samples. {limits}",
    )


def _wrap_paragraphs(texts: Iterable[str]) -> str:
    """Join paragraphs, wrapped into lines."""
    return "\n\n".join(
        textwrap.fill(text, _WIDTH, break_long_words=False, break_on_hyphens=False)
        for text in texts
    )


def second_order(results: Iterable[Reweighted]) -> str:
    """Return a short note on the largest ratio of second to first order among some averages.

    It is "" if none of them is from a cumulant expansion.
    """
    expanded = [result for result in results if result.method == "cumulant"]
    ratios = [(_second_to_first(result), result.verdict) for result in expanded]
    # a ratio beyond the limit is noise, or shared by the members, if the verdict is "ok"
    significant = [x for x, verdict in ratios if x <= SECOND_TO_FIRST_DOUBTFUL or verdict != "ok"]
    if significant and not max(significant):  # all of it was taken for noise
        return "the second order is lost in noise"
    if significant:
        return f"the second order is up to {100 * max(significant):.0f} % of the first"
    return "the second order does not widen the spread" if ratios else ""


def _second_to_first(result: Reweighted) -> float:
    """Return the ratio of second to first order, over all components of an observable.

    A component counts by its spread over the members, since ratios of tiny changes mean nothing.
    The result is 0 if the members do not differ.
    """
    changes = np.asarray(result.model_error_uncorrected, dtype=float)
    second = _rms(np.asarray(result.second_to_first_order) * changes)
    return second / _rms(changes) if _rms(changes) > 0 else 0.0


def _rms(values: object) -> float:
    """Return the root mean square of a number or of all elements of an array."""
    return float(np.sqrt(np.mean(np.square(np.asarray(values, dtype=float)))))
