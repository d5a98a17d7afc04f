"""An average as a function of temperature or pressure, between states that overlap.

MBAR is solved once. The weights at any other state, and under any member, then cost one pass over
the frames.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from ..averages import ensemble
from ..averages.expansion import squared_errors, sum_over_blocks
from ..averages.fluctuations import values_of_one
from ..averages.moments import Sums
from ..averages.positions import MEAN, Variant
from ..averages.timeseries import Variance
from ..base.arrays import Array
from ..base.tables import Column
from ..units import BAR_GPA, EV_A3_BAR, thermal_energy_eV
from .columns import Observable
from .run import Run, volumes_A3


@dataclass(frozen=True)
class Scanned:
    """The variable in which the states of a scan differ."""

    name: str
    symbol: str
    unit: str

    def of(self, run: Run) -> float:
        """Return the temperature in K or the pressure in GPa of a run, whichever is scanned."""
        return run.temperature_K if self is TEMPERATURE else float(run.pressure_GPa or 0.0)

    def state(self, x: float, run: Run) -> tuple[float, float | None]:
        """Return the temperature in K and the pressure in bar at the scanned value `x` (K or GPa).

        The variable that is not scanned is taken from `run`.
        """
        return (x, run.pressure_bar) if self is TEMPERATURE else (run.temperature_K, x / BAR_GPA)

    def conjugate(self, run: Run) -> Array:
        """Return what rises with this variable, (n,): enthalpy in eV, or minus volume in Å³."""
        if self is PRESSURE:
            return -volumes_A3(run)
        driving_eV = ensemble.reference_energies(run.energies_eV, run.reference)
        if run.pressure_bar is None:
            return driving_eV
        return driving_eV + run.pressure_bar / EV_A3_BAR * volumes_A3(run)


TEMPERATURE, PRESSURE = Scanned("temperature", "T", "K"), Scanned("pressure", "P", "GPa")


@dataclass(frozen=True)
class PooledCurve:
    """One number of an observable in pooled runs; it is an `averages.positions.Curve`."""

    frames: Run  # as `pool.pooled` gives them, at any state
    observable: Observable
    part: int  # place of the number among those of the observable
    scanned: Scanned
    states: Array  # (S,) temperatures or pressures that were sampled, in rising order

    @cached_property
    def pool(self) -> ensemble.FrameWeights:
        """Equal weights of all frames, with their runs, exchanges and states."""
        ones = np.ones(len(self.frames.steps))
        own = self.frames.frame_weights
        return ensemble.known_weights(ones) if own is None else replace(own, values=ones)

    @property
    def n_members(self) -> int:
        """Members of the potential; 1 without a committee."""
        return int(self.frames.energies_eV.shape[1])

    @cached_property
    def n_own(self) -> int:
        """Members of the observable's own committee; 0 without one."""
        if self.observable.committee == "independent":
            return int(self.observable.values.shape[1])
        own = [x for x in self._columns_of_members.values() if x.committee == "independent"]
        return max((x.values.shape[1] for x in own), default=0)

    @cached_property
    def _columns_of_members(self) -> dict[int, Column]:
        """The committee columns, such as a dipole, that enter the observable's fluctuation formula.

        The keys are their indices in the table. It is empty unless that is a dielectric constant.
        """
        fluctuation = self.frames.fluctuation(self.observable.name)
        sources = [x.partition(",")[0] for x in fluctuation.sources.values()] if fluctuation else []
        return {
            k: column
            for k, column in enumerate(self.frames.table.columns)
            if column.committee and column.name.startswith((*sources,))
        }

    @cached_property
    def _energies_eV(self) -> tuple[Array, Array]:
        """(n,) energies of the driving potential and of the members' mean, less constants."""
        frames = self.frames
        driving = ensemble.reference_energies(frames.energies_eV, frames.reference)
        mean = frames.energies_eV.mean(axis=1)
        return driving - driving[0], mean - mean[0]

    @cached_property
    def _volumes_A3(self) -> Array:
        """(n,) volumes less a constant; zeros at constant volume."""
        if self.frames.pressure_bar is None:
            return np.zeros(len(self.frames.steps))
        volumes = volumes_A3(self.frames)
        return volumes - volumes[0]

    @cached_property
    def values(self) -> tuple[Array, Array]:
        """(n, members or 1) values of a plain observable, and (n,) their mean."""
        values = self.observable.values
        n_members = values.shape[1] if self.observable.committee else 1
        own = values.reshape(len(values), n_members, -1)[:, :, self.part]
        return own, own.mean(axis=1)

    def _energy_eV(self, variant: Variant) -> Array:
        """Return the energy (n,), minus a constant, of the potential that a variant describes.

        That is the members' mean, moved towards one member if the variant asks for it.
        """
        mean = self._energies_eV[1]
        if not variant.share or variant.is_own:
            return mean
        member = self.frames.energies_eV[:, variant.member]
        return np.asarray(mean + variant.share * (member - member[0] - mean))

    def weights(self, x: float, variant: Variant = MEAN) -> Array:
        """Compute the weights (n,) of the frames at one point of the curve; their sum is 1.

        Args:
            x: Temperature in K or pressure in GPa, whichever is scanned.
            variant: The committee's mean, or the mean moved towards one member.
        """

        def reduced(energy_eV: Array, x: float) -> Array:
            """Return (U + PV)/kT of all frames at the scanned value `x`, with `energy_eV` as U."""
            kelvin, pressure_bar = self.scanned.state(x, self.frames)
            work_eV = (pressure_bar or 0.0) / EV_A3_BAR * self._volumes_A3
            return (energy_eV + work_eV) / thermal_energy_eV(kelvin)

        nearest = int(np.abs(self.states - x).argmin())
        exponent = reduced(self._energies_eV[0], self.states[nearest])
        exponent -= reduced(self._energy_eV(variant), x)
        if len(self.pool.counts):
            with np.errstate(divide="ignore"):
                exponent += np.log(self.pool.states[:, nearest])
        weights = np.exp(exponent - exponent.max())
        return np.asarray(weights / weights.sum())

    def at(self, x: float, variant: Variant = MEAN) -> tuple[float, Array]:
        """Average the observable at one point of the curve; the arguments are as in `weights`.

        Returns:
            The average, and each frame's contribution (n,) to its noise, as `variance` takes it.
        """
        weights = self.weights(x, variant)
        values = self._compute_frame_values(x, variant, weights)
        deviations = values - values[0]
        change = float(weights @ deviations)
        return float(values[0]) + change, weights * (deviations - change)

    def _compute_frame_values(self, x: float, variant: Variant, weights: Array) -> Array:
        """Return per-frame values (n,) whose average with these weights is the observable.

        `weights` (n,) is the result of `self.weights(x, variant)`.
        """
        fluctuation = self.frames.fluctuation(self.observable.name)
        if fluctuation is None:
            return _move_towards_member(*self.values, self.observable.committee, variant)
        columns = [*self.frames.table.columns]
        for k, column in self._columns_of_members.items():
            values = _move_towards_member(
                column.values, column.values.mean(axis=1), column.committee, variant
            )
            columns[k] = replace(column, values=values[:, None])
        kelvin, pressure_bar = self.scanned.state(x, self.frames)
        alone = replace(
            self.frames,
            table=replace(self.frames.table, columns=columns),
            energies_eV=self._energy_eV(variant)[:, None],
            reference="mean",
            temperature_K=kelvin,
            pressure_bar=pressure_bar,
            weights=ensemble.known_weights(weights, self.pool.lengths),
        )
        response = fluctuation.over(self.observable.divisor).response(alone)
        return values_of_one(response, weights)[:, self.part]

    def variance(self, influences: Array) -> Variance:
        """Estimate the squared sampling errors (m,) of m estimates.

        They include the correlation along runs and replicas, and the noise of MBAR's free energies.

        Args:
            influences: Each frame's contribution to the noise of each estimate, shape (n, m).
        """
        n_frames = len(influences)
        run = ensemble.ensemble(np.zeros((n_frames, 1)), self.frames.kT_eV, "mean", self.pool)
        moments = sum_over_blocks(influences, run, direct=False)

        def influence(sums: Sums, length: int) -> tuple[Array, ...]:
            """Return the contribution to the noise of each block of `length` frames."""
            return ((sums.a[:, 1] + moments.origin * sums.w[:, None]) * (n_frames**2 / length),)

        return squared_errors(moments, influence)[0]

    @cached_property
    def order(self) -> Array:
        """The order parameter (n,) that tells the two sides of a transition apart.

        It is the observable or, if that follows from fluctuations, the enthalpy or minus the
        volume.
        """
        if self.frames.fluctuation(self.observable.name) is None:
            return self.values[1]
        return self.scanned.conjugate(self.frames)


def _move_towards_member(
    members: Array, mean: Array, committee: str | None, variant: Variant
) -> Array:
    """Move the mean (n, …) of members (n, K, …) towards the member that a variant names.

    `committee` is the kind of these members: "paired" with those of the potential, "independent",
    or None. The mean is returned unchanged if the variant concerns another kind.
    """
    if not variant.share or committee != ("independent" if variant.is_own else "paired"):
        return mean
    return np.asarray(mean + variant.share * (members[:, variant.member % members.shape[1]] - mean))
