"""The verification of a round as rounds.json keeps it, and the values at the level of DFT."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ....averages import Result
from ....averages.explain import rounded
from ....averages.verdict import worst
from ....base.reasons import (
    OF_MEMBERS,
    OF_REFERENCE,
    Reason,
    WithReasons,
    without_advice,
)
from ....migrations.stored_reasons import with_reasons
from ....verification import Verified
from ....verification.results import USUAL_POINTS

if TYPE_CHECKING:
    from ...common.tables import Dft

CHECK_MAX = 2.5  # largest deviation of new DFT results from a committee, in its errors
# Stages. Single points follow BEGUN, and longer runs MEASURED. OVER_BUDGET lacks the calculations.
# OUTDATED is of another input; its single points serve again where they can.
OUTDATED = "outdated"
BEGUN, MEASURED, ENDED, OVER_BUDGET = "begun", "measured", "ended", "unpaid"


def n_points_of(dft: Dft) -> int:
    """Single points with which each run of a verification begins."""
    return USUAL_POINTS if dft.single_points is None else dft.single_points


def settings_of_verification(dft: Dft) -> list[int]:
    """The keys of [dft] whose change repeats the verification of the last round."""
    settings = [dft.check_atoms or dft.atoms, n_points_of(dft)]
    if dft.no_spin:
        return [*settings, round(dft.ordered_below_K), 1]
    return [*settings, round(dft.ordered_below_K)] if dft.ordered_below_K else settings


@dataclass
class Correction(WithReasons):
    """DFT less the committee, for one number at one temperature."""

    name: str  # as in the origin of its value
    temperature_K: float
    shift: float
    single_point_error: float
    run_error: float  # of the small run, of the orders that are left out, and of the size
    verdict: str = "ok"
    reason_details: list[Reason] = field(default_factory=list)


@dataclass
class Record:
    """The verification of a round."""

    settings: list[int]  # as from `settings_of_verification`
    n_before: int  # calculations before it; while OVER_BUDGET, the budget that it needs
    stage: str = BEGUN
    corrections: list[Correction] = field(default_factory=list)
    uncovered: dict[str, str] = field(default_factory=dict)  # the reason, by observable
    n_single_points: int = 0  # of all its runs
    n_atoms: int = 0
    force_error: float = math.nan  # over the size of the forces; the largest of its runs

    def __post_init__(self) -> None:
        given: list[Any] = self.corrections
        self.corrections = [
            Correction(**with_reasons(x)) if isinstance(x, dict) else x for x in given
        ]

    @property
    def doubts_on_reference(self) -> list[Reason]:
        """The reasons against the settings of DFT, which no further round answers."""
        return [x for own in self.corrections for x in own.reason_details if x.kind in OF_REFERENCE]

    def of(self, value: Result, temperature_K: float) -> DftValue | None:
        """A value of the round at the level of DFT; None if it is not verified."""
        for own in self.corrections:
            if (own.name, own.temperature_K) == (value.origin.name, temperature_K):
                return DftValue(value, own) if math.isfinite(value.mean) else None
        return None


class DftValue(NamedTuple):
    """A value of a committee with its correction."""

    of_model: Result
    correction: Correction

    @property
    def run_error(self) -> float:
        """The error that single points do not reduce."""
        return math.hypot(self.of_model.sampling_error, self.correction.run_error)

    @property
    def doubts_on_run(self) -> list[Reason]:
        """Reasons against the run itself. Those against the model error no longer count."""
        return [reason for reason in self.of_model.reason_details if reason.kind not in OF_MEMBERS]

    @property
    def verdict(self) -> str:
        """The verdict on the correction and on the run."""
        return worst(self.correction.verdict, self.of_model.verdict if self.doubts_on_run else "ok")

    def is_met(self, error: float) -> bool:
        """The verdict is ok, and neither error is larger."""
        largest = max(self.correction.single_point_error, self.run_error)
        return self.verdict == "ok" and largest <= error

    def contradicts(self, error: float) -> bool:
        """The correction is in doubt, or its shift matters and is beyond all errors."""
        own = self.correction
        errors = math.hypot(self.of_model.model_error, own.single_point_error, own.run_error)
        return own.verdict != "ok" or abs(own.shift) > max(error, CHECK_MAX * errors)

    def needs_longer_run(self, error: float) -> bool:
        """True if the committee's own run is all that keeps the value from an error."""
        own = self.correction
        is_in_reach = own.single_point_error <= error and own.run_error < 0.95 * error
        return is_in_reach and not self.is_met(error) and not self.contradicts(error)

    def result(self) -> Verified:
        """The value in the shape of `quorum verify`."""
        value, own = self.of_model, self.correction
        return Verified(
            mean=value.mean + own.shift,
            sampling_error=math.hypot(own.single_point_error, self.run_error),
            model_error=math.nan,
            model_error_noise=math.nan,
            members=np.empty(0),
            verdict=self.verdict,
            reason_details=without_advice(own.reason_details + self.doubts_on_run),
            origin=replace(value.origin, models={}, potentials=("DFT",)),
            single_point_error=own.single_point_error,
            run_error=self.run_error,
            of_model=value,
            shift=own.shift,
        )

    def __str__(self) -> str:
        mean, own = self.of_model.mean + self.correction.shift, self.correction.single_point_error
        text, of_points, of_run = rounded(mean, own, self.run_error, 0.0)
        return f"{text} ± {of_points} (single points) ± {of_run} (run) {self.of_model.unit}".strip()
