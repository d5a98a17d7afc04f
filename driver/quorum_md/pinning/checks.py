"""Reasons to reject a pinned run.

A box that froze, melted or is strained still gives a ⟨Q⟩ with a tiny error bar. So energy and
volume must agree with Q, and Q must fluctuate by kT/κ. Of good runs 1 % at most is rejected.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import product

import numpy as np
from scipy.special import chdtr, chdtrc, stdtr

from ..arrays import Array
from ..averages.timeseries import variance_of_mean
from ..units import EV_A3_GPA
from .bulk import FEWEST_FRAMES, Bulk, PinnedRun, alike, block_averages, mean_of, phases_in_box
from .jobs import Job


@dataclass(frozen=True)
class Refusal:
    """Why a run gives no Δμ."""

    # "failed", "mixed", "phase", "unpinned", "froze", "melted", "registry", "window", "variance",
    # "collapse", "stress", "drift" or "short"
    kind: str
    evidence: str  # one sentence with the numbers
    numbers: dict[str, float] = field(default_factory=dict)  # the same by name, for programs


def refusals(box: PinnedRun, stress_GPa: float | None = None) -> list[Refusal]:
    """Reasons to reject a pinned run that has passed `check_bulk`, `check_job` and `check_bias`
    (most telling first). By default lateral stress may shift T_m by 1/400."""
    found = [check_phases(box), check_variance(box), check_pace(box), check_window(box)]
    found += [check_stress(box, stress_GPa), check_drift(box), check_length(box)]
    return [one for one in found if one]


_TEMPERATURE_OFF = 0.01
# what jobs of one temperature have in common
_SHARED = ("temperature_K", "pressure_GPa", "order_parameter", "n_members", "elements", "potential",
           "n_atoms")  # fmt: skip


def check_job(run: Job, other: Job) -> Refusal | None:
    """A job that failed, is too short, is not what it says, or does not belong to another."""
    if run.status == "failed":
        return Refusal("failed", f"{run.name} failed: {run.reason or 'it gives no reason'}")
    rows = run.start + run.n_frames
    if rows < FEWEST_FRAMES:
        sentence = f"{run.name} has {rows} rows, expected at least {FEWEST_FRAMES}"
        return Refusal("short", sentence, {"rows": rows})
    for key in _SHARED:
        mine, its = getattr(run, key), getattr(other, key)
        if mine != its:
            return Refusal("mixed", f"{key} is {mine} in {run.name} and {its} in {other.name}")
    kelvin = mean_of(run["temperature_K"])
    off = abs(kelvin.value - run.temperature_K)
    if off > _TEMPERATURE_OFF * run.temperature_K + 5 * kelvin.error:
        at = f"{kelvin.value:.1f} ± {kelvin.error:.1f} K"
        sentence = f"{run.name} is at {at}, expected {run.temperature_K:g} K"
        return Refusal("mixed", sentence, {"temperature_K": kelvin.value})
    # melting changes the volume by a tenth or less, and the entropy by k or more
    limit = 10 * _SHIFT * run.kT_eV * run.n_atoms / run["volume_A3"].mean() * EV_A3_GPA
    p = mean_of(run["pzz_GPa"])
    if run.kind != "pinned" and abs(p.value - run.pressure_GPa) > limit + 5 * p.error:
        sentence = (
            f"pressure_GPa is {p.value:.4g} ± {p.error:.2g} in {run.name}, expected "
            f"{run.pressure_GPa:.4g}; equilibrate it longer, or lower barostat_steps"
        )
        return Refusal("mixed", sentence, {"pressure_GPa": p.value})
    if run.n_members:
        off = float(np.abs(run.members_eV.mean(axis=1) - run["potential_eV"]).max())
        if off > 1e-4 + 1e-6 * float(np.abs(run["potential_eV"]).max()):
            sentence = f"the energy of {run.name} is up to {off:.3g} eV off the mean of its members"
            return Refusal("mixed", sentence, {"off_eV": off})
    return None


# --- Bulk runs ------------------------------------------------------------------------------------

_BULK_BLOCKS = 8
_SEPARATION = 6.0  # of the bulk distributions of Q, in their own widths
_CHANGED = 0.4  # of the way to the other phase, from one part of the run to another
_LEAST_ENTROPY = 0.25  # of fusion, in k_B per atom: simple metals have 0.8, semiconductors 3.5


def check_bulk(solid: Bulk, liquid: Bulk) -> Refusal | None:
    """Bulk runs that failed, do not belong together, or are not solid and liquid."""
    found = check_job(solid.run, liquid.job) or check_job(liquid.run, solid.job)
    for one, name in product((solid, liquid), ("q", "potential_eV")):
        found = found or check_one_phase(one, solid, liquid, name)
    if found:
        return found
    h = liquid.enthalpy_eV.value - solid.enthalpy_eV.value
    error = float(np.hypot(liquid.enthalpy_eV.error, solid.enthalpy_eV.error))
    if not alike(solid.job, liquid.job) or h > _LEAST_ENTROPY * solid.job.kT_eV - 4 * error:
        return check_separation(solid, liquid)
    q_s, q_l = solid.q.value, liquid.q.value
    sentence = (
        f"{solid.job.name} and {liquid.job.name} are no solid and its melt: enthalpies differ by "
        f"{h:.4f} ± {error:.4f} eV/atom, expected more than {_LEAST_ENTROPY:g} kT"
    )
    return Refusal("phase", sentence, {"enthalpy_eV": h, "q_solid": q_s, "q_liquid": q_l})


def check_separation(solid: Bulk, liquid: Bulk) -> Refusal | None:
    """Bulk runs that the order parameter does not tell apart."""
    q_s, q_l = solid.q.value, liquid.q.value
    wide_s, wide_l = (float(one.run["q"].std()) for one in (solid, liquid))
    if abs(q_s - q_l) > _SEPARATION * float(np.hypot(wide_s, wide_l)):
        return None
    sentence = (
        f"Q does not tell the phases apart: {q_s:.5g} ± {wide_s:.2g} in {solid.job.name}, "
        f"{q_l:.5g} ± {wide_l:.2g} in {liquid.job.name}; check its units and cut-offs"
    )
    return Refusal("unpinned", sentence, {"q_solid": q_s, "q_liquid": q_l})


def check_one_phase(one: Bulk, solid: Bulk, liquid: Bulk, name: str) -> Refusal | None:
    """Parts of a bulk run, without the first, as far from each other as the phases are in "q" or
    "potential_eV"; an energy that `phases_in_box` does not know says nothing."""
    parts = {}
    for other in (solid, liquid):
        n, moved = other.job.n_atoms, 0.0
        if name == "potential_eV":  # what `phases_in_box` has added
            moved = other.energy_eV.value - float(other.run[name].mean()) / n
        values, errors = block_averages(other.job[name] * (1 / n) + moved, _BULK_BLOCKS)
        parts[other.job.kind] = values[1:], errors[1:]
    mine, errors = parts[one.job.kind]
    apart = np.concatenate([values for values, _ in parts.values()])
    if len(mine) < 2 or not np.isfinite(apart).all():
        return None
    # the part in which it changes has a large error of its own
    if np.ptp(mine) <= _CHANGED * np.ptp(apart) + 5 * float(np.median(errors)):
        return None
    sentence = (
        f"{one.job.name} is not all {one.job.kind}: {name} per atom goes from {mine[0]:.5g} to "
        f"{mine[-1]:.5g}, the phases are {np.ptp(apart):.3g} apart"
    )
    return Refusal("phase", sentence, {"first": float(mine[0]), "last": float(mine[-1])})


def usable_melts(solid: Bulk, melts: Sequence[Bulk]) -> tuple[list[Bulk], list[str]]:
    """Melts that failed no check and did not freeze, and why each other one is left out."""
    good, left = [], []
    for one in melts:
        found = (
            check_job(one.run, solid.job)
            or check_separation(solid, one)
            or check_one_phase(one, solid, one, "q")
        )
        if found is None:
            good.append(one)
        else:
            left.append(found.evidence)
    for one in list(good):
        # a melt that froze must not make the slope that it is judged by
        others = [other for other in good if other is not one]
        both = phases_in_box(one.job, solid, one, others)
        if found := check_one_phase(one, *both, "potential_eV"):
            good = others
            left.append(found.evidence)
    return good, left


# --- Phases of a pinned run -----------------------------------------------------------------------
# In a box of solid fraction f, U and V lie at f between the bulk values; interfaces add some per
# cent (of 500 atoms of argon 20). At a bulk value there is no interface to be pinned.

_BLOCKS = 10
_LAYERS = 3  # that both phases must be thick, in units of the cube root of the atomic volume
_NARROWEST, _WIDEST = 0.08, 0.25  # bounds of what that makes of a box
_DISAGREE = 0.25  # solid fraction by energy less that by Q, which interfaces make negative
_SIGMAS = 4.0  # sampling errors that a block must be beyond its limit
_COLLAPSE = 10.0  # fall of τ of Q


def least_fraction(box: PinnedRun) -> float:
    """The fraction of the box below which a phase is too thin to be one."""
    layer = box.solid.volume_A3.value ** (1 / 3)
    return float(np.clip(_LAYERS * layer / box.run["lz_A"].mean(), _NARROWEST, _WIDEST))


def _fractions(box: PinnedRun) -> dict[str, tuple[Array, Array]]:
    """(n,) solid fraction in blocks of time and its error, by what tells the phases apart."""
    run, solid, liquid = box.run, box.solid, box.liquid
    found = {"q": block_averages((run["q"] - box.q_liquid) / box.delta_q, _BLOCKS)}
    for name, column, a, b, least in (  # a melt may have the energy or volume of the crystal
        ("energy", "potential_eV", solid.energy_eV, liquid.energy_eV, run.kT_eV / 4),
        ("length", "volume_A3", solid.volume_A3, liquid.volume_A3, solid.volume_A3.value / 100),
    ):
        span = a.value - b.value
        if abs(span) >= least:
            now, error = block_averages(run[column] / run.n_atoms, _BLOCKS)
            x = (now - b.value) / span
            error = np.sqrt(error**2 + (x * a.error) ** 2 + ((1 - x) * b.error) ** 2) / abs(span)
            found[name] = x, error
    return found


def check_phases(box: PinnedRun) -> Refusal | None:
    """A box that froze or melted ("registry": while Q says two phases)."""
    least, fractions = least_fraction(box), _fractions(box)
    by_q = fractions["q"][0]
    for name, (x, error) in sorted(fractions.items()):  # by energy, length and q
        # interfaces make a box seem more liquid than it is, in a small one by a layer each;
        # a box that melted has none, and Q sees it
        beyond = np.maximum(x - (1 - least), (least if name == "q" else least / 2) - x)
        apart = np.maximum(x - by_q - _DISAGREE, by_q - x - max(_DISAGREE, 2 * least))
        bad = np.maximum(beyond, apart) > _SIGMAS * error
        if name == "length" and "energy" in fractions:
            # a length breathes: the energy must go the same way, or the length stay there
            off = x - by_q
            alone = (fractions["energy"][0] - by_q) * np.sign(off) < _DISAGREE / 3
            bad &= ~((abs(off) > _DISAGREE) & alone & (abs(np.median(off)) < _DISAGREE))
        if not bad.any():
            continue
        k = int(np.argmax(bad))
        kind = "froze" if x[k] > 0.5 else "melted"
        what = f"the box {kind}"
        two_phases = least < by_q[k] < 1 - least and x[k] > 0.5
        if beyond[k] <= _SIGMAS * error[k] or two_phases:
            phase = "crystal" if x[k] > by_q[k] else "melt"
            kind, what = "registry", f"there is {phase} that Q does not see"
        seen = {name: float(x[k]) for name, (x, _) in fractions.items()}
        words = ", ".join(f"{part:.2f} by {name}" for name, part in seen.items())
        sentence = f"{what} at {_time(box.run, k, len(x))}: the solid fraction is {words}"
        return Refusal(kind, sentence, {f"solid_fraction_{name}": x for name, x in seen.items()})
    return None


def _time(run: Job, block: int, n_blocks: int) -> str:
    """ "12 ps": the middle of a block."""
    rows = run.start + (block + 0.5) / n_blocks * run.n_frames
    return f"{rows * run.interval_fs / 1000:.3g} ps"


def check_pace(box: PinnedRun) -> Refusal | None:
    """Q that slowed crystal and melt alike, and then became a vibration."""
    q, fs = box.run["q"], box.run.interval_fs
    n_blocks = min(6, len(q) // 50)
    parts = np.array_split(q, n_blocks) if n_blocks > 3 else []
    tau = np.array([len(one) / (2 * mean_of(one).independent) for one in parts]) * fs
    for k in range(2, len(tau) - 1):
        before, after = float(tau[:k].min()), float(tau[k:].max())
        if before > _COLLAPSE * after:
            sentence = (
                f"τ of Q fell from {before:.3g} to {after:.3g} fs at "
                f"{_time(box.run, k, len(tau))}: there is no longer an interface that moves"
            )
            return Refusal("collapse", sentence, {"before_fs": before, "after_fs": after})
    return None


# --- Bias and length of a pinned run --------------------------------------------------------------

_VARIANCE_OFF = 0.3  # of var Q against kT/κ, and the chance that sampling alone makes it
_CHANCE = 1e-4
_BIAS_OFF = 1e-3  # of the bias on record against κ/2 (Q − a)²
_SHIFT = 1 / 400  # of T_m by lateral stress
_STRESS_GPA = 0.1  # where the solid's stiffness is not known
_WIDTHS = 4.0  # of Q that its mean keeps from the edge of the linear window
_DRIFT_FRACTION = 0.02  # of the box over the run
# independent values of Q: 1 in 1000 good runs with 20 of them seems to have less, 1 in 200 with 15
_INDEPENDENT = 5.0


def check_bias(run: Job, solid: Bulk) -> Refusal | None:
    """A bias that is not what job.json says, or does not act."""
    q = run["q"]
    bias, expected = run["bias_eV"], run.kappa_eV / 2 * (q - run.center) ** 2
    off = float(np.abs(bias - expected).max())
    if np.ptp(bias) > 0 and off > _BIAS_OFF * max(float(expected.max()), run.kT_eV):
        sentence = (
            f"the bias on record is up to {off:.3g} eV from κ/2 (Q − a)²: κ, a or Q are not what "
            "job.json says, or rows of different steps are paired"
        )
        return Refusal("mixed", sentence, {"off_eV": off})
    if q.std() < 1e-6 * abs(solid.q.value - q.mean()):
        return Refusal("unpinned", f"Q stays at {q.mean():.5g}: no bias acts")
    return None


def check_variance(box: PinnedRun) -> Refusal | None:
    """var Q against kT/κ, which an interface has that moves freely under the bias alone.

    The sum of squares of ν independent Gaussians is χ² of ν; ν from the error of the variance.
    """
    q = box.run["q"] - box.run["q"].mean()
    found = float((q**2).mean())
    ratio = box.variance_ratio * (1 + mean_of(q).error ** 2 / found)  # what the sample mean takes
    # a run that hardly moves shows too small an error of its variance: that of slow Q bounds it
    freedom = 2 * found**2 / max(float(variance_of_mean(q**2)), 1e-300)
    freedom = max(1.0, min(freedom, box.q.independent))
    chance = 2 * min(chdtr(freedom, freedom * ratio), chdtrc(freedom, freedom * ratio))
    if abs(ratio - 1) <= _VARIANCE_OFF or chance > _CHANCE:
        return None
    why = "free to move as an interface is" if ratio < 1 else "held by the bias alone"
    off = f"{ratio:.2f} ± {(2 / freedom) ** 0.5 * ratio:.2f}"
    sentence = f"var Q is {off} of kT/κ, expected 1: Q is not {why}"
    return Refusal("variance", sentence, {"variance_ratio": ratio, "chance": float(chance)})


def check_window(box: PinnedRun) -> Refusal | None:
    """Q must stay where the free energy is linear in it: both phases several layers thick."""
    mean, least = box.solid_fraction, least_fraction(box)
    width = float(box.run["q"].std()) / abs(box.delta_q)
    if least <= mean - _WIDTHS * width and mean + _WIDTHS * width <= 1 - least:
        return None
    sentence = (
        f"Q at {mean:.2f} ± {width:.2f} of the way from liquid to solid leaves the linear window "
        f"({least:.2f} to {1 - least:.2f}); choose a in the middle, a larger κ or a longer box"
    )
    return Refusal("window", sentence, {"solid_fraction_q": mean, "width": width})


def check_stress(box: PinnedRun, limit: float | None) -> Refusal | None:
    """Lateral pressure against that asked for: a strained crystal has another chemical potential.

    A lateral stress σ in the crystal raises its μ by about σ²v/B; the limit is where that moves T_m
    by 1/400, i.e. σ²v/B = Δh/400. Only the solid has σ; that of interfaces is much smaller.
    """
    run, solid = box.run, box.solid
    if limit is None:
        limit, h = _STRESS_GPA, box.liquid.enthalpy_eV.value - solid.enthalpy_eV.value
        volume = solid.run["volume_A3"]
        if np.ptp(volume) > 0 and h > 0:
            bulk_modulus = run.kT_eV * float(volume.mean() / volume.var())  # eV/Å³
            limit = 0.5 * EV_A3_GPA * (_SHIFT * h * bulk_modulus / solid.volume_A3.value) ** 0.5
    for name in ("pxx_GPa", "pyy_GPa"):
        found = mean_of(run[name])
        off = found.value - run.pressure_GPa
        if abs(off) > limit + 4 * found.error:
            sentence = (
                f"{name[:3]} is {found.value:.4g} ± {found.error:.2g} GPa, expected "
                f"{run.pressure_GPa:.4g} within {limit:.2g}: the crystal is strained; take the "
                "box from the bulk solid at this temperature"
            )
            return Refusal("stress", sentence, {"off_GPa": off, "limit_GPa": limit})
    return None


def check_drift(box: PinnedRun) -> Refusal | None:
    """A trend of Q, or of energy or volume besides what follows Q, that sampling cannot make."""
    run, n, solid, liquid = box.run, box.run.n_atoms, box.solid, box.liquid
    width = (run.kT_eV / run.kappa_eV) ** 0.5
    energy = n * (liquid.energy_eV.value - solid.energy_eV.value)
    volume = n * (liquid.volume_A3.value - solid.volume_A3.value)
    for name, span, least in (
        ("q", box.delta_q, width),
        ("potential_eV", energy, _DRIFT_FRACTION * max(abs(energy), n * run.kT_eV / 4)),
        ("volume_A3", volume, _DRIFT_FRACTION * max(abs(volume), n * solid.volume_A3.value / 100)),
    ):
        if not np.isfinite(span):
            continue
        # energy and volume follow Q: what they do besides is what Q does not see
        follows = (run["q"] - box.q_liquid) / -box.delta_q * span if name != "q" else 0.0
        change, error, freedom = _trend(run[name] - follows)
        if name == "q":  # whose variance is known
            left = float(run[name].var()) - change**2 / 12
            error /= min(1.0, max(left / width**2, 1e-3))
        chance = 2 * stdtr(freedom, -abs(change) / max(error, 1e-300))
        if abs(change) <= least or chance > _CHANCE / 3:
            continue
        first = float(run[name].mean()) - change / 2
        sentence = (
            f"{name} drifts from {first:.6g} to {first + change:.6g} over the run, by {change:.3g} "
            f"± {error:.2g}; run longer, or discard more of the start"
        )
        return Refusal("drift", sentence, {"first": first, "last": first + change, "error": error})
    return None


def _trend(series: Array) -> tuple[float, float, float]:
    """Change of a series along the line through it, its error, and degrees of freedom of that.

    The error is that of what is left without the line, which would seem a slow fluctuation; a
    series of even pace has √12 times the error of its mean.
    """
    t = (np.arange(len(series)) + 0.5) / len(series) - 0.5
    change = float((t * series).mean() / (t**2).mean())
    left = series - series.mean() - change * t
    rest = mean_of(left)
    error = float(np.sqrt(variance_of_mean(t * left))) / float((t**2).mean())
    return change, max(error, 12**0.5 * rest.error), max(1.0, rest.independent - 2)


def check_length(box: PinnedRun) -> Refusal | None:
    """Too few autocorrelation times for a mean, let alone for its error."""
    run, independent = box.run, box.q.independent
    if independent >= _INDEPENDENT:
        return None
    tau = run.n_frames / (2 * independent) * run.interval_fs
    sentence = (
        f"{run.n_frames * run.interval_fs / 1000:.3g} ps hold {independent:.1f} independent values "
        f"of Q (τ = {tau / 1000:.3g} ps), at least {_INDEPENDENT:g} are needed; run longer"
    )
    return Refusal("short", sentence, {"independent": independent, "tau_fs": tau})
