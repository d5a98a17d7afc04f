"""Let the processes of one machine that want the same server find each other.

The first one takes a name among Linux's abstract sockets, which leave no file behind. The others
hand it the socket that it shall serve. Only processes of one user talk to each other.
"""

from __future__ import annotations

import errno
import hashlib
import os
import socket
import struct
import time
from contextlib import suppress

_TAKEN = b"y"
_DECLINED = b"n"
_RETRY_S = 0.01


class HandedOverError(Exception):
    """Another process serves the socket."""


def _is_own(connection: socket.socket) -> bool:
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    return bool(struct.unpack("iII", credentials)[1] == os.geteuid())


def meet(link: socket.socket, key: str) -> socket.socket | None:
    """Hand a link to the server of a key, or become that server.

    Returns:
        The socket at which others will arrive; None if this process must serve the link alone.

    Raises:
        HandedOverError: the link is in the hands of the server.
    """
    digest = hashlib.sha256(os.fsencode(f"{os.geteuid()} {key}")).hexdigest()
    address = f"\0quorum-md-{digest}"
    while True:
        try:
            return socket.create_server(address, family=socket.AF_UNIX, backlog=1024)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                return None
        # the server may be just beginning or ending
        with socket.socket(socket.AF_UNIX) as connection, suppress(ConnectionError):
            connection.connect(address)
            if not _is_own(connection):
                return None
            socket.send_fds(connection, [b"?"], [link.fileno()])
            if (reply := connection.recv(1)) == _TAKEN:
                raise HandedOverError
            if reply == _DECLINED:
                return None
        time.sleep(_RETRY_S)


def receive_link(listener: socket.socket, takes_it: bool) -> socket.socket | None:
    """Answer a process that has arrived, and return its link if that is now to be served."""
    with listener.accept()[0] as connection, suppress(ConnectionError):
        if not _is_own(connection):
            return None
        for descriptor in socket.recv_fds(connection, 1, 1)[1]:
            os.set_inheritable(descriptor, False)
            link = socket.socket(fileno=descriptor)
            connection.sendall(_TAKEN if takes_it else _DECLINED)
            if takes_it:
                return link
            link.close()
    return None
