"""Judge the biases of a run by the actions of their PLUMED inputs."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from dataclasses import replace

from ..base.plumed_words import Action
from ..base.reasons import Kind, Reason
from .bias import Bias, Source
from .plumed import (
    CONVERGING,
    GROWING,
    MOVING,
    OF_REPLICAS,
    TIMES_FS,
    PlumedFacts,
    is_frozen,
    look_up,
    read_number,
)
from .run import Run
from .support import Support, Unsupported

ALL = ""  # the label that stands for all actions
CURE = "for metadynamics print rbias (CALC_RCT), and give --bias COLVAR:LABEL.rbias"


def add_biases(run: Run, biases: Collection[Bias]) -> Run:
    """Set the biases of a run, and register the unsupported actions in their PLUMED inputs.

    A PLUMED input that only monitors the run, without any force, does not count as a bias.
    """
    inputs = [facts for bias in biases for facts in bias.inputs]
    unsupported = [setting for facts in inputs for setting in _find_unsupported(facts)]
    unsupported += (setting for bias in biases for setting in _find_unread(bias, run))
    return replace(
        run,
        biases=tuple(bias for bias in biases if not _only_observes(bias, run)),
        sampling=run.sampling.add_unsupported(unsupported),
    )


def _find_unsupported(facts: PlumedFacts) -> Iterator[Unsupported]:
    """Yield an entry for each action of a PLUMED input whose effect cannot be accounted for.

    Each entry makes all averages doubtful, unless the user declares it harmless.
    """
    for action in facts.actions:
        entry = look_up(action.name)
        where = f"{action.name} in {facts.file}"
        if entry.support == Support.UNSUPPORTED:
            yield Unsupported(action.name, f"{where} {entry.meaning}")
        elif "DOSCORE" in action.keywords:
            yield Unsupported(action.name, f"{where} {look_up('METAINFERENCE').meaning}")
        elif "FLYING_GAUSSIAN" in action.keywords:
            yield Unsupported(action.name, f"FLYING_GAUSSIAN of {where} {OF_REPLICAS.meaning}")


def _find_unread(bias: Bias, run: Run) -> Iterator[Unsupported]:
    """Yield an unsupported setting for each input of a bias that cannot be read.

    Without its input, a moving restraint can look static. Nothing is yielded if the bias energy is
    zero in all frames, or for an input whose bias the engine never lets change.
    """
    column = run.table.get(bias.column)
    for facts in bias.inputs if not column or column.values.any() else ():
        if facts.is_updated and not facts.is_read:
            fact = f"{bias.name} may change with time, as its input {facts.file} cannot be read"
            yield Unsupported("plumed", fact, "put that file beside the run")


def _only_observes(bias: Bias, run: Run) -> bool:
    """Return whether PLUMED applied no force, according to both its input and the run."""
    column = run.table.get(bias.column)
    is_read = bool(bias.inputs) and all(facts.is_read for facts in bias.inputs)
    return is_read and not any(bias.list_actions()) and not (column and column.values.any())


def judge_changes(
    run: Run,
    biases: Collection[Bias],
    named: Collection[str] = (),
    normalised: Collection[str] = (),
) -> Run:
    """Add a doubt for each PLUMED bias that changes in time in a way that the weights ignore.

    These replace the doubts of an earlier call.

    Args:
        biases: All biases that acted, including removed ones.
        named: Labels of the PLUMED actions whose bias is removed.
        normalised: Labels of the actions that are reweighted with V − c(t), PLUMED's rbias.
    """
    if not any(facts.is_read for bias in biases for facts in bias.inputs):
        return run
    doubts = []
    for facts, action in list_changing(run, biases):
        entry = look_up(action.name)
        if not is_among(action, named if entry == CONVERGING else normalised):
            fact = (
                f"{action.name} in {facts.file} changes with time, but is taken for a static bias"
            )
            doubts.append(Reason(Kind.CHANGING_BIAS, fact, _advise(action)))
    earlier = run.doubts
    others = [doubt for doubt in earlier if doubt.kind != Kind.CHANGING_BIAS]
    return replace(run, doubts=(*dict.fromkeys(doubts), *others))


def _advise(action: Action) -> str:
    """Return the advice for a PLUMED action whose bias changes with time, by its kind of bias."""
    label = action.label or "LABEL"
    if look_up(action.name) == CONVERGING:
        return f"take it off by --bias COLVAR:{label}.bias"
    if look_up(action.name) == GROWING:
        return CURE.replace("LABEL", label)
    return "run with a bias that is held fixed, or --discard the frames in which it changes"


def is_among(action: Action, labels: Collection[str]) -> bool:
    """Return whether `labels` include the label of an action, or `ALL`.

    PLUMED numbers actions without a label, as in "@3". Any such number matches any such action.
    """
    if action.label:
        return ALL in labels or action.label in labels
    return any(label == ALL or label.startswith("@") for label in labels)


def list_changing(run: Run, biases: Collection[Bias]) -> list[tuple[PlumedFacts, Action]]:
    """List the PLUMED biases that change during the frames of a run, as pairs (input, action)."""
    return [
        (facts, action)
        for bias in biases
        for facts, action in bias.list_actions()
        if len(run.steps) and _changes(action, facts, bias, run)
    ]


def _changes(action: Action, facts: PlumedFacts, bias: Bias, run: Run) -> bool:
    """Return whether the bias of a PLUMED action still changes during the frames of a run.

    It does not if it is static, if its updates ended before the first frame, or if it gets no
    further hills.

    Args:
        facts: The PLUMED input that contains the action.
        bias: The bias of the run to which that input belongs.
    """
    if look_up(action.name) not in (GROWING, CONVERGING, MOVING) or not facts.is_updated:
        return False
    first_step = run.steps.min()
    if action.name == "MOVINGRESTRAINT":  # it stays as it is after its last step
        ends = [read_number(action, key, math.inf) for key in action.keywords if key[:4] == "STEP"]
        return bool(first_step < max(ends, default=math.inf))
    step_fs = TIMES_FS["ps"] if bias.source == Source.IPI else run.timestep_fs
    end_fs = read_number(action, "UPDATE_UNTIL", math.inf) * (facts.time_fs or math.inf)
    has_ended = first_step * (step_fs or 0.0) >= end_fs
    return not (has_ended or is_frozen(action, facts.actions, run.steps.max()))
