"""Active learning: fit a committee to a reference method in rounds.

- `common`: the loop, the labels and the fit that the next three share
- `surrogate`: a fast surrogate for the expensive potential of a phases.toml
- `diagrams`: `quorum phases` with [dft]
- `averages`: `quorum learn`
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .averages.loop import learn

__all__ = ["learn"]


def __getattr__(name: str) -> Any:
    """Import `learn` when it is first used, so that `quorum phases` does not wait for it."""
    if name != "learn":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from .averages.loop import learn

    return learn
