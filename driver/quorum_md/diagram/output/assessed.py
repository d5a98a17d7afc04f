"""The equilibria of a CALPHAD database, computed by pycalphad."""

from __future__ import annotations

import itertools
import textwrap
import warnings
from typing import Any, NamedTuple

import numpy as np
from ase.formula import Formula

from ...base.arrays import Array
from ...base.text import read_text
from ...errors import QuorumError, warn
from ..domain import Domain
from ..equilibria import Equilibria
from .sublattices import list_sublattices

_N_KELVINS = 41
_N_HALVINGS = 4  # of the steps in which the phases change
_WIDE = 0.04  # in x; a two-phase field that ends with this width ends at an invariant line
_ONE_ATMOSPHERE_PA = 101_325


class Equilibrium(NamedTuple):
    """The stable phases at a state, with rising x; none if pycalphad has not converged."""

    phases: tuple[str, ...]
    fractions: tuple[float, ...]


def read_database(path: str, domain: Domain) -> Any:
    """Return the `Database` of a TDB file; raises `QuorumError` if it lacks an element."""
    text = read_text(path, "a TDB file")
    with warnings.catch_warnings(action="ignore"):
        try:
            from pycalphad import Database
        except ImportError as error:
            raise QuorumError(
                f"{path}: needs pycalphad; pip install 'quorum-md[calphad]'"
            ) from error
        try:
            database = Database.from_string(text, fmt="tdb")
        except Exception as error:  # its parser raises many kinds
            cause = textwrap.shorten(f"{error}", 200)
            raise QuorumError(f"{path}: pycalphad cannot read it ({cause}); correct it") from error
    if lacking := [x for x in domain.elements if x.upper() not in database.elements]:
        raise QuorumError(
            f"{path}: lacks {' and '.join(lacking)}; give a database of {'-'.join(domain.elements)}"
        )
    pair = {x.upper() for x in domain.elements}
    others = {"VA", *(x.upper() for name in domain.components for x in Formula(name))}
    if not any(pair <= own <= pair | others for own in _list_parameter_elements(database)):
        warn(
            f"{path}: has no parameter with both {' and '.join(domain.elements)}, so its diagram "
            "is that of ideal solutions; give a database that has assessed this pair"
        )
    return database


def _list_parameter_elements(database: Any) -> list[set[str]]:
    """Return the elements of each parameter of a database."""
    arrays = (x["constituent_array"] for x in database.search(lambda _: True))
    return [{x for site in own for species in site for x in species.constituents} for own in arrays]


def compute_equilibria(
    database: Any, diagram: Equilibria, kelvins: Any, fractions: Any
) -> list[list[Equilibrium]]:
    """Return the equilibrium at each of some rising temperatures and fractions of a diagram."""
    from pycalphad import equilibrium, variables

    domain = diagram.domain
    mixing = [element.upper() for element in domain.elements]
    sublattices = list_sublattices(diagram.free_energies[0])
    shared = {
        x.elements[0].upper(): x.share for x in sublattices if x.elements[0] not in domain.elements
    }
    conditions = {variables.X(element): share for element, share in shared.items()}
    conditions |= {
        variables.X(mixing[1]): np.clip(fractions, 1e-7, 1 - 1e-7) * (1 - sum(shared.values())),
        variables.T: kelvins,
        variables.P: max(1e9 * domain.pressures_GPa[0], _ONE_ATMOSPHERE_PA),
        variables.N: 1,
    }
    elements = [*mixing, *shared, *({"VA"} & database.elements)]
    with warnings.catch_warnings(action="ignore"):
        found = equilibrium(database, elements, [*database.phases], conditions)
        first, second = (found.X.sel(component=element).values for element in mixing)
        ends = (second / (first + second)).reshape(len(kelvins), len(fractions), -1)
    rows: list[list[Equilibrium]] = []
    for row_ends, row_names in zip(ends, found.Phase.values.reshape(ends.shape), strict=True):
        rows.append([])
        for x, names in zip(row_ends, row_names, strict=True):
            order = [k for k in np.argsort(x) if names[k]]
            rows[-1].append(Equilibrium(tuple(map(str, names[order])), tuple(x[order].tolist())))
    return rows


def trace_database(path: str, diagram: Equilibria) -> list[Array]:
    """Return the boundaries and invariant lines of a TDB file, as points (n, 2) of x and T."""
    database = read_database(path, diagram.domain)
    assert diagram.binary
    shares = np.r_[0.002, 0.006, np.linspace(0.013, 0.987, 47), 0.994, 0.998]
    fractions = np.interp(shares, (0, 1), diagram.binary.span)
    ties: dict[float, list[Equilibrium]] = {}
    kelvins = np.linspace(*diagram.domain.temperatures_K, _N_KELVINS).tolist()
    for _ in range(1 + _N_HALVINGS):
        try:
            rows = compute_equilibria(database, diagram, kelvins, fractions) if kelvins else []
        except Exception as error:  # such as a model that pycalphad lacks
            raise QuorumError(f"{path}: pycalphad fails ({error}); remove that phase") from error
        ties |= {kelvin: _list_tie_lines(row) for kelvin, row in zip(kelvins, rows, strict=True)}
        kelvins = [
            (low + high) / 2
            for low, high in itertools.pairwise(sorted(ties))
            if [x.phases for x in ties[low]] != [x.phases for x in ties[high]]
        ]
    return _join_tie_lines(ties)


def _list_tie_lines(row: list[Equilibrium]) -> list[Equilibrium]:
    lines: list[Equilibrium] = []
    for line in (x for x in row if len(x.phases) == 2):
        if not lines or not np.allclose(line.fractions, lines[-1].fractions, atol=1e-3):
            lines.append(line)
    return lines


def _join_tie_lines(ties: dict[float, list[Equilibrium]]) -> list[Array]:
    """Return the sides of the two-phase fields, and their first and last tie line if it is wide."""
    fields: list[tuple[tuple[str, ...], list[Array]]] = []
    previous: list[int] = []  # the fields of the last temperature
    for kelvin in sorted(ties):
        current = []
        for phases, ends in ties[kelvin]:
            cut = np.column_stack([ends, [kelvin, kelvin]])
            jumps = {
                k: np.abs(fields[k][1][-1] - cut)[:, 0].max()
                for k in previous
                if fields[k][0] == phases and k not in current
            }
            nearest = min(jumps, key=jumps.__getitem__, default=len(fields))
            if jumps.get(nearest, 1) > 0.2:
                nearest = len(fields)
                fields.append((phases, []))
            fields[nearest][1].append(cut)
            current.append(nearest)
        previous = current
    lines = []
    for _, cuts in fields:
        lines += [*np.swapaxes(cuts, 0, 1)]
        for cut in (cuts[0], cuts[-1]):
            if np.ptp(cut[:, 0]) > _WIDE and min(ties) < cut[0, 1] < max(ties):
                lines.append(cut)
    return lines
