"""The process in which `pair_style quorum` evaluates models that only Python can run.

The plugin starts this module as a program whose standard input is a socket. A message is a count
followed by that many float64. An answer is the length of a text, the length of an array, the text
and the array. If the array is empty, the text is an error message.
"""

from __future__ import annotations

import os
import shlex
import signal
import socket
import struct
import sys
import threading
import warnings
from collections.abc import Sequence
from contextlib import suppress
from select import poll
from typing import BinaryIO

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, chemical_symbols

from ..base.arrays import Array
from ..errors import QuorumError, show_warnings_plainly
from ..models.calculators import CopiesWarning
from ..models.load import list_files_behind
from ..models.loaded import LoadedModel
from ..models.one_member import choose_driver, evaluate_in_turn
from ..models.potential import Evaluation, Potential
from ..models.processor_time import process_s
from .chatter import hide_chatter

_FILES = 4  # the message that asks whether the model's files are unchanged, and for `process_s`
_IN_TURN = 5
FILES_STATEMENT = "quorum: files of the members: "  # in the log of LAMMPS


class _Model:
    """A potential whose columns are the energies of its members, and of its baseline if any."""

    def __init__(self, potential: Potential):
        self.potential, self.weighting = potential, potential.weighting
        self.atoms = Atoms()
        self.evaluation: Evaluation

    def facts(self) -> list[float]:
        """The first answer: number of columns, error of the baseline, known atomic numbers.

        The number of columns is negative for members that have remainders.
        """
        numbers = [atomic_numbers[s] for s in self.potential.species or chemical_symbols[1:]]
        sigma_eV = 0.0 if self.weighting is None else self.weighting.sigma_eV
        n_columns = self.potential.n_members + (self.weighting is not None)
        return [-n_columns if self.potential.has_remainders else n_columns, sigma_eV, *numbers]

    def answer(self, message: Array) -> Array:
        """Answer one message, whose first number is its type.

        Type 2 brings a factor for each column, and asks for the `gradient`. Types 0 and 1 bring
        pbc, cell, and (ID, Z, x, y, z) of each atom; 1 says that type 2 will follow. Their answer
        is the energies (N, columns), or the totals (1, columns) of a model without atomic energies.
        Type 3 asks for the remainders (1, K) of the last structure. Type 5 is type 1 followed by
        the number of a turn, for `evaluate_in_turn`.
        """
        if message[0] == 3:
            return self.potential.remainders([self.atoms], False).energies_eV
        if message[0] == 2:
            return self.gradient(message[None, 1:].copy())
        is_in_turn = message[0] == _IN_TURN
        table = message[13 : -1 if is_in_turn else None].reshape(-1, 5)
        numbers, cell, pbc = table[:, 1].astype(int), message[4:13].reshape(3, 3), message[1:4]
        self.atoms = Atoms(numbers=numbers, positions=table[:, 2:], cell=cell, pbc=pbc.astype(bool))
        self.potential.check([self.atoms])
        if is_in_turn:
            self.evaluation = evaluate_in_turn(self.potential, [self.atoms], int(message[-1]))
        else:
            self.evaluation = self.potential.forward([self.atoms], bool(message[0]))
        rows = total = self.evaluation.energies_eV
        self.potential.check_finite(total)
        if self.evaluation.atom_energies_eV is not None:
            rows = self.evaluation.atom_energies_eV[0]
            rows = rows + (total - rows.sum(axis=0)) / len(rows)  # rounding of float32 models
        if self.weighting is not None:
            rows = np.concatenate([self.weighting.members(rows), rows[:, -1:]], axis=1)
        return rows

    def gradient(self, factors: Array) -> Array:
        """Forces (N, 3) of the columns weighted by `factors` (1, M), then ∂E/∂cell (3, 3)."""
        if self.weighting is not None:
            factors[:, -1] += self.weighting.baseline_in_member * factors[:, :-1].sum()
        (forces,), (virial,) = self.evaluation.gradient(factors)
        self.potential.check_finite([forces])
        by_cell = np.zeros((3, 3))  # from the virial less the positions' part; 0 without pbc
        if any(self.atoms.pbc):
            rest = virial - self.atoms.positions.T @ forces
            by_cell = -np.linalg.pinv(self.atoms.cell.T) @ rest
        return np.concatenate([forces, by_cell])


def _send(link: socket.socket, text: str, numbers: Sequence[float] | Array = ()) -> None:
    data, words = np.asarray(numbers, dtype=float), text.encode()
    with suppress(ConnectionError):  # LAMMPS was killed, and the next `_receive` ends this process
        link.sendall(struct.pack("qq", len(words), data.size) + words + data.tobytes())


def _receive(stream: BinaryIO) -> Array | None:
    """Return the next message, or None if LAMMPS has ended before or within it."""
    with suppress(ConnectionError, struct.error):
        n_bytes = 8 * struct.unpack("q", stream.read(8))[0]
        if len(data := stream.read(n_bytes)) == n_bytes:
            return np.frombuffer(data)
    return None


def _problem(error: Exception) -> str:
    text = " ".join(str(error).split())
    return text if isinstance(error, QuorumError) else f"{type(error).__name__}: {text}"


def _end_with(link: socket.socket) -> None:
    """End this process when LAMMPS is gone, even in the middle of an evaluation."""
    waiting = poll()
    waiting.register(link, 0)  # poll always reports a closed connection
    waiting.poll()
    threading.Event().wait(2.0)  # leave time for a normal exit
    os._exit(1)


def choose_gpu(device: str, local_rank: int) -> str:
    """`device`, for `cuda` with the number of the GPU that this rank uses."""
    if device != "cuda":
        return device
    import torch

    return f"cuda:{local_rank % max(torch.cuda.device_count(), 1)}"


def main(
    model: str, device: str, dtype: str, extensions: str, local_rank: str, _driven_by: str = "mean"
) -> None:
    """Load a model and answer until LAMMPS ends."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1):
        signal.signal(number, signal.SIG_IGN)  # LAMMPS handles them; this process ends with it
    link = socket.socket(fileno=os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    threading.Thread(target=_end_with, args=(link,), daemon=True).start()
    # these variables would make this process look like a rank of the MPI job
    for name in [name for name in os.environ if name.startswith(("PMI", "OMPI_", "MPI_LOCAL"))]:
        del os.environ[name]
    hide_chatter()
    show_warnings_plainly()
    warnings.simplefilter("ignore", CopiesWarning)  # the probe and the analysis report copies
    try:
        device = choose_gpu(device, int(local_rank))
        loaded = LoadedModel(model, device, dtype or None, extensions or None)
        served = _Model(choose_driver(loaded.potential, _driven_by))
    except Exception as error:  # noqa: BLE001 - LAMMPS reports it
        _send(link, _problem(error))
        return
    _send(link, served.potential.digest, served.facts())
    files = shlex.join(list_files_behind(model, loaded.potential))
    stream = link.makefile("rb")
    while (message := _receive(stream)) is not None:
        if message[0] == _FILES:
            _send(link, files and FILES_STATEMENT + files, [loaded.is_current(), process_s()])
            continue
        try:
            text, answer = "", served.answer(message)
        except Exception as error:  # noqa: BLE001 - LAMMPS reports it
            text, answer = _problem(error), np.empty(0)
        _send(link, text, answer)


if __name__ == "__main__":
    main(*sys.argv[1:])
