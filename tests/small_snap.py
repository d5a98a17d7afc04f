"""Argon with a SNAP of two terms: a potential that counts as expensive, and is quick."""

from pathlib import Path

SMALL_SNAP = """pair_style hybrid/overlay lj/cut 5.5 snap
pair_coeff * * lj/cut 0.0103 3.405
pair_coeff * * snap ar.snapcoeff ar.snapparam Ar
pair_modify shift yes
"""


def write_small_snap(folder: Path) -> None:
    """Write the files that `SMALL_SNAP` reads."""
    (folder / "ar.snapcoeff").write_text("1 3\nAr 0.5 1\n0\n0.0002\n-0.0001\n")
    (folder / "ar.snapparam").write_text("rcutfac 4.5\ntwojmax 1\n")
