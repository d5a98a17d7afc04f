"""The comments in which `quorum i-pi` tells the readers of its properties files what it has found.

A notice is one line, ``# quorum: notice 1: {"subject": …}``, with the version of its format.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import pairwise

from .._compat.stored_reasons import restored
from .._io.tables import PathLike, text_blocks
from .._messages.reasons import Kind, Reason

_MARK = "# quorum: notice 1: "


def format_notice(subject: str, content: Mapping[str, str]) -> str:
    """Return the line of a notice, in ASCII."""
    return f"{_MARK}{json.dumps({'subject': subject, **content})}\n"


def read_notices(paths: Iterable[PathLike]) -> list[dict[str, str]]:
    """Return the notices of some properties files, in their order."""
    return [notice for path in paths for notice in _read_file(path)]


def _read_file(path: PathLike) -> Iterator[dict[str, str]]:
    for _, text in text_blocks(path, "i-PI"):
        for line in text.split("\n") if _MARK in text else ():
            if line.startswith(_MARK):
                with suppress(ValueError):  # a killed run has cut it short, and the next repeats it
                    yield json.loads(line.removeprefix(_MARK))


def format_doubt(reason: Reason) -> str:
    """Return the notice of a reason against all results of a run."""
    parts = {"kind": reason.kind.value, "fact": reason.fact, "advice": reason.advice}
    return format_notice("doubt", parts | {"level": reason.level})


def judge_states(notices: Iterable[Mapping[str, str]], first_step: int) -> list[Reason]:
    """Return a reason if a restart after a step has changed the temperature or the pressure."""
    starts = [x for x in notices if x["subject"] == "state"]
    for before, after in reversed([*pairwise(starts)]):
        if before["state"] != after["state"] and int(after["step"]) >= first_step:
            fact = (
                f"at step {after['step']}, a restart changes {before['state']} to {after['state']}"
            )
            advice = "--discard the earlier steps, and give the RESTART as --input"
            return [Reason(Kind.WRONG_ENSEMBLE, fact, advice, "invalid")]
    return []


def list_doubts(notices: Iterable[Mapping[str, str]]) -> list[Reason]:
    """Return the reasons among some notices. Each restart repeats them, so a kind counts once."""
    by_kind = {x["kind"]: x for x in notices if x["subject"] == "doubt"}
    return [
        restored(x["fact"], x["level"], kind).but(advice=x["advice"]) for kind, x in by_kind.items()
    ]
