"""Potentials from ASE calculators, from Python files, and from several potentials side by side."""

import contextlib
import hashlib
import io
import math
import os
import socket
import subprocess
import sys
import threading
import warnings
import weakref
from collections.abc import Iterator, Sequence
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, chemical_symbols, covalent_radii, reference_states
from ase.stress import voigt_6_to_full_3x3_stress

from ..averages.members import describe_copies, find_originals
from ..base.arrays import Array
from ..errors import QuorumError, QuorumWarning, few
from . import member_files
from .alarm import alarm_of
from .data_range import common as common_range
from .devices import check_gpu
from .frozen import Frozen, JoinedFrozen, near_rows
from .known_files import remember, say_first_use
from .mace_batches import MaceBatches, can_batch
from .member_files import CalculatorResults, results_of
from .metatomic_batches import MetatomicBatches
from .potential import Evaluation, Potential, WeightedBaseline
from .processor_time import add_delegated

_LARGE_REFERENCE_EV = 50.0  # beyond any cohesive energy, so that it has core electrons


def find_batches(calculator: Any) -> Any:
    """Return the object whose `calculate_many` gives a calculator's results; None if none does."""
    if can_batch(calculator):
        return MaceBatches(calculator)
    if MetatomicBatches.serves(calculator):
        return MetatomicBatches(calculator)
    return calculator if hasattr(calculator, "calculate_many") else None


class AsePotential(Potential):
    """Potential from an ASE calculator, which may be a committee.

    A committee is recognised by its results ``energy_comm``, ``forces_comm`` and ``stress_comm``
    with one row for each member, as MACE's calculator gives them for several files. The interaction
    range of a calculator is not known.
    """

    species = ()
    interaction_range_A = math.inf

    def __init__(self, calculator: Any):
        self.calculator_ = calculator
        self._source = find_batches(calculator) or calculator
        self.name, offered, self.n_members = member_files.facts_of(calculator)
        self.has_virial = "stress" in offered
        self._suffix = "_comm" if self.n_members > 1 else ""
        if self._suffix and "energy_comm" not in offered:
            raise QuorumError(f"{self.name} gives only the mean of its models; list one for each")

    def calculator(self, outside: str = "warn", members: bool = True) -> Any:
        alarm_of(self.name, self.data_range, outside)  # refuses what it cannot do
        return self.calculator_

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        energies, tables, forces, virials = [], [], [], []
        copies = [atoms.copy() for atoms in structures]  # a copy has no calculator
        for atoms, results in zip(copies, self._results(copies, gradients), strict=True):
            energies.append(self._rows(results, "energy", ()))
            if not self._suffix and results.get("energies") is not None:
                table = np.array(results["energies"], dtype=float).reshape(-1, 1)
                # some calculators leave out a part of the energy here
                if np.allclose(table.sum(axis=0), energies[-1], 1e-5, 1e-5):
                    tables.append(table)
            if gradients:
                forces.append(self._rows(results, "forces", (len(atoms), 3)))
                virials.append(self._virials(results, atoms))

        def gradient(cotangents: Array) -> tuple[list[Array], list[Array]]:
            return (
                [np.tensordot(c, f, 1) for c, f in zip(cotangents, forces, strict=True)],
                [np.tensordot(c, w, 1) for c, w in zip(cotangents, virials, strict=True)],
            )

        all_atoms = tables if len(tables) == len(energies) else None
        return Evaluation(np.stack(energies), all_atoms, gradient)

    def _results(self, structures: list[Atoms], gradients: bool) -> Iterator[CalculatorResults]:
        """Results of each structure. They must be read before the next ones are requested."""
        names = ["energy"]
        if gradients:
            names += ["forces", "stress"] if self.has_virial else ["forces"]
        done = 0
        try:
            for results in results_of(self._source, structures, names):
                yield results
                done += 1
        except QuorumError as error:  # from another Python
            raise QuorumError(f"{self.name}: {error}") from error
        except Exception as error:
            for atoms in structures[done:]:
                self._refuse_unknown_elements(atoms)
            structure = f"a structure of {structures[done].get_chemical_formula()}"
            if hasattr(self._source, "calculate_many") and len(structures) > 1:
                structure = f"one of {len(structures)} structures"
            reason = f"{type(error).__name__}: {error}"
            raise QuorumError(f"{self.name} failed on {structure}: {reason}") from error

    def _refuse_unknown_elements(self, atoms: Atoms) -> None:
        """Raise `QuorumError` if the calculator lists its elements, as MACE does, and lacks one."""
        numbers = getattr(getattr(self.calculator_, "z_table", None), "zs", ())
        known = [chemical_symbols[number] for number in numbers]
        if known and (lacking := sorted(atoms.symbols.species() - {*known})):
            fact = f"{self.name} lacks {' and '.join(lacking)}, and knows {few(known)}"
            raise QuorumError(f"{fact}; correct the elements, or take another model")

    def _rows(self, results: dict[str, Any], name: str, shape: tuple[int, ...]) -> Array:
        """(K, …) results of the members, by the name of the result."""
        if results.get(name + self._suffix) is None:
            raise QuorumError(f"{self.name} does not give {name}, which it declares")
        values = np.array(results[name + self._suffix], dtype=float)
        if values.size != (expected := self.n_members * math.prod(shape)):
            raise QuorumError(
                f"{self.name} gives {values.size} numbers for its {name}, expected {expected}; "
                "let the calculator follow a change of the number of atoms"
            )
        return values.reshape(self.n_members, *shape)

    def _virials(self, results: dict[str, Any], atoms: Atoms) -> Array:
        """(K, 3, 3) virials: −volume · stress for a crystal, and Σ x ⊗ F for a molecule.

        In other cases they are not known, and NaN.
        """
        if not any(atoms.pbc):
            return atoms.positions.T @ self._rows(results, "forces", (len(atoms), 3))
        stress = results.get("stress" + self._suffix)
        if stress is None or not all(atoms.pbc):
            return np.full((self.n_members, 3, 3), np.nan)
        stress = np.asarray(stress, dtype=float)
        if stress.shape[-2:] != (3, 3):  # calculators give six numbers or a matrix
            stress = voigt_6_to_full_3x3_stress(stress)
        return -atoms.get_volume() * stress.reshape(self.n_members, 3, 3)


def mace_calculator(
    path: Path, device: str = "cpu", dtype: str | None = None, head: str | None = None
) -> Any:
    """Calculator of a MACE ``.model`` file, by the package mace-torch."""
    try:
        from mace.calculators import MACECalculator
    except ImportError as error:
        raise QuorumError(f"{path}: needs the package mace-torch ({error}); install it") from error
    check_gpu(device)
    say_first_use(path)
    remember(path)
    more = {} if head is None else {"head": head}
    with warnings.catch_warnings(), contextlib.redirect_stdout(io.StringIO()):
        warnings.simplefilter("ignore")  # torch.load warns
        try:
            calculator = MACECalculator(
                model_paths=str(path), device=device, default_dtype=dtype or "", **more
            )
        except ValueError as error:  # several heads, none of which was chosen
            raise QuorumError(
                f"{path}: {error}; choose a head with `quorum import {path} --head NAME -o "
                'model.pt`, or with head="NAME" of MACECalculator in members.py'
            ) from error
    if head is not None and head not in calculator.available_heads:
        known = ", ".join(calculator.available_heads)
        raise QuorumError(f"{path}: has no head {head}, but {known}")
    return calculator


def has_coarse_references(calculator: Any) -> bool:
    """Return whether a calculator of MACE adds large energies of free atoms in single precision."""
    block = getattr(calculator.models[0], "atomic_energies_fn", None)
    if block is None or block.atomic_energies.element_size() > 4:
        return False
    return bool(block.atomic_energies.abs().max() > _LARGE_REFERENCE_EV)


def separate_references(calculator: Any) -> Any:
    """Return a calculator of one MACE that adds large references in double precision."""
    if not has_coarse_references(calculator):
        return calculator
    in_model = calculator.models[0].atomic_energies_fn.atomic_energies
    of_heads_eV = np.atleast_2d(in_model.double().cpu().numpy())
    head = calculator.available_heads.index(calculator.head) if len(of_heads_eV) > 1 else 0
    references_eV = np.zeros(len(chemical_symbols))
    references_eV[calculator.z_table.zs] = of_heads_eV[head]
    in_model.zero_()
    calculator.references_eV = references_eV
    calculate = calculator.calculate

    def calculate_with_references(*args: Any, **keywords: Any) -> None:
        calculate(*args, **keywords)
        atoms_eV = references_eV[calculator.atoms.numbers]
        terms_eV = {"energy": atoms_eV.sum(), "free_energy": atoms_eV.sum(), "energies": atoms_eV}
        for name in terms_eV.keys() & calculator.results.keys():
            calculator.results[name] = calculator.results[name] + terms_eV[name]

    calculator.calculate = calculate_with_references
    return calculator


def elemental_crystal(number: int) -> Atoms:
    """Crystal or molecule of an element, which defines its zero of energy."""
    from ase.build import bulk  # slow to import

    symbol, state = chemical_symbols[number], reference_states[number] or {}
    if state.get("symmetry") == "diatom":
        return Atoms([symbol] * 2, [[0, 0, 0], [0, 0, state["d"]]], cell=[12.0] * 3, pbc=True)
    if state.get("symmetry") in ("fcc", "bcc", "hcp", "diamond", "sc"):
        return bulk(symbol)
    return bulk(symbol, "fcc", a=2**1.5 * 1.05 * covalent_radii[number])


def joined_gradient(
    parts: Sequence[Evaluation], cotangents: Array
) -> tuple[list[Array], list[Array]]:
    """`Evaluation.gradient` of columns that stand side by side."""
    stops = np.cumsum([part.energies_eV.shape[1] for part in parts])
    factors = zip(parts, np.split(cotangents, stops[:-1], axis=1), strict=True)
    gradients = [part.gradient(own) for part, own in factors if own.any()]
    forces = zip(*(f for f, _ in gradients), strict=True)
    virials = zip(*(w for _, w in gradients), strict=True)
    return [np.sum(f, axis=0) for f in forces], [np.sum(w, axis=0) for w in virials]


class CopiesWarning(QuorumWarning):
    """Some models of a committee have the same energy."""


class JoinedPotential(Potential):
    """Committee whose members are those of several potentials.

    With ``weighting``, the last potential is the baseline, and must have one member. ``offsets_eV``
    (119,), energies per atom by atomic number, are then added to it.

    Members from different codes may have different zeros of energy. If ``aligns`` is set, offsets
    give all members the energy of the first one for the crystal of each element. Without it,
    members that differ by more than 1 eV per atom are refused.
    """

    def __init__(
        self,
        parts: Sequence[Potential],
        weighting: WeightedBaseline | None = None,
        offsets_eV: Array | None = None,
    ):
        for part in parts:
            if part.weighting is not None:
                raise QuorumError(f"{part.name} has a weighted baseline already; add it last")
        self.parts, self.weighting = list(parts), weighting
        self.n_members = sum(p.n_members for p in parts)
        self.offsets_eV = np.zeros((119, self.n_members))  # for each column
        if offsets_eV is not None:
            self.offsets_eV[:, -1] = offsets_eV
        self._compared: set[bytes] = set()  # compositions for which `_compare` was done
        self._seeks_copies = weighting is None
        self._aligned: set[int] = set()  # elements for which `align` was done
        if weighting is not None:
            self.n_members -= 1
            if (n := parts[-1].n_members) != 1:
                raise QuorumError(f"{parts[-1].name} has {n} members; expected a single model")
        closed = [p for p in parts if p.species]
        common = set.intersection(*(set(p.species) for p in closed)) if closed else set()
        if closed and not common:
            known = "; ".join(f"{p.name} knows {' '.join(p.species)}" for p in closed)
            raise QuorumError(f"the models have no element in common: {known}")
        self.species = tuple(sorted(common, key=atomic_numbers.__getitem__))
        self.interaction_range_A = max(p.interaction_range_A for p in parts)
        self.name = " + ".join(p.name for p in parts)
        self.files = tuple(file for p in parts for file in p.files)
        self.has_virial = all(p.has_virial for p in parts)
        is_single = any(getattr(p, "dtype", "") == "float32" for p in parts)
        self.dtype = "float32" if is_single else "float64"  # the precision of the coarsest part
        self.has_remainders = weighting is None and any(p.has_remainders for p in parts)
        self.digest = hashlib.sha256(" ".join(p.digest for p in parts).encode()).hexdigest()
        if len({None if p.charges_e is None else p.charges_e.tobytes() for p in parts}) == 1:
            self.charges_e = parts[0].charges_e
        # also with a baseline, which does not take over where the members agree and are wrong
        self.data_range = common_range([p.data_range for p in (parts[:-1] if weighting else parts)])

    @property
    def member_names(self) -> tuple[str, ...]:
        parts = self.parts[:-1] if self.weighting else self.parts
        names = tuple(name for part in parts for name in part.member_names)
        return names if len({*names}) == self.n_members else ()

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        return self.join(structures, [p.forward(structures, gradients) for p in self.parts])

    def join(self, structures: Sequence[Atoms], parts: Sequence[Evaluation]) -> Evaluation:
        """Return the columns of the committee, from an evaluation of each part."""
        if self._seeks_copies and len(structures[0]) > 1:  # all may agree on a single atom
            self._warn_of_copies(parts)
        if self.aligns:
            self.align(structures)
        elif self.weighting is None:
            self._compare(structures, parts)
        shifts = [self.offsets_eV[atoms.numbers] for atoms in structures]
        energies = np.concatenate([part.energies_eV for part in parts], axis=1)
        energies += [shift.sum(axis=0) for shift in shifts]
        tables = [part.atom_energies_eV for part in parts if part.atom_energies_eV is not None]
        atom_energies = None
        if len(tables) == len(parts):
            rows = zip(*tables, shifts, strict=True)
            atom_energies = [np.concatenate(parts_of, axis=1) + shift for *parts_of, shift in rows]

        return Evaluation(energies, atom_energies, partial(joined_gradient, parts))

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        parts = [p.remainders(structures, gradients) for p in self.parts]
        energies = np.concatenate([part.energies_eV for part in parts], axis=1)
        return Evaluation(energies, None, partial(joined_gradient, parts))

    def _warn_of_copies(self, parts: Sequence[Evaluation]) -> None:
        """Name the models whose first members have equal energies."""
        self._seeks_copies = False
        originals = find_originals(np.transpose([part.energies_eV[:, 0] for part in parts]))
        names = [part.name for part in self.parts]
        if copies := describe_copies(originals, names if len({*names}) == len(names) else ()):
            warnings.warn(f"in the committee, {copies}", CopiesWarning, stacklevel=2)

    def _compare(self, structures: Sequence[Atoms], parts: Sequence[Evaluation]) -> None:
        """Refuse members with different zeros of energy; once for each composition."""
        for s, atoms in enumerate(structures):
            composition = np.bincount(atoms.numbers, minlength=119).tobytes()
            if composition in self._compared:
                continue
            range_eV = float(np.ptp([p.energies_eV[s].mean() for p in parts])) / len(atoms)
            if range_eV > 1.0:  # members that were fitted to the same data differ by far less
                raise QuorumError(
                    f"{self.name}: the members differ by {range_eV:.1f} eV per atom: they have "
                    "other zeros of energy; list them in a Python file with align_energies = True"
                )
            self._compared.add(composition)

    def align(self, structures: Sequence[Atoms]) -> None:
        """Find the offsets of all elements that the members know, or that are in the structures."""
        elements = {atomic_numbers[symbol] for symbol in self.species}
        if not elements:
            elements = set(np.unique(np.concatenate([a.numbers for a in structures])).tolist())
        for number in elements - self._aligned:
            crystal = elemental_crystal(number)
            energies = [p.forward([crystal], False).energies_eV.mean() for p in self.parts]
            shifts = (energies[0] - np.array(energies)) / len(crystal)
            self.offsets_eV[number] = np.repeat(shifts, [p.n_members for p in self.parts])
            self._aligned.add(number)

    def frozen(self, atoms: Atoms) -> Frozen:
        parts = [part.frozen(atoms) for part in self.parts]
        if any(part.near is None for part in parts):
            return Frozen(self, atoms)
        if self.aligns:
            self.align([atoms])
        near = near_rows(atoms, self.interaction_range_A)
        return JoinedFrozen(self, parts, near, self.offsets_eV)


# --- Python files that define members -------------------------------------------------------------


class _OtherPython:
    """Process of another Python that runs a file of members. It ends with this object."""

    def __init__(self, python: str, path: Path):
        ours, theirs = socket.socketpair()
        self.connection = Connection(ours.detach())
        # these variables would lead it to the packages of this Python
        variables = {k: v for k, v in os.environ.items() if k not in ("PYTHONPATH", "PYTHONHOME")}
        command = [python, member_files.__file__, str(theirs.fileno()), str(path.resolve())]
        with theirs:
            try:
                process = subprocess.Popen(  # output of packages goes to stderr
                    command, pass_fds=[theirs.fileno()], env=variables, stdout=2,
                    start_new_session=True,
                )  # fmt: skip
            except OSError as error:
                self.connection.close()
                raise QuorumError(f"{python} cannot be run ({error.strerror})") from error
        self._lock = threading.Lock()  # one request at a time
        weakref.finalize(self, _end, self.connection, process)

    def ask(self, *request: Any) -> Any:
        """Send a request, and return its answer; errors of the other Python raise QuorumError."""
        with self._lock:
            try:
                if request:
                    self.connection.send(request)
                answer, spent_s = self.connection.recv()
            except (EOFError, OSError) as error:
                raise QuorumError("the other Python has ended; does it have ase?") from error
            except BaseException:  # a late answer would be taken for that to the next request
                self.connection.close()
                raise
        add_delegated(spent_s)
        if isinstance(answer, str):
            raise QuorumError(answer)
        return answer


def _end(connection: Connection, process: subprocess.Popen[bytes]) -> None:
    connection.close()
    try:
        process.wait(2)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class _RemoteCalculator(member_files.ManyAtOnce):
    """Calculator that runs in another Python."""

    def __init__(self, python: _OtherPython, number: int, facts: tuple[str, list[str], int]):
        super().__init__()
        self._python, self._number = python, number
        self.title, self.implemented_properties, self.num_models = facts

    def calculate_many(
        self, structures: list[Atoms], properties: list[str]
    ) -> list[CalculatorResults]:
        """Results of each structure, by one request to the other Python."""
        requests = []
        for atoms in structures:
            arrays = {
                "positions": atoms.positions,
                "numbers": atoms.numbers,
                "cell": atoms.cell.array,
                "pbc": atoms.pbc,
                "charges": atoms.get_initial_charges(),
                "magmoms": atoms.get_initial_magnetic_moments(),
                "tags": atoms.get_tags(),
            }
            info = {k: np.asarray(v).tolist() for k, v in atoms.info.items() if _is_plain(v)}
            requests.append({k: np.asarray(v).tolist() for k, v in arrays.items()} | {"info": info})
        answers = self._python.ask(self._number, properties, requests)
        return [{k: np.array(v) for k, v in answer.items()} for answer in answers]


def _is_plain(value: Any) -> bool:
    """True if a value is a text, a number or an array of these, which every Python can read."""
    try:
        return np.asarray(value).dtype.kind in "biufU"
    except ValueError:  # rows of different lengths
        return False


def members_of_file(path: Path) -> tuple[list[Any], bool, list[str]]:
    """Run a Python file that defines the ``members`` of a committee.

    Members are a list of ASE calculators, models of torch-sim and model files; one of these; or a
    function without arguments that returns them. The file can import modules from its own folder.
    If its first line names another Python (``#!/path/of/environment/bin/python``), it runs there,
    and all members are calculators.

    Returns:
        The members, whether the file sets ``align_energies``, and the model files that it uses.

    Raises:
        QuorumError: the file fails, or defines no members.
    """
    with open(path, encoding="utf-8", errors="replace") as file:
        first = file.readline().strip()
    python = first.removeprefix("#!").strip()
    try:
        if python == first or "/env " in python or python == sys.executable:
            with contextlib.redirect_stdout(sys.stderr):  # packages may print
                return member_files.run_file(str(path))
        other = _OtherPython(python, path)
        facts, align, files = other.ask()
        return [_RemoteCalculator(other, k, own) for k, own in enumerate(facts)], align, files
    except QuorumError as error:
        raise QuorumError(f"{path}: {error}") from error
    except Exception as error:
        raise QuorumError(f"{path}: {member_files.problem_of(error, str(path))}") from error
