"""Timing and words of the alarm (`models.alarm`), which readers of runs need without ASE."""

from .reasons import Kind, Reason

EVERY, LOOKS = 100, 10  # steps between two looks; looks over which shares of atoms are averaged
# key of the finding in frames of extended XYZ, and in the extras of i-PI
OUTSIDE_KEY = "outside_data"
EXTRAPOLATED = "extrapolated beyond the training data"
ADVICE = "fit the model to such structures too, or run nearer to its data"


def left_at(number: int, finding: str, clock: str = "step") -> Reason:
    """The sentence that says when and how a run extrapolated, and what to do."""
    return Reason(
        Kind.OUTSIDE_DATA,
        f"the run {EXTRAPOLATED} at {clock} {number}: {finding}",
        ADVICE,
        level="invalid",
    )
