"""The groups of atoms of a LAMMPS run, and the numbers of atoms that they have in common.

A log states the size of each group, and how some are made of others. Every other selection splits
the atoms into twice as many parts, as in a Venn diagram. A set is an integer with a bit for each
of its parts.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, reduce

import numpy as np

SIZE = "atoms in group"  # stands for a command, with the size and the name of a group
SIZE_LINE = re.compile(rf"(\d{{1,15}}) {SIZE} (\S+)\s*$")
_MOST_PARTS = 4096  # later selections are not followed
_OPERATIONS = {
    "union": operator.or_,
    "intersect": operator.and_,
    "subtract": lambda first, second: first & ~second,
}


@dataclass(frozen=True)
class Groups:
    """Sets of atoms by their names, and the known sizes of sets."""

    n_parts: int = 1
    sets: Mapping[str, int] = field(default_factory=lambda: {"all": 1})
    sizes: tuple[tuple[int, int], ...] = ()

    def follow(self, words: Sequence[str]) -> Groups:
        """Return the groups after the echoed command `words`, or after an entry `SIZE`."""
        match words:
            case ["create_box" | "read_data", *options] if "add" not in options:
                return Groups()
            case ["create_atoms" | "read_data", *_]:  # `subtract all` lacks the new atoms
                groups = Groups().add_unknown([*self.sets])
                for name, size in self._find_named_sizes().items():
                    groups = groups.with_size(name, size)
                return groups
            case ["replicate" | "delete_atoms", *_]:
                return replace(self, sizes=())
            case ["group", name, "delete" | "clear" | "dynamic", *_] if name != "all":
                return replace(self, sets={k: x for k, x in self.sets.items() if k != name})
            case ["group", name, style, *others] if others:
                return self._extend(name, style, others if style in _OPERATIONS else [""])
            case [first, size, name] if first == SIZE:
                return self.with_size(name, int(size))
        return self

    def _extend(self, name: str, style: str, sources: Sequence[str]) -> Groups:
        """Return the groups after the command `group name style …` has added atoms to `name`.

        `sources` names the groups that union, intersect or subtract combines. For any other style
        it is [""], a new selection of unknown size. If there are too many selections to follow, the
        group becomes unknown.
        """
        groups = self.add_unknown(sources)
        sets = {**groups.sets}
        if {*sources} <= sets.keys():
            added = reduce(_OPERATIONS.get(style, operator.or_), (sets[x] for x in sources))
            sets[name] = sets.get(name, 0) | added
        elif name != "all":
            sets.pop(name, None)
        sets.pop("", None)
        return replace(groups, sets=sets)

    def add_unknown(self, names: Sequence[str]) -> Groups:
        """Return these groups with a selection of unknown size for each of the `names` they lack.

        Each selection doubles the number of parts; none is added once there are `_MOST_PARTS`.
        """
        groups = self
        for name in names:
            n = groups.n_parts
            if name not in groups.sets and n < _MOST_PARTS:
                sets = {key: x | x << n for key, x in groups.sets.items()}
                sizes = tuple((x | x << n, size) for x, size in groups.sizes)
                groups = Groups(2 * n, sets | {name: groups.sets["all"]}, sizes)
        return groups

    def with_size(self, name: str, n_atoms: int | None) -> Groups:
        """Record the size of the group `name`, unless the group is unknown or `n_atoms` is None."""
        if name not in self.sets or n_atoms is None:
            return self
        return replace(self, sizes=(*(dict(self.sizes) | {self.sets[name]: n_atoms}).items(),))

    def _find_named_sizes(self) -> dict[str, int]:
        """Return the number of atoms in each group of known size, by its name, except "all"."""
        sizes = dict(self.sizes)
        return {name: sizes[x] for name, x in self.sets.items() if x in sizes and name != "all"}

    def bound(self, sets: Sequence[int]) -> tuple[float, float]:
        """Return lower and upper bounds on the summed numbers of atoms in some sets.

        The `sets` are bit masks, like the values of `Groups.sets`. The bounds follow from the known
        sizes by linear programming. The upper bound is infinite if these sizes do not limit it.
        """
        return _bound(self.n_parts, self.sizes, (*sets,)) if any(sets) else (0.0, 0.0)


@lru_cache(maxsize=256)
def _bound(
    n_parts: int, sizes: tuple[tuple[int, int], ...], sets: tuple[int, ...]
) -> tuple[float, float]:
    """Return the least and greatest summed number of atoms in `sets`, by linear programming.

    The atoms are divided into `n_parts` disjoint parts, and a set is a bit mask of these parts.
    `sizes` pairs masks with their known numbers of atoms. A bound that is not found is 0 or
    infinity.
    """
    from scipy.optimize import linprog

    def list_parts(bits: int) -> list[int]:
        """Expand a bit mask into a list with 1 for each part that it contains, and else 0."""
        return [bits >> k & 1 for k in range(n_parts)]

    weights = np.sum([*map(list_parts, sets)], axis=0)
    known, n_atoms = zip((0, 0), *sizes, strict=True)
    equations = {"A_eq": [*map(list_parts, known)], "b_eq": n_atoms}
    least = linprog(weights, **equations)
    most = linprog(-weights, **equations)
    return least.fun if least.success else 0.0, -most.fun if most.success else np.inf
