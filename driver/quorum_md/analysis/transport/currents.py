"""Take heat fluxes and shear stresses from the runs at constant energy in LAMMPS logs."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import permutations
from pathlib import PurePath

import numpy as np

from ...averages.currents import zero_frequency
from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...base.tables import PathLike
from ...errors import QuorumError, warn
from ...runs.departures import reason_of
from ...runs.lammps.fix_styles import Role
from ...runs.lammps.fixes import damps
from ...runs.lammps.log import ThermoTable, read_log, with_scripts
from ...runs.lammps.script import ACCELERATOR, Script, Words
from ...runs.relaxation import advice_in_steps
from ...units import EV_A3_BAR, LAMMPS_UNITS
from .heat_flux import formula_of, heat_flux

_FEWEST_ROWS = 100
_SAME_ROWS = 10  # two runs are one if the current is equal in as many rows that follow each other
_VELOCITY = re.compile(r"\(*vcm\((\w+),([xyz])\)+")  # formula of the velocity of a group


def runs_at_constant_energy(logs: Sequence[PathLike]) -> list[ThermoTable]:
    """The runs with `fix nve` alone, each with all commands since the start of LAMMPS.

    Raises `QuorumError` for a log without such a run of 100 rows.
    """
    runs: list[ThermoTable] = []
    for log in logs:
        before, commands, left_out = len(runs), list[Words](), list[tuple[str, str]]()
        for table in with_scripts([read_log(log)]):
            for words in table.commands:
                if words[0] in ("LAMMPS", "clear"):
                    commands.clear()
                commands.append(words)
            if table.command != "run" or len(table.values) < _FEWEST_ROWS:
                continue
            if cause := _disturbance(table.script):
                left_out.append((table.where, cause))
            elif table.damage:
                raise QuorumError(table.damage)
            else:
                runs.append(replace(table, commands=tuple(commands)))
                left_out.clear()  # those were the equilibration
        if len(runs) == before:
            cause = f" ({left_out[-1][1]})" if left_out else ""
            raise QuorumError(
                f"{log}: no 100 rows at constant energy{cause}; equilibrate, then run with fix nve "
                "alone"
            )
        for where, cause in left_out:
            warn(f"{where}: left out, as it is not at constant energy ({cause})")
        if runs[-1].script.units not in LAMMPS_UNITS:
            raise QuorumError(f"{log}: does not say units metal or real; give the whole log")
    return runs


def _disturbance(script: Script) -> str:
    """The reason why atoms do not move by Newton's equations alone; "" if they do."""
    for fix in script.fixes.values():
        if fix.is_thermostat or damps(fix) or fix.has_role(Role.NOT_CANONICAL | Role.MONTE_CARLO):
            return f"{fix.name} acts"
    if thermostats := [word for word in script.pair_style if word.startswith("dpd")]:
        return f"pair_style {thermostats[0]} is a thermostat"
    return "" if "nve" in {fix.style for fix in script.fixes.values()} else "there is no fix nve"


@dataclass(frozen=True, eq=False)
class Sample:
    """A run with the current that a coefficient needs."""

    table: ThermoTable
    step_fs: float  # time between rows; NaN if it varies
    volume_A3: float
    temperature_K: Array  # (n,)
    current: Array  # (n, 3) heat flux over √V in eV/(fs √Å), or shear stress times √V in eV/√Å³
    velocities: Array  # (n, 3, G) of the centres of mass of G groups of atoms, in any unit
    faults: tuple[Reason, ...] = ()  # of the way in which the current was computed
    note: str = ""

    def first(self, n_rows: int) -> "Sample":
        """This run up to a row."""
        return replace(
            self,
            temperature_K=self.temperature_K[:n_rows],
            current=self.current[:n_rows],
            velocities=self.velocities[:n_rows],
        )


def sample_of(
    table: ThermoTable, heat: bool, flux: str | None, timestep_fs: float | None
) -> Sample | None:
    """The heat flux or the shear stress of a run; None if it does not print it.

    Raises `QuorumError` without a time step, and as `heat_flux` does.
    """
    if not {"Temp", "Volume"} <= {*table.names}:
        return None
    script, volume_A3 = table.script, float(table.column("Volume").mean())
    source = heat_flux(table, flux, volume_A3) if heat else None
    if source:
        columns = source.columns
        unit = script.factors.energy_eV / script.factors.time_fs / volume_A3**0.5
        factors = unit * np.array(source.factors)
    else:
        columns = ("Pxy", "Pxz", "Pyz")
        factors = np.full(3, script.factors.pressure_bar / EV_A3_BAR * volume_A3**0.5)
        if heat or not {*columns} <= {*table.names}:
            return None
    if timestep_fs is None and script.timestep is None:
        raise QuorumError(f"{table.where}: does not say its time step; give --timestep")
    step_fs = timestep_fs or (script.timestep or 0.0) * script.factors.time_fs
    # LAMMPS prints the first and the last step, whatever thermo says
    stride = int(np.median(np.diff(table.steps)))
    rows = (table.steps - table.steps[len(table.steps) // 2]) % stride == 0
    even = rows[1:-1].all() and (np.diff(table.steps[rows]) == stride).all()
    groups = [np.column_stack([table.column(x)[rows] for x in xyz]) for xyz in _velocities(table)]
    return Sample(
        table,
        stride * step_fs if even else np.nan,
        volume_A3,
        table.column("Temp")[rows],
        factors * np.column_stack([table.column(name)[rows] for name in columns]),
        np.stack(groups, axis=-1) if groups else np.empty((int(rows.sum()), 3, 0)),
        source.faults if source else (),
        source.note if source else "",
    )


def _velocities(table: ThermoTable) -> list[list[str]]:
    """Columns with the velocity of the centre of mass of a group along x, y and z."""
    groups: dict[str, dict[str, str]] = {}
    for name in table.names:
        if (match := _VELOCITY.fullmatch(formula_of(name, table.script))) and match[1] != "all":
            groups.setdefault(match[1], {})[match[2]] = name
    return [[group[axis] for axis in "xyz"] for group in groups.values() if len(group) == 3]


# --- Runs of one state ----------------------------------------------------------------------------


def of_one_state(samples: Sequence[Sample]) -> list[Sample]:
    """The last run of every log, and the earlier ones that are like it.

    Raises `QuorumError` if the last runs differ, or if their rows are not equally spaced.
    """
    last = {sample.table.path: sample for sample in samples}
    first = next(iter(last.values()))
    for sample in last.values():
        if np.isnan(sample.step_fs):
            raise QuorumError(f"{sample.table.where}: rows are not equally spaced; print them so")
        if _differ_in_potential(sample, first):
            raise QuorumError(
                f"{sample.table.path}: has another potential than {first.table.path}; give the "
                "logs of one, and those of each member after --member"
            )
    if not _alike(list(last.values())):
        raise QuorumError(
            f"{samples[0].table.path}: the runs given differ in temperature, volume or the time "
            "between rows; give those of one state"
        )
    pairs = [(sample, last[sample.table.path]) for sample in samples]
    return [pair[0] for pair in pairs if _alike(pair) and not _differ_in_potential(*pair)]


def _differ_in_potential(first: Sample, second: Sample) -> bool:
    """True if two runs name different model files or, without any, different pair commands."""

    def commands(script: Script) -> set[tuple[str, ...]]:
        return {tuple(map(_plain, words)) for words in script.pair}

    ours, theirs = first.table.script, second.table.script
    if ours.models and theirs.models:
        return ours.models.keys() != theirs.models.keys()
    return bool(ours.pair and theirs.pair) and commands(ours) != commands(theirs)


def _plain(word: str) -> str:
    """A word of a command in one spelling: a number by its value, a file without its folder."""
    try:
        return f"{float(word):.6g}"
    except ValueError:
        return (
            PurePath(ACCELERATOR.sub("", word)).name if "." in word else ACCELERATOR.sub("", word)
        )


def _alike(samples: Sequence[Sample]) -> bool:
    """True if runs are in the same state and have the same time between rows.

    The volume differs by up to a hundredth, if the pressure was constant before the runs.
    """
    volumes, steps = np.array([(sample.volume_A3, sample.step_fs) for sample in samples]).T
    if np.ptp(volumes) > 0.03 * volumes.mean() or not np.ptp(steps) <= 1e-9 * steps.mean():
        return False
    kelvins = np.array([sample.temperature_K.mean() for sample in samples])
    return of_one_temperature(kelvins, samples[0].table.n_atoms)


def of_one_temperature(kelvins: Array, n_atoms: int | None) -> bool:
    """True if the mean temperatures of runs at constant energy may come from one thermostat.

    They differ from its temperature by about T √(k/C), with a heat capacity C of more than 2 k per
    atom.
    """
    from scipy.special import chdtrc

    if np.ptp(kelvins) <= 0.1 * kelvins.mean():
        return True
    chi2 = 2 * (n_atoms or np.inf) * float(((kelvins / kelvins.mean() - 1) ** 2).sum())
    return bool(chdtrc(len(kelvins) - 1, chi2) > 1e-3)


# --- Runs that repeat others ----------------------------------------------------------------------


def start_within(later: Sample, earlier: Sample) -> int | None:
    """The row of one run at which another begins, if they are the same trajectory; else None."""
    # a run may begin with a current of 0
    start = np.linalg.norm(later.current[1 : _SAME_ROWS + 1], axis=1)
    if not np.ptp(start):
        return None
    rows = np.arange(1, len(earlier.current) - _SAME_ROWS)
    for k, size in enumerate(start):
        there = earlier.current[rows + k]
        rows = rows[np.abs(np.einsum("nk,nk->n", there, there) - size**2) <= 1e-3 * size**2]
    return int(rows[0]) - 1 if len(rows) else None


def without_repeats(samples: Sequence[Sample]) -> tuple[list[Sample], list[str]]:
    """Runs in which no stretch of a trajectory stands twice, and notes on those that were cut.

    Copies of a log, jobs with one seed, and a restart from an earlier step all repeat rows.
    """
    kept, notes = dict(enumerate(samples)), []
    for k, other in permutations(range(len(samples)), 2):
        if k not in kept or other not in kept:
            continue
        row = start_within(kept[other], kept[k])
        if row is None:
            continue
        ours, theirs = kept[k].table.where, kept[other].table.where
        goes_further = row + len(kept[other].current) > len(kept[k].current)
        if goes_further and row >= _FEWEST_ROWS:
            notes.append(f"{ours}: its last rows are left out, as {theirs} repeats them")
            kept[k] = kept[k].first(row)
            continue
        if goes_further:
            ours, theirs = theirs, ours
        notes.append(
            f"{theirs}: left out, as it is the same run as {ours}; give each run once, and each "
            "job its own seed"
        )
        del kept[k if goes_further else other]
    return list(kept.values()), notes


# --------------------------------------------------------------------------------------------------
# Reasons against a transport coefficient, from the rows of its runs.

_TIMES_DOUBTFUL, _TIMES_INVALID = 50, 10  # fewest relaxation times
# Relative error. An error is in proportion to its value: a value that is far too small has a small
# one too, and the count of relaxation times, which follows from the value, is too large.
_MOST_ERROR = 1 / 3
_MOST_ALIASED = 0.2  # power at the highest frequencies over S(0); one relaxation is then 8 % off
_MOST_OFFSET = 6.0  # mean of a current, in standard errors
_MOST_DRIFT = 0.05  # of the temperature, from the start of a run to its end
_MOST_EXCHANGE = 0.5  # fluctuation of the total energy over that of the kinetic energy
_FEWEST_PERIODS = 150  # of vibration, in a run of a solid
_FEWEST_ORDINATES = 8  # points of a spectrum at low frequencies
_GAP = 0.4  # largest power of a solid's temperature at low frequencies, over that of its vibrations


def faults_of_runs(samples: Sequence[Sample]) -> list[Reason]:
    """Reasons that do not depend on the current, each for the first run that has it."""
    checks = _departure, _drift, _exchange
    found = [next(filter(None, map(check, samples)), None) for check in checks]
    return [fault for fault in found if fault]


def _departure(sample: Sample) -> Reason | None:
    """A fault if a run has left the data of its model."""
    reason = reason_of(sample.table.departures, sample.table.steps)
    return reason and reason.about(sample.table.path)


def _drift(sample: Sample) -> Reason | None:
    """A fault if a run heats or cools by more than its temperature fluctuates."""
    trend_K = _trend(sample.temperature_K)
    limit_K = max(_MOST_DRIFT * trend_K.mean(), 2 * np.std(sample.temperature_K - trend_K))
    if not abs(trend_K[-1] - trend_K[0]) > limit_K:
        return None
    return Reason(
        Kind.DRIFT,
        f"{sample.table.path}: its temperature drifts from {trend_K[0]:.4g} to {trend_K[-1]:.4g} K",
        "shorten the time step, or equilibrate longer",
    )


def _exchange(sample: Sample) -> Reason | None:
    """A fault if the total energy fluctuates, although the commands say that it is constant."""
    table = sample.table
    potential = next((name for name in ("PotEng", "E_pair") if name in table.names), None)
    if potential is None or "TotEng" not in table.names:
        return None
    total = table.column("TotEng")
    # changes within a hundredth of the run, to which a slow drift adds little
    lag = max(1, len(total) // 100)
    changes = [np.std(x[lag:] - x[:-lag]) for x in (total, total - table.column(potential))]
    if not changes[0] > _MOST_EXCHANGE * changes[1] > 0:
        return None
    return Reason(
        Kind.WRONG_ENSEMBLE,
        f"{table.path}: TotEng fluctuates {changes[0] / changes[1]:.2g} times as much as the "
        "kinetic energy",
        "remove fixes that heat or push atoms, or shorten the time step",
    )


def faults_of_currents(
    currents: Sequence[Array], level: float, error: float, times: float, step_fs: float, heat: bool
) -> Iterator[Reason]:
    """Reasons against S(0) of some runs.

    Args:
        currents: (n, 3) for each run.
        level, error, times: S(0), its error, and the relaxation times held; see `zero_frequency`.
        step_fs: time between rows.
        heat: the currents are heat fluxes, not shear stresses.
    """
    if (offset := _offset(currents)) > _MOST_OFFSET:  # it also looks like a slow relaxation
        remedy = "stop any drift of all atoms by `velocity all zero linear`, or run longer"
        remedy = remedy if heat else f"see that the system is a liquid, {remedy}"
        yield Reason(
            Kind.WRONG_CURRENT,
            f"the mean of its current is {offset:.0f} standard errors from 0",
            remedy,
            level="invalid",
        )
    elif times < _TIMES_DOUBTFUL:
        yield Reason(
            Kind.SHORT_RUN,
            f"the runs hold {int(times)} relaxation times, fewer than {_TIMES_DOUBTFUL}, so that "
            "it may be too small by more than its error",
            "run longer",
            level="invalid" if times < _TIMES_INVALID else "doubtful",
        )
    elif error > _MOST_ERROR * level:
        yield Reason(
            Kind.SHORT_RUN,
            "its error is more than a third of it, so that it may be too small by many standard "
            "errors",
            "run longer",
        )
    # aliasing: rare rows add about as much to S(0) as there is at the highest frequencies
    ends = [np.abs(np.fft.rfft(x, axis=0)[-1 - len(x) // 20 :]) ** 2 / len(x) for x in currents]
    if np.concatenate(ends).mean() > _MOST_ALIASED * level:
        yield Reason(
            Kind.RARE_FRAMES,
            "comes out too large, as the current changes faster than rows are printed (every "
            f"{step_fs:g} fs)",
            "print them more often",
        )


def _offset(currents: Sequence[Array]) -> float:
    """Largest mean of a component in a run, in standard errors. At equilibrium the mean is 0."""
    largest = 0.0
    for axis in range(3):
        along = [current[:, axis : axis + 1] for current in currents]
        if any(np.ptp(x) for x in along):
            level, _, _ = zero_frequency([x - x.mean() for x in along])
            largest = max(largest, *(len(x) * float(x.mean()) ** 2 / level for x in along))
    return float(np.sqrt(largest))


def _trend(values: Array) -> Array:
    """The straight line that fits a series best."""
    rows = np.arange(len(values))
    return np.asarray(np.polyval(np.polyfit(rows, values, 1), rows), dtype=float)


def _spectrum(temperatures: Sequence[Array]) -> tuple[Array, Array] | None:
    """Frequencies per row, and the power of the temperature there; None if it is constant."""
    frequencies, powers = [], []
    for values in temperatures:
        frequencies.append(np.fft.rfftfreq(len(values))[1:])
        powers.append(np.abs(np.fft.rfft(values - _trend(values))[1:]) ** 2 / len(values))
    power = np.concatenate(powers)
    varies = power.all() and power.mean() > (1e-9 * temperatures[0].mean()) ** 2  # beyond rounding
    return (np.concatenate(frequencies), power) if varies else None


def too_short_for_phonons(samples: Sequence[Sample]) -> Reason | None:
    """The reason against the conductivity of a solid whose phonons may outlive its longest run."""
    longest = max(samples, key=lambda sample: len(sample.temperature_K))
    if not (spectrum := _spectrum([longest.temperature_K])):
        return None
    # the kinetic energy oscillates twice in a period
    periods = np.average(spectrum[0], weights=spectrum[1]) * len(longest.temperature_K) / 2
    if periods >= _FEWEST_PERIODS:
        return None
    return Reason(
        Kind.SHORT_RUN,
        f"a run lasts only {periods:.0f} periods of vibration (limit {_FEWEST_PERIODS}), and the "
        "phonons of a solid may live longer",
        advice_in_steps(2 * np.ptp(longest.table.steps) * _FEWEST_PERIODS / periods),
    )


def is_liquid(temperatures: Sequence[Array]) -> bool | None:
    """Tell a liquid (True) from a solid at constant energy; None if the runs are too short.

    The kinetic energy of a solid changes as fast as its atoms vibrate: its power spectrum has a gap
    at low frequencies, where less than a tenth is left. In a liquid it also follows the structure.
    """
    if not (spectrum := _spectrum(temperatures)):
        return None
    frequency, power = spectrum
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
