"""The top and the width of a miscibility gap by `quorum phases`, against the Ising model.

    python tests/benchmarks/miscibility_gap.py fcc|bcc|sc [seed] [atoms]

Atoms are held on their lattice by narrow wells, and each bond of unlike neighbours costs 2J. The
critical temperatures are from Lundow et al., Phil. Mag. 89, 2009 (2009), and the magnetisation is
m = B t^β (1 − a t^θ) with the amplitudes of Liu and Fisher, Physica A 156, 35 (1989).
"""

import sys
import tempfile
from pathlib import Path

import numpy as np

from quorum_md import Diagram
from quorum_md.cli import main
from quorum_md.phases import analyse
from quorum_md.units import BOLTZMANN_EV_K

CRITICAL_K = 400.0
# kT_c/J, the shells of neighbours that hold the lattice for a = 4 Å, and the amplitudes B and a
LATTICES = {
    "fcc": (9.794, [8**0.5], 1.59, 0.24),
    "bcc": (6.354, [12**0.5, 4.0], 1.62, 0.24),
    "sc": (4.5115, [4.0, 32**0.5], 1.69, 0.25),
}
RUN = """[potential]
script = "in.potential"
elements = ["Cu", "Ag"]
[state]
temperatures_K = [300, 460]
[phases]
crystal = {{ structure = "{}", formula = "CuAg", fractions = [0, 1], lattice_A = 4 }}
[run]
seed = {}
"""


def compute_solubility(lattice: str, kelvin: float) -> float:
    """Return the exact fraction at the edge of the gap, within 0.01 down to 0.85 T_c."""
    *_, amplitude, correction = LATTICES[lattice]
    distance = max(1 - kelvin / CRITICAL_K, 0)
    return (1 - amplitude * distance**0.3265 * (1 - correction * distance**0.52)) / 2


def compute_diagram(folder: Path, lattice: str, seed: int = 0, n_atoms: int = 0) -> Diagram:
    ratio, shells_A, *_ = LATTICES[lattice]
    r_A = np.linspace(1.0, shells_A[-1] + 0.3, 2000)
    wells_eV = -0.8 * (np.maximum(1 - ((r_A[:, None] - shells_A) / 0.26) ** 2, 0) ** 3).sum(axis=1)
    is_bond = np.cos(np.pi / 2 * np.clip((r_A - shells_A[0] - 0.18) / 0.12, 0, 1)) ** 2
    table = []
    for name, bond_eV in ("like", 0), ("unlike", 2 * BOLTZMANN_EV_K * CRITICAL_K / ratio):
        energies_eV = wells_eV + bond_eV * is_bond
        rows = enumerate(zip(r_A, energies_eV, -np.gradient(energies_eV, r_A), strict=True), 1)
        table += [name, f"N {len(r_A)}", "", *(f"{k} {r} {e} {f}" for k, (r, e, f) in rows)]
    (folder / "bonds.table").write_text("\n".join(table) + "\n")
    (folder / "in.potential").write_text(
        "pair_style table linear 4000\npair_coeff * * bonds.table like\n"
        "pair_coeff 1 2 bonds.table unlike\n"
    )
    path = folder / "phases.toml"
    path.write_text(RUN.format(lattice, seed) + (f"atoms = {n_atoms}\n" if n_atoms else ""))
    main(["phases", str(path)])
    return analyse(path)


if __name__ == "__main__":
    lattice, *numbers = sys.argv[1:]
    diagram = compute_diagram(Path(tempfile.mkdtemp()), lattice, *map(int, numbers))
    for point in diagram.transitions:
        print(f"{point.kind}: {point.mean:.1f} ± {point.sampling_error:.1f} K, {point.verdict}")
    for kelvin in (340, 360, 380, 390, 400, 410):
        for line in diagram.tie_lines(kelvin):
            ends = [f"{x.mean:.3f} ± {x.sampling_error:.3f} {x.verdict}" for x in line.fractions]
            print(f"{kelvin} K: {', '.join(ends)}; exact {compute_solubility(lattice, kelvin):.3f}")
