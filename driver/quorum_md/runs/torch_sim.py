"""Read a run from a trajectory of torch-sim, which states neither its thermostat nor its state."""

import numpy as np

from ..base import tables
from ..base.arrays import Array, Integers
from ..base.tables import Column, PathLike, Table
from ..errors import QuorumError
from ..structures.torch_sim import ENERGY, Recorded, read_arrays
from ..units import thermal_energy_eV
from .assembly import assemble
from .extxyz import DRIVING, WORDS
from .run import Run, positive_temperature
from .sampling import Sampling

_KINETIC = "kinetic_energy"
# "temperature" is kT in some releases, and so is computed here
_NO_COLUMNS = ENERGY, _KINETIC, *"temperature cell masses pbc atomic_numbers velocities".split()
_MOST_NUMBERS = 9  # in one row of a column


def load_run(path: PathLike, temperature_K: float | None, discard: str | float) -> Run:
    """Read the rows that have a potential energy; the arguments are as in `extxyz.load_run`."""
    if temperature_K is None:
        raise QuorumError(f"{path}: does not state its temperature; give --temperature in K")
    kelvin = positive_temperature(temperature_K)
    arrays = read_arrays(path, without=("positions", "forces"))
    if ENERGY not in arrays:
        raise QuorumError(f"{path}: has no {ENERGY}; record it, or use `quorum score`")
    steps = arrays[ENERGY].steps
    energies_eV = arrays[ENERGY].values.astype(float).reshape(-1, 1)
    tables.check_finite(path, steps, energies_eV, "an energy")
    n_atoms = arrays["masses"].values.shape[1] if "masses" in arrays else None
    columns = [Column(DRIVING, "electronvolt", energies_eV[:, 0])]
    columns += _list_kinetic_columns(arrays, steps, n_atoms, kelvin)
    is_fixed = None
    if cell := arrays.get("cell"):
        volumes_A3 = np.abs(np.linalg.det(cell.values.reshape(-1, 3, 3).astype(float)))
        is_fixed = not np.ptp(volumes_A3)
        volumes = Recorded(cell.steps, volumes_A3[:1] if is_fixed else volumes_A3)
        if volumes_A3.all() and (found := volumes.hold(steps)) is not None:
            columns.append(Column(WORDS.volume, "angstrom3", found))
    for name in sorted(arrays.keys() - {*_NO_COLUMNS, *(x.name for x in columns)}):
        values = arrays[name].select(steps)
        if values is not None and values[0].size <= _MOST_NUMBERS:
            columns.append(Column(name, "", np.squeeze(values.reshape(len(steps), -1) * 1.0)))
    run = Run(
        Table((str(path),), columns, f"record {{}} at the steps of {ENERGY}"),
        steps,
        energies_eV,
        kelvin,
        WORDS,
        reference_name=DRIVING,
        constant_volume=is_fixed,
        n_atoms=n_atoms,
        trajectories=(str(path),) if n_atoms else (),
        sampling=Sampling(states_temperature=False, states_thermostat=False),
    )
    return assemble(run, discard)


def _list_kinetic_columns(
    arrays: dict[str, Recorded], steps: Integers, n_atoms: int | None, kelvin: float
) -> list[Column]:
    """Return the columns of kinetic energy and temperature; none unless known at all `steps`.

    The kinetic energy is the recorded one, or follows from velocities and masses. The temperature
    also needs `n_atoms` of at least 2.

    Args:
        arrays: The arrays of the trajectory, by name.
        kelvin: The stated temperature. Of 3N and 3N − 3 degrees of freedom, the number that comes
            nearer to it is used.
    """
    kinetic_eV: Array | None = arrays[_KINETIC].select(steps) if _KINETIC in arrays else None
    if kinetic_eV is None and {"velocities", "masses"} <= arrays.keys():
        velocities, masses_Da = arrays["velocities"].select(steps), arrays["masses"].hold(steps)
        if velocities is not None and masses_Da is not None:
            kinetic_eV = np.einsum("fa,fax,fax->f", masses_Da, velocities, velocities) / 2
    if kinetic_eV is None:
        return []
    columns = [Column(_KINETIC, "electronvolt", kinetic_eV.astype(float).ravel())]
    if n_atoms and n_atoms > 1:  # the thermostat may or may not move the centre of mass
        both_K = [columns[0].values / thermal_energy_eV(1.5 * n) for n in (n_atoms, n_atoms - 1)]
        nearer_K = min(both_K, key=lambda kelvins: abs(kelvins.mean() - kelvin))
        columns.append(Column(WORDS.temperature, "kelvin", nearer_K))
    return columns
