"""Free energies per atom that are known in closed form; docs/theory/free-energies.md derives them.

"Of the positions" means without the term 3kT ln Λ of the momenta, for lengths in Å.
"""

from __future__ import annotations

import math

SPRINGS, FLUID, GAS = "springs", "fluid", "gas"  # the reference systems of a pair potential
# The fluid of Uhlenbeck and Ford, −p kT Σ ln(1 − exp(−r²/σ²)), at x = ρ (π σ²)^(3/2) / 2.
# Paula Leite et al., J. Chem. Phys. 145, 194101 (2016), doi:10.1063/1.4967775.
FLUID_STRENGTH, FLUID_REACH = 50.0, 4.0  # p, and the cutoff in σ
_FLUID_X, _FLUID_STRUCTURE_FACTOR = 0.75, 0.0118
_FLUID_EXCESS_KT = 20.2455  # of the infinite fluid, by examples/12-validation/reference_fluid.py
PUBLISHED_EXCESS_KT = 20.2436  # stored works from the ideal gas and carried values count from this
LEAST_MELT = 200  # atoms, or molecules; the terms in 1/N do not describe a smaller one
SIZE_ERROR_KT = 0.5  # of a whole box: what the terms in 1/N leave
MELT_SIZE_ERROR_KT = 0.2  # the same for a melt of one element, with the noise of its S
OPEN_MELT_ERROR_KT = 3.0  # more for one that is not densely packed: the bias of molten silicon
LAYER_ERROR_KT = 2.0  # of a layer that is kept from sliding: kT for each of its two modes
TIMESTEP_ERROR_KT = 0.0013  # of an atom: what the usual time step leaves
PAIR_TIMESTEP_PART = 0.4  # of that, by way of a pair potential
# Beyond this dissipation the structures differ, as the order of a molten alloy does.
QUICK_LOSS_KT = 0.015


def of_springs_eV(spring_eV_A2: float, kT_eV: float, n_atoms: int) -> float:
    """Free energy of the positions in an Einstein crystal, with the term in 1/N."""
    of_size = -math.log(n_atoms) / n_atoms
    return kT_eV * (-1.5 * math.log(2 * math.pi * kT_eV / spring_eV_A2) + of_size)


def fluid_sigma_A(volume_A3: float) -> float:
    """σ of the reference fluid for a volume per atom."""
    return float((2 * _FLUID_X * volume_A3) ** (1 / 3) / math.sqrt(math.pi))


def compute_fluid_excess_kT(n_atoms: int) -> float:
    """Return the published excess f of the reference fluid, taken to a box of these atoms."""
    return PUBLISHED_EXCESS_KT + math.log(_FLUID_STRUCTURE_FACTOR) / (2 * n_atoms)


def compute_fluid_correction_kT() -> float:
    """Return the true free energy of the reference fluid minus the published one."""
    return _FLUID_EXCESS_KT - PUBLISHED_EXCESS_KT


def of_fluid_eV(volume_A3: float, kT_eV: float, n_atoms: int, structure_factor: float) -> float:
    """Free energy of the positions in the reference fluid, with the term in 1/N.

    Args:
        volume_A3: per atom.
        structure_factor: N var(V)/V² of the melt; 0 if it is not known, which leaves that term out.
    """
    ratio = structure_factor / _FLUID_STRUCTURE_FACTOR if structure_factor > 1e-9 else 1.0
    return kT_eV * (-math.log(volume_A3) - 1 + _FLUID_EXCESS_KT - math.log(ratio) / (2 * n_atoms))
