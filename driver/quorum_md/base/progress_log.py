"""The lines on the progress of long work. Code writes them to `logger`, and a command listens."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

Listener = Callable[[str], None]
logger = logging.getLogger("quorum_md.progress")


class _Forwarder(logging.Handler):
    """Handler that calls a function with each line, and lets its exceptions pass."""

    def __init__(self, listener: Listener | None) -> None:
        super().__init__()
        self._listener = listener

    def emit(self, record: logging.LogRecord) -> None:
        if self._listener is not None:
            self._listener(record.getMessage())


@contextmanager
def listening(listener: Listener | None) -> Iterator[None]:
    """Give all lines of a block to this function, and to no other. None discards them."""
    before = logger.handlers, logger.level, logger.propagate
    logger.handlers = [_Forwarder(listener)]
    logger.propagate = False
    logger.setLevel(logging.INFO)
    try:
        yield
    finally:
        logger.handlers, level, logger.propagate = before
        logger.setLevel(level)


@contextmanager
def rewording(reword: Callable[[str], str]) -> Iterator[None]:
    """Change all lines of a block by a function."""

    def edit(record: logging.LogRecord) -> bool:
        record.msg = reword(record.getMessage())
        return True

    logger.filters.insert(0, edit)  # the innermost block has the first say
    try:
        yield
    finally:
        logger.removeFilter(edit)
