"""Results for structures: from the store if it has them, else from the DFT code.

A method is known by its results: every start computes one stored structure again. A command may
wait in a queue, so this *control* goes into its first batch, unless one of its files has changed.
During a run, these files are watched for a command and for a calculator.
"""

from __future__ import annotations

import math
import shutil
import time
from collections import Counter
from collections.abc import Callable, Collection, Generator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from itertools import chain, takewhile
from pathlib import Path
from time import sleep

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ...base.files import OutOfTime as OutOfTime
from ...base.progress_log import logger
from ...errors import QuorumError, few, progress
from ...structures.absurd_labels import find_absurd_labels
from ...structures.consistency import check_label_units
from ...units import EV_A3_GPA
from . import moments
from .electrons import read_smearing
from .inputs import ELECTRONIC_TEMPERATURE, FINER_MESH, MOMENTS, PURPOSE, bare, name_of, stated
from .jobs import (
    INPUT,
    UNFINISHED,
    Deferred,
    InQueue,
    Job,
    Refused,
    read_failed_attempts,
    side_by_side,
)
from .reference import Reference
from .settings import Settings, has_grown, read_settings
from .store import FAILED, NAME, Store
from .workers import Workers

# --------------------------------------------------------------------------------------------------
# A batch of calculations, in as many portions as the limits of a queue require.

_RETRY_S = 60.0  # after a portion of which Slurm has accepted nothing


class NeedsUser(QuorumError):
    """The loop cannot go on by itself."""


class Submitted(OutOfTime):
    """Batch jobs, whose numbers are the arguments, are in the queue, and nobody waits for them."""


def run_batch(
    jobs: Sequence[Job],
    reference: Reference,
    left_s: Callable[[], float | None],
) -> Generator[tuple[str, str], None, None]:
    """Run jobs, and yield the name and the problem of each one that ends.

    Raises:
        OutOfTime: `left_s()` seconds have passed.
        Submitted: the reference only submits, and jobs are in the queue or wait for a place there.
        NeedsUser: Slurm refuses a job for a reason that will not pass.
    """
    earlier = {number for job in jobs for number in job.read_submitted()}
    with progress(len(jobs), "DFT", "structures") as bar:
        while jobs:
            queued: dict[str, Job] = {}
            deferred: list[Job] = []
            with closing(_run_portion(jobs, reference, left_s)) as ended:
                for job, outcome in ended:
                    if isinstance(outcome, InQueue):
                        queued |= dict.fromkeys(outcome.split(), job)
                    elif isinstance(outcome, Deferred):
                        if not deferred:
                            logger.info(
                                f"Slurm takes no more jobs now ({outcome}); the rest follows later"
                            )
                        deferred.append(job)
                    else:
                        yield job.folder.name, outcome
                        bar.update()
            if reference.submits_only and (queued or deferred):
                numbers = sorted(queued, key=int)
                # a full queue needs a place for the job that continues the run
                can_spare = deferred and len(numbers) > 1 and numbers[-1] not in earlier
                if can_spare and queued[numbers[-1]].withdraw():
                    numbers.pop()
                raise Submitted(*numbers)
            if len(deferred) == len(jobs):
                if (seconds := left_s()) is not None and seconds < _RETRY_S:
                    raise OutOfTime
                sleep(_RETRY_S)
            jobs = deferred


def _run_portion(
    jobs: Sequence[Job], reference: Reference, left_s: Callable[[], float | None]
) -> Generator[tuple[Job, str], None, None]:
    """Yield each job with its outcome. A refusal is raised last, so as to cancel no other job."""
    refusal = ""
    try:
        with closing(side_by_side(jobs, reference.executor, reference.n_parallel, left_s)) as ended:
            for job, outcome in ended:
                if isinstance(outcome, Refused):
                    refusal = f"{job.folder}: Slurm has refused the job ({outcome})"
                else:
                    yield job, outcome
    except TimeoutError:
        raise OutOfTime from None
    if refusal:
        raise NeedsUser(f"{refusal}; correct its script or options, and start again")


# --------------------------------------------------------------------------------------------------
# The comparison of a method's new results with those that were stored for it.

# Largest differences of two results of one method, which are well below the errors of any fit.
_TOLERANCES = {"energy": (0.2, "meV per atom"), "forces": (0.005, "eV/Å"), "stress": (0.05, "GPa")}
_NOISE_FACTOR = 5.0  # on the range of repeated results; with three, noise exceeds it once in 70
_MOVED_EV_A = 0.05  # smaller forces are those of a perfect crystal
_THERMAL_EV_A = 0.5


def rank_for_comparison(results: Sequence[Atoms]) -> list[Atoms]:
    """Sort results so that the first is a small one with all elements and with thermal forces.

    Among equals the oldest comes first, as it also shows a change in the middle of a run.
    """

    def rank(atoms: Atoms) -> tuple[float, ...]:
        force_eV_A = min(np.abs(atoms.get_forces()).max(), _THERMAL_EV_A)
        return -len({*atoms.numbers}), force_eV_A < _MOVED_EV_A, len(atoms), -force_eV_A

    return sorted((x for x in results if x.info.get(PURPOSE) != FINER_MESH), key=rank)


def describe_differences(repeats: Sequence[Atoms], stored: Atoms) -> str:
    """Say in what new results of a structure differ from the stored one, beyond their scatter."""
    factors = {"energy": 1e3 / len(stored), "forces": 1.0, "stress": EV_A3_GPA}
    texts = []
    for name, (tolerance, unit) in _TOLERANCES.items():
        if all(name in x.calc.results for x in (stored, *repeats)):
            values = np.array([x.calc.results[name] for x in repeats])
            changes = factors[name] * (values - stored.calc.results[name])
            change = np.abs(changes.mean(axis=0)).max()
            if change > max(tolerance, _NOISE_FACTOR * np.ptp(changes, axis=0).max()):
                texts.append(f"the {name} by {change:.3g} {unit}")
    return ", ".join(texts)


# --------------------------------------------------------------------------------------------------
# Results for structures: from the store if it has them, else from the DFT code.

_MOST_FAILURES, _FEW_FAILURES = 0.2, 4  # part of all calculations that may fail, or these
N_ATTEMPTS = 3  # at a calculation that ends without an output
_N_REPEATS = 3  # of a structure whose new result differs, to measure the noise of a calculator
_CONTROL = "again-resumed"  # begins the names of the folders of a control, until it is judged


class OtherSettings(QuorumError):
    """The settings of DFT give other results than those that are kept."""


@dataclass(frozen=True)
class Budget:
    """Most calculations in a folder, and the time limit on the clock `time.monotonic`."""

    calculations: float = math.inf
    end: float = math.inf

    def left_s(self) -> float | None:
        """Seconds until the time limit; None if there is none."""
        return None if math.isinf(self.end) else max(0.0, self.end - time.monotonic())


@dataclass
class Labeller:
    """A reference method that fills a store."""

    reference: Reference
    store: Store
    budget: Budget = Budget()
    ignored: Collection[Path] = ()  # files that scripts may name, but that are no settings
    # the input for a result of another run, with its k-points; None if that cannot be known
    as_input: Callable[[Atoms], Atoms | None] = bare

    def __post_init__(self) -> None:
        self.code = self.reference.code
        self._has_begun = self._has_warned = False
        self._needs_control = bool(self.code.command and self.store.own)
        self._n_running = 0  # calculations that are begun or queued, and not yet in the store
        self._absurd: dict[str, str] = {}  # faults of results, by name
        self._screened: list[str] = []  # names of the results among which these were sought
        is_reused = self.code.reuse_process and self.reference.executor is None
        self._workers = (
            Workers(self.code.loader(), self.reference.n_parallel) if is_reused else None
        )

    def close(self) -> None:
        """End the processes that are kept for further calculations."""
        if self._workers:
            self._workers.close()

    @property
    def frames(self) -> list[Atoms]:
        """All structures with results, in the order of their calculation."""
        frames = self.store.frames
        return [*frames] if self.reference.stress else [_without(x, "stress") for x in frames]

    @property
    def training_temperature_K(self) -> float:
        """The electronic temperature of the training data. Their first result fixes it."""
        for atoms in self.store.frames:
            if ELECTRONIC_TEMPERATURE in atoms.info and PURPOSE not in atoms.info:
                return float(atoms.info[ELECTRONIC_TEMPERATURE])
        return self.reference.electronic_temperature_K

    @property
    def follows_electronic_temperature(self) -> bool:
        """True if the code's scripts or results show that it uses the electronic temperature."""
        smearings = {read_smearing(atoms) for atoms in self.store.frames} - {None}
        return len(smearings) > 1 or self.reference.reads(ELECTRONIC_TEMPERATURE)

    @property
    def training_frames(self) -> list[Atoms]:
        """The sound results that one potential can be fitted to: of one smearing and mesh."""
        frames = [x for x in self.frames if x.info.get(PURPOSE) != FINER_MESH]
        if self.follows_electronic_temperature:
            kelvin = self.training_temperature_K
            frames = [
                x for x in frames if abs(x.info.get(ELECTRONIC_TEMPERATURE, kelvin) - kelvin) < 1
            ]
        return self._drop_absurd(frames)

    def _drop_absurd(self, frames: Sequence[Atoms]) -> list[Atoms]:
        """Return the results without those that cannot be right, each of which is named once."""
        names = [x.info[NAME] for x in frames]
        if names != self._screened:
            found = {names[k]: fault for k, fault in find_absurd_labels(frames).items()}
            for name in (x for x in found if x not in self._absurd):
                logger.info(f"{self.store.calculations / name}: is not fitted to, as {found[name]}")
            self._absurd = found
            self._screened = names
        return [x for x in frames if x.info[NAME] not in self._absurd]

    @property
    def n_left(self) -> float:
        """Calculations that the budget still allows."""
        return self.budget.calculations - self.store.n_done

    def label(self, structures: Sequence[Atoms], extra: int = 0, n_spare: int = 0) -> list[Atoms]:
        """Results of structures, without those that fail or exceed the budget plus `extra`.

        Calculations that leave no output are repeated, unless they are `n_spare` or fewer.
        Raises `OutOfTime` at the time limit, `OtherSettings`, and `NeedsUser` if too many
        calculations fail or units cannot be right.
        """
        store, wanted = self.store, {name_of(atoms): atoms for atoms in structures}
        self.confirm()
        for name in set(store.failures) & set(wanted):  # a mended script tries them again
            if store.stamp_of(name)[1:] not in ([], [self._settings().comments]):
                store.forget(name)
        self._calculate_missing(wanted, extra, 1 if n_spare and store.own else N_ATTEMPTS)
        failed = set(store.failures) & set(wanted)
        if len(failed) > n_spare:
            for name in failed:
                if store.can_repeat(name, N_ATTEMPTS):
                    store.reopen(name)
            self._calculate_missing(wanted, extra, N_ATTEMPTS)
        store.describe_former(structures)
        # neighbours in the list are compared, so the order is not that in which jobs happen to end
        order = {name: k for k, name in enumerate(wanted)}
        frames = sorted(self.frames, key=lambda atoms: order.get(atoms.info[NAME], -1))
        try:
            comparable = [x for x in frames if x.info.get(PURPOSE) != FINER_MESH]
            check_label_units(for_units(comparable), str(store.path))
        except QuorumError as error:
            self.reject()
            raise NeedsUser(str(error)) from error
        return [atoms for atoms in frames if atoms.info[NAME] in wanted]

    def _calculate_missing(self, wanted: dict[str, Atoms], extra: int, n_attempts: int) -> None:
        while (missing := self.missing([*wanted.values()])) and self.n_left + extra > 0:
            names = missing[: int(min(len(missing), self.n_left + extra))]
            self._n_running = len(names)
            try:
                with closing(self._run_batch({x: wanted[x] for x in names}, n_attempts)) as ended:
                    for name, problem in ended:
                        self._take(name, problem, names)
                        self._n_running -= 1
            finally:
                self._n_running = 0

    def _run_batch(
        self, structures: dict[str, Atoms], n_attempts: int
    ) -> Generator[tuple[str, str], None, None]:
        """As `_run`, but a control that is due must pass first. Else the batch ends at once."""
        store = self.store
        own = rank_for_comparison(store.own) if self._needs_control else []
        name = f"{_CONTROL}-{own[0].info[NAME]}" if own else ""
        is_adopted = self.reference.submits_only and (store.calculations / name / INPUT).exists()
        # a start that only collects batch jobs leaves them to the control that went with them
        have_begun = all({*store.stamp_of(x)} & {*store.record.digests} for x in structures)
        if not own or (self.reference.submits_only and have_begun and not is_adopted):
            yield from self._run(structures, n_attempts)
            return
        if not is_adopted:
            store.forget(name)
        asked = store.input_of(own[0].info[NAME])
        repeats = []
        with closing(self._run({name: asked} | structures, n_attempts)) as ended:
            early = [*takewhile(lambda outcome: outcome[0] != name, ended)]
            with suppress(QuorumError, OSError):  # a control that has failed is repeated
                repeats.append(store.result_of(name))
            if has_passed := bool(repeats and not describe_differences(repeats, own[0])):
                self._judge_control(name, repeats, own[0], structures)
                self._needs_control = is_adopted
                yield from chain(early, ended)
        if not has_passed:
            self._judge_control(name, repeats, own[0], structures)
            self._needs_control = is_adopted

    def _judge_control(
        self, name: str, repeats: list[Atoms], kept: Atoms, batch: Collection[str]
    ) -> None:
        """Raise `OtherSettings`, and distrust a batch, unless its control gives the kept result."""
        asked = self.store.input_of(kept.info[NAME])
        while not repeats or (len(repeats) < _N_REPEATS and describe_differences(repeats, kept)):
            repeats.append(self.calculate(asked, f"{name}-{len(repeats)}", N_ATTEMPTS))
        for folder in [*self.store.calculations.glob(f"{name}*")]:
            shutil.rmtree(folder, ignore_errors=True)
        if differences := describe_differences(repeats, kept):
            for other in batch:
                self.store.distrust(other)
            raise OtherSettings(
                f"command: no longer gives the result of {kept.info[NAME]}, but changes "
                f"{differences}; use the program, modules and environment of the first results, "
                "or give another folder"
            )

    def missing(self, structures: Sequence[Atoms]) -> list[str]:
        """Names of the calculations of these structures that have neither ended nor failed."""
        done = self.store.names | set(self.store.failures)
        return [name for name in dict.fromkeys(map(name_of, structures)) if name not in done]

    def reject(self, is_rejected: bool = True) -> None:
        """Note that the results so far are of no use, so that other settings may replace them."""
        if self.store.record.is_rejected != is_rejected:
            self.store.record.is_rejected = is_rejected
            self.store.save_record()

    def calculate(self, atoms: Atoms, name: str, n_attempts: int = 1) -> Atoms:
        """The result of a structure, which is not kept; raises `NeedsUser` if there is none."""
        if not self.reference.submits_only:  # else an earlier start may have submitted it
            self.store.forget(name)
        # the time limit must not let the results of an unchecked calculator pass
        budget = Budget() if self.code.calculator else None
        ((_, problem),) = self._run({name: atoms}, n_attempts, budget)
        try:
            if problem:
                raise QuorumError(problem)
            return self.store.result_of(name)
        except (QuorumError, OSError) as error:
            folder = self.store.calculations / name
            if self.reference.submits_only:
                self.store.forget(name)
            advice = f"fix it in {self.code.calculator}" if self.code.calculator else "fix it"
            raise NeedsUser(f"{folder}: DFT failed because: {error}; {advice}") from error

    def calculate_aside(self, structures: Sequence[Atoms], n_attempts: int) -> list[Atoms | str]:
        """The result of each structure, or why it has none. They stay in the folders of their
        calculations, and count for no budget."""
        wanted = {name_of(atoms): atoms for atoms in structures}
        results: dict[str, Atoms | str] = {}
        with closing(self._run(wanted, n_attempts)) as ended:
            for name, problem in ended:
                try:
                    results[name] = problem or self.store.result_of(name)
                except (QuorumError, OSError) as error:
                    results[name] = str(error)
        return [results[name_of(atoms)] for atoms in structures]

    def _run(
        self, structures: dict[str, Atoms], n_attempts: int, budget: Budget | None = None
    ) -> Generator[tuple[str, str], None, None]:
        """Calculate structures in one batch, and yield the name and the problem of each."""
        reference = self.reference
        settings = self._settings()
        defaults = {ELECTRONIC_TEMPERATURE: self.training_temperature_K}
        jobs = []
        for name, atoms in structures.items():
            folder = self.store.prepare(name, bare(atoms, **defaults | atoms.info))
            job = Job(
                self.code.words(folder / INPUT, folder / UNFINISHED),
                folder,
                f"{settings.digest} {settings.comments}",
                self.code.keep_wave_functions,
                self._workers,
                n_attempts,
                reference.submits_only,
            )
            jobs.append(job)
        return run_batch(jobs, reference, (budget or self.budget).left_s)

    def _take(self, name: str, problem: str, batch: Sequence[str]) -> None:
        """Keep the result of a calculation, or the reason why there is none."""
        store = self.store
        try:
            self.confirm()
        except (QuorumError, OutOfTime):  # nobody knows which settings the batch has read
            for other in set(batch) - store.names:
                store.distrust(other)
            raise
        if any(digest not in store.record.digests for digest in store.stamp_of(name)[:1]):
            store.forget(name)  # it began with settings that are gone
            return
        try:
            if problem:
                raise QuorumError(problem)
            result = store.result_of(name)
            if reason := moments.other_state(result, store.frames):
                raise QuorumError(reason)
        except (QuorumError, OSError) as error:
            store.fail(name, str(error))
            if self._fails_too_often():
                raise NeedsUser(
                    f"{store.calculations / name}: {len(store.failures)} of {store.n_done} DFT "
                    f"calculations failed, this one because: {error}; fix it and start again, "
                    f"which repeats those with {FAILED}"
                ) from error
            logger.info(f"{store.calculations / name}: left out, as {error}")
            return
        if MOMENTS in stated(result) and moments.moments_of(result) is None:
            if not self._has_warned:
                logger.info(
                    f"{store.calculations / name}: the output has no magnetic moments, so that a "
                    "collapsed or flipped state would pass; let DFT write `magmoms`, if it can"
                )
            self._has_warned = True
        if attempts := read_failed_attempts(store.calculations / name):
            logger.info(f"{store.calculations / name}: has been repeated, after: {attempts[-1]}")
        store.add([result])

    def _fails_too_often(self) -> bool:
        return fails_too_often(len(self.store.failures), self.store.n_done, bool(self.store.own))

    # --- Settings ---------------------------------------------------------------------------------

    def read_settings(self) -> Settings:
        """The settings of DFT as the files have them now."""
        ignored = [self.store.folder, *self.ignored]
        return read_settings(self.code, self.store.calculations / "name", ignored)

    def _settings(self) -> Settings:
        """The settings without data files that have appeared since: calculations write those."""
        now, kept = self.read_settings(), self.store.record.settings
        if kept is None or now.scripts != kept.scripts or now.command != kept.command:
            return now
        return replace(now, data={name: x for name, x in now.data.items() if name in kept.data})

    def changes(self) -> list[str]:
        """Names of the files that have changed since the results were made or compared."""
        kept = self.store.record.settings
        return self._settings().changes(kept) if kept else []

    def replaces_rejected(self) -> bool:
        """Return whether the results are rejected, and of other settings; it may calculate."""
        if not self.store.record.is_rejected:
            return False
        return bool(self.changes() or (self.code.calculator and self.compare(self.store.own)))

    def confirm(self) -> None:
        """Make sure that the settings of DFT are those of the results; raises `OtherSettings`."""
        store, record = self.store, self.store.record
        has_begun, self._has_begun = self._has_begun, True
        if not has_begun and (self._fails_too_often() or not store.frames) and store.failures:
            store.forget_failures()
        now, kept = self._settings(), record.settings
        is_due = bool(self.code.calculator and not has_begun and (kept or store.own))
        if kept and now.digest == kept.digest and not is_due:
            return
        changes = now.changes(kept) if kept else []
        logs = []
        if kept and has_begun:
            data = [name for name in changes if name in kept.data and name in now.data]
            logs = [name for name in data if has_grown(self.code.root / name, kept.data[name])]
            logs = logs if store.frames else data
        is_new = logs != changes and now.digest not in record.digests
        if not store.frames:
            if (not logs or logs != changes) and (changes or not kept):
                record.digests.clear()
        elif is_new or is_due:
            key = "calculator" if self.code.calculator else "command"
            names = (key if x == "command" else x for x in changes if x not in logs)
            self._compare_kept(few(names) if is_new else "")
            logs += self.read_settings().changes(now)  # the calculation has written them
        record.settings = replace(now, data={k: x for k, x in now.data.items() if k not in logs})
        record.digests = [*dict.fromkeys([*record.digests, now.digest, record.settings.digest])]
        store.save_record()

    def _compare_kept(self, changed: str) -> None:
        """Raise `OtherSettings` unless a kept result comes out again; `changed` may name files."""
        subject = changed or self.code.calculator
        cause = "has changed; " if changed else ""
        logger.info(f"{subject}: {cause}computing a kept structure again, to compare")
        differences = self.compare(self.store.own or self.store.frames)
        if differences or (changed and differences is None):
            found = f"and with it {differences}" if differences else "and none can be compared"
            raise OtherSettings(
                f"{subject}: has changed since the first results, {found}; put it back, or give "
                "another folder"
            )
        if changed:
            logger.info(f"{changed}: the result is the same")
        if not self.reference.submits_only:  # else an earlier start may have computed it
            self._needs_control = False

    def confirm_earlier(self, frames: Sequence[Atoms], where: str) -> None:
        """Make sure, once, that results of another run agree with the settings of DFT."""
        record, names = self.store.record, {atoms.info[NAME] for atoms in frames}
        own = {atoms.info[NAME] for atoms in self.store.own}
        frames = [atoms for atoms in frames if atoms.info[NAME] not in own]
        if not frames or names & set(record.compared):
            return
        logger.info(f"{where}: computing one of these structures again, to compare")
        if differences := self.compare(frames):
            raise OtherSettings(
                f"{where}: the settings of DFT change {differences}; use the settings that made "
                "these results, or leave them out"
            )
        if differences is None:
            logger.info(
                f"{where}: none is a supercell of this crystal; their settings are not checked"
            )
        record.compared.append(frames[0].info[NAME])
        self.store.save_record()

    def compare(
        self, frames: Sequence[Atoms], change: Callable[[Atoms], Atoms] = Atoms.copy
    ) -> str | None:
        """Calculate one of these results again, and say how it differs; None if none can be.

        `change` makes the new input from the former one. Only a command spends the budget on it.
        """
        for kept in rank_for_comparison(frames):
            name = kept.info[NAME]
            is_own = (self.store.calculations / name / INPUT).exists()
            if (asked := self.store.input_of(name) if is_own else self.as_input(kept)) is not None:
                if ELECTRONIC_TEMPERATURE in kept.info:
                    asked.info[ELECTRONIC_TEMPERATURE] = kept.info[ELECTRONIC_TEMPERATURE]
                return self._repeat(change(asked), kept)
        return None

    def _repeat(self, asked: Atoms, kept: Atoms) -> str:
        name = f"again-{self._settings().digest[:10]}-{name_of(asked)}"
        if self.code.command and self.n_left <= self._n_running:
            raise OutOfTime
        repeats = [self.calculate(asked, name, N_ATTEMPTS)]
        if self.code.command:
            self.store.record.n_compared += 1
            self.store.save_record()
        elif describe_differences(repeats, kept):
            logger.info("the result differs; repeating it, to measure the noise of the calculator")
            while len(repeats) < _N_REPEATS and describe_differences(repeats, kept):
                self.close()  # a calculator that stays loaded would answer from its cache
                repeats.append(self.calculate(asked, name, N_ATTEMPTS))
        return describe_differences(repeats, kept)


def fails_too_often(n_failed: int, n_done: int, has_results: bool) -> bool:
    """Return whether so many of the calculations have failed that the settings must be at fault."""
    return n_failed > (max(_FEW_FAILURES, _MOST_FAILURES * n_done) if has_results else 1)


def _without(atoms: Atoms, name: str) -> Atoms:
    copy, results = atoms.copy(), atoms.calc.results
    copy.calc = SinglePointCalculator(copy, **{k: x for k, x in results.items() if k != name})
    return copy


def for_units(frames: Sequence[Atoms]) -> list[Atoms]:
    """Results for the check of units. One structure at several volumes has no forces there: they
    say nothing on how its energy changes, though a pair potential can be fitted to them."""
    places = (np.rint(1e4 * x.get_scaled_positions(wrap=False)).astype(int) for x in frames)
    keys = [x.numbers.tobytes() + own.tobytes() for x, own in zip(frames, places, strict=True)]
    counts = Counter(keys)
    pairs = zip(frames, keys, strict=True)
    return [_without(atoms, "forces") if counts[key] > 1 else atoms for atoms, key in pairs]
