"""Fit a committee to vectors and tensors that turn with the structure, such as dipoles.

The model is linear in equivariant products of the neighbour density. Its weights and members are
found as those of other properties are, see `properties`.
"""

import json
import math
from collections.abc import Iterator, Mapping, Sequence

import numpy as np
import torch
from ase import Atoms
from ase.data import chemical_symbols as _symbols
from metatomic.torch import AtomisticModel, ModelCapabilities, ModelMetadata, ModelOutput
from numpy.typing import NDArray

from ...base import electric
from ...base.arrays import Array, Integers
from ...base.checks import FEATURE_NUMBERS, MEMBERS, at_least, at_most, expect, one_of
from ...errors import QuorumError, progress, warn
from ...neighbours import NeighborList, Neighbours
from ...structures.molecules import whole_molecules
from ..metatomic import CHARGES_KEY
from ..potential import check_cell
from ..systems import SystemBatch
from . import L_MAX
from . import property_data as data
from .dipole_branches import find_reference_quanta, on_one_branch
from .properties import MEMBERS_KEY, PropertyFit, solve
from .property_data import named
from .tensor_model import N_RADIAL, Density, Part, TensorModel

_RANKS = {"vector": 1, "tensor": 2, electric.DIPOLE: 1, electric.POLARISABILITY: 2}
_UNITS = {electric.DIPOLE: "e*angstrom", electric.POLARISABILITY: "angstrom^3"}  # for metatomic
_MOST_CHANNELS, _MOST_PRODUCTS = 16, 1100  # the second limits centres × channels²
_SAMPLE = 100  # structures that give the principal components and the shortest distance
_SYMMETRIC = 0.02  # antisymmetric part, over the off-diagonal one, that is taken for noise


def fit_tensor(
    frames: Sequence[Atoms],
    name: str,
    kind: str,
    *,
    unit: str = "",
    formal_charges: Mapping[str, float] | None = None,
    centres: Sequence[str] | None = None,
    cutoff_A: float = 5.0,
    n_members: int = 32,
    seed: int = 0,
) -> PropertyFit:
    """Fit a vector or a tensor of rank 2, of whole structures or of atoms.

    Args:
        frames: structures with the property. It is in ``info[name]`` if it is a sum over the
            structure, or in ``arrays[name]`` for each atom. A tensor has 9 numbers, row by row, or
            6 in the order xx yy zz yz xz xy.
        kind: "vector", "tensor", "dipole" or "polarisability".
        unit: unit of the labels, which ``info[f"{name}_unit"]`` may state too. Dipoles are
            converted to e Å and polarisabilities to Å³, which are also the defaults.
        formal_charges: whole charges in e by element, whose dipole Σ q r the model adds. The dipole
            of a periodic structure needs them, unless it is a molecule in a box; its labels may
            then be on any branch.
        centres: the elements whose atoms carry the property, such as ["O"] for the dipoles of water
            molecules; by default all whose labels are not 0. Labels of other atoms are ignored.

    Returns:
        The model, and the errors (n, 3 or 9) of labels that are left out in turn. Errors and sizes
        of structures are divided by the root of their number of atoms.

    Raises:
        QuorumError: labels that are missing or of another shape, too few of them, units in
            conflict, or dipoles whose branches cannot be told.
    """
    one_of("--as", kind, _RANKS)
    at_least("members", n_members, 2)
    at_most("members", n_members, MEMBERS)
    expect(0 < cutoff_A <= 20, "--cutoff", cutoff_A, "a length of up to 20 Å")
    expect(len(frames), name, len(frames), "at least one structure")
    for index, atoms in enumerate(frames):
        check_cell(atoms, f"structure {index}")
    rank, types = _RANKS[kind], sorted({int(z) for atoms in frames for z in atoms.numbers})
    per_atom = name not in frames[0].info and np.ndim(named(frames[0], name)) == 2
    per_atom = per_atom and len(named(frames[0], name)) == len(frames[0])
    if per_atom and not centres:
        centres = _labelled_elements(frames, name)
    species = _centres(centres, types)
    carriers = [_symbols[types[s]] for s in species]
    chosen = [np.isin(atoms.numbers, np.take(types, species)) for atoms in frames]
    labels = [
        _labels(atoms, name, index, rank, rows if per_atom else None)
        for index, (atoms, rows) in enumerate(zip(frames, chosen, strict=True))
    ]
    y = np.concatenate(labels)
    if len(y) < 2 * n_members:
        fewer = f", or --members {len(y) // 2}" if len(y) >= 4 else ""
        raise QuorumError(
            f"{name}: {len(y)} labels are too few, expected two for each of {n_members} members; "
            f"give more{fewer}"
        )
    if kind in _UNITS:
        factors, unit = data.electric_factors(frames, name, kind, unit, per_atom)
        y = y * np.repeat(factors, [len(rows) for rows in labels])[:, None]
    else:
        unit = data.common_unit(frames, name, unit)
    charges_e = _charges(formal_charges, frames, types, kind, per_atom)

    density = _mixed_density(frames, types, cutoff_A, len(species))
    parts = [Part(rank, order, density.shift.shape[1]) for order in _orders(y, rank)]
    if y.size * len(species) * max(len(part.kept) for part in parts) > FEATURE_NUMBERS:
        raise QuorumError(f"{name}: {len(y)} labels need more than 2 GB; give fewer structures")
    features = _features(density, parts, frames, species, per_atom)
    divisor = np.sqrt([[1 if per_atom else len(atoms)] for atoms in frames])
    divisor = np.repeat(divisor, [len(rows) for rows in labels], axis=0)
    size = _variation(y / divisor, parts, features, divisor)
    if kind == electric.DIPOLE and not per_atom and formal_charges is not None:
        y, typical = _local_dipoles(frames, y, charges_e, parts[0], features[0], name)
    else:
        typical = _typical(frames, y, kind, carriers if per_atom else ())
    if not y.any():
        raise QuorumError(f"{name}: is zero in all structures; there is nothing to fit")
    rng = np.random.default_rng(seed)
    errors = sum(
        _fit_part(part, x / divisor[..., None, None], y / divisor, carriers, n_members, rng)
        for part, x in zip(parts, features, strict=True)
    )

    outputs = f"mtt::{name}", f"mtt::aux::{name}_ensemble"
    sample_kind = "atom" if per_atom else "system"
    declared = _UNITS.get(kind) or data.declarable(name, unit)
    capabilities = ModelCapabilities(
        outputs={output: ModelOutput(unit=declared, sample_kind=sample_kind) for output in outputs},
        atomic_types=types,
        interaction_range=cutoff_A,
        length_unit="angstrom",
        supported_devices=["cuda", "cpu"],
        dtype="float64",
    )
    extra = {MEMBERS_KEY: str(n_members)}
    if charges_e.any():
        extra[CHARGES_KEY] = json.dumps({_symbols[z]: charges_e[z] for z in types})
    module = TensorModel(density, parts, species, charges_e[types].tolist()).eval()
    model = AtomisticModel(module, ModelMetadata(name=name, extra=extra), capabilities)
    text = f"{name}: in {unit or 'the unit of the file'}; {typical}"
    return PropertyFit(model, np.asarray(errors), size, text)


# --- Labels ---------------------------------------------------------------------------------------


def _centres(centres: Sequence[str] | None, types: list[int]) -> list[int]:
    """Places in `types` of the elements that carry the property."""
    symbols = [_symbols[z] for z in types]
    for symbol in centres or ():
        one_of("--centres", symbol, symbols)
    return [k for k, symbol in enumerate(symbols) if not centres or symbol in centres]


def _labelled_elements(frames: Sequence[Atoms], name: str) -> list[str]:
    """Elements with a label that is not 0. DeePMD-kit and NEP write 0 for atoms that have none."""
    numbers: set[int] = set()
    for atoms in frames:
        if np.ndim(values := named(atoms, name)) == 2 and len(values) == len(atoms):
            numbers.update(atoms.numbers[np.not_equal(values, 0).any(axis=1)].tolist())
    return [_symbols[z] for z in numbers]


def _typical(frames: Sequence[Atoms], y: Array, kind: str, carriers: Sequence[str]) -> str:
    """A text on the size of labels y, which are of atoms if these `carriers` have them."""
    if kind not in _UNITS:
        return f"a label has the size {data.rms(y):.3g} (rms)"
    atom = f"an atom of {', '.join(carriers)}"
    if kind == electric.DIPOLE:
        if not carriers:
            return data.dipole_size(frames, y, has_ions=False)
        return f"the dipole at {atom} is {data.rms(y) / electric.DEBYE_E_A:.3g} debye (rms)"
    if not carriers:
        return data.polarisability_size(frames, y)
    return f"the mean polarisability at {atom} is {y[:, ::4].mean():.3g} Å³"


def _labels(
    atoms: Atoms, name: str, index: int, rank: int, rows: NDArray[np.bool_] | None
) -> Array:
    """Labels (1, 3 or 9) of a structure, or those of the atoms that the mask `rows` chooses."""
    if (given := named(atoms, name)) is None:
        known = {**getattr(atoms.calc, "results", {}), **atoms.arrays, **atoms.info}
        others = ", ".join(key for key in known if key not in ("numbers", "positions"))
        raise QuorumError(f"structure {index}: has no {name}, but {others or 'nothing else'}")
    try:
        values = np.array(given, dtype=float).reshape(1 if rows is None else len(atoms), -1)
    except (TypeError, ValueError):
        raise QuorumError(f"structure {index}: {name} is not an array of numbers") from None
    values = values if rows is None else values[rows]
    if values.shape[1] not in ((3,) if rank == 1 else (6, 9)):
        expected = "3 for a vector" if rank == 1 else "6 or 9 for a tensor"
        raise QuorumError(
            f"structure {index}: {name} has {values.shape[1]} numbers, expected {expected}"
        )
    if not np.isfinite(values).all():
        advice = "" if rows is None else "; if only some elements have it, name them with --centres"
        raise QuorumError(f"structure {index}: {name} is not finite{advice}")
    if values.shape[1] != 6:
        return values
    tensors, (row, column) = np.empty((len(values), 3, 3)), electric.VOIGT
    tensors[:, row, column] = tensors[:, column, row] = values
    return tensors.reshape(-1, 9)


def _orders(y: Array, rank: int) -> list[int]:
    """The orders λ that the labels have."""
    if rank == 1:
        return [1]
    tensors = y.reshape(-1, 3, 3)
    antisymmetric = (tensors - tensors.swapaxes(1, 2)) / 2
    off_diagonal = tensors[:, ~np.eye(3, dtype=bool)]
    is_symmetric = np.abs(antisymmetric).sum() <= _SYMMETRIC * np.abs(off_diagonal).sum()
    return [0, 2] if is_symmetric else [0, 1, 2]


def _charges(
    stated: Mapping[str, float] | None,
    frames: Sequence[Atoms],
    types: list[int],
    kind: str,
    per_atom: bool,
) -> Array:
    """Formal charges in e, by atomic number."""
    charges_e, symbols = np.zeros(len(_symbols)), [_symbols[z] for z in types]
    if stated is None:
        if kind == electric.DIPOLE and not per_atom and any(atoms.pbc.any() for atoms in frames):
            if not all(map(data.is_molecule, frames)):
                raise QuorumError(
                    "--formal-charges: the dipole of a periodic structure needs them; give one for "
                    f"each of {', '.join(symbols)}, such as O=-2,H=1 for water, or 0 for each if "
                    "the labels are sums of local dipoles"
                )
            warn(
                "the cells have vacuum on all sides: their dipoles are taken as those of molecules"
            )
        return charges_e
    expect(kind == electric.DIPOLE, "--as", kind, "dipole, or no --formal-charges")
    expect({*symbols} <= {*stated}, "--formal-charges", [*stated], f"all of {', '.join(symbols)}")
    charges_e[types] = [stated[symbol] for symbol in symbols]
    is_whole = np.isfinite(charges_e).all() and (charges_e == np.rint(charges_e)).all()
    expect(is_whole, "--formal-charges", dict(stated), "whole numbers: the fit learns the rest")
    for index, atoms in enumerate(frames):
        if atoms.pbc.any() and (total := charges_e[atoms.numbers].sum()):
            raise QuorumError(
                f"structure {index}: its formal charges add up to {total:g}, expected 0 in a "
                "periodic cell; correct --formal-charges, or remove it"
            )
    return charges_e


def _local_dipoles(
    frames: Sequence[Atoms], dipoles: Array, charges_e: Array, part: Part, x: Array, name: str
) -> tuple[Array, str]:
    """Dipoles (n, 3) less those of the formal charges, all on one branch; a text on their size."""
    of_charges, has_ions = [], False
    for atoms in frames:
        positions = whole_molecules(atoms, charges := charges_e[atoms.numbers])
        of_charges.append(charges @ (atoms.positions if positions is None else positions))
        has_ions |= positions is None
    few = np.einsum(
        "ma,nmp->nap", part.basis.numpy(), x[..., : part.n_linear].reshape(len(x), 3, -1)
    )
    reference = find_reference_quanta(frames, charges_e) if has_ions else None
    local, n_moved = on_one_branch(frames, dipoles, np.array(of_charges), few, name, reference)
    if n_moved:
        warn(f"{name}: {n_moved} of {len(frames)} dipoles were on another branch, and were moved")
    return local, data.dipole_size(frames, local if has_ions else local + of_charges, has_ions)


# --- Features -------------------------------------------------------------------------------------


def _densities(
    density: Density, frames: Sequence[Atoms]
) -> Iterator[tuple[torch.Tensor, Integers]]:
    """Densities (N, 16, Q) and elements (N,) of each structure."""
    neighbours = Neighbours([(density.cutoff_A, True)])
    options = [density.request], neighbours, torch.float64, torch.device("cpu"), False
    for atoms in frames:
        with torch.no_grad():
            c, species = density(SystemBatch([atoms], *options).systems[0])
        yield c, species.numpy()


def _mixed_density(
    frames: Sequence[Atoms], types: list[int], cutoff_A: float, n_centres: int
) -> Density:
    """A density whose channels are the principal components of some structures, of size 1."""
    places = {*np.linspace(0, len(frames) - 1, _SAMPLE).astype(int).tolist()}
    places |= {next(k for k, atoms in enumerate(frames) if z in atoms.numbers) for z in types}
    sample = [frames[k] for k in sorted(places)]
    finder = NeighborList(cutoff=cutoff_A, full_list=False, n_threads=1)
    distances_A = [finder.compute(x.positions, x.cell.array, x.pbc, "d")[0].copy() for x in sample]
    shortest_A = np.concatenate(distances_A).min(initial=cutoff_A)
    expect(shortest_A < cutoff_A, "--cutoff", cutoff_A, "one that some neighbours are within")
    density = Density(types, cutoff_A, shortest_A)
    size = len(types) * N_RADIAL
    order_of = np.sqrt(np.arange((L_MAX + 1) ** 2)).astype(int)
    counts, sums = np.zeros(len(types)), np.zeros((len(types), size))
    squares = np.zeros((len(types), len(order_of), size, size))
    for c, species in _densities(density, sample):
        for s in np.unique(species):
            own = c.numpy()[species == s].swapaxes(0, 1)
            counts[s], sums[s] = counts[s] + own.shape[1], sums[s] + own[0].sum(axis=0)
            squares[s] += own.swapaxes(1, 2) @ own
    means, squares = sums / counts[:, None], squares / counts[:, None, None, None]
    squares[:, 0] -= means[:, :, None] * means[:, None]
    by_order = np.stack([squares[:, order_of == n].mean(axis=1) for n in range(L_MAX + 1)], axis=1)
    n_channels = min(size, _MOST_CHANNELS, math.isqrt(_MOST_PRODUCTS // n_centres))
    vectors = np.linalg.eigh(by_order)[1][..., -n_channels:]
    mixing = vectors[:, order_of] / np.sqrt(np.einsum("slqq->sl", by_order).mean() + 1e-300)
    density.mixing = torch.as_tensor(mixing.copy())
    density.shift = torch.as_tensor(-np.einsum("sn,snq->sq", means, mixing[:, 0]))
    return density


def _features(
    density: Density, parts: list[Part], frames: Sequence[Atoms], centres: list[int], per_atom: bool
) -> list[Array]:
    """Features (labels, 2λ + 1, centres, P) of each part."""
    rows: list[list[Array]] = [[] for _ in parts]
    with progress(len(frames), "features", "structures") as bar:
        for index, (c, species) in enumerate(_densities(density, frames)):
            if not torch.isfinite(c).all():
                raise QuorumError(f"structure {index}: has two atoms in one place; remove it")
            for part, found in zip(parts, rows, strict=True):
                if per_atom:
                    chosen = np.isin(species, centres)
                    x = part.features(c[chosen, None]).numpy()
                    is_own = species[chosen, None] == centres
                    found.append(x[:, :, None] * is_own[:, None, :, None])
                else:
                    sums = [part.features(c[None, species == s]).numpy() for s in centres]
                    found.append(np.stack(sums, axis=2))
            bar.update(1)
    return [np.concatenate(found) for found in rows]


def _variation(y: Array, parts: list[Part], features: list[Array], divisor: Array) -> Array:
    """Root mean square (3 or 9,) of labels, less a constant for each element."""
    if parts[0].order == 0:
        counts, unity = features[0][:, 0, :, -1] / divisor, parts[0].basis.numpy()
        y = y - counts @ np.linalg.lstsq(counts, y @ unity.T, rcond=None)[0] @ unity
    return np.asarray(np.sqrt((y**2).mean(axis=0)))


def _fit_part(
    part: Part, x: Array, y: Array, centres: list[str], n_members: int, rng: np.random.Generator
) -> Array:
    """Set the weights of a part. Returns its share (n, 3 or 9) of the leave-one-out errors."""
    basis, (n_centres, size) = part.basis.numpy(), x.shape[2:]
    x, targets = x.reshape(-1, n_centres, size), (y @ basis.T).reshape(-1, 1)
    n_products = size - (part.order == 0)  # the ridge spares the constants
    products, counts = (a.reshape(len(x), -1) for a in np.split(x, [n_products], axis=2))
    weights = np.zeros((n_centres * size, 1 + n_members))
    errors = targets
    if np.abs(targets).max() > 1e-12 * np.abs(y).max():
        mean, deviation, spread, errors = solve(
            products, counts, centres, targets, n_members, rng, False
        )
        weights[:, :1] = mean
        if spread.size:
            weights[:, 1:] = deviation * spread
    blocks = np.split(weights, [n_centres * n_products])
    part.weight = torch.as_tensor(
        np.concatenate(
            [a.reshape(n_centres, len(a) // n_centres, 1 + n_members) for a in blocks], 1
        )
    )
    return np.asarray(errors.reshape(len(y), -1) @ basis)
