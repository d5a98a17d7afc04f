"""Reasons in files. Releases up to 0.2.0 stored only their sentences, whose kinds are told here."""

import re
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from typing import Any

from ..base.reasons import Kind, Reason, WithReasons

# Patterns in the sentences of those releases; the first that is found counts. This table is frozen:
# it does not follow a message that is reworded.
_RELEASED = (
    ("its run fails", Kind.RUN_FAILS),
    ("left the data|far from the training data", Kind.OUTSIDE_DATA),
    ("the members disagree on", Kind.OUTSIDE_DATA),
    ("it melts|the crystal (has melted|melts)", Kind.MELTS),
    ("Bragg peaks|its cell changes shape", Kind.TRANSFORMS),
    ("its atoms leave their sites", Kind.LEAVES_SITES),
    ("it freezes|the melt (has frozen|freezes)", Kind.FREEZES),
    ("it does not flow", Kind.DOES_NOT_FLOW),
    ("it is not molten", Kind.DOES_NOT_MELT),
    ("it boils", Kind.BOILS),
    ("it collapses", Kind.COLLAPSES),
    ("it breaks a molecule", Kind.BREAKS_MOLECULE),
    ("it separates into|its elements order", Kind.ORDERS),
    ("its swaps are not accepted", Kind.NO_SWAPS),
    ("stick together", Kind.STICKS),
    ("one frame, after .*; discard", Kind.BAD_START),
    ("one frame, after", Kind.ONE_FRAME),
    ("the run does not show how large", Kind.UNRESOLVED_ORDER),
    ("cumulant expansion: |the omitted term|the third cumulant", Kind.HIGHER_ORDERS),
    ("direct reweighting: only", Kind.FEW_EFFECTIVE_SAMPLES),
    ("a member melts|members have no melting point", Kind.MEMBERS_OUT_OF_RANGE),
    ("members by covariance alone", Kind.MEMBERS_BY_COVARIANCE),
    ("which the members miss", Kind.MEMBERS_MISS_DFT),
    ("it still drifts", Kind.DRIFT),
    ("runs disagree|different seeds scatter", Kind.RUNS_DISAGREE),
    ("frames hold only|slow relaxations|independent values of Q", Kind.SHORT_RUN),
    ("not run yet", Kind.NOT_RUN),
    ("have no transition", Kind.NO_TRANSITION),
    ("orders in part", Kind.FINITE_SIZE),
)
_REWORDED = {
    "the run left what the committee knows": "the run reached structures far from the training data"
}
_DETAILS = "reason_details"


def restored(text: str, level: str, kind: str = "") -> Reason:
    """The reason of a stored sentence, with the kind that was stored beside it, if any."""
    if kind:  # a later version may know more kinds
        return Reason(Kind(kind) if kind in [*Kind] else Kind.OTHER, text, level=level)
    text = _REWORDED.get(text, text)
    found = next((kind for words, kind in _RELEASED if re.search(words, text)), Kind.OTHER)
    # the message of an engine may have semicolons of its own
    fact, _, advice = (text, "", "") if found == Kind.RUN_FAILS else text.partition("; ")
    return Reason(found, fact, advice, level)


def with_details(record: Any) -> dict[str, Any]:
    """A dataclass as a table for JSON, with all parts of the `reasons` at any depth."""
    content = {x.name: _stored(getattr(record, x.name)) for x in fields(record)}
    if isinstance(record, WithReasons):
        content["reasons"] = record.reasons
        content[_DETAILS] = [
            [x.kind.value, x.fact, x.advice, x.level] for x in record.reason_details
        ]
    return content


def _stored(value: Any) -> Any:
    """The value of a field, with each dataclass in it as `with_details` gives it."""
    if isinstance(value, Reason):
        return str(value)
    if is_dataclass(value):
        return with_details(value)
    if isinstance(value, Mapping):
        return {key: _stored(x) for key, x in value.items()}
    return [*map(_stored, value)] if isinstance(value, list | tuple) else value


def with_reasons(table: Mapping[str, Any]) -> dict[str, Any]:
    """The fields of a result from JSON, with `reason_details` in place of its `reasons`.

    The table is that of `with_details`, of a report, or of a release without kinds.
    """
    content = dict(table)
    texts, level = content.pop("reasons", []), content.get("verdict", "doubtful")
    kinds = dict(zip(texts, content.pop("reason_kinds", ()), strict=False))
    if details := content.pop(_DETAILS, ()):
        reasons = [restored(x, own, kind).but(advice=advice) for kind, x, advice, own in details]
    else:
        reasons = [restored(text, level, kinds.get(text, "")) for text in texts]
    return content | {_DETAILS: reasons}
