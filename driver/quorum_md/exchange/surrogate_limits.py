"""The runs that `surrogate = true` refuses.

The surrogate's moves take the place of the script's fixes, and the potential sees every proposal,
also the rejected ones. So a script may only choose an ensemble, and must write nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib.util import find_spec

from ..base.reasons import Kind, Reason
from ..lammps.replica import Replica
from ..runs.lammps.script import Fix, Script, number_of
from .input import RemdFile, script_lines

_REPLACED = frozenset(
    "nve nvt npt nph langevin gjf baoab gld ffl gle temp/csvr temp/csld press/langevin atom/swap "
    "quorum/swap neighbor/swap momentum recenter balance quorum/charges quorum/seeds".split()
)
_ADVICE = "remove it, or `surrogate`"
_OF_STEPS = re.compile(r"f_|(step|time|elapsed|elaplong|ecouple|econserve)$")


def check_surrogate(file: RemdFile) -> RemdFile:
    """Return *file* unchanged, or raise `QuorumError` if its surrogate cannot be used."""
    settings = file.settings
    if not settings.potential.surrogate:
        return file
    if not find_spec("torch"):
        raise file.error("potential", "surrogate: its fit needs PyTorch; run `pip install torch`")
    if settings.states.variables:
        fact = "one surrogate serves all states, but these differ in their potential or bias"
        raise file.error("potential", f"surrogate: {fact}; leave it out")
    for name in filter(_OF_STEPS.match, settings.output.columns):
        fact = f"{name} counts steps or fixes, whose place a surrogate takes"
        raise file.error("output", f"columns: {fact}; {_ADVICE}")
    for line in script_lines(file):
        place = f"script: {line.file}: line {line.number}"
        if line.words[0] == "dump":
            fact = "with a surrogate, a dump would get the rejected frames too"
            raise file.error("lammps", f"{place}: {fact}; use trajectory in [output]")
        if line.words[0] == "group" and line.words[2:3] == ["dynamic"]:
            fact = "a surrogate knows no dynamic groups"
            raise file.error("lammps", f"{place}: {fact}; {_ADVICE}")
    return file


def judge_fixes(script: Script) -> Iterator[Reason]:
    """Yield a reason for each fix of a state that the moves of a surrogate cannot replace."""
    for fix in script.fixes.values():
        if "dilate" in fix.args:
            yield _refuse(f"`dilate` of {fix.name}")
        elif fix.style not in _REPLACED and not _fixes_atoms(fix):
            yield _refuse(fix.name)


def _fixes_atoms(fix: Fix) -> bool:
    """Return whether a fix is a ``setforce`` whose components are all 0 or NULL, to fix atoms."""
    return fix.style == "setforce" and all(x == "NULL" or number_of(x, {}) == 0 for x in fix.args)


def _refuse(subject: str) -> Reason:
    """Return the reason to refuse a surrogate run with *subject*, the name of a fix or option."""
    fact = f"a surrogate covers thermostats, barostats, swaps and held atoms, but not {subject}"
    return Reason(Kind.UNSUPPORTED, fact, _ADVICE, "invalid")


def check_potential(file: RemdFile, replica: Replica) -> None:
    """Raise `QuorumError` if a surrogate cannot serve the potential of a built LAMMPS instance."""
    if replica.lmp.extract_setting("molecule_flag"):
        fact = "knows only the elements of atoms, but the atom style has bonds"
        raise file.error("potential", f"surrogate: {fact}; leave it out")
    if replica.lmp.extract_pair("quorum_has_alarm"):  # it looks only at steps of dynamics
        fact = "would be no faster than this model, which is a fit of the same kind"
        raise file.error("potential", f"surrogate: {fact}; leave it out")
