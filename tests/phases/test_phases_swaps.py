"""Solutions in LAMMPS against exact ones: ideal, Ising chains and Ising layers.

The Ising crystals are body-centred tetragonal. Springs hold them, which are the same for both
elements. The elements differ by an energy of the shortest bond that does not depend on its length.
So the vibrations have no part in the free energy of mixing.
"""

import numpy as np
import pytest
from ase import Atoms
from ase.calculators.lammpslib import LAMMPSlib
from made_up_phases import K, rms, write
from mpi4py import MPI
from scipy.optimize import brentq
from scipy.signal import lfilter
from scipy.special import xlogy

from quorum_md.diagram.combination import LinearCombination
from quorum_md.diagram.surface import Stencil, make_states
from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import Watch
from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.measurements import error_of, of_swaps, state_means
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.chemistry.local_swaps import Constraint
from quorum_md.phases.sampling.chemistry.shared_swaps import compute_bias_eV
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT, Swaps
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State
from quorum_md.verification import verify_transitions

CHAINS, LAYERS = (4.0, 2.4), (2.5, 5.0)  # a and c in Å
ISING = 'bct = { file = "bct.xyz", formula = "CuAg", fractions = [0, 1] }'
ORDERING_EV, SECOND_EV = -0.03, 0.2  # of a bond of unlike atoms; of a bond, if both are the second


def ising(folder, lengths_A, unlike_eV, state, more):
    """Write the run file of an Ising crystal, and return its path."""
    path, (a, c) = write(folder, ISING, state, more), lengths_A
    Atoms("Cu2", scaled_positions=[[0] * 3, [0.5] * 3], cell=[a, a, c]).write(folder / "bct.xyz")
    shells_A = np.array([min(a, c), np.hypot(a / 2**0.5, c / 2), *([a] if a > c else [])])
    r = np.linspace(1.0, shells_A.max() + 0.3, 2000)
    springs = -0.4 * (np.maximum(1 - ((r[:, None] - shells_A) / 0.28) ** 2, 0) ** 3).sum(axis=1)
    plateau = np.cos(np.pi / 2 * np.clip((r - shells_A[0] - 0.2) / 0.15, 0, 1)) ** 2
    script, table = ["pair_style table linear 4000"], []
    for pair, bond_eV in {"1 1": 0, "1 2": unlike_eV + SECOND_EV / 2, "2 2": SECOND_EV}.items():
        energies, key = springs + bond_eV * plateau, pair.replace(" ", "_")
        rows = zip(r, energies, -np.gradient(energies, r), strict=True)
        table += [
            key,
            f"N {len(r)}",
            "",
            *(f"{k} {x} {e} {f}" for k, (x, e, f) in enumerate(rows, 1)),
        ]
        script.append(f"pair_coeff {pair} bonds.table {key}")
    (folder / "bonds.table").write_text("\n".join(table) + "\n")
    (folder / "in.potential").write_text("\n".join(script) + "\n")
    return path


def chain_eV(kelvin, x):
    """G of mixing of Ising's chain, whose bonds are independent; p is the share of A-B bonds."""

    def excess(p):
        return p**2 - np.exp(-2 * ORDERING_EV / (K * kelvin)) * (x - p) * (1 - x - p)

    p = brentq(excess, 0, min(x, 1 - x), xtol=1e-15)
    bonds, sites = np.array([p, p, x - p, 1 - x - p]), np.array([x, 1 - x])
    return 2 * p * ORDERING_EV + K * kelvin * (
        xlogy(bonds, bonds).sum() - xlogy(sites, sites).sum()
    )


def slope_scores(path, kelvin, fractions, exact_eV, monkeypatch):
    """z of ∂g/∂x from one block at each fraction, and the errors in kT."""
    system = read_system(path)
    monkeypatch.chdir(system.file.root)
    (phase,), scores, errors = system.phases, [], []
    context = JobContext(system, read_potential(system.file), Store(system, phase), MPI.COMM_WORLD)
    for state in (State(kelvin, 0.0, x) for x in fractions):
        means = state_means(phase, state, [run_state(context, state, 0, 1000, None)], False)
        slope = means.means[0]
        errors.append(error_of(slope, [slope]))
        scores.append((slope.value_eV - exact_eV(means.state.fraction)) / errors[-1])
    return np.array(scores), np.array(errors) / (K * kelvin)


def mixing(diagram, kelvins, x):
    """G of a solution above the line between its pure ends, as values and errors."""
    (phase,), states = diagram.fitted.free_energies, make_states(kelvins, 0.0, x).reshape(-1, 3)
    x = states[:, 2]
    ends = (Stencil.at(make_states(states[:, 0], 0.0, end)) for end in (0, 1))
    stencil = Stencil.at(states).plus(next(ends).times(x - 1)).plus(next(ends).times(-x))
    return LinearCombination([(phase, stencil)]).make_result(diagram.fitted.origin)


@pytest.mark.slow
def test_swaps_of_a_model_give_the_ideal_solution(tmp_path, monkeypatch):
    """Both types are niobium to the model. The second element is the first type."""
    phases = 'bcc = { structure = "bcc", formula = "AgCu", fractions = [0, 1], lattice_A = 3.3 }'
    path = write(tmp_path, phases, "temperatures_K = [900, 1000]", "[run]\natoms = 54")
    (tmp_path / "in.potential").write_text("pair_style quorum nbmotaw\npair_coeff * * Nb Nb\n")
    scores, errors = slope_scores(
        path, 1000, (0.1, 0.8), lambda x: K * 1000 * np.log(x / (1 - x)), monkeypatch
    )
    assert np.abs(scores).max() < 3
    assert errors.max() < 0.25


def test_each_sublattice_has_its_own_bias():
    """The type 3 does not swap. The sublattices have x = 1/4 and 1/2."""
    mu_eV = np.array([[0, 0.3], [0, -0.1]])
    targets = np.array([[0.9, 0.1], [0.2, 0.8]])
    constraint = Constraint(np.array([1, 2]), mu_eV, targets, 2.0, 0.1, np.repeat([0, 1], [5, 2]))
    exact_eV = 4 * 2.0 * 0.15**2 - 0.3 + 2 * 2.0 * 0.3**2 + 0.1
    assert compute_bias_eV(constraint, np.array([1, 1, 2, 1, 3, 2, 1])) == pytest.approx(exact_eV)


def test_swaps_of_any_pair_style_give_the_slope_of_ising_chains(tmp_path, monkeypatch):
    check_slopes_of_chains(tmp_path, monkeypatch)


@pytest.mark.slow
def test_swaps_of_a_shared_box_give_the_slope_of_ising_chains(tmp_path, monkeypatch):
    monkeypatch.setattr(Swaps, "is_by_fix", False)
    check_slopes_of_chains(tmp_path, monkeypatch)


def check_slopes_of_chains(tmp_path, monkeypatch):
    """At x = 0.2 and 0.65 the ideal solution would be more than 5 errors off."""

    def exact_eV(x):
        return SECOND_EV + (chain_eV(300, x + 1e-5) - chain_eV(300, x - 1e-5)) / 2e-5

    path = ising(tmp_path, CHAINS, ORDERING_EV, "temperatures_K = [280, 320]", "[run]\natoms = 100")
    scores, errors = slope_scores(path, 300, (0.2, 0.65), exact_eV, monkeypatch)
    assert np.abs(scores).max() < 3
    assert errors.max() < 0.25


@pytest.mark.parametrize(("n_trials", "excess_kT"), [(30, 0), (100, 0), (3000, 0), (3000, -40)])
def test_errors_of_rare_swaps_and_of_an_ordering_solution_are_right(n_trials, excess_kT):
    """Swaps in g = kT [x ln x + … + excess x (1 − x)], which begin at a wrong μ."""
    generator, n, n_runs, mu_kT = np.random.default_rng(0), 200, 200, 1.5
    x = np.arange(n + 1) / n
    energies = n * (excess_kT * x * (1 - x) + KAPPA_KT * (x - 0.5) ** 2 - mu_kT * x)
    counts, rows = np.full(n_runs, n // 2), []
    for _ in range(100 if n_trials < 1000 else 110):
        for _ in range(-(-n_trials // 100)):
            tried = counts + np.where(generator.random(n_runs) < counts / n, -1, 1)
            chances = np.minimum(np.exp(energies[counts] - energies[tried]), 1)
            counts = np.where(
                generator.random(n_runs) < chances * min(n_trials / 100, 1), tried, counts
            )
        rows.append(counts / n)
    scores = []
    for fractions in np.transpose(rows[-100:]):
        slope, x = of_swaps(State(1 / K, 0.0, 0.5), fractions, mu_kT, n), fractions.mean()
        exact = np.log(x / (1 - x)) + excess_kT * (1 - 2 * x)
        scores.append((slope.value_eV - exact) / error_of(slope, [slope]))
    assert 0.65 < rms(scores) < 1.2
    assert abs(np.mean(scores)) < 0.3


def test_error_of_a_stiff_solution_whose_swaps_have_a_slow_part():
    """g = 50 kT (x − 1/2)². Half of the variance of x has a memory of ten rows."""
    generator, n, scores = np.random.default_rng(0), 200, []
    for fast, slow in generator.normal(size=(60, 2, 1000)):
        noise = fast + lfilter([0.19**0.5], [1, -0.9], slow)
        fractions = 0.5 + noise / np.sqrt(2 * n * (100 + 2 * KAPPA_KT))
        slope = of_swaps(State(1 / K, 0.0, 0.5), fractions, 0.0, n)
        scores.append((slope.value_eV - 100 * (fractions.mean() - 0.5)) / error_of(slope, [slope]))
    assert 0.75 < rms(scores) < 1.25


def test_solution_that_orders_does_not_hold(tmp_path):
    """Half of the box has the order of CsCl, which the longest waves do not show."""
    phases = 'bcc = { structure = "bcc", formula = "CuAg", fractions = [0, 1] }'
    (phase,) = read_system(write(tmp_path, phases, "temperatures_K = [280, 320]")).phases
    generator, cell_A = np.random.default_rng(0), phase.atoms.cell.array
    sites = phase.atoms.get_scaled_positions(wrap=False)
    for n_ordered, change in ((0, ""), (phase.n_atoms // 2, "its elements order or gather")):
        watch = Watch(phase.atoms, False, cell_A)
        for _ in range(10):
            is_second = generator.random(phase.n_atoms) < 0.5
            is_second[:n_ordered] = np.arange(n_ordered) % 2
            assert watch.of_frame(sites, cell_A, is_second) == ""
        assert str(watch.of_mean_density()) == change


def test_file_of_a_solution_has_one_element_and_a_formula(tmp_path):
    path = ising(tmp_path, CHAINS, 0.0, "temperatures_K = [280, 320]", "")
    atoms = Atoms("CuAg", scaled_positions=[[0] * 3, [0.5] * 3], cell=[4, 4, 2.4])
    atoms.write(tmp_path / "bct.xyz")
    with pytest.raises(QuorumError, match="give a cell of one element"):
        read_system(path)
    for left_out, named in (
        (', formula = "CuAg"', "and fractions"),
        (", fractions = [0, 1]", "share"),
    ):
        with pytest.raises(QuorumError, match=named):
            read_system(write(tmp_path, ISING.replace(left_out, ""), "temperatures_K = [280, 320]"))


@pytest.mark.slow
def test_free_energy_of_ising_chains(tmp_path):
    scores = []
    for seed in range(3):
        more = f"[run]\natoms = 300\nseed = {seed}"
        path = ising(tmp_path / str(seed), CHAINS, ORDERING_EV, "temperatures_K = [250, 340]", more)
        assert run(path, MPI.COMM_WORLD) == 0
        diagram, kelvins, x = analyse(path), [250, 295, 340, 250, 340], [0.1, 0.5, 0.75, 0.9, 0.25]
        found = mixing(diagram, kelvins, x)
        scores += [*(found.mean - np.vectorize(chain_eV)(kelvins, x)) / found.sampling_error]
        assert (found.sampling_error < 0.02 * np.abs(found.mean)).all()
        assert (found.verdict, diagram.transitions, diagram.tie_lines(250)) == ("ok", [], [])
    assert 0.4 < rms(scores) < 1.6


@pytest.mark.slow
def test_miscibility_gap_of_ising_layers(tmp_path):
    """The layers have T_c = 400 K. Yang, Phys. Rev. 85, 808 (1952), doi:10.1103/PhysRev.85.808."""
    unlike_eV = K * 400 * np.arcsinh(1)
    goal = "[goal]\nerror_K = 0.1"  # that of a steep boundary is then 0.01 in x
    path = ising(tmp_path, LAYERS, unlike_eV, "temperatures_K = [280, 340]", goal)
    assert run(path, MPI.COMM_WORLD) == 0
    diagram = analyse(path)
    assert not diagram.transitions  # layers of both elements are no phase of their own

    def solubility(kelvin, bond_eV):
        return (1 - (1 - np.sinh(bond_eV / (K * kelvin)) ** -4) ** (1 / 8)) / 2

    for kelvin in (280, 310, 340):
        (line,), x = diagram.tie_lines(kelvin), solubility(kelvin, unlike_eV)
        # far from the top, it must be right without the allowance for the box
        for found, response, exact in zip(line.fractions, line.responses, (x, 1 - x), strict=True):
            assert abs(found.mean - exact) < 3 * response.sampling_error[0] < 0.03
    # in place of DFT, layers with T_c = 460 K
    ising(other := tmp_path / "other", LAYERS, 1.15 * unlike_eV, "", "")
    commands = (other / "in.potential").read_text().replace("bonds", f"{other}/bonds").splitlines()
    code = LAMMPSlib(lmpcmds=commands, atom_types={"Cu": 1, "Ag": 2}, keep_alive=True)
    verified = verify_transitions(path, code, n_atoms=50, folder=tmp_path / "verify")
    scores, without = [], []
    for line in verified.tie_lines:
        x = solubility(line.temperature_K, 1.15 * unlike_eV)
        for found, exact in zip(line.fractions, (x, 1 - x), strict=True):
            scores.append((found.mean - exact) / found.sampling_error)
            without.append((found.of_model.mean - exact) / found.sampling_error)
    assert len(scores) == 18 and rms(scores) < 1 < 2 < rms(without)


@pytest.mark.slow
def test_mixing_of_niobium_and_molybdenum(tmp_path):
    """Swaps without a constraint at nine μ gave −115.6 ± 0.8 ± 3.7 meV, by another program."""
    bcc = '{ structure = "bcc", formula = "NbMo", fractions = [0, 1], lattice_A = 3.3 }'
    tables = '[potential]\nmodel = "nbmotaw"\n[state]\ntemperatures_K = [1400, 1550]'
    path = tmp_path / "phases.toml"
    path.write_text(f"{tables}\n[phases]\nbcc = {bcc}\n[run]\natoms = 128\n")
    assert run(path, MPI.COMM_WORLD) == 0
    found = mixing(analyse(path), 1500, 0.5) * 1e3
    assert abs(found.mean[0] + 115.6) < 3 * np.hypot(found.sampling_error[0], 0.8) < 5
    assert (found.model_error[0], found.verdict) == (pytest.approx(3.7, abs=0.3), "ok")
