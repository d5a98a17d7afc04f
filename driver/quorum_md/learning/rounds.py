"""Rounds of `quorum learn`: kept in rounds.json, printed, and drawn."""

from __future__ import annotations

import math
from dataclasses import asdict, dataclass, field, replace
from itertools import pairwise
from pathlib import Path
from statistics import stdev
from typing import Any

from ..averages.explain import rounded
from ..errors import QuorumError
from ..figures import GREY, colors, legend, new_panels, save, style
from ..figures.draw import mark_verdicts
from ..files import write_json
from ._formats import read_versioned, versioned
from .input import MELTING_POINT, MEMBERS_MIN, Average, LearnFile

ROUNDS, FIGURE = "rounds.json", "errors.png"
_FORMAT = "quorum-md rounds"
CHECK_MAX = 2.5  # rms error of the last check over the spread of the members


@dataclass
class Value:
    """The average at one temperature; NaN where the run left what the committee knows."""

    temperature_K: float
    mean: float = math.nan
    sampling_error: float = math.nan
    model_error: float = math.nan  # or its upper bound
    verdict: str = "invalid"
    reasons: list[str] = field(default_factory=list)
    unit: str = ""
    members: list[float] = field(default_factory=list)  # the average by each
    # of a melting point: its shift by the errors on held-out structures, and the error of this
    dft_shift: float = math.nan
    dft_shift_error: float = math.nan

    @property
    def is_unknown(self) -> bool:
        """The runs did not even give an error."""
        return math.isnan(self.mean) and math.isnan(self.model_error)

    def is_met(self, error: float) -> bool:
        """The average is ok, and neither of its errors is larger."""
        return self.verdict == "ok" and max(self.sampling_error, self.model_error) <= error


@dataclass
class Round:
    """A committee, its errors on held-out structures, and the averages that it gives."""

    n_calculations: int  # with those that failed
    n_failed: int
    n_members: int
    rms_z: float  # error over spread
    energy_rmse_meV: float  # per atom
    force_rmse_eV_A: float
    values: list[Value]
    check: float = math.nan  # rms error over spread of new DFT results; NaN: not checked

    def at(self, temperature_K: float) -> Value:
        """The average at a temperature of the input."""
        same = (value for value in self.values if value.temperature_K == temperature_K)
        return next(same, Value(temperature_K))

    def is_met(self, average: Average) -> bool:
        """All averages are known well enough, by enough members to tell the model error."""
        values = map(self.at, average.temperatures_K)
        return self.n_members >= MEMBERS_MIN and all(x.is_met(average.error) for x in values)


class Rounds:
    """The rounds of a folder, as far as they belong to the input; `_folder` has the rules."""

    def __init__(self, file: LearnFile, dft: dict[str, str]) -> None:
        """Read them, if there are some; `dft` tells the settings of DFT, which are noted."""
        self.average, self.dft, self.file = file.settings.average, dft, file
        self.path, self.rounds = file.folder / ROUNDS, list[Round]()
        self._stored = stored = self._read() if self.path.exists() else {}
        self._crystal = stored.get("crystal")
        self._n_earlier = stored.get("n_earlier", 0)  # DFT results before the first round
        now, before = self._runs(), stored.get("runs", {})
        self._other_runs = [key for key in before if before[key] != now.get(key)]
        self._has_other_observable = bool(stored) and stored["average"] != self._target()
        for entry in stored["rounds"] if stored and not self._other_runs else ():
            values = [Value(**value) for value in entry["values"]]
            if self._has_other_observable:
                values = []
            elif self.average.is_melting_point:  # its temperature is only a guess
                values = [replace(values[0], temperature_K=self.average.temperatures_K[0])]
            self.rounds.append(Round(**entry | {"values": values}))

    def _read(self) -> dict[str, Any]:
        """The content of rounds.json in its newest version."""
        content = read_versioned(self.path, _FORMAT, "put it back, or give another folder")
        if "runs" not in content:  # version 0 has no crystal either
            average = content["average"]
            content["runs"] = {
                "observable": average["observable"] == MELTING_POINT,
                "pressure_GPa": average["pressure_GPa"],
            }
        return content

    def _target(self) -> dict[str, Any]:
        return {"observable": self.average.observable, "pressure_GPa": self.average.pressure_GPa}

    def _runs(self) -> dict[str, Any]:
        """The keys of the input on which the runs of all rounds depend."""
        structure, run = self.file.settings.structure, self.file.settings.run
        return {
            "observable": self.average.is_melting_point,  # other observables share their runs
            "pressure_GPa": self.average.pressure_GPa,
            "atoms": structure.atoms,
            "interface": structure.interface if self.average.is_melting_point else "",
            "timestep_fs": run.timestep_fs,
            "engine": run.engine,
        }

    def add(self, entry: Round) -> None:
        """Keep a round."""
        self.rounds.append(entry)
        self.save()

    def save(self) -> None:
        """Write rounds.json."""
        rounds = [asdict(entry) for entry in self.rounds]
        content: dict[str, Any] = {"dft": self.dft, "average": self._target(), "runs": self._runs()}
        content |= {"crystal": self._crystal, "n_earlier": self._n_earlier, "rounds": rounds}
        write_json(self.path, versioned(_FORMAT, content))

    @property
    def is_met(self) -> bool:
        """The last two rounds know the averages as well as asked for."""
        last = self.rounds[-2:]
        return len(last) == 2 and all(entry.is_met(self.average) for entry in last)

    @property
    def is_done(self) -> bool:
        """New DFT results agree with the last committee, too."""
        return self.is_met and self.rounds[-1].check <= CHECK_MAX

    # --- What it says -----------------------------------------------------------------------------

    def lines(self, number: int) -> list[str]:
        """A round, counted from 0, as text."""
        entry, error = self.rounds[number], self.average.error
        most = self.file.settings.dft.calculations
        failed = f" ({entry.n_failed} failed)" * bool(entry.n_failed)
        lines = [
            f"round {number + 1}: {entry.n_calculations} of {most} DFT calculations{failed}; "
            f"{entry.n_members} members, on held-out structures {entry.energy_rmse_meV:.1f} "
            f"meV/atom and {entry.force_rmse_eV_A:.3f} eV/Å off, rms z {entry.rms_z:.1f}"
        ]
        for value in entry.values:
            text = "; ".join(value.reasons)
            if not math.isnan(value.mean):
                errors = value.sampling_error, value.model_error
                mean, *sizes = rounded(value.mean, *errors, 0.0)
                text = f"{mean} ± {sizes[0]} (sampling) ± {sizes[1]} (model) {value.unit}".strip()
            state = "reached" if value.is_met(error) else value.verdict.replace("ok", "not reached")
            lines.append(f"  {self._name(value)}   {text}   {state}")
            if not math.isnan(value.mean) and value.verdict != "ok":
                lines += [f"    {reason}" for reason in value.reasons]
            if not math.isnan(value.dft_shift):
                shift = f"{value.dft_shift:+.0f} ± {value.dft_shift_error:.0f} {value.unit}"
                lines.append(f"  the errors on held-out structures would move it by {shift}")
        for cold, hot in pairwise(value for value in entry.values if value.members):
            change, *sizes = rounded(*_change(cold, hot), 0.0)
            text = f"{change} ± {sizes[0]} (sampling) ± {sizes[1]} (model) {hot.unit}".strip()
            lines.append(f"  from {cold.temperature_K:g} to {hot.temperature_K:g} K: {text}")
        if not math.isnan(entry.check):
            lines.append(f"  last check: new DFT results are {entry.check:.1f} spreads off")
        return lines

    def _name(self, value: Value) -> str:
        """Label of a value in the table of a round."""
        point = self.average.is_melting_point
        return "melting point" if point else f"{value.temperature_K:g} K"

    def sentence(self, n_done: int | None = None) -> str:
        """Where the work stands after `n_done` calculations, or after those of the last round."""
        average, most = self.average, self.file.settings.dft.calculations
        if n_done is None:
            n_done = self.rounds[-1].n_calculations if self.rounds else 0
        aim = f"{average.observable} to ± {average.error:g}"
        if self.is_done:
            return (
                f"reached: {aim}; the potential is {model_of(self.file.folder, len(self.rounds))}"
            )
        if n_done >= most:
            return f"not reached: {aim}; all {most} DFT calculations are spent, allow more in [dft]"
        return f"not reached yet: {aim}; `quorum learn {Path(self.file.path).name}` goes on"

    def draw(self) -> None:
        """Both errors of each temperature against the number of DFT calculations, in errors.png."""
        kelvins, n_done = self.average.temperatures_K, [x.n_calculations for x in self.rounds]
        verdicts = [[entry.at(kelvin).verdict for entry in self.rounds] for kelvin in kelvins]
        with style():
            figure, (axes,) = new_panels(1)
            for kelvin, color, own in zip(kelvins, colors(len(kelvins)), verdicts, strict=True):
                values = [entry.at(kelvin) for entry in self.rounds]
                for name, shape in (("model", "o-"), ("sampling", "s--")):
                    errors = [getattr(value, f"{name}_error") for value in values]
                    label = f"± {name}" + f", {kelvin:g} K" * (len(kelvins) > 1)
                    axes.plot(n_done, errors, shape, color=color, label=label)
                    mark_verdicts(axes, n_done, errors, own, color)
            axes.axhline(self.average.error, color=GREY, ls=":", label="asked for")
            unit = next((value.unit for value in self.rounds[-1].values if value.unit), "")
            axes.set(xlabel="DFT calculations", ylabel="error" + f" / {unit}" * bool(unit))
            axes.set_yscale("log")
            axes.locator_params(axis="x", integer=True)
            legend(figure, [axes])
            save(figure, self.file.folder / FIGURE)


def _change(cold: Value, hot: Value) -> tuple[float, float, float]:
    """Difference of two averages of one committee, with its sampling error and model error."""
    sampling = math.hypot(cold.sampling_error, hot.sampling_error)
    apart = [b - a for a, b in zip(cold.members, hot.members, strict=True)]
    return hot.mean - cold.mean, sampling, stdev(apart)


def model_of(folder: Path, number: int) -> Path:
    """The committee of a round, counted from 1."""
    return folder / f"round-{number:02d}" / "model.pt"


def read_rounds(file: LearnFile, dft: dict[str, str]) -> Rounds:
    """The rounds of a folder, which must have begun."""
    if not (file.folder / ROUNDS).exists():
        raise QuorumError(f"{file.folder}: has no {ROUNDS}; `quorum learn` has not begun there")
    return Rounds(file, dft)
