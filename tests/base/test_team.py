"""Tasks that the first rank shares out come back in their order, with errors and warnings."""

import json
import sys
from pathlib import Path

import forked
from quorum_md.base.programs import environment


def test_three_ranks_share_tasks(tmp_path):
    program = Path(__file__).with_name("team_ranks.py")
    words = [Path(sys.executable).with_name("mpiexec"), "-n", "3", sys.executable, program]
    forked.run(words, cwd=tmp_path, env=environment(), check=True)
    for rank in range(3):
        seen = json.loads((tmp_path / f"{rank}.json").read_text())
        assert seen["results"] == [[[1, 2], [25, 0], [4, 2], [9, 1]], []]
        assert seen["warnings"] == ([] if rank else ["all tasks warn"])
        assert seen["error"] == "QuorumError('got -2')"
        assert seen["late"] == "OutOfTime()"
