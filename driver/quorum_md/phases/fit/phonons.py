"""The finite-size term of a crystal, whose box has its phonons on a coarse mesh.

Springs between neighbours are fitted to the displacements in some frames, by maximum likelihood.
They include the softening or stiffening by heat, and need no forces. For such springs, the sum
of ln ω over the mesh of the box can be compared with its integral. Terms are those of a whole box.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakKeyDictionary

import numpy as np
from ase import Atoms

from ...base.arrays import Array, Integers
from ...lammps.box import Frame
from ...neighbours import NeighborList, perpendicular_widths
from ...units import thermal_energy_eV
from ..blocks.reference import SIZE_ERROR_KT
from ..blocks.store import Store, has_frames, unpack_frames
from ..sampling.sites import find_layers
from ..system.grid import State
from ..system.phase import Phase
from .measurements import Anchor

_REACHES = (2.6, 2.0, 1.5)  # of the springs, in ρ^(−1/3); the first with a stable fit is used
_SHELL = 0.05  # least gap between two shells of neighbours, in that unit
_LARGEST_UNIT = 24  # atoms; the cost of the fit grows with their square
_LARGEST_BOX = 4000  # atoms, beyond which the term is below the error of the time step
_LEAST_CELLS = 8
_MOST_ITERATIONS = 50
_FRAME_NOISE_KT = 0.8  # of a term from a single frame
_SOFT_NOISE = 0.4  # the same over the term, which is large where a few soft modes decide it


class PhononTerm(NamedTuple):
    """The free energy that a box lacks, with its standard error."""

    value_kT: float
    error_kT: float


UNKNOWN_TERM = PhononTerm(0.0, 1.0)
# The planner reads the runs of its candidates in every round, so these cannot keep the terms.
_TERMS: WeakKeyDictionary[Phase, dict[tuple[State, float], PhononTerm | None]] = WeakKeyDictionary()


def measure_phonon_term(store: Store, anchors: Sequence[Anchor]) -> PhononTerm:
    """Return the mean term of some anchors of a crystal, with all the error that its size leaves.

    They share one term because the enthalpies and volumes that join them are those of the box.
    """
    known = _TERMS.setdefault(store.phase, {})
    keys = [(anchor.planned, anchor.spring_eV_A2) for anchor in anchors]
    known |= {key: _measure_at(store, *key) for key in keys if key not in known}
    terms = [term for key in keys if (term := known[key])]
    if not terms:
        return UNKNOWN_TERM
    values_kT, noises_kT = np.transpose(terms)
    spread_kT = max(values_kT.std(), np.linalg.norm(noises_kT) / len(terms))
    return PhononTerm(float(values_kT.mean()), float(np.hypot(SIZE_ERROR_KT, spread_kT)))


def _measure_at(store: Store, state: State, spring_eV_A2: float) -> PhononTerm | None:
    phase = store.phase
    first = store.blocks("state", state)[0]
    has_last = all(key in first for key in Frame._fields) and len(first["scaled"]) == phase.n_atoms
    has_frame = has_frames(first) or has_last
    if not has_frame or phase.molecule or find_layers(phase):
        return None
    spring_kT_A2 = spring_eV_A2 / thermal_energy_eV(state.temperature_K)
    frames = unpack_frames(first)
    return compute_phonon_term(phase.unit, phase.atoms, frames, spring_kT_A2, phase.is_quenched)


def compute_phonon_term(
    unit: Atoms, box: Atoms, frames: Sequence[Frame], spring_kT_A2: float, is_random: bool = False
) -> PhononTerm | None:
    """Return the term that follows −ln N with its noise, or None if no stable springs are found.

    Args:
        spring_kT_A2: that of the Einstein crystal, which stands in for the three translations.
        is_random: every atom has a mean position of its own, as in a random alloy.
    """
    if len(unit) > _LARGEST_UNIT or not _LEAST_CELLS * len(unit) <= len(box) <= _LARGEST_BOX:
        return None
    if is_random and len(frames) < 2:
        return None
    mesh = np.rint(box.cell.lengths() / unit.cell.lengths()).astype(int)
    covariances_A2 = _measure_covariances_A2(box, mesh, frames, is_random)
    spacing_A = np.cbrt(unit.get_volume() / len(unit))
    longest_A = 0.49 * perpendicular_widths(box.cell.array[None]).min()
    for reach in _REACHES:
        shifts, basis = _list_springs(unit, min(reach * spacing_A, longest_A), _SHELL * spacing_A)
        with suppress(np.linalg.LinAlgError):
            springs = _fit_springs(_transform(shifts, basis, _list_waves(mesh)), covariances_A2)
            constants = np.tensordot(springs, basis, (0, 1))
            own, twice, thrice = (_sum_modes_kT(shifts, constants, n * mesh) for n in (1, 2, 3))
            value_kT = (thrice - twice) / (3**3 - 2**3) - own - 1.5 * np.log(spring_kT_A2)
            noise_kT = np.hypot(_FRAME_NOISE_KT, _SOFT_NOISE * value_kT) / np.sqrt(len(frames))
            return PhononTerm(float(value_kT), float(noise_kT))
    return None


def _measure_covariances_A2(
    box: Atoms, mesh: Integers, frames: Sequence[Frame], is_random: bool
) -> Array:
    """Return the covariances (waves, 3n, 3n) of the displacements of the n atoms of a cell."""
    steps = np.array([frame.scaled for frame in frames]) - box.get_scaled_positions(wrap=False)
    steps = steps - steps[:, :1]  # the crystal may have drifted
    steps_A = (steps - steps.round()) @ np.mean([frame.cell_A for frame in frames], axis=0)
    if is_random:
        steps_A = (steps_A - steps_A.mean(axis=0)) / np.sqrt(1 - 1 / len(frames))
    waves_A = np.fft.fftn(steps_A.reshape(len(frames), *mesh, -1), axes=(1, 2, 3), norm="ortho")
    waves_A = waves_A.reshape(len(frames), mesh.prod(), -1)[:, 1:]
    return np.asarray(np.einsum("fqa,fqb->qab", waves_A, waves_A.conj()) / len(frames))


def _list_springs(unit: Atoms, reach_A: float, gap_A: float) -> tuple[Integers, Array]:
    """Return shifts of the cell (S, 3), and the force constants (S, springs, 3n, 3n) towards them.

    Each shell and pair of elements has one spring along its bonds, and one across them.
    """
    n = len(unit)
    finder = NeighborList(cutoff=reach_A, full_list=True, n_threads=1)
    i, j, shifts, bonds_A = finder.compute(unit.positions, unit.cell.array, True, "ijSD")
    lengths_A = np.linalg.norm(bonds_A, axis=1)
    ranked_A = np.sort(lengths_A)
    shells = np.searchsorted(ranked_A[:-1][np.diff(ranked_A) > gap_A], lengths_A)
    keys = np.column_stack([shells, np.sort([unit.numbers[i], unit.numbers[j]], axis=0).T])
    kinds = np.unique(keys, axis=0, return_inverse=True)[1].ravel()
    shifts, places = np.unique(np.vstack([[0, 0, 0], shifts]), axis=0, return_inverse=True)
    home, *others = places.ravel()
    along = bonds_A[:, :, None] * bonds_A[:, None] / lengths_A[:, None, None] ** 2
    basis = np.zeros((len(shifts), 2 * kinds.max(initial=0) + 2, n, n, 3, 3))
    for side, blocks in enumerate((along, np.eye(3) - along)):
        np.add.at(basis, (home, 2 * kinds + side, i, i), blocks)
        np.add.at(basis, (others, 2 * kinds + side, i, j), -blocks)
    return shifts, basis.swapaxes(3, 4).reshape(*basis.shape[:2], 3 * n, 3 * n)


def _list_waves(mesh: Integers) -> Array:
    """Return the scaled wave vectors of a mesh, without q = 0."""
    return np.asarray(np.indices(tuple(mesh)).reshape(3, -1).T[1:] / mesh)


def _transform(shifts: Integers, constants: Array, waves: Array) -> Array:
    """Return the dynamical matrices at some wave vectors."""
    return np.tensordot(np.exp(2j * np.pi * waves @ shifts.T), constants, 1)


def _fit_springs(basis: Array, covariances_A2: Array) -> Array:
    """Return the most likely springs in kT/Å², by Newton's method; raises `LinAlgError`."""
    measured_A2 = np.einsum("qpab,qba->p", basis, covariances_A2).real
    if not measured_A2.all():
        raise np.linalg.LinAlgError("some springs are never stretched")
    springs = np.full(len(measured_A2), covariances_A2[:, 0].size / measured_A2.sum())
    for _ in range(_MOST_ITERATIONS):
        ratios = np.linalg.inv(np.tensordot(springs, basis, (0, 1)))[:, None] @ basis
        gradient = np.einsum("qpaa->p", ratios).real - measured_A2
        step = np.linalg.solve(np.tensordot(ratios, ratios, ((0, 2, 3), (0, 3, 2))).real, gradient)
        if step @ gradient < 1e-6:
            return springs
        changes = np.linalg.eigvals(np.tensordot(step, ratios, (0, 1))).real
        springs += step / max(1.0, -2 * changes.min())  # no mode loses over half of its stiffness
    raise np.linalg.LinAlgError("the springs do not converge")


def _sum_modes_kT(shifts: Integers, constants: Array, mesh: Integers) -> float:
    """Return Σ ln ω − ln N without the translations; raises `LinAlgError` if some ω² < 0."""
    n = constants.shape[1] // 3
    total_kT = _sum_logarithms(constants.sum(axis=0) + np.tile(np.eye(3), (n, n)) / n)
    for waves in np.array_split(_list_waves(mesh), mesh.max()):  # in parts, to save memory
        total_kT += _sum_logarithms(_transform(shifts, constants, waves))
    return float(total_kT - np.log(n * mesh.prod()))


def _sum_logarithms(matrices: Array) -> float:
    return float(np.log(np.linalg.cholesky(matrices).diagonal(axis1=-2, axis2=-1).real).sum())
