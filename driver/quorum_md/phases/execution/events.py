"""The events of single jobs. All are logged, and only unexpected ones are printed."""

from __future__ import annotations

from ...base.files import CONTINUE, writing
from ...base.progress_log import logger
from ...base.reasons import Kind, kind_of
from ..blocks.store import Block, has_fixed_fraction
from ..planning.job_kinds import describe_failure, get_job_kind
from ..planning.jobs import Job
from ..system.phase import Phase
from ..system.system import System

FILE = "events.log"


class Events:
    """The events of the jobs of one group of ranks."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._told: set[tuple[str, Kind]] = set()  # by the name of the phase

    def note(self, phase: Phase, job: Job, block: Block) -> None:
        """Log a block that has left its phase or lost its swaps."""
        is_member = job.member is not None
        state = job.state._replace(temperature_K=job.member_K) if is_member else job.state
        where = state.words(phase, self._system)
        if has_fixed_fraction(block) and not (job.number or is_member):
            self.log(f"{phase.name} runs without swaps at {where}")
            fact = f"{' and '.join(phase.axis)} differ too much for swaps at {where}"
            self._tell_once(
                phase, Kind.NO_SWAPS, f"{fact}; {phase.name} continues at fixed compositions"
            )
        if not block["change"] or job.is_by_pairs:  # the potential then goes the whole way
            return
        kind = kind_of(block["change"])
        sentence = f"{phase.name} {describe_failure(job.kind)} at {where}: {block['change']}"
        self.log(sentence)
        if kind == Kind.BOILS and not is_member:
            sentence += (
                "; if the diagram needs such states, give pressure_GPa in [state] above the vapour "
                f"pressure, such as {max(0.1, 3 * job.state.pressure_GPa):g}"
            )
        if kind in (Kind.BOILS, Kind.RUN_FAILS) or not get_job_kind(job.kind).is_basic:
            self._tell_once(phase, kind, sentence)

    def log(self, sentence: str) -> None:
        """Add a line to the log file."""
        path = self._system.file.folder / FILE
        with writing(path, CONTINUE), path.open("a", encoding="utf-8") as log:
            log.write(f"{sentence}\n")

    def _tell_once(self, phase: Phase, kind: Kind, sentence: str) -> None:
        is_candidate = any(other.name == phase.name for other in self._system.candidates)
        if not is_candidate and (phase.name, kind) not in self._told:
            self._told.add((phase.name, kind))
            logger.info(sentence)
