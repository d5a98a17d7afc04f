"""Limits on the numbers that size arrays and loops; docs/reference/limits.md states them.

Each is far above real use. It turns a slip of the finger or a wrong unit into a quick refusal.
"""

from ..errors import QuorumError
from .reasons import Problem

STATES = 2_000  # of replica exchange, and temperatures of `quorum learn`
PLANNED_STATES = 100_000  # of a ladder that is only printed
RANDOM_NUMBERS = 200_000_000  # of one attempt at exchanges
ATOM_TYPES = 100_000  # of a LAMMPS data file
BOX_ATOMS = 10_000_000  # of interface pinning
ASPECT = 1_000  # length over width of that box
RUN_ATOMS = 1_000_000  # of the runs of `quorum learn`
PHASE_ATOMS = 20_000  # of a phase of `quorum phases`
CELL_ATOMS = 1_000  # of the file of its cell
PHASE_K, PHASE_GPA = 100_000, 10_000  # its temperatures and pressures
PHASE_BEADS = 256  # of its ring polymers
ICE_MOLECULES = 200_000  # of a box with disordered protons
DFT_ATOMS = 1_000
K_POINTS = 1_000_000
SINGLE_POINTS = 100  # of a run that `quorum learn` verifies; more are better spent on its fit
WORKERS = 10_000  # threads, MPI ranks, or calculations side by side
FEATURE_NUMBERS = 250_000_000  # in the features of all labels of a vector or tensor: 2 GB
MEMBERS = 10_000
BASIS_FUNCTIONS = 200  # radial functions, and pseudo-elements
LAYER_WIDTH = 10_000  # channels, and hidden units
COUPLING_DISTANCE_A = 100
COUPLINGS = 20_000_000  # pairs of the cell times members
LATTICE_PAIRS = 200_000_000
SPINS = 1_000_000
MEASUREMENTS = 1_000_000
MAGNON_SPINS = 1_000  # of the cell, whose dense matrices are diagonalised
FIGURE_WIDTH_MM = 1_000


def at_most(name: str, value: float, most: int, unit: str = "", advice: str = "") -> None:
    """Raise `QuorumError` for a value above its limit. `unit` names the things that it counts."""
    if value > most:
        got = f"{value:g}" if isinstance(value, float) else str(value)
        fact = f"got {f'{got} {unit}'.strip()}, expected at most {most}"
        raise QuorumError(Problem(fact, advice, name))
