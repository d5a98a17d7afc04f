"""The time that `quorum phases` spends between the jobs of a binary, beside that of its dynamics.

The materials are simulated. Planning includes all files and the interim results.
"""

import sys
import tempfile
from functools import partial
from pathlib import Path

if __name__ == "__main__":  # in place of this folder, whose lammps.py would hide LAMMPS
    sys.path[0] = str(Path(__file__).resolve().parents[1])

from quorum_md.phases.output.report import write_results
from simulated.material import make_material
from simulated.runner import SimulatedRunner, do_without_frames, write_run_file

if __name__ == "__main__":
    print("system  planning / s  dynamics of an EAM / s  ratio")
    for number in range(6):
        runner = SimulatedRunner(make_material(number))
        with tempfile.TemporaryDirectory() as folder, do_without_frames():
            path = write_run_file(runner.material, Path(folder))
            runner.run(path, after_pass=partial(write_results, is_running=True))
        ratio = runner.planning_s / runner.dynamics_s
        print(f"{number:6} {runner.planning_s:13.1f} {runner.dynamics_s:23.0f} {ratio:6.3f}")
