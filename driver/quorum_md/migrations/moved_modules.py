"""Let pickles of earlier releases load, although the modules that they name have moved.

`pickle` imports the module of each class by its stored name. data/moved_names.txt has the present
place of every class that a result may hold. A former module offers these names, and no others.
"""

import pkgutil
import sys
from functools import cache, partial
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import Any

_PREFIX = "quorum_md."
_TABLE = Path(__file__).parents[1] / "data" / "moved_names.txt"


@cache
def _read_places() -> dict[str, str]:
    """Return the present "module:name" of each former one."""
    rows = (line.split() for line in _TABLE.read_text().splitlines() if not line.startswith("#"))
    return {_PREFIX + former: _PREFIX + present for former, present in rows}


def find_moved_name(module: str, name: str) -> Any:
    """Return the object that a pickle knows by this module and name, or raise `AttributeError`."""
    place = _read_places().get(f"{module}:{name}")
    if place is None:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    return pkgutil.resolve_name(place)


class _MovedModules(MetaPathFinder, Loader):
    """Importer of former modules. Python asks it only for modules that do not exist."""

    def find_spec(self, fullname: str, path: Any, target: Any = None) -> ModuleSpec | None:
        """Return a spec for a former module or a package above it, and None for any other."""
        starts = (f"{fullname}:", f"{fullname}.")
        if fullname.startswith(_PREFIX) and any(x.startswith(starts) for x in _read_places()):
            return ModuleSpec(fullname, self, is_package=True)
        return None

    def exec_module(self, module: ModuleType) -> None:
        """Let a former module look up its pickled names in their present places."""
        vars(module)["__getattr__"] = partial(find_moved_name, module.__name__)


def install() -> None:
    """Make the former modules importable."""
    sys.meta_path.append(_MovedModules())


def load_calculator(model: str) -> Any:
    """Return the calculator of a model. The pickles of searches of 0.4.0 name this function."""
    return pkgutil.resolve_name("quorum_md.models:load_potential")(model).calculator()
