"""Recognise the built-in potential among the modules of a model file."""

import re
import zipfile
from pathlib import Path
from typing import Any

from .torchscript import StoredObject

# torch may insert a word into the name of a class
NETWORK = re.compile(r"__torch__\.quorum_md\.models\.density\.(\w+\.)?DensityPotential")
COMMITTEE = re.compile(r"__torch__\.quorum_md\.models\.committee\.(\w+\.)?Committee")
CHARGED = re.compile(r"__torch__\.quorum_md\.models\.density\._charged\.(\w+\.)?ChargedPotential")
_ELECTRONS = re.compile(r"__torch__\.quorum_md\.models\.electrons\.(\w+\.)?HotElectrons")
# Format of a file with charges; one without has format 1. The kernel and the pair style replace the
# code of only those formats that they know.
CHARGED_FORMAT = 2
# Output with the part of the members' total energies in eV that the energies of atoms lack. Only
# members from all weights have one. TorchScript needs the name written out.
REMAINDERS = "quorum::remainders"
REMAINDER_FORMAT = 1  # of their weights
TUNED_REMAINDER_FORMAT = 2  # with the head that they were drawn for, which is not that of the mean
# key in the metadata of a model file
SEEN_KEY = "quorum:fitted_to"  # digests (`labels.digest_of`) of the training data, as a JSON list


def class_of(module: Any) -> str:
    """Name in TorchScript of the class of a module; "" if it is not a module of a file."""
    if isinstance(module, StoredObject):
        return module.class_name
    return str(module._c._type().qualified_name()) if hasattr(module, "_c") else ""


def charges_of(module: Any) -> list[float] | None:
    """Charges (119,) by atomic number that all members of a module share; else None."""
    kind = class_of(module)
    if CHARGED.fullmatch(kind):
        return list(module.charges_e) if module.model_format == CHARGED_FORMAT else None
    if COMMITTEE.fullmatch(kind):
        models = [*module.models.children()]
        first, *others = ((charges_of(model), built_in_cutoff_A(model)) for model in models)
        return None if module.has_baseline or any(x != first for x in others) else first[0]
    inner = getattr(module, "module", None)
    return None if inner is None else charges_of(inner)


def has_built_in_code(path: Path, module: str = "") -> bool:
    """Return whether a file holds code of the built-in potential. This needs no torch."""
    if not zipfile.is_zipfile(path):
        return False
    with zipfile.ZipFile(path) as archive:
        return any(f"quorum_md/models/density{module}" in name for name in archive.namelist())


def may_have_charges(path: Path) -> bool:
    """True if a file holds the code for charges."""
    return has_built_in_code(path, "/_charged")


def built_in_cutoff_A(module: Any) -> float:
    """Shortest cutoff of the built-in potentials behind a module's members; 0 for other models."""
    kind = class_of(module)
    if NETWORK.fullmatch(kind):
        return float(getattr(module, "cutoff_A", 0.0))
    if CHARGED.fullmatch(kind):
        return built_in_cutoff_A(module.short_range)
    if COMMITTEE.fullmatch(kind):
        models = list(module.models.children())
        return min(map(built_in_cutoff_A, models[:-1] if module.has_baseline else models))
    inner = getattr(module, "committee" if _ELECTRONS.fullmatch(kind) else "module", None)
    return 0.0 if inner is None else built_in_cutoff_A(inner)
