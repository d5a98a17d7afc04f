"""How far the melting points of foundation models lie from the measured ones."""

from __future__ import annotations

from typing import NamedTuple


class Misses(NamedTuple):
    """The computed melting points of drawn elements less the measured ones, in per cent."""

    n_elements: int
    median_size: int
    least: int
    most: int


# by the name of the method; a test compares them with examples/12-validation/teachers.csv
SURVEYED = {"DIEP": Misses(9, 18, -45, 9), "SevenNet-l3i5": Misses(3, 12, -19, -3)}


def describe_typical_miss(method: str) -> list[str]:
    """Return a sentence on the distance of a method from experiment, if it has been surveyed."""
    if not (misses := SURVEYED.get(method)):
        return []
    return [
        f"{method} misses measured melting points by a median of {misses.median_size} % "
        f"({misses.least:+} to {misses.most:+} % in {misses.n_elements} elements)"
    ]
