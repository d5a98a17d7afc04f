"""Former modules that stored pickles name."""

import importlib
import sys
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

_PACKAGE = __name__.partition(".")[0]
_MODULES = {  # former module: the module that has its pickled names now
    "_compat.former_adapters": "_compat.moved",
    "_reasons": "_messages.reasons",
    "tables": "_io.tables",
    "learning._diagram": "_compat.moved",
    "learning._diagram.interface": "_compat.moved",
    "phases._boundaries": "diagram._results",
    "phases._boundaries.melting_range": "diagram._results",
    "phases._grid": "phases._system.grid",
}


class MovedModules(MetaPathFinder, Loader):
    """Fills a former module with the names of its successor."""

    def find_spec(self, fullname: str, path: Any, target: Any = None) -> ModuleSpec | None:
        """Return a spec for a former module, and None for any other."""
        package, _, name = fullname.partition(".")
        is_moved = package == _PACKAGE and name in _MODULES
        return ModuleSpec(fullname, self, is_package=True) if is_moved else None

    def exec_module(self, module: ModuleType) -> None:
        """Let the module look up its names in its successor."""
        name = _MODULES[module.__name__.partition(".")[2]]
        current = importlib.import_module(f"{_PACKAGE}.{name}")
        vars(module)["__getattr__"] = lambda key: getattr(current, key)


def install() -> None:
    """Make the former modules importable."""
    sys.meta_path.append(MovedModules())


def _load_calculator(model: str) -> Any:
    """Return the calculator of a model. The pickles of searches of 0.4.0 name this function."""
    from ..models import load_potential

    return load_potential(model).calculator()
