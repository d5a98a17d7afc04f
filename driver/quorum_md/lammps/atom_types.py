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
    """Return the names that the commands give the atom types; none unless all are elements."""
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
    """Return `name_types`, or else the elements by the numbers of QUIP or by the type labels."""
    return name_types(commands) or _name_quip_types(commands) or _name_labelled_types(commands)


def _name_quip_types(commands: Commands) -> list[str]:
    """Return the elements whose atomic numbers end the pair_coeff of pair_style quip."""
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
    """Return the labels of the atom types; none unless all are elements."""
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
    """Return the element with this natural mass, or `expected` if that fits or none does."""
    distances_Da = abs(atomic_masses[2:] - mass_Da)  # tables without a mass have 1, as hydrogen
    if abs(look_up_mass_Da(expected) - mass_Da) < _SAME_DA or distances_Da.min() > _SAME_DA:
        return expected
    return str(chemical_symbols[2 + distances_Da.argmin()])


def describe_wrong_order(names: Sequence[str], elements: Sequence[str]) -> str:
    """Return a sentence if a potential names the elements in another order, and otherwise ""."""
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
    meant = [
        by_mass if links[names.index(by_mass), names.index(named)] else named
        for named, by_mass in zip(elements, nearest, strict=True)
    ]
    if meant != list(elements):
        raise QuorumError(
            f"{where}: the atom types are called {' '.join(elements)}, but have the masses of "
            f"{' '.join(meant)}; correct the order of the elements, or the masses"
        )
