"""The wall time of `quorum phases` on many ranks with an expensive potential: a simulation.

    python tests/benchmarks/clock/simulate.py FOLDER [--ranks 8 32 128]

Two real runs with an EAM give the costs of all parts: the melting point of copper, and Cu–Ni with
a surrogate. They take about ten minutes, and FOLDER keeps them. The real planner then runs five
simulated elements and five simulated binaries for each number of ranks, and model.py times their
rounds as if the potential took 240 µs for an atom and step, 100 times as long as an EAM.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import asdict
from pathlib import Path

sys.path.append(str(Path(__file__).parents[2]))

from costs import Costs, measure_costs
from model import Setting, describe, time_run_s
from rounds import Rounds, pretend_ranks, watch_rounds

from simulated.material import make_material
from simulated.runner import SimulatedRunner, do_without_frames, write_run_file

POTENTIAL_S = 240e-6
N_SYSTEMS = 5
PLANNED_RANKS = 128  # of the real runs
# the formula and the file of the EAM, by `has_surrogate`
REAL = {False: ("Cu", "Cu_mishin1.eam.alloy"), True: ("Cu-Ni", "CuNi.eam.alloy")}


def write_real_input(folder: Path, has_surrogate: bool) -> Path:
    formula, name = REAL[has_surrogate]
    folder.mkdir(parents=True, exist_ok=True)
    script = f"pair_style eam/alloy\npair_coeff * * {name} {formula.replace('-', ' ')}\n"
    (folder / "in.eam").write_text(script)
    potential = f'script = "in.eam"\nsurrogate = {json.dumps(has_surrogate)}'
    path = folder / "phases.toml"
    path.write_text(f'[potential]\n{potential}\n[search]\nformula = "{formula}"\n')
    return path


def get_costs(folder: Path, has_surrogate: bool) -> Costs:
    """Return the costs of a real run, which a process of its own makes once."""
    path = folder / f"{REAL[has_surrogate][0]}.json"
    if not path.exists():
        subprocess.run([sys.executable, __file__, folder, "--measure", path.stem], check=True)
    return Costs.read(path)


def write_simulated_input(
    number: int, is_binary: bool, folder: Path
) -> tuple[SimulatedRunner, str]:
    """Write a binary, or the melting point of its first element."""
    material = make_material(number)
    path = Path(write_run_file(material, folder))
    if not is_binary:
        melting_K = material.melting_K[0]
        name = min(material.observed[0], key=lambda x: material.compute_g_K(x, melting_K, 0.0))
        phases = f'{name} = {{ structure = "{name}", formula = "Cu" }}\nmelt = {{ melt = "Cu" }}\n'
        path.write_text(f"{path.read_text().partition('[phases.')[0]}[phases]\n{phases}")
    return SimulatedRunner(material, limit_s=float("inf")), str(path)


def get_rounds(folder: Path, number: int, setting: Setting) -> Rounds:
    """Return the rounds of a simulated system. The jobs of a surrogate get one rank each."""
    is_binary = setting.has_surrogate
    kept = folder / f"{'binary' if is_binary else 'element'}-{number}-{setting.n_ranks}.json"
    if not kept.exists():
        with (
            tempfile.TemporaryDirectory() as scratch,
            do_without_frames(),
            pretend_ranks(setting.n_ranks, not setting.has_surrogate),
            watch_rounds() as rounds,
        ):
            runner, path = write_simulated_input(number, is_binary, Path(scratch))
            assert runner.run(path) == 0
        kept.write_text(json.dumps(asdict(rounds)))
    return Rounds(**json.loads(kept.read_text()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=lambda name: Path(name).resolve())
    parser.add_argument("--ranks", type=int, nargs="+", default=[1, 8, 32, 128])
    parser.add_argument("--only", choices=("Cu", "Cu-Ni"), help="only elements, or only binaries")
    parser.add_argument("--measure", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.measure:
        path = write_real_input(args.folder / args.measure, args.measure == REAL[True][0])
        measure_costs(path, PLANNED_RANKS).write(args.folder / f"{args.measure}.json")
        return
    for has_surrogate in (x for x, (formula, _) in REAL.items() if args.only in (None, formula)):
        costs = get_costs(args.folder, has_surrogate)
        print("binaries with a surrogate" if has_surrogate else "melting points")
        for n_ranks in args.ranks:
            setting = Setting(n_ranks, POTENTIAL_S, has_surrogate)
            every = [get_rounds(args.folder, k, setting) for k in range(N_SYSTEMS)]
            parts = [time_run_s(rounds, costs, setting) for rounds in every]
            times_s = [own.total() for own in parts]
            spread = (
                f"{statistics.median(times_s):.0f} s ({min(times_s):.0f} to {max(times_s):.0f})"
            )
            print(
                f"{n_ranks:5} ranks: {spread}; means:",
                describe(sum(parts, Counter()), 1 / N_SYSTEMS),
            )
        real = time_run_s(costs.rounds, costs, Setting(PLANNED_RANKS, POTENTIAL_S, has_surrogate))
        print(f"{REAL[has_surrogate][0]} itself: {real.total():.0f} s;", describe(real), flush=True)


if __name__ == "__main__":
    main()
