"""Warren–Cowley parameters of every temperature: table, numbers, figure."""

import json
import subprocess
import sys
from contextlib import chdir
from pathlib import Path

import numpy as np

from quorum_md.analysis import averages_of, report_of

UNLIKE = ["Nb-Mo", "Nb-Ta", "Nb-W", "Mo-Ta", "Mo-W", "Ta-W"]


def quorum():
    """The command `quorum` of this Python."""
    return [sys.executable, "-m", "quorum_md.cli"]


def analyse(work, temperatures):
    """Averages with both errors, by temperature in K."""
    report = {}
    for kelvin in temperatures:
        name = f"{kelvin:g}K"
        order = f"short_range_order:bcc,shells=2,sites=sites.{name}"
        with chdir(work):
            sections = averages_of(f"log.{name}", [order, "pe"], trajectories=f"dump.{name}")
        report[name] = report_of(sections)
        (work / f"{name}.json").write_text(json.dumps(report[name], indent=1))  # for `quorum plot`
    return report


def orders(report):
    """Pairs, and per temperature α of the first shell with both errors and the verdict."""
    rows = []
    for name, found in report.items():
        (entry,) = [x for x in found["observables"] if x["name"].startswith("short_range")]
        keys = ("mean", "sampling_error", "model_error", "model_error_bound")
        first = {key: np.array(entry[key], dtype=float)[0] for key in keys}
        errors = zip(first["model_error"], first["model_error_bound"], strict=True)
        # a model error that the run does not resolve has a bound
        first["model"] = [f"{x:.3f}" if np.isnan(bound) else f"<{bound:.3f}" for x, bound in errors]
        rows.append((float(name[:-1]), first, entry["verdict"], min(entry["effective_samples"])))
        pairs = entry["axes"][1]["values"]
    return pairs, rows


def table(report):
    """α of unlike neighbours in the first shell."""
    pairs, rows = orders(report)
    unlike = [k for k, pair in enumerate(pairs) if len(set(pair.split("-"))) == 2]
    lines = ["", "Warren–Cowley α of nearest neighbours (± sampling ± model)"]
    lines.append("   T/K  " + "".join(f"{pairs[k]:<26}" for k in unlike) + "verdict")
    for kelvin, first, verdict, _ in rows:
        cells = [
            f"{first['mean'][k]:6.3f} ± {first['sampling_error'][k]:.3f} "
            f"± {first['model'][k]}".ljust(26)
            for k in unlike
        ]
        lines.append(f"{kelvin:6g}  " + "".join(cells) + verdict)
    return "\n".join(lines)


def figure(work, report, path):
    """α of unlike neighbours in the first shell against temperature, by `quorum plot`."""
    command = ["plot", *(f"{name}.json" for name in report), "--observable", "short_range_order"]
    command += ["--part", *(f"{pair}, shell 1" for pair in UNLIKE), "-o", str(path.resolve())]
    if subprocess.run([*quorum(), *command], cwd=work, stdout=subprocess.DEVNULL).returncode:
        sys.exit(2)  # it has said why


if __name__ == "__main__":
    here = Path.cwd()
    names = [float(path.name[4:-1]) for path in here.glob("log.*K")]
    found = analyse(here, sorted(names))
    print(table(found))
    figure(here, found, here / "results.png")
