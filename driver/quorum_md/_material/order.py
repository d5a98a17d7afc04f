"""The long-range order of a crystal whose two elements have a sublattice each."""

from typing import Any

from .._messages.reasons import Kind, Reason
from .stability import Change

DISORDERS = Reason(Kind.DISORDERS, "its sublattices lose their order", level="invalid")
_LEAST_ORDER = 0.5  # of the largest order that the composition allows


def judge_order(is_own_site: Any, has_element: Any) -> Change:
    """Return `DISORDERS` if an element no longer prefers its sites; both are (N,) truth values."""
    order = has_element[is_own_site].mean() - has_element[~is_own_site].mean()
    x, share = has_element.mean(), is_own_site.mean()
    return DISORDERS if order < _LEAST_ORDER * min(x / share, (1 - x) / (1 - share)) else ""
