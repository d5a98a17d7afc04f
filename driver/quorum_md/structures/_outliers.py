"""Files and kinds of structures whose labels disagree with the other data.

Forces are the same for any zero of energy, and have no order to be mistaken. So a short fit to them
(`_short_fit`) states the energies and the stress a second time. Each file and each kind is compared
with it: in its zero of energy, in its pressure, and in each component of its stress.
"""

from collections import Counter
from collections.abc import Sequence

import numpy as np
from ase import Atoms

from .._messages.remedies import Remedy
from ..arrays import VOIGT, Array, Integers
from ..errors import few
from ..units import EV_A3_GPA
from ._lengths import length_mistake, usual_distance
from ._short_fit import MOST_ATOMS, ShortFit, short_fit
from ._statements import states_lengths
from ._stress_outliers import Stresses
from ._zeros import DOUBT, Part, Residuals, smallest_first
from .consistency import _tensor
from .labels import groups_of, is_free_atom

# The sample has a fifth of the atoms of the data, within these limits, and so many structures.
_SAMPLE_SHARE, _SAMPLE_ATOMS = 0.2, (5000, 16_000)
_CELL_STRUCTURES, _SAMPLE_STRUCTURES = 24, (64, 400)
_LEAST_OFFSET_EV, _LEAST_NOISE_EV = 5e-3, 5e-4  # per atom
_MOST_FINDINGS = 5
_FEWEST_FOR_UNIT = 8  # structures of a file that show its unit of lengths; a few may be stretched
_Cell = tuple[str, str, str]  # file, kind, and `_zeros_of`: structures that have all in common


def outliers(frames: Sequence[Atoms], files: Sequence[str], stress: bool = True) -> list[str]:
    """Compare each file and kind of structures with a short fit.

    Args:
        frames: structures with their results in eV and Å
        files: name of the file of each structure
        stress: False if the stress is not fitted

    Returns:
        One sentence for each part of the data that disagrees; none if the data cannot tell.

    Raises:
        QuorumError: the stress is clearly in another order or unit than ASE's, which is not stated.
    """
    by_file: dict[str, list[Atoms]] = {}
    for atoms, file in zip(frames, files, strict=True):
        by_file.setdefault(file, []).append(atoms)
    findings = [f"{file}: {text}" for file, own in by_file.items() if (text := _lengths_of(own))]
    if findings:  # all else would follow from it
        return findings[:_MOST_FINDINGS]
    keys = [(f, g, _zeros_of(a)) for a, f, g in zip(frames, files, groups_of(frames), strict=True)]
    chosen, sizes = _sample(frames, keys), Counter(keys)
    frames, keys = [frames[k] for k in chosen], [keys[k] for k in chosen]
    stress_GPa = EV_A3_GPA * np.array([_stress(atoms) for atoms in frames]).reshape(-1, 6)
    has_stress = np.isfinite(stress_GPa.sum(axis=1)) & stress
    if (len({*keys}) < 2 and not has_stress.any()) or (fit := short_fit(frames)) is None:
        return []
    cells = np.unique([repr(key) for key in keys], return_inverse=True)[1]
    parts = _parts(keys, sizes)
    elements = np.unique(np.concatenate([atoms.numbers for atoms in frames]))
    shares = np.array([(a.numbers[:, None] == elements).mean(axis=0) for a in frames])
    findings, weights = _energy_zeros(frames, fit, shares, cells, parts, files=[k[0] for k in keys])
    if has_stress.any():
        periodic = [atoms for atoms, has in zip(frames, has_stress, strict=True) if has]
        densities = np.array([len(atoms) / atoms.cell.volume for atoms in periodic])
        terms = -EV_A3_GPA * densities[:, None, None] * fit.virial_terms[has_stress]
        values = stress_GPa[has_stress], terms @ weights, terms @ fit.freedom
        parts = [part._replace(rows=part.rows[has_stress]) for part in parts]
        findings += Stresses(periodic, *values, cells[has_stress], parts).findings(
            shares[has_stress]
        )
    return findings[:_MOST_FINDINGS]


def _lengths_of(frames: Sequence[Atoms]) -> str:
    """Message if the lengths of a file seem to have another unit, and it states none; or ""."""
    is_told = len(frames) >= _FEWEST_FOR_UNIT and not any(map(states_lengths, frames))
    return length_mistake(usual_distance(frames)) if is_told else ""


def _stress(atoms: Atoms) -> Array:
    """(6,) stress in eV/Å³; NaN if the structure has none."""
    tensor = _tensor(atoms)
    return np.full(6, np.nan) if tensor is None else tensor.ravel()[VOIGT]


def _zeros_of(atoms: Atoms) -> str:
    """Label that is exactly 0, as where a converter has filled a gap; "" if there is none."""
    if atoms.calc.results.get("energy") == 0:
        return "energy"
    return "" if _stress(atoms).any() else "stress"


def _sample(frames: Sequence[Atoms], keys: Sequence[_Cell]) -> list[int]:
    """Indices of random structures, equally many of each cell."""
    ranks: dict[int, int] = {}
    sizes: dict[_Cell, int] = {}
    for k in np.random.default_rng(0).permutation(len(frames)).tolist():
        if len(frames[k]) <= MOST_ATOMS and not is_free_atom(frames[k]):
            ranks[k] = sizes[keys[k]] = sizes.get(keys[k], 0) + 1
    most = int(np.clip(_CELL_STRUCTURES * len(sizes), *_SAMPLE_STRUCTURES))
    order = sorted(ranks, key=ranks.__getitem__)[:most]
    n_atoms = np.clip(_SAMPLE_SHARE * sum(map(len, frames)), *_SAMPLE_ATOMS)
    return sorted(order[: 1 + np.searchsorted(np.cumsum([len(frames[k]) for k in order]), n_atoms)])


def _parts(keys: Sequence[_Cell], sizes: Counter[_Cell]) -> list[Part]:
    """All structures, then those of each file, kind and cell. Equal parts stand once.

    Args:
        keys: cell of each structure of the sample
        sizes: number of structures in each cell, in all the data
    """
    files, kinds, zeros = np.array(keys).T
    whole = np.ones(len(keys), dtype=bool)
    of_files = [files == file for file in dict.fromkeys(files)]
    of_kinds = [(f", config_type {kind}", kinds == kind) for kind in dict.fromkeys(kinds)]
    of_zeros = [(f", structures whose {x} is exactly 0", zeros == x) for x in ("energy", "stress")]
    named = [("", rows) for rows in (whole, *of_files)] + of_kinds + of_zeros
    named += [(text, rows & of_file) for of_file in of_files for text, rows in of_kinds]
    parts: dict[bytes, Part] = {}
    for text, rows in named:
        if rows.any():
            size = sum(sizes[key] for key in {keys[k] for k in np.flatnonzero(rows).tolist()})
            parts.setdefault(rows.tobytes(), Part(few(files[rows]) + text, rows, size))
    return [*parts.values()]


def _energy_zeros(
    frames: Sequence[Atoms],
    fit: ShortFit,
    shares: Array,
    cells: Integers,
    parts: Sequence[Part],
    files: Sequence[str],
) -> tuple[list[str], Array]:
    """Messages for parts with another zero of energy, and weights that also fit the energies."""
    energies_eV = np.array([a.calc.results.get("energy", np.nan) / len(a) for a in frames])
    known = np.isfinite(energies_eV)
    if not known.any():
        return [], fit.weights
    terms, freedom = fit.energy_terms[known], DOUBT * fit.freedom
    off_eV = energies_eV[known] - terms @ fit.weights
    residuals = Residuals(off_eV, terms @ freedom, shares[known], cells[known], _LEAST_NOISE_EV)
    weights = fit.weights + freedom @ residuals.correction()
    parts = smallest_first(parts)
    # Differences of energy between unlike parts are no better than the forces that lead there.
    fitted_eV = terms @ weights
    fitted_eV -= shares[known] @ np.linalg.lstsq(shares[known], fitted_eV, rcond=1e-8)[0]
    errors = np.nan_to_num(fit.force_errors[known], nan=float(np.nanmedian(fit.force_errors)))
    masks = [part.rows[known] for part in parts]
    doubts_eV = [
        abs(fitted_eV[rows].mean() - fitted_eV[~rows].mean()) * errors[rows].mean() / 2
        if 0 < rows.sum() < len(rows)
        else 0.0
        for rows in masks
    ]
    findings = []
    for offset in residuals.offsets(masks, _LEAST_OFFSET_EV, doubts_eV):
        name, rows, _ = parts[offset.part]
        others = few(file for file, inside in zip(files, rows, strict=True) if not inside)
        findings.append(
            f"{name}: energies lie {1e3 * abs(offset.value):.0f} ± {1e3 * offset.error:.1f} "
            f"meV/atom {'above' if offset.value > 0 else 'below'} those of like structures in "
            f"{others}, as with other settings of DFT; {Remedy.SAME_ENERGY_ZERO}"
        )
    return findings, weights
