"""A periodic box of atoms in an in-process LAMMPS instance, and its static volume relaxation."""

from __future__ import annotations

import tempfile
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple, Self

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..base.elements import mass_Da
from ..base.reasons import Problem, problem_in
from ..base.run_file import InputFile, TableError
from ..errors import QuorumError
from ..units import EV_A3_GPA, LAMMPS_UNITS
from . import scripts
from .collapse import CollapseError, CollapseGuard
from .echo import read_echo
from .potential import SKIN, ForceField
from .replica import LammpsError, Replica

# --------------------------------------------------------------------------------------------------
# Empty boxes of LAMMPS that keep their potential for the next job.
#
# Reading the tables of a potential can take as long as a short job. An instance is kept only if it
# can be brought back to the state of a new one, so that no result depends on the jobs before it.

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
    """A cache of one rank's empty LAMMPS instances; a `with` statement closes them."""

    def __init__(self) -> None:
        self._kept: dict[Hashable, Spare] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close all cached instances."""
        self.close()

    def close(self) -> None:
        """Close all instances."""
        while self._kept:
            self._kept.popitem()[1].instance.close()

    def take(self, key: Hashable) -> Spare | None:
        """Remove and return the instance stored under `key`, or None if there is none."""
        return self._kept.pop(key, None)

    def keep(self, key: Hashable, spare: Spare) -> None:
        """Store an emptied instance under `key`, and close the oldest if there are too many."""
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
    """Return whether a LAMMPS command leaves no lasting trace, so its instance can be reused."""
    return command.partition(" ")[0] in _TRANSIENT


def empty_instance(instance: Any) -> None:
    """Remove the atoms, fixes, computes and variables of a `lammps.lammps`, and end its log.

    The box and the potential remain for the next job.
    """
    commands = ["log none", "thermo_style one"]
    commands += [f"unfix {name}" for name in instance.available_ids("fix")]
    instance.commands_list(commands)  # a fix removes its own computes
    computes = instance.available_ids("compute")
    commands = [f"uncompute {name}" for name in computes if not name.startswith("thermo_")]
    variables = filter(None, instance.available_ids("variable"))  # a deleted one may leave a gap
    commands += [f"variable {name} delete" for name in variables]
    instance.commands_list([*commands, "delete_atoms group all", "reset_timestep 0"])


# --------------------------------------------------------------------------------------------------
# The box, and the search for its volume of lowest enthalpy.

_SCAN_FACTOR = 1.02  # factor on lengths in one step of the search
_MOST_SCANS = 60
_LEAP_FACTOR = _SCAN_FACTOR**5
_MIN_VOLUME_RATIO = 0.4  # least credible volume, relative to the guess or to an outer minimum


class Frame(NamedTuple):
    """A configuration, with the atoms in the order of their IDs."""

    cell_A: Array  # (3, 3) rows, a lower triangle
    scaled: Array  # (N, 3) positions in that cell
    types: Integers  # (N,) from 1

    @classmethod
    def last_of(cls, block: Mapping[str, Any]) -> Frame:
        """Return the last frame of a block of dynamics, from the block's stored arrays."""
        return cls(block["cell_A"], block["scaled"], block["types"])


class FilledBox(Replica):
    """A LAMMPS instance with one frame and a potential; use it in a `with` statement.

    Args:
        comm: The mpi4py communicator of the instance.
        label: Name of the box in error messages.
        log: Path of the log file, which is emptied first.
        commands: The commands that define the potential; by default `potential.commands`.
    """

    may_shear = False  # a box with right angles is triclinic all the same
    spares: Spares | None = None  # may lend the instance, and get it back
    is_reusable = False

    def __init__(
        self,
        comm: Any,
        potential: ForceField,
        label: str,
        log: Any,
        frame: Frame,
        commands: Sequence[str] = (),
    ) -> None:
        super().__init__(comm, label, log, {}, potential.table.arguments)
        self.potential, self.n_atoms = potential, len(frame.types)
        self.units = LAMMPS_UNITS[potential.table.units]
        self.frame = frame
        self.scorer = potential.scorer
        self.commands = [potential.for_box(x, self.n_atoms) for x in commands or potential.commands]

    @property
    def needs_stress(self) -> bool:
        """Always True: a box is assumed to rely on the stress of its potential."""
        return True

    def __enter__(self) -> Self:
        """Empty the log, load the frame and the potential, and call `prepare`.

        An instance from `spares` is reused if this box has one rank and one native pair style, and
        one with the same settings is there. Otherwise a new instance is opened.
        """
        if self.comm.rank == 0:
            self.log.parent.mkdir(parents=True, exist_ok=True)
            self.log.unlink(missing_ok=True)
        may_reuse = self.comm.size == 1 and is_one_pair_style(self.commands)
        spare = self.spares.take(self._identify()) if self.spares and may_reuse else None
        try:
            if spare:
                self._refill(spare)
            else:
                self.open()
                self.fill()
            self.is_reusable = may_reuse
            self.prepare()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, failure: object = None, *_: object) -> None:
        """Close the instance, or empty it and hand it to `spares` if it can be reused.

        It is never reused after an error; `failure` is the type of the exception that ended the
        `with` block, or None.
        """
        if self.spares and self.is_reusable and self.lmp and not (failure or self.failed):
            self.get(lambda: empty_instance(self.lmp))
            self.spares.keep(self._identify(), Spare(self.lmp, self.pair_commands))
            self.lmp = None
        self.close()

    def _identify(self) -> Hashable:
        """Return the cache key: all settings of this box that an emptied instance retains."""
        table = self.potential.table
        commands = *self.potential.head, *self.commands
        return id(self.comm), commands, table.elements, table.arguments, self._is_triclinic

    @property
    def _is_triclinic(self) -> bool:
        """True if LAMMPS needs a triclinic box: the cell is tilted, or may shear later."""
        return bool(self.may_shear or np.tril(self.frame.cell_A, -1).any())

    def execute(self, command: str) -> None:
        """Run one LAMMPS command, and note if it prevents the reuse of the instance."""
        self.is_reusable = self.is_reusable and is_transient(command)
        super().execute(command)

    def prepare(self) -> None:
        """Add the commands of a subclass, once the atoms and the potential are defined."""

    def _refill(self, spare: Spare) -> None:
        """Take over an emptied instance that has the potential, and load this box's frame."""
        self.lmp = spare.instance
        self.pair_commands = spare.pair_commands
        self.do(f"log {scripts.path_word(self.log)} append", "echo log")
        FilledBox.set_cell(self, self.frame.cell_A)
        self._create_atoms()
        self.do(*(command for command in self.commands if command.startswith("mass")))
        self.check(self.potential.name)

    def _create_atoms(self) -> None:
        """Create the atoms of the frame, with the masses of their elements."""
        frame = self.frame
        positions = ((frame.scaled + 1e-9) % 1.0 @ frame.cell_A).ravel().tolist()
        ids = list(range(1, self.n_atoms + 1))
        self.get(lambda: self.lmp.create_atoms(self.n_atoms, ids, frame.types.tolist(), positions))
        elements = self.potential.table.elements
        self.do(*(f"mass {k} {mass_Da(name)!r}" for k, name in enumerate(elements, 1)))

    def fill(self) -> None:
        """Create the box and the atoms in a newly opened instance, and load the potential."""
        table, frame = self.potential.table, self.frame
        (x, _, _), (xy, y, _), (xz, yz, z) = frame.cell_A.tolist()
        region = f"block 0 {x!r} 0 {y!r} 0 {z!r}"
        if self._is_triclinic:
            region = f"prism 0 {x!r} 0 {y!r} 0 {z!r} {xy!r} {xz!r} {yz!r}"
        self.do(*self.potential.head, f"region quorum_box {region} units box")
        for key in ("units", "atom_style"):  # a model of OpenKIM may set them
            value = self.lmp.extract_global(key).removesuffix("/kk")
            if value != getattr(table, key):
                fact = f"{key}: got {getattr(table, key)}, but {self.potential.name} sets {value}"
                raise QuorumError(f'{fact}; write {key} = "{value}" in this table')
        self.do(f"create_box {len(table.elements)} quorum_box")
        self._create_atoms()
        self.do(SKIN, "neigh_modify one 10000")  # the search for a volume compresses
        for command in self.commands:
            try:
                self.execute(command)
            except LammpsError as error:  # LAMMPS may not say which file it was reading
                problem = problem_in(error)
                line = scripts.Line(self.potential.name, 0, command)
                files = scripts.describe_potential_files(self.potential.root.joinpath, [line])
                advice = [f"{x}, so check that file and `{command:.80}`" for x in files]
                fact = "; ".join([problem.fact, *(advice if self.potential.table.script else ())])
                raise LammpsError(Problem(fact, problem.advice)) from error
        self.do("neigh_modify every 1 delay 0 check yes")
        self.check(self.potential.name)
        self.pair_commands = read_echo(self)
        self.keep_lists_whole()

    def do(self, *commands: str) -> None:
        """Run LAMMPS commands in order."""
        for command in commands:
            self.execute(command)

    def set_up(self) -> float:
        """Run a set-up (`run 0`), and return the potential energy in eV."""
        self.do("run 0 post no")
        return self.energy_eV()

    def scale(self, factor: float) -> None:
        """Multiply all lengths of the box, and the positions, by `factor`."""
        self.set_cell(factor * self.cell_A)

    def set_cell(self, cell_A: Array) -> None:
        """Set the cell (3, 3; vectors as rows, lower triangular) at fixed scaled positions."""
        (x, _, _), (xy, y, _), (xz, yz, z) = cell_A.tolist()
        words = f"x final 0 {x!r} y final 0 {y!r} z final 0 {z!r}"
        if self.lmp.extract_setting("triclinic"):
            words += f" xy final {xy!r} xz final {xz!r} yz final {yz!r}"
        self.do(f"change_box all {words} remap units box")

    @property
    def cell_A(self) -> Array:
        """The current cell (3, 3), lower triangular, with the vectors as rows."""
        x, y, z, xy, xz, yz = *self.lengths, *self.box()[6:]
        return np.array([[x, 0, 0], [xy, y, 0], [xz, yz, z]])

    def make_guard(self, pressure_GPa: float) -> CollapseGuard:
        """Return a `CollapseGuard` for this box, which takes its present volume as the start."""
        symbols = [self.potential.table.elements[k - 1] for k in self.frame.types]
        return CollapseGuard(symbols, self.volume_A3, pressure_GPa)

    def relax_volume(self, pressure_GPa: float, is_guess: bool) -> bool:
        """Scale the box downhill to the nearest minimum of U + PV; False if there is none.

        Args:
            is_guess: The lengths are only a guess from atomic radii, so smaller boxes are tried
                too.
        """
        first_A = self.cell_A
        is_found = self._find_minimum(pressure_GPa, is_guess)
        found_A = self.cell_A
        if (
            is_guess
            and is_found
            and np.linalg.det(found_A) < _MIN_VOLUME_RATIO * np.linalg.det(first_A)
        ):
            # the large first step may have passed the true minimum, into a hole of finite depth
            self.set_cell(first_A)
            is_nearer = self._find_minimum(pressure_GPa, False)
            if not (is_nearer and np.linalg.det(found_A) < _MIN_VOLUME_RATIO * self.volume_A3):
                self.set_cell(found_A)
                self.set_up()
        return is_found

    def _find_minimum(self, pressure_GPa: float, is_guess: bool) -> bool:
        """Scale the box to a minimum of U + PV, and return whether one was found.

        If `is_guess` is set, the search starts from the best of the present box and two smaller
        ones. If the box collapses, the search is repeated once from a larger box.
        """
        first_A = self.cell_A
        guard = self.make_guard(pressure_GPa)
        # the radii of some metals are so large that a model's energy falls outwards from there
        if is_guess:
            factors = (1.0, 1 / _LEAP_FACTOR, 1 / _LEAP_FACTOR)
            tried_eV = [self._scale_to_enthalpy_eV(x, pressure_GPa) for x in factors]
            self.scale(_LEAP_FACTOR ** (2 - int(np.argmin(tried_eV))))
        with suppress(CollapseError):
            return self._descend(pressure_GPa, guard)
        self.set_cell(
            _LEAP_FACTOR**2 * first_A
        )  # the start may have been beyond the rim of the hole
        with suppress(CollapseError):
            return self._descend(pressure_GPa, guard)
        return False

    def _scale_to_enthalpy_eV(self, factor: float, pressure_GPa: float) -> float:
        """Multiply all lengths of the box by `factor`, and return U + PV of the whole box then."""
        self.scale(factor)
        return float(self.set_up() + pressure_GPa / EV_A3_GPA * np.linalg.det(self.cell_A))

    def _descend(self, pressure_GPa: float, guard: CollapseGuard) -> bool:
        """Scale the box in steps of 2 % towards lower U + PV; return whether it reached a minimum.

        The box stays at the lowest point found. The search gives up after `_MOST_SCANS` steps, and
        `guard` raises `CollapseError` if the box collapses or explodes on the way.
        """
        here_eV = self._scale_to_enthalpy_eV(1.0, pressure_GPa)
        step = 1 / _SCAN_FACTOR
        for number in range(_MOST_SCANS):
            if (there_eV := self._scale_to_enthalpy_eV(step, pressure_GPa)) < here_eV:
                guard.check_volume(self.volume_A3)
                here_eV = there_eV
                continue
            self.scale(1 / step)
            if number and there_eV > here_eV:
                return True
            step = _SCAN_FACTOR
        return False


def include_script(potential: ForceField, log: Path) -> list[str]:
    """Write the script of a potential beside a log, and return the commands that run it."""
    script = log.with_name("in.potential")
    script.write_text(potential.text, encoding="utf-8")
    return [f"include {scripts.path_word(script)}"]


def describe_missing_minimum(atoms: Atoms, pressure_GPa: float) -> str:
    """Return the error message for a structure without an enthalpy minimum at this pressure."""
    return (
        f"has no volume of lowest enthalpy at {pressure_GPa:g} GPa near "
        f"{atoms.get_volume() / len(atoms):.3g} Å³ per atom, as it collapses or flies apart; "
        "check the potential and its units, or give a crystal its lattice_A, or a higher pressure"
    )


@contextmanager
def trial_log(file: InputFile[Any]) -> Iterator[Path]:
    """Yield the path of a temporary LAMMPS log, for a `with` block that tests a potential.

    A `QuorumError` in the block is raised again as an error in the table [potential] of the run
    file `file`, unless it is a `TableError` already.
    """
    with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
        try:
            yield Path(folder) / "log.lammps"
        except TableError:
            raise
        except LammpsError as error:  # without the advice to read that log
            raise file.error("potential", problem_in(error).fact) from error
        except QuorumError as error:
            raise file.error("potential", str(error)) from error
