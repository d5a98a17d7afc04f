"""The rounds of a diagram as diagram.json keeps them, and what each thing in its folder depends on.

| kept            | depends on                            | if that changes                     |
|-----------------|---------------------------------------|-------------------------------------|
| results of DFT  | its calculator, or its files          | one is computed again and compared  |
|                 | k_length_A, magnetic moments          | refused: another folder             |
| rounds          | phases, range, sizes, seed, committee | set aside; new ones use all results |
| verified values | [goal], single_points, check_atoms    | the last round goes on              |
"""

from __future__ import annotations

import math
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from ...base.files import Format, fingerprint, read_json, sha256_of, write_atomically, write_json
from ...base.reasons import Problem
from ...errors import QuorumError, few
from ...models.dft.reference import FERROMAGNETS
from ...phases.system.system import System
from ...verification.results import MOST_DISTANCE
from ..common.fitter import find_start
from ..common.loop import ROUNDS, set_aside
from .crystals import FileMoments, read_file_moments
from .input import DiagramFile

FILE, FORMAT = "diagram.json", Format("quorum-md diagram rounds", 3)
_FORMER_LIMIT = 0.2  # of the force error, at which rounds have ended before version 3
_FILE_MOMENTS = "file_moments"
_ADVICE = "put it back from a copy, or give another folder in [output]"
# The step that follows a round: its free energies; new structures and another fit; nothing.
READY, NEEDS_DATA, ENDED = "ready", "needs data", "ended"
# The keys that the digest of a table always has. Any later key counts only if it is not at its
# default, so that it does not set aside the rounds of earlier releases.
_FIRST_KEYS = {
    "state": ("temperatures_K", "pressure_GPa", "volume_A3", "nuclei"),
    "run": ("atoms", "seed", "timestep_factor", "ranks"),
    "committee": ("members", "cutoff_A", "epochs"),
}


@dataclass
class Fit:
    """The errors of a committee on the held-out structures of one phase."""

    force_part: float  # rms error of the forces over their size
    energy_meV: float  # rms error per atom
    energy_kT: float  # the same in kT of their runs


@dataclass
class Round:
    """A committee, and what has become of its diagram."""

    n_calculations: int  # before its verification
    range_K: list[float]  # of its diagram if it has one, else for the next structures
    guesses_K: list[float]  # of the melting point of each static crystal, if the user gives none
    fits: dict[str, Fit]  # by phase
    halted_part: float  # of the short runs that made its newest structures
    stage: str = NEEDS_DATA
    problem: str = ""  # why it has no verified diagram, or why that is not good enough
    found_K: list[float] = field(default_factory=list)  # transitions that are known well enough
    check_atoms: int = 0
    n_points: int = 0  # of each small cell; 0 if it is not verified
    force_error: float = 0.0  # of the worst of these cells, over the size of its forces
    excess: float | None = None  # largest error over its goal; None unless all verdicts are ok
    verdict: str = ""  # of its verified diagram: "ok" if that lacks at most a smaller error
    asked: list[Any] = field(default_factory=list)  # the input by which it has ended
    lines: list[str] = field(default_factory=list)  # on its verified values
    n_spare: int = 0  # frames of each small cell beyond `n_points`
    tests_mesh: bool = False  # its verification has frames on a finer mesh, if it has k-points
    adds_nothing: bool = False  # it agrees with an earlier round that is ok, with larger errors
    is_regularised: bool = False  # of 0.4.0: its committee has a stronger weight decay

    @property
    def has_diagram(self) -> bool:
        """True if its free energies have run."""
        return bool(self.asked)

    @property
    def standing(self) -> float:
        """A number that falls as the verified diagram becomes better."""
        return math.inf if self.excess is None else self.excess


class DiagramRounds:
    """The rounds of a folder, as far as they belong to the input. Only `take_over` moves files."""

    def __init__(self, file: DiagramFile, system: System) -> None:
        self.file, self.path, self.inputs = file, file.folder / FILE, _inputs(file, system)
        if (file.folder / ROUNDS).exists():
            problem = Problem("has the rounds of a learn.toml", "give another", "folder")
            raise file.error("output", problem)
        self.rounds, self.n_atoms, self.is_quick = list[Round](), 0, False
        self._changed: list[str] = []  # the parts of the input that are not those of the folder
        self._version = FORMAT.version
        self._read_if_there()

    def _read_if_there(self) -> None:
        try:
            if self.path.exists():
                self._read(FORMAT.read(self.path, _ADVICE))
        except (KeyError, TypeError, AttributeError) as error:
            raise QuorumError(f"{self.path}: is damaged; {_ADVICE}") from error

    def _read(self, stored: dict[str, Any]) -> None:
        keys = self.inputs | stored["inputs"]
        self._changed = [key for key in keys if stored["inputs"].get(key) != self.inputs.get(key)]
        self._version = read_json(self.path, _ADVICE).get("version", 0)
        self.n_atoms, self.is_quick = stored["n_atoms"], stored["is_quick"]
        for entry in () if self._changed else stored["rounds"]:
            fits = {name: Fit(**x) for name, x in entry["fits"].items()}
            self.rounds.append(Round(**entry | {"fits": fits}))
        if self.rounds and self.last.has_diagram and self.last.asked != self.asked:
            self.last.stage = READY
        if self.rounds and self.last.stage == ENDED and self.last.n_points:
            if self.file.settings.dft.k_length_A and not self.last.tests_mesh:  # of version 1
                self.last.stage = READY

    def _lift_former_limit(self) -> None:
        """Let the last round go on if only an earlier release has found it too far from DFT."""
        is_far = any(_FORMER_LIMIT < x.force_error <= MOST_DISTANCE for x in self.rounds[-2:])
        if self._version < 3 and is_far and self.last.problem and self.last.stage == ENDED:
            self.last.stage = READY

    @property
    def asked(self) -> list[Any]:
        """The keys of the input whose change lets the last round go on."""
        goal, dft = self.file.settings.goal, self.file.settings.dft
        keys: list[Any] = [
            goal.error_K,
            goal.error_GPa,
            goal.most_steps,
            dft.single_points,
            dft.check_atoms,
        ]
        keys += [x for x in FERROMAGNETS if dft.magnetic_moments.get(x) == 0]
        return [*keys, dft.ordered_below_K] if dft.ordered_below_K else keys

    @property
    def last(self) -> Round:
        """The newest round."""
        return self.rounds[-1]

    @property
    def n_verified(self) -> int:
        """The number of the round whose values are the result, counted from 1; 0 if none has any.

        It is the newest verified round, unless those after one that is ok are invalid or add
        nothing.
        """
        verdicts = {
            k: x.verdict for k, x in enumerate(self.rounds, 1) if x.n_points and not x.adds_nothing
        }
        valid = max((k for k, x in verdicts.items() if x != "invalid"), default=0)
        return valid if verdicts.get(valid) == "ok" else max(verdicts, default=0)

    @property
    def changes(self) -> str:
        """A sentence if the folder has the rounds of another input; else ""."""
        has_rounds = self._changed and any(self.file.folder.glob("round-*"))
        phases = "[search] or [phases]" if self.file.settings.search.formula else "[phases]"
        parts = [phases if x == "[phases]" else x for x in self._changed]
        return f"{few(parts)}: has changed since the rounds" if has_rounds else ""

    def take_over(self, outputs: list[Path]) -> str:
        """Set aside the rounds and `outputs` of another input, and bring back any of this one.

        Returns a sentence on it, or "".
        """
        folder, sentence = self.file.folder, self.changes
        if sentence:
            former = set_aside(folder, [*folder.glob("round-*"), *outputs], self.path)
            sentence += f", which are now in {former}"
        if self._changed and (own := self.find_former()):
            write_atomically(self.path, (own / FILE).read_bytes())
            for path in (x for x in own.iterdir() if x.name != FILE):
                path.rename(folder / path.name)
            self._read_if_there()
            sentence += (
                f"{'; ' if sentence else ''}the rounds of {own} belong to this input, and are back"
            )
        elif sentence:
            sentence += "; new ones use all DFT results"
        self._changed = []
        self._lift_former_limit()
        self.save()
        return sentence

    def discard(self, outputs: list[Path]) -> Path:
        """Set aside the rounds and `outputs` for good, as all earlier ones; return their place."""
        folder = self.file.folder
        self.rounds = []
        self.save()
        former = set_aside(folder, [*folder.glob("round-*"), *outputs], self.path)
        for path in folder.glob(f"former-*/{FILE}"):
            path.rename(path.with_suffix(".discarded"))
        return former

    def find_former(self) -> Path | None:
        """Return the newest folder whose rounds were set aside and have the present input."""
        for path in sorted(self.file.folder.glob(f"former-*/{FILE}"), reverse=True):
            is_same = FORMAT.read(path, _ADVICE).get("inputs") == self.inputs
            if is_same and any(path.parent.glob("round-*")):
                return path.parent
        return None

    def save(self) -> None:
        """Write diagram.json."""
        content = {"inputs": self.inputs, "dft": _of_dft(self.file), "n_atoms": self.n_atoms}
        content |= {"is_quick": self.is_quick, "rounds": [*map(asdict, self.rounds)]}
        write_json(self.path, FORMAT.stamped(content))


def _read_stored(file: DiagramFile) -> dict[str, Any]:
    return FORMAT.read(path, _ADVICE) if (path := file.folder / FILE).exists() else {}


def ignores_file_moments(file: DiagramFile) -> bool:
    """Return whether a folder began as version 1, whose results lack the moments of its files."""
    stored = _read_stored(file)
    is_former = stored.get("n_atoms") and _FILE_MOMENTS not in stored.get("dft", {})
    return bool(is_former and read_file_moments(file))


def _of_dft(file: DiagramFile) -> dict[str, Any]:
    dft = file.settings.dft
    keys = {"k_length_A": dft.k_length_A, "magnetic_moments": dft.magnetic_moments}
    if ignores_file_moments(file):
        return keys
    return keys | {_FILE_MOMENTS: asdict(read_file_moments(file))}


def find_changed_dft(file: DiagramFile) -> str:
    """Return the name of the k-points or moments that are not those of a folder, or ""."""
    stored = _read_stored(file).get("dft", {})
    dft = file.settings.dft
    if stored.get("k_length_A", dft.k_length_A) != dft.k_length_A:
        return "k_length_A"
    both = stored.get("magnetic_moments", dft.magnetic_moments), dft.magnetic_moments
    before, now = ({name: x for name, x in moments.items() if x} for moments in both)
    if before != now:
        return "magnetic_moments"
    if _FILE_MOMENTS in stored:
        if read_file_moments(file).contradicts(FileMoments(**stored[_FILE_MOMENTS])):
            return "initial_magmoms of a crystal's file"
    return ""


def check_same_dft(file: DiagramFile) -> None:
    """Raise `QuorumError` if the results of a folder had other k-points or magnetic moments."""
    if _read_stored(file).get("n_atoms") and (key := find_changed_dft(file)):
        advice = "put it back, or give another folder in [output]"
        raise file.error("dft", Problem("has changed since the first results", advice, key))


def _inputs(file: DiagramFile, system: System) -> dict[str, str]:
    """Digests of the parts of the input on which all rounds depend."""
    settings = file.settings
    start = settings.potential.model
    parts = {
        "[phases]": [
            (x.name, x.identity(), x.fractions, x.residual_entropy_k) for x in system.phases
        ],
        "[state]": _list_values(settings, "state"),
        "[run]": _list_values(settings, "run") | {"ranks": 0},
        "[committee]": _list_values(settings, "committee"),
        "[potential]": [
            start and sha256_of(find_start(file)),
            system.file.settings.potential.masses_Da,
        ],
        "atoms": settings.dft.atoms,
        "stress": settings.dft.stress,
    }
    if settings.dft.start:
        parts["start"] = True
    return {key: fingerprint(part, 12) for key, part in parts.items()}


def _list_values(settings: Any, name: str) -> dict[str, Any]:
    """Return the values of a table that count for its digest."""
    table = getattr(settings, name)
    values = asdict(table)
    defaults = asdict(type(table)())
    later = {key: value for key, value in values.items() if value != defaults[key]}
    return {key: values[key] for key in _FIRST_KEYS[name]} | later
