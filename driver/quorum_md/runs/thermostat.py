"""Doubt the results that rest on a thermostat which neither an input nor the data show.

Any thermostat gives a plain average. Fluctuations need a canonical one, and so does all that is
computed from them: heat capacities, moduli, other temperatures and a part of each model error.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol

import numpy as np

from ..averages.reweighting import Reweighted
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..base.tables import fluctuates
from .columns import Observable
from .fluctuations import Fluctuation, Run
from .sampling import THERMOSTAT

KINETIC_COLUMNS = ("KinEng", "kinetic_md", "kinetic", "kinetic_energy")
# In a scored frame, the temperature at which the input of its run shows a canonical ensemble, or 0
CANONICAL_KEY = "canonical_temperature"
# Largest part of a model error that may come from the fluctuations of energy and volume.
# Berendsen's thermostat about halves that part.
_HARMLESS_PART = 0.2
_UNKNOWN_THERMOSTAT = Reason(
    Kind.UNSUPPORTED,
    "it needs canonical fluctuations, but the run has neither its input nor kinetic energies",
    "write the momenta into its frames, or score them beside their log or input, or give "
    f"--harmless {THERMOSTAT} if you know that its thermostat is canonical",
)
UNSEEN_FRICTION = Reason(
    Kind.DISTURBED_DYNAMICS,
    "no input shows whether the thermostat damps each atom, which would change their motion",
    f"give the log or input of the run, or --harmless {THERMOSTAT} if you know that it does not",
)


class _Weighted(Run, Protocol):
    """The further attributes of `run.Run` that are used here."""

    @property
    def energies_eV(self) -> Array: ...
    @property
    def carried(self) -> bool: ...
    def fluctuation(self, name: str) -> Fluctuation | None: ...


def doubt_unseen_thermostat(
    run: _Weighted, observable: Observable, result: Reweighted
) -> Iterator[Reason]:
    """Yield a reason if a result needs a canonical thermostat, but the run does not show one.

    `result` is the average of `observable`. It needs canonical fluctuations if it is reweighted to
    another temperature or freed of a bias, follows from a fluctuation formula, or owes much of its
    model error to the fluctuations of energy and volume.
    """
    if not run.sampling.hides_thermostat or _shows_ensemble(run):
        return
    is_reweighted = run.carried or run.bias_eV is not None
    if (
        is_reweighted
        or run.fluctuation(observable.name)
        or _has_thermal_part(run, observable, result)
    ):
        yield _UNKNOWN_THERMOSTAT


def _shows_ensemble(run: Run) -> bool:
    """Return whether the rows have kinetic energies, or were compared with the input of the run."""
    kinetic = map(run.table.get, (*KINETIC_COLUMNS, run.roles.temperature))
    canonical = run.table.get(CANONICAL_KEY)
    is_canonical = canonical is not None and bool(canonical.values.all())
    return is_canonical or any(column and fluctuates(column) for column in kinetic)


def _has_thermal_part(run: _Weighted, observable: Observable, result: Reweighted) -> bool:
    """Return whether much of a model error comes from the fluctuations of energy and volume."""
    n_frames, n_members = run.energies_eV.shape
    if n_members == 1:
        return False
    driving_eV = run.committee_run().driving_eV
    volume = run.table.get(run.roles.volume)
    causes = np.column_stack([driving_eV, *([volume.values] if volume else [])])
    causes = causes - causes.mean(axis=0)
    deviations_eV = run.energies_eV - driving_eV[:, None]
    thermal_eV = causes @ np.linalg.lstsq(causes, deviations_eV, rcond=1e-9)[0]
    values = observable.values.mean(axis=1) if observable.committee else observable.values
    shifts = thermal_eV.T @ values.reshape(n_frames, -1) / (n_frames * run.kT_eV)
    spreads = np.std(result.members, axis=0)
    return bool(np.linalg.norm(shifts.std(axis=0)) > _HARMLESS_PART * np.linalg.norm(spreads))
