"""How many *ok* averages of real runs are wrong: python measure.py FOLDER [SYSTEM …].

Each input in `tuning` and `held_out` is run once at length, and four more times from its start with
other seeds; FOLDER keeps these runs (20 minutes of one core). Windows of them are written as logs,
with and without the columns that show how atoms move, and are averaged. The truth is the mean of
the long run without the window. *Wrong* means more than 3 errors from it, its own error included.
The limits of runs/relaxation.py were chosen on the systems of `tuning` alone.
"""

import os
import re
import subprocess
import sys
import warnings
from collections import defaultdict
from pathlib import Path

import ase.io
import numpy as np

import lammps
import quorum_md
from quorum_md.averages.timeseries import variance_of_mean

HERE = Path(__file__).resolve().parent
KEYWORDS = {"Temp": "temp", "PotEng": "pe", "Volume": "vol", "Press": "press"}
LENGTHS, N_WINDOWS, N_STARTS = (100, 200, 400, 800, 1600, 3200, 6400), 24, 5
MW = "W W W 0.268381 2.3925 1.8 23.15 1.2 -0.333333333333 7.049556277 0.6022245584 4 0 0\n"


def simulate(text, path):
    """Keep rows and positions of the runs of an input, whose first line has the rows of a start."""
    os.environ["LAMMPS_POTENTIALS"] = str(Path(lammps.__file__).parent / "share/lammps/potentials")
    Path("mW.sw").write_text(MW)
    water = ase.io.read(HERE.parents[2] / "inputs/ipi/water.xyz")
    water.write("water.data", format="lammps-data", specorder=["H", "O"])
    stride, n_rows = (int(re.search(x, text)[1]) for x in (r"thermo (\d+)", r"(\d+) rows"))
    head, whole = text.rstrip().rsplit("\n", 1)
    dump = f"dump d all custom {stride} d.bin type xu yu zu\ndump_modify d sort id header no"
    arrays = {}
    for k in range(N_STARTS):
        Path("in.run").write_text(f"{head}\n{dump}\n{f'run {n_rows * stride}' if k else whole}\n")
        subprocess.run(f"lmp -in in.run -var s {11 + k} -screen none".split(), check=True)
        table, end = Path("log.lammps").read_text().rsplit("   Step", 1)[1].split("Loop time")
        names, *rows = map(str.split, table.splitlines())
        rows = np.array([row[2:] for row in rows if row[0].isdigit()], float)
        n_atoms = int(re.search(r"with (\d+) atoms", end)[1])
        frames = np.fromfile("d.bin", np.uint8).reshape(len(rows), -1)[:, -32 * n_atoms :]
        atoms = frames.copy().view(float).reshape(len(rows), n_atoms, 4)
        arrays |= {f"rows{k}": rows, f"pos{k}": atoms.astype(np.float32)}
    np.savez(path, names=names[1:], stride=stride, **arrays)


def write_log(text, runs, number, window, shows_motion):
    """The log of a window of one run, with a mean square displacement for each type or without."""
    atoms, stride = runs[f"pos{number}"][window], int(runs["stride"])
    columns = dict(zip(map(str, runs["names"]), runs[f"rows{number}"][window].T, strict=True))
    commands = re.findall(r"(?m)^(?:units|boundary|create_box|mass|timestep|fix [^m]).*", text)
    if shows_motion:
        moved = atoms[:, :, 1:] - atoms[0, :, 1:]
        squares = ((moved - moved.mean(axis=1, keepdims=True)) ** 2).sum(axis=2)
        for k in np.unique(atoms[0, :, 0]).astype(int):
            commands.append(f"compute msd{k} type{k} msd")
            columns[f"c_msd{k}[4]"] = squares[:, atoms[0, :, 0] == k].mean(axis=1)
    else:
        columns = {name: x for name, x in columns.items() if not name.startswith("f_")}
    steps, keywords = stride * np.arange(len(atoms)), " ".join(KEYWORDS.get(x, x) for x in columns)
    commands += [f"thermo_style custom step {keywords}", f"thermo {stride}", f"run {steps[-1]}"]
    with open(path := f"log.{number}", "w") as log:
        log.write("\n".join(["LAMMPS (22 Jul 2025)", *commands, ""]).replace("${s}", "11"))
        log.write("Per MPI rank memory allocation (min/avg/max) = 3 | 3 | 3 Mbytes\n")
        log.write(f"Step {' '.join(columns)}\n")
        np.savetxt(log, np.column_stack([steps, *columns.values()]), "%.10g")
        log.write(f"Loop time of 1 on 1 procs for {steps[-1]} steps with {atoms.shape[1]} atoms\n")
    return path


def outcomes(text, runs, shows_motion):
    """For each average: whether it is ok, within one error, wrong, and long."""
    first = len(runs["rows0"]) // 20
    series = runs["rows0"][first:]
    size, error2 = len(series), variance_of_mean(series)
    for n in (n for n in LENGTHS if n <= size / 5):
        places = np.linspace(first, first + size - n, min(N_WINDOWS, size // n)).astype(int)
        pools = [[(0, slice(i, i + n))] for i in places]
        pools += [[(k, slice(n))] for k in range(N_STARTS) if len(runs[f"rows{k}"]) >= n]
        if len(runs["rows1"]) >= n // 4:  # four seeds, at the cost of one run
            pools.append([(k, slice(n // 4)) for k in range(1, N_STARTS)])
        for pool in pools:
            truth, window = series.mean(axis=0), pool[0][1]
            if window.start:
                truth = (series.sum(axis=0) - runs["rows0"][window].sum(axis=0)) / (size - n)
            log, *others = (write_log(text, runs, *part, shows_motion) for part in pool)
            with warnings.catch_warnings(action="ignore"):
                loaded = quorum_md.load_runs(log, pool=others)
            for j in (1, 2):
                result = quorum_md.average(loaded, str(runs["names"][j]))
                error = np.sqrt(result.sampling_error**2 + error2[j] * size / (size - n))
                is_long = series[:, j].var() / error2[j] * n / size > 100
                sigmas = abs(result.mean - truth[j]) / error
                yield result.verdict == "ok", sigmas < 1, sigmas > 3, is_long


def report(title, rows):
    is_ok, is_within, is_wrong, is_long = np.transpose(rows)
    n_ok, n_wrong = is_ok.sum(), (is_ok & is_wrong).sum()
    print(
        f"{title:36} {len(rows):5} averages, {n_ok:4} ok, {n_wrong:3} of these wrong "
        f"({n_wrong / max(n_ok, 1):5.1%}), {(is_ok & is_within).sum() / max(n_ok, 1):4.0%} within "
        f"one error; ok: {(is_ok & is_long).sum()} of {is_long.sum()} long",
        flush=True,
    )


def main(folder, *names):
    Path(folder).mkdir(exist_ok=True)
    os.chdir(folder)
    totals = defaultdict(list)
    for path in sorted(HERE.glob("*/in.*")):
        name, text = path.suffix[1:], path.read_text()
        if names and name not in names:
            continue
        if not Path(f"{name}.npz").exists():
            simulate(text, f"{name}.npz")
        runs = dict(np.load(f"{name}.npz"))
        for shows_motion, columns in ((True, "with motion"), (False, "without")):
            report(f"{name}, {columns}", rows := [*outcomes(text, runs, shows_motion)])
            totals[f"all of {path.parent.name}, {columns}"] += rows
    for title, rows in totals.items():
        report(title, rows)


if __name__ == "__main__":
    main(*sys.argv[1:])
