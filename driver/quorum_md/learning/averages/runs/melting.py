"""The melting point of a committee: estimates from the DFT data, and runs of `quorum pin`."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms

from ....averages.melting import BEYOND
from ....base.files import CONTINUE, STOPPED, write_atomically, write_json, writing
from ....base.reasons import Kind, Reason, doubted
from ....errors import QuorumError
from ....lammps.potential import force_field_of_model
from ....lammps.process import first_error, run_quorum
from ....lammps.stability import FREEZES, MELTS, change_of_volume
from ....migrations.stored_reasons import with_details, with_reasons
from ....models.dft.labeller import OutOfTime
from ....pinning import analyse
from ....pinning.crystal import build_box
from ....pinning.input import read_pin
from ....pinning.jobs import JOB, SERIES, Job, read_job
from ....pinning.surroundings import INPUT, write_input
from ....structures.write import write_frames
from ....units import thermal_energy_eV
from ...common.committee import CRYSTAL, MELT, Conditions
from ...common.labels import is_held_out
from ...common.programs import time_limit
from ..input import MELTING_POINT, Dynamics
from ..state.formats import PART_FORMAT
from ..state.round import values_of, with_brief_departures_allowed
from ..state.rounds import CHECK_MAX, Value

if TYPE_CHECKING:
    from ....models import Potential

# --- Estimates from the DFT data ------------------------------------------------------------------


def _phases(frames: Sequence[Atoms], kinds: Sequence[str] = (CRYSTAL, MELT)) -> list[list[Atoms]]:
    """The crystals and the melts among structures from runs at constant pressure."""
    return [[x for x in frames if x.info.get("config_type") == kind] for kind in kinds]


def early_melting_point(frames: Sequence[Atoms], potential: Potential, guess_K: float) -> Value:
    """Model error of the melting point from the DFT data alone, without any run.

    The melting point is off by as many per cent as the heat of fusion. The heat of fusion is the
    difference between the mean energies of the melts and of the crystals in the data.
    """
    energies_eV = []
    for phase in _phases(frames):
        if not phase:
            reason = Reason(
                Kind.NOT_RUN,
                "not run yet: the committee cannot run small cells of both phases to their end",
                level="invalid",
            )
            return Value(guess_K, model_error=math.inf, unit="K", reason_details=[reason])
        results = potential.evaluate(phase, forces=False)
        pairs = zip(phase, results, strict=True)
        energies_eV.append(np.mean([np.divide(x.member_energies_eV, len(y)) for y, x in pairs], 0))
    heats_eV = energies_eV[1] - energies_eV[0]
    part = float(heats_eV.std(ddof=1) / abs(heats_eV.mean()))
    reason = Reason(
        Kind.NOT_RUN,
        f"not run yet: the model error would be {part * guess_K:.0f} K",
        level="invalid",
    )
    return Value(guess_K, model_error=part * guess_K, unit="K", reason_details=[reason])


def shift_by_dft(
    frames: Sequence[Atoms],
    potential: Potential,
    temperature_K: float,
    kinds: Sequence[str] = (CRYSTAL, MELT),
) -> tuple[float, float]:
    """Change of μ_melt − μ_crystal from the committee to DFT, and its standard error, in eV.

    The free energy of a phase changes by ⟨ΔV⟩ − var ΔV/2kT, where ΔV is the error of the committee
    for the held-out structures. Both numbers are NaN if a phase has fewer than two of these.
    `kinds` may name the `config_type` of two other phases.
    """
    kT_eV, shifts_eV, variance = thermal_energy_eV(temperature_K), [], 0.0
    for phase in _phases([atoms for atoms in frames if is_held_out(atoms)], kinds):
        if len(phase) < 2:
            return math.nan, math.nan
        fitted_eV = [result.energy_eV for result in potential.evaluate(phase, forces=False)]
        n_atoms = np.array([len(atoms) for atoms in phase])
        errors_eV = np.subtract([x.get_potential_energy() for x in phase], fitted_eV) / n_atoms
        squares = n_atoms * (errors_eV - errors_eV.mean()) ** 2 * len(phase) / (len(phase) - 1)
        terms_eV = errors_eV - squares / (2 * kT_eV)
        shifts_eV.append(float(terms_eV.mean()))
        variance += float(terms_eV.var(ddof=1)) / len(phase)
    return shifts_eV[1] - shifts_eV[0], math.sqrt(variance)


def with_held_out(value: Value, shift_eV: tuple[float, float], slope_eV_K: float) -> Value:
    """The temperature of a transition, compared with the result of `shift_by_dft`."""
    shift_K, error_K = (part / slope_eV_K for part in shift_eV)
    value = replace(value, dft_shift=shift_K, dft_shift_error=error_K)
    if not abs(shift_K) > CHECK_MAX * math.hypot(value.model_error, error_K):
        return value
    # the members agree with each other, but not with DFT
    fact = "the model error is the shift by the held-out structures, which the members miss"
    value = replace(value, model_error=abs(shift_K), model_error_is_bound=False)
    return doubted(value, Reason(Kind.MEMBERS_MISS_DFT, fact))


# --- Runs -----------------------------------------------------------------------------------------

_BESIDE = 0.025  # the two pinned runs are by this part of the temperature below and above it
_WITHIN = 0.6  # part of the trusted range around a further run at which the farthest member melts
_NEAR = 0.04  # a melting point that is further from the temperature of the runs moves them
_FARTHEST = 0.15  # largest move of the runs, as a part of their temperature
_MOVES = {Kind.MELTS: 1 - _FARTHEST, Kind.FREEZES: 1 + _FARTHEST}  # after a change of a bulk phase
_MOST_MOVES = 5
_SHORTEST_BULK = 5000  # steps
_PIN = """# The melting point of the committee of this round; resume with `quorum pin run pin.toml`

[phases]
crystal = {{ file = "crystal.xyz", interface = "{interface}" }}

[state]
temperatures_K = {temperatures_K}
pressure_GPa = {pressure_GPa:.10g}

[potential]
{potential}
elements = [{elements}]

[order_parameter]
plumed = "{order}"

[run]
atoms = {n_atoms}
production_steps = {steps}
equilibration_steps = 3000
bulk_steps = {bulk_steps}
bulk_equilibration_steps = 3000
melt_steps = 1500
block_steps = 5000
interval_steps = 20
thermostat_steps = 50           # a melt that is hot when the box begins to grow boils
barostat_steps = 1000
seed = {seed}

[output]
folder = "pin"
time_limit = "{time_limit}"
"""


@dataclass(frozen=True)
class MeltingRun:
    """Crystal beside melt at two temperatures or more, in parts that are continued.

    A part doubles the length of the runs, and leaves its result in part-NN.json. The runs around
    one temperature have a folder. They move to another temperature if the melting point is far.
    """

    folder: Path
    model: Path
    crystal: Atoms  # one cell
    conditions: Conditions  # its temperature is a guess of the melting point
    dynamics: Dynamics
    n_atoms: int  # smallest number in the box
    interface: str
    end: float  # time limit, on the clock `time.monotonic`
    shift_eV: tuple[float, float]  # as from `shift_by_dft`

    @property
    def n_parts(self) -> int:
        """Number of parts that have ended."""
        return len(list(self.folder.glob("part-*.json")))

    @property
    def has_left(self) -> bool:
        """True if a run failed, or its phases are not those that the committee knows."""
        return bool(self.n_parts) and math.isnan(self.value().sampling_error)

    def value(self) -> Value:
        """The melting point by the newest part, with the temperature of its runs."""
        path = self.folder / f"part-{self.n_parts:02d}.json"
        return Value(**with_reasons(PART_FORMAT.read(path, f"remove {self.folder}")))

    def go_on(self, steps: int) -> None:
        """Double the length of the runs, or begin them; raises `OutOfTime` at the time limit."""
        n_parts = self.n_parts
        kelvin = self.value().temperature_K if n_parts else round(self.conditions.temperature_K)
        for _ in range(_MOST_MOVES + 1):
            value, next_K = self._run(kelvin, 2 * steps if n_parts else steps)
            if abs(next_K - kelvin) <= _NEAR * kelvin:
                break
            kelvin = round(kelvin * np.clip(next_K / kelvin, 1 - _FARTHEST, 1 + _FARTHEST))
        write_json(
            self.folder / f"part-{n_parts + 1:02d}.json", PART_FORMAT.stamped(with_details(value))
        )

    def _run(self, kelvin: float, steps: int) -> tuple[Value, float]:
        """Run around a temperature; returns the melting point, and the temperature to run at."""
        folder = self.folder / f"{kelvin:g}K"
        self.prepare(folder, kelvin, steps)
        what = f"crystal beside melt at {kelvin:g} K"
        code = run_quorum(["pin", "run", "pin.toml"], folder, self.dynamics.ranks, what)
        if code == STOPPED:
            raise OutOfTime
        failure = code and f"{folder}: {first_error(folder / 'output.txt')}"
        if failure and not any(folder.glob(f"pin/*/{JOB}")):  # nothing to do with the committee
            raise QuorumError(failure)
        series = sorted(folder.glob(f"pin/[sl]*/{SERIES}"))
        bulk = [read_job(path.parent) for path in series]
        reason = self._wrong_phase(bulk)
        factor = _MOVES.get(reason.kind, 1.0) if reason else 1.0
        if failure:
            failed = Reason(Kind.RUN_FAILS, failure, level="invalid")
            return Value(kelvin, reason_details=[failed]), factor * kelvin
        if reason:
            return Value(kelvin, reason_details=[reason.about(str(folder))]), factor * kelvin
        value = self._analysed(folder / "pin", kelvin)
        is_far = abs(value.mean - kelvin) > 2 * value.sampling_error
        return value, value.mean if is_far else kelvin

    def measure_size_error_K(self) -> float:
        """Return the part of the sampling error that no longer run lowers; 0 without a value."""
        value = self.value()
        if not math.isfinite(value.sampling_error):
            return 0.0
        return analyse(self.folder / f"{value.temperature_K:g}K" / "pin").branches[0].size_error_K

    def _temperatures_K(self, folder: Path, kelvin: float) -> list[float]:
        """Temperatures of the pinned runs: two beside `kelvin`, and more where members melt."""
        kelvins = [kelvin * (1 - _BESIDE), kelvin * (1 + _BESIDE)]
        if (folder / "pin.toml").exists():
            kelvins = [*read_pin(str(folder / "pin.toml")).settings.state.first_K]
        if self.n_parts and (last := self.value()).temperature_K == kelvin and last.members:
            lowest_K, highest_K = min(last.members), max(last.members)
            if lowest_K < min(kelvins) * (1 - BEYOND):
                kelvins.append(lowest_K / (1 - _WITHIN * BEYOND))
            if highest_K > max(kelvins) * (1 + BEYOND):
                kelvins.append(highest_K / (1 + _WITHIN * BEYOND))
        return sorted(round(temperature_K, 1) for temperature_K in kelvins)

    def prepare(self, folder: Path, kelvin: float, steps: int) -> None:
        """Write the files of `quorum pin`."""
        dynamics, elements = self.dynamics, sorted(set(self.crystal.symbols))
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        potential = 'script = "in.model"'
        if dynamics.engine == "i-pi":
            potential = f'engine = "i-pi"\nmodel = "../../{self.model.name}"\n'
            potential += f"timestep_fs = {dynamics.timestep_fs:g}"
        elif not (folder / "in.model").exists():
            commands = force_field_of_model(self.model, folder, elements, dynamics.timestep_fs)
            write_atomically(folder / "in.model", commands.text)
        text = _PIN.format(
            interface=self.interface,
            n_atoms=self.n_atoms,
            temperatures_K=self._temperatures_K(folder, kelvin),
            pressure_GPa=self.conditions.pressure_GPa,
            potential=potential,
            elements=", ".join(f'"{element}"' for element in elements),
            order=INPUT,
            steps=steps,
            bulk_steps=max(_SHORTEST_BULK, steps // 2),
            seed=dynamics.seed,
            time_limit=time_limit(self.end),
        )
        write_atomically(folder / "pin.toml", text)
        if not (folder / INPUT).exists():
            write_frames(folder / "crystal.xyz", [self.crystal])
            write_input(build_box(read_pin(str(folder / "pin.toml"))).atoms, folder)

    def _wrong_phase(self, bulk: Sequence[Job]) -> Reason | None:
        """The reason why bulk runs are of no use, if there is one."""
        for job in bulk:
            spread_eV = float(job.members_eV.std(axis=1, ddof=1).mean()) / job.n_atoms
            if not spread_eV < self.conditions.spread_eV:
                fact = f"the members disagree on the {job.kind}"
                return Reason(Kind.OUTSIDE_DATA, fact, level="invalid")
            volume = job["volume_A3"].mean() / job.n_atoms * len(self.crystal)
            if change := change_of_volume(volume := volume / self.crystal.get_volume()):
                fact = f"the {job.kind} has {volume:.2f} times the volume of the crystal"
                return change.but(fact=fact)
        for job in bulk:
            is_crystal = job["q"][-1] > job.n_atoms / 4  # Q counts the atoms of the crystal
            if job.kind == "solid" and not is_crystal:
                return MELTS.but(fact=f"the crystal melts at {job.temperature_K:g} K")
            if job.kind == "liquid" and is_crystal:
                return FREEZES.but(fact=f"the melt freezes at {job.temperature_K:g} K")
        return None

    def _analysed(self, folder: Path, kelvin: float) -> Value:
        """The melting point from a folder of `quorum pin`, compared with the held-out data."""
        report = analyse(folder)
        melting = report.melting
        if melting is None:  # longer runs may be good
            kind = Kind.REFUSED_RUN if report.refused else Kind.NO_TRANSITION
            fact = next(iter(report.refused), report.branches[0].reason)
            reason = Reason(kind, f"{folder}: {fact}", level="invalid")
            return Value(kelvin, sampling_error=math.inf, reason_details=[reason])
        (value,) = values_of(with_brief_departures_allowed(melting), kelvin, MELTING_POINT)
        return with_held_out(value, self.shift_eV, melting.slope_eV_K)
