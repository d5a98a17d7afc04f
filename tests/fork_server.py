"""The server of Python for tests/forked.py: `python -P fork_server.py LIBRARY SOCKET`.

It only imports: MPI is not started, nothing is computed, and pytest is unknown here.
"""

import atexit
import copy
import ctypes
import gc
import importlib.util
import os
import runpy
import sys
import weakref
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from types import ModuleType

OTHERS = """
    numpy.random numpy.ma scipy.special scipy.optimize scipy.spatial scipy.interpolate h5py tqdm
    ase.io.extxyz ase.build ase.calculators.calculator ipi matplotlib.figure metatomic.torch
""".split()
OURS = """
    cli.simulations base.mpi lammps.plugin exchange.run exchange.report pinning.workflow
    pinning.report ipi.run ipi.client
""".split()
HIDDEN = ("torch", "metatensor", "metatomic")


class Hidden:
    """Keeps torch out of `sys.modules` until it is imported: quorum-md looks for it there."""

    def __init__(self):
        names = [name for name in sys.modules if name.partition(".")[0] in HIDDEN]
        self.modules = {name: sys.modules.pop(name) for name in names}

    def find_spec(self, name, path, target=None):
        if name not in self.modules:
            return None
        spec = copy.copy(self.modules[name].__spec__)
        spec.loader = self
        return spec

    def create_module(self, spec):
        return None

    def exec_module(self, module):
        sys.meta_path.remove(self)
        sys.modules.update(self.modules)
        sys.modules["torch"].default_generator.seed()


def forget(modules):
    """Spare modules from the end of Python: to free them, a fork would copy most of its memory."""
    for name in modules.keys() - {"sys", "builtins", "__main__"}:
        sys.modules.pop(name, None)


def preload():
    gc.disable()
    spared = {}
    atexit.register(forget, spared)  # the first, so that it runs last
    for name in OTHERS:
        importlib.import_module(name)
    for finaliser in weakref.finalize._registry:  # torch would unregister its operators
        finaliser.atexit = False
    hidden = Hidden()
    sys.meta_path.insert(0, hidden)
    for name in OURS:
        importlib.import_module(f"quorum_md.{name}")
    with suppress(OSError, AttributeError):  # the wheel of LAMMPS, if the loader finds its MPI
        ctypes.CDLL(str(Path(importlib.util.find_spec("lammps").origin).with_name("liblammps.so")))
    spared |= sys.modules | hidden.modules
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(spared))
    gc.freeze()
    gc.enable()
    assert len(os.listdir("/proc/self/task")) == 1, "a fork would lose the other threads"
    assert not {"mpi4py", "lammps", "torch"} & set(sys.modules)


def wait_for_fork(library, socket):
    """Returns in each fork, with the words after `python`."""
    serve = ctypes.PyDLL(library).serve
    serve.restype = texts = ctypes.POINTER(ctypes.c_char_p)
    ctypes.pythonapi.PyOS_BeforeFork()
    given = serve(os.fsencode(socket))
    ctypes.pythonapi.PyOS_AfterFork_Child()
    words, variables = (
        [os.fsdecode(text) for text in takewhile(lambda text: text is not None, listed)]
        for listed in (given, texts.in_dll(ctypes.pythonapi, "environ"))
    )
    os.environ.clear()
    os.environ.update(variable.split("=", 1) for variable in variables)
    sys.modules["numpy.random"].seed()
    return words[1:]


def run(first, *words):
    """Do as Python does with `-c CODE`, `-m MODULE` or `SCRIPT`, and their arguments."""
    main = sys.modules["__main__"] = ModuleType("__main__")
    if first == "-c":
        sys.argv = [first, *words[1:]]
        sys.path.insert(0, "")
        exec(words[0], vars(main))
    elif first == "-m":
        sys.argv = [first, *words[1:]]
        sys.path.insert(0, os.getcwd())
        runpy.run_module(words[0], run_name="__main__", alter_sys=True)
    else:
        sys.argv = [first, *words]
        sys.path.insert(0, os.path.dirname(os.path.realpath(first)))
        runpy.run_path(first, run_name="__main__")


if __name__ == "__main__":
    preload()
    run(*wait_for_fork(*sys.argv[1:]))
