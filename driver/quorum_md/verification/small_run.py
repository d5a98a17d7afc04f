"""The shifts of a small run, observable by observable, for a program that computes DFT itself."""

import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ..averages import Result
from ..base.arrays import Array
from ..base.reasons import Reason
from ..base.tables import PathLike
from ..diagram.reference import judge_latent_part
from ..runs.run import Run
from ..units import EV_A3_GPA
from . import averages
from .order import estimate_ordering_eV, judge_order
from .reference_terms import judge_settings, measure_mesh
from .results import doubts_on, doubts_on_choice
from .sample import Sample
from .shifts import (
    Shift,
    can_correct_size,
    compute_size_correction,
    estimate_size_error_eV,
    shift_of_average,
    shift_of_free_energy,
)


class Judged(NamedTuple):
    """A shift, and the reasons against it."""

    shift: Shift
    doubts: list[Reason]

    def times(self, factor: float) -> "Judged":
        """The shift of a multiple of the observable."""
        value, parts, run_error = self.shift
        return Judged(Shift(factor * value, factor * parts, abs(factor) * run_error), self.doubts)


def added(terms: Sequence[Judged], *, is_one_run: bool) -> Judged:
    """The shift of a sum of observables of one run, or of independent runs."""
    values, parts, errors = zip(*(term.shift for term in terms), strict=True)
    if is_one_run:  # the errors of the run are added as a bound
        shift = Shift(np.sum(values, axis=0), np.sum(parts, axis=0), np.sum(errors, axis=0))
    else:
        shift = Shift(np.sum(values, axis=0), np.vstack(parts), np.linalg.norm(errors, axis=0))
    return Judged(shift, [doubt for term in terms for doubt in term.doubts])


def per_atom(sample: Sample, n: int | None = None) -> Judged:
    """The shift of the free energy in eV per atom, by the first n single points or by all."""
    difference = sample.difference(n)
    shift = shift_of_free_energy(difference, sample.kT_eV)
    doubts = doubts_on(sample, difference, shift) + doubts_on_choice(sample)
    if can_correct_size(sample, difference):
        correction = compute_size_correction(sample, difference)
        shift = shift_of_free_energy(difference, sample.kT_eV, correction)
    shift = shift._replace(run_error=np.hypot(shift.run_error, estimate_ordering_eV(sample, n)))
    shift = Judged(shift, []).times(1 / sample.n_atoms).shift
    if mesh := measure_mesh(sample):
        run_error_eV = np.hypot(shift.run_error, mesh.error_eV)
        shift = Shift(shift.value + mesh.value_eV, shift.parts, run_error_eV)
    return Judged(shift, doubts + judge_settings(sample))


def error_of_size(
    terms: Sequence[tuple[Sample, float]], n: int | None, kelvin: float
) -> tuple[float, list[Reason]]:
    """The finite-size error of a transition's shift, and the doubts on it.

    A small melt orders in part, in some runs more than in others. These runs tell how ΔV follows
    the enthalpy. Without a supercell, the error has what that slope gives for the lacking heat.

    Args:
        terms: samples, with the factor of their free energy per atom in the shift.
        kelvin: the transition's temperature, which the enthalpies times the factors are in large
            cells.
    """
    samples, factors = zip(*terms, strict=True)
    heats_eV, slope = heats_and_slope(samples, n, of_volumes=False)
    small_K = float(heats_eV @ factors)
    errors_K = [factor * estimate_size_error_eV(sample, n) for sample, factor in terms]
    return math.hypot(slope * (kelvin - small_K), *errors_K), judge_latent_part(small_K / kelvin)


def heats_and_slope(
    samples: Sequence[Sample], n: int | None, *, of_volumes: bool
) -> tuple[Array, float]:
    """The enthalpy per atom of each sample, less the kinetic energy, and how ΔV follows that of
    the single runs. With `of_volumes`, volumes in eV/GPa take its place.

    The slope is that of the samples without a finite-size correction, or else 0.
    """
    heats_eV, products = [], np.zeros(2)
    for sample in samples:
        difference, runs = sample.difference(n), sample.frames.runs
        series = sample.volumes_A3 / EV_A3_GPA
        if not of_volumes:
            series = sample.energies_eV + sample.pressure_GPa * series
        heats_eV.append(series.mean() / sample.n_atoms)
        if can_correct_size(sample, difference):
            continue
        own = runs == runs[difference.rows, None]  # (n, M) the run of each point
        x, y = (own @ values / own.sum(axis=1) for values in (series, difference.fit_eV))
        x, y = x - x.mean(), y + difference.rest_eV - difference.rest_eV.mean()
        products += np.array([y, x]) @ x / sample.n_atoms**2
    return np.array(heats_eV), float(products[0] / max(products[1], 1e-12))


class SmallRun:
    """A run whose single points are spread evenly, so that they serve every observable."""

    def __init__(
        self, name: str, runs: list[Run], trajectories: Sequence[PathLike], model: object
    ) -> None:
        files = [[path] for path in trajectories]  # one for each run
        self._runs, self._files = averages.one_state(runs, files, None, None)
        self._study = averages.study_of(runs, averages.FREE_ENERGY, files, model)
        self.sample, self._targets = self._study.sample, dict[str, averages.Target]()
        self.sample.name = name

    def average(self, observable: str) -> Result:
        """The average by the driving potential; raises `QuorumError` if it cannot be verified."""
        if observable not in self._targets:
            (average,) = averages.compute_model_averages(
                self._runs, [observable], self._files
            ).values()
            self._targets[observable] = averages.target(self.sample.frames, self._runs, *average)
        return self._targets[observable].of_driving

    def shift(self, observable: str) -> Judged:
        """DFT less the model, by the single points that the sample has now."""
        sampling_error, target = self.average(observable).sampling_error, self._targets[observable]
        sample, difference = self.sample, self.sample.difference()
        assert target.values is not None
        shift = shift_of_average(
            target.values, difference, sample.kT_eV, target.share, self._study.barostat
        )
        doubts = doubts_on(sample, difference, shift, sampling_error)
        return Judged(shift, doubts + judge_order(sample))
