"""A melting point as the goal."""

from __future__ import annotations

import math
import shutil
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from ase import Atoms

from ....base.programs import search_path
from ....base.progress_log import logger
from ....base.reasons import problem_in
from ....lammps import plugin
from ....models.dft.labeller import NeedsUser
from ....pinning import analyse
from ....pinning.input import read_pin
from ....verification.cells import PATIENT_RUNS, UselessCells
from ....verification.melting import samples_of, shift_of_melting_point
from ...common.committee import (
    CRYSTAL,
    MELT,
    MELT_ENERGY_WEIGHT,
    MELT_SIZES,
    STRAINED_MELT,
    Conditions,
)
from ..plan import BOX_ATOMS
from ..runs.by_phases import first_obstacle
from ..runs.melting import MeltingRun, early_melting_point
from ..state.rounds import Value
from .goal import Wanted
from .study import NotCovered, Study, correction_of, upright
from .transition import Transition

if TYPE_CHECKING:
    from ....models import Potential

# A melting point is run once its model error is at most so many times the one that is wanted: for
# the first time, which tells the temperature for the data, and then again.
_FIRST_RUN, _NEXT_RUN = 3.0, 1.2
_ROOM = 0.9  # part of the goal that the size of the box may take
_MOST_PARTS = 5  # continuations of the runs, each of which doubles their length


class MeltingPoint(Transition):
    """The melting point: by free energies where they can tell it, and else by pinning."""

    phases, n_first_melts = (CRYSTAL, MELT), 16
    network_sizes, energy_weight = MELT_SIZES, MELT_ENERGY_WEIGHT

    def next_wanted(self) -> list[Wanted]:
        crystals = [Wanted(CRYSTAL, k < 2) for k in range(5)]
        return crystals + [Wanted(MELT, k < 3) for k in range(13)] + [Wanted(STRAINED_MELT)] * 2

    @property
    def crystals(self) -> dict[str, Atoms]:
        return {CRYSTAL: self.plan.cell}

    @cached_property
    def _why_pinning(self) -> str:
        """The reason why all rounds pin; "" if they try free energies first."""
        method = self.settings.transition.method
        if method == "pinning":
            return "[transition] asks for it"
        if self.folder.rounds.was_pinning and not method:
            return 'this folder was begun so; method = "auto" in [transition] is cheaper'
        return first_obstacle(self.settings, self.crystals)

    @property
    def method_lines(self) -> list[str]:
        if self._why_pinning:
            return [f"method: pinning, as {self._why_pinning}"]
        return ["method: free energies of crystal and melt, as by `quorum phases`"]

    def _pins(self, model: Path, potential: Potential, state: Conditions) -> bool:
        """True if the round of a committee pins. One that has a value keeps its method."""
        if self._pinning(model, potential, state).n_parts:
            return True
        run = self.by_phases(model, potential, state)
        if not run.n_parts:
            return bool(self._why_pinning)
        return bool(run.part().obstacle) and self.settings.transition.method != "phases"

    def value(self, model: Path, potential: Potential, state: Conditions) -> Value:
        """The melting point if it is worth its runs, and else its model error from the data."""
        labels, given = self.folder.labels, (model, potential, state)
        pinning, free = self._pinning(*given), self.by_phases(*given)
        value = early_melting_point(labels.labeller.training_frames, potential, state.temperature_K)
        most = _NEXT_RUN if self.found_K() and not self.is_last_chance else _FIRST_RUN
        is_last = labels.n_left <= 0 or self.folder.rounds.is_flat_with([value], labels.n_done)
        has_begun = pinning.n_parts or free.n_parts
        if value.model_error > most * self.error_K and not (is_last or has_begun):
            return value
        if not self._pins(*given):
            value = super().value(*given)
            if not self._pins(*given):
                return value
        if free.n_parts and not pinning.n_parts:
            logger.info(f"  pinning in place of free energies, as {free.part().obstacle}")
        while not pinning.n_parts or not (pinning.has_left or self._is_enough(pinning)):
            self._go_on(pinning)
        return pinning.value()

    # --- Pinning ----------------------------------------------------------------------------------

    def _pinning(self, model: Path, potential: Potential, state: Conditions) -> MeltingRun:
        structure = self.settings.structure
        return MeltingRun(
            model.parent / "melting",
            model,
            self.plan.cell,
            state,
            self.settings.run,
            n_atoms=structure.atoms or BOX_ATOMS,
            interface=structure.interface,
            end=self.folder.labels.end,
            shift_eV=self.shift_eV(potential, state),
        )

    def _go_on(self, run: MeltingRun) -> None:
        self.in_time()
        steps = self.settings.run.steps * 2 ** max(0, run.n_parts - 1)  # as long as all before
        more = f"{steps} more steps" if run.n_parts else f"{steps} steps"
        logger.info(f"  running crystal beside melt in {run.folder}: {more}")
        run.go_on(steps)

    def _is_enough(self, run: MeltingRun) -> bool:
        value, error = run.value(), self.error_K
        least_K = run.measure_size_error_K() if value.sampling_error > error else 0.0
        if value.model_error <= error < least_K / _ROOM:
            n_atoms = 100 * math.ceil(run.n_atoms * least_K / (error / 2) / 100)
            raise NeedsUser(
                f"{run.folder}: the melting point is {value.with_errors()}, and the size of the "
                f"box alone leaves {least_K:.2g} K; allow an error of {1.5 * least_K:.2g} K, or "
                f"begin anew with atoms = {n_atoms}"
            )
        # where the potential has to become better, half of its error is enough
        is_exact = value.sampling_error <= max(error, value.model_error / 2)
        is_decided = value.verdict == "ok" or value.model_error > error
        return (is_exact and is_decided) or run.n_parts > _MOST_PARTS

    # --- The verification -------------------------------------------------------------------------

    def study(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> Study:
        if not self._pins(model, potential, states[0]):
            return super().study(model, potential, states, values)
        if not (shutil.which("lmp", path=search_path()) and plugin.is_built()):
            raise NotCovered("its small runs need LAMMPS, and `quorum lammps build`")
        run, crystal = self._pinning(model, potential, states[0]), upright(self.plan.checked)
        file = read_pin(str(run.folder / f"{run.value().temperature_K:g}K" / "pin.toml"))
        melting = analyse(file.folder).melting
        assert melting is not None  # as the value has a mean
        folder = model.with_name(f"verify-{len(crystal)}-{melting.mean:.0f}K")
        try:
            samples = samples_of(
                file,
                melting.mean,
                crystal,
                self.small_barostat,
                folder,
                self.tell_running,
                PATIENT_RUNS,
            )
        except UselessCells as error:
            raise NotCovered(problem_in(error).fact) from error
        return Study(
            [*zip(samples, self.phases, strict=True)],
            lambda: [correction_of(values[0], shift_of_melting_point(melting, samples))],
            {},
        )

    def lengthen(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> bool:
        if not self._pins(model, potential, states[0]):
            return super().lengthen(model, potential, states, values)
        run = self._pinning(model, potential, states[0])
        if run.n_parts > _MOST_PARTS:
            return False
        self._go_on(run)
        return True
