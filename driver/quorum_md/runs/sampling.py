"""The description of how a run sampled, which every reader fills and all checks read."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

from ..base.reasons import Reason
from ..base.tables import Column, Table, fluctuates
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from .displacements import Displacements
from .support import Unsupported

EDGES = "xyz"
UNSORTED = "trajectory"  # the name for --harmless of frames that may follow a replica
THERMOSTAT = "thermostat"  # and that of a thermostat that no file shows
_VERSION = 2  # of the description in a record


@dataclass(frozen=True)
class Sampling(Restorable):
    """The facts about a run that its state, its driving potential and its biases leave open.

    `Run` has these three itself. A reader fills this from the input, or else from the data.
    """

    fixed_edges: str = ""  # those of `EDGES` that a barostat is known to leave alone
    has_momenta: bool = True  # False for Monte Carlo without dynamics
    states_temperature: bool = True  # False if only the user has given it
    states_thermostat: bool = True  # False without an input that shows what moved the atoms
    has_steps: bool = True  # False if rows and frames were only counted
    is_replay: bool = False  # its energies were computed for frames of unknown origin
    # The replicas that wrote each trajectory, by its name in the input; empty if frames follow
    # states. The column `replica` tells which replica had the temperature of each row.
    replica_files: Mapping[str, Sequence[int]] = field(default_factory=dict)
    # The prefixes of the files of all systems of an i-PI input, that of this run first; empty if
    # its rows are not those of one system.
    prefixes: tuple[str, ...] = ()
    # Monte Carlo moves that came between the energies of a row and its atoms: "fix mc (sgcmc)"
    moves_after_energies: str = ""
    heating_moves: str = ""  # moves that add kinetic energy if masses differ: "fix mc (atom/swap)"
    # What the barostat of an exchange conserves, by its name: a value for each replica.
    cell_constants: Mapping[str, Sequence[float]] = field(default_factory=dict)
    # The stress that the barostats of an exchange keep, and that which its decisions assume, by
    # their place: "on x in state 1".
    stresses_bar: Mapping[str, Sequence[float]] = field(default_factory=dict)
    unsupported: tuple[Unsupported, ...] = ()
    harmless: tuple[str, ...] = ()  # names of the settings for which the user vouches
    learned_at: int = 0  # before this step, its swaps adapted, and were not exact
    displacements: tuple[Displacements, ...] = ()  # that its engine has recorded

    def add_unsupported(self, settings: Iterable[Unsupported]) -> Sampling:
        """Return this description with further unsupported settings."""
        return replace(self, unsupported=tuple(dict.fromkeys((*self.unsupported, *settings))))

    def list_reasons(self) -> list[Reason]:
        """Return a reason for each unsupported setting for which the user does not vouch."""
        return [x.make_reason() for x in self.unsupported if not x.is_among(self.harmless)]

    @property
    def hides_thermostat(self) -> bool:
        """True if no input shows the thermostat, and the user does not vouch for it."""
        is_vouched = Unsupported(THERMOSTAT, "").is_among(self.harmless)
        return self.has_momenta and not (self.states_thermostat or is_vouched)

    def as_json(self) -> str:
        """Encode the description for a record, with the version of its format."""
        return json.dumps({"version": _VERSION, **asdict(self)})

    @classmethod
    def from_json(cls, text: str) -> Sampling:
        """Read the text of `as_json`; "{}" stands for a record that has no description."""
        fields = json.loads(text)
        if (version := fields.pop("version", _VERSION)) not in range(1, _VERSION + 1):
            raise QuorumError(
                f"a record describes its run in version {version}, expected {_VERSION} at most; "
                "update quorum-md"
            )
        fields.setdefault("states_thermostat", fields.get("states_temperature", True))
        fields["displacements"] = tuple(
            Displacements(*x)._replace(squares_A2=tuple(x[-1]))
            for x in fields.get("displacements", ())
        )
        fields["unsupported"] = tuple(Unsupported(*x) for x in fields.get("unsupported", ()))
        fields |= {key: tuple(fields.get(key, ())) for key in ("harmless", "prefixes")}
        return cls(**fields)


def find_edges(table: Table) -> dict[str, Column]:
    """Return the columns with the lengths of the cell's edges, keyed by "x", "y" and "z"."""
    lengths = [table.get(f"L{edge}") or table.get(f"l{edge}") for edge in EDGES]
    if cell := table.get("cell_h") or table.get("cell_abcABC"):
        lengths = [replace(cell, values=values) for values in cell.values.T[:3]]
    return {edge: column for edge, column in zip(EDGES, lengths, strict=False) if column}


def find_fixed_edges(sampling: Sampling, table: Table, pressures: Collection[str]) -> str:
    """Return the edges that a run kept fixed, such as "xy", by its description and its columns.

    Args:
        pressures: The run's `ColumnRoles.pressures`, which name the free edges in earlier records.
    """
    fixed = {edge for edge, column in find_edges(table).items() if not fluctuates(column)}
    if free := {edge for edge in EDGES if f"P{edge}{edge}" in pressures}:
        fixed |= {*EDGES} - free
    return "".join(edge for edge in EDGES if edge in fixed or edge in sampling.fixed_edges)
