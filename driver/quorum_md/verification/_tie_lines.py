"""The tie lines and critical points of DFT: those of the model's free energies plus their shifts.

The shift of each phase is a smooth function of temperature and composition, which is fitted to all
small cells together. It has a part that all phases share, and a part of its own.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property
from typing import Any

import numpy as np

from .._reasons import Kind, Reason
from ..arrays import Array
from ..averages._result import PlainResult
from ..phases import TieLine, Transition
from ..phases._inner import (
    Balance,
    Binary,
    FreeEnergy,
    Polynomials,
    Surface,
    fitted,
    responses_of,
    states_of,
)
from ..units import BOLTZMANN_EV_K
from ._boundaries import ENTROPY_K
from ._phase_cells import Place, SmallCells
from ._reference_terms import (
    estimate_k_point_error,
    estimate_mesh_remainder,
    judge_electrons,
    sum_electronic_coefficients,
)
from ._results import Verified, corrected
from ._sample import Sample
from ._shifts import Shift
from ._small_run import added, heats_and_slope, per_atom
from ._tie_cells import is_like

# Expected sizes of the terms of a shift: in kT those that are linear in x, and those of x², of
# which the data choose one; in k the entropy that all phases share. Each further degree falls so.
_LINEAR_KT, _CURVED_KT, _SHARED_ENTROPY_K, _FALL = 10.0, (0.1, 0.3, 1.0), 0.5, 0.3
_UNKNOWN: dict[str, Any] = {"mean": math.nan, "sampling_error": math.nan, "verdict": "invalid"}
_ELECTRONIC_RIDGE = 0.01
_DEGREES = 2, 2, 5  # along T, P and x
_OF_FLUCTUATIONS = (
    1 / 3
)  # relative error of the shift of a critical point, as small cells lack them


class ShiftedPhases:
    """The free energies at the level of DFT, by the first n single points of each cell or all."""

    def __init__(self, cells: SmallCells, samples: Mapping[Place, Sample], n: int | None) -> None:
        diagram, (low_K, high_K) = cells.diagram, cells.system.temperatures_K
        self._diagram, (low_GPa, high_GPa) = diagram, cells.system.pressures_GPa
        degrees = np.multiply(_DEGREES, [high_K > low_K, high_GPa > low_GPa, bool(diagram.binary)])
        ends = (low_K, low_GPa, 0.0), (high_K, high_GPa, 1.0)
        self._basis = Polynomials(*ends, tuple(degrees.tolist()))
        self._shifts = [per_atom(sample, n) for sample in samples.values()]
        self._measured = {place.phase for place in samples}
        self._force_error = max(x.difference(n).force_error for x in samples.values())
        states = np.array([cells.state_of(place) for place in samples])
        values_eV = np.array([x.shift.value[0] for x in self._shifts])
        self._samples = [*samples.values()]
        self._electronic = {x: self._fit_electrons(x, states) for x in diagram.phases}
        for k, place in enumerate(samples):
            values_eV[k] -= self._basis(states[k]) @ self._electronic[place.phase]
        # DFT has other zeros of energy for both elements, which move no boundary
        zeros = np.vander(states[:, 2], 2)
        values_eV -= zeros @ np.linalg.lstsq(zeros, values_eV, rcond=None)[0]
        errors_eV = [math.hypot(x.point_error[0], x.run_error[0]) for x, _ in self._shifts]
        self._errors_eV = np.array(errors_eV) + 1e-7
        rows = [
            self._terms(x.phase, self._basis(at)) for x, at in zip(samples, states, strict=True)
        ]
        self._rows = np.array(rows) / self._errors_eV[:, None]
        scaled = values_eV / self._errors_eV
        self._fit = fitted(self._basis, self._rows, scaled, self._widths, [_CURVED_KT]).surface
        heats_eV, slope = heats_and_slope([*samples.values()], n, of_volumes=False)
        self._of_heat_eV = slope * (np.array([cells.enthalpy_eV(x) for x in samples]) - heats_eV)
        self._n_atoms = min(sample.n_atoms for sample in samples.values())

    def _fit_electrons(self, name: str, states: Array) -> Array:
        """Return the coefficients (p,) of the electronic free energy c(P, x) T² of a phase.

        `states` are those of all samples. A phase without one gets the fit to all.
        """
        rows = [k for k, x in enumerate(self._samples) if x.phase == name] or range(len(states))
        measured = [sum_electronic_coefficients([(self._samples[k], 1.0)]) for k in rows]
        orders = self._basis.orders
        is_used = (orders[:, 0] == 0) & (orders.sum(axis=1) <= 2)
        # the ridge keeps c constant along what the cells do not span
        ridge = np.diag(_ELECTRONIC_RIDGE * orders[is_used].sum(axis=1) ** 2)
        design = self._basis(states[rows])[:, is_used]
        weights = np.linalg.solve(design.T @ design + ridge, design.T @ measured)
        grid = states_of(*np.meshgrid(*np.linspace(self._basis.lows, self._basis.highs, 7).T))
        grid = grid.reshape(-1, 3)
        on_grid = self._basis(grid)
        values_eV = on_grid[:, is_used] @ weights * grid[:, 0] ** 2
        return np.asarray(np.linalg.lstsq(on_grid, values_eV, rcond=None)[0])

    def _terms(self, name: str, values: Array) -> Array:
        """The polynomials (p,) as terms of the fit: the shared ones, then those of each phase."""
        return np.asarray(np.kron([True, *(x == name for x in self._diagram.phases)], values))

    def _widths(self, curved_kT: float) -> Array:
        """Expected sizes of the coefficients in eV."""
        of_kelvin, _, of_fraction = self._basis.orders.T
        low_K, high_K = self._diagram.system.temperatures_K
        sizes_K = (high_K + low_K) / 2 * np.where(of_fraction > 1, curved_kT / _FALL, _LINEAR_KT)
        falls = _FALL ** (np.maximum(of_kelvin - 1, 0) + np.maximum(of_fraction - 1, 0))
        own_k = [ENTROPY_K * self._force_error] * len(self._diagram.phases)
        widths_K = [
            falls * np.where(of_kelvin, entropy_k * (high_K - low_K) / 2, sizes_K)
            for entropy_k in (_SHARED_ENTROPY_K, *own_k)
        ]
        return BOLTZMANN_EV_K * np.ravel(widths_K)

    @cached_property
    def free_energies(self) -> list[FreeEnergy]:
        """The model's free energies plus their shifts. Their errors are those of the runs."""
        shared, *own = self._fit.coefficients.reshape(1 + len(self._diagram.phases), -1)
        own = [
            c + self._electronic[name] for c, name in zip(own, self._diagram.phases, strict=True)
        ]
        exact = np.zeros((len(shared), 1))
        return [
            replace(
                x.with_term("dft", Surface(self._basis, shared + c, exact)), shifts=None, third=None
            )
            for x, c in zip(self._diagram.free_energies, own, strict=True)
        ]


class ShiftedDiagram(ShiftedPhases):
    """The T–x diagram at the level of DFT."""

    @property
    def of_model(self) -> Binary:
        """The diagram without the shifts."""
        assert self._diagram.binary is not None
        return self._diagram.binary

    @cached_property
    def binary(self) -> Binary:
        """The diagram of the shifted free energies."""
        return Binary(self._diagram.system, self.free_energies, self.of_model.origin, True)

    @cached_property
    def transitions(self) -> list[Transition]:
        """The invariant points of `binary`."""
        return self.binary.transitions()

    def tie_lines(self, kelvin: float) -> list[TieLine]:
        """The tie lines at a temperature. Their `of_model` is NaN if the model lacks them there."""
        of_model, lines = self.of_model.tie_lines(kelvin), []
        for line in self.binary.tie_lines(kelvin):
            like = [x.fractions for x in of_model if is_like(x, line)]
            ends = like[0] if like else [replace(x, **_UNKNOWN) for x in line.fractions]
            first, second = map(self._verified, ends, line.fractions, responses_of(line))
            lines.append(replace(line, fractions=(first, second)))
        return lines

    def critical_point(self, of_model: Transition) -> Verified | None:
        """The critical point that is nearest to one of the model; None if none is in the range."""
        alike = [x for x in self.transitions if (x.kind, x.phases) == ("critical", of_model.phases)]
        if not alike:
            return None
        point = min(alike, key=lambda x: abs(x.fractions[0] - of_model.fractions[0]))
        return self._verified(of_model, point, responses_of(point)[0], _OF_FLUCTUATIONS)

    def _verified(
        self, of_model: PlainResult, shifted: PlainResult, response: Balance, share: float = 0.0
    ) -> Verified:
        """A number of `binary`, with the errors of the cells and a `share` of its own shift."""
        terms = sum(self._terms(x.name, at.of(self._basis)[0]) for x, at in response.parts)
        spread = terms @ self._fit.root
        weights = self._rows @ (self._fit.root @ spread)  # of the cells, times their errors
        factors = weights / self._errors_eV
        of_cells = [x.times(factor) for x, factor in zip(self._shifts, factors, strict=True)]
        (_, parts, run_error), doubts = added(of_cells, is_one_run=False)
        between_cells = math.sqrt(max(spread @ spread - weights @ weights, 0.0))
        shift = shifted.mean - of_model.mean
        # N atoms of a fixed composition have more unlike neighbours than many, by the part 1/N
        of_mixing = max(share, 1 / self._n_atoms) * np.nan_to_num(shift)
        error = math.hypot(run_error[0], between_cells, factors @ self._of_heat_eV, of_mixing)
        cell_terms = [*zip(self._samples, factors, strict=True)]
        error = math.hypot(error, estimate_mesh_remainder(cell_terms))
        whole_error = math.hypot(error, *parts.ravel(), shifted.sampling_error)
        doubts += judge_electrons(cell_terms, whole_error, shifted.unit)
        for phase, _ in response.parts:
            if phase.name not in self._measured:
                reason = Reason(
                    Kind.FEW_SINGLE_POINTS,
                    f"{phase.name} has no single points",
                    "fit the model to these, and run again",
                    level="invalid",
                )
                doubts.append(reason)
        errors = Shift(np.zeros(1), parts, np.array([error]))
        result = corrected(of_model, shifted, errors, doubts, shifted.origin)
        return replace(result, shift=shift, k_point_error=estimate_k_point_error(cell_terms))
