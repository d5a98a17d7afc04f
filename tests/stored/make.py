#!/usr/bin/env python3
"""Store small data of every kind as the present version does: ``make.py NAME [KIND …]``.

It takes five minutes. Do this for each released version that has a new format, with its number as
NAME, and commit the new folder; `test_stored.py` opens it from then on. Never change the folder of
a released version. New kinds of data get their commands here, and a function there.
"""

import json
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

import ase.io
import numpy as np
from ase.build import bulk
from ase.calculators.lj import LennardJones
from ase.calculators.singlepoint import SinglePointCalculator

HERE = Path(__file__).parent
sys.path += [str(HERE), str(HERE.parent)]

from test_stored import FIT, KINDS, LEARNING_TRIALS, VERIFY, change, copy_of, read  # noqa: E402

from ipi_tools import run  # noqa: E402
from quorum_md.base import files, native  # noqa: E402
from quorum_md.swaps.chain import SwapMonteCarlo  # noqa: E402

INPUTS = "4b1093a"  # the version whose input files are used again
SMALL = "--members 4 --epochs 3 --radial 4 --alchemical 2 --channels 6 --partners 2 --hidden 8"
COMMANDS = f"""
models: quorum fit data.extxyz -o fitted.pt --cutoff 4.0 {SMALL}
models: quorum fit data.extxyz -o other.pt --cutoff 3.5 --seed 2 {SMALL}
models: quorum fit data.extxyz -o charged.pt --cutoff 4.0 --charges Nb=0.2,Mo=-0.2 {SMALL}
models: quorum calibrate fitted.pt data.extxyz -o calibrated.pt
models: quorum import fitted.pt other.pt -o joined.pt
models: quorum import other.pt --member 0 -o single.pt
models: quorum baseline calibrated.pt single.pt --sigma 2.0 --align data.extxyz -o safe.pt
remd: quorum remd run.toml
pin: quorum pin run pin.toml
score: quorum score ../models/data.extxyz --models ../models/fitted.pt --driven-by mean \
-o scored.extxyz
score: quorum reweight scored.extxyz --temperature 3000 --discard 0 --record record.h5 \
--json results.json
restart: lmp -in in.first
ipi: quorum i-pi input.xml
phases: quorum phases phases.toml
phases: quorum {VERIFY}
"""
PHASES = """[potential]
script = "../pin/in.pin"
[state]
temperatures_K = [88, 104]
pressure_GPa = 0.0915
[phases]
fcc = { structure = "fcc", formula = "Ar" }
melt = { melt = "Ar" }
[goal]
error_K = 5
[run]
atoms = 108
"""
ARGON = """from ase.calculators.lj import LennardJones


def calculator(atoms):
    return LennardJones(sigma=3.405, epsilon=0.0106, rc=7.5)
"""
# a fit that saves its state after every epoch, and is killed after the fifth
KILLED_FIT = """import os, signal, sys
from quorum_md.cli import main
from quorum_md.models.density import training

def save(self, save=training.Kept.save, **state):
    save(self, **state)
    if state["epochs"] == 5:
        os.kill(os.getpid(), signal.SIGKILL)

training._KEEP_S, training.Kept.save = 0.0, save
main(sys.argv[1:])
"""


def structures(n):
    """Nb-Mo, 16 atoms each, with the energies of a toy potential."""
    rng = np.random.default_rng(0)
    for k in range(n):
        atoms = bulk("Nb", "bcc", rng.uniform(3.1, 3.4), cubic=True) * 2
        atoms.symbols[rng.permutation(16)[:8]] = "Mo"
        atoms.rattle(0.1, rng=rng)
        atoms.calc = LennardJones(sigma=2.6, epsilon=0.4, rc=6.0, smooth=True)
        found = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
        atoms.calc = SinglePointCalculator(atoms, **found)
        atoms.info["step"] = 10 * k
        yield atoms


def learn(half, finished):
    """A loop that is killed in the DFT of its second round, and the same loop at its end."""
    command = [sys.executable, "-m", "quorum_md.cli", "learn", "learn.toml"]
    loop, n_before = subprocess.Popen(command, cwd=half), None
    while loop.poll() is None:
        time.sleep(0.2)
        n_results = len([*half.glob("learn/dft/*/output.extxyz")])
        if n_before is None and (half / "learn" / "round-02" / "wanted.extxyz").exists():
            n_before = n_results
        if n_before is not None and n_results >= n_before + 3:
            loop.kill()
    assert loop.returncode < 0, "the loop ended by itself"
    time.sleep(10)  # for the calculation that it has left behind
    shutil.copytree(half, finished, dirs_exist_ok=True)
    subprocess.run(command, cwd=finished, check=True)


def forget_places(folder):
    """Replace the folders of this machine in all files by /gone___, with as many letters."""
    places = folder, native.cache_folder(), sys.prefix, sys.base_prefix, HERE.parents[1]
    temporary = re.compile(re.escape(tempfile.gettempdir().encode()) + rb"/tmp\w{8}")
    for path in filter(Path.is_file, folder.rglob("*")):
        content = before = path.read_bytes()
        for place in sorted((str(x).encode() for x in places), key=len, reverse=True):
            content = content.replace(place, b"/gone".ljust(len(place), b"_"))
        content = temporary.sub(lambda found: b"/gone".ljust(len(found[0]), b"_"), content)
        if content != before:
            is_sealed = files.check_seal(path)
            path.write_bytes(content[: -len(files.SEAL) - 65] if is_sealed else content)
            if is_sealed:
                files.seal(path)
            elif path.suffix == ".json" and "has_checksum" in (stored := json.loads(content)):
                del stored["has_checksum"], stored["checksum"]
                files.write_json(path, stored)


def pack(folder, target, kinds=KINDS):
    """Write the folders of all kinds to an archive, without owners and times."""

    def plain(entry):
        if "__pycache__" in entry.name:
            return None
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)

    with tarfile.open(target, "w:xz", format=tarfile.USTAR_FORMAT, preset=9) as archive:
        for kind in kinds:
            archive.add(folder / kind, kind, filter=plain)


def store(folder, inputs, kinds):
    """Run these kinds, and leave what is not needed again."""
    for kind in KINDS:
        (folder / kind).mkdir(parents=True)
        for path in inputs.glob(f"{kind}/*"):
            if path.name.startswith("in.") or path.suffix in (".toml", ".xml", ".xyz", ".py"):
                shutil.copy(path, folder / kind)
    (folder / "phases" / "phases.toml").write_text(PHASES)
    (folder / "phases" / "dft.py").write_text(ARGON)
    change(folder / "restart" / "in.first", "4711 600.0", "4711 600.0 learn 100")
    change(folder / "ipi" / "input.xml", "<?quorum-swaps ", '<?quorum-swaps learn="100" ')
    frames = list(structures(60))
    ase.io.write(folder / "models" / "data.extxyz", frames)
    for kind in ("models", "ipi"):
        ase.io.write(folder / kind / "start.extxyz", frames[0])
    for line in filter(None, COMMANDS.splitlines()):
        kind, _, words = line.partition(": ")
        if kind in kinds:
            code, out, err = run(folder / kind, *words.split())
            assert code == 0, out + err
    model = folder / "models" / "fitted.pt"
    chain = SwapMonteCarlo(frames[0], model, temperature_K=2000, seed=7, learn=LEARNING_TRIALS)
    chain.run(200)
    chain.save(folder / "swaps" / "chain.json")
    needless = ("data.extxyz", "other.pt", "single.pt", "log.lammps", "EXIT", "*lock", "*.swaps_*")
    for path in (one for pattern in needless for one in folder.rglob(pattern)):
        path.unlink()
    ase.io.write(folder / "fit" / "data.extxyz", frames[:20])
    if "fit" in kinds:
        subprocess.run([sys.executable, "-c", KILLED_FIT, *FIT.split()], cwd=folder / "fit")
        assert (folder / "fit" / "mine.pt.training").exists()
    if {"half", "finished"} & {*kinds}:
        learn(folder / "half", folder / "finished")
    forget_places(folder)


if __name__ == "__main__":
    name, *asked = sys.argv[1:]
    kinds = [kind for kind in KINDS if not asked or kind in ("models", *asked)]
    (HERE / name).mkdir(exist_ok=True)
    assert not (HERE / name / "data.tar.xz").exists(), "stored data are never replaced"
    with tempfile.TemporaryDirectory() as scratch:
        store(Path(scratch, "made"), copy_of(INPUTS, Path(scratch)), kinds)
        pack(Path(scratch, "made"), HERE / name / "data.tar.xz", kinds)
        work = copy_of(name, Path(scratch))
        expected = {kind: read(kind, work) for kind in kinds}
    (HERE / name / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
