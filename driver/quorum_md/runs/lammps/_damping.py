"""Find the thermostats of a LAMMPS run that act on each atom, and their damping times."""

from itertools import pairwise

from .script import DAMPING, Fix, Script, number_of

# position of the damping time among the arguments; gle and gld have several times
_PLACES = {"langevin": 2, "langevin/eff": 2, "gjf": 2, "temp/csld": 2, "ffl": 0}


def damps(fix: Fix) -> bool:
    """True for a thermostat with friction on each atom, or on each rigid body."""
    return fix.style in DAMPING or fix._has_langevin


def shares_kicks(fix: Fix) -> bool:
    """True for `fix langevin … zero yes`, which takes the mean random force off every atom."""
    return fix.style.startswith("langevin") and any(
        key == "zero" and value in ("yes", "on", "true", "1") for key, value in pairwise(fix.args)
    )


def damping_time(fix: Fix, script: Script) -> float | None:
    """Shortest damping time of a fix that `damps`, in the units of the log; None if unknown."""
    args = fix.args
    place = args.index("langevin") + 3 if fix._has_langevin else _PLACES.get(fix.style, len(args))
    time = number_of(args[place], script.variables) if place < len(args) else None
    # `scale TYPE RATIO` multiplies the time for one type of atoms
    words = [args[k + 2] for k, word in enumerate(args[:-2]) if word == "scale"]
    ratios = [number_of(word, script.variables) or 0.0 for word in words]
    return (time or 0.0) * min([1.0, *ratios]) or None


def damping_time_fs(script: Script) -> float | None:
    """Shortest damping time of all fixes; None if none damps, or if a time is unknown."""
    times = [damping_time(fix, script) or 0.0 for fix in script.fixes.values() if damps(fix)]
    return min(times, default=0.0) * script.factors.time_fs or None
