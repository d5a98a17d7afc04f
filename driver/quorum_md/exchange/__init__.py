"""Replica exchange.

Configurations (positions, cell, elements, momenta) move between thermodynamic states; states, with
their thermostats, biases, random numbers and files, stay.
"""

from ..averages.ladders import SCHEMES, Exchange, Mixing, plan, statistics_table

__all__ = ["SCHEMES", "Exchange", "Mixing", "plan", "statistics_table"]
