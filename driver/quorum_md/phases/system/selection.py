"""The relaxed crystals of a search, and the phases and candidates that they become."""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from scipy.special import entr

from ...base.elements import counts_of, split_system
from ...base.reasons import Kind, Reason
from ...base.run_file import InputFile
from ...base.text_table import aligned
from ...diagram.boundaries.hull import interpolate_hull_eV
from ...errors import few
from .input import LEAST_LATTICE_A, PhaseTable, SearchTable
from .observed import FALSE_MEV, list_lattices
from .prototypes import elements_in

FOLDER = "search"
# The rules of a search have the number of their first format. Those of 2 take only crystals near
# the hull, and widen no solution. Those of 3 add bcc, and have no candidates. Those of 4 do not
# seek the melting point of an observed crystal above a false ground state. Those of 5 have no
# library and no random alloys, and all their compounds on the hull are phases.
RULES = 6
WITH_CANDIDATES = 4
_WITH_LIBRARY = 6
_N_PRESSURES = 5  # at which the crystals are relaxed, across a range
_DIGITS = 3  # of a distance in meV
_SHOWN_MEV = 100  # height up to which the terminal lists a crystal that is not chosen
_MOST_ROWS = 12  # and the number of rows up to which it does so
OF_ONE_SITE = ("fcc", "bcc", "hcp", "diamond", "sc")  # lattices that [phases] has by name
_TERMINAL = 0.1, 0.2, 0.35  # first reaches in x of a solution that does not span the diagram
_ANTISITES = 0.03  # first reach in x of a compound, to either side
_RANDOM_REACH = 1.5  # in kT, beside its entropy of mixing: the height of an alloy that is tried
# The lowest compound of a composition is a candidate within this many kT of the hull.
_COMPOUND_ENTROPY_K = 0.35
_WEAK_EV = 0.2  # enthalpy of formation up to which compounds may disorder into one solution


SearchFile = InputFile[Any]  # any run file with the tables search, phases, state and output


@dataclass
class Relaxed:
    """A candidate after its relaxation."""

    name: str
    prototype: str
    formula: str
    fraction: float  # of the second of two elements; 0 for one composition
    space_group: str = ""
    lattice_A: float = 0.0
    enthalpy_eV: float | None = None  # per atom; None if it has no result
    above_hull_meV: float | None = None
    remark: str = ""  # why it is no phase, whatever its enthalpy
    pressure_GPa: float = 0.0  # of the relaxation that is nearest to the hull
    has_no_minimum: bool = False  # the potential does not hold it together
    is_observed: bool = False  # the element has this lattice in nature
    reach_meV: float = 0.0  # kT at a guess of the melting point: what an entropy of k can gain
    lattice: str = ""  # that of an element, if its sites resemble one
    is_from_library: bool = False
    is_random: bool = False  # an alloy on the ideal sites of its prototype
    leads: bool = False  # a compound on the hull of all but the superstructures of the library

    @property
    def mixing_k(self) -> float:
        """The entropy per atom of a random alloy with its composition."""
        counts = np.array([*counts_of(self.formula).values()])
        return float(entr(counts / counts.sum()).sum())

    @property
    def height_meV(self) -> float:
        """The distance from the hull, without rounding errors."""
        return round(self.above_hull_meV or 0.0, _DIGITS)


@dataclass
class Search:
    """The outcome of the search of a run file."""

    file: SearchFile
    relaxed: list[Relaxed] = field(default_factory=list)
    settings: str = ""  # names the folder of its calculations
    pressures_GPa: list[float] = field(default_factory=list)  # of its relaxations
    rules: int = RULES  # those of the release that has made it, as its runs have these phases
    has_reaches: bool = True  # `reach_meV` of its crystals is measured
    n_of_library: int = 0  # crystals that it has screened; `relaxed` has those near the hull

    @property
    def doubts(self) -> list[Reason]:
        """The reason why a stored search does not answer the run file, if there is one."""
        left_out = {*self.file.settings.search.leave_out}
        lacking = {
            crystal.name
            for crystal in self.relaxed
            if crystal.enthalpy_eV is None and not crystal.has_no_minimum
        }
        if lacking - left_out:
            fact = f"the search has no result for {few(sorted(lacking - left_out))}"
        elif (left_out - lacking) & {crystal.name for crystal in self.relaxed}:
            fact = "leave_out has changed since the search"
        elif self.relaxed and self.pressures_GPa != list_pressures_GPa(self.file):
            fact = "the search has not covered this range of pressures"
        elif (
            self.relaxed and self.rules >= WITH_CANDIDATES and self.is_wide and not self.has_reaches
        ):
            fact = "above_hull_meV has been raised since the search"
        else:
            return []
        return [Reason(Kind.INCOMPLETE_SEARCH, fact, f"run `quorum phases {self.file.path}` again")]

    @property
    def is_of_alloy(self) -> bool:
        """True for a search at one composition of several elements."""
        return sum(map(bool, elements_in(self.file.settings.search.formula).values())) > 1

    def list_alloy_lattices(self) -> list[str]:
        """Return the lattices of the random alloys that compete, and that [phases] lacks."""
        if not (self.relaxed and self.rules >= _WITH_LIBRARY and self.is_of_alloy):
            return []
        settings = self.file.settings
        given = {table.structure for table in settings.phases.values()}
        of_crystals = [crystal.lattice for crystal in self.chosen if not crystal.is_random]
        lattices = list_lattices(elements_in(settings.search.formula), of_crystals)
        return [lattice for lattice in lattices if lattice not in given]

    @property
    def untried_alloys(self) -> dict[str, Reason]:
        """The random alloys that may be stable but were not built, with the doubt on each."""
        table = self.file.settings.search
        known = {*(crystal.name for crystal in self.relaxed), *table.leave_out}
        reasons = {}
        for lattice in self.list_alloy_lattices():
            if (name := f"random-{lattice}") not in known:
                fact = f"{name} may be stable, but the search has built no cell of this alloy"
                line = f'{lattice} = {{ structure = "{lattice}", formula = "{table.formula}" }}'
                advice = f'add {line} to [phases], or "{name}" to leave_out'
                reasons[name] = Reason(Kind.INCOMPLETE_SEARCH, fact, advice)
        return reasons

    @property
    def chosen(self) -> list[Relaxed]:
        """The crystals that become phases or candidates, with rising x; observed ones first."""
        least_meV = self.file.settings.search.above_hull_meV
        usable = [
            crystal
            for crystal in self.relaxed
            if not crystal.remark and crystal.above_hull_meV is not None
        ]
        near = (
            crystal
            for crystal in usable
            if crystal.is_observed
            or crystal.leads
            or crystal.height_meV <= least_meV
            or self._is_hot(crystal)
        )
        return sorted(
            near, key=lambda crystal: (crystal.fraction, not crystal.is_observed, crystal.is_random)
        )

    @property
    def is_wide(self) -> bool:
        """True unless the user has asked for fewer crystals."""
        return bool(self.file.settings.search.above_hull_meV >= SearchTable.above_hull_meV)

    def _is_hot(self, crystal: Relaxed) -> bool:
        """Return whether a crystal lies above the hull, and may be stable when it is hot."""
        if crystal.is_random:  # its sites would relax, too
            return crystal.height_meV <= (_RANDOM_REACH + crystal.mixing_k) * crystal.reach_meV
        reach_meV = crystal.reach_meV or self._estimate_compound_reach_meV(crystal)
        return self.is_wide and 0 < crystal.height_meV <= reach_meV

    def _estimate_compound_reach_meV(self, crystal: Relaxed) -> float:
        """Return what the lowest compound of a composition may gain by vibrations; else 0."""
        if (
            self.rules < _WITH_LIBRARY
            or hasattr(self.file.settings, "dft")
            or crystal.is_from_library
        ):
            return 0.0
        alike = (
            other
            for other in self.relaxed
            if other.fraction == crystal.fraction and not other.remark
        )
        if any(other.height_meV < crystal.height_meV for other in alike):
            return 0.0
        ends_meV = [
            max((other.reach_meV for other in self.relaxed if other.fraction == k), default=0.0)
            for k in (0, 1)
        ]
        return float(_COMPOUND_ENTROPY_K * np.interp(crystal.fraction, (0, 1), ends_meV))

    def _list_alike(self, crystal: Relaxed) -> list[Relaxed]:
        return [other for other in self.chosen if other.fraction == crystal.fraction]

    def _list_false(self, fraction: float) -> list[Relaxed]:
        """Return the crystals below an element's observed ones, if these are far above the hull."""
        own = [
            crystal
            for crystal in self.relaxed
            if crystal.fraction == fraction and not crystal.remark
        ]
        observed_meV = min(
            (crystal.height_meV for crystal in own if crystal.is_observed), default=0.0
        )
        if observed_meV < FALSE_MEV or hasattr(self.file.settings, "dft"):
            return []
        return [crystal for crystal in own if crystal.height_meV < observed_meV]

    def is_candidate(self, crystal: Relaxed) -> bool:
        """Return whether a chosen crystal has to pass an estimate of its free energy.

        An observed lattice need not, nor does a ground state that none of these comes near. A
        false one does, so that the observed crystal gets its melting point first.
        """
        if self.rules < WITH_CANDIDATES or crystal.is_observed:
            return False
        if crystal.is_random:
            return crystal.height_meV > crystal.mixing_k * crystal.reach_meV
        if self._may_disorder(crystal):
            return True
        if crystal.leads:
            return False
        is_line = len(self.pressures_GPa) == 1 and not any(other.fraction for other in self.relaxed)
        if self.rules > WITH_CANDIDATES and is_line and self._list_false(0.0):
            return True
        alike = (
            other
            for other in self._list_alike(crystal)
            if other.pressure_GPa == crystal.pressure_GPa
        )
        near = (
            other
            for other in alike
            if other.height_meV <= SearchTable.above_hull_meV * other.is_observed
        )
        return crystal is not next(near, None)

    def _may_disorder(self, crystal: Relaxed) -> bool:
        """Return whether a compound is a superstructure that may well be gone within the range."""
        if not (crystal.lattice and 0 < crystal.fraction < 1):
            return False
        elements = (
            other
            for other in self.chosen
            if other.fraction in (0, 1) and not self.is_candidate(other)
        )
        has_solution = crystal.lattice in {other.prototype for other in elements}
        is_weak = has_solution and self._measure_binding_eV(crystal) < _WEAK_EV
        return crystal.is_from_library or (is_weak and not hasattr(self.file.settings, "dft"))

    def _measure_binding_eV(self, compound: Relaxed) -> float:
        """Return the enthalpy that a compound releases when it forms from the elements."""
        ends_eV = [
            min(
                (crystal.enthalpy_eV or 0.0 for crystal in self.chosen if crystal.fraction == k),
                default=0.0,
            )
            for k in (0, 1)
        ]
        return float(np.interp(compound.fraction, (0, 1), ends_eV) - (compound.enthalpy_eV or 0.0))

    def _choose_keys(self, crystals: Sequence[Relaxed]) -> dict[str, Any]:
        """Return the keys of the phase that some crystals become, on how much it is needed."""
        if self.rules < WITH_CANDIDATES:
            return {"optional": all(map(self._is_hot, crystals))}
        is_binary = len(split_system(self.file.settings.search.formula)) > 1
        others = [
            [other for other in self._list_alike(crystal) if other is not crystal]
            for crystal in crystals
        ]
        is_optional = all(
            any(not (is_binary and self.is_candidate(crystal)) for crystal in group)
            for group in others
        )
        return {"optional": is_optional, "candidate": all(map(self.is_candidate, crystals))}

    @property
    def remarks(self) -> list[str]:
        """Sentences on ground states that are not observed, and on crystals that are left out."""
        sentences = []
        for fraction in sorted(
            {crystal.fraction for crystal in self.chosen if crystal.is_observed}
        ):
            own = [crystal for crystal in self.chosen if crystal.fraction == fraction]
            lowest = min(own, key=lambda crystal: crystal.height_meV)
            if not lowest.is_observed:
                height_meV = float(f"{own[0].height_meV:.3g}")
                sentences.append(
                    f"at 0 K, {lowest.name} lies {height_meV:g} meV per atom below the "
                    f"observed {own[0].name}{self._advise_on_false(fraction)}"
                )
        sentences += [
            f"the observed {crystal.name} is left out, as it {crystal.remark}; check the potential"
            for crystal in self.relaxed
            if crystal.is_observed and crystal.has_no_minimum
        ]
        chosen = self.chosen
        for crystal in (
            crystal for crystal in self.relaxed if not crystal.remark and crystal not in chosen
        ):
            if crystal.height_meV < SearchTable.above_hull_meV:
                sentences.append(
                    f"{crystal.name}: is left out by above_hull_meV, but may be stable, as it is "
                    f"only {crystal.height_meV:.2g} meV per atom above the static hull"
                )
        sentences += [
            f"{crystal.name} of the library is {self._measure_lead_meV(crystal):.0f} meV per "
            "atom below the common prototypes; if that is an artefact of the potential, add it to "
            "leave_out"
            for crystal in self.chosen
            if crystal.is_from_library and self._measure_lead_meV(crystal) > FALSE_MEV
        ]
        if left_out := self.file.settings.search.leave_out:
            sentences.append(f"leave_out has kept {few(left_out)} from being compared")
        return sentences

    def _measure_lead_meV(self, crystal: Relaxed) -> float:
        """Return how far a crystal lies below the hull of the common prototypes."""
        common = [
            other
            for other in self.relaxed
            if not (other.is_from_library or other.is_random or other.remark)
        ]
        if not crystal.fraction:  # at one composition, the crystals may be at other pressures
            return min((other.height_meV for other in common), default=0.0) - crystal.height_meV
        enthalpies_eV = [other.enthalpy_eV or 0.0 for other in common]
        hull_eV = interpolate_hull_eV(
            [other.fraction for other in common], enthalpies_eV, [crystal.fraction]
        )
        return float(1e3 * (hull_eV[0] - (crystal.enthalpy_eV or 0.0)))

    @property
    def scope(self) -> list[str]:
        """A sentence on what was searched; none without a search."""
        tried = [
            crystal
            for crystal in self.relaxed
            if crystal.enthalpy_eV is not None or crystal.has_no_minimum
        ]
        common = [
            crystal
            for crystal in tried
            if crystal.prototype and not (crystal.is_from_library or crystal.is_random)
        ]
        parts = {
            "common prototypes": len(common),
            "crystals of the AFLOW library": self.n_of_library,
            "of your files": sum(not crystal.prototype for crystal in tried),
        }
        words = [f"{n} {noun}" for noun, n in parts.items() if n]
        if lattices := [crystal.prototype for crystal in tried if crystal.is_random]:
            words.append(f"random alloys on {', '.join(lattices)}")
        return (
            [f"the search has compared {', '.join(words)}, and no other crystal"] if words else []
        )

    def _advise_on_false(self, fraction: float) -> str:
        """Return the end of the sentence on a false ground state; "" if the element has none."""
        if not (names := [crystal.name for crystal in self._list_false(fraction)]):
            return ""
        left_out = json.dumps([*self.file.settings.search.leave_out, *names])
        return (
            ", and is probably a false ground state of the potential; to do without it, write "
            f"leave_out = {left_out} in [search]"
        )

    @property
    def phases(self) -> dict[str, PhaseTable]:
        """The tables of the chosen crystals, and of their melt unless the user has named one."""
        settings = self.file.settings
        if not settings.search.formula:
            return {}
        counts, chosen, tables = elements_in(settings.search.formula), self.chosen, {}
        melt = make_melt(settings.search.formula)
        text = melt.melt
        is_binary = not any(counts.values())
        for crystal in chosen:
            path = str(Path(settings.output.folder, FOLDER, f"{crystal.name}.extxyz"))
            is_named = crystal.prototype in OF_ONE_SITE
            may_mix = is_named or (crystal.prototype and self.rules > 2)
            if (
                0 < crystal.fraction < 1
            ):  # with DFT, each further composition would cost single points
                may_mix = may_mix and self.rules >= WITH_CANDIDATES and not hasattr(settings, "dft")
            alike = [other for other in chosen if other.prototype == crystal.prototype]
            if crystal.is_random:
                is_candidate = self.is_candidate(crystal)
                tables[crystal.name] = PhaseTable(
                    crystal.prototype, text, optional=True, candidate=is_candidate
                )
            elif not (is_binary and may_mix):
                tables[crystal.name] = PhaseTable(file=path, **self._choose_keys([crystal]))
            elif is_named and len(alike) == 2 and self._may_mix_throughout(alike):
                tables[crystal.prototype] = PhaseTable(
                    crystal.prototype, text, fractions=(0.0, 1.0), **self._choose_keys(alike)
                )
            else:
                cell: dict[str, Any] = (
                    {
                        "structure": crystal.prototype,
                        "lattice_A": max(crystal.lattice_A, LEAST_LATTICE_A),
                    }
                    if is_named
                    else {"file": path}
                )
                tables[crystal.name] = PhaseTable(
                    formula=text,
                    fractions=self._choose_fractions(crystal),
                    widen=self.rules > 2,
                    **self._choose_keys([crystal]),
                    **cell,
                )
        if not any(table.melt for table in settings.phases.values()):
            tables["melt"] = melt
        return tables

    def _choose_fractions(self, crystal: Relaxed) -> tuple[float, float]:
        """Return the first range of a crystal. That of an element ends before the next compound."""
        x = crystal.fraction
        compounds = (
            other
            for other in self.chosen
            if 0 < other.fraction < 1 and not self.is_candidate(other)
        )
        room = min(
            (abs(other.fraction - x) for other in compounds if self.rules >= WITH_CANDIDATES),
            default=1.0,
        )
        return choose_first_fractions(x, room)

    def _may_mix_throughout(self, ends: Sequence[Relaxed]) -> bool:
        """Return whether two elements on one lattice become one solution.

        A very stable compound parts them, and so does a lattice that is a mere candidate for one.
        """
        if self.is_candidate(ends[0]) != self.is_candidate(ends[1]):
            return False
        compounds = [crystal for crystal in self.chosen if 0 < crystal.fraction < 1]
        if self.rules == 2 or not compounds:
            return not compounds
        return max(map(self._measure_binding_eV, compounds)) < _WEAK_EV

    @property
    def ways_to_omit(self) -> dict[str, str]:
        """Advice on how to do without each crystal that is taken although it is above the hull."""
        ways = {}
        for crystal in (crystal for crystal in self.chosen if crystal.height_meV):
            key = f'leave_out = ["{crystal.name}"]'
            if (
                not (crystal.is_observed or crystal.is_random or crystal.leads)
                and crystal.height_meV <= self.file.settings.search.above_hull_meV
            ):
                limit_meV = SearchTable.above_hull_meV if self._is_hot(crystal) else math.inf
                key = f"above_hull_meV = {math.ceil(min(crystal.height_meV, limit_meV)) - 1}"
            ways[crystal.name] = f"repeat the rounds without it, by {key} in [search]"
        return ways

    def describe_role(self, crystal: Relaxed) -> str:
        """Return what a crystal has become; "" if it only lies too far above the hull."""
        if crystal not in self.chosen:
            return crystal.remark
        if self.is_candidate(crystal):
            return "a candidate"
        return "a phase, as it occurs in nature" if crystal.is_observed else "a phase"

    def lines(self) -> list[str]:
        """A table of the crystals near the hull, and of those without a result."""
        chosen = self.chosen
        needed = [
            crystal
            for crystal in self.relaxed
            if crystal in chosen or crystal.above_hull_meV is None
        ]
        others = (
            crystal
            for crystal in self.relaxed
            if crystal not in needed and not (crystal.is_from_library and crystal.remark)
        )
        near = sorted(
            (crystal for crystal in others if crystal.height_meV < _SHOWN_MEV),
            key=lambda crystal: crystal.height_meV,
        )
        needed += near[: max(_MOST_ROWS - len(needed), 0)]
        shown = [crystal for crystal in self.relaxed if crystal in needed]
        rows = [["crystal", "space group", "above the hull / meV", "verdict"]]
        for crystal in shown:
            above = "–" if crystal.above_hull_meV is None else f"{crystal.above_hull_meV:.0f}"
            rows.append([crystal.name, crystal.space_group, above, self.describe_role(crystal)])
        if len(self.pressures_GPa) > 1:
            column = ["near / GPa", *(f"{crystal.pressure_GPa:.3g}" for crystal in shown)]
            for row, cell in zip(rows, column, strict=True):
                row.insert(3, cell)
        lines = aligned(rows, n_left=2)
        n_screened = sum(
            crystal.is_from_library and crystal.enthalpy_eV is not None for crystal in self.relaxed
        )
        if n_hidden := len(self.relaxed) - n_screened + self.n_of_library - len(shown):
            lines.append(f"and {n_hidden} more that are not needed")
        head = lines[0].removesuffix("verdict").rstrip()
        return [head, *lines[1:], *self.remarks, *map(str, self.untried_alloys.values())]

    def numbers(self) -> list[dict[str, Any]]:
        """The candidates for JSON."""
        return [asdict(crystal) | {"is_phase": crystal in self.chosen} for crystal in self.relaxed]


def choose_first_fractions(x: float, room: float = 0.0) -> tuple[float, float]:
    """Return the first range of a crystal at x; that of an element stays within some `room`."""
    if 0 < x < 1:
        reach = min(_ANTISITES, 0.45 * min(x, 1 - x))
        return round(x - reach, 6), round(x + reach, 6)
    reach = max((width for width in _TERMINAL if width < room), default=_TERMINAL[0])
    return (1 - reach, 1.0) if x else (0.0, reach)


def make_melt(formula: str) -> PhaseTable:
    """Return the melt of "MgO", or that of "Ni-Al" at all compositions."""
    counts = elements_in(formula)
    text = "".join(f"{element}{n}" if n > 1 else element for element, n in counts.items())
    return PhaseTable(melt=text, fractions=() if any(counts.values()) else (0.0, 1.0))


def list_pressures_GPa(file: SearchFile) -> list[float]:
    """Return the pressures at which the search of a run file relaxes its candidates."""
    ends_GPa = file.settings.state.pressure_GPa
    return sorted({*np.linspace(ends_GPa[0], ends_GPa[-1], _N_PRESSURES).round(6).tolist()})
