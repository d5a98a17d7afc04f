"""The swaps, held atoms and barostats of the states of `quorum remd`, by its columns and logs."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from .._physics.exchange_condition import EDGES, list_cell_constants
from ..arrays import Array
from ..errors import QuorumError
from ..units import LAMMPS_UNITS
from ._conditions import Trait
from ._swaps import make_history
from .lammps._barostats import describe_cell_motion, list_pressures
from .lammps._biases import add_bias_units
from .lammps._description import describe_sampling
from .lammps._freedom import add_momenta
from .lammps._held import add_held_atoms
from .lammps._swap_counts import count_swaps, find_swapping
from .lammps._traits import traits_of
from .lammps.log import _read_script_of_state
from .lammps.script import Script
from .run import Run

LOG = "logs/state-{:03d}.lammps"  # in the folder of the record
SWAPS_PER_ATOM = "swaps_per_atom_"  # with an element: the column of its accepted swaps so far


def add_logged_facts(states: Sequence[Run], folder: Path) -> list[Run]:
    """All states of an exchange, with all their rows, and with their swaps and held atoms."""
    script = _read_script(folder, 0)
    if script.fixes:
        # the record states its temperatures itself
        sampling = replace(describe_sampling(script), states_temperature=True)
        if states[0].pressure_bar is not None:
            scripts = [script, *(_read_script(folder, k) for k in range(1, len(states)))]
            sampling = replace(
                sampling,
                cell_constants=_list_cell_constants(scripts),
                stresses_bar=_list_stresses_bar(scripts, states),
            )
        states = [
            replace(run, _sampling=sampling.add_unsupported(run._sampling.unsupported))
            for run in states
        ]
    states = [add_momenta(add_held_atoms(run, script), script) for run in states]
    states = [add_bias_units(run, script) for run in states]
    history = make_history(
        (run.steps, run._replicas, _own_counts(run) or count_swaps(run, script)) for run in states
    )
    if not history and Trait.SWAPS not in traits_of(script):
        return [*states]
    swapping = find_swapping(script)
    return [
        replace(run, _traits=run._traits | {Trait.SWAPS}, _swapping=swapping, _swaps=history)
        for run in states
    ]


def _read_script(folder: Path, state: int) -> Script:
    try:
        return _read_script_of_state(folder / LOG.format(state))
    except QuorumError:  # the logs were removed
        return Script()


def _list_cell_constants(scripts: Sequence[Script]) -> dict[str, list[float]]:
    """Return what no state's barostat changes, for each of the cells with which they began."""
    motions = [describe_cell_motion(x) for x in scripts]
    cells_A = [np.array(x._cell_A) for x in scripts if x._cell_A]
    if not motions[0].free or any(x != motions[0] for x in motions):
        return {}
    constants = [list_cell_constants(motions[0], cell_A) for cell_A in cells_A]
    return {name: [x[name] for x in constants] for own in constants[:1] for name in own}


def _list_stresses_bar(scripts: Sequence[Script], states: Sequence[Run]) -> dict[str, list[float]]:
    """Return `Sampling.stresses_bar`. A log that begins with a restart file has no units."""
    stresses_bar = {}
    for state, (script, run) in enumerate(zip(scripts, states, strict=True)):
        for fix in script.fixes.values():
            for component, stress in list_pressures(fix, script).items():
                expected_bar = (run.pressure_bar or 0.0) if component in EDGES else 0.0
                readings_bar = stress * np.array([x.pressure_bar for x in LAMMPS_UNITS.values()])
                kept_bar = float(readings_bar[np.abs(readings_bar - expected_bar).argmin()])
                stresses_bar[f"on {component} in state {state}"] = [kept_bar, expected_bar]
    return stresses_bar


def _own_counts(run: Run) -> dict[str, Array]:
    columns = (x for x in run.table.columns if x.name.startswith(SWAPS_PER_ATOM))
    return {x.name.removeprefix(SWAPS_PER_ATOM): x.values for x in columns}
