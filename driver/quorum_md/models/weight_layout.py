"""All weights of the built-in potential in one row, as `remainder_gradient` orders them."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from ..base.arrays import Array, Integers

_NAMES = (
    *("net.mixing", "net.scale", "net.shift", "net.weight_1", "net.gate", "net.bias_1"),
    *("net.weight_2", "net.bias_2", "mean_weight", "mean_shift"),
)


def distinct_features(n_mixed: int, n_partners: int) -> Integers:
    """Places of the features that the kernel has, for which c_q c_q′ and c_q′ c_q are one."""
    products = [
        n_mixed + (degree * n_mixed + q) * n_partners + partner
        for degree in range(4)
        for partner in range(n_partners)
        for q in range(partner, n_mixed)
    ]
    return np.array([*range(n_mixed), *products])


def remainder_head(parameters: Mapping[str, Any]) -> Array:
    """(H,) head of the potential whose derivatives the remainders are: the mean before tuning."""
    return np.asarray(parameters.get("remainder_head", parameters["mean_weight"]), dtype=float)


def with_changed_weights(parameters: Mapping[str, Any], changes: Array) -> dict[str, Any]:
    """Parameters of `DensityKernel` for the untuned mean in double precision, plus changes (P,)."""
    embedding, mixing = parameters["net.embedding"], parameters["net.mixing"]
    n_mixed = mixing.shape[2]
    result = {**parameters, **{name: parameters[name].copy() for name in _NAMES}}
    result["mean_weight"] = remainder_head(parameters).copy()
    result["net.mixing"] = (embedding @ mixing.reshape(4, embedding.shape[1], -1)).reshape(
        4, -1, n_mixed
    )
    rows = distinct_features(n_mixed, int(parameters["n_partners"]))
    for name in _NAMES:
        places = rows if name == "net.weight_1" else np.arange(len(result[name]))
        part = result[name][places]
        result[name][places] = part + changes[: part.size].reshape(part.shape)
        changes = changes[part.size :]
    for name in ("deviation_weight", "deviation_shift"):
        result[name] = 0 * result[name][:, :1]
    del result["remainder_weights"]
    return result | {"net.embedding": np.eye(len(embedding)), "dtype": "float64"}
