"""The tables [dft] and [committee] of a run file."""

from __future__ import annotations

import math
import re
import shlex
from concurrent.futures import Executor
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from ase import Atoms

from ...base import checks
from ...base.checks import at_least, at_most, expect
from ...base.cores import find_rank_limit
from ...base.gpus import has_gpu
from ...base.progress_log import rewording
from ...base.run_file import InputFile
from ...base.values import FilePath
from ...models.dft.code import Code, name_calculator, name_teacher
from ...models.dft.inputs import ELECTRONIC_TEMPERATURE, K_POINTS, MOMENTS, stated
from ...models.dft.reference import LEAST_TRAINING_K, Reference
from ...verification.results import USUAL_POINTS

MEMBERS_MIN = 16  # the model error of fewer is too uncertain to stop by


def check_mesh(mesh: tuple[int, ...]) -> None:
    good = len(mesh) in (0, 3) and all(n > 0 for n in mesh)
    expect(good, "k_points", mesh, "three numbers, as in [4, 4, 4]")
    at_most("k_points", math.prod(mesh), checks.K_POINTS, "points")


@dataclass(frozen=True)
class Dft:
    """How energies, forces and stress of a structure are computed."""

    # command that reads the extended XYZ file {input} and writes {output}, with the results
    command: str = ""
    # or an ASE calculator: "dft.py:calculator", a function of the atoms that returns one
    calculator: FilePath = ""
    python: str = ""  # Python that has the calculator, if it is not that of quorum-md
    atoms: int = 8  # largest number of atoms in a calculation
    # mesh of the crystal's cell, with Γ; atoms.info["kpts"] has the same points for any cell
    k_points: tuple[int, ...] = ()
    check_atoms: int = 0  # atoms in the cells of the verification; as many as above if left out
    at_once: int = 1  # calculations that run in parallel
    calculations: int = 150  # budget of calculations
    results: FilePath = ""  # file of earlier results with the same settings, which count
    stress: bool = True  # fit to the stress too, if DFT gives it
    only_meshes: bool = False  # only cells whose k-points are a mesh, for codes that take no list
    keep_wave_functions: bool = False  # else they are removed after each calculation
    # load the file of `calculator` once, not for each structure: for a potential in place of DFT
    reuse_process: bool = False
    # of each run of the verification, at least: 20 if left out; 0: a check by three structures
    single_points: int | None = None
    # Curie or Néel temperature of a magnetic material; transitions above it are doubtful
    ordered_below_K: float = 0.0
    no_spin: bool = False  # confirms DFT of Fe, Co or Ni without spin, which is else doubtful

    def __post_init__(self) -> None:
        expect(bool(self.command) != bool(self.calculator), "command", self.command, "one of "
               "command and calculator")  # fmt: skip
        good = not self.command or all(x in self.command for x in ("{input}", "{output}"))
        expect(good, "command", self.command, "{input} and {output} in it")
        try:
            shlex.split(self.command)
        except ValueError:
            expect(False, "command", self.command, "quotes that are closed")
        good = not self.calculator or ":" in self.calculator
        expect(good, "calculator", self.calculator, "FILE.py:FUNCTION")
        check_mesh(self.k_points)
        for name in ("atoms", "at_once", "calculations"):
            at_least(name, getattr(self, name))
        at_least("check_atoms", self.check_atoms, 0)
        expect(self.ordered_below_K >= 0, "ordered_below_K", self.ordered_below_K, "0 K or more")
        good = not self.single_points or USUAL_POINTS <= self.single_points <= checks.SINGLE_POINTS
        expected = f"{USUAL_POINTS} to {checks.SINGLE_POINTS}, or 0 for no verification"
        expect(good, "single_points", self.single_points, expected)
        at_most("atoms", self.atoms, checks.DFT_ATOMS)
        at_most("check_atoms", self.check_atoms, checks.DFT_ATOMS)
        at_most("at_once", self.at_once, checks.WORKERS)


@dataclass(frozen=True)
class CommitteeTable:
    """The potential that is fitted."""

    members: int = 32  # members; the first fits, to few structures, have fewer
    cutoff_A: float = 5.0  # cutoff radius of the atomic environments
    epochs: int = 100  # passes over the data

    def __post_init__(self) -> None:
        expect(self.members >= MEMBERS_MIN, "members", self.members, f"{MEMBERS_MIN} or more")
        at_most("members", self.members, checks.MEMBERS)
        expect(1 < self.cutoff_A <= 20, "cutoff_A", self.cutoff_A, "a radius in Å")
        at_least("epochs", self.epochs)


@dataclass(frozen=True)
class StartTable:
    """A model to begin with, and the masses."""

    model: FilePath = ""  # a model of `quorum fit`, or "hea25", which is fine-tuned
    elements: tuple[str, ...] = ()  # the elements that `masses_Da` is for
    masses_Da: tuple[float, ...] = ()  # mass of each of them, for isotopes


@dataclass(frozen=True)
class ChoosingCommitteeTable(CommitteeTable):
    """The potential that is fitted."""

    cutoff_A: float = 0.0  # radius of the atomic environments; by default for 50 neighbours

    def __post_init__(self) -> None:
        CommitteeTable(self.members, self.cutoff_A or CommitteeTable.cutoff_A, self.epochs)


# --------------------------------------------------------------------------------------------------
# The reference method that the table [dft] of a run file describes.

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
        no_spin = dft.no_spin or bool(file.settings.structure.magnetic_moments)
        return replace(reference, electronic_temperature_K=kelvin, no_spin=no_spin)
    if dft.at_once == "auto":
        reference = replace(reference, n_ranks=_count_ranks(reference, file.settings.run.ranks))
    return replace(reference, k_length_A=dft.k_length_A, magnetic_moments=dft.magnetic_moments)


def name_teacher_of(file: InputFile[Any]) -> str:
    """Return the name of the foundation model in the table [dft], or "DFT"."""
    dft = file.settings.dft
    return name_teacher(name_calculator(Code(file.root, dft.command, dft.calculator)))


def naming_teacher(file: InputFile[Any]) -> AbstractContextManager[None]:
    """Return a context whose progress calls a foundation model by its name, and not "DFT"."""
    return rewording(partial(re.sub, r"\bDFT\b", name_teacher_of(file)))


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
