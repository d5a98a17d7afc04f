"""The figure of `quorum verify`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

from ..diagram._output.binary_figure import draw_boundaries, draw_invariants
from ..figures import BLUE, DARK, GREY, ORANGE, legend, new_panels, plain
from ..figures._colors import series_color
from ..figures.draw import mark_verdicts
from ..figures.quantities import quantity
from ._results import Verification, Verified

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_MOST_PANELS = 5  # results that are drawn
_FAR = 100  # errors of the result
_FIRST_POINTS = 6  # the fewest single points from which a result is drawn


def figure(verification: Verification) -> Figure:
    """Draw each result beside the model's, and the fit against the single points.

    A single number is drawn against the number of single points, several along their axis, and
    the lines of a phase diagram in their plane.
    """
    on_lines = {name for line in verification._lines for name in line}
    others = [pair for pair in verification.results.items() if pair[0] not in on_lines]
    draw_plane = _draw_lines if on_lines else _draw_binary if verification._binaries else None
    results = dict(others[: 0 if verification._binaries else _MOST_PANELS])
    drawn, panels = new_panels(len(results) + (2 if draw_plane else 1))
    if draw_plane:
        draw_plane(panels[-2], verification)
    method = plain(verification.method)
    n = verification.n_single_points
    counts = np.unique(np.linspace(min(n, _FIRST_POINTS), n, 8).round().astype(int))
    assert verification._with_first is not None
    earlier = [verification._with_first(int(count)) for count in counts[:-1] if results]
    for ax, (name, result) in zip(panels, results.items(), strict=False):
        if np.ndim(result.mean):
            _draw_parts(ax, result, method)
        else:
            steps = [*earlier, results]  # another crystal may be stable only with all points
            known = [name in step for step in steps]
            _draw_course(ax, counts[known], [step[name] for step in steps if name in step], method)
        ax.set_ylabel(quantity(name, result.unit))
        ax.set_title("" if result.verdict == "ok" else result.verdict)
    _draw_fit(panels[-1], verification)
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
    for number, names in enumerate(verification._lines):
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
    for diagram, color in zip(verification._binaries, (DARK, BLUE), strict=True):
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
    names, dots = [*verification._differences], {"marker": "o", "ls": "none"}
    if verification._lines:  # which take the colours
        return dots | {"color": GREY}
    if name in verification._phases:
        number, phase = verification._phases[name]
        return dots | {"marker": "x", "color": series_color(number), "label": plain(phase)}
    label = name if len(names) > 1 else None
    return dots | {"color": series_color(names.index(name) + 1), "label": label}


def _draw_fit(ax: Axes, verification: Verification) -> None:
    """The fit of the difference in frames that it has not seen; without a fit, the difference."""
    differences = verification._differences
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
