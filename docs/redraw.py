"""Draw the T–x diagrams of the manual and the examples again, from their stored JSON.

Run `make pictures` after a change of their style. A folder as the argument gets the pictures in
place of the repository.
"""

from __future__ import annotations

import sys
from pathlib import Path

from quorum_md.cli import main as run_quorum

ROOT = Path(__file__).parents[1]
ASSESSED_GA_AS = "examples/20-from-a-foundation-model/gaas-assessed.csv"
# each picture, with its diagram and then its overlays
PICTURES = {
    "docs/how-to/anchored.png": ["docs/how-to/anchored.json.xz"],
    "examples/15-phase-diagrams/binary/cuag.png": [
        "examples/15-phase-diagrams/binary/cuag.json.xz"
    ],
    "examples/15-phase-diagrams/binary/gaas.png": [
        "examples/15-phase-diagrams/binary/gaas.json.xz"
    ],
    "examples/23-ga-as/anchored.png": ["examples/23-ga-as/anchored.json", ASSESSED_GA_AS],
    "examples/23-ga-as/diep.png": [
        "examples/23-ga-as/diep.json.xz",
        ASSESSED_GA_AS,
        "examples/23-ga-as/melting-points.csv",
    ],
    "examples/23-ga-as/ga-as.png": ["examples/23-ga-as/phases.json"],
    "examples/25-ni-al/ni-al.png": ["examples/25-ni-al/ni-al.json.xz"],
}


def main() -> None:
    target = Path(sys.argv[1]) if sys.argv[1:] else ROOT
    for picture, (diagram, *overlays) in PICTURES.items():
        (target / picture).parent.mkdir(parents=True, exist_ok=True)
        options = [f"--overlay={ROOT / overlay}" for overlay in overlays]
        if code := run_quorum(["plot", str(ROOT / diagram), "-o", str(target / picture), *options]):
            sys.exit(code)


if __name__ == "__main__":
    main()
