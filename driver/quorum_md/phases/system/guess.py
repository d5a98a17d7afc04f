"""A temperature scale from the stiffness of a crystal."""

from ...units import BOLTZMANN_EV_K

# kT of melting over bulk modulus times volume: 0.006 for lead, 0.011 for copper, 0.03 for salts
_MELTING_PART = 0.012


def guess_of_melting_K(bulk_energy_eV: float) -> float:
    """A melting point within a factor of two, from the bulk modulus times the volume per atom."""
    return _MELTING_PART * bulk_energy_eV / BOLTZMANN_EV_K
