"""Invariant points that were no targets of an anchoring, beside those of an ideal melt.

    python tests/benchmarks/anchoring.py [FOLDER]

The folder has the runs of examples/12-validation/binaries.py.
"""

import sys
from dataclasses import replace
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path = [entry for entry in sys.path if Path(entry).resolve() != HERE]
# ruff: noqa: E402

import numpy as np

from quorum_md import Diagram
from quorum_md.diagram.anchoring import AtFraction
from quorum_md.diagram.equilibria import Equilibria

# the substances that are anchored, and a measured reaction with its temperature in K
SYSTEMS = {
    "cu-ag": ("Cu Ag", "eutectic", 1052),
    "cu-pb": ("Cu", "monotectic", 1229),
    "fe-cu": ("Fe Cu", "peritectic", 1369),
    "nacl-kcl": ("NaCl KCl", "congruent", 930),
}


def remove_excess(melt):
    """Return the ideal solution of the two pure melts."""
    terms = (
        term._replace(surface=replace(term.surface, basis=AtFraction(term.surface.basis, *end)))
        for end in ((0.0, (1, -1)), (1.0, (0, 1)))
        for term in melt.own_terms
    )
    limits_K = np.tile(melt.sampled.limits_K[0], (len(melt.sampled.places), 1))
    return replace(melt, own_terms=(*terms,), sampled=replace(melt.sampled, limits_K=limits_K))


def describe(diagram, reaction, measured_K):
    """Return the temperature of a reaction with its miss, or the reactions in its place."""
    points = [
        point for point in diagram.transitions if point.kind not in ("transition", "critical")
    ]
    for point in (x for x in points if x.reaction == reaction):
        miss = 100 * (point.mean / measured_K - 1)
        return f"{point.mean:.0f} ± {point.sampling_error:.0f} ({miss:+.1f} %)"
    return ", ".join(f"{point.reaction} at {point.mean:.0f}" for point in points) or "none"


def main():
    folder = Path(sys.argv[1]) if sys.argv[1:] else HERE.parents[1] / "examples/12-validation/run"
    print("| system | reaction | measured / K | computed | anchored | with an ideal melt |")
    for name, (substances, *point) in SYSTEMS.items():
        if not (path := folder / f"binary-{name}" / "numbers.json").exists():
            print(f"{path}: is missing; run examples/12-validation/binaries.py {name}")
            continue
        computed = Diagram.load(path)
        anchored = computed.anchor(dict.fromkeys(substances.split(), "table")).equilibria
        phases = tuple(remove_excess(x) if x.is_melt else x for x in anchored.free_energies)
        ideal = Equilibria(
            replace(anchored.data, domain=anchored.domain, phases=phases, corrections=())
        )
        cells = [describe(x, *point) for x in (computed, anchored, ideal)]
        print("", anchored.formula, *point, *cells, "", sep=" | ", flush=True)


if __name__ == "__main__":
    main()
