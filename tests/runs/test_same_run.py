"""A trajectory of another run is refused, by its volumes or its energies."""

from dataclasses import replace

import numpy as np
import pytest

import lammps_like as like
from ipi_like import harmonic_run
from lammps_like import write
from quorum_md.analysis.trajectories import TrajectoryObservables
from quorum_md.base.files import sha256_of
from quorum_md.errors import QuorumError
from quorum_md.models.potential import DATA
from quorum_md.runs.lammps import load_run
from quorum_md.structures.trajectory import Trajectory

N = 400
RUN, OTHER = harmonic_run(N), harmonic_run(N, seed=1)
STEPS = range(0, N, 10)
DYNAMICS = f"run {N}\n"
CONSTANT = {"volume": np.full(N, 800.0)}


def frames(path, run, *, sides=1, n_atoms=2, **info):
    """Extended XYZ of atoms in a cell, with numbers in the comments."""
    with open(path, "w") as file:
        for step in range(0, N, 20):
            cell = f"{8 * sides} 0 0 0 {10 / sides} 0 0 0 {run['volume'][step] / 80:.8f}"
            pairs = " ".join(f"{key}={values[step]}" for key, values in info.items())
            file.write(f'{n_atoms}\nstep={step} Lattice="{cell}" pbc="T T T" {pairs}\n')
            file.write("W 0 0 0\n" + "W 2 0 0\n" * (n_atoms - 1))
    return path


def take(run, path):
    """Compute something along the trajectory."""
    return TrajectoryObservables([run], ["rdf:W-W,cutoff_A=3"], [[Trajectory(path)]])


@pytest.mark.parametrize("number", ["{:.17g}", "{:.5g}"])
def test_volumes_that_fluctuate(number, tmp_path):
    """The log may have few digits, and several runs may share their first frame."""
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, number=number)))
    take(run, frames(tmp_path / "own.xyz", RUN))
    other = {"volume": np.where(np.arange(N) < 10, RUN["volume"], OTHER["volume"])}
    for path in (
        frames(tmp_path / "other.xyz", other),
        frames(tmp_path / "constant.xyz", CONSTANT),
    ):
        with pytest.raises(QuorumError, match="is of another run than .*: at step .* Å³; give"):
            take(run, path)


def test_volumes_that_are_constant(tmp_path):
    """The constant volume differs from the trajectory's, or only its constancy is known."""
    table = like.columns(RUN | CONSTANT)
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table)))
    take(run, frames(tmp_path / "own.xyz", CONSTANT, sides=2))
    with pytest.raises(QuorumError, match="it has 804 Å³, not 800 Å³"):
        take(run, frames(tmp_path / "a.xyz", {"volume": np.full(N, 804.0)}))
    with pytest.raises(QuorumError, match="with 300 atoms, not 216"):
        take(run, frames(tmp_path / "b.xyz", CONSTANT, n_atoms=300))
    del table["Volume"]
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table)))
    take(run, frames(tmp_path / "own.xyz", CONSTANT))
    with pytest.raises(QuorumError, match="not a constant volume"):
        take(run, frames(tmp_path / "c.xyz", OTHER))


def test_energies_in_the_frames(tmp_path):
    """The energies in the frames may be from another potential, with another zero."""
    table = like.columns(RUN | CONSTANT)
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table)))
    similar = RUN["potential"] + 0.3 + 0.1 * np.random.default_rng(0).normal(size=N)
    for energy in (RUN["potential"], similar, OTHER["potential"] - 5000):
        take(run, frames(tmp_path / "own.xyz", CONSTANT, energy=energy))
    with pytest.raises(QuorumError, match=r"its energy is -249\.\d+ eV, not -249"):
        take(run, frames(tmp_path / "other.xyz", CONSTANT, Energy=OTHER["potential"]))


def test_energies_that_the_model_gives(tmp_path):
    """The model decides if the volume is constant and the frames have no energies."""
    from quorum_md.models.load import load_potential

    rng, model = np.random.default_rng(0), DATA / "nbmotaw.pt"
    cell, potential = np.array([8.0, 10.0, 10.0]), load_potential("nbmotaw")
    sites = np.stack(np.meshgrid(*[(0.1, 0.4, 0.7)] * 3), -1).reshape(-1, 3) * cell
    for name in ("own.dump", "other.dump"):
        with open(tmp_path / name, "w") as file:
            for step in STEPS:
                rows = "".join(
                    f"{k + 1} W {x:.6g} {y:.6g} {z:.6g}\n"
                    for k, (x, y, z) in enumerate(sites + 0.1 * rng.normal(size=sites.shape))
                )
                box = "".join(f"0 {side}\n" for side in cell)
                file.write(
                    f"ITEM: UNITS\nmetal\nITEM: TIMESTEP\n{step}\nITEM: NUMBER OF ATOMS\n27\n"
                    f"ITEM: BOX BOUNDS pp pp pp\n{box}ITEM: ATOMS id element x y z\n{rows}"
                )
    structures = Trajectory(tmp_path / "own.dump").read()
    found = potential.evaluate([structures.atoms(k) for k in range(len(STEPS))], forces=False)
    energies = np.repeat([one.member_energies_eV for one in found], 10, axis=0)
    computed = RUN | CONSTANT | {"energies": energies, "potential": energies.mean(axis=1)}
    said = f"somewhere/{model.name} (SHA-256 {sha256_of(model)}) runs in kernel\n"
    script = like.SCRIPT.replace("216 atoms", "27 atoms")
    table = like.one(computed, STEPS).replace("216 atoms", "27 atoms")
    run = load_run(write(tmp_path, said, DYNAMICS, table, script=script), discard=10)
    take(run, tmp_path / "own.dump")
    with pytest.raises(QuorumError, match="other.dump: is of another run than .* its energy is"):
        take(run, tmp_path / "other.dump")
    take(replace(run, n_atoms=28), tmp_path / "other.dump")  # a group, without its neighbours
