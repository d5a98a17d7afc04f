"""The perfect crystal by DFT: its volume, and tests of the settings by its stress and its shape."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import chdir

from ase import Atoms

from ...models.dft.guards import STRAIN_ALLOWED, check_cutoff, check_same_energy, reject_results
from ...models.dft.labeller import NeedsUser
from ...units import EV_A3_GPA
from ..common.cells import STRAINS, scaled
from ..common.labels import lowest_enthalpy
from .crystal import is_crystal_of
from .observable import allowed_strain
from .plan import Plan
from .state.folder import Folder

_MOST_SCALED = 5  # times that the crystal is sought at other volumes


def relaxed(plan: Plan, folder: Folder, crystal: Atoms) -> Plan:
    """The plan at the volume that DFT gives one of its small cells at the pressure of the runs.

    Raises `NeedsUser`, and rejects the results, if they show that DFT or the cell is wrong.
    """
    volume_A3, results = scanned(crystal, folder)
    plan = plan.scaled((volume_A3 / crystal.get_volume()) ** (1 / 3))
    with chdir(folder.file.root):
        allowed = min(
            allowed_strain(plan.observables[name], error, plan.crystal) or STRAIN_ALLOWED
            for name, error in folder.file.settings.average.errors.items()
        )
    check_cutoff(results, volume_A3, folder.labeller, allowed, not folder.rounds.rounds)
    folder.labeller.reject(False)
    return plan


def scanned(crystal: Atoms, folder: Folder) -> tuple[float, list[Atoms]]:
    """The volume of lowest enthalpy of a perfect crystal in Å³, and the results around it."""
    pressure_eV_A3, factor = folder.file.settings.average.pressure_GPa / EV_A3_GPA, 1.0
    for _ in range(_MOST_SCALED):
        results = folder.labels.compute_all([scaled(crystal, factor * (1 + x)) for x in STRAINS])
        if len(results) < 3:
            raise NeedsUser(
                f"{folder.labels.folder}: {len(results)} of {len(STRAINS)} perfect crystals have "
                "a result; fix what failed.txt says, remove these folders, and start again"
            )
        volume_A3, is_between = lowest_enthalpy(results, pressure_eV_A3)
        factor = (volume_A3 / crystal.get_volume()) ** (1 / 3)  # of lengths
        if is_between:
            break
    else:
        reject_results(
            f"DFT gives the crystal {crystal.get_chemical_formula(empirical=True)} no volume of "
            f"lowest energy up to lengths of {factor - 1:+.0%}; check the cell and its units",
            folder.labeller,
        )
    return volume_A3, results


def compare_shapes(cells: Sequence[Atoms], folder: Folder) -> int:
    """Compare the energies of one perfect crystal in the first and the last shape of its cells.

    Returns the number of calculations. Raises `NeedsUser`, and rejects the results, if they
    differ by much more than a fit is off.
    """
    frames, formula = folder.labels.frames, cells[0].get_chemical_formula()
    perfect = [
        atoms
        for atoms in frames
        if atoms.get_chemical_formula() == formula and is_crystal_of(atoms, cells[0])
    ]
    if len(cells) < 2 or not perfect:
        return 0
    first = min(perfect, key=lambda atoms: abs(atoms.get_volume() - cells[0].get_volume()))
    factor = (first.get_volume() / cells[-1].get_volume()) ** (1 / 3)
    for other in folder.labels.compute_all([scaled(cells[-1], factor)]):
        check_same_energy(first, other, folder.labeller, "k_points")
        folder.labeller.reject(False)
    return 1
