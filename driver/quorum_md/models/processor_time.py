"""A clock for limits on the cost of a model, which ignores other work on the node."""

import os
import time

_delegated_s = 0.0


def add_delegated(seconds: float) -> None:
    """Count processor time that another running process has spent on a request of this one."""
    global _delegated_s
    _delegated_s += seconds


def processor_s() -> float:
    """Processor time of the calling thread, and of the programs that evaluated models for it.

    Other threads are left out, so that a limit allows no less work on many cores than on one.
    """
    ended = os.times()
    return time.thread_time() + ended.children_user + ended.children_system + _delegated_s


def process_s() -> float:
    """Return `processor_s` with the time of all other threads of this process."""
    return processor_s() - time.thread_time() + time.process_time()
