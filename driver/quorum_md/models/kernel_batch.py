"""Structures as the compiled kernel reads them: structs of density.cpp, and batches."""

from __future__ import annotations

import ctypes
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.native import n_threads
from ..neighbours import complete_cells, periodic_box

Results = tuple[Array, Array, Array]  # energies of atoms in eV, forces in eV/Å, virial in eV


def _pointer(dtype: Any) -> Any:
    """Type of a pointer to the numbers of an array; plain addresses are the quickest to set."""
    return type("Pointer", (ctypes.c_void_p,), {"dtype": np.dtype(dtype)})


DOUBLES, INTS, LONGS = map(_pointer, (np.float64, np.int32, np.int64))


class Struct(ctypes.Structure):
    """Struct of density.cpp. It converts numbers and arrays, and keeps the arrays alive."""

    def __init__(self, *values: Any):
        fields: Any = self._fields_
        self.arrays, converted = [], []
        for (_, kind), value in zip(fields, values, strict=True):
            if isinstance(value, np.ndarray):
                self.arrays.append(np.ascontiguousarray(value, kind.dtype))
                value = self.arrays[-1].ctypes.data
            converted.append(value)
        super().__init__(*converted)


class _Atoms(Struct):
    _fields_ = (
        ("n_threads", ctypes.c_int),
        ("slot", ctypes.c_int),
        ("n_atoms", ctypes.c_int64),
        ("periodic", ctypes.c_int * 3),
        ("cell_A", ctypes.c_double * 9),
        ("numbers", INTS),
        ("positions_A", DOUBLES),
        ("cotangents", DOUBLES),
        ("rows_eV", DOUBLES),
        ("forces_eV_A", DOUBLES),
        ("virial_eV", DOUBLES),
    )


class Batch:
    """Copies of structures in joint arrays, with the slots from *first_slot* on.

    *kernel* is a `DensityKernel`. Arrays and a struct for each bead of a small cell would
    cost a fifth of its time.
    """

    def __init__(self, kernel: Any, structures: Sequence[Atoms], first_slot: int = 0):
        self._kernel, self._first_slot = kernel, first_slot
        self.starts = [0, *accumulate(map(len, structures))]
        self.numbers = np.concatenate([atoms.numbers for atoms in structures], dtype=np.int32)
        positions_A = np.concatenate([atoms.positions for atoms in structures], dtype=float)
        self.positions_A = np.ascontiguousarray(positions_A)
        self.boxes = []
        for atoms in structures:
            periodic, cell_A = tuple(atoms.pbc.tolist()), atoms.cell.array
            if not all(periodic):
                cell_A = complete_cells(periodic_box(atoms)[None])
            self.boxes.append((periodic, tuple(cell_A.ravel().tolist())))

    def remainders_eV(self) -> Array:
        """(S, K) `Potential._remainders` of all structures."""
        result = np.empty((len(self.boxes), self._kernel.n_members))
        for k, (start, end) in enumerate(pairwise(self.starts)):
            head = n_threads(), self._first_slot + k, end - start, *self.boxes[k]
            atoms = self.numbers[start:end], self.positions_A[start:end]
            one = _Atoms(*head, *atoms, None, result[k], None, None)
            self._kernel.call("remainders", self._kernel.handle, ctypes.byref(one))
        return result

    def evaluate(self, chosen: Sequence[int], cotangents: Array | None) -> list[Results]:
        """Results of the chosen structures, as `DensityKernel.of_atoms` describes them."""
        kernel, starts = self._kernel, self.starts
        n_rows = sum(starts[k + 1] - starts[k] for k in chosen)
        rows, forces = np.empty((n_rows, kernel.n_members)), np.zeros((n_rows, 3))
        virials = np.zeros((len(chosen), 3, 3))
        given = self.numbers, self.positions_A, cotangents
        one = _Atoms(n_threads(), 0, 0, *self.boxes[0], *given, rows, forces, virials)
        numbers_at, positions_at, rows_at, forces_at, virials_at = (
            array.ctypes.data for array in (self.numbers, self.positions_A, rows, forces, virials)
        )
        results, row = [], 0
        for n, k in enumerate(chosen):
            start, n_atoms = starts[k], starts[k + 1] - starts[k]
            one.slot, one.n_atoms = self._first_slot + k, n_atoms
            one.periodic, one.cell_A = self.boxes[k]
            one.numbers = numbers_at + start * self.numbers.itemsize
            one.positions_A = positions_at + start * 3 * self.positions_A.itemsize
            one.rows_eV = rows_at + row * kernel.n_members * rows.itemsize
            one.forces_eV_A = forces_at + row * 3 * forces.itemsize
            one.virial_eV = virials_at + n * 9 * virials.itemsize
            kernel.call("atoms", kernel.handle, ctypes.byref(one))
            results.append((rows[row : row + n_atoms], forces[row : row + n_atoms], virials[n]))
            row += n_atoms
        return results
