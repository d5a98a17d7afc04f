"""A model for Python code that the whole job shares on a GPU."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ...base import gpus
from ...errors import ModelLostError, QuorumError
from ..built_in import has_built_in_code
from ..data_range import DataRange
from ..devices import number_device
from ..files import DATA
from ..loaded import load_once
from ..potential import Potential, Prediction
from .messages import Kind, pack, receive_answer, send_message, unpack


class ServedModel:
    """The part of a `Potential` that drivers use, evaluated by the process of the model."""

    name: str
    species: tuple[str, ...]
    n_members: int
    has_virial: bool
    digest: str
    files: tuple[str, ...]
    data_range: DataRange | None
    check_elements = Potential.check_elements

    def __init__(self, model: str, device: str, dtype: str | None, extensions: str | None) -> None:
        self.name = model
        self._link, theirs = socket.socketpair()
        words = model, device, dtype or "", extensions or "", str(gpus.read_local_rank() or 0)
        command = [sys.executable, "-P", "-m", "quorum_md.lammps.evaluate", *words]
        with theirs:
            process = subprocess.Popen(
                command, stdin=theirs.fileno(), stdout=2, start_new_session=True
            )
        weakref.finalize(self, process.wait)
        weakref.finalize(self, self._link.close)  # the later one is called first
        self._ask(None)
        vars(self).update(unpack(self._ask(Kind.DESCRIPTION)))

    def _ask(self, kind: Kind | None, content: Any = None) -> np.ndarray:
        """Send a message, unless the answer is the greeting; raises `QuorumError`."""
        try:
            if kind is not None:
                send_message(self._link, kind, pack(content))
            text, numbers = receive_answer(self._link)
        except ConnectionError as error:
            raise ModelLostError(f"{self.name}: the process that serves it has ended") from error
        if not numbers.size:
            raise QuorumError(text)
        return numbers

    def evaluate(self, structures: Sequence[Atoms] | Atoms, **options: bool) -> list[Prediction]:
        """See `Potential.evaluate`."""
        listed = [structures] if isinstance(structures, Atoms) else [*structures]
        request = listed, tuple(sorted(options.items()))
        return list(unpack(self._ask(Kind.PREDICTIONS, request)))


def load_shared(
    model: str, device: str, dtype: str | None = None, extensions: str | None = None
) -> Potential | ServedModel:
    """Return the job's copy of a model on a GPU, or else that of this process.

    The built-in potential has a kernel, which needs no batches.
    """
    is_built_in = (DATA / f"{model}.pt").is_file() or has_built_in_code(Path(model))
    if gpus.may_share(model, device) and not is_built_in:
        return ServedModel(os.fspath(model), device, dtype, extensions)
    return load_once(model, number_device(device, gpus.read_local_rank() or 0), dtype, extensions)
