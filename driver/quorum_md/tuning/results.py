"""The outcome of a tuning, as numbers and as text."""

import math
import textwrap
from dataclasses import asdict, dataclass
from typing import Any

from ..analysis.reports import as_json
from ..averages import Result
from ..averages.result_rows import rounded
from ..base.text_table import aligned
from ..migrations.pickles import Restorable

_MOST_ERRORS = 2.0  # by which a confirmed value may miss its target


@dataclass(frozen=True)
class Tuned(Restorable):
    """A target, and the quantity before and after the tuning.

    Attributes:
        name: the quantity with its state.
        target, target_error: in the unit of `before`.
        before: the result of the original model.
        expected, expected_error: the value of the tuned model to first order. Its error has the
            sampling error and an estimate of the second order.
        confirmed: the result of a new run with the tuned model; None if there was none.
    """

    name: str
    target: float
    target_error: float
    before: Result
    expected: float
    expected_error: float
    confirmed: Result | None = None

    @property
    def is_reached(self) -> bool:
        """True if a new run has the target within two standard errors of both."""
        if self.confirmed is None:
            return False
        error = math.hypot(self.confirmed.sampling_error, self.target_error)
        return bool(abs(self.confirmed.mean - self.target) <= _MOST_ERRORS * error)


@dataclass(frozen=True)
class ForceChange(Restorable):
    """The cost of a tuning in one set of structures: rms components in eV/Å.

    The errors against DFT are NaN for structures without labels.
    """

    name: str
    forces_eV_A: float
    change_eV_A: float
    error_before_eV_A: float = math.nan
    error_after_eV_A: float = math.nan


@dataclass(frozen=True)
class Tuning(Restorable):
    """A tuned model. `str` gives the tables of `quorum tune`.

    Attributes:
        model: the file that was written.
        targets, forces: what was gained, and what it cost.
        notes: sentences on the limits, and on what to do next.
        is_met: False if a new run has missed a target, or is not "ok".
    """

    model: str
    targets: list[Tuned]
    forces: list[ForceChange]
    notes: list[str]
    is_met: bool

    def report(self) -> dict[str, Any]:
        """The content of `quorum tune --json`."""
        targets = [
            vars(x)
            | {"before": x.before.numbers(), "confirmed": x.confirmed and x.confirmed.numbers()}
            for x in self.targets
        ]
        own = {"targets": targets, "forces": [asdict(x) for x in self.forces]}
        return dict(as_json(vars(self) | own))

    def __str__(self) -> str:
        wrap = textwrap.TextWrapper(98, subsequent_indent="  ", break_on_hyphens=False)
        wrap.break_long_words = False
        notes = "\n".join(map(wrap.fill, self.notes))
        return "\n\n".join(["\n".join(self._of_targets()), "\n".join(self._of_forces()), notes])

    def _of_targets(self) -> list[str]:
        rows, reasons = [["quantity", "before", "target", "after", "verdict"]], []
        for x in self.targets:
            name = x.name + (f" / {x.before.unit}" if x.before.unit else "")
            before = _with_error(x.before.mean, x.before.sampling_error)
            target = _with_error(x.target, x.target_error) if x.target_error else f"{x.target:.6g}"
            after, verdict = _with_error(x.expected, x.expected_error), "not confirmed"
            if x.confirmed is not None:
                after = _with_error(x.confirmed.mean, x.confirmed.sampling_error)
                verdict = x.confirmed.verdict + ("" if x.is_reached else ", missed")
            rows.append([name, before, target, after, verdict])
            reasons.append(x.confirmed.reasons if x.confirmed else [])
        return aligned(rows, reasons)

    def _of_forces(self) -> list[str]:
        rows = [["rms forces / (eV/Å)", "size", "change", "", "error against DFT"]]
        for x in self.forces:
            errors = f"{x.error_before_eV_A:.3f} → {x.error_after_eV_A:.3f}"
            part = f"{100 * x.change_eV_A / x.forces_eV_A:.1f} %"
            numbers = f"{x.forces_eV_A:.3f}", f"{x.change_eV_A:.3f}", part
            rows.append([x.name, *numbers, "" if math.isnan(x.error_after_eV_A) else errors])
        return aligned(rows if any(row[-1] for row in rows[1:]) else [row[:-1] for row in rows])


def _with_error(value: float, error: float) -> str:
    return " ± ".join(rounded(float(value), float(error), math.nan, math.nan)[:2])
