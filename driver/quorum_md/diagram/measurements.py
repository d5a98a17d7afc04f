"""Measured melting points and invariant points: the table [measured], and a handbook's values."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from typing import Any, NamedTuple, Protocol, get_type_hints

from ase.formula import Formula
from scipy.constants import zero_Celsius

from ..base.checks import expect, nearest
from ..base.values import convert, unit_of
from ..errors import QuorumError
from ..units import KJ_MOL_EV, thermal_energy_eV
from .domain import Domain

MELTING = "melting"
REACTIONS = (
    *("eutectic", "monotectic", "peritectic", "syntectic", "metatectic", "congruent"),
    *("eutectoid", "monotectoid", "peritectoid", "critical"),
)
HANDBOOK = "CRC Handbook of Chemistry and Physics, by the package chemicals"
IN_HANDBOOK = f" in the {HANDBOOK}"  # follows the name of the substance in a source
_GIVEN = "[measured]"
_AMBIENT_GPA = 0.001
_ENTROPIES_K = 0.1, 5.0  # of fusion per atom: silica has 0.2, and silicon 3.6
_MOST_TARGETS = 3  # among the invariant points
_SAME_FRACTION = 1e-6
_SAME_K = 3.0  # between two sources of a melting point
_HIGHEST = 1e5  # of a temperature in K, and of a latent heat in kJ/mol
_SUSPECT = {  # entries of the handbook that are left out
    "AsGa": "its 87.6 kJ/mol are far below the calorimetric 106.7",
    "GaSb": "its entropy of fusion is less than half that of InSb and InAs",
    "As2O3": "it has the melting point of arsenolite, and the latent heat of claudetite",
}
_INSTALL = "install the package chemicals, or give melting_K and latent_kJ_mol"


@dataclass(frozen=True)
class MeasuredTable:
    """An element or a congruent compound by its formula, or an invariant point by its reaction."""

    melting_K: float = 0.0  # of a substance; `Si = "table"` takes a handbook's values
    latent_kJ_mol: float = 0.0  # its enthalpy of fusion, per mole of the formula
    phase: str = ""  # the crystal that melts, if several have its composition
    temperature_K: float = 0.0  # of an invariant point; for short, `eutectic_K = 850`
    fraction: float = 0.0  # x of its melt, or else of its middle phase; it is only compared
    target: bool = True  # false: compare the diagram with it, but do not adjust the diagram

    def __post_init__(self) -> None:
        for key in ("melting_K", "latent_kJ_mol", "temperature_K"):
            expect(getattr(self, key) >= 0, key, getattr(self, key), "a positive number")
            expect(
                getattr(self, key) < _HIGHEST, key, getattr(self, key), f"less than {_HIGHEST:g}"
            )
        expect(0 <= self.fraction < 1, "fraction", self.fraction, "a mole fraction from 0 to 1")

    @staticmethod
    def expand(name: str, value: Any) -> Any:
        """Return the keys that a short entry stands for."""
        if isinstance(value, Mapping):
            return value
        if name.upper().endswith("_K"):
            return {"temperature_K": value}
        expected = '"table" or { melting_K = …, latent_kJ_mol = … }; or a name such as eutectic_K'
        expect(str(value).strip().lower() == "table", name, value, expected)
        return {}


def make_tables(entries: Mapping[str, Any]) -> dict[str, MeasuredTable]:
    """Check entries that a program gives in place of [measured]; raises `QuorumError`."""
    expect(isinstance(entries, Mapping), "measured", entries, 'a dictionary, as {"Si": "table"}')
    hints = get_type_hints(MeasuredTable)
    tables = {}
    for name, entry in entries.items():
        given = MeasuredTable.expand(name, entry)
        for key in given.keys() - hints.keys():
            raise QuorumError(f"{name}: {key}: there is no such key; {nearest(key, hints)}")
        try:
            values = {key: convert(hints[key], x, unit_of(key)) for key, x in given.items()}
            tables[name] = MeasuredTable(**values)
        except QuorumError as error:
            raise QuorumError(f"{name}: {error}") from error
    return tables


class Measurement(NamedTuple):
    """A measured transition."""

    name: str  # of a substance, its formula
    reaction: str  # `MELTING`, or one of the `REACTIONS`
    temperature_K: float
    fraction: float  # NaN if an invariant point has none
    source: str
    is_target: bool = False
    latent_eV: float = math.nan  # per atom
    phase: str = ""


class PhaseRange(Protocol):
    """A phase of a run file or of a diagram."""

    @property
    def name(self) -> str: ...
    @property
    def is_melt(self) -> bool: ...
    @property
    def fractions(self) -> tuple[float, float]: ...


def has_fraction(phase: PhaseRange, fraction: float) -> bool:
    """Return whether a phase of a T–x diagram can have a composition."""
    return phase.fractions[0] - _SAME_FRACTION < fraction < phase.fractions[1] + _SAME_FRACTION


def is_ambient(domain: Domain) -> bool:
    """Return whether a diagram begins at the pressure of a handbook's values."""
    return abs(domain.pressures_GPa[0]) <= _AMBIENT_GPA and not domain.has_fixed_volume


def _make_key(amounts: Mapping[str, float]) -> tuple[tuple[str, float], ...]:
    """Return the elements of a substance with their rounded fractions."""
    total = sum(amounts.values())
    return tuple(sorted((name, round(float(n / total), 4)) for name, n in amounts.items() if n))


@cache
def read_handbook() -> dict[Any, Measurement] | None:
    """Return the inorganic substances that have both values; None without the package."""
    try:
        from chemicals import miscdata, phase_change
    except ImportError:
        return None
    kelvins = miscdata.CRC_inorganic_data["Tm"].dropna().to_dict()
    found: dict[Any, list[Measurement]] = {}
    heats = phase_change.Hfus_data_CRC[["Chemical", "Formula", "Hfus"]]
    for number, substance, formula, J_mol in heats.itertuples():
        if number in kelvins and formula not in _SUSPECT:
            source = f"{substance}{IN_HANDBOOK}"
            counts = Formula(formula).count()
            latent_eV = 1e-3 * J_mol * KJ_MOL_EV / sum(counts.values())
            entry = Measurement(formula, MELTING, kelvins[number], 0.0, source, False, latent_eV)
            # the two values of phosphorus are those of different allotropes
            if latent_eV < _ENTROPIES_K[1] * thermal_energy_eV(entry.temperature_K):
                found.setdefault(_make_key(counts), []).append(entry)
    return {key: entries[0] for key, entries in found.items() if len(entries) == 1}


def look_up(amounts: Mapping[str, float]) -> Measurement | None:
    """Return the melting of a composition at ambient pressure, if the handbook has it."""
    return (read_handbook() or {}).get(_make_key(amounts))


def convert_measurements(
    tables: Mapping[str, MeasuredTable],
    domain: Domain,
    phases: Sequence[PhaseRange],
    amounts: Mapping[str, float],
) -> tuple[Measurement, ...]:
    """Check the table [measured] against a diagram; raises `QuorumError`.

    `amounts` are those of the elements in one phase, for a diagram of one composition.
    """
    found = []
    for name, table in tables.items():
        reaction = re.sub(r"([-_]?\d+)?(_k)?$", "", name.lower())
        try:
            if reaction in REACTIONS:
                found.append(_convert_invariant(name, reaction, table, domain))
            else:
                fraction = _find_fraction(name, domain, amounts)
                _check_phases(fraction, table, domain, phases)
                found.append(_convert_melting(name, fraction, table, domain))
        except QuorumError as error:
            raise QuorumError(f"{name}: {error}") from error
    places = [(x.reaction, f"{x.fraction:.4f}") for x in found]
    if twins := [x.name for x, at in zip(found, places, strict=True) if places.count(at) > 1]:
        raise QuorumError(f"{' and '.join(twins)}: are the same point; remove one")
    n_targets = sum(x.is_target and x.reaction != MELTING for x in found)
    expected = f"at most {_MOST_TARGETS}; give the others target = false"
    expect(n_targets <= _MOST_TARGETS, "invariant points as targets", n_targets, expected)
    melts = [x for x in phases if x.is_melt]
    has_one_melt = len(melts) == 1 and melts[0].fractions[0] < melts[0].fractions[1]
    if any(x.is_target for x in found) and not has_one_melt:
        raise QuorumError("targets need one melt, with fractions; give them target = false")
    return tuple(found)


def _convert_invariant(
    name: str, reaction: str, table: MeasuredTable, domain: Domain
) -> Measurement:
    if not domain.elements:
        raise QuorumError("needs a T–x diagram, and all phases have one composition; remove it")
    if table.melting_K or table.latent_kJ_mol or table.phase or not table.temperature_K:
        raise QuorumError("expected temperature_K, and perhaps fraction and target; give these")
    if table.target and reaction.endswith("oid"):
        raise QuorumError("has no melt, and only the melt is adjusted; give it target = false")
    fraction = table.fraction or math.nan
    name = re.sub("(?i)_k$", "", name)
    return Measurement(name, reaction, table.temperature_K, fraction, _GIVEN, table.target)


def _find_fraction(name: str, domain: Domain, amounts: Mapping[str, float]) -> float:
    """Return x of a substance; 0 in a diagram of one composition."""
    ends = domain.components or domain.elements
    try:
        counts = Formula(name, strict=True).count()
    except ValueError:
        advice = nearest(name, [*(ends or amounts), *REACTIONS])
        if name.lower().startswith(("min", "max")):
            advice = "call a minimum or maximum of the liquidus congruent_K"
        raise QuorumError(f"is neither a formula nor a reaction; {advice}") from None
    if not ends and _make_key(counts) == _make_key(amounts):
        return 0.0
    for fraction, component in enumerate(domain.components):
        if _make_key(counts) == _make_key(Formula(component).count()):
            return float(fraction)
    if any(counts.values()) and counts.keys() <= {*ends}:
        return float(counts.get(ends[1], 0) / sum(counts.values()))
    raise QuorumError(f"is no substance of this diagram of {'–'.join(ends or amounts)}; remove it")


def _check_phases(
    fraction: float, table: MeasuredTable, domain: Domain, phases: Sequence[PhaseRange]
) -> None:
    own = [x for x in phases if not domain.elements or has_fraction(x, fraction)]
    crystals = [x.name for x in own if not x.is_melt]
    if not 0 < len(crystals) < len(own):
        lacking = "melt" if crystals else "crystal"
        raise QuorumError(f"no {lacking} has this composition; add one, or remove this entry")
    if table.phase and table.phase not in crystals:
        advice = nearest(table.phase, crystals)
        raise QuorumError(f'phase: "{table.phase}" is no crystal of this composition; {advice}')


def _convert_melting(
    name: str, fraction: float, table: MeasuredTable, domain: Domain
) -> Measurement:
    if table.temperature_K or table.fraction:
        raise QuorumError("is a substance, expected melting_K and latent_kJ_mol; give these")
    table = replace(table, target=table.target and bool(domain.elements))
    own: dict[str, Any] = {"fraction": fraction, "is_target": table.target, "phase": table.phase}
    if not (table.melting_K or table.latent_kJ_mol):
        return _take_from_handbook(name, domain)._replace(name=name, **own)
    if not table.melting_K or (table.target and not table.latent_kJ_mol):
        raise QuorumError("has only one of melting_K and latent_kJ_mol; give both")
    known = look_up(Formula(name).count()) if is_ambient(domain) else None
    if known and abs(table.melting_K + zero_Celsius - known.temperature_K) < _SAME_K:
        raise QuorumError(
            f"melting_K: got {table.melting_K:g}, which is its melting point in °C; "
            f"give {table.melting_K + zero_Celsius:g}"
        )
    latent_eV = (table.latent_kJ_mol or math.nan) * KJ_MOL_EV / len(Formula(name))
    entropy_k = latent_eV / thermal_energy_eV(table.melting_K)
    if entropy_k < _ENTROPIES_K[0] or entropy_k > _ENTROPIES_K[1]:
        raise QuorumError(
            f"has an entropy of fusion of {entropy_k:.3g} k per atom, expected "
            f"{_ENTROPIES_K[0]:g} to {_ENTROPIES_K[1]:g}; give K, and kJ per mole of {name}"
        )
    return Measurement(name, MELTING, table.melting_K, source=_GIVEN, latent_eV=latent_eV, **own)


def _take_from_handbook(name: str, domain: Domain) -> Measurement:
    advice = "give melting_K and latent_kJ_mol"
    if not is_ambient(domain):
        raise QuorumError(f"the table is for ambient pressure, unlike this diagram; {advice}")
    if read_handbook() is None:
        raise QuorumError(f"the table is missing; {_INSTALL}")
    if fault := _SUSPECT.get(Formula(name).reduce()[0].format("hill")):
        raise QuorumError(f"the entry of the table is not used, as {fault}; {advice}")
    if (found := look_up(Formula(name).count())) is None:
        raise QuorumError(f"is not in the table; {advice}")
    return found
