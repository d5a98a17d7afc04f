"""Magnons for the user: as text, JSON, columns and a figure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

from ..averages.result import Result
from ..averages.result_rows import rounded
from ..base.arrays import Array
from ..base.text_table import aligned
from ..figures import COLUMN_IN, DARK, GREY, PAGE_IN, legend, new_figure, style
from ..figures.draw import draw_curves
from ..figures.series import Averages, as_text
from ..observables import Axis
from .magnon_spectrum import Magnons

if TYPE_CHECKING:
    from matplotlib.figure import Figure

_MOST_BRANCHES = 12  # more are drawn thin, and without the members
_FEW_POINTS = 6  # named points that fit into one column of a journal
_ISOTROPIC = 0.01  # relative difference of the principal values that is not printed


def numbers(found: Magnons) -> dict[str, Any]:
    """The content of --json."""
    results = {
        "stiffness": found.stiffness_meV_A2,
        "velocity": found.velocity_meV_A,
        "exchange_stiffness": found.exchange_stiffness_pJ_m,
        "gap": found.gap_meV,
        "undamped": found.undamped,
        "along_axes": found.along_axes,
        "energies": found.energies_meV,
    }
    return {key: None if x is None else x.numbers() for key, x in results.items()} | {
        "axes": found.axes,
        "range_A": found.range_A,
        "is_damped": found.is_damped,
        "is_random": found.is_random,
        "order": found.order,
        "g_factor": found.g_factor,
        "elements": found.atoms.get_chemical_symbols(),
        "cell_A": found.atoms.cell.array,
        "positions_A": found.atoms.positions,
        "moments_muB": found.moments_muB,
        "wave_vectors_per_A": found.wave_vectors_per_A,
        "distances_per_A": found.distances_per_A,
        "points": [{"name": name, "index": index} for name, index in found.points],
    }


def lines(found: Magnons) -> list[str]:
    """The text for the terminal."""
    n_spins, energies = len(found.atoms), found.energies_meV
    slope = found.stiffness_meV_A2 or found.velocity_meV_A
    shown = {x.origin.name: x for x in (slope, found.exchange_stiffness_pJ_m) if x is not None}
    parts = {name: (x, ()) for name, x in shown.items()} | _parts(found)
    rows = [("", "mean", "± sampling", "± model", "unit", "verdict")]
    rows += [(name, *_cells(x, at), x.unit, x.verdict) for name, (x, at) in parts.items()]
    text = [
        f"{found.order}, {n_spins} {'spin' if n_spins == 1 else 'spins'} in the magnetic cell; "
        f"{_moments(found)}; g = {found.g_factor:g}",
        *aligned(rows, [x.reasons if x in shown.values() else () for x, _ in parts.values()]),
        f"energies are those of the couplings as given, which reach {found.range_A:.1f} Å",
    ]
    if found.is_damped:
        plain = f"{found.undamped.mean:.4g} {found.undamped.unit}"
        text.append(f"the sums are damped and extrapolated; the plain sum gives {plain}")
    if found.is_random:
        text.append("random alloy: the cell is repeated, and the energies are of its arrangement")
    if len(energies.members) < 2:
        text.append("no model error: give the couplings of several members")
    return text


def _parts(found: Magnons) -> dict[str, tuple[Result, tuple[int, ...]]]:
    """Single numbers of arrays by their labels: principal values, and energies at named points."""
    parts: dict[str, tuple[Result, tuple[int, ...]]] = {}
    along, energies = found.along_axes, found.energies_meV
    if np.ptp(along.mean) > _ISOTROPIC * np.abs(along.mean).max():
        symbol = "c" if found.stiffness_meV_A2 is None else "D"
        parts |= {f"{symbol} along {_vector(x)}": (along, (k,)) for k, x in enumerate(found.axes)}
    parts["gap at Γ"] = found.gap_meV, ()
    is_single = np.ptp(energies.mean, axis=1).max() < 1e-6 * np.abs(energies.mean).max()
    for name, index in found.points:
        if name != "G":
            parts[f"{'energy' if is_single else 'lowest energy'} at {name}"] = energies, (index, 0)
    if not is_single:
        index = int(energies.mean[:, -1].argmax())
        parts["highest energy on the path"] = energies, (index, len(found.atoms) - 1)
    return parts


def _cells(result: Result, at: tuple[int, ...]) -> tuple[str, str, str]:
    """Mean and both errors of one number of a result. An exact one has four digits."""
    numbers = result.mean, result.sampling_error, result.model_error
    mean, sampling, model = (round(float(np.asarray(x)[at]), 9) + 0.0 for x in numbers)
    if not (sampling > 0 or model > 0):
        return f"{mean:.4g}", "0", "–" if np.isnan(model) else "0"
    texts = rounded(mean, sampling or model, model, 0.0)
    return texts[0], texts[1] if sampling else "0", texts[2]


def _vector(direction: Array) -> str:
    return " ".join(f"{x:.2g}" for x in np.round(direction, 2) + 0.0)


def _moments(found: Magnons) -> str:
    """The sizes of the moments by element, and their direction if it matters."""
    sizes, symbols = np.linalg.norm(found.moments_muB, axis=1), found.atoms.symbols
    words = []
    for name in dict.fromkeys(symbols):
        ends = dict.fromkeys(f"{f(sizes[symbols == name]):.3g}" for f in (np.min, np.max))
        words.append(f"{name} {' to '.join(ends)}")
    first = found.moments_muB[0] / sizes[0]
    along = f", the first along {_vector(first)}" if found.gap_meV.mean or abs(first[2]) < 1 else ""
    return f"moments {', '.join(words)} μB{along}"


def _branches(found: Magnons) -> list[Averages]:
    """Each branch as a curve."""
    x, axis = found.energies_meV, Axis("q", "Å⁻¹", tuple(found.distances_per_A))
    members = x.members if len(x.members) > 1 else x.members[:0]
    arrays = x.mean, x.sampling_error, x.model_error, members
    by_branch = (np.moveaxis(y[None], -1, 0) for y in arrays)
    return [
        Averages(np.zeros(1), mean, sampling, model, own, (axis,), verdicts=(x.verdict,))
        for mean, sampling, model, own in zip(*by_branch, strict=True)
    ]


def columns(found: Magnons) -> str:
    """The content of --table: a block for each branch, against the distance along the path."""
    points = ", ".join(f"{name} {found.distances_per_A[k]:.5g}" for name, k in found.points)
    series = {f"energy of branch {k} / meV": x for k, x in enumerate(_branches(found))}
    return f"# special points: {points}\n{as_text(series, '')}"


def figure(found: Magnons) -> Figure:
    """Draw the dispersion with the band of the model error."""
    ticks: dict[float, str] = {}
    for name, index in found.points:
        place, label = float(found.distances_per_A[index]), "Γ" if name == "G" else name
        ticks[place] = f"{ticks[place]}|{label}" if place in ticks else label
    width = COLUMN_IN if len(ticks) <= _FEW_POINTS else PAGE_IN
    with style():
        drawn = new_figure(width, 0.75 * COLUMN_IN + 0.25)
        ax, branches = drawn.subplots(), _branches(found)
        for branch in branches:
            draw_curves(ax, branch)
        for line in ax.lines:  # the energies have no sampling error
            verdict = found.energies_meV.verdict
            line.set_label("mean" if verdict == "ok" else f"mean, {verdict}")
            line.set_linewidth(
                line.get_linewidth() * min(1, (_MOST_BRANCHES / len(branches)) ** 0.5)
            )
        if len(branches) <= _MOST_BRANCHES:
            for members in (x.members[0].T for x in branches if x.members.size):
                look: dict[str, Any] = {"color": GREY, "lw": 0.5, "alpha": 0.6, "zorder": 1}
                ax.plot(found.distances_per_A, members, **look)[0].set_label("members")
        for place in ticks:
            ax.axvline(place, color=DARK, lw=0.4, ls=":", zorder=0)
        ax.set_xticks(list(ticks), list(ticks.values()))
        ax.set(xlabel="", ylabel="magnon energy / meV", xlim=(0, found.distances_per_A[-1]))
        if found.energies_meV.members.min() < 0:
            ax.axhline(0, color=DARK, lw=0.6)
        else:
            ax.set_ylim(bottom=0)
        legend(drawn, [ax])
    return drawn
