"""Volume, density, lattice parameters, radial distribution functions, coordination numbers."""

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import repeat
from typing import Annotated

import numpy as np

from ..base.arrays import Array, Integers
from ..base.checks import expect, one_of
from ..base.values import either, match_name
from ..errors import QuorumError
from ..neighbours import complete_cells, perpendicular_widths
from ..structures.frames import Frames, check_periodic
from ..units import DALTON_A3_G_CM3
from .frames import Axis, PerFrame, listed, pairs_within
from .unit_cell import (
    CUBIC,
    UNITS,
    CrystalName,
    UnitCells,
    crystal_named,
    lattice_or_file,
    lengths_and_angles,
    not_this_crystal,
    parameter_axis,
    repeats_of,
)

# --- Cell -----------------------------------------------------------------------------------------

_CUBE = 1e-3  # largest relative deviation from a cube of a cell that is called cubic


def volume(first: Frames, *, per_atom: bool = False) -> PerFrame:
    """Volume in Å³: (F,).

    Args:
        per_atom: divide by the number of atoms.
    """
    check_periodic(first, "volume")
    divisor = first.n_atoms if per_atom else 1
    return PerFrame(lambda frames: frames.volumes_A3 / divisor, "Å³")


def density(first: Frames) -> PerFrame:
    """Mass density in g/cm³: (F,)."""
    check_periodic(first, "density")
    return PerFrame(
        lambda frames: DALTON_A3_G_CM3 * frames.masses_Da.sum(axis=1) / frames.volumes_A3, "g/cm³"
    )


def lattice_parameter(
    first: Frames, lattice: CrystalName | None = None, *, atoms_per_cell: int | None = None
) -> PerFrame:
    """Lattice parameter of a cubic crystal in Å, from the volume of its unit cell: (F,).

    Args:
        lattice: sc, bcc, fcc, diamond, rocksalt, zincblende, or a file with a cubic cell. Every
            frame is compared with it.
        atoms_per_cell: the atoms in the cubic cell, in place of a lattice; nothing is compared.
    """
    check_periodic(first, "lattice_parameter")
    good = atoms_per_cell is None or (atoms_per_cell > 0 and lattice is None)
    expect(good, "atoms_per_cell", atoms_per_cell, "a number above 0, without a lattice")
    if lattice is not None:
        crystal = crystal_named(lattice_or_file(lattice))
        metric = crystal.cell @ crystal.cell.T
        if not np.allclose(metric / metric[0, 0], np.eye(3), atol=2 * _CUBE):
            raise QuorumError(
                f"lattice_parameter: got lattice={lattice!r}, expected a cubic cell; ask for "
                f"a:{lattice}, c:{lattice}, c/a:{lattice} or unit_cell:{lattice}"
            )
        cells_of = UnitCells(crystal)
        return PerFrame(
            lambda frames: np.cbrt(_volumes(cells_of(frames))),
            "Å",
            notes=(f"cube root of the volume of a cell of {len(crystal.fractions)} sites",),
            undefined=not_this_crystal(crystal, "lattice_parameter:atoms_per_cell=N"),
        )
    if atoms_per_cell is None:
        raise QuorumError(
            "lattice_parameter: expected the lattice, as in lattice_parameter:fcc; choose "
            f"{', '.join(CUBIC)}, or a file with a cubic cell"
        )
    whole = f"a divisor of the {first.n_atoms} atoms"
    expect(first.n_atoms % atoms_per_cell == 0, "atoms_per_cell", atoms_per_cell, whole)
    n_cells = first.n_atoms // atoms_per_cell
    note = f"cube root of the volume of one of {n_cells} cells of {atoms_per_cell} atoms"
    return PerFrame(lambda frames: np.cbrt(frames.volumes_A3 / n_cells), "Å", (), (note,))


def _volumes(cells: Array) -> Array:
    """(F,) volumes of cells, some of which may be NaN."""
    return np.asarray(np.abs((np.cross(cells[:, 0], cells[:, 1]) * cells[:, 2]).sum(axis=1)))


def cell(first: Frames, *, repeat: int | Sequence[int] = 1) -> PerFrame:
    """a, b, c in Å and α, β, γ in degrees of the box: (F, 6).

    Args:
        repeat: number of unit cells along each vector of the box; the result is for one cell.
    """
    check_periodic(first, "cell")
    divisors = repeats_of(repeat)[:, None]
    axis = parameter_axis([*UNITS][:6])
    return PerFrame(
        lambda frames: lengths_and_angles(frames.cells / divisors), "Å, degrees", (axis,)
    )


def composition(
    first: Frames, *, layers: int = 10, along: Annotated[str, str.lower] = "c"
) -> PerFrame:
    """Fractions of the elements by layer, from one surface of a slab to the other: (F, S, L).

    Atoms are sorted by height from the largest gap, the vacuum, and cut into layers of equal count.

    Args:
        layers: L; the number of atomic planes gives one plane per layer.
        along: cell vector that connects the surfaces, "a", "b" or "c".
    """
    expect(along in ("a", "b", "c"), "along", along, "a, b or c")
    good = isinstance(layers, int) and layers > 0 and first.n_atoms % layers == 0
    expect(good, "layers", layers, f"a divisor of the {first.n_atoms} atoms")
    k = "abc".index(along)

    def gaps_between(frames: Frames) -> tuple[Integers, Array]:
        """Atoms sorted by height (F, N), and the gap below each in fractional coordinates."""
        inverse = np.linalg.inv(complete_cells(frames.cells))
        heights = np.einsum("fnx,fx->fn", frames.positions, inverse[:, :, k])
        if frames.pbc[k]:
            heights = heights % 1.0
        order = np.argsort(heights, axis=1)
        heights = np.take_along_axis(heights, order, axis=1)
        return order, np.diff(heights, axis=1, prepend=heights[:, -1:] - 1.0)

    if first.pbc[k] and layers > 1:
        second, largest = np.sort(gaps_between(first)[1][0])[-2:]
        if largest < 2 * second:
            raise QuorumError(f"composition: no vacuum along {along}; give its direction")

    def evaluate(frames: Frames) -> Array:
        order, gaps = gaps_between(frames)
        if frames.pbc[k]:
            start = gaps.argmax(axis=1)[:, None] + np.arange(frames.n_atoms)
            order = np.take_along_axis(order, start % frames.n_atoms, axis=1)
        planes = np.take_along_axis(frames.species, order, axis=1).reshape(len(frames), layers, -1)
        return np.stack([(planes == s).mean(axis=2) for s in range(len(frames.elements))], axis=1)

    numbers = tuple(str(layer) for layer in range(1, layers + 1))
    axes = Axis("element", "", first.elements), Axis("layer", "", numbers)
    return PerFrame(evaluate, "1", axes)


# --- Pairs ----------------------------------------------------------------------------------------
# g_ab(r) = n_ab(r) V/(N_a N_b' v(r)): n_ab neighbours of species b in a shell of volume v around
# the atoms of species a. N_b' = N_b − δ_ab (an atom is not its own neighbour) makes g = 1 exactly
# for independent atoms at any N; N_b' = N_b is the density of a crystal, whose g does not change
# when the cell is repeated. Allen & Tildesley, Computer Simulation of Liquids (2017), section 2.6,
# doi:10.1093/oso/9780198803195.001.0001.
#
# All images count: beyond the shortest lattice vector an atom is its own neighbour.

Pair = Annotated[str, either(["all"])]  # "Nb-Mo", or every pair
_LARGEST_DEFAULT_A = 10.0
_NORMALISATIONS = ("pairs", "density")
_MOST_BINS = 100_000
_PAIRS_AT_ONCE = 1 << 14  # their arrays stay in the cache of the processor
_PAIR_BYTES = 300  # memory per pair, in the neighbour list and the arrays derived from it


def check_cutoff(first: Frames, name: str, cutoff_A: float) -> None:
    """Raise `QuorumError` unless the pairs of atoms within a cutoff fit into the memory."""
    expect(0 < cutoff_A < np.inf, name, cutoff_A, "a positive number of Å")
    radius_A = min(cutoff_A, 1e9)
    volume_A3 = float(first.volumes_A3[0]) if first.pbc.all() else np.inf
    needed = _PAIR_BYTES * first.n_atoms**2 * 2 / 3 * np.pi * radius_A**3 / volume_A3
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    shorter = f"a shorter one: the pairs of atoms within it need {needed / 1e9:.0f} GB"
    expect(needed < memory, name, cutoff_A, shorter)


def pair_counts(
    frames: Frames, edges_A: Array, scale: Array | None = None, ideal: Frames | None = None
) -> Iterator[Integers]:
    """Histograms (S, S, B) of the distances between each two species, one for each frame.

    `edges_A` (B + 1,) increase, and a bin includes its lower edge. `scale` (F,) multiplies them.
    With `ideal`, all frames use its pairs. An atom is a neighbour of its own images.
    """
    n, n_bins = len(frames.elements), len(edges_A) - 1
    scale = np.ones(len(frames)) if scale is None else scale
    base = frames if ideal is None else ideal
    lists = listed(base.positions, base.cells, base.pbc, float(edges_A[-1] * scale.max()), "Pd")
    by_frame = lists if ideal is None else repeat(next(lists), len(frames))
    for species, factor, (pairs, distances_A) in zip(frames.species, scale, by_frame, strict=True):
        codes = species.astype(np.intp) * (n_bins + 2)
        counts = np.zeros(n * n * (n_bins + 2), dtype=np.int64)
        step = max(_PAIRS_AT_ONCE, len(counts))
        for part in (slice(k, k + step) for k in range(0, len(pairs), step)):
            places = _edges_up_to(distances_A[part] / factor, edges_A)
            if n > 1:
                i, j = pairs[part].astype(np.intp).T
                places += n * codes[i] + codes[j]
            counts += np.bincount(places, minlength=len(counts))
        inside = counts.reshape(n, n, -1)[..., 1:-1]
        yield inside + inside.transpose(1, 0, 2)


def _edges_up_to(values: Array, edges: Array) -> Integers:
    """The number of edges at or below each value. Even bins need no search."""
    n_bins = len(edges) - 1
    width = (edges[-1] - edges[0]) / n_bins
    if n_bins < 4 or np.ptp(np.diff(edges)) > 1e-6 * width / n_bins:
        return np.searchsorted(edges, values, side="right")
    nearest = np.clip((values - edges[0]) / width + 0.5, 0, n_bins).astype(np.intp)
    return nearest + (values >= edges[nearest])


def pairs_of(
    names: Sequence[str], pair: str | None, ordered: bool = False
) -> tuple[Integers, Integers, tuple[str, ...]]:
    """Indices of the two elements, and a label, for each pair. `pair` is "Nb-Mo", None (all atoms
    alike) or "all" (every pair once, or in both orders if `ordered`)."""
    n = len(names)
    if pair is None:
        return np.zeros(1, dtype=int), np.zeros(1, dtype=int), ("all",)
    if pair == "all":
        a, b = np.indices((n, n)).reshape(2, -1) if ordered else np.triu_indices(n)
        return a, b, tuple(f"{names[i]}-{names[j]}" for i, j in zip(a, b, strict=True))
    given = [match_name(word, names) for word in re.split(r"\s*[-–−]\s*|\s+", pair.strip())]
    indices = [names.index(name) for name in given if name]
    if len(indices) != 2 or len(given) != 2:
        raise QuorumError(
            f"pair: got {pair!r}, expected two of the elements {', '.join(names)} joined by a "
            f"hyphen, such as {names[0]}-{names[-1]}, or all"
        )
    return np.array(indices[:1]), np.array(indices[1:]), ("-".join(names[k] for k in indices),)


def _alike(frames: Frames) -> Frames:
    """Frames in which all atoms have the same species."""
    codes = np.broadcast_to(np.int16(0), frames.species.shape)
    return replace(frames, elements=("all",), species=codes)


def choose_rdf_cutoff_A(first: Frames) -> float:
    """Return the default range of g(r) for a trajectory with this first frame."""
    return min(_LARGEST_DEFAULT_A, float(perpendicular_widths(first.cells[:1]).min()) / 2)


def rdf(
    first: Frames,
    pair: Pair | None = None,
    *,
    cutoff_A: float | None = None,
    bins: int = 200,
    normalisation: Annotated[str, either(_NORMALISATIONS)] = "pairs",
) -> PerFrame:
    """g(r) per frame: (F, bins), or (F, pairs, bins) for "all".

    Args:
        pair: "Nb-Mo", "all" (every pair of elements), or None for all atoms alike.
        cutoff_A: largest distance; half the smallest width of the cell, at most 10 Å, if left out.
        bins: intervals of equal width from 0 to the cutoff.
        normalisation: "pairs" (N_b − δ_ab) or "density" (N_b).
    """
    check_periodic(first, "rdf")
    if cutoff_A is None:
        cutoff_A = choose_rdf_cutoff_A(first)
    check_cutoff(first, "cutoff_A", cutoff_A)
    good = isinstance(bins, int) and 0 < bins <= _MOST_BINS
    expect(good, "bins", bins, f"a whole number from 1 to {_MOST_BINS}")
    one_of("normalisation", normalisation, _NORMALISATIONS)
    edges = np.linspace(0.0, cutoff_A, bins + 1)
    a, b, labels = pairs_of(first.elements, pair)
    shells = 4 / 3 * np.pi * np.diff(edges**3)
    own = (a == b) & (normalisation == "pairs")

    def evaluate(frames: Frames) -> Array:
        frames = _alike(frames) if pair is None else frames
        counts = np.stack([x[a, b] for x in pair_counts(frames, edges)])
        ideal = frames.counts[:, a] * (frames.counts[:, b] - own) / frames.volumes_A3[:, None]
        if not ideal.all():
            row, column = np.argwhere(ideal == 0)[0]
            raise QuorumError(
                f"rdf: step {frames.steps[row]} has no pair {labels[column]}, or only images; for "
                'these use normalisation="density"'
            )
        g = counts / (ideal[..., None] * shells)
        return g if pair == "all" else g[:, 0]

    middles = tuple(((edges[1:] + edges[:-1]) / 2).tolist())
    pair_axis = (Axis("pair", "", labels),) if pair == "all" else ()
    axes = *pair_axis, Axis("r", "Å", middles)
    partners = "N_b − 1 others of its own species" if normalisation == "pairs" else "N_b"
    return PerFrame(evaluate, "1", axes, (f"g(r) relative to the density of {partners}",))


def coordination(first: Frames, pair: Pair | None = None, *, cutoff_A: float) -> PerFrame:
    """Mean number of neighbours within a cutoff per frame: (F,), or (F, pairs) for "all".

    Args:
        pair: as in `rdf`; "Nb-Mo" counts the Mo around Nb, and "all" gives every ordered pair.
        cutoff_A: largest distance of a neighbour.
    """
    check_cutoff(first, "cutoff_A", cutoff_A)
    a, b, labels = pairs_of(first.elements, pair, ordered=True)

    def evaluate(frames: Frames) -> Array:
        frames = _alike(frames) if pair is None else frames
        counts = np.stack([x[a, b, 0] for x in pair_counts(frames, np.array([0.0, cutoff_A]))])
        around = frames.counts[:, a]
        if not around.all():
            raise QuorumError("coordination: a frame has no atom of one of the elements")
        return counts / around if pair == "all" else (counts / around)[:, 0]

    axes = (Axis("pair", "", labels),) if pair == "all" else ()
    return PerFrame(evaluate, "1", axes, (f"neighbours within {cutoff_A:g} Å",))


def molecular_fraction(first: Frames, pair: Pair | None = None, *, cutoff_A: float) -> PerFrame:
    """Fraction of the atoms that are in diatomic molecules: (F,).

    Two atoms are a molecule if each is the only neighbour of the other.

    Args:
        pair: "H-H" or "C-O" looks at the atoms of these elements only; by default all are alike.
        cutoff_A: largest length of a bond.
    """
    check_cutoff(first, "cutoff_A", cutoff_A)
    expect(pair != "all", "molecular_fraction", pair, "one pair of elements, or none")
    (a,), (b,), _ = pairs_of(first.elements, pair)

    def evaluate(frames: Frames) -> Array:
        frames = _alike(frames) if pair is None else frames
        pairs = pairs_within(frames.positions, frames.cells, frames.pbc, cutoff_A)
        fractions = []
        for codes, (i, j, _, _) in zip(frames.species, pairs, strict=True):
            counts = (codes == a) | (codes == b)
            if not counts.any():
                raise QuorumError("molecular_fraction: a frame has no atom of these elements")
            i, j = (atoms[counts[i] & counts[j]] for atoms in (i, j))
            has_one = np.bincount(np.concatenate([i, j]), minlength=len(codes)) == 1
            is_molecule = has_one[i] & has_one[j] & ((codes[i] == codes[j]) == (a == b))
            fractions.append(2 * is_molecule.sum() / counts.sum())
        return np.array(fractions)

    return PerFrame(evaluate, "1", (), (f"pairs with no other neighbour within {cutoff_A:g} Å",))
