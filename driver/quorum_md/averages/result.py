"""The shape of every result: a number with two errors and a verdict; and arithmetic on it."""

from __future__ import annotations

import hashlib
import operator
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ..base.arrays import Array
from ..base.checks import nearest
from ..base.reasons import (
    Kind,
    Reason,
    WithReasons,
    reasons_for_json,
    verdict_of,
)
from ..base.unit_symbols import same_unit, unit_product
from ..errors import QuorumError
from ..units import BOLTZMANN_EV_K
from .model_error import spread, upper_bound
from .origin import Origin, check_same_committee, joined_origin, other_potentials
from .result_rows import format_result_html, join_errors, rounded
from .verdict import worst

if TYPE_CHECKING:
    from matplotlib.figure import Figure

    from ..base.tables import PathLike

_MOST_BEND = 0.3  # second over first order of a formula, within one sampling error
_BENDS = Reason(
    Kind.NONLINEAR_FORMULA,
    "the formula is far from linear within the sampling errors",
    "run longer",
)
_SHARED = "some terms are from the same frames: their sampling errors are added as a bound"


def is_bound(model_error: Any) -> Any:
    """Return True (…) where sampling noise hides a model error, so that only its bound is known."""
    return np.equal(model_error, 0)


def added_model_errors(own: Any, of_potential: Any, bound: Any) -> Any:
    """Add in squares the model errors (…) from two committees, of an observable and a potential.

    Args:
        own: model error due to the committee of the observable.
        of_potential: model error due to the committee of the potential; 0 if noise hides it.
        bound: upper bound of `of_potential`.

    Returns:
        (…) the total. It is 0, for unresolved, where `of_potential` is hidden and its bound exceeds
        `own`.
    """
    is_hidden = is_bound(of_potential) & (own < bound)
    return np.where(is_hidden, 0.0, np.hypot(own, np.nan_to_num(of_potential)))[()]


def error_or_bound(model_error: Any, bound: Any) -> Any:
    """Return the model error (…), or its upper bound where sampling noise hides it."""
    return np.where(is_bound(model_error), bound, model_error)[()]


class Result(WithReasons):
    """A number or an array of shape "…", with both errors and a verdict. Every result is one.

    Results combine by ``+ - * / **``, with each other and with numbers. Member k of one is paired
    with member k of the other, so that their errors cancel as far as they are alike. Sampling
    errors add in squares; those of results from the same frames add linearly, which is a bound.
    `QuorumError` is raised for results of different committees, and for a sum of different units.

    Attributes:
        mean: (…) value for the mean of the members.
        sampling_error: (…) standard error of `mean`.
        model_error: (…) standard deviation over the members, without sampling noise. It is 0 if
            that noise hides it, and NaN without a committee.
        members: (K, …) value for each member; fewer than two without a committee.
        verdict: "ok", "doubtful" or "invalid".
        reasons: a sentence on each doubt.
        reason_kinds: the kind of each of the `reasons`, such as "short_run".
    """

    __array_ufunc__ = None  # numpy leaves `array * result` to this class

    if TYPE_CHECKING:  # subclasses have these as fields or as properties

        @property
        def mean(self) -> Any: ...
        @property
        def sampling_error(self) -> Any: ...
        @property
        def model_error(self) -> Any: ...
        @property
        def model_error_noise(self) -> Any: ...
        @property
        def members(self) -> Array: ...
        @property
        def verdict(self) -> str: ...
        @property
        def origin(self) -> Origin: ...

    @property
    def unit(self) -> str:
        """Symbol of the unit; empty if there is none, or if it is not known."""
        return self.origin.unit

    @property
    def every_member(self) -> Array:
        """(n, …) `members`; for an independent committee, all pairs of the two committees."""
        return np.reshape(self.members, (-1, *np.shape(self.mean)))

    @property
    def model_error_bound(self) -> Any:
        """(…) upper bound of a model error that the run does not resolve; right in 9 of 10 runs."""
        n_members = self.committee_size
        if not n_members:
            return np.full(np.shape(self.mean), np.nan)[()]
        return upper_bound(np.std(self.members, axis=0, ddof=1), self.model_error_noise, n_members)

    @property
    def model_error_or_bound(self) -> Any:
        """(…) `model_error`, or `model_error_bound` where sampling noise hides it."""
        return error_or_bound(self.model_error, self.model_error_bound)

    @property
    def committee_size(self) -> int:
        """Number of members; 0 without a committee."""
        n_members = len(self.every_member)
        return n_members if n_members > 1 else 0

    def numbers(self) -> dict[str, Any]:
        """Return the JSON entries of every result; without a committee, the members' are None."""
        of_members = {
            "model_error": self.model_error,
            "model_error_bound": np.where(is_bound(self.model_error), self.model_error_bound, None),
            "model_error_noise": self.model_error_noise,
            "members": self.every_member,
        }
        return {
            "name": self.origin.name,
            "unit": self.unit,
            "mean": self.mean,
            "sampling_error": self.sampling_error,
            **(of_members if self.committee_size else dict.fromkeys(of_members)),
            "verdict": self.verdict,
            **reasons_for_json(self.reason_details),
            "origin": self.origin.sources(),
        }

    def with_errors(self) -> str:
        """Format a single number as "3.52 ± 0.04 (sampling) ± 0.11 (model) eV"."""
        numbers = self.mean, self.sampling_error, self.model_error, self.model_error_bound
        mean, sampling, model = rounded(*map(float, numbers))
        return join_errors(mean, sampling, model if self.committee_size else "", self.unit)

    def plot(self, filename: PathLike | None = None) -> Figure:
        """Draw the result with both errors, and save the figure if a `filename` is given.

        A notebook displays the returned figure.
        """
        from ..figures.results import Point, draw_results

        kelvin = getattr(self, "kT_eV", 0.0) / BOLTZMANN_EV_K
        return draw_results([Point(self, kelvin)], "T / K" if kelvin else "", filename)

    def __init_subclass__(cls) -> None:
        """Make a subclass keep the short `__repr__`, which `dataclass` would otherwise replace."""
        super().__init_subclass__()
        if "__repr__" not in vars(cls):  # a dataclass would list all its arrays
            cls.__repr__ = cls.__repr__  # type: ignore[method-assign]

    def __repr__(self) -> str:
        """Return the name of the result and its text, in angle brackets."""
        return f"<{self.origin.name or type(self).__name__}: {self}>"

    def _repr_html_(self) -> str:
        """Return the result as an HTML table, which a notebook displays."""
        return format_result_html(self)

    def __str__(self) -> str:
        """Return the value with both errors, or the size of an array, and then the verdict."""
        if np.ndim(self.mean):
            unit = f" in {self.unit}" if self.unit else ""
            return f"{np.size(self.mean)} numbers{unit}, {self.verdict}"
        return f"{self.with_errors()}, {self.verdict}"

    def part(self, name: str | int) -> Result:
        """Select one of several numbers, by its name ("Mo-Ta, shell 1") or by its index, from 0."""
        names = self.origin.parts
        size = np.size(self.mean)
        where = self.origin.name or "result"
        if not np.ndim(self.mean):
            raise QuorumError(f"{where}: is a single number, without a part {name!r}")
        if name not in (names if isinstance(name, str) else range(size)):
            others = nearest(str(name), names) if names else f"expected 0 to {size - 1}"
            raise QuorumError(f"{where}: has no part {name!r}; {others}")
        place = names.index(name) if isinstance(name, str) else name
        index: Any = (..., *np.unravel_index(place, np.shape(self.mean)))
        whole = _as_combined(self)
        units = next((axis["units"] for axis in self.origin.axes if axis.get("units")), None)
        unit = units[place] if units else self.unit
        origin = replace(whole.origin, name=f"{where}[{name}]", unit=unit, parts=(), axes=())
        terms: dict[Hashable, _Term] = {
            (key, place): _Term(term.up[index], term.down[index], term.errors[index[1:]], term.runs)
            for key, term in whole.terms.items()
        }
        numbers = np.asarray(whole.mean)[index], whole.members[index]
        return _make_combined(*numbers, terms, origin, [whole])

    def apply(self, function: Callable[[Array], Array], unit: str = "") -> Result:
        """Apply an elementwise function, such as `numpy.exp`; the new result has the `unit`."""
        return _applied(function, [self], unit)

    def with_unit(self, unit: str) -> Result:
        """Relabel the unit without converting the numbers; "" may be added to any unit."""
        return self.apply(np.positive, unit)

    def __add__(self, other: Any) -> Result:
        """Return `self + other`, member by member; different units raise `QuorumError`."""
        return _sum(operator.add, self, other)

    def __radd__(self, other: Any) -> Result:
        """Return `other + self`, for a number or an array on the left."""
        return _sum(operator.add, other, self)

    def __sub__(self, other: Any) -> Result:
        """Return `self - other`, member by member; different units raise `QuorumError`."""
        return _sum(operator.sub, self, other)

    def __rsub__(self, other: Any) -> Result:
        """Return `other - self`, for a number or an array on the left."""
        return _sum(operator.sub, other, self)

    def __mul__(self, other: Any) -> Result:
        """Return `self * other`, member by member, with the product of the units."""
        return _product(self, other, 1)

    def __rmul__(self, other: Any) -> Result:
        """Return `other * self`, for a number or an array on the left."""
        return _product(other, self, 1)

    def __truediv__(self, other: Any) -> Result:
        """Return `self / other`, member by member, with the quotient of the units."""
        return _product(self, other, -1)

    def __rtruediv__(self, other: Any) -> Result:
        """Return `other / self`, for a number or an array on the left."""
        return _product(other, self, -1)

    def __pow__(self, other: Any) -> Result:
        """Return `self ** other`; it has a unit only if the exponent is a plain number."""
        unit = unit_product((self.unit, other)) if isinstance(other, int | float) else ""
        return _applied(np.power, [self, other], unit)

    def __rpow__(self, other: Any) -> Result:
        """Return `other ** self` without a unit, for a number or an array as the base."""
        return _applied(np.power, [other, self], "")

    def __neg__(self) -> Result:
        """Return the result with the opposite sign."""
        return self.apply(np.negative, self.unit)

    def __abs__(self) -> Result:
        """Return the absolute value of the mean and of each member, with errors."""
        return self.apply(np.abs, self.unit)


@dataclass(frozen=True, eq=False)
class PlainResult(Result):
    """A result that has the common attributes only."""

    mean: Any
    sampling_error: Any
    model_error: Any
    model_error_noise: Any
    members: Array
    verdict: str
    reason_details: list[Reason]
    origin: Origin = field(repr=False)


def from_members(
    mean: Any,
    sampling_error: Any,
    members: Array,
    noise: Any,
    *,
    verdict: str,
    reason_details: list[Reason],
    origin: Origin,
) -> PlainResult:
    """Make a result whose model error is the spread of the members without sampling noise.

    Args:
        mean, sampling_error: (…) value for the mean of the members, and its standard error.
        members: (K, …) value for each member.
        noise: (…) standard deviation over the members that sampling alone would give.
    """
    n_members = max(len(members), 1)
    centred = np.broadcast_to(np.square(noise) * (1 - 1 / n_members), members.shape)
    model, _, noise = (x[()] for x in spread(members, centred))
    return PlainResult(mean, sampling_error, model, noise, members, verdict, reason_details, origin)


# --- Arithmetic -----------------------------------------------------------------------------------


class _Term(NamedTuple):
    """The effect of one measured result on a combined one."""

    # A step is the sampling error of the measured result; where that is 0, its members' noise.
    up: Array  # (…) the combined mean if the measured one rises by a step
    down: Array  # (…) the same if it falls
    errors: Array  # (…, 2) sampling error and `model_error_noise` of the measured one, in steps
    runs: frozenset[Hashable]  # the runs that it was measured in


@dataclass(frozen=True, eq=False)
class _Combined(PlainResult):
    """A function of measured results. It remembers them, so that one may occur several times."""

    notes: list[str]
    terms: Mapping[Hashable, _Term] = field(repr=False)


def _as_combined(result: Result) -> _Combined:
    """Convert a result to the form that arithmetic needs, which tracks the measured results in it.

    A directly measured result is its own only term. One that is already combined is returned as is.

    Raises:
        QuorumError: the observable has a committee of its own, whose members cannot be paired.
    """
    if isinstance(result, _Combined):
        return result
    origin = result.origin
    mean = np.asarray(result.mean, dtype=float)
    if origin.own_committee or np.ndim(result.members) > mean.ndim + 1:
        raise QuorumError(
            f"{origin.name or 'result'}: its observable has a committee of its own, whose members "
            "cannot be paired; apply the formula with --function of `quorum reweight`"
        )
    error = np.broadcast_to(np.asarray(result.sampling_error, dtype=float), mean.shape)
    members = np.asarray(result.members) if result.committee_size else np.empty((0, *mean.shape))
    noise = np.broadcast_to(np.nan_to_num(result.model_error_noise), mean.shape)
    step = np.where(error > 0, error, noise)
    in_steps = np.stack([error, noise], axis=-1) / np.where(step > 0, step, 1.0)[..., None]
    key = hashlib.sha256(b"".join(x.tobytes() for x in (mean, error, members))).digest()
    term = _Term(mean + step, mean - step, in_steps, frozenset([key, *origin.runs]))
    reasons = [reason.about(origin.name) for reason in result.reason_details]
    errors = error, result.model_error, result.model_error_noise
    return _Combined(mean, *errors, members, result.verdict, reasons, origin, [], {key: term})


def renamed(result: Result, name: str, unit: str) -> Result:
    """Return a result under another name and unit; its reasons then begin with that name."""
    named: Any = result
    return _as_combined(replace(named, origin=replace(result.origin, name=name, unit=unit)))


def notes_of(result: Result) -> list[str]:
    """Return remarks on how the errors of a combined result were found."""
    return _as_combined(result).notes


def _unit_of(operand: Any) -> str:
    """Return the unit of a result, or "" for a plain number or array."""
    return operand.unit if isinstance(operand, Result) else ""


def _sum(function: Callable[[Any, Any], Any], first: Any, second: Any) -> Result:
    """Add or subtract two operands, as `function` is `operator.add` or `operator.sub`.

    An operand without a unit takes the unit of the other. Different units raise `QuorumError`.
    """
    units = [_unit_of(first), _unit_of(second)]
    if all(units) and not same_unit(*units):
        names = [x.origin.name or "a term" for x in (first, second)]
        raise QuorumError(
            f"{names[0]} is in {units[0]}, but {names[1]} in {units[1]}; expected one unit in a "
            "sum: if your factors convert it, drop the unit by bare(…), in Python .with_unit('')"
        )
    return _applied(function, [first, second], units[0] or units[1])


def _product(first: Any, second: Any, exponent: int) -> Result:
    """Return `first` times `second` if `exponent` is 1, or their quotient if it is −1."""
    unit = unit_product((_unit_of(first), 1), (_unit_of(second), exponent))
    return _applied(np.multiply if exponent == 1 else np.divide, [first, second], unit)


def _applied(function: Callable[..., Any], operands: Sequence[Any], unit: str) -> Result:
    """Apply an elementwise function to results and plain numbers, and propagate both errors.

    Args:
        operands: the arguments of `function`; at least one is a result.
        unit: unit of the new result.

    Raises:
        TypeError: an operand is not a result, a number or an array.
        QuorumError: the results have different committees or axes, or the function is not finite
            for the mean, for a member, or within one sampling error.
    """
    if not all(isinstance(x, Result | int | float | np.number | np.ndarray) for x in operands):
        kinds = " and ".join(type(x).__name__ for x in operands)
        raise TypeError(f"got {kinds}, expected results, numbers or arrays")
    operands = [
        _as_combined(x) if isinstance(x, Result) else np.asarray(x, float) for x in operands
    ]
    results = [x for x in operands if isinstance(x, _Combined)]
    origin = _common_origin(results, unit)
    means = [x.mean if isinstance(x, _Combined) else x for x in operands]
    shape = np.broadcast_shapes(*map(np.shape, means))

    def of_members(x: Any) -> Any:
        """Return the members of an operand, shaped to broadcast; plain numbers pass unchanged."""
        if not isinstance(x, _Combined):
            return x
        new_axes = [1] * (len(shape) - np.ndim(x.mean))
        return x.members.reshape(len(x.members), *new_axes, *np.shape(x.mean))

    def moved(key: Hashable, side: int) -> Array:
        """Evaluate the function with the measured result `key` moved by one step of its error.

        `side` is 0 for a step up, and 1 for a step down.
        """
        own = [x.terms.get(key) if isinstance(x, _Combined) else None for x in operands]
        values = (
            mean if term is None else term[side] for term, mean in zip(own, means, strict=True)
        )
        return np.asarray(function(*values))

    with np.errstate(all="ignore"):
        mean = function(*means)
        members = function(*map(of_members, operands))
        terms = {
            key: _Term(
                moved(key, 0), moved(key, 1), np.broadcast_to(term.errors, (*shape, 2)), term.runs
            )
            for result in results
            for key, term in result.terms.items()
        }
    if not all(np.isfinite(x).all() for x in (mean, members, *(t[:2] for t in terms.values()))):
        raise QuorumError(
            "the formula is not finite for the mean, for a member, or within one sampling error; "
            "look for a division by 0, or a root or logarithm of a negative number"
        )
    return _make_combined(np.asarray(mean), members, terms, origin, results)


def _common_origin(results: Sequence[_Combined], unit: str) -> Origin:
    """Merge the origins of the one or two operands of a formula, for a new result in `unit`.

    Raises:
        QuorumError: the operands have different committees, or are arrays with different axes.
    """
    first = results[0]
    last = results[-1]
    check_same_committee(first.origin, last.origin, (first.committee_size, last.committee_size))
    arrays = [x for x in results if np.ndim(x.mean)]
    if len(arrays) == 2 and not same_axes(*arrays):
        names = [x.origin.name or "a term" for x in arrays]
        raise QuorumError(
            f"{names[0]} has other parts or axes than {names[1]}; give both the same options"
        )
    shaped = (arrays or results)[0].origin
    names = list(dict.fromkeys(x.origin.name for x in results))
    origin = joined_origin([x.origin for x in results], names[0] if len(names) == 1 else "", unit)
    return replace(origin, parts=shaped.parts, axes=shaped.axes)


def same_axes(first: Result, second: Result) -> bool:
    """Return whether two results have one shape, and the same units and values on each axis."""
    if np.shape(first.mean) != np.shape(second.mean):
        return False
    for ours, theirs in zip(first.origin.axes, second.origin.axes, strict=False):
        alike: Any = np.array_equal if isinstance(ours["values"][0], str) else np.allclose
        if ours["unit"] != theirs["unit"] or not alike(ours["values"], theirs["values"]):
            return False
    return True


def _make_combined(
    mean: Array,
    members: Array,
    terms: Mapping[Hashable, _Term],
    origin: Origin,
    operands: Sequence[_Combined],
) -> _Combined:
    """Build the result of a formula, with its propagated errors and its verdict.

    It inherits the reasons of the operands. It gets a further one if the formula is far from linear
    within the errors, or if operands without a committee are of different potentials.

    Args:
        mean, members: (…) and (K, …) the formula for the mean of the members, and for each member.
        terms: how `mean` changes with each measured result that enters it.
        operands: the results to which the formula was applied.
    """
    sampling2, noise2 = np.zeros(mean.shape), np.zeros(mean.shape)
    groups = _group_by_shared_runs(
        [term for term in terms.values() if np.any(term.up != term.down)]
    )
    for group in groups:
        effects = [np.abs(term.up - term.down)[..., None] / 2 * term.errors for term in group]
        changes, noises = np.moveaxis(np.array(effects), -1, 0)
        # The correlation within a group is unknown. Assume the largest sampling error, and the
        # least noise, which leaves the largest model error.
        sampling2 += changes.sum(axis=0) ** 2
        noise2 += np.maximum(0.0, 2 * noises.max(axis=0) - noises.sum(axis=0)) ** 2
    sampling = np.sqrt(sampling2)
    bend = sum(np.abs(term.up + term.down - 2 * mean) / 2 for term in terms.values())
    rounding = 1e-9 * max(np.abs(x.mean).max() for x in operands) + 1e-12 * np.abs(mean)
    is_bent = np.any(bend > _MOST_BEND * np.sqrt(sampling2 + noise2) + rounding)
    doubts: list[Reason] = [_BENDS] if is_bent else []
    if not len(members) and (doubt := other_potentials(operands[0].origin, operands[-1].origin)):
        doubts.append(doubt)
    result = from_members(
        mean[()],
        sampling[()],
        members,
        np.sqrt(noise2),
        verdict=worst(*(x.verdict for x in operands), verdict_of(doubts)),
        reason_details=list(
            dict.fromkeys([*(reason for x in operands for reason in x.reason_details), *doubts])
        ),
        origin=origin,
    )
    notes = [_SHARED] if any(len(group) > 1 for group in groups) else []
    return _Combined(**vars(result), terms=terms, notes=notes)


def _group_by_shared_runs(terms: Sequence[_Term]) -> list[list[_Term]]:
    """Group the terms that share a run, directly or through others; groups are independent."""
    groups: list[list[_Term]] = []
    for term in terms:
        joined: list[_Term] = []
        separate: list[list[_Term]] = []
        for group in groups:
            if any(term.runs & other.runs for other in group):
                joined += group
            else:
                separate.append(group)
        groups = [*separate, [*joined, term]]
    return groups
