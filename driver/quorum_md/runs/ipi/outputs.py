"""Read the outputs of i-PI: properties, the extras of a committee, and the history of exchanges."""

import math
import os
import re
from array import array
from collections.abc import Sequence
from itertools import islice

import numpy as np

from ...base import tables
from ...base.arrays import Array, Integers
from ...base.files import read_digests
from ...base.join import Rows, join_rows
from ...base.tables import Column, NumberRows, PathLike, Table
from ...errors import QuorumError
from ...units import ATOMIC_UNIT, ipi_unit
from .files import IpiSystem

# "# column   4     --> potential{electronvolt} : help", "# cols.    8-13  --> cell_h{angstrom} : …"
_COLUMN = re.compile(
    r"#\s*(?:column|cols\.)\s+(\d+)(?:\s*-\s*(\d+))?\s*-->\s*(.*?)\s*(?:\s:\s.*)?$"
)
_UNIT = re.compile(r"\{\s*([^}]*?)\s*\}")
# " #EXTRAS(committee_pot)# Step:         5"; older versions of i-PI add " Bead: 0"
_EXTRAS = re.compile(r"\s*#EXTRAS(?:\(([^)]*)\))?#\s*Step:\s*(\d{1,18})\b")

_LONGEST_HEADER = 100  # lines that are searched for the first match of `_EXTRAS`

# i-PI's properties by the dimension of their units
ENERGIES = tuple(
    "potential bead_potentials potential_opsc potential_tdsc pot_component pot_component_raw "
    "conserved interaction_energy ensemble_bias spring kinetic_md kinetic_cv kinetic_td "
    "kinetic_prsc kinetic_tdsc kinetic_opsc kinetic_tens kinetic_ij virial_fq ti_pot".split()
)
PRESSURES = tuple(
    "ensemble_pressure vir_component vir_component_raw stress_md pressure_md kstress_md virial_md "
    "stress_cv pressure_tdsc vir_tdsc kstress_tdsc pressure_cv kstress_cv virial_cv".split()
)
# units that are kept for each dimension; others are converted to the first
_KINDS: dict[str, tuple[Sequence[str], Sequence[str]]] = {
    "time": (("time",), ("picosecond", "femtosecond", ATOMIC_UNIT)),
    "temperature": (("temperature", "ensemble_temperature"), ("kelvin",)),
    "volume": (("volume",), ("angstrom3", ATOMIC_UNIT)),
    "length": (("cell_h", "r_gyration", "atom_x", "atom_x_path"), ("angstrom", ATOMIC_UNIT)),
    "energy": (ENERGIES, f"electronvolt {ATOMIC_UNIT} millielectronvolt kelvin kiloj/mol".split()),
    "pressure": (
        PRESSURES,
        f"megapascal gigapascal {ATOMIC_UNIT} bar atmosphere pascal ev/ang3".split(),
    ),
}


def read_properties(path: PathLike, may_be_plain: bool = False) -> Table:
    """Read an i-PI properties file; raises `QuorumError` for another or a damaged file.

    With `may_be_plain`, a table without i-PI's header is read by `tables.name_columns`.
    """
    comments, table = tables.read_rows(path, "i-PI")
    if may_be_plain and not any(map(_COLUMN.match, comments)):
        return tables.name_columns(path, comments, table)
    places: dict[int, tuple[str, str, int]] = {}  # name, unit, last column; by the first column
    models: dict[str, str] = {}
    for text in comments:
        digests = read_digests(text.removeprefix("# "))
        if match := _COLUMN.match(text):
            unit = _UNIT.search(match[3])
            name = _UNIT.sub("", match[3]).strip()
            written = unit[1] if unit else ""
            place = name, written, int(match[2] or match[1])
            if places.setdefault(int(match[1]), place) != place:
                raise QuorumError(f"{path}: has other columns after a restart; cut it there")
        elif digests and models and digests.keys() != models.keys():
            raise QuorumError(f"{path}: another model drove after a restart; cut it there")
        models = digests or models
    width = max((last for *_, last in places.values()), default=0)
    if width != table.shape[1]:
        raise QuorumError(
            f"{path}: has no header '# column 1 --> step' of i-PI, or one for {width} numbers in a "
            f"row, but rows of {table.shape[1]}; restart a run with the same <properties>"
        )
    clock = [k - 1 for x in ("step", "time") for k, (name, *_) in places.items() if name == x]
    if clock:
        table = tables.taken(table, tables.current_branch(table[:, clock[0]], path))
    columns, aliases = [], {}
    for first, (name, written, last) in places.items():
        plain, factor = _kept_unit(name, written)
        values = table[:, first - 1] if first == last else table[:, first - 1 : last]
        columns.append(Column(name, plain, values if factor == 1 else values * factor))
        aliases[f"{name}{{{written}}}"] = f"{name}{{{plain}}}"
    how_to_add = "add {} to <properties> in the i-PI input"
    return Table((str(path),), columns, how_to_add, aliases, models)


def _kept_unit(name: str, unit: str) -> tuple[str, float]:
    """Return the unit in which to keep the column `name`, and the factor that converts it to that.

    `unit` is the one in the header, where "" means atomic units. Common units, and those of unknown
    columns, are kept with the factor 1.
    """
    for kind, (names, kept) in _KINDS.items():
        if name.split("(")[0] in names and (unit or ATOMIC_UNIT) not in kept:
            size, first = ipi_unit(kind, unit), ipi_unit(kind, kept[0])
            if size and first:
                return kept[0], size / first
    return unit or ATOMIC_UNIT, 1.0


def read_committee(
    paths: PathLike | Sequence[PathLike], *, unit: str = "hartree"
) -> tuple[Integers, Array]:
    """Read the member energies from extras files, averaged over the beads.

    ``<trajectory extra_type='committee_pot'>extras</trajectory>`` writes these files, in Hartree.

    Args:
        paths: one file for each bead.
        unit: energy unit of the files.

    Returns:
        The steps, shape (n_frames,), and the energies in eV, shape (n_frames, n_members).

    Raises:
        QuorumError: an unknown unit, or files that are not such extras of one run.
    """
    steps, energies_eV = read_orientations(paths, unit)
    steps = np.arange(len(energies_eV)) if steps is None else steps
    if energies_eV.shape[1] > 2:  # two are a structure and its inversion
        raise QuorumError(
            f"{paths}: has {energies_eV.shape[1]} orientations of <ffrotations> in a step, whose "
            "weights it does not say; read it with its properties, by `load_run`"
        )
    return steps, energies_eV[:, 0] if energies_eV.shape[1] == 1 else energies_eV.mean(axis=1)


def read_orientations(
    paths: PathLike | Sequence[PathLike], unit: str
) -> tuple[Integers | None, Array]:
    """Read member energies like `read_committee`, but keep the orientations of <ffrotations>.

    A single file may also be a plain table with a column for each member.

    Returns:
        The steps, shape (n_frames,), or None for a plain table without steps; and the energies in
            eV, shape (n_frames, n_orientations, n_members).
    """
    factor = tables.energy_unit_eV(unit)
    if factor is None:
        raise QuorumError(f"committee unit: got {unit!r}, expected an energy unit (hartree, …)")
    files: list[PathLike] = [paths] if isinstance(paths, (str, os.PathLike)) else list(paths)
    lines = (line for line in tables.text_lines(files[0], "i-PI") if line.strip())
    if len(files) == 1 and not any(map(_EXTRAS.match, islice(lines, _LONGEST_HEADER))):
        return _read_plain_members(files[0], factor)
    steps, total = _read_extras(files[0])
    for path in files[1:]:
        bead_steps, bead = _read_extras(path)
        if bead.shape[1:] != total.shape[1:]:
            n, expected = (math.prod(x.shape[1:]) for x in (bead, total))
            raise QuorumError(f"{path}: has {n} members, not {expected}; give the beads of one run")
        here, there = join_rows(Rows.at(str(files[0]), steps), Rows.at(str(path), bead_steps))
        steps, total = steps[here], tables.taken(total, here)
        total += tables.taken(bead, there)
    total *= factor / len(files)
    return steps, total


def _read_plain_members(path: PathLike, unit_eV: float) -> tuple[Integers | None, Array]:
    """Read member energies from a plain table, whose numbers `unit_eV` converts to eV.

    Return the steps, or None without a column step, and the energies, shape (n_frames, 1,
    n_members). Raise `QuorumError` for fewer than two members, or for a properties file.
    """
    comments, values = tables.read_rows(path, "i-PI")
    table = tables.name_columns(path, comments, values)
    members = [x.values for x in table.columns if x.name not in ("step", "time")]
    if len(members) < 2 or any(map(_COLUMN.match, comments)):
        raise QuorumError(
            f"{path}: expected lines '#EXTRAS(committee_pot)# Step: 10' of i-PI, or a table with a "
            "column for each member; give the file of the member energies"
        )
    step = table.get("step")
    steps = tables.whole_numbers(path, "step", step.values) if step else None
    return steps, unit_eV * np.column_stack(members)[:, None]


def _read_extras(path: PathLike) -> tuple[Integers, Array]:
    """Read the steps and member energies of one bead from its committee_pot extras file.

    The energies have the unit of the file and the shape (n_frames, n_orientations, n_members), with
    one orientation unless <ffrotations> is used. An incomplete last step is dropped. Other extras,
    or missing rows elsewhere, raise `QuorumError`.
    """
    steps, n_rows = array("q"), 0
    n_each = 1  # the first step sets it
    rows = NumberRows(path, "members as in its first row")
    for first, text in tables.text_blocks(path, "i-PI"):
        energies: dict[int, str] = {}  # by the numbers of their lines
        for line_number, line in enumerate(text[:-1].split("\n"), first):
            match = _EXTRAS.match(line) if "#" in line else None
            if match and match[1] not in (None, "committee_pot"):
                raise QuorumError(
                    f"{path}, line {line_number}: holds the extras {match[1]!r}, expected "
                    "'committee_pot' (<trajectory extra_type='committee_pot'>extras</trajectory>)"
                )
            if match:
                steps.append(int(match[2]))
            elif line.strip() and "#" not in line:
                energies[line_number] = line
                n_rows += 1
                n_each = n_rows if len(steps) == 1 else n_each
            # only the last step may lack rows: the run was cut short while writing them
            if not n_each * (len(steps) - 1) <= n_rows <= n_each * len(steps):
                rows_of_step = "a row" if n_each == 1 else f"{n_each} rows"
                raise QuorumError(
                    f"{path}, line {line_number}: expected lines '#EXTRAS(committee_pot)# Step: "
                    f"10' of i-PI, and {rows_of_step} of energies after each"
                )
        rows.add_many(energies)
    complete = np.array(steps[: n_rows // n_each], dtype=np.int64)
    keep = tables.current_branch(complete, path)
    values = rows.finish()
    by_step = values[: n_each * len(complete)].reshape(len(complete), n_each, values.shape[1])
    return complete[keep], tables.taken(by_step, keep)


def read_states(path: PathLike) -> tuple[list[str], Integers, Integers] | None:
    """Read the history of a replica exchange by i-PI or `quorum i-pi`.

    Returns:
        None for a missing or empty file. Otherwise the names of the states (if the header has
            them); the steps of the exchanges, shape (n_exchanges,); and the state of each replica
            (i-PI) or the replica in each state (`quorum i-pi`) after every exchange, shape
            (n_exchanges, n_states).
    """
    if not os.path.isfile(path) or not os.path.getsize(path):
        return None
    comments, numbers = tables.read_rows(path, "i-PI")
    names = [text.split()[2:] for text in comments if text.startswith("# step ")]
    table = tables.whole_numbers(path, "step", numbers)
    table = table[tables.current_branch(table[:, 0])]
    return names[0] if names else [], table[:, 0], table[:, 1:]


def replicas_at(
    history: tuple[list[str], Integers, Integers] | None,
    system: IpiSystem,
    index: int,
    steps: Integers,
) -> Integers | None:
    """Look up which replica occupied a system of `quorum i-pi` at each of the `steps`.

    Args:
        history: the result of `read_states`.
        index: position of the system in the input, from 0, which names it if it has no prefix.

    Returns:
        The replica numbers, shape (n_steps,); None if the history lacks this system.
    """
    name = system.prefix or f"state{index}"
    if not history or name not in history[0]:
        return None
    names, exchange_steps, replicas = history
    latest = np.maximum(np.searchsorted(exchange_steps, steps, "right") - 1, 0)
    return replicas[latest, names.index(name)]
