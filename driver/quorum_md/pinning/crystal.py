"""Crystals with a solid-liquid interface: orientation, repeats, compositions.

z is the normal of the interface. Atoms of the half that stays solid come first.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from dataclasses import dataclass, replace

import numpy as np
from ase import Atoms
from ase.build import make_supercell
from scipy.spatial.transform import Rotation

from ..base.arrays import Array
from ..base.checks import BOX_ATOMS
from ..base.files import fingerprint, read_json
from ..base.reasons import problem_in
from ..errors import QuorumError
from ..lammps.box import FilledBox, Frame, describe_missing_minimum, include_script, trial_log
from ..lammps.cells import check_melt, correct_former_formula, named_cell, on_grid
from ..structures.symmetry import freedom_of
from .input import Crystal, PinFile, read_force_field, unit_of
from .jobs import JOB


def _substitute(file: PinFile, atoms: Atoms) -> None:
    """Turn a crystal of one element into the random alloy of pin.toml, in place.

    The numbers of atoms follow the composition exactly, but for rounding, and the first seed
    shuffles them. `QuorumError` is raised if `atoms` has several elements, or one is unknown.
    """
    if len(set(atoms.symbols)) > 1:
        raise file.error("crystal", f"composition: got it for a cell of {atoms.symbols}")
    fractions = file.settings.crystal.composition
    numbers = [round(x * len(atoms)) for x in fractions.values()]
    numbers[-1] += len(atoms) - sum(numbers)
    symbols = np.repeat(list(fractions), numbers)
    np.random.default_rng([file.settings.run.seeds[0], 2]).shuffle(symbols)
    try:
        atoms.set_chemical_symbols([str(symbol) for symbol in symbols])
    except KeyError as error:
        raise file.error("crystal", f"composition: there is no element {error}") from error


def set_composition(
    atoms: Atoms, which: slice, element: str, fraction: float, elements: Sequence[str], seed: int
) -> None:
    """Change the elements of some atoms in place, at random, to reach a composition.

    As few atoms as possible are changed.

    Args:
        which: the atoms whose composition is set.
        element: the element whose atomic fraction among them becomes `fraction`.
        elements: all elements of the potential. Surplus atoms become the other elements that
            `atoms` has or, if it has none, the first other element of this list.
    """
    rng = np.random.default_rng([seed, 1])
    symbols = np.array(atoms.get_chemical_symbols(), dtype=object)
    part = symbols[which]
    n_target = round(fraction * len(part))
    present = np.flatnonzero(part == element)
    others = np.flatnonzero(part != element)
    if len(present) < n_target:
        part[rng.choice(others, n_target - len(present), replace=False)] = element
    elif len(present) > n_target:
        rest = [name for name in elements if name != element]
        rest = [name for name in rest if name in symbols] or rest[:1]
        chosen = rng.choice(present, len(present) - n_target, replace=False)
        part[chosen] = [rest[k % len(rest)] for k in range(len(chosen))]
    symbols[which] = part
    atoms.set_chemical_symbols(list(symbols))


# --- Boxes ----------------------------------------------------------------------------------------

_REACH = 6  # largest multiple of a primitive vector that is tried for an edge
_TINY = 1e-6
# Fraction of the box that stays solid in a run with a goal. Such a run keeps the layers that then
# grow on the crystal, so with half the box the melt would be so thin that the interfaces attract.
_SOLID_FRACTION_WITH_GOAL = 0.36
_EXPANSION = 1.02  # of the lengths of a crystal, from rest to its melting point


@dataclass(frozen=True)
class Box:
    """The crystal in the box of both phases, before anything has moved."""

    atoms: Atoms  # orthorhombic; the lower half comes first
    cell: Array  # (3,) Å, lengths of the oriented cell that is repeated
    repeats: tuple[int, ...]
    n_held: int  # atoms of the lower half
    cubic: bool  # one length fixes the shape, so that the barostat of the solid is isotropic
    # PHI, THETA and PSI of PLUMED, in radians, that turn the box's axes into those of the crystal;
    # empty if the axes coincide, or if those of the crystal are not orthogonal
    angles: tuple[float, ...] = ()


def build_box(file: PinFile) -> Box:
    """Build the oriented, repeated crystal that pin.toml describes.

    Raises:
        QuorumError: there is no such box, or the potential lacks one of its elements.
    """
    unit, conventional = _unit(file)
    crystal, settings = file.settings.crystal, file.settings.box
    try:
        cell, angles = _orient_cell(crystal, unit, conventional)
    except QuorumError as error:
        raise file.error("crystal", problem_in(error)) from error
    lengths = cell.cell.lengths()
    repeats = settings.repeats or _repeats(
        lengths, len(cell), file.settings.least_atoms, file.settings.least_aspect
    )
    n_atoms = len(cell) * math.prod(repeats)
    if n_atoms > BOX_ATOMS:
        raise file.error("box", f"got {n_atoms:.3g} atoms, expected at most {BOX_ATOMS:.0e}")
    atoms = cell * repeats
    if crystal.composition:
        _substitute(file, atoms)
    check_melt(file, "crystal", atoms)
    known = file.settings.potential.elements
    if unknown := set(atoms.symbols) - set(known):
        text = f"elements: got {' '.join(known)}, but the crystal has {' '.join(unknown)}; add it"
        raise file.error("potential", text)
    # split the box at the widest gap between layers that is nearest to the middle
    z = atoms.positions[:, 2] / atoms.cell.lengths()[2]
    layers = _layers(z)
    gaps, widths = 0.5 * (layers[1:] + layers[:-1]), np.diff(layers)
    held = _SOLID_FRACTION_WITH_GOAL if file.settings.has_goal else 0.5
    is_narrow = widths <= widths.max() - 1e-6
    boundary = gaps[np.argmin(np.abs(gaps - held) + is_narrow)]
    lower = z < boundary
    atoms = atoms[np.argsort(~lower, kind="stable")]  # atoms of a layer keep their order
    atoms.info.clear()
    cubic = _is_cubic(file, unit)
    return Box(atoms, lengths, repeats, int(lower.sum()), cubic, angles)


def _is_cubic(file: PinFile, unit: Atoms) -> bool:
    """Return whether the solid needs only an isotropic barostat, given its unit cell `unit`.

    That is so for a cubic crystal, unless it is a random alloy or comes from a file with an oblique
    cell. For a crystal from a file, a folder with stored jobs keeps the choice of those jobs.
    """
    crystal = file.settings.crystal
    if crystal.composition:  # one arrangement of an alloy has no symmetry
        return False
    # stored jobs may have treated a cubic cell from a file as not cubic
    for path in sorted(file.folder.glob(f"*/{JOB}"))[:1] if crystal.file else ():
        return bool(read_json(path, f"remove {path.parent} to run the job again").get("cubic"))
    # the faces of a primitive cell are oblique ones of the cube; a thin box of them is strained
    is_cube = not crystal.file or np.allclose(unit.cell.angles(), 90, atol=0.1)
    return is_cube and freedom_of(unit) == "volume"


def identity_of(file: PinFile, atoms: Atoms) -> str:
    """Return a text that identifies the crystal `atoms`, to detect a change of the input.

    It has the lattice or file, the interface, and a digest of the elements and positions.
    """
    crystal = file.settings.crystal
    # the order of the formula tells an antifluorite from a stored one on the wrong sites
    formula = correct_former_formula(crystal.structure, crystal.formula) or crystal.formula
    name = crystal.file or f"{crystal.structure} {formula}"
    places = on_grid(atoms.get_scaled_positions(wrap=False), 1e6)
    digest = fingerprint(f"{atoms.get_chemical_formula()} {list(atoms.numbers)} {places}", 12)
    return f"{name}, interface ({crystal.interface}), {digest}"


def with_found_lattice(file: PinFile, box: Box) -> Box:
    """Scale a box with a guessed lattice parameter to the lengths of the warm crystal.

    LAMMPS relaxes the volume at rest, and 2 % is added to the lengths for thermal expansion.
    """
    if not file.settings.potential.uses_lammps:
        raise file.error("crystal", "lattice_A: this key is missing; i-PI needs a guess of it")
    atoms, pressure_GPa = box.atoms, file.settings.state.pressure_GPa
    with open_box(file, frame_of(file, atoms)) as filled:
        if not filled.relax_volume(pressure_GPa, is_guess=True):
            raise file.error("crystal", describe_missing_minimum(atoms, pressure_GPa))
        factor = _EXPANSION * filled.cell_A[0, 0] / atoms.cell[0, 0]
    return replace(box, atoms=scaled(box, factor * atoms.cell.lengths()), cell=factor * box.cell)


def frame_of(file: PinFile, atoms: Atoms) -> Frame:
    """Convert atoms to a `Frame`, whose LAMMPS types follow the elements of [potential]."""
    types = np.array([file.settings.potential.elements.index(x) + 1 for x in atoms.symbols])
    return Frame(atoms.cell.array, atoms.get_scaled_positions(), types)


@contextmanager
def open_box(file: PinFile, frame: Frame) -> Iterator[FilledBox]:
    """Yield LAMMPS with the atoms of `frame` and the potential of pin.toml, on this rank alone."""
    from mpi4py import MPI

    potential = read_force_field(file)
    with chdir(file.root), trial_log(file) as log:
        commands = include_script(potential, log)
        with FilledBox(MPI.COMM_SELF, potential, "the crystal", log, frame, commands) as box:
            yield box


def scaled(box: Box, lengths_A: Sequence[float] | Array, stretch: float = 1.0) -> Atoms:
    """Return the atoms of a box, scaled to other edges.

    Args:
        lengths_A: the three edges before any stretching.
        stretch: a further factor along z for the upper part, which makes room for the melt.
    """
    atoms = box.atoms.copy()
    atoms.set_cell(np.diag(lengths_A), scale_atoms=True)
    if stretch != 1.0:
        z = atoms.positions[:, 2]
        start = 0.5 * (z[: box.n_held].max() + z[box.n_held :].min())
        top = float(lengths_A[2])
        z[box.n_held :] = start + (z[box.n_held :] - start) * stretch
        atoms.set_cell(np.diag([*lengths_A[:2], start + (top - start) * stretch]))
    return atoms


def _unit(file: PinFile) -> tuple[Atoms, Array]:
    """Return the crystal's unit cell, and the vectors (3, 3) in Å to which Miller indices refer.

    For a named lattice, these are the primitive cell and the vectors of the conventional cell. For
    a crystal from a file, both are those of the file.
    """
    crystal, unit = file.settings.crystal, unit_of(file)
    if crystal.file:
        return unit, unit.cell.array
    lattice = crystal.structure, crystal.formula, crystal.lattice_A, crystal.c_A
    return unit, named_cell(*lattice, ["cubic"]).cell.array


def check_interface(cell: Atoms, interface: str) -> None:
    """Raise `QuorumError` unless an orthorhombic supercell has the given plane normal to z.

    Args:
        cell: the unit cell, to whose vectors the Miller indices refer.
        interface: the Miller indices, such as "100".
    """
    _orient_cell(Crystal(file="-", interface=interface), cell, cell.cell.array)


def _orient_cell(
    crystal: Crystal, unit: Atoms, conventional: Array
) -> tuple[Atoms, tuple[float, ...]]:
    """Return the smallest orthorhombic cell with the interface normal to z, and `Box.angles`.

    Args:
        crystal: the settings that give the Miller indices of the interface.
        unit: the unit cell, of which the result is a supercell.
        conventional: the lattice vectors (3, 3) in Å to which the Miller indices refer.

    Raises:
        QuorumError: no such cell is found.
    """
    interface, miller = crystal.interface, crystal.miller
    normal = np.linalg.inv(conventional) @ np.array(miller, dtype=float)
    normal /= np.linalg.norm(normal)
    axes = conventional / np.linalg.norm(conventional, axis=1)[:, None]
    span = range(-_REACH, _REACH + 1)
    numbers = np.array([n for n in itertools.product(span, repeat=3) if any(n)])
    vectors = numbers @ unit.cell.array
    lengths = np.linalg.norm(vectors, axis=1)
    cosine = vectors @ normal / lengths
    along = np.flatnonzero(cosine > 1 - _TINY**2 * 1e3)
    across = np.flatnonzero(np.abs(cosine) < _TINY)
    if np.count_nonzero(miller) == 1 and np.abs(axes @ axes.T - np.eye(3)).max() < _TINY:
        # for {100} keep the axes of the crystal those of the box: variables may refer to them
        cosines = np.abs(vectors[across] @ axes.T) / lengths[across, None]
        across = across[cosines.max(axis=1) > 1 - _TINY]
    pair = _find_orthogonal_pair(vectors[across], lengths[across])
    if not len(along) or pair is None:
        text = f'interface: "{interface}" has no orthorhombic cell; choose another, or give a file'
        raise QuorumError(text)
    matrix = numbers[[*across[list(pair)], along[np.argmin(lengths[along])]]]
    if np.linalg.det(matrix @ unit.cell.array) < 0:
        matrix[1] *= -1
    cell = make_supercell(unit, matrix)
    fractions = cell.get_scaled_positions(wrap=True)
    edges = np.linalg.norm(cell.cell.array, axis=1)
    atoms = Atoms(cell.symbols, cell=np.diag(edges), pbc=True)
    # both interfaces of the box lie in the widest gap between layers
    layers = _layers(fractions[:, 2])
    gaps = np.diff(np.r_[layers, layers[0] + 1])
    widest = int(np.argmax(gaps > gaps.max() - 1e-6))
    fractions[:, 2] -= layers[widest] + gaps[widest] / 2
    fractions = np.mod(fractions + 1e-9, 1.0) - 1e-9
    atoms.set_scaled_positions(fractions)
    return atoms, _compute_euler_angles(axes @ (cell.cell.array / edges[:, None]).T)


def _compute_euler_angles(turn: Array) -> tuple[float, ...]:
    """Return the Euler angles (z, x, z) of a rotation matrix, in radians.

    The result is empty if the matrix only permutes the axes, or is not orthogonal.
    """
    straight = np.abs(np.abs(turn).max(axis=1) - 1).max() < _TINY
    if straight or np.abs(turn @ turn.T - np.eye(3)).max() > _TINY:
        return ()
    turn = turn * np.sign(np.linalg.det(turn))  # an inversion changes no order parameter
    return tuple(Rotation.from_matrix(turn.T).as_euler("ZXZ").tolist())


def _find_orthogonal_pair(vectors: Array, lengths: Array) -> tuple[int, int] | None:
    """Return the indices of two orthogonal vectors that span the smallest area.

    Among pairs of equal area, the one that is nearest to a square is taken. Only the 200 shortest
    `vectors` (n, 3) are tried, by their `lengths`; the result is None if no two are orthogonal.
    """
    order = np.argsort(lengths, kind="stable")[:200]
    best, pair = np.inf, None
    for i, j in itertools.combinations(order, 2):  # j is the longer one
        area = lengths[i] * lengths[j]
        measure = area * (1 + 1e-3 * lengths[j] / lengths[i])
        if abs(vectors[i] @ vectors[j]) <= _TINY * area and measure < best - _TINY:
            best, pair = measure, (int(i), int(j))
    return pair


def _layers(z: Array) -> Array:
    """Return the fractional z of each atomic layer in rising order, from that of all atoms."""
    ordered = np.sort(np.mod(z + 1e-9, 1.0))
    return ordered[np.r_[True, np.diff(ordered) > 1e-4]]


def _repeats(lengths: Array, n: int, atoms: int, aspect: float) -> tuple[int, int, int]:
    """Choose the numbers of cells along x, y and z of a small box with a nearly square section.

    Args:
        lengths: the three edges of the cell in Å.
        n: the number of atoms in the cell.
        atoms: the smallest number of atoms in the box.
        aspect: the smallest ratio of its length to its width.
    """

    def box(x: int) -> tuple[float, tuple[int, int, int]]:
        """Return a penalty for size and length, and the repeats, of a box of x cells along x."""
        y = max(1, round(x * lengths[0] / lengths[1]))
        width = max(x * lengths[0], y * lengths[1])
        z = max(np.ceil(aspect * width / lengths[2] - _TINY), np.ceil(atoms / (n * x * y)))
        excess = n * x * y * z / atoms + 0.5 * z * lengths[2] / width / aspect
        return excess, (x, y, int(z))

    return min(map(box, range(1, 200)))[1]
