"""The magnetic moments that the dynamics of spins needs beside the couplings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from ..base.checks import expect
from ..errors import QuorumError
from .couplings import Couplings

Moments = float | Mapping[str, float] | None  # one for all atoms, or by element
_LEAST_MUB = 1e-3  # less than this is the rounding of a file
_MOST_MUB = 100.0


def has_moments(couplings: Couplings) -> bool:
    """True if all atoms have a moment, whose signs are the order in which J was computed."""
    return bool((np.abs(couplings.moments_muB) >= _LEAST_MUB).all())


def with_moments(couplings: Couplings, moments_muB: Moments) -> Couplings:
    """Couplings in which every atom has a moment. Given ones take precedence over those of files.

    Raises:
        QuorumError: a moment is unknown or 0, or is given for an element without couplings.
    """
    symbols = np.array(couplings.atoms.get_chemical_symbols())
    elements = list(dict.fromkeys(symbols.tolist()))
    form = f"--moments {','.join(f'{name}=…' for name in elements)}"
    if moments_muB is None:
        moments_muB = {}
    elif not isinstance(moments_muB, Mapping):
        if len(elements) > 1:
            raise QuorumError(
                f"--moments: got one number for {len(elements)} elements, expected one for each; "
                f"give {form}"
            )
        moments_muB = {elements[0]: moments_muB}
    moments = couplings.moments_muB.copy()
    for name, value in moments_muB.items():
        if name not in elements:
            raise QuorumError(
                f"--moments: got {name}, expected an element that has couplings; give {form}"
            )
        sizes = f"a size from {_LEAST_MUB:g} to {_MOST_MUB:g} Bohr magnetons"
        expect(_LEAST_MUB <= abs(value) <= _MOST_MUB, "--moments", float(value), sizes)
        # a file's signs tell the sublattices of one element apart
        moments[:, symbols == name] = np.where(moments[:, symbols == name] < 0, -abs(value), value)
    unknown = ~(np.abs(moments) >= _LEAST_MUB).all(axis=0)
    if unknown.any():
        raise QuorumError(
            f"couplings: have no magnetic moment for {symbols[unknown][0]}, which the dynamics of "
            f"spins needs; give {form} in Bohr magnetons"
        )
    return replace(couplings, moments_muB=moments)
