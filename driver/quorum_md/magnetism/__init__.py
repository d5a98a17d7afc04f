"""Magnetic order at finite temperature, from a committee of exchange couplings.

The model is Heisenberg's, with unit vectors S_i. Every pair counts twice, as in the codes that
compute couplings (TB2J, SPR-KKR, UppASD):

    E = −Σ_{i≠j} [J_ij S_i·S_j + S_i·A_ij S_j + D_ij·(S_i × S_j)] − K Σ_i (S_i·e)²

Replicas at all temperatures are driven by the mean of the members, with heat-bath moves (Miyatake
et al., J. Phys. C 19, 2539 (1986), doi:10.1088/0022-3719/19/14/020), over-relaxation (Creutz, Phys.
Rev. D 36, 515 (1987), doi:10.1103/PhysRevD.36.515) and replica exchange. MBAR then gives the
averages of every member at every temperature; sampling errors come from a block jackknife. The
order vanishes where ⟨m⁴⟩/⟨m²⟩² of a lattice crosses that of one twice as long (Binder, Z. Phys. B
43, 119 (1981), doi:10.1007/BF01293604).

At 0 K, `magnons` gives the spin waves of the same energy, and `write_spirit` hands it to a program
for spin dynamics.
"""

from .couplings import Couplings, read_couplings
from .curie import Magnet, curie_temperature
from .estimates import Estimate
from .magnon_spectrum import Magnons, magnons
from .spins import Lattice, Spins
from .spirit import write_spirit

__all__ = [
    "Couplings",
    "Estimate",
    "Lattice",
    "Magnet",
    "Magnons",
    "Spins",
    "curie_temperature",
    "magnons",
    "read_couplings",
    "write_spirit",
]
