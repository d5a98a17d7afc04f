"""The record of a bias that acted during a run, which every reader fills, and its stored form."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum, auto
from typing import Any

from ..base.files import Format
from ..base.plumed_words import Action
from ..migrations.pickles import Restorable
from .plumed import PlumedFacts

ENSEMBLE_BIAS = "ensemble_bias"  # i-PI's column
# fields of `Bias` that a record keeps in a separate attribute, which has a format version
_DETAILS = ("_stated_source", "inputs", "clock_fs")
_FORMAT = Format("quorum-md biases", 2)


class Source(StrEnum):
    """The code that applied a bias. Records store the values."""

    FIX = auto()  # a spring, a wall or another fix of LAMMPS
    FIX_COLVARS = auto()
    FIX_PLUMED = auto()  # it reports the energy of the step before
    FIX_QUORUM = auto()  # fix quorum/bias
    IPI = auto()  # with PLUMED, it reports the energy with the newest hill


STYLES = {
    "plumed": Source.FIX_PLUMED,
    "quorum/bias": Source.FIX_QUORUM,
    "colvars": Source.FIX_COLVARS,
}


@dataclass(frozen=True)
class Bias(Restorable):
    """A bias potential that acted during a run."""

    name: str  # name for messages
    column: str  # column of its energy, which the run may lack; "" if it reports none
    in_energies: bool  # the energies of the run contain it
    definition: str = ""  # equal for equal biases
    _stated_source: Source | None = field(default=None, compare=False)  # see `source`
    # its PLUMED inputs; the <bias> of i-PI has an entry for each force field
    inputs: tuple[PlumedFacts, ...] = field(default=(), compare=False)
    # `fix plumed` counts each step as the time step that was in force when it was defined
    clock_fs: float | None = field(default=None, compare=False)

    @property
    def source(self) -> Source:
        """The code that applied the bias. Older records and pickles state it only in the name."""
        if self._stated_source:
            return self._stated_source
        if self.column == ENSEMBLE_BIAS or self.name.startswith("PLUMED"):
            return Source.IPI
        return STYLES.get(self.name.partition("(")[2].rstrip(")"), Source.FIX)

    @property
    def may_be_plumed(self) -> bool:
        """True if the code that applied the bias can run PLUMED."""
        return self.source in (Source.FIX_PLUMED, Source.FIX_QUORUM, Source.IPI)

    @property
    def option(self) -> str:
        """The value of --bias that removes this bias; "" if it reports no energy."""
        if self.source != Source.FIX_PLUMED:
            return self.column
        names = [f"{action.label or 'LABEL'}.bias" for _, action in self.list_actions()]
        return f"COLVAR:{','.join(names) or 'LABEL.bias'}"

    def list_actions(self) -> Iterator[tuple[PlumedFacts, Action]]:
        """Yield each PLUMED input with each of its actions that applies, or may apply, a force."""
        return ((facts, action) for facts in self.inputs for action in facts.biases)


def encode_biases(biases: Sequence[Bias]) -> dict[str, str]:
    """Encode the biases of a run as JSON texts, keyed by their HDF5 attribute in a record."""
    public = [{k: v for k, v in vars(bias).items() if k not in _DETAILS} for bias in biases]
    details = [
        {"source": x.source, "inputs": [*map(vars, x.inputs)], "clock_fs": x.clock_fs}
        for x in biases
    ]
    stamped = _FORMAT.stamped({"biases": details})
    return {"biases": json.dumps(public), "bias_details": json.dumps(stamped)}


def decode_biases(attributes: Any, path: object) -> tuple[Bias, ...]:
    """Read the biases that `encode_biases` wrote; raises `QuorumError` for a newer format.

    Args:
        attributes: The HDF5 attributes of a run in a record.
        path: The record, for messages.
    """
    public = json.loads(attributes.get("biases", "[]"))
    if "bias_details" not in attributes:
        return tuple(Bias(**fields) for fields in public)
    stored = _FORMAT.check(json.loads(attributes["bias_details"]), path, "write it again")
    return tuple(
        Bias(
            **fields,
            _stated_source=Source(x["source"]),
            inputs=(*map(_decode, x["inputs"]),),
            clock_fs=x.get("clock_fs"),
        )
        for fields, x in zip(public, stored["biases"], strict=True)
    )


def _decode(fields: dict[str, Any]) -> PlumedFacts:
    """Rebuild the facts of a PLUMED input from their JSON `fields`, whose lists become tuples."""
    fields["actions"] = tuple(Action(*action) for action in fields["actions"])
    fields["labels"] = tuple(fields["labels"])
    fields["shared"] = tuple(map(tuple, fields.get("shared", ())))
    return PlumedFacts(**fields)
