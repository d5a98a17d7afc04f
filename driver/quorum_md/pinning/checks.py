"""Reasons to refuse a pinned run.

A box that froze, melted or is strained still gives a ⟨Q⟩ with a tiny error bar. So energy and
volume must agree with Q, and Q must have the variance kT/κ. At most 1 % of good runs are refused.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import product

import numpy as np
from scipy.special import chdtr, chdtrc, stdtr

from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..migrations.pickles import Restorable
from ..units import EV_A3_GPA
from .bulk import FEWEST_FRAMES, Bulk, PinnedRun, alike, block_averages, mean_of, phases_in_box
from .jobs import Job


@dataclass(frozen=True)
class Refusal(Restorable):
    """A reason why a run gives no Δμ."""

    # "failed", "mixed", "phase", "unpinned", "froze", "melted", "registry", "window", "variance",
    # "collapse", "shear", "stress", "drift" or "short"
    kind: str
    evidence: str  # one sentence with the numbers
    numbers: dict[str, float] = field(default_factory=dict)  # the same numbers by name


TOO_SHORT = {"short", "drift", "variance"}  # kinds that a longer run may cure


def refusals(box: PinnedRun, stress_GPa: float | None = None) -> list[Refusal]:
    """List the reasons to refuse a pinned run, with the most informative one first.

    Args:
        box: a run that has passed `check_bulk`, `check_job` and `check_bias`.
        stress_GPa: the largest lateral stress; by default one that shifts T_m by 1/400.
    """
    results = [
        check_phases(box) or check_shear(box),
        check_variance(box),
        None if box.run.side else check_autocorrelation(box),  # a goal runs a stuck one longer
        check_window(box),
    ]
    results += [check_stress(box, stress_GPa), check_drift(box), check_length(box)]
    return [refusal for refusal in results if refusal]


_TEMPERATURE_OFF = 0.01  # relative
# settings that all jobs of one temperature must share
_SHARED = ("temperature_K", "pressure_GPa", "order_parameter", "n_members", "elements", "potential",
           "n_atoms")  # fmt: skip


def check_job(run: Job, other: Job) -> Refusal | None:
    """Refuse a job that failed, is too short, contradicts its settings or differs from `other`.

    `other` is a job of the same temperature, with which `run` must share pressure, potential, size
    and order parameter. The result is None if the job passes.
    """
    if run.status == "failed":
        return Refusal("failed", f"{run.name} failed: {run.reason or 'it gives no reason'}")
    rows = run.start + run.n_frames
    if rows < FEWEST_FRAMES:
        sentence = f"{run.name} has {rows} rows, expected at least {FEWEST_FRAMES}"
        return Refusal("short", sentence, {"rows": rows})
    for key in _SHARED:
        value, theirs = getattr(run, key), getattr(other, key)
        if key == "potential" and run.force_field and run.force_field == other.force_field:
            continue  # their scripts differ in comments at most
        if value != theirs:
            return Refusal("mixed", f"{key} is {value} in {run.name} and {theirs} in {other.name}")
    measured_K = mean_of(run["temperature_K"])
    off = abs(measured_K.value - run.temperature_K)
    if off > _TEMPERATURE_OFF * run.temperature_K + 5 * measured_K.error:
        measured = f"{measured_K.value:.1f} ± {measured_K.error:.1f} K"
        sentence = f"{run.name} is at {measured}, expected {run.temperature_K:g} K"
        return Refusal("mixed", sentence, {"temperature_K": measured_K.value})
    # the pressure that shifts T_m by `_SHIFT`, given that on melting Δv ≤ v/10 and Δs ≥ k
    limit_GPa = 10 * _SHIFT * run.kT_eV * run.n_atoms / run["volume_A3"].mean() * EV_A3_GPA
    p = mean_of(run["pzz_GPa"])
    if run.kind != "pinned" and abs(p.value - run.pressure_GPa) > limit_GPa + 5 * p.error:
        sentence = (
            f"pressure_GPa is {p.value:.4g} ± {p.error:.2g} in {run.name}, expected "
            f"{run.pressure_GPa:.4g}; raise bulk_equilibration_steps or lower barostat_steps, "
            "and give another folder in [output]"
        )
        return Refusal("mixed", sentence, {"pressure_GPa": p.value})
    if run.n_members and not run.needs_centring:
        off = float(np.abs(run.members_eV.mean(axis=1) - run["potential_eV"]).max())
        if off > 1e-4 + 1e-6 * float(np.abs(run["potential_eV"]).max()):
            sentence = f"the energy of {run.name} is up to {off:.3g} eV off the mean of its members"
            return Refusal("mixed", sentence, {"off_eV": off})
    return None


# --- Bulk runs ------------------------------------------------------------------------------------

_BULK_BLOCKS = 8
_SEPARATION = 6.0  # least distance of the bulk distributions of Q, in standard deviations
_MAX_BULK_CHANGE = 0.4  # within a bulk run, as a fraction of the way to the other phase
_LEAST_ENTROPY = 0.25  # of fusion, in k_B per atom: simple metals have 0.8, semiconductors 3.5


def check_bulk(solid: Bulk, liquid: Bulk) -> Refusal | None:
    """Refuse bulk runs that failed, do not belong together, or are not solid and liquid."""
    refusal = check_job(solid.run, liquid.job) or check_job(liquid.run, solid.job)
    for phase, name in product((solid, liquid), ("q", "potential_eV")):
        refusal = refusal or check_one_phase(phase, solid, liquid, name)
    if refusal:
        return refusal
    h = liquid.enthalpy_eV.value - solid.enthalpy_eV.value
    error = float(np.hypot(liquid.enthalpy_eV.error, solid.enthalpy_eV.error))
    if not alike(solid.job, liquid.job) or h > _LEAST_ENTROPY * solid.job.kT_eV - 4 * error:
        return check_separation(solid, liquid)
    q_s, q_l = solid.q.value, liquid.q.value
    sentence = (
        f"{solid.job.name} and {liquid.job.name} are not a solid and its melt: enthalpies differ "
        f"by {h:.4f} ± {error:.4f} eV/atom, expected more than {_LEAST_ENTROPY:g} kT"
    )
    return Refusal("phase", sentence, {"enthalpy_eV": h, "q_solid": q_s, "q_liquid": q_l})


def check_separation(solid: Bulk, liquid: Bulk) -> Refusal | None:
    """Refuse bulk runs that the order parameter does not tell apart."""
    q_s, q_l = solid.q.value, liquid.q.value
    std_s, std_l = (float(phase.run["q"].std()) for phase in (solid, liquid))
    if abs(q_s - q_l) > _SEPARATION * float(np.hypot(std_s, std_l)):
        return None
    if not alike(solid.job, liquid.job) and abs(q_l) > abs(q_s) / 2 > _SEPARATION * std_s:
        sentence = (
            f"{liquid.job.name} is crystalline: Q is {q_l:.5g}, and {q_s:.5g} in "
            f"{solid.job.name}; take a higher temperature"
        )
        return Refusal("froze", sentence, {"q_solid": q_s, "q_liquid": q_l})
    sentence = (
        f"Q does not tell the phases apart: {q_s:.5g} ± {std_s:.2g} in {solid.job.name}, "
        f"{q_l:.5g} ± {std_l:.2g} in {liquid.job.name}; check its units and cut-offs"
    )
    return Refusal("unpinned", sentence, {"q_solid": q_s, "q_liquid": q_l})


def check_one_phase(bulk: Bulk, solid: Bulk, liquid: Bulk, name: str) -> Refusal | None:
    """Refuse a bulk run that melts or freezes on the way.

    The first block of time is ignored, and so are energies that `phases_in_box` gives as NaN.

    Args:
        bulk: the run to test, which is either `solid` or `liquid`.
        name: the column to test, "q" or "potential_eV".
    """
    blocks = {}
    for phase in (solid, liquid):
        n, offset = phase.job.n_atoms, 0.0
        if name == "potential_eV":  # the offset that `phases_in_box` added
            offset = phase.energy_eV.value - float(phase.run[name].mean()) / n
        values, errors = block_averages(phase.job[name] * (1 / n) + offset, _BULK_BLOCKS)
        blocks[phase.job.kind] = values[1:], errors[1:]
    means, errors = blocks[bulk.job.kind]
    both = np.concatenate([values for values, _ in blocks.values()])
    if len(means) < 2 or not np.isfinite(both).all():
        return None
    # the median, because the block in which the phase changes has a large error
    if np.ptp(means) <= _MAX_BULK_CHANGE * np.ptp(both) + 5 * float(np.median(errors)):
        return None
    sentence = (
        f"{bulk.job.name} is not all {bulk.job.kind}: {name} per atom goes from {means[0]:.5g} to "
        f"{means[-1]:.5g}, the phases are {np.ptp(both):.3g} apart"
    )
    event = "melted" if bulk is solid else "froze"
    return Refusal(
        "phase", sentence, {"first": float(means[0]), "last": float(means[-1]), event: 1}
    )


def usable_melts(solid: Bulk, melts: Sequence[Bulk]) -> tuple[list[Bulk], list[str]]:
    """Select the bulk melts that pass all checks against the bulk solid and have not frozen.

    Returns:
        The usable melts, and a sentence for each melt that is left out.
    """
    good, reasons = [], []
    for melt in melts:
        refusal = (
            check_job(melt.run, solid.job)
            or check_separation(solid, melt)
            or check_one_phase(melt, solid, melt, "q")
        )
        if refusal is None:
            good.append(melt)
        else:
            reasons.append(refusal.evidence)
    for melt in list(good):
        # a melt that froze must not enter the slope by which it is judged
        others = [other for other in good if other is not melt]
        both = phases_in_box(melt.job, solid, melt, others)
        if refusal := check_one_phase(melt, *both, "potential_eV"):
            good = others
            reasons.append(refusal.evidence)
    return good, reasons


# --- Phases of a pinned run -----------------------------------------------------------------------
# In a box of solid fraction f, U and V lie at f between the bulk values. Interfaces add a few per
# cent (20 % in 500 atoms of argon). A box at a bulk value has no interface left to pin.

_BLOCKS = 10
_LAYERS = 3  # least thickness of each phase, in units of the cube root of the atomic volume
_NARROWEST, _WIDEST = 0.08, 0.25  # bounds on that thickness, as a fraction of the box
_DISAGREE = 0.25  # limit of solid fraction by energy minus that by Q; interfaces make it negative
_SIGMAS = 4.0  # sampling errors by which a block must exceed its limit
_COLLAPSE = 10.0  # factor by which τ of Q may fall


def least_fraction(box: PinnedRun) -> float:
    """Return the smallest fraction of a pinned box that is thick enough to count as a phase."""
    return find_least_fraction(box.solid, box.run["lz_A"].mean())


def find_least_fraction(solid: Bulk, length_A: float) -> float:
    """Return the smallest fraction of a box that is thick enough to count as a phase.

    Args:
        solid: the bulk crystal, whose atomic volume gives the thickness of a layer.
        length_A: the length of the box normal to the interfaces.
    """
    layer_A = solid.volume_A3.value ** (1 / 3)
    return float(np.clip(_LAYERS * layer_A / length_A, _NARROWEST, _WIDEST))


def _fractions(box: PinnedRun) -> dict[str, tuple[Array, Array]]:
    """Estimate the solid fraction in blocks of time from each quantity that can measure it.

    Returns:
        The fractions and their errors, each (n_blocks,), under the key "q", and under "energy" and
        "length" if the phases differ enough in energy and volume.
    """
    run, solid, liquid = box.run, box.solid, box.liquid
    fractions = {"q": block_averages((run["q"] - box.q_liquid) / box.delta_q, _BLOCKS)}
    for name, column, a, b, least in (  # a melt may have the energy or volume of the crystal
        ("energy", "potential_eV", solid.energy_eV, liquid.energy_eV, run.kT_eV / 4),
        ("length", "volume_A3", solid.volume_A3, liquid.volume_A3, solid.volume_A3.value / 100),
    ):
        span = a.value - b.value
        if abs(span) >= least:
            means, error = block_averages(run[column] / run.n_atoms, _BLOCKS)
            x = (means - b.value) / span
            error = np.sqrt(error**2 + (x * a.error) ** 2 + ((1 - x) * b.error) ** 2) / abs(span)
            fractions[name] = x, error
    return fractions


def check_phases(box: PinnedRun) -> Refusal | None:
    """Refuse a box that froze or melted, by its solid fraction over time; else return None.

    That fraction is estimated from Q, energy and volume. The kind of the refusal is "registry" if
    energy or volume show crystal or melt that Q does not see.
    """
    least = least_fraction(box)
    fractions = _fractions(box)
    by_q = fractions["q"][0]
    for name, (x, error) in sorted(fractions.items()):  # by energy, length and q
        # Interfaces make a box seem more liquid than it is, a small box by one layer each. A box
        # that melted has no interfaces, and Q shows it.
        beyond = np.maximum(x - (1 - least), (least if name == "q" else least / 2) - x)
        mismatch = np.maximum(x - by_q - _DISAGREE, by_q - x - max(_DISAGREE, 2 * least))
        bad = np.maximum(beyond, mismatch) > _SIGMAS * error
        if name == "length" and "energy" in fractions:
            # L_z fluctuates: it counts only if the energy goes the same way, or if it stays there
            off = x - by_q
            alone = (fractions["energy"][0] - by_q) * np.sign(off) < _DISAGREE / 3
            bad &= ~((abs(off) > _DISAGREE) & alone & (abs(np.median(off)) < _DISAGREE))
        if not bad.any():
            continue
        k = int(np.argmax(bad))
        kind = "froze" if x[k] > 0.5 else "melted"
        event = f"the box {kind}"
        two_phases = least < by_q[k] < 1 - least and x[k] > 0.5
        if beyond[k] <= _SIGMAS * error[k] or two_phases:
            phase = "crystal" if x[k] > by_q[k] else "melt"
            kind, event = "registry", f"there is {phase} that Q does not see"
        seen = {name: float(x[k]) for name, (x, _) in fractions.items()}
        words = ", ".join(f"{part:.2f} by {name}" for name, part in seen.items())
        sentence = f"{event} at {_time(box.run, k, len(x))}: the solid fraction is {words}"
        return Refusal(kind, sentence, {f"solid_fraction_{name}": x for name, x in seen.items()})
    return None


def _time(run: Job, block: int, n_blocks: int) -> str:
    """Format the time at the middle of block number `block` (from 0) of `n_blocks`, as "12 ps".

    The blocks divide the rows that are kept, but the time includes the discarded ones.
    """
    rows = run.start + (block + 0.5) / n_blocks * run.n_frames
    return f"{rows * run.interval_fs / 1000:.3g} ps"


def check_autocorrelation(box: PinnedRun) -> Refusal | None:
    """Refuse a run in which the autocorrelation time τ of Q collapses.

    The interface is then gone, and Q only vibrates.
    """
    q = box.run["q"]
    interval_fs = box.run.interval_fs
    n_blocks = min(6, len(q) // 50)
    parts = np.array_split(q, n_blocks) if n_blocks > 3 else []
    tau_fs = np.array([len(part) / (2 * mean_of(part).independent) for part in parts]) * interval_fs
    for k in range(2, len(tau_fs) - 1):
        before, after = float(tau_fs[:k].min()), float(tau_fs[k:].max())
        if before > _COLLAPSE * after:
            sentence = (
                f"τ of Q fell from {before:.3g} to {after:.3g} fs at "
                f"{_time(box.run, k, len(tau_fs))}: there is no longer an interface that moves"
            )
            return Refusal("collapse", sentence, {"before_fs": before, "after_fs": after})
    return None


# --- Bias and length of a pinned run --------------------------------------------------------------

_VARIANCE_OFF = 0.3  # tolerance of var Q, relative to kT/κ
_CHANCE = 1e-4  # a deviation counts if sampling alone makes it less likely than this
_BIAS_OFF = 1e-3  # tolerance of the recorded bias, relative to κ/2 (Q − a)²
_SHIFT = 1 / 400  # relative shift of T_m that stress may cause
_STRESS_GPA = 0.1  # limit of stress if the stiffness of the solid is not known
# largest stress of an interface, in kT per v^(2/3); B2 NiAl has 1.5 to 2.2
_INTERFACE_STRESS_KT = 3.0
_SHEARED = 0.08  # solid fraction by energy beyond that by Q; interfaces make it negative
_WIDTHS = 4.0  # standard deviations of Q between its mean and the edge of the linear window
_DRIFT_FRACTION = 0.02  # change of the solid fraction over a run that counts as drift
# fewest independent values of Q; a good run with 20 shows fewer 1 time in 1000, with 15 1 in 200
_INDEPENDENT = 5.0


def check_bias(run: Job, solid: Bulk) -> Refusal | None:
    """Refuse a run whose recorded bias is not the κ/2 (Q − a)² of job.json, or does not act.

    The bulk `solid` gives the scale on which Q counts as constant.
    """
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
    """Refuse a run whose var Q is not kT/κ, the value for an interface held by the bias alone.

    The sum of squares of ν independent Gaussians is χ²-distributed; the error of var Q gives ν.
    """
    q = box.run["q"] - box.run["q"].mean()
    variance = float((q**2).mean())
    # the sample mean absorbs a part of the variance
    ratio = box.variance_ratio * (1 + mean_of(q).error ** 2 / variance)
    # a run that hardly moves underestimates the error of var Q: ν is at most the independent values
    n_dof = 2 * variance**2 / max(float(variance_of_mean(q**2)), 1e-300)
    n_dof = max(1.0, min(n_dof, box.q.independent))
    p_value = 2 * min(chdtr(n_dof, n_dof * ratio), chdtrc(n_dof, n_dof * ratio))
    if abs(ratio - 1) <= _VARIANCE_OFF or p_value > _CHANCE:
        return None
    condition = "free to move as an interface is" if ratio < 1 else "held by the bias alone"
    off = f"{ratio:.2f} ± {(2 / n_dof) ** 0.5 * ratio:.2f}"
    sentence = f"var Q is {off} of kT/κ, expected 1: Q is not {condition}"
    return Refusal("variance", sentence, {"variance_ratio": ratio, "chance": float(p_value)})


def check_window(box: PinnedRun) -> Refusal | None:
    """Refuse a Q outside the window in which both phases are thick and G(Q) is linear."""
    width = float(box.run["q"].std()) / abs(box.delta_q)
    return check_fraction(box.solid_fraction, width, least_fraction(box))


def check_fraction(mean: float, width: float, least: float) -> Refusal | None:
    """Refuse a solid fraction whose fluctuations come too near to either pure phase.

    Args:
        mean: the mean solid fraction, (⟨Q⟩ − Q_l)/(Q_s − Q_l).
        width: its standard deviation.
        least: the smallest fraction of the box that counts as a phase.
    """
    if least <= mean - _WIDTHS * width and mean + _WIDTHS * width <= 1 - least:
        return None
    sentence = (
        f"Q at {mean:.2f} ± {width:.2f} of the way from liquid to solid leaves the linear window "
        f"({least:.2f} to {1 - least:.2f}); choose a in the middle, a larger κ or a longer box"
    )
    return Refusal("window", sentence, {"solid_fraction_q": mean, "width": width})


def check_stress(box: PinnedRun, limit: float | None) -> Refusal | None:
    """Refuse a lateral pressure other than the target: a strained crystal has another μ.

    A lateral stress σ raises μ of the crystal by about σ²v/B. The default limit moves T_m by 1/400,
    i.e. σ²v/B = Δh/400. The pressure of the box also has the stress f of its two interfaces, as
    2f/L_z, which strains nothing. So the default judges the strain by the edges of the bulk
    crystal, and allows for f in the pressure.

    Args:
        limit: the largest lateral stress in GPa; None selects the default.

    Returns:
        The refusal, or None if the run passes.
    """
    run, solid = box.run, box.solid
    of_interfaces_GPa = 0.0
    if limit is None:
        limit = _STRESS_GPA
        fusion_enthalpy_eV = box.liquid.enthalpy_eV.value - solid.enthalpy_eV.value
        area_A2 = solid.volume_A3.value ** (2 / 3)
        stress_eV_A2 = _INTERFACE_STRESS_KT * run.kT_eV / area_A2
        of_interfaces_GPa = 2 * EV_A3_GPA * stress_eV_A2 / float(run["lz_A"].mean())
        volume = solid.run["volume_A3"]
        if np.ptp(volume) > 0 and fusion_enthalpy_eV > 0:
            bulk_modulus = run.kT_eV * float(volume.mean() / volume.var())  # eV/Å³
            stress_squared = _SHIFT * fusion_enthalpy_eV * bulk_modulus / solid.volume_A3.value
            limit = 0.5 * EV_A3_GPA * stress_squared**0.5
            if refusal := _check_edges(box, limit / (2 * EV_A3_GPA * bulk_modulus)):
                return refusal
    for name in ("pxx_GPa", "pyy_GPa"):
        stress = mean_of(run[name])
        off_GPa = stress.value - run.pressure_GPa
        if abs(off_GPa) > limit + of_interfaces_GPa + 4 * stress.error:
            sentence = (
                f"{name[:3]} is {stress.value:.4g} ± {stress.error:.2g} GPa, expected "
                f"{run.pressure_GPa:.4g} within {limit + of_interfaces_GPa:.2g}: the crystal is "
                "strained, as it has grown with defects or another composition; give another seed, "
                "or a longer box"
            )
            return Refusal("stress", sentence, {"off_GPa": off_GPa, "limit_GPa": limit})
    return None


def _check_edges(box: PinnedRun, most_strain: float) -> Refusal | None:
    """Refuse a box whose width differs from the bulk crystal's by more than `most_strain`.

    The caller converts its limit of stress to this strain with a modulus of about 2B.
    """
    for name in ("lx_A", "ly_A"):
        own_A, bulk_A = float(box.run[name].mean()), mean_of(box.solid.run[name])
        if abs(own_A - bulk_A.value) > most_strain * bulk_A.value + 4 * bulk_A.error:
            sentence = (
                f"{name[:2]} is {own_A:.5g} Å, but {bulk_A.value:.5g} Å in {box.solid.job.name}: "
                "the crystal is strained; raise bulk_equilibration_steps in a new folder, as the "
                "bulk crystal sets the width of the box"
            )
            return Refusal("stress", sentence, {"strain": own_A / bulk_A.value - 1})
    return None


def check_shear(box: PinnedRun) -> Refusal | None:
    """Refuse a crystal that a Fourier mode has sheared. That lowers Q without any melting."""
    fractions = _fractions(box)
    if not box.run.is_fourier_mode or "energy" not in fractions:
        return None
    by_energy, by_q = (fractions[name][0] for name in ("energy", "q"))
    excess = by_energy - by_q
    if excess.mean() < _SHEARED + _SIGMAS * excess.std() / len(excess) ** 0.5:
        return None
    sentence = (
        f"the crystal is sheared: the solid fraction is {by_energy.mean():.2f} by energy, but "
        f"{by_q.mean():.2f} by the Fourier mode; take an order parameter that counts crystalline "
        "atoms, as a run with [goal] does"
    )
    return Refusal("shear", sentence, {"excess": float(excess.mean())})


def check_drift(box: PinnedRun) -> Refusal | None:
    """Refuse a significant trend in Q, or one in energy or volume that Q does not explain."""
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
        follows = (run["q"] - box.q_liquid) / -box.delta_q * span if name != "q" else 0.0
        change, error, n_dof = _trend(run[name] - follows)
        if name == "q":  # its variance is known
            residual = float(run[name].var()) - change**2 / 12
            error /= min(1.0, max(residual / width**2, 1e-3))
        p_value = 2 * stdtr(n_dof, -abs(change) / max(error, 1e-300))
        if abs(change) <= least or p_value > _CHANCE / 3:
            continue
        first = float(run[name].mean()) - change / 2
        sentence = (
            f"{name} drifts from {first:.6g} to {first + change:.6g} over the run, by {change:.3g} "
            f"± {error:.2g}; raise production_steps, or give `quorum pin analyse` a larger "
            "--discard"
        )
        return Refusal("drift", sentence, {"first": first, "last": first + change, "error": error})
    return None


def _trend(series: Array) -> tuple[float, float, float]:
    """Return a series' change along a fitted line, its error and the error's degrees of freedom.

    The error comes from the residuals, since the trend would look like a slow fluctuation. For a
    stationary series it is √12 times the error of the mean.
    """
    t = (np.arange(len(series)) + 0.5) / len(series) - 0.5
    change = float((t * series).mean() / (t**2).mean())
    residuals = series - series.mean() - change * t
    rest = mean_of(residuals)
    error = float(np.sqrt(variance_of_mean(t * residuals))) / float((t**2).mean())
    return change, max(error, 12**0.5 * rest.error), max(1.0, rest.independent - 2)


def check_length(box: PinnedRun) -> Refusal | None:
    """Refuse a run with too few autocorrelation times for a mean, let alone for its error."""
    run, independent = box.run, box.q.independent
    if independent >= _INDEPENDENT:
        return None
    tau_fs = run.n_frames / (2 * independent) * run.interval_fs
    sentence = (
        f"{run.n_frames * run.interval_fs / 1000:.3g} ps hold {independent:.1f} independent values "
        f"of Q (τ = {tau_fs / 1000:.3g} ps), at least {_INDEPENDENT:g} are needed; run longer"
    )
    return Refusal("short", sentence, {"independent": independent, "tau_fs": tau_fs})
