"""Langevin dynamics on pair tables, by lammps_plugin/src/tables.cpp. kT and all masses are 1."""

from __future__ import annotations

import ctypes
import weakref
from ctypes import c_char_p, c_double, c_int32, c_uint64, c_void_p
from functools import cache

import numpy as np
from scipy.special import ndtri

from ....base.arrays import Array
from ....base.native import open_tables_library
from ....errors import QuorumError
from ....lammps.box import Frame
from .fit import PairTables, compute_spacing_A, compute_width_A

_SKIN = 0.2  # in ρ^(−1/3)
_N_QUANTILES = 4096
_ARRAYS = {
    **dict.fromkeys(("types", "table_of_pair"), np.int32),
    **dict.fromkeys(("tables", "fluid"), np.float32),
    **dict.fromkeys(("cell_A", "sites_A", "quantiles"), np.float64),
    **dict.fromkeys(("positions_A", "velocities", "forces"), np.float64),
}


class _Setup(ctypes.Structure):
    _fields_ = (
        *((name, c_int32) for name in ("n_atoms", "n_types", "n_tables", "n_bins")),
        *((name, c_double) for name in ("cutoff_A", "skin_A", "spring")),
        ("seed", c_uint64),
        *((name, c_void_p) for name in _ARRAYS),
    )


@cache
def load_kernel() -> ctypes.CDLL:
    """Return the library; raises `QuorumError` if it is not built and cannot be compiled."""
    library = open_tables_library()
    library.quorum_tables_open.argtypes = c_void_p, c_char_p, c_int32
    library.quorum_tables_open.restype = c_void_p
    library.quorum_tables_close.argtypes = (c_void_p,)
    library.quorum_tables_run.argtypes = c_void_p, c_int32, c_double, c_double, *3 * [c_void_p]
    return library


class PairDynamics:
    """Atoms that move on a weighted sum of a pair potential and a reference potential.

    `positions_A` (N, 3) may be changed in place. `forces` (N, 3) are those of the last step.

    Args:
        frame: the box and the first positions, which are the sites of any springs.
        fluid: the table of a reference potential that all pairs share.
        spring: the constant of reference springs, in kT/Å².
    """

    def __init__(
        self,
        frame: Frame,
        tables: PairTables,
        generator: np.random.Generator,
        fluid: Array | None = None,
        spring: float = 0.0,
    ) -> None:
        self.positions_A = np.ascontiguousarray(frame.scaled @ frame.cell_A)
        self.velocities = generator.normal(size=self.positions_A.shape)
        self.forces = np.zeros_like(self.positions_A)
        quantiles = ndtri((np.arange(_N_QUANTILES) + 0.5) / _N_QUANTILES)
        arrays = {
            "types": frame.types - 1,
            "table_of_pair": tables.table_of_pair,
            "tables": tables.polynomials,
            "fluid": fluid,
            "cell_A": frame.cell_A,
            "sites_A": self.positions_A.copy() if spring else None,
            "quantiles": quantiles / quantiles.std(),
            "positions_A": self.positions_A,
            "velocities": self.velocities,
            "forces": self.forces,
        }
        self._arrays = {
            name: np.ascontiguousarray(array, _ARRAYS[name])
            for name, array in arrays.items()
            if array is not None
        }
        room_A = compute_width_A(frame) / 2 - tables.cutoff_A  # only nearest images are found
        assert room_A > 0 and frame.types.max() <= len(tables.table_of_pair)
        setup = _Setup(
            n_atoms=len(frame.types),
            n_types=len(tables.table_of_pair),
            n_tables=len(tables.polynomials),
            n_bins=tables.polynomials.shape[1] - 1,
            cutoff_A=tables.cutoff_A,
            skin_A=min(_SKIN * compute_spacing_A(frame), room_A),
            spring=spring,
            seed=int(generator.integers(2**63)),
            **{name: array.ctypes.data for name, array in self._arrays.items()},
        )
        self._library = load_kernel()
        message = ctypes.create_string_buffer(256)
        self._handle = self._library.quorum_tables_open(ctypes.byref(setup), message, len(message))
        if not self._handle:
            raise QuorumError(message.value.decode())
        weakref.finalize(self, self._library.quorum_tables_close, self._handle)

    def run(
        self, weights: Array, timestep: float, damping: float, external: Array | None = None
    ) -> Array:
        """Make steps, and return the energies (steps, 2) of pairs and reference before each.

        Args:
            weights: (steps, 2) factors on these two potentials.
            damping: the friction times the time step.
            external: (N, 3) further forces in kT/Å.
        """
        weights = np.ascontiguousarray(weights, float)
        energies = np.empty_like(weights)
        forces = None if external is None else np.ascontiguousarray(external, float)
        addresses = (
            None if array is None else array.ctypes.data for array in (weights, forces, energies)
        )
        self._library.quorum_tables_run(self._handle, len(weights), timestep, damping, *addresses)
        return energies
