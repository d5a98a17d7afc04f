"""Water and ice by the committee `water`: the long form of examples/16-water."""

import json
import sys
from pathlib import Path

from free_energies import diagram
from measure import HERE, Result, Results, call

EXAMPLE = HERE.parent / "16-water"


def water(work: Path, ranks: int) -> Results:
    """Densities in g/cm³, points of g(r) and kinetic energies in meV, and the melting point."""
    call(work, sys.executable, EXAMPLE / "run.py", "--long", "--folder", "example", "--jobs", ranks)
    results = json.loads((work / "example" / "results.json").read_text())
    (melting,) = diagram(work, ranks, EXAMPLE / "melting" / "phases.toml").transitions
    averages = {name: Result(*numbers) for name, numbers in results.items()}
    errors_K = melting.sampling_error, melting.model_error
    return averages | {"melting point": Result(melting.mean, *errors_K, melting.verdict)}
