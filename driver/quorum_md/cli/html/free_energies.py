"""The methods and the evidence of free energies by `quorum phases`, which several reports have."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np

from ...averages.distance import DISTANCE_IN_WORDS, name_members
from ...lammps.box_probe import read_probed_frame
from ...phases.fit.fitted_diagram import FittedDiagram
from ...phases.fit.phase_runs import PhaseRuns
from ...phases.sampling.anchor_run import ANGLE as ANGLE_OF_SWITCHES
from ...phases.sampling.box import common_mass_Da, timestep_fs
from ...phases.sampling.pairs.switches import PAIR_ANGLE as ANGLE_OF_PAIRS
from ...phases.sampling.start import ANGLE as ANGLE_OF_STATES
from ...phases.system.grid import State
from ...phases.system.phase import Phase
from . import papers
from .content import Row, Sentence, Table, count, files_of, listed, span

_CHANGES_OF_BOX = {
    "volume": "the volume",
    "axis": "the base and the height",
    "edges": "the three edges",
    "all": "the edges and angles",
}


def files_of_diagram(diagram: FittedDiagram) -> list[Path]:
    """The files of the potential and of the structures."""
    file, potential = diagram.system.file, diagram.potential
    structures = (name for x in file.settings.phases.values() for name in (x.file, x.molecule))
    return files_of(file, [potential.name, *potential.files, *structures])


def digests_of_potential(diagram: FittedDiagram) -> dict[str, str]:
    """The names of the potential's files by their SHA-256; LAMMPS may find them elsewhere."""
    probes = filter(None, (read_probed_frame(runs.store.path) for runs in diagram.all_runs))
    # a probe also knows the weights behind a Python file
    files = [*(probed.probe.files for probed in probes), diagram.potential.files]
    return {digest: name for own in files for name, digest in own.items()}


def methods_of_diagram(diagram: FittedDiagram, potential: str = "") -> Iterator[Sentence]:
    """How the free energies were computed. `potential` has words in place of its file's name."""
    system, all_runs = diagram.system, [x.runs for x in diagram.fits]
    if not all_runs:
        yield Sentence("No phase has a free energy yet")
        return
    volume_A3, table = system.file.settings.state.volume_A3, diagram.potential.table
    kind, where = "Gibbs", f"{span(system.pressures_GPa)} GPa"
    if volume_A3:
        kind, where = "Helmholtz", f"{volume_A3:g} Å³ per atom"
    boxes = listed([f"{x.phase.name} ({x.phase.n_atoms} atoms)" for x in all_runs])
    potential = (
        potential or f"the {'model' if table.model else 'potential of'} {diagram.potential.name}"
    )
    if table.driven_by != "mean":
        driver = table.script or f"its member {table.driven_by}"
        potential = f"the model {table.model} (reweighted from runs with {driver})"
    yield Sentence(
        f"For {diagram.formula}, {kind} free energies of {boxes} were computed at "
        f"{span(system.temperatures_K)} K and {where} with {potential}, by molecular dynamics in "
        "LAMMPS",
        [papers.LAMMPS],
    )
    if lacking := [x.name for x in system.phases if x.name not in diagram.phases]:
        yield Sentence(f"No free energy was obtained for {listed(lacking)}")
    yield from _describe_surrogate(diagram)
    yield from _references(all_runs, _name_sampled(diagram))
    kelvins = [state.temperature_K for x in all_runs for state in x.states]
    yield Sentence(
        f"Equilibrium runs with a Langevin thermostat at {count(len(kelvins), 'state')} "
        f"({span(kelvins)} K) gave the derivatives of the free energies, which were integrated by "
        "one polynomial fit for each phase"
    )
    yield from _barostat([x.phase for x in all_runs])
    yield from _dynamics(diagram)
    yield from _alloys(diagram)
    yield from _additions(diagram)
    if diagram.binary:
        yield Sentence("Phase boundaries follow from the lower convex hull of the free energies")
    yield Sentence(
        "Sampling errors are propagated through the fit, and include allowances for the finite box "
        "and the time step"
    )
    if (n_members := members_of(diagram)) > 1:
        yield Sentence(
            f"The model error is the standard deviation over the {n_members} members of the "
            "committee, whose free energies were obtained by free-energy perturbation in a "
            "cumulant expansion",
            [papers.PERTURBATION, papers.COMMITTEE],
        )
        yield Sentence(DISTANCE_IN_WORDS)
    if linked := diagram.linked_members:
        yield Sentence(
            f"For {name_members(linked)} (counted from 0), short runs at the member's own "
            "temperature and volume took the place of that expansion, and were linked to the "
            "sampled states by perturbation from both sides, up to the fourth cumulant"
        )


def members_of(diagram: FittedDiagram) -> int:
    """The number of members of the committee of a diagram that has a free energy."""
    return int(diagram.fits[0].runs.store.facts({})["n_members"])


def _name_sampled(diagram: FittedDiagram) -> str:
    """Return the word for what has run the states and the switches."""
    return "surrogate" if any(fit.links for fit in diagram.fits) else "potential"


def _describe_surrogate(diagram: FittedDiagram) -> Iterator[Sentence]:
    """Yield sentences on the fit of a surrogate and on its links, if there is one."""
    if not (every := [fit.links for fit in diagram.fits if fit.links]):
        return
    yield Sentence(
        "A surrogate was fitted to the energies, forces and stresses of this potential in small "
        "cells, and ran all states and switches"
    )
    n_states = sum(len(links.measured) for links in every)
    n_steps = sum(links.n_evaluations for links in every)
    yield Sentence(
        "The free energy of the potential was obtained from that of the surrogate by thermodynamic "
        f"perturbation from both sides at {count(n_states, 'state')}, in "
        f"{count(n_steps, 'step')} of the potential",
        [papers.PERTURBATION],
    )
    if any(links.has_turns for links in every):
        yield Sentence(
            "In these runs and in the small cells, the members gave the forces of successive steps "
            "in turn, and all of them were evaluated on the recorded frames"
        )


def _references(all_runs: list[PhaseRuns], sampled: str) -> Iterator[Sentence]:
    kinds = {
        (x.phase.is_melt, bool(x.phase.molecule))
        for x in all_runs
        if not all(anchor.is_from_gas for anchor in x.anchors.values())
    }
    references = {
        (False, False): ("an Einstein crystal", [papers.EINSTEIN_CRYSTAL]),
        (False, True): ("an Einstein crystal of molecules", [papers.EINSTEIN_CRYSTAL]),
        (True, False): ("an Uhlenbeck–Ford fluid", [papers.FLUIDS, papers.UHLENBECK_FORD]),
        (True, True): ("an ideal gas of molecules", [papers.FLUIDS]),
    }
    used = [references[kind] for kind in sorted(kinds)]
    anchors = [x for runs in all_runs for x in runs.anchors.values()]
    if any(x.is_from_gas for x in anchors):
        used.append(("an ideal gas", [papers.FLUIDS]))
    yield Sentence(
        f"Absolute values at {count(len(anchors), 'reference state')} were obtained by "
        f"nonequilibrium thermodynamic integration to {listed([name for name, _ in used])}, in "
        f"{count(sum(x.n_periods for x in anchors), 'switching cycle')} with up to "
        f"{count(max(x.longest_leg for x in anchors), 'step')} of the {sampled} each way",
        [*dict.fromkeys(paper for _, cited in used for paper in cited)],
    )
    if ratios := [x.step_ratio for x in anchors if x.step_ratio]:
        yield Sentence(
            f"At {len(ratios) if len(ratios) < len(anchors) else 'all'} of these states, the "
            f"{sampled} was switched only to a pair potential fitted to its forces, which was then "
            f"switched to the reference in {span(ratios)} times as many steps"
        )
    if n_carried := sum(len(x.carried) for x in all_runs):
        yield Sentence(
            f"The fit also used {count(n_carried, 'absolute value')} of an earlier committee, "
            "corrected by free-energy perturbation in both directions"
        )
    if n_failed := sum(len(_failed_cycles(x)) for x in all_runs):
        yield Sentence(
            f"This leaves out {count(n_failed, 'cycle')} in which a phase changed or the run failed"
        )
    has_crystal = any(not is_melt for is_melt, _ in kinds)
    yield Sentence(
        "The absolute values were corrected for the finite box", [papers.FINITE_SIZE] * has_crystal
    )
    for phase in (x.phase for x in all_runs if not x.phase.alloy and x.phase.residual_entropy_k):
        yield Sentence(
            f"A residual entropy of {phase.residual_entropy_k:.4g} k per atom was added to "
            f"{phase.name}"
        )


def _failed_cycles(runs: PhaseRuns) -> list[tuple[State, str]]:
    """The state of each switching cycle that has no result, and what has happened in it."""
    cycles = ((state, x) for state in runs.states for x in runs.store.read_cycles(state))
    return [(state, x["change"]) for state, x in cycles if x["change"]]


def _barostat(phases: list[Phase]) -> Iterator[Sentence]:
    """A sentence on what the barostat changed in each box, unless all were fixed."""
    parts = [
        f"{words} of {names}"
        for freedom, words in _CHANGES_OF_BOX.items()
        if (names := listed([x.name for x in phases if x.freedom == freedom]))
    ]
    if parts:
        yield Sentence(
            f"A Nosé–Hoover barostat acted on {', and on '.join(parts)}", [papers.BAROSTAT]
        )


def _dynamics(diagram: FittedDiagram) -> Iterator[Sentence]:
    """Sentences on masses, time steps and the length of the runs."""
    run = diagram.system.file.settings.run
    of_states, of_switches = (run.timestep_factor * x for x in (ANGLE_OF_STATES, ANGLE_OF_SWITCHES))
    steps_fs = [
        timestep_fs(common_mass_Da(runs.phase), block["stiffness_eV_A2"], of_states)
        for runs in (x.runs for x in diagram.fits)
        for state in runs.states
        for block in runs.store.blocks("state", state)
    ]
    if any(len(x.counts) > 1 for x in diagram.system.phases):
        yield Sentence(
            "All atoms of a phase had the same mass in the dynamics; the true masses enter through "
            "the kinetic term of the free energy"
        )
    yield Sentence(
        f"With the vibrational frequency ω of an atom, the time step was ω Δt = {of_states:.3g} "
        f"(about {span(steps_fs, '.2g')} fs) in the equilibrium runs and {of_switches:.3g} in the "
        f"switching cycles, for {count(sum(x.steps for x in diagram.all_runs), 'step')} of the "
        f"{_name_sampled(diagram)} in all"
    )
    if any(x.step_ratios for x in diagram.all_runs):
        of_pairs = run.timestep_factor * ANGLE_OF_PAIRS
        yield Sentence(f"The fitted pair potentials were integrated with ω Δt = {of_pairs:.3g}")


def _alloys(diagram: FittedDiagram) -> Iterator[Sentence]:
    phases = [x.runs.phase for x in diagram.fits]
    sampled = "variance-constrained semi-grand-canonical Monte Carlo"
    if names := listed([x.name for x in phases if x.is_solution]):
        yield Sentence(f"The composition of {names} was sampled by {sampled}", [papers.SEMI_GRAND])
    if names := listed([x.name for x in phases if x.is_quenched]):
        yield Sentence(
            f"The random alloy ({names}) was represented by special quasirandom structures, with "
            "the ideal entropy of mixing",
            [papers.QUASIRANDOM],
        )
    if names := listed([x.name for x in phases if x.finds_order]):
        yield Sentence(f"The chemical order of {names} was equilibrated by swap Monte Carlo")
    if diagram.melting_ranges:
        yield Sentence(
            f"Solidus and liquidus follow from chemical potentials by {sampled}",
            [papers.SEMI_GRAND],
        )


def _additions(diagram: FittedDiagram) -> Iterator[Sentence]:
    """Sentences on the nuclei and on vacancies."""
    nuclei = diagram.system.file.settings.state.nuclei
    if beads := [x.n_beads for phase in diagram.fits for x in phase.nuclei.done]:
        yield Sentence(
            "Nuclear quantum effects were added by thermodynamic integration over the masses, with "
            f"path integrals of {span(beads)} beads in i-PI and a correction for their finite "
            "number",
            [papers.I_PI, papers.FINITE_BEADS],
        )
    elif nuclei == "first-order":
        yield Sentence("Nuclear quantum effects were added to order ħ²", [papers.WIGNER])
    elif nuclei == "classical":
        yield Sentence("The nuclei were classical")
    else:
        yield Sentence("Path integrals were asked for, but none has been completed")
    if diagram.vacancies:
        yield Sentence(
            f"The free energy of a vacancy in {listed([*diagram.vacancies])} was obtained by "
            "switching one atom off along an alchemical path"
        )


def evidence_of_diagram(diagram: FittedDiagram) -> list[Table]:
    """The runs of each phase, its reference free energies, and the states at which it changed."""
    system, runs, references, changes = diagram.system, list[Row](), list[Row](), list[Row]()
    for phase_runs in diagram.all_runs:
        phase, kelvins = phase_runs.phase, [x.temperature_K for x in phase_runs.states]
        counts = phase.n_atoms, len(phase_runs.states), len(phase_runs.anchors), phase_runs.steps
        runs.append(Row([phase.name, span(kelvins) if kelvins else "–", *map(str, counts)]))
        for x in phase_runs.anchors.values():
            error_meV = 1e3 * phase.size * np.sqrt(x.variance_eV2)
            cells = (
                str(x.n_periods),
                str(x.longest_leg),
                str(x.step_ratio * x.longest_leg or "–"),
                f"{x.dissipated_kT:.2g}",
                f"{error_meV:.2g}",
            )
            references.append(Row([f"{phase.name} at {x.state.words(phase, system)}", *cells]))
        changes += [
            Row([f"{phase.name} at {state.words(phase, system)}: {change}"])
            for column in phase_runs.columns.values()
            for state, change in column.changes.items()
        ]
        changes += [
            Row([f"a switching cycle of {phase.name} at {state.words(phase, system)}: {change}"])
            for state, change in _failed_cycles(phase_runs)
        ]
    return [
        Table(
            "Runs of each phase",
            ["phase", "(meta)stable / K", "atoms", "states", "reference states", "steps"],
            runs,
        ),
        Table(
            "Thermodynamic integration",
            [
                "reference state",
                "switching cycles",
                "steps of the longest switch",
                "further steps of a fitted pair potential",
                "dissipation per atom / kT",
                f"error per {system.per} / meV",
            ],
            references,
            "The mean of a forward and a backward switch cancels the dissipation while that is "
            "small against kT. Where a phase has several reference states, they close a "
            "thermodynamic cycle. The verdict tests both.",
        ),
        _tabulate_links(diagram),
        Table("Runs that were left out", ["run, and what happened"], changes),
    ]


def _tabulate_links(diagram: FittedDiagram) -> Table:
    """Return the links of a surrogate to the potential; the table is empty without one."""
    rows = []
    for fit in diagram.fits:
        for state, link in fit.links.measured.items() if fit.links else ():
            where = f"{fit.name} at {state.words(fit.runs.phase, diagram.system)}"
            value_kT, error_kT = link.free_energy_kT.value, link.free_energy_kT.error
            cells = f"{value_kT:.4f}", f"{error_kT:.2g}", f"{link.variance_kT2:.2g}"
            rows.append(Row([where, str(link.steps), *cells]))
    return Table(
        "Links of the surrogate to the potential",
        ["state", "recorded steps", "difference per atom / kT", "± sampling", "range / kT"],
        rows,
        "The difference of the free energies lies within the range between the mean energy "
        "differences in the runs of the surrogate and of the potential.",
    )
