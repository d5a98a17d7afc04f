"""Read GPUMD's run.in: its runs, their ensembles, and the files that they write."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ...base.tables import PathLike, number
from ...base.text import read_text
from ...errors import QuorumError
from ..support import UNKNOWN, Unsupported

Words = tuple[str, ...]
EDGES = "xyz"
_PERSISTENT_KEYWORDS = (
    "potential",
    "potential_mode",
    "dftd3",
    "kspace",
    "replicate",
)  # for all later runs
_NEW_STATE = ("change_box", "minimize")
_UNDERSTOOD = (
    *_PERSISTENT_KEYWORDS,
    *_NEW_STATE,
    "ensemble",
    "time_step",
    "mc",
    "multi_replica",
    "fix",
)
_HARMLESS = ("velocity", "correct_velocity", "active", "dump_", "compute")  # or their beginnings
_DRIVING = ("compute_hnemd", "compute_hnema", "compute_hnemdec")
_LANGEVIN = ("nvt_lan", "nvt_bao")
_CANONICAL = ("nvt_nhc", "nvt_bdp", *_LANGEVIN, "npt_scr", "nvt_mttk", "npt_mttk")
_UNCOUPLED_GPA = 2000.0  # a larger modulus fixes its component of the cell
_SHEARS = ("xy", "xz", "yz")


class Ensemble(NamedTuple):
    """The state that a run samples."""

    temperature_K: float = 0.0
    pressure_GPa: float | None = None  # None also under a stress that is not hydrostatic
    free_edges: str = ""
    is_isotropic: bool = False
    damping_steps: float | None = None  # of a thermostat on each atom
    problem: str = ""  # why it samples no canonical ensemble


@dataclass(frozen=True)
class Stage:
    """One command `run`, with the commands that hold for it."""

    number: int  # from 1
    start_fs: float
    n_steps: int
    timestep_fs: float
    commands: tuple[Words, ...]

    def find(self, keyword: str) -> Words | None:
        """Return the arguments of the last command with a keyword; None without one."""
        return next((x[1:] for x in reversed(self.commands) if x[0] == keyword), None)

    @property
    def ensemble(self) -> Ensemble:
        """The ensemble that this stage samples, or one whose `problem` says why there is none."""
        style, *words = self.find("ensemble") or ("no ensemble",)
        swaps = self.find("mc")
        if style not in _CANONICAL or (swaps and swaps[0] == "gcmc"):
            name = style if style not in _CANONICAL else "mc gcmc"
            return Ensemble(problem=f"{name} samples no canonical ensemble")
        first, *others = map(number, words[:3] if "mttk" not in style else _after(words, "temp"))
        if first != others[0] and not self.find("multi_replica"):
            return Ensemble(problem=f"its temperature goes from {first:g} to {others[0]:g} K")
        if others[1:] and others[1] > self.n_steps:
            return Ensemble(problem="its thermostat is slower than the whole run")
        if style == "npt_mttk":
            return _read_mttk(first, words)
        if style == "npt_scr":
            return _read_rescaling(first, [*map(number, words[3:])])
        return Ensemble(first, damping_steps=others[1] if style in _LANGEVIN else None)

    @property
    def starts_anew(self) -> bool:
        """True if a command before it has changed the box or cooled the atoms."""
        return any(self.find(keyword) is not None for keyword in _NEW_STATE)

    @property
    def settings(self) -> tuple[object, ...]:
        """The settings that must be equal for two stages to be joined into one run."""
        acting = [x for x in self.commands if not _is_harmless(x[0]) and x[0] not in _NEW_STATE]
        others = sorted(x for x in acting if x[0] not in ("time_step", "ensemble"))
        return self.timestep_fs, self.ensemble, others

    def list_unsupported(self) -> Iterator[Unsupported]:
        """Yield the commands that may change the ensemble."""
        for keyword, *words in self.commands:
            if keyword in _DRIVING:
                yield Unsupported(keyword, f"{keyword} drives a flow of heat")
            elif keyword == "time_step" and words[1:]:
                yield Unsupported(keyword, "time_step varies, and with it the weight of the rows")
            elif keyword == "mc" and {*map(number, words[3:5])} != {self.ensemble.temperature_K}:
                yield Unsupported(keyword, "mc has another temperature than the thermostat")
            elif keyword not in _UNDERSTOOD and not _is_harmless(keyword):
                yield Unsupported(keyword, f"{keyword} of run.in {UNKNOWN.meaning}")


def _is_harmless(keyword: str) -> bool:
    """Return whether a keyword of run.in only measures, writes output or sets velocities."""
    is_known = keyword in _HARMLESS or keyword.startswith(_HARMLESS[-2:])
    return is_known and keyword not in _DRIVING


def _after(words: Sequence[str], keyword: str) -> Sequence[str]:
    """Return the two words after a keyword."""
    place = words.index(keyword)
    return words[place + 1], words[place + 2]


def _read_rescaling(kelvin: float, numbers: Sequence[float]) -> Ensemble:
    """Return the ensemble of npt_scr at the temperature `kelvin`.

    `numbers` has 1, 3 or 6 pressures in GPa, as many elastic moduli, and the coupling time; other
    counts raise `ValueError`. A component with a modulus above 2000 GPa is fixed.
    """
    n_given = len(numbers) // 2
    if n_given not in (1, 3, 6):
        raise ValueError(f"npt_scr has {len(numbers)} numbers for the pressure")
    names = ["xyz"] if n_given == 1 else [*EDGES, *_SHEARS][:n_given]
    triples = zip(names, numbers, numbers[n_given:], strict=False)
    stresses_GPa = {name: x for name, x, modulus in triples if modulus <= _UNCOUPLED_GPA}
    return _make_stressed_ensemble(kelvin, stresses_GPa, n_given == 1)


def _read_mttk(kelvin: float, words: Sequence[str]) -> Ensemble:
    """Return the ensemble of npt_mttk at the temperature `kelvin`, from its arguments `words`.

    If a pressure is ramped, the result has only a `problem` that says so.
    """
    stresses_GPa = {}
    for place, word in enumerate(words):
        if word in ("iso", "aniso", "tri", *EDGES, *_SHEARS) and words[place - 1] != "couple":
            first, last = map(number, _after(words, word))
            if first != last:
                return Ensemble(problem=f"its pressure goes from {first:g} to {last:g} GPa")
            stresses_GPa[word if word in (*EDGES, *_SHEARS) else "xyz"] = first
    return _make_stressed_ensemble(kelvin, stresses_GPa, "iso" in words or "xyz" in words)


def _make_stressed_ensemble(
    kelvin: float, stresses_GPa: dict[str, float], is_isotropic: bool
) -> Ensemble:
    """Build the ensemble of a barostat from the target stress of each free part of the cell.

    The keys of `stresses_GPa` are edges ("x", or "xyz" for all) and shears ("xy"). The pressure is
    None unless the stress is hydrostatic. `is_isotropic` says that all edges are scaled together.
    """
    normal = {name: x for name, x in stresses_GPa.items() if name not in _SHEARS}
    is_hydrostatic = len({*normal.values()}) == 1 and not any(map(stresses_GPa.get, _SHEARS))
    pressure_GPa = next(iter(normal.values())) if is_hydrostatic else None
    return Ensemble(kelvin, pressure_GPa, "".join(sorted(normal)), is_isotropic)


def read_stages(path: PathLike) -> list[Stage]:
    """Read a run.in into one `Stage` for each command `run`.

    Raises:
        QuorumError: the file cannot be read, or has no `run`.
    """
    stages: list[Stage] = []
    commands: list[Words] = []
    time_fs = 0.0
    timestep_fs = 1.0
    for place, line in enumerate(read_text(path, "the run.in of GPUMD").splitlines(), 1):
        if not (words := tuple(line.partition("#")[0].split())):
            continue
        try:
            if words[0] == "time_step":
                timestep_fs = number(words[1])
            if words[0] != "run":
                commands.append(words)
                continue
            stage = Stage(len(stages) + 1, time_fs, int(words[1]), timestep_fs, (*commands,))
            # parse the numbers now, so that an error can name the line
            _ = stage.ensemble, [*stage.list_unsupported()]
        except (ValueError, IndexError) as error:
            raise QuorumError(
                f"{path}, line {place}: this or an earlier command lacks a number ({error}); give "
                "the run.in that GPUMD has run"
            ) from error
        stages.append(stage)
        time_fs += stage.n_steps * timestep_fs
        commands = [x for x in commands if x[0] in (*_PERSISTENT_KEYWORDS, "ensemble")]
    if not stages:
        raise QuorumError(f"{path}: has no command `run`; give the run.in that GPUMD has run")
    return stages
