"""``python -m quorum_md.phases._alone phases.toml``: the runs with their news, without results."""

import sys

from .._processes.mpi import run_on_all
from ..errors import QuorumError
from ._workflow import run


def _tell(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    try:
        code = run_on_all("phases", False, lambda world: run(sys.argv[1], world, report=_tell))
    except QuorumError as error:
        _tell(f"error: {error}")
        code = 2
    sys.exit(code)
