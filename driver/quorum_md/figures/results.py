"""The figures of `Result.plot` and `Sections.plot`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from ..analysis.reports import as_json, report_of
from ..analysis.sections import Section
from ..averages.result import Result
from ..base.tables import PathLike
from ..units import thermal_energy_eV
from . import check_figure_path, check_matplotlib, draw, rendered, save
from .series import read_series

if TYPE_CHECKING:
    from matplotlib.figure import Figure


def draw_sections(sections: Sequence[Section], filename: PathLike | None) -> Figure:
    """Draw averages against the state, and write the figure to a file if one is given."""
    is_by_pressure = sections[0].pressure_GPa is not None and len(sections) > 1
    report = report_of(sections, each="potential" if sections[0].potential else None)
    return _draw_report(report, "P / GPa" if is_by_pressure else "T / K", filename)


def draw_result(result: Result, filename: PathLike | None) -> Figure:
    """Draw one result with its errors, and write the figure to a file if one is given."""
    origin = result.origin
    entry = result.numbers() | {"paired": False, "axes": origin.axes, "names": origin.parts}
    entry["name"] = origin.name or "result"
    kelvin = getattr(result, "kT_eV", 0.0) / thermal_energy_eV(1.0)
    report = as_json({"inputs": {"temperature_K": round(kelvin, 6)}, "observables": [entry]})
    return _draw_report(report, "T / K" if kelvin else "", filename)


def _draw_report(report: dict[str, Any], against: str, filename: PathLike | None) -> Figure:
    check_matplotlib("plot")
    if filename is not None:
        check_figure_path(str(filename))
    figure = draw.figure(read_series(["averages"], computed={"averages": report}), against)
    if filename is not None:
        save(figure, str(filename))
    # a notebook then displays it, although it is no figure of pyplot
    figure._repr_png_ = partial(rendered, figure, "png", "plot")  # type: ignore[attr-defined]
    return figure
