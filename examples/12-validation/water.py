"""Water and ice by the committee `water`: the short form of examples/16-water."""

import json
import sys
from pathlib import Path

from measure import HERE, Result, Results, call


def water(work: Path, ranks: int) -> Results:
    """Densities in g/cm³, points of g(r) and kinetic energies in meV, by run and quantity."""
    script = HERE.parent / "16-water" / "run.py"
    call(work, sys.executable, script, "--folder", "example", "--jobs", ranks)
    results = json.loads((work / "example" / "results.json").read_text())
    return {name: Result(*numbers) for name, numbers in results.items()}
