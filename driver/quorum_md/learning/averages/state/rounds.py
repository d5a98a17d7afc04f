"""Rounds of `quorum learn`: kept in rounds.json, printed, and drawn."""

from __future__ import annotations

import math
from dataclasses import asdict, replace
from itertools import pairwise
from pathlib import Path
from statistics import stdev
from typing import Any

from ....averages.explain import rounded
from ....base.files import write_json
from ....base.reasons import without_advice
from ....errors import QuorumError
from ....migrations.stored_reasons import with_details, with_reasons
from ...common.loop import ROUNDS, model_of
from ...common.tables import name_teacher_of
from ..alloy import fractions_of
from ..crystal import digest_of_crystal, frame_of_cells, read_cell
from ..figure import Point, draw_errors
from ..input import MELTING_POINT, MIXING_ENTHALPY, LearnFile
from ..observable import digests_of
from . import verified as _verified
from .formats import ROUNDS_FORMAT
from .round import Round, Value
from .verified import (
    BEGUN,
    ENDED,
    OUTDATED,
    OVER_BUDGET,
    DftValue,
    Record,
    settings_of_verification,
)

__all__ = ["CHECK_MAX", "FIGURE", "ROUNDS", "Round", "Rounds", "Value", "model_of", "read_rounds"]

FIGURE = "errors.png"
CHECK_MAX = _verified.CHECK_MAX  # rms error of the last check over the spread of the members
_MOST_TOLD = 6  # values in the last line
# The model error is flat if so many rounds, with so many times the data, leave this part of it.
_FLAT_ROUNDS, _FLAT_DATA, _FLAT_PART = 3, 1.5, 0.9


class Rounds:
    """The rounds of a folder, as far as they belong to the input; `state.folder` has the rules."""

    def __init__(self, file: LearnFile, dft: dict[str, str]) -> None:
        """Read them, if there are some; `dft` tells the settings of DFT, which are noted."""
        self.average, self.dft, self.file = file.settings.average, dft, file
        self.path, self.rounds = file.folder / ROUNDS, list[Round]()
        self.stored = stored = self._read() if self.path.exists() else {}
        self.crystal = stored.get("crystal")
        self.moments = stored.get("moments", {})  # of the elements of alloys
        self.meshes = stored.get("meshes", {})  # k-points of each second crystal, by its digest
        self.second = ""
        if file.settings.transition.has_crystal:
            self.second = digest_of_crystal(read_cell(file, "transition"))
        self.n_earlier = stored.get("n_earlier", 0)  # DFT results before the first round
        now, before = self._runs(), stored.get("runs", {})
        self.other_runs = [key for key in before if before[key] != now.get(key)]
        self.has_other_observable = bool(stored) and stored["average"] != self._target()
        # rounds that were begun without a verification end without one, unless it is asked for
        self._is_former = bool(stored) and not (stored["verifies"] or self.other_runs)
        # rounds that were begun when a melting point was always pinned go on so, unless asked
        self.was_pinning = bool(stored) and stored["was_pinning"] and not self.other_runs
        self._committee = asdict(file.settings.committee)
        for entry in stored["rounds"] if stored and not self.other_runs else ():
            values = [Value(**with_reasons(value)) for value in entry["values"]]
            if self.has_other_observable:
                values = []
            elif self.average.transition:  # its temperature is only a guess
                values = [replace(x, temperature_K=self.average.temperatures_K[0]) for x in values]
            record = entry.get("verification")
            known = {key: x for key, x in entry.items() if key != "verification"}
            known |= {"values": values, "verification": record and Record(**record)}
            self.rounds.append(Round(**known))
        self._n_other_fits = min(stored.get("n_other_fits", 0), len(self.rounds))
        if stored.get("committee", self._committee) != self._committee:
            self._n_other_fits = len(self.rounds)  # rounds with another [committee]
        self._renew_verification()

    def _renew_verification(self) -> None:
        """Forget what the input outdates of the verifications; that of the last round is redone."""
        dft, kelvins, last = self.file.settings.dft, self.average.temperatures_K, self.record
        for entry in self.rounds:
            if self.has_other_observable or not self.verifies:
                entry.verification = None
            elif entry.verification and self.average.transition:
                for correction in entry.verification.corrections:
                    correction.temperature_K = kelvins[0]
        if last is None or not self.verifies:
            return
        entry, settings = self.rounds[-1], settings_of_verification(dft)
        is_paid = last.stage == OVER_BUDGET and dft.calculations >= last.n_before
        is_complete = set(kelvins) <= {value.temperature_K for value in entry.values}
        if is_paid or last.settings != settings or not is_complete:
            serves = last.stage != OVER_BUDGET and last.settings[0] == settings[0]
            serves &= all(x.temperature_K in kelvins for x in last.corrections)
            n_before = last.n_before if serves else entry.n_calculations
            entry.verification = Record(settings, n_before, OUTDATED)

    def _read(self) -> dict[str, Any]:
        """The content of rounds.json in its newest version."""
        content = ROUNDS_FORMAT.read(self.path, "put it back, or give another folder")
        if "runs" not in content:  # version 0 has no crystal either
            average = content["average"]
            content["runs"] = {
                "observable": average["observable"] == MELTING_POINT,
                "pressure_GPa": average["pressure_GPa"],
            }
        if isinstance(is_melting_point := content["runs"]["observable"], bool):  # version 1
            content["runs"]["observable"] = "melting point" if is_melting_point else "crystal"
        content.setdefault("verifies", False)  # version 2
        content.setdefault("was_pinning", content["runs"]["observable"] == "melting point")  # 3
        return content

    def _target(self) -> dict[str, Any]:
        """The keys of the input, and the files, on which the values depend."""
        names, digests = [*self.average.names], digests_of(self.file)
        target: dict[str, Any] = {"observable": names if names[1:] else names[0]}
        target["pressure_GPa"] = self.average.pressure_GPa
        return target | {"files": digests} if digests else target

    def _runs(self) -> dict[str, Any]:
        """The keys of the input on which the runs of all rounds depend."""
        settings = self.file.settings
        structure, run, goal = settings.structure, settings.run, settings.goal
        has_end_members = MIXING_ENTHALPY in self.average.names
        return {
            # observables of one kind of goal share their data and runs
            "observable": f"{goal} and its end members" if has_end_members else goal,
            "formula": structure.formula and fractions_of(structure.formula),
            "pressure_GPa": self.average.pressure_GPa,
            "atoms": structure.atoms,
            "interface": structure.interface if self.average.is_melting_point else "",
            "timestep_fs": run.timestep_fs,
            "engine": run.engine,
            "[transition]": self.second and [self.second, *settings.transition.names],
            "hold_shape": settings.transition.hold_shape,
        }

    def add(self, entry: Round) -> None:
        """Keep a round."""
        self.rounds.append(entry)
        self.save()

    def save(self) -> None:
        """Write rounds.json."""
        rounds = [with_details(entry) for entry in self.rounds]
        for entry in rounds:
            if not entry["verification"]:
                del entry["verification"]
        content: dict[str, Any] = {"dft": self.dft, "average": self._target(), "runs": self._runs()}
        content |= {"crystal": self.crystal, "moments": self.moments, "meshes": self.meshes}
        content |= {"verifies": not self._is_former, "committee": self._committee}
        content |= {"n_other_fits": self._n_other_fits, "was_pinning": self.was_pinning}
        content["frame"] = frame_of_cells(self.file)
        content |= {"n_earlier": self.n_earlier, "rounds": rounds}
        write_json(self.path, ROUNDS_FORMAT.stamped(content))

    @property
    def is_met(self) -> bool:
        """The last two rounds know the averages as well as asked for."""
        last = self.rounds[-2:]
        return len(last) == 2 and all(entry.is_met(self.average) for entry in last)

    @property
    def is_done(self) -> bool:
        """New DFT results agree with the last committee, whose errors or theirs are met."""
        record = self.record
        if record is None and (self.file.settings.dft.single_points or not self.rounds):
            return False
        entry = self.rounds[-1]
        if record is not None and record.stage not in (ENDED, OVER_BUDGET):
            return False
        compared = self.compared(entry)
        if record is None or not record.corrections or not compared:
            return self.is_met and entry.check <= CHECK_MAX and not self.awaits_budget
        if self.is_contradicted(entry):
            return False
        return self.is_met or all((dft or value).is_met(error) for value, dft, error in compared)

    # --- The verification -------------------------------------------------------------------------

    @property
    def verifies(self) -> bool:
        """True if the loop is to end with a verification."""
        n_points = self.file.settings.dft.single_points
        return not self._is_former if n_points is None else n_points > 0

    @property
    def record(self) -> Record | None:
        """The verification of the last round."""
        return self.rounds[-1].verification if self.rounds else None

    def begin_verification(self, n_before: int, stage: str = BEGUN) -> None:
        """Keep the decision on the last round, which depends on a budget that is then spent."""
        settings = settings_of_verification(self.file.settings.dft)
        self.rounds[-1].verification = Record(settings, n_before, stage)
        self.save()

    def compared(self, entry: Round) -> list[tuple[Value, DftValue | None, float]]:
        """The values of a round, each with that of DFT if it has one, and the error asked for."""
        record, errors = entry.verification, self.average.errors
        return [
            (x, record.of(x, x.temperature_K) if record else None, errors[x.observable])
            for x in self._values_in(entry)
        ]

    def is_contradicted(self, entry: Round) -> bool:
        """True if the verification of a round, or the check beside it, speaks against it."""
        record = entry.verification
        if record is None or not record.corrections:
            return False
        is_off = bool(record.uncovered) and not entry.check <= CHECK_MAX
        return is_off or any(x and x.contradicts(error) for _, x, error in self.compared(entry))

    @property
    def awaits_budget(self) -> bool:
        """True if only a verification can end the loop, and the budget lacks it. Three structures
        cannot answer an earlier contradiction."""
        is_unpaid = self.record is not None and self.record.stage == OVER_BUDGET
        return is_unpaid and any(map(self.is_contradicted, self.rounds))

    def excess(self, values: list[Value]) -> float:
        """The largest model error over the one that is asked for; infinite if one is not known."""
        errors = self.average.errors
        ratios = [x.model_error / errors.get(x.observable, min(errors.values())) for x in values]
        return max((math.inf if math.isnan(x) else x for x in ratios), default=math.inf)

    def is_flat_with(self, values: list[Value] | None = None, n_done: int = 0) -> bool:
        """True if the model error no longer falls towards its aim.

        `values` are those of a further round, after `n_done` calculations.
        """
        against = [k for k, entry in enumerate(self.rounds) if self.is_contradicted(entry)]
        rounds = self.rounds[max([self._n_other_fits, *against]) :]
        curve = [(x.n_fitted, self.excess(self._values_in(x))) for x in rounds]
        if values is not None and curve:
            curve.append((n_done, self.excess(values)))
        before = [x for n, x in curve[:-_FLAT_ROUNDS] if _FLAT_DATA * n <= curve[-1][0]]
        best = min((x for _, x in curve[len(before) :]), default=math.inf)
        return bool(before) and max(1.0, _FLAT_PART * min(before)) < best < math.inf

    # --- What it says -----------------------------------------------------------------------------

    def lines(self, number: int) -> list[str]:
        """A round, counted from 0, as text."""
        entry, most = self.rounds[number], self.file.settings.dft.calculations
        failed = f" ({entry.n_failed} failed)" if entry.n_failed else ""
        lines = [
            f"round {number + 1}: {entry.n_fitted} of {most} DFT calculations{failed}; "
            f"{entry.n_members} members, on held-out structures {entry.energy_rmse_meV:.1f} "
            f"meV/atom and {entry.force_rmse_eV_A:.3f} eV/Å off, rms z {entry.rms_z:.1f}"
        ]
        return lines + self._value_lines(entry) + self.last_lines(entry)

    def _value_lines(self, entry: Round) -> list[str]:
        """The values of a round, and their changes with the temperature."""
        lines = []
        for name, error in self.average.errors.items():
            by_name: dict[str, list[Value]] = {}
            for value in entry.of(name):
                by_name.setdefault(value.origin.name, []).append(value)
            for label, values in by_name.items():
                is_alone = label in (name, "") and len(self.average.names) == 1
                start = "  " if is_alone else f"  {label}, "
                lines += [x for value in values for x in self._lines_of(value, error, start)]
                for cold, hot in pairwise(value for value in values if value.members):
                    change, *sizes = rounded(*_change(cold, hot), 0.0)
                    text = f"{change} ± {sizes[0]} (sampling) ± {sizes[1]} (model) {hot.unit}"
                    kelvins = f"from {cold.temperature_K:g} to {hot.temperature_K:g} K"
                    lines.append(f"{start}{kelvins}: {text.strip()}")
        return lines

    def last_lines(self, entry: Round) -> list[str]:
        """The verification of a round, and its check by new structures."""
        lines = self._verification_lines(entry)
        if not math.isnan(entry.check):
            lines.append(f"  last check: new DFT results have rms z {entry.check:.1f}")
        return lines

    def _verification_lines(self, entry: Round) -> list[str]:
        record, lines = entry.verification, list[str]()
        if record is None or record.stage != ENDED:
            return lines
        if record.corrections:
            lines.append(
                f"  verification: {record.n_single_points} single points of {record.n_atoms} "
                f"atoms; forces are off by {record.force_error:.0%}"
            )
        for value, dft, error in self.compared(entry):
            if dft is not None:
                state = dft.verdict
                if dft.correction.verdict == "ok" and dft.contradicts(error):
                    state += ", but beyond the errors of the committee"
                lines.append(f"  DFT, {self._label(value)}   {dft}   {state}")
                lines += [f"    {reason}" for reason in dft.result().reasons]
        return lines + [f"  {x} is not verified: {why}" for x, why in record.uncovered.items()]

    def _label(self, value: Value) -> str:
        """The name of a value, unless it is the only one, and its temperature."""
        if self.average.transition:
            return self.average.transition
        name = "" if self.average.names == (value.origin.name,) else f"{value.origin.name}, "
        return f"{name}{value.temperature_K:g} K"

    def _lines_of(self, value: Value, error: float, start: str) -> list[str]:
        """A value, with the doubts on it. Their advice is left out: the loop acts by itself."""
        facts = without_advice(value.reason_details)
        text = "; ".join(map(str, facts)) if math.isnan(value.mean) else value.with_errors()
        state = "reached" if value.is_met(error) else value.verdict.replace("ok", "not reached")
        name = self.average.transition or f"{value.temperature_K:g} K"
        lines = [f"{start}{name}   {text}   {state}"]
        if not math.isnan(value.mean) and value.verdict != "ok":
            lines += [f"    {fact}" for fact in facts]
        if not math.isnan(value.dft_shift):
            shift = f"{value.dft_shift:+.0f} ± {value.dft_shift_error:.0f} {value.unit}"
            lines.append(f"  the errors on held-out structures would move it by {shift}")
        return lines

    def newest(self) -> list[Value]:
        """The values of the last round, at the temperatures of the input."""
        return self._values_in(self.rounds[-1]) if self.rounds else []

    def _values_in(self, entry: Round) -> list[Value]:
        """The values of a round, at the temperatures of the input."""
        kelvins = self.average.temperatures_K
        return [
            replace(value, observable=name)
            for name in self.average.names
            for kelvin in kelvins
            for value in entry.of(name, kelvin)
        ]

    def _numbers(self) -> str:
        """The newest values that are not invalid, as text; those of DFT where they are known."""
        texts = []
        for value, dft, _ in self.compared(self.rounds[-1]) if self.rounds else ():
            if dft is not None and dft.verdict != "invalid":
                text, verdict = f"DFT {dft}", dft.verdict
            elif value.verdict != "invalid":
                text, verdict = value.with_errors(), value.verdict
            else:
                continue
            is_alone = self.average.names == (value.origin.name,)
            name = "" if is_alone else f"{value.origin.name} = "
            place = "" if self.average.transition else f" at {value.temperature_K:g} K"
            doubt = "" if verdict == "ok" else f" ({verdict})"
            texts.append(f"{name}{text}{place}{doubt}")
        more = [f"and {len(texts) - _MOST_TOLD} more (--status)"] if texts[_MOST_TOLD:] else []
        return ", ".join(texts[:_MOST_TOLD] + more)

    def sentence(self, n_done: int | None = None) -> str:
        """Where the work stands after `n_done` calculations, or after those of the last round."""
        aim, most, numbers = self.average.aim, self.file.settings.dft.calculations, self._numbers()
        if n_done is None:
            n_done = self.rounds[-1].n_calculations if self.rounds else 0
        if self.is_done:
            model = model_of(self.file.folder, len(self.rounds))
            return f"reached: {aim}: {numbers}{self._unverified()}; the potential is {model}"
        aim += f", so far {numbers}" if numbers else ""
        if self.is_stuck:
            cure = "allow a larger error, or change [committee]"
            compared = self.compared(self.rounds[-1])
            if any(x and x.correction.single_point_error > error for _, x, error in compared):
                cure = f"raise single_points and calculations in [dft], {cure}"
            if any(x and x.correction.run_error > 0.95 * error for _, x, error in compared):
                cure = f"verify with larger cells (check_atoms in [dft]), {cure}"
            return (
                f"not reached: {aim}{self._unverified()}; the model error no longer falls, so that "
                f"more rounds do not help: {cure}"
            )
        if self.awaits_budget:
            return f"not reached: {aim}; DFT has contradicted an earlier round{self._unverified()}"
        if n_done >= most:
            return f"not reached: {aim}; all {most} DFT calculations are spent, allow more in [dft]"
        return f"not reached yet: {aim}; resume with `quorum learn {Path(self.file.path).name}`"

    @property
    def is_stuck(self) -> bool:
        """True if the model error is flat, and a verification has had its turn."""
        record = self.record
        has_ended = record.stage in (ENDED, OVER_BUDGET) if record else not self.verifies
        return has_ended and self.is_flat_with() and not self.is_done

    def _unverified(self) -> str:
        """A clause on the values of the last round that are not verified, if there are some."""
        record = self.record
        if record is None:
            return "; not verified (set single_points = 20 in [dft])"
        if record.stage == OVER_BUDGET:
            return f"; not verified (allow {record.n_before} calculations in [dft])"
        return f"; not verified: {', '.join(record.uncovered)}" if record.uncovered else ""

    def draw(self) -> None:
        """Both errors of each temperature against the number of DFT calculations, in errors.png."""
        path, teacher = self.file.folder / FIGURE, name_teacher_of(self.file)
        draw_errors(self.rounds, self.average, path, self.verified_points, teacher)

    @property
    def verified_points(self) -> list[Point]:
        """The values of DFT in all rounds."""
        return [
            (entry.n_calculations, value.observable, value.temperature_K, dft.result())
            for entry in self.rounds
            for value, dft, _ in self.compared(entry)
            if dft is not None
        ]


def _change(cold: Value, hot: Value) -> tuple[float, float, float]:
    """Difference of two averages of one committee, with its sampling error and model error."""
    sampling = math.hypot(cold.sampling_error, hot.sampling_error)
    apart = [b - a for a, b in zip(cold.members, hot.members, strict=True)]
    return hot.mean - cold.mean, sampling, stdev(apart)


def read_rounds(file: LearnFile, dft: dict[str, str]) -> Rounds:
    """The rounds of a folder, which must have begun."""
    if not (file.folder / ROUNDS).exists():
        raise QuorumError(f"{file.folder}: has no round yet; start `quorum learn {file.path}`")
    return Rounds(file, dft)
