"""Make a round of training data: a committee samples water and ice, and the network labels them."""

import argparse
import tempfile
from itertools import combinations
from pathlib import Path

import ase.io
import numpy as np
from ase import Atoms, units
from ase.constraints import Hookean
from ase.geometry import find_mic
from ase.md.langevin import Langevin
from ase.neighborlist import neighbor_list
from ase.stress import full_3x3_to_voigt_6_stress
from inputs import QUORUM, TEMPLATES, call, lammps, write_input
from network import labelled

from quorum_md.models import load_potential
from quorum_md.structures import ice
from quorum_md.structures.read import read_frames

# K and bar; each run goes on from the one before
LIQUID = (370, 1), (330, 1), (300, 1), (300, -1000), (270, 1), (250, 1), (280, 2000), (300, 1)
HOT = (300, 5000), (450, 1000), (600, 10000), (900, 30000)
ICE = (100, 1), (200, 1), (250, 1), (273, 1), (300, 1), (270, 2000), (270, -1000)
# kind, number of the classical run to start from, K, isotopes, beads
QUANTUM = (
    ("liquid", 0, 350, "H2O", 20),
    ("liquid", 2, 300, "H2O", 24),
    ("liquid", 5, 260, "H2O", 24),
    ("liquid", 7, 290, "D2O", 16),
    ("ice_Ih", 3, 270, "H2O", 24),
    ("ice_Ih", 2, 250, "D2O", 16),
    ("ice_Ic", 1, 200, "H2O", 32),
)
SPRINGS_A = (2.5, 2.35, 2.2, 2.05, 1.9), (1.6, 1.3, 1.1, 0.9)  # between oxygens, between hydrogens
MOST_EV_A = 50.0  # frames with larger forces would take too much of the fit
LARGEST_SPREAD_EV = 0.6  # a collision ends here
# The network has holes of its own, where atoms are closer than in any water. Labels there get a
# repulsion k (r₀ − r)³: for each element r₀ in Å, and k in eV/Å³
WALLS = {"O": (2.3, 60.0), "H": (1.0, 40.0)}
WEIGHTS = {"hot": 0.3, "cluster": 0.1, "collision": 0.15}  # these frames are for safety
LONGEST_BOND_A = 1.45  # a bead may be that far from its oxygen; a broken molecule is left out


def bonds_A(atoms: Atoms) -> np.ndarray:
    """Vectors (molecules, 3, 3) from each oxygen to the atoms O, H, H of its molecule."""
    positions = atoms.positions.reshape(-1, 3, 3)
    return find_mic((positions - positions[:, :1]).reshape(-1, 3), atoms.cell)[0].reshape(-1, 3, 3)


def cluster(atoms: Atoms, n_molecules: int, rng: np.random.Generator) -> Atoms:
    """A random molecule and its nearest neighbours, alone in a large box."""
    oxygens = atoms.positions[::3]
    vectors, distances = find_mic(oxygens - rng.choice(oxygens), atoms.cell)
    positions = (vectors[:, None] + bonds_A(atoms))[distances.argsort()[:n_molecules]]
    return Atoms("OH2" * n_molecules, positions.reshape(-1, 3), cell=[18.0] * 3, pbc=True)


def collision(atoms: Atoms, site: int, n_atoms: int, calculator, rng) -> list[Atoms]:
    """Frames of a run in which springs pull oxygens (site 0) or hydrogens (site 1) together.

    The other atoms find the way that is easiest for the committee, and so its holes: one that has
    never seen such frames lets hydrogens form H₂, and three oxygens a ring.
    """
    atoms, first = atoms.copy(), 3 * rng.integers(len(atoms) // 3) + site
    others = np.flatnonzero(atoms.numbers == atoms.numbers[site])
    chosen = [first]
    while len(chosen) < n_atoms:
        others = others[others // 3 != chosen[-1] // 3]
        distances = sum(atoms.get_distances(k, others, mic=True) for k in chosen)
        chosen.append(others[distances.argmin()])
    atoms.calc = calculator
    atoms.set_masses(np.full(len(atoms), 4.0))
    run = Langevin(
        atoms, units.fs, temperature_K=500, friction=0.03 / units.fs, fixcm=False, rng=rng
    )
    frames = []
    for stage, length_A in enumerate(SPRINGS_A[site]):
        pairs = combinations(map(int, chosen), 2)
        atoms.constraints = [Hookean(i, j, k=20.0 if stage else 3.0, rt=length_A) for i, j in pairs]
        run.run(40 if stage else 80)
        frames.append(atoms.copy())
        if calculator.results["energy_uncertainty"] > LARGEST_SPREAD_EV:
            return frames  # it has found a hole
    return frames[1:]


def collisions(model: str, parents: list[Atoms], n: int, rng: np.random.Generator) -> list[Atoms]:
    """The frames of n collisions of each kind, which begin with any of these structures."""
    calculator = load_potential(model).calculator(outside="ignore")
    return [
        frame
        for site, n_atoms in ((0, 2), (0, 3), (0, 3), (0, 4), (1, 2), (1, 3)) * n
        for frame in collision(parents[rng.integers(len(parents))], site, n_atoms, calculator, rng)
    ]


def add_walls(atoms: Atoms) -> None:
    """Add the repulsion of `WALLS` to the labels of a structure."""
    labels = atoms.calc.results
    for element, (onset_A, strength) in WALLS.items():
        first, lengths, vectors = neighbor_list("idD", atoms, {(element, element): onset_A})
        forces = -vectors * (3 * strength * (onset_A - lengths) ** 2 / lengths)[:, None]
        labels["energy"] += 0.5 * strength * ((onset_A - lengths) ** 3).sum()
        np.add.at(labels["forces"], first, forces)
        labels["stress"] += full_3x3_to_voigt_6_stress(forces.T @ vectors) / 2 / atoms.get_volume()


def sample(
    model: str, liquid: Atoms, folder: Path, seed: int, only_bar: int | None
) -> dict[str, list[Atoms]]:
    """Frames by their kind; with *only_bar* those of the liquid, at that much more."""
    rng = np.random.default_rng(seed)
    frames: dict[str, list[Atoms]] = {}
    ends: dict[str, list[Atoms]] = {}

    def classical(kind: str, atoms: Atoms, state: tuple[int, int], steps: int) -> Atoms:
        print(f"{kind} at {state[0]} K and {state[1]} bar", flush=True)
        variables = {"temperature": state[0], "pressure": state[1], "seed": rng.integers(1, 10**6)}
        variables |= {"cell": "aniso" if "ice" in kind else "iso", "steps": steps}
        variables |= {"model": model, "half_molten": int(kind == "ice_and_liquid")}
        lammps(folder, "in.sample", atoms, **variables)
        run = ase.io.read(folder / "frames.dump", "1:")
        frames.setdefault(kind, []).extend(run)
        ends.setdefault(kind, []).append(run[-1])
        return run[-1]

    for kelvin, bar in LIQUID:
        liquid = classical("liquid", liquid, (kelvin, bar + (only_bar or 0)), 4000)
    if only_bar is None:
        for state in HOT:
            liquid = classical("hot", liquid, state, 3000)
        for kind in ("Ih", "Ic"):
            for state in ICE:
                classical(f"ice_{kind}", ice(kind, 32, seed=int(rng.integers(10**6))), state, 750)
        classical("ice_and_liquid", ice("Ih", repeats=(2, 1, 4), seed=seed), (275, 1), 2500)
    for k, (kind, start, kelvin, isotopes, beads) in enumerate(QUANTUM):
        if kind not in ends:
            continue
        print(f"{kind} of {isotopes} at {kelvin} K on {beads} beads", flush=True)
        changes = {"model": model, "temperature": kelvin, "beads": beads, "thermostat": "pile_l"}
        changes |= {"pressure": 1 + (only_bar or 0), "steps": 180, "stride": 15, "seed": seed}
        write_input(work := folder / str(k), ends[kind][start], isotopes, **changes)
        call(work, *QUORUM, "i-pi", "water.xml")
        paths = [read_frames(file) for file in sorted(work.glob("simulation.pos_*"))]
        frames.setdefault(f"{kind}_beads", []).extend(
            paths[bead][time] for time in range(2, 13) for bead in rng.choice(beads, 3, False)
        )
    if only_bar is not None:
        return frames
    parents = frames["liquid"] + frames["liquid_beads"]
    chosen = zip(rng.choice(len(parents), 24), (1, 2, 3, 5) * 6, strict=True)
    frames["cluster"] = [cluster(parents[k], n, rng) for k, n in chosen]
    return frames | {"collision": collisions(model, parents, 5, rng)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("network", help="folder with the files of the network")
    parser.add_argument("output", help="extended XYZ file to write")
    parser.add_argument("--model", default="water", help="committee that samples [water]")
    parser.add_argument("--liquid", default=TEMPLATES / "water.xyz", help="start structure")
    parser.add_argument("--seed", type=int, default=1, help="another one for each round [1]")
    only = "only the liquid, with BAR added to each pressure"
    parser.add_argument("--only-liquid", type=int, metavar="BAR", help=only)
    only = "only collisions, which begin with the liquid frames of an earlier round"
    parser.add_argument("--only-collisions", metavar="FILE", help=only)
    args = parser.parse_args()
    if Path(args.output).exists():
        parser.error(f"{args.output} exists already; give another name")
    liquid = ase.io.read(args.liquid)
    labelled([liquid], args.network)  # a wrong folder shows before the runs
    model = str(Path(args.model).resolve()) if Path(args.model).exists() else args.model
    if args.only_collisions:
        earlier = ase.io.read(args.only_collisions, ":")
        parents = [atoms for atoms in earlier if atoms.info["config_type"].startswith("liquid")]
        frames = {"collision": collisions(model, parents, 10, np.random.default_rng(args.seed))}
    else:
        with tempfile.TemporaryDirectory() as folder:
            frames = sample(model, liquid, Path(folder), args.seed, args.only_liquid)
    kept = [
        Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=True, info={"config_type": kind})
        for kind, run in frames.items()
        for atoms in run
        if kind == "collision" or np.linalg.norm(bonds_A(atoms), axis=2).max() < LONGEST_BOND_A
    ]
    print(f"labelling {len(kept)} of {sum(map(len, frames.values()))} frames", flush=True)
    kept = labelled(kept, args.network)
    for atoms in kept:
        add_walls(atoms)
        weight = WEIGHTS.get(atoms.info["config_type"], 1.0)
        if atoms.info["config_type"] == "collision":  # the harder it is, the less exact it must be
            weight /= 1 + (np.abs(atoms.get_forces()).max() / 8) ** 2
        atoms.info["config_weight"] = weight
    ase.io.write(args.output, [x for x in kept if np.abs(x.get_forces()).max() < MOST_EV_A])


if __name__ == "__main__":
    main()
