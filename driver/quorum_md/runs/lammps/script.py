"""Units, potential, ensemble and meaning of the columns, from the commands echoed in a LAMMPS log.

Nothing is assumed about commands that are not echoed.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise, takewhile
from typing import Any

from ...base.reasons import Kind, Reason
from ...base.tables import number
from ...units import LAMMPS_UNITS, LammpsUnits
from ..members import STATEMENT
from .fix_styles import AFTER_TEMP, FIX_STYLES, UNKNOWN_STYLE, FixStyle, Role, list_styles
from .groups import SIZE, Groups
from .releases import RANKS, RELEASE, is_older

Words = tuple[str, ...]  # an echoed command, without its comment, with variables filled in
MODEL = "SHA-256"  # first word of the line in which pair_style quorum names its model file
CHARGES = "quorum: the members hold all Coulomb energy"  # printed for a model with charges
AFTER_MOVES = "quorum: energies follow the moves of fix sgcmc"  # printed under fix sgcmc
SCALED = "quorum: a member whose deviation is scaled by"  # printed before `member_scale`
CELL = "box ="  # first word of the entry for a line with the corners and the tilts of the box
# names of types at the end of a pair_coeff: Ni, Fe2, Si(B)
_ELEMENT = re.compile(r"[A-Z][a-z]?\d*(\(\w\))?|NULL")
_MOST_TYPES = 200  # limit on the types that swap, as a damaged log may state any number
# keywords of the swap fixes; each ends a list of types
_SWAP_KEYWORDS = frozenset(
    "types pairs neighbors region sgc vcsgc estimate temperature velocities check batch learn "
    "mu ke semi-grand noforce diff rates".split()
)
ACCELERATOR = re.compile(r"/(omp|kk|gpu|intel|opt)$")  # at the end of a style

PRESSURE_KEYWORDS = ("iso", "aniso", "tri", "x", "y", "z")  # of barostats
# for each keyword of fix restrain, the places behind it of the first values of its ramps
_RESTRAINT_RAMPS = {"bond": (3, 5), "lbound": (3, 5), "angle": (4,), "dihedral": (5,)}
_SHEAR = "shear stress"
NOT_CANONICAL = {x: FIX_STYLES[x].meaning for x in list_styles(Role.NOT_CANONICAL)}
POTENTIALS = {x: Role.IN_ENERGY in FIX_STYLES[x].roles for x in list_styles(Role.ENERGY)}
HARD_WALL = "wall/reflect"
# functions and keywords of variables whose value changes during a run
OF_TIME = re.compile(
    r"\b(changes|ramp|swiggle|cwiggle|vdisplace|stagger|logfreq|stride|step|elapsed|elaplong|time)\b"
)
ON = ("yes", "on", "true")
# commands that change the system
SYSTEM = (
    "create_box read_data change_box create_atoms delete_atoms replicate read_dump create_bonds "
    "delete_bonds".split()
)
_OTHER_ENERGIES = tuple("bond_style angle_style dihedral_style improper_style kspace_style".split())
# Commands besides pair_style and pair_coeff that set properties of atoms or of the force field.
# Each has the number of its first words that say what it sets.
FORCE_FIELD = {
    **dict.fromkeys((*_OTHER_ENERGIES, "special_bonds", "dielectric"), 1),
    **dict.fromkeys("bond_coeff angle_coeff dihedral_coeff improper_coeff mass".split(), 2),
    **{"pair_modify": 2, "kspace_modify": 2, "neigh_modify": 2, "set": 4},
}
_PLUMED_IN_ENERGY_SINCE = "1 Jan 2021"  # before, PotEng had its bias only by `fix_modify`
_DEFAULT_TIMESTEPS = {"metal": 0.001, "real": 1.0, "lj": 0.005}  # in the units of each style


@dataclass(frozen=True)
class Fix:
    """A command `fix ID group style args`."""

    identity: str
    style: str  # without the suffix of an accelerator
    args: Words
    in_energy: bool = False  # its energy is part of PotEng
    group: str = "all"
    has_virial: bool = True  # False after `fix_modify … virial no`
    timestep: float | None = field(default=None, compare=False)  # when it was defined, if known

    @property
    def name(self) -> str:
        """ID and style, for messages."""
        return f"fix {self.identity} ({self.style})"

    @property
    def row(self) -> FixStyle:
        """The entry for the style of this fix in `FIX_STYLES`, or `UNKNOWN_STYLE`."""
        return FIX_STYLES.get(self.style, UNKNOWN_STYLE)

    def has_role(self, roles: Role) -> bool:
        """Return whether the fix has at least one of the `roles`, which are combined with `|`."""
        return bool(roles & self.row.roles)

    @property
    def is_thermostat(self) -> bool:
        """True for a thermostat or a barostat, including rigid bodies with `langevin`."""
        return self.has_role(Role.THERMOSTAT | Role.BAROSTAT) or self.has_langevin

    @property
    def has_langevin(self) -> bool:
        """True for rigid bodies with a thermostat of their own."""
        return self.style.startswith("rigid") and "langevin" in self.args

    @property
    def is_idle(self) -> bool:
        """True if the fix neither keeps a temperature nor changes the energy."""
        return self.has_role(Role.IDLE) or self.style in ("nve", "external")

    @property
    def adds_energy(self) -> bool:
        """True if the fix applies a potential and reports its energy."""
        return self.has_role(Role.ENERGY)

    @property
    def is_bias(self) -> bool:
        """True if the fix applies a potential that is not part of a force field."""
        if self.style in ("quorum/swap", "atom/swap"):  # with chemical potentials
            return not {"sgc", "vcsgc", "mu"}.isdisjoint(self.args)
        return self.has_role(Role.BIAS)

    @property
    def moved_atoms(self) -> Words:
        """The arguments of a Monte Carlo fix from the temperature on, without rate and seed."""
        return self.args[self.row.temperature :]


@dataclass(frozen=True)
class Ensemble:
    """The ensemble that was sampled; None for what the log does not say."""

    temperature_K: float | None
    pressure: float | None  # in the units of the log; None at constant volume
    constant_volume: bool | None
    problem: str  # why it cannot be averaged over, or ""
    notes: tuple[str, ...]  # assumptions


@dataclass(frozen=True)
class Script:
    """Settings in force when a table was written."""

    echoed: bool = False  # commands are in the log
    units: str | None = None  # None if not echoed, as after read_restart
    norm: bool | None = None  # thermo_modify norm: energies are printed per atom
    pair: tuple[Words, ...] = ()  # arguments of pair_style and of every pair_coeff since
    others: tuple[str, ...] = ()  # bond_style and the like, which add to PotEng
    fixes: dict[str, Fix] = field(default_factory=dict)  # by ID
    computes: dict[str, Words] = field(default_factory=dict)  # (style, *args) by ID
    # by "v_name": a number, a formula, or how it changes
    variables: dict[str, float | str] = field(default_factory=dict)
    timestep: float | None = None  # None if not echoed
    process: int = 0  # how many times LAMMPS was started
    continues: bool = False  # the process began with read_restart
    system: int = 0  # how many times the box was created or changed after the first table
    models: dict[str, str] = field(default_factory=dict)  # files of pair_style quorum, by SHA-256
    members: str = ""  # vector of the member energies, "c_members", or "f_members" of a fix
    member_columns: Words = ()  # columns of the member energies, in a vector or separate
    formulas: dict[str, str] = field(default_factory=dict)  # of the variables that are columns
    # units and time step in restart files, by their names; "" stands for those of the last process
    restarts: dict[str, tuple[str | None, float | None]] = field(default_factory=dict)
    has_charges: bool = False  # the members include the kspace energy, but their scalar does not
    member_scale: float = 1.0  # as in `quorum import --member --scale`
    is_open: bool = False  # a direction is not periodic
    n_types: int = 0  # of atoms, as far as create_box and mass show it
    member_kind: str = ""  # as the engine states it, see `runs.members`
    groups: Groups = field(default_factory=Groups)
    compute_groups: dict[str, str] = field(default_factory=dict)  # by the ID of the compute
    # the compute temp of each fix that was given another one, and under "" that of thermo output
    thermometers: dict[str, str] = field(default_factory=dict)
    extra_dof: dict[str, float] = field(default_factory=dict)  # by the ID of the compute
    cycle: int = 0  # the same for all runs whose swaps take turns; see `swaps`
    follows_moves: bool = False  # rows have the members from after the moves of fix sgcmc
    barometers: dict[str, str] = field(default_factory=dict)  # as `thermometers`, of pressures
    _regions: dict[str, Words] = field(default_factory=dict)  # (style, *args) by ID
    atom_variables: frozenset[str] = frozenset()  # those of `variables` with a value for each atom
    velocities: dict[str, Words] = field(default_factory=dict)  # of `velocity … set`, by group
    cell_A: tuple[tuple[float, ...], ...] = ()  # (3, 3) as last printed; columns are vectors
    release: str = ""  # of LAMMPS, "22 Jul 2025 - Update 4"; "" if the log does not state it
    n_ranks: int = 1
    shares_bonds: bool = True  # `newton on`: only one rank computes the force of a bond
    is_isolated: bool = False  # no direction is periodic
    lacks_rotation: bool = False  # `velocity` has set the angular momentum of all atoms to 0
    has_run: bool = False  # the atoms may have moved: a `run` of some steps, or `read_restart`
    has_new_velocities: bool = False  # by `velocity … create`, as for atoms on their sites
    computes_of_start: frozenset[str] = frozenset()  # computes defined before such atoms moved

    @property
    def factors(self) -> LammpsUnits:
        """Conversion factors for `units`, which must be one of `LAMMPS_UNITS`."""
        return LAMMPS_UNITS[self.units or ""]

    @property
    def pair_style(self) -> Words:
        """Arguments of pair_style; empty if it is not echoed."""
        return self.pair[0] if self.pair else ()

    @property
    def all_computes(self) -> dict[str, Words]:
        """Computes by ID, with those that LAMMPS and its thermostats define."""
        own = {"thermo_temp": ("temp",), "thermo_press": ("pressure",), "thermo_pe": ("pe",)}
        for name, fix in self.fixes.items():
            if fix.is_thermostat:
                own |= {f"{name}_temp": ("temp",), f"{name}_press": ("pressure",)}
        return own | self.computes

    def is_external(self, vector: str) -> bool:
        """Return whether a vector such as "f_members" belongs to `fix external`."""
        fix = self.fixes.get(vector[2:])
        return vector.startswith("f_") and fix is not None and fix.style == "external"

    def other_styles(self) -> tuple[str, ...]:
        """Describe the styles that add to the potential energy, besides that of the members."""
        if not self.pair_style:
            return ("the log echoes no pair_style",)
        ours = ("zero", "none") if self.is_external(self.members) else ("quorum",)
        style = self.pair_style[0]
        pair = () if style in ours else (f"pair_style {style}",)
        others = (x for x in self.others if not (self.has_charges and x.startswith("kspace")))
        return tuple(dict.fromkeys((*pair, *others)))

    def settings(self) -> tuple[object, ...]:
        """Return the settings that all tables of one run share: ensemble, system and potential.

        The result serves only for comparison with that of another `Script`.
        """
        scales = [self.variables.get(word) for word in self._scales()]
        biases = [fix for fix in self.fixes.values() if fix.is_bias]
        state = replace(self.ensemble, notes=())
        pair = [*dict.fromkeys(reversed(self.pair))]  # a loop may repeat a pair_coeff
        return state, self.system, self.units, bool(self.norm), pair, scales, biases

    def _scales(self) -> list[str]:
        """Return the variables that scale the potential in hybrid/scaled or `fix adapt`."""
        words = [word for line in self.pair for word in line]
        for fix in self.fixes.values():
            words += fix.args if fix.style in ("adapt", "adapt/fep") else ()
        return list(dict.fromkeys(word for word in words if word[:2] == "v_"))

    def expand(self, variable: str) -> str:
        """Return the value or formula of a variable "v_name" and of all variables that it uses."""
        names = [variable]
        for name in names:
            used = re.findall(r"\bv_\w+", str(self.variables.get(name, "")))
            names += [other for other in dict.fromkeys(used) if other not in names]
        return " ".join(str(self.variables.get(name, "unknown")) for name in names)

    def _list_variables(self, fix: Fix) -> list[str]:
        """Return the variables "v_name" in a fix's arguments, or a bias's formulas and regions."""
        words = [*fix.args]
        if fix.style.endswith("/lepton"):
            words += re.findall(r"\bv_\w+", " ".join(fix.args))
        regions = [name for keyword, name in pairwise(fix.args) if keyword == "region"]
        regions += fix.args[:1] if fix.style.startswith("wall/region") else ()
        for name in regions if fix.adds_energy else ():
            own = self._regions.get(name, ())
            words += own
            is_compound = own[:1] in (("union",), ("intersect",))
            regions += [x for x in own[2:] if is_compound and x not in regions]
        return [word for word in words if re.fullmatch(r"v_\w+", word)]

    @property
    def one_seed(self) -> Reason | None:
        """The reason why averages are wrong if two fixes of one style share a seed, or None."""
        first: dict[Words, Fix] = {}
        for fix in self.fixes.values():
            seed = () if fix.row.seed is None else fix.args[fix.row.seed :][:1]
            if seed and (other := first.setdefault((fix.style, *seed), fix)) is not fix:
                fact = f"{fix.name} has the random numbers of {other.name}"
                return Reason(Kind.WRONG_ENSEMBLE, fact, "give it another seed")
        return None

    @cached_property
    def ensemble(self) -> Ensemble:
        """The ensemble that the fixes sample."""
        fixes = self.fixes.values()
        problems: list[str] = []
        notes = [str(self.one_seed)] if self.one_seed else []
        temperatures: dict[str, float] = {}
        pressures: set[float] = set()
        has_shear = False
        for fix in fixes:
            if fix.style in NOT_CANONICAL:
                problems.append(f"{fix.name} {NOT_CANONICAL[fix.style]}")
            for kind, start, stop in list_set_points(fix, self.variables):
                if start != stop:
                    unit = " K" if kind == "temperature" else ""
                    problems.append(f"{fix.name} ramps the {kind} from {start:g} to {stop:g}{unit}")
                elif kind == "temperature":
                    temperatures[fix.name] = start
                elif kind == "pressure":
                    pressures.add(stop)
                has_shear |= kind == _SHEAR and start != 0
        thermostat, kelvin = next(iter(temperatures.items()), ("", 0.0))
        for name, other in temperatures.items():
            if abs(other - kelvin) > 1e-6 * kelvin:
                problems.append(f"{thermostat} is at {kelvin:g} K, but {name} at {other:g} K")
        followed = {"the potential": self._scales()}
        for fix in fixes:
            if fix.has_role(Role.THERMOSTAT | Role.MONTE_CARLO) or fix.is_bias:
                followed[fix.name] = self._list_variables(fix)
        for name, words in followed.items():
            for word in dict.fromkeys(words):
                value = self.variables.get(word)
                if OF_TIME.search(self.expand(word)):
                    problems.append(f"{name} follows {word} ({value})")
                elif name == "the potential" and not isinstance(value, float):
                    problems.append(f"{name} follows {word}: add {word} to thermo_style")
                elif not isinstance(value, float):
                    notes.append(f"{name} follows {word}, which is assumed constant")
        moving = [x for x in fixes if x.has_role(Role.INTEGRATOR) and x.has_role(Role.ISOLATED)]
        others = [fix for fix in fixes if not (fix.is_idle or fix.is_bias)]
        if moving and all(x.has_role(Role.ISOLATED) and not x.has_langevin for x in others):
            mover = max(moving, key=lambda fix: fix.has_role(Role.BAROSTAT))
            quantity = "enthalpy" if mover.has_role(Role.BAROSTAT) else "energy"
            problems.append(
                f"was run at constant {quantity} (fix {mover.style} without a thermostat)"
            )
        return Ensemble(
            kelvin if temperatures else None,
            pressures.pop() if len(pressures) == 1 and not has_shear else None,
            not any(fix.has_role(Role.BAROSTAT) for fix in fixes) if self.fixes else None,
            next(iter(problems), ""),
            tuple(notes),
        )


def another_process(s: Script) -> Script:
    """Return the settings `s` as a new LAMMPS process may restore them from a restart file.

    Fixes and computes are dropped. Units and time step are remembered for `read_restart`.
    """
    s = replace(s, process=s.process + 1, continues=False, echoed=False)
    s = replace(s, restarts={"": (s.units, s.timestep)})
    return replace(s, fixes={}, computes={}, others=(), norm=None, velocities={})


def after(s: Script, words: Words, seen_table: bool) -> Script:
    """Return the settings after one command.

    Args:
        s: settings before the command.
        words: the echoed command, or another entry of `ThermoTable.commands`.
        seen_table: whether the log already has a thermo table. Only then do commands that change
            the box or the atoms count in `Script.system`.
    """
    if words[0] == "LAMMPS":
        s = replace(s, follows_moves=False)
        return replace(another_process(s), models={}, member_scale=1.0, member_kind="")
    if words[0] == RELEASE:
        return replace(s, release=words[1])
    if words[0] == RANKS:
        return replace(s, n_ranks=int(words[1]))
    if words[0] == MODEL:
        return replace(s, models={**s.models, words[1]: words[2]})
    if words[0] == CHARGES:
        return replace(s, has_charges=True)
    if words[0] == AFTER_MOVES:
        return replace(s, follows_moves=True)
    if words[0] == STATEMENT:
        return replace(s, member_kind=words[1])
    if words[0] == SCALED:
        return replace(s, member_scale=number_of(words[1], {}) or 1.0)
    if words[0] == CELL:
        return replace(s, cell_A=_parse_cell_A(*words[1:]))
    if words[0] == SIZE:
        return replace(s, groups=s.groups.follow(words))
    s = _with_box(replace(s, echoed=True, groups=s.groups.follow(words)), words)
    s = _with_start(_with_fix_inputs(_with_thermometers(s, words), words), words)
    match words:
        case ["clear", *_]:
            s = replace(s, units=None, pair=(), others=(), fixes={}, computes={}, norm=None)
            return replace(s, timestep=_DEFAULT_TIMESTEPS["lj"])
        case ["write_restart", name, *_]:
            return replace(s, restarts=s.restarts | {name: (s.units, s.timestep)})
        case ["read_restart", "CPU", "=", *_]:  # its report
            return replace(s, continues=True)
        case ["read_restart", name, *_]:
            units, timestep = s.restarts.get(name) or s.restarts.get("", (None, None))
            return replace(s, continues=True, units=s.units or units, timestep=timestep)
        case ["run", *_]:
            return replace(s, restarts=_without(s.restarts, ""))
        case [name, *args] if name in SYSTEM or (name == "set" and "type" in " ".join(args[2:])):
            return replace(s, system=s.system + seen_table)
        case ["units", name, *_]:
            # this command replaces a time step that was set before it
            timestep = None if s.timestep is None else _DEFAULT_TIMESTEPS.get(name)
            return replace(s, units=name, timestep=timestep)
        case ["timestep", value, *_]:
            return replace(s, timestep=number_of(value, {}))
        case ["pair_style", *args]:
            s = replace(s, member_kind="")
            return replace(s, pair=(tuple(args),), models={}, has_charges=False, member_scale=1.0)
        case ["pair_coeff", *args]:
            return replace(s, pair=(*s.pair, tuple(args)))
        case [name, style, *_] if name in _OTHER_ENERGIES and style not in ("none", "zero"):
            return replace(s, others=(*s.others, f"{name} {style}"))
        case ["thermo_style", *_]:
            return replace(s, norm=None)  # this command resets thermo_modify
        case ["thermo_modify", *args] if "norm" in args[:-1]:
            return replace(s, norm=dict(pairwise(args))["norm"] in ON)
        case ["compute", name, _, *args] if args:
            return replace(s, computes={**s.computes, name: tuple(args)})
        case ["uncompute", name, *_]:
            return replace(s, computes=_without(s.computes, name))
        case ["fix", name, group, style, *args]:
            style = ACCELERATOR.sub("", style)
            is_added = POTENTIALS.get(style, False) and ("add", "no") not in pairwise(args)
            if style == "plumed" and s.release and is_older(s.release, _PLUMED_IN_ENERGY_SINCE):
                is_added = False
            default = None if s.continues else _DEFAULT_TIMESTEPS.get(s.units or "")
            fix = Fix(name, style, tuple(args), is_added, group, timestep=s.timestep or default)
            timestep = None if style == "dt/reset" else s.timestep  # it varies
            return replace(s, fixes={**s.fixes, name: fix}, timestep=timestep)
        case ["unfix", name, *_]:
            return replace(s, fixes=_without(s.fixes, name))
        case ["variable", name, "equal" | "vector" | "atom", *formula] if formula:
            text = " ".join(formula)
            constant = number_of(text, {})
            variable = {f"v_{name}": text if constant is None else constant}
            return replace(s, variables=s.variables | variable)
        case ["variable", name, "delete"]:
            return replace(s, variables=_without(s.variables, f"v_{name}"))
        case ["fix_modify", name, *args] if name in s.fixes:
            return replace(s, fixes={**s.fixes, name: _modify(s.fixes[name], args)})
        case ["newton", *flags] if flags:
            return replace(s, shares_bonds=flags[-1] in ON)
    return s


def _parse_cell_A(lower: str, upper: str, tilts: str) -> tuple[tuple[float, ...], ...]:
    """Build the cell matrix in Å, with the vectors as columns, from a "box =" line of a log.

    `lower` and `upper` are the corners and `tilts` is "xy xz yz", each as a text of three numbers.
    The result is empty for a damaged line.
    """
    try:
        x, y, z = (float(b) - float(a) for a, b in zip(lower.split(), upper.split(), strict=True))
        xy, xz, yz = map(float, tilts.split())
    except ValueError:
        return ()
    return ((x, xy, xz), (0.0, y, yz), (0.0, 0.0, z)) if min(x, y, z) > 0 else ()


def _modify(fix: Fix, args: list[str]) -> Fix:
    """Return a copy of a fix with the `energy` and `virial` options in `args` of `fix_modify`."""
    options = dict(pairwise(args))
    if "energy" in options:
        fix = replace(fix, in_energy=options["energy"] in ON)
    return replace(fix, has_virial=options["virial"] in ON) if "virial" in options else fix


def _with_start(s: Script, words: Words) -> Script:
    """Return the settings `s` after the command `words`, as far as the initial state goes.

    They record whether velocities were created or the rotation was removed, whether the atoms have
    moved yet, and which computes were defined before they moved.
    """
    match words:
        case ["velocity", group, "create", *args]:
            lacks_rotation = group == "all" and dict(pairwise(args)).get("rot") in ON
            return replace(s, has_new_velocities=True, lacks_rotation=lacks_rotation)
        case ["velocity", "all", "zero", "angular", *_]:
            return replace(s, lacks_rotation=True)
        case ["compute", name, *_]:
            return replace(s, computes_of_start=s.computes_of_start - {name})
        case ["run", steps, *_] if steps != "0" and not s.has_run:
            computes = frozenset(s.computes if s.has_new_velocities else ())
            return replace(s, has_run=True, computes_of_start=computes)
        case ["read_restart" | "read_dump", *_]:
            return replace(s, has_run=True)
        case ["create_box" | "read_data", *_]:
            return replace(s, has_run=False, has_new_velocities=False)
    return s


def _with_thermometers(s: Script, words: Words) -> Script:
    """Return the settings `s` after the command `words`, as far as temperature computes go.

    They record which compute each fix uses, and which atoms and degrees of freedom it counts.
    """
    options = dict(pairwise(words))
    match words:
        case ["compute", name, group, *_]:
            groups = s.compute_groups | {name: group}
            return replace(s, compute_groups=groups, extra_dof=_without(s.extra_dof, name))
        case ["compute_modify", name, *_] if extra := options.get(
            "extra/dof", options.get("extra")
        ):
            return replace(s, extra_dof=s.extra_dof | {name: number_of(extra, {}) or 0.0})
        case ["fix_modify" | "thermo_modify" as command, name, *_] if "temp" in options:
            owner = name if command == "fix_modify" else ""
            return replace(s, thermometers=s.thermometers | {owner: options["temp"]})
        case ["fix", name, *_]:
            s = replace(s, extra_dof=_without(s.extra_dof, f"{name}_temp"))
            return replace(s, thermometers=_without(s.thermometers, name))
        case ["thermo_style", *_]:
            return replace(s, thermometers=_without(s.thermometers, ""))
    return s


def _with_fix_inputs(s: Script, words: Words) -> Script:
    """Return the settings `s` after the command `words`, as far as the inputs of fixes go.

    These are regions, per-atom variables, set velocities and the pressure computes of barostats.
    """
    match words:
        case ["region", name, *args]:
            return replace(s, _regions=s._regions | {name: tuple(args)})
        case ["variable", name, "atom" | "atomfile", *_]:
            return replace(s, atom_variables=s.atom_variables | {f"v_{name}"})
        case ["variable", name, "delete"]:
            return replace(s, atom_variables=s.atom_variables - {f"v_{name}"})
        case ["velocity", group, "set", *args]:
            earlier = s.velocities.get(group, 3 * ("0",))
            own = tuple(y if x == "NULL" else x for x, y in zip(args, earlier, strict=False))
            return replace(s, velocities=({} if group == "all" else s.velocities) | {group: own})
        case ["velocity", "all", "create", *_] | ["clear", *_]:
            return replace(s, velocities={})
        case ["fix_modify", name, *args] if compute := dict(pairwise(args)).get("press"):
            return replace(s, barometers=s.barometers | {name: compute})
        case ["fix", name, *_]:
            return replace(s, barometers=_without(s.barometers, name))
    return s


def _with_box(s: Script, words: Words) -> Script:
    """Return `s` with the boundaries and the number of atom types after the command `words`."""
    if words[0] in ("boundary", "change_box") and "boundary" in words:
        kinds = {*words[words.index("boundary") + 1 :][:3]}
        return replace(s, is_open=kinds != {"p"}, is_isolated="p" not in kinds)
    if words[0] in ("create_box", "mass") and "".join(words[1:2]).isdecimal():
        return replace(s, n_types=max(s.n_types, int(words[1])))
    return replace(s, is_open=False, is_isolated=False, n_types=0) if words[0] == "clear" else s


def _without(known: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a copy of the dictionary `known` without the key `name`, which may be absent."""
    return {key: value for key, value in known.items() if key != name}


def list_set_points(
    fix: Fix, variables: Mapping[str, object]
) -> Iterator[tuple[str, float, float]]:
    """Yield the target values of a fix that the commands state as numbers.

    Args:
        variables: values of the variables by "v_name", as in `Script.variables`.

    Yields:
        The quantity ("temperature", "pressure", "shear stress" or "restraint"), and its values at
            the start and at the end of the run, in the units of the log.
    """
    args = fix.args
    place = len(args) if fix.row.temperature is None else fix.row.temperature
    if place == AFTER_TEMP:
        place = args.index("temp") + 1 if "temp" in args else len(args)
    if fix.has_langevin:
        place = args.index("langevin") + 1
    words = args[place : place + 2]
    if fix.has_role(Role.MONTE_CARLO) or "".join(words).startswith("v_"):  # one stands for both
        words = 2 * words[:1]
    ranges = [("temperature", words)]
    if fix.has_role(Role.BAROSTAT):
        places = [k for k, word in enumerate(args) if word in PRESSURE_KEYWORDS]
        ranges += [("pressure", args[k + 1 : k + 3]) for k in places]
        tilts = [k for k, word in enumerate(args) if word in ("xy", "xz", "yz")]
        ranges += [(_SHEAR, args[k + 1 : k + 3]) for k in tilts]
    for k, word in enumerate(args) if fix.style == "restrain" else ():
        ranges += [("restraint", args[k + x : k + x + 2]) for x in _RESTRAINT_RAMPS.get(word, ())]
    for quantity, ends in ranges:
        known = [x for word in ends if (x := number_of(word, variables)) is not None]
        if len(known) == 2:
            yield quantity, known[0], known[1]


def moving_edges(fix: Fix) -> str:
    """Return the edges, such as "xz", that a barostat scales with all atoms; "" for other fixes."""
    if not fix.has_role(Role.BAROSTAT) or ("dilate" in fix.args and "all" not in fix.args):
        return ""
    if {"iso", "aniso", "tri"} & {*fix.args}:
        return "xyz"
    return "".join(edge for edge in "xyz" if edge in fix.args)


def number_of(word: str, variables: Mapping[str, object]) -> float | None:
    """Parse a number, or look up a variable "v_name" in `variables`; return None if unknown."""
    with suppress(ValueError):
        return number(word)
    value = variables.get(word)
    return value if isinstance(value, float) else None


def elements(words: Words) -> Words:
    """Return the element names at the end of `words`, the arguments of a `pair_coeff * *`."""
    first = len(words)
    while first > 2 and _ELEMENT.fullmatch(words[first - 1]):
        first -= 1
    return words[first:] if words[:2] == ("*", "*") else ()


def names_of_types(script: Script) -> Words:
    """Return the element of each atom type; empty unless a pair_coeff names them."""
    return max(map(elements, script.pair[1:]), key=len, default=())


def values_of(fix: Fix, keyword: str) -> Words:
    """Return the words between a keyword of a swap fix and its next keyword."""
    words = fix.args[fix.args.index(keyword) + 1 :] if keyword in fix.args else ()
    return tuple(takewhile(lambda word: word not in _SWAP_KEYWORDS, words))


def swapped_types(fix: Fix, script: Script) -> Words:
    """Return the atom types that a swap fix acts on; empty if the commands do not show them."""
    if fix.style == "mol/swap":
        return fix.args[2:4]
    n_types = min(max(script.n_types, len(names_of_types(script))), _MOST_TYPES)
    return values_of(fix, "types") or tuple(str(k + 1) for k in range(n_types))
