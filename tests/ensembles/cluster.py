"""The committee for LAMMPS: eight guests of two elements in a double well around one hub.

Guests feel the hub and its periodic images, but not each other, so the partition function is a
product of integrals over one guest. The hub is tied to its own images by springs, which make the
cell elastic. Its recoil and its images make the motion chaotic, as global thermostats need.
"""

from __future__ import annotations

from functools import cache
from itertools import product
from pathlib import Path

import numpy as np

from quorum_md.base.arrays import Array

from .exact import State, Terms, list_arrangements, list_cells, sum_terms

EDGE_A = 7.5
WIDE_EDGE_A = 42.0  # of a cell whose images are out of reach
MASS_DA = 20.0
CHEMICAL_POTENTIAL_EV = 0.28
RESTRAINT_A, RESTRAINT_EV_A2 = 2.0, 0.25  # a spring between the hub and the first guest
_EDGE_EV_A2 = 3.0
_MIDDLE_A, _HALF_WIDTH_A = 1.7, 0.28  # of the double well
_IMAGE_CUTOFF_A, _IMAGE_EV_A3 = 6.8, 0.012
_HUB_CUTOFF_A = 9.0  # between an edge and the diagonal of a face
# The energy is linear in these numbers: the barrier (eV), the tilt of the well (eV/Å), the further
# tilt and the cost (eV) of the second element, and a force on each edge (eV/Å).
MEMBERS = np.array(
    [
        (0.0285, -0.035, 0.078, 0.302, 0.012),
        (0.0315, -0.029, 0.083, 0.297, -0.016),
        (0.0300, -0.026, 0.079, 0.301, 0.004),
    ]
)
_CORNERS = np.array(list(product((-1, 1), repeat=3))) / np.sqrt(3)
START_A = _CORNERS * np.linspace(1.3, 2.1, 8)[[0, 5, 2, 7, 4, 1, 6, 3], None]  # from the hub


def _compute_well_eV(member: Array, element: int, distances_A: Array) -> Array:
    barrier_eV, tilt_eV_A, second_eV_A, cost_eV, _ = member
    offsets_A = distances_A - _MIDDLE_A
    well_eV = barrier_eV * ((offsets_A / _HALF_WIDTH_A) ** 2 - 1) ** 2 + tilt_eV_A * offsets_A
    return well_eV + element * (second_eV_A * offsets_A + cost_eV)


def _compute_image_eV(distances_A: Array) -> Array:
    return _IMAGE_EV_A3 * np.maximum(_IMAGE_CUTOFF_A - distances_A, 0) ** 3


def _compute_edge_eV(member: Array, edges_A: Array) -> Array:
    return 0.5 * _EDGE_EV_A2 * (edges_A - EDGE_A) ** 2 + member[4] * (edges_A - EDGE_A)


def write_table(path: Path, member: Array, unit_eV: float, wells: float, images: float) -> None:
    """Write a file for `pair_style table`, with factors on the wells and edges, and on the images.

    Its sections FIRST and SECOND are between a guest and the hub, and HUB is between two hubs.
    """

    def compute_guest_eV(element: int, distances_A: Array) -> Array:
        far = np.clip((distances_A - 3.0) / 0.8, 0, 1)  # no guest comes to these distances
        far = far**2 * (3 - 2 * far)
        well_eV = wells * _compute_well_eV(member, element, distances_A)
        return (1 - far) * well_eV + far * images * _compute_image_eV(distances_A)

    sections = {
        "FIRST": (_IMAGE_CUTOFF_A, lambda r: compute_guest_eV(0, r)),
        "SECOND": (_IMAGE_CUTOFF_A, lambda r: compute_guest_eV(1, r)),
        "HUB": (_HUB_CUTOFF_A, lambda r: wells * _compute_edge_eV(member, r)),
    }
    lines = []
    for name, (cutoff_A, compute_eV) in sections.items():
        distances_A = np.linspace(0.02, cutoff_A, 340)
        forces = (compute_eV(distances_A - 1e-5) - compute_eV(distances_A + 1e-5)) / 2e-5
        rows = zip(distances_A, compute_eV(distances_A) / unit_eV, forces / unit_eV, strict=True)
        lines += ["", name, f"N {len(distances_A)} R 0.02 {cutoff_A}", ""]
        lines += [f"{k} {r:.8f} {u:.10g} {f:.10g}" for k, (r, u, f) in enumerate(rows, 1)]
    path.write_text("\n".join(lines) + "\n")


def _sum_images_eV(positions_A: Array, cells_A: Array) -> Array:
    """Return (C, …) energies of guests at (…, 3) with the six nearest images of the hub."""
    squares_A2 = (positions_A**2).sum(axis=-1)
    total_eV = np.zeros((len(cells_A), *squares_A2.shape))
    for axis, sign in product(range(3), (-1, 1)):
        edges_A, places = np.unique(cells_A[:, axis], return_inverse=True)
        edges_A = edges_A[:, None, None]
        distances_A = np.sqrt(squares_A2 + edges_A**2 + 2 * sign * edges_A * positions_A[..., axis])
        total_eV += _compute_image_eV(distances_A)[places]
    return total_eV


@cache
def _integrate_directions(
    state: State, edge_A: float, is_rigid: bool
) -> tuple[Array, Array, Array]:
    """Return distances (R,) from the hub, their measure for each guest (8, R), and (3, C, R) means
    over all directions of exp(−E/kT) times 1, E and E², where E is the energy with the images."""
    cells_A, _ = list_cells(state, edge_A, _EDGE_EV_A2)
    if is_rigid:
        distances_A, measure = np.linalg.norm(START_A, axis=1), np.eye(8)
        positions_A, shares = START_A[:, None], np.ones(1)
    else:
        distances_A = np.linspace(0.95, 2.45, 31)
        measure = np.tile(distances_A**2, (8, 1))
        nodes, shares = (x[6:] for x in np.polynomial.legendre.leggauss(12))
        z, angle = (x.ravel() for x in np.meshgrid(nodes, (np.arange(6) + 0.5) * np.pi / 12))
        octant = np.column_stack([*(np.sqrt(1 - z**2) * f(angle) for f in (np.cos, np.sin)), z])
        positions_A, shares = distances_A[:, None, None] * octant, np.tile(shares, 6) / 6
    images_eV = _sum_images_eV(positions_A, cells_A)
    factors = np.exp(-images_eV / state.kT_eV)
    return distances_A, measure, np.array([factors * images_eV**n @ shares for n in range(3)])


def compute_averages(
    member: Array,
    state: State,
    edge_A: float = EDGE_A,
    is_rigid: bool = False,
    restraint_A: float | None = None,
) -> dict[str, float]:
    """Return the exact averages of one row like those of `MEMBERS`.

    `is_rigid` keeps the guests at `START_A`. With `restraint_A`, the spring on the first guest has
    that length, and is a part of the energy.
    """
    cells_A, log_measure = list_cells(state, edge_A, _EDGE_EV_A2)
    distances_A, measure, images = _integrate_directions(state, edge_A, is_rigid)
    wells_eV = np.tile([_compute_well_eV(member, x, distances_A) for x in (0, 1)], (8, 1, 1))
    if restraint_A is not None:
        wells_eV[0] += 0.5 * RESTRAINT_EV_A2 * (distances_A - restraint_A) ** 2
    factors = measure[:, None] * np.exp(-wells_eV / state.kT_eV)

    def integrate(values: Array | float, power: int = 0) -> Array:
        """Return (C, guests, elements) integrals of values times a power of the images' energy."""
        return np.einsum("ger,cr->cge", factors * values, images[power])

    def add_guests(values: Array, n_guests: int = 8) -> Array:
        elements = list_arrangements(state)[:, :n_guests]
        return values[:, np.arange(n_guests), elements].sum(axis=2)

    sums = integrate(1.0)
    means_eV = (integrate(wells_eV) + integrate(1.0, 1)) / sums
    squares_eV2 = (integrate(wells_eV**2) + 2 * integrate(wells_eV, 1) + integrate(1.0, 2)) / sums
    radii_A = integrate(distances_A) / sums
    springs_eV = np.where(cells_A < _HUB_CUTOFF_A, _compute_edge_eV(member, cells_A), 0)
    edges_eV = springs_eV.sum(axis=1, keepdims=True)
    terms = Terms(
        add_guests(np.log(sums)) - edges_eV / state.kT_eV + log_measure[:, None],
        add_guests(means_eV) + edges_eV,
        add_guests(squares_eV2 - means_eV**2),
        {
            "radius": add_guests(radii_A) / 8,
            "distance": add_guests(radii_A, 1),
            "second": add_guests(radii_A * (0, 1)) / 8,
        },
    )
    return sum_terms(terms, cells_A, state)
