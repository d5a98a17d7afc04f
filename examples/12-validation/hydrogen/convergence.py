"""Compare the settings of dft.py with tighter ones, in a molecular and in a mostly atomic cell."""

from pathlib import Path

from ase.io import read
from ase.units import GPa
from label import labelled

TIGHTER = {
    "27 k-points": {"n": 3},
    "70 and 420 Ry": {"ecutwfc": 70, "ecutrho": 420},
}

frames = read(Path(__file__).with_name("labels.extxyz.xz"), ":")
for name, changes in TIGHTER.items():
    for kind, light in (("molecules", frames[-1]), ("atoms", frames[0])):
        tight = labelled(light, **changes)
        energy_eV = (tight.get_potential_energy() - light.get_potential_energy()) / len(light)
        force_eV_A = (tight.get_forces() - light.get_forces()).std()
        pressure_GPa = (light.get_stress() - tight.get_stress())[:3].mean() / GPa
        print(
            f"{name}, {kind}: {1e3 * energy_eV:+.1f} meV/atom, {force_eV_A:.3f} eV/Å, "
            f"{pressure_GPa:+.1f} GPa"
        )
