"""Judge an observable of motion by the thermostat of its runs.

Friction on each atom, with the damping time τ, slows diffusion and widens the lines of spectra. It
is harmless only if τ is long compared with the time over which the observable remembers velocities.
"""

from .._messages.reasons import Kind, Reason
from ..observables import Series
from ..runs.run import Run
from ..units import _EV_DA

_LEAST_FS = 10_000.0  # flows around an atom of a liquid, and hops in a solid, last for picoseconds
# An atom keeps its velocity for the time mD/kT. Friction lowers D by about five times the ratio of
# this time to τ, as it also damps the flow around the atom.
_VELOCITY_TIMES = 200
_PS_FS = 1e3


def slowed(run: Run, series: Series, timestep_fs: float | None) -> str:
    """The reason why the thermostat of a run spoils an observable of motion; "" if it does not."""
    if not run.damped:
        return ""
    remedy = "use a global one (temp/csvr or nvt in LAMMPS, svr in i-PI)"
    if run.damping_time_fs is None:
        return Reason(
            Kind.DISTURBED_DYNAMICS,
            "the thermostat damps every atom, which changes their motion, and no single damping "
            "time is known",
            remedy,
            level="invalid",
        )
    needed_fs = max(_LEAST_FS, _needed_fs(series, run.kT_eV, timestep_fs))
    if run.damping_time_fs >= needed_fs * (1 - 1e-6):
        return ""
    return Reason(
        Kind.DISTURBED_DYNAMICS,
        f"the thermostat damps every atom within {run.damping_time_fs / _PS_FS:.3g} ps (limit here "
        f"{needed_fs / _PS_FS:.3g} ps), which changes their motion",
        remedy,
        level="invalid",
    )


def _needed_fs(series: Series, kT_eV: float, timestep_fs: float | None) -> float:
    """Shortest damping time that leaves an observable as it is; 0 without a time step."""
    span_fs = series.span * (timestep_fs or 0.0)
    if series.mass_Da is None:  # a spectrum: lines then widen by a sixth of its resolution
        return span_fs
    if series.values.ndim == 1:
        diffusion_A2_ps = float(series.values.mean())
    elif span_fs:  # displacements, the last of which is over the whole span
        diffusion_A2_ps = float(series.values[:, -1].mean()) / (6 * span_fs / _PS_FS)
    else:
        return 0.0
    return _VELOCITY_TIMES * _PS_FS * series.mass_Da * diffusion_A2_ps / (kT_eV * _EV_DA)
