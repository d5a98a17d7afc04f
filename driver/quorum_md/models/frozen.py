"""Energies of a structure at fixed positions, for changing elements.

Neighbour lists are made only once. A `Question` names some centres, and new elements at some sites.
One call of the model answers many questions: the surroundings of each are copied into one system,
whose edges never connect two copies. So the model sees exactly the same environment of a centre as
in the whole structure. This includes periodic images, because edges carry their cell shifts.

The surroundings are given by the interaction range. If it is one cutoff, they are the edges of the
centres; with message passing, they are all edges between atoms within the range of a centre.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..errors import QuorumError, warn
from ..neighbours import NeighborList, periodic_box
from .potential import Frozen, Potential, Question, Rows


def rows_of(owners: Integers, values: Integers, n_rows: int) -> Rows:
    """Sort values into one row for each owner, in ascending order."""
    order = np.lexsort((values, owners))
    counts = np.bincount(owners, minlength=n_rows)
    starts = np.concatenate([[0], np.cumsum(counts)]).astype(np.int64)
    return Rows(starts, values[order])


def near_rows(atoms: Atoms, range_A: float) -> Rows:
    """For each atom, itself and all atoms with an image within ``range_A``."""
    # slightly longer, as the model may round its cutoff differently; and a list needs more than 0
    finder = NeighborList(cutoff=max(range_A * (1 + 1e-9), 0.01), full_list=True)
    (pairs,) = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "P")
    return near_of(pairs.astype(np.int64), len(atoms))


def near_of(pairs: Integers, n: int) -> Rows:
    """For each of n atoms, itself and all atoms that share a pair (m, 2) with it.

    The pairs must be those of a full neighbour list, which has each of them twice.
    """
    keys = pairs[:, 0] * n + pairs[:, 1]
    key = np.unique(np.concatenate([keys, np.arange(n) * (n + 1)]))
    return rows_of(key // n, key % n, n)


def freeze(potential: Potential, atoms: Atoms) -> Frozen:
    """Fix the positions of a structure, to evaluate it for many choices of elements.

    If the potential has energies of single atoms and a finite range, changes are evaluated locally.
    """
    potential.check([atoms])
    finite = math.isfinite(potential.interaction_range_A)
    return potential.frozen(atoms) if finite else Frozen(potential, atoms)


class JoinedFrozen(Frozen):
    """Energies of several potentials side by side, plus offsets (119, M) by atomic number."""

    def __init__(self, potential: Potential, parts: list[Frozen], near: Rows, offsets_eV: Array):
        self.potential, self._parts, self.near = potential, parts, near
        self.n_atoms, self._offsets_eV = parts[0].n_atoms, offsets_eV
        self.one_hop = all(part.one_hop for part in parts)

    def totals(self, numbers: Integers) -> Array:
        result = np.concatenate([p.totals(numbers) for p in self._parts], axis=1)
        counts = [np.bincount(row, minlength=119) for row in np.atleast_2d(numbers)]
        return result + np.array(counts) @ self._offsets_eV

    def answers(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        tables = [p.answers(numbers, questions) for p in self._parts]
        result = [np.concatenate(rows, axis=1) for rows in zip(*tables, strict=True)]
        if self._offsets_eV.any():
            for rows, question in zip(result, questions, strict=True):
                elements = np.array(numbers)
                elements[list(question.sites)] = question.numbers
                rows += self._offsets_eV[elements[question.centers]]
        return result


# --- Differences of energy ------------------------------------------------------------------------

# new elements of some sites, as (site, atomic number) in ascending order of the sites
Change = tuple[tuple[int, int], ...]


class LocalEnergies:
    """Energies of a structure in all columns, and their differences for changes of elements.

    A new element at site i changes the energies of the atoms within the range R of the site. We
    call these its centres. Their energies depend on the elements within R of them. So the
    differences for two sites without a common centre, which are more than 2R apart, add up exactly:

        ΔE(swap of i and j) = ΔE(i → element of j) + ΔE(j → element of i)

    Each of these differences stays valid until another site changes that has a common centre with
    it. They are evaluated many at a time, and kept. In a large system with few accepted trials,
    nearly every trial is then two look-ups. Two sites with a common centre are evaluated together,
    and their difference is kept in the same way.

    Attributes:
        numbers: (N,) elements of the current state
        totals_eV: (M,) running totals of the current state
        local: whether only the centres of a change are evaluated
        how: text that says which atoms are evaluated, for logs
        largest_drift_eV: largest difference so far between running totals and full evaluations
    """

    KEPT = 400_000  # most differences in memory, of about 0.5 kB each
    OWN = 1.5  # estimated ΔE = OWN × change in the energies of the swapped atoms alone

    def __init__(self, frozen: Frozen, numbers: Integers, verify: bool = True):
        self.frozen = frozen
        self.potential = frozen.potential
        self._linear = self.potential.weighting is None  # whether the mean of the columns drives
        self.numbers = np.array(numbers, dtype=np.int64)
        self.largest_drift_eV = 0.0
        self._applied = 0  # changes since the last check
        self._known: dict[Change, tuple[float, Array]] = {}
        self._unused: set[Change] = set()
        self._wasted = 0  # differences since `learn` that became invalid before they were used
        self._of_site: dict[int, set[Change]] = {}
        self._estimating = frozen.one_hop
        self._estimates: dict[Change, tuple[int, float]] = {}  # each with its time
        self._time = 0
        self._touched_at = [0] * frozen.n_atoms  # time when the energy of an atom changed
        self._meet: dict[tuple[int, int], bool] = {}  # whether two sites have a common centre
        self._near: list[frozenset[int] | None] = [None] * frozen.n_atoms
        self._stale: set[int] = set()  # atoms whose energies must be updated
        self.local, self.how = True, ""
        near = frozen.near
        name = self.potential.name
        if near is None:
            self._whole(f"{name} has no finite range or gives no energies per atom")
        elif int(np.diff(near.starts).min()) == frozen.n_atoms:
            self._whole("the cell is so small that every change touches every atom")
        else:
            every = Question(np.arange(frozen.n_atoms), (), ())
            (self._rows,) = frozen.answers(self.numbers, [every])
            self.totals_eV: Array = self._rows.sum(axis=0)
            mean = float(np.diff(near.starts).mean())
            self.how = (
                f"differences of energies from {mean:.0f} of {frozen.n_atoms} atoms per site "
                f"(range {self.potential.interaction_range_A:g} Å)"
            )
            if verify:
                self._verify()

    def _whole(self, reason: str) -> None:
        self.local = False
        self.how = f"every trial is a full evaluation of {self.frozen.n_atoms} atoms: {reason}"
        self.totals_eV = self.frozen.totals(self.numbers)[0]
        self._forget()

    def _forget(self) -> None:
        self._known.clear()
        self._of_site.clear()
        self._unused.clear()

    def _verify(self) -> None:
        """Compare one difference with full evaluations, as the measured range may be too short."""
        site = self.frozen.n_atoms // 2
        others = set(self.numbers.tolist()) - {int(self.numbers[site])}
        if not others:
            return
        change = ((site, min(others)),)
        full = self.frozen.totals(self._changed(change))[0] - self.totals_eV
        residual = float(np.abs(self.difference_eV(change) - full).max())
        if residual > self._rounding_eV:
            reason = f"local energies miss the full ones by {residual:.2g} eV"
            warn(f"{self.potential.name}: {reason}, so trials are evaluated in full")
            self._estimating = False  # energies may depend on atoms beyond the range
            self._whole(reason)

    @property
    def _rounding_eV(self) -> float:
        """Expected rounding error of a difference of energies."""
        n_touched = len(self.near(self.frozen.n_atoms // 2)) if self.local else self.frozen.n_atoms
        digits = 1e-9 if getattr(self.potential, "dtype", "float64") == "float64" else 1e-5
        return float(digits * (self.frozen.n_atoms * n_touched) ** 0.5)

    def near(self, site: int) -> frozenset[int]:
        """Centres of a site: atoms whose energies depend on its element."""
        centers = self._near[site]
        if centers is None:
            assert self.frozen.near is not None
            centers = self._near[site] = frozenset(self.frozen.near[site].tolist())
        return centers

    def parts(self, change: Change) -> tuple[Change, ...]:
        """Split a change of two sites into two, if they have no common centre."""
        if not self.local or len(change) != 2:
            return (change,) if change else ()
        (i, _), (j, _) = change
        meet = self._meet.get((i, j))
        if meet is None:
            if len(self._meet) > 4 * self.KEPT:
                self._meet.clear()
            meet = self._meet[i, j] = not self.near(i).isdisjoint(self.near(j))
        return (change,) if meet else (change[:1], change[1:])

    def missing(self, change: Change) -> list[Change]:
        """Parts of a change whose differences are not known.

        If too many differences are in memory, all are forgotten first.
        """
        if len(self._known) > self.KEPT:
            self._forget()
        return [part for part in self.parts(change) if part not in self._known]

    def difference_eV(self, change: Change) -> Array:
        """(M,) energy differences of all columns, evaluated if they are not known."""
        self.learn(self.missing(change))
        total = np.zeros_like(self.totals_eV)
        for part in self.parts(change):
            total += self._known[part][1]
        return total

    def driving_difference_eV(self, change: Change) -> float | None:
        """Difference of the energy that drives the dynamics; None if a part is not known."""
        total = 0.0
        for part in self.parts(change):
            difference = self._known.get(part)
            if difference is None:
                return None
            total += difference[0]
            if self._unused:
                self._unused.discard(part)
        if self._linear:
            return total
        both = np.stack([self.totals_eV, self.totals_eV + self.difference_eV(change)])
        before, after = self.potential.driving_eV(both)
        return float(after - before)

    def estimate_eV(self, change: Change) -> float | None:
        """Estimate of the energy difference of a swap, at a thirtieth of its cost.

        It is `OWN` times the change in the energies of the two swapped atoms, as a mean over the
        columns. It is None if it is not known yet. It is 0 if there is no estimate: for message
        passing, and for changes that are not swaps, where it would depend on the zeros of energy.
        """
        if not self._estimating or len(change) < 2:
            return 0.0
        total = 0.0
        for part in self.parts(change):
            time, value = self._estimates.get(part, (-1, 0.0))
            if any(time < self._touched_at[site] for site, _ in part):
                return None
            total += value
        return self.OWN * total

    def learn_estimates(self, changes: Sequence[Change]) -> None:
        """Evaluate all missing estimates of some changes in one call of the model."""
        if len(self._estimates) > self.KEPT:
            self._estimates.clear()
        unknown = [c for c in changes if self.estimate_eV(c) is None]
        if not unknown:
            return
        parts = list(dict.fromkeys(part for change in unknown for part in self.parts(change)))
        questions = []
        for part in parts:
            sites, numbers = zip(*part, strict=True)
            now = self.numbers[list(sites)].tolist()
            questions += [Question(np.array(sites), sites, elements) for elements in (now, numbers)]
        answers = self.frozen.answers(self.numbers, questions)
        means = [float(rows.mean(axis=1).sum()) for rows in answers]
        for part, before, after in zip(parts, means[::2], means[1::2], strict=True):
            self._estimates[part] = self._time, after - before

    def learn(self, parts: Sequence[Change]) -> int:
        """Evaluate `missing` parts of changes in one call of the model.

        Returns:
            Number of earlier differences that became invalid before they were used.
        """
        if not parts:
            return 0
        if self.local:
            questions = []
            for part in parts:
                sites, numbers = zip(*part, strict=True)
                centers = np.array(sorted(self.touched(part)), dtype=np.int64)
                questions.append(Question(centers, sites, numbers))
            if self._stale:
                stale = np.array(sorted(self._stale), dtype=np.int64)
                questions.append(Question(stale, (), ()))
            answers = self.frozen.answers(self.numbers, questions)
            if self._stale:
                self._rows[stale] = answers.pop()
                self._stale.clear()
            both = zip(answers, questions, strict=False)
            differences = [(rows - self._rows[q.centers]).sum(axis=0) for rows, q in both]
        else:
            structures = np.stack([self._changed(part) for part in parts])
            differences = list(self.frozen.totals(structures) - self.totals_eV)
        for part, values in zip(parts, differences, strict=True):
            self._known[part] = float(values.mean()), values
            for site, _ in part:
                self._of_site.setdefault(site, set()).add(part)
        self._unused.update(parts)
        wasted, self._wasted = self._wasted, 0
        return wasted

    def touched(self, change: Change) -> frozenset[int]:
        """Atoms whose energies change."""
        return frozenset().union(*(self.near(site) for site, _ in change))

    def _changed(self, change: Change) -> Integers:
        numbers = self.numbers.copy()
        for site, element in change:
            numbers[site] = element
        return numbers

    def apply(self, change: Change) -> None:
        """Accept a change of elements: it gives the new current state."""
        self._applied += 1
        self.totals_eV = self.totals_eV + self.difference_eV(change)
        self.numbers = self._changed(change)
        touched = self.touched(change) if self.local or self._estimating else frozenset()
        self._time += 1
        for center in touched:
            self._touched_at[center] = self._time
        if not self.local:
            self._wasted += len(self._unused)
            self._forget()
            return
        self._stale |= touched
        for site in frozenset().union(*(self.near(center) for center in touched)):
            for part in self._of_site.pop(site, ()):
                self._known.pop(part, None)
                if part in self._unused:
                    self._unused.discard(part)
                    self._wasted += 1

    def check(self) -> Array:
        """Replace the running totals by a full evaluation.

        A warning is given the first time that they differ by more than rounding errors.

        Returns:
            (M,) full evaluation minus running totals, in eV.
        """
        full = self.frozen.totals(self.numbers)[0]
        drift: Array = full - self.totals_eV
        self.totals_eV = full
        largest = float(np.abs(drift).max())
        # the sum of rounding errors grows with the root of their number
        allowed = self._rounding_eV * max(1.0, self._applied / 1000) ** 0.5
        self._applied = 0
        if largest > allowed >= self.largest_drift_eV:
            warn(
                f"{self.potential.name}: energies added up trial by trial are off by "
                f"{largest:.2g} eV, more than rounding explains; do not use the averages so far"
            )
        self.largest_drift_eV = max(self.largest_drift_eV, largest)
        return drift


class Ahead:
    """Number of differences that are evaluated together, ahead of their use.

    It becomes smaller if accepted trials make many of them invalid.

    Args:
        batch: a fixed number, or "auto"
    """

    def __init__(self, batch: int | str):
        if batch != "auto" and not (isinstance(batch, int) and batch >= 1):
            raise QuorumError(f"batch: got {batch!r}; expected auto or a positive integer")
        self.size, self._least, self._most = 32, 2, 512
        if isinstance(batch, int):
            self.size = self._least = self._most = batch

    def adapt(self, learnt: int, wasted: int) -> None:
        """Adapt the number after an evaluation.

        Args:
            learnt: number of differences that were evaluated, above 0
            wasted: number of earlier ones that became invalid before they were used
        """
        if wasted > 0.3 * learnt:
            self.size = max(self._least, self.size // 2)
        elif wasted < 0.1 * learnt:
            self.size = min(self._most, self.size * 2)


class CheaperEnergies(LocalEnergies):
    """Energies of a cheaper potential, whose differences estimate those of another one."""

    estimate_eV = LocalEnergies.driving_difference_eV

    def __init__(self, frozen: Frozen, numbers: Integers, verify: bool = True):
        super().__init__(frozen, numbers, verify)
        self._ahead = Ahead("auto")

    def learn_estimates(self, changes: Sequence[Change]) -> None:
        """Evaluate missing differences: all of the first change, and some of the others."""
        missing = dict.fromkeys(part for change in changes for part in self.missing(change))
        parts = list(missing)[: max(2, self._ahead.size)]  # the first change has two at most
        self._ahead.adapt(len(parts), self.learn(parts))
