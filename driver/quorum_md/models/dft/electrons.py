"""The electronic occupations and entropy of a DFT calculation, as its output states them.

With Fermi–Dirac occupations at the temperature of the ions, the energy of DFT is the free energy
of the electrons: N. D. Mermin, Phys. Rev. 137, A1441 (1965), doi:10.1103/PhysRev.137.A1441.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ...base.text import lines_of
from ...structures.dft_steps import SETTINGS_KEY, format_of_file, parse_settings, settings_in
from ...units import BOLTZMANN_EV_K, HARTREE_EV
from .inputs import MOMENTS
from .reference import FERROMAGNETS

# Keys in `info` of a result. A code whose output is not read here may state both itself.
FERMI_DIRAC_WIDTH = "fermi_dirac_eV"
ENTROPY = "electronic_entropy_eV"  # TS of the whole cell
SPIN = "dft_spin"  # True if a cell with Fe, Co or Ni had spin, or initial moments of 0
RECORDED_KEYS = (SETTINGS_KEY, FERMI_DIRAC_WIDTH, ENTROPY, SPIN)

FERMI_DIRAC = "Fermi–Dirac"
GAUSSIAN = "Gaussian"
FIXED = "fixed"
# the names under which `SETTINGS_KEY` has the width of a smearing
WIDTH_SETTINGS = ("the smearing", "the smearing in K", "the width of the smearing", "SIGMA")

_RYDBERG_EV = HARTREE_EV / 2
_NAMES = {
    "fermi": FERMI_DIRAC,
    "gauss": GAUSSIAN,
    "methfessel": "Methfessel–Paxton",
    "marzari": "Marzari–Vanderbilt",
}
_NAMES_IN_VASP = {"-1": "fermi", "0": "gauss", "1": "methfessel", "2": "methfessel"}
# the pattern of −TS in each format, and its unit in eV
_ENTROPY_PATTERNS = {
    "espresso-out": (r"smearing contrib\. \(-TS\) += +(-?\d+\.\d+)", _RYDBERG_EV),
    "vasp-out": (r"EENTRO = +(-?\d+\.\d+)", 1.0),
    "cp2k": (r"Electronic entropic energy: +(-?\d+\.\d+)", HARTREE_EV),
}
_ENERGIES_OF_AIMS = r"Total energy uncorrected *: *(\S+) eV[\s\S]*?free energy *: *(\S+) eV"
# TS over g σ², for a density of states g that is constant across the width σ
_ENTROPY_FACTORS = {FERMI_DIRAC: math.pi**2 / 3, GAUSSIAN: 0.5}
# in the outputs of VASP, Quantum ESPRESSO, CP2K and FHI-aims
_HAS_SPIN = re.compile(
    r"ISPIN(?: +=|\">) *2|LNONCOLLINEAR(?: +=|\">) *T|total magnetization +=|Spin unrestricted"
    r"|Spin treatment: Spin density"
)
_INSULATOR_EV = 1e-6  # largest TS per atom if no state is near the Fermi level


class Smearing(NamedTuple):
    """A kind of occupations and its width."""

    kind: str
    width_eV: float
    rounding_eV: float = 0.001  # of the width in the output

    def is_thermal(self, kT_eV: float) -> bool:
        """Return whether these are the occupations of electrons at the thermal energy `kT_eV`."""
        tolerance_eV = max(self.rounding_eV, 0.005 * kT_eV)
        return self.kind == FERMI_DIRAC and abs(self.width_eV - kT_eV) <= tolerance_eV

    def __str__(self) -> str:
        if self.kind == FIXED:
            return "fixed occupations"
        return f"{self.kind} smearing of {self.width_eV:.3g} eV"


def record_output(result: Atoms, output: Path | None) -> None:
    """Put the settings, spin and electronic entropy of a calculation into `info` of its result.

    Args:
        result: the structure with `energy` and `free_energy` as its calculator gave them.
        output: the code's own output, or None if there is none in a known format.
    """
    results = result.calc.results if result.calc else {}
    # codes extrapolate `energy` to zero width, which adds half of TS
    entropy_eV = 2 * (results.get("energy", math.nan) - results.get("free_energy", math.nan))
    has_spin = result.has(MOMENTS) or any(np.any(results.get(x, 0)) for x in ("magmoms", "magmom"))
    if output is not None:
        kind = format_of_file(output) or "gpaw"
        text = "".join(lines_of(output, "an output of DFT")).replace("\u00a0", " ")
        result.info[SETTINGS_KEY] = settings_in(text, kind)
        has_spin = has_spin or bool(_HAS_SPIN.search(text))
        if kind in _ENTROPY_PATTERNS:
            pattern, unit_eV = _ENTROPY_PATTERNS[kind]
            values = re.findall(pattern, text)
            entropy_eV = -float(values[-1]) * unit_eV if values else math.nan
        elif kind == "aims-output":  # ASE gives its free energy as `energy` too
            pairs = re.findall(_ENERGIES_OF_AIMS, text)
            entropy_eV = float(pairs[-1][0]) - float(pairs[-1][1]) if pairs else math.nan
    if has_spin and {*result.symbols} & {*FERROMAGNETS}:
        result.info[SPIN] = True
    if read_smearing(result) and math.isfinite(entropy_eV):
        result.info.setdefault(ENTROPY, float(entropy_eV))


def remove_misread(result: Atoms) -> bool:
    """Remove from a stored result what 0.4.0 may have misread; return whether there was any."""
    settings = parse_settings(result)
    if settings.get("the code") == "FHI-aims" and not result.info.get(ENTROPY):
        result.info.pop(ENTROPY, None)
        return True
    if settings.get("the code") == "GPAW" and "the functional" not in settings:
        result.info[SETTINGS_KEY] = re.sub(r"; the cutoff[^;]*", "", result.info[SETTINGS_KEY])
        return True
    return False


def read_smearing(result: Atoms) -> Smearing | None:
    """Return the smearing that `info` of a result states, or None."""
    smearing = _parse_smearing(parse_settings(result))
    if smearing is None and FERMI_DIRAC_WIDTH in result.info:
        return Smearing(FERMI_DIRAC, float(result.info[FERMI_DIRAC_WIDTH]))
    return smearing


def _parse_smearing(settings: Mapping[str, str]) -> Smearing | None:
    if "ISMEAR" in settings:
        kind = _NAMES.get(_NAMES_IN_VASP.get(settings["ISMEAR"], ""))
        if kind and "SIGMA" in settings:
            return Smearing(kind, float(settings["SIGMA"]))
        if kind and "the width of the smearing" in settings:  # an OUTCAR has two decimals
            return Smearing(kind, float(settings["the width of the smearing"]), 0.0051)
        return None
    if "the smearing in K" in settings:
        return Smearing(FERMI_DIRAC, BOLTZMANN_EV_K * float(settings["the smearing in K"]))
    text = settings.get("the smearing", "").lower()
    kind = next((name for word, name in _NAMES.items() if word in text), None)
    width = re.search(r"width\D*(\d+\.?\d*(?:e[-+]?\d+)?)", text)
    if kind and width:
        return Smearing(kind, float(width[1]) * (_RYDBERG_EV if "(ry)" in text else 1.0))
    if not text and settings.get("the code") == "Quantum ESPRESSO":
        return Smearing(FIXED, 0.0)
    return None


def has_thermal_electrons(result: Atoms, kT_eV: float) -> bool:
    """Return whether a result has the electronic free energy at `kT_eV`, and states its entropy."""
    smearing = read_smearing(result)
    return smearing is not None and smearing.is_thermal(kT_eV) and ENTROPY in result.info


def estimate_missing_eV(result: Atoms, kT_eV: float) -> float:
    """Estimate the electronic free energy per atom at `kT_eV`, minus that which a result has.

    This is the Sommerfeld expansion, with the density of states from the entropy of the smearing.
    Returns NaN if the smearing does not tell that density.
    """
    smearing = read_smearing(result)
    if smearing is None:
        return math.nan
    entropy_eV = float(result.info.get(ENTROPY, math.nan)) / len(result)
    is_insulator = smearing.kind == FIXED or abs(entropy_eV) < _INSULATOR_EV
    if is_insulator or has_thermal_electrons(result, kT_eV):
        return 0.0
    if smearing.kind not in _ENTROPY_FACTORS or not smearing.width_eV:  # an OUTCAR may round to 0
        return math.nan
    states_per_eV = entropy_eV / (_ENTROPY_FACTORS[smearing.kind] * smearing.width_eV**2)
    return sommerfeld_free_energy_eV(states_per_eV, kT_eV) + entropy_eV / 2


def sommerfeld_free_energy_eV(states_per_eV: float, kT_eV: float) -> float:
    """Return the thermal free energy of electrons with a constant density of states."""
    return -(math.pi**2) / 6 * states_per_eV * kT_eV**2
