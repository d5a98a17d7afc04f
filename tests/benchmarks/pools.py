"""Heat capacities from pools of two runs of exact models, for the table of the manual.

    python tests/benchmarks/pools.py chosen|held-out [SEEDS [LEAST_LINK …]]

The least overlap of linked runs was set on the pools `chosen`. A result is wrong if it is ok, and
more than three standard errors from the exact value or, for two phases, from the first run alone.
"""

import sys
from pathlib import Path

sys.path.pop(0)  # modules of this folder would hide others
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import numpy as np

from exact_transitions import ThreeSpins, TwoStateLiquid, two_phases
from quorum_md.analysis import average
from quorum_md.runs import overlaps

N_FRAMES = 1000
ISOBAR = [(990.0, None), (1010.0, None)]
WIDE = [(900.0, None), (1100.0, None)]
POOLS = {  # model and states; more modes hide a latent heat, and lower the overlap in one phase
    "chosen": {
        "one phase": [
            (TwoStateLiquid(n, n_sites=10, moves=400), WIDE) for n in (100, 300, 500, 700)
        ],
        "two phases": [
            (TwoStateLiquid(n, coupling=6.0, n_sites=30), ISOBAR)
            for n in (500, 1500, 2500, 4000, 8000)
        ],
    },
    "held-out": {
        "one phase": [
            (ThreeSpins(n, n_sites=20, moves=4000), [(1300.0, 0.0), (1500.0, 1.0)])
            for n in (200, 600, 1000, 1400)
        ],
        "two phases": [
            (ThreeSpins(n, n_sites=300, moves=2000), states)
            for n in (1000, 4000, 8000, 20000)
            for states in (ISOBAR, [(1000.0, 0.1), (1000.0, 0.0)])
        ],
    },
}


def judge(kind, model, states, seed):
    """Whether the pooled heat capacity is ok, and whether it is wrong."""
    if kind == "one phase":
        runs = model.runs(states, N_FRAMES, seed, discard=0.1)
        kelvin = 0.7 * states[0][0] + 0.3 * states[1][0]
        found = average(runs, "heat_capacity", at_K=kelvin)
        z = (
            found.mean - model.exact("heat_capacity", (kelvin, states[0][1]))
        ) / found.sampling_error
    else:
        runs = two_phases(model, states[:1], states[1:], N_FRAMES, seed)
        found = average(runs, "heat_capacity")
        alone = average(runs[0], "heat_capacity")
        z = (found.mean - alone.mean) / np.hypot(found.sampling_error, alone.sampling_error)
    return found.verdict == "ok", found.verdict == "ok" and abs(z) > 3


def main(which, n_seeds="10", *limits):
    for limit in limits or [overlaps.LEAST_LINK]:
        overlaps.LEAST_LINK = float(limit)
        for kind, pools in POOLS[which].items():
            rows = [judge(kind, *pool, seed) for pool in pools for seed in range(int(n_seeds))]
            n_ok, n_wrong = np.sum(rows, axis=0)
            print(f"limit {limit}, {kind}: {len(rows)} pools, {n_ok} ok, {n_wrong} wrong")


if __name__ == "__main__":
    main(*sys.argv[1:])
