"""One calculation that tries a reference method, and measures its cost."""

from __future__ import annotations

import re
import resource
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from ase import Atoms

from .._messages.checks import _duration_words
from . import moments, slurm
from .electrons import read_smearing
from .inputs import MOMENTS, stated
from .jobs import PRINTED
from .labeller import Labeller, NeedsPerson

_NAME = "trial"
# the number of processes in the outputs of Quantum ESPRESSO, VASP, CP2K, FHI-aims and GPAW
_N_CORES = re.compile(
    rb"running on +(\d+) (?:processor|total cores)|running +(\d+) mpi-ranks"
    rb"|message passing processes +(\d+)|Using +(\d+) parallel tasks|\ncores: +(\d+)"
)


class Cost(NamedTuple):
    """The time of one calculation, without its wait in a queue."""

    seconds: float
    core_seconds: float


def time_calculation(labeller: Labeller, atoms: Atoms, tell: Callable[[str], None]) -> Cost:
    """Calculate a structure, describe its result, and return its cost; raises `NeedsPerson`.

    The result is not kept with the others, so that the settings may still change.
    """
    folder = labeller.store.calculations / _NAME
    tell(f"one calculation runs in {folder}")
    start_s = time.monotonic()
    used_s = _read_processor_time_s()
    result = labeller.calculate(atoms, _NAME)
    seconds = time.monotonic() - start_s
    cost = Cost(seconds, max(seconds * _count_cores(folder), _read_processor_time_s() - used_s))
    if usage := slurm.read_usage(folder, (folder / PRINTED).read_text(errors="replace")):
        cost = Cost(*usage)
    if reason := moments.other_state(result, []):
        raise NeedsPerson(f"{folder}: {reason}")
    parts = [f"{result.get_potential_energy() / len(result):.4f} eV per atom", "forces"]
    parts.append("stress" if "stress" in result.calc.results else "no stress")
    if (values := moments.moments_of(result)) is not None:
        parts.append(f"moments from {values.min():.2f} to {values.max():.2f} μB")
    elif MOMENTS in stated(result):
        parts.append("no magnetic moments, so that a collapsed state would pass")
    if smearing := read_smearing(result):
        parts.append(str(smearing))
    tell(f"it took {_duration_words(cost.seconds)}: {', '.join(parts)}")
    return cost


def _read_processor_time_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _count_cores(folder: Path) -> int:
    """Return the number of processes that the outputs in a folder state, or 1."""
    counts = [1]
    for path in filter(Path.is_file, folder.iterdir()):
        with open(path, "rb") as file:
            counts += [int(b"".join(groups)) for groups in _N_CORES.findall(file.read(20_000))]
    return max(counts)
