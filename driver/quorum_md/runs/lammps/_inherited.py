"""Pass the roles of columns on to the variables, computes and fixes that use them.

`variable P equal press` depends on forces as Press does, and so does a `fix ave/time` of v_P.
"""

import re
from dataclasses import replace
from typing import Any

from ..run import ColumnRoles, _is_one_of
from ._columns import definitions
from .script import ALIASES, Script

_WORD = re.compile(r"\b([A-Za-z_]\w*)(\[\d+\](?!\[))?")  # with the index of a vector's element
_INPUT = re.compile(r"[cfv]_\w+(\[.*)?|[vf]?[xyz]")  # of a compute or a fix
# roles that are passed on, with the attributes of atoms and the functions of groups that have them
_PASSED_ON = {
    "forces": ("fx", "fy", "fz", "fcm", "torque"),
    "momenta": ("vx", "vy", "vz", "vcm", "angmom", "omega"),
    "with_driving": (),
    "with_members": (),
}
_OF_FORCES = (  # styles of computes and fixes
    "centroid/stress/atom born/matrix hma torque/chunk store/force numdiff numdiff/virial "
    "setforce aveforce".split()
)
_BY_ELEMENT = ("reduce", "reduce/region", "ave/time", "ave/atom")  # one output for each input


def inherit_roles(roles: ColumnRoles, script: Script) -> ColumnRoles:
    """Add to each role the columns that are computed from a quantity with that role."""
    sources = _find_sources(script)
    extended: dict[str, Any] = {}
    for role, words in _PASSED_ON.items():
        users: list[str] = []
        added = (*getattr(roles, role), *words)
        while added:
            added = tuple(
                name
                for name, used in sources.items()
                if name not in users and any(_refers_to(word, added) for word in used)
            )
            users += added
        extended[role] = tuple(dict.fromkeys((*getattr(roles, role), *users)))
    inherited = {name for names in extended.values() for name in names}
    inherited -= {name for role in _PASSED_ON for name in getattr(roles, role)}
    return replace(roles, **extended, _inherited=tuple(sorted(inherited)))


def _refers_to(word: str, names: tuple[str, ...]) -> bool:
    """True if a word is one of some names, an element of one, or a vector that has one."""
    return _is_one_of(word, names) or any(name.startswith(f"{word}[") for name in names)


def _find_sources(script: Script) -> dict[str, set[str]]:
    """The columns, attributes and functions that each variable, compute and averaging fix uses."""
    texts = {name: text for name, text in definitions(script).items() if name.startswith("v_")}
    commands = {f"c_{name}": words for name, words in script.computes.items()}
    for name, fix in script.fixes.items():
        if fix.style.startswith("ave/") or fix.style in ("store/state", "vector", *_OF_FORCES):
            commands[f"f_{name}"] = (fix.style, *fix.args)
    for name, (style, *args) in commands.items():
        inputs = [word for word in args if _INPUT.fullmatch(word)]
        is_one_to_one = "*" not in "".join(inputs) and not {"vector", "replace"} & {*args}
        if style in _OF_FORCES:
            texts[name] = "fx"
        elif style in ("pe", "pe/atom") and (not args or "pair" in args):
            texts[name] = "pe" if not args or "fix" in args else "epair"
        elif style in _BY_ELEMENT and len(inputs) > 1 and is_one_to_one:
            texts |= {f"{name}[{k}]": word for k, word in enumerate(inputs, 1)}
        else:
            texts[name] = " ".join(inputs)
    # the energy of a given member is the same function of positions whichever potential drives
    return {
        name: {ALIASES.get(word, word) + index for word, index in _WORD.findall(text)}
        - {*script.member_columns}
        for name, text in texts.items()
    }
