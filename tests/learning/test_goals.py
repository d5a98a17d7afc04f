"""Kinds of goals: their input, their structures for DFT, and the length of their runs."""

import json
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator
from dft_tools import change, prepare, run_loop

from quorum_md import combine
from quorum_md.averages import Result
from quorum_md.averages.origin import Origin
from quorum_md.averages.result import from_members
from quorum_md.averages.verdict import Evidence, Order, judge
from quorum_md.base.files import read_json, write_json
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.figures import ORANGE
from quorum_md.learning.averages.alloy import alloy_of
from quorum_md.learning.averages.crystal import barostat_of
from quorum_md.learning.averages.goals import goal_of
from quorum_md.learning.averages.goals.lengths import Sampled, continued, need_of
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import make_plan
from quorum_md.learning.averages.runs.snapshots import SmallRun
from quorum_md.learning.averages.state.folder import Folder
from quorum_md.learning.averages.state.round import values_of
from quorum_md.learning.averages.state.rounds import Round, Rounds, Value
from quorum_md.learning.common.cells import STRAINS, large_cell, scaled
from quorum_md.learning.common.committee import Conditions, lenient
from quorum_md.models.dft.labeller import NeedsUser, for_units
from quorum_md.units import thermal_energy_eV

OBSERVABLE = '"lattice_parameter:fcc"'


@pytest.fixture
def template(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    main(["new", "learn"])


def edit(structure="", observable=OBSERVABLE, error="0.003", atoms=8):
    change("learn.toml", "\nfile = ", f"\n{structure}\nfile = ")
    change("learn.toml", f"observable = {OBSERVABLE}", f"observable = {observable}")
    change("learn.toml", "error = 0.003", f"error = {error}")
    change("learn.toml", "atoms = 8 ", f"atoms = {atoms} ")


ALLOY, MELT = 'formula = "Cu0.5Au0.5"', 'phase = "melt"'


@pytest.mark.parametrize(
    "keys, said",
    [
        ({"observable": '["a", "a"]'}, "different ones"),
        ({"observable": "[]"}, "a name"),
        ({"observable": '["a", "melting_point"]'}, "melting_point alone"),
        ({"observable": '["a", "volum"]'}, "volum"),
        ({"observable": '["a", "c"]', "error": "[0.1, 0.1, 0.1]"}, "each of 2"),
        ({"observable": '["a", "c"]', "error": "[0.1, 0]"}, "positive"),
        ({"observable": '"short_range_order:fcc"'}, "its formula"),
        ({"observable": '"mixing_enthalpy"'}, "its formula"),
        ({"structure": ALLOY, "observable": '"mixing_entalpy"'}, 'mean "mixing_enthalpy"'),
        ({"structure": ALLOY, "observable": '"diffusion:Cu"'}, "swaps"),
        ({"structure": 'formula = "Cu0.5Xx0.5"'}, "two elements"),
        ({"structure": 'formula = "Cu0,5Au0,5"'}, "two elements"),
        ({"structure": 'formula = "Cu0.5Cu0.5"'}, "each once"),
        ({"structure": 'formula = "Cu0.999Au0.001"'}, "cannot have the composition"),
        ({"structure": 'formula = "CuAuAgPd"', "atoms": 4}, "give 8 or more"),
        ({"structure": ALLOY + "\nmagnetic_moments = { Cu = 1 }"}, "initial_magmoms for Au"),
        ({"structure": ALLOY + "\nmagnetic_moments = { Fe = 1 }"}, "got Fe"),
        ({"structure": "magnetic_moments = { Cu = 1 }"}, "formula"),
        ({"structure": 'phase = "gas"'}, "melt"),
        ({"structure": MELT, "observable": '"density"'}, "16 atoms"),
        ({"structure": MELT, "atoms": 16}, "a melt has no lattice_parameter"),
    ],
)
def test_a_wrong_goal_is_refused_before_any_calculation(template, keys, said, capsys):
    edit(**keys)
    assert main(["learn", "learn.toml"]) == 2 and not Path("learn").exists()
    assert said in capsys.readouterr().err


def test_a_function_is_found_from_the_folder_of_the_input(template, tmp_path, monkeypatch):
    """Its values depend on its file."""
    edit(observable='["mine.py:edge", "c/a"]')
    Path("mine.py").write_text("def edge(atoms):\n    return atoms.cell[0, 0]\n")
    path = str(tmp_path / "learn.toml")
    monkeypatch.chdir(tmp_path.parent)
    assert main(["learn", path, "--check"]) == 0
    keep(path, [Value(300.0, 10.8, observable="mine.py:edge")])
    assert Rounds(read_learn(path), {}).rounds[0].values
    change(tmp_path / "mine.py", "0, 0", "1, 1")
    assert not Rounds(read_learn(path), {}).rounds[0].values


def keep(path, *values_of_rounds):
    file = read_learn(path)
    file.folder.mkdir(exist_ok=True)
    rounds = Rounds(file, {"k_points": ""})
    rounds.crystal = {"numbers": [29] * 4, "cell": (3.6 * np.eye(3)).tolist()}
    rounds.crystal["positions"] = bulk("Cu", a=3.6, cubic=True).positions.tolist()
    for k, values in enumerate(values_of_rounds):
        rounds.add(Round(49 + 12 * k, 0, 16, 1.0, 1.0, 0.01, values, 1.0))
    return rounds


# --- Alloys ---------------------------------------------------------------------------------------


def test_an_element_with_its_own_sites_keeps_them():
    cell, rng = bulk("GaAs", "zincblende", 5.65), np.random.default_rng(0)
    alloy, large = alloy_of("Al0.25Ga0.75As", cell, {}), cell * 2
    arranged = alloy.arranged(large, rng)
    assert Counter(arranged.symbols) == {"Al": 2, "Ga": 6, "As": 8}
    assert ((arranged.symbols == "As") == (large.symbols == "As")).all()
    assert not alloy_of("GaAs", cell, {}).fixed


def test_moments_belong_to_the_elements():
    cell = bulk("Fe", cubic=True)
    cell.set_initial_magnetic_moments([2.3, 2.3])
    with pytest.raises(QuorumError, match="magnetic_moments = "):
        alloy_of("FeCo", cell, {})
    atoms = alloy_of("FeCo", cell, {"Co": 1.7}).arranged(cell * 2, np.random.default_rng(0))
    assert (atoms.get_initial_magnetic_moments() == np.where(atoms.numbers == 26, 2.3, 1.7)).all()


def test_swaps_of_a_small_cell_sample_the_boltzmann_distribution():
    """One atom of gold on four sites, of which one is displaced."""
    atoms, kelvin = bulk("Cu", a=3.8, cubic=True), 900.0
    atoms.positions[0] += 0.12, 0.1, 0.0
    sites_A, energies_eV = atoms.positions.copy(), []
    for k in range(4):
        other = Atoms(["Au" if k == j else "Cu" for j in range(4)], sites_A, cell=atoms.cell)
        other.pbc, other.calc = True, EMT()
        energies_eV.append(other.get_potential_energy())
    weights = np.exp(-(np.array(energies_eV) - min(energies_eV)) / thermal_energy_eV(kelvin))

    def site_of(atoms):
        return int(np.abs(sites_A - atoms.positions[0]).sum(axis=1).argmin())

    table = SimpleNamespace(get_potential_energy=lambda atoms: energies_eV[site_of(atoms)])
    atoms.symbols[0], state = "Au", Conditions(kelvin, 0.0, 1.0, 2)
    potential = SimpleNamespace(calculator=lambda outside, members: table)
    run, visits = SmallRun(potential, atoms, state, 2.0, np.random.default_rng(0)), []
    for _ in range(8000):
        run.try_swap(range(4))
        visits.append(site_of(atoms) == 0)
    blocks = np.reshape(visits, (20, -1)).mean(axis=1)
    true, error = weights[0] / weights.sum(), blocks.std(ddof=1) / np.sqrt(20)
    assert abs(blocks.mean() - true) < 3 * error < abs(true - 0.25) and run.displacement() < 1e-9


def test_dft_gets_many_arrangements_and_both_end_members(tmp_path):
    prepare(tmp_path)
    change(path := tmp_path / "learn.toml", "[dft]", f"{ALLOY}\n[dft]")
    change(path, "atoms = 4\ncalculations = 9", "atoms = 8\ncalculations = 72")
    change(path, OBSERVABLE, '"mixing_enthalpy"')
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("quorum_md.learning.averages.alloy.atomic_volume_A3", lambda _: 12.0)
        patch.setattr("quorum_md.learning.averages.loop.AverageLoop._first_batch", stop)
        code, said, inputs = run_loop(tmp_path)
    assert code == 4 and "runs of Au54Cu54" in said
    n_gold = Counter(atoms.symbols.count("Au") for atoms in inputs)
    assert n_gold[0] >= 8 and n_gold[8] >= 8 and len(n_gold) > 3
    assert len({tuple(atoms.numbers) for atoms in inputs}) > 8


@pytest.mark.parametrize("formula", ["Cu0.75Au0.25", "Au0.25Cu0.75"])
def test_the_mixing_enthalpy_weighs_each_end_member_by_its_fraction(template, formula):
    """Members err by 0.1 eV per atom of gold, which cancels, and by 2 meV/atom in mixing."""
    edit(f'formula = "{formula}"', '"mixing_enthalpy"', "3")
    file = read_learn("learn.toml")
    goal = goal_of(make_plan(file), Folder(file))
    n_atoms, errors = len(goal.plan.crystal), np.array([-1.0, 0.0, 1.0])
    per_atom_eV = {"Cu": -3.5 + 0 * errors, "Au": -3.9 + 0.1 * errors}
    alloy_eV = 0.75 * per_atom_eV["Cu"] + 0.25 * per_atom_eV["Au"] - 0.040 + 0.002 * errors

    def run(members_eV):
        others = {"verdict": "ok", "reason_details": [], "origin": Origin(unit="eV")}
        numbers = n_atoms * members_eV.mean(), 1e-3 * n_atoms, n_atoms * members_eV, 0.0
        enthalpy, state = from_members(*numbers, **others), SimpleNamespace(temperature_K=800.0)
        return SimpleNamespace(enthalpy=lambda: enthalpy, conditions=state)

    runs = [run(alloy_eV), *(run(per_atom_eV[element]) for element in goal.ends)]
    value = goal.of("mixing_enthalpy", runs)[0].value
    exact = -40.0, np.linalg.norm([1, 0.75, 0.25]), 2.0
    assert (value.mean, value.sampling_error, value.model_error) == pytest.approx(exact)


def test_one_arrangement_at_seven_volumes_has_no_wrong_units():
    """Its forces are small, and a pair potential fitted to them says nothing on energies."""
    frames = [scaled(bulk("Cu", cubic=True), 1 + strain) for strain in STRAINS]
    frames.append(frames[0].copy())
    frames[-1].rattle(0.1)
    for atoms in frames:
        atoms.calc = SinglePointCalculator(atoms, energy=0.0, forces=np.ones((4, 3)))
    assert ["forces" in x.calc.results for x in for_units(frames)] == [False] * 7 + [True]


def stop(*_):
    raise NeedsUser("the first structures are there")


# --- The box, and the shape of DFT's cells --------------------------------------------------------


def ordered(symbols):
    return Atoms(symbols, scaled_positions=bulk("Cu", cubic=True).get_scaled_positions(),
                 cell=[3.8] * 3, pbc=True)  # fmt: skip


@pytest.mark.parametrize(
    "cell, barostat",
    [
        (bulk("Cu"), "iso"),
        (bulk("GaAs", "zincblende", 5.65), "iso"),
        (ordered("AuCu3"), "iso"),
        (ordered("Au2Cu2"), "aniso"),  # L1₀ with c = a
        (bulk("Mg", orthorhombic=True), "aniso"),
    ],
)
def test_only_a_cubic_crystal_keeps_the_shape_of_its_box(cell, barostat):
    assert barostat_of(large_cell(cell, 64)) == barostat


@pytest.mark.parametrize(
    "off_eV, code, word", [(0.0, 3, ""), (0.005, 3, "warn"), (0.06, 4, "60.0")]
)
def test_energies_must_not_depend_on_the_shape_of_the_cell(tmp_path, off_eV, code, word):
    shapes = []

    def after(atoms):
        shapes.append(atoms.cell.array / atoms.get_volume() ** (1 / 3))
        if not np.allclose(shapes[0], shapes[-1], atol=1e-4):
            atoms.calc.results["energy"] += off_eV * len(atoms)
        return atoms

    found, said, inputs = run_loop(prepare(tmp_path), after=after)
    assert found == code and word in said and ("two shapes" in said) == bool(off_eV)
    assert len(inputs) == (8 if code == 4 else 9)


def test_the_first_melts_are_not_halted_at_the_spread_of_cold_crystals():
    cold = Conditions(1600.0, 0.0, 0.003, 16)
    assert lenient(cold, "melt").spread_eV > 0.1 > lenient(cold, "crystal").spread_eV > 0.01


# --- The length of runs ---------------------------------------------------------------------------


class FakeRun:
    """A run whose sampling error falls as 1/√steps."""

    def __init__(self, folder, sampling, model, reasons=()):
        self.folder, self.n_steps, self.given = folder, 1000, (sampling, model, [*reasons])

    def sampled(self):
        sampling, model, reasons = self.given
        errors = sampling * (1000 / self.n_steps) ** 0.5, model
        verdict = "doubtful" if reasons else "ok"
        return Sampled(Value(300.0, 1.0, *errors, verdict, reasons, observable="a"), [self])


def lengths(*runs, is_last=False):
    def go_on(run, steps, reason):
        run.n_steps += steps

    continued(lambda: [run.sampled() for run in runs], {"a": 1.0}, go_on, 1000, is_last)
    return [run.n_steps // 1000 for run in runs]


def reasons_of(inefficiency=1.0, noise=0.0):
    higher = (Order("second", 0.0, noise),)
    sizes = 1000, 1000.0, 1000.0, inefficiency, np.ones(2), np.ones(2), 1.0, higher, 0.1
    return judge(Evidence("cumulant", *sizes))[1]


def test_a_run_is_continued_only_where_that_decides():
    assert lengths(FakeRun("a", 1.9, 0.5), FakeRun("b", 0.5, 0.5)) == [4, 1]
    assert lengths(FakeRun("a", 1.9, 0.5), FakeRun("b", 0.5, 1.5)) == [1, 1]
    assert lengths(FakeRun("a", 1.9, 0.5), FakeRun("b", 2.0, 3.0), is_last=True) == [4, 2]
    assert lengths(FakeRun("a", 0.01, 0.5, reasons_of(noise=5.0))) == [4]
    assert lengths(FakeRun("a", 0.01, 1.5, reasons_of(noise=5.0))) == [1]
    short = FakeRun("a", 0.01, 0.5, reasons_of(inefficiency=100.0)).sampled().value
    assert need_of(short, 1.0, 16) == "it is too short"


def test_an_error_beyond_the_longest_run_costs_no_further_dft():
    """The steps that the message advises are enough."""
    with pytest.raises(NeedsUser, match="needs about 400000; set steps = 50000 in"):
        lengths(run := FakeRun("a", 20.0, 0.5))
    assert run.n_steps == 1000

    def go_on(run, steps, reason):
        run.n_steps += steps

    (value,) = continued(lambda: [run.sampled()], {"a": 1.0}, go_on, 50000, False)
    assert value.is_met(1.0)


# --- Values ---------------------------------------------------------------------------------------


def measured(name, mean, spread, noise=1e-4, kelvin=300.0):
    members = mean + spread * np.linspace(-1, 1, 16)
    origin = Origin(name, "Å", {"f" * 64: "model.pt"}, runs=(f"{kelvin}",))
    result = from_members(
        mean, 1e-3, members, noise, verdict="ok", reason_details=[], origin=origin
    )
    return result, values_of(result, kelvin, name)[0]


def test_a_value_is_a_result():
    """Where noise hides the model error, its attribute is the bound; its JSON is as all."""
    for spread in (2e-3, 1e-5):
        result, value = measured("a", 3.0, spread)
        assert isinstance(value, Result) and value.model_error_is_bound == (spread < 1e-4)
        assert value.model_error == value.model_error_or_bound == result.model_error_or_bound
        np.testing.assert_equal(value.numbers(), result.numbers())
        np.testing.assert_equal((2 * value).numbers(), (2 * result).numbers())


def test_a_reason_of_an_old_folder_has_the_words_of_today(template):
    keep("learn.toml", [Value(300.0, reason_details=["the run left what the committee knows"])])
    content = read_json(path := Path("learn/rounds.json"), "")
    del content["rounds"][0]["values"][0]["reason_details"]
    write_json(path, content | {"version": 4})
    assert "far from the training data" in Rounds(read_learn("learn.toml"), {}).lines(0)[1]


def test_the_json_is_read_by_combine_and_the_figure_marks_invalid_rounds(
    template, capsys, monkeypatch
):
    edit(observable='["a", "c"]')
    pairs = {(x, t): measured(x, mean, 2e-3, kelvin=t) for x, mean in (("a", 3.0), ("c", 5.0))
             for t in (300.0, 600.0)}  # fmt: skip
    values = [value for _, value in pairs.values()]
    left = [
        Value(x.temperature_K, reason_details=["left"], observable=x.observable) for x in values
    ]
    rounds = keep("learn.toml", left, values, values)
    capsys.readouterr()
    assert main(["learn", "learn.toml", "--status", "--json"]) == 0
    printed = capsys.readouterr()
    assert "a = 3.0000 ± 0.0010 (sampling) ± 0.0013 (model) Å at 300 K" in printed.err
    content = json.loads(printed.out)
    assert content["reached"] and content["temperatures"][1]["inputs"]["n_atoms"] == 108
    Path("a.json").write_text(json.dumps(content | {"temperatures": content["temperatures"][:1]}))
    ratio, true = combine("x.c / x.a", {"x": "a.json"}), pairs["c", 300][0] / pairs["a", 300][0]
    assert [ratio.mean, ratio.model_error] == pytest.approx([5 / 3, true.model_error])

    figures = []
    monkeypatch.setattr("quorum_md.learning.averages.figure.save", lambda x, _: figures.append(x))
    rounds.draw()
    for axes in figures[0].axes:
        marks = [[*line.get_xdata()] for line in axes.lines if line.get_marker() == "x"]
        assert marks.count([49]) == 2
        orange = [line.get_label() for line in axes.lines if line.get_color() == ORANGE]
        assert orange == ["± model, 300 K", "± model, 600 K"]
