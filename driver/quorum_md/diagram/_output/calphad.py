"""The free energies at one pressure as a CALPHAD database (TDB), in J per mole of atoms.

A solution is one sublattice with ideal mixing and a series of Redlich and Kister. Any other phase
has a sublattice for each of its elements.
"""

from __future__ import annotations

import itertools
import textwrap
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from ...arrays import Array
from ...elements import mass_Da
from ...errors import QuorumError
from ...units import KJ_MOL_EV
from .._combination import LinearCombination
from .._equilibria import Equilibria
from .._free_energy import FreeEnergy
from .._surface import TEMPERATURE, make_states

EV_J_MOL = 1000 / KJ_MOL_EV
_TERMS = ("", "*T", "*T*LN(T)", "*T**2", "*T**3")
_MOST_ORDERS = 9  # with them the series has the degree of the fitted surface
_MISFIT = 0.2  # a series ends within this part of the sampling error
_LEAST_J_MOL = 1.0  # or within this
_BEYOND = 0.03  # weight of the states at which a phase has not held: they tame its extrapolation
_WIDTH = 78  # of a line, for Thermo-Calc
_ASCII = str.maketrans({"→": "->", "±": "+-", "₀": "0", "ħ": "hbar", "²": "^2", "!": ""})


class _Series(NamedTuple):
    """The parameters of a phase, each as the coefficients of the first `_TERMS`."""

    ends: list[Array]  # G of a solution's elements in alphabetical order, or of the compound
    interactions: list[Array]  # L_0, L_1, …
    misfit_J_mol: float  # the largest, where the phase is known
    misfit: float  # the same in units of what is allowed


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
    elements = sorted({x for phase in diagram.free_energies for x in _list_elements(phase)})
    head = (
        f"Free energies of {'-'.join(domain.elements or elements)} by quorum phases, in J per mole "
        f"of atoms, from {low_K:g} to {high_K:g} K at {domain.pressures_GPa[0]:g} GPa. Their zero "
        "is that of the potential: do not mix them with other databases. Where a phase was not "
        "(meta)stable, its functions are extrapolated. They are fitted for G, so that heat "
        "capacities from them may be far off."
    )
    for correction in diagram.corrections:
        head += f" They have been corrected {correction.describe()}."
    lines = _comment(head)
    for point in (x for x in diagram.transitions if x.is_stable):
        lines += _comment(f"{point.title}: {point}")
    lines += ["", "ELEMENT VA VACUUM 0 0 0 !"]
    lines += [f"ELEMENT {x.upper()} BLANK {mass_Da(x):.6g} 0 0 !" for x in elements]
    lines += ["TYPE_DEFINITION % SEQ * !"]
    for name, phase in zip(_make_names(diagram.phases), diagram.free_energies, strict=True):
        series = _fit_series(phase)
        lines += ["", f"$ {phase.name}: largest misfit {series.misfit_J_mol:.1f} J/mol"]
        for command in _write_commands(name, phase, series):
            lines += textwrap.wrap(command, _WIDTH, subsequent_indent="  ", break_on_hyphens=False)
    return "\n".join([*lines, ""])


def _comment(text: str) -> list[str]:
    """Return lines of a comment in ASCII."""
    text = text.translate(_ASCII).encode("ascii", "replace").decode()
    return textwrap.wrap(text, _WIDTH, initial_indent="$ ", subsequent_indent="$ ")


def _list_elements(phase: FreeEnergy) -> list[str]:
    return sorted(phase.analytic.composition.elements)


def _make_names(names: tuple[str, ...]) -> list[str]:
    """Return names of phases in the letters that TDB allows, all different."""
    allowed: list[str] = []
    for name in names:
        name = name.upper().replace("-", "_")
        name = name if name[0].isalpha() else f"PHASE_{name}"
        while name in allowed:
            name += "_"
        allowed.append(name)
    return allowed


def _write_commands(name: str, phase: FreeEnergy, series: _Series) -> Iterator[str]:
    low_K, high_K = phase.domain.temperatures_K
    elements = _list_elements(phase)
    capitals = [element.upper() for element in elements]
    fractions = phase.analytic.composition(np.zeros(()))
    shares = [1.0] if phase.is_solution else [float(fractions[x]) for x in elements]
    constituents = ("," if phase.is_solution else ":").join(capitals)
    yield f"PHASE {name} % {len(shares)} {' '.join(f'{x:.12g}' for x in shares)} !"
    yield f"CONSTITUENT {name} :{constituents}: !"
    keys = [f"{x};0" for x in (capitals if phase.is_solution else [constituents])]
    keys += [f"{constituents};{order}" for order in range(len(series.interactions))]
    for key, coefficients in zip(keys, [*series.ends, *series.interactions], strict=True):
        terms = " ".join(f"{x:+.13E}{term}" for x, term in zip(coefficients, _TERMS, strict=False))
        yield f"PARAMETER G({name},{key}) {low_K:g} {terms}; {high_K:g} N !"


def _fit_series(phase: FreeEnergy) -> _Series:
    """Return the shortest series that is near enough to a free energy; else the nearest."""
    domain = phase.domain
    kelvins = np.union1d(np.linspace(*domain.temperatures_K, 21), phase.held_states[:, TEMPERATURE])
    fractions = np.unique(np.linspace(*phase.fractions, 41))
    states = make_states(kelvins[:, None], domain.pressures_GPa[0], fractions).reshape(-1, 3)
    kelvins, _, x = states.T
    is_known = phase.is_known(states)
    energy = LinearCombination.at(phase, states).times(EV_J_MOL)
    # the errors of corrections may cancel between the phases, which misfits do not
    errors_J_mol = np.sqrt(energy.sum_variances(*(term.name for term in phase.own_terms)))
    allowed_J_mol = np.maximum(_MISFIT * errors_J_mol, _LEAST_J_MOL)
    weights = np.where(is_known, 1.0, _BEYOND) / allowed_J_mol
    values_J_mol = energy.value
    shares = [np.ones_like(x)]
    if phase.is_solution:
        shares = [phase.analytic.composition(x)[element] for element in _list_elements(phase)]
        values_J_mol = values_J_mol - EV_J_MOL * phase.analytic.compute_mixing_eV(states)
    terms = np.column_stack(
        [kelvins**0, kelvins, kelvins * np.log(kelvins), kelvins**2, kelvins**3]
    )

    def fit(n_end_terms: int, n_orders: int, n_terms: int) -> _Series:
        parts = [share[:, None] * terms[:, :n_end_terms] for share in shares]
        for order in range(n_orders):
            factor = x * (1 - x) * (shares[0] - shares[1]) ** order
            parts.append(factor[:, None] * terms[:, :n_terms])
        rows = np.hstack(parts)
        sizes = np.linalg.norm(rows * weights[:, None], axis=0)
        scaled = np.linalg.lstsq(rows * weights[:, None] / sizes, values_J_mol * weights, 1e-10)[0]
        gaps_J_mol = np.abs(rows @ (scaled / sizes) - values_J_mol) * is_known
        parameters = np.split(scaled / sizes, np.cumsum([part.shape[1] for part in parts])[:-1])
        misfits = gaps_J_mol.max(), (gaps_J_mol / allowed_J_mol).max()
        return _Series(parameters[: len(shares)], parameters[len(shares) :], *misfits)

    orders = range(1, _MOST_ORDERS + 1) if phase.is_solution else [0]
    tried = []
    for counts in sorted(itertools.product((3, 4, 5), orders, (1, 2, 3, 4)), key=_count_parameters):
        tried.append(fit(*counts))
        if tried[-1].misfit <= 1:
            break
    return min(tried, key=lambda series: series.misfit)


def _count_parameters(counts: tuple[int, int, int]) -> int:
    n_end_terms, n_orders, n_terms = counts
    return 2 * n_end_terms + n_orders * n_terms
