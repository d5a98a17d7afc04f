"""The compiled kernel behind trial energies against the file in TorchScript."""

import os
import pickle
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
import torch
from ase import Atoms
from ase.build import bulk

from density_models import random_potential, write_model
from quorum_md.base import native
from quorum_md.base.files import sha256_of
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models import compiled, load_potential
from quorum_md.models.compiled import CompiledPotential
from quorum_md.models.frozen import Question, freeze
from quorum_md.models.load import find_model
from quorum_md.models.metatomic import MetatomicPotential
from quorum_md.neighbours import Neighbours
from sanitised import run_sanitised

pytestmark = pytest.mark.filterwarnings("ignore:.*single model")
NAMES = ["odd", "many", "one", "wide", "scaled", "scaled twice", "shipped"]


def alloy(species, n=(3, 2, 2), a=3.6):
    """Small enough for atoms to be beside images of themselves and of others."""
    atoms = bulk("Cu", "fcc", a, cubic=True) * n
    rng = np.random.default_rng(3)
    atoms.symbols = rng.choice(species, len(atoms))
    atoms.set_cell(np.asarray(atoms.cell) + [[0, 0, 0], [0.4, 0, 0], [0, -0.3, 0]])
    atoms.rattle(0.1, rng=rng)
    atoms.pbc = (True, True, False)
    return atoms


def in_torch(path, dtype="float64"):
    """The same file without the kernel."""
    return MetatomicPotential(find_model(path), dtype=dtype)


@pytest.mark.parametrize("name", NAMES)
def test_evaluations_are_those_of_the_file(name, kernel_files):
    path, species = kernel_files[name]
    isolated = Atoms(species[:1], [[1.0, 2.0, 3.0]])
    close = Atoms([species[0], species[-1]], [[0.0, 0.0, 0.0], [0.6, 0.5, 0.2]])
    structures = [alloy(species), isolated, alloy(species, (1, 1, 1)), close]
    with_kernel = load_potential(path, dtype="float64")
    assert isinstance(with_kernel, CompiledPotential)
    words = {"virial": True, "member_forces": True, "member_virials": True}
    fields = ["member_energies_eV", "atom_energies_eV", "atom_member_energies_eV", "forces_eV_A"]
    fields += ["virial_eV", "member_forces_eV_A", "member_virials_eV"]
    for _ in range(2):  # the second time with the neighbour list that was kept
        got = with_kernel.evaluate(structures, **words)
        expected = in_torch(path).evaluate(structures, **words)
        for one, other in zip(got, expected, strict=True):
            for field in fields:
                mine, file = getattr(one, field), getattr(other, field)
                assert mine.shape == file.shape
                scale = max(1e-3, np.abs(file).max())
                np.testing.assert_allclose(mine, file, rtol=0, atol=1e-11 * scale, err_msg=field)
        structures[0].rattle(0.02, seed=1)
    energies = with_kernel.evaluate(structures[0], forces=False)[0]
    assert energies.forces_eV_A is None
    assert energies.energy_eV == with_kernel.evaluate(structures[0])[0].energy_eV


def test_results_depend_on_no_earlier_structure(kernel_files):
    """The kernel keeps only the elements of a structure; of the next one it has others."""
    path, species = kernel_files["many"]
    few, others = alloy(species[:2]), alloy(species[1:])
    potential = load_potential(path)
    first = potential.evaluate([few, others, few])
    alone = load_potential(path).evaluate(others)[0]
    assert first[0].energy_eV == first[2].energy_eV and first[1].energy_eV == alone.energy_eV
    np.testing.assert_array_equal(first[1].forces_eV_A, alone.forces_eV_A)


def by_vesin(potential, atoms):
    """Energies of the atoms, forces and virial, with neighbours that another code has found."""
    edges = Neighbours([(potential.cutoff_A, True)]).compute(0, 0, atoms, "PD")
    mean = np.full(potential.n_members, 1 / potential.n_members)
    return potential.kernel.evaluate(atoms.numbers, *edges, mean)


@pytest.mark.parametrize("pbc", ["TTT", "TFT", "FFT", "FFF"])
@pytest.mark.parametrize(("move_A", "strain"), [(0.06, 0), (0, 0.015), (0.03, 0.008)])
def test_kept_neighbours_follow_atoms_and_cell(pbc, move_A, strain):
    """Atoms drift, leave the cell and are wrapped; the cell shrinks and is sheared."""
    rng = np.random.default_rng(5)
    atoms = alloy(["Nb", "Mo", "Ta", "W"], (2, 2, 1), 5.4)
    atoms.pbc = [letter == "T" for letter in pbc]
    atoms.cell[~atoms.pbc] = 0.0
    atoms.positions += rng.integers(-3, 4, (len(atoms), 3)) @ atoms.cell.array
    velocities = move_A * rng.normal(size=(len(atoms), 3)) / 2
    deformation = np.eye(3) + strain * (0.5 * rng.normal(size=(3, 3)) - np.eye(3))
    potential = load_potential("nbmotaw", dtype="float64")
    for step in range(25):
        atoms.positions = (atoms.positions + velocities) @ deformation
        atoms.cell[:] = atoms.cell.array @ deformation
        if step == 20:
            atoms.wrap()
        got = potential.evaluate(atoms, virial=True)[0]
        ours = got.atom_member_energies_eV, got.forces_eV_A, got.virial_eV
        for value, expected in zip(ours, by_vesin(potential, atoms), strict=True):
            np.testing.assert_allclose(value, expected, rtol=1e-10, atol=1e-9)


def test_atoms_that_meet_head_on_see_each_other():
    """Each moves less than the skin, and both together more."""
    potential = load_potential("nbmotaw", dtype="float64")
    for x_A in (3.01, 2.4):
        atoms = Atoms("NbW", [[-x_A, 0, 0], [x_A, 0, 0]])
        forces = potential.evaluate(atoms)[0].forces_eV_A
    assert forces.any()
    np.testing.assert_allclose(forces, by_vesin(potential, atoms)[1], rtol=1e-10)


def test_all_digits_are_the_same_whenever_neighbours_were_searched():
    """So a continued run repeats one without a break. Slots beyond the 64th share a list."""
    atoms = alloy(["Nb", "Mo", "Ta", "W"], a=4.1)
    frames = []
    for seed in range(70):
        atoms.rattle(0.02, seed=seed)
        frames.append(atoms.copy())
    potential = load_potential("nbmotaw")
    in_turn = [potential.evaluate(frame)[0] for frame in frames]
    at_once = load_potential("nbmotaw").evaluate(frames)
    for kept, searched in zip(in_turn, at_once, strict=True):
        np.testing.assert_array_equal(kept.forces_eV_A, searched.forces_eV_A)
        np.testing.assert_array_equal(kept.member_energies_eV, searched.member_energies_eV)


def test_gradients_belong_to_the_structure_as_it_was():
    atoms, potential = alloy(["Nb", "W"], a=4.1), load_potential("nbmotaw")
    expected = potential.evaluate(atoms, member_forces=True)[0].member_forces_eV_A[3]
    evaluation = potential.forward([atoms], True)
    atoms.positions *= 1.1
    atoms.cell[:] *= 1.1
    atoms.numbers[:] = 42
    potential.evaluate(atoms)
    np.testing.assert_array_equal(evaluation.gradient(np.eye(32)[3:4])[0][0], expected)


def test_a_batch_has_all_digits_of_its_structures():
    """They differ in size, elements, cell and periodicity; the last two only in their positions."""
    potential = load_potential("nbmotaw")
    batch = [alloy(["Nb", "W"], a=4.1), alloy(["Mo"], (2, 1, 1), 4.0), alloy(["Ta", "W"], a=4.2)]
    batch[1].pbc = True
    batch.append(batch[2].copy())
    batch[3].rattle(0.05)
    wanted = {"virial": True, "member_forces": True}
    for atoms, together in zip(batch, potential.evaluate(batch, **wanted), strict=True):
        (alone,) = potential.evaluate(atoms, **wanted)
        for name in ("atom_member_energies_eV", "forces_eV_A", "virial_eV", "member_forces_eV_A"):
            np.testing.assert_array_equal(getattr(together, name), getattr(alone, name))
    batch[3].numbers[5] = 29
    with pytest.raises(QuorumError, match="structure 3: element Cu"):
        potential.evaluate(batch)
    batch[3].numbers, batch[3].cell[0] = batch[2].numbers, 0
    with pytest.raises(QuorumError, match="structure 3: .* the cell is flat"):
        potential.evaluate(batch)


def test_an_atom_that_has_flown_away_is_named():
    atoms, potential = alloy(["Nb", "W"], a=4.1), load_potential("nbmotaw")
    flown = atoms.copy()
    flown.positions[7, 0] = 1e11
    with pytest.raises(QuorumError, match="atom 7 is too far from the cell"):
        potential.evaluate(flown)
    expected = load_potential("nbmotaw").evaluate(atoms)[0]
    assert potential.evaluate(atoms)[0].energy_eV == expected.energy_eV


def test_threads_and_processors_give_the_same(kernel_files):
    path, species = kernel_files["odd"]
    atoms = alloy(species, (7, 6, 6))  # so many that threads share the search for neighbours
    potential = load_potential(path)
    one = potential.evaluate(atoms, virial=True)[0]
    before = torch.get_num_threads()
    try:
        torch.set_num_threads(3)
        several = load_potential(path).evaluate(atoms, virial=True)[0]
    finally:
        torch.set_num_threads(before)
    np.testing.assert_array_equal(one.forces_eV_A, several.forces_eV_A)
    np.testing.assert_array_equal(one.member_energies_eV, several.member_energies_eV)
    with ThreadPoolExecutor(4) as pool:
        for other in pool.map(lambda _: potential.evaluate(atoms)[0], range(12)):
            np.testing.assert_array_equal(one.forces_eV_A, other.forces_eV_A)


@pytest.mark.slow
def test_threads_that_fail_or_cannot_be_had(tmp_path):
    """An exception is passed on, and a limit of threads costs time only."""
    source = Path(__file__).with_name("density_threads.cpp")
    options = ["-std=c++17", "-pthread", f"-I{native.source_folder()}", "-o", tmp_path / "threads"]
    subprocess.run(["g++", source, *options], check=True)
    done = subprocess.run([tmp_path / "threads"], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "caught caught done")


@pytest.mark.slow
def test_nonsense_is_refused_with_sanitisers(tmp_path):
    """Networks, neighbour lists and questions drawn at random: numbers or a sentence, no crash."""
    source = Path(__file__).with_name("fuzz_density.cpp")
    told = run_sanitised(source, (), tmp_path, "1", "35000")
    assert int(told.split()[-2]) > 1_000_000  # finite energies, the same by both functions
    assert int(told.split()[-4]) > 5000  # remainders


def some_questions(atoms, rng, n=40):
    numbers = np.unique(atoms.numbers)
    return [
        Question(
            rng.permutation(len(atoms))[: rng.integers(1, 30)],
            rng.permutation(len(atoms))[:k].tolist(),
            rng.choice(numbers, k).tolist(),
        )
        for k in rng.integers(0, 3, n)
    ]


def of_all_atoms(frozen, numbers):
    """(N, M) energies."""
    return frozen.answers(numbers, [Question(np.arange(len(numbers)), [], [])])[0]


@pytest.mark.parametrize("name", NAMES)
def test_answers_are_those_of_the_file(name, kernel_files):
    path, species = kernel_files[name]
    atoms = alloy(species)
    frozen = freeze(load_potential(path, dtype="float64"), atoms)
    in_file = freeze(in_torch(path), atoms)
    numbers = atoms.numbers.copy()
    questions = some_questions(atoms, np.random.default_rng(1))
    got = frozen.answers(numbers, questions)
    np.testing.assert_array_equal(numbers, atoms.numbers)
    whole = in_torch(path).evaluate(atoms, forces=False)[0].atom_member_energies_eV
    scale = np.abs(whole).max()
    np.testing.assert_allclose(of_all_atoms(frozen, numbers), whole, rtol=0, atol=1e-12 * scale)
    for mine, file in zip(got, in_file.answers(numbers, questions), strict=True):
        np.testing.assert_allclose(mine, file, rtol=0, atol=1e-12 * scale)


def test_a_site_that_is_named_twice_has_its_last_element(kernel_files):
    path, species = kernel_files["odd"]
    atoms = alloy(species)
    frozen = freeze(load_potential(path, dtype="float64"), atoms)
    everything = np.arange(len(atoms))
    twice, once, before = frozen.answers(
        atoms.numbers,
        [
            Question(everything, [4, 4], [29, 47]),
            Question(everything, [4], [47]),
            Question(everything, [], []),
        ],
    )
    np.testing.assert_array_equal(twice, once)
    np.testing.assert_array_equal(before, of_all_atoms(frozen, atoms.numbers))


def test_more_centers_than_one_call_takes(kernel_files):
    path, species = kernel_files["odd"]
    atoms = alloy(species)
    frozen = freeze(load_potential(path), atoms)
    rng = np.random.default_rng(2)
    questions = some_questions(atoms, rng, 700)
    assert sum(len(question.centers) for question in questions) > 8192
    together = np.concatenate(frozen.answers(atoms.numbers, questions))
    single = [frozen.answers(atoms.numbers, [question])[0] for question in questions]
    np.testing.assert_array_equal(together, np.concatenate(single))


def test_atoms_in_one_place_are_an_error_in_swaps_too(kernel_files):
    """And not trials that are rejected without end."""
    path, species = kernel_files["odd"]
    atoms = alloy(species)
    atoms.positions[1] = atoms.positions[0]
    frozen = freeze(load_potential(path), atoms)
    for ask in (
        lambda: frozen.totals(atoms.numbers),
        lambda: of_all_atoms(frozen, atoms.numbers),
        lambda: frozen.answers(atoms.numbers, [Question(np.arange(3), [], [])]),
    ):
        with pytest.raises(QuorumError, match="not finite"):
            ask()


def test_single_precision(kernel_files):
    atoms = alloy(kernel_files["shipped"][1])
    potential = load_potential("nbmotaw", dtype="float32")
    frozen = freeze(potential, atoms)
    exact = of_all_atoms(freeze(load_potential("nbmotaw", dtype="float64"), atoms), atoms.numbers)
    difference = np.abs(of_all_atoms(frozen, atoms.numbers) - exact).max()
    assert 1e-10 < difference < 2e-5


def has_kernel(path):
    return isinstance(load_potential(path), CompiledPotential)


def with_kernel(folder):
    """A cache folder that holds the compiled kernel, and nothing else."""
    for kernel in native.cache_folder().glob(f"kernel-{'?' * 24}"):
        weights = shutil.ignore_patterns("*.npz")
        shutil.copytree(kernel, folder / "quorum-md" / kernel.name, ignore=weights)
    return str(folder)


@pytest.fixture
def new_home(tmp_path, monkeypatch):
    """Without what is kept of files."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    compiled.kernel_code.cache_clear()
    yield tmp_path / "quorum-md"
    compiled.kernel_code.cache_clear()


def test_no_kernel_for_other_formulas(kernel_files, lj_file, tmp_path, monkeypatch):
    """Another formula under the same names, other models, no compiler: the file itself runs."""
    path, species = kernel_files["odd"]
    atoms = alloy(species)
    monkeypatch.setenv("XDG_CACHE_HOME", with_kernel(tmp_path))
    known = compiled.find_network

    def another(module):
        found = known(module)
        found[1]["net.shift"] = found[1]["net.shift"] + 1e-6
        return found

    with monkeypatch.context() as m:
        m.setattr(compiled, "find_network", another)
        without = load_potential(path)
        assert isinstance(without, MetatomicPotential)
    assert has_kernel(path) and not has_kernel(lj_file)
    np.testing.assert_allclose(
        without.evaluate(atoms)[0].energy_eV,
        load_potential(path).evaluate(atoms)[0].energy_eV,
        rtol=1e-12,
    )
    monkeypatch.setenv("QUORUM_KERNEL", "fastest")
    with pytest.warns(QuorumWarning, match="QUORUM_KERNEL: got fastest.* runs in torch"):
        assert not has_kernel(path)


@pytest.mark.parametrize(
    ("compiler", "said"),
    [("no-such-compiler -O3", r"no C\+\+ compiler \(no-such"), ("false", "its messages are in ")],
)
def test_without_a_compiler_torch_runs(compiler, said, kernel_files, new_home, monkeypatch):
    monkeypatch.setenv("CXX", compiler)
    with pytest.warns(QuorumWarning, match=f"{said}.* runs in torch"):
        assert not has_kernel(kernel_files["odd"][0])
    assert not list(new_home.glob("*-building-*"))


@pytest.mark.slow
def test_a_file_that_was_opened_once_needs_no_torch(kernel_files, tmp_path):
    """Nor does the kernel believe weights that are damaged, or of another file."""
    path = tmp_path / "model.pt"
    path.write_bytes(Path(kernel_files["odd"][0]).read_bytes())
    atoms = alloy(kernel_files["odd"][1])
    expected = load_potential(path).evaluate(atoms)[0].energy_eV
    code = (
        "import sys, pickle; from quorum_md.models import load_potential; "
        f"potential = load_potential({str(path)!r}); "
        "assert 'torch' not in sys.modules and 'vesin' not in sys.modules; "
        "print(pickle.loads(pickle.dumps(potential)).digest); "
        f"print(repr(potential.evaluate(pickle.loads({pickle.dumps(atoms)!r}))[0].energy_eV))"
    )
    told = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    digest, energy = told.stdout.split()
    assert digest == sha256_of(path) and float(energy) == expected
    kept = compiled.kept(digest, None)
    good = kept.read_bytes()
    for at in range(200, len(good), len(good) // 40):
        kept.write_bytes(good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :])
        assert load_potential(path).evaluate(atoms)[0].energy_eV == expected
    kept.write_bytes(good)


@pytest.mark.slow
def test_a_replaced_function_of_torch_does_not_matter(tmp_path, kernel_files):
    """torch_geometric replaces one by what TorchScript cannot compile; a file still opens."""
    path = tmp_path / "model.pt"
    path.write_bytes(Path(kernel_files["odd"][0]).read_bytes())
    code = (
        "import torch; plain = torch.index_select; "
        "torch.index_select = replaced = lambda *a, **k: plain(*a, **k); "
        f"from quorum_md.models import load_potential; load_potential({str(path)!r}); "
        "assert torch.index_select is replaced"
    )
    home = os.environ | {"XDG_CACHE_HOME": with_kernel(tmp_path)}
    subprocess.run([sys.executable, "-c", code], check=True, env=home)


def test_committees_of_several_files_have_none(tmp_path, kernel_files):
    from quorum_md.models.committee import assemble

    other = write_model(
        tmp_path / "other.pt",
        random_potential([79, 29, 47], 4, (5, 2, 7, 3, (13, 10)), 4.5, seed=8),
        [79, 29, 47],
    )
    path, _ = kernel_files["odd"]
    both = [MetatomicPotential(path), MetatomicPotential(other)]
    assemble(both, tmp_path / "two.pt", description="two")
    assert not has_kernel(tmp_path / "two.pt")


def test_a_failed_compilation_is_remembered_by_its_log(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("CXX", "false")
    with pytest.raises(Exception, match="its messages are in .*some-thing-build.log"):
        native.compile_once(
            "some thing",
            native.cache_folder() / "some-1",
            lambda: False,
            lambda folder: [["false", str(folder)]],
        )
    assert [path.name for path in native.cache_folder().glob("*build.log")] == [
        "some-thing-build.log"
    ]
