"""SevenNet-0 (`pip install sevenn`). Any list of ASE calculators can take its place."""

from sevenn.calculator import SevenNetCalculator

members = [SevenNetCalculator("7net-0")]
