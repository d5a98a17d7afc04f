"""The search for crystals with the potential of a run file, in LAMMPS."""

from __future__ import annotations

import contextlib
import math
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.stress import full_3x3_to_voigt_6_stress

from ...base.crashes import crash_as_error
from ...base.files import CONTINUE, OutOfTime, Stop, fingerprint, lock, writing
from ...base.rank_groups import split_alone
from ...base.reasons import problem_in
from ...base.team import Team
from ...errors import QuorumError
from ...lammps.box import Frame, Spares, trial_log
from ...lammps.stability import PhaseChanged
from ...structures.labels import digest_of
from ..blocks.store import Store
from ..sampling.box import JobContext
from ..sampling.evaluator import Evaluator, make_upright_A
from ..sampling.potential import read_potential, without_alarm
from ..system.facts import FACTS
from ..system.input import PhasesFile, has_surrogate
from ..system.selection import FOLDER, Search, make_melt
from ..system.system import ANY_RANGE_K, system_of
from .by_surrogate import FEWEST_CRYSTALS, screen_with_surrogate
from .relaxation import MOST_STEPS, Candidate, KnownResults, Relaxation
from .search import kept_search, run_search
from .unfinished import UnfinishedSearch

_OF_POTENTIAL = "potential-"  # begins the `settings` of such a search
_Outcome = dict[str, Any]  # of a task, as JSON keeps it: a "failure", and results


def search_with_potential(file: PhasesFile, world: Any, stop: Stop | None = None) -> Search:
    """Return the search of a run file, which all ranks share unless it has ended before.

    Raises `OutOfTime` once `stop` is due. The crystals that have been relaxed are then kept.
    """
    found = Team(world, None).lead(partial(_read_valid_search, file))
    if found:
        return found
    context = prepare_search(file, split_alone(world))
    settings = _identify_potential(context)
    folder = file.folder / FOLDER
    unfinished = UnfinishedSearch(folder, world.rank)
    may_fit = has_surrogate(file) and bool(find_spec("torch"))
    crash = file.error("potential", "LAMMPS has crashed in the search; name crystals in [phases]")

    def lead() -> Search:
        with trial_log(file) as own_log, contextlib.chdir(file.root):
            with _open_box(context, own_log, context.store.phase.atoms):
                pass  # a faulty script is refused before anything is written
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        with lock(folder / ".lock"), trial_log(file):
            # many ranks relax all crystals in less time than the first one takes for a surrogate
            fewest = FEWEST_CRYSTALS * world.size if may_fit else math.inf
            method = _Lammps(context, team, unfinished.read(), fewest)
            search = run_search(file, method, settings)
            unfinished.remove()
            return search

    with (
        tempfile.TemporaryDirectory(prefix="quorum-") as scratch,
        crash_as_error(crash),
        contextlib.closing(_Relaxer(context, Path(scratch, "log.lammps"), unfinished, stop)) as own,
        stop or contextlib.nullcontext(),
    ):
        team = Team(world, own, stop)
        search = team.lead(lead)
    if stop and stop.due(world, 0.0):  # later stages would not know of its signal
        raise OutOfTime
    return search


def _read_valid_search(file: PhasesFile) -> Search | None:
    """Return the search of a folder, unless it must be made; raises `QuorumError`."""
    search = kept_search(file)
    context = prepare_search(file)
    # the runs of a folder refuse another potential, and keep their cells
    has_runs = any(file.folder.glob(f"*/{FACTS}"))
    if search and not search.doubts:
        is_by_potential = search.settings.startswith(_OF_POTENTIAL)
        if has_runs or not is_by_potential or search.settings == _identify_potential(context):
            return search
    if has_runs:
        fixed = context.system.fixed(context.potential, context.store.phase)
        context.store.facts({"potential": fixed["potential"]})
    return None


def _identify_potential(context: JobContext) -> str:
    return _OF_POTENTIAL + context.potential.fingerprint(without=("timestep", "mass"))


def prepare_search(file: PhasesFile, comm: Any = None) -> JobContext:
    """Return the potential with the elements of the formula; raises `QuorumError`."""
    settings = file.settings
    state = replace(settings.state, temperatures_K=settings.state.temperatures_K or ANY_RANGE_K)
    phases = {"melt": make_melt(settings.search.formula)}
    settings = replace(settings, phases=phases, state=state, measured={})
    system = system_of(replace(file, settings=settings))
    return JobContext(system, read_potential(system.file), Store(system, system.phases[0]), comm)


class _SearchBox(Evaluator):
    """A box without members, as the search comes before the probe."""

    stop: Stop | None = None  # is asked before each evaluation

    def find_members(self) -> None:
        pass

    def do(self, *commands: str) -> None:
        if self.stop:
            self.stop.check()
        super().do(*commands)

    def replace_atoms(self, symbols: Sequence[str]) -> None:
        """Give the atoms these elements, for another crystal."""
        types = self.context.types_of(symbols).tolist()
        self.do(*(f"set atom {number} type {k}" for number, k in enumerate(types, 1)))


def _open_box(context: JobContext, log: Path, atoms: Atoms) -> _SearchBox:
    frame = Frame(
        make_upright_A(atoms), atoms.get_scaled_positions(), context.types_of([*atoms.symbols])
    )
    box = _SearchBox(context, "the search", log, frame, without_alarm(context.potential))
    box.may_shear = True
    return box


class _Task(NamedTuple):
    """The work on one crystal, for any rank."""

    key: str  # a digest of all that the outcome depends on
    candidate: Candidate
    atoms: Atoms  # the present cell
    pressure_GPa: float
    hull_eV: float  # as in `Relaxation`
    first: Atoms | None  # the result for the first cell, if it is known
    keeps_steps: bool  # the outcome has the results of all steps, for a surrogate


class _Relaxer:
    """The potential on one rank. Screened crystals of one size follow each other in one box."""

    def __init__(
        self, context: JobContext, log: Path, unfinished: UnfinishedSearch, stop: Stop | None
    ) -> None:
        self._spares = Spares()
        self._context = replace(context, spares=self._spares)
        self._log = log
        self._unfinished = unfinished
        self._stop = stop
        self.box: _SearchBox | None = None  # that the next screened crystal may take

    def relax(self, task: _Task) -> _Outcome:
        """Return the cell and the enthalpy at which the relaxation of a crystal ends."""
        relaxation = Relaxation(task.candidate, 0.0, task.pressure_GPa, task.hull_eV)
        if task.first:
            relaxation.take(task.first, is_last=False)
        steps: list[Atoms] = []
        failure = self._visit(task, lambda box: steps.extend(descend(box, relaxation)))
        if failure:
            relaxation.give_up(failure)
        outcome = {
            "failure": relaxation.failure,
            "enthalpy_eV": float(relaxation.enthalpy_eV),
            "cell": _pack(relaxation.atoms, {}),
            "results": [*map(_pack, steps)] if task.keeps_steps and not relaxation.failure else [],
        }
        self._unfinished.add(task.key, outcome)
        return outcome

    def calculate(self, task: _Task) -> _Outcome:
        """Return the result for the present cell of a crystal."""
        results: list[Atoms] = []
        failure = self._visit(task, lambda box: results.append(evaluate(box, task.atoms)))
        outcome = {"failure": failure, "results": [*map(_pack, results)]}
        self._unfinished.add(task.key, outcome)
        return outcome

    def _visit(self, task: _Task, work: Callable[[Evaluator], None]) -> str:
        """Do some work in a box that has the atoms of a crystal; return why it fails, or ""."""
        potential = self._context.potential
        # only a new box gets the charges of its elements
        is_shared = task.hull_eV < math.inf and potential.table.atom_style == "atomic"
        if self.box and not (is_shared and self.box.n_atoms == len(task.atoms)):
            self._leave_box()
        text = f"LAMMPS has crashed with {task.candidate.name}; add that name to leave_out"
        crash = self._context.system.file.error("search", text)
        try:
            with crash_as_error(crash), contextlib.chdir(potential.root):
                if self.box:
                    self.box.replace_atoms([*task.atoms.symbols])
                else:
                    self.box = _open_box(self._context, self._log, task.atoms).__enter__()
                    self.box.stop = self._stop
                work(self.box)
        except QuorumError as error:
            self._leave_box(error)
            return problem_in(error).fact
        if not is_shared:
            self._leave_box()
        return ""

    def _leave_box(self, failure: Exception | None = None) -> None:
        if self.box:
            self.box.__exit__(failure)
        self.box = None

    def close(self) -> None:
        if self.box:
            self.box.close()
        self.box = None
        self._spares.close()


def descend(box: Evaluator, relaxation: Relaxation) -> list[Atoms]:
    """Relax a crystal in a box that has its atoms, and return the results of its steps."""
    atoms = relaxation.atoms
    if not relaxation.is_screened:
        if not box.relax_volume(relaxation.pressure_GPa, bool(relaxation.candidate.prototype)):
            raise QuorumError("it has no volume of lowest enthalpy")
        factor = np.cbrt(np.linalg.det(box.cell_A) / atoms.get_volume())
        atoms.set_cell(factor * atoms.cell.array, scale_atoms=True)
    results = []
    while relaxation.is_running:
        results.append(evaluate(box, atoms))
        relaxation.take(results[-1], len(results) == MOST_STEPS)
    return results


@dataclass(frozen=True)
class _Lammps:
    """The `Method` of a search with a potential. Each crystal has a box of its primitive cell."""

    context: JobContext
    team: Team[_Relaxer]
    known: dict[str, _Outcome]  # from earlier starts, by the keys of their tasks
    fewest_for_surrogate: float  # screened crystals
    _results: list[Atoms] = field(default_factory=list)  # of the steps so far, for a surrogate

    @property
    def name(self) -> str:
        return Path(self.context.potential.name).name

    def relax(self, relaxations: Sequence[Relaxation]) -> None:
        screened = [relaxation for relaxation in relaxations if relaxation.is_screened]
        firsts = {}
        if len(screened) >= self.fewest_for_surrogate:
            seed = self.context.system.file.settings.run.seed
            firsts = screen_with_surrogate(
                screened, self._results[::2], self._try_to_calculate, seed
            )
        running = [relaxation for relaxation in relaxations if relaxation.is_running]
        running.sort(key=lambda relaxation: len(relaxation.atoms))
        outcomes = self._share(_Relaxer.relax, running, firsts)
        for relaxation, outcome in zip(running, outcomes, strict=True):
            atoms = _unpack(relaxation.atoms, outcome["cell"])
            relaxation.end_at(atoms, outcome["enthalpy_eV"], outcome["failure"])
            self._results.extend(_unpack(atoms, step) for step in outcome["results"])

    def calculate(self, relaxations: Sequence[Relaxation]) -> list[Atoms]:
        results = self._try_to_calculate(relaxations)
        for relaxation, result in zip(relaxations, results, strict=True):
            if result is None:
                raise QuorumError(relaxation.failure)
        return [result for result in results if result]

    def _try_to_calculate(self, relaxations: Sequence[Relaxation]) -> list[Atoms | None]:
        """Return the results for the present cells; give up a crystal for which that fails."""
        results: list[Atoms | None] = []
        outcomes = self._share(_Relaxer.calculate, relaxations, {})
        for relaxation, outcome in zip(relaxations, outcomes, strict=True):
            if outcome["failure"]:
                relaxation.give_up(outcome["failure"])
                results.append(None)
            else:
                results.append(_unpack(relaxation.atoms, outcome["results"][0]))
        return results

    def _share(
        self,
        work: Callable[[_Relaxer, _Task], _Outcome],
        relaxations: Sequence[Relaxation],
        firsts: Mapping[Relaxation, Atoms],
    ) -> list[_Outcome]:
        """Return the outcome of some work on each crystal; the ranks do what is not known."""
        potential = _identify_potential(self.context)
        tasks = []
        for relaxation in relaxations:
            atoms = relaxation.atoms.copy()
            first = firsts.get(relaxation)
            keeps_steps = self.fewest_for_surrogate < math.inf and not relaxation.is_screened
            numbers = float(relaxation.pressure_GPa), round(relaxation.hull_eV, 6)
            cell = digest_of(atoms), relaxation.candidate.prototype
            key = fingerprint((potential, work.__name__, cell, numbers, keeps_steps), 16)
            conditions = relaxation.pressure_GPa, relaxation.hull_eV
            tasks.append(_Task(key, relaxation.candidate, atoms, *conditions, first, keeps_steps))
        new = {task.key: task for task in tasks if task.key not in self.known}
        outcomes = self.team.share(
            work, [*new.values()], lambda task: len(task.atoms), "search", "crystals"
        )
        self.known.update(zip(new, outcomes, strict=True))
        return [self.known[task.key] for task in tasks]


def _pack(atoms: Atoms, results: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Return a cell as plain numbers, with some results; by default those of its calculator."""
    results = atoms.calc.results if results is None else results
    arrays = {"cell_A": atoms.cell.array, "positions_A": atoms.positions, **results}
    return {key: np.asarray(array).tolist() for key, array in arrays.items()}


def _unpack(like: Atoms, packed: Mapping[str, Any]) -> Atoms:
    """Return a copy of a crystal with the cell, the positions and the results from `pack`."""
    results = dict(packed)
    atoms = like.copy()
    atoms.set_cell(results.pop("cell_A"))
    atoms.positions = results.pop("positions_A")
    atoms.calc = KnownResults(atoms, **results)
    return atoms


def evaluate(box: Evaluator, atoms: Atoms) -> Atoms:
    """Return a copy of a cell with its energy, forces and stress."""
    cell_A = make_upright_A(atoms)
    rotation = np.linalg.solve(cell_A, atoms.cell.array)
    energy_eV, forces = box.evaluate(cell_A, atoms.positions @ rotation.T)
    stress = -rotation.T @ box.virial_eV() @ rotation / atoms.get_volume()
    result = atoms.copy()
    result.calc = KnownResults(
        result,
        energy=energy_eV,
        forces=forces @ rotation,
        stress=full_3x3_to_voigt_6_stress(stress),
    )
    return result


def label_frames(context: JobContext, log: Path, frames: Sequence[Atoms]) -> list[Atoms]:
    """Return the potential's results for frames of one size, up to the first that fails."""
    results: list[Atoms] = []
    if frames:
        with (
            _open_box(context, log, frames[0]) as box,
            contextlib.suppress(PhaseChanged, QuorumError),
        ):
            for atoms in frames:
                box.set_types(context.types_of([*atoms.symbols]))
                result = evaluate(box, atoms)
                box.check_collapse()
                results.append(result)
    return results
