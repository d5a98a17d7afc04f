"""A period of an anchor: from the potential to a reference of known free energy, and back.

The box is fixed. The atoms move on λ U + (1 − λ) U_ref with λ = cos²(π t / 2L), for legs of L
steps. The integrator of Grønbech-Jensen and Farago has exact positions in a harmonic well at any
stable time step: Mol. Phys. 111, 983 (2013), doi:10.1080/00268976.2012.760055.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
from ase import Atoms
from ase.neighborlist import neighbor_list

from ...base.arrays import Array, Integers
from ...base.reasons import Kind, Reason, kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.potential import ForceField
from ...lammps.stability import LEAVES_SITES, PhaseChanged, Watch, change_by
from ...units import thermal_energy_eV
from ..blocks.reference import FLUID_REACH, FLUID_STRENGTH, fluid_sigma_A
from ..blocks.store import Block, has_frames, unpack_frames
from ..system.alloy.sites import arrangements
from ..system.grid import State
from .box import Box, JobContext, seed_of
from .chemistry.lone_style import supply_lone_style
from .chemistry.mixing import relies_on_mixing, write_out_mixing
from .chemistry.swaps import NO_SWAPS, Exchanges
from .molecular.watch import watch_of
from .potential import COUPLING, REST, scaled_commands
from .sites import MOST_REPEATS

ANGLE = 0.3  # ω Δt
SETTLING_STEPS = 200
CHUNK = 100  # steps between two looks; a leg has a whole number of them
_SUBSTEPS = (1, 2, 4)
_FRAME_STRIDE = 7  # between the starts of two cycles; prime to the number of frames
_STUCK = 0.8  # least distance of two atoms after a period, over that before it
_LEAST = 1e-7  # λ, by which the energy is divided
STICKS = Reason(
    Kind.STICKS, "atoms that met in the Uhlenbeck–Ford fluid stick together", level="invalid"
)
AGAINST_STICKING = "take `quorum pin`, or fit the model to disordered melts too"


@contextmanager
def scaled_box(
    context: JobContext, label: str, log: object, frame: Frame, kelvin: float
) -> Iterator[Box]:
    """Open a box whose potential is scaled by λ; that of a melt has the reference fluid too."""
    potential = context.potential
    with ExitStack() as stack:
        if context.store.phase.is_melt and relies_on_mixing(potential):
            folder = stack.enter_context(TemporaryDirectory(prefix="quorum-"))
            with Box(context, label, log, frame) as plain:
                potential = write_out_mixing(plain, Path(folder, "mixed"))
        commands = _list_scaled_commands(context, potential, frame, kelvin)
        box = stack.enter_context(Box(context, label, log, frame, commands))
        yield stack.enter_context(supply_lone_style(box))


def _list_scaled_commands(
    context: JobContext, potential: ForceField, frame: Frame, kelvin: float
) -> list[str]:
    commands = [f"variable {COUPLING} equal 1", f"variable {REST} equal 1-v_{COUPLING}"]
    if not context.store.phase.is_melt:
        return [*commands, *scaled_commands(potential)]
    sigma_A = fluid_sigma_A(float(np.linalg.det(frame.cell_A)) / len(frame.types))
    unit_eV = context.system.energy_unit_eV
    commands += scaled_commands(potential, f"ufm {FLUID_REACH * sigma_A!r}")
    strength = FLUID_STRENGTH * thermal_energy_eV(kelvin) / unit_eV
    commands += [
        f"pair_coeff * * ufm {strength!r} {sigma_A!r}",
        "compute quorum_fluid all pair ufm",
    ]
    return commands


def energy_at(box: Box, coupling: float) -> float:
    """The energy of a `scaled_box` at this λ in eV, without that of the reference."""
    box.do(f"variable {COUPLING} equal {coupling}")
    energy_eV = box.set_up()
    if not box.context.store.phase.is_melt:
        return energy_eV
    return energy_eV - (1 - coupling) * box.scalar_of_compute("quorum_fluid") * box.units.energy_eV


def anchor_start(context: JobContext, state: State, blocks: Sequence[Block]) -> dict[str, object]:
    """The frame and the springs of all periods of an anchor, from the blocks of its state."""
    phase, frame = context.store.phase, Frame.last_of(blocks[-1])
    weights = [len(block["volume_A3"]) for block in blocks]

    def mean(key: str) -> np.ndarray:
        return np.average([block[key] for block in blocks], axis=0, weights=weights)

    cell_A, volumes_A3 = (
        mean("mean_cell_A"),
        np.concatenate([block["volume_A3"] for block in blocks]),
    )
    volume_A3 = volumes_A3.mean()
    state = state._replace(fraction=float(blocks[-1].get("fixed_fraction", state.fraction)))
    if "fraction" in blocks[-1]:  # take the volume of the composition of this frame
        fractions = np.concatenate([block["fraction"] for block in blocks])
        line = np.polynomial.Polynomial.fit(fractions, volumes_A3, 1)
        state = state._replace(fraction=float(fractions[-1]))
        volume_A3, volumes_A3 = line(state.fraction), volumes_A3 - line(fractions)
    cell_A *= (volume_A3 / np.linalg.det(cell_A)) ** (1 / 3)
    start = {"state": np.array(state), "stiffness_eV_A2": mean("stiffness_eV_A2")}
    start["structure_factor"] = phase.n_atoms * volumes_A3.var() / volume_A3**2
    if phase.is_melt:
        return start | frame._replace(cell_A=cell_A)._asdict()
    offsets = mean("offsets")
    square_A2 = np.concatenate([block["square_A2"] for block in blocks]).mean()
    square_A2 -= ((offsets @ cell_A) ** 2).sum(axis=1).mean()
    start["spring_eV_A2"] = 3 * thermal_energy_eV(state.temperature_K) / square_A2
    sites = phase.atoms.get_scaled_positions(wrap=False)
    sites += np.tile(offsets, (phase.n_atoms // len(offsets), 1))
    return start | Frame(cell_A, sites, frame.types)._asdict()


OF_START = (*Frame._fields, "state", "stiffness_eV_A2", "structure_factor", "spring_eV_A2")


def draw_start_frame(context: JobContext, start: Block, generator: np.random.Generator) -> Frame:
    """Return the frame of a period. Those of a random alloy average over its arrangements."""
    phase = context.store.phase
    frame = Frame.last_of(start)
    if not (phase.alloy and phase.is_quenched):
        return frame
    atoms = next(arrangements(phase.atoms, phase.alloy, seed_of(generator)))
    return frame._replace(types=context.types_of([*atoms.symbols]))


def sort_atoms(context: JobContext, types: Integers) -> Integers:
    """Return an order by type in which the two elements of a molten solution are neighbours."""
    phase = context.store.phase
    keys = types + np.isin(types, context.types_of(phase.axis)) * len(
        context.potential.table.elements
    )
    return np.argsort(keys * phase.is_melt, kind="stable")


def choose_frame(number: int, n_frames: int) -> int:
    """Return the index of the frame that a cycle begins with, far from that of the last cycle."""
    return -1 - _FRAME_STRIDE * number % n_frames


def _vary_melt(context: JobContext, state: State, number: int, frame: Frame) -> Frame:
    """Give a melt the positions of a kept frame, as cycles with one start share its noise."""
    first = context.store.blocks("state", state)[0]
    if not has_frames(first):
        return frame
    frames = unpack_frames(first)
    kept = frames[choose_frame(number, len(frames))]
    scaled = np.empty_like(kept.scaled)
    scaled[sort_atoms(context, frame.types)] = kept.scaled[sort_atoms(context, kept.types)]
    return frame._replace(scaled=scaled)


def run_anchor(
    context: JobContext, state: State, number: int, leg_steps: int, start: Block
) -> Block:
    """Run a period. Its "works_eV" are ∫ (U − U_ref) dλ per atom, with λ falling and rising.

    The reference lets atoms come closer than the phase does, where a potential may be much steeper.
    So a period whose run fails is repeated with each step divided into more "substeps".
    """
    spent = 0
    for substeps in (
        n_substeps for n_substeps in _SUBSTEPS if n_substeps >= start.get("substeps", 1)
    ):
        block = _attempt(context, state, number, substeps * leg_steps, start, ANGLE / substeps)
        spent += block["steps"]
        if kind_of(block["change"]) != Kind.RUN_FAILS:
            break
    return {**block, "leg_steps": leg_steps, "substeps": substeps, "steps": spent}


def _attempt(
    context: JobContext, state: State, number: int, leg_steps: int, start: Block, angle: float
) -> Block:
    phase, generator = context.store.phase, context.generator("anchor", state, number)
    frame, kelvin = draw_start_frame(context, start, generator), state.temperature_K
    if phase.is_melt:
        is_root = context.comm.rank == 0
        frame = context.comm.bcast(_vary_melt(context, state, number, frame) if is_root else None)
    log = context.store.folder("anchor", state) / f"log-{number}.lammps"
    label = f"the thermodynamic integration of {phase.name} at {state.words(phase, context.system)}"
    block: dict[str, Any] = {key: start[key] for key in OF_START if key in start}
    if context.failure:
        return block | {"change": context.failure, "steps": 0}
    with scaled_box(context, label, log, frame, kelvin) as box:
        exchanges = Exchanges(box) if phase.needs_exchanges_at(state.fraction) else None
        box.set_timestep(float(start["stiffness_eV_A2"]), angle)
        offset_eV = _begin(box, start, leg_steps, generator)
        if exchanges:  # they end in the ideal solution, as all elements have the same springs
            exchanges.start(kelvin, generator, is_scaled=True)
            box.set_up()
        try:
            block |= switch(box, frame, leg_steps, offset_eV, exchanges)
        except (PhaseChanged, QuorumError) as error:
            block["change"] = change_by(error)
        block["steps"] = box.step
    if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block


def _begin(box: Box, start: Block, leg_steps: int, generator: np.random.Generator) -> float:
    """Start the dynamics. Returns the energy that the summed gap leaves out, for its digits."""
    kelvin, unit_eV = float(start["state"][0]), box.units.energy_eV
    reference = "c_quorum_fluid"
    if box.context.store.phase.is_melt:
        box.do("thermo_style custom step pe c_quorum_fluid")
    else:
        spring = float(start["spring_eV_A2"]) / unit_eV
        box.do(f"variable quorum_spring equal v_{REST}*{spring!r}")
        box.do("fix quorum_springs all spring/self v_quorum_spring")
        box.do("compute quorum_moved all msd com yes", "thermo_style custom step pe")
        reference = f"{0.5 * spring * box.n_atoms!r}*c_quorum_moved[4]"
    half_eV, whole_eV = energy_at(box, 0.5), energy_at(box, 1.0)
    constant = (2 * half_eV - whole_eV) / unit_eV  # a tail correction is not scaled
    angle = f"PI*(step>v_quorum_begin)*(step-v_quorum_begin)/{leg_steps}"
    fluid = f"v_{REST}*{reference}" if box.context.store.phase.is_melt else "0"
    energy = f"(c_thermo_pe-({constant!r})-{fluid})/v_{COUPLING}+({constant!r})"
    box.draw_velocities(kelvin, generator)
    box.do(
        f"variable quorum_begin equal {SETTLING_STEPS}",
        f"variable {COUPLING} equal {_LEAST}+{1 - _LEAST}*(1+cos({angle}))/2",
        f"variable quorum_work equal ({energy}-({whole_eV / unit_eV!r})-{reference})*sin({angle})",
        f"fix quorum_move all gjf {kelvin} {kelvin} $(10*dt) {seed_of(generator)} vel vfull",
        f"fix quorum_work all ave/time 2 {CHUNK // 2} {CHUNK} v_quorum_work",
    )
    box.set_up()
    return whole_eV


def switch(
    box: Box, frame: Frame, leg_steps: int, offset_eV: float, exchanges: Exchanges | None
) -> dict[str, object]:
    phase = box.context.store.phase
    watch = watch_of(phase, frame.cell_A, frame.scaled)
    sums = []
    now = frame
    n_chunks, ends = (SETTLING_STEPS + 2 * leg_steps) // CHUNK, [frame.scaled]
    for number in range(n_chunks):
        now = _run_chunk(box, watch, now)
        sums.append(box.scalar_of_fix("quorum_work") * (CHUNK // 2) * box.units.energy_eV)
        _, scaled, types = now
        # all periods begin with one arrangement, whose memory would be an error that they share
        is_halfway = number == (SETTLING_STEPS + leg_steps // 2) // CHUNK
        if exchanges and is_halfway and not exchanges.has_forgotten(types):
            return {"change": NO_SWAPS}
        if not SETTLING_STEPS // CHUNK <= number < n_chunks - 2:
            ends.append(scaled)
        if change := watch.of_frame(scaled, frame.cell_A):
            return {"change": change}
    if phase.is_melt and box.context.potential.has_model:
        # The reference fluid brings any atoms together, also like ions, which a fit has never seen.
        *before_A, late_A, last_A = (_closest_A(scaled, frame.cell_A) for scaled in ends)
        if max(late_A, last_A) < _STUCK * min(before_A):
            return {"change": STICKS}
    weight = np.sin(np.pi * np.arange(2, leg_steps + 1, 2) / leg_steps).sum()
    legs = np.reshape(sums[SETTLING_STEPS // CHUNK :], (2, -1)).sum(axis=1)
    works_eV = (legs * [1, -1] / weight + offset_eV) / box.n_atoms
    return {"works_eV": works_eV, "change": "", "has_sliding_layers": watch.has_sliding_layers}


def _run_chunk(box: Box, watch: Watch, before: Frame) -> Frame:
    """Run to the next look. Steps that end away from the sites are repeated, at the same λ."""
    for _ in range(MOST_REPEATS):
        box.steps(CHUNK)
        frame = box.look()[0]
        if watch.is_on_sites(frame.scaled, frame.cell_A):
            return frame
        box.do(f"variable quorum_begin equal $(v_quorum_begin+{CHUNK})")
        box.restore_atoms(before)
    raise PhaseChanged(LEAVES_SITES)


def _closest_A(scaled: Array, cell_A: Array) -> float:
    """Least distance of two atoms; at most that of the densest packing."""
    reach_A = (2**0.5 * np.linalg.det(cell_A) / len(scaled)) ** (1 / 3)
    atoms = Atoms(scaled_positions=scaled, cell=cell_A, pbc=True)
    return float(neighbor_list("d", atoms, reach_A).min(initial=reach_A))
