"""The conversion of what earlier releases have stored, which happens when it is read.

The readers call these functions, and all other code knows only the present formats. Two things
cannot be converted, as the stored runs depend on them: the `rules` of a search, and
`Choices.has_parents`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np

from ..lammps.cells import FORMER_ANTIFLUORITE
from ..phases.system.facts import FACTS, FORMAT, RESTORE
from ..phases.system.input import PhasesFile
from ..phases.system.phase import Phase
from ..phases.system.selection import WITH_CANDIDATES
from ..structures.symmetry import FREEDOMS, freedom_of
from .stored_reasons import restored

_LOOSEST_A = 0.1  # tolerance that finds all symmetry which 0.2.0 found
_FORMER_BCC_MEV = 120.0


def restore_barostat(file: PhasesFile, phase: Phase) -> Phase:
    """Return a crystal with the barostat of its folder; 0.2.0 had another symmetry tolerance."""
    path = file.folder / phase.stem / FACTS
    if phase.is_melt or phase.table.hold_shape or phase.freedom == "fixed" or not path.is_file():
        return phase
    stored = FORMAT.read(path, RESTORE)
    if stored.get("hold_shape") or stored.get("structure") == phase.identity():
        return phase
    least = FREEDOMS[freedom_of(phase.lattice, tolerance_A=_LOOSEST_A)]
    others = (replace(phase, freedom=key) for key, n in FREEDOMS.items() if n >= least)
    return next((other for other in others if other.identity() == stored.get("structure")), phase)


def restore_block(block: dict[str, Any]) -> dict[str, Any]:
    """Return a block from a file in the newest version, and with its change as a reason."""
    block.setdefault("outside_share", np.nan if block.get("outside") else 0.0)
    text, kind = str(block["change"]), str(block.pop("change_kind", ""))
    return block | {"change": text and restored(text, "invalid", kind)}


def restore_search(content: dict[str, Any], lowest_GPa: float) -> dict[str, Any]:
    """Return the content of a search.json in the newest version.

    Version 1 has searched only at the lowest pressure. Up to version 3, only bcc was kept for its
    entropy.
    """
    rules = content.get("rules", 2 if content.get("has_former_rules", True) else 3)
    crystals = [{"pressure_GPa": lowest_GPa} | crystal for crystal in content["crystals"]]
    for crystal in crystals if rules < WITH_CANDIDATES else ():
        is_kept = rules == 3 and crystal["prototype"] == "bcc"
        crystal["reach_meV"] = _FORMER_BCC_MEV if is_kept else 0.0
    defaults = {"pressures_GPa": [lowest_GPa], "has_reaches": True, "n_of_library": 0}
    return defaults | content | {"rules": rules, "crystals": crystals}


def describe_former_fault(phase: Phase) -> str:
    """Return how releases up to 0.3.0 may have built another crystal from the same line, or ""."""
    sites = phase.alloy.sites if phase.alloy else ()
    sizes = [float(sum(site.values())) for site in sites] or [*phase.counts.values()]
    if phase.table.structure == "fluorite" and sizes[0] > sizes[-1]:
        return FORMER_ANTIFLUORITE
    if phase.of_file and "occupancy" in phase.of_file.info and len(sites) > 1:
        return "up to 0.3.0, the occupancies of a CIF were ignored"
    return ""
