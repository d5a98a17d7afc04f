"""Checks of single values, whose errors say what was given and what was expected."""

import difflib
import json
import math
import re
from collections.abc import Iterable

from ..errors import QuorumError
from .reasons import Problem

_TIME = re.compile(r"(?:(\d+)-)?(\d+):(\d\d):(\d\d)$")


def at_least(name: str, value: int, least: int = 1) -> None:
    """Raise `QuorumError` if the value is too small."""
    expect(value >= least, name, value, f"a whole number of at least {least}")


def expect(good: object, name: str, value: object, expected: str) -> None:
    """Raise `QuorumError` about the value of the key `name` unless `good` is true."""
    if not good:
        got = f"{value:g}" if isinstance(value, float) else json.dumps(value, ensure_ascii=False)
        raise QuorumError(Problem(f"got {got}, expected {expected}", subject=name))


def one_of(name: str, value: str, known: Iterable[str]) -> None:
    """Raise `QuorumError` for an unknown word."""
    if value not in (names := list(known)):
        raise QuorumError(Problem(f'got "{value}"', nearest(value, names), name))


def duration_s(name: str, text: str) -> float:
    """Seconds in a duration such as "23:50:00" or "1-12:00:00"; infinite for "".

    Raises `QuorumError` for any other text.
    """
    if not text:
        return math.inf
    match = _TIME.match(text)
    if match is None:
        raise QuorumError(
            Problem(f'got "{text}", expected "HH:MM:SS" or "D-HH:MM:SS"', subject=name)
        )
    days, hours, minutes, seconds = (int(part or 0) for part in match.groups())
    return float(((24 * days + hours) * 60 + minutes) * 60 + seconds)


def nearest(word: str, known: Iterable[str]) -> str:
    """Advice for a misspelt word: 'did you mean "x"?', or the list of known words.

    A second word is named too if it is nearly as like.
    """
    names = {name.lower(): name for name in known}
    close = difflib.get_close_matches(word.lower(), names, 2, 0.6)
    likeness = [difflib.SequenceMatcher(None, x, word.lower()).ratio() for x in close]
    if len(close) == 2 and likeness[1] > max(0.85, likeness[0] - 0.06):
        return f'did you mean "{names[close[0]]}" or "{names[close[1]]}"?'
    if close:
        return f'did you mean "{names[close[0]]}"?'
    return f"expected one of {', '.join(names.values())}"


def duration_words(seconds: float) -> str:
    """A time in a unit that suits it: "3.5 min"."""
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.1f} {unit}"
    return f"{seconds:.1f} s"


# --------------------------------------------------------------------------------------------------
# Limits on the numbers that size arrays and loops; docs/reference/limits.md states them.
#
# Each is far above real use. It turns a slip of the finger or a wrong unit into a quick refusal.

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
