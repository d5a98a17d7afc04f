"""Swaps for an EAM or rigid ions, whose trials evaluate only the neighbours of one atom.

They act halfway through the next step's drift. There the splitting is symmetric, and LAMMPS needs
no further evaluation: its first kick has the forces of the old types, and its second of the new.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from ctypes import c_double, c_int32, c_uint64, c_void_p
from functools import cache
from typing import NamedTuple

import numpy as np

from ....base.arrays import Array, Integers
from ....base.native import open_tables_library
from ....errors import QuorumError
from ....lammps.box import Frame
from ..box import Box
from .swap_tables import SwapTables, tabulate_potential

_TRIALS_PER_ATOM = 1.0
_MOST_ATOMS = 10_000  # the search for neighbours is quadratic
_LEAST_WIDTH = 1.25  # of a box at its start, in cutoffs; no atom may meet its own image
_SAME_EV = 5e-5  # tables against LAMMPS, per changed atom


class Constraint(NamedTuple):
    """The ensemble of the swaps, with a number for each type that takes part."""

    types: Integers
    mu_eV: Array
    targets: Array
    kappa_eV: float
    kT_eV: float
    groups: Integers | None = None  # (N,) of atoms; `mu_eV` and `targets` then have a row for each


class _Tables(ctypes.Structure):
    _fields_ = (
        *((name, c_int32) for name in ("n_kinds", "n_distances", "n_densities")),
        *((name, c_double) for name in ("cutoff_A", "density_step")),
        *((name, c_void_p) for name in ("radial", "embedding")),
    )


class _Atoms(ctypes.Structure):
    _fields_ = (
        ("n_atoms", c_int32),
        *((name, c_void_p) for name in ("cell_A", "widths_A", "scaled", "kinds")),
    )


class _Constraint(ctypes.Structure):
    _fields_ = (
        *((name, c_int32) for name in ("n_kinds", "n_groups")),
        *((name, c_void_p) for name in ("kinds", "groups", "mu_eV", "targets")),
        *((name, c_double) for name in ("kappa_eV", "kT_eV")),
    )


@cache
def _load_kernel() -> Callable[..., float] | None:
    try:
        kernel = open_tables_library().quorum_transmute
    except QuorumError:  # the trial of a pair potential warns of the missing compiler
        return None
    kernel.argtypes = c_void_p, c_void_p, c_void_p, c_double, c_uint64, c_void_p
    kernel.restype = c_double
    return kernel


def _compute_widths_A(cell_A: Array) -> Array:
    return np.asarray(1 / np.linalg.norm(np.linalg.inv(cell_A), axis=0))


def transmute(
    tables: SwapTables, frame: Frame, constraint: Constraint, seed: int
) -> tuple[Integers, float]:
    """Return the types after a sweep of trials, and the change of the potential energy in eV."""
    return _call_kernel(tables, frame, constraint, _TRIALS_PER_ATOM, seed, None)


def sum_rates(tables: SwapTables, frame: Frame, constraint: Constraint) -> Array:
    """Return the Fermi functions of changing each atom, summed for each group and of two types."""
    rates = np.zeros(np.shape(constraint.targets))
    _call_kernel(tables, frame, constraint, 0.0, 0, rates.ctypes.data)
    return rates


def _call_kernel(
    tables: SwapTables, frame: Frame, constraint: Constraint, *arguments: float | None
) -> tuple[Integers, float]:
    kernel = _load_kernel()
    assert kernel is not None
    kinds, swapped = (
        np.array(numbers - 1, np.int32) for numbers in (frame.types, constraint.types)
    )
    geometry = frame.cell_A, _compute_widths_A(frame.cell_A), frame.scaled.T % 1.0
    arrays = [
        np.ascontiguousarray(values, float) for values in (*tables[2:], *geometry, *constraint[1:3])
    ]
    radial, embedding, *of_geometry, mu, targets = (array.ctypes.data for array in arrays)
    n_kinds, n_densities = tables.embedding_eV.shape
    groups = (
        np.zeros_like(kinds) if constraint.groups is None else constraint.groups.astype(np.int32)
    )
    sizes = len(swapped), groups.max() + 1
    records = (
        _Tables(n_kinds, len(tables.radial), n_densities, *tables[:2], radial, embedding),
        _Atoms(len(kinds), *of_geometry, kinds.ctypes.data),
        _Constraint(*sizes, swapped.ctypes.data, groups.ctypes.data, mu, targets, *constraint[3:5]),
    )
    change_eV = kernel(*map(ctypes.byref, records), *arguments)
    return kinds.astype(int) + 1, change_eV


def find_swap_tables(box: Box, types: Integers) -> SwapTables | None:
    """Return tables that give the same energies as LAMMPS for changes among some types, or None."""
    tables = tabulate_potential(box) if box.n_atoms <= _MOST_ATOMS else None
    if not all(box.comm.allgather(bool(tables and _load_kernel()))):
        return None
    assert tables is not None
    if _compute_widths_A(box.cell_A).min() < _LEAST_WIDTH * tables.cutoff_A:
        return None
    before_eV = box.set_up()
    frame = box.look()[0]
    are_same = []
    counts = np.sum(frame.types == types[:, None], axis=1)
    for favoured in np.eye(len(types)):
        targets = 0.9 * counts / counts.sum() + 0.1 * favoured
        constraint = Constraint(types, np.zeros(len(types)), targets, kappa_eV=100.0, kT_eV=1.0)
        changed, change_eV = box.comm.bcast(transmute(tables, frame, constraint, seed=0))
        box.set_types(changed)
        miss_eV = abs(box.set_up() - before_eV - change_eV)
        are_same.append(miss_eV < _SAME_EV * (1 + np.sum(changed != frame.types)))
    box.set_types(frame.types)
    box.set_up()
    return tables if all(are_same) else None


def sweep(box: Box, tables: SwapTables, constraint: Constraint, seed: int) -> None:
    """Try to change each atom about once, between two steps of a box."""
    # a set-up gives the new forces, so that the trials are then those of the present positions
    frame = box.look()[0] if box.has_second_copy else box.predict_half_step()
    if not np.isfinite(frame.scaled).all():  # the next step reports the failure
        return
    types = box.comm.bcast(transmute(tables, frame, constraint, seed)[0])
    if not box.has_second_copy:
        box.set_types(types)
        return
    with box.keep_bath_forces():
        box.set_types(types)
        box.set_up()
