"""Alloys whose elements share sites: their formulas and their boxes."""
