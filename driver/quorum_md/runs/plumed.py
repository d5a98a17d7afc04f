"""PLUMED inputs: the effect of each action on sampling, and the facts that they state of a bias."""

from __future__ import annotations

import hashlib
import math
import os
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from ..base.files import sha256_of
from ..base.plumed_words import Action, read_actions
from ..base.text import decode_head, read_head
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from ..units import ATOMIC_TIME_FS, energy_unit_eV
from .support import UNKNOWN, Entry, Support

# --------------------------------------------------------------------------------------------------
# The actions of PLUMED 2.8 to 2.10 and of its development version, by their effect on sampling.
#
# The classes follow PLUMED's manual. All actions are listed, so that one from a later version or
# from a library of the user stands out.

STATIC = Entry(Support.UNDERSTOOD, "is a static bias, which its energy undoes")
GROWING = Entry(Support.UNDERSTOOD, "is a growing bias, which rbias = bias − c(t) undoes")
CONVERGING = Entry(Support.UNDERSTOOD, "is a converging bias, which its energy undoes")
MOVING = Entry(Support.UNDERSTOOD, "is a bias that can be undone only while it is held fixed")
_STOPS = Entry(Support.UNSUPPORTED, "ends the run when it reaches a basin")
# The next two are variables. They count only if a bias depends on them.
OF_HISTORY = Entry(Support.UNSUPPORTED, "makes a bias depend on time or on earlier steps")
OF_REPLICAS = Entry(Support.UNSUPPORTED, "makes a bias depend on other replicas or programs")


def _make_rows(names: str, entry: Entry) -> dict[str, Entry]:
    """Return rows of `ACTIONS` that give one entry to all `names`, which spaces separate."""
    return dict.fromkeys(names.split(), entry)


def _make_unsupported(names: str, meaning: str) -> dict[str, Entry]:
    """Return rows of `ACTIONS` for actions whose effect on sampling cannot be accounted for.

    Spaces separate the `names`, and `meaning` says for messages what such an action does.
    """
    return _make_rows(names, Entry(Support.UNSUPPORTED, meaning))


def _make_harmless(names: str, meaning: str) -> dict[str, Entry]:
    """Return rows of `ACTIONS` for actions that leave the sampled distribution as it is.

    Spaces separate the `names`, and `meaning` says what such an action does.
    """
    return _make_rows(names, Entry(Support.HARMLESS, meaning))


ACTIONS: dict[str, Entry] = {
    **_make_rows(
        "RESTRAINT RESTRAINT_SCALAR UPPER_WALLS UPPER_WALLS_SCALAR LOWER_WALLS "
        "LOWER_WALLS_SCALAR UWALLS LWALLS BIASVALUE EXTERNAL FUNNEL",
        STATIC,
    ),
    **_make_rows("METAD VES_LINEAR_EXPANSION VES_DELTA_F", GROWING),
    **_make_rows("OPES_METAD OPES_METAD_EXPLORE OPES_EXPANDED", CONVERGING),
    **_make_rows("MOVINGRESTRAINT PBMETAD", MOVING),
    "UNITS": Entry(Support.UNDERSTOOD, "sets the units of COLVAR"),
    "INCLUDE": Entry(Support.UNDERSTOOD, "adds the actions of another file"),
    **_make_unsupported("ABMD", "is a ratchet that follows the run"),
    **_make_unsupported("MAXENT EDS", "adapts a bias to a target average"),
    **_make_unsupported("CALIBER", "restrains an average over replicas to a function of time"),
    **_make_unsupported(
        "EXTENDED_LAGRANGIAN DRR LOGMFD", "couples the atoms to fictitious particles"
    ),
    **_make_unsupported("FISST", "adapts the weights of a range of forces"),
    **_make_unsupported("METAINFERENCE RESCALE", "samples parameters of its bias"),
    **_make_unsupported("TTMETAD", "is a growing bias that is compressed from time to time"),
    **_make_unsupported(
        "MAZE_OPTIMIZER_BIAS MAZE_MEMETIC_SAMPLING MAZE_RANDOM_ACCELERATION_MD MAZE_RANDOM_WALK "
        "MAZE_SIMULATED_ANNEALING MAZE_STEERED_MD",
        "steers a ligand along a path that it searches",
    ),
    **_make_unsupported("PLUMED", "runs another input, which is not read"),
    "COMMITTOR": _STOPS,
    **_make_rows(
        "TIME READ AVERAGE ACCUMULATE COLLECT COLLECT_FRAMES HISTOGRAM ADAPTIVE_PATH "
        "AVERAGE_PATH_DISPLACEMENT EMMI EMMIVOX",
        OF_HISTORY,
    ),
    **_make_rows("ENSEMBLE GATHER_REPLICAS SHADOW EXTRACV PUT", OF_REPLICAS),
    **_make_harmless(
        "DEBUG DUMPATOMS DUMPCONTOUR DUMPCUBE DUMPDERIVATIVES DUMPFORCES DUMPGRAPH DUMPGRID "
        "DUMPMASSCHARGE DUMPMULTICOLVAR DUMPPDB DUMPPROJECTIONS DUMPVECTOR "
        "EFFECTIVE_ENERGY_DRIFT FLUSH GET GRID_TO_XYZ OUTPUT_ANALYSIS_DATA_TO_COLVAR "
        "OUTPUT_ANALYSIS_DATA_TO_PDB OUTPUT_CLUSTER OUTPUT_PCA_PROJECTION PRINT "
        "PRINT_DISSIMILARITY_MATRIX PRINT_NDX VES_OUTPUT_BASISFUNCTIONS VES_OUTPUT_FES "
        "VES_OUTPUT_TARGET_DISTRIBUTION",
        "writes output",
    ),
    **_make_harmless(
        "RESTART LOAD ENDPLUMED MOLINFO GROUP READMASSCHARGE RANDOM_EXCHANGES UPDATE_IF "
        "SELECTOR DOMAIN_DECOMPOSITION PBC",
        "sets up PLUMED",
    ),
    **_make_harmless(
        "WHOLEMOLECULES WRAPAROUND FIT_TO_TEMPLATE RESET_CELL",
        "moves only PLUMED's copy of the atoms",
    ),
    **_make_harmless(
        "BF_CHEBYSHEV BF_COMBINED BF_COSINE BF_CUBIC_B_SPLINES BF_CUSTOM BF_FOURIER "
        "BF_GAUSSIANS BF_LEGENDRE BF_POWERS BF_SINE BF_WAVELETS ECV_CUSTOM ECV_LINEAR "
        "ECV_MULTITHERMAL ECV_MULTITHERMAL_MULTIBARIC ECV_UMBRELLAS_FILE ECV_UMBRELLAS_LINE "
        "MAZE_LOSS OPT_ADAM OPT_AVERAGED_SGD OPT_DUMMY OPT_ROBBINS_MONRO_SGD TD_CHI "
        "TD_CHISQUARED TD_CUSTOM TD_EXPONENTIAL TD_EXPONENTIALLY_MODIFIED_GAUSSIAN TD_GAUSSIAN "
        "TD_GENERALIZED_EXTREME_VALUE TD_GENERALIZED_NORMAL TD_GRID TD_LINEAR_COMBINATION "
        "TD_MULTICANONICAL TD_MULTITHERMAL_MULTIBARIC TD_PRODUCT_COMBINATION "
        "TD_PRODUCT_DISTRIBUTION TD_UNIFORM TD_VONMISES TD_WELLTEMPERED",
        "is a part of a bias that another action applies",
    ),
    **_make_harmless(
        "ALIGNED_MATRIX ALPHABETA ALPHARMSD ANGLE ANGLES ANN ANTIBETARMSD ARGS2VATOM AROUND "
        "AROUND_CALC ARRANGE_POINTS ATOMIC_SMAC BAIES BESSEL BETWEEN BOND_DIRECTIONS BOPS "
        "BRIDGE CAVITY CAVITY_CALC CELL CENTER CENTER_FAST CENTER_OF_MULTICOLVAR CHARGE "
        "CLASSICAL_MDS CLUSTER_DIAMETER CLUSTER_DISTRIBUTION CLUSTER_DISTRIBUTION_CALC "
        "CLUSTER_NATOMS CLUSTER_PROPERTIES CLUSTER_WEIGHTS CLUSTER_WITHSURFACE COLUMNSUMS COM "
        "COMBINE CONCATENATE CONSTANT CONTACTMAP CONTACT_MATRIX CONTACT_MATRIX_PROPER "
        "CONVERT_TO_FES COORDINATION COORDINATIONNUMBER COORDINATION_MOMENTS "
        "COORDINATION_SHELL_AVERAGE COORDINATION_SHELL_FUNCTION COORD_ANGLES COVARIANCE_MATRIX "
        "CREATE_MASK CS2BACKBONE CUSTOM CYLINDRICAL_HARMONIC DENSITY DETERMINANT DFSCLUSTERING "
        "DHENERGY DIAGONALIZE DIFFERENCE DIHCOR DIHEDRAL_CORRELATION DIMER DIPOLE DISPLACEMENT "
        "DISSIMILARITIES DISSIMILARITIES_CPU DISTANCE DISTANCES DISTANCE_FROM_CONTOUR "
        "DISTANCE_FROM_SPHERICAL_CONTOUR DOPS DRMSD EEFSOLV ENERGY ENVIRONMENTSIMILARITY ERMSD "
        "EUCLIDEAN_DISSIMILARITIES EUCLIDEAN_DISTANCE EVALUATE_FUNCTION_FROM_GRID FAKE "
        "FARTHEST_POINT_SAMPLING FCCUBIC FCCUBIC_FUNC FERRONEMATIC_ORDER FIND_CONTOUR "
        "FIND_CONTOUR_SURFACE FIND_GRID_MAXIMUM FIND_GRID_MINIMUM FIND_SPHERICAL_CONTOUR "
        "FIXEDATOM FLATTEN FOURIER_TRANSFORM FRET FUNCPATHGENERAL FUNCPATHMSD FUNCSUMHILLS "
        "FUNNEL_PS FUSIONPOREEXPANSIONP FUSIONPORENUCLEATIONP GEOMETRIC_PATH GET_VOLUME_ELEMENT "
        "GHBFIX GHOST GPATH GPROPERTYMAP GRADIENT GSYMFUNC_THREEBODY GYRATION GYRATION_FAST "
        "GYRATION_TENSOR HBOND_MATRIX HBPAMM_MATRIX HBPAMM_SA HBPAMM_SD HBPAMM_SH "
        "HEXACTIC_PARAMETER HIGHEST HIGHEST_ONEARG INCYLINDER INCYLINDER_CALC INENVELOPE "
        "INENVELOPE_CALC INPLANEDISTANCES INSPHERE INSPHERE_CALC INTEGRATE_GRID "
        "INTERMOLECULARTORSIONS INTERPOLATE_GRID INVERT_MATRIX JCOUPLING KDE KDE_BEADS "
        "KDE_DISCRETE KDE_FULLCOVAR KDE_KERNELS KERNEL KL_ENTROPY LANDMARK_SELECT_FPS "
        "LANDMARK_SELECT_RANDOM LANDMARK_SELECT_STAGED LANDMARK_SELECT_STRIDE LESS_THAN "
        "LOCALENSEMBLE LOCAL_AVERAGE LOCAL_CRYSTALINITY LOCAL_Q1 LOCAL_Q3 LOCAL_Q4 LOCAL_Q6 "
        "LOGSUMEXP LOWEST LOWEST_ONEARG MAHALANOBIS_DISTANCE MARGINAL MASS MATHEVAL "
        "MATRIX_PRODUCT MATRIX_PRODUCT_CPU MATRIX_PRODUCT_DIAGONAL MATRIX_VECTOR_PRODUCT "
        "MATRIX_VECTOR_PRODUCT_PROPER MATRIX_VECTOR_PRODUCT_ROWSUMS MCOLV_COMBINE MCOLV_PRODUCT "
        "MEAN MEMFUSIONP METATOMIC MFILTER_BETWEEN MFILTER_LESS MFILTER_MORE MOLECULES MOMENTS "
        "MOMENTS_ONEARG MORE_THAN MTRANSFORM_BETWEEN MTRANSFORM_LESS MTRANSFORM_MORE "
        "MULTICOLVARDENS MULTI_RMSD NEIGHBORS NEIGHBORS_1HIGH NEIGHBORS_1LOW NEIGHBORS_NHIGH "
        "NEIGHBORS_NLOW NEMATIC_ORDER NLINKS NOE NORMALIZED_EUCLIDEAN_DISTANCE ONES "
        "OUTER_PRODUCT OUTER_PRODUCT_FUNC OUTER_PRODUCT_MAX OUTER_PRODUCT_MIN PAIRENTROPIES "
        "PAIRENTROPY PAMM PARABETARMSD PATH PATHMSD PCA PCARMSD PCAVARS PCS PDB2CONSTANT "
        "PIECEWISE PIV PLANE PLANES POLYMER_ANGLES POSITION PRE PRODUCT PROJECTION_ON_AXIS "
        "PROJECT_ALL_ANALYSIS_DATA PROJECT_POINTS PROPERTYMAP PUCKERING PYTORCH_MODEL Q1 Q3 Q4 "
        "Q6 QUATERNION QUATERNION_BOND_PRODUCT_MATRIX QUATERNION_PRODUCT_MATRIX RDC RDF "
        "READ_DISSIMILARITY_MATRIX REFERENCE_GRID REPARAMETERIZE_PATH RESELECT_LANDMARKS "
        "REWEIGHT_BIAS REWEIGHT_METAD REWEIGHT_TEMP_PRESS REWEIGHT_WHAM RMSD ROPS ROWSUMS S2CM "
        "SANS SASA_HASEL SASA_LCPO SAXS SECONDARY_STRUCTURE_DRMSD SECONDARY_STRUCTURE_DRMSD_CPU "
        "SECONDARY_STRUCTURE_RMSD SELECT SELECT_COMPONENTS SELECT_WITH_MASK SIMPLECUBIC "
        "SIZESHAPE_POSITION_LINEAR_PROJ SIZESHAPE_POSITION_MAHA_DIST SKETCHMAP "
        "SKETCHMAP_CONJGRAD SKETCHMAP_POINTWISE SKETCHMAP_PROJECTION SKETCHMAP_READ "
        "SKETCHMAP_SMACOF SKETCH_MAP SMAC SMACOF_MDS SORT SORT_ONEARG SPHERICAL_HARMONIC "
        "SPHERICAL_KDE SPRINT STATS SUM TARGET TEMPLATE TETRAHEDRAL TETRAHEDRALPORE "
        "TETRAHEDRALPORE_CALC TETRA_ANGULAR TETRA_RADIAL TOPOLOGY_MATRIX TORSION TORSIONS "
        "TRANSPOSE VOLUME VORONOI VSTACK WHAM WHAM_HISTOGRAM WHAM_WEIGHTS XANGLES XDISTANCES "
        "XSPRINT XYDISTANCES XYTORSIONS XZDISTANCES XZTORSIONS YANGLES YDISTANCES YXTORSIONS "
        "YZDISTANCES YZTORSIONS ZANGLES ZDISTANCES ZXTORSIONS ZYTORSIONS",
        "computes a value",
    ),
}
_BIASES = STATIC, GROWING, CONVERGING, MOVING


def look_up(name: str) -> Entry:
    """Return the effect on sampling of the action with this name, or `UNKNOWN`.

    Variants for a shape of argument, such as SUM_VECTOR, fall back on the plain name.
    """
    return ACTIONS.get(name) or ACTIONS.get(
        re.sub(r"_(SCALAR|VECTOR|MATRIX|GRID)$", "", name), UNKNOWN
    )


def applies_forces(name: str) -> bool:
    """Return whether an action is a bias, or is unknown and may be one."""
    entry = look_up(name)
    if entry.support == Support.UNSUPPORTED:
        return entry not in (_STOPS, OF_HISTORY, OF_REPLICAS)
    return entry in _BIASES


# --------------------------------------------------------------------------------------------------
# The facts that a PLUMED input states about its bias: actions, units and identity.

TIMES_FS = {"fs": 1.0, "ps": 1e3, "ns": 1e6, "atomic": ATOMIC_TIME_FS}
_ENERGIES = {
    "kj/mol": "kj/mol",
    "kcal/mol": "kcal/mol",
    "j/mol": "j/mol",
    "eV": "ev",
    "Ha": "hartree",
}
# keywords for what a bias writes, and for the files from which a growing one is continued
_OUTPUT = re.compile(r"RESTART|FMT|\w+_W(FILES?|STRIDE)|STORE_\w+|CALC_\w+|RCT_USTRIDE")
_MEMORY = re.compile(r"FILE|\w+_RFILES?|COEFFS|INITIAL_COEFFS|WALKERS_(ID|DIR)|UPDATE_UNTIL")
# actions that change the values of others without being named by them
_IMPLICIT = "WHOLEMOLECULES WRAPAROUND FIT_TO_TEMPLATE RESET_CELL READMASSCHARGE".split()
_NEVER = 1e9  # a PACE in steps that is meant to freeze a bias


@dataclass(frozen=True)
class PlumedFacts(Restorable):
    """The part of a PLUMED input that concerns its bias, and how the engine applied it."""

    file: str  # as the run names it
    is_read: bool = False  # if False, nothing else is known
    actions: tuple[Action, ...] = ()  # the biases, all that they use, and unsupported actions
    labels: tuple[str, ...] = ()  # of all actions
    energy_unit: str = ""  # as PLUMED spells it; "" for UNITS NATURAL
    time_unit: str = ""
    digest: str = ""  # equal for inputs with the same bias
    is_updated: bool = True  # the engine tells PLUMED when a step ends, so that a bias can change
    weight: float = 1.0  # factor of the engine on the bias
    is_on_beads: bool = False  # it acts on beads, while COLVAR is of their centroid
    shared: tuple[tuple[str, str], ...] = ()  # labels and names of its actions ENERGY and VOLUME

    @property
    def biases(self) -> list[Action]:
        """The actions that apply forces, or may do so."""
        return [action for action in self.actions if applies_forces(action.name)]

    @property
    def energy_eV(self) -> float | None:
        """The unit of energies; None if it is not known."""
        if self.energy_unit in _ENERGIES:
            return energy_unit_eV(_ENERGIES[self.energy_unit])
        return _scale_unit(self.energy_unit, energy_unit_eV("kj/mol"))

    @property
    def time_fs(self) -> float | None:
        """The unit of times; None if it is not known."""
        return TIMES_FS.get(self.time_unit) or _scale_unit(self.time_unit, TIMES_FS["ps"])

    @property
    def differs_by_replica(self) -> bool:
        """True if each replica takes its own value from a list."""
        return any("@replicas" in x for action in self.actions for x in action.keywords.values())


def read_facts(name: str, folder: Path) -> PlumedFacts:
    """Read the input `name` of a run that was made in `folder`; it may be missing or damaged."""
    try:
        every = read_actions(folder / name, folder) if os.path.isfile(folder / name) else []
        actions = _select_relevant(every)
        units = next((action.keywords for action in every if action.name == "UNITS"), {})
        text = repr([sorted(units.items()), *(_identify(x, actions, folder) for x in actions)])
        actions = _select_relevant(every, _list_printed(every, folder))
    except (QuorumError, OSError):
        return PlumedFacts(name)
    if not every:
        return PlumedFacts(name)
    is_natural = "NATURAL" in units
    return PlumedFacts(
        name,
        True,
        tuple(actions),
        tuple(action.label for action in every if action.label),
        "" if is_natural else units.get("ENERGY", "kj/mol"),
        "" if is_natural else units.get("TIME", "ps"),
        hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16],
        shared=tuple((x.label, x.name) for x in every if x.name in ("ENERGY", "VOLUME")),
    )


def _list_printed(actions: Sequence[Action], folder: Path) -> set[str]:
    """Return the column names in the headers of the files that PRINT has written in `folder`.

    They serve only to tell whether an unknown action is a variable or a bias, so the set is empty
    if all `actions` are known.
    """
    if all(look_up(action.name) != UNKNOWN for action in actions):
        return set()
    files = (folder / x.keywords.get("FILE", "") for x in actions if x.name == "PRINT")
    heads = (decode_head(read_head(file, "COLVAR")) for file in files if file.is_file())
    return {name for head in heads for name in head.partition("\n")[0].split()[2:]}


def read_number(action: Action, keyword: str, default: float) -> float:
    """Return the number of an action's keyword; `default` if it is missing or no plain number."""
    try:
        value = float(action.keywords.get(keyword, default))
    except ValueError:
        return default
    return default if math.isnan(value) else value


def is_frozen(action: Action, others: Sequence[Action], last_step: float = _NEVER - 1) -> bool:
    """Return whether a bias that could grow gets no further hills or optimisation.

    Args:
        others: The actions of the same input, among which an optimiser of VES is sought.
        last_step: Last step of the run. A longer PACE deposits no hill.
    """
    if action.name == "VES_LINEAR_EXPANSION":
        return not any(x.name.startswith("OPT_") and x.name != "OPT_DUMMY" for x in others)
    return not read_number(action, "HEIGHT", 1) or read_number(action, "PACE", 0) > last_step


def _scale_unit(text: str, default: float | None) -> float | None:
    """Return the size of a unit that UNITS gives as a number, a multiple of PLUMED's default.

    `default` is the size of that default, such as 1000 fs. The result is None if it is not known,
    or if `text` is no positive number.
    """
    try:
        factor = float(text)
    except ValueError:
        return None
    return factor * default if default and 0 < factor < math.inf else None


def _select_relevant(actions: Sequence[Action], printed: Collection[str] = ()) -> list[Action]:
    """Return the actions that affect the sampling, with all those whose values they use.

    An unknown action whose label is `printed` is a variable, as a bias has only components.
    """
    used: set[str] = set()
    is_all_used = False  # an argument has a wildcard or a regular expression
    chosen = []
    for action in reversed(actions):  # PLUMED requires that a label is defined before its use
        entry = look_up(action.name)
        is_variable = entry in (OF_HISTORY, OF_REPLICAS)
        acts = entry.support == Support.UNSUPPORTED and not is_variable
        acts = acts and "NOSTOP" not in action.keywords
        acts = acts or applies_forces(action.name) or action.name.startswith("OPT_")
        acts = acts and not (entry == UNKNOWN and action.label in printed)
        # PLUMED 2.10 calls label.mean also label_mean
        is_used = action.label and any(f"{x}_".startswith(f"{action.label}_") for x in used)
        if acts or is_used or (is_all_used and action.label) or action.name in _IMPLICIT:
            chosen.append(action)
            used.update(re.findall(r"[^\s,.{}=:]+", " ".join(action.keywords.values())))
            is_all_used |= bool(re.search(r"(^|,)[(*]", action.keywords.get("ARG", "")))
    return chosen[::-1]


def _identify(action: Action, others: Sequence[Action], folder: Path) -> tuple[object, ...]:
    """Return the label, name and keywords that determine an action's effect, to compare inputs.

    Keywords for output, and those with which a growing bias is continued, are left out. A file
    counts by the hash of its content.

    Args:
        others: The actions of the same input, which tell whether the bias still grows.
        folder: The folder of the run, in which files are sought.
    """
    grows = look_up(action.name) in (GROWING, CONVERGING, MOVING) and not is_frozen(action, others)
    grows = grows or action.name.startswith("OPT_")
    keywords = {}
    for key, value in action.keywords.items():
        if _OUTPUT.fullmatch(key) or (grows and _MEMORY.fullmatch(key)):
            continue
        names_file = os.path.isfile(folder / value) and _is_file(key)
        keywords[key] = sha256_of(folder / value) if names_file else value
    return action.label, action.name, sorted(keywords.items())


def _is_file(keyword: str) -> bool:
    """Return whether a keyword may name a file. A label can equal the name of an output."""
    return not keyword.startswith(("ARG", "ATOM", "SPECIES", "GROUP"))
