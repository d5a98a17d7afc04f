"""The figure of `quorum transport`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import numpy as np

from ..analysis.transport import CONDUCTIVITY, Transport
from ..averages.result import is_bound
from ..errors import QuorumError
from ..observables import Axis
from .draw import figure
from .quantities import quantity
from .series import Averages

if TYPE_CHECKING:
    from matplotlib.figure import Figure


def conductivity_figure(results: Mapping[str, Transport]) -> Figure:
    """Draw the thermal conductivity along x, y and z, and its mean."""
    values = [result for name, result in results.items() if name.startswith(CONDUCTIVITY)]
    if not values:
        raise QuorumError("--plot: there is no thermal conductivity to draw")
    mean, sampling, model, shown, members = (
        np.array([[getattr(result, name) for result in values]])
        for name in ("mean", "sampling_error", "model_error", "model_error_or_bound", "members")
    )
    names = ("mean", "x", "y", "z")[: len(values)]
    averages = Averages(
        np.array([values[0].temperature_K]),
        mean,
        sampling,
        shown,
        np.moveaxis(members, 1, 2),
        (Axis("along", "", names),),
        names,
        quantity(CONDUCTIVITY, values[0].unit),
        bounds=is_bound(model),
    )
    return figure({CONDUCTIVITY: averages})
