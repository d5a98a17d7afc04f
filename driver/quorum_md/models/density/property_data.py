"""Training data of properties: their files, the units of their labels, and their sizes."""

import math
import re
from collections.abc import Sequence
from typing import Any

import numpy as np
from ase import Atoms
from ase.formula import Formula
from metatomic.torch import ModelOutput

from ...base import electric
from ...base.arrays import Array
from ...errors import QuorumError, few, warn
from ...structures.labels import keep_usable
from ...structures.lengths import COLLAPSED, length_mistake, usual_distance
from ...structures.outliers import lengths_of
from ...structures.read import read_frames

_VACUUM_A = 8.0  # a thinner layer without atoms may be a pore of a solid


def read_labelled(path: str, name: str, kind: str | None, **stated: Any) -> list[Atoms]:
    """Read the structures of a file for a fit of the property `name`, with lengths in Å.

    Structures whose DFT has not converged, or whose weight is 0, are left out with a warning.

    Args:
        kind: that of `fit_tensor`; None for `fit_property`.
        stated: facts that the file lacks, as for `read_frames`.
    """
    if kind in electric.UNITS and stated.get("units") == "atomic":
        raise QuorumError(
            f"--units atomic: is for data of n2p2, which have no {kind}; give --property-unit "
            "atomic, and for lengths in bohr state length_unit=bohr in the file"
        )
    frames = read_frames(path, **stated)
    indices = keep_usable(frames, path, needs_energy=False)
    if (distance := usual_distance(frames)) < COLLAPSED:
        raise QuorumError(f"{path}: {length_mistake(distance)}")
    if mistake := lengths_of(frames):
        warn(f"{path}: {mistake}")
    pattern = f"(config_)?({re.escape(name)}_|{kind}_)?weight"
    weights = [[*_matching(atoms, pattern).values()] for atoms in frames]
    absent = [k for k, own in zip(indices, weights, strict=True) if "0" in own or "0.0" in own]
    if len(absent) == len(frames):
        raise QuorumError(f"{path}: {name} has the weight 0 in all structures; give others")
    if absent:
        which = f"{len(absent)} structures ({few(map(str, absent))})"
        warn(f"{path}: {name} has the weight 0 in {which}, which are left out")
    if len({tuple(own) for k, own in zip(indices, weights, strict=True) if k not in absent}) > 1:
        warn(f"{path}: weights other than 0 are not used in a fit of a property")
    return [atoms for k, atoms in zip(indices, frames, strict=True) if k not in absent]


def named(atoms: Atoms, name: str) -> Any:
    """A number or array of the file; ASE keeps some, such as charges, as results."""
    results = atoms.calc.results if atoms.calc is not None else {}
    return {**results, **atoms.arrays, **atoms.info}.get(name)


def _matching(atoms: Atoms, pattern: str) -> dict[str, str]:
    """Items of ``info`` as text, whose keys match a pattern in any letter case."""
    return {k: str(x) for k, x in atoms.info.items() if re.fullmatch(pattern, str(k), re.I)}


# --- Units ----------------------------------------------------------------------------------------


def _statements(atoms: Atoms, name: str, kind: str | None, unit: str) -> dict[str, str]:
    """Units of a structure's labels, by what states them: --property-unit, or the file."""
    words = [re.escape(name)]
    if kind in electric.UNITS:  # dipole_unit belongs to a label "dipole", if there is one
        spellings = kind, kind.replace("polaris", "polariz")
        words += [word for word in spellings if named(atoms, word) is None]
    stated = _matching(atoms, f"({'|'.join(words)})[-_ ]?units?")
    if kind in electric.UNITS and (ending := re.search("_([Dd]ebye|au)$", name)):
        stated[f"the name {name}"] = ending[1]
    return stated | ({"--property-unit": unit} if unit else {})


def _conflict(where: str, stated: dict[str, str]) -> QuorumError:
    found = ", ".join(f"{unit} by {source}" for source, unit in stated.items())
    return QuorumError(f"{where}: is in {found}, expected one unit; correct the wrong one")


def electric_factors(
    frames: Sequence[Atoms], name: str, kind: str, unit: str, per_atom: bool
) -> tuple[Array, str]:
    """Factors (n,) from the labels of each structure to e Å or Å³, and a text on their units."""
    factors, texts = [], []
    for index, atoms in enumerate(frames):
        where = f"structure {index}: {name}"
        volume_A3 = atoms.cell.volume if atoms.pbc.all() and not per_atom else None
        stated = _statements(atoms, name, kind, unit)
        sizes = [
            electric.unit_size(kind, own, f"structure {index}: {source}", volume_A3)
            for source, own in stated.items()
        ]
        if len({*sizes}) > 1:
            raise _conflict(where, stated)
        factors.append(sizes[0] if sizes else 1.0)
        assumed = f"{electric.UNITS[kind]} (assumed; else give --property-unit)"
        texts.append(next((f"{own} ({source})" for source, own in stated.items()), assumed))
    return np.array(factors), " and ".join(dict.fromkeys(texts))


def common_unit(frames: Sequence[Atoms], name: str, unit: str = "") -> str:
    """The one unit that is stated for labels that are not converted; "" if none is."""
    sources: dict[str, str] = {}
    for index, atoms in enumerate(frames):
        for source, own in _statements(atoms, name, None, unit).items():
            place = f"{source} of structure {index}" if source in atoms.info else source
            sources.setdefault(own, place)
    if len(sources) > 1:
        raise _conflict(name, {source: own for own, source in sources.items()})
    return next(iter(sources), "")


def declarable(name: str, unit: str) -> str:
    """A unit if a metatomic file can declare it; else "", with a warning."""
    try:
        ModelOutput(unit=unit)
    except (ValueError, RuntimeError):
        warn(f"{name}: stays in {unit}, but metatomic lacks this unit, so the model states none")
        return ""
    return unit


# --- Sizes ----------------------------------------------------------------------------------------


def is_molecule(atoms: Atoms) -> bool:
    """Return whether a structure has vacuum on all sides, also if it is in a periodic box."""
    if not atoms.pbc.any():
        return True
    reciprocal = np.linalg.inv(atoms.cell.complete())[:, atoms.pbc]
    fractions = np.sort(atoms.positions @ reciprocal % 1, axis=0)
    gaps = np.diff(fractions, axis=0, append=fractions[:1] + 1).max(axis=0)
    return bool((gaps / np.linalg.norm(reciprocal, axis=0) > _VACUUM_A).all())


def rms(values: Array) -> float:
    """Root mean square of the lengths of rows."""
    return math.sqrt((values**2).sum() / len(values))


def dipole_size(frames: Sequence[Atoms], dipoles: Array, has_ions: bool) -> str:
    """A text on the size of the dipoles (n, 3) of structures in e Å.

    Args:
        has_ions: True if they lack the dipole of the formal charges, whose zero is arbitrary.
    """
    dipoles_D = dipoles / electric.DEBYE_E_A
    bulk = [k for k, atoms in enumerate(frames) if atoms.pbc.all() and not is_molecule(atoms)]
    if not bulk:
        return f"the dipole of a structure is {rms(dipoles_D):.3g} debye (rms)"
    volumes_A3 = np.array([[frames[k].cell.volume] for k in bulk])
    size = f"{rms(dipoles[bulk] / volumes_A3) * electric.E_A2_C_M2:.3g} C/m²"
    if has_ions:
        return f"the polarisation beyond that of the formal charges is {size} (rms)"
    units = [Formula.from_list([*frames[k].symbols]).reduce() for k in bulk]
    each_D = rms(dipoles_D[bulk] / np.sqrt([[n] for _, n in units]))
    return (
        f"the polarisation is {size} (rms), as of randomly oriented dipoles of {each_D:.3g} debye "
        f"for each {units[0][0]:hill}"
    )


def polarisability_size(frames: Sequence[Atoms], tensors_A3: Array) -> str:
    """A text on the size of the polarisabilities (n, 9) of structures."""
    means_A3 = tensors_A3[:, ::4].mean(axis=1)
    text = f"the mean polarisability is {means_A3.sum() / sum(map(len, frames)):.3g} Å³ per atom"
    if bulk := [k for k, atoms in enumerate(frames) if atoms.pbc.all() and not is_molecule(atoms)]:
        density = np.mean([means_A3[k] / frames[k].cell.volume for k in bulk])
        text += f", or ε∞ = {1 + 4 * np.pi * density:.3g}"
    return text
