"""A DFT code that takes no time: the calculations run in this process, with a pair potential."""

import re
from concurrent.futures import Executor, Future
from pathlib import Path

import numpy as np
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from pair_dft import evaluate

from quorum_md.learning import learn

INPUT = """[structure]
file = "cell.xyz"
[dft]
command = "sh dft.sh {input} {output}"
atoms = 4
calculations = 9
[average]
observable = "lattice_parameter:fcc"
temperatures_K = [300]
error = 0.005
[run]
engine = "i-pi"
"""


def labelled(atoms, offset_eV=0.0, tension_eV_A3=0.0):
    """A copy with the results of the pair potential, and with the errors of other settings."""
    energy_eV, forces, stress = evaluate(atoms.positions, atoms.cell.array)
    stress = (stress + tension_eV_A3 * np.eye(3)).ravel()[[0, 4, 8, 5, 2, 1]]
    copy = atoms.copy()
    energy_eV += offset_eV * len(atoms)
    copy.calc = SinglePointCalculator(copy, energy=energy_eV, forces=forces, stress=stress)
    return copy


class InProcess(Executor):
    """An executor that skips the command. Its settings are the numbers in settings.py."""

    def __init__(self, folder, after=lambda atoms: atoms):
        self.folder, self.after, self.inputs = folder, after, []

    def submit(self, run):
        job, text = run.__self__, (self.folder / "settings.py").read_text()
        settings = {name: float(x) for name, x in re.findall(r"^(\w+_eV\w*) = (\S+)", text, re.M)}
        if not (job.folder / "output.extxyz").exists():
            self.inputs.append(atoms := read(job.folder / "input.extxyz"))
            (job.folder / ".settings").write_text(job.stamp)
            write(job.folder / "output.extxyz", self.after(labelled(atoms, **settings)))
        future = Future()
        future.set_result(run())
        return future


def prepare(folder):
    """A job script that runs label.py, which imports its settings."""
    write(folder / "cell.xyz", bulk("Cu", a=3.62), format="extxyz")
    (folder / "learn.toml").write_text(INPUT)
    (folder / "dft.sh").write_text('#SBATCH --time=01:00:00\npython ../../../label.py "$1" "$2"\n')
    (folder / "label.py").write_text('import settings\nopen("../../../INCAR")\n')
    (folder / "settings.py").write_text("offset_eV = 0.0\ntension_eV_A3 = 0.0\n")
    (folder / "INCAR").write_text("ENCUT = 400\n")
    return folder


def change(path, old, new):
    text = Path(path).read_text()
    assert old in text
    Path(path).write_text(text.replace(old, new))


def run_loop(folder, **options):
    """Exit code of the loop, all that it said, and the inputs that DFT got."""
    dft, said = InProcess(folder, **options), []
    code = learn(str(folder / "learn.toml"), executor=dft, tell=said.append)
    return code, "\n".join(said), dft.inputs
