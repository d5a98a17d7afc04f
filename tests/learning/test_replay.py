"""Results of Quantum ESPRESSO from whole runs of the loop, replayed without DFT.

The settings are in docs/how-to/dft-codes.md. The loop need not ask for the structures that it asked
for then: it gets all results as `results`, and perfect crystals of any shape and volume from a
polynomial through the first seven.
"""

from concurrent.futures import Executor, Future
from contextlib import suppress
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from numpy.polynomial import Polynomial

from quorum_md.base.files import read_json
from quorum_md.errors import QuorumError
from quorum_md.learning import learn
from quorum_md.learning.averages.crystal import is_crystal_of
from quorum_md.models.dft.moments import other_state
from quorum_md.models.dft.store import matched

KEPT = Path(__file__).with_name("espresso")
CELLS = {"Al": bulk("Al", a=4.0), "Fe": bulk("Fe", a=2.85)}  # iron has 2.3 μB
LATTICES = {"Al": "fcc", "Fe": "bcc"}
# lattice parameter at 300 K by the whole run, and both of its errors together, in Å
FOUND_A = {"Al": (3.9812, 0.0063), "Fe": (2.8510, 0.0033)}
INPUT = """[structure]
file = "cell.xyz"
[dft]
command = "true {{input}} {{output}}"
atoms = 4
calculations = 1000
results = "{results}"
[average]
observable = "lattice_parameter:{lattice}"
temperatures_K = [300]
error = {error}
[committee]
epochs = 40
[run]
steps = 3000
"""


class NotKept(Exception):
    """The loop asks for a structure that only DFT could answer."""


class Replay(Executor):
    """Kept results in place of DFT."""

    def __init__(self, name):
        self.frames, self.cell = read(KEPT / f"{name}.extxyz.xz", ":"), CELLS[name[:2]]
        self.perfect = [atoms for atoms in self.frames if is_crystal_of(atoms, self.cell)]

    def of_perfect_crystal(self, quantity, atoms):
        volumes_A3 = [x.get_volume() / len(x) for x in self.perfect]
        curve = Polynomial.fit(volumes_A3, [*map(quantity, self.perfect)], len(volumes_A3) - 1)
        return curve(atoms.get_volume() / len(atoms))

    def result(self, atoms):
        for kept in self.frames:
            with suppress(QuorumError):
                return matched(atoms, kept)
        if not is_crystal_of(atoms, self.cell):
            raise NotKept
        energy_eV = self.of_perfect_crystal(lambda x: x.get_potential_energy() / len(x), atoms)
        stress = self.of_perfect_crystal(lambda x: x.get_stress()[:3].mean(), atoms)
        atoms.calc = SinglePointCalculator(
            atoms,
            energy=energy_eV * len(atoms),
            forces=np.zeros((len(atoms), 3)),
            stress=np.array([stress] * 3 + [0.0] * 3),
        )
        return atoms

    def submit(self, run):
        folder, future = run.__self__.folder, Future()
        write(folder / "output.extxyz", self.result(read(folder / "input.extxyz")))
        future.set_result(run())
        return future


def replay(name, folder, error=0.01, as_results=False):
    """Exit code of the loop, or None where it needs new DFT; and all that it said."""
    element, said = name[:2], []
    write(folder / "cell.xyz", CELLS[element], format="extxyz")
    results = KEPT / f"{name}.extxyz.xz" if as_results else ""
    text = INPUT.format(results=results, lattice=LATTICES[element], error=error)
    (folder / "learn.toml").write_text(text.replace('results = ""\n', ""))
    try:
        code = learn(str(folder / "learn.toml"), executor=Replay(name), tell=said.append)
    except NotKept:
        code = None
    return code, "\n".join(said)


def test_the_low_cutoff_of_aluminium_is_refused(tmp_path):
    code, said = replay("Al-12Ry", tmp_path, error=0.005)
    assert code == 4 and "differ by 2.3 GPa" in said
    assert len(read(tmp_path / "learn" / "labels.extxyz", ":")) == 7


def test_iron_has_one_magnetic_state():
    frames = Replay("Fe").frames
    for k, atoms in enumerate(frames):
        assert not other_state(atoms, frames[:k])
        assert (atoms.get_initial_magnetic_moments() == 2.3).all()
    frames[-1].calc.results["magmoms"][0] *= -1
    assert "flipped" in other_state(frames[-1], frames[:-1])


@pytest.mark.slow
@pytest.mark.parametrize("element", CELLS)
def test_the_lattice_parameter_from_the_kept_results(tmp_path, element):
    """Another fit and another run give it again."""
    code, said = replay(element, tmp_path, error=0.02, as_results=True)
    assert code in (0, None) and "cutoff" not in said
    (value,) = read_json(tmp_path / "learn" / "rounds.json", "")["rounds"][0]["values"]
    found_A, error_A = FOUND_A[element]
    error_A = np.linalg.norm([error_A, value["sampling_error"], value["model_error"]])
    assert abs(value["mean"] - found_A) < 3 * error_A < 0.05
