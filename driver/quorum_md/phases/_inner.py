"""All that other packages may use of `quorum phases`, beside the names that users get."""

from ._blocks.store import Block, Store
from ._execution.child import OUTPUT, entries_of, run_as_child, text_of
from ._execution.preparation import checked, describe_input, find_phases
from ._execution.ranks import choose_ranks, describe_idle_cores
from ._execution.runner import LammpsRunner
from ._execution.surrogate_runner import SurrogateRunner
from ._execution.workflow import run_with
from ._fit.carry import carry_free_energies
from ._fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ._fit.phase_runs import PhaseRuns
from ._output.alloys import describe_compositions
from ._output.crystals import describe_crystals
from ._output.report import (
    lines,
    list_box_warnings,
    missing_phases,
    numbers,
    status,
    why_none,
    write_results,
)
from ._planning.links import find_fault_of_surrogate, list_losses_by_surrogate
from ._planning.near_hull import has_first_pass
from ._planning.ranges import begin_search_at, choose_first_middle_K
from ._sampling.anchor_run import ANGLE as ANGLE_OF_SWITCHES
from ._sampling.box import JobContext, common_mass_Da, timestep_fs
from ._sampling.link_run import BACKWARD, LINK
from ._sampling.pairs.switches import PAIR_ANGLE as ANGLE_OF_PAIRS
from ._sampling.small_cells import make_atoms, run_cell
from ._sampling.start import ANGLE as ANGLE_OF_STATES
from ._search.by_potential import label_frames, prepare_search
from ._search.by_reference import searched
from ._search.search import (
    add_found_phases,
    candidates_of,
    kept_search,
    list_library,
    read_finished_search,
)
from ._system.boxes import tight_box
from ._system.choices import read_choices
from ._system.facts import FACTS
from ._system.grid import State, nearest_rung_K
from ._system.guess import guess_of_melting_K
from ._system.input import (
    GoalTable,
    OutputTable,
    PhasesFile,
    PhasesInput,
    PhasesPotential,
    PhaseTable,
    Ranks,
    RunTable,
    SearchTable,
    StateTable,
    has_surrogate,
    read_phases,
    read_ranks,
)
from ._system.phase import Phase
from ._system.prototypes import elements_in, prototypes_of
from ._system.selection import FOLDER as SEARCH_FOLDER
from ._system.selection import Relaxed, Search, list_pressures_GPa
from ._system.surrogate_rounds import FOLDER as SURROGATE_FOLDER
from ._system.surrogate_rounds import SurrogateRounds
from ._system.system import System, system_of, system_with

__all__ = [
    "ANGLE_OF_PAIRS",
    "ANGLE_OF_STATES",
    "ANGLE_OF_SWITCHES",
    "BACKWARD",
    "FACTS",
    "LINK",
    "OUTPUT",
    "SEARCH_FOLDER",
    "SURROGATE_FOLDER",
    "Block",
    "FittedDiagram",
    "GoalTable",
    "JobContext",
    "LammpsRunner",
    "OutputTable",
    "Phase",
    "PhaseRuns",
    "PhaseTable",
    "PhasesFile",
    "PhasesInput",
    "PhasesPotential",
    "Ranks",
    "Relaxed",
    "RunTable",
    "Search",
    "SearchTable",
    "State",
    "StateTable",
    "Store",
    "SurrogateRounds",
    "SurrogateRunner",
    "System",
    "add_found_phases",
    "begin_search_at",
    "candidates_of",
    "carry_free_energies",
    "checked",
    "choose_first_middle_K",
    "choose_ranks",
    "common_mass_Da",
    "describe_compositions",
    "describe_crystals",
    "describe_idle_cores",
    "describe_input",
    "elements_in",
    "entries_of",
    "find_fault_of_surrogate",
    "find_phases",
    "guess_of_melting_K",
    "has_first_pass",
    "has_surrogate",
    "kept_search",
    "label_frames",
    "lines",
    "list_box_warnings",
    "list_library",
    "list_losses_by_surrogate",
    "list_pressures_GPa",
    "make_atoms",
    "missing_phases",
    "nearest_rung_K",
    "numbers",
    "prepare_search",
    "prototypes_of",
    "read_choices",
    "read_finished_search",
    "read_fitted_diagram",
    "read_phases",
    "read_ranks",
    "run_as_child",
    "run_cell",
    "run_with",
    "searched",
    "status",
    "system_of",
    "system_with",
    "text_of",
    "tight_box",
    "timestep_fs",
    "why_none",
    "write_results",
]
