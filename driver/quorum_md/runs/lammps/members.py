"""Find the energies of a committee among the columns of a LAMMPS log.

They are a vector, "c_members[1]" and so on, or columns of their own, "c_m1" and "c_m2".
"""

import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise, takewhile

import numpy as np

from ...base.arrays import Array
from ...errors import QuorumError, few, warn
from ..members import ALL_WEIGHTS, restore_linear_relation
from .columns import accumulates
from .log import ThermoTable
from .script import ACCELERATOR, Fix, Script, Words, number_of

_ELEMENT = re.compile(r"([cfv]_\w+)\[[1-9][0-9]*\]")
_ROWS = 1000  # rows that are used to test whether columns are members


def potential_energy(log: ThermoTable) -> Array | None:
    """Return the potential energy in the unit of the log, shape (n_rows,), or None.

    It is PotEng, or else TotEng minus KinEng, or else E_pair plus E_mol.
    """
    if "PotEng" in log.names:
        return log.column("PotEng")
    if {"TotEng", "KinEng"} <= {*log.names}:
        return log.column("TotEng") - log.column("KinEng")
    if {"E_pair", "E_mol"} <= {*log.names}:
        return log.column("E_pair") + log.column("E_mol")
    return None


def fixes_in_energy(log: ThermoTable) -> list[Fix]:
    """Return the fixes whose energy is in `potential_energy`, except a fix with the members."""
    total = "PotEng" in log.names or {"TotEng", "KinEng"} <= {*log.names}
    fixes = log.script.fixes.values() if total else ()
    return [fix for fix in fixes if fix.in_energy and f"f_{fix.identity}" != log.script.members]


def with_members(
    tables: Sequence[ThermoTable], members: str | None, numbers: Sequence[int] | None = None
) -> list[ThermoTable]:
    """Find the columns of the member energies; set `Script.members` and `Script.member_columns`.

    Args:
        members: a vector, "c_members", or columns, "c_m1,c_m2". With None, the members are those of
            `compute … pair quorum`, or else a vector or columns whose mean is the potential energy.
            There may be none.
        numbers: limits the search to the tables with these numbers, counted from 1.

    Returns:
        All tables, each with the same member columns in its script.

    Raises:
        QuorumError: the log lacks the named columns, or several vectors fit.
    """
    searched = [table for table in tables if not numbers or table.number in numbers][::-1]
    names = list(dict.fromkeys(name for table in searched for name in table.names))
    vectors = _vectors_in(names)
    options = list(vectors.items())
    if members is not None:
        named = _columns_named(members, names)
        likely = [named] if named else []
    else:
        likely = [x for x in options if any(is_ours(table, x[0]) for table in searched)]
        likely = likely or [
            x for x in options if any(_averages_to_potential(table, x[1]) for table in searched)
        ]
        if not likely:
            groups = ((table, group) for table in searched for group in _separate_columns(table))
            likely = [
                ("", group) for table, group in groups if _averages_to_potential(table, group)
            ][:1]
    if len(likely) > 1 or (members is not None and not likely):
        path = few(table.path for table in tables)
        known = [*vectors, *(name for name in names if re.fullmatch(r"[cfv]_\w+", name))]
        lacking = f"no {members}, but " if members else ""
        raise QuorumError(
            f"{path}: has {lacking}{', '.join(known) or 'no energies of members'}; choose the "
            "members with --member-column"
        )
    vector, columns = likely[0] if likely else ("", ())
    return [
        replace(table, script=replace(table.script, members=vector, member_columns=columns))
        for table in tables
    ]


def member_energies_eV(log: ThermoTable) -> Array:
    """Return the member energies, shape (n_rows, n_members), of a table from `with_members`.

    Without a committee, the only column is the potential energy.

    Raises:
        QuorumError: the energies are not printed, or are averaged over several steps.
    """
    names, unit_eV = log.script.member_columns, log.script.factors.energy_eV
    if not names:
        potential = potential_energy(log)
        if potential is None:
            raise QuorumError(
                f"{log.path}: has neither energies of members nor PotEng; add pe to thermo_style "
                "custom and, of a committee, c_members[*] of `compute members all pair quorum`"
            )
        _warn_of_lost_members(log)
        return unit_eV * potential[:, None]
    if lacking := [name for name in names if name not in log.names]:
        raise QuorumError(f"{log.path}: lacks {lacking[0]}; {how_to_print(log.script)}")
    if fix := _averaging_fix(log.script):
        steps = "earlier" if accumulates(fix) else fix.args[1]
        raise QuorumError(
            f"{log.path}: {fix.name} averages the energies of members over {steps} steps; "
            f"expected those of one step: fix {fix.identity} all ave/time N 1 N"
        )
    energies: Array = np.take(log.values, [log.names.index(name) for name in names], axis=1)
    energies += _sum_other_styles(log)
    energies *= unit_eV
    if log.script.member_kind == ALL_WEIGHTS:
        return restore_linear_relation(energies, max(last_digit_eV(log, name) for name in names))
    return energies


def _list_member_styles(script: Script) -> dict[str, int]:
    """Return the pair styles that hybrid/scaled averages, each with its number of members K.

    Such a style appears K > 1 times, each time with the factor 1/K.
    """
    return {
        style: len(factors)
        for style, factors in _factors_of_styles(script).items()
        if len(factors) > 1 and not np.ptp(factors) and _sums_to_one(factors)
    }


def _columns_of_style(log: ThermoTable, style: str, size: int) -> Words:
    """Return the names of the columns with the energies of the `size` uses of a pair style.

    The uses are those in a hybrid pair style, in order. The result is empty unless all are printed.
    """
    parts = _parts_of_computes(log.script)
    printed = {parts.get(_source(name, log.script)): name for name in log.names}
    columns = tuple(printed.get((style, k), "") for k in range(size))
    return columns if all(columns) else ()


def _sum_other_styles(log: ThermoTable) -> Array | float:
    """Sum the energies of the further pair styles of each member, such as its own ZBL core.

    The result has the shape (n_rows, n_members) and the unit of the log, or is 0.0 without such
    styles. A style whose energies are not printed is left out with a warning.
    """
    script, parts = log.script, _parts_of_computes(log.script)
    own = [parts.get(_source(name, script), ("", 0)) for name in script.member_columns]
    styles = [x for x, size in _list_member_styles(script).items() if size == len(own)]
    total: Array | float = 0.0
    if len({style for style, _ in own}) > 1 or own[0][0] not in styles:
        return total
    for style in (x for x in styles if x != own[0][0]):
        if columns := _columns_of_style(log, style, len(own)):
            total = total + np.column_stack([log.column(columns[k]) for _, k in own])
        else:
            warn(
                f"{log.path}: each member has its own {style}, whose differences the model error "
                f"lacks; print `compute ID all pair {style} N` for each"
            )
    return total


def _warn_of_lost_members(log: ThermoTable) -> None:
    """Warn if hybrid/scaled has averaged potentials whose energies are not found."""
    factors = [x for own in _factors_of_styles(log.script).values() for x in own if 0 < x < 1]
    if any(
        factors.count(x) >= round(1 / x) > 1 and _sums_to_one([x * round(1 / x)]) for x in factors
    ):
        warn(
            f"{log.path}: hybrid/scaled averages several styles, but no columns are their members; "
            "for a model error, print the energy of each member, and name these by --member-column"
        )


def how_to_print(script: Script) -> str:
    """Return advice on how to print the member energies, for a table that lacks them."""
    vector, columns = script.members, script.member_columns
    return f"write {f'{vector}[*]' if vector else ' '.join(columns)} in thermo_style"


def is_ours(table: ThermoTable, vector: str) -> bool:
    """Return whether a vector such as "c_members" is from `pair_style quorum` or `fix external`."""
    compute = table.script.computes.get(vector[2:], ())
    ours = vector.startswith("c_") and compute[:2] == ("pair", "quorum")
    return ours or table.script.is_external(vector)


def _averages_to_potential(table: ThermoTable, columns: Words) -> bool:
    """Return whether the potential energy is a mean of these columns, possibly weighted."""
    return shares(table, columns) is not None


def last_digit_eV(log: ThermoTable, name: str) -> float:
    """Return the size in eV of the last printed digit of the energy column `name`."""
    unit_eV = log.script.factors.energy_eV
    if log.script.norm and log.n_atoms and name[:2] != "v_":  # it was printed per atom
        printed = [float(f"{x / log.n_atoms:.15g}") for x in log.column(name)[:40]]
        return unit_eV * log.n_atoms * last_digit(np.array(printed))
    return unit_eV * last_digit(log.column(name))


def last_digit(values: Array) -> float:
    """Estimate the size of the last printed digit, such as 0.001, from the first 40 values."""
    return 10.0 ** -max(len(repr(x).partition(".")[2]) for x in values[:40].tolist())


def _vectors_in(names: Iterable[str]) -> dict[str, Words]:
    """Find the vectors among column names, and map "c_members" to ("c_members[1]", …)."""
    elements = [match[1] for name in dict.fromkeys(names) if (match := _ELEMENT.fullmatch(name))]
    return {
        vector: tuple(f"{vector}[{k + 1}]" for k in range(elements.count(vector)))
        for vector in dict.fromkeys(elements)
    }


def _columns_named(members: str, names: Iterable[str]) -> tuple[str, Words] | None:
    """Resolve `members`, which may be "c_members", "c_members[*]", "members" or "c_m1,c_m2".

    Returns:
        The vector ("" for separate columns) and its columns; None if they are not among `names`.
    """
    known = dict.fromkeys(names)
    vectors = _vectors_in(known)
    words = re.split(r"[,\s]+", members.strip())
    columns: list[str] = []
    for word in words:
        name = word.removesuffix("[*]")
        likely = [name, f"c_{name}", f"f_{name}", f"v_{name}"]
        vector = next((x for x in likely if x in vectors), "")
        if len(words) == 1 and vector:
            return vector, vectors[vector]
        column = next((x for x in likely if x in known), "")
        if not vector and not column:
            return None
        columns += vectors[vector] if vector else [column]
    return "", tuple(columns)


def _separate_columns(log: ThermoTable) -> list[Words]:
    """List groups of scalar columns that may be the members.

    These are parts of pair_style hybrid/scaled, and names that differ only in their numbers.
    """
    parts = {name: factor for name, factor in _factors(log.script).items() if name in log.names}
    if not _sums_to_one(parts.values()):  # a part with the factor 1 is common to all members
        parts = {name: factor for name, factor in parts.items() if factor != 1}
    alike: dict[str, list[str]] = {}
    for name in log.names:
        if re.fullmatch(r"[cfv]_\w*\d\w*", name):
            alike.setdefault(re.sub(r"\d+", "0", name), []).append(name)
    of_styles = (_columns_of_style(log, *x) for x in _list_member_styles(log.script).items())
    return [tuple(group) for group in ([*parts], *of_styles, *alike.values()) if len(group) > 1]


def shares(log: ThermoTable, columns: Words) -> Array | None:
    """Find the weights with which some columns average to the potential energy.

    The weights are the factors of pair_style hybrid/scaled, or else equal, or else fitted.

    Returns:
        The weights, shape (n_columns,); None unless the potential energy is such a mean.
    """
    factors = _factors(log.script)
    stated = [factors.get(_source(name, log.script), np.nan) for name in columns]
    if _sums_to_one(stated):
        return np.array(stated)
    potential = potential_energy(log)
    if potential is None or len(columns) < 2 or not {*columns} <= {*log.names}:
        return None
    rows = slice(None, None, 1 + len(potential) // _ROWS)
    energies = np.column_stack([log.column(name)[rows] for name in columns])
    potential = potential[rows]
    differences = energies[:, 1:] - energies[:, :1]
    if not np.isfinite(energies).all() or not differences.any():
        return None

    def is_potential(weights: Array) -> bool:
        """Return whether the columns, summed with these weights, give the potential energy."""
        return np.allclose(energies @ weights, potential, 1e-6, 1e-6)

    equal = np.full(len(columns), 1 / len(columns))
    if is_potential(equal):
        return equal
    if len(potential) < 2 * len(columns) + 2:
        return None
    fitted = np.linalg.lstsq(differences, potential - energies[:, 0], rcond=None)[0]
    weights = np.append(1 - fitted.sum(), fitted)
    return weights if weights.min() > 0.01 and is_potential(weights) else None


def names_of(script: Script, columns: Words) -> Words:
    """Name the potential in each of the `columns` by its files, such as "Cu.eam.alloy".

    Without columns, the result has the name of the only potential. It is empty if the names are
    unknown or not distinct, as in a committee.
    """
    parts: list[tuple[str, str]] = []  # style, and its number if it is used several times
    for name in columns:
        kind, *args = script.computes.get(_source(name, script)[2:], ("",))
        if kind != "pair" or not args:
            return ()
        parts.append((ACCELERATOR.sub("", args[0]), "".join(args[1:2])))
    if not columns:
        parts = [("", "")]
    named = tuple(_name_potential(script, *part) for part in parts)
    return named if len({*named}) == len(named) and all(named) else ()


def _name_potential(script: Script, style: str, nth: str) -> str:
    """Name the pair style, or one part of it, by its files, or else by its coefficients.

    `style` is a part of a hybrid, or "" for the whole pair style. `nth` says which use of that part
    is meant, from "1"; it is "" if there is only one.
    """
    styles = [ACCELERATOR.sub("", word) for word in script.pair_style]
    words = [word for line in script.pair[1:] for word in line[2:]] + styles[1:]
    if style:
        places = [place for place, word in enumerate(styles) if word == style]
        start = places[int(nth or 1) - 1] + 1 if int(nth or 1) <= len(places) else len(styles)
        words = [*takewhile(lambda word: number_of(word, {}) is None, styles[start:])]
        for line in script.pair[1:]:
            mine = [ACCELERATOR.sub("", word) for word in line[2:3]] == [style]
            if mine and (not nth or line[3:4] == (nth,)):
                words += line[3 + bool(nth) :]
    files = [word for word in words if "." in word and number_of(word, {}) is None]
    known = files or [*dict.fromkeys(script.models.values())]
    file_names = " ".join(dict.fromkeys(os.path.basename(file) for file in known))
    return file_names or " ".join([style or "".join(script.pair_style[:1]), *words])


def _averaging_fix(script: Script) -> Fix | None:
    """Return the `fix ave/time` that averages the member energies over several steps, or None."""
    for name in script.member_columns:
        fix = script.fixes.get(name[2:].partition("[")[0]) if name[:2] == "f_" else None
        if fix and fix.style == "ave/time" and (fix.args[1:2] != ("1",) or accumulates(fix)):
            return fix
    return None


def _sums_to_one(factors: Iterable[float]) -> bool:
    """Return whether the factors sum to 1 within 0.02, which allows for rounded input."""
    return bool(abs(sum(factors) - 1) < 0.02)


def _factors(script: Script) -> dict[str, float]:
    """Map each column "c_ID" of `compute ID all pair STYLE` to its factor in hybrid/scaled."""
    known = _factors_of_styles(script)
    parts = _parts_of_computes(script).items()
    return {name: known[x][k] for name, (x, k) in parts if 0 <= k < len(known.get(x, ()))}


def _factors_of_styles(script: Script) -> dict[str, list[float]]:
    """Map each style in pair_style hybrid/scaled to the factors of its uses, in order.

    Factors of unknown value are left out. The result is empty for any other pair style.
    """
    style, *words = script.pair_style or ("",)
    factors: dict[str, list[float]] = {}
    for before, word in pairwise(words if style.startswith("hybrid/scaled") else ()):
        factor = number_of(before, script.variables)
        if factor is not None and word[:1].isalpha() and not word.startswith("v_"):
            factors.setdefault(ACCELERATOR.sub("", word), []).append(factor)
    return factors


def _parts_of_computes(script: Script) -> dict[str, tuple[str, int]]:
    """Map the column "c_ID" of each `compute pair` to its style and which use of it, from 0.

    Computes that give only a part of the energy (evdwl or ecoul) are left out.
    """
    parts = {}
    for name, (kind, *args) in script.computes.items():
        if kind == "pair" and args and not {"evdwl", "ecoul"} & {*args}:
            nth = "".join(args[1:2])
            place = int(nth) - 1 if nth.isdecimal() else 0
            parts[f"c_{name}"] = ACCELERATOR.sub("", args[0]), place
    return parts


def _source(name: str, script: Script) -> str:
    """Return the column whose values `fix ave/time` passes on: "c_e1" for "f_members[1]".

    Any other column `name` is returned unchanged.
    """
    identity, _, place = name[2:].rstrip("]").partition("[")
    fix = script.fixes.get(identity) if name[:2] == "f_" and place else None
    if fix is None or fix.style != "ave/time":
        return name
    passed = [word for word in fix.args[3:] if word[:2] in ("c_", "f_", "v_")]
    return passed[int(place) - 1] if int(place) <= len(passed) else name
