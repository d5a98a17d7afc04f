"""An observable whose conditions a run breaks is not ok."""

from dataclasses import replace

import ase.io
import numpy as np
import pytest
from ase import Atoms

from quorum_md import average, load_runs
from quorum_md.base.files import sha256_of
from quorum_md.models.load import find_model
from quorum_md.runs.assembly import assemble
from quorum_md.runs.conditions import Trait, broken_conditions
from quorum_md.runs.records import read_records, write_records
from quorum_md.units import EV_DA, thermal_energy_eV

N_ATOMS, EPSILON = 32, "dielectric_constant:c_M"


def run_of(folder, commands="", n=400, stride=10, drifts=False, volume_A3=8000):
    rng = np.random.default_rng(0)
    dipoles = 3 * rng.normal(size=(n, 3))
    dipoles = 2 * dipoles.cumsum(axis=0) if drifts else dipoles
    rows = np.column_stack(
        [stride * np.arange(n), rng.normal(size=n), np.full(n, volume_A3), dipoles]
    )
    head = "LAMMPS (22 Jul 2025)\nunits real\ntimestep 0.5\ncompute M all dipole\n"
    head += (
        f"fix 1 all nvt temp 300 300 1\n{commands}\nrun 1\nStep PotEng Volume c_M[1] c_M[2] c_M[3]"
    )
    end = f"Loop time of 1 on 1 procs for {stride * (n - 1)} steps with {N_ATOMS} atoms"
    np.savetxt(folder / "log", rows, "%.12g", " ", "\n", head, end, "")
    return load_runs(folder / "log", discard=0)[0]


def kinds(run, name, **options):
    return average(run, name, **options).reason_kinds


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ("boundary p p p", []),
        ("boundary p p f", ["wrong_boundary"]),
        ("pair_style lj/cut/coul/cut 9", ["wrong_boundary"]),
        ("pair_style lj/charmm/coul/long 8 9", []),
        ("pair_style lj/cut/tip4p/long 1 2 1 1 0.15 9", ["wrong_positions"]),
        ("pair_style tip4p/long 1 2 1 1 0.15 9\ncompute M all dipole/tip4p", []),
    ],
)
def test_the_dielectric_constant_of_a_log_and_of_its_record(tmp_path, commands, expected):
    write_records(tmp_path / "r.h5", [run := run_of(tmp_path, commands)])
    assert kinds(run, EPSILON) == kinds(read_records(tmp_path / "r.h5"), EPSILON) == expected
    assert not kinds(run, "pe")


def test_a_record_keeps_the_doubts_on_its_run(tmp_path):
    baths = "fix a A langevin 300 300 9 7\nfix b B langevin 300 300 9 7"  # with one seed
    write_records(tmp_path / "r.h5", [run_of(tmp_path, baths)])
    assert kinds(read_records(tmp_path / "r.h5"), "pe") == ["wrong_ensemble"]


def test_a_conductor_is_not_told_to_run_longer(tmp_path):
    run = run_of(tmp_path, drifts=True)
    assert kinds(run, EPSILON) == ["conductor"] and not kinds(run, "pe")


@pytest.mark.parametrize(("per_atom_A3", "expected"), [(11, []), (300, ["outside_data"])])
def test_the_shipped_water_is_not_for_vapour(tmp_path, per_atom_A3, expected):
    run = run_of(tmp_path, volume_A3=per_atom_A3 * N_ATOMS)
    table = replace(run.table, models={sha256_of(find_model("water")): "water.pt"})
    assert kinds(assemble(replace(run, table=table), 0), "pe") == expected


def molecules(path, steps):
    """Thermal OH bonds with a period of 9 fs."""
    rng, omega_fs, frames = np.random.default_rng(0), 2 * np.pi / 9, []
    amplitude_A = np.sqrt(2 * thermal_energy_eV(300) * EV_DA / 0.948) / (1e3 * omega_fs)
    sites = 5.0 * np.array([*np.ndindex(4, 4, 1)])
    phases = rng.uniform(0, 2 * np.pi, len(sites))
    for step in steps:
        bonds = np.outer(1 + amplitude_A * np.cos(omega_fs * 0.5 * step + phases), [1, 0, 0])
        places, charges = np.vstack([sites, sites + bonds]), [-1] * 16 + [1] * 16
        options = {"cell": [20] * 3, "pbc": True, "charges": charges, "info": {"step": step}}
        frames.append(Atoms("O16H16", places, **options))
    ase.io.write(path, frames)
    return path


@pytest.mark.parametrize(("stride", "is_aliased"), [(4, False), (6, False), (12, True), (20, True)])
def test_a_spectrum_needs_two_frames_in_a_period_and_no_rows(tmp_path, stride, is_aliased):
    path = molecules(tmp_path / "run.extxyz", range(0, 681 * stride, stride))
    run = run_of(tmp_path, n=8, stride=100 * stride)
    result = average(run, "vibrations", trajectories=path)
    assert result.n_frames == 40
    assert (
        any("about 9 fs" in str(x) for x in result.reason_details if x.kind == "rare_frames")
        == is_aliased
    )
    if not is_aliased:
        assert "rare_frames" not in result.reason_kinds
        committee = replace(run, energies_eV=run.energies_eV + [-0.1, 0.1])
        assert "no_reweighting" in kinds(committee, "vibrations", trajectories=path)


def test_the_density_needs_all_atoms(tmp_path):
    run, path = run_of(tmp_path, n=60), molecules(tmp_path / "run.extxyz", range(0, 600, 10))
    assert not kinds(run, "density", trajectories=path)
    of_part = kinds(replace(run, n_atoms=64), "density", trajectories=path)
    assert of_part == ["wrong_positions", "short_run"]  # nor does it show how all atoms move


@pytest.mark.parametrize(("filled", "expected"), [(1, []), (0.8, []), (0.5, ["wrong_boundary"])])
def test_a_periodic_slab_has_no_dielectric_constant(tmp_path, filled, expected):
    places_A = 20 * np.random.default_rng(0).random((300, 3)) * [1, filled, 1]
    places_A[0, 1] = 15  # vapour
    frames = [Atoms("O300", places_A, cell=[20] * 3, pbc=True, info={"step": k}) for k in (0, 10)]
    ase.io.write(path := tmp_path / "run.extxyz", frames)
    assert kinds(replace(run_of(tmp_path), n_atoms=300), EPSILON, trajectories=path) == expected


def test_beads_and_centroids(tmp_path):
    run = replace(run_of(tmp_path, n=60), n_beads=2)
    bead = molecules(tmp_path / "bead.extxyz", range(0, 600, 10))
    with (centroid := tmp_path / "run.xc.xyz").open("w") as file:
        for atoms in ase.io.read(bead, ":"):
            file.write(f"32\n# CELL(abcABC): 20 20 20 90 90 90 Step: {atoms.info['step']} Bead: 0 ")
            file.write("x_centroid{angstrom} cell{angstrom}\n")
            file.writelines(f"{x.symbol} {x.x} {x.y} {x.z}\n" for x in atoms)
    for name, files, is_wrong in [
        ("dielectric_constant:charges", [bead], True),
        ("dielectric_constant:charges", [bead, bead], False),
        ("rdf", [bead], False),
        ("rdf", [centroid], True),
    ]:
        assert ("wrong_positions" in kinds(run, name, trajectories=[files])) == is_wrong


@pytest.mark.parametrize("name", ["density", "lattice_parameter:fcc"])
def test_the_volume_of_a_slab_gives_no_property_of_the_bulk(name):
    (reason,) = broken_conditions(name, frozenset({Trait.OPEN_BOUNDARY}), (), False)
    assert (reason.kind, reason.level) == ("wrong_boundary", "invalid")
