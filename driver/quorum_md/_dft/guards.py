"""Tests of the cutoff and the k-points of a reference method, by results of perfect crystals.

A test that fails rejects all results so far, so that other settings may replace them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NoReturn

import numpy as np
from ase import Atoms
from numpy.polynomial import Polynomial

from ..units import EV_A3_GPA
from .inputs import USED_K_POINTS
from .labeller import Labeller, NeedsPerson
from .store import NAME

STRAIN_ALLOWED = 0.002  # by which energies and stress may disagree on lengths, as a rule
_STRAIN_REFUSED = 3.0  # factor on the allowed strain that ends a run
_LEAST_RESULTS = 5  # for the comparison with the stress
_SIGNIFICANT = 3.0  # standard errors
_SHAPES_ALLOWED_MEV = 2.0  # per atom, between two cells of one crystal
_SHAPES_REFUSED_MEV = 20.0


def reject_results(problem: str, labeller: Labeller) -> NoReturn:
    """Mark the results of a folder as useless, and raise `NeedsPerson` with the problem."""
    labeller.reject()
    raise NeedsPerson(f"{labeller.store.folder}: {problem}")


def check_same_energy(first: Atoms, second: Atoms, labeller: Labeller, key: str) -> None:
    """Compare the energies of one perfect crystal in two cells with equivalent k-points.

    `key` is that of the k-points in the run file. A small difference gives a warning.
    """
    first_eV, second_eV = (x.get_potential_energy() / len(x) for x in (first, second))
    apart_meV = 1e3 * abs(first_eV - second_eV)
    advice = f"give {key} in [dft], and use them"
    if USED_K_POINTS in second.info:
        advice = "see that DFT takes the k-points of atoms.info, and has enough bands"
    text = (
        f"the perfect crystal has energies {apart_meV:.1f} meV/atom apart in cells of two "
        f"shapes ({first.info[NAME]}, {second.info[NAME]}), expected the same; {advice}"
    )
    if apart_meV > _SHAPES_REFUSED_MEV:
        reject_results(text, labeller)
    if apart_meV > _SHAPES_ALLOWED_MEV:
        labeller.tell(f"warning: {text}, in another folder")


def check_cutoff(
    results: Sequence[Atoms],
    volume_A3: float,
    labeller: Labeller,
    allowed_strain: float = STRAIN_ALLOWED,
    may_refuse: bool = True,
) -> None:
    """Warn, or reject the results, if energies and stress of a crystal disagree on its volume.

    Args:
        results: one perfect crystal at several volumes.
        volume_A3: its equilibrium volume.
        labeller: the source of the results.
        allowed_strain: the largest disagreement on lengths that passes without a warning.
        may_refuse: False gives a warning at most.
    """
    found = disagreement(results, volume_A3)
    if found is None or not found.is_significant:
        return
    text = (
        f"energies and stress of DFT differ by {abs(found.tension_eV_A3) * EV_A3_GPA:.2g} GPa, "
        f"which is {abs(found.strain):.2%} of lengths, where {allowed_strain:.2%} is allowed; "
        "raise the cutoff of DFT"
    )
    if abs(found.strain) > _STRAIN_REFUSED * allowed_strain and may_refuse:
        reject_results(f"{text}, or set stress = false in [dft]", labeller)
    if abs(found.strain) > allowed_strain:
        labeller.tell(f"warning: {text} in another folder, or set stress = false in [dft]")


@dataclass(frozen=True)
class Disagreement:
    """Stress of DFT against the slope of its energies. Too few plane waves make it a tension."""

    tension_eV_A3: float  # mean stress less dE/dV
    error_eV_A3: float  # its standard error, from the scatter of the energies
    strain: float  # change of lengths that this tension makes

    @property
    def is_significant(self) -> bool:
        """The scatter of the energies does not explain it."""
        return abs(self.tension_eV_A3) > _SIGNIFICANT * self.error_eV_A3


def disagreement(results: Sequence[Atoms], volume_A3: float) -> Disagreement | None:
    """Compare energies and stress of one crystal at volumes around this one; None without stress.

    The integral of the stress over the volume differs from the energy by a straight line, whose
    slope is the tension.
    """
    results = [atoms for atoms in results if "stress" in atoms.calc.results]
    if len(results) < _LEAST_RESULTS:
        return None
    volumes_A3 = np.array([atoms.get_volume() for atoms in results])
    stress = Polynomial.fit(volumes_A3, [atoms.get_stress()[:3].mean() for atoms in results], 3)
    rest_eV = stress.integ()(volumes_A3) - [atoms.get_potential_energy() for atoms in results]
    (tension, _), covariance = np.polyfit(volumes_A3 - volume_A3, rest_eV, 1, cov=True)
    bulk_modulus = abs(volume_A3 * stress.deriv()(volume_A3))
    return Disagreement(tension, np.sqrt(covariance[0, 0]), tension / (3 * bulk_modulus))
