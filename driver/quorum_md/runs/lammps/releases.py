"""The release of LAMMPS and the number of ranks that a log states. Some faults depend on them."""

import re

RELEASE = "release"  # first words of the entries that `read_release_or_ranks` makes of lines
RANKS = "ranks"

_MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split()
_RELEASE = re.compile(rf"(\d\d?) ({'|'.join(_MONTHS)})[a-z]* (\d{{4}})(?: - Update (\d{{1,3}}))?")
_GRID = re.compile(r"\s*(\d{1,6}) by (\d{1,6}) by (\d{1,6}) MPI processor grid")
_LOOP = re.compile(r"Loop time of \S+ on (\d{1,9}) procs")


def read_release_or_ranks(line: str) -> list[tuple[str, str]]:
    """Parse a line of a log that names the release of LAMMPS or the number of MPI ranks.

    Returns:
        `[(RELEASE, text)]` or `[(RANKS, text)]`; an empty list for any other line.
    """
    # the log of a state of `quorum remd` has no head, but the report of `read_restart`
    mark = "LAMMPS = " if "restart file = " in line else "LAMMPS ("
    if (match := _RELEASE.match(line.partition(mark)[2])) and "#" not in line:
        return [(RELEASE, match[0])]
    if match := _GRID.match(line):
        return [(RANKS, str(int(match[1]) * int(match[2]) * int(match[3])))]
    if match := _LOOP.match(line):
        return [(RANKS, match[1])]
    return []


def is_older(release: str, other: str) -> bool:
    """Return whether `release` precedes `other`; both are written as "22 Jul 2025 - Update 4".

    An unknown release, "", counts as older than every known release.
    """
    return _make_key(release) < _make_key(other)


def _make_key(release: str) -> tuple[int, ...]:
    """Return (year, month, day, update) for ordering LAMMPS releases; () for an unknown release."""
    match = _RELEASE.match(release)
    if not match:
        return ()
    return int(match[3]), _MONTHS.index(match[2]), int(match[1]), int(match[4] or 0)
