"""Options of the commands that analyse runs. Docstrings of `add_COMMAND` end its --help."""

import argparse
from typing import Any

from ..base.outputs import (
    BiasForcesFile,
    FigureFile,
    FramesToVerifyFile,
    PageFile,
    RecordFile,
    ScoredFile,
    SelectionFile,
    TableFile,
)
from .options import (
    MODEL,
    Add,
    Elements,
    Parser,
    add_diagram_view,
    add_figure,
    add_shared,
    add_unsaid,
)
from .values import ELECTRONVOLT, GIGAPASCAL, KELVIN, MOMENTS, OBSERVABLE, TEXT, Once, Rising


def driver(text: str) -> str | int:
    """Value of --driven-by: the index of a member, or a name."""
    return int(text) if text.lstrip("-").isdecimal() else text


def add_driver(add: Add) -> None:
    """Add --driven-by."""
    text = "driving potential: mean, a member (from 0), or a column"
    options: dict[str, Any] = {"type": driver, "metavar": "mean|INDEX|COLUMN", "help": text}
    add("--driven-by", **options)


def add_run(parser: Parser, add: Add) -> None:
    """Add the options that name a run and its observables."""
    several: dict[str, Any] = {"nargs": "+", "action": "append", "metavar": "FILE"}
    runs = "a log, record, extended XYZ, or other run of an engine"
    add("files", nargs="*", metavar="FILE", help=runs)
    add("--input", metavar="XML", help="i-PI input, which names its output files")
    add_shared(add, "--temperature")
    names = (
        "a column, FILE:COLUMN, heat_capacity, bulk_modulus, or from --trajectory rdf:Nb-Mo, "
        "c/a:hcp, my.py:function, …; repeatable [all columns that depend on positions and "
        "fluctuate]"
    )
    add("--observable", type=OBSERVABLE, action="append", metavar="NAME", help=names)
    add("--trajectory", **several, help="files of positions; again for each --pool")
    add("--pool", **several, help="another run to pool; repeatable")
    add("--at-temperature", type=KELVIN, nargs="+", metavar="K", help="other temperatures")
    add_shared(add, "--discard")

    add = parser.add_argument_group("details of the files").add_argument
    extras = "members in other files: scored frames, a table, i-PI extras, or logs of a rerun"
    add("--committee", nargs="+", metavar="FILE", help=extras)
    add("--committee-unit", default="hartree", metavar="U", help="of extras or a table [hartree]")
    column = "member energies: c_ID, or c_ID1 c_ID2 … of a log; KEY or KEY,KEY of extended XYZ"
    members: dict[str, Any] = {"nargs": "+", "metavar": "NAME", "help": column}
    add("--member-column", **members)
    add_driver(add)
    bias = "remove the effect of a bias, whose energy is a column of the run or of PLUMED's COLVAR"
    add("--bias", metavar="COLUMN|FILE:COLUMN", help=bias)
    add("--bias-unit", metavar="ENERGY[,TIME]", help="units of COLVAR without its input: ev,ps")
    add_shared(add, "--timestep", "--elements", "--lammps-units", "--cell", "--harmless")
    add("--stride", type=int, metavar="N", help="steps between frames")
    add("--runs", metavar="N[,N]", help="which `run` commands of LAMMPS or GPUMD to use, from 1")


def _add_per(add: Add) -> None:
    """Add --per-atom and --per-molecule."""
    add("--per-atom", action="store_true", help="energies, volumes and heat capacities per atom")
    molecules = "the same per molecule: their formula, as H2O, or their number"
    add("--per-molecule", nargs="?", const="", metavar="FORMULA|N", help=molecules)


def add_reweight(parser: Parser, add: Add) -> None:
    """docs/how-to/averages.md says what a run must write.
    Examples:
      quorum reweight log.lammps
      quorum reweight --input input.xml
      quorum reweight log.lammps --each temperature --observable heat_capacity
      quorum reweight remd/records.h5 --observable heat_capacity --locate peak
      quorum reweight --input 300K.xml --pool 400K.xml --at-temperature 300 350 400
      quorum reweight --input input.xml --trajectory pos.xyz --observable rdf:Nb-Mo --plot g.png
    """
    parser.usage = "quorum reweight [FILE ...] [options]"
    add_run(parser, add)
    rows = "print a row for each temperature, pressure or potential"
    kinds = "temperature", "pressure", "potential"
    add("--each", choices=kinds, action=Once, metavar="WHAT", help=rows)
    found = "T or P of a transition: peak, dip, steepest, or a level to cross"
    add("--locate", type=TEXT, action=Once, metavar="WHAT", help=found)
    add("--plot", type=FigureFile, metavar="FILE", help="draw the averages: .png, .pdf or .svg")
    add("--explain", action="store_true", help="explain the errors and the verdict")
    add("--verbose", action="store_true", help="print all notes, as JSON has them")
    target = "exit with 1 unless every average is ok, with both errors at most X"
    add("--require", type=float, metavar="X", help=target)
    add = parser.add_argument_group("pressures, and details of --locate").add_argument
    add("--at-pressure", type=GIGAPASCAL, nargs="+", metavar="GPA", help="other pressures")
    parts = "parts of an observable with several numbers: 'Mo-Ta, shell 1', or a place from 0"
    add("--part", type=TEXT, nargs="+", metavar="NAME", help=parts)
    ends: dict[str, Any] = {"type": float, "nargs": 2, "action": Rising, "metavar": ("LOW", "HIGH")}
    add("--between", **ends, help="use only the runs in this range, of K or of GPa")
    method = parser.add_argument_group("method")
    method.add_argument("--function", metavar="my.py:f", help="apply this to each average")
    own = "the run of one member, from 0, if --pool cannot tell which drove it; repeatable"
    method.add_argument(
        "--member-run", nargs="+", action="append", metavar=("INDEX", "FILE"), help=own
    )
    add = method.add_mutually_exclusive_group().add_argument
    add("--direct", action="store_true", help="direct reweighting [where it is reliable]")
    add("--order", type=int, choices=(1, 2), help="cumulant expansion to this order")
    add = parser.add_argument_group("output").add_argument
    add("--units", metavar="UNIT", help="unit of energies: electronvolt, kj/mol, …")
    _add_per(add)
    curves = "write curves (rdf, …) as columns with both errors"
    add("--table", type=TableFile, metavar="FILE", help=curves)
    frames = "write the frames as HDF5, for later averages"
    add("--record", type=RecordFile, metavar="FILE", help=frames)
    add_shared(add, "--json", "--report", "--style")


def add_verify(parser: Parser, add: Add) -> None:
    """It works for any model, and measures its error; docs/how-to/verify.md says what is covered.
    Examples:
      quorum verify log.lammps --trajectory run.dump --observable vol -o check.extxyz
      quorum verify log.lammps --trajectory run.dump --observable vol --dft check-done.extxyz
      quorum verify log.lammps --trajectory run.dump --observable vol --dft dft.py:calculator
      quorum verify pin.toml --atoms 32 --dft dft.py:calculator --k-points 3 3 3 --error 10
      quorum verify phases.toml --atoms 32 -o check.extxyz
    """
    parser.usage = "quorum verify RUN|pin.toml|phases.toml (-o FILE | --dft DFT) [options]"
    add_rare = parser.add_argument_group("the run").add_argument

    def add_of_run(name: str, **options: Any) -> Any:
        is_usual = name in ("files", "--observable", "--trajectory")
        return (add if is_usual else add_rare)(name, **options)

    add_run(parser, add_of_run)
    for action in parser._actions:
        action.help = _OF_VERIFY.get(action.dest, action.help)
    frames: dict[str, Any] = {"type": FramesToVerifyFile, "metavar": "FILE"}
    add(
        "-o", "--output", **frames, help="write the frames as XYZ, and the inputs of --dft dft.py:…"
    )
    dft = "files or folders of results, dft.py:calculator, or a command"
    add("--dft", type=TEXT, nargs="+", default=[], metavar="DFT", help=dft)
    add("-n", type=int, default=20, metavar="N", help="single points, of each small cell [20]")
    aim = "add single points until each error is at most X, or exit with 1"
    add("--error", type=float, metavar="X", help=aim)
    add("--model", metavar="MODEL", help="potential that drove the run, if the run does not say")
    add("--atoms", type=int, metavar="N", help="for a run file: minimum atoms per cell [32]")
    large = "a larger run of the same state, and its trajectory: its averages get the shifts"
    add_rare("--add-to", nargs="+", metavar="FILE", help=large)
    _add_per(add_rare)
    add_figure(add, "draw the results against the number of single points")
    add_shared(add, "--json", "--report")
    add = parser.add_argument_group("DFT and small cells").add_argument
    mesh = "mesh of k-points with Γ, for atoms.info as in `quorum learn`"
    add("--k-points", type=int, nargs=3, default=(), metavar="N", help=mesh)
    add("--no-spin", action="store_true", help="confirm DFT of Fe, Co or Ni without spin")
    add("--no-tie-lines", action="store_true", help="of a T–x diagram, only the invariant points")
    add("--at-once", type=int, default=1, metavar="N", help="calculations in parallel [1]")
    add("--reuse-process", action="store_true", help="load the calculator once, for a large model")
    add("--most", type=int, default=200, metavar="N", help="most single points for --error [200]")
    add("--folder", default="verify", help="place of calculations and small cells [verify]")
    add("--python", default="", metavar="PATH", help="Python that has the calculator [this one]")


_OF_VERIFY = {  # help of the options of a run, where it differs
    "files": "a run as for `quorum reweight`, or a pin.toml or phases.toml",
    "observable": "a column, a function of the positions, or free_energy; repeatable",
    "at_temperature": "temperature of the run to verify, if there are several",
    "bias": argparse.SUPPRESS,
    "bias_unit": argparse.SUPPRESS,
}


def add_combine(parser: Parser, add: Add) -> None:
    """Member k of one result is paired with member k of the others; all must be of one committee.
    A formula has + - * / ^, sqrt, exp, log, abs, and bare, which drops a unit. For a name,
      bulk.pe  or  bulk['rdf:Nb-Mo']   is an observable, with ['Mo-Ta, shell 1'] one of its numbers
      bulk.n_atoms  bulk.kT_eV  bulk.temperature_K   are numbers
    Examples:
      quorum combine 'vacancy - 127/128 * bulk' log.vacancy log.bulk --observable pe
      quorum combine 'latent heat = (l - s) / s.n_atoms' l=melt/h.json s=crystal/h.json
      quorum combine 'mixing = alloy - (cu + ni) / 2' alloy.json cu.json ni.json --json x50.json
    """
    parser.usage = "quorum combine FORMULA [NAME=]FILE [[NAME=]FILE ...] [options]"
    formula = "arithmetic on the names, in quotes; TITLE = may lead"
    add("formula", type=TEXT, metavar="FORMULA", help=formula)
    files = "the JSON of a command, or a run; bulk.json and log.bulk are named bulk by themselves"
    add("files", nargs="+", metavar="[NAME=]FILE", help=files)
    alone = "observable of a name that stands alone"
    add("--observable", type=OBSERVABLE, action=Once, metavar="NAME", help=alone)
    unit = "unit of the value: converted, unless your numbers may convert it"
    add("--unit", type=TEXT, metavar="LABEL", help=unit)
    _add_per(add)
    add_shared(add, "--json")


def add_score(parser: Parser, add: Add) -> None:
    """After an interruption, start the same command again to continue.
    Example:
      quorum score run.extxyz --models a.pt b.pt c.pt --driven-by mean -o scored.extxyz
      quorum reweight scored.extxyz --temperature 300
    """
    parser.usage = "quorum score FILE --models MODEL [MODEL ...] -o OUT.extxyz [options]"
    add("trajectory", metavar="FILE", help="structures in any format, of a run for example")
    add("--models", nargs="+", required=True, metavar="MODEL", help="one or more: " + MODEL)
    scored = "file to write"
    add("-o", "--output", required=True, type=ScoredFile, metavar="OUT.extxyz", help=scored)
    add("--stride", type=int, default=1, metavar="N", help="take every N-th frame [1]")
    by = "driving potential: mean, a member (from 0), a model, or energy (that in the frames)"
    add("--driven-by", type=driver, metavar="MODEL", help=by)
    what = "also compute an output of the models (dipole) or of a.pt:dipole, or my.py:f; repeatable"
    add("--property", action="append", default=[], metavar="NAME", help=what)
    add = parser.add_argument_group("details").add_argument
    add("--batch", type=int, metavar="N", help="frames per call of the model [2000 atoms]")
    add_shared(add, "--device", "--dtype", "--extensions")
    add_unsaid(parser)


def add_plot(parser: Parser, add: Add) -> None:
    """Draws averages against temperature, with both errors, and curves such as g(r). For a single
    record of replica exchange it draws energies, acceptance, paths of replicas and mixing, unless
    --observable is given. Labels may have formulas of matplotlib between dollar signs.
    Examples:
      quorum plot log.300K log.600K log.900K --observable Volume -o volume.pdf
      quorum plot a.json b.json --label EAM MEAM -o both.pdf
      quorum plot remd/records.h5 -o remd.png
    """
    add(
        "files",
        nargs="+",
        metavar="FILE",
        help="logs, i-PI inputs, records, averages or a diagram in JSON",
    )
    figure = {"dest": "plot", "metavar": "FIGURE", "help": ".png, .pdf or .svg"}
    add("-o", "--output", required=True, type=FigureFile, **figure)
    drawn = "what to draw [all]; repeatable"
    add("--observable", type=OBSERVABLE, action="append", metavar="NAME", help=drawn)
    add("--at", type=float, nargs="+", metavar="X", help="x of each average [its temperature]")
    parts = "a panel for each of these parts of an observable: Mo-Ta, 'Mo-Ta, shell 1'"
    add("--part", nargs="+", default=[], metavar="NAME", help=parts)
    axis = "label of the x axis [T / K]"
    add("--against", type=TEXT, metavar="LABEL", default="T / K", help=axis)
    add("--atoms", type=int, default=0, metavar="N", help="divide extensive quantities by N")
    _add_per(add)
    add("--with-momenta", action="store_true", help="add the kinetic part to heat capacities")
    add_shared(add, "--style")
    add = parser.add_argument_group("words and size").add_argument
    files = "legend entry of each file; files with the same label are joined"
    add("--label", nargs="+", default=[], type=TEXT, metavar="LABEL", help=files)
    values = "label of each panel's values [symbol and unit]"
    add("--ylabel", nargs="+", default=[], type=TEXT, metavar="LABEL", help=values)
    add(
        "--title",
        default="",
        type=TEXT,
        metavar="LABEL",
        help="title; none removes that of a diagram",
    )
    places = "none, or a place in the first panel such as 'upper left' [above the panels]"
    add("--legend", default="", metavar="PLACE", help=places)
    add("--width", type=float, metavar="MM", help="width [83 for one panel, 170 for several]")
    add_diagram_view(parser)


def add_free_energy(parser: Parser, add: Add) -> None:
    """A run is its i-PI input, its LAMMPS logs, or a record of `quorum reweight --record`.
    F is the free energy of each member relative to the driving potential. --minus subtracts that of
    another run, member by member. A file for --scan has rows of
      temperature/K  Δμ/eV  its error/eV  RUN of the solid  RUN of the liquid
    with Δμ = μ(solid) − μ(liquid) per atom of the driving potential, by interface pinning, say.
    Examples:
      quorum free-energy log.lammps
      quorum free-energy solid.xml --minus liquid.xml --atoms 256 250
      quorum free-energy s.xml --minus l.xml --atoms 256 --melting-point 1941 --enthalpy 0.58
      quorum free-energy --scan points.txt --atoms 256 250
    """
    parser.usage = "quorum free-energy RUN [--minus RUN] [options]"
    add("files", nargs="*", metavar="RUN", help="files of the run (the solid)")
    add("--minus", nargs="+", metavar="RUN", help="files of another run (the liquid)")
    add("--atoms", type=int, nargs="+", metavar="N", help="atoms in each run: gives eV per atom")
    melting = "melting point of the driving potential, and its error"
    add("--melting-point", type=KELVIN, nargs="+", metavar="K", help=melting)
    fusion = "enthalpy of fusion per atom, and its error"
    add("--enthalpy", type=ELECTRONVOLT, nargs="+", metavar="EV", help=fusion)
    add("--scan", metavar="FILE", help="melting points from Δμ at several temperatures")
    add("--direct", action="store_true", help="direct reweighting, not the cumulant expansion")
    add("--order", type=int, default=2, choices=(1, 2), help="order of the cumulant expansion [2]")
    add_driver(add)
    add_shared(add, "--temperature", "--discard", "--lammps-units", "--harmless", "--json")


def add_transport(parser: Parser, add: Add) -> None:
    """Print vol, temp, pxy, pxz, pyz and c_flux[*] every 10 to 20 fs, in runs at constant energy.
    See docs/how-to/transport.md. A model error needs runs with single members:
    quorum import mine.pt --member 3 -o three.pt writes the file of one.
    Examples:
      quorum transport log.lammps
      quorum transport mean/log.* --member 0/log.* --member 1/log.* --member 2/log.*
    """
    parser.usage = "quorum transport [LOG ...] [--member LOG [LOG ...]] ... [options]"
    add("logs", nargs="*", metavar="LOG", help="logs of runs with one potential")
    member = "logs of runs with one member of a committee; again for each other member"
    add("--member", nargs="+", action="append", default=[], metavar="LOG", help=member)
    flux = "heat flux in thermo_style: a compute, or v_J for v_Jx v_Jy v_Jz [as the log says]"
    add("--flux", metavar="c_ID", help=flux)
    species = "number of species that can diffuse past each other [as the log says]"
    add("--species", type=int, metavar="N", help=species)
    add_shared(add, "--timestep", "--json")
    add_figure(add, "draw the thermal conductivity: .png, .pdf or .svg")


def add_curie(parser: Parser, add: Add) -> None:
    """Couplings are those of E = -sum over i and j of J S_i·S_j with spins of length 1, each pair
    twice. Halve them if your source counts each pair once. For --magnons, see --help-all.
    Examples:
      quorum curie exchange.out
      quorum curie fe.dat --structure fe.cif --plot fe.png
      quorum curie exchange.out --magnons --plot magnons.png --spirit spirit
    """
    files = (
        "couplings: exchange.out of TB2J, one for each member; a table of distances in Å and "
        "couplings in meV, a column for each member; or a model of quorum fit --property"
    )
    add("couplings", nargs="+", metavar="FILE", help=files)
    add("--structure", metavar="FILE", help="crystal structure, for a table or a model")
    magnetic: dict[str, Any] = {"action": Elements, "default": [], "help": "magnetic elements"}
    add("--magnetic", nargs="+", metavar="ELEMENT", **magnetic)
    add_shared(add, "--range")
    add("--spins", type=int, default=1000, metavar="N", help="spins in the box [1000]")
    add("--measurements", type=int, default=1000, metavar="N", help="number per temperature [1000]")
    axis = "anisotropy K in meV and its axis: energy -K (S·e)² of every spin"
    add("--easy-axis", nargs=4, type=float, metavar=("K", "X", "Y", "Z"), help=axis)
    add("--seed", type=int, default=0, help="seed of the random numbers [0]")
    add_figure(add, "draw order, susceptibility and heat capacity")
    columns = "write the curves as columns, with those of the members"
    add("--table", type=TableFile, metavar="FILE", help=columns)
    add_shared(add, "--json")
    add = parser.add_argument_group("spin dynamics, in place of the Curie temperature").add_argument
    waves = "magnon energies and spin stiffness by linear spin-wave theory; --plot draws them"
    add("--magnons", action="store_true", help=waves)
    add("--spirit", metavar="FOLDER", help="folder for an input of Spirit for each member")
    moments = "moments in Bohr magnetons: 2.2, or Fe=2.2,Co=1.7 [those of the files]"
    add("--moments", type=MOMENTS, metavar="X=M,…", help=moments)
    add("--g-factor", type=float, metavar="G", help="g factor of the magnons [2]")
    add("--path", type=TEXT, metavar="POINTS", help="special points, as GHNGP [the usual path]")
    complete = "there are no couplings beyond those given, as in a model: their sum is exact"
    add("--complete", action="store_true", help=complete)


def add_cv(parser: Parser, add: Add) -> None:
    """The native backend knows FCCUBIC, Q4, Q6, LOCAL_Q4, LOCAL_Q6, LOCAL_AVERAGE,
    ENVIRONMENTSIMILARITY, COORDINATIONNUMBER, COORDINATION, DISTANCE, VOLUME, CELL, COMBINE,
    RESTRAINT, UPPER_WALLS, LOWER_WALLS, UNITS, GROUP, INCLUDE, RESTART, FLUSH and PRINT.
    Anything else needs PLUMED's kernel: that of a conda environment, or the libplumedKernel.so that
    PLUMED_KERNEL names. No action writes a file here.
    Values are in the units of the input; positions are Å, bias eV, forces eV/Å and virial eV, or
    all as they stand with UNITS NATURAL. FILE of --forces has bias_forces (N, 3) and bias_virial
    (3, 3), [a, b] = Σ x_a dV/dx_b. With several frames, the first axis counts the frames.
    Examples:
      quorum cv plumed.dat structure.extxyz
      quorum cv plumed.dat trajectory.extxyz --json
      quorum cv plumed.dat structure.extxyz --backend plumed --forces out.npz
    """
    add("input", metavar="PLUMED_DAT", help="a PLUMED input file")
    add("structure", metavar="STRUCTURE", help="one or more structures, in any format")
    add("--backend", choices=("native", "plumed"), help="[native if possible, else plumed]")
    add_shared(add, "--json")
    forces = "write forces and virial of the bias to an npz file"
    add("--forces", type=BiasForcesFile, metavar="FILE", help=forces)
    add_unsaid(parser)


def add_view(parser: Parser, add: Add) -> None:
    """The map shows energy against uncertainty, a point for each frame. Atoms are coloured by the
    spread of their energy, by energy, by height, or by their share of neighbours of other elements.
    Open the page in a browser; it needs no network. Example:
      quorum view run.extxyz --model committee.pt
    """
    add("structures", metavar="FILE", help="structures or a trajectory, in any format")
    add("--model", metavar="MODEL", default="nbmotaw", help=MODEL + " [nbmotaw]")
    page = "file to write [view.html]"
    add("-o", "--output", type=PageFile, metavar="PAGE", default="view.html", help=page)
    add("--most", type=int, default=50, metavar="N", help="show N frames, evenly spaced [50]")
    add_shared(add, "--extensions")
    add_unsaid(parser)


def add_select(parser: Parser, add: Add) -> None:
    """Compute energies and forces of the selected frames as for the training data, and fit again:
      quorum fit data.extxyz --add labelled.extxyz -o better.pt
    Example:
      quorum select scored.extxyz --temperature 300 --observable volume -n 50 -o next.extxyz
    """
    parser.usage = "quorum select FILE ... -n N -o OUT.extxyz [options]"
    add("-n", type=int, required=True, metavar="N", help="number of frames to select")
    best = "file for the frames, best first"
    add("-o", "--output", required=True, type=SelectionFile, metavar="OUT.extxyz", help=best)
    others = "choose from these structures of `quorum score`, not from the run"
    add("--candidates", nargs="+", metavar="FILE", help=others)
    add_run(parser, add)
    parser.set_defaults(units=None)
