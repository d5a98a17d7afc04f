"""Model files: those that come with the package, and those that only other codes evaluate."""

from __future__ import annotations

import re
from pathlib import Path

from ..base.files import reading
from ..errors import QuorumError

# --------------------------------------------------------------------------------------------------
# Advice on files of DeePMD, NEP and ACE, which only their own codes evaluate.


def refuse_foreign(path: Path) -> None:
    """Raise `QuorumError` with the way to use such a file; others pass."""
    with reading(path, "check the file"), open(path, "rb") as file:
        start = file.read(1000)
    in_python = "give members.py instead, with `from {0} import {1}; members = [{1}({2!r})]`"
    if path.suffix == ".pb":
        kind = "DeePMD"
        advice = in_python.format("deepmd.calculator", "DP", str(path))
    elif re.match(rb"nep\w*\s+\d", start):
        kind = "NEP"
        advice = in_python.format("calorine.calculators", "CPUNEP", str(path))
    elif path.suffix in (".ace", ".yace"):
        kind = "ACE"
        advice = "name it in a script with pair_style pace, as docs/how-to/models.md shows"
    else:
        return
    raise QuorumError(f"{path}: is a model of {kind}, which needs its own code; {advice}")


# --------------------------------------------------------------------------------------------------
# The models that come with the package, and the file that the name of a model means.

# Models that come with the package: data/<name>.pt
DATA = Path(__file__).resolve().parent.parent / "data"


def find_model(path: str | Path) -> Path:
    """Find a model file: ``path`` itself, or the model of this name that comes with the package."""
    file = Path(path)
    if file.is_file():
        return file
    shipped = DATA / f"{file.name}.pt"
    if str(path) == file.name and shipped.is_file():
        return shipped
    if file.suffix == ".py":
        raise QuorumError(f"{path}: no such model file; correct the name or its folder")
    names = ", ".join(sorted(p.stem for p in DATA.glob("*.pt")))
    raise QuorumError(f"{path}: no such model file; give a .pt file or a shipped model ({names})")
