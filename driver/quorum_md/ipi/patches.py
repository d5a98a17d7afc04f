"""All code that depends on the internals of i-PI, whose version is pinned.

Motions of i-PI are not replaced, but get another ``step``. i-PI recognises them by their type when
it writes a RESTART, which so remains an input of plain i-PI.
"""

import contextlib
import io
import json
import os
import re
import sys
import threading
import warnings
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from copy import deepcopy
from hashlib import sha256
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
from xml.sax import SAXParseException

import numpy as np
from ipi.engine import outputs
from ipi.engine.beads import Beads
from ipi.engine.cell import Cell
from ipi.engine.forcefields import FFDirect, ForceField
from ipi.engine.forces import ForceComponent
from ipi.engine.motion.multi import MultiMotion
from ipi.engine.simulation import Simulation
from ipi.inputs import forcefields
from ipi.inputs.simulation import InputSimulation
from ipi.interfaces.utils import parse_extra
from ipi.utils.depend import dstrip
from ipi.utils.io import NumpyEncoder, open_backup
from ipi.utils.io.inputs.io_json import json_parse_string
from ipi.utils.io.inputs.io_xml import xml_parse_string
from ipi.utils.messages import verbosity
from ipi.utils.prng import Random
from ipi.utils.softexit import softexit

from ..base.files import write_atomically
from ..errors import QuorumError, warn
from .input import checksum, instruction, read_input, state_line
from .model import Reply

MultiMotion.enstype = ""  # the temperature of i-PI 3.3.1 asks for it if atoms are fixed


def motions(motion: Any, kind: str = "") -> list[Any]:
    """List a motion (or smotion), or the motions inside a ``multi``.

    With *kind*, only those of this class of i-PI are listed.
    """
    if hasattr(motion, "mlist"):
        return [found for inner in motion.mlist for found in motions(inner, kind)]
    return [motion] if kind in ("", type(motion).__name__) else []


def fixed_atoms(motion: Any) -> np.ndarray:
    """Return the indices of the atoms that a motion keeps fixed in at least one coordinate."""
    return np.unique(np.asarray(motion.fixatoms_dof, dtype=int) // 3)


# --- Random numbers -------------------------------------------------------------------------------
# Every random number of this package comes from a counter-based stream that belongs to one system
# and one purpose. So a run does not depend on the order of its threads.

# numbers of the purposes; swaps have those from 0 on
THERMOSTATS, EXCHANGES = 1 << 16, 1 << 17


def stream_key(seed: int, system: int = 0, purpose: int = 0) -> int:
    """Return the Philox key of the random stream of one system and one purpose.

    For system 0 and purpose 0 it is the seed itself.
    """
    return (purpose << 96) | (system << 64) | (seed % 2**64)


def seed_of(simulation: Any) -> int:
    """Return the seed of a simulation, from 0 to 2⁶⁴ − 1.

    After step 0, a hash of the generator's state is returned, because a RESTART of plain i-PI has
    lost the seed.
    """
    if simulation.step == 0:
        return int(simulation.prng.seed) % 2**64
    state = json.dumps(simulation.prng.state, cls=NumpyEncoder, sort_keys=True)
    return int.from_bytes(sha256(state.encode()).digest()[:8], "big")


def separate_random_numbers(simulation: Any, seed: int, states: list[Any]) -> None:
    """Give each of several systems its own random numbers for thermostats.

    In plain i-PI they share one stream.

    Args:
        states: state of the ``prng`` of each system from a checkpoint; empty for a new run.
    """
    if len(simulation.syslist) < 2:
        return
    for index, system in enumerate(simulation.syslist):
        system.prng = Random(seed=seed, n_threads=simulation.prng.n_threads)
        keys = [stream_key(seed, index, THERMOSTATS + k) for k in range(system.prng.n_threads)]
        system.prng.rng = [np.random.Generator(np.random.Philox(key=key)) for key in keys]
        for generator, state in zip(system.prng.rng, states[index] if states else [], strict=False):
            generator.bit_generator.state = state


# --- Checkpoints and other output -----------------------------------------------------------------


def extend(
    checkpoint: Any,
    collect: Callable[[], dict[str, Any]],
    options: str,
    format_more: Callable[[], str] = str,
) -> None:
    """Make a checkpoint output of i-PI also write a checksum and the state of this package.

    A killed run leaves no incomplete file.

    Args:
        collect: returns the state; it is called whenever i-PI stores its own state.
        options: lines with the options of this package, from `input.copy_options`.
        format_more: returns further lines; it is called when the file is written.
    """
    status = checkpoint.status
    original_store = status.store
    our_state = collect()

    def store(simulation: Any) -> None:
        """Store i-PI's state, and collect that of this package at the same moment."""
        nonlocal our_state
        original_store(simulation)
        our_state = collect()

    def write(store: bool = True) -> None:
        """Write the checkpoint if it is due; with *store* False, write the state stored before."""
        # the same as in i-PI, except for the last lines
        if not checkpoint.active():
            return
        path = checkpoint.filename + ("" if checkpoint.overwrite else f"_{checkpoint.step}")
        if store:
            checkpoint.step += 1
            checkpoint.store()
            status.step.store(checkpoint.simul.step + 1)
        text = f"{outputs.get_identification_info_xml()}\n{status.write(name='simulation')}"
        text += instruction("sha256", checksum(text)) + options + format_more()
        text += state_line("state", our_state) if our_state else ""
        write_atomically(f"{path}.new", text)
        if not (checkpoint.overwrite and checkpoint._continued):
            open_backup(path, "w").close()  # this renames the file of an earlier run
        os.replace(f"{path}.new", path)
        checkpoint._continued = True

    status.store, checkpoint.write = store, write


def outputs_of(simulation: Any, kind: str) -> list[Any]:
    """List the outputs, including RESTART, whose class is named *kind* ("PropertyOutput", …)."""
    every = [simulation.chk, *simulation.outputs]
    return [output for output in every if type(output).__name__ == kind]


# --- Forces ---------------------------------------------------------------------------------------


def components_of(*forces: Any) -> list[Any]:
    """List the force components of i-PI's ``Forces``, without the scaled copies in a bias."""
    return [c for each in forces for c in each.mforces if isinstance(c, ForceComponent)]


class ForceState:
    """Copy of the energies, forces, virials and extras in some of i-PI's ``Forces``.

    i-PI's own ``dump_state`` does not include a bias, and marks results as valid that were never
    evaluated.
    """

    def __init__(self, *forces: Any) -> None:
        self.values = []
        for component in components_of(*forces):
            # the positions of contracted ring polymers follow from the full ones
            positions = dstrip(component.beads.q).copy()
            replies = [bead._ufvx for bead in component._forces]
            known = [None if reply.tainted() else reply._value for reply in replies]
            self.values.append((positions, known))

    def restore(self, *forces: Any) -> None:
        """Copy the results to *forces* with the same components and the same positions."""
        for component, (positions, known) in zip(components_of(*forces), self.values, strict=True):
            component.beads._q.set(positions, manual=False)
            for bead, reply in zip(component._forces, known, strict=True):
                if reply is not None:
                    bead._ufvx.set(reply, manual=False)


def copy_forces(system: Any) -> tuple[Any, Any, list[Any]]:
    """Copy the force components of *system*, including its bias, to beads and a cell of their own.

    Returns:
        The beads, the cell and the components.
    """
    beads, cell = Beads(system.beads.natoms, system.beads.nbeads), Cell()
    beads.m[:], beads.names[:] = dstrip(system.beads.m), dstrip(system.beads.names)
    forces = [system.forces.clone(beads, cell)]
    if system.ensemble.bcomp:
        forces.append(system.ensemble.bias.clone(beads, cell))
    return beads, cell, [c for each in forces for c in each.mforces]


def launch(components: Iterable[Any]) -> None:
    """Start the evaluation in the force fields of *components*, even if a batch is not full."""
    for field in {id(c.ff): c.ff for c in components}.values():
        if getattr(field, "request_batch", None):
            with field._threadlock:
                if field.request_batch:
                    field.launch_batch()


def lock_of(component: Any) -> Any:
    """Return the lock that a thread must hold while it uses the model of a force component."""
    return component.ff._threadlock


def is_sum_over_beads(system: Any, names: Iterable[str]) -> bool:
    """Return whether the whole potential is the sum over beads of the force fields *names*."""
    components = system.forces.mforces
    ours = [
        c.ffield in names
        and type(c.ff) is FFDirect  # ffrotations averages over orientations
        and c.ff.active[0] == -1  # it acts on all atoms
        and c.nbeads == system.beads.nbeads  # not contracted
        for c in components
    ]
    suzuki_chin = any(term is system.forces._potsc for term in system.ensemble._xlpot)
    special_paths = len(system.nm.open_paths) or len(system.nm.bosons)
    return bool(components) and all(ours) and not suzuki_chin and not special_paths


def batch_systems(simulation: Any, names: Iterable[str]) -> str:
    """Let force fields evaluate all systems in one call, unless the input sets batches.

    Swaps may leave a batch incomplete. It is evaluated when nothing more arrives for a while.

    Args:
        names: the force fields to consider; only an <ffdirect> that all systems use is changed.

    Returns:
        A clause for the log that names the changed force fields; "" if there are none.
    """
    all_motions = [motions(system.motion) for system in simulation.syslist]
    levels = {str(np.asarray(getattr(motion, "nmts", None))) for motion, *_ in all_motions}
    alike = all(len(each) == 1 for each in all_motions) and len(levels) == 1 and levels != {"None"}
    text = ""
    for name in names:
        field = simulation.fflist[name]
        beads = [
            [min(c.nbeads or s.beads.nbeads, s.beads.nbeads) for c in s.fcomp if c.ffield == name]
            for s in simulation.syslist
        ]
        if type(field) is FFDirect and field.batch_size <= 1 and all(beads):
            field.batch_size = size = sum(map(sum, beads))
            field._batch_idle_threshold = max(size, 30)  # rounds of polling, 0.1 ms or more each
            field.threaded = field.threaded or not alike
            simulation.threading = True
            text += f", {size} structures in one call of {name}"
    return text


def driver_of(field: Any) -> Any:
    """Return the driver that a force field calls in this process; None if it has none (sockets)."""
    return getattr(getattr(field, "ff", field), "driver", None)  # ffrotations has it a level deeper


def simulation_with(driver: Any) -> Any:
    """Find the running simulation of this process that calls *driver*; None if none does yet."""
    for function, *_ in list(softexit.flist):
        simulation = getattr(function, "__self__", None)
        if isinstance(simulation, Simulation) and any(
            driver_of(field) is driver for field in simulation.fflist.values()
        ):
            return simulation
    return None


def system_that_asks(simulation: Any, request: Any) -> Any:
    """Find the system that waits for a force request; None if the request is for a trial move."""
    for system in simulation.syslist:
        if any(bead.request is request for c in components_of(system.forces) for bead in c._forces):
            return system
    return None


def before_exit(conclude: Callable[[str], int]) -> None:
    """Let *conclude* choose the exit code, which is always 0 in plain i-PI.

    Args:
        conclude: is called after RESTART is written, with the status of the first request to end:
            "success", "restartable" or "bad". It returns the exit code.
    """
    statuses: list[str] = []
    cleanup = softexit.cleanup
    once = threading.RLock()  # several threads may come to the exit

    def note_and_clean_up(status: str = "restartable", message: str = "") -> None:
        """Remember the status of a request to end, and then let i-PI clean up."""
        statuses.append(status)
        cleanup(status, message)

    def leave(_: int) -> None:
        """End the process with the code from *conclude*, in place of the one that i-PI gives."""
        once.acquire()
        code = conclude(statuses[0])
        sys.stdout.flush()
        os._exit(code)

    softexit.cleanup = note_and_clean_up
    vars(sys.modules[type(softexit).__module__])["os"] = SimpleNamespace(path=os.path, _exit=leave)


def after_every_step(simulation: Any, call: Callable[[int], None]) -> None:
    """Call *call* with the number of completed steps after each step, before its output."""
    run_step = simulation.run_step

    def step_and_call(step: int) -> None:
        """Run i-PI's step number *step*, counted from 0, and then *call*."""
        run_step(step)
        call(step + 1)

    simulation.run_step = step_and_call


def use_main_thread(simulation: Any) -> None:
    """Run a single system in the main thread.

    By default i-PI hands every step to another thread. That only serves several systems, and
    slows down the steps of a small cell.
    """
    if len(simulation.syslist) == 1:
        simulation.threading = False


# --- Reading an input -----------------------------------------------------------------------------

Labelled = list[tuple[str, Any]]  # i-PI's systems, each with its name for errors
_UNITS = {  # usual units of each kind of quantity
    **{"temperature": "kelvin", "time": "femtosecond", "pressure": "bar or gigapascal"},
    **{"length": "angstrom", "energy": "electronvolt", "mass": "dalton"},
}


@contextmanager
def i_pi_errors(where: str) -> Iterator[None]:
    """Turn any error of i-PI about an input into a `QuorumError` that begins with *where*."""
    try:
        yield
    except (QuorumError, MemoryError):
        raise
    except (Exception, SystemExit) as error:
        text = str(error)
        if text[:1] == text[-1:]:  # a KeyError has quotes
            text = text.strip("\"'")
        reason = " ".join(text.split()) or type(error).__name__
        if isinstance(error, SAXParseException):
            reason = f"line {error.getLineNumber()}, {error.getMessage()}"
        if "string to float" in reason:
            reason += "; write a decimal point, and units in the tag"
        if match := re.search(r"undefined unit for kind (\w+)", reason):
            reason = f"{reason.rstrip('.')}; write {_UNITS.get(match[1], 'a unit of i-PI')}"
        if "Extra type 'committee_pot'" in reason:
            reason += " A force on fewer beads needs <interpolate_extras> [ committee_pot ]"
        raise QuorumError(f"{where}: i-PI cannot use this input: {reason}") from error


@contextmanager
def quiet() -> Iterator[None]:
    """Suppress the messages of i-PI, and restore its verbosity afterwards."""
    level = verbosity.level
    verbosity.level = "quiet"
    try:
        with contextlib.redirect_stdout(io.StringIO()), warnings.catch_warnings():
            # i-PI does not close the files of start structures
            for category in (DeprecationWarning, ResourceWarning):
                warnings.simplefilter("ignore", category)
            yield
    finally:
        object.__setattr__(verbosity, "level", level)


def parse(path: str) -> tuple[Any, Labelled]:
    """Read the input *path* (XML or JSON) into i-PI's own objects, and make its systems.

    Errors of i-PI raise `QuorumError`.

    Returns:
        i-PI's ``InputSimulation``, and the systems with their names as `label` gives them.
    """
    inputs = InputSimulation()
    systems = list[Any]()
    with i_pi_errors(path):
        text = read_input(path)
        tree = json_parse_string(text) if path.endswith(".json") else xml_parse_string(text)
        inputs.parse(tree.fields[0][1])
        prng = inputs.prng.fetch()  # a copy: the run draws its own numbers
        for kind, element in inputs.extra:
            if kind.startswith("system"):  # a system_template makes several
                made = element.fetch()
                systems += made if kind == "system_template" else [made]
        for system in systems:
            system.prng = prng
            system.init.init_stage1(system)
    return inputs, label(systems)


def label(systems: Iterable[Any]) -> Labelled:
    """Pair each system with its name for messages: its prefix, or "number k" counted from 1."""
    return [(system.prefix or f"number {k}", system) for k, system in enumerate(systems, start=1)]


def load(
    path: str, text: str, sockets: type, hook: Any, level: str | None, prefix: str | None
) -> Any:
    """Make the simulation of an input; errors of i-PI raise `QuorumError`.

    Args:
        path, text: the name of the input for messages, and its content.
        sockets: class of the interface for ``<ffsocket>``.
        hook: is called with the simulation before i-PI binds its objects.
        level, prefix: verbosity, and prefix of UNIX sockets; None keeps that of the input.
    """
    forcefields.InterfaceSocket = sockets
    with i_pi_errors(path):
        return Simulation.load_from_xml(text, level, prefix, True, post_init_hook=hook)


def load_to_step(text: str, restart: str) -> Any:
    """Start the simulation of the XML input *text*, for a program that calls its steps.

    It has no outputs and no signal handlers. *restart* is the file that i-PI writes if it must end.
    """
    simulation = Simulation.load_from_xml(text, read_only=True)
    for field in simulation.fflist.values():
        field.bind(simulation.output_maker)
        field.start()
    use_main_thread(simulation)
    simulation.outputs = []
    simulation.chk = outputs.CheckpointOutput(restart, 1, True, 0)
    simulation.chk.bind(simulation)
    return simulation


def stepper(text: str, evaluate: Callable[..., Any]) -> Callable[[], tuple[Any, Any, Any]]:
    """Return a function that advances an i-PI simulation by one step.

    Args:
        text: XML input with one system and one <ffdirect>.
        evaluate: replaces the driver of the <ffdirect>. It maps a cell and positions to a `Reply`.

    Returns:
        A function that returns the new cell (3, 3), with its vectors as columns, and the positions
        and forces (beads, 3N), all in atomic units.
    """
    with quiet():
        simulation = Simulation.load_from_xml(text, read_only=True)
    (field,), (system,) = simulation.fflist.values(), simulation.syslist
    field.driver = evaluate
    if hasattr(barostat := system.motion.barostat, "hmask"):
        # With BAOAB the cell moves right after its thermostat, which kicks its fixed parts too.
        move_cell = barostat.qcstep

        def move_free_parts() -> None:
            """Set the momenta of the fixed components of the cell to zero, and move the cell."""
            barostat.p *= barostat.hmask
            move_cell()

        barostat.qcstep = move_free_parts

    def step() -> tuple[Any, Any, Any]:
        """Make one step, and return the cell, positions and forces in atomic units."""
        system.motion.step()
        return dstrip(system.cell.h), dstrip(system.beads.q), dstrip(system.forces.f)

    return step


# --- Trial of the first step ----------------------------------------------------------------------
# i-PI finds many mistakes only when its output files are open and its clients wait: a missing force
# field, a barostat without a pressure, an output that no force field can provide. Here, i-PI's own
# classes are bound before, and their first frames are written to the null device.


class _ConstantForceField(ForceField):
    """Force field that gives the same *reply* for every structure.

    Without a reply, it gives zeros, and zeros for all *wanted* extras.
    """

    def __init__(self, name: str, reply: Reply | None, wanted: Iterable[str]) -> None:
        super().__init__(name=name)
        self._reply, self._wanted = reply, dict.fromkeys(wanted, 0.0)

    def poll(self) -> None:
        """Answer all queued force requests with the constant reply, or with zeros."""
        queued = [request for request in self.requests if request["status"] == "Queued"]
        super().poll()  # this answers with zeros
        for request in queued:
            if self._reply is None:
                request["result"][3].update(self._wanted)
            else:
                energy, forces, virial, extras = self._reply
                request["result"] = [energy, forces.flatten(), virial.copy(), parse_extra(extras)]


def try_first_step(path: str, inputs: Any, systems: Labelled, replies: Mapping[str, Reply]) -> None:
    """Try the first step of an input, and raise `QuorumError` if i-PI would stop there.

    Args:
        inputs, systems: the results of `parse`.
        replies: known replies of force fields, by name. Other force fields answer with zeros, so
            that errors which the zeros may cause give only warnings.
    """
    steps = inputs.total_steps.fetch()
    if steps <= inputs.step.fetch():
        raise QuorumError(
            f"{path}: [simulation] total_steps {steps} are done; raise total_steps, or add "
            f"<total_steps>{2 * steps}</total_steps> after the line <simulation …>"
        )
    with i_pi_errors(f"{path}: [output]"):
        files = inputs.output.fetch()
    for name, count in Counter(file.filename for file in files).items():
        if count > 1:
            raise QuorumError(f"{path}: [output] two files are called {name}; rename one")
    if any(not isinstance(file, outputs.CheckpointOutput) for file in files):
        _check_prefixes(path, systems)
    types = ",".join(getattr(file, "extra_type", "") for file in files)
    wanted = {name.strip() for name in types.split(",")} - {"", "raw"}
    names = [field.name.fetch() for kind, field in inputs.extra if kind.startswith("ff")]
    simulation = SimpleNamespace(
        fflist={name: _ConstantForceField(name, replies.get(name), wanted) for name in names},
        output_maker=outputs.OutputMaker(),
        step=-1,
        syslist=[system for _, system in systems],
    )
    with quiet(), _isolated():
        for label, system in systems:
            with i_pi_errors(f"{path}: [system] {label}"):
                system.bind(simulation)
        for file in files:
            if isinstance(file, outputs.CheckpointOutput):
                continue
            for system in simulation.syslist:
                try:
                    with i_pi_errors(f"{path}: [output] {file.filename}"):
                        _write(file, system)
                except QuorumError as error:
                    if set(replies) == set(names) or "Extra type" in str(error):
                        raise
                    warn(f"{error}, at its first step")
                    break


def _check_prefixes(path: str, systems: Labelled) -> None:
    """Raise `QuorumError` if two systems of the input *path* have the same prefix for files."""
    prefix, count = Counter(system.prefix for _, system in systems).most_common(1)[0]
    if count > 1:
        got = f"the prefix {prefix}" if prefix else "no prefix"
        raise QuorumError(
            f"{path}: [system] {count} systems have {got}, and would write the same files; give "
            "each its own, as <system prefix='NAME'>"
        )


@contextmanager
def _isolated() -> Iterator[None]:
    """Keep i-PI's objects from opening files, and from registering anything for its end."""

    def refuse(status: str = "", message: str = "") -> None:
        """Raise `ValueError` with i-PI's message, where i-PI would end the process."""
        raise ValueError(message)

    registered = list(softexit.flist)
    try:
        with (
            patch.object(outputs, "open_backup", lambda name, mode: open(os.devnull, mode)),
            patch.object(softexit, "trigger", refuse),
            np.errstate(all="ignore"),
        ):
            yield
    finally:
        softexit.flist[:] = registered


def _write(file: Any, system: Any) -> None:
    """Write the header and one frame of *system* with a copy of i-PI's output object *file*.

    This provokes any error of that output. Within `_isolated`, the text goes to the null device.
    """
    output = deepcopy(file)
    output.flush, output.stride = 0, 1  # the null device cannot be flushed to disk
    output.bind(system, "w")
    try:
        output.print_header()
        output.write()
    finally:
        output.close_stream()
