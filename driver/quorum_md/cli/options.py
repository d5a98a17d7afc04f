"""Options of the commands. `add_fit` adds those of ``quorum fit``; its docstring ends their help.

`analysis_options` has those of the analyses. Imports are light, so ``--help`` answers at once.
"""

import argparse
import inspect
from collections.abc import Callable
from typing import Any

from ..base.outputs import (
    CalibratedFile,
    DerivedModelFile,
    FigureFile,
    HtmlReportFile,
    ModelFile,
    ReportFile,
)
from .values import (
    ANGSTROM,
    BY_ELEMENT,
    CHARGES,
    DISCARDED,
    ELECTRONVOLT,
    FEMTOSECONDS,
    GIGAPASCAL,
    GIVEN_CHARGES,
    KELVIN,
    SECONDS,
    TEXT,
    Elements,
    Rising,
)

Parser = argparse.ArgumentParser
Add = Callable[..., Any]  # add_argument of a parser, or of a group of options

# help of every argument that names a model
MODEL = (
    "nbmotaw3, hea25v2, water, a metatomic file (.pt), a MACE file (.model), a Python file that "
    "defines `members` (ASE calculators or model files), or several of these in quotes"
)
_CODE = "compiled code that the model needs; like the model, it runs with your permissions"
_IF_UNKNOWN = "of the run, if its files do not say it"
_AT_START = "frames to drop at the start [auto]"
_LOST_CELL = "cell of a file without one: A B C in Å, then α β γ; none: atoms in vacuum"
_MODEL_FILE = {"type": DerivedModelFile, "metavar": "OUT.pt", "help": "file to write"}
_REPORT = "write all numbers as JSON to FILE, or without FILE to the terminal"
# options that mean the same in several commands; those that name an output have its type
_SHARED: dict[str, dict[str, Any]] = {
    "--cell": {"nargs": "+", "metavar": "A", "help": _LOST_CELL},
    "--device": {"default": "cpu", "help": "cpu, cuda, cuda:1, … [cpu]"},
    "--discard": {
        **{"type": DISCARDED, "default": "auto", "metavar": "auto|N|FRACTION"},
        "help": _AT_START,
    },
    "--harmless": {
        **{"action": "append", "default": [], "metavar": "NAME"},
        "help": "vouch for an unsupported fix or setting; repeatable",
    },
    "--dtype": {"choices": ("float32", "float64"), "help": "precision [that of the file]"},
    "--elements": {
        **{"action": Elements, "nargs": "+", "metavar": "X"},
        "help": "element of each type in a LAMMPS dump",
    },
    "--forces-key": {"metavar": "KEY", "help": "name of the forces"},
    "--energy-key": {"metavar": "KEY", "help": "name of the energies, if it cannot be guessed"},
    "--extensions": {"metavar": "FOLDER", "help": _CODE},
    "--json": {"type": ReportFile, "nargs": "?", "const": "-", "metavar": "FILE", "help": _REPORT},
    "--lammps-units": {"metavar": "U", "help": "metal or real, if a LAMMPS log does not say it"},
    "--range": {
        **{"action": Rising, "nargs": 2, "type": KELVIN, "metavar": ("LOW", "HIGH")},
        "help": "temperatures in K",
    },
    "--report": {
        **{"type": HtmlReportFile, "metavar": "FILE.html"},
        "help": "write a web page with results, methods and references",
    },
    "--style": {"metavar": "STYLE", "help": "matplotlib style of the figure: a name or a file"},
    "--temperature": {"type": KELVIN, "metavar": "K", "help": f"temperature {_IF_UNKNOWN}"},
    "--timestep": {"type": FEMTOSECONDS, "metavar": "FS", "help": f"time step {_IF_UNKNOWN}"},
}


def texts(what: str, add: Callable[..., None]) -> dict[str, Any]:
    """Texts for a command's parser: the summary `what`, and the docstring of `add` as epilog."""
    return {
        "description": f"{what[0].upper()}{what[1:]}.",
        "epilog": inspect.getdoc(add),
        "formatter_class": argparse.RawDescriptionHelpFormatter,
    }


def add_shared(add: Add, *names: str) -> None:
    """Add options that several commands have."""
    for name in names:
        add(name, **_SHARED[name])


def add_figure(add: Add, what: str) -> None:
    """Add --plot with this help, and --style."""
    add("--plot", type=FigureFile, metavar="FILE", help=what)
    add_shared(add, "--style")


def add_diagram_view(parser: Parser) -> None:
    """Add the options for the figure of a binary phase diagram."""
    add = parser.add_argument_group("figure of a T–x diagram").add_argument
    add("--celsius", action="store_true", help="temperatures in °C")
    add("--weight-percent", action="store_true", help="compositions in weight per cent")
    drawn = "measured points (CSV) or an assessed database (.tdb) to draw over it; repeatable"
    add("--overlay", action="append", metavar="FILE", help=drawn)


# kinds of `quorum new`: a description, and files in inputs/, of which the first is run
KINDS = {
    "nvt": ("constant volume and temperature", "lammps/in.nvt"),
    "npt": ("constant pressure and temperature", "lammps/in.npt"),
    "melt": ("density, structure and diffusion of a melt", "lammps/in.melt"),
    "elastic": ("elastic constants and thermal expansion", "lammps/in.elastic"),
    "swaps": ("swap Monte Carlo of unlike atoms", "lammps/in.swap"),
    "conductivity": ("thermal conductivity with a model error", "lammps/in.conductivity"),
    "potentials": ("a committee of any LAMMPS potentials", "lammps/in.potentials"),
    "remd": (
        "replica exchange (parallel tempering)",
        "runs/run.toml runs/in.structure runs/in.remd slurm/remd.sh slurm/chain.sh",
    ),
    "learn": ("active learning with your DFT code", "runs/learn.toml runs/cell.xyz runs/dft.py"),
    "pin": (
        "melting point by interface pinning",
        "runs/pin.toml runs/in.pin runs/plumed.dat slurm/pin.sh",
    ),
    "phases": (
        "Gibbs free energies and a phase diagram",
        "runs/phases.toml runs/in.phases slurm/phases.sh",
    ),
    "i-pi-nvt": ("constant volume and temperature", "ipi/nvt.xml ipi/start.xyz"),
    "i-pi-npt": ("constant pressure and temperature", "ipi/npt.xml ipi/start.xyz"),
    "i-pi-socket": ("the model in a client, behind a socket", "ipi/socket.xml ipi/start.xyz"),
    "i-pi-path-integrals": ("path integrals", "ipi/path_integrals.xml ipi/start.xyz"),
    "i-pi-temperatures": ("several temperatures at once", "ipi/temperatures.xml ipi/start.xyz"),
    "i-pi-swaps": ("swap Monte Carlo of unlike atoms", "ipi/swaps.xml ipi/start.xyz"),
    "i-pi-remd": ("replica exchange", "ipi/remd.xml ipi/start.xyz"),
    "i-pi-pin": ("bias on an order parameter", "ipi/pin.xml ipi/start.xyz plumed/bcc.dat"),
    "water": ("water with quantum nuclei", "ipi/water.xml ipi/water.xyz ipi/heavy_water.xyz"),
}
_CODES = ("espresso", "vasp", "cp2k", "gpaw", "aims")  # each has a file in inputs/runs/dft
FOUNDATION_MODELS = ("diep", "sevennet", "mace", "chgnet")  # these too


def add_new(parser: Parser, add: Add) -> None:
    """Kinds i-pi-* and water are for i-PI, the others for LAMMPS. All run as they are. Example:
    quorum new phases --formula MgO --code diep
    """
    width = max(map(len, KINDS))
    parser.usage = "%(prog)s KIND [folder] [options]"
    parser.add_argument("kind", choices=KINDS, metavar="KIND", help="kind of run, see below")
    parser.add_argument("folder", nargs="?", default=".", help="where to write [here]")
    codes = *_CODES, *FOUNDATION_MODELS
    add("--code", choices=codes, metavar="C", help=f"one of {', '.join(codes)}")
    add(
        "--start",
        choices=FOUNDATION_MODELS,
        metavar="M",
        help="for phases: a foundation model that explores before the code",
    )
    add("--formula", metavar="F", help="for phases with --code: MgO, or a system as Ni-Al")
    add("--structure", metavar="S", help="its lattice, such as fcc [found among prototypes]")
    kinds = "".join(f"  {name:{width}}  {what}\n" for name, (what, _) in KINDS.items())
    parser.epilog = f"{kinds}\n{parser.epilog}"


def add_doctor(parser: Parser, add: Add) -> None:
    """Prints what to do about each missing part.
    Example:
      quorum doctor
    """


def add_unsaid(parser: Parser, elements: bool = True) -> None:
    """Options for what a file of structures does not say; --elements only with `elements`."""
    add = parser.add_argument_group("if the file does not say it").add_argument
    add("--units", metavar="U", help="units of a LAMMPS dump: metal or real")
    if elements:
        add_shared(add, "--elements")
    add_shared(add, "--cell")


def _add_unsaid_of_data(parser: Parser) -> None:
    """The options of `add_unsaid`, explained for training data."""
    add = parser.add_argument_group("if the file does not say it").add_argument
    types = "element of each type, for a .cfg of MTP or DeePMD data without type_map.raw"
    add("--elements", action=Elements, nargs="+", metavar="X", help=types)
    add("--units", metavar="U", help="units of an input.data of n2p2: metal (eV, Å) or atomic")
    add_shared(add, "--cell")


def add_check(parser: Parser, add: Add) -> None:
    """Tests dimers, the energy out to free atoms, and a hot run. With STRUCTURE, it also compares
    forces with finite differences, and with the energies and forces in the file if it has some.
    Exit code 1: the model fails these stability tests (with STRUCTURE, only by --strict).
    Examples:
      quorum check hea25 --elements Co Cr Ni --plot check.png
      quorum check hea25 dft.extxyz
    """
    parser.usage = "quorum check MODEL [STRUCTURE] [options]"
    add("model", metavar="MODEL", help=MODEL)
    material = "structures of your material, in any format [crystals of the elements]"
    add("structure", nargs="?", metavar="STRUCTURE", help=material)
    chosen = "elements to test [all]; with STRUCTURE, that of each type in a LAMMPS dump"
    add("--elements", **_SHARED["--elements"] | {"help": chosen})
    add("--temperature", type=KELVIN, metavar="K", help="of the hot run [about the melting point]")
    add(
        "--seconds",
        type=SECONDS,
        default=30.0,
        metavar="S",
        help="processor time for each test [30]",
    )
    add("--strict", action="store_true", help="exit code 1 unless all stability tests pass")
    add_figure(add, "draw the curves and the run: .png, .pdf or .svg")
    add_shared(add, "--json")
    add = parser.add_argument_group("the model and the results in the file").add_argument
    add_shared(add, "--device", "--dtype", "--extensions", "--energy-key")
    add_shared(add, "--forces-key")
    add_unsaid(parser, elements=False)


def add_learn(parser: Parser, add: Add) -> None:
    """`quorum new learn` writes learn.toml and dft.py. Start again to resume, also after a kill.
    With a foundation model in place of DFT, this distils it into a fast committee.
    Exit codes: 0 the average is known, 3 the budget is spent, 4 manual action is needed.
    Examples:
      quorum learn learn.toml --check --dft
      quorum learn learn.toml
      quorum learn learn.toml --status --json a.json
    """
    add("input", metavar="learn.toml", help="structure, DFT, and the average to compute")
    add("--status", action="store_true", help="show all rounds and what is next, run nothing")
    add("--check", action="store_true", help="check all that can be known, run nothing")
    add("--dft", action="store_true", help="with --check: time one calculation of DFT")
    add_shared(add, "--json", "--report")


def _british(word: str) -> str:
    return word.lower().replace("polariz", "polaris")


def add_fit(parser: Parser, add: Add) -> None:
    """Prints errors, spread and rms z-scores (error over spread) on held-out structures, for each
    config_type. Start an interrupted fit again to continue it.
    Examples:
      quorum fit data.extxyz -o model.pt --members 32 --cutoff 5.0
      quorum fit data.extxyz -o dipole.pt --property mu --as dipole --formal-charges O=-2,H=1
    """
    parser.usage = "quorum fit DATA.extxyz ... -o OUT.pt [options]"
    # names are those of `FitOptions` and `Training`
    data = "structures with energies (eV), forces (eV/Å) and, if known, stress (eV/Å³)"
    add("data", nargs="+", metavar="DATA.extxyz", help=data)
    add("-o", "--output", required=True, type=ModelFile, metavar="OUT.pt", help="file to write")
    add("--members", dest="n_members", type=int, default=32, metavar="K", help="members [32]")
    add("--cutoff", dest="cutoff_A", type=ANGSTROM, default=5.0, metavar="Å", help="cutoff [5.0]")
    add("--seed", type=int, default=0, help="seed of the random numbers [0]")
    exclusive = parser.add_mutually_exclusive_group().add_argument
    part = "fraction of each config_type held out for errors and calibration [0.1]"
    exclusive("--held-out-fraction", type=float, default=0.1, metavar="X", help=part)
    exclusive("--held-out", metavar="FILE", help="held-out structures from a file instead")
    add("--add", nargs="+", default=[], metavar="FILE", help="more data, none of it held out")
    begin = "start from this model, for example hea25: better with few data"
    add("--fine-tune", metavar="MODEL", help=begin)
    charges = "add a charge for each element, and its Ewald energy: fitted, or given as Na=1,Cl=-1"
    optional = {"nargs": "?", "const": True, "default": False}
    add("--charges", type=GIVEN_CHARGES, metavar="X=Q,…", help=charges, **optional)
    parity = "draw fit against reference: .png, .pdf or .svg"
    add_figure(add, parity)
    add_shared(add, "--json")
    passes = "passes over the data [100; 30 with --fine-tune]"
    add("--epochs", type=int, help=passes)
    add("--threads", type=int, help="threads that share the work [all cores]")
    add = parser.add_argument_group("details of the fit").add_argument
    add_shared(add, "--energy-key")
    add_shared(add, "--forces-key")
    add("--learning-rate", type=float, default=0.01, help="[0.01]; a tenth with --fine-tune")
    weight = (
        "weight of squared energy errors per atom, (eV/atom)⁻², against squared force "
        "errors, (eV/Å)⁻²; stress has 3 %% of it [100; up to 1000 for 5000 structures; 2000 with "
        "--fine-tune]"
    )
    energy: dict[str, Any] = {"dest": "final_energy_weight", "metavar": "W", "help": weight}
    add("--energy-weight", type=float, **energy)
    fence = "no synthetic training data (a physical prior against boiling and collapse)"
    add("--no-fence", dest="fence", action="store_false", help=fence)
    narrow = "members differ only in the last layer: a smaller file, but too small model errors"
    add("--last-layer", action="store_true", help=narrow)
    add("--no-stress", dest="stress", action="store_false", help="ignore stress in the data")
    rare = "give rare groups the weight (median size / size)^X [0.7]"
    add("--balance", type=float, default=0.7, metavar="X", help=rare)
    for option, name, default, text in (
        ("--radial", "n_radial", 8, "radial functions"),
        ("--alchemical", "n_alchemical", 4, "pseudo-elements"),
        ("--channels", "n_mixed", 24, "channels after mixing; at most radial × pseudo-elements"),
        ("--partners", "n_partners", 8, "channels that each channel is multiplied with"),
        ("--hidden", "n_hidden", 64, "hidden units"),
    ):
        add(option, dest=name, type=int, default=default, metavar="N", help=f"{text} [{default}]")
    _add_unsaid_of_data(parser)
    add = parser.add_argument_group("a property other than the energy").add_argument
    name = "fit this instead: numbers of a structure (a density of states) or of atoms (charges)"
    add("--property", metavar="NAME", help=name)
    add("--features", metavar="MODEL", help="model of quorum fit that supplies features")
    add("--axis", metavar="NAME", help="name of the property's grid, such as the energies of a DOS")
    kinds = "vector", "tensor", "dipole", "polarisability"
    turns = f"it turns with the structure, and needs no --features: {', '.join(kinds)}"
    add("--as", dest="kind", type=_british, choices=kinds, metavar="KIND", help=turns)
    unit = (
        "its unit: e*angstrom (default), debye, atomic or C/m^2 for a dipole; angstrom^3 "
        "(default), atomic or e*angstrom^2/V for a polarisability"
    )
    add("--property-unit", default="", metavar="U", help=unit)
    formal = "whole charges of the elements, for the dipole of a periodic cell: O=-2,H=1"
    add("--formal-charges", type=CHARGES, metavar="X=Q,…", help=formal)
    add("--centres", action=Elements, nargs="+", metavar="X", help="only these elements have it")


def add_import(parser: Parser, add: Add) -> None:
    """Members of all files together form the committee. MACE models and checkpoints need metatrain
    (pip install metatrain mace-torch).
    Example:
      quorum import mace_1.model mace_2.model mace_3.model -o committee.pt
    """
    kinds = "MACE (.model), checkpoints of metatrain (.ckpt: PET-MAD, UPET, …), metatomic (.pt)"
    add("models", nargs="+", metavar="MODEL", help=kinds)
    add("-o", "--output", required=True, **_MODEL_FILE)
    add("--head", help="energy output to use, if a file has several (pbe, r2scan, …)")
    add("--member", type=int, metavar="K", help="write this member alone, counted from 0")
    scale = "factor on that member's deviation from the mean, if its runs are unstable: 0.1 to 1"
    add("--scale", type=float, metavar="FACTOR", help=scale)
    add_shared(add, "--extensions")


def add_calibrate(parser: Parser, add: Add) -> None:
    """Prints RMSE, spread and rms z-score before and after, overall and per config_type; with
    --plot also intervals of the z-scores.
    Examples:
      quorum calibrate committee.pt heldout.extxyz -o calibrated.pt
      quorum calibrate members.py heldout.extxyz -o calibrated.py
      quorum calibrate former.pt data.extxyz --data data.extxyz -o new.pt
    """
    add("model", metavar="MODEL", help="committee of 4 members or more")
    add("heldout", metavar="HELDOUT.extxyz", help="structures that no member was trained on")
    written = "file to write; a Python file, unless MODEL is one metatomic file"
    add("-o", "--output", required=True, type=CalibratedFile, metavar="OUT", help=written)
    fitted = "the files of its `quorum fit`: draw new members, which differ in all weights"
    add("--data", nargs="+", default=[], metavar="FILE", help=fitted)
    add_shared(add, "--energy-key", "--forces-key", "--device", "--extensions")
    trust = "draw how far the spread can be trusted: .png, .pdf or .svg"
    add_figure(add, trust)
    _add_unsaid_of_data(parser)


def add_tune(parser: Parser, add: Add) -> None:
    """The last layer is changed so that the forces change least; see docs/how-to/tune.md.
    A target is NAME=VALUE, with ± an error and a unit if you like, or NAME=keep, or the JSON of
    `quorum verify`. NAME is an observable or a transition; NAME@FILE and NAME@300K choose a run.
    Examples:
      quorum tune si.pt log.lammps --trajectory run.dump --target volume=1281.5 -o tuned.pt
      quorum tune si.pt phases.toml --target 'melting_point=1687 ± 2 K' -o tuned.pt
      quorum tune si.pt phases.toml --target verified.json -o tuned.pt
    """
    parser.usage = "quorum tune MODEL SOURCE [SOURCE ...] --target TARGET -o OUT.pt [options]"
    add("model", metavar="MODEL", help="committee of `quorum fit`, or one of this package")
    sources = (
        "finished with MODEL: a LAMMPS log, an i-PI input, a record, a phases.toml or its JSON"
    )
    add("sources", nargs="+", metavar="SOURCE", help=sources)
    wanted = "a value that the model is to have; repeatable"
    add("--target", type=TEXT, action="append", required=True, metavar="TARGET", help=wanted)
    add("-o", "--output", required=True, **_MODEL_FILE)
    positions = "positions of a run, one file per bead; again for each run, in their order"
    add("--trajectory", nargs="+", action="append", default=[], metavar="FILE", help=positions)
    data = "DFT data of the material, whose forces are then protected and compared"
    add("--data", nargs="+", default=[], metavar="FILE", help=data)
    steps = "runs of `quorum phases` that confirm transitions, at most; 0 for none [3]"
    add("--confirmations", type=int, default=3, metavar="N", help=steps)
    add("--ranks", type=int, default=1, metavar="N", help="MPI ranks of these runs [1]")
    add_shared(add, "--json")
    add = parser.add_argument_group("details").add_argument
    add("--folder", default="tune", help="place of the runs for transitions [tune]")
    add("--atoms", type=int, default=64, metavar="N", help="minimum atoms of their cells [64]")
    add_shared(add, "--discard", "--temperature", "--elements", "--lammps-units")


def add_baseline(parser: Parser, add: Add) -> None:
    """The energy is U = V_b + w (mean - V_b) with w = sigma^2/(sigma^2 + spread^2).
    V_b is the energy of the baseline; mean and spread are those of the members.
    Example:
      quorum baseline committee.pt repulsion.pt --sigma 2 --align data.extxyz -o safe.pt
    """
    add("model", metavar="COMMITTEE.pt", help="calibrated committee")
    add("baseline", metavar="BASELINE.pt", help="single metatomic model")
    error = "error of the baseline's energy"
    add("--sigma", type=ELECTRONVOLT, required=True, metavar="EV", help=error)
    add("-o", "--output", required=True, **_MODEL_FILE)
    add("--correction", action="store_true", help="members are differences to the baseline")
    add("--offsets", type=BY_ELEMENT, metavar="Nb=E,…", help="eV per atom added to the baseline")
    add("--align", metavar="FILE", help="structures that set the offsets by least squares")
    add_shared(add, "--extensions")
    _add_unsaid_of_data(parser)


def add_electrons(parser: Parser, add: Add) -> None:
    """The electrons' free energy also changes the forces.
    Example:
      quorum electrons al.pt dos.pt --temperature 10000 --valence Al=3 -o hot.pt
    """
    add("model", metavar="COMMITTEE.pt", help="committee for electrons in their ground state")
    add("dos", metavar="DOS.pt", help="density of states, from quorum fit --property --axis")
    add("--temperature", type=KELVIN, required=True, metavar="K", help="electron temperature")
    valence = "electrons in these states, by element"
    add("--valence", required=True, type=BY_ELEMENT, metavar="Nb=11,…", help=valence)
    add("-o", "--output", required=True, **_MODEL_FILE)


def add_lammps(parser: Parser, add: Add) -> None:
    """Build the plugin once per machine. `lmp` and lammps.lammps() in Python then know the style:
      pair_style quorum model.pt
      pair_coeff * * Nb Mo Ta W
    It serves the LAMMPS of pip, of conda or of your own, and also compiles what i-PI and ASE need.
    Examples:
      quorum lammps build
      quorum lammps build --lmp ~/lammps/build/lmp --source ~/lammps
    """
    what = "show what is installed (default), build the plugin, or print its folder"
    add("action", nargs="?", choices=("status", "build", "path"), default="status", help=what)
    add("--force", action="store_true", help="rebuild an existing plugin")
    add("--lmp", metavar="PROGRAM", help="the LAMMPS to serve (default: pip's, else lmp on PATH)")
    what = "its source tree (default: its own headers, else those of pip's wheel of its release)"
    add("--source", metavar="DIR", help=what)
    add("--shared", action="store_true", help="build into the installation, for all its users")


def add_i_pi(parser: Parser, add: Add) -> None:
    """Runs as `i-pi input.xml` does and writes the same files. The input names the model and the
    start structure:
      <ffdirect name='committee'> <pes>custom</pes> <pes_path>quorum_ipi_pes.py</pes_path>
        <parameters>{model: model.pt, template: start.xyz}</parameters> </ffdirect>
    `quorum new i-pi-npt` writes an example. docs/how-to has pages on Monte Carlo swaps,
    replica exchange and order parameters.
    Example:
      quorum i-pi input.xml -V low
    """
    add("input", nargs="?", help="i-PI input, XML or JSON")
    add("--pes-path", action="store_true", help="print the <pes_path> of the model for plain i-PI")
    add("--bias-path", action="store_true", help="print the <pes_path> of a bias")
    add("--check", action="store_true", help="check the input, do not run it")
    levels = ("quiet", "low", "medium", "high", "debug")
    add("-V", "--verbosity", choices=levels, help="i-PI's verbosity, in place of the input's")
    add("-S", "--sockets_prefix", "--sockets-prefix", help="prefix of UNIX sockets [the input's]")
    wait = "seconds without a client after which a run with <ffsocket> ends [1800]; 0: never"
    add("--wait", type=SECONDS, default=1800.0, metavar="S", help=wait)


def add_client(parser: Parser, add: Add) -> None:
    """The input of i-PI needs <ffsocket mode='unix'> <address>ADDRESS</address> </ffsocket>.
    Example:
      quorum client --unix $SLURM_JOB_ID --model nbmotaw3 --template start.xyz
    """
    where = parser.add_mutually_exclusive_group(required=True)
    where.add_argument("--unix", metavar="ADDRESS", help="UNIX socket, as in i-PI's <address>")
    where.add_argument("--inet", metavar="HOST:PORT", help="TCP socket")
    add("--model", required=True, help=MODEL)
    add("--template", required=True, help="start structure of the run")
    add_shared(add, "--device", "--dtype", "--extensions")
    add("--wait", type=SECONDS, default=60.0, metavar="S", help="seconds to wait for i-PI [60]")
    again = "reconnect after a lost connection (lost), or also after EXIT (always)"
    when = ("lost", "always")
    add("--reconnect", nargs="?", const="lost", default="never", choices=when, help=again)
    alone = "serve only this member, from 0; `quorum score` adds the others later [mean]"
    add("--driven-by", type=int, metavar="MEMBER", help=alone)
    add("--member-forces", action="store_true", help="send committee_force")
    add("--member-virials", action="store_true", help="send committee_virial")
    left = "what to do when the run extrapolates beyond the training data [warn]"
    add("--outside", default="warn", choices=("warn", "stop", "ignore"), help=left)
    add("--no-pbc", dest="pbc", action="store_false", help="ignore the cell")
    add("--prefix", default="/tmp/ipi_", help="i-PI's sockets_prefix [%(default)s]")


def add_remd(parser: Parser, add: Add) -> None:
    """`quorum new remd` writes run.toml and its scripts.
    SIGTERM, SIGUSR1 and [output] time_limit write a checkpoint and end the run with code 3.
    Examples:
      mpiexec -n 4 quorum remd run.toml
      mpiexec -n 4 quorum remd run.toml --resume
      quorum remd run.toml --status
      quorum remd --plan --range 300 1200 --atoms 432
      quorum remd --plan remd/ladder.dat --replicas 12
    """
    parser.usage = "quorum remd run.toml [options]\n       quorum remd --plan [FILE ...] [options]"
    add("input", nargs="*", metavar="FILE", help="run.toml: what to run")
    add("--resume", action="store_true", help="resume from the newest checkpoint")
    add("--check", action="store_true", help="check run.toml, do not run it")
    add("--status", action="store_true", help="show acceptance, round trips and mixing")
    add("--by-replica", action="store_true", help="write trajectories that follow replicas")
    source = "from the heat capacity of the potential energy (of the enthalpy if volumes change)"
    add = parser.add_argument_group("plan a ladder", source).add_argument
    files = "say how many replicas are needed; FILE: outputs of short runs, or ladder.dat of a run"
    add("--plan", action="store_true", help=files)
    add_shared(add, "--range", "--temperature")
    add("--atoms", type=int, metavar="N", help="atoms of a harmonic solid (3/2 k_B per atom)")
    add("--heat-capacity", type=float, metavar="C", help="total heat capacity, in k_B")
    pressure = "pressure of short runs whose volume changes"
    add("--pressure", type=GIGAPASCAL, metavar="GPA", help=pressure)
    add("--replicas", type=int, metavar="N", help="number of replicas")
    add("--acceptance", type=float, default=0.4, metavar="A", help="target acceptance [0.4]")


def add_phases(parser: Parser, add: Add) -> None:
    """Melting points and other phase boundaries lie where the free energies cross. These are by
    thermodynamic integration from the Einstein crystal (Frenkel–Ladd), a simple fluid or a gas.
    `quorum new phases` writes phases.toml. Start an interrupted run again to continue it, also
    with a smaller error, another range or a further phase. SIGTERM, SIGUSR1 and [output] time_limit
    end it with code 3. The code is 1 if a phase has no free energy, or a goal was not reached.
    With [dft] in place of [potential], active learning fits a committee to that code or foundation
    model, and thermodynamic perturbation corrects its diagram; start that without mpiexec.
    Examples:
      quorum phases phases.toml --check
      quorum phases phases.toml --ranks auto --plot phases.png --json phases.json
    """
    parser.add_argument(
        "input", metavar="phases.toml", help="potential or DFT, phases, range and error"
    )
    one = parser.add_mutually_exclusive_group().add_argument
    one("--check", action="store_true", help="try the potential on every phase, do not run")
    one("--status", "--list", action="store_true", help="show what has run and what is left")
    one("--analyse", action="store_true", help="show the results so far, do not run")
    one(
        "--only", "--job", metavar="PHASE", help="run the first jobs of this phase (name or number)"
    )
    one("--submit", action="store_true", help="with [dft]: exit once a batch of jobs is queued")
    add("--ranks", metavar="N", help="MPI ranks to start, or auto [as in [run]]; not with [dft]")
    add("--dft", action="store_true", help="with --check: time one calculation, estimate the cost")
    add_shared(add, "--json")
    add_figure(add, "draw the free energies or the diagram: .png, .pdf or .svg")
    add_shared(add, "--report")
    add_diagram_view(parser)


def add_pin(parser: Parser, _: Add) -> None:
    """`quorum new pin` writes pin.toml and its files. `quorum pin STEP --help` shows the options.
    Example:
      quorum pin run pin.toml && quorum pin analyse pin.toml
    """
    steps = parser.add_subparsers(dest="step", metavar="STEP", required=True)
    for name, what, add_options in (
        ("prepare", "run the bulk phases; choose box and bias from them", _add_pin_run),
        ("run", "run all jobs that are not done, under MPI or as batch jobs", _add_pin_run),
        ("analyse", "compute Δμ(T) and T_m with both errors", _add_pin_analyse),
    ):
        step = steps.add_parser(name, help=what, **texts(what, add_options))
        hidden: dict[str, Any] = {"default": argparse.SUPPRESS, "help": argparse.SUPPRESS}
        step.add_argument("--debug", action="store_true", **hidden)
        step.add_argument("input", metavar="pin.toml", help="analyse also takes its output folder")
        add_options(step, step.add_argument)


def _add_pin_run(parser: Parser, add: Add) -> None:
    """Start an interrupted run again to continue it. SIGTERM, SIGUSR1 and [output] time_limit write
    a checkpoint and end the run with code 3.
    Examples:
      quorum pin prepare pin.toml --plan
      mpiexec -n 4 quorum pin run pin.toml
      quorum pin run pin.toml --list
      quorum pin run pin.toml --only solid-0096.0K
    """
    add("--plan", action="store_true", help="show box, jobs and their cost; runs a few steps only")
    add("--check", action="store_true", help="check pin.toml, do not run it")
    add("--list", "--status", action="store_true", help="show all jobs and what is left to do")
    add("--only", "--job", metavar="JOB", help="run only this job, by its name or number in --list")


def _add_pin_analyse(parser: Parser, add: Add) -> None:
    """Δμ = μ(solid) − μ(liquid) per atom, positive above the melting point. A run that froze,
    melted, is strained, drifts or does not feel its bias is refused with the evidence, and gives
    nothing; the exit code is 1 if no melting point is left. Members of a committee give ± model.
    Examples:
      quorum pin analyse pin.toml
      quorum pin analyse pin --plot melting.pdf --json melting.json
    """
    add_shared(add, "--json")
    add_figure(add, "draw Δμ(T) or the liquidus: .png, .pdf or .svg")
    add("--discard", **_SHARED["--discard"] | {"help": "rows to drop at the start"})
    stress = "largest lateral stress [enough to shift T_m by 1/400]"
    add("--stress", type=GIGAPASCAL, metavar="GPA", help=stress)
