"""The results of the reference method in the folder of a loop."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ...base.run_file import InputFile
from ...models.dft import store
from ...models.dft.labeller import Budget, Labeller, OtherSettings, OutOfTime
from ...models.dft.reference import Reference
from ...verification.sample import Sample
from ...verification.single_points import BatchPlan, fill_samples
from .tables import make_reference

LABELS = store.LABELS
_HELD_OUT = 4  # one in so many single points judges later fits, and the others are fitted to


class BaseLabels(ABC):
    """All calculations of a folder, until `end` on the clock `time.monotonic`."""

    def __init__(
        self,
        file: InputFile[Any],
        executor: Executor | None,
        end: float,
        reference: Reference | None = None,
    ) -> None:
        self.file, self.executor, self.end = file, executor, end
        dft, self.store = file.settings.dft, store.Store(file.folder)
        self.folder = self.store.calculations
        self.given = _earlier_results(file)
        known = self.store.names
        self.store.frames += [x for x in self.given if x.info[store.NAME] not in known]
        structures, as_given = self.structures()
        named = (Path(file.path).name, *structures, dft.results)
        self.labeller = Labeller(
            reference or make_reference(file, executor),
            self.store,
            Budget(dft.calculations, end),
            [file.place(name) for name in named if name],
            as_given,
        )

    @abstractmethod
    def structures(self) -> tuple[list[str], Callable[[Atoms], Atoms | None]]:
        """The files of structures that the run file names, and `as_input` of the `Labeller`."""

    @property
    def frames(self) -> list[Atoms]:
        """All structures with results, in the order of their calculation."""
        return self.labeller.frames

    @property
    def n_failed(self) -> int:
        """Calculations without a result."""
        return len(self.store.failures)

    @property
    def n_done(self) -> int:
        """All calculations, with those that failed or were repeated for a comparison."""
        return self.store.n_done

    @property
    def n_left(self) -> int:
        """Calculations that the budget still allows."""
        return self.file.settings.dft.calculations - self.n_done

    def compute(self, structures: Sequence[Atoms], extra: int = 0) -> list[Atoms]:
        """Calculate the structures that are not known yet, several at once; returns the results.

        Those beyond the budget, and `extra` calculations, are left out. Raises `OutOfTime` at the
        time limit, and `NeedsUser` if too many fail or units cannot be right.
        """
        return self._label(structures, extra, 0)

    def _label(self, structures: Sequence[Atoms], extra: int, n_spare: int) -> list[Atoms]:
        with self._naming_run_file():
            return self.labeller.label(structures, extra, n_spare)

    def confirm(self) -> None:
        """Raise `QuorumError` unless the method is that of the stored results."""
        with self._naming_run_file():
            self.labeller.confirm()

    @contextmanager
    def _naming_run_file(self) -> Iterator[None]:
        try:
            yield
        except OtherSettings as error:
            raise self.file.error("dft", f"{error} in [output]") from error

    def compute_all(self, structures: Sequence[Atoms], n_spare: int = 0) -> list[Atoms]:
        """Results of structures; raises `OutOfTime` if the budget ends before all are tried.

        Up to `n_spare` failed calculations are not repeated.
        """
        results = self._label(structures, 0, n_spare)
        if self.labeller.missing(structures):
            raise OutOfTime
        return results


def _earlier_results(file: InputFile[Any]) -> list[Atoms]:
    """The structures of `results` in [dft]."""
    if not (name := file.settings.dft.results):
        return []
    if not file.place(name).is_file():
        raise file.error("dft", f"results: {name} is not there; give its path from {file.root}")
    frames = store.read_results(file.place(name))
    for k, atoms in enumerate(frames):
        if not np.isfinite(atoms.calc.results.get("forces", np.nan)).all():
            raise file.error("dft", f"results: structure {k} of {name} has no forces; remove it")
    return frames


def is_held_out(atoms: Atoms) -> bool:
    """True for a structure that judges the fits, and is not fitted to."""
    return bool(atoms.info.get("held_out", False))


def fill(
    samples: Sequence[tuple[Sample, str]],
    for_dft: Callable[[Atoms, str], Atoms],
    labels: BaseLabels,
    n: int,
    plan: BatchPlan,
) -> None:
    """Give n single points to each sample, whose structures are of the kind beside it."""
    kinds = {id(sample): kind for sample, kind in samples}

    def prepare(sample: Sample, row: int | None, frame: Atoms) -> Atoms:
        kind = kinds[id(sample)]
        atoms = for_dft(frame, kind)
        is_judge = row is not None and sample.choice.index(row) % _HELD_OUT == 0
        atoms.info |= {"config_type": kind, "held_out": is_judge}
        return atoms

    for sample, _ in samples:
        sample.ordered_below_K = labels.labeller.reference.ordered_below_K
        sample.stated_elements = labels.labeller.reference.stated_elements
    fill_samples([sample for sample, _ in samples], n, plan, prepare, labels.compute_all)


def lowest_enthalpy(results: Sequence[Atoms], pressure_eV_A3: float) -> tuple[float, bool]:
    """Volume of lowest enthalpy in Å³, and True if that lies between those of the results."""
    results = sorted(results, key=Atoms.get_volume)
    volumes_A3 = np.array([atoms.get_volume() for atoms in results])
    enthalpies_eV = [x.get_potential_energy() for x in results] + pressure_eV_A3 * volumes_A3
    lowest = int(np.argmin(enthalpies_eV))
    if not 0 < lowest < len(results) - 1:
        return float(volumes_A3[lowest]), False
    near, lengths_A = slice(lowest - 1, lowest + 2), np.cbrt(volumes_A3)
    curvature, slope, _ = np.polyfit(lengths_A[near] - lengths_A[lowest], enthalpies_eV[near], 2)
    return float(lengths_A[lowest] - slope / (2 * curvature)) ** 3, True
