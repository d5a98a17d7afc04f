"""The surrogate of a replica exchange, as its folder keeps it.

surrogate/plan.json        the fits so far, and the choices that the run depends on
surrogate/round-01/        labels.extxyz, and model.pt, which is fitted to all labels up to these;
                           in the last round also the start of each state
"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from pathlib import Path

from ase import Atoms

from ..base.files import Format, write_json
from ..base.run_file import from_table
from ..structures.read import read_frames
from .input import RemdFile

STRETCHES = "surrogate-{:03d}.restart"  # of a state
MODEL, LABELS = "model.pt", "labels.extxyz"  # of a round
_PLAN = Path("surrogate", "plan.json")
_FORMAT = Format("quorum-md ladder surrogate", 1)
_ADVICE = "put it back from a copy, or start anew in another folder"


@dataclass
class SurrogatePlan:
    """The progress of the learning, and its result."""

    temperatures_K: tuple[float, ...] = ()  # of the states that have made the labels
    n_labels: int = 0  # of a round; a clock has chosen it
    n_fitted: int = 0
    n_calls: int = 0  # evaluations of the potential so far
    # for each fit that has been tried, the standard deviation of its error in the worst states
    scatters_kT: tuple[float, ...] = ()
    acceptances: tuple[float, ...] = ()  # likewise, the part of the stretches that was accepted
    n_cycles: int = 0  # of a stretch; 0 until the learning has ended
    share: float = 1.0  # of the atoms that a stretch moves

    @property
    def is_finished(self) -> bool:
        """Whether the training of the surrogate has ended."""
        return self.n_cycles > 0

    def locate_round(self, folder: Path, n_ahead: int = 0) -> Path:
        """Return the folder of the last fit in an output *folder*, or of *n_ahead* fits later."""
        return folder / _PLAN.parent / f"round-{self.n_fitted + n_ahead:02d}"

    def locate_model(self, folder: Path) -> Path:
        """Return the model file of the last fit in an output *folder*."""
        return self.locate_round(folder) / MODEL

    def read_sites(self, folder: Path) -> Atoms:
        """Read the first training structure, in which the regions of local moves are chosen."""
        return read_frames(self.locate_round(folder, 1 - self.n_fitted) / LABELS)[0]

    def write(self, folder: Path) -> None:
        """Write the plan to surrogate/plan.json in an output *folder*."""
        write_json(folder / _PLAN, _FORMAT.stamped(asdict(self)))


def has_plan(folder: Path) -> bool:
    """Return whether an output folder has labels for a surrogate."""
    return (folder / _PLAN).exists()


def load_plan(folder: Path) -> SurrogatePlan:
    """Return the plan of an output folder; raises `QuorumError` if it is missing or damaged."""
    return from_table(str(folder / _PLAN), SurrogatePlan, _FORMAT.read(folder / _PLAN, _ADVICE))


def read_plan(file: RemdFile, attempt: int) -> SurrogatePlan:
    """Read the plan with which the run of a run.toml resumes; a new run gets an empty plan.

    *attempt* is the number of exchange attempts that are done. Raises `QuorumError` if the stored
    plan or its model is missing, or is for other temperatures.
    """
    kelvins = file.settings.states.temperatures_K
    if not has_plan(file.folder):
        if attempt:
            fact = f"the run in {file.folder} has begun without one, or has lost {_PLAN}"
            raise file.error("potential", f"surrogate: {fact}; leave it out, or {_ADVICE}")
        return SurrogatePlan(kelvins)
    plan = load_plan(file.folder)
    if plan.temperatures_K != kelvins:
        fact = f"differ from those of the surrogate in {file.folder}"
        raise file.error("states", f"temperatures_K: {fact}; change them back, or start anew")
    model = plan.locate_model(file.folder)
    if plan.n_fitted and not model.is_file():
        raise file.error("potential", f"surrogate: {model} is missing; {_ADVICE}")
    return plan
