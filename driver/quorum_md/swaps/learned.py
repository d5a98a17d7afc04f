"""Self-learning Monte Carlo for Python and i-PI, by the C++ code that `fix quorum/swap` uses.

``lammps_plugin/src/learned/sampler.h`` has the method. Work is counted in energies of single atoms.
"""

import base64
import ctypes
import weakref
import zlib
from collections.abc import Callable
from ctypes import CFUNCTYPE, POINTER, c_double, c_int, c_void_p
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..base.arrays import Integers
from ..base.native import open_order_library
from ..errors import QuorumError

CALL_WORK = 100.0  # of the Python code around one evaluation

_INTEGERS = POINTER(c_int)
_DOUBLE = POINTER(c_double)


class Engine(NamedTuple):
    """Atoms at fixed positions, and their true energy."""

    atoms: Atoms  # for the positions and the cell
    sites: Integers  # those that may swap
    kT_eV: float
    is_cheap: bool  # whether an energy may cost as little as with the built-in potential
    # (N,) the current kinds: the species that swap come first, from 0
    get_kinds: Callable[[], Integers]
    run_plain: Callable[[int], float]  # makes plain trials, and returns their work
    # ΔU in eV if each of some sites gets the atom of another one, and the work of that
    evaluate: Callable[[list[int], list[int]], tuple[float, float]]
    # accepts that proposal or not; gets the ascending kinds of each of its net swaps
    conclude: Callable[[bool, list[list[int]]], None]


def plan_learning(n_sites: int, n_trials: float) -> int:
    """Return the usual number of learning trials for `n_sites`; 0 if `n_trials` is too few."""
    return int(open_order_library().quorum_learned_plan(n_sites, c_double(n_trials)))


class LearnedSwaps:
    """Chains of swaps on a surrogate that is fitted during the first `n_learning` trials."""

    def __init__(self, n_species: int, n_kinds: int, n_learning: float, seed: int) -> None:
        """Create the sampler in the C++ library.

        Args:
            n_species: Number of elements that swap.
            n_kinds: Number of all elements, including those that do not swap.
        """
        self._library = library = open_order_library()
        library.quorum_learned_open.restype = c_void_p
        address = library.quorum_learned_open(n_species, n_kinds, c_double(n_learning))
        self._handle = c_void_p(address)
        weakref.finalize(self, library.quorum_learned_close, self._handle).atexit = False
        self._seed = int(np.random.SeedSequence(seed).generate_state(1, np.uint64)[0])

    @property
    def is_plain(self) -> bool:
        """Whether plain trials have proved better; the caller then makes them itself."""
        return bool(self._library.quorum_learned_is_plain(self._handle))

    def add_trials(self, n_trials: int) -> bool:
        """Request `n_trials` more trials, and return whether `run` now has a round to make."""
        return bool(self._library.quorum_learned_add_trials(self._handle, ctypes.c_int64(n_trials)))

    def run(self, engine: Engine) -> None:
        """Make the rounds of trials that `add_trials` has made due, on the atoms of `engine`.

        An exception in a function of the engine is raised again here. Raises `QuorumError` if the
        library runs out of memory.
        """
        atoms = engine.atoms
        failures: list[BaseException] = []

        def run_plain(n_trials: int, kinds: Any, work: Any) -> None:
            """Make plain trials for C++; write the new `kinds` and the `work` to its pointers."""
            work[0] = engine.run_plain(n_trials)
            np.ctypeslib.as_array(kinds, (len(atoms),))[:] = engine.get_kinds()

        def evaluate(n: int, sites: Any, origins: Any, difference_eV: Any, work: Any) -> None:
            """Write ΔU and its work to C++'s pointers, if `n` sites get the atoms of `origins`."""
            difference_eV[0], work[0] = engine.evaluate(sites[:n], origins[:n])

        def conclude(is_accepted: int, n: int, kinds: Any) -> None:
            """Pass on whether C++ accepted; the `n` `kinds` are two for each net swap."""
            engine.conclude(bool(is_accepted), [sorted(kinds[k : k + 2]) for k in range(0, n, 2)])

        def guard(function: Callable[..., None], *types: Any) -> Any:
            """Wrap a function as a C callback whose arguments have these ctypes `types`."""

            def call(*arguments: Any) -> int:
                """Call the function, storing any exception; return whether none is stored."""
                try:
                    function(*arguments)
                except BaseException as failure:  # noqa: BLE001 - it cannot pass through C++
                    failures.append(failure)
                return not failures

            return CFUNCTYPE(c_int, *types)(call)

        has_succeeded = self._library.quorum_learned_run(
            self._handle,
            len(atoms),
            np.ascontiguousarray(atoms.positions).ctypes,
            np.ascontiguousarray(atoms.cell.complete()).ctypes,
            atoms.pbc.astype(np.uint8).ctypes,
            engine.get_kinds().astype(np.intc).ctypes,
            len(engine.sites),
            engine.sites.astype(np.intc).ctypes,
            c_double(engine.kT_eV),
            ctypes.c_uint64(self._seed),
            int(engine.is_cheap),
            guard(run_plain, c_int, _INTEGERS, _DOUBLE),
            guard(evaluate, c_int, _INTEGERS, _INTEGERS, _DOUBLE, _DOUBLE),
            guard(conclude, c_int, c_int, _INTEGERS),
        )
        if failures:
            raise failures[0]
        if not has_succeeded:
            raise QuorumError("swaps: learn: the chains ran out of memory; leave it out")

    def describe(self) -> str:
        """Return a sentence about the move in use."""
        text = ctypes.create_string_buffer(256)
        self._library.quorum_learned_describe(self._handle, text, len(text))
        return text.value.decode()

    def state(self) -> str:
        """Encode the state for `restore` as base64 text; the first number identifies the format."""
        numbers = np.empty(self._library.quorum_learned_state(self._handle, None))
        self._library.quorum_learned_state(self._handle, numbers.ctypes)
        # zlib only adds its checksum: the numbers would not shrink
        return base64.b64encode(zlib.compress(numbers.astype("<f8").tobytes(), 0)).decode()

    def restore(self, state: str) -> bool:
        """Continue from the text that `state` gave, and return whether that succeeded.

        It fails if the text is damaged, or belongs to other species.
        """
        try:
            numbers = np.frombuffer(zlib.decompress(base64.b64decode(state)), "<f8").astype(float)
        except (TypeError, ValueError, zlib.error):
            return False
        restore = self._library.quorum_learned_restore
        return bool(restore(self._handle, numbers.ctypes, len(numbers)))
