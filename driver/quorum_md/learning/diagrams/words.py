"""The rounds of a diagram as text."""

from __future__ import annotations

from pathlib import Path

from ...averages.result_rows import rounded
from ..common.loop import model_of
from .state import ENDED, DiagramRounds
from .verified import VerifiedDiagram

_MOST_TOLD = 6  # values in the lines of a round


def lines_of(state: DiagramRounds, number: int) -> list[str]:
    """A round, counted from 1, with its errors on held-out structures."""
    entry, most = state.rounds[number - 1], state.file.settings.dft.calculations
    lines = [f"round {number}: {entry.n_calculations} of {most} DFT calculations"]
    for name, fit in entry.fits.items():
        errors = f"{fit.energy_meV:.1f} meV/atom, forces by {fit.force_part:.0%}"
        lines.append(f"  {name}: held-out energies are off by {errors}")
    if entry.halted_part:
        lines.append(f"  {entry.halted_part:.0%} of the short runs were halted")
    if entry.guesses_K and not (number > 1 and state.rounds[number - 2].found_K):
        lines.append(
            "  rough guess: the crystals melt between {:g} and {:g} K".format(*entry.range_K)
        )
    return lines


def value_lines(verified: VerifiedDiagram) -> list[str]:
    """The verified values beside those of the committee."""
    found = verified.verification
    n_points, results = verified.n_single_points, [*found.results.items()]
    lines = [f"  verification: {n_points} single points; forces are off by {found.force_error:.0%}"]
    for name, x in results[:_MOST_TOLD]:
        value, error, _ = rounded(x.mean, x.sampling_error, float("nan"), 0.0)
        shift = f"{x.shift:+.2g}" if abs(x.shift) < 10 else f"{x.shift:+.0f}"
        apart = f"{shift} {x.unit} from the committee"
        lines.append(f"  {name}: {value} ± {error} {x.unit}, {apart}; {x.verdict}")
    if len(results) > _MOST_TOLD:
        lines.append(f"  and {len(results) - _MOST_TOLD} more")
    return lines


def describe_outcome(state: DiagramRounds, n_done: int, n_usual: int, method: str = "DFT") -> str:
    """Say where the work stands after `n_done` calculations, of about `n_usual` without refits."""
    file = state.file
    if state.rounds and state.last.stage == ENDED:
        model = model_of(Path(file.settings.output.folder), state.n_verified or len(state.rounds))
        outcome = (
            f"not reached: {state.last.problem}"
            if state.last.problem
            else f"reached: the diagram is verified against {method}"
        )
        return f"{outcome}\nThe committee is {model}, after {n_done} DFT calculations."
    if n_done >= (most := file.settings.dft.budget):
        spent = f"all {most} DFT calculations are spent"
        if n_done > most:
            spent = f"{n_done} DFT calculations are done, and the budget is {most}"
        return f"not reached: {spent}; give calculations = {n_done + n_usual} in [dft]"
    advice = f"resume with `quorum phases {file.path}`"
    return f"not reached yet, after {n_done} DFT calculations; {advice}"
