"""The sections that `averages_of` returns, with their text, their table and their figure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ..averages.result_rows import format_html, format_rows, list_rows
from ..averages.reweighting import Reweighted
from ..base.checks import nearest
from ..base.tables import PathLike
from ..errors import QuorumError
from ..runs.columns import Observable
from ..runs.lammps.thermo_names import ALIASES
from ..runs.run import Run

if TYPE_CHECKING:
    from matplotlib.figure import Figure
    from pandas import DataFrame

_MOST_SHOWN = 6  # sections or observables in a text
_SYNONYMS = ("PotEng", "potential", "energy"), ("Volume", "volume")  # of LAMMPS, i-PI and frames
Results = list[tuple[Observable, Reweighted]]


def name_among(asked: str, names: Sequence[str]) -> str | None:
    """The one of `names` that is meant: LAMMPS's keyword of a column will do ("pe"), and so will
    an observable without its options if that leaves no doubt."""
    asked = f"{asked}()" if f"{asked}()" in names and asked not in names else asked
    asked = asked if asked in names else " → ".join(x.strip() for x in asked.split("->"))
    without_options = [name for name in names if name.partition(":")[0] == asked]
    if asked not in names and len(without_options) == 1:
        return without_options[0]
    column = ALIASES.get(asked, asked)
    same = next((group for group in _SYNONYMS if column in group), ())
    return next((name for name in (asked, column, *same) if name in names), None)


def list_few(words: list[str]) -> str:
    """Join some words; of many, only the first ones and the last."""
    is_long = len(words) > _MOST_SHOWN
    return ", ".join([*words[: _MOST_SHOWN - 1], "…", words[-1]] if is_long else words)


class Section(NamedTuple):
    """Averages at one temperature or pressure, or of one potential."""

    frames: Run
    parts: list[Run]  # the frames that each observable is known in
    results: Results
    potential: str = ""  # name of the potential, with --each potential
    pressure_GPa: float | None = None  # with --each pressure or --at-pressure

    @property
    def name(self) -> str:
        """The potential, the pressure or the temperature, whichever differs between sections."""
        if self.pressure_GPa is not None:
            return f"{self.pressure_GPa:g} GPa"
        return self.potential or f"{self.frames.temperature_K:g} K"

    def __repr__(self) -> str:
        return repr(Sections([self]))

    def _repr_html_(self) -> str:
        return Sections([self])._repr_html_()

    def result(self, name: str) -> Reweighted:
        """The average of one observable."""
        results = {observable.name: result for observable, result in self.results}
        if (known := name_among(name, [*results])) is None:
            raise QuorumError(f"{name}: was not averaged; {nearest(name, results)}")
        return results[known]


class Sections(list[Section]):
    """A list of `Section`, one for each temperature, pressure or potential."""

    def to_pandas(self) -> DataFrame:
        """Return a table with a row for each number of each average.

        Its columns are observable, part, temperature_K, pressure_GPa, potential, mean,
        sampling_error, model_error, model_error_bound, unit and verdict. The part of a curve is its
        place, such as "r = 2.5 Å".
        """
        try:
            from pandas import DataFrame
        except ImportError as error:
            raise QuorumError("to_pandas: needs pandas; pip install 'quorum-md[plot]'") from error
        rows: list[dict[str, Any]] = []
        fields = "mean", "sampling_error", "model_error", "model_error_bound"
        for section in self:
            frames = section.frames
            state = {"temperature_K": frames.temperature_K, "pressure_GPa": frames.pressure_GPa}
            for observable, result in section.results:
                columns = [np.ravel(getattr(result, field)) for field in fields]
                rows += [
                    {"observable": observable.name, "part": part, **state}
                    | {"potential": section.potential or None}
                    | dict(zip(fields, numbers, strict=True))
                    | {"unit": result.unit, "verdict": result.verdict}
                    for part, *numbers in zip(list_rows(result), *columns, strict=True)
                ]
        return DataFrame(rows)

    def plot(self, filename: PathLike | None = None) -> Figure:
        """Draw all averages against the temperature or the pressure, as `quorum plot` does.

        A notebook displays the figure. `filename` is a PNG, PDF or SVG file to write.
        """
        from ..figures.results import Point, draw_results

        points = [
            Point(
                result,
                x.frames.temperature_K if x.pressure_GPa is None else x.pressure_GPa,
                x.potential,
            )
            for x in self
            for _, result in x.results
        ]
        fixed = {True: "V", False: "p", None: ""}[self[0].frames.constant_volume]
        against = "T / K" if self[0].pressure_GPa is None else "P / GPa"
        return draw_results(points, against, filename, fixed)

    def __repr__(self) -> str:
        names = dict.fromkeys(x.name for section in self for x, _ in section.results)
        verdicts = [result.verdict for section in self for _, result in section.results]
        counts = ", ".join(f"{verdicts.count(x)} {x}" for x in dict.fromkeys(verdicts))
        return f"<{list_few([*names])} at {list_few([x.name for x in self])}: {counts}>"

    def __str__(self) -> str:
        lines = []
        for section in self:
            for observable, result in section.results:
                lines.append(f"{observable.name} at {section.name}: {result}")
                lines += [f"  {reason}" for reason in result.reasons]
        return "\n".join(lines)

    def _repr_html_(self) -> str:
        """Return a table with a column for each section, and the reasons."""
        cells: dict[str, list[str]] = {}
        reasons: dict[str, None] = {}
        for column, section in enumerate(self):
            for observable, result in section.results:
                title = " / ".join(filter(None, [observable.name, result.unit]))
                rows = {"": [f"{np.size(result.mean)} numbers"]}
                if result.origin.parts or not np.ndim(result.mean):
                    rows = dict(zip(list_rows(result), format_rows(result), strict=True))
                for part, numbers in rows.items():
                    own = cells.setdefault(part if result.origin.parts else title, [""] * len(self))
                    own[column] = _join_numbers(numbers)
                cells.setdefault(f"verdict of {title}", [""] * len(self))[column] = result.verdict
                reasons |= dict.fromkeys(f"{section.name}: {x}" for x in result.reasons)
        head = ["mean ± sampling error (model error)", *(section.name for section in self)]
        return format_html(head, [[name, *own] for name, own in cells.items()], [*reasons])


def _join_numbers(numbers: list[str]) -> str:
    mean, *errors = numbers
    if not errors:
        return mean
    return f"{mean} ± {errors[0]}" + ("" if errors[1] == "–" else f" ({errors[1]})")
