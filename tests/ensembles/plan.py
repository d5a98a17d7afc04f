"""The states, the length and the questions of a combination, which all programs share."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE, STDOUT, Popen
from typing import NamedTuple

import hangs

from .exact import State
from .table import IN_IPI, Combination

GEOMETRY = Path(__file__).with_name("geometry.py")
# The programs of this Python come first, whether or not its environment is activated.
SEARCH_PATH = os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()])
PRESSURE_GPA = 0.5
LONG_ENOUGH = 100  # independent samples, by the correlation times that the set-up has
_LADDER = (1, 1.12, 1.25)  # factors on the temperature
_OTHER_TEMPERATURE = 1.06  # a factor, which changes the energy by 0.2 of its standard deviation
_WRONG_TEMPERATURE = 1.4

Solver = Callable[[Combination, State], list[dict[str, float]]]  # for the mean and each member
Environment = dict[str, str] | None


class Refusal(RuntimeError):
    """One of our drivers has refused to run a combination."""


class Question(NamedTuple):
    """One call of `quorum reweight`, and the exact answers to it."""

    words: list[str]
    # for each state in the output and each quantity: the averages of the mean and of each member
    exact: list[dict[str, list[float]]]
    may_refuse: bool = False  # the manual says that the files of this run cannot answer it


class Handover(NamedTuple):
    """How the files of a run are given to `quorum reweight`."""

    words: list[str]
    columns: list[str]  # quantities that are averaged without --observable
    trajectory: list[str]  # further words for the `functions`
    functions: list[str]  # of geometry.py
    knows_pressure: bool = True
    knows_energy: bool = True  # False if a bias of the step before is in it, and in no file
    origin: tuple[str, ...] = ()  # further words for --at-temperature


def list_states(combination: Combination, chemical_potential_eV: float) -> list[State]:
    """Return the states that a run samples, from the first one on."""
    edges = {"none": "", "aniso": "xyz", "berendsen": "iso", "piston": "iso"}
    arrangements = {"none": "one", "swaps": "canonical", "learned": "canonical"}.get(
        combination.moves, "semi-grand"
    )
    first = State(
        float(combination.temperature),
        0.0 if combination.barostat == "none" else PRESSURE_GPA,
        edges.get(combination.barostat, combination.barostat),
        arrangements,
        chemical_potential_eV if arrangements == "semi-grand" else 0.0,
    )
    if combination.exchange == "pressures":
        return [first._replace(pressure_GPa=x * PRESSURE_GPA) for x in (1, 1.5)]
    if combination.exchange in ("hamiltonians", "force-weights"):
        return [first, first._replace(scale=1.15)]
    if combination.exchange == "windows":
        return [first, first]
    n_states = 1 if combination.exchange == "none" else 2
    if combination.stages == "two-temperatures":
        n_states = 2
    if combination.exchange in ("temper", "temper-swaps"):
        n_states = 3
    temperatures_K = [round(first.temperature_K * x) for x in _LADDER[:n_states]]
    return [first._replace(temperature_K=x) for x in temperatures_K]


def _solve_scaled(combination: Combination, state: State, solve: Solver) -> list[dict[str, float]]:
    """Return the averages of a scaled potential, from the plain one at a lower T and P."""
    scale = state.scale
    lower = {
        "temperature_K": state.temperature_K / scale,
        "pressure_GPa": state.pressure_GPa / scale,
    }
    factors = {"energy": scale, "bulk_modulus": scale, "thermal_expansion": 1 / scale}
    rows = solve(combination, state._replace(**lower, scale=1.0))
    return [{name: factors.get(name, 1) * value for name, value in row.items()} for row in rows]


def count_samples(combination: Combination) -> int:
    """Return the least number of independent samples that each state of a run gets."""
    if combination.length == "short":
        return 8
    is_dear = combination.exchange != "none" or combination.beads != "1"
    is_dear |= combination.program in IN_IPI and combination.barostat != "none"
    return 130 if is_dear else 200


def count_frames_per_sample(combination: Combination) -> int:
    return 2 if combination.stride == "sparse" else 4


def repeats_temperature(combination: Combination) -> bool:
    """Return whether the user gives the right --temperature, although the files state it."""
    has_one = combination.exchange == "none" and combination.stages != "two-temperatures"
    return has_one and combination.options == "redundant" and combination.mistake == "none"


def list_questions(
    combination: Combination,
    handover: Handover,
    states: Sequence[State],
    solve: Solver,
) -> list[Question]:
    """Return what a user asks of a run."""
    words, first = [*handover.words], states[0]
    if combination.mistake == "wrong-temperature":
        words += ["--temperature", f"{_WRONG_TEMPERATURE * first.temperature_K:g}"]
        first = first._replace(temperature_K=_WRONG_TEMPERATURE * first.temperature_K)
        states = [first]
    varied = {"pressures": "pressure", "hamiltonians": "potential"}
    each = ["--each", varied.get(combination.exchange, "temperature")] if len(states) > 1 else []

    def ask(
        more: list[str], quantities: list[str], at: Sequence[State], may_refuse: bool = False
    ) -> Question:
        solutions = (_solve_scaled(combination, state, solve) for state in at)
        exact = [{x: [row[x] for row in rows] for x in quantities} for rows in solutions]
        return Question([*words, *more], exact, may_refuse)

    def name(*observables: str) -> list[str]:
        return [word for x in observables for word in ("--observable", x)]

    if not handover.knows_energy:
        others = [x for x in handover.columns if x != "energy"]
        return [ask(each, others, states), ask(name("pe"), ["energy"], states, may_refuse=True)]
    questions = [ask(each, handover.columns, states)]
    if handover.functions:
        functions = name(*(f"{GEOMETRY}:{x}" for x in handover.functions))
        questions.append(ask([*each, *handover.trajectory, *functions], handover.functions, states))
    is_open = first.arrangements == "semi-grand"
    lacks_pressure = bool(first.edges) and not handover.knows_pressure
    if combination.beads == "1":
        heat = ["heat_capacity"]
        questions.append(ask([*each, *name(*heat)], heat, states, is_open or lacks_pressure))
    if combination.beads == "1" and states[-1].scale == 1:
        other = first._replace(temperature_K=round(_OTHER_TEMPERATURE * first.temperature_K))
        more = [*handover.origin, "--at-temperature", f"{other.temperature_K:g}"]
        if combination.exchange == "pressures":
            more += ["--at-pressure", f"{first.pressure_GPa:g}"]
        questions.append(ask(more, handover.columns, [other], is_open or lacks_pressure))
    if first.edges:
        moduli = ["bulk_modulus"]
        if combination.beads == "1" and not is_open:
            moduli.append("thermal_expansion")
        has_fixed_edge = first.edges not in ("iso", "xyz")
        questions.append(
            ask([*each, *name(*moduli)], moduli, states, has_fixed_edge or lacks_pressure)
        )
    return questions


def make_environment() -> dict[str, str]:
    """Return an environment in which a child can import the model."""
    paths = filter(None, [os.environ.get("PYTHONPATH"), str(GEOMETRY.resolve().parents[1])])
    return {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}


def start_program(words: Sequence[str], folder: Path, env: Environment = None) -> Popen[str]:
    env = {**(env or os.environ), "PATH": SEARCH_PATH}
    return Popen(words, cwd=folder, env=env, text=True, stdout=PIPE, stderr=STDOUT)


def finish_programs(*processes: Popen[str]) -> None:
    """Wait for programs in turn. If one fails, end the others and raise `RuntimeError`."""
    with ExitStack() as stack:
        for process in processes:
            stack.enter_context(process)
            stack.callback(process.kill)
        for process in processes:
            said = hangs.communicate(process, 300)[0]
            errors = [line for line in said.splitlines() if line.startswith("error:")]
            if process.returncode == 2 and errors:
                raise Refusal(errors[-1])
            if process.returncode:
                raise RuntimeError(f"{process.args}: {said[-600:]}")


def run_program(words: Sequence[str], folder: Path, env: Environment = None) -> None:
    finish_programs(start_program(words, folder, env))
