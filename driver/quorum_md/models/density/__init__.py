"""The built-in potential: density correlations, with members that are linear in its weights.

For a centre i of element Z_i and its neighbours j at r_ij = d u inside the cutoff r_c:

1. density by neighbour element, with a smooth Bessel basis and real spherical harmonics:
       D_i[lm, a n] = Σ_j ε[Z_j, a] R_n(d_ij) Y_lm(u_ij)
       R_n(d) = √(2/r_c) sin(n π d/r_c)/d · f(d/r_c),   f(x) = (1 − x²)³ for x < 1, else 0
   ε embeds elements into a few pseudo-elements: "alchemical" channels, Willatt, Musil, Ceriotti,
   Phys. Chem. Chem. Phys. 20, 29661 (2018), doi:10.1039/C8CP05921G; Lopanitsyna et al., Phys. Rev.
   Mater. 7, 045802 (2023), doi:10.1103/PhysRevMaterials.7.045802 (arXiv:2212.13254);
2. mixing of radial and species channels, one small matrix for every l, and a scale per centre
   element:
       c_i[lm, q] = γ[Z_i, l, q] Σ_an D_i[lm, a n] V_l[a n, q]   (+ β[Z_i, q] for l = 0)
   so that the product ε V is one radial function per (neighbour element, l, q), which can be
   tabulated;
3. invariants, the power spectrum of the mixed density with its first Q₂ channels:
       p_i = { c_i[00, q] } ∪ { Σ_m c_i[lm, q] c_i[lm, q′] :  q < Q, q′ < Q₂, each l }
4. a perceptron h¹ = silu(g[Z_i] ⊙ (W¹ p̂) + b¹[Z_i]), h² = silu(W² h¹ + b²), where p̂ = p
   standardised over the training data, which the stored W¹ and b¹ already contain;
5. heads E_i^k = E₀[Z_i] + e[Z_i] + w̄·h² + (δw^k·h² + δe^k[Z_i]), Σ_k δw^k = 0: shared features and
   linear heads, Kellner and Ceriotti, Mach. Learn.: Sci. Technol. 5, 035006 (2024),
   doi:10.1088/2632-2153/ad594a. The mean is evaluated on its own, so that it does not depend on
   the number of members;
6. a screened nuclear repulsion (Ziegler, Biersack, Littmark 1985) at short distance, half of it
   to each atom of a pair, switched off smoothly between two fractions of the sum of the covalent
   radii (`repulsion`), so that atoms never fall into each other where there are no data. A fit
   lets it end sooner if its data have closer atoms;
7. in the total energy of member k, a remainder r_k·∂V/∂θ with all weights θ (`posterior`). It
   takes one backward pass for all members, and is not resolved by atoms.

Units: eV, Å. Orders of the file's tensors: lm = l² + l + m; channel a n at a·n_radial + n − 1;
features are c[00, :], then for l = 0…3 the products at q·Q₂ + q′.
"""

from collections.abc import Sequence
from typing import Dict, List, Optional, Tuple

import torch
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

from ...units import COULOMB_EV_A
from ..built_in import REMAINDER_FORMAT, REMAINDERS, TUNED_REMAINDER_FORMAT
from ..weight_layout import distinct_features
from .remainder_gradient import weight_gradient

# --- Radial and angular basis ---------------------------------------------------------------------

L_MAX = 3  # the harmonics below are written out to this order
# screening length of Ziegler, Biersack and Littmark, "The Stopping and Range of Ions in Solids"
ZBL_LENGTH_A = 0.46850
# where the repulsion starts to be switched off and where it ends, in sums of covalent radii: just
# below the shortest distances of melts far above melting
REPULSION_INNER, REPULSION_OUTER = 0.4, 0.65


def radial_basis(d: torch.Tensor, cutoff_A: float, n_radial: int) -> torch.Tensor:
    """Radial functions (N, n_radial, M) of distances d (N, M) in Å, three times differentiable at
    the cutoff."""
    n = torch.arange(1, n_radial + 1, dtype=d.dtype, device=d.device).reshape(1, -1, 1)
    x = d / cutoff_A
    f = torch.clamp(1.0 - x * x, min=0.0)
    envelope = (2.0 / cutoff_A) ** 0.5 * f * f * f / d
    return torch.sin(n * (3.141592653589793 * x).unsqueeze(1)) * envelope.unsqueeze(1)


def spherical_harmonics(u: torch.Tensor) -> torch.Tensor:
    """Real harmonics of unit vectors u (N, M, 3), l = 0…3, with Σ_m Y_lm² = 2l + 1: (N, 16, M)."""
    x, y, z = torch.unbind(u, dim=2)
    xx, yy, zz = x * x, y * y, z * z
    five = 5.0 * zz - 1.0
    difference = xx - yy
    # √3, √15, …: normalisation of the harmonics
    return torch.stack(
        [
            torch.ones_like(x),
            1.7320508075688772 * y,
            1.7320508075688772 * z,
            1.7320508075688772 * x,
            3.872983346207417 * x * y,
            3.872983346207417 * y * z,
            1.118033988749895 * (3.0 * zz - 1.0),
            3.872983346207417 * x * z,
            1.9364916731037085 * difference,
            2.091650066335189 * y * (3.0 * xx - yy),
            10.246950765959598 * x * y * z,
            1.6201851746019651 * y * five,
            1.3228756555322954 * z * (five - 2.0),
            1.6201851746019651 * x * five,
            5.123475382979799 * z * difference,
            2.091650066335189 * x * (xx - 3.0 * yy),
        ],
        dim=1,
    )


def repulsion_tables(
    atomic_types: Sequence[int], cutoff_A: float, reach: Sequence[float] | None = None
) -> torch.Tensor:
    """Parameters of `repulsion` for every pair of elements (4, S, S).

    ``reach`` (S,) is where the repulsion of each element ends, in covalent radii; None for
    `REPULSION_OUTER`.
    """
    z = torch.tensor(list(atomic_types), dtype=torch.float64)
    radii = torch.tensor([float(covalent_radii[t]) for t in atomic_types], dtype=torch.float64)
    strength = COULOMB_EV_A * z[:, None] * z[None, :]
    length = ZBL_LENGTH_A / (z[:, None] ** 0.23 + z[None, :] ** 0.23)
    if reach is not None:
        radii = radii * torch.tensor(list(reach), dtype=torch.float64) / REPULSION_OUTER
    contact = radii[:, None] + radii[None, :]
    outer = torch.clamp(REPULSION_OUTER * contact, max=cutoff_A)
    inner = torch.minimum(REPULSION_INNER * contact, 0.6 * outer)
    return torch.stack([strength, length, inner, outer])


def repulsion(d: torch.Tensor, parameters: torch.Tensor) -> torch.Tensor:
    """Screened nuclear repulsion in eV of pairs at distance d (n,) in Å.

    parameters: (4, n) Z Z′ e² in eV Å, screening length, and the distances between which it is
        switched off, twice differentiably, in Å
    """
    strength, length, inner, outer = torch.unbind(parameters)
    x = d / length
    screening = (
        0.18175 * torch.exp(-3.19980 * x)
        + 0.50986 * torch.exp(-0.94229 * x)
        + 0.28022 * torch.exp(-0.40290 * x)
        + 0.02817 * torch.exp(-0.20162 * x)
    )
    t = torch.clamp((d - inner) / (outer - inner), min=0.0, max=1.0)
    switch = 1.0 - t * t * t * (10.0 - 15.0 * t + 6.0 * t * t)
    return strength / d * screening * switch


# --- The potential --------------------------------------------------------------------------------


def energy_map(
    table: torch.Tensor,
    system: torch.Tensor,
    atom: torch.Tensor,
    n_systems: int,
    per_atom: bool,
) -> TensorMap:
    """Convert energies (rows, members) to an output of metatomic. Rows are the atoms that
    ``system`` and ``atom`` (rows,) name, or the systems in their order."""
    device = table.device
    if per_atom:
        samples = Labels(["system", "atom"], torch.stack([system, atom], dim=1).to(torch.int32))
    else:
        rows = torch.arange(n_systems, dtype=torch.int32, device=device)
        samples = Labels(["system"], rows.reshape(-1, 1))
    member = torch.arange(table.shape[1], dtype=torch.int32, device=device)
    columns = Labels(["energy"], member.reshape(-1, 1))
    block = TensorBlock(table, samples, torch.jit.annotate(List[Labels], []), columns)
    keys = Labels(["_"], torch.zeros((1, 1), dtype=torch.int32, device=device))
    return TensorMap(keys, [block])


def needs_remainders(outputs: Dict[str, ModelOutput]) -> bool:
    """True if outputs ask for the members' energies of whole systems."""
    found = "quorum::remainders" in outputs
    for name in ["energy_ensemble", "energy_uncertainty"]:
        found = found or (name in outputs and outputs[name].sample_kind != "atom")
    return found


def remainder_output(is_offered: bool) -> dict[str, ModelOutput]:
    """The entry of a model's capabilities that offers its remainders; none unless it has some."""
    return {REMAINDERS: ModelOutput(unit="eV", sample_kind="system")} if is_offered else {}


def environments(
    vectors: torch.Tensor, row: torch.Tensor, n_rows: int, cutoff_A: float
) -> Tuple[torch.Tensor, torch.Tensor]:
    """Edges of each centre side by side: their index (n_rows, M) in ``vectors`` (E, 3), and the
    vectors (n_rows, M, 3). Padding has the index E and the length r_c, where the basis is 0.
    ``row`` (E,) is the centre of each edge."""
    n_edges = row.shape[0]
    order = torch.arange(n_edges, device=row.device)
    if n_edges > 1 and not bool((row[1:] >= row[:-1]).all()):
        row, order = torch.sort(row)
    counts = torch.bincount(row, minlength=n_rows)
    width = max(int(counts.max()) if n_rows > 0 else 0, 1)
    starts = torch.cumsum(counts, 0) - counts
    slot = torch.arange(n_edges, device=row.device) - starts[row]
    index = torch.full((n_rows * width,), n_edges, dtype=torch.int64, device=row.device)
    index[row * width + slot] = order
    padding = torch.zeros((1, 3), dtype=vectors.dtype, device=vectors.device)
    padding[0, 0] = cutoff_A
    padded = torch.cat([vectors, padding]).index_select(0, index)
    return index.reshape(n_rows, width), padded.reshape(n_rows, width, 3)


def _density(
    u: torch.Tensor, d: torch.Tensor, channels: torch.Tensor, cutoff_A: float, n_radial: int
) -> torch.Tensor:
    """`DensityNet.density`, from the weights (N, M, A) of the neighbours in its channels."""
    radial = radial_basis(d, cutoff_A, n_radial)
    radial = (channels.transpose(1, 2).unsqueeze(2) * radial.unsqueeze(1)).flatten(1, 2)
    return torch.bmm(spherical_harmonics(u), radial.transpose(1, 2)).transpose(0, 1)


class DensityNet(torch.nn.Module):
    """Network from the neighbours of each atom to its last hidden layer (steps 1 to 4 above).

    Args:
        n_species: number of elements S
        n_radial: radial functions per element and l
        n_alchemical: pseudo-elements A
        n_mixed: channels Q after mixing
        n_partners: channels Q₂ that a power spectrum is formed with
        n_hidden: widths of the two hidden layers
    """

    def __init__(
        self,
        n_species: int,
        n_radial: int = 8,
        n_alchemical: int = 4,
        n_mixed: int = 24,
        n_partners: int = 8,
        n_hidden: Tuple[int, int] = (64, 64),
    ):
        super().__init__()
        self.n_radial = n_radial
        self.n_mixed = n_mixed
        self.n_partners = n_partners
        n_in = n_alchemical * n_radial
        self.embedding = torch.nn.Parameter(torch.zeros(n_species, n_alchemical))
        self.mixing = torch.nn.Parameter(torch.zeros(L_MAX + 1, n_in, n_mixed))
        self.scale = torch.nn.Parameter(torch.ones(n_species, L_MAX + 1, n_mixed))
        self.shift = torch.nn.Parameter(torch.zeros(n_species, n_mixed))
        self.n_features = n_mixed + (L_MAX + 1) * n_mixed * n_partners
        self.weight_1 = torch.nn.Parameter(torch.zeros(self.n_features, n_hidden[0]))
        self.gate = torch.nn.Parameter(torch.ones(n_species, n_hidden[0]))
        self.bias_1 = torch.nn.Parameter(torch.zeros(n_species, n_hidden[0]))
        self.weight_2 = torch.nn.Parameter(torch.zeros(n_hidden[0], n_hidden[1]))
        self.bias_2 = torch.nn.Parameter(torch.zeros(n_hidden[1]))

    def density(
        self, u: torch.Tensor, d: torch.Tensor, neighbor: torch.Tensor, cutoff_A: float
    ) -> torch.Tensor:
        """Neighbour density (16, N, A·n) of N atoms with M neighbours each.

        The neighbours are given by unit vectors (N, M, 3), and distances in Å and elements (N, M).
        """
        return _density(u, d, self.embedding[neighbor], cutoff_A, self.n_radial)

    def features(self, density: torch.Tensor, centers: torch.Tensor) -> torch.Tensor:
        """Invariants p (N, n_features) of densities (16, N, A·n)."""
        n_atoms = density.shape[1]
        parts: List[torch.Tensor] = []
        # split and unbind rather than slices: the backward of each slice fills a whole tensor
        by_l = torch.split(density, [1, 3, 5, 7])
        scales = torch.unbind(self.scale[centers], dim=1)
        for l in range(self.mixing.shape[0]):  # noqa: E741
            c = torch.matmul(by_l[l], self.mixing[l]) * scales[l]
            if l == 0:
                c = c + self.shift[centers]
                parts.append(c[0])
            c = c.permute(1, 2, 0)
            products = torch.bmm(c, c[:, : self.n_partners].transpose(1, 2))
            parts.append(products.reshape(n_atoms, self.n_mixed * self.n_partners))
        return torch.cat(parts, dim=1)

    def hidden(
        self,
        features: torch.Tensor,
        weight_1: torch.Tensor,
        bias_1: torch.Tensor,
        centers: torch.Tensor,
    ) -> torch.Tensor:
        """Last hidden layer (N, n_hidden[1]) of features (N, n_features); the first layer's
        weights are given because training standardises the features through them."""
        h = torch.addcmul(bias_1[centers], torch.matmul(features, weight_1), self.gate[centers])
        h = torch.nn.functional.silu(h)
        return torch.nn.functional.silu(torch.addmm(self.bias_2, h, self.weight_2))


class DensityPotential(torch.nn.Module):
    """The potential as a metatomic module.

    Outputs ``energy`` (mean of the members), and with K > 1 ``energy_ensemble`` (K columns) and
    ``energy_uncertainty`` (standard deviation, ddof = 1), each per atom or per system. With
    ``selected_atoms`` only these centres and their neighbours are worked on; outputs come in the
    order of systems and atoms.

    Args:
        net: features shared by the members; its first layer takes features as they are
        atomic_types: S atomic numbers, in the order of the network's elements
        reference_eV: E₀ per element, kept in double precision whatever the module is converted to
        cutoff_A: cutoff r_c
        mean_weight, mean_shift_eV: head of the mean, w̄ (H,) and e (S,)
        deviation_weight, deviation_shift_eV: δw (H, K) and δe (S, K); each row sums to zero
        reach: where the repulsion of each element ends; see `repulsion_tables`
        remainder_weights: r (K, P); each column sums to zero. None if the heads are the members
        remainder_head: (H,) the head of V in the remainders, if w̄ has been tuned since
    """

    def __init__(
        self,
        net: DensityNet,
        atomic_types: Sequence[int],
        reference_eV: Sequence[float],
        cutoff_A: float,
        mean_weight: torch.Tensor,
        mean_shift_eV: torch.Tensor,
        deviation_weight: torch.Tensor,
        deviation_shift_eV: torch.Tensor,
        reach: Sequence[float] | None = None,
        remainder_weights: torch.Tensor | None = None,
        remainder_head: torch.Tensor | None = None,
    ):
        super().__init__()
        self.net = net
        self.cutoff_A = float(cutoff_A)
        self.reference_eV: List[float] = [float(e) for e in reference_eV]
        self.reach: List[float] = list(reach or [REPULSION_OUTER] * len(atomic_types))
        # files without this attribute round the references to single precision
        self.references_in_double: bool = True
        self.n_members: int = deviation_weight.shape[1]
        index = torch.zeros(max(atomic_types) + 1, dtype=torch.int64)
        index[torch.tensor(list(atomic_types))] = torch.arange(len(atomic_types))
        self.register_buffer("species_of_type", index)
        self.register_buffer("mean_weight", mean_weight)
        self.register_buffer("mean_shift", mean_shift_eV)
        self.register_buffer("deviation_weight", deviation_weight)
        self.register_buffer("deviation_shift", deviation_shift_eV)
        self.remainder_format: int = 0 if remainder_weights is None else REMAINDER_FORMAT
        none = torch.zeros(1)
        self.register_buffer(
            "remainder_weights", none if remainder_weights is None else remainder_weights
        )
        self.is_tuned: bool = remainder_weights is not None and remainder_head is not None
        if self.is_tuned:
            self.remainder_format = TUNED_REMAINDER_FORMAT
        self.register_buffer("remainder_head", none if remainder_head is None else remainder_head)
        distinct = distinct_features(net.n_mixed, net.n_partners)
        self.register_buffer("distinct", torch.as_tensor(distinct))
        tables = repulsion_tables(atomic_types, cutoff_A, reach)
        for name, table in zip(("strength", "length", "inner", "outer"), tables, strict=True):
            self.register_buffer(f"pair_{name}", table.flatten())
        self.request = NeighborListOptions(cutoff=cutoff_A, full_list=True, strict=True)

    def requested_neighbor_lists(self) -> List[NeighborListOptions]:
        """The neighbour list that metatomic provides."""
        return [self.request]

    def atomic(
        self,
        vectors: torch.Tensor,
        row: torch.Tensor,
        neighbor_species: torch.Tensor,
        species: torch.Tensor,
    ) -> Tuple[torch.Tensor, torch.Tensor]:
        """Invariants (N, n_features) and repulsion in eV (N,) of N centres of given ``species``,
        from the edges ``vectors`` (E, 3), their centres ``row`` and ``neighbor_species`` (E,)."""
        n_rows = species.shape[0]
        index, padded = environments(vectors, row, n_rows, self.cutoff_A)
        d = torch.sqrt((padded * padded).sum(dim=2))
        first = torch.zeros(1, dtype=torch.int64, device=row.device)
        neighbor = torch.cat([neighbor_species, first])[index]

        density = self.net.density(padded / d.unsqueeze(2), d, neighbor, self.cutoff_A)
        features = self.net.features(density, species)

        core = torch.zeros(n_rows, dtype=d.dtype, device=d.device)
        close = torch.nonzero(d.flatten() < self.pair_outer.max()).flatten()
        if close.shape[0] > 0:
            center = torch.div(close, index.shape[1], rounding_mode="floor")
            pair = species[center] * self.net.embedding.shape[0] + neighbor.flatten()[close]
            tables = [self.pair_strength, self.pair_length, self.pair_inner, self.pair_outer]
            energy = repulsion(d.flatten()[close], torch.stack(tables)[:, pair])
            core = core.index_add(0, center, 0.5 * energy)
        return features, core

    def describe(
        self, systems: List[System], selected_atoms: Optional[Labels]
    ) -> Tuple[torch.Tensor, torch.Tensor, torch.Tensor, torch.Tensor, torch.Tensor]:
        """Describe all atoms, or the selected ones: invariants (N, n_features), and for each atom
        (N,) its repulsion in eV, its element, its system and its index in the system."""
        vectors, row, neighbors, species, owner, atom = self._edges(systems, selected_atoms)
        features, core = self.atomic(vectors, row, neighbors, species)
        return features, core, species, owner, atom

    def _remainders_eV(
        self, edges: List[torch.Tensor], features: torch.Tensor, n: int
    ) -> torch.Tensor:
        """(n, K) remainders of n systems, from their `_edges` and invariants."""
        vectors, row, neighbors, species, owner, _ = edges
        net, n_species = self.net, self.mean_shift.shape[0]
        index, padded = environments(vectors, row, species.shape[0], self.cutoff_A)
        d = torch.sqrt((padded * padded).sum(dim=2))
        neighbors = torch.cat([neighbors, neighbors.new_zeros(1)])[index]
        channels = torch.nn.functional.one_hot(neighbors, n_species).to(d.dtype)
        density = _density(padded / d.unsqueeze(2), d, channels, self.cutoff_A, net.n_radial)
        mixing = net.embedding @ net.mixing.reshape(4, net.embedding.shape[1], -1)
        weights = [mixing.reshape(4, -1, net.n_mixed), net.scale, net.shift, net.weight_1, net.gate]
        head = self.remainder_head if self.is_tuned else self.mean_weight
        weights += [net.bias_1, net.weight_2, net.bias_2, head]
        gradients: List[torch.Tensor] = []
        for system in range(n):
            own = torch.nonzero(owner == system).flatten()
            gradients.append(
                weight_gradient(
                    weights, density[:, own], features[own], species[own], self.distinct
                )
            )
        result = (torch.stack(gradients) @ self.remainder_weights.T).to(torch.float64)
        return result - result.mean(dim=1, keepdim=True)

    def _edges(self, systems: List[System], selected_atoms: Optional[Labels]) -> List[torch.Tensor]:
        """The arguments of `atomic`, and for each centre its system and its index there."""
        device = self.mean_weight.device
        n_atoms = torch.tensor([len(system) for system in systems], device=device)
        first = torch.cumsum(n_atoms, 0) - n_atoms
        owner = torch.repeat_interleave(torch.arange(len(systems), device=device), n_atoms)
        blocks = [system.get_neighbor_list(self.request) for system in systems]
        n_edges = torch.tensor([block.values.shape[0] for block in blocks], device=device)
        vectors = torch.cat([block.values.reshape(-1, 3) for block in blocks])
        pairs = torch.cat([block.samples.values[:, :2] for block in blocks]).to(torch.int64)
        pairs = pairs + torch.repeat_interleave(first, n_edges).unsqueeze(1)
        types = torch.cat([system.types for system in systems])
        species = self.species_of_type[types.to(torch.int64)]
        row, second = pairs[:, 0], pairs[:, 1]
        centers = torch.arange(owner.shape[0], device=device)
        if selected_atoms is not None:
            chosen = selected_atoms.values.to(device=device, dtype=torch.int64)
            mask = torch.zeros_like(owner, dtype=torch.bool)
            mask[first[chosen[:, 0]] + chosen[:, 1]] = True
            centers = torch.nonzero(mask).flatten()
            kept = torch.nonzero(mask[row]).flatten()
            row_of_atom = torch.cumsum(mask.to(torch.int64), 0) - 1
            row, second, vectors = row_of_atom[row[kept]], second[kept], vectors[kept]
        owner = owner[centers]
        return [vectors, row, species[second], species[centers], owner, centers - first[owner]]

    def forward(
        self,
        systems: List[System],
        outputs: Dict[str, ModelOutput],
        selected_atoms: Optional[Labels],
    ) -> Dict[str, TensorMap]:
        """Named outputs of the systems in eV, as metatomic requests them."""
        results: Dict[str, TensorMap] = {}
        if len(systems) == 0:
            return results
        device = self.mean_weight.device
        edges = self._edges(systems, selected_atoms)
        vectors, row, neighbors, species, owner, atom = edges
        features, core = self.atomic(vectors, row, neighbors, species)
        remainders = core.new_zeros([1, 1])
        if self.remainder_format > 0 and needs_remainders(outputs):
            remainders = self._remainders_eV(edges, features, len(systems))
        hidden = self.net.hidden(features, self.net.weight_1, self.net.bias_1, species)

        # references of many eV and sums over many atoms would lose digits in single precision
        # (TorchScript makes a tensor of a list in the default precision, and only then converts it)
        reference = torch.cat(
            [torch.full((1,), e, dtype=torch.float64, device=device) for e in self.reference_eV]
        )
        mean = torch.mv(hidden, self.mean_weight) + self.mean_shift[species] + core
        mean = (mean.to(torch.float64) + reference[species]).unsqueeze(1)
        spread = mean
        if "energy_ensemble" in outputs or "energy_uncertainty" in outputs:
            spread = torch.matmul(hidden, self.deviation_weight)
            spread = (spread + self.deviation_shift[species]).to(torch.float64)

        for name, output in outputs.items():
            per_atom = output.sample_kind == "atom"
            table, deviation = mean, spread
            if not per_atom:
                n = len(systems)
                table = mean.new_zeros([n, 1]).index_add(0, owner, mean)
                deviation = mean.new_zeros([n, spread.shape[1]]).index_add(0, owner, spread)
                deviation = deviation + remainders
            if name == "quorum::remainders":
                table = remainders
            elif name == "energy_ensemble":
                table = table + deviation
            elif name == "energy_uncertainty":
                total = (deviation * deviation).sum(dim=1, keepdim=True)
                # the floor keeps the gradient finite where all members agree
                table = torch.sqrt(torch.clamp(total / (self.n_members - 1), min=1e-24))
            table = table.to(hidden.dtype)
            results[name] = energy_map(table, owner, atom, len(systems), per_atom)
        return results


def export(
    potential: DensityPotential,
    atomic_types: Sequence[int],
    metadata: ModelMetadata,
    dtype: str = "float32",
) -> AtomisticModel:
    """The potential as a metatomic model that declares its elements, range, units and outputs."""
    names = ["energy"]
    if potential.n_members > 1:
        names += ["energy_ensemble", "energy_uncertainty"]
    capabilities = ModelCapabilities(
        outputs={n: ModelOutput(unit="eV", sample_kind="atom") for n in names}
        | remainder_output(potential.remainder_format > 0),
        atomic_types=[int(t) for t in atomic_types],
        interaction_range=potential.cutoff_A,
        length_unit="angstrom",
        supported_devices=["cuda", "cpu"],
        dtype=dtype,
    )
    module = potential.to(getattr(torch, dtype)).eval()
    return AtomisticModel(module, metadata, capabilities)
