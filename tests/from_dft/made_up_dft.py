"""The whole loop of `quorum phases` with [dft], on phases whose free energies have a closed form.

Only the programs are replaced: DFT, the fit, and the runs of LAMMPS. The made-up DFT has the faults
of a real one: electrons, too few k-points, and lost jobs.
"""

import json
import shutil
import zlib
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

import made_up_phases
import numpy as np
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from made_up_phases import Alone, K
from test_phases_dft import NOISE_KT, ZEROS_EV, drawn_sample, ignore_deficits

from quorum_md.cli import main
from quorum_md.learning.common import fitter, short_runs
from quorum_md.learning.diagrams import cell_loop, free_energies, loop, start
from quorum_md.models.dft import jobs, labeller
from quorum_md.models.potential import find_model
from quorum_md.phases import run
from quorum_md.verification import correction, phase_cells

HOT_SCRIPT = 'KEY = "electronic_temperature_K"\ncalculator = None\n'
VOLUME_A3 = 12.0


@dataclass
class MadeUpDft:
    """A DFT whose free energies are those of the models plus these terms, by phase and per atom.

    Attributes:
        offsets_eV: constants.
        states_per_eV: densities of states g, for the electronic free energy −π²/6 g (kT)².
        mesh_errors_eV: errors with 8 k-points. They fall as the square of that number.
        fixed_kT_eV: the width of its smearing, if it ignores the electronic temperature.
        loss: the chance that a job is lost.
    """

    offsets_eV: dict = field(default_factory=dict)
    states_per_eV: dict = field(default_factory=dict)
    mesh_errors_eV: dict = field(default_factory=dict)
    fixed_kT_eV: float = 0.0
    loss: float = 0.0
    seed: int = 0
    attempts: Counter = field(default_factory=Counter)
    inputs: list = field(default_factory=list)
    fits: list = field(default_factory=list)  # the data of each fit
    n_batches: int = 0

    def electronic_eV(self, phase, kT_eV):
        return -(np.pi**2) / 6 * self.states_per_eV.get(phase, 0.0) * kT_eV**2

    def make_truths(self, models):
        """Return the models with hot electrons and converged k-points."""

        def add_terms(name, model):
            offset_eV = self.offsets_eV.get(name, 0.0)
            return lambda T, P, x: (
                model.excess(T, P, x) + offset_eV + self.electronic_eV(name, K * T)
            )

        return {name: replace(x, excess=add_terms(name, x)) for name, x in models.items()}

    def calculate(self, atoms):
        phase, _, kind = atoms.info["config_type"].partition(":")
        ionic_kT_eV = K * atoms.info["electronic_temperature_K"]
        kT_eV = self.fixed_kT_eV or ionic_kT_eV
        rng = np.random.default_rng([self.seed, zlib.crc32(atoms.positions.tobytes())])
        per_atom_eV = self.offsets_eV.get(phase, 0.0) + self.electronic_eV(phase, kT_eV)
        if kind == "perfect":
            per_atom_eV += 4 * np.log(atoms.get_volume() / len(atoms) / VOLUME_A3) ** 2
        else:
            per_atom_eV += ionic_kT_eV * NOISE_KT * (rng.normal() + NOISE_KT / 2) / len(atoms)
            coarseness = (8 / len(atoms.info.get("kpts", range(8)))) ** 2
            per_atom_eV += self.mesh_errors_eV.get(phase, 0.0) * coarseness * rng.normal(1, 0.1)
        free_energy_eV = len(atoms) * per_atom_eV + sum(map(ZEROS_EV.get, atoms.symbols))
        atoms.info["fermi_dirac_eV"] = kT_eV
        atoms.calc = SinglePointCalculator(
            atoms,
            free_energy=free_energy_eV,
            energy=free_energy_eV - len(atoms) * self.electronic_eV(phase, kT_eV),
            forces=rng.normal(size=(len(atoms), 3)),
            magmoms=atoms.get_initial_magnetic_moments(),
        )
        return atoms

    def run_job(self, job):
        name = job.folder.name
        self.attempts[name] += 1
        rng = np.random.default_rng([self.seed, zlib.crc32(name.encode()), self.attempts[name]])
        is_lost = rng.random() < self.loss
        (job.folder / "output.txt").write_text("node failure" if is_lost else "")
        (job.folder / ".exit").write_text(str(int(is_lost)))
        if not is_lost:
            atoms = read(job.folder / jobs.INPUT)
            self.inputs.append(atoms)
            write(job.folder / jobs.UNFINISHED, self.calculate(atoms))


class Committee:
    """A committee whose forces are 5 % too weak."""

    n_members = 8

    def evaluate(self, frames, forces=True):
        return [
            SimpleNamespace(
                energy_eV=x.get_potential_energy(), forces_eV_A=0.95 * x.get_forces(), spread_eV=0.1
            )
            for x in frames
        ]


def draw_short_run(_, name, phase, atoms, kelvin, pressure_GPa, seed):
    """Return the outcome of a short run, in which a crystal melts above 1600 K."""
    frames = [atoms.copy() for _ in range(6)]
    for number, frame in enumerate(frames):
        frame.rattle(0.1, seed + number)
    return short_runs.Outcome(frames, False, phase.is_melt or kelvin < 1600)


def install(monkeypatch, models, dft):
    """Replace the programs of the loop."""

    def fit(_, training, held_out, path, *others, **options):
        if not path.exists():
            dft.fits.append([*training, *held_out])
            shutil.copy(find_model("hea25"), path)

    def run_batch(batch, executor, at_once, left_s):
        n_before = dft.attempts.total()
        yield from jobs.side_by_side(batch, executor, 1, left_s)
        dft.n_batches += dft.attempts.total() > n_before

    made_up_phases.use(monkeypatch, models)
    monkeypatch.setattr(jobs.Job, "_run_command", lambda job, _: dft.run_job(job))
    monkeypatch.setattr(labeller, "side_by_side", run_batch)
    monkeypatch.setattr(labeller, "check_label_units", lambda *_: None)  # the forces are random
    monkeypatch.setattr(start, "check_programs", lambda _: None)
    monkeypatch.setattr(loop.DiagramLoop, "prepare", lambda *_, **__: None)
    monkeypatch.setattr(loop.DiagramLoop, "fit_to", fit)
    for module in (cell_loop, fitter):
        monkeypatch.setattr(module, "load_potential", lambda _: Committee())
    monkeypatch.setattr(cell_loop, "atoms_by_time", lambda *_: (32, 60.0))
    monkeypatch.setattr(short_runs.ShortRuns, "_run", draw_short_run)
    monkeypatch.setattr(free_energies, "run_as_child", lambda path, *_: run(str(path), Alone()))
    monkeypatch.setattr(phase_cells, "sample_of", drawn_sample)
    monkeypatch.setattr(correction, "measure_deficits", ignore_deficits)
    Path("dft.py").write_text("calculator = None\n" if dft.fixed_kT_eV else HOT_SCRIPT)


def run_phases(*options):
    """Run phases.toml in the working folder; returns the exit code and the JSON."""
    code = main(["phases", "phases.toml", "--json", "phases.json", *options])
    return code, json.loads(Path("phases.json").read_text())
