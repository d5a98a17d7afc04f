"""The answers of a potential to the messages of simulations, for several of these in one call."""

from __future__ import annotations

import socket
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, chemical_symbols

from ...base.arrays import Array
from ..one_member import count_turns, evaluate_in_turn
from ..potential import Evaluation, Potential
from .messages import Kind, pack, unpack

_DESCRIBED = "name", "species", "n_members", "has_virial", "digest", "files", "data_range"


@dataclass(eq=False)
class Simulation:
    """One that the model serves, with its last request."""

    link: socket.socket
    # equal for requests that one call can answer: the kind, and then the turn or the options
    question: tuple[Kind, Hashable] = (Kind.ENERGIES, None)
    structures: list[Atoms] = field(default_factory=list)
    evaluation: Evaluation | None = None  # of the one structure of LAMMPS
    others_s: float = 0.0  # processor time that the model has spent for other simulations


class Requests:
    """A potential whose columns are the energies of its members, and of its baseline if any."""

    def __init__(self, potential: Potential) -> None:
        self.potential = potential
        self._weighting = potential.weighting

    def list_facts(self) -> list[float]:
        """Return the first answer: number of columns, error of the baseline, known atomic numbers.

        The number of columns is negative for members that have remainders.
        """
        numbers = [atomic_numbers[s] for s in self.potential.species or chemical_symbols[1:]]
        sigma_eV = 0.0 if self._weighting is None else self._weighting.sigma_eV
        n_columns = self.potential.n_members + (self._weighting is not None)
        return [-n_columns if self.potential.has_remainders else n_columns, sigma_eV, *numbers]

    def take(self, simulation: Simulation, message: Array) -> Array | None:
        """Return the answer to a message, or None if it must wait for `answer`."""
        kind = Kind(int(message[0]))
        if kind == Kind.GRADIENT:
            return self._compute_gradient(simulation, message[None, 1:].copy())
        if kind == Kind.DESCRIPTION:
            return pack({name: getattr(self.potential, name) for name in _DESCRIBED})
        detail = None
        if kind == Kind.PREDICTIONS:
            simulation.structures, detail = unpack(message[1:])
        elif kind != Kind.REMAINDERS:
            if kind == Kind.IN_TURN:
                detail = int(message[-1]) % count_turns(self.potential)
                message = message[:-1]
            simulation.structures = [_read_structure(message)]
            simulation.evaluation = None
            self.potential.check(simulation.structures)
        simulation.question = kind, detail
        return None

    def answer(self, simulations: Sequence[Simulation]) -> list[Array]:
        """Return the answers to simulations with one question, in as few calls as memory allows."""
        kind, detail = simulations[0].question
        structures = [atoms for simulation in simulations for atoms in simulation.structures]
        if kind == Kind.PREDICTIONS:
            assert isinstance(detail, tuple)
            predictions = iter(self.potential.evaluate(structures, **dict(detail)))
            return [pack([*islice(predictions, len(x.structures))]) for x in simulations]
        in_parts = partial(self.potential.batch_limit.in_parts, structures)
        if kind == Kind.REMAINDERS:
            return in_parts(lambda some: [*self.potential.remainders(some, False).energies_eV])
        has_gradient = kind != Kind.ENERGIES

        def forward(some: Sequence[Atoms]) -> Evaluation:
            if isinstance(detail, int):
                return evaluate_in_turn(self.potential, some, detail)
            return self.potential.forward(some, has_gradient)

        evaluations = in_parts(partial(self._separate, forward, has_gradient))
        for simulation, evaluation in zip(simulations, evaluations, strict=True):
            simulation.evaluation = evaluation
        return [*map(self._tabulate, evaluations)]

    def _separate(
        self,
        forward: Callable[[Sequence[Atoms]], Evaluation],
        has_gradient: bool,
        structures: Sequence[Atoms],
    ) -> list[Evaluation]:
        """Return an evaluation of each structure, from one of them all.

        It has the gradient of the driving energy ready. Any other takes a call of its own.
        """
        whole = forward(structures)
        if len(structures) == 1:
            return [whole]
        columns_eV = whole.energies_eV
        driving = np.full(columns_eV.shape, 1 / columns_eV.shape[1])
        if self._weighting is not None:
            driving = self._weighting.drive(columns_eV)[1]
        forces, virials = whole.gradient(driving) if has_gradient else ([], [])

        def gradient(k: int, factors: Array) -> tuple[list[Array], list[Array]]:
            if np.allclose(factors, driving[k], rtol=0, atol=1e-9):
                return [forces[k]], [virials[k]]
            return forward([structures[k]]).gradient(factors)

        tables = whole.atom_energies_eV
        return [
            Evaluation(columns_eV[k : k + 1], tables and tables[k : k + 1], partial(gradient, k))
            for k in range(len(structures))
        ]

    def _tabulate(self, evaluation: Evaluation) -> Array:
        """Return the energies (N, columns) of the atoms, or else the totals (1, columns)."""
        rows = total = evaluation.energies_eV
        self.potential.check_finite(total)
        if evaluation.atom_energies_eV is not None:
            rows = evaluation.atom_energies_eV[0]
            rows = rows + (total - rows.sum(axis=0)) / len(rows)  # rounding of float32 models
        if self._weighting is not None:
            rows = np.concatenate([self._weighting.members(rows), rows[:, -1:]], axis=1)
        return rows

    def _compute_gradient(self, simulation: Simulation, factors: Array) -> Array:
        """Return the forces (N, 3) of the columns times factors (1, M), then ∂E/∂cell (3, 3)."""
        assert simulation.evaluation is not None
        (atoms,) = simulation.structures
        if self._weighting is not None:
            factors[:, -1] += self._weighting.baseline_in_member * factors[:, :-1].sum()
        (forces,), (virial,) = simulation.evaluation.gradient(factors)
        self.potential.check_finite([forces])
        by_cell = np.zeros((3, 3))  # from the virial less the positions' part; 0 without pbc
        if any(atoms.pbc):
            rest = virial - atoms.positions.T @ forces
            by_cell = -np.linalg.pinv(atoms.cell.array.T) @ rest
        return np.concatenate([forces, by_cell])


def _read_structure(message: Array) -> Atoms:
    table = message[13:].reshape(-1, 5)
    return Atoms(
        numbers=table[:, 1].astype(int),
        positions=table[:, 2:],
        cell=message[4:13].reshape(3, 3),
        pbc=message[1:4].astype(bool),
    )
