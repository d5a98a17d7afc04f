"""Loading of potentials, and of other outputs of their models."""

from __future__ import annotations

import glob
import hashlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.electric import DIPOLE, POLARISABILITY, names_model, shipped_names
from ..base.files import sha256_of
from ..errors import QuorumError, warn
from .calculators import (
    AsePotential,
    JoinedPotential,
    mace_calculator,
    members_of_file,
    separate_references,
)
from .compiled import open_file
from .devices import keep_full_precision
from .gpu_kernel import open_on_gpu
from .member_files import as_calculator, results_of, split_ensemble
from .one_member import Member, OneMember
from .potential import Potential, find_model
from .scaled import Calibrated, ScaledPotential

if TYPE_CHECKING:
    from .metatomic import FileOutput


def load_potential(
    source: Any, device: str = "cpu", dtype: str | None = None, extensions: str | Path | None = None
) -> Potential:
    """Load a committee. A single model gives a warning, because it has no model error.

    Args:
        source: path of a metatomic ``.pt`` file; name of a shipped model ("nbmotaw3"); an ASE
            calculator; or a list of these, whose members form one committee
        device: "cpu", "cuda", "cuda:1", …
        dtype: "float32" or "float64"; None for that of the file
        extensions: folder of native code that the model needs (TorchScript extensions). This code
            runs with the permissions of the user, and is only loaded if the folder is given.

    Raises:
        QuorumError: a file, model, device or dtype does not exist or cannot be used.
    """
    potential = load_quietly(source, device, dtype, extensions)
    if potential is not source:
        warn_if_single(potential)
    return potential


def warn_if_single(potential: Potential) -> None:
    if potential.n_members == 1:
        warn(f"{potential.name} is a single model: it has no model error; give several for one")


def load_quietly(
    source: Any, device: str = "cpu", dtype: str | None = None, extensions: str | Path | None = None
) -> Potential:
    """Load a committee as `load_potential`, without a warning for a single model."""
    if isinstance(source, Potential):
        _warn_of_placement(source, device, dtype)
        return source
    if isinstance(source, Calibrated):
        return ScaledPotential(load_quietly(source.source, device, dtype, extensions), source)
    if isinstance(source, Member):
        return OneMember(load_quietly(source.source, device, dtype, extensions), source.number)
    if isinstance(source, (str, Path)):
        source = several(source)
        if len(source) == 1:
            _refuse_property(source[0])
            return _load_file(find_model(source[0]), device, dtype, extensions)
    if isinstance(source, (list, tuple)):
        parts = [load_quietly(item, device, dtype, extensions) for item in source]
        if not parts:
            raise QuorumError("an empty list of models; expected at least one")
        if len(parts) == 1:
            return parts[0]
        joined = JoinedPotential(parts)
        joined.aligns = any(part.aligns for part in parts)
        return joined
    calculator = as_calculator(source)
    if calculator is not None:
        _warn_of_placement(calculator, device, dtype)
        members = split_ensemble(calculator)
        return load_quietly(members) if len(members) > 1 else AsePotential(calculator)
    kind = type(source).__name__
    raise QuorumError(f"a model of type {kind}; expected a file, a name or an ASE calculator")


def _warn_of_placement(model: Any, device: str, dtype: str | None) -> None:
    """Warn of a device or dtype for a model that exists already, unless it states the same."""
    if isinstance(model, JoinedPotential):
        for part in model.parts:
            _warn_of_placement(part, device, dtype)
        return
    model = model.calculator_ if isinstance(model, AsePotential) else model
    holders = model, getattr(model, "model", None)
    for key, wanted in (("device", None if device.startswith("cpu") else device), ("dtype", dtype)):
        stated = (str(getattr(x, name, "")) for x in holders for name in (key, f"default_{key}"))
        own = {x.removeprefix("torch.").removesuffix(":0") for x in stated}
        if wanted and wanted.removesuffix(":0") not in own:
            name = getattr(model, "title", type(model).__name__)
            warn(
                f"{key}: got {wanted}, which cannot be passed on to the existing {name} and has no "
                f"effect; choose the {key} in the Python code that makes the members"
            )


def _refuse_property(name: str) -> None:
    """Raise `QuorumError` for the name of a shipped model that is no potential."""
    if name in shipped_names() and not Path(name).is_file():
        quantity, use = (DIPOLE, "infrared") if name.endswith(DIPOLE) else (POLARISABILITY, "raman")
        raise QuorumError(
            f"{name}: is a shipped model of the {quantity}, expected a potential; use it as in "
            f"`quorum reweight --observable {use}:{name}`, and see docs/how-to/spectra.md for its "
            "errors"
        )


def _load_file(
    path: Path, device: str, dtype: str | None, extensions: str | Path | None
) -> Potential:
    if path.suffix == ".model":
        potential: Potential = AsePotential(
            separate_references(mace_calculator(path, device, dtype))
        )
        potential.digest = sha256_of(path)
    elif path.suffix == ".py":
        members, align, files = members_of_file(path)
        potential = load_quietly(members, device, dtype, extensions)
        potential.aligns = potential.aligns or align
        potential.files += (*files,)
        # with the models: the same file of members may be used with other weights
        parts = [potential.digest, *sorted({sha256_of(file) for file in files})]
        potential.digest = hashlib.sha256(path.read_bytes() + "".join(parts).encode()).hexdigest()
    else:
        potential = (open_file if device == "cpu" else open_on_gpu)(path, device, dtype, extensions)
    keep_full_precision(path.name)
    if path.suffix in (".model", ".py"):
        potential.name = str(path)
    potential.files = (*dict.fromkeys([str(path.absolute()), *potential.files]),)
    return potential


def several(source: str | Path) -> list[str]:
    """Names of files in a text, which may be a pattern ("mace_*.model") or several with blanks."""
    text = str(source)
    if Path(text).exists():
        return [text]
    names = [name for word in text.split() for name in sorted(glob.glob(word)) or [word]]
    return names if any(Path(name).exists() for name in names) else [text]


def list_files_behind(source: str, potential: Potential) -> list[str]:
    """Return the files of a pattern, or the weights of a Python file, as relative paths."""
    is_one_file = several(source) == [source]
    return [*dict.fromkeys(map(os.path.relpath, potential.files[is_one_file:]))]


# --- Other outputs --------------------------------------------------------------------------------

# functions of `ase.Atoms` for `quorum_md.observables`, which reads their attribute `committee`


def output_named(text: str, **options: Any) -> FileOutput | None:
    """`FileOutput` from a text as "dipole.pt:dipole,per_atom=True"; None if it names no model."""
    from ..observables import parse
    from .metatomic import FileOutput

    if not names_model(text):
        return None
    path, colon, _ = text.partition(".pt:")
    if not colon:  # the only output of a file, or of a shipped model
        path, comma, rest = text.partition(",")
        return FileOutput(path, **options, **parse(f"model.pt:output{comma}{rest}")[1])
    name, stated = parse(text)
    return FileOutput(f"{path}.pt", name.partition(".pt:")[2], **options, **stated)


def output_of(potential: Potential, name: str, **options: Any) -> Callable[[Atoms], Array]:
    """Function that computes an output of a potential for a structure.

    ``options`` are those of `FileOutput`. An output that does not exist raises QuorumError; for an
    ASE calculator, this happens at the first structure.
    """
    parts = potential.parts if isinstance(potential, JoinedPotential) else [potential]
    if len(parts) > 1 and any(part.n_members > 1 for part in parts):
        raise QuorumError(f"{name}: of several committees; give one file, as in FILE.pt:{name}")
    functions = [_output_of_part(part, name, options) for part in parts]
    if len(parts) == 1:
        return functions[0]

    def members(atoms: Atoms) -> Array:
        return np.stack([function(atoms) for function in functions])

    vars(members)["committee"], members.__name__ = "paired", name  # each belongs to a member
    return members


def _output_of_part(
    part: Potential, name: str, options: dict[str, Any]
) -> Callable[[Atoms], Array]:
    if not isinstance(part, AsePotential):
        from .metatomic import FileOutput

        return FileOutput(getattr(part, "path", part.name), name, **options)

    def result(atoms: Atoms) -> Array:
        try:
            (results,) = results_of(part.calculator_, [atoms], [name])
            return np.asarray(results[name], dtype=float)
        except (KeyError, NotImplementedError, RuntimeError) as error:
            raise QuorumError(f"{part.name}: gives no {name} ({error})") from error

    return result
