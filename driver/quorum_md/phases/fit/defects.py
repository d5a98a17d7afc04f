"""The vacancies and interstitials that the runs of a crystal lack, from its static energies."""

from __future__ import annotations

import math

from ...base.reasons import Kind, Reason
from ...diagram.solubility import Defect
from ...units import thermal_energy_eV
from ..sampling.defects import DEFECTS, StaticDefect, list_interstitials, needs_defects
from .phase_runs import PhaseRuns

_MOST_BETWEEN = 0.05  # interstitials for each atom of their element on a site


def _read_defects(runs: PhaseRuns) -> list[StaticDefect] | None:
    """Return the defects of a phase; None if it needs some, and its folder has none."""
    if not needs_defects(runs.phase, runs.system.file.settings.potential.atom_style):
        return []
    stored = runs.store.facts({}).get(DEFECTS)
    return None if stored is None else [StaticDefect(**fields) for fields in stored]


def list_defects(runs: PhaseRuns) -> tuple[Defect, ...]:
    """Return the defects that change x of a crystal in a T–x diagram."""
    phase = runs.phase
    if phase.alloy:
        return ()
    found = _read_defects(runs)
    if found is None:
        return (Defect("", 0, 0.0, 0.0, math.nan),)
    x = phase.stoichiometry
    if found and not phase.has_own_sites:
        x = float(phase.axis[0] in list_interstitials(phase))
    defects = sorted(found, key=lambda defect: defect.energy_eV)
    # the voids of an interstitial may all lead to one minimum
    kept = (
        defect
        for k, defect in enumerate(defects)
        if defect.n_added < 0 or defect[:2] not in [other[:2] for other in defects[:k]]
    )
    return tuple(Defect(*defect[:3], x, defect.energy_eV) for defect in kept)


def judge_interstitials(runs: PhaseRuns) -> list[Reason]:
    """Return a doubt for each element that an alloy has on its sites, although it prefers voids."""
    name = runs.phase.name
    found = _read_defects(runs) if runs.phase.alloy else []
    if found is None:
        return [Defect.make_untested_reason(name)]
    limit_eV = -thermal_energy_eV(runs.system.temperatures_K[1]) * math.log(_MOST_BETWEEN)
    reasons = []
    for element, _, _, on_site_eV, _ in (defect for defect in found if not defect.n_added):
        between_eV = min(defect.energy_eV for defect in found if defect[:2] == (element, 1))
        if between_eV - on_site_eV < limit_eV:
            fact = (
                f"{name} has {element} on its sites, but an interstitial has "
                f"{between_eV - on_site_eV:+.2f} eV against that, and is not sampled"
            )
            advice = f"give a cell with {element} in its voids as a file"
            reasons.append(Reason(Kind.POINT_DEFECTS, fact, advice))
    return reasons
