"""A short simulation of the model whose swaps are pushed towards the order that DFT prefers.

The push is the part of the fitted difference that depends on the elements of neighbours. It acts
on the swaps alone. The cell is fixed, and the model moves the atoms between the sweeps.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..base.files import Format, write_json
from ..errors import QuorumError, progress, warn
from ..models import Potential
from ..models.dft.inputs import bare
from ..swaps import SwapMonteCarlo
from ..units import BOLTZMANN_EV_K
from .shells import Pairs

FORMAT = Format("quorum-md pushed order", 1)
N_PUSHED = 4  # frames that are kept for DFT
_OF_FRAME = "numbers", "positions", "cell", "pbc"
_N_SWEEPS = 120  # each has one trial for each atom, and `_N_STEPS` steps of dynamics
_N_SETTLING = 40  # the first sweeps, which are left out
_N_STEPS = 10
_STEP_RAD = 0.45  # the time step, times the rms frequency of the stiffest element
_KEPT_VELOCITY = 0.9  # the part that the thermostat leaves in a step


class Pushed(NamedTuple):
    """The outcome of a pushed simulation."""

    shells_A: Array  # (S,) outer radii
    weights_eV: Array  # (Q,) of `Pairs.measure_order` in the push
    pushes_eV: Array  # (sweeps,) its values
    n_swaps: float  # accepted for each atom
    frames: list[Atoms]  # `N_PUSHED` of its structures
    energies_eV: Array  # (N_PUSHED,) of the model in these


def run_pushed(
    potential: Potential,
    structures: Sequence[Atoms],
    start: Atoms,
    shells_A: Array,
    weights_eV: Array,
    kT_eV: float,
) -> Pushed:
    """Sample the model plus a push, from a `start` among the `structures` of its run.

    Atoms swap on the sites whose element changes in that run, or on all if it swaps positions.
    """
    numbers = np.array([atoms.numbers for atoms in structures])
    changing = np.flatnonzero(np.ptp(numbers, axis=0)).tolist()
    atoms = bare(start)
    pairs = Pairs.find(atoms, shells_A)
    chain = SwapMonteCarlo(
        atoms,
        potential,
        temperature_K=kT_eV / BOLTZMANN_EV_K,
        seed=0,
        sites=changing or None,
        bias=lambda numbers, change: pairs.change_eV(weights_eV, numbers, change),
    )
    advance = _make_dynamics(potential, atoms, kT_eV)
    pushes_eV = []
    kept = []
    with progress(_N_SWEEPS, "pushed swaps", "sweeps") as bar:
        for _ in range(_N_SWEEPS):
            chain.run(len(atoms))
            atoms = chain.atoms
            kept.append((atoms, advance(atoms)))
            chain.set_atoms(atoms)
            pairs = Pairs.find(atoms, shells_A)
            pushes_eV.append(weights_eV @ pairs.measure_order(atoms.numbers))
            bar.update()
    frames, energies_eV = zip(*kept[:: -((_N_SWEEPS - _N_SETTLING) // N_PUSHED)], strict=True)
    return Pushed(
        shells_A,
        weights_eV,
        np.array(pushes_eV[_N_SETTLING:]),
        2 * chain.accepted / len(changing or atoms),
        [*frames[:N_PUSHED]],
        np.array(energies_eV[:N_PUSHED]),
    )


def _make_dynamics(potential: Potential, start: Atoms, kT_eV: float) -> Callable[[Atoms], float]:
    """Return a function that moves atoms by Langevin dynamics, and gives their energy in eV.

    Masses do not change the positions that are sampled, so all atoms get one. The mean curvature
    ⟨F²⟩/kT then sets the step. Source: Leimkuhler and Matthews, doi:10.1093/amrx/abs010 (BAOAB).
    """
    numbers: Integers = start.numbers
    squares = np.asarray(potential.evaluate(start)[0].forces_eV_A) ** 2
    force_eV_A = max(np.sqrt(squares[numbers == z].mean()) for z in np.unique(numbers))
    step_A = _STEP_RAD * kT_eV / force_eV_A  # at the thermal velocity, which is 1
    rng = np.random.default_rng(0)
    velocities = rng.normal(size=squares.shape)

    def advance(atoms: Atoms) -> float:
        (own,) = potential.evaluate(atoms)
        for _ in range(_N_STEPS):
            velocities[:] += step_A / 2 * own.forces_eV_A / kT_eV
            atoms.positions += step_A / 2 * velocities
            velocities[:] *= _KEPT_VELOCITY
            velocities[:] += np.sqrt(1 - _KEPT_VELOCITY**2) * rng.normal(size=squares.shape)
            atoms.positions += step_A / 2 * velocities
            (own,) = potential.evaluate(atoms)
            velocities[:] += step_A / 2 * own.forces_eV_A / kT_eV
        return float(own.energy_eV)

    return advance


# --------------------------------------------------------------------------------------------------
# Dynamics amplify rounding errors, so that a file keeps the frames which DFT is asked for.


def _read_entries(path: Path) -> dict[str, Any]:
    return FORMAT.read(path, "remove it")["simulations"] if path.exists() else {}


def read_pushed(path: Path) -> dict[str, Pushed]:
    """Return the simulations in a file by their keys; none if there is no file."""
    return {
        key: Pushed(
            np.array(entry["shells_A"]),
            np.array(entry["weights_eV"]),
            np.array(entry["pushes_eV"]),
            entry["n_swaps"],
            [Atoms(**frame) for frame in entry["frames"]],
            np.array(entry["energies_eV"]),
        )
        for key, entry in _read_entries(path).items()
    }


def keep_pushed(path: Path, key: str, pushed: Pushed) -> None:
    """Add a simulation to a file, or warn if that cannot be written."""
    entry = {name: x.tolist() for name, x in pushed._asdict().items() if isinstance(x, np.ndarray)}
    entry["n_swaps"] = pushed.n_swaps
    entry["frames"] = [
        {name: np.asarray(x).tolist() for name, x in atoms.todict().items() if name in _OF_FRAME}
        for atoms in pushed.frames
    ]
    try:
        write_json(path, FORMAT.stamped({"simulations": _read_entries(path) | {key: entry}}))
    except QuorumError as error:
        warn(f"the pushed frames are not kept, and another processor may make others: {error}")
