"""The parts of a hybrid pair style."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import combinations_with_replacement, pairwise
from typing import NamedTuple

from .._parsing.lammps_words import _covers

Commands = Sequence[Sequence[str]]  # the words of each command


class Part(NamedTuple):
    """A sub-style of a hybrid pair style."""

    name: str  # as for `compute pair`: the style, and its number if it is repeated
    factor: str  # a formula of LAMMPS; "1" unless the style is hybrid/scaled
    pairs: frozenset[tuple[int, int]]  # of the atom types on which it acts, the lower one first

    def covers(self, types: Iterable[int]) -> bool:
        """Return whether the part acts on all pairs of these atom types."""
        return self.pairs.issuperset(combinations_with_replacement(sorted(types), 2))


def list_parts(commands: Commands, n_types: int) -> list[Part]:
    """Return the parts of the last pair style; none if it is no hybrid, or depends on a branch."""
    starts = [k for k, words in enumerate(commands) if words[0] == "pair_style" and words[1:]]
    has_branches = any(words[0] in ("if", "jump") for words in commands)
    if not starts or (has_branches and len(starts) > 1):
        return []
    style = commands[starts[-1]][1:]
    if not style[0].startswith("hybrid"):
        return []
    coefficients = [x for x in commands[starts[-1] :] if x[0] == "pair_coeff" and x[3:]]
    parts = []
    for place, word in enumerate(style):
        name = [word, str(style[: place + 1].count(word))] if style.count(word) > 1 else [word]
        if own := [x for x in coefficients if [*x[3 : 3 + len(name)]] == name]:
            factor = style[place - 1] if style[0].startswith("hybrid/scaled") else "1"
            pairs = frozenset(pair for words in own for pair in list_pairs(words, n_types))
            parts.append(Part(" ".join(name), factor, pairs))
    return parts


def scale_parts(words: Sequence[str], names: Collection[str], factor: int) -> list[str]:
    """Return a command `pair_style hybrid/scaled` in which some parts have a further factor."""
    scaled = [*words]
    for place, word in enumerate(words):
        if word in names or f"{word} {words[: place + 1].count(word)}" in names:
            scaled[place - 1] = f"$({factor}*({words[place - 1]}))"
    return scaled


def list_pairs(words: Sequence[str], n_types: int) -> list[tuple[int, int]]:
    """Return the pairs of atom types that a pair_coeff sets."""
    elements = words[4:][-n_types:]
    types = [k for k in range(1, n_types + 1) if "NULL" not in elements[k - 1 : k]]
    return [
        (i, j)
        for i, j in combinations_with_replacement(types, 2)
        if any(_covers(words[1], a) and _covers(words[2], b) for a, b in ((i, j), (j, i)))
    ]


def has_tail(commands: Commands) -> bool:
    """Return whether the commands switch on a tail correction."""
    return any(x[0] == "pair_modify" and ("tail", "yes") in pairwise(x) for x in commands)
