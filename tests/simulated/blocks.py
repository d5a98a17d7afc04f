"""Blocks of a simulated material, in place of those of LAMMPS.

The noise is that of real jobs with an EAM for Cu–Ag, and rare swaps follow those of Cu–Zr.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from ase import Atoms
from scipy.signal import lfilter

from quorum_md.lammps import stability
from quorum_md.phases.blocks.reference import of_fluid_eV, of_springs_eV
from quorum_md.phases.blocks.store import Block, has_fixed_fraction
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT, NO_SWAPS
from quorum_md.phases.sampling.lengths import count_full_steps
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.phase import Phase
from quorum_md.phases.system.prototypes import PROTOTYPES
from quorum_md.structures.symmetry import FREEDOMS, primitive_of
from quorum_md.units import BOLTZMANN_EV_K

from .material import COMPOUNDS, HAZARD_STEPS, Material, compute_mixing

VOLUME_A3 = 12.0  # of an atom
DISTORTED = "distorted-"  # begins the name of the cell that stands for a hidden compound
_FORMULAS = {"Cu3Ag": "A3B", "Cu2Ag": "A2B", "CuAg": "AB", "CuAg2": "AB2", "CuAg3": "AB3"}
_CELLS = {  # the prototypes of each compound and of its distortion
    **dict.fromkeys(("A3B", "AB3"), ("L1_2", "D0_22")),
    **dict.fromkeys(("A2B", "AB2"), ("C11_b", "C32")),
    "AB": ("B2", "B8_1"),
}
_CHANGES = {
    "melts": stability.MELTS,
    "freezes": stability.FREEZES,
    "boils": stability.BOILS,
    "glass": stability.DOES_NOT_FLOW,
    "transforms": stability.LOSES_PEAKS,
    "separates": stability.SEPARATES,
}
_STEP_RATIO = 80  # steps of the pair potential for each step of the potential
_UNSEEN_STEPS = 200  # from the onset of melting or freezing to its detection
_ROW_STEPS = 10
_STRUCTURE_FACTOR = 0.0118
_SPRING_EV_A2 = 3.0
_GAP_NOISE_KT = {False: 0.3, True: 0.6}  # of a member's energy, in a crystal and in a melt


def shorten_name(phase_name: str) -> str:
    """Return the material's name for a phase of the run file, such as fcc for Cu-fcc."""
    return _FORMULAS.get(phase_name.partition("-")[0], phase_name.rpartition("-")[2])


def build_compound(name: str, elements: Sequence[str], is_distorted: bool = False) -> Atoms:
    """Return the cell of a compound, or the one that a search finds in place of a hidden one."""
    prototype = next(each for each in PROTOTYPES if each.name == _CELLS[name][is_distorted])
    return prototype.built(elements[::-1] if COMPOUNDS[name] < 0.5 else elements)


class BlockSource:
    """Draws one block of a phase at a state. The key "cost" of a block names its kind of step."""

    def __init__(
        self, material: Material, phase: Phase, state: State, generator: np.random.Generator
    ) -> None:
        self._material = material
        self._phase = phase
        self._name = shorten_name(phase.name)
        self._state = state
        self._kelvin = state.temperature_K
        self._kT_eV = BOLTZMANN_EV_K * self._kelvin
        self._generator = generator
        self._slowness = material.compute_slowness(*state[::2]) if phase.is_melt else 1.0

    def _compute_g_eV(self, kelvin: Any, x: Any) -> Any:
        """Return the free energy of the positions, with a cohesive energy."""
        harmonic_K = -1.5 * kelvin * np.log(kelvin / 1e3)
        own_K = self._material.compute_g_K(self._name, kelvin, x)
        return BOLTZMANN_EV_K * (own_K + harmonic_K) - 3.5 + 0.6 * x

    def _compute_slope_eV(self, x: float) -> float:
        low_eV, high_eV = self._compute_g_eV(self._kelvin, x + np.array([-1e-6, 1e-6]))
        return (high_eV - low_eV) / 2e-6

    def _draw_series(self, n_rows: int, inefficiency: float) -> Any:
        """Return an autoregressive series of unit variance."""
        memory = (inefficiency - 1) / (inefficiency + 1)
        kicks = self._generator.normal(size=n_rows)
        kicks[1:] *= (1 - memory**2) ** 0.5
        return lfilter([1], [1, -memory], kicks)

    def _draw_change(self) -> tuple[float, str]:
        """Return the step at which a run leaves its phase, and how."""
        hazards = self._material.list_hazards(self._name, self._kelvin, self._state.fraction)
        onsets = [
            (self._generator.exponential(HAZARD_STEPS / (hazard + 1e-30)), change)
            for change, hazard in hazards.items()
        ]
        return min(onsets, default=(np.inf, ""))

    def draw_state(self, number: int, n_steps: int, start: Block | None) -> Block:
        """Return a block of dynamics at constant pressure, which may leave its phase."""
        phase = self._phase
        x = self._state.fraction
        has_swaps = phase.has_swaps_at(x) and not has_fixed_fraction(start or {})
        settling = 0 if number else self._count_settling_steps(has_swaps, start)
        full_steps = max(n_steps, count_full_steps(phase))
        flow_steps = (250 if phase.has_short_states else 500) * self._slowness
        n_steps *= int(np.clip(np.ceil(flow_steps / n_steps), 1, 6 * full_steps // n_steps))
        block = {
            "change": "",
            "steps": settling + n_steps,
            "cost": "swaps" if has_swaps else "plain",
        }
        if phase.name.startswith(DISTORTED):
            return block | {"change": stability.LOSES_PEAKS} | self._describe_product()
        onset, change = self._draw_change()
        if onset + _UNSEEN_STEPS * (change in ("melts", "freezes")) < block["steps"]:
            steps = settling + 1000 if change == "glass" else int(min(onset + 400, block["steps"]))
            is_new_melt = phase.is_melt and not start
            block["steps"] = 2 * steps if is_new_melt else steps
            return block | {"change": _CHANGES[change], "may_repeat": is_new_melt}
        rate = self._material.compute_swap_rate(self._name, self._kelvin, x, phase.n_atoms)
        n_changes = self._generator.poisson(1.2 * rate * n_steps / _ROW_STEPS) if has_swaps else 5
        if n_changes < 5 and n_steps < full_steps:  # a short block goes on
            n_changes += self._generator.poisson(1.2 * rate * (full_steps - n_steps) / _ROW_STEPS)
            block["steps"] += full_steps - n_steps
            n_steps = full_steps
        n_rows = n_steps // _ROW_STEPS
        has_too_few = n_changes < 5
        if has_too_few and not (phase.is_melt and number):
            block["steps"] += 0 if number else 1650  # all attempts to tune the chemical potential
            if not phase.is_melt:
                return block | {"change": NO_SWAPS}
            has_swaps = False
            block["steps"] += max(settling, 900) + n_steps
        if has_swaps:
            block |= self._draw_swaps(n_rows, rate)
            x = block["fraction"].mean()
        elif phase.has_swaps_at(x):
            block["fixed_fraction"] = x
        progress = (settling + _ROW_STEPS * np.arange(n_rows) - onset) / _UNSEEN_STEPS
        return block | self._draw_rows(x, progress.clip(0, 1)) | {"recorded_steps": n_steps}

    def _count_settling_steps(self, has_swaps: bool, start: Block | None) -> int:
        """Return the steps before the first row of a state, as real runs take them."""
        is_melt = self._phase.is_melt
        if not self._phase.has_short_states:
            preparation = 0 if start else (400 if is_melt else 100)
            return (500 if is_melt else 300) + 150 * has_swaps + preparation
        preparation = 350 if is_melt and not start else 50
        flow_steps = round(min(300 * self._slowness, 1000), -1)
        return int(flow_steps if is_melt else 100) + 80 * has_swaps + preparation

    def _describe_product(self) -> dict[str, Any]:
        """Return the mean sites of the hidden compound, with the noise of a short run."""
        cell = primitive_of(build_compound(self._name, self._phase.axis))
        cell.rattle(0.02, rng=self._generator)
        is_second = cell.symbols == self._phase.axis[1]
        return {
            "product_cell_A": cell.cell.array * self._generator.normal(1, 0.003, 3),
            "product_scaled": cell.get_scaled_positions(),
            "product_occupancies": np.abs(is_second - self._generator.uniform(0, 0.1, len(cell))),
        }

    def _draw_swaps(self, n_rows: int, rate: float) -> dict[str, Any]:
        """Return the compositions and Bennett's sums of variance-constrained swaps."""
        n_atoms = self._phase.n_atoms
        target = self._state.fraction
        width = (n_atoms * (2 * KAPPA_KT + 1 / (target * (1 - target)))) ** -0.5
        fractions = np.clip(target + width * self._draw_series(n_rows, 1.5), 1e-4, 1 - 1e-4)

        def compute_mu_eV(x: float) -> float:
            # the inverse of the product's finite-size term, which this simulation does not test
            of_box = (1 - 2 * x) / n_atoms / (2 * KAPPA_KT * x * (1 - x) + 1)
            return self._compute_slope_eV(x) + self._kT_eV * KAPPA_KT * (of_box + 2 * (x - target))

        mu_eV = compute_mu_eV(target)
        noise = self._generator.normal(0, 0.85 / rate**0.5, n_rows)
        force_kT = (mu_eV - compute_mu_eV(fractions.mean())) / self._kT_eV + noise.mean()
        rates = 10 * np.c_[np.exp(force_kT) * (1 + noise - noise.mean()), np.ones(n_rows)]
        return {"fraction": fractions, "mu_eV": mu_eV, "rates": rates}

    def _draw_rows(self, x: float, progress: Any) -> dict[str, Any]:
        """Return the series of a state, in which an unseen change has made some `progress`."""
        phase = self._phase
        n_atoms = phase.n_atoms
        n_rows = len(progress)
        low_eV, g_eV, high_eV = self._compute_g_eV(self._kelvin + np.array([-0.1, 0, 0.1]), x)
        enthalpy_eV = g_eV - self._kelvin * (high_eV - low_eV) / 0.2
        if phase.is_melt:
            fast = self._draw_series(n_rows, 9)
            slow = self._draw_series(n_rows, 1 + 15 * self._slowness)
            heat_kT = (1.5 * fast + 0.6 * slow) / n_atoms**0.5 - 0.3 * progress
        else:
            heat_kT = 0.72 * self._draw_series(n_rows, 2) / n_atoms**0.5 + 0.3 * progress
            heat_kT -= (3 - FREEDOMS[phase.freedom]) / (2 * n_atoms)
        strains = self._generator.normal(size=n_rows) * (_STRUCTURE_FACTOR / n_atoms) ** 0.5
        return {
            "enthalpy_eV": n_atoms * (enthalpy_eV + self._kT_eV * heat_kT),
            "volume_A3": n_atoms * VOLUME_A3 * (1 + strains),
            "gaps_eV": self._draw_gaps_eV(n_rows, x),
            "virial_eV": np.zeros(n_rows),
            "square_forces": np.ones((n_rows, len(self._material.symbols))),
            "outside": "",
            "outside_share": 0.0,
            "pressures_GPa": np.zeros(3),
            "mean_cell_A": phase.atoms.cell.array,
            "cell_A": phase.atoms.cell.array,
            "scaled": np.zeros((1, 3)),
            "types": np.ones(1),
        }

    def _draw_gaps_eV(self, n_rows: int, x: float) -> Any:
        """Return normal energy gaps (rows, members) that give each member its exact shift."""
        if not self._material.n_members:
            return np.zeros((n_rows, 0))
        shifts_kT = self._material.compute_shifts_K(self._name, self._kelvin, x) / self._kelvin
        widths_kT = _GAP_NOISE_KT[self._phase.is_melt] * np.linspace(0.5, 2, len(shifts_kT))
        noise_kT = np.column_stack([width * self._draw_series(n_rows, 3) for width in widths_kT])
        return self._kT_eV * (self._phase.n_atoms * shifts_kT + widths_kT**2 / 2 + noise_kT)

    def draw_pair_trial(self) -> Block:
        """Return the trial of a pair potential, which always succeeds."""
        return {"change": "", "steps": 27, "step_ratio": _STEP_RATIO, "cost": "trial"}

    def _draw_works_eV(self, loss_kT: float, *shape: int) -> Any:
        """Return the deviations (…, 2) of forward and backward works from the reversible one."""
        noise = (
            self._generator.normal(size=(*shape, 2)) * (2 * loss_kT / self._phase.n_atoms) ** 0.5
        )
        return self._kT_eV * (loss_kT * np.array([-1, 1]) + noise)

    def draw_cycle(self, leg_steps: int, is_by_pairs: bool) -> Block:
        """Return a switching cycle to the Einstein crystal or the reference fluid."""
        n_atoms = self._phase.n_atoms
        x = self._state.fraction
        block = {"change": "", "steps": 2 * leg_steps + 20, "leg_steps": leg_steps, "cost": "plain"}
        if is_by_pairs:
            block |= {"step_ratio": _STEP_RATIO, "cost": "pairs"}
        has_exchanges = self._phase.needs_exchanges_at(x)
        block["cost"] = "exchanges" if has_exchanges else block["cost"]
        if has_exchanges and self._material.compute_swap_loss_kT(self._name, self._kelvin) > 5:
            return block | {"change": NO_SWAPS}
        onset, change = max(self._draw_change() for _ in range(3 if is_by_pairs else 1))
        if onset < HAZARD_STEPS and change in ("melts", "freezes", "transforms"):
            return block | {"change": _CHANGES[change]}
        # the frictions of the switches to the pair potential, and from there to the reference
        outer_kT = 0.04
        inner_kT = 20.0
        reference_eV = of_springs_eV(_SPRING_EV_A2, self._kT_eV, n_atoms)
        if self._phase.is_melt:
            outer_kT = (0.1 + 1.5 * x * (1 - x)) * self._slowness
            inner_kT = 31 + 90 * x * (1 - x)
            reference_eV = of_fluid_eV(VOLUME_A3, self._kT_eV, n_atoms, _STRUCTURE_FACTOR)
        if self._phase.is_melt or has_exchanges:
            reference_eV += self._kT_eV * compute_mixing(x)
        work_eV = self._compute_g_eV(self._kelvin, x) - reference_eV
        if is_by_pairs:
            loss_kT = inner_kT / (_STEP_RATIO * leg_steps)
            n_cycles = int(np.clip(0.015 * _STEP_RATIO * leg_steps / inner_kT, 1, 4))
            inner_eV = work_eV + self._draw_works_eV(loss_kT * n_cycles, n_cycles)
            block["inner_works_eV"] = inner_eV
            block["works_eV"] = inner_eV.mean(axis=0) + self._draw_works_eV(outer_kT / leg_steps)
        else:
            block["works_eV"] = work_eV + self._draw_works_eV(2 * inner_kT / leg_steps)
        return block | {
            "state": np.array(self._state),
            "cell_A": np.eye(3) * (VOLUME_A3 * n_atoms) ** (1 / 3),
            "expected_friction_eV": outer_kT * self._kT_eV,
            "spring_eV_A2": _SPRING_EV_A2,
            "structure_factor": _STRUCTURE_FACTOR,
        }

    def draw_solute_test(self, element: str) -> Block:
        """Return the test of a line, without accepted swaps. A compound dissolves nothing."""
        reach = self._phase.axis.index(element) - self._phase.stoichiometry
        x = self._phase.stoichiometry + 0.03 * reach
        mu_eV = 20 * np.sign(reach)
        loss_kT = 0.0
        if self._name not in COMPOUNDS:
            loss_kT = self._material.compute_swap_loss_kT(self._name, self._kelvin)
            noise_kT = self._generator.normal(0, 0.5 + 0.2 * loss_kT)
            mu_eV = self._compute_slope_eV(x) + self._kT_eV * noise_kT
        return {
            "change": "",
            "steps": 1550,
            "cost": "swaps",
            "target": x,
            "fraction": np.full(2, x),
            "loss_eV": self._kT_eV * loss_kT,
            "guessed_mu_eV": mu_eV,
            "gaps_eV": np.zeros((2, 0)),
            "occupancies": np.array([[0.0, 1.0]]),
        }
