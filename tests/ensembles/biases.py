"""Inputs of PLUMED, in the units of a combination, and the options that remove their biases."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from .table import Combination

LMP_WITH_PLUMED = "QUORUM_TESTS_LMP_PLUMED"  # the variable with the path of such a LAMMPS
ENERGY_SLOPE = 0.08  # of the bias on ENERGY, which then samples a lower temperature
NEEDS_KERNEL = ("metad", "walkers", "moving")
# the first line of an input, and the numbers of its units in an eV and in an Å
_UNITS = {
    "ev": ("UNITS LENGTH=A ENERGY=eV", 1.0, 1.0),
    "kj/mol": ("", 96.48533212, 0.1),
    "kcal/mol": ("UNITS LENGTH=A ENERGY=kcal/mol", 23.06054783, 1.0),
}
_COLUMNS = {
    "metad": "bias.rbias",
    "walkers": "bias.rbias",
    "colvar": "bias.bias",
    "energy": "bias.bias",
    "moving": "bias.bias",
}


def write_plumed_input(
    combination: Combination,
    *,
    atoms: str,
    restraint: tuple[float, float],
    pace: int,
    stride: int,
    n_steps: int,
    middle_A: float,
    suffix: str = "",
) -> str:
    """Return an input that biases the distance of two atoms, which is about `middle_A`.

    `restraint` is a length in Å and a stiffness in eV/Å². `suffix` ends the names of the outputs.
    """
    units, eV, A = _UNITS[combination.bias_unit]
    at, kappa = restraint[0] * A, restraint[1] * eV / A**2
    growth = f"PACE={pace} SIGMA={0.1 * A:g} TEMP={combination.temperature}"
    grid = f"GRID_MIN={(middle_A - 1.7) * A:g} GRID_MAX={(middle_A + 1.7) * A:g} GRID_BIN=170"
    metad = f"METAD ARG=d {growth} HEIGHT={0.003 * eV:g} BIASFACTOR=3 {grid} CALC_RCT"
    actions = {
        "metad": f"{metad} FILE=HILLS{suffix}",
        "walkers": f"{metad} WALKERS_N=2 WALKERS_ID={suffix[1:]} WALKERS_DIR=. "
        f"WALKERS_RSTRIDE={pace}",
        "energy": f"RESTRAINT ARG=e AT=0 SLOPE={ENERGY_SLOPE}",
        "moving": f"MOVINGRESTRAINT ARG=d STEP0=0 AT0={1.2 * A:g} KAPPA0={4 * kappa:.8g} "
        f"STEP1={n_steps} AT1={at:g}",
    }
    action = actions.get(combination.bias, f"RESTRAINT ARG=d AT={at:g} KAPPA={kappa:.8g}")
    energy, printed = ("e: ENERGY\n", "d,e") if combination.bias_script == "early" else ("", "d")
    return (
        f"{units}\nd: DISTANCE ATOMS={atoms}\n{energy}bias: {action}\n"
        f"PRINT ARG={printed},bias.* STRIDE={stride} FILE=COLVAR{suffix}\n"
    )


def spoil_files(combination: Combination, folder: Path) -> None:
    """Make the mistakes that concern the files of PLUMED after a run."""
    if combination.mistake == "lost-input":
        for path in folder.glob("plumed*.dat"):
            path.unlink()
    if combination.mistake == "chosen-rows":  # as by UPDATE_IF
        lines = (folder / "COLVAR").read_text().splitlines(keepends=True)
        distances = [float(line.split()[1]) for line in lines if line[0] != "#"]
        least = np.quantile(distances, 0.25)
        kept = (line for line in lines if line[0] == "#" or float(line.split()[1]) > least)
        (folder / "COLVAR").write_text("".join(kept))


def list_colvar_options(combination: Combination, suffix: str = "") -> list[str]:
    """Return the options that remove a bias by COLVAR; none if it is not removed in this way."""
    if combination.bias not in _COLUMNS or combination.mistake == "bias-stays":
        return []
    words, unit = ["--bias", f"COLVAR{suffix}:{_COLUMNS[combination.bias]}"], combination.bias_unit
    if combination.mistake == "wrong-bias-unit":
        return [*words, "--bias-unit", "kcal/mol" if unit == "kj/mol" else "kj/mol"]
    is_given = combination.options == "redundant" or combination.mistake == "lost-input"
    return [*words, "--bias-unit", unit] if is_given else words
