"""Errors and verdicts of `quorum_md.locate` on exact models, for the table of the manual.

    python tests/benchmarks/transitions.py chosen|held-out [SEEDS [FIRST]]     (two minutes)

The limits of the verdict were set on the scans `chosen`. A result is wrong if it is more than three
sampling errors from the exact position, or if there is no such position.
"""

import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

sys.path.pop(0)  # modules of this folder would hide others
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import numpy as np

from exact_transitions import Ising, ThreeSpins, TwoStateLiquid, isobar, isotherm
from quorum_md import locate

HEAT, CROSSING, STEEPEST = ("heat_capacity", "peak"), ("q", 0.5), ("q", "steepest")
EXCHANGE, STAIRCASE, NOTHING = {"exchange": True}, {"staircase": True}, {"is_absent": True}
smooth, weak = TwoStateLiquid(coupling=1.0, moves=400), TwoStateLiquid(300, n_sites=30, moves=200)
wide, narrow, around = isobar(780, 1200, 7), isobar(900, 1100, 5), isobar(940, 1060, 5)
critical, cold = isobar(780, 1400, 6), isobar(600, 950, 5)


def sharp(moves, n_modes=100):
    return TwoStateLiquid(n_modes, coupling=2.6, n_sites=40, moves=moves)


def spins(moves, n_modes=100):
    return ThreeSpins(n_modes, n_sites=100, moves=moves)


SCANS = {  # model, states, frames of each, observable and feature, options
    "chosen": {
        "smooth, crossing": (smooth, wide, 500, CROSSING, {}),
        "smooth, peak": (smooth, wide, 500, HEAT, {}),
        "smooth, peak, short": (smooth, wide, 150, HEAT, {}),
        "smooth, steepest": (smooth, wide, 500, STEEPEST, EXCHANGE),
        "smooth, pressure": (smooth, isotherm(-10, 10, 7), 500, ("compressibility", "peak"), {}),
        "weak peak": (weak, isobar(550, 1400, 9), 800, HEAT, EXCHANGE),
        "sharp, peak": (sharp(3000), narrow, 600, HEAT, {}),
        "sharp, slow": (sharp(250), narrow, 600, CROSSING, {}),
        "sharp, slow, exchange": (sharp(400), narrow, 600, CROSSING, EXCHANGE),
        "sharp, hysteresis": (sharp(30), [*narrow, *narrow[-2::-1]], 400, CROSSING, STAIRCASE),
        "hidden, hysteresis": (sharp(30, 20000), isobar(920, 1080, 9), 400, HEAT, STAIRCASE),
        "hidden, exchange": (sharp(100, 5000), isobar(920, 1080, 7), 600, HEAT, EXCHANGE),
        "hidden, slow exchange": (sharp(60, 20000), isobar(950, 1050, 7), 1500, HEAT, EXCHANGE),
        "little overlap": (replace(smooth, n_modes=5000), isobar(880, 1120, 6), 900, CROSSING, {}),
        "no peak": (TwoStateLiquid(300, entropy=0.0), wide, 400, HEAT, NOTHING),
    },
    "held-out": {
        "Ising, crossing": (Ising(), critical, 400, ("q", -0.7), {}),
        "Ising, peak": (Ising(20), critical, 1200, HEAT, EXCHANGE),
        "Ising, peak, short": (Ising(20), critical, 400, HEAT, {}),
        "Ising, steepest": (Ising(), critical, 1200, STEEPEST, {}),
        "Ising, peak beyond the range": (Ising(20), cold, 500, HEAT, NOTHING),
        "three spins, peak": (spins(30000), around, 600, HEAT, {}),
        "three spins, slow": (spins(6000), around, 600, CROSSING, {}),
        "three spins, slow, exchange": (spins(3000), around, 600, HEAT, EXCHANGE),
        "three spins, pressure": (spins(30000), isotherm(-3, 3, 5), 600, CROSSING, {}),
        "three spins, hysteresis": (spins(200), [*around, *around[-2::-1]], 400, HEAT, STAIRCASE),
        "three spins, hidden": (spins(200, 5000), isobar(940, 1060, 7), 500, HEAT, STAIRCASE),
    },
}


def row(name, verdicts, z):
    ok = z[np.array(verdicts) == "ok"]
    rms = f"{np.sqrt(np.mean(ok**2)):.2f}" if len(ok) else "–"
    return f"{name:30} {len(z):5} {len(ok):5} {rms:>6} {(~(np.abs(ok) < 3)).sum():6}"


def main(which, n_seeds="20", first="0"):
    print(f"{'scan':30} scans    ok  rms z  wrong   mean and rms z of all; reasons")
    every_verdict, every_z = [], []
    for name, (model, states, n_frames, feature, options) in SCANS[which].items():
        line = sorted({*states})
        exact = np.nan if options is NOTHING else model.position(*feature, line)
        seeds, own = (
            range(int(first), int(first) + int(n_seeds)),
            {} if options is NOTHING else options,
        )
        found = [locate(model.runs(states, n_frames, seed, **own), *feature) for seed in seeds]
        z = np.array([(x.mean - exact) / x.sampling_error for x in found])
        verdicts, known = [x.verdict for x in found], z[np.isfinite(z)]
        kinds = Counter(kind for x in found for kind in {*x.reason_kinds})
        kinds["clear hysteresis"] = sum(
            ("hysteresis", "invalid") in [(y.kind, y.level) for y in x.reason_details]
            for x in found
        )
        of_all = f"{known.mean():5.2f} {np.sqrt(np.mean(known**2)):5.2f}" if len(known) else "–"
        print(row(name, verdicts, z), "", of_all, dict(kinds), flush=True)
        every_verdict, every_z = every_verdict + verdicts, [*every_z, *z]
    print(row("all", every_verdict, np.array(every_z)))


if __name__ == "__main__":
    main(*sys.argv[1:])
