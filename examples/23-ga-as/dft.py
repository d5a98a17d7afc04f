"""The foundation model SevenNet-l3i5 in place of DFT: `pip install sevenn`."""

from sevenn.calculator import SevenNetCalculator

MODEL = SevenNetCalculator("7net-l3i5")  # outside the function, so that it is loaded once


def calculator(atoms):
    """The same calculator for every structure."""
    return MODEL
