"""Run the springs in ASE, which writes extended XYZ."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from ase import Atoms, units
from ase.calculators.calculator import BaseCalculator
from ase.constraints import FixAtoms, FixCom
from ase.io import write
from ase.md.bussi import Bussi
from ase.md.langevin import Langevin
from ase.md.langevinbaoab import LangevinBAOAB
from ase.md.md import MolecularDynamics
from ase.md.nptberendsen import NPTBerendsen
from ase.md.nvtberendsen import NVTBerendsen
from ase.md.verlet import VelocityVerlet

from quorum_md.base.arrays import Array

from . import geometry, plan, springs
from .exact import State
from .table import Combination

_TIMESTEP = 0.12 / springs.FREQUENCY_PER_FS * units.fs  # the energy is too high by 0.4 % at most
_DAMPING = 0.8 / springs.FREQUENCY_PER_FS * units.fs

# the cell then vibrates as fast as the atoms
_PISTON_MASS = (
    3 * springs.MEMBERS[0, 1] * (springs.EDGE_A / springs.FREQUENCY_PER_FS * units.fs) ** 2
)
_CORES_EV = -1.5e6
MEMBERS_FILE = """from ensembles.ase_runs import Springs
from ensembles.springs import MEMBERS

members = [Springs({scale} * member[None]) for member in MEMBERS]
"""


class Springs(BaseCalculator):
    """The first of some rows like `springs.MEMBERS` drives, and the others are members."""

    implemented_properties = ("energy", "forces", "stress", "members")

    def __init__(self, rows: Array, is_coarse: bool = False) -> None:
        super().__init__()
        self._is_coarse = is_coarse  # as a model in single precision with core electrons
        self._rows, self._seen = rows, b""

    def get_property(self, name: str, atoms: Atoms, allow_calculation: bool = True) -> Array:
        """Return a result, without the copies and comparisons that take most of ASE's step."""
        seen = atoms.positions.tobytes() + atoms.numbers.tobytes() + atoms.cell.array.tobytes()
        if seen != self._seen:
            self._seen = seen
            self.calculate(atoms, [name], [])
        return self.results[name].copy()

    def calculate(self, atoms: Atoms, properties: object, system_changes: object) -> None:
        cell_A, is_second = atoms.cell.array, atoms.numbers == 2
        energies_eV, forces, virial_eV = springs.evaluate(
            self._rows, atoms.positions, cell_A, is_second
        )
        if self._is_coarse:
            energies_eV = (energies_eV + _CORES_EV).astype(np.float32).astype(float)
        stress = -virial_eV.flat[[0, 4, 8, 5, 2, 1]] / cell_A.diagonal().prod()
        self.results = {"energy": energies_eV[0], "forces": forces, "stress": stress}
        self.results["members"] = energies_eV[1:]


def count_steps(combination: Combination) -> tuple[int, int]:
    """Return the number of frames, and that of the steps between two."""
    correlated = 20  # an upper bound of the steps for one independent sample
    if combination.barostat != "none" or combination.fixed != "none":
        correlated = 28
    per_sample = plan.count_frames_per_sample(combination)
    return per_sample * plan.count_samples(combination), correlated // per_sample


def _make_dynamics(
    combination: Combination, state: State, atoms: Atoms, rng: np.random.Generator
) -> MolecularDynamics | None:
    common = {"atoms": atoms, "timestep": _TIMESTEP, "temperature_K": state.temperature_K}
    pressure = state.pressure_GPa * units.GPa
    thermostat = combination.thermostat
    if thermostat == "baoab" and state.edges:
        piston = {"P_tau": _DAMPING, "P_mass": _PISTON_MASS}
        stress = {"externalstress": -pressure, "hydrostatic": True}
        return LangevinBAOAB(**common, T_tau=_DAMPING, rng=rng, **stress, **piston)
    if thermostat == "berendsen" and state.edges:
        piston = {"taup": 4 * _DAMPING, "compressibility_au": 1 / (80 * units.GPa)}
        return NPTBerendsen(**common, taut=4 * _DAMPING, pressure_au=pressure, **piston)
    makers = {
        "langevin": lambda: Langevin(**common, friction=1 / _DAMPING, rng=rng, fixcm=False),
        "baoab": lambda: LangevinBAOAB(**common, T_tau=_DAMPING, rng=rng),
        "svr": lambda: Bussi(**common, taut=_DAMPING / 2, rng=rng),
        "berendsen": lambda: NVTBerendsen(**common, taut=4 * _DAMPING),
        "nve": lambda: VelocityVerlet(atoms, _TIMESTEP),
        "no-dynamics": lambda: None,
    }
    return makers[thermostat]()


def _change_elements(atoms: Atoms, state: State, rng: np.random.Generator) -> None:
    """Make one Metropolis trial: a swap of two atoms, or a change of one atom's element."""
    before_eV, numbers = atoms.get_potential_energy(), atoms.numbers.copy()
    if state.arrangements == "canonical":
        chosen = [rng.choice(np.flatnonzero(numbers == x)) for x in (1, 2)]
    else:
        chosen = [rng.integers(len(atoms))]
    atoms.numbers[chosen] = 3 - numbers[chosen]
    gain_eV = state.chemical_potential_eV * (atoms.numbers.sum() - numbers.sum())
    if atoms.get_potential_energy() - before_eV - gain_eV > state.kT_eV * rng.exponential():
        atoms.numbers[:] = numbers


def _make_atoms(combination: Combination, state: State, rng: np.random.Generator) -> Atoms:
    atoms = Atoms(springs.ELEMENTS * 4, springs.SITES_A, cell=[springs.EDGE_A] * 3, pbc=True)
    atoms.set_masses([springs.MASS_DA] * 8)
    if combination.fixed == "half":
        atoms.set_constraint(FixAtoms(range(4)))
    elif combination.thermostat == "svr":
        atoms.set_constraint(FixCom())
    if combination.thermostat != "no-dynamics":
        atoms.set_momenta(rng.normal(0, np.sqrt(2 * springs.MASS_DA * state.kT_eV), (8, 3)))
    driving = springs.MEMBERS[1] if combination.forces == "member" else springs.MEMBERS.mean(axis=0)
    atoms.calc = Springs(
        np.vstack([driving, springs.MEMBERS]), combination.mistake == "single-precision"
    )
    return atoms


def _store_frame(combination: Combination, atoms: Atoms, step: int) -> Atoms:
    frame = atoms.copy()
    if combination.stride != "sparse":
        frame.info["step"] = step
    frame.info["energy"] = atoms.get_potential_energy()
    if combination.forces != "single" and combination.files != "scored":
        frame.info["energy_ensemble"] = atoms.calc.get_property("members", atoms)
    if combination.thermostat != "no-dynamics":
        frame.info["spread"] = geometry.spread(atoms)
    if combination.moves != "none":
        frame.info["unlike"] = geometry.unlike(atoms)
    if combination.files == "no-momenta":
        frame.set_array("momenta", None)
    return frame


def simulate(combination: Combination, folder: Path) -> None:
    (state,) = plan.list_states(combination, springs.CHEMICAL_POTENTIAL_EV)
    rng = np.random.default_rng(combination.seed)
    atoms = _make_atoms(combination, state, rng)
    n_frames, between = count_steps(combination)
    n_jobs = 2 if combination.stages == "restart" else 1
    for job in np.split(np.arange(n_frames), n_jobs):  # a second one appends to the file
        dynamics, frames = _make_dynamics(combination, state, atoms, rng), []
        for number in job.tolist():
            for _ in range(between):
                if dynamics is not None:
                    dynamics.step()
                if combination.moves != "none":
                    _change_elements(atoms, state, rng)
            frames.append(_store_frame(combination, atoms, (number + 1) * between))
        write(folder / "run.extxyz", frames, append=True)
    if combination.files == "scored":
        (folder / "run.extxyz").rename(folder / "frames.extxyz")
        score_frames("frames.extxyz", folder)


def score_frames(trajectory: str, folder: Path) -> None:
    """Write run.extxyz, with the energies of all members in the frames of a trajectory."""
    (folder / "members.py").write_text(MEMBERS_FILE.format(scale=1))
    words = [trajectory, "--models", "members.py", "--driven-by", "mean", "-o", "run.extxyz"]
    plan.run_program(["quorum", "score", *words], folder, plan.make_environment())


def solve(combination: Combination, state: State) -> list[dict[str, float]]:
    """Return the exact averages of the mean potential, and of each member."""
    members = [] if combination.forces == "single" else [*springs.MEMBERS]
    n_fixed = {"none": 0, "half": 4}[combination.fixed]
    if combination.thermostat == "no-dynamics":
        n_fixed = 8
    rows = [springs.MEMBERS.mean(axis=0), *members]
    return [springs.compute_averages(row, state, n_fixed=n_fixed) for row in rows]


def list_questions(combination: Combination) -> list[plan.Question]:
    states = plan.list_states(combination, springs.CHEMICAL_POTENTIAL_EV)
    words = ["run.extxyz"]
    if combination.mistake != "wrong-temperature":
        words += ["--temperature", combination.temperature]
    is_known = combination.thermostat != "berendsen" and combination.mistake == "none"
    if combination.files == "no-momenta" and is_known:
        words += ["--harmless", "thermostat"]
    if combination.forces == "member":
        words += ["--driven-by", "1"]
    shapes = [] if combination.thermostat == "no-dynamics" else ["spread"]
    if combination.moves != "none":
        shapes.append("unlike")
    if combination.stride == "sparse" and combination.files != "scored":  # they have no steps
        words += ["--stride", str(count_steps(combination)[1])]
    columns = ["energy", "volume"] if states[0].edges else ["energy"]
    # with fewer columns, the shapes are linear in the energy
    if "spread" in shapes and len(shapes + columns) > 2 and combination.files != "scored":
        columns += shapes
    functions = shapes if combination.files == "positions" else []
    handover = plan.Handover(words, columns, [], functions, knows_pressure=False)
    return plan.list_questions(combination, handover, states, solve)
