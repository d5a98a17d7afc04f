"""Describe a LAMMPS instance as the `LoadedSystem` of `averages.exchange_condition`."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from ..averages.exchange_condition import LoadedSystem, Mask, Swaps
from ..base.arrays import Array
from ..errors import few
from ..runs.lammps.barostats import describe_cell_motion
from ..runs.lammps.fix_styles import UNKNOWN_STYLE, Role
from ..runs.lammps.held_atoms import find_held_axes
from ..runs.lammps.log import read_script_of_state
from ..runs.lammps.script import OF_TIME, Fix, Script, number_of, values_of
from .echo import read_echo
from .replica import MORE, TYPE, Replica, V, X

# --------------------------------------------------------------------------------------------------
# The system of a LAMMPS instance at one moment, to tell what a script has done to it.

_ROUNDING = 1e-9  # LAMMPS converts the positions in a tilted box to fractions and back


class Snapshot(NamedTuple):
    """Everything in a restart file that the dynamics continues from."""

    step: int
    box: Array  # (9,) as in `Configuration`
    rows: Array  # (n, M) as in `Configuration`
    groups: Array  # (n,) a bit for each group of an atom
    masses_Da: tuple[float, ...]  # of the types


def take_snapshot(replica: Replica) -> Snapshot:
    """Return the current system of a replica that has atoms; all its ranks must call this."""
    configuration = replica.configuration()
    groups = replica.gather(replica.local("mask"))
    masses_Da = replica.read_masses_Da()
    return Snapshot(replica.step, configuration.box, configuration.rows, groups, masses_Da)


def convert_box(box: Array) -> Array:
    """Convert a box (9,), as in `Configuration`, to a cell (3, 3) with the vectors as columns."""
    cell_A = np.diag(box[3:6] - box[:3])
    cell_A[np.triu_indices(3, 1)] = box[6:]
    return cell_A


def describe_changes(before: Snapshot, after: Snapshot) -> str:
    """Name what differs between two snapshots, as "the box, the velocities"; "" if nothing."""
    if before.rows.shape != after.rows.shape:
        return "the number of atoms"

    def differ(columns: int | slice) -> bool:
        """Return whether these columns of the atoms' rows have changed by more than rounding."""
        return not np.allclose(before.rows[:, columns], after.rows[:, columns], _ROUNDING, 1e-12)

    shifts_A = after.rows[:, X] - before.rows[:, X]
    shifts = np.linalg.solve(convert_box(before.box), shifts_A.T)
    is_strained = not np.allclose(before.box, after.box, _ROUNDING, _ROUNDING)
    changes = {
        "the step": before.step != after.step,
        "the box": is_strained,
        "the positions": not is_strained and np.abs(shifts - np.rint(shifts)).max() > _ROUNDING,
        "the velocities": differ(V),
        "the types": differ(TYPE),
        "the charges or other properties of atoms": differ(slice(MORE, None)),
        "the masses": before.masses_Da != after.masses_Da,
        "the atoms of a group": not np.array_equal(before.groups, after.groups),
    }
    return few(name for name, is_changed in changes.items() if is_changed)


class ScriptWatch:
    """Compares the system before and after the scripts of every `Replica.build`."""

    def __init__(self, replica: Replica) -> None:
        """Install the two hooks of `replica` that run before and after its scripts."""
        self.changes = ""  # those of the last build
        self.replica = replica
        replica.before_scripts = self._remember
        replica.before_set_up = self._compare

    def _remember(self) -> None:
        """Store a snapshot of the system as the restart file has it, before the scripts run."""
        self._before = take_snapshot(self.replica)

    def _compare(self) -> None:
        """Set `changes` to what the scripts have altered since `_remember`; "" if nothing."""
        self.changes = describe_changes(self._before, take_snapshot(self.replica))


# --------------------------------------------------------------------------------------------------
# A LAMMPS instance in the terms of `averages.exchange_condition`.

_VALUE = "quorum_value"


def read_settings(replica: Replica) -> Script:
    """Parse the commands in a replica's log, and evaluate the variables that are constant.

    Only variables that scale the potential or that a fix uses are evaluated, and none that depends
    on time. All ranks of the replica must call this.
    """
    replica.lmp.flush_buffers()
    script = read_script_of_state(replica.log) if replica.comm.rank == 0 else None
    script = replica.comm.bcast(script)
    scales = script._scales()
    used = [x for fix in script.fixes.values() for x in fix.args if not fix.is_idle]
    variables = dict(script.variables)
    for word in dict.fromkeys(x for x in (*scales, *used) if x.startswith("v_")):
        if not OF_TIME.search(script.expand(word)):
            value = replica.evaluate_factor(word, _VALUE)
            if word in scales or math.isfinite(value):
                variables[word] = value
    return replace(script, variables=variables)


def describe_system(replica: Replica, script: Script) -> LoadedSystem:
    """Describe the atoms, constraints, swaps and cell motion of a replica.

    The replica must have run its dynamics script, which `read_settings` parses into `script`. All
    its ranks must call this.
    """
    configuration = replica.configuration()
    types = configuration.rows[:, TYPE].astype(int)
    selector = _Selector(replica)
    if "rmass" in replica.optional:
        masses_Da = replica.gather(replica.local("rmass"))
    else:
        masses_Da = np.array(replica.read_masses_Da())[types - 1]
    has_fixed_charges = "q" in replica.optional and not any(
        fix.has_role(Role.CHARGES) or (fix.style.startswith("adapt") and "charge" in fix.args)
        for fix in script.fixes.values()
    )
    return LoadedSystem(
        replica.label,
        np.char.add("type ", types.astype(str)),
        masses_Da,
        configuration.rows[:, X] - configuration.box[:3],
        convert_box(configuration.box),
        describe_cell_motion(script),
        _find_held(script, selector, configuration.rows[:, V]),
        tuple(x for fix in script.fixes.values() for x in _list_swaps(fix, replica, selector)),
        replica.gather(replica.local("q")) if has_fixed_charges else None,
        tuple(configuration.box[:3].tolist()),
    )


class _Selector:
    """Finds the atoms on which a fix acts."""

    def __init__(self, replica: Replica) -> None:
        """Read from the replica's log which of its groups are dynamic."""
        self.replica = replica
        groups = (words for words in read_echo(replica) if words[0] == "group")
        self._dynamic = {words[1] for words in groups if words[2:3] == ["dynamic"]}

    def select(self, fix: Fix) -> Mask:
        """Return a mask (N,) of the atoms that are in the group of `fix`, and in its region if any.

        A dynamic group counts as all atoms, since any atom may enter it.
        """
        from lammps import LMP_VAR_ATOM

        replica = self.replica
        formula = f"gmask({'all' if fix.group in self._dynamic else fix.group})"
        if region := dict(pairwise(fix.args)).get("region"):
            formula += f"*rmask({region})"
        replica.execute(f"variable quorum_selected atom {formula}")
        extract = replica.lmp.numpy.extract_variable
        values = replica.get(lambda: extract("quorum_selected", "all", LMP_VAR_ATOM))
        return replica.gather(np.zeros(0) if values is None else values) != 0


def _find_held(script: Script, selector: _Selector, velocities: Array) -> Mask:
    """Return a mask (N, 3) of the atomic coordinates that the dynamics cannot change.

    A coordinate is fixed if no fix integrates its atom, or if a fix such as `setforce` removes its
    force and its entry in `velocities` (N, 3) is zero. A fix of unknown style is assumed to
    integrate.
    """
    fixes = script.fixes.values()
    held = np.ones(velocities.shape, dtype=bool)
    for fix in (x for x in fixes if x.has_role(Role.INTEGRATOR) or x.row is UNKNOWN_STYLE):
        held[selector.select(fix)] = False
    for fix in (x for x in fixes if find_held_axes(x)):
        # the axes of a plane or line are only counted there, and the velocities tell them
        axes = find_held_axes(fix) if fix.style == "setforce" else [0, 1, 2]
        held[:, axes] |= selector.select(fix)[:, None] & (velocities[:, axes] == 0)
    return held


def _list_swaps(fix: Fix, replica: Replica, selector: _Selector) -> Iterator[Swaps]:
    """Yield each set of atom types that a fix exchanges, with the atoms that it may choose.

    A fix with the keyword `pairs` gives one set for each pair of non-zero weight. Nothing is
    yielded if the fix is no swap fix, or makes no trials.
    """
    if not fix.has_role(Role.SWAPS) or number_of(fix.args[1], {}) == 0:  # no trials
        return

    def name(word: str) -> str:
        """Return "type 2", for example, for an atom type given by its number or its label."""
        number = word if word.isdecimal() else f"label2type(atom,{word})"
        return f"type {replica.evaluate_factor(number, _VALUE):g}"

    n_types = int(replica.lmp.extract_setting("ntypes"))
    sets = [values_of(fix, "types") or tuple(str(k + 1) for k in range(n_types))]
    if words := values_of(fix, "pairs"):
        pairs = zip(words[::3], words[1::3], words[2::3], strict=True)
        sets = [(first, second) for first, second, weight in pairs if number_of(weight, {})]
    atoms = selector.select(fix)
    for types in sets:
        yield Swaps(atoms, tuple(map(name, types)))
