"""The interface of all potentials and committees.

A potential turns structures into *columns* of energies: one for each committee member, and one for
a baseline if there is one. A single backward pass gives forces and virial of any linear combination
of the columns. The energy that drives the dynamics is such a combination: the mean of the members,
or a `WeightedBaseline`. So the code below serves every kind of model.
"""

from __future__ import annotations

import math
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.calculators.calculator import Calculator, PropertyNotImplementedError, all_changes
from ase.data import atomic_numbers, chemical_symbols

from .. import former
from ..arrays import VOIGT, Array, Integers
from ..errors import QuorumError, warn
from ._alarm import DynamicsWatch, alarm_of
from ._data_range import DataRange
from ._ewald import NEUTRAL_E, check_boundaries

# Models that come with the package: data/<name>.pt
DATA = Path(__file__).resolve().parent.parent / "data"


@dataclass(frozen=True)
class Prediction:
    """Energies and gradients of one structure of N atoms, for a committee of K members.

    Attributes:
        energy_eV: energy that drives the dynamics: the mean of the members, or U of a weighted
            baseline
        member_energies_eV: (K,) energies of the members
        forces_eV_A: (N, 3) exact gradient −∂energy/∂positions; None unless requested
        virial_eV: (3, 3) −∂energy/∂strain, symmetric; stress (ASE's sign) is −virial/volume
        member_forces_eV_A: (K, N, 3) forces of the members; None unless requested
        member_virials_eV: (K, 3, 3) virials of the members; None unless requested
        atom_energies_eV: (N,) energies of the atoms; None if the model does not give them
        atom_member_energies_eV: (N, K) energies of the atoms by each member, likewise. Of members
            from all weights these are the heads, which do not add up to their energies.
        baseline_energy_eV: V_b of a weighted baseline, else None
        mixing: w of a weighted baseline, else None
    """

    energy_eV: float
    member_energies_eV: Array
    forces_eV_A: Array | None = None
    virial_eV: Array | None = None
    member_forces_eV_A: Array | None = None
    member_virials_eV: Array | None = None
    atom_energies_eV: Array | None = None
    atom_member_energies_eV: Array | None = None
    baseline_energy_eV: float | None = None
    mixing: float | None = None

    @property
    def spread_eV(self) -> float:
        """Standard deviation of the member energies (ddof = 1); its relative error is 1/√(2(K−1)).

        It is NaN for a single model, which has no model error.
        """
        if len(self.member_energies_eV) < 2:
            return float("nan")
        energies_eV = np.asarray(self.member_energies_eV)  # np.std is four times slower
        deviations_eV = energies_eV - energies_eV.sum() / len(energies_eV)
        return math.sqrt(deviations_eV @ deviations_eV / (len(energies_eV) - 1))


def find_model(path: str | Path) -> Path:
    """Find a model file: ``path`` itself, or the model of this name that comes with the package."""
    file = Path(path)
    if file.is_file():
        return file
    shipped = DATA / f"{file.name}.pt"
    if str(path) == file.name and shipped.is_file():
        return shipped
    names = ", ".join(sorted(p.stem for p in DATA.glob("*.pt")))
    raise QuorumError(f"{path}: no such model file; give a .pt file or a shipped model ({names})")


def check_gpu(device: str) -> None:
    """Raise QuorumError if a device is a GPU ("cuda" or "cuda:N") that torch does not see."""
    gpu = re.fullmatch(r"cuda(?::(\d+))?", device)
    if not gpu:
        return
    import torch

    n_gpus = torch.cuda.device_count() if torch.cuda.is_available() else 0
    if not n_gpus:  # the version shows builds that are for CPUs alone
        raise QuorumError(f"device: torch {torch.__version__} sees no GPU; use device cpu")
    if int(gpu[1] or 0) >= n_gpus:
        seen = f"torch sees {n_gpus} GPU{'s' if n_gpus > 1 else ''}, counted from 0"
        raise QuorumError(f"device: got {device}, but {seen}; use device cuda")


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


@dataclass(frozen=True)
class Evaluation:
    """Energies of S structures in M columns, and gradients of their linear combinations."""

    energies_eV: Array  # (S, M)
    atom_energies_eV: list[Array] | None  # for each structure (n, M) energies of its atoms
    # Takes factors (S, M), and returns forces (N, 3) and virials (3, 3) of Σ_m factor · column m
    # for each structure. It works only if the evaluation was made with gradients.
    gradient: Callable[[Array], tuple[list[Array], list[Array]]]

    def _with_shared(self, parts: Sequence[tuple[Array, Array, Array]]) -> Evaluation:
        """Add a term to all columns: for each structure its energies (n,), forces and virial."""
        energies, forces, virials = zip(*parts, strict=True)

        def gradient(cotangents: Array) -> tuple[list[Array], list[Array]]:
            factors = cotangents.sum(axis=1)
            of_forces, of_virials = (
                [x + factor * term for x, factor, term in zip(own, factors, terms, strict=True)]
                for own, terms in zip(self.gradient(cotangents), (forces, virials), strict=True)
            )
            return of_forces, of_virials

        both = zip(self.atom_energies_eV or [], energies, strict=True)
        tables = [table + term[:, None] for table, term in both]
        return Evaluation(np.array([table.sum(axis=0) for table in tables]), tables, gradient)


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
    _data_range: DataRange | None = None
    _charges_e: Array | None = None  # (119,) by atomic number, of the built-in potential
    _has_remainders: bool = False  # its members differ in all weights; see `_remainders`
    _offsets_seen: bool = False
    _background_seen: bool = False

    @property
    def member_names(self) -> tuple[str, ...]:
        """Names of the members; empty unless each has its own."""
        return (Path(self.name).name,) if self.n_members == 1 else ()

    def __init_subclass__(cls) -> None:
        former.override(cls, "forward", 3, lambda atoms, gradients: (atoms, gradients, None))

    @abstractmethod
    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        """Energies of all columns for all structures, in one call of the model."""

    def _remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        """The members' total energies less the columns of `forward`; their mean is 0.

        They cost about as much as forces, so that dynamics and swaps leave them out.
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
        if self._charges_e is None:
            return
        check_boundaries(atoms, where)
        total_e = float(self._charges_e[atoms.numbers].sum())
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
        """Evaluate structures in one batched call of the model.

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
        wants_mean = forces or virial
        wants_members = member_forces or member_virials
        if (virial or member_virials) and not self.has_virial:
            raise QuorumError(f"{self.name} gives no stress, so no virial; keep the cell fixed")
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
        if self._has_remainders and (member_energies or wants_members):
            remainders = self._remainders(structures, wants_members)
            members = members + remainders.energies_eV
        elif self._has_remainders:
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


class QuorumCalculator(Calculator):
    """A committee as an ASE calculator.

    ``energy`` and ``free_energy`` (equal, in eV), ``forces`` (N, 3) in eV/Å, ``stress`` (6,) in
    eV/Å³ and ``energies`` (N,) belong to the potential that drives the dynamics.
    ``results["energy_ensemble"]`` (K,) has the energies of the members, and
    ``results["energy_uncertainty"]`` their standard deviation, except for a single model. Both are
    also put into ``atoms.info``, so that extxyz files keep them. With ``members=False`` they are
    computed only by ``get_property("energy_ensemble", atoms)``, which saves time if the members
    differ in all weights.

    The keyword *outside* says what happens when dynamics leaves the data of the built-in potential:
    "warn" once (the default); "stop", which writes the frame to ``outside-STEP.extxyz`` and raises
    QuorumError; or "ignore".
    """

    implemented_properties = [
        "energy",
        "free_energy",
        "forces",
        "stress",
        "energies",
        "energy_ensemble",
    ]

    def __init__(self, potential: Potential, **kwargs: Any):
        self._always_members = kwargs.pop("members", True)
        outside = kwargs.pop("outside", "warn")  # all other keywords are ASE's
        super().__init__(**kwargs)
        self.results: dict[str, Any] = {}
        self.potential = potential
        alarm = alarm_of(potential.name, potential._data_range, outside)
        self._watch = alarm and DynamicsWatch(alarm)

    def check_state(self, atoms: Atoms, tol: float = 1e-15) -> list[str]:
        """Changes of the atoms since the last calculation.

        ASE's own comparison, with a tolerance, takes longer than the model in small cells.
        """
        known = self.atoms
        if known is None or len(known) != len(atoms) or tol > 1e-15 or self.ignored_changes:
            return super().check_state(atoms, tol)
        old, new = ({**x.arrays, "cell": x.cell.array, "pbc": x.pbc} for x in (known, atoms))
        return [
            name
            for name in all_changes
            if (name in old) != (name in new)
            or (name in old and old[name].tobytes() != new[name].tobytes())
        ]

    def calculate(
        self,
        atoms: Atoms | None = None,
        properties: Sequence[str] = ("energy",),
        system_changes: Sequence[str] = all_changes,
    ) -> None:
        """Compute energies and, if requested, forces, with the stress of a periodic cell."""
        super().calculate(atoms, properties, system_changes)
        structure = atoms if atoms is not None else self.atoms
        assert structure is not None
        gradients = "forces" in properties or "stress" in properties
        stress = all(structure.pbc) and self.potential.has_virial
        if "stress" in properties and not stress:
            name = self.potential.name
            raise PropertyNotImplementedError(f"{name} gives no stress, or not all pbc are true")
        has_members = self._always_members or "energy_ensemble" in properties
        (result,) = self.potential.evaluate(
            structure, forces=gradients, virial=gradients and stress, member_energies=has_members
        )
        members: dict[str, Any] = {"energy_ensemble": result.member_energies_eV}
        if len(result.member_energies_eV) > 1:
            members["energy_uncertainty"] = result.spread_eV
        if not has_members:
            for name in members:  # those of an earlier step
                structure.info.pop(name, None)
            members = {}
        structure.info.update(members)
        energy_eV = result.energy_eV
        known: dict[str, Any] = {} if system_changes else self.results
        self.results = {**known, "energy": energy_eV, "free_energy": energy_eV, **members}
        if result.atom_energies_eV is not None:
            self.results["energies"] = result.atom_energies_eV
        if gradients:
            self.results["forces"] = result.forces_eV_A
        if result.virial_eV is not None:
            virial_eV = 0.5 * (result.virial_eV + result.virial_eV.T)
            self.results["stress"] = -virial_eV.ravel()[VOIGT] / structure.get_volume()
        if self._watch:
            self._watch(structure, result.atom_member_energies_eV)


@dataclass(frozen=True)
class WeightedBaseline:
    """Baseline potential that takes over where the members of a committee disagree.

    The dynamics is driven by U = V_b + w (V̄ − V_b) with w = σ_b² / (σ_b² + s²). V_b is the energy
    of the baseline. V̄ and s² (ddof = 1) are mean and variance of the K calibrated member energies.
    The baseline is the last of K + 1 columns.

    Attributes:
        sigma_eV: σ_b, expected error of the baseline in the total energy of the simulated system
        correction: whether the committee predicts V − V_b in place of V

    Source: G. Imbalzano et al., J. Chem. Phys. 154, 074102 (2021), doi:10.1063/5.0036522.
    """

    sigma_eV: float
    correction: bool = False

    def __post_init__(self) -> None:
        if not (np.isfinite(self.sigma_eV) and self.sigma_eV > 0):
            raise QuorumError(f"baseline error {self.sigma_eV} eV; expected a positive number")

    @property
    def baseline_in_member(self) -> float:
        """∂(member energy)/∂(baseline column): 1 if members are corrections to it."""
        return 1.0 if self.correction else 0.0

    def members(self, columns: Array) -> Array:
        """(…, K) energies of the members, from columns (…, K + 1)."""
        return columns[..., :-1] + self.baseline_in_member * columns[..., -1:]

    def drive(self, columns: Array) -> tuple[Array, Array, Array]:
        """Energy that drives the dynamics, from columns (…, K + 1).

        A committee with one member has no spread: w is 1, and U is the energy of this member.

        Returns:
            U (…), its derivatives ∂U/∂column (…, K + 1), and w (…).
        """
        members, base = self.members(columns), columns[..., -1]
        k, mean = members.shape[-1], members.mean(axis=-1)
        deviations, freedom, sigma2 = members - mean[..., None], max(k - 1, 1), self.sigma_eV**2
        w = sigma2 / (sigma2 + (deviations**2).sum(axis=-1) / freedom)
        slope = 2 * (mean - base) * w**2 / (sigma2 * freedom)
        # The derivative by the baseline is 1 − w. If members are corrections to it, it also shifts
        # all of them, which does not change their deviations.
        cotangents = np.empty(columns.shape)
        cotangents[..., :-1] = w[..., None] / k - slope[..., None] * deviations
        cotangents[..., -1] = 1 - w + self.baseline_in_member * w
        return base + w * (mean - base), cotangents, w


def composition_offsets(
    compositions: Array, difference_eV: Array, species: tuple[str, ...]
) -> dict[str, float]:
    """Energy per atom of each element that aligns a baseline with a committee.

    Without these offsets, V̄ − V_b is as large as the energies of the free atoms in DFT, and w
    would mix in those instead of the interaction. They are found by least squares. A warning says
    if the compositions do not determine them.

    Args:
        compositions: (S, len(species)) number of atoms of each element in S structures
        difference_eV: (S,) mean of the committee minus the baseline
    """
    solution, _, rank, _ = np.linalg.lstsq(compositions, difference_eV, rcond=None)
    if rank < len(species):
        warn(
            f"offsets: the structures do not tell {' '.join(species)} apart, so that the offsets "
            "hold at their compositions only; add others to align at any"
        )
    return dict(zip(species, solution.tolist(), strict=True))


def parse_offsets(text: str, what: str = "offsets") -> dict[str, float]:
    """Read numbers for elements, such as energies in eV per atom, from ``Nb=-9.1,Mo=-10.2``."""
    offsets = {}
    for part in filter(None, text.replace(" ", "").split(",")):
        name, _, value = part.partition("=")
        try:
            offsets[name] = float(value)
        except ValueError:
            raise QuorumError(f"{what}: got {part!r}; expected SYMBOL=NUMBER, as Nb=-9.1") from None
    return offsets


def offsets_table(offsets: Mapping[str, float]) -> Array:
    """(119,) offsets by atomic number; 0 for elements without one."""
    table = np.zeros(119)
    for symbol, value in offsets.items():
        if symbol not in atomic_numbers:
            raise QuorumError(f"offsets: {symbol!r} is not a chemical element")
        table[atomic_numbers[symbol]] = value
    return table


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
        self._atoms = atoms.copy()

    def totals(self, numbers: Integers) -> Array:
        """(B, M) total energies in eV of the structure with the elements ``numbers`` (B, N)."""
        structures = [self._atoms.copy() for _ in np.atleast_2d(numbers)]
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
