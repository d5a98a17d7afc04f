"""Long-range chemical order, as the amplitude of a concentration wave on the lattice.

For an element with the concentration c, A(k) = Σ_j (σ_j − c) exp(2πi k·s_j)/N, where σ_j is 1 if
the atom on site s_j is of that element, and else 0. The order parameter is
η = [Σ_k |A(k)|²/(c (1 − c))]^½, summed over the wave vectors that cubic symmetry relates to k:
Khachaturyan, Prog. Mater. Sci. 22, 1 (1978), doi:10.1016/0079-6425(78)90003-8.

So η depends neither on the origin nor on the variant of the order. For stoichiometric B2, L1₀ and
L1₂, it is the parameter of Bragg and Williams. A random alloy with n such vectors has η² ≈ n/N.
"""

from collections.abc import Sequence
from itertools import permutations, product
from typing import Annotated

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array
from ..base.checks import expect, one_of
from ..base.reasons import Problem
from ..base.values import either
from ..errors import QuorumError
from ..structures.frames import Frames
from .frames import Axis, PerFrame
from .lattice_sites import LATTICES, SiteFinder

# in 2π/a: of rock salt, B2, L1₀ and L1₂, and zincblende
_WAVE_VECTORS = {"sc": (0.5, 0.5, 0.5), "bcc": (1, 0, 0), "fcc": (1, 0, 0), "diamond": (2, 0, 0)}


def long_range_order(
    first: Frames,
    lattice: Annotated[str, either(LATTICES)],
    *,
    wave_vector: Sequence[float] | None = None,
) -> PerFrame:
    """Long-range order η of each element, from 0 in a random alloy to 1: (F, elements).

    Args:
        lattice: "bcc", "fcc", "sc" or "diamond".
        wave_vector: of the superlattice, in 2π/a. By default that of B2 in bcc, of L1₀ and L1₂ in
            fcc, of rock salt in sc, and of zincblende in diamond. B32 and L1₁ have (0.5,0.5,0.5).
    """
    one_of("lattice", lattice, LATTICES)
    if len(first.elements) < 2:
        raise QuorumError(f"long-range order: has only {first.elements[0]}, expected two elements")
    vector = np.asarray(_WAVE_VECTORS[lattice] if wave_vector is None else wave_vector, float)
    primitive = LATTICES[lattice].primitive
    is_superlattice = vector.shape == (3,) and not _are_whole(primitive @ vector)
    expected = f"three numbers that are no Bragg reflection of {lattice}"
    expect(is_superlattice, "wave_vector", wave_vector, expected)
    star = _list_star(vector, primitive)
    words = f"({', '.join(f'{x:g}' for x in vector)})"
    finder = SiteFinder(first, lattice)

    def evaluate(frames: Frames) -> Array:
        is_crystal, placed = finder.place(frames)
        values = np.full((len(frames), len(frames.elements)), np.nan)
        for k, row in enumerate(np.flatnonzero(is_crystal)):
            fitting = star[_are_whole(star @ placed.cells[k][placed.pbc].T)]
            if not len(fitting):
                raise QuorumError(
                    f"long-range order: no wave {words} fits into the box of step "
                    f"{frames.steps[row]}; run a box of whole cells of the superlattice"
                )
            occupied = placed.species[k] == np.arange(len(frames.elements))[:, None]
            values[row] = _measure_order(occupied, placed.positions[k], fitting)
        return values

    note = (
        f"wave vector {words}; a random alloy of {first.n_atoms} atoms has "
        f"η ≈ {np.sqrt(len(star) / first.n_atoms):.2f}"
    )
    undefined = Problem(
        f"the atoms do not form a single {lattice} crystal",
        "see if they have another lattice, and average only runs in which they do not melt",
    )
    axes = (Axis("element", "", first.elements),)
    return PerFrame(evaluate, "1", axes, (note,), undefined=undefined)


def _measure_order(occupied: Array, sites: Array, vectors: Array) -> Array:
    """Return η (S,) from occupations (S, N), sites (N, 3) in a, and wave vectors (n, 3) in 2π/a."""
    c = occupied.mean(axis=1)
    amplitudes = (occupied - c[:, None]) @ np.exp(2j * np.pi * sites @ vectors.T) / len(sites)
    squares = (np.abs(amplitudes) ** 2).sum(axis=1)
    # an element that has left a semi-grand run has no order
    return np.asarray(np.sqrt(squares / np.where(c * (1 - c) > 0, c * (1 - c), 1.0)))


def _list_star(vector: Array, primitive: Array) -> Array:
    """Return the images (n, 3) of a wave vector under cubic symmetry that differ on the lattice."""
    images = np.array(
        [
            np.multiply(x, signs)
            for x in permutations(vector)
            for signs in product((1, -1), repeat=3)
        ]
    )
    phases = (images @ primitive.T).round(6) % 1
    return np.asarray(images[np.unique(phases.round(6), axis=0, return_index=True)[1]])


def _are_whole(numbers: Array) -> NDArray[np.bool_]:
    """Return whether all numbers along the last axis are whole."""
    return np.asarray((np.abs(numbers - np.rint(numbers)) < 0.01).all(axis=-1))
