"""Print the public names that are neither released nor listed in promised.txt, in its form.

    python tests/contract/new_names.py

Give each of them a leading `_`, or add it to promised.txt. Lines that begin with "gone:" are in
that file although they are no longer new names.
"""

import pkgutil
import sys
from collections import defaultdict
from pathlib import Path

import surface

from quorum_md._compat import former

HERE = Path(__file__).parent
PYTHON = ("module", "def", "class", "method", "value")


def names_in(lines):
    """Dotted names in lines of the surface, without the name of the package."""
    pairs = (line.split(" ", 1) for line in lines)
    return {rest.partition("(")[0].partition(".")[2] for kind, rest in pairs if kind in PYTHON}


def current_name(name):
    """The name that a former name stands for, by the tables of `quorum_md._compat.former`."""
    words = name.split(".")
    for n in range(len(words), 0, -1):
        module, rest = ".".join(words[:n]), words[n:]
        if rest and rest[0] in former.NAMES.get(module, {}):
            return current_name(".".join([former.NAMES[module][rest[0]], *rest]))
        if rest and rest[0] in former.RENAMED.get(module, {}):
            return ".".join([module, former.RENAMED[module][rest[0]], *rest[1:]])
        if module in former.MODULES:
            return current_name(".".join([former.MODULES[module], *rest]))
    return name


def new_names():
    """Public names of today that no release has, under this name or a former one."""
    releases = (path.read_text("utf-8").splitlines() for path in HERE.glob("released/*.txt"))
    released = names_in(line for lines in releases for line in lines)
    new = names_in(surface.of_python()) - released - {*map(current_name, released)}
    # a member that several classes inherit, or that is reached by several paths, counts once
    paths = defaultdict(list)
    for name in new:
        owner, _, member = f"quorum_md.{name}".rpartition(".")
        place = pkgutil.resolve_name(owner)
        bases = surface.own_bases(place) if isinstance(place, type) else []
        first = next((base for base in bases[::-1] if member in surface.names_in(base)), place)
        paths[first, member].append((place is not first, len(name), name))
    return {min(names)[-1] for names in paths.values()}


def promised():
    """Names in promised.txt."""
    text = (HERE / "promised.txt").read_text("utf-8")
    lines = (line.partition("#")[0].partition(":") for line in text.splitlines())
    return {
        f"{owner}.{name}".removeprefix("quorum_md.")
        for owner, _, names in lines
        for name in names.split()
    }


def as_lines(names):
    """A line for each module or class, with its names."""
    groups = defaultdict(list)
    for name in sorted(names):
        owner, _, last = name.rpartition(".")
        groups[owner or "quorum_md"].append(last)
    return [f"{owner}: {' '.join(group)}" for owner, group in sorted(groups.items())]


def undecided():
    """Lines for the names that promised.txt lacks, and for those that it has too many."""
    new, listed = new_names(), promised()
    return as_lines(new - listed) + [f"gone: {line}" for line in as_lines(listed - new)]


if __name__ == "__main__":
    sys.stdout.writelines(f"{line}\n" for line in undecided())
