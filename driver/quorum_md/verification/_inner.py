"""All that other packages may use of `quorum verify`, beside the names that users get."""

from ._averages import scaled_miss
from ._boundaries import alone
from ._cells import MELT_EDGES, PATIENT_RUNS, UselessCells
from ._figure import figure
from ._melting import shift_of_melting_point
from ._phase_cells import SmallCells, Start
from ._pin_cells import samples_of
from ._results import USUAL_POINTS
from ._sample import Sample
from ._single_points import check_request, is_code, write_inputs
from ._small_run import Judged, SmallRun, added
from ._transitions import DiagramStudy

__all__ = [
    "DiagramStudy",
    "Judged",
    "MELT_EDGES",
    "PATIENT_RUNS",
    "Sample",
    "SmallCells",
    "SmallRun",
    "Start",
    "USUAL_POINTS",
    "UselessCells",
    "added",
    "alone",
    "check_request",
    "figure",
    "is_code",
    "samples_of",
    "scaled_miss",
    "shift_of_melting_point",
    "write_inputs",
]
