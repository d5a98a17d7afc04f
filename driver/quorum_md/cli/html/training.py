"""The methods and the files of active learning, which `learn` and `phases` with [dft] share."""

from pathlib import Path
from typing import Any

from ...base.model_notes import fitted_cutoff_A
from ...base.run_file import InputFile
from ...learning.common.tables import make_reference
from ...models.compiled import needs_kspace
from ...models.dft.labeller import Labeller
from . import papers
from .content import Sentence, count, files_of


def methods_of_training(
    file: InputFile[Any], model: Path, n_members: int, n_rounds: int, n_calculations: int
) -> list[Sentence]:
    """How `model`, the committee of a round, was made from the first `n_calculations`."""
    dft, cutoff_A = file.settings.dft, fitted_cutoff_A(model)
    start = getattr(getattr(file.settings, "potential", None), "model", "")
    how = f"fine-tuned from {start}" if start else f"with a cutoff of {cutoff_A:g} Å was trained"
    code = f"the command {dft.command}"
    if dft.calculator:
        code = f"the ASE calculator {calculator_of(file)}"
    charges = "it has no explicit long-range term"
    if needs_kspace(model):
        charges = "it also has a fixed charge for each element, with Ewald summation"
    return [
        Sentence(
            f"A committee of {n_members} machine-learning interatomic potentials "
            f"{'was ' if start else ''}{how} by active learning, "
            f"in {count(n_rounds, 'round')} with "
            f"{count(n_calculations, 'reference calculation')} (called DFT here) by {code}",
            papers_on_calculator(file),
        ),
        Sentence(
            "The potential is a neural network of the correlations of the neighbour density, in "
            f"which the elements are embedded in a few channels; {charges}",
            [papers.ALCHEMICAL],
        ),
        Sentence("Its spread was calibrated on held-out structures", [papers.CALIBRATION]),
    ]


def papers_on_calculator(file: InputFile[Any]) -> list[papers.Paper]:
    """The papers on the calculator, if it is a known foundation model."""
    return papers.find_papers(calculator_of(file))


def calculator_of(file: InputFile[Any]) -> str:
    """The name of the calculator of a run file, such as "SevenNetCalculator('7net-0')"."""
    return make_reference(file).name


def files_of_training(file: InputFile[Any], labeller: Labeller, model: Path) -> list[Path]:
    """The committee, its data, and the files that hold the settings of DFT.

    A report has only their checksums, as the script of a calculator may hold a password.
    """
    settings = labeller.read_settings()
    names = [*settings.scripts, *settings.data, file.settings.dft.results]
    return [model, labeller.store.path, *files_of(file, names)]
