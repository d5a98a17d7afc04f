"""`ranks = "auto"` in the jobs and steps of a real Slurm, with the MPI of this environment."""

import shlex
from pathlib import Path

import pytest

from quorum_md.base.cores import count_physical_cores, list_quotas
from quorum_md.base.programs import environment
from slurm_tools import exit_code, submit

POTENTIAL = "pair_style lj/cut 5.5\npair_coeff * * 0.0103 3.405\npair_modify shift yes\n"
RUN_FILE = """[potential]
script = "in.potential"
[state]
temperatures_K = [20]
[phases]
fcc = { structure = "fcc", formula = "Ar" }
[run]
atoms = 32
ranks = "auto"
"""
PHASES = "quorum phases phases.toml"
FUNCTION = shlex.join(["python", "-c", "import quorum_md; quorum_md.phase_diagram('phases.toml')"])
JOBS = {
    "tasks": ("-n2", PHASES),
    "cores": ("-c2", PHASES),
    "step": ("-c2", f"srun -c2 {PHASES}"),
    "pmi2": ("-c2", f"srun -c2 --mpi=pmi2 {PHASES}"),
    "terminal": ("-c2", f"script -qec 'srun -c2 --pty {PHASES}' /dev/null"),
    "notebook": ("-c2", f"srun -c2 {FUNCTION}"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", JOBS)
def test_auto_takes_both_cores_of_a_job(slurm, tmp_path, name):
    if min([count_physical_cores(Path("/")), *list_quotas(Path("/"))]) < 2:
        pytest.skip("one core")
    (tmp_path / "in.potential").write_text(POTENTIAL)
    (tmp_path / "phases.toml").write_text(RUN_FILE)
    request, command = JOBS[name]
    variables = environment() | {"QUORUM_CORES": "", "OMP_NUM_THREADS": "1"}
    code = exit_code(submit(tmp_path, request, "-o", "said", "--wrap", command, env=variables))
    said = (tmp_path / "said").read_text()
    assert code == "0:0" and "starting 2 MPI ranks" in said, said
