"""A loop in which a cheap model explores, and the reference method decides.

The model `start` does the search, the volumes and the first rounds, in the folder start/. The
reference computes some of its frames in one batch, and verifies the committee in a second one.
"""

from __future__ import annotations

import math
from contextlib import AbstractContextManager, closing
from dataclasses import replace
from functools import cached_property

import numpy as np
from ase import Atoms

from ...base.files import CONTINUE, writing
from ...base.progress_log import logger, rewording
from ...diagram.boundaries.hull import measure_above_hull_eV
from ...models.dft.code import name_method
from ...models.dft.guards import check_cutoff
from ...models.dft.inputs import bare, name_of
from ...models.dft.labeller import N_ATTEMPTS, NeedsUser, OutOfTime
from ...models.dft.reference import Reference, prepare_static
from ...models.dft.settings import read_settings
from ...models.dft.store import NAME, Store
from ...phases.system.phase import Phase
from ...phases.system.selection import FOLDER as SEARCH_FOLDER
from ...phases.system.selection import Relaxed, Search
from ...structures.read import read_frames
from ...units import EV_A3_GPA
from ...verification.results import MOST_DISTANCE
from ...verification.sample import read_free_energy_eV
from ..common.cells import USUAL_ATOMS
from ..common.fitter import Fitter
from ..common.labels import is_held_out
from ..common.loop import CONVERGED
from ..common.phase_cells import Static, n_first_of
from ..common.short_runs import RoundSize
from ..common.tables import make_reference
from .crystals import build_two_shapes, build_volume_scan, check_shapes
from .input import DiagramFile, make_start_file
from .loop import DiagramLoop
from .state import NEEDS_DATA, Round
from .transfer import Transfer

_RANKED_MEV = 150.0  # above the cheap model's hull, up to which the reference computes a crystal
_HELD_OUT = 4  # one in so many frames judges the fit
_N_PERFECT = 7  # calculations for the tests of cutoff and k-points


def make_loop(
    file: DiagramFile, search: Search, reference: Reference, end: float = math.inf
) -> DiagramLoop:
    """Return the loop of a run file whose search has ended."""
    kind = ExploredLoop if file.settings.dft.start else DiagramLoop
    return kind(search, reference, end, file)


def naming_start(file: DiagramFile) -> AbstractContextManager[None]:
    """Return a context whose progress has the name of `start` in place of "DFT"."""
    name = name_method(make_reference(make_start_file(file)).calculator_name, ())
    return rewording(lambda text: text.replace("DFT", name))


class _Explorer(DiagramLoop):
    """The rounds of the cheap model, up to a committee that would get a diagram."""

    @property
    def is_done(self) -> bool:
        return bool(self.state.rounds) and self.state.last.stage != NEEDS_DATA

    def sentence(self) -> str:
        verb = "has ended" if self.is_done else "is unfinished"
        return f"the exploration {verb} after {self.labels.n_done} calculations of {self.method}"


class ExploredLoop(DiagramLoop):
    """The loop for a phases.toml with `start` in [dft]."""

    FIRST_WITH_RUNS = 1
    _estimates: tuple[int, list[Atoms]] = 0, []  # after so many results of the reference

    @cached_property
    def explorer(self) -> DiagramLoop:
        """The loop of the cheap model."""
        file = make_start_file(self.search.file)
        return _Explorer(self.search, make_reference(file), self.end, file)

    @cached_property
    def statics(self) -> list[Static]:
        """The perfect crystals at the volumes of the cheap model."""
        self.explorer.labels.only_kept = self.labels.only_kept
        with naming_start(self.file), closing(self.explorer.labels.labeller):
            return self.explorer.statics

    def count_calculations(self) -> tuple[int, int, int]:
        _, n_small, n_finer = super().count_calculations()
        n_small -= sum(map(n_first_of, self.system.phases))
        return _N_PERFECT + len(self._list_ranked()), n_small, n_finer

    def find_volumes(self) -> None:
        self.explorer.file.folder.mkdir(exist_ok=True)
        if not self.explorer.is_done:
            verb = "resumes its exploration" if self.explorer.state.rounds else "explores first"
            logger.info(f"{self.settings.dft.start} {verb}, outside the budget")
        with naming_start(self.file):
            code = self.explorer.run_steps()
        if code != CONVERGED:
            raise OutOfTime
        self.state.n_atoms = self.settings.dft.atoms or USUAL_ATOMS
        self.state.is_quick = False
        self.state.save()

    # --- The first batch --------------------------------------------------------------------------

    def wanted(self, number: int) -> list[Atoms]:
        if number > 1:
            return super().wanted(number)
        frames = (x for phase in self.system.phases for x in self._choose_frames(phase))
        return [*self.build_near_structures(), *frames]

    def _choose_frames(self, phase: Phase) -> list[Atoms]:
        """Return frames of the cheap model's newest runs of a phase, across its compositions."""
        name = phase.name
        n_wanted = RoundSize(self.system).count_labels(phase)
        frames: list[Atoms] = []
        for number in range(len(self.explorer.state.rounds), 1, -1):
            if len(frames) < n_wanted:
                wanted = self.explorer.wanted_in(number)
                frames += [x for x in wanted if x.info["config_type"] == name]
        places = np.linspace(0, len(frames) - 1, min(n_wanted, len(frames))).round().astype(int)
        cells = self.cells()
        chosen = [cells.for_teacher(frames[k], name) for k in places]
        for number, (atoms, k) in enumerate(zip(chosen, places, strict=True)):
            atoms.info["temperature_K"] = frames[k].info["temperature_K"]
            atoms.info["held_out"] = number % _HELD_OUT == 1
        return chosen

    def label_round(self, number: int, wanted: list[Atoms], n_spare: int) -> None:
        if number > 1:
            super().label_round(number, wanted, n_spare)
            return
        scan = build_volume_scan(self.system, self.statics, self.reference)
        crystals = [*map(self._prepare_crystal, self._list_ranked())]
        perfect = [*build_two_shapes(self.system, self.reference), *scan, *crystals]
        if self.reference.is_queued:
            super().label_round(number, [*perfect, *wanted], n_spare)
        check_shapes(self.system, self.labels)
        volume_A3 = scan[len(scan) // 2].get_volume()
        check_cutoff(self.labels.compute_all(scan), volume_A3, self.labels.labeller)
        self._check_ranking(crystals)
        super().label_round(number, wanted, n_spare)

    def _list_ranked(self) -> list[Relaxed]:
        """Return the crystals of the search that the reference computes; none if all are phases."""
        chosen = self.search.chosen
        usable = (x for x in self.search.relaxed if not x.remark and x not in chosen)
        others = [x for x in usable if (x.above_hull_meV or 0.0) < _RANKED_MEV]
        return [*chosen, *others] if others else []

    def _prepare_crystal(self, crystal: Relaxed) -> Atoms:
        (cell,) = read_frames(self.search.file.folder / SEARCH_FOLDER / f"{crystal.name}.extxyz")
        return prepare_static(self.reference, cell, cell, crystal.name)

    def _check_ranking(self, cells: list[Atoms]) -> None:
        """Raise `NeedsUser` if the reference puts a crystal near the hull that is no phase."""
        crystals = self._list_ranked()
        results = {x.info[NAME]: x for x in self.labels.compute_all(cells)}
        heights_eV = []
        for crystal, cell in zip(crystals, cells, strict=True):
            if (result := results.get(name_of(cell))) is None:
                raise NeedsUser(
                    f"{self.labels.folder / name_of(cell)}: {crystal.name} has no result; fix what "
                    "failed.txt says, remove that folder, and start again"
                )
            work_eV = crystal.pressure_GPa / EV_A3_GPA * cell.get_volume()
            hull_eV = (crystal.enthalpy_eV or 0.0) - 1e-3 * (crystal.above_hull_meV or 0.0)
            heights_eV.append((read_free_energy_eV(result) + work_eV) / len(cell) - hull_eV)
        if not crystals:
            return
        above_eV = measure_above_hull_eV([x.fraction for x in crystals], heights_eV)
        pairs = [*zip(crystals, 1e3 * np.array(above_eV), strict=True)]
        listed = ", ".join(f"{x.name} {above_meV:.0f}" for x, above_meV in pairs)
        logger.info(f"  above the hull of {self.method}, in meV per atom: {listed}")
        # the default bounds it, so that following the advice does not call for further crystals
        table = self.settings.search
        limit_meV = min(table.above_hull_meV, type(table).above_hull_meV) + 1e-6
        if missed := [x for x, above in pairs if above < limit_meV and x not in self.search.chosen]:
            needed_meV = math.ceil(max(x.above_hull_meV or 0.0 for x in missed))
            raise NeedsUser(
                f"{self.file.path}: {self.method} puts {' and '.join(x.name for x in missed)} near "
                f"the hull, unlike {self.explorer.method}; give above_hull_meV = {needed_meV} in "
                "[search], or leave_out if you can rule that out"
            )

    # --- The fits ---------------------------------------------------------------------------------

    def frames(self) -> list[Atoms]:
        """The results of the reference, and its estimates for the cheap model's structures."""
        own = super().frames()
        if self._estimates[0] != len(own):
            self._estimates = len(own), self._estimate_results(own)
        return [*own, *self._estimates[1]]

    def _estimate_results(self, own: list[Atoms]) -> list[Atoms]:
        cheap = {x.info[NAME]: x for x in self.explorer.frames()}
        fitted = [x for x in own if not is_held_out(x)]
        lacking = [x for x in fitted if x.info[NAME] not in cheap]
        with naming_start(self.file), closing(self.explorer.labels.labeller) as labeller:
            further = labeller.calculate_aside([*map(bare, lacking)], N_ATTEMPTS)
        both = cheap | {x.info[NAME]: y for x, y in zip(lacking, further, strict=True)}
        fitted = [x for x in fitted if isinstance(both[x.info[NAME]], Atoms)]
        transfer = Transfer([both[x.info[NAME]] for x in fitted], fitted)
        for atoms in own:
            cheap.pop(atoms.info[NAME], None)
        return transfer.estimate_all([*cheap.values()], is_first_fit=not self.state.rounds)

    def make_fitter(self) -> Fitter:
        return replace(super().make_fitter(), is_explored=True)

    def is_ready(self, entry: Round) -> bool:
        if self.state.rounds:
            return super().is_ready(entry)
        is_close = all(x.force_part <= MOST_DISTANCE for x in entry.fits.values())
        return is_close and self.has_sound_runs(entry)


# --------------------------------------------------------------------------------------------------
# The continuation of a folder with a better reference, whose `start` is the former one.

_MOVING = "start.part"


def describe_adoption(file: DiagramFile) -> str:
    """Return a sentence if the results in the folder are those of `start` in [dft]; else ""."""
    start = make_start_file(file)
    if start is file or start.folder.exists():
        return ""
    sentence = f"{file.folder} has the results of {file.settings.dft.start}, which move to start/"
    if (file.folder / _MOVING).exists():
        return sentence
    store = Store(file.folder)
    kept = store.record.settings
    code = make_reference(start).code
    own = read_settings(code, store.calculations / "name", [file.folder])
    function = ":" + code.calculator.rpartition(":")[2]
    is_same = (  # its file may have been renamed
        kept is not None
        and sorted(kept.scripts.values()) == sorted(own.scripts.values())
        and any(word.endswith(function) for word in kept.command.split())
    )
    return sentence if is_same else ""


def adopt_folder(file: DiagramFile) -> None:
    """Move the work of the former reference to start/, if that is due. It survives a kill."""
    if not (sentence := describe_adoption(file)):
        return
    logger.info(sentence)
    moving = file.folder / _MOVING
    own = "diagram.json label_count.json labels.extxyz training.extxyz dft search round-* former-*"
    with writing(moving, CONTINUE):
        moving.mkdir(exist_ok=True)
        for path in [
            x
            for pattern in (*own.split(), "free_energy.*", "anchored.*")
            for x in file.folder.glob(pattern)
        ]:
            path.rename(moving / path.name)
        moving.rename(make_start_file(file).folder)
