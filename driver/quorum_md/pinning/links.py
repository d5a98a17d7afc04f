"""The corrections from a surrogate to the potential, as link.json has them beside a bulk run."""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from pathlib import Path

import numpy as np

from ..averages.free_energy import FreeEnergies, shifts_with_errors
from ..base.files import Format, write_json
from ..base.run_file import from_table

LINK = "link.json"
_FORMAT = Format("quorum-md pin link", 1)


@dataclass(frozen=True)
class BulkLink:
    """The potential less its surrogate for one bulk phase, per atom."""

    n_evaluations: int  # of the potential
    n_atoms: int  # of the box in which it was evaluated
    fault: str = ""  # the words for a failed check
    is_measured: bool = False
    free_energy_eV: float = 0.0
    free_energy_error_eV: float = 0.0
    enthalpy_eV: float = 0.0
    enthalpy_error_eV: float = 0.0
    volume_ratio: float = 1.0
    volume_ratio_error: float = 0.0
    members_eV: tuple[float, ...] = ()  # free energy of each member less that of their mean
    member_error_eV: float = 0.0
    distances: tuple[float, ...] = ()  # ε of each member

    @classmethod
    def read(cls, folder: str | Path) -> BulkLink | None:
        """Return the link in the folder of a bulk run, if it has one."""
        path = Path(folder, LINK)
        if not path.exists():
            return None
        return from_table(str(path), cls, _FORMAT.read(path, "remove it, and run again"))

    def write(self, folder: Path) -> None:
        write_json(folder / LINK, _FORMAT.stamped(asdict(self)))

    @property
    def shifts(self) -> FreeEnergies:
        """The members, whose distances are judged."""
        members_eV = np.array(self.members_eV)
        found = shifts_with_errors(members_eV, np.full(len(members_eV), self.member_error_eV))
        return replace(found, distances=np.array(self.distances), has_limit=True)
