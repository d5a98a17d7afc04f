"""Socket client of i-PI. It needs only numpy and the standard library.

The protocol of i-PI 3.3 (doi:10.1063/5.0215869) has these messages. Headers are 12 bytes, padded
with spaces. Numbers are native-endian int32 and float64 in atomic units.

    STATUS      answered by NEEDINIT, READY or HAVEDATA
    INIT        int32 replica, int32 length, text; the text may hold ``batch_size:B``
    POSDATA     cell (9), inverse cell (9), int32 N, positions (3N)
      batched   int32 N, B × [cell (9), inverse cell (9)], positions (B × 3N)
      shared    int32 N, and the first time 6 × [int32 length, name of a memory segment]
    GETFORCE    answered by FORCEREADY, potential (B), int32 N, forces (B × 3N), virials (B × 9),
                B × [int32 length, extras]; in shared memory by FORCEREADY and the extras
    EXIT        ends the client
    OTHERMODEL  only of `quorum i-pi`, to a client that has named another model than the run's

ASE's `SocketIOCalculator` sends a zero byte as the text of INIT, and does not accept NaN.

The server may put POSDATA and GETFORCE into one packet, or split a message into many. So everything
is read as one stream.
"""

import os
import re
import socket
import time
from collections.abc import Callable, Sequence
from mmap import mmap
from typing import Any, NoReturn

import numpy as np

from ..errors import QuorumError

_HEADER_BYTES, _PACKET_BYTES = 12, 1 << 18
_RETRY_S, _CONNECT_S = 0.1, 5.0  # pause between two attempts to connect, and length of an attempt
# time to wait for a GETFORCE after POSDATA: at first, and once the server has sent both together
_FIRST_WAIT_S, _LATER_WAIT_S = 0.02, 1.0
_FAREWELL_S = 5.0  # time that a client which stops gives i-PI to notice
OTHER_MODEL = b"OTHERMODEL".ljust(_HEADER_BYTES)
_SEGMENT_MARK = b"ipi_shm_"  # first bytes in the names of i-PI's memory segments, but of no cell

Arrays = Sequence[np.ndarray]
# (B cells (3, 3) with vectors as columns, B positions (N, 3), in Bohr)
#   -> B × (energy, forces (N, 3), virial (3, 3), extras), atomic units
Evaluate = Callable[[Arrays, Arrays], Sequence[Sequence[Any]]]
Address = str | tuple[str, int]  # the file of a UNIX socket, or host and port


class Ended(Exception):
    """End of a connection: "exit" by i-PI, "lost", or "stopped" by a signal."""


def connect(address: Address, wait_s: float) -> socket.socket:
    """Connect to i-PI, and wait up to *wait_s* seconds for its server.

    Raises `QuorumError` after this time, and at once if waiting cannot help.
    """
    unix = isinstance(address, str)
    where = address if unix else "{}:{}".format(*address)
    deadline = time.monotonic() + wait_s
    while True:
        connection = socket.socket(socket.AF_UNIX if unix else socket.AF_INET)
        connection.settimeout(_CONNECT_S)
        try:
            connection.connect(address)
            if not unix:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(None)
            return connection
        except OSError as error:
            connection.close()
            left_s = deadline - time.monotonic()
            reason = error.strerror or error
            # a BlockingIOError means that i-PI's queue is full
            temporary = (FileNotFoundError, ConnectionError, TimeoutError, BlockingIOError)
            if not isinstance(error, temporary):
                raise QuorumError(f"cannot connect to {where}: {reason}; see <ffsocket>") from error
            if left_s <= 0:
                raise QuorumError(
                    f"no i-PI server at {where} after {wait_s:g} s ({reason}); start i-PI, compare "
                    "the address with its <ffsocket>, or raise --wait"
                ) from error
            time.sleep(min(_RETRY_S, left_s))


class Client:
    """Client that answers i-PI with the results of *evaluate*.

    *log* is called with lines of text about the connection.
    """

    def __init__(self, evaluate: Evaluate, log: Callable[[str], None] = lambda line: None) -> None:
        self._evaluate, self._log = evaluate, log
        self.evaluations, self.evaluation_s = 0, 0.0  # number of evaluations, and their time
        self.ended = ""  # how the last connection ended: "exit", "lost" or "stopped"
        self.signal = 0  # number of the signal that `stop` has received
        self._busy = False
        self._getforce_wait_s = _FIRST_WAIT_S  # 0 if GETFORCE does not come together with POSDATA
        self._shared: list[np.ndarray] = []  # i-PI's six segments of shared memory, if it uses any

    def stop(self, signum: int, frame: object) -> None:
        """Handle a signal: end after the present answer, or at once if idle or signalled before."""
        former, self.signal = self.signal, signum
        if former or not self._busy:
            raise Ended("stopped")

    def run(self, address: Address, wait_s: float = 60.0, reconnect: str = "never") -> None:
        """Connect to i-PI and serve it until the end.

        Args:
            address: address of the server.
            wait_s: time that the server has to appear, for every connection.
            reconnect: "never"; "lost" to connect again after a connection that broke without EXIT;
                "always" to do so after EXIT too.

        Raises:
            QuorumError: no server appeared in time, unless the last connection ended by EXIT.
        """
        reasons = {"never": (), "lost": ("lost",), "always": ("lost", "exit")}[reconnect]
        try:
            while True:
                with connect(address, wait_s) as connection:
                    self._log("connected to i-PI")
                    self.serve(connection)
                if self.ended not in reasons:
                    return
                self._log(f"i-PI has gone; waiting up to {wait_s:g} s for it to come back")
        except Ended:  # a signal came while it was waiting
            self.ended = "stopped"
        except QuorumError:
            if self.ended != "exit":
                raise

    def serve(self, connection: socket.socket) -> None:
        """Answer i-PI until it sends EXIT, the connection breaks, or `stop` was called.

        Raises `QuorumError` for messages that do not belong to the protocol, and all errors of
        *evaluate*.
        """
        self._connection = connection
        self._unread = bytearray()
        self._batch_size = 0  # structures in a message; 0 until INIT
        self._takes_nan = True  # whether the server accepts NaN as the virial
        self._answer: bytes | None = None  # answer to the next GETFORCE
        self.ended = ""
        try:
            self._answer_messages()
        except Ended as end:
            (cause,) = end.args
            self.ended = "stopped" if self.signal and cause == "lost" else cause
        finally:
            self._busy = False
            self._shared.clear()
        if self.ended == "stopped":
            _wait_for_server_to_close(connection)

    def _answer_messages(self) -> NoReturn:
        """Answer i-PI's messages one by one, until `Ended` or an error is raised."""
        while True:
            header = self._read(_HEADER_BYTES).rstrip()
            if header == b"STATUS":
                ready = b"READY" if self._answer is None else b"HAVEDATA"
                self._send((ready if self._batch_size else b"NEEDINIT").ljust(_HEADER_BYTES))
            elif header == b"INIT":
                self._read(4)  # number of the replica, which is not used
                text = self._read(self._number("bytes", 0, 1 << 24)).decode(errors="replace")
                size = re.search(r"\bbatch_size:\s*(\d{1,6})\b", text)
                self._batch_size = max(1, int(size[1])) if size else 1
                self._takes_nan = text != "\0"
            elif header == b"POSDATA":
                self._busy = True
                self._compute(max(1, self._batch_size))
            elif header == b"GETFORCE" and self._answer is not None:
                self._send(self._answer)
                self._answer, self._busy = None, False
                if self.signal:
                    raise Ended("stopped")
            elif header == b"EXIT":
                raise Ended("exit")
            elif header == OTHER_MODEL.rstrip():
                raise QuorumError(
                    "the run at this address has another model, and has turned this client away; "
                    "give the model of that run, or the address of your own"
                )
            else:
                raise _not_ipi(f"the message {header!r}")

    def _compute(self, batch: int) -> None:
        """Read *batch* structures from i-PI, evaluate them, and keep the answer for GETFORCE."""
        cells, positions = self._structures(batch)
        self._look_ahead()
        distinct = batch  # i-PI fills its last batch with copies of the last structure
        both = np.concatenate([cells, positions], axis=1)
        while distinct > 1 and np.array_equal(both[distinct - 1], both[distinct - 2]):
            distinct -= 1
        start_s = time.perf_counter()
        results = list(self._evaluate(list(cells[:distinct]), list(positions[:distinct])))
        self.evaluation_s += time.perf_counter() - start_s
        self.evaluations += 1
        results += [results[-1]] * (batch - distinct)
        self._answer = self.pack(results, positions.shape[1])

    def _structures(self, batch: int) -> tuple[np.ndarray, np.ndarray]:
        """Read the cells (B, 3, 3) and positions (B, N, 3) of B = *batch* structures, in Bohr.

        They come from the socket, or from shared memory if i-PI uses that.
        """
        if not self._shared:
            self._fill(16)  # enough bytes to recognise the form of POSDATA
        shared = self._shared or self._unread[8:16] == _SEGMENT_MARK
        n_atoms = self._number("atoms", 1, 1 << 28) if shared or batch > 1 else 0
        if shared:
            if not self._shared:
                self._attach(batch, n_atoms)
            elif n_atoms != self._shared[0].shape[1]:
                raise QuorumError("i-PI sent another number of atoms; use two <ffsocket>")
            return self._shared[1].copy(), self._shared[0].copy()
        cells = np.frombuffer(self._read(144 * batch)).reshape(batch, 2, 3, 3)[:, 0]
        n_atoms = n_atoms or self._number("atoms", 1, 1 << 28)
        positions = np.frombuffer(self._read(24 * batch * n_atoms))
        return cells, positions.reshape(batch, n_atoms, 3)

    def _attach(self, batch: int, n_atoms: int) -> None:
        """Open i-PI's segments: positions, cells, inverse cells, energies, forces and virials.

        Their names are read from the socket, and they hold *batch* structures of *n_atoms* atoms. A
        segment that cannot be opened raises `QuorumError`.
        """
        atoms, cells = (batch, n_atoms, 3), (batch, 3, 3)
        for shape in (atoms, cells, cells, (batch,), atoms, cells):
            name = self._read(self._number("letters", 1, 256)).decode("latin-1")
            try:
                with open(f"/dev/shm/{os.path.basename(name)}", "r+b") as segment:
                    self._shared.append(np.ndarray(shape, buffer=mmap(segment.fileno(), 0)))
            except (OSError, TypeError, ValueError) as error:
                raise QuorumError(
                    f"i-PI's shared memory {name} cannot be used ({error}); it needs i-PI on one "
                    "machine; use mode='unix' or mode='inet' in <ffsocket>"
                ) from error

    def pack(self, results: Sequence[Sequence[Any]], n_atoms: int) -> bytes:
        """Encode results as the message FORCEREADY; with shared memory, write the numbers there.

        Args:
            results: energy, forces (N, 3), virial (3, 3) and extras of each structure, in atomic
                units.
        """
        energies = np.array([r[0] for r in results], float)
        forces = np.array([np.reshape(r[1], (n_atoms, 3)) for r in results], float)
        virials = np.array([np.reshape(r[2], (3, 3)) for r in results], float)
        if not self._takes_nan:
            virials = np.nan_to_num(virials)
        parts = [b"FORCEREADY".ljust(_HEADER_BYTES)]
        if self._shared:
            self._shared[3][:], self._shared[4][:], self._shared[5][:] = energies, forces, virials
        else:
            numbers = (energies, np.int32(n_atoms), forces, virials)
            parts += [array.tobytes() for array in numbers]
        for result in results:
            extras = str(result[3]).encode()
            parts += [np.int32(len(extras)).tobytes(), extras]
        return b"".join(parts)

    def _look_ahead(self) -> None:
        """Read a GETFORCE that came with POSDATA before the evaluation.

        If this process died with unread data in its socket, the connection would be reset instead
        of closed, and i-PI 3.3 would hang.
        """
        if not self._unread and self._getforce_wait_s:
            self._connection.settimeout(self._getforce_wait_s)
            try:
                self._receive()
            except TimeoutError:
                self._getforce_wait_s = 0.0
            finally:
                self._connection.settimeout(None)
        if self._unread:
            self._getforce_wait_s = _LATER_WAIT_S

    def _number(self, what: str, least: int, most: int) -> int:
        """Read an int32 from i-PI; raise `QuorumError` unless it is from *least* to *most*.

        *what* names the things that it counts, such as "atoms", for the error message.
        """
        number = int(np.frombuffer(self._read(4), np.int32)[0])
        if not least <= number <= most:
            raise _not_ipi(f"{number} {what}")
        return number

    def _read(self, count: int) -> bytes:
        """Take the next *count* bytes from i-PI's stream, and wait for them if necessary."""
        self._fill(count)
        data = bytes(self._unread[:count])
        del self._unread[:count]
        return data

    def _fill(self, count: int) -> None:
        """Receive from i-PI until the buffer holds at least *count* unread bytes."""
        while len(self._unread) < count:
            self._receive()

    def _receive(self) -> None:
        """Add the next packet from i-PI to the buffer; a lost connection raises `Ended`."""
        try:
            data = self._connection.recv(_PACKET_BYTES)
        except TimeoutError:
            raise
        except OSError as error:
            raise Ended("lost") from error
        if not data:
            raise Ended("lost")
        self._unread += data

    def _send(self, data: bytes) -> None:
        """Send bytes to i-PI; raise `Ended` if the connection is lost."""
        try:
            self._connection.sendall(data)
        except OSError as error:
            raise Ended("lost") from error


def _wait_for_server_to_close(connection: socket.socket) -> None:
    """Wait until i-PI closes its side. Closing while it sends would reset the connection."""
    deadline = time.monotonic() + _FAREWELL_S
    try:
        connection.shutdown(socket.SHUT_WR)
        while (left_s := deadline - time.monotonic()) > 0:
            connection.settimeout(left_s)
            if not connection.recv(_PACKET_BYTES):
                return
    except (OSError, Ended):
        return  # i-PI has gone already, or a second signal came


def _not_ipi(what: str) -> QuorumError:
    """Return the error for a server that breaks i-PI's protocol; *what* says what it sent."""
    return QuorumError(f"the server sent {what}, which is not i-PI's protocol; check the address")
