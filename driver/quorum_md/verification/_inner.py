"""All that other packages may use of `quorum verify`, beside the names that users get."""

from ._averages import Study, scaled_miss, study_of
from ._batches import BatchPlan, fill_samples
from ._boundaries import list_boundaries, make_boundary
from ._cells import (
    MELT_EDGES,
    PATIENT_RUNS,
    UselessCells,
    folder_of_cells,
    shuffled,
    swaps_of,
    with_volume,
)
from ._comparison import compare_tie_lines
from ._features import Features
from ._figure import figure
from ._melting import shift_of_melting_point
from ._phase_cells import SmallCells, Start, filled, small_starts
from ._pin_cells import samples_of
from ._reference_terms import write_notes
from ._results import MOST_DISTANCE, USUAL_POINTS
from ._sample import Sample, read_free_energy_eV
from ._single_points import check_request, is_code, write_inputs
from ._small_run import Judged, SmallRun, added
from ._table import ends_of_tie_lines, list_results, shifts_in_model_errors, table_of
from ._tie_cells import is_like, places_of_tie_lines
from ._transitions import DiagramStudy, NoCells, other_points, small_cells

__all__ = [
    "Features",
    "read_free_energy_eV",
    "MOST_DISTANCE",
    "BatchPlan",
    "DiagramStudy",
    "Judged",
    "MELT_EDGES",
    "NoCells",
    "PATIENT_RUNS",
    "Sample",
    "SmallCells",
    "SmallRun",
    "Start",
    "Study",
    "USUAL_POINTS",
    "UselessCells",
    "added",
    "compare_tie_lines",
    "list_boundaries",
    "list_results",
    "make_boundary",
    "check_request",
    "ends_of_tie_lines",
    "figure",
    "fill_samples",
    "filled",
    "folder_of_cells",
    "is_code",
    "is_like",
    "other_points",
    "places_of_tie_lines",
    "samples_of",
    "scaled_miss",
    "shift_of_melting_point",
    "shifts_in_model_errors",
    "shuffled",
    "small_cells",
    "small_starts",
    "study_of",
    "swaps_of",
    "table_of",
    "with_volume",
    "write_inputs",
    "write_notes",
]
