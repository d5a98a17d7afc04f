"""The cost of the melting point of Mishin's copper by free energies, beside that of pinning.

Costs are processor minutes for an error of 5 K, by the law 1/√time.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from quorum_md.lammps.plugin import build, use_shipped_potentials

FILES = Path(__file__).parents[2] / "examples" / "12-validation"
QUORUM = [sys.executable, "-m", "quorum_md.cli"]
GOAL_K = 5.0


def minutes_of(folder, *commands):
    """Run commands, and return their processor minutes."""
    before = sum(os.times()[2:4])
    for words in commands:
        subprocess.run(words, cwd=folder, check=True, stdout=subprocess.DEVNULL)
    return (sum(os.times()[2:4]) - before) / 60


def run_file(folder, source):
    folder.mkdir(exist_ok=True)
    for name in ("in.cu", "cu.dat"):
        shutil.copy(FILES / "melting" / name, folder)
    text = re.sub(r'"\.\./run/\w+"', '"run"', (FILES / source).read_text())
    (folder / "run.toml").write_text(text.replace("../melting/", ""))


def by_phases(folder):
    """The transition as in JSON, and the minutes."""
    run_file(folder, "phases/copper.toml")
    minutes = minutes_of(folder, [*QUORUM, "phases", "run.toml", "--json", "out.json"])
    return json.loads((folder / "out.json").read_text())["transitions"][0], minutes


def by_pinning(folder):
    build()  # for the order parameter
    run_file(folder, "melting/cu.toml")
    steps = ["run", "run.toml"], ["analyse", "run.toml", "--json", "out.json"]
    minutes = minutes_of(folder, *([*QUORUM, "pin", *step] for step in steps))
    found = json.loads((folder / "out.json").read_text())["melting"]
    return found["temperature_K"], found["statistical_error_K"], minutes


def costs(folder):
    found, minutes = by_phases(folder / "phases")
    rows = {"quorum phases": (found["mean"], found["sampling_error"], minutes)}
    rows["quorum pin"] = by_pinning(folder / "pin")
    ours = minutes * (found["sampling_error"] / GOAL_K) ** 2
    print("method          T_m / K   ± sampling   minutes   for 5 K   ratio")
    for name, (kelvin, error_K, minutes) in rows.items():
        cost = minutes * (error_K / GOAL_K) ** 2
        print(f"{name:15}{kelvin:8.1f}{error_K:13.1f}{minutes:10.1f}{cost:10.1f}{cost / ours:8.1f}")


def main():
    sys.path.remove(str(Path(__file__).resolve().parent))  # it has a lammps.py
    use_shipped_potentials()
    with tempfile.TemporaryDirectory() as scratch:
        costs(Path(scratch))


if __name__ == "__main__":
    main()
