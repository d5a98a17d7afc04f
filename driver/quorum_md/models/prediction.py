"""What a potential returns for structures."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from ..base.arrays import Array
from ..migrations.pickles import Restorable


@dataclass(frozen=True)
class Prediction(Restorable):
    """Energies and gradients of one structure of N atoms, for a committee of K members.

    Attributes:
        energy_eV: energy that drives the dynamics: the mean of the members, or U of a weighted
            baseline
        member_energies_eV: (K,) energies of the members
        forces_eV_A: (N, 3) exact gradient −∂energy/∂positions; None unless requested
        virial_eV: (3, 3) −∂energy/∂strain, symmetric; stress (ASE's sign) is −virial/volume
        member_forces_eV_A: (K, N, 3) forces of the members; None unless requested
        member_virials_eV: (K, 3, 3) virials of the members; None unless requested
        atom_energies_eV: (N,) energies of the atoms; None if the model does not give them
        atom_member_energies_eV: (N, K) energies of the atoms by each member, likewise. Of members
            from all weights these are the heads, which do not add up to their energies.
        baseline_energy_eV: V_b of a weighted baseline, else None
        mixing: w of a weighted baseline, else None
    """

    energy_eV: float
    member_energies_eV: Array
    forces_eV_A: Array | None = None
    virial_eV: Array | None = None
    member_forces_eV_A: Array | None = None
    member_virials_eV: Array | None = None
    atom_energies_eV: Array | None = None
    atom_member_energies_eV: Array | None = None
    baseline_energy_eV: float | None = None
    mixing: float | None = None

    @property
    def spread_eV(self) -> float:
        """Standard deviation of the member energies (ddof = 1); its relative error is 1/√(2(K−1)).

        It is NaN for a single model, which has no model error.
        """
        if len(self.member_energies_eV) < 2:
            return float("nan")
        energies_eV = np.asarray(self.member_energies_eV)  # np.std is four times slower
        deviations_eV = energies_eV - energies_eV.sum() / len(energies_eV)
        return math.sqrt(deviations_eV @ deviations_eV / (len(energies_eV) - 1))


@dataclass(frozen=True)
class Evaluation(Restorable):
    """Energies of S structures in M columns, and gradients of their linear combinations."""

    energies_eV: Array  # (S, M)
    atom_energies_eV: list[Array] | None  # for each structure (n, M) energies of its atoms
    # Takes factors (S, M), and returns forces (N, 3) and virials (3, 3) of Σ_m factor · column m
    # for each structure. It works only if the evaluation was made with gradients.
    gradient: Callable[[Array], tuple[list[Array], list[Array]]]

    def with_shared(self, parts: Sequence[tuple[Array, Array, Array]]) -> Evaluation:
        """Add a term to all columns: for each structure its energies (n,), forces and virial."""
        energies, forces, virials = zip(*parts, strict=True)

        def gradient(cotangents: Array) -> tuple[list[Array], list[Array]]:
            factors = cotangents.sum(axis=1)
            of_forces, of_virials = (
                [x + factor * term for x, factor, term in zip(own, factors, terms, strict=True)]
                for own, terms in zip(self.gradient(cotangents), (forces, virials), strict=True)
            )
            return of_forces, of_virials

        both = zip(self.atom_energies_eV or [], energies, strict=True)
        tables = [table + term[:, None] for table, term in both]
        return Evaluation(np.array([table.sum(axis=0) for table in tables]), tables, gradient)
