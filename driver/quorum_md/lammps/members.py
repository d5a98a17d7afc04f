"""Identify the members of a committee among the sub-styles of hybrid/scaled, by their forces."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import combinations, combinations_with_replacement, islice, pairwise
from typing import NamedTuple

import numpy as np

from ..base.arrays import Array
from ..base.lammps_words import covers

# Between these commands, pair_style quorum leaves out members that cost an evaluation of their own.
WITHOUT_MEMBERS = "variable quorum_no_members string yes"
WITH_MEMBERS = "variable quorum_no_members delete"
WITH_MEMBERS_IN_RUN = "variable quorum_no_members string no"  # `delete` would renumber variables
# After these, separate members in Python take turns at the steps of the dynamics, whose energies
# are then of no use. The second command leaves the last step of each run to the mean.
IN_TURNS = "variable quorum_in_turns string all"
IN_TURNS_BUT_LAST = "variable quorum_in_turns string inner"
_FACTOR_TOLERANCE = 2e-3  # relative; 0.333 counts as a third
# Largest distance of a member's forces from those of the mean, relative to these. A bare core
# beside a whole potential has 1.
_MOST_DEVIATION = 0.5
_MOST_GUESSED_DEVIATION = 0.25  # if several groupings are possible; one against two copies has 1/3
_MOST_SPLITS = 2000


class Members(NamedTuple):
    """Where LAMMPS has the energies of the members. By default, all of pair_style quorum count."""

    parts: tuple[tuple[str, ...], ...] = ()  # of each member, as `compute pair` names them
    distinct: tuple[int, ...] = ()  # the members that are no copies, if there are any copies


class Term(NamedTuple):
    """A part of hybrid/scaled in one frame."""

    name: str
    factor: float
    is_whole: bool  # it acts on all pairs of atom types
    forces_eV_A: Array  # (N, 3) without the factor


Groups = list[list[Term]]


def group_terms(terms: Sequence[Term], forces_eV_A: Array) -> Groups:
    """Group the terms into K members with similar forces; [] if they form no committee.

    Each grouped term has the factor 1/K. `forces_eV_A` (N, 3) are the forces of the whole
    potential, whose other terms all members share. The result is also [] if several K fit.
    """
    committees = []
    for size in range(2, len(terms) + 1):
        splits = [*_list_splits(select_terms(terms, size), size)]
        limit = _MOST_GUESSED_DEVIATION if splits[1:] else _MOST_DEVIATION
        best = min(splits, key=lambda x: round(measure_deviation(x, forces_eV_A), 6), default=[])
        if best and measure_deviation(best, forces_eV_A) < limit:
            committees.append(best)
    return committees[0] if len(committees) == 1 else []


def select_terms(terms: Sequence[Term], size: int) -> list[Term]:
    """Return the terms whose factor is 1/`size` within rounding, as in a committee of that size."""
    return [x for x in terms if abs(x.factor * size - 1) <= _FACTOR_TOLERANCE]


def _list_splits(terms: list[Term], size: int) -> Iterator[Groups]:
    """Yield the plausible ways to divide the terms of hybrid/scaled among `size` members.

    If each style occurs `size` times, member k gets the kth term of each. Otherwise, if just `size`
    terms act on all pairs of types, each of these is a member. Failing that, surplus terms are
    divided into consecutive runs, or dealt out in turn. Nothing is yielded if none of these
    applies.
    """
    if {*Counter(x.name.split()[0] for x in terms).values()} == {size}:
        by_style = sorted(terms, key=lambda x: x.name.split()[0])
        yield [by_style[k::size] for k in range(size)]
        return
    if sum(x.is_whole for x in terms) == size:
        yield [[x] for x in terms if x.is_whole]
    elif len(terms) > size:
        all_cuts = islice(combinations(range(1, len(terms)), size - 1), _MOST_SPLITS)
        splits = [[terms[a:b] for a, b in pairwise([0, *cuts, len(terms)])] for cuts in all_cuts]
        splits.append([terms[k::size] for k in range(size)])
        # where a core has no force in the frame, members of equal length are preferred
        yield from sorted(splits, key=lambda groups: max(map(len, groups)))


def sum_forces_eV_A(groups: Groups) -> Array:
    """Return the forces (3N, K) of each group of terms."""
    return np.transpose([np.sum([x.forces_eV_A.ravel() for x in own], axis=0) for own in groups])


def measure_deviation(groups: Groups, forces_eV_A: Array) -> float:
    """Return how much the forces of the groups of terms disagree with each other.

    This is the largest norm of a group's forces minus the mean over the groups, divided by the norm
    of `forces_eV_A` (N, 3), the forces of the whole potential.
    """
    own_eV_A = sum_forces_eV_A(groups)
    distances_eV_A = np.linalg.norm(own_eV_A - own_eV_A.mean(axis=1, keepdims=True), axis=0)
    return float(distances_eV_A.max() / (np.linalg.norm(forces_eV_A) + 1e-12))


def explain_no_committee(terms: Sequence[Term], forces_eV_A: Array) -> str:
    """Explain why the terms form no committee, with advice that keeps the energy scale.

    `forces_eV_A` (N, 3) are the forces of the whole potential.
    """
    total = sum(x.factor for x in terms)
    if measure_deviation([[x] for x in terms], forces_eV_A) >= _MOST_DEVIATION:
        fact = f"the parts {', '.join(x.name for x in terms)} of hybrid/scaled have unlike forces"
        is_averaged = len(select_terms(terms, len(terms))) == len(terms) > 1
        if is_averaged and all(x.is_whole for x in terms):
            return (
                f"{fact} and make no committee; if they are whole potentials, they differ too much "
                "for one run, so run each alone for a model error"
            )
    else:
        factors = ", ".join(f"{x.factor:.4g}" for x in terms)
        fact = f"the factors {factors} of hybrid/scaled add up to {total:.4g}"
        if abs(total - 1) < 0.05:
            advice = f"give each potential $(1/{len(terms)})"
            return f"{fact} and make no committee; for a model error, {advice}"
    advice = "give all styles of each of K whole potentials the factor 1/K"
    return f"{fact} and make no committee; for a model error, {advice}"


# --------------------------------------------------------------------------------------------------
# The parts of a hybrid pair style.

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
    """Return the sub-styles of the last `pair_style` command, for a box of `n_types` atom types.

    The list is empty if that style is no hybrid, or if the commands have several pair styles and an
    `if` or `jump` that may choose between them.
    """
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
    """Multiply the factors of some sub-styles in a `pair_style hybrid/scaled` command.

    Args:
        words: The words of the command; a changed copy is returned.
        names: The sub-styles to multiply by `factor`, named as in `Part.name`.
    """
    scaled = [*words]
    for place, word in enumerate(words):
        if word in names or f"{word} {words[: place + 1].count(word)}" in names:
            scaled[place - 1] = f"$({factor}*({words[place - 1]}))"
    return scaled


def list_pairs(words: Sequence[str], n_types: int) -> list[tuple[int, int]]:
    """Return the pairs of atom types (i ≤ j) that the `words` of a pair_coeff command set."""
    elements = words[4:][-n_types:]
    types = [k for k in range(1, n_types + 1) if "NULL" not in elements[k - 1 : k]]
    return [
        (i, j)
        for i, j in combinations_with_replacement(types, 2)
        if any(covers(words[1], a) and covers(words[2], b) for a, b in ((i, j), (j, i)))
    ]


def has_tail(commands: Commands) -> bool:
    """Return whether the commands switch on a tail correction."""
    return any(x[0] == "pair_modify" and ("tail", "yes") in pairwise(x) for x in commands)
