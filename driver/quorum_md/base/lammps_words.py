"""Split LAMMPS scripts into commands, and commands into words, by the rules of LAMMPS."""

import re
from collections.abc import Iterator

_QUOTED = r'''""".*?"""|"[^"]*"|'[^']*\''''
_FORMULA = r"\$\((?:[^()]|\([^()]*\))*\)"  # $(a + f(b))
_BEFORE_COMMENT = re.compile(rf"(?:{_QUOTED}|[^#])*")
_WORD = re.compile(rf"(?:{_QUOTED})(?!\S)|(?:{_FORMULA}|\S)+")


def words_of(line: str, *, keep_quotes: bool = False) -> list[str]:
    """Words of a command, without its comment.

    A text in quotes is one word, and so is a formula such as $(a + f(b)).
    """
    if '"' not in line and "'" not in line and "$" not in line:  # such as all rows of a log
        return line.partition("#")[0].split()
    words = _WORD.findall(without_comment(line))
    return words if keep_quotes else [*map(unquoted, words)]


def unquoted(word: str) -> str:
    """A word without the quotes around it."""
    for mark in ('"""', '"', "'"):
        if len(word) >= 2 * len(mark) and word.startswith(mark) and word.endswith(mark):
            return word[len(mark) : -len(mark)]
    return word


def without_comment(line: str) -> str:
    """The line up to its first # outside quotes."""
    return _BEFORE_COMMENT.findall(line)[0].rstrip() if "#" in line else line.rstrip()


def single_spaced(command: str) -> str:
    """A command with single blanks, also within quotes. Formulas $(…) stay as they are."""
    return re.sub(rf"({_FORMULA})|\s+", lambda match: match[1] or " ", command.strip())


def commands_of(script: str) -> Iterator[tuple[int, str]]:
    """Commands of a script without comments, each with the number of its first line.

    Lines that end in & are joined with the next.
    """
    start, joined = 1, ""
    for number, line in enumerate(script.splitlines(), 1):
        start = start if joined else number
        if line.rstrip().endswith("&"):
            joined += line.rstrip()[:-1] + " "
            continue
        command, joined = without_comment(joined + line), ""
        if command:
            yield start, command


def covers(word: str, kind: int) -> bool:
    """True if a type, or a range such as "2*4" or "*", includes a type."""
    match = re.fullmatch(r"(\d{0,9})(\*?)(\d{0,9})", word)
    if not match:
        return False
    low, star, high = match.groups()
    return int(low or 1) <= kind <= int(high or kind) if star else low == str(kind)
