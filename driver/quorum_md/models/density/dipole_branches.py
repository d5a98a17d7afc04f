"""Bring the dipoles of periodic structures to one branch.

The dipole of a periodic cell is known only up to e times a lattice vector. Less the dipole of the
formal charges, it is a sum over the neighbourhoods of atoms on exactly one branch. That branch is
found by fitting such a sum, and moving each label to the branch that is nearest to the fit. The
labels of one domain fit almost as well if all are off by the same quanta, so groups of similar
structures are also moved together.

Labels are often counted from a centrosymmetric structure. If its formal charges have a dipole of
half a quantum, as in KNbO₃, the branches halfway between the usual ones are tried too.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms
from scipy.optimize import linear_sum_assignment

from ...base.arrays import Array, Integers
from ...errors import QuorumError, warn
from ...neighbours import complete_cells

_ROUNDS = 30
_MOST_GROUPS = 9  # the domains of a rhombohedral ferroelectric, and its cubic phase
_RIDGE = 1e-6  # relative to the sum of the squares of the features
# errors of labels that are left out of the fit, in quanta; labels by chance have 0.29 and 0.5
_MOST_RMS, _MOST_ERROR = 0.08, 0.3
_EXACT = 1e-4  # error in quanta below which all fits are alike
_CLEARLY = 2.0  # ratio of errors from which one choice of branches is better than another
_CLEARLY_FOR_ALL = 1.5  # the same for a shift of all labels, which all of them test


def on_one_branch(
    frames: Sequence[Atoms],
    dipoles: Array,
    of_charges: Array,
    features: Array,
    name: str,
    reference_quanta: Array | None = None,
) -> tuple[Array, int]:
    """The local part (n, 3) of dipoles in e Å, and the number of labels that changed their branch.

    Args:
        dipoles, of_charges: (n, 3) labels, and dipoles of the formal charges.
        features: (n, 3, P) a few vectors that describe each structure.
        reference_quanta: (n, 3) dipoles of the formal charges in the centrosymmetric structure.

    Raises:
        QuorumError: no choice of branches fits, or two do.
    """
    if not any(atoms.pbc.any() for atoms in frames):
        return dipoles - of_charges, 0
    search = _Search(frames, dipoles, of_charges, features)
    choices = search.find_choices(np.zeros_like(dipoles))
    best = _best_of(choices)
    if reference_quanta is not None and reference_quanta.any():
        halfway = search.find_choices(reference_quanta)
        if _best_of(halfway).rms < best.rms - _EXACT:
            best = _best_of(halfway)
            choices += halfway
    _check(best, choices, name)
    if (best.branches % 1).any():
        warn(
            f"{name}: is taken to be counted from a centrosymmetric structure, whose formal "
            "charges have a dipole of half a quantum; subtract the model's dipole of that "
            "structure to compare with the labels"
        )
    return search.fit.local(best.branches), int(best.branches.any(axis=1).sum())


class _Choice(NamedTuple):
    """Branches (n, 3) of all labels, and the errors of the labels on them, in quanta."""

    rms: float
    errors: Array
    branches: Array


def _best_of(choices: Sequence[_Choice]) -> _Choice:
    return min(choices, key=lambda choice: choice.rms)


class _Search:
    """The search for branches that are whole numbers plus offsets (n, 3) in quanta."""

    def __init__(
        self, frames: Sequence[Atoms], dipoles: Array, of_charges: Array, features: Array
    ) -> None:
        self.fit = _Fit(frames, dipoles - of_charges, features)
        self._dipoles = dipoles
        self._features = features
        self._groupings = [_Groups(self.fit, groups) for groups in _groupings(features)]

    def _settle_starts(self, offsets: Array) -> list[_Choice]:
        """The choices that are nearest to several first guesses."""
        fit = self.fit
        features = self._features

        def nearest(vectors: Array) -> Array:
            return np.asarray(np.rint(fit.in_quanta(vectors) - offsets) + offsets)

        # Start from the smallest local parts; from fits to those of the least polar structures;
        # from the smallest dipoles; from the labels as they are; and from labels alike in groups.
        smallest = nearest(fit.labels)
        starts = [smallest]
        by_size = np.argsort((features**2).sum(axis=(1, 2)))
        for calm in (by_size[: 1 + len(features) // part] for part in (2, 4, 8, 16)):
            weights = _solver(np.concatenate(features[calm])) @ fit.local(smallest)[calm].ravel()
            starts.append(nearest(fit.labels - features @ weights))
        starts += [nearest(self._dipoles), offsets]
        starts += [groups.start(offsets) for groups in self._groupings]
        return [fit.settled(start) for start in starts]

    def find_choices(self, offsets: Array) -> list[_Choice]:
        """All choices that are met while groups of the best one are shifted, until none gains."""
        choices = self._settle_starts(offsets)
        for _ in range(_ROUNDS):
            before = _best_of(choices)
            for groups in self._groupings:
                choices += map(self.fit.settled, groups.shifted(before.branches))
            if _best_of(choices).rms > before.rms - _EXACT:
                break
        return choices


class _Fit:
    """A linear fit to labels (n, 3) in e Å that may be moved by lattice vectors."""

    def __init__(self, frames: Sequence[Atoms], labels: Array, features: Array) -> None:
        self.labels, self.periodic = labels, np.array([atoms.pbc for atoms in frames])
        cells = np.array([atoms.cell.array for atoms in frames])
        self._cells = complete_cells(cells * self.periodic[..., None])
        self._inverse = np.linalg.inv(self._cells)
        self._x = features.reshape(-1, features.shape[2])
        self._solver = _solver(self._x)
        self._leverage = np.einsum("np,pn->n", self._x, self._solver).reshape(-1, 3)

    def in_quanta(self, vectors: Array) -> Array:
        return np.asarray(np.einsum("na,nab->nb", vectors, self._inverse) * self.periodic)

    def local(self, branches: Array) -> Array:
        return np.asarray(self.labels - np.einsum("na,nab->nb", branches, self._cells))

    def errors(self, branches: Array) -> Array:
        """Errors (n, 3) in quanta of labels that are left out in turn."""
        y = self.local(branches)
        fitted = (self._x @ (self._solver @ y.ravel())).reshape(-1, 3)
        return self.in_quanta((y - fitted) / (1 - self._leverage))

    def settled(self, branches: Array) -> _Choice:
        """Move each label to the branch that is nearest to the fit, until none moves."""
        for _ in range(_ROUNDS):
            errors = self.errors(branches)
            if not np.rint(errors).any():
                break
            branches = branches + np.rint(errors)
        return _Choice(float(np.sqrt((errors[self.periodic] ** 2).mean())), errors, branches)


class _Groups:
    """Groups of similar structures, such as domains, whose labels change their branch together.

    The errors are linear in the shifts of the groups. Least squares therefore find the best shifts,
    however many quanta away they are.
    """

    def __init__(self, fit: _Fit, groups: Integers) -> None:
        self._fit, self._is_in = fit, groups == np.unique(groups)[:, None]
        steps = np.einsum("gn,ab->ganb", self._is_in, np.eye(3)) * fit.periodic
        self._steps = steps.reshape(-1, len(groups), 3)  # one group by one quantum
        unmoved = fit.errors(0 * fit.labels)
        self._effects = np.array([(unmoved - fit.errors(step)).ravel() for step in self._steps])
        gram = self._effects @ self._effects.T
        self._covariance = np.linalg.inv(gram + _EXACT**2 * len(groups) * np.eye(len(gram)))

    def _best_shifts(self, errors: Array) -> Array:
        return np.asarray(self._covariance @ (self._effects @ errors.ravel()))

    def start(self, offsets: Array) -> Array:
        """Branches on which the labels of each group are alike, at the best shifts."""
        phases = self._fit.in_quanta(self._fit.labels) - offsets
        means = np.angle(self._is_in @ np.exp(2j * np.pi * phases)) / (2 * np.pi)
        return self.shifted(np.rint(phases - self._is_in.T @ means) + offsets)[0]

    def shifted(self, branches: Array) -> list[Array]:
        """Branches at the best shifts; then with each group a quantum up or down, which the other
        groups follow as far as that fits."""
        best = self._best_shifts(self._fit.errors(branches))
        following = self._covariance / np.diag(self._covariance)[:, None]
        shifts = np.rint([best, *following, *-following])
        return list(branches + np.tensordot(shifts, self._steps, 1))


def _groupings(features: Array) -> Iterator[Integers]:
    """The group (n,) of each structure, for 1, 2, … groups about structures that are far apart."""
    points, distances, centre = features.reshape(len(features), -1), [], 0
    for _ in range(_MOST_GROUPS):
        distances.append(np.linalg.norm(points - points[centre], axis=1))
        yield np.argmin(distances, axis=0)
        centre = int(np.min(distances, axis=0).argmax())


def _check(best: _Choice, choices: Sequence[_Choice], name: str) -> None:
    """Raise `QuorumError` unless the best choice fits, and clearly better than all others."""
    rms, errors, branches = best
    if rms > _MOST_RMS:
        raise QuorumError(
            f"{name}: on no branch do the dipoles follow the structures (off by {rms:.2f} of the "
            "quantum); check --property-unit, --formal-charges and the sign of the dipoles"
        )
    if np.abs(errors).max() > _MOST_ERROR:
        raise QuorumError(
            f"structure {_worst(errors)}: its {name} lies between two branches "
            f"({np.abs(errors).max():.2f} of the quantum from the nearest); check it, or remove it"
        )
    for other in choices:
        difference = other.branches - branches
        relative = difference - difference[0]
        worse = (_CLEARLY if relative.any() else _CLEARLY_FOR_ALL) * rms + _EXACT
        share = difference.any(axis=1).mean()  # only these labels can tell the two apart
        if not share or other.rms**2 - rms**2 > share * (worse**2 - rms**2):
            continue
        if relative.any():
            raise QuorumError(
                f"structure {_worst(relative)}: its {name} fits on two branches; add structures "
                "that lie between it and structure 0"
            )
        raise QuorumError(
            f"{name}: fits about as well if all labels move to another branch (off by "
            f"{other.rms:.2g} of the quantum, against {rms:.2g}); add less polar structures, down "
            "to one with a centre of inversion"
        )


def _solver(x: Array) -> Array:
    """The matrix (P, n) that turns values into the weights of features (n, P)."""
    gram = x.T @ x
    return np.linalg.solve(gram + (_RIDGE * gram.trace() + 1e-300) * np.eye(len(gram)), x.T)


def _worst(errors: Array | Integers) -> int:
    return int(np.abs(errors).max(axis=1).argmax())


# --------------------------------------------------------------------------------------------------
# The dipole of formal charges in the centrosymmetric crystal of which a structure is a distortion.
#
# Inversion about c takes atom i to atom i′ in another cell: r_i + r_i′ = 2c + L_i. In a neutral
# cell Σ q r is therefore ½ Σ q L, which is zero or half a quantum along each cell vector. A
# distortion leaves the lattice vectors L as they are.

_MOST_CENTRES = 8  # that are tried: an atom, and the points halfway to the nearest of its element
_MOST_MISMATCH = 0.5  # rms distance of atoms from inverted ones, over (volume per atom)^⅓


def find_reference_quanta(frames: Sequence[Atoms], charges_e: Array) -> Array:
    """(n, 3) that dipole, as 0 or ½, for charges by atomic number; 0 if there is no such crystal.

    The first structure with some atoms and about some cell stands for all like it.
    """
    keys = [(x.get_chemical_formula(), *np.rint(x.cell.array).ravel(), *x.pbc) for x in frames]
    firsts = dict(zip(keys[::-1], frames[::-1], strict=True))
    quanta = {key: _find_quanta(atoms, charges_e) for key, atoms in firsts.items()}
    return np.array([quanta[key] for key in keys])


def _find_quanta(atoms: Atoms, charges_e: Array) -> Array:
    if not atoms.pbc.all():
        return np.zeros(3)
    numbers, counts = np.unique(atoms.numbers, return_counts=True)
    rarest = atoms.get_scaled_positions()[atoms.numbers == numbers[counts.argmin()]]
    nearest = np.argsort(_squares_A2(rarest - rarest[0], atoms))[:_MOST_CENTRES]
    inversions = (_invert(atoms, (rarest[0] + other) / 2) for other in rarest[nearest])
    mismatch_A, cells = min(inversions, key=lambda inversion: inversion[0])
    if mismatch_A > _MOST_MISMATCH * np.cbrt(atoms.get_volume() / len(atoms)):
        return np.zeros(3)
    return np.asarray(charges_e[atoms.numbers] @ cells / 2 % 1)


def _invert(atoms: Atoms, centre: Array) -> tuple[float, Array]:
    """The rms mismatch in Å of an inversion near a fractional point (3,), and the L (N, 3)."""
    places = atoms.get_scaled_positions() - centre
    sums = np.zeros_like(places)
    for number in np.unique(atoms.numbers):
        is_own = atoms.numbers == number
        of_pairs = places[is_own, None] + places[is_own]
        sums[is_own] = of_pairs[linear_sum_assignment(_squares_A2(of_pairs, atoms))]
    cells = np.rint(sums)
    mismatches_A = (sums - cells) @ atoms.cell.array
    return float(np.sqrt(mismatches_A.var(axis=0).sum())), cells


def _squares_A2(steps: Array, atoms: Atoms) -> Array:
    """(…) squared lengths of fractional vectors (…, 3), without whole cell vectors."""
    return np.asarray((((steps - np.rint(steps)) @ atoms.cell.array) ** 2).sum(axis=-1))
