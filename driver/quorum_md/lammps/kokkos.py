"""The test that KOKKOS computes with the atoms that a driver writes.

On a GPU, or in reduced precision, KOKKOS has a copy of the atoms. A set-up renews it from the
arrays of the host, but `run … pre no` does not. There, a set-up follows every write.
"""

from __future__ import annotations

import numpy as np

from ..errors import QuorumError
from .replica import TYPE, Replica, X

_MOVE_A = 0.15
_ROUNDING_FRACTION = 0.05  # of the change of the energy, which rounding may leave


def check_writes(replica: Replica) -> None:
    """Raise `QuorumError` if KOKKOS ignores positions or types that are written from Python.

    The replica has the same atoms afterwards.
    """
    replica.sort_ids()
    replica.execute("run 0 post no")
    before = replica.configuration()
    before_eV = replica.energy_eV()
    x_A = float(before.rows[0, X][0])
    others = np.setdiff1d(before.rows[:, TYPE], before.rows[0, TYPE])
    changes = {"positions": f"x {x_A + _MOVE_A!r}"}
    if others.size:
        changes["types"] = f"type {int(others[0])}"
    for name, words in changes.items():
        replica.execute(f"set atom {replica.ids[0]} {words}")
        replica.execute("run 0 post no")
        change_eV = replica.energy_eV() - before_eV
        replica.place(before, 1.0, forces=False)
        left_eV = replica.energy_eV() - before_eV
        if abs(left_eV) > _ROUNDING_FRACTION * abs(change_eV) + 1e-6 * abs(before_eV):
            raise QuorumError(
                f"KOKKOS does not take the {name} that quorum writes: the energy is {left_eV:.3g} "
                "eV off; leave out `-k on`, or take another release of LAMMPS"
            )
