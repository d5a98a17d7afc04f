"""The pressures that the barostats of a LAMMPS run keep, and the parts of the cell they move."""

from itertools import pairwise

from ...averages.exchange_condition import EDGES, TILTS, CellMotion
from .fix_styles import Role
from .script import ON, Fix, Script, number_of

# keywords of barostats, with the components of the cell for which they set the pressure
_COMPONENTS = {
    **{name: (name,) for name in EDGES | TILTS},
    **dict.fromkeys(("iso", "aniso", "tri"), (*EDGES,)),
}
_SCALED_WITH = {"xy": "y", "xz": "z", "yz": "z"}  # the edge that a fixed tilt follows by default


def list_pressures(fix: Fix, script: Script) -> dict[str, float]:
    """Return the target pressures of a barostat, in the unit of the log; empty for other fixes.

    The keys are the components of the cell, such as "x" or "xy". `script` supplies the variables.
    """
    pressures: dict[str, float] = {}
    for keyword, value in pairwise(fix.args if fix.has_role(Role.BAROSTAT) else ()):
        pressure = number_of(value, script.variables)
        if keyword in _COMPONENTS and pressure is not None:  # `couple xy` has no number
            pressures |= dict.fromkeys(_COMPONENTS[keyword], pressure)
            pressures |= dict.fromkeys(TILTS if keyword == "tri" else (), 0.0)
    return pressures


def describe_cell_motion(script: Script) -> CellMotion:
    """Return the ways in which the barostats of a run change its cell."""
    free: set[str] = set()
    coupled = ""
    scaled_with = {}
    for fix in (x for x in script.fixes.values() if x.has_role(Role.BAROSTAT)):
        free |= {*list_pressures(fix, script)}
        options = dict(pairwise(fix.args))
        edges = options.get("couple", "xyz" if "iso" in fix.args else "none")
        coupled = coupled if edges == "none" else edges
        if fix.has_role(Role.INTEGRATOR) and not fix.has_role(Role.CONSTRAINT):
            scaled = (x for x in TILTS if options.get(f"scale{x}", "yes") in ON)
            scaled_with = {tilt: _SCALED_WITH[tilt] for tilt in scaled}
    is_additive = any(x.style == "press/langevin" for x in script.fixes.values())
    return CellMotion(frozenset(free), coupled, scaled_with, is_additive=is_additive)
