"""Infrared and Raman spectra in absolute units, from the power spectra of `diffusion`."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from ..base.arrays import Array
from ..base.remedies import Remedy, override_advice
from ..errors import QuorumError
from ..structures.frames import Frames, check_periodic
from ..units import COULOMB_EV_A, EV_DA, thermal_energy_eV
from .diffusion import WAVENUMBER_THZ, check_positive, power_spectrum
from .frames import Axis, PerFrame, Series

INFRARED_UNIT, RAMAN_UNIT = "1/cm", "Å cm/Da"


def infrared(powers: Array) -> Array:
    """n(ω) α(ω) in 1/cm from P/(V kT) of the dipole: nα = P/(12 ε₀ c V kT)."""
    return powers * (4 * np.pi * COULOMB_EV_A / (12 * WAVENUMBER_THZ))  # c in cm/ps


def raman(powers: Array) -> Array:
    """a′² and γ′² of the normal modes per cm⁻¹ and Å³, from P/(V kT) of the polarisability.

    A mode Q adds (∂α/∂Q)² kT to the power, and γ′² is 3/2 of the squared traceless tensor.
    """
    return powers * np.array([[1.0], [1.5]]) * (WAVENUMBER_THZ / EV_DA)


def spectrum_of(
    source: PerFrame,
    first: Frames,
    convert: Callable[[Array], Array],
    unit: str,
    timestep_fs: float,
    temperature_K: float,
    resolution_cm: float | None,
) -> PerFrame:
    """The spectrum of a source against wavenumbers; `convert` is `infrared` or `raman`."""
    try:
        check_periodic(first, convert.__name__)
    except QuorumError as error:
        advice = "intensities are per volume, so give a molecule a box: --cell 20 20 20"
        raise QuorumError(f"{error}; {advice}") from None
    check_positive("temperature_K", temperature_K)
    resolution_THz = None
    if resolution_cm is not None:
        check_positive("resolution_cm", resolution_cm)
        resolution_THz = resolution_cm * WAVENUMBER_THZ
    volumes_A3: dict[int, float] = {}

    def evaluate(frames: Frames) -> Array:
        volumes_A3.update(zip(frames.steps.tolist(), frames.volumes_A3.tolist(), strict=True))
        values = source.evaluate(frames)
        return (values + values.swapaxes(-1, -2)) / 2 if convert is raman else values

    def finish(series: Series) -> Series:
        series = series if source.finish is None else source.finish(series)
        with override_advice({Remedy.RESOLUTION: "state resolution_cm"}):
            power = power_spectrum(series, timestep_fs=timestep_fs, resolution_THz=resolution_THz)
        own_A3 = np.array([volumes_A3[step] for step in series.steps.tolist()])
        segment = np.searchsorted(series.steps, power.steps[0] + power.span)
        means_A3 = own_A3[: segment * len(power.steps)].reshape(-1, segment).mean(axis=1)
        divisor = means_A3.reshape(-1, *[1] * (power.values.ndim - 1))
        wavenumbers = np.array(power.axes[-1].values) / WAVENUMBER_THZ
        axes = *power.axes[:-1], Axis("wavenumber", "1/cm", tuple(wavenumbers.tolist()))
        values = convert(power.values / (divisor * thermal_energy_eV(temperature_K)))
        return replace(power, values=values, unit=unit, axes=axes)

    return replace(source, evaluate=evaluate, finish=finish)
