"""The table and the figure of teachers.csv in the manual; needs the extra `measured`."""

from __future__ import annotations

import re
from pathlib import Path

import numpy as np
from ase.formula import Formula
from survey import read_rows
from teachers import DRAWN, FORMULAS, STORED

from quorum_md import figures
from quorum_md.diagram.measurements import Measurement, look_up
from quorum_md.units import KJ_MOL_EV

PAGE = STORED.parents[2] / "docs" / "how-to" / "foundation-models.md"
METHODS = {"diep": "DIEP", "sevennet": "SevenNet-l3i5"}
ENDS = {"1": "a shortfall", "2": "refused", "3": "out of time"}  # by exit code
LEADER = 0.2  # from a point to its label, in ln T


def read_measured(formula: str) -> Measurement:
    """Return the melting of a substance by the handbook."""
    measured = look_up(Formula(formula).count())
    assert measured is not None
    return measured


def read_results(code: str) -> dict[str, dict[str, str]]:
    """Return the row of the last attempt at each formula."""
    return {x["formula"]: x for x in read_rows(STORED) if x["code"] == code}


def is_ok(row: dict[str, str]) -> bool:
    """Return whether a job has ended with an *ok* melting point and no shortfall."""
    return row["exit_code"] == "0" and row["verdict"] == "ok"


def measure_miss_percent(row: dict[str, str]) -> float:
    """Return the computed melting point less the measured one, over the measured one."""
    return 100 * (float(row["T_K"]) / read_measured(row["formula"]).temperature_K - 1)


def summarise_misses(code: str) -> tuple[int, int, int, int]:
    """Return the number of drawn elements that are *ok*, their median miss, and the extremes.

    The two salts were chosen, and so do not count.
    """
    rows = (x for formula, x in read_results(code).items() if formula in DRAWN)
    misses = [measure_miss_percent(x) for x in rows if is_ok(x)]
    return len(misses), round(np.median(np.abs(misses))), round(min(misses)), round(max(misses))


def format_row(row: dict[str, str]) -> list[str]:
    """Return the cells of the table that follow the measured values."""
    outcome = ENDS.get(row["exit_code"], row["verdict"])
    cells = [""] * 5
    if row["T_K"]:
        cells = [
            row["transition"].partition(" ")[0],
            f"{float(row['T_K']):.0f} ± {float(row['error_K']):.0f}",
            f"{measure_miss_percent(row):+.0f}",
            *(row[x] and f"{float(row[x]):.1f}" for x in ("latent_kJ_mol", "dV_percent")),
        ]
    numbers = [x.replace("-", "−") if x.startswith("-") else x for x in cells]
    return [METHODS[row["code"]], *numbers, f"{int(row['seconds']) / 60:.0f}", outcome]


def format_table() -> str:
    """Return a table of the last attempts, each formula after its measured values."""
    heading = "| | source | crystal | T / K | miss / % | ΔH | ΔV / % | minutes | outcome |"
    lines = [heading, "|---" * 9 + "|"]
    for formula in FORMULAS:
        measured = read_measured(formula)
        latent = measured.latent_eV * len(Formula(formula)) / KJ_MOL_EV
        cells = formula, "measured", "", f"{measured.temperature_K:.0f}", "", f"{latent:.1f}"
        lines.append(f"| {' | '.join([*cells, '', '', ''])} |")
        for results in map(read_results, METHODS):
            if formula in results:
                lines.append(f"| | {' | '.join(format_row(results[formula]))} |")
    return "\n".join(lines)


def fill_page(page: str) -> str:
    """Return the page with the present table between its marks."""
    table = f"\n\n{format_table()}\n\n"
    return re.sub(r"(?s)(<!-- teachers -->).*?(?=<!-- end)", lambda x: x[1] + table, page)


def place_labels(places_K: np.ndarray) -> list[np.ndarray]:
    """Return a place for the label of each point, as far as possible from all others."""
    angles = np.radians(np.arange(-45, 315, 15))
    offsets = LEADER * np.column_stack([np.cos(angles), np.sin(angles)])
    taken = [*np.log(places_K)]
    for point in np.log(places_K):
        distances = np.linalg.norm(point + offsets[:, None] - taken, axis=2)
        taken.append(point + offsets[(distances**-6).sum(axis=1).round().argmin()])
    return [*np.exp(taken[len(places_K) :])]


def draw(path: Path) -> None:
    """Draw the computed melting points against the measured ones, and name the jobs without any."""
    with figures.style():
        figure = figures.new_figure(1.35 * figures.COLUMN_IN, 1.35 * figures.COLUMN_IN)
        ax = figure.subplots()
        ends_K = np.array([200, 4500])
        ax.fill_between(ends_K, 0.9 * ends_K, 1.1 * ends_K, color="0.92", lw=0, label="± 10 %")
        ax.plot(ends_K, ends_K, color="0.6", lw=0.5)
        lacking = []
        points = []
        for (code, method), marker, color in zip(METHODS.items(), "os", ("C0", "C3"), strict=True):
            for formula, row in read_results(code).items():
                if not row["T_K"]:
                    lacking.append(f"{formula} with {method}")
                    continue
                ax.plot([], [], marker, color=color, ms=4, label=method)
                place = read_measured(formula).temperature_K, float(row["T_K"])
                ax.plot(*place, marker, color=color, ms=4, mfc=color if is_ok(row) else "white")
                if not is_ok(row):
                    ax.plot([], [], "o", color=figures.DARK, ms=4, mfc="white", label="not ok")
                points.append((formula, color, place))
        label_places = place_labels(np.array([place for *_, place in points]))
        for (formula, color, place), label_place in zip(points, label_places, strict=True):
            leader = {"arrowstyle": "-", "color": color, "lw": 0.4, "shrinkA": 0, "shrinkB": 2}
            look = {"ha": "center", "va": "center", "color": color, "bbox": {"pad": 1, "alpha": 0}}
            ax.annotate(formula, place, label_place, arrowprops=leader, **look)
        if lacking:
            text = "\n".join(["no result:", *lacking])
            ax.text(0.97, 0.03, text, ha="right", size="small", transform=ax.transAxes)
        ax.set(xscale="log", yscale="log", xlim=ends_K, ylim=ends_K)
        ax.set(xlabel="measured melting point / K", ylabel="computed melting point / K")
        ticks = 300, 500, 1000, 2000, 3000
        for axis in ax.xaxis, ax.yaxis:
            axis.set_ticks(ticks, map(str, ticks))
            axis.set_ticklabels([], minor=True)
        figures.legend(figure, [ax])
    figures.save(figure, path)


if __name__ == "__main__":
    PAGE.write_text(fill_page(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
    draw(PAGE.with_name("teachers.png"))
