"""Commands and Python of README and manual, run in order in a folder with the files they name."""

import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.lj import LennardJones as AseLennardJones
from ase.calculators.singlepoint import SinglePointCalculator

import forked
from quorum_md.cli import parser_of
from quorum_md.models import load_potential

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
HOW_TO = [
    "models",
    "averages",
    "figures",
    "structure",
    "combine",
    "own-committee",
    "is-it-good",
    "replica-exchange",
    "python",
]
PAGES = [*(ROOT / f"docs/how-to/{name}.md" for name in HOW_TO), ROOT / "docs/reference/python.md"]
TEXT = "\n".join([README, *(page.read_text() for page in PAGES)])


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```", TEXT, flags=re.M | re.S)


def test_no_page_is_left_out():
    tested = ("```console", "```python")
    pages = [p for p in (ROOT / "docs").rglob("*.md") if any(t in p.read_text() for t in tested)]
    assert set(pages) == set(PAGES)


def dft_like_frames(n):
    """Binary structures with energies and forces, standing in for a user's DFT data."""
    rng = np.random.default_rng(0)
    frames = []
    for i in range(n):
        atoms = bulk("Nb", "bcc", rng.uniform(3.1, 3.4), cubic=True) * 2
        atoms.symbols[rng.permutation(16)[:8]] = "Mo"
        atoms.rattle(0.1, rng=rng)
        atoms.calc = AseLennardJones(sigma=2.6, epsilon=0.4, rc=6.0, smooth=True)
        results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
        atoms.calc = SinglePointCalculator(atoms, **results)
        atoms.info["config_type"] = "even" if i % 2 else "odd"
        frames.append(atoms)
    return frames


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("readme")
    shutil.copy(ROOT / "inputs" / "ipi" / "start.xyz", folder)
    text = (ROOT / "inputs" / "ipi" / "npt.xml").read_text()
    steps = re.sub(r"<total_steps>[^<]*", "<total_steps> 600 ", text)
    (folder / "npt.xml").write_text(steps)
    for name in ("dft.extxyz", "run.xyz"):
        ase.io.write(folder / name, dft_like_frames(40))
    rng = np.random.default_rng(0)
    np.savetxt(folder / "members.txt", 0.01 * rng.normal(size=(40, 4)))
    np.savetxt(folder / "volumes.txt", 900 + rng.normal(size=40))
    lammps_log(folder)
    return folder


def lammps_log(folder):
    """log.lammps of inputs/lammps/in.nvt, with fewer atoms and steps."""
    from lammps_tools import run_lammps

    text = (ROOT / "inputs" / "lammps" / "in.nvt").read_text()
    script = "log log.lammps\n" + text.replace("0 4 0 4 0 4", "0 2 0 2 0 2")
    run_lammps(script, folder, 1, "-var", "steps", "1000")


def environment():
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "OMP_NUM_THREADS": "1"}


def single_model(folder):
    """repulsion.pt of the manual: any model with one member."""
    from toy_models import LennardJones, export

    module = LennardJones(2.6, 0.4, 4.5, [1.0])
    export(module, folder / "repulsion.pt", [41, 42], 4.5, ensemble=False)


# Each command runs in a fork of one process, so that the slow imports are done only once.
ONE_BY_ONE = """
import os, shlex, sys
import ase.io, matplotlib.pyplot, metatomic.torch, scipy.optimize
from quorum_md.cli import main

for k, command in enumerate(sys.argv[1:]):
    if os.fork() == 0:
        os.dup2(os.open(f"output.{k}", os.O_WRONLY | os.O_CREAT), 1)
        sys.argv = shlex.split(command)
        sys.exit(main())
    status = os.wait()[1]
    assert status == 0 and open(f"output.{k}").read().strip(), (command, status)
"""


def run_one_by_one(commands, folder, env):
    """Run commands `quorum …`; each must print something and succeed."""
    done = subprocess.run(
        [sys.executable, "-c", ONE_BY_ONE, *commands],
        cwd=folder,
        env=env,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"


@pytest.mark.slow
def test_commands(folder):
    single_model(folder)
    text = "".join(blocks("console")).replace("\\\n", "")
    commands = [line[2:] for line in text.splitlines() if line]
    assert len(commands) >= 8 and all(c.startswith("quorum ") for c in commands)
    run_one_by_one(commands, folder, environment())


@pytest.mark.slow
@pytest.mark.parametrize("code", blocks("python"))
def test_python(folder, code):
    done = forked.run(
        [sys.executable, "-c", code], cwd=folder, env=environment(), capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr


def test_what_is_named_exists():
    makefile = (ROOT / "Makefile").read_text()
    for target in re.findall(r"^make ([\w-]+)", README, flags=re.M):
        assert re.search(rf"^{target}:", makefile, flags=re.M), target
    links = [x for x in re.findall(r"\]\(([^)]+)\)", README) if "://" not in x]
    links += re.findall(r"`((?:driver|inputs|examples|tests)/[^`]*)`", README)
    for link in links:
        assert (ROOT / link.split("#")[0]).exists(), link


@pytest.mark.parametrize(
    "command",
    re.findall(
        r"`(?:mpiexec -n \d )?quorum ([\w-]+ [^`]+)`", README + (ROOT / "docs/index.md").read_text()
    ),
)
def test_commands_in_the_text_are_complete(command):
    name, *arguments = shlex.split(command)
    if "--help" not in arguments:
        assert parser_of(name).parse_args(arguments).debug is False


def test_the_demo_in_small(tmp_path):
    """`make demo` with fewer steps and atoms gives a table, numbers and a figure."""
    import json

    command = ["bash", str(ROOT / "examples" / "01-uncertain-alloy" / "run.sh")]
    options = ["--steps", "800", "--repeats", "2", "--temperatures", "300", "600", "900"]
    done = subprocess.run(
        [*command, *options, "--output", str(tmp_path)],
        env=environment(),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "C_p/k_B" in done.stdout
    report = json.loads((tmp_path / "results.json").read_text())
    assert [row["temperature_K"] for row in report["results"]] == [300, 600, 900]
    for row in report["results"]:
        # 16 atoms, a few ps: near the classical solid, no more
        assert 3.15 < row["lattice_A"]["mean"] < 3.35
        assert len(row["lattice_A"]["members"]) == report["n_members"]
        # a harmonic crystal without its centre of mass: 3/2 kT (N − 1)/N
        assert 0.6 < row["energy_meV_per_atom"]["mean"] / (0.129 * row["temperature_K"]) < 1.4
    assert (tmp_path / "results.png").stat().st_size > 20_000


@pytest.mark.slow
def test_two_ions_beyond_the_cutoff(tmp_path):
    """Both errors of examples/18-long-range/lode against quadrature for each member."""
    import json

    pytest.importorskip("torchpme")
    command = ["bash", str(ROOT / "examples/18-long-range/lode/run.sh"), str(tmp_path)]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    exact, *runs = (
        json.loads((tmp_path / f"{name}.json").read_text()) for name in ("exact", "lode", "short")
    )
    lode, short = (run["observables"][0] for run in runs)
    for name, run in (("lode", lode), ("short", short)):
        assert abs(run["mean"] - exact[name]["mean"]) < 3 * run["sampling_error"] < 0.1
    assert lode["verdict"] == "ok"
    spread = exact["lode"]["model_error"]
    assert abs(lode["model_error"] - spread) < 3 * lode["model_error_noise"] < spread / 3
    assert np.corrcoef(lode["members"], exact["lode"]["members"])[0, 1] > 0.9
    assert abs(exact["lode"]["mean"] - exact["truth"]) < 3 * lode["model_error"] < 0.1
    assert short["mean"] - exact["truth"] > 10 * short["sampling_error"]
    assert (short["verdict"], short["reason_kinds"]) == ("doubtful", ["constant_gaps"])


@pytest.mark.slow
def test_the_lammps_example_in_small(tmp_path):
    """Run examples/02-lammps-committee with fewer steps and atoms."""
    import json

    from lammps_tools import environment as with_plugin

    command = ["bash", str(ROOT / "examples" / "02-lammps-committee" / "run.sh")]
    done = subprocess.run(
        [*command, "--steps", "4000", "--output", str(tmp_path)],  # resolves the model error
        env=with_plugin() | {"PATH": environment()["PATH"]},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "v_lattice_A" in done.stdout and "PotEng/eV" in done.stdout
    report = json.loads((tmp_path / "results.json").read_text())
    _, volume, lattice = report["npt"]["observables"]
    assert len(volume["members"]) == 32 and volume["unit"] == "angstrom3"
    # a few ps: near the crystal, no more
    assert 3.15 < lattice["mean"] < 3.35
    assert volume["mean"] == pytest.approx(24 * lattice["mean"] ** 3, rel=1e-3)
    (energy,) = report["nvt"]["observables"]
    assert energy["unit"] == "electronvolt" and energy["model_error"] > 0
    assert (tmp_path / "results.png").stat().st_size > 20_000


@pytest.mark.slow
def test_the_short_range_order_example_in_small(tmp_path):
    """Run examples/03-short-range-order with fewer steps, atoms and temperatures."""
    import json

    from lammps_tools import environment as with_plugin

    command = ["bash", str(ROOT / "examples" / "03-short-range-order" / "run.sh")]
    options = ["--steps", "400", "--cells", "3", "--temperatures", "600", "1500"]
    done = subprocess.run(
        [*command, *options, "--output", str(tmp_path)],
        env=with_plugin() | {"PATH": environment()["PATH"]},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"1500K swaps: [1-9]\d+ trials", done.stdout) and "Nb-Mo" in done.stdout
    report = json.loads((tmp_path / "results.json").read_text())
    assert set(report) == {"600K", "1500K"}
    order = report["600K"]["observables"][0]
    alpha = np.array(order["mean"])
    assert alpha.shape == (2, 10) and np.array(order["members"]).shape == (32, 2, 10)
    assert np.abs(alpha).max() < 1.5 and (tmp_path / "results.png").stat().st_size > 20_000


@pytest.mark.slow
def test_the_replica_exchange_example_in_small(tmp_path):
    """Run examples/04-cantor-remd with fewer attempts."""
    import json

    from lammps_tools import environment as with_plugin

    command = ["bash", str(ROOT / "examples" / "04-cantor-remd" / "run.sh")]
    done = subprocess.run(
        [*command, "--attempts", "80", "--output", str(tmp_path)],
        env=with_plugin() | {"PATH": environment()["PATH"]},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "exchanges accepted" in done.stdout and "# quantity        rms z" in done.stdout
    alloy = json.loads((tmp_path / "results.a.json").read_text())
    assert len(alloy["temperature_K"]) == 25 and np.shape(alloy["Mo-Ta"]["members"]) == (25, 32)
    pair = json.loads((tmp_path / "results.b.json").read_text())
    assert pair["truth"]["energy"]["model"] is None and len(pair["z"]) == 8
    for name in ("remd", "truth"):
        assert 2.5 < pair[name]["heat_capacity"]["mean"][0] < 5
    for part in "ab":
        assert (tmp_path / f"results.{part}.png").stat().st_size > 20_000


@pytest.mark.slow
def test_the_alloy_of_25_elements_in_small(tmp_path):
    """Run examples/08-cantor-25 with three states and a few attempts, its slab included."""
    import json

    from lammps_tools import environment as with_plugin

    source = ROOT / "examples" / "08-cantor-25"
    work = tmp_path / "alloy"
    shutil.copytree(source, work, ignore=shutil.ignore_patterns("*.png"))
    env = with_plugin() | {"PATH": environment()["PATH"]}

    def run(command):
        done = subprocess.run(
            shlex.split(command), cwd=work, env=env, capture_output=True, text=True
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"

    changes = {"highest_K": 600, "lowest_K": 500, "n": 3, "attempts": 4, "every": 4}
    changes["trajectory"] = 1
    window = "short_range_order:shells=1,windows_A=[[1,3.85]]"
    observables = {"bulk": window, "truth": window, "surface": "composition:6"}
    for name in ("bulk", "surface", "truth", "cantor", "noble", "melt"):
        text = (work / f"{name}.toml").read_text()
        for key, value in changes.items():
            text = re.sub(rf"^{key} = \d+", f"{key} = {value}", text, flags=re.M)
        (work / f"{name}.toml").write_text(text)
        run(f"mpiexec -n 2 quorum remd {name}.toml")
    commands = []
    for name in ("bulk", "surface", "truth", "cantor", "noble"):
        observable = observables.get(name, "short_range_order:fcc,shells=1")
        about = f"{name}/records.h5 --observable {observable} --discard 0"
        commands.append(f"quorum reweight {about} --at-temperature 500 550 --json {name}.json")
    commands += ["quorum plot bulk.json -o order.png", "quorum plot surface.json -o surface.png"]
    # SevenNet is not installed here, so the committee scores its own run
    about = "truth/trajectories/state-000.extxyz --models hea25 --driven-by mean"
    commands.append(f"quorum score {about} -o scored.extxyz")
    run_one_by_one(commands, work, env)
    order = json.loads((work / "bulk.json").read_text())["temperatures"][0]["observables"][0]
    assert np.shape(order["mean"]) == (1, 325) and len(order["members"]) == 32
    layers = json.loads((work / "surface.json").read_text())["temperatures"][0]["observables"][0]
    np.testing.assert_allclose(np.sum(layers["mean"], axis=0), 1.0)
    run(f"{shlex.quote(sys.executable)} elements.py elements.png")
    run(f"{shlex.quote(sys.executable)} truth.py scored.extxyz 500")
    for name in ("order", "surface", "elements"):
        assert (work / f"{name}.png").stat().st_size > 20_000


@pytest.mark.slow
def test_the_recipe_of_hea25v2_in_small(tmp_path):
    """Run examples/08-cantor-25/members.py with few cells, which a member of hea25 labels."""
    from lammps_tools import environment as with_plugin

    shutil.copy(ROOT / "examples" / "08-cantor-25" / "members.py", tmp_path)
    lines = "from quorum_md.models.density.properties import single_member"
    lines += "\nfrom metatomic_ase import MetatomicCalculator"
    lines += "\nmembers = [MetatomicCalculator(single_member('hea25', 3))]\n"
    (tmp_path / "sevennet.py").write_text(lines)
    for step in ("structures", "label", "draw"):
        words = [sys.executable, "members.py", step, "cells", "--size", "0.06"]
        subprocess.run(words, cwd=tmp_path, env=with_plugin(), check=True)
    frames = ase.io.read(tmp_path / "cells" / "alloys.extxyz", ":")
    found = load_potential(tmp_path / "cells" / "hea25v2.pt").evaluate(frames, forces=False)
    z = [
        (x.energy_eV - atoms.get_potential_energy()) / x.spread_eV
        for x, atoms in zip(found, frames, strict=True)
    ]
    assert len(z) > 8 and 0.7 < np.sqrt(np.mean(np.square(z))) < 1.4


@pytest.mark.slow
def test_a_metal_with_hot_electrons_in_small(tmp_path):
    """The commands of examples/09-hot-electrons, with fewer structures, epochs and steps."""
    import json

    from lammps_tools import environment as with_plugin

    source = ROOT / "examples" / "09-hot-electrons"
    work = shutil.copytree(source, tmp_path / "metal")
    (commands,) = re.findall(r"^```\n(.*?)^```", (source / "README.md").read_text(), re.M | re.S)
    commands = commands.replace(" 600 ", " 80 ").replace("--epochs 30", "--epochs 5 --members 8")
    commands = commands.replace("--axis", "--members 8 --axis").replace("lmp", "lmp -var steps 30")
    commands = commands.replace("heat_capacity", "heat_capacity --discard 0 --json found.json")
    done = subprocess.run(
        [
            "bash",
            "-e",
            "-c",
            commands.replace("--observable Press", "--observable Press --discard 0"),
        ],
        cwd=work,
        env=with_plugin() | {"PATH": environment()["PATH"]},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr
    (capacity,) = json.loads((work / "found.json").read_text())["observables"]
    assert capacity["name"] == "heat_capacity(dos.pt:dos)" and 0.3 < capacity["mean"] < 0.5
    # the mean of the members drives LAMMPS, and energies are those of Python
    from quorum_md.models import load_potential
    from quorum_md.observables import Trajectory
    from quorum_md.runs.lammps import load_run

    run = load_run([work / "hot.log"], discard=0)
    last = Trajectory(work / "hot.pt.dump").read().atoms(-1)
    energies = load_potential(work / "hot.pt").evaluate([last])[0].member_energies_eV
    np.testing.assert_allclose(energies, run.energies_eV[-1], atol=2e-3)


def test_the_entropy_of_order_is_that_of_the_example(capsys):
    example = ROOT / "examples" / "03-short-range-order"
    entropy = runpy.run_path(str(example / "hot_cells.py"))["entropy"]
    entropy(str(example / "hot_cells.extxyz"), "nbmotaw")
    found = re.findall(r"[-+]0\.\d+ ± 0\.\d+", capsys.readouterr().out)
    page = (example / "README.md").read_text(encoding="utf-8").replace("−", "-")
    assert len(found) == 3 and all(value in page for value in found)
