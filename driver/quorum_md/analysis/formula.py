"""Formulas over named results: they are parsed and computed here, and never run as Python."""

import ast
import operator
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from ..averages import Result
from ..base.checks import nearest
from ..base.unit_symbols import converted_like, is_mixed, same_unit, split_per, symbol, unit_product
from ..errors import QuorumError

# --------------------------------------------------------------------------------------------------
# Units in a formula: each operation converts them, or refuses.
#
# A number that the user has typed may be a conversion factor. A formula with such a number is never
# converted, since that could apply the factor twice.

_BOLTZMANN = 0.01  # a smaller factor of a temperature is k_B: it is 0.0083 in kJ/(mol K)
_TYPED_DIGITS = 0.005  # relative error of a conversion factor as people type it
_ADVICE = (
    "units are converted only if all numbers are small ones as 2 or 1.5: if your factors convert "
    "it, drop the unit by bare(…)"
)


Factors = list[float]


class Quantity(NamedTuple):
    """A number without errors that has a unit, such as kT."""

    value: Any
    unit: str
    name: str = "a term"


def may_convert(number: float) -> bool:
    """Return whether a typed number may convert a unit: all but multiples of 1/4 below 10 may."""
    return not (number < 10 and 4 * number % 1 == 0)


def applied(function: Callable[[Any], Any], power: float, term: Any) -> Any:
    """A function of a term, whose unit is raised to a power."""
    unit = _unit(term)
    if function in (np.exp, np.log):
        _check_unmixed(term)
    unit = unit if power == 1 else unit_product((unit, power))
    if isinstance(term, Result):
        return term.apply(function, unit)
    return _with_unit(function(_value(term)), unit)


def operated(
    operation: Callable[[Any, Any], Any], first: Any, second: Any, factors: Factors
) -> Any:
    """A sum, product or power of results, quantities and numbers, with its unit.

    Args:
        factors: numbers of the formula that may convert a unit. Without any, the second term is
            converted to the units of the first, or a quantity to those of a result.
    """
    if operation is operator.pow:
        _check_unmixed(second)
        power = 0 if isinstance(second, Result) else float(_value(second))
        unit = unit_product((_unit(first), power)) if np.isfinite(power) else ""
        return _with_unit(_value(first) ** _value(second), unit)
    if isinstance(second, Result) and not isinstance(first, Result):
        first = _like(first, second.unit, factors)
    else:
        second = _like(second, _unit(first), factors)
    if operation in (operator.add, operator.sub):
        unit = _unit_of_sum(first, second)
    elif operation is operator.mul and (_is_kT(first, second) or _is_kT(second, first)):
        unit = ""
    else:
        power = 1 if operation is operator.mul else -1
        unit = unit_product((_unit(first), 1), (_unit(second), power))
    return _with_unit(operation(_value(first), _value(second)), unit)


def in_unit(result: Result, unit: str, factors: Factors) -> tuple[Result, list[str]]:
    """The result of a formula in the unit that the user has asked for, and notes on that."""
    wanted = symbol(unit, paired=False)
    factor, own = converted_like(result.unit, wanted)
    if not same_unit(split_per(own)[0], split_per(wanted)[0]):
        note = f"{result.unit} is only renamed to {unit}, not converted; check its spelling"
        return _with_unit(result, unit), [note] if result.unit and not factors else []
    if factor == 1:
        return _with_unit(result, unit), []
    if not factors:
        return _with_unit(result * factor, unit), []
    note = (
        f"{result.unit} is only renamed to {unit}: your numbers must hold the factor {factor:.6g}"
    )
    return _with_unit(result, unit), [note]


def _unit(term: Any) -> str:
    return term.unit if isinstance(term, Result | Quantity) else ""


def _value(term: Any) -> Any:
    return term.value if isinstance(term, Quantity) else term


def _name(term: Any) -> str:
    return (term.origin.name if isinstance(term, Result) else term.name) or "a term"


def _with_unit(value: Any, unit: str) -> Any:
    if isinstance(value, Result):
        return value if value.unit == unit else value.with_unit(unit)
    return Quantity(value, unit) if unit else value


def _like(term: Any, other: str, factors: Factors) -> Any:
    """A term in the energies, lengths, pressures and times of another unit, if that is safe.

    A quantity only changes the name of its unit if the user has typed the very factor.
    """
    factor, unit = converted_like(_unit(term), other)
    if unit == _unit(term):
        return term
    if not factors:
        return _with_unit(_value(term) * factor, unit)
    is_typed = np.isclose(np.c_[factors], [factor, 1 / factor], rtol=_TYPED_DIGITS).any()
    return Quantity(term.value, unit) if is_typed and isinstance(term, Quantity) else term


def _is_kT(factor: Any, temperature: Any) -> bool:
    """Return whether a temperature is multiplied with a Boltzmann constant that the user typed."""
    is_plain = not isinstance(factor, Result) and not _unit(factor)
    is_kelvin = isinstance(temperature, Quantity) and temperature.unit == "K"
    return is_plain and is_kelvin and abs(_value(factor)) < _BOLTZMANN


def _unit_of_sum(first: Any, second: Any) -> str:
    """The common unit of two terms. kT also goes with an energy per atom or per molecule."""
    terms = sorted((x for x in (first, second) if _unit(x)), key=lambda x: isinstance(x, Quantity))
    if len(terms) == 2 and not same_unit(terms[0].unit, terms[1].unit):
        whole = split_per(terms[0].unit)[0] if isinstance(terms[1], Quantity) else terms[0].unit
        if not same_unit(whole, terms[1].unit):
            raise QuorumError(
                f"{_name(first)} is in {first.unit}, but {_name(second)} in {second.unit}; "
                f"expected one unit in a sum; {_ADVICE}"
            )
    if len(terms) == 1:
        _check_unmixed(terms[0])
    return terms[0].unit if terms else ""


def _check_unmixed(term: Any) -> None:
    """Raise `QuorumError` if the units of a term that is used as a number have not cancelled."""
    if is_mixed(_unit(term)):
        raise QuorumError(
            f"formula: a term in {term.unit} is used as a pure number, expected its units to "
            f"cancel; {_ADVICE}"
        )


# --------------------------------------------------------------------------------------------------
# Formulas over named results: they are parsed and computed here, and never run as Python.

_LONGEST = 10_000  # characters
_TYPED = str.maketrans({"^": "**", "−": "-", "–": "-", "×": "*", "·": "*", "\n": " "})
_OPERATORS: dict[type, Callable[..., Any]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.truediv,
    ast.Pow: operator.pow,
    ast.USub: operator.neg,
    ast.UAdd: operator.pos,
}
# functions, each with the power of its argument's unit that its value has
_FUNCTIONS: dict[str, tuple[Callable[[Any], Any], float]] = {
    "sqrt": (np.sqrt, 0.5),
    "exp": (np.exp, 0),
    "log": (np.log, 0),
    "abs": (np.abs, 1),
    "bare": (np.positive, 0),
}
_EXPECTED = f"numbers, names, + - * / ^, parentheses and {', '.join(_FUNCTIONS)}"


class Reference(NamedTuple):
    """A name in a formula with what follows it: ``slab.cell["a"]`` is ("slab", ("cell", "a"))."""

    name: str
    keys: tuple[str | int, ...] = ()


class Formula:
    """A formula such as "vacancy - 127/128 * bulk", perhaps after a title and "=".

    Raises `QuorumError` for anything but arithmetic.
    """

    def __init__(self, text: str) -> None:
        title, equals, rest = text.partition("=")
        has_title = equals and title.count("[") <= title.count("]")  # a key may hold "="
        self.title, self.text = (title.strip(), rest.strip()) if has_title else ("", text.strip())
        self.references: list[Reference] = []
        self.factors: list[float] = []  # its own numbers that may convert a unit
        if len(text) > _LONGEST:
            raise QuorumError(f"formula: has {len(text)} characters, expected at most {_LONGEST}")
        try:
            tree = ast.parse(self.text.translate(_TYPED), mode="eval")
            self._compute = self._compiled(tree.body)
        except QuorumError:  # it is a ValueError
            raise
        except (SyntaxError, ValueError, RecursionError, MemoryError, OverflowError):
            raise QuorumError(
                f"formula: cannot read {self.text!r:.60}; expected {_EXPECTED}, in quotes"
            ) from None
        if not self.references:
            raise QuorumError(f"formula: {self.text!r} has no name; expected that of a result")

    def compute(self, value_of: Callable[[Reference], Result | Quantity | float]) -> Result:
        """Compute the formula with the value of each reference."""
        with np.errstate(all="ignore"):  # a result refuses what is not finite
            result = self._compute(value_of)
        if not isinstance(result, Result):
            raise QuorumError(f"formula: {self.text!r} has no result in it, only plain numbers")
        return result

    def number(self, value_of: Callable[[Reference], float]) -> float:
        """Compute the formula with a plain number for each reference."""
        with np.errstate(all="ignore"):
            return float(self._compute(value_of))

    def _compiled(self, node: ast.expr) -> Callable[[Any], Any]:
        """The value of a node, as a function of what `compute` is given."""
        function: Callable[..., Any]
        match node:
            case ast.Constant(value=int() | float() as value) if not isinstance(value, bool):
                number = np.float64(value)
                if may_convert(number):
                    self.factors.append(number)
                return lambda _: number
            case ast.BinOp(left, op, right) if type(op) in _OPERATORS:
                function, arguments = partial(self._operated, _OPERATORS[type(op)]), [left, right]
            case ast.UnaryOp(op, operand) if type(op) in _OPERATORS:
                function, arguments = partial(applied, _OPERATORS[type(op)], 1), [operand]
            case ast.Call(ast.Name(name), [argument], []):
                function, arguments = _function(name), [argument]
            case _:
                reference = _reference(node)
                self.references.append(reference)
                return lambda value_of: value_of(reference)
        parts = [self._compiled(argument) for argument in arguments]
        return lambda value_of: function(*(part(value_of) for part in parts))

    def _operated(self, operation: Callable[[Any, Any], Any], first: Any, second: Any) -> Any:
        return operated(operation, first, second, self.factors)


def _function(name: str) -> Callable[[Any], Any]:
    """A function of `_FUNCTIONS`, for results and plain numbers."""
    if name not in _FUNCTIONS:
        raise QuorumError(f"formula: there is no function {name}; {nearest(name, _FUNCTIONS)}")
    return partial(applied, *_FUNCTIONS[name])


def _reference(node: ast.expr) -> Reference:
    match node:
        case ast.Name(name):
            return Reference(name)
        case ast.Attribute(owner, key) | ast.Subscript(owner, ast.Constant(str() | int() as key)):
            name, keys = _reference(owner)
            return Reference(name, (*keys, key))
        case ast.Tuple():
            raise QuorumError("formula: has a comma; write numbers with a decimal point")
    raise QuorumError(f"formula: got {ast.unparse(node)!r:.60}, expected {_EXPECTED}")
