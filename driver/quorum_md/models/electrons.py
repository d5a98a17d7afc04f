"""Hot electrons: their free energy from a density of states, and potentials that include it.

Electrons at a temperature T add to the energy of the ground state

    A(T) − A(0),   A(T) = max_μ [μ N − kT ∫ g(ε) ln(1 + e^{(μ−ε)/kT}) dε]

for a structure with N electrons and the density of states g(ε), which is linear between the points
of its grid. As A is a maximum over μ, its derivatives do not need those of μ.

Source: C. Ben Mahmoud, F. Grasselli, M. Ceriotti, Phys. Rev. B 106, L121116 (2022),
doi:10.1103/PhysRevB.106.L121116.
"""

import ast
from pathlib import Path
from typing import Dict, List, Optional

import metatomic.torch as mta
import numpy as np
import numpy.typing as npt
import torch
from ase.data import atomic_numbers
from metatensor.torch import Labels, TensorMap
from torch import Tensor

from ..base.model_notes import carried
from ..errors import QuorumError
from ..units import BOLTZMANN_EV_K
from .built_in import REMAINDERS
from .committee import (
    energy_outputs,
    remainder_options,
    rows_of_elements,
    rows_of_systems,
    sum_by_system,
)
from .data_range import as_metadata
from .density import needs_remainders, remainder_output
from .density.properties import AXIS_KEY, MEMBERS_KEY
from .metatomic import MetatomicPotential, load_file, quiet_metatomic, with_dtype
from .potential import find_model, offsets_table
from .systems import dense_rows


def grand_potential(x: Tensor, width: float, kT: float) -> Tensor:
    """Average of kT ln(1 + e^{(x−t)/kT}) over a triangle in t with this half width, at x = μ − ε.

    It is exact for kT = 0. Otherwise it has the first two terms of the series in (width/kT)².
    """
    if kT > 0:
        filled = torch.sigmoid(x / kT)
        curvature = filled * (1 - filled) / kT
        return kT * torch.nn.functional.softplus(x / kT) + width**2 / 12 * curvature
    u = torch.clamp(x / width, -1.0, 1.0)
    inside = torch.where(u < 0, (1 + u) ** 3 / 6, u + (1 - u) ** 3 / 6) * width
    return torch.where(x > width, x, inside)


def occupation(x: Tensor, width: float, kT: float) -> Tensor:
    """Part of a state that is filled: the derivative of `grand_potential` by x."""
    if kT > 0:
        filled = torch.sigmoid(x / kT)
        return filled + (width / kT) ** 2 / 12 * filled * (1 - filled) * (1 - 2 * filled)
    u = torch.clamp(x / width, -1.0, 1.0)
    return torch.where(u < 0, (1 + u) ** 2 / 2, 1 - (1 - u) ** 2 / 2)


def chemical_potential(dos: Tensor, energies: Tensor, n_electrons: Tensor, kT: float) -> Tensor:
    """μ (…) in eV at which densities of states (…, M) hold ``n_electrons`` (…)."""
    dos, width = dos.detach(), float(energies[1] - energies[0])
    low = (energies[0] - width - 50 * kT).expand(n_electrons.shape)
    high = (energies[-1] + width + 50 * kT).expand(n_electrons.shape)
    for _ in range(48):
        mu = 0.5 * (low + high)
        count = (dos * occupation(mu.unsqueeze(-1) - energies, width, kT)).sum(-1) * width
        low = torch.where(count < n_electrons, mu, low)
        high = torch.where(count < n_electrons, high, mu)
    return 0.5 * (low + high)


def free_energy(dos: Tensor, energies: Tensor, count: Tensor, mu: Tensor, kT: float) -> Tensor:
    """A (…) in eV from densities of states (…, M) in 1/eV, of structures or of their atoms."""
    width = float(energies[1] - energies[0])
    omega = (dos * grand_potential(mu.unsqueeze(-1) - energies, width, kT)).sum(-1) * width
    return mu * count - omega


def electronic_free_energy(
    dos: npt.ArrayLike, energies_eV: npt.ArrayLike, n_electrons: npt.ArrayLike, temperature_K: float
) -> npt.NDArray[np.float64]:
    """Free energy A(T) − A(0) in eV that hot electrons add to the energy of the ground state.

    Args:
        dos: (…, M) density of states in 1/eV, summed over both spins.
        energies_eV: (M,) energies of its grid, in equal steps.
        n_electrons: (…) number of electrons in these states.
        temperature_K: temperature T of the electrons.

    Raises:
        QuorumError: the steps of the grid differ, or its states cannot hold all electrons.
    """
    g, grid = np.asarray(dos, dtype=float), np.asarray(energies_eV, dtype=float)
    N = np.broadcast_to(np.asarray(n_electrons, dtype=float), g.shape[:-1])
    check_grid(grid, g.shape[-1], temperature_K)
    if (g.sum(axis=-1) * (grid[1] - grid[0]) <= N).any():
        raise QuorumError("density of states: has no room for all electrons; take a wider grid")
    states, energies, count = (torch.tensor(np.array(x)) for x in (g, grid, N))
    hot, cold = (
        free_energy(states, energies, count, chemical_potential(states, energies, count, kT), kT)
        for kT in (BOLTZMANN_EV_K * temperature_K, 0.0)
    )
    return np.asarray((hot - cold).numpy())


def check_grid(energies_eV: npt.NDArray[np.float64], n_values: int, temperature_K: float) -> None:
    """Raise QuorumError unless the energies have equal steps that are small enough for kT."""
    steps = np.diff(energies_eV)
    if (
        energies_eV.shape != (n_values,)
        or n_values < 3
        or not (steps > 0).all()
        or (np.ptp(steps) > 1e-4 * steps.mean())
    ):
        raise QuorumError(f"energies: expected {n_values} values in equal steps upwards")
    widest = 2.5 * BOLTZMANN_EV_K * temperature_K
    if not steps.mean() < widest:
        raise QuorumError(
            f"energies: steps are {steps.mean():.2g} eV, expected below 2.5 kT = {widest:.2g} eV"
        )


class HotElectrons(torch.nn.Module):
    """Module of a committee and a density of states, with A(T) − A(0) in the energy."""

    def __init__(
        self,
        committee: mta.AtomisticModel,  # energies of the ground state
        dos: mta.AtomisticModel,  # densities of states
        name: str,  # output of `dos`: (M,), or an ensemble (K, M)
        energies_eV: Tensor,  # (M,) energies of its grid
        valence: Tensor,  # (119,) number of electrons by atomic number
        kT_eV: float,  # thermal energy of the electrons
        energy: str,  # output of the committee that holds its members
        per_atom: bool,  # whether the committee gives energies per atom
    ):
        super().__init__()
        self.committee, self.dos = committee, dos
        self.name, self.energy, self.kT_eV, self.per_atom = name, energy, kT_eV, per_atom
        self.register_buffer("energies_eV", energies_eV)
        self.register_buffer("valence", valence)
        self.has_remainders = REMAINDERS in committee.capabilities().outputs

    def forward(
        self,
        systems: List[mta.System],
        outputs: Dict[str, mta.ModelOutput],
        selected_atoms: Optional[Labels],
    ) -> Dict[str, TensorMap]:
        """Named outputs of the systems in eV, as metatomic requests them."""
        owner, first = rows_of_systems(systems, self.per_atom)
        n_rows, n_systems = owner.shape[0], len(systems)
        kind = "atom" if self.per_atom else "system"
        request = {self.energy: mta.ModelOutput(unit="eV", sample_kind=kind)}
        result = self.committee(systems, mta.ModelEvaluationOptions("angstrom", request), False)
        members = dense_rows(result[self.energy].block(), first, n_rows)
        request = {self.name: mta.ModelOutput(sample_kind=kind)}
        result = self.dos(systems, mta.ModelEvaluationOptions("angstrom", request), False)
        dos = dense_rows(result[self.name].block(), first, n_rows)
        n_electrons = rows_of_elements(self.valence, systems, self.per_atom)

        # all atoms of a system share one chemical potential
        n_energies = self.energies_eV.shape[0]
        whole = sum_by_system(dos, owner, n_systems).reshape(n_systems, -1, n_energies)
        count = sum_by_system(n_electrons, owner, n_systems).expand(n_systems, whole.shape[1])
        room = whole.detach().sum(-1) * (self.energies_eV[1] - self.energies_eV[0])
        if bool((room <= count).any()):
            raise ValueError("density of states: has no room for all electrons; check the valence")
        dos = dos.reshape(n_rows, -1, n_energies)
        for kT, sign in ((self.kT_eV, 1.0), (0.0, -1.0)):
            mu = chemical_potential(whole, self.energies_eV, count, kT)[owner]
            members = members + sign * free_energy(dos, self.energies_eV, n_electrons, mu, kT)
        tables = {"energy": members.mean(dim=1, keepdim=True), "energy_ensemble": members}
        if self.has_remainders and needs_remainders(outputs):
            result = self.committee(systems, remainder_options("angstrom", selected_atoms), False)
            tables["quorum::remainders"] = result["quorum::remainders"].block().values
        return energy_outputs(tables, self.per_atom, systems, outputs, selected_atoms)


def with_hot_electrons(
    committee: str | Path, dos: str | Path, temperature_K: float, valence: Dict[str, float]
) -> mta.AtomisticModel:
    """Join a potential for the ground state and a model of the density of states.

    Args:
        committee: metatomic file of the potential
        dos: file of the density of states, from `quorum fit --property`
        temperature_K: temperature of the electrons
        valence: for each element, number of electrons per atom in these states

    Raises:
        QuorumError: the files have different numbers of members, the density of states has no grid,
            or an element has no valence.
    """
    energy = MetatomicPotential(find_model(committee))
    model = load_file(find_model(dos))
    grid = ast.literal_eval(model.metadata().extra.get(AXIS_KEY, "[]"))
    known = [name for name in model.capabilities().outputs if name.endswith("_ensemble")]
    if not grid or not known:
        raise QuorumError(f"{dos}: has no energies of a density of states; fit it with --axis")
    if (unit := model.capabilities().outputs[known[0]].unit) not in ("", "1/eV", "eV^-1"):
        raise QuorumError(f"{dos}: has states in {unit}, expected 1/eV; convert the data, and fit")
    check_grid(np.array(grid), len(grid), temperature_K)
    if energy.weighting is not None:
        raise QuorumError(f"{committee}: has a baseline; add it after the electrons")
    unit = energy.model.capabilities().length_unit
    if unit not in ("", "angstrom"):  # metatomic allows one unit for all neighbour lists
        raise QuorumError(f"{committee}: is written in {unit}; export it in angstrom")
    n_members = int(model.metadata().extra.get(MEMBERS_KEY, "0"))
    if energy.n_members not in (1, n_members):
        expected = energy.n_members
        raise QuorumError(f"{dos}: has {n_members} members; fit it with --members {expected}")
    covered = model.capabilities().atomic_types
    species = [symbol for symbol in energy.species if atomic_numbers[symbol] in covered]
    if not species:
        raise QuorumError(f"{dos}: has no element in common with {committee}")
    if missing := sorted(set(species) - set(valence)):
        raise QuorumError(f"valence: got none for {', '.join(missing)}; expected all elements")
    module = HotElectrons(
        with_dtype(load_file(energy.path, energy.extensions), "float64"),
        with_dtype(model, "float64"),
        known[0],
        torch.tensor(grid, dtype=torch.float64),
        torch.from_numpy(offsets_table(valence)),
        BOLTZMANN_EV_K * temperature_K,
        energy.output_names[0],
        energy.per_atom,
    )
    names = ["energy"]
    if n_members > 1:
        names += ["energy_ensemble", "energy_uncertainty"]
    kind = "atom" if energy.per_atom else "system"
    capabilities = mta.ModelCapabilities(
        outputs={name: mta.ModelOutput(unit="eV", sample_kind=kind) for name in names}
        | remainder_output(module.has_remainders),
        atomic_types=[atomic_numbers[symbol] for symbol in species],
        interaction_range=float("inf"),
        length_unit="angstrom",
        supported_devices=["cpu", "cuda"],
        dtype="float64",
    )
    name = f"{energy.name} with electrons at {temperature_K:g} K"
    notes = as_metadata(energy.data_range, 0.0) | carried(energy.metadata.extra)
    metadata = mta.ModelMetadata(name=name, extra=notes)
    with quiet_metatomic():
        return mta.AtomisticModel(module.eval(), metadata, capabilities)
