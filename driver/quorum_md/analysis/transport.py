"""Thermal conductivity and viscosity from LAMMPS logs, by the relations of Green and Kubo."""

import hashlib
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..arrays import Array
from ..averages._origin import Origin
from ..averages._result import PlainResult, from_members
from ..averages.currents import zero_frequency
from ..averages.timeseries import block_means
from ..errors import QuorumError, warn
from ..runs.lammps.log import ThermoTable, read_log, with_scripts
from ..runs.lammps.script import NOT_CANONICAL, Script
from ..tables import PathLike, number
from ..units import BOLTZMANN_EV_K, EV_A3_BAR, EV_A3_GPA, LAMMPS_UNITS

CONDUCTIVITY, VISCOSITY = "thermal conductivity", "viscosity (of a liquid)"
_FEWEST_ROWS = 100
_FEWEST_TIMES = 50  # relaxation times
_MOST_ALIASED = 0.2  # power at the highest frequencies over S(0); one relaxation is then 8 % off
_FEWEST_ORDINATES = 8  # points of a spectrum at low frequencies
_GAP = 0.4  # largest power of a solid's temperature at low frequencies, over that of its vibrations
_MOST_DRIFT = 0.05  # of the temperature, from the start of a run to its end
_BLOCKS = 500  # blocks whose means give the correlation of currents at frequency zero


@dataclass(frozen=True)
class Coefficient:
    """A transport coefficient, measured in one or more runs."""

    # Pairs of value and sampling error. A conductivity has four: the mean over the axes, x, y and
    # z. Empty if the runs have no such coefficient, or do not print what it needs.
    values: list[tuple[float, float]]
    notes: list[str]  # sentences for the user
    temperature_K: float = math.nan
    doubts: Sequence[str] = ()  # those of the notes that speak against the values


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
) -> dict[str, Transport]:
    """Thermal conductivity, also along each axis, and viscosity, as far as the logs have them.

    Args:
        logs: runs at constant energy with one potential. Without any, the mean of the members.
        members: for each member of a committee, the logs of runs that it drove.
        flux, timestep_fs: as in `measure`.

    Raises:
        QuorumError: as `measure`; no coefficient in the logs.
    """
    if not (logs or members):
        raise QuorumError("transport: got no log; expected one of LAMMPS, or several")
    driving, *others = (runs_at_constant_energy(files) for files in (logs, *members))
    results: dict[str, Transport] = {}
    notes: list[str] = []
    for name, unit in {CONDUCTIVITY: "W/(m K)", VISCOSITY: "mPa s"}.items():
        mean, *by_member = (
            measure(runs, name, flux, timestep_fs) if runs else Coefficient([], [])
            for runs in (driving, *others)
        )
        notes += [note for coefficient in (mean, *by_member) for note in coefficient.notes]
        known = [coefficient for coefficient in by_member if coefficient.values]
        if not (mean.values or known):
            continue
        if len(known) < len(by_member):
            notes.append(f"{name}: some members do not print what it needs; no model error")
            known = [] if mean.values else known
        labels = name, *(f"{name} along {axis}" for axis in "xyz")
        digests = _digests([run for runs in (driving, *others) for run in runs])
        for k, label in enumerate(labels[: len(mean.values or known[0].values)]):
            results[label] = _with_members(mean, known, k, Origin(label, unit, runs=digests))
    if not results:
        needed = "prints neither a heat flux nor Pxy, Pxz, Pyz beside Temp and Volume; add them"
        raise QuorumError(notes[0] if notes else f"{(driving or others[0])[0].path}: {needed}")
    for note in dict.fromkeys(notes):
        warn(note)
    return results


def _digests(runs: Sequence[ThermoTable]) -> tuple[str, ...]:
    """A mark of each run, from its last row."""
    return tuple(hashlib.sha256(run.values[-1].tobytes()).hexdigest()[:16] for run in runs)


def _with_members(
    mean: Coefficient, members: Sequence[Coefficient], k: int, origin: Origin
) -> Transport:
    """Value `k` of a coefficient, with the model error from runs of the members."""
    values, errors = np.reshape([member.values[k] for member in members], (-1, 2)).T
    if mean.values:
        value, error = mean.values[k]
    else:
        value, error = float(values.mean()), float(np.sqrt((errors**2).sum()) / len(errors))
    measured = [x for x in (mean, *members) if x.values]
    doubts = list(dict.fromkeys(doubt for x in measured for doubt in x.doubts))
    noise = np.sqrt((errors**2).mean()) if len(errors) else np.nan  # the runs are independent
    verdict = "doubtful" if doubts else "ok"
    result = from_members(
        value, error, values, noise, verdict=verdict, reasons=doubts, origin=origin
    )
    return Transport(**vars(result), temperature_K=measured[0].temperature_K)


def runs_at_constant_energy(logs: Sequence[PathLike]) -> list[ThermoTable]:
    """The runs with `fix nve` alone; raises `QuorumError` for a log without one of 100 rows."""
    runs: list[ThermoTable] = []
    for log in logs:
        before, formulas = len(runs), dict[str, float | str]()
        for table in with_scripts([read_log(log)]):
            for command, *words in table.commands:
                if command == "variable" and words[1:2] == ["equal"]:
                    formulas[f"v_{words[0]}"] = re.sub("[\"'() ]", "", "".join(words[2:]))
            fixes = table.script.fixes.values()
            driven = any(fix.is_thermostat or fix.style in NOT_CANONICAL for fix in fixes)
            free = "nve" in {fix.style for fix in fixes} and not driven
            if free and table.command == "run" and len(table.values) >= _FEWEST_ROWS:
                # the script has no formulas of the variables that are columns
                variables = table.script.variables | formulas
                runs.append(replace(table, script=replace(table.script, variables=variables)))
        if len(runs) == before:
            raise QuorumError(
                f"{log}: no 100 rows at constant energy; equilibrate, then run with fix nve alone"
            )
        if runs[-1].script.units not in LAMMPS_UNITS:
            raise QuorumError(f"{log}: does not say units metal or real; give the whole log")
    return runs


def coefficient(
    runs: Sequence[ThermoTable], name: str, flux: str | None, timestep_fs: float | None
) -> list[tuple[float, float]] | None:
    """The values of a transport coefficient (see `measure`), or None; notes become warnings."""
    measured = measure(runs, name, flux, timestep_fs)
    for note in measured.notes:
        warn(note)
    return measured.values or None


def measure(
    runs: Sequence[ThermoTable], name: str, flux: str | None, timestep_fs: float | None
) -> Coefficient:
    """κ = S(0) Δt/(2 V k T²) in W/(m K), or η = V S(0) Δt/(2 k T) in mPa s.

    Args:
        runs: tables of `runs_at_constant_energy`, with one potential and one state. The last run
            of a log counts, and earlier ones that are like it.
        name: `CONDUCTIVITY`, from the heat flux, or `VISCOSITY`, from Pxy, Pxz and Pyz.
        flux: "c_ID" of compute heat/flux, or "v_J" for v_Jx, v_Jy and v_Jz; None: search the log.
        timestep_fs: time step of the runs; None: that in the logs.

    Raises:
        QuorumError: no such flux, no time step, rows that are not equally spaced, several states.
    """
    heat = name == CONDUCTIVITY
    samples = [sample for run in runs if (sample := _sample(run, heat, flux, timestep_fs))]
    if not samples or {sample.table.path for sample in samples} != {run.path for run in runs}:
        if heat and flux:
            raise QuorumError(f"{runs[0].where}: has no {flux}, Temp and Volume; see its header")
        return Coefficient([], [])
    samples = _of_one_state(samples)
    used = {sample.table.where for sample in samples}
    notes = [
        f"{run.where}: left out, as its columns, rows or state are not those of the last run"
        for run in runs
        if run.where not in used
    ]
    n_remarks = len(notes)  # all later notes are doubts
    notes += [note for sample in samples if (note := _drift(sample))][:1]
    first, currents = samples[0], [sample.current for sample in samples]
    liquid = _is_liquid([sample.temperature_K for sample in samples])
    if not heat and liquid is False:
        why = "no viscosity, as its atoms only vibrate: by its kinetic energy it is a solid"
        return Coefficient([], [*notes, f"{first.table.path}: {why}"])
    n_kinds = _n_kinds(first.table.script)
    if heat and liquid and n_kinds > 1:
        if min(sample.velocities.shape[2] for sample in samples) < n_kinds - 1:
            why = (
                f"no thermal conductivity, as {n_kinds} kinds of atoms diffuse, which carries heat "
                "too; print the velocity of all kinds but one (see docs/how-to/averages.md)"
            )
            return Coefficient([], [*notes, f"{first.table.path}: {why}"])
        currents = _without_diffusion(currents, [sample.velocities for sample in samples])
    if heat:
        levels, times = _along_axes(currents)
    else:
        level, error, times = zero_frequency(currents)
        levels = [(level, level * error)]
    if times < _FEWEST_TIMES:
        notes.append(
            f"{name}: the runs hold {times:.0f} relaxation times, fewer than {_FEWEST_TIMES}, so "
            "that it may be too small by more than its error; run longer"
        )
    # aliasing: rare rows add about as much to S(0) as there is at the highest frequencies
    ends = [np.abs(np.fft.rfft(x, axis=0)[-1 - len(x) // 20 :]) ** 2 / len(x) for x in currents]
    if np.concatenate(ends).mean() > _MOST_ALIASED * levels[0][0]:
        notes.append(
            f"{name}: comes out too large, as the current changes faster than rows are printed "
            f"(every {first.step_fs:g} fs); print them more often"
        )
    kT_eV = BOLTZMANN_EV_K * float(np.mean([x.temperature_K.mean() for x in samples]))
    # 1 eV/(fs Å K) = 1.602e6 W/(m K); 1 eV fs/Å³ = 1.602e-4 Pa s
    unit = BOLTZMANN_EV_K / kT_eV**2 * 1e4 if heat else 1e-3 / kT_eV
    factor = unit * EV_A3_GPA * first.step_fs / 2
    values = [(factor * level, factor * error) for level, error in levels]
    return Coefficient(values, notes, kT_eV / BOLTZMANN_EV_K, notes[n_remarks:])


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


# --- Currents in a log ----------------------------------------------------------------------------


@dataclass(frozen=True, eq=False)
class _Sample:
    """A run with the current that a coefficient needs."""

    table: ThermoTable
    step_fs: float  # time between rows; NaN if it varies
    volume_A3: float
    temperature_K: Array  # (n,)
    current: Array  # (n, 3) heat flux over √V in eV/(fs √Å), or shear stress times √V in eV/√Å³
    velocities: Array  # (n, 3, G) of the centres of mass of G groups of atoms, in any unit


def _sample(
    table: ThermoTable, heat: bool, flux: str | None, timestep_fs: float | None
) -> _Sample | None:
    """The current of a run; None if it does not print one."""
    if not {"Temp", "Volume"} <= {*table.names}:
        return None
    script, volume_A3 = table.script, float(table.column("Volume").mean())
    if heat:
        columns, to_total = _heat_flux(table, flux, volume_A3)
        factor = to_total * script.factors.energy_eV / script.factors.time_fs / volume_A3**0.5
    else:
        columns = ["Pxy", "Pxz", "Pyz"]
        factor = script.factors.pressure_bar / EV_A3_BAR * volume_A3**0.5
    if not columns or not {*columns} <= {*table.names}:
        return None
    if timestep_fs is None and script.timestep is None:
        raise QuorumError(f"{table.where}: does not say its time step; give --timestep")
    step_fs = timestep_fs or (script.timestep or 0.0) * script.factors.time_fs
    # LAMMPS prints the first and the last step, whatever thermo says
    stride = int(np.median(np.diff(table.steps)))
    rows = (table.steps - table.steps[len(table.steps) // 2]) % stride == 0
    even = rows[1:-1].all() and (np.diff(table.steps[rows]) == stride).all()
    groups = [np.column_stack([table.column(x)[rows] for x in xyz]) for xyz in _velocities(table)]
    return _Sample(
        table,
        stride * step_fs if even else np.nan,
        volume_A3,
        table.column("Temp")[rows],
        factor * np.column_stack([table.column(name)[rows] for name in columns]),
        np.stack(groups, axis=-1) if groups else np.empty((int(rows.sum()), 3, 0)),
    )


# Formulas of variables, without parentheses: a component of the heat flux, perhaps divided by the
# volume, and the velocity of a group of atoms.
_FLUX = re.compile(r"c_\w+\[[123]\](?:/(.+))?")
_VELOCITY = re.compile(r"vcm(\w+),([xyz])")


def _heat_flux(table: ThermoTable, flux: str | None, volume_A3: float) -> tuple[list[str], float]:
    """Columns of the heat flux along x, y and z, and the factor that makes them sums over atoms."""
    script, names = table.script, {*table.names}
    computes = [f"c_{key}" for key, words in script.computes.items() if words[0] == "heat/flux"]
    for vector in [flux] if flux else [*computes, "c_flux"]:
        columns = [f"{vector}[{k}]" for k in (1, 2, 3)]
        if {*columns} <= names:
            # `thermo_modify norm yes` prints it per atom
            return columns, table.n_atoms if script.norm and table.n_atoms else 1
    columns = [f"{flux or 'v_J'}{axis}" for axis in "xyz"]
    # as in LAMMPS's own example, if the log has no formula
    formula = _FLUX.fullmatch(str(script.variables.get(columns[0], "c_flux[1]/vol")))
    if not {*columns} <= names or not formula:
        return [], 1.0
    divisor = str(script.variables.get(formula[1], formula[1] or 1))
    return columns, volume_A3 if divisor == "vol" else number(divisor)


def _velocities(table: ThermoTable) -> list[list[str]]:
    """Columns with the velocity of the centre of mass of a group along x, y and z."""
    groups: dict[str, dict[str, str]] = {}
    for name in table.names:
        if match := _VELOCITY.fullmatch(str(table.script.variables.get(name, ""))):
            groups.setdefault(match[1], {})[match[2]] = name
    return [[group[axis] for axis in "xyz"] for group in groups.values() if len(group) == 3]


def _n_kinds(script: Script) -> int:
    """Number of kinds of atoms that pair_coeff names; 1 if bonds join them into molecules."""
    if script.others:
        return 1
    types, elements = set[str](), set[str]()
    for first, second, *others in script.pair[1:]:
        types |= {word for word in (first, second) if "*" not in word}
        elements |= {word for word in others if re.fullmatch("[A-Z][a-z]?", word)}
    return max(1, len(types), len(elements))


def _of_one_state(samples: list[_Sample]) -> list[_Sample]:
    """The last run of every log, and the earlier ones that are like it."""
    last = {sample.table.path: sample for sample in samples}
    for sample in last.values():
        if np.isnan(sample.step_fs):
            raise QuorumError(f"{sample.table.where}: rows are not equally spaced; print them so")
    if not _alike(list(last.values())):
        raise QuorumError(
            f"{samples[0].table.path}: the runs given differ in temperature, volume or the time "
            "between rows; give those of one state"
        )
    return [sample for sample in samples if _alike([sample, last[sample.table.path]])]


def _alike(samples: Sequence[_Sample]) -> bool:
    """True if runs are in the same state and have the same time between rows.

    At constant energy the mean temperature of a run differs from that of the thermostat before it
    by about T √(k/C), with a heat capacity C of more than 2 k per atom; so does the volume, by up
    to a hundredth, if the pressure was constant.
    """
    from scipy.special import chdtrc

    kelvins = np.array([sample.temperature_K.mean() for sample in samples])
    volumes, steps = np.array([(sample.volume_A3, sample.step_fs) for sample in samples]).T
    if np.ptp(volumes) > 0.03 * volumes.mean() or not np.ptp(steps) <= 1e-9 * steps.mean():
        return False
    n_atoms = samples[0].table.n_atoms or np.inf
    chi2 = 2 * n_atoms * float(((kelvins / kelvins.mean() - 1) ** 2).sum())
    return np.ptp(kelvins) <= 0.1 * kelvins.mean() or chdtrc(len(samples) - 1, chi2) > 1e-3


def _trend(values: Array) -> Array:
    """The straight line that fits a series best."""
    rows = np.arange(len(values))
    return np.asarray(np.polyval(np.polyfit(rows, values, 1), rows), dtype=float)


def _drift(sample: _Sample) -> str:
    """A warning if a run heats or cools by more than its temperature fluctuates; else empty."""
    trend_K = _trend(sample.temperature_K)
    limit_K = max(_MOST_DRIFT * trend_K.mean(), 2 * np.std(sample.temperature_K - trend_K))
    if not abs(trend_K[-1] - trend_K[0]) > limit_K:
        return ""
    return (
        f"{sample.table.path}: its temperature drifts from {trend_K[0]:.4g} to {trend_K[-1]:.4g} "
        "K; shorten the time step, or equilibrate longer"
    )


def _is_liquid(temperatures: Sequence[Array]) -> bool | None:
    """Tell a liquid (True) from a solid at constant energy; None if the runs are too short.

    The kinetic energy of a solid changes as fast as its atoms vibrate: its power spectrum has a gap
    at low frequencies, where less than a tenth is left. In a liquid it also follows the structure.
    """
    frequencies, powers = [], []
    for values in temperatures:
        frequencies.append(np.fft.rfftfreq(len(values))[1:])
        powers.append(np.abs(np.fft.rfft(values - _trend(values))[1:]) ** 2 / len(values))
    frequency, power = np.concatenate(frequencies), np.concatenate(powers)
    if not power.all() or not all(map(np.ptp, temperatures)):
        return None
    typical = frequency @ power / power.sum()
    low, middle, high = (
        power[(begin < frequency) & (frequency < end)]
        for begin, end in ((0, typical / 8), (typical / 2, 1.5 * typical), (0.45, 1))
    )
    # if rows are too far apart, aliasing puts vibrations at any frequency
    if len(low) < _FEWEST_ORDINATES or high.mean() > 0.6 * middle.mean():
        return None
    # means of the logarithm, which a drift of the temperature hardly changes
    return bool(np.log(low).mean() > np.log(middle).mean() + np.log(_GAP))


def _without_diffusion(currents: Sequence[Array], velocities: Sequence[Array]) -> list[Array]:
    """Subtract from heat fluxes the part that the diffusion of each kind of atom carries.

    It is found by least squares from means over long blocks, and so at frequency zero. What remains
    does not depend on the zeros of the atoms' energies: Bertossa et al., Phys. Rev. Lett. 122,
    255901 (2019), arXiv:1808.03341.
    """
    flux, velocity = _long_blocks(currents), _long_blocks(velocities)
    slopes = np.linalg.lstsq(velocity.reshape(-1, velocity.shape[2]), flux.ravel(), rcond=None)[0]
    return [x - v @ slopes for x, v in zip(currents, velocities, strict=True)]
