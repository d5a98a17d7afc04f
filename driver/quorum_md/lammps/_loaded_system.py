"""A LAMMPS instance in the terms of `_physics.exchange_condition`."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise

import numpy as np

from .._physics.exchange_condition import LoadedSystem, Mask, Swaps
from ..arrays import Array
from ..runs.lammps._barostats import describe_cell_motion
from ..runs.lammps._fix_styles import UNKNOWN_STYLE, Role
from ..runs.lammps._held import _find_held_axes
from ..runs.lammps.log import _read_script_of_state
from ..runs.lammps.script import _OF_TIME, Fix, Script, _values_of, number_of
from ._echo import read_echo
from ._snapshot import convert_box
from .replica import TYPE, Replica, V, X

_VALUE = "quorum_value"


def read_settings(replica: Replica) -> Script:
    """Return the settings that an instance has run, with the values of its constant variables."""
    replica._lmp.flush_buffers()
    script = _read_script_of_state(replica.log) if replica.comm.rank == 0 else None
    script = replica.comm.bcast(script)
    scales = script._scales()
    used = [x for fix in script.fixes.values() for x in fix.args if not fix.is_idle]
    variables = dict(script.variables)
    for word in dict.fromkeys(x for x in (*scales, *used) if x.startswith("v_")):
        if not _OF_TIME.search(script._expand(word)):
            value = replica._evaluate_factor(word, _VALUE)
            if word in scales or math.isfinite(value):
                variables[word] = value
    return replace(script, variables=variables)


def describe_system(replica: Replica, script: Script) -> LoadedSystem:
    """Describe an instance that has run the script of its dynamics; all its ranks must call."""
    configuration = replica.configuration()
    types = configuration.rows[:, TYPE].astype(int)
    selector = _Selector(replica)
    if "rmass" in replica._optional:
        masses_Da = replica._gather(replica._local("rmass"))
    else:
        masses_Da = np.array(replica._read_masses_Da())[types - 1]
    has_fixed_charges = "q" in replica._optional and not any(
        fix._has_role(Role.CHARGES) or (fix.style.startswith("adapt") and "charge" in fix.args)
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
        replica._gather(replica._local("q")) if has_fixed_charges else None,
        tuple(configuration.box[:3].tolist()),
    )


class _Selector:
    """Finds the atoms on which a fix acts."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        groups = (words for words in read_echo(replica) if words[0] == "group")
        self._dynamic = {words[1] for words in groups if words[2:3] == ["dynamic"]}

    def select(self, fix: Fix) -> Mask:
        """Return (N,) the atoms of its group and region; any atom may enter a dynamic group."""
        from lammps import LMP_VAR_ATOM

        replica = self._replica
        formula = f"gmask({'all' if fix.group in self._dynamic else fix.group})"
        if region := dict(pairwise(fix.args)).get("region"):
            formula += f"*rmask({region})"
        replica._do(f"variable quorum_selected atom {formula}")
        extract = replica._lmp.numpy.extract_variable
        values = replica._get(lambda: extract("quorum_selected", "all", LMP_VAR_ATOM))
        return replica._gather(np.zeros(0) if values is None else values) != 0


def _find_held(script: Script, selector: _Selector, velocities: Array) -> Mask:
    """Return (N, 3) the coordinates that no fix integrates, or that rest without a force."""
    fixes = script.fixes.values()
    held = np.ones(velocities.shape, dtype=bool)
    for fix in (x for x in fixes if x._has_role(Role.INTEGRATOR) or x._row is UNKNOWN_STYLE):
        held[selector.select(fix)] = False
    for fix in (x for x in fixes if _find_held_axes(x)):
        # the axes of a plane or line are only counted there, and the velocities tell them
        axes = _find_held_axes(fix) if fix.style == "setforce" else [0, 1, 2]
        held[:, axes] |= selector.select(fix)[:, None] & (velocities[:, axes] == 0)
    return held


def _list_swaps(fix: Fix, replica: Replica, selector: _Selector) -> Iterator[Swaps]:
    """Yield the sets of types that a fix exchanges."""
    if not fix._has_role(Role.SWAPS) or number_of(fix.args[1], {}) == 0:  # no trials
        return

    def name(word: str) -> str:
        number = word if word.isdecimal() else f"label2type(atom,{word})"
        return f"type {replica._evaluate_factor(number, _VALUE):g}"

    n_types = int(replica._lmp.extract_setting("ntypes"))
    sets = [_values_of(fix, "types") or tuple(str(k + 1) for k in range(n_types))]
    if words := _values_of(fix, "pairs"):
        pairs = zip(words[::3], words[1::3], words[2::3], strict=True)
        sets = [(first, second) for first, second, weight in pairs if number_of(weight, {})]
    atoms = selector.select(fix)
    for types in sets:
        yield Swaps(atoms, tuple(map(name, types)))
