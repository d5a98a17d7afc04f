"""Single points of DFT for samples: from files of results, or computed until an error is met."""

import math
import os
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from .. import _limits
from .._dft.calculate import calculate
from .._dft.code import Code
from .._dft.inputs import K_MESH, K_POINTS, for_dft, name_of
from .._dft.labeller import Labeller
from .._dft.store import NAME, Store
from .._limits import at_most
from ..checks import at_least, expect
from ..errors import QuorumError, progress, warn
from ..files import CONTINUE, lock, writing
from ..structures.labels import take_results
from ..structures.read import _read_without_options
from ..tables import PathLike
from ._results import FEWEST_POINTS, USUAL_POINTS, Verification
from ._sample import Sample


@dataclass(frozen=True)
class Dft:
    """A DFT code that is run for each structure, as by `quorum learn`.

    Attributes:
        code: "dft.py:calculator", a function of the atoms that returns an ASE calculator; or a
            command that reads the extended XYZ file {input} and writes {output}.
        folder: place of the calculations. Each result is kept at once, and never computed twice.
        at_once: calculations that run side by side.
        k_points: a mesh with Γ for the cells of the run; `atoms.info` gets it as in `quorum learn`.
        python: the Python that has the calculator, if it is not that of quorum-md.
        executor: runs the calculations, in place of `at_once` threads.
    """

    code: str
    folder: PathLike = "verify"
    at_once: int = 1
    k_points: Sequence[int] = ()
    python: str = ""
    executor: Executor | None = None

    def __post_init__(self) -> None:
        is_command = "{input}" in self.code or "{output}" in self.code
        good = (
            all(x in self.code for x in ("{input}", "{output}"))
            if is_command
            else is_code(self.code)
        )
        expect(good, "--dft", self.code, "FILE.py:FUNCTION, or a command with {input} and {output}")
        at_least("--at-once", self.at_once)
        at_most("--at-once", self.at_once, _limits.WORKERS)
        check_mesh(self.k_points)

    def _code(self) -> Code:
        if "{input}" in self.code:
            return Code(Path.cwd(), command=self.code, is_of_options=True)
        return Code(Path.cwd(), calculator=self.code, python=self.python, is_of_options=True)


def is_code(text: str) -> bool:
    """True if a value of --dft names a calculator or a command, and not a file of results."""
    return "{input}" in text or "{output}" in text or (".py:" in text and not os.path.isfile(text))


def check_mesh(mesh: Sequence[int]) -> None:
    """Raise `QuorumError` unless a mesh of k-points is three positive numbers, or none."""
    good = len(mesh) in (0, 3) and all(n > 0 for n in mesh)
    expect(good, "--k-points", mesh, "three numbers, as in 2 2 2")
    at_most("--k-points", math.prod(mesh), _limits.K_POINTS, "points")


def with_mesh(atoms: Atoms, mesh: Sequence[int]) -> Atoms:
    """A structure as DFT gets it, with the k-points of a mesh that has Γ."""
    if mesh:
        points = np.array([*np.ndindex(*mesh)]) / mesh
        atoms.info[K_POINTS] = points - np.round(points - 1e-6)
    return for_dft(atoms)


def check_request(
    dft: Any,
    n: int,
    error: float | None = None,
    most: int = 0,
    k_points: Sequence[int] = (),
) -> None:
    """Raise `QuorumError` for faults in these arguments of `verify`, before any run is made."""
    expect(n >= FEWEST_POINTS, "-n", n, f"{FEWEST_POINTS} or more, better 20")
    expect(error is None or 0 < error < math.inf, "--error", error, "an error in its unit")
    expect(error is None or most >= n, "--most", most, f"at least -n, which is {n}")
    check_mesh(k_points)
    dft = Dft(dft) if isinstance(dft, str) and is_code(dft) else dft
    if isinstance(dft, Dft):
        dft._code().check(Path(dft.folder).resolve() / "dft" / "name")
        dft._code().check_import()
    elif isinstance(dft, str | os.PathLike | list | tuple):
        for file in _files_among(dft if isinstance(dft, list | tuple) else [dft]):
            if file.endswith(".py"):
                raise QuorumError(f"--dft: got {file}; name its function, as in {file}:calculator")
            if not os.path.exists(file):
                raise QuorumError(f"--dft: {file} is not there; give results of DFT, or a code")


def _files_among(parts: Sequence[Any]) -> list[str]:
    return [str(part) for part in parts if not isinstance(part, Atoms)]


def frames_wanted(
    samples: Sequence[Sample], n: int, results: Any = (), k_points: Sequence[int] = ()
) -> list[Atoms]:
    """The structures that are missing for n single points of each sample, beside `results`."""
    _take(samples, results)
    return [with_mesh(atoms, k_points) for sample in samples for _, atoms in sample.wanted(n)]


def verified(
    samples: Sequence[Sample],
    judge: Callable[[], Verification],
    dft: Any,
    n: int,
    error: float | None,
    most: int,
    tell: Callable[[str], None] | None,
) -> Verification:
    """Give samples their single points, and return what `judge` makes of them.

    The other arguments are those of `verify`, after `check_request`.
    """
    dft = Dft(dft) if isinstance(dft, str) and is_code(dft) else dft
    if not (isinstance(dft, Dft) or callable(dft) or hasattr(dft, "get_potential_energy")):
        files = _take(samples, dft)
        verification = _judged(samples, judge, files, 0)._with_aim(error)
        if n > max(verification.n_single_points, USUAL_POINTS):
            warn(f"-n: --dft has fewer than {n} results; add -o to write the missing frames")
        return verification
    if not isinstance(dft, Dft):
        return _computed(samples, judge, _in_this_process(dft), "", n, error, most, tell)
    code, folder = dft._code(), Path(dft.folder).resolve()
    with writing(folder, CONTINUE):
        folder.mkdir(parents=True, exist_ok=True)
    with lock(folder / ".lock"):
        store = Store(folder)
        labeller = Labeller(
            code, store, at_once=dft.at_once, executor=dft.executor, tell=tell or warn
        )

        def compute(structures: Sequence[Atoms]) -> list[Atoms | None]:
            structures = [with_mesh(atoms, dft.k_points) for atoms in structures]
            _check_same_mesh(store, structures)
            results = {atoms.info[NAME]: atoms for atoms in labeller.label(structures)}
            return [results.get(name_of(atoms)) for atoms in structures]

        labels = str(Path(dft.folder) / store.path.name)
        return _computed(samples, judge, compute, labels, n, error, most, tell)


def _check_same_mesh(store: Store, structures: Sequence[Atoms]) -> None:
    """Raise `QuorumError` if a kept result of these structures had other k-points."""
    own = {atoms.info[NAME] for atoms in store.own}
    for atoms in structures:
        if (name := name_of(atoms)) in own:
            meshes = [
                np.asarray(x.info.get(K_MESH, ())).tolist() for x in (atoms, store.input_of(name))
            ]
            if meshes[0] != meshes[1]:
                found, kept = (" ".join(map(str, mesh)) or "none" for mesh in meshes)
                raise QuorumError(
                    f"--k-points: got {found}, but the results in {store.folder} have {kept}; give "
                    "those, or another --folder"
                )


def _in_this_process(source: Any) -> Callable[[Sequence[Atoms]], list[Atoms | None]]:
    """Results by an ASE calculator, or by a function of the atoms that returns one."""

    def compute(structures: Sequence[Atoms]) -> list[Atoms | None]:
        results: list[Atoms | None] = []
        with progress(len(structures), "DFT", "structures") as bar:
            for atoms in structures:
                is_calculator = hasattr(source, "get_potential_energy")
                results.append(calculate(atoms, source if is_calculator else source(atoms)))
                bar.update()
        return results

    return compute


def _computed(
    samples: Sequence[Sample],
    judge: Callable[[], Verification],
    compute: Callable[[Sequence[Atoms]], list[Atoms | None]],
    labels: str,
    n: int,
    error: float | None,
    most: int,
    tell: Callable[[str], None] | None,
) -> Verification:
    """Compute n single points of each sample, and more as long as these can meet `error`."""
    n_failed = 0
    while True:
        while wanted := [(sample, *pair) for sample in samples for pair in sample.wanted(n)]:
            results = compute([atoms for _, _, atoms in wanted])
            for (sample, key, _), result in zip(wanted, results, strict=True):
                n_failed += result is None
                if result is not None:
                    sample.add(key, result)
                elif sample.row_of(key) in sample.choice:  # the next frame takes its place
                    sample.choice.remove(sample.row_of(key))
        verification = _judged(samples, judge, labels, n_failed)._with_aim(error)
        limit = min(most, 2 * n, *(len(sample.choice) for sample in samples))
        if not n < verification.n_needed < math.inf or n >= limit:
            return verification
        if tell is not None:
            tell(f"{n} {samples[0].points_word}: {verification}")
        n = int(min(limit, max(verification.n_needed, n + 5)))


def _judged(
    samples: Sequence[Sample], judge: Callable[[], Verification], labels: str, n_failed: int
) -> Verification:
    for sample in samples:
        if len(sample.points) < FEWEST_POINTS:
            word = "results" if sample.n_beads == 1 else sample.points_word
            raise QuorumError(
                f"--dft: has {len(sample.points)} {word} for {sample.name}, expected "
                f"{FEWEST_POINTS} or more, better 20; let -o write more frames"
            )
    verification = judge()._with_advice(samples, labels)
    if not n_failed:
        return verification
    note = f"{n_failed} calculations failed; other frames took their place"
    return replace(verification, notes=[*verification.notes, note])


def _take(samples: Sequence[Sample], results: Any) -> str:
    """Give samples the results in files or structures, and return the names of the files."""
    parts = [results] if isinstance(results, str | os.PathLike | Atoms) else list(results)
    files = _files_among(parts)
    by_name = {"dft": [part for part in parts if isinstance(part, Atoms)]}
    for file in files:
        by_name[file] = _read_without_options(file)
        take_results(by_name[file], file)
    for name, frames in by_name.items():
        for k, atoms in enumerate(frames):
            if atoms.calc is None or "energy" not in atoms.calc.results:
                raise QuorumError(f"{name}: structure {k} has no energy; compute it, or remove it")
        found = [sample.find(frames) for sample in samples] if frames else []
        is_known = [any(places) for places in zip(*found, strict=True)]
        if samples[0].is_of_diagram and (n := is_known.count(False)):
            text = (
                f"{name}: {n} of {len(frames)} structures are of no cell that the diagram now needs"
            )
            if not any(is_known):
                advice = "give the same --atoms as for -o, or let -o write new ones"
                raise QuorumError(f"{text}; {advice}, and do not let DFT move the atoms")
            warn(f"{text}; they are left out")
        for k, places in enumerate(zip(*found, strict=True)):
            if not (is_known[k] or samples[0].is_of_diagram):
                raise QuorumError(
                    f"{name}: structure {k} is none of the frames of {samples[0].name} that are "
                    "averaged; give the run and the options with which -o wrote it, and do not "
                    "let DFT move the atoms"
                )
            for sample, place in zip(samples, places, strict=True):
                if place is not None:
                    _add_once(sample, place[0], place[1], f"{name}: structure {k}")
    return " ".join(files)


def _add_once(sample: Sample, key: int, result: Atoms, where: str) -> None:
    """Add a result; one that is there already must be the same."""
    before = sample.single(key)
    sample.add(key, result)
    now = sample.single(key)
    if before and now and (gap_eV := abs(before.energy_eV - now.energy_eV)) > 0.1 * sample.kT_eV:
        raise QuorumError(
            f"{where} is given twice, with energies {gap_eV:.2g} eV apart; give results of one "
            "setting of DFT"
        )
