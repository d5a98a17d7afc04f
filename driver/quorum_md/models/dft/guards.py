"""Tests of the cutoff and the k-points of a reference method, by results of perfect crystals.

A test that fails rejects all results so far, so that other settings may replace them.
"""

from __future__ import annotations

import re
import resource
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, NoReturn

import numpy as np
from ase import Atoms
from numpy.polynomial import Polynomial

from ...base.checks import duration_words
from ...base.progress_log import logger
from ...units import EV_A3_GPA
from . import moments, slurm
from .electrons import read_smearing
from .inputs import MOMENTS, USED_K_POINTS, stated
from .jobs import PRINTED
from .labeller import Labeller, NeedsUser
from .store import NAME

STRAIN_ALLOWED = 0.002  # by which energies and stress may disagree on lengths, as a rule
_STRAIN_REFUSED = 3.0  # factor on the allowed strain that ends a run
_LEAST_RESULTS = 5  # for the comparison with the stress
_SIGNIFICANT = 3.0  # standard errors
_SHAPES_ALLOWED_MEV = 2.0  # per atom, between two cells of one crystal
_SHAPES_REFUSED_MEV = 20.0


def reject_results(problem: str, labeller: Labeller) -> NoReturn:
    """Mark the results of a folder as useless, and raise `NeedsUser` with the problem."""
    labeller.reject()
    raise NeedsUser(f"{labeller.store.folder}: {problem}")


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
        logger.info(f"warning: {text}, in another folder")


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
        logger.info(f"warning: {text} in another folder, or set stress = false in [dft]")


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


# --------------------------------------------------------------------------------------------------
# One calculation that tries a reference method, and measures its cost.

_NAME = "trial"
# the number of processes in the outputs of Quantum ESPRESSO, VASP, CP2K, FHI-aims and GPAW
_N_CORES = re.compile(
    rb"running on +(\d+) (?:processor|total cores)|running +(\d+) mpi-ranks"
    rb"|message passing processes +(\d+)|Using +(\d+) parallel tasks|\ncores: +(\d+)"
)


class Cost(NamedTuple):
    """The time of one calculation, without its wait in a queue."""

    seconds: float
    core_seconds: float


def time_calculation(labeller: Labeller, atoms: Atoms) -> Cost:
    """Calculate a structure, describe its result, and return its cost; raises `NeedsUser`.

    The result is not kept with the others, so that the settings may still change.
    """
    folder = labeller.store.calculations / _NAME
    logger.info(f"one calculation runs in {folder}")
    start_s = time.monotonic()
    used_s = _read_processor_time_s()
    result = labeller.calculate(atoms, _NAME)
    seconds = time.monotonic() - start_s
    cost = Cost(seconds, max(seconds * _count_cores(folder), _read_processor_time_s() - used_s))
    if usage := slurm.read_usage(folder, (folder / PRINTED).read_text(errors="replace")):
        cost = Cost(*usage)
    if reason := moments.other_state(result, []):
        raise NeedsUser(f"{folder}: {reason}")
    parts = [f"{result.get_potential_energy() / len(result):.4f} eV per atom", "forces"]
    parts.append("stress" if "stress" in result.calc.results else "no stress")
    if (values := moments.moments_of(result)) is not None:
        parts.append(f"moments from {values.min():.2f} to {values.max():.2f} μB")
    elif MOMENTS in stated(result):
        parts.append("no magnetic moments, so that a collapsed state would pass")
    if smearing := read_smearing(result):
        parts.append(str(smearing))
    logger.info(f"it took {duration_words(cost.seconds)}: {', '.join(parts)}")
    return cost


def _read_processor_time_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _count_cores(folder: Path) -> int:
    """Return the number of processes that the outputs in a folder state, or 1."""
    counts = [1]
    for path in filter(Path.is_file, folder.iterdir()):
        with open(path, "rb") as file:
            counts += [int(b"".join(groups)) for groups in _N_CORES.findall(file.read(20_000))]
    return max(counts)
