"""Water and ice with classical and quantum nuclei, beside published values.

Start it again to go on after a stop, or to make the short runs long.
"""

import argparse
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from analyse import analyse, draw, table
from inputs import HERE, QUORUM, call
from states import STATES, run


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="*", metavar="RUN", help=f"of {', '.join(STATES)} [all]")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--long", action="store_true", help="the long form, as in README.md")
    length.add_argument("--ps", type=float, help="length of every run, in ps")
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time [2]")
    parser.add_argument("--folder", type=Path, help="for runs and results [this example's]")
    args = parser.parse_args()
    if unknown := set(args.runs) - set(STATES):
        parser.error(f"got the run {unknown.pop()}; expected one of {', '.join(STATES)}")
    if args.jobs < 1 or not (args.ps is None or args.ps > 0):
        parser.error("got --jobs or --ps that is not positive")
    names, results_folder = args.runs or [*STATES], (args.folder or HERE).resolve()
    work = results_folder / "run"
    work.mkdir(parents=True, exist_ok=True)
    if any(STATES[name].beads == 1 for name in names):
        call(work, *QUORUM, "lammps", "build")

    def run_one(name: str) -> None:
        state = STATES[name]
        run(work / name, state, args.ps or (state.long_ps if args.long else state.short_ps))

    with ThreadPoolExecutor(args.jobs) as pool:
        list(pool.map(run_one, names))
    results, curves = analyse(work, names)
    print("", table(results), sep="\n")
    (results_folder / "results.json").write_text(json.dumps(results, indent=1))
    if curves:
        draw(curves, results_folder / "results.png")


if __name__ == "__main__":
    main()
