"""Charges of the elements in a fit.

The network is fitted to the data less the Coulomb energy. Fitted charges are q = B x, where B spans
the charges with which the data are neutral. Energies, forces and virials are then quadratic in x,
and their coefficients are computed once.

x comes from a linear fit of the forces, beside any pair potential within the cutoff: so only the
long range decides. Twice in the training this is done again, with the forces of the network as one
more term, which explains what is not of pairs. Charges that were trained with the network would
make up for its faults at short range.

Energies of the fit include ½ q² φ(0) of each atom with itself. They are then small in dense matter,
so that the energies of the elements need not move with the charges.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from itertools import combinations_with_replacement

import numpy as np
import torch
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.data import atomic_numbers, chemical_symbols
from scipy.linalg import null_space

from ...base.arrays import Array, Integers
from ...errors import QuorumError
from ...neighbours import NeighborList, Neighbours, periodic_box
from ...structures.labels import is_free_atom
from ...units import COULOMB_EV_A
from ..ewald import NEUTRAL_E, PEAK, Ewald, check_boundaries
from ..potential import Potential
from .batches import VOIGT, TrainingBatch, given_forces

# Energies and forces leave the sign of all charges open: the first of these elements is negative.
_ANIONS = "F O Cl N Br I S C Se Au H P Te As B Sb Bi Ge Si".split()
_SAMPLE_ATOMS, _PAIR_FUNCTIONS = 5000, 20  # of the linear fit
_REFITS = 0.3, 0.6  # parts of the training after which it is done again
_LEAST_E = 0.01  # fitted charges that are all smaller count as none
_ROUNDING_E, _ROUNDING_TOTAL_E = 1e-3, 0.5  # most that rounding explains: of an atom, a structure
_CURE = "state the charge of such structures, as charge=1 in extxyz, to give them a background"
_Network = Callable[[TrainingBatch, bool], tuple[torch.Tensor, ...]]  # energies, forces, virials
_Labels = tuple[Array, Array, Array]  # energies (…), forces (…, N, 3) and virials (…, 6)


class Charges:
    """The charges of a fit, and the data without their energy.

    Args:
        frames: all structures, also the held-out ones
        training: indices of those that are fitted to
        given: charges in e by element; None to fit them

    Attributes:
        rest: the frames less the Coulomb energy of the first charges
    """

    def __init__(
        self,
        frames: Sequence[Atoms],
        training: Sequence[int],
        atomic_types: Sequence[int],
        cutoff_A: float,
        given: Mapping[str, float] | None,
    ):
        self._types, self._cutoff_A, self._ewald = list(atomic_types), cutoff_A, Ewald(cutoff_A)
        self._is_fitted = given is None
        for index, atoms in enumerate(frames):
            if not is_free_atom(atoms):
                check_boundaries(atoms, f"fit: structure {index} ({atoms.get_chemical_formula()})")
        neutral = {k: self._counts(a) for k, a in enumerate(frames) if _must_be_neutral(a)}
        if neutral and len(self._types) == 1:
            raise QuorumError(
                f"charges: the data have only {chemical_symbols[self._types[0]]}, whose charge "
                "must be 0; leave out --charges"
            )
        if given is None:
            self._basis = _neutral_charges(frames, neutral, len(self._types))
        else:
            self._basis = self._checked(given, frames, neutral)[:, None]
        n = self._basis.shape[1]
        self._products = np.array(list(combinations_with_replacement(range(n), 2))).T
        self._tables = [self._coefficients(atoms) for atoms in frames]
        self._change: Change | None = None
        self._x = self._first_fit(frames, training) if given is None else np.ones(1)
        factors = self._x[self._products].prod(axis=0)
        self.rest = [
            _less(atoms, *(np.tensordot(factors, part, 1) for part in table))
            for atoms, table in zip(frames, self._tables, strict=True)
        ]

    @property
    def by_element(self) -> dict[str, float]:
        """The charges in e; empty if the fit finds none."""
        if not self._x.any():
            return {}
        symbols = [chemical_symbols[number] for number in self._types]
        charges = dict(zip(symbols, (self._basis @ self._x).tolist(), strict=True))
        order = (x for x in (*_ANIONS, *symbols[::-1]) if abs(charges.get(x, 0)) > _LEAST_E)
        turns = self._is_fitted and charges[next(order, symbols[0])] > 0
        return {name: -q if turns else q for name, q in charges.items()}

    @property
    def own_eV(self) -> Array:
        """(S,) energy of a charge with itself, which belongs to the energy of its element."""
        return _own_eV(self._basis @ self._x, self._cutoff_A)

    def to_train(self, batches: Sequence[TrainingBatch]) -> Change | None:
        """The part of a model that follows the charges on these batches; None if they are given."""
        if self._is_fitted:
            self._change = Change(self._x, self._products, self._tables, batches)
        return self._change

    def after_epoch(
        self, done: int, epochs: int, network: _Network, data: Sequence[TrainingBatch]
    ) -> None:
        """Fit the charges again, if that is due after so many epochs."""
        if self._change is None or done not in [int(part * epochs) for part in _REFITS]:
            return
        forces: dict[int, Array] = {}
        for batch in (batch for batch in data if not {*batch.indices}.isdisjoint(self._sample)):
            of_batch = network(batch, False)[1].detach().T.split(batch.n_atoms.long().tolist())
            forces |= zip(batch.indices, (part.numpy() for part in of_batch), strict=True)
        column = np.concatenate([forces[k].ravel() for k in self._sample])
        if np.isfinite(column).all():  # else the fit says that it has diverged
            self._change.x.copy_(torch.as_tensor(self._solve(column)))

    def fix(self) -> None:
        """End the training: take the charges, and their energy out of the labels of the batches."""
        if self._change is not None:
            self._change.subtract()
            self._x = self._change.x.numpy()

    def _counts(self, atoms: Atoms) -> Array:
        return np.bincount(atoms.numbers, minlength=119)[self._types].astype(float)

    def _checked(
        self, given: Mapping[str, float], frames: Sequence[Atoms], neutral: Mapping[int, Array]
    ) -> Array:
        symbols = [chemical_symbols[number] for number in self._types]
        if set(given) != set(symbols) or not all(abs(q) <= 20 for q in given.values()):
            got = ",".join(f"{name}={q:g}" for name, q in given.items())
            raise QuorumError(
                f"charges: got {got or 'none'}; expected one from -20 to 20 for each element of "
                f"the data, {' '.join(symbols)}"
            )
        charges_e = np.array([float(given[name]) for name in symbols])
        if not charges_e.any():
            raise QuorumError("charges: all are 0; leave out --charges")
        charges_e = _unrounded(charges_e, np.reshape([*neutral.values()], (-1, len(symbols))))
        for index, counts in neutral.items():
            if abs(total_e := counts @ charges_e) > NEUTRAL_E:
                raise QuorumError(
                    f"charges: structure {index} ({frames[index].get_chemical_formula()}) gets "
                    f"{total_e:+.3g} e, expected 0; correct the charges, or {_CURE}"
                )
        return charges_e

    def _coefficients(self, atoms: Atoms) -> _Labels:
        """Coefficients of the products x_a x_b, a ≤ b, in the labels of a structure."""
        columns = self._basis[np.searchsorted(self._types, atoms.numbers)].T
        alone = Atoms(atoms.numbers) if is_free_atom(atoms) else atoms

        def labels(q: Array) -> Array:
            # a slot that is not kept: the sums then do not depend on the order of the structures
            energies, forces, virial = self._ewald(alone, q, slot=Neighbours.KEPT)
            energy = energies.sum() + _own_eV(q, self._cutoff_A).sum()
            return np.concatenate([[energy], virial[VOIGT], forces.ravel()])

        squares = [labels(q) for q in columns]
        rows = np.array(
            [
                squares[a] if a == b else labels(columns[a] + columns[b]) - squares[a] - squares[b]
                for a, b in self._products.T
            ]
        )
        return rows[:, 0], rows[:, 7:].reshape(len(rows), -1, 3), rows[:, 1:7]

    def _first_fit(self, frames: Sequence[Atoms], training: Sequence[int]) -> Array:
        """Choose the structures of the linear fit, and solve it without the network."""
        order = np.random.default_rng(0).permutation(training).tolist()
        order = [k for k in order if len(frames[k]) > 1 and "forces" in frames[k].calc.results]
        if not order:
            raise QuorumError(
                "charges: are fitted to forces, but the data have none; give the charges, as "
                "--charges Na=1,Cl=-1"
            )
        n = np.searchsorted(np.cumsum([len(frames[k]) for k in order]), _SAMPLE_ATOMS) + 1
        self._sample = order[:n]
        parts = [np.vstack([self._tables[k][1], self._pair_forces(frames[k])]) for k in order[:n]]
        self._terms = np.hstack([part.reshape(len(part), -1) for part in parts]).T
        self._forces = np.concatenate([given_forces(frames[k]).ravel() for k in self._sample])
        return self._solve()

    def _solve(self, *others: Array) -> Array:
        """The x whose products fit the forces best, beside the pair potential and other terms."""
        terms = np.column_stack([self._terms, *others])
        solution = np.linalg.lstsq(terms, self._forces, rcond=1e-8)[0]
        matrix = np.zeros((self._basis.shape[1],) * 2)
        matrix[tuple(self._products)] = solution[: self._products.shape[1]]
        values, vectors = np.linalg.eigh(matrix, UPLO="U")
        x: Array = vectors[:, -1] * math.sqrt(max(values[-1], 0.0))
        return x if np.abs(self._basis @ x).max() > _LEAST_E else np.zeros_like(x)

    def _pair_forces(self, atoms: Atoms) -> Array:
        """(F, N, 3) forces by each radial function of each pair of elements."""
        finder = NeighborList(cutoff=self._cutoff_A, full_list=True, n_threads=1)
        i, j, vectors_A = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijD")
        species = np.searchsorted(self._types, atoms.numbers)
        low, high = np.sort([species[i], species[j]], axis=0)
        x = np.linalg.norm(vectors_A, axis=1) / self._cutoff_A
        radial = np.polynomial.chebyshev.chebvander(2 * np.sqrt(x) - 1, _PAIR_FUNCTIONS - 1)
        n_pairs = len(self._types) * (len(self._types) + 1) // 2
        forces = np.zeros((n_pairs, len(atoms), _PAIR_FUNCTIONS, 3))
        of_edges = (radial * (1 - x[:, None]) ** 2)[:, :, None] * vectors_A[:, None]
        np.add.at(forces, (high * (high + 1) // 2 + low, i.astype(int)), of_edges)
        return forces.swapaxes(1, 2).reshape(-1, len(atoms), 3)


class Change(torch.nn.Module):
    """Coulomb energy of the present charges, less that of the first ones."""

    x: torch.Tensor

    def __init__(
        self,
        first: Array,
        products: Integers,
        tables: Sequence[_Labels],
        batches: Sequence[TrainingBatch],
    ):
        super().__init__()
        self.register_buffer("x", torch.tensor(first))  # so that a kept state has it
        self._products = torch.as_tensor(products)
        self._first = torch.tensor(first[products].prod(axis=0))
        self._of_batch: dict[TrainingBatch, list[torch.Tensor]] = {}  # made-up ones have none
        for batch in batches:
            energies, forces, virials = zip(*(tables[k] for k in batch.indices), strict=True)
            parts = np.stack(energies, 1), np.hstack(forces).swapaxes(1, 2), np.stack(virials, 1)
            self._of_batch[batch] = [torch.tensor(part, dtype=torch.float32) for part in parts]

    def forward(
        self, batch: TrainingBatch, labels: Sequence[torch.Tensor]
    ) -> tuple[torch.Tensor, ...]:
        """Add the change to energies (B,), forces (3, N) and virials (B, 6) of a batch."""
        if batch not in self._of_batch:
            return tuple(labels)
        factors = (self.x[self._products].prod(dim=0) - self._first).float()
        both = zip(labels, self._of_batch[batch], strict=True)
        return tuple(label + torch.tensordot(factors, table, 1) for label, table in both)

    def subtract(self) -> None:
        """Take the change from the labels of all batches, which the network alone then fits."""
        for batch in self._of_batch:
            negative = self(batch, [-batch.energy, -batch.forces, -batch.virial])
            batch.energy, batch.forces, batch.virial = (-label for label in negative)


def given_charges(start: Potential, frames: Sequence[Atoms]) -> dict[str, float]:
    """Charges of the elements of some frames, in the model that a fine-tuning begins with."""
    assert start.charges_e is not None
    symbols = sorted({name for atoms in frames for name in atoms.symbols})
    if unknown := [name for name in symbols if name not in start.species]:
        raise QuorumError(f"fit: {start.name} has no charge for {unknown[0]}; add --charges")
    return {name: float(start.charges_e[atomic_numbers[name]]) for name in symbols}


def by_number(charges_e: Mapping[str, float]) -> list[float]:
    """(119,) charges by atomic number, from those by element."""
    known = {atomic_numbers[name]: q for name, q in charges_e.items()}
    return [known.get(number, 0.0) for number in range(119)]


def _own_eV(charges_e: Array, radius_A: float) -> Array:
    return 0.5 * COULOMB_EV_A * PEAK / radius_A * charges_e**2


def _must_be_neutral(atoms: Atoms) -> bool:
    """False for a free atom, and for a structure that states a charge."""
    stated = any(np.any(atoms.info.get(key, 0)) for key in ("charge", "total_charge"))
    return not (stated or is_free_atom(atoms))


def _unrounded(charges_e: Array, counts: Array) -> Array:
    """The nearest charges with which the numbers of atoms (n, S) are neutral, if the given ones
    miss that only by rounding, as 1.333 and −0.667 do. Else the given ones."""
    totals_e = counts @ charges_e
    if not NEUTRAL_E < np.abs(totals_e).max(initial=0.0) < _ROUNDING_TOTAL_E:
        return charges_e
    excess_e = np.linalg.lstsq(counts, totals_e, rcond=1e-10)[0]
    return charges_e - excess_e if np.abs(excess_e).max() < _ROUNDING_E else charges_e


def _neutral_charges(frames: Sequence[Atoms], counts: Mapping[int, Array], n_species: int) -> Array:
    """(S, D) basis of the charges with which these numbers of atoms, by frame, are all neutral."""
    basis = np.eye(n_species)
    for index, row in counts.items():
        if np.abs(row @ basis).max() > 1e-9:
            basis = basis @ null_space((row @ basis)[None])
        if not basis.size:
            raise QuorumError(
                f"charges: only charges of 0 make structure {index} "
                f"({frames[index].get_chemical_formula()}) and all before it neutral; leave out "
                f"those of other compositions, or {_CURE}"
            )
    return basis


def _less(atoms: Atoms, energy_eV: Array, forces_eV_A: Array, virial_eV: Array) -> Atoms:
    """A copy of a frame with these subtracted from the labels that it has."""
    results, rest = dict(atoms.calc.results), atoms.copy()
    if "energy" in results:
        results["energy"] = results["energy"] - float(energy_eV)
    if "forces" in results:
        results["forces"] = results["forces"] - forces_eV_A
    if "stress" in results and all(atoms.pbc):
        stress = np.asarray(results["stress"], dtype=float)
        stress = stress[VOIGT] if stress.shape == (3, 3) else stress
        results["stress"] = stress + virial_eV / atoms.cell.volume
    rest.calc = SinglePointCalculator(rest)
    rest.calc.results = results
    return rest
