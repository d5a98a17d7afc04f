"""PLUMED inputs as the readers of runs see them: statements, units, identity and support."""

import json
import re
from pathlib import Path

import pytest

from plumed_tools import needs_kernel
from quorum_md.base.plumed import find_kernel
from quorum_md.base.plumed_words import read_actions
from quorum_md.order_parameters import PlumedInput
from quorum_md.order_parameters.actions import is_bias
from quorum_md.runs.plumed import ACTIONS, applies_forces, look_up, read_facts
from quorum_md.runs.support import UNKNOWN
from quorum_md.units import HARTREE_EV, KJ_MOL_EV

ROOT = Path(__file__).parents[2]
METAD = """UNITS LENGTH=A ENERGY=eV
d: DISTANCE ATOMS=1,2
b: METAD ARG=d PACE=100 SIGMA=0.08 HEIGHT=0.004 FILE=HILLS
PRINT ARG=d,b.* STRIDE=100 FILE=COLVAR
"""


def facts(folder, text):
    (folder / "plumed.dat").write_text(text)
    return read_facts("plumed.dat", folder)


@pytest.mark.plumed
@needs_kernel
def test_the_table_has_every_action_of_the_installed_plumed():
    path = Path(find_kernel()).parent / "plumed" / "json" / "syntax.json"
    if not path.is_file():
        pytest.skip("this PLUMED has no list of its actions")
    actions = {name: x for name, x in json.loads(path.read_text()).items() if name.isupper()}
    biases = [name for name, x in actions.items() if "bias" in x["syntax"].get("output", {})]
    assert len(actions) > 100 and {"METAD", "RESTRAINT_SCALAR"} <= {*biases}
    assert [name for name in actions if look_up(name) is UNKNOWN] == []
    assert [name for name in biases if not (name in ACTIONS and applies_forces(name))] == []


def test_pinning_knows_the_same_biases():
    assert [name for name in ACTIONS if is_bias(name) != applies_forces(name)] == []


def test_statements_are_those_of_the_plugin():
    paths = [*ROOT.glob("inputs/plumed/*.dat"), *ROOT.glob("tests/**/*.plumed.dat")]
    paths = [path for path in paths if ".pdb" not in path.read_text()]  # made by other tests
    assert len(paths) > 10
    for path in paths:
        ours = read_actions(path, path.parent)
        for action, theirs in zip(ours, PlumedInput(path).statements, strict=True):
            pairs = (word.partition("=") for word in theirs.words)
            keywords = {key.upper(): " ".join(value.split()) for key, _, value in pairs}
            assert (action.name, action.keywords) == (theirs.action, keywords), path
            assert action.label == theirs.label or theirs.label.startswith("@"), path


@pytest.mark.parametrize(
    ("line", "energy_eV", "time_fs"),
    [
        ("", KJ_MOL_EV, 1e3),
        ("UNITS LENGTH=A", KJ_MOL_EV, 1e3),
        ("units energy=Ha time=fs  # comment", HARTREE_EV, 1.0),
        ("UNITS ...\n ENERGY=96.48533212\n TIME=0.002\n... UNITS", 1.0, 2.0),
        ("INCLUDE FILE=units.dat", 4.184 * KJ_MOL_EV, 1e3),
        ("UNITS NATURAL", None, None),
    ],
)
def test_units(tmp_path, line, energy_eV, time_fs):
    (tmp_path / "units.dat").write_text("UNITS ENERGY=kcal/mol\r\n")
    found = facts(tmp_path, f"{line}\ne: ENERGY\nBIASVALUE ARG=e\nENDPLUMED\nUNITS ENERGY=eV {{")
    assert (found.energy_eV, found.time_fs) == pytest.approx((energy_eV, time_fs))


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [
        ("UNITS", "RESTART\nUNITS", True),
        ("FILE=HILLS", "FILE=HILLS.2 RESTART=YES GRID_RFILE=grid CALC_RCT", True),
        ("STRIDE=100 FILE=COLVAR", "STRIDE=1 FILE=COLVAR.2\nFLUSH STRIDE=5", True),
        ("PRINT", "v: VOLUME\nt: TIME\nPRINT", True),
        ("b: METAD ARG=d PACE=100", "METAD LABEL=b PACE=100   ARG={d}", True),
        ("HEIGHT=0.004", "HEIGHT=0.008", False),
        ("ATOMS=1,2", "ATOMS=1,3", False),
        ("ENERGY=eV", "ENERGY=Ha", False),
        ("PRINT", "UPPER_WALLS ARG=d AT=3 KAPPA=1\nPRINT", False),
    ],
)
def test_only_the_bias_identifies_an_input(tmp_path, old, new, is_same):
    first = facts(tmp_path, METAD).digest
    assert (facts(tmp_path, METAD.replace(old, new)).digest == first) == is_same


@pytest.mark.parametrize("action", ["EXTERNAL ARG=d", "METAD ARG=d HEIGHT=0 PACE=1 RESTART=YES"])
def test_a_fixed_bias_is_identified_by_the_content_of_its_file(tmp_path, action):
    digests = []
    for name, content in {"a": "1", "b": "1", "c": "2"}.items():
        (tmp_path / name).write_text(content)
        digests.append(facts(tmp_path, f"d: DISTANCE ATOMS=1,2\n{action} FILE={name}").digest)
    assert digests[0] == digests[1] != digests[2]


@pytest.mark.parametrize(
    "text", ["", "METAD ...\n", "a: B C={", "}{", "INCLUDE FILE=plumed.dat", "INCLUDE", "\0\1"]
)
def test_a_damaged_input_states_nothing(tmp_path, text):
    found = facts(tmp_path, text)
    assert not found.is_read and found.energy_eV is None and not found.actions


def test_all_modules_of_biases_are_in_the_table():
    """PLUMED's default build, against which the table is tested, lacks these modules."""
    names = "OPES_EXPANDED VES_LINEAR_EXPANSION EDS DRR FISST MAZE_OPTIMIZER_BIAS FUNNEL LOGMFD"
    assert all(name in ACTIONS and applies_forces(name) for name in names.split())
    assert all(re.fullmatch(r"[A-Z][A-Z0-9_]*", name) for name in ACTIONS)


@pytest.mark.parametrize(
    ("columns", "bias", "acts"),
    [("d", "", False), ("d.bias", "", True), ("d", "RESTRAINT ARG=d AT=1 KAPPA=1", True)],
)
def test_an_unknown_action_with_a_printed_value_is_a_variable(tmp_path, columns, bias, acts):
    text = f"d: MY_ACTION ATOMS=1,2\n{bias}\nPRINT ARG=* FILE=COLVAR\n"
    before = facts(tmp_path, text)
    (tmp_path / "COLVAR").write_text(f"#! FIELDS time {columns}\n0 1\n")
    after = facts(tmp_path, text)
    assert any(action.name == "MY_ACTION" for action in after.actions) == acts
    assert after.digest == before.digest
