"""The cost of the DFT of a diagram, from one calculation."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace

import numpy as np
from ase import Atoms

from ..._active_learning.cells import disordered
from ..._active_learning.loop import LOCK
from ..._active_learning.phase_cells import USUAL_ATOMS, arranged
from ..._active_learning.reference import make_reference
from ..._dft.inputs import K_WEIGHTED, refine_mesh
from ..._dft.labeller import Labeller
from ..._dft.store import Store
from ..._dft.trial import time_calculation
from ..._io.files import CONTINUE, lock, writing
from ..._messages.checks import _duration_words
from ...phases._inner import SEARCH_FOLDER, PhaseTable, Search, candidates_of, elements_in
from ...structures._write import write_frames
from ...verification._inner import small_starts
from ..input import DiagramFile, read_search
from ..rounds.adoption import adopt_folder
from ..rounds.exploration import make_loop
from ..rounds.loop import DiagramLoop


def estimate_cost(file: DiagramFile, tell: Callable[[str], None]) -> None:
    """Time a small cell with displaced atoms, and tell the cost of all; raises `NeedsPerson`."""
    with writing(file.folder, CONTINUE):
        file.folder.mkdir(parents=True, exist_ok=True)
    with lock(file.folder / LOCK):
        adopt_folder(file, tell)
        search = read_search(file)
        assumed = search or _assume_one_crystal(file)
        loop = make_loop(file if search else assumed.file, assumed, make_reference(file), tell)
        atoms = _build_trial(loop)
        with closing(Labeller(loop.reference, Store(file.folder))) as labeller:
            if labeller.code.reuse_process:  # the run loads its calculator only once
                time_calculation(labeller, atoms, lambda _: None)
            cost = time_calculation(labeller, atoms, tell)
    _, n_small, n_finer = loop.count_calculations()
    n_equivalent = float(n_small)
    if n_finer:
        n_k_points = len(atoms.info[K_WEIGHTED])
        n_equivalent += n_finer * len(refine_mesh(atoms).info[K_WEIGHTED]) / n_k_points
    core_hours = float(f"{n_equivalent * cost.core_seconds / 3600:.2g}")
    at_once = loop.reference.n_parallel
    duration = _duration_words(math.ceil(n_equivalent / at_once) * cost.seconds)
    tell(
        f"cost of DFT: about {core_hours:g} core-hours for the {n_small + n_finer} cells of "
        f"{len(atoms)} atoms, or {duration} with at_once = {at_once}; more rounds may double that"
    )
    if search is None:
        tell("that is for one crystal and its melt; the search and each further crystal add to it")


def _assume_one_crystal(file: DiagramFile) -> Search:
    """Return a search that has found its first candidate with all elements, and nothing else."""
    settings = file.settings
    atoms = max((x.atoms for x in candidates_of(file)), key=lambda x: len({*x.numbers}))
    path = file.folder / SEARCH_FOLDER / ".trial.extxyz"
    with writing(path.parent, CONTINUE):
        path.parent.mkdir(exist_ok=True)
    write_frames(path, [atoms])
    counts = elements_in(settings.search.formula)
    melt = PhaseTable(melt=atoms.get_chemical_formula(empirical=True))
    if not any(counts.values()):
        melt = PhaseTable(melt="".join(counts), fractions=(0.0, 1.0))
    phases = {"crystal": PhaseTable(file=str(path)), "melt": melt}
    settings = replace(settings, search=type(settings.search)(), phases=phases)
    return Search(replace(file, settings=settings))


def _build_trial(loop: DiagramLoop) -> Atoms:
    """Return a small cell of the crystal with the most elements, at its guessed volume."""
    n_atoms = loop.settings.dft.atoms or loop.state.n_atoms or USUAL_ATOMS
    phase = max((x for x in loop.system.phases if not x.is_melt), key=lambda x: len(x.counts))
    start = small_starts(loop.system, n_atoms, is_tight=True)[phase.name]
    rng = np.random.default_rng(0)
    cell = arranged(phase, start, float(np.mean(phase.fractions)), rng)
    (atoms,) = disordered([cell], 1, rng)
    return loop.reference.prepare(atoms, {"config_type": phase.name}, cell, phase.name)
