"""Ising models on bcc and fcc as a source of blocks, by Monte Carlo without dynamics.

The swaps, their constraints and their tuning are the product's. The vibrations are those of an
Einstein crystal, whatever the arrangement. An unlike pair in shell k gains twice `couplings_K[k]`.
"""

from collections import defaultdict

import numpy as np
from made_up_phases import MASSES, Alone, K, write

from quorum_md.lammps.box import Frame
from quorum_md.neighbours import NeighborList
from quorum_md.phases import analyse
from quorum_md.phases.blocks.reference import of_springs_eV
from quorum_md.phases.execution.workflow import run_with
from quorum_md.phases.sampling.chemistry.held_sites import ORDER, HeldSites, Rows
from quorum_md.phases.sampling.chemistry.local_swaps import sum_rates, transmute
from quorum_md.phases.sampling.chemistry.site_swaps import make_constraint
from quorum_md.phases.sampling.chemistry.swap_tables import SwapTables

_TYPES = np.array([1, 2])
_SHELLS = {"bcc": (1.18, 1.5), "fcc": (1.35, 1.77)}  # their outer ends, in ρ^(−1/3)
_CELLS = {
    "L12": ["Ag 0 0 0", "Cu 1.8 1.8 0", "Cu 1.8 0 1.8", "Cu 0 1.8 1.8"],
    "L10": ["Ag 0 0 0", "Ag 1.8 1.8 0", "Cu 1.8 0 1.8", "Cu 0 1.8 1.8"],
}


class IsingRunner:
    """A `JobRunner`. The couplings of its members are larger by the parts `changes`."""

    def __init__(self, couplings_K, changes=()):
        self._couplings_eV = K * np.array(couplings_K)
        self._changes = np.array(changes)

    def check_phase(self, context):
        facts = {"masses_Da": dict.fromkeys(MASSES, 60.0), "n_members": len(self._changes)}
        return facts | {"volume_at_rest_A3": 12.0, "bulk_energy_eV": 10.0, "defects": []}

    def run_job(self, context, job, facts):
        lattice = _Lattice(context.store.phase, self._couplings_eV)
        start = (context.store.blocks(job.kind, job.state) or [None])[-1]
        for number, length in enumerate(job.lengths, job.number):
            generator = context.generator(job.kind, job.state, number)
            if job.kind == "anchor":
                yield lattice.draw_cycle(job.state, length, generator)
            else:
                start = lattice.run_block(job, length, start, generator, self._changes)
                yield start


class _Lattice:
    def __init__(self, phase, couplings_eV):
        self.phase = phase
        atoms = phase.atoms
        spacing_A = np.cbrt(atoms.get_volume() / len(atoms))
        ends_A = spacing_A * np.array(_SHELLS[phase.parent.name][: len(couplings_eV)])
        radial = np.zeros((512, 2, 2, 2))
        shells = np.searchsorted(ends_A, np.linspace(0, ends_A[-1], 512))
        radial[:, 0, 1, 0] = radial[:, 1, 0, 0] = -2 * couplings_eV[shells]
        self.tables = SwapTables(ends_A[-1], 1.0, radial, np.empty((2, 0)))
        finder = NeighborList(cutoff=ends_A[-1], full_list=False)
        *self.pairs, lengths_A = finder.compute(atoms.positions, atoms.cell.array, True, "ijd")
        self.bonds_eV = -2 * couplings_eV[np.searchsorted(ends_A, lengths_A)]
        self.frame = Frame(atoms.cell.array, atoms.get_scaled_positions(), None)

    def occupy(self, fraction):
        is_second = self.phase.occupy(self.phase.atoms, fraction).symbols == self.phase.axis[1]
        self.frame = self.frame._replace(types=1 + is_second)

    @property
    def energy_eV(self):
        return self.bonds_eV @ np.not_equal(*(self.frame.types[x] for x in self.pairs))

    def draw_cycle(self, state, leg_steps, generator):
        self.occupy(state.fraction)
        n_atoms, kT_eV = self.phase.n_atoms, K * state.temperature_K
        work_eV = self.energy_eV / n_atoms - 1.5 * kT_eV * np.log(state.temperature_K / 1e3)
        work_eV -= of_springs_eV(3.0, kT_eV, n_atoms)
        loss_eV = 0.5 / leg_steps
        noise_eV = generator.normal(size=2) * (2 * kT_eV * loss_eV / n_atoms) ** 0.5
        block = {"change": "", "steps": 2 * leg_steps, "leg_steps": leg_steps, "spring_eV_A2": 3.0}
        block |= {"state": np.array(state), "cell_A": self.frame.cell_A}
        return block | {"works_eV": work_eV + [-loss_eV, loss_eV] + noise_eV}

    def run_block(self, job, n_steps, start, generator, changes):
        state, n_rows = job.state, n_steps // 10
        self.occupy(state.fraction)
        rows = defaultdict(list)
        sites = HeldSites(self.phase, state, start, job.kind)

        def run_rows(n):
            rows.clear()
            constraint = make_constraint(sites, _TYPES, sites.groups)
            for _ in range(n):
                types, _ = transmute(
                    self.tables, self.frame, constraint, int(generator.integers(1e9))
                )
                self.frame = self.frame._replace(types=types)
                rows["site_fractions"].append(sites.count(types - 1))
                rows["rates"].append(sites.pool(sum_rates(self.tables, self.frame, constraint)))
                rows["fraction"].append(types.mean() - 1)
                rows["enthalpy_eV"].append(self.energy_eV)
                rows["marks"].append(types - 1)
            return Rows(np.array(rows["site_fractions"]), np.array(rows["rates"]))

        block = {"enthalpy_eV": np.full(n_rows, self.energy_eV)}
        if self.phase.has_swaps_at(state.fraction) or job.kind.startswith(ORDER):
            marks = start["marks"][-1] if start else sites.draw_marks(generator)
            self.frame = self.frame._replace(types=1 + marks)
            if not start:
                sites.guess_mu(np.zeros(len(sites.targets)))
                sites.tune(run_rows)
                run_rows(15)
            run_rows(n_rows)
            for marks in rows["marks"]:
                sites.note_waves(marks)
            block = {key: np.array(x) for key, x in rows.items()} | sites.describe()
        n_atoms, kT_eV = self.phase.n_atoms, K * state.temperature_K
        block["gaps_eV"] = np.outer(
            block["enthalpy_eV"] + 1e-6 * generator.normal(size=n_rows), changes
        )
        heat_kT = 1.5 * n_atoms - 1 + 0.3 * n_atoms**0.5 * generator.normal(size=n_rows)
        block["enthalpy_eV"] = block["enthalpy_eV"] + kT_eV * heat_kT
        block |= {"volume_A3": 12.0 * n_atoms + generator.normal(size=n_rows)}
        block |= {"change": "", "steps": n_steps + 600 * (not start), "recorded_steps": n_steps}
        block |= {"outside": "", "outside_share": 0.0, "pressures_GPa": np.zeros(3)}
        return block | {"virial_eV": np.zeros(n_rows), "mean_cell_A": self.frame.cell_A}


def compute_diagram(folder, phases, kelvins, couplings_K, seed=1, changes=()):
    """Return the diagram of an Ising model. `phases` may name the files L12.xyz and L10.xyz."""
    more = f"[run]\nseed = {seed}\n[goal]\nmost_steps = 150000"
    path = write(folder, phases, f"temperatures_K = {[*kelvins]}", more)
    for name, atoms in _CELLS.items():
        head = '4\nLattice="3.6 0 0 0 3.6 0 0 0 3.6" pbc="T T T"'
        (folder / f"{name}.xyz").write_text("\n".join([head, *atoms, ""]))
    assert run_with(IsingRunner(couplings_K, changes), path, Alone()) == 0
    return analyse(path)


def write_bcc_eam(folder, coupling_K):
    """Write the Ising model of bcc as a potential, whose springs are the same for all pairs.

    The energy of unlike pairs has its step between the first two shells, where no atom goes.
    """
    r = np.arange(2000) * 0.002

    def step(begin_A, end_A):
        t = np.clip((r - begin_A) / (end_A - begin_A), 0, 1)
        return 1 - t**3 * (10 - 15 * t + 6 * t**2)

    like_eV = (30 * (r - 2.68) ** 2 - 25) * step(3.3, 3.8)
    unlike_eV = like_eV - 2 * K * coupling_K * step(2.63, 2.73)
    with open(folder / "ising.eam.alloy", "w") as file:
        file.write("Ising\nmodel\nwith springs\n2 Cu Ag\n2000 0.01 2000 0.002 3.998\n")
        for head in ("29 63.546 3.0 fcc", "47 107.87 3.0 fcc"):
            np.savetxt(file, np.zeros((800, 5)), "%g", header=head, comments="")
        np.savetxt(file, np.reshape([r * like_eV, r * unlike_eV, r * like_eV], (-1, 5)))
    script = "pair_style eam/alloy\npair_coeff * * ising.eam.alloy Cu Ag\n"
    (folder / "in.potential").write_text(script)
