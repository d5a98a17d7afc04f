"""The results of a run of `quorum phases`, from the files in its folder."""

from __future__ import annotations

from functools import cached_property
from pathlib import Path

from ...averages.members import read_calibration
from ...averages.origin import Origin
from ...base.files import fingerprint
from ...base.reasons import Kind
from ...diagram import MeltingRange, Transition
from ...diagram.boundaries.missed import Crossing, extrapolate_crossing
from ...diagram.equilibria import DiagramData, Equilibria
from ...errors import QuorumError
from ...lammps.potential import ForceField
from ...units import BOLTZMANN_EV_K
from ..blocks.store import Store
from ..sampling.potential import read_potential
from ..search.search import read_system
from ..system.observed import AMBIENT_GPA, has_observed_lattice
from ..system.selection import FOLDER as SEARCH_FOLDER
from ..system.system import System
from .composition import Expansion
from .free_energy import PhaseFit, fit_phase
from .melting_range import Partition
from .nuclei.term import make_nuclei_correction
from .parent import fit_parent, group_runs
from .phase_runs import PhaseRuns
from .supercooled import without_changed_melts
from .vacancy import Vacancy

_INSTABILITIES = {Kind.MELTS, Kind.TRANSFORMS, Kind.FREEZES, Kind.DISORDERS, Kind.BOILS}
KnownFits = dict[PhaseRuns, PhaseFit | None]


class FittedDiagram(Equilibria):
    """A diagram together with its runs, from which further ones are planned."""

    def __init__(
        self,
        system: System,
        potential: ForceField,
        all_runs: list[PhaseRuns],
        is_rough: bool = False,
        known_fits: KnownFits | None = None,
    ) -> None:
        self.system = system
        self.potential = potential
        self.all_runs = all_runs
        # these include the cold states of a melt that has changed there, which `fits` leave out
        self.whole_fits = fit_phases(system, potential, all_runs, known_fits)
        self.fits = without_changed_melts(system, self.whole_fits)
        vacancies = (Vacancy(fit) for fit in self.fits if fit.runs.phase.table.vacancy)
        self.vacancies = {vacancy.name: vacancy for vacancy in vacancies if vacancy.removals}
        corrections = []
        if self.fits and system.file.settings.state.nuclei != "classical":
            corrections.append(
                make_nuclei_correction([(fit.free_energy, fit.nuclei) for fit in self.fits])
            )
        run = fingerprint([system.fixed(potential, phase) for phase in system.phases], 16)
        names = () if potential.models else (potential.name,)
        missing = [runs for runs in all_runs if _is_missing(runs)]
        untried = dict.fromkeys(system.search.untried_alloys if system.search else (), (0.0, 0.0))
        origin = Origin(models=potential.models, potentials=names, runs=(run,))
        has_members = any(fit.free_energy.shifts for fit in self.fits)
        data = DiagramData(
            system.formula,
            system.domain,
            origin,
            tuple(fit.free_energy for fit in self.fits),
            tuple(corrections),
            {name: vacancy.make_energy() for name, vacancy in self.vacancies.items()},
            measurements=system.measurements,
            missing_phases={runs.phase.name: runs.phase.fractions for runs in missing} | untried,
            missing_limits_K={runs.phase.name: runs.bound_stability_K() for runs in missing},
            is_calibrated=_find_calibration(potential, origin) if has_members else None,
            untried_phases={phase.name: phase.fractions for phase in system.untried},
            observed_crystals=_list_observed(system),
        )
        super().__init__(data, is_rough)

    @property
    def run_file(self) -> str:
        """The whole path of the diagram's phases.toml."""
        file = self.system.file
        return str(file.root.resolve() / Path(file.path).name)

    @cached_property
    def meltings(self) -> list[Transition]:
        """The transitions from a crystal to a melt, whether they are stable or not."""
        return [
            point
            for point in self.transitions
            if [self.phase(name).is_melt for name in point.phases] == [False, True]
        ]

    @cached_property
    def prefers_unobserved(self) -> bool:
        """True if another crystal than the observed ones is stable where some crystal melts."""
        stable = {point.phases[0] for point in self.meltings if point.is_stable}
        others = {*self.phases} - {*self.observed_crystals}
        has_other = any(not self.phase(name).is_melt for name in others)
        is_found = bool(self.observed_crystals and self.meltings and has_other)
        return is_found and not self.domain.is_plane and stable.isdisjoint(self.observed_crystals)

    @property
    def seeks_observed_melting(self) -> bool:
        """True if a search has brought up such a crystal, so that both melting points are due."""
        file = self.system.file
        folders = {file.place(phase.table.file).parent for phase in self.system.phases}
        return file.folder / SEARCH_FOLDER in folders and self.prefers_unobserved

    @cached_property
    def observed_melting(self) -> Transition | None:
        """The metastable melting point of the observed crystals, if another one is stable."""
        points = (point for point in self.meltings if point.phases[0] in self.observed_crystals)
        highest = max(points, key=lambda point: point.temperature_K, default=None)
        return highest if self.prefers_unobserved else None

    def extrapolate_observed_melting(self) -> Crossing | None:
        """Return where the observed crystals should melt, beyond the states that were sampled."""
        melts = {phase.name for phase in self.competing if phase.is_melt}
        own = [phase for phase in self.competing if phase.name in {*melts, *self.observed_crystals}]
        return extrapolate_crossing(self.domain, own, melts)

    def find_resolution_K(self, transition: Transition) -> float:
        """Return the error that `resolution_meV` allows a temperature; 0 if a melt takes part."""
        has_melt = any(
            phase.is_melt for phase in self.free_energies if phase.name in transition.phases
        )
        if has_melt or transition.unit != "K" or not transition.entropy_k:
            return 0.0
        resolution_eV = 1e-3 * self.system.file.settings.goal.resolution_meV
        return resolution_eV / (BOLTZMANN_EV_K * abs(transition.entropy_k))

    def get_runs(self, phase: str) -> PhaseRuns:
        """Return the runs that the free energy of a phase is fitted to."""
        return self.fits[self.phases.index(self.phase(phase).name)].runs

    @cached_property
    def partitions(self) -> list[Partition]:
        """Each alloy with its melt, if the run file asks for their melting range."""
        if not self.system.file.settings.goal.melting_range:
            return []
        partitions = []
        for names, crossing in {point.phases: point for point in self.transitions}.items():
            if self.get_runs(names[0]).phase.finds_order and self.phase(names[1]).is_melt:
                crystal, melt = (
                    Expansion(self.phase(name), self.get_runs(name), crossing.temperature_K)
                    for name in names
                )
                partitions.append(Partition(crystal, melt, crossing, self.origin))
        return partitions

    @property
    def melting_ranges(self) -> list[MeltingRange]:
        return [partition.melting_range for partition in self.partitions if partition.melting_range]


def _list_observed(system: System) -> tuple[str, ...]:
    """Return the crystals whose lattice an element has in nature; none under pressure."""
    if system.axis or system.pressures_GPa[1] > AMBIENT_GPA:
        return ()
    return tuple(phase.name for phase in system.phases if has_observed_lattice(phase))


def _find_calibration(potential: ForceField, origin: Origin) -> bool | None:
    """Return whether the members' spread was fitted to their errors; None if no file tells."""
    are_styles = any(line.words[:2] == ["pair_style", "hybrid/scaled"] for line in potential.lines)
    if are_styles and not potential.models:
        return False
    return read_calibration(origin, potential.root)


def _is_missing(runs: PhaseRuns) -> bool:
    """Return whether a phase lacks its free energy, and has not proved unstable at all states."""
    kinds = {change.kind for column in runs.columns.values() for change in column.changes.values()}
    is_unstable = bool(kinds) and kinds <= _INSTABILITIES and not runs.states
    return not (runs.anchors or is_unstable or runs.is_dispensable or runs.phase.is_metastable)


def fit_phases(
    system: System, potential: ForceField, all_runs: list[PhaseRuns], known: KnownFits | None = None
) -> list[PhaseFit]:
    """Fit the phases that have a free energy; raises `QuorumError` for runs with other masses.

    `known` keeps the fits between calls. Whoever updates the runs of a phase must remove its fit.
    """
    fits = {} if known is None else known
    parents = {}  # the masses for each parent lattice that has new runs
    for runs in (runs for runs in all_runs if runs not in fits):
        facts = runs.store.facts(system.fixed(potential, runs.phase))
        if facts.get("mass_commands", potential.mass_commands) != potential.mass_commands:
            advice = f"run `quorum phases {system.file.path}`, which keeps the classical runs"
            raise QuorumError(f"{runs.store.path}: was run with other masses; {advice}")
        fits[runs] = None
        if facts and runs.phase.parent:
            parents[runs.phase.parent] = facts["masses_Da"]
        elif facts:
            fits[runs] = fit_phase(runs, facts["masses_Da"])
    for parent, masses_Da in parents.items():
        for alike in group_runs(
            [runs for runs in all_runs if runs.phase.parent is parent and runs.anchors]
        ):
            fits |= zip(alike, fit_parent(alike, masses_Da), strict=True)
    return [fit for runs in all_runs if (fit := fits[runs])]


def read_all_runs(system: System, potential: ForceField) -> list[PhaseRuns]:
    """Read the folders of all phases; raises `QuorumError` for those of other input."""
    stores = [Store(system, phase) for phase in system.phases]
    for store in stores:
        store.facts(system.fixed(potential, store.phase))
    return [PhaseRuns(system, store) for store in stores]


def read_folder(path: str) -> tuple[System, ForceField, list[PhaseRuns]]:
    """The arguments of a `FittedDiagram` for phases.toml; raises `QuorumError`."""
    system = read_system(str(path))
    potential = read_potential(system.file)
    return system, potential, read_all_runs(system, potential)


def read_fitted_diagram(path: str) -> FittedDiagram:
    """The free energies of phases.toml, by all that has run so far; raises `QuorumError`."""
    return FittedDiagram(*read_folder(path))
