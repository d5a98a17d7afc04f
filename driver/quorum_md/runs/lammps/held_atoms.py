"""The atoms that a LAMMPS run holds, and what that does to its temperatures.

A global thermostat gives ½kT to each degree of freedom that its compute counts. If some of these
cannot move, the others get their share.
"""

from __future__ import annotations

import math
import re
from dataclasses import replace
from functools import reduce
from operator import or_
from typing import NamedTuple

from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...units import LAMMPS_UNITS, thermal_energy_eV
from ..conditions import Trait
from ..displacements import MOST_OF_BULK_A3
from ..momenta import FREE, UNKNOWN, Momenta, measure_momenta
from ..run import Run
from .fix_styles import UNKNOWN_STYLE, Role
from .script import Fix, Script, number_of
from .thermo_names import DRIVING

_GLOBAL_THERMOSTAT = re.compile(r"(nvt|npt)(/cauchy)?$|temp/csvr")
_HOTTER_DOUBTFUL = 1.01
_HOTTER_INVALID = 1.1


class _DegreesOfFreedom(NamedTuple):
    """The degrees of freedom of the atoms of a compute temp."""

    total: float
    subtracted: float
    held: tuple[float, float]  # at least and at most
    has_all_held: bool  # some atoms are held, and the compute has all of them


def add_held_atoms(run: Run, script: Script) -> Run:
    """Account for atoms that are held fixed; return the run unchanged if there are none.

    The run gets the trait `HELD_ATOMS`, the doubts of `judge_thermostats`, and the fraction of the
    degrees of freedom in the printed temperature that move.
    """
    every = _count(script, "", "all")
    if every is None or not every.held[1]:
        return run
    printed = _count(script, script.thermometers.get("", "thermo_temp"), "all") or every
    moving_part = 1 - printed.held[1] / printed.total if 0 < printed.total < math.inf else 0.0
    doubts = (*run.doubts, *judge_thermostats(script))
    traits = run.traits | {Trait.HELD_ATOMS}
    return replace(run, doubts=doubts, traits=traits, moving_part=moving_part)


def judge_thermostats(script: Script) -> list[Reason]:
    """Return a reason for each global thermostat that counts fixed atoms and overheats the rest."""
    reasons = []
    for fix in (x for x in script.fixes.values() if _GLOBAL_THERMOSTAT.match(x.style)):
        compute = script.thermometers.get(fix.identity, f"{fix.identity}_temp")
        count = _count(script, compute, "all" if fix.style.startswith("npt") else fix.group)
        if count is None:
            continue
        ratio = (count.total - count.subtracted) / max(count.total - count.held[0], 1)
        # a restart file does not show the sizes of its groups
        is_unknown = count.has_all_held and count.held[1] >= count.total and not count.held[0]
        if ratio > _HOTTER_DOUBTFUL or (is_unknown and compute not in script.extra_dof):
            excess = "" if is_unknown else f"{100 * (ratio - 1):.0f} % "
            fact = f"{fix.name} counts held atoms, so the others are {excess}too hot if those rest"
            advice = (
                "apply it to the group of the others, or add `compute moving GROUP temp` and "
                f"`fix_modify {fix.identity} temp moving`"
            )
            reason = Reason(Kind.WRONG_ENSEMBLE, fact, advice)
            reasons.append(reason.but(level="invalid") if ratio > _HOTTER_INVALID else reason)
    return reasons


def measure_heating_by_rotation(fix: Fix, script: Script) -> float:
    """Return the fraction by which a thermostat overheats atoms that cannot rotate as a whole.

    It is 0 if they can, or if the fraction is small. A global thermostat only scales the angular
    momentum, so that of a free cluster stays 0.
    """
    fixes = script.fixes.values()
    has_torque = any(x.is_bias or x.has_role(Role.FRICTION) for x in fixes)
    is_stopped = any(x.style == "momentum" and "angular" in x.args for x in fixes)
    if not (_GLOBAL_THERMOSTAT.match(fix.style) and (script.lacks_rotation or is_stopped)):
        return 0.0
    if fix.group not in script.groups.sets or has_held_atoms(script):
        return 0.0
    n_atoms = script.groups.bound([script.groups.sets[fix.group]])[1]
    volume_A3 = math.prod(row[k] for k, row in enumerate(script.cell_A))
    is_cluster = script.is_isolated or volume_A3 > MOST_OF_BULK_A3 * n_atoms
    if not (is_stopped or (is_cluster and not has_torque)):
        return 0.0
    n_degrees = 3 * n_atoms
    compute = script.thermometers.get(fix.identity, f"{fix.identity}_temp")
    if not 6 < n_degrees < math.inf or script.computes.get(compute, ("",))[0] == "temp/rotate":
        return 0.0
    ratio = (n_degrees - script.extra_dof.get(compute, 3)) / (n_degrees - 6)
    return ratio - 1 if ratio > _HOTTER_DOUBTFUL else 0.0


def has_held_atoms(script: Script) -> bool:
    """Return whether some atoms may be held fixed, along at least one axis."""
    every = _count(script, "", "all")
    return bool(every and every.held[1])


def is_integrated(holding: Fix, group: str, script: Script) -> bool:
    """Return whether an integrator is known to move atoms whose force the fix `holding` removes.

    Only atoms in the LAMMPS group named `group` count.
    """
    moved = [x.group for x in script.fixes.values() if x.has_role(Role.INTEGRATOR)]
    names = [holding.group, group, *moved]
    groups = script.groups.add_unknown(names)
    if not {*names} <= groups.sets.keys():
        return False
    own = groups.sets[holding.group]
    common = own & groups.sets[group] & reduce(or_, (groups.sets[x] for x in moved), 0)
    fewest, most = groups.bound([common])
    return fewest > 0.5 or (common == own and most > 0.5)


def find_held_axes(fix: Fix) -> list[int]:
    """Return the axes (0 to 2) along which a fix removes the force.

    For `planeforce` and `lineforce`, only the number of axes is meaningful.
    """
    if fix.style == "setforce":
        return [axis for axis, word in enumerate(fix.args[:3]) if number_of(word, {}) == 0]
    return {"freeze": [0, 1, 2], "planeforce": [2], "lineforce": [1, 2]}.get(fix.style, [])


def _count(script: Script, compute: str, default_group: str) -> _DegreesOfFreedom | None:
    """Count the degrees of freedom that a temperature compute covers, and how many are fixed.

    `compute` is its ID, or "" for a plain temperature. `default_group` is its group if the log does
    not define it. The result is None if the group all is integrated and no fix holds atoms, or if
    the commands do not tell, as in two dimensions or for an unusual style of compute.
    """
    fixes = script.fixes.values()
    moved = [x.group for x in fixes if x.has_role(Role.INTEGRATOR)] or ["all"]
    holding = [x for x in fixes if find_held_axes(x)]
    style, *flags = script.computes.get(compute, ("temp",))
    is_plane = any(x.style == "enforce2d" for x in fixes)
    is_plain = style in ("temp", "temp/com", "temp/partial") and not is_plane
    if not is_plain or ("all" in moved and not holding):
        return None
    group = script.compute_groups.get(compute, default_group)
    # the atoms of a region are a selection of unknown size
    regions = [f"region of {x.name}" if "region" in x.args else "all" for x in holding]
    names = [group, *moved, *regions, *(x.group for x in holding)]
    groups = script.groups.add_unknown(names)
    sets = groups.sets
    if not {*names} <= sets.keys():
        return None
    resting = sets["all"]
    for name in moved:
        resting &= ~sets[name]
    held = {axis: resting for axis in range(3) if flags[axis : axis + 1] != ["0"]}
    for fix, region in zip(holding, regions, strict=True):
        for axis in held.keys() & find_held_axes(fix):
            held[axis] |= sets[fix.group] & sets[region]
    counted = [x & sets[group] for x in held.values()]
    return _DegreesOfFreedom(
        len(held) * groups.bound([sets[group]])[1],
        len(held) / 3 * script.extra_dof.get(compute, 3),
        groups.bound(counted),
        bool(holding) and any(counted) and counted == [*held.values()],
    )


# --------------------------------------------------------------------------------------------------
# Count the degrees of freedom of a LAMMPS run, for the heat capacity of its momenta.


def add_momenta(run: Run, script: Script) -> Run:
    """Set the kinetic part of the heat capacity, `Run.momenta`, from the degrees of freedom.

    The run is returned unchanged if it has no momenta, or if the log echoes no fixes.
    """
    if not script.fixes or not run.sampling.has_momenta:
        return run
    return replace(run, momenta=_count_momenta(run, script))


def _count_momenta(run: Run, script: Script) -> Momenta:
    """Return the heat capacity of the momenta per atom, allowing for fixed atoms and constraints.

    It is counted from the degrees of freedom where possible, and otherwise estimated from the
    kinetic energy. The result is `UNKNOWN` if neither works, or if the particles can rotate.
    """
    styles = [fix.style for fix in script.fixes.values()]
    if any(fix.has_role(Role.SHAPED) for fix in script.fixes.values()):
        return UNKNOWN
    # an unknown fix may be a constraint, which the kinetic energy would show
    is_constrained = any(
        fix.has_role(Role.CONSTRAINT) or fix.row is UNKNOWN_STYLE for fix in script.fixes.values()
    )
    every = _count(script, "", "all")
    fewest_held, most_held = map(float, every.held if every else (0, 0))
    if not (is_constrained or most_held):
        return FREE
    if not run.n_atoms:
        return UNKNOWN
    is_held_known = most_held - fewest_held < 0.5
    if is_held_known and not is_constrained:
        return Momenta(FREE.capacity_kB - most_held / (2 * run.n_atoms))
    compute = script.thermometers.get("", "thermo_temp")
    kinetic_eV = _find_kinetic_eV(run, script)
    if kinetic_eV is None or not _has_all_moving(script, compute):
        return UNKNOWN
    measured = measure_momenta(kinetic_eV / run.kT_eV, run.n_atoms)
    temperature = run.table.get(run.roles.temperature)
    if measured is UNKNOWN or not (is_held_known and temperature and temperature.values.mean() > 0):
        return measured
    # LAMMPS has subtracted the constraints and the centre of mass, but not the held atoms
    n_degrees = 2 * kinetic_eV.mean() / thermal_energy_eV(temperature.values.mean())
    n_degrees += script.extra_dof.get(compute, 2 if "enforce2d" in styles else 3)
    if printed := _count(script, compute, "all"):
        n_degrees -= printed.held[1]
    counted = Momenta(round(n_degrees) / (2 * run.n_atoms))
    # an atom that is both held and constrained was subtracted twice
    return counted if measured.agrees_with(counted, run.n_atoms) else measured


def _has_all_moving(script: Script, compute: str) -> bool:
    """Return whether the temperature compute with the ID `compute` covers all atoms that move."""
    if script.computes.get(compute, ("temp",))[0] not in ("temp", "temp/com"):
        return False
    if script.compute_groups.get(compute, "all") == "all":
        return True
    own, every = (_count(script, name, "all") for name in (compute, ""))
    return bool(own and every and own.total - own.held[1] > every.total - every.held[0] - 0.5)


def _find_kinetic_eV(run: Run, script: Script) -> Array | None:
    """Return the kinetic energy of each frame, from KinEng or TotEng minus PotEng, or else None."""
    table = run.table
    if (column := table.get("ke")) and script.units in LAMMPS_UNITS:
        return script.factors.energy_eV * column.values  # `quorum remd` records it without a unit
    # a PotEng that is made of E_pair and E_mol lacks the energy of fixes
    is_whole = not (table.has("E_mol") and any(x.in_energy for x in script.fixes.values()))
    if is_whole and table.has("TotEng") and table.has(DRIVING):
        return table.energy_eV("TotEng") - table.energy_eV(DRIVING)
    return None
