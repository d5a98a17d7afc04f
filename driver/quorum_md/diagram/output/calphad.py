"""The free energies at one pressure as a CALPHAD database (TDB), in J per mole of atoms."""

from __future__ import annotations

import itertools
import textwrap
import unicodedata
from collections.abc import Iterator, Sequence

import numpy as np

from ...base.arrays import Array
from ...base.elements import mass_Da
from ...base.text import spell_in_ascii
from ...errors import QuorumError
from ..equilibria import Equilibria
from ..free_energy import FreeEnergy
from ..surface import FRACTION, TEMPERATURE
from .names import format_fractions, name_reaction
from .sublattices import TERMS, Series, fit_series, list_sublattices

_WIDTH = 78  # of a line, for Thermo-Calc
_ASCII = str.maketrans({"→": "->", "±": "+-", "ħ": "hbar", "²": "^2", "!": "", "–": "-"})


def format_tdb(diagram: Equilibria) -> str:
    """Return a TDB file with the free energies of the driving potential, and their corrections.

    Raises `QuorumError` unless the diagram has a range of temperatures at one pressure.
    """
    domain = diagram.domain
    if domain.axes != [TEMPERATURE] or domain.has_fixed_volume:
        raise QuorumError(
            "TDB: needs a range of temperatures at one pressure, which this diagram is not; "
            "write a CSV file"
        )
    low_K, high_K = domain.temperatures_K
    sublattices = (x for phase in diagram.free_energies for x in list_sublattices(phase))
    elements = sorted({element for x in sublattices for element in x.elements})
    system = "-".join(domain.components or domain.elements or elements)
    head = (
        f"Free energies of {system} by quorum phases, in J per mole of atoms, from {low_K:g} to "
        f"{high_K:g} K at {domain.pressures_GPa[0]:g} GPa. Their zero is that of the potential: do "
        "not mix them with other databases. They are fitted for G, so that heat capacities from "
        "them may be far off. Where a phase was not sampled as (meta)stable, its functions are "
        "extrapolated"
    )
    head += ", and kept above the stable phases." if diagram.binary else "."
    for correction in diagram.corrections:
        head += f" They have been corrected {correction.describe()}."
    lines = _comment(head)
    for point in (x for x in diagram.transitions if x.is_stable):
        fractions = f" (x = {format_fractions(point)})" if point.kind != "transition" else ""
        lines += _comment(f"{name_reaction(point)}{fractions}: {point}")
    lines += ["", "ELEMENT VA VACUUM 0 0 0 !"]
    lines += [f"ELEMENT {x.upper()} BLANK {mass_Da(x):.6g} 0 0 !" for x in elements]
    lines += ["TYPE_DEFINITION % SEQ * !"]
    hulls = diagram.binary.extrapolated if diagram.binary else None
    for name, phase in zip(make_tdb_names(diagram.phases), diagram.free_energies, strict=True):
        series, misfit_J_mol = fit_series(phase, hulls)
        remark = f"{phase.name}: largest misfit {misfit_J_mol:.1f} J/mol"
        if phase.is_solution:
            second = (domain.components or domain.elements)[1]
            low, high = np.clip(np.sort(phase.held_states[:, FRACTION])[[0, -1]], *phase.fractions)
            remark += f"; computed for x({second}) = {low:g} to {high:g}"
        remark += "".join(f"; includes {x}" for x, _ in phase.aliases if x != phase.name)
        lines += ["", *_comment(remark)]
        for command in _write_commands(name, phase, series):
            lines += textwrap.wrap(command, _WIDTH, subsequent_indent="  ", break_on_hyphens=False)
    return "\n".join([*lines, ""])


def _comment(text: str) -> list[str]:
    """Return lines of a comment in ASCII."""
    text = unicodedata.normalize("NFKC", spell_in_ascii(text).translate(_ASCII))
    text = text.encode("ascii", "replace").decode()
    return textwrap.wrap(text, _WIDTH, initial_indent="$ ", subsequent_indent="$ ")


def make_tdb_names(names: Sequence[str]) -> list[str]:
    """Return names of phases in the letters that TDB allows, all different."""
    allowed: list[str] = []
    for name in names:
        name = spell_in_ascii(name).upper().replace("-", "_")
        name = name if name[0].isalpha() else f"PHASE_{name}"
        while name in allowed:
            name += "_"
        allowed.append(name)
    return allowed


def _write_commands(name: str, phase: FreeEnergy, series: Series) -> Iterator[str]:
    low_K, high_K = phase.domain.temperatures_K
    sublattices = list_sublattices(phase)
    choices = [x.elements for x in sublattices]
    whole = [",".join(sorted(elements)) for elements in choices]

    def write_parameter(occupants: Sequence[str], order: int, coefficients: Array) -> str:
        terms = " ".join(f"{x:+.13E}{term}" for x, term in zip(coefficients, TERMS, strict=False))
        key = f"{name},{':'.join(occupants).upper()};{order}"
        return f"PARAMETER G({key}) {low_K:g} {terms}; {high_K:g} N !"

    yield f"PHASE {name} % {len(choices)} {' '.join(f'{x.share:.12g}' for x in sublattices)} !"
    yield f"CONSTITUENT {name} :{':'.join(whole).upper()}: !"
    is_coupled = bool(len(series.couplings))
    for occupants in itertools.product(*choices):
        slopes = [x for k, x in enumerate(series.slopes) if occupants[k] == choices[k][1]]
        total = sum(slopes, series.base)
        if is_coupled and len(slopes) == 2:
            total = total + np.pad(series.couplings[0], (0, len(total) - series.couplings.shape[1]))
        yield write_parameter(occupants, 0, total)
    if is_coupled:
        yield write_parameter(whole, 0, series.couplings[1])
    for k, interactions in enumerate(series.interactions):
        sign = 1 if choices[k][0] < choices[k][1] else -1  # TDB takes them in alphabetical order
        for occupants in itertools.product(*choices[:k], [whole[k]], *choices[k + 1 :]):
            is_crossed = is_coupled and occupants[1 - k] == choices[k][1]
            own = interactions + series.couplings[2:] if is_crossed else interactions
            for order, coefficients in enumerate(own):
                yield write_parameter(occupants, order, sign**order * coefficients)
