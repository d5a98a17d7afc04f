"""The table of LAMMPS's fix styles: what each does, and whether the readers support it.

The rows follow the manual of LAMMPS. A test compares them with the styles of `lmp -h`.
`fixes` has the cases that depend on other commands.
"""

from collections.abc import Mapping
from enum import Flag, auto
from types import MappingProxyType
from typing import NamedTuple

from ..support import UNKNOWN, Support


class Role(Flag):
    """The things that a fix does, as far as code depends on them."""

    NONE = 0
    IDLE = auto()  # it neither applies forces nor moves atoms against each other
    INTEGRATOR = auto()  # it moves the atoms of its group
    ISOLATED = auto()  # it exchanges no heat
    THERMOSTAT = auto()  # it keeps a canonical temperature
    FRICTION = auto()  # it damps each atom
    BAROSTAT = auto()  # it keeps a pressure, with the right fluctuations
    RESHAPING = auto()  # it changes the box or the atoms in it otherwise
    CONSTRAINT = auto()  # it removes degrees of freedom, which LAMMPS subtracts
    SHAPED = auto()  # its particles rotate, and KinEng lacks that energy
    MONTE_CARLO = auto()
    SWAPS = auto()  # it changes the types of atoms
    ENERGY = auto()  # it applies a potential, whose energy is f_ID
    IN_ENERGY = auto()  # that energy is part of PotEng by default
    BIAS = auto()  # it applies a potential that is not part of the force field
    ANCHORED = auto()  # it refers to the positions at the time of its command
    CHARGES = auto()  # it computes the charges of the atoms
    NOT_CANONICAL = auto()  # a run with it is refused


AFTER_TEMP = -1  # `FixStyle.temperature` of the styles that have it after the keyword temp


class Fault(NamedTuple):
    """A fault of LAMMPS in a style, which later releases have corrected."""

    first_good: str  # release, as the head of a log names it
    meaning: str  # a predicate for messages and the manual
    remedy: str  # besides an update
    needs_ranks: bool = False  # it occurs only on several ranks
    keyword: str = ""  # it occurs only if this keyword is on


class FixStyle(NamedTuple):
    """A row of the table. Places count the arguments behind the style, from 0."""

    support: Support
    meaning: str  # a predicate for messages and the manual
    roles: Role = Role.NONE
    temperature: int | None = None  # place of the temperature, or of its start and end
    seed: int | None = None  # place of the seed of the random numbers
    damping: int | None = None  # place of the only damping time
    # keywords that make it unsupported unless their value is 0 or no, each with its meaning
    unsupported_keywords: Mapping[str, str] = MappingProxyType({})
    # all keywords that were examined, if releases add some that change the ensemble
    keywords: frozenset[str] = frozenset()
    fault: Fault | None = None


def _understood(meaning: str, roles: Role = Role.NONE, **places: int) -> FixStyle:
    """Build the table row of a fix style whose effect the readers account for.

    `meaning` completes a sentence about the fix, such as "is a thermostat". `places` gives the
    index, from 0, of the `temperature`, `seed` or `damping` among the arguments of the fix.
    """
    return FixStyle(Support.UNDERSTOOD, meaning, roles)._replace(**places)  # type: ignore[arg-type]


def _harmless(meaning: str, roles: Role = Role.IDLE) -> FixStyle:
    """Build the table row of a fix style that leaves the sampled distribution unchanged.

    `meaning` completes a sentence about the fix. `Role.ISOLATED` is always added to the `roles`.
    """
    return FixStyle(Support.HARMLESS, meaning, roles | Role.ISOLATED)


def _unsupported(meaning: str, roles: Role = Role.NONE) -> FixStyle:
    """Build the table row of a fix style that makes the averages of a run doubtful.

    `meaning` says why, and completes a sentence about the fix, such as "drives a flow".
    """
    return FixStyle(Support.UNSUPPORTED, meaning, roles)


def _refused(roles: Role = Role.NONE) -> FixStyle:
    """Build the table row of a fix style that is not canonical, so that its runs are refused."""
    return _understood("does not sample the canonical ensemble", roles | Role.NOT_CANONICAL)


def _with_unsupported_keywords(style: FixStyle, **keywords: str) -> FixStyle:
    """Return a copy of a table row in which each of the `keywords` makes the fix unsupported.

    The value given for each keyword says why, for messages. A fix that sets the keyword to 0 or no
    stays supported.
    """
    return style._replace(unsupported_keywords=keywords)


def _mark_unsupported(style: FixStyle, meaning: str) -> FixStyle:
    """Return a copy of a table row, marked as unsupported for the reason `meaning`.

    Its roles and argument positions are kept, so that its temperature, for example, is still read.
    """
    return style._replace(support=Support.UNSUPPORTED, meaning=meaning, unsupported_keywords={})


def _add_roles(style: FixStyle, roles: Role) -> FixStyle:
    """Return a copy of a table row that has the `roles` in addition to its own."""
    return style._replace(roles=style.roles | roles)


_DRAG = "damps the fluctuations of its thermostat or barostat"
_NVE = _understood("moves atoms at constant energy", Role.INTEGRATOR | Role.ISOLATED)
_NVT = _with_unsupported_keywords(
    _understood("is a thermostat", Role.INTEGRATOR | Role.THERMOSTAT, temperature=AFTER_TEMP),
    drag=_DRAG,
)
_NPT = _add_roles(_NVT, Role.BAROSTAT)._replace(meaning="is a thermostat and a barostat")
_NPH = _with_unsupported_keywords(
    _understood("is a barostat", _NVE.roles | Role.BAROSTAT), drag=_DRAG
)
_BATH = _understood("is a thermostat", Role.THERMOSTAT, temperature=0, seed=3)
_LANGEVIN = _add_roles(_BATH, Role.FRICTION)._replace(damping=2)
_MOVING_LANGEVIN = _add_roles(_LANGEVIN, Role.INTEGRATOR)
_SWAP = _understood("swaps atoms", Role.MONTE_CARLO | Role.SWAPS, temperature=3)
_BIAS = _understood("is a bias", Role.ENERGY | Role.BIAS)
_TERM = _understood("is part of the force field", Role.ENERGY | Role.IN_ENERGY | Role.ISOLATED)
_OBSERVER = _harmless("only measures or writes")
_NOSE_HOOVER_KEYWORDS = frozenset(
    "temp iso aniso tri x y z xy xz yz couple tchain pchain mtk tloop ploop nreset drag ptemp "
    "dilate scalexy scaleyz scalexz flip fixedpoint update disc ext".split()
)
_LANGEVIN_KEYWORDS = frozenset("angmom gjf omega scale tally zero".split())
_PISTON_FAULT = Fault("30 Dec 2026", "has a wrong friction and noise on its piston", "take fix nph")
_RESTRAINT_FAULT = Fault(
    "30 Dec 2026", "loses its force on atoms of other ranks", "run on one rank", needs_ranks=True
)
_SEMI_GRAND_FAULT = Fault(
    "30 Sep 2026 - Update 2",
    "draws the same random numbers on all ranks",
    "run on one rank",
    needs_ranks=True,
    keyword="semi-grand",
)
_TWO_TEMPERATURES = "keeps cores and shells at two temperatures"
_PATH_INTEGRAL = "is a path integral, whose beads are in other logs"

_ROWS: dict[str, FixStyle] = {
    # integrators, thermostats and barostats
    "nve nve/eff": _NVE,
    "nvt nvt/eff": _NVT._replace(keywords=_NOSE_HOOVER_KEYWORDS),
    "npt npt/eff": _NPT._replace(keywords=_NOSE_HOOVER_KEYWORDS),
    "npt/cauchy": _mark_unsupported(
        _NPT, "steers its stress, which changes the fluctuations of the cell"
    ),
    "tgnvt/drude": _mark_unsupported(_NVT, _TWO_TEMPERATURES),
    "tgnpt/drude": _mark_unsupported(_NPT, _TWO_TEMPERATURES),
    "nph nph/eff": _NPH._replace(keywords=_NOSE_HOOVER_KEYWORDS),
    "nve/sphere nve/asphere nve/body nve/line nve/tri nve/dot nve/bpm/sphere": _add_roles(
        _NVE, Role.SHAPED
    ),
    "nvt/sphere nvt/asphere nvt/body": _add_roles(_NVT, Role.SHAPED),
    "npt/sphere npt/asphere npt/body": _add_roles(_NPT, Role.SHAPED),
    "nph/sphere nph/asphere nph/body": _add_roles(_NPH, Role.SHAPED),
    "rigid rigid/small rigid/nve rigid/nve/small poems": _add_roles(_NVE, Role.CONSTRAINT),
    "rigid/nvt rigid/nvt/small": _add_roles(_NVT, Role.CONSTRAINT),
    "rigid/npt rigid/npt/small": _add_roles(_NPT, Role.CONSTRAINT),
    "rigid/nph rigid/nph/small": _add_roles(_NPH, Role.CONSTRAINT),
    "temp/csvr": _BATH,
    "langevin langevin/eff": _LANGEVIN._replace(keywords=_LANGEVIN_KEYWORDS),
    "temp/csld": _LANGEVIN,
    "gjf baoab": _MOVING_LANGEVIN,
    "gld": _MOVING_LANGEVIN._replace(damping=None),
    "ffl": _MOVING_LANGEVIN._replace(temperature=1, damping=0),
    "gle": _with_unsupported_keywords(
        _MOVING_LANGEVIN._replace(temperature=1, damping=None),
        noneq="gives modes temperatures of their own",
    ),
    "press/langevin": _understood("is a barostat", Role.BAROSTAT, temperature=AFTER_TEMP)._replace(
        fault=_PISTON_FAULT
    ),
    # Monte Carlo
    "atom/swap": _SWAP._replace(seed=2, fault=_SEMI_GRAND_FAULT),
    "quorum/swap": _SWAP,  # it counts the trials of each seed, so that fixes may share one
    "mol/swap": _SWAP._replace(temperature=5, seed=4),
    "sgcmc": _add_roles(_SWAP, Role.BIAS)._replace(temperature=2),
    "hmc": _understood("accepts or rejects stretches of dynamics", Role.MONTE_CARLO, temperature=2),
    "neighbor/swap": _mark_unsupported(
        _SWAP._replace(seed=2), "chooses its partners by rates, without detailed balance"
    ),
    # constraints
    "shake rattle ilves enforce2d": _understood("is a constraint", Role.CONSTRAINT | Role.ISOLATED),
    "setforce freeze lineforce planeforce": _understood("holds atoms", Role.ISOLATED),
    # potentials
    "addforce colvars efield efield/lepton efield/tip4p gravity indent orient/bcc orient/eco "
    "orient/fcc rhok spring wall/colloid wall/ees wall/harmonic wall/lepton wall/lj1043 "
    "wall/lj126 wall/lj93 wall/morse wall/region wall/region/ees wall/table": _BIAS,
    "restrain": _BIAS._replace(fault=_RESTRAINT_FAULT),
    "spring/self spring/chunk": _add_roles(_BIAS, Role.ANCHORED),
    "external plumed quorum/bias": _add_roles(_BIAS, Role.IN_ENERGY),
    "spring/rg": _understood("is a bias", Role.BIAS | Role.ANCHORED),
    "wall/reflect": _understood("is a bias", Role.BIAS),
    "cmap mdi/qm mdi/qmmm amoeba/bitorsion amoeba/pitorsion": _TERM,
    "adapt adapt/fep": _understood("changes the potential by a variable"),
    # refused
    "temp/berendsen temp/rescale accelerate/cos flow/gauss heat ehex thermal/conductivity qtb grem "
    "viscous drag smd ti/spring": _refused(),
    "nve/limit nvt/sllod move": _refused(Role.INTEGRATOR),
    "nvt/uef npt/uef msst qbmsst nphug": _refused(Role.INTEGRATOR | Role.RESHAPING),
    "press/berendsen deform gcmc charge/regulation deposit evaporate": _refused(Role.RESHAPING),
    "pimd pimd/nvt pimd/langevin pimd/nvt/bosonic pimd/langevin/bosonic": _understood(
        _PATH_INTEGRAL, Role.NOT_CANONICAL
    ),
    # harmless
    "ave/atom ave/chunk ave/correlate ave/correlate/long ave/grid ave/histo ave/histo/weight "
    "ave/moments ave/spatial ave/spatial/sphere ave/time halt nonaffine/displacement numdiff "
    "numdiff/virial pair phonon print property/atom reax/c/bonds reaxff/bonds saed/vtk "
    "store/force store/state vector widom": _OBSERVER,
    "reax/c/species reaxff/species": _with_unsupported_keywords(
        _OBSERVER, delete="removes molecules"
    ),
    "balance tune/kspace": _harmless("only changes the speed"),
    "momentum recenter": _harmless("removes the drift of the whole system"),
    "drude": _harmless("only names the pairs of cores and shells"),
    "box/relax": _harmless("acts only in a minimisation", Role.RESHAPING),
    "acks2/reax acks2/reaxff qeq/comb qeq/ctip qeq/dynamic qeq/fire qeq/point qeq/reax qeq/reaxff "
    "qeq/rel/reaxff qeq/shielded qeq/slater qtpie/reaxff": _harmless(
        "sets the charges of the force field", Role.CHARGES
    ),
    "quorum/charges quorum/hmc quorum/moves quorum/seeds": _harmless("is internal to the plugin"),
    # unsupported
    "add/heat heat/flow edpd/source tdpd/source": _unsupported("adds heat or matter"),
    "ttm ttm/grid ttm/mod": _unsupported("couples the atoms to hot electrons"),
    "damping/cundall electron/stopping electron/stopping/fit viscous/sphere": _unsupported(
        "takes energy out by friction"
    ),
    "temp/rescale/eff": _unsupported("fixes the kinetic energy"),
    "nvk": _unsupported("fixes the kinetic energy", Role.INTEGRATOR),
    "momentum/chunk": _unsupported("stops each chunk of atoms"),
    "dt/reset": _unsupported("varies the time step, and with it the weight of the rows", Role.IDLE),
    "addtorque": _mark_unsupported(_BIAS, "drives a flow"),
    "oneway propel/self viscosity wall/flow wall/piston": _unsupported("drives a flow"),
    "nvt/sllod/eff": _unsupported("drives a flow", Role.INTEGRATOR),
    "deform/pressure": _unsupported("deforms the box", Role.RESHAPING),
    "append/atoms pour": _unsupported("adds atoms", Role.RESHAPING),
    "bond/break bond/create bond/create/angle bond/react bond/swap": _unsupported(
        "changes bonds", Role.RESHAPING
    ),
    "aveforce filter/corotate hyper/global hyper/local manifoldforce neb pafi tmd": _unsupported(
        "changes forces without an energy in the log"
    ),
    "alchemy": _unsupported("mixes the forces of two partitions"),
    "bocs": _unsupported("corrects the pressure by a function of the volume", Role.INTEGRATOR),
    "electrode/conp electrode/conq electrode/thermo polarize/bem/gmres polarize/bem/icc "
    "polarize/functional": _unsupported(
        "sets charges whose energy the readers do not follow", Role.CHARGES
    ),
    "drude/transform/direct drude/transform/inverse": _unsupported(_TWO_TEMPERATURES),
    "langevin/drude": _unsupported(_TWO_TEMPERATURES, Role.FRICTION),
    "brownian brownian/asphere brownian/sphere": _unsupported(
        "moves atoms without momenta", Role.INTEGRATOR | Role.FRICTION
    ),
    "tfmc nve/noforce nve/asphere/noforce nve/dotc/langevin nve/awpmd nve/manifold/rattle "
    "nvt/manifold/rattle": _unsupported("moves atoms by other equations", Role.INTEGRATOR),
    "atc controller imd python/invoke qmmm set": _unsupported("may change the system in any way"),
    "ipi python/move": _unsupported("lets another program move the atoms", Role.INTEGRATOR),
    "langevin/spin neb/spin precession/spin setforce/spin": _unsupported("acts on spins"),
    "nve/spin": _unsupported("acts on spins", Role.INTEGRATOR),
    "wall/body/polygon wall/body/polyhedron wall/gran wall/gran/region wall/reflect/stochastic "
    "wall/srd": _unsupported("is a wall that exchanges energy"),
    "dpd/energy eos/cv eos/table eos/table/rx lb/fluid lb/momentum lb/pc lb/rigid/pc/sphere "
    "lb/viscous meso/move mvv/dpd mvv/edpd mvv/tdpd rheo rheo/oxidation rheo/pressure "
    "rheo/thermal rheo/viscosity rigid/meso rx shardlow smd/adjust_dt smd/integrate_tlsph "
    "smd/integrate_ulsph smd/move_tri_surf smd/setvel smd/wall_surface sph sph/stationary "
    "srd": _unsupported("belongs to a mesoscopic or continuum model"),
}
# by the name of a style, without the suffix of an accelerator
FIX_STYLES = {name: row for names, row in _ROWS.items() for name in names.split()}
UNKNOWN_STYLE = FixStyle(*UNKNOWN)


def list_styles(roles: Role) -> tuple[str, ...]:
    """Return the names of the fix styles that have all the `roles`, which are combined with `|`."""
    return tuple(name for name, row in FIX_STYLES.items() if roles in row.roles)
