"""Averages with sampling and model errors. Needs numpy and scipy only."""

from .convergence import RunningAverage
from .ensemble import (
    FrameWeights,
    bias_weights,
    exchanges_of,
    known_weights,
    mbar_weights,
    temperature_weights,
)
from .fluctuations import heat_capacity
from .free_energy import FreeEnergies, free_energies
from .melting import MeltingPoint, melting_point, shifted_melting_point
from .result import Result
from .reweighting import Reweighted, function_of_average, reweight

__all__ = [
    "FrameWeights",
    "FreeEnergies",
    "MeltingPoint",
    "Result",
    "Reweighted",
    "RunningAverage",
    "bias_weights",
    "exchanges_of",
    "free_energies",
    "function_of_average",
    "heat_capacity",
    "known_weights",
    "mbar_weights",
    "melting_point",
    "reweight",
    "shifted_melting_point",
    "temperature_weights",
]
