"""Check the scripts of a replica exchange in a dry run (a rehearsal), before its first step.

Each state is loaded in an instance of its own, which makes no step and writes no output. The first
and the last state also pass through a checkpoint, after their atoms were moved as a run moves them.
"""

from __future__ import annotations

import math
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from ..averages.exchange_condition import (
    EDGES,
    TILTS,
    LoadedSystem,
    can_keep_charges,
    find_differences,
    group_swapping,
)
from ..base.reasons import Kind, Reason, problem_in
from ..errors import QuorumError
from ..lammps import scripts
from ..lammps.loaded_system import describe_changes, describe_system, read_settings, take_snapshot
from ..lammps.replica import MORE, TYPE, Configuration, Replica, V, X
from ..migrations.stored_reasons import restored
from ..runs.lammps.barostats import list_pressures
from ..runs.lammps.fix_styles import Role
from ..runs.lammps.script import ON, Fix, Script
from .input import RemdFile
from .probe import is_on_all_ranks
from .surrogate_limits import judge_fixes

# --------------------------------------------------------------------------------------------------
# Compare the thermostats, barostats and moves that LAMMPS has been given with their states.

_ROUNDING = 1e-5  # relative; a formula in a command may have only six digits


def _refuse(fact: str, advice: str, level: str = "invalid") -> Reason:
    """Return a reason that says that the states sample the wrong ensemble; nothing is raised.

    Args:
        fact, advice: what is wrong, and how to correct it.
        level: "invalid" or "doubtful". Either refuses a new run, and marks a resumed one's results.
    """
    return Reason(Kind.WRONG_ENSEMBLE, fact, advice, level)


def judge_ensemble(
    script: Script, label: str, temperature_K: float, pressure_GPa: float | None, unit_GPa: float
) -> Iterator[Reason]:
    """Yield a reason for each way in which a state's fixes miss the ensemble of the exchanges.

    Args:
        label: name of the state, for messages.
        temperature_K, pressure_GPa: those of the state; the pressure is None at constant volume.
        unit_GPa: the unit of pressure of the script.
    """
    for fix in filter(_changes_composition, script.fixes.values()):
        yield _refuse(
            f"{fix.name} changes the composition, but exchanges know no chemical potentials",
            "take swaps that keep it, or run the temperatures one by one",
        )
    if isinstance(shared := script.one_seed, Reason):
        yield shared.but(advice=f"{shared.advice}, as $(ceil(v_seed/2))")
    problem = script.ensemble.problem
    thermostat_K = script.ensemble.temperature_K or temperature_K
    if not (problem or math.isclose(thermostat_K, temperature_K, rel_tol=_ROUNDING)):
        problem = f"the thermostat is at {thermostat_K:g} K"
    if problem:
        yield _refuse(f"{label}: {problem}", "sample a canonical ensemble at ${temperature}")
    yield from _judge_barostats(script, label, pressure_GPa, unit_GPa)


def _changes_composition(fix: Fix) -> bool:
    """Return whether a fix makes swaps that change the composition, as semi-grand ones do."""
    is_semi_grand = dict(pairwise(fix.args)).get("semi-grand") in ON
    return fix.has_role(Role.SWAPS) and (is_semi_grand or fix.is_bias)


def _judge_barostats(
    script: Script, label: str, pressure_GPa: float | None, unit_GPa: float
) -> Iterator[Reason]:
    """Yield a reason for each way in which the barostats of a script miss the state's pressure.

    Exchanges take PV for the work, which needs one pressure on all free edges, and no shear. If
    *pressure_GPa* is None, there must be no barostat. The arguments are as in `judge_ensemble`.
    """
    barostats = [x for x in script.fixes.values() if x.has_role(Role.BAROSTAT)]
    if pressure_GPa is None:
        for fix in barostats:
            yield _refuse(
                f"pressure_GPa is missing, but {fix.name} is a barostat",
                "give it in [state], and ${pressure} to the barostat",
            )
        return
    if not barostats:
        yield _refuse(
            f"{label} has pressure_GPa, but no barostat",
            "add one with ${pressure}, or leave the key out",
        )
    for fix in barostats:
        for component, pressure in list_pressures(fix, script).items():
            found_GPa = pressure * unit_GPa
            expected_GPa = pressure_GPa if component in EDGES else 0.0
            if not math.isclose(found_GPa, expected_GPa, rel_tol=_ROUNDING, abs_tol=1e-9):
                yield _refuse(
                    f"{label}: the barostat {fix.name} has {found_GPa:g} GPa on {component}, "
                    f"expected {expected_GPa:g} GPa",
                    "give ${pressure} to all free edges and 0 to all tilts, as exchanges know no "
                    "other stress",
                )


def judge_seeds(scripts: Sequence[Script]) -> Iterator[Reason]:
    """Yield a reason for each fix that has the same random numbers in two states."""
    seen: set[tuple[str, str]] = set()
    for fix in (fix for script in scripts for fix in script.fixes.values()):
        if not (seed := _find_seed(fix)):
            continue
        if (fix.identity, seed) in seen and fix.has_role(Role.SWAPS):
            fact = f"{fix.name} makes the same trials in several states"
            yield _refuse(fact, "write ${chain_seed}", "doubtful")
        elif (fix.identity, seed) in seen:
            fact = f"{fix.name} has the same noise in several states"
            yield _refuse(fact, "write ${seed}", "doubtful")
        seen.add((fix.identity, seed))


def judge_renewed_seeds(before: Script, after: Script) -> Iterator[Reason]:
    """Yield a reason for each fix that has the same seed *before* and *after* a checkpoint.

    Swaps continue their random numbers from a restart file.
    """
    for name, fix in before.fixes.items():
        seed = "" if fix.has_role(Role.SWAPS) else _find_seed(fix)
        if seed and name in after.fixes and seed == _find_seed(after.fixes[name]):
            fact = f"{fix.name} has the same noise after every checkpoint"
            yield _refuse(fact, "write ${seed}", "doubtful")


def _find_seed(fix: Fix) -> str:
    """Return the seed of a fix, or "" if it draws no random numbers."""
    place = fix.row.seed
    if fix.style == "quorum/swap":
        place = 2
    elif fix.has_langevin:
        place = fix.args.index("langevin") + 4
    elif fix.style == "press/langevin" and "temp" in fix.args:
        place = fix.args.index("temp") + 3
    return "" if place is None else "".join(fix.args[place : place + 1])


# --------------------------------------------------------------------------------------------------
# Judge the scripts of a replica exchange by what they do, before its first step.

_STRAIN = 1e-3  # of the free components of the box
_KICK = 1e-3  # in LAMMPS's unit of velocity


class Judgement(NamedTuple):
    """The result of a rehearsal, which the checkpoints of a run keep."""

    doubts: tuple[Reason, ...] = ()
    charges_stay: bool = False  # the states differ in their charges, which are not exchanged

    def as_json(self) -> dict[str, Any]:
        """Convert the judgement to a dictionary for the manifest of a checkpoint."""
        doubts = [[x.kind.value, x.fact, x.advice, x.level] for x in self.doubts]
        return {"doubts": doubts, "charges_stay": self.charges_stay}

    @classmethod
    def from_json(cls, content: Mapping[str, Any]) -> Judgement:
        """Restore a judgement from the result of `as_json`."""
        doubts = (restored(x, y, kind).but(advice=cure) for kind, x, cure, y in content["doubts"])
        return cls(tuple(doubts), content["charges_stay"])


class Observation(NamedTuple):
    """The facts about one state that the judgement needs."""

    script: Script
    system: LoadedSystem
    unit_GPa: float
    at_checkpoint: tuple[Reason, ...] = ()


def describe_repetition(changes: str) -> Reason:
    """Return the reason to distrust a script that alters the system again at each checkpoint.

    Args:
        changes: words for the parts of the system that it alters, such as "the step".
    """
    fact = f"the script changes {changes} again after every checkpoint"
    return Reason(Kind.WRONG_ENSEMBLE, fact, "move that command to `structure`", "invalid")


def observe(replica: Replica) -> Observation:
    """Read the settings, atoms and unit of pressure of a LAMMPS instance that ran the script."""
    script = read_settings(replica)
    return Observation(script, describe_system(replica, script), replica.units.pressure_GPa)


def rehearse(
    file: RemdFile, state: Replica, restart: Path, seeds: Sequence[int]
) -> Observation | QuorumError:
    """Try the script on a copy of a state, without steps or output, and report what it did.

    Args:
        state: the LAMMPS instance to copy.
        restart: LAMMPS restart file from which the copy starts.
        seeds: one value for ${seed}, or two. With two, the copy also passes through a checkpoint
            and runs the script again with the second.

    Returns:
        The observation, or the error if all ranks of the state have it. Other errors are raised.
    """
    try:
        with _open_copy(state, restart, seeds[0]) as replica:
            if not replica.step:  # so that a script which resets it is noticed
                replica.execute("reset_timestep 1")
            step = replica.step
            _run_without_output(file, replica)
            found = observe(replica)
            if replica.step != step:
                return found._replace(at_checkpoint=(describe_repetition("the step"),))
            if len(seeds) == 1:
                return found
            plain, moved = (replica.log.with_name(x) for x in ("plain", "moved"))
            replica.execute(f"write_restart {scripts.path_word(plain)}")
            replica.sort_ids()
            replica.put(_disturb(replica.configuration(), found.system), 1.0)
            replica.execute(f"write_restart {scripts.path_word(moved)}")
            replica.close()
            reasons = _judge_checkpoint(file, state, [moved, plain], seeds[1], found.script)
            return found._replace(at_checkpoint=reasons)
    except QuorumError as error:
        if state.comm.size > 1 and not is_on_all_ranks(error):
            raise
        return error


@contextmanager
def _open_copy(state: Replica, restart: Path, seed: int) -> Iterator[Replica]:
    """Start another instance of a state from a restart file, with its log in a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
        # only the first rank of LAMMPS opens files, but all must give the same commands
        replica = replace(state, log=Path(state.comm.bcast(folder), "log"))
        try:
            replica.read_restart(restart, seed)
            replica.check(str(restart))
            yield replica
        finally:
            replica.close()


def _run_without_output(file: RemdFile, replica: Replica) -> None:
    """Run the potential's commands and the script of a run.toml in *replica*, without output.

    Errors of LAMMPS raise `QuorumError`.
    """
    name = file.settings.lammps.script
    replica.run_potential()
    text = scripts.read_for_lammps(file.place, name, replica.label, edit=scripts.without_output)
    replica.run_text(text, name)
    replica.check(name)
    replica.keep_lists_whole()


def _judge_checkpoint(
    file: RemdFile, state: Replica, restarts: Sequence[Path], seed: int, script: Script
) -> tuple[Reason, ...]:
    """Run the script again as after a checkpoint, and return the reasons to distrust it.

    There are some if it fails, changes the system again, or repeats a seed; otherwise none.

    Args:
        state: the LAMMPS instance of which a copy is used.
        restarts: restart files; the first with which LAMMPS accepts the script is used.
        seed: the new value of ${seed}.
        script: the settings before the checkpoint, whose seeds are compared with the new ones.
    """
    for restart in restarts:
        try:
            with _open_copy(state, restart, seed) as replica:
                before = take_snapshot(replica)
                _run_without_output(file, replica)
                if changes := describe_changes(before, take_snapshot(replica)):
                    return (describe_repetition(changes),)
                return tuple(judge_renewed_seeds(script, read_settings(replica)))
        except QuorumError as error:
            if state.comm.size > 1 and not is_on_all_ranks(error):
                raise
            fact = f"the script fails after a checkpoint ({problem_in(error).fact})"
    advice = "let it run twice, and write ${chain_seed} for a seed that must stay"
    return (Reason(Kind.RUN_FAILS, fact, advice),)


def _disturb(configuration: Configuration, system: LoadedSystem) -> Configuration:
    """Return a copy of a configuration in which everything has changed that the run may change.

    Free atoms get other positions and velocities, atoms that may swap get other types, and the free
    components of the box are strained. *system* says which these are.
    """
    rows, box = configuration.rows.copy(), configuration.box.copy()
    rows[:, V] += _KICK * ~system.held
    # moving atoms may come to any place, also to that of a fixed atom
    is_moving = ~system.held.all(axis=1)
    places = np.random.default_rng(0).permutation(len(rows))
    rows[is_moving, X] = rows[places[is_moving], X] + _STRAIN
    groups = group_swapping(system.species, system.swaps)
    columns = np.array([TYPE, *range(MORE, rows.shape[1])])
    for group in np.unique(groups[groups >= 0]):
        atoms = np.flatnonzero(groups == group)
        rows[np.ix_(atoms, columns)] = rows[np.ix_(np.roll(atoms, 1), columns)]
    for k, name in enumerate(EDGES | TILTS):
        if name in system.cell_motion.free:
            box[3 + k] += _STRAIN * system.cell_A[0, 0]
    return Configuration(rows, box)


def judge(file: RemdFile, observations: Mapping[int, Observation], is_new: bool) -> Judgement:
    """Decide from the observed states whether exchanges between them sample correctly.

    Args:
        observations: the result of `rehearse` or `observe`, by the number of the state.
        is_new: whether no attempt was made yet. Otherwise charges have been exchanged already, and
            cannot stay with their states.
    """
    states = file.settings.states
    reasons: list[Reason] = []
    for s, x in observations.items():
        conditions = states.temperatures_K[s], states.pressures_GPa[s], x.unit_GPa
        reasons += [*judge_ensemble(x.script, x.system.label, *conditions), *x.at_checkpoint]
        if reasons:
            break
    if file.settings.potential.surrogate:
        for observation in observations.values():
            reasons += judge_fixes(observation.script)
    reasons += judge_seeds([x.script for x in observations.values()])
    systems = [x.system for x in observations.values()]
    charges = {x.charges_e.tobytes() for x in systems if x.charges_e is not None}
    is_ladder = is_new and bool(states.variables) and len(charges) > 1
    charges_stay = is_ladder and can_keep_charges(systems)
    reasons += find_differences(systems, charges_stay=charges_stay)
    return Judgement(tuple(dict.fromkeys(reasons)), charges_stay)
