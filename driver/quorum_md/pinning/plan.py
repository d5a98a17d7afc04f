"""The temperatures and lengths that a run with a goal has chosen so far, as goal.json has them."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from pathlib import Path

from ..base.files import Format, write_json
from ..base.run_file import from_table

PLAN = "goal.json"
_FORMAT = Format("quorum-md pin goal", 1)
_BESIDE = 0.04  # distance in x of the bulk melts that give the tangent at a melt


@dataclass
class MeltPlan:
    """The search for the temperature at which the crystal melts in one melt."""

    fraction: float | None = None  # of the first element; None: as in the crystal
    temperatures_K: tuple[float, ...] = ()  # in the order of the search
    steps: tuple[int, ...] = ()  # of the pinned runs at each
    ending: str = ""  # why the search has ended short of its goal

    @property
    def bulk_fractions(self) -> tuple[float | None, ...]:
        """The compositions of the bulk melts to run: its own, and two nearby for the tangent.

        The melt with the crystal's composition needs no tangent, and has only None.
        """
        if self.fraction is None:
            return (None,)
        middle = min(max(self.fraction, _BESIDE), 1 - _BESIDE)
        if middle != self.fraction:
            step = _BESIDE if middle > self.fraction else -_BESIDE
            return self.fraction, *(round(self.fraction + k * step, 3) for k in (1, 2))
        return self.fraction, *(round(self.fraction + k * _BESIDE, 3) for k in (-1, 1))


@dataclass
class Plan:
    """The melts that have begun, and the error in K that they are to reach; 0 for the default."""

    melts: list[MeltPlan] = field(default_factory=list)
    error_K: float = 0.0

    @classmethod
    def read(cls, folder: Path) -> Plan:
        """Return the plan of an output folder, which is empty if it has none."""
        path = folder / PLAN
        if not path.exists():
            return cls()
        content = _FORMAT.read(path, "put it back from a copy, or give another folder in [output]")
        melts = [
            from_table(str(path), MeltPlan, {key: x for key, x in melt.items() if x is not None})
            for melt in content.get("melts", ())
        ]
        return cls(melts, content.get("error_K", 0.0))

    def write(self, folder: Path) -> None:
        """Write the plan to goal.json in an output folder."""
        write_json(folder / PLAN, _FORMAT.stamped(asdict(self)))

    def find(self, fraction: float | None) -> MeltPlan | None:
        """Return the plan of the melt with this `MeltPlan.fraction`; None if it has not begun."""
        return next((melt for melt in self.melts if melt.fraction == fraction), None)
