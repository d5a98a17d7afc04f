"""The reference method that the table [dft] of a run file describes."""

from __future__ import annotations

from concurrent.futures import Executor
from dataclasses import replace
from typing import Any

from ase import Atoms

from .._dft.code import Code
from .._dft.inputs import ELECTRONIC_TEMPERATURE, K_POINTS, MOMENTS, stated
from .._dft.reference import LEAST_TRAINING_K, Reference
from .._parsing.toml_input import InputFile
from .._processes.cores import find_rank_limit
from .._processes.mpi import has_gpu
from .tables import Dft

_MOST_RANKS = 16  # each loads the model, and a batch has only some dozens of structures


def make_reference(file: InputFile[Any], executor: Executor | None = None) -> Reference:
    """Return the reference method of a learn.toml, or of a phases.toml with [dft]."""
    dft = file.settings.dft
    # a process that is reused ends with the run, so that a kill would lose its calculation
    is_reused = not dft.k_length_A if dft.reuse_process is None else dft.reuse_process
    options = dft.keep_wave_functions, is_reused and bool(dft.calculator)
    reference = Reference(
        Code(file.root, dft.command, dft.calculator, dft.python, *options),
        ordered_below_K=dft.ordered_below_K,
        stress=dft.stress,
        at_once=1 if dft.at_once == "auto" else dft.at_once,
        executor=executor,
    )
    if isinstance(dft, Dft):  # the cells of `learn` inherit k-points and moments from its crystal
        kelvin = max(LEAST_TRAINING_K, *file.settings.average.temperatures_K)
        return replace(reference, electronic_temperature_K=kelvin)
    if dft.at_once == "auto":
        reference = replace(reference, n_ranks=_count_ranks(reference, file.settings.run.ranks))
    return replace(reference, k_length_A=dft.k_length_A, magnetic_moments=dft.magnetic_moments)


def _count_ranks(reference: Reference, ranks: int | str) -> int:
    """Return the processes that share the calculations; 1 unless these are of a model on the CPU.

    A code of DFT takes the cores itself, and several copies of a model may not fit on a GPU.
    """
    if ranks == 1 or not reference.code.reuse_process or reference.executor or has_gpu():
        return 1
    if reference.may_start_ranks:
        return 1
    return min(
        find_rank_limit().number, _MOST_RANKS, _MOST_RANKS if ranks == "auto" else int(ranks)
    )


def describe_coverage(reference: Reference, cell: Atoms | None = None) -> list[str]:
    """Return sentences on how a transition will treat electrons and magnetism.

    `cell` is a structure for DFT, if these bring their own k-points and moments.
    """
    cell = cell or Atoms()
    has_k_points = reference.k_length_A or K_POINTS in cell.info
    is_magnetic = any(
        [reference.site_moments, *reference.magnetic_moments.values(), MOMENTS in stated(cell)]
    )
    sentences = []
    if reference.reads(ELECTRONIC_TEMPERATURE):
        sentences.append("electrons: the verification has them at the temperature of the ions")
    elif has_k_points:
        sentences.append(
            f'warning: no script of DFT reads atoms.info["{ELECTRONIC_TEMPERATURE}"], so the '
            "transitions of a metal may be doubtful; use it for Fermi–Dirac occupations, as the "
            "templates do"
        )
    if is_magnetic:
        limit = "unless ordered_below_K in [dft] gives a higher Curie or Néel temperature"
        if reference.ordered_below_K:
            limit = f"above {reference.ordered_below_K:g} K"
        sentences.append(
            "warning: the magnetic moments keep one order, and paramagnetism is not covered; "
            f"transitions will be doubtful {limit}"
        )
    return sentences
