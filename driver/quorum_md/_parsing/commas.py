"""Commas in lists of numbers that may have been meant as decimal commas: [600, 660,5, 726]."""

import re

from ..errors import QuorumError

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
