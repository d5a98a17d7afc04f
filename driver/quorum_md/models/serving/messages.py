"""What a model's process and its simulations send to each other.

A message is a count, followed by that many float64, of which the first is its `Kind`. An answer is
the length of a text, the length of an array, the text and the array. If the array is empty, the
text is an error message. `lammps_plugin/src/pair/python_process.h` is the side of LAMMPS.
"""

from __future__ import annotations

import pickle
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress
from enum import IntEnum
from typing import Any

import numpy as np

from ...base.arrays import Array

FILES_STATEMENT = "quorum: files of the members: "  # in the log of LAMMPS


class Kind(IntEnum):
    """The first number of a message."""

    # then pbc, cell, and (ID, Z, x, y, z) of each atom; answered by the energies (N, columns), or
    # by the totals (1, columns) of a model without atomic energies
    ENERGIES = 0
    BEFORE_GRADIENT = 1  # the same, but `GRADIENT` will follow
    GRADIENT = 2  # then a factor for each column; answered by forces (N, 3) and ∂E/∂cell (3, 3)
    REMAINDERS = 3  # answered by those (1, K) of the last structure
    FILES = 4  # answered by: they are unchanged, the model is shared, the processor time in s
    IN_TURN = 5  # `BEFORE_GRADIENT` and then the number of a turn, for `evaluate_in_turn`
    # for Python, with packed objects
    DESCRIPTION = 6  # answered by the attributes of the potential
    PREDICTIONS = 7  # then structures and the options of `Potential.evaluate`


def pack(content: Any) -> Array:
    """Return an object as numbers."""
    data = pickle.dumps(content)
    return np.frombuffer(data + bytes(-len(data) % 8))


def unpack(numbers: Array) -> Any:
    """Return the object of `pack`. Both ends belong to one user."""
    return pickle.loads(numbers.tobytes())


def _read(link: socket.socket, n_bytes: int) -> bytearray:
    """Return so many bytes; raises `ConnectionError` if the other side has ended."""
    data = bytearray(n_bytes)
    rest = memoryview(data)
    while rest:
        if not (n_read := link.recv_into(rest)):
            raise ConnectionError
        rest = rest[n_read:]
    return data


def send_message(link: socket.socket, kind: Kind, numbers: Array) -> None:
    link.sendall(struct.pack("qd", 1 + numbers.size, kind) + numbers.tobytes())


def receive_message(link: socket.socket) -> Array:
    """Return the next message; raises `ConnectionError` if the simulation has ended."""
    return np.frombuffer(_read(link, 8 * struct.unpack("q", _read(link, 8))[0]))


def send_answer(link: socket.socket, text: str, numbers: Sequence[float] | Array = ()) -> None:
    data = np.asarray(numbers, dtype=float)
    words = text.encode()
    with suppress(ConnectionError):  # the next `receive_message` tells of that
        link.sendall(struct.pack("qq", len(words), data.size) + words + data.tobytes())


def receive_answer(link: socket.socket) -> tuple[str, Array]:
    """Return the next answer; raises `ConnectionError` if the model's process has ended."""
    n_letters, n_numbers = struct.unpack("qq", _read(link, 16))
    return _read(link, n_letters).decode(), np.frombuffer(_read(link, 8 * n_numbers))
