"""The rule that says when a run has left the data of the built-in potential.

Every `EVERY` steps, each atom is compared with the range of its element (`data_range`). It is
outside if its spread, density or nearest distance passes a limit by the factor `OUTSIDE`, and far
outside beyond `FAR`. The run has left the data if one atom is far outside, or if more than `SHARE`
of the atoms are outside in the mean over the last `LOOKS` looks. Half of these looks must then
have found an atom, so that one fluctuation in a small cell is no alarm.

An element without a stored range has limits from its covalent radius. They only find atoms that
have lost nearly all neighbours, and pairs that have collapsed.

``lammps_plugin/src/model/alarm.h`` has the same rule: change both.
"""

from __future__ import annotations

import io
from collections import deque
from itertools import count
from typing import NamedTuple

import numpy as np
from ase import Atoms
from ase.data import chemical_symbols, covalent_radii
from numpy.typing import NDArray

from ..base.alarm_terms import EVERY, LOOKS, left_at
from ..base.arrays import Array
from ..base.checks import one_of
from ..errors import QuorumError, warn
from ..neighbours import NeighborList, periodic_box
from .data_range import CONDENSED_NEIGHBOURS, DataRange, surroundings

ACTIONS = ("warn", "stop", "ignore")  # values of the keyword `outside`
SHARE = 0.01
_FRAMES_BETWEEN_LOOKS = 10
# factors by which limits are passed: of the spread, the least and the most density, the distance
OUTSIDE, FAR = np.array([1.2, 1.2, 1.2, 1.1]), np.array([5.0, 4.0, 2.0, 1.4])
_WORDS = (
    "has too large a spread ({:.3g} eV, expected at most {:.3g})",
    "has too few neighbours (density {:.3g}, expected at least {:.3g})",
    "has too many neighbours (density {:.3g}, expected at most {:.3g})",
    "has too close a neighbour ({:.3g} Å, expected at least {:.3g})",
)
# Limits without data, in sums of two covalent radii: the least distance, and the distance of a
# single neighbour that gives the least density. That density is kept within LEAST_DENSITIES.
CONTACT, STRETCH, LEAST_DENSITIES = 0.6, 1.2, (1e-6, 0.1)
_NOBLE_GASES = [2, 10, 18, 36, 54, 86]  # whose atoms may be alone


class Look(NamedTuple):
    """Result of one look at the N atoms of a structure."""

    factors: Array  # (4, N) by which the limits are passed, in the order of `OUTSIDE`
    outside: NDArray[np.bool_]  # (N,)
    is_far: bool  # whether an atom is far outside
    finding: str  # which atom is farthest outside, and how; "" if none is


class History:
    """The shares of atoms that were outside in the last looks at one run."""

    def __init__(self) -> None:
        self._shares: deque[float] = deque(maxlen=LOOKS)

    def is_outside(self, look: Look) -> bool:
        """Add a look, and return whether the run is outside the data now."""
        self._shares.append(float(look.outside.mean()) if look.finding else 0.0)
        n_with_atoms = sum(share > 0 for share in self._shares)
        lasts = sum(self._shares) > SHARE * LOOKS and 2 * n_with_atoms >= LOOKS
        return bool(look.finding) and (lasts or look.is_far)


class Alarm:
    """Looks at structures, and warns or stops. `alarm_of` makes it.

    Attributes:
        frame_words: where the frame is, once the run was stopped
        needs_members: whether `look` uses the energies of the members
    """

    def __init__(self, name: str, data_range: DataRange, stops: bool) -> None:
        self._name, self._stops, self._has_warned, self.frame_words = name, stops, False, ""
        self._cutoff_A = cutoff_A = data_range.cutoff_A
        self._finder = NeighborList(cutoff=cutoff_A, full_list=False, n_threads=1)
        # a row for each field of `ElementRange`; a distance of NaN depends on the neighbour
        limits = np.repeat([[0.0], [0.0], [0.0], [np.inf], [np.nan]], len(covalent_radii), axis=1)
        closeness = 1 - (STRETCH * 2 * covalent_radii / cutoff_A) ** 2
        limits[2] = np.clip(closeness**3, *LEAST_DENSITIES)
        limits[2, _NOBLE_GASES] = 0.0
        for number, extremes in data_range.elements.items():
            limits[:, number] = extremes
        self._limits, self.needs_members = limits, bool(limits[:2].any())

    def look(self, atoms: Atoms, atom_member_energies_eV: Array | None) -> Look:
        """Compare the atoms of a structure, with their energies (N, K), with their limits."""
        n, numbers, members_eV = len(atoms), atoms.numbers, atom_member_energies_eV
        i, j, d = self._finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijd")
        first, distances_A = np.concatenate([i, j]).astype(np.int64), np.concatenate([d, d])
        n_neighbours, density = surroundings(n, first, distances_A, self._cutoff_A)
        nearest_A, spread_eV = np.full(n, np.inf), np.zeros(n)
        np.minimum.at(nearest_A, first, distances_A)
        if self.needs_members and members_eV is not None and members_eV.shape[1] > 1:
            spread_eV = members_eV.std(axis=1, ddof=1)

        condensed_eV, gas_eV, least, most, least_A = self._limits[:, numbers]
        if (unknown := np.isnan(least_A)).any():
            radii_A, partner = covalent_radii[numbers], np.arange(n)
            shortest = np.flatnonzero(distances_A == nearest_A[first])
            partner[first[shortest]] = np.concatenate([j, i])[shortest]
            least_A = np.where(unknown, CONTACT * (radii_A + radii_A[partner]), least_A)
        most_eV = np.where(n_neighbours < CONDENSED_NEIGHBOURS, gas_eV, condensed_eV)
        limits = np.array([most_eV, least, most, least_A])
        with np.errstate(divide="ignore", invalid="ignore"):
            ratios = spread_eV / most_eV, least / density, density / most, least_A / nearest_A
        factors = np.where(limits > 0, ratios, 0.0)
        beyond = factors > OUTSIDE[:, None]
        outside = np.asarray(beyond.any(axis=0))
        if not outside.any():
            return Look(factors, outside, False, "")
        grades = np.where(beyond, factors / FAR[:, None], 0.0).T
        atom, kind = divmod(int(grades.argmax()), len(FAR))
        value = (spread_eV, density, density, nearest_A)[kind][atom]
        symbol = chemical_symbols[numbers[atom]]
        how = _WORDS[kind].format(value, limits[kind, atom])
        finding = f"atom {atom} ({symbol}) {how}, {outside.sum()} of {n} atoms outside"
        return Look(factors, outside, bool(grades.max() > 1), finding)

    def sound(self, atoms: Atoms, look: Look, number: int, clock: str = "step") -> None:
        """Warn, if this is the first time; or write the frame, and raise QuorumError.

        *number* counts what *clock* names.
        """
        sentence = f"{self._name}: {left_at(number, look.finding, clock)}"
        if self._stops:
            self.frame_words = _write_frame(atoms, look, number, clock)
            raise QuorumError(f"{sentence} ({self.frame_words})")
        if not self._has_warned:
            self._has_warned = True
            warn(sentence)


def alarm_of(name: str, data_range: DataRange | None, outside: str) -> Alarm | None:
    """Alarm of a potential for a value of the keyword ``outside``; None if there is to be none.

    Raises QuorumError for an unknown value, and if a potential without a range is to stop a run.
    """
    one_of("outside", outside, ACTIONS)
    if data_range is None and outside == "stop":
        raise QuorumError(
            f"outside: {name} has no extrapolation warning, which is for files of the built-in "
            "potential; leave it out"
        )
    if data_range is None or outside == "ignore":
        return None
    return Alarm(name, data_range, outside == "stop")


def _write_frame(atoms: Atoms, look: Look, number: int, clock: str) -> str:
    """Write a structure to a new file of extended XYZ, and return words on it."""
    frame = Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=atoms.pbc)
    frame.arrays["outside"], frame.info[clock], text = look.outside, number, io.StringIO()
    frame.write(text, format="extxyz", parallel=False)
    for copy in count(1):
        name = f"outside-{number}-{copy}.extxyz" if copy > 1 else f"outside-{number}.extxyz"
        try:
            with open(name, "x", encoding="utf-8") as file:
                file.write(text.getvalue())
            break
        except FileExistsError:
            continue
        except OSError as error:
            return f"{name} cannot be written: {error.strerror}"
    return f"the frame is in {name}"


class Places:
    """The last positions that a model has evaluated, to tell dynamics from swaps of atoms."""

    def __init__(self, n_kept: int) -> None:
        self._squares: deque[float] = deque([-1.0], maxlen=n_kept + 1)

    def add(self, positions: Array) -> None:
        """Keep a number that does not depend on the order of the atoms."""
        self._squares.append(float(np.vdot(positions, positions)))

    def are_new(self) -> bool:
        """True if the last positions differ from all others that are kept, not only in order."""
        *former, last = self._squares
        return all(abs(last - square) > 1e-14 * last for square in former)


def _spell_for_frames(finding: str) -> str:
    """Return a finding in ASCII, as ASE writes and reads files in the encoding of the locale."""
    return finding.replace("Å", "Angstrom")


class DynamicsWatch:
    """Alarm of an ASE calculator, which is not told what its structures are for.

    It takes them for steps of dynamics if positions and momenta change. So relaxations, swaps and
    single structures raise no alarm.

    Attributes:
        finding: that of the last look, if the run is outside the data; else ""
    """

    def __init__(self, alarm: Alarm) -> None:
        self._alarm, self._history = alarm, History()
        self.finding = ""
        self.step, self._positions, self.momenta = -1, b"", b""  # bytes are quickest to compare

    def __call__(self, atoms: Atoms, atom_member_energies_eV: Array | None) -> None:
        """Follow the run by one more structure that was evaluated."""
        momenta, positions = atoms.arrays.get("momenta"), atoms.arrays["positions"].tobytes()
        if momenta is None:
            self.step, self._positions = -1, b""
            self.finding = ""
        if momenta is None or positions == self._positions:
            return
        old_positions, old_momenta = self._positions, self.momenta
        self.step, self._positions, self.momenta = self.step + 1, positions, momenta.tobytes()
        if self.step % EVERY or not self.step or self.momenta == old_momenta:
            return
        places = Places(1)
        places.add(np.frombuffer(old_positions))
        places.add(atoms.positions)
        if places.are_new():
            look = self._alarm.look(atoms, atom_member_energies_eV)
            self.finding = _spell_for_frames(look.finding) if self._history.is_outside(look) else ""
            if self.finding:
                self._alarm.sound(atoms, look, self.step)


class FrameWatch:
    """Alarm for the stored frames of a run, which are given in order.

    It looks every `EVERY` steps. Steps may only count the frames, so it looks at every tenth frame
    at least. Looks at all frames would take one fluctuation for a lasting departure.
    """

    def __init__(self, alarm: Alarm) -> None:
        self._alarm = alarm
        self._history = History()
        self._finding = ""
        self._step_of_look = 0
        self._n_frames_to_look = 0

    def follow(self, atoms: Atoms, step: int, atom_member_energies_eV: Array | None) -> str:
        """Take the next frame, and return the finding if the run is outside the data; else ""."""
        if not self._n_frames_to_look or abs(step - self._step_of_look) >= EVERY:
            look = self._alarm.look(atoms, atom_member_energies_eV)
            self._finding = (
                _spell_for_frames(look.finding) if self._history.is_outside(look) else ""
            )
            self._step_of_look = step
            self._n_frames_to_look = _FRAMES_BETWEEN_LOOKS
        self._n_frames_to_look -= 1
        return self._finding
