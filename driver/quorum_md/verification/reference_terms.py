"""The part of a transition that depends on the settings of DFT: electrons, k-points and magnetism.

A *term* is a sample and the derivative of a result by its free energy per atom.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from scipy.special import ndtr, stdtrit

from ..base.reasons import Kind, Reason
from ..diagram.reference import MissingElectrons
from ..errors import few
from ..models.dft import electrons
from ..models.dft.inputs import MESH_REFINEMENT, USED_K_POINTS
from ..models.dft.moments import is_magnetic
from ..models.dft.reference import FERROMAGNETS
from ..structures.dft_steps import SETTINGS_KEY, parse_settings
from .sample import Sample, read_free_energy_eV
from .shifts import describe_uncorrected

Terms = Sequence[tuple[Sample, float]]

# The assumed change of the density of states per atom in a transition, where no output tells it.
# On melting, it is about 0.1 per eV for aluminium, 0.2 for tungsten and 0.4 for silicon.
_ASSUMED_STATES_PER_EV = 0.4
# the error of the finer mesh over the measured change, if errors fall as 1 / (number of k-points)
MESH_REMAINDER = 1 / (MESH_REFINEMENT**3 - 1)
_SAME_EV = 1e-7  # energies that agree within this come from the same k-points


def _list_dft_results(sample: Sample) -> list[Atoms]:
    """Return the results that show signs of electrons, unlike those of a foundation model."""
    signs = [SETTINGS_KEY, electrons.ENTROPY, electrons.FERMI_DIRAC_WIDTH]
    ignores_mesh = len(_list_pairs(sample)) > 1 and measure_mesh(sample) is None
    if not ignores_mesh:
        signs.append(USED_K_POINTS)
    return [x for x in sample.results.values() if any(key in x.info for key in signs)]


def _list_pairs(sample: Sample) -> list[int]:
    """Return the keys of the frames that have results on both meshes."""
    keys = sorted(sample.finer_results.keys() & sample.results.keys())
    return [key for key in keys if sample.row_of(key) not in sample.absurd]


# --- Electrons ------------------------------------------------------------------------------------


def _has_thermal_electrons(sample: Sample) -> bool:
    results = sample.results.values()
    return bool(results) and all(electrons.has_thermal_electrons(x, sample.kT_eV) for x in results)


def _mean_entropy_eV(sample: Sample) -> float:
    """Return TS of the electrons per atom; 0 unless they are at the temperature of the sample."""
    if not _has_thermal_electrons(sample):
        return 0.0
    entropies_eV = [result.info[electrons.ENTROPY] for result in sample.results.values()]
    return float(np.mean(entropies_eV)) / sample.n_atoms


def sum_electronic_coefficients(terms: Terms) -> float:
    """Return c, where c T² is the part of a result that the electronic free energies give.

    A committee has no electronic entropy S. By the Sommerfeld expansion, that free energy is −TS/2.
    """
    return -sum(factor * _mean_entropy_eV(x) / (2 * x.temperature_K**2) for x, factor in terms)


def estimate_missing_electrons(sample: Sample) -> MissingElectrons:
    """Return the free energy that electrons at the temperature of a sample would add."""
    results = _list_dft_results(sample)
    missing_eV = np.mean([electrons.estimate_missing_eV(x, sample.kT_eV) for x in results] or [0.0])
    smearings = _name_smearings([sample])
    if np.isnan(missing_eV):
        assumed_eV = electrons.sommerfeld_free_energy_eV(_ASSUMED_STATES_PER_EV, sample.kT_eV)
        return MissingElectrons(0.0, assumed_eV, smearings)
    return MissingElectrons(float(missing_eV), 0.0, smearings)


def _name_smearings(samples: Sequence[Sample]) -> tuple[str, ...]:
    names = set()
    for result in (x for sample in samples for x in sample.results.values()):
        smearing = electrons.read_smearing(result)
        name = str(smearing or "an unknown smearing")
        if smearing and smearing.kind == electrons.FERMI_DIRAC:
            name += "" if electrons.ENTROPY in result.info else " with an unknown entropy"
        names.add(name)
    return tuple(sorted(names))


# --- k-points -------------------------------------------------------------------------------------


class MeshCorrection(NamedTuple):
    """The free energy per atom on the finer mesh minus that on the usual one."""

    value_eV: float
    error_eV: float


def measure_mesh(sample: Sample) -> MeshCorrection | None:
    """Compare the frames that have results on both meshes; None if they tell nothing."""
    keys = _list_pairs(sample)
    changes_eV = np.array([read_free_energy_eV(sample.finer_results[key]) for key in keys])
    changes_eV -= [read_free_energy_eV(sample.results[key]) for key in keys]
    if len(keys) < 2 or np.abs(changes_eV).max() < _SAME_EV:
        return None
    variance_eV2 = float(changes_eV.var(ddof=1))
    student = float(stdtrit(len(keys) - 1, ndtr(1.0)))  # so few frames cover 68 % only with it
    # the second cumulant has either sign, as the model may or may not have learnt the coarse mesh
    second_order_eV = variance_eV2 / (2 * sample.kT_eV)
    error_eV = math.hypot(student * math.sqrt(variance_eV2 / len(keys)), second_order_eV)
    return MeshCorrection(float(changes_eV.mean()) / sample.n_atoms, error_eV / sample.n_atoms)


def estimate_mesh_remainder(terms: Terms) -> float:
    """Return the error that the finer mesh leaves in a result. The cells of a phase share it."""
    by_phase: dict[str, float] = defaultdict(float)
    for sample, factor in terms:
        if correction := measure_mesh(sample):
            by_phase[sample.phase or sample.name] += factor * correction.value_eV
    return MESH_REMAINDER * math.hypot(*by_phase.values())


def estimate_k_point_error(terms: Terms) -> float:
    """Return the whole error of a result from the k-points; NaN if it is not measured."""
    errors = [factor * found.error_eV for x, factor in terms if (found := measure_mesh(x))]
    return math.hypot(*errors, estimate_mesh_remainder(terms)) if errors else math.nan


def judge_spin(sample: Sample) -> list[Reason]:
    """Return a doubt on DFT of Fe, Co or Ni without spin, unless the user has asked for that."""
    results = _list_dft_results(sample)
    plain = [x for x in results if not (x.info.get(electrons.SPIN) or is_magnetic(x))]
    magnets = sorted(
        {*plain[0].symbols} & {*FERROMAGNETS} - sample.stated_elements if plain else ()
    )
    if not magnets:
        return []
    advice = (
        "give initial magnetic moments, in another folder; or confirm this by --no-spin for "
        "verify, no_spin = true in [dft] for learn, or magnetic_moments of 0 in [dft] for phases"
    )
    fact = f"DFT has run without spin for {' and '.join(magnets)}, whose moments are not stated"
    return [Reason(Kind.MAGNETIC_DISORDER, fact, advice)]


def judge_settings(sample: Sample) -> list[Reason]:
    """Return doubts on a free energy that needs paramagnetism, or whose k-points are untested."""
    doubts = []
    results = sample.results.values()
    if any(map(is_magnetic, results)) and sample.temperature_K > sample.ordered_below_K:
        fact = "DFT keeps the magnetic moments in one order, and paramagnetism is not covered"
        advice = (
            "if all phases are ordered here, give their lowest Curie or Néel temperature as "
            "ordered_below_K in [dft]"
        )
        doubts.append(Reason(Kind.MAGNETIC_DISORDER, fact, advice))
    has_output = any(SETTINGS_KEY in result.info for result in results)
    has_mesh = any(USED_K_POINTS in result.info for result in results)
    has_failed = has_mesh and len(_list_pairs(sample)) < 2
    if sample.tests_mesh and measure_mesh(sample) is None and (has_output or has_failed):
        advice = "give them in [dft] and let DFT take them from atoms.info, in another folder"
        if has_failed:
            advice = "fix what failed.txt says in the folders dft/*-k, and remove these"
        doubts.append(Reason(Kind.K_POINTS, "the error of the k-points is not measured", advice))
    return doubts


# --- Descriptions ---------------------------------------------------------------------------------


def describe_cells(samples: Sequence[Sample]) -> list[dict[str, Any]]:
    """Return the settings of DFT in each sample for JSON, with None for what is not known."""
    described = []
    for sample in samples:
        result = next(iter(sample.results.values()), Atoms())
        finer = next(iter(sample.finer_results.values()), Atoms())
        settings = parse_settings(result)
        smearing = electrons.read_smearing(result)
        correction = measure_mesh(sample)
        is_thermal = _has_thermal_electrons(sample)
        entry = {
            "name": sample.name,
            "code": settings.get("the code"),
            "settings": result.info.get(SETTINGS_KEY),
            "smearing": smearing and smearing.kind,
            "smearing_eV": smearing and smearing.width_eV,
            "electronic_entropy_k": _mean_entropy_eV(sample) / sample.kT_eV if is_thermal else None,
            "k_points": result.info.get(USED_K_POINTS),
            "finer_k_points": finer.info.get(USED_K_POINTS),
            "k_correction_meV": correction and 1e3 * correction.value_eV,
            "k_correction_error_meV": correction and 1e3 * correction.error_eV,
        }
        described.append(entry)
    return described


def write_notes(samples: Sequence[Sample]) -> list[str]:
    """Return sentences on the size of the cells, and on code, electrons and k-points."""
    notes = describe_uncorrected(samples)
    results = [x for sample in samples for x in _list_dft_results(sample)]
    if not results:
        return [*notes, "the reference states no smearing, so no electronic free energy is added"]
    if settings := parse_settings(results[0]):
        code = settings.pop("the code", "an unknown code")
        parts = [f"{x} {y}" for x, y in settings.items() if x not in electrons.WIDTH_SETTINGS]
        notes.append(", ".join([f"DFT is {code}", *parts]))
    if all(map(_has_thermal_electrons, samples)):
        notes.append(
            "the electronic free energy is included, by Fermi–Dirac occupations at the "
            "temperature of each cell"
        )
    else:
        names = few(_name_smearings(samples))
        notes.append(f"DFT has {names}, so the electronic free energy may be missing or wrong")
    if not any(sample.finer_results for sample in samples):
        return [*notes, "the error of the k-points is not measured"]
    for sample, cell in zip(samples, describe_cells(samples), strict=True):
        if len(_list_pairs(sample)) < 2:
            notes.append(f"{sample.name}: has too few results on the finer mesh of k-points")
        elif cell["k_correction_meV"] is None:
            notes.append(f"{sample.name}: a finer mesh of k-points does not change its energies")
        else:
            notes.append(
                f"{cell['name']}: corrected from the k-points {cell['k_points']} to "
                f"{cell['finer_k_points']} by {cell['k_correction_meV']:+.2f} ± "
                f"{cell['k_correction_error_meV']:.2f} meV per atom"
            )
    return notes
