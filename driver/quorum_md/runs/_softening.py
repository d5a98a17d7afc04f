"""Members under which a hot crystal may soften or melt, although they lie within the limit of ε.

The run of the mean has no frames of that state, so no order of the expansion shows it. It is
likely for a member that raises the entropy, or that differs by more than its volume. The effect on
an average is taken to be that of further heat. The constants were chosen on copper, iron,
nickel and zirconium, and tests/benchmarks/far_members.py tests them on other metals.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Protocol

import numpy as np

from .._messages.reasons import Kind, Reason, doubted, full_reasons, kind_of
from ..arrays import Array
from ..averages._distance import find_far_members, measure_distances, name_members
from ..averages._uniformity import FEWEST_ATOMS, select_heaviest_run
from ..averages.ensemble import CommitteeRun
from ..averages.reweighting import _RUN_FAR_MEMBERS, Reweighted, _is_exact
from ..averages.timeseries import block_length
from ..units import EV_A3_BAR, ipi_unit
from ._fluctuations import _Run, converted
from ._relaxation import Relaxation

_SHARE_OF_ENTROPY = 0.5  # of T Δs, which the higher orders add to the heat of the first
_HEAT_OF_DISTANCE_KT = 7.0  # per atom, over the squared ε at constant volume
_MARGIN_KT = 0.2  # the heat per atom that a crystal at its melting point takes without harm
_MELTING_ENTROPY_KB = 0.4  # a member that gains more per atom in such a crystal may melt it
_LATENT_HEAT_KT = 0.9  # per atom
_HOT = 0.007  # least kT/(B v) at melting: that of gold and platinum; copper has 0.015
_HEAT_CAPACITY_KB = 3.0
_MOST_GROWTH = 1.25  # of the members' spread
_SHOW_MOTION = "for a liquid, a trajectory or each element's mean square displacement will do"


class _Crystal(_Run, Protocol):
    """The further attributes of `run.Run` that are used here."""

    @property
    def n_atoms(self) -> int | None: ...
    @property
    def potentials(self) -> tuple[str, ...]: ...
    @property
    def _relaxation(self) -> Relaxation | None: ...


class _Observable(Protocol):
    """The attributes of `run.Observable` that are used here."""

    @property
    def values(self) -> Array: ...
    @property
    def committee(self) -> str | None: ...


def judge_softening(
    run: _Crystal, committee: CommitteeRun, observable: _Observable, result: Reweighted
) -> Reweighted:
    """Return an average with a reason that names the members whose softening would change it."""
    members = _find_soft_members(run, committee, observable, result)
    earlier = [x for x in full_reasons(result) if kind_of(x) == Kind.FAR_MEMBERS]
    far = find_far_members(result.distances) if earlier and result.distances is not None else []
    far = [k for k in far if k not in committee._own_runs]
    members = [k for k in members if k not in far]
    if not members:
        return result
    is_crystal = bool(run._relaxation and run._relaxation.is_solid)
    fact = (
        f"{'this hot crystal' if is_crystal else 'if this is a crystal, it'} may soften or melt "
        f"under {name_members(members, run.potentials)}, which reweighting would miss"
    )
    fact = ", and ".join([*(x.fact for x in result.reason_details if x in earlier), fact])
    advice = _RUN_FAR_MEMBERS.format(members=name_members([*far, *members]))
    advice += "" if is_crystal or far else f" ({_SHOW_MOTION})"
    # of such reasons for several observables, the table shows that with the largest shortfall
    reason = Reason(Kind.FAR_MEMBERS, fact, advice, shortfall=1 + len(members))
    others = [x for x in full_reasons(result) if x not in earlier]
    return doubted(replace(result, reasons=others), reason)


def _find_soft_members(
    run: _Crystal, committee: CommitteeRun, observable: _Observable, result: Reweighted
) -> list[int]:
    """Return the members whose hidden heat would add a quarter to the spread of an average."""
    if not _may_soften(run, result) or committee._is_linear:
        return []
    rows = select_heaviest_run(committee)
    rows = slice(rows.start, rows.stop, block_length(rows.stop - rows.start))
    volumes_A3 = converted(run.table, run.roles.volume, "volume")[rows]
    if not 0 < np.ptp(volumes_A3) < np.inf:
        return []
    n_atoms = run.n_atoms or 0
    enthalpies_eV = committee.driving_eV[rows] + (run.pressure_bar or 0) / EV_A3_BAR * volumes_A3
    enthalpies_kT = enthalpies_eV / run.kT_eV
    h = committee.reduced(rows)[:, :-1]
    heats_kT = _estimate_hidden_heats_kT(h, enthalpies_kT, volumes_A3, n_atoms)
    values = observable.values[rows]
    values = values.mean(axis=1) if observable.committee else values
    slopes = n_atoms * _fit_slopes(values.reshape(len(values), -1), enthalpies_kT)
    # an observable with a committee of its own has a further axis
    members = result.members.reshape(result.n_members, -1, len(slopes)).mean(axis=1)
    # of a model error that noise hides, only the bound is stated
    bound2 = 0.0 if np.any(result.model_error) else np.sum(np.square(result.model_error_bound))
    limit2 = max(_MOST_GROWTH**2 * members.var(axis=0, ddof=1).sum(), bound2)

    def widens_spread(member: int) -> bool:
        heated = members.copy()
        heated[member] += heats_kT[member] * slopes
        return bool(heated.var(axis=0, ddof=1).sum() > limit2)

    heated_members = np.flatnonzero(heats_kT > 0).tolist()
    return [k for k in heated_members if k not in committee._own_runs and widens_spread(k)]


def _may_soften(run: _Crystal, result: Reweighted) -> bool:
    """True if members are expanded in a box that has a barostat, and is not known to be liquid."""
    volume = run.table.get(run.roles.volume)
    is_liquid = bool(run._relaxation and run._relaxation.is_liquid)
    has_volume = bool(volume and volume.unit and ipi_unit("volume", volume.unit))
    has_barostat = has_volume and not run.constant_volume
    is_expanded = result.n_members > 1 and not _is_exact(result)
    is_bulk = (run.n_atoms or 0) >= FEWEST_ATOMS
    return has_barostat and is_expanded and is_bulk and not is_liquid


def _estimate_hidden_heats_kT(
    h: Array, enthalpies_kT: Array, volumes_A3: Array, n_atoms: int
) -> Array:
    """Return the enthalpy per atom (K,) that each member may gain beyond the first order.

    `h` (n, K) are the members' energies less the sampled one, over kT. A result below 0 is the
    member's margin.
    """
    entropies_kB = -_fit_slopes(h, enthalpies_kT) * enthalpies_kT.var() / n_atoms
    at_constant_volume = h - np.outer(volumes_A3, _fit_slopes(h, volumes_A3))
    distances = measure_distances(at_constant_volume, 1.0, n_atoms)
    softness = n_atoms * volumes_A3.var() / volumes_A3.mean() ** 2  # kT/(B v), which grows as T
    coldness_kB = _HEAT_CAPACITY_KB * max(np.log(_HOT / softness), 0.0)  # entropy up to melting
    gains_kT = _SHARE_OF_ENTROPY * entropies_kB + _HEAT_OF_DISTANCE_KT * distances**2
    heats_kT = gains_kT - _MARGIN_KT - coldness_kB
    may_melt = entropies_kB - coldness_kB > _MELTING_ENTROPY_KB
    return np.where(may_melt, np.maximum(heats_kT, _LATENT_HEAT_KT), heats_kT)


def _fit_slopes(values: Array, variable: Array) -> Array:
    """Return the slopes (m,) of straight lines through columns (n, m) against a variable (n,)."""
    centred = variable - variable.mean()
    return np.asarray(centred @ (values - values.mean(axis=0)) / max(centred @ centred, 1e-300))
