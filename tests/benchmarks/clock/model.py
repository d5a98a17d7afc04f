"""The clock: the wall time of some rounds, from the costs of a real run.

Each part that the ranks share takes as long as its busiest rank. Files and networks take no time.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import cycle
from typing import NamedTuple

import numpy as np
from costs import Costs, Piece
from rounds import Rounds, Steps

from quorum_md.base.rank_groups import dealt, estimate_gain, list_layouts

# of a step of SNAP in 200 to 256 atoms, by the ranks that share them; from gains.py
GAINS = {1: 1.0, 2: 1.9, 4: 3.7, 8: 6.5, 12: 9.1, 16: 10.1}


class Setting(NamedTuple):
    """A machine and a potential."""

    n_ranks: int
    potential_s: float  # for one atom
    has_surrogate: bool


def time_force_s(setting: Setting, n_evaluated: float, ranks_per_job: int) -> float:
    gain = np.interp(ranks_per_job, [*GAINS], [*GAINS.values()])
    return float(n_evaluated * setting.potential_s / gain)


def time_pieces_s(pieces: Sequence[Piece], setting: Setting, ranks_per_job: int = 1) -> float:
    """Return the time of the busiest group. Only the forces gain from the ranks of a job."""
    hands = dealt(pieces, lambda piece: piece.cost, setting.n_ranks // ranks_per_job)
    return max(
        sum(x.own_s + time_force_s(setting, x.n_evaluated, ranks_per_job) for x in hand)
        for hand in hands
    )


def time_links_s(links: Sequence[Piece], setting: Setting) -> float:
    """Return the time of a round of links, with the ranks per job that the product takes."""

    def predict(size: int) -> float:
        hands = dealt([x.cost for x in links], float, setting.n_ranks // size)
        return max(map(sum, hands)) / estimate_gain(size)

    sizes = list_layouts([range(setting.n_ranks)], max(GAINS))
    return time_pieces_s(links, setting, min(sizes, key=predict))


def time_checks_s(rounds: Rounds, costs: Costs, setting: Setting) -> float:
    """Return the time of the trials of all boxes, which take those of the real run in turns."""
    real = cycle(x for part, own in costs.shared if part == "checks" for x in own if x.n_evaluated)
    tried: set[str] = set()  # a surrogate's runner remembers these for its next fit
    seconds = 0.0
    for names in rounds.checks:
        seconds += time_pieces_s([next(real) for name in names if name not in tried], setting)
        tried.update(names)
    return seconds


def time_job_s(job: Steps, steps: Mapping[str, list[float]], setting: Setting, size: int) -> float:
    kind, n_steps = job
    own_s, n_evaluated, n_measured = steps.get(kind) or steps["swaps"]
    return n_steps * (own_s + time_force_s(setting, n_evaluated, size)) / n_measured


def time_run_s(rounds: Rounds, costs: Costs, setting: Setting) -> Counter[str]:
    """Return the seconds of each part of a run."""
    parts = Counter(costs.serial_s)
    parts["plan"] += rounds.plan_s - costs.rounds.plan_s
    parts["interim"] *= rounds.n_interim / max(costs.rounds.n_interim, 1)
    for part, pieces in costs.shared:
        parts[part] += 0.0 if part == "checks" else time_pieces_s(pieces, setting)
    parts["checks"] += time_checks_s(rounds, costs, setting)
    parts["links"] = sum(time_links_s(links, setting) for links in costs.links)
    for size, hands in rounds.hands:
        hands_s = (sum(time_job_s(x, costs.steps, setting, size) for x in hand) for hand in hands)
        parts["jobs"] += max(hands_s, default=0.0)
    return +parts


def describe(parts: Counter[str], factor: float = 1.0) -> str:
    return ", ".join(f"{part} {factor * seconds:.1f}" for part, seconds in parts.items())
