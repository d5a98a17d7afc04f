"""All that other packages may use of `quorum phases`, beside the names that users get."""

from ._advice import begin_search_at, guess_of_melting_K
from ._boundaries.binary import Binary
from ._boundaries.missed import crossing_beyond
from ._boxes import tight_box
from ._child import OUTPUT, entries_of, run_as_child, text_of
from ._choices import read_choices
from ._fit.balance import Balance
from ._fit.free_energy import FreeEnergy
from ._fit.surface import (
    PRESSURE,
    TEMPERATURE,
    Polynomials,
    Surface,
    enthalpy_at,
    fitted,
    states_of,
    value_at,
)
from ._fit.survey import HELD, Survey
from ._grid import State, nearest_rung_K
from ._input import (
    GoalTable,
    OutputTable,
    PhasesInput,
    PhaseTable,
    RunTable,
    StateTable,
    read_phases,
)
from ._landscape import Landscape, read_landscape, responses_of
from ._output.alloys import describe_compositions
from ._output.figure import draw_boundaries, draw_committee, draw_invariants, figure, write_values
from ._output.report import (
    describe,
    kelvins_of_json,
    kelvins_of_table,
    lines,
    middle_of,
    missing_phases,
    notes_on,
    numbers,
    shortfalls,
    stabilities,
    status,
    title_of,
    why_none,
)
from ._output.tables import DATABASE, TABLE, write_tables
from ._phase import Phase
from ._plan import first_jobs
from ._runs.anchor_run import ANGLE as ANGLE_OF_SWITCHES
from ._runs.box import common_mass_Da, timestep_fs
from ._runs.potential import read_potential
from ._runs.start import ANGLE as ANGLE_OF_STATES
from ._runs.store import Block
from ._system import System, read_system, system_of
from ._workflow import check, checked

TABLES = TABLE, DATABASE

__all__ = [
    "ANGLE_OF_STATES",
    "ANGLE_OF_SWITCHES",
    "Balance",
    "Binary",
    "Block",
    "FreeEnergy",
    "GoalTable",
    "HELD",
    "Landscape",
    "OUTPUT",
    "OutputTable",
    "PRESSURE",
    "Phase",
    "PhaseTable",
    "PhasesInput",
    "Polynomials",
    "RunTable",
    "State",
    "StateTable",
    "Surface",
    "Survey",
    "System",
    "TABLES",
    "TEMPERATURE",
    "begin_search_at",
    "check",
    "checked",
    "common_mass_Da",
    "crossing_beyond",
    "describe",
    "describe_compositions",
    "draw_boundaries",
    "draw_committee",
    "draw_invariants",
    "enthalpy_at",
    "entries_of",
    "figure",
    "first_jobs",
    "fitted",
    "guess_of_melting_K",
    "kelvins_of_json",
    "kelvins_of_table",
    "lines",
    "middle_of",
    "missing_phases",
    "nearest_rung_K",
    "notes_on",
    "numbers",
    "read_choices",
    "read_landscape",
    "read_phases",
    "read_potential",
    "read_system",
    "responses_of",
    "run_as_child",
    "shortfalls",
    "stabilities",
    "states_of",
    "value_at",
    "status",
    "system_of",
    "text_of",
    "tight_box",
    "timestep_fs",
    "title_of",
    "why_none",
    "write_tables",
    "write_values",
]
