"""Checks of single values, whose errors say what was given and what was expected."""

import difflib
import json
import math
import re
from collections.abc import Iterable

from ..errors import QuorumError
from .reasons import Problem

_TIME = re.compile(r"(?:(\d+)-)?(\d+):(\d\d):(\d\d)$")


def at_least(name: str, value: int, least: int = 1) -> None:
    """Raise `QuorumError` if the value is too small."""
    expect(value >= least, name, value, f"a whole number of at least {least}")


def expect(good: object, name: str, value: object, expected: str) -> None:
    """Raise `QuorumError` about the value of the key `name` unless `good` is true."""
    if not good:
        got = f"{value:g}" if isinstance(value, float) else json.dumps(value, ensure_ascii=False)
        raise QuorumError(Problem(f"got {got}, expected {expected}", subject=name))


def one_of(name: str, value: str, known: Iterable[str]) -> None:
    """Raise `QuorumError` for an unknown word."""
    if value not in (names := list(known)):
        raise QuorumError(Problem(f'got "{value}"', nearest(value, names), name))


def duration_s(name: str, text: str) -> float:
    """Seconds in a duration such as "23:50:00" or "1-12:00:00"; infinite for "".

    Raises `QuorumError` for any other text.
    """
    if not text:
        return math.inf
    match = _TIME.match(text)
    if match is None:
        raise QuorumError(
            Problem(f'got "{text}", expected "HH:MM:SS" or "D-HH:MM:SS"', subject=name)
        )
    days, hours, minutes, seconds = (int(part or 0) for part in match.groups())
    return float(((24 * days + hours) * 60 + minutes) * 60 + seconds)


def nearest(word: str, known: Iterable[str]) -> str:
    """Advice for a misspelt word: 'did you mean "x"?', or the list of known words.

    A second word is named too if it is nearly as like.
    """
    names = {name.lower(): name for name in known}
    close = difflib.get_close_matches(word.lower(), names, 2, 0.6)
    likeness = [difflib.SequenceMatcher(None, x, word.lower()).ratio() for x in close]
    if len(close) == 2 and likeness[1] > max(0.85, likeness[0] - 0.06):
        return f'did you mean "{names[close[0]]}" or "{names[close[1]]}"?'
    if close:
        return f'did you mean "{names[close[0]]}"?'
    return f"expected one of {', '.join(names.values())}"


def _duration_words(seconds: float) -> str:
    """A time in a unit that suits it: "3.5 min"."""
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.1f} {unit}"
    return f"{seconds:.1f} s"
