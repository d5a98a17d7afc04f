"""The accepted swaps of a run of `quorum i-pi`, from the table that each system writes."""

from collections import Counter
from contextlib import suppress
from functools import lru_cache
from itertools import permutations
from pathlib import Path
from xml.etree.ElementTree import ParseError

import numpy as np

from .._io import tables
from .._parsing.values import meant
from ..arrays import Array, Integers
from ..errors import QuorumError, warn
from ._ipi_masses import _particles
from ._swaps import SwapHistory, make_history
from .ipi_files import IpiInput, IpiSystem, _replicas_at, read_states

_ACCEPTED = "_accepted"  # ends the column of a pair of elements


def read_swaps(inputs: IpiInput, own: IpiSystem, folder: Path) -> SwapHistory | None:
    """The swaps of a system, and of those that it exchanges with; None without their tables."""
    if not own._swapping or not (n_atoms := _count_atoms(inputs, own)):
        return None
    history = read_states(folder / Path(inputs.replicas).name) if inputs.exchange else None
    chains = []
    for index, system in enumerate(inputs.systems if history else [own]):
        path = folder / inputs.file(inputs._swaps, system).name
        if not path.is_file():
            continue
        try:
            steps, accepted = _read_table(path.absolute(), path.stat().st_mtime_ns)
        except QuorumError as error:  # the averages do not need this file
            warn(f"left out: {error}")
            return None
        counts: dict[str, Array] = {}
        for pair in permutations(n_atoms, 2):
            for name in pair if (key := "-".join(pair) + _ACCEPTED) in accepted else ():
                counts[name] = counts.get(name, 0.0) + accepted[key] / n_atoms[name]
        replicas = _replicas_at(history, system, index, steps - 1)  # a row follows its exchange
        chains.append((steps, np.zeros_like(steps) if replicas is None else replicas, counts))
    return make_history(chains)


def _count_atoms(inputs: IpiInput, system: IpiSystem) -> dict[str, float]:
    """Atoms of each element that may swap. Without the start file they get equal shares."""
    with suppress(QuorumError, ParseError, ValueError, LookupError):
        counts = Counter(_particles(Path(inputs.path), system.prefix)[0])
        names = [meant(name, set(counts)) or name for name in system._swapping]
        if all(name in counts for name in names):
            return {name: counts[name] for name in names}
    n_atoms = inputs.n_atoms(system)
    return dict.fromkeys(system._swapping, n_atoms / len(system._swapping)) if n_atoms else {}


@lru_cache(maxsize=128)  # each state of an exchange needs the tables of all
def _read_table(path: Path, changed_ns: int) -> tuple[Integers, dict[str, Array]]:
    """The steps of a table, and its columns of accepted swaps; `changed_ns` is for the cache."""
    comments, rows = tables.read_rows(path, "`quorum i-pi`")
    names = next((x[1:] for x in map(str.split, comments) if x[1:2] == ["step"]), [])
    if not rows.size or len(names) != rows.shape[1]:
        raise QuorumError(
            f"{path}: has no rows that fit its header, expected the swaps of `quorum i-pi`; "
            "put the file back from a copy"
        )
    steps = tables.whole_numbers(path, "step", rows[:, 0])
    kept = tables.current_branch(steps)
    return steps[kept], {x: rows[kept, k] for k, x in enumerate(names) if x.endswith(_ACCEPTED)}
