"""SIGUSR1 that comes while a run starts, as Slurm sends it to a job with a short time limit.

The signal would end the process. It is noted instead, and `files.Stop` acts on it.
"""

import signal

noted: list[int] = []


def note_from_now_on() -> None:
    """Let SIGUSR1 go into `noted`, in place of ending the process."""
    signal.signal(signal.SIGUSR1, lambda number, _: noted.append(number))
