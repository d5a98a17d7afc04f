"""conda-forge's LAMMPS, with its BLAS, HDF5, Open MPI and PLUMED; and the example that uses all."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import numpy as np
import pytest

import hangs
from lammps_tools import NIOBIUM
from plumed_tools import needs_kernel
from quorum_md import load_runs
from quorum_md.cli.start import write_inputs
from quorum_md.units import thermal_energy_eV

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples" / "14-ipi-lammps-plumed" / "run.sh"
DIMER = """units metal
atom_modify map yes sort 0 0
neighbor 2.0 nsq
region box block -990 1010 -990 1010 -990 1010  # the atoms stay far from its ends
create_box 1 box
create_atoms 1 single 9 10 10
create_atoms 1 single 11.7 10 10
mass 1 20
pair_style morse 9
pair_coeff 1 1 1.0 2 2.8
timestep 0.008
compute_modify thermo_temp extra/dof 0
fix pl all plumed plumedfile plumed.dat outfile plumed.log
fix 1 all nve
fix 2 all langevin 300 300 0.1 1
variable d equal sqrt((x[1]-x[2])^2+(y[1]-y[2])^2+(z[1]-z[2])^2)
thermo_style custom step temp pe f_pl v_d
thermo 1
run 60000
"""


@pytest.fixture(scope="module", params=["2025.07.22", "2024.08.29"])
def conda(request, tmp_path_factory):
    """Runs a command with conda's LAMMPS, and with this Python's other packages."""
    if not shutil.which("micromamba"):
        pytest.skip("no micromamba")
    prefix, python = tmp_path_factory.mktemp("conda") / "env", sysconfig.get_python_version()
    create = ["micromamba", "create", "-yq", "-p", prefix, "--override-channels", "-c"]
    packages = f"lammps={request.param}=cpu*openmpi*", f"python={python}", "pip"
    subprocess.run([*create, "conda-forge", *packages], check=True, capture_output=True)
    site = prefix / "lib" / f"python{python}" / "site-packages"
    own = {re.split(r"[-.]", path.name)[0] for path in site.iterdir()} | {"mpich", "__editable__"}
    for path in Path(sysconfig.get_path("purelib")).iterdir():
        if re.split(r"[-.]", path.name)[0] not in own:
            (site / path.name).symlink_to(path)
    script = (Path(sys.executable).parent / "quorum").read_text().partition("\n")[2]
    (prefix / "bin" / "quorum").write_text(f"#!{prefix}/bin/python\n{script}")
    (prefix / "bin" / "quorum").chmod(0o755)
    left_out = ("LAMMPS_", "LD_", "PLUMED_")
    given = {name: x for name, x in os.environ.items() if not name.startswith(left_out)}
    given |= {"PYTHONPATH": str(ROOT / "driver"), "OMP_NUM_THREADS": "1"}
    given |= {"XDG_CACHE_HOME": str(prefix.parent / "cache")}

    def run(folder, *words):
        command = ["micromamba", "run", "-p", prefix, *words]
        done = subprocess.run(command, cwd=folder, env=given, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    yield run
    shutil.rmtree(prefix)


@pytest.mark.slow
def test_the_plugin_serves_two_replicas_in_one_process(conda, tmp_path):
    said = conda(tmp_path, "quorum", "lammps", "build")
    assert "headers from the wheel lammps 202" in said and "10 steps give the energies" in said
    write_inputs("remd", str(tmp_path))
    text = (tmp_path / "run.toml").read_text()
    for key, value in {"n": 2, "highest_K": 610, "attempts": 4, "steps": 5}.items():
        text = re.sub(rf"(?m)^{key} = \d+", f"{key} = {value}", text)
    (tmp_path / "run.toml").write_text(text)
    conda(tmp_path, "quorum", "remd", "run.toml")
    assert len(load_runs(tmp_path / "remd" / "records.h5", every_state=True, discard=0)) == 2


@pytest.mark.slow
def test_fix_plumed_gives_the_exact_distance(conda, tmp_path):
    bias = "UNITS LENGTH=A ENERGY=eV\nd: DISTANCE ATOMS=1,2\nRESTRAINT ARG=d AT=2.7 KAPPA=2\n"
    (tmp_path / "plumed.dat").write_text(bias)
    (tmp_path / "in.dimer").write_text(DIMER)
    conda(tmp_path, "lmp", "-in", "in.dimer", "-screen", "none")
    (run,) = load_runs(tmp_path / "log.lammps", bias="f_pl")
    np.testing.assert_allclose(run.bias_eV, (run.table.column("v_d").values - 2.7) ** 2, atol=1e-6)
    r = np.linspace(2, 4, 2001)
    weights = r**2 * np.exp(-((1 - np.exp(-2 * (r - 2.8))) ** 2) / thermal_energy_eV(300))
    found = run.reweight("v_d")
    assert abs(found.mean - np.average(r, weights=weights)) < 3.5 * found.sampling_error < 0.02


@pytest.mark.slow
def test_torch_may_be_imported_after_lammps(conda, tmp_path):
    code = f"""
from lammps import lammps
lmp = lammps()
from quorum_md.lammps.external import attach
lmp.commands_string({NIOBIUM!r})
attach(lmp, "nbmotaw", "Nb")
lmp.command("run 0")
"""
    (tmp_path / "run.py").write_text(code)
    assert "Loop time" in conda(tmp_path, "python", "run.py")


def example(folder, steps):
    """The rows of the example's table, with and without the bias: mean and both errors."""
    given = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["bash", EXAMPLE, folder / "run", str(steps)]
    done = hangs.run(command, env=given, capture_output=True, text=True, timeout=1200)
    assert done.returncode == 0, done.stdout + done.stderr
    return np.array(re.findall(r"(?m)^with\D+(\S+) +(\S+) +(\S+)", done.stdout), dtype=float)


@pytest.mark.plumed
@needs_kernel
def test_i_pi_with_lammps_and_plumed_in_small(tmp_path):
    biased, free = example(tmp_path, 300)
    assert biased[0] > free[0] and free[2] > 0
    table = np.loadtxt(tmp_path / "run" / "simulation.out")
    np.testing.assert_allclose(table[:, 5], (table[:, 9] - table[:, 6] - 1.96) ** 2 / 2, atol=1e-6)


@pytest.mark.slow
@pytest.mark.plumed
@needs_kernel
def test_i_pi_with_lammps_and_plumed(tmp_path):
    """Without the bias, neighbours are half a cell apart along x, by symmetry."""
    biased, free = example(tmp_path, 6000)
    assert abs(free[0] - 1.66) < 3.5 * free[1] and biased[0] - 1.66 > 7 * biased[1]
