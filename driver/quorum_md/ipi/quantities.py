"""Checks for quantities with missing or wrong units in an i-PI input.

i-PI reads a temperature of 600 without units as 2·10⁸ K. Impossible values are refused, and unusual
ones give a warning.
"""

import xml.etree.ElementTree as ET
from typing import Any

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers
from ipi.utils.depend import dstrip
from ipi.utils.io.inputs.io_json import json_parse_string
from ipi.utils.io.inputs.io_xml import xml_write
from ipi.utils.units import unit_to_user

from ..base.elements import mass_Da
from ..errors import QuorumError, warn
from ..runs.ipi.files import LIGHTEST_ATOM, missing_units, system_elements
from ..units import BOHR_A
from .model import wrong_unit
from .patches import Labelled, motions

KELVIN = float(unit_to_user("temperature", "kelvin", 1.0))  # i-PI's unit of temperature, in K
ELEMENTS = set(atomic_numbers) - {"X"}
HOT_K, HOTTEST_K = 1e5, 3e6  # limits of usual temperatures, and of possible ones at the start


def _find_lightest_mass(system: Any) -> float:
    """Return the mass of the lightest particle, in electron masses."""
    return float(np.min(dstrip(system.beads.m)))


def check_units(path: str, text: str, systems: Labelled) -> None:
    """Refuse quantities without units if atomic units are impossible; warn if they are unlikely.

    Args:
        text: content of the input *path*, XML or JSON.
        systems: its systems with their names, from `patches.parse`.
    """
    if path.endswith(".json"):
        text = xml_write(json_parse_string(text).fields[0][1], "simulation")
    doubts: dict[str, str] = {}  # sentences, each with the first system that it is about
    for (label, system), element in zip(systems, system_elements(ET.fromstring(text)), strict=True):
        where = f"{path}: [system] {label}"
        _check_masses(where, system)
        try:
            sentences = missing_units(element, _find_lightest_mass(system))
        except ValueError as error:  # times that are not positive
            raise QuorumError(f"{where}: {error}") from error
        for sentence, impossible in sentences:
            if impossible:
                raise QuorumError(f"{where}: {sentence}")
            doubts.setdefault(sentence, where)
    for sentence, where in doubts.items():
        warn(f"{where}: {sentence}, or units='atomic_unit' if it is meant")


def _check_masses(where: str, system: Any) -> None:
    """Raise `QuorumError` for atomic weights that i-PI reads as electron masses.

    Other atoms that are too light give a warning. Messages begin with *where*. Nothing is checked
    unless all atoms are named by chemical symbols.
    """
    names, masses = [str(name) for name in system.beads.names], dstrip(system.beads.m)
    if not set(names) <= ELEMENTS:
        return
    k = int(np.argmin(masses))
    text = f"{where}: [initialize] {names[k]} has {masses[k]:g} electron masses; write <masses "
    weights = np.array([mass_Da(name) for name in names])
    if (np.abs(masses - weights) < 5e-3 * weights).any():
        raise QuorumError(f"{text}units='dalton'>")
    # model systems with a temperature of 1 atomic unit may have such masses
    if masses[k] < LIGHTEST_ATOM and KELVIN * system.ensemble.temp < HOT_K:
        warn(f"{text}units='dalton'>, or units='electronmass' if that is meant")


def check_lengths(where: str, system: Any) -> None:
    """Warn, beginning with *where*, if the lengths of a start structure seem in the wrong unit."""
    names = [str(name) for name in system.beads.names]
    if system.init.queue and set(names) <= ELEMENTS:
        cell, positions = dstrip(system.cell.h).T, dstrip(system.beads.q)[0].reshape(-1, 3)
        atoms = Atoms(names, positions * BOHR_A, cell=cell * BOHR_A, pbc=True)
        if unit := wrong_unit(atoms, atoms):
            warn(unusual_lengths(where, unit))


def unusual_lengths(where: str, unit: str) -> str:
    """Word the message on wrong units of length; *unit* is the result of `wrong_unit`."""
    return (
        f"{where}: [initialize] the structure makes sense only with the {unit}; write "
        "units='angstrom' or 'atomic_unit' in <file> and <cell>"
    )


def check_momenta(where: str, system: Any) -> None:
    """Raise `QuorumError`, beginning with *where*, if the start velocities are impossibly high."""
    if (kelvin := temperature_K(system)) > HOTTEST_K and _find_lightest_mass(
        system
    ) > LIGHTEST_ATOM:
        raise QuorumError(
            f"{where}: [initialize] the atoms start at {kelvin:.2g} K; write units in <velocities>"
        )


def temperature_K(system: Any) -> float:
    """Compute the kinetic temperature of a system from the momenta of all beads."""
    squares = dstrip(system.beads.p) ** 2 / dstrip(system.beads.m3)
    return KELVIN * float(squares.mean()) / system.beads.nbeads


def describe_state(system: Any) -> str:
    """Describe the target temperature and pressure of a system, as in "300 K and 1 GPa".

    The temperature is left out unless it is above 0, and the pressure unless the mode is npt.
    """
    state = [f"{KELVIN * system.ensemble.temp:.4g} K"] if system.ensemble.temp > 0 else []
    if any(motion.enstype == "npt" for motion in motions(system.motion, "Dynamics")):
        state.append(f"{unit_to_user('pressure', 'gigapascal', system.ensemble.pext):.4g} GPa")
    return " and ".join(state)


def conditions(system: Any) -> str:
    """Describe the temperature, the pressure and the time step of a system in words."""
    dynamics = motions(system.motion, "Dynamics")
    steps = [f"{unit_to_user('time', 'femtosecond', motion.dt):.4g} fs" for motion in dynamics]
    return " in steps of ".join(filter(None, [describe_state(system), *steps[:1]]))
