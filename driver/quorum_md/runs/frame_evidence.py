"""Infer from extended XYZ how a run sampled: momenta, swaps, set points and extrapolation.

Such a file has no input that states a thermostat or a Monte Carlo move.
"""

from contextlib import suppress
from dataclasses import replace
from typing import Any

import numpy as np

from ..base.alarm_terms import OUTSIDE_KEY
from ..base.arrays import Array
from ..base.elements import mass_Da, spelled
from ..base.reasons import Kind, Reason
from ..base.tables import Column, PathLike, fluctuates
from ..errors import QuorumError
from ..structures.scan import RawFrame
from ..structures.trajectory import CHUNK_BYTES, FrameReader, Trajectory
from ..units import EV_DA, thermal_energy_eV
from .conditions import Trait
from .departures import of_frames
from .run import REPLICA, Bias, Run
from .swaps import make_history
from .thermostat import CANONICAL_KEY

_KINETIC = "kinetic_energy"
_COLUMNS = ["species", "masses", "momenta", "vel"]  # p²/2m of ASE's momenta is in eV
_TARGET_TEMPERATURE = "target_temperature"  # keys of GPUMD's replica exchange
_TARGET_PRESSURE = "target_pressure"
# A copy of the frames needs these keys and columns to get the same verdict. "Time" marks GPUMD.
EVIDENCE_KEYS = frozenset(
    ("temperature", _KINETIC, "time", REPLICA, _TARGET_TEMPERATURE, _TARGET_PRESSURE, OUTSIDE_KEY)
)
EVIDENCE_COLUMNS = frozenset(_COLUMNS[1:])
_A_FS_IN_ASE = 1e3 / np.sqrt(EV_DA)  # 1 Å/fs in √(eV/Da)
_MOST_WAITING = 128  # frames; the comments of small ones take more memory than their rows
_AT_REST = 0.1  # a centre of mass with less than this part of its thermal energy is held
_SEMI_GRAND = Bias("the chemical potential that changes the composition of its frames", "", False)


class FrameEvidence:
    """Collects the kinetic energy and the changes of the elements, while frames are scanned."""

    def __init__(self, path: PathLike) -> None:
        """Prepare to collect from the frames of the extended XYZ file `path`, which `add` takes."""
        self._reader = FrameReader(Trajectory(path))
        self._waiting: list[RawFrame] = []
        self._ends: list[RawFrame] = []  # the first and the last frame
        self._n_bytes = 0
        self._n_frames = 0
        self._kinetic_eV: list[Array] = []  # of each chunk that has momenta
        self._drift_eV = 0.0  # kinetic energy of the centre of mass, summed over the frames
        self._is_moving = np.zeros((), dtype=bool)  # (N, 3) once there are momenta
        self._findings: list[str] = []  # the extrapolation warning of each frame, or ""
        self._last_species: Any = None  # (N,) names in the last frame that was parsed
        # by element: its atoms in each frame, and those of the frame before that became another one
        self._n_atoms: dict[bytes, dict[int, Array]] = {}
        self._n_changed: dict[bytes, dict[int, Array]] = {}

    def add(self, frame: RawFrame) -> None:
        """Take the next frame, which has as many atoms as the earlier ones."""
        is_alike = not self._waiting or frame.header.columns == self._waiting[0].header.columns
        if not is_alike or self._n_bytes > CHUNK_BYTES or len(self._waiting) == _MOST_WAITING:
            self._parse()
        self._waiting.append(frame)
        self._ends = [*self._ends[:1], frame]
        self._findings.append(frame.header.pairs.get(OUTSIDE_KEY, "").strip('"'))
        self._n_bytes += len(frame.rows)

    def collect_columns(self) -> list[Column]:
        """Return the kinetic energy and the temperature of all frames; none without dynamics."""
        self._parse()
        kinetic = Column(_KINETIC, "electronvolt", np.concatenate([[], *self._kinetic_eV]))
        is_whole = len(kinetic.values) == self._n_frames and np.isfinite(kinetic.values).all()
        if not is_whole or not fluctuates(kinetic):  # Monte Carlo leaves momenta as they are
            return []
        n_degrees = int(self._is_moving.sum())
        if n_degrees > 3 and self._drift_eV < _AT_REST * 3 / n_degrees * kinetic.values.sum():
            n_degrees -= 3
        kelvins = kinetic.values / thermal_energy_eV(n_degrees / 2)
        return [kinetic, Column("temperature", "kelvin", kelvins)]

    def describe(self, run: Run, kept: Any) -> Run:
        """Return the run with the extrapolation warnings, swaps and doubts that its frames show.

        Args:
            kept: Index of each frame of the run among the scanned frames, shape (n,).
        """
        departures = of_frames(run.steps, [self._findings[row] for row in kept])
        run = replace(run, departures=departures, doubts=(*_judge_set_points(run), *run.doubts))
        n_atoms = {name: self._join(x)[kept] for name, x in self._n_atoms.items()}
        swaps = {}
        for name, chunks in self._n_changed.items():
            n_changed = self._join(chunks)[kept]
            if n_changed[1:].any() and n_atoms[name].any():
                element = spelled(name.decode("latin1"))
                swaps[element] = np.cumsum(n_changed) / n_atoms[name].mean()
        if not swaps:
            return run
        if self._has_fixed_sites():
            run = replace(run, sampling=replace(run.sampling, has_momenta=False))
        is_semi_grand = any(np.ptp(counts) for counts in n_atoms.values())
        return replace(
            run,
            biases=(_SEMI_GRAND,) if is_semi_grand else (),
            traits=run.traits | {Trait.SWAPS},
            swapping=tuple(swaps),
            swaps=make_history([(run.steps, run.replicas, swaps)]),
        )

    def _has_fixed_sites(self) -> bool:
        """Return whether the first and the last frame have the same positions."""
        with suppress(QuorumError, KeyError):
            first, last = (self._reader.table([frame], ["pos"])["pos"] for frame in self._ends)
            return bool(np.array_equal(first, last))
        return False

    def _join(self, chunks: dict[int, Array]) -> Array:
        """Assemble a value for each frame from chunks keyed by their first frame; 0 in gaps."""
        values = np.zeros(self._n_frames)
        for start, chunk in chunks.items():
            values[start : start + len(chunk)] = chunk
        return values

    def _parse(self) -> None:
        """Parse the waiting frames. Damaged atom rows are skipped, as averages do not need them."""
        frames = self._waiting
        self._waiting = []
        self._n_bytes = 0
        if frames and any(name in _COLUMNS for name, *_ in frames[0].header.columns.fields):
            with suppress(QuorumError):
                table = self._reader.table(frames, _COLUMNS)
                if "species" in table:
                    self._add_species(table["species"])
                keys = frames[0].header.pairs
                if "Time" not in keys or "Timestep" in keys:  # only GPUMD's unit of vel is known
                    table.pop("vel", None)
                if table.get("momenta", table.get("vel", np.empty(0))).shape[2:] == (3,):
                    self._add_momenta(table)
        self._n_frames += len(frames)

    def _add_species(self, species: Any) -> None:
        """Count each element's atoms in a chunk of frames, and those that became another element.

        `species` (frames, atoms) holds the name of each atom, as bytes. The counts are stored for
        `describe`.
        """
        first = species[0] if self._last_species is None else self._last_species
        before = np.concatenate([[first], species[:-1]])
        has_changed = before != species
        for name in {*first, *species[has_changed]}:
            self._n_atoms.setdefault(name, {})[self._n_frames] = (species == name).sum(axis=1)
            n_changed = (has_changed & (before == name)).sum(axis=1)
            self._n_changed.setdefault(name, {})[self._n_frames] = n_changed
        self._last_species = species[-1]

    def _add_momenta(self, table: dict[str, Any]) -> None:
        """Store the kinetic energies of a chunk of frames, and which degrees of freedom move.

        The kinetic energy of the centre of mass is summed too. `table` has the per-atom arrays of
        the chunk: "momenta" or GPUMD's "vel", and "masses" or "species". Without either of the last
        two, nothing is stored.
        """
        masses_Da = table.get("masses")
        if masses_Da is None:
            if "species" not in table:
                return
            masses_Da = np.zeros(table["species"].shape)
            for name in self._n_atoms:
                masses_Da[table["species"] == name] = mass_Da(spelled(name.decode("latin1")))
        if "momenta" in table:
            momenta = table["momenta"].astype(float)
        else:
            momenta = masses_Da[..., None] * table["vel"].astype(float) * _A_FS_IN_ASE
        with np.errstate(all="ignore"):
            self._kinetic_eV.append(((momenta**2).sum(axis=2) / (2 * masses_Da)).sum(axis=1))
            self._drift_eV += (
                (momenta.sum(axis=1) ** 2).sum(axis=1) / (2 * masses_Da.sum(axis=1))
            ).sum()
        self._is_moving = self._is_moving | (momenta != 0).any(axis=0)


def _judge_set_points(run: Run) -> list[Reason]:
    """List a reason if the frames state another temperature than the run's, or several pressures.

    That reason makes all averages invalid. Otherwise the list is empty.
    """
    temperatures = run.table.get(_TARGET_TEMPERATURE)
    pressures = run.table.get(_TARGET_PRESSURE)
    if (canonical := run.table.get(CANONICAL_KEY)) and canonical.values.any():
        temperatures = replace(canonical, values=canonical.values[canonical.values > 0])
    if temperatures and not np.allclose(temperatures.values, run.temperature_K, rtol=1e-3):
        kelvins = dict.fromkeys([temperatures.values.min(), temperatures.values.max()])
        stated = " to ".join(f"{kelvin:g}" for kelvin in kelvins)
        fact = f"the frames have a {temperatures.name} of {stated} K, not {run.temperature_K:g} K"
    elif pressures and np.ptp(pressures.values, axis=0).any():
        fact = f"the frames differ in their {_TARGET_PRESSURE}"
    else:
        return []
    advice = "write the frames of one state into a file, and give its temperature"
    return [Reason(Kind.WRONG_ENSEMBLE, fact, advice, "invalid")]
