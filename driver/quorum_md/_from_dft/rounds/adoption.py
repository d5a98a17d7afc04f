"""The continuation of a folder with a better reference, whose `start` is the former one."""

from __future__ import annotations

from collections.abc import Callable

from ..._active_learning.reference import make_reference
from ..._dft.settings import read_settings
from ..._dft.store import Store
from ..._io.files import CONTINUE, writing
from ..input import DiagramFile, make_start_file

_MOVING = "start.part"


def describe_adoption(file: DiagramFile) -> str:
    """Return a sentence if the results in the folder are those of `start` in [dft]; else ""."""
    start = make_start_file(file)
    if start is file or start.folder.exists():
        return ""
    sentence = f"{file.folder} has the results of {file.settings.dft.start}, which move to start/"
    if (file.folder / _MOVING).exists():
        return sentence
    store = Store(file.folder)
    kept = store.record.settings
    code = make_reference(start).code
    own = read_settings(code, store.calculations / "name", [file.folder])
    function = ":" + code.calculator.rpartition(":")[2]
    is_same = (  # its file may have been renamed
        kept is not None
        and sorted(kept.scripts.values()) == sorted(own.scripts.values())
        and any(word.endswith(function) for word in kept.command.split())
    )
    return sentence if is_same else ""


def adopt_folder(file: DiagramFile, tell: Callable[[str], None]) -> None:
    """Move the work of the former reference to start/, if that is due. It survives a kill."""
    if not (sentence := describe_adoption(file)):
        return
    tell(sentence)
    moving = file.folder / _MOVING
    own = "diagram.json labels.extxyz training.extxyz dft search round-* former-* free_energy.*"
    with writing(moving, CONTINUE):
        moving.mkdir(exist_ok=True)
        for path in [
            x for pattern in (*own.split(), "anchored.*") for x in file.folder.glob(pattern)
        ]:
            path.rename(moving / path.name)
        moving.rename(make_start_file(file).folder)
