"""A program that was written for a released version finds everything that it uses.

Signatures may grow, but former arguments keep their places. Names may change or move, if
`_compat.former` lists them. Commands, run files, LAMMPS keywords, paths and keys of JSON may only
be added to. A new public name must be listed in promised.txt.
"""

import importlib
import pkgutil
import re
from functools import cache
from pathlib import Path

import json_keys
import new_names
import pytest
import surface
from surface import names_in

from quorum_md._io.files import sha256_of
from quorum_md.cli import COMMANDS
from quorum_md.models.potential import DATA

RELEASED = Path(__file__).parent / "released"
PYTHON = ("def", "class", "method", "value")
LINES = {line for path in RELEASED.glob("*.txt") for line in path.read_text("utf-8").splitlines()}


def arguments_missing(former, today):
    """Arguments of a former signature that the current one no longer accepts in the same way."""

    def split(signature):
        words = [word for word in signature[1:-1].split(", ") if word]
        n_placed = words.index("*") if "*" in words else len(words)
        return [word.rstrip("=") for word in words[:n_placed]], {*words} - {"*"}

    (placed, before), (placed_now, now) = split(former), split(today)
    if {"**", "**options"} & now:
        return set()
    names = {word.rstrip("=") for word in now}
    moved = {a for a, b in zip(placed, [*placed_now, *placed], strict=False) if a != b}
    optional = {word.rstrip("=") for word in before if word.endswith("=")}
    required = {word for word in now if word[-1] != "=" and word[0] != "*"}
    new = required - {word.rstrip("=") for word in before}
    return {word.rstrip("=") for word in before} - names | moved | new | optional & required


def resolve(name):
    """The object with a dotted name; None for a dataclass field that only instances have."""
    owner, _, field = name.rpartition(".")
    place = pkgutil.resolve_name(owner)
    if any(field in names_in(kind) for kind in getattr(place, "__mro__", ())):
        return getattr(place, field, None)
    return pkgutil.resolve_name(name)


@cache
def surface_today():
    return frozenset(surface.surface())


@pytest.mark.parametrize("release", sorted(RELEASED.glob("*.txt")), ids=lambda path: path.stem)
def test_what_was_released_is_there(release):
    today, gone = surface_today(), []
    for line in release.read_text().splitlines():
        kind, name = line.split(" ", 1)
        if kind == "required":  # may become optional
            continue
        if kind == "json":  # has a test of its own
            continue
        if kind == "module":
            importlib.import_module(name)
            continue
        if kind not in PYTHON:
            if line not in today:
                gone.append(line)
            continue
        name, _, former = name.partition("(")
        try:
            thing = resolve(name)
        except (ImportError, AttributeError):
            gone.append(line)
            continue
        function = thing.__init__ if isinstance(thing, type) else thing
        for old, new in getattr(function, "former_keywords", {}).items():
            former = re.sub(rf"\b{old}\b", new, former)
        if former and (missing := arguments_missing(f"({former}", surface.signature(thing))):
            gone.append(f"{name}: {', '.join(sorted(missing))}")
    assert not gone, "\n".join(gone)
    former = release.read_text()
    stricter = {line for line in today if line.startswith("required") and line not in former}
    assert not [line for line in stricter if line.replace("required", "toml") in former]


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
    options = [line.split() for line in LINES if re.fullmatch("command .* --json", line)]
    assert covered == {words[2] for words in options} <= COMMANDS.keys()


def test_every_new_public_name_is_a_decision():
    lines = new_names.undecided()
    advice = "Give these names a leading _, or list them in tests/contract/promised.txt:"
    assert not lines, "\n".join([advice, *lines])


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
