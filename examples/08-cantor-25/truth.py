"""Does the potential that hea25 was fitted to agree within the errors? truth.py FILE KELVIN …

FILE is of `quorum score … --models sevennet.py --driven-by hea25`. Averages under both potentials
are from the same frames, so that only the model error is left between them. Both committees have
the same mean, and so share these frames.
"""

import sys

import ase.io
import numpy as np

from quorum_md.averages import reweight
from quorum_md.models import load_potential
from quorum_md.observables import compute
from quorum_md.units import thermal_energy_eV

ON_LATTICE = "short_range_order:fcc,shells=1"  # for five elements
IN_WINDOW = "short_range_order:shells=1,windows_A=[[1,3.85]]"

print("  T/K  frames  members  orders within one error, two; rms z  volume/Å³ per atom, SevenNet's")
for path, kelvin in zip(sys.argv[1::2], map(float, sys.argv[2::2]), strict=True):
    frames = ase.io.read(path, ":")
    start = len(frames) // 5  # the run had not settled
    order = compute(ON_LATTICE if len({*frames[0].symbols}) <= 5 else IN_WINDOW, path)
    volume = np.array([atoms.get_volume() / len(atoms) for atoms in frames])
    values = np.column_stack([volume, order.values.reshape(len(frames), -1)])[start:]
    reference = np.array([np.ravel(atoms.info["energy_ensemble"]) for atoms in frames[start:]])
    for model in ("hea25", "hea25v2"):
        predictions = load_potential(model).evaluate(frames[start:], forces=False)
        members = np.array([one.member_energies_eV for one in predictions])
        every = np.column_stack([members, reference])
        how = {"kT_eV": thermal_energy_eV(kelvin), "method": "cumulant"}
        # SevenNet as one more member; the mean of the others drove the run
        result = reweight(values, every, reference=members.mean(axis=1), **how)
        shifts = result.members - result.reference_mean
        error = shifts[:-1].std(axis=0, ddof=1)
        z = np.abs(shifts[-1] / error)[1:]
        print(
            f"{kelvin:5g}  {len(every):6d}  {model:7}{(z < 1).mean():25.0%}, {(z < 2).mean():4.0%};"
            f" {np.sqrt(np.mean(z**2)):4.2f}{result.reference_mean[0]:14.2f} ± {error[0]:.2f}, "
            f"{result.members[-1, 0]:.2f}"
        )
