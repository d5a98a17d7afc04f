"""The report of `quorum learn`."""

import math
from collections.abc import Iterator
from dataclasses import replace

from ...base.reasons import without_advice
from ...learning.averages.figure import errors_figure
from ...learning.averages.input import LearnFile
from ...learning.averages.plan import describe_alloy, make_plan
from ...learning.averages.state.folder import Folder
from ...learning.common.loop import model_of
from ...learning.common.tables import name_teacher_of
from ...phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from . import papers
from .content import (
    Page,
    Picture,
    Row,
    Sentence,
    Table,
    count,
    files_of,
    listed,
    name_reference,
    text_of,
)
from .free_energies import evidence_of_diagram, methods_of_diagram
from .results import dft_table, results_table
from .training import files_of_training, methods_of_training
from .verify import perturbation

_CAPTION = (
    "The errors of each round against the number of DFT calculations. Orange lines are model "
    "errors, and the dotted line is the error that was asked for."
)


def learn_page(file: LearnFile) -> Page:
    """The values of the last round, and the course of all rounds."""
    folder, settings = Folder(file), file.settings
    rounds, average = folder.rounds, settings.average
    material = settings.structure.formula or folder.cell.get_chemical_formula(empirical=True)
    page = Page(
        f"Active learning for {material}: {average.transition or listed(average.names)}",
        [],
        [Sentence("No committee has been fitted yet")],
        shortfalls=[] if folder.is_done else [folder.sentence()],
        inputs=text_of(file.path),
        files=files_of(file, [settings.structure.file, settings.transition.file]),
    )
    teacher = name_teacher_of(file)
    if not rounds.rounds:
        return name_reference(page, teacher)
    last, n_rounds, diagram = rounds.rounds[-1], len(rounds.rounds), _diagram(folder)
    model = model_of(file.folder, n_rounds)
    uncovered = rounds.record.uncovered if rounds.record else {}
    figure = errors_figure(rounds.rounds, average, rounds.verified_points, teacher)
    page = replace(
        page,
        results=_results(folder),
        methods=[
            *methods_of_training(file, model, last.n_members, n_rounds, last.n_fitted),
            *(
                methods_of_diagram(diagram, "the mean of this committee")
                if diagram
                else _runs(folder)
            ),
            *_verification(folder),
        ],
        pictures=[Picture(figure, _CAPTION)],
        notes=[
            *describe_alloy(file),
            *(f"{name} is not verified: {why}" for name, why in uncovered.items()),
        ],
        evidence=[*_rounds(folder), *(evidence_of_diagram(diagram) if diagram else [])],
        files=[
            *page.files,
            *files_of_training(file, folder.labeller, model),
        ],
    )
    return name_reference(page, teacher)


def _title(folder: Folder, name: str, kelvin: float) -> str:
    return folder.file.settings.average.transition or f"{name} at {kelvin:g} K"


def _results(folder: Folder) -> list[Table]:
    """Each value of the last round: at the level of DFT if it is verified."""
    of_dft, of_committee = [], []
    for value, dft, _ in folder.rounds.compared(folder.rounds.rounds[-1]):
        title = _title(folder, value.origin.name, value.temperature_K)
        if dft is None:
            of_committee.append(
                (title, replace(value, reason_details=without_advice(value.reason_details)))
            )
        else:
            of_dft.append((title, dft.result()))
    return [
        dft_table("Results at the level of DFT", of_dft),
        results_table(
            "Results of the committee, not verified by DFT", of_committee, has_committee=True
        ),
    ]


def _has_run(folder: Folder, method: str) -> bool:
    """True if the last round has an outcome in the folder of this method for a transition."""
    place = model_of(folder.file.folder, len(folder.rounds.rounds)).parent / method
    return any(place.glob("part-*.json"))


def _diagram(folder: Folder) -> FittedDiagram | None:
    """The free energies that gave the transition of the last round, if they did."""
    if _has_run(folder, "melting") or not _has_run(folder, "phases"):
        return None
    model = model_of(folder.file.folder, len(folder.rounds.rounds))
    return read_fitted_diagram(str(model.parent / "phases" / "phases.toml"))


def _runs(folder: Folder) -> Iterator[Sentence]:
    """How the values of the last round were computed, if not by free energies."""
    average, run = folder.file.settings.average, folder.file.settings.run
    program, paper = ("i-PI", papers.I_PI) if run.engine == "i-pi" else ("LAMMPS", papers.LAMMPS)
    how = f"{average.pressure_GPa:g} GPa in {program}, with a time step of {run.timestep_fs:g} fs"
    if _has_run(folder, "melting"):
        text = (
            f"The melting point of the committee's mean was computed by interface pinning at {how}"
        )
        yield Sentence(text, [papers.PINNING, paper])
    elif average.transition:
        yield Sentence(f"The {average.transition} of this committee has not been computed yet")
        return
    else:
        kelvins = listed([f"{x:g}" for x in average.temperatures_K])
        n_atoms = len(make_plan(folder.file).crystal)
        yield Sentence(
            f"The committee's mean drove molecular dynamics of {n_atoms} "
            f"atoms at {kelvins} K and {how}, for at least {count(run.steps, 'step')}",
            [paper],
        )
        if folder.file.settings.goal == "alloy":
            yield Sentence("Unlike atoms were exchanged by swap Monte Carlo")
    yield Sentence(
        "The model error is the standard deviation over the members, whose results were obtained "
        "by reweighting",
        [papers.COMMITTEE],
    )


def _verification(folder: Folder) -> Iterator[Sentence]:
    record, check = folder.rounds.record, folder.rounds.rounds[-1].check
    if record and record.corrections:
        where = f"cells with {record.n_atoms} atoms"
        yield perturbation(record.n_single_points, where, record.force_error)
    else:
        yield Sentence("The results were not corrected to DFT")
    if math.isfinite(check):
        yield Sentence(
            f"For new DFT results, the committee's rms error was {check:.1f} times its spread"
        )


def _rounds(folder: Folder) -> list[Table]:
    """The errors of each fit, and the values of each committee."""
    rounds = [*enumerate(folder.rounds.rounds, 1)]
    head = ["fit", "DFT calculations", "members", "energy error / (meV/atom)"]
    head += ["force error / (eV/Å)", "rms z"]
    rows = [
        Row(
            [
                f"round {k}",
                *map(str, (x.n_fitted, x.n_members)),
                *(f"{error:.2g}" for error in errors),
            ]
        )
        for k, x in rounds
        for errors in [(x.energy_rmse_meV, x.force_rmse_eV_A, x.rms_z)]
    ]
    text = "The errors are rms, on held-out structures. z is the error over the committee's spread."
    values = [
        (
            f"round {k}: {_title(folder, x.origin.name, x.temperature_K)}",
            replace(x, reason_details=without_advice(x.reason_details)),
        )
        for k, entry in rounds
        for x, _, _ in folder.rounds.compared(entry)
    ]
    return [
        Table("Fits", head, rows, text),
        results_table("Values of each committee", values, has_committee=True),
    ]
