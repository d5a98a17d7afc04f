"""DFT with FHI-aims. Put in your paths and settings.

FHI-aims takes a mesh of k-points, so that learn.toml needs only_meshes = true.
"""

import os

from ase.calculators.aims import Aims, AimsProfile
from ase.units import kB

COMMAND = "aims.x"  # or "srun aims.x"
# a whole path, since each calculation runs in a folder of its own
SPECIES_DIR = os.environ.get("AIMS_SPECIES_DIR", "/path/of/species_defaults/defaults_2020/light")
SETTINGS = {
    "xc": "pbe",
    "relativistic": ("atomic_zora", "scalar"),
    "sc_accuracy_rho": 1e-6,
    "compute_forces": True,
    "compute_analytical_stress": True,
}


def calculator(atoms):
    """A calculator for one structure. Initial magnetic moments turn spin on."""
    # the electrons are at the temperature that quorum asks for, so that their free energy counts
    kT_eV = kB * float(atoms.info.get("electronic_temperature_K", 1000))
    return Aims(
        profile=AimsProfile(command=COMMAND, default_species_directory=SPECIES_DIR),
        k_grid=tuple(atoms.info["k_mesh"]),  # with Γ; ASE's `kpts` would shift it
        occupation_type=("fermi", kT_eV),
        spin="collinear" if atoms.get_initial_magnetic_moments().any() else "none",
        charge=round(float(atoms.get_initial_charges().sum()), 6),
        **SETTINGS,
    )
