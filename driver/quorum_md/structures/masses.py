"""Masses that a run has used, for trajectories that name only the elements."""

from __future__ import annotations

import json
import math
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

import numpy as np

from ..base.arrays import Array, Integers
from ..base.elements import ISOTOPES_DA, has_natural_mass, look_up_mass_Da
from ..migrations.pickles import Restorable
from .frames import Frames


@dataclass(frozen=True)
class Masses(Restorable):
    """Masses in Da of some atoms of a run. All others have those of their elements."""

    source: str = ""  # the file that states them
    of_atoms: Mapping[int, float] = field(default_factory=dict)  # by their places, from 0
    of_types: Mapping[int, float] = field(default_factory=dict)  # by LAMMPS's types, from 1
    # by the names of these types; NaN if types of one name differ
    of_elements: Mapping[str, float] = field(default_factory=dict)
    hidden_by: str = ""  # a command of LAMMPS that has set masses which cannot be read

    def __bool__(self) -> bool:
        return bool(self.of_atoms or self.of_types or self.of_elements)

    @classmethod
    def by_type(cls, source: str, masses_Da: Mapping[int, float], names: Sequence[str]) -> Masses:
        """The masses of LAMMPS's types, whose `names` may not be known."""
        of_elements: dict[str, float] = {}
        for kind, name in enumerate(names, 1):
            mass_Da = masses_Da.get(kind, look_up_mass_Da(name))
            is_same = math.isclose(of_elements.get(name, mass_Da), mass_Da, rel_tol=1e-3)
            of_elements[name] = mass_Da if is_same else math.nan
        if len(isotopes := {*names} & {*ISOTOPES_DA}) == 1:  # a dump may call them H
            of_elements.setdefault("H", of_elements[isotopes.pop()])
        return cls(source, {}, dict(masses_Da), of_elements if masses_Da else {})

    def over(self, other: Masses) -> Masses:
        """These masses, and those of `other` for what they leave open."""
        of_types = {**other.of_types, **self.of_types}
        of_elements = {**other.of_elements, **self.of_elements}
        return replace(self, of_types=of_types, of_elements=of_elements) if self else other

    def as_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Masses:
        stored = json.loads(text)
        for key in ("of_atoms", "of_types"):
            stored[key] = {int(number): mass for number, mass in stored.get(key, {}).items()}
        return cls(**stored)

    def given_to(
        self, frames: Frames, types: Integers | None, note: Callable[[str], None]
    ) -> Frames:
        """Frames with these masses, unless they have their own, or these are the natural ones.

        Args:
            types: (F, N) LAMMPS's types, if the file has them.
        """
        if not self or "masses" in frames.per_atom:
            return frames
        natural_Da = np.array([look_up_mass_Da(name) for name in frames.elements])[frames.species]
        by_name = [self.of_elements.get(name, look_up_mass_Da(name)) for name in frames.elements]
        masses_Da: Array = np.array(by_name)[frames.species]
        for kind, mass_Da in self.of_types.items() if types is not None else ():
            masses_Da[types == kind] = mass_Da
        places = [place for place in self.of_atoms if place < frames.n_atoms]
        masses_Da[:, places] = [self.of_atoms[place] for place in places]
        if (is_open := np.isnan(masses_Da) & ~np.isnan(natural_Da)).any():
            name = frames.elements[frames.species[is_open][0]]
            note(
                f"{name} has several masses in {self.source}, but gets the natural one, as the "
                "file does not tell them apart; dump the column type or mass"
            )
            masses_Da[is_open] = natural_Da[is_open]
        if np.isnan(masses_Da).any() or has_natural_mass(masses_Da, natural_Da).all():
            return frames
        note(f"masses are from {os.path.basename(self.source)}")
        masses_Da = masses_Da[0].copy() if (masses_Da == masses_Da[0]).all() else masses_Da
        return replace(frames, per_atom={**frames.per_atom, "masses": masses_Da})
