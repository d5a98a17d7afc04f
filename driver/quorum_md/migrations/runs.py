"""Pickled runs of 0.2.0, which had flags in place of traits, and sentences in place of reasons."""

from typing import Any

from ..base.reasons import as_reason
from ..runs.conditions import Trait


def convert_run(stored: dict[str, Any]) -> dict[str, Any]:
    """Return the state of a pickled `Run` with the traits that its flags stand for."""
    state = dict(stored)
    traits = set(state.pop("_traits", state.get("traits", ())))
    if not state.pop("_has_one_temperature", True):
        traits.add(Trait.MODE_TEMPERATURES)
    if state.pop("_shares_kicks", False):
        traits.add(Trait.SHARED_KICKS)
    reasons = {str(reason): reason for reason in state.get("_sentences", ())}
    doubts = (as_reason(reasons.get(doubt, doubt)) for doubt in state.get("doubts", ()))
    return state | {"traits": frozenset(traits), "doubts": tuple(doubts)}
