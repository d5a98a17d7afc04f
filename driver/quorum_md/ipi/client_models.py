"""The one model that the clients of each socket serve, over a run and all its restarts."""

import threading
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NoReturn

from ..errors import QuorumError
from ..runs.ipi.clients import MODEL_KEY, format_notice, identify_model
from . import patches
from .input import read_state, state_line
from .model import Models

_VERSION = 1
_NEW_RUN = (
    "or remove the line <?quorum-clients?> from RESTART to go on with a new model of as many "
    "members, and discard the earlier steps in averages"
)


class OtherModelError(Exception):
    """A client has joined a run that is under way with another model; the text names both."""


class ClientModels:
    """The models that clients have named, by force field. Foreign clients name none.

    Raises `QuorumError` if a checkpoint has a model of clients, and an <ffdirect> another one.
    """

    def __init__(self, path: str, text: str, direct: Models) -> None:
        """Restore the clients' models from *text*, the content of the input or checkpoint *path*.

        *direct* has the models that run in i-PI's own process, by the name of the force field.
        """
        stored = read_state(path, text, "clients")
        if stored and stored.get("format") != _VERSION:
            raise QuorumError(f"{path}: <?quorum-clients?>: has another format; update quorum-md")
        self._models: dict[str, str] = stored.get("models", {})
        self._noticed: set[str] = set()
        self._is_under_way = False  # True after the first step of this process
        self._lock = threading.Lock()  # each socket has a thread
        for field in self._models.keys() & direct.keys():
            if direct[field].potential.digest not in self._models[field]:
                raise QuorumError(
                    f"{path}: [ffdirect] {field}: its model is not that of the run so far "
                    f"({self._models[field]}); put that back, {_NEW_RUN}"
                )

    def listen(self, simulation: Any, fail: Callable[[QuorumError], NoReturn]) -> None:
        """Check the model that each reply of a socket client names, before i-PI uses the reply.

        If a second model appears before the end of the first step, either may be the intended one,
        so *fail* ends i-PI. A second model that appears later raises `OtherModelError`.
        """
        for name, field in simulation.fflist.items():
            for full_name, socket in _list_sockets(name, field):
                socket._hear = partial(self._hear, full_name, fail)

    def _hear(
        self, field: str, fail: Callable[[QuorumError], NoReturn], extras: dict[str, Any]
    ) -> None:
        """Record the model that a reply names, and refuse it if its force field has another.

        Args:
            field: name of the force field that the client serves.
            fail: ends i-PI; it is called for a second model before the first step is complete.
                Later, such a model raises `OtherModelError`.
            extras: the extras of the reply. If they name no model, an empty name is added.
        """
        model = extras.setdefault(MODEL_KEY, "")  # i-PI needs the same fields for all beads
        if not (model and isinstance(model, str)):
            return
        with self._lock:
            known = self._models.setdefault(field, model)
        if model != known and identify_model(model) != identify_model(known):
            if self._is_under_way:
                raise OtherModelError(f"serves another model ({model}) than the run ({known})")
            fail(
                QuorumError(
                    f"<ffsocket> {field}: a client serves another model ({model}) than the run so "
                    f"far ({known}); end that client and resume with `quorum i-pi RESTART`, "
                    f"{_NEW_RUN}"
                )
            )

    def write_notices(self, simulation: Any, step: int) -> None:
        """Name each newly known model in the properties files of the systems that use it.

        It is called after every step, with the number of completed steps.
        """
        self._is_under_way = True
        with self._lock:
            new = {x: model for x, model in self._models.items() if x not in self._noticed}
        self._noticed |= new.keys()
        for field, model in new.items():
            for output in patches.outputs_of(simulation, "PropertyOutput"):
                if any(f"{field}/".startswith(f"{x.ffield}/") for x in output.system.fcomp):
                    content = {"field": field, "model": model, "step": str(step)}
                    output.out.write(format_notice("client", content))

    def format_state(self) -> str:
        """Return the line for a checkpoint; "" while no client has named a model."""
        with self._lock:
            state = {"format": _VERSION, "models": dict(self._models)}
        return state_line("clients", state) if state["models"] else ""


def _list_sockets(name: str, field: Any) -> Iterator[tuple[str, Any]]:
    """Yield the name and the socket interface of each socket in i-PI's force field *field*.

    Those inside an ffcommittee or ffrotations are included. *name* is that of the force field; the
    parts of an ffcommittee are called "name/0", "name/1" and so on.
    """
    if hasattr(field, "socket"):
        yield name, field.socket
    for number, inner in enumerate(getattr(field, "fflist", ())):
        yield from _list_sockets(f"{name}/{number}", inner)
    if hasattr(field, "ffsocket"):
        yield from _list_sockets(name, field.ff)
