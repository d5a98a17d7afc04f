"""The fit of the surrogate of a replica exchange, whose energies decide its acceptance."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path

import numpy as np
from ase import Atoms

from ..common.loop import telling_warnings


def fit_surrogate(frames: Sequence[Atoms], path: Path, seed: int) -> None:
    from ...models.density.fit import fit_potential
    from ...models.density.training import Training

    volume_A3 = np.median([atoms.get_volume() / len(atoms) for atoms in frames])
    cutoff_A = round(math.cbrt(3 * 50 * volume_A3 / (4 * math.pi)), 1)
    with telling_warnings(set()):
        result = fit_potential(frames, held_out_fraction=0.0, n_members=4, seed=seed, shown=True,
            last_layer=True, threads=1, cutoff_A=cutoff_A, kept_state=path.with_suffix(".training"),
            training=Training(epochs=60, final_energy_weight=3000))
    result.save(path)
    path.with_suffix(".training").unlink(missing_ok=True)
