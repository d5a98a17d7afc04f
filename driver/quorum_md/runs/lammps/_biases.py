"""The biases and walls that acted in a LAMMPS run."""

import re
from collections.abc import Sequence

from ..run import Bias
from .script import _HARD_WALL, Fix, Script

# a word of a formula, other than a variable, a constant or a function of numbers
_MAY_VARY = re.compile(r"\b(?!v_|(?:PI|sqrt|exp|ln|log|abs|sin|cos|tan)\b)[A-Za-z]")


def find_biases(script: Script, in_energies: Sequence[Fix]) -> tuple[Bias, ...]:
    """The biases of a run, whose energies contain those of the fixes `in_energies`."""
    biases = []
    for name, fix in script.fixes.items():
        if fix.style == _HARD_WALL:
            biases.append(_describe_hard_wall(fix, script))
        elif fix.is_bias and f"f_{name}" != script.members:
            column = f"f_{name}" if fix.adds_energy else ""
            biases.append(Bias(fix.name, column, fix in in_energies, " ".join(fix.args)))
    return tuple(biases)


def _describe_hard_wall(fix: Fix, script: Script) -> Bias:
    """A hard wall as a bias. At rest it has the energy 0, so that the energies lack nothing."""
    formulas = {word: script._expand(word) for word in fix.args if word.startswith("v_")}
    is_at_rest = not any(map(_MAY_VARY.search, formulas.values()))
    name = fix.name if is_at_rest else f"{fix.name}, which may move,"
    return Bias(name, "", is_at_rest, " ".join(formulas.get(word, word) for word in fix.args))
