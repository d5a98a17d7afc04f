"""The files of a phase: phase.json, and a folder of numbered blocks for each state and anchor.

A block is written whole when it ends, so it is its own checkpoint. It is never changed, unless it
is the failed start of a melt that can later be cooled from a higher temperature.
"""

from __future__ import annotations

import fnmatch
import io
import os
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ...base import files
from ...base.reasons import kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.box_probe import read_probed_frame
from ...lammps.members import Members
from ...migrations.phases import describe_former_fault, restore_block
from ...runs.departures import Outside
from ..system.facts import FACTS, FORMAT
from ..system.grid import State
from ..system.phase import Phase
from ..system.system import System

Block = Mapping[str, Any]  # arrays and numbers by name; "change" says how the phase was left, or ""
Listing = Mapping[str, Sequence[str]]  # the names of blocks, by that of their folder
_BLOCKS = "[0-9][0-9][0-9][0-9][0-9].npz"
PAIR_TRIAL = "pairs"  # the kind of the block with the pair potential of a state
CARRIED = "carried"  # that of a free energy from the runs of an earlier model
_PACKED_EDGE = 2**16  # an edge of the box, in the integers of kept frames


class Store:
    """The folder of a phase. It keeps the blocks that it has read, in `known` if that is given.

    It lists its folders once. The blocks that another store writes later appear after `relist`.
    """

    _listing: Listing | None = None

    def __init__(
        self, system: System, phase: Phase, known: dict[Path, Block] | None = None
    ) -> None:
        self.phase, self.path = phase, system.file.folder / (phase.stem + phase.suffix)
        self._input = system.file.path
        self._folders: dict[tuple[str, State], Path] = {}
        self._read = {} if known is None else known
        self._system = system

    @property
    def listing(self) -> Listing:
        """The blocks that this store knows of. Those of the first rank may be given to others."""
        if self._listing is None:
            jobs = [name for name in _list_folder(self.path) if "-" in name]
            self._listing = {name: _list_blocks(self.path / name) for name in jobs}
        return self._listing

    @listing.setter
    def listing(self, listing: Listing) -> None:
        self._listing = listing

    def relist(self, kind: str, state: State) -> None:
        """Look for new blocks of a job."""
        if self._listing is not None:
            folder = self.folder(kind, state)
            self._listing = {**self._listing, folder.name: _list_blocks(folder)}

    @property
    def has_blocks(self) -> bool:
        return any(self.path.glob("*/*.npz"))

    @property
    def is_in_begun_run(self) -> bool:
        """True if an earlier start has accepted this phase, and any phase has results."""
        return (self.path / FACTS).exists() and any(self.path.parent.glob("*/*/*.npz"))

    def folder(self, kind: str, state: State) -> Path:
        """The folder of a job; `kind` is "state" or "anchor"."""
        return self.path / f"{kind}-{state.name(self.phase)}"

    def blocks(self, kind: str, state: State) -> list[Block]:
        """The blocks of a job in their order; raises `QuorumError` if one is damaged."""
        return [self._block(path) for path in self._paths(kind, state)]

    def read_pair_start(self, state: State) -> Block | None:
        """Return the trial of a state if it has chosen a pair potential, and none has failed."""
        trials = self.blocks(PAIR_TRIAL, state)
        is_good = all(
            is_by_pairs(block) and not block["change"] for block in self.blocks("anchor", state)
        )
        return trials[0] if trials and is_by_pairs(trials[0]) and is_good else None

    def read_cycles(self, state: State) -> list[Block]:
        """Return the switching cycles of a state. A failure of its pair potential voids its own."""
        cycles = self.blocks("anchor", state)
        if cycles and self.read_pair_start(state):
            return cycles
        return [block for block in cycles if not is_by_pairs(block)]

    def needs_pair_trial(self, state: State) -> bool:
        """Return whether a pair potential can be fitted to a state, and has not been tried."""
        has_run = self.blocks(PAIR_TRIAL, state) or self.read_cycles(state)
        return not has_run and has_frames(self.blocks("state", state)[0])

    def all_blocks(self, kind: str) -> list[Block]:
        """The blocks of one kind at all states."""
        jobs = sorted(name for name in self.listing if name.startswith(f"{kind}-"))
        return [self._block(self.path / job / name) for job in jobs for name in self.listing[job]]

    def next_number(self, kind: str, state: State) -> int:
        return max((int(path.stem) + 1 for path in self._paths(kind, state)), default=0)

    def _paths(self, kind: str, state: State) -> list[Path]:
        if (kind, state) not in self._folders:
            self._folders[kind, state] = self.folder(kind, state)
        folder = self._folders[kind, state]
        return [folder / name for name in self.listing.get(folder.name, ())]

    def _block(self, path: Path) -> Block:
        if path not in self._read or self._read[path].get("may_repeat"):
            try:
                with open(path, "rb") as stream, np.load(stream) as content:
                    self._read[path] = restore_block({key: content[key][()] for key in content})
            except (
                OSError,
                ValueError,
                EOFError,
                zipfile.BadZipFile,
                NotImplementedError,
            ) as error:
                raise QuorumError(
                    f"{path}: is damaged ({error}); put it back from a copy, or remove it"
                ) from error
        return self._read[path]

    def write(self, kind: str, state: State, number: int, block: Block) -> None:
        buffer = io.BytesIO()
        change = {"change": str(block["change"]), "change_kind": kind_of(block["change"]).value}
        np.savez(buffer, **{**block, **change})
        folder = self.folder(kind, state)
        with files.writing(folder, files.CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        files.write_atomically(folder / f"{number:05d}.npz", buffer.getvalue())
        self.relist(kind, state)

    def lock(self) -> Any:
        """Create the folder and lock it against other runs, until the result is closed."""
        with files.writing(self.path, files.CONTINUE):
            self.path.mkdir(parents=True, exist_ok=True)
        return files.lock(self.path / ".lock")

    def facts(self, fixed: Mapping[str, Any]) -> dict[str, Any]:
        """Content of phase.json, if any; `QuorumError` if the runs had other `fixed` input."""
        path, cure = self.path / FACTS, "give another [output] folder"
        if not path.exists():
            if self.has_blocks:
                raise QuorumError(f"{path}: is missing; put it back from a copy, or {cure}")
            return {}
        stored = FORMAT.read(path, f"put it back from a copy, or {cure}")
        for key, value in fixed.items():
            if stored.get(key) != value and self.has_blocks:
                is_plain = isinstance(value, int | float)
                was = f"{key} {stored.get(key)}, not {value}" if is_plain else f"another {key}"
                if key == "structure" and self.phase.alloy is not None:
                    was += ", formula or order"
                if key == "structure" and (fault := describe_former_fault(self.phase)):
                    was += f" ({fault})"
                cure = "give the phase a new name" if key in ("atoms", "structure") else cure
                changed = "the potential" if key == "potential" else self._input
                if key == "potential" and (probed := read_probed_frame(self.path)):
                    changed = probed.probe.name_changed_files(self._system.file.root)
                former = [*stored.get("masses_Da", ())]
                elements = self._system.file.settings.potential.elements
                if key == "potential" and former and {*former} != {*elements}:
                    was = f"the elements {', '.join(former)}, not {', '.join(elements)}"
                    changed = self._input
                raise QuorumError(
                    f"{self.path}: was run with {was}; change {changed} back, or {cure}"
                )
        return stored

    def write_facts(self, facts: Mapping[str, Any]) -> None:
        content = {**facts, "hold_shape": bool(self.phase.table.hold_shape)}
        probed = content.pop("probe", None)
        if probed and not (self.has_blocks and read_probed_frame(self.path)):
            probed.write(self.path)
        files.write_json(self.path / FACTS, FORMAT.stamped(content))

    def read_members(self) -> Members:
        """Return the members of the phase's probe. A candidate has those of the other phases."""
        others = (Store(self._system, phase).path for phase in self._system.phases)
        stored = next(filter(None, map(read_probed_frame, (self.path, *others))), None)
        return stored.probe.members if stored else Members()


def _list_folder(folder: Path) -> list[str]:
    try:
        return os.listdir(folder)
    except (FileNotFoundError, NotADirectoryError):
        return []


def _list_blocks(folder: Path) -> list[str]:
    return sorted(fnmatch.filter(_list_folder(folder), _BLOCKS))


def is_by_pairs(block: Block) -> bool:
    """Return whether a switching cycle, or its start, goes by way of a pair potential."""
    return "step_ratio" in block


def pack_frames(frames: Sequence[Frame]) -> dict[str, Any]:
    """Return the keys of a block that keep frames, with 16 bits for each coordinate."""
    places = np.rint([_PACKED_EDGE * frame.scaled for frame in frames]) % _PACKED_EDGE
    return {
        "packed_cells_A": np.array([frame.cell_A for frame in frames]),
        "packed_scaled": places.astype(np.uint16),
        "packed_types": np.array([frame.types for frame in frames], dtype=np.uint8),
    }


def has_frames(block: Block) -> bool:
    """Return whether a block of a state has kept more frames than its last."""
    return "packed_scaled" in block


def unpack_frames(block: Block) -> list[Frame]:
    """Return the frames that a block of a state has kept, or else its last one."""
    if not has_frames(block):
        return [Frame.last_of(block)]
    scaled = block["packed_scaled"] / _PACKED_EDGE
    return [*map(Frame, block["packed_cells_A"], scaled, block["packed_types"].astype(int))]


def outside_of(blocks: Sequence[Block]) -> Outside:
    """Return how the recorded steps of some blocks left the data of the model."""
    parts = [Outside(str(block["outside"]), float(block["outside_share"])) for block in blocks]
    return Outside.joined(parts, [int(block["recorded_steps"]) for block in blocks])


def needs_centring(block: Block) -> bool:
    """Return whether a member or a script drove a block of a state, in place of the mean."""
    return "needs_centring" in block


def has_fixed_fraction(block: Block) -> bool:
    """Return whether a block is of a molten solution that has run without swaps."""
    return "fixed_fraction" in block
