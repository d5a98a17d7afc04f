"""`quorum remd` as a Python function."""

from __future__ import annotations

import io
import math
import os
import re
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.io.lammpsdata import write_lammps_data

from ..analysis import load_runs
from ..base.checks import expect
from ..base.files import CONTINUE, STOPPED, writing
from ..base.generated_run_file import Tables, merge_tables, write_run_file
from ..base.tables import PathLike
from ..base.text import read_text
from ..errors import QuorumError, UnfinishedError
from ..lammps import plugin
from ..lammps.process import QUORUM, first_error, start, watch
from ..models.dft.handover import SCRIPT, write_calculator
from ..runs.conditions import is_made_of_cubes
from ..runs.run import Run
from .input import read_remd

_DATA = "atoms.data"
_STRUCTURE = f"""units metal
read_data {_DATA}
velocity all create ${{temperature}} ${{seed}} mom yes
"""
_OF_MEMBERS = b"\n\nmembers = given if isinstance(given, list) else [given]\n"
_ATTEMPTS = re.compile(rb"(\d+) of \d+(?: attempts|: checkpoint)")  # in the output of a run
_LONGEST_STEP_FS = 2.0
_STEP_OF_HYDROGEN_FS = 0.5
_FEWEST_TRIALS = 10  # of swaps in ten steps


def replica_exchange(
    atoms: Atoms | PathLike,
    *,
    model: Any = None,
    temperatures_K: Sequence[float] = (),
    pressure_GPa: float | None = None,
    swaps: bool = True,
    attempts: int = 400,
    surrogate: bool = False,
    timestep_fs: float | None = None,
    folder: PathLike = "replica_exchange",
    ranks: int = 1,
    settings: Mapping[str, Mapping[str, Any]] | None = None,
) -> list[Run]:
    """Run a replica exchange in LAMMPS, as `quorum remd` does, and return its states.

    All work is kept in a folder. So the same call resumes after an interruption, a finished one
    returns at once, and more `attempts` extend the run.

    Args:
        atoms: the periodic box with which all replicas begin. Or a run.toml, which then takes no
            other argument but `ranks`.
        model: a model file or the name of a shipped model; an ASE calculator, a list of them, or a
            function that makes either.
        temperatures_K: that of each state.
        pressure_GPa: that of all states; None keeps the volume.
        swaps: let unlike atoms swap their places by Monte Carlo.
        attempts: exchanges to try. Each follows 20 steps, or one stretch of the surrogate.
        surrogate: a fast model is fitted to `model`, and proposes the frames that this accepts.
        timestep_fs: by default 2 fs, or less for light atoms.
        folder: place of the generated run.toml and of the run.
        ranks: MPI ranks that the function starts.
        settings: further keys of run.toml by table, as in ``{"run": {"seed": 2}}``.

    Returns:
        A run for each state, for `averages_of`. It has its trajectory, but not its equilibration.

    Raises:
        UnfinishedError: the time limit was reached first.
        QuorumError: bad input, a folder of other input, or a failure of the run.
    """
    if not isinstance(atoms, Atoms):
        is_path = isinstance(atoms, str | os.PathLike)
        expect(is_path, "atoms", type(atoms).__name__, "Atoms, or the path of a run.toml")
        if model is not None or len(temperatures_K) or settings:
            raise QuorumError("atoms: a run file takes no arguments but ranks; put them into it")
        return _run_file(Path(atoms), ranks)
    expect(model is not None, "model", None, "a model file, a shipped model or a calculator")
    expect(atoms.pbc.all() and atoms.cell.rank == 3, "atoms", "an open box", "a periodic one")
    expect(len(temperatures_K) > 0, "temperatures_K", [], "the temperature of each state in K")
    elements = [*dict.fromkeys(atoms.symbols)]
    is_file = isinstance(model, str | os.PathLike)
    n_trials = max(len(atoms) // 2 if is_file else 0, _FEWEST_TRIALS)
    script = _write_dynamics(atoms, timestep_fs, pressure_GPa, n_trials if swaps else 0)
    files = {_DATA: _format_data(atoms, elements), "in.structure": _STRUCTURE.encode()}
    files["in.remd"] = script.encode()
    root = Path(folder)
    dynamics = {**files}
    if not is_file:
        files |= write_calculator((lambda: [*model]) if isinstance(model, list | tuple) else model)
        files[SCRIPT] += _OF_MEMBERS
    given: Tables = {
        "state": {
            "temperatures_K": sorted(map(float, temperatures_K)),
            "pressure_GPa": pressure_GPa,
        },
        "potential": {"model": model if is_file else None, "surrogate": surrogate or None},
        "lammps": {"structure": "in.structure", "script": "in.remd"},
        "exchange": {"attempts": attempts},
    }
    tables = merge_tables(given, settings or {})
    tables["potential"] = {"model": SCRIPT, "elements": elements} | tables.get("potential", {})
    tables["exchange"] = ({} if surrogate else {"steps": 20}) | tables["exchange"]
    tables["run"] = {"seed": 1} | tables.get("run", {})
    tables["output"] = {"trajectory": 1} | tables.get("output", {})
    _check_folder(root, dynamics, tables["state"])
    with writing(root, CONTINUE):
        root.mkdir(parents=True, exist_ok=True)
    write_run_file(root / "run.toml", "replica_exchange", tables, files)
    return _run_file(root / "run.toml", ranks)


def _format_data(atoms: Atoms, elements: list[str]) -> bytes:
    """Format a structure as a LAMMPS data file, with atom types in the order of *elements*."""
    text = io.StringIO()
    box = Atoms(
        atoms.numbers, atoms.positions, cell=atoms.cell, masses=atoms.get_masses(), pbc=True
    )
    box.wrap()
    write_lammps_data(text, box, specorder=elements, masses=True, reduce_cell=True)
    return text.getvalue().encode()


def _write_dynamics(
    atoms: Atoms, timestep_fs: float | None, pressure_GPa: float | None, n_trials: int
) -> str:
    """Return the LAMMPS script of Langevin dynamics, with a barostat and swaps if they are wanted.

    Args:
        timestep_fs: None chooses it by the lightest atom, up to 2 fs.
        pressure_GPa: None keeps the volume; any number adds a barostat at the state's pressure.
        n_trials: swap trials every ten steps. There are none with 0, or with a single element.
    """
    usual_fs = min(_STEP_OF_HYDROGEN_FS * math.sqrt(atoms.get_masses().min()), _LONGEST_STEP_FS)
    timestep_ps = 1e-3 * (timestep_fs or round(usual_fs, 1))
    move = "nve"
    if pressure_GPa is not None:
        cell_coupling = "aniso" if np.allclose(atoms.cell.angles(), 90) else "tri"
        cell_coupling = "iso" if is_made_of_cubes(atoms.cell.array) else cell_coupling
        barostat = f"${{pressure}} ${{pressure}} {500 * timestep_ps:g}"
        move = f"nph {cell_coupling} {barostat} ptemp ${{temperature}}"
    lines = [
        f"timestep {timestep_ps:g}",
        f"fix move all {move}",
        f"fix bath all langevin ${{temperature}} ${{temperature}} {100 * timestep_ps:g} ${{seed}}",
    ]
    if n_trials and len({*atoms.numbers}) > 1:
        lines.append(f"fix swaps all quorum/swap 10 {n_trials} ${{chain_seed}} ${{temperature}}")
    return "\n".join([*lines, ""])


def _check_folder(root: Path, files: Mapping[str, bytes], states: Mapping[str, Any]) -> None:
    """Raise `QuorumError` if a run has begun in the folder *root* with other files or states.

    Args:
        files: the content that the data file and the scripts must have, by file name.
        states: the table [state] that run.toml must have.
    """
    if not ((root / "run.toml").is_file() and any(root.glob("*/checkpoints/*"))):
        return
    if (earlier := tomllib.loads(read_text(root / "run.toml", "TOML")).get("state")) != states:
        raise QuorumError(f"{root}: has a run with {earlier}; give these states, or another folder")
    for name, content in files.items():
        if (root / name).is_file() and (root / name).read_bytes() != content:
            raise QuorumError(
                f"{root}: has a run with other atoms or other dynamics ({name}); give the same "
                "arguments, or another folder"
            )


def _run_file(path: Path, ranks: int) -> list[Run]:
    """Begin or resume the run.toml *path* on *ranks* MPI ranks, and return a run for each state.

    A stopped run raises `UnfinishedError`, and a failed one `QuorumError`.
    """
    file = read_remd(str(path))
    plugin.build()
    has_begun = any(file.folder.glob("checkpoints/*")) or (file.folder / "surrogate").is_dir()
    words = ["remd", path.name, *(["--resume"] if has_begun else [])]
    output = path.with_name("output.txt")

    def count_attempts() -> int:
        """Return the number of completed attempts that the output reports; 0 if it has none yet."""
        return max(map(int, _ATTEMPTS.findall(output.read_bytes())), default=0)

    process = start([*QUORUM, *words], path.parent, output.name, ranks)
    n_attempts = file.settings.exchange.attempts
    code = watch(process, n_attempts, "replica exchange", "attempts", count_attempts)
    if code == STOPPED:
        raise UnfinishedError(f"{path}: was stopped before its end; call again to resume")
    if code:
        raise QuorumError(first_error(output))
    return load_runs(file.folder / "records.h5", each="temperature")
