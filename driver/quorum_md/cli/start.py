"""``quorum new``, ``quorum doctor`` and ``quorum lammps``: inputs, and what is installed."""

import argparse
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from .._programs import environment, search_path
from .._version import __version__
from ..errors import QuorumError
from ..files import write_atomically, writing
from ..lammps import plugin
from ..native import find_compiler, installed_version
from .options import KINDS

# the command that runs a kind, by the start of the path of its first file
_COMMANDS = {
    "lammps/in.conductivity": "mpiexec -n 4 lmp -partition 4x1 -in",
    "lammps/": "mpiexec -n 2 lmp -in",
    "runs/run": "mpiexec -n 2 quorum remd",
    "runs/pin": "mpiexec -n 2 quorum pin run",
    "runs/learn": "quorum learn",
    "ipi/": "quorum i-pi",
}
_PLACE = "# export PATH=/path/of/environment/bin:$PATH"  # in job scripts
_ONLY_MESHES = ("aims",)  # DFT codes that take no list of k-points


def run_new(args: argparse.Namespace) -> None:
    """Write the files, and say how to run them."""
    code = getattr(args, "code", None) or ""
    first, *others = write_inputs(args.kind, args.folder, code)
    print(first, *others, sep="\n")
    inside = "" if args.folder == "." else f"cd {shlex.quote(args.folder)} && "
    command = next(c for start, c in _COMMANDS.items() if KINDS[args.kind][1].startswith(start))
    engine = ("i-PI", "i-pi", "ipi") if "i-pi" in command else ("LAMMPS", "lmp", "lammps,mpi")
    name, program, extras = engine
    if not installed_version(extras.partition(",")[0]) and not shutil.which(program):
        print(f"\n{name} is not installed:  pip install 'quorum-md[{extras}]'", end="")
    if not (args.kind.startswith(("i-pi", "potentials", "learn")) or plugin.is_built()):
        print("\nOnce per machine:  quorum lammps build", end="")
    text = first.read_text("utf-8")
    if match := re.search(r"\bTime: +(.+)", text):
        print(f"\nTime:  {match[1]}", end="")
    if code:
        print(f"\nPut your paths and settings into dft.py, then:  {inside}{command} {first.name} "
              "--check --dft", end="")  # fmt: skip
    print(f"\nRun it:  {inside}{command} {first.name}")
    for following in re.findall(r"# [Tt]hen: (quorum .+)", text):
        print(f"Then:    {following}")


def write_inputs(kind: str, folder: str, code: str = "") -> list[Path]:
    """Copy the files of a kind into a folder; raises QuorumError if one of them exists there.

    `code` names the DFT code of the kind "learn".
    """
    if code and kind != "learn":
        raise QuorumError(f"--code: is for the kind learn, not {kind}; leave it out")
    package = Path(__file__).resolve().parents[1]
    inputs = next(p for p in (package / "inputs", package.parents[1] / "inputs") if p.is_dir())
    files = {Path(folder, Path(name).name): inputs / name for name in KINDS[kind][1].split()}
    if code:
        names = {"dft.py": f"runs/dft/{code}.py", "learn.toml": "runs/dft/learn.toml"}
        names |= {"label.py": "runs/dft/label.py", "dft.sh": "slurm/dft.sh"}
        files |= {Path(folder, name): inputs / source for name, source in names.items()}
    if existing := [str(file) for file in files if file.exists()]:
        raise QuorumError(f"{', '.join(existing)}: exists already; give another folder")
    export = f"export PATH={shlex.quote(f'{sys.prefix}/bin')}:$PATH"
    with writing(folder), ExitStack() as undo:
        Path(folder).mkdir(parents=True, exist_ok=True)
        for file, source in files.items():
            text = source.read_text("utf-8").replace("../plumed/", "")
            if code in _ONLY_MESHES:
                text = text.replace("# only_meshes = true", "only_meshes = true  ")
            write_atomically(file, text.replace(_PLACE, export))
            undo.callback(file.unlink)  # all of the files, or none
        undo.pop_all()
    return list(files)


_LAMMPS = """units metal
lattice bcc 3.24
region box block 0 3 0 3 0 3
create_box 1 box
create_atoms 1 box
mass 1 92.906
pair_style quorum nbmotaw2
pair_coeff * * Nb
velocity all create 600 1
fix 1 all nve
run 10
"""
RANKS = "from mpi4py import MPI; print(MPI.COMM_WORLD.size)"


def run_doctor(args: argparse.Namespace) -> int:
    """Test the installation; returns 1 if an installed part does not work."""
    from ..order_parameters import find_kernel

    threads = os.environ.get("OMP_NUM_THREADS")
    advice = f"OMP_NUM_THREADS {threads}" if threads else "under MPI set OMP_NUM_THREADS=1"
    print(f"Python       {platform.python_version()}, quorum-md {__version__}")
    print(f"cores        {len(os.sched_getaffinity(0))}; {advice}")
    print(f"C++          {' '.join(find_compiler() or ['not found; install g++, or set CXX'])}")
    print(f"PLUMED       {find_kernel() or 'not found; `quorum cv --help` says when it is needed'}")
    failed = 0
    # name, distribution, what to install, and its test
    for name, distribution, source, test in (
        ("torch", "torch", "quorum-md", _torch),
        ("i-PI", "ipi", "quorum-md[ipi]", _i_pi),
        ("MPI", "mpi4py", "quorum-md[mpi]", _mpi),
        ("LAMMPS", "lammps", "quorum-md[lammps]", _lammps),
    ):
        version = installed_version(distribution)
        try:
            status = f"{version}, {test()}" if version else f"not installed; pip install '{source}'"
        except Exception as error:  # noqa: BLE001 - any failure is a finding
            status, failed = f"FAILS: {' '.join(str(error).split()) or type(error).__name__}", 1
        print(f"{name:13}{status}")
    return failed


def _run(command: list[str], folder: str, cure: str) -> str:
    """Output of a command; raises QuorumError with its last line if it fails."""
    child = subprocess.run(
        command, cwd=folder, env=environment(), capture_output=True, text=True, timeout=120
    )
    if child.returncode != 0:
        lines = [line.strip() for line in (child.stdout + child.stderr).splitlines()]
        messages = [line for line in lines if any(map(str.isalpha, line))] or ["no message"]
        raise QuorumError(f"{messages[-1]}; {cure}")
    return child.stdout


def _torch() -> str:
    import torch
    from ase.build import bulk

    from ..models import load_potential
    from ..models.compiled import CompiledPotential

    potential = load_potential("nbmotaw2")
    potential.evaluate(bulk("Nb", cubic=True))
    kind = "the compiled kernel" if isinstance(potential, CompiledPotential) else "torch"
    gpu = f"{torch.cuda.device_count() or 'no'} GPU"
    return f"{gpu}; nbmotaw2 with {potential.n_members} members runs in {kind}"


def _i_pi() -> str:
    with tempfile.TemporaryDirectory() as folder:
        write_inputs("i-pi-nvt", folder)
        file = Path(folder, "nvt.xml")
        file.write_text(re.sub(r"<total_steps>[^<]*", "<total_steps>10", file.read_text()))
        command = [sys.executable, "-m", "quorum_md.cli", "i-pi", "nvt.xml"]
        _run(command, folder, "install it again: pip install 'quorum-md[ipi]'")
    return "10 steps done"


def _mpi() -> str:
    cure = "use the mpiexec of the MPI that mpi4py was built for"
    output = _run(["mpiexec", "-n", "2", sys.executable, "-c", RANKS], ".", cure)
    if "".join(output.split()) != "22":
        raise QuorumError(f"mpiexec starts single processes, not 2 ranks; {cure}")
    tested, typed = (shutil.which("mpiexec", path=path) for path in (search_path(), None))
    other = typed and tested and not os.path.samefile(typed, tested)
    return "mpiexec starts 2 ranks" + (f"; PATH has {typed} first: use {tested}" if other else "")


def _lammps() -> str:
    if not plugin.is_built():
        return "without pair_style quorum; run `quorum lammps build`"
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "in.lammps").write_text(_LAMMPS)
        _run(["lmp", "-in", "in.lammps"], folder, "see `quorum lammps`")
    return "10 steps of pair_style quorum done"


def run_lammps(args: argparse.Namespace) -> int:
    """Build the plugin, or print its folder or status; returns 1 if it is not built."""
    if args.action == "path":
        if not plugin.is_built():
            raise QuorumError("the LAMMPS plugin is not built; run `quorum lammps build`")
        print(plugin.build_folder())
        return 0
    if args.action == "build":
        plugin.build(args.force, lambda line: print(line, file=sys.stderr))
    else:
        for name in (*plugin.NEEDED, "mpich"):
            print(f"{name:18}{plugin.installed_version(name) or 'not installed'}")
        print(f"{'C++ compiler':18}{' '.join(find_compiler() or ['not found'])}")
        print(f"{'mpi.h':18}{plugin.find_mpi_header() or 'not found'}")
        if not plugin.is_built():
            plugin.toolchain()  # says what is missing
            print(f"{'plugin':18}not built for these versions; run `quorum lammps build`")
            return 1
    folder = plugin.build_folder()
    print(f"{'plugin':18}{folder}")
    if plugin.loads_by_itself():
        print("LAMMPS loads it by itself: pair_style quorum can be used")
    else:
        print(
            "LAMMPS does not know of this package: install it again (pip install), or set\n"
            f"  LAMMPS_PLUGIN_PATH={folder}"
        )
    return 0
