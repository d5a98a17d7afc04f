"""Write springs.h5 with torch-sim 0.9: eight atoms on springs at 300 K, in a skew cell."""

import torch
import torch_sim as ts
from ase.build import bulk
from torch_sim.models.interface import ModelInterface
from torch_sim.recording import every, frames, to_file
from torch_sim.recording import quantities as qty

STIFFNESS_EV_A2 = 2.0
atoms = bulk("Cu", a=3.6) * (2, 2, 2)
atoms.set_cell(atoms.cell @ [[1, 0.2, 0], [0, 1, 0], [0, 0, 1.1]], scale_atoms=True)
atoms.positions += atoms.cell.sum(axis=0) / 4


class Springs(ModelInterface):
    def __init__(self):
        super().__init__()
        self._device = torch.device("cpu")
        self._dtype = torch.float64
        self._compute_forces = True
        self._compute_stress = False

    def forward(self, state, **_):
        shifts = state.positions - torch.tensor(atoms.positions)
        energy = STIFFNESS_EV_A2 / 2 * shifts.square().sum().reshape(1)
        return {"energy": energy, "forces": -STIFFNESS_EV_A2 * shifts}


torch.manual_seed(1)
rows = every(10, qty.kinetic_energy, qty.potential_energy, qty.temperature)
ts.integrate(
    atoms,
    Springs(),
    integrator=ts.Integrator.nvt_langevin,
    n_steps=10_000,
    temperature=300.0,
    timestep=0.01,
    gamma=20.0,
    trajectory=to_file("springs.h5", frames(every=50, velocities=True), rows),
)
