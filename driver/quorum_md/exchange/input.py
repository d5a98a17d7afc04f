"""``run.toml`` of `quorum remd`, as inputs/runs/run.toml, and checks of the scripts it names."""

from __future__ import annotations

import hashlib
import itertools
import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, fields, replace
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any

from ..averages.ladders import SCHEMES, check_size, geometric
from ..base import checks
from ..base.checks import at_least, at_most, duration_s, expect, one_of
from ..base.files import read_json, sha256_of
from ..base.reasons import Problem
from ..base.run_file import InputFile, read_file
from ..base.spellings import Spellings
from ..base.values import Element, FilePath, either, path
from ..errors import QuorumError
from ..lammps import scripts
from ..lammps.potential import (
    ATOM_STYLES,
    DrivenBy,
    ForceField,
    PotentialTable,
    read_force_field,
    with_elements,
)
from ..order_parameters import PlumedInput
from ..order_parameters.pinned import PlumedVariable
from ..runs.lammps.fix_styles import Role, list_styles
from ..runs.lammps.log import RUNS
from ..runs.lammps.script import Script as Settings
from ..runs.lammps.script import after
from ..runs.plumed import read_facts
from ..units import LAMMPS_UNITS

# LAMMPS variables that every script gets, besides those of [lammps] variables. `seed` changes at
# every checkpoint, for noise that restart files do not continue (fix langevin). `chain_seed` stays
# the same.
VARIABLES = ("temperature", "pressure", "replica", "replicas", "seed", "chain_seed", "elements")


def check_variable(name: str) -> None:
    """Raise `QuorumError` if LAMMPS forbids a variable's name, or `quorum remd` sets it itself."""
    if name in VARIABLES:
        raise QuorumError(f"variables: {name} is set for every state by quorum remd; leave it out")
    if not re.fullmatch(r"\w+", name):
        raise QuorumError(f"variables: {name}: LAMMPS has names of letters, digits and _ only")


@dataclass(frozen=True)
class States:
    """Thermodynamic states: a list of temperatures, or a ladder with equal ratios."""

    temperatures_K: tuple[float, ...] = ()  # all temperatures; or give the next three
    lowest_K: float = 0.0  # lowest temperature of a ladder with equal ratios
    highest_K: float = 0.0  # highest temperature
    n: int = 0  # number of temperatures
    pressure_GPa: float | tuple[float, ...] | None = None  # left out: constant volume
    # LAMMPS variables with a number for each state, where potentials differ
    variables: dict[str, tuple[float, ...]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Make the ladder if its ends are given, and raise `QuorumError` for invalid states."""
        ends = (self.lowest_K, self.highest_K, self.n)
        if bool(self.temperatures_K) == any(ends) or (any(ends) and not all(ends)):
            raise QuorumError(
                "temperatures_K: expected temperatures_K, or in its place lowest_K, highest_K and n"
            )
        at_most("temperatures_K", len(self.temperatures_K), checks.STATES, "states")
        if self.n:
            at_most("n", self.n, checks.STATES, "states")
            at_least("n", self.n, 2)
            ends_K = self.lowest_K, self.highest_K
            ladder = geometric(min(ends_K), max(ends_K), self.n)
            object.__setattr__(self, "temperatures_K", tuple(ladder.tolist()))
        kelvins = self.temperatures_K
        n = len(self.temperatures_K)
        positive = all(0 < kelvin < math.inf for kelvin in kelvins)
        expect(positive, "temperatures_K", kelvins, "temperatures above 0 K")
        for name, values in {"pressure_GPa": self.pressures_GPa, **self.variables}.items():
            finite = all(value is None or math.isfinite(value) for value in values)
            expect(len(values) == n and finite, name, values, f"a number for each of {n} states")
        for name, values in self.variables.items():
            if (name, list(values)) != ("replica", list(range(n))):
                check_variable(name)

    @property
    def pressures_GPa(self) -> tuple[float | None, ...]:
        """The pressure of each state; None at constant volume."""
        if isinstance(self.pressure_GPa, tuple):
            return self.pressure_GPa
        return (self.pressure_GPa,) * len(self.temperatures_K)


@dataclass(frozen=True)
class Lammps:
    """LAMMPS scripts and options, the same for every state."""

    structure: FilePath  # script that is run once: units, box, atoms, masses, velocities
    # script with thermostat and swaps, without `run`; and the pair style, unless [potential] has it
    script: FilePath
    elements: tuple[Element, ...]  # element of each atom type, in order
    ranks_per_replica: int = 1  # MPI ranks for each state
    variables: dict[str, float | str] = field(default_factory=dict)  # variables of both scripts
    arguments: tuple[str, ...] = ()  # options of LAMMPS's command line, ["-sf", "gpu"]
    # energies of the members as in thermo_style, "c_ID"; not needed with pair_style quorum, nor
    # for K potentials in hybrid/scaled with the factor 1/K
    members: str = ""

    def __post_init__(self) -> None:
        """Check the ranks and the names of the variables, and expand ``~`` in their values."""
        at_least("ranks_per_replica", self.ranks_per_replica)
        for name, value in self.variables.items():
            check_variable(name)
            if isinstance(value, str) and value.startswith("~"):  # LAMMPS knows no ~
                self.variables[name] = path(value)


@dataclass(frozen=True)
class _PotentialTable:
    """The potential. Without `model` and `script`, the script of [lammps] has the pair style."""

    model: FilePath = ""  # model, as for pair_style quorum
    script: FilePath = ""  # or a LAMMPS script with the pair style; no box and no fixes
    masses_Da: tuple[float, ...] = ()  # mass of each element; by default those of the structure
    # units of the potential, which the structure must have too: metal or real
    units: Annotated[str, either(LAMMPS_UNITS)] = "metal"
    # atom style that it needs, which the structure must have too: atomic or charge
    atom_style: Annotated[str, either(ATOM_STYLES)] = "atomic"
    # what gives the forces: the "mean" of the members; a member, counted from 0; or the "script",
    # whose frames the model scores. Results are those of the committee in each case
    driven_by: DrivenBy = "mean"
    device: str = "cpu"  # where the model runs: cpu, cuda, cuda:1, …
    # a cheap fit makes the steps and swaps, and one evaluation of the potential accepts many
    surrogate: bool = False

    def __post_init__(self) -> None:
        if self.is_given:
            self.make_table()  # this checks the keys

    def make_table(self, elements: tuple[str, ...] = ()) -> PotentialTable:
        """Return these keys as the general `PotentialTable`, with the *elements* of the types."""
        keys = {key: value for key, value in vars(self).items() if key != "surrogate"}
        return PotentialTable(**keys, elements=elements)

    @property
    def is_given(self) -> bool:
        """Whether any key of [potential] other than `surrogate` differs from its default."""
        keys = (key for key in fields(self) if key.name != "surrogate")
        return any(getattr(self, key.name) != key.default for key in keys)


@dataclass(frozen=True)
class Exchanges:
    """How often states exchange their configurations, and how."""

    attempts: int  # number of exchange attempts of the whole run, restarts included
    # time steps before each attempt; with a surrogate, they are chosen if this key is left out
    steps: int = field(default=0, kw_only=True)
    seed: int  # seed of all random numbers
    # which states exchange; or random_neighbors, all_pairs, gibbs
    scheme: Annotated[str, either(SCHEMES)] = "neighbors"
    per_attempt: int = 1  # how often the scheme is applied in one attempt

    def __post_init__(self) -> None:
        for name in ("attempts", "per_attempt"):
            at_least(name, getattr(self, name))
        at_least("steps", self.steps, 0)
        at_least("seed", self.seed, 0)
        one_of("scheme", self.scheme, SCHEMES)


@dataclass(frozen=True)
class RemdOutput:
    """Output files."""

    folder: FilePath = "remd"  # folder for all output
    trajectory: int = 0  # exchange attempts between frames; 0: no trajectory
    columns: tuple[str, ...] = ()  # further quantities, as in thermo_style: "press", "c_msd[4]"

    def __post_init__(self) -> None:
        at_least("trajectory", self.trajectory, 0)
        for name in self.columns:
            good = len(name.split()) == 1 and "/" not in name
            expect(good, "columns", name, "one word of thermo_style")


@dataclass(frozen=True)
class Checkpoints:
    """Checkpoints, from which a run can be continued."""

    every: int = 100  # exchange attempts between checkpoints
    time_limit: str = ""  # write a checkpoint and stop within "23:50:00" or "1-12:00:00"
    keep: int = 2  # number of checkpoints that are kept

    def __post_init__(self) -> None:
        at_least("every", self.every)
        at_least("keep", self.keep)
        duration_s("time_limit", self.time_limit)


@dataclass(frozen=True)
class RemdInput:
    """All of run.toml."""

    states: States
    lammps: Lammps
    exchange: Exchanges
    output: RemdOutput = field(default_factory=RemdOutput)
    checkpoint: Checkpoints = field(default_factory=Checkpoints)
    potential: _PotentialTable = field(default_factory=_PotentialTable)

    SPELLINGS = Spellings(
        {
            ("state", ""): ("states", ""),
            ("potential", "elements"): ("lammps", "elements"),
            ("potential", "arguments"): ("lammps", "arguments"),
            ("potential", "ranks_per_job"): ("lammps", "ranks_per_replica"),
            ("run", "seed"): ("exchange", "seed"),
            ("output", "time_limit"): ("checkpoint", "time_limit"),
        }
    )

    def __post_init__(self) -> None:
        """Raise `QuorumError` for too few or too many states, or if `steps` is missing."""
        n = len(self.states.temperatures_K)
        if n < 2 and not self.potential.surrogate:
            fact = f"got {n}, expected two or more states to exchange"
            raise QuorumError(f"[state]: temperatures_K: {fact}, or `surrogate = true`")
        if not (self.exchange.steps or self.potential.surrogate):
            fact = "got 0, expected a whole number of at least 1"
            raise QuorumError(f"[exchange]: steps: {fact}; only a surrogate does without this key")
        check_size(n, self.exchange.scheme, self.exchange.per_attempt)


RemdFile = InputFile[RemdInput]


def read_remd(path: str) -> RemdFile:
    """Read and check run.toml; raises `QuorumError`."""
    return read_file(path, RemdInput)


# --- LAMMPS scripts of the user -------------------------------------------------------------------
# LAMMPS reports what it does not understand. The checks here concern the files and energies of the
# commands. `rehearsal` judges what they do to the atoms.

# output files of commands and fixes: the position of the name, or the words that precede it
_APPEND = ("file", "append")
_WRITTEN: dict[str, int | tuple[str, ...]] = {
    **{"dump": 5, "log": 1, "restart": 2, "write_data": 1, "write_restart": 1, "write_dump": 3},
    **{"print": _APPEND, "fix ave": _APPEND, "fix print": _APPEND, "fix saed/vtk": ("file",)},
    **{"fix reaxff/bonds": 5, "fix reaxff/species": 7, "fix tmd": 7, "fix colvars": ("output",)},
    **{f"fix {x}": ("outfile",) for x in ("plumed", "quorum/bias", "ttm", "ttm/grid", "ttm/mod")},
}
_BIASES = {*list_styles(Role.BIAS | Role.IN_ENERGY)}  # LAMMPS includes their energy by default
# fixes whose energy it includes only with `fix_modify energy yes`
_SPRINGS = {*list_styles(Role.ENERGY)} - {*list_styles(Role.IN_ENERGY)}
_YES, _NO = r"(yes|on|true)\b", r"(no|off|false)\b"  # as LAMMPS reads them
_POTENTIAL = re.compile(r"(pair|bond|angle|dihedral|improper|kspace)_(style|coeff|modify)\b|set$")


def check_scripts(file: RemdFile) -> RemdFile:
    """Check both LAMMPS scripts of a run.toml for commands that would spoil the exchange.

    Returns:
        The settings, with the states in the order in which neighbours exchange. If the script gives
        the states different potentials, ${replica} is added to their variables. Configurations are
        then evaluated in the states to which they might move.

    Raises:
        QuorumError: commands that would silently go wrong.
    """
    states = file.settings.states
    script = StateScript(file)
    scripts.check_folder(file)
    structure = script_lines(file, "structure")
    for key, lines in (("structure", structure), ("script", script.lines)):
        for line in lines:
            wrong_names = [scripts.name_problem(line, file.place)]
            problems = script.problems(line) if key == "script" else wrong_names
            if problem := next(filter(None, problems), ""):
                raise file.error("lammps", f"{key}: {line.file}: line {line.number}: {problem}")
    if not states.variables and any(map(script.differs, script.lines)):
        numbers: dict[str, Any] = {"replica": tuple(range(len(states.temperatures_K)))}
        different = replace(states, variables=numbers, lowest_K=0.0, highest_K=0.0, n=0)
        file = replace(file, settings=replace(file.settings, states=different))
    if any(line.words[0] in ("include", "jump") and "$" in line.text for line in script.lines):
        return file  # these files may use the variables
    texts = [line.text for line in (*structure, *script.lines)]
    for name in states.variables:
        if not any(re.search(rf"\$\{{{name}\}}|\bv_{name}\b", text) for text in texts):
            raise file.error("states", f"variables: the script does not use ${{{name}}}; add it")
    if file.settings.states.variables:
        return file
    return replace(file, settings=replace(file.settings, states=_sort_states(file)))


def _sort_states(file: RemdFile) -> States:
    """Sort the states by temperature, or by pressure if only that differs: neighbours exchange.

    The order of the file is kept if temperatures and pressures both differ, if states start from
    files of their own, or if the run has begun with it. Two equal states raise `QuorumError`.
    """
    states = file.settings.states
    pairs = list(zip(states.temperatures_K, states.pressures_GPa, strict=True))
    for kelvin, pressure in pairs:
        if pairs.count((kelvin, pressure)) > 1:
            at = "" if pressure is None else f" and {pressure:g} GPa"
            raise file.error("states", f"temperatures_K: got {kelvin:g} K{at} twice; drop one")
    # all temperatures are equal, or all pressures
    one_ladder = any(len(set(values)) == 1 for values in zip(*pairs, strict=True))
    own_files = any("replica" in line.text for line in script_lines(file, "structure"))
    journal = file.folder / "journal.json"
    begun = journal.is_file() and read_json(journal, "start anew in another folder").get(
        "temperatures_K"
    )
    if pairs == sorted(pairs) or not one_ladder or own_files or begun == [*states.temperatures_K]:
        return states
    kelvins, pressures = zip(*sorted(pairs), strict=True)
    if isinstance(states.pressure_GPa, tuple):
        states = replace(states, pressure_GPa=pressures)
    return replace(states, temperatures_K=kelvins, lowest_K=0.0, highest_K=0.0, n=0)


def script_lines(file: RemdFile, key: str = "script") -> list[scripts.Line]:
    """Read the commands of a script of [lammps], including those of files that it includes.

    Those of [potential] come before the commands of `script`.

    Args:
        key: "script" or "structure", the key of [lammps] that names the file.
    """
    name = getattr(file.settings.lammps, key)
    lines = scripts.read_script(file.place, name, f"{file.path}: [lammps]: {key}")
    if key != "script" or (potential := potential_of(file)) is None:
        return lines
    taken = {"pair_style": potential.name, "mass": "masses_Da" if potential.table.masses_Da else ""}
    for line in lines:
        if name := taken.get(line.words[0], ""):
            text = f"`{line.words[0]}` would replace {name} of [potential]; give one of them"
            raise file.error("lammps", f"script: {line.file}: line {line.number}: {text}")
    return [*(potential.lines if potential.table.script else potential.source), *lines]


def potential_of(file: RemdFile) -> ForceField | None:
    """Read the potential of the table [potential]; None if that table gives none.

    Raises `QuorumError` if the potential does not fit the scripts or the elements of [lammps].
    """
    own, elements = file.settings.potential, file.settings.lammps.elements
    if not own.is_given:
        return None
    if own.driven_by == "script" and file.settings.lammps.members:
        raise file.error("lammps", Problem(f"would replace {own.model}", "leave it out", "members"))
    if len(set(elements)) < len(elements) and (own.model or own.masses_Da):
        advice = "for several types of one element give the pair style and masses in a script"
        raise file.error("lammps", Problem("has an element twice", advice, "elements"))
    table = own.make_table(elements)
    if own.masses_Da:
        table = with_elements(file, table, elements)
    lines = script_lines(file, "structure")
    with_masses = "mass", "read_data", "read_restart", "pair_coeff"
    if own.masses_Da and not any(line.words[0] in with_masses for line in lines):
        fact = f"replaces the masses of {file.settings.lammps.structure}, which has none"
        advice = "add `mass * 1` there, after the box"
        raise file.error("potential", Problem(fact, advice, "masses_Da"))
    for line in lines:
        key, value = line.words[0], line.words[-1]
        if key in ("units", "atom_style") and "$" not in value and value != getattr(table, key):
            text = f"got {getattr(table, key)}, but {line.file} has {value}; give both the same"
            raise file.error("potential", f"{key}: {text}")
    return read_force_field(file, table, "remd")


def list_before_box(file: RemdFile) -> list[str]:
    """List the LAMMPS commands that restart files lose, and that must run before one is read."""
    if potential := potential_of(file):
        return potential.early
    lines = script_lines(file, "structure")
    return scripts.list_early([x for x in lines if x.words[0] not in scripts.BEFORE_BOX])


def script_identity(file: RemdFile) -> dict[str, str]:
    """Compute the SHA-256 of everything that determines what the states sample, by file name.

    The digests cover the commands and variables of the script, and the input files that it names.
    They must not change when a run is continued.
    """
    script = StateScript(file)
    dynamics = scripts.join_dynamics_commands(script.lines)
    definition = f"{dynamics}\n{sorted(file.settings.lammps.variables.items())}"
    commands = [
        replace(line, text=text)
        for line in script.lines
        for text in dict.fromkeys(script.in_states(line.text) if "$" in line.text else [line.text])
    ]
    files = scripts.named_files(file.place, commands)
    for line in script.lines:
        for written, _ in _written(line):
            for name in script.in_states(written):
                files.pop(name, None)
        for name in script.bias_inputs(line):
            files.pop(name, None)
            files |= PlumedVariable(str(file.place(name)), "").digests()
    script_digest = hashlib.sha256(definition.encode()).hexdigest()
    return files | {file.settings.lammps.script: script_digest}


def biases_of(file: RemdFile) -> str:
    """List the script's biases and springs as text, "fix ID (style), …"; "" if there are none."""
    commands = (line.words for line in script_lines(file))
    fixes = [words for words in commands if words[0] == "fix" and len(words) > 3]
    return ", ".join(f"fix {w[1]} ({w[3]})" for w in fixes if w[3] in _SPRINGS | _BIASES)


def files_of(file: RemdFile) -> dict[str, str]:
    """Compute the SHA-256 of run.toml, the `structure` script and its files, by file name."""
    own = (Path(file.path).name, file.settings.lammps.structure)
    named = scripts.named_files(file.place, script_lines(file, "structure"))
    return named | {name: sha256_of(file.place(name)) for name in own}


def members_of(members: str, lines: list[list[str]]) -> str:
    """Replace the results of a fix ave/time in `members` by the quantities that it averages.

    The fix may give values of earlier steps.

    Args:
        members: energies of the members as in thermo_style, such as "f_ID".
        lines: the words of each command of the script.
    """
    for words in lines:
        if words[:1] == ["fix"] and words[3:4] == ["ave/time"] and members == f"f_{words[1]}":
            values = itertools.takewhile(lambda word: re.match("[cfv]_", word), words[7:])
            return " ".join(values)
    return members


def _written(line: scripts.Line) -> Iterator[tuple[str, str]]:
    """Yield the name of each file that a LAMMPS command writes, with the word before the name."""
    words = line.words
    kind = f"fix {words[3]}" if words[0] == "fix" and len(words) > 3 else words[0]
    place = _WRITTEN.get("fix ave" if kind.startswith("fix ave/") else kind, ())
    if kind == "fix colvars" and "output" not in words:
        yield "out", "output"
    for k, word in enumerate(words):
        if (k == place and word != "none") or (
            k > 1 and isinstance(place, tuple) and words[k - 1] in place
        ):
            yield word, words[k - 1]


def _fill(text: str, values: dict[str, str]) -> str:
    """Put the *values* of LAMMPS variables into a text, and remove the quotes at its ends."""
    return scripts.substitute(text, values).strip("\"'")


class StateScript:
    """The script of the run, with the variables of each state."""

    def __init__(self, file: RemdFile) -> None:
        lammps, states = file.settings.lammps, file.settings.states
        self.file = file
        self.lines = script_lines(file)
        potential = potential_of(file)
        self._of_potential = potential.lines if potential else ()
        self.values: list[dict[str, str]] = []  # variables of each state
        for s, kelvin in enumerate(states.temperatures_K):
            known: dict[str, Any] = {"replica": s, "temperature": kelvin}
            # these stay variables: each run sets its own numbers
            known |= {name: f"${{{name}}}" for name in ("seed", "chain_seed")}
            known |= {name: numbers[s] for name, numbers in states.variables.items()}
            known |= {"elements": " ".join(lammps.elements), **lammps.variables}
            values = {name: scripts.variable_text(value) for name, value in known.items()}
            for words in (line.words for line in self.lines):
                if words[0] == "variable" and len(words) > 3:
                    last = 4 if words[2] == "index" else None
                    values.setdefault(words[1], _fill(" ".join(words[3:last]), values))
            self.values.append(values)

    def in_states(self, text: str) -> list[str]:
        """Fill the LAMMPS variables into a text, and return the result for each state."""
        return [_fill(text, values) for values in self.values]

    def settings(self, state: int) -> Settings:
        """Return the settings that LAMMPS has after the script has run in a state."""
        settings = Settings()
        for line in self.lines:
            if words := replace(line, text=_fill(line.text, self.values[state])).words:
                settings = after(settings, tuple(words), seen_table=False)
        return settings

    def problems(self, line: scripts.Line) -> Iterator[str]:
        """Yield sentences on how a command would spoil checkpoints or exchanges.

        Some of the strings are empty, and mean no problem.
        """
        words = line.words
        if words[0] in RUNS:  # a rehearsal would wait for all its steps
            yield f"`{words[0]}` would be done again after every checkpoint; move it to `structure`"
        if words[0] == "fix" and len(words) > 3:
            yield from self._fix_problems(words)
        yield scripts.order_problem(line, self.file.settings.lammps.elements)
        yield scripts.name_problem(line, self.file.place)
        if line in self._of_potential:  # it is written for other commands too, and needs no output
            return
        for name, before in _written(line):
            if len(set(self.in_states(name))) < len(self.values):
                yield f"all states would write one file, {name}; put ${{replica}} into its name"
            if words[0] == "fix" and before == "file":
                yield "the file would begin anew after every checkpoint; write `append` for `file`"
        appends = rf"append\s+{_YES}"
        if (
            words[0] == "dump"
            and words[1:]
            and not self._has_modifier(words, "dump_modify", appends)
        ):
            yield (
                "the file would begin anew after every checkpoint; add `dump_modify "
                f"{words[1]} append yes`, or use trajectory in [output] of run.toml"
            )
        yield from self._bias_problems(line)

    def _fix_problems(self, words: list[str]) -> Iterator[str]:
        """Yield a sentence for each way in which a fix would spoil the exchanges.

        *words* are those of its `fix` command. Its energy may be missing or lag by a step, or it
        may keep noise that is not exchanged. `check_scripts` refuses the run for any of these.
        """
        kind = words[3]
        text = " ".join(words[4:])
        if kind == "plumed" and self._applies_bias(words):
            yield (
                "fix plumed reports the energy of the step before, by which states cannot "
                f"exchange; write `fix {words[1]} all quorum/bias file INPUT`, with the same input"
            )
        if kind == "langevin" and re.search(r"\sgjf\s+(?!no)", text):
            yield "fix langevin with gjf keeps noise that does not travel; leave out gjf"
        # the energy that decides about exchanges must include all that acts on the atoms
        if kind in ("drag", "smd", "spring/rg"):
            yield f"fix {kind} has no energy, which decisions need; take another, as fix spring"
        lacks_energy = kind in _SPRINGS and not self._has_modifier(
            words, "fix_modify", rf"energy\s+{_YES}"
        )
        if lacks_energy or (
            kind in _BIASES and self._has_modifier(words, "fix_modify", rf"energy\s+{_NO}")
        ):
            yield (
                f"fix {kind} acts on the atoms but is not in the energy, by which states exchange; "
                f"write `fix_modify {words[1]} energy yes`"
            )

    def _applies_bias(self, words: list[str]) -> bool:
        """Return whether the `fix plumed` with these *words* applies a bias in any state."""
        named = [name for key, name in pairwise(words) if key == "plumedfile"]
        names = (x for name in named for x in self.in_states(name))
        return any(read_facts(name, self.file.place("")).biases for name in names)

    def _has_modifier(self, words: list[str], command: str, option: str) -> bool:
        """Return whether *command* (fix_modify or dump_modify) sets an option of a fix or dump.

        Args:
            words: the command that defines the fix or dump.
            option: regular expression for the option and its value.
        """
        pattern = rf"\s*{command}\s+{re.escape(words[1])}\s.*\b{option}"
        return any(re.match(pattern, line.text) for line in self.lines)

    def bias_inputs(self, line: scripts.Line) -> list[str]:
        """List the PLUMED input of a `fix quorum/bias` for every state.

        The list is empty for other commands, and if a file is missing, which LAMMPS reports.
        """
        words = line.words
        if words[0] != "fix" or "quorum/bias" not in words[3:4] or "file" not in words[4:-1]:
            return []
        names = self.in_states(words[words.index("file", 4) + 1])
        return names if all(self.file.place(name).is_file() for name in names) else []

    def _bias_problems(self, line: scripts.Line) -> Iterator[str]:
        """Yield a sentence for each way in which a PLUMED input would spoil the exchanges.

        It may need the PLUMED kernel, which takes trials for steps, overwrite its output at
        checkpoints, or share an output file between states. Commands other than `fix quorum/bias`
        yield nothing.
        """
        printed = dict[str, int]()  # the first state that prints to each file
        anew = ["RESTART", "NO"]
        for s, name in enumerate(self.bias_inputs(line)):
            given = PlumedInput(self.file.place(name))
            why = given.needs_kernel
            if not why and "native" not in line.words and given.takes_kernel():
                why = f"{given.prefers_kernel} selects the PLUMED kernel without `backend native`"
            if why:
                yield f"{why}, but that would take trials of exchange for steps; use other actions"
            for statement in given.statements:
                words = [word.upper() for word in statement.words]
                prints = statement.action == "PRINT"
                if prints:
                    overwrites = "RESTART=NO" in words
                else:
                    overwrites = [statement.action, *words] == anew
                if overwrites:
                    yield f"{name}: RESTART NO: rows would be lost at checkpoints; leave it out"
                for word in statement.words if prints else ():
                    key, _, written = word.partition("=")
                    if key.upper() == "FILE" and printed.setdefault(written, s) != s:
                        yield (
                            f"{name}: all states would write one file, {written}; leave out FILE, "
                            "and write `outfile` with ${replica} in the name after `file`"
                        )

    def differs(self, line: scripts.Line) -> bool:
        """Return whether a command gives the states different potentials or biases."""
        if names := self.bias_inputs(line):
            digests = [
                list(PlumedVariable(str(self.file.place(x)), "").digests().values()) for x in names
            ]
            return any(of_state != digests[0] for of_state in digests)
        spring = line.words[0] == "fix" and _SPRINGS & set(line.words[3:4])
        if spring or _POTENTIAL.match(line.words[0]):
            return len(set(self.in_states(line.text))) > 1
        return False
