"""How `quorum learn` computes energies, forces and stress of a structure.

Put your DFT code in place of EMT: any calculator of ASE. `quorum new learn --code espresso` writes
this file for Quantum ESPRESSO; likewise vasp, cp2k, gpaw and aims.

With `k_points` in learn.toml, cells of all shapes have the same k-points in `atoms.info["kpts"]`,
in units of their reciprocal vectors. GPAW takes them as they are; Vasp needs reciprocal=True.
"""

from ase.calculators.emt import EMT


def calculator(atoms):
    return EMT()
