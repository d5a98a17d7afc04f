"""The diagram of Cu-Ag over several seeds: rms z of its points, tie lines and latent heats.

    python tests/benchmarks/binary_errors.py FOLDER [--seeds 1 2 3 4 5 6]

The runs are kept in the folder. Each ends after about its first pass, where errors are least sure.
Those of the size and the time step are the same for all seeds, and are left out.
"""

import argparse
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from quorum_md import Diagram

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "15-phase-diagrams" / "binary"
TIE_LINES_K = (520, 600, 1000, 1080, 1200)


def run_seed(folder: Path, seed: int) -> Diagram:
    """Return the diagram of the example with a seed."""
    if not (result := folder / "numbers.json").exists():
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(EXAMPLE / "in.cuag", folder)
        text = (EXAMPLE / "cuag.toml").read_text()
        (folder / "cuag.toml").write_text(f"{text}[run]\nseed = {seed}\n")
        subprocess.run([sys.executable, EXAMPLE / "join_eam.py"], cwd=folder, check=True)
        words = ["-m", "quorum_md.cli", "phases", "cuag.toml", "--json", result.name]
        subprocess.run([sys.executable, *words], cwd=folder, check=True, stdout=sys.stderr)
    return Diagram.load(result)


def list_values(diagram: Diagram) -> Iterator[tuple[str, str, float, float]]:
    """Yield group, name, value and variance of the noise for each result."""
    for point in diagram.transitions:
        variance = point.sampling_error**2 - point.balance.fixed_variance[0]
        name = point.title if point.kind == "transition" else point.kind
        yield "invariant points", name, point.mean, variance
    for kelvin in TIE_LINES_K:
        for line in diagram.tie_lines(kelvin):
            for side, end in enumerate(line.fractions):
                variance = end.sampling_error**2 - line.responses[side].fixed_variance[0]
                yield "tie lines", f"{kelvin} K, {line.phases}, {side}", end.mean, variance
    for row in diagram.comparisons:
        if group := {"kJ/mol": "latent heats", "%": "volume changes"}.get(row.unit):
            yield group, row.name, row.computed.mean, row.computed.sampling_error**2


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seeds", type=int, nargs="+", default=range(1, 7))
    options = parser.parse_args()
    runs = defaultdict(list)
    for seed in options.seeds:
        for group, name, *numbers in list_values(run_seed(options.folder / str(seed), seed)):
            runs[group, name].append(numbers)
    squares = defaultdict(list)
    for (group, name), rows in runs.items():
        values, variances = np.transpose(rows)
        mean, weight = np.average(values, weights=1 / variances, returned=True)
        print(f"{name}: {mean:.5g} ± {weight**-0.5:.2g}, from {len(rows)} runs")
        if len(rows) > 1:
            squares[group].append(np.sum((values - mean) ** 2 / variances) / (len(rows) - 1))
    for group, own in squares.items():
        print(f"{group}: rms z {np.sqrt(np.mean(own)):.2f}")


if __name__ == "__main__":
    main()
