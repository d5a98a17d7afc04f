"""The fit of a round's committee, with its choice of charges, weight decay, cutoff and size."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ase import Atoms

from ..._active_learning.committee import MELT_ENERGY_WEIGHT, MELT_SIZES
from ..._active_learning.folder import model_of
from ..._active_learning.tables import CommitteeTable
from ..._io.files import write_atomically
from ..._io.model_notes import fitted_cutoff_A, read_fit_options
from ...models import load_potential
from ...models.compiled import _needs_kspace
from ...verification._inner import MOST_FORCE_ERROR
from ..input import DiagramFile
from ..state import Round, find_start
from .fits import (
    find_radius_A,
    fits_of,
    force_part,
    is_overfitted,
    judges,
    longer_cutoff_A,
    measure_worst_force_error,
    predict_lasting_force_error,
    weighted,
)

if TYPE_CHECKING:
    from ...models import Potential

_EPOCHS = 0.4, 0.6  # parts of `epochs` for the first fit, and for all before the first diagram
_BY_CHARGES = 0.6  # factor on the error of the forces for which charges are worth their time
_BY_CUTOFF, _LAST_TRIAL = 0.75, 3  # the same for a longer cutoff; the last round that tries one
_STRONG_DECAY = 0.3  # weight decay of a committee that overfits with the usual one
# The larger model, for forces that more data do not improve. More hidden units or epochs add
# next to nothing in molten silicon.
_LARGER = {"n_radial": 12, "weight_decay": 0.15}
_LARGER_NEIGHBOURS = 50  # within its cutoff, at least
_BY_SIZE = 0.98  # factor on the error of the forces for which it is kept
_HARDER = 1.15  # force error of a verification over the held-out one, for which to allow


def read_cutoff_A(file: DiagramFile, number: int) -> float:
    """Return the cutoff of the committee of a round, or the first one if there is no committee."""
    if (model := model_of(file.folder, number)).exists():
        return fitted_cutoff_A(model)
    return file.settings.committee.cutoff_A or CommitteeTable.cutoff_A


def _is_larger(model: Path) -> bool:
    """Return whether a committee exists and is the larger model."""
    return model.exists() and read_fit_options(model)["n_radial"] == _LARGER["n_radial"]


@dataclass
class Fitter:
    """The fits of one round."""

    file: DiagramFile
    fit_to: Callable[..., object]  # makes one fit, as `Loop._fit_to`
    tell: Callable[[str], None]
    volume_A3: float  # per atom of the densest crystal
    may_have_charges: bool = False
    has_diagram: bool = False  # an earlier round has free energies, so all epochs are spent
    is_regularised: bool = False  # the stronger weight decay has proved better
    last_round: Round | None = None
    is_explored: bool = False  # a cheap model has made the structures of the usual first rounds

    def fit_round(self, number: int, results: Sequence[Atoms]) -> Potential:
        """Fit the committee of a round to these results, unless it is there.

        The first round tries a compound with charges too, and the next ones a stronger weight
        decay, a longer cutoff and a larger model.
        """
        model = model_of(self.file.folder, number)
        frames = [*map(weighted, results)]
        settings = self.file.settings
        part = 1.0 if self.has_diagram or self.is_explored else _EPOCHS[number > 1]
        epochs = math.ceil(part * settings.committee.epochs)
        training, held_out = ([x for x in frames if judges(x, number) == y] for y in (False, True))

        def fit(path: Path, weight: float | None, **options: Any) -> Potential:
            options.setdefault("cutoff_A", read_cutoff_A(self.file, number - 1))
            options.setdefault("weight_decay", _STRONG_DECAY if self.is_regularised else None)
            self.fit_to(training, held_out, path, number, epochs, weight, **options)
            return load_potential(path)

        if settings.potential.model:
            return fit(model, None, fine_tune=str(find_start(self.file)))
        if number == 1 and self.may_have_charges:
            has_charges = self._try_charges(fit, model, training)
            if not self.is_explored:
                return load_potential(model)
        else:
            has_charges = number > 1 and _needs_kspace(model_of(self.file.folder, 1))
        options: dict[str, Any] = {"charges": has_charges, **MELT_SIZES}
        of_melt: Callable[..., Potential] = partial(fit, weight=MELT_ENERGY_WEIGHT, **options)
        if _is_larger(model) or _is_larger(model_of(self.file.folder, number - 1)):
            return of_melt(model, **_LARGER)
        self._try_strong_decay(of_melt, model, training, held_out)
        usual = self._with_best_cutoff(of_melt, model, number, held_out)
        return self._try_larger_model(of_melt, model, usual, held_out)

    def _try_charges(
        self, fit: Callable[..., Potential], model: Path, training: list[Atoms]
    ) -> bool:
        """Fit a committee with charges and one without; return whether the former is kept."""
        paths = [model.with_name(name) for name in ("neutral.pt", "charged.pt")]
        neutral, charged = (
            force_part(training, fit(path, MELT_ENERGY_WEIGHT, charges=bool(k), **MELT_SIZES))
            for k, path in enumerate(paths)
        )
        has_charges = charged < _BY_CHARGES * neutral
        if not (report := model.with_suffix(".json")).exists():  # else a later trial may have won
            write_atomically(model, paths[has_charges].read_bytes())
            if self.is_explored:  # the further trials then take this fit for theirs
                write_atomically(report, paths[has_charges].with_suffix(".json").read_bytes())
        self.tell(
            f"  forces are fitted to {charged:.1%} with charges, and to {neutral:.1%} without: the "
            f"committee gets {'charges' if has_charges else 'none'}"
        )
        return has_charges

    def _try_strong_decay(
        self,
        fit: Callable[..., Potential],
        model: Path,
        training: list[Atoms],
        held_out: list[Atoms],
    ) -> None:
        """Fit a committee, and replace it by one with a stronger weight decay if it overfits."""
        usual = fit(model)
        path = model.with_name("regularised.pt")
        names = [*self.file.settings.phases]
        if self.is_regularised or not (
            path.exists() or is_overfitted(usual, training, held_out, names)
        ):
            return
        before = measure_worst_force_error(usual, held_out, names)
        after = measure_worst_force_error(fit(path, weight_decay=_STRONG_DECAY), held_out, names)
        self.is_regularised = after <= before
        if after < before:
            write_atomically(model, path.read_bytes())
            self.tell(
                f"  a stronger weight decay lowers the held-out force error from {before:.1%} to "
                f"{after:.1%}"
            )

    def _with_best_cutoff(
        self, fit: Callable[..., Potential], model: Path, number: int, held_out: list[Atoms]
    ) -> Potential:
        """Fit a committee, and again with a longer cutoff if that may bring a verification near."""

        def worst(potential: Potential) -> float:
            return measure_worst_force_error(potential, held_out, [*self.file.settings.phases])

        first, cutoff_A = fit(model), read_cutoff_A(self.file, number)
        longer_A = longer_cutoff_A(cutoff_A, self.volume_A3)
        if self.file.settings.committee.cutoff_A or not longer_A or number > _LAST_TRIAL:
            return first
        if (before := worst(first)) <= MOST_FORCE_ERROR:
            return first
        after = worst(fit(path := model.with_name("longer.pt"), cutoff_A=longer_A))
        if is_better := after < _BY_CUTOFF * before:
            write_atomically(model, path.read_bytes())
        self.tell(
            f"  held-out forces are off by {after:.0%} with a cutoff of {longer_A:g} Å, and by "
            f"{before:.0%} with {cutoff_A:g} Å: the committee gets "
            f"{longer_A if is_better else cutoff_A:g} Å"
        )
        return load_potential(model)

    def _try_larger_model(
        self, fit: Callable[..., Potential], model: Path, usual: Potential, held_out: list[Atoms]
    ) -> Potential:
        """Replace a committee by a larger one if its forces stay too poor for a verification."""
        names = [*self.file.settings.phases]
        fits = fits_of(usual, held_out, names)
        before = max((x.force_part for x in fits.values()), default=0.0)
        expected = _HARDER * before if self.is_explored else 0.0
        if self.last_round:
            expected = max(expected, predict_lasting_force_error(fits, self.last_round, _HARDER))
        if expected <= MOST_FORCE_ERROR:
            return usual
        cutoff_A = self.file.settings.committee.cutoff_A or max(
            fitted_cutoff_A(model), find_radius_A(_LARGER_NEIGHBOURS, self.volume_A3)
        )
        path = model.with_name("larger.pt")
        after = measure_worst_force_error(fit(path, cutoff_A=cutoff_A, **_LARGER), held_out, names)
        if is_better := after < _BY_SIZE * before:
            write_atomically(model, path.read_bytes())
        self.tell(
            f"  held-out forces stay off by {before:.1%}; a larger model with a cutoff of "
            f"{cutoff_A:g} Å reaches {after:.1%}, and is {'kept' if is_better else 'not used'}"
        )
        return load_potential(model)
