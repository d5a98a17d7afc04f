"""All that other packages may use of `quorum learn`, beside the names that users get."""

from ._report import check, numbers, status
from .input import read_learn

__all__ = ["check", "numbers", "read_learn", "status"]
