"""The table and the figure of `quorum verify`."""

from __future__ import annotations

import math
import textwrap
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

import numpy as np

from ..averages.result import is_bound
from ..averages.result_rows import name_rows, rounded
from ..base.text_table import aligned
from ..base.unit_symbols import split_per
from ..diagram import TieLine, Transition
from ..diagram.output.binary_figure import draw_boundaries, draw_invariants
from ..diagram.output.selection import name_compositions
from ..figures import BLUE, DARK, GREY, ORANGE, legend, new_panels, plain
from ..figures.draw import mark_verdicts, series_color
from ..figures.quantities import quantity
from .results import Verification, Verified

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


# --------------------------------------------------------------------------------------------------
# The figure of `quorum verify`.

_MOST_PANELS = 5  # results that are drawn
_FAR = 100  # errors of the result
_FIRST_POINTS = 6  # the fewest single points from which a result is drawn


def figure(verification: Verification) -> Figure:
    """Draw each result beside the model's, and the fit against the single points.

    A single number is drawn against the number of single points, several along their axis, and
    the lines of a phase diagram in their plane.
    """
    on_lines = {name for line in verification.lines for name in line}
    others = [pair for pair in verification.results.items() if pair[0] not in on_lines]
    draw_plane = _draw_lines if on_lines else _draw_binary if verification.binaries else None
    results = dict(others[: 0 if verification.binaries else _MOST_PANELS])
    drawn, panels = new_panels(len(results) + (2 if draw_plane else 1))
    if draw_plane:
        draw_plane(panels[-2], verification)
    method = plain(verification.method)
    n = verification.n_single_points
    counts = np.unique(np.linspace(min(n, _FIRST_POINTS), n, 8).round().astype(int))
    assert verification.with_first is not None
    earlier = [verification.with_first(int(count)) for count in counts[:-1] if results]
    for ax, (name, result) in zip(panels, results.items(), strict=False):
        if np.ndim(result.mean):
            _draw_parts(ax, result, method)
        else:
            steps = [*earlier, results]  # another crystal may be stable only with all points
            known = [name in step for step in steps]
            _draw_course(ax, counts[known], [step[name] for step in steps if name in step], method)
        ax.set_ylabel(quantity(name, result.unit))
        ax.set_title("" if result.verdict == "ok" else result.verdict)
    draw_fit(panels[-1], verification)
    legend(drawn, panels)
    return drawn


def _draw_course(ax: Axes, counts: np.ndarray, results: list[Verified], method: str) -> None:
    of_model = results[-1].of_model
    # an energy of the model may have another zero, far outside the panel
    is_near = abs(results[-1].mean - of_model.mean) < _FAR * results[-1].sampling_error
    if is_near:
        ax.axhline(of_model.mean, color=DARK, label="model")
    if is_near and np.isfinite(error := of_model.model_error_or_bound):
        band = of_model.mean - error, of_model.mean + error
        ax.axhspan(*band, color=ORANGE, alpha=0.3, lw=0, label="model error")
    means, errors = zip(*((x.mean, x.sampling_error) for x in results), strict=True)
    ax.errorbar(counts, means, errors, fmt="o", color=BLUE, label=method)
    ax.set_xlabel("single points")
    ax.xaxis.get_major_locator().set_params(integer=True)  # type: ignore[call-arg]


def _draw_lines(ax: Axes, verification: Verification) -> None:
    for number, names in enumerate(verification.lines):
        results: list[Any] = [verification.results[name] for name in names]
        model = np.array([(x.of_model.pressure_GPa, x.of_model.temperature_K) for x in results])
        axis = np.array([0, 1] if results[0].unit == "K" else [1, 0])
        dft = model + np.outer([x.shift for x in results], axis)
        errors = [x.sampling_error for x in results]
        bars: dict[str, Any] = {"yerr" if axis[1] else "xerr": errors}
        ax.plot(*model.T, color=DARK, label=None if number else "model")
        color = series_color(number)
        label = f"{plain(verification.method)}, {results[0].of_model.origin.name}"
        ax.errorbar(dft[:, 0], dft[:, 1], **bars, fmt="o", color=color, label=label)
        mark_verdicts(ax, dft[:, 0], dft[:, 1], [x.verdict for x in results], color)
    ax.set(xlabel="pressure / GPa", ylabel="temperature / K")


def _draw_binary(ax: Axes, verification: Verification) -> None:
    for diagram, color in zip(verification.binaries, (DARK, BLUE), strict=True):
        assert diagram.binary is not None
        draw_boundaries(ax, diagram.binary.hulls, color)
        draw_invariants(ax, diagram.transitions_in_range, color)
    ends = [(x, line.temperature_K) for line in verification.tie_lines for x in line.fractions]
    across, up = [x.mean for x, _ in ends], [kelvin for _, kelvin in ends]
    errors = [x.sampling_error for x, _ in ends]
    ax.plot([], [], color=DARK, label="model")
    ax.errorbar(
        across, up, xerr=errors, fmt="o", ms=2, color=BLUE, label=plain(verification.method)
    )
    mark_verdicts(ax, across, up, [x.verdict for x, _ in ends], BLUE)
    for x in diagram.transitions:
        ax.errorbar(np.median(x.fractions), x.mean, x.sampling_error, color=BLUE, clip_on=False)
    second = (diagram.domain.components or diagram.domain.elements)[1]
    ax.set(
        xlabel=f"fraction of {second}",
        ylabel="temperature / K",
        xlim=(0, 1),
        ylim=diagram.domain.temperatures_K,
    )


def _draw_parts(ax: Axes, result: Verified, method: str) -> None:
    mean, error, model = map(np.ravel, (result.mean, result.sampling_error, result.of_model.mean))
    axes, names = result.origin.axes, result.origin.parts
    if len(axes) == 1 and not names:
        x, unit = np.array(axes[0]["values"], dtype=float), axes[0]["unit"]
        ax.plot(x, model, color=DARK, label="model")
        ax.fill_between(x, mean - error, mean + error, color=BLUE, alpha=0.3, lw=0)
        ax.plot(x, mean, color=BLUE, label=method)
        ax.set_xlabel(quantity(axes[0]["name"], unit))
        return
    ax.plot(model, "_", color=DARK, ms=8, label="model")
    ax.errorbar(np.arange(len(mean)), mean, error, fmt="o", color=BLUE, label=method)
    if 0 < len(names) <= 24:
        ax.set_xticks(range(len(names)), names, rotation=90)


def _look_of(name: str, verification: Verification) -> dict[str, Any]:
    """The markers of a sample. A phase has the colour that it has in the figure of its diagram."""
    names, dots = [*verification.differences], {"marker": "o", "ls": "none"}
    if verification.lines:  # which take the colours
        return dots | {"color": GREY}
    if name in verification.phases:
        number, phase = verification.phases[name]
        return dots | {"marker": "x", "color": series_color(number), "label": plain(phase)}
    label = name if len(names) > 1 else None
    return dots | {"color": series_color(names.index(name) + 1), "label": label}


def draw_fit(ax: Axes, verification: Verification) -> None:
    """The fit of the difference in frames that it has not seen; without a fit, the difference."""
    differences = verification.differences
    has_fit = any(difference.fit_eV.any() for difference in differences.values())
    for name, difference in differences.items():
        measured_eV = difference.energies_eV - difference.rest_eV.mean()
        x = difference.held_out_eV if has_fit else difference.rows
        ax.plot(x, measured_eV, **_look_of(name, verification))
    if has_fit:
        ax.axline((0, 0), slope=1, color=GREY, lw=0.6, zorder=0)
    ax.locator_params(axis="x", nbins=4)  # labels such as −0.025 are wide
    ax.set_xlabel("cross-validated fit of ΔV / eV" if has_fit else "frame")
    ax.set_ylabel("ΔV = DFT − model / eV")


# --------------------------------------------------------------------------------------------------
# The results of a verification as a table with notes.

_WRAP = textwrap.TextWrapper(
    98, subsequent_indent="    ", break_on_hyphens=False, break_long_words=False
)


def table_of(verification: Verification) -> list[str]:
    """Lines with the model's values beside those of DFT, and then the notes."""
    rows = [
        [
            "observable",
            "model",
            "± model",
            verification.method,
            "± single points",
            "± run",
            "verdict",
        ]
    ]
    reasons: list[list[str]] = []
    for name, result in (*list_results(verification), *ends_of_tie_lines(verification.tie_lines)):
        unit = " per ".join(filter(None, split_per(result.unit)))
        lines = _rows(f"{name}/{unit}" if unit else name, result)
        rows += lines
        reasons += [result.reasons, *[[]] * (len(lines) - 1)]
    if all(row[2] in ("", "–") for row in rows[1:]):  # no committee
        rows = [row[:2] + row[3:] for row in rows]
    text = aligned(rows, reasons)
    notes = [*shifts_in_model_errors(verification), *verification.notes]
    return [*text, "", *(_WRAP.fill(note).replace("\u00a0", " ") for note in notes)]


def list_results(verification: Verification) -> Iterator[tuple[str, Verified]]:
    """Yield each result with its name, and after an invariant point its compositions."""
    for name, result in verification.results.items():
        yield name, result
        if isinstance(result.of_model, Transition):
            yield from name_compositions(result.of_model, result.compositions)


def ends_of_tie_lines(lines: Iterable[TieLine]) -> Iterator[tuple[str, Any]]:
    """Names and results of the ends that can move, which are those of solutions."""
    for line in lines:
        for side, end in enumerate(line.fractions):
            if end.sampling_error:
                names = [f"[{x}]" if k == side else x for k, x in enumerate(line.phases)]
                yield f"x of {' + '.join(names)} at {line.temperature_K:.4g} K", end


def _rows(title: str, result: Verified) -> list[list[str]]:
    """Cells of one result; several numbers have a line each below the first."""
    model = result.of_model
    fields = model.mean, model.model_error_or_bound, result.mean
    numbers = np.stack(
        [np.ravel(x) for x in (*fields, result.single_point_error, result.run_error)], 1
    )
    cells = [_cells(*row) for row in numbers]
    for row, is_hidden in zip(cells, np.ravel(is_bound(model.model_error)), strict=True):
        if is_hidden:
            row[1] = f"< {row[1]}"
    if not np.ndim(result.mean):
        return [[title, *cells[0], result.verdict]]
    names = name_rows(result)
    head = [title, "", "", "" if names else "see --json", "", "", result.verdict]
    return [
        head,
        *([f"  {name}", *row, ""] for name, row in zip(names, cells, strict=False)),
    ]


def _cells(model: float, model_error: float, mean: float, *errors: float) -> list[str]:
    """Five numbers, with the digits that the errors of DFT's value deserve."""
    whole = math.hypot(*errors)
    return [
        "–" if np.isnan(number) else rounded(number, whole, np.nan, 0.0)[0]
        for number in (model, model_error, mean, *errors)
    ]


def shifts_in_model_errors(verification: Verification) -> list[str]:
    """A sentence on each result that DFT has moved by more than twice its own error."""
    sentences = []
    for name, result in verification.results.items():
        error = result.of_model.model_error_or_bound
        is_energy = split_per(result.unit)[0] in ("eV", "Ha", "kcal/mol")
        if not np.ndim(error) and error > 0 and not is_energy:
            if (gap := abs(result.mean - result.of_model.mean)) > 2 * result.sampling_error:
                distance = f"{gap / error:.1f} model errors from the committee"
                sentences.append(f"{name}: {verification.method} is {distance}")
    return sentences
