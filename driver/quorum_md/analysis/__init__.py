"""Results from the files of runs: the work of the commands that analyse, for use in Python.

This module has that of `quorum reweight` and `quorum combine`. The modules `score`, `select`,
`transport` and `free_energy` have that of the commands with these names.
"""

from .combination import combine
from .loading import load_runs
from .names import check_observable
from .reports import report_of
from .section_list import Section, Sections
from .sections import average, averages_of
from .transitions import Transition, locate

__all__ = [
    "Section",
    "Sections",
    "Transition",
    "average",
    "averages_of",
    "check_observable",
    "combine",
    "load_runs",
    "locate",
    "report_of",
]
