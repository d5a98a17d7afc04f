"""The runs and the verification of `quorum learn` for a transition, on made-up phases."""

from dataclasses import replace
from pathlib import Path

import made_up_phases
import numpy as np
import pytest
from ase.build import bulk
from made_up_phases import Alone, K, Model
from test_phases_dft import MODELS, changed, dft, use  # noqa: F401  a fixture

from quorum_md.base.files import read_json, write_json
from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import DOES_NOT_FLOW, FREEZES, LEAVES_SITES, MELTS, change_by
from quorum_md.learning.averages.goals import goal_of, melting_point
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import make_plan
from quorum_md.learning.averages.runs import by_phases as _by_phases
from quorum_md.learning.averages.runs.melting import MeltingRun
from quorum_md.learning.averages.state.folder import Folder
from quorum_md.learning.averages.state.rounds import Value
from quorum_md.learning.common.committee import Conditions
from quorum_md.models.dft.labeller import NeedsUser
from quorum_md.phases import run

INPUT = """[structure]
file = "fcc.xyz"
[dft]
command = "true {{input}} {{output}}"
atoms = 16
[average]
observable = "{}"
temperatures_K = [{}]
error = {}
[transition]
{}
"""
TWO = 'file = "bcc.xyz"\nnames = ["fcc", "bcc"]'
OFFSETS_EV = np.linspace(-3e-4, 3e-4, 16)
CRYSTAL = replace(MODELS["fcc"], offsets=lambda *_: 0 * OFFSETS_EV)
MELT, BCC = (replace(MODELS[x], offsets=lambda *_: OFFSETS_EV) for x in ("melt", "bcc"))


class Loop:
    """The goal of a learn.toml, and the arguments of its first round."""

    def __init__(self, *texts):
        Path("learn.toml").write_text(INPUT.format(*texts))
        file = read_learn("learn.toml")
        self.goal = goal_of(make_plan(file), Folder(file))
        (model := file.folder / "round-01" / "model.pt").parent.mkdir(parents=True, exist_ok=True)
        model.touch()
        self.given = model, None, [Conditions(texts[1], 0.0, 1.0, 16)]

    def value(self):
        (value,) = self.goal.values(*self.given)
        return value


@pytest.fixture
def phases(use, monkeypatch):  # noqa: F811
    """`quorum phases` runs in this process, and pinning finds 1000 K."""
    for name, a in (("fcc", 3.6), ("bcc", 2.9)):
        bulk("Cu", name, a=a, cubic=True).write(f"{name}.xyz", format="extxyz")

    def run_here(words, folder, *_):
        return run(str(folder / words[-1]), Alone())

    monkeypatch.setattr(_by_phases, "run_quorum", run_here)
    monkeypatch.setattr(_by_phases, "has_fix_gjf", lambda: True)
    monkeypatch.setattr("quorum_md.learning.averages.plan._check_box", lambda *_: None)
    monkeypatch.setattr(melting_point, "early_melting_point", lambda *_: Value(1, model_error=0.0))

    def pinned(self, kelvin, steps):
        self.folder.mkdir(exist_ok=True)
        return Value(kelvin, 1000.0, 1.0, 1.0, "ok"), kelvin

    monkeypatch.setattr(MeltingRun, "_run", pinned)
    return use


def score(value, exact_K):
    return (value.mean - exact_K) / value.sampling_error


@pytest.mark.slow
@pytest.mark.parametrize("guess_K", [800, 1900])
def test_a_melting_point_is_found_from_a_far_guess(phases, guess_K, said):
    crystal = replace(CRYSTAL, change=lambda T, P, x: MELTS if T > 1500 else "")
    melt = replace(MELT, change=lambda T, P, x: FREEZES if T < 1000 else "")
    phases({"crystal": crystal, "melt": melt})
    value = (loop := Loop("melting_point", guess_K, 8, "")).value()
    assert abs(score(value, 1250)) < 3 and value.is_met(8) and value.temperature_K == guess_K
    assert value.model_error == pytest.approx(OFFSETS_EV.std(ddof=1) / 1.2 / K, rel=0.1)
    assert not any("pinning" in line for line in said)
    assert loop.goal.lengthen(*loop.given, [value])
    assert loop.value().sampling_error < 0.75 * value.sampling_error


def test_a_melt_that_does_not_flow_is_pinned(phases, said):
    melt = replace(MELT, change=lambda T, P, x: DOES_NOT_FLOW if T < 1320 else "")
    phases({"crystal": CRYSTAL, "melt": melt})
    assert (loop := Loop("melting_point", 1300, 20, "")).value().mean == 1000
    assert "pinning in place of free energies, as melt is unstable at 1280 K" in said[1]
    assert loop.value().mean == 1000 and len(said) == 3  # nothing runs again


def test_a_crystal_without_an_anchor_is_pinned_unless_the_input_forbids_it(
    phases, monkeypatch, said
):
    def anchor_block(model, *job, plain=made_up_phases.anchor_block):
        return plain(model, *job) | {"change": LEAVES_SITES if model is CRYSTAL else ""}

    monkeypatch.setattr(made_up_phases, "anchor_block", anchor_block)
    monkeypatch.setattr(_by_phases, "_MOST_MOVES", 0)
    phases({"crystal": CRYSTAL, "melt": MELT})
    value = Loop("melting_point", 1300, 20, 'method = "phases"').value()
    assert value.is_unknown and "its thermodynamic integration fails" in value.reasons[0]
    said.clear()
    assert Loop("melting_point", 1300, 20, "").value().mean == 1000
    assert any("as crystal has no free energy" in line for line in said)


def test_a_committee_that_explodes_gets_more_data_and_is_not_pinned(phases, monkeypatch):
    monkeypatch.setattr(_by_phases, "_MOST_MOVES", 0)
    phases(
        {
            "crystal": CRYSTAL,
            "melt": replace(MELT, change=lambda *_: change_by(QuorumError("lost"))),
        }
    )
    assert Loop("melting_point", 1300, 20, "").value().is_unknown


def test_a_folder_of_a_former_version_goes_on_by_pinning(phases):
    phases({"crystal": CRYSTAL, "melt": MELT})
    Loop("melting_point", 1300, 20, "").goal.folder.rounds.save()
    assert "free energies" in Loop("melting_point", 1300, 20, "").goal.method_lines[0]
    content = read_json(path := Path("learn/rounds.json"), "")
    former = {key: x for key, x in content.items() if key not in ("was_pinning", "meshes")}
    write_json(path, former | {"version": 2})
    Loop("melting_point", 1300, 20, "").goal.folder.rounds.save()
    assert (
        "free energies" in Loop("melting_point", 1300, 20, 'method = "auto"').goal.method_lines[0]
    )
    loop = Loop("melting_point", 1300, 20, "")
    assert "begun so" in loop.goal.method_lines[0] and loop.value().mean == 1000


@pytest.mark.slow
def test_two_crystals_are_found_and_moved_to_dft(phases):
    models = {"fcc": CRYSTAL, "bcc": BCC}
    phases(models)
    value = (loop := Loop("transition_temperature", 1200, 15, TWO)).value()
    assert abs(score(value, 1500)) < 3 and value.is_met(15)
    study = loop.goal.study(*loop.given, [value])
    assert {kind for _, kind in study.samples} == {"crystal", "second_crystal"}
    code = dft(models, changed(models, bcc=lambda *_: -0.002))
    for sample, kind in study.samples:
        for row, frame in sample.wanted(40):
            assert len(loop.goal.for_dft(frame, kind)) == 16
            frame.calc = code(frame)
            sample.add(row, frame)
    (own,) = study.corrections()
    error_K = np.hypot(own.single_point_error, own.run_error)
    assert abs(own.shift + 0.002 / 0.4 / K) < 3 * error_K < 58 and own.verdict == "ok"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("timestep_kT", "advice"),
    [(0.0, r"give atoms = 1\d00 in \[run\]"), (0.0013, "; allow an error of 14 K")],
)
def test_a_box_that_is_too_small_for_the_error_needs_a_person(
    phases, monkeypatch, timestep_kT, advice
):
    """More atoms are advised only where the time step leaves room for the error."""
    monkeypatch.setattr("quorum_md.phases.fit.free_energy.TIMESTEP_ERROR_KT", timestep_kT)
    phases({"fcc": CRYSTAL, "bcc": replace(BCC, offsets=lambda *_: OFFSETS_EV / 3)})
    with pytest.raises(NeedsUser, match=advice):
        Loop("transition_temperature", 1500, 4, TWO).value()


@pytest.mark.parametrize(("spread", "is_unknown"), [(1, True), (300, False)])
def test_no_transition_counts_only_if_the_members_agree(phases, monkeypatch, spread, is_unknown):
    monkeypatch.setattr(_by_phases, "_MOST_MOVES", 0)
    high = Model(lambda T, P, x: -3.43 - 0.2 * K * T, offsets=lambda *_: spread * OFFSETS_EV)
    phases({"fcc": CRYSTAL, "bcc": high})
    value = Loop("transition_temperature", 1000, 20, TWO).value()
    assert value.is_unknown == is_unknown and "have no transition from 884" in value.reasons[0]
