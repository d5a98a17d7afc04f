"""A block of a vacancy: one atom of a crystal is switched off in stages, at constant pressure.

The atoms move on λ U_N + (1 − λ)(U_(N−1) + a spring on the last atom), with forces from two
instances of LAMMPS, by BAOAB: Leimkuhler and Matthews, doi:10.1093/amrx/abs010. Sites move with
the centre of the other atoms. Walls half way along the bonds keep neighbours out of the empty site.
"""

from __future__ import annotations

import contextlib
import copy
from collections import defaultdict
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.stability import LEAVES_SITES, PhaseChanged, change_by
from ...units import EV_A3_GPA, thermal_energy_eV
from ..blocks.store import Block
from ..system.grid import State
from .box import JobContext
from .evaluator import Evaluator

_ANGLE, _FRICTION = 0.35, 0.6  # ω Δt, and γ/ω
_VOLUME_STEPS, _VOLUME_PART = 10, 0.5  # steps between two moves of ln V, which relax it by a part
_STRAIN = 1e-3  # of the volume, by which the modulus is measured
_SHELL, _WALL, _STRAY = 1.25, 4.0, 0.8  # in bonds; a wall's stiffness over the spring's; in bonds
KIND = "vacancy"
# λ of the stages; they crowd at 0, where neighbours come close to the atom that is switched off
COUPLINGS = tuple(((np.arange(8) / 7) ** 2).tolist())
ROW_STEPS, SETTLING_STEPS = 4, 80  # between two rows; before the first one of a stage
RELAXING_STEPS = 200  # before the first stage of a block


class _Dynamics:
    """Langevin dynamics of the two boxes, in units in which the mass and the time step are 1."""

    def __init__(self, boxes: list[Evaluator], state: State, start: Block) -> None:
        self.whole, self.rest = boxes
        self.context, self.state = self.whole.context, state
        self.kT_eV, self.spring = thermal_energy_eV(state.temperature_K), start["stiffness_eV_A2"]
        angle = _ANGLE * self.context.system.file.settings.run.timestep_factor
        self.mobility, self.memory = angle**2 / self.spring, np.exp(-_FRICTION * angle)
        self.cell_A, self.sites = start["cell_A"], start["scaled"]
        steps = start["last_scaled"] - self.sites
        steps -= steps[0]
        steps -= steps.round()
        self.moved_A = (steps - steps.mean(axis=0)) @ self.cell_A
        bonds = self.sites[-1] - self.sites[:-1]
        bonds -= bonds.round()
        lengths_A = np.linalg.norm(bonds @ self.cell_A, axis=1)
        self.bond_A = lengths_A.min()
        self.near = np.flatnonzero(lengths_A < _SHELL * self.bond_A)
        self.halves = bonds[self.near] / 2
        self.directions = bonds[self.near] @ self.cell_A / lengths_A[self.near, None]
        self.modulus_eV = self._modulus_eV()

    def _modulus_eV(self) -> float:
        """B V without a relaxation of the atoms, which bounds the steps of the volume."""
        virials_eV = []
        for factor in (1.0, 1 - _STRAIN / 3):
            self.whole.evaluate(factor * self.cell_A, factor * self._positions_A())
            virials_eV.append(self.whole.virial_eV().trace() / 3)
        work_eV = self.state.pressure_GPa / EV_A3_GPA * np.linalg.det(self.cell_A)
        return float((virials_eV[1] - virials_eV[0]) / _STRAIN + work_eV)

    def _positions_A(self) -> Array:
        return np.asarray(self.sites @ self.cell_A + self.moved_A)

    def _forces(self, coupling: float, needs_both: bool) -> Array:
        """Forces at this λ; with `needs_both` also `gap_eV`, the derivative of the energy by λ."""
        positions_A, moved_A = self._positions_A(), self.moved_A - self.moved_A[:-1].mean(axis=0)
        forces, square_A2 = np.zeros_like(moved_A), moved_A[-1] @ moved_A[-1]
        depths_A = ((moved_A[self.near] - self.halves @ self.cell_A) * self.directions).sum(axis=1)
        depths_A = np.maximum(depths_A, 0.0)
        forces[self.near] = -_WALL * self.spring * depths_A[:, None] * self.directions
        forces[-1] = -(1 - coupling) * self.spring * moved_A[-1]
        forces[:-1] -= forces.sum(axis=0) / (len(forces) - 1)
        self.own_eV = 0.5 * self.spring * ((1 - coupling) * square_A2 + _WALL * depths_A @ depths_A)
        self.touches, self.gap_eV = depths_A.any(), -0.5 * self.spring * square_A2
        for box, weight, sign in ((self.whole, coupling, 1), (self.rest, 1 - coupling, -1)):
            if weight or needs_both:
                energy_eV, own = box.evaluate(self.cell_A, positions_A[: box.n_atoms])
                forces[: box.n_atoms] += weight * own
                self.gap_eV += sign * energy_eV
        if needs_both and (moved_A**2).sum(axis=1).max() > (_STRAY * self.bond_A) ** 2:
            raise PhaseChanged(LEAVES_SITES)
        return forces

    def _move_volume(self, coupling: float, noise: float) -> None:
        """A Brownian step of ln V, by the virials of the last evaluation."""
        parts = (self.whole, coupling), (self.rest, 1 - coupling)
        virial_eV = (
            sum(weight * box.virial_eV().trace() for box, weight in parts if weight)
            - 2 * self.own_eV
        )
        work_eV = self.state.pressure_GPa / EV_A3_GPA * np.linalg.det(self.cell_A)
        force_eV = virial_eV / 3 + (len(self.sites) + 1) * self.kT_eV - work_eV
        mobility = _VOLUME_PART / self.modulus_eV
        factor = np.exp((mobility * force_eV + (2 * mobility * self.kT_eV) ** 0.5 * noise) / 3)
        self.cell_A, self.moved_A = factor * self.cell_A, factor * self.moved_A

    def stage(self, coupling: float, n_steps: int, generator: np.random.Generator) -> Block:
        """Settle at this λ and run n steps; returns their rows."""
        speed_A, shape = (self.mobility * self.kT_eV) ** 0.5, self.moved_A.shape
        velocities_A, noise = speed_A * generator.normal(size=shape), generator.normal()
        rows: dict[str, list[Any]] = defaultdict(list)
        for step in range(1, SETTLING_STEPS + n_steps + 1):
            self.moved_A = self.moved_A + velocities_A / 2
            velocities_A *= self.memory
            velocities_A += speed_A * (1 - self.memory**2) ** 0.5 * generator.normal(size=shape)
            self.moved_A += velocities_A / 2
            is_row = step % ROW_STEPS == 0
            velocities_A += self.mobility * self._forces(coupling, is_row)
            if is_row and step > SETTLING_STEPS:
                rows["energies_eV"].append(self.gap_eV)
                rows["touches"].append(self.touches)
                if coupling in (0, 1):
                    rows["gaps_eV"].append((self.whole if coupling else self.rest).gaps_eV())
            if step % _VOLUME_STEPS == 0:
                # the mean of two numbers in a row gives the exact variance in a harmonic well
                last, noise = noise, generator.normal()
                self._move_volume(coupling, (last + noise) / 2)
                self.context.after_steps(_VOLUME_STEPS)
        return rows


def steps_of_block(stage_steps: int) -> int:
    """All steps of a block that records so many in each stage."""
    return RELAXING_STEPS + len(COUPLINGS) * (SETTLING_STEPS + stage_steps)


def run_vacancy(
    context: JobContext, state: State, number: int, n_steps: int, start: Block
) -> Block:
    """Run all stages for n steps each; λ falls in even blocks and rises in odd ones.

    The two ends share their random numbers, so that the noise of the far atoms may cancel in
    the difference of the members' gaps.
    """
    phase, generator = context.store.phase, context.generator(KIND, state, number)
    label = f"the vacancy of {phase.name} at {state.words(phase, context.system)}"
    frame, twin = Frame.last_of(start), generator.spawn(1)[0]
    frames = frame, Frame(frame.cell_A, frame.scaled[:-1], frame.types[:-1])
    logs = [
        context.store.folder(KIND, state) / f"log-{number}-{part}.lammps"
        for part in ("all", "rest")
    ]
    block: dict[str, Any] = {"spring_eV_A2": start["stiffness_eV_A2"], "is_rising": number % 2}
    block |= {"steps": steps_of_block(n_steps), "recorded_steps": n_steps}
    if context.failure:
        return block | {"change": context.failure}
    with contextlib.ExitStack() as stack:
        boxes = [
            stack.enter_context(Evaluator(context, label, *pair))
            for pair in zip(logs, frames, strict=True)
        ]
        dynamics, stages = _Dynamics(boxes, state, start), {}
        try:
            couplings = COUPLINGS if number % 2 else COUPLINGS[::-1]
            dynamics.stage(couplings[0], RELAXING_STEPS - SETTLING_STEPS, generator)
            for coupling in couplings:
                own = copy.deepcopy(twin) if coupling in (0, 1) else generator
                stages[coupling] = dynamics.stage(coupling, n_steps, own)
            block |= _content([stages[coupling] for coupling in COUPLINGS])
            block |= boxes[1].outside(0)
        except (PhaseChanged, QuorumError) as error:
            block["change"] = change_by(error)
    for log in (
        logs if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS else ()
    ):
        log.unlink()
    return block


def _content(stages: list[Block]) -> dict[str, Any]:
    """Rows of all stages, and those of the ends with the empty site first."""
    ends = stages[0], stages[-1]
    return {
        "energies_eV": np.column_stack([stage["energies_eV"] for stage in stages]),
        "gaps_eV": np.stack([stage["gaps_eV"] for stage in ends], axis=1),
        "touches": np.array(ends[0]["touches"]),
        "change": "",
    }
