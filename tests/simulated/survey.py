"""Run `quorum phases` on simulated materials, and append one line of JSON for each."""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import traceback
from pathlib import Path
from typing import Any

from tqdm import tqdm

from quorum_md.base.progress_log import listening

if __name__ == "__main__":
    sys.path[0] = str(Path(__file__).resolve().parents[1])

from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram
from quorum_md.phases.output.report import shortfalls
from simulated.elements import Element, make_element
from simulated.material import Material, make_material
from simulated.runner import SimulatedRunner, do_without_frames, write_run_file
from simulated.score import score_diagram, score_element


def run_system(material: Material, folder: Path) -> dict[str, Any]:
    """Compute the diagram of a material in a folder, and return its scores and costs."""
    runner = SimulatedRunner(material)
    messages: list[str] = []
    with do_without_frames(), listening(messages.append):
        path = write_run_file(material, folder)
        code = runner.run(path)
        diagram = read_fitted_diagram(path)
        estimates = diagram.system.choices.estimates
        all_runs = [fit.runs for fit in diagram.fits]
        score = score_element if isinstance(material, Element) else score_diagram
        return score(material, diagram) | {
            "shortfalls": ["out of time"] if code else [*map(str, shortfalls(diagram))],
            "messages": messages,
            "rules": runner.rules,
            "fitted": {x.store.path.name: [[*state[::2]] for state in x.states] for x in all_runs},
            "dropped": {name: x.reason for name, x in estimates.items() if not x.is_kept},
            "blocks": [entry._asdict() for entry in runner.ledger],
            "dynamics_s": runner.dynamics_s,
            "planning_s": runner.planning_s,
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("output", type=Path, help="a file of JSON lines, which report.py reads")
    add("numbers", type=int, nargs="+", help="the numbers of the systems, from 0")
    add_kind = parser.add_mutually_exclusive_group().add_argument
    add_kind("--brass", action="store_true", help="make bcc stable only between the elements")
    add_kind("--elements", action="store_true", help="take single elements in place of binaries")
    add_kind("--hidden", action="store_true", help="let the search miss a compound that melts")
    add("--members", type=int, default=0, metavar="K", help="simulate a committee of K members")
    add("--reserved", action="store_true", help="take the quarter that developers must not run")
    options = parser.parse_args()
    if min(options.numbers) < 0 or options.members < 0 or options.members == 1:
        parser.error("expected systems from 0, and at least 2 members in a committee")
    for number in tqdm(options.numbers, unit="system", disable=None):
        if options.elements:
            material = make_element(number, options.members, options.reserved)
        else:
            material = make_material(number, options.brass, options.members, options.reserved)
        if options.hidden:
            material.hide_compound()
        row = {"number": number, "obstacles": material.list_obstacles()}
        with options.output.open("a") as stream, tempfile.TemporaryDirectory() as folder:
            try:
                row |= run_system(material, Path(folder))
            except Exception:  # noqa: BLE001 (a crash of the planner is a result of the survey)
                row["crash"] = traceback.format_exc()
            print(json.dumps(row, default=float), file=stream)


if __name__ == "__main__":
    main()
