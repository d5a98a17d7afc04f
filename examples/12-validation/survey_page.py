"""The tables and figures of the surveys in the manual, from its CSV files."""

from __future__ import annotations

import json
import re
from pathlib import Path
from types import ModuleType

import binaries
import binary_checks
import binary_survey
import default_boxes
import ml_potentials
import numpy as np
import recipes
import survey

from quorum_md import figures

MANUAL = survey.HERE.parents[1] / "docs"
PAGES = MANUAL / "validation.md", survey.HERE / "tables.md"
KINDS = {"eam": "EAM", "meam": "MEAM", "tersoff": "Tersoff", "sw": "Stillinger–Weber"}
ENDS = {"0": "finished", "1": "with a shortfall", "2": "refused", "3": "stopped"}  # by exit code
ALL_OK = "whole, and all melting is *ok*"
PRECISE = 0.002  # the largest relative error of a precise melting point by coexistence


def read_measured(script: ModuleType) -> list[dict[str, str]]:
    """Return the first tries of a survey, without the jobs that served development."""
    rows = [x for x in survey.read_rows(script.STORED) if x["attempt"] == "1"]
    return rows[script.MEASURED.start :]


def name_versions(rows: list[dict[str, str]]) -> str:
    """Return the versions of the program that gave some rows."""
    return ", ".join(dict.fromkeys(row["version"] for row in rows))


def name_melting(job: str) -> str:
    """Return the formula and the potential of a job of the survey of melting points."""
    kind, _, rest = job.partition("-")
    potential, _, formula = rest.rpartition("-")
    source = re.sub(r"^([A-Z][a-z]+).*?(\d{4}).*", r"\1 (\2)", potential)
    return f"{formula}, {KINDS[kind]} of {source}"


def format_meltings() -> list[str]:
    """Return the lines of a table with every melting point of the survey."""
    lines = [
        "| system | crystal | T / K | verdict | outcome | seconds | version |",
        "|---" * 7 + "|",
    ]
    for row in sorted(read_measured(survey), key=lambda x: name_melting(x["job"])):
        value = row["T_K"] and f"{row['T_K']} ± {row['error_K']}"
        cells = [name_melting(row["job"]), row["transition"].partition(" ")[0], value]
        cells += [row["verdict"], ENDS[row["code"]], row["seconds"], row["version"]]
        lines.append(f"| {' | '.join(cells)} |")
    return lines


def count_meltings() -> list[str]:
    """Return the lines of a table with the outcomes of each kind of potential."""
    rows = read_measured(survey)
    groups = {name: [x for x in rows if x["job"].startswith(kind)] for kind, name in KINDS.items()}
    lines = ["| potentials | jobs | *ok* | median processor seconds |", "|---" * 4 + "|"]
    for name, own in filter(lambda x: x[1], (groups | {"all": rows}).items()):
        seconds = np.median([float(x["seconds"]) for x in own])
        lines.append(f"| {name} | {len(own)} | {sum(map(is_ok, own))} | {seconds:.0f} |")
    return lines


def is_ok(row: dict[str, str]) -> bool:
    """Return whether a job has ended with an *ok* melting point and no shortfall."""
    return row["code"] == "0" and row["verdict"] == "ok"


def read_checks(seed: int = 1) -> dict[str, tuple[dict[str, str], default_boxes.Reference]]:
    """Return the run in default boxes and the independent value, by the name of a check."""
    rows = {x["job"]: x for x in survey.read_rows(default_boxes.STORED) if int(x["seed"]) == seed}
    checks = {}
    for job, reference in (x for x in default_boxes.read_references().items() if x[0] in rows):
        author, year, element = re.findall(r"-([A-Z][a-z]+).*?(\d{4}).*-(\w+)", job)[0]
        checks[f"{reference.lattice} {element}, {author} {year}"] = rows[job], reference
    return checks


def read_deviations(
    seed: int = 1, most_error: float = 1.0
) -> tuple[list[str], np.ndarray, np.ndarray]:
    """Return the name of each check, and our deviation from it with its error, in per cent.

    `most_error` is the largest relative error of an independent value that is used.
    """
    checks = {k: x for k, x in read_checks(seed).items() if x[1].error_K < most_error * x[1].kelvin}
    ours_K, ours_errors_K, kelvins, errors_K = np.transpose(
        [(float(x["T_K"]), float(x["error_K"]), y.kelvin, y.error_K) for x, y in checks.values()]
    )
    return (
        [*checks],
        100 * (ours_K / kelvins - 1),
        100 * np.hypot(ours_errors_K, errors_K) / kelvins,
    )


def format_checks() -> list[str]:
    """Return the lines of a table with every melting point that has an independent value."""
    heading = "potential | coexistence / K | source | ours / K | miss / % | z | second seed / K"
    lines = [f"| {heading} | phonons / kT |", "|---" * 8 + "|"]
    first, second = map(read_checks, (1, 2))
    for name, deviation, error in sorted(zip(*read_deviations(), strict=True)):
        row, other = first[name]
        ours, again = (
            f"{x['T_K']} ± {x['error_K']}, {x['verdict']}".removesuffix(", ok") if x else "–"
            for x in (row, second.get(name, [None])[0])
        )
        cells = [name, f"{other.kelvin:.1f} ± {other.error_K:.1f}", other.source, ours]
        cells += [f"{deviation:+.2f}", f"{deviation / error:+.1f}", again, row["phonons_kT"]]
        lines.append(f"| {' | '.join(cells)} |".replace("-", "−"))
    return lines


def describe_deviations(most_error: float) -> str:
    """Return the mean deviation and the rms z of the checks, in words."""
    _, deviations, errors = read_deviations(1, most_error)
    mean = f"{deviations.mean():+.2f} ± {deviations.std(ddof=1) / np.sqrt(len(errors)):.2f} %"
    score = np.sqrt(np.mean((deviations / errors) ** 2))
    return f"{mean.replace('-', '−')} on average, with an rms z of {score:.2f}"


def format_comparisons() -> list[str]:
    """Return the lines of a table with every ML potential that has run by both routes."""
    heading = "potential | with a surrogate / K | minutes | directly / K | minutes | z"
    lines = [f"| {heading} | gain at equal error |", "|---" * 7 + "|"]
    for pair in ml_potentials.read_comparisons():
        job = pair.direct["job"]
        cells = [f"{job[:2]}, {'quadratic ' * ('quadratic' in job)}SNAP"]
        for row in pair:
            value = f"{row['T_K']} ± {row['error_K']}, {row['verdict']}".removesuffix(", ok")
            cells += [value, f"{int(row['seconds']) / 60:.1f}"]
        cells += [f"{pair.z_score:+.1f}".replace("-", "−"), f"{pair.gain:.1f}"]
        lines.append(f"| {' | '.join(cells)} |")
    return lines


def format_recipes() -> list[str]:
    """Return the lines of a table with the melting points of MACE and NEP models."""
    heading = "job | fcc melts at / K | ± model | members / K | verdict | minutes | version"
    lines = [f"| {heading} |", "|---" * 7 + "|"]
    for row in survey.read_rows(recipes.STORED):
        verdict = row["verdict"] if row["is_stable"] == "True" else f"{row['verdict']}, metastable"
        cells = [row["job"], f"{row['T_K']} ± {row['error_K']}", row["model_error_K"]]
        cells += [row["members_K"].replace(" ", ", "), verdict, f"{int(row['seconds']) / 60:.1f}"]
        lines.append(f"| {' | '.join(cells)} | {row['version']} |")
    return lines


def name_binary(job: str) -> str:
    """Return the elements and the potential of a job of the survey of binaries."""
    source, first, second = job.rsplit("-", 2)
    source = re.sub(r"eam-([A-Z][a-z]+).*?(\d{4}).*", r"EAM of \1 (\2)", source)
    return f"{first}–{second}, {source}"


def is_whole(row: dict[str, str]) -> bool:
    """Return whether a binary has ended without a shortfall, and no grey field reaches its melt."""
    return row["code"] == "0" and row["unknown_melting"] == "0"


def name_outcome(row: dict[str, str]) -> str:
    """Return how a job of the survey of binaries has ended."""
    if not is_whole(row):
        return "a grey field at the melt" if row["code"] == "0" else ENDS[row["code"]]
    is_sound = all(row[key] == row[f"ok_{key}"] for key in ("points", "tie_lines"))
    return ALL_OK if is_sound else "whole, with doubts"


def count_binaries() -> list[str]:
    """Return the lines of a table with the number of binaries for each outcome."""
    rows = read_measured(binary_survey)
    outcomes = sorted({*map(name_outcome, rows)}, key=lambda x: (not x.startswith("whole"), x))
    groups = {name: [x for x in rows if name_outcome(x) == name] for name in outcomes}
    lines = ["| outcome | jobs | median processor minutes |", "|---" * 3 + "|"]
    for name, own in (groups | {"all": rows}).items():
        minutes = np.median([float(x["seconds"]) for x in own]) / 60
        lines.append(f"| {name} | {len(own)} | {minutes:.0f} |")
    return lines


def format_binaries() -> list[str]:
    """Return the lines of a table with every binary of the survey."""
    heading = "system | outcome | *ok* points | *ok* tie lines | grey fields | minutes | version"
    lines = [f"| {heading} |", "|---" * 7 + "|"]
    for x in sorted(read_measured(binary_survey), key=lambda x: name_binary(x["job"])):
        counts = (
            f"{x[f'ok_{key}']} of {x[key]}" if x[key] else "" for key in ("points", "tie_lines")
        )
        cells = [name_binary(x["job"]), name_outcome(x), *counts, x["unknown_fields"]]
        lines.append(f"| {' | '.join(cells)} | {int(x['seconds']) / 60:.0f} | {x['version']} |")
    return lines


def format_tie_lines() -> list[str]:
    """Return the lines of a table with every check of a tie line."""
    heading = "system | version | T / K | atoms | phase | our x | x by coexistence"
    lines = [f"| {heading} |", "|---" * 7 + "|"]
    for row in survey.read_rows(binary_checks.STORED):
        for end, name in (("crystal", row["crystal"]), ("melt", "melt")):
            keys = f"ours_{end}", f"coexistence_{end}"
            cells = [f"{float(row[x]):.3f} ± {float(row[f'{x}_error']):.3f}" for x in keys]
            if np.isnan(float(row[keys[1]])):
                cells[1] = "one phase vanished"
            place = [name_binary(row["job"]), row["version"], row["T_K"], row["atoms"]]
            place = place if end == "crystal" else [""] * len(place)
            lines.append(f"| {' | '.join([*place, name, *cells])} |")
    return lines


def fill_page(page: str) -> str:
    """Return a page with the present numbers between its marks."""
    tables = {
        "survey": count_meltings(),
        "meltings": format_meltings(),
        "whole": count_binaries(),
        "binaries": format_binaries(),
        "named-binaries": binaries.format_table(
            json.loads(binaries.STORED.read_text())
        ).splitlines(),
        "tie-lines": format_tie_lines(),
        "bias": format_checks(),
        "direct": format_comparisons(),
        "recipes": format_recipes(),
    }
    texts = {name: "\n".join(["", "", *lines, "", ""]) for name, lines in tables.items()}
    texts["checks"] = describe_deviations(PRECISE)
    texts["again"] = describe_deviations(1.0)
    for script in default_boxes, ml_potentials:
        texts[f"version-of-{script.__name__}"] = name_versions(survey.read_rows(script.STORED))
    marks = "|".join(texts)
    return re.sub(rf"(?s)(<!-- ({marks}) -->).*?(?=<!-- end)", lambda x: x[1] + texts[x[2]], page)


def draw_deviations(path: Path) -> None:
    """Draw the deviations of melting points from coexistence, with their errors."""
    names, deviations, errors = read_deviations()
    order = deviations.argsort()
    with figures.style():
        figure = figures.new_figure(1.2 * figures.COLUMN_IN, 4.3)
        axes = figure.subplots()
        look = {"fmt": "o", "ms": 3, "color": figures.DARK}
        axes.errorbar(deviations[order], np.array(names)[order], xerr=errors[order], **look)
        axes.axvline(0, color=figures.DARK, lw=0.6)
        axes.set(xlabel="ours − coexistence / %")
    figures.save(figure, path)


if __name__ == "__main__":
    for page in PAGES:
        page.write_text(fill_page(page.read_text(encoding="utf-8")), encoding="utf-8")
    draw_deviations(MANUAL / "survey.png")
