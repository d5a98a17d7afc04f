"""The static energies of the point defects that no swap makes: vacancies and interstitials.

An energy is the enthalpy that a defect adds, if its atom comes from or goes to a reservoir with the
enthalpy per atom of the perfect crystal. Only the atoms around it relax, so that a lattice that
needs heat to be stable does not transform.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from scipy.optimize import minimize
from scipy.spatial import Voronoi

from ...base.arrays import Array
from ...base.reasons import problem_in
from ...errors import QuorumError, warn
from ...lammps.box import Frame
from ...structures.composition import INTERSTITIAL
from ...structures.symmetry import find_equivalent_sites
from ...units import EV_A3_GPA
from ..system.phase import Phase
from .box import JobContext
from .evaluator import Evaluator
from .potential import without_alarm

DEFECTS = "defects"  # the key of the facts, with the fields of each `StaticDefect`
_N_FREE = 44  # atoms around a defect, up to whole shells
_MOST_STEP = 0.25  # of a coordinate, in ρ^(−1/3)
_SEARCH = {"maxfun": 30, "gtol": 0.01}  # evaluations, and the largest force in eV/Å
_N_VOIDS = 3  # kinds of places that an interstitial tries


class StaticDefect(NamedTuple):
    """One kind of defect in the crystal of `make_host`."""

    element: str
    n_added: int  # −1 for a vacancy, 1 for an interstitial, and 0 for an atom on a host's site
    share: float  # of its places, per atom
    energy_eV: float
    pressure_GPa: float


def list_interstitials(phase: Phase) -> list[str]:
    """Return the small elements that swaps or a formula put on the sites of larger ones."""
    groups = phase.alloy.groups if phase.alloy else [phase.axis]
    hosts = {*phase.counts} if phase.has_own_sites else {*phase.axis}
    mixed = (group for group in groups if hosts & {*group} - INTERSTITIAL)
    return sorted({element for group in mixed for element in group} & INTERSTITIAL)


def has_sublattices(phase: Phase) -> bool:
    """Return whether a phase of a T–x diagram has each of both elements on sites of its own."""
    is_compound = phase.has_own_sites and 0 < phase.stoichiometry < 1
    return is_compound and not (phase.alloy or phase.is_one_arrangement)


def needs_defects(phase: Phase, atom_style: str) -> bool:
    """Return whether uncharged vacancies or interstitials could change a crystal's composition."""
    if phase.is_melt or phase.molecule or phase.shared or atom_style != "atomic":
        return False
    return has_sublattices(phase) or bool(list_interstitials(phase))


def make_host(phase: Phase) -> list[str]:
    """Return the elements of the perfect box. Small solutes give way to their main neighbour."""
    symbols = np.array(phase.atoms.get_chemical_symbols(), dtype=object)
    if phase.alloy:
        for group in phase.alloy.groups:
            if large := sorted({*group} - INTERSTITIAL):
                symbols[np.isin(symbols, group)] = max(large, key=phase.counts.__getitem__)
    elif not phase.has_own_sites:
        (symbols[:],) = {*phase.axis} - INTERSTITIAL
    return [*symbols]


def measure_defects(context: JobContext, log: Path, start: Frame) -> list[dict[str, Any]] | None:
    """Return the fact `DEFECTS` of a phase, from its ideal sites in about the right cell.

    It is None if the potential fails for a defect, which the runs themselves never meet.
    """
    phase = context.store.phase
    pressure_GPa = context.system.pressures_GPa[0]
    if not needs_defects(phase, context.potential.table.atom_style):
        return []
    stored: list[dict[str, Any]] | None = context.store.facts({}).get(DEFECTS)
    if context.store.has_blocks and stored and stored[0]["pressure_GPa"] == pressure_GPa:
        return stored
    try:
        return [defect._asdict() for defect in _relax_defects(context, log, start, pressure_GPa)]
    except QuorumError as error:
        warn(f"{problem_in(error).fact}; the results that they could move will be doubtful")
        return None


def _relax_defects(
    context: JobContext, log: Path, start: Frame, pressure_GPa: float
) -> Iterator[StaticDefect]:
    phase = context.store.phase

    def open_box(frame: Frame) -> Evaluator:
        label = f"the defects of {phase.name}"
        return Evaluator(context, label, log, frame, without_alarm(context.potential))

    with open_box(start._replace(types=context.types_of(make_host(phase)))) as box:
        host = _relax_crystal(box, pressure_GPa)
        host_eV = box.evaluate(host.cell_A, host.scaled @ host.cell_A)[0]
        per_atom_eV = (host_eV + box.virial_eV().trace() / 3) / box.n_atoms
    for element, share, frame, centre in _list_defects(context, host):
        n_added = len(frame.types) - len(host.types)
        with open_box(frame) as box:
            energy_eV = _relax_around(box, centre) - host_eV - n_added * per_atom_eV
        yield StaticDefect(element, n_added, share, float(energy_eV), pressure_GPa)


def _list_defects(context: JobContext, host: Frame) -> Iterator[tuple[str, float, Frame, Array]]:
    """Yield the element, the share, the frame and the scaled place (3,) of each defect."""
    phase = context.store.phase
    cell_A, scaled, types = host
    symbols = context.symbols_of(types)
    kinds = find_equivalent_sites(phase.unit) if has_sublattices(phase) else np.empty(0, int)
    _, sites, counts = np.unique(kinds, return_index=True, return_counts=True)
    for site, count in zip(sites, counts, strict=True):
        frame = Frame(cell_A, np.delete(scaled, site, 0), np.delete(types, site))
        yield symbols[site], float(count / len(kinds)), frame, scaled[site]
    for element in list_interstitials(phase):
        (guest,) = context.types_of([element])
        groups = phase.alloy.groups if phase.alloy else []
        neighbours = [name for group in groups if element in group for name in group]
        site = int(np.isin(symbols, neighbours).argmax())
        for void in find_voids(host, site):
            yield element, 1.0, Frame(cell_A, np.vstack([scaled, void]), np.r_[types, guest]), void
        if phase.alloy:
            changed = np.where(np.arange(len(types)) == site, guest, types)
            yield element, 1.0, host._replace(types=changed), scaled[site]


def _find_bonds_A(frame: Frame, centre: Array) -> Array:
    """Return the vectors (N, 3) from a scaled place to the nearest image of each atom."""
    steps = frame.scaled - centre
    return np.asarray((steps - steps.round()) @ frame.cell_A)


def find_voids(frame: Frame, site: int) -> Array:
    """Return the scaled places (n, 3) of the widest voids beside an atom, one for each width.

    They are corners of its Voronoi cell, or lie halfway to a neighbour, as the octahedra of bcc do.
    """
    bonds_A = _find_bonds_A(frame, frame.scaled[site])
    bonds_A = bonds_A[np.linalg.norm(bonds_A, axis=1).argsort(kind="stable")[:_N_FREE]]
    cells = Voronoi(bonds_A)
    corners = [k for k in cells.regions[cells.point_region[0]] if k >= 0]
    places_A = np.vstack([cells.vertices[corners], bonds_A[1:] / 2])
    widths_A = np.linalg.norm(places_A[:, None] - bonds_A, axis=-1).min(axis=1)
    is_beside = np.linalg.norm(places_A, axis=1) < widths_A + 0.01
    widest = np.unique(widths_A[is_beside].round(1), return_index=True)[1][-_N_VOIDS:]
    return np.asarray(
        frame.scaled[site] + places_A[is_beside][widest] @ np.linalg.inv(frame.cell_A)
    )


def _measure_spacing_A(frame: Frame) -> float:
    return float(np.cbrt(np.linalg.det(frame.cell_A) / len(frame.types)))


def _relax_crystal(box: Evaluator, pressure_GPa: float) -> Frame:
    """Return the frame of a box at its least enthalpy; the forces keep its symmetry."""
    cell_A, scaled, types = box.frame
    spacing_A = _measure_spacing_A(box.frame)
    length_A = spacing_A * len(types) ** 0.5  # times a strain, it is about as stiff as an atom

    def unpack(steps_A: Array) -> tuple[Array, Array]:
        return np.exp(steps_A[:3] / length_A), scaled @ cell_A + steps_A[3:].reshape(-1, 3)

    def compute_enthalpy_eV(steps_A: Array) -> tuple[float, Array]:
        factors, positions_A = unpack(steps_A)
        energy_eV, forces = box.evaluate(cell_A * factors, positions_A * factors)
        work_eV = pressure_GPa / EV_A3_GPA * np.linalg.det(cell_A * factors)
        of_cell = (work_eV - box.virial_eV().diagonal()) / length_A
        return energy_eV + work_eV, np.r_[of_cell, -(forces * factors).ravel()]

    is_free = box.context.store.phase.freedom != "fixed"
    limits_A = _MOST_STEP * np.r_[np.full(3, is_free * length_A), np.full(scaled.size, spacing_A)]
    factors, positions_A = unpack(_descend(compute_enthalpy_eV, limits_A).x)
    return Frame(cell_A * factors, positions_A @ np.linalg.inv(cell_A), types)


def _relax_around(box: Evaluator, centre: Array) -> float:
    """Return the least energy of a box in which the atoms near a scaled place (3,) move."""
    cell_A, scaled, _ = box.frame
    distances_A = np.linalg.norm(_find_bonds_A(box.frame, centre), axis=1)
    free = np.flatnonzero(distances_A < np.sort(distances_A)[:_N_FREE][-1] + 0.01)

    def compute_energy_eV(steps_A: Array) -> tuple[float, Array]:
        positions_A = scaled @ cell_A
        positions_A[free] += steps_A.reshape(-1, 3)
        energy_eV, forces = box.evaluate(cell_A, positions_A)
        return energy_eV, -forces[free].ravel()

    limits_A = np.full(3 * len(free), _MOST_STEP * _measure_spacing_A(box.frame))
    return float(_descend(compute_energy_eV, limits_A).fun)


def _descend(function: Any, limits_A: Array) -> Any:
    """Return SciPy's minimum of a function with its gradient, from 0 and within ± the limits."""
    bounds = np.column_stack([-limits_A, limits_A])
    options = {**_SEARCH, "ftol": 0.0}
    return minimize(function, 0 * limits_A, (), "L-BFGS-B", True, bounds=bounds, options=options)
