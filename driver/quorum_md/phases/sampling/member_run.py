"""A short run of one member by itself, which is linked to a state of the sampled potential.

The member has its own temperature and volume. Each potential evaluates the frames of the other
after the strain that takes the mean cell of one run to that of the other.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.stability import PhaseChanged, change_by
from ...units import EV_A3_GPA, thermal_energy_eV
from ..blocks.store import Block, Store, has_frames, unpack_frames
from ..system.grid import State
from ..system.phase import Phase
from .box import ROW_STEPS, Box, JobContext
from .chemistry.swaps import Exchanges
from .evaluator import Evaluator
from .link_run import BACKWARD, FORWARD
from .one_member import isolate_member
from .start import ANGLE, square_forces, stiffness_of
from .state_dynamics import StateDynamics

MEMBER = "member"  # begins the kind of these blocks, before the number of the member
RECORDED_STEPS = 600
_SETTLING_ROWS = 10  # before the time step is chosen again, and as many after that
_N_BACKWARD = 60  # frames of the member
_N_FORWARD = {False: 20, True: 60}  # frames of the sampled potential, by whether it is a surrogate
_FORWARD_STRIDE = 2  # rows between those of a new run
_MOST_STRAIN = 0.03  # in one step towards the member's volume
_MOST_STRAINS = 8
_LEAST_STRAIN = 1e-3
_ENERGY_TOLERANCE = 3e-3  # relative, as 0.333 counts as a third; the same in eV per atom is added


def name_kind(member: int) -> str:
    """Return the kind of the jobs of a member."""
    return f"{MEMBER}-{member}"


def count_link_steps(phase: Phase, has_stored_frames: bool, by_surrogate: bool) -> tuple[int, int]:
    """Return the evaluations that a link should take of its member and of the whole potential."""
    slowness = phase.slowness("state")
    n_forward = _N_FORWARD[by_surrogate]
    n_member = slowness * (RECORDED_STEPS + 2 * _SETTLING_ROWS * ROW_STEPS) + n_forward
    n_whole = 1 if by_surrogate else 1 + n_forward + _N_BACKWARD
    if not (by_surrogate or has_stored_frames):
        n_whole += slowness * n_forward * _FORWARD_STRIDE * ROW_STEPS
    return n_member + _N_BACKWARD, n_whole


def read_member_start(store: Store, state: State, member: int) -> Block:
    """Return the first block of a state; without its kept frames if a link cannot use these.

    They must have one composition, and must not have served this member before.
    """
    first = store.blocks("state", state)[0]
    is_used = any(not block["change"] for block in store.blocks(name_kind(member), state))
    if not (is_used or store.phase.has_swaps_at(state.fraction)):
        return first
    return {key: value for key, value in first.items() if not key.startswith("packed_")}


def run_member(
    context: JobContext,
    state: State,
    number: int,
    n_steps: int,
    start: Block,
    member: int,
    member_K: float,
    surrogate: JobContext | None = None,
) -> Block:
    """Run a member for `n_steps` recorded steps at its temperature, and link it to a state.

    `start` is the first block of that state, which a `surrogate` has run if one is given. The
    result has the keys of a state's block for the member's run, and the energies of both sides.
    """
    folder = context.store.folder(name_kind(member), state)
    log = folder / f"log-{number}.lammps"
    generator = context.generator(name_kind(member), state, number)
    link = _Link(context, surrogate, state, start, generator, log)
    block: dict[str, Any] = {"state": np.array(state), "member": member, "member_K": member_K}
    if context.failure:
        return block | {"change": context.failure, "steps": 0, "member_steps": 0}
    alone = isolate_member(context, member, folder)
    try:
        block |= link.run(alone, member, member_K, n_steps)
    except (PhaseChanged, QuorumError) as error:
        block["change"] = change_by(error)
    if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block | {"steps": link.n_member + link.n_whole, "member_steps": link.n_member}


class _Link:
    """The two sides of a link, and the evaluations that they have taken."""

    def __init__(
        self,
        context: JobContext,
        surrogate: JobContext | None,
        state: State,
        start: Block,
        generator: np.random.Generator,
        log: Path,
    ) -> None:
        self._whole = context
        self._sampled = surrogate or context
        self._phase = context.store.phase
        self._state = state
        self._start = start
        self._generator = generator
        self._log = log
        self.n_member = 0
        self.n_whole = 0

    def run(self, alone: JobContext, member: int, member_K: float, n_steps: int) -> dict[str, Any]:
        """Return the content of the block; raises `PhaseChanged` or `QuorumError`."""
        forward = self._sample_forward()
        expected_eV = self._evaluate_in_committee(forward[-1], member)
        label = f"member {member}"
        with Box(alone, label, self._log, forward[-1]) as box:
            try:
                _check_energy(box.set_up(), expected_eV, box.n_atoms)
                block, backward = self._sample_member(box, member_K, n_steps)
            finally:
                self.n_member += box.step
        strain = np.eye(3)
        if not self._phase.molecule:  # a strain would stretch its bonds
            cells_A = (
                np.mean([frame.cell_A for frame in side], axis=0) for side in (forward, backward)
            )
            strain = np.tril(np.linalg.solve(*cells_A))
        unstrained = [*forward, *_deform(backward, np.tril(np.linalg.inv(strain)))]
        rows = {
            "member_eV": self._evaluate(alone, label, [*_deform(forward, strain), *backward]),
            "sampled_eV": self._evaluate(self._sampled, self._sampled.potential.name, unstrained),
            "volume_A3": np.linalg.det([frame.cell_A for frame in unstrained]),
        }
        for key, values in rows.items():
            block[FORWARD + key], block[BACKWARD + key] = np.split(values, [len(forward)])
        return block | {"volume_ratio": np.linalg.det(strain)}

    def begin(self, box: Box, kelvin: float, stiffness_eV_A2: float) -> StateDynamics:
        """Start dynamics at a fixed composition, in which the atoms of a mixed crystal swap."""
        fraction = self._state.fraction
        state = self._state._replace(temperature_K=kelvin)
        run = StateDynamics(box, state, self._generator, None, self._phase.has_swaps_at(fraction))
        if self._phase.needs_exchanges_at(fraction) and not self._start.get("is_restrained"):
            run.exchanges = run.exchanges or Exchanges(box)
        run.begin({"stiffness_eV_A2": stiffness_eV_A2})
        run.exchanges = None  # they go on, but so short a run need not forget its arrangement
        return run

    def _sample_forward(self) -> list[Frame]:
        """Return frames of the sampled potential. Those of a surrogate are cheap to renew."""
        by_surrogate = self._sampled is not self._whole
        if not by_surrogate and has_frames(self._start):
            return unpack_frames(self._start)
        stride = _FORWARD_STRIDE * self._phase.slowness("state")
        name = self._sampled.potential.name
        with Box(self._sampled, name, self._log, Frame.last_of(self._start)) as box:
            try:
                run = self.begin(box, self._state.temperature_K, self._start["stiffness_eV_A2"])
                frames = [run.row(k)[0] for k in range(_N_FORWARD[by_surrogate] * stride)]
            finally:
                self.n_whole += 0 if by_surrogate else box.step
        return frames[stride - 1 :: stride]

    def _sample_member(
        self, box: Box, kelvin: float, n_steps: int
    ) -> tuple[dict[str, Any], list[Frame]]:
        """Return the block of the member's dynamics, and some of its frames."""
        if self._phase.freedom != "fixed" and not self._phase.molecule:
            self.n_member += _approach_pressure(box, kelvin, self._state.pressure_GPa)
        run = self.begin(box, kelvin, _measure_stiffness(box, kelvin))
        n_rows = _SETTLING_ROWS * self._phase.slowness("state")
        for number in range(2 * n_rows):
            run.row(number)
            if number == n_rows:  # its forces were too large in the frame of another potential
                box.set_timestep(_measure_stiffness(box, kelvin), ANGLE)
                box.set_up()
        block = run.record(n_steps)
        block |= box.outside(box.step - block["recorded_steps"])
        block["gaps_eV"] = block["gaps_eV"][:, :0]
        return block, run.frames[:: -(-len(run.frames) // _N_BACKWARD)]

    def _evaluate_in_committee(self, frame: Frame, member: int) -> float | None:
        """Return the energy in eV that the committee gives to a member; None if it has copies."""
        with Evaluator(self._whole, self._whole.potential.name, self._log, frame) as box:
            energy_eV = box.evaluate(frame.cell_A, frame.scaled @ frame.cell_A)[0]
            self.n_whole += 1
            return None if box.member_parts.distinct else energy_eV + box.gaps_eV()[member]

    def _evaluate(self, context: JobContext, label: str, frames: Sequence[Frame]) -> Array:
        """Return the energies (n,) of frames in eV."""
        energies_eV = []
        with Evaluator(context, label, self._log, frames[0]) as box:
            for frame in frames:
                box.set_types(frame.types)
                energies_eV.append(box.evaluate(frame.cell_A, frame.scaled @ frame.cell_A)[0])
                context.after_steps(1)
        if context is self._whole:
            self.n_whole += len(frames)
        elif context is not self._sampled:
            self.n_member += len(frames)
        return np.array(energies_eV)


def _check_energy(alone_eV: float, expected_eV: float | None, n_atoms: int) -> None:
    """Raise `QuorumError` if a member by itself is another potential than in its committee."""
    if expected_eV is None:
        return
    if abs(alone_eV - expected_eV) > _ENERGY_TOLERANCE * (abs(expected_eV) + n_atoms):
        fact = f"by itself it has the energy {alone_eV:.6g} eV"
        raise QuorumError(f"{fact}, but {expected_eV:.6g} eV in the committee")


def _deform(frames: Sequence[Frame], strain: Array) -> list[Frame]:
    return [frame._replace(cell_A=frame.cell_A @ strain) for frame in frames]


def _measure_stiffness(box: Box, kelvin: float) -> float:
    frame, forces = box.look()
    return stiffness_of(square_forces(forces, frame.types, len(box.masses_Da)), frame.types, kelvin)


def _approach_pressure(box: Box, kelvin: float, pressure_GPa: float) -> int:
    """Scale a box at rest until it would have a pressure when hot; return the evaluations.

    A barostat would overshoot such a change of the volume, and ring for the whole run.
    """

    def measure_excess_GPa() -> float:
        virial = np.mean([box.thermo(name) for name in ("pxx", "pyy", "pzz")])
        ideal_eV_A3 = box.n_atoms * thermal_energy_eV(kelvin) / np.linalg.det(box.cell_A)
        return float(virial * box.units.pressure_GPa + ideal_eV_A3 * EV_A3_GPA - pressure_GPa)

    excess_GPa = measure_excess_GPa()
    step = np.copysign(_MOST_STRAIN / 3, excess_GPa)
    for number in range(1, _MOST_STRAINS + 1):
        box.scale(np.exp(step))
        box.set_up()
        before_GPa = excess_GPa
        excess_GPa = measure_excess_GPa()
        modulus_GPa = max((before_GPa - excess_GPa) / step, 1e-9)
        step = np.clip(excess_GPa / modulus_GPa, -_MOST_STRAIN, _MOST_STRAIN)
        if abs(step) < _LEAST_STRAIN:
            return number
    return _MOST_STRAINS
