"""T–x diagrams of every kind, from free energies in closed form by the whole workflow."""

import sys
import tempfile
from dataclasses import replace
from functools import cache
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk

from quorum_md import Diagram
from quorum_md.lammps.stability import FREEZES, MELTS
from quorum_md.phases import analyse, run
from shared_runs import share_file

sys.path.append(str(Path(__file__).parents[1] / "phases"))
import test_phases_pseudo_binary as salts
from made_up_ordered import Ordered, use_ordered
from made_up_phases import Alone, K, Model, use_in_memory, use_long_states, write


def crystal(omega_eV=0.0, first_eV=0.0, second_eV=0.0, entropy_k=0.0):
    """A regular solution, with the energies of its ends and an entropy."""

    def excess(T, P, x):
        ends_eV = (1 - x) * first_eV + x * second_eV
        return -3.5 + 0.6 * x + ends_eV + omega_eV * x * (1 - x) - entropy_k * K * T

    return Model(excess)


def melt(omega_eV, first_K, second_K):
    return replace(crystal(omega_eV, 1.1 * K * first_K, 1.1 * K * second_K, 1.1), friction_eV=3.0)


def solution(structure, low=0, high=1):
    kind = (
        'melt = "CuAg"' if structure == "melt" else f'structure = "{structure}", formula = "CuAg"'
    )
    return f"{kind}, fractions = [{low}, {high}]"


def line(formula, energy_eV=0.0, entropy_k=0.0):
    """A phase of one composition. Its cell, if it needs one, is that of `write_system`."""
    cells = {"Cu": "fcc", "Ag": "fcc", "CuAg": "cesiumchloride"}
    table = f'file = "{formula}.xyz"'
    if formula in cells:
        table = f'structure = "{cells[formula]}", formula = "{formula}"'
    return table, crystal(0.0, energy_eV, energy_eV, entropy_k)


def with_members(model, size_eV):
    return replace(model, offsets=lambda T, P, x: size_eV * np.linspace(-1, 1, 5) * x * (1 - x))


def scatter_widely(T, P, x):
    return 0.012 * np.linspace(-1, 1, 5) + 0 * x


def melts(T, P, x):
    return MELTS if T > 1600 - 1800 * x * (1 - x) else ""


def freezes(T, P, x):
    return FREEZES if T < 1100 - 1100 * x * (1 - x) else ""


def freezes_early(T, P, x):
    return FREEZES if T < 1000 else ""


# name: temperatures, and for each phase its table and its model
SYSTEMS = {
    "eutectic": (
        [800, 1450],
        {
            "fcc": (solution("fcc"), with_members(replace(crystal(0.3), change=melts), 0.0)),
            "liquid": (
                solution("melt"),
                with_members(replace(melt(0.13, 1350, 1230), change=freezes), 0.03),
            ),
        },
    ),
    "narrowed": (
        [700, 1450],
        {
            "alpha": (solution("fcc", 0, 0.2), crystal(0.27)),
            "beta": (solution("fcc", 0.8, 1), crystal(0.27)),
            "liquid": (solution("melt"), melt(0.08, 1350, 1230)),
        },
    ),
    "peritectic": (
        [700, 1700],
        {
            "bcc": (solution("bcc", 0, 0.4), crystal(0.2, 0, 0.05)),
            "fcc": (solution("fcc", 0.5, 1), crystal(0.1, 0.06, 0)),
            "liquid": (solution("melt"), melt(0.1, 1600, 900)),
        },
    ),
    "monotectic": (
        [500, 1450],
        {
            "Cu": line("Cu"),
            "Ag": line("Ag"),
            "liquid": (solution("melt"), melt(2 * K * 1300, 1275, 600)),
        },
    ),
    "eutectoid": (
        [600, 1700],
        {
            "hcp": (solution("hcp", 0, 0.15), crystal(0.0, 0, 0.3)),
            "bcc": (solution("bcc", 0, 0.5), crystal(0.0, 0.5 * K * 1150, 0.18, 0.5)),
            "Ag": line("Ag"),
            "liquid": (solution("melt"), melt(0.0, 1400, 1500)),
        },
    ),
    "lens": (
        [500, 1700],
        {
            "fcc": (solution("fcc"), crystal(2 * K * 800)),
            "liquid": (solution("melt"), melt(0.11, 1150, 1600)),
        },
    ),
    "compounds": (
        [650, 1700],
        {
            "Cu": line("Cu"),
            "Cu3Ag": line("Cu3Ag", -0.149),
            "CuAg": line("CuAg", -0.25),
            "CuAg2": line("CuAg4Cu", -0.173),
            "CuAg3": line("CuAg3", -0.145, -0.2),
            "Ag": line("Ag"),
            "liquid": (solution("melt"), melt(-0.62, 1380, 920)),
        },
    ),
    "ordered": (
        [560, 740],
        {
            "Cu": line("Cu"),
            "B2": (solution("cesiumchloride", 0.4, 0.6), Ordered(crystal(0, -0.07, -0.07).excess)),
            "Ag": line("Ag"),
            "liquid": (solution("melt"), melt(-0.14, 1000, 900)),
        },
    ),
    "frozen": (
        [700, 1400],
        {
            "Cu": line("Cu"),
            "Ag": line("Ag"),
            "liquid": (solution("melt"), replace(melt(0, 1350, 1230), change=freezes_early)),
        },
    ),
    "soft": (
        [450, 1200],
        {
            "Cu": (line("Cu")[0], with_members(crystal(), 0.0)),
            "Ag": (line("Ag")[0], with_members(crystal(), 0.0)),
            "liquid": (solution("melt"), with_members(melt(-0.1, 1100, 1000), 0.03)),
        },
    ),
    "vague": (
        [450, 1200],
        {
            "Cu": (line("Cu")[0], with_members(crystal(), 0.0)),
            "Ag": (line("Ag")[0], with_members(crystal(), 0.0)),
            "liquid": (solution("melt"), replace(melt(0.0, 1100, 1000), offsets=scatter_widely)),
        },
    ),
    "half": (
        [900, 1700],
        {
            "gamma": (solution("fcc", 0, 0.25), crystal(-0.5, 0, 0.1)),
            "CuAg": line("CuAg", -0.25),
            "liquid": (solution("melt", 0, 0.6), melt(-0.62, 1500, 920)),
        },
    ),
}
NAMES = *SYSTEMS, "salts"


def write_system(monkeypatch, folder, name):
    """Write the run file of one of the `NAMES`, let its models act, and return its path."""
    if name == "salts":
        salts.use_salts(monkeypatch, salts.make_salts(0.07))
        return salts.write(folder, salts.SALT + salts.MELT, "temperatures_K = [700, 1100]")
    kelvins, phases = SYSTEMS[name]
    for formula, lattice in (("Cu3Ag", "fcc"), ("CuAg3", "fcc"), ("CuAg4Cu", "bcc")):
        cell = bulk("Cu", lattice, 3.6, cubic=True) * (1, 1, 3 if lattice == "bcc" else 1)
        cell.symbols = formula
        cell.write(folder / f"{formula}.xyz")
    models = {phase: model for phase, (_, model) in phases.items()}
    use_long_states(monkeypatch)
    use_ordered(monkeypatch, models)
    use_in_memory(monkeypatch, models)
    tables = "\n".join(f'"{phase}" = {{ {table} }}' for phase, (table, _) in phases.items())
    goal = "[goal]\nerror_K = 12\nmost_steps = 1_000_000"
    if name == "soft":  # the tests of anchoring need its melt precisely, far from its own liquidus
        goal += '\n[run]\nstates = "all"'
    return write(folder, tables, f"temperatures_K = {kelvins}", goal)


@cache
def make_diagram(name):
    """Return the diagram of one of the `NAMES`, as a file gives it."""

    def save(target):
        with pytest.MonkeyPatch.context() as monkeypatch, tempfile.TemporaryDirectory() as folder:
            path = write_system(monkeypatch, Path(folder), name)
            assert run(path, Alone()) == 0
            analyse(path).save(target)

    return Diagram.load(share_file(f"binary-{name}.json", save))
