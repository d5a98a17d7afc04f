"""Reader of TorchScript files that does not need torch.

It gives the objects of a file with their attributes, and arrays in place of tensors. A file is a
zip archive: ``data.pkl`` names the classes of the objects, and ``data/N`` hold the numbers of the
tensors. No code from the file is run.
"""

from __future__ import annotations

import io
import json
import pickle
import zipfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ..base.arrays import Array

_STORAGES = {"FloatStorage": "<f4", "DoubleStorage": "<f8", "LongStorage": "<i8"}


class StoredObject:
    """Object of a file with its attributes; `class_name` is the name of its class there."""

    class_name = ""

    def __setstate__(self, state: Any) -> None:
        # classes of metatomic store themselves as JSON
        self.__dict__.update(state if isinstance(state, dict) else json.loads(state))

    def children(self) -> list[StoredObject]:
        """The modules in a `ModuleList`, whose attributes are numbered."""
        return [value for name, value in vars(self).items() if name.isdecimal()]


def read_torchscript(path: Path) -> Any:
    """Read the outermost module of a file as a `StoredObject`."""
    with zipfile.ZipFile(path) as archive:
        return _Reader(archive).load()


class _Reader(pickle.Unpickler):
    def __init__(self, archive: zipfile.ZipFile):
        (objects,) = (name for name in archive.namelist() if name.endswith("/data.pkl"))
        super().__init__(io.BytesIO(archive.read(objects)))
        self._archive, self._folder = archive, objects.removesuffix(".pkl")

    def find_class(self, module: str, name: str) -> Callable[..., Any] | str:
        """Replacement for a class or function that the file names."""
        if module.startswith("__torch__."):
            return type(name, (StoredObject,), {"class_name": f"{module}.{name}"})
        if module == "torch":
            return _STORAGES[name]
        if name == "_rebuild_tensor_v2":
            return _tensor
        # constructors of typed lists, and of an empty OrderedDict of hooks
        return lambda value=None, *_: value

    def persistent_load(self, pid: Any) -> Array:
        """Read the numbers of a tensor."""
        _, kind, name, *_ = pid
        return np.frombuffer(self._archive.read(f"{self._folder}/{name}"), kind)


def _tensor(
    numbers: Array, offset: int, shape: Sequence[int], strides: Sequence[int], *_: Any
) -> Array:
    in_bytes = [stride * numbers.itemsize for stride in strides]
    return np.lib.stride_tricks.as_strided(numbers[offset:], shape, in_bytes, writeable=False)
