"""Runs whose goal chooses their temperatures and lengths, with made-up jobs and with LAMMPS."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from regular_melt_data import Melt, bulk_melt, pinned_melt
from two_phase_data import write

import lammps
from pin_tools import KELVIN, LJ, PRESSURE_GPA, pin
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.pinning import analyse
from quorum_md.pinning.goal import advance
from quorum_md.pinning.input import read_pin
from quorum_md.pinning.jobs import planned_jobs
from quorum_md.pinning.links import BulkLink
from quorum_md.pinning.plan import MeltPlan, Plan

COMPOUND = """[phases]
crystal = { structure = "zincblende", formula = "GaAs" }
[potential]
script = "in.p"
elements = ["Ga", "As"]
"""


def write_input(folder, text, script=LJ):
    (folder / "in.p").write_text(script)
    (folder / "pin.toml").write_text(text)
    return str(folder / "pin.toml")


def run_made_up(file, melt, first_K, frozen=None):
    """Do the jobs of a goal by their exact distributions; the melt `frozen` is a crystal."""
    file.folder.mkdir()
    plan = Plan([MeltPlan(None, (first_K,), (file.settings.run.production_steps,))])
    has_more = True
    while has_more:
        plan.write(file.folder)
        for job in planned_jobs(file):
            x, kelvin, n = job.fraction or 0.5, job.temperature_K, job.steps // 5
            if job.kind == "pinned" and x == frozen:
                continue
            if job.kind == "pinned":
                made = pinned_melt(melt, x, kelvin, 0, n, job.number)
                made = replace(made, side=(-1) ** job.number)
            else:
                made = bulk_melt(melt, None if job.kind == "solid" else x, kelvin, 0, n)
            if job.kind == "liquid" and x == frozen:
                q = bulk_melt(melt, None, kelvin, 1, n)["q"]
                made = replace(made, columns=made.columns | {"q": q})
            shutil.rmtree(file.folder / job.name, ignore_errors=True)
            write(replace(made, folder=job.name, liquid_fraction=job.fraction), file.folder)
        has_more = advance(plan, file.settings, analyse(file.folder))
    plan.write(file.folder)
    return plan


def test_every_melt_reaches_the_goal_from_its_neighbour(tmp_path, monkeypatch):
    monkeypatch.setattr("quorum_md.pinning.melting._ENTROPY_OF_METALS_KB", np.inf)
    text = f"{COMPOUND}[liquid]\nfractions = [0.2, 0.35, 0.7]\n[goal]\nerror_K = 4.5\n"
    file, melt = read_pin(write_input(tmp_path, text)), Melt(omega=-0.1)
    plan = run_made_up(file, melt, 1800.0)
    assert [x.fraction for x in plan.melts] == [None, 0.35, 0.7, 0.2]
    assert all(len(x.temperatures_K) <= 3 and not x.ending for x in plan.melts)
    assert max(x.steps[-1] for x in plan.melts) > file.settings.run.production_steps
    for branch in analyse(file.folder).branches:
        found = branch.melting
        noise_K = (found.sampling_error**2 - branch.size_error_K**2) ** 0.5
        assert abs(found.mean - melt.root(branch.melt_fraction)) < 3.5 * noise_K
        assert found.verdict == "ok" and found.sampling_error <= 4.5


def test_a_melt_without_a_result_is_in_every_output(tmp_path, capsys):
    text = f"{COMPOUND}[liquid]\nfractions = [0.35, 0.7]\n[state]\nat_most = 2\n"
    path = write_input(tmp_path, text)
    run_made_up(read_pin(path), Melt(omega=0.0), 1500.0, frozen=0.7)
    outputs = ["--json", str(tmp_path / "a.json"), "--plot", str(tmp_path / "a.svg")]
    assert main(["pin", "analyse", str(tmp_path / "pin"), *outputs]) == 0
    out = " ".join(capsys.readouterr().out.split())
    assert all(words in out for words in ("melt: 0.700", "is crystalline", "raise at_most"))
    last = json.loads((tmp_path / "a.json").read_text())["branches"][-1]
    assert last["liquid_fraction"] == 0.7 and "no pinned run" in last["no_melting_point"]
    assert "melt without a result" in (tmp_path / "a.svg").read_text()


@pytest.mark.parametrize(
    ("more", "words"),
    [
        ("[state]\ntemperatures_K = [900]\n[goal]\nerror_K = 5", "leaves nothing to .goal."),
        ("[state]\ntemperatures_K = [900]", "production_steps: this key is missing"),
        ("[liquid]\nfractions = [0.3]\ntemperatures_K = [[900]]", "needs those of the crystal"),
        ('[search]\nformula = "GaAs"', "both of .phases. and .search."),
        ("[goal]\nerror_K = -1", "error_K: got -1"),
        ('surrogate = true\nengine = "i-pi"', "surrogate: runs in LAMMPS"),
    ],
)
def test_keys_that_clash_are_refused(tmp_path, more, words):
    with pytest.raises(QuorumError, match=words):
        read_pin(write_input(tmp_path, f"{COMPOUND}{more}\n"))


ARGON = f"""[search]
formula = "Ar"
[potential]
script = "in.p"
elements = ["Ar"]
[state]
pressure_GPa = {PRESSURE_GPA}
[run]
atoms = 600
[goal]
error_K = 1.5
"""


@pytest.mark.slow
def test_argon_from_its_formula_alone(tmp_path):
    """Pedersen, doi:10.1063/1.4818747, has T* = 0.800."""
    write_input(tmp_path, ARGON)
    assert "the goal chooses them" in pin(tmp_path, "run", "pin.toml", "--check")
    assert not (tmp_path / "pin").exists()
    assert "beginning at" in pin(tmp_path, "run", "pin.toml", ranks=2, timeout_s=900)
    found = analyse(tmp_path / "pin").melting
    assert found.verdict == "ok" and found.sampling_error <= 1.5
    assert abs(found.mean - 0.800 * KELVIN) < 3 * found.sampling_error
    assert " steps" not in pin(tmp_path, "run", "pin.toml")


@pytest.mark.slow
def test_a_surrogate_pins_for_an_eam(tmp_path):
    """`quorum phases` gives this copper 1278 ± 6 K."""
    potential = Path(lammps.__file__).with_name("share") / "lammps/potentials/Cu_u3.eam"
    text = """[phases]
fcc = { structure = "fcc", formula = "Cu" }
[potential]
script = "in.p"
elements = ["Cu"]
surrogate = true
[run]
atoms = 500
[goal]
error_K = 40
"""
    write_input(tmp_path, text, f"pair_style eam\npair_coeff * * {potential}\ntimestep 0.005\n")
    pin(tmp_path, "run", "pin.toml", timeout_s=1500)
    report = analyse(tmp_path / "pin")
    found = report.melting
    assert found.verdict == "ok" and not report.n_members and 0 < report.n_evaluations < 3000
    assert abs(found.mean - 1278) < 3 * np.hypot(found.sampling_error, 6)
    before_eV = report.branches[0].used[0].delta_mu_eV
    for path in (tmp_path / "pin").glob("solid-*/link.json"):
        link = BulkLink.read(path.parent)
        replace(link, free_energy_eV=link.free_energy_eV + 0.001).write(path.parent)
    after = analyse(tmp_path / "pin").branches[0].used[0]
    assert after.delta_mu_eV == pytest.approx(before_eV + 0.001)
    for path in (tmp_path / "pin").glob("liquid-*/link.json"):
        path.unlink()
    assert analyse(tmp_path / "pin").melting.verdict == "invalid"
