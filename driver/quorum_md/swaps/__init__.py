"""Swap Monte Carlo on any potential: a Metropolis `chain`, its `moves`, and `learned` chains."""

from .chain import PairCount, SwapMonteCarlo
from .moves import CanonicalSwap, Flip, Move, NeighborSwap

__all__ = ["CanonicalSwap", "Flip", "Move", "NeighborSwap", "PairCount", "SwapMonteCarlo"]
