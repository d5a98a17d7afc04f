"""Symbols of units, electric quantities, and ladders of temperatures."""
