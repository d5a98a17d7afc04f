"""The unit cell of a crystal in its box, and crystals that are not the one that was named."""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, make_supercell
from ase.io import write
from ase.spacegroup import crystal
from observable_tools import frames_of

from quorum_md.analysis import check_observable, combine
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.figures.series import read_series
from quorum_md.observables import RECIPES, Trajectory, compute

SKEW = [[3, 1, 0], [-1, 3, 1], [1, 0, 4]]
CELLS = {
    "sc": bulk("Po", "sc", a=3.35),
    "bcc": bulk("W", "bcc", a=3.16, cubic=True),
    "fcc": bulk("Cu", "fcc", a=3.61, cubic=True),
    "diamond": bulk("Si", "diamond", a=5.43, cubic=True),
    "rocksalt": bulk("MgO", "rocksalt", a=4.21, cubic=True),
    "zincblende": bulk("GaAs", "zincblende", a=5.65, cubic=True),
    "hcp": bulk("Mg", "hcp", a=3.2, c=5.2),
    "wurtzite": bulk("ZnO", "wurtzite", a=3.25, c=5.21, u=0.382),
}
OTHERS = {
    "zinc": bulk("Zn", "hcp", a=2.665, c=4.947),
    "fluorite": bulk("CaF2", "fluorite", a=5.46, cubic=True),
    "CuAu": Atoms(
        "Cu2Au2",
        scaled_positions=[(0, 0.5, 0.5), (0.5, 0, 0.5), (0, 0, 0), (0.5, 0.5, 0)],
        cell=[3.96, 3.96, 3.67],
        pbc=True,
    ),
    "rutile": crystal(
        "TiO", [(0, 0, 0), (0.305, 0.305, 0)], spacegroup=136, cell=np.diag([4.59, 4.59, 2.96])
    ),
    "baddeleyite": crystal(
        "ZrOO",
        [(0.275, 0.040, 0.208), (0.070, 0.332, 0.345), (0.450, 0.757, 0.479)],
        spacegroup=14,
        cellpar=[5.15, 5.21, 5.32, 90, 99.2, 90],
    ),
    "triclinic": Atoms("CuO", [(0, 0, 0), (1, 1.5, 1.2)], cell=[3, 3.4, 4, 80, 95, 107], pbc=True),
}


def shaken(cell, rng, *, matrix=SKEW, heat=0.1, vacant=0.0, n_frames=4, strain=0.005):
    """Frames of a turned, shifted and strained supercell, and their unit cells.

    `heat` is the displacement along each axis, over the cube root of the volume per atom. It is
    0.11 in fcc and 0.14 in bcc at the melting point.
    """
    box = make_supercell(cell, matrix)
    spacing_A = np.cbrt(box.get_volume() / len(box))
    del box[rng.permutation(len(box))[: round(vacant * len(box))]]
    turn = np.linalg.qr(rng.normal(size=(3, 3)))[0]
    images, cells = [], []
    for step in range(n_frames):
        deformation = turn @ (1.03 * np.eye(3) + strain * rng.normal(size=(3, 3)))
        atoms = box.copy()
        atoms.set_cell(box.cell[:] @ deformation, scale_atoms=True)
        atoms.positions += heat * spacing_A * rng.normal(size=(len(box), 3)) + rng.normal(size=3)
        atoms.wrap()
        atoms.info = {"step": 10 * step}
        images.append(atoms)
        cells.append(Atoms(cell=cell.cell[:] @ deformation).cell)
    return images, cells


def values(name, images, crystal=None, **options):
    frames = frames_of(images)
    return RECIPES[name](frames, crystal and str(crystal), **options).evaluate(frames)


@pytest.mark.parametrize("lattice", [*CELLS][:6])
@pytest.mark.parametrize(("heat", "vacant"), [(0.0, 0.0), (0.13, 0.0), (0.08, 0.12)])
def test_cubic_crystals_hot_and_with_vacancies(lattice, heat, vacant):
    images, cells = shaken(CELLS[lattice], np.random.default_rng(1), heat=heat, vacant=vacant)
    exact = [np.cbrt(cell.volume) for cell in cells]
    np.testing.assert_allclose(values("lattice_parameter", images, lattice), exact, rtol=1e-10)


@pytest.mark.parametrize("name", [*CELLS, *OTHERS])
@pytest.mark.parametrize(
    "matrix",
    [
        [[4, 0, 0], [2, 4, 0], [0, 0, 2]],
        *(pytest.param(x, marks=pytest.mark.slow) for x in (SKEW, np.diag([4, 4, 3]))),
    ],
)
def test_a_wrong_lattice_is_never_found(name, matrix):
    same = {"zinc": "hcp", "zincblende": "diamond", "diamond": "zincblende", "rocksalt": "sc"}
    cell = (CELLS | OTHERS)[name]
    images, _ = shaken(cell, np.random.default_rng(2), matrix=matrix, heat=0.05, n_frames=1)
    found = {x for x in CELLS if np.isfinite(values("a", images, x)).any()}
    assert found == {name, same.get(name)} & {*CELLS}


@pytest.mark.parametrize("name", ["hcp", *OTHERS])
def test_the_cell_of_a_file_in_any_box(name, tmp_path):
    """The file has another volume and shape than the run, as before a relaxation."""
    cell = (CELLS | OTHERS)[name]
    guess = cell.copy()
    guess.set_cell(cell.cell[:] * [0.95, 0.95, 0.96], scale_atoms=True)
    write(tmp_path / "cell.xyz", guess)
    images, cells = shaken(cell, np.random.default_rng(3), heat=0.06, vacant=0.02, strain=0.0)
    a, b, c, *angles = cells[0].cellpar()
    found = values("unit_cell", images, tmp_path / "cell.xyz")
    np.testing.assert_allclose(found, [[a, b, c, *angles, b / a, c / a]] * 4, rtol=1e-7)


def test_order_of_the_elements_tells_the_axis(tmp_path):
    """The file has c = a, and the run its c along y."""
    cell = CELLS["fcc"].copy()
    cell.symbols[cell.positions[:, 2] > 0] = "Au"
    write(tmp_path / "cell.xyz", cell)
    cell.set_cell(cell.cell[:] * [1, 1, 0.98], scale_atoms=True)
    matrix = [[0, 3, 0], [0, 0, 3], [3, 0, 0]]
    images, _ = shaken(cell, np.random.default_rng(4), matrix=matrix, strain=0.0)
    np.testing.assert_allclose(values("c/a", images, tmp_path / "cell.xyz"), 0.98)


def test_a_random_alloy_has_the_cell_of_its_lattice(tmp_path):
    rng = np.random.default_rng(5)
    alloy = CELLS["fcc"].repeat(2)
    alloy.numbers = rng.choice([28, 29, 79], len(alloy))
    write(tmp_path / "cell.xyz", alloy)
    images, _ = shaken(alloy, rng, matrix=2 * np.eye(3), strain=0.0)
    np.testing.assert_allclose(values("lattice_parameter", images, "fcc"), 1.03 * 3.61)
    np.testing.assert_allclose(values("b", images, tmp_path / "cell.xyz"), 1.03 * 7.22)


def test_a_box_that_lammps_flips():
    images = [CELLS["hcp"].repeat((4, 4, 3)) for _ in range(3)]
    images[1].set_cell([[1, 0, 0], [1, 1, 0], [0, 0, 1]] @ images[1].cell[:])
    exact = [[3.2, 3.2, 5.2, 90, 90, 120, 1, 1.625]] * 3
    np.testing.assert_allclose(values("unit_cell", images, "hcp"), exact)
    np.testing.assert_allclose(values("unit_cell", images, repeat=(4, 4, 3)), exact)


@pytest.mark.parametrize("melted", [1.0, 0.4])
def test_only_the_frames_that_are_averaged_must_be_crystals(tmp_path, melted):
    """A melt, or a box with both phases, before and after the crystal."""
    rng = np.random.default_rng(6)
    images, cells = shaken(CELLS["fcc"], rng, matrix=4 * np.eye(3), n_frames=12)
    for atoms in images[:3] + images[9:]:
        part = atoms.get_scaled_positions()[:, 2] < melted
        atoms.positions[part] += 2 * rng.normal(size=(part.sum(), 3))
    write(tmp_path / "run.xyz", images)
    series = compute("lattice_parameter:fcc", Trajectory(tmp_path / "run.xyz", chunk_bytes=70000))
    _, found = series.match(range(30, 90, 10))
    np.testing.assert_allclose(found, [np.cbrt(cell.volume) for cell in cells[3:9]], rtol=1e-7)
    with pytest.raises(QuorumError, match=r"in 3 of 9 frames \(steps 90 to 110\) .* crystal fcc"):
        series.match(range(30, 120, 10))
    with pytest.raises(QuorumError, match="lattice_parameter: the atoms do not form .* bcc"):
        compute("lattice_parameter:bcc", tmp_path / "run.xyz")


def test_a_crystal_that_turns_tetragonal_during_the_run():
    images = [CELLS["fcc"].repeat(2) for _ in range(300)]
    for atoms in images[200:]:
        atoms.set_cell(atoms.cell[:] * [1, 1, 0.9], scale_atoms=True)
    found = values("lattice_parameter", images, "fcc")
    assert np.isfinite(found[:200]).all() and np.isnan(found[250:]).all()


def test_a_barostat_that_keeps_the_shape_is_doubted():
    rng, images = np.random.default_rng(8), [CELLS["hcp"].repeat(3) for _ in range(5)]
    for size in (1, 3):
        for atoms in images:
            atoms.set_cell(atoms.cell[:] * rng.normal(1, 0.005, size), scale_atoms=True)
        notes = RECIPES["c/a"](frames_of(images), "hcp").notes
        assert any(note.kind == "strained" for note in notes) == (size == 1)


def test_cell_with_both_errors_in_formulas_and_figures(tmp_path, monkeypatch):
    """Members pull on a and c of a box with Gaussian edges, and so shift them by known lengths."""
    monkeypatch.chdir(tmp_path)
    rng, kT_eV = np.random.default_rng(9), 8.617333262e-5 * 300
    rest_A, width_A = np.array([3.2, 5.2]), np.array([0.01, 0.03])
    pulls = np.array([[0.3, -0.3], [-0.3, 0.1], [0.0, 0.2]])  # shifts, in widths
    images = []
    for step, z in enumerate(rng.normal(size=(500, 2))):
        a, c = rest_A + width_A * z
        atoms = make_supercell(bulk("Mg", "hcp", a=a, c=c), [[2, 0, 0], [1, 2, 0], [0, 0, 2]])
        atoms.info = {"step": step, "energy_ensemble": kT_eV * (z @ z / 2 - pulls @ z)}
        images.append(atoms)
    write("run.extxyz", images)
    names = ["--observable", "unit_cell:hcp", "--observable", "c/a:hcp", "--json", "cell.json"]
    run = ["run.extxyz", "--temperature", "300", "--driven-by", "mean"]
    assert main(["reweight", *run, "--trajectory", "run.extxyz", *names]) == 0
    a, c = (rest_A + width_A * np.vstack([pulls, [0, 0]])).T
    for formula, exact, unit in [
        ("x.unit_cell.a", a, "Å"),
        ("x.unit_cell.c", c, "Å"),
        ("x['c/a']", c / a, ""),
        ("x.unit_cell['c/a']", c / a, ""),
    ]:
        result = combine(formula, {"x": "cell.json"})
        assert result.unit == unit and abs(result.mean - exact[-1]) < 3 * result.sampling_error
        assert np.abs(result.members - exact[:-1]).max() < 3.5 * result.sampling_error
        assert abs(result.model_error - exact[:-1].std(ddof=1)) < 3 * result.model_error_noise
    error_A = combine("x.unit_cell.c", {"x": "cell.json"}).sampling_error
    assert error_A == pytest.approx(0.03 / np.sqrt(500), rel=0.25)
    labels = [data.label for data in read_series(["cell.json"], ["unit_cell"]).values()]
    assert labels[2:4] == ["$c$ / Å", r"$\alpha$ / degrees"] and labels[-1] == "$c/a$"


def test_names_are_checked_without_a_run(tmp_path):
    folder = tmp_path / "my cells, new"
    folder.mkdir()
    write(cell := folder / "cell.xyz", CELLS["hcp"])
    cell.write_text(cell.read_text().rstrip())  # as typed by hand
    write(tmp_path / "run.xyz", shaken(CELLS["hcp"], np.random.default_rng(7), strain=0.0)[0])
    options = {"columns": ["Volume"], "unit_cell": cell, "one_number": True}
    complete = check_observable("c/a", **options)
    np.testing.assert_allclose(compute(complete, tmp_path / "run.xyz").values, 1.625, rtol=1e-7)
    for name in ("Volume", "heat_capacity", "a:hcp", "density", "diffusion:Mg"):
        assert check_observable(name, **options) == name
    for name, words in {
        "latice_parameter:fcc": 'Volume.*heat_capacity.*c/a.*mean "lattice_parameter"',
        "lattice_parameter:fcc": "do not form the crystal fcc",
        "lattice_parameter:hcp": "c/a:hcp",
        "a:hpc": "expected sc, bcc",
        "unit_cell": "has 8 numbers",
        "rdf:Mg-Mg,bin=3": 'did you mean "bins"',
        "coordination:Mg-Al,cutoff_A=3": "two of the elements Mg",
        "nowhere.py:ratio": "cannot be imported",
    }.items():
        with pytest.raises(QuorumError, match=words):
            check_observable(name, **options)
