"""Read the input and RESTART files of i-PI 3.3, which need not be installed."""

import glob
import math
import re
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from xml.etree.ElementTree import Element

import numpy as np

from ...base import tables
from ...base.elements import atomic_number
from ...base.reasons import Reason
from ...base.tables import PathLike
from ...base.text import read_text
from ...errors import QuorumError
from ...units import ATOMIC_TIME_FS, IPI_UNITS, ipi_unit
from ..conditions import Trait, broken_conditions
from ..sampling import EDGES, Sampling
from ..support import DIRECT_FORCES, Unsupported
from .fields import find_unsupported

# motions that sample an ensemble, or take its frames from elsewhere
_SAMPLING = tuple("dynamics constrained_dynamics planetary atomswap alchemy replay dummy".split())
_RAMPS = {"t_ramp": "temperature", "p_ramp": "pressure"}
MOVING_CELL = ("npt", "nst", "scnpt")
_WHITE_NOISE = ("langevin", "pile_l", "ffl")  # thermostats of each atom with one time, <tau>
_DAMPING = (*_WHITE_NOISE, "gle", "nm_gle", "nm_gle_g", "cl")  # all thermostats of each atom
# force fields whose extras may have committee_pot
_WITH_MEMBERS = ("", "ffsocket", "ffmpi", "ffcommittee", "ffrotations", "ffcavphsocket", "ffdirect")


@dataclass(frozen=True)
class Force:
    """One <force> of a system."""

    name: str  # name of its force field
    weight: float  # factor on the member energies in the extras file
    has_members: bool  # it can write member energies
    bias_column: str  # column with the energy of PLUMED; "" for other force fields
    baseline_eV: float | None  # <baseline_uncertainty> of an ffcommittee
    summed: bool  # i-PI adds its weighted members to those of other forces
    part: str  # column with its part of the potential energy
    model: str  # file that an <ffdirect> names, or ""
    is_driven_by_member: bool = False  # its energy is not the mean of its members
    has_clients: bool = False  # it is an <ffsocket>
    is_on_centroid: bool = False  # it has one bead


@dataclass(frozen=True)
class IpiSystem:
    """Settings of one <system> of an i-PI input; None where the input does not state them."""

    prefix: str = ""  # prefix of its files: "T300" in T300_simulation.out
    temperature_K: float | None = None
    timestep_fs: float | None = None
    n_beads: int | None = None
    pressure_bar: float | None = None
    constant_volume: bool | None = None
    forces: tuple[Force, ...] = ()
    bias: tuple[str, ...] = ()  # force fields in <bias>, with weights other than 1
    ramps: tuple[str, ...] = ()  # "temperature" or "pressure", if that changes during the run
    problem: str = ""  # why it samples no ensemble, or ""
    doubt: Reason | None = None  # why its ensemble may not be canonical
    damped: bool = False  # a thermostat acts on each atom
    damping_time_fs: float | None = None  # its time
    traits: frozenset[Trait] = frozenset()
    n_held: float = field(default=0.0, compare=False)  # as in `Run`
    swapping: tuple[str, ...] = field(default=(), compare=False)  # likewise
    sampling: Sampling = field(default=Sampling(), compare=False)
    has_atomswap: bool = field(default=False, compare=False)
    has_gle: bool = field(default=False, compare=False)  # a thermostat has momenta of its own


@dataclass(frozen=True)
class IpiInput:
    """Settings in an i-PI input; the defaults stand for no input.

    Names of files are without the prefix of a system.
    """

    path: str = ""
    systems: tuple[IpiSystem, ...] = (IpiSystem(),)  # including those of a <system_template>
    properties: dict[str, list[str]] = field(default_factory=dict)  # columns of each file
    committee: tuple[str, ...] = ()  # files of `committee_pot` extras, without the bead
    exchange: str = ""  # file of i-PI's replica exchange; "" without any
    replicas: str = ""  # file of `quorum i-pi` with the replica in each state
    positions: tuple[str, ...] = ()  # files of positions, without bead and ending
    swaps: str = ""  # file of `quorum i-pi` with the counts of swaps

    @property
    def main(self) -> str | None:
        """The only properties file, or the only one with the potential energy."""
        names = [*self.properties]
        if len(names) > 1:
            potential = re.compile(r"potential\W*($|{)")
            names = [name for name in names if any(map(potential.match, self.properties[name]))]
        return names[0] if len(names) == 1 else None

    def system_of(self, file: PathLike) -> IpiSystem:
        """Find the system that wrote a file by the prefix of its name; `IpiSystem()` if unknown."""
        own = [s for s in self.systems if s.prefix and Path(file).name.startswith(s.prefix + "_")]
        if own:
            return max(own, key=lambda system: len(system.prefix))
        return self.systems[0] if len(self.systems) == 1 else IpiSystem()

    def n_atoms(self, system: IpiSystem) -> int | None:
        """Read the number of atoms from the trajectory of a system; None without a trajectory."""
        for trajectory in self.list_trajectories(system):
            with open(trajectory, "rb") as lines:
                first = lines.readline().strip()
            if first.isdigit():
                return int(first)
        return None

    def list_trajectories(self, system: IpiSystem) -> list[Path]:
        """Return the first XYZ file of each output with the positions of a system."""
        stems = (self.file(name, system) for name in self.positions)
        files = (sorted(x.parent.glob(f"{glob.escape(x.name)}[._]*xyz")) for x in stems)
        return [own[0] for own in files if own]

    def file(self, name: str, system: IpiSystem) -> Path:
        """Return the path of the output `name` of a system, with its prefix, beside the input."""
        return Path(self.path).parent / (f"{system.prefix}_{name}" if system.prefix else name)


def read_ipi_input(path: PathLike) -> IpiInput:
    """Read an i-PI input or RESTART file; raises `QuorumError` for another or a damaged file."""
    content = read_text(path, "an input of i-PI")
    try:
        return _read(str(path), content)
    except (ElementTree.ParseError, ValueError) as error:
        raise QuorumError(f"{path}: cannot be read as an input of i-PI ({error})") from error


# these functions raise ValueError, to which `read_ipi_input` adds the path


def _read(path: str, content: str) -> IpiInput:
    """Parse `content`, the XML text of the i-PI input or RESTART file at `path`.

    Raise `ValueError` or `ElementTree.ParseError` if it is no valid input.
    """
    root = ElementTree.fromstring(content)
    if root.tag != "simulation":
        raise ValueError(f"got <{root.tag}>, expected <simulation>, the input of i-PI")
    for element in root.iter():
        element.attrib.update({key: value.strip() for key, value in element.items()})
    systems = system_elements(root)
    force_fields = {e.get("name", ""): e for e in root if e.tag.startswith("ff")}
    output = last(root, "output")
    if root.find("output") is None:  # i-PI's default
        ElementTree.SubElement(output, "properties", filename="md")
    prefix = output.get("prefix", "i-pi")
    prefix = f"{prefix}." if prefix else ""
    committee = tuple(
        prefix + element.get("filename", "traj")
        for element in output.findall("trajectory")
        if element.get("extra_type", "") == "committee_pot" and read_own_text(element) == "extras"
    )
    positions = tuple(
        prefix + element.get("filename", "traj")
        for element in output.findall("trajectory")
        if read_own_text(element).startswith(("positions", "x_centroid"))
    )
    shared = [*find_unsupported(root, skipped=("system", "system_template"))]
    states = [_system(element, force_fields) for element in systems]
    learning = re.search(r"<\?quorum-swaps\b[^>]*\blearn=[\"']\s*(\d+)", content)
    for k, state in enumerate(states):
        learned_at = int(learning[1]) if learning and state.has_atomswap else 0
        sampling = replace(state.sampling.add_unsupported(shared), learned_at=learned_at)
        states[k] = replace(state, sampling=sampling)
    exchange = replicas = ""
    for element in _flattened(last(root, "smotion")):
        if element.get("mode") == "metad":
            grows = frozenset({Trait.GROWING_BIAS})
            (doubt,) = broken_conditions("", grows, (), has_members=False)
            states = [replace(x, doubt=doubt, traits=x.traits | grows) for x in states]
        if element.get("mode") == "remd":
            exchange = prefix + (read_own_text(last(element, "remd/swapfile")) or "remd_idx")
            replicas = prefix + _file_of("remd", content)
            # a RESTART has the ensembles after the exchanges
            order = read_numbers(last(element, "remd/repindex"))
            if sorted(order) == list(range(len(states))):
                by_index = dict(zip(order, states, strict=True))
                states = [replace(by_index[k], prefix=x.prefix) for k, x in enumerate(states)]
    properties = {
        prefix + x.get("filename", "out"): read_words(x) for x in output.findall("properties")
    }
    files = exchange, replicas, positions, prefix + _file_of("swaps", content)
    return IpiInput(path, tuple(states), properties, committee, *files)


def _file_of(task: str, content: str) -> str:
    """Return the `filename` of the instruction <?quorum-TASK …?> in the XML text `content`.

    `task` is "remd" or "swaps", and is also the default name. The result has no output prefixes.
    """
    named = re.search(rf"<\?quorum-{task}\b[^>]*\bfilename=[\"']([^\"']+)", content)
    return named[1] if named else task


def system_elements(root: Element) -> list[Element]:
    """Return each <system> of the <simulation> `root`, including instances of templates."""
    systems: list[Element] = []
    for element in root:
        systems += [element] if element.tag == "system" else _instances(element)
    return systems


def _instances(template: Element) -> list[Element]:
    """Expand a <system_template> into one <system> per <instance>; other elements give none."""
    pattern = template.find("template/system")
    if template.tag != "system_template" or pattern is None:
        return []
    labels = read_words(last(template, "labels"))
    text = ElementTree.tostring(pattern, encoding="unicode")
    systems = []
    for instance in template.findall("instance"):
        words, filled = read_words(instance), text
        if len(words) != len(labels):
            raise ValueError(f"<instance>: got {len(words)} words, expected {len(labels)}")
        # in this order, as i-PI does: a label may be the beginning of another
        for label, word in sorted(zip(labels, words, strict=True), reverse=True):
            filled = filled.replace(label, word)
        systems.append(ElementTree.fromstring(filled))
    return systems


def _system(element: Element, force_fields: dict[str, Element]) -> IpiSystem:
    """Read the settings of one <system>; `force_fields` has the <ff…> elements by their names."""
    ensemble = last(element, "ensemble")
    motions = _flattened(last(element, "motion"))
    modes = [motion.get("mode", "") for motion in motions]
    dynamics = [
        inner
        for motion, mode in zip(motions, modes, strict=True)
        if mode.endswith("dynamics") and (inner := motion.find(mode)) is not None
    ]
    ensembles = [part.get("mode") or "nve" for part in dynamics]
    timesteps = [_read_quantity(part, "timestep", "time") or ATOMIC_TIME_FS for part in dynamics]
    others = [mode for mode in modes if mode and mode not in (*_SAMPLING, *_RAMPS)]
    fields = [force.get("forcefield", "") for force in element.findall("forces/force")]
    problem = f"<motion mode='{others[0]}'> samples no ensemble" if others else ""
    heated = [*map(_has_thermostat, dynamics)]
    isolated = [mode == "nve" or not bath for mode, bath in zip(ensembles, heated, strict=True)]
    if ensembles and all(isolated) and not {"atomswap", "alchemy"} & set(modes):
        without = " without a <thermostat>" if ensembles[0] != "nve" else ""
        problem = f"<dynamics mode='{ensembles[0]}'> runs at constant energy{without}"
    if {"sc", "scnpt"} & set(ensembles):
        problem = "<dynamics mode='sc'> gives beads unequal weights, also in averages"
    if any(force_fields[name].tag == "ffdmd" for name in fields if name in force_fields):
        problem = "<ffdmd> drives the system by a force that changes with time"
    if any(weight != 1 for weight in read_numbers(last(ensemble, "hamiltonian_weights"))):
        problem = "<hamiltonian_weights> act on energies and exchanges, but on no force of i-PI"
    beads = [last(element, tag).get("nbeads", "") for tag in ("initialize", "beads")]
    n_beads = next((int(part) for part in beads if part.isdecimal() and int(part)), None)
    traits = {trait for part in dynamics for trait in _traits_of(part, n_beads or 1)}
    held = (last(x, key) for x in motions for key in ("fixatoms", "fixatoms_dof"))
    if any(x.get("mode") == "file" or read_words(x) for x in held):
        traits.add(Trait.HELD_ATOMS)
    if "constrained_dynamics" in modes:
        traits.add(Trait.CONSTRAINTS)
    doubts = broken_conditions("", frozenset(traits), (), has_members=True)
    if {"atomswap", "alchemy"} & set(modes):
        traits.add(Trait.SWAPS)
    swaps = (x for x in motions if x.get("mode") in ("atomswap", "alchemy"))
    swapping = [name for x in swaps for name in read_words(last(x, f"{x.get('mode')}/names"))]
    return IpiSystem(
        element.get("prefix", ""),
        _read_quantity(ensemble, "temperature", "temperature"),
        sum(timesteps) or None,
        n_beads,
        _pressure(ensemble, "nst" in ensembles),
        not set(ensembles) & set(MOVING_CELL) if ensembles else None,
        tuple(_forces(element, force_fields)),
        tuple(_bias(ensemble)),
        tuple(_RAMPS[mode] for mode in modes if mode in _RAMPS),
        problem,
        next(iter(doubts), None),
        *_damping(dynamics),
        frozenset(traits),
        _count_fixed_degrees(motions),
        tuple(dict.fromkeys(swapping)),
        _describe_sampling(element, modes, dynamics).add_unsupported(
            _find_direct_forces(element, force_fields)
        ),
        "atomswap" in modes,
        any("gle" in x.get("mode", "") for part in dynamics for x in part.iter("thermostat")),
    )


def _find_direct_forces(system: Element, force_fields: dict[str, Element]) -> list[Unsupported]:
    """Return a finding if a <system> uses forces that are not the gradient of the energy.

    Such `non_conservative` forces are accepted if their weights sum to 0, as when the outer level
    of a multiple time step subtracts them. The list is then empty, as it is without such forces.
    """
    total = 0.0
    for force in system.findall("forces/force"):
        field = force_fields.get(force.get("forcefield", ""), Element(""))
        parameters = read_own_text(last(field, "parameters"))
        if re.search(r"""\bnon_conservative\s*[:=]\s*["']?(true|1)\b""", parameters, re.IGNORECASE):
            levels = read_numbers(last(force, "mts_weights")) or [1.0]
            total += tables.number(force.get("weight", "1")) * sum(levels)
    return [DIRECT_FORCES] if abs(total) > 1e-9 else []


def _describe_sampling(system: Element, modes: list[str], dynamics: list[Element]) -> Sampling:
    """Describe how a <system> samples, from the modes of its motions and their <dynamics>."""
    barostats = [last(x, "barostat") for x in dynamics if x.get("mode") in MOVING_CELL]
    held = [read_words(last(barostat, "hfix")) for barostat in barostats]
    unsupported = [*find_unsupported(system)]
    for part in (x for x in dynamics if x.get("splitting") == "baoab"):
        barostat = last(part, "barostat")
        if (
            barostat in barostats
            and read_words(last(barostat, "hfix"))
            and _has_thermostat(barostat)
        ):
            fact = "with splitting='baoab', the thermostat of the barostat moves what <hfix> holds"
            unsupported.append(Unsupported("hfix", fact))
    for motion in (x for x in system.iter("motion") if x.get("mode") == "alchemy"):
        names = read_words(last(motion, "alchemy/names"))
        if len({*map(atomic_number, names)} - {0}) > 1:
            fact = f"alchemy exchanges only the masses of {', '.join(names)}, as of isotopes"
            unsupported.append(Unsupported("alchemy", fact, "take atomswap for elements"))
    return Sampling(
        fixed_edges="".join(x for x in EDGES if held and all(2 * x in names for names in held)),
        has_momenta=bool(dynamics) or not {"atomswap", "alchemy", "replay"} & {*modes},
        is_replay="replay" in modes,
    ).add_unsupported(unsupported)


def _has_thermostat(element: Element) -> bool:
    """Return whether there is a thermostat within an element."""
    return any(bath.get("mode") for bath in element.iter("thermostat"))


def _count_fixed_degrees(motions: list[Element]) -> float:
    """Count the degrees of freedom that i-PI treats as fixed: those that all motions fix.

    The result is NaN if the input names a file for them.
    """
    held, holds_centre = [], []
    for motion in motions:
        if motion.get("mode", "dummy") in (*_RAMPS, "dummy"):  # these ignore their settings
            return 0.0
        try:
            atoms, single = (read_numbers(last(motion, x)) for x in ("fixatoms", "fixatoms_dof"))
        except ValueError:
            return math.nan
        held.append({*single, *(3 * atom + axis for atom in atoms for axis in range(3))})
        is_free = read_own_text(last(motion, "fixcom")).upper() == "FALSE"
        holds_centre.append(not (is_free or held[-1]))
    return len(set.intersection(*held)) + 3 * all(holds_centre) if motions else 0.0


def _damping(dynamics: list[Element]) -> tuple[bool, float | None]:
    """Return whether a thermostat damps each atom, and the shortest damping time in fs.

    The time is None without such a thermostat, or if one has no single known time, as with coloured
    noise. `dynamics` are the <dynamics> elements; the thermostats of barostats are ignored.
    """
    times_fs = [
        (_read_quantity(bath, "tau", "time") or 0.0) if bath.get("mode") in _WHITE_NOISE else 0.0
        for part in dynamics
        for outer in part.findall("thermostat")
        for bath in _flattened(outer)
        if bath.get("mode") in _DAMPING
    ]
    return bool(times_fs), min(times_fs, default=0.0) or None


def _traits_of(dynamics: Element, n_beads: int) -> Iterator[Trait]:
    """Yield a trait for each way in which <dynamics> keeps modes off the ensemble's temperature.

    These are frozen centroids, ring-polymer modes without a thermostat, and modes with temperatures
    of their own.
    """
    if dynamics.get("mode") == "nvt-cc":
        yield Trait.FROZEN_CENTROIDS
    baths = [inner for outer in dynamics.findall("thermostat") for inner in _flattened(outer)]
    if n_beads > 1 and baths and all(map(_spares_inner_modes, baths)):
        yield Trait.COLD_INNER_MODES
    for bath in baths:
        if any(read_numbers(last(bath, "C"))) or _read_quantity(
            bath, "pile_centroid_t", "temperature"
        ):
            yield Trait.MODE_TEMPERATURES


def _spares_inner_modes(bath: Element) -> bool:
    """Return whether a <thermostat> has no friction on the modes inside ring polymers."""
    if bath.get("mode") in ("pile_l", "pile_g"):
        return tables.number(read_own_text(last(bath, "pile_lambda")) or "1") == 0
    return bath.get("mode") == "svr"


def _forces(element: Element, force_fields: dict[str, Element]) -> Iterator[Force]:
    """Yield a description of each <force> of the <system> `element`, except those of weight 0.

    `force_fields` has the <ff…> elements of the input by their names.
    """
    for index, force in enumerate(element.findall("forces/force")):
        name = force.get("forcefield", "")
        field = force_fields.get(name, Element(""))
        weight = tables.number(force.get("weight", "1"))
        weight *= sum(read_numbers(last(force, "mts_weights")) or [1.0])
        if not weight:
            continue
        summed = "committee_pot" in read_words(last(force, "interpolate_extras"))
        weight = 1.0 if summed else weight
        baseline = None
        if field.tag == "ffcommittee" and read_own_text(last(field, "baseline_name")):
            baseline = _read_quantity(field, "baseline_uncertainty", "energy")
        part = f"pot_component({index})"
        column = part if field.tag == "ffplumed" else ""
        members = field.tag in _WITH_MEMBERS
        if field.tag == "ffdirect":
            members = read_own_text(last(field, "pes")) in ("custom", "metatomic", "mace")
        model = re.search(r"\bmodel\s*[:=]\s*([^\s,}]+)", read_own_text(last(field, "parameters")))
        stated = model[1] if model else ""
        driver = re.search(r"\bdriven_by\s*[:=]\s*\d", read_own_text(last(field, "parameters")))
        yield Force(
            name=name,
            weight=weight,
            has_members=members,
            bias_column=column,
            baseline_eV=baseline,
            summed=summed,
            part=part,
            model=stated,
            is_driven_by_member=bool(driver),
            has_clients=field.tag == "ffsocket",
            is_on_centroid=force.get("nbeads", "").strip() == "1",
        )


def _bias(ensemble: Element) -> Iterator[str]:
    """Yield the force field of each bias of an <ensemble>, as "plumed" or weighted "0.5 plumed".

    Biases of weight 0 are left out.
    """
    weights = read_numbers(last(ensemble, "bias_weights"))
    for k, force in enumerate(ensemble.findall("bias/force")):
        weight = weights[k] if k < len(weights) else 1.0
        if weight:
            name = force.get("forcefield", "")
            yield name if weight == 1 else f"{weight:g} {name}"


def _pressure(ensemble: Element, by_stress: bool) -> float | None:
    """Return the target pressure in bar of an <ensemble>; None if unset or not hydrostatic.

    It is taken from <stress> if there is no <pressure>, or if `by_stress` says that the dynamics
    are nst and there is a <stress>. Otherwise it is taken from <pressure>.
    """
    if ensemble.find("stress") is None or (ensemble.find("pressure") is not None and not by_stress):
        return _read_quantity(ensemble, "pressure", "pressure")
    stress = last(ensemble, "stress")
    unit_bar = ipi_unit("pressure", stress.get("units", "")) or 0
    tensor = unit_bar * np.reshape(read_numbers(stress), (3, 3))
    pressure = float(np.trace(tensor)) / 3
    return pressure if np.allclose(tensor, pressure * np.eye(3), 1e-6, 0) else None


def last(element: Element, path: str) -> Element:
    """Return the last match of the XML `path`, which i-PI uses; an empty element without any."""
    return [Element(path), *element.findall(path)][-1]


def _flattened(element: Element) -> list[Element]:
    """Return a <motion>, <smotion> or <thermostat> in a list, or its parts if its mode is multi."""
    return [inner for inner in element.iter(element.tag) if inner.get("mode") != "multi"]


def read_own_text(element: Element) -> str:
    """Return the text of an XML element, without the text of its children."""
    return "".join([element.text or "", *(child.tail or "" for child in element)]).strip()


def read_words(element: Element) -> list[str]:
    """Return the entries of an array such as "[ a, b ]"; none for an empty element.

    Raises `ValueError` if the text is not such an array.
    """
    text = read_own_text(element)
    if not text:
        return []
    inside = re.search(r"\[([^\]]*)\]", text)
    if inside is None:
        raise ValueError(f"<{element.tag}>: got {text!r:.60}, expected a list [ …, … ]")
    words = [word.strip(" \n\t'") for word in inside[1].split(",")]
    return [] if words == [""] else words


def read_numbers(element: Element) -> list[float]:
    """Return the numbers of an array such as "[ 1, 2.5 ]"; none for an empty element."""
    return [tables.number(word) for word in read_words(element)]


def _read_quantity(parent: Element, tag: str, kind: str) -> float | None:
    """Read the number in the child `tag` of `parent`, converted to K, fs, eV or bar.

    `kind` is "temperature", "time", "energy" or "pressure". The result is None if the child is
    missing or has i-PI's value for "unset". An unknown unit or an impossible value raises
    `ValueError`.
    """
    if parent.find(tag) is None:
        return None
    element = last(parent, tag)
    value, unit = tables.number(read_own_text(element)), element.get("units", "")
    factor = ipi_unit(kind, unit)
    if factor is None:
        known = ", ".join(IPI_UNITS[kind])
        raise ValueError(f"<{tag}>: got units {unit!r}, expected one of {known}")
    if kind == "pressure" and math.isnan(value):
        return None
    if kind == "temperature" and (value == 0 or (value == -1 and factor == ipi_unit(kind, ""))):
        return None
    if not math.isfinite(value) or (kind != "pressure" and value <= 0):
        raise ValueError(f"<{tag}>: got {value:g}, expected a positive number")
    if kind == "temperature" and _read_bare_number(element) >= _HOTTEST:
        raise ValueError(f"{_describe_missing_unit(kind, element)}, and run it again")
    return value * factor


# --- Quantities without their unit ----------------------------------------------------------------
# i-PI reads a bare number in atomic units, and a RESTART has only those. People who forget a unit
# mean K, fs or GPa. Real atoms have temperatures of 1e-4 to 0.03 atomic units (30 to 10⁴ K),
# pressures up to 1e-3 (30 GPa) and time steps of 5 to 100. Toy systems of light particles may have
# any values.

LIGHTEST_ATOM = 900.0  # in electron masses: half a proton
_HOTTEST = 10.0  # highest temperature of any run, in atomic units: 3·10⁶ K


def missing_units(system: Element, lightest: float) -> list[tuple[str, bool]]:
    """Find the quantities of a <system> that probably lack their unit.

    Args:
        lightest: mass of the lightest particle, in electron masses. Below `LIGHTEST_ATOM`, the
            system is taken for a toy model and is not checked.

    Returns:
        For each quantity, a sentence that names the unit to write, and whether the value is
            impossible in atomic units.
    """
    doubts: list[tuple[str, bool]] = []

    def judge(kind: str, element: Element, usual: float, impossible: float, least: bool) -> None:
        """Record a doubt if the value lies beyond the limit `usual`, in atomic units.

        `least` says that this is a lower limit. A value beyond it by the factor `impossible` or
        more is marked as impossible.
        """
        value = _read_bare_number(element)
        if kind == "pressure":
            value = abs(value)
        if value > 0:  # -1 K stands for no temperature
            excess = usual / value if least else value / usual
            if excess > 1:
                doubts.append((_describe_missing_unit(kind, element), excess >= impossible))

    if lightest < LIGHTEST_ATOM:
        return []
    ensemble = last(system, "ensemble")
    start = system.findall("initialize/velocities[@mode='thermal']")
    for element in (last(ensemble, "temperature"), *start):
        judge("temperature", element, 0.1, _HOTTEST / 0.1, least=False)
    for tag in ("pressure", "stress"):
        judge("pressure", last(ensemble, tag), 2e-3, 500.0, least=False)
    # a RESTART has no <initialize>, and its times had their units once
    for dynamics in system.iter("dynamics") if system.find("initialize") is not None else ():
        judge("time", last(dynamics, "timestep"), 5.0, 100.0, least=True)
        step = max(5.0, (_read_quantity(dynamics, "timestep", "time") or 0.0) / ATOMIC_TIME_FS)
        for bath in dynamics.iter("thermostat"):  # even a very strong one is canonical
            judge("time", last(bath, "tau"), 10 * step, math.inf, least=True)
        for barostat in dynamics.iter("barostat"):
            judge("time", last(barostat, "tau"), 20 * step, 20.0, least=True)
    return doubts


def _read_bare_number(element: Element) -> float:
    """Return the number in an element that states no units; of several, the largest in size.

    The result is 0 if the element is empty or states its units.
    """
    if element.get("units", "").strip() not in ("", "automatic"):
        return 0.0
    text = read_own_text(element)
    numbers = read_numbers(element) if "[" in text else [tables.number(text or "0")]
    return max(numbers, key=abs, default=0.0)


def _describe_missing_unit(kind: str, element: Element) -> str:
    """Say what a number without units amounts to in K, GPa or fs, and which unit to write.

    `kind` is "temperature", "pressure" or "time". i-PI reads such a number in atomic units.
    """
    unit, short = {
        "temperature": ("kelvin", "K"),
        "pressure": ("gigapascal", "GPa"),
        "time": ("femtosecond", "fs"),
    }[kind]
    value = _read_bare_number(element)
    size = value * (ipi_unit(kind, "") or 0.0) / (ipi_unit(kind, unit) or 1.0)
    return f"<{element.tag}> {value:g} without units is {size:.2g} {short}; write units='{unit}'"
