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
from functools import partial
from pathlib import Path

from .._version import __version__
from ..base import native, plumed
from ..base.files import write_atomically, writing
from ..base.launch import make_rank_environment
from ..base.native import find_compiler, installed_version
from ..base.programs import how_to_install_lammps, n_cores, search_path
from ..errors import QuorumError
from ..lammps import plugin
from ..lammps import program as lammps_program
from .options import FOUNDATION_MODELS, KINDS

# the command that runs a kind, by the start of the path of its first file
_COMMANDS = {
    "lammps/in.conductivity": "mpiexec -n 4 lmp -partition 4x1 -in",
    "lammps/": "mpiexec -n 2 lmp -in",
    "runs/run": "mpiexec -n 2 quorum remd",
    "runs/pin": "mpiexec -n 2 quorum pin run",
    "runs/phases": "quorum phases",
    "runs/learn": "quorum learn",
    "ipi/": "quorum i-pi",
}
_CLIENT = "quorum client --unix quorum --prefix ./ipi_ --model nbmotaw3 --template start.xyz"
_PLACE = "# export PATH=/path/of/environment/bin:$PATH"  # in job scripts
_EXPORT = "export LAMMPS_PLUGIN_PATH=$(quorum lammps path"
_ONLY_MESHES = ("aims",)  # DFT codes that take no list of k-points


def run_new(args: argparse.Namespace) -> None:
    """Write the files, and say how to run them."""
    code = args.code or ""
    formula = args.formula or ""
    structure = args.structure or ""
    start = args.start or ""
    first, *others = write_inputs(args.kind, args.folder, code, formula, structure, start)
    print(first, *others, sep="\n")
    inside = "" if args.folder == "." else f"cd {shlex.quote(args.folder)} && "
    if formula:
        settings = "" if code in FOUNDATION_MODELS else "Put your paths and settings into dft.py.\n"
        print(f"\n{settings}Check:   {inside}quorum phases {first.name} --check --dft")
        print(f"Run it:  {inside}quorum phases {first.name} --plot phases.png")
        return
    command = next(c for start, c in _COMMANDS.items() if KINDS[args.kind][1].startswith(start))
    if "i-pi" in command and not installed_version("ipi") and not shutil.which("i-pi"):
        print("\ni-PI is not installed:  pip install 'quorum-md[ipi]'", end="")
    if "i-pi" not in command and not installed_version("lammps") and not shutil.which("lmp"):
        print(f"\nLAMMPS is not installed:  {how_to_install_lammps()}", end="")
    if not ("i-pi" in command or args.kind in ("potentials", "learn") or plugin.is_built()):
        print("\nOnce per machine:  quorum lammps build", end="")
    text = first.read_text("utf-8")
    if match := re.search(r"\bTime: +(.+)", text):
        print(f"\nTime:  {match[1]}", end="")
    if code:
        print(f"\nPut your paths and settings into dft.py, then:  {inside}{command} {first.name} "
              "--check --dft", end="")  # fmt: skip
    if args.kind == "i-pi-socket":  # a comment of XML cannot have the two hyphens of an option
        print(f"\nRun it:  {inside}{command} {first.name} &\nand:     {inside}{_CLIENT}")
    else:
        print(f"\nRun it:  {inside}{command} {first.name}")
    for following in re.findall(r"# [Tt]hen: (quorum .+)", text):
        print(f"Then:    {following}")


def find_templates() -> Path:
    """The folder of the templates, in an installed package or in a checkout."""
    package = Path(__file__).resolve().parents[1]
    return next(p for p in (package / "inputs", package.parents[1] / "inputs") if p.is_dir())


def write_inputs(
    kind: str, folder: str, code: str = "", formula: str = "", structure: str = "", start: str = ""
) -> list[Path]:
    """Copy the files of a kind into a folder; raises QuorumError if one of them exists there.

    `code` names the DFT code of the kind "learn" or "phases". The second then needs a `formula`,
    and may have a `structure`, and a foundation model as its `start`.
    """
    if code and kind not in ("learn", "phases"):
        raise QuorumError(f"--code: is for the kinds learn and phases, not {kind}; leave it out")
    if (formula or structure or start) and not (kind == "phases" and code):
        option = "--formula" if formula else "--structure" if structure else "--start"
        raise QuorumError(f"{option}: is for the kind phases with --code, as in --code diep")
    if kind == "phases" and code and not formula:
        raise QuorumError("--formula: is missing; give one such as MgO, or two elements as Ni-Al")
    if start and start == code:
        raise QuorumError(f"--start: got {start}, as --code has; give a better reference as --code")
    inputs = find_templates()
    files = {Path(folder, Path(name).name): inputs / name for name in KINDS[kind][1].split()}
    if code:
        names = {f"{kind}.toml": f"runs/dft/{kind}.toml", "dft.py": f"runs/dft/{code}.py"}
        if code not in FOUNDATION_MODELS:
            names |= {"label.py": "runs/dft/label.py", "dft.sh": "slurm/dft.sh"}
            if kind == "phases":
                names["phases_dft.sh"] = "slurm/phases_dft.sh"
        elif kind == "learn":
            del names["learn.toml"]  # the usual one has no k-points
        if start:
            names["start.py"] = f"runs/dft/{start}.py"
        own = {Path(folder, name): inputs / source for name, source in names.items()}
        files = own if formula else files | own
    texts = {x: path.read_text("utf-8").replace("../plumed/", "") for x, path in files.items()}
    if formula:
        from ..learning.diagrams.template import for_formula

        given = texts[first := next(iter(texts))], formula, structure.lower()
        texts[first] = for_formula(*given, has_k_points=code not in FOUNDATION_MODELS)
        if start:
            texts[first] = re.sub(r"# (start = \S+)", r"\1  ", texts[first])
    if kind == "learn" and code in FOUNDATION_MODELS:
        run_file = Path(folder, "learn.toml")
        texts[run_file] = _for_foundation_model(texts[run_file])
    if existing := [str(file) for file in files if file.exists()]:
        raise QuorumError(f"{', '.join(existing)}: exists already; give another folder")
    export = f"export PATH={shlex.quote(f'{sys.prefix}/bin')}:$PATH"
    with writing(folder), ExitStack() as undo:
        Path(folder).mkdir(parents=True, exist_ok=True)
        for file, text in texts.items():
            if code in _ONLY_MESHES:
                text = text.replace("# only_meshes = true", "only_meshes = true  ")
            write_atomically(file, text.replace(_PLACE, export))
            undo.callback(file.unlink)  # all of the files, or none
        undo.pop_all()
    return list(files)


def _for_foundation_model(text: str) -> str:
    """Return the usual learn.toml with a budget and a title that suit a foundation model."""
    title = "# Active learning with the model of dft.py: the lattice parameter of copper."
    text = re.sub(r"\A(#.+\n)+", f"{title}\n", text)
    text = re.sub(r"# Time: .*\n", "", text)
    return text.replace("calculations = 150 ", "calculations = 3200")


RANKS = "from mpi4py import MPI; print(MPI.COMM_WORLD.size)"


def run_doctor(args: argparse.Namespace) -> int:
    """Test the installation; returns 1 if an installed part does not work."""
    threads = os.environ.get("OMP_NUM_THREADS")
    advice = f"OMP_NUM_THREADS {threads}" if threads else "under MPI set OMP_NUM_THREADS=1"
    print(f"Python       {platform.python_version()}, quorum-md {__version__}")
    print(f"cores        {n_cores()}; {advice}")
    print(f"C++          {' '.join(find_compiler() or ['not found; install g++, or set CXX'])}")
    failed = 0
    tests = {"PLUMED": _kernel, "torch": _torch, "i-PI": _i_pi, "MPI": _mpi, "LAMMPS": _lammps}
    for name, test in tests.items():
        try:
            status = test()
        except Exception as error:  # noqa: BLE001 - any failure is a finding
            status, failed = f"FAILS: {' '.join(str(error).split()) or type(error).__name__}", 1
        print(f"{name:13}{status}", flush=True)
    return failed


def _run(command: list[str], folder: str, cure: str, n_ranks: int = 1) -> str:
    """Output of a command; raises QuorumError with its last line if it fails."""
    variables = make_rank_environment(n_ranks)
    child = subprocess.run(
        command, cwd=folder, env=variables, capture_output=True, text=True, timeout=120
    )
    if child.returncode != 0:
        lines = [line.strip() for line in (child.stdout + child.stderr).splitlines()]
        messages = [line for line in lines if any(map(str.isalpha, line))] or ["no message"]
        raise QuorumError(f"{messages[-1]}; {cure}")
    return child.stdout


def _kernel() -> str:
    if (kernel := plumed.find_kernel()) is None:
        return "not found; `quorum cv --help` says when it is needed"
    version, lacking = plumed.describe(kernel)
    lines = [f"{version}, {kernel}"]
    if lacking:
        lines.append(f"it lacks {', '.join(lacking)}; PLUMED's --enable-modules=all adds actions")
    if not installed_version("plumed"):
        lines.append("for i-PI and ASE it needs its Python module: pip install 'quorum-md[plumed]'")
    return f"\n{'':13}".join(lines)


def _torch() -> str:
    if not (version := installed_version("torch")):
        return "not installed; pip install 'quorum-md'"
    import torch
    from ase.build import bulk

    from ..models import load_potential
    from ..models.compiled import CompiledPotential

    potential = load_potential("nbmotaw3")
    potential.evaluate(bulk("Nb", cubic=True))
    kind = "the compiled kernel" if isinstance(potential, CompiledPotential) else "torch"
    gpu = f"{torch.cuda.device_count() or 'no'} GPU"
    return f"{version}, {gpu}; nbmotaw3 with {potential.n_members} members runs in {kind}"


def _i_pi() -> str:
    if not (version := installed_version("ipi")):
        return "not installed; pip install 'quorum-md[ipi]'"
    with tempfile.TemporaryDirectory() as folder:
        write_inputs("i-pi-nvt", folder)
        file = Path(folder, "nvt.xml")
        file.write_text(re.sub(r"<total_steps>[^<]*", "<total_steps>10", file.read_text()))
        command = [sys.executable, "-m", "quorum_md.cli", "i-pi", "nvt.xml"]
        _run(command, folder, "install it again: pip install 'quorum-md[ipi]'")
    return f"{version}, 10 steps done"


def _mpi() -> str:
    if not (version := installed_version("mpi4py")):
        return f"not installed; {how_to_install_lammps()}"
    cure = "use the mpiexec of the MPI that mpi4py was built for"
    output = _run(["mpiexec", "-n", "2", sys.executable, "-c", RANKS], ".", cure, n_ranks=2)
    if "".join(output.split()) != "22":
        raise QuorumError(f"mpiexec starts single processes, not 2 ranks; {cure}")
    tested, typed = (shutil.which("mpiexec", path=path) for path in (search_path(), None))
    other = typed and tested and not os.path.samefile(typed, tested)
    remark = f"; PATH has {typed} first: use {tested}" if other else ""
    return f"{version}, mpiexec starts 2 ranks{remark}"


def _lammps() -> str:
    program = shutil.which("lmp", path=search_path())
    if program is None:
        return f"not installed; {how_to_install_lammps()}"
    version = installed_version("lammps") if plugin.has_wheel() else None
    version = version or f"{lammps_program.ask(Path(program)).release}, {program}"
    if (folder := plugin.usable_folder()) is None:
        return f"{version}, without pair_style quorum; run `quorum lammps build`"
    from ..lammps.trial import try_plugin

    try:
        try_plugin(Path(program), str(folder))
    except QuorumError as error:
        raise QuorumError(f"{error}; see `quorum lammps`") from error
    remark = "" if _is_found(folder) else f"\n{'':13}for `lmp` itself: {_EXPORT})"
    return f"{version}, 10 steps of pair_style quorum done{remark}"


def _is_found(folder: Path, lmp: str | None = None) -> bool:
    """True if LAMMPS finds the plugin of a folder as things are."""
    given = os.environ.get("LAMMPS_PLUGIN_PATH", "").split(os.pathsep)
    by_itself = lmp is None and plugin.loads_by_itself()
    return by_itself or folder in (Path(name).absolute() for name in given if name)


def run_lammps(args: argparse.Namespace) -> int:
    """Build the plugin, or print its folder or status; returns 1 if it is not built."""
    lmp = args.lmp
    source = args.source
    shared = args.shared
    if args.action != "build" and (source or shared):
        option = "--source" if source else "--shared"
        raise QuorumError(f"{option}: is for `quorum lammps build`; add build, or leave it out")
    named = f" --lmp {shlex.quote(lmp)}" if lmp else ""
    if args.action == "build":
        if shared and not (lmp or plugin.has_wheel() or plugin.own_program()):
            native.share(plugin.build_for_python())
            print(f"no LAMMPS is found; the libraries for i-PI and ASE are in {native.SHARED}")
            return 0
        say = partial(print, file=sys.stderr)
        plugin.build(args.force, say, lmp=lmp, source=source, shared=shared)
    folder = plugin.usable_folder(lmp)
    if args.action == "path":
        if folder is None:
            raise QuorumError(f"the LAMMPS plugin is not built; run `quorum lammps build{named}`")
        print(folder)
        return 0
    if args.action == "status":
        _print_tools(lmp)
    if folder is None:
        plugin.toolchain(lmp)  # says what is missing
        print(f"{'plugin':18}not built for these versions; run `quorum lammps build{named}`")
        return 1
    print(f"{'plugin':18}{folder}")
    if _is_found(folder, lmp):
        print("LAMMPS loads it by itself: pair_style quorum can be used")
    else:
        print(f"`lmp` finds it with this line, in a shell or a job script:\n  {_EXPORT}{named})")
    return 0


def _print_tools(lmp: str | None) -> None:
    """Print the programs and packages from which the plugin is built."""
    path = plugin.own_program(lmp)
    for name in plugin.NEEDED[1:] if path else (*plugin.NEEDED, "mpich"):
        print(f"{name:18}{plugin.installed_version(name) or 'not installed'}")
    print(f"{'C++ compiler':18}{' '.join(find_compiler() or ['not found'])}")
    if path is None:
        print(f"{'mpi.h':18}{plugin.find_mpi_header() or 'not found'}")
        return
    program = lammps_program.ask(path)
    headers = (
        lammps_program.own_headers(program) or "none of its own: from pip's wheel, or --source DIR"
    )
    print(f"{'lammps':18}{program.release}, {path}\n{'headers':18}{headers}")
