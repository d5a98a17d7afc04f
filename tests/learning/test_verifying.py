"""The verification at the end of the loop, and the decisions that rest on it.

The folder is that of `test_former_folders`: copper at 300 K, with 64 calculations in two rounds.
"""

import json
from concurrent.futures import Executor, Future
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from dft_tools import change
from test_former_folders import content, finished, unpacked  # noqa: F401  fixtures

from quorum_md.base.reasons import Kind, Reason
from quorum_md.base.remedies import Remedy, override_advice
from quorum_md.cli import main
from quorum_md.errors import warn
from quorum_md.learning import learn
from quorum_md.learning.averages.goals.one_phase import Crystal
from quorum_md.learning.averages.goals.study import NotCovered, as_cell, size_error, upright
from quorum_md.learning.averages.input import REMEDIES, read_learn
from quorum_md.learning.averages.state.folder import Folder
from quorum_md.learning.averages.state.rounds import Value
from quorum_md.learning.averages.state.verified import ENDED, Correction, Record
from quorum_md.learning.common.cells import scaled, small_cells
from quorum_md.learning.common.loop import telling_warnings
from quorum_md.models import load_potential
from quorum_md.models.dft.inputs import name_of
from quorum_md.verification.shifts import Shift
from quorum_md.verification.small_run import Judged, added

STRETCH, NAME = 1.005, "lattice_parameter:fcc"


class Stretched(Executor):
    """The last committee with longer lengths as DFT: all its lengths are `STRETCH` times larger."""

    def __init__(self, n_until_kill=None):
        self.potential = load_potential("learn/round-02/model.pt")
        self.inputs, self.n_until_kill = [], n_until_kill

    def submit(self, run):
        folder, future = run.__self__.folder, Future()
        is_check = folder.name.startswith("again-")  # the folder's own calculator answers it
        if not (is_check or (folder / "output.extxyz").exists()):
            if len(self.inputs) == self.n_until_kill:
                raise KeyboardInterrupt
            self.inputs.append(atoms := read(folder / "input.extxyz"))
            short = scaled(atoms, 1 / STRETCH)
            short.calc = self.potential.calculator(outside="ignore")
            results = {"forces": short.get_forces() / STRETCH}
            results |= {"stress": short.get_stress() / STRETCH**3}
            atoms.calc = SinglePointCalculator(
                atoms, energy=short.get_potential_energy(), **results
            )
            (folder / ".settings").write_text(run.__self__.stamp)
            write(folder / "output.extxyz", atoms)
        future.set_result(run())
        return future


def allow(n_calculations):
    keys = f"single_points = 20\ncalculations = {n_calculations}"
    change("learn.toml", "atoms = 4", f"atoms = 4\n{keys}")


def run(dft=None):
    said = []
    return learn("learn.toml", executor=dft, tell=said.append), "\n".join(said)


@pytest.mark.slow
def test_the_value_of_dft_is_exact_after_a_kill_and_within_the_budget(capsys):
    allow(84)
    change("learn.toml", "error = 0.02", "error = 0.01")
    with pytest.raises(KeyboardInterrupt):
        run(killed := Stretched(n_until_kill=7))
    code, said = run(again := Stretched())
    inputs = killed.inputs + again.inputs
    assert len(inputs) == len({*map(name_of, inputs)}) == 20
    assert all(len(atoms) == 4 and len(atoms.info["kpts"]) == 16 for atoms in inputs)
    assert code == 3 and "DFT contradicts the committee" in said and "are spent" in said

    change("learn.toml", "error = 0.01", "error = 0.02")  # a shift of 0.018 Å no longer matters
    assert main(["learn", "learn.toml", "--status", "--json"]) == 0
    printed = capsys.readouterr()
    assert "DFT, 300 K   3.6" in printed.err and "± 0.02: DFT 3.6" in printed.err
    (value,) = (report := json.loads(printed.out))["temperatures"][0]["observables"]
    dft, true_shift = value["dft"], (STRETCH - 1) * value["mean"]
    assert report["verified"] and report["n_calculations"] == 84
    assert dft["mean"] == pytest.approx(value["mean"] + value["dft_shift"])
    assert abs(value["dft_shift"] - true_shift) < 3 * value["dft_shift_error"] < true_shift / 2


@pytest.mark.slow
def test_another_observable_is_verified_by_the_same_single_points():
    allow(84)
    assert run(Stretched())[0] == 0
    change("learn.toml", f'"{NAME}"', '["Volume", "density", "heat_capacity"]')
    change("learn.toml", "error = 0.02", "error = [8, 0.2, 1000]")
    code, said = run(dft := Stretched())
    assert not dft.inputs and "heat_capacity is not verified: fluctuations" in said
    entry = content()["rounds"][-1]
    pairs = zip(entry["values"], entry["verification"]["corrections"], (3, -3), strict=False)
    for value, correction, power in pairs:
        true_shift = (STRETCH**power - 1) * value["mean"]
        error = np.hypot(correction["single_point_error"], correction["run_error"])
        assert abs(correction["shift"] - true_shift) < 3 * error < abs(true_shift) / 2
    assert code == 3 and entry["check"] > 2.5  # the plain check sees the other pressure


@pytest.mark.slow
def test_after_a_contradiction_the_next_fit_has_the_single_points(monkeypatch):
    monkeypatch.setattr(
        "quorum_md.models.density.fit.outliers", lambda _, files, stress: [f"{files[0]}: differs"]
    )
    allow(86)
    change("learn.toml", "error = 0.02", "error = 0.01")
    code, said = run(dft := Stretched())
    assert code == 3 and len(dft.inputs) == 22 and said.count("round 3: ") == 1
    n_fitted = [
        sum(not x.info.get("held_out") for x in read("learn/labels.extxyz", f":{n}"))
        for n in (64, 84)
    ]
    n_told = int(said.partition("round-03/model.pt to ")[2].split()[0])
    assert n_fitted[0] + 15 == n_fitted[1] <= n_told
    assert "  warning: learn/labels.extxyz: differs" in said


def test_a_small_budget_keeps_the_plain_check_and_says_what_is_needed():
    allow(83)
    code, said = run()
    assert code == 0 and "not verified (allow 84 calculations in [dft])" in said
    change("learn.toml", "= 83", "= 84")
    assert main(["learn", "learn.toml", "--status"]) == 3


def test_a_goal_without_a_verification_says_so(monkeypatch):
    def study(*_):
        raise NotCovered("it moves")

    monkeypatch.setattr(Crystal, "study", study)
    allow(150)
    code, said = run()
    assert code == 0 and f"{NAME} is not verified: it moves" in said and "last check" in said


def with_model_errors(*errors_A):
    """The rounds of the folder, replaced by some with these model errors."""
    rounds = Folder(read_learn("learn.toml")).rounds
    last = replace(rounds.rounds[-1], check=np.nan)
    rounds.rounds = [
        replace(last, n_calculations=40 + 8 * k, values=[replace(last.values[0], model_error=x)])
        for k, x in enumerate(errors_A)
    ]
    return rounds


@pytest.mark.parametrize(
    "errors_A, is_flat",
    [
        ((0.05, 0.06, 0.047, 0.05), True),
        ((0.05, 0.06, 0.047), False),
        ((0.05, 0.06, 0.04, 0.05), False),
        ((0.021, 0.03, 0.0195, 0.03), False),
        ((np.nan, 0.06, 0.06, 0.06), False),
    ],
)
def test_the_model_error_is_flat_if_half_as_much_data_again_do_not_lower_it(errors_A, is_flat):
    assert with_model_errors(*errors_A).is_flat_with() == is_flat


def test_a_flat_model_error_ends_the_loop_until_the_committee_is_changed():
    with_model_errors(0.05, 0.05, 0.05, 0.05).save()
    code, said = run()
    assert code == 4 and "more rounds do not help" in said
    change("learn.toml", "epochs = 20", "epochs = 30")
    assert not Folder(read_learn("learn.toml")).rounds.is_stuck


@pytest.mark.parametrize(
    "numbers, verdict, is_done, is_stuck",
    [
        ((0.03, 0.01, 0.01), "ok", True, False),
        ((0.03, 0.03, 0.01), "ok", False, True),
        ((0.03, 0.01, 0.03), "ok", False, True),
        ((0.20, 0.01, 0.01), "ok", False, False),
        ((0.03, 0.01, 0.01), "doubtful", False, False),
    ],
)
def test_the_value_of_dft_decides_where_the_model_error_is_flat(
    numbers, verdict, is_done, is_stuck
):
    allow(150)
    rounds = with_model_errors(0.05, 0.05, 0.05, 0.05)
    corrections = [Correction(NAME, 300.0, *numbers, verdict)]
    rounds.rounds[-1].verification = Record([4, 20], 64, ENDED, corrections)
    assert (rounds.is_done, rounds.is_stuck) == (is_done, is_stuck)


def test_a_flat_model_error_begins_the_verification(monkeypatch):
    def study(*_):
        raise NotCovered("it was tried")

    monkeypatch.setattr(Crystal, "study", study)
    allow(150)
    with_model_errors(0.05, 0.05, 0.05, 0.05).save()
    Path("learn/round-02").rename("learn/round-04")
    code, said = run()
    assert code == 4 and "it was tried" in said


def test_dft_gets_the_edges_and_moments_of_its_cell():
    primitive = bulk("Fe", a=2.87)
    primitive.set_initial_magnetic_moments([2.3])
    for cell in small_cells(primitive, 6):
        cell.info["kpts"], frame = np.zeros((1, 3)), scaled(upright(cell), 1.02)
        edges = frame.cell.array.copy()
        frame.set_cell([[1, 0, 0], [-1, 1, 0], [1, 1, 1]] @ edges)  # as LAMMPS flips a box
        atoms = as_cell(frame, cell)
        np.testing.assert_allclose(atoms.cell.array, edges, atol=1e-12)
        np.testing.assert_allclose(atoms.cell.cellpar(), scaled(cell, 1.02).cell.cellpar())
        assert (atoms.get_initial_magnetic_moments() == 2.3).all() and "kpts" in atoms.info


def test_the_error_of_the_size_is_the_part_of_the_members_that_differs():
    rng = np.random.default_rng(0)
    shared, own, noise = rng.normal(0, [[5.0], [1.0], [0.25]], (3, 4000))
    large = Value(300.0, members=[*(4 * shared + own)], model_error_noise=0.0)
    small = Value(300.0, members=[*(shared + noise)], model_error_noise=0.25)
    assert size_error(large, small, 4.0) == pytest.approx(1.0, abs=0.07)


def test_errors_of_one_run_add_linearly_and_those_of_others_in_squares():
    term = Judged(Shift(np.array([2.0]), np.array([[3.0], [4.0]]), np.array([1.0])), [])
    terms = [term, term.times(-0.75)]
    for is_one_run, errors in ((True, [1.25, 1.75]), (False, [6.25, 1.25])):
        shift = added(terms, is_one_run=is_one_run).shift
        assert [*shift.value, *shift.point_error, *shift.run_error] == pytest.approx([0.5, *errors])


def test_warnings_on_the_data_are_told_once_with_advice_for_learn(said):
    told = set()
    for off_GPa in (1.2, 1.3):
        with telling_warnings(told), override_advice(REMEDIES):
            warn(Reason(Kind.FEW_SINGLE_POINTS, "fit: α rests on 12 held-out structures"))
            warn(f"off by {off_GPa}; correct it, or {Remedy.NO_STRESS_OF_SOME}")
    assert said == ["  warning: off by 1.2; correct it, or set stress = false in [dft]"]
