"""Interface pinning: chemical potentials, melting points, phase diagrams.

from mpi4py import MPI
run("pin.toml", MPI.COMM_WORLD)
print(analyse("pin").melting.temperature_K)
"""

from .report import Report, analyse
from .workflow import run

__all__ = ["Report", "analyse", "run"]
