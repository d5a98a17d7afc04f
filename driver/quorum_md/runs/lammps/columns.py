"""The meaning of the columns of a LAMMPS log, from its echoed commands."""

import math
import re
from dataclasses import replace
from itertools import pairwise
from typing import Any

import numpy as np

from ..columns import ColumnRoles, is_one_of
from ..conditions import Trait, is_made_of_cubes
from .fix_styles import Role, list_styles
from .fixes import shares_kicks
from .script import Fix, Script, Words, number_of
from .thermo_names import ALIASES, classify_columns

# --------------------------------------------------------------------------------------------------
# Find columns of a LAMMPS log whose values depend on earlier steps, or change their meaning.

_REFERENCE = re.compile(r"\b[cfv]_\w+")
# fixes that keep earlier steps
_COLLECTING = ("ave/correlate", "ave/correlate/long", "ave/moments", "vector")


def accumulates(fix: Fix) -> bool:
    """Return whether the output of a fix depends on earlier steps, as a running average does."""
    mode = fix.args[fix.args.index("ave") + 1 :][:1] if "ave" in fix.args else ()
    is_running = fix.style.startswith("ave/") and mode in (("running",), ("window",))
    return is_running or fix.style in _COLLECTING


def accumulated(script: Script) -> tuple[str, ...]:
    """Return the names, such as "f_mean", of the fixes that accumulate and all that use them."""
    return users_of({f"f_{k}" for k, fix in script.fixes.items() if accumulates(fix)}, script)


def list_block_averages(script: Script) -> tuple[str, ...]:
    """Return the fixes that average over the steps of a block, and all that uses them."""
    fixes = (x for x in script.fixes.values() if x.style.startswith("ave/") and not accumulates(x))
    return users_of({f"f_{x.identity}" for x in fixes if x.args[1:2] != ("1",)}, script)


def users_of(names: set[str], script: Script) -> tuple[str, ...]:
    """Return `names`, such as "c_msd", with all fixes, computes and variables that use them.

    Indirect uses count too. The set `names` is extended in place.
    """
    sources = {name: {*_REFERENCE.findall(text)} for name, text in definitions(script).items()}
    while more := {name for name, used in sources.items() if used & names} - names:
        names |= more
    return tuple(sorted(names))


def definitions(script: Script) -> dict[str, str]:
    """Return the text that defines each variable, compute and averaging fix, by column name."""
    texts = {name: str(value) for name, value in script.variables.items()} | script.formulas
    texts |= {f"c_{name}": " ".join(args) for name, args in script.computes.items()}
    for name, fix in script.fixes.items():
        if fix.style.startswith("ave/"):
            sources = _REFERENCE.findall(" ".join(fix.args))
            texts[f"f_{name}"] = " ".join([*sources, "running" if accumulates(fix) else ""])
    return texts


def redefined(names: Words, earlier: Script, later: Script) -> list[str]:
    """Return the columns among `names` whose definitions differ between two runs."""
    ours, theirs = definitions(earlier), definitions(later)
    changed = {name for name in ours.keys() & theirs.keys() if ours[name] != theirs[name]}
    return [name for name in names if name.partition("[")[0] in changed]


# --------------------------------------------------------------------------------------------------
# Pass the roles of columns on to the variables, computes and fixes that use them.
#
# `variable P equal press` depends on forces as Press does, and so does a `fix ave/time` of v_P.

_WORD = re.compile(r"\b([A-Za-z_]\w*)(\[\d+\](?!\[))?")  # with the index of a vector's element
_INPUT = re.compile(r"[cfv]_\w+(\[.*)?|[vf]?[xyz]")  # of a compute or a fix
# roles that are passed on, with the attributes of atoms and the functions of groups that have them
_PASSED_ON = {
    "forces": ("fx", "fy", "fz", "fcm", "torque"),
    "momenta": ("vx", "vy", "vz", "vcm", "angmom", "omega"),
    "with_driving": (),
    "with_members": (),
}
_OF_FORCES = (  # styles of computes and fixes
    "centroid/stress/atom born/matrix hma torque/chunk store/force numdiff numdiff/virial "
    "setforce aveforce".split()
)
_BY_ELEMENT = ("reduce", "reduce/region", "ave/time", "ave/atom")  # one output for each input


def inherit_roles(roles: ColumnRoles, script: Script) -> ColumnRoles:
    """Add to each role the columns that are computed from a quantity with that role."""
    sources = _find_sources(script)
    extended: dict[str, Any] = {}
    for role, words in _PASSED_ON.items():
        users: list[str] = []
        added = (*getattr(roles, role), *words)
        while added:
            added = tuple(
                name
                for name, used in sources.items()
                if name not in users and any(_refers_to(word, added) for word in used)
            )
            users += added
        extended[role] = tuple(dict.fromkeys((*getattr(roles, role), *users)))
    inherited = {name for names in extended.values() for name in names}
    inherited -= {name for role in _PASSED_ON for name in getattr(roles, role)}
    return replace(roles, **extended, inherited=tuple(sorted(inherited)))


def _refers_to(word: str, names: tuple[str, ...]) -> bool:
    """Return whether `word` is one of the `names`, an element of one, or a vector that has one."""
    return is_one_of(word, names) or any(name.startswith(f"{word}[") for name in names)


def _find_sources(script: Script) -> dict[str, set[str]]:
    """Map each variable, compute and averaging fix to the names of the quantities that it uses.

    These are columns, attributes of atoms and functions. The member energies are left out.
    """
    texts = {name: text for name, text in definitions(script).items() if name.startswith("v_")}
    commands = {f"c_{name}": words for name, words in script.computes.items()}
    for name, fix in script.fixes.items():
        if fix.style.startswith("ave/") or fix.style in ("store/state", "vector", *_OF_FORCES):
            commands[f"f_{name}"] = (fix.style, *fix.args)
    for name, (style, *args) in commands.items():
        inputs = [word for word in args if _INPUT.fullmatch(word)]
        is_one_to_one = "*" not in "".join(inputs) and not {"vector", "replace"} & {*args}
        if style in _OF_FORCES:
            texts[name] = "fx"
        elif style in ("pe", "pe/atom") and (not args or "pair" in args):
            texts[name] = "pe" if not args or "fix" in args else "epair"
        elif style in _BY_ELEMENT and len(inputs) > 1 and is_one_to_one:
            texts |= {f"{name}[{k}]": word for k, word in enumerate(inputs, 1)}
        else:
            texts[name] = " ".join(inputs)
    # the energy of a given member is the same function of positions whichever potential drives
    return {
        name: {ALIASES.get(word, word) + index for word, index in _WORD.findall(text)}
        - {*script.member_columns}
        for name, text in texts.items()
    }


# --------------------------------------------------------------------------------------------------
# Traits of a LAMMPS run, and the meaning of its columns, from the echoed commands.

# place of the number of accepted moves in the vector of a fix
_ACCEPTED = {"quorum/swap": 2, "atom/swap": 2, "neighbor/swap": 2, "mol/swap": 2}
SWAP_STYLES = list_styles(Role.SWAPS)
# computes that measure atoms from an origin, or whose slow relaxation affects no other average
_WANDERING = ("msd", "com", "displace", "vacf", "dipole")
_TRUNCATED = re.compile(r"(coul|tip4p|dipole)/(cut|rf|charmm|gromacs)")


def traits_of(script: Script) -> frozenset[Trait]:
    """Return the traits that the commands show, such as swaps or an open boundary."""
    fixes = script.fixes.values()
    found = {
        Trait.SHARED_KICKS: any(map(shares_kicks, fixes)),
        Trait.MASSLESS_SITES: any("tip4p" in word.split("/") for word in script.pair_style),
        Trait.TRUNCATED_COULOMB: any(map(_TRUNCATED.search, script.pair_style)),
        Trait.OPEN_BOUNDARY: script.is_open,
        Trait.SWAPS: any(fix.style in SWAP_STYLES for fix in fixes),
        Trait.SEVERAL_TYPES: script.n_types != 1,
        Trait.FIXED_SHAPE: _has_fixed_shape(script),
        Trait.DISPLACED_FROM_SITES: any(
            words[0] == "msd" and name in script.computes_of_start
            for name, words in script.computes.items()
        ),
    }
    return frozenset(trait for trait in found if found[trait])


def _has_fixed_shape(script: Script) -> bool:
    """Return whether a barostat scales all edges together although the box is not made of cubes.

    Such a box may hold a non-cubic crystal, whose axial ratios then cannot relax.
    """
    barostats = (fix for fix in script.fixes.values() if fix.has_role(Role.BAROSTAT))
    is_tied = any("iso" in x.args or ("couple", "xyz") in pairwise(x.args) for x in barostats)
    return is_tied and bool(script.cell_A) and not is_made_of_cubes(np.transpose(script.cell_A))


def swap_trials(script: Script) -> float:
    """Return the mean number of swaps tried per step; infinite if unknown or if none is tried."""
    total = 0.0
    for fix in (fix for fix in script.fixes.values() if fix.style in _ACCEPTED):
        every, trials = (number_of(word, script.variables) for word in (*fix.args, "", "")[:2])
        if not every or trials is None or "learn" in fix.args:  # a chain holds many swaps
            return math.inf
        total += trials / every
    return total or math.inf


def roles_of(script: Script) -> ColumnRoles:
    """Classify the columns of a log by what they depend on, such as momenta or earlier steps."""
    computes = {f"c_{name}": words for name, words in script.computes.items()}
    swaps = {f"f_{name}": x.style for name, x in script.fixes.items() if x.style in _ACCEPTED}
    wandering = {name for name, words in computes.items() if words[0].split("/")[0] in _WANDERING}
    displacements = [
        f"{name}[4]"
        for name, words in computes.items()
        if words[0] == "msd" and ("average", "yes") not in pairwise(words)
    ]
    return replace(
        inherit_roles(classify_columns(script), script),
        accumulated=accumulated(script),
        block_averages=list_block_averages(script),
        displacements=tuple(displacements),
        accepted_swaps=tuple(f"{name}[{_ACCEPTED[style]}]" for name, style in swaps.items()),
        point_dipoles=users_of({name for name, x in computes.items() if x[0] == "dipole"}, script),
        wandering=users_of({*wandering, *swaps}, script),
    )
