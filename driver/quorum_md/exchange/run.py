"""Run of ``mpiexec -n N quorum remd run.toml``, with its trajectories and checkpoints.

In every attempt, all states run some steps of dynamics. Their energies go to rank 0, which decides.
Configurations then move to their new states, and the attempt is written. Decisions depend only on
the seed, the number of the attempt and the energies, and not on the number of ranks.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from ..averages.exchange_condition import describe_stored_doubt
from ..averages.ladders import RARE, Exchange, Mixing, plan
from ..base import files
from ..base.arrays import Array
from ..base.checks import duration_s
from ..base.crashes import crash_as_error
from ..base.elements import has_natural_mass, look_up_mass_Da
from ..base.files import Format
from ..base.mpi import same_files
from ..base.progress_log import logger
from ..base.reasons import Reason
from ..errors import QuorumError, progress, warn
from ..lammps.probe import judge_faults, read_probes, read_warnings
from ..lammps.replica import TYPE, Configuration, Sample, SystemFacts, X
from ..runs.lammps.held_atoms import judge_thermostats
from ..runs.lammps.log import read_script_of_state
from ..runs.records import SWAPS_PER_ATOM
from . import records
from .input import RemdFile, biases_of, files_of, script_identity
from .layout import LammpsStates, describe_crash
from .proposals import ProposingStates
from .rehearsal import Judgement, describe_repetition
from .surrogate_plan import has_plan, read_plan
from .windows import StateBiases


def frame_text(
    configuration: Configuration,
    sample: Sample,
    elements: Sequence[str],
    words: Mapping[str, object],
    masses_Da: Sequence[float] = (),
) -> str:
    """Format a configuration as extended XYZ, with the members' energies for `quorum reweight`.

    `words` are further keys and values of the comment line. The masses of the types, if they are
    given, become a column.
    """
    rows, box = configuration.rows, configuration.box
    x, y, z, xy, xz, yz = *(box[3:6] - box[:3]), *box[6:]
    lattice = " ".join(f"{v:.10g}" for v in (x, 0.0, 0.0, xy, y, 0.0, xz, yz, z))
    info = {"energy": f"{sample.energy_eV:.15g}", "step": sample.step, **words}
    if len(sample.members_eV):
        info["energy_ensemble"] = f'"{" ".join(f"{v:.15g}" for v in sample.members_eV)}"'
    pairs = " ".join(f"{key}={value}" for key, value in info.items())
    columns = "species:S:1:pos:R:3" + (":masses:R:1" if masses_Da else "")
    head = f'Lattice="{lattice}" Properties={columns} {pairs} pbc="T T T"'
    lines = [f"{len(rows)}\n{head}\n"]
    for kind, r in zip(rows[:, TYPE].astype(int), rows[:, X] - box[:3], strict=True):
        mass = f" {masses_Da[kind - 1]:.8g}" if masses_Da else ""
        lines.append(f"{elements[kind - 1]:2s} {r[0]:.8f} {r[1]:.8f} {r[2]:.8f}{mass}\n")
    return "".join(lines)


def _masses_for(path: Path, elements: Sequence[str], facts: SystemFacts) -> Sequence[float]:
    """Return the masses of the atom types if the trajectory *path* needs them, or else ().

    A new trajectory needs them as a column unless all are natural. An existing one keeps its
    columns.
    """
    comment = ""
    with contextlib.suppress(FileNotFoundError), open(path, encoding="utf-8") as lines:
        _, comment = lines.readline(), lines.readline()
    pairs = zip(facts.masses, map(look_up_mass_Da, elements), strict=False)
    is_needed = ":masses:" in comment if comment else not all(has_natural_mass(*x) for x in pairs)
    return facts.masses if is_needed else ()


# --- Checkpoints ----------------------------------------------------------------------------------
#     checkpoints/000100/            after attempt 100
#         state-000.restart          LAMMPS: atoms, thermostats, barostats, fix quorum/swap
#         state-000.forces           forces of the last step, in the order of the atom IDs
#         surrogate-000.restart      with a surrogate: its learned chains of swaps,
#         surrogate-000.json         the sizes of its moves, and its counts
#         manifest.json              exchanges, doubts, sizes of growing files, SHA-256 of each file
#
# A checkpoint is written under another name, and renamed when every file is on the disk.

MAGIC = b"LammpS RestartT\0"  # first and last bytes of a restart file of LAMMPS
_FORMAT = Format("quorum-md checkpoint", 2)  # version 1 has no judgement of the scripts


class CheckpointFolder:
    """Folder with the checkpoints of a run.

    To write one, call `begin`, write the files of all states into `part`, and call `finish`.
    """

    def __init__(self, folder: Path, keep: int) -> None:
        """Use the checkpoints in *folder*, of which the newest *keep* are kept."""
        self.folder, self.keep = folder, keep

    def part(self, attempt: int) -> Path:
        """Return the folder of an unfinished checkpoint, which `finish` renames to `place`."""
        return self.folder / f".{attempt:06d}.part"

    def place(self, attempt: int) -> Path:
        """Return the folder of the finished checkpoint after an attempt."""
        return self.folder / f"{attempt:06d}"

    def begin(self, attempt: int) -> None:
        """Make an empty folder `part`; raises `QuorumError` if it cannot be written."""
        with files.writing(self.place(attempt), files.CONTINUE):
            shutil.rmtree(self.part(attempt), ignore_errors=True)
            self.part(attempt).mkdir(parents=True)

    def finish(self, attempt: int, content: Mapping[str, Any], n_files: int) -> None:
        """Finish a checkpoint: check its files, add the manifest, and remove old checkpoints.

        Args:
            content: state of the run, for the manifest.
            n_files: number of files that all ranks together have written.
        """
        part, place = self.part(attempt), self.place(attempt)
        with files.writing(place, files.CONTINUE):
            hashes = {path.name: files.sync_and_hash(path) for path in sorted(part.iterdir())}
            if len(hashes) != n_files:
                raise OSError(errno.EIO, f"{len(hashes)} of {n_files} files are to be seen")
            for path in part.glob("*.restart"):
                if not path.read_bytes().endswith(MAGIC):
                    raise OSError(errno.EIO, f"{path.name} is not complete")
            manifest = _FORMAT.stamped({"attempt": attempt, **content, "sha256": hashes})
            files.write_json(part / "manifest.json", manifest)
            if place.exists():  # the run was continued from an earlier checkpoint
                shutil.rmtree(place)
            os.replace(part, place)
            descriptor = os.open(self.folder, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)
        for old in self.found()[: -self.keep]:
            shutil.rmtree(self.place(old), ignore_errors=True)

    def found(self) -> list[int]:
        """List the attempts of all finished checkpoints, oldest first."""
        return sorted(int(path.name) for path in self.folder.glob("*") if path.name.isdecimal())

    def read(self) -> dict[str, Any]:
        """Read the manifest of the newest checkpoint; `QuorumError` if damaged or missing."""
        attempts = self.found()
        if not attempts:
            raise QuorumError(f"{self.folder}: has no checkpoint; start the run without --resume")
        place = self.place(attempts[-1])
        try:
            content = files.from_json((place / "manifest.json").read_text(encoding="utf-8"))
            known = _FORMAT.stamped({"attempt": attempts[-1]})
            if content["version"] == 1:
                content["version"] = _FORMAT.version
            if {key: content[key] for key in known} != known:
                raise ValueError("manifest.json is of another version or attempt")
            for name, digest in content["sha256"].items():
                if files.sync_and_hash(place / name) != digest:
                    raise ValueError(f"{name} is damaged")
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            advice = "start the run anew"
            if len(attempts) > 1:
                advice = f"remove this folder to continue from {self.place(attempts[-2])}"
            raise QuorumError(f"{place}: cannot be read ({error}); {advice}") from error
        return content


# --- The run --------------------------------------------------------------------------------------

_SAME_VOLUME = 1e-9  # largest relative difference between volumes that count as equal
# records.h5 is written anew when the run has grown by this factor. So the time for all its versions
# is only a few times that for the last one.
_GROWTH = 1.25


# Fits the surrogate of built states, and finishes their `plan`; False if it is stopped before that
Learn = Callable[[ProposingStates, files.Stop], bool]


def run(file: RemdFile, world: Any, *, resume: bool, began: float, learn: Learn) -> int:
    """Run a replica exchange on all ranks of an MPI communicator.

    Args:
        resume: continue after the newest checkpoint.
        began: start of the job by time.monotonic, for its time limit.
        learn: trains the surrogate, if the run has one; it returns False if it was stopped.

    Returns:
        0 if the last attempt is done, `STOPPED` if a signal or the time limit came first.

    Raises:
        QuorumError: on one rank or several. The caller must end the others (MPI_Abort).
    """
    stop = files.Stop(duration_s("time_limit", file.settings.checkpoint.time_limit), began)
    this_run = _Run(file, world, learn)
    try:
        with stop, crash_as_error(describe_crash(f"{file.path}: set-up or exchange")):
            return this_run.go(resume, stop)
    finally:
        this_run.close()


class _Run:
    def __init__(self, file: RemdFile, world: Any, learn: Learn) -> None:
        """Prepare the run of a run.toml on the MPI communicator *world*; see `run` for *learn*."""
        self.file = file
        self._learn = learn
        self.world = world
        self.settings = file.settings
        self.folder = file.folder
        self.root = world.rank == 0
        has_surrogate = self.settings.potential.surrogate
        self.states = (ProposingStates if has_surrogate else LammpsStates)(file, world)
        n = len(self.settings.states.temperatures_K)
        exchange = self.settings.exchange
        self.exchange = Exchange(n, exchange.seed, exchange.scheme, exchange.per_attempt)
        self.mixing = Mixing(n)
        self.checkpoints = CheckpointFolder(
            self.folder / "checkpoints", self.settings.checkpoint.keep
        )
        self.identity = script_identity(file)
        self._biases = StateBiases(file)
        self.journal: records.Journal | None = None  # None on all ranks but the first
        self._lock: Any = None
        self._has_warned = False  # whether an extrapolation warning was logged
        self._n_atoms: int | None = None  # known once LAMMPS has the system
        # trajectories of the states for which this is the first rank
        self.frames: dict[int, files.GrowingFile] = {}
        self._masses: dict[int, Sequence[float]] = {}  # of the types, for those that need them
        self.swapping: dict[str, dict[int, int]] = {}  # see `_find_swapping`; only on rank 0
        self._judgement: Judgement | None = None  # None until the scripts have been judged
        self.attempt = self._recorded = 0  # attempts that are done, and attempts in records.h5

    def go(self, resume: bool, stop: files.Stop) -> int:
        """Run until the last attempt or a stop, and return the exit code, 0 or `STOPPED`.

        Args:
            resume: continue after the newest checkpoint.
            stop: tells when a signal or the time limit asks the run to end.
        """
        last = self.settings.exchange.attempts
        every = self.settings.checkpoint.every
        same_files(self.world, files_of(self.file) | self.identity)
        if self.root:
            self._open_folder(resume)
        self.world.Barrier()
        if not resume:
            self.mixing.add(self.exchange.permutation)
            self._checkpoint(self.states.begin)
        sizes = self._find()
        if self._judgement is None:
            rehearsed = self.states.rehearse(self.checkpoints.place(self.attempt), self.attempt)
            if isinstance(rehearsed, Judgement):  # otherwise `_build` reports the error, with a log
                self._accept(rehearsed)
        if self.attempt >= last:
            if self.root:
                self._report(last=True)
            return 0
        if isinstance(self.states, ProposingStates):
            plan_of_root = read_plan(self.file, self.attempt) if self.root else None
            self.states.plan = self.world.bcast(plan_of_root)
        facts = self._build()
        self._n_atoms = sum(facts.atoms_of_type)
        if self.root:
            self._check_thermostats()
            for line in self.states.file_notes:
                logger.info(line)
        if self.root and self.attempt == 0:
            self._warn_of_gaps(self._n_atoms)
        if isinstance(self.states, ProposingStates) and not self.states.plan.is_finished:
            if not self._learn(self.states, stop):
                self._tell_to_resume()
                return files.STOPPED
            self._build()
        self._open_files(facts, sizes)
        slowest_s = slowest_checkpoint_s = 0.0
        with progress(last, self.file.path, "attempts", self.attempt, not self.root) as bar:
            while True:
                start = time.monotonic()
                self._attempt()
                bar.update(1)
                slowest_s = max(slowest_s, time.monotonic() - start)
                ends = stop.due(self.world, 2 * (slowest_s + slowest_checkpoint_s))
                ends = ends or self.attempt == last
                if self.attempt % every == 0 or ends:
                    start = time.monotonic()
                    self._checkpoint(self.states.save)
                    if self.root:
                        self._report(ends)
                    if ends:
                        return 0 if self.attempt == last else files.STOPPED
                    self._build()
                    slowest_checkpoint_s = max(slowest_checkpoint_s, time.monotonic() - start)

    def close(self) -> None:
        """Close the LAMMPS instances, the journal and the trajectories, and unlock the folder."""
        self.states.close()
        for file in (self.journal, self._lock, *self.frames.values()):
            if file is not None:
                file.close()

    def _accept(self, judgement: Judgement) -> None:
        """Keep the judgement of whether the scripts allow valid exchanges.

        In a new run, a doubt in it raises `QuorumError`. A continued run gives a warning, and
        stores the doubts with its results.
        """
        if judgement.doubts and not self.attempt:
            raise self.file.error("lammps", judgement.doubts[0])
        self._judgement = judgement
        self._biases.are_windows &= not judgement.charges_stay  # windows differ only in biases
        self._warn_of_doubts(judgement.doubts)

    def _warn_of_doubts(self, doubts: Sequence[Reason]) -> None:
        """Warn, on rank 0 only, of each reason to distrust a run that has already begun."""
        for doubt in doubts if self.root else ():
            warn(f"{self.file.path}: {describe_stored_doubt(doubt)}")

    def _check_thermostats(self) -> None:
        """Raise `QuorumError` if a thermostat counts fixed atoms in its temperature.

        The log of state 0 is read, because only LAMMPS knows the sizes of the groups.
        """
        replica = self.states.replicas[0]
        replica.lmp.flush_buffers()
        for reason in judge_thermostats(read_script_of_state(replica.log)):
            if self.attempt:
                raise self.file.error("lammps", f"script: {reason}, in another folder")
            raise self.file.error("lammps", f"script: {reason}")

    def _warn_of_gaps(self, n_atoms: int) -> None:
        """Log a warning if two neighbouring temperatures are too far apart to exchange.

        The acceptance is estimated for a harmonic solid of *n_atoms* atoms. States with variables
        of their own are not checked.
        """
        kelvin = np.unique(self.settings.states.temperatures_K)
        if len(kelvin) < 2 or self.settings.states.variables:
            return
        k = int(np.diff(np.log(kelvin)).argmax())
        (accepted,) = plan(kelvin[k], kelvin[k + 1], 1.5 * n_atoms, n=2).acceptance  # as a solid
        if accepted < RARE:
            logger.info(
                f"warning: only about {100 * accepted:.2g} % of the exchanges between "
                f"{kelvin[k]:g} and {kelvin[k + 1]:g} K will be accepted; take more states: "
                f"quorum remd --plan --range {kelvin[0]:g} {kelvin[-1]:g} --atoms {n_atoms}"
            )

    def _attempt(self) -> None:
        """Advance all states, write the frames that are due, and attempt one exchange."""
        samples = self.states.advance(self.states.n_steps)
        self.attempt += 1
        every = self.settings.output.trajectory
        if every and self.attempt % every == 0:
            replicas = self.world.bcast(self.exchange.permutation)
            elements = self.settings.lammps.elements
            for s in self.states.replicas:
                about = {"attempt": self.attempt, "state": s, "replica": replicas[s]}
                configuration = self.states.get_configuration(s)
                if s in self.frames:
                    text = frame_text(configuration, samples[s], elements, about, self._masses[s])
                    self.frames[s].append(text)
        needed = None
        if self.settings.states.variables:
            needed = self.world.bcast(self.exchange.needed())
            needed |= self._biases.needs_all_energies(self.attempt)
        energies_eV, displaced = self.states.cross_energies(samples, needed)
        self.states.exchange(self._decide(samples, energies_eV), energies_eV, displaced)

    def _decide(self, samples: list[Sample], energies_eV: Array) -> npt.NDArray[np.int64]:
        """Decide the exchanges on rank 0, write the attempt to the journal, and tell all ranks.

        Args:
            samples: the sample of each state.
            energies_eV: (S, S) energy of the configuration of each state in every state.

        Returns:
            (S,) the state whose configuration each state receives.

        Raises:
            QuorumError: the volumes differ, although run.toml gives no pressure.
        """
        sources = np.arange(len(samples))
        if self.journal is not None:  # rank 0
            rows = np.zeros(1, self.journal.header.dtype())
            row = rows[0]
            before = self.exchange.permutation
            row["attempt"], row["step"] = self.attempt, samples[0].step
            for name in ("energy_eV", "volume_A3", "kinetic_K", "members_eV"):
                row[name] = [getattr(sample, name) for sample in samples]
            row["columns"] = [[*x.columns, *self._swaps_per_atom(x)] for x in samples]
            if self.settings.states.variables:
                row["crossed_eV"] = energies_eV
            volumes = row["volume_A3"]
            constant = self.settings.states.pressure_GPa is None
            if constant and np.ptp(volumes) > _SAME_VOLUME * volumes[0]:
                # without a pressure, decisions would leave out the work of the volume
                raise self.file.error(
                    "states",
                    f"pressure_GPa is missing, but the volume changes ({volumes.min():.6g} to "
                    f"{volumes.max():.6g} Å³); give it, and ${{pressure}} to the barostat",
                )
            sources = self.exchange.decide(records.reduced_matrix(self.journal.header, row))
            after = self.exchange.permutation
            self.mixing.add(after)
            row["replicas"], row["after"] = before, after
            self.journal.add(rows)
        self.world.Bcast(sources)
        return sources

    def _find_swapping(self, facts: SystemFacts) -> dict[str, dict[int, int]]:
        """Map the swap column of each element that may swap to the atom counts of its types.

        A continued run keeps the columns of its journal.
        """
        replica = self.states.replicas[0]
        names = [SWAPS_PER_ATOM + element for element in self.settings.lammps.elements]
        present = replica.count_swaps(only_present=True)
        wanted = {names[kind - 1] for kind in present if facts.atoms_of_type[kind - 1]}
        if self.attempt:
            wanted = set(records.read_header(self.folder)[0].columns)
        columns: dict[str, dict[int, int]] = {}
        for kind in sorted(replica.count_swaps()):
            if names[kind - 1] in wanted:
                columns.setdefault(names[kind - 1], {})[kind] = facts.atoms_of_type[kind - 1]
        return columns

    def _swaps_per_atom(self, sample: Sample) -> list[float]:
        """Return a sample's count of swaps per atom, for each element that has a swap column."""
        return [
            sum(sample.swaps.get(kind, 0.0) for kind in n_atoms) / sum(n_atoms.values())
            for n_atoms in self.swapping.values()
        ]

    def _open_folder(self, resume: bool) -> None:
        """Make and lock the output folder; unless *resume*, a run in it raises `QuorumError`."""
        logs = self.folder / "logs"
        with files.writing(logs, f"give an [output] folder you may write to in {self.file.path}"):
            logs.mkdir(parents=True, exist_ok=True)
        self._lock = files.lock(self.folder / "lock")
        # a start that failed before the first attempt does not count as a run
        if not resume and (any(self.checkpoints.found()) or has_plan(self.folder)):
            advice = "continue it with --resume, or remove it"
            raise QuorumError(f"{self.folder}: has a run already; {advice}")

    def _open_files(self, facts: SystemFacts, sizes: Mapping[str, int]) -> None:
        """Open the trajectories and, on rank 0, the journal, cut back to the checkpoint.

        *sizes* has the length in bytes that each trajectory had then, by its file name.
        """
        exchange, states = self.settings.exchange, self.settings.states
        layout = self.states.layout
        for s in layout.own if layout.is_root else ():
            name = records.TRAJECTORY.format(s)
            # trajectories from before the checkpoint are kept, even if no more frames are wanted
            if self.settings.output.trajectory or name in sizes:
                self.frames[s] = files.GrowingFile(self.folder / name, sizes.get(name, 0))
                self._masses[s] = _masses_for(
                    self.folder / name, self.settings.lammps.elements, facts
                )
        if self.root:
            self.swapping = self._find_swapping(facts)
            header = records.JournalHeader(
                states.temperatures_K,
                states.pressures_GPa,
                facts.n_members,
                (*self.settings.output.columns, *self.states.OWN_COLUMNS, *self.swapping),
                self.states.n_steps,
                facts.timestep_fs,
                exchange.seed,
                exchange.scheme,
                exchange.per_attempt,
                f"{'mean' if facts.n_members else 'LAMMPS'} {biases_of(self.file)}".strip(),
                states.variables,
                self.identity,
            )
            if self.attempt:
                by_pair_style = not self.settings.lammps.members
                records.name_biases(self.folder, header.driven_by, by_pair_style, facts.mean_drives)
            self.journal = records.Journal(self.folder, header, self.attempt)

    def _find(self) -> dict[str, int]:
        """Restore the state of the newest checkpoint, and return the trajectories' sizes then.

        The sizes are in bytes, by file name. `QuorumError` is raised if the checkpoint is missing
        or damaged, or if the script or its files have changed since.
        """
        content = self.world.bcast(self.checkpoints.read() if self.root else None)
        known = content.get("scripts", {})
        changed = [name for name, digest in known.items() if self.identity.get(name) != digest]
        if changed:
            names = ", ".join(changed)
            if self.settings.lammps.script in changed:  # its digest also covers these
                if self.settings.lammps.variables:
                    names += " or variables"
                if self.settings.potential.is_given:
                    names += " or [potential]"
            advice = "change it back, or start anew"
            raise self.file.error("lammps", f"{names} changed since the checkpoint; {advice}")
        self.attempt = int(content["attempt"])
        self.exchange.restore(content["exchange"])
        self.mixing.restore(content["mixing"])
        if stored := content.get("judgement"):
            self._accept(Judgement.from_json(stored))
        return dict(content["sizes"])

    def _build(self) -> SystemFacts:
        """Start LAMMPS from the current checkpoint, and return the facts about the system.

        If the script alters the system again after the first attempt, a warning is given, and this
        doubt is stored with the results.
        """
        facts = self.states.build(self.checkpoints.place(self.attempt), self.attempt)
        if self._judgement is None:
            self._accept(self.states.judge_built(self.attempt))
        assert self._judgement is not None
        if self._judgement.charges_stay:
            self.states.keep_charges()
        # the first time, the script may complete the system
        if self.attempt and (changes := self.states.find_changes()):
            doubts = self._judgement.doubts
            if (doubt := describe_repetition(changes)) not in doubts:
                self._judgement = self._judgement._replace(doubts=(*doubts, doubt))
                self._warn_of_doubts([doubt])
        return facts

    def _checkpoint(self, write: Callable[[Path], None]) -> None:
        """Write a checkpoint; `write` puts the files of the states into a folder."""
        if self.root:
            self.checkpoints.begin(self.attempt)
        self.world.Barrier()
        write(self.checkpoints.part(self.attempt))
        if self.journal is not None:
            self.journal.sync()
        sizes = {records.TRAJECTORY.format(s): file.sync() for s, file in self.frames.items()}
        parts = self.world.gather(sizes)  # when all ranks have written
        if self.root:
            content = {
                "exchange": self.exchange.state(),
                "mixing": self.mixing.state(),
                "sizes": {name: size for part in parts for name, size in part.items()},
                "scripts": self.identity,
                "judgement": self._judgement and self._judgement.as_json(),
            }
            n_files = (self.states.N_FILES if self.attempt else 1) * self.exchange.n
            self.checkpoints.finish(self.attempt, content, n_files)
        self.world.Barrier()

    def _warn_of_departures(self, header: records.JournalHeader) -> None:
        """Log the first extrapolation warning of any state, as LAMMPS has no screen here."""
        if not self._has_warned:
            for warning in records.list_first_departure(self.folder, header):
                logger.info(warning)
                self._has_warned = True

    def _report(self, last: bool) -> None:
        """Log the checkpoint, and write records and tables if the run ends or has grown enough.

        *last* is True if this job ends now, whether all attempts are done or it was stopped.
        """
        n_attempts = max(self.attempt, self.settings.exchange.attempts)
        if last or self.attempt >= _GROWTH * self._recorded:
            # the import takes a second, and only this rank needs it
            from .report import write_summary

            journal = records.read_rows(self.folder)
            doubts = self._judgement.doubts if self._judgement else ()
            faults = dict.fromkeys(x for probe in read_probes([self.folder]) for x in probe.faults)
            reasons = (*doubts, *judge_faults(faults))
            notes = (*read_warnings([self.folder]),)
            path = self.folder / records.NAME
            records.write_exchange_records(
                path, *journal, self._n_atoms, self._biases, reasons, notes
            )
            self._warn_of_departures(journal[0])
            write_summary(self.folder, n_attempts)
            self._recorded = self.attempt
        end = ", the last" if self.attempt == n_attempts else ""
        logger.info(f"attempt {self.attempt} of {n_attempts}{end}: checkpoint")
        if last and not end:
            self._tell_to_resume()

    def _tell_to_resume(self) -> None:
        """Log, on rank 0 only, that the run has stopped and which command resumes it."""
        if self.root:
            logger.info(f"stopped; resume with `quorum remd {self.file.path} --resume`")
