"""Status, tables and figure of a replica exchange, and plans of temperature ladders."""

from __future__ import annotations

import io
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ..averages import ladders
from ..averages.ensemble import reference_energies
from ..averages.ladders import Exchange, Mixing
from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..base.files import read_json, write_atomically
from ..errors import QuorumError
from ..figures import BLUE, DARK, colors, legend, new_panels, plain, style
from ..figures.draw import series_color
from ..lammps.probe import read_warnings
from ..runs.ipi import load_run
from ..runs.ipi.outputs import read_properties
from ..runs.proposals import ACCEPTED, LEAST_ACCEPTANCE
from ..runs.read import Request, kind_of, read_runs
from ..runs.records import add_logged_facts
from ..runs.relaxation import LEAST_SWAPS
from ..units import EV_A3_BAR, EV_A3_GPA, thermal_energy_eV
from .records import (
    NAME,
    JournalHeader,
    JournalRows,
    list_first_departure,
    read_rows,
    reduced_matrix,
    state_run,
)
from .surrogate_plan import has_plan, load_plan

if TYPE_CHECKING:
    from matplotlib.figure import Figure


NAMES = ("ladder.dat", "states.dat")
# A kinetic temperature is reported if it is off by more than this fraction and this many
# standard errors. LAMMPS counts 3N − 3 momenta, but fix langevin moves 3N.
_OFF_RELATIVE, _OFF_SIGMA, _FEW_ROWS = 0.05, 5.0, 20
_SLOW = 0.2  # fraction of the possible round trips below which the ladder has a bottleneck
_ROWS = 1000  # rows worked on at a time


def count_exchanges(
    header: JournalHeader, rows: JournalRows, state: dict[str, Any] | None = None
) -> tuple[Exchange, Mixing]:
    """Count the exchanges of a run, by deciding them again from its journal.

    Args:
        state: content of a checkpoint, to decide only the attempts after it; None decides all.

    Returns:
        The counts of the exchanges between states, and the statistics of the replicas' round trips.
    """
    n = len(header.temperatures_K)
    exchange = Exchange(n, header.seed, header.scheme, header.per_attempt)
    mixing = Mixing(n)
    if state is None:
        mixing.add(exchange.permutation)
    else:
        exchange.restore(state["exchange"])
        mixing.restore(state["mixing"])
    for row in rows[exchange.number :]:
        exchange.decide(reduced_matrix(header, row))
        mixing.add(row["after"])
    return exchange, mixing


def probabilities(header: JournalHeader, rows: JournalRows) -> Array:
    """Compute the mean acceptance probability (S, S) of each pair of states; NaN if unknown."""
    beta = np.array([1.0 / thermal_energy_eV(kelvin) for kelvin in header.temperatures_K])
    pressures_eV_A3 = np.array([p or 0.0 for p in header.pressures_GPa]) / EV_A3_GPA
    total, count = np.zeros((2, len(beta), len(beta)))
    for part in (rows[start : start + _ROWS] for start in range(0, len(rows), _ROWS)):
        # energy of the configuration of state s (second axis) in state t (third axis)
        energies = part["crossed_eV"] if header.parameters else part["energy_eV"][:, :, None]
        u = beta * (energies + pressures_eV_A3 * part["volume_A3"][:, :, None])
        own = np.diagonal(u, axis1=1, axis2=2)
        log_ratio = own[:, :, None] + own[:, None, :] - (u + u.transpose(0, 2, 1))
        total += np.nansum(np.exp(np.minimum(0.0, log_ratio)), axis=0)
        count += (~np.isnan(log_ratio)).sum(axis=0)
    with np.errstate(invalid="ignore"):
        return np.asarray(total / count)


def status(folder: Path, attempts: int) -> str:
    """Describe the progress of a run: a table of its states, a conclusion, and the time left.

    Args:
        folder: output folder of the run.
        attempts: number of exchange attempts of the whole run.
    """
    if has_plan(folder) and not (folder / "journal.json").exists():
        plan = load_plan(folder)
        return (
            f"no attempt yet, of {attempts}; the surrogate is learning, and has had "
            f"{plan.n_fitted} fits and {plan.n_calls} evaluations of the potential\n"
        )
    header, rows = read_rows(folder)
    exchange, mixing = _counted(folder, header, rows)
    if not len(rows):
        return f"no attempt yet, of {attempts}\n{conclusion(folder, header, exchange, mixing)}\n"
    means = _means(header, rows)
    shares = ladders.acceptance(exchange.proposed, exchange.probability)
    lines = ["state       T/K   kinetic T/K             energy/eV   exchanges with the next"]
    for s, (kelvin, (kinetic, energy, _)) in enumerate(
        zip(header.temperatures_K, means, strict=True)
    ):
        share = f"{100 * shares[s]:.0f} %" if s < len(shares) and np.isfinite(shares[s]) else "–"
        energy_eV = f"{energy[0]:.3f}" + (f" ± {energy[1]:.3f}" if energy[1] else "")
        lines.append(f"{s:5d} {kelvin:9.1f} {kinetic[0]:13.1f} {energy_eV:>21} {share:>25}")
    lines += [
        f"\nMeans are over the second half of the run. {folder / NAMES[0]} has more numbers.",
        *_describe_driver(header, rows),
        *_describe_proposals(header, rows),
        *read_warnings([folder]),
        *_describe_wrong_temperatures(header, rows, means),
        conclusion(folder, header, exchange, mixing),
        *_describe_frozen_order(folder, header, rows),
        *list_first_departure(folder, header),
        _time_left(folder, len(rows), attempts),
    ]
    return "\n".join([*lines, ""])


def write_summary(folder: Path, attempts: int) -> None:
    """Write tables of the ladder, of the means of all states, and of the rows of each state.

    Args:
        folder: output folder of the run, which has the journal and receives the tables.
        attempts: number of exchange attempts of the whole run.
    """
    header, rows = read_rows(folder)
    states = header.temperatures_K, header.pressures_GPa
    table = ladders.statistics_table(*_counted(folder, header, rows), *states)
    texts = {NAMES[0]: table, NAMES[1]: _sampled(header, rows, attempts)}
    numbers = [rows["attempt"], rows["step"]]
    head = "attempt step, and after it the replica in each state"
    texts["tables/replicas.dat"] = _text(head, "%d", *numbers, rows["after"])
    names = ("replicas", "energy_eV", "volume_A3", "kinetic_K", "columns")
    form = "%8d %10d %4d" + " %.15g" * (3 + len(header.columns))
    titles = " ".join(["attempt step replica energy_eV volume_A3 kinetic_K", *header.columns])
    for s, (kelvin, pressure) in enumerate(zip(*states, strict=True)):
        where = "constant volume" if pressure is None else f"{pressure:g} GPa"
        head = f"state {s}: {kelvin:g} K, {where}; before each attempt\n{titles}"
        columns = [rows[name][:, s] for name in names]
        texts[f"tables/state-{s:03d}.dat"] = _text(head, form, *numbers, *columns)
    (folder / "tables").mkdir(exist_ok=True)
    for name, text in texts.items():
        write_atomically(folder / name, text)


def _text(head: str, form: str, *columns: Array) -> str:
    """Format *columns* as a table, with the comment *head* and the %-format *form* of a row."""
    text = io.StringIO()
    np.savetxt(text, np.column_stack(columns), form, header=head)
    return text.getvalue()


def _counted(folder: Path, header: JournalHeader, rows: JournalRows) -> tuple[Exchange, Mixing]:
    """Count the exchanges of a run, starting from its newest checkpoint if that is usable."""
    for path in sorted(folder.glob("checkpoints/[0-9]*/manifest.json"))[-1:]:
        # without a usable checkpoint (damaged, removed, or newer than the rows), count all rows
        with suppress(QuorumError, KeyError, TypeError):
            state = read_json(path, "")
            if state["exchange"]["number"] <= len(rows):
                return count_exchanges(header, rows, state)
    return count_exchanges(header, rows)


def conclusion(folder: Path, header: JournalHeader, exchange: Exchange, mixing: Mixing) -> str:
    """Say in a sentence whether the ladder mixes well, and what to change if it does not.

    Args:
        exchange, mixing: the counts from `count_exchanges`.
    """
    acceptance = ladders.acceptance(exchange.proposed, exchange.probability)
    if exchange.n == 1:
        return "One state makes no exchanges."
    if np.isnan(acceptance).any():
        return "Not all neighbours have tried an exchange yet."
    worst = int(acceptance.argmin())
    trips = int(mixing.round_trips.sum())
    least = f"{100 * acceptance[worst]:.0f} %"
    if acceptance[worst] < ladders.RARE:
        return (
            f"The ladder hardly mixes: only {100 * acceptance[worst]:.2g} % of the exchanges "
            f"between states {worst} and {worst + 1} are accepted. Take more states: "
            f"quorum remd --plan {folder / NAMES[0]}"
        )
    too_early = f"{least} or more are accepted; it is too early to say whether replicas mix."
    if header.scheme == "neighbors":  # the possible number of round trips is known
        per_trip = ladders.round_trip_attempts(acceptance)
        expected = exchange.number * exchange.n * header.per_attempt / per_trip
        if expected < 2 * exchange.n and trips < 2 * exchange.n:
            return too_early
        if trips < _SLOW * expected:
            gap = int(np.abs(np.diff(mixing.fraction_from_top)).argmax())
            return (
                f"Replicas made {trips} round trips where {expected:.0f} were possible: something, "
                f"such as a phase transition, holds them back between states {gap} and {gap + 1}. "
                "Take more states there, or run longer."
            )
    elif trips < 2 * exchange.n:
        return f"{too_early} They made {trips} round trips; run until they have {2 * exchange.n}."
    return f"The ladder works: {least} or more are accepted; replicas made {trips} round trips."


def _describe_frozen_order(folder: Path, header: JournalHeader, rows: JournalRows) -> list[str]:
    """Return a sentence if an element was hardly swapped, which round trips do not show.

    The coldest state is judged. The list is empty if it has no swap moves, or has swapped enough.
    """
    states = [state_run(folder / NAME, header, rows, s) for s in range(len(header.temperatures_K))]
    coldest = min(add_logged_facts(states, folder), key=lambda run: run.temperature_K)
    if not coldest.swaps:
        return []
    per_atom, element = coldest.swaps.turnover(coldest.steps, coldest.replicas)
    if per_atom >= LEAST_SWAPS:
        return []
    return [
        f"The chemical order is not sampled yet: an atom of {element} was swapped {per_atom:.2g} "
        f"times along a typical replica (limit {LEAST_SWAPS:g}). Run longer, or add hotter states."
    ]


def _time_left(folder: Path, n: int, attempts: int) -> str:
    """Say that *n* of *attempts* are done, and estimate the time left from the files' dates."""
    if n >= attempts:
        return f"All {attempts} attempts are done."
    text = f"{n} of {attempts} attempts are done"
    last_s = (folder / "journal.bin").stat().st_mtime
    manifests = folder.glob("checkpoints/[0-9]*/manifest.json")
    points = sorted((int(path.parent.name), path.stat().st_mtime) for path in manifests)
    # the journal is begun after the first checkpoint, and after the learning of a surrogate
    points = [(k, t if k else (folder / "journal.json").stat().st_mtime) for k, t in points]
    # time of an attempt since the last checkpoint; files in a copy of the folder have other times
    each_s = [(last_s - t) / (n - k) for k, t in points if k < n and t < last_s][-1:]
    if not each_s:
        return f"{text}."
    quiet_s = time.time() - last_s
    if quiet_s > max(60.0, 5 * each_s[0]):
        return (
            f"{text}, the last one {_duration(quiet_s)} ago; continue with --resume if it stopped."
        )
    return f"{text}; the others take about {_duration((attempts - n) * each_s[0])}."


def _duration(seconds: float) -> str:
    """Format a time in minutes or, from 90 minutes on, in hours."""
    return f"{seconds / 60:.0f} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"


def _sampled(header: JournalHeader, rows: JournalRows, attempts: int) -> str:
    """Format the text of states.dat: each state's mean kinetic temperature, energy and volume.

    The means are over the second half of the *rows*, and have standard errors. *attempts* is the
    planned number of exchange attempts, for the heading. numpy.loadtxt reads the text.
    """
    begin = f"# {len(rows)} attempts of {attempts}, {header.steps} steps before each; "
    lines = [f"{begin}means over the second half"]
    if not len(rows):
        return f"{lines[0]}\n# no attempt yet\n"
    lines.append("# state temperature_K kinetic_K error energy_eV error volume_A3 error")
    means = _means(header, rows)
    for s, (kinetic, energy, volume) in enumerate(means):
        lines.append(
            f"{s:4d} {header.temperatures_K[s]:9.2f} {kinetic[0]:9.2f} {kinetic[1]:7.2f} "
            f"{energy[0]:15.6f} {energy[1]:9.2g} {volume[0]:12.4f} {volume[1]:9.2g}"
        )
    notes = [f"# {note}" for note in _describe_wrong_temperatures(header, rows, means)]
    return "\n".join([*lines, *notes]) + "\n"


def _means(header: JournalHeader, rows: JournalRows) -> list[list[tuple[float, float]]]:
    """Average each state's kinetic temperature, energy and volume over the run's second half.

    Each quantity is a pair of its mean and its standard error.
    """
    half = rows[len(rows) // 2 :]
    names = ("kinetic_K", "energy_eV", "volume_A3")
    return [[_mean(half[name][:, s]) for name in names] for s in range(len(header.temperatures_K))]


def _describe_driver(header: JournalHeader, rows: JournalRows) -> list[str]:
    """Return a remark if the energy that drove a run is not the mean of its members.

    The last row decides. The list is empty if they agree, or if there is no committee.
    """
    last = rows[-1]
    if not header.n_members or np.allclose(last["members_eV"].mean(axis=1), last["energy_eV"]):
        return []
    return ["They are those of the driving potential; `quorum reweight` gives the committee's."]


def _describe_proposals(header: JournalHeader, rows: JournalRows) -> list[str]:
    """Return a sentence on the acceptance of a surrogate's proposals; [] without a surrogate."""
    if ACCEPTED not in header.columns:
        return []
    shares = rows["columns"][-1, :, header.columns.index(ACCEPTED)] / len(rows)
    span = " to ".join(dict.fromkeys(f"{100 * x:.0f}" for x in (shares.min(), shares.max())))
    return [
        f"The potential accepted {span} % of the surrogate's stretches of {header.steps} steps "
        f"({100 * LEAST_ACCEPTANCE:.0f} % are needed)."
    ]


def _describe_wrong_temperatures(
    header: JournalHeader, rows: JournalRows, means: list[list[tuple[float, float]]]
) -> list[str]:
    """Return a sentence for each state whose kinetic temperature misses its target.

    *means* is the result of `_means`. A deviation counts if it exceeds both 5 % and five standard
    errors, and the second half of the run has at least 20 rows.
    """
    notes = []
    for s, kelvin in enumerate(header.temperatures_K):
        kinetic_K, noise_K = means[s][0]
        is_off = abs(kinetic_K - kelvin) > max(_OFF_RELATIVE * kelvin, _OFF_SIGMA * noise_K)
        if len(rows) - len(rows) // 2 >= _FEW_ROWS and kinetic_K > 0 and is_off:
            notes.append(
                f"state {s}: momenta have {kinetic_K:.1f} K, expected {kelvin:g} K: look at the "
                "thermostat, or run longer"
            )
    return notes


def _mean(values: Array) -> tuple[float, float]:
    """Return the mean and its standard error, which is 0 for a short or constant series."""
    constant = len(values) < 4 or not np.ptp(values)
    return float(values.mean()), 0.0 if constant else float(np.sqrt(variance_of_mean(values)))


# --- Plan of a ladder (`quorum remd --plan`) ------------------------------------------------------
# A plan needs the heat capacity of the potential energy, from its fluctuations in short runs, or
# the measured acceptance of another ladder.

Ladder = Callable[..., ladders.Plan]  # makes a plan from `n` replicas, or from an `acceptance`
HeatCapacity = tuple[float, float, float]  # temperature in K, value in units of k, and its error


def heat_capacities(
    path: str, temperature_K: float | None = None, pressure_GPa: float | None = None
) -> list[HeatCapacity]:
    """Compute heat capacities from the fluctuations of the potential energy of a file's runs.

    If the volume changes, they are those of the potential energy plus P V.

    Args:
        path: i-PI properties, a LAMMPS log, or a record.
        temperature_K, pressure_GPa: state of the runs, if the file does not have it.

    Raises:
        QuorumError: the file has no potential energy, the temperature is not known, or the volume
            changes at an unknown pressure.
    """
    if kind_of(path) == "i-PI":
        table = read_properties(path)
        column = None if table.has("ensemble_temperature") else table.get("temperature")
        if temperature_K is None and column is not None and column.unit == "kelvin":
            temperature_K = float(column.values.mean())
        runs = [load_run(path, None, temperature_K=temperature_K)]
    else:
        runs = read_runs(Request((path,), temperature_K=temperature_K))
    capacities = []
    for run in runs:
        run = replace(
            run,
            energies_eV=reference_energies(run.energies_eV, run.reference)[:, None],
            reference="mean",
            # without a column of the volume, it counts as constant
            constant_volume=run.constant_volume is not False,
            roles=replace(run.roles, where_pressure="give --pressure"),
        )
        if pressure_GPa is not None:
            run = replace(run, pressure_bar=pressure_GPa * EV_A3_BAR / EV_A3_GPA)
        result = run.reweight("heat_capacity")
        error = float(result.statistical_error)
        capacities.append((run.temperature_K, float(result.mean), error))
    return capacities


def ladder_of_statistics(path: str) -> Ladder | None:
    """Make a planner of ladders from the acceptance rates in a table of `statistics_table`.

    Returns None for any other file, and raises `QuorumError` if some neighbours never exchanged.
    """
    with suppress(OSError), open(path, "rb") as file:  # the reader of runs reports missing files
        if file.readline().startswith(b"# replica exchange of "):
            table = np.loadtxt(path, ndmin=2)
            kelvin, shares = table[:, 1], table[:-1, 6]
            if not (np.isfinite(shares) & (shares > 0)).all():
                raise QuorumError(f"{path}: some neighbours were never exchanged; run longer")
            return partial(ladders.plan_from_acceptance, kelvin, shares)
    return None


def ladder_of_heat_capacity(
    low_K: float, high_K: float, capacities: Sequence[HeatCapacity]
) -> Ladder:
    """Make a planner of ladders from *low_K* to *high_K*, given one heat capacity or several.

    Args:
        capacities: temperature in K, heat capacity in units of k, and its error, as from
            `heat_capacities`. They are interpolated in ln T.
    """
    kelvin, C = np.array(sorted(capacity[:2] for capacity in capacities)).T
    return partial(ladders.plan, low_K, high_K, lambda T: np.interp(np.log(T), np.log(kelvin), C))


def report(ladder: Ladder, n: int | None, acceptance: float) -> str:
    """Format a table of ladders for several acceptance rates, and the temperatures to copy.

    Args:
        ladder: the planner.
        n: number of replicas of the ladder to copy; None chooses it by *acceptance*.
        acceptance: target fraction of accepted exchanges between neighbours.
    """
    lines = [
        "# acceptance: mean of neighbours; attempts: of one replica for a round trip, at least; "
        "per_trip: attempts per round trip of any of them",
        f"#{'acceptance':>11} {'replicas':>9} {'attempts':>9} {'per_trip':>9}",
    ]
    choices = (ladder(acceptance=target) for target in (0.2, 0.3, 0.4, 0.5, 0.6))
    for n_choice, choice in {choice.n: choice for choice in choices}.items():
        trip = choice.round_trip_attempts
        lines.append(
            f"{choice.acceptance[0]:12.2f} {n_choice:9d} {trip:9.0f} {trip / n_choice:9.1f}"
        )
    best = ladder(n=n, acceptance=acceptance)
    kelvin = ", ".join(f"{t:.1f}" for t in best.temperatures_K)
    lines += [
        f"# {best.n} replicas, acceptance {best.acceptance[0]:.2f}, a round trip of one in "
        f"{best.round_trip_attempts:.0f} attempts or more:",
        f"temperatures_K = [{kelvin}]\n",
    ]
    return "\n".join(lines)


# --- Figure ---------------------------------------------------------------------------------------

_MOST_POINTS = 2000  # most points of a path
_TRIPS, _FEW = 5, 100  # number of round trips that are shown, and least number of attempts
_MOST_NUMBERS = 8  # most states for which the matrix has numbers in it
_MOST_TICKS = 6  # most temperatures along the matrix
_MOST_DIGITS = 24  # of these temperatures; more are turned upright
_ENERGY = r"$E_\mathrm{pot}$ / eV"


def figure(header: JournalHeader, rows: JournalRows, *, title: str = "") -> Figure:
    """Draw a replica exchange from the header and the rows of its journal, at least one row."""
    from matplotlib.ticker import MaxNLocator

    n = len(header.temperatures_K)
    kelvin = np.array(header.temperatures_K)
    mixing = Mixing(n)
    for permutation in (rows["replicas"][0], *rows["after"]):
        mixing.add(permutation)
    half = rows["energy_eV"][len(rows) // 2 :]
    places = np.arange(n)
    few = n <= _MOST_NUMBERS
    names = [f"{temperature:.4g}" for temperature in kelvin]
    with style():
        fig, panels = new_panels(6)
        energies, means, matrix, paths, top, round_trips = panels

        energies.hist(
            half,
            min(80, max(10, len(rows) // 5)),
            density=True,
            histtype="step",
            color=colors(n),
            label=[f"{name} K" if few else "" for name in names],
        )
        energies.set(xlabel=_ENERGY, ylabel="probability / eV⁻¹")
        means.errorbar(kelvin, half.mean(axis=0), half.std(axis=0), fmt="o-", color=DARK)
        means.set(xlabel="$T$ / K", ylabel=f"{_ENERGY}, mean ± σ")

        chances = probabilities(header, rows)
        shown = np.where(np.eye(n, dtype=bool), np.nan, chances)
        image = matrix.imshow(shown, cmap="Blues", vmin=0, vmax=1, origin="lower", aspect="auto")
        if not few:  # there is no room for numbers in the cells
            fig.colorbar(image, ax=matrix)
        tick_stride = -(-n // _MOST_TICKS)  # rounded up
        if not few or sum(map(len, names[::tick_stride])) > _MOST_DIGITS:
            matrix.tick_params(axis="x", rotation=90)
        for (s, t), value in np.ndenumerate(chances) if few else ():
            if s != t:
                ink = "white" if value > 0.6 else DARK
                matrix.text(t, s, f"{value:.2f}", ha="center", va="center", size=6, color=ink)
        matrix.set(xlabel="$T$ / K", ylabel="$T$ / K", title="probability of an exchange")
        for ticks in (matrix.set_xticks, matrix.set_yticks):
            ticks(places[::tick_stride], names[::tick_stride])

        # only the last round trips: more would fill the panel with colour
        trips = mixing.round_trips
        one_trip = len(rows) * n / max(int(trips.sum()), 1)
        last = rows[-max(_FEW, int(_TRIPS * one_trip)) :]
        last = last[:: -(-len(last) // _MOST_POINTS)]
        states = np.argsort(last["after"], axis=1)  # state of each replica
        for replica, shade in ((0, BLUE), (n - 1, series_color(1))):
            path, label = kelvin[states[:, replica]], f"replica {replica}"
            paths.plot(last["attempt"], path, color=shade, ds="steps-post", label=label)
        paths.set(xlabel="attempt", ylabel="$T$ / K")

        top.plot(kelvin, places / max(n - 1, 1), color=DARK, lw=0.8, ls=":", label="ideal mixing")
        top.plot(kelvin, mixing.fraction_from_top, "o-", color=BLUE)
        top.set(xlabel="$T$ / K", ylabel="fraction from the top", ylim=(-0.05, 1.05))

        round_trips.bar(places, trips, color=BLUE, width=0.7)
        round_trips.set(
            xlabel="replica", ylabel="round trips", ylim=(0, max(1, 1.05 * trips.max()))
        )
        energies.xaxis.set_major_locator(MaxNLocator(3))
        for axis in (round_trips.xaxis, round_trips.yaxis, paths.xaxis):
            axis.set_major_locator(MaxNLocator(4, integer=True))
        legend(fig, panels)
        if title:
            fig.legends[0].set_title(plain(title))
    return fig
