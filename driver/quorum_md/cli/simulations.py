"""``quorum i-pi``, ``client``, ``remd`` and ``pin``: dynamics with i-PI and LAMMPS.

Each imports what it needs, since ``quorum i-pi --pes-path`` must answer at once.
"""

import argparse
import contextlib
import os
import signal
import sys
import tempfile
import time
from dataclasses import fields
from pathlib import Path
from typing import Any

from tqdm import tqdm

from ..base.checks import expect
from ..base.files import STOPPED, with_digests
from ..base.progress_log import listening
from ..errors import QuorumError
from ..ipi import BIAS_FILE, PES_FILE
from . import write_report


def run_i_pi(args: argparse.Namespace) -> None:
    """Print a path, check an input, or run it, which ends the process as i-PI does."""
    if args.pes_path or args.bias_path:
        print(PES_FILE if args.pes_path else BIAS_FILE)
        return
    expect(args.wait >= 0, "--wait", args.wait, "seconds from 0")
    if args.input is None:
        raise QuorumError("no input; give the path of an i-PI input, or --pes-path")
    try:
        from ..ipi.run import check_input, run_ipi
    except ModuleNotFoundError as error:
        if not (error.name or "").startswith("ipi"):
            raise
        raise QuorumError("i-PI is not installed; run `pip install 'quorum-md[ipi]'`") from error
    if args.check:
        print(check_input(args.input).summary)
    else:
        run_ipi(args.input, args.verbosity, args.sockets_prefix, args.wait)


def run_client(args: argparse.Namespace) -> int:
    """Serve until i-PI ends; 0 after EXIT or a closed socket, 128 + number after a signal."""
    from ..base import gpus
    from ..base.mpi import count_started_ranks
    from ..ipi.client import Address, Client
    from ..ipi.model import ClientModel, IpiModel

    expect(args.wait >= 0, "--wait", args.wait, "seconds from 0")
    address: Address = args.prefix + (args.unix or "")
    if args.inet:
        host, _, port = args.inet.rpartition(":")
        good = host and port.isdecimal() and 0 < int(port) < 65536
        expect(good, "--inet", args.inet, "HOST:PORT (localhost:31415)")
        address = host, int(port)

    def log(line: str) -> None:
        print(f"quorum client: {line}", file=sys.stderr, flush=True)

    options = {f.name: getattr(args, f.name, None) for f in fields(IpiModel)}
    if count_started_ranks() > 1 and ":" not in args.device:
        gpus.choose_gpu(gpus.read_local_rank() or 0)
    os.environ[gpus.JOB] = f"clients of {address}"
    try:
        model = ClientModel(**{name: x for name, x in options.items() if x is not None})
    finally:
        del os.environ[gpus.JOB]
    if model.driven_by != "mean":  # a client does not know at which steps the members are due
        model.potential = model.potential.driver
        log(f"for the other members, run `quorum score --driven-by {model.driven_by}` afterwards")
    named = with_digests({model.potential.digest: args.model})
    log(f"{named}: {model.potential.n_members} members, {model.n_atoms} atoms")
    if args.device.startswith("cuda"):
        log(f"uses GPU {gpus.name_gpu(args.device)}")
    model.warm_up()  # the <timeout> of i-PI counts from the first structure
    client = Client(model.serve, log)
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, client.stop)
    client.run(address, args.wait, args.reconnect)
    if model.stopped:
        raise model.stopped
    mean_ms = 1e3 * client.evaluation_s / max(client.evaluations, 1)
    reason = {"exit": "i-PI has ended", "lost": "i-PI closed the socket", "stopped": "stopped"}
    log(f"{reason[client.ended]}; {client.evaluations} evaluations of {mean_ms:.3g} ms")
    return 128 + client.signal if client.ended == "stopped" else 0


def tell(text: str) -> None:
    """Print a line at once, above the progress bar if there is one."""
    tqdm.write(text)
    sys.stdout.flush()


def run_remd(args: argparse.Namespace) -> int:
    """Plan, check, inspect or run a ladder; a failure on one rank ends all ranks."""
    began = time.monotonic()
    from ..base.mpi import run_on_all
    from ..base.run_file import read_gpu_use
    from ..exchange.check import try_states
    from ..exchange.input import check_scripts, read_remd
    from ..exchange.records import by_replica
    from ..exchange.report import status
    from ..exchange.run import run
    from ..exchange.surrogate_limits import check_surrogate

    if args.plan:
        _plan(args, args.input)
        return 0
    if len(args.input) != 1:
        raise QuorumError(f"remd: got {len(args.input)} files, expected one: run.toml")
    path = args.input[0]

    def work(world: Any) -> int:
        file = check_surrogate(check_scripts(read_remd(path)))
        with contextlib.chdir(file.root):  # paths in scripts are relative to that folder
            with listening(tell):
                return run(file, world, resume=args.resume, began=began, learn=learn)

    def learn(*arguments: Any) -> bool:
        from ..learning.surrogate.ladder import learn_ladder  # only such runs wait for the import

        return learn_ladder(*arguments)

    if args.status:
        file = read_remd(path)
        print(status(file.folder, file.settings.exchange.attempts), end="")
    elif args.by_replica:
        print(*by_replica(read_remd(path).folder), sep="\n")
    elif args.check:
        file = check_surrogate(check_scripts(read_remd(path)))
        settings = file.settings
        loaded = try_states(file)
        kelvins, attempts = settings.states.temperatures_K, settings.exchange.attempts
        print(f"{path}: {len(kelvins)} states, {attempts} attempts")
        if settings.potential.surrogate:
            print("surrogate: it is learned before the first attempt")
        print(f"temperatures: {', '.join(f'{kelvin:.5g}' for kelvin in kelvins)} K")
        print(loaded)
    else:
        return run_on_all("remd", args.debug, work, gpu_use=read_gpu_use(path))
    return 0


def _plan(args: argparse.Namespace, files: list[str]) -> None:
    from ..exchange.report import (
        heat_capacities,
        ladder_of_heat_capacity,
        ladder_of_statistics,
        report,
    )

    n_sources = bool(files) + (args.atoms is not None) + (args.heat_capacity is not None)
    if n_sources != 1:
        raise QuorumError(f"--plan: got {n_sources} of files, --atoms, --heat-capacity; give one")
    ladder = ladder_of_statistics(files[0]) if files else None
    if (ladder is None) == (not args.range) or (ladder and len(files) > 1):
        raise QuorumError("--plan: give --range LOW HIGH in K, or one ladder.dat without it")
    if ladder is None:
        capacities = []
        for path in files:
            capacities += heat_capacities(path, args.temperature, args.pressure)
        for kelvin, value, error in capacities:
            print(f"# heat capacity {value:.1f} +- {error:.1f} k at {kelvin:.0f} K")
        low, high = args.range
        if not files:
            value = 1.5 * args.atoms if args.heat_capacity is None else args.heat_capacity
            capacities = [(low, value, 0.0)]
        ladder = ladder_of_heat_capacity(low, high, capacities)
    print(report(ladder, args.replicas, args.acceptance), end="")


def run_pin(args: argparse.Namespace) -> int:
    """Inspect, run or analyse a pinning run. The analysis returns 1 if no melting point is left."""
    began, path = time.monotonic(), args.input
    from ..base.mpi import run_on_all
    from ..base.progress_log import listening
    from ..base.run_file import read_gpu_use
    from ..pinning import analyse
    from ..pinning.as_phases import find_crystal
    from ..pinning.input import read_pin
    from ..pinning.prepare import cost, describe, list_jobs, prepare_input
    from ..pinning.report import draw, lines, numbers
    from ..pinning.unchanged import check_folder, warn_of_changes

    if args.step == "analyse":
        folder = path
        if not Path(path).is_dir():
            file = read_pin(path)
            folder = file.folder
            warn_of_changes(file)
        report = analyse(folder, discard=args.discard, stress_GPa=args.stress)
        if args.plot is not None:
            draw(report, args.plot)
        if not write_report(args.json, numbers(report)):
            print("\n".join(lines(report)))
        return 0 if any(branch.melting is not None for branch in report.branches) else 1

    def with_crystal(file: Any, scratch: Path) -> Any:
        if not file.settings.search.formula or file.place(file.settings.crystal.file).exists():
            return file
        from mpi4py import MPI

        return find_crystal(file, scratch, MPI.COMM_SELF)

    def look(world: Any = None) -> int:
        file = read_pin(path)
        with contextlib.chdir(file.root):
            if args.list:
                text = list_jobs(file)
            else:
                with tempfile.TemporaryDirectory(prefix="quorum-") as scratch:  # it writes nothing
                    ready = prepare_input(with_crystal(file, Path(scratch)), Path(scratch))
                    if args.check:
                        check_folder(ready)
                    text = describe(ready) + (cost(ready, world) if world else "")
        print(text if not world or world.rank == 0 else "", end="")
        return 0

    def work(world: Any) -> int:
        prepare = args.step == "prepare"
        from ..learning.surrogate.pinning import run_pinning

        with listening(tell):
            code = run_pinning(path, world, prepare=prepare, only=args.only, began=began)
        if world.rank == 0 and code == STOPPED:
            tell(f"stopped; resume with `quorum pin {args.step} {path}`")
        elif world.rank == 0 and args.only is None and not prepare:
            tell(f"done; look at it with `quorum pin analyse {path}`")
        return code

    if args.list or args.check:
        return look()
    task = look if args.plan else work
    return run_on_all("pin", args.debug, task, gpu_use=read_gpu_use(path))
