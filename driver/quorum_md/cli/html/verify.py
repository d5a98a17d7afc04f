"""The report of `quorum verify`."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from ...base.run_file import command_of
from ...phases.fit.fitted_diagram import read_fitted_diagram
from ...verification import Verification
from ...verification.output import ends_of_tie_lines, figure, list_results, shifts_in_model_errors
from . import papers
from .content import Page, Picture, Row, Sentence, Table, count, listed, text_of
from .free_energies import (
    digests_of_potential,
    evidence_of_diagram,
    files_of_diagram,
    methods_of_diagram,
)
from .results import dft_table

# --------------------------------------------------------------------------------------------------
# The results, methods and evidence of a correction to DFT, which several reports have.


def tables_of_verification(verification: Verification, reference: str = "") -> list[Table]:
    """The results, corrected to the `reference`."""
    method = verification.method
    reference = reference or method
    return [
        dft_table(f"Results at the level of {reference}", list_results(verification), method),
        dft_table(
            f"Tie lines at the level of {reference}",
            ends_of_tie_lines(verification.tie_lines),
            method,
        ),
    ]


def picture_of_verification(verification: Verification) -> Picture:
    """The figure of `quorum verify`."""
    caption = (
        "The corrected results beside those of the model; single numbers against the number of "
        "single points. The last panel shows the energy of DFT minus that of the model at each "
        "single point, against its cross-validated fit if one was used. A run without it lies at 0."
    )
    return Picture(figure(verification), caption)


def perturbation(n_points: int, where: str, force_error: float) -> Sentence:
    """The sentence on a correction by single points of the configurations `where`."""
    return Sentence(
        "The results were corrected to DFT by thermodynamic (free-energy) perturbation, from "
        f"{count(n_points, 'single-point calculation')} of {where}; the relative error of the "
        f"model's forces was at most {100 * force_error:.2g} %",
        [papers.PERTURBATION],
    )


def methods_of_verification(verification: Verification, where: str) -> Iterator[Sentence]:
    """How the results were corrected."""
    differences = verification.differences.values()
    yield perturbation(sum(len(x.rows) for x in differences), where, verification.force_error)
    if not all(x.has_forces for x in differences):
        yield Sentence("That error was estimated from the energies, as no forces were compared")
    if n_fitted := sum(bool(x.fit_eV.any()) for x in differences):
        part = "" if n_fitted == len(differences) else f" in {n_fitted} of {len(differences)} runs"
        yield Sentence(
            f"The difference between DFT and the model was fitted{part} by a linear function of "
            "pair and triplet descriptors, which was evaluated along the run, and its residual was "
            "measured by cross-validation"
        )
    yield from _describe_settings(verification.cells)
    yield Sentence(
        "The stated error combines that of the finite number of single points with that of the "
        "runs and of the truncated expansion"
    )


def _describe_settings(cells: Sequence[dict[str, Any]]) -> Iterator[Sentence]:
    """Yield sentences on the code, the smearing and the k-points, as far as they are known."""

    def list_values(key: str) -> str:
        return listed([*dict.fromkeys(cell[key].replace("x", "×") for cell in cells if cell[key])])

    if cells and cells[0]["settings"]:
        yield Sentence(f"The output of DFT stated these settings ({cells[0]['settings']})")
    if cells and all(cell["electronic_entropy_k"] is not None for cell in cells):
        yield Sentence(
            "The electronic free energy was included by Fermi–Dirac occupations at the temperature "
            "of each cell, and its temperature dependence by the Sommerfeld expansion"
        )
    elif cells:
        yield Sentence(
            "No electronic free energy at the temperature of the ions was added to the reference"
        )
    if any(cell["k_correction_meV"] is not None for cell in cells):
        yield Sentence(
            f"The free energies were corrected from the k-point meshes {list_values('k_points')} "
            f"to {list_values('finer_k_points')} (all with Γ) by a few frames of each cell, and "
            "the error of that correction was added to that of the runs"
        )
    elif any(cell["k_points"] or cell["settings"] for cell in cells):
        yield Sentence("The error of the k-points was not measured")


def evidence_of_verification(verification: Verification) -> Table:
    """The single points of each run."""
    rows = [
        Row([name, str(len(x.rows)), str(len(x.fit_eV)), f"{100 * x.force_error:.2g}", *spreads])
        for name, x in verification.differences.items()
        for spreads in [[f"{y.std(ddof=1):.2g}" for y in (x.energies_eV, x.rest_eV)]]
    ]
    head = ["run", "single points", "frames", "force error / %", "scatter / eV", "residual / eV"]
    text = (
        "The scatter is the standard deviation of the energy of DFT minus that of the model, for "
        "the whole cell. The residual is what the cross-validated fit leaves of it."
    )
    return Table("Single points of DFT", head, rows, text)


# --------------------------------------------------------------------------------------------------
# The report of `quorum verify`.

_MOST_NAMED = 3  # results in the title, and sources of DFT in the methods


def verify_page(
    verification: Verification, dft: Sequence[str], run_file: str | None, is_added: bool
) -> Page:
    """The results of a verification.

    Args:
        dft: the code or the files that gave the results of DFT.
        run_file: the pin.toml or phases.toml that was verified; None for a run.
        is_added: the shifts were added to the averages of a larger run.
    """
    results, kelvin = verification.results, verification.temperature_K
    where = f"frames of a run at {kelvin:g} K"
    if run_file:
        where = f"frames from {count(len(verification.differences), 'run')} of small cells"
    methods = [*methods_of_verification(verification, where)]
    if is_added:
        methods.append(Sentence("The shifts were added to the averages of a larger run"))
    source = listed(dft) if len(dft) <= _MOST_NAMED else count(len(dft), "file")
    methods.append(Sentence(f"The results of DFT came from {source}"))
    names = listed([*results]) if 0 < len(results) <= _MOST_NAMED else "results"
    page = Page(
        f"Correction of {names} to DFT",
        tables_of_verification(verification),
        methods,
        pictures=[picture_of_verification(verification)],
        shortfalls=[]
        if verification.is_met
        else ["the error that --error asks for; see the notes"],
        notes=[
            *shifts_in_model_errors(verification),
            *(note.replace("\u00a0", " ") for note in verification.notes),
        ],
        evidence=[evidence_of_verification(verification)],
        recorded={k: v for x in results.values() for k, v in x.of_model.origin.models.items()},
    )
    return _with_run_file(page, run_file) if run_file else page


def _with_run_file(page: Page, path: str) -> Page:
    """A page that also says how the results of the model were computed."""
    page = replace(page, inputs=text_of(path))
    if command_of(path) == "pin":
        text = "The melting point of the model was computed by interface pinning"
        return replace(page, methods=[Sentence(text, [papers.PINNING]), *page.methods])
    diagram = read_fitted_diagram(path)
    return replace(
        page,
        methods=[*methods_of_diagram(diagram), *page.methods],
        evidence=[*page.evidence, *evidence_of_diagram(diagram)],
        files=files_of_diagram(diagram),
        recorded=digests_of_potential(diagram),
    )
