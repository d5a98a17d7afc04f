"""Measurement of a model's properties: interaction range, and selection of atoms.

Files may declare a wrong range: a PET model with one message-passing layer and a cutoff of 5 Å
declares 5 Å, but reaches 10 Å. Domain decomposition would then silently give wrong forces. So the
range is measured at the end of a long rod of atoms, for each element: how far away is the last atom
on which the energy of the first one depends?

The results are kept in ``$XDG_CACHE_HOME/quorum-md`` (default ~/.cache), by the hash of the file.
"""

from __future__ import annotations

import math
import warnings
from contextlib import suppress
from dataclasses import asdict, dataclass
from itertools import chain, combinations_with_replacement

import numpy as np
import torch
from ase import Atoms
from metatensor.torch import Labels, TensorBlock
from metatomic.torch import System

from ..base.files import from_json, write_json
from ..base.native import make_folder
from ..errors import QuorumError
from .checks.derivatives import slopes
from .devices import wants_tf32
from .known_files import locate_facts
from .systems import SystemPotential, dense_rows

BASELINE_OUTPUT = "energy/baseline"  # output with the energy of a baseline

FORMAT = 3  # raise when the meaning of a fact changes


@dataclass(frozen=True)
class ModelFacts:
    """Measured properties of a model file."""

    n_members: int
    per_atom: bool  # the model gives energies per atom
    honours_selection: bool  # it can compute selected atoms alone
    range_A: float  # interaction range; infinite if no limit was found
    mean_offset_eV: float  # per atom, difference between its energy and the mean of its members


def probe(model: SystemPotential) -> ModelFacts:
    """Facts of a model, from the cache or from a new measurement."""
    # measure again without a cache, with one of another version, and if other users could change it
    with suppress(OSError, ValueError, TypeError):
        stored = from_json(locate_facts(model.digest).read_text(encoding="utf-8"))
        if stored.pop("format", None) == FORMAT:
            return ModelFacts(**stored)
    facts = _measure(model)
    if facts.per_atom and not wants_tf32():  # else the facts may be temporary: measure again
        with suppress(OSError, QuorumError):  # with a read-only home, the next start measures again
            cached = locate_facts(model.digest)
            make_folder(cached.parent)
            write_json(cached, {"format": FORMAT, **asdict(facts)})
    return facts


def rod(species: tuple[str, ...], length_A: float, seed: int = 0) -> Atoms:
    """Rod of atoms along x, three atoms thick and as dense as a solid, with the first at one end.

    Random displacements prevent gradients that are zero by symmetry.
    """
    rng = np.random.default_rng(seed)
    steps = 2.0 * np.arange(math.ceil(length_A / 2.0) + 1)
    three = np.array([[0.0, 0.0, 0.0], [0.7, 1.5, 0.0], [1.3, 0.75, 1.35]])
    positions = (steps[:, None, None] * [1, 0, 0] + three).reshape(-1, 3)
    positions += rng.uniform(-0.1, 0.1, positions.shape)
    return Atoms(rng.choice(np.array(species), len(positions)), positions=1.2 * positions)


def _first_run(model: SystemPotential, length_A: float) -> tuple[Atoms, list[System], TensorBlock]:
    """A rod on which the model runs, its systems, and its energies, per atom if there are such.

    The rod has a periodic cell only if the model needs one, as an Ewald sum does.
    """
    free, name = rod(model.species, length_A), model.output_names[0]
    boxed = free.copy()
    boxed.center(vacuum=5.0)
    boxed.pbc = True
    for atoms in (free, boxed):
        systems = model.batch([atoms], gradients=False).systems
        for per_atom in (True, False):
            try:
                with torch.no_grad():
                    block = model.run(systems, [name], per_atom, None)[name]
            except (RuntimeError, ValueError) as error:
                failure = error
                continue
            if not per_atom or "atom" in block.samples.names:
                return atoms, systems, block
    reason = str(failure).strip().splitlines()[-1]
    raise QuorumError(f"{model.name}: the model does not run ({reason})") from failure


def _measure(model: SystemPotential) -> ModelFacts:
    atoms, systems, block = _first_run(model, 2.2 * max(model.cutoff_A, 2.0) + 4.0)
    name, per_atom = model.output_names[0], "atom" in block.samples.names
    with torch.no_grad():
        offset, energy = 0.0, name.replace("energy_ensemble", "energy")
        has_mean = energy != name and energy in model.model.capabilities().outputs
        if has_mean and model.weighting is None:
            mean = model.run(systems, [energy], per_atom, None)[energy].values.double().sum()
            offset = float(abs(mean - block.values.double().mean(dim=-1).sum())) / len(atoms)
        honoured = per_atom and _honours_selection(model, systems, block)
    is_local = per_atom and math.isfinite(model.declared_range_A) and not atoms.pbc.any()
    reach = _range(model) if is_local else math.inf
    return ModelFacts(block.values.shape[-1], per_atom, honoured, reach, offset)


def check_gradient(model: SystemPotential) -> None:
    """Raise QuorumError if the forces are not the gradient of the energy on this machine.

    Models with TorchScript extensions are checked whenever they are loaded. If a package is
    missing, their extensions may lack gradients, and the forces would silently be wrong. The slope
    of the energy along a random direction is compared with a difference of energies.
    """
    atoms = _first_run(model, 8.0)[0]
    direction = np.random.default_rng(1).normal(size=atoms.positions.shape)
    step, rounding = (0.02, 1e-6) if model.dtype == "float32" else (1e-3, 1e-12)
    with warnings.catch_warnings():
        # torch warns of missing gradients, which the comparison below finds
        warnings.filterwarnings("ignore", message=".*autograd kernel was not registered")
        (result,) = model.evaluate(atoms)
        (numeric,) = slopes(model, atoms, [(direction, np.zeros((3, 3)))], step)
    slope = -float(np.vdot(result.forces_eV_A, direction))
    noise = rounding * abs(result.energy_eV) / step
    if abs(slope - numeric) > 0.02 * max(abs(slope), abs(numeric)) + noise:
        raise QuorumError(
            f"{model.name}: its forces are not the gradient of its energy (slope {slope:.6g} "
            f"against {numeric:.6g} eV/Å by differences); install the Python package of its "
            "extension (for SOAP-BPNN: pip install sphericart-torch)"
        )


def _honours_selection(model: SystemPotential, systems: list[System], full: TensorBlock) -> bool:
    """True if the model returns two selected atoms alone, with the same energies as among all."""
    name, n_atoms = model.output_names[0], len(systems[0])
    atoms = torch.tensor([1, n_atoms // 2], dtype=torch.int32, device=model.device)
    selected = Labels(["system", "atom"], torch.stack([torch.zeros_like(atoms), atoms], dim=1))
    try:
        some = model.run(systems, [name], True, selected)[name]
    except (RuntimeError, ValueError):
        return False
    first = torch.zeros_like(atoms)
    rows = dense_rows(some, first, n_atoms) - dense_rows(full, first, n_atoms)
    error = float(rows[atoms].abs().max())
    tolerance = 1e-5 if model.dtype == "float32" else 1e-10
    return len(some.samples) == 2 and error <= tolerance * float(full.values.abs().max())


def _covering_range(reach_A: float, cutoffs_A: tuple[float, ...], hops: int) -> float:
    """Sum of up to ``hops`` cutoffs that covers the measured reach: each hop is a whole cutoff.

    The distances in the rod have steps below 1 Å. Among the sums that are closer than this above
    the reach, the largest is taken.
    """
    chosen = chain(*(combinations_with_replacement(cutoffs_A, h) for h in range(hops + 1)))
    covering = [sum(cutoffs) for cutoffs in chosen if sum(cutoffs) >= reach_A - 1e-6]
    return max(x for x in covering if x <= max(min(covering), reach_A + 1.0))


def _range(model: SystemPotential) -> float:
    """Interaction range: the measured or the declared one, if longer; infinite beyond 8 hops."""
    declared = model.declared_range_A
    cutoff = model.cutoff_A
    if cutoff == 0.0:  # without a neighbour list, the model only reads positions
        length = 2 * declared + 10.0
        reach = _reach(model, length)
        return math.inf if reach > 0.8 * length else max(declared, reach)
    for hops in (2, 4, 8):
        # the rod is one cutoff longer than these hops
        reach = _reach(model, (hops + 1) * cutoff)
        if reach <= hops * cutoff:
            return max(declared, _covering_range(reach, model.cutoffs_A, hops))
    return math.inf


def _reach(model: SystemPotential, length_A: float) -> float:
    """Largest distance at which an atom changes the energy of the first atom of a rod.

    Every element is tried as the first atom.
    """
    rods = [rod(model.species, length_A, seed) for seed in range(len(model.species))]
    for atoms, symbol in zip(rods, model.species, strict=True):
        atoms.symbols[0] = symbol
    with torch.enable_grad():
        batch, first = model.batch(rods, gradients=True), np.zeros(1, dtype=int)
        columns = torch.cat(list(model.columns(batch.systems, [first] * len(rods))))
    # unequal weights of the columns, so that their gradients do not cancel
    forces, _ = batch.gradient(columns, np.linspace(1.0, 2.0, columns.shape[1])[None])
    distances = [
        np.linalg.norm(atoms.positions - atoms.positions[0], axis=1)[force.any(axis=1)]
        for atoms, force in zip(rods, forces, strict=True)
    ]
    return float(np.concatenate(distances).max(initial=0.0))
