"""The origin of a result: which committee and which runs it is of."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..base.reasons import Kind, Reason
from ..errors import QuorumError
from ..migrations.pickles import Restorable


@dataclass(frozen=True)
class Origin(Restorable):
    """Name, unit and sources of a result. Whatever is unknown is empty."""

    name: str = ""
    unit: str = ""  # a symbol, such as "Å³"
    models: Mapping[str, str] = field(default_factory=dict)  # model files by their SHA-256
    potentials: tuple[str, ...] = ()  # names of the members, if these have any
    runs: tuple[str, ...] = ()  # digests of the runs; results that share one are correlated
    parts: tuple[str, ...] = ()  # names of its numbers, if it has several
    axes: tuple[Mapping[str, Any], ...] = ()  # fields of an `observables.Axis` for each dimension
    own_committee: bool = False  # its observable has a committee beside that of the potential

    def sources(self) -> dict[str, Any]:
        """Return the model files, the members' names and the digests of the runs, for JSON."""
        return {"models": dict(self.models), "potentials": self.potentials, "runs": self.runs}

    @property
    def names_committee(self) -> bool:
        """True if the committee is known by its files or by the names of its members."""
        return bool(self.models or self.potentials)


def joined_origin(origins: Sequence[Origin], name: str, unit: str) -> Origin:
    """Return the origin of a result that combines several results of one committee.

    The model files and runs of all `origins` are merged; `name` and `unit` label the new result.
    """
    models = {digest: file for origin in origins for digest, file in origin.models.items()}
    potentials = next((origin.potentials for origin in origins if origin.potentials), ())
    runs = tuple(dict.fromkeys(run for origin in origins for run in origin.runs))
    return Origin(name, unit, models, potentials, runs)


def check_same_committee(first: Origin, second: Origin, sizes: tuple[int, int]) -> None:
    """Raise `QuorumError` unless member k is the same potential in two results.

    Results without a committee pass, even if they come from different potentials.

    Args:
        sizes: numbers of members of the two results; 0 without a committee.
    """
    if sizes[0] != sizes[1]:
        found = [f"{n} members" if n else "no committee" for n in sizes]
    elif not sizes[0]:
        return
    elif first.models and second.models and _digests(first) != _digests(second):
        found = [
            ", ".join(f"{file} ({digest[:8]})" for digest, file in origin.models.items())
            for origin in (first, second)
        ]
    elif first.potentials and second.potentials and first.potentials != second.potentials:
        found = [", ".join(origin.potentials) for origin in (first, second)]
    elif first.names_committee and second.names_committee and not _comparable(first, second):
        found = [", ".join(x.potentials or x.models.values()) for x in (first, second)]
    else:
        return
    raise QuorumError(
        f"{first.name or 'a result'} has {found[0]}, but {second.name or 'another'} has "
        f"{found[1]}; expected one committee, whose members are paired: run both with it"
    )


def other_potentials(first: Origin, second: Origin) -> Reason | None:
    """Return a reason if two results without a committee name different potentials, else None."""
    if first.potentials == second.potentials and _digests(first) == _digests(second):
        return None
    names = [", ".join(x.potentials or x.models.values()) or "unnamed" for x in (first, second)]
    return Reason(
        Kind.OTHER_POTENTIAL,
        f"the terms are of different potentials ({names[0]}; {names[1]}), whose zeros of energy "
        "differ too: that is right only for a comparison of the two",
    )


def _digests(origin: Origin) -> set[str]:
    """Return the digests of the model files, cut to the length that `quorum pin` stores."""
    return {digest[:16] for digest in origin.models}


def _comparable(first: Origin, second: Origin) -> bool:
    """Return whether both committees are known by their files, or both by their members' names."""
    return bool((first.models and second.models) or (first.potentials and second.potentials))
