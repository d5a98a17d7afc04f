"""A phase diagram as an object: free energies, their corrections, and all that follows from them.

    diagram = Diagram.load("cu.json")
    print(diagram.transitions[0])
    diagram.plot("cu.png")

`quorum_md.phase_diagram` computes one. This package itself needs no engine and no run folder.
"""

from .diagram import Diagram
from .results import (
    Comparison,
    MeltingRange,
    MetastablePhase,
    TieLine,
    Transition,
    TriplePoint,
    UnknownField,
)

__all__ = [
    "Comparison",
    "Diagram",
    "MeltingRange",
    "MetastablePhase",
    "TieLine",
    "Transition",
    "TriplePoint",
    "UnknownField",
]
