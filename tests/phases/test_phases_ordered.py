"""Ordered phases with a range, and the test of lines, against Ising's square lattice."""

import contextlib
import copy
import re
import shutil
from dataclasses import replace
from types import SimpleNamespace

import made_up_phases
import numpy as np
import pytest
from ase import Atoms
from made_up_ordered import B2, BOND_EV, Ordered, antisites_eV, solve, use_ordered
from made_up_phases import K, Model, diagram_of, rms, use, use_in_memory, write
from mpi4py import MPI
from scipy.integrate import dblquad
from scipy.optimize import brentq
from scipy.special import expit
from test_phases_binary import molten, regular
from test_phases_dft import dft, drawn_sample, ignore_deficits
from test_phases_swaps import LAYERS, SECOND_EV, ising, slope_scores

from quorum_md import Diagram, QuorumError
from quorum_md.base.reasons import kind_of
from quorum_md.diagram.boundaries.continuation import continue_phase
from quorum_md.diagram.boundaries.hull import Hulls
from quorum_md.diagram.surface import make_states
from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.measurements import error_of, measure_slope
from quorum_md.phases.fit.phase_runs import PhaseRuns
from quorum_md.phases.fit.solutes import along_axis, estimate_energy_eV
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.chemistry.antisites import Occupancies
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT, NO_SWAPS
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.state_run import run_state, run_with_solute
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State
from quorum_md.verification import correction, phase_cells, verify_transitions
from quorum_md.verification.phase_cells import Place, SmallCells, small_starts

RANGE = "temperatures_K = [560, 740]"
PURE = "".join(f'{x} = {{ structure = "fcc", formula = "{x}" }}\n' for x in ("Cu", "Ag"))
MELT = 'melt = { melt = "CuAg", fractions = [0, 1] }\n'
FORMATION_EV = -0.07  # of the compound; at 650 K it then dissolves 3 % of either element
COMPOUND = Ordered(lambda T, P, x: regular(0.0).excess(T, P, x) + FORMATION_EV)


def find_end(kelvin, bond_eV=BOND_EV):
    """Return x of the compound beside pure Ag."""

    def tangent_eV(x):
        g_eV, slope_eV, _ = solve(kelvin, x, bond_eV)
        return FORMATION_EV + g_eV + slope_eV * (1 - x)

    return brentq(tangent_eV, 0.5, 0.58)


def make_diagram(folder, monkeypatch, compound=COMPOUND, more="", use=use_in_memory):
    n_members = len(compound.bonds_eV)
    pure = replace(regular(0.0), offsets=lambda *_: np.zeros(n_members))
    models = {"Cu": pure, "Ag": pure, "B2": compound}
    use_ordered(monkeypatch, models)
    use(monkeypatch, models)
    return diagram_of(folder, PURE + B2, RANGE, more)


def score_ends(diagram, bond_eV=BOND_EV):
    """Return z of both ends of the range at three temperatures, and those ends."""
    scores, ends = [], []
    for kelvin in (560, 650, 740):
        (left, right), x = diagram.tie_lines(kelvin), find_end(kelvin, bond_eV)
        for end, exact in ((left.fractions[1], 1 - x), (right.fractions[0], x)):
            scores.append((end.mean - exact) / end.sampling_error)
            ends.append(end)
    return scores, ends


def test_the_transfer_matrix_gives_the_free_energy_of_onsager():
    """Phys. Rev. 65, 117 (1944), doi:10.1103/PhysRev.65.117."""
    twice = BOND_EV / (K * 700)

    def integrand(first, second):
        return np.log(np.cosh(twice) ** 2 - np.sinh(twice) * (np.cos(first) + np.cos(second)))

    exact = twice - np.log(2) - dblquad(integrand, 0, np.pi, 0, np.pi)[0] / (2 * np.pi**2)
    assert solve(700, 0.5)[0] / (K * 700) == pytest.approx(exact, abs=3e-5)


def test_the_range_of_a_compound_for_every_member_and_from_a_file(tmp_path, monkeypatch):
    bonds_eV = BOND_EV * np.array([0.96, 0.99, 1.02, 1.05])
    diagram = make_diagram(tmp_path, monkeypatch, replace(COMPOUND, bonds_eV=tuple(bonds_eV)))
    scores, ends = score_ends(diagram)
    assert np.abs(scores).max() < 3 and max(x.sampling_error for x in ends) < 0.01
    assert {x.verdict for x in ends} == {"ok"} and ends[3].mean > 0.52
    exact = np.array([find_end(650, x) for x in bonds_eV]) - find_end(650)
    assert ends[3].members - ends[3].mean == pytest.approx(exact, abs=0.2 * exact.max())
    diagram.save(tmp_path / "saved.json")
    assert str(Diagram.load(tmp_path / "saved.json")) == str(diagram)


@pytest.mark.slow
def test_errors_of_the_range_and_of_the_free_energy(tmp_path, monkeypatch):
    of_ends, of_energies = [], []
    for seed in range(12):
        diagram = make_diagram(tmp_path / str(seed), monkeypatch, more=f"[run]\nseed = {seed}")
        of_ends += score_ends(diagram)[0]
        found = measure_antisites(diagram, [560, 650, 740, 740], [0.42, 0.47, 0.51, 0.56])
        exact_eV = antisites_eV([560, 650, 740, 740], [0.42, 0.47, 0.51, 0.56])
        of_energies += [*(found[0] - exact_eV - 0.6 * np.array([-8, -3, 1, 6]) / 100) / found[1]]
    assert 0.6 < rms(of_ends) < 1.4 and 0.6 < rms(of_energies) < 1.4


def measure_antisites(diagram, kelvins, x):
    """Return g of the positions above that of the perfect crystal, and its errors."""
    phase, states = diagram.fitted.phase("B2"), make_states(kelvins, 0.0, x)
    rows = phase.fit.basis(states)
    rows[:, : len(phase.fit.basis.first.orders)] = 0
    values_eV = phase.analytic.antisites(states) + rows @ phase.fit.coefficients
    return values_eV, np.linalg.norm(rows @ phase.fit.root, axis=1)


def test_a_range_that_ends_at_the_stoichiometry_is_run_on_both_sides(tmp_path, monkeypatch):
    use_ordered(monkeypatch, {"B2": COMPOUND})
    use_in_memory(monkeypatch, {"B2": COMPOUND})
    diagram_of(tmp_path, B2.replace("0.58", "0.5"), RANGE).save(tmp_path / "saved.json")
    assert Diagram.load(tmp_path / "saved.json").gibbs("B2", 650, fraction=0.53).verdict == "ok"
    (phase,) = analyse(tmp_path / "phases.toml").fitted.free_energies
    assert continue_phase(phase, (0.0, 0.7)).fractions == (0.25, 0.7)


def test_a_compound_that_loses_its_order_has_no_sound_tie_lines_there(tmp_path, monkeypatch):
    diagram = make_diagram(tmp_path, monkeypatch, replace(COMPOUND, highest_K=650))
    assert [x.fractions[0].verdict for x in diagram.tie_lines(570)] == ["ok", "ok"]
    assert "ok" not in [x.fractions[0].verdict for x in diagram.tie_lines(740)]


def test_a_compound_whose_swaps_are_never_accepted_has_no_sound_tie_lines(tmp_path, monkeypatch):
    rigid = replace(COMPOUND, of_antisites=NO_SWAPS)
    ends = [
        x
        for line in make_diagram(tmp_path, monkeypatch, rigid).tie_lines(650)
        for x in line.fractions
    ]
    assert "ok" not in {x.verdict for x in ends}


@pytest.mark.slow
def test_dft_with_other_antisites_moves_the_range(tmp_path, monkeypatch):
    monkeypatch.setattr(phase_cells, "sample_of", drawn_sample)
    monkeypatch.setattr(correction, "measure_deficits", ignore_deficits)
    monkeypatch.chdir(tmp_path)
    make_diagram(tmp_path, monkeypatch, more="[run]\natoms = 2000\ntimestep_factor = 0.1", use=use)
    models = {"Cu": regular(0.0), "Ag": regular(0.0), "B2": COMPOUND.with_antisites()}
    truths = models | {"B2": COMPOUND.with_antisites(1.1 * BOND_EV)}
    found = verify_transitions("phases.toml", dft(models, truths), n_atoms=54)
    scores, without = [], []
    for line in found.tie_lines:
        end = line.fractions[line.phases.index("B2")]
        exact = find_end(line.temperature_K, 1.1 * BOND_EV) - 0.5
        scores.append((abs(end.mean - 0.5) - exact) / end.sampling_error)
        without.append((abs(end.of_model.mean - 0.5) - exact) / end.sampling_error)
    assert len(scores) == 18 and rms(scores) < 1.5 < 3 < rms(without)


# --- Lines ----------------------------------------------------------------------------------------


def make_eutectic(folder, monkeypatch, solute_eV, use=use_in_memory):
    """Return a diagram of pure Cu and Ag, in which an atom of Ag costs Cu this much."""
    copper = replace(regular(0.0), solute_eV=0.6 + solute_eV)
    use(monkeypatch, {"Cu": copper, "Ag": regular(0.0), "melt": molten(0.05, 1350, 1230)})
    return diagram_of(folder, PURE + MELT, "temperatures_K = [800, 1400]", "[goal]\nerror_K = 30")


@pytest.mark.parametrize(("solute_eV", "kinds"), [(0.3, ["homogeneity_range"]), (0.7, [])])
def test_a_pure_element_is_doubted_if_its_solubility_matters(
    tmp_path, monkeypatch, solute_eV, kinds
):
    """Beside Ag at 800 K, Cu dissolves 1.3 % or 0.004 %. It melts at the same temperature."""
    diagram = make_eutectic(tmp_path, monkeypatch, solute_eV)
    eutectic, *melting = diagram.transitions
    assert (
        [*eutectic.reason_kinds] == [*diagram.tie_lines(800)[0].fractions[0].reason_kinds] == kinds
    )
    assert {x.verdict for x in (*melting, *diagram.tie_lines(1100)[1].fractions)} == {"ok"}
    copper, silver = diagram.fitted.free_energies[:2]
    slope_eV = silver(make_states(800, 0, 1)) - copper(make_states(800, 0, 0))
    exact = expit(1 - solute_eV / (K * 800))  # with a margin of two errors
    assert copper.solutes[0].dissolve(800, slope_eV)[0] == pytest.approx(exact, rel=0.3)


def test_a_line_above_the_hull_may_be_stable_beside_its_composition(tmp_path, monkeypatch):
    above = Model(lambda T, P, x: regular(0.0).excess(T, P, x) + 0.004)
    phases = PURE + 'B2 = { structure = "cesiumchloride", formula = "CuAg" }'
    for solute_eV, verdict in ((5.0, "ok"), (0.6, "doubtful")):
        models = {"Cu": regular(0.0), "Ag": regular(0.0), "B2": replace(above, solute_eV=solute_eV)}
        use_in_memory(monkeypatch, models)
        (line,) = diagram_of(tmp_path / verdict, phases, RANGE, "[run]\natoms = 2000").tie_lines(
            650
        )
        assert (line.phases, line.fractions[0].verdict) == (("Cu", "Ag"), verdict)


@pytest.mark.slow
def test_a_folder_without_the_test_of_its_lines_opens_and_resumes(tmp_path, monkeypatch):
    before = make_eutectic(tmp_path, monkeypatch, 0.7, use).transitions[0]
    for folder in tmp_path.glob("phases/*/solute-*"):
        shutil.rmtree(folder)
    untested = analyse(tmp_path / "phases.toml").transitions[0]
    assert (untested.mean, {*untested.reason_kinds}) == (before.mean, {"homogeneity_range"})
    after = make_eutectic(tmp_path, monkeypatch, 0.7, use).transitions[0]
    assert (after.mean, after.verdict) == (before.mean, "ok")


# --- LAMMPS ---------------------------------------------------------------------------------------


def write_layers(folder, keys=', formula = "CuAg", fractions = [0.44, 0.56]', more=""):
    """Write a run file of layers in chequerboard order, whose order ends at 400 K."""
    path = ising(folder, LAYERS, -0.4 * BOND_EV, "temperatures_K = [220, 260]", more)
    a, c = LAYERS
    cell = Atoms("Cu2", scaled_positions=[[0] * 3, [0.5] * 3], cell=[a, a, c]) * (2, 2, 1)
    cell.symbols[[2, 3, 4, 5]] = "Ag"
    cell.write(folder / "ordered.xyz")
    text = (folder / "phases.toml").read_text()
    line = f'B2 = {{ file = "ordered.xyz"{keys} }}'
    line += "" if keys else '\nCu = { file = "bct.xyz" }'
    (folder / "phases.toml").write_text(re.sub("bct = .*", line, text))
    return path


def make_context(path, monkeypatch):
    system = read_system(path)
    monkeypatch.chdir(system.file.root)
    return JobContext(
        system, read_potential(system.file), Store(system, system.phases[0]), MPI.COMM_WORLD
    )


def test_swaps_give_the_slope_of_ordered_layers(tmp_path, monkeypatch):
    """One lattice with ideal mixing would be off by more than 1.5 kT."""

    def exact_eV(x):
        return 2 * SECOND_EV + solve(250, x, 0.4 * BOND_EV)[1]

    scores, errors = slope_scores(write_layers(tmp_path), 250, (0.47, 0.56), exact_eV, monkeypatch)
    assert np.abs(scores).max() < 3 and errors.max() < 0.35


def test_a_poor_guess_of_mu_does_not_destroy_the_order(tmp_path, monkeypatch):
    guess = Occupancies.guess_mu_eV
    monkeypatch.setattr(Occupancies, "guess_mu_eV", lambda x: guess(x) - [0, 15 * K * 250])
    exact_eV = 2 * SECOND_EV + solve(250, 0.47, 0.4 * BOND_EV)[1]
    context = make_context(write_layers(tmp_path), monkeypatch)
    state = State(250, 0.0, 0.47)
    block = run_state(context, state, 0, 1000, None)
    assert not block["change"] and abs(block["fraction"].mean() - 0.47) < 0.008
    slope = measure_slope(context.store.phase, state, [block])
    assert abs(slope.value_eV - exact_eV) < 3 * error_of(slope, [slope]) < K * 250
    assert run_state(context, state, 1, 300, block)["kappa_kT"] == block["kappa_kT"] > KAPPA_KT


def test_swaps_show_that_the_perfect_crystal_loses_its_order(tmp_path, monkeypatch):
    context = make_context(write_layers(tmp_path), monkeypatch)
    cold, hot = (run_state(context, State(x, 0.0, 0.5), 0, 200, None) for x in (250, 520))
    assert (cold["change"], kind_of(hot["change"])) == ("", "disorders")
    assert [*context.symbols_of(cold["types"])] == [*context.store.phase.atoms.symbols]


@pytest.mark.parametrize("has_swaps", [True, False])
def test_a_line_measures_the_energy_of_its_antisites(tmp_path, monkeypatch, has_swaps):
    """An antisite costs four bonds. The estimate is a lower bound, also if no swap is accepted."""
    context, state = make_context(write_layers(tmp_path, ""), monkeypatch), State(220, 0.0, 0.5)
    runs = PhaseRuns(context.system, context.store)
    mirrored = copy.copy(runs)
    mirrored.phase = replace(runs.phase, axis=runs.phase.axis[::-1])
    for element, reach in (("Ag", 0.5), ("Cu", -0.5)):
        reach *= 1 if context.system.axis[1] == "Ag" else -1
        block = run_with_solute(
            context, state, 0, 1000 if has_swaps else 20, {}, f"solute-{element}"
        )
        exact_eV = 1.6 * BOND_EV + 2 * SECOND_EV * (1 if element == "Ag" else -1)
        found_eV = estimate_energy_eV(runs, state, block, reach)
        assert 0 < (exact_eV - found_eV) / (K * 220) < 2
        block = along_axis(block, mirrored.phase)
        assert estimate_energy_eV(mirrored, state, block, -reach) == pytest.approx(found_eV)


@pytest.mark.slow
def test_free_energy_of_ordered_layers(tmp_path):
    kelvins, x, scores = [220, 260, 240, 220, 260], np.array([0.44, 0.46, 0.51, 0.54, 0.56]), []
    exact_eV = antisites_eV(kelvins, x, 0.4 * BOND_EV) + 2 * SECOND_EV * (x - 0.5)
    for seed in range(2):
        path = write_layers(tmp_path / str(seed), more=f"[run]\nseed = {seed}")
        assert run(path, MPI.COMM_WORLD) == 0
        values_eV, errors_eV = measure_antisites(diagram := analyse(path), kelvins, x)
        scores += [*(values_eV - exact_eV) / errors_eV]
        assert (
            errors_eV.max() < 0.01 * K * 260
            and diagram.gibbs("B2", 240, fraction=0.45).verdict == "ok"
        )
    assert 0.4 < rms(scores) < 1.6
    cells = SmallCells(diagram.fitted, small_starts(diagram.fitted.system, 64), tmp_path, print)
    with contextlib.chdir(tmp_path / "1"):
        frames = cells.sample(Place("B2", State(240, 0.0, 34 / 64)), 0.0).frames.structures
        assert {x.get_chemical_formula() for x in frames} == {"Ag34Cu30"}
        assert np.mean([x.numbers != cells.starts["B2"].atoms.numbers for x in frames]) < 0.06


# --- Input ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("keys", "named"),
    [
        ('formula = "CuAg", fractions = [0, 1]', "within 0.25 and 0.75"),
        ('formula = "CuAg", fractions = [0.3, 0.45]', "around x = 0.5"),
        ('formula = "Cu3Ag", fractions = [0.4, 0.6]', "does not fit"),
        ('formula = "CuAu", fractions = [0.4, 0.6]', "does not fit"),
        ('formula = "CuAgAu", fractions = [0.4, 0.6]', "expected two elements"),
    ],
)
def test_a_bad_range_of_an_ordered_cell_is_named(tmp_path, keys, named):
    with pytest.raises(QuorumError, match=named):
        read_system(write_layers(tmp_path, f", {keys}"))


def test_the_formula_gives_the_axis_and_a_greek_name_an_ascii_folder(tmp_path):
    places = [[0, 0, 0], [0, 0.5, 0.5], [0.5, 0, 0.5], [0.5, 0.5, 0]]
    identities = set()
    for formula, x in (("Cu3Ag", 0.25), ("CuAg", 0.25), ("AgCu3", 0.75)):
        line = f'"γ′" = {{ file = "l12.xyz", formula = "{formula}", fractions = [{x}, {x + 0.1}] }}'
        path = write(tmp_path, line, RANGE)
        Atoms("AgCu3", scaled_positions=places, cell=[3.7] * 3).write(tmp_path / "l12.xyz")
        (phase,) = (system := read_system(path)).phases
        assert (phase.stoichiometry, Store(system, phase).path.name) == (x, "gamma_prime")
        identities.add(phase.identity())
    assert len(identities) == 2


@pytest.mark.parametrize(("width", "n_fields"), [(0.0002, 1), (0.01, 2)])
def test_a_bump_narrower_than_one_antisite_is_no_miscibility_gap(width, n_fields):
    hulls = object.__new__(Hulls)
    excess = np.linspace(-0.02, 0.02, 801)
    phase = SimpleNamespace(stoichiometry=0.5, analytic=SimpleNamespace(antisites=None))
    vars(hulls).update(phases=[phase], fractions=0.5 + excess)
    vars(hulls)["_tabulate_known_eV"] = lambda _: (np.abs(excess[None]) - width) ** 2
    assert len(hulls._compute_fields(1000.0)) == n_fields


def test_antisites_are_first_sampled_hot_if_the_melt_lies_beside_a_compound(tmp_path, monkeypatch):
    """Both elements melt below the range, as gallium does beside GaAs."""
    compound = Ordered(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.074)
    models = {"B2": compound, "melt": molten(0.0, 400, 400)}
    use_ordered(monkeypatch, models)
    first_K = {}
    draw = made_up_phases.state_block

    def record(model, context, state, *others):
        if model is compound:
            first_K.setdefault(state.fraction, state.temperature_K)
        return draw(model, context, state, *others)

    monkeypatch.setattr(made_up_phases, "state_block", record)
    use_in_memory(monkeypatch, models)
    diagram_of(tmp_path, MELT + B2, RANGE, "[goal]\nerror_K = 50")
    del first_K[0.5]
    assert first_K[min(first_K, key=lambda x: abs(x - 0.5))] > 680
