"""Refuse a trajectory that belongs to another run.

Volumes are compared at the common steps, and energies if the frames have them. If the volume is
constant and the frames have no energies, the driving potential evaluates a few frames.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np

from ..base.arrays import Array, Integers
from ..base.files import sha256_of
from ..base.join import Rows, join_rows
from ..base.tables import in_order, number
from ..errors import QuorumError
from ..observables import Series, Trajectory
from ..runs.conditions import Trait
from ..runs.run import ALLOWED_KT, Run, volumes_A3
from ..structures.frames import Frames, join
from ..structures.scan import frame_format

_KEYS = ("energy", "potential_energy")  # energy in extended XYZ, in any letter case
_MOST_FRAMES = 50  # frames whose energies are read
_FEW_FRAMES, _MOST_ATOMS = 8, 100_000  # limits on what a model evaluates
_CURE = "give the one of this run"


class Watched(Trajectory):
    """A trajectory that keeps a few of its frames while it is read."""

    def __init__(self, trajectory: Trajectory) -> None:
        vars(self).update(vars(trajectory))
        self.kept: list[Frames] = []

    def chunks(self, size: int | None = None) -> Iterator[Frames]:
        """Read the frames as `Trajectory.chunks` does, and keep a few in `kept`."""
        self.kept = []
        for frames in super().chunks(size):
            self.kept += [frames.part(slice(k, k + 1)) for k in _spread(len(frames))]
            if len(self.kept) > 4 * _FEW_FRAMES:
                self.kept = self.kept[::2]
            yield frames


def check_same_run(
    run: Run, trajectory: Watched, volumes: Series | None, may_evaluate: bool = True
) -> None:
    """Raise `QuorumError` if a trajectory does not belong to a run. It must have been read.

    `volumes` are the volumes of its cells; None if it has no cells. Without `may_evaluate`, no
    model is opened.
    """
    where = f"{trajectory.path}: is of another run than {run.table.path}"
    n_atoms = trajectory.first().n_atoms
    if run.n_atoms and n_atoms > run.n_atoms:  # fewer may be a group
        raise QuorumError(f"{where}, with {n_atoms} atoms, not {run.n_atoms}; {_CURE}")
    has_volume = run.table.has(run.roles.volume)
    if volumes is not None and (has_volume or run.constant_volume):
        rows, frames = join_rows(Rows.at("", run.steps), Rows.at("", volumes.steps), least=0)
        theirs = volumes.values[frames]
        ours = volumes_A3(run)[rows] if has_volume else np.full(len(rows), np.median(theirs))
        deviations, allowed = np.abs(ours - theirs), _rounding(ours)
        if len(deviations) and np.median(deviations) > allowed:
            k = int(deviations.argmax())
            expected = f"{ours[k]:.6g} Å³" if has_volume else "a constant volume"
            raise QuorumError(
                f"{where}: at step {run.steps[rows[k]]} it has {theirs[k]:.6g} Å³, not {expected}; "
                f"{_CURE}"
            )
        if len(deviations) and np.ptp(ours) > allowed:
            return
    if run.n_beads > 1 or Trait.NO_ENERGY in run.traits or run.sampling.moves_after_energies:
        return
    for energies in (
        (_energies_in_frames, _energies_by_model) if may_evaluate else (_energies_in_frames,)
    ):
        if (sample := energies(trajectory, run)) is None:
            continue
        rows, frames = join_rows(Rows.at("", run.steps), Rows.at("", sample[0]), least=0)
        ours_eV, theirs_eV = run.energies_eV[rows], sample[1][frames]
        if len(rows) > 2 and _is_another(ours_eV, theirs_eV, run.kT_eV):
            raise QuorumError(
                f"{where}: at step {run.steps[rows[-1]]} its energy is {theirs_eV[-1].mean():.6g} "
                f"eV, not {ours_eV[-1].mean():.6g} eV; {_CURE}"
            )
        if len(rows) > 2:
            return


def _energies_in_frames(trajectory: Watched, run: Run) -> tuple[Integers, Array] | None:
    """Steps and energies (n, 1) of the first frames that an extended XYZ file shares with a run.
    None if there are none, or if the energies are on another scale, as from another program."""
    if frame_format(trajectory.path) != "xyz":
        return None
    steps, energies = {*run.steps.tolist()}, dict[int, float]()
    for k, frame in enumerate(trajectory.scan()):
        pairs = {key.lower(): text for key, text in frame.header.pairs.items()}
        texts = [pairs[key] for key in _KEYS if key in pairs]
        step = (
            frame.header.step
            if trajectory.every is None
            else trajectory.first_step + k * trajectory.every
        )
        if not texts or len(energies) == _MOST_FRAMES:
            break
        if step is not None and step in steps:
            with suppress(ValueError):
                energies[step] = number(texts[0])
    values = np.array([*energies.values()])
    size = np.median(run.energies_eV)
    if not len(values) or abs(np.median(values) - size) > 0.05 * abs(size):
        return None
    return np.array([*energies], dtype=np.int64), values[:, None]


def _energies_by_model(trajectory: Watched, run: Run) -> tuple[Integers, Array] | None:
    """Steps and member energies (n, K) of a few frames, by the model that the run names. None if
    the model is not available, or the system is large."""
    n_atoms, model = trajectory.first().n_atoms, model_of(run)
    # atoms of a group lack their neighbours
    if model is None or run.n_atoms not in (None, n_atoms):
        return None
    from ..models.load import load_quietly

    frames = join(trajectory.kept)
    frames = frames.part(in_order(frames.steps))
    frames = frames.part(np.isin(frames.steps, run.steps))
    rows = _spread(len(frames), min(_FEW_FRAMES, _MOST_ATOMS // n_atoms))
    try:
        structures = [frames.atoms(row) for row in rows]
        predictions = load_quietly(model).evaluate(structures, forces=False)
    except (QuorumError, RuntimeError, ValueError, ImportError):  # the check is optional
        return None
    energies_eV = [prediction.member_energies_eV for prediction in predictions]
    return (frames.steps[rows], np.array(energies_eV)) if rows else None


def model_of(run: Run) -> Path | None:
    """Return the file of the driving potential, if it is unchanged and may be opened.

    Opening a model runs its code, and the run may be a download. So the file must come with this
    package, or have a content that this user has opened before. Python files never count, as they
    may import their neighbours.
    """
    from ..models.files import DATA
    from ..models.known_files import is_known

    for digest, name in run.table.models.items() if len(run.table.models) == 1 else ():
        for path in (DATA / f"{Path(name).stem}.pt", Path(name)):
            if not path.is_file() or path.suffix == ".py" or sha256_of(path) != digest:
                continue
            if path.parent == DATA or is_known(path):
                return path
    return None


def _rounding(volumes: Array) -> float:
    """Largest difference between equal volumes that rounding explains: that of i-PI's cells, or
    more if the volumes were printed with few digits."""
    texts = [f"{x:.12g}".partition(".") for x in np.unique(volumes)[:100]]
    digit = min(
        10.0 ** -len(decimals) if decimals else 10.0 ** (len(whole) - len(whole.rstrip("0")))
        for whole, _, decimals in texts
    )
    size = float(np.abs(volumes).max())
    return max(3e-5 * size, min(digit, 1e-3 * size))


def _is_another(ours_eV: Array, theirs_eV: Array, kT_eV: float) -> bool:
    """True if two sets of energies (n, K) at the same steps fluctuate independently.

    Members are compared by their differences, which hold no bias and no other potential.
    """
    if ours_eV.shape != theirs_eV.shape:
        ours_eV, theirs_eV = (x.mean(axis=1, keepdims=True) for x in (ours_eV, theirs_eV))
    if ours_eV.shape[1] > 1:
        ours_eV, theirs_eV = (x - x.mean(axis=1, keepdims=True) for x in (ours_eV, theirs_eV))
    ours_eV, theirs_eV = (x - np.median(x, axis=0) for x in (ours_eV, theirs_eV))
    # relative to the fluctuations: 0 for equal energies, 1.4 for independent ones
    distance_eV = float(np.median(np.abs(ours_eV - theirs_eV)))
    return distance_eV > max(0.7 * float(np.median(np.abs(ours_eV))), ALLOWED_KT * kT_eV)


def _spread(n: int, most: int = _FEW_FRAMES) -> list[int]:
    """At most `most` evenly spaced indices below n, including the last."""
    places = np.linspace(n, 0, most, endpoint=False).round().astype(int)[::-1] - 1
    return np.unique(places[places >= 0]).tolist()
