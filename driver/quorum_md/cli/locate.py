"""``quorum reweight --locate``: the temperature or the pressure of a transition."""

import argparse
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from ..analysis.transitions import Transition, report_of_transitions, transitions_of
from ..averages.result_rows import rounded
from ..base.text_table import aligned
from ..errors import QuorumError
from ..figures import save
from ..figures.transition import transition_figure
from ..runs.run import Run
from . import write_report
from .html.reweight import positions_page
from .output_options import asks_for_page, write_page
from .table import wrapped

_OF_AVERAGES = "at_temperature at_pressure function direct order explain table record".split()


def check_options(args: argparse.Namespace) -> None:
    """Raise `QuorumError` for options that have no meaning with --locate, or without it."""
    is_asked = args.locate is not None
    for name in _OF_AVERAGES if is_asked else ("part", "between"):
        if getattr(args, name):
            option = f"--{name.replace('_', '-')}"
            raise QuorumError(
                f"{option}: does not go with --locate; run the command once for each"
                if is_asked
                else f"{option}: is an option of --locate; give that too, or leave it out"
            )


def run_locate(args: argparse.Namespace, runs: Sequence[Run], reading: Mapping[str, Any]) -> int:
    """Locate transitions, and print or write them; returns the exit code."""
    transitions = transitions_of(
        runs,
        args.observable or (),
        args.locate,
        parts=args.part or (),
        each=args.each,
        between=args.between,
        trajectories=args.trajectory or (),
        units=args.units,
        timestep_fs=args.timestep,
        reading=reading,
        per_atom=args.per_atom,
        per_molecule=args.per_molecule,
    )
    if args.plot is not None:
        save(transition_figure(transitions), args.plot)
    if asks_for_page(args):
        write_page(args, positions_page(transitions, runs))
    is_missed = args.require is not None and not all(
        x.verdict == "ok" and np.fmax(x.sampling_error, x.model_error_or_bound) <= args.require
        for x in transitions
    )
    if args.json and write_report(args.json, report_of_transitions(transitions, args.each)):
        return int(is_missed)
    lines = [line for x in transitions for line in _lines(x, names_state=bool(args.each))]
    notes = (note for x in transitions for note in x.notes if args.verbose or note not in x.details)
    lines += wrapped([*dict.fromkeys(notes)])
    print("\n".join(lines).rstrip())
    if args.require is not None:
        print(f"required ± {args.require:g}: {'not reached' if is_missed else 'reached'}")
    return int(is_missed)


def _lines(transition: Transition, names_state: bool) -> list[str]:
    """The observable at each state, and then the transition with its reasons."""
    is_isobar, unit = transition.temperature_K is None, transition.unit
    quantity = "/".join(filter(None, [transition.observable, transition.observable_unit]))
    rows = [["T/K" if is_isobar else "P/GPa", quantity, "± sampling", "overlap with the next"]]
    overlaps = [f"{100 * overlap:.0f} %" for overlap in transition.overlaps]
    points = transition.curve[np.isin(transition.curve[:, 0], transition.states)]
    for (x, mean, error), overlap in zip(points, [*overlaps, "–"], strict=True):
        rows.append([f"{x:g}", *rounded(mean, error, np.nan, np.nan)[:2], overlap])
    title = transition.origin.name
    if names_state and is_isobar:
        title += f", at {transition.pressure_GPa:g} GPa"
    elif names_state:
        title += f", at {transition.temperature_K:g} K"
    facts = []
    if transition.passes:
        facts.append(
            "passed {} times in one direction and {} in the other".format(*transition.passes)
        )
    if transition.half_width:
        facts.append(f"smoothed over ± {transition.half_width:.3g} {unit}")
    details = [f"  {line}" for line in ("; ".join(facts), *transition.reasons) if line]
    return [*aligned(rows, n_left=0), "", f"{title}:", f"  {transition}", *wrapped(details), ""]
