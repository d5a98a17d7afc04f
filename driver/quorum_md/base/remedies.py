"""Advice whose words depend on the command: an option, a key of a run file, or an argument.

Code that several commands share puts a `Remedy` into its message. The command says by
`override_advice` how its user applies that remedy. Without a command, the words are those for a
program in Python.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum
from types import MappingProxyType


class Remedy(Enum):
    """Something that the user can do. As text, it has the words of the current command."""

    ELEMENTS = "give the element of each type, as in elements=['Nb', 'Mo']"
    CELL = 'give cell=(A, B, C) in Å (cell=(): atoms in vacuum), or write Lattice="…" into the file'
    LAMMPS_UNITS = "state those of the LAMMPS script, as in units='metal'"
    N2P2_UNITS = "give units='metal' for eV and Å, or units='atomic' for hartree and bohr"
    MIXED_SITES = "make an ordered or random structure of it"
    ENERGY_KEY = "give energy_key"
    FORCES_KEY = "give forces_key"
    NO_STRESS = "fit without the stress"
    STRESS_ORDER = "state stress_order={} for these structures"
    NO_STRESS_OF_SOME = "state config_stress_weight=0 for these structures"
    SAME_ENERGY_ZERO = "compute them alike, or state config_energy_weight=0 for them"
    FEWER_MEMBERS = "lower n_members"
    STABLE_TRAINING = "lower learning_rate"
    RESOLUTION = "state resolution_THz"

    def __str__(self) -> str:
        return _WORDS.get().get(self, self.value)


_WORDS: ContextVar[Mapping[Remedy, str]] = ContextVar("words", default=MappingProxyType({}))
# for a file about which the user cannot state anything in another place
IN_THE_FILE = dict.fromkeys(
    (Remedy.ELEMENTS, Remedy.CELL, Remedy.LAMMPS_UNITS, Remedy.N2P2_UNITS),
    'write it as extended XYZ, with elements and Lattice="…"',
) | dict.fromkeys((Remedy.ENERGY_KEY, Remedy.FORCES_KEY), "name the results energy and forces")


@contextmanager
def override_advice(words: Mapping[Remedy, str]) -> Iterator[None]:
    """Give some remedies these words, in all messages that are made within the block."""
    token = _WORDS.set({**_WORDS.get(), **words})
    try:
        yield
    finally:
        _WORDS.reset(token)
