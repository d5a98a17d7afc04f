"""DFT with FHI-aims. Put in your paths and settings.

FHI-aims takes a mesh of k-points, so that learn.toml needs only_meshes = true.
"""

import os

from ase.units import kB

try:  # ASE has announced that it will move the files of FHI-aims to a plugin
    from ase.calculators.aims import Aims, AimsProfile
except ImportError as error:
    raise ImportError(
        "this release of ASE no longer writes the files of FHI-aims; run `pip install 'ase<3.31'`"
    ) from error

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
