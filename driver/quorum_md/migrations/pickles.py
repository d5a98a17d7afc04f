"""The loading of pickles that an earlier release wrote, before a class had all its fields."""

from __future__ import annotations

from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any


class Restorable:
    """Base of every dataclass that the pickle of a result may hold.

    A new field needs a default. An earlier pickle gets that default, and then runs `__post_init__`
    for the fields that are derived there. So `__post_init__` must leave given values unchanged.
    """

    def __setstate__(self, state: dict[str, Any]) -> None:
        own = vars(self)
        own.update(state)
        is_lacking = False
        declared: tuple[Field[Any], ...] = fields(self) if is_dataclass(self) else ()
        for field in declared:
            if f"_{field.name}" in own:  # up to 0.7.0, fields for the package had an underscore
                own[field.name] = own.pop(f"_{field.name}")
            if field.name in own:
                continue
            is_lacking = True
            if field.default_factory is not MISSING:
                own[field.name] = field.default_factory()
            elif field.default is not MISSING:
                own[field.name] = field.default
        if is_lacking:
            self.derive_fields()

    def derive_fields(self) -> None:
        if hasattr(self, "__post_init__"):
            self.__post_init__()
