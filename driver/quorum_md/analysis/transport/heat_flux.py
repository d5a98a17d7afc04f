"""Find the heat flux among the columns of a LAMMPS log, and check how it was computed."""

import math
import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np

from ...base.lammps_words import covers
from ...base.reasons import Kind, Reason
from ...base.text import plain_file
from ...errors import QuorumError
from ...runs.lammps.log import ThermoTable
from ...runs.lammps.script import Script, Words, elements, number_of
from ..formula import Formula, Reference

_VARIABLE = re.compile(r"\bv_\w+")
_COMPUTE = re.compile(r"\bc_\w+")
_DEEPEST, _LONGEST = 20, 2000  # variables within variables; characters of a formula with all
_BONDED = ("bond", "angle", "dihedral", "improper")
_CONSTRAINTS = ("shake", "rattle", "rigid")  # fixes whose forces are part of the stress
# Pair styles whose energy of an atom depends on distances alone, so that `stress/atom` serves
_CENTRAL = re.compile(
    r"(lj|buck|born|morse|coul|eam|table|soft|yukawa|zbl|gauss|mie|nm|beck|tip4p|ufm|zero|none)\b"
)


@dataclass(frozen=True)
class HeatFlux:
    """Columns with the heat flux along x, y and z."""

    columns: tuple[str, ...]
    factors: tuple[float, ...]  # turn each column into a sum over atoms, as compute heat/flux is
    faults: tuple[Reason, ...] = ()
    note: str = ""


class NotUnderstood(QuorumError):
    """A log prints a heat flux in a form from which the flux itself does not follow."""


def heat_flux(table: ThermoTable, wanted: str | None, volume_A3: float) -> HeatFlux | None:
    """The heat flux of a run; None if it prints none. Of several, the one with the fewest faults.

    Args:
        table: a run with all commands since the start of LAMMPS.
        wanted: "c_ID" of a compute, or "v_J" for v_Jx, v_Jy and v_Jz; None: search the log.

    Raises:
        NotUnderstood: variables hold the flux, but are no multiples of its three components.
    """
    computes = [f"c_{key}" for key, x in table.script.computes.items() if x[0] == "heat/flux"]
    vectors = [wanted] if wanted else [*computes, "c_flux"]
    found = [flux for vector in vectors if (flux := _of_compute(table, vector))]
    if found:
        return min(found, key=lambda flux: len(flux.faults))
    usual = [f"{wanted or 'v_J'}{axis}" for axis in "xyz"]
    has_usual = {*usual} <= {*table.names}
    if has_usual and not any(formula_of(name, table.script) for name in usual):
        assumption = Reason(
            Kind.WRONG_CURRENT,
            f"{table.path}: has no formula of {usual[0]}, which is taken for a heat flux over the "
            "volume",
            f"if it is, give --flux {usual[0][:-1]}",
        )
        faults = () if wanted else (assumption,)
        return HeatFlux(tuple(usual), (volume_A3,) * 3, faults)
    if has_usual and wanted:
        return _of_variables(table, usual, _computes_in(usual[0], table.script), volume_A3)
    variables = [name for name in table.names if name[:2] == "v_"]
    return _of_variables(table, variables, vectors, volume_A3)


def _of_compute(table: ThermoTable, vector: str) -> HeatFlux | None:
    """The flux in the columns of a compute; None if they are not printed."""
    columns = tuple(f"{vector}[{k}]" for k in (1, 2, 3))
    if not {*columns} <= {*table.names}:
        return None
    # `thermo_modify norm yes` prints it per atom
    factor = table.n_atoms if table.script.norm and table.n_atoms else 1
    return HeatFlux(columns, (factor,) * 3, _faults(table, vector))


# --- Variables ------------------------------------------------------------------------------------


def formula_of(name: str, script: Script) -> str:
    """Formula of a variable, with those of the variables in it filled in; "" if it is unknown."""

    def own(name: str) -> str:
        return script.formulas.get(name) or str(script.variables.get(name, ""))

    text = own(name)
    for _ in range(_DEEPEST):
        if len(text) < _LONGEST:
            text = _VARIABLE.sub(lambda x: f"({own(x[0])})" if own(x[0]) else x[0], text)
    return text.replace(" ", "")


def _computes_in(name: str, script: Script) -> list[str]:
    """Computes that a variable uses."""
    return _COMPUTE.findall(formula_of(name, script))


def _of_variables(
    table: ThermoTable, names: list[str], vectors: list[str], volume_A3: float
) -> HeatFlux | None:
    """The flux in those of the columns `names` that are multiples of one of the `vectors`."""
    script, problem = table.script, ""
    for vector in vectors:
        using = [name for name in names if vector in _computes_in(name, script)]
        multiples = {name: _multiple(table, name, volume_A3) for name in using}
        by_axis = {x[0]: (name, x[1]) for name, x in multiples.items() if x}
        if {1, 2, 3} <= by_axis.keys():
            columns, slopes = zip(*(by_axis[k] for k in (1, 2, 3)), strict=True)
            note = ""
            if not np.isclose(slopes[0], [1, 1 / volume_A3], rtol=1e-3, atol=0).any():
                note = (
                    f"{columns[0]} is {vector}[1] times {slopes[0]:.6g}, which is undone: the "
                    f"conductivity refers to the volume of the box, {volume_A3:.6g} Å³"
                )
            return HeatFlux(columns, tuple(1 / x for x in slopes), _faults(table, vector), note)
        if odd := [name for name, multiple in multiples.items() if not multiple]:
            problem = (
                f"{odd[0]} is {formula_of(odd[0], script):.60}, expected one component of {vector} "
                "times numbers and sizes of the box (vol, or printed lx, ly, lz)"
            )
        elif using:
            missing = min({1, 2, 3} - by_axis.keys())
            problem = f"none of {', '.join(using)} holds {vector}[{missing}]"
        if problem:
            raise NotUnderstood(f"{problem}; print {vector}[*] itself")
    return None


def _multiple(table: ThermoTable, name: str, volume_A3: float) -> tuple[int, float] | None:
    """(k, factor) if a variable is component k of a vector times a factor; else None.

    The formula is computed for several values of the component. Edges of the box that are not
    printed get two sets of lengths with the right volume, which must give the same factor.
    """
    try:
        formula = Formula(formula_of(name, table.script))
    except QuorumError:
        return None
    components = {reference for reference in formula.references if reference.name[:2] == "c_"}
    if len(components) != 1:
        return None
    (component,) = components
    edges = {
        x: table.column(x.title()).mean() for x in ("lx", "ly", "lz") if x.title() in table.names
    }
    unknown = [edge for edge in ("lx", "ly", "lz") if edge not in edges]
    factors = []
    for flux, trial in ((1.0, [2.0, 3.0]), (-7.0, [5.0, 11.0])):
        sizes = edges | dict(zip(unknown[1:], trial, strict=False))
        sizes |= dict.fromkeys(unknown[:1], volume_A3 / math.prod(sizes.values()))
        sizes |= {"vol": volume_A3, "PI": math.pi, "atoms": table.n_atoms or math.nan}
        values = {Reference(key): value for key, value in sizes.items()} | {component: flux}
        numbers = {key: np.float64(values.get(key, math.nan)) for key in formula.references}
        factors.append(formula.number(numbers.__getitem__) / flux)
    is_multiple = 0 < abs(factors[0]) < math.inf and math.isclose(*factors, rel_tol=1e-6)
    match component.keys:
        case (int(k),) if is_multiple:
            return k, factors[0]
    return None


# --- The computes that make up a heat flux --------------------------------------------------------


def _faults(table: ThermoTable, vector: str) -> tuple[Reason, ...]:
    """Reasons why a compute heat/flux is not the heat flux of the whole system."""
    script, name = table.script, vector[2:]
    style, *parts = script.computes.get(name, ("",))
    if style != "heat/flux" or len(parts) != 3:
        return ()
    _, energy, stress = parts
    terms = ["pair", *dict.fromkeys(other.partition("_")[0] for other in script.others)]
    faults = [
        *_of_stress(stress, script, terms),
        *_of_terms(energy, script.computes.get(energy, ())[1:], terms, "leave out its keywords"),
    ]
    groups = {words[1]: words[2] for words in table.commands if words[0] == "compute" and words[2:]}
    if partial := [key for key in (name, *parts) if groups.get(key, "all") != "all"]:
        fact = (
            f"compute {partial[0]} is of the group {groups[partial[0]]}, but volume and "
            "temperature are those of all atoms"
        )
        faults.append(Reason(Kind.WRONG_CURRENT, fact, "define it for the group all"))
    return tuple(fault.about("heat flux") for fault in faults)


def _of_stress(name: str, script: Script, terms: list[str]) -> list[Reason]:
    """Faults of the stress per atom, which must be the whole virial and nothing else."""
    if name not in script.computes:
        return []
    style, keywords = script.computes[name][0], script.computes[name][2:]
    if not style.endswith("stress/atom"):
        return []
    remedy = f"write {style} NULL virial"
    faults: list[Reason] = []
    if not keywords or "ke" in keywords:
        text = f"compute {name} includes the kinetic stress, so that moving atoms count twice"
        faults.append(Reason(Kind.WRONG_CURRENT, text, remedy, level="invalid"))
    styles = [fix.style.partition("/")[0] for fix in script.fixes.values()]
    if "virial" not in keywords:
        needed = [*terms, "fix"] if {*styles} & {*_CONSTRAINTS} else terms
        faults += _of_terms(name, keywords, needed, remedy)
    if "external" in styles and script.pair_style[:1] in (("zero",), ("none",)):
        text = "fix external gives no virial per atom unless its program sets one"
        faults.append(Reason(Kind.WRONG_CURRENT, text, "use a pair style, such as quorum"))
    many_body = [term for term in terms if term in _BONDED[1:]]
    if many_body and style == "stress/atom":
        text = f"compute {name} (stress/atom) gives a wrong flux for {many_body[0]}s"
        faults.append(Reason(Kind.WRONG_CURRENT, text, "write centroid/stress/atom NULL virial"))
    if style == "stress/atom" and (angular := _list_angular_styles(script)):
        text = f"compute {name} (stress/atom) gives only an approximate flux for {angular[0]}"
        advice = "write centroid/stress/atom NULL virial, or fit a committee if LAMMPS refuses that"
        faults.append(Reason(Kind.WRONG_CURRENT, text, advice))
    return faults


def _list_angular_styles(script: Script) -> list[str]:
    """Return the pair styles of a run that are not known to depend on distances alone."""
    styles = [*script.pair_style[:1]]
    if styles and styles[0].startswith("hybrid"):
        styles = [words[2] for words in script.pair[1:] if words[2:]]
    return [style for style in styles if not _CENTRAL.match(style)]


def _of_terms(name: str, keywords: Words, terms: list[str], remedy: str) -> list[Reason]:
    """A fault if the keywords of a compute leave out terms of the potential. None means all."""
    missing = [term for term in terms if keywords and term not in keywords]
    if not missing:
        return []
    return [
        Reason(
            Kind.WRONG_CURRENT,
            f"compute {name} leaves out {', '.join(missing)}",
            remedy,
            level="invalid",
        )
    ]


# --------------------------------------------------------------------------------------------------
# Count the species in a LAMMPS run: the types that have atoms, and differ in forces or mass.

_ALL_ATOMS = (("group", "all"), ("atom", "*"), ("type", "*"))  # selections of `set`
_CHANGING = ("atom/swap", "quorum/swap", "sgcmc", "gcmc", "deposit", "evaporate")  # fixes


class Species(NamedTuple):
    """The number of species in a run."""

    most: int
    is_certain: bool  # otherwise some of them may have no atoms


def species_in(table: ThermoTable) -> Species:
    """Count the species of a run, given with all commands since the start of LAMMPS.

    Atoms that bonds join into molecules count as one species.
    """
    if any(style.startswith("bond_style") for style in table.script.others):
        return Species(1, True)
    coefficients = table.script.pair[1:]
    masses = [words[1:] for words in table.commands if words[0] == "mass" and len(words) > 2]
    files = [words[1] for words in table.commands if words[0] == "read_data" and words[1:]]
    data = _masses_in_data(Path(table.path).parent / files[0], table.n_atoms) if files else {}
    named = {1, *(k for words in coefficients for k in range(1, len(elements(words)) + 1))}
    for words in (*coefficients, *masses):
        named |= {int(x) for x in re.findall(r"\b\d{1,9}\b", "".join(words[:1]))}
    types, is_certain = _types_with_atoms(table.commands, named | {*data}, {*data})

    def mass(kind: int) -> float | None:
        stated = (number_of(words[1], {}) for words in reversed(masses) if covers(words[0], kind))
        return next(stated, data.get(kind))

    kinds = {(_forces(k, coefficients), mass(k)) for k in types}
    return Species(max(1, len(kinds)), is_certain or len(kinds) < 2)


def _types_with_atoms(
    commands: Sequence[Words], named: set[int], of_data: set[int]
) -> tuple[set[int], bool]:
    """Types that may have atoms after some commands, and True if all of them do.

    `named` are all types of the log, `of_data` those with atoms in its first data file.
    """
    types, is_certain = set(named), False
    for command in commands:
        match command:
            case [_, "CPU", *_]:  # the report of a command
                pass
            case ["create_box", *_]:
                types, is_certain = set(), True
            case ["read_data", _, *options]:
                is_certain = bool(of_data) and "add" not in options
                types = set(of_data if is_certain else named)
            case ["create_atoms", kind, *options]:
                bases = [options[k + 2] for k, x in enumerate(options[:-2]) if x == "basis"]
                is_plain = "mol" not in options and all(map(str.isdecimal, (kind, *bases)))
                types |= {*map(int, (kind, *bases))} if is_plain else named
                is_certain = is_certain and is_plain
            case ["set", selection, which, *options] if "type" in " ".join(options):
                after = _after_set(types, (selection, which), options)
                types = types | named if after is None else after
                is_certain = is_certain and after is not None
            case ["delete_atoms", *_]:
                is_certain = False
            case ["read_restart" | "read_dump", *_]:
                types, is_certain = types | named, False
            case ["fix", _, _, style, *_] if style in _CHANGING:
                types, is_certain = types | named, False
    return types, is_certain


def _after_set(types: set[int], selection: Words, options: Sequence[str]) -> set[int] | None:
    """Types with atoms after a command `set`; None if it names a type by its label."""
    place = next(k for k, word in enumerate(options) if "type" in word)
    keyword, kind, amount = [*options[place:], "", ""][:3]
    if not kind.isdecimal():
        return None
    part = 1.0 if keyword == "type" else number_of(amount, {})
    if part == 0:
        return types
    if part == 1 and keyword != "type/subset":  # all selected atoms change
        if selection in _ALL_ATOMS:
            return {int(kind)}
        if selection[0] == "type":
            types = {k for k in types if not covers(selection[1], k)}
    return types | {int(kind)}


def _masses_in_data(path: Path, n_atoms: int | None) -> dict[int, float]:
    """Mass of each type that has atoms in a data file; empty if it is not the file of the run."""
    from ase.io.lammpsdata import read_lammps_data

    try:
        with plain_file(path) as plain:
            atoms = read_lammps_data(plain, Z_of_type=defaultdict(lambda: 1))
    except Exception:  # noqa: BLE001  readers of ASE raise almost anything
        return {}
    if not (n_atoms and len(atoms)) or n_atoms % len(atoms):  # it may be replicated
        return {}
    return dict(zip(atoms.arrays["type"].tolist(), atoms.get_masses().tolist(), strict=True))


def _forces(kind: int, coefficients: Sequence[Words]) -> tuple[Words, ...]:
    """All that pair_coeff says about two atoms of one type."""
    return tuple(
        elements(words)[kind - 1 : kind] or words[2:]
        for words in coefficients
        if len(words) > 2 and all(covers(word, kind) for word in words[:2])
    )
