"""The folder of a loop, and what each thing in it depends on.

| kept          | depends on                            | if that changes                        |
|---------------|---------------------------------------|----------------------------------------|
| results       | the files of DFT                      | one is computed again and compared     |
|               | the crystal, its moments, `k_points`  | refused: another folder                |
| rounds, runs  | kind of goal, formula, pressure,      | set aside; new rounds use all results  |
|               | size, time step, engine, 2nd crystal  |                                        |
| averages      | observables with files, temperatures  | taken anew from the kept committees    |

Results that the loop has rejected are set aside as soon as anything that they depend on changes.
Nothing is removed: what is set aside goes to former-NN/.
"""

from __future__ import annotations

from concurrent.futures import Executor
from pathlib import Path

from ase import Atoms

from ....base.progress_log import logger
from ....errors import few
from ....lammps.cells import FORMER_ANTIFLUORITE, correct_former_formula
from ....models.dft.labeller import Labeller
from ....models.dft.store import CALCULATIONS, LABELS
from ...common.loop import set_aside
from ..alloy import fractions_of
from ..crystal import as_table, from_table, is_crystal_of, read_cell
from ..input import LearnFile
from ..labels import Labels, settings_of
from .rounds import FIGURE, ROUNDS, Rounds


class Folder:
    """Results and rounds as far as they belong to learn.toml. Only `take_over` changes files."""

    def __init__(
        self,
        file: LearnFile,
        executor: Executor | None = None,
        end: float = float("inf"),
    ) -> None:
        self.file = file
        self.cell = read_cell(file)
        self._new_labels = lambda: Labels(file, executor, end)
        self.rounds, self.labels = Rounds(file, settings_of(file)), self._new_labels()
        self.labels.take_former_settings(self.rounds.stored.get("dft", {}))
        other = self._other_input()
        is_rejected = self.labeller.store.record.is_rejected and not self.rounds.stored.get(
            "rounds"
        )
        self.begins_anew = is_rejected and bool(other or self.labeller.changes())
        if other and not self.begins_anew:
            table, problem = other
            raise file.error(table, f"{problem}; put it back, or give another folder in [output]")

    @property
    def labeller(self) -> Labeller:
        """The DFT code with the store of this folder."""
        return self.labels.labeller

    def _other_input(self) -> tuple[str, str] | None:
        """Table and sentence if the results were made for another crystal or other k-points."""
        stored, labels = self.rounds.stored, self.labels
        names = {atoms.info["calculation"] for atoms in labels.given}
        has_own = any(atoms.info["calculation"] not in names for atoms in labels.frames)
        if not stored or not (has_own or stored["rounds"]):
            return None
        if not self._is_same_crystal(labels.frames):
            table = self.file.settings.structure
            given = f"file: {table.file}" if table.file else f"structure: {table.structure}"
            if correct_former_formula(table.structure, table._of_lattice):
                given += f" ({FORMER_ANTIFLUORITE})"
            return "structure", (
                f"{given} has another crystal, or other moments or charges, than the results "
                f"in {self.file.settings.output.folder}"
            )
        before = self.rounds.moments
        if any(before.get(x, moment) != moment for x, moment in self._moments().items()):
            return "structure", "magnetic_moments: has changed since the first results"
        if stored["dft"]["k_points"] != self.rounds.dft["k_points"]:
            return "dft", "k_points: has changed since the first results"
        mesh = [*self.file.settings.transition.k_points]
        if self.rounds.meshes.get(self.rounds.second, mesh) != mesh:
            return "transition", "k_points: has changed since the first results"
        return None

    def _moments(self) -> dict[str, float | None]:
        """The moment that the input gives each element of its alloy, if any."""
        structure = self.file.settings.structure
        elements = fractions_of(structure.formula) if structure.formula else ()
        return {element: structure.magnetic_moments.get(element) for element in elements}

    def _is_same_crystal(self, frames: list[Atoms]) -> bool:
        """The volume is that of DFT in any case, so the cell may have been scaled."""
        if table := self.rounds.stored.get("crystal"):
            before = from_table(table)
            return len(before) == len(self.cell) and is_crystal_of(before, self.cell)
        return any(is_crystal_of(atoms, self.cell) for atoms in frames)  # version 0 has no crystal

    def take_over(self) -> None:
        """Set aside what belongs to another input, confirm the settings of DFT, and note both."""
        rounds, folder = self.rounds, self.file.folder
        of_rounds = [*folder.glob("round-*"), folder / FIGURE]
        if self.begins_anew or (
            not rounds.stored.get("rounds") and self.labeller.replaces_rejected()
        ):
            former = self._set_aside([*of_rounds, folder / LABELS, folder / CALCULATIONS])
            logger.info(f"the input has changed: the rejected results are now in {former}")
            self.labels, self.begins_anew, rounds.n_earlier = self._new_labels(), False, 0
        self.labels.compute([])
        if rounds.other_runs and any(folder.glob("round-*")):
            former = self._set_aside(of_rounds)
            rounds.n_earlier = len(self.labels.frames)
            logger.info(
                f"{few(rounds.other_runs)}: has changed; the rounds begin anew with all DFT "
                f"results, and those so far are in {former}"
            )
        elif rounds.has_other_observable and rounds.rounds:
            logger.info(
                f"observable: has changed; the former averages are in {self._set_aside([])}"
            )
        rounds.crystal = as_table(self.cell)
        rounds.moments = rounds.moments | self._moments()
        if rounds.second:
            rounds.meshes[rounds.second] = [*self.file.settings.transition.k_points]
        rounds.save()

    def _set_aside(self, paths: list[Path]) -> Path:
        return set_aside(self.file.folder, paths, self.file.folder / ROUNDS)

    @property
    def is_done(self) -> bool:
        """The average is known, for the settings of DFT as they are now."""
        return self.rounds.is_done and not self.labeller.changes()

    def sentence(self) -> str:
        """Where the work stands, and what is next."""
        name, n_done = Path(self.file.path).name, self.labels.n_done
        if self.begins_anew or not self.labels.frames:
            return self.rounds.sentence(0 if self.begins_anew else n_done)
        if changes := self.labeller.changes():
            can_compare = self.labels.n_left > 0 or self.labeller.code.calculator
            cure = f"`quorum learn {name}` compares" if can_compare else (
                "allow one more calculation in [dft], to compare"
            )  # fmt: skip
            return f"not known: {few(changes)} has changed since the DFT results; {cure}"
        return self.rounds.sentence(n_done)
