"""Model errors of twelve members from the runs of three, against the runs of all.

    python tests/benchmarks/wide_committees.py FOLDER [Ta Cu-Zhou]

The committees are those of `far_members.py`, but wider. The members that the verdict names are run,
and the others are reweighted. A material takes about ten minutes of one core.
"""

import argparse
import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import numpy as np
from far_members import is_right, list_trials, rms

from quorum_md.analysis.member_runs import OwnAverage, take_own_averages

N_MEMBERS = 12
COUNTS = {0.4: (1, 1, 1, 0), 0.55: (1, 1, 0, 0)}  # as in far_members.py


def follow_advice(run, name, own):
    """Return the average with the runs of the members that the verdict names; None without any."""
    advice = " ".join(x.advice for x in run.reweight(name).reason_details)
    if not (match := re.search(r"run members? ([\d, and]+)", advice)):
        return None
    named = map(int, re.findall(r"\d+", match[1]))
    averages = {k: OwnAverage(own[k], own[k].reweight(name)) for k in named}
    run = replace(run, own_runs=(*averages,))
    expanded = run.reweight(name, method="cumulant")
    return take_own_averages(run, run.reweight(name), averages, expanded)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("materials", nargs="*", default=["Ta", "Cu-Zhou"])
    args = parser.parse_args()
    args.folder.mkdir(exist_ok=True)
    counts, ratios = Counter(), []
    for symbol in args.materials:
        for distance, state, name, truth, run, own in list_trials(
            args.folder, symbol, COUNTS, N_MEMBERS
        ):
            if result := follow_advice(run, name, own):
                ratio = rms(result.model_error_or_bound) / truth
                ratios += [ratio] * (result.verdict == "ok")
                counts["right" if is_right(result, truth) else "wrong", result.verdict] += 1
                kinds = " ".join(result.reason_kinds)
                print(f"{symbol:8} {distance:4} {state:8} {name:7} {ratio:.2f} {kinds}", flush=True)
    print(*(f"{n} {outcome} and {verdict}" for (outcome, verdict), n in counts.items()), sep=", ")
    print(f"ok model errors over the true ones: {np.min(ratios):.2f} to {np.max(ratios):.2f}")


if __name__ == "__main__":
    main()
