"""Run the springs in `quorum remd` with `surrogate = true`."""

from __future__ import annotations

import os
from pathlib import Path

import numpy as np

import remd_tools

from . import springs
from .ase_runs import Springs

# The surrogate may learn another potential than that of the run: softer springs, a larger cell,
# and no order. This variable selects it, and no file of the run changes.
VARIABLE = "QUORUM_TESTS_SPRINGS"
OTHER = springs.MEMBERS * (0.85, 1, 0, 0, 1, 1) + (0, 0, -0.15, 0, 0, 0)
STRUCTURE = """units metal
lattice sc 4 origin 0.5 0.5 0.5
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box
set atom 5*8 type 2
mass * 1
"""
SWAPS = "fix mc all quorum/swap 10 5 ${chain_seed} ${temperature} learn 100000\n"
NPT = "fix move all npt temp ${temperature} ${temperature} 0.1 AXES ${pressure} ${pressure} 1\n"


class RoughSprings(Springs):
    """Springs with a noise of 0.3 eV, which no fit can learn."""

    def calculate(self, atoms, properties, system_changes):
        super().calculate(atoms, properties, system_changes)
        self.results["energy"] += 0.3 * np.sin(1e4 * np.ptp(atoms.positions[:2]))


def make_members() -> list[Springs]:
    """Return the calculators of members.py."""
    kind = os.environ.get(VARIABLE)
    rows = OTHER if kind == "other" else springs.MEMBERS
    return [(RoughSprings if kind == "rough" else Springs)(member[None]) for member in rows]


def write_run(folder: Path, script: str, **tables: dict) -> Path:
    """Write a run of two states, whose tables are updated by those given."""
    content = {
        "states": {"temperatures_K": [400, 520]},
        "lammps": {"elements": [*springs.ELEMENTS]},
        "potential": {"model": "members.py", "surrogate": True},
        "exchange": {"steps": 0},
        "output": {"trajectory": 1},
    }
    for name, table in tables.items():
        content.setdefault(name, {}).update(table)
    remd_tools.write_run(folder, STRUCTURE, script, **content)
    tests = Path(__file__).resolve().parents[1]
    (folder / "members.py").write_text(
        f"import sys\nsys.path.append({str(tests)!r})\n"
        "from ensembles.surrogate_runs import make_members\nmembers = make_members()\n"
    )
    return folder
