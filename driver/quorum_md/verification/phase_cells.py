"""The small cells of a phases.toml: any of its phases, at any state and composition."""

from __future__ import annotations

import zlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ..base.elements import mass_Da
from ..diagram.boundaries.ordering import get_minimum
from ..diagram.surface import Stencil
from ..lammps.potential import SKIN, ForceField
from ..phases.blocks.store import Block
from ..phases.fit.fitted_diagram import FittedDiagram
from ..phases.fit.phase_runs import PhaseRuns
from ..phases.sampling.box import timestep_fs
from ..phases.system.boxes import tight_box
from ..phases.system.grid import State
from ..phases.system.phase import Phase
from ..phases.system.system import System, system_of
from ..units import thermal_energy_eV
from .cells import (
    CELLS,
    HOT,
    NEAR,
    PATIENT_RUNS,
    Cell,
    Tell,
    kept_temperature,
    read_cells,
    sample_of,
    with_volume,
)
from .sample import Sample

_ANGLE = 0.12  # ω Δt; with longer steps a small melt has more time to freeze
_WARM = 1.35  # temperature at which a molten start forgets its places, over that of its run
_FIRM_ORDER = 4.0  # see `TwoSublattices`; at x = 0.5 it leaves 12 % antisites
_LEAST_GAP_KT = 0.5  # enthalpy per atom by which a small melt may always lie below a large one


class Place(NamedTuple):
    """A phase at the state of a small cell. Only a solution has a fraction other than 0."""

    phase: str
    state: State


class Start(NamedTuple):
    """The sites with which the small runs of a phase begin."""

    atoms: Atoms
    freedom: str  # a key of `FREEDOMS`
    repeats: np.ndarray | None = None  # (3, 3) edges of a crystal, in those of its unit cell
    mixed: Sequence[Sequence[str]] = ()  # the elements that share a sublattice of an alloy
    is_molten: bool = False  # the atoms are those of a melt, which needs little heat


def small_starts(system: System, n_atoms: int, is_tight: bool = False) -> dict[str, Start]:
    """The phases in boxes of n atoms or more. A melt begins as a crystal, if one fits.

    With `is_tight` the edges of a crystal may differ, so that it has few atoms more than n.
    """
    settings = system.file.settings
    tables = {name: replace(table, atoms=n_atoms) for name, table in settings.phases.items()}
    small = system_of(replace(system.file, settings=replace(settings, phases=tables))).phases
    crystals, starts = [x for x in small if not x.is_melt], {}
    for phase in crystals:
        atoms = tight_box(phase, n_atoms) if is_tight else phase.atoms
        repeats = np.rint(atoms.cell.array @ np.linalg.inv(phase.unit.cell.array))
        freedom = next(x.freedom for x in system.phases if x.name == phase.name)
        starts[phase.name] = Start(
            atoms, freedom, repeats, phase.alloy.groups if phase.alloy else ()
        )
    for phase in (x for x in small if x.is_melt):
        alike = (x for x in crystals if phase.is_solution or x.fractions == phase.fractions)
        start = next((starts[x.name] for x in alike), Start(phase.atoms, ""))
        starts[phase.name] = start._replace(freedom=phase.freedom, repeats=None)
    return starts


class SmallCells:
    """The runs of small cells for a diagram, in a folder for each state and phase.

    Without `runs_supercells`, only the stored runs of supercells are used.
    """

    def __init__(
        self,
        diagram: FittedDiagram,
        starts: Mapping[str, Start],
        folder: Path,
        tell: Tell,
        runs_supercells: bool = True,
    ) -> None:
        diagram.potential.refuse_driver("a correction by single points")
        self.runs_supercells = runs_supercells
        self.diagram, self.system, self.starts = diagram, diagram.system, starts
        self.folder, self.tell = folder, tell
        kept = map(read_cells, sorted(folder.glob(f"*/*/{CELLS}")))
        self._states = [(x["temperature_K"], x.get("pressure_GPa", np.nan)) for x in kept]

    def state_near(self, kelvin: float, pressure_GPa: float) -> tuple[float, float]:
        """Temperature and pressure of cells: those of earlier ones nearby, or else these.

        So single points stay of use when further steps move a transition a little.
        """
        pressure_GPa = float(f"{pressure_GPa:.6g}")
        spans = NEAR * np.array([kelvin, np.ptp(self.system.pressures_GPa) + 1e-9])
        gaps = [
            np.max(np.abs(np.subtract(x, (kelvin, pressure_GPa))) / spans) for x in self._states
        ]
        if np.nanmin([*gaps, 1.0]) < 1:
            return self._states[int(np.nanargmin(gaps))]
        self._states.append((float(f"{kelvin:.4g}"), pressure_GPa))
        return self._states[-1]

    def state_of(self, place: Place) -> State:
        """The state of a place, with the fraction that a compound has."""
        phase = self.diagram.get_runs(place.phase).phase
        return (
            place.state if phase.is_solution else place.state._replace(fraction=phase.fractions[0])
        )

    def count_mixing_sites(self, name: str) -> int:
        """Return the atoms that x refers to in the cell of a phase."""
        return len(self.diagram.get_runs(name).phase.find_mixing_sites(self.starts[name].atoms))

    def folder_of(self, place: Place) -> Path:
        """The folder of the runs of a place, whether it is there or not."""
        phase, (kelvin, pressure_GPa, x) = (
            self.diagram.get_runs(place.phase).phase,
            place.state,
        )
        formula = filled(phase, self.starts[place.phase], x).get_chemical_formula()
        return self.folder / f"{kelvin:g}K-{pressure_GPa:g}GPa" / f"{phase.stem}-{formula}"

    def enthalpy_eV(self, place: Place) -> float:
        """The enthalpy per atom, less the kinetic energy, that the large runs give for a place."""
        own, state = self.diagram.phase(place.phase), self.state_of(place)
        if np.ptp(self.system.temperatures_K):
            (enthalpy_eV,) = Stencil.for_enthalpy(state).apply(
                lambda at: own.analytic(at) + own.fit(at)
            )
            return float(enthalpy_eV - 1.5 * thermal_energy_eV(state.temperature_K))
        runs = self.diagram.get_runs(place.phase)
        held = sorted(runs.states)  # the free energy of one temperature does not tell it
        sums_eV = [runs.store.blocks("state", x)[-1]["enthalpy_eV"].mean() for x in held]
        whole_eV = np.interp(state.pressure_GPa, [x.pressure_GPa for x in held], sums_eV)
        return float(whole_eV / runs.phase.n_atoms)

    def sample(self, place: Place, latent_eV: float) -> Sample:
        """Frames of a place, where the heat of the transition is `latent_eV` per atom.

        Raises `UselessCells` if its runs fail or leave their phase.
        """
        runs = self.diagram.get_runs(place.phase)
        start = self.starts[place.phase]
        phase, (kelvin, pressure_GPa, x) = runs.phase, place.state
        state = self.state_of(place)
        gap_eV = max(latent_eV / 2, _LEAST_GAP_KT * thermal_energy_eV(kelvin))
        block = _nearest_block(runs, state)
        atoms = _like_block(phase, start, block, x)
        folder = self.folder_of(place)
        fixed = self.system.fixed(self.diagram.potential, phase)
        facts = [fixed[key] for key in ("potential", "structure", "volume_A3")], len(atoms)
        kept_temperature(folder, facts, kelvin, pressure_GPa=pressure_GPa)
        name = f"{phase.name} {atoms.get_chemical_formula()}" if phase.is_solution else phase.name
        words = self.system.domain.describe(state)
        cell = Cell(
            f"{name} at {words}",
            folder / "run",
            atoms,
            start.freedom,
            kelvin,
            pressure_GPa,
            melt_K=(_WARM if start.is_molten else HOT) * kelvin if phase.is_melt else 0.0,
            limit_eV=self.enthalpy_eV(place) - gap_eV if phase.is_melt else np.inf,
            margin_eV=gap_eV if phase.is_melt else 0.0,
            swapped=phase.axis if phase.is_solution else (),
            sublattices=start.atoms.numbers if self._is_well_ordered(place) else None,
            mixed=start.mixed,
            runs_supercell=self.runs_supercells,
            seed_offset=100
            * (zlib.crc32(f"{folder.parent.name}/{folder.name}".encode()) % 100_000),
        )
        sample = sample_of(self._force_field(phase, block), cell, self.tell, PATIENT_RUNS)
        return replace(sample, is_of_diagram=True, phase=phase.name)

    def _is_well_ordered(self, place: Place) -> bool:
        """Return whether a cell must keep its order; near a continuous transition it need not."""
        phase = self.diagram.phase(place.phase)
        if minimum := get_minimum(phase):
            return bool(minimum.compute_order(np.array(place.state)) > _FIRM_ORDER)
        return phase.stoichiometry is not None

    def _force_field(self, phase: Phase, block: Block) -> ForceField:
        """The potential with one mass for all atoms, as in the large runs."""
        angle = _ANGLE * self.system.file.settings.run.timestep_factor
        mass = float(np.mean([mass_Da(element) for element in phase.counts]))
        potential = self.diagram.potential.followed_by(
            "neigh_modify every 1 delay 0 check yes", f"mass * {mass:.6g}"
        ).with_timestep(timestep_fs(mass, block["stiffness_eV_A2"], angle), digits=3)
        return replace(potential, text=f"{SKIN}\n{potential.text}")


def _nearest_block(runs: PhaseRuns, state: State) -> Block:
    """The last block of the held state that is nearest to this one."""
    spans = np.array([state.temperature_K, np.ptp(runs.system.pressures_GPa) + 1e-9, 1.0])
    nearest = min(runs.states, key=lambda x: np.abs(np.subtract(x, state) / spans).sum())
    return runs.store.blocks("state", nearest)[-1]


def filled(phase: Phase, start: Start, fraction: float) -> Atoms:
    """The sites of a small cell; those of a solution get this fraction of its second element."""
    return phase.occupy(start.atoms, fraction) if phase.is_solution else start.atoms.copy()


def _like_block(phase: Phase, start: Start, block: Block, fraction: float) -> Atoms:
    """The sites of a small cell, with the volume and shape of a block of the large run."""
    atoms, mean_A = filled(phase, start, fraction), block["mean_cell_A"]
    if start.repeats is not None:
        unit_A = phase.unit.cell.array @ np.linalg.solve(phase.atoms.cell.array, mean_A)
        atoms.set_cell(start.repeats @ unit_A, scale_atoms=True)
        atoms.set_cell(np.round(atoms.cell.standard_form()[0].array, 10), scale_atoms=True)
    return with_volume(
        atoms, np.linalg.det(mean_A) / phase.n_atoms, phase.is_melt and not start.is_molten
    )
