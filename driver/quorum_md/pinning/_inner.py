"""All that other packages may use of `quorum pin`, beside the names that users get."""

from ._unchanged import check_folder, warn_of_changes
from .crystal import _check_interface as check_interface
from .crystal import build_box
from .input import BoxTable, PinFile, read_pin
from .input import _force_field as force_field_of
from .jobs import JOB, SERIES, Job, read_job, read_jobs
from .prepare import cost, describe, list_jobs, make_ready
from .report import both_errors, draw, lines, numbers
from .surroundings import INPUT, write_input

__all__ = [
    "BoxTable",
    "INPUT",
    "JOB",
    "Job",
    "PinFile",
    "SERIES",
    "both_errors",
    "build_box",
    "check_folder",
    "check_interface",
    "cost",
    "describe",
    "draw",
    "force_field_of",
    "lines",
    "list_jobs",
    "make_ready",
    "numbers",
    "read_job",
    "read_jobs",
    "read_pin",
    "warn_of_changes",
    "write_input",
]
