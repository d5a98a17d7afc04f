"""The trial that fits a pair potential to a state, and decides whether its cycles go that way.

A friction is the dissipation per atom of a switch, times its steps. No decision reads a clock, so
that a seed gives the same result on a busy machine.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from ....base.arrays import Array
from ....errors import QuorumError, warn
from ....lammps.box import Frame
from ....lammps.stability import PhaseChanged
from ....units import thermal_energy_eV
from ...blocks.reference import FLUID, GAS, QUICK_LOSS_KT, SPRINGS
from ...blocks.store import PAIR_TRIAL, Block, unpack_frames
from ...system.grid import State
from ..anchor_run import ANGLE, anchor_start, sort_atoms
from ..box import JobContext
from ..evaluator import Evaluator
from .cycle import EQUILIBRATION_STEPS, open_evaluator, switch_from_state
from .fit import PairTables, compute_spacing_A, fit_pair_tables
from .kernel import load_kernel
from .switches import PAIR_ANGLE, Switches

TRIAL_STEPS = 30  # evaluations of the potential, unless switches are needed
KERNEL_COST = 0.03  # time of a step of the kernel, over that of a cheap potential
_FITTED_ATOMS = 3000  # of all frames in the fit, for each element
_FLUID_CUTOFF = 1.9  # in ρ^(−1/3); a shorter table leaves out too much of the fluid
_INNER_STEPS = 1000
_LOW_FRICTION_KT = 150.0  # towards the fluid; that towards the gas is higher
_N_PAIR_FRAMES = 8
_MEMORY_STEPS = 15  # friction over the dissipation of an instant switch, without slow relaxation
# dissipation of an instant switch that needs no further test, and that rules the pairs out
_CLOSE_KT, _FAR_KT = 0.035, 0.12
_SMALL_LOSS_KT = 0.01
_LEGS = (50, 200)
_LONG_DIRECT_STEPS = 10_000
_LEAST_GAIN = 2.0  # in variance times steps, over switches of the potential to the reference
_STEP_RATIOS = (20, 80)  # steps of the second stage over those of the first


def make_trial_start(context: JobContext, state: State, blocks: Sequence[Block]) -> Block:
    """Return the start of an anchor, with scaled "frames" (frames, N, 3) of its state."""
    start: dict[str, Any] = anchor_start(context, state, blocks)
    if context.store.phase.is_solution:
        order = sort_atoms(context, start["types"])
        start |= {key: start[key][order] for key in ("scaled", "types")}
    return add_frames(context, start, blocks[0])


def add_frames(context: JobContext, start: Block, first_block: Block) -> Block:
    """Return a start with the "frames" that the first block of its state has kept."""
    frames = unpack_frames(first_block)
    if not context.store.phase.is_solution:
        return {**start, "frames": np.array([frame.scaled for frame in frames])}
    # with the atoms sorted by type, only as many change their element as the compositions differ by
    scaled = [frame.scaled[sort_atoms(context, frame.types)] for frame in frames]
    return {**start, "frames": np.array(scaled)}


def run_trial(context: JobContext, state: State, number: int, _: int, start: Block) -> Block:
    """Run a trial. If it chooses the pairs, its block is the start of cycles with a "reference"."""
    block: dict[str, Any] = {"change": "", "steps": 0}
    if context.failure:
        return block | {"rejection": str(context.failure)}
    try:
        load_kernel()
    except QuorumError as error:
        warn(f"the free energies take several times longer without pair potentials: {error}")
        return block
    with open_evaluator(context, PAIR_TRIAL, state, number, Frame.last_of(start)) as box:
        trial = _Trial(box, start, context.generator(PAIR_TRIAL, state, number))
        try:
            block |= trial.run()
        except (PhaseChanged, QuorumError) as error:
            block["rejection"] = str(error)
        return block | trial.measured | {"steps": box.step}


class _Trial:
    """The fit to a state, and the dissipation of both stages with it."""

    def __init__(self, box: Evaluator, start: Block, generator: np.random.Generator) -> None:
        self._start = start
        self._n_atoms = box.n_atoms
        self._kT_eV = thermal_energy_eV(float(start["state"][0]))
        # The kernel does not share a box among ranks. An expensive potential on many ranks still
        # takes as long as a cheap one on a single rank.
        n_ranks = 1 if box.potential.is_divisible else box.comm.size
        self._kernel_cost = KERNEL_COST * math.sqrt(n_ranks)
        self.measured: dict[str, Any] = {}  # kept also if the pairs are rejected
        frame = Frame.last_of(start)
        values = [box.evaluate(frame.cell_A, scaled @ frame.cell_A) for scaled in start["frames"]]
        box.context.after_steps(len(values))
        energies_eV, forces = (np.array(column) for column in zip(*values, strict=True))
        self._energies_kT = energies_eV / (box.n_atoms * self._kT_eV)
        n_fitted = math.ceil(_FITTED_ATOMS * len({*frame.types}) / box.n_atoms)
        frames = [frame._replace(scaled=scaled) for scaled in start["frames"][-n_fitted:]]
        self._tables: PairTables = box.comm.bcast(
            fit_pair_tables(frames, forces[-n_fitted:] / self._kT_eV)
        )
        references = [SPRINGS]
        if box.context.store.phase.is_melt:
            has_room = self._tables.cutoff_A > _FLUID_CUTOFF * compute_spacing_A(frame)
            references = [FLUID, GAS] if has_room else [GAS]
        self._candidates = [
            Switches(box, frame, start, self._tables, reference, generator)
            for reference in references
        ]

    def run(self) -> dict[str, Any]:
        """Return the start of the cycles, or the "rejection" of the pair potential."""
        of_state_kT = self._compute_gaps_of_state_kT()
        instant_kT = self._n_atoms * of_state_kT.var(ddof=1) / 2  # if the gaps are normal
        self.measured["by_variance_kT"] = instant_kT
        if not instant_kT < _FAR_KT:
            return {"rejection": "the energies differ too much"}
        frictions_kT = self._measure_inner_frictions_kT()
        switches = self._candidates[int(np.argmin(frictions_kT))]
        inner_kT = min(frictions_kT)
        # by Gibbs and Bogoliubov, the free energy of the first stage lies between the mean gaps
        bracket_kT = self._sample_gaps_of_pairs_kT(switches).mean() - of_state_kT.mean()
        self.measured |= {"by_means_kT": bracket_kT / 2, "inner_frictions_kT": frictions_kT}
        is_skewed = bracket_kT / 2 > 2 * instant_kT + _SMALL_LOSS_KT  # as by another chemical order
        instant_kT = max(abs(bracket_kT) / 2, instant_kT, 1e-9)
        if not instant_kT < _FAR_KT:
            return {"rejection": "the structures differ too much"}
        direct_kT = frictions_kT[0] * PAIR_ANGLE / ANGLE
        outer_kT = _MEMORY_STEPS * instant_kT
        if instant_kT > _CLOSE_KT or is_skewed:
            losses_kT = self._measure_losses_kT(switches)
            self.measured["losses_kT"] = losses_kT
            if not is_converging(losses_kT, direct_kT):
                return {"rejection": "a longer switch dissipates no less"}
            outer_kT = max(outer_kT, float(np.mean(losses_kT * _LEGS)))
        if direct_kT < _LEAST_GAIN * (outer_kT**0.5 + (self._kernel_cost * inner_kT) ** 0.5) ** 2:
            return {"rejection": "it saves too little"}
        ratio = np.clip(math.sqrt(inner_kT / (self._kernel_cost * outer_kT)), *_STEP_RATIOS)
        return {
            **{key: value for key, value in self._start.items() if key != "frames"},
            **self._tables._asdict(),
            "reference": switches.reference,
            "step_ratio": round(ratio),
            "inner_friction_kT": inner_kT,
            "expected_friction_eV": outer_kT * self._kT_eV,
        }

    def _compute_gaps_of_state_kT(self) -> Array:
        """Return U − U_pairs per atom, for the frames of the state."""
        switches = self._candidates[0]
        of_pairs_kT = []
        for scaled in self._start["frames"]:
            switches.place(scaled)
            of_pairs_kT.append(switches.compute_energies_kT()[0])
        return np.asarray(self._energies_kT - of_pairs_kT)

    def _sample_gaps_of_pairs_kT(self, switches: Switches) -> Array:
        """Return U − U_pairs per atom, for frames of the equilibrated pair potential."""
        switches.equilibrate(EQUILIBRATION_STEPS)
        gaps_kT = []
        for _ in range(_N_PAIR_FRAMES):
            switches.equilibrate(EQUILIBRATION_STEPS // _N_PAIR_FRAMES)
            gaps_kT.append(switches.run_mixture(np.zeros(1))[0])
        return np.array(gaps_kT)

    def _measure_inner_frictions_kT(self) -> list[float]:
        """Return the friction of the second stage for each reference that is worth a try."""
        frictions_kT = []
        for switches in self._candidates:
            falling_kT, rising_kT = switches.cycle_to_reference(_INNER_STEPS)
            # one cycle cannot resolve less than a few kT in the whole box
            loss_kT = max((rising_kT - falling_kT) / 2, 3 / self._n_atoms)
            frictions_kT.append(float(_INNER_STEPS * loss_kT))
            if frictions_kT[-1] < _LOW_FRICTION_KT:
                break
        return frictions_kT

    def _measure_losses_kT(self, switches: Switches) -> Array:
        """Return the dissipation per atom of the first stage, for each of the two lengths."""
        equilibrated = switches.scaled
        losses_kT = []
        for number, leg_steps in enumerate(_LEGS):
            falling_kT = switch_from_state(switches, self._start, -1 - number, leg_steps)
            switches.place(equilibrated)
            switches.equilibrate(EQUILIBRATION_STEPS)
            losses_kT.append((switches.switch_potential(leg_steps, True) - falling_kT) / 2)
        return np.array(losses_kT)


def is_converging(losses_kT: Array, direct_friction_kT: float) -> bool:
    """Return whether little dissipation is left if two lengths are extrapolated in 1/steps.

    What is left belongs to a slow structure. It may be that of a long switch on the direct route.
    """
    lasting_kT = np.diff(losses_kT * _LEGS)[0] / np.diff(_LEGS)[0]
    allowed_kT = max(QUICK_LOSS_KT, direct_friction_kT / _LONG_DIRECT_STEPS)
    return bool(-_CLOSE_KT < lasting_kT < allowed_kT)
