"""Figure of an average: convergence, frames that dominate the model error, weights."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from ..averages.expansion import frame_influence
from ..averages.fluctuations import values_in_frames
from ..averages.result import is_bound
from ..averages.result_rows import rounded
from ..averages.reweighting import Reweighted, with_mean
from ..averages.verdict import EFFECTIVE_DOUBTFUL
from ..base.arrays import Array, Integers
from ..base.unit_symbols import split_per, symbol
from ..errors import QuorumError
from ..runs.columns import Observable
from ..runs.run import Run
from . import (
    BLUE,
    COLUMN_IN,
    DARK,
    GREY,
    ORANGE,
    PAGE_IN,
    height_of,
    legend,
    new_figure,
    panels_in,
    style,
)
from .draw import draw_curves, draw_named, lines, names_height
from .plotted import Averages, axes_of, by_unit
from .quantities import quantity, typeset, unit_in

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure, SubFigure

_N_STRETCHES = 20
_PARTS = np.arange(2, _N_STRETCHES + 1) / _N_STRETCHES  # of the run, whose averages are drawn
_MOST_AVERAGED_ANEW = 20_000  # frames of a run whose parts are analysed one by one
_N_PIXELS = 1000
_Item = tuple[Run, Observable, Reweighted]


def unit_symbol(observable: Observable) -> str:
    return symbol(observable.unit, paired=observable.committee == "paired")


def label(observable: Observable) -> str:
    """The name and unit of an observable: "volume / Å³"."""
    unit = " per ".join(filter(None, split_per(unit_symbol(observable))))
    return " / ".join(filter(None, [observable.name, unit]))


def figure(runs: Sequence[Run], results: Sequence[tuple[Observable, Reweighted]]) -> Figure:
    """Draw averages with both errors; `runs` holds the frames of each result.

    A single number gets three panels: its running average, each frame's contribution to its model
    error, and the effective samples. Named numbers and curves are drawn as by `draw.figure`.
    """
    averages = [_averages(*pair) for pair in zip(runs, results, strict=True)]
    apart = [by_unit(x) if x.axes and x.axes[-1].units else {} for x in averages]
    single = all(result.n_members == 1 for _, result in results)
    counts = [len(average.titles) if average.axes else 1 if single else 3 for average in averages]
    counts = [len(numbers) or n for numbers, n in zip(apart, counts, strict=True)]
    width = COLUMN_IN if max(counts) == 1 else PAGE_IN
    heights = [
        names_height(average, width) if average.names and not numbers else height_of(n, width) + 0.3
        for average, n, numbers in zip(averages, counts, apart, strict=True)
    ]
    with style():
        fig = new_figure(width, sum(heights))
        parts = fig.subfigures(len(results), 1, squeeze=False, height_ratios=heights)[:, 0]
        has_legend = False  # one legend serves all rows of single numbers
        rows = zip(parts, counts, averages, apart, runs, results, strict=True)
        for part, n, average, numbers, run, (observable, result) in rows:
            name = _quantity(run, observable)
            if numbers:
                _draw_apart(part, [*numbers.values()])
                continue
            if average.names:
                draw_named(part, average, "", name)
                continue
            panels = panels_in(part, n)
            if average.axes:
                for k, ax in enumerate(panels):
                    draw_curves(ax, average, k)
                    ax.set_ylabel(name)
            else:
                item = run, observable, result
                shares = _find_shares(item)
                _running(panels[0], item, shares)
                panels[0].set_title(_in_words(observable, result), loc="left", fontsize="small")
                if result.n_members > 1:
                    _influence(panels[1], item, shares.of_frames)
                    _effective(panels[2], result)
            if average.axes or not has_legend:
                legend(part, panels)
            has_legend = has_legend or not average.axes
    return fig


def _draw_apart(part: SubFigure, numbers: Sequence[Averages]) -> None:
    """Draw a panel for each of several single numbers."""
    panels = panels_in(part, len(numbers))
    for ax, number in zip(panels, numbers, strict=True):
        lines(ax, number, "T / K")
        ax.set_ylabel(number.label)
    legend(part, panels)


def _quantity(run: Run, observable: Observable) -> str:
    fixed = {True: "V", False: "p", None: ""}[run.constant_volume]
    return quantity(observable.name, unit_symbol(observable), fixed=fixed)


def _unit(observable: Observable) -> str:
    return typeset(split_per(unit_symbol(observable))[0] or unit_in(observable.name))


def _in_words(observable: Observable, result: Reweighted) -> str:
    """An average as a title: "1104.12 ± 0.11 Å³, model error 1.24, ok"."""
    errors = result.statistical_error, result.model_error, result.model_error_bound
    mean, sampling, model = rounded(result.mean, *errors)
    words = [f"{mean} ± {sampling} {_unit(observable)}".rstrip(), result.verdict]
    if result.n_members > 1:
        words.insert(1, f"model error {model}")
    return ", ".join(words)


def _averages(run: Run, pair: tuple[Observable, Reweighted]) -> Averages:
    """One average as a series of one temperature."""
    observable, result = pair
    mean, sampling, model, members = (array[None] for array in _numbers(result))
    return Averages(
        np.array([run.temperature_K]),
        mean,
        sampling,
        model,
        members if result.n_members > 1 else members[:, :0],
        axes_of(observable.axes, np.shape(result.mean)),
        observable.names,
        verdicts=(result.verdict,),
        bounds=is_bound(result.model_error)[None],
    )


def _numbers(result: Reweighted) -> tuple[Array, ...]:
    """Mean, sampling error, model error (its bound where the run does not resolve it), members."""
    model = np.asarray(result.model_error_or_bound)
    return np.asarray(result.mean), np.asarray(result.statistical_error), model, result.every_member


class _Shares(NamedTuple):
    """The contributions of frames to one number, to first order; each run has S stretches."""

    of_frames: Array  # (n,) spread over the members of what a frame adds
    weights: Array  # (S,) of each stretch, summed over the runs
    mean: Array  # (S,) what a stretch adds to the mean, beyond its weight's part
    members: Array  # (S, K) and to the differences of the members from it


def _find_shares(item: _Item) -> _Shares:
    run, observable, result = item
    frames, values = run.committee_run(), observable.values
    method = _get_method_of_frames(result)
    if fluctuation := run.fluctuation(observable.name):
        response = fluctuation.over(observable.divisor).response(run)
        values = values_in_frames(response, frames, method)
    elif observable.committee == "paired":
        values = with_mean(values)
    else:
        values = values.mean(axis=1) if observable.committee else values
        values = values.reshape(len(values), -1)
    lengths = np.array(frames.weights.lengths)[:, None]
    firsts = np.cumsum(lengths)[:, None] - lengths
    starts = (firsts + lengths * np.arange(_N_STRETCHES) // _N_STRETCHES).ravel()
    weights = frames.weights.values
    driven = values.reshape(len(values), -1)[:, -1]
    sums = [np.add.reduceat(x, starts) for x in (weights, weights * (driven - weights @ driven))]
    of_frames, of_members = np.zeros(0), np.zeros((len(starts), 1, 1))
    if result.n_members > 1:
        of_frames, of_members = frame_influence(
            values, frames, method=method, order=result.order, starts=starts.tolist()
        )
    sums.append(of_members[..., 0])
    return _Shares(of_frames, *(np.sum(np.split(x, len(lengths)), axis=0) for x in sums))


def _running(ax: Axes, item: _Item, shares: _Shares) -> None:
    """Draw the running average. Of several runs, the same fraction of each is averaged."""
    run, observable, whole = item
    n_runs = len(run.frame_weights.lengths) if run.frame_weights else 1
    is_long = len(run.steps) > _MOST_AVERAGED_ANEW
    parts, *numbers = _sum_shares(whole, shares) if is_long else _average_parts(item)
    rows = np.maximum(np.floor(parts * len(run.steps) + 1e-9).astype(int) - 1, 0)
    _bands(ax, run.steps[rows] * 1.0 if n_runs == 1 else 100 * parts, *numbers)
    xlabel = "averaged up to step" if n_runs == 1 else f"averaged part of {n_runs} runs / %"
    ax.set(xlabel=xlabel, ylabel=_quantity(run, observable))
    ax.locator_params(axis="x", nbins=4)  # steps have many digits


def _average_parts(item: _Item) -> list[Array]:
    """Return the fractions of a run that can be averaged, and the `_numbers` of each."""
    run, _, whole = item
    weights = run.frame_weights
    lengths = (len(run.steps),) if weights is None else weights.lengths
    fractions = np.concatenate([np.arange(1, n + 1) / n for n in lengths])
    found = []
    for part in _PARTS:
        rows = np.flatnonzero(fractions <= part + 1e-9)
        with suppress(QuorumError):  # too few frames, or all alike
            found.append((part, *_numbers(whole if part == 1 else _average_of(item, rows))))
    return [np.array(column) for column in zip(*found, strict=True)]


def _sum_shares(whole: Reweighted, shares: _Shares) -> list[Array]:
    """Return `_average_parts` to first order in the noise, which is enough for a long run."""
    mean, sampling, model, members = _numbers(whole)
    weights = np.cumsum(shares.weights)[1:]
    means = mean + np.cumsum(shares.mean)[1:] / weights
    shifts = np.cumsum(shares.members, axis=0)[1:] / weights[:, None]
    differences = members - mean + shifts - shifts[-1]
    spreads = differences.std(axis=1)
    models = model * (spreads / spreads[-1] if spreads[-1] else np.ones(len(means)))
    return [_PARTS, means, sampling / np.sqrt(weights), models, means[:, None] + differences]


def _average_of(item: _Item, rows: Integers) -> Reweighted:
    """The average over some frames, with the weights that they have in the whole run."""
    run, observable, whole = item
    part, weights = replace(run, weights=None).part(rows), run.weights
    if weights is not None:
        part = replace(part, weights=weights.part(rows))
    subset = replace(observable, values=observable.values[rows])
    method = _get_method_of_frames(whole)
    result = part.average(subset, method=method, order=whole.order)
    return subset.sharpened(part, subset, result, method) if subset.sharpened else result


def _get_method_of_frames(result: Reweighted) -> str:
    """The method that single frames enter by. A lattice model begins with their first order."""
    return "direct" if result.method == "direct" else "cumulant"


def _bands(ax: Axes, x: Array, mean: Array, sampling: Array, model: Array, members: Array) -> None:
    """Draw both errors as bands, light orange and dark blue, which also differ in grey."""
    if members.shape[1] > 1:
        lines = ax.plot(x, members, color=GREY, lw=0.5, alpha=0.6, zorder=1)
        lines[0].set_label("members")
        edges = mean - model, mean + model
        ax.fill_between(x, *edges, color=ORANGE, alpha=0.3, lw=0, zorder=2, label="± model")
        ax.plot(x, np.column_stack(edges), color=ORANGE, lw=1, zorder=4)
    edges = mean - sampling, mean + sampling
    ax.fill_between(x, *edges, color=BLUE, alpha=0.55, lw=0, zorder=3, label="± sampling")
    ax.plot(x, mean, color=BLUE, lw=1.4, zorder=5, label="mean")


def _influence(ax: Axes, item: _Item, rms: Array) -> None:
    """Draw each frame's contribution (n,) to the model error."""
    run, observable, _ = item
    several = run.frame_weights is not None and len(run.frame_weights.lengths) > 1
    x = np.arange(len(rms)) if several else run.steps
    heights = rms
    if len(rms) > 2 * _N_PIXELS:  # a pixel shows the least and the largest of its frames
        starts = np.arange(0, len(rms), len(rms) // _N_PIXELS)
        heights = np.column_stack([f.reduceat(rms, starts) for f in (np.minimum, np.maximum)])
        x = x[starts].repeat(2)
    ax.plot(x, heights.ravel(), color=DARK, lw=0.6, rasterized=True, label="_every frame")
    ax.axhline(np.sqrt(np.mean(rms**2)), color=ORANGE, lw=1.2, ls="--", label="rms over frames")
    ax.set(xlabel="frame of all runs" if several else "step", ylim=(0, 1.05 * rms.max()))
    ax.set_ylabel(" / ".join(filter(None, ["share of ± model", _unit(observable)])))
    ax.yaxis.set_offset_position("right")  # the title of the panel before may reach the left
    ax.locator_params(axis="x", nbins=4)  # steps have many digits


def _effective(ax: Axes, result: Reweighted) -> None:
    """Draw the members' effective samples, sorted, beside the number of frames and the limit."""
    samples = np.sort(result.effective_samples)[::-1]
    ax.bar(np.arange(1, len(samples) + 1), samples, color=BLUE, lw=0, label="_effective samples")
    ax.axhline(result.n_frames, color=DARK, lw=1, label=f"all {result.n_frames} frames")
    inefficiency = max(1.0, float(np.max(result.statistical_inefficiency)))
    limit = EFFECTIVE_DOUBTFUL * inefficiency
    ax.axhline(limit, color="C3", lw=1.6, ls=":", label="needed for reweighting")
    least = min(1.0, 0.5 * float(samples[-1]))
    ax.set(yscale="log", ylim=(least, 2 * result.n_frames))
    ax.set(xlabel="members, sorted", ylabel="effective samples")
    ax.locator_params(axis="x", integer=True)
