"""Reasons are data: their kinds survive copies and files, and decide in place of their words."""

import copy
import json
import pickle
import re
from pathlib import Path

import numpy as np
import pytest

from quorum_md.averages import reweight
from quorum_md.base.reasons import Kind, Problem, Reason, problem_in, verdict_of
from quorum_md.base.remedies import Remedy, override_advice
from quorum_md.cli import parser_of
from quorum_md.cli.advice import remedies_of
from quorum_md.errors import QuorumError
from quorum_md.learning.averages.state.round import Value, values_of
from quorum_md.learning.averages.state.verified import Correction, DftValue
from quorum_md.migrations.stored_reasons import restored, with_details, with_reasons

REASON = Reason(Kind.DRIFT, "it moves (a; b)", "wait", "invalid")


@pytest.mark.parametrize("again", [copy.deepcopy, lambda x: pickle.loads(pickle.dumps(x))])
def test_a_reason_has_a_sentence_and_keeps_its_parts(again):
    assert str(again(REASON)) == "it moves (a; b); wait" and vars(again(REASON)) == vars(REASON)
    error = again(QuorumError(Problem("is odd", "change it", "key")))
    assert str(error) == "key: is odd; change it" and problem_in(error).fact == "is odd"
    assert (
        verdict_of([]) == "ok" and verdict_of([REASON.but(level="doubtful"), REASON]) == "invalid"
    )


def test_files_keep_the_kind_whatever_the_words_are():
    value = Value(300.0, 1.0, 0.1, 0.1, "invalid", [REASON.but(fact="it melts; or not")])
    (again,) = with_reasons(json.loads(json.dumps(with_details(value))))["reason_details"]
    assert vars(again) == vars(value.reason_details[0])
    assert with_reasons(value.numbers())["reason_details"][0].kind == Kind.DRIFT
    assert (2 * value).numbers()["reason_kinds"] == ["drift"]
    assert restored("new", "doubtful", "of_a_later_version").kind == Kind.OTHER


@pytest.mark.parametrize(
    ("sentence", "kind"),
    [
        ("its run fails (LAMMPS: ERROR: Lost atoms; log has more)", "run_fails"),
        ("melt holds nowhere in the range (at 900 K it boils)", "boils"),
        ("the run left the data of the model at step 100: atom 3 (Mo); fit", "outside_data"),
        ("it loses some of its Bragg peaks", "transforms"),
        ("the melt has frozen, or is too viscous for this run", "freezes"),
        (
            "one frame, after 0 % of the run, makes 99 % of what members differ by; discard",
            "bad_start",
        ),
        (
            "cumulant expansion: the run does not show how large the third order is",
            "unresolved_order",
        ),
        ("cumulant expansion: the second order is 40 % of the first", "higher_orders"),
        ("something else; do this", "other"),
    ],
)
def test_sentences_of_former_releases_get_their_kinds(sentence, kind):
    assert str(restored(sentence, "invalid")) == sentence and restored(sentence, "ok").kind == kind


def test_a_spoilt_frame_does_not_make_the_dft_value_of_a_drifting_run_ok():
    rng = np.random.default_rng(5)
    series = rng.normal(size=2000) + np.linspace(0, 0.25, 2000)
    energies_eV = 1e-4 * rng.normal(size=(2000, 8))
    for kind in (Kind.DRIFT, Kind.BAD_START):
        (value,) = values_of(reweight(series, energies_eV, kT_eV=0.025), 300.0, "x")
        assert value.reason_kinds == [kind]
        assert DftValue(value, Correction("x", 300.0, 0.0, 0.01, 0.01)).verdict == "doubtful"
        series[0], energies_eV[0] = 4.0, 200 * energies_eV[0]
    value.reason_details = [Reason(Kind.HIGHER_ORDERS, "in any words")]
    assert DftValue(value, Correction("x", 300.0, 0.0, 0.01, 0.01)).verdict == "ok"


def test_the_manual_has_every_kind():
    text = (Path(__file__).parents[2] / "docs/reference/reasons.md").read_text("utf-8")
    assert re.findall(r"(?m)^\| `(\w+)`", text) == [*Kind]


@pytest.mark.parametrize(
    ("words", "advised"),
    [
        (
            "fit x -o y.pt",
            "elements cell units energy-key forces-key no-stress members learning-rate",
        ),
        ("phases x", ""),
    ],
)
def test_a_command_advises_the_options_that_it_has(words, advised):
    command, *arguments = words.split()
    with override_advice(remedies_of(parser_of(command).parse_args(arguments))):
        assert {*re.findall(r"--([\w-]+)", " ".join(map(str, Remedy)))} == {*advised.split()}
    assert "--" not in " ".join(map(str, Remedy))
