"""The surrogates of a folder, as surrogate/rounds.json keeps them."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from pathlib import Path

from ...base.files import Format, write_json
from ...base.run_file import from_table
from ...errors import QuorumError

FOLDER = "surrogate"
FORMAT = Format("quorum-md surrogate rounds", 1)
_ADVICE = "put it back from a copy, or give another [output] folder"


@dataclass
class SurrogateRounds:
    """The fits so far. The runs in the folder belong to the last one."""

    potential: str = ""  # the fingerprint of that which has made the labels
    n_fitted: int = 0
    fault: str = ""  # for which a further fit is under way
    may_have_charges: bool = False
    phases: tuple[str, ...] = ()  # those that have labels
    n_refits: int = 0  # after failed checks

    def find_fault(self, phases: list[str]) -> str:
        """Return why a further fit is due for the phases with these names, or ""."""
        new = " and ".join(name for name in phases if self.n_fitted and name not in self.phases)
        return f"the surrogate has not been fitted to {new}" if new else self.fault

    @classmethod
    def read(cls, folder: Path) -> SurrogateRounds:
        """Return the rounds of an output folder; raises `QuorumError` if they are damaged."""
        if not (path := folder / FOLDER / "rounds.json").exists():
            return cls()
        content = FORMAT.read(path, _ADVICE)
        try:
            return from_table("", cls, content)
        except QuorumError as error:
            raise QuorumError(f"{path}: is damaged; {_ADVICE}") from error

    def write(self, folder: Path) -> None:
        write_json(folder / FOLDER / "rounds.json", FORMAT.stamped(asdict(self)))
