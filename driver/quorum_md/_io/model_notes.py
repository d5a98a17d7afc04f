"""The metadata of a model file, read without torch; and the record of `quorum tune` in them."""

import json
import zipfile
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ..errors import QuorumError
from .files import sha256_of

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


def notes_on_tuning(models: Mapping[str, str], folder: Path) -> list[str]:
    """A note for each tuned model among some, which are given as file names by SHA-256.

    A file is looked for from the folder of its run, and from the working folder.
    """
    notes = []
    for digest, name in models.items():
        for path in (folder / name, Path(name), folder / Path(name).name):
            if (targets := targets_in(notes_in(path))) and sha256_of(path).startswith(digest):
                notes.append(
                    f"{Path(name).name} was tuned to {listed(targets)}: these values are not "
                    "predictions, and model errors do not include the effects of the tuning"
                )
                break
    return notes
