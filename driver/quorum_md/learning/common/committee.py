"""The settings of a committee for melts, and the limits within which it is trusted."""

from __future__ import annotations

from dataclasses import dataclass, replace

from ...base.reasons import Kind
from ...units import thermal_energy_eV

# `config_type` of the structures: the phases, a melt with a random density, and the last frame
# of a run that has left what the committee knows
CRYSTAL, MELT, STRAINED_MELT, HALTED = "crystal", "melt", "strained_melt", "halted"
KNOWN = 0.1  # largest relative model error of a temperature at which further data are made
OF_COMMITTEE = (Kind.RUN_FAILS, Kind.BOILS, Kind.COLLAPSES)  # changes that more data prevent
_SPREAD_OF_CRYSTAL, _SPREAD_OF_MELT = 0.15, 1.0  # allowed in short runs, in kT per atom
# With the sizes of `quorum fit`, a network learns the energies of a few melts by heart, and is
# twice as far off for other melts.
MELT_SIZES, MELT_ENERGY_WEIGHT = {"n_hidden": 32}, 20.0


@dataclass(frozen=True)
class Conditions:
    """State of a run, and the limit of what the committee knows."""

    temperature_K: float
    pressure_GPa: float
    spread_eV: float  # largest standard deviation of the members' energies, per atom
    n_members: int


def lenient(state: Conditions, kind: str) -> Conditions:
    """The state for a run that only makes a structure. Its spread may be a part of kT, however
    small that of the data is: else a committee that knows cold crystals would end it at once."""
    part = _SPREAD_OF_CRYSTAL if kind == CRYSTAL else _SPREAD_OF_MELT
    least_eV = part * thermal_energy_eV(state.temperature_K)
    return replace(state, spread_eV=max(state.spread_eV, least_eV))
