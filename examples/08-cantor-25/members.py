"""The recipe of hea25v2: the mean of hea25, with members that differ in all its weights.

    python members.py structures FOLDER     # cells like the training data, from runs of hea25
    python members.py label FOLDER          # energies of other such cells; needs sevenn
    python members.py draw FOLDER           # draws and calibrates the members: hea25v2.pt

The posterior needs the kinds of structures that were fitted, and the size of their errors, but not
their labels. So the cells get the predictions of hea25, with noise of its held-out errors.
"""

import argparse
import json
from pathlib import Path
from typing import NamedTuple

import ase.io
import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator
from ase.data import atomic_numbers, reference_states
from ase.stress import full_3x3_to_voigt_6_stress

from quorum_md.errors import progress
from quorum_md.models.load import find_model

FACTS = json.loads(find_model("hea25").with_suffix(".json").read_text())
ELEMENTS = FACTS["elements"]
ERRORS = {row["group"]: row for row in FACTS["held_out"]}
N_RUNS, N_LABELLED = 1500, 400
FRAMES_PER_RUN = 2
FEWEST_ELEMENTS = 5  # of a cell for the calibration
STRESS_ERROR_EV_A3 = 0.004
CELLS = {"bcc": [(2, 2, 2), (2, 2, 3)], "fcc": [(2, 2, 1), (2, 2, 2)], "hcp": [(3, 1, 2)]}
LARGE_CELLS = {"bcc": [(3, 3, 2), (3, 3, 3)], "fcc": [(3, 2, 2)], "hcp": [(3, 2, 2)]}
SLABS = {"bcc": [(2, 2, 3), (2, 2, 4)], "fcc": [(1, 2, 3), (1, 2, 4)]}


class Kind(NamedTuple):
    """A group of the training data."""

    lattice: str
    n_elements: tuple[int, int]
    temperatures_K: tuple[float, float] = 300, 2000


KINDS = {
    f"{name}_{lattice}": Kind(lattice, n_elements)
    for name, n_elements in dict(
        pure=(1, 1), binary=(2, 2), few=(3, 6), all=(7, 25), surface=(1, 25)
    ).items()
    for lattice in ("bcc", "fcc")
}
KINDS["hcp"] = Kind("hcp", (1, 8))
KINDS["distorted"] = Kind("bcc", (1, 25), (1500, 3000))
KINDS["melt"] = Kind("bcc", (1, 25), (3000, 4500))


def estimate_volume_A3(element: str) -> float:
    """Return the volume per atom of an element's crystal."""
    if element == "Mn":  # ASE does not build its cell of 58 atoms
        return reference_states[atomic_numbers[element]]["a"] ** 3 / 58
    crystal = bulk(element)
    return crystal.get_volume() / len(crystal)


def make_start(name: str, is_large: bool, rng: np.random.Generator) -> Atoms:
    """Make a crystal of one kind, with random elements on its sites."""
    lattice, (fewest, most), _ = KINDS[name]
    is_slab = name.startswith("surface")
    shapes = (SLABS if is_slab else LARGE_CELLS if is_large else CELLS)[lattice]
    cubic = lattice != "hcp"
    atoms = bulk("Fe", lattice, a=3.0, cubic=cubic, orthorhombic=not cubic)
    atoms = atoms.repeat(shapes[rng.integers(len(shapes))])
    elements = rng.choice(ELEMENTS, rng.integers(fewest, most + 1), replace=False)
    atoms.symbols = rng.choice(elements, len(atoms), p=rng.dirichlet(np.full(len(elements), 3.0)))
    volume_A3 = sum(map(estimate_volume_A3, atoms.symbols))
    scales = np.cbrt(volume_A3 / atoms.get_volume()) * rng.normal(1, 0.015, 3)
    scales *= {"melt": 1.04, "distorted": rng.normal(1, 0.05, 3)}.get(name, 1.0)
    atoms.set_cell(atoms.cell.lengths() * scales, scale_atoms=True)
    atoms.cell[2, 2] += 10.0 if is_slab else 0.0
    atoms.info["config_type"] = name
    return atoms


def run_dynamics(lmp, start: Atoms, n_frames: int, rng: np.random.Generator) -> list[Atoms]:
    """Return frames of a short run with swaps, which order half of the alloys."""
    kelvin = rng.uniform(*KINDS[start.info["config_type"]].temperatures_K)
    seed = rng.integers(1, 10**8)
    box = "x final 0 {} y final 0 {} z final 0 {}".format(*start.cell.lengths())
    lmp.commands_list(["delete_atoms group all", f"change_box all {box}"])
    types = [ELEMENTS.index(symbol) + 1 for symbol in start.symbols]
    positions_A = start.get_positions(wrap=True) + 1e-6
    lmp.create_atoms(len(start), [*range(1, len(start) + 1)], types, [*positions_A.ravel()])
    lmp.command(f"velocity all create {2 * kelvin} {seed} mom yes")
    lmp.command(f"fix bath all langevin {kelvin} {kelvin} 0.1 {seed}")
    has_swaps = len({*types}) > 1 and rng.random() < 0.5
    if has_swaps:
        lmp.command(f"fix swap all quorum/swap 10 {len(start) // 3} {seed} {kelvin}")
    frames = []
    for _ in range(n_frames):
        lmp.command("run 80 post no")
        frames.append(start.copy())
        frames[-1].positions = np.reshape(lmp.gather_atoms("x", 1, 3), (-1, 3))
        frames[-1].symbols = [ELEMENTS[k - 1] for k in lmp.gather_atoms("type", 0, 1)]
    lmp.commands_list(["unfix bath", *(["unfix swap"] if has_swaps else [])])
    return frames


def make_structures(folder: Path, n_runs: int, n_labelled: int) -> None:
    """Write training.extxyz, and held-out.extxyz, a quarter of whose cells are larger."""
    from mpi4py import MPI  # noqa: F401 - before LAMMPS

    import lammps

    lmp = lammps.lammps(cmdargs=["-log", "none", "-screen", "none", "-nocite"])
    lmp.commands_string(f"""
        units metal
        atom_modify map yes
        region box block 0 9 0 9 0 9
        create_box {len(ELEMENTS)} box
        mass * 90
        pair_style quorum hea25 outside ignore
        pair_coeff * * {" ".join(ELEMENTS)}
        neighbor 1.0 bin
        timestep 0.004
        fix move all nve""")
    rng = np.random.default_rng(25)
    shares = np.array([ERRORS[name]["n"] for name in KINDS])
    training, held_out = [], []
    with progress(n_runs + n_labelled, "structures", "runs") as bar:
        for k, name in enumerate(rng.choice([*KINDS], bar.total, p=shares / shares.sum())):
            start = make_start(name, k >= n_runs and k % 4 == 0, rng)
            frames = run_dynamics(lmp, start, FRAMES_PER_RUN, rng)
            if k < n_runs:
                training += frames
            else:
                held_out.append(frames[-1])
            bar.update(1)
    folder.mkdir(parents=True, exist_ok=True)
    ase.io.write(folder / "training.extxyz", training)
    ase.io.write(folder / "held-out.extxyz", held_out)


def label(folder: Path) -> None:
    """Give the held-out cells the energies of the foundation model."""
    from sevennet import members

    frames = ase.io.read(folder / "held-out.extxyz", ":")
    with progress(len(frames), "labels", "structures") as bar:
        for atoms in frames:
            atoms.calc = SinglePointCalculator(atoms, energy=members[0].get_potential_energy(atoms))
            bar.update(1)
    ase.io.write(folder / "labelled.extxyz", frames)


def draw(folder: Path) -> None:
    """Draw the members for the training cells, and calibrate them on the labelled ones."""
    from quorum_md.models import load_potential
    from quorum_md.models.committee import save
    from quorum_md.models.density.redraw import with_new_members
    from quorum_md.models.metatomic import MetatomicPotential

    frames = ase.io.read(folder / "training.extxyz", ":")
    model = load_potential("hea25")
    rng = np.random.default_rng(26)
    for atoms in frames:
        errors = ERRORS[atoms.info["config_type"]]
        (own,) = model.evaluate([atoms], virial=True, member_energies=False)
        stress_eV_A3 = full_3x3_to_voigt_6_stress(-own.virial_eV / atoms.get_volume())
        atoms.calc = SinglePointCalculator(
            atoms,
            energy=rng.normal(own.energy_eV, 1e-3 * errors["energy_rmse_meV"] * len(atoms)),
            forces=rng.normal(own.forces_eV_A, errors["force_rmse_eV_A"]),
            stress=rng.normal(stress_eV_A3, STRESS_ERROR_EV_A3),
        )
    drawn = folder / "hea25.pt"  # the description of the result names this file
    save(with_new_members(MetatomicPotential(find_model("hea25")), frames), drawn)
    calibrate_on_alloys(folder)


def calibrate_on_alloys(folder: Path) -> None:
    """Scale the members to the errors of high-entropy alloys, which overstates those of others."""
    from quorum_md.models.calibrate import calibrate

    frames = ase.io.read(folder / "labelled.extxyz", ":")
    alloys = folder / "alloys.extxyz"
    ase.io.write(alloys, [x for x in frames if len({*x.symbols}) >= FEWEST_ELEMENTS])
    print(calibrate(folder / "hea25.pt", alloys, folder / "hea25v2.pt").table)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("step", choices=["structures", "label", "draw"])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--size", type=float, default=1.0, help="factor on the numbers of cells")
    args = parser.parse_args()
    if args.step == "structures":
        make_structures(args.folder, round(args.size * N_RUNS), round(args.size * N_LABELLED))
    else:
        {"label": label, "draw": draw}[args.step](args.folder)


if __name__ == "__main__":
    main()
