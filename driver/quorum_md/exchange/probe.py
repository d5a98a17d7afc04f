"""Probe the potentials of a replica exchange: evaluate them on the structure with which it began.

A probe identifies the members of a committee, and shows if a continued run has another potential.
"""

from __future__ import annotations

import re
import tempfile
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..base import files
from ..base.reasons import problem_in
from ..errors import QuorumError, warn
from ..lammps import scripts
from ..lammps.echo import read_echo
from ..lammps.members import Members
from ..lammps.probe import FILE, FORMAT, RESTORE, Probe, describe_net_charge, take_probe
from ..lammps.replica import TYPE, LammpsError, Replica
from .input import RemdFile

_STRUCTURE = "probe.restart"
# These belong to a potential, except for gle. It adds no force, and LAMMPS crashes after its unfix.
_NEEDED_FIX = re.compile(r"(qeq|acks2|qtpie|property)/.*|external|gle")


class StateProbes:
    """The probes of one start of a run. All ranks call every method."""

    def __init__(self, file: RemdFile, world: Any, replicas: Mapping[int, Replica]) -> None:
        """Choose the states to probe among *replicas*, this rank's LAMMPS instances by state.

        *file* is the run.toml, and *world* the MPI communicator of the job.
        """
        self._file = file
        self._world = world
        # without variables, all states have one potential
        self.replicas = {
            s: x for s, x in replicas.items() if file.settings.states.variables or not s
        }
        self._failure = ""
        self._probes: list[Probe] = []

    def find_members(self, restart: Path, n_stored: int | None) -> Members:
        """Evaluate the potentials of the states on a test structure, and identify the members.

        Args:
            restart: restart file of the test structure. A continued run uses its stored one.
            n_stored: the number of members if the run is being continued, or else None.

        Raises:
            QuorumError: the run has begun with other potentials.
        """
        is_root = self._world.rank == 0
        stored = self._world.bcast(self._read() if is_root and n_stored is not None else [])
        restart = self._file.folder / _STRUCTURE if stored else restart
        kept = stored[0].members if stored else n_stored
        own = {s: self._probe(x, restart, kept) for s, x in self.replicas.items()}
        by_state = {s: x for part in self._world.allgather(own) for s, x in part.items()}
        probes = [by_state[s] for s in sorted(by_state)]
        self._failure = next((x for x in probes if isinstance(x, str)), "")
        if self._failure and stored:
            raise self._file.error("lammps", f"script: {self._failure}")
        if self._failure:
            if is_root:  # remove the probe of an earlier start that failed
                (self._file.folder / FILE).unlink(missing_ok=True)
            return Members()
        for probe, former in zip(probes, stored, strict=False):
            if change := probe.describe_change(former):
                fact = f"{self._file.folder}: was run with another potential ({change})"
                changed = former.name_changed_files()
                raise QuorumError(f"{fact}; change {changed} back, or start anew")
        self._probes = probes
        is_path = len({x.members for x in probes}) > 1  # between potentials, and no committee
        if is_path:
            probes = [replace(x, members=Members()) for x in probes]
        if is_root:
            self._warn(probes)
            if not stored:
                self._write(restart, probes)
        return Members(*probes[0].members)

    def try_first_state(self, restart: Path) -> None:
        """Probe state 0 on a *restart* file; warn or raise as a new run would, without output."""
        probe = self._probe(self.replicas[0], restart, None)
        if isinstance(probe, Probe):
            self._warn([replace(probe, committee_warning="")])  # that needs all states

    def warn_of_failure(self) -> None:
        """Warn if the states can run, although their potential could not be probed."""
        if self._failure and self._world.rank == 0:
            warn(
                f"{self._file.path}: the potential does not run without the fixes and computes "
                f"({self._failure}), so it is not probed; keep it unchanged, and give any `members`"
            )

    def describe_files(self) -> list[str]:
        """Return a sentence on the files of each potential that was probed."""
        given = self._file.root, self._file.settings.potential.model
        return [*dict.fromkeys(x for probe in self._probes for x in probe.describe_files(*given))]

    def _warn(self, probes: list[Probe]) -> None:
        """Give the warnings of the first of the *probes*, with the name of the potential.

        That about the committee is left out if run.toml names the members, or if the states have
        different potentials.
        """
        first, settings = probes[0], self._file.settings
        if settings.lammps.members or any(x.describe_change(first) for x in probes):
            first = replace(first, committee_warning="")
        first.warn(settings.potential.script or settings.potential.model or settings.lammps.script)

    def _read(self) -> list[Probe]:
        """Read the probes that the run stored when it began; the list is empty if there are none.

        `QuorumError` is raised if their test structure is damaged or missing.
        """
        path, structure = self._file.folder / FILE, self._file.folder / _STRUCTURE
        if not path.exists():
            return []
        content = FORMAT.read(path, RESTORE)
        if not structure.exists() or files.sha256_of(structure) != content["structure"]:
            raise QuorumError(f"{structure}: is damaged or missing; put it back, or remove {path}")
        return [*map(Probe.from_json, content["states"])]

    def _write(self, restart: Path, probes: list[Probe]) -> None:
        """Store the *probes* in the output folder, with a copy of their structure *restart*."""
        files.write_atomically(self._file.folder / _STRUCTURE, restart.read_bytes())
        content = {"structure": files.sha256_of(restart), "states": [x.as_json() for x in probes]}
        files.write_atomically(self._file.folder / FILE, files.to_json(FORMAT.stamped(content)))

    def _probe(self, state: Replica, restart: Path, kept: Members | int | None) -> Probe | str:
        """Evaluate the potential of a *state* in a separate LAMMPS instance, without dynamics.

        Args:
            restart: restart file of the test structure.
            kept: the members of a resumed run, or their number if it stored no probe; else None.

        Returns:
            The probe, or the text of the error if LAMMPS fails.

        Raises:
            QuorumError: a check of the potential fails, or LAMMPS fails on only some of its ranks.
        """
        lammps = self._file.settings.lammps
        text = scripts.read_for_lammps(
            self._file.place, lammps.script, state.label, edit=scripts.without_output
        )
        with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
            replica = replace(state, log=Path(folder, "log"), members="")
            try:
                replica.read_restart(restart, 1)
                replica.type_masses_Da = replica.read_masses_Da()
                replica.run_potential()
                replica.run_text(text)
                replica.check(lammps.script)
                replica.pair_commands = read_echo(replica)
                _remove_dynamics(replica)
                return _with_charge_warning(take_probe(replica, lammps.elements, kept), replica)
            except LammpsError as error:
                if state.comm.size > 1 and not is_on_all_ranks(error):
                    raise
                return problem_in(error).fact
            except QuorumError as error:
                raise self._file.error("lammps", str(error)) from error
            finally:
                replica.close()


def is_on_all_ranks(error: QuorumError) -> bool:
    """Return whether LAMMPS raised an error on all its ranks, so that MPI need not abort."""
    from lammps import MPIAbortException

    return not isinstance(error.__cause__, MPIAbortException)


def _remove_dynamics(replica: Replica) -> None:
    """Remove the dumps, fixes and computes of a script, which would write rows or add forces."""
    for name in replica.lmp.available_ids("dump"):
        replica.execute(f"undump {name}")
    replica.execute("run_style verlet")
    for kind, name, *words in replica.pair_commands[::-1]:
        is_there = kind in ("fix", "compute") and replica.lmp.has_id(kind, name)
        if is_there and not (kind == "fix" and _NEEDED_FIX.fullmatch(words[1])):
            replica.execute(f"un{kind} {name}")
        elif kind == "group" and words[:1] == ["dynamic"]:
            replica.execute(f"group {name} static")
    replica.keep_lists_whole()
    replica.execute("run 0 post no")  # this discards their data in the restart file


def _with_charge_warning(probe: Probe, replica: Replica) -> Probe:
    """Add a warning of any net charge to a probe. It is no error, as the user may intend it."""
    if not probe.charges_e:
        return probe
    counts = Counter(f"type {x:g}" for x in replica.configuration().rows[:, TYPE])
    charges_e = {f"type {k}": x for k, x in enumerate(probe.charges_e, 1)}
    return replace(probe, warnings=(*probe.warnings, describe_net_charge(charges_e, counts)))
