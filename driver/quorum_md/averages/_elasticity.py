"""Elastic constants from the fluctuations of a box at constant pressure.

The compliance is S = V ⟨δε δε⟩/kT, with the Lagrangian strain ε against the mean box: Parrinello &
Rahman, J. Chem. Phys. 76, 2662 (1982), doi:10.1063/1.443248. Its inverse has the isothermal
constants that relate stress to strain, also under pressure. No stress enters, so each member's
constants follow from its energies alone.

The driving potential has stresses too. Their regression on the strain gives the same constants in
a much shorter run: Gusev, Zehnder & Suter, Phys. Rev. B 54, 1 (1996), doi:10.1103/PhysRevB.54.1.

Symmetric tensors are vectors in Mandel's notation here, in which rotations are orthogonal.
"""

from functools import cache

import numpy as np

from ..arrays import Array
from ..units import EV_A3_GPA
from ._fluctuations import Response

_ROWS, _COLUMNS = np.array([(0, 0), (1, 1), (2, 2), (1, 2), (0, 2), (0, 1)]).T  # Voigt's order
_MANDEL = np.sqrt([1, 1, 1, 2, 2, 2])
_ALL = " ".join(f"{i}{j}" for i in range(1, 7) for j in range(i, 7))
# for each symmetry its independent constants, and its rotations as (axis, order)
SYMMETRIES: dict[str, tuple[str, tuple[tuple[int, int], ...]]] = {
    "cubic": ("11 12 44", ((2, 4), (0, 4))),
    "hexagonal": ("11 12 13 33 44", ((2, 6), (0, 2))),
    "trigonal": ("11 12 13 14 15 33 44", ((2, 3),)),  # a twofold axis along x makes C15 vanish
    "tetragonal": ("11 12 13 33 44 66", ((2, 4), (0, 2))),
    "orthorhombic": ("11 12 13 22 23 33 44 55 66", ((2, 2), (0, 2))),
    "triclinic": (_ALL, ()),
}


def names_of(symmetry: str) -> tuple[str, ...]:
    """Names of the independent constants, such as "C11"."""
    return tuple(f"C{pair}" for pair in SYMMETRIES[symmetry][0].split())


def metrics_of(boxes: Array) -> Array:
    """(n, 6) scalar products of the vectors of boxes (n, 3, 3)."""
    return _vector(boxes @ boxes.swapaxes(1, 2))


def elastic_constants(boxes: Array, kT_eV: float, symmetry: str) -> Response:
    """The constants of `names_of` in GPa, from boxes (n, 3, 3) in Å.

    x is along the first vector of the mean box, and the second lies in the xy plane.
    """

    def formula(means: Array, covariances: Array) -> Array:
        strains, volumes_A3 = _strains(means, covariances)
        stiffness = np.linalg.inv(_symmetric(strains, symmetry))
        return _constants(EV_A3_GPA * kT_eV / volumes_A3[:, None, None] * stiffness, symmetry)

    return Response(metrics_of(boxes)[:, None], formula)


def stress_on_strain(boxes: Array, pressures_GPa: Array, symmetry: str) -> Response:
    """As `elastic_constants`, for the one potential that has these pressure tensors (n, 3, 3)."""

    def formula(means: Array, covariances: Array) -> Array:
        strains, _ = _strains(means[:, :6], covariances[:, :6, :6])
        stresses = -covariances[:, 6:, :6] @ _to_strain(means[:, :6]).swapaxes(1, 2)
        slopes = _symmetric(stresses, symmetry) @ np.linalg.inv(_symmetric(strains, symmetry))
        return _constants((slopes + slopes.swapaxes(1, 2)) / 2, symmetry)

    return Response(np.hstack([metrics_of(boxes), _vector(pressures_GPa)])[:, None], formula)


def _constants(matrices: Array, symmetry: str) -> Array:
    """(R, m) the independent constants, in Voigt's notation, of matrices (R, 6, 6)."""
    rows, columns = np.array([[int(k) - 1 for k in name[1:]] for name in names_of(symmetry)]).T
    return np.asarray((matrices / np.outer(_MANDEL, _MANDEL))[:, rows, columns])


def asymmetry(boxes: Array, symmetry: str) -> Response:
    """Relative deviations (21,) of the compliances from those that have a symmetry."""

    def formula(means: Array, covariances: Array) -> Array:
        strains, _ = _strains(means, covariances)
        inverse = np.linalg.inv(np.linalg.cholesky(_symmetric(strains, symmetry)))
        deviations = inverse @ strains @ inverse.swapaxes(1, 2) - np.eye(6)
        return np.asarray(deviations[(..., *np.triu_indices(6))])

    return Response(metrics_of(boxes)[:, None], formula)


def _strains(means: Array, covariances: Array) -> tuple[Array, Array]:
    """Covariances (R, 6, 6) of the strain, and volumes (R,), from the moments of `metrics_of`."""
    to_strain, volumes_A3 = _to_strain(means), np.sqrt(np.linalg.det(_tensor(means)))
    return to_strain @ covariances @ to_strain.swapaxes(1, 2), volumes_A3


def _to_strain(means: Array) -> Array:
    """(R, 6, 6) the map from a change of `metrics_of` to the strain, at their means (R, 6)."""
    return _acting(np.linalg.inv(np.linalg.cholesky(_tensor(means)))) / 2


def _vector(tensors: Array) -> Array:
    return np.asarray(tensors[..., _ROWS, _COLUMNS] * _MANDEL)


def _tensor(vectors: Array) -> Array:
    tensors = np.empty((*vectors.shape[:-1], 3, 3))
    tensors[..., _ROWS, _COLUMNS] = tensors[..., _COLUMNS, _ROWS] = vectors / _MANDEL
    return tensors


def _acting(matrices: Array) -> Array:
    """(…, 6, 6) the map T -> M T Mᵀ of symmetric tensors, for matrices M (…, 3, 3)."""
    matrices = matrices[..., None, :, :]
    return _vector(matrices @ _tensor(np.eye(6)) @ matrices.swapaxes(-1, -2)).swapaxes(-1, -2)


def _symmetric(matrices: Array, symmetry: str) -> Array:
    """The mean of matrices (R, 6, 6) over the rotations of a symmetry."""
    return np.asarray(matrices.reshape(-1, 36) @ _projection(symmetry)).reshape(matrices.shape)


@cache
def _projection(symmetry: str) -> Array:
    """(36, 36) projection onto the matrices that the rotations of a symmetry leave alone."""
    from scipy.linalg import null_space
    from scipy.spatial.transform import Rotation

    changes = [np.zeros((1, 36))]
    for axis, order in SYMMETRIES[symmetry][1]:
        rotation = _acting(Rotation.from_rotvec(2 * np.pi / order * np.eye(3)[axis]).as_matrix())
        changes.append(np.kron(rotation, rotation) - np.eye(36))
    basis = null_space(np.concatenate(changes), rcond=1e-9)
    return np.asarray(basis @ basis.T)
