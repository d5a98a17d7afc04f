"""The checks of the ensemble that a run sampled. Each exists once, and serves all programs.

They read only a `Run` and its `Sampling`, and prefer what the data show to what the input states.
"""

import math
from collections.abc import Collection, Iterator
from dataclasses import replace

import numpy as np

from ..averages import ensemble
from ..averages.canonical import barostat_doubt, covariance_ratio, thermostat_doubt
from ..averages.timeseries import variance_of_mean
from ..base.reasons import Kind, Reason, kind_of
from ..base.rounding import judge_rounding, measure_rounding_eV
from ..base.tables import Column, fluctuates
from ..errors import warn
from ..units import EV_A3_BAR, ipi_unit, thermal_energy_eV
from .conditions import Trait
from .proposals import judge_proposals
from .run import Run, volumes_A3
from .sampling import THERMOSTAT, UNSORTED, find_edges, find_fixed_edges
from .support import Unsupported
from .thermostat import KINETIC_COLUMNS

_FEWEST_ROWS = 20  # for any check by the data
_UNKNOWN = 1.0, np.inf  # a ratio and its error, where columns for it are missing
# Relative deviations of the kinetic temperature. A long time step explains the larger one, but
# without a thermostat in the files a wrong --temperature is the likelier cause.
_NOTED = 0.03
_DOUBTED_IF_GIVEN = 0.05
_DOUBTED_IF_STATED = 0.2
_DOUBTED_IF_HEATED = 0.01  # an excess that the run's own moves may have caused
# A canonical total energy varies by at least ⟨K⟩kT. No noise explains so small a part of that.
_CONSTANT_ENERGY = 0.01
_SAME_SETTING = 1e-5  # relative difference of two lengths or pressures, from the digits printed
# runs whose kinetic energy is meant to deviate, or deviates for a cause that has its own reason
_NOT_THERMAL = {Trait.MODE_TEMPERATURES, Trait.FROZEN_CENTROIDS, Trait.INTEGRATED_TWICE}


def check_ensemble(run: Run) -> Run:
    """Return the run with a doubt for each sign that it did not sample the stated ensemble."""
    if len(run.steps) >= _FEWEST_ROWS and not _NOT_THERMAL & run.traits:
        run = _check_thermostat_and_barostat(run)
    by_data = _check_rounding(run), judge_proposals(run)
    doubts = (*run.doubts, *_check_settings(run), *filter(None, by_data))
    known = {*map(kind_of, doubts)}  # the checks before an exchange word these themselves
    doubts += tuple(
        x for x in (_compare_cells(run), _compare_stresses(run)) if x and x.kind not in known
    )
    return replace(run, doubts=tuple(dict.fromkeys(doubts)))


def vouch_for_settings(runs: list[Run], names: Collection[str]) -> list[Run]:
    """Drop the doubts about the unsupported settings that the user declares harmless.

    Args:
        names: The values of --harmless. A name that no run has gives a warning.
    """
    if not names:
        return runs
    found = [x for run in runs for x in run.sampling.unsupported]
    if any(run.sampling.replica_files for run in runs):
        found.append(Unsupported(UNSORTED, ""))
    if not all(run.sampling.states_thermostat for run in runs):
        found.append(Unsupported(THERMOSTAT, ""))
    for name in names:
        if not any(x.is_among([name]) for x in found):
            expected = " or ".join(dict.fromkeys(x.name for x in found)) or "none for this run"
            warn(f"--harmless: got {name}, expected {expected}; correct it, or leave it out")
    return [_vouch(run, names) for run in runs]


def _vouch(run: Run, names: Collection[str]) -> Run:
    """Return the run with its doubts on the settings in `names` (--harmless) turned into notes."""
    sampling = replace(run.sampling, harmless=(*run.sampling.harmless, *names))
    dropped = {*run.sampling.list_reasons()} - {*sampling.list_reasons()}
    vouched = [x for x in sampling.unsupported if x.make_reason() in dropped]
    return replace(
        run,
        doubts=tuple(x for x in run.doubts if x not in dropped),
        notes=(*run.notes, *(f"{x.fact}; --harmless vouches for it" for x in vouched)),
        sampling=sampling,
    )


def _check_settings(run: Run) -> Iterator[Reason]:
    """Yield the reasons against a run that follow from its settings, without a test of its data.

    These are unsupported settings, a replay of frames, and Monte Carlo moves that came between the
    energies of a row and its atoms.
    """
    sampling = run.sampling
    yield from sampling.list_reasons()
    if sampling.is_replay:
        yield Reason(
            Kind.OTHER_POTENTIAL,
            "the run is a replay, whose frames another potential or temperature may have made",
            "give --driven-by mean, a member or a column if that drove them at this temperature",
        )
    if sampling.moves_after_energies and run.energies_eV.shape[1] > 1:
        yield Reason(
            Kind.NO_REWEIGHTING,
            f"each row has the members from before the moves of {sampling.moves_after_energies}, "
            "but the atoms from after them, which makes model errors too small",
            "use `quorum score` on the dump, or run with the present pair_style quorum",
        )


def _check_rounding(run: Run) -> Reason | None:
    """Return a reason if energies in single precision were too coarse for swaps or exchanges.

    That reason makes all averages invalid. A run without such moves gives None.
    """
    if not (Trait.SWAPS in run.traits or run.exchange) or not len(run.steps):
        return None
    sample_eV = run.energies_eV[:_FEWEST_ROWS, :1]
    return judge_rounding(min(map(measure_rounding_eV, sample_eV)), run.kT_eV)


def _compare_cells(run: Run) -> Reason | None:
    """Return a reason if replicas differ in a property of the cell that no step changes, or None.

    Exchanges then mix different systems, which makes all averages invalid.
    """
    constants = {**run.sampling.cell_constants}
    columns = {f"the edge {edge} of the cell": x for edge, x in find_edges(run.table).items()}
    if volume := run.table.get(run.roles.volume):
        columns["the volume"] = volume
    replicas = run.replicas
    numbers, first_rows, places = np.unique(replicas, return_index=True, return_inverse=True)
    if len(replicas) >= _FEWEST_ROWS + len(numbers):
        for name, column in columns.items():
            of_replicas = column.values[first_rows]
            if np.allclose(column.values, of_replicas[places], rtol=1e-9, atol=0):
                constants.setdefault(name, of_replicas.tolist())
    for name, values in constants.items():
        least, most = min(values), max(values)
        if not math.isclose(least, most, rel_tol=_SAME_SETTING, abs_tol=10 * _SAME_SETTING):
            fact = (
                f"the replicas differ in {name} ({least:.7g} to {most:.7g}), which no step "
                "changes, so that exchanges mix different systems"
            )
            advice = "start all states anew from one cell, or let the barostat change this"
            return Reason(Kind.UNEQUAL_REPLICAS, fact, advice, "invalid")
    return None


def _compare_stresses(run: Run) -> Reason | None:
    """Return a reason if a barostat keeps another stress than the exchanges assume, or None.

    Exchanges pass that error on to all states, which makes all averages invalid.
    """
    for place, (kept_bar, expected_bar) in run.sampling.stresses_bar.items():
        if not math.isclose(kept_bar, expected_bar, rel_tol=_SAME_SETTING, abs_tol=_SAME_SETTING):
            fact = (
                f"the barostat keeps {kept_bar:g} bar {place}, but exchanges assume "
                f"{expected_bar:g} bar"
            )
            return Reason(Kind.WRONG_ENSEMBLE, fact, "run such states one by one", "invalid")
    return None


def _check_thermostat_and_barostat(run: Run) -> Run:
    """Return the run with doubts if its fluctuations or temperature contradict its ensemble."""
    doubts: list[Reason | None] = [*run.doubts]
    if all(x.kind != Kind.WRONG_ENSEMBLE for x in run.doubts):  # such a doubt names the cause
        doubts.append(barostat_doubt(*work_ratio(run)))
    heat = heat_ratio(run)
    doubts.append(thermostat_doubt(*heat))
    run = replace(run, doubts=tuple(filter(None, doubts)))
    column = run.table.get(run.roles.temperature)
    if run.sampling.has_momenta and column and column.unit == "kelvin" and column.values.ndim == 1:
        return _check_temperature(run, column, *heat)
    return run


def _check_temperature(run: Run, column: Column, ratio: float, uncertainty: float) -> Run:
    """Compare the mean kinetic temperature with the stated one, to find a wrong unit or run.

    Args:
        column: The kinetic temperature in K.
        ratio: The result of `heat_ratio`, whose standard error is `uncertainty`. A ratio near 1
            confirms the stated temperature, even if the mean differs.

    Returns:
        The run, with a note for a small deviation, or with a doubt for a large one, which also
        gives a warning. Heating by swap moves gives a doubt of its own.
    """
    mean_K = column.values.mean()
    error_K = np.sqrt(float(variance_of_mean(column.values)))
    # held atoms lower the column, unless they have kept their initial velocities
    expected_K = run.temperature_K * np.clip(mean_K / run.temperature_K, run.moving_part, 1)
    deviation = abs(mean_K - expected_K) / run.temperature_K
    # a temperature may leave out the centre of mass although the thermostat moves it
    most_K = run.temperature_K * (1 + _DOUBTED_IF_HEATED + 1 / max((run.n_atoms or 1) - 1, 1))
    if (moves := run.sampling.heating_moves) and mean_K - 3 * error_K > most_K:
        fact = (
            f"{moves} changes masses, but not velocities, which heats the atoms from "
            f"{run.temperature_K:g} to {mean_K:.0f} K"
        )
        doubt = Reason(Kind.WRONG_ENSEMBLE, fact, "run without `ke no`")
        return replace(run, doubts=(doubt, *run.doubts))
    allowed = max(_NOTED, 5 * error_K / run.temperature_K)
    if deviation <= allowed or abs(ratio - 1) + 2 * uncertainty < deviation:
        return run  # fixed atoms lower the mean, but the fluctuations show the right T
    fact = (
        f"{run.table.path}: the column {column.name} averages to {mean_K:.0f} ± {error_K:.0f} K, "
        f"but {run.temperature_K:g} K is used for the averages"
    )
    reason = Reason(Kind.WRONG_ENSEMBLE, fact, "give that of the run")
    if deviation <= (_DOUBTED_IF_STATED if run.sampling.states_temperature else _DOUBTED_IF_GIVEN):
        return run.with_note(str(reason))
    warn(reason)
    # the wrong temperature explains the other doubts on the ensemble
    others = [x for x in run.doubts if x.kind != Kind.WRONG_ENSEMBLE]
    return replace(run, doubts=(reason, *others))


def heat_ratio(run: Run) -> tuple[float, float]:
    """Test the thermostat by cov(K, K + U)/(⟨K⟩ kT), with the kinetic energy K.

    Returns:
        The ratio, which is 1 in a canonical ensemble, and its standard error. The error is infinite
        if the run does not allow the test.
    """
    if Trait.NO_ENERGY in run.traits or not run.sampling.has_momenta:
        return _UNKNOWN
    for name in (*KINETIC_COLUMNS, run.roles.temperature):
        column = run.table.get(name)
        if not column or column.values.ndim > 1 or not fluctuates(column) or run.n_beads > 1:
            continue
        unit_eV = run.unit_eV(column)
        added_eV = 0.0
        if name == run.roles.temperature:
            unit_eV = thermal_energy_eV(1.5 * (run.n_atoms or 0))
            added_eV = run.n_held * run.kT_eV / 2
        if unit_eV and (kinetic_eV := unit_eV * column.values - added_eV).mean() > 0:
            total_eV = kinetic_eV + ensemble.reference_energies(run.energies_eV, run.reference)
            expected_eV2 = float(kinetic_eV.mean()) * run.kT_eV
            ratio, error = covariance_ratio(total_eV, kinetic_eV, expected_eV2)
            return ratio, 0.0 if total_eV.var() < _CONSTANT_ENERGY * expected_eV2 else error
    return _UNKNOWN


def work_ratio(run: Run) -> tuple[float, float]:
    """Test the barostat by −cov(V, P)/kT, where P is the mean pressure along the edges that move.

    Returns:
        The ratio, which is 1 at constant pressure, and its standard error. The error is infinite if
        the run does not allow the test.
    """
    volume = run.table.get(run.roles.volume)
    # a bias may act on the volume without being in the pressure
    is_plain = run.pressure_bar is not None and run.n_beads == 1 and not run.biases
    if not is_plain or not volume or not fluctuates(volume):
        return _UNKNOWN
    pressures_bar = []
    for column in _find_pressures(run):
        unit_bar = column and ipi_unit("pressure", column.unit)
        if not column or not unit_bar:
            return _UNKNOWN
        pressures_bar.append(column.values * unit_bar)
    if not pressures_bar:
        return _UNKNOWN
    pressure_bar = np.mean(pressures_bar, axis=0)
    return covariance_ratio(volumes_A3(run), -pressure_bar, run.kT_eV * EV_A3_BAR)


def _find_pressures(run: Run) -> list[Column | None]:
    """Return the columns of the pressure along the edges that move; None for a missing one."""
    fixed_edges = find_fixed_edges(run.sampling, run.table, run.roles.pressures)
    if not fixed_edges:
        return [run.table.get(name) for name in run.roles.pressures]
    free_edges = [(k, edge) for k, edge in enumerate("xyz") if edge not in fixed_edges]
    if stress := run.table.get("stress_md"):
        return [replace(stress, values=stress.values[:, k]) for k, _ in free_edges]
    return [run.table.get(f"P{edge}{edge}") for _, edge in free_edges]
