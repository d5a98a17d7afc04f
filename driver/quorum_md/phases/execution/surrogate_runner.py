"""The jobs of a run in which a surrogate does all steps but those of the links."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...lammps.members import Members
from ...lammps.potential import ForceField, PotentialTable, of_model
from ...models.compiled import needs_kspace
from ..blocks.store import Block
from ..planning.job_kinds import get_job_kind
from ..planning.jobs import Job
from ..sampling.box import JobContext
from ..sampling.link_run import LINK
from ..sampling.potential import without_alarm
from ..system.system import System
from .runner import LammpsRunner, share_start


class _SurrogateContext(JobContext):
    def find_members(self) -> Members:
        return Members()  # the probe in the folder is that of the potential


class SurrogateRunner(LammpsRunner):
    """Checks the potential of a run file, and runs its jobs with the surrogate that `load` gets."""

    def __init__(self) -> None:
        self._potential: ForceField | None = None
        self._facts: dict[Path, dict[str, Any]] = {}  # by the folder of a phase

    @property
    def potential(self) -> ForceField:
        """The commands of the surrogate."""
        assert self._potential is not None
        return self._potential

    def load(self, model: Path, system: System, potential: ForceField) -> None:
        """Let a model stand in for a potential. It has no alarm, as the links judge it."""
        known = sorted({element for phase in system.phases for element in phase.counts})
        elements = potential.table.elements
        style = "charge" if needs_kspace(model) else "atomic"
        table = PotentialTable(str(model.resolve()), units=potential.table.units, atom_style=style)
        plain = of_model(potential.root, table)
        # a script may have further atom types, which no atom gets
        types = " ".join(element if element in known else known[0] for element in elements)
        pair_style, _, *of_charges = without_alarm(plain)
        of_charges = [plain.for_box(command, system.phases[0].n_atoms) for command in of_charges]
        table = replace(table, model="", script="the surrogate", elements=elements)
        empty = ForceField(table, potential.root, (), "", {})
        self._potential = empty.followed_by(pair_style, f"pair_coeff * * {types}", *of_charges)

    def check_phase(self, context: JobContext) -> dict[str, Any]:
        if context.store.path not in self._facts:
            self._facts[context.store.path] = super().check_phase(context) | {"is_eam": False}
        return self._facts[context.store.path]

    def run_job(self, context: JobContext, job: Job, facts: Mapping[str, Any]) -> Iterator[Block]:
        surrogate = _SurrogateContext(
            context.system,
            self.potential,
            context.store,
            context.comm,
            context.after_steps,
            context.failure,
        )
        if job.kind != LINK and job.member is None:
            for block in super().run_job(surrogate, job, facts):
                yield {**block, "gaps_eV": block["gaps_eV"][:, :0]} if "gaps_eV" in block else block
            return
        surrogate = replace(surrogate, after_steps=lambda _: context.after_steps(0))
        start = share_start(context, job, facts)
        run_link = get_job_kind(job.kind).choose_runner(context, job)
        arguments = job.state, job.number, job.lengths[0], start
        if job.member is None:
            yield run_link(context, surrogate, *arguments)
        else:
            yield run_link(context, *arguments, surrogate=surrogate)
