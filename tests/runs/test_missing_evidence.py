"""A result is not ok if evidence that could change it is missing, and is ok once it is there."""

import numpy as np
import pytest
from ase import Atoms

import quorum_md
from lammps_tools import run_lammps
from quorum_md import cli
from quorum_md.runs.conditions import is_made_of_cubes
from quorum_md.runs.ipi.settings import has_fixed_shape

ARGON = """log log.lammps
units metal
lattice {lattice}
region box block 0 3 0 {repeats} 0 {repeats}
create_box 1 box
create_atoms 1 box
mass 1 {mass}
pair_style lj/smooth/linear 5.2
pair_coeff * * 0.0104 3.4
velocity all create 20 1
timestep 0.02
{fixes}
thermo_style custom step temp pe vol press {columns}
thermo 20
{dump}
run {steps}
"""
NVT = "fix move all nve\nfix bath all langevin 20 20 0.5 2"
NPT = "fix move all nph iso 500 500 4 ptemp 20\nfix bath all langevin 20 20 0.5 2"
DUMP = "dump frames all custom 20 run.dump id type x y z"
MEMBERS = """from ase.calculators.lj import LennardJones
members = [LennardJones(sigma=3.4, epsilon=x, rc=4.5) for x in (0.0103, 0.0105)]
"""


def run_argon(folder, **changes):
    options = {"lattice": "fcc 5.3", "repeats": 2, "mass": 39.948, "fixes": NVT, "steps": 12_000}
    run_lammps(ARGON.format(**options | {"columns": "", "dump": ""} | changes), folder)
    return folder / "log.lammps"


def write_oscillators(path, deviations):
    """Write 4000 independent frames without momenta, whose members are `deviations(energies)`."""
    energies_eV = np.random.default_rng(0).gamma(30, 0.025852, 4000)
    with path.open("w") as file:
        for energy_eV, shifts_eV in zip(energies_eV, deviations(energies_eV), strict=True):
            members = " ".join(f"{energy_eV + shift:.8f}" for shift in shifts_eV)
            file.write(f"1\nvolume=9 Properties=species:S:1:pos:R:3 energy={energy_eV:.8f} ")
            file.write(f'energy_ensemble="{members}"\nH 0 0 0\n')
    return path


@pytest.mark.parametrize(
    ("deviations", "observable", "kinds"),
    [
        (lambda x: np.outer(x**0, [-0.1, 0.1]), "energy", []),
        (lambda x: np.outer(x, [-0.01, 0.01]), "heat_capacity", ["unsupported"]),
        # the members differ in stiffness, so half of their energies follows from fluctuations
        (lambda x: np.outer(x - x.mean(), [-0.03, 0.03]), "energy", ["unsupported"]),
    ],
)
def test_frames_without_momenta_give_only_what_needs_no_fluctuations(
    tmp_path, deviations, observable, kinds
):
    path = write_oscillators(tmp_path / "run.extxyz", deviations)
    runs = quorum_md.load_runs(path, temperature_K=300)
    assert list(quorum_md.average(runs, observable).reason_kinds) == kinds
    vouched = quorum_md.load_runs(path, temperature_K=300, harmless=["thermostat"])
    assert quorum_md.average(vouched, observable).verdict == "ok"


def test_frames_that_are_scored_beside_their_log_get_its_ensemble(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "members.py").write_text(MEMBERS)
    run_argon(tmp_path, dump=DUMP, steps=1000)

    def list_kinds(output, kelvin=20):
        words = ["run.dump", "--models", "members.py", "--driven-by", "mean", "--elements", "Ar"]
        assert cli.main(["score", *words, "-o", output]) == 0
        runs = quorum_md.load_runs(output, temperature_K=kelvin)
        return {*quorum_md.average(runs, "heat_capacity").reason_kinds}

    assert list_kinds("beside.extxyz").isdisjoint(["unsupported", "wrong_ensemble"])
    assert "wrong_ensemble" in list_kinds("beside.extxyz", 30)
    run_argon(
        tmp_path, dump=DUMP, steps=1000, fixes="fix 1 all nve\nfix 2 all temp/berendsen 20 20 1"
    )
    assert "unsupported" in list_kinds("berendsen.extxyz")


def test_diffusion_needs_the_input_of_its_thermostat(tmp_path):
    rng = np.random.default_rng(0)
    for step, positions_A in enumerate(np.cumsum(rng.normal(0, 0.3, (400, 16, 3)), axis=0)):
        atoms = Atoms("Ar16", positions_A, cell=[9] * 3, pbc=True)
        atoms.info = {"step": step, "energy": rng.normal(0, 0.01)}
        atoms.write(tmp_path / "run.extxyz", append=True)
    for harmless in ([], ["thermostat"]):
        runs = quorum_md.load_runs(tmp_path / "run.extxyz", temperature_K=90, harmless=harmless)
        result = quorum_md.average(runs, "diffusion:timestep_fs=100")
        assert ("disturbed_dynamics" in result.reason_kinds) == (not harmless)


def test_a_modulus_in_a_box_of_fixed_shape_needs_cubes_or_stresses(tmp_path):
    def list_kinds(**changes):
        log = run_argon(tmp_path, fixes=NPT, **changes)
        return quorum_md.average(log, "bulk_modulus").reason_kinds

    assert "strained" not in list_kinds()
    assert "strained" in list_kinds(lattice="hcp 3.75")
    # with its ideal ratio of axes, this crystal is compressed evenly
    assert "strained" not in list_kinds(lattice="hcp 3.75", columns="pxx pyy pzz")


@pytest.mark.parametrize(
    ("edges_A", "expected"),
    [
        ((3, 3, 3), True),
        ((7, 10.5, 24.5), True),
        ((6, 6, 5.8137), False),
        ((9, 6 * 3**0.5, 9), False),
    ],
)
def test_boxes_of_cubes_are_recognised(edges_A, expected):
    assert is_made_of_cubes(np.diag(edges_A)) == expected


def test_the_masses_of_a_restart_file_are_read_or_doubted(tmp_path):
    run_argon(tmp_path, mass=36.0, steps="0\nwrite_restart state.restart")
    start = ARGON.partition("lattice")[0] + "read_restart state.restart\npair_style"
    script = start + ARGON.partition("pair_style")[2]
    run_lammps(script.format(fixes=NVT, columns="", dump=DUMP, steps=2000), tmp_path)

    def average_density():
        options = {"trajectories": [tmp_path / "run.dump"], "reading": {"elements": ["Ar"]}}
        return quorum_md.average(tmp_path / "log.lammps", "density", **options)

    assert average_density().mean == pytest.approx(4 * 36.0 * 1.66053907 / 5.3**3, rel=1e-6)
    (tmp_path / "state.restart").unlink()
    assert "wrong_positions" in average_density().reason_kinds


def test_the_steps_in_which_swaps_learn_are_left_out(tmp_path):
    script = """log log.lammps
units metal
lattice bcc 3.2
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box basis 2 2
mass 1 95.95
mass 2 183.84
pair_style quorum nbmotaw
pair_coeff * * Mo W
fix mc all quorum/swap 1 4 1 3000 learn 100
thermo_style custom step pe f_mc[2]
thermo 2
run 60
run {steps}
"""
    run_lammps(script.format(steps=340), tmp_path)
    (run,) = quorum_md.load_runs(tmp_path / "log.lammps")
    assert 99 <= run.sampling.learned_at <= run.steps[0] < 200
    assert quorum_md.load_runs(tmp_path / "log.lammps", discard=0)[0].steps[0] == 0
    run_lammps(script.format(steps=20), tmp_path)
    assert "learn their chains" in " ".join(
        quorum_md.average(tmp_path / "log.lammps", "pe").reasons
    )


@pytest.mark.parametrize(("height", "expected"), [(20, False), (16.33, True)])
def test_the_shape_of_a_cell_is_read_from_the_checkpoint_that_starts_i_pi(
    tmp_path, height, expected
):
    cell = f"<cell> [10, 0, 0, 0, 10, 0, 0, 0, {height}] </cell>"
    (tmp_path / "start.restart").write_text(f"<simulation><system>{cell}</system></simulation>")
    (tmp_path / "input.xml").write_text(
        "<simulation><system><initialize><file mode='chk'> start.restart </file></initialize>"
        "<motion><dynamics mode='npt'><barostat mode='isotropic'/></dynamics></motion>"
        "</system></simulation>"
    )
    assert has_fixed_shape(tmp_path / "input.xml", "") == expected
