"""The table [potential] of a run file, as commands of LAMMPS and as a fingerprint."""

from __future__ import annotations

import io
import json
import math
import re
from collections.abc import Iterable, Sequence
from contextlib import chdir
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any, Literal

from ase import Atoms

from ..base.checks import at_least, expect, one_of
from ..base.elements import ISOTOPES_DA, has_natural_mass, mass_Da
from ..base.files import fingerprint, write_atomically
from ..base.lammps_words import unquoted, words_of
from ..base.run_file import InputFile
from ..base.values import Element, FilePath, either
from ..errors import QuorumError
from ..models.compiled import needs_kspace
from ..models.files import refuse_foreign
from ..models.load import several
from ..models.potential import find_model
from ..structures.beside import masses_of_types
from ..units import LAMMPS_UNITS
from . import scripts
from .atom_types import element_of, is_kim, name_types
from .echo import write_out
from .members import has_tail
from .scorer import Scorer
from .scripts import Line

DrivenBy = int | Literal["mean", "script"]
RanksPerJob = int | Literal["auto"]
ATOM_STYLES = ("atomic", "charge")
VARIABLE_CHARGES = "is for variable charges, which quorum {} does not cover; take fixed charges"
SKIN = "neighbor 1.0 bin"
_KSPACE = "kspace_style pppm 1e-5"  # of a model with charges
_MAX_ATOMS_FOR_EWALD = 500  # atoms, up to which the plain sum is quicker at the same accuracy
# Expensive pair styles whose work belongs to single atoms, so that ghost atoms cost almost nothing
_DIVISIBLE = re.compile(r"snap|pace(/extrapolation)?|pod|mliap|hdnnp|quip")
_OF_PYTHON = "unified", "mliappy"  # kinds of mliap whose model runs in Python
_MOST_RANKS_PER_JOB = 16
_LEAST_ATOMS_PER_RANK = 12
# commands that the workflows issue: for the box, the atoms and their motion
_RESERVED = (
    *("run", "minimize", "rerun", "velocity", "displace_atoms", "create_atoms", "create_box"),
    *("read_data", "read_restart", "read_dump", "reset_timestep", "clear", "units", "boundary"),
    *("atom_style", "fix", "lattice", "region", "change_box", "quit", "unfix"),
)
# commands that expand to other commands, which only LAMMPS can resolve
_INDIRECT = ("if", "jump", "include", "python", "labelmap", "kim", "kim_interactions")


@dataclass(frozen=True)
class PotentialTable:
    """The potential: a model, or any pair style of LAMMPS."""

    model: FilePath = ""  # model, as for pair_style quorum
    script: FilePath = ""  # or a LAMMPS script with pair style and masses; no box and no fixes
    # element of each atom type of the script, in order; by default those that it names
    elements: tuple[Element, ...] = ()
    # mass of each of these elements, for isotopes; by default the script's, or the natural one
    masses_Da: tuple[float, ...] = ()
    units: Annotated[str, either(LAMMPS_UNITS)] = "metal"  # units of the script: metal or real
    # atom style of LAMMPS: atomic, or charge if the script sets charges (set type 1 charge 1.0)
    atom_style: Annotated[str, either(ATOM_STYLES)] = "atomic"
    arguments: tuple[str, ...] = ()  # options of LAMMPS's command line, ["-sf", "opt"]
    # MPI ranks for each job; "auto" gives up to 16 to an expensive local potential, such as SNAP
    ranks_per_job: RanksPerJob = "auto"
    # what gives the forces: the "mean" of the members; a member, counted from 0; or the "script",
    # whose frames the model scores. Results are those of the committee in each case
    driven_by: DrivenBy = "mean"
    device: str = "cpu"  # where the model runs: cpu, cuda, cuda:1, …

    def __post_init__(self) -> None:
        """Raise `QuorumError` if a key has an invalid value, or if keys contradict each other."""
        self._check_source()
        one_of("units", self.units, LAMMPS_UNITS)
        one_of("atom_style", self.atom_style, ATOM_STYLES)
        good = bool(self.script) or len(self.elements) == len(set(self.elements))
        expect(good, "elements", self.elements, "different ones")
        if self.ranks_per_job != "auto":
            at_least("ranks_per_job", self.ranks_per_job)
        good = all(0.1 <= mass <= 1e4 for mass in self.masses_Da)
        expect(good, "masses_Da", self.masses_Da, "0.1 to 10000 Da")

    def _check_source(self) -> None:
        """Raise `QuorumError` unless the keys model, script, driven_by and device fit together.

        The table needs either a model or a script, or both with driven_by = "script". Only a model
        can have a driving member, or a device other than the CPU.
        """
        driver = self.driven_by
        if driver == "script":
            if not (self.model and self.script):
                fact = '"script" needs a script for the steps and a model that scores their frames'
                raise QuorumError(f"driven_by: {fact}; give both keys, or leave it out")
        elif self.model and self.script:
            advice = 'give one, or add driven_by = "script"'
            raise QuorumError(f"got both of the keys model and script; {advice}")
        elif not (self.model or self.script):
            raise QuorumError("got none of the keys model and script; give one")
        elif driver != "mean":
            if not self.model:
                fact = f"got {driver}, but only a model has members that can drive"
                raise QuorumError(f"driven_by: {fact}; leave it out for a script")
            good = isinstance(driver, int) and driver >= 0
            expect(good, "driven_by", driver, "a member of a model, counted from 0")
        is_device = re.fullmatch(r"(cpu|cuda|mps|xpu)(:\d+)?", self.device)
        expect(is_device, "device", self.device, "cpu or cuda")
        if self.device != "cpu" and not self.model:
            fact = f"got {self.device}, which does not reach a script"
            advice = f"leave it out, and use the options of the pair style in {self.script}"
            raise QuorumError(f"device: {fact}; {advice}")


@dataclass(frozen=True)
class ForceField:
    """A potential as commands of LAMMPS, whose paths lead from the folder `root`."""

    table: PotentialTable  # with its elements
    root: Path
    lines: tuple[Line, ...]  # with included files written out
    text: str  # the script that follows the box; unlike `lines`, it keeps loops and branches
    files: dict[str, str]  # SHA-256 of the files that the commands name
    source: tuple[Line, ...] = ()  # the commands as the user wrote them; by default `lines`

    @property
    def name(self) -> str:
        """The name of the script or of the model."""
        return self.table.script or self.table.model

    @property
    def early(self) -> list[str]:
        """Commands that come before the box."""
        return scripts.list_early(self.source or self.lines)

    @property
    def head(self) -> list[str]:
        """All commands before a new periodic box."""
        units, atom_style = self.table.units, self.table.atom_style
        return [f"units {units}", f"atom_style {atom_style}", "boundary p p p", *self.early]

    @property
    def commands(self) -> list[str]:
        """Commands that come after the box."""
        return [line.text for line in self.lines if not scripts.is_early(line.words)]

    @property
    def is_indirect(self) -> bool:
        """True if variables, branches, labels or OpenKIM hide the commands of the script."""
        commands = ((line.words[0], line.text) for line in self.source)
        return any(x in _INDIRECT or (x.startswith("pair_") and "$" in y) for x, y in commands)

    @cached_property
    def written_out(self) -> ForceField:
        """A copy whose `lines` are what LAMMPS really runs, with variables and branches resolved.

        This may start LAMMPS, and so raise `QuorumError`.
        """
        if not (self.table.script and self.is_indirect):
            return self
        n_types = len(self.table.elements)
        with chdir(self.root):
            commands = write_out(self.name, self.head, self.text, n_types, self.table.arguments)
        lines = tuple(Line(self.name, 0, command) for command in commands)
        plain = replace(self, lines=lines)
        vars(plain)["written_out"] = plain
        return plain

    @cached_property
    def findings(self) -> dict[str, Any]:
        """A cache for the results of tests of the potential, valid until it is read again."""
        return {}

    def has(self, command: str) -> bool:
        """Return whether the potential uses a LAMMPS command, such as "timestep"."""
        return any(line.words[0] == command for line in self.lines)

    @property
    def has_model(self) -> bool:
        """True if `pair_style quorum` is a part of the potential."""
        return any(x.words[0] == "pair_style" and "quorum" in x.words for x in self.lines)

    @property
    def is_model_alone(self) -> bool:
        """True if the energy is that of pair_style quorum, and nothing else."""
        styles = [line.words[:2] for line in self.lines if line.words[0].endswith("_style")]
        return styles == [["pair_style", "quorum"]]

    @property
    def is_divisible(self) -> bool:
        """True for an expensive local potential, which gains from ranks that share a small box."""
        words = [x for line in self.lines if line.words[0] == "pair_style" for x in line.words]
        is_python = any(word in _OF_PYTHON for word in words)
        return any(map(_DIVISIBLE.fullmatch, words)) and not (is_python or self.has_model)

    def count_most_ranks(self, n_atoms: int) -> int:
        """Return the most MPI ranks that ranks_per_job = "auto" gives a box of `n_atoms`."""
        n_ranks = min(n_atoms // _LEAST_ATOMS_PER_RANK, _MOST_RANKS_PER_JOB)
        return max(n_ranks, 1) if self.is_divisible else 1

    @cached_property
    def scorer(self) -> Scorer | None:
        """The model that evaluates the frames if driven_by is "script", and otherwise None."""
        table = self.table
        if table.driven_by != "script":
            return None
        return Scorer(table.model, self.root, table.elements, table.device)

    @property
    def needs_centring(self) -> bool:
        """True if a member or a script drives in place of the committee's mean."""
        if self.table.driven_by != "mean":
            return True
        if not any("driven_by" in line.text for line in self.lines):
            return False
        styles = [line.words for line in self.written_out.lines if line.words[0] == "pair_style"]
        return any(key == "driven_by" and x != "mean" for key, x in pairwise(styles[-1]))

    def refuse_driver(self, purpose: str) -> None:
        """Raise `QuorumError` unless the committee's mean drives the dynamics.

        `purpose` names the calculation that requires this, for the message.
        """
        if self.needs_centring:
            fact = f"{self.name}: has driven_by, but {purpose} needs runs that the mean has driven"
            raise QuorumError(f"{fact}; run the model without it, in another [output] folder")

    @property
    def mass_commands(self) -> list[str]:
        """The commands that set masses, with single spaces."""
        return [" ".join(x.words) for x in self.source or self.lines if x.words[0] == "mass"]

    @property
    def has_tail(self) -> bool:
        """True if the energy has a tail correction."""
        return has_tail([line.words for line in self.lines])

    @property
    def models(self) -> dict[str, str]:
        """Names of the model files by their SHA-256."""
        return {digest: name for name, digest in self.files.items() if name.endswith(".pt")}

    def describe_files(self) -> list[str]:
        """Return a list with one sentence that names the potential's files; [] if it has none.

        These are the files that the script's `pair_…` commands read, or that the model's pattern
        matches. The file that the user has named is left out.
        """
        lines = self.written_out.lines if self.table.script else ()
        words = [x for line in lines if line.words[0].startswith("pair_") for x in line.words]
        with chdir(self.root):
            words = [
                y for x in (*words, self.table.model) if "." in x for y in several(unquoted(x))
            ]
        return scripts.describe_files(self.root.joinpath, (x for x in words if x != self.name))

    def followed_by(self, *commands: str) -> ForceField:
        """Return a copy with further commands appended, which must not name any file."""
        lines = [Line(self.name, 0, command) for command in commands]
        source = self.source and (*self.source, *lines)
        text = "".join(f"{command}\n" for command in commands)
        return replace(self, lines=(*self.lines, *lines), text=self.text + text, source=source)

    def with_timestep(self, timestep_fs: float, digits: int = 6) -> ForceField:
        """Return a copy with a time step, rounded to `digits` significant digits in LAMMPS."""
        step = timestep_fs / LAMMPS_UNITS[self.table.units].time_fs
        return self.followed_by(f"timestep {step:.{digits}g}")

    def write_data(self, path: Path, atoms: Atoms, is_skew: bool = False) -> None:
        """Write atoms as a LAMMPS data file; `is_skew` makes any box triclinic."""
        table, text = self.table, io.StringIO()
        options = {"units": table.units, "atom_style": table.atom_style, "force_skew": is_skew}
        # in parallel mode ASE would write on rank 0 of the world only
        atoms.write(
            text, "lammps-data", parallel=False, masses=True, specorder=[*table.elements], **options
        )
        write_atomically(path, text.getvalue())

    def for_box(self, commands: str, n_atoms: int) -> str:
        """Return `commands` with a model's PPPM replaced by Ewald, if quicker for `n_atoms`."""
        is_small = not self.table.script and n_atoms <= _MAX_ATOMS_FOR_EWALD
        return commands.replace(_KSPACE, _KSPACE.replace("pppm", "ewald")) if is_small else commands

    def fingerprint(self, without: Sequence[str] = ()) -> str:
        """Hash the commands, except those named in `without`, and the files that they read.

        Comments, white space and output commands are ignored. Output folders store the hash.
        """
        law = scripts.join_dynamics_commands(
            x for x in self.source or self.lines if x.words[0] not in without
        )
        facts = law, sorted(self.files.values()), self.table.units, self.table.elements
        return fingerprint((facts, self.table.model) if self.scorer else facts, 16)


def with_elements(
    file: InputFile[Any], table: PotentialTable, of_phases: Sequence[str]
) -> PotentialTable:
    """Return a copy of the [potential] table with its elements filled in and checked.

    Args:
        file: The run file, for paths and error messages.
        table: If it lists no elements, those named in its script are used, or else `of_phases`.
        of_phases: Chemical symbols of the simulated phases, which the potential must cover.

    Raises:
        QuorumError: The elements are ambiguous, or do not match the phases or the masses.
    """
    elements = table.elements or tuple(of_phases)
    if table.script and not table.elements:
        elements = _choose_elements(file, table, of_phases)
    elif len({*elements}) < len(elements) and elements != _read_elements(file, table):
        raise file.error(
            "potential", f"elements: got {' '.join(elements)}, expected different ones"
        )
    if unknown := [element for element in of_phases if element not in elements]:
        text = f"got {' '.join(elements)}, but the phases have {' '.join(unknown)}"
        raise file.error("potential", f"elements: {text}; add it, or correct their formulas")
    if table.masses_Da and not len(table.masses_Da) == len(elements) == (len(table.elements) or 1):
        text = f"masses_Da: got {len(table.masses_Da)}, expected one for each of elements"
        raise file.error("potential", f"{text}; give elements = {json.dumps(elements)} and theirs")
    return replace(table, elements=elements)


def _choose_elements(
    file: InputFile[Any], table: PotentialTable, of_phases: Sequence[str]
) -> tuple[str, ...]:
    """Return the element of each atom type, for a [potential] with a script but no `elements`.

    These are the elements that the script names, or else the single one in `of_phases`, the symbols
    of the simulated phases. The probe checks them in LAMMPS later.

    Raises:
        QuorumError: The script names no elements although the phases have several, or it lacks one
            of theirs. The message cites the run file `file`.
    """
    named = _read_elements(file, table)
    if not named and len(of_phases) > 1:
        advice = f"give {' and '.join(of_phases)} in the script's order"
        raise file.error("potential", f"elements: this key is missing; {advice}")
    if named and not {*of_phases} <= {*named}:
        fact = f"is for {' '.join(named)}, but the phases are of {' '.join(of_phases)}"
        advice = f"correct one, or add elements = {json.dumps(of_phases)} if that is meant"
        raise file.error("potential", f"script: {table.script}: {fact}; {advice}")
    return named or tuple(of_phases)


def _read_elements(file: InputFile[Any], table: PotentialTable) -> tuple[str, ...]:
    """Read from the script of `table` which element each atom type stands for.

    The tuple is empty if the script names no elements, or if two types of one element may differ:
    by their names, by several `pair_coeff` commands, or by charges. The run file `file` resolves
    the script's path.
    """
    values: dict[str, str] = {}
    commands = []
    for line in scripts.read_script(file.place, table.script, f"{file.path}: [potential]: script"):
        words = words_of(scripts.substitute(line.text, values)) or line.words
        if words[0] == "variable" and words[3:]:
            values[words[1]] = words[3]
        commands.append(words)
    names = name_types(commands)
    elements = tuple(map(element_of, names))
    n_styles = sum(words[0] == "pair_coeff" for words in commands)
    are_twins = len({*names}) == len({*elements}) and n_styles < 2 and table.atom_style == "atomic"
    return elements if are_twins or len({*elements}) == len(elements) else ()


def line_error(file: InputFile[Any], line: Line, text: str) -> QuorumError:
    """Build an error about a `line` of the potential's script, with the message `text`.

    The error cites the table [potential] of the run file `file`. The caller raises it.
    """
    place = f"{line.file}, line {line.number}" if line.number else line.file
    return file.error("potential", f"script: {place}: {text}")


def read_force_field(
    file: InputFile[Any], table: PotentialTable, command: str, timestep_fs: float | None = None
) -> ForceField:
    """Read and check the potential of a run file; raise `QuorumError` if it is unusable.

    Args:
        table: The [potential] table, with its elements filled in.
        command: The subcommand of `quorum` that reads the file, for messages.
        timestep_fs: The time step, unless the script has one; 0 if the script must have one, and
            None if the subcommand sets it.
    """
    scripts.check_folder(file)
    if table.script:
        potential = _read_force_field(file, table, command)
    else:
        try:
            potential = of_model(file.root, table)
        except QuorumError as error:
            raise file.error("potential", f"model: {error}") from error
    # these commands lead to others that cannot be read here
    is_hidden = any(map(potential.has, ("jump", "python"))) or any(
        line.words[0] == "include" and "$" in line.text for line in potential.lines
    )
    has_kim = any(is_kim(line.words, "interactions") for line in potential.lines)
    if not (potential.has("pair_style") or has_kim or is_hidden):
        for line in (x for x in potential.lines if x.words[0] == "include"):
            advice = "put it beside the script, or correct it"
            raise line_error(file, line, f"{line.words[-1]}: no such file; {advice}")
        raise file.error("potential", f"script: {table.script}: has no `pair_style`; add it")
    if timestep_fs is None or potential.has("timestep") or (is_hidden and not timestep_fs):
        return potential
    if not timestep_fs:
        advice = "add it, or give timestep_fs in this table"
        raise file.error("potential", f"script: {table.script}: has no `timestep`; {advice}")
    return potential.with_timestep(timestep_fs)


def force_field_of_model(
    model: Path,
    root: Path,
    elements: Sequence[str],
    timestep_fs: float,
    masses_Da: tuple[float, ...] = (),
) -> ForceField:
    """Build the force field of a model file, with masses and a time step.

    Args:
        root: Folder in which LAMMPS runs.
        elements: Chemical symbol of each atom type.
        masses_Da: Mass of each atom type; by default the natural masses.
    """
    masses_Da = masses_Da or tuple(float(f"{mass_Da(element):.6g}") for element in elements)
    style = "charge" if needs_kspace(model) else "atomic"
    table = PotentialTable(str(model.absolute()), "", (*elements,), masses_Da, atom_style=style)
    return of_model(root, table).with_timestep(timestep_fs)


def _read_force_field(file: InputFile[Any], table: PotentialTable, command: str) -> ForceField:
    """Read and check the LAMMPS script of a [potential] table; arguments as in `read_force_field`.

    Raises:
        QuorumError: A line of the script names a missing potential file, does what the workflow
            does itself (box, atoms, fixes, runs), cannot be moved before the box, or sets charges
            that the atom style lacks.
    """
    name, where = table.script, f"{file.path}: [potential]: script"
    lines = scripts.read_script(file.place, name, where)
    text = scripts.read_for_lammps(file.place, name, where, edit=scripts.without_output)
    early, rest = scripts.before_box(text)
    # the script may repeat what the table says; LAMMPS takes these commands only before the box
    repeated = [["units", table.units], ["atom_style", table.atom_style], ["boundary", *"ppp"]]
    own = [*map(words_of, rest.splitlines())]
    rest = scripts.without_commands(rest, repeated)
    lines = [x for x in lines if not (x.words in repeated and x.file == name and x.words in own)]
    for line in lines:
        word = line.words[0]
        problem = scripts.name_problem(line, file.place)
        if word == "fix" and "".join(line.words[3:4]).startswith(("qeq/", "acks2/", "qtpie/")):
            problem = f"`fix {line.words[3]}` {VARIABLE_CHARGES.format(command)}"
        elif word in _RESERVED:
            problem = f"`{word}` is done by quorum {command}; leave it out"
            if word in ("units", "atom_style"):
                problem += f', and write {word} = "{line.words[-1]}" in this table'
        elif scripts.is_early(line.words) and " ".join(line.words) not in early:
            problem = f"`{word}` must come before the box; write it on a line of its own in {name}"
        elif word == "set" and "charge" in line.words and table.atom_style != "charge":
            problem = 'sets charges; add atom_style = "charge" to this table'
        if problem:
            raise line_error(file, line, problem)

    def is_written_out(line: Line) -> bool:
        """Return whether a line is an `include` whose commands are already among the lines."""
        return line.words[0] == "include" and file.place(unquoted(line.words[-1])).is_file()

    return _assemble_force_field(
        table, file.root, [x for x in lines if not is_written_out(x)], rest
    )


def of_model(root: Path, table: PotentialTable) -> ForceField:
    """Build the force field of the model in `table`, for a LAMMPS that runs in `root`."""
    path = root / table.model
    word = f'"{table.model}"'  # several files, or a pattern
    if path.is_file():
        refuse_foreign(path)
        word = scripts.path_word(path, root)
    elif not set(" *?[") & set(table.model):
        find_model(table.model)
    if table.driven_by != "mean":
        word += f" driven_by {table.driven_by}"
    commands = [f"pair_style quorum {word}", f"pair_coeff * * {' '.join(table.elements)}"]
    if needs_kspace(path):
        if table.atom_style != "charge":
            raise QuorumError('has charges; add atom_style = "charge" to this table')
        commands.append(_KSPACE)
    lines = [Line(table.model, number, text) for number, text in enumerate(commands, 1)]
    if table.device != "cpu":  # not in `source`, so that a run may continue on another device
        commands[0] += f" device {table.device}"
    potential = _assemble_force_field(table, root, lines, "\n".join([*commands, SKIN, ""]))
    return replace(potential, lines=(replace(lines[0], text=commands[0]), *potential.lines[1:]))


def _assemble_force_field(
    table: PotentialTable, root: Path, lines: list[Line], text: str
) -> ForceField:
    """Build a force field from commands, adding the hashes of their files and the masses.

    Args:
        root: Folder in which LAMMPS runs.
        lines: All commands of the potential, with included files written out.
        text: The script that follows the box.
    """
    used = tuple(line for line in lines if not scripts.OUTPUT.fullmatch(line.words[0]))
    files = scripts.named_files(root.joinpath, lines)
    potential = ForceField(table, root, used, text, files, (*lines,))
    return potential.followed_by(*(f"mass {k} {x!r}" for k, x in enumerate(table.masses_Da, 1)))


# --------------------------------------------------------------------------------------------------
# Isotope masses in the structure files of a run file become the masses of its [potential].

_ROUNDED = 0.02  # relative tolerance between the masses in a script and a file
_GIVE = "give masses_Da, with one mass for each of elements"


def with_isotopes(
    file: InputFile[Any], table: PotentialTable, names: list[str], structures: Iterable[Atoms]
) -> PotentialTable:
    """Fill in the elements as `with_elements` does, and take isotope masses from `structures`.

    Masses in the table take precedence. D or T among its elements stands for hydrogen of that mass.
    `names` are the chemical symbols of the simulated phases.

    Raises:
        QuorumError: An element has several masses, although LAMMPS gets one atom type for it.
    """
    found: dict[str, set[float]] = {}
    if "H" not in table.elements and len(heavy := {*table.elements} & {*ISOTOPES_DA}) == 1:
        found["H"] = {ISOTOPES_DA[name] for name in heavy}
        table = replace(table, elements=tuple("H" if x in heavy else x for x in table.elements))
    table = with_elements(file, table, names)
    for atoms in structures:
        for name, mass in zip(atoms.symbols, atoms.arrays.get("masses", ()), strict=False):
            found.setdefault(name, set()).add(float(mass))
    own = {x: y for x, y in found.items() if not all(has_natural_mass(m, mass_Da(x)) for m in y)}
    if table.masses_Da or not own:
        return table
    masses_Da = []
    of_script = _read_script_masses_Da(file, table)
    for kind, name in enumerate(table.elements, 1):
        low, *_, high = sorted([*own.get(name, [of_script.get(kind, mass_Da(name))])] * 2)
        if not has_natural_mass(low, high):
            fact = f"{name} has {low:g} and {high:g} Da in the structures, expected one mass"
            raise file.error("potential", f"{fact}; {_GIVE}")
        if not math.isclose(of_script.get(kind, low), low, rel_tol=_ROUNDED):
            fact = (
                f"{name} has {low:g} Da in a structure, but {of_script[kind]:g} in {table.script}"
            )
            raise file.error("potential", f"{fact}; {_GIVE}")
        masses_Da.append(of_script.get(kind, low))
    is_stated = masses_Da == [of_script.get(kind) for kind in range(1, len(masses_Da) + 1)]
    return table if is_stated else replace(table, masses_Da=tuple(masses_Da))


def _read_script_masses_Da(file: InputFile[Any], table: PotentialTable) -> dict[int, float]:
    """Read the masses that the script of `table` sets, by atom type; {} without a script.

    The run file `file` resolves the script's path. Masses that a pair style sets are left out.
    """
    if not table.script:
        return {}
    lines = scripts.read_script(file.place, table.script, f"{file.path}: [potential]: script")
    commands = [("create_box", str(len(table.elements))), *(line.words for line in lines)]
    return masses_of_types(commands, file.root)
