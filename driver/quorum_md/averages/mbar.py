"""Solve the equations of the multistate Bennett acceptance ratio (MBAR).

Source: Shirts & Chodera, J. Chem. Phys. 129, 124105 (2008), doi:10.1063/1.2978177.
"""

import numpy as np
from scipy.sparse.csgraph import breadth_first_order, minimum_spanning_tree

from ..base.arrays import Array
from ..errors import QuorumError

_SOLVED = 1e-9  # largest deviation from 1 of the sum of the weights in a state
_MOST_PASSES = 100  # outer iterations, each of which exponentiates the whole matrix
_MOST_STEPS = 10  # in one pass
_LONGEST_STEP = 5.0  # of a reduced free energy
_NEGLIGIBLE = -200.0  # least exponent, since the products of tinier numbers are slow


def guess_free_energies(u: Array, counts: Array) -> Array:
    """Return reduced free energies (S,) by the trapezoid rule between the closest states.

    Args:
        u: (S, n) reduced energies, whose frames are in the order of the states that sampled them.
        counts: (S,) positive numbers of frames from each state.
    """
    starts = (np.cumsum(counts) - counts).astype(np.intp)
    means = np.add.reduceat(u, starts, axis=1) / counts
    work = means - means.diagonal()  # [j, i] of a switch from state i to state j
    dissipation = np.abs(work + work.T) + 1.0  # the tree would take 0 for no edge
    order, parents = breadth_first_order(minimum_spanning_tree(dissipation), 0, directed=False)
    free = np.zeros(len(u))
    for state in order[1:]:
        parent = parents[state]
        free[state] = free[parent] + (work[state, parent] - work[parent, state]) / 2
    return free


def solve_mbar(u: Array, counts: Array, free: Array | None = None) -> tuple[Array, Array]:
    """Solve the MBAR equations for the weights of n frames in S states.

    Args:
        u: (S, n) reduced energies, whose frames are in the order of the states that sampled them.
        counts: (S,) positive numbers of frames from each state.
        free: (S,) reduced free energies to start from; by default `guess_free_energies`.

    Returns:
        Weights (n, S) of the frames in the states, and the logarithm (n,) of the density of the
        mixture of all states.

    Raises:
        QuorumError: the iteration does not converge.
    """
    free = guess_free_energies(u, counts) if free is None else free
    for _ in range(_MOST_PASSES):
        densities = free[:, None] - u
        top = densities.max(axis=0)
        densities -= top
        np.exp(np.maximum(densities, _NEGLIGIBLE, out=densities), out=densities)
        change, is_solved = _improve(densities, counts)
        if is_solved:
            densities *= np.exp(change)[:, None]
            mixture = counts @ densities
            densities /= mixture
            return densities.T, top + np.log(mixture)
        free = free + change
    raise QuorumError(
        "reduced_energies: MBAR finds no free energies; if the states hardly overlap, put others "
        "between them"
    )


def _improve(densities: Array, counts: Array) -> tuple[Array, bool]:
    """Return a change (S,) of the free energies, and whether it solves the equations.

    `densities` (S, n) are e^(f − u), with any factor for each frame. A step is Newton's, or the
    self-consistent one if that brings the sums of the weights closer to 1.
    """

    def sum_weights(change: Array) -> Array:
        """Return the sum (S,) of each state's weights after a `change` of the free energies."""
        factors = np.exp(change)
        return np.asarray(factors * (densities @ (1 / ((counts * factors) @ densities))))

    def measure_miss(sums: Array) -> float:
        """Return Σ |ln sums|, which is 0 when the weights of every state sum to 1."""
        return float(np.abs(np.log(sums)).sum())

    change = np.zeros(len(counts))
    sums = sum_weights(change)
    weights = densities / (counts @ densities)
    # the inverse Jacobian is reused: it is expensive, and hardly changes near the solution
    inverse = np.linalg.pinv(np.diag(sums) - weights @ weights.T * counts, rcond=1e-10)
    for _ in range(_MOST_STEPS):
        if np.abs(sums - 1).max() < _SOLVED:
            return change, True
        newton = inverse @ (1 - sums)
        newton *= _LONGEST_STEP / max(np.abs(newton).max(), _LONGEST_STEP)
        step = newton
        new_sums = sum_weights(change + newton)
        if measure_miss(new_sums) > measure_miss(sums) / 2:
            plain = np.clip(-np.log(sums), -_LONGEST_STEP, _LONGEST_STEP)
            if measure_miss(of_plain := sum_weights(change + plain)) < measure_miss(new_sums):
                step, new_sums = plain, of_plain
        change = change + step
        sums = new_sums
    return change, False
