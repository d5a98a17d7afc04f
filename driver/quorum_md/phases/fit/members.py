"""The free energies of the members less that of their mean, and their distances from the runs."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from ...averages.distance import DISTANCE_LIMIT
from ...base.arrays import Array
from ...diagram.antisites import TwoSublattices
from ...diagram.bases import Constant
from ...diagram.distances import MemberDistances
from ...diagram.free_energy import FreeEnergy
from ...diagram.surface import Surface, fit_values
from ...lammps.plugin import is_built
from ...lammps.potential import PotentialTable
from ..system.input import PhasesFile, has_surrogate
from .measurements import Cumulant, MemberMeans, ThirdCumulants
from .ordered import fit_ordered_values

# A link has so few frames that its second cumulant is known only to a quarter of itself.
LINKED_LIMIT = round(2 / 3 * DISTANCE_LIMIT, 2)
_COLUMN_WIDTHS = 1e-6, 0.025  # in P and x, within which states are pooled
_SIGMAS = 3.0  # a third cumulant counts beyond so many standard errors


def add_members(
    phase: FreeEnergy,
    file: PhasesFile,
    states: Array,
    means: Sequence[MemberMeans | None],
    orders: Array,
) -> FreeEnergy:
    """Return a phase with the members that were measured at some states (m, 3), if there are any.

    `orders` (m,) are those that the runs have held.
    """
    known = [own for own in means if own is not None]
    if not known:
        return replace(phase, shifts=None, distances=None)
    values = np.array([own.distances for own in known]).round(9)  # constant gaps have ε = 0
    n_rows = np.array([own.n_rows for own in known], dtype=float)
    thirds = [own.third for own in known if own.third]
    limit = math.inf
    if len(thirds) == len(known):  # no run finds the mark of linear members by chance
        limit = LINKED_LIMIT if has_surrogate(file) else DISTANCE_LIMIT
        values = np.maximum(values, _imply_distances(states, thirds, n_rows))
    advice = advise_on_far_members(file.settings.potential)
    if lacks_plugin(file.settings.potential):
        advice = "this concerns only the model error; run `quorum lammps build`, and resume"
    return replace(
        phase,
        shifts=fit_shifts(states, known, phase.analytic.antisites, orders),
        distances=MemberDistances(states, values, n_rows, limit, advice),
    )


def _imply_distances(states: Array, thirds: Sequence[ThirdCumulants], n_rows: Array) -> Array:
    """Return the ε (m, K) of harmonic members whose third cumulants, kT ε³/2, are those measured.

    These exceed the usual ε if rare frames have large gaps. Only the part beyond the noise counts.
    """
    values_kT, noises_kT2 = (np.array(column) for column in zip(*thirds, strict=True))
    weights = _mark_columns(states) * n_rows
    weights /= weights.sum(axis=1, keepdims=True)
    sizes_kT = np.abs(weights @ values_kT) - _SIGMAS * np.sqrt(weights**2 @ noises_kT2)
    return np.asarray(np.cbrt(2 * np.maximum(sizes_kT[:, :-1], sizes_kT[:, -1:])))


def _mark_columns(states: Array) -> Array:
    """Return (m, m) with 1 for two states that differ only in their temperature, and else 0."""
    are_near = np.abs(states[:, None] - states)[..., 1:] < _COLUMN_WIDTHS
    return np.asarray(are_near.all(axis=-1), dtype=float)


def add_unknown_members(phase: FreeEnergy, n_members: int) -> FreeEnergy:
    """Return a phase without links. For the planner its members equal the mean."""
    if n_members < 2:
        return replace(phase, shifts=None, distances=None)
    return replace(
        phase,
        shifts=Surface(Constant(), np.zeros((1, n_members)), np.zeros((1, 1))),
        distances=MemberDistances(
            np.empty((0, 3)), np.empty((0, n_members)), np.empty(0), LINKED_LIMIT, ""
        ),
    )


def lacks_plugin(table: PotentialTable) -> bool:
    """Return whether a script drives, and LAMMPS cannot run the members that score its frames."""
    return table.driven_by == "script" and not is_built()


def advise_on_far_members(table: PotentialTable) -> str:
    """Return how to run a member of this potential alone."""
    if not table.model:
        source = "a script that lacks the other members and the factor 1/K"
    elif set(" *?[") & set(table.model):
        source = "its own file as model"
    elif table.model.endswith(".py"):
        source = f"a copy of {table.model} that lists no other as model"
    else:
        source = f"the output of `quorum import {table.model} --member K -o alone.pt` as model"
    if table.driven_by != "mean":
        source += ", no script or driven_by" if table.script else ", no driven_by"
    return (
        "this concerns only the model error, so run each such member alone (counted from 0), with "
        f"{source}, and another [output] folder"
    )


def fit_shifts(
    states: Array,
    means: Sequence[MemberMeans],
    antisites: TwoSublattices | None = None,
    orders: Array | None = None,
) -> Surface:
    """Fit g_k − g of the members, with the noise that sets them apart as its error.

    The second cumulant is far noisier than the first, and the members share most of that noise.
    It is therefore fitted by itself, with its whole noise, and may change only about as fast as T.
    """
    first = fit_cumulant(states, [own.first for own in means], antisites, orders)
    values_eV = np.array([own.second.values_eV for own in means])
    if not values_eV.any():
        return first
    n_rows = np.array([own.n_rows for own in means])
    whole_eV2 = np.array([own.whole_noise_eV2 for own in means])
    # a variance that is low by chance also seems precise, so the states of a column share theirs
    are_alike = _mark_columns(states)
    pooled_eV2 = are_alike @ (whole_eV2 * n_rows) / are_alike.sum(axis=1) / n_rows
    if antisites:
        second = fit_ordered_values(antisites, states, values_eV, pooled_eV2, orders, True)
    else:
        second = fit_values(states, values_eV, pooled_eV2, is_gradual=True)
    share = np.sqrt(sum(own.second.noise_eV2 for own in means) / (whole_eV2.sum() + 1e-300))
    root = np.hstack([first.root, share * second.root])
    return Surface(first.basis, first.coefficients + second.coefficients, root)


def fit_cumulant(
    states: Array,
    terms: Sequence[Cumulant],
    antisites: TwoSublattices | None = None,
    orders: Array | None = None,
) -> Surface:
    """Fit one term of the members at some states, with the noise that sets them apart."""
    values, noises = (np.array(column) for column in zip(*terms, strict=True))
    if antisites:
        return fit_ordered_values(antisites, states, values, noises, orders)
    return fit_values(states, values, noises)
