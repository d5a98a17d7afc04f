"""Members under which a hot crystal may soften or melt, although they lie within the limit of ε.

The run of the mean has no frames of that state, so no order of the expansion shows it. It is likely
for a member that gains more entropy than the crystal's margin, which grows as the crystal gets
colder. The constants were chosen on ten metals; tests/benchmarks/far_members.py tests others.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Protocol

import numpy as np

from ..averages.distance import (
    FEWEST_ATOMS,
    find_far_members,
    measure_distances,
    name_members,
    select_heaviest_run,
)
from ..averages.ensemble import CommitteeRun
from ..averages.reweighting import RUN_FAR_MEMBERS, Reweighted, is_exact, is_spread_static
from ..averages.timeseries import block_length
from ..base.arrays import Array
from ..base.reasons import Kind, Reason, doubted
from ..units import EV_A3_BAR, ipi_unit
from .fluctuations import Run, converted
from .member_trials import advise_trials

_SHARE_OF_EXPANSION = 0.6  # entropy that comes with a larger volume does less harm than the rest
_ENTROPY_OF_SHAPE_KB = 8.0  # per atom, over the squared ε that follows neither volume nor enthalpy
# Margins per atom, between which the logarithm of the key interpolates. No member within the limit
# of ε reaches the first. Gold has kT/(B v) = 0.007 at its melting point, and iron has 0.02.
_MARGINS_BY_SOFTNESS_KB = {0.003: 0.9, 0.007: 0.42, 0.02: 0.3}
_MARGINS_BY_AMPLITUDE_KB = {0.02: 0.9, 0.04: 0.43, 0.06: 0.3}  # by `Motion.amplitude2`
_STATIC_SPREAD = 2.0  # over σ_a √N; melting moves an average by about 0.6 of that
_USUAL_AMPLITUDE2 = 0.04  # near melting; it is assumed if a run does not show its own
_SHOW_MOTION = "for a {}, a trajectory or each element's mean square displacement will do"


class _Crystal(Run, Protocol):
    """The further attributes of `run.Run` that are used here."""

    @property
    def n_atoms(self) -> int | None: ...
    @property
    def reference_name(self) -> str: ...
    @property
    def potentials(self) -> tuple[str, ...]: ...


def judge_softening(run: _Crystal, committee: CommitteeRun, result: Reweighted) -> Reweighted:
    """Add a doubt to an average that names the members under which a crystal may soften or melt.

    The advice also says which members to run alone next. `committee` is `run.committee_run()`.
    """
    soft = find_soft_members(run, committee, result)
    is_of_mean = run.reference_name == "mean" and not committee.is_linear
    result = _add_soft(run, committee, result, soft)
    return advise_trials(result, soft, committee.own_runs, is_of_mean)


def _add_soft(
    run: _Crystal, committee: CommitteeRun, result: Reweighted, soft: list[int]
) -> Reweighted:
    """Return the result with a doubt that the crystal may soften or melt under the `soft` members.

    `soft` are indices of members. Those that have a run of their own, or that a doubt on far
    members names already, are skipped; if none is left, the result is unchanged. Otherwise the two
    doubts are merged.
    """
    members = [k for k in soft if k not in committee.own_runs]
    earlier = [x for x in result.reason_details if x.kind == Kind.FAR_MEMBERS]
    far = find_far_members(result.distances) if earlier and result.distances is not None else []
    far = [k for k in far if k not in committee.own_runs]
    members = [k for k in members if k not in far]
    if not members:
        return result
    is_crystal = bool(run.relaxation and run.relaxation.is_solid)
    subject, spared = "if this is a crystal, it", "liquid"
    if _read_changing_volumes_A3(run, slice(None)) is None:
        subject, spared = "if this is a hot crystal, it", "liquid or a cold crystal"
    fact = (
        f"{'this hot crystal' if is_crystal else subject} may soften or melt "
        f"under {name_members(members, run.potentials)}, which reweighting would miss"
    )
    fact = ", and ".join([*(x.fact for x in result.reason_details if x in earlier), fact])
    advice = RUN_FAR_MEMBERS.format(members=name_members([*far, *members]))
    advice += "" if is_crystal or far else f" ({_SHOW_MOTION.format(spared)})"
    # of such reasons for several observables, the table shows that with the largest shortfall
    reason = Reason(Kind.FAR_MEMBERS, fact, advice, shortfall=1 + len(members))
    others = [x for x in result.reason_details if x not in earlier]
    return doubted(replace(result, reason_details=others), reason)


def find_soft_members(run: _Crystal, committee: CommitteeRun, result: Reweighted) -> list[int]:
    """List the members whose gain of entropy exceeds the crystal's margin, the largest gain first.

    The list is empty for linear members, liquids and small boxes, and if melting would not matter
    for the average `result`. `committee` is `run.committee_run()`.
    """
    if committee.is_linear or not _may_soften(run, result):
        return []
    rows = select_heaviest_run(committee)
    rows = slice(rows.start, rows.stop, block_length(rows.stop - rows.start))
    volumes_A3 = _read_changing_volumes_A3(run, rows)
    is_warm = min(_list_amplitudes2(run), default=0.0) > min(_MARGINS_BY_AMPLITUDE_KB)
    if volumes_A3 is None and not is_warm and is_spread_static(result):
        return []  # only heat that the run shows counts where the limit of ε does not
    enthalpies_eV = committee.driving_eV[rows]
    if volumes_A3 is not None:
        enthalpies_eV = enthalpies_eV + (run.pressure_bar or 0) / EV_A3_BAR * volumes_A3
    h = committee.reduced(rows)[:, :-1]
    gains_kB = _estimate_gains_kB(h, enthalpies_eV / run.kT_eV, volumes_A3, run.n_atoms or 0)
    margin_kB = _estimate_margin_kB(run, volumes_A3)
    return [k for k in np.argsort(-gains_kB, kind="stable").tolist() if gains_kB[k] > margin_kB]


def _may_soften(run: _Crystal, result: Reweighted) -> bool:
    """Return whether a softening or melting under some member could spoil the average `result`.

    That needs a large box that is not known to be liquid, members whose averages come from an
    expansion, and a model error that is not already far larger than the effect of melting.
    """
    n_atoms = run.n_atoms or 0
    is_liquid = bool(run.relaxation and run.relaxation.is_liquid)
    if is_liquid or n_atoms < FEWEST_ATOMS or result.n_members < 2 or is_exact(result):
        return False
    variance = np.mean(np.square(result.sampling_error)) * result.independent_frames
    return bool(np.mean(np.square(result.model_error)) < _STATIC_SPREAD**2 * n_atoms * variance)


def _read_changing_volumes_A3(run: _Crystal, rows: slice) -> Array | None:
    """Return the volumes (n,) in the selected rows, if a barostat changed them.

    The result is None if the volume is constant, is not finite, or has no column with a known unit.
    """
    volume = run.table.get(run.roles.volume)
    if run.constant_volume or not (volume and volume.unit and ipi_unit("volume", volume.unit)):
        return None
    volumes_A3 = converted(run.table, run.roles.volume, "volume")[rows]
    return volumes_A3 if 0 < np.ptp(volumes_A3) < np.inf else None


def _estimate_gains_kB(
    h: Array, enthalpies_kT: Array, volumes_A3: Array | None, n_atoms: int
) -> Array:
    """Return the entropy per atom (K,) by which each member brings a crystal nearer to melting.

    `h` (n, K) are the members' energies minus the sampled one, over kT. Their parts along the
    volume and the enthalpy change the entropy to first order. The rest may favour the melt at any
    sign. `enthalpies_kT` (n,) are those of the driving potential, and `volumes_A3` (n,) is None at
    constant volume.
    """
    columns = np.column_stack([enthalpies_kT, h])
    columns = columns - columns.mean(axis=0)
    at_constant_volume = columns if volumes_A3 is None else _remove_line(columns, volumes_A3)
    whole_kB, own_kB = (
        -x[:, 0] @ x[:, 1:] / (len(x) * n_atoms) for x in (columns, at_constant_volume)
    )
    first_kB = own_kB + _SHARE_OF_EXPANSION * (whole_kB - own_kB)
    rest = _remove_line(at_constant_volume[:, 1:], at_constant_volume[:, 0])
    of_shape_kB = _ENTROPY_OF_SHAPE_KB * measure_distances(rest, 1.0, n_atoms) ** 2
    return np.asarray(np.hypot(np.maximum(first_kB, 0.0), of_shape_kB))


def _estimate_margin_kB(run: _Crystal, volumes_A3: Array | None) -> float:
    """Estimate the entropy per atom that a crystal may gain before it melts.

    It is interpolated from the fluctuations of `volumes_A3` (n,). If these are None, it follows
    from the amplitude of the vibrations, which is taken to be that near melting if the run does not
    show it.
    """
    if volumes_A3 is not None:
        margins_kB = _MARGINS_BY_SOFTNESS_KB
        warmth = float((run.n_atoms or 0) * volumes_A3.var() / volumes_A3.mean() ** 2)
    else:
        margins_kB = _MARGINS_BY_AMPLITUDE_KB
        # light atoms may rattle in a crystal that is far from melting
        warmth = min(_list_amplitudes2(run), default=_USUAL_AMPLITUDE2)
    return float(np.interp(np.log(warmth), np.log([*margins_kB]), [*margins_kB.values()]))


def _list_amplitudes2(run: _Crystal) -> list[float]:
    """List the mean square displacement of each vibrating element, in squared atomic spacings.

    The list is empty if the run does not show any.
    """
    motions = run.relaxation.motions if run.relaxation else ()
    return [x.amplitude2 for x in motions if x.state == "vibrates" and x.amplitude2]


def _remove_line(columns: Array, variable: Array) -> Array:
    """Subtract from columns (n, m) their least-squares lines in a variable (n,), keeping means."""
    centred = variable - variable.mean()
    slopes = centred @ columns / max(centred @ centred, 1e-300)
    return np.asarray(columns - np.outer(centred, slopes))
