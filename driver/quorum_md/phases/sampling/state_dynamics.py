"""The dynamics of one block of a state: its start, its rows, and the tests of its phase."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.plain_run import integrator
from ...lammps.stability import Change, PhaseChanged
from ...units import EV_A3_GPA, thermal_energy_eV
from ..blocks.store import Block
from ..system.grid import State
from .box import ROW_STEPS, Box
from .chemistry.antisites import Occupancies
from .chemistry.held_sites import ORDER, HeldSites, Rows
from .chemistry.site_swaps import SiteSwaps
from .chemistry.swaps import KAPPA_KT, NO_SWAPS, Exchanges, Swaps, mark_types, read_kappa_kT
from .lengths import count_full_steps, count_settling_steps
from .molecular.watch import watch_of
from .product import find_product
from .reflections import Reflections
from .restraint import OrderRestraint
from .start import ANGLE, relax_changed_atoms, square_forces, stiffness_of, warm_up

_LOOK_ROWS = 10  # rows between two looks at the density waves
_TUNING_ROWS, _MOST_TUNINGS = 15, 12  # rows with one μ, and how many μ are tried
_SHORT_TUNING_ROWS = {False: 5, True: 10}  # of a short state with local swaps, by `has_own_sites`
_KEPT_FRAMES = 8  # of a block of a molecular phase, for its anchor
_PATIENCE = 6  # a block of a slow melt goes on until it has flowed, up to this many lengths
_LEAST_CHANGES = 5  # of the composition, in a block
_LEAST_EACH_WAY = 3  # rises and falls of x in the first block of a melt
# with swaps after the first block of a perfect ordered crystal, by `has_short_states`
_ORDER_STEPS = {False: 700, True: 300}
_PRODUCT_ROWS = 10  # after a crystal has transformed or ordered


def has_swapped(fractions: Array, factor: int = 1) -> bool:
    """Return whether fractions (rows, all elements but one) have changed in every direction."""
    steps = np.sign(np.diff(fractions, axis=0))
    return bool(np.linalg.eigvalsh(steps.T @ steps)[0] >= factor * _LEAST_CHANGES)


def has_fluctuated(fractions: Array) -> bool:
    """Return whether x (rows,) has both risen and fallen.

    Under a far too large or small μ, rare swaps all go one way, and their mean gives no slope.
    """
    steps = np.diff(fractions)
    return bool(min((steps > 0).sum(), (steps < 0).sum()) >= _LEAST_EACH_WAY)


def _get_swapped(rows: Mapping[str, Any]) -> Array:
    """Return the fractions that must all change in some rows: of classes, or of elements."""
    return np.array(rows.get("site_fractions", np.array(rows["fractions"])[:, 1:]))


class StateDynamics:
    """A box at constant pressure, with the swaps that its phase needs."""

    def __init__(
        self,
        box: Box,
        state: State,
        generator: np.random.Generator,
        start: Block | None,
        is_fixed: bool,
        kind: str = "state",
    ) -> None:
        self.box, self.state, self.generator = box, state, generator
        self.phase, self.is_settled = box.context.store.phase, False
        self.swaps: Swaps | None = None
        self.needs_swaps = True  # too few accepted swaps end the block
        self.occupancies: Occupancies | None = None
        self.restraint: OrderRestraint | None = None
        self.guess: dict[str, float] = {}  # of μ, as keys of a block
        self._fixed_types = box.context.types_of(self.phase.axis) if is_fixed else None
        self.held: SiteSwaps | None = None
        has_swaps = self.phase.has_swaps_at(state.fraction) or kind.startswith(ORDER)
        if has_swaps and self.phase.parent and not is_fixed:
            sites = HeldSites(self.phase, state, start, kind)
            self.swaps = self.held = SiteSwaps(box, state.temperature_K, sites, generator)
            if start is None:
                self.held.arrange()
        elif has_swaps and not is_fixed:
            self._add_swaps()
        elif start and "targets" in start:
            targets = dict(zip(sorted(self.phase.counts), start["targets"], strict=True))
            self.swaps = Swaps(box, state.temperature_K, targets, generator)
        self.exchanges = Exchanges(box) if self.phase.finds_order and not self.swaps else None
        self._stacked: Array | None = None  # the last positions with all layers in place
        self.has_swaps = bool(self.swaps or self.exchanges)
        is_on_trial = self.phase.table.candidate and not self.phase.molecule
        self._reflections = Reflections(self.phase) if is_on_trial else None
        self.frames: list[Frame] = []  # of the rows; those of a crystal lie around its sites

    @property
    def lacks_swaps(self) -> bool:
        """True for a solution that keeps its composition, as its swaps are not accepted."""
        return self._fixed_types is not None

    def _add_swaps(self) -> Swaps:
        """Prepare the swaps that keep x near that of the state."""
        kelvin, _, x = self.state
        targets = dict(zip(self.phase.axis, (1 - x, x), strict=True))
        self.swaps = Swaps(self.box, kelvin, targets, self.generator)
        if self.phase.has_own_sites:
            self.occupancies = Occupancies(self.box, self.state)
        return self.swaps

    def _guess_mu_eV(self, swaps: Swaps) -> Array:
        if not self.occupancies:
            return swaps.guess_mu_eV()
        mu_eV = self.occupancies.guess_mu_eV()
        self.guess = {"guessed_mu_eV": mu_eV[1], "loss_eV": self.occupancies.loss_eV}
        return mu_eV

    def test_order(self) -> None:
        """Go on with swaps in a perfect crystal; raises `PhaseChanged` if it loses its order."""
        self.box.do("unfix quorum_move", "unfix quorum_bath")
        self._add_swaps()
        self.begin({"stiffness_eV_A2": self.stiffness_eV_A2})
        self.settle(True)
        for number in range(_ORDER_STEPS[self.phase.has_short_states] // ROW_STEPS):
            self.row(number)

    def observe_product(self) -> dict[str, Any]:
        """Go on after a change, and return the keys of a block for the crystal that results."""
        if self.phase.is_melt:
            return {}
        frames = []
        try:
            for _ in range(_PRODUCT_ROWS):
                self._advance()
                frames.append(self.box.look()[0])
        except QuorumError:
            return {}
        return find_product(frames, self.box.context.types_of(self.phase.axis)[1])

    def begin(self, start: Block | None) -> None:
        """Start thermostat, barostat and swaps."""
        box, state, generator = self.box, self.state, self.generator
        if start is None:
            stiffness = warm_up(box, state, generator)
        elif start.get("is_borrowed"):
            stiffness = relax_changed_atoms(box, state, start, generator)
        else:
            stiffness = start["stiffness_eV_A2"]
        self.watch = watch_of(self.phase, box.cell_A)
        self.stiffness_eV_A2 = stiffness
        box.set_timestep(stiffness, ANGLE)
        # Verlet's positions are those of a temperature that is higher by (ω Δt)²/4
        angle = ANGLE * box.context.system.file.settings.run.timestep_factor
        kelvin = state.temperature_K / (1 + angle**2 / 4)
        pressure = state.pressure_GPa / box.units.pressure_GPa
        move = integrator(self.phase.freedom, pressure, "$(200*dt)", kelvin, "flip no")
        if self.swaps and not self.held:
            mu_eV = start["mu_eV"] if start and "mu_eV" in start else self._guess_mu_eV(self.swaps)
        box.start_langevin(move, kelvin, generator)
        if self.held:
            self.held.apply()
        elif self.swaps:
            mu_eV = mu_eV if np.ndim(mu_eV) else np.array([0.0, mu_eV])
            self.swaps.start(mu_eV, read_kappa_kT(start or {}))
        if self.exchanges:
            self.exchanges.start(state.temperature_K, generator, is_scaled=False)
        box.set_up()

    def settle(self, tunes: bool) -> None:
        """Let the phase forget its start; if it `tunes`, find the μ that gives its composition."""
        phase = self.phase
        n_steps = count_settling_steps(phase, self.lacks_swaps)
        if self.held and tunes:
            self.held.sites.tune(self._run_held_rows)
            self.held.apply()
            self.box.set_up()
            n_steps //= 2
        elif self.swaps and tunes:
            kappas_kT = self.occupancies.list_kappas_kT() if self.occupancies else [KAPPA_KT]
            for kappa_kT in kappas_kT:
                self._tune_mu(self.swaps, kappa_kT)
            if phase.axis and not phase.is_melt:
                n_steps //= 2  # its volume has settled meanwhile
        must_flow = phase.is_melt and phase.has_short_states
        last = self.box.look()[0]
        moved = np.zeros_like(last.scaled)
        for number in range((count_full_steps(phase) if must_flow else n_steps) // ROW_STEPS):
            frame = self.row(number)[0]
            steps = frame.scaled - last.scaled
            moved += steps - steps.round()
            last = frame
            is_due = must_flow and (number + 1) * ROW_STEPS >= n_steps
            if is_due and not self.watch.of_flow(moved, frame.cell_A):
                break

    def _run_held_rows(self, n_rows: int) -> Rows:
        """Run some rows with the present settings of the sublattices."""
        held = self.held
        assert held is not None
        held.apply()
        self.box.set_up()
        fractions, rates = [], []
        for number in range(n_rows):
            frame = self.row(number)[0]
            fractions.append(held.sites.count(held.mark_second(frame)))
            rates += [held.measure_rates(frame)] if held.has_rates else []
        return Rows(np.array(fractions), np.array(rates) if rates else None)

    def _tune_mu(self, swaps: Swaps, kappa_kT: float) -> None:
        """Change μ until swaps with this κ give the composition of the state."""
        if kappa_kT != swaps.kappa_kT:
            swaps.start(swaps.mu_eV, kappa_kT)
            self.box.set_up()
        is_short = self.phase.has_short_states and swaps.is_local
        n_rows = _SHORT_TUNING_ROWS[self.phase.has_own_sites] if is_short else _TUNING_ROWS
        for stage in range(_MOST_TUNINGS):
            first = stage * n_rows if is_short else 0
            frames = [self.row(first + k)[0] for k in range(n_rows)][n_rows // 3 :]
            fractions = np.mean([swaps.count(frame.types) for frame in frames], axis=0)
            mu_eV = swaps.slopes_eV(fractions)
            tolerance = 0.015
            if self.occupancies:
                mu_eV += self.occupancies.find_step_eV(fractions[1])
                tolerance = min(tolerance, self.occupancies.tolerance)
            swaps.start(mu_eV, kappa_kT)
            self.box.set_up()
            if np.sqrt(np.mean((fractions - swaps.targets) ** 2)) < tolerance:
                break

    def _advance(self) -> None:
        """Make the swaps and the steps of a row."""
        if self.swaps:
            self.swaps.make_trials()
        self.box.steps(ROW_STEPS)
        self.box.energy_eV()  # raises if it is not finite

    def row(self, number: int) -> tuple[Frame, np.ndarray]:
        """Run to the next row, and return its frame and forces; raises `PhaseChanged`."""
        self._advance()
        if self.restraint:
            self.restraint.enforce()
        frame, forces = self._hold_layers()
        change = self.watch.of_volume(frame.cell_A, self.is_settled)
        change = change or self.watch.of_bonds(frame.scaled, frame.cell_A)
        if self._reflections:
            change = change or self._reflections.judge(frame.scaled)
        if not change and (number + 1) % _LOOK_ROWS == 0:
            is_free = not (self.restraint or self.held)  # to order or to separate
            marks = self.swaps.marks(frame.types) if self.swaps and is_free else None
            if self._fixed_types is not None:
                marks = mark_types(self._fixed_types, frame.types)
            if self.occupancies and marks is not None:
                marks = self.occupancies.split_marks(marks)
            if self.exchanges and self.phase.alloy:
                marks = self.phase.alloy.marks(self.box.context.symbols_of(frame.types))
            change = self.watch.of_frame(frame.scaled, frame.cell_A, marks)
            change = change or (self.occupancies.judge(frame.types) if self.occupancies else "")
        if change:
            raise PhaseChanged(change)
        order = self.watch.sort_atoms(frame)
        if self.held:
            self.held.follow(order)
        return Frame(frame.cell_A, frame.scaled[order], frame.types[order]), forces[order]

    def _hold_layers(self) -> tuple[Frame, Array]:
        """Return frame and forces, after taking back the last row if a layer has slid too far."""
        frame, forces = self.box.look()
        if not self.watch.has_slid(frame.scaled, frame.cell_A):
            self._stacked = frame.scaled
        elif self._stacked is not None:
            self.box.restore_atoms(frame._replace(scaled=self._stacked))
            return self.box.look()
        return frame, forces

    def record(self, n_steps: int) -> dict[str, Any]:
        """Run the rows of the block, and return its content; raises `PhaseChanged`."""
        box, phase, swaps = self.box, self.phase, self.swaps
        rows: dict[str, list[Any]] = defaultdict(list)
        last, self.is_settled = box.look()[0], True
        self.watch = watch = watch_of(phase, last.cell_A)
        if self.exchanges:
            self.exchanges.remember(last.types)
        if swaps and phase.is_solution and not self.restraint:
            swaps.start_rates()
        # of a melt's atoms from their start; of a crystal's from their sites, summed over the rows
        moved = np.zeros((phase.n_atoms, 3))
        sites = phase.atoms.get_scaled_positions(wrap=False)
        full_steps = max(n_steps, count_full_steps(phase)) if phase.has_short_states else n_steps
        most_steps = _PATIENCE * full_steps // n_steps * n_steps
        for number in range(most_steps // ROW_STEPS):
            frame, forces = self.row(number)
            volume_A3 = np.linalg.det(frame.cell_A)
            energy_eV = box.energy_eV() - (swaps.own_energy_eV() if swaps else 0.0)
            rows["enthalpy_eV"].append(energy_eV + self.state.pressure_GPa / EV_A3_GPA * volume_A3)
            rows["volume_A3"].append(volume_A3)
            rows["cells_A"].append(frame.cell_A)
            rows["gaps_eV"].append(box.gaps_eV())
            rows["square_forces"].append(square_forces(forces, frame.types, len(box.masses_Da)))
            rows["pressures"].append([box.thermo(name) for name in ("pxx", "pyy", "pzz")])
            if swaps:
                rows["fractions"].append(swaps.count(frame.types))
            if swaps and swaps.has_rates:
                rows["rates"].append(swaps.measure_rates(frame))
            if self.held:
                rows["site_fractions"].append(self.held.sites.count(self.held.mark_second(frame)))
                self.held.sites.note_waves(self.held.mark_second(frame))
            if self.occupancies:
                rows["occupancies"].append(self.occupancies.count(frame.types))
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
                if len(self.frames) < 2 or not watch.has_hopped(frame.scaled, frame.cell_A):
                    self.frames.append(frame._replace(scaled=sites + steps))
                steps_A = steps @ frame.cell_A
                rows["square_A2"].append((steps_A**2).sum(axis=1).mean())
                rows["virial_eV"].append((forces * steps_A).sum())
            last = frame
            if (number + 1) * ROW_STEPS % n_steps:
                continue
            is_slow = phase.is_melt and watch.of_flow(moved, frame.cell_A)
            # few antisites, and ions of other sizes, are rarely swapped
            is_patient = swaps and phase.is_solution and (phase.is_ordered or phase.shared)
            is_rare = is_patient and not has_swapped(_get_swapped(rows), 2)
            # a mean square displacement grows no faster than the time
            gain = (most_steps / ((number + 1) * ROW_STEPS)) ** 0.5
            is_hopeless = is_slow and watch.of_flow(gain * moved, frame.cell_A)
            is_early = (number + 1) * ROW_STEPS < full_steps
            if is_early and self._judge_end(rows, moved, last):
                continue
            if is_hopeless or not (is_slow or is_rare):
                break
        if change := self._judge_end(rows, moved, last):
            raise PhaseChanged(change)
        n_steps = len(rows["volume_A3"]) * ROW_STEPS
        block: dict[str, Any] = {key: np.array(values) for key, values in rows.items()}
        block["mean_cell_A"] = block.pop("cells_A").mean(axis=0)
        block["pressures_GPa"] = block.pop("pressures").mean(axis=0) * box.units.pressure_GPa
        kelvin, squares = self.state.temperature_K, block["square_forces"].mean(axis=0)
        block["stiffness_eV_A2"] = stiffness_of(squares, last.types, kelvin)
        if swaps:
            block["mu_eV"] = swaps.mu_eV
        if swaps and swaps.kappa_kT != KAPPA_KT:
            block["kappa_kT"] = swaps.kappa_kT
        if self._fixed_types is not None:
            block["fixed_fraction"] = np.nanmean(mark_types(self._fixed_types, last.types)[1])
        if self.restraint:
            block["is_restrained"] = True
        if box.potential.needs_centring:
            block["needs_centring"] = True
        if swaps and phase.axis:  # it keeps those of its second element alone
            block |= {"fraction": block.pop("fractions")[:, 1], "mu_eV": swaps.mu_eV[1]}
        if self.held:
            del block["mu_eV"]
            block |= self.held.sites.describe()
        if not phase.is_melt:
            by_site = moved.reshape(-1, len(phase.unit), 3).mean(axis=0)
            block |= {"offsets": by_site / len(block["volume_A3"]), "has_strays": watch.has_strays}
            block["has_sliding_layers"] = watch.has_sliding_layers
            # ⟨F·u⟩ = −kT for each degree of freedom, so that this has the mean 0
            block["virial_eV"] += 3 * (phase.n_atoms - 1) * thermal_energy_eV(kelvin)
        return block | self.guess | last._asdict() | {"change": "", "recorded_steps": n_steps}

    def _judge_end(self, rows: Mapping[str, Any], moved: np.ndarray, last: Frame) -> Change:
        """Return the change that only a whole block shows."""
        change = self.watch.of_mean_density()
        if self.phase.is_melt:
            change = self.watch.of_drift(np.array(rows["volume_A3"])) or self.watch.of_flow(
                moved, last.cell_A
            )
        if self.restraint:
            change = change or self.restraint.judge(len(rows["volume_A3"]))
        is_line = self.occupancies and not self.phase.is_solution  # the guess of μ serves its test
        if self.swaps and self.needs_swaps and not is_line and not has_swapped(_get_swapped(rows)):
            change = change or NO_SWAPS
        if self.swaps and self.needs_swaps and self.phase.is_melt and self.phase.is_solution:
            change = change or (
                "" if has_fluctuated(np.array(rows["fractions"])[:, 1]) else NO_SWAPS
            )
        if self.exchanges and not self.exchanges.has_forgotten(last.types):
            change = change or NO_SWAPS
        return change
