"""The single points of samples in one batch, with spare frames and frames on a finer mesh."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from ase import Atoms

from .._dft.inputs import (
    ELECTRONIC_TEMPERATURE,
    FINER_MESH,
    K_POINTS,
    PURPOSE,
    VERIFICATION,
    name_of,
    refine_mesh,
)
from .._dft.reference import Reference
from .._dft.store import NAME
from ._sample import Sample

# Results of structures, without those that fail. The second argument is the number of failures
# that need not be repeated.
Compute = Callable[[Sequence[Atoms], int], list[Atoms]]
Prepare = Callable[[Sample, int, Atoms], Atoms]  # the input of DFT, from a key and its frame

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


def _request(
    sample: Sample, n_points: int, plan: BatchPlan, prepare: Prepare
) -> list[tuple[int, Atoms]]:
    """Return the keys and inputs that a sample still needs, with the longest calculations first."""
    n_with_spare = min(n_points + plan.n_spare - len(sample.failed), len(sample.choice))
    request = []
    for key, frame in sample.wanted(max(n_points, n_with_spare)):
        atoms = prepare(sample, key, frame)
        atoms.info[PURPOSE] = VERIFICATION
        atoms.info[ELECTRONIC_TEMPERATURE] = frame.info[ELECTRONIC_TEMPERATURE]
        request.append((key, atoms))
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
