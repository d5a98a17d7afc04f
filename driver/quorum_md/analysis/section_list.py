"""The sections of `averages_of` as a whole: a short text, a table and a figure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

from ..averages.result_rows import format_html, format_rows, list_rows
from ..base.tables import PathLike
from ..errors import QuorumError

if TYPE_CHECKING:
    from matplotlib.figure import Figure
    from pandas import DataFrame

    from .sections import Section

_MOST_SHOWN = 6  # sections or observables in a text


def list_few(words: list[str]) -> str:
    """Join some words; of many, only the first ones and the last."""
    is_long = len(words) > _MOST_SHOWN
    return ", ".join([*words[: _MOST_SHOWN - 1], "…", words[-1]] if is_long else words)


class Sections(list["Section"]):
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
        from ..figures.results import draw_sections

        return draw_sections(self, filename)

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
