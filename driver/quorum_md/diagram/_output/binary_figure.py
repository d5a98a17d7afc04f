"""The figure of a T–x diagram."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ...arrays import Array
from ...figures import DARK
from .._boundaries.hull import Hulls
from .._equilibria import Equilibria
from .._results import Transition
from .._surface import TEMPERATURE
from .marks import AXIS_LABELS, BANDS, Mark, draw_marks, name_bands, name_fields
from .selection import list_table_temperatures_K

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_BEYOND = 0.16  # part of a normal distribution that lies beyond one error, on one side
_N_DRAWS = 50


class _FieldMap(NamedTuple):
    """The stable phases on a grid."""

    kelvins: Array
    fractions: Array
    labels: Any  # as from `_label_fields`, and −1 where the phases are not known


def draw_binary(ax: Axes, diagram: Equilibria) -> None:
    """Draw the boundaries and the bands. After a correction to DFT, the model keeps its band."""
    binary = diagram.binary
    of_model = diagram.of_model.binary
    assert binary and of_model
    field_map = _map_fields(binary.hulls)
    members = of_model.make_member_hulls(is_centred=True)
    model_map = _map_fields(of_model.hulls) if members and diagram.reference else field_map
    _draw_band(ax, model_map, members, "model error")
    _draw_band(ax, field_map, binary.draw_hulls(_N_DRAWS), "sampling error")
    draw_boundaries(ax, binary.hulls, field_map.kelvins)
    draw_invariants(ax, diagram.transitions_in_range)
    draw_marks(ax, diagram, [*_list_marks(diagram)])
    pairs = map(" + ".join, itertools.product(diagram.phases, repeat=2))
    names = dict(enumerate([*pairs, *diagram.phases]))
    name_fields(ax, field_map.fractions, field_map.kelvins, field_map.labels, names)
    ax.set_xlabel(f"fraction of {diagram.domain.elements[1]}")
    ax.set(ylabel=AXIS_LABELS[TEMPERATURE], xlim=(0, 1))
    name_bands(ax, diagram)
    if members and diagram.reference:
        color, alpha = BANDS["model error"]
        ax.fill_between([], [], [], color=color, alpha=alpha, lw=0, label="committee ± model error")


def _list_marks(diagram: Equilibria) -> Iterator[Mark]:
    """Yield the invariant points, and after a correction to DFT the tie lines of the table."""
    for point in (x for x in diagram.transitions if x.compositions):
        middle = point.compositions[len(point.compositions) // 2]
        errors = middle.sampling_error, point.sampling_error
        yield Mark(middle.mean, point.mean, *errors, point.verdict)
    for kelvin in list_table_temperatures_K(diagram.domain) if diagram.reference else ():
        for end in (end for line in diagram.tie_lines(kelvin) for end in line.fractions):
            if end.sampling_error:
                yield Mark(end.mean, kelvin, end.sampling_error, 0.0, end.verdict)


def _label_fields(hulls: Hulls, kelvins: Array, fractions: Array) -> Any:
    """Return (temperatures, fractions) n a + b between the phases a and b of n, n² + a within a."""
    n = len(hulls.phases)
    labels = np.full((len(kelvins), len(fractions)), -1)
    for row, kelvin in zip(labels, kelvins, strict=True):
        fields = hulls.find_fields(kelvin)
        for left, right in itertools.pairwise(fields):
            row[(fractions >= left.high) & (fractions <= right.low)] = n * left.phase + right.phase
        for field in (x for x in fields if x.high > x.low):
            row[(fractions >= field.low) & (fractions <= field.high)] = n * n + field.phase
    return labels


def _map_fields(hulls: Hulls) -> _FieldMap:
    kelvins = np.linspace(hulls.kelvins[0], hulls.kelvins[-1], 201)
    fractions = np.linspace(0.0005, 0.9995, 500)
    labels = _label_fields(hulls, kelvins, fractions)
    for row, kelvin in zip(labels, kelvins, strict=True):
        for left, right in itertools.pairwise(hulls.find_fields(kelvin)):
            if hulls.is_open_between(kelvin, left, right):
                row[(fractions >= left.high) & (fractions <= right.low)] = -1
    return _FieldMap(kelvins, fractions, labels)


def _draw_band(ax: Axes, field_map: _FieldMap, others: Iterable[Hulls], error: str) -> None:
    """Draw the band of an error: where a sixth of the members or draws has other phases."""
    kelvins, fractions, labels = field_map
    color, alpha = BANDS[error]
    differences = [_label_fields(other, kelvins, fractions) != labels for other in others]
    if differences:
        order = 1 + [*BANDS].index(error) / 10
        shares = np.mean(differences, axis=0) * (labels >= 0)
        ax.contourf(
            fractions, kelvins, shares, [_BEYOND, 2], colors=[color], alpha=alpha, zorder=order
        )


def draw_invariants(ax: Axes, transitions: Sequence[Transition], color: Any = DARK) -> None:
    """Draw a line for each invariant point of three phases, and a dot for the others."""
    for transition in transitions:
        ends = min(transition.fractions), max(transition.fractions)
        style = "-" if np.ptp(ends) else "o"
        ax.plot(ends, [transition.mean] * 2, style, color=color, lw=0.8, ms=2, clip_on=False)


def draw_boundaries(ax: Axes, hulls: Hulls, kelvins: Array, color: Any = DARK) -> None:
    """Draw the ends of the tie lines, joined between two changes of the stable phases."""
    rows = [(float(kelvin), hulls.find_fields(kelvin)) for kelvin in kelvins]
    for kelvin, below, above in hulls.find_changes():
        rows += [(kelvin - 1e-9, below), (kelvin + 1e-9, above)]
    for _, group in itertools.groupby(sorted(rows), key=lambda row: [x.phase for x in row[1]]):
        group_K, group_fields = zip(*group, strict=True)
        ends = np.array([[x for field in row for x in field[1:]][1:-1] for row in group_fields])
        for row, kelvin, fields in zip(ends, group_K, group_fields, strict=True):
            for k, pair in enumerate(itertools.pairwise(fields)):
                if hulls.is_open_between(kelvin, *pair):  # only a compound is known to be there
                    is_solution = [hulls.phases[field.phase].is_solution for field in pair]
                    row[2 * k : 2 * k + 2][is_solution] = np.nan
        if ends.size:
            ax.plot(ends, group_K, color=color, lw=0.8)
