"""The swaps that hold the sublattices of a box in LAMMPS."""

from __future__ import annotations

import math

import numpy as np

from ....base.arrays import Array, Integers
from ....lammps.box import Frame
from ..box import Box, seed_of
from .held_sites import HeldSites
from .local_swaps import Constraint, sum_rates
from .swaps import EVERY, PROBED_SHARE, RATE_ENTRIES, Swaps, changes_eV

_N_CHANGED = 4  # atoms whose element is changed on trial, for each class and direction


def make_constraint(sites: HeldSites, types: Integers, groups: Integers) -> Constraint:
    """Return the ensemble for two types, where `groups` (N,) has the sublattice of each atom."""
    mu_eV, targets = sites.mu_eV[sites.classes], sites.targets[sites.classes]
    kappa_eV = sites.stiffness_kT * sites.kT_eV * sites.size / 2
    pairs = np.column_stack([0 * mu_eV, mu_eV]), np.column_stack([1 - targets, targets])
    return Constraint(types, *pairs, kappa_eV, sites.kT_eV, groups)


class SiteSwaps(Swaps):
    """Changes of element with a constraint for each sublattice."""

    n_whole_trials = 32  # for all sublattices

    def __init__(
        self, box: Box, kelvin: float, sites: HeldSites, generator: np.random.Generator
    ) -> None:
        super().__init__(box, kelvin, dict.fromkeys(box.context.store.phase.axis, 0.5), generator)
        self.sites = sites
        self.has_rates = bool(self.tables or self.is_native)
        self._names = [f"quorum_sites{k}" for k in range(len(sites.classes))]
        self._groups = np.empty(0, dtype=int)  # the sublattice of each atom
        self.follow(np.arange(box.n_atoms))

    def follow(self, order: Integers) -> None:
        """Assign the atoms to the sublattices, if `order` (N,) has the atom on each site."""
        groups = self.sites.groups[np.argsort(order)]
        if self.is_by_fix and not np.array_equal(groups, self._groups):
            for k, name in enumerate(self._names):
                if len(self._groups):
                    self.box.do(f"group {name} clear")
                self.box.do(
                    f"group {name} id {' '.join(map(str, np.flatnonzero(groups == k) + 1))}"
                )
        self._groups = groups

    def arrange(self) -> None:
        """Give the box a random arrangement within the targets, and guess μ from single changes."""
        box, sites = self.box, self.sites
        box.set_types(self.types[sites.draw_marks(self.generator)])
        first, second = self.types.tolist()
        energies_eV = []
        for k in range(len(sites.targets)):
            among = np.flatnonzero(sites.classes[sites.groups] == k)
            there = changes_eV(box, first, second, _N_CHANGED, among)
            back = -changes_eV(box, second, first, _N_CHANGED, among)
            energies_eV.append(
                np.mean([direction.mean() for direction in (there, back) if len(direction)])
            )
        sites.guess_mu(np.array(energies_eV))

    def make_constraint(self) -> Constraint:
        return make_constraint(self.sites, self.types, self._groups)

    def apply(self) -> None:
        """Switch the swaps on, with the present settings of `sites`. `Box.set_up` must follow."""
        if not self.is_by_fix:
            return
        box = self.box
        _, mu_eV, targets, kappa_eV, *_ = self.make_constraint()
        mus, half = mu_eV / box.units.energy_eV, kappa_eV / box.units.energy_eV / 2
        box.do(*(f"unfix {name}" for name in self._names if self.is_on))
        if not self.is_native:
            self._add_site_terms(mus[:, 1], targets[:, 1], 2 * half)
        for name, own_mus, own_targets in zip(self._names, mus, targets, strict=True):
            rest = f"{seed_of(self.generator)} {self.kelvin}"
            if self.is_native:
                words = self.write_ensemble(own_mus, half, own_targets)
                words += f" rates {math.ceil(2 * PROBED_SHARE * self.sites.size)}"
                box.do(
                    f"fix {name} {name} quorum/swap {EVERY} {self.sites.size // 4} {rest} {words}"
                )
            else:
                words = f"ke no semi-grand yes types {' '.join(map(str, self.types))} mu 0 0"
                n_trials = self.n_whole_trials // len(self._names)
                box.do(f"fix {name} {name} atom/swap {EVERY} {n_trials} {rest} {words}")
        self.is_on = True

    def _add_site_terms(self, mus: Array, targets: Array, kappa: float) -> None:
        terms = (
            f"{kappa}*(c_{name}-{target})^2-({mu})*c_{name}"
            for name, mu, target in zip(self._names, mus, targets, strict=True)
        )
        self.box.do(f"variable quorum_bias equal ({'+'.join(terms)})/{len(self._names)}")
        if not self.is_on:
            self.box.do(f"variable quorum_is atom type=={self.types[1]}")
            self.box.do(*(f"compute {name} {name} reduce ave v_quorum_is" for name in self._names))
            self.add_bias()

    def start_rates(self) -> None:
        """Do nothing, as these swaps measure their rates from the start."""

    def measure_rates(self, frame: Frame) -> Array:
        """Return Bennett's sums (classes, 2) at the present frame, sorted by its sites."""
        if self.tables:
            constraint = make_constraint(self.sites, self.types, self.sites.groups)
            return self.sites.pool(sum_rates(self.tables, frame, constraint))
        rates = [[self.box.entry_of_fix(name, k) for k in RATE_ENTRIES] for name in self._names]
        return self.sites.pool(np.array(rates))

    def mark_second(self, frame: Frame) -> Array:
        """Return (N,) 1 for the atoms of the second element, and else 0."""
        return np.asarray(self.marks(frame.types)[1])
