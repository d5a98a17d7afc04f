"""Use the trajectory that the log or the input of a run names, if none is given."""

import glob
import os
import warnings
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from ase.data import chemical_symbols

from ..errors import QuorumError, QuorumWarning
from ..observables import Trajectory, compute_many
from ..runs.relaxation import Relaxation
from ..runs.run import Run
from ..structures.beside import find_writing_logs
from ..structures.scan import frame_format, scan
from .motion import MotionTracker
from .same_run import check_same_run
from .trajectories import needs_positions, open_files

_FOR_TYPES = chemical_symbols[1:]  # stand for the types of a dump that names no elements


def add_named_motions(run: Run) -> Run:
    """Return a run with the motions and swaps in its trajectory, unless it shows them itself.

    A file that is missing, damaged or of another run shows nothing.
    """
    known = run.relaxation
    if not known or run.exchange:
        return run
    may_be_crystal = any(motion.state == "creeps" for motion in known.motions)
    if known.shows_motion and not (may_be_crystal or known.lacks_counts):
        return run
    for name in run.trajectories[:1] or run.named_trajectories:
        paths = [name] if os.path.isfile(name) else sorted(filter(os.path.isfile, glob.glob(name)))
        for elements in (None, _FOR_TYPES) if paths and _is_own(paths[0], run) else ():
            with suppress(QuorumError), warnings.catch_warnings():
                warnings.simplefilter("ignore", QuorumWarning)  # the user has not asked for it
                found = _follow(run, paths, elements)
                run = replace(run, relaxation=found)
                if found.motions != known.motions or found.lacks_counts != known.lacks_counts:
                    return run.with_note(f"the motion of the atoms is judged by {name}")
                break
    return run


def add_named_positions(runs: list[Run], observables: Sequence[str]) -> list[Run]:
    """Return runs with the trajectories that their logs name, if an observable needs positions.

    They stay as they are unless each names a file with all of its atoms.
    """
    first = runs[0]
    is_needed = any(needs_positions(x) and not first.table.has(x) for x in observables)
    if not is_needed or first.trajectories or first.n_beads > 1:
        return runs
    found = [next(filter(partial(_has_all_atoms, x), x.named_trajectories), "") for x in runs]
    if not all(found):
        return runs
    return [
        replace(run, trajectories=(name,)).with_note(f"the positions are those of {name}")
        for run, name in zip(runs, found, strict=True)
    ]


def _has_all_atoms(run: Run, name: str) -> bool:
    with suppress(QuorumError, StopIteration):
        path = name if os.path.isfile(name) else next(glob.iglob(name))
        if _is_own(path, run) and frame_format(path):
            return next(scan(path, lambda _: None, "metal")).header.n_atoms == run.n_atoms
    return False


def _is_own(path: str, run: Run) -> bool:
    """Return whether no other log names a file. That run may have overwritten it."""
    own = {*map(os.path.realpath, run.table.files)}
    return all(os.path.realpath(log) in own for log in find_writing_logs(path))


def _follow(run: Run, paths: list[str], elements: list[str] | None) -> Relaxation:
    """Return the relaxation of a run with the motions in some files of text."""
    assert run.relaxation
    if not frame_format(paths[0]):
        return run.relaxation
    survey = MotionTracker(
        open_files(run, [Trajectory(x, elements=elements) for x in paths])[0], run
    )
    (volumes,) = compute_many(["volume"], [survey])
    check_same_run(run, survey, volumes, may_evaluate=False)
    found = survey.informed(run.n_beads).relaxation or run.relaxation
    if not elements:
        return found
    names = {symbol: f"type {k}" for k, symbol in enumerate(elements, 1)}
    motions = tuple(x._replace(name=names.get(x.name, x.name)) for x in found.motions)
    return replace(run.relaxation, motions=motions, may_be_glass=found.may_be_glass)
