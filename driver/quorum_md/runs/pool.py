"""Pool runs, reweight them to another temperature or pressure, remove a bias.

Runs at several temperatures or pressures are combined by MBAR (Shirts & Chodera, J. Chem. Phys.
129, 124105 (2008), doi:10.1063/1.2978177), whose own noise is part of the errors.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from ..averages import ensemble
from ..averages.canonical import fluctuation_doubt, growth_ratio
from ..base.arrays import Array
from ..base.files import with_digests
from ..base.reasons import Kind, Reason
from ..base.tables import check_finite
from ..errors import QuorumError
from ..units import BAR_GPA, EV_A3_BAR, thermal_energy_eV
from .bias_actions import judge_changes
from .bias_changes import doubt_of_change
from .bias_energy import StatedBias, find_copies, paired, take_off_bias
from .conditions import Trait
from .overlaps import Group, OverlapGraph, state_in_words, state_of
from .relaxation import Relaxation, of_pool, of_states
from .run import Run, exchanges_of_runs, positive_temperature, volumes_A3
from .windows import are_windows, describe_obstacle, weigh_windows

_MIN_RELATIVE_WEIGHT = 0.5  # a state counts from this fraction of the largest weight of any state
_WRONG_UNIT_RATIO = 100.0  # a target this many times the runs' pressure was probably in bar


def remove_bias(run: Run, stated: StatedBias) -> tuple[Run, StatedBias]:
    """Remove a bias from a run, by weighting its frames with e^{+V_bias/kT}.

    A bias that changes with time makes all averages doubtful.

    Args:
        stated: The bias energy of each frame, from a COLVAR file or from a column of the run.

    Returns:
        The weighted run, and the bias, completed with c(t) if the run's own energy reveals it.

    Raises:
        QuorumError: for weighted frames, a bias of another length, one that contradicts the run's
            own column, or if it is unclear whether the energies contain it.
    """
    name, bias_eV = stated.name, stated.weighting_eV
    if run.weights is not None:
        raise QuorumError(f"{run.table.path}: its frames are weighted already; give one bias")
    if bias_eV.shape != run.steps.shape:
        raise QuorumError(f"{name}: got {bias_eV.shape} values, expected {run.steps.shape}")
    for energy_eV in (bias_eV, stated.acted_eV, stated.unnamed_eV, stated.rct_eV):
        if energy_eV is not None:
            check_finite(name, run.steps, energy_eV, "a bias")
    run, stated = paired(run, stated)
    bias_eV = stated.weighting_eV
    freed, stated = take_off_bias(run, stated)
    freed = judge_changes(freed, run.biases, stated.labels, stated.normalised)
    freed = replace(freed, bias_columns=find_copies(freed, stated))
    weights = ensemble.bias_weights(bias_eV, kT_eV=run.kT_eV)
    weights = replace(weights, exchanges=exchanges_of_runs([run]))
    n_effective = weights.values.sum() ** 2 / (weights.values**2).sum()
    how = "weights from rbias = bias − c(t), " if stated.normalised else ""
    note = (
        f"freed of the bias {name} ({how}{bias_eV.min():.3g} to {bias_eV.max():.3g} eV): "
        f"{n_effective:.0f} of {len(bias_eV)} frames are left"
    )
    # a bias makes columns slow on purpose; the weighted series are judged in their place
    relaxation = run.relaxation and replace(run.relaxation, independent=np.inf)
    freed = replace(freed, traits=run.traits - {Trait.GROWING_BIAS}, relaxation=relaxation)
    doubts = tuple(filter(None, (doubt_of_change(run, stated), *freed.doubts)))
    return replace(freed, weights=weights, bias_eV=bias_eV, doubts=doubts).with_note(note), stated


def interleaved(runs: Sequence[Run]) -> Run:
    """Merge frames that several replicas sampled in one state, in the order of their steps."""
    if len(runs) == 1:
        return runs[0]
    joined = _concatenate_runs(runs)
    return joined.part(np.argsort(joined.steps, kind="stable"))


def pooled(
    runs: Sequence[Run], temperature_K: float | None = None, pressure_bar: float | None = None
) -> Run:
    """Combine runs of one system, reweighted to one temperature and one pressure.

    All runs must be at constant volume, or all at constant pressure. The default temperature and
    pressure are the first run's. Raises `QuorumError` for path integrals, for biased runs among
    several unless they are states of one exchange, and for different systems or potentials.

    If runs at several states fall into groups without overlap, such as a crystal and its melt, the
    result has only the frames of the group nearest to the wanted state, and a note on the others.
    """
    group = choose_group(runs, temperature_K, pressure_bar)
    return pool_group(runs, group, temperature_K, pressure_bar)


def _target(
    first: Run, temperature_K: float | None, pressure_bar: float | None
) -> tuple[float, float | None]:
    """Return the target temperature in K and pressure in bar, by default of the first run."""
    target_K = first.temperature_K if temperature_K is None else positive_temperature(temperature_K)
    if pressure_bar is None:
        return target_K, first.pressure_bar
    check_pressure(first)
    return target_K, float(pressure_bar)


def choose_group(
    runs: Sequence[Run], temperature_K: float | None, pressure_bar: float | None
) -> Group:
    """Choose the group of mutually overlapping runs that `pooled` uses at a target state.

    A temperature or pressure of None stands for that of the first run.
    """
    if len({*map(state_of, runs)}) == 1:  # such as arrangements of an alloy, which weigh the same
        return Group(range(len(runs)))
    if are_windows(runs) and runs[0].bias_eV is not None:  # `_pool_all` tests their overlaps
        return Group(range(len(runs)))
    target_K, target_bar = _target(runs[0], temperature_K, pressure_bar)
    check_pool(runs, {run.temperature_K for run in runs} == {target_K})
    return OverlapGraph(runs).group_at((target_K, target_bar or 0.0))


def pool_group(
    runs: Sequence[Run], group: Group, temperature_K: float | None, pressure_bar: float | None
) -> Run:
    """Pool the runs that `choose_group` has selected, and add the group's notes and doubts.

    The frames are reweighted to the given temperature and pressure; None stands for the value of
    `runs[0]`.
    """
    frames = _pool_all(
        [runs[k] for k in group.numbers], *_target(runs[0], temperature_K, pressure_bar)
    )
    if not group.notes:
        return frames
    return replace(
        frames, notes=(*frames.notes, *group.notes), doubts=(*group.doubts, *frames.doubts)
    )


def _pool_all(runs: Sequence[Run], target: float, target_bar: float | None) -> Run:
    """Pool all given runs, whether they overlap or not, into one run with weighted frames.

    Runs at one state are reweighted directly, and those at several states or in umbrella windows by
    MBAR. A single run that is at the target already is returned as it is.

    Args:
        target: The temperature in K to which the frames are reweighted.
        target_bar: The pressure to which they are reweighted; None at constant volume.
    """
    first = runs[0]
    if len(runs) == 1 and (target, target_bar) == (first.temperature_K, first.pressure_bar):
        return first
    one_state = {run.temperature_K for run in runs} == {target}
    check_pool(runs, one_state)
    runs = [runs[k] for k in pooled_order(runs)]
    states = sorted({state_of(run) for run in runs})
    lengths = [len(run.steps) for run in runs]
    driving_eV = _join_driving_eV(runs)
    constant_volume = first.pressure_bar is None
    volume = np.zeros(1) if constant_volume else np.concatenate([volumes_A3(run) for run in runs])
    biases = [run.bias_eV for run in runs if run.bias_eV is not None and len(runs) > 1]

    def enthalpy(pressure_bar: float) -> Array:
        """Return U + PV (n,) in eV of all frames at a pressure, with the driving energy as U."""
        return driving_eV + pressure_bar / EV_A3_BAR * volume

    doubts = [doubt for run in runs for doubt in run.doubts]
    starts = np.cumsum(lengths)[:-1]
    if len(states) > 1 and not biases and all(bias.in_energies for bias in first.biases):
        doubts += _check_links(runs)
    if are_windows(runs) and biases:
        weights, reasons = weigh_windows(runs, enthalpy, target, target_bar)
        doubts += reasons
    elif len(states) == 1 and not biases:
        ((kelvin, own_bar),) = states
        weights = ensemble.temperature_weights(
            enthalpy(own_bar),
            kT_eV=thermal_energy_eV(kelvin),
            target_kT_eV=thermal_energy_eV(target),
            lengths=lengths,
        )
        if (target_bar or 0.0) != own_bar:
            reduced_change = enthalpy(target_bar or 0.0) / thermal_energy_eV(target)
            reduced_change -= enthalpy(own_bar) / thermal_energy_eV(kelvin)
            weights = replace(weights, values=np.exp(reduced_change.min() - reduced_change))
    else:
        wanted = target, target_bar or 0.0
        bias = np.concatenate(biases) if biases else 0.0
        reduced = [(enthalpy(p) + bias) / thermal_energy_eV(T) for T, p in states]
        target_u = enthalpy(wanted[1]) / thermal_energy_eV(target)
        counts = [sum(len(run.steps) for run in runs if state_of(run) == state) for state in states]
        weights = replace(ensemble.mbar_weights(reduced, counts, target_u), lengths=tuple(lengths))
    if first.weights is not None and not biases:  # a single run, with a bias removed
        weights = replace(weights, values=weights.values * first.weights.values)
    weights = replace(
        weights,
        exchanges=exchanges_of_runs(runs),
        changes_state=first.weights is None,
        advice=_advise_on_weights(runs, target, target_bar) or weights.advice,
    )
    n_effective = weights.values.sum() ** 2 / (weights.values**2).sum()
    temperatures = ", ".join(dict.fromkeys(f"{state[0]:g}" for state in states))
    note = f"{len(runs)} run(s) at {temperatures} K give {n_effective:.0f} frames at {target:g} K"
    note += "" if constant_volume else f" and {target_bar:g} bar"
    notes = [f"{run.table.path}: {text}" for run in runs for text in run.notes]
    joined = _concatenate_runs([_with_named_departures(run) for run in runs])
    names = dict.fromkeys(column.name for run in runs for column in run.table.columns)
    if lost := [name for name in names if not joined.table.has(name)]:
        notes.append(f"left out: {', '.join(lost)} (not in all runs, or in other units)")
    return replace(
        joined,
        relaxation=_pool_relaxations(runs, [x.sum() for x in np.split(weights.values, starts)]),
        temperature_K=target,
        reference_name=first.roles.driving if are_windows(runs) else first.reference_name,
        pressure_bar=target_bar,
        notes=(note, *notes),
        weights=weights,
        carried=not one_state,
        doubts=tuple(dict.fromkeys(filter(None, doubts))),
    )


def _check_links(runs: Sequence[Run]) -> Iterator[Reason]:
    """Yield a reason for each pair of linked runs whose means contradict their fluctuations.

    In the right ensemble, the fluctuations of energy and volume predict how much their means differ
    between two neighbouring states.
    """
    graph = OverlapGraph(runs)
    for a, b in graph.links:
        if state_of(runs[a]) == state_of(runs[b]):
            continue
        lower, upper = graph.reduced_differences(a, b)
        growth, error = growth_ratio(lower, upper, 1.0, np.inf)  # the expected slope is 1
        doubt = fluctuation_doubt(growth, error)
        if doubt and runs[a].pressure_bar != runs[b].pressure_bar:
            doubt = Reason(
                Kind.WRONG_ENSEMBLE,
                f"the runs at {state_in_words(runs[a])} and at {state_in_words(runs[b])} differ "
                f"{growth:.2g} times as much as their fluctuations predict, expected 1",
                "check the barostat, and discard more of the start, or pool each phase alone",
            )
        if doubt:
            yield doubt


def _pool_relaxations(runs: Sequence[Run], weights: Sequence[float]) -> Relaxation | None:
    """Return the slow motions by which a pool is judged: those of its least relaxed state.

    `weights` has the total weight of each run's frames. Only states with at least half of the
    largest weight count. The result is None if none of these has a relaxation.
    """
    totals = dict.fromkeys(map(state_of, runs), 0.0)
    for run, weight in zip(runs, weights, strict=True):
        totals[state_of(run)] += weight
    kelvins, bars = {x[0] for x in totals}, {x[1] for x in totals}
    states = []
    for (kelvin, bar), weight in totals.items():
        parts = [x.relaxation for x in runs if x.relaxation and state_of(x) == (kelvin, bar)]
        if parts and weight >= _MIN_RELATIVE_WEIGHT * max(totals.values()):
            words = [f"{kelvin:g} K"] if len(kelvins) > 1 else []
            words += [f"{bar * BAR_GPA:g} GPa"] if len(bars) > 1 else []
            states.append((weight, replace(of_pool(parts), where=" and ".join(words))))
    return of_states(states)


def _advise_on_weights(runs: Sequence[Run], target_K: float, target_bar: float | None) -> str:
    """Return the advice for too few effective frames; "" if all runs are at the target state."""
    kelvins, bars = {state_of(run)[0] for run in runs}, {state_of(run)[1] for run in runs}

    def span(values: set[float], factor: float, unit: str) -> str:
        """Format the range of values times `factor` as "300 to 350 K", or as one number."""
        ends = dict.fromkeys(f"{factor * x:g}" for x in (min(values), max(values)))
        return f"{' to '.join(ends)} {unit}"

    closer, hint = [], ""
    if kelvins != {target_K}:
        closer.append(f"a closer temperature (the runs have {span(kelvins, 1, 'K')})")
    if target_bar is not None and bars != {target_bar}:
        closer.append(f"a closer pressure (the runs have {span(bars, BAR_GPA, 'GPa')})")
        if abs(target_bar) > _WRONG_UNIT_RATIO * max(map(abs, bars)):
            number = f"{target_bar * BAR_GPA:g}"
            hint = f"; --at-pressure {number} is in GPa, unlike {number}bar"
    if not closer:
        return ""
    closer += ["a weaker bias"] if runs[0].weights is not None else []
    return f"choose {' or '.join(closer)}, or pool runs in between{hint}"


def check_pool(runs: Sequence[Run], one_temperature: bool) -> None:
    """Raise `QuorumError` unless the runs are of one system, and can be pooled.

    Args:
        one_temperature: True if all runs are at the target temperature already.
    """
    check_models(runs)
    # energies also tell the phases at several pressures apart
    needs_energy = not one_temperature or len({*map(state_of, runs)}) > 1
    for run in runs:
        if needs_energy:
            run.require_energy("reweighting between states")
        if problem := find_pooling_problem(run, runs[0], len(runs) > 1, one_temperature):
            raise QuorumError(f"{run.table.path}: {problem}")


def check_pressure(run: Run) -> None:
    """Raise `QuorumError` unless a run is at a known, constant pressure."""
    if run.pressure_bar is None:
        found = "is at constant volume" if run.constant_volume else "does not state one pressure"
        raise QuorumError(
            f"{run.table.path}: {found}, expected a run with a barostat at one hydrostatic "
            "pressure; give such runs, or choose by temperature"
        )


def _with_named_departures(run: Run) -> Run:
    """Add the run's temperature to its extrapolation warnings, to identify them in a pool."""
    where = f", in the run at {run.temperature_K:g} K"
    return replace(
        run, departures=tuple(replace(x, finding=x.finding + where) for x in run.departures)
    )


def pooled_order(runs: Sequence[Run]) -> list[int]:
    """Return the indices of the runs in the order of `pooled`: by temperature, then pressure."""
    return sorted(range(len(runs)), key=lambda k: (state_of(runs[k]), k))


def check_models(runs: Sequence[Run]) -> None:
    """Raise `QuorumError` if the energies are from different model files."""
    known = [run.table for run in runs if run.table.models]
    for table in known:
        if table.models.keys() != known[0].models.keys():
            raise QuorumError(
                f"{table.path}: has energies of {with_digests(table.models)}, {known[0].path} of "
                f"{with_digests(known[0].models)}; expected one model file"
            )


def find_pooling_problem(run: Run, first: Run, several: bool, one_state: bool) -> str:
    """Explain why a run cannot be pooled with the first run; return "" if it can.

    Args:
        several: True if the pool has more than one run.
        one_state: True if all runs are at the target temperature. Otherwise the frames must also
            allow reweighting to another temperature.
    """
    other = first.table.path
    n_members = [x.energies_eV.shape[1] for x in (run, first)]
    arrays = [isinstance(x.reference, np.ndarray) for x in (run, first)]
    if run.n_beads > 1:
        return f"is a path integral of {run.n_beads} beads; expected runs with one bead"
    if run.n_atoms != first.n_atoms and None not in (run.n_atoms, first.n_atoms):
        return f"has {run.n_atoms} atoms, but {other} has {first.n_atoms}; expected one system"
    freed = [x.weights is not None for x in (run, first)]
    if several and any(freed) and not (all(freed) and run.exchange == first.exchange != ""):
        return "is biased, and other runs do not say what its bias is there; average it alone"
    removed = [[bias.definition for bias in x.removed_biases] for x in (run, first)]
    is_equal = run.biases == first.biases and removed[0] == removed[1]
    is_window = several and are_windows([run, first])
    is_state = run.exchange == first.exchange != "" and run.reference_name != first.reference_name
    if (is_window or is_state) and (obstacle := describe_obstacle(run, first)):
        return obstacle
    if not (is_equal or is_window):
        return (
            f"{_describe_biases(run)} acted, but {_describe_biases(first)} in {other}; "
            "average them one by one"
        )
    if n_members[0] != n_members[1]:
        return f"has {n_members[0]} members, but {other} has {n_members[1]}; expected one committee"
    if (run.pressure_bar is None) != (first.pressure_bar is None):
        return f"{other} and it are not both at constant pressure or both at constant volume"
    is_driven_alike = is_window or run.reference_name == first.reference_name
    if any(arrays) and not (all(arrays) and is_driven_alike):
        return f"was driven by {run.reference_name}, but {other} by {first.reference_name}"
    for bias in run.biases:
        if not bias.in_energies and not one_state:
            take_off = f"take it off with --bias {bias.option}, or " if bias.column else ""
            return (
                f"{bias.name} acted, but its energy is not in {run.roles.driving}, so frames "
                f"cannot be carried to another temperature; {take_off}run there"
            )
    if run.pressure_bar is None:
        constant = run.constant_volume is not False
        if run.table.has(run.roles.volume):
            known = first if first.table.has(first.roles.volume) else run
            here, there = volumes_A3(run), volumes_A3(known)
            constant = np.ptp(here) <= 1e-6 * here.mean()
            if constant and abs(here.mean() / there.mean() - 1) > 1e-6:
                return f"its volume is {here.mean():.6g} Å³, that of {other} {there.mean():.6g} Å³"
        if not constant and not one_state:
            return (
                "the volume fluctuates, but the pressure is not known, so frames cannot be carried "
                f"to another temperature; {run.roles.where_pressure}"
            )
    return ""


def _describe_biases(run: Run) -> str:
    """Name all biases that acted in a run, including removed ones, for a message."""
    biases = dict.fromkeys((*run.removed_biases, *run.biases))
    return ", ".join(f"{bias.name} {bias.definition}" for bias in biases) or "no bias"


def _join_driving_eV(runs: Sequence[Run]) -> Array:
    """Concatenate the energies (n,) of the potentials that drove the runs."""
    return np.concatenate([ensemble.reference_energies(x.energies_eV, x.reference) for x in runs])


def _concatenate_runs(runs: Sequence[Run]) -> Run:
    """Concatenate the frames of several runs. All settings are those of the first."""
    first, columns = runs[0], []
    for column in first.table.columns:  # keep those that all runs have, in convertible units
        parts = [part for run in runs if (part := run.table.get(column.name))]
        sizes = [first.unit_eV(part) or 0.0 for part in parts]
        if all(sizes):
            pairs = zip(parts, sizes, strict=True)
            parts = [replace(column, values=x.values * (eV / sizes[0])) for x, eV in pairs]
        kinds = {(part.unit, part.values.shape[1:]) for part in parts}
        if len(parts) == len(runs) and len(kinds) == 1:
            values = np.concatenate([part.values for part in parts])
            columns.append(replace(column, values=values))
    table = replace(
        first.table,
        files=tuple(dict.fromkeys(file for run in runs for file in run.table.files)),
        columns=columns,
        models={k: v for run in runs for k, v in run.table.models.items()},
    )
    references = [run.reference for run in runs]
    named = all(not isinstance(reference, np.ndarray) for reference in references)
    return replace(
        first,
        table=table,
        steps=np.concatenate([run.steps for run in runs]),
        energies_eV=np.concatenate([run.energies_eV for run in runs]),
        reference=references[0] if named and len(set(references)) == 1 else _join_driving_eV(runs),
        n_discarded=sum(run.n_discarded for run in runs),
        committee_paths=tuple(path for run in runs for path in run.committee_paths),
        checked=all(run.checked for run in runs),
        traits=frozenset(trait for run in runs for trait in run.traits),
        departures=tuple(sorted((x for run in runs for x in run.departures), key=lambda x: x.step)),
        digests=tuple(dict.fromkeys(digest for run in runs for digest in run.digests)),
        weights=None,
        bias_eV=None,
        window=None,
    )
