"""Committee potentials and biases in i-PI's units, for its drivers and the socket client.

i-PI sends positions and cells, but no species: these come from a template file. This module does
not need i-PI.
"""

import hashlib
import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from itertools import product
from typing import Any, Literal, NamedTuple

import numpy as np
from ase import Atoms
from ase.data import covalent_radii, vdw_radii

from ..base.alarm_terms import OUTSIDE_KEY
from ..base.checks import one_of
from ..base.values import FilePath
from ..errors import QuorumError, warn
from ..models import Prediction
from ..models.alarm import EVERY, History, Look, Places, alarm_of
from ..models.load import warn_if_single
from ..models.loaded import load_once
from ..models.one_member import choose_driver
from ..models.potential import check_cell
from ..models.serving.client import load_shared
from ..neighbours import NeighborList, periodic_box
from ..order_parameters import BACKENDS, open_variables
from ..runs.ipi.clients import MODEL_KEY, mark_outside, name_model
from ..structures.read import read_as_written
from ..units import BOHR_A, HARTREE_EV

Arrays = Sequence[np.ndarray]

# energy, forces (N, 3), virial (3, 3) = minus stress times volume, and extras, a JSON object
Reply = tuple[float, np.ndarray, np.ndarray, str]

# The field OUTSIDE_KEY of a client's extras describes any extrapolation. Otherwise it is "", as
# i-PI needs the same fields for all beads. If the run is to stop, STOP and a note on the frame
# follow.
STOP = "; stop: "
# structures between two extrapolation checks: a prime, so that all beads and systems get a turn
LOOK_EVERY = EVERY + 1
_N_PLACES = 256  # structures of other beads and systems that may come between a step and its swaps
_warn_once_if_single = lru_cache(maxsize=8)(warn_if_single)


def to_reply(energy_eV: float, forces_eV_A: Any, virial_eV: Any, extras: str) -> Reply:
    """Convert the results for one structure to the form and the atomic units of i-PI.

    Args:
        forces_eV_A: shape (N, 3).
        virial_eV: minus the stress times the volume, shape (3, 3).
        extras: JSON text, which is passed on unchanged.

    Returns:
        The energy in Hartree, the forces in Hartree/Bohr, the virial in Hartree, and the extras.
    """
    forces = np.asarray(forces_eV_A, dtype=float) * (BOHR_A / HARTREE_EV)
    virial = np.asarray(virial_eV, dtype=float) / HARTREE_EV
    return float(energy_eV) / HARTREE_EV, forces, virial, extras


# --- Plausibility of structures -------------------------------------------------------------------
# Distances are divided by the sum of the covalent radii of two atoms (Cordero et al.,
# doi:10.1039/b801115j). Noble gases have van der Waals radii instead.

RADII_A = covalent_radii.copy()
RADII_A[[2, 10, 18, 36, 54, 86]] = vdw_radii[[2, 10, 18, 36, 54, 86]]
NEAREST = 0.5  # least distance of two atoms below 10⁵ K
FORCE_EV_A = 500.0  # larger forces are a sign that atoms are too close
USUAL = (0.65, 1.35)  # distances to the next atom in solids, liquids and molecules
LARGEST_BOHR = 1e12  # larger numbers are not positions
# Largest distance of an atom from its place in the template: before dynamics, where only the digits
# in files differ, and after some dynamics.
SAME_A, NEAR_A = 0.01, 0.5


class Contacts(NamedTuple):
    """Distances between neighbouring atoms, divided by the sum of their radii."""

    # median over all atoms of the distance to the nearest neighbour; infinite if unusually far
    median: float
    least: float  # least distance
    nearest: str  # text that names the two nearest atoms


def contacts(atoms: Atoms) -> Contacts:
    """Measure the distances between neighbouring atoms, relative to the sums of their radii."""
    radii = RADII_A[atoms.numbers]
    finder = NeighborList(cutoff=USUAL[1] * 2 * float(radii.max()), full_list=True)
    i, j, distance = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijd")
    if not len(i):
        return Contacts(np.inf, np.inf, "")
    ratios = distance / (radii[i] + radii[j])
    least_of_atom = np.full(len(atoms), np.inf)
    np.minimum.at(least_of_atom, i, ratios)
    k = int(ratios.argmin())
    first, second = (f"{atom} ({atoms.symbols[atom]})" for atom in (i[k], j[k]))
    nearest = f"atoms {first} and {second} are {distance[k]:.2f} Å apart"
    return Contacts(float(np.median(least_of_atom)), float(least_of_atom.min()), nearest)


def wrong_unit(atoms: Atoms, template: Atoms) -> str:
    """Guess whether the cell or the positions of a structure were given in the wrong unit.

    The distances in an unusual structure are compared with usual ones after a change from Å to Bohr
    or back. If several changes would do, the densest structure is taken. A cell that is much larger
    than its atoms is compared with that of the template.

    Returns:
        The probable mistake, such as "cell in angstrom"; "" if there is none.
    """
    units = {"angstrom": 1 / BOHR_A, "atomic_unit": BOHR_A}
    guesses = {}  # by the volume of the corrected cell
    median = contacts(atoms).median
    if len(atoms) > 1 and not USUAL[0] < median < USUAL[1]:
        dense = product(("cell and positions", "cell", "positions"), units)
        candidates = dense if median < 1 else [("cell and positions", "atomic_unit")]
        for part, unit in candidates:
            other = atoms.copy()
            if "cell" in part:
                other.set_cell(atoms.cell * units[unit])
            if "positions" in part:
                other.positions *= units[unit]
            distances = contacts(other)
            if distances.least > NEAREST and USUAL[0] < distances.median < USUAL[1]:
                guesses[abs(np.linalg.det(other.cell))] = f"{part} in {unit}"
    if guesses:
        return guesses[min(guesses)]
    for unit, factor in units.items():
        if template.cell.rank == 3 and np.allclose(
            atoms.cell.lengths() * factor, template.cell.lengths(), rtol=1e-3
        ):
            return f"cell in {unit}"
    return ""


def read_template(path: str) -> Atoms:
    """Read the first structure of a file; raises `QuorumError` if that fails.

    It keeps everything that a potential may need: masses, charges and moments of the atoms, and the
    charge and spin of the system.
    """
    atoms = read_as_written(path, "0")[0]  # the cell comes from i-PI
    if not len(atoms):
        raise QuorumError(f"{path}: holds no atoms; give a structure file with i-PI's atoms")
    atoms.calc = None
    atoms.set_constraint()
    for name in ("momenta", "forces"):
        atoms.arrays.pop(name, None)
    atoms.info.pop("step", None)
    return atoms


class IpiStructures:
    """Base of the evaluators: turns i-PI's cells and positions into structures, by a template.

    A template that cannot be read raises `QuorumError`.
    """

    evaluate: Callable[[Sequence[Atoms]], list[Reply]]  # every subclass has this method
    start_known = False  # whether order and units of the first structure were checked

    def __init__(self, template: str, pbc: bool) -> None:
        """Read the structure file *template*; with *pbc* False, no structure is periodic."""
        self.template, self.pbc = template, pbc
        self.atoms = read_template(template)
        self.n_atoms = len(self.atoms)
        self._batch: list[Atoms] = []  # reused: new copies would cost a tenth of a small step

    def structure(
        self, cell_bohr: np.ndarray, positions_bohr: np.ndarray, atoms: Atoms | None = None
    ) -> Atoms:
        """Make a structure from the cell and the positions that i-PI sends.

        Args:
            cell_bohr: cell vectors as columns, shape (3, 3).
            positions_bohr: shape (N, 3) or (3N,).
            atoms: a copy of the template to update in place; by default a new copy is made.

        Raises:
            QuorumError: the number of atoms differs from that of the template, a number is not
                finite, or the cell is flat.
        """
        atoms = self.atoms.copy() if atoms is None else atoms
        self._move([atoms], [cell_bohr], [positions_bohr])
        return atoms

    def _move(self, batch: Sequence[Atoms], cells_bohr: Arrays, positions_bohr: Arrays) -> None:
        """Set the cells and positions of copies of the template; raises as `structure` does."""
        for sent in positions_bohr:
            if np.size(sent) != 3 * self.n_atoms:
                raise QuorumError(
                    f"{self.template}: the template has {self.n_atoms} atoms but i-PI sent "
                    f"{np.size(sent) // 3}; make it from i-PI's start structure"
                )
        positions = np.array(positions_bohr, dtype=float).reshape(len(batch), self.n_atoms, 3)
        cells = np.array(cells_bohr, dtype=float)
        if not all(np.abs(array).max(initial=0) < LARGEST_BOHR for array in (positions, cells)):
            raise QuorumError(
                "i-PI sent positions or a cell that are not finite: the dynamics has blown up; "
                "shorten the time step"
            )
        previous_cell = b""
        pbc = [False] * 3
        for atoms, cell_A, places_A in zip(batch, cells * BOHR_A, positions * BOHR_A, strict=True):
            atoms.arrays["positions"] = places_A
            atoms.cell.array[:] = cell_A.T
            if cell_A.tobytes() == previous_cell:  # beads have the same cell
                atoms.pbc = pbc
                continue
            # if ASE is the server, it sends zeros for missing cell vectors
            edges = zip(self.atoms.pbc.tolist(), cell_A.T.tolist(), strict=True)
            atoms.pbc = pbc = [self.pbc and (periodic or any(edge)) for periodic, edge in edges]
            check_cell(atoms, "i-PI's structure")
            previous_cell = cell_A.tobytes()

    def compute(self, cells_bohr: Arrays, positions_bohr: Arrays) -> list[Reply]:
        """Evaluate B structures, given by their cells (3, 3) and positions (N, 3) in Bohr.

        Atoms of the first structure that seem to be in another order or unit give a warning.
        Structures that `structure` refuses, and results that are not finite, raise `QuorumError`.
        """
        self._batch += [self.atoms.copy() for _ in range(len(self._batch), len(cells_bohr))]
        structures = self._batch[: len(cells_bohr)]
        self._move(structures, cells_bohr, positions_bohr)
        if not self.start_known:
            self.start_known = True
            self.check_order(structures[0])
            if unit := wrong_unit(structures[0], self.atoms):
                warn(f"i-PI's first structure makes sense only with the {unit}; see <initialize>")
        return self.evaluate(structures)

    def serve(self, cells_bohr: Arrays, positions_bohr: Arrays) -> list[Reply]:
        """Evaluate structures of a run, as `compute` does; `IpiModel` adds extrapolation checks."""
        return self.compute(cells_bohr, positions_bohr)

    def check_order(self, atoms: Atoms) -> None:
        """Warn if i-PI's *atoms* seem to be in another order than those of the template.

        The atoms have the elements of the template, so that only their positions show it. Swaps
        also change the order. After some dynamics, a wrong order is therefore recognised only if
        the template has i-PI's atoms sorted by element.
        """
        numbers = self.atoms.numbers
        places = self.atoms.positions
        n = len(atoms)
        if not places.any():
            return
        if self.atoms.cell.rank == 3 and atoms.cell.rank == 3:  # the cell may have grown or turned
            places = self.atoms.cell.scaled_positions(places) @ np.asarray(atoms.cell)
        i, j, distance = NeighborList(cutoff=NEAR_A, full_list=True).compute(
            np.concatenate([atoms.positions, places]), periodic_box(atoms), atoms.pbc, "ijd"
        )
        is_match = (i < n) & (j >= n)
        site_of_atom = np.full(n, -1)
        site_of_atom[i[is_match]] = j[is_match] - n
        if np.count_nonzero(is_match) != n or len(set(site_of_atom.tolist()) - {-1}) < n:
            return
        elements = numbers[site_of_atom]
        moved = np.flatnonzero(elements != numbers)
        if not moved.size:
            return
        if distance[is_match].max() > SAME_A:
            order = np.argsort(elements, kind="stable")
            steps = np.diff(site_of_atom[order])[np.diff(elements[order]) == 0]
            few = (
                np.count_nonzero(site_of_atom != np.arange(n)) < max(12, n // 4) or len(steps) < 20
            )
            if few or (steps < 0).any():
                return
        atom, expected = (
            f"atom {k} ({self.atoms.symbols[k]})" for k in (moved[0], site_of_atom[moved[0]])
        )
        warn(
            f"{self.template}: i-PI sent the atoms of this template in another order: "
            f"{atom} is where it has {expected}; unless this is by swaps, energies are wrong: make "
            "it from i-PI's start structure"
        )


def committee_extras(prediction: Prediction) -> str:
    """Format the members' results for one structure as i-PI's extras: JSON in atomic units.

    Fields, with the names of i-PI 3 (Litman et al., doi:10.1063/5.0215869): ``committee_pot``
    (K numbers), ``committee_uncertainty`` (the standard deviation of the members with K - 1 in the
    denominator; absent for K = 1), ``committee_force`` (K lists of 3N) and ``committee_virial`` (K
    lists of 9) if the prediction has them, and ``baseline_pot`` and ``wb_mixing`` for a weighted
    baseline (doi:10.1063/5.0036522).

    The mean of ``committee_pot`` is the potential that i-PI sees, except with a weighted baseline.
    Members of a calibrated model are calibrated: ``ffcommittee`` takes ``<alpha>1.0</alpha>``.

    Numbers keep all their digits.
    """
    members_eV = np.asarray(prediction.member_energies_eV, dtype=float)
    extras: dict[str, object] = {"committee_pot": (members_eV / HARTREE_EV).tolist()}
    if len(members_eV) > 1:
        extras["committee_uncertainty"] = float(prediction.spread_eV) / HARTREE_EV
    # ffcommittee joins the lists of its children, and hangs unless they have one entry per member
    if prediction.member_forces_eV_A is not None:
        forces = prediction.member_forces_eV_A * (BOHR_A / HARTREE_EV)
        extras["committee_force"] = forces.reshape(len(forces), -1).tolist()
    if prediction.member_virials_eV is not None:
        virials = prediction.member_virials_eV / HARTREE_EV
        extras["committee_virial"] = virials.reshape(len(virials), 9).tolist()
    if prediction.baseline_energy_eV is not None and prediction.mixing is not None:
        extras["baseline_pot"] = float(prediction.baseline_energy_eV) / HARTREE_EV
        extras["wb_mixing"] = float(prediction.mixing)
    return json.dumps(extras)


@dataclass(eq=False)
class IpiModel(IpiStructures):
    """Committee potential for i-PI, made from the ``<parameters>`` of its driver.

    Raises `QuorumError` if the model or the template cannot be read, or if the model lacks an
    element of the template.
    """

    model: FilePath  # a metatomic file, or the name of a shipped model
    template: FilePath  # a structure file with i-PI's atoms, in the same order
    device: str = "cpu"
    dtype: str | None = None  # float32 or float64; None for that of the model
    extensions: FilePath | None = None  # folder of compiled extensions of the model
    member_forces: bool = False  # put committee_force into the extras
    member_virials: bool = False  # put committee_virial into the extras
    pbc: bool = True  # i-PI always has a cell; False ignores it
    outside: str = "warn"  # when the run leaves the data of the model: warn, stop or ignore
    driven_by: int | Literal["mean"] = "mean"  # or the member that gives the forces, from 0
    collided = False  # whether a warning about atoms that are too close was given
    are_members_due = True  # False at steps whose extras nobody reads
    is_shared = False  # whether other processes on its GPU may use the same copy of the model
    is_watched = False  # whether i-PI's process checks for extrapolation, so `serve` need not

    def __post_init__(self) -> None:
        """Read the template and load the model; warn if it gives no stress."""
        super().__init__(self.template, self.pbc)
        if self.driven_by != "mean" and (self.member_forces or self.member_virials):
            raise QuorumError("driven_by: gives no member_forces or member_virials; leave one out")
        load = load_shared if self.is_shared and self.driven_by == "mean" else load_once
        committee: Any = load(self.model, self.device, self.dtype, self.extensions)
        _warn_once_if_single(committee)
        self.potential: Any = choose_driver(committee, self.driven_by)
        self.potential.check_elements(self.atoms, self.template)
        if not self.potential.has_virial:
            warn(f"{self.model} gives no stress: keep the cell fixed; pressures will be nan")
        self.alarm = alarm_of(self.model, self.potential.data_range, self.outside)
        self.stopped: QuorumError | None = None  # the error with which the alarm ends the run
        self._history = History()
        self._places = Places(_N_PLACES)
        self._n_served = 0
        self._next_look = LOOK_EVERY
        self._last_finding = ""  # of the latest extrapolation check
        self._model_name = self._name_model()
        self._model_field = f'"{MODEL_KEY}": {json.dumps(self._model_name)}'

    def _name_model(self) -> str:
        """Return a description that two clients share only if they give the same energies."""
        order = hashlib.sha256(" ".join(self.atoms.symbols).encode()).hexdigest()[:8]
        conditions = f"template {self.atoms.get_chemical_formula()[:40]} in the order {order}"
        if not self.pbc:
            conditions += ", without a cell"
        if self.driven_by != "mean":
            conditions += f", driven by member {self.driven_by}"
        return name_model(self.model, getattr(self.potential, "digest", ""), conditions)

    def __str__(self) -> str:
        return f"{self.model}, {self.potential.n_members} members, {self.n_atoms} atoms"

    def evaluate(self, structures: Sequence[Atoms]) -> list[Reply]:
        """Evaluate all structures in one call of the model, and return a `Reply` for each.

        The extras contain the energies of the members and the name of the model.
        """
        has_virial = self.potential.has_virial
        replies = []
        self._predictions = predictions = self.potential.evaluate(
            structures,
            virial=has_virial,
            member_forces=self.member_forces,
            member_virials=self.member_virials,
            member_energies=self.are_members_due,
        )
        for atoms, prediction in zip(structures, predictions, strict=True):
            energy_eV, forces_eV_A = prediction.energy_eV, prediction.forces_eV_A
            if not self.collided and np.abs(forces_eV_A).max() >= FORCE_EV_A:
                distances = contacts(atoms)
                if distances.least < NEAREST:
                    self.collided = True
                    text = "the start structure is wrong, or the time step too long"
                    warn(f"{distances.nearest}: {text}")
            virial = prediction.virial_eV if has_virial else np.full((3, 3), np.nan)
            extras = f"{committee_extras(prediction)[:-1]}, {self._model_field}}}"
            replies.append(to_reply(energy_eV, forces_eV_A, virial, extras))
        return replies

    def look_at(self, atoms: Atoms) -> Look:
        """Compare a structure with the range of the training data, and return the findings.

        This gives no warning itself. It must not be called if `alarm` is None.
        """
        assert self.alarm is not None
        if not self.alarm.needs_members:
            return self.alarm.look(atoms, None)
        (prediction,) = self.potential.evaluate(atoms, forces=False, member_energies=False)
        return self.alarm.look(atoms, prediction.atom_member_energies_eV)

    def serve(self, cells_bohr: Arrays, positions_bohr: Arrays) -> list[Reply]:
        """Evaluate structures of a run as `compute` does, and report extrapolation in the extras.

        If extrapolation must stop the run, the reply still goes to i-PI, and the next call raises
        `QuorumError`.
        """
        if self.stopped:
            raise self.stopped
        replies = self.compute(cells_bohr, positions_bohr)
        if self.is_watched or self.potential.data_range is None:
            return replies
        for k, (energy, forces, virial, extras) in enumerate(replies):
            finding = self.alarm and self._finding(self._batch[k], self._predictions[k])
            finding_json = json.dumps(finding) if finding else '""'
            if self._last_finding:  # plain i-PI writes the model, but only at some steps
                marked = mark_outside(self._model_name, self._last_finding)
                extras = extras.replace(self._model_field, f'"{MODEL_KEY}": {json.dumps(marked)}')
            replies[k] = energy, forces, virial, f'{extras[:-1]}, "{OUTSIDE_KEY}": {finding_json}}}'
        return replies

    def _finding(self, atoms: Atoms, prediction: Prediction) -> str:
        """Count a structure, and check it for extrapolation if a check is due.

        Extrapolation gives a warning the first time or, with ``outside=stop``, makes the next
        `serve` raise.

        Args:
            prediction: the model's results for *atoms*.

        Returns:
            The value of `OUTSIDE_KEY` in the extras: a description of the extrapolation, or "" if
            there is none or no check was due.
        """
        assert self.alarm is not None
        self._n_served += 1
        self._places.add(atoms.positions)
        if self._n_served < self._next_look or self.stopped:
            return ""
        if not self._places.are_new():  # the trial of a swap
            return ""
        self._next_look = self._n_served + LOOK_EVERY
        look = self.alarm.look(atoms, prediction.atom_member_energies_eV)
        self._last_finding = look.finding if self._history.is_outside(look) else ""
        if not self._last_finding:
            return ""
        try:
            self.alarm.sound(atoms, look, self._n_served, "evaluation")
        except QuorumError as error:
            self.stopped = error
            return look.finding + STOP + self.alarm.frame_words
        return look.finding

    def warm_up(self) -> None:
        """Evaluate the template, so that all is compiled and loaded before the first step."""
        atoms = self.atoms.copy()
        atoms.pbc = self.pbc and atoms.cell.rank == 3
        for _ in range(2):  # torch optimises a model at its second call
            with suppress(QuorumError):  # the template need not be a good structure
                self.evaluate([atoms])


class ClientModel(IpiModel):
    """The potential of a socket client."""

    is_shared = True


Models = dict[str, IpiModel]  # models of i-PI's force fields, by the name of the force field


@dataclass(eq=False)
class IpiBias(IpiStructures):
    """Bias of a PLUMED input for i-PI, made from the ``<parameters>`` of its driver.

    Raises `QuorumError` if the input or the template cannot be read, and for UNITS NATURAL.
    """

    plumed: FilePath  # the PLUMED input
    template: FilePath  # a structure file with i-PI's atoms
    backend: str | None = None  # native or plumed; None for native if it can read the input
    pbc: bool = True  # i-PI always has a cell; False ignores it

    def __post_init__(self) -> None:
        """Read the template, and open the PLUMED input with the chosen backend."""
        super().__init__(self.template, self.pbc)
        if self.backend is not None:
            one_of("backend", self.backend, BACKENDS)
        self.variables = open_variables(self.plumed, self.backend)
        if self.variables.natural:
            raise QuorumError(f"{self.plumed}: [UNITS] NATURAL: use LENGTH=A ENERGY=eV")

    def __str__(self) -> str:
        return f"{self.plumed} by backend {self.variables.backend}"

    def evaluate(self, structures: Sequence[Atoms]) -> list[Reply]:
        """Evaluate the bias of each structure.

        The extras have the values of all variables in the units of the input, by their names, and
        ``bias`` in Hartree.
        """
        replies = []
        for atoms in structures:
            result = self.variables.evaluate(atoms)
            extras = json.dumps({**result.values, "bias": result.bias / HARTREE_EV})
            # i-PI's cells have vectors as columns, so that its virial is the transpose of ours. It
            # is not symmetric if a variable depends on directions (FCCUBIC).
            replies.append(to_reply(result.bias, result.forces, -result.virial.T, extras))
        return replies
