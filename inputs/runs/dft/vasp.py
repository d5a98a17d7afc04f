"""DFT with VASP. Put in your command and settings, and set VASP_PP_PATH."""

from ase.calculators.vasp import Vasp
from ase.units import kB

COMMAND = "vasp_std"  # or "srun vasp_std"
SETTINGS = {
    "xc": "PBE",
    "encut": 520,  # eV
    "prec": "Accurate",
    "ediff": 1e-6,
    "ismear": -1,  # Fermi–Dirac
    "lreal": False,
    "isif": 2,  # stress
    "lorbit": 11,  # magnetic moments of the atoms
    "lwave": False,
    "lcharg": False,
}


def count_bands(vasp, atoms, kT_eV):
    """Bands for each spin. Hot electrons reach further above the Fermi level than VASP expects."""
    vasp.initialize(atoms)  # finds the POTCAR files
    moment = abs(atoms.get_initial_magnetic_moments().sum())
    n_majority = (vasp.default_nelect_from_ppp() + moment) / 2
    return round(n_majority + max(0.2 * n_majority, len(atoms) * max(1.0, 5 * kT_eV))) + 4


def calculator(atoms):
    """A calculator for one structure. Initial magnetic moments turn spin on."""
    # the electrons are at the temperature that quorum asks for, so that their free energy counts
    kT_eV = kB * float(atoms.info.get("electronic_temperature_K", 1000))
    if "k_mesh" in atoms.info:
        k_points = {"kpts": tuple(atoms.info["k_mesh"]), "gamma": True}
    else:  # in units of the reciprocal vectors; only k and −k are taken as alike
        k_points = {"kpts": atoms.info["k_weighted"], "reciprocal": True, "isym": 0}
    charge = round(float(atoms.get_initial_charges().sum()), 6)
    vasp = Vasp(command=COMMAND, charge=charge or None, sigma=kT_eV, **k_points, **SETTINGS)
    vasp.float_params.setdefault("nelect", None)  # without it, ASE 3.30 fails on a charge
    if "nbands" not in SETTINGS:
        vasp.set(nbands=count_bands(vasp, atoms, kT_eV))
    return vasp
