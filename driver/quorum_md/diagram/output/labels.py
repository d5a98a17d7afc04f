"""The names of the phases and fields of a T–x diagram, and the numbers of its invariant points."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from scipy.spatial.distance import pdist

from ...base.arrays import Array
from ..boundaries.fields import Region
from ..equilibria import Equilibria
from ..results import Transition
from ..surface import make_states
from .canvas import Canvas, Form
from .names import number_twins, typeset
from .regions import list_points, locate_point
from .view import View, convert_fractions, name_components

_MOST_LABELS = 6  # with the temperatures and compositions of invariant points
_CLOSEST = 0.04  # of both axes, between two such points
_SPECK = 0.005  # of the range of T: a line that is shorter is not visible
_LIFT_PT = 4  # from a point to its label
_LINE = 0.005  # in x: an ordered phase that stays so near its stoichiometry looks like a line


def are_crowded(diagram: Equilibria, points: Sequence[Transition], range_K: float) -> bool:
    """Return whether the values of invariant points are too many or too close for labels."""
    n_labels = sum(1 + len(_list_moving(diagram, x)) * (len(x.phases) == 3) for x in points)
    places = np.reshape([locate_point(x) for x in points], (-1, 2)) / [1, range_K]
    return bool(n_labels > _MOST_LABELS or (pdist(places) < _CLOSEST).any())


def number_points(
    canvas: Canvas, diagram: Equilibria, view: View, points: Sequence[Transition]
) -> None:
    """Write the number of its row in the table beside each invariant point."""
    for number, point in enumerate(points, 1):
        place = view.convert(diagram.domain, locate_point(point))
        canvas.write_beside(canvas.mark_line([place, place]), place, Form(str(number)))


def write_values(
    canvas: Canvas, diagram: Equilibria, view: View, points: Sequence[Transition]
) -> None:
    """Write T and x beside each invariant point."""
    for point in points:
        _write_temperature(canvas, diagram, view, point)
    for point in (x for x in points if len(x.phases) == 3):
        _write_fractions(canvas, diagram, view, point)


def name_regions(canvas: Canvas, diagram: Equilibria, view: View, regions: list[Region]) -> None:
    """Name every field of one phase, and those of two phases that have room for it."""
    assert diagram.binary
    domain = diagram.domain
    kelvins = canvas.list_centres(1) - view.convert(domain, [0, 0])[1]
    fractions = canvas.list_centres(0)
    if view.weight_percent:
        fractions = convert_fractions(domain, fractions / 100, to_mass=False)
    is_known = ~diagram.binary.mark_unknown(kelvins, fractions).T
    small = []
    for region in sorted(regions, key=lambda x: len(x.phases)):
        phases = [diagram.free_energies[k] for k in region.phases]
        row = len(region.kelvins) // 2
        states = make_states(region.kelvins[row], domain.pressures_GPa[0], region.ends[row])
        names = map(diagram.binary.field_names.name_state, region.phases, states)
        name = " + ".join(number_twins([*map(typeset, names)]))
        is_compound = not phases[0].is_solution or phases[0].stoichiometry is not None
        if len(phases) == 1 and is_compound and np.ptp(region.ends) < 2 * _LINE:
            ends = view.convert(domain, region.trace_side(0)[~region.is_open][[0, -1]])
            is_speck = np.ptp(region.kelvins) < _SPECK * np.ptp(domain.temperatures_K)
            if not is_speck and phases[0].name not in name_components(domain):  # the axis names it
                forms = Form(name, "medium", is_upright=True), Form(name, is_upright=True)
                middle = ends.mean(axis=0)
                canvas.write_beside(
                    canvas.mark_line((ends + middle) / 2), middle, *forms, Form(name)
                )
            continue
        mask = _mark_region(region, fractions, kelvins) & is_known
        if len(phases) == 1 and phases[0].aliases:
            grid = make_states(kelvins, domain.pressures_GPa[0], fractions[:, None])
            parts = diagram.binary.field_names.divide_field(region.phases[0], grid, mask)
            if len(parts) > 1:
                _name_parts(canvas, parts)
                continue
        sizes = ("medium", "small")[len(phases) - 1 :]
        tried = [Form(name, size) for size in sizes]
        tried += [Form(name.replace(" + ", " +\n")), Form(name, is_upright=True)]
        if not canvas.write_within(mask, *tried) and len(phases) == 1:
            small.append((view.convert(domain, _find_middle(region)), Form(name)))
    for middle, form in small:
        canvas.write_with_leader(middle, form)


def _name_parts(canvas: Canvas, masks: Mapping[str, Any]) -> None:
    """Name the parts into which a continuous ordering divides a field."""
    for name, mask in masks.items():
        canvas.write_within(mask, *(Form(typeset(name), size) for size in ("medium", "small")))


def _find_middle(region: Region) -> Array:
    """Return x and T of a point at which a field is wide."""
    widths = np.diff(region.ends)[:, 0] * ~region.is_open
    low_K, high_K = region.kelvins[~region.is_open][[0, -1]]
    depths_K = np.minimum(region.kelvins - low_K, high_K - region.kelvins)
    row = ((widths + 0.01) * depths_K).argmax()
    return np.array([region.ends[row].mean(), region.kelvins[row]])


def _mark_region(region: Region, fractions: Array, kelvins: Array) -> Any:
    """Return a mask (fractions, temperatures) of a region."""
    mask = np.zeros((len(fractions), len(kelvins)), dtype=bool)
    for column, kelvin in zip(mask.T, kelvins, strict=True):
        if region.kelvins[0] <= kelvin <= region.kelvins[-1]:
            distances_K = np.abs(region.kelvins - kelvin)
            for low, high in region.ends[(distances_K == distances_K.min()) & ~region.is_open]:
                column |= (fractions >= low) & (fractions <= high)
    return mask


def _list_moving(diagram: Equilibria, point: Transition) -> list[int]:
    """Return the places of those phases of a point whose name does not tell their x."""
    pairs = enumerate(zip(map(diagram.phase, point.phases), point.fractions, strict=True))
    return [k for k, (y, x) in pairs if y.is_solution and abs(x - (y.stoichiometry or -1)) > _LINE]


def _write_temperature(canvas: Canvas, diagram: Equilibria, view: View, point: Transition) -> None:
    """Write T of an invariant point; of a congruent or a critical one also its x."""
    places = view.convert(diagram.domain, list_points(point))
    text = f"{places[0, 1]:.0f} {view.temperature_unit}".replace("-", "−")
    if len(_list_moving(diagram, point)) == len(places) < 3 and point.kind != "transition":
        fraction = format_fraction(places[0, 0], view)
        text += f", {fraction} %" if view.weight_percent else f", x = {fraction}"
    wider = int(np.diff(places[:, 0]).argmax()) if len(places) == 3 else 0
    wanted = places[wider : wider + 2].mean(axis=0) + [0, canvas.convert_points(1, _LIFT_PT)]
    canvas.write_beside(canvas.mark_line(places), wanted, Form(text, "x-small"))


def _write_fractions(canvas: Canvas, diagram: Equilibria, view: View, point: Transition) -> None:
    """Write x of the solutions below an invariant line."""
    places = view.convert(diagram.domain, list_points(point))
    for k in _list_moving(diagram, point):
        step = [canvas.convert_points(0, 6 * (1 - k)), -canvas.convert_points(1, _LIFT_PT)]
        subject = canvas.mark_line([places[k], places[k]])
        form = Form(format_fraction(places[k, 0], view), "x-small")
        canvas.write_beside(subject, places[k] + step, form)


def format_fraction(value: float, view: View) -> str:
    """Return a fraction to 0.001 of the whole, or to 0.0001 near an end."""
    whole, digits = (100, 1) if view.weight_percent else (1, 3)
    digits += 0 < min(value, whole - value) < 0.001 * whole
    return f"{value:.{digits}f}"
