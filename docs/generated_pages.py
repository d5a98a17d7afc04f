"""Pages of the reference that are made from the code: commands, run files and observables.

`make docs` writes `PAGES`. The page of run files and the tables in the page on reading runs are
committed; run this script to rewrite them.
"""

import argparse
import inspect
import json
import os
import re
from dataclasses import MISSING, Field, fields
from pathlib import Path
from typing import Any, get_args, get_type_hints
from unittest.mock import patch

from quorum_md.averages.fluctuations import SYMMETRIES, names_of
from quorum_md.base.spellings import Spellings
from quorum_md.base.values import describe, unit_of
from quorum_md.cli import COMMANDS, parser_of
from quorum_md.exchange.input import RemdInput
from quorum_md.learning.averages.input import LearnInput
from quorum_md.learning.diagrams.input import DiagramInput
from quorum_md.observables import RECIPES, UNITS, list_options
from quorum_md.observables.unit_cell import UNITS as CELL_PARAMETERS
from quorum_md.phases.system.input import PhasesInput
from quorum_md.pinning.input import PinInput
from quorum_md.runs.fluctuations import FLUCTUATIONS
from quorum_md.runs.ipi.fields import FIELDS
from quorum_md.runs.lammps.fix_styles import FIX_STYLES
from quorum_md.runs.plumed import ACTIONS
from quorum_md.runs.support import Entry, Support

RUN_FILES = {
    "`quorum remd`: run.toml": RemdInput,
    "`quorum pin`: pin.toml": PinInput,
    "`quorum phases`: phases.toml": PhasesInput,
    "`quorum phases` with `[dft]`: phases.toml": DiagramInput,
    "`quorum learn`: learn.toml": LearnInput,
}
OTHER_UNITS = {"A3": "Å³", "Da": "Da", "k": "k_B", "meV": "meV"}
RUN_FILES_PAGE = Path(__file__).parent / "reference" / "run-files.md"
READING_PAGE = RUN_FILES_PAGE.with_name("reading-runs.md")
TABLES_MARK = "<!-- Do not edit below: `python docs/generated_pages.py` writes these tables. -->\n"
RUN_FILES_HEAD = """# Run files

<!-- Do not edit: `python docs/generated_pages.py` writes this page from the code. -->

These files are [TOML](https://toml.io). Paths are relative to the file; `~` and `$SCRATCH` are
filled in. Values may be written as people type them: `"600 K"`, `"0,5 GPa"`, `"1 kbar"`, elements
in any letter case. A number that can be read in two ways, such as `"1,000"`, is refused.

A default of – means that the key is not set. So does 0 for a length, a temperature, an error or a
count, unless the meaning says otherwise.

Where files have the same setting, they have the same key. `quorum remd` takes its structure and
its time step from scripts, and only `quorum phases` takes several pressures.
An entry of `[phases]` may be one line,
`fcc = { file = "cell.cif" }`, or a table `[phases.fcc]`. An unknown key is refused, and a key that
another one leaves without effect gets a warning.
"""


def commands() -> str:
    """The help of every command, and of its subcommands."""
    parts = ["# Commands\n"]
    for name in COMMANDS:
        parser = parser_of(name, all_options=True)
        steps = [x for x in parser._actions if isinstance(x, argparse._SubParsersAction)]
        parts.append(help_of(parser, f"## quorum {name}"))
        for step, inner in steps[0].choices.items() if steps else ():
            parts.append(help_of(inner, f"### quorum {name} {step}"))
    return "\n".join(parts)


def help_of(parser: argparse.ArgumentParser, heading: str) -> str:
    """A section with the help of a parser, whatever the width of the terminal."""
    with patch.dict(os.environ, COLUMNS="92"):
        return f"{heading}\n\n```text\n{parser.format_help()}```\n"


def comments(table: type) -> dict[str, str]:
    """Comments beside the fields of a dataclass, or in the lines above them, by field."""
    by_field, above = {}, []
    sources = [inspect.getsource(x) for x in table.__mro__[-2::-1]]  # with those that it inherits
    for line in "".join(sources).splitlines():
        code, _, comment = line.strip().partition("# ")
        name = re.match(r"(\w+): ", code)
        if not code:
            above.append(comment)
        elif name and (above or comment):
            by_field[name[1]] = " ".join([*above, comment]).strip()
        if code:
            above = []
    return by_field


def unit_in(key: str) -> str:
    """The unit at the end of a key, also one in which values cannot be typed."""
    return unit_of(key) or OTHER_UNITS.get(key.rpartition("_")[2], "")


def default_of(key: Field[Any]) -> str:
    """The default of a key as TOML writes it; "needed" without one, "–" if it is not set."""
    default = key.default if key.default_factory is MISSING else key.default_factory()
    if default is MISSING:
        return "needed"
    return "–" if default in (None, "", (), {}) else f"`{json.dumps(default, ensure_ascii=False)}`"


def tables_of(kind: type) -> dict[str, dict[str, tuple[type, Field[Any]]]]:
    """The keys of a run file by their tables, as templates spell them, each with its field."""
    common = {own: key for key, own in spellings_of(kind).moved.items()}
    tables = {}
    for table in fields(kind):
        section = get_type_hints(kind)[table.name]
        section = (get_args(section) or [section])[-1]  # tables under names of the user's
        title = common.get((table.name, ""), (table.name,))[0]
        for key in (key for key in fields(section) if not key.name.startswith("_")):
            place, name = common.get((table.name, key.name), (title, key.name))
            if place == "transition" and name != "method":  # the second crystal of `learn`
                place = "phases"
            if name != "names":
                tables.setdefault(place, {}).setdefault(name, (section, key))
    return tables


def spellings_of(kind: type) -> Spellings:
    """The common spellings of a run file; phases.toml has no others."""
    return getattr(kind, "SPELLINGS", Spellings({}))


def run_file(title: str, kind: type) -> str:
    """Tables and keys of a run file from its dataclasses."""
    parts, (moved, of_phases) = [f"## {title}\n"], spellings_of(kind)
    for table, keys in tables_of(kind).items():
        section = get_type_hints(kind).get(moved.get((table, ""), (table,))[0])
        described = (table == "phases" and of_phases) or (get_args(section) or [section])[-1]
        parts.append(f"### `[{table}]`\n\n{inspect.getdoc(described) if described else ''}\n")
        parts.append("| key | value | default | meaning |\n|---|---|---|---|")
        for name, (section, key) in keys.items():
            hint = get_type_hints(section, include_extras=True)[key.name]
            value = describe(hint, unit_in(name)).replace(" in quotes", "")
            text = comments(section)[key.name].replace("|", "\\|")
            parts.append(f"| `{name}` | {value} | {default_of(key)} | {text} |")
        parts.append("")
    if moved:
        pairs = ([f"`{f'[{x}] {key}'.strip()}`" for x, key in pair] for pair in moved.items())
        former = [f"{old} for {new}" for new, old in pairs]
        former += ["the second crystal and `names` in `[transition]`"] if kind is LearnInput else []
        parts.append(f"These spellings work too: {', '.join(former)}.\n")
    return "\n".join(parts)


def options_of(name: str) -> list[str]:
    """Lines of a table with the options of an observable of positions, from its docstring."""
    recipe = RECIPES[name]
    text = re.sub(r"\n {8}", " ", inspect.getdoc(recipe).partition("Args:")[2])
    meanings = {"timestep_fs": "time step, if the run does not state it."}
    meanings |= dict(re.findall(r"^ {4}(\w+): (.+)", text, re.MULTILINE))
    hints, rows = get_type_hints(recipe, include_extras=True), []
    for key, option in list_options(name).items():
        default = "–" if option.default is None else f"`{option.default}`"
        if option.default is option.empty:
            default = "–" if key in ("timestep_fs", "temperature_K") else "needed"
        kind = describe(hints[key], unit_of(key)).replace("a text in quotes", "a text")
        rows.append(f"| `{key}` | {kind} | {default} | {meanings[key]} |")
    return ["| option | value | default | meaning |", "|---|---|---|---|", *rows] if rows else []


def observables() -> str:
    """Every name that `--observable` takes, with its unit and its options."""
    parts = [
        "# Observables\n\n`--observable` takes a column of the run, a function of your own "
        "(`my.py:function`), an output of a model (`dipole.pt:dipole`), or a name of this page. "
        "[Get averages from a run](../how-to/averages.md) shows their use.\n",
        "## From fluctuations\n\nThese need no trajectory, unless a dipole is computed from it.\n",
        "| name | unit | meaning | the run needs |\n|---|---|---|---|",
        *(f"| `{x.name}` | {x.unit} | {x.meaning} | {x.needs} |" for x in FLUCTUATIONS.values()),
        "\n`elastic_constants` takes a symmetry, as in `elastic_constants:cubic`:\n",
        "| symmetry | constants |\n|---|---|",
        *(f"| `{name}` | {', '.join(names_of(name))} |" for name in SYMMETRIES),
        "\n## From positions\n\nThese need `--trajectory`. Options follow a colon, with commas "
        "between them, and the first needs no name: `rdf:Nb-Mo,cutoff_A=5`.\n",
        "| name | unit | meaning |\n|---|---|---|",
    ]
    for name, recipe in RECIPES.items():
        # the first line, without the shapes of arrays
        summary = re.split(r": \(| per frame| per origin|, per frame", inspect.getdoc(recipe))[0]
        summary = summary.splitlines()[0].rstrip(".,")
        parts.append(f"| `{name}` | {UNITS.get(name) or '–'} | {summary} |")
    for name in RECIPES:
        if name not in CELL_PARAMETERS and (table := options_of(name)):
            others = [*CELL_PARAMETERS] if name == "unit_cell" else []
            parts += [f"\n### {', '.join(f'`{x}`' for x in (name, *others))}\n", *table]
    return "\n".join(parts) + "\n"


def run_files() -> str:
    """Tables and keys of all run files."""
    return "\n".join([RUN_FILES_HEAD, *(run_file(*pair) for pair in RUN_FILES.items())])


def tabulate_settings(title: str, entries: dict[str, Entry]) -> str:
    """Return a section with a row for each group of settings that have the same entry."""
    groups: dict[Entry, list[str]] = {}
    for name, entry in entries.items():
        groups.setdefault(entry, []).append(name)
    rows = [
        f"| {entry.support} | {entry.meaning} | `{'`, `'.join(sorted(groups[entry]))}` |"
        for entry in sorted(groups, key=lambda entry: [*Support].index(entry.support))
    ]
    return "\n".join([f"\n### {title}\n", "| class | it | names |", "|---|---|---|", *rows, ""])


def reading_runs() -> str:
    """Return the page on reading runs, with the present tables of settings at its end."""
    fixes = {name: Entry(row.support, row.meaning) for name, row in FIX_STYLES.items()}
    for name, row in FIX_STYLES.items():
        for keyword, meaning in row.unsupported_keywords.items():
            fixes[f"{name} … {keyword}"] = Entry(Support.UNSUPPORTED, meaning)
        if fault := row.fault:
            where = f"{name} … {fault.keyword}" if fault.keyword else name
            meaning = f"{fault.meaning}, before LAMMPS {fault.first_good}"
            fixes[f"{where} (older releases)"] = Entry(Support.UNSUPPORTED, meaning)
    tables = {"Fixes of LAMMPS": fixes, "Fields of i-PI": FIELDS, "Actions of PLUMED": ACTIONS}
    text = READING_PAGE.read_text(encoding="utf-8").partition(TABLES_MARK)[0]
    return text + TABLES_MARK + "".join(tabulate_settings(*table) for table in tables.items())


PAGES = {"commands.md": commands, "observables.md": observables}

if __name__ == "__main__":
    RUN_FILES_PAGE.write_text(run_files(), encoding="utf-8")
    READING_PAGE.write_text(reading_runs(), encoding="utf-8")
