"""Free energies by `quorum verify` against Bennett's method, for docs/theory/perturbation.md.

A model drives a small cell at constant pressure, and another potential is the reference. Runs of
their mixtures give the true ΔG. None of these pairs was used to choose the formula of the error.

    python tests/benchmarks/bennett.py [--folder FOLDER] [PAIR …]
"""

import argparse
import contextlib
import importlib
import json
import os
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

import ase.io
import numpy as np
from ase.build import bulk
from ase.calculators.lammpslib import LAMMPSlib
from ase.calculators.singlepoint import SinglePointCalculator
from mpi4py import MPI  # noqa: F401  # LAMMPS needs its library
from scipy.optimize import brentq
from scipy.special import expit

from quorum_md.lammps import plugin
from quorum_md.models.density.fit import fit_potential
from quorum_md.models.density.training import Training
from quorum_md.units import thermal_energy_eV
from quorum_md.verification import averages, single_points

sys.path.remove(str(Path(__file__).resolve().parent))  # it has a lammps.py
lammps = importlib.import_module("lammps")


class Pair(NamedTuple):
    """A potential is its pair style and the arguments of pair_coeff, with a colon between them."""

    elements: str
    volume_A3: float
    kelvin: float
    pressure_GPa: float
    step_fs: float
    reference: str
    model: str = ""  # none: a rough committee is fitted to the reference
    crystal: str = ""


PAIRS = {
    "Ge": Pair("Ge", 23, 3200, 0.5, 3, "tersoff: Ge.tersoff Ge"),
    "Si": Pair("Si", 21, 2100, 0.5, 2, "edip: Si.edip Si"),
    "C": Pair("C", 7.5, 7000, 20, 0.6, "lcbop: C.lcbop C"),
    "SiC": Pair("Si C", 13, 5000, 5, 0.8, "tersoff: SiC_Erhart-Albe.tersoff Si C"),
    "GaN": Pair("Ga N", 14, 4600, 2, 1.2, "sw: GaN.sw Ga N"),
    "CdTe": Pair("Cd Te", 38, 1600, 0.2, 5, "sw: CdTe.sw Cd Te"),
    "Cu": Pair("Cu", 14, 2000, 0, 4, "eam/alloy: Cu_zhou.eam.alloy Cu", "eam: Cu_u3.eam"),
    "Al": Pair("Al", 20, 1500, 0, 3, "eam/fs: Al_mm.eam.fs Al", "eam: Al_jnp.eam"),
    "fcc-Ni": Pair("Ni", 11.3, 900, 0, 4, "adp: Ni.adp Ni", "eam: Ni_u3.eam", "fcc"),
    "fcc-Kr": Pair(
        "Kr", 48, 60, 0, 20, "lj/cut 12: 0.0141 3.64", "lj/smooth/linear 9.1: 0.0141 3.64", "fcc"
    ),
}
N_FRAMES = 960  # of a run of the model, as many as the small cells of a diagram have
N_DRAWS = 10  # of 20 single points, from each of two such runs
WEIGHTS = np.linspace(0, 1, 4)  # of the reference in the mixtures
RUN = """\
timestep {step_ps}
velocity all create {start_K} {seed} mom yes
fix move all nve/limit 0.1
fix bath all langevin {start_K} {kelvin} $(30*dt) {seed} zero yes
run 1000
unfix move
fix move all nph iso {bar} {bar} $(200*dt) ptemp {kelvin} pchain 1
fix bath all langevin {kelvin} {kelvin} $(60*dt) {seed} zero yes
run 1000
compute motion all msd com yes
thermo_style custom step temp pe vol press c_motion[4]
thermo_modify format float %.12g
dump frames all custom {stride} run.dump id element x y z
dump_modify frames element {elements} sort id units yes format float %.9g
run {steps}
"""


def mix_potentials(pair, weight):
    """Return the commands of LAMMPS for a mixture that has this weight of the reference."""
    model = pair.model or f"quorum model.pt outside ignore: {pair.elements}"
    parts = [x.split(":") for x in (model, pair.reference)]
    if weight in (0, 1):
        style, arguments = parts[int(weight)]
        return [f"pair_style {style}", f"pair_coeff * * {arguments}", "pair_modify shift yes"]
    return [
        f"pair_style hybrid/scaled {1 - weight} {parts[0][0]} {weight} {parts[1][0]}",
        *(f"pair_coeff * * {style.split()[0]} {arguments}" for style, arguments in parts),
        "pair_modify shift yes",
    ]


def run_lammps(pair, weight, commands, log):
    """Run commands for the cell in start.data."""
    head = "units metal", "read_data start.data", "neighbor 0.8 bin", *mix_potentials(pair, weight)
    table = "thermo_style custom step temp pe vol press", "thermo_modify format float %.12g"
    Path("in.run").write_text("\n".join([*head, *table, "thermo 20", commands]))
    with contextlib.closing(lammps.lammps(cmdargs=["-screen", "none", "-log", log])) as engine:
        engine.file("in.run")


def sample(pair, weight, n_frames, seed, stride=20):
    """Write run.log and run.dump."""
    values = pair._asdict() | {"step_ps": pair.step_fs / 1000, "bar": 1e4 * pair.pressure_GPa}
    values |= {"start_K": pair.kelvin * (1 if pair.crystal else 1.7), "seed": seed}
    commands = RUN.format(stride=stride, steps=stride * (n_frames - 1), **values)
    run_lammps(pair, weight, commands, "run.log")


def measure_gaps_eV(pair):
    """Return the reference's energy minus the model's, for the frames in run.dump."""
    energies_eV = []
    for weight in 0, 1:
        run_lammps(pair, weight, "rerun run.dump dump x y z\n", "again.log")
        rows = map(str.split, Path("again.log").read_text().splitlines())
        energies_eV.append([float(x[2]) for x in rows if len(x) == 5 and x[0].isdigit()])
    return np.diff(energies_eV, axis=0)[0]


def make_calculator(pair, weight):
    types = {name: k for k, name in enumerate(pair.elements.split(), 1)}
    return LAMMPSlib(lmpcmds=mix_potentials(pair, weight), atom_types=types, keep_alive=True)


def fit_model(pair):
    """Fit a committee that is too small, to few frames."""
    sample(pair._replace(kelvin=1.15 * pair.kelvin), 1, 30, seed=99, stride=100)
    frames = ase.io.read("run.dump", ":", "lammps-dump-text", parallel=False)
    reference = make_calculator(pair, 1)
    for atoms in frames:
        results = {x: reference.get_property(x, atoms) for x in ("energy", "forces", "stress")}
        atoms.calc = SinglePointCalculator(atoms, **results)
    sizes = {"n_radial": 10, "n_mixed": 4, "n_partners": 4, "n_hidden": 16, "n_members": 4}
    cutoff_A = 1.5 * pair.volume_A3 ** (1 / 3)
    fitted = fit_potential(frames, threads=1, cutoff_A=cutoff_A, training=Training(30), **sizes)
    fitted.save("model.pt")


def solve_bennett(gaps_kT):
    """Return ΔG in kT, from the gaps in the runs of all mixtures."""

    def imbalance(x, forward, backward):
        return expit(x - forward).mean() - expit(backward - x).mean()

    works = [WEIGHTS[1] * x for x in gaps_kT]
    ends = zip(works, works[1:], strict=False)
    return sum(brentq(imbalance, min(*a, *b), max(*a, *b), (a, b)) for a, b in ends)


def verify_draws(pair):
    """Yield verifications of run.log, each from other frames."""
    model = make_calculator(pair, 0) if pair.model else "model.pt"
    study = averages.study_of("run.log", "free_energy", "run.dump", model)
    reference = make_calculator(pair, 1)
    rows = np.linspace(0, len(study.sample.energies_eV) - 1, 20 * N_DRAWS).astype(int)
    for draw in range(N_DRAWS):
        study.sample.points.clear()
        study.sample.choice = rows[draw::N_DRAWS].tolist()
        arguments = lambda: averages.judged(study), reference, 20, None, 20, None
        yield single_points.verified([study.sample], *arguments)


def measure(pair):
    """Yield force error, distance, error, that of the truth, z, and whether it is ok, by draw."""
    atoms = bulk("Cu", pair.crystal or "fcc", cubic=True).repeat(2)
    atoms.symbols = np.resize(pair.elements.split(), len(atoms))
    shape = np.ones(3) if pair.crystal else np.array([1 / 1.12, 1, 1.12])
    atoms.set_cell((len(atoms) * pair.volume_A3) ** (1 / 3) * shape, scale_atoms=True)
    atoms.write("start.data", "lammps-data", masses=True, specorder=pair.elements.split())
    if not pair.model:
        fit_model(pair)
    kT_eV = thermal_energy_eV(pair.kelvin)
    gaps_kT = []
    for seed, weight in enumerate(WEIGHTS, 10):
        sample(pair, weight, N_FRAMES // 2, seed)
        gaps_kT.append(measure_gaps_eV(pair) / kT_eV)
    blocks = np.array_split(range(N_FRAMES // 2), 8)
    truth_error_kT = np.std([solve_bennett(np.delete(gaps_kT, x, 1)) for x in blocks]) * 7**0.5
    for seed in 1, 2:
        sample(pair, 0, N_FRAMES, seed)
        for found in verify_draws(pair):
            (result,) = found.results.values()
            errors_kT = result.sampling_error / kT_eV, truth_error_kT
            z = (result.mean / kT_eV - solve_bennett(gaps_kT)) / np.hypot(*errors_kT)
            yield found.force_error, found.distance, *errors_kT, z, result.verdict == "ok"


def summarise(title, rows):
    """Print a row of the table; z counts only for results that are ok."""
    z = rows[rows[:, 5] > 0, 4]
    scores = f"{np.sqrt(np.mean(z**2)):.2f} | {np.sum(abs(z) > 3)}" if len(z) else "|"
    medians = " | ".join(f"{x:.2f}" for x in np.median(rows[:, :4], axis=0))
    print(f"| {title} | {medians} | {len(z)} of {len(rows)} | {scores} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pairs", nargs="*", metavar="PAIR", help=f"of {', '.join(PAIRS)} [all]")
    parser.add_argument("--folder", help="keeps the results of each pair")
    args = parser.parse_args()
    plugin.use_shipped_potentials()
    os.environ["LAMMPS_PLUGIN_PATH"] = plugin.plugin_folder()
    print("| pair | ε | d | error / kT | of the truth | ok | rms z | beyond 3 |")
    tables = []
    with tempfile.TemporaryDirectory() as scratch:
        for name in args.pairs or PAIRS:
            folder = Path(args.folder or scratch, name)
            folder.mkdir(parents=True, exist_ok=True)
            with contextlib.chdir(folder):
                if not (kept := Path("draws.json")).exists():
                    kept.write_text(json.dumps([*measure(PAIRS[name])]))
                tables.append(np.array(json.loads(kept.read_text())))
            summarise(name, tables[-1])
    rows = np.vstack(tables)
    if (is_far := rows[:, 0] > 0.2).any():
        summarise("ε above 0.2", rows[is_far])
    summarise("all", rows)


if __name__ == "__main__":
    main()
