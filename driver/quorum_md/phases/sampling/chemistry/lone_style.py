"""The scaled forces of a pair style that cannot be a part of hybrid/scaled, from a second box."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np

from ....base.arrays import Array, Integers
from ....errors import QuorumError
from ..box import Box
from ..evaluator import Evaluator
from ..potential import COUPLING, LONE_FIX, has_lone_style


@contextmanager
def supply_lone_style(box: Box) -> Iterator[Box]:
    """Give a box of `scaled_commands` the energy and forces of a style that these leave out."""
    if not has_lone_style(box.potential):
        yield box
        return
    log = box.log.with_suffix(".source")
    failures: list[BaseException] = []

    def add_forces(_: object, _step: int, n: int, ids: Integers, x: Array, forces: Array) -> None:
        energy = np.nan  # which ends the run, as no exception can pass through LAMMPS
        try:
            if not failures:
                energy, all_forces = _evaluate_scaled(box, source)
                if n:
                    forces[:] = all_forces[ids.ravel() - 1]
        except BaseException as error:  # noqa: BLE001
            failures.append(error)
        box.lmp.fix_external_set_energy_global(LONE_FIX, energy)

    with Evaluator(box.context, box.label, log, box.frame) as source:
        source.do("log none")
        if box.comm.rank == 0:
            log.unlink()
        box.lmp.set_fix_external_callback(LONE_FIX, add_forces)
        yield box
    if failures and not isinstance(failures[0], QuorumError):
        raise failures[0]


def _evaluate_scaled(box: Box, source: Evaluator) -> tuple[float, Array]:
    """Return λ times the energy and forces (N, 3) of the atoms of a box, in LAMMPS's units."""
    columns = [box.local(name).ravel() for name in ("id", "type")]
    rows = box.all(np.column_stack([*columns, box.local("x")]))
    rows = rows[np.argsort(rows[:, 0])]
    source.set_types(rows[:, 1].astype(int))
    energy_eV, forces_eV_A = source.evaluate(box.cell_A, rows[:, 2:])
    factor = box.lmp.extract_variable(COUPLING) / box.units.energy_eV
    return factor * energy_eV, factor * forces_eV_A
