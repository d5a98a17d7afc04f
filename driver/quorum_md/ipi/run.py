"""``quorum i-pi``: check an input, then run it with the swaps and exchanges of this package.

i-PI opens its output files before it evaluates the first forces. Some mistakes make it wait
forever, such as an incomplete batch, or a force field that fails in its thread. So the input is
checked first: i-PI's own parser reads it without sockets and files, and every model evaluates the
start structure.
"""

import os
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers
from ipi.utils.depend import dstrip
from ipi.utils.messages import info
from ipi.utils.softexit import softexit

from ..base import plumed
from ..base.files import STOPPED, lock, with_digests, write_atomically
from ..base.mpi import count_started_ranks
from ..base.reasons import Reason
from ..errors import QuorumError, QuorumWarning, few, warn
from ..models.checks.derivatives import check_stress
from ..order_parameters import find_kernel, open_variables
from ..runs.ipi.clients import format_doubt, format_notice
from ..runs.ipi.files import MOVING_CELL
from ..runs.members import ALL_WEIGHTS, ONE_DRIVES, STATEMENT
from ..swaps.chain import check_rounding
from ..units import HARTREE_EV
from . import BIAS_FILE, PES_FILE, patches
from .client_models import ClientModels
from .displacements import record_displacements
from .driver import Clients, PathDriver, end_i_pi, end_with_thread
from .exchange import (
    CHECKED_FORMAT,
    ExchangeRun,
    check_exchange,
    compare_systems,
    were_replicas_compared,
)
from .input import copy_options, from_words, read_input, read_options, read_state, state_line
from .lookout import Lookout, skip_unused_members
from .model import NEAREST, IpiBias, IpiModel, Models, Reply, contacts, wrong_unit
from .quantities import (
    KELVIN,
    check_lengths,
    check_momenta,
    check_units,
    conditions,
    describe_state,
    temperature_K,
    unusual_lengths,
)
from .swaps import SwapRun


class CheckedInput(NamedTuple):
    """The result of the check of an input."""

    models: Models  # by the name of the force field
    summary: str
    prefix: str  # of its output files


def check_input(path: str) -> CheckedInput:
    """Check the i-PI input *path* (XML or JSON).

    Relative paths in it start at the working folder of the process.

    Raises:
        QuorumError: i-PI would stop or wait forever; a model, template or bias cannot be used; or
            the start structure has other atoms than the template, or another unit of length.
    """
    if not os.path.isfile(path):
        advice = "give the path of an XML file"
        if Path(path).name == "RESTART":
            advice = "a killed run writes none, so give its last checkpoint, as simulation.restart"
        raise QuorumError(f"{path}: no such i-PI input; {advice}")
    with patches.quiet():
        simulation, systems = patches.parse(path)
        fields = dict(_check_force_fields(path, simulation))
    if not systems:
        raise QuorumError(f"{path}: [simulation] no <system> in it; add one")
    text = read_input(path)
    check_units(path, text, systems)
    swaps = read_options(path, text, "swaps", SwapRun)
    read_options(path, text, "remd", ExchangeRun)
    has_exchange = bool(patches.motions(simulation.smotion.fetch(), "ReplicaExchange"))
    n_swapping = 0
    replies: dict[str, Reply] = {}
    beads: dict[str, list[int]] = {name: [] for name in fields}
    for label, system in systems:
        where = f"{path}: [system] {label}"
        # swaps need a temperature, and so do all dynamics whose mode does not end in nve
        motions = patches.motions(system.motion)
        modes = [getattr(motion, "enstype", None) or "nve" for motion in motions]
        swap_motions = patches.motions(system.motion, "AtomSwap")
        needs_temperature = swap_motions or any(m[-3:] != "nve" for m in modes)
        if needs_temperature and not system.ensemble.temp > 0:
            raise QuorumError(f"{where}: [ensemble] temperature: write one that is above 0")
        if not all(np.isfinite(dstrip(array)).all() for array in (system.beads.q, system.cell.h)):
            raise QuorumError(f"{where}: [initialize] a position or the cell is not finite")
        dynamics = patches.motions(system.motion, "Dynamics")
        thermostats = [(motion.enstype, type(motion.thermostat).__name__) for motion in dynamics]
        if ("nvt", "Thermostat") in thermostats:  # this class does nothing
            raise QuorumError(f"{where}: [dynamics] nvt has no thermostat; write one, or nve")
        if system.beads.nbeads > 1 and "ThermoSVR" in dict(thermostats).values():
            warn(f"{where}: [dynamics] svr does not heat modes inside ring polymers; use pile_l")
        if any(map(_moves_fixed_edges, dynamics)):
            warn(f"{where}: [dynamics] baoab lets the piston move what <hfix> holds; use obabo")
        has_swaps = swaps.check(where, system)
        n_swapping += has_swaps
        model_names = [name for name, (model, _) in fields.items() if isinstance(model, IpiModel)]
        model_forces = [c for c in system.fcomp if c.weight and c.ffield in model_names]
        summed = all("committee_pot" in c.interpolate_extras for c in model_forces)
        if len({c.ffield for c in model_forces}) > 1 and "committee_pot" in text and not summed:
            raise QuorumError(
                f"{where}: [forces] i-PI writes the members of the last force field alone; add "
                "<interpolate_extras> [ committee_pot ] to each <force>, the committee's first"
            )
        used = {c.ffield for c in [*system.fcomp, *(system.ensemble.bcomp or [])]}
        for name, (model, _) in fields.items():
            if name in used:
                of_field = f"{where}: force field {name}"
                if isinstance(model, IpiBias) and name in [c.ffield for c in system.fcomp]:
                    raise QuorumError(f"{of_field}: [forces] got a bias; name it in <bias>")
                beads[name].append(system.beads.nbeads)
                replies[name] = _evaluate_start(of_field, system, model)
                if isinstance(model, IpiModel) and (has_exchange or has_swaps):
                    atoms = model.structure(dstrip(system.cell.h), dstrip(system.beads.q)[0])
                    check_rounding(model.potential, atoms, HARTREE_EV * system.ensemble.temp)
        if not model_forces:
            check_lengths(where, system)
    lines = [f"{len(systems)} systems, {sum(s.beads.nbeads for _, s in systems)} beads in all"]
    for name, (model, batch) in fields.items():
        # with swaps, systems do not wait for each other
        together = simulation.threading.fetch() and not n_swapping
        for number in [sum(beads[name])] if together else beads[name]:
            if number % batch:
                raise QuorumError(
                    f"{path}: [ffdirect] {name}: batch_size {batch} does not divide the {number} "
                    "structures that arrive together, and i-PI would wait forever; write "
                    f"<batch_size> {number} </batch_size>, or threaded='true' in <ffdirect>"
                )
        lines.append(f"force field {name}: {model}")
    state = read_state(path, text, "state") if simulation.step.fetch() else None
    exchange = check_exchange(path, simulation.smotion.fetch(), systems, state)
    patches.try_first_step(path, simulation, systems, replies)
    for label, system in systems:  # the first step has given them momenta
        check_momenta(f"{path}: [system] {label}", system)
    lines.append(few(conditions(system) for _, system in systems))
    if n_swapping:
        lines.append(f"atomswap in {n_swapping} of them")
    if exchange:
        lines.append(f"replica exchange between {len(systems)} states")
    models = {name: model for name, (model, _) in fields.items() if isinstance(model, IpiModel)}
    return CheckedInput(models, "\n".join(lines), simulation.output.prefix.fetch())


def _moves_fixed_edges(dynamics: Any) -> bool:
    """Return whether the barostat's noise moves components of the cell that <hfix> should fix."""
    barostat = dynamics.barostat
    has_mask = dynamics.enstype in MOVING_CELL and len(getattr(barostat, "hfix", ())) > 0
    is_heated = has_mask and type(barostat.thermostat).__name__ != "Thermostat"
    return bool(is_heated and dynamics.splitting == "baoab")


def _check_force_fields(path: str, simulation: Any) -> Iterator[tuple[str, tuple[Any, int]]]:
    """Yield (name, (model, batch size)) of each force field with a driver of this package.

    The batch size is the number of structures for which the force field waits; 1 if it is threaded.
    Other force fields are checked for mistakes at which i-PI would crash; these raise
    `QuorumError`.

    Args:
        path, simulation: the input file, for messages, and i-PI's ``InputSimulation`` of it.
    """
    for kind, inputs in simulation.extra:
        if not kind.startswith("ff"):
            continue
        name = inputs.name.fetch()
        where = f"{path}: [{kind}] {name}"
        if kind == "ffplumed":
            file = inputs.plumed_dat.fetch()
            if not Path(file).is_file():
                raise QuorumError(f"{where}: plumed_dat: got {file}, expected a PLUMED input file")
            if (kernel := find_kernel()) is None:
                raise QuorumError(
                    f"{where}: got no PLUMED kernel; set PLUMED_KERNEL, or use the driver of "
                    "`quorum i-pi --bias-path`"
                )
            plumed.load(kernel)
            os.environ["PLUMED_KERNEL"] = kernel  # where i-PI looks
            if len(inputs.plumed_extras.fetch()) and "GET" in plumed.describe(kernel, ["GET"])[1]:
                warn(f"{where}: plumed_extras: stay 0 with this kernel; take PLUMED 2.10 or later")
        if kind == "ffcommittee" and any(child == "ffdirect" for child, _ in inputs.extra):
            raise QuorumError(f"{where}: crashes i-PI 3.3; use a plain <ffdirect> of a committee")
        direct = inputs.ffdirect if kind == "ffrotations" else inputs
        if kind not in ("ffdirect", "ffrotations") or direct.pes.fetch() != "custom":
            continue
        ours: dict[str, Any] = {PES_FILE.name: IpiModel, BIAS_FILE.name: IpiBias}
        file = direct.pes_path.fetch()
        driver = ours.get(Path(file).name)
        if driver is None and not Path(file).is_file():
            raise QuorumError(f"{where}: pes_path: {file!r} is not a file; write {PES_FILE.name}")
        if driver is None:
            continue
        parameters = dict(direct.parameters.fetch())
        parameters.pop("verbosity", None)  # i-PI adds it in a RESTART
        try:
            model = from_words("[parameters]", driver, parameters)
            if isinstance(model, IpiBias):  # the run opens the input again
                model.variables = open_variables(model.plumed, model.backend, read_only=True)
        except QuorumError as error:
            raise QuorumError(f"{where}: {error}") from error
        # a force field without threads waits until its batch is full
        batch = 1 if direct.threaded.fetch() else max(1, int(direct.batch_size.fetch()))
        yield name, (model, batch)


def _evaluate_start(where: str, system: Any, model: IpiModel | IpiBias) -> Reply:
    """Evaluate the first bead of a system, after comparing its atoms with the template.

    A `QuorumError` that begins with *where* is raised if the atoms differ, if `_check_start`
    refuses them, or if the evaluation fails.
    """
    names, symbols = [str(name) for name in system.beads.names], list(model.atoms.symbols)
    # labels that are not elements are the user's own, and cannot be compared
    same = [a == b or a not in atomic_numbers for a, b in zip(names, symbols, strict=False)]
    if len(names) != len(symbols) or not all(same):
        raise QuorumError(
            f"{where}: the template {model.template} has other atoms, from atom "
            f"{[*same, False].index(False)} on; make it from the start structure"
        )
    atoms = model.structure(dstrip(system.cell.h), dstrip(system.beads.q)[0])
    if not set(names) <= set(atomic_numbers):
        model.check_order(atoms)
    if isinstance(model, IpiModel):
        _check_start(where, system, model, atoms)
    with warnings.catch_warnings():
        if isinstance(model, IpiBias):  # its warning about missing neighbours shows a wrong unit
            warnings.simplefilter("error", QuorumWarning)
        try:
            return model.evaluate([atoms])[0]
        except (QuorumError, QuorumWarning) as error:
            raise QuorumError(f"{where}: start structure: {error}") from error


def _check_start(where: str, system: Any, model: IpiModel, atoms: Atoms) -> None:
    """Check the units and distances of the start structure *atoms*, and the stress of the model.

    `QuorumError` is raised if the cell moves and the model has no stress or, in a new run, a wrong
    one; and if a wrong unit of length makes the structure too dense. Other wrong units, close atoms
    and a wrong stress in a RESTART give warnings. Messages begin with *where*.
    """
    modes = [motion.enstype for motion in patches.motions(system.motion, "Dynamics")]
    if not model.potential.has_virial and (moving := set(modes) & set(MOVING_CELL)):
        raise QuorumError(
            f"{where}: [dynamics] mode: got {moving.pop()}, but {model.model} gives no stress; "
            "keep the cell fixed (nvt), or use a calculator with stress"
        )
    distances = contacts(atoms)
    # a RESTART has no <initialize>, and always the right units
    unit = wrong_unit(atoms, model.atoms) if system.init.queue else ""
    if unit:
        if distances.median < 1:
            raise QuorumError(unusual_lengths(where, unit))
        warn(unusual_lengths(where, unit))  # the distances may be intended
    elif distances.least < NEAREST:
        warn(f"{where}: [initialize] {distances.nearest}; correct or relax the start structure")
        model.collided = True  # no second warning
    if set(modes) & set(MOVING_CELL) and (problem := check_stress(model.potential, atoms)):
        if system.init.queue:
            raise QuorumError(f"{where}: {model.model}: {problem}")
        warn(f"{where}: {model.model}: {problem}")


class SamplingRun:
    """Swaps and exchanges of one input, with their state in checkpoints.

    Checkpoints also name the model files and the models of clients. `QuorumError` is raised if a
    run would continue with another model.
    """

    def __init__(self, path: str, text: str, models: Models) -> None:
        """Read the options and any stored state from *text*, the content of the input *path*.

        *models* are those that run in i-PI's own process, by the name of the force field.
        """
        self.path, self._text, self._models = path, text, models
        self._digests = {name: model.potential.digest for name, model in models.items()}
        for name, digest in read_state(path, text, "models").items():
            now = self._digests.get(name, "none")
            if now != digest:
                raise QuorumError(
                    f"{path}: [ffdirect] {name}: its model file is not that of the run so far "
                    f"(SHA-256 {now[:12]}, not {digest[:12]}); put that back, or remove the line "
                    "<?quorum-models?>"
                )
        self._stored = read_state(path, text, "state")
        self._clients = ClientModels(path, text, models)
        self.doubts: list[Reason] = []
        self.parts: list[SwapRun | ExchangeRun] = [
            read_options(path, text, "swaps", SwapRun),
            read_options(path, text, "remd", ExchangeRun),
        ]

    def hook(self, simulation: Any) -> None:
        """Take over swaps and exchanges, after i-PI has parsed its input and before it binds.

        `QuorumError` is raised if the state in a checkpoint belongs to other swaps or exchanges.
        """
        stored = self._stored
        self._clients.listen(simulation, partial(end_i_pi, status="restartable"))
        if patches.motions(simulation.smotion, "ReplicaExchange") and not were_replicas_compared(
            stored
        ):
            self.doubts = compare_systems(patches.label(simulation.syslist))
        seed = stored.get("seed", patches.seed_of(simulation))
        atoms = [system.beads.natoms for system in simulation.syslist]
        self._run = {"format": 1, "seed": seed, "atoms": atoms}
        try:
            self.parts = [
                part
                for part in self.parts
                if part.take_over(self.path, simulation, self._models, seed, stored.get(part.name))
            ]
            if self.parts:
                now = [part.name for part in self.parts]
                before = [name for name in ("chains", "exchange") if stored.get(name) is not None]
                if stored and (stored != stored | self._run or now != before):
                    raise ValueError("other systems")
                patches.separate_random_numbers(simulation, seed, stored.get("random", []))
        except (LookupError, TypeError, ValueError) as error:
            if not stored:
                raise
            raise QuorumError(
                f"{self.path}: <?quorum-state?>: belongs to other swaps or exchanges; undo the "
                "change, or remove this line to start a new chain"
            ) from error

    def after_binding(self, simulation: Any) -> None:
        """Add this package's lines to outputs and checkpoints, once i-PI has opened its files.

        Properties files get comments on the models, the state and any doubts about the exchange.
        The log gets a line for the swaps and one for the exchange, if this package carries them
        out.
        """
        for output in patches.outputs_of(simulation, "PropertyOutput"):
            fields = [force.ffield for force in output.system.fcomp]
            models = [model for name, model in self._models.items() if name in fields]
            if models:
                names = {model.potential.digest: model.model for model in models}
                output.out.write(f"# {with_digests(names)}\n")
            if any(model.driven_by != "mean" for model in models):
                output.out.write(f"# {STATEMENT}{ONE_DRIVES}\n")
            elif any(model.potential.has_remainders for model in models):
                output.out.write(f"# {STATEMENT}{ALL_WEIGHTS}\n")
            output.out.writelines(map(format_doubt, self.doubts))
            state = {"state": describe_state(output.system), "step": str(simulation.step)}
            output.out.write(format_notice("state", state))
        patches.after_every_step(simulation, partial(self._clients.write_notices, simulation))
        lines = [part.after_binding(simulation) for part in self.parts]
        options = copy_options(self._text)
        options += state_line("models", self._digests) if self._digests else ""
        for checkpoint in patches.outputs_of(simulation, "CheckpointOutput"):
            collect = partial(self._state, simulation)
            patches.extend(checkpoint, collect, options, self._clients.format_state)
        for line in lines:
            info(line)

    def _state(self, simulation: Any) -> dict[str, Any]:
        """Return the state of swaps, exchanges and random numbers for a checkpoint.

        It is empty if this package carries out neither swaps nor exchanges.
        """
        if not self.parts:
            return {}
        several = len(simulation.syslist) > 1
        random = [system.prng.state for system in simulation.syslist if several]
        parts: dict[str, Any] = {part.name: part.state() for part in self.parts}
        if ExchangeRun.name in parts and not self.doubts:
            parts[ExchangeRun.name]["format"] = CHECKED_FORMAT
        return self._run | parts | {"random": random}


# --- The run --------------------------------------------------------------------------------------

# A run has blown up if it is hotter than HOT_K plus HOTTER times the temperature of its thermostat
# or of its start, whichever is higher.
HOTTER, HOT_K = 100.0, 1e5


def run_ipi(
    path: str, verbosity: str | None = None, sockets_prefix: str | None = None, wait_s: float = 0.0
) -> None:
    """Check an i-PI input, run it, and end the process.

    The exit code is 0 if the run is complete, 3 if it was stopped before, and 2 after an error.

    Args:
        path: the input.
        verbosity, sockets_prefix: override those of the input.
        wait_s: time without any client after which the run ends with code 2; 0 waits forever.

    Raises:
        QuorumError: the input cannot be used, or another run writes its output files.
    """
    if os.path.exists("EXIT"):
        raise QuorumError("EXIT: this file asks i-PI to end at once; remove it")
    if (n_copies := count_started_ranks()) > 1:  # a warning only: each copy may have its own folder
        warn(
            f"{path}: {n_copies} copies of i-PI were started, and those in one folder overwrite "
            "each other's files; start one, with `srun -n 1` or without a launcher"
        )
    models, _, prefix = check_input(path)
    release = _lock_output(path, prefix)
    text = read_input(path)
    Clients.wait_s = wait_s
    try:
        sampling = SamplingRun(path, text, models)
        simulation = patches.load(path, text, Clients, sampling.hook, verbosity, sockets_prefix)
    except QuorumError:
        release()
        raise
    sampling.after_binding(simulation)
    patches.use_main_thread(simulation)
    for field in simulation.fflist.values():
        driver = patches.driver_of(field)
        if isinstance(driver, PathDriver):
            driver.model.start_known = True
    Clients.lookout = Lookout(simulation, end_i_pi)
    skip_unused_members(simulation)
    record_displacements(simulation)
    simulation.outputs.append(HeatCheck(path, simulation))
    room = DiskReserve(simulation)
    # as in i-PI's own program: threads of libraries may crash an interpreter that ends normally
    softexit.hard_exit = True
    threading.excepthook = end_with_thread
    ending = Ending(path, simulation)
    softexit.register_function(release)
    try:
        simulation.run()
    except (QuorumError, OSError) as error:
        cause = error if isinstance(error, OSError) else error.__cause__
        if isinstance(error, QuorumError) and not isinstance(cause, OSError):
            end_i_pi(error)
        room.rewind()
        reason = getattr(cause, "strerror", None) or cause
        end_i_pi(
            QuorumError(
                f"{path}: the output cannot be written ({reason}); free some space and resume with "
                "`quorum i-pi RESTART`"
            ),
            "restartable",
        )
    # i-PI also reports success if the file EXIT or <total_time> has ended its loop
    status = simulation.exit_status if ending.has_ended_by_itself() else "restartable"
    softexit.trigger(status=status, message=simulation.exit_message)


def _lock_output(path: str, prefix: str) -> Callable[[], None]:
    """Lock the output files with *prefix* against other runs; return the function that unlocks.

    If another run has the lock, the `QuorumError` names the input *path*.
    """
    name = Path(f"{prefix}.lock")
    file = name.with_name(f".{name.name}")
    try:
        lock_file = lock(file)
    except QuorumError as error:
        if not isinstance(error.__cause__, BlockingIOError):
            raise
        raise QuorumError(
            f"{path}: [output] prefix: another run is writing the files {prefix}.*; await its end, "
            "or start this one in another folder"
        ) from error

    def release() -> None:
        """Remove the lock file, and release the lock."""
        file.unlink(missing_ok=True)
        lock_file.close()

    return release


class Ending:
    """The last line and the exit code of a run, unless `end_i_pi` ends it."""

    def __init__(self, path: str, simulation: Any) -> None:
        self._path = path
        self._simulation = simulation
        self._n_steps_done = 0
        patches.after_every_step(simulation, self._count)
        patches.before_exit(self._conclude)

    def _count(self, n_steps_done: int) -> None:
        """Remember the number of completed steps, unless i-PI is already stopping."""
        if not softexit.triggered:  # i-PI discards a step during which it was stopped
            self._n_steps_done = n_steps_done

    def has_ended_by_itself(self) -> bool:
        """Return whether all steps are done, or a motion such as a minimisation has ended."""
        return bool(self._simulation.finished or self._n_steps_done >= self._simulation.tsteps)

    def _conclude(self, status: str) -> int:
        """Print how the run has ended, and return the exit code: 0 complete, 2 failed, 3 stopped.

        *status* is that of i-PI: "success", "restartable" or "bad".
        """
        if status == "bad":
            sys.stderr.write(f"error: {self._path}: i-PI reports a problem; see its last lines\n")
            return 2
        if status == "success" or self._n_steps_done >= self._simulation.tsteps:
            sys.stdout.write(f"\n{self._path}: the run is complete\n")
            return 0
        first = "remove EXIT, and " if os.path.exists("EXIT") else ""
        sys.stdout.write(f"\n{self._path}: stopped; {first}resume with `quorum i-pi RESTART`\n")
        return STOPPED


class HeatCheck:
    """Output that writes nothing, but ends a run that has blown up.

    i-PI itself notices only numbers that are not finite.
    """

    def __init__(self, path: str, simulation: Any) -> None:
        self._path, self._simulation = path, simulation
        self._limits_K = [
            HOT_K + HOTTER * max(KELVIN * system.ensemble.temp, temperature_K(system))
            for system in simulation.syslist
        ]

    def active(self) -> bool:
        """Return whether the temperatures are checked at this step, as at every tenth."""
        return bool((self._simulation.step + 1) % 10 == 0)

    def write(self) -> None:
        """Raise `QuorumError` if a check is due and a system is so hot that it has blown up."""
        if self.active():
            for number, system in enumerate(self._simulation.syslist):
                kelvin = temperature_K(system)
                if not kelvin <= self._limits_K[number]:
                    raise QuorumError(
                        f"{self._path}: [system] {system.prefix or f'number {number + 1}'}: the "
                        f"atoms have {kelvin:.2g} K at step {self._simulation.step + 1}: the "
                        "dynamics has blown up; shorten the time step"
                    )


class DiskReserve:
    """Reserve for a full disk, so that a run can still end with a valid RESTART.

    It keeps disk space for one more RESTART, and the lengths that the output files had at the last
    stored state.
    """

    def __init__(self, simulation: Any) -> None:
        self._outputs = simulation.outputs
        checkpoint = simulation.chk
        self._lengths: dict[str, int] = {}
        original_store = checkpoint.store

        def store() -> None:
            """Note the lengths of the output files, and then let i-PI store its state."""
            if not softexit.triggered:  # first, because `tell` flushes the file, which may fail
                self._lengths = {stream.name: stream.tell() for stream in self._streams()}
            original_store()

        checkpoint.store = store
        original_store()
        # space for two files: the old RESTART stays until the new one is complete
        size = 2 * len(checkpoint.status.write(name="simulation")) + 65536
        file = Path(".RESTART.room")
        write_atomically(file, bytes(size))
        # free the space before i-PI writes RESTART
        softexit.flist.insert(0, (file.unlink, (), {"missing_ok": True}))

    def rewind(self) -> None:
        """Close the output files, and cut them to their lengths at the last stored state."""
        for stream in self._streams():
            with suppress(OSError):
                stream.close()
        for name, length in self._lengths.items():
            with suppress(OSError):
                os.truncate(name, length)

    def _streams(self) -> Iterator[Any]:
        """Yield the file objects of all of i-PI's outputs."""
        for output in self._outputs:
            streams = getattr(output, "out", None)
            yield from filter(None, streams if isinstance(streams, list) else [streams])
