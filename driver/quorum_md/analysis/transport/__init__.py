"""Thermal conductivity and viscosity from LAMMPS logs, by the relations of Green and Kubo."""

import hashlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations, product
from typing import Any

import numpy as np

from ...averages.currents import zero_frequency
from ...averages.origin import Origin
from ...averages.result import PlainResult, from_members
from ...averages.timeseries import block_means
from ...averages.verdict import worst
from ...base.arrays import Array
from ...base.checks import at_least
from ...base.reasons import Kind, Reason, verdict_of
from ...base.tables import PathLike
from ...errors import QuorumError, warn
from ...migrations.pickles import Restorable
from ...runs.lammps.log import ThermoTable
from ...units import BOLTZMANN_EV_K, EV_A3_GPA
from . import currents
from .currents import (
    Sample,
    faults_of_currents,
    faults_of_runs,
    is_liquid,
    runs_at_constant_energy,
    too_short_for_phonons,
)
from .heat_flux import NotUnderstood, Species, species_in

CONDUCTIVITY, VISCOSITY = "thermal conductivity", "viscosity (of a liquid)"
_BLOCKS = 500  # blocks whose means give the correlation of currents at frequency zero


@dataclass(frozen=True)
class Coefficient(Restorable):
    """A transport coefficient, measured in one or more runs."""

    # Pairs of value and sampling error. A conductivity has four: the mean over the axes, x, y and
    # z. Empty if the runs have no such coefficient, or do not print what it needs.
    values: list[tuple[float, float]]
    notes: list[str]  # sentences for the user; without values, the last says why
    temperature_K: float = math.nan
    doubts: Sequence[Reason] = ()  # those of the notes that speak against the values
    verdict: str = "ok"
    _samples: Sequence[Sample] = field(default=(), repr=False, compare=False)  # the runs that count


@dataclass(frozen=True, eq=False)
class Transport(PlainResult):
    """A transport coefficient with both errors, at the mean temperature of its runs."""

    temperature_K: float

    def numbers(self) -> dict[str, Any]:
        """The keys of every result in JSON, and those that `quorum transport` always had."""
        own = {"value": self.mean, "temperature_K": self.temperature_K, "members": self.members}
        return super().numbers() | own | {"model_error_bound": self.model_error_bound}


def transport_of(
    logs: Sequence[PathLike],
    members: Sequence[Sequence[PathLike]] = (),
    *,
    flux: str | None = None,
    timestep_fs: float | None = None,
    n_species: int | None = None,
) -> dict[str, Transport]:
    """Thermal conductivity, also along each axis, and viscosity, as far as the logs have them.

    Args:
        logs: runs at constant energy with one potential. Without any, the mean of the members.
        members: for each member of a committee, the logs of runs that it drove.
        flux, timestep_fs, n_species: as in `measure`.

    Raises:
        QuorumError: as `measure`; no coefficient in the logs; one run for two members.
    """
    if not (logs or members):
        raise QuorumError("transport: got no log; expected one of LAMMPS, or several")
    driving, *others = (runs_at_constant_energy(files) for files in (logs, *members))
    results: dict[str, Transport] = {}
    notes, absent = list[str](), list[str]()
    for name, unit in {CONDUCTIVITY: "W/(m K)", VISCOSITY: "mPa s"}.items():
        mean, *by_member = (
            measure(runs, name, flux, timestep_fs, n_species) if runs else Coefficient([], [])
            for runs in (driving, *others)
        )
        notes += [note for coefficient in (mean, *by_member) for note in coefficient.notes]
        known = [coefficient for coefficient in by_member if coefficient.values]
        if not (mean.values or known):
            absent += [x.notes[-1] for x in (mean, *by_member) if x.notes]
            continue
        if len(known) < len(by_member):
            notes.append(f"{name}: some members do not print what it needs; no model error")
            known = [] if mean.values else known
        elif len(known) == 1:
            notes.append("--member: one member gives no model error; repeat it for each member")
        doubts = list(_between_members(mean, known))
        notes += map(str, doubts)
        labels = name, *(f"{name} along {axis}" for axis in "xyz")
        for k, label in enumerate(labels[: len(mean.values or known[0].values)]):
            origin = Origin(label, unit, _models(mean, known), runs=_digests([mean, *known]))
            results[label] = _with_members(mean, known, k, origin, doubts)
    if not results:
        needed = "prints neither a heat flux nor Pxy, Pxz, Pyz beside Temp and Volume; add them"
        raise QuorumError(absent[0] if absent else f"{(driving or others[0])[0].path}: {needed}")
    for note in dict.fromkeys(notes):
        warn(note)
    return results


def _between_members(mean: Coefficient, members: Sequence[Coefficient]) -> Iterator[Reason]:
    """Doubts about runs of members that differ in more or in less than their potentials.

    Raises `QuorumError` if two members have the same run.
    """
    for first, second in combinations(members, 2):
        for pair in product(first._samples, second._samples):
            if any(currents.start_within(*x) is not None for x in (pair, pair[::-1])):
                raise QuorumError(
                    f"--member {pair[1].table.path}: is the same run as {pair[0].table.path} of "
                    "another member; give each member the runs that it drove"
                )
        ours, theirs = first._samples[-1].table, second._samples[-1].table
        if ours.script.models and ours.script.models.keys() == theirs.script.models.keys():
            yield (
                Reason(
                    Kind.MEMBER_RUNS,
                    f"--member {theirs.path}: has the model file of {ours.path}, so that the model "
                    "error is too small",
                    "write a file for each by `quorum import --member`",
                )
            )
    measured = [x for x in (mean, *members) if x.values]
    kelvins = np.array([x.temperature_K for x in measured])
    if not currents.of_one_temperature(kelvins, measured[0]._samples[0].table.n_atoms):
        yield (
            Reason(
                Kind.MEMBER_RUNS,
                f"--member: the runs are at {kelvins.min():.4g} to {kelvins.max():.4g} K, which "
                "adds to the model error",
                "run all at one temperature",
            )
        )


def _models(mean: Coefficient, members: Sequence[Coefficient]) -> dict[str, str]:
    """Model files of the committee by SHA-256; none if the logs name only those of members."""

    def files(coefficient: Coefficient) -> dict[str, str]:
        return {k: v for x in coefficient._samples for k, v in x.table.script.models.items()}

    is_member = any(files(member).keys() == files(mean).keys() for member in members)
    return {} if is_member else files(mean)


def _digests(coefficients: Sequence[Coefficient]) -> tuple[str, ...]:
    """A mark of each run that counts, from its last row."""
    rows = [sample.table.values[-1] for x in coefficients for sample in x._samples]
    return tuple(dict.fromkeys(hashlib.sha256(row.tobytes()).hexdigest()[:16] for row in rows))


def _with_members(
    mean: Coefficient, members: Sequence[Coefficient], k: int, origin: Origin, doubts: list[Reason]
) -> Transport:
    """Value `k` of a coefficient, with the model error from runs of the members.

    `doubts` are those that arise only between the members.
    """
    values, errors = np.reshape([member.values[k] for member in members], (-1, 2)).T
    if mean.values:
        value, error = mean.values[k]
    else:
        value, error = float(values.mean()), float(np.sqrt((errors**2).sum()) / len(errors))
    scales = np.array([member._samples[-1].table.script.member_scale for member in members])
    if (scales < 1).any():  # `quorum import --scale` has brought them nearer to the mean
        if np.ptp(scales) and not mean.values:
            raise QuorumError("--member: the files have different --scale; add a run of the mean")
        values, errors = value + (values - value) / scales, errors / scales
    measured = [x for x in (mean, *members) if x.values]
    reasons = list(dict.fromkeys([*(doubt for x in measured for doubt in x.doubts), *doubts]))
    noise = np.sqrt((errors**2).mean()) if len(errors) else np.nan  # the runs are independent
    verdict = worst(verdict_of(doubts), *(x.verdict for x in measured))
    result = from_members(
        value, error, values, noise, verdict=verdict, reason_details=reasons, origin=origin
    )
    return Transport(**vars(result), temperature_K=measured[0].temperature_K)


def measure(
    runs: Sequence[ThermoTable],
    name: str,
    flux: str | None,
    timestep_fs: float | None,
    n_species: int | None = None,
) -> Coefficient:
    """κ = S(0) Δt/(2 V k T²) in W/(m K), or η = V S(0) Δt/(2 k T) in mPa s.

    Args:
        runs: tables of `runs_at_constant_energy`, with one potential and one state. The last run
            of a log counts, and earlier ones that are like it. Repeated rows count once.
        name: `CONDUCTIVITY`, from the heat flux, or `VISCOSITY`, from Pxy, Pxz and Pyz.
        flux: "c_ID" of compute heat/flux, or "v_J" for v_Jx, v_Jy and v_Jz; None: search the log.
        timestep_fs: time step of the runs; None: that in the logs.
        n_species: number of species that can diffuse past each other; None: as the logs say.

    Raises:
        QuorumError: no such flux, no time step, rows that are not equally spaced, several states
            or potentials.
    """
    heat = name == CONDUCTIVITY
    if n_species is not None:
        at_least("--species", n_species)
    samples, notes = _samples_of(runs, name, flux, timestep_fs)
    if not samples:
        return Coefficient([], notes)
    first, currents = samples[0], [sample.current for sample in samples]
    faults = [
        *dict.fromkeys(fault for x in samples for fault in x.faults),
        *faults_of_runs(samples),
    ]

    def without_values(why: str) -> Coefficient:
        return Coefficient([], [*notes, *map(str, faults), f"{first.table.path}: {why}"])

    liquid = is_liquid([sample.temperature_K for sample in samples])
    if not heat and liquid is False:
        why = "no viscosity, as its atoms only vibrate: by its kinetic energy it is a solid"
        return without_values(why)
    if heat and liquid is not False:
        species = Species(n_species, True) if n_species else species_in(first.table)
        velocities = [sample.velocities for sample in samples]
        n_groups = {x.shape[2] for x in velocities}
        if species.most > 1 and len(n_groups) == 1 and min(n_groups) >= species.most - 1:
            currents = _without_diffusion(currents, velocities)
        elif species.most > 1 and liquid and species.is_certain:
            return without_values(
                f"no {name}, as {species.most} kinds of atoms diffuse, which carries heat too; "
                "print the velocity of all kinds but one (see docs/how-to/transport.md), or give "
                "--species 1 if they form one kind of molecule"
            )
        elif species.most > 1:
            faults.append(_of_mixture(species))
    if heat:
        levels, times = _along_axes(currents)
    else:
        level, error, times = zero_frequency(currents)
        levels = [(level, level * error)]
    found = faults_of_currents(currents, *levels[0], times, first.step_fs, heat)
    faults += [fault.about(name) for fault in found]
    if heat and not liquid and all(fault.kind != Kind.SHORT_RUN for fault in faults):
        faults += [fault.about(name) for fault in [too_short_for_phonons(samples)] if fault]
    kT_eV = BOLTZMANN_EV_K * float(np.mean([x.temperature_K.mean() for x in samples]))
    # 1 eV/(fs Å K) = 1.602e6 W/(m K); 1 eV fs/Å³ = 1.602e-4 Pa s
    unit = BOLTZMANN_EV_K / kT_eV**2 * 1e4 if heat else 1e-3 / kT_eV
    factor = unit * EV_A3_GPA * first.step_fs / 2
    values = [(factor * level, factor * error) for level, error in levels]
    kelvin = kT_eV / BOLTZMANN_EV_K
    return Coefficient(
        values, [*notes, *map(str, faults)], kelvin, faults, verdict_of(faults), samples
    )


def _samples_of(
    runs: Sequence[ThermoTable], name: str, flux: str | None, timestep_fs: float | None
) -> tuple[list[Sample], list[str]]:
    """The runs that count for a coefficient, with their currents; and notes on the others."""
    heat, samples, problems = name == CONDUCTIVITY, list[Sample](), dict[str, str]()
    for run in runs:
        try:
            samples += filter(None, [currents.sample_of(run, heat, flux, timestep_fs)])
        except NotUnderstood as problem:
            problems[run.path] = f"{run.path}: no {name}, as {problem}"
    printed = {sample.table.path for sample in samples}
    if lacking := next((run for run in runs if run.path not in printed), None):
        if heat and flux:
            absent = f"{lacking.where}: has no {flux}, Temp and Volume; see its header"
            raise QuorumError(problems.get(lacking.path, absent))
        if samples:
            absent = f"{lacking.path}: no {name}, as only other logs print what it needs"
            problems.setdefault(lacking.path, f"{absent}; leave this one out")
        return [], [*problems.values()][:1]
    if not samples:
        return [], []
    samples = currents.of_one_state(samples)
    used = {sample.table.where for sample in samples}
    notes = [
        f"{run.where}: left out, as its columns, rows or state are not those of the last run"
        for run in runs
        if run.where not in used
    ]
    samples, repeats = currents.without_repeats(samples)
    return samples, [*notes, *repeats, *filter(None, [samples[-1].note])]


def _of_mixture(species: Species) -> Reason:
    """The doubt about a conductivity of which it is not known if diffusion is part of it."""
    if species.is_certain:
        unknown, remedy = "the runs do not show if they diffuse", "--species 1 for a solid"
    else:
        unknown, remedy = "the log does not say if all have atoms", "--species 1 for a pure liquid"
    return Reason(
        Kind.WRONG_CURRENT,
        f"{CONDUCTIVITY}: there are {species.most} kinds of atoms, whose diffusion would carry "
        f"heat too, and {unknown}",
        f"print the velocity of all kinds but one, or give {remedy}",
    )


def _along_axes(currents: Sequence[Array]) -> tuple[list[tuple[float, float]], float]:
    """S(0) with its error for the mean over the axes, x, y and z; and the relaxation times held.

    An axis without a current, as in two dimensions, has no part in the mean.
    """
    levels, errors, times = np.zeros(3), np.zeros(3), np.inf
    flows = np.any([current.any(axis=0) for current in currents], axis=0)
    if not flows.any():
        raise QuorumError("heat flux: is 0 in all rows; see compute heat/flux")
    for axis in np.flatnonzero(flows):
        along = [current[:, axis : axis + 1] for current in currents]
        level, error, own_times = zero_frequency(along)
        levels[axis], errors[axis], times = level, level * error, min(times, own_times)
    # currents along two axes of a crystal may be correlated, and then so are their errors
    blocks = _long_blocks([current[:, flows] for current in currents])
    correlation = blocks.T @ blocks
    correlation = correlation**2 / np.outer(correlation.diagonal(), correlation.diagonal())
    error = float(np.sqrt(errors[flows] @ correlation @ errors[flows])) / flows.sum()
    along_axes = zip(levels.tolist(), errors.tolist(), strict=True)
    return [(float(levels[flows].mean()), error), *along_axes], times


def _long_blocks(series: Sequence[Array]) -> Array:
    """Means over blocks of all runs. A block is long compared with the memory of a current."""
    length = max(1, min(sum(map(len, series)) // _BLOCKS, *map(len, series)))
    return np.concatenate([block_means(values, length) for values in series])


def _without_diffusion(currents: Sequence[Array], velocities: Sequence[Array]) -> list[Array]:
    """Subtract from heat fluxes the part that the diffusion of each kind of atom carries.

    It is found by least squares from means over long blocks, and so at frequency zero. What remains
    does not depend on the zeros of the atoms' energies: Bertossa et al., Phys. Rev. Lett. 122,
    255901 (2019), arXiv:1808.03341.
    """
    flux, velocity = _long_blocks(currents), _long_blocks(velocities)
    slopes = np.linalg.lstsq(velocity.reshape(-1, velocity.shape[2]), flux.ravel(), rcond=None)[0]
    return [x - v @ slopes for x, v in zip(currents, velocities, strict=True)]
