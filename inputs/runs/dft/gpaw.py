"""DFT with GPAW. Put in your settings."""

from ase.units import kB
from gpaw import GPAW, PW, FermiDirac


def calculator(atoms):
    """A calculator for one structure. Initial magnetic moments turn spin on."""
    # the electrons are at the temperature that quorum asks for, so that their free energy counts
    kT_eV = kB * float(atoms.info.get("electronic_temperature_K", 1000))
    if "k_mesh" in atoms.info:
        k_points = {"size": tuple(atoms.info["k_mesh"]), "gamma": True}
    else:
        k_points = atoms.info["kpts"]
    return GPAW(
        mode=PW(600),  # eV
        xc="PBE",
        kpts=k_points,
        occupations=FermiDirac(kT_eV),
        nbands=-round(4 + len(atoms) * max(1.0, 5 * kT_eV)),  # empty bands, for hot electrons
        charge=round(float(atoms.get_initial_charges().sum()), 6),
        symmetry={"point_group": False},
        txt="gpaw.txt",
    )
