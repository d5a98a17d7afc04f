"""The jobs that sample one phase at one state, and their further attempts after a failure."""

from __future__ import annotations

from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.members import WITH_MEMBERS_IN_RUN, WITHOUT_MEMBERS
from ...lammps.stability import PhaseChanged, change_by
from ..blocks.store import Block, has_fixed_fraction, pack_frames
from ..system.grid import State, find_dilute_fraction
from ..system.phase import Phase
from .box import Box, JobContext
from .chemistry.swaps import changes_eV
from .lengths import count_first_steps
from .restraint import OrderRestraint, may_restrain
from .start import has_cavity, ideal_frame, relax_volume
from .state_dynamics import StateDynamics

_PACKED_FRAMES = 20  # of the first block of a state, for a pair potential
LOOSER = 1.11  # factor on the lengths of a melt whose first start has failed or extrapolated
_N_CHANGED, _N_CHANGING = 12, 2  # atoms whose element is changed on trial; blocks that end so
_TOO_ABRUPT = Kind.RUN_FAILS, Kind.BOILS, Kind.COLLAPSES  # may come from the change of elements
COMPOSITION = "composition"  # the kind of the blocks of `run_at_composition`
SOLUTE = "solute-"  # begins those of `run_with_solute`, before the element
_ORDER_TEST = "trial"  # the kind of an attempt that only tests the order of a crystal


def run_state(
    context: JobContext, state: State, number: int, n_steps: int, start: Block | None
) -> Block:
    """Run a block, from the end of `start` or else from the ideal sites.

    A block of number 0 settles first, and so does one whose start "is_shared" with another. Raises
    `QuorumError` if LAMMPS refuses the potential; what goes wrong in the dynamics is the block's
    "change".
    """
    phase = context.store.phase
    if not number and _tests_order_first(phase, state):
        trial = attempt(context, state, number, 0, None, kind=_ORDER_TEST)
        block = trial if trial["change"] else attempt(context, state, number, n_steps, start)
        return {**block, "steps": block["steps"] + (0 if trial["change"] else trial["steps"])}
    if not number and start and _inherits_cavity(phase, start):
        fresh = run_state(context, state, number, n_steps, None)
        if not fresh["change"]:
            return fresh
        cooled = _run_from(context, state, number, n_steps, start)
        return {**cooled, "steps": fresh["steps"] + cooled["steps"]}
    return _run_from(context, state, number, n_steps, start)


def _inherits_cavity(phase: Phase, start: Block) -> bool:
    """Return whether a melt would begin with a bubble, which may outlast all its blocks.

    The melts of compounds and molecules may have such holes by their structure.
    """
    is_dense = phase.is_solution or len(phase.counts) == 1
    may_close = phase.is_melt and phase.freedom != "fixed" and not (phase.molecule or phase.shared)
    return may_close and is_dense and has_cavity(Frame.last_of(start))


def _run_from(
    context: JobContext, state: State, number: int, n_steps: int, start: Block | None
) -> Block:
    """Run a block, and repeat it in another way after a failure that this may cure."""
    phase = context.store.phase
    is_restrained = bool(start and start.get("is_restrained"))
    is_fixed = bool(start and has_fixed_fraction(start))
    block = attempt(
        context, state, number, n_steps, start, is_restrained=is_restrained, is_fixed=is_fixed
    )
    if (
        kind_of(block["change"]) == Kind.ORDERS
        and not is_restrained
        and may_restrain(context, state)
    ):
        again = attempt(context, state, number, n_steps, start, is_restrained=True)
        block = {**block, **again, "steps": block["steps"] + again["steps"]}  # with the product
    if start and start.get("is_borrowed") and kind_of(block["change"]) in _TOO_ABRUPT:
        again = run_state(context, state, number, n_steps, None)
        return {**again, "steps": block["steps"] + again["steps"]}
    scale = 1.0
    can_loosen = start is None and phase.is_melt and phase.freedom != "fixed" and not phase.molecule
    has_failed = kind_of(block["change"]) in (Kind.FREEZES, Kind.RUN_FAILS, Kind.BOILS)
    if can_loosen and (has_failed or (not block["change"] and block["outside"])):
        # A salt expands by a third on melting. At the volume of its crystal it freezes again, or is
        # heated to pressures that its model has not seen, or overshoots when it is released.
        scale = LOOSER
        again = attempt(context, state, number, n_steps, None, scale)
        kept = again if has_failed or not again["change"] else block
        block = {**kept, "steps": block["steps"] + again["steps"]}
    if phase.is_melt and kind_of(block["change"]) == Kind.NO_SWAPS:
        # a new box, as rare swaps may have left the old one far from its composition
        again = attempt(context, state, number, n_steps, None, scale, is_fixed=True)
        block = {**again, "steps": block["steps"] + again["steps"]}
    if block["change"] and start is None and phase.is_melt:
        return {**block, "may_repeat": True}
    return block


def _needs_order_test(phase: Phase, state: State) -> bool:
    """Return whether a state is a perfect ordered crystal, which swaps might disorder."""
    return phase.is_ordered and not (phase.has_swaps_at(state.fraction) or phase.parent)


def _tests_order_first(phase: Phase, state: State) -> bool:
    """Return whether that test precedes the first block. Most candidates fail it."""
    return _needs_order_test(phase, state) and phase.has_short_states and phase.table.candidate


def run_with_order(
    context: JobContext, state: State, number: int, n_steps: int, start: Block, kind: str
) -> Block:
    """Run a block of an ordered phase that is held at the part of its order that `kind` names."""
    return attempt(context, state, number, n_steps, start or None, kind=kind)


def run_at_composition(
    context: JobContext, state: State, number: int, n_steps: int, start: Block
) -> Block:
    """Run a block of an alloy whose swaps hold it near the "targets" of `start`.

    These are fractions of its elements in alphabetical order, as are the "fractions" of the block.
    It settles first, and finds a μ if `start` has none.
    """
    block = attempt(context, state, number, n_steps, start, kind=COMPOSITION)
    return {**block, "targets": start["targets"], "state": np.array(state)}


def run_with_solute(
    context: JobContext, state: State, number: int, n_steps: int, _: Block, kind: str
) -> Block:
    """Run a block of a line with a few antisites of the element in `kind`, which swaps keep."""
    phase = context.store.phase
    target = find_dilute_fraction(phase, phase.axis.index(kind.removeprefix(SOLUTE)))
    try:
        block = attempt(context, state._replace(fraction=target), number, n_steps, None, kind=kind)
    except QuorumError as error:  # the line itself needs no swaps
        block = {"change": change_by(error), "steps": 0}
    return {**block, "target": target, "second_element": phase.axis[1]}


def attempt(
    context: JobContext,
    state: State,
    number: int,
    n_steps: int,
    start: Block | None,
    scale: float = 1.0,
    kind: str = "state",
    is_restrained: bool = False,
    is_fixed: bool = False,
) -> Block:
    """Run a block. Without `start`, the lengths of the box at rest are multiplied by `scale`.

    A solution that `is_fixed` makes no swaps.
    """
    if context.failure:
        return {"change": context.failure, "steps": 0}
    phase, generator = context.store.phase, context.generator(kind, state, number)
    frame = ideal_frame(context, state, generator) if start is None else Frame.last_of(start)
    is_first = kind == "state" and not number
    folder = context.store.folder("state" if kind == _ORDER_TEST else kind, state)
    log = folder / ("log.lammps" if is_first else f"log-{number}.lammps")
    label = f"{phase.name} at {state.words(phase, context.system)}"
    with Box(context, label, log, frame) as box:
        _switch_members(box, False)
        box.set_up()
        if start is None:
            relax_volume(box, state)
        if scale != 1:
            box.scale(scale)
        run = StateDynamics(box, state, generator, start, is_fixed, kind)
        try:
            run.begin(start)
            if is_restrained and run.swaps:
                run.restraint = OrderRestraint(box, run.swaps)
            if kind == _ORDER_TEST:
                run.test_order()
                block: dict[str, Any] = {"change": ""}
            else:
                block = _sample(run, kind, number, n_steps, start)
        except (PhaseChanged, QuorumError) as error:
            block = {"change": change_by(error)}
            if context.system.may_adopt and block["change"].kind in (Kind.TRANSFORMS, Kind.ORDERS):
                block |= run.observe_product()
        block |= {"steps": box.step}
    if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block


def _sample(
    run: StateDynamics, kind: str, number: int, n_steps: int, start: Block | None
) -> dict[str, Any]:
    """Settle a run that has begun, and return its block; raises `PhaseChanged`."""
    box = run.box
    phase = run.phase
    is_first = kind == "state" and not number
    if is_first or start is None:
        run.settle(True)
    elif kind == COMPOSITION and start:
        run.settle("mu_eV" not in start)
    elif start and start.get("is_shared"):
        run.settle(False)
    # the first block of a melt decides on its swaps, and later ones keep to that
    run.needs_swaps = is_first or kind != "state" or not phase.is_melt
    _switch_members(box, True)
    if is_first and run.lacks_swaps:
        n_steps = max(n_steps, count_first_steps(phase, lacks_swaps=True))
    block = run.record(n_steps)
    if is_first and not phase.molecule and (phase.is_melt or not run.has_swaps):
        block |= pack_frames(run.frames[:: -(-len(run.frames) // _PACKED_FRAMES)])
    block |= box.outside(box.step - block["recorded_steps"])
    if kind == "state" and number < _N_CHANGING and phase.transmutations:
        block["transmutations_eV"] = _transmutations_eV(box)
    if (
        is_first
        and _needs_order_test(phase, run.state)
        and not _tests_order_first(phase, run.state)
    ):
        _switch_members(box, False)
        run.test_order()
    return block


def _switch_members(box: Box, are_due: bool) -> None:
    """Say whether the members that do not drive are to be evaluated in the following rows."""
    if box.potential.needs_centring:
        box.do(WITH_MEMBERS_IN_RUN if are_due else WITHOUT_MEMBERS)


def _transmutations_eV(box: Box) -> Array:
    """(transmutations, 2, 2) mean energy and its variance for each, forward and backward."""
    found = []
    for *elements, atoms, _ in box.context.store.phase.transmutations:
        old, new = box.context.types_of(elements).tolist()
        options = _N_CHANGED, atoms, box.potential.needs_centring
        both = [changes_eV(box, a, b, *options) for a, b in ((old, new), (new, old))]
        # an element may have a single atom
        variance = max(
            (direction.var(ddof=1) for direction in both if len(direction) > 1), default=1.0
        )
        found.append([(direction.mean(), variance / len(direction)) for direction in both])
    return np.array(found)
