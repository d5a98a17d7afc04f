"""Check a tie line between a crystal and its melt without free energies.

Coexistence gives the composition of the melt. A thin crystal is enriched at its interfaces, and
keeps what it has trapped in growing. So its composition comes from a box without interfaces, at the
difference of chemical potentials that this melt has.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import ase.io
import numpy as np
from ase import Atoms
from ase.units import kB
from first_tries import crystal_box
from measure import BIN, HERE, call
from scipy.special import logit
from scipy.stats import sem
from verified import solve_bennett

OFFSET = 0.25  # part of the tie line by which the melt starts too near to the crystal
MOST_OFFSET = 0.04  # in x; a larger one takes too long to decay
WIDTH_A = 2.0  # of the average along z that tells both phases apart
MARGIN_A = 4.0  # from an interface, within which atoms are not counted
N_BLOCKS = 5
N_CHANGED = 30  # atoms of each type that are changed in a frame of the melt


def set_fraction(box: Atoms, among: Any, pair: Sequence[str], fraction: float) -> None:
    """Change as few as possible of the marked atoms, so that they have this x."""
    first, second = (np.flatnonzero(among & (box.symbols == element)) for element in pair)
    lack = round(fraction * (len(first) + len(second))) - len(second)
    donors, element = (first, pair[1]) if lack > 0 else (second, pair[0])
    box.symbols[np.random.default_rng(1).permutation(donors)[: abs(lack)]] = element


def measure_fractions(frame: Atoms, wave: np.ndarray) -> list[float]:
    """Return x of the crystal and of the melt; NaN for a phase that has vanished.

    The crystal is where the Bragg reflection `wave`, in the plane of the interfaces, is strong.
    """
    scaled = frame.get_scaled_positions()
    heights = np.linspace(0, 1, 200, endpoint=False)
    gaps_A = ((heights[:, None] - scaled[:, 2] + 0.5) % 1 - 0.5) * frame.cell[2, 2]
    weights = np.exp(-0.5 * (gaps_A / WIDTH_A) ** 2)
    order = np.abs(weights @ np.exp(2j * np.pi * scaled[:, :2] @ wave)) / weights.sum(axis=1)
    is_crystal = order > max(0.5 * order.max(), 0.25)
    is_near = np.abs(gaps_A) < MARGIN_A
    fractions = []
    for is_other in (~is_crystal, is_crystal):
        types = frame.numbers[~is_near[is_other].any(axis=0) & (frame.numbers <= 2)]
        fractions.append(np.mean(types == 2) if len(types) > 20 else np.nan)
    return fractions


def write_box(work: Path, job: Mapping[str, Any], box: Atoms) -> None:
    """Write the structure that the scripts read."""
    options = {"specorder": job["elements"], "masses": True, "atom_style": "charge"}
    box.write(work / "tie-line.data", "lammps-data", **options)


def run_script(work: Path, name: str, **values: object) -> None:
    """Run a script of the folder binaries/ with these variables."""
    variables = [word for pair in values.items() for word in ("-var", *pair)]
    options = "-screen", "none", "-suffix", "opt"
    call(work, BIN / "lmp", "-in", HERE / "binaries" / name, *options, *variables)


def run_partition(
    work: Path, job: Mapping[str, Any], kelvin: float, melt: Sequence[float], guess: float
) -> list[float]:
    """Return x and its error of the crystal that is in equilibrium with a melt of x ± error.

    The crystal begins at the fraction `guess`.
    """
    pair = job["elements"][:2]
    box = crystal_box(job["check"] | {"repeats": job["check"]["repeats"][0]})
    set_fraction(box, True, pair, melt[0])
    box = box[np.argsort([job["elements"].index(x) for x in box.symbols], kind="stable")]
    n_first, n_second = map(box.symbols.count, pair)
    write_box(work, job, box)
    n_changed = min(N_CHANGED, n_first, n_second)
    run_script(work, "in.changes", kelvin=kelvin, n_first=n_first, n_changed=n_changed)
    blocks_kT = np.array_split(np.loadtxt(work / "changes.txt") / (kB * kelvin), N_BLOCKS)
    excess_kT = [solve_bennett(*block.T) for block in blocks_kT]
    mu_kT = np.mean(excess_kT) + logit(melt[0])

    box = crystal_box(job["check"] | {"repeats": job["check"]["repeats"][0]})
    set_fraction(box, True, pair, guess)
    write_box(work, job, box)
    run_script(work, "in.semi-grand", kelvin=kelvin, mu=mu_kT * kB * kelvin)
    counts = np.loadtxt(work / "counts.txt")[:, 1]
    counts = counts[len(counts) // 5 :]
    own_error = sem([block.mean() for block in np.array_split(counts, N_BLOCKS)])
    count_error = np.hypot(own_error, counts.var() * sem(excess_kT))  # d⟨n⟩/dμ = var(n)/kT
    fraction, error = np.divide([counts.mean(), count_error], n_first + n_second)
    # the crystal follows the melt as at a constant partition coefficient
    slope = fraction * (1 - fraction) / (melt[0] * (1 - melt[0]))
    return [float(fraction), float(np.hypot(error, slope * melt[1]))]


def run_coexistence(
    work: Path, job: Mapping[str, Any], kelvin: float, ends: Sequence[float], steps: int
) -> list[list[float]]:
    """Return x and its error, for the crystal and the melt; `ends` are the x to be checked."""
    elements = job["elements"]
    box = crystal_box(job["check"])
    box = box[np.argsort(box.positions[:, 2], kind="stable")]
    is_upper = np.arange(len(box)) >= len(box) // 2
    waves = np.array([(h, k) for h in range(16) for k in range(16)][1:])
    strengths = np.abs(
        np.exp(2j * np.pi * box.get_scaled_positions()[:, :2] @ waves.T).mean(axis=0)
    )
    lengths = np.linalg.norm(waves / box.cell.lengths()[:2], axis=1)
    wave = waves[np.where(strengths > 0.9, lengths, np.inf).argmin()]
    for half in (is_upper, ~is_upper):
        set_fraction(box, half, elements[:2], ends[0])
    write_box(work, job, box)
    offset = np.clip(OFFSET * (ends[0] - ends[1]), -MOST_OFFSET, MOST_OFFSET)
    offset *= -1 if job["check"].get("dissolves") else 1
    set_fraction(box, is_upper, elements[:2], ends[1] + offset)
    lines = (f"set atom {k} type {elements.index(x) + 1}\n" for k, x in enumerate(box.symbols, 1))
    (work / "in.melt-types").write_text("".join(lines))
    run_script(work, "in.tie-line", steps=steps, kelvin=kelvin, n_half=len(box) // 2)
    frames = ase.io.read(work / "tie-line.dump", ":", "lammps-dump-text")
    late = np.array([measure_fractions(frame, wave) for frame in frames[len(frames) // 3 :]])
    # a thin phase may vanish by chance; the frames before that count, if they are most
    n_coexisting = np.isfinite(late).all(axis=1).cumprod().sum()
    if n_coexisting > len(late) / 2:
        late = late[:n_coexisting]
    blocks = [block.mean(axis=0) for block in np.array_split(late, N_BLOCKS)]
    return np.transpose([np.mean(blocks, axis=0), sem(blocks)]).tolist()
