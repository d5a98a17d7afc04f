"""Ordered against random starts of alloys: python measure.py FOLDER [ALLOY …].

Each input runs from both starts, at temperatures around its transitions: alone, and in replica
exchanges of three neighbouring temperatures. FOLDER keeps these runs (9 minutes of one core).
Energy and short-range order are averaged over four lengths of each run. Two results *disagree* if
they are more than 3 errors apart, for the order in the root mean square over pairs and shells.
No limit of the verdict was chosen on these alloys. Set SEED to a number for other runs.
"""

import itertools
import os
import re
import subprocess
import sys
import warnings
from pathlib import Path

import numpy as np

import lammps
import quorum_md
from quorum_md.exchange.records import read_rows, write_exchange_records

HERE = Path(__file__).resolve().parent
STARTS, LENGTHS, STEPS = ("ordered", "random"), (150, 300, 600, 1200), 5
RUN_FILE = """[state]
temperatures_K = {kelvins}
[potential]
elements = {elements}
[lammps]
structure = "in.structure"
script = "in.move"
variables = {{ start = "{start}", sites = {seed} }}
[exchange]
attempts = {n_rows}
steps = {steps}
[run]
seed = {seed}
[output]
folder = "remd"
trajectory = 3
[checkpoint]
every = {n_rows}
"""


def stated(text, key):
    return re.search(f"{key}: (.*)", text)[1].split()


def simulate(text, folder, start, kelvins):
    """Run at one temperature, or an exchange between several."""
    folder.mkdir(exist_ok=True)
    structure, moves = text.split("\n\n")
    structure = f"units metal\n{structure}\nvelocity all create ${{temperature}} ${{seed}}\n"
    elements = stated(text, "elements")
    seed = 10 * sum(kelvins) + 5 * STARTS.index(start) + 100_000 * int(os.environ.get("SEED", 0))
    if len(kelvins) > 1:
        (folder / "in.structure").write_text(structure)
        (folder / "in.move").write_text(moves)
        words = {"kelvins": kelvins, "elements": elements, "start": start, "seed": seed}
        (folder / "run.toml").write_text(RUN_FILE.format(n_rows=LENGTHS[-1], steps=STEPS, **words))
        command = "quorum remd run.toml"
    else:
        counts = " ".join(f"f_{name}[2]" for name in re.findall(r"fix (swap\d+)", moves))
        lines = [structure, moves, f"thermo_style custom step pe vol {counts}", f"thermo {STEPS}"]
        lines.append(f"dump frames all custom {3 * STEPS} run.dump id element x y z")
        lines.append(f"dump_modify frames sort id element {' '.join(elements)}")
        lines += [f"run {n * STEPS} upto post no" for n in LENGTHS]
        (folder / "in.run").write_text("\n".join([*lines, ""]))
        command = f"lmp -in in.run -var start {start} -var temperature {kelvins[0]}"
        command += f" -var seed {seed} -var sites {seed}"
    subprocess.run(command.split(), cwd=folder, check=True, stdout=subprocess.DEVNULL)
    (folder / "done").touch()


def averages(text, folder, kelvins):
    """Yield a title and the result for each length, temperature and observable."""
    order = f"short_range_order:{re.search('lattice (.cc)', text)[1]},shells=2"
    for number, n_rows in enumerate(LENGTHS, 1):
        if len(kelvins) > 1:
            header, rows = read_rows(folder / "remd")
            write_exchange_records(record := folder / "remd/records.h5", header, rows[:n_rows])
            sections = quorum_md.averages_of(record, ["potential", order], at_K=kelvins)
        else:
            runs = quorum_md.load_runs(folder / "log.lammps", run_numbers=range(1, number + 1))
            sections = quorum_md.averages_of(runs, ["pe", order], trajectories=folder / "run.dump")
        for kelvin, section in zip(kelvins, sections, strict=True):
            for observable, result in section.results:
                yield f"{kelvin} K, {n_rows} rows, {observable.name}", result


def compare(name, text, kelvins):
    """Yield for each pair of results whether both are ok, and whether they disagree."""
    results = []
    for start in STARTS:
        folder = Path("-".join(map(str, [name, start, *kelvins])))
        if not (folder / "done").exists():
            simulate(text, folder, start, kelvins)
        results.append(averages(text, folder, kelvins))
    for (title, first), (_, second) in zip(*results, strict=True):
        error2 = np.sum(first.sampling_error**2 + second.sampling_error**2)
        sigmas = np.sqrt(np.sum((first.mean - second.mean) ** 2) / (error2 + 1e-12))
        are_ok = first.verdict == second.verdict == "ok"
        if are_ok and sigmas > 3:
            print(f"  both ok, but {sigmas:.1f} errors apart: {title}")
        yield are_ok, sigmas > 3


def main(folder, *names):
    os.environ["LAMMPS_POTENTIALS"] = str(Path(lammps.__file__).parent / "share/lammps/potentials")
    warnings.simplefilter("ignore")
    Path(folder).mkdir(exist_ok=True)
    os.chdir(folder)
    names = names or sorted(path.suffix[1:] for path in HERE.glob("in.*"))
    for name, n_states in itertools.product(names, (1, 3)):
        text = (HERE / f"in.{name}").read_text()
        ladders = np.array(stated(text, "temperatures"), int).reshape(-1, n_states).tolist()
        are_ok, disagree = np.transpose([x for own in ladders for x in compare(name, text, own)])
        print(
            f"{name}, {n_states} state(s): {len(are_ok)} pairs, {disagree.sum()} disagree, "
            f"{are_ok.sum()} both ok, {(are_ok & disagree).sum()} of these disagree",
            flush=True,
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
