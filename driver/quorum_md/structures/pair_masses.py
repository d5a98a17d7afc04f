"""The masses that pair styles of LAMMPS take from their files, in place of those of a script."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from ..base.text import open_text
from ..errors import QuorumError

SETS_MASSES = re.compile(r"(m?eam|adp|eim|bop)\b")  # names of such styles
_TABULATED = re.compile(r"eam/(alloy|cd|fs|he)\b|adp\b")
_MEAM_FIELDS = 19  # of an element in a library; the fifth is its mass


def read_pair_masses(
    style: str, words: Sequence[str], names: Sequence[str], folder: Path
) -> list[float]:
    """Return the mass in Da for each name of an element; NaN where it cannot be read.

    Args:
        style: one that `SETS_MASSES` matches.
        words: those of `pair_coeff` from the name of the file on.
        names: the element of each atom type. The file of the style `eam` has only one.
        folder: that of the script.
    """
    masses_Da: dict[str, float] = {}
    with suppress(QuorumError, ValueError, IndexError, StopIteration):
        with open_text(_find_file(words[0], folder), "a potential of LAMMPS") as text:
            lines = [line.partition("#")[0].split() for line in text]
        if _TABULATED.match(style):
            masses_Da = _read_tables(lines, style.startswith(("eam/fs", "eam/he")))
        elif style.startswith("eam"):
            masses_Da = dict.fromkeys(names, float(lines[1][1]))
        elif style.startswith("meam"):
            fields = [word.strip("'") for line in lines for word in line]
            entries = zip(fields[::_MEAM_FIELDS], map(float, fields[4::_MEAM_FIELDS]), strict=True)
            masses_Da = dict(reversed([*entries]))  # LAMMPS takes the first entry of a name
    return [masses_Da.get(name, math.nan) for name in names]


def _find_file(name: str, folder: Path) -> Path:
    """Return the file that LAMMPS would open; raises `StopIteration` if there is none."""
    places = [*filter(None, os.environ.get("LAMMPS_POTENTIALS", "").split(os.pathsep))]
    if (package := find_spec("lammps")) and package.origin:
        places.append(str(Path(package.origin).with_name("share") / "lammps" / "potentials"))
    paths = folder / name, *(Path(place, Path(name).name) for place in (str(folder), *places))
    return next(path for path in paths if path.is_file())


def _read_tables(lines: Sequence[Sequence[str]], has_density_of_pairs: bool) -> dict[str, float]:
    """Return the masses in Da in a file of the format setfl, by element."""
    rows = filter(None, lines[3:])
    elements = next(rows)[1:]
    n_densities, _, n_distances, *_ = next(rows)
    n_values = int(n_densities) + int(n_distances) * (len(elements) if has_density_of_pairs else 1)
    masses_Da = {}
    for element in elements:
        masses_Da[element] = float(next(rows)[1])
        n_read = 0
        while n_read < n_values:
            n_read += len(next(rows))
    return masses_Da
