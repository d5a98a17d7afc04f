"""What each of several potentials says, by a run of its own or from that of another one."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from ..averages.ensemble import reference_energies
from ..averages.reweighting import Reweighted
from ..errors import QuorumError
from .run import ALLOWED_KT, Observable, Run


class PotentialSource(NamedTuple):
    """A run from which averages of one potential are known best."""

    name: str
    run: Run  # with all of its members
    member: int | None  # which of them it is; None: their mean, where they have no names
    is_own: bool  # whether it drove the run

    def alone(self, run: Run) -> Run:
        """Frames of this run with the energies of this potential alone."""
        if self.member is None:
            return run
        return replace(
            run,
            energies_eV=run.energies_eV[:, [self.member]],
            reference=reference_energies(run.energies_eV, run.reference),
            potentials=(self.name,),
        )

    def judged(self, run: Run, one: Observable, result: Reweighted) -> Reweighted:
        """An average by this potential, which is invalid if it holds forces of another one."""
        column = run.table.get(one.name)
        if self.is_own or not column or not run.is_of_driving(column):
            return result
        reason = "it is computed from forces of what drove the run; run this potential by itself"
        return replace(result, verdict="invalid", reasons=[reason])

    def observable(self, run: Run, one: Observable) -> tuple[Run, Observable]:
        """The same of an observable in frames of the run with all members."""
        if one.committee == "paired" and self.member is not None:
            one = replace(one, values=one.values[:, [self.member]])
        return self.alone(run), one


def potential_sources(runs: Sequence[Run]) -> list[PotentialSource]:
    """Every potential whose energies are in some runs, with the run that it is nearest to.

    That is its own run, if there is one. Members without names count one by one if there is one
    run, and as one committee beside others. Raises `QuorumError` for runs at several temperatures.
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
            apart = float(np.std(run.energies_eV[:, k] - driving))
            if name not in nearest or apart < nearest[name][0]:
                is_own = apart <= ALLOWED_KT * run.kT_eV
                nearest[name] = apart, PotentialSource(name, run, k, is_own)
    return [one for _, one in nearest.values()]
