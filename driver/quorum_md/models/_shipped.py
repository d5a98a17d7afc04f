"""The models that come with the package, and the file that the name of a model means."""

from __future__ import annotations

from pathlib import Path

from ..errors import QuorumError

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
