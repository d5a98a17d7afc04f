"""Recognise the built-in potential among the modules of a model file."""

import re
from typing import Any

from .torchscript import StoredObject

# torch may insert a word into the name of a class
NETWORK = re.compile(r"__torch__\.quorum_md\.models\.density\.(\w+\.)?DensityPotential")
COMMITTEE = re.compile(r"__torch__\.quorum_md\.models\.committee\.(\w+\.)?Committee")
_ELECTRONS = re.compile(r"__torch__\.quorum_md\.models\.electrons\.(\w+\.)?HotElectrons")
# key in the metadata of a model file
SEEN_KEY = "quorum:fitted_to"  # digests (`labels.digest_of`) of the training data, as a JSON list


def class_of(module: Any) -> str:
    """Name in TorchScript of the class of a module; "" if it is not a module of a file."""
    if isinstance(module, StoredObject):
        return module.class_name
    return str(module._c._type().qualified_name()) if hasattr(module, "_c") else ""


def built_in_cutoff_A(module: Any) -> float:
    """Shortest cutoff of the built-in potentials behind a module's members; 0 for other models."""
    kind = class_of(module)
    if NETWORK.fullmatch(kind):
        return float(getattr(module, "cutoff_A", 0.0))
    if COMMITTEE.fullmatch(kind):
        models = list(module.models.children())
        return min(map(built_in_cutoff_A, models[:-1] if module.has_baseline else models))
    inner = getattr(module, "committee" if _ELECTRONS.fullmatch(kind) else "module", None)
    return 0.0 if inner is None else built_in_cutoff_A(inner)
