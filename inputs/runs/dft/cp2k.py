"""DFT with CP2K. Put in your command, basis and settings."""

import re
from pathlib import Path

import numpy as np
from ase.calculators.cp2k import CP2K
from ase.units import Rydberg

COMMAND = "cp2k.psmp -s"  # or "mpirun -n 4 cp2k.psmp -s"; -s starts its shell
BASIS, POTENTIAL = "DZVP-MOLOPT-SR-GTH", "GTH-PBE"
SETTINGS = {"xc": "PBE", "cutoff": 500 * Rydberg, "max_scf": 200, "basis_set_file": "BASIS_MOLOPT"}
INPUT = """&FORCE_EVAL
  &DFT
    &SCF
      EPS_SCF 1e-6
      ADDED_MOS {n_added}
      &SMEAR ON
        METHOD FERMI_DIRAC
        ELECTRONIC_TEMPERATURE [K] {temperature_K}
      &END SMEAR
      &MIXING
        METHOD BROYDEN_MIXING
        ALPHA 0.3
      &END MIXING
    &END SCF
    &KPOINTS
      SCHEME GENERAL
      {k_points}
    &END KPOINTS
  &END DFT
  &SUBSYS
    {kinds}
  &END SUBSYS
&END FORCE_EVAL
"""
KIND = """&KIND {name}
      ELEMENT {element}
      BASIS_SET {basis}
      POTENTIAL {potential}
      MAGNETIZATION {moment}
    &END KIND"""


def kinds_of(atoms):
    """CP2K's kind of each atom. Atoms of one element with other moments are another kind."""
    sites = [*zip(atoms.symbols, atoms.get_initial_magnetic_moments(), strict=True)]
    numbers = [sorted({m for e, m in sites if e == element}).index(x) for element, x in sites]
    return [f"{site[0]}_{n}" if n else site[0] for site, n in zip(sites, numbers, strict=True)]


class Magnetic(CP2K):
    """ASE's calculator, which knows no magnetic moments, with kinds and Mulliken's moments."""

    def _generate_input(self):
        kinds, head, tail = iter(kinds_of(self.atoms)), *super()._generate_input().split("&COORD")
        n_atoms = len(self.atoms)
        return f"{head}&COORD" + re.sub(
            r"\n +\w+", lambda _: f"\n{next(kinds)}", tail, count=n_atoms
        )

    def calculate(self, atoms=None, properties=None, system_changes=()):
        super().calculate(atoms, properties, system_changes)
        if self.parameters.uks:
            self.close()  # so that its output is complete
            _, found, table = (
                Path("cp2k.out").read_text().rpartition("Mulliken Population Analysis")
            )
            rows = [line.split() for line in table.splitlines() if re.match(r" +\d+ +[A-Z]", line)]
            if found:
                self.results["magmoms"] = np.array([row[-1] for row in rows[: len(atoms)]], float)


def calculator(atoms):
    """A calculator for one structure. Initial magnetic moments turn spin on."""
    moments = atoms.get_initial_magnetic_moments()
    kinds = dict(zip(kinds_of(atoms), zip(atoms.symbols, moments, strict=True), strict=True))
    text = INPUT.format(
        # the electrons are at the temperature that quorum asks for: their free energy counts
        temperature_K=atoms.info.get("electronic_temperature_K", 1000.0),
        n_added=4 * len(atoms),
        # a list for meshes too: CP2K's own mesh with an even number of points lacks Γ
        k_points="\n".join(f"KPOINT {a} {b} {c} {w}" for a, b, c, w in atoms.info["k_weighted"]),
        kinds="\n".join(
            KIND.format(name=name, element=element, basis=BASIS, potential=POTENTIAL, moment=moment)
            for name, (element, moment) in kinds.items()
        ),
    )
    return Magnetic(
        command=COMMAND,
        inp=text,
        basis_set=None,
        pseudo_potential=None,
        uks=bool(moments.any()),
        charge=round(atoms.get_initial_charges().sum()),
        print_level="MEDIUM",
        **SETTINGS,
    )
