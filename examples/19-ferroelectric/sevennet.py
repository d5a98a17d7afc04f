"""A universal potential, for cold.py. Its weights come with the package sevenn."""

from sevenn.calculator import SevenNetCalculator

calculator = SevenNetCalculator("7net-l3i5", device="cpu")
