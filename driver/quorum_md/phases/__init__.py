"""Absolute free energies of crystals and melts, and phase diagrams with both errors.

from mpi4py import MPI
run("phases.toml", MPI.COMM_WORLD)
print(analyse("phases.toml").transitions[0])

A run repeats one round: it fits the stored blocks, decides on jobs, and samples their blocks. A
stage imports only those below it.

    execution   rounds, ranks, runners and progress
    output      text and JSON
    planning    every decision
    fit         free energies and their terms, from blocks
    search      the search for crystals
    sampling    all dynamics
    blocks      the store, the kinds of jobs and the reference systems
    system      input, phases, boxes and choices

A new decision is a function in `planning.rules` that reads an `Evidence` and returns a `Decision`
or None, and a row of `RULES`. The first rule that has work gets the round. The run, --status and
--analyse all ask `decide`, so a rule must not write or print.

A new kind of job is a row of `JOB_KINDS` in `planning.job_kinds`, with its start, runner, cost and
words. Its dynamics go to `sampling`, and its term to `fit`. `planning.budget` then counts its steps
against `most_steps`.

The jobs of a round see only the blocks that its plan has seen, so their order changes no result. A
`Store` lists its folders once, and `relist` finds the blocks that another one has written. Serial
work with independent parts, such as the search, shares them out with `base.team`. No clock may
decide what a rank does.

In this package `x` is the mole fraction. Other loop variables have the name of what they hold.
"""

from ..diagram import MeltingRange, TieLine, Transition, TriplePoint
from .execution.workflow import run
from .stored_diagram import Diagram, analyse

__all__ = ["Diagram", "MeltingRange", "TieLine", "Transition", "TriplePoint", "analyse", "run"]
