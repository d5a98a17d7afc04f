"""The report of `quorum phases`."""

from collections.abc import Iterator

from ..diagram._equilibria import Equilibria
from ..diagram._output.experiment import tabulate_comparisons
from ..diagram._output.figure import make_figure, shows_boundaries
from ..diagram._output.members import describe_members
from ..diagram._output.mixing import make_mixing_figure, name_enthalpies
from ..diagram._output.names import name_reaction
from ..diagram._output.selection import (
    list_remarks,
    name_compositions,
    name_melting_range,
    rank_phases,
)
from ..diagram._output.text import tabulate_tie_lines
from ..phases import Diagram
from ..phases._inner import (
    FittedDiagram,
)
from .content import Page, Picture, Row, Table
from .free_energies import (
    digests_of_potential,
    evidence_of_diagram,
    files_of_diagram,
    methods_of_diagram,
)
from .provenance import text_of
from .results import Titled, results_table
from .search import describe_search, tabulate_search


def phases_page(result: Diagram) -> Page:
    """The results of a phases.toml with a potential."""
    diagram = result._fitted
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
    judged = [Row(row[:-1], row[-1], own) for row, own in zip(rows, reasons, strict=True)]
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
