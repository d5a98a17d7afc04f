"""The run file of `quorum phases`, its boxes, and the signs that a phase has changed."""

import itertools
import re
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.spacegroup import crystal
from made_up_phases import write

from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import BOILS, FREEZES, Watch
from quorum_md.phases.blocks.reference import SIZE_ERROR_KT, of_springs_eV
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State, temperatures
from quorum_md.structures.symmetry import freedom_of

RANGE = "temperatures_K = [1000, 1400]"
FCC = 'fcc = { structure = "fcc", formula = "Cu" }'
SOLUTION = 'fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 1] }'


@pytest.mark.parametrize(
    ("phases", "state", "named"),
    [
        ('x = { structure = "fcc" }', RANGE, "formula"),
        ('x = { structure = "fcc", formula = "Cu", melt = "Cu" }', RANGE, "structure and melt"),
        ('x = { structure = "liquid", formula = "Cu" }', RANGE, 'melt = "Cu"'),
        ('x = { structure = "fccc", formula = "Cu" }', RANGE, "is not a known lattice"),
        ('x = { structur = "fcc", formula = "Cu" }', RANGE, 'did you mean "structure"'),
        ('x = { structure = "fcc", formula = "CuAg" }\n' + FCC, RANGE, "ordered or random"),
        (FCC, "", "temperatures_K: this key is missing"),
        (SOLUTION + '\nm = { melt = "Cu" }', "", "need a range of temperatures_K"),
        ('x = { structure = "fcc", formula = "Au" }', RANGE, "phases have Au"),
        ('x = { melt = "Cu", fractions = [0, 1] }', RANGE, "two elements"),
        ('x = { melt = "Cu", hold_shape = true }', RANGE, "hold_shape"),
        ('x = { structure = "ice" }', RANGE, '"ice-Ih" or "ice-Ic"'),
        ('x = { structure = "ice-Ih", formula = "D2O" }', RANGE, "masses_Da"),
        ('x = { structure = "ice-Ih", vacancy = true }', RANGE, "none for ice"),
        ('x = "fcc"', RANGE, "NAME = {"),
        ('"../x" = { melt = "Cu" }', RANGE, "ASCII letters"),
        ("", RANGE, "is empty"),
        (SOLUTION.replace("[0, 1]", "[0.2, 0.8]"), RANGE, "reference state is a pure crystal"),
        (SOLUTION + '\nm = { melt = "AgCu", fractions = [0, 1] }', RANGE, "write both alike"),
        (SOLUTION, RANGE + "\npressure_GPa = [0, 1]", "one pressure_GPa"),
        (FCC, "temperatures_K = [1400, 1000]", "the lowest and the highest"),
        (FCC, "temperatures_K = [1000, 1200, 1400]", "the lowest and the highest"),
        (FCC, "temperatures_K = 900\n[goal]\nerror_K = 5", "error_GPa or error_meV"),
        (FCC, "temperatures_K = [0, 1000]", "1 to 100000 K"),
        (FCC, RANGE + "\npressure_GPa = 1\nvolume_A3 = 12", "without pressure_GPa"),
    ],
)
def test_bad_input_is_named(tmp_path, phases, state, named):
    with pytest.raises(QuorumError, match=re.escape(named)):
        read_system(write(tmp_path, phases, state))


def test_random_alloy_needs_a_word_on_its_entropy(tmp_path):
    alloy = bulk("Cu", cubic=True) * 2
    path = write(tmp_path, 'x = { file = "cell.xyz" }', RANGE)
    alloy.symbols[::4] = "Ag"  # L1_2
    alloy.write(tmp_path / "cell.xyz")
    assert read_system(path).phases[0].freedom == "volume"
    alloy.symbols = np.random.default_rng(0).permutation([*alloy.symbols])
    alloy.write(tmp_path / "cell.xyz")
    with pytest.raises(QuorumError, match="residual_entropy_k"):
        read_system(path)
    path = write(tmp_path, 'x = { file = "cell.xyz", residual_entropy_k = 0 }', RANGE)
    assert read_system(path).phases[0].freedom == "all"


@pytest.mark.parametrize(("kind", "freedom"), [("Ih", "axis"), ("Ic", "volume")])
def test_ice_is_built_with_its_entropy(tmp_path, kind, freedom):
    line = f'x = {{ structure = "ice-{kind}", atoms = 192 }}'
    path = Path(write(tmp_path, line, RANGE))
    path.write_text(re.sub("elements = .*", 'elements = ["H", "O"]', path.read_text()))
    (phase,) = read_system(str(path)).phases
    assert (phase.freedom, phase.counts) == (freedom, {"H": 2, "O": 1})
    assert phase.n_atoms == (288 if kind == "Ih" else 192)
    assert 3 * phase.residual_entropy_k == pytest.approx(0.4100, abs=1e-4)


def test_skew_cell_gives_the_box_of_the_plain_one(tmp_path):
    crystal = bulk("CuAg", "cesiumchloride", 3.0)
    crystal.cell = [[3, 0, 0], [6, 3, 0], [3, 3, 3]]
    crystal.write(tmp_path / "cell.xyz")
    (phase,) = read_system(write(tmp_path, 'x = { file = "cell.xyz" }', RANGE)).phases
    assert phase.atoms.cell.array == pytest.approx(15 * np.eye(3))


@pytest.mark.parametrize("n_atoms", [32, 64, 130, 200, 300])
def test_melt_begins_on_a_lattice_that_is_nearly_full(tmp_path, n_atoms):
    (melt,) = read_system(
        write(tmp_path, f'x = {{ melt = "Cu", atoms = {n_atoms} }}', RANGE)
    ).phases
    assert melt.atoms.get_volume() / n_atoms < 1.4 * 2.9**3


def test_table_of_another_element_must_be_meant(tmp_path):
    path = Path(write(tmp_path, FCC, RANGE))
    (tmp_path / "in.potential").write_text("pair_style sw\npair_coeff * * Si.sw Si\n")
    assert read_system(str(path))
    path.write_text(re.sub("elements = .*", "", path.read_text()))
    with pytest.raises(
        QuorumError,
        match=re.escape('for Si, but the phases are of Cu; correct one, or add elements = ["Cu"]'),
    ):
        read_system(str(path))


def layered():
    """L1_0 with c = a."""
    atoms = bulk("Cu", cubic=True)
    atoms.symbols[atoms.positions[:, 2] > 0] = "Ag"
    return atoms


@pytest.mark.parametrize(
    ("cell", "freedom"),
    [
        (bulk("GaAs", "zincblende", 5.65, cubic=True), "volume"),
        (bulk("Cu"), "volume"),
        (bulk("Fe"), "volume"),
        (bulk("Bi"), "all"),
        (bulk("Ti", orthorhombic=True), "axis"),
        (bulk("Ti"), "axis"),
        (layered(), "axis"),
        (
            crystal("U", [(0, 0.1, 0.25)], spacegroup=63, cellpar=[2.85, 5.87, 4.96, 90, 90, 90]),
            "edges",
        ),
        (crystal("Se", [(0.1, 0.2, 0.3)], spacegroup=14, cellpar=[5, 6, 7, 90, 99, 90]), "all"),
    ],
)
def test_cell_is_as_free_as_its_symmetry(cell, freedom):
    assert freedom_of(cell) == freedom


def test_rungs_enclose_any_range_and_are_shared():
    for low, high in itertools.combinations([1, 1.5, 77, 1290, 1310, 1380, 99_000], 2):
        rungs = temperatures(low, high)
        assert rungs[0] <= low < high <= rungs[-1]
        assert len(rungs) >= 3
        assert (np.diff(rungs) > 0).all()
    assert set(temperatures(1200, 1400)) < set(temperatures(1000, 1600))


def verdict_on(tmp_path, phase, move):
    """The change that a watch sees in ten frames, which `move` makes from sites and cell."""
    own = read_system(write(tmp_path, f"x = {phase}", RANGE)).phases[0]
    cell, generator = own.atoms.cell.array, np.random.default_rng(0)
    watch, changes = Watch(own.atoms, own.is_melt, cell), []
    for _ in range(10):
        positions, now = move(own.atoms.positions, cell)
        scaled = (positions + generator.normal(0, 0.2, positions.shape)) @ np.linalg.inv(now)
        changes.append(watch.of_frame(scaled, now))
    return str(max(changes, key=str) or watch.of_mean_density())


def test_watch_sees_what_leaves_all_atoms_near_their_sites(tmp_path):
    hcp = '{ structure = "hcp", formula = "Cu", lattice_A = 2.95, atoms = 250 }'
    bcc = '{ structure = "bcc", formula = "Cu", lattice_A = 3.27, atoms = 432 }'

    def burgers(positions, cell):  # every second basal plane slips by 0.85 Å
        is_odd = np.rint(positions[:, 2] / 2.409) % 2
        slip = np.outer(0.5 - is_odd, [0, 2.95 / 12**0.5, 0])
        return positions + slip, cell

    def omega(positions, cell):  # two of three (111) planes fall together
        planes = np.rint(positions.sum(axis=1) / (3.27 / 2)).astype(int) % 3
        return positions + np.outer(np.array([0, 1, -1])[planes], [3.27 / 12] * 3), cell

    def bain(positions, cell):
        return positions * [0.89, 0.89, 1.26], cell * [0.89, 0.89, 1.26]

    for phase in (hcp, bcc):
        assert not verdict_on(tmp_path, phase, lambda *same: same)
    assert "Bragg peaks" in verdict_on(tmp_path, hcp, burgers)
    assert "Bragg peaks" in verdict_on(tmp_path, bcc, omega)
    assert "shape" in verdict_on(tmp_path, bcc, bain)


@pytest.mark.parametrize("n_atoms", [200, 1000])
def test_watch_sees_a_melt_that_is_half_frozen(tmp_path, n_atoms):
    melt, generator = f'{{ melt = "Cu", atoms = {n_atoms} }}', np.random.default_rng(1)

    def molten(share):
        def move(positions, cell):
            is_molten = np.arange(len(positions))[:, None] < share * len(positions)
            return np.where(is_molten, generator.random(positions.shape) @ cell, positions), cell

        return move

    assert not verdict_on(tmp_path, melt, molten(1.0))
    assert verdict_on(tmp_path, melt, molten(0.3 if n_atoms == 200 else 0.6)) == str(FREEZES)


def test_watch_sees_a_bubble_grow(tmp_path):
    melt = read_system(write(tmp_path, 'x = { melt = "Cu" }', RANGE)).phases[0]
    watch, volumes_A3 = (
        Watch(melt.atoms, True, melt.atoms.cell.array),
        np.random.default_rng(0).normal(1, 0.03, 100),
    )
    assert not watch.of_drift(volumes_A3)
    assert watch.of_drift(volumes_A3 + np.linspace(0, 0.7, 100) ** 3) == BOILS


def stiffnesses(cell, springs, repeats, shift=0.0):
    """Eigenvalues on a mesh, for springs (length, along the bond, across it)."""
    from ase.neighborlist import neighbor_list

    mesh = (np.indices(repeats).reshape(3, -1).T + shift) / repeats
    waves, n = 2 * np.pi * mesh @ cell.cell.reciprocal(), len(cell)
    matrices = np.zeros((len(waves), n, 3, n, 3), complex)
    for i, j, r, bond in zip(*neighbor_list("ijdD", cell, 1.01 * springs[-1][0]), strict=True):
        for length, along, across in springs:
            if abs(r - length) < 0.01:
                block = (along - across) * np.outer(bond, bond) / r**2 + across * np.eye(3)
                matrices[:, i, :, i] += block
                matrices[:, i, :, j] -= block * np.exp(1j * waves @ bond)[:, None, None]
    return np.linalg.eigvalsh(matrices.reshape(len(waves), 3 * n, 3 * n)).ravel()


def test_term_of_the_size_leaves_its_stated_error_in_harmonic_crystals():
    lattices = [
        (bulk("X", "fcc", a=2**0.5, cubic=True), [(1, 1, 0)], (4, 4, 4)),
        (bulk("X", "bcc", a=1, cubic=True), [(0.75**0.5, 1, 0), (1, 0.6, 0)], (5, 5, 5)),
        (bulk("X", "bcc", a=1, cubic=True), [(0.75**0.5, 1, 0), (1, 0.15, 0)], (5, 5, 5)),
        (bulk("X", "hcp", a=1, c=(8 / 3) ** 0.5, orthorhombic=True), [(1, 1, 0)], (6, 3, 3)),
        (bulk("X", "diamond", a=4 / 3**0.5, cubic=True), [(1, 1, 0.1)], (3, 3, 3)),
    ]
    left = []
    for cell, springs, repeats in lattices:
        coarse, fine = (np.log(stiffnesses(cell, springs, (m,) * 3, 0.5)).mean() for m in (6, 12))
        infinite = 1.5 * (fine + (fine - coarse) / 7 - np.log(2 * np.pi))
        for box in (repeats, 2 * np.array(repeats)):
            modes = np.sort(stiffnesses(cell, springs, box))[3:]
            n = len(cell) * np.prod(box)
            spring = 3 * n / (1 / modes).sum()
            work = 0.5 * np.log(modes / spring).sum() / n
            left.append(n * (of_springs_eV(spring, 1.0, n) + work - infinite))
    assert np.sqrt(np.mean(np.square(left))) < SIZE_ERROR_KT
    assert np.abs(left).max() < 1.6 * SIZE_ERROR_KT


def test_other_elements_are_not_called_another_potential(tmp_path):
    system = read_system(str(write(tmp_path, 'melt = { melt = "Cu" }', "temperatures_K = [9, 99]")))
    store = Store(system, system.phases[0])
    store.write("state", State(9.0, 0.0, 0.0), 0, {"change": ""})
    store.write_facts({"potential": "before", "masses_Da": {"Pd": 106.4}})
    with pytest.raises(QuorumError, match="was run with the elements Pd, not Cu.*phases.toml back"):
        store.facts({"potential": "now"})
