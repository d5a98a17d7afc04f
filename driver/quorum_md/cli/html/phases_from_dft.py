"""The report of `quorum phases` for a run file with [dft]."""

from ...diagram.output.figure import make_figure
from ...diagram.output.selection import list_remarks
from ...learning.common.loop import model_of
from ...learning.diagrams import report
from ...learning.diagrams.input import make_start_file
from ...learning.diagrams.loop import DiagramLoop
from ...learning.diagrams.verified import VerifiedDiagram
from ...verification.output import shifts_in_model_errors
from .content import Page, Picture, Row, Sentence, Table, count, files_of, text_of
from .free_energies import evidence_of_diagram, members_of, methods_of_diagram
from .phases import (
    describe_search,
    draw_anchored,
    draw_mixing,
    subject_of,
    tabulate_experiment,
    tabulate_search,
    tabulate_stability,
)
from .training import (
    calculator_of,
    files_of_training,
    methods_of_training,
    papers_on_calculator,
)
from .verify import (
    evidence_of_verification,
    methods_of_verification,
    picture_of_verification,
    tables_of_verification,
)


def verified_phases_page(loop: DiagramLoop, verified: VerifiedDiagram) -> Page:
    """The verified diagram of a loop."""
    file, diagram, verification = loop.file, verified.diagram, verified.verification
    number, numbers = loop.state.n_verified, report.numbers(loop, verified)
    n_calculations = loop.state.rounds[number - 1].n_calculations
    model, n_atoms = model_of(file.folder, number), loop.state.rounds[number - 1].check_atoms
    where = f"frames from {count(verified.n_cells, 'run')} of cells with about {n_atoms} atoms"
    caption = (
        f"{subject_of(diagram)}, corrected to {loop.method} where a phase has single points. "
        "Bands and bars show the total error."
    )
    if diagram.binary:
        caption += " The orange lines are the committee before the correction."
    return Page(
        f"Phase stability of {diagram.formula} from {reference_of(loop)}",
        [
            *tables_of_verification(verification, reference_of(loop)),
            *tabulate_experiment(verified.compared),
            *tabulate_stability(verified.corrected),
        ],
        [
            *describe_search(loop.search, numbers["start"] or reference_of(loop)),
            *_methods_of_start(loop, numbers["start"]),
            *methods_of_training(file, model, members_of(diagram), number, n_calculations),
            *methods_of_diagram(diagram, "the mean of this committee"),
            *methods_of_verification(verification, where),
        ],
        pictures=[
            Picture(make_figure(verified.corrected), caption),
            *draw_anchored(verified.compared),
            *draw_mixing(verified.corrected),
        ],
        shortfalls=numbers["shortfalls"],
        notes=[
            *list_remarks(verified.corrected),
            *shifts_in_model_errors(verification),
            *report.notes_on(loop, verified),
        ],
        evidence=[
            *tabulate_search(loop.search),
            _rounds(loop),
            evidence_of_verification(verification),
            *evidence_of_diagram(diagram),
        ],
        evidence_pictures=[picture_of_verification(verification)],
        inputs=text_of(file.path),
        files=[
            *files_of_training(file, loop.labels.labeller, model),
            *files_of(file, [x.file for x in file.settings.phases.values()]),
        ],
    )


def reference_of(loop: DiagramLoop) -> str:
    """The name of the reference, which may be a foundation model in place of DFT."""
    return (
        f"the calculator {calculator_of(loop.file)}"
        if loop.settings.dft.calculator
        else loop.method
    )


def _methods_of_start(loop: DiagramLoop, name: str | None) -> list[Sentence]:
    """A sentence on the cheap model that has explored, if there was one."""
    text = (
        f"The first structures came from active learning with {name}, whose results entered the "
        f"fits with a low weight, after a linear correction to {loop.method}"
    )
    return [Sentence(text, papers_on_calculator(make_start_file(loop.file)))] if name else []


def _rounds(loop: DiagramLoop) -> Table:
    rows = [
        Row(
            [
                f"round {k}: {name}",
                str(x.n_calculations),
                f"{fit.energy_meV:.2g}",
                f"{100 * fit.force_part:.2g}",
            ]
        )
        for k, x in enumerate(loop.state.rounds, 1)
        for name, fit in x.fits.items()
    ]
    head = ["fit and phase", "DFT calculations", "energy error / (meV/atom)", "force error / %"]
    return Table("Active learning", head, rows, "The errors are rms, on held-out structures.")
