"""Real runs of small crystals at constant pressure: what their volumes say of the barostat."""

import re
from pathlib import Path

import numpy as np
import pytest

import lammps
from lammps_tools import run_lammps
from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.runs.ensemble_checks import heat_ratio, work_ratio
from quorum_md.runs.lammps import load_run

INPUTS = Path(__file__).parents[2] / "inputs" / "lammps"
POTENTIALS = Path(lammps.__file__).parent / "share" / "lammps" / "potentials"
START = f"""
log log.lammps
variable temperature index 300
variable pressure index 0
variable seed index 7
units metal
lattice diamond 5.44
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 28.0855
pair_style sw
pair_coeff * * {POTENTIALS}/Si.sw Si
timestep 0.002
velocity all create $(2*v_temperature) ${{seed}} mom yes
"""
RUN = """
thermo_style custom step temp pe vol press
thermo_modify norm no format float %.15g
thermo 20
run 20000
"""
LANGEVIN = "fix bath all langevin 300 300 0.1 7 zero yes\n"


def silicon(folder, fixes, **options):
    run_lammps(START + fixes + RUN, folder)
    return load_run(folder / "log.lammps", discard="auto", **options)


def test_the_template_does_not_ring(tmp_path):
    """Volumes, energies and the variance of the volume are known after 40 ps of 64 stiff atoms."""
    text = (INPUTS / "in.npt").read_text()
    fixes = re.findall(r"^fix .*\$\{temperature\}.*$", text, re.MULTILINE)
    run = silicon(tmp_path, "\n".join(fixes))
    volume, energy = run.observable("vol").values, run.energies_eV[:, 0]
    assert len(fixes) == 2 and not run.doubts
    assert work_ratio(run)[0] == pytest.approx(1, abs=0.1)
    assert heat_ratio(run)[0] == pytest.approx(1, abs=0.3)
    # with `fix npt` the variance of the volume is known from 40 to 130 values
    for series, least in ((volume, 1000), (energy, 100), ((volume - volume.mean()) ** 2, 160)):
        assert series.var() / variance_of_mean(series) > least
    assert run.reweight("vol").verdict == run.reweight("pe").verdict == "ok"


@pytest.mark.slow
@pytest.mark.parametrize(
    "fixes",
    [
        "fix move all nph iso 0 0 0.5\n",  # at the temperature of the start
        "fix move all nve\nfix press all press/langevin iso 0 0 0.5 temp 300 300 7\n",
    ],
)
def test_wrong_barostats_are_doubted(tmp_path, fixes):
    run = silicon(tmp_path, fixes + LANGEVIN)
    reasons = {x.kind.value: x.fact for x in run.reweight("vol").reason_details}
    assert "the barostat samples another ensemble" in reasons.pop("wrong_ensemble")
    assert [*reasons] == ["unsupported"] * ("press/langevin" in fixes)  # by the release of LAMMPS
    assert run.reweight("vol").verdict == "doubtful"
    assert np.isfinite(run.reweight("pe").mean)


@pytest.mark.slow
def test_a_barostat_keeps_the_temperature_of_its_start(tmp_path):
    """Averages leave out the run in which it started."""
    equilibration = "thermo_style custom step temp pe vol press\nthermo 20\nrun 3000\n"
    first = "fix move all nph iso 0 0 0.5\n" + LANGEVIN + equilibration
    run = silicon(tmp_path, first, runs=[2])
    assert run.steps[0] >= 3000
    assert run.doubts[0].kind == "wrong_ensemble"
    again = "unfix move\nfix move all nph iso 0 0 0.5\n"
    assert not silicon(tmp_path, first + again, runs=[2]).doubts
