"""Detection of wrong units and signs, by comparing energies, forces and stress with each other.

Forces and stress are derivatives of the energy, so that any two of them can be compared:

1. The energies of two similar structures differ by the work between them, to third order:
       ΔE = −½ (F₁ + F₂)·Δr + ½ (V₁σ₁ + V₂σ₂) : ε
2. If there are no similar structures, a pair potential is fitted to the forces. It predicts how
   energies and stress vary among structures of one composition.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..errors import QuorumError, warn
from ..neighbours import NeighborList, complete_cells, periodic_box, perpendicular_widths
from ..units import HARTREE_EV
from .label_units import STATEMENT, label_unit
from .lengths import COLLAPSED, length_mistake, usual_distance

# largest differences between similar structures: rms displacement of the atoms, and strain
_NEAR_A, _NEAR_STRAIN = 0.3, 0.05
_MOST_PAIRS = 1000
# smaller changes of energy count as noise: per atom, and relative to the usual change
_LEAST_CHANGE_EV, _SMALL = 2e-3, 0.2
# cutoff and number of functions of the pair potential
_CUTOFF_A, _MOST_FUNCTIONS = 4.0, 600
_STILL_EV_A = 0.15  # forces in relaxed structures are smaller
# limits on the structures, on the atoms to which the potential is fitted, and on those compared
_MOST_STRUCTURES, _FITTED_ATOMS, _COMPARED_ATOMS = 300, 1000, 10_000
_VOIGT = [0, 5, 4, 5, 1, 3, 4, 3, 2]
# possible mistakes with units, the most common first
_ENERGIES = [{"energy": unit} for unit in ("eV/atom", "hartree", "rydberg", "kcal/mol", "kJ/mol")]
_FORCES = [
    *({"forces": unit} for unit in ("-eV/Å", "hartree/bohr", "rydberg/bohr", "hartree/Å")),
    {"forces": "kcal/mol/Å"},
    {"energy": "hartree", "forces": "hartree/bohr"},
]
_STRESS = [
    {"stress": sign + unit}
    for sign in ("", "-")
    for unit in ("eV/Å^3", "GPa", "kbar", "bar", "hartree/bohr^3", "rydberg/bohr^3", "eV")
]
_MISTAKES = {  # for each quantity, and the source that implies it
    ("energy", "forces"): _ENERGIES + _FORCES,
    ("stress", "energy"): _STRESS + _ENERGIES,
    ("stress", "forces"): _STRESS,
}


@dataclass(frozen=True)
class Comparison:
    """Comparison of given energies or stresses with those that follow from another quantity.

    If there are ``kinds``, only the variation within a kind is compared, without its linear
    dependence on the volume.
    """

    quantity: str  # energy or stress
    source: str  # quantity from which the implied values follow
    given: Array  # (n, w) values in the file
    implied: Array  # (n, w) values that follow from the source
    n_atoms: Array  # (n, 1)
    volume_A3: Array  # (n, 1)
    kinds: Integers | None  # (n,)
    correlation: float  # least correlation of related numbers
    chance: float  # largest probability that unrelated numbers have this correlation
    limit: float  # largest factor between the two in good data

    def ratio(self, **units: str) -> float:
        """Ratio of given to implied values in these units; 0 if they are not correlated."""
        from scipy.special import stdtr

        both = {self.quantity: self.given, self.source: self.implied}
        for name, unit in units.items():
            both[name] = label_unit(unit, name).convert(both[name], self.n_atoms, self.volume_A3)
        given, implied = both[self.quantity], both[self.source]
        n_independent = len(given)
        if self.kinds is not None:
            volume = self.volume_A3[:, 0]
            (given, implied), n_independent = _within(self.kinds, volume, given, implied)
        given, implied = given.ravel(), implied.ravel()
        sizes = np.sqrt([given @ given, implied @ implied])
        if not sizes.all():
            return 0.0
        correlation = float(given @ implied / sizes.prod())
        # a few large values may agree by chance
        share = ((given / sizes[0]) ** 2 + (implied / sizes[1]) ** 2) / 2
        freedom = n_independent / len(given) / (share @ share) - 1
        if freedom <= 0 or abs(correlation) < self.correlation:
            return 0.0
        t = abs(correlation) * np.sqrt(freedom / max(1 - correlation**2, 1e-12))
        if 2 * stdtr(freedom, -t) > self.chance:
            return 0.0
        return float(np.copysign(sizes[0] / sizes[1], correlation))

    def mistake(self) -> str:
        """Message for a likely mistake with units; "" if values agree or none explains them."""
        ratio = self.ratio()
        if 1 / self.limit < ratio < self.limit:
            return ""
        mistakes = _MISTAKES[self.quantity, self.source]
        ratios = np.array([max(self.ratio(**units), 1e-99) for units in mistakes])
        error = abs(np.log(ratios)) / np.log(self.limit)
        # among equally likely mistakes, the most common comes first
        order = np.argsort(np.round(2 * error), kind="stable")[:3]
        likely = [mistakes[k] for k in order if error[k] < 1]
        if not likely:
            return ""
        verb = {"energy": "energies vary", "stress": "stress varies"}[self.quantity]
        source = "energies" if self.source == "energy" else self.source
        factor = f"{ratio:.4g} times as much" if ratio else "otherwise"
        reasons = [" and ".join(_noun(*unit) for unit in units.items()) for units in likely]
        example = " ".join(f"{name}_unit={unit}" for name, unit in likely[0].items())
        return (
            f"{verb} {factor} {'as' if ratio else 'than'} the {source} imply, as with "
            f"{' or '.join(reasons)}; state the right unit in the file, as {example}"
        )


def _within(kinds: Integers, volume: Array, *columns: Array) -> tuple[list[Array], int]:
    """Subtract from columns (n, w) the mean of each kind and its linear dependence on the volume.

    Returns:
        The remaining columns, and the number of independent rows.
    """
    remaining, n_independent = [np.zeros_like(x) for x in columns], 1
    for rows in (np.flatnonzero(kinds == k) for k in range(kinds.max() + 1)):
        v = volume[rows] / volume[rows].mean() - 1
        size = float(v @ v)
        rank = 2 if size > 1e-9 else 1
        n_independent += max(0, len(rows) - rank)
        for x, rest in zip(columns, remaining, strict=True):
            if len(rows) > rank:
                rest[rows] = x[rows] - x[rows].mean(axis=0)
                rest[rows] -= np.outer(v, v @ x[rows] / size) if rank == 2 else 0.0
    return remaining, n_independent


def _noun(quantity: str, unit: str) -> str:
    """Text for numbers in a wrong unit, such as "stress in kbar of the other sign"."""
    subject = "energies" if quantity == "energy" else quantity
    if unit == "eV/atom":
        return f"{subject} per atom"
    if quantity == "stress" and unit.endswith("eV"):  # the virial is −V σ
        return "a virial of the other sign" if unit == "eV" else "a virial"
    where = "" if unit in ("-eV/Å", "-eV/Å^3") else f" in {unit.removeprefix('-')}"
    return f"{subject}{where} of the other sign" if unit[0] == "-" else f"{subject}{where}"


def check_label_units(frames: Sequence[Atoms], where: str) -> None:
    """Raise QuorumError if energies, forces and stress cannot all be in eV and Å.

    If ``info`` states a unit, as ``stress_unit``, it is only a warning.
    """
    stated = any(STATEMENT.search(key) for atoms in frames for key in atoms.info)
    if (distance := usual_distance(frames)) < COLLAPSED:
        raise QuorumError(f"{where}: {length_mistake(distance)}")
    frames = [atoms for atoms in frames if "energy" in atoms.calc.results and is_sound(atoms)]
    unknown = {"energy", "stress"}
    message = ""
    for comparison in (c for compare in (near_structures, pair_potential) for c in compare(frames)):
        if comparison.quantity in unknown:
            message = comparison.mistake()
            unknown -= {comparison.quantity} if comparison.ratio() else set()
        if message or not unknown:
            break
    if frames and not message:
        elements = np.unique(np.concatenate([a.numbers for a in frames])).astype(float)
        counts = np.array([(a.numbers[:, None] == elements).sum(axis=0) for a in frames], float)
        energies = np.array([a.calc.results["energy"] for a in frames])
        message = _per_atom(counts, energies) or _other_energies(elements, counts, energies)
    if message and (lengths := length_mistake(distance)):  # they may be the cause
        message = f"{lengths}; else {message}"
    if message and not stated:
        raise QuorumError(f"{where}: {message}")
    if message:
        warn(f"{where}: {message}")


def better_unit(energies: Array, others_eV: Array, composition: Array) -> str:
    """Find a unit in which energies agree much better than in eV with others for the structures.

    Constant energies per element may differ.

    Args:
        energies: (n,) energies in an unknown unit
        others_eV: (n,) energies of the same structures in eV
        composition: (n, S) number of atoms of each element

    Returns:
        The unit, or "" if none is five times better than eV.
    """
    n_atoms = composition.sum(axis=1)
    share = composition / n_atoms[:, None]
    if len(energies) < composition.shape[1] + 5:
        return ""

    def size(per_atom: Array) -> float:
        """Norm of energies per atom (n,) without the part that depends only on the elements."""
        of_elements = share @ np.linalg.lstsq(share, per_atom, rcond=1e-8)[0]
        return float(np.linalg.norm(per_atom - of_elements))

    def in_eV(unit: str) -> Array:
        return label_unit(unit, "energy").convert(energies, n_atoms, 1.0) / n_atoms

    def error(unit: str) -> float:
        return size(in_eV(unit) - others_eV / n_atoms)

    best = min((units["energy"] for units in _ENERGIES), key=error)
    # the second condition excludes units that are merely small, and so make all energies small
    agrees = error(best) < error("eV") / 5 and error(best) < size(in_eV(best)) / 2
    return best if agrees else ""


def is_sound(atoms: Atoms) -> bool:
    """Return whether neighbours can be found: positions are finite, and the cell is not flat."""
    if not np.isfinite(atoms.positions).all() or not np.isfinite(atoms.cell.array).all():
        return False
    if not atoms.pbc.any():
        return True
    cell = complete_cells(periodic_box(atoms)[None])
    return abs(np.linalg.det(cell[0])) > 1e-3 and perpendicular_widths(cell).min() > 1.0


def _per_atom(counts: Array, energies: Array) -> str:
    """Message for energies that seem to be per atom, as they do not grow with the size; or ""."""
    if len(energies) < 2 * counts.shape[1] + 5:
        return ""
    residuals = [
        np.linalg.norm(energies - x @ np.linalg.lstsq(x, energies, rcond=1e-8)[0])
        for x in (counts, counts / counts.sum(axis=1, keepdims=True))
    ]
    if not residuals[1] < 0.1 * residuals[0]:
        return ""
    return "energies do not grow with the number of atoms; state energy_unit=eV/atom in the file"


def _other_energies(elements: Array, counts: Array, energies: Array) -> str:
    """Message for total energies of all electrons in another unit than eV; or "".

    The energy of a neutral atom is −0.7687 Z^(7/3) + Z²/2 − 0.2699 Z^(5/3) hartree, to 1 % from
    carbon on. This is J. Schwinger's formula, as in B.-G. Englert, arXiv:1907.04751.
    """
    atomic = -0.768745 * elements ** (7 / 3) + 0.5 * elements**2 - 0.269900 * elements ** (5 / 3)
    whole = float(np.median(energies / (counts @ atomic)))
    by_element, _, rank, _ = np.linalg.lstsq(counts, energies)
    accuracy = np.select([elements < 3, elements < 6], [0.25, 0.1], 0.04)
    for unit in ("kcal/mol", "kJ/mol", "hartree"):
        expected = HARTREE_EV / label_unit(unit, "energy").size
        matches = abs(whole / expected - 1) < 0.03
        if unit == "hartree":  # energies of valence electrons in eV may be as large
            known = 1 < len(elements) == rank
            matches = known and bool((abs(by_element / atomic - 1) < accuracy).all())
        if matches:
            return (
                f"energies are those of all electrons in {unit}, expected eV; state energy_unit="
                f"{unit} in the file, and forces_unit"
            )
    return ""


def get_stress_tensor(atoms: Atoms) -> Array | None:
    """(3, 3) stress of a periodic structure; None if it has none."""
    stress = atoms.calc.results.get("stress")
    if stress is None or not all(atoms.pbc):
        return None
    return np.reshape(stress if np.size(stress) == 9 else np.asarray(stress)[_VOIGT], (3, 3))


def near_structures(frames: Sequence[Atoms]) -> Iterator[Comparison]:
    """Compare similar structures: energies with the work of the forces in equal cells, and the
    stress with energies in cells that differ."""
    last: dict[bytes, Atoms] = {}
    pairs = []
    for atoms in frames:
        kind = atoms.numbers.tobytes() + atoms.pbc.tobytes()
        if kind in last:
            pairs.append((last[kind], atoms))
        last[kind] = atoms
    chosen = np.random.default_rng(0).permutation(len(pairs))[:_MOST_PAIRS]
    rows = [row for k in chosen if (row := work(*pairs[k]))]
    for quantity, source in (("energy", "forces"), ("stress", "energy")):
        numbers = np.array([row[1:] for row in rows if row[0] == quantity]).reshape(-1, 4)
        numbers = numbers[(numbers[:, :2] != 0).all(axis=1)]
        usual = np.sqrt((numbers[:, :2] ** 2).mean(axis=0)) if len(numbers) else np.zeros(2)
        if usual.max() < _LEAST_CHANGE_EV:
            continue
        numbers = numbers[(abs(numbers[:, :2]) > _SMALL * usual).any(axis=1)]
        given, implied, n_atoms, volume = numbers.T[:, :, None]
        # all pairs of structures get the same weight
        weight = 1 / (abs(given) / np.median(abs(given / implied)) + abs(implied))
        both = weight * given, weight * implied
        yield Comparison(quantity, source, *both, n_atoms, volume, None, 0.9, 0.01, limit=1.75)


def work(first: Atoms, second: Atoms) -> tuple[str, float, float, int, float] | None:
    """Compare two structures.

    Returns:
        None if they are too different; else quantity, given and implied difference per atom, number
        of atoms and volume for a `Comparison`.
    """
    cells = np.array([complete_cells(periodic_box(a)[None])[0] for a in (first, second)])
    cell = cells.mean(axis=0)
    places = [a.positions @ np.linalg.inv(h) for a, h in zip((first, second), cells, strict=True)]
    moved = places[1] - places[0]
    moved = (moved - np.rint(moved) * first.pbc) @ cell
    strain = np.linalg.solve(cell, cells[1] - cells[0])
    distance = np.sqrt((moved**2).sum(axis=1).mean())
    forces = [a.calc.results.get("forces") for a in (first, second)]
    known = all(f is not None for f in forces)
    if distance > (_NEAR_A if known else 1e-3) or abs(strain).max() > _NEAR_STRAIN:
        return None
    n_atoms, volume = len(first), abs(float(np.linalg.det(cell)))
    work = -0.5 * float((sum(forces) * moved).sum()) if known else 0.0
    change = float(second.calc.results["energy"] - first.calc.results["energy"])
    if abs(strain).max() < 1e-6:
        return ("energy", change / n_atoms, work / n_atoms, n_atoms, volume) if known else None
    stresses = [get_stress_tensor(a) for a in (first, second)]
    # the third order of the displacements is a part of the second, and may hide the strain
    second_order = 0.5 * abs(float(((forces[1] - forces[0]) * moved).sum())) if known else 0.0
    is_hidden = abs(change - work) < second_order * distance / _NEAR_A
    if is_hidden or any(stress is None for stress in stresses):
        return None
    strained = [a.get_volume() * x for a, x in zip((first, second), stresses, strict=True)]
    given = 0.5 * float((sum(strained) * strain).sum())
    return "stress", given / n_atoms, (change - work) / n_atoms, n_atoms, volume


def pair_potential(frames: Sequence[Atoms]) -> Iterator[Comparison]:
    """Compare energies and stress with those of a pair potential that is fitted to the forces."""
    labelled = [a for a in frames if len(a) > 1 and "forces" in a.calc.results]
    order = np.random.default_rng(0).permutation(len(labelled))[:_MOST_STRUCTURES]
    sizes = np.cumsum([len(labelled[k]) for k in order])
    n_fitted, n_compared = 1 + np.searchsorted(sizes, (_FITTED_ATOMS, _COMPARED_ATOMS))
    chosen = [labelled[k] for k in order[:n_compared]]
    if len(chosen) < 3:
        return
    elements = np.unique(np.concatenate([a.numbers for a in chosen]))
    pairs = [_Pairs(atoms, elements) for atoms in chosen]
    columns = np.concatenate([p.force_columns() for p in pairs[:n_fitted]])
    forces = np.concatenate([a.calc.results["forces"].ravel() for a in chosen[:n_fitted]])
    scale = np.sqrt((columns**2).sum(axis=0)) + 1e-9
    columns = columns / scale  # they are integers if no atoms are within the cutoff
    square = columns.T @ columns + 1e-3 * np.eye(len(scale))
    weights = np.linalg.solve(square, columns.T @ forces) / scale

    energies, stresses = [], []
    for atoms, p in zip(chosen, pairs, strict=True):
        energy_eV, virial_eV = p.energy_and_virial(weights)
        energies.append([atoms.calc.results["energy"] / len(atoms), energy_eV / len(atoms)])
        if (stress := get_stress_tensor(atoms)) is not None:
            stresses.append([stress.ravel(), -virial_eV.ravel() / atoms.get_volume()])
    names = [f"{a.info.get('config_type')} {a.symbols.formula:hill}" for a in chosen]
    kinds = np.unique(names, return_inverse=True)[1]
    n_atoms = np.array([[len(a)] for a in chosen], dtype=float)
    volume = np.array([[a.get_volume() if a.cell.rank == 3 else 1.0] for a in chosen])

    def compare(quantity: str, numbers: Sequence[Any], rows: Integers, limit: float) -> Comparison:
        given, implied = np.array(numbers).reshape(len(rows), 2, -1).transpose(1, 0, 2)
        kind = np.unique(kinds[rows], return_inverse=True)[1]
        sizes = n_atoms[rows], volume[rows]
        return Comparison(quantity, "forces", given, implied, *sizes, kind, 0.55, 1e-3, limit)

    # energies of relaxed alloys depend on the order of the atoms, which small forces hardly show
    still = np.sqrt(np.mean(forces**2)) < _STILL_EV_A
    comparison = compare("energy", energies, np.arange(len(chosen)), 10.0 if still else 4.0)
    if not still or comparison.ratio() > 0:
        yield comparison
    periodic = np.array(
        [k for k, a in enumerate(chosen) if get_stress_tensor(a) is not None], dtype=int
    )
    if len(periodic):
        yield compare("stress", stresses, periodic, 4.0)


class _Pairs:
    """Pairs of atoms within the cutoff, with radial functions of their distances.

    The pair potential of two elements is Σ_k w_k sin(kπd/r_c)/d (1 − d²/r_c²)³.
    """

    def __init__(self, atoms: Atoms, elements: Integers):
        neighbours = NeighborList(cutoff=_CUTOFF_A, full_list=True, n_threads=1)
        i, j, self._r = neighbours.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijD")
        self._n_atoms, self._first = len(atoms), i.astype(int)
        species = np.searchsorted(elements, atoms.numbers)
        low, high = np.sort([species[self._first], species[j.astype(int)]], axis=0)
        self._kind = high * (high + 1) // 2 + low
        self._n_kinds = len(elements) * (len(elements) + 1) // 2
        d = np.linalg.norm(self._r, axis=1)
        self._u = self._r / d[:, None]
        n_radial = int(np.clip(_MOST_FUNCTIONS // self._n_kinds, 4, 12))
        k = np.pi / _CUTOFF_A * np.arange(1, n_radial + 1)[:, None]
        x2 = (d / _CUTOFF_A) ** 2
        envelope = (1 - x2) ** 3 / d
        slope = -((1 - x2) ** 2) * (1 + 5 * x2) / d**2
        self._value = np.sin(k * d) * envelope  # (functions, pairs)
        self._slope = k * np.cos(k * d) * envelope + np.sin(k * d) * slope

    def force_columns(self) -> Array:
        """(3 n, P) forces on n atoms by each of the P functions: all radial ones, for all pairs of
        elements."""
        row, size = self._first * self._n_kinds + self._kind, (self._n_atoms, self._n_kinds)
        columns = [
            [np.bincount(row, slope * u, size[0] * size[1]).reshape(size) for u in self._u.T]
            for slope in self._slope
        ]
        return np.array(columns).transpose(2, 1, 0, 3).reshape(3 * self._n_atoms, -1)

    def energy_and_virial(self, weights: Array) -> tuple[float, Array]:
        """Energy and virial (3, 3) in eV, for weights (P,) of the functions."""
        weights = weights.reshape(-1, self._n_kinds)[:, self._kind]
        slope = (self._slope * weights).sum(axis=0)
        virial = -0.5 * (self._u * slope[:, None]).T @ self._r
        return 0.5 * float((self._value * weights).sum()), virial
