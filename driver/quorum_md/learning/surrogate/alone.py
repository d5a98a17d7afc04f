"""``python -m quorum_md.learning.surrogate.alone phases.toml`` prints news, but no results.

With a further argument it makes only the search for crystals.
"""

import sys
import warnings
from typing import Any

from ...base.crashes import find_first_start
from ...base.files import STOPPED, OutOfTime
from ...base.mpi import run_on_all
from ...base.progress_log import listening
from ...base.run_file import has_only_model, read_gpu_use
from ...errors import QuorumError
from ...phases.execution.preparation import find_phases
from ...phases.system.input import read_phases
from .start import run_with_potential


def _tell(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


@listening(_tell)
def _work(world: Any) -> int:
    if not sys.argv[2:]:
        return run_with_potential(sys.argv[1], world, began=find_first_start())
    try:
        find_phases(read_phases(sys.argv[1]), world, find_first_start())
    except OutOfTime:
        return STOPPED
    return 0


if __name__ == "__main__":
    warnings.filterwarnings("ignore", category=FutureWarning, module="ase.parallel")
    try:
        code = run_on_all(
            "phases",
            False,
            _work,
            gpu_use=read_gpu_use(sys.argv[1]),
            has_script=not has_only_model(sys.argv[1]),
        )
    except QuorumError as error:
        _tell(f"error: {error}")
        code = 2
    sys.exit(code)
