#!/usr/bin/env python3
"""Pickle results of every kind for `test_stored_pickles.py`: ``make_pickles.py NAME``.

It takes a minute, and adds NAME/results/objects.tar.xz, which is never replaced. It reads stored
folders through released names only, so it also runs with the source of an earlier release.
"""

import json
import pickle
import sys
import tarfile
import tempfile
from contextlib import chdir
from pathlib import Path

import numpy as np

import quorum_md
from quorum_md import Diagram, Result, pinning

HERE = Path(__file__).resolve().parent
SAVED = "anchored", "melting_line_with_nuclei", "path_integrals", "vacancy"


def list_results(thing, place=""):
    """Yield the results that a thing is or holds, each with its place."""
    if isinstance(thing, Result):
        yield place, thing
    elif isinstance(thing, Diagram):
        yield from list_results(thing.transitions, place)
    elif isinstance(thing, dict | list | tuple):
        for key, part in thing.items() if isinstance(thing, dict) else enumerate(thing):
            yield from list_results(part, f"{place}/{key}")
    elif type(thing).__module__.startswith("quorum_md") and hasattr(thing, "__dict__"):
        yield from list_results({k: x for k, x in vars(thing).items() if k[0] != "_"}, place)


def describe(thing):
    """Return the names and values of the results in a thing, as texts."""
    found = {}
    for place, result in list_results(thing):
        numbers = (f"{np.nansum(x):.9g}" for x in (result.mean, result.sampling_error))
        names = (getattr(result, key, "") for key in ("title", "equation", "verdict"))
        found[place] = [*names, *numbers]
    return found


def enter(release, name):
    """Return a context within a copy of a stored folder."""
    (archive,) = HERE.glob(f"{release}/*/{name}.tar.xz")
    with tarfile.open(archive) as content:
        content.extractall(release, filter="data")
    return chdir(Path(release, name))


def make_diagrams(has_parents):
    """Yield diagrams with every kind of correction, and the results of two of them."""
    with enter("0.4.0", "diagrams"):
        yield from ((name, Diagram.load(f"saved/{name}.json")) for name in SAVED)
    folders = [("0.4.0", "dft_start"), ("0.5.0", "binary")]
    for release, name in folders + [("0.6.0", "included")] * has_parents:
        with enter(release, f"phases_{name}"):
            diagram = Diagram.load("diagram.json")
        yield name, diagram
        kelvins = np.linspace(*diagram.temperatures_K, 9)
        yield f"transitions_of_{name}", diagram.transitions
        yield f"tie_lines_of_{name}", [x for kelvin in kelvins for x in diagram.tie_lines(kelvin)]
        yield f"rest_of_{name}", [diagram.metastable_phases, diagram.unknown_fields]


def make_averages():
    """Yield runs, and the results of their analyses."""
    with enter("0.2.0", "verify_average"):
        runs = quorum_md.load_runs("log.argon")
        yield "runs_of_log", runs
        yield "average", (volume := quorum_md.average(runs, "vol"))
        yield "combined", volume / quorum_md.average(runs, "pe")
        names = ["heat_capacity", "rdf"]
        yield "sections", [*quorum_md.averages_of(runs, names, trajectories="argon.dump")]
    with enter("0.5.0", "remd_members"):
        runs = quorum_md.load_runs("remd/records.h5", every_state=True)
        yield "runs_of_remd", runs
        yield "pooled", quorum_md.average(runs, "potential", at_K=53)
    with enter("0.3.0", "transport_scaled"):
        yield "transport", quorum_md.transport_of(["log.mean"], [[f"log.{k}"] for k in range(3)])
    with enter("0.5.0", "pin_members"):
        yield "pinning", pinning.analyse("pin")


if __name__ == "__main__":
    from make import forget_places, pack

    (release,) = sys.argv[1:]
    archive = HERE / release / "results" / "objects.tar.xz"
    assert not archive.exists(), "stored data are never replaced"
    with tempfile.TemporaryDirectory() as scratch, chdir(scratch):
        (folder := Path(scratch, "made", "objects")).mkdir(parents=True)
        expected = {}
        for things in make_diagrams(release != "0.5.0"), make_averages():
            for name, thing in things:
                (folder / f"{name}.pkl").write_bytes(pickle.dumps(thing))
                if not isinstance(thing, Diagram):
                    expected[name] = describe(thing)
        (folder / "expected.json").write_text(json.dumps(expected))
        forget_places(folder)
        archive.parent.mkdir(parents=True, exist_ok=True)
        pack(folder.parent, archive, ["objects"])
