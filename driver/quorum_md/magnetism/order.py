"""Checks that couplings can order, a bound on the temperature, and the size of the lattice."""

from __future__ import annotations

import numpy as np

from ..base.arrays import Integers
from ..errors import QuorumError, warn
from ..units import BOLTZMANN_EV_K
from .couplings import Couplings
from .spins import Lattice, directions, largest

_FEW_ATOMS = 8  # a cell with fewer atoms is repeated at least twice
# Largest ratio of two edges of a lattice, each in units of the reach of the couplings along it.
# Layers with J′/J = 0.01 are right at 1.7, and 7 % off at 2.5.
_LONG, _TOO_LONG = 1.6, 2.0
_ROUNDING_EV = 1e-9  # tolerance within which couplings count as isotropic
_ALIKE = 0.02  # fraction of the anisotropy within which directions count as equivalent


def highest_K(lattice: Lattice) -> float:
    """Curie temperature in mean-field theory with anisotropy: an upper bound.

    It is 3⟨(S·e)²⟩ times that of isotropic spins, for a spin that feels its anisotropy alone.
    """
    isotropic = float(lattice.mean_field_K.max())
    if lattice.field.shape[0] > lattice.n:
        isotropic = max(isotropic, largest(lattice.field)[0] / (3 * BOLTZMANN_EV_K))
    along = np.linalg.eigvalsh(lattice.anisotropy_eV)
    size_K = (along[..., 2] - along[..., 0]).max() / BOLTZMANN_EV_K
    cosine2, kelvin = np.linspace(0, 1, 1001) ** 2, 3 * isotropic
    for _ in range(20):
        weights = np.exp(size_K / kelvin * (cosine2 - 1))
        kelvin = 3 * isotropic * float(weights @ cosine2 / weights.sum())
    return 1.05 * kelvin


def refuse_disorder(couplings: Couplings, lattice: Lattice) -> None:
    """Raise `QuorumError` for spins that order at 0 K only."""
    if not lattice.mean_field_K.max() > 0:
        raise QuorumError("couplings: favour no order; check their sign (positive: parallel)")
    n_directions = len(directions(couplings))
    if n_directions == 1:
        raise QuorumError("couplings: are those of a chain, which orders at 0 K only")
    if n_directions == 2 and _turn_freely(couplings, lattice):
        raise QuorumError(
            "couplings: are those of a layer without an easy axis, which orders at 0 K only "
            "(doi:10.1103/PhysRevLett.17.1133); give --easy-axis"
        )


def _turn_freely(couplings: Couplings, lattice: Lattice) -> bool:
    """True if all spins can turn together at no cost, at least in a plane."""
    tensors = np.concatenate([couplings.tensors_eV, couplings.anisotropy_eV], axis=1).mean(axis=0)
    turns = np.cross(np.eye(3)[:, None], np.eye(3))  # generators of the three rotations
    changes = np.array([(tensors @ turn - turn @ tensors).ravel() for turn in turns])
    axes, sizes, _ = np.linalg.svd(changes, full_matrices=False)
    if sizes[0] < _ROUNDING_EV:
        return True
    if sizes[2] > _ALIKE * sizes[0]:
        return False
    axis = axes[:, 2]  # the energy does not change when all spins turn around it
    return bool(3 * axis @ lattice.preference_eV @ axis <= np.trace(lattice.preference_eV))


def repeats_for(couplings: Couplings, n_spins: int) -> Integers:
    """Repeats of the cell in the small lattice, which has half the edges of one of `n_spins`.

    Each edge is proportional to the reach of the order, which is longer where couplings are strong.
    """
    free = directions(couplings)
    if not free:
        raise QuorumError("couplings: reach no other cell, so that there is no order to lose")
    atoms, (i, j, *cells) = couplings.atoms, couplings.pairs.T
    places = atoms.get_scaled_positions(wrap=False)
    steps2 = (np.transpose(cells) + places[j] - places[i]) ** 2
    reach = np.sqrt(np.abs(couplings.tensors_eV).sum(axis=(0, 2, 3)) @ steps2)
    repeats, n_cells = np.ones(3, dtype=np.int64), n_spins / 2 ** len(free) / len(atoms)
    while free:
        ideal = reach[free] * (n_cells / np.prod(reach[free])) ** (1 / len(free))
        if ideal.min() >= 2:  # an antiferromagnet needs even numbers
            repeats[free] = 2 * np.rint(ideal / 2)
            break
        # a large cell can hold both sublattices of an antiferromagnet
        shortest = free.pop(int(ideal.argmin()))
        repeats[shortest] = 1 if len(atoms) >= _FEW_ATOMS and ideal.min() < 1.5 else 2
        n_cells /= repeats[shortest]
    along = directions(couplings)
    lengths = repeats[along] / reach[along]
    if lengths.max() > _TOO_LONG * lengths.min():
        enough = np.maximum(repeats[along], reach[along] * lengths.max() / _LONG)
        least = 2 ** len(along) * len(atoms) * np.prod(enough)
        warn(
            f"couplings: are so weak along one direction that {n_spins} spins may be misleading; "
            f"take --spins {float(f'{least:.1e}'):.0f} or more"
        )
    return repeats
