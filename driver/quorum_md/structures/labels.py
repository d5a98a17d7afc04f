"""Energies, forces and stress in files of structures, and properties that identify structures."""

import hashlib
import math
import re
from collections.abc import Mapping, MutableSequence, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ..base.arrays import VOIGT, Array
from ..base.remedies import Remedy
from ..errors import QuorumError, few, warn
from .consistency import check_label_units
from .dft_steps import CONVERGED_KEY
from .label_units import STATEMENT, convert_lengths, label_unit, reordered, stated_order

# --------------------------------------------------------------------------------------------------
# Weights of labels, as files for MACE (``config_energy_weight``) and NEP (``weight``) have them.
#
# A weight of 0 says that a structure lacks this label: its numbers only fill the place.

_KEY = re.compile(r"(?:config_)?(?:(energy|force|stress|virial)s?_)?weight", re.IGNORECASE)


class LabelWeights(NamedTuple):
    """Factors on the squared errors of a structure's labels."""

    energy: float = 1.0
    forces: float = 1.0
    stress: float = 1.0
    virial: float = 1.0


@lru_cache(maxsize=4096)
def weighted_label(key: str) -> str | None:
    """Label whose weight a key of ``info`` is: "" for all labels, None if it is no weight."""
    match = _KEY.fullmatch(key)
    return None if match is None else (match[1] or "").lower()


def weights_of(atoms: Atoms, where: str = "fit") -> LabelWeights:
    """Weights of a structure's labels, each times that of the whole structure.

    Stress and virial have the same weight unless the structure states both.
    """
    stated: dict[str, float] = {}
    for key, value in atoms.info.items():
        if (label := weighted_label(str(key))) is None:
            continue
        try:
            stated[label] = float(value)
        except (TypeError, ValueError):
            stated[label] = math.nan
        if not 0 <= stated[label] < math.inf:
            raise QuorumError(f"{where}: {key}: got {value}, expected 0 or more; correct it")
    stress = stated.get("stress", stated.get("virial", 1.0))
    own = stated.get("energy", 1.0), stated.get("force", 1.0), stress, stated.get("virial", stress)
    return LabelWeights(*(stated.get("", 1.0) * weight for weight in own))


def fitted_weights(atoms: Atoms) -> tuple[float, float, float]:
    """Weights of energy, forces and stress, which may have been computed from a virial."""
    energy, forces, stress, virial = weights_of(atoms)
    keys = " ".join(str(key).lower() for key in atoms.info if weighted_label(str(key)) is None)
    is_of_virial = virial > 0 and "virial" in keys and ("stress" not in keys or stress == 0)
    return energy, forces, virial if is_of_virial else stress


def without_placeholders(atoms: Atoms) -> Atoms:
    """The structure, or a copy of it without the results that have the weight 0."""
    weights = zip(("energy", "forces", "stress"), fitted_weights(atoms), strict=True)
    absent = {name for name, weight in weights if weight == 0}
    if atoms.calc is None or not absent:
        return atoms
    results = {name: x for name, x in atoms.calc.results.items() if name not in absent}
    atoms = atoms.copy()
    atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms


# --------------------------------------------------------------------------------------------------
# Energies, forces and stress in files of structures, and properties that identify structures.

# --- Labels ---------------------------------------------------------------------------------------


def take_results(
    frames: Sequence[Atoms],
    path: str | Path,
    energy_key: str | None = None,
    forces_key: str | None = None,
    *,
    stress: bool = True,
    needs_energy: bool = True,
) -> tuple[str, ...]:
    """Find the energies, forces and stress in a file, and make them results of its structures.

    The structures get a calculator of ASE with energies in eV, forces in eV/Å and stress in eV/Å³.
    Numbers in other units are converted if the file states these, see `label_units`. A label with
    the weight 0, as in ``config_stress_weight=0``, is left out.

    Args:
        frames: all structures of the file. Steps of DFT that have not converged are removed from
            this list, with a warning.
        energy_key, forces_key: names of the energies and forces in the file. None finds them in any
            letter case, if there is only one choice; names with the word REF or DFT come
            first. ``forces_key=""`` leaves out forces and stress.
        stress: True to read the stress
        needs_energy: True to remove structures whose energy has the weight 0, with a warning

    Returns:
        The names of these quantities in the file, and of their weights. Forces and stress have the
        same source as the energies.

    Raises:
        QuorumError: there is no energy, or several; an energy is missing or not finite; or
            energies, forces and stress cannot have the same units, see `consistency`.
    """
    given = {key: name for key, name in ((energy_key, "energy"), (forces_key, "forces")) if key}
    units: dict[str, str] = {}
    indices = keep_usable(frames, path, needs_energy)
    try:
        numbers = [_numbers(atoms, given, units) for atoms in frames]
    except QuorumError as error:
        raise QuorumError(f"{path}: {error}") from error
    names = {key: name for labels in numbers for key in labels if (name := _parse(key))}
    if not names and not units and energy_key in (None, "E") and _is_of_cp2k(frames, path):
        raise QuorumError(
            f"{path}: has CP2K's positions, with E in hartree and no forces; give the folder with "
            "this file, the forces and the log"
        )
    keys = {"energy": [energy_key] if energy_key else _energies(names, numbers, path)}
    if forces_key != "":
        source = name.source if (name := _parse(keys["energy"][0])) else ""
        for quantity in ("forces", "stress", "virial") if stress else ("forces",):
            keys[quantity] = _beside(quantity, source, names)
        others = [key for key, name in names.items() if name.quantity == "forces"]
        if forces_key:
            keys["forces"] = [forces_key]
        elif others and not keys["forces"]:
            raise QuorumError(
                f"{path}: forces: got {', '.join(others)}, expected some that belong to "
                f"{keys['energy'][0]}; {Remedy.FORCES_KEY}"
            )
    called: dict[str, str] = {}
    for i, atoms, labels in zip(indices, frames, numbers, strict=True):
        results: dict[str, Any] = {}
        weights = weights_of(atoms)
        for quantity, candidates in keys.items():
            if (key := _first(candidates, labels)) and getattr(weights, quantity) > 0:
                results[quantity] = labels[key]
                called.setdefault(quantity, key)
        if "energy" not in results and weights.energy > 0:
            expected = keys["energy"][0]
            raise QuorumError(
                f"{path}: structure {i} has no {expected!r} in eV; {Remedy.ENERGY_KEY}"
            )
        if "energy" in results:
            results["energy"] = float(results["energy"])
        if not np.isfinite(results.get("energy", 0.0)):
            raise QuorumError(f"{path}: energy of structure {i} is {results['energy']}; remove it")
        virial = results.pop("virial", None)
        if "stress" not in results and virial is not None and atoms.cell.rank == 3:
            results["stress"] = -virial / atoms.get_volume()
        if np.size(results.get("stress", ())) == 9:
            results["stress"] = np.ravel(results["stress"])[VOIGT]
        atoms.calc = SinglePointCalculator(atoms, **results)
    if forces_key != "":
        check_label_units(frames, str(path))
    if "stress" in called:
        called.pop("virial", None)
    found = [f"{key} in {units[key]}" if key in units else key for key in called.values()]
    weighted = (key for a in frames for key in a.info if weighted_label(str(key)) is not None)
    return (*found, *dict.fromkeys(weighted))


def _is_of_cp2k(frames: Sequence[Atoms], path: str | Path) -> bool:
    """Return whether a file has the name or the comments of CP2K's file of positions."""
    return Path(path).match("*-pos-*.xyz*") or any({"i", "E"} <= {*a.info} for a in frames)


def keep_usable(frames: Sequence[Atoms], path: str | Path, needs_energy: bool) -> list[int]:
    """Prepare the structures of a file for any fit: `_remove_unusable`, and lengths in Å."""
    indices = _remove_unusable(frames, path, needs_energy)
    for atoms in frames:
        convert_lengths(atoms, str(path))
    return indices


def _remove_unusable(frames: Sequence[Atoms], path: str | Path, needs_energy: bool) -> list[int]:
    """Remove structures without usable results from a list; return the indices of the others."""
    reasons: dict[tuple[str, str], list[int]] = {}  # by fault and cure
    for k, atoms in enumerate(frames):
        weights = weights_of(atoms, f"{path}: structure {k}")
        if not atoms.info.get(CONVERGED_KEY, True):
            cure = "compute them with a larger NELM, electron_maxstep, MAX_SCF or sc_iter_limit"
            fault = "electronic steps have not converged", cure
            reasons.setdefault(fault, []).append(k)
        elif needs_energy and weights.energy == 0:
            reasons.setdefault(("energies have the weight 0", "give others"), []).append(k)
    removed = {k for indices in reasons.values() for k in indices}
    kept = [k for k in range(len(frames)) if k not in removed]
    for (reason, cure), indices in reasons.items():
        which = f"{len(indices)} of {len(frames)} structures ({few(map(str, indices))})"
        if not kept or not isinstance(frames, MutableSequence):
            raise QuorumError(f"{path}: {reason} in {which}; {cure}")
        warn(f"{path}: {reason} in {which}, which are left out")
    if removed and isinstance(frames, MutableSequence):
        frames[:] = [frames[k] for k in kept]
    return kept


def has_energy(atoms: Atoms) -> bool:
    """Return whether a structure has an energy under any name that `take_results` knows."""
    results = atoms.calc.results if atoms.calc is not None else {}
    named = ((_parse(key), value) for key, value in (atoms.info | results).items())
    return any(name and name.quantity == "energy" and not np.ndim(x) for name, x in named)


def _first(keys: Sequence[str], labels: Mapping[str, Array]) -> str:
    return next((key for key in keys if key in labels), "")


# --- Names of labels ------------------------------------------------------------------------------

_WORD = re.compile(r"energ(?:y|ies)|forces?|stress(?:es)?|virials?", re.IGNORECASE)
_QUANTITIES = {"en": "energy", "fo": "forces", "st": "stress", "vi": "virial"}
_UNITS = {"energy": "eV", "forces": "eV/Å", "stress": "eV/Å^3", "virial": "eV"}
# words in names that do not belong to the source, and words of energies that are not labels
_VARIANTS = {"tot", "total", "pot", "potential", "free", "corrected", "uncorrected", "final"}
_OTHER = {"kinetic", "sigma", "weight", "std", "error", "cutoff", "tolerance"}
_REFERENCE = {"ref", "reference", "dft"}  # words of the source that comes first


class _Name(NamedTuple):
    """Parts of a label's name, such as ``dft_free_energy``."""

    quantity: str  # energy, forces, stress or virial
    source: str  # here "dft"; "" if the name has none
    variant: str  # here "free"
    unit: str  # such as "GPa" in ``stress_GPa``


@lru_cache(maxsize=4096)
def _parse(key: str) -> _Name | None:
    """Split a name in any letter case into its parts; None if it is not that of a label."""
    word = _WORD.search(key)
    if word is None:
        return None
    quantity = _QUANTITIES[word[0][:2].lower()]
    before, after = key[: word.start()], key[word.end() :]
    unit = after.strip("_- ").replace("per_atom", "eV/atom").replace("_", "/")
    try:
        label_unit(unit, quantity)
    except QuorumError:
        unit = ""
    parts = re.findall("[A-Z]*[a-z0-9]+|[A-Z]+", before if unit else f"{before} {after}")
    words = {part.lower() for part in parts}
    source, variant = ("_".join(sorted(x)) for x in (words - _VARIANTS, words & _VARIANTS))
    return None if words & _OTHER else _Name(quantity, source, variant, unit)


def _numbers(
    atoms: Atoms, quantities: Mapping[str, str], units: dict[str, str]
) -> dict[str, Array]:
    """Numbers of a structure that may be labels, by their names, in eV and Å.

    If ``info`` states a unit or an order of the stress, the numbers are converted in the structure
    too, and so is the statement.

    Args:
        quantities: quantity of each name that the user has given
        units: is filled with the units of converted numbers, by name
    """
    stated = {}
    for key, unit in atoms.info.items():
        if STATEMENT.search(key) and (name := _parse(re.sub("(?i)[-_ ]?units?$", "", key))):
            stated[name.quantity] = key, str(unit)
    if "energy" in stated:
        key, unit = stated["energy"]
        stated.setdefault("virial", (key, unit.removesuffix("/atom")))
    shapes: dict[str, list[tuple[int, ...]]] = {"energy": [()], "forces": [(len(atoms), 3)]}
    labels, order = {}, stated_order(atoms)
    results = atoms.calc.results if atoms.calc is not None else {}
    for place in (atoms.arrays, atoms.info, results):
        for key, value in [*place.items()]:
            name = _parse(key)
            fits = name and np.shape(value) in shapes.get(name.quantity, [(6,), (9,), (3, 3)])
            if not (fits or key in quantities) or not np.issubdtype(
                np.asarray(value).dtype, np.number
            ):
                continue
            labels[key] = np.asarray(value, dtype=float)
            quantity = quantities.get(key) or (name.quantity if name else "")
            if order and quantity in ("stress", "virial"):
                place[key] = labels[key] = reordered(labels[key], order)
            own = name.unit if name else ""
            _, unit = stated.get(quantity, ("", ""))
            if (own or unit) not in ("", _UNITS[quantity]):
                volume = atoms.get_volume() if atoms.cell.rank == 3 else np.nan
                converter = label_unit(own or unit, quantity)
                labels[key] = converter.convert(labels[key], len(atoms), volume)
                units[key] = own or unit
                if not own:
                    place[key] = labels[key]
    for quantity, (key, _) in stated.items():
        atoms.info[key] = _UNITS[quantity]
    return labels


def _energies(
    names: Mapping[str, _Name], numbers: Sequence[Mapping[str, Array]], path: str | Path
) -> list[str]:
    """Name of the energies in a file, with all its spellings.

    If a file has both an energy and a free energy, the free energy is taken: with smeared
    occupations, the forces are its derivatives. For VASP, GPAW, CASTEP, SIESTA and Octopus, ASE's
    ``energy`` is extrapolated to no smearing. For Quantum ESPRESSO, FHI-aims, ABINIT and CP2K, both
    names have the same number, which fits the forces.
    """
    keys = [key for key, name in names.items() if name.quantity == "energy"]
    keys = [key for key in keys if names[key].unit != "eV/atom"] or keys
    sources = dict.fromkeys(names[key].source for key in keys)
    reference = [source for source in sources if _REFERENCE & {*source.split("_")}]
    # "refpbe" may name the reference and "refit" a model: the user has to choose
    unclear = [source for source in sources if re.search("(^|_)(ref|dft)", source)]
    likely = reference or [x for x in sources if not x or x in unclear] or [*sources]
    keys = [key for key in keys if names[key].source in likely]
    free = [key for key in keys if names[key].variant == "free"]
    plain = [key for key in keys if not names[key].variant] or [k for k in keys if k not in free]
    if len(likely) != 1 or len({names[key].variant for key in plain}) > 1:
        listed = ", ".join(keys) or "none"
        raise QuorumError(f"{path}: energy: got {listed}, expected one; {Remedy.ENERGY_KEY}")
    if not free or not plain:
        return plain or free
    both = [
        (labels.get(_first(free, labels)), labels[p])
        for labels in numbers
        if (p := _first(plain, labels))
    ]
    missing = sum(f is None for f, _ in both)
    if all(f is None or f == energy for f, energy in both):
        return plain
    if missing:
        warn(
            f"{path}: {missing} structures have no {free[0]}, so that {plain[0]} is taken; the "
            "forces belong to the first where occupations are smeared"
        )
    return plain if missing else free


def _beside(quantity: str, source: str, names: Mapping[str, _Name]) -> list[str]:
    """Names of another quantity that belongs to the energies, because it has the same source.

    If all energies have one source, names without a source belong to them too.
    """
    named = sorted((name.variant, key) for key, name in names.items() if name.quantity == quantity)
    same = [(variant, key) for variant, key in named if names[key].source == source]
    n_energies = len({name.source for name in names.values() if name.quantity == "energy"})
    if not same and n_energies <= 1 and len({names[key].source for _, key in named}) == 1:
        same = named
    return [key for variant, key in same if variant == same[0][0]]


# --- Identity of structures -----------------------------------------------------------------------


def digest_of(atoms: Atoms) -> str:
    """Hash of the elements, the cell and the positions, by which a structure is recognised."""
    places = np.rint(1e3 * np.concatenate([atoms.cell.array, atoms.positions])) + 0.0  # no −0
    return hashlib.sha256(atoms.numbers.astype(int).tobytes() + places.tobytes()).hexdigest()[:10]


def is_free_atom(atoms: Atoms) -> bool:
    """Return whether a structure is a single atom, more than 8 Å from its images.

    Its energy is only a reference. A model that was not fitted to it may be wrong by electron
    volts, which shows nothing about its errors for molecules and solids.
    """
    return len(atoms) == 1 and bool((atoms.cell.lengths()[atoms.pbc] > 8.0).all())


def groups_of(frames: Sequence[Atoms]) -> list[str]:
    """``config_type`` of each frame, in any letter case; "ungrouped" if it has none."""
    named = [{key.lower(): name for key, name in atoms.info.items()} for atoms in frames]
    return [str(info.get("config_type", "ungrouped")) for info in named]
