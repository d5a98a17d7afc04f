"""Compare the thermostats, barostats and moves that LAMMPS has been given with their states."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import pairwise

from .._messages.reasons import Kind, Reason
from .._physics.exchange_condition import EDGES
from ..runs.lammps._barostats import list_pressures
from ..runs.lammps._fix_styles import Role
from ..runs.lammps.script import _ON, Fix, Script

_ROUNDING = 1e-5  # relative; a formula in a command may have only six digits


def _refuse(fact: str, advice: str, level: str = "invalid") -> Reason:
    return Reason(Kind.WRONG_ENSEMBLE, fact, advice, level)


def judge_ensemble(
    script: Script, label: str, temperature_K: float, pressure_GPa: float | None, unit_GPa: float
) -> Iterator[Reason]:
    """Yield the ways in which the fixes of a state miss the ensemble that exchanges assume.

    `unit_GPa` is the unit of pressure of the script.
    """
    for fix in filter(_changes_composition, script.fixes.values()):
        yield _refuse(
            f"{fix.name} changes the composition, but exchanges know no chemical potentials",
            "take swaps that keep it, or run the temperatures one by one",
        )
    if isinstance(shared := script.one_seed, Reason):
        yield shared.but(advice=f"{shared.advice}, as $(ceil(v_seed/2))")
    problem = script.ensemble.problem
    thermostat_K = script.ensemble.temperature_K or temperature_K
    if not (problem or math.isclose(thermostat_K, temperature_K, rel_tol=_ROUNDING)):
        problem = f"the thermostat is at {thermostat_K:g} K"
    if problem:
        yield _refuse(f"{label}: {problem}", "sample a canonical ensemble at ${temperature}")
    yield from _judge_barostats(script, label, pressure_GPa, unit_GPa)


def _changes_composition(fix: Fix) -> bool:
    is_semi_grand = dict(pairwise(fix.args)).get("semi-grand") in _ON
    return fix._has_role(Role.SWAPS) and (is_semi_grand or fix.is_bias)


def _judge_barostats(
    script: Script, label: str, pressure_GPa: float | None, unit_GPa: float
) -> Iterator[Reason]:
    """Exchanges take PV for the work, which needs one pressure on all free edges, and no shear."""
    barostats = [x for x in script.fixes.values() if x._has_role(Role.BAROSTAT)]
    if pressure_GPa is None:
        for fix in barostats:
            yield _refuse(
                f"pressure_GPa is missing, but {fix.name} is a barostat",
                "give it in [state], and ${pressure} to the barostat",
            )
        return
    if not barostats:
        yield _refuse(
            f"{label} has pressure_GPa, but no barostat",
            "add one with ${pressure}, or leave the key out",
        )
    for fix in barostats:
        for component, pressure in list_pressures(fix, script).items():
            found_GPa = pressure * unit_GPa
            expected_GPa = pressure_GPa if component in EDGES else 0.0
            if not math.isclose(found_GPa, expected_GPa, rel_tol=_ROUNDING, abs_tol=1e-9):
                yield _refuse(
                    f"{label}: the barostat {fix.name} has {found_GPa:g} GPa on {component}, "
                    f"expected {expected_GPa:g} GPa",
                    "give ${pressure} to all free edges and 0 to all tilts, as exchanges know no "
                    "other stress",
                )


def judge_seeds(scripts: Sequence[Script]) -> Iterator[Reason]:
    """Yield the fixes with the same random numbers in two states, which must be independent."""
    seen: set[tuple[str, str]] = set()
    for fix in (fix for script in scripts for fix in script.fixes.values()):
        if not (seed := _find_seed(fix)):
            continue
        if (fix.identity, seed) in seen and fix._has_role(Role.SWAPS):
            fact = f"{fix.name} makes the same trials in several states"
            yield _refuse(fact, "write ${chain_seed}", "doubtful")
        elif (fix.identity, seed) in seen:
            fact = f"{fix.name} has the same noise in several states"
            yield _refuse(fact, "write ${seed}", "doubtful")
        seen.add((fix.identity, seed))


def judge_renewed_seeds(before: Script, after: Script) -> Iterator[Reason]:
    """Yield the fixes that repeat their noise at the checkpoint between two settings.

    Swaps continue their random numbers from a restart file.
    """
    for name, fix in before.fixes.items():
        seed = "" if fix._has_role(Role.SWAPS) else _find_seed(fix)
        if seed and name in after.fixes and seed == _find_seed(after.fixes[name]):
            fact = f"{fix.name} has the same noise after every checkpoint"
            yield _refuse(fact, "write ${seed}", "doubtful")


def _find_seed(fix: Fix) -> str:
    """Return the seed of a fix, or "" if it draws no random numbers."""
    place = fix._row.seed
    if fix.style == "quorum/swap":
        place = 2
    elif fix._has_langevin:
        place = fix.args.index("langevin") + 4
    elif fix.style == "press/langevin" and "temp" in fix.args:
        place = fix.args.index("temp") + 3
    return "" if place is None else "".join(fix.args[place : place + 1])
