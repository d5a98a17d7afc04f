"""The correction of a diagram to a reference method, from the single points of small cells.

Each cell measures ΔG = G_reference − G_model of one phase at one state. One Bayesian fit to all
cells gives ΔG as a polynomial that all phases share, plus one for each phase. What the cells leave
open keeps its prior width, which follows from the model's distance from the reference.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Any

import numpy as np

from ..base.arrays import Array
from ..diagram.antisites import AntisiteSeries
from ..diagram.bases import Constant, Function, Joined, Polynomials
from ..diagram.correction import Term
from ..diagram.free_energy import FreeEnergy
from ..diagram.reference import (
    INTERPOLATION,
    K_POINTS,
    REFERENCE,
    SINGLE_POINTS,
    SMALL_CELLS,
    MeasuredCell,
    ReferenceCorrection,
)
from ..diagram.surface import (
    CAUTION,
    FRACTION,
    PRESSURE,
    TEMPERATURE,
    Fit,
    Stencil,
    Surface,
    fit_surface,
    make_states,
)
from ..units import BOLTZMANN_EV_K, EV_A3_GPA
from .phase_cells import Place, SmallCells
from .reference_terms import (
    MESH_REMAINDER,
    MeshCorrection,
    estimate_missing_electrons,
    measure_mesh,
    sum_electronic_coefficients,
)
from .sample import Sample
from .shifts import can_correct_size, estimate_size_error_eV
from .small_run import heats_and_slope, per_atom

_DEGREES = 2, 3, 5  # along T, P and x
# Prior widths of the coefficients:
_FREE_KT = 10.0  # of the constant and of x, which the data alone decide
_CURVATURES_KT = 0.1, 0.3, 1.0  # of x²; the data choose one
_FALL = 0.3  # factor for each further degree
_SHARED_ENTROPY_K = 0.5
_SHARED_VOLUME_PART = 0.03
# At the distance ε from the reference, the entropy and the volume of a phase are off by ε times
# these, or by so much that their change in a transition is off by the part ε/2.
_OWN_ENTROPY_K = 0.6
_OWN_VOLUME_PART = 0.03
# Cells at several states may call for a factor on these. It is one for both, as cells along a line
# cannot tell entropy from volume.
_SLOPE_FACTORS = 1.0, 3.0, 10.0, 30.0
_SLOPE_MARGIN = 2.0  # further factor in that case
# The pair energy of antisites is off by this, plus the part ε of it. Only its phase has this kink.
_PAIR_KT, _NO_DEGREE = 1.0, 12
_NODE_KT = 0.1  # of what all phases share at one pressure, beyond any polynomial
_ELECTRONIC_RIDGE = 0.01
_UNLIKE_WEIGHT = 0.01  # of a melt in the correction of a crystal without cells, and vice versa


def fit_correction(
    cells: SmallCells, samples: Mapping[Place, Sample], n_points: int | None
) -> ReferenceCorrection:
    """Fit the correction of a diagram to the reference method.

    Args:
        cells: the small cells, with the diagram of the model.
        samples: the frames and single points of each cell.
        n_points: how many single points of each cell to use; None for all.
    """
    return _CorrectionFit(cells, samples, n_points).make_correction()


def measure_deficits(
    cells: SmallCells, samples: Mapping[Place, Sample], n_points: int | None
) -> tuple[Array, Array]:
    """Compare small cells with the large runs. A small melt orders in part, and so lacks heat.

    Returns:
        (cells, 2) the enthalpy in eV and the volume in eV/GPa per atom that each cell lacks, and
        (cells,) the change of its ΔG that would go with this, by the slope among the small runs;
        0 for a cell with a finite-size correction.
    """
    axes = cells.diagram.domain.axes
    deficits = np.zeros((len(samples), 2))
    slopes = np.zeros(2)
    for axis in axes:
        small, slopes[axis] = heats_and_slope(
            [*samples.values()], n_points, of_volumes=axis == PRESSURE
        )
        for k, place in enumerate(samples):
            volume = Stencil.at(cells.state_of(place)).differentiate(PRESSURE)
            fit = cells.diagram.phase(place.phase).fit
            large = volume.apply(fit)[0] if axis == PRESSURE else cells.enthalpy_eV(place)
            deficits[k, axis] = large - small[k]
    is_corrected = [can_correct_size(x, x.difference(n_points)) for x in samples.values()]
    return deficits, np.where(is_corrected, 0.0, slopes[axes[0]] * deficits[:, axes[0]])


def _add_margin(slope_factor: float, curvature_kT: float) -> list[float]:
    return [slope_factor * (_SLOPE_MARGIN if slope_factor > 1 else 1), CAUTION * curvature_kT]


class _CorrectionFit:
    """A fit whose coefficients are the shared ones, those of each phase, and those of `nodes`."""

    def __init__(
        self, cells: SmallCells, samples: Mapping[Place, Sample], n_points: int | None
    ) -> None:
        self.diagram = cells.diagram
        self.samples = [*samples.values()]
        self.names = np.array([place.phase for place in samples])
        self.states = np.array([cells.state_of(place) for place in samples])
        self.measured = [per_atom(sample, n_points) for sample in self.samples]
        self.distance = max(x.difference(n_points).distance for x in self.samples)
        self.deficits, self.size_effects_eV = measure_deficits(cells, samples, n_points)
        self.size_errors_eV = np.array([estimate_size_error_eV(x, n_points) for x in self.samples])
        self.point_errors_eV = np.array([x.shift.point_error[0] for x in self.measured])
        self.run_errors_eV = np.array([x.shift.run_error[0] for x in self.measured])
        self.errors_eV = np.hypot(self.point_errors_eV, self.run_errors_eV) + 1e-7
        domain = self.diagram.domain
        lows, highs = np.vstack([domain.ranges, [0.0, 1.0]]).T
        has_range = [TEMPERATURE in domain.axes, PRESSURE in domain.axes, bool(domain.elements)]
        degrees = np.multiply(_DEGREES, has_range).tolist()
        self.polynomials = Polynomials(tuple(lows), tuple(highs), tuple(degrees))
        self.basis: Function = self.polynomials
        self.orders = self.polynomials.orders
        self.kinks: dict[str, tuple[int, float]] = {}  # by phase: its column, and its pair energy
        for phase in self.diagram.free_energies:
            if antisites := phase.analytic.antisites:
                self.basis = Joined(self.basis, AntisiteSeries(antisites, Constant(), 1))
                self.orders = np.vstack([self.orders, np.full((2, 3), _NO_DEGREE)])
                hottest = make_states(highs[0], highs[1], antisites.stoichiometry)
                pair_eV = float(antisites.compute_order(hottest) * BOLTZMANN_EV_K * hottest[0])
                self.kinks[phase.name] = len(self.orders) - 1, pair_eV
        self.grid = make_states(*np.meshgrid(*np.linspace(lows, highs, 7).T)).reshape(-1, 3)
        self.electronic = {x.name: self._fit_electrons(x) for x in self.diagram.free_energies}

    def _project(self, on_grid: Array) -> Array:
        """Return the coefficients (p,) of a polynomial that is given on the `grid`."""
        coefficients = np.linalg.lstsq(self.polynomials(self.grid), on_grid, rcond=None)[0]
        return np.pad(coefficients, (0, len(self.orders) - len(coefficients)))

    def _mark_alike(self, phase: FreeEnergy) -> Any:
        """Return True for the cells that are molten if a phase is, or crystalline if it is."""
        return np.array([self.diagram.phase(name).is_melt == phase.is_melt for name in self.names])

    def _fit_electrons(self, phase: FreeEnergy) -> Array:
        """Return the coefficients (p,) of the electronic free energy c(P, x) T² of a phase."""
        choices = self.names == phase.name, self._mark_alike(phase), self.names != phase.name
        rows = np.flatnonzero(next(filter(np.any, choices)))
        measured = [sum_electronic_coefficients([(self.samples[k], 1.0)]) for k in rows]
        orders = self.orders
        is_used = (orders[:, TEMPERATURE] == 0) & (orders.sum(axis=1) <= 2)
        # the ridge keeps c constant along what the cells do not span
        ridge = np.diag(_ELECTRONIC_RIDGE * orders[is_used].sum(axis=1) ** 2)
        design = self.basis(self.states[rows])[:, is_used]
        weights = np.linalg.solve(design.T @ design + ridge, design.T @ measured)
        on_grid = self.basis(self.grid)[:, is_used] @ weights
        return self._project(on_grid * self.grid[:, TEMPERATURE] ** 2)

    # --- The fit ----------------------------------------------------------------------------------

    @cached_property
    def values_eV(self) -> Array:
        """ΔG of the cells without the electrons, and without the elements' zeros of energy."""
        electronic = np.array([self.electronic[name] for name in self.names])
        values_eV = np.array([x.shift.value[0] for x in self.measured])
        values_eV -= (self.basis(self.states) * electronic).sum(axis=1)
        zeros = np.vander(self.states[:, FRACTION], 2)
        return np.asarray(values_eV - zeros @ np.linalg.lstsq(zeros, values_eV, rcond=None)[0])

    @cached_property
    def nodes(self) -> Any:
        """(cells, nodes) True for the cells at each state of a diagram with several pressures."""
        _, numbers = np.unique(self.states[:, :2], axis=0, return_inverse=True)
        n_nodes = numbers.max() + 1 if PRESSURE in self.diagram.domain.axes and numbers.any() else 0
        return numbers.reshape(-1, 1) == np.arange(n_nodes)

    def _select_block(self, phase: str | None) -> Array:
        """Return the matrix that picks the coefficients of a phase, or the shared ones for None."""
        is_block = [name == phase for name in (None, *self.diagram.phases)]
        blocks = np.kron(is_block, np.eye(len(self.orders)))
        return np.pad(blocks, [(0, 0), (0, self.nodes.shape[1])])

    @cached_property
    def own_design(self) -> Array:
        """(cells, coefficients) gives each cell the polynomial of its own phase."""
        pairs = zip(self.names, self.basis(self.states), strict=True)
        return np.array([row @ self._select_block(name) for name, row in pairs])

    @cached_property
    def rows(self) -> Array:
        """(cells, coefficients) the design matrix, over the errors of the cells."""
        design = self.own_design + self.basis(self.states) @ self._select_block(None)
        design[:, design.shape[1] - self.nodes.shape[1] :] = self.nodes
        return np.asarray(design / self.errors_eV[:, None])

    @cached_property
    def fit(self) -> Fit:
        rates = _SLOPE_FACTORS, _CURVATURES_KT
        scaled = self.values_eV / self.errors_eV
        return fit_surface(
            self.basis, self.rows, scaled, self._compute_widths_eV, rates, _add_margin
        )

    def _compute_widths_eV(self, slope_factor: float, curvature_kT: float) -> Array:
        """Return the prior widths of all coefficients."""
        kT_eV = BOLTZMANN_EV_K * np.mean(self.diagram.domain.temperatures_K)
        half_K, half_GPa = np.ptp(self.diagram.domain.ranges, axis=1) / 2
        in_T, in_P, in_x = self.orders.T
        falls = _FALL ** (np.maximum(in_T + in_P - 1, 0) + np.maximum(in_x - 1, 0))
        static_eV = kT_eV * np.where(in_x > 1, curvature_kT / _FALL, _FREE_KT)

        def compute_block(entropy_k: float, volume_A3: float) -> Array:
            thermal_eV = entropy_k * BOLTZMANN_EV_K * half_K
            work_eV = volume_A3 * half_GPa / EV_A3_GPA
            sizes_eV = [np.sqrt(thermal_eV * work_eV), thermal_eV, work_eV]
            return np.asarray(
                falls * np.select([in_T * in_P > 0, in_T > 0, in_P > 0], sizes_eV, static_eV)
            )

        volume_A3 = float(np.mean([x.volumes_A3.mean() / x.n_atoms for x in self.samples]))
        blocks = [compute_block(_SHARED_ENTROPY_K, _SHARED_VOLUME_PART * volume_A3)]
        stable = [x for x in self.diagram.transitions if x.is_stable and x.kind != "critical"]
        for name in self.diagram.phases:
            changes = [(x.entropy_k, x.volume_A3) for x in stable if name in x.phases]
            shares = np.abs(changes) / np.sqrt(8)  # of one of two phases, in half of the change
            scales = np.nanmax([(_OWN_ENTROPY_K, _OWN_VOLUME_PART * volume_A3), *shares], axis=0)
            block = compute_block(*(self.distance * scales * slope_factor))
            if name not in self.names:  # it may differ from the others as they do
                block[(in_T + in_P == 0) & (in_x <= 1)] = self.values_eV.std()
            if name in self.kinks:
                column, pair_eV = self.kinks[name]
                block[column] = _PAIR_KT * kT_eV + self.distance * pair_eV
            blocks.append(block)
        return np.r_[np.ravel(blocks), np.full(self.nodes.shape[1], _NODE_KT * kT_eV)]

    def _select_phase(self, phase: FreeEnergy) -> Array:
        """Return the matrix that gives the polynomial of a phase from all coefficients.

        A phase without cells gets the straight line in x through the cells of similar phases.
        """
        selection = self._select_block(None) + self._select_block(phase.name)
        if phase.name in self.names:
            return selection
        orders = self.orders
        is_line = ~orders[:, :2].any(axis=1) & (orders[:, FRACTION] <= 1)
        weights = np.where(self._mark_alike(phase), 1.0, _UNLIKE_WEIGHT)[:, None]
        line = weights * self.basis(self.states)[:, is_line]
        selection[is_line] += np.linalg.pinv(line) @ (weights * self.own_design)
        return selection

    # --- Its errors -------------------------------------------------------------------------------

    def _split_errors(self, gains: Array) -> dict[str, Array]:
        """Return the root (coefficients, q) of each part of the covariance, by its term.

        `gains` (coefficients, cells) are the derivatives of the coefficients by the data.
        """
        root = self.fit.surface.root
        constrained = self.rows @ root
        variances, modes = np.linalg.eigh(np.eye(root.shape[1]) - constrained.T @ constrained)
        prior = root @ modes * np.sqrt(np.maximum(variances, 0.0))
        misfit = gains * self.errors_eV * np.sqrt(self.fit.widening**2 - 1)
        meshes = [measure_mesh(sample) or MeshCorrection(0.0, 0.0) for sample in self.samples]
        mesh_changes_eV, mesh_errors_eV = np.transpose(meshes)
        # the cells of a phase share the errors that the finer mesh and the supercell leave
        by_phase = self.names[:, None] == np.unique(self.names)
        remainders_eV = MESH_REMAINDER * mesh_changes_eV[:, None] * by_phase
        run_errors_eV = np.sqrt(np.maximum(self.run_errors_eV**2 - mesh_errors_eV**2, 0.0))
        roots = {
            SINGLE_POINTS: gains * self.point_errors_eV,
            SMALL_CELLS: np.column_stack([gains * run_errors_eV, gains @ self.size_effects_eV]),
            INTERPOLATION: np.hstack([prior, misfit]),
        }
        if self.size_errors_eV.any():
            of_size = gains @ (self.size_errors_eV[:, None] * by_phase)
            roots[SMALL_CELLS] = np.hstack([roots[SMALL_CELLS], of_size])
        if mesh_changes_eV.any():
            roots[K_POINTS] = np.hstack([gains * mesh_errors_eV, gains @ remainders_eV])
        return roots

    def _estimate_mixing_error(self, coefficients: Array) -> Array:
        """Return the error (p,) of the polynomial of a solution that is due to its small cells.

        N atoms of a fixed composition have more unlike neighbours than many, by the part 1/N.
        """
        kelvins, pressures_GPa, x = self.grid.T
        first, second = (self.basis(make_states(kelvins, pressures_GPa, end)) for end in (0, 1))
        excess = self.basis(self.grid) - (1 - x[:, None]) * first - x[:, None] * second
        return self._project(excess @ coefficients) / min(x.n_atoms for x in self.samples)

    def make_correction(self) -> ReferenceCorrection:
        """Return the fit as terms of each phase, all of which share their sources of error."""
        surface = self.fit.surface
        gains = surface.root @ (self.rows @ surface.root).T / self.errors_eV
        shared_roots = self._split_errors(gains)
        terms = {}
        gains_by_phase = {}
        for phase in self.diagram.free_energies:
            selection = self._select_phase(phase)
            coefficients = selection @ surface.coefficients + self.electronic[phase.name]
            roots = {name: selection @ root for name, root in shared_roots.items()}
            mixing = self._estimate_mixing_error(coefficients) * phase.analytic.mixes
            mixing *= phase.is_solution
            roots[SMALL_CELLS] = np.column_stack([roots[SMALL_CELLS], mixing])
            terms[phase.name] = tuple(
                Term(name, name, Surface(self.basis, coefficients * (name == SINGLE_POINTS), root))
                for name, root in roots.items()
            )
            gains_by_phase[phase.name] = selection @ gains
        cells = tuple(
            MeasuredCell(
                str(self.names[k]),
                tuple(self.states[k]),
                tuple(self.measured[k].doubts),
                estimate_missing_electrons(sample),
                tuple(self.deficits[k]),
            )
            for k, sample in enumerate(self.samples)
        )
        return ReferenceCorrection(REFERENCE, terms, cells, self.basis, gains_by_phase)
