"""The file phase.json, which has the input and the facts of the runs of one phase."""

from __future__ import annotations

from ...base.files import Format

# Blocks of version 1 lack the kind of their change, and the fraction of steps outside the data.
# Version 2 keeps no frames of its states, and has no pair potentials. Version 3 has no antisites.
# Version 4 has no molten solutions without swaps. Version 5 holds no sublattices.
# Version 6 has no static defects.
FACTS, FORMAT = "phase.json", Format("quorum-md phases", 7)
RESTORE = "put it back from a copy, or give another [output] folder"
