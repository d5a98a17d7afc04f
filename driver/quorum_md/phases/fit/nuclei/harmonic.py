"""The term in ħ² of a state, and harmonic oscillators as the yardstick of all higher ones.

The quantum of an element is ħω, with ω² = ⟨|F|²⟩/(3 m kT). x is a quantum over kT.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from ....averages.timeseries import variance_of_mean
from ....base.arrays import Array
from ....diagram.free_energy import HBAR2_EV_DA_A2
from ....diagram.nuclei import compute_oscillator_kT
from ....units import thermal_energy_eV
from ...blocks.store import Block
from ...system.grid import State
from ..measurements import rows_of
from ..phase_runs import PhaseRuns


def oscillator_kinetic(x: Any, n_beads: int) -> Array:
    """Return an oscillator's kinetic energy less the classical one in kT, which is ½ ∂f/∂ln x."""
    return np.asarray(
        (compute_oscillator_kT(x * 1.0001, n_beads) - compute_oscillator_kT(x / 1.0001, n_beads))
        / 4e-4
    )


def fractions_at(runs: PhaseRuns, states: Any) -> Array:
    """(…, types) the fraction of each atom type of the potential."""
    x = np.clip(np.asarray(states, dtype=float)[..., 2], 0, 1)
    composition = runs.phase.composition_at(x)
    elements = runs.system.file.settings.potential.elements
    return np.stack([composition.get(name, 0 * x) for name in elements], axis=-1)


def mean_state(state: State, blocks: Sequence[Block]) -> State:
    """A state with the mean fraction of its blocks."""
    if "fraction" not in blocks[0]:
        return state
    return state._replace(fraction=float(rows_of(blocks, "fraction").mean()))


def quanta_eV(runs: PhaseRuns, state: State, blocks: Sequence[Block], masses_Da: Array) -> Array:
    """(types,) ħω by the forces in some blocks of a state; 0 for a type that is not there."""
    counts = runs.phase.n_atoms * fractions_at(runs, mean_state(state, blocks))
    squares = rows_of(blocks, "square_forces").mean(axis=0) / np.where(counts, counts, np.inf)
    return np.sqrt(HBAR2_EV_DA_A2 * squares / (3 * masses_Da * thermal_energy_eV(state[0])))


def first_order_of(squares_per_Da: Any, state: State, n_atoms: int) -> Any:
    """ħ² Σ |F|²/m / (24 (kT)² N) in eV: Wigner, doi:10.1103/PhysRev.40.749."""
    return HBAR2_EV_DA_A2 * squares_per_Da / (24 * thermal_energy_eV(state[0]) ** 2 * n_atoms)


def first_order_eV(runs: PhaseRuns, state: State, masses_Da: Array) -> tuple[float, float]:
    """The term in ħ² per atom at a held state, and its variance."""
    blocks, phase = runs.store.blocks("state", state), runs.phase
    series = first_order_of(
        rows_of(blocks, "square_forces") @ (1 / masses_Da), state, phase.n_atoms
    )
    controls = []  # series with the mean 0, which follow the noise
    if "fraction" in blocks[0]:
        controls.append(rows_of(blocks, "fraction") - mean_state(state, blocks).fraction)
    if not phase.is_melt and not runs.states[state].has_strays:
        controls.append(rows_of(blocks, "virial_eV"))
    if controls:
        columns = np.column_stack(controls)
        slopes = np.linalg.lstsq(columns - columns.mean(axis=0), series - series.mean(), rcond=None)
        series = series - columns @ slopes[0]
    return float(series.mean()), float(variance_of_mean(series) + (1e-6 * series.mean()) ** 2)
