"""The biases of the states of an exchange, and whether these are windows that can be pooled."""

from __future__ import annotations

import math
import re
from dataclasses import replace

from ..runs.lammps.fixes import describe_fix, read_plumed_fixes
from ..runs.lammps.script import FORCE_FIELD, Script
from ..runs.run import Bias
from .input import RemdFile, StateScript

_STEPS_PER_ENERGY = 4  # steps of dynamics for each energy in another window, at least
# commands besides those of `FORCE_FIELD` that can change an energy
_OF_ENERGY = ("pair_style", "pair_coeff", "region", "group")


class StateBiases:
    """The biases of all states of a run.toml.

    Attributes:
        by_state: the fixes that are biases, for each state.
        are_windows: the potentials of the states differ in nothing but biases, and the columns of
            the record have the energies of these.
    """

    def __init__(self, file: RemdFile) -> None:
        states = file.settings.states
        n_states = len(states.temperatures_K)
        lines = StateScript(file)
        scripts = [
            read_plumed_fixes(_add_variables(lines.settings(s), file, s), str(file.place("run")))
            for s in range(n_states)
        ]
        self.by_state = [_describe_biases(script) for script in scripts]
        differing = {x.column for own in self.by_state for x in own if x not in self.by_state[0]}
        commands = (x for x in lines.lines if x.words[0] in (*_OF_ENERGY, *FORCE_FIELD))
        texts = [lines.in_states(line.text) for line in commands]
        rests = {
            repr(_describe_rest(script, [own[s] for own in texts]))
            for s, script in enumerate(scripts)
        }
        are_printed = differing <= {*file.settings.output.columns}
        self.are_windows = bool(states.variables and differing) and are_printed and len(rests) == 1
        self._every = math.ceil(
            _STEPS_PER_ENERGY * (n_states - 1) / (file.settings.exchange.steps or 1)
        )

    def needs_all_energies(self, attempt: int) -> bool:
        """Return whether exchange attempt number *attempt* evaluates all frames in all states.

        Only umbrella windows do so, at regular intervals, so that they can be pooled.
        """
        return self.are_windows and attempt % self._every == 0


def _add_variables(script: Script, file: RemdFile, state: int) -> Script:
    """Return *script* with the variables that LAMMPS gets on its command line in a state.

    These are the replica, temperature and pressure, and the state's variables in run.toml (*file*).
    """
    states = file.settings.states
    own = {name: values[state] for name, values in states.variables.items()}
    own |= {"replica": state, "temperature": states.temperatures_K[state]}
    own["pressure"] = states.pressures_GPa[state] or 0.0
    variables = {f"v_{name}": float(value) for name, value in own.items()}
    return replace(script, variables=script.variables | variables)


def _expand(script: Script, text: str) -> str:
    """Return *text*, followed by the values and formulas that its variables have in *script*."""
    return " ".join([text, *map(script.expand, re.findall(r"\bv_\w+", text))])


def _describe_biases(script: Script) -> tuple[Bias, ...]:
    """Describe each fix of a script that is a bias and reports its energy.

    Each definition includes the fix's group and the values of its variables, so that the biases of
    two states can be compared.
    """
    fixes = [fix for fix in script.fixes.values() if fix.is_bias and fix.adds_energy]
    biases = [describe_fix(fix, in_energies=True) for fix in fixes]
    return tuple(
        replace(bias, definition=_expand(script, f"{fix.group} {bias.definition}"))
        for fix, bias in zip(fixes, biases, strict=True)
    )


def _describe_rest(script: Script, commands: list[str]) -> list[str]:
    """Return the commands and fixes, other than biases, that determine the energy of a state.

    *commands* are the state's commands of the force field, regions and groups; the fixes come from
    *script*. Each text includes the values of its variables, so that states can be compared.
    """
    fixes = [
        " ".join((fix.group, fix.style, *fix.args))
        for fix in script.fixes.values()
        if fix.style.startswith("adapt") or fix.is_bias != fix.adds_energy
    ]
    return [_expand(script, text) for text in (*commands, *fixes)]
