"""Which atom types the fixes of a LAMMPS run may swap, and what its columns count of that."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import combinations, groupby

import numpy as np

from ...base.arrays import Array
from ..conditions import Trait
from ..run import Run
from ..swaps import make_history
from .columns import SWAP_STYLES, swap_trials
from .log import ThermoTable
from .script import Fix, Script, Words, names_of_types, number_of, swapped_types, values_of
from .thermo_names import COUNTERS


def find_swapping(script: Script) -> tuple[str, ...]:
    """Return the elements (or "type N") that may swap; empty if the commands do not show them."""
    of_fixes = [_list_paired_types(fix, script) for fix in _swap_fixes(script)]
    names = (_name(kind, script) for kinds in of_fixes for kind in kinds)
    return tuple(dict.fromkeys(names)) if all(of_fixes) else ()


def with_swaps(run: Run, script: Script) -> Run:
    """Add to a run the elements that swap and the history of its accepted swaps.

    Under `temper`, each replica has its own counters.
    """
    counts = count_swaps(run, script)
    replicas = run.replicas
    chains = (
        (run.steps[own], replicas[own], {name: x[own] for name, x in counts.items()})
        for own in replicas == np.unique(replicas)[:, None]
    )
    roles = replace(run.roles, no_observable=run.roles.no_observable + _later_counters(run, script))
    return replace(run, roles=roles, swapping=find_swapping(script), swaps=make_history(chains))


def with_swaps_in_turn(run: Run, parts: Sequence[tuple[Run, Script]]) -> Run:
    """Add to a run the swaps of its consecutive parts, which have different swap fixes.

    Args:
        parts: the rows of each LAMMPS `run` as a `Run`, with the settings of that part.
    """
    parts = [(part, script) for part, script in parts if _swap_fixes(script)]
    names = tuple(dict.fromkeys(name for _, script in parts for name in find_swapping(script)))
    chains = [(x.steps, x.replicas, count_swaps(x, script, len(names))) for x, script in parts]
    n_trials = sum(swap_trials(script) * max(int(np.ptp(x.steps)), 1) for x, script in parts)
    return replace(
        run,
        traits=run.traits | {Trait.SWAPS},
        swapping=names,
        swaps=make_history(chains) if all(counts for *_, counts in chains) else None,
        swap_trials=float(n_trials / np.ptp(run.steps)),
    )


def _later_counters(run: Run, script: Script) -> tuple[str, ...]:
    """Return the names of the columns of `fix quorum/swap` after its numbers of atoms per type.

    They are counters, and so not observables. Only columns that the run has are returned.
    """
    names = []
    for fix in _swap_fixes(script):
        if fix.style == "quorum/swap" and (n := len(swapped_types(fix, script))):
            names += [_name_type_column(fix, n + k) for k in range(n + len(run.table.columns))]
    return tuple(filter(run.table.has, names))


def count_swaps(run: Run, script: Script, n_types: int = 1) -> dict[str, Array]:
    """Count the accepted swaps per atom of each element, cumulatively along a run.

    If no column has the numbers of atoms, the types that swap get equal shares of all atoms.

    Args:
        n_types: least number of such shares, for when other parts of the run swap other types.

    Returns:
        The counts by element, each of shape (n_rows,); empty unless all swap fixes print theirs.
    """
    fixes = _swap_fixes(script)
    kinds = dict.fromkeys(kind for fix in fixes for kind in _list_paired_types(fix, script))
    swaps: dict[str, Array] = {}
    n_atoms = dict.fromkeys(kinds, (run.n_atoms or np.nan) / max(len(kinds), n_types, 1))
    for fix in fixes:
        own = swapped_types(fix, script)
        if not (found := _counts_of_fix(run, fix, own)):
            return {}
        for k, kind in enumerate(own):
            swaps[kind] = swaps.get(kind, 0.0) + found[k]
            if fix.style == "quorum/swap" and (column := run.table.get(_name_type_column(fix, k))):
                n_atoms[kind] = float(column.values.mean())
            elif fix.style == "sgcmc" and (
                column := run.table.get(_name_concentration_column(fix, k))
            ):
                n_atoms[kind] = (run.n_atoms or np.nan) * float(column.values.mean())
    counts = {}
    for name in find_swapping(script):
        alike = [kind for kind in kinds if _name(kind, script) == name]
        if (total := sum(n_atoms[kind] for kind in alike)) > 0:
            counts[name] = np.sum([swaps[kind] for kind in alike], axis=0) / total
    return counts


def _counts_of_fix(run: Run, fix: Fix, kinds: Sequence[str]) -> list[Array]:
    """Return the cumulative accepted swaps of a fix, shape (n_rows,), for each of its types.

    `kinds` lists the atom types that the fix swaps. The result is empty if the run lacks the
    columns.
    """

    def columns(names: Sequence[str]) -> list[Array]:
        """Return the values of the named columns, or an empty list if the run lacks any."""
        has_all = all(map(run.table.has, names))
        return [run.table.column(name).values for name in names] if has_all else []

    places = range(len(kinds))
    if fix.style == "sgcmc":
        # a row has only the moves of its last cycle, so their sum is a lower bound
        return _count_transmutations(run, fix, len(kinds))
    if of_types := columns([_name_type_column(fix, len(kinds) + k) for k in places]):
        return of_types
    pairs = [*combinations(places, 2)]
    of_pairs = columns([f"f_{fix.identity}[{row + 1}][4]" for row in range(len(pairs))])
    if len(pairs) == 1:
        of_pairs = of_pairs or columns([f"f_{fix.identity}[2]"])
    return [
        np.array([k in pair for pair in pairs]) @ np.array(of_pairs) for k in places if of_pairs
    ]


def _count_transmutations(run: Run, fix: Fix, n_types: int) -> list[Array]:
    """Return for each type a cumulative lower bound, shape (n_rows,), on its `fix sgcmc` moves.

    With two types, each move concerns both. With more, only the concentrations tell them apart. The
    result is empty if the run lacks the columns for this.
    """
    name = f"f_{fix.identity}"
    every = number_of(fix.args[0], {}) if fix.args else None
    if n_types == 2 and every and run.table.has(f"{name}[1]"):
        is_new = np.diff(run.steps // every, prepend=run.steps[0] // every) > 0
        return 2 * [np.cumsum(is_new * run.table.column(f"{name}[1]").values) / 2]
    columns = [run.table.get(_name_concentration_column(fix, k)) for k in range(n_types)]
    if n_types == 2:  # one concentration gives the other
        columns = [columns[0] or columns[1], columns[1] or columns[0]]
    changes = [np.abs(np.diff(x.values, prepend=x.values[0])) for x in columns if x]
    if not run.n_atoms or len(changes) < n_types:
        return []
    return [run.n_atoms * np.cumsum(change) / 2 for change in changes]


def _name_concentration_column(fix: Fix, place: int) -> str:
    """Name the column of `fix sgcmc` with the concentration of the type at `place`, from 0."""
    return f"f_{fix.identity}[{3 + place}]"


def _name_type_column(fix: Fix, place: int) -> str:
    """Name the column of `fix quorum/swap` at index `place`, from 0, after its general counters.

    These columns have the number of atoms of each type, and then the accepted swaps of each type.
    """
    return f"f_{fix.identity}[{COUNTERS['quorum/swap'] + 1 + place}]"


def _swap_fixes(script: Script) -> list[Fix]:
    """Return the active fixes that change the types of atoms by Monte Carlo moves."""
    return [fix for fix in script.fixes.values() if fix.style in SWAP_STYLES]


def _list_paired_types(fix: Fix, script: Script) -> list[str]:
    """Return the atom types that a swap fix acts on, except those that `pairs` gives no weight."""
    words = values_of(fix, "pairs")
    pairs = zip(words[::3], words[1::3], words[2::3], strict=False)
    named = {kind for *pair, weight in pairs if number_of(weight, {}) for kind in pair}
    kinds = swapped_types(fix, script)
    return [kind for kind in kinds if {kind, _name(kind, script)} & named] or [*kinds]


def _name(kind: str, script: Script) -> str:
    """Return the element of the atom type `kind`; "type N" unless pair_coeff names all elements."""
    names = {str(k): name for k, name in enumerate(names_of_types(script), 1)}
    if kind in names.values():  # a label
        return kind
    return names[kind] if kind in names and "NULL" not in names.values() else f"type {kind}"


# --------------------------------------------------------------------------------------------------
# Swaps that take turns. `fix atom/swap` has two types, so scripts loop over the pairs.
#
# All canonical swaps sample one ensemble. Runs whose swaps recur are therefore parts of one run.


def is_canonical_swap(fix: Fix) -> bool:
    """Return whether a fix exchanges atoms at a fixed composition."""
    return fix.style in ("atom/swap", "quorum/swap") and not fix.is_bias


def list_swaps(script: Script) -> frozenset[Words]:
    """Return the canonical swap fixes as (style, group, *arguments), without seeds and rates."""
    fixes = filter(is_canonical_swap, script.fixes.values())
    return frozenset((x.style, x.group, *x.moved_atoms) for x in fixes)


def mark_cycles(tables: Sequence[ThermoTable]) -> list[ThermoTable]:
    """Give one `Script.cycle` to consecutive tables whose swap fixes alternate; return all."""
    if len({list_swaps(x.script) for x in tables}) < 2:
        return [*tables]
    marked = []
    for _, group in groupby(tables, lambda x: x.script.settings()):
        alike = [*group]
        for k in _find_cycle(alike):
            alike[k] = replace(alike[k], script=replace(alike[k].script, cycle=alike[0].number))
        marked += alike
    return marked


def _find_cycle(tables: Sequence[ThermoTable]) -> range:
    """Return the indices of the consecutive tables in which sets of swap fixes take turns.

    The range runs from the first set that recurs to the end of the last turn, and is empty if none
    recurs.
    """
    swaps = [list_swaps(x.script) for x in tables]
    turns = [own for own, _ in groupby(swaps)]
    recurring = {own for own in {*turns} if own and turns.count(own) > 1}
    places = [k for k, own in enumerate(swaps) if own in recurring]
    if not places:
        return range(0)
    start = places[0]
    end = places[-1] + 1
    n_steps = [np.ptp(x.steps) if len(x.values) else 0 for x in tables]
    # the last cycle may be incomplete; a longer run is a new stage, such as one without swaps
    lengths = dict(zip(swaps[start:end], n_steps[start:end], strict=True))
    while end < len(tables) and n_steps[end] <= lengths.pop(swaps[end], -1):
        end += 1
    return range(start, end)
