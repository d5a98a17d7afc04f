"""Runs of a crystal by both engines: their averages, their parts, and where they are halted."""

import re
from contextlib import nullcontext
from dataclasses import make_dataclass, replace

import numpy as np
import pytest
from ase.build import bulk

from alarm_tools import range_of, with_range
from quorum_md.errors import QuorumError
from quorum_md.lammps import plugin
from quorum_md.learning.averages.input import Dynamics
from quorum_md.learning.averages.runs.averaged import ENGINES, Left, Setup
from quorum_md.learning.common.committee import Conditions
from quorum_md.models.load import find_model
from quorum_md.runs.departures import Departure
from quorum_md.runs.ipi.files import read_ipi_input

CUBE = bulk("Mo", a=3.17, cubic=True) * 3
Frames = make_dataclass("Frames", ["steps", "departures"])


def run_of(engine, folder, crystal=CUBE, spread_eV=1.0, pressure_GPa=5.0, name="volume"):
    plugin.build()
    state = Conditions(900.0, pressure_GPa, spread_eV, 32)
    model = find_model("nbmotaw")
    return ENGINES[engine](folder / engine, model, crystal, state, Dynamics(timestep_fs=4), name)


@pytest.mark.slow
def test_both_engines_give_the_same_average(tmp_path):
    """5 GPa take 16 Å³. The lattice parameter is from the trajectories of both parts."""
    volumes = []
    for engine in ENGINES:
        run = run_of(engine, tmp_path)
        run.go_on(1000)
        run.go_on(1000)
        assert run.n_parts == 2 and not run.has_left
        volumes.append(volume := run.value())
        lattice = run_of(engine, tmp_path, name="lattice_parameter:bcc").value()
        assert abs(lattice.mean - (volume.mean / 27) ** (1 / 3)) < 3 * lattice.sampling_error
        assert (volume.unit, lattice.unit, len(volume.members)) == ("Å³", "Å", 32)
    lammps, ipi = volumes
    assert abs(lammps.mean - ipi.mean) < 3 * np.hypot(lammps.sampling_error, ipi.sampling_error) < 5


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("cause", [{"spread_eV": 1e-6}, {"pressure_GPa": 200.0}])
def test_a_run_is_halted_where_the_committee_knows_nothing(tmp_path, engine, cause):
    run = run_of(engine, tmp_path, **cause)
    run.go_on(10**7)
    assert run.has_left and not run.n_parts and run.value().is_unknown


def test_a_run_that_raises_the_alarm_has_left(tmp_path):
    """The data of this model are a cold crystal; the loop's own limits would let the run pass."""
    plugin.build()
    model = with_range("nbmotaw", tmp_path / "cold.pt", range_of("nbmotaw", [CUBE]).text())
    state = Conditions(2000.0, 0.0, 1.0, 32)
    run = ENGINES["lammps"](tmp_path / "run", model, CUBE, state, Dynamics(timestep_fs=4), "volume")
    run.go_on(1000)
    assert run.n_parts == 1 and run.value().is_unknown and run.has_left


@pytest.mark.parametrize("end_step, has_left", [(700, False), (900, True)])
def test_only_a_lasting_alarm_counts(tmp_path, monkeypatch, end_step, has_left):
    frames = Frames(np.arange(0, 1000, 10), (Departure(500, end_step, "atom 1 (Mo)"),))
    monkeypatch.setattr(ENGINES["lammps"], "_read", lambda _: [frames])
    state, model = Conditions(900.0, 0.0, 1.0, 32), find_model("nbmotaw")
    run = ENGINES["lammps"](tmp_path, model, CUBE, state, Dynamics(), "volume")
    with pytest.raises(Left) if has_left else nullcontext():
        assert not run.usable()[0].departures
    assert run.has_left == has_left


def test_a_melt_that_has_frozen_has_no_average(tmp_path):
    run = replace(run_of("lammps", tmp_path), _setup=Setup(is_melt=True))
    run.go_on(1000)
    for _ in ("from its frames", "from its mark"):
        assert run.value().reason_kinds[0] == "does_not_flow" and run.has_left


def test_a_crystal_that_turns_into_another_has_no_average(tmp_path):
    """Molybdenum goes from fcc to bcc along Bain's path, and no atom leaves its site."""
    fcc = bulk("Mo", "fcc", a=4.0, cubic=True) * 2
    run = replace(run_of("lammps", tmp_path, fcc), _setup=Setup("aniso"))
    run.go_on(2000)
    assert run.value().reason_kinds[0] == "transforms" and run.value().is_unknown
    assert replace(run, _setup=Setup("iso"))._shape == "aniso"


@pytest.mark.slow
def test_both_engines_swap_to_the_same_order(tmp_path):
    """MoTa orders from a random start, and goes on with its chain in the second part."""
    crystal, found = bulk("Mo", a=3.23, cubic=True) * 2, []
    crystal.symbols[np.random.default_rng(0).permutation(16)[:8]] = "Ta"
    for engine in ENGINES:
        run = run_of(engine, tmp_path, crystal, pressure_GPa=0.0)
        state = replace(run.conditions, temperature_K=1200.0)
        run = replace(run, conditions=state, _setup=Setup("iso", ("Mo", "Ta")))
        run.go_on(3000)
        run.go_on(3000)
        values = run.values("short_range_order:bcc,shells=1", "order")
        found += [value for value in values if "Mo-Ta" in value.origin.name]
    lammps, ipi = found
    error = np.hypot(lammps.sampling_error, ipi.sampling_error)
    assert abs(lammps.mean - ipi.mean) < 3 * error < -1 / 15 - lammps.mean


@pytest.mark.slow
@pytest.mark.parametrize("angle", [90, 88])
def test_i_pi_lets_other_cells_change_their_shape(tmp_path, angle):
    """A cube that was stretched, or sheared as well, is a cube again."""
    crystal = CUBE.copy()
    crystal.set_cell([9.3, 9.5, 9.7, 90, 90, angle], scale_atoms=True)
    run = run_of("i-pi", tmp_path, crystal)
    run.go_on(1000)
    lines = run.parts[0].with_suffix(".pos_0.xyz").read_text().splitlines()
    cells = np.array([line.split()[2:8] for line in lines if "CELL" in line], float)[5:]
    assert np.ptp(cells[:, :3].mean(axis=0)) < 0.1 and abs(cells[:, 5].mean() - 90) < 0.7
    assert (np.ptp(cells[:, 5]) < 1e-6) == (angle == 90)


def inputs_of(folder, monkeypatch, crystal, dynamics, name):
    """The files with which LAMMPS and i-PI would be started."""

    def refuse(*_, **__):
        raise NotImplementedError

    monkeypatch.setattr("quorum_md.lammps.process.start_ranks", refuse)
    monkeypatch.setattr("quorum_md.lammps.process._server_for", refuse)
    state, model = Conditions(900.0, 0.0, 1.0, 32), find_model("nbmotaw")
    for engine, kind in ENGINES.items():
        with pytest.raises(NotImplementedError):
            kind(folder / engine, model, crystal, state, dynamics, name).go_on(100)
    (script,), (xml,) = folder.glob("lammps/*.in"), folder.glob("i-pi/*.xml")
    return script, xml


@pytest.mark.parametrize(
    ("formula", "times_fs"),
    [("Mo2", [100, 500, 40]), ("MoH", [100, 500, 40]), ("H2", [25, 130, 10])],
)
def test_the_times_of_a_run_follow_its_heaviest_element(tmp_path, monkeypatch, formula, times_fs):
    crystal = bulk("Mo", cubic=True)
    crystal.symbols = formula
    script, xml = inputs_of(tmp_path, monkeypatch, crystal, Dynamics(timestep_fs=0.5), "volume")
    words = script.read_text().split()
    thermostat_ps, barostat_ps = (float(words[words.index(x) + 3]) for x in ("langevin", "iso"))
    frame_fs = 0.5 * int(words[words.index("positions") + 3])
    assert [1e3 * thermostat_ps, 1e3 * barostat_ps, frame_fs] == pytest.approx(times_fs)
    taus_fs = [float(x) for x in re.findall(r"(\S+) </tau>", xml.read_text())]
    assert taus_fs == pytest.approx(times_fs[0] * np.array([1, 2, 2]), rel=0.01)


@pytest.mark.parametrize(("name", "damps"), [("diffusion:Mo", False), ("volume", True)])
def test_observables_of_motion_have_a_global_thermostat(tmp_path, monkeypatch, name, damps):
    """Friction on each atom would make them invalid in every round."""
    script, xml = inputs_of(tmp_path, monkeypatch, CUBE, Dynamics(), name)
    assert ("all langevin 900" if damps else "all temp/csvr 900") in script.read_text()
    assert read_ipi_input(xml).systems[0].damped == damps


@pytest.mark.parametrize(
    "said, code, fails_at_once, has_left",
    [
        ("ERROR on proc 0: Too many neighbor bins", 1, False, True),
        ("Segmentation fault", 139, False, True),
        ("ERROR: Unrecognized pair style", 1, True, False),
        ("ERROR: Error while writing dump", 1, False, False),
        ("", 137, False, False),
    ],
)
def test_a_run_that_fails_only_with_steps_has_exploded(
    tmp_path, monkeypatch, said, code, fails_at_once, has_left
):
    passes = "false" if fails_at_once else "grep -q '^run  *0' $2"
    (tmp_path / "lmp").write_text(f"#!/bin/sh\n{passes} && exit\necho {said}\nexit {code}\n")
    (tmp_path / "lmp").chmod(0o755)
    monkeypatch.setattr("quorum_md.base.programs.search_path", lambda: f"{tmp_path}:/usr/bin:/bin")
    run = run_of("lammps", tmp_path)
    with nullcontext() if has_left else pytest.raises(QuorumError, match="LAMMPS failed"):
        run.go_on(1000)
    assert run.has_left == has_left and not run.n_parts
