"""A PLUMED input, split into actions and keywords.

The readers of runs need no compiler, and must take every input that PLUMED has taken. The C++ of
`fix quorum/bias` splits in the same way, but refuses what it cannot evaluate.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from ..errors import QuorumError
from .text import read_text

_DOTS = "..."  # opens and closes a statement of several lines


class Action(NamedTuple):
    """One statement of a PLUMED input."""

    label: str  # "" if it has none
    name: str  # in capitals
    keywords: dict[str, str]  # by their names in capitals, without outer braces; "" for a flag


def read_actions(path: Path, folder: Path, _above: tuple[Path, ...] = ()) -> list[Action]:
    """Return the actions of an input, with those of included files in their places.

    `folder` is that in which PLUMED ran. Raises `QuorumError` for a missing or malformed file.
    """
    if path.resolve() in _above:
        raise QuorumError(f"{path}: includes itself, expected another input")
    actions = []
    for text in _split_statements(path):
        action = _parse_statement(_split_words(path, text))
        if action.name == "ENDPLUMED":
            break
        if action.name == "INCLUDE":
            name = action.keywords.get("FILE", "")
            included = folder / name if (folder / name).is_file() else path.parent / name
            actions += read_actions(included, folder, (*_above, path.resolve()))
        else:
            actions.append(action)
    return actions


def _split_statements(path: Path) -> Iterator[str]:
    """Yield the text of each statement, without comments and dots."""
    continued: list[str] | None = None
    for line in read_text(path, "a PLUMED input").splitlines():
        words = line.partition("#")[0].split()
        if continued is not None and words[:1] == [_DOTS]:
            yield from [" ".join(continued)] if continued else []
            continued = None
        elif words[-1:] == [_DOTS]:
            continued = [*(continued or []), *words[:-1]]
        elif continued is not None:
            continued += words
        elif words:
            yield " ".join(words)
    if continued is not None:
        raise QuorumError(f"{path}: ends inside a statement, expected a line with {_DOTS}")


def _split_words(path: Path, text: str) -> list[str]:
    """Split a statement at the blanks outside braces, and remove the outer braces."""
    words = [""]
    depth = 0
    for part in re.split(r"([{} ])", text):
        depth -= part == "}"
        if depth < 0:
            break
        if not depth and part == " ":
            words.append("")
        elif depth or part not in ("{", "}"):
            words[-1] += part
        depth += part == "{"
    if depth or not any(words):
        raise QuorumError(f"{path}: got {text[:40]!r}, expected an action with paired braces")
    return [word.strip() for word in words if word]


def _parse_statement(words: list[str]) -> Action:
    label = ""
    if words[0].endswith(":") and len(words) > 1:
        label = words[0][:-1]
        words = words[1:]
    keywords = {key.upper(): value for key, _, value in (x.partition("=") for x in words[1:])}
    return Action(keywords.pop("LABEL", label), words[0].upper(), keywords)
