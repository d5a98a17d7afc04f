"""Members under which a hot crystal may soften or melt, although they lie within the limit of ε.

The run of the mean has no frames of that state, so no order of the expansion shows it. Such a
member has gained more entropy than the crystal's margin allows, and its average then moves by up to
a latent heat. The constants were chosen on eight metals, and tests/benchmarks/far_members.py tests
them on others.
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

_SHARE_OF_EXPANSION = 0.6  # entropy that comes with a larger volume does less harm than the rest
_ENTROPY_OF_SHAPE_KB = 7.0  # per atom, over the squared ε that follows neither volume nor enthalpy
_MARGIN_BY_SOFTNESS_KB = 0.042  # over √(kT/Bv); copper at its melting point has 0.36 k per atom
_MARGIN_BY_AMPLITUDE_KB = 0.02  # over `Motion.amplitude2`; it gives that copper 0.46 k
_LEAST_MARGIN_KB = 0.27  # that of iron, the softest of these metals
_LATENT_HEAT_KT = 0.9  # per atom
_MOST_GROWTH = 1.5  # of the members' spread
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
    """Return the members that may melt, if a latent heat would add half to an average's spread."""
    if not _may_soften(run, result) or committee._is_linear:
        return []
    rows = select_heaviest_run(committee)
    rows = slice(rows.start, rows.stop, block_length(rows.stop - rows.start))
    enthalpies_kT = committee.driving_eV[rows] / run.kT_eV
    volumes_A3 = _read_changing_volumes_A3(run, rows)
    if volumes_A3 is not None:
        work_eV = (run.pressure_bar or 0) / EV_A3_BAR * volumes_A3
        enthalpies_kT = enthalpies_kT + work_eV / run.kT_eV
    n_atoms = run.n_atoms or 0
    h = committee.reduced(rows)[:, :-1]
    gains_kB = _estimate_entropy_gains_kB(h, enthalpies_kT, volumes_A3, n_atoms)
    unstable = np.flatnonzero(gains_kB > _estimate_margin_kB(run, volumes_A3)).tolist()
    if not unstable:
        return []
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
        heated[member] += _LATENT_HEAT_KT * slopes
        return bool(heated.var(axis=0, ddof=1).sum() > limit2)

    return [k for k in unstable if k not in committee._own_runs and widens_spread(k)]


def _may_soften(run: _Crystal, result: Reweighted) -> bool:
    """True if members are expanded in a large box that is not known to be liquid."""
    is_liquid = bool(run._relaxation and run._relaxation.is_liquid)
    is_expanded = result.n_members > 1 and not _is_exact(result)
    return is_expanded and (run.n_atoms or 0) >= FEWEST_ATOMS and not is_liquid


def _read_changing_volumes_A3(run: _Crystal, rows: slice) -> Array | None:
    """Return the volumes (n,) in some rows; None unless the run shows those of a barostat."""
    volume = run.table.get(run.roles.volume)
    if run.constant_volume or not (volume and volume.unit and ipi_unit("volume", volume.unit)):
        return None
    volumes_A3 = converted(run.table, run.roles.volume, "volume")[rows]
    return volumes_A3 if 0 < np.ptp(volumes_A3) < np.inf else None


def _estimate_entropy_gains_kB(
    h: Array, enthalpies_kT: Array, volumes_A3: Array | None, n_atoms: int
) -> Array:
    """Return the entropy per atom (K,) by which each member brings a crystal nearer to melting.

    `h` (n, K) are the members' energies less the sampled one, over kT. Their parts along the volume
    and the enthalpy give the entropy to first order. The rest may favour the melt.
    """
    at_constant_volume = h if volumes_A3 is None else _remove_line(h, volumes_A3)
    centred_kT = enthalpies_kT - enthalpies_kT.mean()
    whole_kB, own_kB = (-centred_kT @ x / (len(x) * n_atoms) for x in (h, at_constant_volume))
    if volumes_A3 is not None:
        enthalpies_kT = _remove_line(enthalpies_kT[:, None], volumes_A3)[:, 0]
    of_shape = measure_distances(_remove_line(at_constant_volume, enthalpies_kT), 1.0, n_atoms)
    of_expansion_kB = _SHARE_OF_EXPANSION * (whole_kB - own_kB)
    return np.asarray(own_kB + of_expansion_kB + _ENTROPY_OF_SHAPE_KB * of_shape**2)


def _estimate_margin_kB(run: _Crystal, volumes_A3: Array | None) -> float:
    """Return the entropy per atom that a crystal may gain; infinite if nothing shows its heat."""
    if volumes_A3 is not None:
        softness = (run.n_atoms or 0) * volumes_A3.var() / volumes_A3.mean() ** 2  # kT/(B v)
        return max(_MARGIN_BY_SOFTNESS_KB / float(softness) ** 0.5, _LEAST_MARGIN_KB)
    motions = run._relaxation.motions if run._relaxation else ()
    # the heavy atoms of a hydride decide about its melting
    amplitude2 = min((x.amplitude2 for x in motions if x.state == "vibrates"), default=0.0)
    return max(_MARGIN_BY_AMPLITUDE_KB / amplitude2, _LEAST_MARGIN_KB) if amplitude2 > 0 else np.inf


def _remove_line(values: Array, variable: Array) -> Array:
    """Return columns (n, m) about their means, less their parts that follow a variable (n,)."""
    line = np.outer(variable - variable.mean(), _fit_slopes(values, variable))
    return np.asarray(values - values.mean(axis=0) - line)


def _fit_slopes(values: Array, variable: Array) -> Array:
    """Return the slopes (m,) of straight lines through columns (n, m) against a variable (n,)."""
    centred = variable - variable.mean()
    return np.asarray(centred @ (values - values.mean(axis=0)) / max(centred @ centred, 1e-300))
