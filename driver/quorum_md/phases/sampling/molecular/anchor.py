"""A period of the anchor of a molecular phase: to the reference and back, in a fixed box.

The atoms move on λ U + (1 − λ)(U_ref + μ U_rep) by BAOAB, with the forces of U from LAMMPS. In a
melt the repulsion U_rep keeps molecules from overlapping as long as U is evaluated. It is switched
off and on again at λ = 0. λ follows a cosine, and μ its cube.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from ....base.arrays import Array
from ....base.reasons import Kind, kind_of
from ....errors import QuorumError
from ....lammps.box import Frame
from ....lammps.stability import LEAVES_SITES, PhaseChanged, change_by
from ....units import thermal_energy_eV
from ...blocks.store import Block
from ...system.grid import State
from ...system.molecules import Molecule
from ..anchor_run import ANGLE, CHUNK, OF_START, SETTLING_STEPS, anchor_start
from ..box import JobContext
from ..evaluator import Evaluator
from ..potential import without_alarm
from .reference import OF_REFERENCE, Reference, Repulsion, fitted_reference, free_energy_eV
from .watch import watch_of

_DAMPING_STEPS = {False: 20, True: 50}  # of a crystal and of a melt
_ROW_STEPS = 10  # between two looks at the bonds and the sites
_MOST_FRAMES = 16  # of the state, from which the periods begin in turn

_Evaluate = Callable[[Array], tuple[float, Array]]  # energy and forces from positions (N, 3)


def molecular_start(context: JobContext, state: State, blocks: Sequence[Block]) -> dict[str, Any]:
    """`anchor_start`, with the parameters of the reference and frames to begin with."""
    phase, molecule = context.store.phase, _molecule_of(context)
    start: dict[str, Any] = anchor_start(context, state, blocks)
    cell_A, frames_A = start["cell_A"], []
    for block in blocks:
        for own_A, scaled in zip(block["kept_cells_A"], block["kept_scaled"], strict=True):
            frames_A.append(molecule.in_cell(molecule.whole(scaled) @ own_A, own_A, cell_A))
    sites_A = None if phase.is_melt else molecule.whole(start["scaled"]) @ cell_A
    kT_eV, last_A = thermal_energy_eV(state.temperature_K), np.array(frames_A[-_MOST_FRAMES:])
    start |= fitted_reference(molecule, last_A, cell_A, sites_A, kT_eV)
    return start | {"frames_A": last_A, "reference_eV": free_energy_eV(molecule, start, kT_eV)}


def _molecule_of(context: JobContext) -> Molecule:
    assert context.store.phase.molecule is not None
    return context.store.phase.molecule


def run_molecular_anchor(
    context: JobContext, state: State, number: int, leg_steps: int, start: Block
) -> Block:
    """Run a period; its block is that of `run_anchor`, with "reference_eV" per atom."""
    phase, generator = context.store.phase, context.generator("anchor", state, number)
    log = context.store.folder("anchor", state) / f"log-{number}.lammps"
    label = f"the thermodynamic integration of {phase.name} at {state.words(phase, context.system)}"
    keys = (*OF_START, *OF_REFERENCE, "frames_A", "reference_eV")
    block: dict[str, Any] = {key: start[key] for key in keys if key in start}
    if context.failure:
        return block | {"change": context.failure, "leg_steps": leg_steps, "steps": 0}
    positions_A = _first_frame_A(_molecule_of(context), start, number)
    frame = Frame(start["cell_A"], positions_A @ np.linalg.inv(start["cell_A"]), start["types"])
    with Evaluator(context, label, log, frame, without_alarm(context.potential)) as box:
        period = Period(context, start, positions_A, generator)
        try:
            works_eV = period.works_eV(
                lambda places_A: box.evaluate(frame.cell_A, places_A), leg_steps
            )
            block |= {"works_eV": works_eV, "change": ""}
        except (PhaseChanged, QuorumError) as error:
            block["change"] = change_by(error)
        block |= {"leg_steps": leg_steps, "steps": box.step}
    if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block


def _first_frame_A(molecule: Molecule, start: Block, number: int) -> Array:
    """(N, 3) one of the frames, far in time from that of the last period.

    A crystal's molecules are at the periodic images of their sites.
    """
    frames_A, cell_A = start["frames_A"], start["cell_A"]
    molecules_A = frames_A[-1 - int(number * 0.618 % 1 * len(frames_A))]
    if "spring_eV_A2" in start:
        steps = molecules_A @ np.linalg.inv(cell_A) - molecule.whole(start["scaled"])
        steps = molecule.centres(steps)
        molecules_A = molecules_A - ((steps - steps[0]).round() + steps[0])[:, None] @ cell_A
    return np.reshape(molecules_A, (-1, 3))


class Period:
    """Langevin dynamics in units in which the time step is 1, and all atoms have one mass."""

    def __init__(
        self, context: JobContext, start: Block, positions_A: Array, generator: np.random.Generator
    ) -> None:
        self.context, self.phase, self.generator = context, context.store.phase, generator
        self.cell_A, kT_eV = start["cell_A"], thermal_energy_eV(float(start["state"][0]))
        self.reference = Reference(_molecule_of(context), start)
        self.repulsion = Repulsion(start, kT_eV) if self.phase.is_melt else None
        self.watch = watch_of(self.phase, self.cell_A, start["scaled"])
        angle = ANGLE * context.system.file.settings.run.timestep_factor
        self.mobility = angle**2 / float(start["stiffness_eV_A2"])
        if self.repulsion:
            size = _molecule_of(context).size
            factor = np.sqrt(max(start["stiffness_eV_A2"] / self.repulsion.stiffness_eV_A2, 1.0))
            self._scaling = np.kron(np.eye(size) + (factor * size**0.5 - 1) / size, np.eye(3))
        self.memory = np.exp(-1 / _DAMPING_STEPS[self.phase.is_melt])
        speed_A = (self.mobility * kT_eV) ** 0.5
        self.kick_A = speed_A * (1 - self.memory**2) ** 0.5
        self.positions_A = positions_A.copy()
        self.velocities_A = speed_A * generator.normal(size=positions_A.shape)

    def works_eV(self, potential: _Evaluate, leg_steps: int) -> Array:
        """F − F_ref per atom by the way to the reference, and by the way back."""
        reference, repulsion, positions_A = self.reference, self.repulsion, self.positions_A

        def to_reference(coupling: float) -> tuple[float, Array]:
            energy_eV, forces = potential(positions_A)
            own_eV, own = reference.evaluate(positions_A)
            if repulsion:
                repulsion_eV, pushes = repulsion.evaluate(positions_A)
                own_eV, own = own_eV + repulsion_eV, own + pushes
            return energy_eV - own_eV, own + coupling * (forces - own)

        def to_gas(coupling: float) -> tuple[float, Array]:
            assert repulsion is not None
            energy_eV, pushes = repulsion.evaluate(positions_A)
            return energy_eV, reference.evaluate(positions_A)[1] + coupling * pushes

        falling = (1 + np.cos(np.linspace(0, np.pi, leg_steps + 1))) / 2
        self._leg(to_reference, np.ones(SETTLING_STEPS + leg_steps // 10))
        works_eV = np.array([-self._leg(to_reference, falling), 0.0])
        if repulsion:  # its energy rises steeply towards μ = 0
            works_eV[0] -= self._leg(to_gas, falling**3, is_gas=True)
            works_eV[1] += self._leg(to_gas, falling[::-1] ** 3, is_gas=True)
        works_eV[1] += self._leg(to_reference, falling[::-1])
        return works_eV / self.phase.n_atoms

    def _leg(
        self,
        evaluate: Callable[[float], tuple[float, Array]],
        couplings: Array,
        is_gas: bool = False,
    ) -> float:
        """Take a step between each two couplings, and return the work in eV.

        `evaluate` gives the derivative of the energy by the coupling, and the forces. With `is_gas`
        it needs no potential: the steps are no progress, and the molecules have lighter centres.
        """
        positions_A, velocities_A = self.positions_A, self.velocities_A
        scale = self._scale_centres if is_gas else np.asarray
        slopes_eV = np.empty(len(couplings) - 1)
        for step, coupling in enumerate((couplings[1:] + couplings[:-1]) / 2):
            positions_A += scale(velocities_A) / 2
            velocities_A *= self.memory
            velocities_A += self.generator.normal(0, self.kick_A, positions_A.shape)
            positions_A += scale(velocities_A) / 2
            slopes_eV[step], forces = evaluate(coupling)
            velocities_A += self.mobility * scale(forces)
            if (step + 1) % _ROW_STEPS == 0:
                self._look((step + 1) % CHUNK == 0)
                self.context.after_steps(0 if is_gas else _ROW_STEPS)
        return float(slopes_eV @ np.diff(couplings))

    def _scale_centres(self, vectors: Array) -> Array:
        """Return vectors (N, 3) whose mean over each molecule is enlarged.

        Applied to velocities and forces alike, this lowers the mass of the translations. Molecules
        then get out of each other's way as fast as the repulsion allows, not as their bonds do.
        """
        return np.reshape(vectors.reshape(-1, len(self._scaling)) @ self._scaling, (-1, 3))

    def _look(self, at_order: bool) -> None:
        scaled, watch = self.positions_A @ np.linalg.inv(self.cell_A), self.watch
        if not self.phase.is_melt:
            watch.displacements(scaled[watch.order_of(scaled, self.cell_A)], self.cell_A)
        change = (watch.of_frame if at_order else watch.of_bonds)(scaled, self.cell_A)
        if change or watch.has_strays:
            raise PhaseChanged(change or LEAVES_SITES)
