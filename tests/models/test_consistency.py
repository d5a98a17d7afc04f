"""A model is tested for its stress against its energy, and for its energy against its size."""

import warnings

import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from mpi4py import MPI

import ipi_tools
import pin_tools
import remd_tools
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.ipi.run import check_input
from quorum_md.lammps import probe
from quorum_md.models.checks.derivatives import check_size, check_stress
from quorum_md.models.load import load_quietly
from quorum_md.phases import analyse, run
from quorum_md.phases.sampling import checks
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.probe import probe_potential

MEMBERS = """
import numpy as np
from ase.calculators.calculator import Calculator
from vesin import NeighborList


class Morse(Calculator):
    implemented_properties = ["energy", "forces", "stress"]
    finder = NeighborList(cutoff=4.0, full_list=False)

    def calculate(self, atoms=None, properties=None, system_changes=None):
        super().calculate(atoms)
        i, j, r, d = self.finder.compute(atoms.positions, atoms.cell.array, True, "ijdD")
        x, s = np.exp(-1.6 * (r - 2.6)), 1 - (r / 4) ** 8
        u, slope = 0.343 * (x * x - 2 * x), 3.2 * 0.343 * (x - x * x)
        pulls = (slope * s * s - 16 * u * s * (1 - s) / r) / r * d.T
        i, j, n = i.astype(int), j.astype(int), len(atoms)
        self.results = {{
            "energy": (u * s * s).sum() + {size_eV} * n * n,
            "forces": np.transpose([np.bincount(i, y, n) - np.bincount(j, y, n) for y in pulls]),
            "stress": {factor} * pulls @ d / atoms.get_volume(),
        }}


members = Morse()
"""
PHASES = """
[potential]
model = "members.py"
[phases]
fcc = { structure = "fcc", formula = "Cu", atoms = 32 }
[state]
temperatures_K = [600]
[goal]
error_meV = 20
"""
COPPER = bulk("Cu", a=3.6, cubic=True) * 2
IN_GPA = "its stress is 160 times the slope of its energy, as if it were in GPa"


@pytest.fixture
def write_members(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "phases.toml").write_text(PHASES)
    COPPER.write(tmp_path / "copper.extxyz")

    def write(factor=1.0, size_eV=0.0):
        (tmp_path / "members.py").write_text(MEMBERS.format(factor=factor, size_eV=size_eV))

    return write


class SizedOnce(EMT):
    """Keeps its number of atoms until ASE calls `set_atoms`, as CPUNEP of calorine 3.5 does."""

    n_atoms = None

    def set_atoms(self, atoms):
        self.n_atoms = None

    def calculate(self, atoms, properties, system_changes):
        self.n_atoms = self.n_atoms or len(atoms)
        super().calculate(atoms[: self.n_atoms], properties, ["numbers"])
        self.atoms = atoms.copy()


class NeverResized(SizedOnce):
    def set_atoms(self, atoms):
        pass


def test_a_calculator_is_attached_anew_for_another_number_of_atoms():
    calculator = SizedOnce()
    potential, larger = load_quietly(calculator), COPPER * (1, 1, 2)
    small, large = potential.evaluate([COPPER, larger])
    assert large.energy_eV == pytest.approx(2 * small.energy_eV)
    own = COPPER.copy()
    own.calc = calculator
    own.get_potential_energy()
    assert potential.evaluate(larger)[0].energy_eV == pytest.approx(large.energy_eV)
    assert not check_size(potential, COPPER)


def test_a_calculator_that_keeps_its_size_is_found():
    potential = load_quietly(NeverResized())
    assert "in a doubled cell" in check_size(potential, COPPER)
    with pytest.raises(QuorumError, match="gives 96 numbers for its forces, expected 192"):
        potential.evaluate(COPPER * (1, 1, 2))


@pytest.mark.parametrize("scale", [0.9, 0.985, 1.0, 1.1])  # with the minimum of the energy
@pytest.mark.parametrize(
    ("factor", "words"),
    [(160.2177, IN_GPA), (-1602.177, "kbar"), (0.005446, "Hartree"), (-1, "is -1 "), (0, "is 0 ")],
)
def test_a_stress_is_compared_with_the_energy(write_members, scale, factor, words):
    atoms = COPPER.copy()
    atoms.set_cell(scale * atoms.cell, scale_atoms=True)
    write_members()
    assert not check_stress(load_quietly("members.py"), atoms)
    write_members(factor)
    assert words in check_stress(load_quietly("members.py"), atoms)


@pytest.mark.parametrize("words", [["copper.extxyz"], ["--elements", "Cu"]])
def test_check_warns_of_stress_and_size(write_members, capsys, words):
    write_members(160.2177, 0.01)
    main(["check", "members.py", *words, "--seconds", "0.01"])
    text = capsys.readouterr().err
    assert IN_GPA in text and "in a doubled cell" in text


@pytest.mark.parametrize(
    ("factor", "size_eV", "words"),
    [(1, 0, ""), (160.2177, 0, IN_GPA), (1.2, 0, "its forces miss"), (1, 1e-3, "a doubled cell")],
)
def test_phases_tests_a_model(write_members, capsys, factor, size_eV, words):
    write_members(factor, size_eV)
    with open("phases.toml", "a") as file:
        file.write("[phases.bcc]\nstructure = 'bcc'\nformula = 'Cu'\natoms = 54\n")
    assert main(["phases", "phases.toml", "--check"]) == (2 if words else 0)
    assert words in capsys.readouterr().err


@pytest.mark.slow
def test_a_folder_that_has_begun_with_a_wrong_stress_is_not_locked(write_members, monkeypatch):
    write_members(2, 1e-3)
    with monkeypatch.context() as former:
        former.setattr(probe, "_check_stress", lambda _: "")
        former.setattr(checks, "_refuse_model", lambda *_: None)
        assert run("phases.toml", MPI.COMM_WORLD) == 0
    with pytest.warns(QuorumWarning, match="in a new folder") as warned:
        assert run("phases.toml", MPI.COMM_WORLD) == 0
    assert any("its stress is 2 times" in str(x.message) for x in warned)
    diagram = analyse("phases.toml")
    result = diagram.free_energy(diagram.phases[0], diagram.temperatures_K[0])
    assert result.verdict != "ok" and "other_potential" in result.reason_kinds


@pytest.mark.parametrize("engine", ["lammps", "i-pi"])
def test_pin_refuses_a_wrong_stress(write_members, tmp_path, engine):
    write_members(160.2177)
    potential = {"script": None, "model": "members.py", "elements": ["Cu"], "timestep_fs": 2}
    crystal = {"formula": "Cu", "lattice_A": 3.6}
    file = pin_tools.read(tmp_path, potential=potential | {"engine": engine}, crystal=crystal)
    with pytest.raises(QuorumError, match=IN_GPA):
        probe_potential(file, build_box(file).atoms)


@pytest.mark.slow
@pytest.mark.parametrize("has_barostat", [False, True])
def test_remd_refuses_a_wrong_stress_only_with_a_barostat(write_members, tmp_path, has_barostat):
    write_members(160.2177)
    move = "npt temp ${temperature} ${temperature} 0.1 iso ${pressure} ${pressure} 1"
    move = move if has_barostat else "nvt temp ${temperature} ${temperature} 0.1"
    script = f"pair_style quorum members.py\npair_coeff * * Cu Ni\nfix move all {move}\n"
    states = {"temperatures_K": [600, 620], "pressure_GPa": 0.0 if has_barostat else None}
    tables = {"states": states, "exchange": {"attempts": 1}}
    remd_tools.write_run(tmp_path, remd_tools.box("2 2 2"), script, **tables)
    assert (IN_GPA in remd_tools.remd(tmp_path, 1, code=2 * has_barostat)) == has_barostat


def test_i_pi_refuses_a_wrong_stress_only_with_a_barostat(write_members, tmp_path):
    write_members(160.2177)
    COPPER.write(tmp_path / "start.xyz")

    def check(**keys):
        tags = {"force_field": ipi_tools.direct(model="members.py")}
        text = ipi_tools.simulation(**tags, systems=ipi_tools.system(**keys), members=False)
        (tmp_path / "input.xml").write_text(text)
        with warnings.catch_warnings(action="ignore"):  # of a single member
            check_input("input.xml")

    check()
    tau = "<tau units='femtosecond'> 250 </tau>"
    barostat = f"<barostat mode='isotropic'>{tau}<thermostat mode='langevin'>{tau}</thermostat>"
    pressure = "<pressure units='gigapascal'> 0 </pressure>"
    with pytest.raises(QuorumError, match=IN_GPA):
        check(mode="npt", ensemble=pressure, barostat=f"{barostat}</barostat>")
