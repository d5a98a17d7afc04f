"""A MACE model as a metatomic file, by the wrapper that metatrain has for it.

The command line of metatrain would start a training, whose optimiser suits one release of MACE.
"""

from __future__ import annotations

import copy
import warnings
from pathlib import Path
from typing import Any

import torch

from ..errors import QuorumError


def export_mace(calculator: Any, source: Path, path: Path) -> None:
    """Write the model and head of the calculator of a MACE file; raises `QuorumError`."""
    default_dtype = torch.get_default_dtype()
    try:
        torch.set_default_dtype(next(calculator.models[0].parameters()).dtype)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # of e3nn and TorchScript
            _wrap(calculator).export().save(str(path))
    except ImportError as error:
        raise QuorumError(f"{source}: needs metatrain ({error}); pip install metatrain") from error
    except Exception as error:  # the wrapper does not know every architecture of MACE
        fact = f"metatrain cannot convert it ({' '.join(str(error).split()):.200})"
        raise QuorumError(f"{source}: {fact}; give this file itself as the model") from error
    finally:
        torch.set_default_dtype(default_dtype)


def _wrap(calculator: Any) -> Any:
    """Return metatrain's model, with the atomic energies and the scale of the original."""
    from metatrain.composition import train_or_load_composition_model
    from metatrain.experimental.mace.model import MetaMACE
    from metatrain.scaler import train_or_load_scaler
    from metatrain.utils.architectures import get_default_hypers
    from metatrain.utils.data import DatasetInfo
    from metatrain.utils.data.target_info import get_energy_target_info

    original = copy.deepcopy(calculator.models[0])
    if block := getattr(original, "scale_shift", None):  # MACE may store only one as a vector
        block.scale, block.shift = map(
            torch.clone, torch.broadcast_tensors(block.scale, block.shift)
        )
    hypers = get_default_hypers("experimental.mace")["model"]
    hypers |= {"mace_model": original, "mace_head_target": "energy"}
    if len(calculator.available_heads) > 1:
        hypers["mace_head_name"] = calculator.head
    target = get_energy_target_info("energy", {"quantity": "energy", "unit": "eV"})
    model = MetaMACE(hypers, DatasetInfo("angstrom", calculator.z_table.zs, {"energy": target}))
    options = {"train_datasets": [], "batch_size": 1, "is_distributed": False}
    train_or_load_composition_model(
        model.additive_models[0],
        model.get_fixed_composition_weights(),
        other_additive_models=[],
        **options,
    )
    scales = model.get_fixed_scaling_weights() or {"energy": 1.0}
    train_or_load_scaler(model.scaler, additive_models=[], fixed_weights=scales, **options)
    return model
