"""Structures as metatomic systems, for gradients or for changing elements at fixed positions."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import islice, product
from types import SimpleNamespace
from typing import Any

import metatomic.torch as mta
import numpy as np
import torch
from ase import Atoms
from metatensor.torch import Labels, TensorBlock, TensorMap
from metatomic.torch import NeighborListOptions, System

from ..base.arrays import Array, Integers
from ..neighbours import NeighborList, Neighbours, periodic_box
from .built_in import REMAINDERS
from .frozen import Frozen, Question, Rows, near_rows, rows_of
from .potential import Evaluation, Potential

DTYPES = {"float32": torch.float32, "float64": torch.float64}

# most centres in one call of a model, so that its arrays fit into the caches of the processor
CENTERS_AT_ONCE = 2048

# labels of neighbour vectors
_COMPONENTS = Labels("xyz", torch.arange(3, dtype=torch.int32).reshape(-1, 1))
_DISTANCE = Labels("distance", torch.zeros((1, 1), dtype=torch.int32))
_EDGE = ["first_atom", "second_atom", "cell_shift_a", "cell_shift_b", "cell_shift_c"]


class SystemBatch:
    """Structures as metatomic systems.

    Gradients can be taken with respect to their positions, cells and neighbour vectors.
    """

    def __init__(
        self,
        structures: Sequence[Atoms],
        requests: Sequence[NeighborListOptions],
        neighbours: Neighbours,
        dtype: torch.dtype,
        device: torch.device,
        gradients: bool,
    ):
        # All structures travel in a few joint arrays, as each copy makes the host wait for a GPU.
        lists = [
            neighbours.compute(slot, number, atoms)
            for slot, atoms in enumerate(structures)
            for number in range(len(requests))
        ]
        parts = [x for atoms in structures for x in (atoms.positions, periodic_box(atoms))]
        parts += [vectors for _, _, vectors in lists]
        self._n_lists = len(requests)
        self._lengths = [len(part) for part in parts]
        # (rows, 3) positions and cell of each structure, then the vectors of each list
        self._vectors = torch.from_numpy(np.concatenate(parts)).to(dtype)
        self._leaf = self._vectors.to(device, copy=True).requires_grad_(gradients)
        samples = [
            np.concatenate(own[:2], axis=1, dtype=np.int32, casting="unsafe") for own in lists
        ]
        self._pairs = [torch.from_numpy(own[:, :2]) for own in samples]
        views = self._leaf.split(self._lengths)
        numbers = _send([atoms.numbers.astype(np.int32) for atoms in structures], device)
        periodic = _send([atoms.pbc for atoms in structures], device)
        n_views = 2 * len(structures)
        edges = zip(views[n_views:], _send(samples, device), strict=True)
        components = _COMPONENTS.to(device)
        distance = _DISTANCE.to(device)
        self.systems = [*map(System, numbers, views[:n_views:2], views[1:n_views:2], periodic)]
        for system, request in product(self.systems, requests):
            vectors, rows = next(edges)
            labels = Labels(_EDGE, rows, assume_unique=True)
            block = TensorBlock(vectors.reshape(-1, 3, 1), labels, [components], distance)
            system.add_neighbor_list(request, block)

    def gradient(self, columns: torch.Tensor, cotangents: Array) -> tuple[list[Array], list[Array]]:
        """Gradients of ``columns`` (S, M) from these systems, see `Evaluation.gradient`."""
        slope = torch.zeros_like(self._vectors)
        if columns.requires_grad:
            weights = torch.as_tensor(cotangents, dtype=columns.dtype, device=columns.device)
            # gradient of a sum: with the weights as an argument, torch would spend a second on
            # imports
            with torch.enable_grad():
                total = (weights * columns).sum()
            options = {"retain_graph": True, "materialize_grads": True}
            slope = torch.autograd.grad(total, self._leaf, **options)[0].cpu()
        vectors, slopes = (x.double().split(self._lengths) for x in (self._vectors, slope))
        n_views = 2 * len(self.systems)
        edges = zip(self._pairs, vectors[n_views:], slopes[n_views:], strict=True)
        forces, virials = [], []
        for k in range(0, n_views, 2):
            force = 0.0 - slopes[k]  # unlike a plain minus, this never gives −0
            virial = 0.0 - (vectors[k].T @ slopes[k] + vectors[k + 1].T @ slopes[k + 1])
            for pairs, r, by_edge in islice(edges, self._n_lists):
                for axis, g in enumerate(by_edge.unbind(dim=1)):
                    # bincount is ten times faster than index_add_ into rows of three
                    force[:, axis] += torch.bincount(pairs[:, 0], g, len(force))
                    force[:, axis] -= torch.bincount(pairs[:, 1], g, len(force))
                virial -= r.T @ by_edge
            forces.append(force.numpy())
            virials.append((0.5 * (virial + virial.T)).numpy())
        return forces, virials


def _send(arrays: Sequence[np.ndarray], device: torch.device) -> Sequence[torch.Tensor]:
    """Return arrays as tensors on a device, by a single copy."""
    if not arrays:
        return ()
    return torch.from_numpy(np.concatenate(arrays)).to(device).split([*map(len, arrays)])


def dense_rows(block: TensorBlock, first: torch.Tensor, n_rows: int) -> torch.Tensor:
    """Values of a block as an array (n_rows, columns) in double precision.

    Rows are in the order of the systems and of their atoms; ``first`` has the first row of each
    system. Rows that the model did not return are zero. TorchScript must be able to compile this.
    """
    values = block.values.flatten(1).double()
    labels = block.samples.values.to(torch.int64)
    row = first[labels[:, 0]]
    if labels.shape[1] > 1:
        row = row + labels[:, 1]
    return values.new_zeros([n_rows, values.shape[1]]).index_add(0, row, values)


def call_model(
    model: mta.AtomisticModel, systems: list[mta.System], options: mta.ModelEvaluationOptions
) -> dict[str, TensorMap]:
    """Compute the outputs of a model, without the optimiser of TorchScript.

    The optimiser would compile the model again for every number of pairs, which takes minutes on a
    GPU.
    """
    with torch.jit.optimized_execution(False):
        outputs: dict[str, TensorMap] = model(systems, options, check_consistency=False)
    return outputs


class SystemPotential(Potential):
    """Evaluates a metatomic model. `MetatomicPotential` loads and measures the model."""

    model: mta.AtomisticModel
    device: torch.device
    dtype: str
    requests: list[NeighborListOptions]
    neighbours: Neighbours
    output_names: list[str]  # output with the members, and that of the baseline if there is one
    cutoffs_A: tuple[float, ...]  # cutoffs of the neighbour lists
    cutoff_A: float  # the longest of them
    declared_range_A: float
    # values for `probe`, before they are measured; `per_atom`: the model gives energies per atom
    per_atom, honours_selection, n_members = True, False, 0

    def run(
        self, systems: list[System], names: list[str], per_atom: bool, selected: Labels | None
    ) -> dict[str, TensorBlock]:
        """Compute the outputs ``names``, with energies in eV, as one block each."""
        kind = "atom" if per_atom else "system"
        options = mta.ModelEvaluationOptions(
            length_unit="angstrom",
            outputs={name: mta.ModelOutput(unit="eV", sample_kind=kind) for name in names},
            selected_atoms=selected,
        )
        result = call_model(self.model, systems, options)
        return {name: result[name].block() for name in names}

    def batch(
        self, structures: Sequence[Atoms], gradients: bool, neighbours: Any = None
    ) -> SystemBatch:
        """Make the systems of some structures, with their neighbour lists, for `run`."""
        options = neighbours or self.neighbours, DTYPES[self.dtype], self.device, gradients
        return SystemBatch(structures, self.requests, *options)

    def frozen(self, atoms: Atoms) -> Frozen:
        return FrozenMetatomic(self, atoms) if self.per_atom else Frozen(self, atoms)

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        with torch.set_grad_enabled(gradients):
            batch = self.batch(structures, gradients)
            rows = self.columns(batch.systems)
            totals = torch.stack([r.sum(dim=0) for r in rows])
        tables = None
        if self.per_atom:
            ends = np.cumsum([len(r) for r in rows[:-1]], dtype=int)
            tables = np.split(torch.cat([*rows]).detach().cpu().numpy(), ends)
        return Evaluation(totals.detach().cpu().numpy(), tables, partial(batch.gradient, totals))

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        if not self.has_remainders:
            return super().remainders(structures, gradients)
        with torch.set_grad_enabled(gradients):
            batch = self.batch(structures, gradients)
            totals = self.run(batch.systems, [REMAINDERS], False, None)[REMAINDERS].values.double()
            totals = totals - totals.mean(dim=1, keepdim=True)
        return Evaluation(totals.detach().cpu().numpy(), None, partial(batch.gradient, totals))

    def columns(
        self, systems: list[System], centers: Sequence[Integers] | None = None
    ) -> Sequence[torch.Tensor]:
        """Energies (n, M) of the atoms of each system, or only of its ``centers``.

        They are (1, M) if the model gives only total energies.
        """
        selected = None
        if centers is not None and self.honours_selection:
            pairs = [np.stack([np.full(len(c), s), c], axis=1) for s, c in enumerate(centers)]
            chosen = torch.as_tensor(np.concatenate(pairs), dtype=torch.int32, device=self.device)
            selected = Labels(["system", "atom"], chosen, assume_unique=True)
        blocks = self.run(systems, self.output_names, self.per_atom, selected)
        sizes = [len(system) if self.per_atom else 1 for system in systems]
        first = torch.as_tensor(np.cumsum([0, *sizes]), device=self.device)
        tables = [dense_rows(block, first, sum(sizes)) for block in blocks.values()]
        rows = torch.cat(tables, dim=1).split(sizes)
        if centers is None:
            return rows
        return [r[torch.as_tensor(c, device=r.device)] for r, c in zip(rows, centers, strict=True)]


# --- Fixed positions and changing elements --------------------------------------------------------


class Edges:
    """Neighbour list for one request of a model, with the edges of each atom.

    Attributes:
        pairs: (E, 2) first and second atom of each edge
        shifts, vectors: (E, 3) cell of the second atom, and vector to it
        of_atom: for each atom, the edges that begin there; in a half list, also those that end
            there
    """

    def __init__(self, request: NeighborListOptions, atoms: Atoms):
        self.full = request.full_list
        finder = NeighborList(cutoff=request.engine_cutoff("angstrom"), full_list=self.full)
        arrays = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "PSD")
        self.pairs, (self.shifts, self.vectors) = arrays[0].astype(np.int64), arrays[1:]
        ends = self.pairs[:, :1] if self.full else self.pairs
        edges = np.repeat(np.arange(len(ends)), ends.shape[1])
        self.of_atom = rows_of(ends.reshape(-1), edges, len(atoms))


class FrozenMetatomic(Frozen):
    """Energies at fixed positions by a metatomic model with a finite range, atom by atom."""

    def __init__(self, potential: SystemPotential, atoms: Atoms):
        super().__init__(potential, atoms)
        self.potential: SystemPotential = potential
        self.near: Rows = near_rows(atoms, potential.interaction_range_A)
        self.one_hop = potential.interaction_range_A <= potential.cutoff_A + 1e-6
        self._edges = [Edges(request, atoms) for request in potential.requests]

    def answers(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        result: list[Array] = []
        while questions:
            n_centers = np.cumsum([len(question.centers) for question in questions])
            n = max(1, int((n_centers <= CENTERS_AT_ONCE).sum()))
            result += self._call(numbers, questions[:n])
            questions = questions[n:]
        return result

    def _call(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        """Answer questions by one call of the model, with all surroundings in one system."""
        atoms: list[Integers] = []
        types: list[Integers] = []
        centers: list[Integers] = []
        lists: list[list[tuple[Integers, Integers, Array]]] = [[] for _ in self._edges]
        # number of atoms so far, and place of each atom in the present copy
        n_atoms, place = 0, np.empty(self.n_atoms, dtype=np.int64)
        for question in questions:
            copied, edges = self._surroundings(question.centers)
            place[copied] = np.arange(n_atoms, n_atoms + len(copied))
            for parts, table, some in zip(lists, self._edges, edges, strict=True):
                parts.append((place[table.pairs[some]], table.shifts[some], table.vectors[some]))
            elements = np.array(numbers)
            elements[list(question.sites)] = question.numbers
            atoms.append(copied)
            types.append(elements[copied])
            centers.append(np.arange(n_atoms, n_atoms + len(question.centers)))
            n_atoms += len(copied)
        joined = [[np.concatenate(part) for part in zip(*parts, strict=True)] for parts in lists]
        known = SimpleNamespace(compute=lambda slot, number, atoms: joined[number])
        box = {"cell": self.atoms.cell, "pbc": self.atoms.pbc}
        places = self.atoms.positions[np.concatenate(atoms)]
        copies = Atoms(numbers=np.concatenate(types), positions=places, **box)
        with torch.no_grad():
            systems = self.potential.batch([copies], False, known).systems
            columns = self.potential.columns(systems, [np.concatenate(centers)])[0]
        rows = columns.cpu().numpy()
        self.potential.check_finite([rows])
        return np.split(rows, np.cumsum([len(question.centers) for question in questions])[:-1])

    def _surroundings(self, centers: Integers) -> tuple[Integers, list[Integers]]:
        """Atoms and edges that determine the energies of some centres.

        The centres are the first atoms. There is an array of edges for each neighbour list.
        """
        inside = np.zeros(self.n_atoms, dtype=bool)
        inside[self.near.gather(centers)] = True
        inside[centers] = False
        atoms = np.concatenate([centers, np.flatnonzero(inside)])
        inside[centers] = True
        edges = []
        for table in self._edges:
            some = table.of_atom.gather(centers if self.one_hop else atoms)
            some = some if table.full else np.unique(some)  # half lists have them for both ends
            edges.append(some[inside[table.pairs[some]].all(axis=1)])
        return atoms, edges
