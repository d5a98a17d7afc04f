"""The loading of pickles that an earlier release wrote, when a class had other fields."""

from __future__ import annotations

from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any

_TEXT_FIELDS = ("reasons", "notes", "doubts", "fault", "undefined")


class Restorable:
    """Base of every dataclass that the pickle of a result may hold.

    A new field needs a default. An earlier pickle gets that default, and then runs `__post_init__`
    for the fields that are derived there. So `__post_init__` must leave given values unchanged.
    """

    def __setstate__(self, state: dict[str, Any]) -> None:
        declared: tuple[Field[Any], ...] = fields(self) if is_dataclass(self) else ()
        own = vars(self)
        own.update(_convert_state(state, {field.name for field in declared}))
        for field in (x for x in declared if x.name not in own):
            if field.default_factory is not MISSING:
                own[field.name] = field.default_factory()
            elif field.default is not MISSING:
                own[field.name] = field.default
        if own.keys() != state.keys() and hasattr(self, "__post_init__"):
            self.__post_init__()


def _convert_state(stored: dict[str, Any], field_names: set[str]) -> dict[str, Any]:
    """Return the state of an object of 0.7.0 or earlier under the present names of its fields.

    Those releases gave some fields an underscore. They kept plain texts in the `_TEXT_FIELDS`, and
    the reasons behind these in `_sentences`.
    """
    state = dict(stored)
    sentences = {str(x): x for x in state.pop("_sentences", ())}
    for name in filter(state.get, _TEXT_FIELDS if sentences else ()):
        texts = state[name]
        if isinstance(texts, str):
            state[name] = sentences.get(texts, texts)
        else:
            state[name] = type(texts)(sentences.get(text, text) for text in texts)
    for name in field_names - state.keys():
        former = "reasons" if name == "reason_details" else f"_{name}"
        if former in state:
            state[name] = state.pop(former)
    return state
