"""One member of any committee, as a potential by itself."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeGuard

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..base.checks import expect
from ..errors import QuorumError
from .calculators import JoinedPotential, joined_gradient
from .frozen import JoinedFrozen
from .potential import Evaluation, Frozen, Potential, Question
from .scaled import ScaledPotential

# --------------------------------------------------------------------------------------------------
# A committee of which one member gives the forces, while the others wait until they are due.
#
# That member is either always the same, or the members take turns.

# Steps within which every member has its turn. With ω Δt = 0.2, no vibration resonates with them.
_MOST_TURNS = 4


def has_separate_members(committee: Potential) -> TypeGuard[JoinedPotential]:
    """Return whether each member can be evaluated alone, and their plain mean gives the forces."""
    return (
        isinstance(committee, JoinedPotential)
        and committee.weighting is None
        and len(committee.parts) == committee.n_members
    )


def count_turns(committee: Potential) -> int:
    """Return after how many turns `evaluate_in_turn` takes the same members again."""
    return committee.n_members if has_separate_members(committee) else 1


def evaluate_in_turn(committee: Potential, structures: Sequence[Atoms], turn: int) -> Evaluation:
    """Evaluate the member whose turn it is in place of all, if the members are separate.

    Over a few steps, the atoms get the impulse of the mean, as in a method with multiple time
    steps. They therefore sample the ensemble of the mean, up to terms in ε (ω Δt)². In a large
    committee, several members share a turn. The energies lack the committee's offsets.
    """
    if not has_separate_members(committee):
        return committee.forward(structures, True)
    n_members = committee.n_members
    n_due = math.ceil(n_members / _MOST_TURNS)
    due = [committee.parts[(turn * n_due + k) % n_members] for k in range(n_due)]
    parts = [member.forward(structures, True) for member in due]
    mean_eV = np.mean([part.energies_eV for part in parts], axis=0)

    def gradient(factors: Array) -> tuple[list[Array], list[Array]]:
        shares = factors.sum(axis=1, keepdims=True).repeat(n_due, axis=1) / n_due
        return joined_gradient(parts, shares)

    return Evaluation(mean_eV.repeat(n_members, axis=1), None, gradient)


def choose_driver(committee: Potential, driven_by: int | str) -> Potential:
    """Return a committee that its "mean" or a member drives; raises `QuorumError`."""
    if driven_by == "mean":
        return committee
    if committee.weighting is not None or committee.n_members < 2:
        raise QuorumError(
            f"driven_by: {committee.name} has one member or a baseline, expected a plain "
            "committee; give that, or leave it out"
        )
    if not has_separate_members(committee) and (committee.has_remainders or committee.charges_e):
        raise QuorumError(
            f"driven_by: {committee.name} is of `quorum fit`, whose members cannot drive it; run "
            f"the file of `quorum import {committee.name} --member {driven_by}`"
        )
    members = f"mean, or a member from 0 to {committee.n_members - 1}"
    expect(0 <= int(driven_by) < committee.n_members, "driven_by", int(driven_by), members)
    if has_separate_members(committee):
        return OneDrives(committee, int(driven_by))
    return ColumnDrives(committee, int(driven_by))


class OneDrives(Potential):
    """All columns have the energy of the driving member, and the remainders lead to the others.

    In a calibrated committee, that member drives without its calibration.
    """

    has_remainders = True

    def __init__(self, committee: JoinedPotential, member: int) -> None:
        self._committee = committee
        self.driver = committee.parts[member]
        self._offsets_eV = committee.offsets_eV[:, member : member + 1]  # filled by alignment
        self._last: tuple[list[bytes], Evaluation] | None = None
        self.name = committee.name
        self.digest = committee.digest
        self.n_members = committee.n_members
        self.species = committee.species
        self.interaction_range_A = committee.interaction_range_A
        self.has_virial = self.driver.has_virial
        self.data_range = committee.data_range
        self.charges_e = committee.charges_e

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        if self._committee.aligns:
            self._committee.align(structures)
        own = self.driver.forward(structures, gradients)
        self._last = _identify(structures), own
        tables = own.atom_energies_eV and [
            (table + self._offsets_eV[atoms.numbers]).repeat(self.n_members, axis=1)
            for table, atoms in zip(own.atom_energies_eV, structures, strict=True)
        ]
        return Evaluation(
            self._add_offsets(structures, own).repeat(self.n_members, axis=1),
            tables,
            lambda factors: own.gradient(factors.sum(axis=1, keepdims=True)),
        )

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        assert not gradients, "the engines refuse forces of the members"
        if self._last and self._last[0] == _identify(structures):
            own = self._last[1]
        else:
            own = self.driver.forward(structures, False)
        members = self._committee.parts
        parts = [own if x is self.driver else x.forward(structures, False) for x in members]
        joined = self._committee.join(structures, parts)
        self.check_finite(joined.energies_eV)
        gaps_eV = joined.energies_eV - self._add_offsets(structures, own)
        return Evaluation(gaps_eV, None, joined.gradient)

    def _add_offsets(self, structures: Sequence[Atoms], own: Evaluation) -> Array:
        """Return the driver's energies (S, 1) with the committee's zero of energy."""
        return own.energies_eV + [self._offsets_eV[x.numbers].sum(axis=0) for x in structures]

    def frozen(self, atoms: Atoms) -> Frozen:
        own = self.driver.frozen(atoms)
        if own.near is None:
            return Frozen(self, atoms)
        if self._committee.aligns:
            self._committee.align([atoms])
        return _RepeatedFrozen(self, [own], own.near, self._offsets_eV)


class ColumnDrives(Potential):
    """As `OneDrives`, for members that one evaluation gives together, as `energy_ensemble` does."""

    has_remainders = True

    def __init__(self, committee: Potential, member: int) -> None:
        self._committee = committee
        self._weights = np.eye(committee.n_members)[[member]]
        self._last: tuple[list[bytes], Array] | None = None
        self.name = committee.name
        self.digest = committee.digest
        self.n_members = committee.n_members
        self.species = committee.species
        self.interaction_range_A = committee.interaction_range_A
        self.has_virial = committee.has_virial
        self.data_range = committee.data_range

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        every = self._committee.forward(structures, gradients)
        own_eV = every.energies_eV @ self._weights.T
        self._last = _identify(structures), every.energies_eV - own_eV
        return Evaluation(
            own_eV.repeat(self.n_members, axis=1),
            None,
            lambda factors: every.gradient(factors.sum(axis=1, keepdims=True) * self._weights),
        )

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        assert not gradients, "the engines refuse forces of the members"
        if not self._last or self._last[0] != _identify(structures):
            self.forward(structures, False)
        assert self._last
        return Evaluation(self._last[1], None, _refuse_gradient)


def _refuse_gradient(_: Array) -> tuple[list[Array], list[Array]]:
    raise QuorumError("driven_by: gives no forces of the other members; leave it out")


class _RepeatedFrozen(JoinedFrozen):
    """Local energies of the driving member, in all columns."""

    def totals(self, numbers: Integers) -> Array:
        return super().totals(numbers).repeat(self.potential.n_members, axis=1)

    def answers(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        tables = super().answers(numbers, questions)
        return [table.repeat(self.potential.n_members, axis=1) for table in tables]


def _identify(structures: Sequence[Atoms]) -> list[bytes]:
    parts = (y for x in structures for y in (x.positions, x.numbers, x.cell.array, x.pbc))
    return [np.asarray(part).tobytes() for part in parts]


# --------------------------------------------------------------------------------------------------
# One member of any committee, as a potential by itself.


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
        self.files = committee.files

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        committee = self._committee
        if self._model:
            own = self._model.forward(structures, gradients)
            energies_eV = own.energies_eV + self._sum_offsets_eV(structures)
            return Evaluation(energies_eV, None, own.gradient)
        parts = [committee.forward(structures, gradients)]
        if committee.has_remainders:
            parts.append(committee.remainders(structures, gradients))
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
            committee.align(structures)
        offsets_eV = committee.offsets_eV[:, [self._number]]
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
