"""Comparison of the stress in parts of the data with that of a short fit (see `_outliers`).

The fit is rough, so that a mere difference tells little. A part is named if its stress would agree
in another order or with another factor, or if it is far off where the rest of the stress agrees.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import permutations

import numpy as np
from ase import Atoms

from .._messages.remedies import Remedy
from ..arrays import Array, Integers
from ..errors import QuorumError
from ..units import EV_A3_GPA
from ._statements import states_order
from ._training_sets import COMPONENTS
from ._zeros import DOUBT, Mask, Part, Residuals, smallest_first
from .consistency import Comparison
from .label_units import STATEMENT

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
