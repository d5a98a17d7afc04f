"""Convert values, as people type them, to the type that an annotation names.

A number may have its unit, a decimal comma or marks between thousands; a list may be a text, and
"yes" is true. An ambiguous text is refused. The annotations `Element` and `FilePath` turn a text
into an element symbol and an expanded path.
"""

import math
import os
import re
import types
import typing
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from numbers import Integral, Real
from typing import Annotated, Any, Literal

from ..errors import QuorumError
from ..units import TYPED_UNITS
from .elements import symbol

# --------------------------------------------------------------------------------------------------
# Commas in lists of numbers that may have been meant as decimal commas: [600, 660,5, 726].

# two whole numbers with nothing but a comma between them
_TIGHT = re.compile(r"(?<![\w.])(?<![eE][-+])(?=([-+]?)([0-9]+),([0-9]+)(?![\w.]))")
_SPACED = re.compile(r"[0-9],[ \t]+[-+.0-9]")


def split_numbers(text: str) -> list[str]:
    """Split at blanks and commas, but keep a word such as 3,6 as one number, written 3.6."""
    decimal = re.sub(r"(?<!\S)([-+]?[0-9]+),([0-9]+)(?=,?(?:\s|$))", r"\1.\2", text)
    return decimal.replace(",", " ").split()


def check_commas(text: str, unit: str) -> None:
    """Raise `QuorumError` if a comma in a list of real numbers may also be within a number.

    Only a comma without a blank is in doubt. It is refused if other commas of the list have a
    blank, unless it stands in a rising pair such as 600,660. Among temperatures it is always
    refused where it reads as decimals (660,5) or as thousands (1,200).
    """
    is_mixed = _SPACED.search(text) is not None
    for sign, left, right in _TIGHT.findall(text):
        is_rising = int(left) < int(right)
        if is_rising and min(len(left), len(right)) >= 3:
            continue
        is_thousands = len(left) == 1 and len(right) == 3
        is_decimals = len(right) <= 2 and int(left) > int(right)
        if is_mixed or (unit == "K" and (is_thousands or is_decimals)):
            number = f"{sign}{left}{'' if is_thousands and left != '0' else '.'}{right}"
            raise QuorumError(
                f"got {sign}{left},{right}, which may be one number or two; write {number}, or "
                f"{sign}{left}, {right} with a blank"
            )


# --------------------------------------------------------------------------------------------------
# Convert values, as people type them, to the type that an annotation names.

# --- Types ----------------------------------------------------------------------------------------


def path(text: str) -> str:
    """Expand ~, $VARIABLE and ${VARIABLE} in a path, or in several paths between blanks.

    Raises `QuorumError` for a variable that is not set, and for an unknown user. The name of a file
    that exists stays as it is.
    """
    if os.path.isfile(text):
        return text

    def value(match: re.Match[str]) -> str:
        name = match[1] or match[2]
        if not os.environ.get(name):
            raise QuorumError(f"{text}: the variable {name} is not set; set it, or write the path")
        return os.environ[name]

    def home(match: re.Match[str]) -> str:
        folder = os.path.expanduser(match[0])
        if folder == match[0]:
            raise QuorumError(f"{text}: there is no user {folder[1:]}; write the path")
        return folder

    filled = re.sub(r"\$(?:([A-Za-z_]\w*)|\{(\w+)\})", value, text)
    return re.sub(r"^~[^/\s]*|(?<=\s)~[^/\s]*(?=/)", home, filled)


def match_name(word: str, known: Iterable[str]) -> str | None:
    """The known name that equals `word` but for case, hyphens and underscores; else None."""
    names = {re.sub(r"[-_\s]", "", name).lower(): name for name in known}
    return word if word in names.values() else names.get(re.sub(r"[-_\s]", "", word).lower())


def either(known: Iterable[str]) -> Callable[[str], str]:
    """A converter for `Annotated` that corrects the spelling of a known word; see `match_name`."""
    return lambda word: match_name(word, known) or word


Element = Annotated[str, symbol]
FilePath = Annotated[str, path]

_NAMES = {int: "a whole number", float: "a number", str: "a text in quotes", bool: "true or false"}
_TRUE, _FALSE = ("true", "yes", "on", "1"), ("false", "no", "off", "0")
_LISTS = (tuple, Sequence)
_EXACT = 2.0**53  # beyond it, a float stands for several whole numbers


def convert(hint: Any, value: Any, unit: str = "") -> Any:
    """Convert a value to the type `hint`, if its meaning is clear.

    Numbers are returned in `unit`, as given by `unit_of`. Raises `QuorumError`, with a message to
    which the caller prefixes the name of the value.
    """
    value = value.tolist() if hasattr(value, "tolist") else value  # numpy arrays and scalars
    try:
        return _as(hint, value, unit)
    except TypeError:
        got = f'"{value:.60}"' if isinstance(value, str) else f"{value!r:.60}"
        raise QuorumError(f"got {got}, expected {describe(hint, unit)}") from None


def describe(hint: Any, unit: str = "") -> str:
    """Words for a type in messages: "a list, each a number of K"."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is Literal:
        return " or ".join(f'"{word}"' for word in arguments)
    if origin is Annotated:
        return describe(arguments[0], unit)
    if origin in (types.UnionType, typing.Union):
        return " or ".join(describe(arg, unit) for arg in arguments if arg is not type(None))
    if origin in _LISTS:
        number = f"{length} values" if (length := _length(hint)) else "a list"
        return f"{number}, each {describe(arguments[0], unit)}"
    if origin is dict:
        return f"a table, each {describe(arguments[1], unit)}"
    of_unit = f" of {_SHOWN.get(unit, unit)}" if unit and hint is float else ""
    return _NAMES.get(hint, "a function") + of_unit


def _as(hint: Any, value: Any, unit: str) -> Any:
    """Convert a value; raises TypeError for a wrong type and `QuorumError` for a wrong value."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is Annotated:
        value = _as(arguments[0], value, unit)
        for function in hint.__metadata__:
            value = function(value)
        return value
    if origin in (types.UnionType, typing.Union):
        return _as_first(arguments, value, unit)
    if origin is Literal:
        return _as_word(arguments, value)
    if origin in _LISTS:
        return tuple(_as(arguments[0], part, unit) for part in _parts(hint, value, unit))
    if origin is dict and isinstance(value, Mapping):
        table = {_as(arguments[0], k, ""): _as(arguments[1], x, unit) for k, x in value.items()}
        if len(table) < len(value):
            raise QuorumError(f"got {', '.join(map(str, value))}, expected each of them once")
        return table
    if hint is bool:
        return _as_word(_TRUE + _FALSE, value) in _TRUE
    if hint in (int, float):
        return _as_number(hint, value, unit)
    if hint is str and isinstance(value, int | float) and not isinstance(value, bool):
        return str(value)
    if isinstance(value, hint) if isinstance(hint, type) else callable(value):
        return value
    raise TypeError


def _as_first(hints: Sequence[Any], value: Any, unit: str) -> Any:
    """Convert a value to the first type among `hints` that fits."""
    if value is None and type(None) in hints or isinstance(value, str) and str in hints:
        return value
    # List types are tried last. But where a whole number is allowed, "4,6" is a list and not 4.6.
    listed = isinstance(value, str) and "," in value and int in hints
    for hint in sorted(hints, key=lambda option: _is_list_type(option) != listed):
        with suppress(TypeError):
            return _as(hint, value, unit)
    raise TypeError


def _as_word(words: Sequence[str], value: Any) -> str:
    """The one among `words` that equals the value in any letter case; raises TypeError if none."""
    for word in words:
        if str(value).strip().lower() == word.lower():
            return word
    raise TypeError


def _as_number(hint: type, value: Any, unit: str) -> int | float:
    if hint is int and isinstance(value, Integral) and not isinstance(value, bool):
        return int(value)
    if isinstance(value, str):
        if hint is int and re.fullmatch(r"\s*[0-9]+\s*", value):
            if re.match(r"\s*0[0-9]", value):  # as in 1,000
                raise TypeError
            return int(value)
        value = _read_number(value, unit)
    if isinstance(value, bool) or not isinstance(value, Real):
        raise TypeError
    try:
        size = float(value)
    except OverflowError:  # a whole number of hundreds of digits
        raise TypeError from None
    if not math.isfinite(size) or (hint is int and (size % 1 or abs(size) >= _EXACT)):
        raise TypeError
    return int(size) if hint is int else size


def _length(hint: Any) -> int:
    """The number of values in a ``tuple[float, float]``; 0 for lists of any length."""
    arguments = typing.get_args(hint)
    return len(arguments) if typing.get_origin(hint) is tuple and arguments[-1] is not ... else 0


def _is_list_type(hint: Any) -> bool:
    return typing.get_origin(hint) in _LISTS


def _is_list(value: Any) -> bool:
    return isinstance(value, list | tuple)


def _parts(hint: Any, value: Any, unit: str) -> Sequence[Any]:
    """The items of a list, which may be given as a text or as a single value."""
    item, length = typing.get_args(hint)[0], _length(hint)
    if isinstance(value, str):
        text = value.strip().strip("()[]")
        if item is str:
            marks = [r",?\s+"]
        elif typing.get_origin(item) is Annotated:
            marks = [r"[\s,;/-]+"]
        else:
            marks = [r"\s+[-–]\s+|(?<=\d)[-–](?=\d)"] if length else []
            marks += [r"\s*;\s*", r",\s+", r"\s+(?=[-+.\d])", ","]
        split = (re.split(mark, text) for mark in marks)
        value = next((parts for parts in split if len(parts) > 1), [text])
        if item is float and not length and re.fullmatch(r"[0-9]+,[0-9]+", text):
            items, number = text.replace(",", " "), text.replace(",", ".")
            raise QuorumError(
                f'got "{text}", which may be {items} or {number}; write what is meant'
            )
        if item is float and value == text.split(","):
            check_commas(text, unit)
    elif not _is_list(value):
        value = [value]
    nested = typing.get_origin(item) in _LISTS
    if (length and len(value) != length) or (nested and not all(map(_is_list, value))):
        raise TypeError
    return value


# --- Numbers --------------------------------------------------------------------------------------

_SHOWN = {"A": "Å"}
# signs and blanks of word processors
_PLAIN = str.maketrans({"−": "-", "’": "'", "\u00a0": " ", "\u2009": " ", "\u202f": " "})
_NUMBER = re.compile(
    r"(?P<sign>[-+]?)(?P<digits>[.,]?[0-9](?:[.,_' ]?[0-9])*[.,]?)(?:[eEdD](?P<power>[-+]?[0-9]+))?"
    r"\s*(?P<unit>[^\d\s.,'_]\S*)?"
)


def unit_of(name: str) -> str:
    """The unit at the end of a name, as in "cutoff_A"; "" if there is none."""
    end = name.rpartition("_")[2]
    return end if end != name and end in TYPED_UNITS else ""


def _read_number(text: str, unit: str) -> float:
    """Parse a number such as "5.5", "5,5 Å", "300K", "1e3" or "1.000,5", and convert it to `unit`.

    Raises `QuorumError` for the ambiguous "1,000", and TypeError for a text that is not a number.
    """
    match = _NUMBER.fullmatch(unicodedata.normalize("NFC", text).translate(_PLAIN).strip())
    if match is None:
        raise TypeError
    size = _size(match["unit"] or "", unit)
    value = float(f"{match['sign']}{_with_point(match['digits'])}e{match['power'] or 0}")
    return value if size == 1 else float(f"{value * size:.15g}")


def _size(written: str, unit: str) -> float:
    """The size of the unit behind a number; raises TypeError if it measures something else."""
    known = TYPED_UNITS.get(unit, {})
    if not written or written in known:
        return known.get(written, 1.0)
    # "gpa" and "Kelvin" are clear; "MeV" is not meV, and "3k" may be 3000
    if len(written) > 1 and (written.islower() or len(written) > 4):
        for name, size in known.items():
            if name.lower() == written.lower():
                return size
    raise TypeError


def _with_point(digits: str) -> str:
    """Rewrite digits with a decimal point and no other mark; raises as `_read_number` does."""
    digits = digits.replace("_", "")  # as in Python and TOML
    if re.fullmatch(r"\d{1,3}([ ']\d{3})+([.,]\d+)?", digits):
        digits = re.sub("[ ']", "", digits)
    if re.fullmatch(r"\d{1,3}(,\d{3})+\.\d+", digits):
        return digits.replace(",", "")
    if re.fullmatch(r"\d{1,3}(\.\d{3})+,\d+|\d{1,3}(\.\d{3}){2,}", digits):
        return digits.replace(".", "").replace(",", ".")
    if re.fullmatch(r"[1-9]\d{0,2}(,\d{3})+", digits):
        readings = [digits.replace(",", mark) for mark in ("", ".", " ")]
        if digits.count(",") > 1:
            readings.pop(1)
        raise QuorumError(
            f'got "{digits}", which may be {" or ".join(readings)}; write what is meant'
        )
    if not re.fullmatch(r"\d+[.,]?\d*|[.,]\d+", digits):
        raise TypeError
    return digits.replace(",", ".")
