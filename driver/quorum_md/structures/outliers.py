"""Files and kinds of structures whose labels disagree with the other data.

Forces are the same for any zero of energy, and have no order to be mistaken. So a short fit to them
(`short_fit`) states the energies and the stress a second time. Each file and each kind is compared
with it: in its zero of energy, in its pressure, and in each component of its stress.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import permutations
from typing import NamedTuple

import numpy as np
from ase import Atoms
from numpy.typing import NDArray

from ..base.arrays import VOIGT, Array, Integers
from ..base.remedies import Remedy
from ..errors import QuorumError, few
from ..units import EV_A3_GPA
from .consistency import Comparison, get_stress_tensor
from .label_units import STATEMENT, states_lengths, states_order
from .labels import groups_of, is_free_atom
from .lengths import length_mistake, usual_distance
from .short_fit import MOST_ATOMS, ShortFit, short_fit
from .training_sets import COMPONENTS

# --------------------------------------------------------------------------------------------------
# Offsets between parts of the data, in a quantity that a short fit predicts: energy or pressure.
#
# The differences r between given and predicted values have noise, and the error of the fit, which
# is the same for like structures. An offset of one part is estimated from both by generalised least
# squares. So it is well known only where the rest of the data has like structures, or where forces
# lead from the one to the other.

Mask = NDArray[np.bool_]

DOUBT = 0.3  # error of the weights of a short fit, in units of its `freedom`
_SIGNIFICANCE = 6.0  # standard errors from which an offset counts
_ABOVE_NOISE = 2.0  # it must also be so many times the noise of one structure
_MOST_OFFSETS = 5
_N_PASSES = 4  # of the estimate of the noise
_FEWEST_FOR_OWN_ZERO = 3  # structures from which a cell has a zero of its own in that estimate
_LEAST_FREEDOM = 6  # degrees of freedom that it needs


class Part(NamedTuple):
    """Structures of a sample that have a file, a kind, or both in common."""

    name: str
    rows: Mask  # (n,) mask
    size: int  # number of such structures in all the data


def smallest_first(parts: Sequence[Part]) -> list[Part]:
    """All parts but the first, which is the whole. Of two that disagree, the smaller or later one
    comes first, and so is named as the outlier."""
    return sorted(parts[:0:-1], key=lambda part: part.size)


class Offset(NamedTuple):
    """Offset of one part of the data from the rest."""

    part: int  # index among the parts
    value: float
    error: float


class Residuals:
    """Differences between given and predicted values of n structures, with their covariance.

    Args:
        values: (n,) the differences
        changes: (n, P) independent errors of the predictions
        free: (n, S) columns whose factors are not known, such as the share of each element
        cells: (n,) number of the combination of file and kind that a structure belongs to
        least_noise: lower limit of the noise of one value
    """

    def __init__(
        self, values: Array, changes: Array, free: Array, cells: Integers, least_noise: float
    ):
        # total energies may be a million times their differences
        values = values - free @ np.linalg.lstsq(free, values, rcond=1e-8)[0]
        self.values, self._free, self._changes = values, free, changes
        cells = np.unique(cells, return_inverse=True)[1]
        own_zeros = (
            cells[:, None] == np.flatnonzero(np.bincount(cells) >= _FEWEST_FOR_OWN_ZERO)
        ).astype(float)
        self._apart = np.hstack([free, own_zeros])
        self.noise = np.full(len(values), 10 * least_noise)
        self._is_known = False
        for _ in range(_N_PASSES):
            precision = self._solved(self._apart)[0]
            squares = (self.noise**2 * (precision @ values)) ** 2
            freedom = np.maximum(self.noise**2 * np.diag(precision), 0.0)
            self._is_known = freedom.sum() >= _LEAST_FREEDOM
            pooled = squares.sum() / max(freedom.sum(), 1e-6)
            # a cell with few structures has the noise of all, and a wild value a noise of its own
            of_cells = (np.bincount(cells, squares) + pooled) / (np.bincount(cells, freedom) + 1)
            variances = np.maximum(of_cells[cells], squares / (4 * freedom + 1e-6))
            self.noise = np.sqrt(variances + least_noise**2)

    def _solved(self, free: Array) -> tuple[Array, Array]:
        """Inverse covariance (n, n) of the values without the directions of the free columns, and
        the matrix (P, n) that gives the likeliest factors of the changes."""
        vectors, sizes, _ = np.linalg.svd(free / self.noise[:, None], full_matrices=False)
        basis = vectors[:, sizes > 1e-8 * sizes[0]]
        rest = (np.eye(len(basis)) - basis @ basis.T) / self.noise
        changes = rest @ self._changes
        solution = np.linalg.solve(np.eye(len(basis)) + changes @ changes.T, rest)
        return rest.T @ solution, changes.T @ solution

    def correction(self) -> Array:
        """(P,) factors of the `changes` that explain the values best, whatever the cells' zeros."""
        return self._solved(self._apart)[1] @ self.values

    def offsets(
        self, parts: Sequence[Mask], least: float, doubts: Sequence[float]
    ) -> Iterator[Offset]:
        """Find the parts with an offset of `least` or more, the most significant first.

        Args:
            parts: (n,) masks. Of two that say the same, the first is named.
            doubts: systematic error of the offset of each part
        """
        columns, free = np.array(parts, dtype=float).T, self._free
        for _ in range(_MOST_OFFSETS if self._is_known and len(parts) else 0):
            weighted = self._solved(free)[0] @ columns
            information = np.einsum("nk,nk->k", columns, weighted)
            # a part that alone has an element has no offset apart from that element's energy
            is_told = information > 1e-7 * (self.noise**-2 @ columns)
            errors = np.where(is_told, information, 1e-30) ** -0.5
            values = np.where(is_told, self.values @ weighted * errors**2, 0.0)
            noise = np.sqrt(self.noise**2 @ columns / np.maximum(columns.sum(axis=0), 1))
            is_large = abs(values) > np.maximum(least, _ABOVE_NOISE * noise)
            scores = abs(values) / errors * is_large
            if scores.max() < _SIGNIFICANCE:
                return
            k = int(np.argmax(scores > 0.999 * scores.max()))
            error = float(np.hypot(errors[k], doubts[k]))
            if abs(values[k]) > _SIGNIFICANCE * error:
                yield Offset(k, float(values[k]), error)
            free = np.column_stack([free, columns[:, k]])


# --------------------------------------------------------------------------------------------------
# Comparison of the stress in parts of the data with that of a short fit.
#
# The fit is rough, so that a mere difference tells little. A part is named if its stress would
# agree in another order or with another factor, or if it is far off where the rest of the stress
# agrees.

_STRESS_DOUBT = 0.1  # like `DOUBT`, for the stress without its pressure
_LEAST_PRESSURE_GPA, _LEAST_STRESS_GPA, _LEAST_NOISE_GPA = 0.5, 0.15, 0.02
# A component is wrong if it is off by this part of its size, and by so many errors of the fit.
_MISMATCH, _N_ERRORS = 0.45, 3.0
# probability that unrelated numbers agree as well: for a warning, and for a refusal
_LIKELY, _CERTAIN = 3e-4, 1e-5
_FEWEST, _MANY = 4, 12  # structures that show another order or factor, and any other mistake
_SHEAR_FACTOR, _ANY_FACTOR = 1.7, 4.0  # the fit itself may be off by smaller factors
_NO_MISFIT = 100.0  # a larger factor is a unit, also if the numbers are not correlated
_IS_SHEAR = np.arange(6) >= 3
# places of ASE's components in other orders: of VASP, of LAMMPS, then by the number of changes
_ORDERS = np.array(
    [(0, 1, 2, 4, 5, 3), (0, 1, 2, 5, 4, 3)]
    + sorted(permutations(range(6)), key=lambda order: np.sum(order != np.arange(6)))[1:]
)


def _without_pressure(stress: Array) -> Array:
    """Stress (…, 6) less its pressure, which forces tell less well than the rest."""
    return stress - stress[..., :3].mean(axis=-1, keepdims=True) * ~_IS_SHEAR


def _rms(values: Array, axis: int | None = None) -> Array:
    return np.sqrt(np.mean(values**2, axis=axis))


def _spelled(order: Integers) -> str:
    """Components of the six numbers in a file, as ``stress_order`` states them."""
    return ",".join(COMPONENTS[k] for k in np.argsort(order))


@dataclass(frozen=True)
class Stresses:
    """Given and implied stress of n structures, in GPa."""

    frames: Sequence[Atoms]
    given: Array  # (n, 6)
    implied: Array  # (n, 6)
    changes: Array  # (n, 6, P) changes of the implied stress by the `freedom` of the fit
    cells: Integers  # (n,) number of the combination of file and kind
    parts: Sequence[Part]  # the whole, and then ever smaller parts

    def findings(self, shares: Array) -> list[str]:
        """Messages for parts whose stress disagrees, in its components or else in its pressure.

        Args:
            shares: (n, S) share of each element in the structures

        Raises:
            QuorumError: another order or unit is certain, and the structures state none.
        """
        findings = []
        is_named = np.zeros(len(self.given), dtype=bool)
        checks = self._other_order_and_unit, self._other_order, self._two_orders
        for check in (*checks, self._other_components):
            for name, rows, _ in self.parts:
                is_new = rows.sum() >= _FEWEST and not is_named[rows].any()
                if is_new and (finding := check(name, rows)):
                    findings.append(finding)
                    is_named |= rows
        if not findings and len(self.parts) > 1:
            findings += self._pressures(smallest_first(self.parts), shares)
        return findings

    @cached_property
    def _errors(self) -> Array:
        """(n, 6) errors of the implied stress without its pressure."""
        changes = _without_pressure(self.changes.transpose(0, 2, 1))
        return _STRESS_DOUBT * np.sqrt((changes**2).sum(axis=1))

    def _compared(self, rows: Mask) -> tuple[Array, Array, Array]:
        """Given stress (m, 6), implied stress without pressure and its error, for some structures.

        Those of large stress are scaled down, so that a few of them do not decide.
        """
        implied, errors = _without_pressure(self.implied[rows]), self._errors[rows]
        sizes = _rms(implied, 1) + _rms(errors, 1) + _LEAST_NOISE_GPA
        scale = np.minimum(1, np.quantile(sizes, 0.6) / sizes)[:, None]
        return scale * self.given[rows], scale * implied, scale * errors

    def _misfit_GPa(self, rows: Mask, order: Integers, components: Mask) -> float:
        """Rms difference of some components from the fit, with the numbers taken in an order."""
        off = _without_pressure(self.given[rows][:, order] - self.implied[rows])
        return float(_rms(off[:, components]))

    def _parts_within(self, rows: Mask) -> Iterator[Mask]:
        masks = (part.rows for part in self.parts)
        return (x for x in masks if _FEWEST <= x.sum() < rows.sum() and rows[x].all())

    def _comparison(self, rows: Mask, given: Array, implied: Array, chance: float) -> Comparison:
        """Comparison in eV/Å³ of the variation among structures: a mean may agree by chance."""
        sizes = np.array([[len(a), a.cell.volume] for a in self.frames])[rows]
        both, kinds = (given / EV_A3_GPA, implied / EV_A3_GPA), np.zeros(len(given), dtype=int)
        n_atoms, volume_A3 = sizes.T[:, :, None]
        return Comparison("stress", "forces", *both, n_atoms, volume_A3, kinds, 0.8, chance, 1.6)

    def _keys(self, rows: Mask) -> set[str]:
        return {str(key) for k in np.flatnonzero(rows).tolist() for key in self.frames[k].info}

    def _states_order(self, rows: Mask) -> bool:
        return any(states_order(self.frames[k]) for k in np.flatnonzero(rows).tolist())

    def _other_order_and_unit(self, name: str, rows: Mask) -> str:
        """Message for a part with the order of VASP or LAMMPS and another unit or sign; or ""."""
        given, implied, _ = self._compared(rows)

        def factor(order: Integers, chance: float) -> float:
            shear = given[:, order][:, _IS_SHEAR], implied[:, _IS_SHEAR]
            return self._comparison(rows, *shear, chance).ratio()

        def is_far_smaller(part: Mask) -> bool:
            return bool(_rms(self.given[part]) * _ANY_FACTOR < _rms(self.given[rows]))

        if factor(np.arange(6), _LIKELY) or any(map(is_far_smaller, self._parts_within(rows))):
            return ""  # the order is ASE's, or a smaller part will be named
        for order in _ORDERS[:2]:
            if not (found := factor(order, _LIKELY)) or 1 / _ANY_FACTOR < found < _ANY_FACTOR:
                continue
            reordered = _without_pressure(given[:, order])
            if mistake := self._comparison(rows, reordered, implied, _LIKELY).mistake():
                finding = f"{name}: in another order, {mistake} stress_order={_spelled(order)}"
                if factor(order, _CERTAIN) and not self._states_order(rows):
                    raise QuorumError(finding)
                return finding
        return ""

    def _other_order(self, name: str, rows: Mask) -> str:
        """Message for a part whose stress agrees far better in another order; or ""."""
        given, implied, _ = self._compared(rows)
        misfits = ((_without_pressure(given[:, _ORDERS]) - implied[:, None]) ** 2).sum(axis=(0, 2))
        order = _ORDERS[np.argmax(misfits <= 1.05 * misfits.min())]
        moved = order != np.arange(6)

        def misfits_of(rows: Mask) -> tuple[float, float, float]:
            given, implied, errors = self._compared(rows)
            as_is, as_found = (_without_pressure(x) - implied for x in (given, given[:, order]))
            before, after, error = (float(_rms(x[:, moved])) for x in (as_is, as_found, errors))
            return before, after, error

        def agrees(chance: float) -> bool:
            found = _without_pressure(given[:, order])[:, moved]
            return self._comparison(rows, found, implied[:, moved], chance).ratio() > 0

        before, after, error = misfits_of(rows)
        if before < max(2 * after, error, _LEAST_NOISE_GPA) or not agrees(_LIKELY):
            return ""
        if any(y > max(1.5 * x, z) for x, y, z in map(misfits_of, self._parts_within(rows))):
            return ""  # some of these structures have ASE's order: a smaller part will be named
        found_GPa, given_GPa = (self._misfit_GPa(rows, x, moved) for x in (order, np.arange(6)))
        finding = (
            f"{name}: the components of the stress agree with the forces in the order "
            f"{_spelled(order)} (to {found_GPa:.2g} GPa), not in ASE's ({given_GPa:.2g} GPa); "
            f"{str(Remedy.STRESS_ORDER).format(_spelled(order))}, or {Remedy.NO_STRESS}"
        )
        if before > 1.5 * error and agrees(_CERTAIN) and not self._states_order(rows):
            raise QuorumError(finding)
        return finding

    def _two_orders(self, name: str, rows: Mask) -> str:
        """Message for a part in which some structures have their shear in another order; or ""."""
        given, implied = self.given[:, 3:], self.implied[:, 3:]
        as_is = _rms(given - implied, 1)
        is_off = rows & (as_is > np.maximum(1.5 * _rms(self._errors[:, 3:], 1), _LEAST_STRESS_GPA))
        orders = np.array([*permutations(range(3))][1:])
        # the same orders with the other sign show how many agree by chance
        agree, by_chance = (
            is_off[:, None] & (3 * _rms(x - implied[:, None], 2) < as_is[:, None])
            for x in (given[:, orders], -given[:, orders])
        )
        best = int(agree.sum(axis=0).argmax())
        n = int(agree[:, best].sum())
        if n < _FEWEST + 3 * by_chance.sum(axis=0).mean() or n < is_off.sum() / 3:
            return ""
        if any(agree[part, best].sum() >= 0.9 * n for part in self._parts_within(rows)):
            return ""  # a smaller part will be named
        names = _spelled(np.array([0, 1, 2, *(3 + orders[best])]))
        return (
            f"{name}: the components of the stress have the order {names}, not ASE's, in at least "
            f"{n} of {rows.sum()} structures that were compared; "
            f"{str(Remedy.STRESS_ORDER).format(names)}, or {Remedy.NO_STRESS}"
        )

    def _wrong_components(self, rows: Mask) -> tuple[Mask, Array]:
        """Mask (6,) of the components that disagree, and their misfit over their size."""
        given, implied, errors = self._compared(rows)
        given = _without_pressure(given)
        misfit, size = _rms(given - implied, 0), np.maximum(_rms(given, 0), _rms(implied, 0))
        error = np.maximum(_rms(errors, 0), _rms(errors))
        if _rms(implied[:, :3]) > _LEAST_STRESS_GPA:  # the diagonal shows how good the fit is
            error[3:] = np.minimum(error[3:], 3 * _rms(misfit[:3]) / _rms(size[:3]) * _rms(size))
        error *= _N_ERRORS if given.any() else 1.0
        least = np.maximum(error, max(_LEAST_STRESS_GPA, 0.2 * float(_rms(implied))))
        return misfit > np.maximum(least, _MISMATCH * size), misfit / np.maximum(size, 1e-9)

    def _other_components(self, name: str, rows: Mask) -> str:
        """Message for a part with components that are far from those of the fit; or ""."""
        is_wrong, shares = self._wrong_components(rows)
        if not is_wrong.any() or any(
            (self._wrong_components(part)[1] < _MISMATCH * shares)[is_wrong].all()
            for part in self._parts_within(rows)
        ):
            return ""  # if some of these structures agree, a smaller part will be named
        if not self.given[rows].any():
            return (
                f"{name}: expected the stress that the forces imply; compute it, or "
                f"{Remedy.NO_STRESS_OF_SOME}"
            )
        given, implied, _ = self._compared(rows)
        given = _without_pressure(given)
        factor = self._comparison(rows, given[:, is_wrong], implied[:, is_wrong], _LIKELY).ratio()
        is_shear = not is_wrong[~_IS_SHEAR].any()
        limit = _SHEAR_FACTOR if is_shear else _ANY_FACTOR
        times = float(_rms(given)) / max(float(_rms(implied)), _LEAST_STRESS_GPA)
        if factor and not 1 / limit < factor < limit:
            if mistake := self._comparison(rows, given, implied, _LIKELY).mistake():
                return f"{name}: {mistake}"
            how = f"{factor:.2g} times"
        elif times > _NO_MISFIT:
            order = _spelled(_ORDERS[0])
            finding = (
                f"{name}: the stress is {times:.0f} times as large as the forces imply; state its "
                f"unit in the file, for that of VASP stress_unit=-kbar stress_order={order}"
            )
            if not any(STATEMENT.search(key) for key in self._keys(rows)):
                raise QuorumError(finding)
            return finding
        elif rows.sum() >= _MANY and (is_wrong & _IS_SHEAR & (shares > 0.8)).sum() > 1:
            how = f"{self._misfit_GPa(rows, np.arange(6), is_wrong):.2g} GPa from"
        else:
            return ""
        return (
            f"{name}: the components {' '.join(np.array(COMPONENTS)[is_wrong])} of the stress are "
            f"{how} what the forces imply; correct their order, sign or unit, or "
            f"{Remedy.NO_STRESS_OF_SOME}"
        )

    def _pressures(self, parts: Sequence[Part], shares: Array) -> Iterator[str]:
        """Messages for parts whose pressure has an offset from that of the others."""
        off_GPa = (self.implied - self.given)[:, :3].mean(axis=1)
        changes = DOUBT * self.changes[:, :3].mean(axis=1)
        residuals = Residuals(off_GPa, changes, shares, self.cells, _LEAST_NOISE_GPA)
        masks = [part.rows for part in parts]
        for offset in residuals.offsets(masks, _LEAST_PRESSURE_GPA, [0.0] * len(masks)):
            yield (
                f"{parts[offset.part].name}: the pressure lies {abs(offset.value):.2g} GPa "
                f"{'above' if offset.value > 0 else 'below'} that of like structures, as with "
                "another cutoff of DFT or a kinetic part; compute the stress alike, or "
                f"{Remedy.NO_STRESS_OF_SOME}"
            )


# --------------------------------------------------------------------------------------------------
# Files and kinds of structures whose labels disagree with the other data.

# The sample has a fifth of the atoms of the data, within these limits, and so many structures.
_SAMPLE_SHARE, _SAMPLE_ATOMS = 0.2, (5000, 16_000)
_CELL_STRUCTURES, _SAMPLE_STRUCTURES = 24, (64, 400)
_LEAST_OFFSET_EV, _LEAST_NOISE_EV = 5e-3, 5e-4  # per atom
_MOST_FINDINGS = 5
_FEWEST_FOR_UNIT = 8  # structures of a file that show its unit of lengths; a few may be stretched
_Cell = tuple[str, str, str]  # file, kind, and `_zeros_of`: structures that have all in common


def outliers(frames: Sequence[Atoms], files: Sequence[str], stress: bool = True) -> list[str]:
    """Compare each file and kind of structures with a short fit.

    Args:
        frames: structures with their results in eV and Å
        files: name of the file of each structure
        stress: False if the stress is not fitted

    Returns:
        One sentence for each part of the data that disagrees; none if the data cannot tell.

    Raises:
        QuorumError: the stress is clearly in another order or unit than ASE's, which is not stated.
    """
    by_file: dict[str, list[Atoms]] = {}
    for atoms, file in zip(frames, files, strict=True):
        by_file.setdefault(file, []).append(atoms)
    findings = [f"{file}: {text}" for file, own in by_file.items() if (text := lengths_of(own))]
    if findings:  # all else would follow from it
        return findings[:_MOST_FINDINGS]
    keys = [(f, g, _zeros_of(a)) for a, f, g in zip(frames, files, groups_of(frames), strict=True)]
    chosen, sizes = _sample(frames, keys), Counter(keys)
    frames, keys = [frames[k] for k in chosen], [keys[k] for k in chosen]
    stress_GPa = EV_A3_GPA * np.array([_stress(atoms) for atoms in frames]).reshape(-1, 6)
    has_stress = np.isfinite(stress_GPa.sum(axis=1)) & stress
    if (len({*keys}) < 2 and not has_stress.any()) or (fit := short_fit(frames)) is None:
        return []
    cells = np.unique([repr(key) for key in keys], return_inverse=True)[1]
    parts = _parts(keys, sizes)
    elements = np.unique(np.concatenate([atoms.numbers for atoms in frames]))
    shares = np.array([(a.numbers[:, None] == elements).mean(axis=0) for a in frames])
    findings, weights = _energy_zeros(frames, fit, shares, cells, parts, files=[k[0] for k in keys])
    if has_stress.any():
        periodic = [atoms for atoms, has in zip(frames, has_stress, strict=True) if has]
        densities = np.array([len(atoms) / atoms.cell.volume for atoms in periodic])
        terms = -EV_A3_GPA * densities[:, None, None] * fit.virial_terms[has_stress]
        values = stress_GPa[has_stress], terms @ weights, terms @ fit.freedom
        parts = [part._replace(rows=part.rows[has_stress]) for part in parts]
        findings += Stresses(periodic, *values, cells[has_stress], parts).findings(
            shares[has_stress]
        )
    return findings[:_MOST_FINDINGS]


def lengths_of(frames: Sequence[Atoms]) -> str:
    """Message if the lengths of a file seem to have another unit, and it states none; or ""."""
    is_told = len(frames) >= _FEWEST_FOR_UNIT and not any(map(states_lengths, frames))
    return length_mistake(usual_distance(frames)) if is_told else ""


def _stress(atoms: Atoms) -> Array:
    """(6,) stress in eV/Å³; NaN if the structure has none."""
    tensor = get_stress_tensor(atoms)
    return np.full(6, np.nan) if tensor is None else tensor.ravel()[VOIGT]


def _zeros_of(atoms: Atoms) -> str:
    """Label that is exactly 0, as where a converter has filled a gap; "" if there is none."""
    if atoms.calc.results.get("energy") == 0:
        return "energy"
    return "" if _stress(atoms).any() else "stress"


def _sample(frames: Sequence[Atoms], keys: Sequence[_Cell]) -> list[int]:
    """Indices of random structures, equally many of each cell."""
    ranks: dict[int, int] = {}
    sizes: dict[_Cell, int] = {}
    for k in np.random.default_rng(0).permutation(len(frames)).tolist():
        if len(frames[k]) <= MOST_ATOMS and not is_free_atom(frames[k]):
            ranks[k] = sizes[keys[k]] = sizes.get(keys[k], 0) + 1
    most = int(np.clip(_CELL_STRUCTURES * len(sizes), *_SAMPLE_STRUCTURES))
    order = sorted(ranks, key=ranks.__getitem__)[:most]
    n_atoms = np.clip(_SAMPLE_SHARE * sum(map(len, frames)), *_SAMPLE_ATOMS)
    return sorted(order[: 1 + np.searchsorted(np.cumsum([len(frames[k]) for k in order]), n_atoms)])


def _parts(keys: Sequence[_Cell], sizes: Counter[_Cell]) -> list[Part]:
    """All structures, then those of each file, kind and cell. Equal parts stand once.

    Args:
        keys: cell of each structure of the sample
        sizes: number of structures in each cell, in all the data
    """
    files, kinds, zeros = np.array(keys).T
    whole = np.ones(len(keys), dtype=bool)
    of_files = [files == file for file in dict.fromkeys(files)]
    of_kinds = [(f", config_type {kind}", kinds == kind) for kind in dict.fromkeys(kinds)]
    of_zeros = [(f", structures whose {x} is exactly 0", zeros == x) for x in ("energy", "stress")]
    named = [("", rows) for rows in (whole, *of_files)] + of_kinds + of_zeros
    named += [(text, rows & of_file) for of_file in of_files for text, rows in of_kinds]
    parts: dict[bytes, Part] = {}
    for text, rows in named:
        if rows.any():
            size = sum(sizes[key] for key in {keys[k] for k in np.flatnonzero(rows).tolist()})
            parts.setdefault(rows.tobytes(), Part(few(files[rows]) + text, rows, size))
    return [*parts.values()]


def _energy_zeros(
    frames: Sequence[Atoms],
    fit: ShortFit,
    shares: Array,
    cells: Integers,
    parts: Sequence[Part],
    files: Sequence[str],
) -> tuple[list[str], Array]:
    """Messages for parts with another zero of energy, and weights that also fit the energies."""
    energies_eV = np.array([a.calc.results.get("energy", np.nan) / len(a) for a in frames])
    known = np.isfinite(energies_eV)
    if not known.any():
        return [], fit.weights
    terms, freedom = fit.energy_terms[known], DOUBT * fit.freedom
    off_eV = energies_eV[known] - terms @ fit.weights
    residuals = Residuals(off_eV, terms @ freedom, shares[known], cells[known], _LEAST_NOISE_EV)
    weights = fit.weights + freedom @ residuals.correction()
    parts = smallest_first(parts)
    # Differences of energy between unlike parts are no better than the forces that lead there.
    fitted_eV = terms @ weights
    fitted_eV -= shares[known] @ np.linalg.lstsq(shares[known], fitted_eV, rcond=1e-8)[0]
    errors = np.nan_to_num(fit.force_errors[known], nan=float(np.nanmedian(fit.force_errors)))
    masks = [part.rows[known] for part in parts]
    doubts_eV = [
        abs(fitted_eV[rows].mean() - fitted_eV[~rows].mean()) * errors[rows].mean() / 2
        if 0 < rows.sum() < len(rows)
        else 0.0
        for rows in masks
    ]
    findings = []
    for offset in residuals.offsets(masks, _LEAST_OFFSET_EV, doubts_eV):
        name, rows, _ = parts[offset.part]
        others = few(file for file, inside in zip(files, rows, strict=True) if not inside)
        findings.append(
            f"{name}: energies lie {1e3 * abs(offset.value):.0f} ± {1e3 * offset.error:.1f} "
            f"meV/atom {'above' if offset.value > 0 else 'below'} those of like structures in "
            f"{others}, as with other settings of DFT; {Remedy.SAME_ENERGY_ZERO}"
        )
    return findings, weights
