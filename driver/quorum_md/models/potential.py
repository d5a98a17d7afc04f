"""The interface of all potentials and committees.

A potential turns structures into *columns* of energies: one for each committee member, and one for
a baseline if there is one. A single backward pass gives forces and virial of any linear combination
of the columns. The energy that drives the dynamics is such a combination: the mean of the members,
or a `WeightedBaseline`. So the code below serves every kind of model.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.calculators.calculator import Calculator
from ase.data import chemical_symbols

from ..base.arrays import Array, Integers
from ..errors import QuorumError, warn
from .ase_calculator import QuorumCalculator as QuorumCalculator
from .data_range import DataRange
from .devices import BatchLimit
from .ewald import NEUTRAL_E, check_boundaries
from .files import DATA as DATA
from .files import find_model as find_model
from .prediction import Evaluation as Evaluation
from .prediction import Prediction as Prediction
from .weighted_baseline import WeightedBaseline as WeightedBaseline
from .weighted_baseline import composition_offsets as composition_offsets
from .weighted_baseline import offsets_table as offsets_table
from .weighted_baseline import parse_offsets as parse_offsets


def check_cell(atoms: Atoms, where: str) -> None:
    """Raise QuorumError if the cell is flat or very short along a periodic direction."""
    cell, periodic = atoms.cell.array, atoms.pbc
    (a, b, c), (d, e, f), (g, h, i) = edges = cell.tolist()
    volume_A3 = abs(a * (e * i - f * h) - b * (d * i - f * g) + c * (d * h - e * g))
    longest_A = max(math.hypot(*edge) for edge in edges)
    # a quick answer for every step of dynamics: no height is below volume/longest²
    if math.inf > volume_A3 > max(0.5, 1e-4 * longest_A) * longest_A * longest_A:
        return
    if not np.isfinite(cell).all():
        raise QuorumError(f"{where}: the cell is not finite; check the file or the run")
    vectors = cell[periodic]
    gram = vectors @ vectors.T
    flat = np.linalg.det(gram) <= 1e-10 * np.prod(np.diag(gram))
    # heights of the cell within the space that the periodic vectors span
    heights = np.zeros(1) if flat else 1 / np.sqrt(np.diag(np.linalg.inv(gram)))
    if heights.min(initial=1.0) < 0.5:  # the search for neighbours would take forever
        letters = "".join("TF"[int(not p)] for p in periodic)
        raise QuorumError(
            f"{where}: periodic directions {letters}, but the cell is flat or shorter than "
            "0.5 Å along them; set the cell in Å, or pbc to false"
        )


class Potential(ABC):
    """Base class of potentials and committees. Subclasses implement `forward`.

    Attributes:
        species: chemical symbols that the model knows; empty if it accepts any
        n_members: number K of members
        interaction_range_A: largest distance at which atoms change each other's energies; infinite
            if it is not known
        weighting: weighted baseline, or None; the baseline is then the last column
        name: name for messages
        has_virial: whether the model gives virials; some ASE calculators do not
        digest: SHA-256 of its files, by which results name the model; empty for a calculator
        aligns: whether zeros of energy are aligned when it is joined with other potentials
    """

    species: tuple[str, ...]
    n_members: int
    interaction_range_A: float
    weighting: WeightedBaseline | None = None
    name: str
    has_virial: bool = True
    digest: str = ""
    aligns: bool = False
    # range of the training data, for the alarm of runs; only the built-in potential has one
    data_range: DataRange | None = None
    charges_e: Array | None = None  # (119,) by atomic number, of the built-in potential
    has_remainders: bool = False  # see `remainders`
    files: tuple[str, ...] = ()  # absolute paths of those that it was loaded from
    _offsets_seen: bool = False
    _background_seen: bool = False

    @property
    def member_names(self) -> tuple[str, ...]:
        """Names of the members; empty unless each has its own."""
        return (Path(self.name).name,) if self.n_members == 1 else ()

    @cached_property
    def batch_limit(self) -> BatchLimit:
        """The size of the batches that the memory has been found to hold."""
        return BatchLimit()

    @abstractmethod
    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        """Energies of all columns for all structures, in one call of the model."""

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        """The members' total energies less the columns of `forward`.

        Members that differ in all weights have them, and those of `OneDrives`. They cost as much
        as forces or more, so that dynamics and swaps leave them out.
        """
        forces = [np.zeros((len(atoms), 3)) for atoms in structures]
        zeros = np.zeros((len(forces), self.n_members))
        return Evaluation(zeros, None, lambda _: (forces, [np.zeros((3, 3))] * len(forces)))

    def frozen(self, atoms: Atoms) -> Frozen:
        """Energies at the fixed positions of a structure, see `quorum_md.models.frozen.freeze`."""
        return Frozen(self, atoms)

    def driving_eV(self, columns: Array) -> Array:
        """(…) energies that drive the dynamics, from columns (…, M) of whole structures."""
        return columns.mean(axis=-1) if self.weighting is None else self.weighting.drive(columns)[0]

    def members_eV(self, columns: Array) -> Array:
        """(…, K) energies of the members, from columns (…, M)."""
        return columns if self.weighting is None else self.weighting.members(columns)

    def check(self, structures: Sequence[Atoms]) -> None:
        """Raise QuorumError if a structure cannot be evaluated."""
        last = None
        for index, atoms in enumerate(structures):
            where = f"structure {index}" if len(structures) > 1 else "the structure"
            if len(atoms) == 0:
                raise QuorumError(f"{where} has no atoms")
            if not np.isfinite(atoms.positions).all():
                bad = int(np.isfinite(atoms.positions).all(axis=1).argmin())
                raise QuorumError(f"{where}: position of atom {bad} is {atoms.positions[bad]}")
            shared = atoms.cell.array.tobytes(), atoms.pbc.tobytes(), atoms.numbers.tobytes()
            if shared != last:  # beads have the same cell and elements
                check_cell(atoms, where)
                self.check_elements(atoms, where)
                self._check_charges(atoms, where)
            last = shared

    def _check_charges(self, atoms: Atoms, where: str) -> None:
        """Refuse a slab, and warn once of a periodic cell that is not neutral."""
        if self.charges_e is None:
            return
        check_boundaries(atoms, where)
        total_e = float(self.charges_e[atoms.numbers].sum())
        if abs(total_e) > NEUTRAL_E and atoms.pbc.all() and not self._background_seen:
            self._background_seen = True
            warn(
                f"{self.name}: {atoms.get_chemical_formula()} has the charge {total_e:+.3g} e, and "
                "gets a uniform background, whose energy depends on the size of the cell"
            )

    def check_elements(self, atoms: Atoms, where: str) -> None:
        """Raise QuorumError if the model does not know an element; *where* begins the message."""
        elements = {chemical_symbols[number] for number in set(atoms.numbers.tolist())}
        unknown = sorted(elements.difference(self.species))
        if self.species and unknown:
            raise QuorumError(
                f"{where}: element {', '.join(unknown)} is not in {self.name} "
                f"(it knows {' '.join(self.species)})"
            )

    def evaluate(
        self,
        structures: Sequence[Atoms] | Atoms,
        forces: bool = True,
        virial: bool = False,
        member_forces: bool = False,
        member_virials: bool = False,
        *,
        member_energies: bool = True,
    ) -> list[Prediction]:
        """Evaluate structures in one batched call of the model, or in several if memory runs out.

        Args:
            structures: one or several ase.Atoms
            forces, virial: compute those of the energy that drives the dynamics. This takes one
                backward pass for any number of members.
            member_forces, member_virials: compute those of every member. This takes K backward
                passes.
            member_energies: False saves the backward pass that members from all weights need;
                their energies are then NaN.

        Raises:
            QuorumError: an unknown element, positions that are not finite, or a flat cell.
        """
        if isinstance(structures, Atoms):
            structures = [structures]
        structures = list(structures)
        if not structures:
            return []
        self.check(structures)
        if (virial or member_virials) and not self.has_virial:
            raise QuorumError(f"{self.name} gives no stress, so no virial; keep the cell fixed")
        wanted = forces, virial, member_forces, member_virials, member_energies
        return self.batch_limit.in_parts(structures, partial(self._predict, *wanted))

    def _predict(
        self,
        forces: bool,
        virial: bool,
        member_forces: bool,
        member_virials: bool,
        member_energies: bool,
        structures: Sequence[Atoms],
    ) -> list[Prediction]:
        """Return the results of `evaluate` from one call of the model."""
        wants_mean = forces or virial
        wants_members = member_forces or member_virials
        evaluation = self.forward(structures, wants_mean or wants_members)

        columns = evaluation.energies_eV
        self.check_finite(columns)
        members, mixing = self.members_eV(columns), None
        if self.weighting is None:
            energies = members.sum(axis=1) / members.shape[1]  # quicker than `mean` in small cells
            cotangents = np.full(columns.shape, 1.0 / columns.shape[1])
        else:
            energies, cotangents, mixing = self.weighting.drive(columns)
            self._check_offsets(structures, members.mean(axis=1) - columns[:, -1])

        of_mean = evaluation.gradient(cotangents) if wants_mean else ([], [])
        self.check_finite(of_mean[0])
        of_members, remainders = [], None
        if self.has_remainders and (member_energies or wants_members):
            remainders = self.remainders(structures, wants_members)
            members = members + remainders.energies_eV
        elif self.has_remainders:
            members = np.full_like(members, np.nan)
        for k in range(self.n_members if wants_members else 0):
            factors = np.zeros_like(columns)
            factors[:, k] = 1.0
            if self.weighting is not None:
                factors[:, -1] = self.weighting.baseline_in_member
            own = evaluation.gradient(factors)
            if remainders:
                more = remainders.gradient(factors)
                own = [*map(np.add, own[0], more[0])], [*map(np.add, own[1], more[1])]
            of_members.append(own)

        predictions = []
        for s in range(len(structures)):
            results: dict[str, Any] = {}
            if forces:
                results["forces_eV_A"] = of_mean[0][s]
            if virial:
                results["virial_eV"] = of_mean[1][s]
            if member_forces:
                results["member_forces_eV_A"] = np.stack([f[s] for f, _ in of_members])
            if member_virials:
                results["member_virials_eV"] = np.stack([v[s] for _, v in of_members])
            if mixing is not None:
                results |= {"baseline_energy_eV": float(columns[s, -1]), "mixing": float(mixing[s])}
            if evaluation.atom_energies_eV is not None:
                table = evaluation.atom_energies_eV[s]
                results["atom_member_energies_eV"] = self.members_eV(table)
                shares = results["atom_member_energies_eV"].sum(axis=1) / members.shape[1]
                if mixing is not None:
                    shares = table[:, -1] + mixing[s] * (shares - table[:, -1])
                results["atom_energies_eV"] = shares  # their sum is the energy that drives
            predictions.append(Prediction(float(energies[s]), members[s], **results))
        return predictions

    def check_finite(self, arrays: Iterable[Array]) -> None:
        """Raise QuorumError if a value is NaN or infinite, from one array for each structure."""
        bad = [k for k, array in enumerate(arrays) if not np.isfinite(array).all()]
        if bad:
            raise QuorumError(
                f"{self.name}: energy or forces are not finite for structure {bad[0]}; look for "
                "atoms on top of each other and, in dynamics, shorten the time step"
            )

    def _check_offsets(self, structures: Sequence[Atoms], difference_eV: Array) -> None:
        """Warn once if committee and baseline have different zeros of energy."""
        per_atom = float(np.abs(difference_eV / [len(a) for a in structures]).max())
        if per_atom > 1.0 and not self._offsets_seen:
            self._offsets_seen = True
            warn(
                f"{self.name}: committee and baseline differ by {per_atom:.1f} eV per atom: their "
                "zeros of energy are not aligned; use `quorum baseline --align`, or offsets_eV="
            )

    def __deepcopy__(self, memo: dict[int, Any]) -> Potential:
        return self  # only caches in it ever change

    def calculator(self, outside: str = "warn", members: bool = True) -> Calculator:
        """This potential as an ASE calculator; `QuorumCalculator` explains the options."""
        return QuorumCalculator(self, outside=outside, members=members)


# --- Fixed positions and changing elements (see `frozen`) -----------------------------------------


@dataclass(frozen=True)
class Question:
    """Question for the energies of some atoms after a change of elements.

    Its answer is the energies of the atoms ``centers`` (n,) if the atoms ``sites`` (m,) had the
    elements ``numbers``.
    """

    centers: Integers
    sites: Sequence[int]
    numbers: Sequence[int]


@dataclass(frozen=True)
class Rows:
    """Lists of integers with different lengths, one for each atom, in a single array."""

    starts: Integers
    values: Integers

    def __getitem__(self, row: int) -> Integers:
        return self.values[self.starts[row] : self.starts[row + 1]]

    def gather(self, rows: Integers) -> Integers:
        """Values of several rows, one after the other."""
        first = self.starts[rows]
        counts = self.starts[rows + 1] - first
        ends = np.cumsum(counts)
        places = np.arange(ends[-1] if len(ends) else 0)
        return self.values[places + np.repeat(first - (ends - counts), counts)]


class Frozen:
    """Energies of one structure for any elements at its fixed positions.

    This base class evaluates the whole structure. Subclasses also have the energies of single
    atoms.

    Attributes:
        potential: the potential; its M columns are the members and, if there is one, the baseline
        n_atoms: number N of atoms
        near: for each atom, itself and all atoms whose energies depend on its element. None if only
            total energies are available.
        one_hop: whether the energy of an atom depends only on its own edges
    """

    near: Rows | None = None
    one_hop = False
    AT_ONCE = 16  # structures in one call

    def __init__(self, potential: Potential, atoms: Atoms):
        self.potential, self.n_atoms = potential, len(atoms)
        self.atoms = atoms.copy()

    def totals(self, numbers: Integers) -> Array:
        """(B, M) total energies in eV of the structure with the elements ``numbers`` (B, N)."""
        structures = [self.atoms.copy() for _ in np.atleast_2d(numbers)]
        for atoms, row in zip(structures, np.atleast_2d(numbers), strict=True):
            atoms.numbers = row
        self.potential.check(structures[:1])
        parts = [
            self.potential.forward(structures[k : k + self.AT_ONCE], False).energies_eV
            for k in range(0, len(structures), self.AT_ONCE)
        ]
        totals = np.concatenate(parts)
        self.potential.check_finite([totals])
        return totals

    def answers(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        """Energies (n, M) in eV for each question.

        Elements are ``numbers`` (N,), except for the changes in the question.
        """
        raise QuorumError(f"{self.potential.name} gives total energies only")
