"""The report of `quorum phases`."""

from collections.abc import Iterator

from ...diagram.equilibria import Equilibria
from ...diagram.output.experiment import tabulate_comparisons
from ...diagram.output.figure import make_figure, shows_boundaries
from ...diagram.output.members import describe_members
from ...diagram.output.mixing import make_mixing_figure, name_enthalpies
from ...diagram.output.names import name_reaction
from ...diagram.output.selection import (
    list_remarks,
    name_compositions,
    name_melting_range,
    rank_phases,
)
from ...diagram.output.text import tabulate_tie_lines
from ...phases import Diagram
from ...phases.fit.fitted_diagram import FittedDiagram
from ...phases.system.selection import Search
from . import papers
from .content import Page, Picture, Row, Sentence, Table, count, listed, text_of
from .free_energies import (
    digests_of_potential,
    evidence_of_diagram,
    files_of_diagram,
    methods_of_diagram,
)
from .results import Titled, results_table

# --------------------------------------------------------------------------------------------------
# The search for crystals, in the reports of `quorum phases`.


def describe_search(search: Search | None, method: str) -> list[Sentence]:
    """Return a sentence on the search for crystals, if there was one."""
    if not search or not (relaxed := search.relaxed):
        return []
    n_files = sum(not x.prototype for x in relaxed)
    settings = search.file.settings
    n_alloys = sum(x.is_random for x in relaxed)
    numbers = {
        "common prototype": sum(not x.is_from_library for x in relaxed) - n_files - n_alloys,
        "further AFLOW prototype": search.n_of_library,
        "random alloy": n_alloys,
        "given structure": n_files,
    }
    pressures = listed([f"{x:.3g}" for x in search.pressures_GPa])
    candidates = listed([count(n, noun) for noun, n in numbers.items() if n])
    further = [x.name for x in search.chosen if x.height_meV > settings.search.above_hull_meV]
    others = f", and {listed(further)}, which may be stable when hot" if further else ""
    return [
        Sentence(
            f"The crystals were chosen from {candidates}, by relaxation with "
            f"{method} at {pressures} GPa; those within "
            f"{settings.search.above_hull_meV:g} meV per atom of the convex hull of the static "
            f"enthalpies were tried{others}",
            [papers.PROTOTYPES],
        )
    ]


def tabulate_search(search: Search | None) -> list[Table]:
    """Return a table of the relaxed crystals, if there was a search."""
    if not search or not search.relaxed:
        return []
    rows = [
        Row(
            [
                x.name,
                x.space_group or "–",
                "–" if x.above_hull_meV is None else f"{x.above_hull_meV:.0f}",
                search.describe_role(x) or "too high",
            ]
        )
        for x in search.relaxed
        if not (x.is_from_library and x.remark)
    ]
    head = ["crystal", "space group", "above the hull / (meV/atom)", "outcome"]
    return [Table("Crystals that were considered", head, rows, "The enthalpies are static.")]


# --------------------------------------------------------------------------------------------------
# The report of `quorum phases`.


def phases_page(result: Diagram) -> Page:
    """The results of a phases.toml with a potential."""
    diagram = result.fitted
    caption = f"{subject_of(diagram)}. Bands and bars show one standard error or one model error."
    script = diagram.potential.table.script
    return Page(
        f"Free energies and phase stability of {diagram.formula}",
        _tables(diagram),
        [*describe_search(diagram.system.search, "the potential"), *methods_of_diagram(diagram)],
        pictures=[
            Picture(make_figure(diagram), caption),
            *draw_anchored(diagram),
            *draw_mixing(diagram),
        ]
        if diagram.phases
        else [],
        shortfalls=result.shortfalls,
        notes=[*list_remarks(diagram), *describe_members(diagram), *result.notes],
        evidence=[*tabulate_search(diagram.system.search), *evidence_of_diagram(diagram)],
        inputs=text_of(diagram.system.file.path)
        | (text_of(str(diagram.system.file.place(script))) if script else {}),
        files=files_of_diagram(diagram),
        recorded=digests_of_potential(diagram),
    )


def subject_of(diagram: FittedDiagram) -> str:
    """The subject of the figure of a diagram."""
    return (
        f"{'Phase diagram' if shows_boundaries(diagram) else 'Free energies'} of {diagram.formula}"
    )


def draw_mixing(diagram: Equilibria) -> list[Picture]:
    """The figure of G(x) and of the enthalpies, if the diagram has a composition axis."""
    caption = (
        "Gibbs energies per mole of atoms, relative to the stable phases at both ends of the axis. "
        "A curve ends where its phase is no longer (meta)stable. Enthalpies are drawn where both "
        "pure components are known, at the temperatures of their table."
    )
    return [Picture(make_mixing_figure(diagram), caption)] if diagram.binary else []


def draw_anchored(diagram: Equilibria) -> list[Picture]:
    """The figure of the diagram that is anchored to measured values, if there is one."""
    caption = (
        "The same diagram with measured free energies of fusion, and the computed mixing and "
        "formation energies. Its errors do not cover the distance of these from nature."
    )
    return [Picture(make_figure(diagram.anchored), caption)] if diagram.anchored else []


def tabulate_experiment(diagram: Equilibria) -> list[Table]:
    """The computed, anchored and measured values side by side, if anything melts."""
    rows, notes = tabulate_comparisons(diagram)
    explanation = " ".join(f"{note[0].upper()}{note[1:]}." for note in notes)
    title = "Melting, and measured values"
    return [Table(title, rows[0], [*map(Row, rows[1:])], explanation)] if rows else []


def tabulate_stability(diagram: Equilibria) -> list[Table]:
    """The phases of a T–x diagram that are stable nowhere, and the enthalpies of all."""
    distances = (
        (
            f"{x.phase} above the hull at {x.temperature_K:.4g} K and x = {x.fraction:.3g}",
            x.distance,
        )
        for x in diagram.metastable_phases
    )
    enthalpies = results_table("Enthalpies of mixing and formation", name_enthalpies(diagram))
    explanation = (
        "They are per mole of atoms. That of mixing refers to the pure components in the same "
        "phase, and that of formation to their stable crystals at the same temperature."
    )
    return [
        results_table("Phases that are stable nowhere", distances),
        enthalpies._replace(explanation=explanation),
    ]


def _tables(diagram: FittedDiagram) -> list[Table]:
    return [
        results_table("Transitions", _transitions(diagram)),
        *tabulate_experiment(diagram),
        results_table("Triple points", _triple_points(diagram)),
        results_table("Melting ranges", _melting_ranges(diagram)),
        _tie_lines(diagram),
        *tabulate_stability(diagram),
        results_table("The most stable phase", _leads(diagram)),
        results_table("Vacancies", _vacancies(diagram)),
        results_table(f"Free energies per {diagram.system.per}", _free_energies(diagram)),
    ]


def _transitions(diagram: FittedDiagram) -> Iterator[Titled]:
    for point in diagram.placed_transitions:
        yield name_reaction(point) if diagram.binary else diagram.name_transition(point), point
        yield from name_compositions(point, point.compositions)


def _triple_points(diagram: FittedDiagram) -> Iterator[Titled]:
    for point in diagram.triple_points:
        yield f"T of {' + '.join(point.phases)}", point.temperature
        yield f"P of {' + '.join(point.phases)}", point.pressure


def _melting_ranges(diagram: FittedDiagram) -> Iterator[Titled]:
    for x in diagram.melting_ranges:
        for name, result in name_melting_range(x).items():
            yield f"{name} of {x.phases[0]}", result
        yield "partition coefficients at the solidus", x.partition_at_solidus
        yield "partition coefficients at the liquidus", x.partition_at_liquidus


def _tie_lines(diagram: FittedDiagram) -> Table:
    (head, *rows), reasons = tabulate_tie_lines(diagram)
    judged = [
        Row(row[:-1], row[-1], [*map(str, own)]) for row, own in zip(rows, reasons, strict=True)
    ]
    return Table("Tie lines", head[:-1], judged)


def _leads(diagram: FittedDiagram) -> Iterator[Titled]:
    """Without a transition, how far the second phase lies above the first."""
    for x in [] if any(x.is_stable for x in diagram.transitions) else rank_phases(diagram):
        where = f"{x.temperature_K:.4g} K and {x.pressure_GPa:.4g} GPa"
        yield f"{x.phases[1]} above {x.phases[0]} at {where}", x.lead


def _vacancies(diagram: FittedDiagram) -> Iterator[Titled]:
    for name, vacancy in diagram.vacancies.items():
        for state in vacancy.removals:
            where = state.words(vacancy.runs.phase, diagram.system)
            yield (
                f"free energy of formation in {name} at {where}",
                diagram.vacancy(name, *state[:2]),
            )


def _free_energies(diagram: FittedDiagram) -> Iterator[Titled]:
    """The free energy of each phase at the state of the terminal's table."""
    for phase in diagram.free_energies:
        state = phase.find_middle_state()
        where = phase.describe(state)
        yield f"{phase.name} at {where}", diagram.free_energy(phase.name, *state)
