"""Other properties from the features of a fitted potential: densities of states, charges, volumes.

A potential of `quorum fit` describes the neighbours of an atom by invariants p_i of their density.
A property of atoms, or one that is a sum over atoms, is linear in them:

    Y = Σ_i p_i W + Σ_i w[Z_i]

with W and w by least squares. The members are samples of the weights that the data allow,

    W_k = W + α A^{−½} N_k Σ^{½},   A = XᵀX + λ,

where X are the features of the data, N_k normal random numbers and Σ the covariance of the errors
on structures left out one by one. λ makes these errors smallest, and α gives the members their
spread.

A property of pairs, such as an exchange coupling, depends on their distance, their elements and the
leading combinations c of the invariants of both atoms:

    J_ij = Σ_n cos(nπ r_ij/r_max) (v_n[Z_i, Z_j] + w_n·(c_i + c_j))
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Dict, List, Optional, Tuple

import numpy as np
import numpy.typing as npt
import torch
from ase import Atoms
from ase.data import chemical_symbols as symbols
from ase.data import covalent_radii
from metatensor.torch import Labels, TensorBlock, TensorMap
from metatomic.torch import (
    AtomisticModel,
    ModelCapabilities,
    ModelMetadata,
    ModelOutput,
    NeighborListOptions,
    System,
)

from ...base.arrays import Array
from ...base.checks import MEMBERS, at_most, expect
from ...base.model_notes import carried
from ...errors import QuorumError, warn
from ...neighbours import Neighbours
from ..compiled import parameters_of, sizes_of
from ..load import find_model
from ..metatomic import ALPHA_KEY, MetatomicPotential
from ..systems import SystemBatch
from . import REPULSION_OUTER, DensityNet, DensityPotential
from ._charged import export_with_charges
from .property_data import common_unit, declarable, named
from .whole_member import whole_member

# in the metadata: the numbers that a property runs over, and how many members it has
AXIS_KEY, MEMBERS_KEY = "quorum:axis", "quorum:members"
_SMALL = 1e-3  # part of the largest variance of errors below which combinations are left out
_LEVERAGE_MAX = 1 - 1e-6  # leverage above which the other structures cannot predict a structure
_RADIAL, _COMBINED = 12, 32  # functions of the distance of pairs, and combinations of invariants
_RIDGES = 10.0 ** np.arange(-12, 1)  # λ relative to the largest eigenvalue of XᵀX


class PropertyModel(torch.nn.Module):
    """Linear heads on a potential's invariants, as a metatomic module.

    Outputs ``mtt::NAME`` (M values) and ``mtt::aux::NAME_ensemble`` (K × M), as metatrain has them.

    Args:
        potential: potential whose invariants are used
        weight: (P, M) weights of the mean, for invariants and elements
        deviation: (P, K · R) deviations of the members' weights, in R combinations of the values
        combinations: (R, M) these combinations
    """

    def __init__(
        self,
        potential: DensityPotential,
        weight: torch.Tensor,
        deviation: torch.Tensor,
        combinations: torch.Tensor,
    ):
        super().__init__()
        self.potential = potential
        self.register_buffer("weight", weight)
        self.register_buffer("deviation", deviation)
        self.register_buffer("combinations", combinations)

    def features(
        self, systems: List[System], selected_atoms: Optional[Labels], sample_kind: str
    ) -> Tuple[torch.Tensor, Labels]:
        """Features (rows, P) of atoms or systems, and their labels."""
        invariants, _, species, owner, atom = self.potential.describe(systems, selected_atoms)
        kind = torch.nn.functional.one_hot(species, self.potential.mean_shift.shape[0])
        x = torch.cat([invariants, kind.to(invariants.dtype)], dim=1)
        if sample_kind == "atom":
            rows = torch.stack([owner, atom], dim=1).to(torch.int32)
            return x, Labels(["system", "atom"], rows)
        x = x.new_zeros([len(systems), x.shape[1]]).index_add(0, owner, x)
        number = torch.arange(len(systems), dtype=torch.int32, device=x.device)
        return x, Labels(["system"], number.reshape(-1, 1))

    def forward(
        self,
        systems: List[System],
        outputs: Dict[str, ModelOutput],
        selected_atoms: Optional[Labels],
    ) -> Dict[str, TensorMap]:
        """Named outputs of the systems, as metatomic requests them."""
        results: Dict[str, TensorMap] = {}
        n_values = self.weight.shape[1]
        n_combined = self.combinations.shape[0]
        n_members = self.deviation.shape[1] // n_combined
        for name, output in outputs.items():
            x, samples = self.features(systems, selected_atoms, output.sample_kind)
            table = torch.matmul(x, self.weight)
            value = torch.arange(n_values, dtype=torch.int32, device=x.device)
            columns = Labels(["value"], value.reshape(-1, 1))
            if name.endswith("_ensemble"):
                apart = torch.matmul(x, self.deviation).reshape(-1, n_members, n_combined)
                every = table.unsqueeze(1) + torch.matmul(apart, self.combinations)
                table = every.reshape(-1, n_members * n_values)
                member = torch.arange(n_members, dtype=torch.int32, device=x.device)
                both = [member.repeat_interleave(n_values), value.repeat(n_members)]
                columns = Labels(["ensemble_member", "value"], torch.stack(both, dim=1))
            block = TensorBlock(table, samples, torch.jit.annotate(List[Labels], []), columns)
            keys = Labels(["_"], torch.zeros((1, 1), dtype=torch.int32, device=x.device))
            results[name] = TensorMap(keys, [block])
        return results


class PairModel(PropertyModel):
    """Linear heads for a property of pairs of atoms, with outputs of ``atom_pair`` samples.

    Args:
        longest_A: distance of the farthest pairs
        centre, projection: (S, F) and (F, Q) arrays that make the combinations c of the invariants
        kinds: (S, S) number of each pair of elements; −1 for those without the property
        others: arguments of `PropertyModel`
    """

    def __init__(
        self,
        longest_A: float,
        centre: torch.Tensor,
        projection: torch.Tensor,
        kinds: torch.Tensor,
        *others: Any,
    ):
        super().__init__(*others)
        self.longest_A = longest_A
        self.pair_request = NeighborListOptions(longest_A + 0.01, full_list=True, strict=True)
        self.n_kinds = int(kinds.max()) + 1
        waves = math.pi * torch.arange(_RADIAL, dtype=torch.float64).reshape(1, -1, 1)
        buffers = {"waves": waves, "kinds": kinds, "centre": centre, "projection": projection}
        for name, tensor in buffers.items():
            self.register_buffer(name, tensor)

    def requested_neighbor_lists(self) -> List[NeighborListOptions]:
        """The neighbour list of the pairs; the potential asks for its own."""
        return [self.pair_request]

    def features(
        self, systems: List[System], selected_atoms: Optional[Labels], sample_kind: str
    ) -> Tuple[torch.Tensor, Labels]:
        """Features (rows, P) of pairs, and their labels."""
        invariants, _, species, _, _ = self.potential.describe(systems, None)
        c = torch.matmul(invariants - self.centre[species], self.projection)
        rows: List[torch.Tensor] = []
        samples: List[torch.Tensor] = []
        first = 0
        for number, system in enumerate(systems):
            block = system.get_neighbor_list(self.pair_request)
            pairs = block.samples.values.to(torch.int64)
            kinds = self.kinds[species[pairs[:, 0] + first], species[pairs[:, 1] + first]]
            known = torch.nonzero(kinds >= 0).flatten()
            pairs, kinds = pairs[known], kinds[known]
            i, j = pairs[:, 0] + first, pairs[:, 1] + first
            r = block.values[known]
            d = torch.sqrt((r * r).sum(dim=1, keepdim=True))
            radial = torch.cos(self.waves * d / self.longest_A)  # (pairs, n, 1)
            kind = torch.nn.functional.one_hot(kinds, self.n_kinds)
            parts = [(c[i] + c[j]).unsqueeze(1), kind.to(c.dtype).unsqueeze(1)]
            rows.append(torch.cat([(radial * part).flatten(1) for part in parts], dim=1))
            samples.append(torch.nn.functional.pad(pairs, [1, 0], value=float(number)))
            first += len(system)
        names = ["system", "first_atom", "second_atom"]
        names += ["cell_shift_a", "cell_shift_b", "cell_shift_c"]
        return torch.cat(rows), Labels(names, torch.cat(samples).to(torch.int32))


def potential_of(path: str | Path) -> tuple[DensityPotential, list[int]]:
    """Read the module, in double precision, and the elements of a file of `quorum fit`; raises
    `QuorumError` for any other file."""
    model = MetatomicPotential(find_model(path))
    p = parameters_of(model)
    if p is None:
        raise QuorumError(f"{path}: expected a file of quorum fit")
    sizes = sizes_of(p)
    s, n, a, q, t, h, g = (sizes[letter] for letter in "snaqthg")
    net = DensityNet(s, n, a, q, t, (h, g)).double()
    with torch.no_grad():
        for name, tensor in net.named_parameters():
            tensor.copy_(torch.as_tensor(p[f"net.{name}"]))
    heads = ("mean_weight", "mean_shift", "deviation_weight", "deviation_shift")
    weight, shift, weights, shifts = (torch.as_tensor(p[name]) for name in heads)
    types = [int(z) for z in p["numbers"]]
    known = types, p["reference_eV"].tolist(), float(p["cutoff_A"])
    ends_A = np.diag(p["pair_outer"].reshape(s, s))
    reach = np.where(ends_A < known[2], ends_A / (2 * covalent_radii[types]), REPULSION_OUTER)
    reach = reach.round(5).tolist()
    module = DensityPotential(
        net.requires_grad_(False), *known, weight, shift, weights, shifts, reach
    )
    return module.double(), types


SCALE_KEY = "quorum:member_scale"  # in the metadata of a single member, unless it is 1
# Calibration by energies widens the forces too, and most where the data end: beyond this factor a
# member may have holes there.
_WIDENED, _SAFE_SCALE, _LEAST_SCALE = 1.5, 0.2, 0.1


def single_member(path: str | Path, member: int, scale: float | None = None) -> AtomisticModel:
    """One member of a file of `quorum fit`, as a potential that moves atoms by itself.

    Args:
        scale: factor on its deviation from the mean, which `quorum transport` undoes. Below 1, the
            core repulsion reaches out to the shortest distances of the data. By default it is 1,
            with a warning if calibration has widened members of all weights by α > 1.5.

    Raises:
        QuorumError: any other file, no such member, a scale outside 0.1 to 1.
    """
    expect(scale is None or _LEAST_SCALE <= scale <= 1, "--scale", scale, f"{_LEAST_SCALE} to 1")
    model, types = potential_of(path)
    if not 0 <= member < model.n_members:
        raise QuorumError(f"{path}: has the members 0 to {model.n_members - 1}, but no {member}")
    file, net = MetatomicPotential(find_model(path)), model.net
    is_whole = "remainder_weights" in (parameters := parameters_of(file) or {})
    alpha = float(file.metadata.extra.get(ALPHA_KEY, 1.0))
    if scale is None:
        scale = 1.0
        if is_whole and alpha > _WIDENED:
            warn(
                f"{path}: calibration has widened the members by α = {alpha:.3g}, and above "
                f"{_WIDENED} a run of one may be unstable; if it is, give --scale {_SAFE_SCALE}, "
                "which only `quorum transport` undoes"
            )
    weight = model.mean_weight + scale * model.deviation_weight[:, member]
    shift = model.mean_shift + scale * model.deviation_shift[:, member]
    if is_whole:
        widening = alpha * scale if alpha * scale > _WIDENED else 1.0
        net, weight, shift = whole_member(parameters, member, scale, widening)
    alone = weight, shift, torch.zeros(len(weight), 1), torch.zeros(len(shift), 1)
    known, reach = (types, model.reference_eV, model.cutoff_A), model.reach
    if scale < 1 and (seen := file.data_range) is not None:  # the repulsion begins where data end
        reach = [seen.elements[z].distance_A / (2 * covalent_radii[z]) for z in types]
        reach = np.maximum(reach, model.reach or REPULSION_OUTER).tolist()
    potential = DensityPotential(net, *known, *alone, reach=reach)
    metadata = ModelMetadata(name=f"member {member} of {Path(path).name}")
    metadata.extra = {SCALE_KEY: f"{scale:g}"} if scale < 1 else {}
    metadata.extra |= carried(file.metadata.extra)
    return export_with_charges(potential, types, metadata, "float32", file.charges_e)


@dataclass
class PropertyFit:
    """A fitted property."""

    model: AtomisticModel
    errors: Array  # (n, M) errors of structures (per atom) or atoms, each left out in turn
    size: Array  # (M,) standard deviation of the data
    labels: str = ""  # a sentence on the unit of the labels, and on their size


def fit_property(
    potential: str | Path,
    frames: Sequence[Atoms],
    name: str,
    *,
    n_members: int = 32,
    seed: int = 0,
    axis: str | None = None,
) -> PropertyFit:
    """Fit a property to the features of a potential.

    Args:
        potential: file of `quorum fit`.
        frames: structures with the property. For whole structures it is in ``info[name]``, as (M,)
            numbers that grow with the size; for atoms in ``arrays[name]`` (N, M). For pairs it is
            in ``info[name]`` (P, M), and ``info[f"{name}_pairs"]`` (P, 5) has the atoms i and j,
            from 0, and the cell of j.
        axis: key in ``info`` of the grid of the M numbers, such as the energies of a density of
            states. It must be the same in all frames.

    Raises:
        QuorumError: not a file of `quorum fit`, a property that is missing or changes its shape,
            fewer than two frames for each member.
    """
    if n_members < 2:
        raise QuorumError(f"members: got {n_members}, expected 2 or more")
    at_most("members", n_members, MEMBERS)
    module, known = potential_of(potential)
    types = sorted({int(z) for atoms in frames for z in atoms.numbers})
    unknown = [symbols[z] for z in types if z not in known]
    if unknown:
        raise QuorumError(f"{potential}: does not know {', '.join(unknown)}")
    of_pairs, n_first = f"{name}_pairs" in frames[0].info, module.net.n_features
    counted, unit = [symbols[z] for z in known], common_unit(frames, name)
    if of_pairs:
        kind, n_first = "atom_pair", _RADIAL * _COMBINED
        reach = max(_longest(atoms, name) for atoms in frames)
        centre, projection, kinds = _combinations(module, frames, name)
        make = partial(PairModel, reach, centre, projection, kinds, module)
        pairs = np.argwhere(np.triu(kinds.numpy() >= 0))
        counted = [f"{counted[a]}–{counted[b]}" for a, b in pairs] * _RADIAL
    else:
        per_atom = np.shape(named(frames[0], name))[:1] == (len(frames[0]),)
        kind = "atom" if per_atom and name not in frames[0].info else "system"
        make = partial(PropertyModel, module)
    nothing = torch.zeros(1, 1, dtype=torch.float64)
    labelled = _features(make(nothing, nothing, nothing), frames, kind)
    values = [_of_frame(atoms, name, k, kind) for k, atoms in enumerate(frames)]
    if len({value.shape[1:] for value in values}) > 1:
        raise QuorumError(f"{name}: has more numbers in some structures than in others")
    if len(frames) < 2 * n_members and not of_pairs:
        raise QuorumError(f"{name}: {len(frames)} structures are too few for {n_members} members")
    axes = [np.asarray(atoms.info.get(axis), dtype=float) for atoms in frames] if axis else []
    if axes and any(grid.shape != values[0].shape[1:] or (grid != axes[0]).any() for grid in axes):
        raise QuorumError(f"{axis}: expected the same {values[0].shape[1]} numbers in all frames")

    features = [x for x, _ in labelled]
    if of_pairs:
        for k, atoms in enumerate(frames):
            features[k], chosen = _of_pairs(*labelled[k], atoms, name)
            values[k] = values[k][chosen]
    x, y = np.concatenate(features), np.concatenate(values)
    if kind == "system":
        n_atoms = np.array([[len(atoms)] for atoms in frames])
        x, y = x / n_atoms, y / n_atoms
    rng = np.random.default_rng(seed)
    *heads, errors = solve(x[:, :n_first], x[:, n_first:], counted, y, n_members, rng)
    names = f"mtt::{name}", f"mtt::aux::{name}_ensemble"
    declared = declarable(name, unit)
    capabilities = ModelCapabilities(
        outputs={output: ModelOutput(unit=declared, sample_kind=kind) for output in names},
        atomic_types=types,
        interaction_range=module.cutoff_A + (reach if of_pairs else 0.0),
        length_unit="angstrom",
        supported_devices=["cuda", "cpu"],
        dtype="float64",
    )
    extra = {MEMBERS_KEY: str(n_members)}
    if axes:
        extra[AXIS_KEY] = str(axes[0].tolist())
    fitted = make(*map(torch.as_tensor, heads)).eval()
    model = AtomisticModel(fitted, ModelMetadata(name=name, extra=extra), capabilities)
    spread = f"{math.sqrt(y.var(axis=0).mean()):.3g} {unit or 'in the unit of the file'}"
    each = ", per atom" if kind == "system" else ""
    return PropertyFit(model, errors, y.std(axis=0), f"{name}: varies by {spread} (rms{each})")


def _of_frame(atoms: Atoms, name: str, index: int, kind: str) -> Array:
    """The property in a frame: (1, M) for a structure, (N, M) for atoms, or (P, M) for pairs."""
    try:
        rows = {"atom": len(atoms), "system": 1}.get(kind) or len(atoms.info[f"{name}_pairs"])
        value = np.array(named(atoms, name), dtype=float).reshape(rows, -1)
    except (TypeError, ValueError, KeyError):
        value = np.array(np.nan)
    if not np.isfinite(value).all():
        raise QuorumError(f"structure {index}: {name} is not an array of finite numbers")
    return value


def _features(
    model: PropertyModel, frames: Sequence[Atoms], kind: str
) -> list[tuple[Array, npt.NDArray[np.int64]]]:
    """Features (rows, P) of every structure, and their labels."""
    requests = [model.potential.request]
    if isinstance(model, PairModel):
        requests.append(model.pair_request)
    neighbours = Neighbours([(request.cutoff, True) for request in requests])
    options = requests, neighbours, torch.float64, torch.device("cpu"), False
    with torch.no_grad():
        features = [
            model.features(SystemBatch([atoms], *options).systems, None, kind) for atoms in frames
        ]
    return [(x.numpy(), labels.values.numpy().astype(np.int64)) for x, labels in features]


# --- Pairs ----------------------------------------------------------------------------------------


def _longest(atoms: Atoms, name: str) -> float:
    """Distance in Å of the farthest pair that a property is given for."""
    i, j, *cells = np.array(atoms.info[f"{name}_pairs"], dtype=np.int64).reshape(-1, 5).T
    x = atoms.positions
    vectors = x[j] - x[i] + np.stack(cells, axis=1) @ atoms.cell.array
    return float(np.linalg.norm(vectors, axis=1).max())


def _combinations(
    module: DensityPotential, frames: Sequence[Atoms], name: str
) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor]:
    """Centre, projection and kinds for `PairModel`, from principal components."""
    nothing = torch.zeros(1, 1, dtype=torch.float64)
    features = _features(PropertyModel(module, nothing, nothing, nothing), frames, "atom")
    x = np.concatenate([rows for rows, _ in features])
    n = module.net.n_features
    invariants, species = x[:, :n], x[:, n:]
    centre = np.linalg.lstsq(species, invariants, rcond=None)[0]
    rest = invariants - species @ centre
    scale = np.maximum(rest.std(axis=0), 1e-9 * np.abs(invariants).max() + 1e-300)
    values, vectors = np.linalg.eigh(np.cov((rest / scale).T))
    leading = vectors[:, -_COMBINED:] / np.sqrt(np.maximum(values[-_COMBINED:], 1e-12))
    there = np.zeros((species.shape[1],) * 2, dtype=bool)
    start = 0
    for atoms in frames:
        own = species[start : start + len(atoms)].argmax(axis=1)
        i, j, *_ = np.reshape(atoms.info[f"{name}_pairs"], (-1, 5)).T
        there[own[i], own[j]] = there[own[j], own[i]] = True
        start += len(atoms)
    low, high = np.nonzero(np.triu(there))
    kinds = np.full(there.shape, -1)
    kinds[low, high] = kinds[high, low] = np.arange(len(low))
    projection = leading / scale[:, None]
    return torch.as_tensor(centre), torch.as_tensor(projection), torch.as_tensor(kinds)


def _of_pairs(
    x: Array, samples: npt.NDArray[np.int64], atoms: Atoms, name: str
) -> tuple[Array, list[int]]:
    """Features of the pairs that are given, each pair once, and their rows in the data."""
    place = {tuple(row): k for k, row in enumerate(samples[:, 1:].tolist())}
    chosen: dict[tuple[int, ...], int] = {}
    for k, (i, j, *cell) in enumerate(np.reshape(atoms.info[f"{name}_pairs"], (-1, 5)).tolist()):
        back = (j, i, *(-c for c in cell))
        chosen[min((i, j, *cell), back)] = k
    missing = [pair for pair in chosen if pair not in place]
    if missing:
        raise QuorumError(f"{name}_pairs: {missing[0]} is not a pair of atoms; expected i j a b c")
    return x[[place[pair] for pair in chosen]], list(chosen.values())


def solve(
    p: Array,
    counts: Array,
    counted: Sequence[str],
    y: Array,
    n_members: int,
    rng: np.random.Generator,
    standardise: bool = True,
) -> tuple[Array, Array, Array, Array]:
    """Fit values y to features (n, P) and elements (n, S). Returns weights (P + S, M), deviations
    of the members (P + S, K · R), their combinations (R, M), and leave-one-out errors (n, M).

    `counted` has the names of the elements.
    Unless the features are standardised, the ridge holds back the small ones most."""
    # the ridge λ acts on the weights of the invariants, not on those of the elements
    by_element = np.linalg.lstsq(counts, p, rcond=None)[0]
    rest = p - counts @ by_element
    scale = np.maximum(np.sqrt((rest**2).mean(axis=0)), 1e-9 * np.abs(p).max() + 1e-300)
    if not standardise:
        scale[:] = scale.max()
    rest /= scale
    values, vectors = np.linalg.eigh(rest.T @ rest)
    free, turned = np.linalg.eigh(counts.T @ counts)
    is_known = free > 1e-9 * free.max(initial=0.0)
    turned, free = turned[:, is_known], free[is_known]
    z = np.hstack([rest @ vectors, counts @ turned])
    values = np.maximum(values, 0.0)
    best, projected, z_squared = None, z.T @ y, z**2
    for ridge in _RIDGES * values[-1]:
        inverse = 1 / np.concatenate([values + ridge, free])
        weight = inverse[:, None] * projected
        leverage = z_squared @ inverse
        if leverage.max() < _LEVERAGE_MAX:
            errors = (y - z @ weight) / (1 - leverage)[:, None]
            size = float((errors**2).sum())
            if best is None or size < best[0]:
                best = size, inverse, weight, leverage, errors
    if best is None:
        alone = counted[np.abs(np.linalg.pinv(counts)[:, leverage.argmax()]).argmax()]
        raise QuorumError(
            f"property: only one label tells the share of {alone}; give more structures with it"
        )
    _, inverse, weight, leverage, errors = best
    # compare the members' spread for a row left out with its error; outliers count little
    narrow = leverage / (1 - leverage)
    share = 1 / (narrow + np.median(narrow))
    squares = (errors**2).sum(axis=1)
    alpha = math.sqrt(share @ squares / max(share @ narrow * squares.mean(), 1e-300))
    spread, columns = np.linalg.eigh(errors.T @ errors / len(errors))
    kept = spread > _SMALL * spread[-1]
    combinations = np.sqrt(spread[kept])[:, None] * columns[:, kept].T
    noise = rng.standard_normal((n_members, len(inverse), len(combinations)))
    noise -= noise.mean(axis=0)
    noise *= np.sqrt(n_members / (n_members - 1))
    deviation = alpha * np.sqrt(inverse)[:, None] * noise
    of_rest = vectors / scale[:, None]
    nothing = np.zeros((len(of_rest), turned.shape[1]))
    back = np.block([[of_rest, nothing], [-by_element @ of_rest, turned]])
    members = np.tensordot(back, deviation, axes=(1, 1))
    return back @ weight, members.reshape(len(back), -1), combinations, errors
