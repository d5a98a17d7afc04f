"""Silicon with PBE in Quantum ESPRESSO: the template, with light settings for two cores."""

import os
import re
from pathlib import Path

from ase.calculators.espresso import Espresso, EspressoProfile
from ase.units import Rydberg, kB

COMMAND = "pw.x"  # or "mpirun -n 4 pw.x"
# a whole path, since each calculation runs in a folder of its own
PSEUDO_DIR = Path(os.environ.get("ESPRESSO_PSEUDO", "/usr/share/espresso/pseudo"))
PSEUDOPOTENTIALS = {  # these come with Debian's quantum-espresso-data
    "Al": "Al.pz-vbc.UPF",
    "Cu": "Cu.pbe-kjpaw.UPF",
    "Fe": "Fe.pbe-nd-rrkjus.UPF",
    "Si": "Si.pbe-rrkj.UPF",
}
SETTINGS = {
    "ecutwfc": 16,  # Ry
    "ecutrho": 40,
    "occupations": "smearing",
    "smearing": "fermi-dirac",
    "conv_thr": 3e-5,
    "mixing_mode": "TF",
    "mixing_beta": 0.7,
    "startingwfc": "atomic",
    "disk_io": "none",
    "tprnfor": True,
    "tstress": False,
}


def find_pseudopotential(element):
    """Return the path of the pseudopotential of an element."""
    if element not in PSEUDOPOTENTIALS:
        raise ValueError(f"dft.py has no pseudopotential for {element}; add it to PSEUDOPOTENTIALS")
    path = PSEUDO_DIR / PSEUDOPOTENTIALS[element]
    if not path.is_file():
        raise ValueError(f"{path} is not there; set ESPRESSO_PSEUDO, or PSEUDO_DIR in dft.py")
    return path


def n_bands(atoms, kT_eV):
    """Bands for each spin. The default of pw.x is too few for the majority spin of a ferromagnet:
    it then ends without a warning, with too small a moment and wrong energies."""
    n_electrons = 0.0
    for element in atoms.symbols:
        text = find_pseudopotential(element).read_text(errors="replace")
        found = re.search(r'z_valence\s*=\s*"\s*([^"\s]+)|(\S+)\s+Z valence', text)
        n_electrons += float(found[1] or found[2])
    n_majority = (n_electrons + abs(atoms.get_initial_magnetic_moments().sum())) / 2
    n_thermal = 5 * kT_eV * len(atoms)  # hot electrons reach further above the Fermi level
    return round(n_majority + max(0.2 * n_majority, n_thermal)) + 4


def calculator(atoms):
    """A calculator for one structure. Initial magnetic moments turn spin on."""
    # the electrons are at the temperature that quorum asks for, so that their free energy counts
    kT_eV = kB * float(atoms.info.get("electronic_temperature_K", 1000))
    settings = SETTINGS | {"tot_charge": round(float(atoms.get_initial_charges().sum()), 6)}
    settings.setdefault("degauss", kT_eV / Rydberg)
    settings.setdefault("nbnd", n_bands(atoms, kT_eV))
    if "k_mesh" in atoms.info:
        k_points = tuple(atoms.info["k_mesh"])  # with Γ
    else:
        k_points = atoms.info["k_weighted"]
        settings["nosym"] = True  # else pw.x adds points of its own
    return Espresso(
        profile=EspressoProfile(command=COMMAND, pseudo_dir=PSEUDO_DIR),
        pseudopotentials={element: PSEUDOPOTENTIALS[element] for element in set(atoms.symbols)},
        kpts=k_points,
        input_data=settings,
    )
