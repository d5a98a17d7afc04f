"""Parsers for the headers of frames in xyz files and LAMMPS dumps."""

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any

import numpy as np

from ..base.arrays import Array
from ..base.remedies import Remedy
from ..base.tables import number
from ..errors import QuorumError
from ..units import BOHR_A, IPI_UNITS, LAMMPS_UNITS, ipi_unit

Triple = tuple[float, float, float]
_MOST_COLUMNS = 10_000
_TRUTHS = {"t": True, "true": True, "f": False, "false": False}


class Unusable(ValueError):
    """Error for a file that cannot be used. Its reader adds the name of the file."""


class BadHeader(ValueError):
    """Error for a header that cannot be parsed."""


Field = tuple[str, str, int]  # name; type S, R, I or L as in extended XYZ; number of columns


@dataclass(frozen=True)
class ColumnLayout:
    """Meaning of the columns in the lines of atoms.

    Elements, atomic numbers, masses and charges have ASE's names "species", "Z", "masses" and
    "initial_charges". The id and the type of an atom in LAMMPS are "lammps_id" and "lammps_type".
    """

    fields: tuple[Field, ...]
    position: tuple[str, ...] = ("pos",)
    scaled: bool = False  # positions are fractional coordinates
    unwrapped: bool = False  # positions do not jump at the borders of the cell
    image: tuple[str, ...] = ()  # image flags
    tracked: bool = True  # atoms have an id, or keep their order
    centroid: bool = False  # positions are those of the centroids of ring polymers
    types: bool = False  # numbers in place of elements are LAMMPS types

    @property
    def count(self) -> int:
        """Number of columns in a line."""
        return sum(width for *_, width in self.fields)


@dataclass
class FrameHeader:
    """Header of a frame, which stands above its atoms."""

    n_atoms: int  # number of atoms, which is the number of lines that follow
    step: int | None  # None if the file has none
    cell: tuple[float, ...]  # nine numbers, Å; rows are vectors
    pbc: tuple[bool, ...]
    columns: ColumnLayout
    length_A: float = 1.0  # Å per unit of the positions
    origin: Triple = (0.0, 0.0, 0.0)  # corner of the cell, Å
    bead: int | None = None
    pairs: dict[str, str] = field(default_factory=dict)  # keys and values of extended XYZ
    lost_cell: str = ""  # program that wrote this frame without its cell
    lacks_unit: bool = False  # neither the frame nor its format says the unit of the positions
    _is_dump: bool = False  # the frame has LAMMPS's own format

    @property
    def is_of_lammps(self) -> bool:
        """True for a dump in any style, whose numbers are in the units of its run."""
        return self._is_dump or self.lost_cell == "LAMMPS" or "Timestep" in self.pairs

    @property
    def state(self) -> dict[str, float]:
        """Charge and spin of the whole system, which many potentials need."""
        values = {key: value_of(self.pairs[key]) for key in self.pairs if key.lower() in STATE}
        return {key: value for key, value in values.items() if isinstance(value, int | float)}


# keys of ase.Atoms.info that some potentials read (MACE-OMOL, UMA, AIMNet2, xtb)
STATE = frozenset("charge spin total_charge total_spin mult multiplicity spin_multiplicity".split())


def shown(line: str, most: int = 40) -> str:
    """Quote a line in a message."""
    return f"{line.strip()!r:.{most}}"


@lru_cache(maxsize=16)  # successive frames often have the same cell
def _numbers(text: str, count: int, name: str) -> tuple[float, ...]:
    """Read `count` finite numbers from a text; raises `BadHeader` with `name` if it has others."""
    try:
        values = tuple(map(float, text.replace(",", " ").split()))
    except ValueError:
        values = ()
    if len(values) != count or not np.isfinite(values).all():
        raise BadHeader(f"{name} is {shown(text, 60)}, expected {count} numbers")
    return values


def found(pattern: re.Pattern[str], text: str) -> int | None:
    match = pattern.search(text)
    return int(match[1]) if match else None


# --- Extended XYZ, and xyz as i-PI writes it ------------------------------------------------------
# i-PI 3.3 (`ipi/utils/io/backends/io_xyz.py`) writes ``# CELL(abcABC): a b c α β γ  Step: 10 Bead:
# 0 positions{angstrom}  cell{angstrom}``. Numbers without a unit are in atomic units, and positions
# are not wrapped. Its `ase` format is extxyz in Å, with this title as ``ipi_comment``.
# Its reader takes these parts anywhere in a comment, and also CELL(H), a matrix whose columns are
# the cell vectors, and CELL(GENH), whose rows are.
#
# Extended XYZ (https://github.com/libAtoms/extxyz) has ``Lattice="…" Properties=species:S:1:pos:R:3
# step=10``, in Å. Programs write the keys in any letter case (GPUMD: lattice, properties).
#
# LAMMPS (`dump xyz`) and CP2K (pos-1.xyz) write xyz without the cell of their run.

_CELL = re.compile(r"CELL[(\[{](abcABC|H|GENH)[)\]}]:?((?:\s+[-+.\d][-+.\deE]*){0,9})")
_OF_IPI = re.compile(r"CELL[(\[{]|\b(?:positions|x_centroid)\{")
STEP = re.compile(r"\b(?:S|Times)tep:\s*(\d{1,18})\b")
_BEAD = re.compile(r"\bBead:\s*(\d{1,18})")
_QUANTITY = re.compile(r"(\w+)\{([^}]*)\}")
_TRAJ = re.compile(r"\bTraj:\s*(\w+)(?=\s|$)")  # a quantity without its unit
_CP2K = re.compile(r"\s*i\s*=\s*(\d{1,18})\s*,.*\bE\s*=")
# key=value, key="…" (with \"), key={…}, key=[…]; keys may be quoted
_PAIR = re.compile(
    r"""(?:"([^"]*)"|([^\s="{}]+))\s*=\s*"""
    r"""(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|\{([^}]*)\}|(\[\[.*?\]\]|\[[^\]]*\])|(\S+))"""
)
_COLOUR = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z]|\(B)")  # codes of a terminal
# a cell or columns, with something else than a longer name such as ``super_lattice`` before the key
_HIDDEN = {
    "lattice": re.compile(r"(?i)(?<![a-z][_-])lattice\W*=\W*(?:[-+.\deE]+[\s,\[\]]+){8}[-+.\d]"),
    "properties": re.compile(r"(?i)(?<![a-z][_-])properties\W*=\W*\w+:[SRIL]:\d"),
}
_PLAIN = ColumnLayout((("species", "S", 1), ("pos", "R", 3)))
_IPI = replace(_PLAIN, unwrapped=True)
_CENTROID = replace(_IPI, centroid=True)
# the files of `dump xyz` have wrapped positions, and no cell
_LAMMPS = replace(_PLAIN, tracked=False, types=True)
# names of columns in files, in small letters
_XYZ_NAMES = {"symbols": "species", "element": "species", "positions": "pos", "mass": "masses"}
_XYZ_NAMES |= {"species": "species", "pos": "pos", "z": "Z", "numbers": "Z"}


def pairs_of(comment: str) -> dict[str, str]:
    """Keys and values of a comment of extended XYZ, as text without quotes."""
    return {m[1] or m[2]: m[m.lastindex or 0] for m in _PAIR.finditer(comment)}


def value_of(text: str) -> Any:
    """Read a value from such a comment, as a number, an array, true or false, or a text."""
    words = text.removeprefix("_JSON").replace(",", " ").split()
    with suppress(ValueError):
        if "[" in text or text.startswith("_JSON"):
            value = json.loads(text.removeprefix("_JSON"))
            return np.array(value) if isinstance(value, list) else value
        values = [int(word) if word.lstrip("+-").isdecimal() else number(word) for word in words]
        if values:
            return values[0] if len(values) == 1 else np.array(values)
    truths = [_TRUTHS.get(word.lower()) for word in words]
    if truths and None not in truths:
        return truths[0] if len(truths) == 1 else truths
    return text.replace('\\"', '"')


class XyzFormat:
    """Format of i-PI's xyz, of extended XYZ, and of plain xyz.

    Args:
        units: "atomic", "metal" or "real", for positions whose unit a file does not say.
    """

    def __init__(self, units: str | None = None) -> None:
        self._units = units

    def starts_frame(self, line: str) -> bool:
        """Return whether a line holds only a number: the number of atoms."""
        return line.strip().isdecimal()

    def header_lines(self, first: str, lines: Iterator[str]) -> list[str]:
        """Lines of the header: the number of atoms and the comment."""
        return [first, next(lines, "")]

    def header(self, lines: list[str]) -> FrameHeader:
        """Parse the two lines of a header; raises `BadHeader` or `Unusable`."""
        n_atoms, comment = int(lines[0].strip()[:18]), lines[1]
        if "\x1b" in comment:
            comment = _COLOUR.sub("", comment)
        if _OF_IPI.search(comment) and not any(x.search(comment) for x in _HIDDEN.values()):
            return self._ipi(n_atoms, comment)
        no_cell, aperiodic = (0.0,) * 9, (False,) * 3
        if comment.lstrip().startswith("Atoms. Timestep:"):
            step = found(STEP, comment)
            return FrameHeader(n_atoms, step, no_cell, aperiodic, _LAMMPS, lost_cell="LAMMPS")
        if match := _CP2K.match(comment):
            return FrameHeader(n_atoms, int(match[1]), no_cell, aperiodic, _PLAIN, lost_cell="CP2K")
        if not (pairs := pairs_of(comment)) and "=" not in comment:
            length_A = BOHR_A if self._units == "atomic" else 1.0
            return FrameHeader(n_atoms, None, no_cell, aperiodic, _PLAIN, length_A, lacks_unit=True)
        known = {key.lower(): value for key, value in pairs.items()}
        for key, pattern in _HIDDEN.items():
            if key not in known and (match := pattern.search(comment)):
                before = comment[max(0, match.start() - 20) : match.start() + len(key) + 1]
                raise BadHeader(f"got {shown(before, 90)}, expected {key.title()}= as a word")
        cell = _lattice(known["lattice"]) if "lattice" in known else no_cell
        pbc: tuple[bool, ...] = ("lattice" in known,) * 3
        if flags := re.findall(r"\w+", known.get("pbc", "")):
            pbc = tuple(flag[0] in "Tt1" for flag in (flags * 3 if len(flags) == 1 else flags))
        if len(pbc) != 3:
            raise BadHeader(f"pbc is {shown(known['pbc'])}, expected three of T and F")
        title = known.get("ipi_comment", "")
        if quantity := _QUANTITY.search(title):
            _check_positions(quantity[1])
        columns = _extxyz_columns(known["properties"]) if "properties" in known else _PLAIN
        step = found(STEP, title)
        if text := known.get("step", known.get("timestep", "")):
            with suppress(ValueError):  # only frames of a run need a step
                value = float(text)
                step = int(value) if value.is_integer() and abs(value) < 2**53 else None
        bead = found(_BEAD, title)
        return FrameHeader(n_atoms, step, cell, pbc, columns, bead=bead, pairs=pairs)

    def _ipi(self, n_atoms: int, comment: str) -> FrameHeader:
        quantities = ipi_quantities(comment)
        lacks_unit = not any(unit for name, unit in quantities if name != "cell")
        default = "angstrom" if lacks_unit and self._units in LAMMPS_UNITS else "atomic_unit"
        length_A, cell_A = ipi_units(quantities, default)
        cell: tuple[float, ...] = (0.0,) * 9
        if match := _CELL.search(comment):
            cell = _cell_of(match[1], match[2], cell_A)
        elif "CELL" in comment:
            raise BadHeader(f"no CELL(abcABC), CELL(H) or CELL(GENH) in {shown(comment, 80)}")
        columns = _CENTROID if "x_centroid" in dict(quantities) else _IPI
        step, bead, pbc = found(STEP, comment), found(_BEAD, comment), (any(cell),) * 3
        return FrameHeader(
            n_atoms, step, cell, pbc, columns, length_A, bead=bead, lacks_unit=lacks_unit
        )


def _lattice(text: str) -> tuple[float, ...]:
    """Cell vectors as nine numbers, from as many numbers or from the lengths of three sides."""
    if len(text.replace(",", " ").split()) == 3:
        a, b, c = _numbers(text, 3, "Lattice")
        return (a, 0.0, 0.0, 0.0, b, 0.0, 0.0, 0.0, c)
    return _numbers(re.sub(r"[\[\]]", " ", text), 9, "Lattice")


@lru_cache(maxsize=16)
def _cell_of(form: str, text: str, length_A: float) -> tuple[float, ...]:
    """Cell vectors in Å from i-PI's CELL(form). Of abcABC, a is along x and b in the xy plane."""
    if form != "abcABC":
        matrix = length_A * np.reshape(_numbers(text, 9, f"CELL({form})"), (3, 3))
        return tuple((matrix.T if form == "H" else matrix).ravel().tolist())
    a, b, c, *angles = _numbers(" ".join(text.split()[:6]), 6, "CELL(abcABC)")
    # with floating-point numbers, the cosine of 90° would not be exactly 0
    x, y, z = (0.0 if angle == 90 else math.cos(math.radians(angle)) for angle in angles)
    height, sine = 1 - x * x - y * y - z * z + 2 * x * y * z, math.sqrt(1 - z * z)
    if sine == 0 or height <= 0:
        raise BadHeader(f"CELL(abcABC) is {shown(text, 60)}, which is not a cell")
    last = (c * y, c * (x - y * z) / sine, c * math.sqrt(height) / sine)
    return tuple(length_A * v for v in (a, 0.0, 0.0, b * z, b * sine, 0.0, *last))


def ipi_quantities(comment: str) -> tuple[tuple[str, str], ...]:
    """Name and unit of each quantity in a comment of i-PI; "" for a unit that it leaves out."""
    with_units = [pair for pair in _QUANTITY.findall(comment) if pair[0] != "CELL"]
    return *with_units, *((name, "") for name in _TRAJ.findall(comment))


@lru_cache(maxsize=16)
def ipi_units(quantities: tuple[tuple[str, str], ...], default: str) -> tuple[float, float]:
    """Units of the positions and of the cell, in Å."""
    units = {name: unit or default for name, unit in quantities}
    cell = units.pop("cell", default)
    name, unit = next(iter(units.items()), ("positions", default))
    _check_positions(name)
    length_A, cell_A = ipi_unit("length", unit), ipi_unit("length", cell)
    if length_A is None or cell_A is None:
        expected = ", ".join(IPI_UNITS["length"])
        raise Unusable(f"lengths are in {cell if length_A else unit!r}, expected one of {expected}")
    return length_A, cell_A


def _check_positions(quantity: str) -> None:
    if quantity not in ("pos", "positions", "x_centroid"):
        raise Unusable(f"holds {quantity}, expected positions (<trajectory> positions)")


@lru_cache(maxsize=16)
def _extxyz_columns(properties: str) -> ColumnLayout:
    """Columns that ``Properties=…`` describes."""
    words = properties.split(":")
    try:
        widths = [int(word) for word in words[2::3]]
        fields = _named(zip(words[::3], words[1::3], widths, strict=True), _XYZ_NAMES, str.lower)
    except ValueError:
        raise BadHeader(f"Properties={shown(properties, 60)} is not name:type:count") from None
    if sum(widths) > _MOST_COLUMNS:
        raise BadHeader(f"Properties declares more than {_MOST_COLUMNS} columns")
    known = {name: width for name, _, width in fields}
    # beside the centroids, i-PI writes zeros as pos
    position = "x_centroid" if "x_centroid" in known else "pos"
    single = ("species", "Z", "masses", "initial_charges")
    if known.get(position) != 3 or any(known.get(name, 1) != 1 for name in single):
        raise Unusable("Properties has no pos:R:3, the positions of the atoms, or several species")
    # LAMMPS and OVITO write types there if they do not know the elements
    types = "species" in known
    return ColumnLayout(fields, (position,), centroid=position != "pos", types=types)


def _named(
    fields: Iterable[Field], names: Mapping[str, str], spelled: Callable[[str], str] = str
) -> tuple[Field, ...]:
    """Rename fields as in `ColumnLayout`. If several get one name, only the first keeps it."""
    named: dict[str, Field] = {}
    for written, kind, width in fields:
        name = names.get(spelled(written), written)
        name = f"{written} {len(named)}" if name in named else name
        named[name] = name, kind.upper(), width
    return tuple(named.values())


# --- Cells that a file has lost -------------------------------------------------------------------

# Atoms of a crystal or a liquid fill the corners of their bounding box, and those of a cluster do
# not. A corner has this part of each side; fewer atoms are not judged.
_CORNER, _FEWEST_ATOMS = 0.2, 64


def lost_cell(header: FrameHeader, positions_A: Array, stated: Sequence[float] | None) -> Array:
    """Cell (3, 3) in Å for a frame without one; zero for atoms in vacuum.

    Args:
        stated: three lengths, lengths and angles, or nine numbers; empty for vacuum; None if the
            user has not given a cell.

    Raises:
        Unusable: no cell was given, and the frame seems to be from a periodic run.
    """
    if stated is None and (header.lost_cell or _fills_a_box(positions_A)):
        reason = f"from {header.lost_cell}" if header.lost_cell else "a crystal or a liquid"
        raise Unusable(f"has no cell, but is {reason}; {Remedy.CELL}")
    return stated_cell(() if stated is None else stated)


def stated_cell(stated: Sequence[float]) -> Array:
    """Cell (3, 3) in Å from the numbers of `lost_cell`; raises `QuorumError` if they make none."""
    from ase.cell import Cell

    if not len(stated):
        return np.zeros((3, 3))
    numbers = np.array(stated, dtype=float).ravel()
    with suppress(AssertionError, ValueError), np.errstate(all="ignore"):  # impossible angles
        cell = Cell.new(numbers.reshape(3, 3) if len(numbers) == 9 else numbers)
        if 1e-6 < cell.volume < math.inf and (len(numbers) == 9 or numbers.min() > 0):
            return np.array(cell)
    got = " ".join(f"{x:g}" for x in numbers)
    raise QuorumError(f"cell: got {got}, expected lengths in Å and angles that enclose a volume")


def _fills_a_box(positions_A: Array) -> bool:
    """Return whether the corners of the bounding box are nearly as full as the rest of it."""
    sides = np.ptp(positions_A, axis=0)
    if len(positions_A) < _FEWEST_ATOMS or not sides.all():
        return False
    off_centre = np.abs((positions_A - positions_A.min(axis=0)) / sides - 0.5)
    in_corners = (off_centre > 0.5 - _CORNER).all(axis=1)
    return bool(in_corners.mean() > 0.5 * (2 * _CORNER) ** 3)


# --- LAMMPS text dumps (https://docs.lammps.org/dump.html) ----------------------------------------
# A box may be orthogonal, restricted triclinic (bounds of the bounding box and tilts) or general
# triclinic (`abc origin`). Units are only in the first frame, and only with `dump_modify units
# yes`.

_UNITS = re.compile(r"ITEM: UNITS\s+(\S+)")
_ITEMS = re.compile(
    r"ITEM: TIMESTEP\s+(\d{1,18})\s+ITEM: NUMBER OF ATOMS\s+(\d{1,18})\s+"
    r"ITEM: BOX BOUNDS([^\n]*)\n((?:[^\n]*\n){3})ITEM: ATOMS([^\n]*)"
)
# possible columns of the positions; the first that a dump has are read
_COORDINATES = (("xu", "yu", "zu"), ("x", "y", "z"), ("xsu", "ysu", "zsu"), ("xs", "ys", "zs"))
_FLAGS = ("ix", "iy", "iz")
_NAMES = {"id": "lammps_id", "type": "lammps_type", "mass": "masses", "q": "initial_charges"}


class LammpsFormat:
    """Format of LAMMPS dumps.

    Args:
        units: `units` of the LAMMPS script, or a function that finds them if the file has none.
    """

    def __init__(self, units: str | None | Callable[[], str | None]) -> None:
        self._find = units if callable(units) else lambda: None
        self._units = self._stated = None if callable(units) else units

    def starts_frame(self, line: str) -> bool:
        """Return whether a line begins a frame: UNITS and TIME may precede the step."""
        return line.startswith(("ITEM: TIMESTEP", "ITEM: UNITS", "ITEM: TIME"))

    def header_lines(self, first: str, lines: Iterator[str]) -> list[str]:
        """Lines of the header: all items before the atoms."""
        header = [first]
        while header[-1] and not header[-1].startswith("ITEM: ATOMS"):
            header.append(next(lines, ""))
        return header

    def header(self, lines: list[str]) -> FrameHeader:
        """Parse the items of a header; raises `BadHeader` or `Unusable`."""
        text = "".join(lines)
        items = _ITEMS.search(text)
        if items is None:
            raise BadHeader("no TIMESTEP, NUMBER OF ATOMS, BOX BOUNDS and ATOMS in this order")
        if units := _UNITS.search(text):
            self._units = units[1]
        self._units = self._units or self._find()
        if self._units not in LAMMPS_UNITS or self._stated not in (None, self._units):
            expected = self._stated if self._stated in LAMMPS_UNITS else "metal or real"
            raise Unusable(
                f"its units are {self._units or 'not in the file'}, expected {expected}; "
                f"{Remedy.LAMMPS_UNITS}"
            )
        cell, origin, pbc = _box(items[3], items[4].splitlines())
        columns = _dump_columns(items[5])
        return FrameHeader(
            int(items[2]), int(items[1]), cell, pbc, columns, origin=origin, _is_dump=True
        )


@lru_cache(maxsize=16)
def _dump_columns(item: str) -> ColumnLayout:
    names = item.split()
    position = next((kind for kind in _COORDINATES if {*kind} <= {*names}), None)
    if position is None:
        found = " ".join(names)
        raise Unusable(f"its columns are {found:.200}, expected x y z or the like among them")
    flagged = position[0] in ("x", "xs") and {*_FLAGS} <= {*names}
    element = "element" if "element" in names else "typelabel"
    texts = element, "type"
    return ColumnLayout(
        _named(((x, "S" if x in texts else "R", 1) for x in names), {**_NAMES, element: "species"}),
        position,
        scaled=position[0] in ("xs", "xsu"),
        unwrapped=position[0] in ("xu", "xsu") or flagged,
        image=_FLAGS if flagged else (),
        tracked="id" in names,  # without ids, the order of the atoms may change
    )


def _box(item: str, rows: list[str]) -> tuple[tuple[float, ...], Triple, tuple[bool, ...]]:
    """Cell vectors, origin and periodic directions of a box."""
    words = item.split()
    flags = [word for word in words if len(word) == 2 and set(word) <= set("pfsm")]
    if len(flags) != 3:
        raise BadHeader(f"BOX BOUNDS {shown(item, 60)} has no three boundaries")
    pbc = tuple(flag == "pp" for flag in flags)
    if "abc" in words:
        a, b, c = (_numbers(row, 4, "BOX BOUNDS") for row in rows)
        return (*a[:3], *b[:3], *c[:3]), (a[3], b[3], c[3]), pbc
    tilted = "xy" in words
    x, y, z = (_numbers(row, 3 if tilted else 2, "BOX BOUNDS") for row in rows)
    xy, xz, yz = (x[2], y[2], z[2]) if tilted else (0.0, 0.0, 0.0)
    # the file has the bounds of the bounding box
    xlo, xhi = x[0] - min(0.0, xy, xz, xy + xz), x[1] - max(0.0, xy, xz, xy + xz)
    ylo, yhi = y[0] - min(0.0, yz), y[1] - max(0.0, yz)
    cell = (xhi - xlo, 0.0, 0.0, xy, yhi - ylo, 0.0, xz, yz, z[1] - z[0])
    return cell, (xlo, ylo, z[0]), pbc


Format = XyzFormat | LammpsFormat
