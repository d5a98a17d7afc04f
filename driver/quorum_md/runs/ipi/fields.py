"""The table of the fields in i-PI's input: whether the readers support each of them.

A key is "parent/child" for an element, "tag/@name" for an attribute, and "tag=value" for a mode.
The rows follow i-PI's manual, and a test compares them with the installed i-PI.
"""

from collections.abc import Iterator
from xml.etree.ElementTree import Element

from ..support import UNKNOWN, Entry, Support, Unsupported

_READ = Entry(Support.UNDERSTOOD, "is read as part of the ensemble")
_REFUSED = Entry(Support.UNDERSTOOD, "samples no canonical ensemble, and is refused")
_POTENTIAL = Entry(Support.UNDERSTOOD, "defines the potential, which is compared with the members")
_RATE = Entry(Support.HARMLESS, "changes only how the ensemble is reached")
_STATE = Entry(Support.HARMLESS, "sets the start, the length or the output of the run")
_OTHER_MOTION = Entry(Support.HARMLESS, "belongs to a motion that is refused or only measures")

_ROWS = {
    # the simulation
    "simulation/ system system_template smotion": _READ,
    "simulation/ @verbosity @threading @safe_stride @floatformat @sockets_prefix prng output step "
    "total_steps total_time": _STATE,
    "simulation= md static": _STATE,
    "simulation/ ffsocket ffdirect ffmpi fflj ffdebye ffplumed ffyaff ffcommittee ffsgdml "
    "ffcavphsocket ffrotations": _POTENTIAL,
    "simulation/ ffdmd": _REFUSED,
    "ffrotations/ @name @pbc @threaded latency offset parameters activelist grid_order grid_mode "
    "inversion random prng ffsocket ffdirect": _POTENTIAL,
    "system_template/ template labels instance": _STATE,  # the systems that it makes are judged
    # exchanges and metadynamics
    "smotion= dummy remd metad multi": _READ,
    "smotion= dmd": _REFUSED,
    "smotion/ remd metad smotion": _READ,
    "smotion/ dmd": _OTHER_MOTION,
    "remd/ swapfile repindex": _READ,
    "remd/ stride krescale": _RATE,
    "metad/ metaff use_energy": _READ,
    # a system
    "system/ @prefix forces ensemble motion normal_modes": _READ,
    "system/ initialize beads cell": _STATE,
    "forces/ force": _POTENTIAL,
    "bias/ force": _READ,
    "force/ @name @forcefield @weight @nbeads @fd_epsilon mts_weights "
    "interpolate_extras": _POTENTIAL,
    "ensemble/ temperature pressure stress bias bias_weights": _READ,
    "ensemble/ hamiltonian_weights": _REFUSED,
    "ensemble/ eens time": _STATE,
    "normal_modes/ @transform @propagator @fft_threads @fft_float32 frequencies nmts": _RATE,
    "normal_modes/ bosons": Entry(Support.HARMLESS, "changes the springs alike for all members"),
    "normal_modes/ open_paths": Entry(
        Support.UNSUPPORTED, "opens ring polymers, whose beads then give no thermal average"
    ),
    # motions
    "motion= dynamics constrained_dynamics atomswap alchemy replay t_ramp p_ramp dummy "
    "multi": _READ,
    "motion= planetary": Entry(Support.HARMLESS, "only measures"),
    "motion= vibrations minimize neb string driven_dynamics instanton al-kmc scp "
    "normalmodes": _REFUSED,
    "motion/ fixcom fixatoms fixatoms_dof dynamics constrained_dynamics atomswap alchemy t_ramp "
    "p_ramp motion": _READ,
    "motion/ file": _STATE,
    "motion/ optimizer neb_optimizer string_optimizer driven_dynamics vibrations normalmodes scp "
    "instanton al6xxx_kmc planetary": _OTHER_MOTION,
    "atomswap/ names": _READ,
    "atomswap/ nxc ealc": _RATE,
    "atomswap= dummy": _STATE,
    "alchemy/ names": _READ,
    "alchemy/ nxc ealc": _RATE,
    "alchemy= dummy": _STATE,
    "t_ramp/ t_start t_end logscale total_steps current_step": _READ,
    "p_ramp/ p_start p_end logscale total_steps current_step": _READ,
    # dynamics
    "dynamics= nvt npt nst nvt-cc": _READ,
    "dynamics= nve sc scnpt": _REFUSED,
    "dynamics/ thermostat barostat timestep": _READ,
    "dynamics/ @splitting nmts": _RATE,
    "constrained_dynamics= nvt": _READ,
    "constrained_dynamics= nve": _REFUSED,
    "constrained_dynamics/ thermostat barostat timestep constraint": _READ,
    "constrained_dynamics/ @splitting nmts nsteps_o nsteps_geo csolver": _RATE,
    "thermostat= langevin svr pile_l pile_g gle nm_gle nm_gle_g cl ffl multi": _READ,
    "thermostat/ tau C pile_centroid_t pile_lambda thermostat": _READ,
    "thermostat/ A flip": _RATE,
    "thermostat/ ethermo s": _STATE,
    "thermostat/ intau idtau apat": Entry(
        Support.UNSUPPORTED, "offsets a noise of the forces that the readers cannot check"
    ),
    "barostat= dummy isotropic anisotropic flexible stochastic-rescaling": _READ,
    "barostat= sc-isotropic": _REFUSED,
    "barostat/ thermostat hfix vol_constraint h0": _READ,
    "barostat/ tau compressibility": _RATE,
    "barostat/ p ebaro": _STATE,
}
FIELDS = {
    prefix + name: entry
    for words, entry in _ROWS.items()
    for prefix, *names in [words.split()]
    for name in names
}
# The tags whose children the table has. Other elements are judged as a whole.
PARENTS = frozenset(key.partition("/")[0] for key in FIELDS if "/" in key)
_UNSET = ("", "0", "false", "[]")  # a RESTART has fields with these values


def find_unsupported(element: Element, skipped: tuple[str, ...] = ()) -> Iterator[Unsupported]:
    """Yield the unsupported and unknown settings in an XML element of i-PI's input.

    Args:
        skipped: tags of the direct children that are not examined.
    """
    tag = element.tag
    for name, value in element.items():
        if name == "mode" and value:
            yield from _judge(f"{tag}={value}", value, f"<{tag} mode='{value}'>")
        elif name != "mode":
            yield from _judge(f"{tag}/@{name}", name, f"{name} of <{tag}>")
    for child in (x for x in element if x.tag not in skipped):
        if len(child) or child.get("mode") or _is_set(child.text or ""):
            yield from _judge(f"{tag}/{child.tag}", child.tag, f"<{child.tag}>")
        if child.tag in PARENTS:
            yield from find_unsupported(child)


def _judge(key: str, name: str, subject: str) -> Iterator[Unsupported]:
    """Yield a finding, which casts doubt on the averages, if a setting is unsupported or unknown.

    `key` is its key in `FIELDS`, `name` is the word with which --harmless vouches for it, and
    `subject` is how the message calls it.
    """
    entry = FIELDS.get(key, UNKNOWN)
    if entry.support is Support.UNSUPPORTED:
        yield Unsupported(name, f"{subject} {entry.meaning}")


def _is_set(text: str) -> bool:
    """Return whether the text of a field is other than empty, zero or false."""
    word = "".join(text.split()).lower()
    try:
        return float(word) != 0
    except ValueError:
        return word not in _UNSET
