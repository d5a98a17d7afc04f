"""Checks of a potential in LAMMPS before anything runs: each takes a few evaluations."""

from __future__ import annotations

from collections import Counter
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np
from scipy.integrate import simpson

from ...base.arrays import Array
from ...base.crashes import crash_as_error
from ...errors import QuorumError, warn
from ...lammps.box import FilledBox, Frame, include_script, trial_log
from ...lammps.probe import describe_net_charge, read_charges_e, refuse_unless_begun
from ...models.checks.derivatives import describe_wrong_size
from ...structures.lengths import MOST_GROWTH
from ...units import BOLTZMANN_EV_K, EV_A3_GPA, thermal_energy_eV
from ..system.alloy.solution import NOT_COVERED
from ..system.grid import State
from ..system.input import ICES
from .anchor_run import energy_at, scaled_box
from .box import Box, JobContext
from .chemistry.swaps import Exchanges, Swaps, explain_failed_swaps
from .defects import DEFECTS, measure_defects
from .potential import check_scalable
from .probe import choose_trial_state, probe_potential
from .scatter import measure_proton_scatter_eV, scatter_eV
from .start import ideal_frame, relax_volume

COLDEST_K = "coldest_K"  # the fact down to which a range needs no new check; no folder keeps it
_RATTLE = 0.04  # in ρ^(−1/3)
_JUMP_KT = 0.01  # largest energy per atom that a shift at the cutoff may make
# range of the logarithm of lengths over which work is measured, and numbers of boxes in it
_STRAINS, _N_BOXES = (-0.04, 0.12), (17, 65, 513)
_THERMAL_STRAINS = -0.02, 0.02
_WORK_KT = 0.1  # largest energy per atom that the pressure misses, for a unit change of ln V
_SCALING_EV = 1e-4  # largest difference per atom of the scaled potential from the user's


def checked_facts(context: JobContext) -> dict[str, Any]:
    """Probe, masses, members and volume of a phase; raises `QuorumError` if it cannot be run."""
    system, phase = context.system, context.store.phase
    check_scalable(system.file, context.potential)
    state = choose_trial_state(context)
    generator = np.random.default_rng(0)
    styles = [
        " ".join(line.words) for line in context.potential.lines if line.words[0] == "pair_style"
    ]
    crash = (
        f"LAMMPS has crashed with `{''.join(styles[-1:])}` for {phase.name}, alone or under "
        "hybrid/scaled; take another pair style, or `quorum pin`"
    )
    with crash_as_error(system.file.error("potential", crash)), trial_log(system.file) as log:
        probed = probe_potential(context, log)
        with Box(context, phase.name, log, ideal_frame(context, state, generator)) as box:
            facts = _facts(box, state)
            frame = box.look()[0]
        at_rest = frame
        spacing_A = facts["volume_at_rest_A3"] ** (1 / 3)
        noise_A = generator.normal(0, _RATTLE * spacing_A, (phase.n_atoms, 3))
        frame = frame._replace(scaled=frame.scaled + noise_A @ np.linalg.inv(frame.cell_A))
        if context.potential.is_indirect:
            _check_written_out(context, log, frame)
        facts[COLDEST_K] = _check_scaling(context, log, frame, state)
        _check_size(context, log, frame)
        label = f"the swaps of {phase.name}"
        if phase.is_solution:
            with explain_failed_swaps(context), Box(context, label, log, frame) as box:
                targets = dict(zip(phase.axis, (1 - state.fraction, state.fraction), strict=True))
                Swaps(box, state.temperature_K, targets, generator).start(np.zeros(2))
                box.set_up()
        if phase.finds_order:
            with explain_failed_swaps(context), scaled_box(context, label, log, frame, 1.0) as box:
                Exchanges(box).start(state.temperature_K, generator, is_scaled=True)
                box.set_up()
        if phase.is_quenched:
            facts["scatter_eV"] = scatter_eV(context, log)
        if phase.table.structure in ICES:
            facts["proton_scatter_eV"] = measure_proton_scatter_eV(context, log)
        facts[DEFECTS] = measure_defects(context, log, at_rest)
    if faults := [*probed.probe.faults, *context.potential.findings.get("faults", ())]:
        facts["faults"] = faults
    return facts | {"probe": probed}


def _facts(box: Box, state: State) -> dict[str, Any]:
    elements = box.context.system.file.settings.potential.elements
    if not box.has_fix("gjf"):
        raise QuorumError("this LAMMPS has no fix gjf; take 22 Jul 2025 or later, with EXTRA-FIX")
    if box.context.system.file.settings.state.nuclei == "path-integrals" and not find_spec("ipi"):
        text = "nuclei: i-PI is not installed; run `pip install 'quorum-md[ipi]'`"
        raise box.context.system.file.error("state", text)
    box.set_up()
    _check_charges(box)
    relax_volume(box, state)
    box.set_up()
    phase, volume_A3 = box.context.store.phase, float(np.linalg.det(box.cell_A))
    if phase.table.file and (growth := volume_A3 / phase.atoms.get_volume()) > MOST_GROWTH:
        warn(
            f"{phase.name}: has {growth:.2g} times the volume of {phase.table.file} at rest; check "
            "the lengths and the space group of that file, and the potential"
        )
    bulk_energy_eV = measure_bulk_energy_eV(box)
    return {
        "bulk_energy_eV": bulk_energy_eV,
        "enthalpy_at_rest_eV": _estimate_least_enthalpy_eV(box, state, bulk_energy_eV),
        "masses_Da": {
            element: float(box.masses_Da[elements.index(element)]) for element in elements
        },
        "mass_commands": box.context.potential.mass_commands,
        "n_members": len(box.gaps_eV()),
        "volume_at_rest_A3": volume_A3 / box.n_atoms,
    }


def measure_bulk_energy_eV(box: Box) -> float:
    """The bulk modulus of a box at rest, times its volume per atom."""
    cell_A, pressures = box.cell_A, []
    for strain in (*_THERMAL_STRAINS, 0.0):
        box.set_cell(np.exp(strain) * cell_A)
        box.set_up()
        pressures.append(sum(map(box.thermo, ("pxx", "pyy", "pzz"))) / 3)
    modulus_GPa = (pressures[0] - pressures[1]) * box.units.pressure_GPa / 3
    return float(
        modulus_GPa / np.ptp(_THERMAL_STRAINS) / EV_A3_GPA * np.linalg.det(cell_A) / box.n_atoms
    )


def _estimate_least_enthalpy_eV(box: Box, state: State, bulk_energy_eV: float) -> float:
    """Return U + PV per atom at the minimum next to the present volume, to second order."""
    volume_eV_GPa = np.linalg.det(box.cell_A) / box.n_atoms / EV_A3_GPA
    pressure_GPa = sum(map(box.thermo, ("pxx", "pyy", "pzz"))) / 3 * box.units.pressure_GPa
    enthalpy_eV = box.energy_eV() / box.n_atoms + state.pressure_GPa * volume_eV_GPa
    if box.context.store.phase.freedom != "fixed" and bulk_energy_eV > 0:
        enthalpy_eV -= ((pressure_GPa - state.pressure_GPa) * volume_eV_GPa) ** 2 / (
            2 * bulk_energy_eV
        )
    return float(enthalpy_eV)


def _check_charges(box: Box) -> None:
    """Refuse Coulomb forces among atoms that have no charge, and a box that has a net charge."""
    potential, phase = box.context.potential, box.context.store.phase
    if potential.table.atom_style != "charge":
        return
    own_e = dict(zip(potential.table.elements, read_charges_e(box), strict=True))
    if any(own_e[old] != own_e[new] for old, new, *_ in phase.transmutations):
        raise QuorumError(
            f"{phase.name}: its box {phase.atoms.get_chemical_formula()} rounds the formula, which "
            "changes its charge; give fractions or atoms with which all numbers are whole"
        )
    if phase.is_solution and (
        potential.has_model or len({own_e.get(element) for element in phase.axis}) > 1
    ):
        found = " and ".join(f"{element} {own_e.get(element, 0):+g}" for element in phase.axis)
        found = "a model that sets the charges" if potential.has_model else f"the charges {found}"
        raise QuorumError(f"{phase.name}: fractions: got them with {found}, {NOT_COVERED}")
    counts = Counter(box.context.symbols_of(box.look()[0].types))
    if potential.table.script and (problem := describe_net_charge(own_e, counts)):
        _refuse(box.context, f"{phase.name}: {problem}", box.context.store.is_in_begun_run)
    styles = " ".join(line.text for line in potential.lines if line.words[0] == "pair_style")
    if "coul" not in styles or any(own_e.values()):
        return
    if "coul/long long off" in " ".join(styles.split()) or len(phase.counts) == 1:
        return
    advice, atoms = "add `set type 1 charge …` for each type", phase.of_file
    if atoms is not None and atoms.get_initial_charges().any():
        charges_e = dict(
            zip(box.context.types_of([*atoms.symbols]), atoms.get_initial_charges(), strict=True)
        )
        commands = (f"`set type {kind} charge {charges_e[kind]:g}`" for kind in sorted(charges_e))
        advice = f"those of {phase.table.file} are not used, so add {' and '.join(commands)}"
    raise QuorumError(f"{potential.name}: has Coulomb forces, but sets no charge; {advice}")


def _check_work(box: Box) -> float:
    """Compare the change of the energy with the work of the pressure, as the box is stretched.

    They differ if the energy jumps, or if the forces are not its gradient. Returns the temperature
    in K down to which their difference is harmless.
    """
    potential = box.context.potential
    # a kspace style is tuned anew for each box, and a tail correction stands for the jump
    if potential.has("kspace_style") or potential.has_tail:
        return 0.0
    # a melt begins with surroundings that it never has later, so a crystal is the better test
    phases, is_melt = box.context.system.phases, box.context.store.phase.is_melt
    if is_melt and not all(phase.is_melt for phase in phases):
        return 0.0
    # to one crystal, a jump that it never reaches is only another zero of energy
    strains = _STRAINS if is_melt or len(phases) > 1 else _THERMAL_STRAINS
    limit_eV = _WORK_KT * thermal_energy_eV(box.context.system.temperatures_K[1])
    for n_boxes in _N_BOXES:  # a bond-order potential switches steeply, and needs many
        if (miss_eV := missed_work_eV(box, np.linspace(*strains, n_boxes))) < limit_eV:
            return miss_eV / (_WORK_KT * BOLTZMANN_EV_K)
    fact = (
        f"its forces miss {1e3 * miss_eV:.2g} meV per atom of its energy, as when that jumps at "
        "the cutoff"
    )
    if not potential.table.script:
        _refuse_model(box.context, f"{fact}; take a model whose stress is the slope of its energy")
        return 0.0  # the fault is a fact of the phase
    advice = "let each table end at 0, and take coul/dsf for coul/wolf"
    raise QuorumError(f"{potential.name}: {fact}; {advice}")


def _refuse_model(context: JobContext, problem: str) -> None:
    """Raise `QuorumError` for a problem of a model, if any; only warn if the folder has runs."""
    if problem:
        is_begun = any(context.system.file.folder.glob("*/*/*.npz"))
        _refuse(context, f"{context.potential.name}: {problem}", is_begun)


def _refuse(context: JobContext, problem: str, is_begun: bool) -> None:
    """Raise `QuorumError`, or else warn and keep the problem for the facts of the phases."""
    for fault in refuse_unless_begun(problem, is_begun):
        warn(fault)
        context.potential.findings.setdefault("faults", {})[fault] = None


def _check_size(context: JobContext, log: Path, frame: Frame) -> None:
    """Compare a frame with its doubled cell, once for a model that may keep its first size."""
    potential = context.potential
    if "size" in potential.findings or not potential.table.model.endswith(".py"):
        return
    potential.findings["size"] = True
    scaled = np.vstack([frame.scaled % 1, frame.scaled % 1 + [0, 0, 1]]) / [1, 1, 2]
    doubled = Frame(frame.cell_A * [[1], [1], [2]], scaled, np.tile(frame.types, 2))
    energies_eV = []
    for own in frame, doubled:
        with FilledBox(context.comm, potential, potential.name, log, own) as box:
            energies_eV.append(box.set_up() / box.n_atoms)
    _refuse_model(context, describe_wrong_size(*energies_eV))


def missed_work_eV(box: Box, strains: Array) -> float:
    """The change of the energy that is no work of the pressure, per atom and unit of ln V.

    A steep part of a table also misses some work, but less on a finer grid; that does not count.
    """
    cell_A, energies_eV, virials_eV = box.cell_A, [], []
    for strain in strains:
        box.set_cell(np.exp(strain) * cell_A)
        energies_eV.append(box.set_up())
        trace_GPa = sum(map(box.thermo, ("pxx", "pyy", "pzz"))) * box.units.pressure_GPa
        virials_eV.append(trace_GPa / EV_A3_GPA * np.linalg.det(box.cell_A))
    box.set_cell(cell_A)
    work_eV, coarse_eV = (simpson(virials_eV[::k], x=strains[::k]) for k in (1, 2))
    miss_eV = abs(energies_eV[-1] - energies_eV[0] + work_eV)
    if len(strains) == _N_BOXES[-1]:
        miss_eV -= abs(work_eV - coarse_eV)
    return float(miss_eV / (3 * np.ptp(strains) * box.n_atoms))


def _check_jump(box: Box, state: State) -> float:
    """Compare the potential with its shifted form. A tail correction fixes the jump in a melt.

    Returns the temperature in K down to which the jump is harmless.
    """
    potential, is_melt = box.context.potential, box.context.store.phase.is_melt
    if potential.has_tail and is_melt:
        return 0.0
    box.do("pair_modify tail no")
    energy_eV = box.set_up()
    box.do("pair_modify shift yes")
    jump_eV = abs(box.set_up() - energy_eV) / box.n_atoms
    if jump_eV > _JUMP_KT * thermal_energy_eV(state.temperature_K):
        advice = "add `pair_modify shift yes`"
        if potential.has_tail:
            advice = "a tail correction fixes that only in a melt: write `shift yes` for `tail yes`"
        raise QuorumError(
            f"{potential.name}: the energy jumps at the cutoff by {1e3 * jump_eV:.2g} meV per "
            f"atom, which no force feels; {advice}"
        )
    return jump_eV / (_JUMP_KT * BOLTZMANN_EV_K)


def _check_written_out(context: JobContext, log: Path, frame: Frame) -> None:
    """Compare a script with the commands that LAMMPS has echoed for it, which the jobs use."""
    potential, energies_eV = context.potential, []
    for commands in (include_script(potential, log), potential.commands):
        with FilledBox(context.comm, potential, potential.name, log, frame, commands) as box:
            energies_eV.append(box.set_up())
    if np.ptp(energies_eV) > _SCALING_EV * len(frame.types):
        raise QuorumError(
            f"{potential.name}: has {energies_eV[0]:.6g} eV, but {energies_eV[1]:.6g} eV with its "
            "commands for another box; write them out, without variables and branches"
        )


def _check_scaling(context: JobContext, log: Path, frame: Frame, state: State) -> float:
    """Compare the scaled potential with the user's, and the user's with its shifted form.

    Returns the temperature in K down to which all differences are harmless.
    """
    name = context.potential.name
    with Box(context, name, log, frame) as box:
        energy_eV = box.set_up()
        coldest_K = _check_jump(box, state)
        if context.store.phase.molecule:  # its anchor scales the forces itself
            return coldest_K
        coldest_K = max(coldest_K, _check_work(box))
    with scaled_box(context, f"{name} under hybrid/scaled", log, frame, state.temperature_K) as box:
        if context.store.phase.is_melt:
            box.do("thermo_style custom step pe c_quorum_fluid")
        quarter_eV, half_eV, whole_eV = (energy_at(box, part) for part in (0.25, 0.5, 1.0))
    if abs(2 * half_eV - whole_eV) > _SCALING_EV * box.n_atoms and not context.potential.has_tail:
        raise QuorumError(
            f"{name}: LAMMPS cannot scale {2 * half_eV - whole_eV:.3g} eV of its energy, such as "
            "the dispersion of a kspace_style; give that part a long cutoff in its place"
        )
    gaps_eV = np.array([whole_eV - energy_eV, whole_eV - 3 * half_eV + 2 * quarter_eV])
    if np.abs(gaps_eV).max() > _SCALING_EV * box.n_atoms:
        raise QuorumError(
            f"{name}: has {energy_eV:.6g} eV, but {whole_eV:.6g} eV under hybrid/scaled, or "
            "does not scale with it; give pair_coeff once for every pair of types, without mixing"
        )
    return coldest_K
