"""Tables of the part of a classical potential that depends on the elements of the atoms."""

from __future__ import annotations

import io
import re
from functools import lru_cache
from itertools import combinations_with_replacement
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase.calculators.eam import EAM
from ase.units import Bohr, Hartree
from scipy.interpolate import CubicSpline

from ....base.arrays import Array
from ....lammps.members import list_pairs
from ....lammps.scripts import find, path_word
from ..box import Box

_N_DISTANCES = 4096
_N_DENSITIES = 65536
_FUNCFL_EV_A = 27.2 * 0.529  # hartree times bohr, as rounded in that format
_EAM = re.compile(r"eam/(alloy|fs)(/opt)?")
_RIGID_IONS = re.compile(r"(born|buck)/coul/long")  # others lack pair_write
_N_WORDS = {"born": 8, "buck": 6}  # of a pair_coeff without a cutoff of its own


class SwapTables(NamedTuple):
    """The tables of an EAM, as `EmbeddedTables` in lammps_plugin/src/transmutations.cpp."""

    cutoff_A: float
    density_step: float
    radial: Array
    embedding_eV: Array


def tabulate_potential(box: Box) -> SwapTables | None:
    """Return the tables of an EAM or of rigid ions; None for other potentials.

    All pairs of types have one cutoff, so that a swap leaves the neighbour lists valid.
    """
    styles = [words[1] for words in box.potential_words if words[0] == "pair_style"]
    coefficients = [words for words in box.potential_words if words[0] == "pair_coeff"]
    if len(styles) != 1 or box.potential.table.arguments or box.potential.has("suffix"):
        return None  # an accelerator keeps its own copy of the types
    if match := _EAM.fullmatch(styles[0]):
        name, *elements = coefficients[-1][3:]
        path = find(box.context.system.file.place, name)
        if path is None:
            return None
        return _read_eam(path, path.stat().st_mtime_ns, match[1], tuple(elements))
    match = _RIGID_IONS.fullmatch(styles[0])
    if match and all(len(words) == _N_WORDS[match[1]] for words in coefficients):
        return _tabulate_pairs(box)
    return tabulate_funcfl(box)


@lru_cache(1)
def _read_eam(path: Path, _time_ns: int, form: str, elements: tuple[str, ...]) -> SwapTables | None:
    """Read a setfl file, whose time tells the cache its version; None if ASE cannot read it."""
    try:
        eam = EAM(potential=io.StringIO(path.read_text(errors="replace")), form=form)
        kinds = [eam.elements.index(name) for name in elements]
    except (ValueError, IndexError):
        return None
    distances_A = np.linspace(0, eam.cutoff, _N_DISTANCES)
    inside_A = np.minimum(distances_A, eam.r[-1])
    radial = np.empty((_N_DISTANCES, len(kinds), len(kinds), 2))
    for a, b in np.ndindex(radial.shape[1:3]):
        pair = kinds[a], kinds[b]
        products_eV_A = CubicSpline(eam.r, eam.rphi_data[min(pair), max(pair)])(inside_A)
        radial[:, a, b, 0] = products_eV_A / np.maximum(distances_A, distances_A[1])
        densities = eam.density_data[pair if form == "fs" else pair[0]]
        radial[:, a, b, 1] = CubicSpline(eam.r, densities)(inside_A)
    grid = np.linspace(0, eam.rho[-1], _N_DENSITIES)
    embedding_eV = np.array([CubicSpline(eam.rho, eam.embedded_data[k])(grid) for k in kinds])
    return SwapTables(eam.cutoff, grid[1], radial, embedding_eV)


def tabulate_funcfl(box: Box) -> SwapTables | None:
    """Mix the files of pair_style eam as LAMMPS does; None for other styles, or if ASE fails."""
    lines = box.potential_words
    if [words[1].partition("/opt")[0] for words in lines if words[0] == "pair_style"] != ["eam"]:
        return None
    n_types = len(box.masses_Da)
    names = {
        pair: words[3]
        for words in lines
        if words[0] == "pair_coeff"
        for pair in list_pairs(words, n_types)
    }
    place = box.context.system.file.place
    paths = [x for (i, j), name in sorted(names.items()) if i == j and (x := find(place, name))]
    if len(paths) < n_types:
        return None
    try:
        texts = (io.StringIO(path.read_text(errors="replace")) for path in paths)
        eams = [EAM(potential=text, form="eam") for text in texts]
    except (ValueError, IndexError):
        return None
    distances_A = np.linspace(0, max(eam.cutoff for eam in eams), _N_DISTANCES)
    grid = np.linspace(0, min(eam.rho[-1] for eam in eams), _N_DENSITIES)
    radial = np.ones((_N_DISTANCES, len(eams), len(eams), 2))
    for k, eam in enumerate(eams):
        inside_A = np.minimum(distances_A, eam.r[-1])
        charges = CubicSpline(eam.r, np.sqrt(eam.rphi_data[0, 0] / (Bohr * Hartree)))(inside_A)
        radial[:, k, :, 0] *= charges[:, None]
        radial[:, :, k, 0] *= charges[:, None]
        radial[:, k, :, 1] = CubicSpline(eam.r, eam.density_data[0])(inside_A)[:, None]
    radial[..., 0] *= _FUNCFL_EV_A / np.maximum(distances_A, distances_A[1])[:, None, None]
    embedding_eV = np.array([CubicSpline(eam.rho, eam.embedded_data[0])(grid) for eam in eams])
    return SwapTables(distances_A[-1], grid[1], radial, embedding_eV)


def _tabulate_pairs(box: Box) -> SwapTables:
    """Let LAMMPS write its pair energies without charges, which a swap does not change."""
    box.set_up()
    distances_A = np.linspace(0, box.reach_A(), _N_DISTANCES)
    grid = f"{_N_DISTANCES - 1} r {distances_A[1]} {distances_A[-1]}"
    n_types = len(box.masses_Da)
    radial = np.zeros((_N_DISTANCES, n_types, n_types, 2))
    path = box.log.with_suffix(".table")
    for a, b in combinations_with_replacement(range(n_types), 2):
        box.do(f"pair_write {a + 1} {b + 1} {grid} {path_word(path)} PAIR 0 0")
        if box.comm.rank == 0:
            rows = path.read_text().splitlines()[1 - _N_DISTANCES :]
            path.unlink()
            radial[1:, [a, b], [b, a], 0] = np.loadtxt(rows)[:, 2:3] * box.units.energy_eV
    radial = box.comm.bcast(radial)
    end = min(np.nonzero(radial)[0].max(initial=0) + 1, _N_DISTANCES - 1)
    return SwapTables(distances_A[end], 1.0, radial[: end + 1], np.empty((n_types, 0)))
