"""Checks of a potential in LAMMPS before anything runs: each takes a few evaluations."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np

from ..._material.box import Frame, trial_log
from ...errors import QuorumError
from ...lammps.replica import check_masses
from ...units import thermal_energy_eV
from .._grid import State
from .anchor_run import energy_at, scaled_box
from .box import Bench, Box
from .start import ideal_frame, relax_volume

_RATTLE = 0.04  # in ρ^(−1/3)
_JUMP_KT = 0.01  # largest energy per atom that a shift at the cutoff may make
_SCALING_EV = 1e-4  # largest difference per atom of the scaled potential from the user's


def checked_facts(bench: Bench) -> dict[str, Any]:
    """Masses, members and volume of a phase; raises `QuorumError` if it cannot be run."""
    system, phase = bench.system, bench.store.phase
    state = State(
        system.temperatures_K[0], system.pressures_GPa[0], float(np.mean(phase.fractions))
    )
    generator = np.random.default_rng(0)
    with trial_log(system.file) as log:
        with Box(bench, phase.name, log, ideal_frame(bench, state, generator)) as box:
            facts = _facts(box, state)
            frame = box.look()[0]
        spacing_A = facts["volume_at_rest_A3"] ** (1 / 3)
        noise_A = generator.normal(0, _RATTLE * spacing_A, (phase.n_atoms, 3))
        frame = frame._replace(scaled=frame.scaled + noise_A @ np.linalg.inv(frame.cell_A))
        _check_scaling(bench, log, frame, state)
    return facts


def _facts(box: Box, state: State) -> dict[str, Any]:
    elements = box.bench.system.file.settings.potential.elements
    if not box.has_fix("gjf"):
        raise QuorumError("this LAMMPS has no fix gjf; take 22 Jul 2025 or later, with EXTRA-FIX")
    if box.bench.system.file.settings.state.nuclei == "path-integrals" and not find_spec("ipi"):
        text = "nuclei: i-PI is not installed; run `pip install 'quorum-md[ipi]'`"
        raise box.bench.system.file.error("state", text)
    check_masses("elements", elements, box.masses_Da.tolist())
    box.set_up()
    relax_volume(box, state)
    box.set_up()
    return {
        "masses_Da": dict(zip(elements, box.masses_Da.tolist(), strict=True)),
        "mass_commands": box.bench.potential.mass_commands,
        "n_members": len(box.gaps_eV()),
        "volume_at_rest_A3": float(np.linalg.det(box.cell_A)) / box.n_atoms,
    }


def _check_jump(box: Box, state: State) -> None:
    """Compare the potential with its shifted form. A tail correction mends the jump in a melt."""
    potential, is_melt = box.bench.potential, box.bench.store.phase.is_melt
    if potential.has_tail and is_melt:
        return
    box.do("pair_modify tail no")
    energy_eV = box.set_up()
    box.do("pair_modify shift yes")
    jump_eV = abs(box.set_up() - energy_eV) / box.n_atoms
    if jump_eV > _JUMP_KT * thermal_energy_eV(state.temperature_K):
        advice = "add `pair_modify shift yes`"
        if potential.has_tail:
            advice = "a tail correction mends that only in a melt: write `shift yes` for `tail yes`"
        raise QuorumError(
            f"{potential.name}: the energy jumps at the cutoff by {1e3 * jump_eV:.2g} meV per "
            f"atom, which no force feels; {advice}"
        )


def _check_scaling(bench: Bench, log: Path, frame: Frame, state: State) -> None:
    """Compare the scaled potential with the user's, and the user's with its shifted form."""
    name = bench.potential.name
    with Box(bench, name, log, frame) as box:
        energy_eV = box.set_up()
        _check_jump(box, state)
    if bench.store.phase.molecule:  # its anchor scales the forces itself
        return
    with scaled_box(bench, f"{name} under hybrid/scaled", log, frame, state.temperature_K) as box:
        if bench.store.phase.is_melt:
            box.do("thermo_style custom step pe c_quorum_fluid")
        quarter_eV, half_eV, whole_eV = (energy_at(box, part) for part in (0.25, 0.5, 1.0))
    gaps_eV = np.array([whole_eV - energy_eV, whole_eV - 3 * half_eV + 2 * quarter_eV])
    if np.abs(gaps_eV).max() > _SCALING_EV * box.n_atoms:
        raise QuorumError(
            f"{name}: has {energy_eV:.6g} eV, but {whole_eV:.6g} eV under hybrid/scaled, or "
            "does not scale with it; give pair_coeff once for every pair of types, without mixing "
            "(for pair_style eam: one file of eam/alloy)"
        )
