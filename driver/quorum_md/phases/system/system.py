"""The phases of a run file together, with their range and the composition axis that they share."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ...base.files import fingerprint
from ...diagram.domain import Domain
from ...diagram.measurements import Measurement, convert_measurements
from ...errors import QuorumError
from ...lammps.potential import ForceField, with_isotopes
from ...migrations.phases import restore_barostat
from ...units import LAMMPS_UNITS
from .adopted import add_adopted
from .alloy.solution import NOT_COVERED, Shared, find_mixing_pair, find_shared, list_components
from .boxes import crystal_of, has_shared, melt_of
from .choices import BoxChoice, Choices
from .facts import FACTS, FORMAT, RESTORE
from .input import PhasesFile, has_surrogate
from .parents import join_parents, merge_disordered
from .phase import Phase
from .selection import FOLDER as SEARCH_FOLDER
from .selection import Search
from .surrogate_rounds import FOLDER as SURROGATE_FOLDER

_BY_SURROGATE = " by a surrogate"  # follows the fingerprint, so that earlier releases refuse it
ANY_RANGE_K = (1000.0, 1300.0)  # stands for a range until one is chosen


@dataclass(frozen=True)
class System:
    """A phases.toml whose phases have passed all checks."""

    file: PhasesFile
    phases: tuple[Phase, ...]
    choices: Choices = Choices()  # those that apply; `file` has them as if the user had made them
    finds_range: bool = False  # the user has given no temperatures
    candidates: tuple[Phase, ...] = ()  # those that have not become phases
    absorbed: tuple[tuple[str, str], ...] = ()  # names of a solution and of its replaced twin
    search: Search | None = None  # only in a system that is read for its results

    def identify(self, candidate: Phase) -> str:
        """Return a digest of all that the estimate of a candidate depends on."""
        others = [phase.name for phase in self.phases if not phase.table.candidate]
        ranges = np.r_[self.temperatures_K, self.pressures_GPa, candidate.fractions].tolist()
        return fingerprint([candidate.identity(), others, ranges], 12)

    @property
    def untried(self) -> list[Phase]:
        """The candidates that lack an estimate for the present ranges."""
        known = {(name, estimate.of) for name, estimate in self.choices.estimates.items()}
        return [
            phase for phase in self.candidates if (phase.name, self.identify(phase)) not in known
        ]

    @property
    def hosts(self) -> dict[str, str]:
        """The phase that includes each solution which has no runs of its own."""
        return {twin: name for name, twin in self.absorbed}

    def may_absorb(self, phase: Phase, twin: Phase) -> bool:
        """Return whether a solution replaces that of the other element once it spans all x.

        A search parts the two if a compound lies between them, but that may disorder when hot.
        """
        settings = self.file.settings
        lattice = phase.table.structure
        are_twins = {phase.name, twin.name} == {f"{element}-{lattice}" for element in self.axis}
        is_measured = any(entry.phase == twin.name for entry in settings.measured.values())
        return self.is_near_hull and self._has_search and are_twins and not is_measured

    @property
    def _has_search(self) -> bool:
        return (self.file.folder / SEARCH_FOLDER).is_dir()

    @property
    def may_adopt(self) -> bool:
        """True if a crystal that appears in the runs is tried, as one of the search would be.

        A surrogate has not been fitted to it, and may well have made it up.
        """
        is_binary = self.choices.has_short_states and not self.phases[0].shared
        return is_binary and self._has_search and not has_surrogate(self.file)

    @property
    def is_near_hull(self) -> bool:
        """True if the phases are sampled only near the convex hull."""
        return self.choices.is_near_hull

    @property
    def seeks_only_melting(self) -> bool:
        """True for a T–x diagram without a range or a goal, which refines only its melting."""
        has_goal = self.file.settings.goal.error_K or wants_all_states(self.file)
        return self.is_near_hull and self.finds_range and not has_goal

    @property
    def has_chosen_range(self) -> bool:
        """True if a run has chosen the range, even if the user has widened it since."""
        low_K, high_K = self.temperatures_K
        chosen_K = self.choices.temperatures_K
        return (
            self.finds_range
            or bool(chosen_K)
            and all(low_K <= kelvin <= high_K for kelvin in chosen_K)
        )

    @property
    def axis(self) -> tuple[str, ...]:
        """The two elements of a T–x diagram; empty if all phases have one composition."""
        return self.phases[0].axis

    @property
    def components(self) -> tuple[str, ...]:
        """The ends of the axis: its elements, or the two compounds of a pseudo-binary."""
        formulas = (
            phase.table.formula or phase.table.melt for phase in self.phases if phase.is_solution
        )
        return list_components(next(formulas, "")) or self.axis

    @property
    def size(self) -> int:
        """Atoms in the thing that results are given for: a molecule, or an atom."""
        return self.phases[0].size

    @property
    def per(self) -> str:
        return self.domain.per

    @property
    def energy_unit_eV(self) -> float:
        """LAMMPS's unit of energy."""
        return LAMMPS_UNITS[self.file.settings.potential.units].energy_eV

    @property
    def temperatures_K(self) -> tuple[float, float]:
        ends = self.file.settings.state.temperatures_K
        return ends[0], ends[-1]

    @property
    def pressures_GPa(self) -> tuple[float, float]:
        ends = self.file.settings.state.pressure_GPa
        return ends[0], ends[-1]

    @property
    def domain(self) -> Domain:
        """The ranges and axes of the diagram."""
        has_fixed_volume = bool(self.file.settings.state.volume_A3)
        components = self.components if self.phases[0].shared else ()
        ranges = self.temperatures_K, self.pressures_GPa
        return Domain(*ranges, self.axis, self.size, has_fixed_volume, components)

    @property
    def formula(self) -> str:
        """The material: "Cu", or "Ag–Cu" for a T–x diagram."""
        named = (phase.table.formula or phase.table.melt for phase in self.phases)
        return "–".join(self.components) or next(filter(None, named), self.phases[0].formula)

    @property
    def measurements(self) -> tuple[Measurement, ...]:
        """The entries of [measured]; raises `QuorumError` for one that does not fit the phases."""
        tables = self.file.settings.measured
        try:
            return convert_measurements(tables, self.domain, self.phases, self.phases[0].counts)
        except QuorumError as error:
            raise self.file.error("measured", str(error)) from error

    def fixed(self, potential: ForceField, phase: Phase) -> dict[str, Any]:
        """The input that must stay the same in all runs of a phase."""
        settings = self.file.settings
        route = _BY_SURROGATE if has_surrogate(self.file) else ""
        return {
            "atoms": phase.n_atoms,
            "volume_A3": settings.state.volume_A3,  # before the structure, which changes with it
            "structure": phase.identity(),
            "potential": potential.fingerprint(without=("timestep", "mass")) + route,
            "seed": settings.run.seed,
            "timestep_factor": settings.run.timestep_factor,
        }


def system_with(file: PhasesFile, choices: Choices) -> System:
    """The phases of a run file, with the choices of a run where the file leaves them open."""
    _check_route(file)
    state = file.settings.state
    if finds_range := not state.temperatures_K:
        state = replace(state, temperatures_K=choices.temperatures_K or ANY_RANGE_K)
    has_runs = any(file.folder.glob(f"*/{FACTS}"))
    # a folder that has begun with all states, or with long ones, keeps to them
    is_new = not (wants_all_states(file) or has_runs)
    if is_new and _can_grow(file):
        choices = replace(choices, has_short_states=True)
    tables = add_adopted(file, choices.adopted, choices.successors)
    given = {name: table.fractions for name, table in tables.items()}
    tables = {name: choices.widen(name, table) for name, table in tables.items()}
    settings = replace(file.settings, state=state, phases=tables)
    system = system_of(replace(file, settings=settings), finds_range, choices.has_short_states)
    file = system.file
    choices = replace(choices, has_parents=choices.has_parents or bool(system.axis) > has_runs)
    kept = {name for name, estimate in choices.estimates.items() if estimate.is_kept}
    waiting = [name for name, table in tables.items() if table.candidate and name not in kept]

    def join(built: System) -> dict[str, Phase]:
        phases = {phase.name: phase for phase in built.phases}
        least_atoms = file.settings.run.least_atoms
        return join_parents(phases, waiting, least_atoms) if choices.has_parents else phases

    phases = {name: restore_barostat(file, phase) for name, phase in join(system).items()}
    boxes = {
        name: box
        for name, box in choices.boxes.items()
        if name in phases and is_open(file, phases[name]) and box.of == phases[name].identity()
    }
    if boxes:
        tables = dict(file.settings.phases)
        for name, box in boxes.items():
            tables[name] = replace(tables[name], atoms=box.atoms, hold_shape=box.hold_shape or None)
        file = replace(file, settings=replace(file.settings, phases=tables))
        rebuilt = join(system_of(file, is_brief=choices.has_short_states))
        phases |= {name: _in_box(rebuilt[name], box) for name, box in boxes.items()}
    phases |= {
        name: _in_chosen_folder(file, phase) for name, phase in phases.items() if name not in boxes
    }
    for name in (
        name for name in choices.lines if name in phases and tables[name].fractions != given[name]
    ):
        phases[name] = replace(phases[name], suffix=f"{phases[name].suffix}.line")
    choices = replace(choices, boxes=boxes)
    names = sorted(phases.keys() - choices.adopted.keys())
    of = fingerprint([state.pressure_GPa, names, file.settings.goal.melting_range], 12)
    if finds_range and choices.of != of:  # a new search, which begins with the last range
        choices = replace(choices, of=of, middles_K=choices.middles_K[-1:])
    candidates = [phases.pop(name) for name in waiting]
    phases = merge_disordered(phases)
    tables = {
        name: phase.table if phase.aliases else file.settings.phases[name]
        for name, phase in phases.items()
    }
    file = replace(file, settings=replace(file.settings, phases=tables))
    choices = replace(choices, is_near_hull=(choices.is_near_hull or is_new) and _can_grow(file))
    return _drop_absorbed(System(file, (*phases.values(),), choices, finds_range, (*candidates,)))


def _check_route(file: PhasesFile) -> None:
    """Raise `QuorumError` if the runs of a folder were made with the other value of surrogate."""
    path = next(file.folder.glob(f"*/{FACTS}"), None)
    if path and (has_surrogate(file) or (file.folder / SURROGATE_FOLDER).exists()):
        had_surrogate = str(FORMAT.read(path, RESTORE).get("potential")).endswith(_BY_SURROGATE)
        if had_surrogate != has_surrogate(file):
            fact = f"surrogate: {file.folder} was run {'with' if had_surrogate else 'without'} one"
            raise file.error(
                "potential", f"{fact}; change it back, or give another [output] folder"
            )


def _drop_absorbed(system: System) -> System:
    """Return a system without the phases and candidates that a widened solution has replaced."""
    by_whom: dict[str, str] = {}
    for phase in (
        phase for phase in system.phases if phase.fractions == (0, 1) and phase.name not in by_whom
    ):
        twins = (
            other
            for other in (*system.phases, *system.candidates)
            if system.may_absorb(phase, other)
        )
        by_whom |= {twin.name: phase.name for twin in twins}
    settings = system.file.settings
    tables = {name: table for name, table in settings.phases.items() if name not in by_whom}
    absorbed = [(name, twin) for twin, name in by_whom.items()]
    absorbed += [(phase.name, alias) for phase in system.phases for alias, _ in phase.aliases]
    phases = [phase for phase in system.phases if phase.name not in by_whom]
    for k, phase in enumerate(phases if system.choices.has_parents else ()):
        if phase.name in by_whom.values():
            names = (f"{element}-{phase.table.structure}" for element in system.axis)
            phases[k] = replace(phase, aliases=(*zip(names, (0.0, 1.0), strict=True),))
    return replace(
        system,
        file=replace(system.file, settings=replace(settings, phases=tables)),
        phases=(*phases,),
        candidates=tuple(phase for phase in system.candidates if phase.name not in by_whom),
        absorbed=(*absorbed,),
    )


def wants_all_states(file: PhasesFile) -> bool:
    """Return whether a run file asks for free energies far from the hull too."""
    return file.settings.run.states == "all" or bool(file.settings.goal.error_meV)


def _can_grow(file: PhasesFile) -> bool:
    """Return whether a run file has the melting of a binary, and no runs that need a fixed grid."""
    settings = file.settings
    tables = settings.phases.values()
    has_melting = [bool(table.fractions) for table in tables if table.melt] == [True] and len(
        tables
    ) > 1
    has_additions = settings.state.nuclei != "classical" or any(table.vacancy for table in tables)
    return has_melting and not has_additions


def is_open(file: PhasesFile, phase: Phase) -> bool:
    """True if a run file has neither the atoms nor the shape of a phase."""
    return not phase.table.atoms and file.settings.run.atoms is phase.table.hold_shape is None


def _in_box(phase: Phase, box: BoxChoice) -> Phase:
    """A phase with the shape and the folder of a choice."""
    atoms, unit = phase.atoms.copy(), phase.unit.copy()
    for part in (atoms, unit) if box.stretch else ():
        part.set_cell(part.cell.array @ np.array(box.stretch), scale_atoms=True)
    return replace(phase, atoms=atoms, unit=unit, suffix=_suffix_of(phase))


def _suffix_of(phase: Phase) -> str:
    return f".{phase.n_atoms}.held" if phase.table.hold_shape else f".{phase.n_atoms}"


def _in_chosen_folder(file: PhasesFile, phase: Phase) -> Phase:
    """A phase with the folder of an earlier choice, if the user has now given that same box."""
    path = file.folder / (phase.stem + _suffix_of(phase)) / FACTS
    is_same = path.is_file() and FORMAT.read(path, RESTORE).get("structure") == phase.identity()
    return replace(phase, suffix=_suffix_of(phase)) if is_same else phase


def system_of(file: PhasesFile, finds_range: bool = False, is_brief: bool = False) -> System:
    """Build the phases of a run file; raises `QuorumError`. A brief run has short first states."""
    tables = file.settings.phases
    crystals = [
        crystal_of(file, name, table, is_brief) for name, table in tables.items() if not table.melt
    ]
    melts = [melt_of(file, name, table, crystals) for name, table in tables.items() if table.melt]
    phases = sorted([*crystals, *melts], key=lambda phase: [*tables].index(phase.name))
    _check_molecules(file, phases)
    elements = list(dict.fromkeys(element for phase in phases for element in phase.counts))
    structures = [phase.of_file for phase in phases if phase.of_file]
    potential: Any = with_isotopes(file, file.settings.potential, elements, structures)
    file = replace(file, settings=replace(file.settings, potential=potential))
    axis, shared = _axis(file, phases, elements, finds_range)
    for k, phase in enumerate(phases):
        is_short = is_brief and phase.slowness("state") == 1
        phases[k] = replace(phase, axis=axis, shared=shared, has_short_states=is_short)
    for phase in phases:
        _check_alloy(file, phase, bool(axis))
    annealed = {phase.lattice_and_formula for phase in phases if phase.finds_order}
    phases = [
        replace(phase, is_metastable=phase.is_quenched and phase.lattice_and_formula in annealed)
        for phase in phases
    ]
    system = System(file, tuple(phases))
    if file.settings.measured:
        _ = system.measurements  # raises before any run
    return system


def _check_alloy(file: PhasesFile, phase: Phase, has_axis: bool) -> None:
    """Refuse an alloy that the rest of the run file does not go with."""
    settings, where = file.settings, f'{phase.name}: formula: "{phase.table.formula}"'
    if has_axis and phase.table.is_alloy and not phase.table.order:
        raise file.error(
            "phases",
            f"{where} may be ordered or random in a T–x diagram; add fractions = [0, 1] for the "
            'solution or order = "random" for this composition, or give the ordered cell as a file',
        )
    if not (phase.finds_order and phase.alloy):
        return
    where, advice = f"{phase.name}: order", 'take order = "random"'
    if settings.potential.atom_style != "atomic":
        raise file.error("phases", f"{where}: swaps leave charges behind; {advice}")
    if settings.state.nuclei == "path-integrals":
        raise file.error("phases", f"{where}: path integrals make no swaps; {advice}")
    if settings.goal.melting_range and (has_axis or len(phase.alloy.sites) > 1):
        found = "a T–x diagram has its own" if has_axis else f"{phase.name} has sublattices"
        text = f"melting_range: is for one alloy that mixes on all sites, but {found}; leave it out"
        raise file.error("goal", text)


def _check_molecules(file: PhasesFile, phases: list[Phase]) -> None:
    """Refuse phases of which only some are molecular, or whose molecules differ."""
    names = {
        "".join(phase.molecule.symbols) if phase.molecule else "": phase.name for phase in phases
    }
    if len(names) > 1 and "" in names:
        other = next(name for kind, name in names.items() if kind)
        text = f"{other} is molecular, but {names['']} is not; give it molecular = true"
        raise file.error("phases", text)
    if len(names) > 1:
        first, second = (f"{name} has molecules {kind}" for kind, name in [*names.items()][:2])
        raise file.error("phases", f"{first}, but {second}; give each kind a file of its own")


def _axis(
    file: PhasesFile, phases: list[Phase], elements: list[str], finds_range: bool
) -> tuple[tuple[str, ...], Shared]:
    """Return the two elements of a T–x diagram, and those that all its phases share."""
    texts = [phase.table.formula or phase.table.melt for phase in phases if phase.is_solution]
    solutions = {(find_mixing_pair(text), find_shared(text)): text for text in texts}
    if not solutions and all(phase.composition == phases[0].composition for phase in phases):
        return (), ()
    axis, shared = next(iter(solutions), (tuple(elements), ()))
    for phase in phases if shared else ():
        if not has_shared(phase, shared) or phase.counts.keys() - {*axis, *dict(shared)}:
            section = "–".join(list_components(texts[0]))
            text = f"{phase.name}: got {phase.formula}, expected a phase of the section {section}"
            raise file.error("phases", f"{text}; leave it out")
    if len(elements) - len(shared) != 2 and solutions:
        raise file.error("phases", f"got fractions among {', '.join(elements)}, {NOT_COVERED}")
    if len(elements) - len(shared) != 2:
        formulas = " and ".join(dict.fromkeys(phase.formula for phase in phases))
        text = f"got {formulas}, expected one composition or only two elements"
        advice = "give all phases one formula, or each composition a file of its own"
        if len(elements) > 2 and len({len(phase.counts) for phase in phases}) == 1:
            advice += ', or a pseudo-binary its solution with fractions, as "(NaK)Cl"'
        if any("." in phase.table.formula + phase.table.melt for phase in phases):
            advice += " (wt% must stand in the formula of each phase)"
        raise file.error("phases", f"{text}; {advice}")
    if len(solutions) > 1:
        first, second = sorted(solutions.values())[:2]
        raise file.error("phases", f"got solutions of {first} and {second}; write both alike")
    state = file.settings.state
    if (
        len(state.pressure_GPa) > 1
        or state.volume_A3
        or len(state.temperatures_K) < 2
        or (
            finds_range
            and len({phase.is_melt for phase in phases if phase.is_solution or not phase.is_melt})
            < 2
        )
    ):
        text = "phases of different composition need a range of temperatures_K at one pressure_GPa"
        raise file.error("state", f"{text}; give that")
    if solutions and not shared and file.settings.potential.atom_style != "atomic":
        text = (
            'swaps leave charges behind; give fractions only to ions of equal charge, as "(NaK)Cl"'
        )
        raise file.error("potential", f"atom_style: {text}")
    return axis, shared
