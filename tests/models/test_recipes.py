"""The manual's recipes for MACE, DeePMD, NEP and ACE, with tiny models that are made here."""

import json
import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace

import h5py  # noqa: F401 - before LAMMPS, whose HDF5 it would take for its own
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.io import write
from mpi4py import MPI

from quorum_md import load_potential
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps.box import Frame
from quorum_md.lammps.plugin import build, is_built
from quorum_md.models.calculators import AsePotential
from quorum_md.phases.execution import cost as _cost
from quorum_md.phases.execution.preparation import checked
from quorum_md.phases.execution.runner import LammpsRunner
from quorum_md.phases.sampling.evaluator import Evaluator
from quorum_md.phases.search.by_potential import prepare_search
from quorum_md.phases.system.choices import Choices
from quorum_md.phases.system.input import read_phases

MANUAL = Path(__file__).parents[2] / "docs/how-to/models.md"
FILES = {"py": "members.py", "toml": "phases.toml", "text": "in.ace"}
SEEDS = (1, 2)
# Each package runs in a process of its own, as they change the state of torch and of logging.
OWN_RESULTS = """
import ase.io, numpy
atoms = ase.io.read("frame.traj")
rows = [[x.get_potential_energy(atoms), *x.get_forces(atoms).flat] for x in members]
numpy.save("own.npy", rows)
"""


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def plugin(monkeypatch):
    monkeypatch.setenv("QUORUM_PYTHON", sys.executable)
    if not is_built():
        build()


def needs(package):
    return pytest.mark.skipif(not find_spec(package), reason=f"needs the package {package}")


def has_pace():
    from lammps import lammps

    with lammps(cmdargs=["-screen", "none", "-log", "none"]) as engine:
        return engine.has_style("pair", "pace")


def run_python(*words):
    done = subprocess.run([sys.executable, *words], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def follow_recipe(title):
    """Write the files of a recipe, and run its commands of quorum."""
    section = MANUAL.read_text().split(f"\n### {title}\n")[1].split("\n##")[0]
    for language, text in re.findall(r"```(\w+)\n(.*?)```", section, re.DOTALL):
        if language in FILES:
            Path(FILES[language]).write_text(text)
        for line in re.findall("(?m)^quorum (.*)", text):
            words = [x for word in line.split() for x in sorted(Path().glob(word)) or [word]]
            run_python("-m", "quorum_md.cli", *words)


def make_frame(seed=0):
    atoms = bulk("Cu", cubic=True) * (2, 1, 1)
    atoms.cell[2, 0] = 0.3
    atoms.rattle(0.1, seed=seed)
    atoms.calc = EMT()
    atoms.get_forces()
    return atoms


def compare_with_calculators(code):
    """Compare LAMMPS, as the run file sets it up, with the `members` that some code defines."""
    atoms = make_frame()
    atoms.write("frame.traj")
    run_python("-c", code + OWN_RESULTS)
    own = np.load("own.npy")
    assert np.ptp(own[:, 0]) > 1e-5 and np.abs(own[:, 1:]).max() > 1e-4
    context = prepare_search(read_phases("phases.toml"), MPI.COMM_SELF)
    frame = Frame(atoms.cell.array, atoms.get_scaled_positions(), np.ones(len(atoms), dtype=int))
    with Evaluator(context, "copper", Path("log"), frame) as box:
        energy_eV, forces = box.evaluate(frame.cell_A, atoms.positions)
        np.testing.assert_allclose(energy_eV + box.gaps_eV(), own[:, 0], atol=1e-7)
    np.testing.assert_allclose(forces.ravel(), own[:, 1:].mean(axis=0), atol=1e-7)


@pytest.mark.slow
@needs("mace")
def test_the_recipe_for_mace(plugin):
    write("train.xyz", [make_frame(k) for k in range(4)])
    options = (
        "--train_file train.xyz --valid_file train.xyz --energy_key energy --forces_key forces "
        "--E0s average --hidden_irreps 4x0e --max_ell 1 --correlation 2 --r_max 3.5 "
        "--max_num_epochs 1 --batch_size 2 --device cpu --plot False"
    )
    for k, own in zip(SEEDS, ("", "--model ScaleShiftMACE --pair_repulsion"), strict=True):
        run_python(*f"-m mace.cli.run_train --name mace_{k} --seed {k} {options} {own}".split())
    follow_recipe("MACE")
    code = "from mace.calculators import MACECalculator\n"
    code += "members = [MACECalculator(f'mace_{k}.model', device='cpu') for k in (1, 2)]"
    compare_with_calculators(code)
    run_file = Path("phases.toml")
    run_file.write_text(run_file.read_text().replace("committee.pt", "mace_?.model"))
    compare_with_calculators(code)


@pytest.mark.slow
@needs("deepmd")
def test_the_recipe_for_deepmd(plugin):
    atoms = make_frame()
    Path("data/set.000").mkdir(parents=True)
    Path("data/type.raw").write_text("0\n" * len(atoms))
    arrays = {"box": atoms.cell.array, "coord": atoms.positions, "force": atoms.get_forces()}
    for name, values in (arrays | {"energy": atoms.get_potential_energy()}).items():
        np.save(f"data/set.000/{name}.npy", np.reshape(values, (1, -1)))
    for k in SEEDS:
        network = {"neuron": [4], "seed": k}
        descriptor = {"type": "se_e2_a", "sel": [30], "rcut": 4.0, "axis_neuron": 2, **network}
        options = {
            "model": {"type_map": ["Cu"], "descriptor": descriptor, "fitting_net": network},
            "loss": {"start_pref_e": 1, "start_pref_f": 1},
            "learning_rate": {"type": "exp", "start_lr": 1e-2, "stop_lr": 1e-3},
            "training": {"training_data": {"systems": ["data"], "batch_size": 1}, "numb_steps": 40},
        }
        Path("input.json").write_text(json.dumps(options))
        Path(f"seed{k}").mkdir()
        run_python("-m", "deepmd", "--tf", "train", "input.json", "--skip-neighbor-stat")
        run_python("-m", "deepmd", "--tf", "freeze", "-o", f"seed{k}/graph.pb")
    follow_recipe("DeePMD")
    compare_with_calculators(Path("members.py").read_text())


@needs("calorine")
def test_the_recipe_for_nep(plugin):
    head = "nep4 1 Cu\ncutoff 4 4 50 50\nn_max 1 1\nbasis_size 1 1\nl_max 4 0 0\nANN 2 0"
    for k in SEEDS:
        Path(f"seed{k}").mkdir()
        # 25 weights, 8 coefficients, and the scales of 10 descriptors
        numbers = np.random.default_rng(k).uniform(-0.3, 0.3, 43)
        np.savetxt(f"seed{k}/nep.txt", numbers, header=head, comments="")
    follow_recipe("NEP")
    compare_with_calculators(Path("members.py").read_text())


def write_ace(path, factor):
    """Write an ACE of one attractive function and a repulsive core, times a factor."""
    embedding = {"ndensity": 1, "FS_parameters": [1, 1], "npoti": "FinnisSinclair"}
    embedding |= {"rho_core_cutoff": 1e6, "drho_core_cutoff": 1}
    bond = {"nradmax": 1, "lmax": 0, "nradbasemax": 1, "radcoefficients": [[[1]]]}
    bond |= {"radbasename": "ChebExpCos", "radparameters": [1], "rcut": 4, "dcut": 0.1}
    bond |= {"prehc": 500 * factor, "lambdahc": 1}
    function = {"mu0": 0, "rank": 1, "ndensity": 1, "mus": [0], "ns": [1], "ls": [0]}
    function |= {"num_ms_combs": 1, "ms_combs": [0], "ctildes": [-factor]}
    Path(path).write_text(
        f"elements: [Cu]\nE0: [0]\ndeltaSplineBins: 0.001\nembeddings:\n  0: {embedding}\n"
        f"bonds:\n  [0, 0]: {bond}\nfunctions:\n  0: [{function}]\n"
    )


@pytest.mark.parametrize(
    ("is_there", "code", "words"), [(True, 0, "2 members"), (False, 2, "conda-forge")]
)
def test_the_recipe_for_ace_with_and_without_its_pair_style(is_there, code, words, capsys):
    if has_pace() != is_there:
        pytest.skip(f"needs a LAMMPS {'with' if is_there else 'without'} ML-PACE")
    for k in SEEDS:
        write_ace(f"seed{k}.yace", 1 + k / 20)
    follow_recipe("ACE")
    assert main(["phases", "phases.toml", "--check"]) == code
    assert words in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("name", "advice"),
    [("graph.pb", "import DP"), ("nep.txt", "import CPUNEP"), ("a.yace", "style pace")],
)
def test_a_file_of_another_code_is_answered_with_its_recipe(name, advice, capsys):
    Path(name).write_text("nep4_zbl 1 Cu\n" if name == "nep.txt" else "weights")
    with pytest.raises(QuorumError, match=re.escape(advice)):
        load_potential(name)
    Path("p.toml").write_text(f'[potential]\nmodel = "{name}"\n[search]\nformula = "Cu"')
    for words in (["import", name, "-o", "out.pt"], ["phases", "p.toml", "--check"]):
        assert main(words) == 2 and advice in capsys.readouterr().err


def test_a_calculator_that_lists_its_elements_names_the_one_that_it_lacks():
    class OfCopper(EMT):
        z_table = SimpleNamespace(zs=[29, 47])

    with pytest.raises(QuorumError, match="lacks Pb, and knows Cu, Ag"):
        AsePotential(OfCopper()).evaluate([bulk("Pb")])


COUNTED = """
from ase.calculators.emt import EMT

class Counted(EMT):
    def calculate(self, *arguments):
        super().calculate(*arguments)
        with open("calls", "a") as file:
            file.write(".")

members = [Counted()]
"""


@pytest.mark.slow
def test_the_timed_steps_are_calculated_although_ase_keeps_its_results(plugin, monkeypatch):
    Path("members.py").write_text(COUNTED)
    fcc = 'fcc = { structure = "fcc", formula = "Cu", lattice_A = 3.6 }'
    text = f'[potential]\nmodel = "members.py"\n[phases]\n{fcc}\n[state]\ntemperatures_K = 300\n'
    Path("phases.toml").write_text(f"{text}[run]\natoms = 32\n")
    # the clock counts calculations
    clock = SimpleNamespace(process_time=lambda: len(Path("calls").read_text()))
    monkeypatch.setattr(_cost, "time", clock)
    file = read_phases("phases.toml")
    *_, facts = checked(LammpsRunner(), file, Choices(), MPI.COMM_SELF)
    assert facts["fcc"][_cost.STEP_S] == pytest.approx(1, abs=0.2)
