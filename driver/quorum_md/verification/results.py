"""Results of a verification, and their verdict."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

import numpy as np

from ..analysis.reports import as_json
from ..averages.origin import Origin
from ..averages.result import PlainResult, Result
from ..averages.verdict import MOST_OF_ALL
from ..base.reasons import Kind, Reason, take_sentences, verdict_of
from ..errors import few
from ..migrations.pickles import Restorable
from .difference import Difference
from .reference_terms import describe_cells, judge_spin, write_notes
from .sample import Sample
from .shifts import Shift, describe_size_correction

if TYPE_CHECKING:
    from ..diagram import Diagram, TieLine
    from ..diagram.equilibria import Equilibria

FEWEST_POINTS = 3
USUAL_POINTS, _POINTS_INVALID = 20, 10  # fewer are doubtful, and invalid
MOST_DISTANCE = 0.35  # from the reference, of a model whose results are ok
_DISTANCE_INVALID = 0.6
_FAILED_DOUBTFUL, _FAILED_INVALID = 0.1, 0.3  # parts of the frames that were tried
_FEW_FOR_A_FIT = 64  # `quorum fit` needs two structures for each of its 32 members
_FAR = 4.0  # rest of one frame, in standard deviations of the others, that may be a fault of DFT


@take_sentences
@dataclass(frozen=True, eq=False)
class Verified(PlainResult):
    """A result at the level of DFT. Its `sampling_error` holds both of the errors below.

    It has no members and no model error: the measured errors take their place.

    Attributes:
        single_point_error: the error that more single points reduce.
        run_error: the error that a longer run, or a better model, reduces.
        of_model: the result of the model, with the committee's model error if there is one.
        shift: `mean` less the result of the potential that drove the run.
        k_point_error: the part of `run_error` that more k-points reduce; NaN if not measured.
        compositions: x of each phase at an invariant point of a T–x diagram.
    """

    single_point_error: Any
    run_error: Any
    of_model: Result
    shift: Any
    k_point_error: float = math.nan
    compositions: tuple[Verified, ...] = ()
    cell_error: float = field(default=0.0, repr=False)  # the part of `run_error` from small cells

    def numbers(self) -> dict[str, Any]:
        """The keys of every result in JSON, and these."""
        names = "single_point_error", "run_error", "shift", "k_point_error"
        own = {name: getattr(self, name) for name in names}
        if self.compositions:
            own["compositions"] = [result.numbers() for result in self.compositions]
        shape = {"paired": False, "axes": self.origin.axes, "names": self.origin.parts}
        return super().numbers() | own | shape | {"of_model": self.of_model.numbers()}


def corrected(
    of_model: Result,
    of_driving: Result,
    shift: Shift,
    doubts: Sequence[Reason],
    origin: Origin,
) -> Verified:
    """The result of the driving potential plus a shift, with the `doubts` on that shift."""
    shape = np.shape(of_driving.mean)
    value, point_error, run_error = (
        x.reshape(shape)[()] for x in (shift.value, shift.point_error, shift.run_error)
    )
    run_error = np.hypot(run_error, of_driving.sampling_error)
    unknown = np.full(shape, np.nan)[()]
    # far members concern only the model error, which the corrected result does not have
    inherited = [x for x in of_driving.reason_details if x.kind != Kind.FAR_MEMBERS]
    has_far_members = Kind.FAR_MEMBERS in of_driving.reason_kinds
    verdict = verdict_of(inherited) if has_far_members else of_driving.verdict
    return Verified(
        mean=of_driving.mean + value,
        sampling_error=np.hypot(point_error, run_error),
        model_error=unknown,
        model_error_noise=unknown,
        members=np.empty((0, *shape)),
        verdict=verdict_of(doubts, verdict),
        reason_details=[*dict.fromkeys([*doubts, *inherited])],
        origin=replace(origin, models={}, potentials=("DFT",)),
        single_point_error=point_error,
        run_error=run_error,
        of_model=of_model,
        shift=value,
    )


def doubts_on(
    sample: Sample, difference: Difference, shift: Shift, sampling_error: Any = 0.0
) -> list[Reason]:
    """Reasons against the shift of a result that has this sampling error."""
    n, error, doubts = len(difference.rows), difference.distance, [*sample.doubts]
    doubts += judge_spin(sample)
    if n + len(sample.absurd) < USUAL_POINTS:
        reason = Reason(
            Kind.FEW_SINGLE_POINTS,
            f"{n} {sample.points_word} do not tell their error, expected {USUAL_POINTS}",
            "raise -n, and for results in files add -o",
            level="invalid" if n < _POINTS_INVALID else "doubtful",
        )
        doubts.append(reason)
    n_failed, n_tried = len(sample.failed), len(sample.failed) + len(sample.points)
    if n_failed > max(1, _FAILED_DOUBTFUL * n_tried):
        reason = Reason(
            Kind.FAILED_SINGLE_POINTS,
            f"DFT has failed for {n_failed} of {n_tried} frames of {sample.name}, so that the "
            "others may be a biased sample",
            "let these calculations converge",
            level="invalid" if n_failed > _FAILED_INVALID * n_tried else "doubtful",
        )
        doubts.append(reason)
    squares = np.sum(shift.parts**2, axis=1)
    heaviest = int(squares.argmax())
    # a faulty calculation widens the distance and the error of the run, which must not hide it
    of_others = _measure_distance_without(difference, heaviest)
    run_error = shift.run_error * (of_others / error if of_others < error else 1.0)
    whole = squares.sum() + np.sum(run_error**2) + np.sum(np.square(sampling_error))
    others_eV = np.delete(difference.rest_eV, heaviest)
    is_far = abs(difference.rest_eV[heaviest] - others_eV.mean()) > _FAR * others_eV.std(ddof=1)
    if n >= _POINTS_INVALID and is_far and squares[heaviest] > MOST_OF_ALL * whole:
        reason = Reason(
            Kind.ONE_FRAME,
            f"the frame at step {sample.frames.steps[difference.rows[heaviest]]} of {sample.name} "
            f"makes {squares[heaviest] / whole:.0%} of the squared error",
            "check its calculation, and look at it",
        )
        doubts.append(reason)
        error = of_others
    if error > MOST_DISTANCE:
        is_invalid = error > _DISTANCE_INVALID
        limit = _DISTANCE_INVALID if is_invalid else MOST_DISTANCE
        fact = f"the forces of {sample.name} are off by {difference.force_error:.1%}"
        if not difference.has_forces or difference.force_error <= limit:
            fact = (
                f"the energies of {sample.name} scatter as with an error of {error:.1%} in forces"
            )
        reason = Reason(
            Kind.FAR_FROM_DFT,
            f"{fact} (limit {limit:.0%}), too far for a correction",
            "improve the model first",
            level="invalid" if is_invalid else "doubtful",
        )
        doubts.append(reason)
    return doubts


def _measure_distance_without(difference: Difference, place: int) -> float:
    """Return the distance from the reference without the energy of one single point."""
    energies_eV = difference.energies_eV
    part = np.delete(energies_eV, place).std() / max(energies_eV.std(), 1e-300)
    return difference._replace(energy_error=float(part * difference.energy_error)).distance


def doubts_on_choice(sample: Sample) -> list[Reason]:
    """A doubt unless the single points are those that this command chooses, or evenly spaced."""
    rows, values = sample.rows, sample.extreme_in
    if sample.frames.are_even(rows) or np.isin(rows, sample.choice[: 2 * len(rows) + 5]).all():
        return []
    if values is not None and sample.frames.are_extreme(rows, values):
        return []
    reason = Reason(
        Kind.BIASED_FRAMES,
        "these frames were not chosen for this request, and a choice by another property biases "
        "the result",
        "let -o write frames for it",
    )
    return [reason]


@dataclass(frozen=True)
class Verification(Restorable):
    """Results at the level of DFT, and the evidence for them.

    Attributes:
        results: by the name of the observable.
        temperature_K: temperature of the run; NaN if the small cells have several.
        n_single_points: number of single points; of small cells, of that with the fewest; of a path
            integral, the number of frames, each of which has two.
        force_error: rms error of the model's forces over their size; without forces an estimate.
        notes: sentences on the method, and on what would reduce the errors.
        is_met: False if an error was asked for, and a result is above it or not "ok".
        n_needed: single points that would give that error; infinite if none would.
        tie_lines: of a T–x diagram, at some temperatures; their fractions are `Verified`.
        diagram: the corrected diagram from which the results of a phases.toml are taken.
        method: the name of the reference, such as "SevenNet-0"; "DFT" if it is not known.
    """

    results: dict[str, Verified]
    temperature_K: float
    n_single_points: int
    force_error: float
    notes: list[str]
    is_met: bool = True
    n_needed: float = 0.0
    tie_lines: Sequence[TieLine] = ()
    # for the figure: the difference of each sample, and the results from the first n points
    differences: dict[str, Difference] = field(default_factory=dict, repr=False)
    with_first: Callable[[int], dict[str, Verified]] | None = field(default=None, repr=False)
    lines: Sequence[Sequence[str]] = field(default=(), repr=False)  # the results on each P–T line
    binaries: Sequence[Equilibria] = field(default=(), repr=False)  # T–x, of model and DFT
    # the phase of each sample of a diagram: its place in the diagram's figure, and its name
    phases: Mapping[str, tuple[int, str]] = field(default_factory=dict, repr=False)
    # the settings of DFT in each small cell, for JSON
    cells: Sequence[dict[str, Any]] = field(default=(), repr=False)
    diagram: Diagram | None = field(default=None, repr=False)
    method: str = "DFT"
    is_far_elsewhere: bool = field(default=False, repr=False)  # at another state of its run

    def report(self) -> dict[str, Any]:
        """The content of `quorum verify --json`, which has the form of `quorum reweight`."""
        names = "temperature_K", "n_single_points", "force_error", "notes", "is_met", "method"
        inputs = {name: getattr(self, name) for name in names}
        observables = [result.numbers() for result in self.results.values()]
        lines = {"tie_lines": [x.numbers() for x in self.tie_lines]} if self.binaries else {}
        cells = {"cells": self.cells} if self.cells else {}
        return dict(as_json({"inputs": inputs, "observables": observables, **lines, **cells}))

    def __str__(self) -> str:
        return "; ".join(f"{name} = {result}" for name, result in self.results.items())

    @property
    def distance(self) -> float:
        """The largest distance of the model from the reference, among all samples."""
        return max([self.force_error, *(x.distance for x in self.differences.values())])

    def with_aim(self, error: float | None) -> Verification:
        """Compare the results with an error that was asked for."""
        if error is None:
            return self
        results, n = self.results.values(), self.n_single_points
        is_small = all(np.max(x.sampling_error) <= error for x in results)
        if is_small and all(x.verdict == "ok" for x in results):
            return replace(self, notes=[*self.notes, f"± {error:g}: reached"])
        needed = float(max([USUAL_POINTS, *(_needed(x, n, error) for x in results)]))
        untested = [
            x for own in results for x in own.reason_details if x.kind == Kind.UNTESTED_ORDER
        ]
        needed = max([needed, *(n * reason.shortfall for reason in untested)])
        if math.isinf(needed) and n < USUAL_POINTS:  # so few also make the error of the run vague
            needed = USUAL_POINTS
        if self.is_far_elsewhere or self.distance > MOST_DISTANCE or needed <= n:
            needed, why = math.inf, "the verdict is not ok, and more single points do not fix that"
        elif is_small:
            why = f"the error is small enough, but it takes {needed:.0f} single points to know it"
        elif math.isinf(needed):
            why = "the error of the run alone is larger; run longer, or improve the model"
        else:
            why = f"that takes about {needed:.0f} single points"
        notes = [*self.notes, f"± {error:g}: not reached; {why}"]
        return replace(self, is_met=False, n_needed=needed, notes=notes)

    def with_advice(self, samples: Sequence[Sample], labels: str) -> Verification:
        """Add the command that improves a model which is too far from DFT."""
        if not self.distance > MOST_DISTANCE:
            return self
        model = samples[0].model
        how = "let `quorum\u00a0learn` fit a model to your DFT, or fine-tune yours on these results"
        n_points = sum(len(sample.points) for sample in samples)
        if labels and model and model.name and n_points >= _POINTS_INVALID:
            how = f"quorum fit {labels} --fine-tune {model.name} -o tuned.pt"
            if n_points < _FEW_FOR_A_FIT:
                how += f" --members {n_points // 2}"
            how = how.replace(" ", "\u00a0")  # a command stays on one line
        advice = f"next: {how}; then run again with it, and verify the new run"
        return replace(self, notes=[*self.notes, advice])


def verification_of(
    samples: Sequence[Sample], results: Callable[[int | None], dict[str, Verified]]
) -> Verification:
    """A verification by small cells. `results` uses the first n single points of each, or all."""
    differences = {sample.name: sample.difference() for sample in samples}
    kelvins = [sample.temperature_K for sample in samples]
    notes = [note for x in samples for note in notes_on(x, differences[x.name])]
    return Verification(
        results(None),
        kelvins[0] if np.allclose(kelvins, kelvins[0]) else math.nan,
        min(len(difference.rows) for difference in differences.values()),
        max(difference.force_error for difference in differences.values()),
        [*dict.fromkeys(notes), *write_notes(samples)],
        differences=differences,
        with_first=results,
        cells=describe_cells(samples),
    )


def _needed(result: Verified, n: int, error: float) -> float:
    """Single points that would bring all numbers of a result to an error."""
    room = error**2 - np.square(result.run_error)
    if np.any(room <= 0):
        return math.inf
    return math.ceil(n * np.max(np.square(result.single_point_error) / room))


def notes_on(sample: Sample, difference: Difference) -> list[str]:
    """Sentences on the single points of a sample, and on what the fit makes of them."""
    spread_eV, error = difference.energies_eV.std(ddof=1), difference.force_error
    points = "single points" if sample.n_beads == 1 else f"pairs from {sample.n_beads} beads"
    facts = [
        f"{sample.name}: {len(difference.rows)} {points} in {len(sample.energies_eV)} frames "
        f"of {sample.n_atoms} atoms",
        f"DFT minus model scatters by {spread_eV / sample.kT_eV:.2g} kT",
    ]
    if difference.fit_eV.any():
        facts[-1] += f", after a fit by {difference.rest_eV.std(ddof=1) / sample.kT_eV:.2g} kT"
    unpaired = f"{sample.n_unpaired} of the results lack their second bead; -o writes it"
    unused = [unpaired] if sample.n_unpaired else []
    if sample.failed:
        unused.append(f"{sample.name}: left out, as DFT has failed: {few(sample.failed)}")
    unused += sample.describe_absurd()
    facts += describe_size_correction(sample, difference)
    if difference.has_forces:
        return ["; ".join([*facts, f"forces are off by {error:.0%}"]), *unused]
    missing = "--model, the potential that drove the run"
    if sample.model is not None:
        missing = "forces of DFT in all results"
    return [
        "; ".join([*facts, f"so forces should be off by about {error:.0%}"]),
        f"energies alone were used; with {missing}, the error would be smaller",
        *unused,
    ]
