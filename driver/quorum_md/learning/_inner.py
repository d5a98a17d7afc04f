"""All that other packages may use of `quorum learn`, beside the names that users get."""

from .._active_learning.folder import model_of
from .._active_learning.loop import PERSON
from .._active_learning.reference import make_reference
from ._figure import errors_figure
from ._plan import describe_alloy, make_plan
from ._report import check, numbers, status
from ._state.folder import Folder
from .input import LearnFile, read_learn

__all__ = [
    "Folder",
    "LearnFile",
    "PERSON",
    "check",
    "describe_alloy",
    "errors_figure",
    "make_plan",
    "make_reference",
    "model_of",
    "numbers",
    "read_learn",
    "status",
]
