"""Record how far the atoms of each system move, for the verdict of `quorum reweight`."""

from typing import Any

import numpy as np
from ipi.utils.depend import dstrip
from ipi.utils.softexit import softexit

from ..base.arrays import Array
from ..runs.displacements import Displacements
from ..units import BOHR_A
from . import patches

_FEWEST_FRAMES = 32  # every other frame is dropped at twice as many
_FIRST_INTERVAL = 8  # steps
_SWAP_A = 1.0  # an atom that moves farther in one step was swapped


def record_displacements(simulation: Any) -> None:
    """Make each system with dynamics write mean squared displacements to its properties files.

    Nothing is recorded in a replica exchange, which replaces the configurations of the systems.
    """
    if not patches.motions(simulation.smotion, "ReplicaExchange"):
        for system in simulation.syslist:
            if patches.motions(system.motion, "Dynamics"):
                patches.after_every_step(simulation, _Recorder(simulation, system).follow)


class _Recorder:
    """Keeps evenly spaced frames of one system.

    It writes at the last step, and whenever the job has doubled its length, since that may be
    killed.
    """

    def __init__(self, simulation: Any, system: Any) -> None:
        self._simulation = simulation
        self._system = system
        self._has_swaps = bool(patches.motions(system.motion, "AtomSwap"))
        self._first_step = int(simulation.step)
        self._interval = _FIRST_INTERVAL
        self._sites = np.arange(system.beads.natoms)  # of each atom; swaps exchange positions
        self._previous_A = self._read_positions_A()
        self._frames = [self._read_fractions()]

    def follow(self, step: int) -> None:
        """Store a frame and write the displacements, if either is due after *step*."""
        if softexit.triggered:
            return
        if self._has_swaps:
            self._follow_swaps()
        if step == self._first_step + len(self._frames) * self._interval:
            self._frames.append(self._read_fractions())
        is_full = len(self._frames) > 2 * _FEWEST_FRAMES
        if is_full:
            self._frames = self._frames[::2]
            self._interval *= 2
        if (is_full or step == self._simulation.tsteps) and len(self._frames) >= _FEWEST_FRAMES:
            self._write()

    def _read_positions_A(self) -> Array:
        """Return the centroids (N, 3) of the ring polymers, which i-PI does not wrap."""
        return BOHR_A * dstrip(self._system.beads.qc).reshape(-1, 3)

    def _read_cell_A(self) -> Array:
        """Return the cell (3, 3) with its vectors as rows."""
        return BOHR_A * dstrip(self._system.cell.h).T

    def _read_fractions(self) -> Array:
        """Return the positions (N, 3) in units of the cell, in the order of the sites."""
        positions_A = self._read_positions_A()[np.argsort(self._sites)]
        return np.asarray(positions_A @ np.linalg.inv(self._read_cell_A()))

    def _follow_swaps(self) -> None:
        """Update the site of each atom that a swap has moved in the last step."""
        positions_A = self._read_positions_A()
        (swapped,) = np.nonzero(np.linalg.norm(positions_A - self._previous_A, axis=1) > _SWAP_A)
        if len(swapped):
            apart_A = positions_A[swapped, None] - self._previous_A[swapped]
            partners = swapped[np.linalg.norm(apart_A, axis=2).argmin(axis=1)]
            self._sites[swapped] = self._sites[partners]
        self._previous_A = positions_A

    def _write(self) -> None:
        """Write each element's mean squared displacements as comments in the properties files.

        They are those between each stored frame and the last, without the drift of all atoms.
        """
        cell_A = self._read_cell_A()
        shifts_A = (np.array(self._frames) - self._frames[-1]) @ cell_A
        shifts_A -= shifts_A.mean(axis=1, keepdims=True)
        squares_A2 = (shifts_A**2).sum(axis=2)
        names = np.array(self._system.beads.names, dtype=str)[np.argsort(self._sites)]
        volume_A3 = abs(float(np.linalg.det(cell_A))) / len(names)
        lines = []
        for name in np.unique(names):
            means_A2 = squares_A2[:, names == name].mean(axis=1).tolist()
            label = ascii(str(name))[1:-1]
            record = Displacements(label, volume_A3, self._first_step, self._interval, means_A2)
            lines.append(f"# {record.format_line()}\n")
        for output in patches.outputs_of(self._simulation, "PropertyOutput"):
            if output.system is self._system:
                output.out.writelines(lines)
