"""Names of the columns of thermo output, also after `thermo_modify colname` has changed them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import product

from ...base.lammps_words import words_of
from .script import Words
from .thermo_names import ALIASES

_STYLES = {  # keywords of each thermo_style; LAMMPS adds vol if the volume changes
    "one": "step temp epair emol etotal press",
    "multi": "etotal ke temp pe ebond eangle edihed eimp evdwl ecoul elong press",
    "yaml": "step temp ke pe ebond eangle edihed eimp evdwl ecoul elong press",
}
_NAME = re.compile(r"[A-Za-z][\w/.:\[\]{}*+-]*$")
_WILDCARD = re.compile(r"(\w+\[)(\d*)\*(\d*)(\].*)")  # c_members[*], c_x[2*5]
_AUTOMATIC = re.compile(r"[cf]_\w+:")  # thermo_modify colname auto: c_top:max(c_e)
_KEYWORDS = re.compile(r"keywords:\s*\[(.*)\]")  # over rows of thermo_modify line yaml
_BLANK = "\x01"  # stands for a blank within a name


@dataclass(frozen=True)
class Headings:
    """A thermo_style, and the names that `thermo_modify colname` gave to its columns."""

    style: Words = ("one",)
    renamed: tuple[tuple[str, str], ...] = ()  # number or keyword of a column, and its new name

    def after(self, line: str) -> Headings:
        """Return the headings after a line with `thermo_style` or `thermo_modify`."""
        command, *words = words_of(line)
        if command != "thermo_modify":
            return Headings(tuple(words) or ("one",))
        renamed = self.renamed
        while len(words) > 1:
            keyword, value, *others = words
            has_two = keyword in ("colname", "format") and value not in ("default", "none", "auto")
            if keyword == "colname":
                renamed = (*renamed, (value, others[0])) if has_two and others else ()
            words = others[has_two:]
        return Headings(self.style, renamed)

    def columns_in(self, line: str) -> tuple[Words, Words]:
        """Parse a line that may be the header of a thermo table.

        Returns:
            The standard names and the printed names of the columns; both empty for other lines.
        """
        text = self.with_whole_names(line)
        if match := _KEYWORDS.match(text):
            text = re.sub(r"[,'\"]", " ", match[1])
        names, shown = self.names_of(text.split())
        known = {name for _, name in self.renamed}
        if "Step" in names and all(
            _NAME.match(name) or _AUTOMATIC.match(name) or name in known for name in shown
        ):
            return names, shown
        # any other header must be the one that thermo_style asks for
        is_text = any(_NAME.match(name) for name in shown)
        keywords = _keywords(shown, self.style, self.renamed) if is_text else []
        if keywords and len(keywords) == len(shown):
            return tuple(ALIASES.get(word, word) for word in keywords), shown
        return (), ()

    def names_of(self, words: Sequence[str]) -> tuple[Words, Words]:
        """Return the standard and the printed column names, for words from `with_whole_names`."""
        if not self.renamed and not any(map(_AUTOMATIC.match, words)):
            return tuple(words), tuple(words)
        shown = tuple(word.replace(_BLANK, " ") for word in words)
        return _names_of(shown, self.style, self.renamed), shown

    def with_whole_names(self, line: str) -> str:
        """Mask the blanks in renamed columns, so that each name in `line` is one word."""
        for name in sorted((name for _, name in self.renamed), key=len, reverse=True):
            line = line.replace(name, name.replace(" ", _BLANK))
        return line


@lru_cache(maxsize=16)  # `line multi` has a header in every row
def _names_of(shown: Words, style: Words, renamed: tuple[tuple[str, str], ...]) -> Words:
    """Translate the printed column names `shown` into the standard ones, such as "PotEng".

    `style` has the arguments of thermo_style. `renamed` pairs the number or keyword of a column
    with its new name from `thermo_modify colname`. A name that cannot be traced is kept.
    """
    if keywords := _keywords(shown, style, renamed):
        return (*(ALIASES.get(word, word) for word in keywords), *shown[len(keywords) :])
    by_keyword = [(name, word) for word, name in renamed if not word.lstrip("-").isdecimal()]
    names = {name: ALIASES.get(word, word) for name, word in by_keyword}
    return tuple(names.get(name, name) for name in shown)


def _keywords(shown: Words, style: Words, renamed: tuple[tuple[str, str], ...]) -> list[str]:
    """Return the thermo_style keyword of each column; none if the style does not fit the header.

    A vector [*] may have any length. The length is chosen that fits the unchanged names and agrees
    best with the changed ones. `shown` has the printed names, `style` the arguments of
    thermo_style, and `renamed` the pairs of column and new name from `thermo_modify colname`.
    """
    own = {name for _, name in renamed}
    parts: list[list[list[str]]] = []  # for each word of the style, its possible expansions
    for word in _STYLES.get(style[0], " ".join(style[1:])).split():
        if not (match := _WILDCARD.fullmatch(word)):
            parts.append([[word]])
            continue
        start, first, last, end = match.groups()
        element = re.compile(rf"{re.escape(start)}(\d+){re.escape(end)}")
        seen = max([0, *(int(hit[1]) for hit in map(element.fullmatch, shown) if hit)])
        n_renamed = len(renamed) + sum(name.startswith(f"{start[:-1]}:") for name in shown)
        lengths = [int(last)] if last else range(seen, seen + n_renamed + 1)
        parts.append([[f"{start}{k}{end}" for k in range(int(first or 1), n + 1)] for n in lengths])
    best, most = list[str](), -1
    for choice in product(*parts):
        keywords = [word for part in choice for word in part]
        pairs = [*zip(keywords, shown, strict=False)]
        fits = len(shown) - len(keywords) in (0, int(style[0] in _STYLES))
        agreeing = len({*pairs} & {*renamed})
        named = all(name in own or _is_heading(name, word) for word, name in pairs)
        if fits and named and agreeing > most:
            best, most = keywords, agreeing
    return best


def _is_heading(name: str, keyword: str) -> bool:
    """Return whether `name` is a heading that LAMMPS itself prints for a thermo `keyword`.

    Old versions call c_2[8] by its ID alone, 2[8].
    """
    usual = ALIASES.get(keyword, keyword), re.sub("^[cfv]_", "", keyword)
    return name in usual or name.startswith(keyword.partition("[")[0] + ":")
