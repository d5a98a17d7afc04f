"""The metadata of a model file, read without torch; and the record of `quorum tune` in them."""

import json
import zipfile
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ..errors import QuorumError
from .files import sha256_of
from .outputs import SHIPPED_MODELS

ALPHA_KEY, ALPHA_ERROR_KEY = "quorum:alpha", "quorum:alpha_error"  # the factor on the spread
SOURCES_KEY = "quorum:sources"  # the name and the SHA-256 of each file in a committee
FIT_KEY = "quorum:fit"  # in the metadata of a fitted model; its value is JSON
TUNED_KEY, TUNED_FORMAT = "quorum:tuned", 1  # in the metadata; its value is JSON


def notes_in(path: Path) -> dict[str, str]:
    """The extra metadata of a metatomic file; empty for any other path."""
    with suppress(OSError, zipfile.BadZipFile, ValueError, KeyError):
        with zipfile.ZipFile(path) as archive:
            (name,) = (x for x in archive.namelist() if x.endswith("extra/model-metadata"))
            return dict(json.loads(archive.read(name))["extra"])
    return {}


def read_fit_options(path: Path) -> dict[str, Any]:
    """Return the options of a file of `quorum fit`; raises `QuorumError` for any other path."""
    if FIT_KEY not in (notes := notes_in(path)):
        raise QuorumError(f"{path}: is missing or no fitted model; put it back from a copy")
    return dict(json.loads(notes[FIT_KEY])["options"])


def fitted_cutoff_A(path: Path) -> float:
    """The cutoff of a file of `quorum fit`; raises `QuorumError` for any other path."""
    return float(read_fit_options(path)["cutoff_A"])


def targets_in(notes: Mapping[str, str]) -> list[dict[str, Any]]:
    """The targets in the metadata of a model, each with "name", "value" and "unit"."""
    return list(json.loads(notes[TUNED_KEY])["targets"]) if TUNED_KEY in notes else []


def as_notes(targets: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Metadata with some targets, if there are any. Of those with one name, the last is kept."""
    kept = [*{target["name"]: target for target in targets}.values()]
    return {TUNED_KEY: json.dumps({"format": TUNED_FORMAT, "targets": kept})} if kept else {}


def carried(*sources: Mapping[str, str]) -> dict[str, str]:
    """The record for a model that is made from others, which have this metadata."""
    return as_notes(target for notes in sources for target in targets_in(notes))


def listed(targets: Iterable[Mapping[str, Any]]) -> str:
    """Targets as "volume at 300 K = 1281.5 Å³; …"."""
    return "; ".join(f"{x['name']} = {x['value']:.6g} {x['unit']}".rstrip() for x in targets)


def count_sources(notes: Mapping[str, str]) -> int:
    """Return the number of files that were joined in a model with this metadata; 0 if none."""
    return len(json.loads(notes.get(SOURCES_KEY, "[]")))


def is_calibrated(notes: Mapping[str, str]) -> bool | None:
    """True if the metadata state a fitted factor on the spread; None for a file of another code."""
    if ALPHA_KEY not in notes:
        return None
    return ALPHA_ERROR_KEY in notes or float(notes[ALPHA_KEY]) != 1


def find_model_file(digest: str, name: str, folder: Path) -> Path | None:
    """Find a model by its name and the start of its SHA-256; None if it is gone or has changed.

    It is looked for from the folder of its run, from the working folder, and in the package.
    """
    file = Path(name)
    places = folder / name, file, folder / file.name, SHIPPED_MODELS / f"{file.stem}.pt"
    return next((x for x in places if notes_in(x) and sha256_of(x).startswith(digest)), None)


def notes_on_tuning(models: Mapping[str, str], folder: Path) -> list[str]:
    """A note for each tuned model among some, which are given as file names by SHA-256."""
    notes = []
    for digest, name in models.items():
        path = find_model_file(digest, name, folder)
        if path and (targets := targets_in(notes_in(path))):
            notes.append(
                f"{Path(name).name} was tuned to {listed(targets)}: these values are not "
                "predictions, and model errors do not include the effects of the tuning"
            )
    return notes
