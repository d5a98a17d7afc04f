"""`quorum learn` with --check, --dft, --status and --json: reports that begin no round."""

from __future__ import annotations

import math
from typing import Any

import numpy as np

from ...base.checks import duration_words
from ...base.files import STOPPED
from ...base.progress_log import logger
from ...base.reasons import without_advice
from ...base.remedies import override_advice
from ...errors import QuorumError, few
from ...lammps import plugin
from ...models.dft.guards import time_calculation
from ...models.dft.inputs import K_POINTS, MOMENTS, mesh_of, stated
from ...models.dft.labeller import NeedsUser
from ...structures.symmetry import symmetry_of
from ..common.cells import near_structures
from ..common.loop import CONVERGED, NEEDS_USER, describe_activity, is_active, model_of
from .goals import goal_of
from .input import REMEDIES, LearnFile
from .loop import N_CHECKED, least_calculations
from .plan import Plan, check_programs, describe_alloy, find_composition, make_plan
from .state.folder import Folder
from .state.rounds import Value, read_rounds
from .state.verified import DftValue


def status(file: LearnFile) -> int:
    """Show all rounds, and what is next; returns the exit code."""
    folder = Folder(file)
    rounds = read_rounds(file, folder.rounds.dft)
    for number in range(len(rounds.rounds)):
        logger.info("\n".join(rounds.lines(number)))
    next_step = [] if is_active(file.folder) else [folder.sentence()]
    logger.info("\n".join([*describe_alloy(file), *describe_activity(file.folder), *next_step]))
    return CONVERGED if folder.is_done else STOPPED


def numbers(file: LearnFile) -> dict[str, Any]:
    """The content of --json: the values of the last round, in the form of `quorum reweight`."""
    folder, average = Folder(file), file.settings.average
    rounds, sections = folder.rounds, list[dict[str, Any]]()
    compared = rounds.compared(rounds.rounds[-1]) if rounds.rounds else []
    for kelvin in average.temperatures_K:
        values = [(value, dft) for value, dft, _ in compared if value.temperature_K == kelvin]
        inputs = {"temperature_K": kelvin, "pressure_GPa": average.pressure_GPa, "n_atoms": None}
        if average.transition:  # the temperature is only a guess, and the box another
            inputs["temperature_K"] = None
        else:
            inputs["n_atoms"] = len(make_plan(file).crystal)
        observables = [_numbers_of(value, dft) for value, dft in values]
        sections += [{"inputs": inputs, "observables": observables}] if values else []
    composition = find_composition(file)
    return {
        "alloy": composition and composition.numbers(),
        "n_calculations": folder.labels.n_done,
        "n_members": rounds.rounds[-1].n_members if rounds.rounds else None,
        "reached": folder.is_done,
        "verified": bool(compared) and all(dft is not None for _, dft, _ in compared),
        "n_rounds": len(rounds.rounds),
        "model": str(model_of(file.folder, len(rounds.rounds))) if rounds.rounds else None,
        "temperatures": sections,
    }


def _numbers_of(value: Value, dft: DftValue | None) -> dict[str, Any]:
    """The keys of a value of the committee. `dft` has those of `quorum verify`."""
    own = value.numbers() | {"reasons": [*map(str, without_advice(value.reason_details))]}
    more: dict[str, Any] = {"dft": None}
    more |= {"dft_shift": value.dft_shift, "dft_shift_error": value.dft_shift_error}
    if dft is not None:
        error = math.hypot(dft.correction.single_point_error, dft.correction.run_error)
        numbers = dft.result().numbers() | {"of_model": own}
        more = {"dft": numbers, "dft_shift": dft.correction.shift, "dft_shift_error": error}
    return own | {"paired": False, "axes": [], "names": []} | more


@override_advice(REMEDIES)
def check(file: LearnFile, with_dft: bool = False) -> int:
    """Check all that can be known before a calculation, or after one; returns the exit code."""
    plan, folder = make_plan(file), Folder(file)
    average, dft, labeller = file.settings.average, file.settings.dft, folder.labeller
    check_programs(file)
    try:
        labeller.code.check_import()
    except QuorumError as error:
        raise file.error("dft", str(error)) from error
    kelvins = ", ".join(f"{kelvin:g}" for kelvin in average.temperatures_K)
    logger.info(f"{file.path}: {average.aim} at {kelvins} K")
    logger.info(f"crystal: {_cell(plan)}; {plan.runs_in_words}")
    goal = goal_of(plan, folder)
    if plan.second:
        logger.info(f"second crystal: {_cell(plan.second)}; DFT: {_calculations(plan.second)}")
    for line in [*describe_alloy(file), *goal.method_lines, *goal.describe_reference()]:
        logger.info(line)
    settings = labeller.read_settings()
    names = ", ".join(settings.scripts | settings.data) or "no file"
    logger.info(f"DFT: {_calculations(plan)}; its settings are in {names}")
    if folder.labels.frames and (changes := labeller.changes()):
        logger.info(
            f"{few(changes)}: has changed; the next start compares one result, and may refuse it"
        )
    if file.settings.run.engine == "lammps" and not plugin.is_built():
        logger.info("LAMMPS: the first start builds pair_style quorum")
    n_done = 0 if folder.begins_anew else folder.labels.n_done
    n_least, n_most = least_calculations(goal), dft.calculations - n_done
    if with_dft:
        try:
            seconds = _try_dft(folder, plan)
        except NeedsUser as error:
            logger.info(f"needs manual action: {error}")
            return NEEDS_USER
        finally:
            labeller.close()
        times = [
            duration_words(np.ceil(n / dft.at_once) * seconds) for n in (n_least, max(0, n_most))
        ]
        logger.info(
            f"time of DFT, {dft.at_once} at once: {times[0]} for the {n_least} calculations that "
            f"are needed at least, {times[1]} for all that are allowed"
        )
    if goal.n_verifying and not folder.is_done:
        n_all = n_done + max(0, n_least - N_CHECKED) + goal.n_verifying
        text = f"verification: {goal.n_verifying} calculations of {len(plan.checked)} atoms"
        logger.info(
            text if n_all <= dft.calculations else f"{text}; allow {n_all} or more in all for it"
        )
    if n_least > max(0, n_most):
        logger.info(
            f"budget: {dft.calculations} calculations cannot reach the average; allow "
            f"{n_done + n_least} or more in [dft], and as a rule twice as many"
        )
        return STOPPED
    logger.info(
        f"budget: {n_done} of {dft.calculations} calculations are done, {n_least} more at least"
    )
    return CONVERGED


def _cell(plan: Plan) -> str:
    arrays = stated(plan.cell)
    for name, by_element in plan.alloy.stated.items() if plan.alloy else ():
        arrays[name] = np.array([*by_element.values()])
    name = "the sites of the alloy" if plan.alloy else plan.cell.get_chemical_formula()
    parts = [name, f"space group {symmetry_of(plan.cell)}"]
    parts += [f"{name} {few(f'{x:g}' for x in xs.ravel())}" for name, xs in arrays.items()]
    return ", ".join(parts if MOMENTS in arrays else [*parts, "no magnetic moments"])


def _calculations(plan: Plan) -> str:
    shapes = "one shape" if len(plan.cells) == 1 else f"{len(plan.cells)} shapes"
    text = f"cells of {len(plan.cells[0])} atoms in {shapes}"
    if K_POINTS not in plan.cells[0].info:
        return text
    n_meshes = sum(mesh_of(cell.info[K_POINTS]) is not None for cell in plan.cells)
    return f"{text}, {len(plan.cells[0].info[K_POINTS])} k-points (a mesh in {n_meshes})"


def _try_dft(folder: Folder, plan: Plan) -> float:
    """Calculate a cell with displaced atoms, as most are; returns its seconds."""
    rng = np.random.default_rng(0)
    cell = plan.alloy.arranged(plan.cells[0], rng) if plan.alloy else plan.cells[0]
    return time_calculation(folder.labeller, near_structures(cell, 3, rng)[-1]).seconds
