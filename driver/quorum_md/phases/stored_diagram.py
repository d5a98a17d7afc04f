"""The results of a run of `quorum phases`, as users get them."""

from .. import diagram
from ..diagram.file import Remarks
from ..lammps.potential import ForceField
from .fit.fitted_diagram import FittedDiagram, read_folder
from .fit.phase_runs import PhaseRuns
from .output.report import notes_on, shortfalls
from .system.system import System


class Diagram(diagram.Diagram):
    """A `quorum_md.Diagram` that is read from the folder of its runs. `analyse` makes one."""

    def __init__(
        self,
        system: System,
        potential: ForceField,
        surveys: list[PhaseRuns],
        is_rough: bool = False,
    ) -> None:
        self.fitted = FittedDiagram(system, potential, surveys, is_rough)
        super().__init__(self.fitted)

    def get_remarks(self) -> Remarks:
        if not self.remarks.source:  # they take as long as planning a round
            runs = self.fitted
            self.remarks = Remarks(tuple(notes_on(runs)), tuple(shortfalls(runs)), runs.run_file)
        return self.remarks


def analyse(path: str) -> Diagram:
    """The results of phases.toml, by all that has run so far. It needs no LAMMPS.

    Raises:
        QuorumError: bad input, a damaged file, or a folder of other input.
    """
    return Diagram(*read_folder(path))
