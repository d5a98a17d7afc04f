"""Find the thermostats of a LAMMPS run that act on each atom, and their damping times."""

from itertools import pairwise

from ._fix_styles import Role
from .script import Fix, Script, number_of


def damps(fix: Fix) -> bool:
    """True for a thermostat with friction on each atom, or on each rigid body."""
    return fix._has_role(Role.FRICTION) or fix._has_langevin


def shares_kicks(fix: Fix) -> bool:
    """True for `fix langevin … zero yes`, which takes the mean random force off every atom."""
    return fix.style.startswith(("langevin", "baoab", "gld")) and any(
        key == "zero" and value in ("yes", "on", "true", "1") for key, value in pairwise(fix.args)
    )


def damping_time(fix: Fix, script: Script) -> float | None:
    """Shortest damping time of a fix that `damps`, in the units of the log; None if unknown."""
    args = fix.args
    place = args.index("langevin") + 3 if fix._has_langevin else fix._row.damping
    is_given = place is not None and place < len(args)
    time = number_of(args[place or 0], script.variables) if is_given else None
    # `scale TYPE RATIO` multiplies the time for one type of atoms
    words = [args[k + 2] for k, word in enumerate(args[:-2]) if word == "scale"]
    ratios = [number_of(word, script.variables) or 0.0 for word in words]
    return (time or 0.0) * min([1.0, *ratios]) or None


def damping_time_fs(script: Script) -> float | None:
    """Shortest damping time of all fixes; None if none damps, or if a time is unknown."""
    times = [damping_time(fix, script) or 0.0 for fix in script.fixes.values() if damps(fix)]
    return min(times, default=0.0) * script.factors.time_fs or None
