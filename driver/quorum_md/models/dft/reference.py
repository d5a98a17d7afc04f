"""The reference method: a DFT code or a foundation model, and all that its results depend on."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from .code import Code, name_calculator
from .inputs import (
    ELECTRONIC_TEMPERATURE,
    MOMENTS,
    PURPOSE,
    STATIC,
    bare,
    mesh_for_length,
    with_mesh,
)
from .settings import read_settings

# Least electronic temperature of training data. Colder electrons need more k-points.
LEAST_TRAINING_K = 1000.0
_MANY_AT_ONCE = 8
_PARALLEL_CODES = re.compile(
    rb"mpirun|mpiexec|srun|Profile\b|\b(Vasp|GPAW|Espresso|Aims|Abinit|Castep|CP2K|Siesta)\b"
)
FERROMAGNETS = {"Fe": 2.3, "Co": 1.2, "Ni": 0.6}  # with the moments in μB that ASE gives them
PERFECT = ":perfect"  # ends the `config_type` of a perfect crystal


@dataclass(frozen=True)
class Reference:
    """The method whose results `learn`, `phases` and `verify` are to reproduce.

    A `Labeller` runs its `code`, and applies the guards of `guards` and `moments` to the results.

    Attributes:
        code: a command, or the file of a calculator.
        calculator: in place of `code`, an ASE calculator of this process, or a function of the
            atoms that returns one.
        k_mesh: a mesh with Γ for all structures.
        k_length_A: in place of `k_mesh`, the least product of mesh and width along each edge.
        electronic_temperature_K: temperature of the Fermi–Dirac occupations of training data.
        magnetic_moments: initial moment of each element in μB, for structures that have none.
        site_moments: in their place, the moments on the sites of a crystal's cell, by its name.
        no_spin: the user confirms that elements without moments are meant to have none.
        ordered_below_K: temperature up to which the user expects the magnetic order to persist.
        stress: False if the stress is not to be used.
        at_once: number of calculations that run in parallel.
        n_ranks: number of processes that share the calculations of a model, if that is more.
        executor: runs the calculations, in place of `at_once` threads.
        submits_only: submit batch jobs, and do not wait for them.
    """

    code: Code = Code(Path())
    calculator: Any = None
    k_mesh: Sequence[int] = ()
    k_length_A: float = 0.0
    electronic_temperature_K: float = LEAST_TRAINING_K
    magnetic_moments: Mapping[str, float] = field(default_factory=dict)
    site_moments: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    no_spin: bool = False
    ordered_below_K: float = 0.0
    stress: bool = True
    at_once: int = 1
    n_ranks: int = 1
    executor: Executor | None = None
    submits_only: bool = False

    @property
    def name(self) -> str:
        """The calculator as its file makes it, or the command."""
        if self.calculator is not None:
            return str(getattr(self.calculator, "__name__", type(self.calculator).__name__))
        return self.code.command or name_calculator(self.code)

    @property
    def calculator_name(self) -> str:
        """The `name`, unless the method is a command."""
        return "" if self.code.command else self.name

    @property
    def stated_elements(self) -> frozenset[str]:
        """The elements whose moments the user has stated, even as 0."""
        return frozenset(FERROMAGNETS if self.no_spin else self.magnetic_moments)

    @property
    def is_queued(self) -> bool:
        """True if a further batch takes more time than a few further calculations in a batch."""
        uses_slurm = "sbatch" in map(os.path.basename, self.code.given_words)
        return uses_slurm or self.at_once >= _MANY_AT_ONCE

    @property
    def n_parallel(self) -> int:
        """The number of calculations that run at the same time."""
        return max(self.at_once, self.n_ranks)

    @property
    def may_start_ranks(self) -> bool:
        """True if a script of the code names a launcher of MPI, or a code that usually has one."""
        return bool(_PARALLEL_CODES.search(self._scripts))

    def reads(self, key: str) -> bool:
        """Return whether a script of the code names a key of `atoms.info`."""
        return key.encode() in self._scripts

    @cached_property
    def _scripts(self) -> bytes:
        root = self.code.root
        names = read_settings(self.code, root / "output" / "dft" / "name").scripts
        return re.sub(rb"(?m)^\s*#.*", b"", b"\n".join((root / x).read_bytes() for x in names))

    def choose_mesh(self, cell: Atoms) -> list[int]:
        """Return the mesh of k-points for a cell; it is empty if the method gets none."""
        return mesh_for_length(cell, self.k_length_A) if self.k_length_A else [*self.k_mesh]

    def prepare(
        self, atoms: Atoms, info: Mapping[str, Any], cell: Atoms | None = None, phase: str = ""
    ) -> Atoms:
        """Return a structure as the method gets it, with magnetic moments and k-points.

        Args:
            atoms: the structure. Initial magnetic moments of its own are kept.
            info: the entries of its `info`.
            cell: the cell whose mesh it gets; by default its own.
            phase: the name of its phase. The atoms of a crystal repeat the order of its cell.
        """
        prepared = bare(atoms, **info)
        if phase in self.site_moments and not prepared.has(MOMENTS):
            sites = np.array(self.site_moments[phase], float)
            prepared.set_initial_magnetic_moments(sites[np.arange(len(atoms)) % len(sites)])
        if self.magnetic_moments and not prepared.has(MOMENTS):
            moments = [self.magnetic_moments.get(element, 0) for element in atoms.symbols]
            prepared.set_initial_magnetic_moments(np.array(moments, float))
        return with_mesh(prepared, self.choose_mesh(atoms if cell is None else cell))


def prepare_static(reference: Reference, atoms: Atoms, cell: Atoms, name: str) -> Atoms:
    """Return a perfect crystal of the phase `name` as DFT gets it, with the k-points of a cell."""
    info = {
        "config_type": name + PERFECT,
        PURPOSE: STATIC,
        ELECTRONIC_TEMPERATURE: LEAST_TRAINING_K,
    }
    return reference.prepare(atoms, info, cell, name)


def describe_spin(reference: Reference, elements: Iterable[str], cell: Atoms | None = None) -> str:
    """Return a sentence on whether the structures get magnetic moments, which turn spin on.

    `cell` is a structure for DFT, if these bring their own moments.
    """
    sources = [f"{x} {moment:g} μB" for x, moment in reference.magnetic_moments.items() if moment]
    sources += [f"{name} as in its file" for name in reference.site_moments]
    if cell is not None and cell.get_initial_magnetic_moments().any():
        sources.append("the crystal")
    if sources:
        return f"spin: on, with the initial moments of {', '.join(sources)}"
    fact = "spin: off unless the method itself has it, as no magnetic moments are given"
    magnets = sorted(({*elements} & {*FERROMAGNETS}) - reference.stated_elements)
    if not magnets:
        return fact
    example = ", ".join(f"{x} = {FERROMAGNETS[x]}" for x in magnets)
    zeros = ", ".join(f"{x} = 0" for x in magnets)
    advice = (
        f"give magnetic_moments = {{ {example} }} in [dft] with a new folder, or confirm this "
        f"by {{ {zeros} }}"
    )
    if reference.code.is_of_options:
        advice = "call atoms.set_initial_magnetic_moments in its script, or give --no-spin"
    elif cell is not None:
        advice = (
            "give initial_magmoms in the crystal's file or magnetic_moments for an alloy, or else "
            "no_spin = true in [dft]"
        )
    return f"warning: {fact}; DFT of {' and '.join(magnets)} without spin is doubtful: {advice}"
