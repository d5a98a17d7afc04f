"""``quorum remd --check``: a dry run of the scripts of a new run, without any output."""

from __future__ import annotations

import tempfile
from contextlib import chdir
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

from ..base.crashes import crash_as_error
from ..base.reasons import problem_in
from ..errors import QuorumError, warn
from ..lammps import scripts
from ..runs.lammps.log import RUNS
from .input import RemdFile, script_lines
from .layout import RESTART, LammpsStates, describe_crash
from .probe import StateProbes
from .rehearsal import Judgement
from .run import CheckpointFolder


def try_states(file: RemdFile) -> str:
    """Load the first two states and the last on this rank, and return a line on the result.

    Raises `QuorumError` if a run would be refused. An error of LAMMPS is only a warning, because
    the run may have devices or files that are missing here.
    """
    if any(CheckpointFolder(file.folder / "checkpoints", 1).found()):
        return "systems: not loaded, as the run has begun"
    if any(line.words[0] in RUNS for line in script_lines(file, "structure")):
        return "systems: checked when the run starts, as `structure` makes steps"
    if not (find_spec("lammps") and find_spec("mpi4py")):
        return "systems: checked when the run starts, as LAMMPS is not installed here"
    with chdir(file.root), crash_as_error(describe_crash(f"{file.path}: set-up")):
        judgement = _rehearse_some(file)
    if isinstance(judgement, QuorumError):
        warn(f"{file.path}: the systems cannot be loaded here: {problem_in(judgement).fact}")
        return "systems: checked when the run starts"
    if judgement.doubts:
        raise file.error("lammps", judgement.doubts[0])
    return "systems: loaded, and fit for exchanges"


def _rehearse_some(file: RemdFile) -> Judgement | QuorumError:
    """Try the scripts of a run.toml in states 0, 1 and the last, on one rank and without steps.

    Returns the judgement of whether exchanges are valid, or the error if the states cannot be
    loaded. If there are no doubts, the potential of state 0 is also probed, which may warn or
    raise.
    """
    from mpi4py import MPI

    lammps = replace(file.settings.lammps, ranks_per_replica=1)
    on_one_rank = replace(file, settings=replace(file.settings, lammps=lammps))
    states = LammpsStates(on_one_rank, MPI.COMM_SELF)
    chosen = 0, 1, len(states.replicas) - 1
    states.replicas = {s: states.replicas[s] for s in chosen}
    with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
        try:
            for s, replica in states.replicas.items():
                replica.log = Path(folder, "log")
                restart = Path(folder, RESTART.format(s))
                replica.build_structure(lammps.structure, restart, scripts.without_output)
            judgement = states.rehearse(Path(folder), 0)
        except QuorumError as error:
            return error
        finally:
            states.close()
        if isinstance(judgement, Judgement) and not judgement.doubts:
            probes = StateProbes(on_one_rank, MPI.COMM_SELF, states.replicas)
            probes.try_first_state(Path(folder, RESTART.format(0)))
        return judgement
