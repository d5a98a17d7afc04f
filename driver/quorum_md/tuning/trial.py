"""Changes of the last layer for given targets: their cost, and the limits on it."""

import math
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..errors import QuorumError, few
from ..models.checks.accuracy import compare
from ..models.checks.stability import examine
from ..models.compiled import compiled, open_file
from .heated import heated
from .layer import LastLayer
from .least_change import LeastChange, Step
from .responses import Ensemble, Response
from .results import ForceChange

# The cost of a change δU is the mean square change of the forces, plus λ var(δU)/N, which keeps the
# second order small, plus a part of the mean cost of a weight for each.
_LAMBDA_PER_A2, _RIDGE = 10.0, 1e-3
_USUAL_CHANGE = 0.1  # part of the forces that counts as much as one standard error of a target
_LARGEST_CHANGE = 0.2  # part of the forces
_LEAST_RESOLUTION = 4.0  # of the derivative of a target, in its standard errors
_MOST_MISS = 3.0  # of an expected value, in standard errors
_HEATED, _ALLOYS = "hot, molten and strained copies", "the same, with all elements of the model"
_MOST_HEATED = 3  # compositions
_STRETCHES = -0.1, 0.15, 0.3, 0.6, 3.0  # strains on the way to free atoms
_MOST_COMPARED = 200_000  # atoms of a file of DFT data


class Trials:
    """The targets of a model, with the structures in which it is to change little."""

    def __init__(
        self,
        layer: LastLayer,
        responses: Sequence[Response],
        ensembles: Sequence[Ensemble],
        data: Mapping[str, Sequence[Atoms]],
    ) -> None:
        self.layer, self.responses, self._data = layer, responses, data
        self._original = compiled(layer.file)
        by_formula = {x.structures[0].get_chemical_formula(): x for x in ensembles[::-1]}
        starts = [*by_formula.values()][:_MOST_HEATED]
        named = {x.name: x.structures for x in ensembles}
        named[_HEATED] = [
            atoms for x in starts for atoms in heated(self._original, x.structures[-1], x.kT_eV)
        ]
        if self._lacking([*named.values(), *data.values()]):
            named[_ALLOYS] = heated(self._original, self._alloy(starts[0]), starts[0].kT_eV)
        self.sets = [layer.sensitivity(*pair) for pair in (named | {**data}).items() if pair[1]]
        self._unprotected = self._lacking([*named.values(), *data.values()])
        cost = np.mean([x.gram for x in self.sets], axis=0)
        cost += _LAMBDA_PER_A2 * np.mean([x.covariance for x in ensembles], axis=0)
        cost += _RIDGE * np.diag(cost).mean() * np.eye(len(cost))
        cost /= _USUAL_CHANGE**2 * np.mean([x.rms_eV_A**2 for x in self.sets])
        cost += _cost_of_stretching(layer, starts[0].structures[-1]) / _USUAL_CHANGE**2
        self._least = LeastChange(np.stack([x.derivatives for x in responses], axis=1), cost)
        self._errors = np.array([math.hypot(x.error, x.before.sampling_error) for x in responses])
        for response, resolution in zip(responses, self._least.resolutions, strict=True):
            if resolution < _LEAST_RESOLUTION:
                raise QuorumError(
                    f"--target {response.name}: {response.source} resolves how it follows the "
                    f"model by {max(resolution, 0):.1f} standard errors, expected "
                    f"{_LEAST_RESOLUTION:g}; run longer, or write positions more often"
                )

    def _lacking(self, sets: Sequence[Sequence[Atoms]]) -> list[str]:
        """The elements of the model that none of these structures has."""
        present = {x for frames in sets for atoms in frames for x in atoms.symbols.species()}
        return [x for x in self._original.species if x not in present]

    def _alloy(self, ensemble: Ensemble) -> Atoms:
        """A frame whose sites have all elements of the model, at random."""
        atoms = ensemble.structures[-1].copy()
        symbols = np.resize(self._original.species, len(atoms))
        atoms.set_chemical_symbols(np.random.default_rng(0).permutation(symbols).tolist())
        return atoms

    def step(self, changes: Array) -> Step:
        """The least change that moves each quantity so far; raises `QuorumError` if too large."""
        step = self._least.step(changes, self._errors)
        worst = max(self.sets, key=lambda x: x.change_eV_A(step.weights) / x.rms_eV_A)
        part = worst.change_eV_A(step.weights) / worst.rms_eV_A
        misses = np.abs(step.changes - changes) / self._errors
        if len(misses) > 1 and misses.max() > _MOST_MISS:
            own = self.responses[(k := int(misses.argmax()))]
            raise QuorumError(
                f"--target {own.name}: would become {own.before.mean + step.changes[k]:.6g}, not "
                f"{own.value:.6g}, as the targets contradict each other; give them errors, or fewer"
            )
        if not part <= _LARGEST_CHANGE:  # also if it is NaN
            raise QuorumError(
                f"--target: {self._moves()} would change the forces in {worst.name} by {part:.0%}, "
                f"expected at most {_LARGEST_CHANGE:.0%}; check values and units, or fit to DFT "
                "data that are closer to the targets"
            )
        # the second order is about the first one times the relative change of the forces
        return step._replace(errors=np.hypot(step.errors, part * step.changes))

    def _moves(self) -> str:
        return " and ".join(
            f"moving {x.name} from {x.before.mean:.5g} to {x.value:.5g} {x.before.unit}".rstrip()
            for x in self.responses
        )

    def check_stability(self, model: Path) -> list[str]:
        """Raise `QuorumError` if a tuned model fails more stability tests than the original.

        Returns notes on what is not tested.
        """
        structures, notes = self.sets[0].structures, []
        if self._unprotected:
            fact = f"the forces of {few(self._unprotected)} may have changed by any amount"
            notes.append(f"{fact}; give --data with these elements, if you need them")
        if not (faults := examine(open_file(model), structures).faults):
            return notes
        if len(examine(self._original, structures).faults) >= len(faults):
            fact = f"{self.layer.file.name} fails a stability test, before and after the tuning"
            return [*notes, f"{fact}; `quorum check` shows it"]
        raise QuorumError(
            f"--target: after {self._moves()} the model fails a stability test ({faults[-1]}); ask "
            "for a smaller change, or protect more structures with --data"
        )

    def force_changes(self, weights: Array, model: Path) -> list[ForceChange]:
        """The cost of a change of the weights, which gives the model in this file."""
        potentials, found = (self._original, open_file(model)), []
        for own in self.sets:
            frames = self._data.get(own.name, ())
            frames = frames[:: 1 + sum(map(len, frames)) // _MOST_COMPARED]
            errors = [
                compare(x, frames, own.name).groups[0].force_rmse_eV_A for x in potentials if frames
            ]
            found.append(ForceChange(own.name, own.rms_eV_A, own.change_eV_A(weights), *errors))
        return found


def _cost_of_stretching(layer: LastLayer, atoms: Atoms) -> Array:
    """(H, H) mean square change of the energy curve of a structure, relative to its depth."""
    rows = np.vstack([layer.energies_eV([atoms], x) for x in _STRETCHES])
    rows -= layer.energies_eV([atoms])
    return np.asarray(rows[:, 1:].T @ rows[:, 1:] / (rows[:, 0] @ rows[:, 0]))
