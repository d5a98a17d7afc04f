"""The built-in potential with a charge for each element, as a metatomic module.

The file computes all of its energy, so that it is right in every engine that gives it whole
structures. The kernel and the pair style read the charges, and have quicker sums of their own.
`quorum_md.models.ewald` defines the energy.
"""

import math
from collections.abc import Iterable, Sequence
from typing import Dict, List, Optional

import torch
from metatensor.torch import Labels, TensorMap
from metatomic.torch import AtomisticModel, ModelMetadata, ModelOutput, NeighborListOptions, System

from ...units import COULOMB_EV_A
from ..built_in import CHARGED_FORMAT
from ..ewald import DECAY
from . import DensityPotential, energy_map, export


def softened(squares: torch.Tensor, radius_A: float) -> torch.Tensor:
    """φ(r) in 1/Å, from r² in Å²."""
    x2 = squares / radius_A**2
    inside = (35.0 + x2 * (-35.0 + x2 * (21.0 - 5.0 * x2))) / (16.0 * radius_A)
    return torch.where(x2 < 1.0, inside, torch.rsqrt(torch.clamp(squares, min=radius_A**2)))


def wave_potential(
    positions: torch.Tensor, cell: torch.Tensor, q: torch.Tensor, g: float, decay: float
) -> torch.Tensor:
    """(N,) potential erf(g r)/r in e/Å of all other charges and images, with the background."""
    reciprocal = 2.0 * math.pi * torch.linalg.inv(cell).T
    volume = torch.linalg.det(cell).abs()
    angles = positions @ reciprocal.T
    orders: List[torch.Tensor] = []
    phases: List[torch.Tensor] = []
    for axis in range(3):
        n = int(g * decay / math.pi * float(torch.linalg.norm(cell[axis].detach())))
        orders.append(torch.arange(-n if axis > 0 else 0, n + 1, dtype=q.dtype, device=q.device))
        angle = torch.outer(angles[:, axis], orders[axis])
        phases.append(torch.complex(torch.cos(angle), torch.sin(angle)))
    indices = torch.cartesian_prod(orders[0], orders[1], orders[2])
    squares = (indices @ reciprocal).square().sum(dim=1)
    counts = (1.0 + (indices[:, 0] > 0).to(q.dtype)) * (squares > 0).to(q.dtype)  # with −k
    squares = torch.where(squares > 0, squares, torch.ones_like(squares))
    weights = 4.0 * math.pi / volume * counts * torch.exp(-squares / (4.0 * g * g)) / squares
    planes = (phases[0].unsqueeze(2) * phases[1].unsqueeze(1)).flatten(1)
    factors = planes.T @ (q.unsqueeze(1) * phases[2])
    field = weights.reshape(factors.shape) * torch.conj(factors)
    potential = torch.real((planes @ field) * phases[2]).sum(dim=1)
    return potential - 2.0 * g / math.sqrt(math.pi) * q - math.pi * q.sum() / (g * g * volume)


class ChargedPotential(torch.nn.Module):
    """A `DensityPotential` and the Coulomb energy of charges, which all members share.

    Args:
        short_range: the potential; 1/r is softened within its cutoff
        charges_e: (119,) by atomic number
    """

    def __init__(self, short_range: DensityPotential, charges_e: Iterable[float]):
        super().__init__()
        # Readers of format 1 look for an attribute `module`: they must not take this part alone.
        self.short_range = short_range
        self.model_format: int = CHARGED_FORMAT
        self.charges_e: List[float] = [float(q) for q in charges_e]
        self.radius_A: float = short_range.cutoff_A
        self.adds_coulomb: bool = True  # the pair style leaves it to LAMMPS
        self.decay: float = DECAY
        self.coulomb_eV_A: float = COULOMB_EV_A

    def coulomb_eV(self, system: System, request: NeighborListOptions) -> torch.Tensor:
        """(N,) Coulomb energies of the atoms, in double precision."""
        positions, types = system.positions.to(torch.float64), system.types
        q = torch.zeros_like(positions[:, 0].detach())
        numbers: List[int] = torch.unique(types).to(torch.int64).tolist()
        for number in numbers:  # a tensor of the list would be rounded to single precision
            q = q.masked_fill(types == number, self.charges_e[number])
        if not bool(system.pbc.any()):
            squares = (positions.unsqueeze(1) - positions.unsqueeze(0)).square().sum(dim=2)
            table = softened(squares, self.radius_A)
            return 0.5 * self.coulomb_eV_A * q * (table @ q - table.diagonal() * q)
        if not bool(system.pbc.all()):
            raise ValueError("charges need a cell that is periodic in all directions or in none")
        g = self.decay / self.radius_A
        edges = system.get_neighbor_list(request)
        pairs = edges.samples.values.to(torch.int64)
        r = torch.linalg.norm(edges.values.reshape(-1, 3).to(torch.float64), dim=1)
        near = q[pairs[:, 1]] * (softened(r * r, self.radius_A) - torch.erf(g * r) / r)
        far = wave_potential(positions, system.cell.to(torch.float64), q, g, self.decay)
        return 0.5 * self.coulomb_eV_A * q * far.index_add(0, pairs[:, 0], near)

    def forward(
        self,
        systems: List[System],
        outputs: Dict[str, ModelOutput],
        selected_atoms: Optional[Labels],
    ) -> Dict[str, TensorMap]:
        """Named outputs of the systems in eV, as metatomic requests them."""
        results = self.short_range(systems, outputs, selected_atoms)
        if not self.adds_coulomb or len(systems) == 0:
            return results
        parts: List[torch.Tensor] = []
        for index, system in enumerate(systems):
            energies = self.coulomb_eV(system, self.short_range.request)
            if selected_atoms is not None:
                chosen = selected_atoms.values.to(device=energies.device, dtype=torch.int64)
                energies = energies[chosen[chosen[:, 0] == index, 1].sort().values]
                if energies.shape[0] < len(system) and bool(system.pbc.any()):
                    # the others may be copies of the selected atoms, which the sum would count
                    raise ValueError(
                        "a model with charges needs all atoms of a periodic cell selected, and no "
                        "ghost atoms; in LAMMPS use pair_style quorum"
                    )
            parts.append(energies)
        for name, output in outputs.items():
            if name in ["energy", "energy_ensemble"]:
                block, per_atom = results[name].block(), output.sample_kind == "atom"
                added = torch.cat(parts) if per_atom else torch.stack([x.sum() for x in parts])
                table = (block.values + added.unsqueeze(1)).to(block.values.dtype)
                rows = block.samples.values
                results[name] = energy_map(table, rows[:, 0], rows[:, -1], len(systems), per_atom)
        return results


def export_with_charges(
    potential: DensityPotential,
    atomic_types: Sequence[int],
    metadata: ModelMetadata,
    dtype: str,
    charges_e: Iterable[float] | None,
) -> AtomisticModel:
    """As `export`, with the charges (119,) by atomic number unless they are None."""
    model = export(potential, atomic_types, metadata, dtype)
    if charges_e is None:
        return model
    capabilities = model.capabilities()
    capabilities.interaction_range = math.inf
    return AtomisticModel(ChargedPotential(potential, charges_e).eval(), metadata, capabilities)
