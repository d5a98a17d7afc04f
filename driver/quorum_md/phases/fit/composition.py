"""The free energy of an alloy near its own composition, from runs with swaps at a few others.

A point is a temperature in K followed by the fractions of the elements, in alphabetical order.
Arrays of points have the shape (…, 1 + elements).
"""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations_with_replacement

import numpy as np
from scipy.linalg import eigh

from ...base.arrays import Array
from ...diagram.free_energy import FreeEnergy
from ...diagram.surface import Stencil, Surface, fit_surface
from ...units import thermal_energy_eV
from ..blocks.store import Block, needs_centring
from ..sampling.chemistry.swaps import KAPPA_KT
from ..sampling.state_run import COMPOSITION
from .measurements import Cumulant, Mean, cumulant_of, cumulants, error_of, mean_of, without
from .phase_runs import PhaseRuns

_STEP = 1e-4  # of the differences along the composition
_FLAT = 1e3  # expected size of what the data alone decide, in kT
_CURVATURES = (1.5, 4.0)  # expected sizes of the quadratic terms, in kT; the data choose one


class Expansion:
    """The part of g that is neither G at the alloy's composition nor ideal mixing.

    It is a polynomial in the changes of the fractions and of the temperature from `middle_K`, whose
    terms are expected to be as in a regular solution. So its errors include what was not measured.
    """

    def __init__(self, phase: FreeEnergy, runs: PhaseRuns, middle_K: float) -> None:
        self.phase = phase
        self.runs = runs
        self._middle_K = middle_K
        own = runs.phase
        self.elements = tuple(sorted(own.counts))
        self.fractions = np.array([own.composition[element] for element in self.elements])
        every = runs.store.all_blocks(COMPOSITION)
        every = [block for block in every if block["state"][1] == runs.system.pressures_GPa[0]]
        self.blocks, self.failed = (
            [block for block in every if bool(block["change"]) == has_failed]
            for has_failed in (0, 1)
        )
        self._powers = _powers(len(self.fractions))
        self.points = np.array(
            [[block["state"][0], *block["fractions"].mean(axis=0)] for block in self.blocks]
        )
        if self.blocks:
            self._fit()

    def _fit(self) -> None:
        n_atoms = self.phase.n_atoms
        modes = [_modes(block["fractions"]) for block in self.blocks]
        runs = [*zip(self.blocks, self.points, modes, strict=True)]
        slopes = [
            slope for block, point, own in runs for slope in _slopes(block, point, *own, n_atoms)
        ]
        errors = np.array([error_of(slope, slopes) for slope in slopes])
        rows = np.vstack([slope.stencil.apply(self._basis) for slope in slopes])
        values, kT_eV = (
            np.array([slope.value_eV for slope in slopes]),
            thermal_energy_eV(self._middle_K),
        )
        fit = fit_surface(
            self._basis,
            rows / errors[:, None],
            values / errors,
            lambda curvature: kT_eV * self._widths(curvature),
            [_CURVATURES],
        )
        self.widening, self.shifts = fit.widening, None
        self.fit = replace(fit.surface, root=fit.widening * fit.surface.root)
        if self.blocks[0]["gaps_eV"].shape[1] > 1:
            by_block = [_of_members(block, own[1], n_atoms) for block, _, own in runs]
            self.shifts = self._fitted_shifts(rows, by_block)

    def _fitted_shifts(self, of_slopes: Array, by_block: list[list[Cumulant]]) -> Surface:
        data = [cumulant for own in by_block for cumulant in own[1:]] + [own[0] for own in by_block]
        values, noises = (np.array(column) for column in zip(*data, strict=True))
        rows, errors = np.vstack([of_slopes, self._basis(self.points)]), np.sqrt(noises) + 1e-9
        # the spread of the members' chemical potentials, from their slopes along the modes
        n, is_linear = len(of_slopes), (self._powers.sum(axis=1) == 1) & (self._powers[:, 0] == 0)
        size_eV = np.sqrt(np.sum(values[:n] ** 2) / np.sum(of_slopes[:, is_linear] ** 2)) + 1e-9
        size_eV /= values.shape[1] ** 0.5

        def widths(curvature: float) -> Array:
            return np.asarray(size_eV * self._widths(curvature))

        scaled = rows / errors[:, None], values / errors[:, None]
        return fit_surface(self._basis, *scaled, widths, [(0.3, 1.0, 3.0)]).surface

    def _basis(self, points: Array) -> Array:
        changes = points - np.r_[self._middle_K, self.fractions]
        changes[..., 0] /= self._middle_K
        return np.asarray(np.prod(changes[..., None, :] ** self._powers, axis=-1))

    def _widths(self, curvature: float) -> Array:
        """Expected sizes of the coefficients, in kT."""
        in_kelvin, degree = self._powers[:, 0], self._powers[:, 1:].sum(axis=1)
        sizes = np.where(in_kelvin, 1.5 / np.maximum(in_kelvin, 1), curvature / 2.0 ** (degree - 2))
        return np.asarray(np.where((degree == 0) | (degree + in_kelvin == 1), _FLAT, sizes))

    def stencil(self, kelvin: float, fractions: Array) -> Stencil:
        """The chemical potential of each element, from such a polynomial."""
        n = len(fractions)
        steps = _STEP * (np.eye(n) - fractions)
        places = np.broadcast_arrays(
            fractions, self.fractions, fractions + steps, fractions - steps
        )
        points = np.concatenate([np.full((n, 4, 1), kelvin), np.stack(places, axis=1)], axis=2)
        return Stencil(points, np.tile([1, -1, 0.5 / _STEP, -0.5 / _STEP], (n, 1)))

    def potentials_eV(self, kelvin: float, fractions: Array) -> Array:
        """The chemical potentials without G, and without terms that all phases share."""
        ideal_eV = thermal_energy_eV(kelvin) * np.log(fractions)
        return np.asarray(ideal_eV + self.stencil(kelvin, fractions).apply(self.fit))

    def is_stable(self, kelvin: float) -> bool:
        """False if g is concave along some change of the alloy's own composition."""
        steps = _STEP * self.fractions[:, None] * (np.eye(len(self.fractions)) - self.fractions)
        here = self.potentials_eV(kelvin, self.fractions)
        responses = [
            self.potentials_eV(kelvin, self.fractions + shift) - here for shift in steps[1:]
        ]
        curvatures = steps[1:] @ np.transpose(responses)
        return bool(np.linalg.eigvalsh(curvatures + curvatures.T)[0] > 0)


def _powers(n_elements: int) -> np.ndarray:
    """(terms, 1 + elements) the powers of the changes of temperature and fractions."""
    units, rows = np.eye(n_elements, dtype=int), []
    for degree, n_in_kelvin in enumerate((2, 3, 2, 1)):
        for chosen in combinations_with_replacement(range(n_elements), degree):
            rows += [[k, *units[[*chosen]].sum(axis=0)] for k in range(n_in_kelvin)]
    return np.array([*rows, *([0, *(4 * unit)] for unit in units)])


def _modes(fractions: Array) -> tuple[Array, Array]:
    """The independent ways in which fractions (rows, elements) vary, the slowest first.

    Returns their directions (modes, elements), and their series (rows, modes) of variance 1.
    """
    centred = (fractions - fractions.mean(axis=0))[:, 1:]
    steps, covariance = np.diff(centred, axis=0), centred.T @ centred / len(centred)
    vectors = eigh(steps.T @ steps, covariance)[1]
    directions = (covariance @ vectors).T
    return np.column_stack([-directions.sum(axis=1), directions]), centred @ vectors


def _slopes(
    block: Block, point: Array, directions: Array, series: Array, n_atoms: int
) -> list[Mean]:
    """The derivatives of the polynomial along the modes of a block."""
    kT_eV, fractions = thermal_energy_eV(point[0]), point[1:]
    slopes_eV = block["mu_eV"] - KAPPA_KT * kT_eV * (fractions - block["targets"])
    # ideal mixing as the box has it: the mean of ln(n + 1/2) for n atoms
    of_box = (1 / n_atoms - block["fractions"].var(axis=0) / fractions) / (2 * fractions)
    slopes_eV -= kT_eV * (np.log(fractions) + of_box)
    of_centring_eV = np.zeros_like(series.T)
    if needs_centring(block):
        of_centring_eV = _compute_gap_slopes_eV(block, series).mean(axis=2) / n_atoms
    means = []
    for number, (direction, own) in enumerate(zip(directions, series.T, strict=True)):
        step = np.r_[0.0, 0.1 * direction]
        stencil = Stencil(np.array([[point + step, point - step]]), np.array([[5.0, -5.0]]))
        rows_eV = direction @ slopes_eV + kT_eV / n_atoms * own + of_centring_eV[number]
        mean = mean_of(f"mode {number}", stencil, rows_eV)
        # rare swaps have a long memory, however short that of the series looks
        least = 4 / np.mean(np.diff(own) ** 2) - 1
        means.append(mean._replace(inefficiency=max(mean.inefficiency, least)))
    return means


def _of_members(block: Block, series: Array, n_atoms: int) -> list[Cumulant]:
    """g_k − g at the mean composition of a block, and then its derivatives along the modes."""
    rest_eV = without(block["gaps_eV"], [*series.T])[0]
    kT_eV = thermal_energy_eV(block["state"][0])
    slopes_eV = _compute_gap_slopes_eV(block, series) / n_atoms
    if needs_centring(block):
        slopes_eV -= slopes_eV.mean(axis=2, keepdims=True)
    shifts = cumulants(rest_eV, kT_eV, n_atoms, needs_centring(block))[0]
    return [shifts, *map(cumulant_of, slopes_eV)]


def _compute_gap_slopes_eV(block: Block, series: Array) -> Array:
    """Return series (modes, rows, K) whose means are the slopes of the gaps along the modes."""
    rest_eV, slopes_eV = without(block["gaps_eV"], [*series.T])
    return np.asarray(slopes_eV[:, None] + series.T[..., None] * (rest_eV - rest_eV.mean(axis=0)))
