"""The scatter of the free energy over the arrangements of a random alloy, or of ice's protons."""

from __future__ import annotations

from itertools import islice
from pathlib import Path

import numpy as np

from ...structures import ice_crystals
from ..system.alloy.sites import arrangements
from ..system.boxes import count_ice_cells
from ..system.grid import State
from ..system.input import ICES
from .box import Box, JobContext
from .start import ideal_frame, relax_volume

_N_ARRANGEMENTS = 10
_N_ITERATIONS = 10  # more would let a lattice collapse that is stable only when hot
_N_ITERATIONS_OF_ICE = 100


def scatter_eV(context: JobContext, log: Path) -> float:
    """The standard deviation of the energy per atom over relaxed arrangements.

    Of two pressures it is the larger one.
    """
    system, phase, scatters_eV = context.system, context.store.phase, []
    assert phase.alloy is not None
    drawn = arrangements(phase.atoms, phase.alloy, system.file.settings.run.seed + 1)
    every = [
        context.types_of([*arrangement.symbols]) for arrangement in islice(drawn, _N_ARRANGEMENTS)
    ]
    for pressure_GPa in set(system.pressures_GPa):
        state, energies_eV = State(system.temperatures_K[0], pressure_GPa, 0.0), []
        with Box(
            context, phase.name, log, ideal_frame(context, state, np.random.default_rng(0))
        ) as box:
            box.set_up()
            relax_volume(box, state)
            frame = box.look()[0]
        for types in every:
            with Box(context, phase.name, log, frame._replace(types=types)) as box:
                box.do(f"minimize 0 0 {_N_ITERATIONS} {4 * _N_ITERATIONS}")
                energies_eV.append(box.set_up() / phase.n_atoms)
                box.check_collapse()
        scatters_eV.append(np.std(energies_eV, ddof=1))
    return float(max(scatters_eV))


def measure_proton_scatter_eV(context: JobContext, log: Path) -> float:
    """Return the standard deviation of the energy per atom of ice over its relaxed arrangements."""
    phase = context.store.phase
    run = context.system.file.settings.run
    kind = ICES[phase.table.structure]
    state = State(context.system.temperatures_K[0], context.system.pressures_GPa[0], 0.0)
    frame = ideal_frame(context, state, np.random.default_rng(0))
    repeats = count_ice_cells(kind, phase.table.atoms or run.least_atoms)
    energies_eV = []
    for number in range(_N_ARRANGEMENTS):
        atoms = ice_crystals.ice(kind, repeats=repeats, seed=run.seed + number)
        own = frame._replace(scaled=atoms.get_scaled_positions(wrap=False))
        with Box(context, phase.name, log, own) as box:
            box.do(f"minimize 0 0 {_N_ITERATIONS_OF_ICE} {4 * _N_ITERATIONS_OF_ICE}")
            energies_eV.append(box.set_up() / phase.n_atoms)
    return float(np.std(energies_eV, ddof=1))
