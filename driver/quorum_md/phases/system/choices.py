"""The ranges and the boxes that a run has chosen, where its run file leaves them open."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from ...base.files import Format, write_json
from ...base.run_file import from_table
from ...errors import QuorumError
from .adopted import AdoptedCrystal
from .alloy.solution import find_mixing_pair
from .input import PhaseTable

# Version 1 has no fractions, and version 2 no estimates, is_near_hull or lines.
# Version 3 has no is_proven or has_parents. Version 4 has no short states, and adopts no crystals.
FILE, FORMAT = "choices.json", Format("quorum-md phases choices", 5)
_ADVICE = "put it back from a copy, or remove it"


@dataclass(frozen=True)
class BoxChoice:
    """Another box for a phase that has not held in its first one."""

    of: str  # the identity of that first one
    atoms: int = 0  # least number of atoms; 0 if it stays
    hold_shape: bool = False
    stretch: tuple[tuple[float, ...], ...] = ()  # (3, 3) from the given cell to the held shape

    def __post_init__(self) -> None:
        if self.stretch and [len(row) for row in self.stretch] != [3, 3, 3]:
            raise QuorumError("stretch: expected three rows of three numbers")


@dataclass(frozen=True)
class Estimate:
    """The outcome of the short runs of a candidate."""

    of: str  # a digest of the candidate, the other phases and the ranges
    is_kept: bool
    reason: str = ""  # why it is left out
    is_proven: bool = False  # else it may have lost a tie, or lacked a free energy


@dataclass(frozen=True)
class Choices:
    """All choices of a folder."""

    of: str = ""  # a digest of the pressure, phases and goal for which the ranges were tried
    middles_K: tuple[float, ...] = ()  # of the ranges that were tried
    temperatures_K: tuple[float, ...] = ()  # the last of these ranges
    boxes: dict[str, BoxChoice] = field(default_factory=dict)  # by the name of the phase
    fractions: dict[str, tuple[float, ...]] = field(default_factory=dict)  # of widened solutions
    estimates: dict[str, Estimate] = field(default_factory=dict)  # by the name of the candidate
    is_near_hull: bool = False  # the folder has begun with only the states near the hull
    lines: tuple[str, ...] = ()  # crystals that have lost their fractions, as swaps fail
    has_parents: bool = False  # the folder has begun with one free energy for each parent lattice
    has_short_states: bool = False  # it has begun with these, and may adopt crystals
    adopted: dict[str, AdoptedCrystal] = field(default_factory=dict)  # by their names
    # for a compound whose mean sites have become those of another crystal, the name of that one
    successors: dict[str, str] = field(default_factory=dict)

    def widen(self, name: str, table: PhaseTable) -> PhaseTable:
        """Return the table of a phase with the fractions that the run has reached, if it may."""
        if table.widen and name in self.lines:
            formula = "" if table.file else table.formula
            if formula and {0, 1} & {*table.fractions}:  # the solution of an element
                formula = find_mixing_pair(formula)[1 in table.fractions]
            return replace(table, fractions=(), widen=False, formula=formula)
        ends = (*table.fractions, *self.fractions.get(name, ()))
        return replace(table, fractions=(min(ends), max(ends))) if table.widen else table


def read_choices(folder: Path) -> Choices:
    """The choices in an output folder, if any; raises `QuorumError` if they are damaged."""
    if not (path := folder / FILE).is_file():
        return Choices()
    content = FORMAT.read(path, _ADVICE)
    try:
        choices = from_table("", Choices, content)
        if len(choices.temperatures_K) != 2 * bool(choices.middles_K):
            raise QuorumError("it has no range")
        if not all(
            len(ends) == 2 and 0 <= ends[0] < ends[1] <= 1 for ends in choices.fractions.values()
        ):
            raise QuorumError("it has no fractions")
    except QuorumError as error:
        raise QuorumError(f"{path}: is damaged; {_ADVICE}") from error
    return choices


def write_choices(folder: Path, choices: Choices) -> None:
    """Keep the choices, if there are any."""
    if choices != Choices():
        write_json(folder / FILE, FORMAT.stamped(asdict(choices)))
