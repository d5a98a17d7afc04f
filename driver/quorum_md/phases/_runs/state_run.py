"""A block of dynamics of one phase at one state, at constant pressure."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

import numpy as np

from ..._material.box import Frame
from ..._material.npt import integrator
from ..._material.stability import PhaseChanged, change_by
from ..._reasons import Kind, kind_of
from ...arrays import Array
from ...errors import QuorumError
from ...units import EV_A3_GPA, thermal_energy_eV
from .._grid import State
from .._molecular.watch import watch_of
from .._phase import Phase
from .box import Bench, Box
from .start import ANGLE, ideal_frame, relax_volume, square_forces, stiffness_of, warm_up
from .store import Block, pack_frames
from .swaps import EVERY, NO_SWAPS, Exchanges, Swaps, changes_eV

ROW_STEPS = EVERY  # steps between two rows
_LOOK_ROWS = 10  # rows between two looks at the density waves
_TUNING_STEPS, _MOST_TUNINGS = 150, 12  # steps with one μ, and how many μ are tried
_KEPT_FRAMES = 8  # of a block of a molecular phase, for its anchor
_PACKED_FRAMES = 20  # of the first block of a state, for a pair potential
_PATIENCE = 6  # a block of a slow melt goes on until it has flowed, up to this many lengths
_LOOSER = 1.11  # factor on the lengths of a melt whose first start has frozen or failed
_LEAST_CHANGES = 5  # of the composition, in a block
_N_CHANGED, _N_CHANGING = 12, 2  # atoms whose element is changed on trial; blocks that end so
COMPOSITION = "composition"  # the kind of the blocks of `run_at_composition`


def settling_steps(phase: Phase) -> int:
    """Steps before the first row of a state."""
    return (500 if phase.is_melt else 300) * phase.slowness("state")


def run_state(bench: Bench, state: State, number: int, n_steps: int, start: Block | None) -> Block:
    """Run a block, from the end of `start` or else from the ideal sites.

    A block of number 0 settles first, and so does one whose start "is_shared" with another. Raises
    `QuorumError` if LAMMPS refuses the potential; what goes wrong in the dynamics is the block's
    "change".
    """
    phase, block = bench.store.phase, _attempt(bench, state, number, n_steps, start)
    can_loosen = start is None and phase.is_melt and phase.freedom != "fixed" and not phase.molecule
    if can_loosen and kind_of(block["change"]) in (Kind.FREEZES, Kind.RUN_FAILS, Kind.BOILS):
        # A salt expands by a third on melting. At the volume of its crystal it freezes again, or is
        # heated to pressures that its model has not seen, or overshoots when it is released.
        again = _attempt(bench, state, number, n_steps, None, _LOOSER)
        block = {**again, "steps": block["steps"] + again["steps"]}
    if block["change"] and start is None and phase.is_melt:
        return {**block, "may_repeat": True}
    return block


def run_at_composition(
    bench: Bench, state: State, number: int, n_steps: int, start: Block
) -> Block:
    """Run a block of an alloy whose swaps hold it near the "targets" of `start`.

    These are fractions of its elements in alphabetical order, as are the "fractions" of the block.
    It settles first, and finds a μ if `start` has none.
    """
    block = _attempt(bench, state, number, n_steps, start, kind=COMPOSITION)
    return {**block, "targets": start["targets"], "state": np.array(state)}


def _attempt(
    bench: Bench,
    state: State,
    number: int,
    n_steps: int,
    start: Block | None,
    scale: float = 1.0,
    kind: str = "state",
) -> Block:
    """Run a block. Without `start`, the lengths of the box at rest are multiplied by `scale`."""
    phase, generator = bench.store.phase, bench.generator(kind, state, number)
    frame = ideal_frame(bench, state, generator) if start is None else Frame.last_of(start)
    is_first = kind == "state" and not number
    log = bench.store.folder(kind, state) / ("log.lammps" if is_first else f"log-{number}.lammps")
    label = f"{phase.name} at {state.words(phase, bench.system)}"
    with Box(bench, label, log, frame) as box:
        box.set_up()
        if start is None:
            relax_volume(box, state)
        if scale != 1:
            box.scale(scale)
        run = _Run(box, state, generator, start)
        try:
            run.begin(start)
            if is_first:
                run.settle(True)
            elif kind != "state" and start:
                run.settle("mu_eV" not in start)
            elif start and start.get("is_shared"):
                run.settle(False)
            block = run.record(n_steps)
            if is_first and not phase.molecule and (phase.is_melt or not run.has_swaps):
                block |= pack_frames(run.frames[:: -(-len(run.frames) // _PACKED_FRAMES)])
            block |= box.outside(box.step - block["recorded_steps"])
            if kind == "state" and number < _N_CHANGING and phase.transmutations:
                block["transmutations_eV"] = _transmutations_eV(box)
        except (PhaseChanged, QuorumError) as error:
            block = {"change": change_by(error)}
        block |= {"steps": box.step}
    if bench.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block


def _transmutations_eV(box: Box) -> Array:
    """(transmutations, 2, 2) mean energy and its variance for each, forward and backward."""
    found = []
    for *elements, atoms, _ in box.bench.store.phase.transmutations:
        old, new = box.bench.types_of(elements).tolist()
        both = [changes_eV(box, *pair, _N_CHANGED, atoms) for pair in ((old, new), (new, old))]
        # an element may have a single atom
        variance = max((x.var(ddof=1) for x in both if len(x) > 1), default=1.0)
        found.append([(x.mean(), variance / len(x)) for x in both])
    return np.array(found)


class _Run:
    """The dynamics of a block."""

    def __init__(
        self, box: Box, state: State, generator: np.random.Generator, start: Block | None
    ) -> None:
        self.box, self.state, self.generator = box, state, generator
        self.phase, self.is_settled = box.bench.store.phase, False
        targets: dict[str, float] = {}
        if self.phase.is_solution and 0 < state.fraction < 1:
            targets = dict(zip(self.phase.axis, (1 - state.fraction, state.fraction), strict=True))
        elif start and "targets" in start:
            targets = dict(zip(sorted(self.phase.counts), start["targets"], strict=True))
        self.swaps = Swaps(box, state.temperature_K, targets, generator) if targets else None
        self.exchanges = Exchanges(box) if self.phase.finds_order and not targets else None
        self.has_swaps = bool(self.swaps or self.exchanges)
        self.frames: list[Frame] = []  # of the rows; those of a crystal lie around its sites

    def begin(self, start: Block | None) -> None:
        """Start thermostat, barostat and swaps."""
        box, state, generator = self.box, self.state, self.generator
        stiffness = warm_up(box, state, generator) if start is None else start["stiffness_eV_A2"]
        self.watch = watch_of(self.phase, box.cell_A)
        box.set_timestep(stiffness, ANGLE)
        # Verlet's positions are those of a temperature that is higher by (ω Δt)²/4
        angle = ANGLE * box.bench.system.file.settings.run.timestep_factor
        kelvin = state.temperature_K / (1 + angle**2 / 4)
        pressure = state.pressure_GPa / box.units.pressure_GPa
        move = integrator(self.phase.freedom, pressure, "$(200*dt)", kelvin, "flip no")
        if self.swaps:
            mu_eV = start["mu_eV"] if start and "mu_eV" in start else self.swaps.guess_mu_eV()
        box.start_langevin(move, kelvin, generator)
        if self.swaps:
            self.swaps.start(mu_eV if np.ndim(mu_eV) else np.array([0.0, mu_eV]))
        if self.exchanges:
            self.exchanges.start(state.temperature_K, generator, is_scaled=False)
        box.set_up()

    def settle(self, tunes: bool) -> None:
        """Let the phase forget its start; if it `tunes`, find the μ that gives its composition."""
        for _ in range(_MOST_TUNINGS if self.swaps and tunes else 0):
            assert self.swaps is not None
            frames = [self._row(k)[0] for k in range(_TUNING_STEPS // ROW_STEPS)]
            fractions = np.mean([self.swaps.marks(x.types) for x in frames[5:]], axis=(0, 2))
            self.swaps.start(self.swaps.slopes_eV(fractions))
            self.box.set_up()
            if np.sqrt(np.mean((fractions - self.swaps.targets) ** 2)) < 0.015:
                break
        for k in range(settling_steps(self.phase) // ROW_STEPS):
            self._row(k)

    def _row(self, number: int) -> tuple[Frame, np.ndarray]:
        """Run to the next row, and return its frame and forces; raises `PhaseChanged`."""
        self.box.steps(ROW_STEPS)
        self.box.energy_eV()  # raises if it is not finite
        frame, forces = self.box.look()
        change = self.watch.of_volume(frame.cell_A, self.is_settled)
        change = change or self.watch.of_bonds(frame.scaled, frame.cell_A)
        if not change and (number + 1) % _LOOK_ROWS == 0:
            marks = self.swaps.marks(frame.types) if self.swaps else None
            if self.exchanges and self.phase.alloy:
                marks = self.phase.alloy.marks(self.box.bench.symbols_of(frame.types))
            change = self.watch.of_frame(frame.scaled, frame.cell_A, marks)
        if change:
            raise PhaseChanged(change)
        order = self.watch.order_of(frame.scaled, frame.cell_A)
        return frame._replace(scaled=frame.scaled[order]), forces[order]

    def record(self, n_steps: int) -> dict[str, Any]:
        """Run the rows of the block, and return its content; raises `PhaseChanged`."""
        box, phase, swaps = self.box, self.phase, self.swaps
        rows: dict[str, list[Any]] = defaultdict(list)
        last, self.is_settled = box.look()[0], True
        self.watch = watch = watch_of(phase, last.cell_A)
        if self.exchanges:
            self.exchanges.remember(last.types)
        # of a melt's atoms from their start; of a crystal's from their sites, summed over the rows
        moved = np.zeros((phase.n_atoms, 3))
        sites = phase.atoms.get_scaled_positions(wrap=False)
        for number in range(_PATIENCE * n_steps // ROW_STEPS):
            frame, forces = self._row(number)
            volume_A3 = np.linalg.det(frame.cell_A)
            energy_eV = box.energy_eV() - (swaps.own_energy_eV() if swaps else 0.0)
            rows["enthalpy_eV"].append(energy_eV + self.state.pressure_GPa / EV_A3_GPA * volume_A3)
            rows["volume_A3"].append(volume_A3)
            rows["cells_A"].append(frame.cell_A)
            rows["gaps_eV"].append(box.gaps_eV())
            rows["square_forces"].append(square_forces(forces, frame.types, len(box.masses_Da)))
            rows["pressures"].append([box.thermo(name) for name in ("pxx", "pyy", "pzz")])
            if swaps:
                rows["fractions"].append(swaps.marks(frame.types).mean(axis=1))
            if phase.molecule and (number + 1) % (n_steps // ROW_STEPS // _KEPT_FRAMES) == 0:
                rows["kept_scaled"].append(frame.scaled)
                rows["kept_cells_A"].append(frame.cell_A)
            if phase.is_melt:
                steps = frame.scaled - last.scaled
                moved += steps - steps.round()
                self.frames.append(frame)
            else:
                steps = watch.displacements(frame.scaled, frame.cell_A)
                moved += steps
                self.frames.append(frame._replace(scaled=sites + steps))
                steps_A = steps @ frame.cell_A
                rows["square_A2"].append((steps_A**2).sum(axis=1).mean())
                rows["virial_eV"].append((forces * steps_A).sum())
            last = frame
            is_slow = phase.is_melt and watch.of_flow(moved, frame.cell_A)
            if (number + 1) * ROW_STEPS % n_steps == 0 and not is_slow:
                break
        n_steps = len(rows["volume_A3"]) * ROW_STEPS
        block: dict[str, Any] = {key: np.array(values) for key, values in rows.items()}
        self._check_end(block, moved, last)
        block["mean_cell_A"] = block.pop("cells_A").mean(axis=0)
        block["pressures_GPa"] = block.pop("pressures").mean(axis=0) * box.units.pressure_GPa
        kelvin, squares = self.state.temperature_K, block["square_forces"].mean(axis=0)
        block["stiffness_eV_A2"] = stiffness_of(squares, last.types, kelvin)
        if swaps:
            block["mu_eV"] = swaps.mu_eV
        if swaps and phase.is_solution:  # it keeps those of its second element alone
            block |= {"fraction": block.pop("fractions")[:, 1], "mu_eV": swaps.mu_eV[1]}
        if not phase.is_melt:
            by_site = moved.reshape(-1, len(phase.unit), 3).mean(axis=0)
            block |= {"offsets": by_site / len(block["volume_A3"]), "has_strays": watch.has_strays}
            # ⟨F·u⟩ = −kT for each degree of freedom, so that this has the mean 0
            block["virial_eV"] += 3 * (phase.n_atoms - 1) * thermal_energy_eV(kelvin)
        return block | last._asdict() | {"change": "", "recorded_steps": n_steps}

    def _check_end(self, block: Block, moved: np.ndarray, last: Frame) -> None:
        change = self.watch.of_mean_density()
        if self.phase.is_melt:
            change = self.watch.of_drift(block["volume_A3"]) or self.watch.of_flow(
                moved, last.cell_A
            )
        if self.swaps:  # the composition must change in every direction
            steps = np.sign(np.diff(block["fractions"][:, 1:], axis=0))
            if np.linalg.eigvalsh(steps.T @ steps)[0] < _LEAST_CHANGES:
                change = change or NO_SWAPS
        if self.exchanges and not self.exchanges.has_forgotten(last.types):
            change = change or NO_SWAPS
        if change:
            raise PhaseChanged(change)
