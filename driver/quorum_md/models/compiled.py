"""Compiled version of the built-in potential.

It uses the C++ kernel of the LAMMPS pair style (``lammps_plugin/src/density/kernel.cpp``). The
first use on a machine compiles it, which takes some seconds, and keeps the result.

When a file is opened for the first time, the kernel is compared with TorchScript on a few atoms;
they must agree to rounding. The weights are then kept beside the kernel, so that later starts need
not import torch, which takes seconds. Without a compiler, and for other potentials, the file runs
in TorchScript. Models that come with the package also run if torch is not installed.
"""

from __future__ import annotations

import ctypes
import io
import math
import threading
import weakref
import zipfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib.util import find_spec
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, chemical_symbols

from ..base.arrays import Array, Integers
from ..base.files import sha256_of, write_atomically
from ..base.native import KERNEL_MADE_OF, kept_folder, make_folder, n_threads, open_kernel_library
from ..errors import QuorumError, warn
from ..neighbours import Neighbours
from .built_in import (
    CHARGED,
    COMMITTEE,
    NETWORK,
    TUNED_REMAINDER_FORMAT,
    charges_of,
    class_of,
    may_have_charges,
)
from .data_range import RANGE_KEY, of_file
from .ewald import Ewald
from .files import refuse_foreign
from .frozen import Frozen, Question, near_of, rows_of
from .kernel_batch import DOUBLES, INTS, LONGS, Batch, Results, Struct
from .potential import DATA, Evaluation, Potential
from .torchscript import read_torchscript
from .weight_layout import remainder_head, with_changed_weights

if TYPE_CHECKING:
    from .metatomic import MetatomicPotential


_NAME = "kernel of the built-in potential"
# Tensors of a file, with a letter for each axis: elements s, pairs of elements p, pseudo-elements
# a, angular momenta l, radial functions n, r = a n, channels q, partners t, features f, hidden
# layers h and g, members k.
_TENSORS = {
    "net.embedding": "sa",
    "net.mixing": "lrq",
    "net.scale": "slq",
    "net.shift": "sq",
    "net.weight_1": "fh",
    "net.gate": "sh",
    "net.bias_1": "sh",
    "net.weight_2": "hg",
    "net.bias_2": "g",
    "reference_eV": "s",
    "mean_weight": "g",
    "mean_shift": "s",
    "deviation_weight": "gk",
    "deviation_shift": "sk",
    "pair_strength": "p",
    "pair_length": "p",
    "pair_inner": "p",
    "pair_outer": "p",
}
_STEP = 2.0**-24  # of the finite difference in the weights that gives forces of remainders
_SIZES = "snaqthgk"  # sizes that the kernel gets, in this order


class _Density(Struct):
    _fields_ = (
        ("sizes", ctypes.c_int * len(_SIZES)),
        ("single_precision", ctypes.c_int),
        ("cutoff_A", ctypes.c_double),
        ("numbers", INTS),
        ("tensors", DOUBLES * len(_TENSORS)),
        ("lengths", ctypes.c_int64 * len(_TENSORS)),
        ("remainder_weights", DOUBLES),
        ("n_remainder_weights", ctypes.c_int64),
        ("remainder_head", DOUBLES),
    )


class _Structure(Struct):
    _fields_ = (
        ("n_threads", ctypes.c_int),
        ("n_atoms", ctypes.c_int64),
        ("n_edges", ctypes.c_int64),
        ("numbers", INTS),
        ("pairs", LONGS),
        ("vectors_A", DOUBLES),
        ("cotangents", DOUBLES),
        ("rows_eV", DOUBLES),
        ("forces_eV_A", DOUBLES),
        ("virial_eV", DOUBLES),
    )


class _Questions(Struct):
    _fields_ = (
        ("n_threads", ctypes.c_int),
        ("n_atoms", ctypes.c_int64),
        ("first_edge", LONGS),
        ("second", LONGS),
        ("vectors_A", DOUBLES),
        ("numbers", INTS),
        ("n_questions", ctypes.c_int64),
        ("center_starts", LONGS),
        ("centers", LONGS),
        ("site_starts", LONGS),
        ("sites", LONGS),
        ("site_numbers", INTS),
    )


def call(function: str, *arguments: Any) -> Any:
    """Call a function of density.cpp; its errors raise QuorumError."""
    problem = ctypes.create_string_buffer(300)
    result = getattr(kernel_code(), f"quorum_density_{function}")(*arguments, problem, len(problem))
    if problem.value:
        raise QuorumError(f"{_NAME}: {problem.value.decode()}")
    return result


def describe_network(parameters: Mapping[str, Any]) -> Struct:
    """Return the parameters of `DensityKernel` as the C++ code reads them."""
    tensors = [np.ascontiguousarray(parameters[name], dtype=float) for name in _TENSORS]
    sizes = sizes_of(parameters)
    struct = _Density(
        tuple(sizes[letter] for letter in _SIZES),
        str(parameters["dtype"]) == "float32",
        float(parameters["cutoff_A"]),
        parameters["numbers"],
        tuple(tensor.ctypes.data for tensor in tensors),
        tuple(tensor.size for tensor in tensors),
        remainder_weights := parameters.get("remainder_weights", np.empty(0)),
        remainder_weights.size,
        remainder_head(parameters),
    )
    struct.arrays += tensors
    return struct


class DensityKernel:
    """Kernel of the built-in potential, which several threads may use.

    Its parameters are the tensors of a file, ``numbers`` (S,), ``n_radial``, ``n_partners``,
    ``cutoff_A`` and ``dtype``. QuorumError is raised if the kernel cannot be compiled or does not
    accept them.
    """

    def __init__(self, parameters: Mapping[str, Any]):
        self._lock = threading.Lock()  # the kernel has only one set of buffers
        struct = describe_network(parameters)
        self.n_members = sizes_of(parameters)["k"]
        self.handle = ctypes.c_void_p(self.call("open", ctypes.byref(struct)))
        weakref.finalize(self, kernel_code().quorum_density_close, self.handle)

    def call(self, function: str, *arguments: Any) -> Any:
        """Call a function of density.cpp, one thread at a time."""
        with self._lock:
            return call(function, *arguments)

    def evaluate(
        self, numbers: Integers, pairs: Integers, vectors_A: Array, cotangents: Array | None
    ) -> Results:
        """Evaluate a structure from its full neighbour list.

        Args:
            numbers: (N,) atomic numbers
            pairs, vectors_A: (E, 2) and (E, 3) edges and their vectors
            cotangents: (M,) factors of the members in the forces and the virial. None leaves these
                at zero.

        Returns:
            Energies of the atoms (N, M) in eV, and the forces (N, 3) and the virial (3, 3) of
            Σ cotangent · member.
        """
        n_atoms = len(numbers)
        results = np.empty((n_atoms, self.n_members)), np.zeros((n_atoms, 3)), np.zeros((3, 3))
        given = numbers, pairs.view(np.int64), vectors_A, cotangents
        structure = _Structure(n_threads(), len(numbers), len(pairs), *given, *results)
        self.call("evaluate", self.handle, ctypes.byref(structure))
        return results

    def of_atoms(self, atoms: Atoms, slot: int) -> Callable[[Array | None], Results]:
        """Make a function that evaluates a structure as it is now, whatever becomes of *atoms*.

        The function takes factors (M,) of the members, or None for energies alone. It returns the
        energies of the atoms (N, M) in eV, and the forces (N, 3) in eV/Å and the virial (3, 3) in
        eV of Σ factor · member.

        The kernel finds the neighbours. It keeps them for the next structure in this *slot* of a
        batch, which in dynamics has moved only a little.
        """
        batch = Batch(self, [atoms], slot)
        return lambda cotangents: batch.evaluate([0], cotangents)[0]


class CompiledPotential(Potential):
    """The built-in potential of a file, evaluated by the kernel. `open_file` makes it.

    Attributes beyond those of `Potential`:
        cutoff_A: largest distance of neighbours; without charges, no other atoms matter
        dtype: "float32" or "float64"
    """

    def __init__(self, path: Path, digest: str, parameters: Mapping[str, Any]):
        self.path, self.digest = path, digest
        self.name = path.stem if path.parent == DATA else str(path)
        self.kernel = DensityKernel(parameters)
        self.n_members = self.kernel.n_members
        self.cutoff_A = self.interaction_range_A = float(parameters["cutoff_A"])
        self.dtype = str(parameters["dtype"])
        self.species = tuple(chemical_symbols[z] for z in sorted(parameters["numbers"]))
        self._mean = np.full(self.n_members, 1.0 / self.n_members)  # as cotangents
        self.data_range = of_file({RANGE_KEY: str(parameters.get("data_range"))}, self.cutoff_A)
        self.has_remainders, self.parameters = "remainder_weights" in parameters, parameters
        self._displaced_kernels: dict[bytes, DensityKernel] = {}
        if "charges_e" in parameters:
            self.charges_e, self._ewald = parameters["charges_e"], Ewald(self.cutoff_A)
            self.interaction_range_A = math.inf

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only the arguments: another process loads the file again."""
        return open_file, (self.path, "cpu", self.dtype)

    def forward(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        """See `Potential.forward`. Gradients of the mean are computed with the energies."""
        batch = Batch(self.kernel, structures)
        of_mean = self._evaluate_mean(batch, gradients)

        def gradient(cotangents: Array) -> tuple[list[Array], list[Array]]:
            is_known = (cotangents == self._mean).all(axis=1) & gradients
            results = [
                of_mean[k] if known else batch.evaluate([k], cotangents[k])[0]
                for k, known in enumerate(is_known.tolist())
            ]
            return [forces for _, forces, _ in results], [virial for _, _, virial in results]

        tables = [rows for rows, _, _ in of_mean]
        evaluation = Evaluation(np.array([rows.sum(axis=0) for rows in tables]), tables, gradient)
        if self.charges_e is None:
            return evaluation
        charged = [(atoms, self.charges_e[atoms.numbers]) for atoms in structures]
        parts = [self._ewald(*both, gradients, slot) for slot, both in enumerate(charged)]
        return evaluation.with_shared(parts)

    def _evaluate_mean(self, batch: Batch, gradients: bool) -> list[Results]:
        return batch.evaluate(range(len(batch.boxes)), self._mean if gradients else None)

    def _compute_remainders_eV(self, structures: Sequence[Atoms]) -> Array:
        return Batch(self.kernel, structures).remainders_eV()

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        if not self.has_remainders:
            return super().remainders(structures, gradients)

        def displaced(slot: int, factors: Array) -> Results:
            return self._displaced(factors).of_atoms(structures[slot], slot)(np.ones(1))

        origins = [displaced(k, 0 * self._mean) for k in range(len(structures) * gradients)]

        def gradient(cotangents: Array) -> tuple[list[Array], list[Array]]:
            pairs = [(displaced(k, row), origins[k]) for k, row in enumerate(cotangents)]
            forces, virials = ([(a[n] - b[n]) / _STEP for a, b in pairs] for n in (1, 2))
            return forces, virials

        return Evaluation(self._compute_remainders_eV(structures), None, gradient)

    def _displaced(self, factors: Array) -> DensityKernel:
        """The mean, with its weights moved by `_STEP` along a combination (K,) of remainders."""
        if (key := factors.tobytes()) not in self._displaced_kernels:
            changes = (factors - factors.mean()) @ self.parameters["remainder_weights"]
            parameters = with_changed_weights(self.parameters, _STEP * changes)
            self._displaced_kernels[key] = DensityKernel(parameters)
        return self._displaced_kernels[key]

    def frozen(self, atoms: Atoms) -> Frozen:
        return _FrozenKernel(self, atoms) if self.charges_e is None else Frozen(self, atoms)


class _FrozenKernel(Frozen):
    one_hop = True

    def __init__(self, potential: CompiledPotential, atoms: Atoms):
        super().__init__(potential, atoms)
        self._kernel = potential.kernel
        edge_atoms, _, vectors = Neighbours([(potential.cutoff_A, True)]).compute(0, 0, atoms)
        pairs = edge_atoms.astype(np.int64)
        self.near = near_of(pairs, len(atoms))
        edges = rows_of(pairs[:, 0], np.arange(len(pairs)), len(atoms))
        # edges sorted by atom: first edge of each atom, second atom and vector of each edge
        self._by_atom = edges.starts, pairs[edges.values, 1], vectors[edges.values]

    def answers(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        center_starts = np.cumsum([0, *(len(question.centers) for question in questions)])
        struct = _Questions(
            n_threads(),
            len(numbers),
            *self._by_atom,
            np.array(numbers, dtype=np.int32),  # a copy, because the kernel changes it
            len(questions),
            center_starts,
            np.concatenate([question.centers for question in questions]),
            np.cumsum([0, *(len(question.sites) for question in questions)]),
            np.array([site for question in questions for site in question.sites]),
            np.array([number for question in questions for number in question.numbers]),
        )
        rows = np.empty((center_starts[-1], self._kernel.n_members))
        result = DOUBLES(rows.ctypes.data)
        self._kernel.call("answers", self._kernel.handle, ctypes.byref(struct), result)
        self.potential.check_finite([rows])
        return np.split(rows, center_starts[1:-1])


def open_file(
    path: Path, device: str = "cpu", dtype: str | None = None, extensions: str | Path | None = None
) -> Potential:
    """Open a metatomic file, in compiled form if possible; arguments as for `load_potential`."""
    if dtype not in (None, "float32", "float64"):
        raise QuorumError(f"dtype: got {dtype!r}; expected float32 or float64")
    refuse_foreign(path)
    if device == "cpu":
        digest = sha256_of(path)
        if path.parent == DATA and find_spec("torch") is None:
            return CompiledPotential(path, digest, parameters_of_shipped(path, dtype))
        # If the kept weights cannot be used, the file itself is opened, which reports any problem.
        with suppress(QuorumError, OSError, ValueError, KeyError, EOFError, zipfile.BadZipFile):
            content = io.BytesIO(kept(digest, dtype).read_bytes())
            with np.load(content) as archive:  # this also compares checksums
                return CompiledPotential(path, digest, dict(archive))
    import_metatensor()
    from .metatomic import MetatomicPotential

    return compiled(MetatomicPotential(path, device, dtype, extensions))


def needs_kspace(path: Path) -> bool:
    """True for a file whose charges `pair_style quorum` leaves to the kspace_style of LAMMPS."""
    return may_have_charges(path) and open_file(path).charges_e is not None


def import_metatensor() -> None:
    """Import metatensor, also if torch_geometric has replaced `torch.index_select`.

    torch_geometric is installed with SevenNet. TorchScript cannot compile its function, and the
    import of metatensor compiles code that uses it.
    """
    import torch

    replaced = torch.index_select
    torch.index_select = torch._C._VariableFunctions.index_select
    try:
        import metatensor.torch  # noqa: F401
    finally:
        torch.index_select = replaced


def compiled(potential: MetatomicPotential) -> Potential:
    """Compiled version of a potential, if it is the built-in one on a CPU; else the potential."""
    parameters = parameters_of(potential)
    if parameters is None:
        return potential
    try:
        by_kernel = CompiledPotential(potential.path, potential.digest, parameters)
    except (QuorumError, OSError) as error:
        warn(f"{error}; the model runs in torch, which takes several times as long")
        return potential
    if not _agree(by_kernel, potential):
        return potential
    content = io.BytesIO()
    if by_kernel.has_remainders:  # they are most of the file
        parameters["remainder_weights"] = parameters["remainder_weights"].astype(potential.dtype)
    np.savez(content, **parameters)
    with suppress(QuorumError, OSError):  # with a read-only home, the next start imports torch
        for dtype in {potential.dtype, potential.asked_dtype}:
            file = kept(potential.digest, dtype)
            make_folder(file.parent)  # the library may be that of the installation
            write_atomically(file, content.getvalue())
    return by_kernel


def kept(digest: str, dtype: str | None) -> Path:
    """File in which `compiled` keeps checked weights, for this version of the code."""
    name = f"{digest[:40]}-{dtype or 'own'}-{sha256_of(__file__)[:8]}.npz"
    return kept_folder("kernel", KERNEL_MADE_OF) / name


def _agree(by_kernel: CompiledPotential, model: MetatomicPotential) -> bool:
    """Compare kernel and TorchScript: a file of another version may have another formula."""
    rng = np.random.default_rng(11)
    n = max(8, 2 * len(model.species))
    places = np.array([[k % 2, k // 2 % 2, k // 4] for k in range(n)])
    positions = 0.42 * by_kernel.cutoff_A * (places + rng.uniform(0.0, 0.4, (n, 3)))
    atoms = [Atoms([model.species[k % len(model.species)] for k in range(n)], positions)]
    results = [potential.forward(atoms, True) for potential in (by_kernel, model)]
    cotangents = np.full((1, by_kernel.n_members), 1.0 / by_kernel.n_members)
    # the total may be near 0 by chance, and is then no scale for rounding errors
    energies = [(x.atom_energies_eV or [x.energies_eV])[0] for x in results]
    forces = [result.gradient(cotangents)[0][0] for result in results]
    tolerance = 1e-4 if by_kernel.dtype == "float32" else 1e-9
    return all(
        np.abs(kernel - exact).max() <= factor * tolerance * np.abs(exact).max()
        for (kernel, exact), factor in ((energies, 1), (forces, 10))
    )


@cache
def kernel_code() -> ctypes.CDLL:
    """Library with the compiled kernel; QuorumError or OSError if it cannot be compiled."""
    library = open_kernel_library()
    library.quorum_density_open.restype = ctypes.c_void_p
    library.quorum_density_open_gpu.restype = ctypes.c_void_p
    return library


# --- Tensors of a file ----------------------------------------------------------------------------


def parameters_of(potential: MetatomicPotential) -> dict[str, Any] | None:
    """Parameters for `DensityKernel` from a file; None if it has another potential."""
    if potential.device.type != "cpu" or potential.weighting is not None:
        return None
    if len(potential.requests) != 1 or not potential.requests[0].full_list:
        return None
    parts = find_network(potential.model.module)
    if parts is None:
        return None
    network, tensors = parts
    known = np.array([atomic_numbers[symbol] for symbol in potential.species])
    if (
        known.max() >= len(network.species_of_type)
        or abs(network.cutoff_A - potential.cutoff_A) > 1e-9
        or (potential.interaction_range_A > potential.cutoff_A + 1e-6) != ("charges_e" in tensors)
    ):
        return None
    parameters = _parameters(network, tensors, known, potential.dtype, potential.metadata.extra)
    sizes = sizes_of(parameters)
    fits = (sizes.get("s"), sizes.get("k")) == (len(known), potential.n_members)
    return parameters if fits else None


def parameters_of_shipped(path: Path, dtype: str | None = None) -> dict[str, Any]:
    """Parameters for `DensityKernel` from a file of the package, read without torch."""
    model = read_torchscript(path)
    parts = find_network(model)
    assert parts is not None
    declared = model._capabilities
    known = np.array(declared.atomic_types)
    return _parameters(*parts, known, dtype or declared.dtype, model._metadata.extra)


def _parameters(
    network: Any, tensors: dict[str, Any], known: Integers, dtype: str, extra: Mapping[str, str]
) -> dict[str, Any]:
    """Join tensors and settings of a network; ``known`` has its atomic numbers in any order."""
    return tensors | {
        "n_radial": network.net.n_radial,
        "n_partners": network.net.n_partners,
        "numbers": known[np.argsort(np.asarray(network.species_of_type)[known])],
        "cutoff_A": network.cutoff_A,
        "dtype": dtype,
        "data_range": extra.get(RANGE_KEY, ""),
    }


def find_network(module: Any) -> tuple[Any, dict[str, Any]] | None:
    """Network of a file, alone or inside a committee, and its tensors; None for other models."""
    kind = class_of(module)
    if COMMITTEE.fullmatch(kind):
        models = list(module.models.children())
        if len(models) != 1 or module.has_baseline:
            return None
        parts = find_network(models[0].module)
        if parts is not None and parts[1]["deviation_weight"].shape[1] > 1:
            if module.names[0] != "energy_ensemble":
                return None
            tensors = parts[1]
            for name in ("weight", "shift"):  # members become V̄ + α (V − V̄), with their mean V̄
                mean = tensors[f"deviation_{name}"].mean(axis=1)
                tensors[f"mean_{name}"] += mean
                tensors[f"deviation_{name}"] -= mean[:, None]
                tensors[f"deviation_{name}"] *= module.alpha
            weights = tensors.pop("remainder_weights", None)
            if weights is not None and hasattr(module, "has_remainders"):
                tensors["remainder_weights"] = module.alpha * weights
        return parts
    if CHARGED.fullmatch(kind):
        parts, charges_e = find_network(module.short_range), charges_of(module)
        return (
            None
            if not parts or not charges_e
            else (parts[0], parts[1] | {"charges_e": np.array(charges_e)})
        )
    if not NETWORK.fullmatch(kind):
        inner = getattr(module, "module", None)
        return None if inner is None else find_network(inner)
    tensors, remainder_format = {}, getattr(module, "remainder_format", 0)
    if remainder_format > TUNED_REMAINDER_FORMAT:
        return None
    for name in [*_TENSORS, *("remainder_weights", "remainder_head")[:remainder_format]]:
        try:
            value = attrgetter(name)(module)
        except AttributeError:
            return None
        value = value.detach().numpy() if hasattr(value, "detach") else value  # or a list
        tensors[name] = np.array(value, dtype=float)
    if not hasattr(module, "references_in_double"):
        # files without this attribute round them to single precision
        tensors["reference_eV"] = tensors["reference_eV"].astype(np.float32).astype(float)
    return module, tensors


def sizes_of(parameters: Mapping[str, Any]) -> dict[str, int]:
    """Sizes of the axes, by the letters in `_TENSORS`; empty if the shapes do not fit together."""
    sizes = {"l": 4, "n": int(parameters["n_radial"]), "t": int(parameters["n_partners"])}
    for name, letters in _TENSORS.items():
        shape = parameters[name].shape
        if len(shape) != len(letters):
            return {}
        if any(sizes.setdefault(x, n) != n for x, n in zip(letters, shape, strict=True)):
            return {}
    fits = (
        sizes["r"] == sizes["a"] * sizes["n"]
        and sizes["f"] == sizes["q"] * (1 + 4 * sizes["t"])
        and sizes["p"] == sizes["s"] ** 2
    )
    return sizes if fits else {}
