"""The settings of an i-PI run that an analysis needs: forces, biases, masses and swaps."""

from __future__ import annotations

import re
import xml.etree.ElementTree as ElementTree
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from itertools import permutations
from pathlib import Path
from xml.etree.ElementTree import Element, ParseError, fromstring

import numpy as np

from ...base import tables
from ...base.arrays import Array, Integers
from ...base.elements import ISOTOPES_DA, OF_IPI_DA, has_natural_mass, look_up_mass_Da
from ...base.tables import PathLike, Table
from ...base.text import read_text
from ...base.values import match_name
from ...errors import QuorumError, warn
from ...structures.masses import Masses
from ...units import DALTON_ELECTRON_MASSES
from ..bias import ENSEMBLE_BIAS, Bias, Source
from ..bias_actions import add_biases
from ..conditions import Trait, is_made_of_cubes
from ..plumed import PlumedFacts, read_facts
from ..run import ALLOWED_KT, Run
from ..swaps import SwapHistory, make_history
from .files import (
    MOVING_CELL,
    Force,
    IpiInput,
    IpiSystem,
    last,
    read_ipi_input,
    read_numbers,
    read_own_text,
    read_words,
    system_elements,
)
from .outputs import read_states, replicas_at

# --------------------------------------------------------------------------------------------------
# The biases that acted in a run of i-PI, with the PLUMED inputs of their force fields.


def add_ipi_biases(run: Run, state: IpiSystem, input_path: str) -> Run:
    """Add the biases of a run: PLUMED among its <forces>, and the <bias> of its <ensemble>.

    Args:
        state: the system whose ensemble was sampled.
        input_path: i-PI's input, beside which the PLUMED inputs lie; "" if there is none.
    """
    forces = [force for force in state.forces if force.bias_column]
    column = run.table.get(ENSEMBLE_BIAS)
    if not (forces or state.bias or column):
        return run
    root = fromstring(read_text(input_path, "an input of i-PI")) if input_path else Element("")
    folder = Path(input_path).parent
    systems = [x for x in system_elements(root) if x.get("prefix", "").strip() == state.prefix]
    system = systems[0] if systems else Element("")

    def describe(name: str, parent: str) -> PlumedFacts:
        """Read the PLUMED input of the force field `name`, and note if it acts on each bead.

        `parent` is the XML path at which the system lists it: "forces" or "ensemble/bias".
        """
        facts = _read_force_field(root, name, folder, may_update=parent != "forces")
        own = (x for x in system.findall(f"{parent}/force") if _get(x, "forcefield") == name)
        force = next(own, Element(""))
        is_on_beads = run.n_beads > 1 and _get(force, "nbeads") != "1"
        return replace(facts, is_on_beads=is_on_beads)

    biases = []
    for force in forces:
        inputs = [replace(describe(force.name, "forces"), weight=force.weight)]
        biases.append(_make_bias(f"PLUMED ({force.name})", force.bias_column, True, inputs))
    inputs = []
    for entry in state.bias:  # "plumed", or with a weight "0.5 plumed"
        weighted = re.fullmatch(r"(-?\d[\d.e+-]*) (.*)", entry)
        weight, name = weighted.groups() if weighted else (1.0, entry)
        inputs.append(replace(describe(name, "ensemble/bias"), weight=float(weight)))
    if column.values.any() if column else inputs:
        name = f"the bias of <ensemble> ({', '.join(state.bias) or ENSEMBLE_BIAS})"
        biases.append(_make_bias(name, ENSEMBLE_BIAS, False, inputs))
    if inputs and all(facts.is_read or not facts.is_updated for facts in inputs):
        run = replace(run, traits=run.traits - {Trait.GROWING_BIAS})  # the inputs tell what grows
    return add_biases(run, biases)


def _make_bias(name: str, column: str, in_energies: bool, inputs: list[PlumedFacts]) -> Bias:
    """Build a `Bias` that is the weighted sum of the PLUMED `inputs`.

    `name` is for messages, `column` has its energy, and `in_energies` says whether the energies of
    the run include it.
    """
    parts = [f"{facts.weight:g} × {facts.digest or facts.file}" for facts in inputs]
    return Bias(name, column, in_energies, " + ".join(parts), Source.IPI, tuple(inputs))


def _read_force_field(root: Element, name: str, folder: Path, may_update: bool) -> PlumedFacts:
    """Read the PLUMED input of a force field; without PLUMED, return facts marked as unread.

    `name` is that of a force field in the <simulation> `root`, whose files lie in `folder`.
    `may_update` says that it is a bias, which a metad <smotion> can make grow with time.
    """
    fields = (x for x in root if x.tag.startswith("ff") and _get(x, "name") == name)
    field = next(fields, Element(""))
    if field.tag == "ffplumed":
        file = (
            read_own_text(last(field, "plumed_dat"))
            or read_own_text(last(field, "plumeddat"))
            or "plumed.dat"
        )
        motions = (x for x in root.iter() if _get(x, "mode") == "metad")
        updated = {x for motion in motions for x in read_words(last(motion, "metad/metaff"))}
        return replace(read_facts(file, folder), is_updated=may_update and name in updated)
    own = re.search(r"\bplumed\s*[:=]\s*([^\s,}]+)", read_own_text(last(field, "parameters")))
    if own and field.tag == "ffdirect":  # the driver of this package
        return read_facts(own[1], folder)
    return PlumedFacts(name, is_updated=False)


def _get(element: Element, attribute: str) -> str:
    """Return an attribute of an XML element without surrounding blanks; "" if it is missing."""
    return element.get(attribute, "").strip()


# --------------------------------------------------------------------------------------------------
# Find the force of an i-PI input whose members a run has written, and how they are weighted.

# rounding: 9 printed digits, i-PI's eV (9e-8 off CODATA), and models in single precision
RELATIVE_DIGITS = 3e-7


def find_owners(run: Run, forces: Sequence[Force]) -> list[Force]:
    """Return the forces that may have written the member energies; they share one weight.

    Raises `QuorumError` if the columns do not tell forces of different weights apart, or if they
    contradict the weights.
    """
    _check_weights(run, forces)
    # a force with a negative weight is the cheap one of multiple time stepping
    owners = [force for force in forces if force.has_members and force.weight > 0]
    if len({(force.weight, force.baseline_eV) for force in owners}) < 2:
        return owners
    mean_eV = run.energies_eV.mean(axis=1)
    fitting = []
    unknown = []
    for force in owners:
        energy_eV = _find_unweighted_eV(run, force)
        if energy_eV is None:
            unknown.append(force)
        elif _is_same(run, energy_eV, mean_eV):
            fitting.append(force)
    if len(fitting or unknown) == 1:
        return fitting or unknown
    names = " or ".join(force.name for force in owners)
    columns = ", ".join(force.part for force in owners)
    raise QuorumError(
        f"{run.committee_paths[0]}: may be of {names}, whose weights differ; add {columns} to "
        "<properties>, or take the other force out of a copy of the input and give --driven-by "
        "potential"
    )


def _check_weights(run: Run, forces: Sequence[Force]) -> None:
    """Raise `QuorumError` if the forces' raw energies, weighted, do not sum to the potential.

    Nothing is checked for a single force, for forces whose members i-PI sums, or if a column
    pot_component_raw is missing.
    """
    names = [_name_raw_column(force) for force in forces]
    if len(forces) < 2 or any(x.summed for x in forces) or not all(map(run.table.has, names)):
        return
    raw_eV = np.column_stack([run.table.energy_eV(name) for name in names])
    if not _is_same(run, raw_eV @ [x.weight for x in forces], run.table.energy_eV("potential")):
        weights = ", ".join(f"{force.weight:g}" for force in forces)
        raise QuorumError(
            f"{run.table.path}: {', '.join(names)} with the weights {weights} do not add up to the "
            "column potential; give the input of this run, with its own weights"
        )


def _name_raw_column(force: Force) -> str:
    """Return the name of the column with a force's unweighted energy, "pot_component_raw(N)"."""
    return force.part.replace("(", "_raw(")


def _find_unweighted_eV(run: Run, force: Force) -> Array | None:
    """Return the energy (n,) of a force without its weight; None if no column has it."""
    if run.table.has(_name_raw_column(force)):
        return run.table.energy_eV(_name_raw_column(force))
    return run.table.energy_eV(force.part) / force.weight if run.table.has(force.part) else None


def _is_same(run: Run, energy_eV: Array, other_eV: Array) -> bool:
    """Return whether two energies (n,) differ by no more than a constant and rounding."""
    allowed_eV = 0.1 * ALLOWED_KT * run.kT_eV + RELATIVE_DIGITS * np.abs(other_eV).max()
    return bool(np.std(energy_eV - other_eV) <= allowed_eV)


def average_orientations(energies_eV: Array, table: Table, forces: Sequence[Force]) -> Array:
    """Average the member energies over the orientations of <ffrotations>.

    The weights of its grid are fitted so that the mean of the members gives the energy of the
    force.

    Args:
        energies_eV: shape (n_frames, n_orientations, n_members).
        table: the properties of the same frames.
        forces: all forces of the system.

    Returns:
        The energies in eV, shape (n_frames, n_members).

    Raises:
        QuorumError: there are over two orientations, and `table` lacks the energy of the force.
    """
    if energies_eV.shape[1] == 1:
        return energies_eV[:, 0]
    equal_eV = energies_eV.mean(axis=1)
    if energies_eV.shape[1] == 2:  # a structure and its inversion
        return equal_eV
    owner = next((x for x in forces if x.has_members and x.weight > 0), None)
    name = owner.part if owner and len(forces) > 1 else "potential"
    if not table.has(name):
        raise QuorumError(
            f"{table.path}: the weights of the orientations of <ffrotations> follow from the "
            f"column {name}, which it lacks; {table.how_to_add.format(name)}"
        )
    deviations_eV = energies_eV - equal_eV[:, None]
    missing_eV = table.energy_eV(name) / (owner.weight if owner else 1.0) - equal_eV.mean(axis=1)
    terms_eV = deviations_eV.mean(axis=2)
    left, sizes_eV, right = np.linalg.svd(terms_eV - terms_eV.mean(axis=0), full_matrices=False)
    # differences that rounding hides do not tell weights apart, and keep equal ones
    is_seen = sizes_eV > RELATIVE_DIGITS * np.abs(equal_eV).max() * np.sqrt(len(equal_eV))
    weights = (
        (missing_eV - missing_eV.mean()) @ left[:, is_seen] / sizes_eV[is_seen] @ right[is_seen]
    )
    return np.asarray(equal_eV + np.einsum("nmk,m->nk", deviations_eV, weights))


# --------------------------------------------------------------------------------------------------
# The masses of a run of i-PI, from its input or its RESTART file.

_ISOTROPIC = ("isotropic", "stochastic-rescaling")  # modes of barostats
_MOST_INPUTS = 50
_Particles = tuple[list[str], list[float]]  # names, and masses in Da


def masses_of_input(path: PathLike, prefix: str) -> Masses:
    """Read the masses of the atoms that are isotopes or lack their natural mass.

    The result is empty if the input or the start file cannot be read.

    Args:
        path: i-PI's input or RESTART file.
        prefix: that of the <system>; the first system is taken if none has this prefix.
    """
    with suppress(QuorumError, ElementTree.ParseError, ValueError, LookupError):
        names, masses_Da = _read_particles(Path(path), prefix)
        pairs = enumerate(zip(names, masses_Da, strict=True))
        own = {
            k: mass
            for k, (name, mass) in pairs
            if name in OF_IPI_DA
            or name in ISOTOPES_DA
            or not has_natural_mass(mass, look_up_mass_Da(name))
        }
        return Masses(str(path), own)
    return Masses()


def has_fixed_shape(path: PathLike, prefix: str) -> bool:
    """Return whether an isotropic barostat scales a cell that is not made of cubes.

    `path` and `prefix` choose the input and its <system>, as for `masses_of_input`.
    """
    with suppress(QuorumError, ElementTree.ParseError, ValueError, LookupError):
        system = _find_system(Path(path), prefix)
        moving = (x for x in system.iter("dynamics") if x.get("mode") in MOVING_CELL)
        if any(last(x, "barostat").get("mode") in _ISOTROPIC for x in moving):
            return not _starts_in_cubes(system, Path(path).parent)
    return False


def _starts_in_cubes(system: Element, folder: Path) -> bool:
    """Return whether the initial cell of a <system> is a cube or an orthogonal block of cubes.

    The cell is read from the input, or else from the start file that it names in `folder`.
    """
    from ...structures.trajectory import Trajectory

    numbers = read_numbers(last(system, "cell")) or read_numbers(last(system, "initialize/cell"))
    file = last(system, "initialize/file")
    path = folder / read_own_text(file)
    if not numbers and file.get("mode", "chk").strip() == "chk":
        numbers = read_numbers(last(_find_system(path, None), "cell"))
    elif not numbers:
        start = Trajectory(path)
        start.needs_steps = False
        return is_made_of_cubes(start.first().cells[0])
    if len(numbers) == 9:
        return is_made_of_cubes(np.reshape(numbers, (3, 3)).T)
    return np.allclose(numbers[3:], 90) and is_made_of_cubes(np.diag(numbers[:3]))


def masses_beside(trajectory: PathLike) -> Masses:
    """Read the masses for a trajectory from the RESTART, or else the inputs, in its folder.

    Only files that name this trajectory count. The result is empty if they disagree.
    """
    path = Path(trajectory)
    for inputs in ([path.with_name("RESTART")], sorted(path.parent.glob("*.xml"))[:_MOST_INPUTS]):
        if found := [
            masses for file in inputs for masses in _read_masses_if_it_writes(file, path.name)
        ]:
            return found[0] if all(x.of_atoms == found[0].of_atoms for x in found) else Masses()
    return Masses()


def find_writing_inputs(trajectory: PathLike) -> list[IpiInput]:
    """Return the inputs beside a trajectory that name it as their output."""
    path = Path(trajectory)
    files = sorted(path.parent.glob("*.xml"))[:_MOST_INPUTS]
    return [inputs for file in files for inputs in _read_if_it_writes(file, path.name)]


def _read_if_it_writes(path: Path, name: str) -> Iterator[IpiInput]:
    """Yield the i-PI input at `path` if it writes positions to a file called `name`.

    Nothing is yielded for another input, or for a file that is no readable input.
    """
    with suppress(QuorumError):  # another kind of file
        inputs = read_ipi_input(path)
        stems = [inputs.file(stem, inputs.system_of(name)).name for stem in inputs.positions]
        if name.startswith(tuple(stem + mark for stem in stems for mark in "_.")):
            yield inputs


def _read_masses_if_it_writes(path: Path, name: str) -> Iterator[Masses]:
    """Yield the masses of the system of the i-PI input `path` that writes the file `name`."""
    with suppress(QuorumError):
        for inputs in _read_if_it_writes(path, name):
            yield masses_of_input(path, inputs.system_of(name).prefix)


def _find_system(path: Path, prefix: str | None) -> Element:
    """Return the <system> with this prefix in the input at `path`, or else its first system."""
    systems = system_elements(ElementTree.fromstring(read_text(path, "an input of i-PI")))
    return next((x for x in systems if x.get("prefix", "").strip() == prefix), systems[0])


def _read_particles(path: Path, prefix: str | None = None) -> _Particles:
    """Return the names and masses in Da of the atoms of a system, as i-PI initialises them.

    `path` is an input, and `prefix` chooses its <system>. With None, `path` is a checkpoint, and
    only the <beads> of its first system are read.
    """
    system = _find_system(path, prefix)
    names = read_words(last(system, "beads/names"))
    masses_Da = _read_masses_Da(last(system, "beads/m"))
    for element in last(system, "initialize") if prefix is not None else ():
        if element.tag not in ("file", "masses", "labels"):
            continue
        mode = element.get("mode", "chk").strip()
        if mode != "manual":
            new = _read_start_file(path.parent / read_own_text(element), mode)
        elif element.tag == "labels":
            new = read_words(element), []
        else:
            new = [], _read_masses_Da(element)
        index = int(element.get("index", -1))
        part = slice(None) if index < 0 else slice(index, index + 1)
        if element.tag != "masses":
            names[part] = new[0]
        if element.tag != "labels":
            masses_Da[part] = new[1]
    return names, masses_Da


def _read_masses_Da(element: Element) -> list[float]:
    """Return the masses of an XML array in Da; without units='dalton' it has atomic units."""
    is_dalton = element.get("units", "").strip().lower() == "dalton"
    return [mass / (1 if is_dalton else DALTON_ELECTRON_MASSES) for mass in read_numbers(element)]


def _read_start_file(path: Path, mode: str) -> _Particles:
    """Return the names and masses in Da of the atoms in a start file of i-PI's format `mode`.

    Only the modes "ase" and "chk" read masses; "xyz" and "pdb" take i-PI's defaults.
    """
    from ...structures.trajectory import Trajectory

    if mode == "chk":
        return _read_particles(path)
    if mode == "pdb":
        lines = read_text(path, "a PDB file").partition("\nEND")[0].splitlines()
        return _with_default_masses(
            [x[12:16].strip() for x in lines if x.startswith(("ATOM", "HETATM"))]
        )
    trajectory = Trajectory(path, cell=())
    trajectory.needs_steps = False
    first = trajectory.first()
    names = [first.elements[kind] for kind in first.species[0]]
    if mode == "xyz":
        return _with_default_masses(names)
    return names, first.masses_Da[0].tolist()


def _with_default_masses(names: list[str]) -> _Particles:
    """Return the atom `names` together with the masses in Da that i-PI gives them by default."""
    return names, [OF_IPI_DA.get(name) or look_up_mass_Da(name) for name in names]


# --------------------------------------------------------------------------------------------------
# The accepted swaps of a run of `quorum i-pi`, from the table that each system writes.

_ACCEPTED = "_accepted"  # ends the column of a pair of elements


def read_swaps(inputs: IpiInput, own: IpiSystem, folder: Path) -> SwapHistory | None:
    """Read the accepted swaps of a system, and of the systems that it exchanges replicas with.

    Args:
        own: the system whose run is read.
        folder: where `quorum i-pi` has written its tables of swaps.

    Returns:
        The history of the swaps; None without swaps, or without readable tables.
    """
    if not own.swapping or not (n_atoms := _count_atoms(inputs, own)):
        return None
    history = read_states(folder / Path(inputs.replicas).name) if inputs.exchange else None
    chains = []
    for index, system in enumerate(inputs.systems if history else [own]):
        path = folder / inputs.file(inputs.swaps, system).name
        if not path.is_file():
            continue
        try:
            steps, accepted = _read_table(path.absolute(), path.stat().st_mtime_ns)
        except QuorumError as error:  # the averages do not need this file
            warn(f"left out: {error}")
            return None
        counts: dict[str, Array] = {}
        for pair in permutations(n_atoms, 2):
            key = "-".join(pair) + _ACCEPTED
            if key not in accepted:
                continue
            for name in pair:
                counts[name] = counts.get(name, 0.0) + accepted[key] / n_atoms[name]
        replicas = replicas_at(history, system, index, steps - 1)  # a row follows its exchange
        chains.append((steps, np.zeros_like(steps) if replicas is None else replicas, counts))
    return make_history(chains)


def count_all_atoms(inputs: IpiInput, system: IpiSystem) -> int | None:
    """Count the atoms of a system in its trajectory or start file; None if neither can be read."""
    with suppress(QuorumError, ParseError, ValueError, LookupError):
        return (
            inputs.n_atoms(system)
            or len(_read_particles(Path(inputs.path), system.prefix)[0])
            or None
        )
    return None


def _count_atoms(inputs: IpiInput, system: IpiSystem) -> dict[str, float]:
    """Count the atoms of each element that may swap in a system, from its start file.

    Without that file, the elements get equal shares of the atoms in the trajectory. The result is
    empty if neither can be read.
    """
    with suppress(QuorumError, ParseError, ValueError, LookupError):
        counts = Counter(_read_particles(Path(inputs.path), system.prefix)[0])
        names = [match_name(name, set(counts)) or name for name in system.swapping]
        if all(name in counts for name in names):
            return {name: counts[name] for name in names}
    n_atoms = inputs.n_atoms(system)
    return dict.fromkeys(system.swapping, n_atoms / len(system.swapping)) if n_atoms else {}


@lru_cache(maxsize=128)  # each state of an exchange needs the tables of all
def _read_table(path: Path, changed_ns: int) -> tuple[Integers, dict[str, Array]]:
    """Read the steps and the columns "A-B_accepted" from a table of swaps of `quorum i-pi`.

    `changed_ns` is the file's time of modification, and only keeps the cache up to date. Raise
    `QuorumError` if no rows fit the header.
    """
    comments, rows = tables.read_rows(path, "`quorum i-pi`")
    names = next((x[1:] for x in map(str.split, comments) if x[1:2] == ["step"]), [])
    if not rows.size or len(names) != rows.shape[1]:
        raise QuorumError(
            f"{path}: has no rows that fit its header, expected the swaps of `quorum i-pi`; "
            "put the file back from a copy"
        )
    steps = tables.whole_numbers(path, "step", rows[:, 0])
    kept = tables.current_branch(steps)
    return steps[kept], {x: rows[kept, k] for k, x in enumerate(names) if x.endswith(_ACCEPTED)}
