"""Doubts that a failed correction casts on the other states of its run.

A model that is far from DFT at one state may lack a structure, which it then does not visit at the
others either. Their single points cannot show that. Each state is verified by a command of its own,
so a small file beside the run keeps its outcome.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from ..base.files import Format, write_json
from ..base.reasons import Kind, Reason, doubted
from ..errors import QuorumError, few, warn
from ..runs.run import Run
from .results import Verification

FORMAT = Format("quorum-md verified state", 1)


class Ladder(NamedTuple):
    """The state of a run that is verified, and all states of that run."""

    own: Run
    every: Sequence[Run]

    def list_others(self) -> list[Run]:
        return [run for run in self.every if run.temperature_K != self.own.temperature_K]


def locate_beside(run: Run, word: str) -> Path:
    """Return the place of a file that belongs to one state, as "log.lammps.WORD-800K.json"."""
    # The table of a record is named after its run, as in "records.h5 (run 1)".
    names = *run.table.files[:1], *run.committee_paths
    file = next((name for name in names if Path(name).is_file()), names[0])
    return Path(f"{file}.{word}-{run.temperature_K:g}K.json")


def read_outcomes(ladders: Sequence[Ladder]) -> Iterator[tuple[Run, bool]]:
    """Yield the other states that have been verified, and whether their correction has failed."""
    for run in (run for ladder in ladders for run in ladder.list_others()):
        if (path := locate_beside(run, "verified")).exists():
            outcome = FORMAT.read(path, "remove it, and verify that state again")
            if outcome.get("models") == sorted(run.table.models):
                yield run, bool(outcome.get("has_failed"))


def _name_states(runs: Sequence[Run]) -> str:
    return few([*dict.fromkeys(f"{run.temperature_K:g} K" for run in runs)])


def judge_by_other_states(verification: Verification, ladders: Sequence[Ladder]) -> Verification:
    """Keep the outcome of a verification, and doubt it if another state of its run has failed."""
    has_failed = any(Kind.FAR_FROM_DFT in x.reason_kinds for x in verification.results.values())
    for run in (ladder.own for ladder in ladders if ladder.list_others()):
        outcome = {"models": sorted(run.table.models), "has_failed": has_failed}
        try:
            write_json(locate_beside(run, "verified"), FORMAT.stamped(outcome))
        except QuorumError as error:
            warn(f"the other states of this run will not know of this verification: {error}")
    outcomes = [*read_outcomes(ladders)]
    if has_failed and (passed := [run for run, is_far in outcomes if not is_far]):
        note = f"this failure also makes the earlier correction at {_name_states(passed)} doubtful"
        return replace(verification, notes=[*verification.notes, note])
    failed = [run for run, is_far in outcomes if is_far]
    if has_failed or not failed:
        return verification
    doubt = Reason(
        Kind.FAR_FROM_DFT,
        f"the correction of this run has failed at {_name_states(failed)}, so that the model may "
        "miss a structure here too",
        "improve the model there, or verify that state again if its DFT was at fault",
    )
    results = {name: doubted(result, doubt) for name, result in verification.results.items()}
    return replace(verification, results=results, is_far_elsewhere=True)
