"""Find out which element each atom type of a LAMMPS potential stands for."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile

import numpy as np
from ase.data import atomic_masses, chemical_symbols

from ..base.elements import atomic_number, look_up_mass_Da, mass_Da
from ..errors import QuorumError
from .members import Commands

_NAME = re.compile(r"([A-Za-z]{1,2})\d*(\(\w\))?|NULL")  # such as Cu, O2 and Si(B)
_LABEL = re.compile(r"[A-Z][a-z]?\d*")  # CA is a carbon of a force field, and no calcium
_SAME_DA = 0.1  # cobalt and nickel differ by 0.24 Da


def name_types(commands: Commands) -> list[str]:
    """Return the name of each atom type, from `pair_coeff * *` or `kim interactions`.

    Only commands after the last `pair_style` count. The list is empty unless every name stands for
    an element, as Cu or O2 does.
    """
    lists: list[list[str]] = []  # each from the last type to the first
    for words in commands:
        if words[0] == "pair_style":
            lists = []
        elif [*words[:3]] == ["pair_coeff", "*", "*"] or is_kim(words, "interactions"):
            names = takewhile(lambda x: _NAME.fullmatch(x) and x != "sw", words[::-1])
            lists += filter(None, [[*names]])
    merged = (next((x for x in own if x != "NULL"), "") for own in zip(*lists, strict=False))
    found = [*takewhile(bool, merged)][::-1]  # MEAM has NULL for a file, and more names before it
    return found if all(map(element_of, found)) else []


def name_loaded_types(commands: Commands) -> list[str]:
    """Return the names of the atom types in the commands that LAMMPS has run; [] if unknown.

    They come from `name_types`, or else from the atomic numbers of pair_style quip, or else from
    the type labels.
    """
    return name_types(commands) or _name_quip_types(commands) or _name_labelled_types(commands)


def _name_quip_types(commands: Commands) -> list[str]:
    """Return the elements whose atomic numbers end the pair_coeff of pair_style quip.

    The list is empty if the last pair style has no quip, or if a number is no atomic number.
    """
    names: list[str] = []
    style = ""
    for words in commands:
        if words[0] == "pair_style":
            names = []
            style = "".join(words[1:2])
        elif words[0] == "pair_coeff" and "quip" in (style, *words[3:4]):
            numbers = [*map(int, takewhile(str.isdecimal, words[:4:-1]))][::-1]
            is_known = all(0 < z < len(chemical_symbols) for z in numbers)
            names = [chemical_symbols[z] for z in numbers] if is_known else []
    return names


def _name_labelled_types(commands: Commands) -> list[str]:
    """Return the labels that `labelmap atom` gives the types; [] unless all name elements."""
    labels: dict[str, str] = {}
    for words in (x for x in commands if [*x[:2]] == ["labelmap", "atom"]):
        labels |= zip(words[2::2], words[3::2], strict=False)
    names = [labels.get(str(k + 1), "") for k in range(len(labels))]
    return names if all(_LABEL.fullmatch(x) and element_of(x) for x in names) else []


def is_kim(words: Sequence[str], action: str) -> bool:
    """Return whether the `words` of a command begin with `kim ACTION` or `kim_ACTION`."""
    return [*words[:2]] == ["kim", action] or words[0] == f"kim_{action}"


def element_of(name: str) -> str:
    """Return the symbol in the name of a type, with H for its isotopes; "" if it has none."""
    match = _NAME.fullmatch(name)
    number = atomic_number(match[1].capitalize()) if match and match[1] else 0
    return str(chemical_symbols[number]) if number else ""


def element_by_mass(mass_Da: float, expected: str) -> str:
    """Return the symbol of the element whose natural mass is within 0.1 Da of `mass_Da`.

    The symbol `expected` is returned if its own mass fits, or if no element heavier than hydrogen
    does.
    """
    distances_Da = abs(atomic_masses[2:] - mass_Da)  # tables without a mass have 1, as hydrogen
    if abs(look_up_mass_Da(expected) - mass_Da) < _SAME_DA or distances_Da.min() > _SAME_DA:
        return expected
    return str(chemical_symbols[2 + distances_Da.argmin()])


def describe_wrong_order(names: Sequence[str], elements: Sequence[str]) -> str:
    """Return a message if the potential has the user's elements in another order, or else "".

    `names` are what the potential calls the atom types, and `elements` are what the user calls
    them. If the two differ in more than order, the result is "" too.
    """
    found, given = ([*map(element_of, x)] for x in (names[-len(elements) :], elements))
    if found == given or sorted(found) != sorted(given):
        return ""
    return (
        f"the potential calls the atom types {' '.join(found)}, but elements are "
        f"{' '.join(elements)}; give both in one order"
    )


def has_other_elements(names: Sequence[str], elements: Sequence[str]) -> bool:
    """Return whether the potential's type `names` disagree with the user's `elements`.

    A mismatch is allowed if the type duplicates an element that another type has correctly.
    """
    pairs = [(element_of(a), element_of(b)) for a, b in zip(names, elements, strict=True)]
    return any((found, found) not in pairs for found, _ in pairs)


def check_masses(where: str, elements: Sequence[str], masses: Sequence[float]) -> None:
    """Raise `QuorumError` if two or more atom types have each other's masses (g/mol).

    Masses that fit no element, or the same element for several types, are taken as deliberate
    (isotopes, equal masses for all). `where` is the file and key, for errors.
    """
    names = list(dict.fromkeys(elements))
    standard = {}
    for name in names:
        with suppress(QuorumError):
            standard[name] = mass_Da(name)
    known, weights = [*standard], np.array([*standard.values()])
    nearest = list(elements)
    links = np.eye(len(names))  # graph from each element to the element whose mass it has
    for t, mass in enumerate(masses):
        distances = np.abs(weights - mass)
        if elements[t] in known and distances.min() < 0.6:
            nearest[t] = known[int(distances.argmin())]
            links[names.index(elements[t]), names.index(nearest[t])] = 1
    # only a cycle in this graph is a mix-up of the order
    links = np.linalg.matrix_power(links, len(names))
    intended = [
        by_mass if links[names.index(by_mass), names.index(named)] else named
        for named, by_mass in zip(elements, nearest, strict=True)
    ]
    if intended != list(elements):
        raise QuorumError(
            f"{where}: the atom types are called {' '.join(elements)}, but have the masses of "
            f"{' '.join(intended)}; correct the order of the elements, or the masses"
        )
