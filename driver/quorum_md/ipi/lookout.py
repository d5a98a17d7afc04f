"""Extrapolation checks inside i-PI's process, where steps, systems and their files are known.

Systems of an ``<ffdirect>`` are checked between two steps, so that no trial of a swap is seen.
Clients on sockets check for themselves, and report the result in their extras. Either way, a
comment in the properties files passes the warning on to `quorum reweight`.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, NoReturn

from ipi.utils.depend import dstrip
from ipi.utils.softexit import softexit

from ..base.alarm_terms import EVERY, OUTSIDE_KEY, left_at
from ..errors import QuorumError, warn
from ..models.alarm import History
from ..runs.departures import line_of
from . import patches
from .model import STOP, IpiModel


class Lookout:
    """Extrapolation check for all systems of a simulation; it attaches itself when it is made.

    Args:
        fail: ends i-PI with an error.
        note: is called with each line that reports extrapolation.
    """

    def __init__(
        self,
        simulation: Any,
        fail: Callable[[QuorumError], NoReturn],
        note: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._note = note
        self._simulation = simulation
        self._fail = fail
        self._has_warned = False
        self._heard: deque[tuple[Any, str]] = deque()  # systems, and the findings of clients
        self._watched: list[tuple[Any, IpiModel, History]] = []
        for name, field in simulation.fflist.items():
            model = getattr(patches.driver_of(field), "model", None)
            if not isinstance(model, IpiModel) or field.active[0] != -1:  # it sees only some atoms
                continue
            model.is_watched = True
            for system in simulation.syslist:
                acts = any(force.ffield == name and force.weight for force in system.fcomp)
                if acts and model.alarm and _has_dynamics(system):
                    self._watched.append((system, model, History()))
        patches.after_every_step(simulation, self._after_step)

    def _after_step(self, step: int) -> None:
        """Record the reports of clients, and check one bead of each system every `EVERY` steps.

        Extrapolation is noted in the properties files. It gives a warning, or ends i-PI if the
        model has ``outside=stop``. *step* is the number of completed steps.
        """
        while self._heard:
            system, finding = self._heard.popleft()
            self._write(system, step, finding)
            if not self._has_warned:
                self._has_warned = True
                warn(f"<ffsocket>: {left_at(step, finding)}")
        if step % EVERY or softexit.triggered:
            return
        try:
            for system, model, history in self._watched:
                bead = dstrip(system.beads.q)[step // EVERY % system.beads.nbeads]
                atoms = model.structure(dstrip(system.cell.h), bead)
                look = model.look_at(atoms)
                if history.is_outside(look) and model.alarm:
                    self._write(system, step, look.finding)
                    model.alarm.sound(atoms, look, step)
        except QuorumError as error:
            self._fail(error)

    def hear(self, request: Any) -> None:
        """Record the extrapolation that a client reports in an answered force request of i-PI.

        The thread that talks to the clients calls this method. The run ends if the client asks so.
        """
        report = request["result"][3].get(OUTSIDE_KEY)
        if not (report and isinstance(report, str)):
            return
        finding, stops, frame = report.partition(STOP)
        system = patches.system_that_asks(self._simulation, request)
        step = self._simulation.step + 1
        if stops:
            self._write(system, step, finding)
            self._fail(
                QuorumError(f"<ffsocket>: {left_at(step, finding)} (on the client, {frame})")
            )
        if system is not None and _has_dynamics(system):
            self._heard.append((system, finding))

    def _write(self, system: Any, step: int, finding: str) -> None:
        """Note an extrapolation as a comment in the properties files of *system*.

        *finding* is the text that describes it. The line also goes to the function `note`.
        """
        self._note(line_of(step, finding))
        for output in patches.outputs_of(self._simulation, "PropertyOutput"):
            if output.system is system:  # i-PI writes in the encoding of the locale
                output.out.write(f"# {line_of(step, finding)}\n".replace("Å", "Angstrom"))
                output.out.flush()


def skip_unused_members(simulation: Any) -> None:
    """Let the models in i-PI's process compute members only for steps at which extras are written.

    Nothing changes unless all systems run dynamics, because only dynamics is sure to evaluate the
    forces anew in every step.
    """
    drivers = [patches.driver_of(field) for field in simulation.fflist.values()]
    models = [x.model for x in drivers if isinstance(getattr(x, "model", None), IpiModel)]
    models = [model for model in models if model.potential.has_remainders]
    strides = {
        output.stride
        for output in simulation.outputs
        if getattr(output, "what", "").startswith("extras") or hasattr(output, "_reads_extras")
    }

    def plan(step: int) -> None:  # the output of this step may still need an evaluation
        """Tell the models whether extras are written at *step* or at the step after it."""
        for model in models:
            model.are_members_due = any((step + 1) % stride < 2 for stride in strides)

    if models and all(map(_has_dynamics, simulation.syslist)):
        patches.after_every_step(simulation, plan)


def _has_dynamics(system: Any) -> bool:
    """Return whether one of the motions of an i-PI system is molecular dynamics."""
    return any(type(x).__name__.endswith("Dynamics") for x in patches.motions(system.motion))
