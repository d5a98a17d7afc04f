"""Mean-square displacements, diffusion coefficients and vibrational spectra.

They are kept per time origin: a_t(τ) = |r(t + τ) − r(t)|², averaged over atoms, is reweighted with
the energies of frame t. Weights change the distribution of initial conditions only; from t to t + τ
atoms move under the driving potential. Spectra are kept per segment in the same way.
"""

import os
import re
import tempfile
import weakref
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path

import numpy as np

from ..averages.timeseries import variance_of_sum
from ..base.arrays import Array, Integers
from ..base.checks import at_least, expect
from ..base.reasons import Kind, Reason, Sentence
from ..base.remedies import Remedy
from ..base.tables import in_order
from ..base.values import match_name
from ..errors import QuorumError
from ..neighbours import complete_cells
from ..structures.frames import Frames, join
from .frames import Axis, Series

BLOCK_BYTES = 1 << 25  # size of the positions of one block of atoms


class Whole:
    """All frames of a trajectory, to be read some atoms at a time from a temporary file.

    With `dynamics`, the steps of a run, it has only the equally spaced frames of that run.
    """

    def __init__(self, dynamics: range | None = None) -> None:
        self._dynamics = dynamics
        self._file = tempfile.TemporaryFile()
        weakref.finalize(self, self._file.close)
        self._pieces: list[Frames] = []  # without their positions
        self._positions: list[Array] = []  # (N, F, 3) of each piece

    def add(self, frames: Frames) -> None:
        positions = np.ascontiguousarray(frames.positions.swapaxes(0, 1))
        offset = self._file.seek(0, os.SEEK_END)
        self._file.write(positions.tobytes())
        self._file.flush()
        self._positions.append(np.memmap(self._file, float, "r", offset, positions.shape))
        self._pieces.append(replace(frames, positions=np.empty((len(frames), frames.n_atoms, 0))))

    @cached_property
    def _keep(self) -> Integers:
        steps = np.concatenate([piece.steps for piece in self._pieces])
        return frames_of_dynamics(steps, self._dynamics)

    @cached_property
    def frames(self) -> Frames:
        """All frames without positions, and without those that a restart replaced."""
        return join(self._pieces).part(self._keep)

    def blocks(self) -> Iterator[tuple[slice, Frames]]:
        """Yield a slice of the atoms and all its frames, for one block of atoms after another."""
        frames = self.frames
        size = max(1, BLOCK_BYTES // (3 * 8 * len(frames)))
        for begin in range(0, frames.n_atoms, size):
            atoms = slice(begin, begin + size)
            positions = np.concatenate([piece[atoms] for piece in self._positions], axis=1)
            positions = positions.swapaxes(0, 1)[self._keep]
            yield atoms, frames.of_atoms(atoms, positions)


def frames_of_dynamics(steps: Integers, dynamics: range | None) -> Integers:
    """Frames in the order of their steps; with `dynamics`, the regular ones among these steps.

    LAMMPS also writes a frame at the end of a minimisation, between two regular ones.
    """
    rows = in_order(steps)
    if dynamics is None:
        return rows
    inside = rows[(dynamics.start <= steps[rows]) & (steps[rows] < dynamics.stop)]
    if len(inside) < 3:  # the frames are of another run, which the caller reports
        return rows
    strides, counts = np.unique(np.diff(steps[inside]), return_counts=True)
    phases = steps[inside] % strides[counts.argmax()]
    known, counts = np.unique(phases, return_counts=True)
    return inside[phases == known[counts.argmax()]] if 2 * counts.max() > len(inside) else inside


# --- Unwrapped positions --------------------------------------------------------------------------
# Atoms take the shortest displacement between frames in the current cell, which is correct for a
# fluctuating cell: von Bülow, Bullerjahn & Hummer, J. Chem. Phys. 153, 021101 (2020),
# doi:10.1063/5.0008316.

LARGEST_JUMP = 1 / 3  # fraction of the cell per frame beyond which unwrapping may be wrong
_SWAPS = b"# atom swaps counted from the start of the chain"  # header written by `quorum i-pi`
_OUTPUT = re.compile(rb"""<output[^>]*\bprefix\s*=\s*["']\s*([^"']*?)\s*["']""")


def unwrapped(frames: Frames) -> Array:
    """Unwrapped positions (F, N, 3) Å; raises `QuorumError` for atoms that cannot be followed."""
    if not frames.tracked:
        raise QuorumError("displacement: atoms cannot be followed; dump their id, and xu yu zu")
    rigid = bool((frames.cells == frames.cells[:1]).all())
    if not frames.pbc.any() or (frames.continuous and rigid):
        return frames.positions
    cells = complete_cells(frames.cells)
    inverse = np.linalg.inv(cells)
    fractions = frames.positions @ inverse
    home = (fractions - np.where(frames.pbc, np.floor(fractions), 0.0)) @ cells
    jumps = (home[1:] - home[:-1]) @ inverse[1:]
    jumps -= np.where(frames.pbc, np.rint(jumps), 0.0)
    longest = np.abs(jumps * frames.pbc).max(axis=(1, 2))
    if longest.max(initial=0.0) > LARGEST_JUMP:
        row = int(longest.argmax())
        raise QuorumError(
            f"displacement: an atom moves by {longest[row]:.2f} of the cell after step "
            f"{frames.steps[row]}: its path is not known; write frames more often, or unwrapped"
        )
    return np.cumsum(np.concatenate([frames.positions[:1], jumps @ cells[1:]]), axis=0)


class Followed:
    """`unwrapped` positions (F, n, 3) Å of one element, or of all atoms, in blocks of atoms.

    The drift of the centre of mass is subtracted, unless the file holds only a group of the atoms.
    The centre of a group of n atoms diffuses too: subtracting it would lower the result by 1/n.
    """

    def __init__(self, whole: Whole, element: str | None = None) -> None:
        frames = whole.frames
        self._whole = whole
        self._chosen = np.ones(frames.n_atoms, dtype=bool)
        if (frames.species != frames.species[0]).any():
            raise QuorumError(
                "displacement: expected atoms that keep their species; use a run without swaps"
            )
        if element is not None:
            names = np.array(frames.elements)[frames.species[0]]
            self._chosen = names == match_name(element, frames.elements)
            if not self._chosen.any():
                known = ", ".join(np.unique(names))
                raise QuorumError(f"element: got {element!r}, expected one of {known}")
        weights = frames.part(slice(0, 1)).masses_Da[0]
        self.masses_Da = weights[self._chosen]
        weights = weights / weights.sum()
        self._centre = np.zeros((len(frames), 3))
        self.notes: tuple[str, ...] = ()
        largest, moves = 0.0, np.zeros(3, dtype=bool)
        for atoms, block in whole.blocks():
            positions = unwrapped(block)
            moves |= (np.ptp(positions, axis=0) > 1e-6).any(axis=0)
            if not frames.group:
                self._centre += np.einsum("n,fnk->fk", weights[atoms], positions)
            jumps = np.diff(positions, axis=0) @ np.linalg.inv(complete_cells(block.cells))[1:]
            largest = max(largest, float(np.abs(jumps * block.pbc).max(initial=0.0)))
        self.dimension = max(1, int(moves.sum()))  # axes along which atoms move
        if frames.group:
            self.notes = ("only a group of the atoms: a drift of the system counts as motion",)
        if largest > LARGEST_JUMP:
            self.notes += (
                f"an atom moves by {largest:.2f} of the cell from one frame to the next: if the "
                "run exchanges atoms (atomswap of i-PI), that counts as motion here",
            )

    def __iter__(self) -> Iterator[Array]:
        for atoms, block in self._whole.blocks():
            chosen = self._chosen[atoms]
            if chosen.any():
                yield unwrapped(block)[:, chosen] - self._centre[:, None, :]


def refuse_exchanges(trajectory: str) -> None:
    """Raise `QuorumError` if files beside a trajectory of i-PI say that the run swapped atoms."""
    path = Path(trajectory)
    for other in filter(Path.is_file, sorted(path.parent.iterdir())):
        is_input = other.suffix == ".xml" or other.name.startswith("RESTART")
        try:
            with other.open("rb") as stream:
                text = stream.read(-1 if is_input else len(_SWAPS))
        except OSError:
            continue
        prefix, exchanges = other.name.rpartition(".")[0], text == _SWAPS
        if is_input:
            stated, exchanges = _OUTPUT.search(text), b"<atomswap" in text
            prefix = stated[1].decode(errors="replace") if stated else "i-pi"
        # the prefix of a system comes before that of the output
        if exchanges and (not prefix or f"_{prefix}." in f"_{path.name}"):
            raise QuorumError(
                f"displacement: {other} says that the run exchanges atoms (atomswap), which is not "
                "motion; use a run without swaps"
            )


# --- Mean-square displacement and diffusion -------------------------------------------------------

_LAST_LAG = 0.04  # default largest lag, as a fraction of the run
_FIT_POINTS = 16
# ends of fit windows, as fractions of the run; short windows have more independent displacements
_SHORT_ENDS, _WINDOW_END = (0.01, 0.02, 0.05, 0.1), 0.2
_SHORT_START = 0.25  # start of a short window, as a fraction of its end
_WINDOW_STARTS = (0.02, 0.05, 0.1, 0.2, 0.3, 0.5)  # the same for the longest windows
# largest curvature of a straight window, in standard errors; stricter for short windows
_SHORT_CURVATURE, _CURVATURE = 1.0, 2.0
_NEGLIGIBLE = 0.02  # relative curvature that does not matter
_PS_FS = 1e3
DYNAMICS = Reason(  # reweighting changes the distribution of initial conditions only
    Kind.NO_REWEIGHTING,
    "the atoms move by the driving potential, so this model error leaves out how members differ "
    "in their dynamics",
    "run single members (`quorum import --member`), and take the spread of their results",
)


def per_origin(blocks: Iterable[Array], lags: Integers) -> Array:
    """Mean of |r(t + τ) − r(t)|² over atoms for every origin t: (F − max lag, m) Å².

    `blocks` are positions (F, n, 3) in Å of blocks of atoms; `lags` (m,) are in frames.
    """
    total, n_atoms = np.zeros(()), 0
    for positions in blocks:
        n_atoms += positions.shape[1]
        r = positions - positions.mean(axis=0)  # for precision
        r = np.ascontiguousarray(r.reshape(len(r), -1))
        squares = np.einsum("fk,fk->f", r, r)
        n_origins = len(r) - max(lags)
        if min(lags) < 1 or n_origins < 2:
            raise QuorumError(f"lags: got {min(lags)} to {max(lags)} frames, not 1 to {len(r) - 2}")
        result = []
        for lag in lags:
            later = slice(lag, lag + n_origins)
            overlap = np.einsum("fk,fk->f", r[:n_origins], r[later])
            result.append(squares[:n_origins] + squares[later] - 2 * overlap)
        total = total + np.column_stack(result)
    return np.maximum(total, 0.0) / n_atoms  # rounding may leave sums below zero


def msd(
    whole: Whole,
    element: str | None = None,
    *,
    lags: int | Sequence[int] = 32,
    max_lag: int | None = None,
    timestep_fs: float | None = None,
) -> Series:
    """Mean-square displacement per origin: (origins, lags) Å².

    Args:
        element: use only the atoms of this element; by default all.
        lags: number of lags, equally spaced up to `max_lag`; or the lags themselves, in frames.
        max_lag: largest lag in frames; by default 1/25 of the run, for enough independent origins.
        timestep_fs: time step of the run, to give lags in ps instead of steps.
    """
    steps = whole.frames.steps
    stride = stride_of(steps)
    unit, factor = "steps", float(stride)
    if timestep_fs is not None:
        check_positive("timestep_fs", timestep_fs)
        unit, factor = "ps", factor * timestep_fs / _PS_FS
    is_default = max_lag is None and isinstance(lags, int)
    if isinstance(lags, int):
        at_least("lags", lags)
        at_least("max_lag", 1 if max_lag is None else max_lag)
        lags = _spread(1, max_lag or max(1, int(_LAST_LAG * len(steps))), lags).tolist()
    expect(len(lags), "lags", lags, "at least one")
    chosen = np.unique(lags)
    followed = Followed(whole, element)
    values = per_origin(followed, chosen)
    axis = Axis("lag", unit, tuple((chosen * factor).tolist()))
    notes: tuple[Sentence, ...] = DYNAMICS, *followed.notes
    span = stride * int(chosen[-1])
    if is_default and chosen[-1] < _FIT_POINTS and (fitted := int(_WINDOW_END * len(steps))) > 1:
        notes += (
            f"its lags end at {chosen[-1] * factor:g} {unit}, 1/25 of the run; diffusion is fitted "
            f"up to {fitted * factor:g} {unit}, which the option max_lag={fitted} shows",
        )
    series = Series("msd", steps[: len(values)], values, "Å²", (axis,), notes, span=span)
    return replace(series, mass_Da=float(followed.masses_Da.mean()))


def diffusion(
    whole: Whole,
    element: str | None = None,
    *,
    timestep_fs: float,
    window_ps: tuple[float, float] | None = None,
) -> Series:
    """Diffusion coefficient per origin: (origins,) Å²/ps (1 Å²/ps = 10⁻⁴ cm²/s).

    It is a sixth of the slope of a line fitted to a_t(τ) in a window of τ, or a quarter if atoms
    move in a plane. It is linear in a_t, so its mean over origins and its sampling error follow
    from those of the mean-square displacement.

    Args:
        element: as in `msd`.
        window_ps: smallest and largest τ. If left out, the first window in which the slopes of the
            two halves agree within their error: it ends after a hundredth to a fifth of the run.
    """
    check_positive("timestep_fs", timestep_fs)
    steps = whole.frames.steps
    unit_ps = stride_of(steps) * timestep_fs / _PS_FS
    end = int(_WINDOW_END * len(steps))
    windows = [(max(1, int(start * end)), end, _CURVATURE) for start in _WINDOW_STARTS]
    ends = [int(part * len(steps)) for part in _SHORT_ENDS]
    short = [(int(_SHORT_START * end), end, _SHORT_CURVATURE) for end in ends if end >= _FIT_POINTS]
    windows = [*short, *windows]
    if window_ps is not None:
        first_ps, last_ps = sorted(window_ps)
        good = 0 <= first_ps and last_ps <= len(steps) * unit_ps
        expect(good, "window_ps", window_ps, f"two times from 0 to {len(steps) * unit_ps:g} ps")
        first, last = (round(edge / unit_ps) for edge in (first_ps, last_ps))
        windows = [(max(first, 1), last, _CURVATURE)]
    for low, high, _ in windows:
        if high - low < 3:
            raise QuorumError(
                f"diffusion: the window from {low * unit_ps:g} to {high * unit_ps:g} ps holds "
                f"{max(0, high - low + 1)} lag(s), expected at least 4; give a longer run or window"
            )
    followed = Followed(whole, element)
    slopes = 2 * followed.dimension
    for low, high, curvature in windows:
        lags = _spread(low, high, _FIT_POINTS)
        tau, origins, half = lags * unit_ps, per_origin(followed, lags), len(lags) // 2
        # fits to all, the early and the late lags
        values, early, late = (
            np.polyfit(tau[part], origins[:, part].T, 1)[0] / slopes
            for part in (slice(None), slice(half + 1), slice(half, None))
        )
        bends = late - early
        # without the allowance for slow relaxations, which would accept a curved window
        error = float(np.sqrt(variance_of_sum(bends[:, None]).noise))
        bend, slope = float(bends.mean()), float(values.mean())
        straight = abs(bend) < max(curvature * error, _NEGLIGIBLE * abs(slope))
        if straight:
            break
    mean = origins.mean(axis=0)
    power = np.polyfit(np.log(tau), np.log(mean), 1)[0] if (mean > 0).all() else np.nan
    summary = (
        f"between {tau[0]:g} and {tau[-1]:g} ps the displacement grows as τ^{power:.2f} and its "
        f"slope changes by {slopes * bend:.2g} ± {slopes * error:.2g} Å²/ps from the first half to "
        "the second"
    )
    if not straight and window_ps is None:
        raise QuorumError(
            f"diffusion: {summary}, expected a straight line; run longer, or state window_ps"
        )
    curved = Reason(Kind.SLOW_DIFFUSION, f"not diffusive: {summary}", "give a later window_ps")
    notes = (summary if straight else curved, DYNAMICS, *followed.notes)
    span = stride_of(steps) * high
    series = Series("diffusion", steps[: len(values)], values, "Å²/ps", (), notes, span=span)
    return replace(series, mass_Da=float(followed.masses_Da.mean()))


def check_positive(name: str, value: float) -> None:
    expect(0 < value < np.inf, name, value, f"a positive number of {name.rpartition('_')[2]}")


def _spread(low: int, high: int, count: int) -> Integers:
    count = max(1, min(count, high - low + 1))
    return np.unique(np.rint(np.linspace(low, high, count)).astype(np.int64))


def stride_of(steps: Integers) -> int:
    """Steps between frames; raises `QuorumError` if it varies, or there is one frame."""
    strides = np.diff(steps)
    if len(strides) == 0 or (strides != strides[0]).any():
        odd = np.flatnonzero(strides != strides[:1])
        got = f"steps {', '.join(map(str, steps[odd[0] - 1 :][:3]))}" if len(odd) else "one frame"
        raise QuorumError(
            f"displacement: the trajectory has {got}, expected several, equally spaced frames; "
            "give those of one run"
        )
    return int(strides[0])


# --- Spectra of velocities, dipoles and polarisabilities ------------------------------------------
# A run is cut into segments. Each has a power spectrum, which belongs to its first frame. The
# factor (x/sin x)² with x = πνΔt corrects for derivatives that are differences between frames.

WAVENUMBER_THZ = 0.0299792458  # 1 cm⁻¹ in THz
_SEGMENTS = 40  # number of segments if no resolution is given
_FEWEST_FRAMES = 16  # shortest segment
_FASTEST = 0.9  # start of the end of the spectrum, as a fraction of the Nyquist frequency
_MOST_AT_END = 0.02  # fraction of the power that may lie there


class _Segments:
    def __init__(self, steps: Integers, timestep_fs: float, resolution_THz: float | None) -> None:
        check_positive("timestep_fs", timestep_fs)
        self.step_ps = stride_of(steps) * timestep_fs / _PS_FS
        n_rates = len(steps) - 1
        self.length = n_rates // _SEGMENTS  # in frames
        if resolution_THz is not None:
            check_positive("resolution_THz", resolution_THz)
            # longer segments than the run are refused below
            self.length = int(np.ceil(min(n_rates + 1, 1 / (resolution_THz * self.step_ps))))
        if self.length < _FEWEST_FRAMES or n_rates < 2 * self.length:
            raise QuorumError(self._advice(n_rates, resolution_THz is not None))
        self.n = n_rates // self.length
        self.steps = steps[: self.n * self.length : self.length]
        self.span = stride_of(steps) * self.length
        self.frequencies = np.fft.rfftfreq(self.length, self.step_ps)
        self.axis = Axis("frequency", "THz", tuple(self.frequencies.tolist()))

    def _advice(self, n_rates: int, is_stated: bool) -> str:
        """The message for a run that cannot be cut, with resolutions that it allows."""
        if n_rates < 2 * _FEWEST_FRAMES:
            return (
                f"spectrum: {n_rates} frames are too few, expected at least {2 * _FEWEST_FRAMES}; "
                "write frames more often, or run longer"
            )
        ends_THz = (1 / (n * self.step_ps) for n in (n_rates // 2 - 0.5, _FEWEST_FRAMES - 0.5))
        allowed = " to ".join(f"{x:.4g} THz ({x / WAVENUMBER_THZ:.4g} 1/cm)" for x in ends_THz)
        if is_stated and self.length < _FEWEST_FRAMES:
            found = f"segments of {self.length} frames are too short; write frames more often"
        elif is_stated:
            found = f"{n_rates} frames are too few for two segments of that resolution; run longer"
        else:
            found = f"{n_rates} frames are too few for {_SEGMENTS} segments; run longer"
        return f"spectrum: {found}, or {Remedy.RESOLUTION}, from {allowed}"

    def powers(self, values: Array) -> Array:
        """Power spectra (n, …, ν) of the time derivative of (F, …); ∫ dν gives its mean square."""
        rates = np.diff(values, axis=0)[: self.n * self.length] / self.step_ps
        window = np.hanning(self.length + 2)[1:-1]
        cut = np.moveaxis(rates.reshape(self.n, self.length, *rates.shape[1:]), 1, -1) * window
        powers = np.abs(np.fft.rfft(cut, axis=-1)) ** 2 * (2 * self.step_ps / (window @ window))
        powers[..., 0] /= 2
        return np.asarray(powers / np.sinc(np.fft.rfftfreq(self.length)) ** 2)

    def notes(self, powers: Array) -> tuple[Sentence, ...]:
        """Notes on a spectrum, with a caution if frames are too far apart for the vibrations."""
        total = powers.reshape(-1, len(self.frequencies)).mean(axis=0)
        highest = self.frequencies[-1]
        fast = total[self.frequencies > _FASTEST * highest].sum() / max(total.sum(), 1e-300)
        cut = f"its frames in the table are segments of {self.length * self.step_ps:.3g} ps"
        if fast < _MOST_AT_END:
            return DYNAMICS, cut
        fact = (
            f"{100 * fast:.0f} % of the spectrum lies at its end, {highest:.3g} THz: atoms vibrate "
            "faster than frames are written"
        )
        return Reason(Kind.RARE_FRAMES, fact, "write them more often"), DYNAMICS, cut


def vibrations(
    whole: Whole,
    element: str | None = None,
    *,
    timestep_fs: float,
    resolution_THz: float | None = None,
) -> Series:
    """Vibrational density of states: (segments, ν) states per THz and atom, 3 in all.

    By equipartition it is the power spectrum of the mass-weighted velocities.

    Args:
        element: as in `msd`.
        resolution_THz: spacing of the frequencies; by default that of 40 segments.
    """
    cut = _Segments(whole.frames.steps, timestep_fs, resolution_THz)
    followed = Followed(whole, element)
    powers, start = np.zeros((cut.n, len(cut.frequencies))), 0
    for positions in followed:
        masses = followed.masses_Da[start : start + positions.shape[1]]
        start += len(masses)
        powers += cut.powers(positions * np.sqrt(masses)[:, None]).sum(axis=(1, 2))
    powers *= 3 / (powers.mean(axis=0).sum() * cut.frequencies[1])
    notes = (*cut.notes(powers), *followed.notes)
    return Series("vibrations", cut.steps, powers, "1/THz", (cut.axis,), notes, span=cut.span)


def power_spectrum(
    series: Series, *, timestep_fs: float, resolution_THz: float | None = None
) -> Series:
    """Power spectrum of the time derivative of a series: (segments, ν).

    Its integral over ν in THz is the mean square. For a dipole it has the shape of the infrared
    spectrum. For a polarisability (3, 3) it has two rows, isotropic (a third of the trace) and
    anisotropic, as in Raman spectra. The resolution is as in `vibrations`.
    """
    cut = _Segments(series.steps, timestep_fs, resolution_THz)
    values, kept = series.values, 2 if series.committee else 1
    axes: tuple[Axis, ...] = (cut.axis,)
    parts = [values]
    if values.shape[kept:] == (3, 3):
        trace = np.trace(values, axis1=-2, axis2=-1)[..., None, None] / 3
        parts = [trace, values - trace * np.eye(3)]
        axes = Axis("part", "", ("isotropic", "anisotropic")), *axes
    spectra = [cut.powers(part.reshape(*part.shape[:kept], -1)).sum(axis=-2) for part in parts]
    powers = np.stack(spectra, axis=-2) if len(spectra) > 1 else spectra[0]
    return replace(
        series,
        steps=cut.steps,
        values=powers,
        unit=f"({series.unit or 1}/ps)²/THz",
        axes=axes,
        notes=(*series.notes, *cut.notes(powers)),
        span=cut.span,
    )
