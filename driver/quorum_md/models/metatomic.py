"""Potentials from metatomic models (https://docs.metatensor.org/metatomic).

A model reads positions x, the cell h and neighbour vectors r. So the derivatives with respect to
all three are needed:

    F = −∂E/∂x − scatter(∂E/∂r)        virial = −Σ (x ⊗ ∂E/∂x + h ⊗ ∂E/∂h + r ⊗ ∂E/∂r)

The virial is made symmetric, because some models (PET) are not exactly invariant under rotations.
Energies of the atoms are summed in double precision: the total of a float32 model would have an
error of 10 meV for 2000 atoms.
"""

from __future__ import annotations

import contextlib
import copy
import hashlib
import importlib
import importlib.util
import json
import math
import os
import sys
import warnings
import zipfile
import zlib
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Any

import metatomic.torch as mta
import numpy as np
import torch
from ase import Atoms
from ase.data import chemical_symbols
from metatensor.torch import TensorBlock

from ..base.arrays import Array, Integers
from ..base.electric import SHIPPED, shipped_names
from ..base.files import sha256_of
from ..base.model_notes import ALPHA_ERROR_KEY as ALPHA_ERROR_KEY
from ..base.model_notes import ALPHA_KEY as ALPHA_KEY
from ..errors import QuorumError, warn
from ..neighbours import Neighbours
from ..structures.molecules import whole_molecules
from .built_in import REMAINDERS, built_in_cutoff_A, charges_of
from .data_range import of_file
from .devices import check_gpu
from .known_files import say, say_first_use
from .potential import DATA, WeightedBaseline, find_model
from .probe import BASELINE_OUTPUT, check_gradient, probe
from .systems import DTYPES, SystemBatch, SystemPotential, call_model

# keys in mta.ModelMetadata.extra that belong to this package
SIGMA_KEY = "quorum:baseline_sigma_eV"


@contextlib.contextmanager
def quiet_metatomic() -> Iterator[None]:
    """Suppress warnings of metatomic about models inside models, and about older exports."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", message=".*requested_inputs.*is deprecated")
        warnings.filterwarnings("ignore", message=".*_mts_buffer_names")
        yield


def load_file(path: Path, extensions: str | Path | None = None) -> mta.AtomisticModel:
    """Load a metatomic model on the CPU.

    Args:
        extensions: folder of native code that the file needs. This code runs with the permissions
            of the user, and so do the Python modules that belong to it. These come from installed
            packages, never from the working folder. Nothing is loaded unless the folder is given.

    Raises:
        QuorumError: the file is damaged or not a metatomic model, or it needs extensions.
    """
    if not zipfile.is_zipfile(path):
        raise QuorumError(
            f"{path}: not a metatomic model; `quorum import` converts files of MACE and metatrain, "
            "others go as ASE calculators into a Python file"
        )
    try:  # torch does not check the archive: a single wrong bit would change energies
        with zipfile.ZipFile(path) as archive:
            damaged = archive.testzip()
    except (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError, OSError) as error:
        damaged = str(error)
    if damaged is not None:
        raise QuorumError(f"{path}: is damaged ({damaged}); copy or export it again")
    if (names := extension_names(path)) and extensions is None:
        beside = [path.parent / f"{path.stem}-extensions", path.parent / "extensions"]
        folder_name = next((str(path) for path in beside if path.is_dir()), "FOLDER")
        raise QuorumError(
            f"{path}: needs native code ({', '.join(names)}), which runs with your permissions; "
            "if you trust it, "
            f"give its folder (--extensions {folder_name}, or extensions: in the parameters of "
            "i-PI)"
        )
    if names:
        folder = Path(str(extensions)).resolve()
        if not folder.is_dir():
            raise QuorumError(f"extensions: {extensions} is not a folder; give that of {path}")
        _import_gradients(names, f"{path}: loads native code of {folder}")
    native = str(extensions) if names else None
    try:
        with quiet_metatomic():
            return mta.load_atomistic_model(str(path), extensions_directory=native)
    except (RuntimeError, ValueError) as error:
        reason = str(error).strip().splitlines()[0]
        raise QuorumError(f"{path}: cannot be loaded as a metatomic model ({reason})") from error


def _import_gradients(names: Sequence[str], text: str) -> None:
    """Import the Python modules of extensions, and print ``text`` with their origin.

    Some extensions (sphericart 2) define the gradients of their operators only in Python. Without
    this module, a file would silently give wrong forces.
    """
    path, working = list(sys.path), os.path.realpath(os.curdir)
    sys.path[:] = [folder for folder in path if os.path.realpath(folder or os.curdir) != working]
    try:
        for name in names:
            module = name.replace("_torch", ".torch")
            if all(part.isidentifier() for part in module.split(".")):
                spec = importlib.util.find_spec(module.split(".")[0])
                if spec is not None:
                    text += f", and the Python module {module} ({spec.origin})"
                    importlib.import_module(module)
    finally:
        sys.path[:] = path
    say(text)


def extension_names(path: Path) -> list[str]:
    """Names of the TorchScript extensions that a model file declares to need."""
    with zipfile.ZipFile(path) as archive:
        listed = [name for name in archive.namelist() if name.endswith("extra/extensions")]
        try:
            return [
                str(entry["name"]) for name in listed for entry in json.loads(archive.read(name))
            ]
        except (ValueError, TypeError, KeyError) as error:
            raise QuorumError(f"{path}: damaged list of extensions; export it again") from error


def with_dtype(model: mta.AtomisticModel, dtype: str) -> mta.AtomisticModel:
    """Copy of a model that computes in another precision."""
    capabilities = copy.deepcopy(model.capabilities())
    capabilities.dtype = dtype
    with quiet_metatomic():
        return mta.AtomisticModel(model, model.metadata(), capabilities).to(DTYPES[dtype])


class MetatomicPotential(SystemPotential):
    """Committee from a metatomic file.

    The file must have the output ``energy_ensemble`` with K members, or ``energy`` with one. When a
    file is used for the first time, `quorum_md.models.probe` measures its interaction range,
    because the declared one may be wrong. It also finds whether the model gives energies per atom,
    and whether it can compute selected atoms alone.
    """

    def __init__(
        self,
        path: str | Path,
        device: str = "cpu",
        dtype: str | None = None,
        extensions: str | Path | None = None,
        head: str | None = None,
    ):
        self.path = Path(path)
        # a model of the package is known by its name, not by its path
        self.name = self.path.stem if self.path.parent == DATA else str(path)
        self.extensions = extensions
        self._arguments = (path, device, dtype, extensions, head)
        if self.path.parent != DATA:
            say_first_use(self.path)
        model = load_file(self.path, extensions)
        self.digest = sha256_of(self.path)
        capabilities = model.capabilities()
        self.metadata = model.metadata()
        self.device = _device(device, capabilities.supported_devices, self.name)
        self.asked_dtype, self.dtype = dtype, dtype or capabilities.dtype
        if self.dtype != capabilities.dtype:
            model = with_dtype(model, self.dtype)
        with quiet_metatomic():
            self.model = model.to(self.device)
        self.species = tuple(chemical_symbols[z] for z in sorted(capabilities.atomic_types))
        self.requests = self.model.requested_neighbor_lists()
        lists = [(r.engine_cutoff("angstrom"), r.full_list) for r in self.requests]
        self.neighbours = Neighbours(lists)
        self.cutoffs_A = tuple(sorted({cutoff for cutoff, _ in lists}))
        self.cutoff_A = max(self.cutoffs_A, default=0.0)
        if inputs := self.model.requested_inputs(use_new_names=True):
            raise QuorumError(f"{self.name} needs more than the structure: {', '.join(inputs)}")
        self.output_names = [_members_output(self.name, capabilities.outputs, head)]
        if head is not None:
            self.digest = hashlib.sha256(f"{self.digest} {head}".encode()).hexdigest()
        if not (capabilities.length_unit and capabilities.outputs[self.output_names[0]].unit):
            warn(f"{self.name} declares no length unit or no energy unit; Å or eV is assumed")
        sigma = self.metadata.extra.get(SIGMA_KEY)
        if sigma is not None:
            self.weighting = WeightedBaseline(float(sigma))
            self.output_names.append(BASELINE_OUTPUT)
        self.has_remainders = REMAINDERS in capabilities.outputs
        if cutoff_A := built_in_cutoff_A(self.model.module):
            self.data_range = of_file(self.metadata.extra, cutoff_A)
        if (charges_e := charges_of(self.model.module)) is not None:
            self.charges_e = np.array(charges_e)
        self.declared_range_A = capabilities.engine_interaction_range("angstrom")
        if extension_names(self.path):
            check_gradient(self)
        facts = probe(self)
        self.n_members = facts.n_members
        self.per_atom = facts.per_atom
        self.honours_selection = facts.honours_selection
        self.interaction_range_A = facts.range_A
        if math.isfinite(facts.range_A) and facts.range_A > self.declared_range_A + 1e-6:
            warn(
                f"{self.name} declares an interaction range of {self.declared_range_A:g} Å, but "
                f"{facts.range_A:g} Å was measured and is used"
            )
        if facts.mean_offset_eV > 1e-4:
            warn(
                f"{self.name}: its energy is {facts.mean_offset_eV:.3g} eV per atom off the mean "
                "of its energy_ensemble, which is used"
            )

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only the arguments: another process loads the file again."""
        return MetatomicPotential, self._arguments


def _members_output(model: str, outputs: Collection[str], head: str | None) -> str:
    """Name of the output with the members of a head, or with its energy if there is one member."""
    heads = {name.partition("/")[2] for name in outputs if name.startswith("energy")}
    heads -= {"", BASELINE_OUTPUT.partition("/")[2]}
    if head is None and "energy" not in outputs and len(heads) == 1:
        head = heads.pop()
    suffix = f"/{head}" if head else ""
    for name in (f"energy_ensemble{suffix}", f"energy{suffix}"):
        if name in outputs:
            return name
    if heads:
        raise QuorumError(
            f"{model} has the heads {', '.join(sorted(heads))}; choose one: "
            "quorum import FILE --head NAME -o OUT.pt"
        )
    raise QuorumError(f"{model} has no output energy, but {', '.join(sorted(outputs))}")


def _device(name: str, supported: Sequence[str], model: str) -> torch.device:
    try:
        device = torch.device(name)
    except RuntimeError:
        raise QuorumError(f"device: got {name!r}; expected cpu, cuda or cuda:N") from None
    if device.type not in supported:
        raise QuorumError(f"device: {model} runs on {', '.join(supported)}, not on {device.type}")
    check_gpu(name)
    return device


# --- Other outputs --------------------------------------------------------------------------------

CHARGES_KEY = "quorum:formal_charges"  # in the metadata of a dipole: JSON with e by element


class FileOutput:
    """Function that computes an output of a metatomic file for a structure.

    The result is (…) for the structure, (N, …) for its atoms, or (P, …) for pairs. If the file has
    an ensemble of the output ("dipole_ensemble" beside "dipole", as metatrain writes them), the K
    members are the first axis. Tensors in several blocks are joined to one row of numbers. A file
    or an output that does not exist raises QuorumError.

    A dipole of `quorum fit` is that of whole molecules, however the atoms are wrapped. Ions count
    where they are given.
    """

    def __init__(
        self,
        path: str | Path,  # a file, or the name of a shipped model
        name: str = "",  # the output, with or without "mtt::" and "mtt::aux::"; "" for the only one
        *,
        per_atom: bool = False,  # compute it for every atom, not for the whole structure
        unit: str | None = None,  # unit, if the file does not declare it
        device: str = "cpu",  # device and extensions are those of `load_potential`
        extensions: str | Path | None = None,
    ):
        self.__name__ = f"{path}:{name}" if name else str(path)
        is_shipped = str(path) in shipped_names() and not Path(path).is_file()
        if not is_shipped and not Path(path).is_file() and Path(path).suffix == ".pt":
            names = ", ".join(shipped_names())
            raise QuorumError(f"{path}: no such model file; give one that exists, or {names}")
        model = load_file(SHIPPED / f"{path}.pt" if is_shipped else find_model(path), extensions)
        capabilities = model.capabilities()
        self._types = sorted(capabilities.atomic_types)
        offered = {full.rpartition("::")[2]: full for full in capabilities.outputs}
        if not name:
            name, *others = sorted({output.removesuffix("_ensemble") for output in offered})
            if others:
                listed = ", ".join([name, *others])
                raise QuorumError(f"{path}: has the outputs {listed}; name one, as {path}:{name}")
        offered |= {full: full for full in offered.values()}
        known = [output for output in (f"{name}_ensemble", name) if output in offered]
        if not known:
            listed = ", ".join(sorted({x.rpartition("::")[2] for x in capabilities.outputs}))
            raise QuorumError(f"{path}: has no output {name}, but {listed}")
        self._name = offered[known[0]]
        declared = str(capabilities.outputs[self._name].unit)
        self._of_pairs = capabilities.outputs[self._name].sample_kind == "atom_pair"
        kind = "atom_pair" if self._of_pairs else "atom" if per_atom else "system"
        self._output = mta.ModelOutput(unit=declared, sample_kind=kind)
        self.unit = declared if unit is None else unit
        self.committee = "independent" if self._name.endswith("_ensemble") else None
        with quiet_metatomic():
            self._model = model.to(device)
        self._requests = model.requested_neighbor_lists()
        lists = [(r.engine_cutoff("angstrom"), r.full_list) for r in self._requests]
        self._options = (Neighbours(lists), DTYPES[capabilities.dtype], torch.device(device), False)
        charges_e: dict[str, float] = json.loads(model.metadata().extra.get(CHARGES_KEY, "{}"))
        if per_atom and charges_e and capabilities.outputs[self._name].sample_kind != "atom":
            raise QuorumError(f"{path}: knows only the dipole of a structure; leave out per_atom")
        self._formal_charges_e = {} if per_atom else charges_e

    def __call__(self, atoms: Atoms) -> Array:
        if not self._formal_charges_e:
            return self._as_given(atoms)
        local, charges_e = self._local_and_charges(atoms)
        positions = whole_molecules(atoms, charges_e)
        return local + charges_e @ (atoms.positions if positions is None else positions)

    def _local_and_charges(self, atoms: Atoms) -> tuple[Array, Array]:
        """A dipole less that of its formal charges, and these charges (N,) in e."""
        dipole = self._as_given(atoms)
        charges_e = np.array([self._formal_charges_e[name] for name in atoms.symbols])
        return dipole - charges_e @ atoms.positions, charges_e

    def _as_given(self, atoms: Atoms) -> Array:
        blocks = [self._dense(block) for block in self._blocks(atoms)]
        if len(blocks) == 1:
            return blocks[0]
        kept = 1 if self.committee else 0
        return np.concatenate([block.reshape(*block.shape[:kept], -1) for block in blocks], axis=-1)

    def of_pairs(self, atoms: Atoms) -> tuple[Integers, Array]:
        """Output for pairs of atoms.

        Returns:
            The pairs (P, 5), with the atoms i and j and the cell of j, and the output (K, P, …).
        """
        if not self._of_pairs:
            raise QuorumError(f"{self.__name__}: is not a property of pairs of atoms")
        (block,) = self._blocks(atoms)
        values = self._dense(block)
        pairs = block.samples.values.cpu().numpy()[:, 1:].astype(np.int64)
        return pairs, values if self.committee else values[None]

    def _blocks(self, atoms: Atoms) -> list[TensorBlock]:
        if others := {*atoms.numbers.tolist()}.difference(self._types):
            known = " ".join(chemical_symbols[z] for z in self._types if z < len(chemical_symbols))
            raise QuorumError(
                f"{self.__name__}: got the element {chemical_symbols[min(others)]}, expected only "
                f"{known}; fit a model for it (quorum fit --property)"
            )
        batch = SystemBatch([atoms], self._requests, *self._options)
        options = mta.ModelEvaluationOptions("angstrom", outputs={self._name: self._output})
        try:
            with torch.no_grad():
                outputs = call_model(self._model, batch.systems, options)
        except (RuntimeError, ValueError) as error:
            raise QuorumError(f"{self.__name__}: {str(error).strip().splitlines()[-1]}") from error
        return list(outputs[self._name].blocks())

    def _dense(self, block: TensorBlock) -> Array:
        """Values of a block as an array (…), or (K, …) for an ensemble."""
        values = block.values.double().cpu().numpy()
        if "atom" in block.samples.names:
            values = values[np.argsort(block.samples.column("atom").cpu().numpy())]
        elif not self._of_pairs:
            values = values[0]
        if self.committee:
            member = "ensemble_member"  # the name of this axis in metatrain
            n_members = values.shape[-1]
            if member in block.properties.names:
                n_members = len(np.unique(block.properties.column(member).cpu().numpy()))
            values = np.moveaxis(values.reshape(*values.shape[:-1], n_members, -1), -2, 0)
        return values[..., 0] if values.shape[-1] == 1 else values
