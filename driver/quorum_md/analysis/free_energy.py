"""Free energies and melting points of all members, from the files of runs."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..averages import FreeEnergies, MeltingPoint, free_energies, melting_point
from ..base.reasons import Kind, Reason, doubted, overruled
from ..base.tables import PathLike
from ..base.text import read_text
from ..errors import QuorumError
from ..runs.departures import reason_of
from ..runs.pool import check_models, pooled
from ..runs.run import check_atoms
from .loading import load_runs
from .named_frames import add_named_motions


def free_energies_of(
    files: Sequence[PathLike],
    minus: Sequence[PathLike] = (),
    *,
    n_atoms: Sequence[int] = (),
    method: str = "cumulant",
    order: int = 2,
    expected_K: float | None = None,
    within: float = 1e-3,
    **options: Any,
) -> FreeEnergies:
    """Free energies of the members in one run, less those in another.

    Args:
        files, minus: the files of each run.
        n_atoms: atoms of each run, or one number for both: gives free energies per atom.
        method, order: as in `averages.free_energies`.
        expected_K, within: temperature that the runs must have, up to this fraction.
        options: keywords of `load_runs`.

    Raises:
        QuorumError: as `load_runs`; runs at different temperatures or pressures.
    """
    if not files:
        raise QuorumError("RUN: got none, expected the files of a run: an i-PI input, or logs")
    atoms = n_atoms or [1]
    if len(atoms) not in (1, 1 if not minus else 2):
        raise QuorumError(f"--atoms: got {len(atoms)} numbers, expected one for each run, or one")
    loaded = (load_runs(*x, **options) for x in (files, minus) if x)
    runs = [pooled([*map(add_named_motions, own)]) for own in loaded]
    check_models(runs)
    first, last = runs[0], runs[-1]
    T, p, last_p = first.temperature_K, first.pressure_bar, last.pressure_bar
    for run, wanted, part in ((first, expected_K or T, within), (last, T, 1e-3)):
        if abs(run.temperature_K - wanted) > part * wanted:
            problem = f"is at {run.temperature_K:g} K, expected {wanted:g} K"
            raise QuorumError(f"{run.table.path}: {problem}; run both phases there")
    if p is not None and last_p is not None and abs(last_p - p) > 1 + 1e-3 * abs(p):
        raise QuorumError(f"{last.table.path}: is at {last_p:g} bar, expected {p:g} bar")
    parts = []
    for frames, n in zip(runs, (atoms[0], atoms[-1]), strict=False):
        frames.require_energy("a free energy")
        if n_atoms:
            check_atoms(n, frames.n_atoms, frames.table.path)
        energies = free_energies(
            frames.energies_eV,
            kT_eV=frames.kT_eV,
            reference=frames.reference,
            method=method,
            weights=frames.frame_weights,
            order=order,
            n_atoms=frames.n_atoms or (n if n_atoms else None),
        )
        if frames.relaxation:
            energies = frames.relaxation.judged(energies)
        energies = doubted(energies, *frames.doubts_on("free energy"))
        for bias in frames.biases:
            fact = f"{frames.table.path}: {bias.name} acted, which changes free energies"
            energies = doubted(energies, Reason(Kind.WRONG_ENSEMBLE, fact, "run without"))
        if outside := reason_of(frames.departures, frames.steps):
            energies = overruled(energies, outside.about(frames.table.path))
        origin = frames.origin("free energy", "eV/atom" if n_atoms else "eV")
        parts.append(replace(energies, origin=origin).per(n))
    return parts[0] if not minus else parts[0].minus(parts[1])


def scanned_melting_point(path: PathLike, n_atoms: Sequence[int], **options: Any) -> MeltingPoint:
    """The melting point of each member, from a table of chemical potentials and runs.

    A row has the temperature in K, μ(solid) − μ(liquid) per atom and its error in eV, and the runs
    of solid and liquid, relative to the table's folder. `n_atoms` and `options` are as in
    `free_energies_of`.
    """
    folder = Path(path).parent
    numbers, shifts = [], []
    rows = read_text(path, "rows of T, Δμ, its error, solid and liquid")
    for line, text in enumerate(rows.split("\n"), 1):
        words = text.split("#")[0].split()
        if not words:
            continue
        try:
            numbers.append([float(word) for word in words[:3]])
            solid, liquid = words[3:]
        except ValueError as error:
            raise QuorumError(
                f"{path}, line {line}: got {text:.40s}, expected T, Δμ, error, solid, liquid"
            ) from error
        shifts.append(
            free_energies_of(
                [folder / solid],
                [folder / liquid],
                n_atoms=n_atoms,
                expected_K=numbers[-1][0],
                **options,
            )
        )
    if not numbers:
        raise QuorumError(f"{path}: holds no rows, expected one for each temperature")
    temperatures, delta_mu, errors = zip(*numbers, strict=True)
    return melting_point(temperatures, delta_mu, errors, shifts)
