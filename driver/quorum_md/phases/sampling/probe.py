"""The probe of the potential of phases.toml, which all its phases share."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np

from ...lammps.box import FilledBox, Frame
from ...lammps.box_probe import ProbedFrame, add_types, read_probed_frame
from ...lammps.members import Members
from ...lammps.probe import take_probe
from ..blocks.store import Store
from ..system.grid import State
from .box import JobContext
from .start import ideal_frame


def choose_trial_state(context: JobContext) -> State:
    """Return the state at which a phase is tried before it runs."""
    system, phase = context.system, context.store.phase
    fraction = phase.stoichiometry if phase.has_own_sites else float(np.mean(phase.fractions))
    if phase.is_solution and phase.shared:  # the charges of both ions are needed
        fraction = float(np.clip(fraction, 0.1, 0.9))
    return State(system.temperatures_K[0], system.pressures_GPa[0], fraction)


def probe_potential(context: JobContext, log: Path) -> ProbedFrame:
    """Probe a potential, unless another phase has; raises `QuorumError` if runs had another."""
    known = context.potential.findings
    if "probe" not in known:
        known["probe"] = _probe_folders(context, log)
        known["probe"].probe.warn(context.potential.name)
    return ProbedFrame(*known["probe"])


def _probe_folders(context: JobContext, log: Path) -> ProbedFrame:
    """Repeat the probes of all phases that have runs, or take a first one."""
    stores = [Store(context.system, phase) for phase in context.system.phases]
    begun = [store for store in stores if store.has_blocks]
    found = None
    for store in begun:
        if stored := read_probed_frame(store.path):
            if not (found and all(map(np.array_equal, found.frame, stored.frame))):
                found = _probe_frame(context, log, stored.frame, stored.probe.members)
            stored.check_same(found.probe, store.path)
    if found:
        return found
    counts = (store.facts({}).get("n_members") for store in begun)
    n_members = next((n for n in counts if n is not None), None)
    # members may differ for one element only, and a melt begins with unnatural surroundings
    store = max(stores, key=lambda store: (len(store.phase.counts), not store.phase.is_melt))
    return _probe_frame(replace(context, store=store), log, None, n_members)


def _probe_frame(
    context: JobContext, log: Path, stored: Frame | None, kept: Members | int | None
) -> ProbedFrame:
    """Probe a stored frame, or else the phase of a job at rest, with the elements of all."""
    phase, state = context.store.phase, choose_trial_state(context)
    types = context.types_of([name for other in context.system.phases for name in other.counts])
    frame = stored or add_types(ideal_frame(context, state, np.random.default_rng(0)), [*types])
    with FilledBox(context.comm, context.potential, phase.name, log, frame) as box:
        if not (stored or phase.freedom == "fixed" or phase.molecule):
            is_guess = not (phase.table.lattice_A or phase.table.file)
            if box.relax_volume(state.pressure_GPa, is_guess):
                frame = frame._replace(cell_A=box.cell_A)
            box.set_cell(frame.cell_A)
        return ProbedFrame(frame, take_probe(box, context.potential.table.elements, kept))
