"""`quorum phases` as a Python function."""

from __future__ import annotations

import io
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

import ase.io
from ase import Atoms

from .base.checks import expect
from .base.files import CONTINUE, STOPPED, lock, sha256_of, write_atomically, writing
from .base.generated_run_file import Tables, merge_tables, write_run_file
from .base.progress_log import listening, logger
from .base.run_file import has_teacher
from .base.tables import PathLike
from .diagram import Diagram
from .errors import QuorumError, UnfinishedError, warn
from .lammps.cells import PHASE_NAME, sites_of
from .lammps.process import first_error
from .learning.common.loop import LOCK, build_plugin
from .learning.diagrams.report import make_diagram
from .learning.diagrams.start import run_loop
from .learning.diagrams.template import make_lattice_phases
from .models.dft.handover import SCRIPT, write_calculator
from .models.dft.inputs import MOMENTS
from .models.dft.labeller import NeedsUser, OtherSettings
from .models.potential import find_model
from .phases import analyse
from .phases.execution.child import OUTPUT, run_as_child
from .phases.execution.ranks import describe_idle_cores
from .phases.fit.fitted_diagram import read_fitted_diagram
from .phases.search.by_potential import prepare_search
from .phases.search.search import read_finished_search
from .phases.system.input import PhaseTable, Ranks, read_phases, read_ranks

# --------------------------------------------------------------------------------------------------
# The run file that stands for the arguments of `phase_diagram`.

_CELLS = "quorum_cells"  # folder of the crystals that were given as `Atoms`


def convert_phases(phases: Any, with_melt: bool) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the table [phases] for the argument `phases`, and the files that it names.

    If all phases are `Atoms`, `with_melt` adds their melt.
    """
    named = _name_phases(phases)
    table: dict[str, Any] = {}
    files = {}
    for name, phase in named.items():
        if not (isinstance(name, str) and re.fullmatch(PHASE_NAME, name)):
            raise QuorumError(f"phases: got the name {name!r}, expected letters, digits, - and _")
        if isinstance(phase, Atoms):
            table[name] = {"file": f"{_CELLS}/{name}.extxyz"}
            files[table[name]["file"]] = _format_cell(name, phase)
        elif isinstance(phase, Mapping):
            table[name] = phase
        else:
            raise QuorumError(
                f"phases: {name} is {phase!r:.40}, expected Atoms or keys of [phases]; write it "
                'like {"structure": "fcc", "formula": "Cu"}'
            )
    if with_melt and named and len(files) == len(named):
        if "melt" in named:
            raise QuorumError("phases: melt is given as Atoms, which are crystals; leave it out")
        formulas = {cell.get_chemical_formula(empirical=True) for cell in named.values()}
        elements = "".join(dict.fromkeys(x for cell in named.values() for x in cell.symbols))
        table["melt"] = {"melt": min(formulas)}
        if len(formulas) > 1:
            table["melt"] = {"melt": elements, "fractions": [0, 1]}
    return table, files


def _name_phases(phases: Any) -> Mapping[str, Any]:
    if isinstance(phases, Mapping):
        return phases
    cells = [phases] if isinstance(phases, Atoms) else phases
    if isinstance(cells, Sequence) and all(isinstance(cell, Atoms) for cell in cells):
        named = {cell.get_chemical_formula(empirical=True): cell for cell in cells}
        if len(named) == len(cells):
            return named
    raise QuorumError(
        "phases: expected Atoms of different formulas, or phases by name; write it like "
        '{"fcc": bulk("Cu"), "bcc": bulk("Cu", "bcc", a=2.9)}'
    )


def _format_cell(name: str, atoms: Atoms) -> bytes:
    """Return a crystal as extended XYZ, with its masses and magnetic moments."""
    if atoms.cell.rank < 3 or not len(atoms):
        raise QuorumError(f"phases: {name} lacks atoms or a cell with three edges; give a crystal")
    if any(len(x) > 1 or min(x.values()) < 0.99 for x in atoms.info.get("occupancy", {}).values()):
        raise QuorumError(
            f"phases: {name} has partial occupancies, expected one element on each site; give "
            '{"file": its CIF, "formula": its formula}'
        )
    cell = sites_of(atoms)
    for key in filter(atoms.has, ("masses", MOMENTS)):
        cell.set_array(key, atoms.arrays[key])
    text = io.StringIO()
    ase.io.write(text, cell, format="extxyz")
    return text.getvalue().encode()


# --------------------------------------------------------------------------------------------------
# `quorum phases` as a Python function.


def _print_progress(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def phase_diagram(
    run_file: PathLike | None = None,
    *,
    calculator: Any = None,
    model: PathLike | None = None,
    script: PathLike | None = None,
    surrogate: bool = False,
    formula: str | None = None,
    structure: str | None = None,
    phases: Atoms | Sequence[Atoms] | Mapping[str, Atoms | Mapping[str, Any]] | None = None,
    melt: bool = True,
    temperatures_K: float | Sequence[float] | None = None,
    pressure_GPa: float | Sequence[float] | None = None,
    error_K: float | None = None,
    folder: PathLike | None = None,
    ranks: int | Literal["auto"] | None = None,
    settings: Mapping[str, Mapping[str, Any]] | None = None,
    tell: Callable[[str], None] | None = _print_progress,
) -> Diagram:
    """Compute a melting point or a phase diagram, as `quorum phases` does.

    All work is kept in a folder. So the same call resumes after an interruption, and returns a
    finished diagram without new runs. Each call checks the calculator on one stored structure.

    Args:
        run_file: a phases.toml, in place of the arguments from `calculator` to `folder`.
        calculator: the reference method, to which a committee is fitted and then corrected. It is
            an ASE calculator, a function that makes one, or such a function of the atoms.
        model: in place of `calculator`, a model file or the name of a shipped model.
        script: or a LAMMPS script with a pair style. `settings` has its ``elements``, if several.
        surrogate: a fast model is fitted to `model` or `script`, and does nearly all steps. The
            results and their model errors remain those of the given potential.
        formula: "Cu" or "MgO"; "Cu-Ag" for all compositions. Its crystals are searched among common
            prototypes, and their melt is added.
        structure: the lattice of `formula`, such as "fcc", in place of that search.
        phases: one cell of each crystal. By name they may also be keys of the table [phases].
        melt: False leaves out the melt, which is added to a `structure`, and to `phases` that all
            are `Atoms`.
        temperatures_K: the lowest and the highest one; for a melting point they can be found.
        pressure_GPa: one pressure, by default 0, or the lowest and the highest one.
        error_K: the error that transition temperatures are to have.
        folder: place of the generated phases.toml and of all runs; by default "phase_diagram".
        ranks: MPI ranks that the function starts; "auto" takes as many as are useful and allowed.
        settings: further keys of phases.toml by table, as in ``{"dft": {"at_once": 4}}``.
        tell: takes each line on the progress, which is printed by default; None discards it.

    Returns:
        The diagram. If a goal is missed or a phase is lost, it has `shortfalls`, with a warning.

    Raises:
        UnfinishedError: the time limit or the budget was reached first, or no result was found.
        QuorumError: bad input, a folder of other input, or calculations that keep failing.
    """
    if ranks is not None:
        ranks = read_ranks("ranks", ranks)
    if run_file is not None:
        is_path = isinstance(run_file, str | os.PathLike)
        expect(is_path, "run_file", type(run_file).__name__, "a path; name the other arguments")
        others = calculator, model, script, formula, structure, phases, folder, settings
        numbers = temperatures_K, pressure_GPa, error_K
        if surrogate or not melt or any(x is not None for x in (*others, *numbers)):
            raise QuorumError("run_file: takes no arguments but ranks and tell; put them into it")
        if ranks is not None and has_teacher(str(run_file)):
            raise QuorumError(f"ranks: {run_file} has [dft]; give ranks in its table [run]")
        with listening(tell):
            return _run_file(str(run_file), ranks)
    phase_tables, files = _list_phases(formula, structure, phases, melt)
    given: Tables = {
        "dft": {"calculator": None if calculator is None else f"{SCRIPT}:calculator"},
        "potential": {"model": model, "script": script, "surrogate": surrogate or None},
        "search": {"formula": None if structure else formula},
        "phases": phase_tables,
        "state": {"temperatures_K": temperatures_K, "pressure_GPa": pressure_GPa},
        "goal": {"error_K": error_K},
    }
    tables = merge_tables(given, settings or {})
    n_given = sum(x is not None for x in (calculator, model, script))
    if not tables.keys() & {"dft", "potential"} or n_given > 1:
        raise QuorumError(
            "phase_diagram: expected one of calculator, model, script and run_file; give one"
        )
    if "dft" in tables:
        tables = merge_tables(tables, {"run": {"ranks": ranks}})
    if calculator is not None:
        files |= write_calculator(calculator)
    with listening(tell):
        return _run_tables(tables, files, Path(folder or "phase_diagram"), ranks)


def _list_phases(
    formula: str | None, structure: str | None, phases: Any, with_melt: bool
) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the table [phases] and its files; the arguments are those of `phase_diagram`."""
    for key, value in {"formula": formula, "structure": structure}.items():
        expect(
            isinstance(value, str | None), key, type(value).__name__, "a text; give Atoms as phases"
        )
    if not formula and (structure or phases is None):
        raise QuorumError('formula: is missing; give it, as in formula="Cu", or give only phases')
    if formula and not structure and not with_melt:
        raise QuorumError("melt: a search for crystals always adds it; give structure or phases")
    table, files = convert_phases({} if phases is None else phases, with_melt and not formula)
    if formula and structure:
        of_lattice = make_lattice_phases(formula, structure.lower())
        table = {name: x for name, x in of_lattice.items() if with_melt or not x.melt} | table
    return table, files


def _run_tables(
    tables: Tables, files: Mapping[str, bytes], folder: Path, ranks: Ranks | None
) -> Diagram:
    """Write a run file into a folder, and run it."""
    with writing(folder, CONTINUE):
        folder.mkdir(parents=True, exist_ok=True)
    with lock(folder / LOCK):
        if "search" in tables and "dft" not in tables:
            tables["phases"] = _search(tables, folder, ranks) | tables.get("phases", {})
            del tables["search"]
        paths = [folder / name for name in ("phases.toml", *files)]
        former = {path: path.read_bytes() for path in paths if path.is_file()}
        write_run_file(paths[0], "phase_diagram", tables, files)
        try:
            return _run_file(str(paths[0]), ranks)
        except (UnfinishedError, NeedsUser):
            raise
        except QuorumError as error:  # a refused call leaves the folder with its former input
            for path, content in former.items():
                write_atomically(path, content)
            if SCRIPT in files and isinstance(error.__cause__ or error, OtherSettings):
                raise QuorumError(
                    f"calculator: does not reproduce the results in {folder}; give the calculator "
                    "that made them, or another folder"
                ) from error
            raise


def _search(tables: Tables, folder: Path, ranks: Ranks | None) -> dict[str, PhaseTable]:
    """Find the crystals of a formula with a model or a script."""
    model = tables["potential"].get("model")
    search: Tables = {x: tables[x] for x in ("potential", "search", "state") if x in tables}
    search["output"] = {
        "folder": f"crystals-{sha256_of(find_model(model))[:8]}" if model else "crystals"
    }
    path = folder / "search.toml"
    write_run_file(path, "phase_diagram", search, {})
    ranks = ranks or read_ranks("ranks", tables.get("run", {}).get("ranks", 1))
    _run_child(str(path), ranks, only_searches=True)
    return read_finished_search(str(path)).phases


def _run_file(path: str, ranks: Ranks | None) -> Diagram:
    has_reference = has_teacher(path)
    diagram = _run_with_reference(path) if has_reference else _run_model(path, ranks)
    for sentence in diagram.shortfalls:
        warn(f"{path}: {sentence}")
    return diagram


def _run_with_reference(path: str) -> Diagram:
    code, loop = run_loop(path, None)
    if loop is None:
        raise UnfinishedError(f"{path}: has stopped in the search for crystals; call again")
    verified = loop.result()
    diagram = make_diagram(loop, verified) if verified else None
    if diagram is None or code == STOPPED:
        raise UnfinishedError(f"{path}: {loop.sentence().splitlines()[0]}", diagram)
    return diagram


def _run_child(path: str, ranks: Ranks | None, only_searches: bool = False) -> int:
    """Run a file with a potential, and return 0 or `STOPPED`; raises `QuorumError`."""
    file = read_phases(path)
    # both raise for bad input, and the second for a folder of other input
    source = prepare_search(file) if file.settings.search.formula else read_fitted_diagram(path)
    if source.potential.has_model:
        build_plugin()
    if ranks is None and (sentence := describe_idle_cores(file)):
        logger.info(sentence)
    output = file.folder.resolve() / OUTPUT
    with writing(output.parent, CONTINUE):
        output.parent.mkdir(parents=True, exist_ok=True)
    logger.info(f"{'crystals' if only_searches else 'free energies'} of {path}")
    code = run_as_child(Path(path), ranks, output, only_searches)
    if code not in (0, STOPPED):
        raise QuorumError(f"{output.parent}: {first_error(output)}")
    return code


def _run_model(path: str, ranks: Ranks | None) -> Diagram:
    """Run the free energies of a potential in processes of their own, as LAMMPS may crash."""
    code = _run_child(path, ranks)
    diagram = analyse(path)
    if code == STOPPED:
        raise UnfinishedError(f"{path}: was stopped before its end; call again to resume", diagram)
    if not diagram.phases:
        raise UnfinishedError(f"{path}: {diagram.shortfalls[0]}")
    return diagram
