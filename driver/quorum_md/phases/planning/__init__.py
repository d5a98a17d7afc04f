"""Every decision of a run; `rules.py` has their order."""
