"""Empty boxes of LAMMPS that keep their potential for the next job.

Reading the tables of a potential can take as long as a short job. An instance is kept only if it
can be brought back to the state of a new one, so that no result depends on the jobs before it.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import Any, NamedTuple, Self

_MOST_KEPT = 2  # one box with right angles, and one without
_OF_POTENTIAL = {"pair_style", "pair_coeff", "pair_modify", "mass"}
# the commands of a job whose effect `empty_instance` or the next job undoes
_TRANSIENT = {
    *("run", "fix", "unfix", "fix_modify", "compute", "variable", "velocity", "timestep", "mass"),
    *("change_box", "displace_atoms", "set", "thermo", "thermo_style", "thermo_modify"),
    *("log", "echo", "info"),
}


class Spare(NamedTuple):
    """An instance without atoms, and the words of the commands that have made its potential."""

    instance: Any
    pair_commands: Any


class Spares:
    """The instances of one rank. Use it in a `with` statement, which closes them."""

    def __init__(self) -> None:
        self._kept: dict[Hashable, Spare] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all instances."""
        while self._kept:
            self._kept.popitem()[1].instance.close()

    def take(self, key: Hashable) -> Spare | None:
        """Return an instance that was kept under a key, if there is one."""
        return self._kept.pop(key, None)

    def keep(self, key: Hashable, spare: Spare) -> None:
        """Keep an emptied instance, and close the oldest one if there are too many."""
        if former := self._kept.pop(key, None):
            former.instance.close()
        self._kept[key] = spare
        if len(self._kept) > _MOST_KEPT:
            self._kept.pop(next(iter(self._kept))).instance.close()


def is_one_pair_style(commands: Iterable[str]) -> bool:
    """Return whether the commands of a potential only define one native pair style."""
    lines = [command.split() for command in commands]
    styles = [words[1] for words in lines if words[0] == "pair_style"]
    is_plain = all(words[0] in _OF_POTENTIAL for words in lines)
    return is_plain and len(styles) == 1 and not styles[0].startswith(("hybrid", "quorum", "kim"))


def is_transient(command: str) -> bool:
    """Return whether an instance can be reused after a command."""
    return command.partition(" ")[0] in _TRANSIENT


def empty_instance(instance: Any) -> None:
    """Remove the atoms and all that a job has defined, and end the log."""
    commands = ["log none", "thermo_style one"]
    commands += [f"unfix {name}" for name in instance.available_ids("fix")]
    instance.commands_list(commands)  # a fix removes its own computes
    computes = instance.available_ids("compute")
    commands = [f"uncompute {name}" for name in computes if not name.startswith("thermo_")]
    commands += [f"variable {name} delete" for name in instance.available_ids("variable")]
    instance.commands_list([*commands, "delete_atoms group all", "reset_timestep 0"])
