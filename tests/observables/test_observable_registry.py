"""Observables by name, functions of the user, and their way into averages."""

from inspect import signature

import numpy as np
import pytest
from ase.build import bulk
from ase.io import write
from ase.neighborlist import neighbor_list
from observable_tools import ipi_frame

from quorum_md.averages import reweight
from quorum_md.errors import QuorumError
from quorum_md.observables import RECIPES, UNITS, Series, Trajectory, compute, compute_many, parse


@pytest.fixture
def run(tmp_path):
    """40 frames of rattled rock salt every 5 steps, and the structures."""
    rng = np.random.default_rng(1)
    images = []
    for k in range(40):
        atoms = bulk("NaCl", "rocksalt", a=5.6, cubic=True)
        atoms.set_cell(atoms.cell * (1 + 0.01 * rng.normal()), scale_atoms=True)
        atoms.positions += 0.1 * rng.normal(size=(8, 3))
        atoms.info["step"] = 5 * k
        images.append(atoms)
    write(tmp_path / "run.xyz", images, format="extxyz")
    return tmp_path / "run.xyz", images


def test_names_and_options():
    assert parse("rdf") == ("rdf", {})
    assert parse("rdf:Nb-Mo") == ("rdf", {"pair": "Nb-Mo"})
    assert parse("rdf:Nb-Mo,cutoff_A=8,bins=50") == (
        "rdf",
        {"pair": "Nb-Mo", "cutoff_A": 8, "bins": 50},
    )
    assert parse("cell:repeat=(3, 3, 2)") == ("cell", {"repeat": (3, 3, 2)})
    assert parse("steinhardt:[4,6],neighbours=12,averaged=True") == (
        "steinhardt",
        {"l": [4, 6], "neighbours": 12, "averaged": True},
    )
    assert parse("short_range_order:windows_A=[(0,2.9),(2.9,3.4)]")[1] == {
        "windows_A": [(0, 2.9), (2.9, 3.4)]
    }
    assert parse("msd:Timestep=0.5 fs") == ("msd", {"timestep_fs": "0.5 fs"})
    assert parse("dir/my.py:f,at=Nb") == ("dir/my.py:f", {"at": "Nb"})
    assert parse("numpy.linalg:norm") == ("numpy.linalg:norm", {})
    with pytest.raises(QuorumError, match="got 'rdff', expected rdf, coordination"):
        parse("rdff")
    with pytest.raises(QuorumError, match="got 'Nb' in 'density:Nb', expected density alone"):
        parse("density:Nb")


def test_every_recipe_runs_by_name(run):
    path, _ = run
    requests = {
        "rdf": "rdf:Na-Cl,bins=20",
        "coordination": "coordination:Na-Cl,cutoff_A=3.5",
        "molecular_fraction": "molecular_fraction:Na-Cl,cutoff_A=2.5",
        "short_range_order": "short_range_order:sc",
        "long_range_order": "long_range_order:sc",
        "composition": "composition:1",
        "volume": "volume",
        "density": "density",
        "lattice_parameter": "lattice_parameter:rocksalt",
        "cell": "cell",
        **{name: f"{name}:rocksalt" for name in "unit_cell a b c alpha beta gamma b/a c/a".split()},
        "steinhardt": "steinhardt:4,neighbours=6",
        "msd": "msd:Na,lags=5",
        "diffusion": "diffusion:Na,timestep_fs=1,window_ps=(0.005,0.05)",
    }
    # spectra, which have fewer frames, and what needs a dipole have tests of their own
    others = {"vibrations", "spectrum", "infrared", "raman", "polarisation"}
    assert set(requests) == set(RECIPES) - others
    series = compute_many(list(requests.values()), Trajectory(path, chunk_bytes=3000))
    for (name, text), one in zip(requests.items(), series, strict=True):
        alone = compute(text, path)
        np.testing.assert_allclose(one.values, alone.values, rtol=1e-12)
        assert one.name == name + (":" + text.split(":")[1].split(",")[0] if ":" in text else "")
        assert one.steps[:3].tolist() == [0, 5, 10] and one.unit
        assert one.values.shape[1:] == tuple(len(axis.values) for axis in one.axes)
        assert len(one.values) == len(one.steps)
        assert one.unit == (UNITS.get(name) or "1")  # as the manual says


@pytest.mark.parametrize(
    ("typed", "plain"),
    [
        ("rdf:na-CL,cutoff_A=4,5 Å,bins=2e1", "rdf:Na-Cl,cutoff_A=4.5,bins=20"),
        ("rdf:ALL,cutoff=4,Bins=20.0", "rdf:all,cutoff_A=4,bins=20"),
        ("rdf:Na – Cl,bins=20,normalisation=Density", "rdf:Na-Cl,bins=20,normalisation=density"),
        ("coordination:cutoff-A=0.35 nm", "coordination:cutoff_A=3.5"),
        ("short_range_order:SC,shells=2.0", "short_range_order:sc,shells=2"),
        ("steinhardt:4,6,neighbours=6,averaged=yes", "steinhardt:[4,6],neighbours=6,averaged=True"),
        ("steinhardt:4,neighbours=6,averaged=false", "steinhardt:4,neighbours=6"),
        ("lattice_parameter:Rocksalt", "lattice_parameter:rocksalt"),
        ("msd:na,lags=2,4,timestep=0,5 fs", "msd:Na,lags=(2,4),timestep_fs=0.5"),
        (
            "diffusion:timestep_fs=1,window_ps=50 fs - 5 fs",
            "diffusion:timestep_fs=1,window_ps=(0.005,0.05)",
        ),
        (
            "vibrations:timestep_fs=1,resolution_THz=12,0 THz",
            "vibrations:timestep_fs=1,resolution_THz=12",
        ),
    ],
)
def test_options_as_people_type_them(run, typed, plain):
    one, other = compute_many([typed, plain], run[0])
    np.testing.assert_array_equal(one.values, other.values)
    assert one.axes == other.axes and one.notes == other.notes


NEEDED = {
    "coordination": {"cutoff_A": 3.5},
    "molecular_fraction": {"cutoff_A": 2.5},
    "short_range_order": {"lattice": "sc"},
    "long_range_order": {"lattice": "sc"},
    "lattice_parameter": {"lattice": "rocksalt"},
    "steinhardt": {"neighbours": 6},
    "diffusion": {"timestep_fs": 1.0, "window_ps": (0.005, 0.05)},
    "vibrations": {"timestep_fs": 1.0, "resolution_THz": 12.0},
    "spectrum": {"of": "volume", "timestep_fs": 1.0, "resolution_THz": 12.0},
}
OPTIONS = [(name, key) for name in RECIPES for key in [*signature(RECIPES[name]).parameters][1:]]


@pytest.mark.parametrize(("name", "key"), OPTIONS)
def test_wrong_options_are_one_sentence(run, name, key):
    """Texts, lists, and numbers out of range, for every option of every observable."""
    words = ("xyz", "nan", "inf", "-1", "1,000", "3 apples", "[]", "{}", "1j", "$UNSET/a")
    for value in (*words, [], {}, [[1, 2, 3]], -1, float("nan"), float("inf"), b"1"):
        with pytest.raises(QuorumError) as error:
            compute(name, run[0], **(NEEDED.get(name, {}) | {key: value}))
        assert "\n" not in str(error.value), value


def test_matched_with_a_run_and_reweighted(run):
    """Frames at the steps that both have, whatever the strides and the order."""
    path, images = run
    series = compute("volume", path)
    rng = np.random.default_rng(2)
    steps = np.arange(0, 400, 2)
    rng.shuffle(steps)
    rows, values = series.match(steps)
    assert (steps[rows] == np.arange(0, 200, 10)).all()
    expected = np.array([atoms.cell.volume for atoms in images[::2]])
    np.testing.assert_allclose(values, expected, rtol=1e-6)
    energies = 1e-3 * rng.normal(size=(200, 4))
    result = reweight(values, energies[rows], kT_eV=0.025)
    assert result.mean == pytest.approx(expected.mean(), rel=1e-6)
    profile = compute("rdf:all,bins=10", path)
    rows, values = profile.match(steps)
    assert reweight(values[:, :, 5:], energies[rows], kT_eV=0.025).mean.shape == (3, 5)
    with pytest.raises(QuorumError, match=r"steps 0, 5, 10, …\).*\(steps 1, 3\).* have 0 step"):
        series.match([1, 3])
    with pytest.raises(QuorumError, match="some are repeated"):
        series.match([0, 5, 5])


def test_functions_of_the_user(run, tmp_path):
    path, images = run
    (tmp_path / "mine.py").write_text(
        "import numpy as np\n"
        "def spread(atoms, element='Na'):\n"
        "    return atoms.positions[atoms.symbols == element].std(axis=0)\n"
        "spread.unit = 'Å'\n"
        "def broken(atoms):\n"
        "    return 1 / (atoms.info['step'] - 10)\n"
        "def ragged(atoms):\n"
        "    return np.zeros(1 + atoms.info['step'] // 100)\n"
        "def first(atoms):\n"
        "    return [atoms.info['step'], atoms.get_distance(0, 1, mic=True)]\n"
        "def lost(atoms):\n"
        "    return np.nan\n"
    )
    file = tmp_path / "mine.py"
    series = compute(f"{file}:spread,element=Cl", path)
    expected = [atoms.positions[atoms.symbols == "Cl"].std(axis=0) for atoms in images]
    np.testing.assert_allclose(series.values, expected, rtol=1e-5)
    assert series.unit == "Å" and series.steps[-1] == 195
    found = compute(f"{file}:first", path).values
    expected = [atoms.get_distance(0, 1, mic=True) for atoms in images]
    np.testing.assert_allclose(found, np.transpose([series.steps, expected]), rtol=1e-4)

    def pairs(atoms):
        return len(neighbor_list("i", atoms, 3.5))

    counted = compute(pairs, path)
    coordinated = compute("coordination", path, cutoff_A=3.5)
    np.testing.assert_allclose(counted.values, 8 * coordinated.values)
    for target, sentence in (
        (f"{file}:broken", "broken: failed at step 10 with ZeroDivisionError"),
        (f"{file}:ragged", r"arrays of shapes \(1,\) and \(2,\)"),
        (f"{file}:lost", "is not finite at step 0"),
        (f"{file}:none", "has no function 'none'"),
        (f"{tmp_path}/other.py:f", "No such file"),
        ("no_such_module:f", "cannot be imported"),
        ("rdf:Na-Cl,cutof_A=3", 'rdf: there is no option cutof_A; did you mean "cutoff_A"'),
        ("density:at=3", "density: there is no option at; it has none"),
        ("coordination", "coordination: cutoff_A: this option is missing"),
        ("diffusion", "diffusion: timestep_fs: this option is missing"),
    ):
        with pytest.raises(QuorumError, match=sentence):
            compute(target, path)


def test_restarts_and_beads(tmp_path):
    rng = np.random.default_rng(3)
    positions = rng.normal(size=(2, 8, 3, 3))

    def write_bead(bead, steps):
        text = "".join(
            ipi_frame(step, "HHO", positions[bead, k], (9, 9, 9), bead=bead)
            for k, step in enumerate(steps)
        )
        path = tmp_path / f"pos_{bead}.xyz"
        path.write_text(text)
        return path

    steps = [0, 2, 4, 6, 4, 6, 8, 10]
    first, second = write_bead(0, steps), write_bead(1, steps[:-1])

    def spread(atoms):
        return atoms.positions.std()

    series = compute(spread, first)
    keep = [0, 1, 4, 5, 6, 7]
    np.testing.assert_allclose(series.values, positions[0, keep].std(axis=(1, 2)), rtol=1e-5)
    assert "2 frames of a branch that a restart replaced" in str(series.notes[-1])
    both = compute(spread, [first, second])
    assert both.steps.tolist() == [0, 2, 4, 6, 8]
    expected = positions[:, keep[:-1]].std(axis=(2, 3)).mean(axis=0)
    np.testing.assert_allclose(both.values, expected, rtol=1e-5)
    assert both.notes[-1] == "mean over 2 beads"
    with pytest.raises(QuorumError, match="msd: .*centroid"):
        compute("msd", [first, second])
    assert len(compute("msd:O,lags=2", first).values) == 5
    centroid = tmp_path / "centroid.xyz"
    centroid.write_text(first.read_text().replace("positions{", "x_centroid{"))
    distances, volume = compute_many([spread, "volume"], centroid)
    assert "with several beads atoms spread more" in str(distances.notes[0])
    assert not [note for note in volume.notes if "of centroids" in str(note)]


def test_runs_that_exchange_atoms_have_no_displacement(tmp_path):
    """Positions of two atoms are exchanged once: without a sign where they are near each other."""
    rng = np.random.default_rng(1)
    path = tmp_path / "T300_simulation.pos_0.xyz"
    for far in (2.0, 5.0):
        here = np.array([[1.0, 2.0, 3.0], [1.0 + far, 2.0, 3.0], [9.0, 9.0, 9.0]])
        swapped = here[[1, 0, 2]]
        frames = [here + 0.01 * rng.normal(size=(3, 3)) for _ in range(30)]
        frames += [swapped + 0.01 * rng.normal(size=(3, 3)) for _ in range(30)]
        path.write_text(
            "".join(ipi_frame(k, ["Nb", "Mo", "W"], x, (10, 10, 10)) for k, x in enumerate(frames))
        )
        told = [note for note in compute("msd:Nb", path).notes if "0.50 of the cell" in str(note)]
        assert len(told) == (far == 5.0)
    motion = "<motion mode='atomswap'> <atomswap> <names> [Nb, Mo] </names> </atomswap> </motion>"
    evidence = {
        "input.xml": f"<simulation> <output prefix='simulation'/> {motion} </simulation>",
        "T300_simulation.swaps": "# atom swaps counted from the start of the chain, in all …\n",
    }
    for name, text in evidence.items():
        (tmp_path / name.replace("simulation.", "another.")).write_text(
            text.replace("simulation'", "another'")
        )
        compute("msd:Nb", path)
        (tmp_path / name).write_text(text)
        with pytest.raises(QuorumError, match=f"{name} says that the run exchanges atoms"):
            compute("msd:Nb", path)
        compute("volume", path)
        (tmp_path / name).unlink()


def test_series_say_their_ranges():
    series = Series("a", np.array([3]), np.zeros(1), "1")
    with pytest.raises(QuorumError, match=r"\(steps 3\) and the member energies \(steps none\)"):
        series.match([])
