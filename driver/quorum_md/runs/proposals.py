"""Runs in which a surrogate proposed each frame, and a rejection repeated the former one."""

ACCEPTED = "accepted_stretches"  # their column, which counts from the start
LEAST_ACCEPTANCE = 0.1
