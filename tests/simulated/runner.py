"""The real workflow of `quorum phases`, with its jobs answered by a simulated material."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import patch

import ase.io
import numpy as np

from quorum_md.base.elements import mass_Da
from quorum_md.diagram.boundaries.hull import measure_above_hull_eV
from quorum_md.phases.blocks.reference import SIZE_ERROR_KT
from quorum_md.phases.blocks.store import PAIR_TRIAL, Block, Store
from quorum_md.phases.execution import workflow
from quorum_md.phases.fit import phase_runs, phonons
from quorum_md.phases.planning.jobs import Job
from quorum_md.phases.sampling.box import JobContext, StoppedError
from quorum_md.phases.system.input import read_phases
from quorum_md.phases.system.prototypes import PROTOTYPES
from quorum_md.phases.system.selection import Relaxed, Search
from quorum_md.units import BOLTZMANN_EV_K

from .blocks import DISTORTED, VOLUME_A3, BlockSource, build_compound
from .material import COMPOUNDS, LATTICES, Material, interpolate

_ONE_RANK = SimpleNamespace(size=1, rank=0, bcast=lambda x: x, allreduce=lambda x: x)
# measured with an EAM: the time of a plain step for one atom, and the factors of other steps
_STEP_S = 5e-6
_COSTS = {"plain": 1.0, "swaps": 1.45, "exchanges": 3.0, "pairs": 10.3, "trial": 20.0}


class Entry(NamedTuple):
    """A block in the ledger of a simulated run."""

    phase: str  # the name of its folder
    kind: str
    temperature_K: float
    fraction: float
    number: int
    steps: int
    seconds: float  # that an EAM would take
    change: str


class SimulatedRunner:
    """A `JobRunner` that draws its blocks. It stops the run after `limit_s` of dynamics."""

    def __init__(self, material: Material, limit_s: float = 45 * 60) -> None:
        self.material = material
        self.limit_s = limit_s
        self.ledger: list[Entry] = []
        self.rules: list[str] = []  # that have decided the rounds
        self.planning_s = 0.0  # the processor time of all but the drawing of blocks

    @property
    def dynamics_s(self) -> float:
        """The processor time that an EAM would have taken so far."""
        return sum(entry.seconds for entry in self.ledger)

    def run(self, path: str, **options: Any) -> int:
        """Run the workflow, with the options and the exit code of `quorum_md.phases.run`."""
        began_s = time.process_time()
        with patch.object(workflow, "decide", self._note_rule(workflow.decide)):
            code = workflow.run_with(self, path, _ONE_RANK, **options)
        self.planning_s += time.process_time() - began_s
        return code

    def _note_rule(self, decide: Callable[..., Any]) -> Callable[..., Any]:
        def decide_and_note(evidence: Any) -> Any:
            if outcome := decide(evidence):
                self.rules.append(outcome[0].propose.__name__)
            return outcome

        return decide_and_note

    def check_phase(self, context: JobContext) -> dict[str, Any]:
        phase = context.store.phase
        guess_K = interpolate(self.material.guess_K, np.mean(phase.fractions))
        facts = {
            "masses_Da": {symbol: mass_Da(symbol) for symbol in self.material.symbols},
            "is_eam": True,
            "defects": [],
            "n_members": self.material.n_members,
            "volume_at_rest_A3": VOLUME_A3,
            "bulk_energy_eV": float(BOLTZMANN_EV_K * guess_K / 0.012),
        }
        if not phase.axis:
            at_rest_K = self.material.compute_g_K(phase.name, 0.0, 0.0)
            facts["enthalpy_at_rest_eV"] = float(BOLTZMANN_EV_K * at_rest_K)
        return facts

    def run_job(self, context: JobContext, job: Job, facts: Mapping[str, Any]) -> Iterator[Block]:
        if self.dynamics_s > self.limit_s:
            raise StoppedError
        store = context.store
        start = store.blocks("state", job.start)[-1] if job.start else None
        if job.start and job.start.fraction != job.state.fraction:
            start = {"is_borrowed": True}
        for number, length in enumerate(job.lengths, job.number):
            began_s = time.process_time()
            generator = context.generator(job.kind, job.state, number)
            source = BlockSource(self.material, store.phase, job.state, generator)
            if job.kind == "state":
                block = source.draw_state(number, length, start)
            elif job.kind == "anchor":
                block = source.draw_cycle(length, job.is_by_pairs)
            elif job.kind == PAIR_TRIAL:
                block = source.draw_pair_trial()
            else:
                block = source.draw_solute_test(job.kind.partition("-")[2])
            steps = int(block["steps"])
            seconds = _STEP_S * store.phase.n_atoms * steps * _COSTS[block["cost"]]
            where = store.path.name, job.kind, job.state.temperature_K, job.state.fraction
            self.ledger.append(Entry(*where, number, steps, seconds, str(block["change"])))
            self.planning_s -= time.process_time() - began_s
            yield block


@contextmanager
def do_without_frames() -> Iterator[None]:
    """Let the product treat simulated blocks, which have no atoms, as if they had kept frames."""

    def needs_pair_trial(store: Store, state: Any) -> bool:
        has_frames = not store.phase.needs_exchanges_at(state.fraction)
        return has_frames and not store.blocks(PAIR_TRIAL, state)

    with (
        patch.object(Store, "needs_pair_trial", needs_pair_trial),
        patch.object(
            phase_runs, "measure_phonon_term", lambda *_: phonons.PhononTerm(0, SIZE_ERROR_KT)
        ),
        patch("os.fsync", lambda _: None),
    ):
        yield


def _list_crystals(material: Material, folder: Path) -> list[Relaxed]:
    """Return the crystals as a search at 0 K would find them, and write the cells that need one."""
    elements = material.symbols
    found = [
        Relaxed(
            f"{element}-{name}" if elements[1:] else name,
            name,
            element,
            float(x),
            is_observed=name in material.observed[x],
            enthalpy_eV=BOLTZMANN_EV_K * material.compute_g_K(name, 0.0, x),
            reach_meV=1e3 * BOLTZMANN_EV_K * material.guess_K[x],
        )
        for x, element in enumerate(elements)
        for name in LATTICES
    ]
    folder.mkdir(parents=True, exist_ok=True)
    for prototype in (x for x in PROTOTYPES if x.name in LATTICES and not elements[1:]):
        ase.io.write(folder / f"{prototype.name}.extxyz", prototype.built(elements))
    for name, (enthalpy_K, _) in material.compounds.items():
        x = COMPOUNDS[name]
        is_hidden = name == material.hidden
        listed = f"{DISTORTED}{name}" if is_hidden else name
        ase.io.write(folder / f"{listed}.extxyz", build_compound(name, elements, is_hidden))
        found.append(Relaxed(listed, "", name, x, enthalpy_eV=BOLTZMANN_EV_K * enthalpy_K))
    heights_eV = measure_above_hull_eV([x.fraction for x in found], [x.enthalpy_eV for x in found])
    for crystal, height_eV in zip(found, heights_eV, strict=True):
        crystal.above_hull_meV = 1e3 * height_eV
    return sorted(found, key=lambda x: (x.fraction, x.height_meV))


def write_run_file(material: Material, folder: Path) -> str:
    """Write a run file with the phases that the product selects at 0 K, and return its path."""
    crystals = _list_crystals(material, folder / "phases" / "search")
    (folder / "in.potential").write_text("pair_style zero 3.0\npair_coeff * *\n")
    text = f'[potential]\nscript = "in.potential"\nelements = {json.dumps(material.symbols)}\n'
    text += f"[run]\nseed = {material.seed}\n"
    path = folder / "phases.toml"
    path.write_text(f'{text}[search]\nformula = "{"-".join(material.symbols)}"\n')
    search = Search(read_phases(str(path)), crystals, pressures_GPa=[0.0])
    for name, table in search.phases.items():
        text += f"[phases.{name}]\n"
        text += "".join(f"{key} = {json.dumps(x)}\n" for key, x in vars(table).items() if x)
    path.write_text(text)
    return str(path)
