"""Single points of DFT for samples: from files of results, or computed until an error is met."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..base import checks
from ..base.checks import at_least, at_most, expect
from ..base.files import CONTINUE, lock, writing
from ..base.progress_log import listening
from ..base.tables import PathLike
from ..errors import QuorumError, warn
from ..models.dft.code import Code
from ..models.dft.in_process import InProcessLabeller
from ..models.dft.inputs import (
    ELECTRONIC_TEMPERATURE,
    FINER_MESH,
    K_MESH,
    K_POINTS,
    PURPOSE,
    VERIFICATION,
    name_of,
    refine_mesh,
    with_mesh,
)
from ..models.dft.jobs import INPUT
from ..models.dft.labeller import Labeller
from ..models.dft.reference import Reference, describe_spin
from ..models.dft.store import NAME, Store
from ..structures.dft_steps import converged_steps, format_of_file
from ..structures.read import read_frames
from ..structures.write import write_frames
from .files import files_among, take
from .order import list_missing_pushed
from .results import FEWEST_POINTS, USUAL_POINTS, Verification
from .sample import Sample, read_free_energy_eV

# --------------------------------------------------------------------------------------------------
# The single points of samples in one batch, with spare frames and frames on a finer mesh.

# Results of structures, without those that fail. The second argument is the number of failures
# that need not be repeated.
Compute = Callable[[Sequence[Atoms], int], list[Atoms]]
# The input of DFT, from a key and its frame. A pushed frame has no key.
Prepare = Callable[[Sample, int | None, Atoms], Atoms]

_N_SPARE = 2
_N_FINER = 3


class BatchPlan(NamedTuple):
    """The calculations that each sample gets beyond its single points."""

    n_spare: int = 0  # frames that save a wait in the queue if others fail
    tests_mesh: bool = False  # its first frames are also computed on a finer mesh

    @classmethod
    def choose(cls, reference: Reference, tests_mesh: bool) -> BatchPlan:
        """Return the plan for a method, which has spare frames if it waits in a queue."""
        return cls(_N_SPARE if reference.is_queued else 0, tests_mesh)

    @property
    def n_finer(self) -> int:
        """The number of frames on the finer mesh, if the method gets k-points."""
        return _N_FINER + min(self.n_spare, 1) if self.tests_mesh else 0

    def count_extra(self, has_k_points: bool) -> int:
        """Return the number of all these calculations."""
        return self.n_spare + (self.n_finer if has_k_points else 0)


def fill_samples(
    samples: Sequence[Sample], n_points: int, plan: BatchPlan, prepare: Prepare, compute: Compute
) -> None:
    """Give each sample at least `n_points` single points.

    Failed calculations are repeated if the spare frames do not make up for them. The next frames
    replace those that fail for good. The same stored results always lead to the same requests.
    """
    while any(requests := [_request(sample, n_points, plan, prepare) for sample in samples]):
        batch = [atoms for request in requests for _, atoms in request]
        results = {x.info[NAME]: x for x in compute(batch, len(batch) if plan.n_spare else 0)}
        repeated = [
            atoms
            for sample, request in zip(samples, requests, strict=True)
            if plan.n_spare and _lacks_results(sample, n_points, request, results)
            for _, atoms in request
        ]
        if repeated:
            results |= {x.info[NAME]: x for x in compute(repeated, 0)}
        for sample, request in zip(samples, requests, strict=True):
            sample.tests_mesh = plan.tests_mesh
            for key, atoms in request:
                if (name := name_of(atoms)) in results:
                    sample.add(key, results[name])
                elif atoms.info[PURPOSE] != FINER_MESH:
                    sample.fail(key, name)
    _fill_pushed(samples, prepare, compute)


def _fill_pushed(samples: Sequence[Sample], prepare: Prepare, compute: Compute) -> None:
    """Compute the frames that test an order which a run lacks. They follow from its results."""
    for sample in samples:
        frames = list_missing_pushed(sample)
        inputs = [_prepare_point(sample, None, frame, prepare) for frame in frames]
        results = {x.info[NAME]: x for x in compute(inputs, 0)} if inputs else {}
        for frame, atoms in zip(frames, inputs, strict=True):
            if (result := results.get(name_of(atoms))) is not None:
                sample.pushed_energies_eV[name_of(frame)] = read_free_energy_eV(result)


def _prepare_point(sample: Sample, key: int | None, frame: Atoms, prepare: Prepare) -> Atoms:
    atoms = prepare(sample, key, frame)
    atoms.info[PURPOSE] = VERIFICATION
    atoms.info[ELECTRONIC_TEMPERATURE] = frame.info[ELECTRONIC_TEMPERATURE]
    return atoms


def _request(
    sample: Sample, n_points: int, plan: BatchPlan, prepare: Prepare
) -> list[tuple[int, Atoms]]:
    """Return the keys and inputs that a sample still needs, with the longest calculations first."""
    n_with_spare = min(n_points + plan.n_spare - len(sample.failed), len(sample.choice))
    wanted = sample.wanted(max(n_points, n_with_spare))
    request = [(key, _prepare_point(sample, key, frame, prepare)) for key, frame in wanted]
    refined = [] if sample.points else request[: plan.n_finer]
    return [(key, refine_mesh(x)) for key, x in refined if K_POINTS in x.info] + request


def _lacks_results(
    sample: Sample, n_points: int, request: Sequence[tuple[int, Atoms]], results: dict[str, Atoms]
) -> bool:
    """Return whether more calculations of a request have failed than the sample can spare."""
    finer = {key for key, atoms in request if atoms.info[PURPOSE] == FINER_MESH}
    failed = {key for key, atoms in request if name_of(atoms) not in results}
    rows = {sample.row_of(key) for key, _ in request} - {sample.row_of(key) for key in failed}
    lacks_finer = bool(finer) and len(finer - failed) < _N_FINER
    return lacks_finer or len(sample.points) + len(rows) < n_points


# --------------------------------------------------------------------------------------------------
# Single points of DFT for samples: from files of results, or computed until an error is met.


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
        reuse_process: a process of the calculator serves many structures, so that a large model is
            loaded once.
    """

    code: str
    folder: PathLike = "verify"
    at_once: int = 1
    k_points: Sequence[int] = ()
    python: str = ""
    executor: Executor | None = None
    reuse_process: bool = False

    def __post_init__(self) -> None:
        is_command = "{input}" in self.code or "{output}" in self.code
        good = (
            all(x in self.code for x in ("{input}", "{output}"))
            if is_command
            else is_code(self.code)
        )
        expect(good, "--dft", self.code, "FILE.py:FUNCTION, or a command with {input} and {output}")
        at_least("--at-once", self.at_once)
        at_most("--at-once", self.at_once, checks.WORKERS)
        check_mesh(self.k_points)
        if is_command and self.reuse_process:
            raise QuorumError("--reuse-process: is for FILE.py:FUNCTION, not a command; remove it")

    def _make_reference(self) -> Reference:
        return Reference(
            self._code(), k_mesh=self.k_points, at_once=self.at_once, executor=self.executor
        )

    def _code(self) -> Code:
        if "{input}" in self.code:
            return Code(Path.cwd(), command=self.code, is_of_options=True)
        return Code(
            Path.cwd(),
            calculator=self.code,
            python=self.python,
            reuse_process=self.reuse_process,
            is_of_options=True,
        )


def is_code(text: str) -> bool:
    """True if a value of --dft names a calculator or a command, and not a file of results."""
    return "{input}" in text or "{output}" in text or (".py:" in text and not os.path.isfile(text))


def check_mesh(mesh: Sequence[int]) -> None:
    """Raise `QuorumError` unless a mesh of k-points is three positive numbers, or none."""
    good = len(mesh) in (0, 3) and all(n > 0 for n in mesh)
    expect(good, "--k-points", mesh, "three numbers, as in 2 2 2")
    at_most("--k-points", math.prod(mesh), checks.K_POINTS, "points")


def wrap_code(dft: Any, folder: PathLike = Dft.folder) -> Any:
    """Return a `Dft` for a text that names a calculator or a command; anything else as it is."""
    return Dft(dft, folder) if isinstance(dft, str) and is_code(dft) else dft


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
    dft = wrap_code(dft)
    if isinstance(dft, Dft):
        dft._code().check(Path(dft.folder).resolve() / "dft" / "name")
        dft._code().check_import()
    elif isinstance(dft, str | os.PathLike | list | tuple):
        for file in files_among(dft if isinstance(dft, list | tuple) else [dft]):
            if file.endswith(".py"):
                raise QuorumError(f"--dft: got {file}; name its function, as in {file}:calculator")
            if not os.path.exists(file):
                raise QuorumError(f"--dft: {file} is not there; give results of DFT, or a code")


def frames_wanted(
    samples: Sequence[Sample], n: int, results: Any = (), k_points: Sequence[int] = ()
) -> list[Atoms]:
    """The structures that are missing for n single points of each sample, beside `results`.

    Pushed frames follow once the single points that determine them are there.
    """
    take(samples, results)
    frames = [atoms for sample in samples for _, atoms in sample.wanted(n)]
    frames += [x for own in samples if len(own.points) >= n for x in list_missing_pushed(own)]
    return [with_mesh(atoms, k_points) for atoms in frames]


def write_inputs(dft: Dft, frames: Sequence[Atoms]) -> Path:
    """Write the inputs of a calculator's code, a folder for each frame; returns their place."""
    place = Path(dft.folder) / "single-points"
    folders = [place / name_of(atoms) for atoms in frames]
    _check_no_results(place, {*folders}, frames)
    for folder, atoms in zip(folders, frames, strict=True):
        with writing(folder):
            folder.mkdir(parents=True, exist_ok=True)
        write_frames(folder / INPUT, [atoms])
    dft._code().write_inputs(folders)
    return place


def _check_no_results(place: Path, folders: set[Path], frames: Sequence[Atoms]) -> None:
    """Refuse inputs that would lie beside results of other inputs, or have another mesh."""
    meshes = {len(atoms): np.asarray(atoms.info.get(K_MESH, ())).tolist() for atoms in frames}
    for path in sorted(place.glob("*/*")):
        if not (kind := format_of_file(path)) or not any(converged_steps(path, kind)):
            continue
        if path.parent in folders:
            raise QuorumError(
                f"{path}: is a result, which new inputs might contradict; add {place} to --dft to "
                "keep it, or give another --folder for other settings"
            )
        for own in read_frames(path.with_name(INPUT)) if path.with_name(INPUT).exists() else ():
            kept = np.asarray(own.info.get(K_MESH, ())).tolist()
            _check_mesh(meshes.get(len(own), kept), kept, place)


def verified(
    samples: Sequence[Sample],
    judge: Callable[[], Verification],
    dft: Any,
    n: int,
    error: float | None,
    most: int,
    tell: Callable[[str], None] | None,
    is_transition: bool = False,
    no_spin: bool = False,
) -> Verification:
    """Give samples their single points, and return what `judge` makes of them.

    The error of the k-points is measured for a transition, if a `Dft` gives them.
    The other arguments are those of `verify`, after `check_request`.
    """
    dft = wrap_code(dft)
    for sample in samples:
        sample.stated_elements = Reference(no_spin=no_spin).stated_elements
    if not (isinstance(dft, Dft) or callable(dft) or hasattr(dft, "get_potential_energy")):
        verification = _judged(samples, judge, take(samples, dft)).with_aim(error)
        has_failures = any(sample.failed for sample in samples)
        if n > verification.n_single_points and (n > USUAL_POINTS or has_failures):
            warn(f"-n: --dft has fewer than {n} results; add -o to write the missing frames")
        return verification
    reference = dft._make_reference() if isinstance(dft, Dft) else Reference(calculator=dft)
    for sample in samples:
        sample.calculator_name = reference.calculator_name
    # -n is the exact number of single points, so there are no spare ones
    plan = BatchPlan(tests_mesh=is_transition and bool(reference.k_mesh))

    def prepare(sample: Sample, key: int | None, frame: Atoms) -> Atoms:
        return reference.prepare(frame, frame.info)

    def run(compute: Compute, labels: str) -> Verification:
        fill = partial(fill_samples, samples, plan=plan, prepare=prepare, compute=compute)
        return _computed(samples, judge, fill, labels, n, error, most, tell)

    if not isinstance(dft, Dft):
        in_process = InProcessLabeller(reference)
        return run(lambda structures, _: in_process.label(structures), "")
    if tell is not None:
        frame = samples[0].frames.structures[0]
        elements = (x for sample in samples for x in sample.frames.structures[0].symbols)
        tell(describe_spin(replace(reference, no_spin=no_spin), elements, frame))
    folder = Path(dft.folder).resolve()
    with writing(folder, CONTINUE):
        folder.mkdir(parents=True, exist_ok=True)
    with lock(folder / ".lock"), listening(tell or warn):
        store = Store(folder)
        labeller = Labeller(reference, store)

        def compute(structures: Sequence[Atoms], n_spare: int) -> list[Atoms]:
            _check_same_mesh(store, [x for x in structures if x.info[PURPOSE] != FINER_MESH])
            return labeller.label(structures, n_spare=n_spare)

        with closing(labeller):
            return run(compute, str(Path(dft.folder) / store.path.name))


def _check_same_mesh(store: Store, structures: Sequence[Atoms]) -> None:
    """Raise `QuorumError` if a kept result of these structures had other k-points."""
    own = {atoms.info[NAME] for atoms in store.own}
    for atoms in structures:
        if (name := name_of(atoms)) in own:
            meshes = [
                np.asarray(x.info.get(K_MESH, ())).tolist() for x in (atoms, store.input_of(name))
            ]
            _check_mesh(meshes[0], meshes[1], store.folder)


def _check_mesh(mesh: Sequence[int], kept: Sequence[int], folder: Path) -> None:
    """Raise `QuorumError` unless a mesh of k-points is that of the results in a folder."""
    if mesh != kept:
        found, known = (" ".join(map(str, x)) or "none" for x in (mesh, kept))
        raise QuorumError(
            f"--k-points: got {found}, but the results in {folder} have {known}; give those, or "
            "another --folder"
        )


def _computed(
    samples: Sequence[Sample],
    judge: Callable[[], Verification],
    fill: Callable[[int], None],
    labels: str,
    n: int,
    error: float | None,
    most: int,
    tell: Callable[[str], None] | None,
) -> Verification:
    """Compute n single points of each sample, and more as long as these can meet `error`."""
    while True:
        fill(n)
        verification = _judged(samples, judge, labels).with_aim(error)
        limit = min(most, 2 * n, *(len(sample.choice) for sample in samples))
        if not n < verification.n_needed < math.inf or n >= limit:
            return verification
        if tell is not None:
            tell(f"{n} {samples[0].points_word}: {verification}")
        n = int(min(limit, max(verification.n_needed, n + 5)))


def _judged(
    samples: Sequence[Sample], judge: Callable[[], Verification], labels: str
) -> Verification:
    for sample in samples:
        if len(sample.points) < FEWEST_POINTS:
            word = "results" if sample.n_beads == 1 else sample.points_word
            raise QuorumError(
                f"--dft: has {len(sample.points)} {word} for {sample.name}, expected "
                f"{FEWEST_POINTS} or more, better 20; let -o write more frames"
            )
    return replace(judge(), method=samples[0].method).with_advice(samples, labels)
