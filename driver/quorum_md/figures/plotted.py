"""Averages in the form in which they are drawn, whether they come from files or from results."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import product
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array
from ..observables.frames import Axis
from . import plain
from .quantities import quantity


@dataclass(frozen=True)
class Averages:
    """Averages of one observable at n values of `x`, usually temperatures, in ascending order.

    Curves and named numbers, such as the order of each pair of elements, have further dimensions.
    """

    x: Array  # (n,)
    mean: Array  # (n, …)
    sampling: Array  # (n, …)
    model: Array  # (n, …) model error, or its bound where it is not resolved; NaN if unknown
    members: Array  # (n, K, …); K = 0 without a committee; smaller committees are padded with NaN
    axes: tuple[Axis, ...] = ()  # one for each further dimension
    names: tuple[str, ...] = ()  # names of the numbers at one x; empty for curves
    label: str = ""  # axis label with symbol and unit; by default the observable's name
    verdicts: tuple[str, ...] = ()  # at each x, if known
    labels: tuple[str, ...] = ()  # potential or run at each x; a line joins equal labels
    bounds: NDArray[np.bool_] | None = None  # (n, …) True where `model` is a bound
    by_pressure: bool = False  # `x` is the pressure in GPa

    @property
    def at_most(self) -> NDArray[np.bool_]:
        """Mask of the model errors that are upper bounds; all False without `bounds`."""
        return np.zeros(self.mean.shape, dtype=bool) if self.bounds is None else self.bounds

    @property
    def is_curve(self) -> bool:
        """True if the last axis has numbers, as r in g(r)."""
        return bool(self.axes) and not self.names

    @property
    def titles(self) -> list[str]:
        """Titles of the panels, as "shell 2"; a single panel has none."""
        return [", ".join(labels) for labels in product(*(axis.labels for axis in self.axes[:-1]))]


def axes_of(axes: Sequence[Axis], shape: Sequence[int]) -> tuple[Axis, ...]:
    """Axes of an array, or its components where it has none."""
    return tuple(axes) or tuple(Axis("component", "", (*range(1, n + 1),)) for n in shape)


def select_number(data: Averages, k: int) -> Averages:
    """The named number k as a single number. Its name is added to the label."""
    index: Any = (..., *np.unravel_index(k, data.mean.shape[1:]))
    name, slash, unit = data.label.partition(" / ")
    label = f"{name} ({plain(data.names[k])}){slash}{unit}"
    if units := data.axes[-1].units:
        label = quantity(data.names[k], units[k])
    return replace(
        data,
        mean=data.mean[index],
        sampling=data.sampling[index],
        model=data.model[index],
        members=data.members[index],
        bounds=data.at_most[index],
        axes=(),
        names=(),
        label=label,
    )


def by_unit(data: Averages) -> dict[str, Averages]:
    """Named numbers that have a unit each, as single numbers by "name / unit"."""
    keys = (" / ".join(filter(None, x)) for x in zip(data.names, data.axes[-1].units, strict=True))
    return {key: select_number(data, k) for k, key in enumerate(keys)}
