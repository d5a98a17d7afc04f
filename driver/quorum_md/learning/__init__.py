"""Averages from a DFT code: a committee is fitted to ever more DFT structures until an average is
known well enough."""

from .._phase_diagram.interface import phase_diagram
from .loop import learn

__all__ = ["learn", "phase_diagram"]
