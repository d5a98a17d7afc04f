"""Less noise in the members' averages, from virial theorems that every member obeys.

Let a deformation by the amount s map the sampled configurations onto themselves: a strain that the
barostat allows, or a scaling of the displacements of a crystal's atoms. Then G_k = d(U_k + PV)/ds
has the same average under every member k, which is kT times the growth of ln(phase space). So
a − c G_k differs between members exactly as the observable a does, and the fitted c removes most
of its fluctuations. Only these differences are used: a finite time step biases ⟨G⟩ itself.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property
from typing import Any

import numpy as np

from ..averages.fluctuations import Response, average_response, pressure_slope
from ..averages.reweighting import Reweighted, reweight
from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..base.reasons import (
    OF_MEMBERS,
    Detail,
    Kind,
    verdict_of,
)
from ..errors import QuorumError, progress
from ..runs.columns import Observable
from ..runs.conditions import Trait
from ..runs.fluctuations import MODULI
from ..runs.run import HEAT_CAPACITY, Run
from ..structures.frames import Frames
from ..units import EV_A3_BAR, EV_A3_GPA
from .same_run import model_of

_STRAIN, _SCALING = 0.002, 0.02  # steps of the central differences
_FEWEST_FRAMES = 40
_OF_MEMBERS = (  # fields of `Reweighted`
    *("model_error", "model_error_uncorrected", "model_error_noise"),
    *("second_to_first_order", "method"),
)
_NOTE = Detail("the virials of the members in the trajectory have lowered the noise of its members")


class ControlVariates:
    """The virials of the members in some frames of a run. They are computed when first needed."""

    def __init__(self, run: Run, frames: Frames) -> None:
        self._run, self._frames = run.part(np.flatnonzero(np.isin(run.steps, frames.steps))), frames
        self._work_eV = (run.pressure_bar or 0.0) / EV_A3_BAR * frames.volumes_A3

    @classmethod
    def of(cls, run: Run, frames: Frames | None) -> ControlVariates | None:
        """None unless a committee's mean has sampled a classical ensemble of these atoms."""
        if frames is None or len(frames) < _FEWEST_FRAMES or run.energies_eV.shape[1] < 2:
            return None
        is_plain = run.n_beads == 1 and run.weights is None and not (run.biases or run.departures)
        unfit = run.traits & {
            Trait.SOME_ATOMS,
            Trait.OPEN_BOUNDARY,
            Trait.MODE_TEMPERATURES,
            Trait.HELD_ATOMS,
        }
        good = is_plain and not unfit and not run.doubts and run.reference_name == "mean"
        return cls(run, frames) if good else None

    def sharpened(
        self, run: Run, observable: Observable, result: Reweighted, method: str
    ) -> Reweighted:
        """An average over a run with less noise in its members, if that is possible."""
        is_response = observable.name in (HEAT_CAPACITY, *MODULI)
        if not (is_response or run.is_of_bulk(observable)) or run.weights is not None:
            return result
        rows, own = np.isin(run.steps, self._run.steps), np.isin(self._run.steps, run.steps)
        if own.sum() < _FEWEST_FRAMES or (virials_eV := self._virials_eV) is None:
            return result
        if not own.all():
            part = ControlVariates(self._run, self._frames.part(own))
            part._virials_eV = virials_eV[own]
            return part.sharpened(run, observable, result, method)
        options: Any = {"method": method, "order": result.order}
        if is_response:
            response = self._response(observable, virials_eV)
            sharp = average_response(response, self._run.committee_run(), **options)
        else:
            values = observable.values[rows]
            values = _controlled(values if observable.committee else values[:, None], virials_eV)
            options |= {"kT_eV": run.kT_eV, "weights": self._run.frame_weights}
            options |= {"committee": "paired", "n_atoms": self._frames.n_atoms}
            sharp = reweight(values, self._run.energies_eV, **options)
        if np.sum(sharp.model_error_noise) >= np.sum(result.model_error_noise):
            return result
        of_noise = OF_MEMBERS - {Kind.FAR_MEMBERS}
        reasons = [x for x in result.reason_details if x.kind not in of_noise]
        reasons += [x for x in sharp.reason_details if x.kind in of_noise]
        is_covered = np.all(sharp.model_error < 1.25 * result.model_error_or_bound)
        if reasons and result.verdict == "ok" and is_covered:
            return result  # the doubts are on the sharper estimate, which confirms the plain one
        noise = np.hypot(result.sampling_error, sharp.model_error_noise)
        return replace(
            result,
            members=result.mean + sharp.members - sharp.mean,
            members_statistical_error=noise + np.zeros_like(sharp.members),
            verdict=verdict_of(reasons),
            reason_details=reasons,
            notes=[*sharp.notes, _NOTE],
            **{name: getattr(sharp, name) for name in _OF_MEMBERS},
        )

    def _response(self, observable: Observable, virials_eV: Array) -> Response:
        """A modulus, or the heat capacity less a constant: cov(H, G) = kT ⟨G⟩ for every member."""
        run, volumes_A3 = self._run, self._frames.volumes_A3
        if observable.name in MODULI:
            kinetic_eV = self._frames.n_atoms * run.kT_eV
            excess_GPa = (kinetic_eV - virials_eV[:, :, 0] / 3) / volumes_A3[:, None] * EV_A3_GPA
            return pressure_slope(volumes_A3, excess_GPa, MODULI[observable.name])
        enthalpies = (run.energies_eV - run.energies_eV[0, 0] + self._work_eV[:, None]) / run.kT_eV
        variables = np.stack([enthalpies, _controlled(enthalpies, virials_eV)], axis=-1)
        return Response(variables, lambda _, products: products[:, 0, 1] / observable.divisor)

    def _strains(self) -> list[Array]:
        """Strains (3, 3) that span those of the barostat; the isotropic one comes first."""
        cells_A = self._frames.cells
        strains = (np.linalg.solve(cells_A.mean(axis=0), cells_A) - np.eye(3)).reshape(-1, 9)
        if self._run.pressure_bar is None or np.abs(strains).max() < 1e-6:
            return []
        _, sizes, axes = np.linalg.svd(strains, full_matrices=False)
        free, isotropic = axes[sizes > 0.05 * sizes[0]], np.eye(3).ravel()
        if np.abs(strains).max() > 0.2:  # the box has flipped, or is that of a liquid
            return [np.eye(3)]
        if np.sum((free @ isotropic) ** 2) > 2.9:
            others = np.linalg.svd(free - np.outer(free @ isotropic, isotropic) / 3)[2]
            free = np.vstack([isotropic, others[: len(free) - 1]])
        return [*free.reshape(-1, 3, 3)]

    def _displacements_A(self) -> Array | None:
        """(n, N, 3) displacements of the atoms from their mean sites; None if one has left it."""
        frames = self._frames
        scaled = frames.positions @ np.linalg.inv(frames.cells)
        steps = np.diff(scaled, axis=0, prepend=scaled[:1])
        moved = np.cumsum(steps - np.rint(steps), axis=0)
        moved -= moved.mean(axis=1, keepdims=True)
        moved_A = (moved - moved.mean(axis=0)) @ frames.cells
        spacing_A = np.cbrt(frames.volumes_A3[0] / frames.n_atoms)
        return moved_A if np.linalg.norm(moved_A, axis=2).max() < 0.45 * spacing_A else None

    @cached_property
    def _virials_eV(self) -> Array | None:
        """(n, K, J) G of J deformations; None if the model is not at hand, or is not all forces."""
        from ..models.load import load_quietly

        frames, run, n_atoms = self._frames, self._run, self._frames.n_atoms
        # for each: step, rates of positions and cells, of ln V, and of ln(phase space)
        deformations = [
            (_STRAIN, frames.positions @ x, frames.cells @ x, x.trace(), n_atoms * x.trace())
            for x in self._strains()
        ]
        if (moved_A := self._displacements_A()) is not None:
            deformations.append((_SCALING, moved_A, 0 * frames.cells, 0.0, 3 * (n_atoms - 1)))
        if not deformations or (model := model_of(run)) is None:
            return None
        virials_eV = np.empty((*run.energies_eV.shape, len(deformations)))
        with progress(len(frames) * len(deformations), "virials of the members", "frames") as bar:
            for k, (step, of_positions, of_cells, of_volume, growth) in enumerate(deformations):
                deformed = [
                    replace(
                        frames,
                        positions=frames.positions + s * of_positions,
                        cells=frames.cells + s * of_cells,
                    )
                    for s in (step, -step)
                ]
                try:
                    up_eV, down_eV = _energies_eV(load_quietly(model), deformed, bar)
                except (QuorumError, RuntimeError, ImportError):  # the plain result stays
                    return None
                if up_eV.shape != run.energies_eV.shape:
                    return None
                own_eV = (up_eV - down_eV) / (2 * step) + of_volume * self._work_eV[:, None]
                if not self._is_complete((up_eV + down_eV) / 2, own_eV, growth):
                    return None
                virials_eV[:, :, k] = own_eV
        return virials_eV

    def _is_complete(self, energies_eV: Array, virials_eV: Array, growth: float) -> bool:
        """False if energies or the virial theorem show other forces or constraints in the run."""
        run, virials = self._run, virials_eV.mean(axis=1) / self._run.kT_eV
        recorded_eV = run.energies_eV.mean(axis=1)
        is_same = np.std(energies_eV.mean(axis=1) - recorded_eV) < 0.05 * recorded_eV.std()
        allowed = 0.3 * self._frames.n_atoms + 4 * np.sqrt(variance_of_mean(virials))
        return bool(is_same and abs(virials.mean() - growth) < allowed)


def _energies_eV(potential: Any, deformed: list[Frames], bar: Any) -> Array:
    """(2, n, K) energies of the members in two sets of frames."""
    energies_eV = []
    for row in range(len(deformed[0])):
        predictions = potential.evaluate([frames.atoms(row) for frames in deformed], forces=False)
        energies_eV.append([prediction.member_energies_eV for prediction in predictions])
        bar.update(1)
    return np.swapaxes(energies_eV, 0, 1)


def _controlled(values: Array, virials_eV: Array) -> Array:
    """(n, K, …) values (n, K or 1, …) less their parts that follow the virials (n, K, J)."""
    virials_eV = virials_eV - virials_eV.mean(axis=(0, 1))
    means = values.mean(axis=1).reshape(len(values), -1)
    slopes = np.linalg.lstsq(virials_eV.mean(axis=1), means - means.mean(axis=0), rcond=None)[0]
    return np.asarray(
        values - (virials_eV @ slopes).reshape(virials_eV.shape[:2] + values.shape[2:])
    )
