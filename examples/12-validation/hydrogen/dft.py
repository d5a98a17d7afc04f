"""PBE for dense hydrogen with Quantum ESPRESSO. `convergence.py` tests these settings."""

import os

import numpy as np
from ase import Atoms
from ase.calculators.espresso import Espresso, EspressoProfile

PSEUDOPOTENTIAL = "H.pbe-rrkjus_psl.1.0.0.UPF"  # of PSlibrary, in the folder ESPRESSO_PSEUDO
SETTINGS = {
    "ecutwfc": 40,  # Ry
    "ecutrho": 160,
    "occupations": "smearing",
    "smearing": "fermi-dirac",
    "degauss": 0.01,  # Ry: electrons at 1580 K in all cells
    "conv_thr": 3e-4,
    "mixing_beta": 0.8,
    "mixing_mode": "TF",
    "nosym": True,  # else pw.x adds k-points of its own
    "tprnfor": True,
    "tstress": True,
    "disk_io": "none",
}


def make_k_points(n: int) -> np.ndarray:
    """Return n × n × n points with weights, each the Baldereschi point of its part of the zone.

    With their inverses they form a bcc mesh. In a liquid, its leading error cancels on average.
    """
    return np.array([(*(np.add(point, 0.25) / n), 1.0) for point in np.ndindex(n, n, n)])


def calculator(atoms: Atoms, **changes: float) -> Espresso:
    """Return a calculator with the structure's k-points, or with those for a cube of 64 atoms."""
    return Espresso(
        profile=EspressoProfile(command="pw.x", pseudo_dir=os.environ["ESPRESSO_PSEUDO"]),
        pseudopotentials={"H": PSEUDOPOTENTIAL},
        kpts=atoms.info.get("k_weighted", make_k_points(2)),
        input_data=SETTINGS | {"nbnd": len(atoms) // 2 + 5} | changes,
    )
