"""The folder dft-NAME of a search that has the calculations of the present method."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from ase import Atoms

from ...base.files import fingerprint
from ...errors import QuorumError
from ...models.dft.inputs import describe_k_points, name_of
from ...models.dft.jobs import INPUT
from ...models.dft.labeller import Labeller
from ...models.dft.store import Store
from ...structures.labels import digest_of


def choose_calculations(labeller: Labeller, starts: Sequence[Atoms], finished: str) -> str:
    """Direct a labeller to the folder of its method, and return the NAME of that folder.

    A command is known by its files. A calculator gets the folder whose results it reproduces.

    Args:
        labeller: the method, with the store of the search.
        starts: the first input of each candidate.
        finished: the NAME of a finished search, which is tried first.
    """
    reference = labeller.reference
    store = labeller.store
    settings = labeller.read_settings().digest, reference.k_length_A, reference.magnetic_moments
    names = sorted(path.name.removeprefix("dft-") for path in store.folder.glob("dft-*"))
    of_other_methods = set()
    for name in sorted(names, key=finished.__ne__) if reference.code.calculator else ():
        store.calculations = store.folder / f"dft-{name}"
        differences = labeller.compare(_read_results(store, starts))
        if differences == "":
            return name
        if differences:
            of_other_methods.add(name)
    name = fingerprint(settings, 10)
    while name in of_other_methods:
        name = fingerprint(name, 10)
    store.calculations = store.folder / f"dft-{name}"
    return name


def _read_results(store: Store, inputs: Sequence[Atoms]) -> list[Atoms]:
    """Return the stored results of some inputs; none if any had other k-points or moments."""
    paths = store.calculations.glob(f"c*/{INPUT}")
    stored = {path.parent.name: store.input_of(path.parent.name) for path in paths}
    geometries = {*map(digest_of, stored.values())}
    results = []
    for atoms in (
        atoms for atoms in inputs if digest_of(atoms) in geometries or name_of(atoms) in stored
    ):
        before = stored.get(name_of(atoms))
        if before is None or describe_k_points(before) != describe_k_points(atoms):
            return []
        with suppress(QuorumError, OSError):  # it has failed, or has not ended
            results.append(store.result_of(name_of(atoms)))
    return results
