"""Match the saved state of an interrupted fit to its training, also if it has a former format.

A state has a digest of its options and data. Format 1 knew neither fence nor weight decay, and had
another default for the weight of energies. Format 2 had weight decay in place of the prior. Such
fits are finished as they were begun.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..errors import warn
from ..models.density.batches import TrainingStructure, structure
from ..models.density.training import FEW_STRUCTURES, FORMAT, Kept, saved_state

_FORMER_ENERGY_WEIGHT = 2000.0
_FORMER_WEIGHT_DECAY = 0.05  # default of format 2, for few structures
_Options = Any  # `fit.FitOptions`, whose module imports this one


def with_defaults(options: _Options, n_structures: int, version: int) -> _Options:
    """Return options with the defaults that a format has for so many structures."""
    training = options.training
    if version == 2 and training.weight_decay is None:
        plenty = max(1.0, n_structures / FEW_STRUCTURES)
        training = replace(training, weight_decay=_FORMER_WEIGHT_DECAY / plenty**0.5)
    return replace(options, training=training.suit_to(n_structures))


def match_training(
    path: str | Path | None,
    options: _Options,
    structures: Sequence[TrainingStructure],
    weights: Array,
    has_first_format: bool,
) -> tuple[_Options, Kept | None]:
    """Return the complete options of a training, and the file for its state if there is a path."""
    if path is not None and (has_first_format or saved_state(Path(path)).get("format") == 2):
        version = 1 if has_first_format else 2
        former = with_defaults(options, len(structures), version)
        if (kept := _describe(path, former, structures, weights, version)).load():
            return former, kept
    options = with_defaults(options, len(structures), FORMAT)
    return options, None if path is None else _describe(path, options, structures, weights, FORMAT)


def _describe(
    path: str | Path,
    options: _Options,
    structures: Sequence[TrainingStructure],
    weights: Array,
    version: int,
) -> Kept:
    """Return the file for a training on these structures, with their weights in the loss."""
    settings = asdict(options)
    if version == 1:
        del settings["training"]["fence"], settings["training"]["weight_decay"]
    digest = hashlib.sha256(json.dumps(["0.1.0" if version == 1 else version, settings]).encode())
    for entry, weight in zip(structures, weights, strict=True):
        for part in (entry.species, entry.vectors_A, entry.forces_eV_A, entry.virial_eV):
            digest.update(part.tobytes())
        digest.update(np.array([entry.energy_eV, weight]).tobytes())
        if entry.label_weights != (1, 1, 1):
            digest.update(np.array(entry.label_weights).tobytes())
    return Kept(Path(path), digest.hexdigest(), version)


def former_options(
    path: str | Path | None,
    options: _Options,
    frames: Sequence[Atoms],
    weights: Array,
    atomic_types: Sequence[int],
    reference_eV: Array,
) -> _Options | None:
    """The options with which the same command began a state of format 1; None if there is none."""
    state = {} if path is None else saved_state(Path(path))
    if path is None or not state or state.get("format", 1) != 1:
        return None
    structures = [structure(a, atomic_types, reference_eV, options.cutoff_A) for a in frames]
    given = options.training.final_energy_weight
    weight = _FORMER_ENERGY_WEIGHT if given is None else given
    training = replace(options.training, final_energy_weight=weight, fence=False, weight_decay=0)
    former = replace(options, training=training)
    if _describe(path, former, structures, weights, 1).digest != state.get("digest"):
        return None
    warn(f"{path}: an earlier version began this fit, and so it has no physical prior")
    return former
