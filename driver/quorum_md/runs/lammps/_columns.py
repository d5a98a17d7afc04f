"""Find columns of a LAMMPS log whose values depend on earlier steps, or change their meaning."""

import re

from .script import Fix, Script, Words

_REFERENCE = re.compile(r"\b[cfv]_\w+")
# fixes that keep earlier steps
_COLLECTING = ("ave/correlate", "ave/correlate/long", "ave/moments", "vector")


def accumulates(fix: Fix) -> bool:
    """True if the output of a fix holds earlier steps, as a running or a moving average does."""
    mode = fix.args[fix.args.index("ave") + 1 :][:1] if "ave" in fix.args else ()
    is_running = fix.style.startswith("ave/") and mode in (("running",), ("window",))
    return is_running or fix.style in _COLLECTING


def accumulated(script: Script) -> tuple[str, ...]:
    """Fixes that accumulate, and all fixes, computes and variables that use them: "f_mean"."""
    return users_of({f"f_{k}" for k, fix in script.fixes.items() if accumulates(fix)}, script)


def list_block_averages(script: Script) -> tuple[str, ...]:
    """Return the fixes that average over the steps of a block, and all that uses them."""
    fixes = (x for x in script.fixes.values() if x.style.startswith("ave/") and not accumulates(x))
    return users_of({f"f_{x.identity}" for x in fixes if x.args[1:2] != ("1",)}, script)


def users_of(names: set[str], script: Script) -> tuple[str, ...]:
    """Some fixes and computes, with all fixes, computes and variables that use them."""
    sources = {name: {*_REFERENCE.findall(text)} for name, text in definitions(script).items()}
    while more := {name for name, used in sources.items() if used & names} - names:
        names |= more
    return tuple(sorted(names))


def definitions(script: Script) -> dict[str, str]:
    """Texts that define variables, computes and averaging fixes, by the names of their columns."""
    texts = {name: str(value) for name, value in script.variables.items()} | script.formulas
    texts |= {f"c_{name}": " ".join(args) for name, args in script.computes.items()}
    for name, fix in script.fixes.items():
        if fix.style.startswith("ave/"):
            sources = _REFERENCE.findall(" ".join(fix.args))
            texts[f"f_{name}"] = " ".join([*sources, "running" if accumulates(fix) else ""])
    return texts


def redefined(names: Words, earlier: Script, later: Script) -> list[str]:
    """Columns among `names` that two runs define in different ways."""
    ours, theirs = definitions(earlier), definitions(later)
    changed = {name for name in ours.keys() & theirs.keys() if ours[name] != theirs[name]}
    return [name for name in names if name.partition("[")[0] in changed]
