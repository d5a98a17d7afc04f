"""Describe how a LAMMPS run sampled, from the fixes that its log echoes."""

from collections.abc import Sequence
from itertools import pairwise

from ...arrays import Integers
from .._sampling import EDGES, Sampling
from .._support import Support
from ._combinations import find_unsupported
from ._fix_styles import Role
from .script import _ON, Script, _moving_edges


def describe_sampling(
    script: Script, steps: Sequence[int] | Integers = (), columns: Sequence[str] = ()
) -> Sampling:
    """Return the facts that the commands of a run state, given its steps and its columns' names."""
    fixes = script.fixes.values()
    free_edges = {edge for fix in fixes for edge in _moving_edges(fix)}
    unsupported = find_unsupported(script, steps, columns)
    has_moves = any(fix._has_role(Role.MONTE_CARLO) for fix in fixes)
    may_integrate = any(
        fix._has_role(Role.INTEGRATOR) or fix._row.support is Support.UNSUPPORTED for fix in fixes
    )
    heating = (x for x in fixes if x._has_role(Role.SWAPS) and ("ke", "no") in pairwise(x.args))
    return Sampling(
        fixed_edges="".join(x for x in EDGES if x not in free_edges) if free_edges else "",
        has_momenta=may_integrate or not has_moves,
        states_temperature=script.ensemble.temperature_K is not None,
        moves_after_energies="" if script._follows_moves else _name_late_moves(script),
        heating_moves=next((fix.name for fix in heating), ""),
        unsupported=unsupported,
    )


def _name_late_moves(script: Script) -> str:
    """Return the name of a fix sgcmc that computes no energy of the whole system; else ""."""
    for fix in script.fixes.values():
        if fix.style == "sgcmc" and dict(pairwise(fix.args)).get("atomic/energy") in _ON:
            return fix.name
    return ""
