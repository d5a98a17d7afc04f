"""Model errors of averages against runs of every member: python far_members.py FOLDER [Ta Au].

Committees of two to four rippled EAMs (`rippled_runs.py`) are judged in three runs of their mean in
each state. The rules were chosen on Cu, Fe, Al, Zr, Ni, Ag, Au, Pd, Pt and V; the other materials
are independent tests. A model error is wrong if it is off by a factor of 1.5. Each material takes
about half an hour of one core, and a third of that with --distances 0.3.
"""

import argparse
from collections import Counter, defaultdict
from dataclasses import replace
from pathlib import Path

import numpy as np
from rippled_runs import simulate_committees

from quorum_md.analysis.member_runs import OwnAverage, take_own_averages
from quorum_md.averages.distance import find_far_members
from quorum_md.runs.softening import find_soft_members

# committees at each distance in the four states; few members of a hot crystal melt
COUNTS = {0.1: (6, 6, 6, 0), 0.2: (12, 12, 12, 0), 0.3: (12, 12, 36, 18), 0.45: (6, 6, 6, 0)}
INDEPENDENT = "Ta", "Ni-Onat", "Cu-Zhou", "Al-Cai"
OBSERVABLES = "Volume", "PotEng", "rdf"  # the energy is the enthalpy, as the pressure is 0
FACTOR = 1.5


def with_members(simulated, heights_eV, zeros_eV):
    """Return a run of the mean with the energies of all members."""
    run, ripples_eV = simulated
    return replace(
        run, energies_eV=run.energies_eV + ripples_eV @ heights_eV - zeros_eV, potentials=()
    )


def rms(values):
    return float(np.sqrt(np.mean(np.square(values))))


def measure_truth(runs, name):
    """Return the spread of the members' own runs, without their sampling noise."""
    own = [run.reweight(name) for run in runs]
    means = np.array([x.mean for x in own])
    noise = rms([x.sampling_error for x in own])
    return max(rms(means.std(axis=0, ddof=1)) ** 2 - noise**2, 0.0) ** 0.5


def list_trials(folder, symbol, counts, n_members=None):
    """Yield distance, state and name of the observable, its true model error, and the runs."""
    committees = simulate_committees(folder, symbol, counts, n_members)
    for distance, state, heights_eV, means, members in committees:
        # trained members agree on the mean energy; other zeros would make the enthalpy easy
        zeros_eV = means[0][1].mean(axis=0) @ heights_eV
        own = [
            replace(run, energies_eV=run.energies_eV - zero_eV)
            for (run, _), zero_eV in zip(members, zeros_eV, strict=True)
        ]
        for name in OBSERVABLES[1:] if state == "clamped" else OBSERVABLES:
            truth = measure_truth(own, name)
            for mean in means:
                yield distance, state, name, truth, with_members(mean, heights_eV, zeros_eV), own


def is_right(result, truth):
    """True if the model error is within the factor of the truth, or is a bound that holds."""
    if not np.any(result.model_error):
        return truth < FACTOR * rms(result.model_error_bound)
    return truth / FACTOR < rms(result.model_error) < FACTOR * truth


def follow_advice(run, name, result, own):
    """Return the average with the runs of the members that its reason names."""
    if "far_members" not in result.reason_kinds:
        return result
    named = (
        *find_far_members(result.distances),
        *find_soft_members(run, run.committee_run(), result),
    )
    averages = {k: OwnAverage(own[k], own[k].reweight(name)) for k in named}
    run = replace(run, own_runs=(*averages,))
    return take_own_averages(
        run, run.reweight(name), averages, run.reweight(name, method="cumulant")
    )


def print_table(folder, symbol, distances):
    counts = defaultdict(Counter)
    chosen = {distance: COUNTS[distance] for distance in distances}
    for distance, state, name, truth, run, own in list_trials(folder, symbol, chosen):
        first = run.reweight(name)
        second = follow_advice(run, name, first, own)
        for runs, result in (("mean", first), ("mean and named members", second)):
            for part in (state,) if state == "clamped" else (state, name, "barostat"):
                outcome = is_right(result, truth), result.verdict == "ok"
                counts[runs, distance, part][outcome] += 1
    print(f"{symbol}: runs, ε, state or observable, trials, right but doubted, wrong but ok")
    for (runs, distance, name), n in sorted(counts.items()):
        n_right, n_ok = n[True, True] + n[True, False], n[True, True] + n[False, True]
        print(
            f"{runs:22} {distance:4} {name:8} {n.total():4} {n[True, False]:4} of {n_right:3} right"
            f" {n[False, True]:4} of {n_ok:3} ok"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("materials", nargs="*", default=INDEPENDENT)
    parser.add_argument("--distances", nargs="+", type=float, choices=COUNTS, default=COUNTS)
    args = parser.parse_args()
    args.folder.mkdir(exist_ok=True)
    for material in args.materials:
        print_table(args.folder, material, args.distances)
