"""The fit of the surrogate of a replica exchange.

Only its errors within the sampled ensemble matter, and each round needs a fit. So it is small, goes
on from the former one, and has no made-up structures against a collapse, which would be rejected.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ...lammps.external import own_blas
from ..common.fitter import choose_cutoff_A
from ..common.loop import telling_warnings
from .loop import NEIGHBOURS

_SIZES = {"n_radial": 10, "n_mixed": 24, "n_hidden": 32, "n_members": 4}  # no member is used
_ENERGY_WEIGHT_PER_ATOM = 4.0  # of a frame, as the acceptance depends on its total energy
_EPOCHS = 10, 40  # least and most
_SEEN_ATOMS = 200_000  # by all epochs together, within these limits


def fit_surrogate(frames: Sequence[Atoms], path: Path, former: Path | None, seed: int) -> None:
    """Fit a surrogate to frames of one box, and write it to `path`; raises `QuorumError`."""
    with own_blas():
        from ...models.density.fit import fit_potential
        from ...models.density.training import Training

    n_atoms = len(frames[0])
    volume_A3 = frames[0].get_volume() / n_atoms  # the same in every round
    options: dict[str, Any] = {**_SIZES, "cutoff_A": choose_cutoff_A(NEIGHBOURS, volume_A3)}
    if former:
        options["fine_tune"] = str(former)
    training = Training(
        epochs=int(np.clip(_SEEN_ATOMS / n_atoms / len(frames), *_EPOCHS)),
        final_energy_weight=_ENERGY_WEIGHT_PER_ATOM * n_atoms,
        fence=False,
    )
    with telling_warnings(set()):
        result = fit_potential(
            frames,
            held_out_fraction=0.0,
            last_layer=True,
            threads=1,  # so that the seed decides the result
            seed=seed,
            shown=True,
            training=training,
            **options,
        )
    result.save(path)
