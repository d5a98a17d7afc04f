"""Defaults and types stay as they were released, and programs can save the results."""

import copy
import json
import lzma
import pickle
import pkgutil
import warnings
from dataclasses import replace

import h5py
import numpy as np
import pytest
import released_types
import yaml
from released_types import RELEASED, declaration_of, leaves, types_in

from quorum_md.base.reasons import Detail, Kind, Reason

VERSIONS = sorted(path.stem for path in RELEASED.glob("*.jsonl"))
REASON = Reason(Kind.DRIFT, "it moves", "wait", "invalid")


def recorded(version, kind):
    rows = map(json.loads, (RELEASED / f"{version}.jsonl").read_text().splitlines())
    return {name: content for own, name, content in rows if own == kind}


@pytest.fixture(scope="module")
def results():
    with warnings.catch_warnings(action="ignore"):
        return released_types.results()


def changes_of(name, before):
    """Defaults that differ, types that an argument has lost, and new types that are returned."""
    thing = pkgutil.resolve_name(name)
    now = declaration_of(thing)
    for argument, types in before["takes"].items():
        if argument not in now["takes"]:  # test_released_surface.py checks the names
            continue
        default = now["defaults"].get(argument)
        if before["defaults"].get(argument, default) != default:
            yield f"{name}({argument}): {before['defaults'][argument]} -> {default}"
        taken = {*now["takes"][argument]}
        lost = {*types} - taken - ({"int"} if "float" in taken else set())
        if lost and ("other" not in taken or "other" in types):
            yield f"{name}({argument}): takes no {', '.join(sorted(lost))}"
    if not isinstance(thing, type) and not {*now["returns"]} <= {*before["returns"]}:
        yield f"{name}: returns {', '.join(now['returns'])}"


@pytest.mark.parametrize("version", VERSIONS)
def test_functions_keep_their_defaults_and_types(version):
    changes = {x for pair in recorded(version, "declared").items() for x in changes_of(*pair)}
    assert not changes, "\n".join(sorted(changes))


@pytest.mark.parametrize("version", VERSIONS)
def test_options_keep_their_defaults(version):
    now = released_types.option_defaults()
    before = recorded(version, "option")
    changes = {f"{key}: {x} -> {now.get(key)}" for key, x in before.items() if now.get(key) != x}
    assert not changes, "\n".join(sorted(changes))


@pytest.mark.parametrize("version", VERSIONS)
def test_results_keep_their_types(results, version):
    now = types_in(results)
    changes = [
        f"{path}: {types} -> {now.get(path)}"
        for path, types in recorded(version, "result").items()
        if now.get(path, types if "[]" in path else None) != types  # a list may be empty
    ]
    assert not changes, "\n".join(changes)


def test_all_text_in_results_is_plain(results):
    found = (pair for name, x in results.items() for pair in leaves(x, name))
    texts = [(path, x) for path, x in found if isinstance(x, str)]
    assert sum(path.endswith(".reasons[]") for path, _ in texts) > 10
    assert not {path for path, text in texts if type(text) is not str}


def test_results_can_be_saved(results, tmp_path):
    for name, result in results.items():
        if not hasattr(result, "numbers") or not hasattr(result, "reasons"):
            continue
        result = replace(result, reason_details=[*result.reason_details, REASON])
        words = {key: getattr(result, key) for key in ("verdict", "reasons", "reason_kinds")}
        assert "other" not in result.reason_kinds, name
        tables = [words, {key: result.numbers()[key] for key in words}]
        assert tables[0] == tables[1]
        assert json.loads(json.dumps(tables)) == yaml.safe_load(yaml.safe_dump(tables)) == tables
        with h5py.File(tmp_path / "results.h5", "w") as file:
            file[name] = result.mean
            file[name].attrs.update(words)
            assert [*file[name].attrs["reasons"]] == result.reasons
            np.testing.assert_array_equal(file[name], result.mean)


def through_pickle(result):
    return pickle.loads(pickle.dumps(result))


def test_a_transition_of_phases_can_be_pickled(results):
    assert pickle.loads(pickle.dumps(results["transition"])).mean == results["transition"].mean


@pytest.mark.parametrize("again", [replace, copy.copy, copy.deepcopy, through_pickle])
def test_copies_keep_the_parts_of_reasons(results, again):
    for result in (x for x in results.values() if hasattr(x, "reasons")):
        other = again(replace(result, reason_details=["my own", REASON]))
        assert other.reasons == ["my own", "it moves; wait"]
        assert [*map(type, other.reasons)] == [str, str]
        assert other.reason_kinds == ["other", "drift"]
        assert vars(other.reason_details[1]) == vars(REASON)


@pytest.mark.parametrize("name", ["free energies", "melting point", "transition"])
def test_users_give_reasons_as_sentences(results, name):
    """The manual shows the argument `reasons` of these classes."""
    result = replace(results[name], verdict="invalid", reasons=["my own"])
    assert result.reasons == ["my own"]
    assert [(x.kind, x.level) for x in result.reason_details] == [("other", "invalid")]


@pytest.mark.parametrize("name", ["average", "position"])
def test_notes_are_plain_too(results, name):
    result = replace(replace(results[name], notes=["mind this", Detail("by the way")]))
    assert [*map(type, result.notes)] == [str, str]
    assert [x for x in result.notes if x in result.details] == ["by the way"]


@pytest.mark.parametrize("version", sorted(x.name[:5] for x in RELEASED.glob("*.pickle.xz")))
def test_released_pickles_open(version):
    stored = pickle.loads(lzma.decompress((RELEASED / f"{version}.pickle.xz").read_bytes()))
    assert {type(x) for result in stored.values() for x in result.reasons} == {str}
    average = stored["average"]
    doubled = average + average
    assert doubled.mean == 2 * average.mean and doubled.verdict == average.verdict != "ok"
    assert doubled.reason_kinds[0] == ("other" if version == "0.2.0" else "short_run")
