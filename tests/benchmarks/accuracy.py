"""Error against cost of `quorum fit`, beside the published SNAP and qSNAP, in the same LAMMPS.

    python tests/benchmarks/accuracy.py FOLDER [ELEMENT …]

FOLDER has X.extxyz and X-test.extxyz for each element X: the training and test sets of Zuo et al.,
J. Phys. Chem. A 124, 731 (2020), doi:10.1021/acs.jpca.9b08723. The SNAP files of that paper come
with LAMMPS. Fits have the default options and one thread. Errors are root mean squares over the
test set. Times are taken in turns, for crystals of about 500 atoms.
"""

import argparse
import contextlib
import os
import tempfile
import time
from pathlib import Path

from peers import POTENTIALS, in_lammps, script  # first: it sets up threads, MPI and the path

# isort: split
import ase.io
import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.calculators.lammpslib import LAMMPSlib

from quorum_md.lammps import plugin
from quorum_md.models.density.fit import fit_potential


def errors(frames: list[Atoms], style: str, files: str) -> tuple[float, float]:
    """Errors of a pair style in meV per atom and in eV/Å."""
    commands = [f"pair_style {style}", f"pair_coeff * * {files} {frames[0].symbols[0]}"]
    energies_eV, forces_eV_A = [], []
    for frame in frames:
        atoms = frame.copy()
        atoms.calc = LAMMPSlib(lmpcmds=commands, keep_alive=False)
        energies_eV.append(
            (atoms.get_potential_energy() - frame.get_potential_energy()) / len(atoms)
        )
        forces_eV_A.extend((atoms.get_forces() - frame.get_forces()).ravel())
    return 1e3 * np.mean(np.square(energies_eV)) ** 0.5, np.mean(np.square(forces_eV_A)) ** 0.5


def report(folder: Path, element: str, n_turns: int) -> None:
    """Fit one element, and print its rows."""
    frames, test = (ase.io.read(folder / f"{element}{x}.extxyz", ":") for x in ("", "-test"))
    start_s = time.process_time()
    fit_potential(frames, threads=1).save(f"{element}.pt")
    potentials = {
        f"quorum fit, {time.process_time() - start_s:.0f} s": (f"quorum {element}.pt", "")
    }
    for name, kind in (("SNAP", ""), ("qSNAP", ".quadratic")):
        stem = POTENTIALS / f"{element}_Zuo_JPCA2020{kind}"
        potentials[name] = "snap", f"{stem}.snapcoeff {stem}.snapparam"
    cell = bulk(element, cubic=True)
    crystal = cell * round((500 / len(cell)) ** (1 / 3))
    timers = [in_lammps(script(crystal, *words)) for words in potentials.values()]
    times_s = np.min([[timer() for timer in timers] for _ in range(n_turns)], axis=0)
    for (name, words), time_s in zip(potentials.items(), times_s, strict=True):
        off_meV, off_eV_A = errors(test, *words)
        cost = f"{1e6 * time_s / len(crystal):9.1f} {time_s / times_s[0]:8.0f}"
        print(f"{element:3} {name:18} {off_meV:9.1f} {off_eV_A:7.3f} {cost}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", nargs="?", type=lambda name: Path(name).resolve())
    parser.add_argument("elements", nargs="*", default=["Mo", "Si", "Ge", "Li"])
    parser.add_argument("--turns", type=int, default=3)
    args = parser.parse_args()
    if args.folder is None:  # as `make bench` calls it
        return print(
            "accuracy.py: nothing to do without a folder of data; its first lines say which"
        )
    os.environ["LAMMPS_PLUGIN_PATH"] = str(plugin.build())
    print(f"{'':22} {'meV/atom':>9} {'eV/Å':>7} {'µs/atom':>9} {'/ ours':>8}")
    with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
        for element in args.elements:
            report(args.folder, element, args.turns)


if __name__ == "__main__":
    main()
