"""The table of what users combine, and the generator that draws valid combinations from it."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from itertools import count
from typing import NamedTuple


class Combination(NamedTuple):
    """One choice for each feature of `TABLE`. The defaults are a plain run."""

    program: str = "lammps"
    mistake: str = "none"
    exchange: str = "none"
    bias: str = "none"
    moves: str = "none"
    barostat: str = "none"
    beads: str = "1"
    thermostat: str = "langevin"
    fixed: str = "none"
    forces: str = "mean"
    stages: str = "one"
    units: str = "metal"
    bias_unit: str = "ev"
    bias_fix: str = "quorum"
    bias_script: str = "plain"
    options: str = "needed"
    stride: str = "dense"
    files: str = "energies"
    length: str = "long"
    temperature: str = "500"
    seed: int = 1

    def describe(self) -> str:
        """Return the choices that differ from those of a plain run."""
        changed = [x for x in TABLE if x == "program" or getattr(self, x) != getattr(PLAIN, x)]
        return " ".join(f"{feature}={getattr(self, feature)}" for feature in changed)


class Choice(NamedTuple):
    """One row of the table."""

    weight: float  # against the other choices of its feature that are still possible
    needs: Mapping[str, list[str]]  # the choices of other features that it can be combined with
    kinds: tuple[str, ...] | None  # an unsound choice must be refused, or get one of these reasons


def _split(**needs: str) -> dict[str, list[str]]:
    return {feature: words.split() for feature, words in needs.items()}


def _choice(weight: float, program: str = "", kinds: str | None = None, **needs: str) -> Choice:
    needs |= {"program": program} if program else {}
    return Choice(weight, _split(**needs), None if kinds is None else tuple(kinds.split()))


PLAIN = Combination()
DRIVERS = ("remd", "quorum-i-pi", "client")  # the programs of the second population
IN_IPI = ("i-pi", "quorum-i-pi", "client")
_LAMMPS = "lammps remd"
_IPI = " ".join(IN_IPI)
_SPRINGS = f"{_IPI} ase"
_ENSEMBLE = "wrong_ensemble"
_FOREIGN = "wrong_ensemble unsupported"
_LOCAL = "langevin langevin-zero csld gjf baoab"  # thermostats that act on each atom
_TEMPERED = "langevin nose-hoover svr"
_WITH_SETUP = "energies positions extxyz-dump"  # files that include the log, input or momenta
_NO_BIAS = {"bias": "none", "moves": "none"}
_ONE_RUN = {"exchange": "none", "stages": "one"}
_PLAIN_BOX = {**_NO_BIAS, "barostat": "none", "stages": "one"}
_PLAIN_RUN = {**_PLAIN_BOX, **_ONE_RUN}
_PLUMED = {"moves": "none", "beads": "1", "files": "energies positions"}
_GROWING = {**_PLUMED, "stages": "one restart", "barostat": "none", "thermostat": "langevin"}
_EXCHANGE = {"stages": "one", "files": "energies positions"}
_EXCHANGERS = "remd quorum-i-pi"
_OUR_EXCHANGE = {"beads": "1 2", "stages": "one restart", "files": "energies positions"}
_MOVES = {"bias": "none", "fixed": "none layer"}

TABLE: dict[str, dict[str, Choice]] = {
    "program": {
        "lammps": _choice(11),
        "i-pi": _choice(5),
        "ase": _choice(4),
        "remd": _choice(5, stages="one restart"),
        "quorum-i-pi": _choice(4),
        "client": _choice(1.2, beads="1 2", forces="mean", bias="none", moves="none"),
    },
    "mistake": {
        "none": _choice(50),
        "wrong-temperature": _choice(
            2, "lammps i-pi ase", _ENSEMBLE, files=_WITH_SETUP, thermostat=_TEMPERED, **_ONE_RUN
        ),
        "wrong-bias-unit": _choice(2, "lammps i-pi", "other_bias", bias="colvar metad"),
        "bias-stays": _choice(1, "lammps i-pi", "changing_bias", bias="metad"),
        "ramp": _choice(
            1.5, "lammps i-pi", f"{_ENSEMBLE} drift", thermostat=_TEMPERED, **_PLAIN_RUN
        ),
        "viscous": _choice(1, "lammps", _FOREIGN, thermostat=_TEMPERED, **_ONE_RUN),
        "heat": _choice(1, "lammps", _FOREIGN, thermostat=_TEMPERED, **_ONE_RUN),
        "two-integrators": _choice(0.5, "lammps", _ENSEMBLE, thermostat="langevin", **_PLAIN_RUN),
        "counts-fixed-atoms": _choice(
            1, _LAMMPS, _ENSEMBLE, thermostat="nose-hoover svr", fixed="layer", **_PLAIN_BOX
        ),
        "hot-swaps": _choice(
            1,
            _LAMMPS,
            _ENSEMBLE,
            moves="swaps semi-grand",
            exchange="none temperatures",
            stages="one restart",
        ),
        "swaps-under-temper": _choice(
            1.5, "lammps", _ENSEMBLE, exchange="temper-swaps", moves="swaps semi-grand"
        ),
        "other-pressure": _choice(2, "remd", _ENSEMBLE, exchange="pressures"),  # in the script
        "other-widths": _choice(2, "remd", _ENSEMBLE, exchange="temperatures", barostat="z"),
        "two-models": _choice(12, "client", "other_potential", beads="2", **_PLAIN_RUN),
        "replay": _choice(
            2, "i-pi", "other_potential", beads="1", fixed="none", forces="mean", **_PLAIN_RUN
        ),
        "leaking-edges": _choice(  # <hfix> with BAOAB
            1, "i-pi", f"{_FOREIGN} drift", barostat="xy z", beads="1", **_NO_BIAS, **_ONE_RUN
        ),
        "two-models-for-two-systems": _choice(
            8, "client", "unsupported", beads="1", barostat="none", stages="one", exchange="systems"
        ),
        "no-virial": _choice(
            3, "lammps", "unsupported", bias="restraint colvar", barostat="iso aniso z"
        ),
        "stopped-rotation": _choice(
            1.5, "lammps", "unsupported", thermostat="nose-hoover svr", fixed="none", **_PLAIN_RUN
        ),
        "chosen-rows": _choice(2, "lammps", "unsupported", bias="colvar", stages="one"),
        "lost-input": _choice(2, "lammps i-pi", "unsupported", bias="colvar", stages="one"),
        "own-bias-in-energy": _choice(1.5, "lammps", "unsupported", bias="energy"),
        "two-pressures": _choice(1.5, "lammps", _ENSEMBLE, exchange="temper", barostat="iso aniso"),
        # the user does not say that the thermostat is canonical, and nothing shows it
        "no-evidence": _choice(
            3, "ase", "unsupported", files="no-momenta", thermostat="langevin baoab svr"
        ),
        "single-precision": _choice(
            3, "ase", _ENSEMBLE, moves="swaps", forces="single", barostat="none"
        ),
        "frozen-centroids": _choice(1, "i-pi", _ENSEMBLE, beads="2 4", fixed="none", **_PLAIN_RUN),
    },
    "exchange": {
        "none": _choice(12, f"lammps ase {_IPI}"),
        "temper": _choice(2, "lammps", thermostat=_TEMPERED, **_NO_BIAS, **_EXCHANGE),
        "temper-swaps": _choice(
            1, "lammps", mistake="swaps-under-temper", thermostat=_TEMPERED, **_EXCHANGE
        ),
        "remd": _choice(2, "i-pi", beads="1", **_NO_BIAS, **_EXCHANGE),
        "systems": _choice(  # two temperatures without exchanges, on one socket
            4, "client", beads="1", barostat="none", **_NO_BIAS, **_EXCHANGE
        ),
        "temperatures": _choice(
            9, _EXCHANGERS, bias="none spring restraint force", **_OUR_EXCHANGE
        ),
        "slabs": _choice(  # temperatures
            2.5, _EXCHANGERS, fixed="layer half", barostat="none xy", **_NO_BIAS, **_OUR_EXCHANGE
        ),
        # two temperatures, each with a growing bias of its own, which `quorum remd` refuses
        "metadynamics": _choice(7, "quorum-i-pi", bias="metad", **_EXCHANGE),
        "pressures": _choice(3, _EXCHANGERS, barostat="iso aniso", **_NO_BIAS, **_OUR_EXCHANGE),
        "hamiltonians": _choice(3, "remd", forces="single", **_NO_BIAS, **_OUR_EXCHANGE),
        "force-weights": _choice(7, "quorum-i-pi", beads="1", **_NO_BIAS, **_EXCHANGE),
        "windows": _choice(2, "remd", bias="spring", **_OUR_EXCHANGE),  # of umbrella sampling
    },
    "bias": {
        "none": _choice(30),
        # fix quorum/bias, removed by its column in the log or by COLVAR, or left in the averages
        "restraint": _choice(2, _LAMMPS, **_PLUMED),
        "colvar": _choice(3, "lammps i-pi", **_PLUMED),
        "kept": _choice(1, "lammps", **_PLUMED),
        "energy": _choice(  # on PLUMED's ENERGY
            2.5, "lammps", bias_fix="plumed", barostat="none", fixed="none", **_PLUMED | _ONE_RUN
        ),
        "spring": _choice(1.5, _LAMMPS, barostat="none", **_PLUMED),
        "spring-without-energy": _choice(1, "lammps", barostat="none", **_PLUMED),
        "force": _choice(3, "i-pi quorum-i-pi", **_PLUMED),  # in <bias>
        "metad": _choice(2, "lammps i-pi quorum-i-pi", **_GROWING),
        "walkers": _choice(1, "lammps", **_GROWING | _ONE_RUN | {"files": "energies"}),
        "moving": _choice(0.7, "lammps", "changing_bias unsupported", **_GROWING | _ONE_RUN),
    },
    "moves": {
        "none": _choice(18),
        "swaps": _choice(3, **_MOVES),
        "learned": _choice(2, "quorum-i-pi", exchange="none", bias="none", fixed="none"),  # chains
        "semi-grand": _choice(2, "lammps ase", **_MOVES),
        "sgcmc": _choice(1, "lammps", exchange="none", thermostat="no-dynamics", **_MOVES),
    },
    "barostat": {
        "none": _choice(12),
        "iso": _choice(3, fixed="none layer shake"),
        "aniso": _choice(2, fixed="none layer"),
        "xy": _choice(1, f"{_LAMMPS} {_IPI}", fixed="none layer"),
        "z": _choice(1.5, f"{_LAMMPS} {_IPI}", fixed="none layer"),
        "piston": _choice(  # fix press/langevin
            0.7, "lammps", "unsupported", exchange="none", fixed="none", thermostat="langevin"
        ),
        "berendsen": _choice(0.7, _LAMMPS, _ENSEMBLE, exchange="none temperatures", fixed="none"),
    },
    "beads": {
        "1": _choice(6),
        "2": _choice(4, _IPI, moves="none"),
        "4": _choice(2, _IPI, moves="none"),
    },
    "thermostat": {
        "langevin": _choice(6),
        "langevin-zero": _choice(2, _LAMMPS, fixed="none layer"),
        "nose-hoover": _choice(4, _LAMMPS, fixed="none layer shake"),
        "svr": _choice(4, beads="1", fixed="none layer shake"),
        "csld": _choice(1, _LAMMPS, fixed="none layer hub"),
        "gjf": _choice(1, "lammps", barostat="none", fixed="none layer hub", moves="none"),
        "pile-g": _choice(4, _IPI, beads="2 4", fixed="none"),
        "svr-with-beads": _choice(1, "i-pi", _ENSEMBLE, beads="2 4", files=_WITH_SETUP),
        "baoab": _choice(3, "ase"),
        "no-dynamics": _choice(
            4,
            "lammps ase",
            moves="swaps semi-grand sgcmc",
            barostat="none",
            fixed="none",
            mistake="none",
            **_ONE_RUN,
        ),
        "berendsen": _choice(1.2, "lammps ase remd", _FOREIGN, moves="none", fixed="none"),
        "rescale": _choice(0.7, "lammps", _ENSEMBLE, moves="none", fixed="none", files=_WITH_SETUP),
        "nve": _choice(
            0.7, "lammps i-pi ase", _ENSEMBLE, fixed="none", files=_WITH_SETUP, **_PLAIN_RUN
        ),
    },
    "fixed": {
        "none": _choice(10),
        "layer": _choice(2, _LAMMPS),  # further atoms that no integrator moves
        "hub": _choice(1.5, _LAMMPS, thermostat=_LOCAL),  # by fix setforce
        "shake": _choice(1, "lammps", exchange="none"),
        "half": _choice(3, _SPRINGS, thermostat=_LOCAL),  # one of the two layers of the springs
    },
    "forces": {
        "mean": _choice(10),
        "single": _choice(2),  # no committee
        "member": _choice(2, "lammps i-pi ase", files=_WITH_SETUP),  # one member drives
        "unequal": _choice(1, "lammps"),  # a weighted mean of the members drives
        "sum": _choice(2, "lammps i-pi quorum-i-pi remd", files=_WITH_SETUP),  # a common part
        "weights": _choice(1.5, "i-pi", files=_WITH_SETUP),  # a mixture with another potential
    },
    "stages": {
        "one": _choice(10),
        "two-runs": _choice(1.5, "lammps"),
        "restart": _choice(3),
        "melted-first": _choice(1.5, "lammps", bias="none"),  # a minimisation and a hotter run
        "two-temperatures": _choice(1.5, "lammps", **_NO_BIAS),
        "pooled": _choice(1.5, "lammps i-pi", beads="1", files="energies", **_NO_BIAS),  # two seeds
    },
    "units": {"metal": _choice(4), "real": _choice(1, _LAMMPS)},
    "bias_unit": {
        "ev": _choice(1),
        "kj/mol": _choice(1, bias="restraint colvar kept metad walkers moving"),
        "kcal/mol": _choice(0.5, bias="restraint colvar kept metad walkers moving"),
    },
    "bias_fix": {
        "quorum": _choice(1),
        "plumed": _choice(1, "lammps", bias="colvar energy metad walkers moving"),
    },
    "bias_script": {
        "plain": _choice(2),
        "no-column": _choice(1, "lammps", bias="colvar energy", options="needed"),  # without f_ID
        "early": _choice(2, bias_fix="plumed", stages="one"),  # before `timestep`, without f_ID
    },
    # a user also gives the right --bias-unit or --temperature, although the files state them
    "options": {"needed": _choice(1), "redundant": _choice(0.7, "lammps i-pi remd")},
    "stride": {
        "dense": _choice(2),
        "sparse": _choice(1),
        "unequal": _choice(1, f"lammps {_IPI}"),  # further files have other intervals than the log
    },
    "files": {
        "energies": _choice(5),  # the log; i-PI's input and outputs; extended XYZ with momenta
        "positions": _choice(4),  # also a trajectory, and an observable of its frames
        "extxyz-dump": _choice(1, "lammps", units="metal", bias="none"),  # as that trajectory
        "no-input": _choice(1, "i-pi", mistake="none", fixed="none", **_PLAIN_RUN),
        "no-momenta": _choice(1.5, "ase", mistake="none no-evidence"),
        "scored": _choice(  # by `quorum score`
            2, "ase i-pi", beads="1", forces="mean", mistake="none", **_NO_BIAS, **_ONE_RUN
        ),
    },
    "length": {"long": _choice(12), "short": _choice(1, mistake="none", stages="one")},
    "temperature": {"420": _choice(1), "500": _choice(1), "600": _choice(1)},
}
# Needs of choices that come together: if all of the first holds, so must all of the second.
_JOINT_NEEDS = [
    # of ASE's barostats, only that of LangevinBAOAB has a thermostat for a harmonic cell
    (
        _split(program="ase", barostat="iso aniso"),
        _split(barostat="iso", thermostat="baoab berendsen"),
    ),
    # temper/npt takes only fix npt
    (
        _split(exchange="temper temper-swaps", barostat="iso aniso xy z"),
        _split(thermostat="nose-hoover"),
    ),
    # PLUMED scales the forces before it, so the thermostat must come later
    (_split(bias="energy"), _split(bias_script="early", thermostat="langevin")),
    (_split(bias_fix="plumed", barostat="iso aniso xy z piston"), _split(bias_script="early")),
    (_split(bias_script="early"), _split(bias="colvar energy")),
    # exchanges at sparse rows would alias the undamped vibration of the cell to a slow motion
    (_split(program="remd", barostat="iso aniso xy z"), _split(stride="dense")),
    # a bias gives the springs a second frequency, which a global thermostat does not equilibrate
    (_split(program=_IPI, bias="colvar force metad"), _split(thermostat="langevin")),
]


def list_expected_kinds(combination: Combination) -> tuple[str, ...] | None:
    """Return the kinds of reasons that suit an unsound combination, or None for a sound one."""
    choices = (TABLE[feature][getattr(combination, feature)] for feature in TABLE)
    return next((choice.kinds for choice in choices if choice.kinds is not None), None)


def is_valid(chosen: Mapping[str, str]) -> bool:
    """Return whether some choices can be combined. At most one of them may be unsound."""
    choices = [TABLE[feature][name] for feature, name in chosen.items()]
    needs = [choice.needs for choice in choices]
    needs += [then for when, then in _JOINT_NEEDS if all(chosen.get(x) in when[x] for x in when)]
    is_met = all(chosen[x] in allowed[x] for allowed in needs for x in allowed if x in chosen)
    return is_met and sum(choice.kinds is not None for choice in choices) <= 1


def _hash(*words: object) -> float:
    """Return a number between 0 and 1 that is the same on every machine."""
    return int(hashlib.sha256(repr(words).encode()).hexdigest()[:12], 16) / 16**12


def is_reserved(combination: Combination) -> bool:
    """Return whether a combination belongs to the quarter that developers never run."""
    return _hash(combination._replace(temperature=PLAIN.temperature).describe()) < 0.25


def _draw_choices(chosen: dict[str, str], *key: object) -> dict[str, str] | None:
    """Choose the remaining features in turn; return None at a dead end.

    Each choice has a hash of its own, so a new row of the table changes few combinations.
    """
    for feature in (x for x in TABLE if x not in chosen):
        names = [name for name in TABLE[feature] if is_valid(chosen | {feature: name})]
        if not names:
            return None
        chosen = chosen | {feature: _pick(feature, names, *key)}
    return chosen


def _pick(feature: str, names: list[str], *key: object) -> str:
    return max(names, key=lambda x: _hash(*key, feature, x) ** (1 / TABLE[feature][x].weight))


def draw_combination(index: int, drivers: bool = False, reserved: bool = False) -> Combination:
    """Return a combination of the population of foreign programs, or of that of our drivers."""
    programs = [name for name in TABLE["program"] if (name in DRIVERS) == drivers]
    program = _pick("program", programs, index, reserved)
    for attempt in count():
        chosen = _draw_choices({"program": program}, index, reserved, attempt)
        if chosen is not None and is_reserved(Combination(**chosen)) == reserved:
            return Combination(**chosen, seed=1 + int(9e5 * _hash(index, drivers, reserved)))
    raise AssertionError
