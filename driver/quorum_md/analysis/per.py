"""Energies, volumes and heat capacities per atom or per molecule."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from typing import Any

import numpy as np

from ..base.checks import expect
from ..base.elements import counts_of, formula
from ..base.unit_symbols import split_per, symbol
from ..errors import QuorumError
from ..runs.columns import Observable

_EXTENSIVE_UNITS = ("eV", "meV", "Ha", "kJ/mol", "kcal/mol", "Å³", "k_B")
_EXTENSIVE_NAMES = re.compile(r"(volume|potential|enthalpy|kinetic_(cv|md|td))\b")  # in any unit
_OF_ONE_ATOM = re.compile(r"per_(atom|molecule)|kinetic_\w+\((atom=)?\d")
_FLAG = "--per-molecule"
# fields of a result, and keys in its JSON, that have its unit
_WITH_UNIT = (
    *("mean", "members", "sampling_error", "statistical_error", "reference_mean"),
    *("model_error", "model_error_noise", "model_error_bound", "model_error_uncorrected"),
    *("members_statistical_error", "members_sampling_error"),
    *("single_point_error", "run_error", "shift"),
)


def is_extensive(name: str, unit: str) -> bool:
    """True for a quantity that grows with the box; `unit` is a symbol."""
    if split_per(unit)[1] or _OF_ONE_ATOM.search(name):
        return False
    return unit in _EXTENSIVE_UNITS or bool(_EXTENSIVE_NAMES.match(name))


@dataclass(frozen=True)
class Per:
    """The thing by whose number extensive quantities are divided."""

    word: str  # "atom" or "molecule"
    formula: str = ""  # of a molecule, if all atoms are in such molecules
    number: int = 0  # or the number of molecules

    @classmethod
    def of(cls, per_atom: bool, per_molecule: str | int | None) -> Per | None:
        """The meaning of --per-atom and --per-molecule; None without both."""
        if per_molecule is None:
            return cls("atom") if per_atom else None
        if per_atom:
            raise QuorumError("--per-molecule: got --per-atom too; give one of them")
        text = str(per_molecule)
        expected = "the formula of the molecules, as H2O, or their number"
        expect(re.fullmatch(r"[1-9]\d*|([A-Za-z]([1-9]\d*)?)+", text), _FLAG, text, expected)
        if text.isdecimal():
            return cls("molecule", number=int(text))
        try:
            return cls("molecule", formula(re.sub("[DT](?![a-z])", "H", text)))
        except QuorumError as error:
            raise QuorumError(f"{_FLAG}: {error}") from None

    def counts(self, runs: Sequence[tuple[str, int | None]]) -> list[int]:
        """The divisor of each run, from its name and its number of atoms."""
        sizes = sorted({n_atoms for _, n_atoms in runs if n_atoms})
        if self.number and len(sizes) > 1:
            text = f"got one number for runs of {sizes[0]} and {sizes[-1]} atoms"
            raise QuorumError(f"{_FLAG}: {text}; give the formula of the molecules")
        return [self._count(*run) for run in runs]

    def _count(self, where: str, n_atoms: int | None) -> int:
        if self.number:
            good = self.number <= (n_atoms or self.number)
            expect(good, _FLAG, self.number, f"at most the {n_atoms} atoms of {where}")
            return self.number
        if not n_atoms:
            advice = f"give the number of {self.word}s after {_FLAG}"
            if self.word == "atom":
                advice = "give i-PI's input with its structure, or divide by `quorum combine`"
            raise QuorumError(f"{where}: does not say how many atoms it has; {advice}")
        size = sum(counts_of(self.formula).values()) or 1
        if n_atoms % size:
            raise QuorumError(self._other_atoms(where, f"{n_atoms} atoms"))
        return n_atoms // size

    def check_elements(self, where: str, symbols: Sequence[str]) -> None:
        """Raise `QuorumError` if these atoms are not all in molecules of the formula."""
        if self.formula:
            (n_molecules,), found = self.counts([(where, len(symbols))]), Counter(symbols)
            if found != {name: n * n_molecules for name, n in counts_of(self.formula).items()}:
                atoms = "".join(f"{name}{n}" for name, n in found.items())
                raise QuorumError(self._other_atoms(where, atoms))

    def _other_atoms(self, where: str, atoms: str) -> str:
        return (
            f"{_FLAG}: {where} has {atoms}, expected whole molecules of {self.formula}; correct "
            "the formula, or give the number of molecules"
        )

    def result(self, result: Any, count: int) -> Any:
        """A result divided by a count, if it is extensive."""
        origin = result.origin
        if not is_extensive(origin.name, origin.unit):
            return result
        names = {field.name for field in fields(result)} & {*_WITH_UNIT}
        numbers = {name: getattr(result, name) / count for name in names}
        return replace(result, **numbers, origin=replace(origin, unit=self._of(origin.unit)))

    def observable(self, observable: Observable, count: int) -> Observable:
        """An observable divided by a count, if it is extensive."""
        unit = symbol(observable.unit, paired=observable.committee == "paired")
        if not is_extensive(observable.name, unit):
            return observable
        values = observable.values / count
        return replace(observable, values=values, unit=self._of(unit), divisor=count)

    def _of(self, unit: str) -> str:
        return f"{unit}/{self.word}"

    def sections(self, sections: Sequence[tuple[str, dict[str, Any]]]) -> list[dict[str, Any]]:
        """Sections of JSON, each given with its file, with their extensive results divided."""
        for where, section in sections:
            words = {split_per(entry["unit"])[1] for entry in section["observables"]}
            if other := words - {"", self.word}:
                advice = f"write it with --per-{self.word}, or without both"
                raise QuorumError(f"{where}: has results per {other.pop()}; {advice}")
        every = [section for _, section in sections]
        whole = [k for k, section in enumerate(every) if any(map(_grows, section["observables"]))]
        runs = [(sections[k][0], every[k]["inputs"].get("n_atoms")) for k in whole]
        for k, count in zip(whole, self.counts(runs), strict=True):
            own = {"n_molecules": count} if self.word == "molecule" else {}
            entries = [self._entry(x, count) if _grows(x) else x for x in every[k]["observables"]]
            every[k] = {"inputs": every[k]["inputs"] | own, "observables": entries}
        return every

    def _entry(self, entry: dict[str, Any], count: int) -> dict[str, Any]:
        keys = (key for key in _WITH_UNIT if entry.get(key) is not None)
        numbers = {key: (np.array(entry[key], dtype=float) / count).tolist() for key in keys}
        return entry | numbers | {"unit": self._of(_unit_of(entry))}


def _unit_of(entry: dict[str, Any]) -> str:
    return symbol(entry["unit"], paired=entry["paired"])


def _grows(entry: dict[str, Any]) -> bool:
    return is_extensive(entry["name"], _unit_of(entry))
