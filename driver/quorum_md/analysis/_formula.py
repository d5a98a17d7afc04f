"""Formulas over named results: they are parsed and computed here, and never run as Python."""

import ast
import operator
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from .._messages.checks import nearest
from ..averages import Result
from ..errors import QuorumError
from ._formula_units import Quantity, applied, may_convert, operated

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
