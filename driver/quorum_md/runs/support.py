"""How far the readers support each fix of LAMMPS, field of i-PI and action of PLUMED.

Nothing is harmless by default. A setting that its table calls unsupported, or that no table has,
makes all averages doubtful until the user vouches for it.
"""

from collections.abc import Iterable
from enum import StrEnum, auto
from typing import NamedTuple

from ..base.reasons import Kind, Reason


class Support(StrEnum):
    """The three classes of settings."""

    UNDERSTOOD = auto()  # the readers account for its effect, or refuse the run
    HARMLESS = auto()  # it leaves the sampled distribution as it is
    UNSUPPORTED = auto()  # it may change the distribution, and the readers cannot tell how


class Entry(NamedTuple):
    """A row of a table of settings."""

    support: Support
    meaning: str  # a predicate for messages and the manual: "adds heat"


UNKNOWN = Entry(Support.UNSUPPORTED, "is not known to quorum-md")


class Unsupported(NamedTuple):
    """A setting of a run that may have changed its ensemble."""

    name: str  # the word with which --harmless vouches for it: "ttm"
    fact: str  # "fix heat (ttm) couples the atoms to hot electrons"
    remedy: str = "run without it"

    def is_among(self, names: Iterable[str]) -> bool:
        """Return whether `names` include this setting, ignoring letter case and angle brackets."""
        return self.name.lower() in {name.strip("<>").lower() for name in names}

    def make_reason(self) -> Reason:
        """Return the reason that this setting gives against every average."""
        return Reason(
            Kind.UNSUPPORTED,
            f"{self.fact}, so the run may sample another ensemble",
            f"{self.remedy}, or give --harmless {self.name} if you know that it does not",
        )


# an option of metatomic models, in LAMMPS and in i-PI
DIRECT_FORCES = Unsupported(
    "non_conservative",
    "the forces of `non_conservative` are not the gradient of the energy",
    "use them only within a multiple time step",
)
