"""`quorum phases` as a Python function."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

from ase import Atoms

from .._active_learning.loop import LOCK, build_plugin
from .._dft.handover import SCRIPT, write_calculator
from .._dft.labeller import NeedsPerson, OtherSettings
from .._from_dft._inner import (
    DiagramInput,
    make_diagram,
    make_lattice_phases,
    run_loop,
)
from .._io.files import CONTINUE, STOPPED, lock, sha256_of, write_atomically, writing
from .._io.tables import PathLike
from .._messages.checks import expect
from .._parsing.toml_input import _check_all_keys, _has_teacher
from ..diagram import Diagram
from ..errors import QuorumError, UnfinishedError, warn
from ..lammps._running import first_error
from ..models.potential import find_model
from ..phases import analyse
from ..phases._inner import (
    OUTPUT,
    PhasesInput,
    PhaseTable,
    Ranks,
    describe_idle_cores,
    prepare_search,
    read_finished_search,
    read_fitted_diagram,
    read_phases,
    read_ranks,
    run_as_child,
)
from .arguments import Tables, convert_phases, merge_tables, write_run_file

Tell = Callable[[str], None]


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
    tell = tell or (lambda _: None)
    if ranks is not None:
        ranks = read_ranks("ranks", ranks)
    if run_file is not None:
        is_path = isinstance(run_file, str | os.PathLike)
        expect(is_path, "run_file", type(run_file).__name__, "a path; name the other arguments")
        others = calculator, model, script, formula, structure, phases, folder, settings
        numbers = temperatures_K, pressure_GPa, error_K
        if surrogate or not melt or any(x is not None for x in (*others, *numbers)):
            raise QuorumError("run_file: takes no arguments but ranks and tell; put them into it")
        if ranks is not None and _has_teacher(str(run_file)):
            raise QuorumError(f"ranks: {run_file} has [dft]; give ranks in its table [run]")
        return _run_file(str(run_file), ranks, tell)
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
    return _run_tables(tables, files, Path(folder or "phase_diagram"), ranks, tell)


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
    tables: Tables, files: Mapping[str, bytes], folder: Path, ranks: Ranks | None, tell: Tell
) -> Diagram:
    """Write a run file into a folder, and run it."""
    with writing(folder, CONTINUE):
        folder.mkdir(parents=True, exist_ok=True)
    with lock(folder / LOCK):
        if "search" in tables and "dft" not in tables:
            tables["phases"] = _search(tables, folder, ranks, tell) | tables.get("phases", {})
            del tables["search"]
        paths = [folder / name for name in ("phases.toml", *files)]
        former = {path: path.read_bytes() for path in paths if path.is_file()}
        write_run_file(paths[0], tables, files)
        try:
            return _run_file(str(paths[0]), ranks, tell)
        except (UnfinishedError, NeedsPerson):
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


def _search(tables: Tables, folder: Path, ranks: Ranks | None, tell: Tell) -> dict[str, PhaseTable]:
    """Find the crystals of a formula with a model or a script."""
    model = tables["potential"].get("model")
    search: Tables = {x: tables[x] for x in ("potential", "search", "state") if x in tables}
    search["output"] = {
        "folder": f"crystals-{sha256_of(find_model(model))[:8]}" if model else "crystals"
    }
    path = folder / "search.toml"
    write_run_file(path, search, {})
    ranks = ranks or read_ranks("ranks", tables.get("run", {}).get("ranks", 1))
    _run_child(str(path), ranks, tell, only_searches=True)
    return read_finished_search(str(path)).phases


def _run_file(path: str, ranks: Ranks | None, tell: Tell) -> Diagram:
    has_reference = _has_teacher(path)
    _check_all_keys(path, DiagramInput if has_reference else PhasesInput)
    diagram = _run_with_reference(path, tell) if has_reference else _run_model(path, ranks, tell)
    for sentence in diagram.shortfalls:
        warn(f"{path}: {sentence}")
    return diagram


def _run_with_reference(path: str, tell: Tell) -> Diagram:
    code, loop = run_loop(path, None, tell)
    if loop is None:
        raise UnfinishedError(f"{path}: has stopped in the search for crystals; call again")
    verified = loop.result()
    diagram = make_diagram(loop, verified) if verified else None
    if diagram is None or code == STOPPED:
        raise UnfinishedError(f"{path}: {loop.sentence().splitlines()[0]}", diagram)
    return diagram


def _run_child(path: str, ranks: Ranks | None, tell: Tell, only_searches: bool = False) -> int:
    """Run a file with a potential, and return 0 or `STOPPED`; raises `QuorumError`."""
    file = read_phases(path)
    # both raise for bad input, and the second for a folder of other input
    source = prepare_search(file) if file.settings.search.formula else read_fitted_diagram(path)
    if source.potential.has_model:
        build_plugin(tell)
    if ranks is None and (sentence := describe_idle_cores(file)):
        tell(sentence)
    output = file.folder.resolve() / OUTPUT
    with writing(output.parent, CONTINUE):
        output.parent.mkdir(parents=True, exist_ok=True)
    tell(f"{'crystals' if only_searches else 'free energies'} of {path}")
    code = run_as_child(Path(path), ranks, tell, output, only_searches)
    if code not in (0, STOPPED):
        raise QuorumError(f"{output.parent}: {first_error(output)}")
    return code


def _run_model(path: str, ranks: Ranks | None, tell: Tell) -> Diagram:
    """Run the free energies of a potential in processes of their own, as LAMMPS may crash."""
    code = _run_child(path, ranks, tell)
    diagram = analyse(path)
    if code == STOPPED:
        raise UnfinishedError(f"{path}: was stopped before its end; call again to resume", diagram)
    if not diagram.phases:
        raise UnfinishedError(f"{path}: {diagram.shortfalls[0]}")
    return diagram
