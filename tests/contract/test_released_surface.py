"""A program that follows the manual of the last release finds everything that it uses."""

import ast
import inspect
import re
from pathlib import Path

import documented
import json_keys
import pytest

from quorum_md.base.files import sha256_of
from quorum_md.cli import COMMANDS
from quorum_md.models.potential import DATA

RELEASED = Path(__file__).parent / "released"
LINES = {*(RELEASED / "json_keys.txt").read_text("utf-8").splitlines()}


def test_what_was_released_is_there():
    checkout = documented.Checkout(RELEASED.parents[2])
    lines = (RELEASED / "documented.txt").read_text("utf-8").splitlines()
    assert not [line for line in lines if not checkout.has(line.partition("\t")[0])]


def test_examples_use_only_names_of_the_reference():
    texts = documented.read_documentation(RELEASED.parents[2])
    page = texts["docs/reference/python.md"]
    assert "automodule" not in page
    listed = {*re.findall(r"(?m)^\.\. auto\w+:: ([\w.]+)", page)}
    known = [documented.resolve(name) for name in listed]
    constants = {*re.findall(r"[`.]([A-Z_0-9]+)`", page)}
    unlisted = set()
    for path, text in texts.items():
        trees = documented.parse_programs(path, text) if "quorum_md" in text else []
        aliases = documented.list_imports(trees)
        nodes = (node for tree in trees for node in ast.walk(tree))
        for name in {*aliases.values(), *(documented.name_node(x, aliases) for x in nodes)} - {""}:
            thing = documented.resolve(name)
            is_of_module = "." in name and inspect.ismodule(
                documented.resolve(name.rpartition(".")[0])
            )
            is_code = name != "quorum_md.libs" and not inspect.ismodule(thing)  # that is a folder
            if is_of_module and is_code and all(thing is not x for x in known):
                unlisted |= {f"{path}: {name}"} if name.split(".")[-1] not in constants else set()
    assert not unlisted


@pytest.mark.parametrize(
    "case",
    [pytest.param(x, marks=[pytest.mark.slow] * (x == "tune")) for x in json_keys.CASES],
)
def test_released_keys_of_json_are_there(case):
    """A key keeps its kind of value. One that was null in the case may have any."""
    today = json_keys.of_case(case)
    today |= {f"{line.rpartition(' ')[0]} null" for line in today}
    assert not sorted({line for line in LINES if line.startswith(f"json {case} ")} - today)


def test_every_command_that_was_released_with_json_has_a_case():
    cases = {line.split()[1] for line in LINES if line.startswith("json ")}
    assert cases <= json_keys.CASES.keys()
    covered = {json_keys.CASES[case][1].split()[0] for case in cases}
    options = [x.split() for x in documented.list_commands() if x.endswith(" --json")]
    assert covered == {words[2] for words in options} <= COMMANDS.keys()


@pytest.mark.parametrize(
    "model, sha256",
    [
        ("nbmotaw", "ac80ccd8dc8609e29d743ab7e17fcf121d95dc780753b4ef228db78d5cddb20f"),
        ("nbmotaw2", "ead4d9140306815cbb7e3920157237caea81b6ffbbf9e3370e9e42ced711b8e2"),
        ("nbmotaw3", "0c13da4c7d32acf2a0e3248b5349d418c539f7be42b1c0e6a553f0997e877e39"),
        ("hea25", "69f24a1d2b1e939edd84a01a783799401a4b491789f9b558dfb57d518c0685bd"),
        ("hea25v2", "4ff07a7205fdd4cab115bdf3ef7ca6e88306b699c2d81b350597cbaa49fa66d2"),
        ("water", "a5f507b136ab49a7c871b2cd0c31375bde2b374a7c9df433fff2fed2d22c5702"),
    ],
)
def test_a_shipped_name_stands_for_the_same_model(model, sha256):
    """Records name a model by its SHA-256, so a better model must get a new name."""
    assert sha256_of(DATA / f"{model}.pt") == sha256
