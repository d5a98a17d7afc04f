"""Inputs for Spirit, a program for spin dynamics (doi:10.1103/PhysRevB.99.224414).

Spirit's energy has the signs of ours, but counts each pair once, in meV.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

import numpy as np

from ..base import checks
from ..base.arrays import Array, Integers
from ..base.checks import at_most
from ..base.files import writing
from ..base.outputs import SpiritFile
from ..errors import QuorumError, warn
from ..units import HBAR_EV_FS
from .couplings import (
    Couplings,
    average_members,
    dm_vectors,
    exchange_eV,
    reverse_pairs,
    symmetrised,
    with_easy_axis,
)
from .moments import Moments, with_moments
from .spins import directions

_TURN_PER_STEP = 0.1  # of the fastest magnon at most, in radians
_ROUNDING_EV = 1e-9


def write_spirit(
    couplings: Couplings,
    folder: str | Path,
    *,
    moments_muB: Moments = None,
    easy_axis_eV: Array | None = None,
    n_spins: int = 1000,
) -> list[Path]:
    """Write `mean.cfg`, and for a committee `member-0.cfg`, …: complete inputs of Spirit.

    They hold cell, moments, exchange, Dzyaloshinskii-Moriya vectors and single-ion anisotropy.
    Spirit has no symmetric anisotropic exchange, which is left out with a warning.

    Args:
        folder: it is made if it does not exist.
        moments_muB, easy_axis_eV: as in `magnons`.
        n_spins: approximate size of the lattice; it is more than twice as wide as couplings reach.

    Returns:
        The paths of the files.

    Raises:
        QuorumError: a moment is unknown, or a file of such a name has other or edited content.
    """
    at_most("--spins", n_spins, checks.SPINS)
    whole = symmetrised(with_moments(with_easy_axis(couplings, easy_axis_eV), moments_muB))
    everyone = range(whole.n_members)
    members = {"mean": average_members(whole, everyone)}
    members |= {f"member-{k}": average_members(whole, [k]) for k in everyone if whole.n_members > 1}
    files = [SpiritFile(Path(folder) / f"{name}.cfg") for name in members]
    if Path(folder).is_file():
        raise QuorumError(f"{folder}: is a file, expected a folder; give --spirit another name")
    with writing(folder):
        Path(folder).mkdir(parents=True, exist_ok=True)
    # members of an earlier, larger committee would pass for members of this one
    former = [x for x in sorted(Path(folder).iterdir()) if re.fullmatch(r"member-\d+\.cfg", x.name)]
    stale = [SpiritFile(path) for path in former if path.stem not in members]
    for file in (*files, *stale):
        file.check()
    symmetric = (whole.tensors_eV + whole.tensors_eV.swapaxes(2, 3)) / 2
    lost_eV = np.abs(symmetric - exchange_eV(whole)[:, :, None, None] * np.eye(3)).max()
    remarks = ["Each pair counts once; energies are in meV, lengths in Angstrom, times in ps."]
    if lost_eV > _ROUNDING_EV:
        lost = f"symmetric anisotropic exchange of up to {1e3 * lost_eV:.2g} meV is left out"
        warn(f"{folder}: {lost}, because Spirit has no such term; expect another gap there")
        remarks.append(f"A {lost}.")
    settings = [*(f"# {x}" for x in remarks), *_settings(whole, n_spins)]
    for file, one in zip(files, members.values(), strict=True):
        lines = [*settings, *_atoms(one), *_anisotropies(one), *_pairs(one)]
        file.write(SpiritFile.signed("\n".join(lines) + "\n"))
    for file in stale:
        Path(file).unlink()
    return [Path(file) for file in files]


def _row(numbers: Iterable[float]) -> str:
    return " ".join(f"{x + 0:.10g}" for x in numbers)


def _repeats(couplings: Couplings, n_spins: int) -> Integers:
    """Even numbers of cells. Spirit silently drops a pair that reaches beyond its lattice."""
    along, repeats = directions(couplings), np.ones(3, dtype=np.int64)
    if along:
        lengths_A = couplings.atoms.cell.lengths()[along]
        edge_A = (max(n_spins, 1) / len(couplings.atoms) * lengths_A.prod()) ** (1 / len(along))
        reach = np.abs(couplings.pairs[:, 2:]).max(axis=0)[along]
        repeats[along] = 2 * np.maximum(np.rint(edge_A / lengths_A / 2), reach + 1)
    return repeats


def _settings(couplings: Couplings, n_spins: int) -> list[str]:
    """The lines that all members share."""
    sizes_eV = 2 * np.linalg.norm(couplings.tensors_eV, 2, axis=(2, 3))
    fields_eV = 2 * np.linalg.norm(couplings.anisotropy_eV, 2, axis=(2, 3))
    np.add.at(fields_eV.T, couplings.pairs[:, 0], sizes_eV.T)
    fastest_eV = (4 * fields_eV / np.abs(couplings.moments_muB)).max()
    return [
        "hamiltonian heisenberg_pairs",
        "external_field_magnitude 0",
        "ddi_method none",
        f"llg_dt {1e-3 * _TURN_PER_STEP * HBAR_EV_FS / fastest_eV:.1e}",
        f"boundary_conditions {_row(k in directions(couplings) for k in range(3))}",
        f"n_basis_cells {_row(_repeats(couplings, n_spins))}",
    ]


def _atoms(one: Couplings) -> list[str]:
    return [
        "lattice_constant 1",
        "bravais_vectors",
        *map(_row, one.atoms.cell.array),
        "basis",
        str(len(one.atoms)),
        *map(_row, one.atoms.get_scaled_positions(wrap=False)),
        f"mu_s {_row(np.abs(one.moments_muB[0]))}",
    ]


def _anisotropies(one: Couplings) -> list[str]:
    """A tensor is an easy and a hard axis, beside a constant."""
    rows = []
    for i, (values, axes) in enumerate(zip(*np.linalg.eigh(one.anisotropy_eV[0]), strict=True)):
        terms = zip(values - values[1], axes.T, strict=True)
        rows += [_row([i, 1e3 * size, *axis]) for size, axis in terms if abs(size) > 1e-12]
    return [f"n_anisotropy {len(rows)}", "i K Kx Ky Kz", *rows] if rows else []


def _pairs(one: Couplings) -> list[str]:
    """Each pair from one of its ends, with the couplings of both."""
    exchange_meV, vectors_meV = 2e3 * exchange_eV(one)[0], 2e3 * dm_vectors(one.tensors_eV[0])
    rows = []
    ends = one.pairs.tolist(), reverse_pairs(one.pairs).tolist()
    for pair, back, exchange, vector in zip(*ends, exchange_meV, vectors_meV, strict=True):
        size = float(np.linalg.norm(vector))
        if pair[1:] > back[1:] and (exchange or size):
            rows.append(_row([*pair, exchange, size, *vector / (size or 1.0)]))
    return [f"n_interaction_pairs {len(rows)}", "i j da db dc Jij Dij Dijx Dijy Dijz", *rows]
