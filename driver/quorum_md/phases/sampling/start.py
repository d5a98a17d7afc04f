"""The first frame of a state: the volume at rest, the stiffness of the forces, and the melting."""

from __future__ import annotations

import numpy as np
from ase import Atoms
from scipy.sparse import csr_array
from scipy.spatial import KDTree

from ...base.arrays import Array, Integers
from ...base.reasons import Kind, Reason
from ...lammps.box import Frame, describe_missing_minimum
from ...lammps.stability import PhaseChanged
from ...neighbours import NeighborList
from ...units import thermal_energy_eV
from ..blocks.store import Block
from ..system.grid import State
from .box import Box, JobContext, seed_of
from .molecular.watch import watch_of

ANGLE = 0.2  # ω Δt of the runs at constant pressure
_CAVITY = 1.2  # radius in ρ^(−1/3); the holes of dense metallic melts have 0.8 to 1.15
_RATTLE_A = 0.03
HOTTER = 1.5  # factor on the temperature in each heating; a melt may be quenched by as much
_MOST_HEATINGS = 8
_HOTTER_MOLECULES = 1.3  # in every heating, as more would break them
_ANIONS = ("N", "O", "F", "S", "Cl", "Se", "Br", "I")
_N_CANDIDATES = 100  # ions of each sign in the worst places, among which one exchange is chosen
_SOFTEST_EV_A2 = 1e-3
_CAUTION = 4.0  # factor on the stiffness of a melt, after some of its atoms have changed


def ideal_frame(context: JobContext, state: State, generator: np.random.Generator) -> Frame:
    """The sites of a phase; those of a solution are occupied at random."""
    phase = context.store.phase
    atoms = phase.atoms
    if phase.is_solution or phase.has_swaps_at(state.fraction):
        atoms = phase.occupy(atoms, state.fraction, generator.permutation(phase.n_mixing))
    types = context.types_of(atoms.get_chemical_symbols())
    cell_A = phase.atoms.cell.array
    if volume_A3 := context.system.file.settings.state.volume_A3:
        cell_A = cell_A * (volume_A3 * phase.n_atoms / phase.atoms.get_volume()) ** (1 / 3)
    scaled = phase.atoms.get_scaled_positions(wrap=False)
    if phase.is_melt and not phase.molecule and (phase.shared or not phase.is_solution):
        scaled = scaled[np.argsort(separate_like_ions(phase.atoms))]
    return Frame(cell_A, scaled, types)


def has_cavity(frame: Frame) -> bool:
    """Return whether the atoms of a rectangular box leave room for a bubble."""
    lengths_A = frame.cell_A.diagonal()
    spacing_A = np.cbrt(lengths_A.prod() / len(frame.scaled))
    axes = (np.arange(0, length_A, spacing_A / 4) for length_A in lengths_A)
    probes_A = np.stack(np.meshgrid(*axes), axis=-1).reshape(-1, 3)
    atoms = KDTree(frame.scaled * lengths_A % lengths_A % lengths_A, boxsize=lengths_A)
    return bool(atoms.query(probes_A)[0].max() > _CAVITY * spacing_A)


def borrow_melt(context: JobContext, state: State, other: Block) -> Block:
    """Return the start of a binary melt, from the last frame of a block at another composition.

    As few atoms as possible get the other element.
    """
    phase = context.store.phase
    first, second = context.types_of(phase.axis)
    ties = context.generator("start", state, 0).random(phase.n_atoms)
    ranks = ((other["types"] != second) + ties).argsort().argsort()
    types = np.where(ranks < round(state.fraction * phase.n_atoms), second, first)
    frame = Frame.last_of(other)._replace(types=types)
    return {**frame._asdict(), "stiffness_eV_A2": other["stiffness_eV_A2"], "is_borrowed": True}


def separate_like_ions(atoms: Atoms) -> Integers:
    """Return the atom for each site, after all exchanges that lower a screened Coulomb energy.

    A melt without a crystal has a random arrangement, which a model of a salt has never seen.
    """
    order = np.arange(len(atoms))
    is_anion = np.isin(atoms.get_chemical_symbols(), _ANIONS)
    if is_anion.all() or not is_anion.any():
        return order
    spacing_A = (atoms.get_volume() / len(atoms)) ** (1 / 3)
    finder = NeighborList(cutoff=2 * spacing_A, full_list=True, n_threads=1)
    first, second, distances_A = finder.compute(atoms.positions, atoms.cell.array, True, "ijd")
    weights = np.exp(-4 * distances_A / spacing_A) * (first != second)
    couplings = csr_array((weights, (first, second)), shape=(len(atoms), len(atoms)))
    while True:
        potentials = couplings @ (is_anion[order] - is_anion.mean())
        ranked = np.argsort(potentials.round(9), kind="stable")
        anions = ranked[is_anion[order][ranked]][-_N_CANDIDATES:]
        cations = ranked[~is_anion[order][ranked]][:_N_CANDIDATES]
        gains = (
            potentials[anions, None] - potentials[cations] + couplings[anions][:, cations].toarray()
        )
        if gains.max() < 1e-9:
            return order
        row, column = np.unravel_index(gains.round(9).argmax(), gains.shape)
        pair = [anions[row], cations[column]]
        order[pair] = order[pair[::-1]]


def relax_volume(box: Box, state: State) -> None:
    """Scale the box downhill to the nearest minimum of U + PV; `QuorumError` if there is none."""
    phase = box.context.store.phase
    if phase.freedom == "fixed" or phase.molecule:  # scaling would stretch its bonds
        return

    if not box.relax_volume(state.pressure_GPa, not (phase.table.lattice_A or phase.table.file)):
        text = f"{phase.name}: {describe_missing_minimum(phase.atoms, state.pressure_GPa)}"
        raise box.context.system.file.error("phases", text)


def square_forces(forces: Array, types: Integers, n_types: int) -> Array:
    """(types,) Σ|F|² over the atoms of each type."""
    return np.bincount(types - 1, (forces**2).sum(axis=1), n_types).astype(float)


def stiffness_of(squares: Array, types: Integers, temperature_K: float) -> float:
    """⟨|F|²⟩/3kT in eV/Å², from Σ|F|² of each type, for the stiffest type that is not rare."""
    counts = np.bincount(types - 1, minlength=len(squares))
    common = counts >= min(5, counts.max())
    mean_square = (squares[common] / counts[common]).max()
    return max(float(mean_square) / (3 * thermal_energy_eV(temperature_K)), _SOFTEST_EV_A2)


def warm_up(box: Box, state: State, generator: np.random.Generator) -> float:
    """Warm a box that is at rest, and melt a melt; returns the stiffness in eV/Å²."""
    phase = box.context.store.phase
    box.set_up()
    before, at_rest = box.look()
    reach = " ".join([str(_RATTLE_A)] * 3)
    box.do(f"displace_atoms all random {reach} {seed_of(generator)} units box")
    box.set_up()
    after, forces = box.look()
    steps = after.scaled - before.scaled
    moved_A = np.linalg.norm((steps - steps.round()) @ after.cell_A)
    # with a margin for hot atoms, and for those of a melt that begin far from rest
    stiffness = 3 * np.linalg.norm(forces - at_rest) / moved_A * (3 if phase.is_melt else 1)
    stiffness = max(float(stiffness), _SOFTEST_EV_A2)
    stiffness = _at_fixed_volume(
        box, state.temperature_K, stiffness, _count_warming_steps(box), generator
    )
    if not phase.is_melt:
        return stiffness
    kelvin, watch = state.temperature_K, watch_of(phase, box.cell_A)
    n_steps = 300 * phase.slowness("state")
    for _ in range(_MOST_HEATINGS):
        kelvin = _HOTTER_MOLECULES * state.temperature_K if phase.molecule else HOTTER * kelvin
        start = box.look()[0].scaled
        stiffness = _at_fixed_volume(box, kelvin, HOTTER * stiffness, n_steps, generator)
        frame = box.look()[0]
        if change := watch.of_bonds(frame.scaled, frame.cell_A):
            raise PhaseChanged(change)
        steps = frame.scaled - start
        is_stuck = watch.of_flow(steps - steps.round(), frame.cell_A)
        if not is_stuck and not watch.of_frame(frame.scaled, frame.cell_A):
            return stiffness
    raise PhaseChanged(
        Reason(Kind.DOES_NOT_MELT, f"it is not molten at {kelvin:.0f} K", level="invalid")
    )


def relax_changed_atoms(
    box: Box, state: State, start: Block, generator: np.random.Generator
) -> float:
    """Let a borrowed melt make room for its new atoms; returns the stiffness in eV/Å²."""
    stiffness = _CAUTION * start["stiffness_eV_A2"]
    return _at_fixed_volume(
        box, state.temperature_K, stiffness, _count_warming_steps(box), generator
    )


def _count_warming_steps(box: Box) -> int:
    return 50 if box.context.store.phase.has_short_states else 100


def _at_fixed_volume(
    box: Box, kelvin: float, stiffness_eV_A2: float, n_steps: int, generator: np.random.Generator
) -> float:
    """Run with a thermostat, and return the stiffness at the end."""
    box.set_timestep(stiffness_eV_A2, ANGLE)
    box.start_langevin("nve", kelvin, generator)
    box.set_up()
    box.steps(n_steps - 40)
    values = []
    for _ in range(4):
        box.steps(10)
        frame, forces = box.look()
        squares = square_forces(forces, frame.types, len(box.masses_Da))
        values.append(stiffness_of(squares, frame.types, kelvin))
    box.do("unfix quorum_move", "unfix quorum_bath")
    return float(np.mean(values))
