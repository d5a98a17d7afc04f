"""One member of any committee, as a potential by itself."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from ase import Atoms

from ..arrays import Array
from ._one_drives import has_separate_members
from ._scaled import ScaledPotential
from .calculators import JoinedPotential
from .potential import Evaluation, Potential


@dataclass(frozen=True)
class Member:
    """A source for `load_potential`: one member, counted from 0, of the committee of `source`."""

    source: Any
    number: int


class OneMember(Potential):
    """A member with the energy that it has in its committee, including calibration and zeros.

    Where the members are separate models, the others are not evaluated.
    """

    n_members = 1

    def __init__(self, committee: Potential, number: int) -> None:
        self._committee = committee
        self._number = number
        self._model = _find_own_model(committee, number)
        self.name = f"member {number} of {committee.name}"
        self.digest = committee.digest
        self.species = committee.species
        self.interaction_range_A = committee.interaction_range_A
        self.has_virial = committee.has_virial
        self._files = committee._files

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        committee = self._committee
        if self._model:
            own = self._model.forward(structures, gradients)
            energies_eV = own.energies_eV + self._sum_offsets_eV(structures)
            return Evaluation(energies_eV, None, own.gradient)
        parts = [committee.forward(structures, gradients)]
        if committee._has_remainders:
            parts.append(committee._remainders(structures, gradients))
        # the members are linear in the columns, of which the last may be a baseline
        weights = committee.members_eV(np.eye(parts[0].energies_eV.shape[1]))[:, [self._number]]

        def gradient(factors: Array) -> tuple[list[Array], list[Array]]:
            forces, virials = zip(*(x.gradient(factors @ weights.T) for x in parts), strict=True)
            return (
                [np.sum(own, axis=0) for own in zip(*forces, strict=True)],
                [np.sum(own, axis=0) for own in zip(*virials, strict=True)],
            )

        return Evaluation(np.sum([x.energies_eV @ weights for x in parts], axis=0), None, gradient)

    def _sum_offsets_eV(self, structures: Sequence[Atoms]) -> Array:
        """Return the energies (S, 1) that align the member's zero with that of the others."""
        committee = self._committee
        if not isinstance(committee, JoinedPotential):
            return np.zeros((len(structures), 1))
        if committee.aligns:
            committee._align(structures)
        offsets_eV = committee._offsets_eV[:, [self._number]]
        return np.array([offsets_eV[atoms.numbers].sum(axis=0) for atoms in structures])


def _find_own_model(committee: Potential, number: int) -> Potential | None:
    """Return the model that gives a member without the others; None if there is none."""
    if has_separate_members(committee):
        return None if isinstance(committee, ScaledPotential) else committee.parts[number]
    # a file of `quorum import` holds the whole models, unless calibration has mixed them
    module = getattr(getattr(committee, "model", None), "module", None)
    if module is None or getattr(module, "original_name", "") != "Committee":
        return None
    if module.alpha != 1 or module.has_baseline or len(module.names) != committee.n_members:
        return None
    own: Any = object.__new__(type(committee))  # `copy` would load the file again
    vars(own).update(vars(committee))
    own.model = getattr(module.models, str(number))
    own.output_names = [module.names[number]]
    own.n_members = 1
    return own
