"""The loop of a model's process: gather the requests that wait, and answer them in one call.

A call starts when all simulations of the last two calls are waiting again. One that stays away for
half the time of a call is not waited for, until it returns.
"""

from __future__ import annotations

import os
import select
import shlex
import socket
import sys
import threading
import time
import warnings
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from ...base import gpus
from ...base.rendezvous import receive_link
from ...errors import QuorumError, show_warnings_plainly
from ..calculators import CopiesWarning
from ..devices import number_device
from ..load import list_files_behind
from ..loaded import LoadedModel
from ..one_member import choose_driver
from ..processor_time import process_s
from .messages import FILES_STATEMENT, Kind, receive_message, send_answer
from .requests import Requests, Simulation

_LEAST_PATIENCE_S = 0.005
_REPORTED_CALLS = range(20, 120)  # whose sizes and times are printed; the first ones are slow
_LOOK_S = 1.0  # between two looks whether any simulation is left


class ModelChoice(NamedTuple):
    """The arguments of `load_potential`, with "" for None, and the keyword driven_by."""

    model: str
    device: str
    dtype: str
    extensions: str
    local_rank: int  # which chooses the GPU of the device "cuda"
    driven_by: str


def serve(link: socket.socket, listener: socket.socket | None, choice: ModelChoice) -> None:
    """Load a model, and answer a link and those that come to a listener, until all have ended."""
    simulations = {link.fileno(): Simulation(link)}
    threading.Thread(target=_end_with, args=(simulations,), daemon=True).start()
    show_warnings_plainly()
    warnings.simplefilter("ignore", CopiesWarning)  # the probe and the analysis report copies
    try:
        server = _Server(simulations, listener, choice)
    except Exception as error:  # noqa: BLE001 - the simulation reports it
        send_answer(link, _describe(error))
        return
    server.greet(link)
    server.run()


def _describe(error: Exception) -> str:
    text = " ".join(str(error).split())
    return text if isinstance(error, QuorumError) else f"{type(error).__name__}: {text}"


def _end_with(simulations: dict[int, Simulation]) -> None:
    """End this process when all simulations are gone, even in the middle of an evaluation."""
    n_looks = 0  # in a row that have found none; they leave time for a normal exit
    while n_looks < 3:
        time.sleep(_LOOK_S)
        descriptors = [*simulations]
        closed = select.poll()
        for descriptor in descriptors:
            closed.register(descriptor, 0)  # poll always reports a closed connection
        n_looks = n_looks + 1 if len(closed.poll(0)) == len(descriptors) else 0
    os._exit(1)


class _Server:
    def __init__(
        self,
        simulations: dict[int, Simulation],
        listener: socket.socket | None,
        choice: ModelChoice,
    ) -> None:
        device = number_device(choice.device, choice.local_rank)
        self._loaded = LoadedModel(
            choice.model, device, choice.dtype or None, choice.extensions or None
        )
        self._requests = Requests(choose_driver(self._loaded.potential, choice.driven_by))
        self._files = shlex.join(list_files_behind(choice.model, self._loaded.potential))
        self._simulations = simulations
        self._listener = listener
        # a model on the CPU keeps a copy for each rank, which has a core for it
        is_for_batches = gpus.wants_batches(device) or gpus.has_used_gpu()
        self._is_shared = listener is not None and is_for_batches
        gpu = gpus.name_gpu(choice.device, choice.local_rank)
        self._title = f"{choice.model} on {f'GPU {gpu}' if gpu else socket.gethostname()}"
        self._readable = select.poll()
        for descriptor in [*simulations, *([listener.fileno()] if listener else [])]:
            self._readable.register(descriptor, select.POLLIN)
        self._waiting: list[Simulation] = []
        self._expected: dict[Simulation, int] = {}  # with the number of their last call
        self._n_calls = 0
        self._call_s = 0.0  # time of the last one
        self._reported: list[tuple[int, float]] = []  # structures and seconds

    def greet(self, link: socket.socket) -> None:
        send_answer(link, self._requests.potential.digest, self._requests.list_facts())

    def run(self) -> None:
        while self._simulations:
            patience_s = max(_LEAST_PATIENCE_S, self._call_s / 2)
            is_complete = self._expected.keys() <= {*self._waiting}
            wait_ms = (0 if is_complete else 1e3 * patience_s) if self._waiting else None
            events = self._readable.poll(wait_ms)
            for descriptor, _ in events:
                if descriptor in self._simulations:
                    self._listen(self._simulations[descriptor])
                else:
                    self._admit()
            if not events:
                self._call()

    def _admit(self) -> None:
        assert self._listener is not None
        if not self._loaded.is_current():  # the newcomer starts a server with the new files
            self._readable.unregister(self._listener)
            self._listener.close()
        elif link := receive_link(self._listener, self._is_shared):
            self._simulations[link.fileno()] = Simulation(link)
            self._readable.register(link, select.POLLIN)
            self.greet(link)

    def _listen(self, simulation: Simulation) -> None:
        """Read a message, and answer it unless it needs a call of the model."""
        link = simulation.link
        try:
            message = receive_message(link)
        except ConnectionError:
            self._readable.unregister(link)
            del self._simulations[link.fileno()]
            self._expected.pop(simulation, None)
            link.close()
            return
        if message[0] == Kind.FILES:
            facts = self._loaded.is_current(), self._is_shared, process_s() - simulation.others_s
            send_answer(link, self._files and FILES_STATEMENT + self._files, facts)
            return
        try:
            answer = self._requests.take(simulation, message)
        except Exception as error:  # noqa: BLE001 - the simulation reports it
            send_answer(link, _describe(error))
            return
        if answer is None:
            self._waiting.append(simulation)
        else:
            send_answer(link, "", answer)

    def _call(self) -> None:
        """Answer all simulations that wait."""
        waiting, self._waiting = self._waiting, []
        began_s = time.perf_counter()
        spent_s = -process_s()
        by_question = defaultdict(list)
        for simulation in waiting:
            by_question[simulation.question].append(simulation)
        for alike in by_question.values():
            self._answer(alike)
        spent_s += process_s()
        for simulation in self._simulations.values():
            simulation.others_s += spent_s * (1 - (simulation in waiting) / len(waiting))
        self._call_s = time.perf_counter() - began_s
        self._n_calls += 1
        recent = {x: call for x, call in self._expected.items() if call == self._n_calls - 1}
        self._expected = recent | dict.fromkeys(waiting, self._n_calls)
        self._report(sum(len(simulation.structures) for simulation in waiting))

    def _answer(self, alike: Sequence[Simulation]) -> None:
        """Answer equal questions. After a failure, each is tried alone: only its cause ends."""
        try:
            answers = self._requests.answer(alike)
        except Exception as error:  # noqa: BLE001 - the simulation reports it
            if len(alike) == 1:
                send_answer(alike[0].link, _describe(error))
                return
        else:
            for simulation, answer in zip(alike, answers, strict=True):
                send_answer(simulation.link, "", answer)
            return
        for simulation in alike:
            self._answer([simulation])

    def _report(self, n_structures: int) -> None:
        """Print once how large the batches of the dynamics are."""
        if not self._is_shared or len(self._reported) > _REPORTED_CALLS.stop:
            return
        if self._reported or n_structures > 1:
            self._reported.append((n_structures, self._call_s))
        if len(self._reported) > _REPORTED_CALLS.stop:
            sizes, times_s = zip(*(self._reported[k] for k in _REPORTED_CALLS), strict=True)
            sys.stderr.write(
                f"{self._title}: {sum(sizes) / len(sizes):.1f} structures in a batch, in "
                f"{1e3 * sum(times_s) / len(sizes):.3g} ms\n"
            )
