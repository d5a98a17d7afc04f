"""z-scores of `quorum learn` for an hcp metal and an alloy, with an EAM potential in place of DFT.

    python learn_errors.py magnesium FOLDER [SEED …]
    python learn_errors.py alloy FOLDER [SEED …]

The truth is from LAMMPS with that potential itself, in a box of the same size. Its swaps are those
of `fix atom/swap`, and its averages are taken here, so that it shares no code with the loop.
"""

import json
import sys
from pathlib import Path
from time import process_time

import numpy as np
from ase.build import bulk
from ase.io import write

from quorum_md.cli import main
from quorum_md.lammps.plugin import package_folder
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import make_plan

sys.path = [x for x in sys.path if x != str(Path(__file__).parent)]  # it has another lammps.py
POTENTIALS = package_folder("lammps") / "share/lammps/potentials"
DFT = """from ase.calculators.eam import EAM

potential = EAM(potential="{path}")


def calculator(atoms):
    return potential
"""
INPUT = """[structure]
file = "cell.xyz"
{structure}
[dft]
calculator = "dft.py:calculator"
reuse_process = true
atoms = {n_atoms}
calculations = 250
[average]
{average}
[committee]
epochs = {epochs}
[run]
seed = {seed}
timestep_fs = 4
steps = 5000
"""
CASES = {
    "magnesium": {
        "file": "Mg_mm.eam.fs",
        "cell": bulk("Mg", a=3.2, c=5.12),  # c/a is 2 % too small
        "structure": "",
        "epochs": 40,
        "n_atoms": 16,
        "average": 'observable = ["a", "c", "c/a"]\ntemperatures_K = [300]\nerror = 0.012',
    },
    "alloy": {
        "file": "CuNi.eam.alloy",
        "epochs": 30,
        "cell": bulk("Cu", a=3.57, cubic=True),
        "structure": 'formula = "Cu0.5Ni0.5"\natoms = 32',
        "n_atoms": 16,
        "average": 'observable = ["short_range_order:fcc,shells=1", "mixing_enthalpy"]\n'
        "temperatures_K = [800]\nerror = [0.03, 5]",
    },
}


def prepare(case, folder, seed):
    folder.mkdir(parents=True, exist_ok=True)
    write(folder / "cell.xyz", case["cell"], format="extxyz")
    (folder / "dft.py").write_text(DFT.format(path=POTENTIALS / case["file"]))
    (folder / "learn.toml").write_text(INPUT.format(seed=seed, **case))
    return str(folder / "learn.toml")


def direct(case, folder, crystal, kelvin, barostat, measure, n_frames, swaps=False):
    """Mean and standard error of `measure(LAMMPS)` over frames that are 20 steps apart."""
    import mpi4py.MPI  # noqa: F401, I001  it loads the MPI library that LAMMPS needs
    from lammps import lammps

    elements = sorted(set(crystal.symbols))
    write(data := folder / "truth.data", crystal, format="lammps-data", masses=True)
    run = lammps(cmdargs=["-screen", "none", "-log", "none"])
    run.commands_string(f"""units metal
atom_modify map yes sort 0 0
read_data {data}
pair_style eam/{case["file"].rpartition(".")[2]}
pair_coeff * * {POTENTIALS / case["file"]} {" ".join(elements)}
timestep 0.004
velocity all create {2 * kelvin} 1 mom yes
fix npt all nph {barostat} 0 0 1.0 ptemp {kelvin} pchain 1
fix bath all langevin {kelvin} {kelvin} 0.1 2 zero yes
{f"fix swaps all atom/swap 20 10 3 {kelvin} types 1 2" if swaps else ""}
thermo_style custom step pe
run 5000""")
    values = []
    for _ in range(n_frames):
        run.command("run 20 post no")
        values.append(measure(run))
    run.close()
    blocks = np.reshape(values, (20, n_frames // 20, -1)).mean(axis=1)
    return np.array([blocks.mean(axis=0), blocks.std(axis=0, ddof=1) / np.sqrt(20)])


def box_of(run):
    low, high, xy, yz, xz, *_ = run.extract_box()
    x, y, z = np.subtract(high, low)
    return np.array([[x, 0, 0], [xy, y, 0], [xz, yz, z]])


def magnesium(case, folder, crystal):
    """True values and their errors, by name."""
    repeats = np.rint(crystal.cell.array @ np.linalg.inv(case["cell"].cell.array))

    def measure(run):
        a, b, c = np.linalg.norm(np.linalg.solve(repeats, box_of(run)), axis=1)
        return (a + b) / 2, c, 2 * c / (a + b)

    barostat = "aniso" if np.allclose(crystal.cell.angles(), 90) else "tri"
    found = direct(case, folder, crystal, 300, barostat, measure, 4000)
    return dict(zip(("a", "c", "c/a"), found.T, strict=True))


def alloy(case, folder, crystal):
    """True values and their errors, by name. Neighbours are those of the sites."""
    distances = crystal.get_all_distances(mic=True)
    i, j = np.nonzero((distances > 0) & (distances < 3.0))

    def energy_meV(run):
        return [1e3 * run.get_thermo("pe") / len(crystal)]

    def measure(run):
        types = run.numpy.extract_atom("type")[
            np.argsort(run.numpy.extract_atom("id")[: len(crystal)])
        ]
        return 1 - 2 * np.mean(types[i] != types[j]), *energy_meV(run)

    order, (mixing_meV, error_meV) = direct(
        case, folder, crystal, 800, "iso", measure, 2000, True
    ).T
    for element in ("Cu", "Ni"):
        pure = crystal.copy()
        pure.symbols[:] = element
        (end_meV,), (end_error_meV,) = direct(case, folder, pure, 800, "iso", energy_meV, 1000)
        mixing_meV, error_meV = mixing_meV - end_meV / 2, np.hypot(error_meV, end_error_meV / 2)
    return {"Ni-Cu": order, "mixing_enthalpy": (mixing_meV, error_meV)}


def run(name, folder, seeds):
    case, z_scores = CASES[name], {}
    if not (kept := folder / "truth.json").exists():
        crystal = make_plan(read_learn(prepare(case, folder / "truth", 0))).crystal
        truth = {"magnesium": magnesium, "alloy": alloy}[name](case, folder, crystal)
        kept.write_text(json.dumps({key: [*map(float, x)] for key, x in truth.items()}))
    print("truth", truth := json.loads(kept.read_text()))
    for seed in seeds:
        path, began = prepare(case, folder / str(seed), seed), process_time()
        code = main(["learn", path, "--json", str(report := folder / f"{seed}.json")])
        content = json.loads(report.read_text())
        print(f"seed {seed}: exit code {code}, {content['n_calculations']} calculations, "
              f"{process_time() - began:.0f} s in this process")  # fmt: skip
        for entry in content["temperatures"][0]["observables"]:
            for key in (x for x in truth if entry["name"] == x or f"[{x}," in entry["name"]):
                model = entry["model_error"] or entry["model_error_bound"]
                error = np.linalg.norm([entry["sampling_error"], model, truth[key][1]])
                z_scores.setdefault(key, []).append((entry["mean"] - truth[key][0]) / error)
                if dft := entry["dft"]:
                    z = (dft["mean"] - truth[key][0]) / np.hypot(
                        dft["sampling_error"], truth[key][1]
                    )
                    z_scores.setdefault(f"{key}, verified", []).append(z)
    for key, z in z_scores.items():
        print(f"{key}: z = {np.round(z, 1).tolist()}, rms {np.sqrt(np.mean(np.square(z))):.1f}")


if __name__ == "__main__":
    run(sys.argv[1], Path(sys.argv[2]).absolute(), [*map(int, sys.argv[3:])] or range(1, 7))
