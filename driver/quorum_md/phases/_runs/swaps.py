"""Semi-grand swaps that hold a solution near one composition, and measure its ∂g/∂x.

The swaps see the energy U + N [κ (x − c)² − μ x]. Then ∂g/∂x = μ − 2κ (⟨x⟩ − c), also where the
solution is unstable: Sadigh et al., Phys. Rev. B 85, 184203 (2012), doi:10.1103/PhysRevB.85.184203.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import combinations_with_replacement

import numpy as np

from ..._lammps_words import _covers
from ..._material.potential import ForceField
from ...errors import QuorumError
from ...units import thermal_energy_eV
from .._grid import State
from .box import Box, seed_of

KAPPA_KT = 20.0
EVERY = 10  # steps between two sets of trials
_SAME_EV = 1e-7  # per atom


def renew_lists_at_swaps(box: Box) -> None:
    """Make fix atom/swap build neighbour lists for each trial, if the potential needs that.

    A part of a hybrid style that acts on some pairs of types has a list of these alone. The fix
    builds lists anew only if the cutoffs of the types differ. So unlike atoms get a further part,
    which has no energy and the longest cutoff. Raises `QuorumError` if that changes the energy.
    """
    potential = box.bench.potential
    types = sorted(box.bench.types_of(box.bench.store.phase.axis).tolist())
    if not _has_partial_style(potential, types):
        return
    lines = [line.words for line in potential.lines if line.words[0].startswith("pair_")]
    first = max(k for k, words in enumerate(lines) if words[0] == "pair_style")
    (_, _, *parts), *others = lines[first:]
    idle, *strength = ("soft", "0") if "zero" in parts else ("zero",)
    before_eV = box.set_up()
    box.do(" ".join(["pair_style hybrid/overlay", *parts, idle, repr(box.reach_A())]))
    box.do(*map(" ".join, others), f"pair_coeff {types[0]} {types[1]} {idle} {''.join(strength)}")
    if abs(box.set_up() - before_eV) > _SAME_EV * box.n_atoms:
        raise QuorumError(
            f"{potential.name}: has another energy under hybrid/overlay, which the swaps need; "
            "give pair_coeff once for every pair of types"
        )


def _has_partial_style(potential: ForceField, types: list[int]) -> bool:
    """True if a part of a hybrid style acts on some pairs of two types, but not on all three."""
    lines = [line.words for line in potential.lines]
    style = [words for words in lines if words[0] == "pair_style"][-1]
    if not style[1].startswith("hybrid"):
        return False
    pairs_of: dict[tuple[str, ...], set[tuple[int, int]]] = defaultdict(set)
    for _, first, second, name, *rest in (x for x in lines if x[0] == "pair_coeff" and x[3:]):
        part = name, *rest[: style.count(name) > 1]  # with its number, if the name is repeated
        names = rest[-len(potential.table.elements) :]
        used = [k for k in types if names[k - 1 : k] != ["NULL"]]
        for i, j in combinations_with_replacement(used, 2):
            if any(_covers(first, a) and _covers(second, b) for a, b in ((i, j), (j, i))):
                pairs_of[part].add((i, j))
    return any(len(pairs) < 3 for pairs in pairs_of.values())


class Swaps:
    """The swaps of one box. `mu_eV` leaves out the masses."""

    def __init__(self, box: Box, state: State, generator: np.random.Generator) -> None:
        self._box, self._state, self._generator = box, state, generator
        self._first, self._second = box.bench.types_of(box.bench.store.phase.axis).tolist()
        self.kappa_eV = KAPPA_KT * thermal_energy_eV(state.temperature_K)
        self._is_native = box.bench.potential.is_model_alone
        self._is_on = False
        self.mu_eV = 0.0
        renew_lists_at_swaps(box)

    def guess_mu_eV(self) -> float:
        """∂g/∂x of an ideal solution, with the mean energy of changing a few single atoms."""
        box, x, types = self._box, self._state.fraction, self._box.look()[0].types
        energy_eV, changes_eV = box.set_up(), []
        for old, new, sign in ((self._first, self._second, 1), (self._second, self._first, -1)):
            changes = []
            for atom in np.flatnonzero(types == old)[:4] + 1:
                box.do(f"set atom {atom} type {new}")
                changes.append(box.set_up() - energy_eV)
                box.do(f"set atom {atom} type {old}")
            changes_eV += [sign * np.mean(changes)] if changes else []
        ideal_eV = thermal_energy_eV(self._state.temperature_K) * np.log(x / (1 - x))
        return float(np.mean(changes_eV) + ideal_eV)

    def slope_eV(self, fraction: float) -> float:
        """∂g/∂x, if the swaps have given this mean fraction."""
        return self.mu_eV - 2 * self.kappa_eV * (fraction - self._state.fraction)

    def start(self, mu_eV: float) -> None:
        """Switch the swaps on, or give them another μ. `Box.set_up` must follow."""
        box, state, self.mu_eV = self._box, self._state, mu_eV
        mu, kappa = (float(x) / box.units.energy_eV for x in (mu_eV, self.kappa_eV))
        seed, x = seed_of(self._generator), state.fraction
        types = f"types {self._first} {self._second}"
        if self._is_on:
            box.do("unfix quorum_swaps")
        if self._is_native:
            mus, targets = np.zeros((2, len(box.masses_Da)))
            mus[self._second - 1], targets[[self._first - 1, self._second - 1]] = mu, (1 - x, x)
            ensemble = (
                f"sgc {' '.join(map(str, mus))} vcsgc {kappa / 2} {' '.join(map(str, targets))}"
            )
            trials = f"{EVERY} {box.n_atoms // 5} {seed} {state.temperature_K}"
            box.do(f"fix quorum_swaps all quorum/swap {trials} {types} {ensemble}")
        else:
            # fix atom/swap has no κ, but takes in the energies of other fixes
            box.do(f"variable quorum_term atom {kappa}*(v_quorum_x-{x})^2-({mu})*v_quorum_x")
            if not self._is_on:
                box.do(
                    f"variable quorum_second atom type=={self._second}",
                    "compute quorum_x all reduce ave v_quorum_second",
                    "variable quorum_x equal c_quorum_x",
                    "variable quorum_zero equal 0",
                    "fix quorum_term all addforce v_quorum_zero 0 0 energy v_quorum_term",
                    "fix_modify quorum_term energy yes",
                )
            trials = f"{EVERY} 20 {seed} {state.temperature_K}"
            box.do(f"fix quorum_swaps all atom/swap {trials} ke no semi-grand yes {types} mu 0 0")
        self._is_on = True

    def is_second(self, types: np.ndarray) -> np.ndarray:
        return np.asarray(types == self._second)

    def own_energy_eV(self) -> float:
        """The part of LAMMPS's potential energy that is of the swaps, not of the potential."""
        if self._is_native:
            return 0.0
        return self._box.scalar_of_fix("quorum_term") * self._box.units.energy_eV
