"""Traits of a LAMMPS run, and the meaning of its columns, from the echoed commands."""

import math
import re
from dataclasses import replace
from itertools import pairwise

from .._conditions import Trait
from ..run import ColumnRoles
from ._columns import accumulated, list_block_averages, users_of
from ._damping import shares_kicks
from ._fix_styles import Role, list_styles
from ._inherited import inherit_roles
from .script import Script, number_of, vocabulary

# place of the number of accepted moves in the vector of a fix
_ACCEPTED = {"quorum/swap": 2, "atom/swap": 2, "neighbor/swap": 2, "mol/swap": 2}
SWAP_STYLES = list_styles(Role.SWAPS)
# computes that follow atoms from an origin, or whose relaxation other averages do not feel
_WANDERING = ("msd", "com", "displace", "vacf", "dipole")
_TRUNCATED = re.compile(r"(coul|tip4p|dipole)/(cut|rf|charmm|gromacs)")


def traits_of(script: Script) -> frozenset[Trait]:
    """The traits that the commands of a run show."""
    fixes = script.fixes.values()
    found = {
        Trait.SHARED_KICKS: any(map(shares_kicks, fixes)),
        Trait.MASSLESS_SITES: any("tip4p" in word.split("/") for word in script.pair_style),
        Trait.TRUNCATED_COULOMB: any(map(_TRUNCATED.search, script.pair_style)),
        Trait.OPEN_BOUNDARY: script._is_open,
        Trait.SWAPS: any(fix.style in SWAP_STYLES for fix in fixes),
        Trait.SEVERAL_TYPES: script._n_types != 1,
    }
    return frozenset(trait for trait in found if found[trait])


def swap_trials(script: Script) -> float:
    """The number of swaps that are tried in each step; infinite if it is not known."""
    total = 0.0
    for fix in (fix for fix in script.fixes.values() if fix.style in _ACCEPTED):
        every, trials = (number_of(word, script.variables) for word in (*fix.args, "", "")[:2])
        if not every or trials is None or "learn" in fix.args:  # a chain holds many swaps
            return math.inf
        total += trials / every
    return total or math.inf


def roles_of(script: Script) -> ColumnRoles:
    """The meaning of all columns of a log."""
    computes = {f"c_{name}": words for name, words in script.computes.items()}
    swaps = {f"f_{name}": x.style for name, x in script.fixes.items() if x.style in _ACCEPTED}
    wandering = {name for name, words in computes.items() if words[0].split("/")[0] in _WANDERING}
    displacements = [
        f"{name}[4]"
        for name, words in computes.items()
        if words[0] == "msd" and ("average", "yes") not in pairwise(words)
    ]
    return replace(
        inherit_roles(vocabulary(script), script),
        accumulated=accumulated(script),
        _block_averages=list_block_averages(script),
        _displacements=tuple(displacements),
        _accepted_swaps=tuple(f"{name}[{_ACCEPTED[style]}]" for name, style in swaps.items()),
        _point_dipoles=users_of({name for name, x in computes.items() if x[0] == "dipole"}, script),
        _wandering=users_of({*wandering, *swaps}, script),
    )
