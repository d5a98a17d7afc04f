"""The corrections from a surrogate to the potential, as link.json has them beside a bulk run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import NamedTuple

import numpy as np

from ..averages.free_energy import FreeEnergies, shifts_with_errors
from ..base.arrays import Array
from ..base.files import Format, write_json
from ..base.reasons import Kind, Reason
from ..base.run_file import from_table
from .bulk import Bulk, Mean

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
        """Read link.json from the folder of a bulk run; return None if there is no such file."""
        path = Path(folder, LINK)
        if not path.exists():
            return None
        return from_table(str(path), cls, _FORMAT.read(path, "remove it, and run again"))

    def write(self, folder: Path) -> None:
        """Write link.json into the folder of a bulk run."""
        write_json(folder / LINK, _FORMAT.stamped(asdict(self)))

    @property
    def shifts(self) -> FreeEnergies:
        """The free energies of the members minus that of their mean, with their distances ε."""
        members_eV = np.array(self.members_eV)
        found = shifts_with_errors(members_eV, np.full(len(members_eV), self.member_error_eV))
        return replace(found, distances=np.array(self.distances), has_limit=True)


class Correction(NamedTuple):
    """The potential minus its surrogate, per atom: in Δμ, and in the changes on melting."""

    delta_mu_eV: Mean
    enthalpy_eV: Mean
    volume_A3: Mean
    members: list[tuple[FreeEnergies, float]]  # of each phase with its share; empty without any


def sum_links(
    phases: Sequence[tuple[Bulk, float]], temperature_K: float
) -> tuple[Correction | None, list[Reason]]:
    """Combine the corrections of the bulk phases from the surrogate to the potential.

    Args:
        phases: each bulk run with its coefficient in Δμ = μ_solid − μ_liquid.
        temperature_K: the temperature of these runs, for the messages.

    Returns:
        The correction, which is None if a link is missing, and the reasons to doubt the result.
    """
    found = [BulkLink.read(phase.job.folder) for phase, _ in phases]
    reasons = []
    for (phase, _), link in zip(phases, found, strict=True):
        if link and link.fault:
            fact = f"the link of {phase.job.name} to the potential fails: {link.fault}"
            advice = "leave out surrogate, and give another folder in [output]"
            reasons.append(Reason(Kind.OTHER_POTENTIAL, fact, advice))
    links = [link for link in found if link and link.is_measured]
    if not phases or len(links) < len(phases):
        fact = f"{temperature_K:g} K: Δμ is that of the surrogate, as a link is missing"
        advice = "let the run end, and give three melts or a goal for a liquidus"
        return None, [*reasons, Reason(Kind.OTHER_POTENTIAL, fact, advice, "invalid")]
    shares = np.array([share for _, share in phases])
    volumes_A3 = np.array([phase.volume_A3.value for phase, _ in phases])
    correction = Correction(
        _add_up([(x.free_energy_eV, x.free_energy_error_eV) for x in links], shares),
        _add_up([(x.enthalpy_eV, x.enthalpy_error_eV) for x in links], -shares),
        _add_up([(x.volume_ratio - 1, x.volume_ratio_error) for x in links], -shares * volumes_A3),
        [(x.shifts, share) for x, (_, share) in zip(links, phases, strict=True) if x.members_eV],
    )
    return correction, reasons


def _add_up(terms: Sequence[tuple[float, float]], factors: Array) -> Mean:
    """Return the sum of independent (value, error) `terms` times `factors`, with its error."""
    values, errors = np.transpose(terms)
    return Mean(float(factors @ values), float(np.linalg.norm(factors * errors)))
