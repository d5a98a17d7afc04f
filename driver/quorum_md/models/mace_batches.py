"""Many structures in one call of the models of MACE's calculator, which takes them one by one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from ase import Atoms

from ..base.gpus import wants_batches
from ..neighbours import Neighbours
from .member_files import CalculatorResults


def can_batch(calculator: Any) -> bool:
    """Return whether a calculator is MACE's own, on a GPU, and reads nothing but the structure."""
    kind = type(calculator)
    if (kind.__module__, kind.__name__) != ("mace.calculators.mace", "MACECalculator"):
        return False
    reads_more = any(getattr(model, "embedding_specs", None) for model in calculator.models)
    is_plain = all(type(x).__name__ in ("MACE", "ScaleShiftMACE") for x in calculator.models)
    has_own_units = (calculator.energy_units_to_eV, calculator.length_units_to_A) != (1, 1)
    is_special = reads_more or has_own_units or calculator.use_compile
    return is_plain and not is_special and wants_batches(str(calculator.device))


class MaceBatches:
    """Gives the results of a calculator for which `can_batch` holds."""

    def __init__(self, calculator: Any) -> None:
        self._calculator = calculator
        self._neighbours = Neighbours([(float(calculator.r_max), True)])
        self._place_of_number = {z: k for k, z in enumerate(calculator.z_table.zs)}

    def calculate_many(
        self, structures: list[Atoms], properties: list[str]
    ) -> list[CalculatorResults]:
        """Return the results of each structure, under the names that the calculator gives them."""
        from mace.tools.torch_tools import default_dtype

        has_forces = "forces" in properties
        names = ["node_energy", *(["forces", "stress"] if has_forces else [])]
        graph = self._make_graph(structures)
        of_models = []
        for model in self._calculator.models:
            with default_dtype(self._calculator.default_dtype):
                inputs = {name: tensor.clone() for name, tensor in graph.items()}
                outputs = model(inputs, compute_force=has_forces, compute_stress=has_forces)
            of_models.append([outputs[name].detach().double().cpu().numpy() for name in names])
        atoms_eV, *gradients = map(np.array, zip(*of_models, strict=True))
        if (references_eV := getattr(self._calculator, "references_eV", None)) is not None:
            atoms_eV += references_eV[np.concatenate([atoms.numbers for atoms in structures])]
        results = []
        end = 0
        for k, atoms in enumerate(structures):
            own = slice(end, end := end + len(atoms))
            members = {"energy": atoms_eV[:, own].sum(axis=1), "energies": atoms_eV[:, own]}
            if has_forces:
                members |= {"forces": gradients[0][:, own], "stress": gradients[1][:, k]}
            means = {name: values.mean(axis=0) for name, values in members.items()}
            results.append(means | {f"{name}_comm": values for name, values in members.items()})
        return results

    def _make_graph(self, structures: Sequence[Atoms]) -> dict[str, Any]:
        """Return the tensors that a model of MACE reads."""
        import torch

        sizes = [len(atoms) for atoms in structures]
        first = np.cumsum([0, *sizes])
        lists = [self._neighbours.compute(k, 0, x, "PS") for k, x in enumerate(structures)]
        pairs, shifts = zip(*lists, strict=True)
        cells_A = [atoms.cell.complete().array for atoms in structures]
        places = [self._place_of_number[z] for atoms in structures for z in atoms.numbers.tolist()]
        calculator = self._calculator
        reals = {
            "positions": np.concatenate([atoms.positions for atoms in structures]),
            "cell": np.concatenate(cells_A),
            "unit_shifts": np.concatenate(shifts),
            "shifts": np.concatenate([*map(np.matmul, shifts, cells_A)]),
            "node_attrs": np.eye(len(self._place_of_number))[places],
        }
        edges = [own.astype(np.int64) + k for own, k in zip(pairs, first, strict=False)]
        integers = {
            "edge_index": np.ascontiguousarray(np.concatenate(edges).T),
            "batch": np.repeat(np.arange(len(sizes)), sizes),
            "ptr": first,
            "head": np.full(len(sizes), calculator.available_heads.index(calculator.head)),
        }
        weight = next(calculator.models[0].parameters())
        graph = {name: torch.as_tensor(x).to(weight) for name, x in reals.items()}
        return graph | {name: torch.as_tensor(x).to(weight.device) for name, x in integers.items()}
