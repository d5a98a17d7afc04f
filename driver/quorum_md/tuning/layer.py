"""The last layer of the built-in potential: its hidden units in structures, and a changed file."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from ase import Atoms
from metatomic.torch import ModelMetadata

from ..base.arrays import Array
from ..base.model_notes import as_notes, targets_in
from ..base.tables import PathLike
from ..errors import QuorumError, progress
from ..models.committee import save
from ..models.compiled import CompiledPotential, parameters_of
from ..models.density import DensityPotential
from ..models.density._charged import export_with_charges
from ..models.density.properties import potential_of
from ..models.metatomic import MetatomicPotential, quiet_metatomic
from ..models.potential import find_model
from ..models.weight_layout import remainder_head
from .heated import scaled

_ATOMS_FOR_FORCES = 1200  # of a set of structures; each hidden unit takes a backward pass


class Sensitivity(NamedTuple):
    """How the forces in a set of structures follow the H weights of the last layer."""

    name: str
    structures: list[Atoms]  # those that were evaluated
    gram: Array  # (H, H); the mean square change of a component of the forces is δw·gram·δw
    rms_eV_A: float  # size of these components
    atom_sums: Array  # (S, 1 + H) number of atoms of each element, and their hidden units summed

    def change_eV_A(self, weights: Array) -> float:
        """The rms change of a component of the forces."""
        return float(np.sqrt(weights @ self.gram @ weights))


class LastLayer:
    """The model in a file; raises `QuorumError` unless it is the built-in potential alone."""

    def __init__(self, model: PathLike) -> None:
        path = find_model(str(model))
        parameters = (
            parameters_of(file := MetatomicPotential(path)) if path.suffix == ".pt" else None
        )
        if parameters is None:
            raise QuorumError(
                f"{model}: cannot be tuned, expected a file of `quorum fit` without a baseline or "
                "electrons; tune before you add these, or fit a committee to this model's forces"
            )
        self.file, self._numbers = file, parameters["numbers"]
        n = len(parameters["mean_weight"])
        self._remainders: tuple[Any, Any] = None, None
        if (changes := parameters.pop("remainder_weights", None)) is not None:
            self._remainders = torch.tensor(changes), torch.tensor(remainder_head(parameters))
        # member 0 is the mean, and member k the mean plus hidden unit k
        parameters["deviation_weight"] = np.eye(n, n + 1, 1)
        parameters["deviation_shift"] = np.zeros((len(self._numbers), n + 1))
        self._probe = CompiledPotential(path, "", parameters | {"dtype": "float64"})

    def energies_eV(self, structures: Sequence[Atoms], strain: float = 0.0) -> Array:
        """(n, 1 + H) energy of the mean, and the hidden units, at lengths times 1 + strain."""
        rows = []
        with progress(len(structures), "hidden units", "frames") as bar:
            for atoms in structures:
                (own,) = self._probe.evaluate(scaled(atoms, 1 + strain), forces=False)
                rows.append(own.member_energies_eV)
                bar.update()
        table = np.array(rows)
        table[:, 1:] -= table[:, :1]
        return table

    def sensitivity(self, name: str, structures: Sequence[Atoms]) -> Sensitivity:
        """Evaluate the forces of the hidden units in some structures, spread evenly over all."""
        n = int(np.ceil(_ATOMS_FOR_FORCES / np.mean([len(atoms) for atoms in structures])))
        places = np.unique(np.linspace(0, len(structures) - 1, n + 1).astype(int))
        chosen, blocks, sums = [structures[k] for k in places], [], []
        for atoms in chosen:
            (own,) = self._probe.evaluate(atoms, member_forces=True)
            forces = np.asarray(own.member_forces_eV_A)
            blocks.append(forces.reshape(len(forces), -1))
            table = np.asarray(self._probe.forward([atoms], False).atom_energies_eV)[0]
            hidden = np.column_stack([np.ones(len(atoms)), table[:, 1:] - table[:, :1]])
            sums.append((atoms.numbers == self._numbers[:, None]) @ hidden)
        mean, *others = np.hstack(blocks)
        changes = np.array(others) - mean
        rms_eV_A = float(np.sqrt(np.mean(mean**2)))
        return Sensitivity(
            name, chosen, changes @ changes.T / len(mean), rms_eV_A, np.sum(sums, axis=0)
        )

    def write(
        self,
        weights: Array,
        sets: Sequence[Sensitivity],
        targets: Sequence[Mapping[str, Any]],
        out: Path,
    ) -> None:
        """Write the model with this change of its weights, and with a record of the targets.

        The mean energy of each element in the `sets` stays as it is, and so do the members'
        deviations from the mean.
        """
        sums = np.sum([x.atom_sums for x in sets], axis=0)
        shifts_eV = -sums[:, 1:] @ weights / np.maximum(sums[:, 0], 1)
        (fitted, types), old = potential_of(self.file.path), self.file.metadata
        mean = (
            fitted.mean_weight + torch.tensor(weights),
            fitted.mean_shift + torch.tensor(shifts_eV),
        )
        members = fitted.deviation_weight, fitted.deviation_shift, fitted.reach, *self._remainders
        known = types, fitted.reference_eV, fitted.cutoff_A
        potential = DensityPotential(fitted.net, *known, *mean, *members)
        notes = dict(old.extra) | as_notes([*targets_in(old.extra), *targets])
        notes["quorum:sources"] = json.dumps([(self.file.path.name, self.file.digest)])
        metadata = ModelMetadata(
            name=out.stem,
            description=f"{self.file.path.name}, tuned to given values",
            authors=old.authors,
            references=old.references,
            extra=notes,
        )
        with quiet_metatomic():
            own = self.file.dtype, self.file.charges_e
            save(export_with_charges(potential, types, metadata, *own), out)
