"""Choose, for each of several potentials, the run that gives its averages best."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from .._messages.reasons import Kind, Reason, overruled
from ..averages.ensemble import reference_energies
from ..averages.reweighting import Reweighted
from ..errors import QuorumError
from ..runs.run import ALLOWED_KT, Observable, Run


class PotentialSource(NamedTuple):
    """One potential, and the run from which its averages are computed."""

    name: str
    run: Run  # with all of its members
    member: int | None  # index of the potential; None for a whole committee of unnamed members
    is_own: bool  # this potential drove the run

    def alone(self, run: Run) -> Run:
        """The frames of `run`, with the energies of this potential only."""
        if self.member is None:
            return run
        return replace(
            run,
            energies_eV=run.energies_eV[:, [self.member]],
            reference=reference_energies(run.energies_eV, run.reference),
            potentials=(self.name,),
        )

    def judged(self, run: Run, observable: Observable, result: Reweighted) -> Reweighted:
        """Mark an average invalid if its observable is computed from another potential's forces."""
        column = run.table.get(observable.name)
        if self.is_own or not column or not run.is_of_driving(column):
            return result
        reason = Reason(
            Kind.OTHER_POTENTIAL,
            "it is computed from forces of what drove the run",
            "run this potential by itself",
            level="invalid",
        )
        return overruled(result, reason)

    def observable(self, run: Run, observable: Observable) -> tuple[Run, Observable]:
        """The frames and the values of an observable, for this potential only."""
        if observable.committee == "paired" and self.member is not None:
            observable = replace(observable, values=observable.values[:, [self.member]])
        return self.alone(run), observable


def potential_sources(runs: Sequence[Run]) -> list[PotentialSource]:
    """Every potential in some runs, each with the run whose driving potential is nearest to it.

    That is its own run, if it has one. Unnamed members count singly if there is only one run, and
    otherwise as one committee. Raises `QuorumError` for runs at several temperatures.
    """
    kelvins = sorted({run.temperature_K for run in runs})
    if len(kelvins) > 1:
        listed = ", ".join(f"{kelvin:g}" for kelvin in kelvins)
        raise QuorumError(f"--each potential: got runs at {listed} K, expected one temperature")
    nearest: dict[str, tuple[float, PotentialSource]] = {}
    for run in runs:
        n_members = run.energies_eV.shape[1]
        names = [*run.potentials]
        if not names and len(runs) == 1 < n_members:
            names = [f"member {k}" for k in range(n_members)]
        if not names:
            name = ", ".join(run.table.models.values()) or run.table.path
            nearest.setdefault(name, (0.0, PotentialSource(name, run, None, True)))
        driving = reference_energies(run.energies_eV, run.reference)
        for k, name in enumerate(names):
            spread_eV = float(np.std(run.energies_eV[:, k] - driving))
            if name not in nearest or spread_eV < nearest[name][0]:
                is_own = spread_eV <= ALLOWED_KT * run.kT_eV
                nearest[name] = spread_eV, PotentialSource(name, run, k, is_own)
    return [source for _, source in nearest.values()]
