"""A MACE with random weights."""

import numpy as np
import torch


def write_mace(path, numbers=(29, 79), channels=4, cutoff_A=4.0, dtype=torch.float64, **options):
    """Write a model of two layers and return its path. The options are those of ScaleShiftMACE."""
    from mace import modules  # before e3nn, whose constants it lets torch load

    # isort: split
    from e3nn import o3

    torch.manual_seed(0)
    blocks = modules.interaction_classes
    defaults = {
        "r_max": cutoff_A,
        "num_bessel": 4,
        "num_polynomial_cutoff": 5,
        "max_ell": 1,
        "num_interactions": 2,
        "interaction_cls": blocks["RealAgnosticResidualInteractionBlock"],
        "interaction_cls_first": blocks["RealAgnosticInteractionBlock"],
        "num_elements": len(numbers),
        "hidden_irreps": o3.Irreps(f"{channels}x0e+{channels}x1o"),
        "MLP_irreps": o3.Irreps("4x0e"),
        "atomic_energies": -1.0 - np.arange(len(numbers)),
        "avg_num_neighbors": 1,
        "atomic_numbers": [*numbers],
        "correlation": 2,
        "gate": torch.nn.functional.silu,
        "atomic_inter_scale": 1.0,
        "atomic_inter_shift": 0.0,
    }
    torch.save(modules.ScaleShiftMACE(**defaults | options).to(dtype), path)
    return path
