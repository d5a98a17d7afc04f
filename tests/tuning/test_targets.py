"""Targets as users write them, and the transitions that their names choose."""

import json
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from quorum_md.analysis.reports import as_json
from quorum_md.averages.origin import Origin
from quorum_md.averages.result import from_members
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram
from quorum_md.tuning import tune
from quorum_md.tuning.responses import chosen_transition, split_part
from quorum_md.tuning.targets import Target, read_targets

sys.path.append(str(Path(__file__).parents[1] / "phases"))
from made_up_phases import Model, diagram_of, use


def result(mean, unit, name="x", verdict="ok"):
    own = {"verdict": verdict, "reason_details": [], "origin": Origin(name, unit)}
    return from_members(mean, 0.5, np.empty(0), 0.0, **own)


@pytest.mark.parametrize(
    ("text", "unit", "wanted"),
    [
        ("x=1281.5", "Å³", (1281.5, 0)),
        ("x = 1281,5 ± 0,5", "Å³", (1281.5, 0.5)),
        ("x=20.02+-0.01 A^3/atom", "Å³", (64 * 20.02, 0.64)),
        ("x=1.2815nm3", "Å³", (1281.5, 0)),
        ("x=543.1 pm +/- 0.1 pm", "Å", (5.431, 0.001)),
        ("x=0.9966 g/cm3", "g/cm³", (0.9966, 0)),
        ("x=1414 ± 2 °C", "K", (1687.15, 2)),
        ("x=996.6 ± 0.2 kg/m3", "g/cm³", (0.9966, 0.0002)),
        ("x=3.2400(2)", "Å", (3.24, 0.0002)),
        ("x=324.00(12) pm", "Å", (3.24, 0.0012)),
        ("x=1687(2)K", "K", (1687, 2)),
        ("x=1687K", "K", (1687, 0)),
        ("x=113 kbar", "GPa", (11.3, 0)),
        ("x=−0.6", "", (-0.6, 0)),
        ("x=Keep", "K", (7, 0)),
    ],
)
def test_values_are_converted_to_the_unit_of_the_quantity(text, unit, wanted):
    (target,) = read_targets([text])
    assert target.name == "x"
    assert target.wanted(result(7.0, unit), 64) == pytest.approx(wanted)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("volume", "write NAME=VALUE"),
        ("volume=", "expected a number"),
        ("volume=large", "expected a number"),
        ("volume=nan", "expected a number"),
        ("volume=1e300", "near the model's 7 Å³"),
        ("volume=-1e30", "near the model's 7 Å³"),
        ("volume=1e308 nm3/atom", "near the model's 7 Å³"),
        ("volume=7 ± 1e300", "near the model's 7 Å³"),
        ("volume=7.0(2)e3", "expected Å³"),
        ("volume=1,281", "may be 1281 or 1.281"),
        ("volume=1 ± -2", "expected 0 or more"),
        ("volume=1 A3 ± 2 nm3", "expected a number"),
        ("volume=5.431 A", 'with the unit "Å", expected Å³'),
        ("volume=1281 K", 'with the unit "K", expected Å³'),
        ("volume=none.json", "none.json"),
    ],
)
def test_unclear_targets_are_refused(text, message):
    with pytest.raises(QuorumError, match=message):
        read_targets([text])[0].wanted(result(7.0, "Å³"), 64)


def test_any_text_is_a_target_or_a_refusal():
    rng = np.random.default_rng(0)
    pieces = [*"=@±+-.,e^/ 0139KA[]", "keep", "volume", "°C", "atom", ".json", "nm3"]
    for _ in range(2000):
        text = "x=" * rng.integers(2) + "".join(rng.choice(pieces, rng.integers(1, 8)))
        try:
            assert np.isfinite(read_targets([text])[0].wanted(result(7.0, "Å³"), 64)).all()
        except QuorumError as error:
            assert "\n" not in str(error)


def test_a_name_keeps_its_options_and_may_choose_a_run():
    (target,) = read_targets({"coordination:cutoff_A=3@cold.log@300 K": 4})
    assert target == Target("coordination:cutoff_A=3", 4, 0, "", "cold.log", 300)
    assert read_targets("coordination:cutoff_A=3=4")[0][:2] == target[:2]
    assert split_part("unit_cell[c]") == ("unit_cell", "c")
    assert split_part("c_order[2]") == ("c_order[2]", "")


def test_results_in_json_are_targets_with_their_errors(tmp_path):
    def written(*results):
        entries = [x.numbers() | {"paired": False} for x in results]
        report = as_json({"inputs": {"temperature_K": 300.0}, "observables": entries})
        (path := tmp_path / "verified.json").write_text(json.dumps(report))
        return str(path)

    volume, melting = result(1300.0, "Å³", "Volume"), result(1436.0, "K", "diamond → melt")
    path = written(volume, melting)
    of_volume = Target("Volume", 1300, 0.5, "Å³", "", 300)
    assert read_targets([path]) == [of_volume, Target("diamond → melt", 1436, 0.5, "K")]
    assert read_targets([f"Volume={path}"]) == [of_volume]
    with pytest.raises(QuorumError, match='did you mean "Volume"'):
        read_targets([f"Volum={path}"])
    with pytest.warns(QuorumWarning, match="is doubtful"):
        read_targets([written(replace(volume, verdict="doubtful"))])
    with pytest.raises(QuorumError, match="is invalid"):
        read_targets([written(replace(volume, verdict="invalid"))])


def test_names_choose_one_transition(tmp_path, monkeypatch):
    models = {
        "fcc": Model(lambda *_: 0.0),
        "bcc": Model(lambda T, *_: 0.019 - 2e-5 * T),
        "melt": Model(lambda T, *_: 0.124 - 1.2e-4 * T),
    }
    use(monkeypatch, models)
    tables = [f'{x} = {{ structure = "{x}", formula = "Cu" }}' for x in ("fcc", "bcc")]
    diagram_of(
        tmp_path, "\n".join([*tables, 'melt = { melt = "Cu" }']), "temperatures_K = [900, 1100]"
    )
    diagram = read_fitted_diagram(str(tmp_path / "phases.toml"))

    def phases(name):
        return chosen_transition(Target(name, 1000.0), "phases.toml", diagram).phases

    assert phases("melting_point") == phases("bcc->melt") == ("bcc", "melt")
    assert phases("fcc → bcc") == ("fcc", "bcc")
    with pytest.raises(QuorumError, match="has several of these; name one of: fcc → bcc"):
        phases("transition")
    with pytest.raises(QuorumError, match='no such transition; did you mean "melting_point"'):
        phases("meltingpoit")


def test_absurd_ranks_are_refused_before_any_work(tmp_path):
    with pytest.raises(QuorumError, match="--ranks: got 1000000, expected at most 10000"):
        tune("nbmotaw3", "phases.toml", ["melting_point=3695"], tmp_path / "x.pt", ranks=10**6)
    assert not [*tmp_path.iterdir()]
