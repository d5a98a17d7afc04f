#!/usr/bin/env python3
"""Store small folders of the workflows: ``make_workflows.py NAME [KIND …]``.

It takes 40 minutes, and adds an archive and its expected numbers for each kind to NAME/workflows.
`test_stored_workflows.py` opens them from then on. An archive that exists is never replaced.
"""

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import zlib
from pathlib import Path

import ase.io
import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.calculators import emt
from make import ARGON, HERE, PHASES, copy_of, forget_places, pack
from test_stored import SMALL, change
from test_stored_workflows import (
    COMMANDS,
    VERIFY_STATE,
    continued,
    opened,
    results_of,
    serve_ipi,
    unpacked,
)

import argon_tools
import ipi_tools
import swap_tools
from morse_members import write_members
from quorum_md.structures.trajectory import Trajectory
from water_like import bonds_of, water

# the command, whose loop of `learn` ends its pinning after two parts
MAIN = """import sys
from quorum_md.cli import main
from quorum_md.learning.averages.goals import melting_point
melting_point._MOST_PARTS = 1
sys.exit(main())
"""
QUORUM = [sys.executable, "-c", MAIN]
POSITIONS = 2  # first column of these in the dump of a small cell
FORCES = 5
N_COLUMNS = 8
EMT = "from ase.calculators.emt import EMT\n\n\ndef calculator(atoms):\n    return EMT()\n"
IONS = '''"""Rigid ions: an Ewald sum and Born–Mayer repulsion."""
import numpy as np
from ase.calculators.calculator import Calculator
from scipy.special import erfc
from vesin import ase_neighbor_list

ALPHA = 0.3


class Ions(Calculator):
    implemented_properties = ["energy", "forces", "stress"]

    def calculate(self, atoms, *arguments):
        super().calculate(atoms, *arguments)
        q = np.where(atoms.numbers == 11, 1, -1) * 14.399645**0.5
        i, j, r, vectors = ase_neighbor_list("ijdD", atoms, 11.0)
        repulsion = 1200 * np.exp(-r / 0.32)
        screened = q[i] * q[j] * erfc(ALPHA * r) / r
        gaussian = q[i] * q[j] * 2 * ALPHA / np.pi**0.5 * np.exp(-((ALPHA * r) ** 2))
        gradients = -((repulsion / 0.32 + (screened + gaussian) / r) / r)[:, None] * vectors
        n = int(atoms.cell.lengths().max() / 3) + 1
        indices = np.indices([2 * n + 1] * 3).reshape(3, -1).T - n
        k = 2 * np.pi * indices[indices.any(axis=1)] @ atoms.cell.reciprocal()
        k2 = (k**2).sum(axis=1)
        weights = 2 * np.pi / atoms.get_volume() * np.exp(-k2 / (4 * ALPHA**2)) / k2
        waves = q[:, None] * np.exp(1j * atoms.positions @ k.T)
        terms = weights * abs(waves.sum(axis=0)) ** 2
        energy = (repulsion + screened).sum() / 2 + terms.sum() - ALPHA / np.pi**0.5 * q @ q
        forces = 2 * (weights * (waves * waves.sum(axis=0).conj()).imag) @ k
        np.add.at(forces, i, gradients)
        virial = gradients.T @ vectors / 2 - terms.sum() * np.eye(3)
        virial += k.T * terms * (2 / k2 + 0.5 / ALPHA**2) @ k
        stress = virial.flat[[0, 4, 8, 5, 2, 1]] / atoms.get_volume()
        self.results = {"energy": energy, "forces": forces, "stress": stress}


def calculator(atoms):
    return Ions()
'''
LEARN = """[structure]
file = "cell.xyz"
{structure}
[dft]
calculator = "dft.py:calculator"
reuse_process = true
{dft}
[average]
{average}
[committee]
members = 16
cutoff_A = 4.2
epochs = 40
[run]
steps = 2000
timestep_fs = 5
{more}
"""
FROM_DFT = """[dft]
calculator = "dft.py:calculator"
reuse_process = true
atoms = 32
[search]
formula = "Cu"
above_hull_meV = 0
[committee]
members = 16
cutoff_A = 4.2
epochs = 40
[goal]
error_K = 80
"""
SEARCH = """[potential]
script = "in.potential"
elements = ["Ar"]
[state]
pressure_GPa = 0.1
[search]
formula = "Ar"
[goal]
error_K = 5
[run]
atoms = 108
"""
SEARCH_OF_ALLOYS = """[potential]
script = "in.potential"
elements = ["Cu", "Au"]
[state]
temperatures_K = {range_K}
[search]
{search}
[goal]
most_steps = 1000
[run]
atoms = 64
"""
LEFT_OUT = ["Cu3Au-D0_19", "CuAu2-C11_b"]
SMALL_FROM_DFT = """[dft]
calculator = "dft.py:calculator"
atoms = {n_atoms}
{dft}
{phases}
[state]
temperatures_K = {range_K}
[committee]
members = 16
cutoff_A = 4.0
epochs = 30
[goal]
error_K = 300
most_steps = 1000
[run]
atoms = 64
"""
COPPER = """units metal
lattice fcc 3.6
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 63.5
pair_style quorum fitted.pt
pair_coeff * * Cu
compute members all pair quorum
timestep 0.005
velocity all create 600 1 mom yes
fix move all nph iso 0 0 0.4 ptemp 300
fix bath all langevin 300 300 0.2 1 zero yes
thermo_style custom step temp pe vol c_members[*]
thermo_modify norm no format float %.15g
thermo 20
dump atoms all custom 20 run.dump id element x y z
dump_modify atoms element Cu sort id units yes
run 10000
"""
CURRENTS = """units metal
lattice fcc 3.8
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 63.5
pair_style quorum {model}
pair_coeff * * Cu
timestep 0.004
velocity all create 5000 {seed} mom yes
fix move all nve
fix bath all temp/rescale 10 1800 1800 0 1
run 1000
unfix bath
compute kinetic all ke/atom
compute potential all pe/atom
compute virial all centroid/stress/atom NULL virial
compute flux all heat/flux kinetic potential virial
thermo_style custom step temp pe etotal vol pxy pxz pyz c_flux[*]
thermo 4
run 6000
"""
ARGON_BOX = """units metal
lattice fcc 5.4
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 39.948
velocity all create ${temperature} ${seed} mom yes
"""
BATH = "fix move all nve\nfix bath all langevin ${temperature} ${temperature} 0.5 ${seed}\n"
REMD = """[states]
temperatures_K = [50, 56]
[lammps]
structure = "in.structure"
script = "in.remd"
elements = ["Ar"]
[exchange]
attempts = 200
steps = 40
seed = 4711
"""
MORSE = """pair_style morse/smooth/linear 4.9
pair_coeff 1 1 0.30 1.5 2.62
pair_coeff 1 2 0.352 1.5 2.58
pair_coeff 2 2 0.40 1.5 2.55
"""
SOFT_MORSE = """pair_style morse/smooth/linear 5.6
pair_coeff 1 1 0.42 1.2 2.95
pair_coeff 1 2 0.47 1.2 2.85
pair_coeff 2 2 0.42 1.2 2.95
"""
LENNARD_JONES = "pair_style lj/cut 6.0\npair_coeff * * 0.0103 3.405\npair_modify shift yes\n"
MEMBERS = """pair_style hybrid/scaled 0.5 lj/cut 7.5 0.5 lj/cut 7.5
pair_coeff 1 1 lj/cut 1 0.01022 3.405
pair_coeff 1 1 lj/cut 2 0.01042 3.405
pair_modify shift yes
timestep 0.010
"""
WALLED = """cv: FCCUBIC SPECIES=@mdatoms SWITCH={CUBIC D_0=0.409 D_MAX=0.511} ALPHA=27 MEAN
q6: Q6 SPECIES=@mdatoms SWITCH={CUBIC D_0=0.409 D_MAX=0.511} VMEAN
diff: MATHEVAL ARG=q6.vmean,cv.mean FUNC=x/0.45-y/0.72 PERIODIC=NO
wall: UPPER_WALLS ARG=diff AT=0.1 KAPPA=500
PRINT ARG=cv.mean,wall.bias FILE=COLVAR
"""
WINDOWS = """group one id 1
group two id 2
fix pull one spring couple two 1.0 0 0 0 ${at}
fix_modify pull energy yes
"""
FOILES = "pair_style eam\npair_coeff 1 1 Cu_u3.eam\npair_coeff 2 2 Au_u3.eam\n"
ARGON_MEMBERS = [(depth_eV, 1.57, 3.82, 7.0) for depth_eV in (0.0103, 0.0101, 0.0106)]
SCRIPT_DRIVES = 'model = "members.py"\ndriven_by = "script"'
MOLECULES = """pair_style hybrid lj/cut 5.5 morse 1.2
pair_coeff 1 1 lj/cut 0.0103408 3.405
pair_coeff 1 2 morse 1.5 2.0 0.5
pair_coeff 2 2 morse 0.8 1.5 0.8
pair_modify shift yes
"""


def quorum(words, until=None):
    """Run a command to its end, or kill it as soon as `until` returns true."""
    process = subprocess.Popen([*QUORUM, *words.split()], start_new_session=True)
    while until and not until():
        assert process.poll() is None, "it has ended before the kill"
        time.sleep(0.02)
    if until:
        os.killpg(process.pid, signal.SIGKILL)
        time.sleep(5)  # for the programs that it has started
    assert process.wait() in ((-signal.SIGKILL,) if until else (0, 1, 3))


def exist(n, pattern):
    return lambda: len([*Path().glob(pattern)]) >= n


def learn(structure, dft, average, more="", until=None):
    bulk("Cu", a=3.6).write("cell.xyz", format="extxyz")
    Path("dft.py").write_text(EMT)
    text = LEARN.format(structure=structure, dft=dft, average=average, more=more)
    Path("learn.toml").write_text(text)
    quorum("learn learn.toml", until)
    for path in Path().glob("learn/round-*/*/positions.dump"):  # it is written at every reading
        path.unlink()


def learn_melting(method="phases", n_atoms=108):
    average = 'observable = "melting_point"\ntemperatures_K = [1200]\nerror = 40'
    more = f'[transition]\nmethod = "{method}"'
    learn(f"atoms = {n_atoms}", "atoms = 16\ncalculations = 73", average, more)


def learn_pinning():
    learn_melting("pinning", 400)


def learn_transition():
    bulk("Cu", "hcp", a=2.55).write("hcp.xyz", format="extxyz")
    average = 'observable = "transition_temperature"\ntemperatures_K = [600]\nerror = 100'
    more = '[transition]\nfile = "hcp.xyz"\nnames = ["fcc", "hcp"]'
    learn("atoms = 64", "atoms = 8\ncalculations = 69", average, more)


def learn_alloy():
    """It is killed in the single points of its verification."""

    def is_verifying():
        path = Path("learn/rounds.json")
        rounds = json.loads(path.read_text())["rounds"] if path.exists() else []
        record = rounds and rounds[-1].get("verification")
        return record and exist(record["n_before"] + 5, "learn/dft/*/output.extxyz")()

    average = 'observable = "lattice_parameter:fcc"\ntemperatures_K = [700]\nerror = 0.03'
    learn('atoms = 32\nformula = "CuNi"', "atoms = 8", average, until=is_verifying)


def phases(potential, state, lines, script="", n_atoms=32, until=None):
    if script:
        Path("in.potential").write_text(script)
        potential += '\nscript = "in.potential"'
    tables = {"potential": potential, "state": state, "phases": lines}
    if n_atoms:
        tables["run"] = f"atoms = {n_atoms}"
    Path("phases.toml").write_text("".join(f"[{key}]\n{x}\n" for key, x in tables.items()))
    quorum("phases phases.toml", until)


def phases_committee():
    """The melt leaves the data of the model, and freezes at its lower temperatures."""
    lines = 'bcc = { structure = "bcc", formula = "W" }\nmelt = { melt = "W" }\n'
    lines += "[goal]\nerror_K = 300"
    phases('model = "nbmotaw2"', "temperatures_K = [2600, 4400]", lines, n_atoms=54)


def phases_solution():
    line = 'bcc = { structure = "bcc", formula = "NbMo", fractions = [0, 0.2] }'
    line += "\n[goal]\nmost_steps = 1000"
    phases('model = "nbmotaw2"', "temperatures_K = [1500, 1600]", line, n_atoms=54)


def phases_molecules():
    Atoms("ArH2", [[0, 0, 0], [0.5, 0, 0], [-0.14, 0.48, 0]]).write("one.xyz")
    line = 'melt = { melt = "ArH2", molecular = true, molecule = "one.xyz" }'
    state = "temperatures_K = 200\npressure_GPa = 0.1"
    phases('elements = ["Ar", "H"]', state, line, MOLECULES, 150)


def phases_vacancy():
    line = 'fcc = { structure = "fcc", formula = "Ar", vacancy = true }'
    phases("", "temperatures_K = 40", line, LENNARD_JONES)


def phases_path_integrals():
    line = 'fcc = { structure = "fcc", formula = "Ar" }'
    state = 'temperatures_K = 40\nnuclei = "path-integrals"'
    phases("masses_Da = [36.0]", state, line, LENNARD_JONES)


def phases_killed():
    """The sites of hcp have three digits, so that its symmetry depends on a tolerance."""
    cell = bulk("Ar", "hcp", a=3.8)
    cell.set_scaled_positions([[0.333, 0.667, 0.25], [0.667, 0.333, 0.75]])
    cell.write("hcp.xyz", format="extxyz")
    lines = 'hcp = { file = "hcp.xyz" }\nfcc = { structure = "fcc", formula = "Ar" }\n'
    lines += "[goal]\nmost_steps = 1000"
    phases("", "temperatures_K = [30, 34]", lines, LENNARD_JONES, 48, exist(4, "phases/*/*/*.npz"))


def phases_chosen():
    """The run chooses its range of temperatures."""
    lines = 'fcc = { structure = "fcc", formula = "Ar" }\nmelt = { melt = "Ar" }\n'
    phases("", "pressure_GPa = 0.1", f"{lines}[goal]\nerror_K = 5", LENNARD_JONES, 108)


def phases_alloy():
    line = 'bcc = { structure = "bcc", formula = "NbMoTa" }\n[goal]\nmost_steps = 1000'
    phases('model = "nbmotaw3"', "temperatures_K = 1500", line, n_atoms=54)


def phases_equilibrium():
    line = 'fcc = { structure = "fcc", formula = "CoNi", order = "equilibrium" }\n'
    line += "[goal]\nmost_steps = 1000"
    phases('elements = ["Co", "Ni"]', "temperatures_K = 1000", line, MORSE)


def phases_melting_range():
    lines = 'fcc = { structure = "fcc", formula = "CoNi", order = "equilibrium" }\n'
    lines += 'melt = { melt = "CoNi" }\n'
    lines += "[goal]\nmelting_range = true\nerror_K = 200\npartition_error = 0.5"
    phases('elements = ["Co", "Ni"]', "temperatures_K = [1290, 1500]", lines, MORSE, 64)


def phases_box():
    """A flattened crystal loses its shape, so the run chooses to hold that."""
    cell = bulk("Co", "fcc", a=3.6, cubic=True)
    cell.set_cell([4.0, 4.0, 2.92], scale_atoms=True)
    cell.write("flat.xyz", format="extxyz")
    line = 'flat = { file = "flat.xyz" }'
    phases('elements = ["Co", "Ni"]', "temperatures_K = 900", line, MORSE, n_atoms=None)
    assert json.loads(Path("phases/choices.json").read_text())["boxes"]


def phases_ordered():
    """A compound with a range, a line, and a solution that is widened; and the saved diagram."""
    lines = 'B2 = { structure = "cesiumchloride", formula = "MoTa", fractions = [0.46, 0.54] }\n'
    lines += 'bcc = { structure = "bcc", formula = "MoTa", fractions = [0, 0.1], widen = true }\n'
    lines += 'Ta = { structure = "bcc", formula = "Ta" }\n[goal]\nmost_steps = 70_000'
    phases('model = "nbmotaw3"', "temperatures_K = [900, 1000]", lines, n_atoms=54)
    assert json.loads(Path("phases/choices.json").read_text())["fractions"]
    quorum("phases phases.toml --analyse --json diagram.json")


def phases_search():
    """A search with a script, whose candidates get short estimates of their free energies."""
    Path("in.potential").write_text(LENNARD_JONES)
    Path("phases.toml").write_text(SEARCH)
    quorum("phases phases.toml")


def phases_search_killed():
    """It is killed in its search, which has kept some relaxed crystals."""

    def has_results():
        return any(x.stat().st_size > 5000 for x in Path().glob("phases/search/unfinished/*"))

    search_with_foiles('formula = "Cu3Au"\nabove_hull_meV = 2', [900, 1150], has_results)
    assert not Path("phases/search/search.json").exists()


def search_with_foiles(search, range_K, until=None):
    Path("in.potential").write_text(FOILES)
    Path("phases.toml").write_text(SEARCH_OF_ALLOYS.format(search=search, range_K=range_K))
    quorum("phases phases.toml", until)


def phases_search_binary():
    """It is killed among its candidates, one of which is a crystal of the library."""
    search = f'formula = "Cu-Au"\nabove_hull_meV = 0\nleave_out = {json.dumps(LEFT_OUT)}'
    search_with_foiles(search, [900, 950], exist(1, "phases/Cu3Au-D0_a*/state-*/*.npz"))


def phases_search_alloy():
    """The random alloys of three lattices compete with the ordered crystals of one composition."""
    search_with_foiles('formula = "Cu3Au"\nabove_hull_meV = 2', [900, 1150])


def phases_binary(until=None):
    """A T–x diagram that chooses its range and is sampled near its hull; and the saved diagram."""
    lines = 'fcc = { structure = "fcc", formula = "CoNi", fractions = [0, 0.3] }\n'
    lines += 'melt = { melt = "CoNi", fractions = [0, 0.3] }\n[goal]\nerror_K = 100'
    phases('elements = ["Co", "Ni"]', "pressure_GPa = 0", lines, MORSE, 108, until)
    if not until:
        quorum("phases phases.toml --analyse --json diagram.json")


def phases_first_pass():
    """The same diagram, killed in its first pass once the crystal has a state with swaps."""
    phases_binary(exist(1, "phases/fcc/state-*x0.[0-9]*[1-9]*/*.npz"))


def phases_members():
    """Separate potentials of LAMMPS. It is killed in its thermodynamic integrations."""
    lines = 'fcc = { structure = "fcc", formula = "Ar" }\nmelt = { melt = "Ar" }\n'
    lines += "[goal]\nerror_K = 5"
    state = "temperatures_K = [88, 104]\npressure_GPa = 0.0915"
    phases("", state, lines, MEMBERS, 108, exist(3, "phases/*/anchor-*/*.npz"))


def phases_far_members():
    """Both members are too far for reweighting, and run by themselves; and the saved diagram."""
    lines = 'fcc = { structure = "fcc", formula = "Ar" }\nmelt = { melt = "Ar" }\n'
    lines += "[goal]\nerror_K = 5"
    script = MEMBERS.replace("0.01022 3.405", "0.009 3.33").replace("0.01042 3.405", "0.0115 3.47")
    phases("", "temperatures_K = [88, 104]\npressure_GPa = 0.0915", lines, script, 108)
    quorum("phases phases.toml --analyse --json diagram.json")
    assert json.loads(Path("diagram.json").read_text())["phases"]["melt"]["member_links"]


def phases_surrogate():
    """Separate potentials of LAMMPS with a surrogate and its links; and the saved diagram."""
    lines = 'fcc = { structure = "fcc", formula = "Ar" }\nmelt = { melt = "Ar" }\n'
    lines += "[goal]\nerror_K = 5"
    state = "temperatures_K = [88, 104]\npressure_GPa = 0.0915"
    phases("surrogate = true", state, lines, MEMBERS, 108)
    quorum("phases phases.toml --analyse --json diagram.json")


def phases_before_links():
    """A run with a surrogate. It is killed in the thermodynamic integrations of that model."""
    lines = 'fcc = { structure = "fcc", formula = "Ar" }\n[goal]\nerror_meV = 1'
    until = exist(1, "phases/fcc/anchor-*/*.npz")
    phases("surrogate = true", "temperatures_K = 50", lines, MEMBERS, 32, until)
    assert exist(1, "phases/surrogate/*/model.pt")() and not exist(1, "phases/*/link-*")()


def phases_driven():
    """A script drives, and members in Python score. It is killed in its integrations."""
    write_members(Path(), ARGON_MEMBERS)
    lines = 'fcc = { structure = "fcc", formula = "Ar" }\nmelt = { melt = "Ar" }\n'
    lines += "[goal]\nerror_K = 10"
    state = "temperatures_K = [88, 104]\npressure_GPa = 0.0915"
    potential = f'{SCRIPT_DRIVES}\nscript = "in.potential"'
    phases(potential, state, lines, n_atoms=108, until=exist(3, "phases/*/anchor-*/*.npz"))


def phases_included():
    """A B2 whose range meets that of bcc, and so includes it; and the saved diagram."""
    lines = 'B2 = { structure = "cesiumchloride", formula = "CoNi", fractions = [0.44, 0.52] }\n'
    lines += 'bcc = { structure = "bcc", formula = "CoNi", fractions = [0, 0.44] }\n'
    lines += "[goal]\nmost_steps = 1000"
    phases('elements = ["Co", "Ni"]', "temperatures_K = [900, 1000]", lines, SOFT_MORSE, 54)
    quorum("phases phases.toml --analyse --json diagram.json")
    assert not Path("phases/bcc").exists()


def phases_l12():
    """L1₂ shares the free energy of the fcc solution beside it; and the saved diagram."""
    cell = bulk("Cu", a=3.75, cubic=True)
    cell.symbols[0] = "Au"
    cell.write("l12.xyz", format="extxyz")
    lines = 'fcc = { structure = "fcc", formula = "CuAu", fractions = [0, 0.2] }\n'
    lines += 'L12 = { file = "l12.xyz", formula = "Cu3Au", fractions = [0.2, 0.27] }\n'
    lines += "[goal]\nmost_steps = 1000"
    phases('elements = ["Cu", "Au"]', "temperatures_K = [300, 340]", lines, FOILES)
    quorum("phases phases.toml --analyse --json diagram.json")
    assert Path("phases/L12.sites").exists()


def phases_parent():
    """One free energy for a solution and its superstructure; and the saved diagram."""
    lines = 'B2 = { structure = "cesiumchloride", formula = "MoTa", fractions = [0.46, 0.54] }\n'
    lines += 'bcc = { structure = "bcc", formula = "MoTa", fractions = [0, 0.4] }\n'
    lines += "[goal]\nmost_steps = 1000"
    phases('model = "nbmotaw3"', "temperatures_K = [900, 1000]", lines, n_atoms=54)
    quorum("phases phases.toml --analyse --json diagram.json")
    packed = json.loads(Path("diagram.json").read_text())["diagram"]["data"]
    assert b"parent basis" in zlib.decompress(base64.b64decode(packed))


def pin_members(engine="lammps"):
    """Separate potentials of LAMMPS. The run file then asks for further steps."""
    path = Path(shutil.copy(HERE / "ba2aae3" / "pin" / "pin.toml", "."))
    Path("in.pin").write_text(MEMBERS)
    change(path, "[potential]", f'[potential]\nengine = "{engine}"\ntimestep_fs = 10.0')
    quorum("pin run pin.toml")
    change(path, "production_steps = 2000", "production_steps = 2100")


def pin_ipi():
    """The same in i-PI, which takes its forces from the script."""
    pin_members("i-pi")


def pin_driven():
    """A script drives, and members in Python score. The run file then asks for further steps."""
    path = Path(shutil.copy(HERE / "ba2aae3" / "pin" / "pin.toml", "."))
    write_members(Path(), ARGON_MEMBERS)
    change(path, '"in.pin"', f'"in.potential"\n{SCRIPT_DRIVES}\ntimestep_fs = 10.0')
    quorum("pin run pin.toml")
    assert exist(1, "pin/**/probe.json")()
    change(path, "production_steps = 2000", "production_steps = 2100")


def pin_walls():
    """A PLUMED input with a wall. The run file then asks for further steps."""
    path = Path(shutil.copy(HERE / "ba2aae3" / "pin" / "pin.toml", "."))
    Path("in.pin").write_text(MEMBERS)
    Path("plumed.dat").write_text(WALLED)
    change(path, "[run]", '[order_parameter]\nplumed = "plumed.dat"\nvalue = "cv.mean"\n[run]')
    quorum("pin run pin.toml")
    change(path, "production_steps = 2000", "production_steps = 2100")


def ipi_clients():
    """Replica exchange in i-PI, with a committee behind a socket. RESTART asks for more steps."""
    write_members(Path(), ARGON_MEMBERS)
    (bulk("Ar", a=5.4, cubic=True) * 2).write("start.xyz", format="extxyz")
    systems = (ipi_tools.system(kelvin=x, timestep_fs=20, prefix=f"T{x}") for x in (50, 56))
    text = ipi_tools.simulation(
        force_field="<ffsocket name='ff' mode='unix'> <address>argon</address> </ffsocket>",
        systems="".join(systems) + swap_tools.remd(10),
        steps=1200,
        properties="step, potential, temperature, conserved, ensemble_temperature",
        stride=4,
        flush=100,
        attributes="sockets_prefix='./'",
    )
    Path("input.xml").write_text(text)
    serve_ipi("input.xml")
    change(Path("RESTART"), "<total_steps>1200<", "<total_steps>1240<")
    assert "<?quorum-clients" in Path("RESTART").read_text()


def remd_windows():
    """Two umbrella windows. The run file then asks for further attempts."""
    Path("in.structure").write_text(ARGON_BOX)
    Path("in.remd").write_text(MEMBERS + BATH + WINDOWS)
    text = REMD.replace("[50, 56]", "[50, 50]\nvariables = { at = [3.75, 3.85] }")
    Path("run.toml").write_text(f'{text}[output]\ncolumns = ["f_pull"]\n')
    quorum("remd run.toml")
    change(Path("run.toml"), "attempts = 200", "attempts = 240")


def remd_driven():
    """The second of three members drives. The run file then asks for further attempts."""
    write_members(Path(), ARGON_MEMBERS)
    Path("in.structure").write_text(ARGON_BOX)
    Path("in.remd").write_text(f"mass 1 39.948\ntimestep 0.01\n{BATH}")
    potential = '[potential]\nmodel = "members.py"\ndriven_by = 1\n'
    Path("run.toml").write_text(REMD.replace("steps = 40", "steps = 10") + potential)
    quorum("remd run.toml")
    change(Path("run.toml"), "attempts = 200", "attempts = 240")


def remd_members():
    """Separate potentials of LAMMPS. The run file then asks for further attempts."""
    Path("in.structure").write_text(ARGON_BOX)
    Path("in.remd").write_text(MEMBERS + BATH)
    Path("run.toml").write_text(REMD)
    quorum("remd run.toml")
    change(Path("run.toml"), "attempts = 200", "attempts = 240")


def phases_dft_start():
    """A search and an exploration by a cheap model, which is the same EMT as the reference."""
    Path("start.py").write_text(EMT)
    start = 'start = "start.py:calculator"\n[search]'
    Path("dft.py").write_text(EMT)
    Path("phases.toml").write_text(FROM_DFT.replace("[search]", start))
    quorum("phases phases.toml --json diagram.json")
    remove_unread_dumps("phases_dft_start")


def phases_dft():
    """A search finds the crystal, and active learning its verified melting point."""
    Path("dft.py").write_text(EMT)
    Path("phases.toml").write_text(FROM_DFT)
    quorum("phases phases.toml")
    remove_unread_dumps("phases_dft")


def run_from_dft(lines, range_K, dft="", code=EMT, n_atoms=32, until=None):
    Path("dft.py").write_text(code)
    text = SMALL_FROM_DFT.format(n_atoms=n_atoms, dft=dft, phases=lines, range_K=range_K)
    Path("phases.toml").write_text(text)
    quorum("phases phases.toml", until)


def phases_dft_search():
    """It is killed in its search. The budget ends the resumed run before its first fit."""
    until = exist(20, "phases/search/dft-*/*/output.extxyz")
    run_from_dft('[search]\nformula = "Cu"', [1100, 1400], "calculations = 12", until=until)


def phases_dft_searched():
    """Its search is finished, and the budget has ended the run before its first fit."""
    run_from_dft('[search]\nformula = "Cu"', [1100, 1400], "calculations = 12")


def phases_dft_verification():
    """It is killed in the single points of its verification. EMT ignores their k-points."""

    def is_verifying():
        if not any(Path().glob("phases/round-*/verify-*")):
            return False
        last = json.loads(Path("phases/diagram.json").read_text())["rounds"][-1]
        return exist(last["n_calculations"] + 25, "phases/dft/*/output.extxyz")()

    lines = (
        '[phases]\nfcc = { structure = "fcc", formula = "Cu" }\nmelt = { melt = "Cu", atoms = 128 }'
    )
    run_from_dft(lines, [1190, 1390], "k_length_A = 12", until=is_verifying)
    remove_unread_dumps("phases_dft_verification")


def phases_dft_binary():
    """A finished T–x diagram of the side that is rich in copper."""
    lines = '[phases]\nfcc = { structure = "fcc", formula = "CuNi", fractions = [0, 0.4] }\n'
    lines += 'melt = { melt = "CuNi", fractions = [0, 0.4], atoms = 128 }'
    run_from_dft(lines, [1280, 1390])
    remove_unread_dumps("phases_dft_binary")
    round_unlabelled_frames()


def phases_dft_charges():
    """A search finds a salt, whose committee gets charges. It is killed after its second fit."""
    lines = '[search]\nformula = "NaCl"\nabove_hull_meV = 0'
    until = exist(1, "phases/round-02/model.json")
    run_from_dft(lines, [900, 1200], code=IONS, n_atoms=24, until=until)
    with open("phases.toml", "a") as file:  # the resumed run ends that round, and then stops
        file.write('[output]\ntime_limit = "00:00:01"\n')


def round_dump(path, choose_first_column):
    """Leave two decimals in each frame, from the column that is chosen for its atoms."""
    table = Trajectory(path).read()
    head, *frames = path.read_text().split("ITEM: TIMESTEP\n")
    for k, frame in enumerate(frames):
        atoms = table.atoms(k)
        first = choose_first_column(atoms)
        lines = frame.splitlines()
        for row in range(-len(atoms), 0):
            words = lines[row].split()
            lines[row] = " ".join([*words[:first], *(f"{float(x):.2f}" for x in words[first:])])
        frames[k] = "\n".join([*lines, ""])
    path.write_text("ITEM: TIMESTEP\n".join([head, *frames]))


def round_forces():
    for path in Path().rglob("*.dump"):
        round_dump(path, lambda _: FORCES)


def round_unlabelled_frames():
    """Frames with a result of DFT keep their digits, by which that result is found."""
    volumes_A3 = np.array([x.get_volume() for x in ase.io.read("phases/labels.extxyz", ":")])

    def choose_first_column(atoms):
        return N_COLUMNS if np.abs(volumes_A3 - atoms.get_volume()).min() < 1e-4 else POSITIONS

    for path in Path().rglob("*.dump"):
        round_dump(path, choose_first_column)


def remove_unread_dumps(kind):
    """Remove the dumps that a resumed copy does not read: those of small melts that froze."""
    read = set()
    sys.addaudithook(lambda event, arguments: event == "open" and read.add(str(arguments[0])))
    folder = Path.cwd()
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(shutil.copytree(folder, Path(scratch, kind)))
        read.clear()
        results_of(COMMANDS[kind][1])
        paths = {Path(x).resolve() for x in read}
        unread = [x for x in Path().rglob("*.dump") if x.resolve() not in paths]
        os.chdir(folder)
    for path in unread:
        path.unlink(missing_ok=True)


def verify_phases():
    """It is killed in the runs of its small cells."""
    shutil.copy(copy_of("ba2aae3", Path("..")) / "pin" / "in.pin", ".")
    Path("phases.toml").write_text(PHASES.replace("../pin/", ""))
    Path("dft.py").write_text(ARGON)
    quorum("phases phases.toml")
    quorum(COMMANDS["verify_phases"][1], exist(2, "verify/**/*.log"))


def verify_pinning():
    """It is killed in the runs of its small cells."""
    for name in ("in.pin", "pin.toml"):
        shutil.copy(HERE / "ba2aae3" / "pin" / name, ".")
    Path("dft.py").write_text(ARGON)
    quorum("pin run pin.toml")
    quorum(COMMANDS["verify_pinning"][1], exist(1, "verify/**/*.log"))


def verify_average():
    """It is killed in its single points."""
    argon_tools.run_argon(Path.cwd(), "argon", steps=6000)
    argon_tools.write_python(Path("model.py"))
    argon_tools.write_python(Path("dft.py"), 1.003, 1.02)
    quorum(COMMANDS["verify_average"][1], exist(4, "verify/**/output.extxyz"))


def verify_states():
    """The correction has failed at the hotter of two states, so the other one is doubtful."""
    Path("in.structure").write_text(ARGON_BOX)
    Path("in.remd").write_text(argon_tools.POTENTIAL + BATH)
    Path("run.toml").write_text(f"{REMD}[output]\ntrajectory = 1\n")
    quorum("remd run.toml")
    argon_tools.write_python(Path("model.py"))
    argon_tools.write_python(Path("dft.py"), 1.002)
    argon_tools.write_python(Path("far.py"), energy=2.0)
    quorum(f"{VERIFY_STATE} 56 --dft far.py:calculator -n 8 --folder verify-far")
    quorum(COMMANDS["verify_states"][0])
    assert exist(2, "remd/records.h5.verified-*.json")()


def tensors():
    """Models of a dipole and of a polarisability."""
    frames = [water(np.random.default_rng(k)) for k in range(24)]
    for atoms in frames:
        bonds = bonds_of(atoms).reshape(-1, 3)
        atoms.info |= {"mu": 0.4 * bonds.sum(axis=0), "alpha": (bonds.T @ bonds).ravel()}
    ase.io.write("../data.extxyz", frames)
    for step, atoms in enumerate(frames):
        atoms.info = {"step": step}
    ase.io.write("frames.extxyz", frames[:3])
    fit = "fit ../data.extxyz --cutoff 3.0 --members 4 --property"
    quorum(f"{fit} mu --as dipole --formal-charges O=-2,H=1 -o dipole.pt")
    quorum(f"{fit} alpha --as polarisability -o polarisability.pt")


def tuned():
    """A committee whose members differ in all weights, tuned to a smaller volume."""
    rng, frames = np.random.default_rng(0), []
    for _ in range(60):
        atoms = bulk("Cu", a=rng.uniform(3.5, 3.7), cubic=True) * (2, 2, 1)
        atoms.rattle(rng.uniform(0.03, 0.15), rng=rng)
        atoms.calc = emt.EMT()
        atoms.get_stress()
        frames.append(atoms)
    ase.io.write("../data.extxyz", frames)
    ase.io.write("frames.extxyz", frames[0].copy())
    quorum(f"fit ../data.extxyz -o ../fitted.pt --cutoff 4.2 --epochs 40 {SMALL}")
    Path("../in.copper").write_text(COPPER)
    subprocess.run(["lmp", "-in", "in.copper", "-screen", "none"], cwd="..", check=True)
    run = "../log.lammps --trajectory ../run.dump"
    quorum(f"tune ../fitted.pt {run} --target volume=372 -o tuned.pt")


def copy_committee(*names):
    """Copy files of the last round of the stored folder `phases_dft_verification`."""
    folder = unpacked(HERE / "0.3.0/workflows/phases_dft_verification.tar.xz", Path(".."))
    for name in names:
        shutil.move(max(folder.glob("phases/round-*")) / name, name)


def tune_killed():
    """It is killed in the run that confirms its melting point."""
    copy_committee("model.pt", "phases.toml", "runs")
    quorum("phases phases.toml")
    quorum(COMMANDS["tune_killed"][1], exist(6, "tune/trial-*/**/*.npz"))
    round_forces()


def transport_scaled():
    """Logs of molten copper: of the mean, and of three members with different scales."""
    copy_committee("model.pt")
    models = {"mean": "model.pt"}
    for k, scale in enumerate((0.25, 0.5, 0.75)):
        models[k] = f"member-{k}.pt"
        quorum(f"import model.pt --member {k} --scale {scale} -o {models[k]}")
    for seed, (name, model) in enumerate(models.items(), 1):
        script = CURRENTS.format(model=model, seed=seed)
        command = ["lmp", "-log", f"log.{name}", "-screen", "none"]
        subprocess.run(command, input=script, text=True, check=True)
        Path(model).unlink()


def store(kind, archive):
    """Make the folder of a kind, pack it, and write down what this version finds in it."""
    with tempfile.TemporaryDirectory() as scratch:
        if not archive.exists():
            (folder := Path(scratch, "made", kind)).mkdir(parents=True)
            os.chdir(folder)
            globals()[kind]()
            forget_places(folder)
            pack(folder.parent, archive, [kind])
        if not (path := archive.with_name(f"{kind}.json")).exists():
            os.chdir(unpacked(archive, Path(scratch)))
            expected = {"opened": opened(kind), "continued": continued(kind)}
            path.write_text(json.dumps(expected, indent=1) + "\n")
        os.chdir(HERE)


if __name__ == "__main__":
    name, *kinds = sys.argv[1:]
    (target := HERE.resolve() / name / "workflows").mkdir(parents=True, exist_ok=True)
    for kind in kinds or COMMANDS:
        store(kind, target / f"{kind}.tar.xz")
