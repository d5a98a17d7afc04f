"""The bias and the start of a pinned run, from its bulk runs.

The centre a lies midway between the bulk values Q_s and Q_l. The thermal width √(kT/κ) is a small
part of Q_s − Q_l. The fastest motion, ω² = κ Σ |∇Q|²/m, must be slow against the time step. U. R.
Pedersen et al., Phys. Rev. B 88, 094101 (2013), doi:10.1103/PhysRevB.88.094101.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..order_parameters.pinned import FourierMode
from ..structures.lengths import MOST_GROWTH
from ..units import ATOMIC_TIME_FS, BOHR_A, DALTON_ELECTRON_MASSES, HARTREE_EV, thermal_energy_eV
from .crystal import Box, scaled
from .forecast import check_before_pinning
from .input import PinFile
from .jobs import Job
from .prepare import DISORDERED, MAX_ORDER_BULK, MOLTEN, WARM, Ready, displace_randomly

# eV/(Å² Da) in fs⁻²
_STIFFNESS_FS2 = BOHR_A**2 / (HARTREE_EV * DALTON_ELECTRON_MASSES * ATOMIC_TIME_FS**2)
_SLOW = 0.3  # largest ω Δt if κ is chosen automatically
_STABLE = 1.0  # largest ω Δt if κ is given
_SAME = 0.2  # least Q_s − Q_l, relative to the difference of crystal and disordered copy
# Thicknesses of crystal in a run with a goal, in atomic spacings v^(1/3). Under a thermal width of
# half a layer, Q has its variance kT/κ only if whole layers come and go.
_WIDTH_SPACINGS = 0.55
_START_SPACINGS = 1.5  # between the first Q and the centre; an interface could absorb less
_MARGIN_SPACINGS = 6.2  # of each phase at the centre: its least thickness, four widths, and one
_START_WIDTHS = 2.5  # least distance between the first Q and the centre, in √(kT/κ)
_MARGINS = 0.28, 0.45  # least and largest part of the box that is kept for each phase
HEAD = "#   T/K        Q_solid         Q_liquid          a        kappa/eV   width  omega*dt  why"


def skip_transient(job: Job, column: str) -> Array:
    """Return a column of a job without its first fifth, in which a bulk phase may still relax."""
    values = job[column]
    return values[len(values) // 5 :]


def mean_edges(solid: Job) -> list[float]:
    """Return the mean edges along x, y and z of a bulk solid, in Å."""
    return [float(skip_transient(solid, name).mean()) for name in ("lx_A", "ly_A", "lz_A")]


def two_phases(box: Box, bulk: list[Job]) -> Atoms:
    """Return the start of a pinned run: the crystal, with room for the melt in its upper part.

    Args:
        bulk: the bulk solid, which gives the edges, and the bulk liquid, which gives the stretch.
    """
    solid, liquid = (skip_transient(job, "volume_A3").mean() for job in bulk)
    return scaled(box, mean_edges(bulk[0]), float(liquid / solid))


def _q_and_std(bulk: Job) -> tuple[float, float]:
    """Return the mean and standard deviation of Q in a bulk run, without its first fifth."""
    q = skip_transient(bulk, "q")
    return float(q.mean()), float(q.std())


def choose_bias(ready: Ready, bulk: list[Job], factor: float = 1.0) -> tuple[float, float, str]:
    """Choose the bias κ/2 (Q − a)² of a pinned run from its bulk runs.

    Args:
        bulk: the bulk solid and the bulk liquid.
        factor: multiplies κ, for control runs.

    Returns:
        κ in eV per square of Q, the centre a, and a row of the table whose header is `HEAD`.

    Raises:
        QuorumError: no pinned run can pass with these bulk runs, κ is too stiff, or a given centre
            is not between the phases.
    """
    solid, liquid = bulk
    file = ready.file
    temperature_K, center = solid.temperature_K, file.settings.pin.center
    check_melt(file, solid, liquid)
    check_phases(ready, solid, liquid)
    (q_s, std_s), (q_l, std_l) = _q_and_std(solid), _q_and_std(liquid)
    center = 0.5 * (q_s + q_l) if center is None else center
    if not min(q_s, q_l) < center < max(q_s, q_l):
        raise file.error("pin", f"center: got {center:g}, expected {q_l:g} to {q_s:g}, as in bulk")
    # Σ |∇Q|²/m of two phases, roughly
    displacements = np.where(np.arange(len(ready.box.atoms)) < ready.box.n_held, WARM, DISORDERED)
    atoms = displace_randomly(scaled(ready.box, mean_edges(solid)), displacements)
    atoms = file.settings.potential.with_masses(atoms)
    gradient = ready.variable.evaluate(atoms)[1]
    inverse_mass = float(((gradient**2).sum(axis=1) / atoms.get_masses()).sum())
    timestep_fs = solid.interval_fs / file.settings.run.interval_steps
    inertia = inverse_mass * _STIFFNESS_FS2 * timestep_fs**2
    least_width = _WIDTH_SPACINGS * _measure_spacing(atoms) if file.settings.has_goal else 0.0
    kappa_eV, origin = choose_kappa(file, temperature_K, q_s - q_l, inertia, factor, least_width)
    check_before_pinning(file, bulk, kappa_eV, starts=False)
    width_percent = 100 * (thermal_energy_eV(temperature_K) / kappa_eV) ** 0.5 / abs(q_s - q_l)
    row = (
        f"{temperature_K:8.1f} {q_s:9.3f} ± {std_s:<6.3f}{q_l:9.3f} ± {std_l:<6.3f}{center:9.3f}  "
        f"{kappa_eV:11.5g}  {width_percent:4.1f} %  {(kappa_eV * inertia) ** 0.5:8.3f}  {origin}"
    )
    if liquid.liquid_fraction is not None:
        row += f" (melt x = {liquid.liquid_fraction:.3f})"
    return kappa_eV, center, row


def _measure_spacing(atoms: Atoms) -> float:
    """Return the atomic spacing v^(1/3) as a part of the length of the box."""
    return float(np.cbrt(atoms.get_volume() / len(atoms)) / atoms.cell[2, 2])


def choose_center(
    q: float, q_ends: Sequence[float], width: float, atoms: Atoms, side: int
) -> tuple[float, int]:
    """Place the bias so that a run starts with too much or too little crystal.

    Args:
        q: the present Q.
        q_ends: Q of the two bulk phases, in rising order.
        width: the thermal width √(kT/κ) of Q.
        atoms: the box with both phases.
        side: 1 for a centre below `q`, and −1 for one above it.

    Returns:
        The centre, and the side that was reached. That is 0 if a phase would become too thin.
    """
    spacing = _measure_spacing(atoms)
    offset = max(_START_WIDTHS * width, _START_SPACINGS * spacing * np.ptp(q_ends))
    margin = np.clip(_MARGIN_SPACINGS * spacing, *_MARGINS)
    center = float(np.clip(q - side * offset, *np.interp((margin, 1 - margin), (0, 1), q_ends)))
    return center, int(np.sign(q - center)) if abs(q - center) > offset / 2 else 0


def choose_kappa(
    file: PinFile,
    kelvin: float,
    difference: float,
    inertia: float,
    factor: float,
    least_width: float = 0.0,
) -> tuple[float, str]:
    """Return κ in eV per square of Q, and a phrase that says how it was chosen.

    Args:
        difference: Q of the solid minus Q of the liquid.
        inertia: (ω Δt)²/κ, where ω is the frequency of Q in the bias and Δt the time step.
        factor: multiplies κ, for control runs.
        least_width: replaces a smaller `window` of [pin]; √(kT/κ) as a part of `difference`.
    """
    pin = file.settings.pin
    if pin.kappa_eV is not None:
        kappa, origin = pin.kappa_eV, "kappa given"
    else:
        width = max(pin.window, least_width)
        kappa = thermal_energy_eV(kelvin) / (width * difference) ** 2
        origin = f"kappa from a width of {100 * width:.1f} %"
        if kappa * inertia > _SLOW**2:
            kappa, origin = _SLOW**2 / inertia, "kappa as the time step allows"
    if factor != 1.0:
        kappa, origin = factor * kappa, f"{origin}, times {factor:g}"
    if kappa * inertia > _STABLE**2:
        largest = _STABLE**2 / inertia
        text = f"kappa_eV: got {kappa:g}, too stiff for a time step, expected at most {largest:.2g}"
        raise file.error("pin", text)
    return kappa, origin


def check_melt(file: PinFile, solid: Job, liquid: Job) -> None:
    """Raise `QuorumError` if the bulk liquid boils, judged by its volume against the solid's."""
    growth = liquid["volume_A3"][-1] / skip_transient(solid, "volume_A3").mean()
    if growth > MOST_GROWTH:
        raise file.error(
            "state",
            f"temperatures_K: the melt at {liquid.temperature_K:g} K has {growth:.3g} times the "
            f"volume of the crystal, expected at most {MOST_GROWTH:g}: it boils; give a lower "
            "temperature or melt_K, a higher pressure, or another potential",
        )


def has_frozen(ready: Ready, liquid: Job) -> bool:
    """Return whether a bulk melt has much of the order of its crystal."""
    crystal, disordered = ready.values
    q = _q_and_std(liquid)[0]
    is_wave = isinstance(ready.variable, FourierMode)
    return q > MOLTEN if is_wave else (q - disordered) / (crystal - disordered) > MAX_ORDER_BULK


def check_phases(ready: Ready, solid: Job, liquid: Job) -> None:
    """Raise `QuorumError` if both bulk runs ended in one phase, or Q does not tell them apart."""
    (q_s, std_s), (q_l, std_l) = _q_and_std(solid), _q_and_std(liquid)
    crystal, disordered = ready.values
    difference = q_s - q_l
    order = crystal - disordered
    same_way = np.sign(difference) == np.sign(order) and abs(difference) >= _SAME * abs(order)
    half_molten = isinstance(ready.variable, FourierMode) and q_l > MOLTEN
    if not same_way or half_molten:
        raise ready.file.error(
            "state",
            f"temperatures_K: {ready.variable.text}: got {q_s:.4g} ± {std_s:.2g} in the solid and "
            f"{q_l:.4g} ± {std_l:.2g} in the liquid at {solid.temperature_K:g} K, expected about "
            f"{crystal:.4g} and {disordered:.4g}: one of them melted or froze, or Q does not see "
            "them; take a temperature nearer the melting point, another melt_K or another variable",
        )
