"""`quorum pin run` with i-PI and a committee: bulk phases, half a melt, pinned."""

import numpy as np
import pytest

from lammps_tools import ODD_NAME
from pin_tools import EPSILON_EV, SIGMA_A, pin, read, write_run
from quorum_md.errors import QuorumWarning
from quorum_md.pinning.jobs import read_job
from quorum_md.pinning.prepare import prepare_input

NAMES = ("solid-0100.0K", "liquid-0100.0K", "pinned-0100.0K-0")


@pytest.fixture(scope="module", params=["model", "script"])
def folder(request, tmp_path_factory):
    from toy_models import LennardJones, export

    folder = tmp_path_factory.mktemp("ipi") / (ODD_NAME + "<,}")
    folder.mkdir()
    module = LennardJones(SIGMA_A, EPSILON_EV, 2.5 * SIGMA_A, [0.985, 1.015])
    export(module, folder / "ar.pt", [18], 2.5 * SIGMA_A)
    potential = {"engine": "i-pi", "model": "ar.pt", "script": None, "timestep_fs": 10.0}
    if request.param == "script":
        style = f"0.5 lj/cut {2.5 * SIGMA_A}"
        lines = [f"pair_style hybrid/scaled {style} {style}"]
        for k, factor in enumerate((0.985, 1.015), 1):
            lines.append(f"pair_coeff 1 1 lj/cut {k} {factor * EPSILON_EV} {SIGMA_A}")
        (folder / "in.members").write_text("\n".join(lines))
        potential |= {"model": None, "script": "in.members"}
    run = {
        "production_steps": 200, "equilibration_steps": 60, "bulk_steps": 160,
        "bulk_equilibration_steps": 100, "melt_steps": 80, "melt_K": 500.0,
        "interval_steps": 10, "block_steps": 80, "attempts": 1, "thermostat_steps": 20,
    }  # fmt: skip
    state = {"temperatures_K": [100.0]}
    write_run(folder, potential=potential, run=run, state=state, box={"repeats": [3, 3, 5]})
    return folder


@pytest.mark.slow
def test_a_run_with_i_pi(folder):
    """All jobs, with the members of each row."""
    pin(folder, "run", "run.toml")
    assert pin(folder, "run", "run.toml", "--list").count(" done ") == 3
    solid, liquid, pinned = (read_job(folder / "pin" / name) for name in NAMES)
    for job in (solid, liquid, pinned):
        assert job.n_members == 2 and job.interval_fs == 100.0
        np.testing.assert_allclose(job.members_eV.mean(axis=1), job["potential_eV"], rtol=1e-6)
    assert np.ptp(pinned["lx_A"]) == 0 < np.ptp(pinned["lz_A"])
    assert np.ptp(solid["lx_A"]) > 0
    np.testing.assert_allclose(solid["lz_A"] / solid["lx_A"], 5 / 3, rtol=1e-6)
    assert solid["q"].mean() > 2 * liquid["q"].mean()
    assert abs(pinned["q"][10:].mean() - pinned.center) < 0.2 * pinned.center


def test_a_script_that_is_not_used_does_not_hide_another_model(tmp_path):
    potential = {"engine": "i-pi", "model": "ar.pt", "timestep_fs": 10.0}
    digests = []
    for content in (b"first", b"second"):
        (tmp_path / "ar.pt").write_bytes(content)
        with pytest.warns(QuorumWarning, match="script: is not used"):
            digests.append(prepare_input(read(tmp_path, potential=potential)).fixed)
    assert digests[0] != digests[1]
