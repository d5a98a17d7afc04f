"""Symmetry of a cell: which strains of it are free, and whether its atoms are disordered."""

from __future__ import annotations

# the barostat of each freedom of a box, as keywords of fix nph, and the number of its variables
BAROSTATS = {
    "fixed": ("", 0),
    "volume": ("iso {0} flip no", 1),
    "axis": ("aniso {0} couple xy flip no", 2),
    "edges": ("aniso {0} flip no", 3),
    "all": ("tri {0} flip no", 6),
}
