"""The costs of the parts of a real `quorum phases`, which one process runs as planned for many."""

import json
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import numpy as np
from rounds import Rounds, pretend_ranks, watch_rounds

from quorum_md import cli
from quorum_md.base.team import Team
from quorum_md.cli import phases
from quorum_md.lammps.box import FilledBox
from quorum_md.learning.surrogate.loop import SurrogateLoop
from quorum_md.phases.execution import preparation, workflow


class Piece(NamedTuple):
    """A task or a job."""

    cost: float  # by which the product deals it
    own_s: float  # processor time without that of the run file's potential
    n_evaluated: int  # atoms whose forces that potential has given


@dataclass
class Costs:
    """Processor times of one run."""

    serial_s: dict[str, float] = field(default_factory=Counter)  # on the first rank, by part
    shared: list[tuple[str, list[Piece]]] = field(default_factory=list)  # tasks of a part at a time
    links: list[list[Piece]] = field(default_factory=list)  # rounds of a surrogate's potential
    steps: dict[str, list[float]] = field(
        default_factory=dict
    )  # own seconds and atom steps by kind
    potential_s: float = 0.0  # for one atom
    rounds: Rounds = field(default_factory=Rounds)

    @classmethod
    def read(cls, path: Path) -> "Costs":
        costs = cls(**json.loads(path.read_text()))
        costs.shared = [(part, [Piece(*x) for x in own]) for part, own in costs.shared]
        costs.links = [[Piece(*x) for x in own] for own in costs.links]
        costs.rounds = Rounds(**costs.rounds)
        return costs

    def write(self, path: Path) -> None:
        content = {**vars(self), "rounds": asdict(self.rounds)}
        path.write_text(json.dumps(content, default=float))


def read_processor_s() -> float:
    return time.process_time() + sum(os.times()[2:4])


class Meter:
    """Gives each second of this process to one part, task or job."""

    def __init__(self) -> None:
        self.costs = Costs()
        self.costs.serial_s["start"] = self._since_s = read_processor_s()
        self._parts = ["plan"]
        self._spent_s: dict[str, float] = self.costs.serial_s
        self._n_evaluated = 0
        self._jobs: dict[Any, Piece] = {}

    def _book(self) -> None:
        now_s = read_processor_s()
        self._spent_s[self._parts[-1]] += now_s - self._since_s
        self._since_s = now_s

    @contextmanager
    def enter(self, part: str) -> Iterator[None]:
        self._book()
        self._parts.append(part)
        try:
            yield
        finally:
            self._book()
            self._parts.pop()

    def wrap(self, owner: Any, name: str, part: str) -> Any:
        inner = getattr(owner, name)

        def outer(*arguments: Any, **options: Any) -> Any:
            with self.enter(part):
                return inner(*arguments, **options)

        return patch.object(owner, name, outer)

    def measure(self, cost: float, work: Callable[[], Any]) -> tuple[Any, Piece]:
        before = self._n_evaluated
        with self.enter("piece"):
            result = work()
        return result, Piece(cost, self._spent_s.pop("piece"), self._n_evaluated - before)

    def share(self, team: Team, work: Any, tasks: Any, cost: Any = lambda _: 1.0, *_, **__) -> Any:
        done = [self.measure(cost(x), lambda x=x: work(team._worker, x)) for x in tasks]
        self.costs.shared.append((self._parts[-1], [piece for _, piece in done]))
        return [result for result, _ in done]

    def run_job(self, flow: Any, job: Any, inner: Any = workflow.Workflow._run_job) -> bool:
        cost = job.steps * flow.contexts[job.phase].store.phase.n_atoms
        result, self._jobs[job] = self.measure(cost, lambda: inner(flow, job))
        return result

    def do(self, box: FilledBox, command: str, inner: Any = FilledBox.execute) -> None:
        """Count the evaluations of the run file's potential, and keep their time apart."""
        if not command.startswith("run ") or box.potential.name == "the surrogate":
            return inner(box, command)
        n_steps = int(command.split()[1]) + ("pre no" not in command)
        self._n_evaluated += n_steps * box.n_atoms
        with self.enter("potential"):
            return inner(box, command)

    def note_round(self, kinds_and_steps: dict[Any, tuple[str, int]]) -> None:
        if links := [self._jobs[job] for job, (kind, _) in kinds_and_steps.items() if not kind]:
            self.costs.links.append(links)
        for job, (kind, n_steps) in kinds_and_steps.items():
            if kind and n_steps:
                new = *self._jobs[job][1:], n_steps
                self.costs.steps[kind] = np.add(self.costs.steps.get(kind, 0.0), new).tolist()

    def finish(self) -> Costs:
        self._book()
        self.costs.potential_s = self._spent_s.pop("potential") / self._n_evaluated
        return self.costs


def measure_costs(path: Path, n_ranks: int, is_divisible: bool = True) -> Costs:
    """Run a file that has not run before, with its figure."""
    meter = Meter()
    parts = [
        (preparation, "search_with_potential", "search"),
        (preparation, "check", "checks"),
        (SurrogateLoop, "_label", "labels"),
        (SurrogateLoop, "_fit_round", "fit"),
        (phases, "_keep_so_far", "interim"),
        (phases, "_show", "report"),
    ]
    with ExitStack() as stack:
        for owner, name, part in parts:
            stack.enter_context(meter.wrap(owner, name, part))
        stack.enter_context(patch.object(Team, "share", lambda *x, **y: meter.share(*x, **y)))
        stack.enter_context(patch.object(FilledBox, "execute", lambda *x: meter.do(*x)))
        stack.enter_context(
            patch.object(workflow.Workflow, "_run_job", lambda *x: meter.run_job(*x))
        )
        stack.enter_context(pretend_ranks(n_ranks, is_divisible))
        meter.costs.rounds = stack.enter_context(watch_rounds(meter.note_round))
        code = cli.main(["phases", str(path), "--plot", str(path.with_suffix(".png"))])
    assert code in (0, 1), code
    return meter.finish()
