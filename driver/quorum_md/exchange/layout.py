"""States of a replica exchange as LAMMPS instances on MPI ranks.

Ranks form groups of `ranks_per_replica`. Each group has one state or several, whose LAMMPS
instances share its communicator and take turns. Those of one rank that wait for a GPU run in
threads instead, so that it gets them all at once.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import numpy as np
import numpy.typing as npt

from ..base.arrays import Array
from ..base.crashes import crash_as_error
from ..base.gpus import JOB
from ..base.spellings import name_of
from ..errors import QuorumError
from ..lammps.loaded_system import ScriptWatch
from ..lammps.replica import Configuration, F, Replica, Sample, SystemFacts, X
from ..lammps.restart_forces import read_forces, write_forces
from ..runs.records import LOG
from ..units import thermal_energy_eV
from .input import VARIABLES, RemdFile, list_before_box, members_of, potential_of, script_lines
from .probe import StateProbes
from .records import read_header
from .rehearsal import Judgement, judge, observe, rehearse

_Moved = TypeVar("_Moved")  # a configuration, alone or with what is known of it


class Layout:
    """Distribution of the states over groups of MPI ranks.

    Args:
        where: file and table with the settings, for errors.
    """

    def __init__(
        self,
        world: Any,
        n_states: int,
        ranks_per_replica: int,
        where: str,
        *,
        key: str = "ranks_per_replica",
    ) -> None:
        if world.size % ranks_per_replica:
            raise QuorumError(
                f"{where}: {key}: {ranks_per_replica} does not divide the {world.size} "
                "ranks of this job"
            )
        n_groups = world.size // ranks_per_replica
        if n_groups > n_states:
            raise QuorumError(
                f"{where}: {world.size} ranks for {n_states} states of {ranks_per_replica} ranks "
                f"each; start at most {n_states * ranks_per_replica}"
            )
        self.number = world.rank // ranks_per_replica  # number of this group
        self.group = world.Split(self.number, world.rank)  # communicator of this group
        self.is_root = self.group.rank == 0  # whether this rank is the first of its group
        # communicator of the first ranks of all groups; on other ranks, that of the others
        self.roots = world.Split(0 if self.is_root else 1, world.rank)
        parts = np.array_split(np.arange(n_states), n_groups)
        self.own = [int(s) for s in parts[self.number]]  # states of this group
        # (S,) group of each state
        self.owner = np.repeat(np.arange(n_groups), [len(part) for part in parts])

    def move(self, sources: npt.NDArray[np.int64], here: Mapping[int, _Moved]) -> dict[int, _Moved]:
        """Send configurations between states, within this group and to other groups.

        Args:
            sources: (S,) state from which each state receives its configuration.
            here: configurations of this group's states, at least of those that leave.

        Returns:
            Configurations that arrive in this group's states, by the number of the state.
        """
        arrived: dict[int, _Moved] = {}
        leaving: list[dict[int, _Moved]] = [{} for _ in range(self.owner[-1] + 1)]
        for target, source in enumerate(sources.tolist()):
            if source != target and self.owner[source] == self.number:
                stays = self.owner[target] == self.number
                (arrived if stays else leaving[self.owner[target]])[target] = here[source]
        parts = self.roots.alltoall(leaving) if self.is_root else None
        for part in self.group.bcast(parts):
            arrived |= part
        return arrived


# --- LAMMPS instances -----------------------------------------------------------------------------

RESTART = "state-{:03d}.restart"  # LAMMPS's file of a state in a checkpoint
_CHAIN = (1 << 60) - 1  # number in place of an attempt, for seeds that stay the same
# largest difference due to rounding between the energies of a configuration in two instances
_SAME_KT, _SAME_RELATIVE = 0.01, 1e-6
_MOST_THREADS = 256  # MPI has only a few thousand communicators
_OFF_FACES = 1e-8  # of each cell vector; far more than a barostat adds up by rounding


def describe_crash(job: str) -> QuorumError:
    """Return the error for a crash of LAMMPS; *job* names the state or the task that crashed."""
    return QuorumError(
        f"{job}: LAMMPS has crashed, as when an atom flies off; the last checkpoint is kept, so "
        "continue with --resume, and if it crashes again, start anew with a shorter timestep, "
        "lower temperatures or another potential"
    )


def seed_of(seed: int, state: int, attempt: int) -> int:
    """Derive LAMMPS's ${seed} from the run's *seed*, for a state and a checkpoint's attempt."""
    # these counters are beyond those of the exchanges, which use 2⁴⁰ for each attempt
    counter = (1 << 120) + (state << 60) + attempt
    drawn = np.random.Philox(key=seed, counter=counter).random_raw()
    return 1 + drawn % 900_000_000  # the largest seed of LAMMPS's generators


def _find_swap_pairs(commands: list[list[str]]) -> dict[str, tuple[int, ...]]:
    """Map the ID of each `fix atom/swap` to its two atom types.

    *commands* has the words of each command of the script. The result is empty if any of these
    types is not written as a number.
    """
    fixes = (words for words in commands if words[3:4] == ["atom/swap"] and "types" in words)
    pairs = {words[1]: words[words.index("types") + 1 :][:2] for words in fixes}
    if not all(word.isdecimal() for pair in pairs.values() for word in pair):
        return {}
    return {name: tuple(map(int, pair)) for name, pair in pairs.items()}


def _shift_held_atoms(replica: Replica) -> None:
    """Move the held atoms of a built instance off the faces of its box and of its neighbour bins.

    On a face, rounding decides the side of an atom and that of its periodic image. If the two
    disagree, LAMMPS's half neighbour lists lose pairs. A barostat keeps a held atom on its face.
    """
    system = observe(replica).system
    if system.held.any():
        configuration = replica.configuration()
        configuration.rows[:, X] += _OFF_FACES * system.cell_A.sum(axis=1) * system.held
        replica.place(configuration, 1.0, forces=False)


def _allows_threads(layout: Layout) -> bool:
    """Return whether the states of a rank may get a thread and a communicator each.

    This needs several states on one rank (at most `_MOST_THREADS`), the environment variable `JOB`,
    and an MPI that supports threads.
    """
    from mpi4py import MPI

    is_several = layout.group.size == 1 and 1 < len(layout.own) <= _MOST_THREADS
    return is_several and JOB in os.environ and MPI.Query_thread() == MPI.THREAD_MULTIPLE


class LammpsStates:
    """LAMMPS instances of the states of a run.toml.

    Every method must be called on all ranks of the job.
    """

    OWN_COLUMNS: tuple[str, ...] = ()  # columns that samples have after those of [output]
    N_FILES = 2  # number of files that `save` writes for each state

    def __init__(self, file: RemdFile, world: Any) -> None:
        self.file, self.world, self.settings = file, world, file.settings
        self.states = file.settings.states
        lammps = file.settings.lammps
        seed = file.settings.exchange.seed
        n = len(self.states.temperatures_K)
        title, key = name_of(file.names, "lammps", "ranks_per_replica")
        self.layout = Layout(world, n, lammps.ranks_per_replica, f"{file.path}: {title}", key=key)
        self.replicas: dict[int, Replica] = {}  # instances of this rank, by state
        commands = [line.words for line in script_lines(file)]
        potential = potential_of(file)
        before = tuple(list_before_box(file))
        before_structure = tuple(x for x in before if x.startswith("atom_modify") and "$" not in x)
        self._is_probed = False
        self.file_notes: list[str] = []  # on the files of the potential, once it is probed
        self._dynamic = any(words[:1] == ["group"] and "dynamic" in words for words in commands)
        self._has_threads = _allows_threads(self.layout)
        self._pool: ThreadPoolExecutor | None = None  # if the states of this rank run side by side
        for s in self.layout.own:
            kelvin = self.states.temperatures_K[s]
            self.replicas[s] = Replica(
                self.layout.group.Dup() if self._has_threads else self.layout.group,
                f"state {s} ({kelvin:g} K)",
                arguments=lammps.arguments,
                log=file.folder / LOG.format(s),
                variables={
                    "temperature": kelvin,
                    "replica": s,
                    "replicas": n,
                    "seed": seed_of(seed, s, 0),
                    "chain_seed": seed_of(seed, s, _CHAIN),
                    "elements": " ".join(lammps.elements),
                    **lammps.variables,
                    **{name: x[s] for name, x in self.states.variables.items()},
                },
                pressure_GPa=self.states.pressures_GPa[s],
                members=members_of(lammps.members, commands),
                columns=self.settings.output.columns,
                before=before,
                potential_commands=potential.text if potential else "",
                type_masses_Da=self.settings.potential.masses_Da,
                swap_fixes=tuple({x[1]: x for x in commands if x[3:4] == ["quorum/swap"]}),
                n_planned_steps=file.settings.exchange.attempts * file.settings.exchange.steps,
                swap_pairs=_find_swap_pairs(commands),
                pair_commands=commands,
                scorer=potential.scorer if potential else None,
                reserved_variables=VARIABLES,
                before_structure=before_structure,
            )
        self._watches = [ScriptWatch(replica) for replica in self.replicas.values()]

    @property
    def n_steps(self) -> int:
        """The steps between two attempts."""
        return self.settings.exchange.steps

    def get_configuration(self, s: int) -> Configuration:
        """Return the configuration of a state of this rank, after `advance`."""
        return self.replicas[s].configuration()

    def begin(self, folder: Path) -> None:
        """Run the script `structure` in all states, and write their restart files to *folder*."""
        for s, replica in self.replicas.items():
            if self.layout.is_root:  # the log of a failed start would be read as the new one
                replica.log.unlink(missing_ok=True)
            replica.begin(self.settings.lammps.structure, folder / RESTART.format(s))

    def rehearse(self, checkpoint: Path, attempt: int) -> Judgement | QuorumError:
        """Try the script on copies of the states, and judge whether exchanges would be valid.

        Args:
            checkpoint: folder with the restart files.
            attempt: number of exchange attempts that were done when these were written.

        Returns:
            The judgement, or the error with which a trial failed.
        """
        last = len(self.states.temperatures_K) - 1
        own = {}
        for s, replica in self.replicas.items():
            attempts = (attempt, attempt + 1) if s in (0, last) else (attempt,)
            seeds = [seed_of(self.settings.exchange.seed, s, x) for x in attempts]
            own[s] = rehearse(self.file, replica, checkpoint / RESTART.format(s), seeds)
        return self._judge(own, attempt)

    def judge_built(self, attempt: int) -> Judgement:
        """Judge from the run's own LAMMPS instances whether exchanges are valid.

        This serves scripts that fail `rehearse`. *attempt* is the number of attempts that are done.
        """
        judgement = self._judge({s: observe(x) for s, x in self.replicas.items()}, attempt)
        assert isinstance(judgement, Judgement)
        return judgement

    def _judge(self, own: Mapping[int, Any], attempt: int) -> Judgement | QuorumError:
        """Gather the observations of all ranks, judge them on rank 0, and share the result.

        Args:
            own: the `Observation` of each state of this rank, or its error, by the state's number.
            attempt: number of exchange attempts that are done; 0 for a new run.

        Returns:
            The judgement, or the first error if any state has one.
        """
        parts = self.world.gather(own if self.layout.is_root else {})
        result = None
        if self.world.rank == 0:
            found = {s: x for part in parts for s, x in part.items()}
            errors = [QuorumError(*x.args) for x in found.values() if isinstance(x, QuorumError)]
            result = errors[0] if errors else judge(self.file, found, is_new=not attempt)
        return self.world.bcast(result)

    def keep_charges(self) -> None:
        """Let the charges of atoms stay with their states when configurations are exchanged."""
        for replica in self.replicas.values():
            replica.keep_charges()

    def find_changes(self) -> str:
        """Name the parts of a system that the script changed in the last `build`; "" if none."""
        changes = self.world.allgather([watch.changes for watch in self._watches])
        return next((x for of_rank in changes for x in of_rank if x), "")

    def _probe(self, checkpoint: Path, attempt: int) -> StateProbes:
        """Evaluate the potential on a test structure, and tell all instances its members.

        *checkpoint* is the folder of restart files after *attempt* exchange attempts. If the run
        has begun with another potential, `QuorumError` is raised.
        """
        is_reader = attempt and self.world.rank == 0
        n_stored = read_header(self.file.folder)[0].n_members if is_reader else None
        probes = StateProbes(self.file, self.world, self.replicas)
        members = probes.find_members(checkpoint / RESTART.format(0), self.world.bcast(n_stored))
        for replica in self.replicas.values():
            replica.member_parts = members
        self._is_probed = True
        return probes

    def build(self, checkpoint: Path, attempt: int) -> SystemFacts:
        """Start all instances from the folder *checkpoint*, written after *attempt* attempts.

        Returns:
            Facts about the system, such as the numbers of atoms and members.

        Raises:
            QuorumError: these differ between states, or `elements` does not fit the atom types.
        """
        lammps = self.settings.lammps
        probes = None if self._is_probed else self._probe(checkpoint, attempt)
        for s, replica in self.replicas.items():
            restart = checkpoint / RESTART.format(s)
            seed = seed_of(self.settings.exchange.seed, s, attempt)
            replica.build(restart, lammps.script, seed, read_forces(restart) if attempt else None)
            if not attempt:
                _shift_held_atoms(replica)
        if (
            self._has_threads
            and not self._pool
            and all(x.may_overlap for x in self.replicas.values())
        ):
            self._pool = ThreadPoolExecutor(len(self.replicas))
        if probes:
            probes.warn_of_failure()
            self.file_notes = probes.describe_files()
        facts: list[SystemFacts] = self._ask_all_states(Replica.facts)
        for s, of_state in enumerate(facts):
            for key in ("atoms_of_type", "groups", "n_members", "timestep_fs"):
                first, value = getattr(facts[0], key), getattr(of_state, key)
                if value != first and not (key == "groups" and self._dynamic):
                    raise self.file.error(
                        "lammps",
                        f"{key}: the scripts make {value} in state {s}, but {first} in state 0; "
                        "let it not depend on ${seed}, ${replica} or ${temperature}",
                    )
        n, n_types = len(lammps.elements), len(facts[0].atoms_of_type)
        if n != n_types:
            raise self.file.error("lammps", f"elements: got {n} for {n_types} atom types")
        return facts[0]

    def save(self, folder: Path) -> None:
        """Write the files of a checkpoint. `build` must be called next."""
        for s, replica in self.replicas.items():
            restart = folder / RESTART.format(s)
            forces = replica.configuration().rows[:, F]
            replica.save(restart)
            if self.layout.is_root:
                write_forces(restart, forces)

    def close(self) -> None:
        """Close the LAMMPS instances of this rank, and end their threads."""
        if self._pool:
            self._pool.shutdown()
        for replica in self.replicas.values():
            replica.close()

    def for_each(self, states: Iterable[int], work: Callable[[int], None]) -> None:
        """Call *work* for each of *states*: in threads if they wait for a GPU, else in turn."""
        if self._pool is None:
            for s in states:
                with crash_as_error(describe_crash(self.replicas[s].label)):
                    work(s)
            return
        with crash_as_error(describe_crash(f"a state of rank {self.world.rank}")):
            tasks = [self._pool.submit(work, s) for s in states]
            wait(tasks)
        for task in tasks:
            task.result()

    def advance(self, steps: int) -> list[Sample]:
        """Run some steps of dynamics in all states, and return a sample of each."""
        self.for_each(self.replicas, lambda s: self.replicas[s].advance(steps))
        return self._ask_all_states(Replica.sample)

    def cross_energies(
        self, samples: list[Sample], needed: npt.NDArray[np.bool_] | None
    ) -> tuple[Array, dict[int, Configuration]]:
        """Compute the energy of the configuration of each state in every state.

        Args:
            samples: the result of `advance`.
            needed: (S, S) elements to compute; the others are NaN. None if all states share one
                potential: a configuration then has one energy, and nothing is computed.

        Returns:
            The energies (S, S) in eV, and the configurations of this rank's states if others took
            their places: `exchange` must be given these.
        """
        n = len(samples)
        own = np.array([sample.energy_eV for sample in samples])
        if needed is None:
            return np.repeat(own[:, None], n, axis=1), {}
        energies = np.where(np.eye(n, dtype=bool), own, np.nan)
        displaced = {s: replica.configuration() for s, replica in self.replicas.items()}
        targets = np.arange(n)
        for shift in range(1, n):
            sources = (targets - shift) % n
            sources = np.where(needed[sources, targets], sources, targets)
            visitors = self.layout.move(sources, displaced)
            self.for_each(visitors, partial(self._place_visitor, visitors))
            for s in visitors:
                energies[sources[s], s] = self.replicas[s].energy_eV(forbidden=True)
        return np.fmax.reduce(self.world.allgather(energies)), displaced

    def _place_visitor(self, visitors: Mapping[int, Configuration], s: int) -> None:
        """Put ``visitors[s]``, a configuration of another state, into state *s* for its energy."""
        self.replicas[s].place(visitors[s], 1.0, forces=False)

    def exchange(
        self,
        sources: npt.NDArray[np.int64],
        energies_eV: Array,
        displaced: Mapping[int, Configuration],
    ) -> None:
        """Move configurations: state s receives that of state `sources[s]`.

        Args:
            sources: (S,) states from which the configurations come.
            energies_eV, displaced: the results of `cross_energies`.

        Raises:
            QuorumError: a configuration has another energy in its new state than expected.
        """
        changed = [s for s in self.layout.own if sources[s] != s]
        own = displaced or {s: self.replicas[s].configuration() for s in changed}
        arrived = self.layout.move(sources, own)

        def take_over(s: int) -> None:
            """Put its new configuration into state *s*, scale the velocities, check the energy."""
            source = int(sources[s])
            replica = self.replicas[s]
            from_K, to_K = (self.states.temperatures_K[k] for k in (source, s))
            # the forces of a configuration stay valid if the states share one potential
            keeps_forces = source == s or not self.states.variables
            replica.place(arrived.get(s, own[s]), math.sqrt(to_K / from_K), keeps_forces)
            if not keeps_forces:
                replica.renew_noise()
            expected_eV = energies_eV[source, s]
            found_eV = replica.energy_eV()
            tolerance_eV = _SAME_KT * thermal_energy_eV(to_K) + _SAME_RELATIVE * abs(expected_eV)
            if abs(found_eV - expected_eV) > tolerance_eV:
                raise self.file.error(
                    "lammps",
                    f"script: a configuration has {expected_eV:.6f} eV in state {source}, but "
                    f"{found_eV:.6f} eV in state {s}; all states need one potential, and "
                    "`fix_modify … energy yes` must add neither the work of a thermostat nor an "
                    "energy that jumps when an atom is wrapped into the box",
                )

        self.for_each(displaced or changed, take_over)

    def _ask_all_states(self, ask: Callable[[Replica], Any]) -> list[Any]:
        """Apply *ask* to the instance of each state, and `gather` the results."""
        return self.gather({s: ask(replica) for s, replica in self.replicas.items()})

    def gather(self, own: Mapping[int, Any]) -> list[Any]:
        """Collect one value for each state on all ranks, in the order of the states.

        Args:
            own: the values of the states of this rank, by the number of the state.
        """
        values = [own[s] for s in self.layout.own]
        parts = self.layout.roots.allgather(values) if self.layout.is_root else None
        return [answer for part in self.layout.group.bcast(parts) for answer in part]
