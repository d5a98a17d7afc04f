"""The static dielectric constant of a run, from the fluctuations of its dipole M:

    ε = 1 + 4π (⟨α⟩ + cov(M, M)/(4π ε₀ kT))/⟨V⟩

α is the electronic polarisability of the cell, as a volume. The formula holds without a macroscopic
field, as under Ewald sums with conducting boundaries.
"""

import re
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from ..averages.ensemble import CommitteeRun
from ..averages.fluctuations import Response, average_response
from ..averages.result import added_model_errors
from ..averages.reweighting import Reweighted, reweight, unresolved
from ..base.arrays import Array, Integers
from ..base.electric import DIPOLE, POLARISABILITY, SHAPES, UNITS, VOIGT, unit_size
from ..base.reasons import Kind, Reason, doubted
from ..base.tables import Column, Table, check_finite
from ..base.values import match_name
from ..errors import QuorumError
from ..units import COULOMB_EV_A

CONSTANT, TENSOR = "dielectric_constant", "dielectric_tensor"
COMPONENTS = ("xx", "yy", "zz", "yz", "xz", "xy")
_CRYSTAL = ",crystal="
_POLAR_SIGMAS = 5.0  # sampling errors from which a mean dipole is not zero
# A change of the dipole between two frames is a jump if it exceeds both of these:
_USUAL_CHANGES = 10.0  # times the median change
_QUANTUM_FRACTION = 0.3  # times the quantum e·L
# A dipole turns between domains if the variance of its square is clearly below the Gaussian value:
_GAUSSIAN_FRACTION = 0.5  # below this fraction of it
_TURNING_SIGMAS = 3.0  # by this many standard errors


def sources_in(name: str) -> dict[str, str]:
    """Parse where the dipole and the polarisability come from, into a dictionary by quantity.

    `name` is that of an observable, such as "dielectric_constant:c_M,polarisability=a.pt".
    A source keeps its own ",unit=debye", and that of the dipole ends with any ",crystal=FILE".
    """
    word, _, text = name.partition(":")
    sources: dict[str, str] = {}
    crystal = ""
    for part in re.split(r",(?!\s*unit\s*=)(?=\s*\w+\s*=)", text):
        key, source = part.split("=", 1) if re.match(r"\s*\w+\s*=", part) else (DIPOLE, part)
        if match_name(key.strip(), ["crystal"]) and source.strip() and not crystal:
            crystal = _CRYSTAL + source.strip()
            continue
        quantity = match_name(key.strip().replace("polariz", "polaris"), UNITS)
        if quantity is None or quantity in sources:
            raise QuorumError(
                f"{word}: got {part!r}, expected one dipole, and polarisability=… or crystal=FILE"
            )
        sources[quantity] = source.strip()
    if not sources.get(DIPOLE) or not all(sources.values()):
        raise QuorumError(
            f"{word}: needs a dipole, as in {word}:water-dipole; that may also be dipole.pt, "
            "charges (of the trajectory), my.py:function or a column"
        )
    return sources | {DIPOLE: sources[DIPOLE] + crystal}


def without_crystal(source: str) -> tuple[str, str | None]:
    """Split a source "NAME,crystal=FILE" into NAME and FILE; FILE is None without that option."""
    name, _, crystal = source.partition(_CRYSTAL)
    return name, crystal or None


def column_of(table: Table, source: str) -> Column | None:
    """Find the column of a dipole or polarisability by the name of its source; None if absent.

    The table may have it as source[1], source[2], …, and a source may list columns: "v_x,v_y,v_z".
    """
    for ending in ("_ensemble", "_members", ""):
        if column := table.get(source + ending):
            return column
    parts = {
        x.name: x for x in table.columns if re.fullmatch(rf"{re.escape(source)}\[\d\]", x.name)
    }
    names = sorted(parts) or [name.strip() for name in source.split(",")]
    columns = [column for name in names if (column := table.get(name))]
    if len(columns) < len(names):
        return None
    if len(units := {column.unit for column in columns}) > 1:
        raise QuorumError(
            f"{table.path}: {source} has several units, expected one; print them alike"
        )
    return Column(source, units.pop(), np.column_stack([column.values for column in columns]))


def _with_unit(table: Table, source: str, quantity: str) -> Column | None:
    """Find the column of a source that may state its unit, as "v_M,unit=debye" does.

    The column is returned with that unit; the result is None if the table lacks it. `quantity` is
    `DIPOLE` or `POLARISABILITY`. Raises `QuorumError` if the column has another unit of its own.
    """
    name, *units = re.split(r"\s*,\s*unit\s*=\s*", source, maxsplit=1)
    if (column := column_of(table, source)) or not (column := column_of(table, name)):
        return column
    where = f"{table.path}: {name}"
    if len({unit_size(quantity, unit, where) for unit in (column.unit, *units) if unit}) > 1:
        raise QuorumError(f"{where} is in {column.unit}, but got unit={units[0]}; leave that out")
    return replace(column, unit=units[0])


class _Values(NamedTuple):
    """A dipole or a polarisability in all frames."""

    paired: Array  # (n, K or 1, …) by member of the potential
    deviations: Array  # (n, J or 1, …) of the members of its own committee


class Dielectric:
    """The dielectric constant, or the components of the tensor, of the frames of a table."""

    def __init__(
        self, name: str, table: Table, steps: Integers, volumes_A3: Array, frames: CommitteeRun
    ) -> None:
        """Read the dipole and any polarisability of all n frames from the columns of `table`.

        Args:
            name: The observable with its sources, such as "dielectric_tensor:c_M".
            steps: Step of each frame, shape (n,), for messages.
            frames: The member energies and the weights of the frames.
        """
        self._is_tensor = name.startswith(TENSOR)
        self._steps, self._volumes_A3, self._frames = steps, volumes_A3, frames
        self._notes: list[str] = []
        sources = sources_in(name)
        self._dipoles = self.values(table, sources[DIPOLE], DIPOLE)
        if POLARISABILITY in sources:
            tensors = self.values(table, sources[POLARISABILITY], POLARISABILITY)
            self._electronic = _Values(*map(self._components, tensors))
        else:
            zeros = self._components(np.zeros((len(steps), 1, 3, 3)))
            self._electronic = _Values(zeros, zeros)
            self._notes.append("without polarisability=…, electrons add nothing: ε∞ is 1")
        self._mean = self._average_as_sampled(self._dipoles.paired.mean(axis=1))

    def values(self, table: Table, source: str, quantity: str) -> _Values:
        """Read a dipole in e Å or a polarisability in Å³ for all frames.

        Args:
            source: Name of the column, as `sources_in` returns it.
            quantity: `DIPOLE` or `POLARISABILITY`.
        """
        column, shape = _with_unit(table, source, quantity), SHAPES[quantity]
        if column is None and without_crystal(source)[1]:
            raise QuorumError(
                f"{table.path}: {source} needs the positions of the ions; give --trajectory, and "
                "charges or a model with formal charges in place of a column"
            )
        if column is None:
            known = ", ".join(dict.fromkeys(column.name for column in table.columns))
            raise QuorumError(
                f"{table.path}: has no column {source!r}, but {known}; name one with the "
                f"{quantity}, a model or a function"
            )
        check_finite(table.path, self._steps, column.values, f"a value of {source}")
        n_frames, size = len(column.values), int(np.prod(shape))
        found = column.values[0].size
        if found % size or (found > size and not column.committee):
            raise QuorumError(
                f"{table.path}: {source} has {found} numbers, expected {size} of a {quantity}"
            )
        if not column.unit:
            self._notes.append(f"{source} states no unit: it is taken to be in {UNITS[quantity]}")
        values = column.values.reshape(n_frames, -1, *shape)
        values = values * unit_size(quantity, column.unit, f"{table.path}: {source}")
        if column.committee != "paired":
            mean = values.mean(axis=1, keepdims=True)
            return _Values(mean, values - mean)
        if values.shape[1] != self._frames.n_members:
            raise QuorumError(
                f"{source}: has {values.shape[1]} members, expected {self._frames.n_members} as "
                "the potential"
            )
        return _Values(values, np.zeros_like(values[:, :1]))

    def _components(self, tensors: Array) -> Array:
        """Reduce tensors (…, 3, 3) to symmetric components (…, 6), or to a mean diagonal (…, 1)."""
        if self._is_tensor:
            return np.asarray((tensors + tensors.swapaxes(-1, -2))[..., VOIGT[0], VOIGT[1]] / 2)
        return np.asarray(np.trace(tensors, axis1=-2, axis2=-1)[..., None] / 3)

    def _average_as_sampled(self, values: Array, committee: str | None = None) -> Reweighted:
        """Average per-frame values (n, …) under the potential that drove the run.

        With `committee="independent"`, their second axis holds the members of a property model.
        """
        frames = self._frames
        options = {"kT_eV": frames.kT_eV, "weights": frames.weights, "committee": committee}
        return reweight(values, frames.driving_eV[:, None], method="cumulant", **options)  # type: ignore[arg-type]

    def _epsilon(self, covariances: Array, electronic_A3: Array, volumes_A3: Array) -> Array:
        """Evaluate the formula for ε, giving the six components of the tensor or the constant.

        Args:
            covariances: Covariance matrices (…, 3, 3) of the dipole, in (e Å)².
            electronic_A3: Mean polarisability, as `_components` returns it.
            volumes_A3: Mean volume of the cell.
        """
        of_dipoles_A3 = self._components(covariances) * (COULOMB_EV_A / self._frames.kT_eV)
        vacuum = self._components(np.eye(3))
        epsilon = vacuum + 4 * np.pi * (electronic_A3 + of_dipoles_A3) / volumes_A3
        return np.asarray(epsilon if self._is_tensor else epsilon[..., 0])

    def response(self) -> Response:
        """Build the per-frame variables, and the formula for ε from their means and covariances."""
        parts = self._dipoles.paired, self._volumes_A3[:, None, None], self._electronic.paired
        leading = len(self._steps), max(part.shape[1] for part in parts)
        variables = np.concatenate([np.broadcast_to(x, (*leading, x.shape[2])) for x in parts], 2)
        # the variance about the mean of a run lacks the variance of that mean
        lacking = np.diag(self._mean.sampling_error**2)

        def formula(means: Array, covariances: Array) -> Array:
            """Compute ε from the moments of the variables: dipole, volume and polarisability."""
            return self._epsilon(covariances[:, :3, :3] + lacking, means[:, 4:], means[:, 3:4])

        return Response(variables, formula)

    def average(self, method: str, order: int) -> Reweighted:
        """Compute ε with the model errors of the potential, the dipole and the polarisability.

        `method` and `order` are as in `averages.reweight`.
        """
        result = average_response(self.response(), self._frames, method=method, order=order)
        if max(x.deviations.shape[1] for x in (self._dipoles, self._electronic)) > 1:
            result = _with_own_members(
                result, self._average_as_sampled(self._by_member(), "independent")
            )
        notes = [*result.notes, *self._notes]
        if self._electronic.paired.any():
            electronic_A3 = (
                self._average_as_sampled(self._electronic.paired.mean(axis=1)).mean[:3].mean()
            )
            volume_A3 = self._average_as_sampled(self._volumes_A3).mean
            notes.append(
                f"electrons alone give ε∞ = {1 + 4 * np.pi * electronic_A3 / volume_A3:.3g}"
            )
        if (np.abs(self._mean.mean) > _POLAR_SIGMAS * self._mean.sampling_error).any():
            notes.append(
                f"the mean dipole is {np.linalg.norm(self._mean.mean):.3g} e Å. Unless that is the "
                "arbitrary constant of ions, this is the response of one state, without slower "
                "changes such as switching, or the rotations of molecules in ice"
            )
        result = replace(result, notes=notes)
        return doubted(result, *filter(None, [self._check_jumps() or self._check_turning()]))

    def _by_member(self) -> Array:
        """Return values (n, J, …) whose averages are ε for each member of the property models.

        If dipole and polarisability have committees of different sizes, the smaller one is
        repeated.
        """
        n_members = max(x.deviations.shape[1] for x in (self._dipoles, self._electronic))
        dipoles, electronic_A3 = (
            x.paired.mean(axis=1, keepdims=True)
            + x.deviations[:, np.arange(n_members) % x.deviations.shape[1]]
            for x in (self._dipoles, self._electronic)
        )
        weights = self._frames.weights.values
        dipoles = dipoles - np.average(dipoles, axis=0, weights=weights)
        products = dipoles[..., :, None] * dipoles[..., None, :]
        volume_A3 = np.average(self._volumes_A3, weights=weights, keepdims=True)
        return self._epsilon(products, electronic_A3, volume_A3)

    def _check_jumps(self) -> Reason | None:
        """Return a doubt if the dipole jumps by a sizeable part of the polarisation quantum."""
        changes = np.linalg.norm(np.diff(self._dipoles.paired.mean(axis=1), axis=0), axis=1)
        quantum_A = np.cbrt(self._volumes_A3.mean())
        if changes.max() <= max(_USUAL_CHANGES * np.median(changes), _QUANTUM_FRACTION * quantum_A):
            return None
        return Reason(
            Kind.DIPOLE_JUMP,
            f"the dipole jumps by {changes.max():.3g} e Å at step "
            f"{self._steps[changes.argmax() + 1]}",
            "compute it from unwrapped positions and on one branch, or, if the sample switched "
            "there, average each state by itself",
        )

    def _check_turning(self) -> Reason | None:
        """Return a doubt if the dipole keeps its size and changes its direction.

        The dipole of a box whose parts are independent is Gaussian. That of an ordered box has the
        variance (P V)², with the spontaneous polarisation P.
        """
        dipoles, weights = self._dipoles.paired.mean(axis=1), self._frames.weights.values
        dipoles = dipoles - np.average(dipoles, axis=0, weights=weights)
        covariance = (weights * dipoles.T) @ dipoles / weights.sum()
        squares = (dipoles**2).sum(axis=1) - np.trace(covariance)
        # its mean is the Gaussian variance 2 tr C², and it has the noise of that to first order
        gaussian = 4 * ((dipoles @ covariance) * dipoles).sum(axis=1) - 2 * (covariance**2).sum()
        excess = self._average_as_sampled(squares**2 - _GAUSSIAN_FRACTION * gaussian)
        if not excess.mean < -_TURNING_SIGMAS * excess.sampling_error:
            return None
        return Reason(
            Kind.TURNING_DIPOLE,
            "the dipole of the whole box turns between directions, as in a ferroelectric, so "
            "that ε depends on the size of the box",
            "take a larger box, in which one domain lasts or the order is lost",
        )


def _with_own_members(result: Reweighted, own: Reweighted) -> Reweighted:
    """Add the model error of the dipole and polarisability models to a dielectric constant.

    Args:
        result: ε with the members of the potential.
        own: ε with the members of the property models, under one potential.

    Returns:
        `result` with the combined model error, and a member for each pair of members of the two.
    """
    names = "model_error_uncorrected", "model_error_noise"
    errors = {x: np.hypot(np.nan_to_num(getattr(result, x)), getattr(own, x)) for x in names}
    parts = own.model_error, result.model_error, result.model_error_bound
    errors["model_error"] = added_model_errors(*parts)
    members = result.members[:, None] + (own.members[0] - own.members[0].mean(axis=0))
    return replace(
        result,
        members=members,
        members_statistical_error=result.members_statistical_error[:, None] + 0 * members,
        notes=unresolved(errors["model_error"], errors["model_error_noise"]),
        **errors,
    )
