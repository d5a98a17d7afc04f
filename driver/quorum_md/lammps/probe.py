"""The probe of a loaded potential: its identity, members, elements and charges.

All come from a few evaluations of one rattled frame, whichever files and commands are behind it.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from pathlib import Path
from typing import Any

import numpy as np

from ..averages.members import describe_copies, find_originals
from ..base.arrays import Array
from ..base.files import Format, sha256_of
from ..base.lammps_words import unquoted
from ..base.reasons import Kind, Reason
from ..errors import QuorumError, warn
from ..models.checks.derivatives import describe_wrong_stress
from ..models.serving.messages import FILES_STATEMENT
from ..units import EV_A3_GPA
from . import atom_types, scripts
from . import members as lammps_members
from .kokkos import check_writes
from .members import Commands, Groups, Members, Part, Term, has_tail, list_parts
from .replica import Configuration, F, Replica, X
from .scorer import Scorer

# --------------------------------------------------------------------------------------------------
# Warnings for pair styles of other packages whose commands do less than they seem to.

_DEEPMD = re.compile(r"deep(md|spin)(/\w+)?")
_DEEPMD_MODEL = re.compile(r".+\.(pb|pth|pte|pt2?|savedmodel|json)[\"']?")


def list_deepmd_warnings(commands: Commands) -> list[str]:
    """Return warnings about DeePMD commands in the last pair style; [] if there are none.

    One kind says that only the first of several model files gives the forces. The other says that a
    `pair_coeff` names no elements.
    """
    starts = [k for k, words in enumerate(commands) if words[0] == "pair_style"]
    if not starts:
        return []
    style, *later = commands[starts[-1] :]
    places = [k for k, word in enumerate(style) if _DEEPMD.fullmatch(word)]
    warnings = []
    for place in places:
        models = [*takewhile(_DEEPMD_MODEL.fullmatch, style[place + 1 :])]
        if len(models) > 1:
            warnings.append(
                f"{style[place]} computes with {models[0]} alone, so its {len(models)} files give "
                "no model error; list them as the members of a Python file, and give that as the "
                "model (docs/how-to/models.md)"
            )
    for words in (x for x in later if places and x[0] == "pair_coeff"):
        is_own = places[0] == 1 or any(map(_DEEPMD.fullmatch, words[3:4]))
        if is_own and all(x.isdecimal() or _DEEPMD.fullmatch(x) for x in words[3:]):
            warnings.append(
                f"`{' '.join(words)}` names no elements, so the atom types are the first ones of "
                "the model's type_map, whichever these are; add the elements to that line"
            )
    return [*dict.fromkeys(warnings)]


# --------------------------------------------------------------------------------------------------
# The probe of a loaded potential: its identity, members, elements and charges.

FILE = "probe.json"
FORMAT = Format("quorum-md probe", 1)
RESTORE = "put it back from a copy, or remove it if the potential is unchanged"
N_RATTLES = 3
_RATTLE = 0.06  # largest displacement along an axis, in ρ^(−1/3)
_MOST_RATTLE_A = 0.15
_N_KEPT = 50  # least number of atoms whose forces are stored, if the frame has so many
# Forces may change by this fraction of their root mean square, and energies per atom by the work of
# that force over `_MOST_RATTLE_A`. This allows for other ranks and for single precision.
_TOLERANCE = 5e-4
_ENERGY_ROUNDING = 3e-6  # relative, of a sum in single precision
_FORCE_ROUNDING = 1e-4
_LEAST_TOTAL_FACTOR = 0.95
_MOST_NET_CHARGE = 0.01  # relative to the sum of all sizes, which allows for rounded charges


@dataclass(frozen=True)
class Probe:
    """The results of a potential for one frame, and its committee."""

    energies_eV: Array  # (rattles, 1 + M) per atom: the total, and those of members or parts
    forces_eV_A: Array  # (1 + P, n, 3) on some atoms: the total, and those of parts
    members: Members = Members()
    warnings: tuple[str, ...] = ()  # of the atom types
    committee_warning: str = ""  # of copies, or of parts that make no committee
    charges_e: tuple[float, ...] = ()  # the mean of each type, if a script has set charges
    files: Mapping[str, str] = field(default_factory=dict)  # SHA-256 by name, only for messages
    faults: tuple[str, ...] = ()  # for which a new run is refused; see `refuse_unless_begun`

    def warn(self, name: str) -> None:
        """Issue each fault and warning as a `QuorumWarning`, headed by the potential's `name`."""
        for warning in filter(None, [*self.faults, *self.warnings, self.committee_warning]):
            warn(f"{name}: {warning}")

    def as_json(self) -> dict[str, Any]:
        """Return the fields of the probe that are stored in probe.json."""
        return {
            "energies_eV": self.energies_eV.tolist(),
            "forces_eV_A": self.forces_eV_A.tolist(),
            **self.members._asdict(),
            "warnings": [*filter(None, self.warnings)],
            "files": self.files,
            "faults": self.faults,
        }

    @classmethod
    def from_json(cls, content: Mapping[str, Any]) -> Probe:
        """Rebuild a probe from the result of `as_json`."""
        members = Members((*map(tuple, content["parts"]),), (*content["distinct"],))
        return cls(
            np.array(content["energies_eV"]),
            np.array(content["forces_eV_A"]),
            members,
            (*content.get("warnings", ()),),
            files=content.get("files", {}),
            faults=(*content.get("faults", ()),),
        )

    def describe_files(self, root: Path, given: str) -> list[str]:
        """Return a list with one sentence that names the potential's files; [] if it has none.

        The file `given`, which the user has named, is left out. Relative paths start at `root`.
        """
        names = (x for x in self.files if (root / x).resolve() != (root / given).resolve())
        return scripts.describe_files(root.joinpath, names)

    def name_changed_files(self, root: Path = Path()) -> str:
        """Name the files whose content has changed since the probe, or else "the potential"."""
        now = hash_files(self.files, root)
        return ", ".join(x for x in now if now[x] != self.files[x]) or "the potential"

    def describe_change(self, former: Probe) -> str:
        """Say how the results differ from those of a `former` probe; "" if only by rounding."""
        if len({(x.energies_eV.shape, x.forces_eV_A.shape) for x in (self, former)}) > 1:
            return "it had another number of members"
        limit_eV_A = _TOLERANCE * former.forces_eV_A.std(axis=(1, 2)).max() + 1e-9
        limit_eV = limit_eV_A * _MOST_RATTLE_A + _ENERGY_ROUNDING * abs(former.energies_eV).max()
        change_eV_A = (self.forces_eV_A - former.forces_eV_A).std(axis=(1, 2)).max()
        change_eV = abs(self.energies_eV - former.energies_eV).max()
        if change_eV <= limit_eV and change_eV_A <= limit_eV_A:
            return ""
        return (
            f"a stored frame has changed by {1e3 * change_eV:.3g} meV per atom and "
            f"{change_eV_A:.2g} eV/Å"
        )


def read_probes(folders: Iterable[Path]) -> list[Probe]:
    """Read the probes stored in folders, skipping any folder without a probe.json.

    The folder of a replica exchange gives one probe for each state.
    """
    contents = (FORMAT.read(x / FILE, RESTORE) for x in folders if (x / FILE).exists())
    return [Probe.from_json(x) for content in contents for x in content.get("states", [content])]


def read_warnings(folders: Iterable[Path]) -> list[str]:
    """Return the faults and warnings of the probes in some folders, as lines for a report."""
    warnings = (x for probe in read_probes(folders) for x in (*probe.faults, *probe.warnings))
    return [*dict.fromkeys(f"warning: the potential: {x}" for x in warnings)]


def judge_faults(faults: Iterable[str]) -> list[Reason]:
    """Turn each of `Probe.faults` into a reason to distrust all results of a folder."""
    return [Reason(Kind.OTHER_POTENTIAL, f"the potential has a fault: {x}") for x in faults]


def hash_files(words: Iterable[str], root: Path = Path()) -> dict[str, str]:
    """Map each of the `words` that names a file to its SHA-256; paths start at `root`."""
    return {x: sha256_of(path) for x, path in scripts.find_files(root.joinpath, words).items()}


def _list_file_words(replica: Replica) -> list[str]:
    """Return the words that may be names of the files from which a replica's potential is read.

    They come from its `pair_…` commands, from the list of model files in its log, and from its
    scorer. Only the first rank may call this.
    """
    commands = (words for words in replica.pair_commands if words[0].startswith("pair_"))
    names = [unquoted(x) for words in commands for x in words if "." in x]
    for line in replica.log.read_text(errors="replace").splitlines():
        names += shlex.split(line.partition(FILES_STATEMENT)[2])
    if isinstance(replica.scorer, Scorer):
        names += map(os.path.relpath, replica.scorer.potential.files)
    return names


def rattle(positions_A: Array, volume_A3: float) -> Array:
    """Return randomly displaced copies (N_RATTLES, N, 3) of positions (N, 3).

    The amplitude follows from the volume of the box. The displacements are always the same, because
    stored probes rely on them.
    """
    size_A = min(_RATTLE * (volume_A3 / len(positions_A)) ** (1 / 3), _MOST_RATTLE_A)
    # unlike its distributions, the raw bits of a generator are the same in all versions of NumPy
    bits = np.random.PCG64(0).random_raw((N_RATTLES, *positions_A.shape))
    return np.asarray(positions_A + size_A * (bits / 2.0**63 - 1))


def thin_forces(forces_eV_A: Sequence[Array]) -> Array:
    """Reduce P sets of forces (N, 3) to the n atoms that a probe stores, shape (P, n, 3)."""
    return np.array(forces_eV_A)[:, :: max(1, len(forces_eV_A[0]) // _N_KEPT)]


def take_probe(
    replica: Replica, elements: Sequence[str], kept: Members | int | None = None
) -> Probe:
    """Evaluate the potential of a replica on rattled frames, and identify its members.

    The replica must have no fix that adds forces, and its `pair_commands` must come from
    `read_echo`. It cannot be used afterwards.

    Args:
        elements: Chemical symbol of each atom type.
        kept: For a resumed run, its members, or their number if it stored no probe; otherwise None.

    Raises:
        QuorumError: A check fails. In a resumed run, a wrong order of elements or a wrong stress is
            only recorded in `Probe.faults`.
    """
    commands = replica.pair_commands
    is_begun = kept is not None
    faults = refuse_unless_begun(_describe_wrong_order(replica, elements), is_begun)
    warnings = [] if faults else _compare_elements(replica, commands, elements)
    warnings += list_deepmd_warnings(commands)
    n_types = int(replica.lmp.extract_setting("ntypes"))
    factors = {} if replica.scorer else replica.evaluate_factors()
    replica.find_members()
    parts = [*factors] if len(factors) > 1 else []
    if replica.uses_kokkos:
        check_writes(replica)
    energies_eV = _measure_energies_eV(replica, parts)
    forces_eV_A = _read_forces_eV_A(replica)
    faults += refuse_unless_begun(_check_stress(replica), is_begun)
    terms = [
        Term(part.name, factors[part], part.covers(range(1, n_types + 1)), own / factors[part])
        for part, own in zip(parts, _measure_forces_eV_A(replica, parts), strict=True)
    ]
    members, warning = _find_committee(terms, energies_eV, forces_eV_A, has_tail(commands), kept)
    total = sum(factors.values())
    if len(factors) == len(list_parts(commands, n_types)) and 0 < total < _LEAST_TOTAL_FACTOR:
        warning = (
            f"the factors of hybrid/scaled add up to {total:.4g}, which weakens the whole "
            "potential; give each of K potentials the factor 1/K, unless that is meant"
        )
    files = hash_files(_list_file_words(replica)) if replica.comm.rank == 0 else {}
    probe = Probe(
        energies_eV / len(forces_eV_A),
        thin_forces([forces_eV_A, *(x.forces_eV_A for x in terms)]),
        members,
        (*warnings,),
        warning,
        files=replica.comm.bcast(files),
        faults=(*faults,),
    )
    if "q" not in replica.optional or replica.lmp.has_id("fix", "quorum_charges"):
        return probe
    return replace(probe, charges_e=read_charges_e(replica))


def describe_net_charge(charges_e: Mapping[str, float], counts: Mapping[str, int]) -> str:
    """Return a message if a box has a net charge, or ""; a plasma of like charges is allowed.

    Args:
        charges_e: Charge of each kind of ion, by name.
        counts: Number of ions of each kind.
    """
    sums_e = np.array([n * charges_e[name] for name, n in counts.items()])
    is_plasma = (sums_e > 0).all() or (sums_e < 0).all()
    if is_plasma or abs(sums_e.sum()) <= _MOST_NET_CHARGE * abs(sums_e).sum():
        return ""
    return (
        f"has {sums_e.sum() / sum(counts.values()):+.3g} e per atom with the charges "
        f"{', '.join(f'{x} {charges_e[x]:+g}' for x in counts)}, expected a neutral box; correct "
        "the charges, the order of elements or the formula"
    )


def refuse_unless_begun(problem: str, is_begun: bool) -> list[str]:
    """Raise `QuorumError` for a non-empty `problem`, unless the run `is_begun`.

    A resumed run continues, because its folder would refuse the corrected input. The problem is
    then returned as the only item of a list of faults.
    """
    if problem and not is_begun:
        raise QuorumError(problem)
    return [f"{problem}, in a new folder"] if problem else []


def _check_stress(replica: Replica) -> str:
    """Return a message if a model's stress is not the derivative of its energy, or else "".

    The test scales the box a little, and restores the frame afterwards. It is made only if the run
    relies on the stress, and uses pair_style quorum without a later `kspace_style`.
    """
    styles = [x for x in replica.pair_commands if x[0] in ("pair_style", "kspace_style")]
    # a kspace style is tuned anew for each box
    if not (replica.needs_stress and styles and "quorum" in styles[-1]):
        return ""
    frame = replica.configuration()
    replica.execute("compute quorum_probed all pressure NULL virial")
    replica.execute("thermo_style custom step pe c_quorum_probed")

    def evaluate(factor: float) -> tuple[float, float]:
        """Scale the frame's lengths by `factor`; return its energy and 3PV, in eV per atom."""
        rows = frame.rows.copy()
        rows[:, X] *= factor
        replica.place(Configuration(rows, factor * frame.box), 0.0, forces=False)
        pressure = replica.get(lambda: replica.lmp.extract_compute("quorum_probed", 0, 0))
        virial_eV = 3 * pressure * replica.units.pressure_GPa / EV_A3_GPA * replica.volume_A3
        return replica.energy_eV() / len(rows), virial_eV / len(rows)

    problem = describe_wrong_stress(evaluate)
    evaluate(1.0)
    return problem


def _describe_wrong_order(replica: Replica, elements: Sequence[str]) -> str:
    """Return a message if the potential names the user's `elements` in another order, or "".

    Nothing is checked unless LAMMPS has one type mass for each of the elements.
    """
    if len(replica.read_masses_Da()) != len(elements):
        return ""
    names = atom_types.name_loaded_types(replica.pair_commands)[-len(elements) :]
    return atom_types.describe_wrong_order(names, elements)


def _compare_elements(replica: Replica, commands: Commands, elements: Sequence[str]) -> list[str]:
    """Return a list with a warning if the potential seems made for other elements, or else [].

    The user's `elements`, one for each atom type, are compared with the type names in `commands`.
    Without such names they are compared with the masses that the potential's files have set. Raises
    `QuorumError` if types have each other's masses.
    """
    masses_Da = replica.read_masses_Da()
    if len(masses_Da) != len(elements):
        return []
    names = atom_types.name_loaded_types(commands)[-len(elements) :]
    atom_types.check_masses("elements", elements, masses_Da)
    source = "names"
    if len(names) < len(elements):
        # masses that a user has stated may be those of isotopes, beads or reduced units
        stated_Da = {*replica.type_masses_Da, *(float(x[2]) for x in commands if x[0] == "mass")}
        pairs = zip(masses_Da, elements, strict=True)
        names = [
            x if mass in stated_Da else atom_types.element_by_mass(mass, x) for mass, x in pairs
        ]
        source = "masses"
    if not atom_types.has_other_elements(names, elements):
        return []
    return [
        f"its atom types have the {source} of {' '.join(names)}, but are used for "
        f"{' '.join(elements)}; correct the potential or the elements, unless that is meant"
    ]


def _measure_energies_eV(replica: Replica, parts: Sequence[Part]) -> Array:
    """Evaluate rattled copies of the replica's frame, and leave the last one loaded.

    Returns:
        Energies (N_RATTLES, 1 + P + K) of the whole box: the total, those of the P sub-styles
        `parts` without their factors, and those of a model's K members.
    """
    replica.add_part_computes(x.name for x in parts)
    replica.execute("thermo_style custom step pe")
    replica.sort_ids()
    frame = replica.configuration()
    rows = []
    for positions_A in rattle(frame.rows[:, X], replica.lengths.prod()):
        frame.rows[:, X] = positions_A
        replica.place(frame, 0.0, forces=False)
        of_parts = [replica.read_part_energy(x.name) * replica.units.energy_eV for x in parts]
        rows.append([replica.energy_eV(), *of_parts, *replica.member_energies_eV()])
    return np.array(rows)


def _measure_forces_eV_A(replica: Replica, parts: Sequence[Part]) -> list[Array]:
    """Return the forces (N, 3) that each of the hybrid sub-styles `parts` adds, with its factor.

    They are measured by switching the sub-styles off one after the other, and these stay off.
    """
    forces_eV_A = [_read_forces_eV_A(replica)]
    for part in parts:
        replica.execute(f"pair_modify pair {part.name} compute no")
        replica.execute("run 0 post no")
        forces_eV_A.append(_read_forces_eV_A(replica))
    return [*-np.diff(forces_eV_A, axis=0)]


def _read_forces_eV_A(replica: Replica) -> Array:
    """Return the forces (N, 3) of LAMMPS's last evaluation, in the order of atom IDs."""
    return replica.configuration().rows[:, F] * replica.units.energy_eV


def read_charges_e(replica: Replica) -> tuple[float, ...]:
    """Return the mean charge of each type, or 0 without atoms; the atom style must have charges."""
    n_types = int(replica.lmp.extract_setting("ntypes"))
    rows = replica.all(np.column_stack([replica.local(x).ravel() for x in ("type", "q")]))
    types = rows[:, 0].astype(int) - 1
    counts = np.bincount(types, minlength=n_types).clip(1)
    return tuple((np.bincount(types, rows[:, 1], n_types) / counts).round(10).tolist())


def _find_committee(
    terms: list[Term],
    energies_eV: Array,
    forces_eV_A: Array,
    has_tail: bool,
    kept: Members | int | None,
) -> tuple[Members, str]:
    """Decide which sub-styles of hybrid/scaled, or which members of a model, form the committee.

    Args:
        terms: The scaled sub-styles, with their forces; empty if there are fewer than two.
        energies_eV: The result of `_measure_energies_eV` for these terms.
        forces_eV_A: Forces (N, 3) of the whole potential.
        has_tail: The potential has a tail correction, so its sub-styles cannot be members.
        kept: The members of a resumed run, which take precedence, or their number if it stored no
            probe. It is None for a new run.

    Returns:
        The members, and a warning or "". The warning says that some members are copies, that the
        terms form no committee, or that a resumed run keeps another number of members than was
        found.
    """
    of_model_eV = energies_eV[:, 1 + len(terms) :]
    n_of_model = of_model_eV.shape[1]
    groups = [] if has_tail else lammps_members.group_terms(terms, forces_eV_A)
    parts = _name_parts(groups)
    originals = []
    if groups:
        originals = _find_original_groups(groups, terms, energies_eV)
    elif n_of_model:
        originals = find_originals(of_model_eV)
    warning = describe_copies(originals, [*map(" + ".join, parts)])
    members = Members(parts, (*sorted({*originals}),) if warning else ())
    n_found = len({*originals})
    if warning and groups:
        warning += f", with the factor $(1/{n_found})" if n_found > 1 else ", without a factor"
    if terms and not originals:
        warning = lammps_members.explain_no_committee(terms, forces_eV_A)
        if has_tail:  # `compute pair` leaves out the tail correction of a part
            warning = "hybrid/scaled makes no committee with `tail yes`; write `shift yes` for it"
    if isinstance(kept, Members):
        members = kept
    elif kept is not None and kept != n_found:  # up to 0.5.0, each whole part was a member
        groups = [[x] for x in lammps_members.select_terms(terms, kept) if x.is_whole]
        members = Members(_name_parts(groups) if len(groups) == kept else ())
    n_members = len(members.distinct or members.parts) or n_of_model
    if n_members != n_found:
        warning = (
            f"has {n_found} distinct members, but this run keeps the {n_members} with which it "
            "began; for the right model error, start anew in another folder"
        )
    return members, warning


def _name_parts(groups: Groups) -> tuple[tuple[str, ...], ...]:
    """Return the names of the sub-styles in each group, in the form of `Members.parts`."""
    return tuple(tuple(term.name for term in group) for group in groups)


def _find_original_groups(groups: Groups, terms: list[Term], energies_eV: Array) -> list[int]:
    """Return for each group the index of the first one with the same forces and energies.

    A group that is no copy gets its own index. `energies_eV` is the result of
    `_measure_energies_eV` for `terms`.
    """
    of_part_eV = {x.name: energies_eV[:, k] for k, x in enumerate(terms, 1)}
    own_eV = np.transpose([np.sum([of_part_eV[x.name] for x in own], axis=0) for own in groups])
    by_forces = find_originals(lammps_members.sum_forces_eV_A(groups), _FORCE_ROUNDING)
    marks = [*zip(by_forces, find_originals(own_eV), strict=True)]
    return [*map(marks.index, marks)]
