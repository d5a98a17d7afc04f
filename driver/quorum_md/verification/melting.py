"""The melting point of DFT: that of the model, moved by the free energies of both phases.

δT_m = (δG_melt − δG_crystal) / ΔS, all per atom

At zero pressure and with classical nuclei, U/s melts at exactly 1/s of the temperature of U. So a
reference that is far stiffer than the model is divided by the s for which both melt together.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..averages import MeltingPoint
from ..averages.melting import SHIFT_DOUBTFUL
from ..base.reasons import VERDICTS, Kind, Reason
from ..base.tables import PathLike
from ..diagram.reference import judge_electrons
from ..errors import QuorumError
from ..lammps.plain_run import FREEDOM_OF_BAROSTAT
from ..pinning import analyse
from ..pinning.crystal import build_box
from ..pinning.input import BoxTable, PinFile, read_pin
from ..pinning.input import read_force_field as force_field_of
from ..pinning.jobs import JOB, read_jobs
from ..pinning.prepare import prepare_input
from ..units import BOLTZMANN_EV_K, EV_A3_GPA
from .cells import (
    HOT,
    MOST_RUNS,
    Cell,
    Tell,
    folder_of_cells,
    kept_temperature,
    sample_of,
    with_volume,
)
from .reference_terms import (
    Terms,
    estimate_k_point_error,
    estimate_mesh_remainder,
    estimate_missing_electrons,
    sum_electronic_coefficients,
)
from .results import Verification, Verified, corrected, verification_of
from .sample import Sample
from .shifts import Shift
from .single_points import check_request, frames_wanted, verified, wrap_code
from .small_run import Judged, added, error_of_size, per_atom

# --------------------------------------------------------------------------------------------------
# The small cells of a pin.toml: its crystal and its melt at the melting point.


class Bulk(NamedTuple):
    """A phase in the bulk runs of `quorum pin`, per atom."""

    volume_A3: float
    enthalpy_eV: float  # without the kinetic energy


def samples_of(
    file: PinFile,
    melting_K: float,
    crystal: Atoms,
    barostat: str,
    folder: Path,
    tell: Tell,
    most_runs: int,
) -> list[Sample]:
    """Frames of a small crystal, whose barostat is "iso", "aniso" or "tri", and of its melt."""
    pressure_GPa, samples = file.settings.state.pressure_GPa, []
    ready, potential = prepare_input(file), force_field_of(file)
    potential.refuse_driver("a correction by single points")
    state = pressure_GPa, crystal.numbers.tolist()
    facts = potential.fingerprint(), ready.fixed["crystal"], file.settings.run.melt_K, *state
    kelvin = kept_temperature(folder, facts, melting_K, (ready.files(), *state))
    bulks = {phase: _bulk(file, phase, kelvin) for phase in ("crystal", "melt")}
    margin_eV = abs(bulks["melt"].enthalpy_eV - bulks["crystal"].enthalpy_eV) / 2
    for phase, bulk in bulks.items():
        is_melt = phase == "melt"
        cell = Cell(
            f"the {phase}",
            folder / phase,
            with_volume(crystal, bulk.volume_A3, is_melt),
            "volume" if is_melt else FREEDOM_OF_BAROSTAT[barostat],
            kelvin,
            pressure_GPa,
            melt_K=(file.settings.run.melt_K or HOT * kelvin) if is_melt else 0.0,
            limit_eV=float(np.mean([x.enthalpy_eV for x in bulks.values()])),
            margin_eV=margin_eV if is_melt else 0.0,
            may_flip=True,
        )
        samples.append(sample_of(potential, cell, tell, most_runs))
    return samples


def small_crystal(file: PinFile, n_atoms: int) -> tuple[Atoms, str]:
    """The crystal of pin.toml in about a cube of n atoms or more, and its barostat."""
    settings = replace(file.settings, box=BoxTable(n_atoms, 1.0))
    box = build_box(replace(file, settings=settings))
    if box.cubic:  # the plane of the interface does not matter here
        settings = replace(settings, crystal=replace(settings.crystal, interface="100"))
        box = build_box(replace(file, settings=settings))
    return box.atoms, "iso" if box.cubic else "aniso"


def _bulk(file: PinFile, phase: str, kelvin: float) -> Bulk:
    """A phase at a temperature, from the nearest bulk run of `quorum pin`."""
    kind = "solid" if phase == "crystal" else "liquid"
    jobs = [x for x in read_jobs(file.folder) if x.kind == kind and x.liquid_fraction is None]
    if not jobs:
        raise QuorumError(f"{file.folder}: has no bulk run of the {phase}; run `quorum pin run`")
    job = min(jobs, key=lambda job: abs(job.temperature_K - kelvin))
    volume_A3, energy_eV = (job[x].mean() / job.n_atoms for x in ("volume_A3", "potential_eV"))
    energy_eV += 1.5 * BOLTZMANN_EV_K * (kelvin - job.temperature_K)  # as in a harmonic crystal
    return Bulk(volume_A3, energy_eV + job.pressure_GPa / EV_A3_GPA * volume_A3)


# --------------------------------------------------------------------------------------------------
# The melting point of DFT: that of the model, moved by the free energies of both phases.

_WORTH_SCALING = 0.2  # distance from the reference, beyond which scaled temperatures are tried
_ZERO_GPA = 0.001
_SCALES = 0.5, 2.0
_MOST_SECANTS = 6
_NEAR = 0.005  # remaining shift, over the melting point


class _Phases(NamedTuple):
    """The melting point of the model, and small cells of both phases at that temperature."""

    melting: MeltingPoint
    samples: list[Sample]  # crystal and melt
    scale: float = 1.0  # by which the results in the samples have been divided


def frames_of_both_phases(
    pin: PathLike,
    n: int = 20,
    *,
    n_atoms: int = 32,
    folder: PathLike = "verify",
    results: Any = (),
    k_points: Sequence[int] = (),
    tell: Callable[[str], None] | None = None,
) -> list[Atoms]:
    """Choose frames of crystal and melt, whose DFT results `verify_melting_point` then takes.

    The arguments are those of `verify_melting_point` and `frames_to_verify`.
    """
    check_request(results, n, k_points=k_points)
    return frames_wanted(_phases(pin, n_atoms, folder, tell).samples, n, results, k_points)


def verify_melting_point(
    pin: PathLike,
    dft: Any,
    *,
    n_atoms: int = 32,
    folder: PathLike = "verify",
    n: int = 20,
    error: float | None = None,
    most: int = 200,
    no_spin: bool = False,
    tell: Callable[[str], None] | None = None,
) -> Verification:
    """The melting point that DFT would have given, from single points of crystal and melt.

    LAMMPS runs small cells of both phases at the melting point of the model.

    Args:
        pin: the input of a finished `quorum pin run`.
        n_atoms: smallest number of atoms in the cells.
        folder: place of their runs, which are made once.
        no_spin: as in `verify`.
        dft, n, error, most, tell: as in `verify`; the numbers of single points are for each phase.

    Raises:
        QuorumError: as `verify`; no melting point; a cell that does not stay in its phase.
    """
    dft = wrap_code(dft, folder)
    check_request(dft, n, error, most)
    phases = _phases(pin, n_atoms, folder, tell)
    judge = partial(_judge, phases)
    return verified(
        phases.samples, judge, dft, n, error, most, tell, is_transition=True, no_spin=no_spin
    )


def _phases(
    pin: PathLike, n_atoms: int, folder: PathLike, tell: Callable[[str], None] | None
) -> _Phases:
    cells, file = folder_of_cells(folder, n_atoms), read_pin(str(pin))
    if not any(file.folder.glob(f"*/{JOB}")):
        raise QuorumError(f"{pin}: has not been run; run `quorum pin run {pin}` first")
    melting = analyse(file.folder).melting
    if melting is None:
        raise QuorumError(f"{pin}: has no melting point yet; `quorum pin analyse {pin}` says why")
    crystal, tell = small_crystal(file, n_atoms), tell or (lambda _: None)
    return _Phases(melting, samples_of(file, melting.mean, *crystal, cells, tell, MOST_RUNS))


def _judge(phases: _Phases) -> Verification:
    """Compare at one temperature; or at scaled ones, if the model is far and these do better."""
    plain = verification_of(phases.samples, partial(_results, phases))
    (before,) = plain.results.values()
    is_free = abs(phases.samples[0].pressure_GPa) < _ZERO_GPA
    if not (
        is_free and (plain.distance > _WORTH_SCALING or Kind.FAR_FROM_DFT in before.reason_kinds)
    ):
        return plain
    divided = _find_scale(phases)
    scaled = verification_of(divided.samples, partial(_results, divided))
    (after,) = scaled.results.values()
    is_worse = VERDICTS.index(after.verdict) > VERDICTS.index(before.verdict)
    if is_worse or after.sampling_error >= before.sampling_error:
        return plain
    note = (
        f"the reference is compared at {divided.scale:.3g} times the model's temperature, which "
        "is exact at zero pressure; its energies and forces are divided by that factor"
    )
    return replace(scaled, notes=[note, *scaled.notes])


def _find_scale(phases: _Phases) -> _Phases:
    """Return the samples whose divided reference melts where the model does, by secants in 1/s."""
    melting = phases.melting
    current = phases
    history: list[tuple[float, float]] = []
    for _ in range(_MOST_SECANTS):
        shift = shift_of_melting_point(melting, current.samples, None, current.scale).shift
        part = float(shift.value[0] / melting.mean)
        if abs(part) < _NEAR:
            break
        history.append((1 / current.scale, part))
        run, rise = np.subtract(history[-1], history[-2:][0])
        slope = rise / run if rise * run > 0 else current.scale * max(1 + part, _SCALES[0])
        scale = 1 / float(np.clip(1 / current.scale - part / slope, *_SCALES))
        current = _Phases(melting, [x.divide_results(scale) for x in phases.samples], scale)
    return current


def _results(phases: _Phases, n: int | None) -> dict[str, Verified]:
    """The melting point from the first n single points of each phase, or from all."""
    melting = phases.melting
    origin = replace(melting.origin, name="melting_point")
    shift, doubts = shift_of_melting_point(melting, phases.samples, n, phases.scale)
    result = corrected(melting, melting, shift, doubts, origin)
    k_point_error_K = estimate_k_point_error(_list_terms(melting, phases.samples))
    result = replace(result, k_point_error=k_point_error_K)
    keys = "mean", "sampling_error", "single_point_error", "run_error", "k_point_error"
    scaled = {key: phases.scale * getattr(result, key) for key in keys}
    return {origin.name: replace(result, shift=scaled["mean"] - melting.mean, **scaled)}


def _list_terms(melting: MeltingPoint, samples: Sequence[Sample]) -> Terms:
    return [(x, sign / melting.slope_eV_K) for x, sign in zip(samples, (-1, 1), strict=True)]


def shift_of_melting_point(
    melting: MeltingPoint, samples: Sequence[Sample], n: int | None = None, scale: float = 1.0
) -> Judged:
    """DFT less the model in K, from samples of the crystal and the melt.

    If their results were divided by a `scale`, it is the shift of that divided reference.
    """
    terms = _list_terms(melting, samples)
    # the electrons add to the entropy of fusion
    cells_K = samples[0].temperature_K
    electronic_slope = 2 * scale * cells_K * sum_electronic_coefficients(terms)
    gain = 1 / (1 - electronic_slope)
    shifts = [per_atom(sample, n).times(gain * factor) for sample, factor in terms]
    (value_K, parts_K, run_error_K), doubts = added(shifts, is_one_run=False)
    value_K = value_K + gain * electronic_slope * (melting.mean - cells_K)
    # the single points have electrons at the temperature of the cells, and not at its multiple
    value_K += gain * electronic_slope * cells_K * (1 - scale**-2) / 2
    # the entropy of fusion has its own error, and that of DFT differs as the forces do
    distance = max(sample.difference(n).distance for sample in samples)
    of_slope_K = value_K * np.hypot(melting.slope_error_eV_K / melting.slope_eV_K, distance / 2)
    size_error_K, of_size = error_of_size(terms, n, melting.mean)
    errors_K = np.sqrt(run_error_K**2 + of_slope_K**2 + size_error_K**2)
    errors_K = np.hypot(errors_K, estimate_mesh_remainder(terms))
    whole_error_K = math.hypot(errors_K[0], *parts_K.ravel(), melting.sampling_error)
    electrons = [(estimate_missing_electrons(sample), scale * factor) for sample, factor in terms]
    doubts += judge_electrons(electrons, whole_error_K, "K")
    if abs(value_K[0]) > SHIFT_DOUBTFUL * melting.mean:
        reason = Reason(
            Kind.FAR_FROM_DFT,
            f"DFT melts {abs(value_K[0]):.0f} K away, too far for a constant entropy of fusion",
            "fit the model to these single points, and pin again",
        )
        doubts.append(reason)
    return Judged(Shift(value_K, parts_K, errors_K), doubts + of_size)
