"""The biases and walls that acted in a LAMMPS run."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from ..._io.text import read_text
from ...errors import QuorumError
from ...units import LAMMPS_UNITS
from .._bias import STYLES, Bias, Source
from .._plumed_input import PlumedFacts, read_facts
from .._support import Unsupported
from ..run import Run
from .script import _HARD_WALL, Fix, Script

# a word of a formula, other than a variable, a constant or a function of numbers
_MAY_VARY = re.compile(r"\b(?!v_|(?:PI|sqrt|exp|ln|log|abs|sin|cos|tan)\b)[A-Za-z]")
_INPUT_KEYWORDS = {"plumed": "plumedfile", "quorum/bias": "file"}
# blocks and keywords of Colvars whose bias changes with time, or acts through further particles
_CHANGING_COLVARS = re.compile(
    r"(?:^|[{}])\s*(abf|abmd|alb|metadynamics|opes_metad|targetCenters|targetForceConstant|"
    r"decoupling|extendedLagrangian|scriptedColvarForces)\b(?![ \t]+(?:off|no|false)\b)",
    re.IGNORECASE | re.MULTILINE,
)


@dataclass(frozen=True)
class _PlumedFix(Fix):
    """A fix with a PLUMED input. Its arguments identify the bias, and name no output."""

    facts: PlumedFacts | None = field(default=None, compare=False)


def read_plumed_fixes(script: Script, log: str) -> Script:
    """Return settings whose fixes are equal if their PLUMED inputs have the same bias.

    The inputs lie beside the file `log`, whose name tells apart replicas that share one of them.
    """
    fixes = dict(script.fixes)
    for identity, fix in script.fixes.items():
        options = dict(zip(fix.args[::2], fix.args[1::2], strict=False))
        if name := options.get(_INPUT_KEYWORDS.get(fix.style, "")):
            facts = read_facts(name, Path(log).parent)
            args = ("with the input", facts.digest or name)
            if facts.differs_by_replica:
                facts = replace(facts, digest=f"{facts.digest} of {log}")
            fixes[identity] = _PlumedFix(**vars(replace(fix, args=args)), facts=facts)
    return script if fixes == script.fixes else replace(script, fixes=fixes)


def find_changing_colvars(script: Script, folder: Path) -> Iterator[Unsupported]:
    """Find each `fix colvars` that is not known to be static by its input, which is in `folder`."""
    for fix in (x for x in script.fixes.values() if x.style == "colvars"):
        name = "".join(fix.args[:1])
        try:
            text = read_text(folder / name, "an input of Colvars")
        except QuorumError:
            fact = f"{fix.name} may change with time, as its input {name} cannot be read"
            yield Unsupported(fix.style, fact, "put that file beside the log")
            continue
        if match := _CHANGING_COLVARS.search(text):
            yield Unsupported(fix.style, f"`{match[1]}` in {name} makes no static bias")


def find_biases(script: Script, in_energies: Sequence[Fix]) -> tuple[Bias, ...]:
    """The biases of a run, whose energies contain those of the fixes `in_energies`."""
    biases = []
    for name, fix in script.fixes.items():
        if fix.style == _HARD_WALL:
            biases.append(_describe_hard_wall(fix, script))
        elif fix.is_bias and f"f_{name}" != script.members:
            biases.append(describe_fix(fix, fix in in_energies))
    return tuple(biases)


def describe_fix(fix: Fix, in_energies: bool) -> Bias:
    """Return the bias that a fix applies."""
    column = f"f_{fix.identity}" if fix.adds_energy else ""
    source = STYLES.get(fix.style, Source.FIX)
    if not (isinstance(fix, _PlumedFix) and fix.facts):
        return Bias(fix.name, column, in_energies, " ".join(fix.args), source)
    definition = f"with the input {fix.facts.digest or fix.facts.file}"
    return Bias(fix.name, column, in_energies, definition, source, (fix.facts,))


def add_bias_units(run: Run, script: Script) -> Run:
    """Return a state of an exchange whose columns of biases have the unit of its LAMMPS."""
    if script.units not in LAMMPS_UNITS:
        return run
    names = {bias.column for bias in run.biases}
    unit = script.factors.energy
    columns = [replace(x, unit=unit) if x.name in names else x for x in run.table.columns]
    return replace(run, table=replace(run.table, columns=columns))


def _describe_hard_wall(fix: Fix, script: Script) -> Bias:
    """A hard wall as a bias. At rest it has the energy 0, so that the energies lack nothing."""
    formulas = {word: script._expand(word) for word in fix.args if word.startswith("v_")}
    is_at_rest = not any(map(_MAY_VARY.search, formulas.values()))
    name = fix.name if is_at_rest else f"{fix.name}, which may move,"
    definition = " ".join(formulas.get(word, word) for word in fix.args)
    return Bias(name, "", is_at_rest, definition, Source.FIX)
