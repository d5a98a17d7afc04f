"""i-PI's side of its drivers: those loaded by path, clients on sockets, and the end after an error.

i-PI 3.3 talks to all clients in one thread, which ends at an unexpected error and waits for a
silent client forever. Here every fault of a client becomes i-PI's own `Disconnected`, and its work
goes to the next client. So dead, frozen and faulty clients never stop a run.
"""

import atexit
import itertools
import os
import re
import socket
import stat
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from multiprocessing import resource_tracker
from multiprocessing.connection import wait
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar, NoReturn
from weakref import WeakSet

import numpy as np
from ipi.interfaces.sockets import (
    HDRLEN,
    MESSAGE,
    Disconnected,
    Driver,
    InterfaceSocket,
    InvalidSize,
    SHMDriver,
    Status,
)
from ipi.pes.dummy import Dummy_driver
from ipi.utils.softexit import softexit

from ..errors import QuorumError, warn
from . import patches
from .client import OTHER_MODEL
from .client_models import OtherModelError
from .input import from_words
from .lookout import Lookout, skip_unused_members
from .model import LARGEST_BOHR, IpiModel, Reply

if not hasattr(softexit, "lock"):  # older versions end with exit code 0 after an error
    raise QuorumError("i-PI is older than 3.3.1; run `pip install -U 'ipi>=3.3.1,<3.4'`")

# programs of i-PI, which would show users the traceback of an exception
_IPI_PROGRAMS = {"i-pi", "i-pi-driver-py", "i-pi-py_driver"}
_JOINING, _JOINED = threading.Lock(), WeakSet[Any]()  # simulations that have a Lookout
_WRITE_S = 60.0  # longest time to wait for another thread that writes RESTART


@cache  # several threads may meet the same error
def _print_once(sentence: str) -> None:
    """Print an error message to standard error, unless the same one was printed before."""
    sys.stderr.write(f"error: {sentence}\n")


def end_i_pi(error: QuorumError, status: str = "bad") -> NoReturn:
    """End the process with code 2, after printing the error and writing RESTART.

    RESTART holds the last complete step. An exception might end only its own thread.

    Args:
        status: status of i-PI, "restartable" if the input is not at fault.
    """
    _print_once(str(error))
    # otherwise the main thread could end the process first, with another code
    softexit.hard_exit = False
    atexit.register(_exit)
    softexit.cleanup(status, str(error))
    if softexit.flist and threading.current_thread() is not threading.main_thread():
        raise SystemExit(2)  # the main thread is writing, and then ends the process
    _exit()


def _exit() -> NoReturn:
    """End the process with code 2 when RESTART is written, by this thread or another one."""
    deadline = time.monotonic() + _WRITE_S
    while softexit.exiting and time.monotonic() < deadline:
        time.sleep(0.01)
    if softexit.flist and not softexit.lock.locked():
        softexit.cleanup()
    sys.stdout.flush()
    os._exit(2)


def end_with_thread(failure: Any) -> None:
    """End i-PI when a thread fails, because it would wait for that thread forever.

    Args:
        failure: the argument of `threading.excepthook`, which this function replaces.
    """
    if failure.exc_type is SystemExit:
        return
    traceback.print_exception(failure.exc_type, failure.exc_value, failure.exc_traceback)
    text = f"a thread of i-PI has failed ({failure.exc_value!r}, see above)"
    end_i_pi(QuorumError(f"{text}; RESTART holds the last complete step"))


def _fail(error: QuorumError) -> NoReturn:
    """End i-PI's programs with code 2, or raise *error* in any other program."""
    # one of these is set between the reading of i-PI's input and `end_i_pi`
    if softexit.hard_exit or softexit.triggered:
        end_i_pi(error)
    if os.path.basename(sys.argv[0] if sys.argv else "") in _IPI_PROGRAMS:
        _print_once(str(error))
        raise SystemExit(2)
    if threading.current_thread() is not threading.main_thread():
        softexit.cleanup("bad", str(error))  # wakes the main thread, which waits for forces
    raise error


class PathDriver(Dummy_driver):
    """Driver that i-PI 3.3 loads by its path.

    An error ends ``i-pi`` and ``i-pi-driver-py`` with one sentence and exit code 2. Other programs
    get a `QuorumError`.
    """

    kind: ClassVar[Any]  # `IpiModel` or `IpiBias`

    def __init__(
        self, *args: Any, verbosity: Any = None, verbose: Any = None, **parameters: Any
    ) -> None:
        """Make the model or bias from the named *parameters* of i-PI's ``<parameters>``.

        Parameters without a name (*args*) are an error. *verbosity* and *verbose* are ignored.
        """
        try:
            if args:
                raise QuorumError(f"got the parameter {args[0]!r} without a name; write name=value")
            self.model = from_words("[parameters]", self.kind, parameters)
        except QuorumError as error:
            _fail(error)
        super().__init__()

    def compute(self, cell: Any, pos: Any) -> Reply | list[Reply]:
        """Evaluate one structure, or a list of structures.

        Args:
            cell: (3, 3) cell vectors as columns, in Bohr; or a list of these.
            pos: (N, 3) positions in Bohr; or a list of these.
        """
        batch = isinstance(cell, list)
        # only i-PI's own program is sure to run the simulation that the driver can find
        if softexit.hard_exit and isinstance(self.model, IpiModel) and not self.model.is_watched:
            self._attach_to_plain_i_pi()
        try:
            replies = self.model.serve(cell if batch else [cell], pos if batch else [pos])
        except QuorumError as error:
            _fail(error)
        return replies if batch else replies[0]

    def _attach_to_plain_i_pi(self) -> None:
        """Attach the extrapolation check to a run of plain i-PI; ``quorum i-pi`` does so itself."""
        with _JOINING:
            simulation = patches.simulation_with(self)
            if simulation is not None and simulation not in _JOINED:
                _JOINED.add(simulation)
                Lookout(simulation, _fail)
                skip_unused_members(simulation)


# --- Clients on sockets ---------------------------------------------------------------------------

# Longest silence of a client at work, if the input has no <timeout>: TIMES the longest evaluation
# so far, but at least LEAST_S. FIRST_S is for its first one, which may compile or load a model.
TIMES, LEAST_S, FIRST_S = 20.0, 300.0, 3600.0
# time between two checks of the sockets: when idle, and while forces are being computed
LOOK_S, GLANCE_S = 0.5, 0.01
# longest pause within a message, while other clients wait; time for the last message to a client
STALL_S, FAREWELL_S = 300.0, 1.0

FREE = Status.Ready | Status.NeedsInit
ANSWERS = {
    MESSAGE["ready"]: Status.Up | Status.Ready,
    MESSAGE["needinit"]: Status.Up | Status.NeedsInit,
    MESSAGE["havedata"]: Status.Up | Status.HasData,
}
MATCHES = {"auto": ("match", "none", "free", "any"), "any": ("any",), "lock": ("match", "none")}


_Listener = Callable[[dict[str, Any]], None]  # gets the extras of a reply before i-PI uses it


class ClientConnection(Driver):
    """Connection to one client. All its errors are `Disconnected`, which i-PI can handle."""

    one_by_one = False  # ask for forces only when they are ready
    silent_s = 0.0  # time since the client was asked for something
    patience_s = FIRST_S  # longest time that it may be silent
    _hear: _Listener | None = None

    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection)
        self.settimeout(LOOK_S)

    def _call_with_retries(self, call: Callable[..., int], *args: Any) -> int:
        """Return ``call(*args)``, a socket operation, and repeat it whenever it times out.

        `Disconnected` is raised if it fails, if the client is silent too long, or if i-PI ends.
        """
        silent_s = 0.0
        while True:
            try:
                return call(*args)
            except TimeoutError as error:
                silent_s += LOOK_S
                if silent_s > min(self.patience_s, STALL_S) or softexit.triggered:
                    raise Disconnected from error
            except OSError as error:
                raise Disconnected from error

    def recv_into(self, *args: Any) -> int:
        """Receive bytes as a socket does, but raise `Disconnected` if the client is lost."""
        return self._call_with_retries(super().recv_into, *args)

    def sendall(self, data: bytes) -> None:
        """Send all bytes, or raise `Disconnected` if the client is lost.

        With `one_by_one`, a GETFORCE at the end of a joined message is replaced by STATUS.
        """
        if self.one_by_one and len(data) > HDRLEN and data.endswith(MESSAGE["getforce"]):
            data = data[:-HDRLEN] + MESSAGE["status"]
        unsent = memoryview(data)
        while unsent:
            unsent = unsent[self._call_with_retries(super().send, unsent) :]

    def get_status(self) -> int:
        """Ask the client for its status, without waiting; `read_status` reads the answer later.

        Returns i-PI's flags for a busy client, or for a disconnected one if sending fails.
        """
        self.silent_s = 0.0
        try:
            self.send_msg("status")
            self.status = Status.Up | Status.Busy
        except Disconnected:
            self.status = Status.Disconnected
        return int(self.status)

    def read_status(self) -> None:
        """Read the answer to `get_status` into `status`; a bad or lost one means disconnected."""
        try:
            answer = bytes(self.recvall(np.zeros(HDRLEN, np.dtype("S1"))))
            self.status = ANSWERS.get(answer, Status.Disconnected)
        except Disconnected:
            self.status = Status.Disconnected

    def dispatch_recv(self, request: Any) -> bool:
        """Read the forces into *request*, and return False if the client has gone."""
        if self.one_by_one:
            self.read_status()
            if not self.status & Status.HasData:
                return False
            self.send_msg("getforce")
        return bool(super().dispatch_recv(request))

    def _recv_forces_bulk(self, natoms: int) -> Any:
        """Receive the reply for one structure as i-PI does, and pass its extras to the listener."""
        return self._show([super()._recv_forces_bulk(natoms)])[0]

    def _recv_forces_bulk_batch(self, natoms: int, n_real: int) -> Any:
        """Receive the replies of a batch as i-PI does, and pass their extras to the listener.

        *n_real* is the number of structures without the copies that fill the batch.
        """
        return self._show(super()._recv_forces_bulk_batch(natoms, n_real))

    def _show(self, replies: list[Any]) -> list[Any]:
        """Pass the extras of each reply to the listener, if any, and return the replies.

        The listener checks the client's model. It raises `OtherModelError`, or ends i-PI, if that
        is not the model of the run.
        """
        for *_, extras in replies:
            if self._hear:
                self._hear(extras)
        return replies

    def dispatch(self, r: Any) -> None:
        """Send the force request *r*; i-PI calls this method if messages shall not be joined."""
        self.dispatch_send(r)

    def shutdown(self, how: int = socket.SHUT_RDWR) -> None:
        """Tell the client that the run has ended."""
        self.patience_s = FAREWELL_S
        super().shutdown(how)

    def drop(self) -> None:
        """Close the connection without sending EXIT, which would tell the client to end.

        If the socket has ``exit_on_disconnect``, this also makes i-PI end.
        """
        self.status = Status.Disconnected
        if self.exit_on_disconnect:
            message = {"message": "Client shutdown."}
            threading.Thread(target=softexit.trigger, kwargs=message, daemon=True).start()
        self.close()


class SharedMemoryClient(ClientConnection, SHMDriver):
    """Connection to a client that exchanges numbers through shared memory."""

    _number = itertools.count()

    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection)
        # i-PI names segments by a file number, which two clients can share. One client would then
        # overwrite the forces of the other, and its own would be read as 0
        self._shm_prefix = f"ipi_shm_{os.getpid()}_{next(self._number)}_"

    def drop(self) -> None:
        """Close the connection without a message, and free the shared memory."""
        super().drop()
        self._free_shm()


class Clients(InterfaceSocket):
    """All clients of one force field.

    i-PI's polling thread calls `poll` as long as forces are needed.
    """

    wait_s = 0.0  # time without any client after which the run ends; 0 waits forever
    lookout: Lookout | None = None  # receives the extrapolation reports of the clients
    _hear: _Listener | None = None
    jobs: list[Any]  # for each job its request, the client at work, and the time when it began
    _last_s = 0.0  # time of the last call of `poll`
    _longest_s = 0.0  # longest evaluation, without the first one of each client
    _alone_s = 0.0  # time without a client since the last forces

    def open(self) -> None:
        """Listen for clients, also if a killed run has left its socket behind.

        Raises `QuorumError` if that is not possible.
        """
        if self.mode != "inet":
            _remove_dead_socket(self.sockets_prefix + self.address)
        if self.mode == "shm":
            _remove_dead_segments()
            # Python cleans up shared memory in a process that would import modules from the working
            # folder. PYTHONSAFEPATH prevents this; an empty text leaves it off.
            before = os.environ.get("PYTHONSAFEPATH", "")
            os.environ["PYTHONSAFEPATH"] = "1"
            resource_tracker.ensure_running()
            os.environ["PYTHONSAFEPATH"] = before
        try:
            super().open()
            # i-PI would use threads here for clients whose messages shall not be joined
            self.executor = SimpleNamespace(submit=lambda call, **arguments: call(**arguments))
        except OSError as error:
            raise QuorumError(
                f"<ffsocket>: cannot listen at {self.address}:{self.port} ({error.strerror}); "
                "give a free <port> and an <address> of this machine"
            ) from error

    def poll(self) -> None:
        """Hand out waiting requests, and receive the answers that have come.

        The run ends with code 2 if requests have waited for more than `wait_s` without any client.
        """
        has_messages = True
        passed_s = 0.0
        while has_messages and not softexit.triggered:
            now_s = time.monotonic()
            # a job that was suspended does not make its clients late
            passed_s = min(now_s - self._last_s, 2 * LOOK_S)
            self._last_s = now_s
            self._hand_out()
            has_messages = self._listen(passed_s) and bool(self.jobs or self.prlist)
        if self.clients or not self.prlist:
            return
        self._alone_s += passed_s
        if 0 < self.wait_s < self._alone_s:
            end_i_pi(
                QuorumError(
                    f"<ffsocket> {self.address}: no client for {self.wait_s / 60:.3g} minutes; "
                    "start clients and `quorum i-pi RESTART`, or wait longer with --wait"
                ),
                "restartable",
            )

    def _hand_out(self) -> None:
        """Remove lost clients, initialise new ones, and send waiting requests to idle ones."""
        for client in [c for c in self.clients if not c.status & Status.Up]:
            self._abandon_client(client)
            self.clients.remove(client)
            client.drop()
        free = [c for c in self.clients if c.status & FREE]
        self.prlist = [r for r in list(self.requests) if r["status"] == "Queued"]
        for number, client in enumerate(free[:]):
            if client.status & Status.NeedsInit and self.prlist:
                request = self.prlist[number % len(self.prlist)]
                client.initialize(request["id"], request["pars"])
                client.get_status()
                free.remove(client)
        for match in MATCHES[self.match_mode]:
            for client in free[:]:
                if self.prlist and self.dispatch_free_client(client, match):
                    client.silent_s = 0.0
                    free.remove(client)

    def _listen(self, passed_s: float) -> bool:
        """Wait a moment for messages, handle them, and return whether there were any.

        *passed_s* is the time since the last call, and is added to the silence of each busy client.
        A client that is silent for too long is given up with a warning.
        """
        busy = [c for c in self.clients if c.status & Status.Up and not c.status & FREE]
        if busy:
            pause_s = GLANCE_S
        elif self.clients or not self.prlist:
            pause_s = 0.0
        else:  # requests are waiting for a client to connect
            pause_s = LOOK_S
        readable = {id(connection) for connection in wait([self.server, *busy], pause_s)}
        for client in busy:
            if self.timeout > 0:
                client.patience_s = float(self.timeout)
            else:
                least_s = FIRST_S if client.lastreq is None else LEAST_S
                client.patience_s = max(least_s, TIMES * self._longest_s)
            if id(client) in readable:
                self._receive(client)
                continue
            client.silent_s += passed_s
            if client.silent_s > client.patience_s:
                why = f"has said nothing for {client.silent_s:.3g} s"
                self._abandon_client(client, why, "if it was at work, raise <timeout>")
        if id(self.server) in readable:
            self._accept()
        return bool(readable)

    def _accept(self) -> None:
        """Accept the connection of a new client, and ask it for its status."""
        try:
            connection, _ = self.server.accept()
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            client = (SharedMemoryClient if self.mode == "shm" else ClientConnection)(connection)
        except OSError:
            return  # the client has gone already
        client.batch_size = self.batch_size
        client._hear = self._hear
        client.exit_on_disconnect = self.exit_on_disconnect
        client.one_by_one = not self.consolidate_messages
        self.clients.append(client)
        client.get_status()

    def _receive(self, client: ClientConnection) -> None:
        """Read the forces from a client, or its status if it has no job.

        A client whose reply is unusable or names another model is given up with a warning, and its
        requests go to other clients.
        """
        request = next((request for request, at_work, _ in self.jobs if at_work is client), None)
        if request is None:
            client.read_status()
            return
        first = client.lastreq is None
        silent_s = client.silent_s
        read = client.dispatch_recv_batch if isinstance(request, list) else client.dispatch_recv
        done, why = False, ""
        try:
            done = read(request)
        except Disconnected:
            pass
        except OtherModelError as error:
            with suppress(Disconnected):
                client.sendall(OTHER_MODEL)
            client.exit_on_disconnect = False  # it has never belonged to this run
            self._abandon_client(
                client, str(error), "if it is of another job, give each its own socket"
            )
            return
        except (InvalidSize, ValueError, TypeError, MemoryError) as error:
            why = f"sent what cannot be used ({str(error) or 'another number of atoms'})"
        if not done:
            self._abandon_client(client, why, "compare its structure with this input's")
            return
        self.jobs = [job for job in self.jobs if job[1] is not client]
        self._alone_s = 0.0
        if not first:
            self._longest_s = max(self._longest_s, silent_s)
        if self.lookout:
            for answered in request if isinstance(request, list) else [request]:
                self.lookout.hear(answered)

    def _abandon_client(self, client: ClientConnection, why: str = "", advice: str = "") -> None:
        """Mark a client as disconnected, and queue its requests again for other clients.

        The next `_hand_out` removes it. The run ends if its structure was not finite.

        Args:
            why: what the client did, for a warning; "" gives no warning.
            advice: the remedy with which that warning ends.
        """
        if why:
            name = f" ({client.peername[0]})" if isinstance(client.peername, tuple) else ""
            warn(f"<ffsocket> {self.address}: a client{name} {why} and is given up; {advice}")
        client.status = Status.Disconnected
        for request, at_work, _ in self.jobs:
            if at_work is client:
                self._refuse_blown_up(request if isinstance(request, list) else [request])
                self._requeue_disconnected(request, client)
        self.jobs = [job for job in self.jobs if job[1] is not client]

    def _refuse_blown_up(self, requests: list[Any]) -> None:
        """End the run if the *requests* of a lost client have huge or non-finite coordinates.

        The dynamics has then blown up, and no other client could evaluate them.
        """
        arrays = (x for request in requests for x in (request["pos"], request["cell"][0]))
        if not all(np.abs(array).max(initial=0) < LARGEST_BOHR for array in arrays):
            end_i_pi(
                QuorumError(
                    f"<ffsocket> {self.address}: the positions or the cell are not finite: the "
                    "dynamics has blown up; shorten the time step"
                )
            )


def _remove_dead_socket(path: str) -> None:
    """Remove the file of a socket if no program listens there; `QuorumError` if one does."""
    try:
        if not stat.S_ISSOCK(os.stat(path).st_mode):
            return  # another kind of file, which i-PI refuses
        with socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(LOOK_S)
            probe.connect(path)
    except FileNotFoundError:
        return
    except ConnectionRefusedError:
        Path(path).unlink(missing_ok=True)
        return
    except OSError:
        pass  # it belongs to another user, or its program is too busy to answer
    raise QuorumError(f"{path}: another i-PI listens there; give <ffsocket> another <address>")


def _remove_dead_segments() -> None:
    """Remove the shared memory of this user's runs that were killed."""
    for path in Path("/dev/shm").glob("ipi_shm_*"):
        match = re.match(r"ipi_shm_(\d+)_", path.name)
        try:
            if match and path.stat().st_uid == os.getuid():
                os.kill(int(match[1]), 0)
        except ProcessLookupError:
            path.unlink(missing_ok=True)
        except OSError:
            continue
