"""Averages with both errors: against temperature, by names, or as curves.

Dark bars are sampling errors; model errors are broad and orange. An open point is a doubtful
average, a cross an invalid one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..errors import QuorumError
from ..observables.frames import Axis
from . import (
    BLUE,
    COLUMN_IN,
    DARK,
    GREY,
    ORANGE,
    PAGE_IN,
    USER_STYLE,
    colors,
    height_of,
    legend,
    new_figure,
    panels_in,
    plain,
    style,
)
from .plotted import Averages
from .quantities import typeset

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure, SubFigure


# --------------------------------------------------------------------------------------------------
# Colours of several series in one panel. Orange is kept for the model error.

_WITHOUT_ORANGE = ("C0", "C2", "C3", "C4", "C5", "black")
MODEL_ALPHA, SAMPLING_ALPHA = 0.35, 0.45  # opacities of the bands


def _has_own_colors() -> bool:
    return "axes.prop_cycle" in (USER_STYLE.get() or {})


def series_color(number: int) -> str:
    """The colour of a series, counted from 0; a user's own colours are taken in their order."""
    return f"C{number}" if _has_own_colors() else _WITHOUT_ORANGE[number % len(_WITHOUT_ORANGE)]


def model_color(of_series: Any) -> Any:
    """The colour of a series' model error: orange, or among a user's colours that of the series."""
    return of_series if _has_own_colors() else ORANGE


def error_bands(result: Any, color: Any) -> list[tuple[Any, dict[str, Any]]]:
    """The model error and the sampling error of a result, each with the look of its band."""
    return [
        (result.model_error_or_bound, {"color": model_color(color), "alpha": MODEL_ALPHA, "lw": 0}),
        (result.sampling_error, {"color": color, "alpha": SAMPLING_ALPHA, "lw": 0}),
    ]


# --------------------------------------------------------------------------------------------------
# Averages with both errors: against temperature, by names, or as curves.

_MARKS: dict[str, dict[str, Any]] = {  # markers of averages that are not ok
    "doubtful": {"marker": "o", "ms": 3.5, "mfc": "white"},
    "invalid": {"marker": "X", "ms": 6, "mfc": "white", "mew": 0.8},
}
# shades of model errors, and of upper bounds where a run does not resolve them
_SHADES = {"± model": 0.35, "± model, at most": 0.15}
_DASHES = {"doubtful": (0, (4, 1.5)), "invalid": (0, (1, 1.5))}  # of curves
_PANELS, _MAPS = 4, 3  # most panels, and most maps, side by side
_AXIS_LABELS = {"T / K": "$T$ / K", "P / GPa": "$P$ / GPa"}
_MOST_LINES = 15  # in a panel: the pairs of five elements
_MOST_ROWS = 21  # more pairs of elements than this are drawn as a map
_MOST_PANELS = 8  # more panels of named numbers than this are drawn as a map
_UPRIGHT = 32  # most letters of labels side by side that need not be slanted
_MARKED = 20  # curves of at most so many values show them as points
_ROW_IN = 0.15  # height of a row in inches
_BY_GROUP = (
    "H Li Na K Rb Cs Fr Be Mg Ca Sr Ba Ra Sc Y La Ce Pr Nd Pm Sm Eu Gd Tb Dy Ho Er Tm Yb Lu Ac Th "
    "Pa U Np Pu Am Cm Ti Zr Hf V Nb Ta Cr Mo W Mn Tc Re Fe Ru Os Co Rh Ir Ni Pd Pt Cu Ag Au Zn Cd "
    "Hg B Al Ga In Tl C Si Ge Sn Pb N P As Sb Bi O S Se Te Po F Cl Br I At He Ne Ar Kr Xe Rn"
).split()


def figure(
    series: dict[str, Averages],
    against: str = "T / K",
    look: str | None = None,
    *,
    width: float | None = None,
    labels: Sequence[str] = (),
    title: str = "",
    place: str = "",
) -> Figure:
    """Draw a panel for each observable: sampling errors as bars, the model error as a band.

    Members are thin lines. Named numbers get a line each, or a row if they are at one state.

    Args:
        series: averages by label, for example from `read_series`.
        against: label of the x axis.
        look: a matplotlib style, or a file.
        width: in inches; by default one journal column, or two for several panels.
        labels: y label of each panel, in place of its symbol.
        title: text above the figure.
        place: location of the legend, as in `legend`.
    """
    if labels and len(labels) != len(series):
        raise QuorumError(f"--ylabel: got {len(labels)} labels for {len(series)} quantities")
    ylabels = labels or [data.label or name for name, data in series.items()]
    pairs = [*zip(series.values(), ylabels, strict=True)]
    # each block has a legend of its own
    blocks = [[x for x in pairs if not x[0].axes], [x for x in pairs if x[0].is_curve]]
    blocks = [*filter(None, blocks), *([x] for x in pairs if x[0].names)]
    with style(look):
        width = width or max(map(_choose_width_in, blocks))
        heights = [_measure_height_in(block, width) for block in blocks]
        fig = new_figure(width, sum(heights))
        parts: Any = fig.subfigures(len(blocks), height_ratios=heights) if blocks[1:] else [fig]
        for part, block in zip(parts, blocks, strict=True):
            _draw_block(part, block, against, place)
        if title and fig.legends:
            fig.legends[0].set_title(title)
        elif title:
            fig.suptitle(title)
    return fig


_Block = Sequence[tuple[Averages, str]]  # averages of one kind, each with its y label


def _has_rows(data: Averages) -> bool:
    """Return whether named numbers are drawn as rows or maps, and not as lines against x."""
    is_one_line = len({*data.x}) == len(data.x) > 1 and len({*data.labels}) < 2
    is_few = bool(data.names) and len(data.axes[-1].values) <= _MOST_LINES
    return bool(data.names) and not (is_one_line and is_few and len(data.titles) <= _MOST_PANELS)


def _count_panels(block: _Block) -> int:
    return sum(len(data.titles) for data, _ in block)


def _choose_width_in(block: _Block) -> float:
    if _has_rows(block[0][0]):
        return width_of(block[0][0])
    return COLUMN_IN if _count_panels(block) == 1 else PAGE_IN


def _measure_height_in(block: _Block, width: float) -> float:
    data = block[0][0]
    if _has_rows(data):
        return names_height(data, width)
    return height_of(_count_panels(block), width) + (0.35 if data.names else 0.0)


def _draw_block(part: Figure | SubFigure, block: _Block, against: str, place: str) -> None:
    if _has_rows(block[0][0]):
        draw_named(part, block[0][0], against, block[0][1], place)
        return
    shown = [(data, label, k) for data, label in block for k in range(len(data.titles))]
    panels = panels_in(part, len(shown))
    for ax, (data, label, k) in zip(panels, shown, strict=True):
        if data.is_curve:
            draw_curves(ax, data, k, against)
        elif data.names:
            _draw_named_lines(ax, data, k, against)
        else:
            draw_each = _side_by_side if _is_comparison(data) else lines
            draw_each(ax, data, against)
        ax.set_ylabel(label)
    legend(part, panels, place)


def _draw_named_lines(ax: Axes, data: Averages, panel: int, against: str) -> None:
    """Draw a line against x for each named number of a panel, such as each pair of elements."""
    from matplotlib import colormaps

    names = data.axes[-1].labels
    arrays = data.mean, data.sampling, data.model, data.at_most
    *numbers, at_most = (x.reshape(len(data.x), -1, len(names))[:, panel].T for x in arrays)
    palette = [colormaps["tab20"](2 * k % 20 + 2 * k // 20) for k in range(len(names))]
    # curves that coincide, as the three pairs of a binary do, share one label
    firsts = [
        next(k for k, y in enumerate(numbers[0]) if np.allclose(x, y, equal_nan=True))
        for x in numbers[0]
    ]
    for k in dict.fromkeys(firsts):
        name = " = ".join(x for x, first in zip(names, firsts, strict=True) if first == k)
        color = f"C{k}" if _has_own_colors() else palette[k]
        options: dict[str, Any] = {"color": color, "band": color, "label": plain(name)}
        options |= {"verdicts": data.verdicts, "at_most": at_most[k]}
        draw_errors(ax, data.x, *(x[k] for x in numbers), **options)
    if data.mean.min() < 0 < data.mean.max():
        ax.axhline(0, color=DARK, lw=0.6, ls=":", zorder=0)
    ax.set(xlabel=_AXIS_LABELS.get(against, against), title=data.titles[panel])
    ax.margins(x=0.06)
    ax.locator_params(axis="y", nbins=6)  # else the layout changes the labels that it has measured


def _is_comparison(data: Averages) -> bool:
    """Return whether the averages have the same x, and differ in their potential or run."""
    return len({*data.labels}) == len(data.x) > len({*data.x}) == 1


def _side_by_side(ax: Axes, data: Averages, _: str) -> None:
    """Draw the average of each potential, side by side."""
    for k in range(len(data.x)):
        mean, sampling, model = (y[k : k + 1] for y in (data.mean, data.sampling, data.model))
        members = data.members[k : k + 1, np.isfinite(data.members[k])]
        marks: dict[str, Any] = {"at_most": data.at_most[k], "verdicts": data.verdicts[k : k + 1]}
        draw_errors(ax, [k], mean, sampling, model, members if members.size else None, **marks)
    turned: dict[str, Any] = {}
    if len(data.x) * max(map(len, data.labels)) > _UPRIGHT:
        turned = {"rotation": 30, "ha": "right", "rotation_mode": "anchor"}
    ax.set_xticks(range(len(data.x)), data.labels, **turned)
    ax.set_xlim(-0.5, len(data.x) - 0.5)
    ax.margins(y=0.15)


def lines(ax: Axes, data: Averages, against: str) -> None:
    """Draw averages against x, a line for each label."""
    ax.set_xlabel(_AXIS_LABELS.get(against, against))
    labels = np.array(data.labels or [""] * len(data.x))
    distinct = list(dict.fromkeys(labels))
    for name, color in zip(distinct, colors(len(distinct)), strict=True):
        rows = labels == name
        verdicts = [v for v, selected in zip(data.verdicts, rows, strict=False) if selected]
        options: dict[str, Any] = {"verdicts": verdicts, "color": color}
        if len(distinct) > 1:
            options |= {"label": name, "band": model_color(color)}
        members = data.members[rows] if len(distinct) == 1 and data.members.shape[1] else None
        numbers = data.x[rows], data.mean[rows], data.sampling[rows], data.model[rows]
        draw_errors(ax, *numbers, members, at_most=data.at_most[rows], **options)
    ax.margins(x=0.06)
    if len({*data.x}) == 1:
        ax.set_xticks(data.x[:1])


def draw_errors(
    ax: Axes,
    x: ArrayLike,
    mean: ArrayLike,
    sampling: ArrayLike,
    model: ArrayLike | None = None,
    members: ArrayLike | None = None,
    color: Any = BLUE,
    label: str = "mean ± sampling",
    band: Any = ORANGE,
    verdicts: Sequence[str] = (),
    at_most: ArrayLike = False,
) -> None:
    """Draw averages (n,) with sampling errors as bars and model errors as a band.

    `members` (n, K) become lines. `at_most` marks upper bounds, around which the band is fainter.
    """
    x, y = np.asarray(x, dtype=float), np.asarray(mean, dtype=float)
    if members is not None:
        options: dict[str, Any] = {"color": GREY, "lw": 0.5, "ms": 5, "mew": 0.5}
        options["marker"] = "_" if len(y) == 1 else None
        ax.plot(x, members, alpha=0.6, zorder=1, **options)
        ax.plot([], [], label="members", **options)
    half_width = np.full(len(y), np.nan) if model is None else np.broadcast_to(model, y.shape)
    known = np.isfinite(half_width)
    bounds = known & np.broadcast_to(at_most, y.shape).astype(bool)
    for is_bound, rows in ((False, known & ~bounds), (True, bounds)):
        if not rows.any():
            continue
        shade = _name_band(ax, band, is_bound)
        # the faint band reaches from a bound to its neighbours
        covered = known & (rows | _beside(rows)) if is_bound else rows
        edges = y - half_width, y + half_width
        ax.fill_between(x, *edges, where=covered.tolist(), color=band, alpha=shade, lw=0)
        # a band has no width where a neighbour is missing
        _broad(ax, x, y, np.where(rows & ~_beside(covered), half_width, np.nan), band, shade)
    ax.errorbar(x, y, sampling, label=label, fmt="o-", color=color)
    mark_verdicts(ax, x, y, verdicts, color)


def _beside(rows: NDArray[np.bool_]) -> NDArray[np.bool_]:
    """Mask of the points that have a neighbour among `rows`."""
    padded = np.pad(rows, 1)
    return padded[:-2] | padded[2:]


def draw_across(
    ax: Axes,
    x: ArrayLike,
    y: ArrayLike,
    sampling: ArrayLike,
    model: ArrayLike,
    *,
    label: str,
    color: Any = BLUE,
    band: Any = ORANGE,
    verdicts: Sequence[str] = (),
    at_most: ArrayLike = False,
) -> None:
    """Draw averages (n,) along x, at the heights y (n,); `at_most` as in `draw_errors`."""
    x, y = np.asarray(x, dtype=float), np.asarray(y, dtype=float)
    known = np.isfinite(model)
    for bound in (False, True):
        rows = known & (np.broadcast_to(at_most, x.shape) == bound)
        if rows.any():
            shade = _name_band(ax, band, bound)
            _broad(ax, x, y, np.where(rows, model, np.nan), band, shade, flat=True)
    ax.errorbar(x, y, xerr=sampling, fmt="o", color=color, label=label)
    mark_verdicts(ax, x, y, verdicts, color)


def _name_band(ax: Axes, color: Any, at_most: bool = False) -> float:
    """Add the model error to the legend, in one colour for all series; return its opacity."""
    label, shade = list(_SHADES.items())[at_most]
    shown = ORANGE if color == ORANGE else GREY
    ax.fill_between([], [], color=shown, alpha=shade, lw=0, label=label)
    return shade


def _broad(
    ax: Axes, x: Any, y: Any, half: Any, color: Any, shade: float, *, flat: bool = False
) -> None:
    """Draw the model errors of single points as broad bars."""
    options: dict[str, Any] = {"xerr" if flat else "yerr": half, "ecolor": color}
    ax.errorbar(x, y, fmt="none", elinewidth=5, capsize=0, alpha=shade, **options)


def mark_verdicts(
    ax: Axes, x: ArrayLike, y: ArrayLike, verdicts: Sequence[str], color: Any
) -> None:
    """Show which averages are not ok."""
    x, y = np.asarray(x), np.asarray(y)
    for verdict, marker in _MARKS.items():
        rows = [k for k, given in enumerate(verdicts) if given == verdict and np.isfinite(y[k])]
        if rows:
            ax.plot(x[rows], y[rows], ls="none", color=color, zorder=5, **marker)
            ax.plot([], [], ls="none", color=DARK, label=verdict, **marker)


def states(data: Averages, against: str) -> list[str]:
    """Labels of the averages in a legend: "300 K", a potential, or both."""
    name, _, unit = against.partition(" / ")
    whole = [f"{x:.0f}" for x in data.x]
    is_enough = len({*whole}) == len({*data.x}) and np.abs(data.x).min() >= 100
    numbers = whole if is_enough else [f"{x:g}" for x in data.x]
    places = [f"{x} {unit}" if name == "T" else f"{name} = {x} {unit}".rstrip() for x in numbers]
    labels = data.labels or [""] * len(places)
    if len({*labels}) == len(labels) > 1 and len({*places}) == 1:
        return list(labels)
    return [", ".join(filter(None, pair)) for pair in zip(labels, places, strict=True)]


# --- Curves ---------------------------------------------------------------------------------------


def draw_curves(ax: Axes, data: Averages, panel: int = 0, against: str = "T / K") -> None:
    """Draw the curves of one panel. Their error bands may be thinner than the line."""
    along, n = data.axes[-1], len(data.x)
    x = np.array(along.values, dtype=float)
    names = states(data, against) if n > 1 else ["mean ± sampling"]
    numbers = [y.reshape(n, -1, len(x))[:, panel] for y in (data.mean, data.sampling, data.model)]
    for k, (name, color) in enumerate(zip(names, colors(n), strict=True)):
        mean, sampling, model = (y[k] for y in numbers)
        verdict = data.verdicts[k] if data.verdicts else ""
        if np.isfinite(model).any():
            band = ORANGE if n == 1 else model_color(color)
            shade = _name_band(ax, band)
            ax.fill_between(x, mean - model, mean + model, color=band, alpha=shade, lw=0)
        ax.fill_between(x, mean - sampling, mean + sampling, color=color, alpha=0.5, lw=0)
        bad = verdict in _DASHES
        label = f"{name}, {verdict}" if bad else name
        marker = "o" if len(x) <= _MARKED else None
        ax.plot(x, mean, color=color, ls=_DASHES.get(verdict, "-"), marker=marker, label=label)
    symbol = f"${along.name}$" if len(along.name) == 1 else along.name  # a word is no formula
    ax.set_xlabel(f"{symbol} / {typeset(along.unit)}" if along.unit else along.name)
    if along.name == "lag":  # a displacement starts at the origin, and its slope is read from there
        ax.update_datalim([(0, 0)])
        ax.autoscale_view()
        ax.set_xlim(left=0)
        ax.set_ylim(bottom=0)
    else:
        ax.margins(x=0.03 if len(x) <= _MARKED else 0)
    ax.set_title(data.titles[panel])


# --- Numbers with names ---------------------------------------------------------------------------


def width_of(data: Averages) -> float:
    """A good width in inches for a figure of named numbers."""
    if _is_table(data):
        return PAGE_IN
    across = _panels_of(data)[1]
    return PAGE_IN if across > (1 if elements_of(data.axes[-1]) else 2) else COLUMN_IN


def names_height(data: Averages, width: float) -> float:
    """Inches that `draw_named` needs in a width."""
    down, across = _panels_of(data)
    if _is_table(data):
        return down * (0.3 + _ROW_IN * len(data.axes[-1].values)) + 0.4
    if elements_of(data.axes[-1]):
        return down * (0.93 * width / across + 0.3) + 0.2
    rows = len(data.axes[-1].values) * max(1, 0.55 * len(data.x))
    return down * (0.35 + _ROW_IN * rows) + 0.4


def _is_table(data: Averages) -> bool:
    """Return whether named numbers with two axes have too many panels, as 25 elements by layer."""
    many = len(data.axes) == 2 and len(data.titles) > _MOST_PANELS
    return many and not elements_of(data.axes[-1])


def _panels_of(data: Averages) -> tuple[int, int]:
    """Rows and columns of the panels of named numbers. Maps need a panel for each x, too."""
    if _is_table(data):
        return len(data.x), 1
    n = len(data.titles)
    if not elements_of(data.axes[-1]):
        across = min(n, _PANELS)
        return -(-n // across), across
    across = n if 1 < n <= _MAPS else min(n * len(data.x), _MAPS)
    return -(-n * len(data.x) // across), across


def draw_named(
    fig: Figure | SubFigure, one: Averages, against: str, label: str = "", place: str = ""
) -> tuple[int, int]:
    """Draw named numbers, such as the short-range order of each pair of elements.

    The last axis gives the rows, and the other axes give the panels. Many pairs of elements, or
    many panels, become maps, with panels for each x too. Returns the rows and columns of panels.
    """
    is_table, (down, across) = _is_table(one), _panels_of(one)
    titles, maps = [""] if is_table else one.titles, is_table or bool(elements_of(one.axes[-1]))
    if maps:
        places = states(one, against) if against else [""] * len(one.x)
        bad = [x if x in _MARKS else "" for x in one.verdicts or places]
        pairs = zip(places, bad, strict=True)
        titles = [", ".join(filter(None, (*x, title))) for x in pairs for title in titles]
    panels = fig.subplots(down, across, sharex=True, sharey=True, squeeze=False).ravel()
    for ax in panels[len(titles) :]:
        ax.remove()
    shown = list(panels[: len(titles)])
    for ax, title in zip(shown, titles, strict=True):
        ax.set_title(title)
    for ax in shown[-across:]:  # the lowest of each column
        ax.tick_params(labelbottom=True)
    if maps:
        (_tables if is_table else _maps)(shown, one, label)
        fig.supxlabel("dot: smaller than its error", size="small")
    else:
        _rows(shown, one, against)
        for ax in shown[-across:]:
            ax.set_xlabel(label)
        legend(fig, shown, place)
    return down, across


def _rows(panels: list[Axes], data: Averages, against: str) -> None:
    names, n = data.axes[-1].labels, len(data.x)
    y, spacing = np.arange(len(names)), 0.8 / n
    labels = states(data, against) if n > 1 else ["mean ± sampling"]
    for k, (label, color) in enumerate(zip(labels, colors(n), strict=True)):
        place = y + spacing * (k - 0.5 * (n - 1))
        mean, sampling, model, at_most = (
            numbers[k].reshape(len(panels), -1)
            for numbers in (data.mean, data.sampling, data.model, data.at_most)
        )
        members = data.members[k].reshape(-1, len(panels), len(y))
        verdicts = [data.verdicts[k]] * len(y) if data.verdicts else []
        for p, ax in enumerate(panels):
            if len(members) > 1:
                options: dict[str, Any] = {"color": GREY, "ls": "none", "ms": 4, "mew": 0.5}
                ax.plot(members[:, p].T, place, "|", alpha=0.6, zorder=1, **options)
                ax.plot([], [], "|", label="members", **options)
            band = ORANGE if n == 1 else model_color(color)
            options = {"label": label, "color": color, "band": band, "verdicts": verdicts}
            numbers = mean[p], place, sampling[p], model[p]
            draw_across(ax, *numbers, at_most=at_most[p], **options)
    for ax in panels:
        ax.axvline(0, color=DARK, lw=0.6, ls=":", zorder=0)
        ax.tick_params(left=False)
        ax.locator_params(axis="x", nbins=4)
    panels[0].set(yticks=y, yticklabels=map(plain, names), ylim=(len(y) - 0.5, -0.5))


def _tables(panels: list[Axes], data: Averages, label: str) -> None:
    """Draw numbers with two axes as coloured maps; a dot marks a value smaller than its error."""
    from matplotlib import colormaps, rcParams
    from matplotlib.colors import ListedColormap

    columns, rows = (axis.labels for axis in data.axes)
    names = sorted(columns, key=_BY_GROUP.index) if {*columns} <= {*_BY_GROUP} else columns
    order = [columns.index(name) for name in names]
    numbers = data.mean, np.hypot(data.sampling, np.nan_to_num(data.model))
    values, errors = (x[:, order] for x in numbers)
    limit, is_signed = float(np.nanmax(np.abs(values))) or 1.0, bool((values < 0).any())
    # zero has the colour in the middle of the scale, whether there are negative values or not
    shades = colormaps[rcParams["image.cmap"]](np.linspace(0 if is_signed else 0.5, 1, 128))
    scale: dict[str, Any] = {"cmap": ListedColormap(shades), "vmin": -limit * is_signed}
    for ax, value, error in zip(panels, values, errors, strict=True):
        image = ax.imshow(value.T, vmax=limit, aspect="auto", **scale)
        ax.plot(*np.nonzero(np.abs(value) < error), ".", color=DARK, ms=1.5)
        ax.tick_params(length=0)
        ax.tick_params(axis="x", rotation=90 * (max(map(len, names)) > 2))
        ax.spines[:].set_visible(False)
    panels[0].set_xticks(range(len(names)), map(plain, names))
    panels[0].set_yticks(range(len(rows)), map(plain, rows))
    panels[0].figure.colorbar(image, ax=panels, pad=0.02, aspect=12 * len(panels), label=label)


def _maps(panels: list[Axes], data: Averages, label: str) -> None:
    """Draw pairs of elements as coloured maps; a dot marks a value smaller than its error."""
    elements, pairs = elements_of(data.axes[-1]), [str(x).split("-") for x in data.axes[-1].values]
    rows, columns = np.array([[elements.index(x) for x in pair] for pair in pairs]).T
    limit = float(np.percentile(np.abs(data.mean), 98)) or 1.0
    numbers = data.mean, np.hypot(data.sampling, np.nan_to_num(data.model))
    values, errors = (x.reshape(len(panels), -1) for x in numbers)
    for k, ax in enumerate(panels):
        table = np.full((2, len(elements), len(elements)), np.nan)
        table[:, rows, columns] = table[:, columns, rows] = values[k], errors[k]
        image = ax.imshow(table[0], vmin=-limit, vmax=limit)
        ax.plot(*np.nonzero(np.abs(table[0]) <= table[1]), ".", color=DARK, ms=1.5)
        ax.tick_params(length=0, pad=1, labelsize=5)
        ax.tick_params(axis="x", rotation=90)
        ax.spines[:].set_visible(False)
    ticks = range(len(elements))
    panels[0].set(xticks=ticks, xticklabels=elements, yticks=ticks, yticklabels=elements)
    down = _panels_of(data)[0]
    shape: dict[str, Any] = {"shrink": 0.6 / down, "pad": 0.01, "anchor": (0, 1), "label": label}
    panels[0].figure.colorbar(image, ax=panels, extend="both", **shape)


def elements_of(axis: Axis) -> list[str]:
    """The elements, by periodic group, of an axis of many pairs "A-B"; [] if no map suits it."""
    pairs = [str(value).split("-") for value in axis.values]
    elements = {element for pair in pairs for element in pair}
    different = len({frozenset(pair) for pair in pairs}) == len(pairs)  # "A-B" is "B-A"
    known = all(len(pair) == 2 for pair in pairs) and elements <= {*_BY_GROUP}
    if len(pairs) <= _MOST_ROWS or not (different and known):
        return []
    return sorted(elements, key=_BY_GROUP.index)
