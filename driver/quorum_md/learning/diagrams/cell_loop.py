"""The part of the loop for a diagram that chooses small cells, labels them and fits to them."""

from __future__ import annotations

import math
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms

from ...base.checks import duration_words
from ...base.launch import settle_ranks
from ...base.progress_log import logger
from ...lammps.superheating import guess_of_melting_K
from ...models import load_potential
from ...models.dft.code import name_method
from ...models.dft.reference import LEAST_TRAINING_K, PERFECT, Reference, describe_spin
from ...phases.output.report import list_box_warnings
from ...phases.system.selection import Search
from ...structures.read import read_frames
from ...verification.single_points import BatchPlan
from ..common.cells import COLLIDING, USUAL_ATOMS, has_order
from ..common.fitter import Fitter
from ..common.label_counts import keep_label_count, read_label_count
from ..common.loop import Loop, model_of
from ..common.phase_cells import Cells, Static, list_static_fractions, n_first_of
from ..common.short_runs import AROUND, RoundSize, ShortRuns
from ..common.tables import describe_coverage
from .crystals import (
    check_shapes,
    read_file_moments,
    static_crystals,
    submit_volumes,
)
from .free_energies import (
    read_widened_fractions,
)
from .input import DiagramFile, system_for, with_phases
from .labels import DiagramLabels, atoms_by_time
from .state import (
    DiagramRounds,
    Round,
    ignores_file_moments,
)

if TYPE_CHECKING:
    from ...models import Potential

WANTED = "wanted.extxyz"
_OF_STATIC, _OF_UNITS = 7, 4  # calculations for the volume of a crystal, and for the units
_OF_SHAPES = 2  # calculations for the test of the k-points by two cells of a crystal
_PART_OF_BUDGET = 1 / 3  # that the runs of one round may take for further labels
_CELLS_OF_SOLUTION = 10  # small cells of the verification, as a rule


class CellLoop(Loop):
    """The small cells of all phases: their volumes, the structures that DFT labels, and the fit."""

    FIRST_WITH_RUNS = 2  # the first round whose structures are frames of runs

    def __init__(
        self,
        search: Search,
        reference: Reference,
        end: float = math.inf,
        file: DiagramFile | None = None,
    ) -> None:
        self.search = search
        file = with_phases(file or search.file, search.phases)
        super().__init__(file, end)
        self.settings, self.system = file.settings, system_for(file)
        self.state = DiagramRounds(file, self.system)
        if not ignores_file_moments(file):
            reference = read_file_moments(file).add_to(reference)
        self.open_labels(reference)

    def open_labels(self, reference: Reference) -> None:
        """Read the results of a reference method that the folder has."""
        labels = DiagramLabels(self.file, reference.executor, self.end, reference)
        labels.default_moments.of_files = [x.name for x in self.search.relaxed if not x.prototype]
        self._labels = labels

    @property
    def labels(self) -> DiagramLabels:
        return self._labels

    @property
    def reference(self) -> Reference:
        """The reference method, with the magnetic moments of the phases."""
        return self.labels.labeller.reference

    @property
    def method(self) -> str:
        """The common name of the reference method, such as "SevenNet-0"."""
        return name_method(self.reference.calculator_name, self.labels.frames)

    @property
    def n_usual(self) -> int:
        """About as many calculations as two rounds and a verification take."""
        return int(round(sum(self.count_calculations()), -1))

    def describe_reference(self) -> list[str]:
        """Return sentences on how the reference method treats spin and hot electrons."""
        elements = self.system.file.settings.potential.elements
        return [describe_spin(self.reference, elements), *describe_coverage(self.reference)]

    def list_warnings(self) -> list[str]:
        """Return sentences on input that should keep a run without rounds from a sound result."""
        if self.state.rounds and not self.state.changes:
            return []
        warnings = list_box_warnings(self.system)
        n_needed = self.n_usual + (self.labels.n_done if self.state.changes else 0)
        if self.settings.dft.budget < n_needed:
            advice = f"give calculations = {n_needed} or more in [dft]"
            warnings.append(f"warning: the budget is probably too small; {advice}")
        return warnings

    def count_calculations(self) -> tuple[int, int, int]:
        """Return those of `n_usual`: perfect crystals, small cells, and cells on a finer mesh."""
        system = self.system
        plan = BatchPlan.choose(self.reference, bool(self.reference.k_length_A))
        n_pressures = len({*system.pressures_GPa})
        n_static = _OF_SHAPES
        n_small = _OF_UNITS
        n_finer = 0
        for phase in system.phases:
            n_cells = _CELLS_OF_SOLUTION if phase.is_solution else 2 * n_pressures - 1
            n_cells *= not phase.table.candidate
            n_static += (
                0 if phase.is_melt else _OF_STATIC * len(list_static_fractions(phase)) * n_pressures
            )
            n_small += n_first_of(phase) + n_cells * (
                self.settings.dft.single_points + plan.n_spare
            )
            n_small += self.round_size.count_labels(phase)
            n_finer += n_cells * plan.n_finer
        return n_static, n_small, n_finer

    @property
    def round_size(self) -> RoundSize:
        """The size of a round of short runs, by the time of the first calculations."""
        n_allowed = int(_PART_OF_BUDGET * self.settings.dft.budget)
        n_labels = min(read_label_count(self.file.folder), n_allowed)
        return RoundSize(self.system, self.state.is_quick, n_labels)

    @cached_property
    def statics(self) -> list[Static]:
        """The perfect crystals at the volumes of DFT."""
        return static_crystals(self.system, self.labels)

    def cells(self, n_atoms: int = 0) -> Cells:
        """The small cells with some number of atoms; by default those for the fits."""
        dft = self.settings.dft
        return Cells(
            self.system, self.reference, self.statics, n_atoms or dft.atoms or self.state.n_atoms
        )

    def begin(self) -> None:
        self.prepare(needs_lammps=True)
        for sentence in self.describe_reference():
            logger.info(sentence)
        self.find_volumes()
        guesses_K = [guess_of_melting_K(x.bulk_energy_eV) for x in self.statics]
        kelvin = round(float(np.mean(self.settings.state.temperatures_K or guesses_K)), -1)
        self.labels.labeller.reference = replace(
            self.reference, electronic_temperature_K=max(LEAST_TRAINING_K, kelvin)
        )
        if not self.state.n_atoms:
            self._choose_size()

    def find_volumes(self) -> None:
        """Begin the calculations of the `statics`, unless they have ended."""
        if not self.state.n_atoms:
            names = ", ".join(self.settings.phases)
            logger.info(f"DFT of the perfect crystals, for the diagram of {names}")
            submit_volumes(self.system, self.labels)
            check_shapes(self.system, self.labels)

    def _choose_size(self) -> None:
        """Choose the size of the small cells by the time of a few calculations.

        A code with k-points in a queue is slow in any case, and gets these with the first round.
        """
        results = []
        if not (self.reference.is_queued and self.reference.k_length_A):
            results = self.labels.compute_all(self.build_near_structures())
        n_atoms, seconds = atoms_by_time(results, self.labels)
        keep_label_count(self.file.folder, seconds, self.settings.dft.atoms or n_atoms)
        self.state.n_atoms = n_atoms
        self.state.is_quick = n_atoms > USUAL_ATOMS
        self.state.save()
        if results and math.isfinite(seconds):
            sizes = sorted({len(x.atoms) for x in self.cells().starts.values()})
            logger.info(
                f"a calculation of {len(results[0])} atoms takes {duration_words(seconds)}; "
                f"the cells have {' or '.join(map(str, sizes))}"
            )

    def build_near_structures(self) -> list[Atoms]:
        return self.cells(self.settings.dft.atoms or USUAL_ATOMS).near_structures(self.rng(0))

    def frames(self) -> list[Atoms]:
        """The results that a committee of these elements may learn from."""
        elements = {*self.system.file.settings.potential.elements}
        return [
            x
            for x in self.labels.labeller.training_frames
            if {*x.symbols} <= elements and not x.info.get("config_type", "").endswith(PERFECT)
        ]

    def short_runs(self, number: int, potential: Potential) -> ShortRuns:
        model = model_of(self.file.folder, number)
        cells = self.cells()
        for earlier in range(1, number + 1):
            cells.widened |= read_widened_fractions(model_of(self.file.folder, earlier).parent)
        n_ranks = settle_ranks(self.settings.run.ranks)
        return ShortRuns.from_fit(
            cells, model, potential, self.frames(), in_time=self.in_time, n_at_once=n_ranks
        )

    def wanted(self, number: int) -> list[Atoms]:
        """The new structures of a round. After a verification costly DFT has given enough,
        unless those single points have another electronic temperature than the training data."""
        state, rng = self.state, self.rng(number)
        if number == 1:
            near = [] if self.frames() else self.build_near_structures()
            return [*near, *self.cells().first_structures(rng), *self.cells().mixed_structures(rng)]
        if state.last.n_points and not state.is_quick and self.fits_single_points:
            return []
        range_K = self.choose_range_of_runs_K(state.last)
        logger.info("  short runs of small cells from {:.0f} to {:.0f} K".format(*range_K))
        runs = self.short_runs(number - 1, load_potential(model_of(self.file.folder, number - 1)))
        structures = runs.structures(range_K, self.frames(), self.round_size, rng)
        for atoms in structures:
            atoms.info["round"] = number
        has_failed = state.last.has_diagram and not state.last.n_points
        return structures + (self.cells().mixed_structures(rng, COLLIDING) if has_failed else [])

    def choose_range_of_runs_K(self, entry: Round) -> list[float]:
        """Return the range of the short runs that follow a round."""
        if entry.found_K and not (self.system.axis or np.ptp(self.system.pressures_GPa)):
            return [AROUND[0] * min(entry.found_K), AROUND[1] * max(entry.found_K)]
        return entry.range_K

    @property
    def fits_single_points(self) -> bool:
        """False if the single points of a verification have their own electronic temperature."""
        return not self.labels.labeller.follows_electronic_temperature

    def wanted_in(self, number: int) -> list[Atoms]:
        """The structures that a round has asked for."""
        path = model_of(self.file.folder, number).with_name(WANTED)
        frames = read_frames(path) if path.stat().st_size else []
        return [*map(self.labels.default_moments.correct, frames)]

    def label_round(self, number: int, wanted: list[Atoms], n_spare: int) -> None:
        """Calculate the structures of a round, of which `n_spare` may be lost."""
        if self.labels.labeller.missing(wanted):
            logger.info(f"  DFT of {len(wanted)} structures")
        self.labels.compute_all(wanted, n_spare)

    def make_fitter(self) -> Fitter:
        """Return the fitter of the next round."""
        return Fitter(
            self.file,
            self.fit_to,
            volume_A3=min(x.volumes_A3[0] for x in self.statics),
            may_have_charges=self._may_have_charges,
            has_diagram=any(x.has_diagram for x in self.state.rounds),
        )

    @property
    def _may_have_charges(self) -> bool:
        """True for a compound of one composition; swaps would leave charges behind."""
        is_ordered = any(has_order(x.distances_A) for x in self.statics)
        return is_ordered and not self.system.axis
