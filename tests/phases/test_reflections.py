"""The test of a candidate's structure, on crystals that had no part in choosing its limits."""

import json
from typing import NamedTuple

import numpy as np
import pytest
from mpi4py import MPI
from test_local_swaps import IONS

from quorum_md.lammps.stability import LOSES_PEAKS, MELTS
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.reflections import Reflections
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.prototypes import PROTOTYPES

FLUORIDE = """set type 1 charge 2.0
set type 2 charge -1.0
pair_style hybrid/overlay buck 8.0 coul/dsf 0.25 8.0
pair_coeff * * coul/dsf
pair_coeff 1 2 buck 674.3 0.336 0.0
pair_coeff 2 2 buck 1808.0 0.293 109.1
pair_modify shift yes
"""


class Crystal(NamedTuple):
    script: str
    elements: str
    keys: str  # of its line; or a prototype with its elements
    kelvin: float
    fraction: float = 0.0


def use_file(style, name, elements):
    return f"pair_style {style}\npair_coeff * * {name} {elements}\n", elements


SILICON = use_file("sw", "Si.sw", "Si")
NITRIDE = use_file("tersoff", "GaN.tersoff", "Ga N")
SALT = 'structure = "rocksalt", formula = "{}", lattice_A = 6.0'
SOLUTION = 'structure = "{}", formula = "{}", fractions = [0, 1]'
FLUORITE = 'structure = "fluorite", formula = "CaF2", lattice_A = 5.5'
SOUND = {  # near their melting points
    "Si": Crystal(*SILICON, "diamond Si", 1750),
    "beta-Sn Si": Crystal(*SILICON, "beta-Sn Si", 1400),
    "CdTe": Crystal(*use_file("sw", "CdTe.sw", "Cd Te"), "B3 Cd Te", 1400),
    "SiC": Crystal(*use_file("tersoff", "SiC.tersoff", "Si C"), "B3 Si C", 3800),
    "GaN": Crystal(*NITRIDE, "B4 Ga N", 3000),
    "NaCl": Crystal(IONS, "Na K Cl", SALT.format("NaCl"), 1000),
    "(NaK)Cl": Crystal(IONS, "Na K Cl", SALT.format("(NaK)Cl") + ", fractions = [0, 1]", 800, 0.5),
    "CaF2": Crystal(FLUORIDE, "Ca F", FLUORITE, 1400),
    "superionic CaF2": Crystal(FLUORIDE, "Ca F", FLUORITE, 2000),
    "CuNi": Crystal(
        *use_file("eam/alloy", "CuNi.eam.alloy", "Cu Ni"), SOLUTION.format("fcc", "CuNi"), 1600, 0.5
    ),
    "FeAl": Crystal(
        *use_file("eam/fs", "AlFe_mm.eam.fs", "Fe Al"), SOLUTION.format("bcc", "FeAl"), 1700, 0.1
    ),
    "bcc ZrCu": Crystal(
        *use_file("eam/fs", "CuZr_mm.eam.fs", "Zr Cu"), SOLUTION.format("bcc", "ZrCu"), 1900, 0.02
    ),
}
UNSOUND = {
    "omega Zr": Crystal(*use_file("eam/fs", "Zr_mm.eam.fs", "Zr"), "omega Zr", 1900),
    "omega Si": Crystal(*SILICON, "omega Si", 1400),
    "B2 GaN": Crystal(*NITRIDE, "B2 Ga N", 3000),
    "B8_1 CdTe": Crystal(*use_file("sw", "CdTe.sw", "Cd Te"), "B8_1 Cd Te", 1300),
}


def make_context(folder, crystal):
    keys = crystal.keys
    if "=" not in keys:
        name, *elements = keys.split()
        next(x for x in PROTOTYPES if x.name == name).built(elements).write(folder / "cell.extxyz")
        keys = 'file = "cell.extxyz"'
    style = "charge" if "charge" in crystal.script else "atomic"
    (folder / "in.potential").write_text(crystal.script)
    (folder / "phases.toml").write_text(
        f'[potential]\nscript = "in.potential"\nelements = {json.dumps(crystal.elements.split())}\n'
        f'atom_style = "{style}"\n[state]\ntemperatures_K = [500, 4000]\n[phases]\n'
        f"given = {{ {keys} }}\ntried = {{ {keys}, candidate = true }}\n"
    )
    system = read_system(str(folder / "phases.toml"))
    store = Store(system, system.candidates[0])
    return JobContext(system, read_potential(system.file), store, MPI.COMM_SELF)


def run_crystal(folder, monkeypatch, crystal):
    """Return the block of a short run, and the weakest reflection of each of its windows."""
    weakest = []

    def measure(self, frames, inner=Reflections.measure_kept):
        weakest.append((kept := inner(self, frames)).min())
        return kept

    monkeypatch.chdir(folder)
    monkeypatch.setattr(Reflections, "measure_kept", measure)
    state = State(crystal.kelvin, 0.0, crystal.fraction)
    block = run_state(make_context(folder, crystal), state, 0, 300, None)
    return block, weakest


@pytest.mark.slow
@pytest.mark.parametrize("name", SOUND)
def test_a_hot_crystal_keeps_its_reflections(name, tmp_path, monkeypatch):
    block, weakest = run_crystal(tmp_path, monkeypatch, SOUND[name])
    assert not block["change"] and len(weakest) > 2 and min(weakest) > 0.35
    assert block["has_strays"] or "superionic" not in name


@pytest.mark.slow
@pytest.mark.parametrize("name", UNSOUND)
def test_an_unstable_crystal_is_found_out(name, tmp_path, monkeypatch):
    block, _ = run_crystal(tmp_path, monkeypatch, UNSOUND[name])
    assert block["change"].kind in ("transforms", "melts")


def judge_frames(phase, make_frame):
    """Return the verdict on a window of frames whose atoms vibrate about some places."""
    generator = np.random.default_rng(0)
    reflections = Reflections(phase)
    spacing_A = np.cbrt(phase.atoms.get_volume() / phase.n_atoms)
    inverse = np.linalg.inv(phase.atoms.cell.array)
    noises = generator.normal(0, 0.09 * spacing_A, (20, phase.n_atoms, 3)) @ inverse
    *early, last = (reflections.judge(make_frame(generator) + noise) for noise in noises)
    assert not any(early)
    return last


def test_omega_that_has_become_bcc_has_lost_a_reflection(tmp_path):
    phase = make_context(tmp_path, UNSOUND["omega Zr"]).store.phase
    sites = phase.atoms.get_scaled_positions()
    c_A = np.zeros((phase.n_atoms, 3))
    c_A[:, 2] = np.resize([0, 1 / 6, -1 / 6], phase.n_atoms) * phase.unit.cell.lengths()[2]
    as_bcc = sites + c_A @ np.linalg.inv(phase.atoms.cell.array)
    assert judge_frames(phase, lambda generator: generator.permutation(sites)) == ""
    assert judge_frames(phase, lambda _: as_bcc) == LOSES_PEAKS
    assert judge_frames(phase, lambda generator: generator.random(sites.shape)) == MELTS


def test_anions_that_flow_through_a_lattice_are_not_judged(tmp_path):
    phase = make_context(tmp_path, SOUND["CaF2"]).store.phase
    sites = phase.atoms.get_scaled_positions()
    is_anion = (phase.atoms.symbols == "F")[:, None]
    assert judge_frames(phase, lambda x: np.where(is_anion, x.random(sites.shape), sites)) == ""
