"""Pseudo-binaries, against regular solutions and against one element under two names."""

from dataclasses import dataclass
from pathlib import Path

import made_up_phases
import numpy as np
import pytest
from ase.build import bulk
from made_up_phases import Alone, K, Model, rms
from mpi4py import MPI
from scipy.optimize import fsolve
from scipy.special import logit, xlogy
from test_phases_swaps import slope_scores

from quorum_md import Diagram, QuorumError
from quorum_md.diagram.combination import LinearCombination
from quorum_md.diagram.surface import make_states
from quorum_md.lammps.plugin import build
from quorum_md.phases import analyse, run
from quorum_md.phases.execution.preparation import describe_input
from quorum_md.phases.search.search import read_system
from quorum_md.verification.cells import shuffled
from quorum_md.verification.phase_cells import filled, small_starts

SALT = 'salt = { structure = "rocksalt", formula = "(NaK)Cl", fractions = [0, 1] }\n'
MELT = 'melt = { melt = "(NaK)Cl", fractions = [0, 1] }\n'
# NaCl after Tosi and Fumi, in which K is another name of Na. Cl is the type between them.
IONS = """pair_style born/coul/dsf 0.25 7.0
pair_coeff * * 0.2637 0.317 2.34 1.05 -0.5
pair_coeff 1 2 0.2110 0.317 2.755 6.99 -8.68
pair_coeff 2 3 0.2110 0.317 2.755 6.99 -8.68
pair_coeff 2 2 0.1582 0.317 3.17 72.4 -145.4
pair_modify shift yes
set type * charge 1
set type 2 charge -1
"""


def write(folder, phases, state="temperatures_K = [900, 1100]", script=IONS):
    folder.mkdir(exist_ok=True)
    (folder / "in.potential").write_text(script)
    potential = 'script = "in.potential"\nelements = ["Na", "Cl", "K"]\natom_style = "charge"'
    (folder / "phases.toml").write_text(
        f"[potential]\n{potential}\n[state]\n{state}\n[phases]\n{phases}"
    )
    return str(folder / "phases.toml")


@dataclass
class Salt(Model):
    """A regular solution of NaCl and KCl, whose `excess` is per atom."""

    def g(self, phase, T, P, x):
        mixing = (xlogy(x, x) + xlogy(1 - x, 1 - x)) / 2 - np.log(2) * phase.is_melt
        harmonic = -1.5 * np.log(T / 1e3)
        return (
            self.excess(T, P, x) + K * T * (mixing + harmonic) + 12 * P / made_up_phases.EV_A3_GPA
        )


def draw_state(model, context, state, *job, plain=made_up_phases.state_block):
    """Draw a block whose μ is that of one of the atoms that swap."""
    block = plain(model, context, state, *job)
    return block | {"mu_eV": 2 * block["mu_eV"]} if "mu_eV" in block else block


def make_salts(omega_eV=0.05):
    """Return crystal and melt; NaCl melts at 1074 K, and KCl at 1044 K."""

    def of_melt(T, P, x):
        return -3.5 + 0.3 * x + 1.5 * K * (1074 - 30 * x - T) + K * T * np.log(2)

    crystal = Salt(lambda T, P, x: -3.5 + 0.3 * x + omega_eV * x * (1 - x))
    return {"salt": crystal, "melt": Salt(of_melt, friction_eV=3.0)}


def use_salts(monkeypatch, models, use=made_up_phases.use_in_memory):
    monkeypatch.setattr(made_up_phases, "state_block", draw_state)
    monkeypatch.setattr(made_up_phases, "MASSES", {"Na": 22.99, "K": 39.098, "Cl": 35.45})
    use(monkeypatch, models)


def test_the_minimum_and_the_lens_of_regular_salts(tmp_path, monkeypatch):
    use_salts(monkeypatch, models := make_salts())
    path = write(tmp_path, SALT + MELT + "[run]\natoms = 1000")
    assert run(path, Alone()) == 0
    diagram = analyse(path)
    assert (diagram.fitted.formula, diagram.fitted.domain.components) == (
        "NaCl–KCl",
        ("NaCl", "KCl"),
    )
    x = np.linspace(0, 1, 2001)
    exact_K = (1074 - 30 * x - 0.05 * x * (1 - x) / (1.5 * K)).min(), 1044, 1074
    assert [point.kind for point in diagram.transitions] == ["congruent", *["transition"] * 2]
    scores = [
        (x.mean - y) / x.sampling_error for x, y in zip(diagram.transitions, exact_K, strict=True)
    ]

    phases = {x.name: x for x in read_system(path).phases}

    def gaps(ends, names):
        def tangent(name, x):
            low, high = (models[name].g(phases[name], 1000.0, 0, x + d) for d in (-1e-6, 1e-6))
            return (low + high) / 2 + (high - low) / 2e-6 * np.array([-x, 1 - x])

        return np.subtract(*map(tangent, names, ends))

    for line in diagram.tie_lines(1000):
        exact = fsolve(gaps, [end.mean for end in line.fractions], (line.phases,))
        scores += [
            (x.mean - y) / x.sampling_error for x, y in zip(line.fractions, exact, strict=True)
        ]
    assert len(scores) == 7 and np.abs(scores).max() < 3
    diagram.save(tmp_path / "saved.json")
    assert str(Diagram.load(tmp_path / "saved.json")) == str(diagram)


def test_swaps_of_ions_give_the_ideal_solution_on_one_sublattice(tmp_path, monkeypatch):
    """Mixing on all sites would have twice this slope."""
    path = write(tmp_path, SALT + "[run]\natoms = 64")
    scores, errors = slope_scores(path, 900, (0.1, 0.8), lambda x: K * 450 * logit(x), monkeypatch)
    assert np.abs(scores).max() < 3 and errors.max() < 0.15


@pytest.mark.slow
def test_swaps_of_a_model_give_the_ideal_solution_on_one_sublattice(tmp_path, monkeypatch):
    """Na and K are both niobium to the model, and Cl is molybdenum."""
    build()
    phases = SALT.replace('"rocksalt"', '"cesiumchloride", lattice_A = 3.2') + "[run]\natoms = 54"
    path = Path(
        write(tmp_path, phases, script="pair_style quorum nbmotaw\npair_coeff * * Nb Mo Nb\n")
    )
    path.write_text(path.read_text().replace('"charge"', '"atomic"'))
    scores, errors = slope_scores(
        str(path), 900, (0.1, 0.8), lambda x: K * 450 * logit(x), monkeypatch
    )
    assert np.abs(scores).max() < 3 and errors.max() < 0.15


@pytest.mark.slow
def test_one_salt_under_two_names_mixes_ideally_as_crystal_and_melt(tmp_path):
    """The melt has a reference state at x = 0.5 too, whose entropy of mixing is then tested."""
    more = '[goal]\nmost_steps = 1000\n[run]\natoms = 64\nstates = "all"'
    path = write(tmp_path, SALT + MELT + more, "temperatures_K = [1020, 1100]")
    assert run(path, MPI.COMM_WORLD) == 0
    fitted, x, scores = analyse(path).fitted, np.array([0.1, 0.5, 0.8]), []
    for phase in fitted.free_energies:
        here, first, second = (
            LinearCombination.at(phase, make_states(1060, 0, y + 0 * x)) for y in (x, 0, 1)
        )
        mixing = here.plus(first.times(x - 1)).plus(second.times(-x))
        exact_eV = K * 530 * (xlogy(x, x) + xlogy(1 - x, 1 - x))
        scores += [*(mixing.value - exact_eV) / mixing.sampling_error]
        assert (mixing.sampling_error < 0.1 * -exact_eV).all()
    fusion = LinearCombination.between(*fitted.free_energies, make_states(1060, 0, [0, 1]))
    assert abs(np.diff(fusion.value)) < 3 * np.hypot(*fusion.sampling_error) < 0.3 * K * 1060
    melt = fitted.get_runs("melt")
    middle = next(y for state, y in melt.anchors.items() if state.fraction == 0.5)
    pure = melt.anchors[middle.planned._replace(fraction=0.0)]
    assert (
        abs(middle.value_eV - pure.value_eV) < 3 * (middle.variance_eV2 + pure.variance_eV2) ** 0.5
    )
    assert len(scores) == 6 and rms(scores) < 2


def test_small_cells_mix_on_one_sublattice(tmp_path):
    system = read_system(write(tmp_path, SALT + MELT))
    for phase in system.phases:
        start = small_starts(system, 64)[phase.name]
        cell = shuffled(filled(phase, start, 0.25), [phase.axis], np.random.default_rng(0))
        assert cell.get_chemical_formula() == "Cl32K8Na24"
        assert ((cell.symbols == "Cl") == (start.atoms.symbols == "Cl")).all()


def test_a_file_and_a_line_lie_on_the_section(tmp_path):
    phases = 'salt = { file = "salt.xyz", formula = "(Na, K)Cl", fractions = [0, 0.3] }\n'
    path = write(tmp_path, phases + 'KCl = { structure = "rocksalt", formula = "KCl" }\n' + MELT)
    bulk("NaCl", "rocksalt", a=5.6).write(tmp_path / "salt.xyz")
    assert [x.fractions for x in read_system(path).phases] == [(0, 0.3), (1, 1), (0, 1)]


@pytest.mark.parametrize(
    "formula",
    [
        "NaCl-KCl",
        "NaKCl2",
        "NaClKCl",
        "Na0.5K0.5Cl",
        "(NaK)(ClBr)",
        "(NaKRb)Cl",
        "(Na2K)Cl",
        "(NaK)",
    ],
)
@pytest.mark.parametrize("line", [SALT, MELT])
def test_other_mixtures_get_one_refusal(tmp_path, line, formula):
    with pytest.raises(QuorumError, match=r'two ions of equal charge on one sublattice, as in "\('):
        read_system(write(tmp_path, line.replace("(NaK)Cl", formula)))


@pytest.mark.parametrize(
    ("phases", "named"),
    [
        (SALT + 'Na = { structure = "bcc", formula = "Na" }', "section NaCl–KCl"),
        (SALT + MELT.replace("(NaK)Cl", "(NaK)Cl2"), "section NaCl–KCl"),
        (SALT + MELT.replace("NaK", "KNa"), "write both alike"),
        (SALT.replace("rocksalt", "fcc"), "a lattice of two sites"),
        (SALT.replace("[0, 1]", "[0.2, 0.8]"), "0 or 1 among them"),
        (SALT.replace("NaK", "NaNa"), "Na twice"),
    ],
)
def test_a_bad_section_is_named(tmp_path, phases, named):
    with pytest.raises(QuorumError, match=named):
        read_system(write(tmp_path, phases))


def test_ions_of_unequal_charge_are_refused(tmp_path):
    path = write(tmp_path, SALT, script=IONS + "set type 3 charge 2\n")
    with pytest.raises(QuorumError, match=r"Na \+1 and K \+2, expected two elements"):
        describe_input(path, MPI.COMM_WORLD)
