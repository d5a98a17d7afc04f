"""Independent tasks that the first MPI rank shares out among all ranks, one rank for each task.

The first rank runs a serial program, and the others sleep until it has tasks for them. Which rank
gets a task follows from the costs and the number of ranks, and never from a clock.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable, Sequence
from typing import Any, Generic, NamedTuple, TypeVar

from ..errors import QuorumError, progress
from .files import OutOfTime, Stop
from .rank_groups import dealt, wait_for_all

Worker = TypeVar("Worker")
Task = TypeVar("Task")
Result = TypeVar("Result")


class _Hand(NamedTuple):
    """The tasks of one rank, by their numbers."""

    work: Callable[[Any, Any], Any]
    tasks: dict[int, Any]


class _Outcome(NamedTuple):
    """The result of a task or of the whole program, or the error that has ended it."""

    result: Any = None
    error: QuorumError | OutOfTime | None = None
    warnings: tuple[Warning | str, ...] = ()

    def unwrap(self) -> Any:
        if self.error:
            raise self.error
        return self.result


class Team(Generic[Worker]):
    """The ranks of a communicator, each with a `worker` of its own that is never sent.

    Args:
        worker: whatever tasks need on their rank, such as a potential and a log file.
        stop: ends the work before the next task. Long tasks may raise `OutOfTime` themselves.
    """

    def __init__(self, world: Any, worker: Worker, stop: Stop | None = None) -> None:
        self._world = world
        self._worker = worker
        self._stop = stop

    def lead(self, program: Callable[[], Result]) -> Result:
        """Run a program on the first rank, which may call `share`. All ranks call this.

        All ranks return its result, or raise its `QuorumError` or `OutOfTime`.
        """
        if self._world.size == 1:
            return program()
        if self._world.rank == 0:
            message = self._send([_attempt(program)] * self._world.size)
        else:
            while isinstance(message := self._send(None), _Hand):
                self._collect(self._run_hand(message))
        result: Result = message.unwrap()
        return result

    def share(
        self,
        work: Callable[[Worker, Task], Result],
        tasks: Sequence[Task],
        cost: Callable[[Task], float] = lambda _: 1.0,
        title: str = "",
        unit: str = "tasks",
    ) -> list[Result]:
        """Return `work(worker, task)` for each task. Only the program of `lead` calls this.

        Each rank begins with its dearest task. Warnings are issued here, each of them once.

        Args:
            work: a function of a module or class. It is pickled, as are tasks and results, so
                changes to a task may be lost. Random numbers must come from the task.
            cost: a number that is about proportional to the time of a task.
            title: that of a progress bar, if any.

        Raises:
            QuorumError, OutOfTime: that of the first task that has raised one.
        """
        numbers = dealt(range(len(tasks)), lambda k: cost(tasks[k]), self._world.size)
        hands = [_Hand(work, {k: tasks[k] for k in own}) for own in numbers]
        with progress(len(tasks), title, unit, hidden=not title) as bar:
            step = math.ceil(len(tasks) / max(len(numbers[0]), 1))
            outcomes = self._collect(
                self._run_hand(self._send(hands), lambda: bar.update(min(step, len(tasks) - bar.n)))
            )
        ordered = [outcomes[k] for k in sorted(outcomes)]
        for warning in {str(x): x for outcome in ordered for x in outcome.warnings}.values():
            warnings.warn(warning, stacklevel=2)
        return [outcome.unwrap() for outcome in ordered]

    def _run_hand(
        self, hand: _Hand, after_task: Callable[[], object] = lambda: None
    ) -> dict[int, _Outcome]:
        """Run tasks up to the first that fails."""

        def run(task: Any) -> Any:
            if self._stop:
                self._stop.check()
            return hand.work(self._worker, task)

        outcomes = {}
        for number, task in hand.tasks.items():
            with warnings.catch_warnings(record=True) as caught:
                outcome = _attempt(run, task)
            outcomes[number] = outcome._replace(warnings=tuple(x.message for x in caught))
            if outcome.error:
                break
            after_task()
        return outcomes

    def _send(self, messages: Sequence[Any] | None) -> Any:
        """Return this rank's part of the messages of the first rank."""
        if messages and self._world.size == 1:
            return messages[0]
        wait_for_all(self._world)
        return self._world.scatter(messages)

    def _collect(self, own: dict[int, _Outcome]) -> dict[int, _Outcome]:
        """Return the outcomes of all ranks on the first one."""
        if self._world.size == 1:
            return own
        wait_for_all(self._world)
        return {k: x for other in self._world.gather(own) or () for k, x in other.items()}


def _attempt(function: Callable[..., Any], *arguments: Any) -> _Outcome:
    try:
        return _Outcome(function(*arguments))
    except (QuorumError, OutOfTime) as error:
        return _Outcome(error=error)
