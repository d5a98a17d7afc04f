"""Measure what the literature knows, and print ours beside the published values.

A run that was stopped resumes, and one that is done is not repeated.
"""

from __future__ import annotations

import argparse
import importlib.util
import json
import math
import os
import re
import sys
import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import first_tries
import free_energies
import from_dft
import measure
import model_errors
import numpy as np
import verified
import water
from measure import HERE, QUORUM, Result, call, read_version
from numpy.typing import ArrayLike

from quorum_md import figures
from quorum_md.base.files import write_atomically
from quorum_md.figures.draw import draw_across

PAGE = HERE / "tables.md"
SUMMARY = HERE.parents[1] / "docs" / "validation.md"
HEADER = "quantity", "system", "published", "method and source", "ours", "z", "minutes", "version"
COVERAGE_HEADER = (
    *("quantity", "committees", "truth", "rms miss", "± sampling", "± model"),
    *("within ± model", "within 1 error", "within 2", "rms z"),
)
VERIFIED_HEADER = (
    *("quantity", "committees", "truth", "rms miss before", "rms miss after"),
    *("± single points", "± run", "within 1 error", "within 2", "rms z"),
)
RUNS = {**measure.RUNS, **free_energies.RUNS, "committees": model_errors.committees}
RUNS |= {"verified": verified.verified, "compound": verified.compound, "water": water.water}
RUNS |= first_tries.RUNS | from_dft.RUNS
GROUPS = {  # the headings in the figure, by the table of published.toml
    "melting": "Interface pinning",
    "phases": "Free energies",
    "cluster": "Replica exchange",
    "order": "Order and segregation",
    "transport": "Transport",
    "magnets": "Magnetism",
    "water": "Water",
}
Measured = dict[str, dict[str, Any]]  # by run: "seconds" of the processor, and its results


def line_of(*cells: object) -> str:
    """A line of a table in Markdown."""
    return f"| {' | '.join(map(str, cells))} |"


def digits_of(error: float) -> int:
    """Number of decimals that gives an error two digits."""
    return max(0, 1 - math.floor(math.log10(error)))


def rms(values: ArrayLike) -> float:
    """Root of the mean square."""
    return float(np.sqrt(np.mean(np.square(values))))


def counted(verdicts: Sequence[str]) -> str:
    """The number of results, and how many of them are not ok."""
    others = [f"{verdicts.count(x)} *{x}*" for x in ("doubtful", "invalid") if x in verdicts]
    if others and len(verdicts) == 1:
        return f"1, *{verdicts[0]}*"
    return f"{len(verdicts)}, of which {' and '.join(others)}" if others else f"{len(verdicts)}"


@dataclass(frozen=True)
class Row:
    """A published value of published.toml, and ours."""

    table: str
    label: str
    quantity: str
    system: str
    published: str  # with the digits of its source, and perhaps "± error"
    source: str
    ours: Result
    seconds: float
    version: str

    @property
    def theirs(self) -> Result:
        """The published value. If it has no error, it gets that of its rounding."""
        value, _, error = self.published.replace("−", "-").partition("±")
        rounding = 10.0 ** -len(value.partition(".")[2]) / math.sqrt(12)
        return Result(float(value), float(error or rounding))

    @property
    def error(self) -> float:
        """All errors of both values together."""
        return math.hypot(self.ours.sampling, self.ours.model or 0, self.theirs.sampling)

    @property
    def z(self) -> float:
        """Ours minus the published value, over all errors together."""
        return (self.ours.value - self.theirs.value) / self.error

    def line(self) -> str:
        """The row as a line of a table in Markdown."""
        digits = digits_of(self.ours.sampling)
        ours = " ± ".join(f"{x:.{digits}f}" for x in self.ours[:3] if x is not None)
        ours = ours.replace("-", "−")
        ours += "" if self.ours.verdict == "ok" else f", {self.ours.verdict}"
        z = f"{self.z:+.1f}".replace("-", "−")
        cells = self.quantity, self.system, self.published, self.source, ours
        bold = "**" if abs(self.z) > 2 else ""
        return line_of(*cells, f"{bold}{z}{bold}", max(1, round(self.seconds / 60)), self.version)


def rows_of(measured: Measured) -> list[Row]:
    """The rows of published.toml whose runs are done."""
    rows = []
    for entry in tomllib.loads((HERE / "published.toml").read_text(encoding="utf-8"))["row"]:
        name, result = entry.pop("run"), entry.pop("result")
        if result in measured.get(name, ()):
            ours = Result(*measured[name][result])
            run = measured[name]
            rows.append(Row(**entry, ours=ours, seconds=run["seconds"], version=run["version"]))
    return rows


@dataclass(frozen=True)
class Coverage:
    """Results of several committees for one quantity, and its truth."""

    quantity: str
    truth: Result
    fitted: list[Result]
    n_failed: int

    @property
    def z(self) -> list[float]:
        """Each committee minus the truth, over all errors together."""
        return [
            (ours.value - self.truth.value)
            / math.hypot(ours.sampling, ours.model or 0, self.truth.sampling)
            for ours in self.fitted
        ]

    def line(self) -> str:
        """The comparison as a line of a table in Markdown."""
        misses = np.array([ours.value - self.truth.value for ours in self.fitted])
        sampling = [math.hypot(ours.sampling, self.truth.sampling) for ours in self.fitted]
        model, z = [ours.model or 0 for ours in self.fitted], np.abs(self.z)
        digits = digits_of(rms(misses))
        sizes = [
            f"{x:.{digits}f}" for x in (self.truth.value, *map(rms, (misses, sampling, model)))
        ]
        counts = [sum(np.abs(misses) <= model), sum(z <= 1), sum(z <= 2)]
        total = counted([ours.verdict for ours in self.fitted])
        total += f"; {self.n_failed} more failed" * bool(self.n_failed)
        return line_of(self.quantity, total, *sizes, *counts, f"{rms(z):.1f}")


def coverages_of(measured: Measured) -> list[Coverage]:
    """The comparisons of committees with their truth, if these runs are done."""
    coverages = []
    for name, quantity in model_errors.QUANTITIES.items() if "committees" in measured else ():
        truth, *fitted = measured["committees"][name]
        results = [Result(*result) for result in fitted if result]
        coverages.append(Coverage(quantity, Result(*truth), results, len(fitted) - len(results)))
    return coverages


@dataclass(frozen=True)
class Correction:
    """Results of several committees for one quantity after `quorum verify`, and its truth."""

    quantity: str
    truth: Result
    entries: list[verified.Entry]

    @property
    def z(self) -> list[float]:
        """Each verified value minus the truth, over all errors together."""
        return [
            (value - self.truth.value) / math.hypot(of_points, of_run, self.truth.sampling)
            for _, value, of_points, of_run, _ in self.entries
        ]

    def line(self) -> str:
        """The comparison as a line of a table in Markdown."""
        *columns, verdicts = zip(*self.entries, strict=True)
        before, after, of_points, of_run = map(np.array, columns)
        misses = before - self.truth.value, after - self.truth.value
        sizes = map(rms, (*misses, of_points, np.hypot(of_run, self.truth.sampling)))
        cells = [f"{x:.{digits_of(rms(misses[1]))}f}" for x in (self.truth.value, *sizes)]
        total, z = counted(verdicts), np.abs(self.z)
        return line_of(self.quantity, total, *cells, sum(z <= 1), sum(z <= 2), f"{rms(z):.1f}")


def corrections_of(measured: Measured) -> list[Correction]:
    """The comparisons of verified results with their truth, if these runs are done."""
    lists = measured.get("verified", {}) | measured.get("compound", {})
    return [
        Correction(title, Result(*lists[name][0]), lists[name][1:])
        for name, title in verified.TITLES.items()
        if name in lists
    ]


@dataclass(frozen=True)
class FirstTry:
    """The outcome of a run of first_tries.py."""

    system: str
    outcome: dict[str, Any]

    def line(self) -> str:
        """The outcome as a line of a table in Markdown."""
        outcome, minutes = self.outcome, f"{self.outcome['own_seconds'] / 60:.1f}"
        if "result" not in outcome:
            end = "refused" if outcome["code"] == 2 else "none"
            return line_of(self.system, "", end, "", "", minutes, outcome["version"])
        digits = digits_of(outcome["result"][1])
        ours, other = (
            " ± ".join(f"{x:.{digits}f}" for x in outcome.get(key, ()) if x is not None)
            for key in ("result", "coexistence")
        )
        cells = outcome["quantity"], ours.replace("-", "−"), outcome["verdict"], other
        return line_of(self.system, *cells, minutes, outcome["version"])


def first_tries_of(measured: Measured) -> list[FirstTry]:
    """The first tries that are done."""
    outcomes = {job["system"]: measured.get(f"try-{x}", {}) for x, job in first_tries.JOBS.items()}
    return [FirstTry(*pair) for pair in outcomes.items() if "code" in pair[1]]


@dataclass(frozen=True)
class FromDft:
    """A verified value of from_dft.py beside its truth. Each is its mean, error and verdict."""

    title: str
    ours: Sequence[Any] | None
    truth: Sequence[Any] | None
    outcome: dict[str, Any]  # of its run, or empty for a further row of it

    @property
    def z(self) -> float:
        """Ours minus the truth, over both errors together; NaN if either is missing."""
        if not (self.ours and self.truth):
            return math.nan
        return (self.ours[0] - self.truth[0]) / math.hypot(self.ours[1], self.truth[1])

    def line(self) -> str:
        """The comparison as a line of a table in Markdown."""
        truth, ours = (
            " ± ".join(f"{y:.{digits_of(max(x[1], 10))}f}" for y in x[:2]) if x else "none"
            for x in (self.truth, self.ours)
        )
        misses = ["", ""]
        if self.ours and self.truth:
            percent = 100 * (self.ours[0] / self.truth[0] - 1)
            misses = [f"{round(x, 1) + 0.0:+.1f}" for x in (percent, self.z)]
        costs = ["", "", ""]
        if run := self.outcome:
            costs = [run.get("n_calculations", ""), round(run["own_seconds"] / 60), run["version"]]
        verdict = self.ours[2] if self.ours else ""
        return line_of(self.title, truth, ours, verdict, *misses, *costs).replace("| -", "| −")


def melting_from_dft(measured: Measured, route: str = "dft") -> list[FromDft]:
    """The melting points of from_dft.py that are done, by the runs `dft-…` or `start-…`."""
    rows = []
    for name, job in from_dft.JOBS.items():
        outcome = measured.get(f"{route}-{name}", {})
        if name not in from_dft.DIAGRAMS and "code" in outcome:
            ours = next(iter(outcome.get("values", {}).values()), None)
            truth = next(iter(measured.get(f"dft-{name}", {}).get("truth", {}).values()), None)
            truth = truth or measured.get(f"try-{job.get('like')}", {}).get("result")
            rows.append(FromDft(job["system"], ours, truth, outcome))
    return rows


def diagrams_from_dft(measured: Measured, of_tie_lines: bool = False) -> list[FromDft]:
    """The transitions of the diagrams of from_dft.py that are done, or the ends of tie lines."""
    rows = []
    for name in from_dft.DIAGRAMS:
        outcome = measured.get(f"dft-{name}", {})
        values, truth = outcome.get("values", {}), outcome.get("truth", {})
        keys = [key for key in truth | values if key.startswith("x") == of_tie_lines]
        for k, key in enumerate(keys):
            title = f"{from_dft.JOBS[name]['system']}, {key.removeprefix('transition: ')}"
            rows.append(FromDft(title, values.get(key), truth.get(key), {} if k else outcome))
    return rows


def table(header: tuple[str, ...], rows: Sequence[Any]) -> str:
    """A table in Markdown; empty without rows."""
    lines = [line_of(*header), "|---" * len(header) + "|", *(row.line() for row in rows)]
    return "\n".join(lines) + "\n" if rows else ""


def minutes_of(measured: Measured, names: Iterable[str]) -> float:
    """Minutes of the processor that these runs took; those that were never measured count as 0."""
    return sum(measured[name]["seconds"] for name in names if name in measured) / 60


def with_tables(page: str, measured: Measured) -> str:
    """The text of the page, with a new table after each mark <!-- table NAME -->, and the time."""
    hours = round(minutes_of(measured, measured) / 30) / 2
    page = re.sub("(<!-- time -->).*?(<!-- end -->)", rf"\1about {hours:g} hours\2", page)
    page = re.sub(
        r"(<!-- version (\w+) -->).*?(?=<!-- end)", lambda x: x[1] + measured[x[2]]["version"], page
    )
    rows = rows_of(measured)
    tables = {row.table: table(HEADER, [r for r in rows if r.table == row.table]) for row in rows}
    tables["committees"] = table(COVERAGE_HEADER, coverages_of(measured))
    tables["verified"] = table(VERIFIED_HEADER, corrections_of(measured))
    tables["blind"] = table(from_dft.HEADER, melting_from_dft(measured))
    tables["explored"] = table(from_dft.HEADER, melting_from_dft(measured, "start"))
    tables["diagrams"] = table(from_dft.HEADER, diagrams_from_dft(measured))
    tables["tries"] = table(first_tries.HEADER, first_tries_of(measured))
    return re.sub(
        r"(<!-- table (\w+) -->\n\n)(\|.*\n)*", lambda mark: mark[1] + tables[mark[2]], page
    )


def draw(rows: list[Row], path: Path) -> None:
    """Draw our values against the published ones, in units of all their errors together."""
    groups = {title: [x for x in rows if x.table == name] for name, title in GROUPS.items()}
    groups = {title: group for title, group in groups.items() if group}
    n_lines = len(rows) + len(groups)
    with figures.style():
        figure = figures.new_figure(1.4 * figures.COLUMN_IN, 0.8 + 0.17 * n_lines)
        ax = figure.subplots()
        labels: list[str] = []
        for title, group in groups.items():
            versions = " and ".join(sorted({x.version.partition("+")[0] for x in group}))
            place = {"transform": ax.get_yaxis_transform(), "ha": "right", "va": "center"}
            ax.text(1, len(labels), f"version {versions}", size="small", color="0.4", **place)
            ax.axhline(len(labels) - 0.5, color="0.7", lw=0.5)
            labels.append(title)
            for k, row in enumerate(group, len(labels)):
                ours, error = row.ours.over(row.error), row.theirs.sampling / row.error
                ax.barh(k, 2 * error, 0.7, -error, color="0.85", label="± published")
                numbers = [row.z], [k], [ours.sampling], [ours.model or math.nan]
                draw_across(ax, *numbers, label="ours ± sampling", verdicts=[ours.verdict])
            labels += [row.label for row in group]
        ax.axvline(0, color=figures.DARK, lw=0.6)
        ax.set(xlabel="z = (ours − published) / all errors", ylim=(n_lines - 0.5, -0.5))
        ax.set_yticks(range(n_lines), labels)
        for label in ax.get_yticklabels():
            if label.get_text() in groups:
                label.set_fontweight("bold")
        ax.tick_params(left=False)
        figures.legend(figure, [ax])
    figures.save(figure, path)


def run(name: str, ranks: int) -> dict[str, Any]:
    """Results of a run, and the processor time of all its parts."""
    work = HERE / "run" / name
    done, clock = work / "results.json", work / "seconds"
    if not done.exists():
        print(f"\n# {name}", flush=True)
        work.mkdir(parents=True, exist_ok=True)
        before_s = (float(clock.read_text()) if clock.exists() else 0.0) - sum(os.times()[:4])
        try:
            results = RUNS[name](work, ranks)
        finally:
            seconds = round(before_s + sum(os.times()[:4]))
            write_atomically(clock, f"{seconds}\n")
        write_atomically(
            done, json.dumps({"seconds": seconds, "version": read_version(), **results})
        )
    return dict(json.loads(done.read_text()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="*", metavar="RUN", help=f"of {', '.join(RUNS)} [all]")
    parser.add_argument(
        "--ranks", type=int, default=1, help="cores for melting points, exchange and committees"
    )
    parser.add_argument("--page", action="store_true", help="put the results into the manual")
    args = parser.parse_args()
    if unknown := set(args.runs) - set(RUNS):
        parser.error(f"got the run {unknown.pop()}; expected one of {', '.join(RUNS)}")
    wheel = importlib.util.find_spec("lammps")
    if wheel is None or wheel.origin is None:
        sys.exit("error: LAMMPS is not installed; run `make env`")
    potentials = Path(wheel.origin).parent / "share" / "lammps" / "potentials"
    os.environ.setdefault("LAMMPS_POTENTIALS", str(potentials))
    os.environ.setdefault("OMP_NUM_THREADS", "1")
    stored = HERE / "measured.json"
    shown = json.loads(stored.read_text())
    left = [x for x in args.runs or RUNS if not (HERE / "run" / x / "results.json").exists()]
    print(f"runs left: {len(left)}, about {minutes_of(shown, left):.0f} minutes of one core")
    call(HERE, *QUORUM, "lammps", "build")
    measured = {name: run(name, args.ranks) for name in args.runs or RUNS}
    print("", table(HEADER, rows_of(measured)), sep="\n")
    print(table(COVERAGE_HEADER, coverages_of(measured)), end="")
    print(table(VERIFIED_HEADER, corrections_of(measured)), end="")
    print(table(first_tries.HEADER, first_tries_of(measured)), end="")
    if rows_of(measured):
        draw(rows_of(measured), HERE / "results.png")
    if args.page:
        measured = shown | measured
        write_atomically(stored, json.dumps(measured, indent=1) + "\n")
        for page in PAGE, SUMMARY:
            write_atomically(page, with_tables(page.read_text(encoding="utf-8"), measured))
        draw(rows_of(measured), SUMMARY.with_name("validation.png"))


if __name__ == "__main__":
    main()
