"""Absolute free energies of crystals and melts, and phase diagrams with both errors.

from mpi4py import MPI
run("phases.toml", MPI.COMM_WORLD)
print(analyse("phases.toml").transitions[0])
"""

from ..diagram import MeltingRange, TieLine, Transition, TriplePoint
from .execution.workflow import run
from .stored_diagram import Diagram, analyse

__all__ = ["Diagram", "MeltingRange", "TieLine", "Transition", "TriplePoint", "analyse", "run"]
