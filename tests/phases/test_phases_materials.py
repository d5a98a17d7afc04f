"""`quorum phases` on whole materials, against pinning and published values."""

import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from mpi4py import MPI
from scipy.integrate import trapezoid

from quorum_md.lammps import plugin
from quorum_md.lammps.stability import FREEZES
from quorum_md.phases import analyse, run
from quorum_md.phases.sampling import state_run as _state_run
from quorum_md.units import BOLTZMANN_EV_K, EV_A3_GPA

pytestmark = pytest.mark.slow
BIN = Path(sys.executable).parent
EXAMPLES = Path(__file__).parents[2] / "examples"


def copied(folder, source, *others, **changes):
    """A run file of the examples in a folder, with other values of some keys."""
    for name in others:
        shutil.copy(EXAMPLES / name, folder)
    text = (EXAMPLES / source).read_text().replace("../melting/", "")
    for key, value in {"folder": '"run"', **changes}.items():
        text = re.sub(rf"(?m)^{key} = .*", f"{key} = {value}", text)
    (folder / "phases.toml").write_text(text)
    return str(folder / "phases.toml")


def diagram_of(path):
    assert run(path, MPI.COMM_WORLD) == 0
    return analyse(path)


def test_copper_melts_as_by_pinning_with_two_ranks_in_a_job(tmp_path):
    source, script = "12-validation/phases/copper.toml", "12-validation/melting/in.cu"
    path = copied(tmp_path, source, script, script='"in.cu"\nranks_per_job = 2', error_K=10)
    subprocess.run([BIN / "mpiexec", "-n", "2", BIN / "quorum", "phases", path], check=True)
    (found,) = analyse(path).transitions
    assert found.verdict == "ok"
    # between the two sources on the page of validation, 1316 and 1325 K
    assert abs(found.mean - 1320.5) < 2.5 * np.hypot(found.sampling_error, 3)


def test_committee_of_gaas_has_both_errors_of_pinning(tmp_path):
    """Pinning gives 1929 ± 15 ± 27 K."""
    plugin.build()
    (found,) = diagram_of(copied(tmp_path, "06-gaas/phases.toml", "06-gaas/gaas.pt")).transitions
    assert abs(found.mean - 1929) < 2 * np.hypot(found.sampling_error, 15)
    assert found.model_error == pytest.approx(27, rel=0.25)
    assert (found.n_crossing, found.verdict) == (32, "ok")


def test_melting_line_of_lennard_jones_obeys_clausius_and_clapeyron(tmp_path):
    folder = "12-validation/phases"
    diagram = diagram_of(
        copied(tmp_path, f"{folder}/lj-line.toml", f"{folder}/in.lj-line", error_K=1)
    )
    kelvins, pressures, errors, slopes = np.transpose(
        [(x.mean, x.pressure_GPa, x.sampling_error, x.slope_K_GPa) for x in diagram.transitions]
    )
    unit_GPa = 119.8 * BOLTZMANN_EV_K / 3.405**3 * EV_A3_GPA
    assert abs(np.interp(2.185 * unit_GPa, pressures, kelvins) - 0.8 * 119.8) < 3 * errors.max()
    assert kelvins[-1] - kelvins[0] == pytest.approx(trapezoid(slopes, pressures), rel=0.005)
    # a run at the highest pressure alone knows nothing of the line
    (tmp_path / "alone").mkdir()
    changes = {
        "pressure_GPa": pressures[-1],
        "temperatures_K": [0.95 * kelvins[-1], 1.05 * kelvins[-1]],
    }
    changes["temperatures_K"] = [*map(float, changes["temperatures_K"])]
    path = copied(
        tmp_path / "alone", f"{folder}/lj-line.toml", f"{folder}/in.lj-line", error_K=1, **changes
    )
    alone = diagram_of(path)
    (found,) = alone.transitions
    assert abs(found.mean - kelvins[-1]) < 3 * np.hypot(found.sampling_error, errors[-1])
    crystal, melt = (
        np.interp(found.mean, *np.transpose([(x[0], y.volume_A3) for x, y in runs.states.items()]))
        for runs in alone.fitted.all_runs
    )
    slope = (melt - crystal) / EV_A3_GPA / (found.entropy_k * BOLTZMANN_EV_K)
    assert slopes[-1] == pytest.approx(slope, rel=0.06)


def test_hcp_titanium_turns_into_bcc_only_with_three_free_edges(tmp_path):
    plugin.build()
    cell = bulk("Ti", orthorhombic=True)
    cell.set_cell(cell.cell * [1, 0.985, 1], scale_atoms=True)  # no longer hexagonal
    cell.write(tmp_path / "free.xyz")
    lines = [
        '[potential]\nmodel = "hea25"\n[state]\ntemperatures_K = 700\n[run]\natoms = 128\n[phases]',
        'free = { file = "free.xyz" }',
        *(f'{x} = {{ structure = "{x}", formula = "Ti" }}' for x in ("hcp", "bcc")),
    ]
    (tmp_path / "phases.toml").write_text("\n".join(lines))
    diagram = diagram_of(str(tmp_path / "phases.toml"))
    turned = diagram.difference("bcc", "free", 700)
    assert abs(turned.mean) < 3 * turned.sampling_error
    assert turned.verdict == "doubtful" and "Im-3m" in turned.reasons[0]
    gap = diagram.difference("bcc", "hcp", 700)
    assert gap.mean > 5 * gap.sampling_error  # one that had turned would have the G of bcc


def test_a_salt_that_refreezes_in_the_box_of_its_crystal_gets_a_looser_one(tmp_path, monkeypatch):
    """Tosi–Fumi NaCl melts at 1081 K, doi:10.1063/5.0012253; the shift at 8.5 Å may cost 10 K."""
    script = (EXAMPLES / "12-validation/melting/in.nacl").read_text()
    (tmp_path / "in.nacl").write_text(script.replace("tail yes", "shift yes"))
    lines = [
        '[potential]\nscript = "in.nacl"\nelements = ["Na", "Cl"]\natom_style = "charge"',
        "[state]\ntemperatures_K = [1000, 1160]\n[goal]\nerror_K = 25\n[phases]",
        'crystal = { structure = "rocksalt", formula = "NaCl" }\nmelt = { melt = "NaCl" }',
    ]
    (tmp_path / "phases.toml").write_text("\n".join(lines))
    attempt, scales = _state_run.attempt, []

    def frozen_unless_loose(context, state, number, n_steps, start, scale=1.0, **options):
        if context.store.phase.is_melt and start is None:
            scales.append(scale)
            if scale == 1:  # whether it does is a matter of chance
                return {"change": FREEZES, "steps": 0, "outside": ""}
        return attempt(context, state, number, n_steps, start, scale, **options)

    monkeypatch.setattr(_state_run, "attempt", frozen_unless_loose)
    (found,) = diagram_of(str(tmp_path / "phases.toml")).transitions
    assert scales == [1.0, _state_run.LOOSER]
    assert abs(found.mean - 1081) < 3 * np.hypot(found.sampling_error, 10) < 90


@pytest.mark.parametrize(("change", "outside"), [("", ""), (FREEZES, "too near")])
def test_a_melt_that_extrapolates_starts_again_in_a_looser_box(change, outside, monkeypatch):
    """Heated in the box of its crystal, a committee of NaCl forms Cl₂, which outlasts the run."""
    blocks = {
        1.0: {"change": "", "outside": "too near", "steps": 1},
        _state_run.LOOSER: {"change": change, "outside": "", "steps": 2},
    }
    monkeypatch.setattr(_state_run, "attempt", lambda *given, **_: blocks[(*given, 1.0)[5]])
    phase = SimpleNamespace(is_melt=True, is_ordered=False, freedom="volume", molecule=None)
    context = SimpleNamespace(store=SimpleNamespace(phase=phase))
    block = _state_run.run_state(context, None, 0, 1, None)
    assert block == {"change": "", "outside": outside, "steps": 3}
