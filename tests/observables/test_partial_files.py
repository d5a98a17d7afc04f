"""Dumps as people have them: a group of atoms, a file for each frame, types without elements."""

import numpy as np
import pytest
from ase import Atoms
from ase.io import write

from quorum_md.errors import QuorumError
from quorum_md.observables import compute
from quorum_md.structures.read import read_frames


def dump(path, steps, numbers, positions, growth_A=0.0):
    """A LAMMPS dump of atoms with these numbers, all of type 1."""
    with open(path, "w") as file:
        file.write("ITEM: UNITS\nmetal\n")
        for step, frame in zip(steps, positions, strict=True):
            file.write(f"ITEM: TIMESTEP\n{step}\nITEM: NUMBER OF ATOMS\n{len(numbers)}\n")
            file.write("ITEM: BOX BOUNDS pp pp pp\n" + f"0 {50 + growth_A * step}\n" * 3)
            file.write("ITEM: ATOMS id element xu yu zu\n")
            for number, (x, y, z) in zip(numbers, frame, strict=True):
                file.write(f"{number} Li {x:.6f} {y:.6f} {z:.6f}\n")


@pytest.mark.parametrize("told_by", ["numbers", "log"])
def test_displacements_of_a_group(tmp_path, told_by):
    """Atoms of a group move independently of each other: their own centre is not the drift."""
    rng, n_frames, n_atoms = np.random.default_rng(4), 4000, 3
    steps_A = rng.normal(scale=0.1, size=(n_frames, n_atoms, 3))
    numbers = [7, 40, 81] if told_by == "numbers" else [1, 2, 3]
    if told_by == "log":
        (tmp_path / "in.run").write_text(
            "units metal\ndump 1 ions custom 10 ions.dump id xu yu zu\n"
        )
    dump(
        path := tmp_path / "ions.dump",
        10 * np.arange(n_frames),
        numbers,
        np.cumsum(steps_A, axis=0),
    )
    series = compute("msd", path, lags=[1, 4])
    expected, found = 0.03 * np.array([1, 4]), series.values.mean(axis=0)
    error = expected * np.sqrt(2 / 3 / (n_atoms * n_frames / np.array([1, 4])))
    assert (np.abs(found - expected) < 3 * error).all(), (found - expected) / error
    assert "group" in " ".join(map(str, series.notes))


def test_a_file_for_each_frame_joined_by_the_shell(tmp_path):
    """`cat run.*.dump` puts step 1000 before 200: all frames count, in the order of their steps."""
    steps = np.array(sorted(range(0, 5100, 100), key=str))
    dump(path := tmp_path / "all.dump", steps, [1, 2], np.zeros((len(steps), 2, 3)), 0.01)
    series = compute("volume", path)
    np.testing.assert_array_equal(series.steps, np.sort(steps))
    np.testing.assert_allclose(series.values, (50 + 0.01 * np.sort(steps)) ** 3)
    assert not series.notes


def test_types_in_place_of_names(tmp_path):
    """OVITO writes the types of a dump without elements as species 1, 2, …"""
    atoms = Atoms("HHe", positions=[(0, 0, 0), (2, 2, 2)], cell=[4, 4, 4], pbc=True)
    atoms.info["step"] = 0
    write(path := tmp_path / "ovito.xyz", atoms, format="extxyz")
    path.write_text(path.read_text().replace("\nHe ", "\n2 ").replace("\nH ", "\n1 "))
    with pytest.raises(QuorumError, match="types .* .*elements="):
        read_frames(path)
    found = read_frames(path, elements=("Nb", "Mo"))
    assert str(found[0].symbols) == "NbMo"
