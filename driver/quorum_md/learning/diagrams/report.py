"""What `quorum phases` shows for a run file with [dft]: its check, its status and its results."""

from __future__ import annotations

import math
import textwrap
from contextlib import closing
from dataclasses import replace
from typing import Any

import numpy as np
from ase import Atoms

from ...base.checks import duration_words
from ...base.files import CONTINUE, STOPPED, lock, writing
from ...base.progress_log import listening, logger
from ...base.reasons import Sentence
from ...base.text_table import aligned
from ...diagram import Diagram
from ...diagram.experiment import list_missed_targets
from ...diagram.file import Remarks
from ...diagram.output.experiment import collect_experiment, format_experiment
from ...diagram.output.selection import list_json_temperatures_K, list_remarks
from ...diagram.output.summary import describe_figure, format_summary
from ...errors import QuorumError, few
from ...models.dft.guards import time_calculation
from ...models.dft.inputs import K_WEIGHTED, refine_mesh
from ...models.dft.labeller import Labeller, NeedsUser
from ...models.dft.reference import describe_spin
from ...models.dft.store import Store
from ...phases.output.alloys import describe_compositions
from ...phases.output.crystals import describe_crystals
from ...phases.output.report import numbers as numbers_of_diagram
from ...phases.search.search import candidates_of, list_library
from ...phases.system.input import PhaseTable
from ...phases.system.prototypes import elements_in
from ...phases.system.selection import FOLDER as SEARCH_FOLDER
from ...phases.system.selection import Search, list_pressures_GPa
from ...structures.write import write_frames
from ...verification.boundaries import is_like
from ...verification.output import table_of
from ...verification.phase_cells import small_starts
from ...verification.reference_terms import write_notes
from ...verification.transitions import compare_tie_lines
from ..common.cells import USUAL_ATOMS, arranged, disordered
from ..common.loop import LOCK, NEEDS_USER, describe_activity, is_active, model_of
from ..common.tables import describe_coverage, make_reference
from .crystals import read_file_moments
from .exploration import ExploredLoop, adopt_folder, describe_adoption, make_loop
from .input import DiagramFile, check_named_crystals, read_diagram, read_search
from .loop import DiagramLoop
from .start import check_codes, check_programs
from .state import check_same_dft
from .teachers import describe_typical_miss
from .verified import VerifiedDiagram
from .words import lines_of

# --------------------------------------------------------------------------------------------------
# The cost of the DFT of a diagram, from one calculation.


def estimate_cost(file: DiagramFile) -> None:
    """Time a small cell with displaced atoms, and tell the cost of all; raises `NeedsUser`."""
    with writing(file.folder, CONTINUE):
        file.folder.mkdir(parents=True, exist_ok=True)
    with lock(file.folder / LOCK):
        adopt_folder(file)
        search = read_search(file)
        assumed = search or _assume_one_crystal(file)
        loop = make_loop(file if search else assumed.file, assumed, make_reference(file))
        atoms = _build_trial(loop)
        with closing(Labeller(loop.reference, Store(file.folder))) as labeller:
            if labeller.code.reuse_process:  # the run loads its calculator only once
                with listening(None):
                    time_calculation(labeller, atoms)
            cost = time_calculation(labeller, atoms)
    _, n_small, n_finer = loop.count_calculations()
    n_equivalent = float(n_small)
    if n_finer:
        n_k_points = len(atoms.info[K_WEIGHTED])
        n_equivalent += n_finer * len(refine_mesh(atoms).info[K_WEIGHTED]) / n_k_points
    core_hours = float(f"{n_equivalent * cost.core_seconds / 3600:.2g}")
    at_once = loop.reference.n_parallel
    duration = duration_words(math.ceil(n_equivalent / at_once) * cost.seconds)
    logger.info(
        f"cost of DFT: about {core_hours:g} core-hours for the {n_small + n_finer} cells of "
        f"{len(atoms)} atoms, or {duration} with at_once = {at_once}; more rounds may double that"
    )
    if search is None:
        logger.info(
            "that is for one crystal and its melt; the search and each further crystal add to it"
        )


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


# --------------------------------------------------------------------------------------------------
# What `quorum phases` shows for a run file with [dft]: its check, its status and its results.


def opened(path: str) -> DiagramLoop:
    """The loop of a run file, to look at; raises `QuorumError` if its search has not ended."""
    file = read_diagram(path)
    if sentence := describe_adoption(file):
        raise QuorumError(f"{sentence} in the next run; start `quorum phases {path}`")
    check_same_dft(file)
    if (search := read_search(file)) is None:
        raise QuorumError(
            f"{path}: its search for crystals has not ended; run `quorum phases {path}`"
        )
    return make_loop(file, search, make_reference(file))


def check(path: str, with_dft: bool = False) -> int:
    """Check all that can be known before a calculation, or after one; returns the exit code."""
    file = read_diagram(path)
    code = _check_input(file)
    try:
        if with_dft:
            estimate_cost(file)
    except NeedsUser as error:
        logger.info(f"needs manual action: {error}")
        return NEEDS_USER
    return code


def _check_input(file: DiagramFile) -> int:
    check_programs(file)
    check_codes(file, lambda code: code.check_import())
    check_named_crystals(file)
    if sentence := describe_adoption(file):
        logger.info(f"{sentence} in the next run")
        return 0
    check_same_dft(file)
    if not file.settings.dft.k_length_A:
        logger.info(
            "no k-points are given to DFT; for a code that needs them, add k_length_A in [dft]"
        )
    if read_search(file) is None:
        reference = read_file_moments(file).add_to(make_reference(file))
        logger.info(describe_spin(reference, elements_in(file.settings.search.formula)))
        for sentence in describe_coverage(reference):
            logger.info(sentence)
        names = [
            x.name for x in candidates_of(file) if x.name not in file.settings.search.leave_out
        ]
        n_steps = 10 * len(list_pressures_GPa(file))
        method = file.settings.dft.start or "DFT"
        text = (
            f"{method} will relax {len(names)} crystals, some {n_steps} times each: "
            + ", ".join(names)
        )
        if library := list_library(file, names):
            text += f", and screen {len(library)} of the AFLOW library"
        logger.info(textwrap.fill(text, 98, subsequent_indent="  ", break_on_hyphens=False))
        logger.info("the cells and the budget follow from the crystals that it finds")
        if any(file.folder.glob("round-*")):
            logger.info(
                f"if the crystals or the range change, the rounds in {file.folder} are set aside"
            )
        return 0
    loop = opened(file.path)
    system, dft, state = loop.system, loop.settings.dft, loop.state
    starts = small_starts(system, dft.atoms or state.n_atoms or USUAL_ATOMS, is_tight=True)
    rows = [[x.name, str(x.n_atoms), str(len(starts[x.name].atoms))] for x in system.phases]
    logger.info("\n".join(aligned([["phase", "atoms in its runs", "in a cell for DFT"], *rows])))
    if not (dft.atoms or state.n_atoms or dft.start):
        logger.info("the cells get twice as many atoms if a calculation is quick")
    if dft.start:
        logger.info(f"{dft.start} explores first; its calculations do not count towards the budget")
    for sentence in [
        *describe_compositions(system),
        *loop.describe_reference(),
        *map(str, _outdated(loop)),
        *loop.list_warnings(),
    ]:
        logger.info(sentence)
    logger.info(
        f"budget: {loop.labels.n_done} of {dft.calculations} calculations are done; a diagram "
        f"takes about {loop.n_usual} in all if its first committees are good enough"
    )
    return 0 if loop.is_done or dft.budget >= loop.n_usual else STOPPED


def _outdated(loop: DiagramLoop) -> list[Sentence]:
    """Sentences on the changes of the input that the next start will act on."""
    sentences: list[Sentence] = [*loop.search.doubts, *loop.search.untried_alloys.values()]
    sentences += loop.labels.default_moments.doubts
    if loop.state.changes:
        sentence = f"{loop.state.changes}; the next start sets them aside"
        if former := loop.state.find_former():
            sentence += f", and brings back those of {former}"
        sentences.append(sentence)
    if loop.labels.frames and (changes := loop.labels.labeller.changes()):
        fact = f"{few(changes)}: has changed since the DFT results"
        sentences.append(
            f"{fact}; the next start compares one, and may refuse it; --analyse does not"
        )
    return sentences


def status(path: str) -> int:
    """Show the search, all rounds, and what is next; returns the exit code."""
    file = read_diagram(path)
    activity = describe_activity(file.folder)
    is_running = is_active(file.folder)
    if read_search(file) is None:
        advice = "" if is_running else f"; run `quorum phases {path}`"
        logger.info(
            "\n".join(
                [*activity, f"not reached yet: the search for crystals has not ended{advice}"]
            )
        )
        return STOPPED
    loop = opened(path)
    if loop.search.relaxed:
        logger.info("\n".join(loop.search.lines()))
    if isinstance(loop, ExploredLoop):
        logger.info(loop.explorer.sentence())
    for number, entry in enumerate(loop.state.rounds, 1):
        logger.info("\n".join([*lines_of(loop.state, number), *entry.lines]))
    last = f"{loop.labels.n_done} DFT calculations are done" if is_running else loop.sentence()
    logger.info("\n".join([*map(str, _outdated(loop)), *activity, last]))
    return loop.code_of_end if loop.is_done and not _outdated(loop) else STOPPED


def _shortfalls(loop: DiagramLoop, verified: VerifiedDiagram) -> list[Sentence]:
    state, sentences = loop.state, loop.shortfalls_of(verified)
    is_of_other_round = state.n_verified < len(state.rounds)
    if not loop.is_done or (is_of_other_round and state.last.problem not in ("", *sentences)):
        last = loop.sentence().splitlines()[0]
        sentences.append(f"these values are of round {state.n_verified}; {last}")
    return sentences + _outdated(loop) + list_missed_targets(verified.compared)


def notes_on(loop: DiagramLoop, verified: VerifiedDiagram) -> list[str]:
    """Remarks on the results that change no verdict."""
    diagram = verified.diagram
    notes = [f"x is the fraction of {diagram.system.components[1]}"] if diagram.system.axis else []
    notes += describe_compositions(diagram.system)
    if loop.is_done and (number := loop.state.n_verified) < len(loop.state.rounds):
        notes.append(f"the values are of round {number}, as later fits gave no better result")
    if others := sorted({*diagram.phases} - {x.phase for x in verified.study.samples}):
        notes.append(f"{', '.join(others)}: is not stable for the committee, and is not verified")
    notes += [*describe_crystals(diagram, verified.corrected), *loop.search.scope]
    notes += [*loop.search.remarks, *describe_typical_miss(loop.method)]
    samples = [*verified.study.samples.values()]
    return [*notes, *(x for own in samples for x in own.describe_absurd()), *write_notes(samples)]


def lines(
    loop: DiagramLoop, verified: VerifiedDiagram, figure: str | None = None
) -> tuple[list[str], bool]:
    """The verified values as a table with notes and a summary, and True if something is lacking."""
    notes, shortfalls = notes_on(loop, verified), _shortfalls(loop, verified)
    diagram = verified.compared
    remarks = [*list_remarks(diagram), *notes, *map(str, shortfalls)]
    text = table_of(replace(verified.verification, notes=remarks)) + format_experiment(diagram)
    ending = describe_figure(diagram, figure, loop.file.path)
    return text + format_summary(diagram, shortfalls, ending), bool(shortfalls)


def make_diagram(loop: DiagramLoop, verified: VerifiedDiagram) -> Diagram:
    """Return the corrected diagram with the remarks of its loop."""
    notes = tuple(notes_on(loop, verified))
    shortfalls = tuple(_shortfalls(loop, verified))
    return Diagram(verified.compared, Remarks(notes, shortfalls, verified.diagram.run_file))


def numbers(loop: DiagramLoop, verified: VerifiedDiagram) -> dict[str, Any]:
    """The JSON of the committee's diagram, in which each value has that of DFT as `dft`."""
    diagram = verified.diagram
    of_dft = {x.of_model: x for x in verified.verification.results.values()}
    content = numbers_of_diagram(diagram)
    for entry, transition in zip(content["transitions"], diagram.transitions, strict=True):
        moved = (x for x in verified.corrected.transitions if x.of_model is transition)
        entry["dft"] = of_dft[transition].numbers() if transition in of_dft else None
        entry["fractions_of_dft"] = next(moved, transition).fractions
    for entry, point in zip(content["triple_points"], diagram.triple_points, strict=True):
        both = {"temperature": point.temperature, "pressure": point.pressure}
        entry["dft"] = {key: of_dft[x].numbers() for key, x in both.items() if x in of_dft} or None
    content["tie_lines"] = []
    content["tie_lines_of_dft"] = []
    for kelvin in list_json_temperatures_K(diagram.domain):
        corrected = compare_tie_lines(verified.corrected, kelvin)
        content["tie_lines_of_dft"] += [x.numbers() for x in corrected]
        for line in diagram.tie_lines(kelvin):
            like = next((x.numbers() for x in corrected if is_like(line, x)), None)
            content["tie_lines"].append(line.numbers() | {"dft": like})
    shortfalls = _shortfalls(loop, verified)
    return content | {
        **collect_experiment(verified.compared),
        "shortfalls": [*map(str, shortfalls)],
        "reached": not shortfalls,
        "n_calculations": loop.labels.n_done,
        "n_rounds": len(loop.state.rounds),
        "n_single_points": verified.n_single_points,
        "force_error": verified.verification.force_error,
        "model": str(model_of(loop.file.folder, loop.state.n_verified)),
        "reference": loop.reference.name,
        "start": loop.explorer.method if isinstance(loop, ExploredLoop) else None,
        "cells": verified.verification.cells,
        "candidates": loop.search.numbers(),
    }
