"""The fit of a round's committee, with its choice of charges."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from ase import Atoms

from ...base.files import write_atomically
from ...base.progress_log import logger
from ...base.run_file import InputFile
from ...errors import QuorumError
from ...models import load_potential
from ...models.compiled import needs_kspace
from ...models.potential import find_model
from .cells import COLLIDING, HALTED, MIXED
from .committee import MELT_ENERGY_WEIGHT, MELT_SIZES
from .labels import is_held_out
from .loop import model_of
from .tables import CommitteeTable

if TYPE_CHECKING:
    from ...models import Potential

_EPOCHS = 0.4, 0.6  # parts of `epochs` for the first fit, and for all before the first diagram
_BY_CHARGES = 0.75  # factor on the error of the forces for which charges are worth their time
_N_RADIAL = 12
_WEIGHTS = {MIXED: 0.02, HALTED: 0.3, COLLIDING: 0.5}


@dataclass
class Fitter:
    """The fits of one round."""

    file: InputFile[Any]  # with the tables committee and potential of a `DiagramFile`
    fit_to: Callable[..., object]  # makes one fit, as `Loop.fit_to`
    volume_A3: float  # per atom of the densest crystal
    may_have_charges: bool = False
    has_diagram: bool = False  # an earlier round has free energies, so all epochs are spent
    is_explored: bool = False  # a cheap model has made the structures of the usual first rounds
    n_neighbours: int = 50  # within the default cutoff, in the densest crystal

    @property
    def cutoff_A(self) -> float:
        """The cutoff of a committee that is not fine-tuned."""
        given_A = self.file.settings.committee.cutoff_A
        return given_A or choose_cutoff_A(self.n_neighbours, self.volume_A3)

    def fit_round(self, number: int, results: Sequence[Atoms]) -> Potential:
        """Fit the committee of a round to these results, unless it is there.

        The first round tries a compound with charges too.
        """
        model = model_of(self.file.folder, number)
        frames = [*map(weighted, results)]
        settings = self.file.settings
        part = 1.0 if self.has_diagram or self.is_explored else _EPOCHS[number > 1]
        epochs = math.ceil(part * settings.committee.epochs)
        training, held_out = ([x for x in frames if judges(x, number) == y] for y in (False, True))

        def fit(path: Path, weight: float | None, **options: Any) -> Potential:
            self.fit_to(training, held_out, path, number, epochs, weight, **options)
            return load_potential(path)

        if settings.potential.model:
            cutoff_A = settings.committee.cutoff_A or CommitteeTable.cutoff_A
            return fit(model, None, fine_tune=str(find_start(self.file)), cutoff_A=cutoff_A)
        n_elements = len({number for atoms in frames for number in atoms.numbers})
        sizes: dict[str, Any] = {"n_radial": _N_RADIAL, "n_mixed": 4 * min(n_elements + 1, 6)}
        sizes |= {"cutoff_A": self.cutoff_A, **MELT_SIZES}
        of_melt: Callable[..., Potential] = partial(fit, weight=MELT_ENERGY_WEIGHT, **sizes)
        if number == 1 and self.may_have_charges:
            self._try_charges(of_melt, model, training)
            return load_potential(model)
        return of_melt(model, charges=number > 1 and needs_kspace(model_of(self.file.folder, 1)))

    def _try_charges(
        self, fit: Callable[..., Potential], model: Path, training: list[Atoms]
    ) -> None:
        """Fit a committee with charges and one without, and keep one of them as `model`."""
        paths = [model.with_name(name) for name in ("neutral.pt", "charged.pt")]
        neutral, charged = (
            force_part(training, fit(path, charges=bool(k))) for k, path in enumerate(paths)
        )
        has_charges = charged < _BY_CHARGES * neutral
        write_atomically(model, paths[has_charges].read_bytes())
        logger.info(
            f"  forces are fitted to {charged:.1%} with charges, and to {neutral:.1%} without: the "
            f"committee gets {'charges' if has_charges else 'none'}"
        )


def choose_cutoff_A(n_neighbours: int, volume_A3: float) -> float:
    """Return the radius of a sphere with so many atoms, each of which has this volume."""
    return round(math.cbrt(3 * n_neighbours * volume_A3 / (4 * math.pi)), 1)


def weighted(atoms: Atoms) -> Atoms:
    """A result with its weight in a fit. Those far from any phase need only be about right."""
    kind = atoms.info.get("config_type", "")
    if not (weight := next((x for end, x in _WEIGHTS.items() if kind.endswith(end)), 0.0)):
        return atoms
    copy = atoms.copy()
    copy.calc, copy.info["config_weight"] = atoms.calc, weight
    return copy


def judges(atoms: Atoms, number: int) -> bool:
    """True if a result is held out of the fit of a round.

    Frames that the first committee has made judge only the second. They are far from any phase
    where it was wrong, and so teach most.
    """
    return is_held_out(atoms) and (atoms.info.get("round") != 2 or number == 2)


def force_part(frames: Sequence[Atoms], potential: Potential) -> float:
    """The rms error of the forces in some results, over their size."""
    pairs = zip(frames, potential.evaluate(frames), strict=True)
    missed = sum(np.sum((x.get_forces() - y.forces_eV_A) ** 2) for x, y in pairs)
    return math.sqrt(missed / sum(np.sum(x.get_forces() ** 2) for x in frames))


def find_start(file: InputFile[Any]) -> Path:
    """The file of the model that is fine-tuned; raises `QuorumError` if there is none."""
    name = file.settings.potential.model
    try:
        return file.place(name) if file.place(name).is_file() else find_model(name)
    except QuorumError as error:
        raise file.error("potential", f"model: {error}") from error
