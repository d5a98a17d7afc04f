"""The program that evaluates a model for `pair_style quorum` in Python; see `models.serving`.

Its standard input is a socket. If another process of the job serves the same model on the same GPU,
this one passes the socket on and ends, before it has imported any large package.
"""

from __future__ import annotations

import os
import signal
import socket
import sys

from ..base import gpus
from ..base.rendezvous import HandedOverError, meet
from .chatter import hide_chatter


def main(
    model: str, device: str, dtype: str, extensions: str, local_rank: str, driven_by: str = "mean"
) -> None:
    """Load a model, and answer requests on the socket until the last simulation ends.

    The arguments come from the command line, and are the fields of `ModelChoice` in
    `models.serving.server`.
    """
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1):
        signal.signal(number, signal.SIG_IGN)  # LAMMPS handles them; this process ends with it
    link = socket.socket(fileno=os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    listener = None
    if gpus.may_share(model, device):
        place = os.environ[gpus.JOB], os.getcwd(), gpus.name_gpu(device, int(local_rank))
        try:
            listener = meet(link, repr((*place, model, device, dtype, extensions, driven_by)))
        except HandedOverError:
            return
        if listener and os.fork():  # the server may outlive this simulation, which waits for us
            os._exit(0)
    # these variables would make this process look like a rank of the MPI job
    for name in [name for name in os.environ if name.startswith(("PMI", "OMPI_", "MPI_LOCAL"))]:
        del os.environ[name]
    hide_chatter()
    from ..models.serving.server import ModelChoice, serve

    serve(link, listener, ModelChoice(model, device, dtype, extensions, int(local_rank), driven_by))


if __name__ == "__main__":
    main(*sys.argv[1:])
