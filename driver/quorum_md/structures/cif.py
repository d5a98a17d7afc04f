"""CIF files, in the setting that they name, and checked against their formula and multiplicities.

ASE parses the file and places the atoms. It knows only standard settings by name, so spglib
supplies the operations of a file that lists none.
"""

from __future__ import annotations

import re
import warnings
from collections import Counter
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any

import numpy as np

from ..base.elements import ISOTOPES_DA, atomic_number, set_isotopes, symbol
from ..base.text import PathLike
from ..errors import QuorumError, warn

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

Tags = dict[str, Any]  # the items of a block, by their names in small letters, with _ for .

_OPERATIONS = ("_space_group_symop_operation_xyz", "_symmetry_equiv_pos_as_xyz")
_NUMBER = ("_space_group_it_number", "_symmetry_int_tables_number")
_NAME = ("_space_group_name_h-m_alt", "_symmetry_space_group_name_h-m")
_HALL = ("_space_group_name_hall", "_symmetry_space_group_name_hall")
_CHOICE = ("_space_group_it_coordinate_system_code", "_symmetry_space_group_setting")
_MULTIPLICITY = ("_atom_site_symmetry_multiplicity", "_atom_site_site_symmetry_multiplicity")
_FRACTIONS = tuple(f"_atom_site_fract_{axis}" for axis in "xyz")
# behind a name: ":2", "(origin choice 2)", ICSD's Z and S for the origins 2 and 1, H and R for axes
_SUFFIX = re.compile(r"(?i)\s*(?::|\(?\s*origin\D*)\s*([12HR])\)?$|(?<=\S)\s*(?-i:([ZSHR]))$")
_FORMER_NAMES = {"abm2": "aem2", "aba2": "aea2", "cmca": "cmce", "cmma": "cmme", "ccca": "ccce"}
_SAME_SITE_A = 0.1  # images of a site within this distance differ by the rounding of its numbers
_ASE_MERGES = 9e-4  # difference of fractional coordinates below which ASE sees one site
_OCCUPANCY = "_atom_site_occupancy"
_SHARE = r"(?P<share>[01]?\.\d+)(?:\(\d+\))?"
_ELEMENT = "(?P<element>[A-Z][a-z]?)"
_LIST = "list its symmetry operations, or write all atoms in P 1"


def read_cif(plain: str, path: PathLike) -> list[Atoms]:
    """Read the structure of each block of `plain`, the uncompressed form of `path`."""
    from ase.io.cif import parse_cif

    with open(plain, "rb") as file:
        blocks = [block for block in parse_cif(file) if block.has_structure()]
    return [_structure({k.replace(".", "_"): x for k, x in b.items()}, path) for b in blocks]


def _first(tags: Tags, names: tuple[str, ...]) -> Any:
    """The value of the first of several items that is known; else ""."""
    return next((tags[name] for name in names if tags.get(name, "?") not in ("?", ".", [])), "")


def _structure(tags: Tags, path: PathLike) -> Atoms:
    """The atoms of a block. Of two origins that it leaves open, its formula chooses one."""
    from ase.spacegroup.spacegroup import parse_sitesym

    tags = _split_shared_sites(tags, path)
    listed = _first(tags, _OPERATIONS)
    if listed or "_cell_length_a" not in tags:
        operations = [parse_sitesym(np.atleast_1d(listed or "x,y,z").tolist())]
    else:
        operations = [_operations(hall) for hall in _settings(tags, path)]
    candidates = [_placed(tags, *each) for each in operations]
    faults = [
        _wrong_multiplicity(tags, atoms, len(each[0])) or _wrong_formula(tags, atoms, bool(listed))
        for atoms, each in zip(candidates, operations, strict=True)
    ]
    if all(faults):
        advice = "correct its sites, the setting and origin of its space group, or its formula"
        raise QuorumError(f"{path}: {faults[0]}; {advice}")
    fitting = [atoms for atoms, fault in zip(candidates, faults, strict=True) if not fault]
    if len(fitting) > 1:
        warn(
            f"{path}: its space group has two origins, and the first is taken, which gives "
            f"{fitting[0].get_chemical_formula()}; write :1 or :2 behind the name of the group"
        )
    return fitting[0]


# --- Settings of space groups ---------------------------------------------------------------------


def _plain(name: str) -> str:
    name = re.sub(r"[\s_()]", "", name).lower()
    return _FORMER_NAMES.get(name, name)


@cache
def _groups() -> list[Any]:
    """All 530 settings of spglib; the standard one of each group comes first."""
    import spglib

    with warnings.catch_warnings():  # of the way in which later releases will report errors
        warnings.simplefilter("ignore", DeprecationWarning)
        return [spglib.get_spacegroup_type(hall) for hall in range(1, 531)]


def _operations(hall: int) -> tuple[Any, Any]:
    """Rotations (n, 3, 3) and translations (n, 3) of a setting.

    They have ASE's order if it knows the setting: folders of runs store the order of the atoms.
    """
    import spglib
    from ase.spacegroup.spacegroup import Spacegroup, SpacegroupNotFoundError

    def as_set(rotations: Any, translations: Any) -> set[tuple[float, ...]]:
        rows = np.hstack([np.reshape(rotations, (-1, 9)), np.rint(24 * translations) % 24])
        return {*map(tuple, rows.tolist())}

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        found: Any = spglib.get_symmetry_from_database(hall)
    for setting in (1, 2):
        with suppress(SpacegroupNotFoundError):
            pairs = Spacegroup(_groups()[hall - 1].number, setting).get_symop()
            rotations, translations = map(np.array, zip(*pairs, strict=True))
            if as_set(rotations, translations) == as_set(found["rotations"], found["translations"]):
                return rotations, translations
    return found["rotations"], found["translations"]


def _names_of(group: Any) -> set[str]:
    """Spellings of a setting: full, short, and without the bar of a cubic group."""
    full = group.international_full
    names = {full, group.international.split("=")[-1]}
    if 3 <= group.number <= 15:
        names.add(full.replace(" 1", ""))
    elif group.number >= 195:
        names.add(group.international.replace("-3", "3"))
    return {*map(_plain, names)}


def _settings(tags: Tags, path: PathLike) -> list[int]:
    """spglib's number of the setting of a block; two if the origin is open."""
    written, number = str(_first(tags, _NAME)).strip(), int(_first(tags, _NUMBER) or 0)
    hall = str(_first(tags, _HALL)).lower().split()
    if named := [x for x in _groups() if x.hall_symbol.lower().split() == hall]:
        return [named[0].hall_number]
    suffix = _SUFFIX.search(written)
    name = _plain(written[: suffix.start()] if suffix else written)
    groups = [x for x in _groups() if x.number == (number or (x.number if name else 1))]
    # only monoclinic and orthorhombic groups have other axes under other names
    named = [x for x in groups if name in _names_of(x)]
    groups = named or (groups if not name or number > 74 or 0 < number < 3 else [])
    if not groups:
        of_number = f" as a setting of number {number}" if number else ""
        raise QuorumError(f"{path}: the space group {written} is not known{of_number}; {_LIST}")
    alpha, beta, gamma = (float(tags[f"_cell_angle_{x}"]) for x in ("alpha", "beta", "gamma"))
    if groups[0].choice in ("H", "R"):
        return [groups[int(abs(gamma - 120) > 0.1)].hall_number]
    if 3 <= groups[0].number <= 15:  # a short name does not say which axis is unique
        angles = zip("abc", (alpha, beta, gamma), strict=True)
        skew = "".join(axis for axis, angle in angles if abs(angle - 90) > 1e-3)
        groups = [x for x in groups if skew in x.choice] or groups
    choice = str((suffix and (suffix[1] or suffix[2])) or _first(tags, _CHOICE))[:1]
    choice = {"Z": "2", "S": "1"}.get(choice, choice)
    origins = [x for x in groups if x.choice[:1] in ("1", "2")]
    origins = [x for x in origins if x.choice[1:] == origins[0].choice[1:]]
    chosen = [x for x in origins if x.choice[0] == choice] or origins or groups[:1]
    return [x.hall_number for x in chosen]


# --- Atoms ----------------------------------------------------------------------------------------


def _split_shared_sites(tags: Tags, path: PathLike) -> Tags:
    """Give each element of a site such as '0.7Cu + 0.3Ni' a row of its own, with its occupancy."""
    names = tags.get("_atom_site_type_symbol") or tags["_atom_site_label"]
    shares = [_read_shares(str(name), path) for name in names]
    if not any(shares):
        return tags
    stated = [1.0 if x in ("?", ".") else x for x in tags.get(_OCCUPANCY, ["?"] * len(names))]
    if "_atom_site_type_symbol" not in tags:
        names = [*map(_element, names)]
    rows = [
        (k, element, stated[k] * share)
        for k, name in enumerate(names)
        for element, share in (shares[k] or {name: 1.0}).items()
    ]
    columns = {
        key: [column[k] for k, _, _ in rows]
        for key, column in tags.items()
        if key.startswith("_atom_site_") and isinstance(column, list) and len(column) == len(names)
    }
    columns["_atom_site_type_symbol"] = [element for _, element, _ in rows]
    columns[_OCCUPANCY] = [share for _, _, share in rows]
    return tags | columns


def _read_shares(name: str, path: PathLike) -> dict[str, float]:
    """Read the occupancies in the name of a site, '0.7Cu + 0.3Ni' or Cu0.7Ni0.3; empty if none."""
    text = re.sub(r"[\s+,/]", "", name)
    # a single number behind an element is a charge or a label
    for term, least in ((_SHARE + _ELEMENT, 1), (_ELEMENT + _SHARE, 2)):
        terms = [*re.finditer(term, text)]
        if len(terms) >= least and "".join(x[0] for x in terms) == text:
            return {x["element"]: float(x["share"]) for x in terms}
    elements = {x for x in map(_element, re.split("[+,/]", name)) if atomic_number(x)}
    if len(elements) > 1:
        raise QuorumError(
            f"{path}: the site {name!r:.40} has several elements, expected their shares as in "
            f"'0.7Cu + 0.3Ni'; give each a row with its {_OCCUPANCY}"
        )
    return {}


def _placed(tags: Tags, rotations: Any, translations: Any) -> Atoms:
    """All images of the sites of a block under some operations."""
    from ase.io.cif import CIFBlock
    from ase.spacegroup import crystal
    from ase.spacegroup.spacegroup import spacegroup_from_data

    names = [*map(_element, tags.get("_atom_site_type_symbol") or tags["_atom_site_label"])]
    if "_atom_site_type_symbol" in tags:  # unlike a label, it has no letters but the element's
        with suppress(QuorumError):
            names = [symbol(name) for name in tags["_atom_site_type_symbol"]]
    plain = ["H" if name in ISOTOPES_DA else name for name in names]
    block = CIFBlock("", tags | {"_atom_site_type_symbol": plain})
    sites = block.get_unsymmetrized_structure()
    set_isotopes(sites, names)
    if sites.cell.rank < 3:
        return block.get_atoms() if not sites.has("masses") else sites
    for k, site in enumerate(sites.get_scaled_positions(wrap=False)):
        gaps = (rotations @ site + translations - site + 0.5) % 1 - 0.5
        gaps = gaps[np.linalg.norm(gaps @ sites.cell.array, axis=1) < _SAME_SITE_A]
        if np.abs(gaps).max(initial=0) > _ASE_MERGES:  # as for 0.333 and 0.667
            sites.positions[k] += gaps.mean(axis=0) @ sites.cell.array
    group = spacegroup_from_data(
        int(_first(tags, _NUMBER) or 1),
        setting=1,
        centrosymmetric=False,  # the operations are complete
        subtrans=[(0.0, 0.0, 0.0)],
        sitesym=[],
        rotations=rotations,
        translations=translations,
    )
    shares = tags.get(_OCCUPANCY)
    if not shares and len(np.unique(sites.positions, axis=0)) < len(sites):
        shares = [1.0] * len(sites)  # the default; without it ASE drops all but one element there
    shares = shares and [1.0 if share in ("?", ".") else share for share in shares]
    atoms: Atoms = crystal(sites, spacegroup=group, occupancies=shares, onduplicates="keep")
    if shares:
        atoms.info["occupancy"] = _sum_shares(sites, shares, rotations, translations)
    return atoms


def _sum_shares(
    sites: Atoms, shares: list[float], rotations: Any, translations: Any
) -> dict[str, dict[str, float]]:
    """Return the occupancies of each row's site, summed by element over all rows of its orbit.

    Shares that miss 1 only by their rounding are scaled to it.
    """
    places = sites.get_scaled_positions()
    symbols = sites.get_chemical_symbols()
    occupancies = {}
    for k, place in enumerate(places):
        gaps = ((rotations @ place + translations)[:, None] - places + 0.5) % 1 - 0.5
        rows = np.flatnonzero((np.abs(gaps) < _ASE_MERGES).all(axis=2).any(axis=0))
        own: dict[str, float] = {}
        for row in rows:
            own[symbols[row]] = own.get(symbols[row], 0.0) + shares[row]
        n_digits = max(2, *(len(f"{shares[row]:g}".partition(".")[2]) for row in rows))
        total = sum(own.values())
        if abs(total - 1) < len(rows) * 0.5 * 10.0**-n_digits:
            own = {element: share / total for element, share in own.items()}
        elif total > 1:  # some files list the images of a site too
            own = {symbols[row]: shares[row] for row in rows}
        occupancies[str(k)] = own
    return occupancies


def _element(label: Any) -> str:
    """The first capital of a label, with a small letter behind it."""
    return "".join(re.findall("[A-Z][a-z]?", str(label))[:1])


def _wrong_multiplicity(tags: Tags, atoms: Atoms, n_operations: int) -> str:
    """A sentence about a site with another number of images than the block states; else ""."""
    stated = _first(tags, _MULTIPLICITY)
    for site, n in Counter(atoms.arrays.get("spacegroup_kinds", ())).items() if stated else ():
        # SHELX writes the order of the symmetry of the site
        if isinstance(stated[site], int) and stated[site] not in (n, n_operations / n):
            label = tags.get("_atom_site_label", range(1, len(stated) + 1))[site]
            return f"site {label} has {n} atoms, expected its multiplicity {stated[site]}"
    return ""


def _wrong_formula(tags: Tags, atoms: Atoms, has_operations: bool) -> str:
    """A sentence about atoms that are not Z times the formula of the block; else ""."""
    from ase.data import atomic_numbers

    text = str(_first(tags, ("_chemical_formula_sum",)))
    stated: dict[str, float] = {}
    for name, n in re.findall(r"([A-Z][a-z]?)\s*(\d+\.?\d*|\.\d+)?", text):
        name = "H" if name in ISOTOPES_DA else name
        stated[name] = stated.get(name, 0.0) + float(n or 1)
    sites = atoms.info.get("occupancy", {}).values()
    is_ordered = all(len(x) == 1 and abs(sum(x.values()) - 1) < 0.0101 for x in sites)
    if not (stated and is_ordered and {*stated} <= {*atomic_numbers}) or "(" in text:
        return ""
    found, z = Counter(atoms.symbols), _first(tags, ("_cell_formula_units_z",))
    n_units = len(atoms) / (sum(stated.values()) or 1)
    is_alike = all(abs(found[x] - n_units * stated.get(x, 0)) < 0.5 for x in {*found, *stated})
    # some programs write the formula of the whole cell; listed operations outweigh a wrong Z
    is_whole = not z or has_operations or any(abs(n_units - n) < 0.01 for n in (1, float(z)))
    if is_alike and is_whole:
        return ""
    times = f"{z} times " if z else ""
    return f"its sites give {atoms.get_chemical_formula()}, expected {times}its formula {text}"
