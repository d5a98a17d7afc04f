"""The choices for the figure of a T–x diagram: its units, and what is drawn over it."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from ase.formula import Formula

from ...base.arrays import Array
from ...base.elements import mass_Da
from ...base.tables import PathLike
from ...errors import QuorumError
from ..domain import Domain

ZERO_CELSIUS_K = 273.15


def name_components(domain: Domain) -> tuple[str, ...]:
    """Return the two ends of the composition axis: elements, or compounds of a pseudo-binary."""
    return domain.components or domain.elements


def convert_fractions(domain: Domain, fractions: Any, to_mass: bool) -> Array:
    """Return mass fractions of the second component from its mole fractions, or the reverse."""
    first_Da, second_Da = (sum(map(mass_Da, Formula(x))) for x in name_components(domain))
    second = np.asarray(fractions) * (second_Da / first_Da) ** (1 if to_mass else -1)
    return np.asarray(second / (second + 1 - np.asarray(fractions)))


@dataclass(frozen=True)
class View:
    """The options of `Diagram.plot`."""

    celsius: bool = False
    weight_percent: bool = False
    overlays: tuple[str, ...] = ()  # CSV and TDB files

    @classmethod
    def from_options(
        cls,
        celsius: bool = False,
        weight_percent: bool = False,
        overlay: PathLike | Sequence[PathLike] | None = None,
    ) -> View:
        """Return the view for one file to overlay, several, or none."""
        paths = [overlay] if isinstance(overlay, str | os.PathLike) else overlay or ()
        return cls(celsius, weight_percent, tuple(os.fspath(path) for path in paths))

    @property
    def temperature_unit(self) -> str:
        return "°C" if self.celsius else "K"

    def check_domain(self, domain: Domain) -> None:
        """Raise `QuorumError` if an option is given for a diagram without a composition axis."""
        if self != PLAIN_VIEW and not domain.elements:
            raise QuorumError(
                "celsius, weight percent and overlay: are for a T–x diagram, and this one has no "
                "range of compositions; leave them out"
            )

    def convert(self, domain: Domain, points: Any) -> Array:
        """Return points (…, 2) of x and T in the units of the axes."""
        across, kelvins = np.moveaxis(np.asarray(points, dtype=float), -1, 0)
        if self.weight_percent:
            across = 100 * convert_fractions(domain, np.clip(across, 0, 1), to_mass=True)
        return np.stack([across, kelvins - ZERO_CELSIUS_K * self.celsius], axis=-1)


PLAIN_VIEW = View()
