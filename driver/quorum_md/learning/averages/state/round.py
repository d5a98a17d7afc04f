"""A round of `quorum learn`, and its values."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

import numpy as np

from ....averages.origin import Origin
from ....averages.result import Result, is_bound
from ....base.reasons import Kind, Reason, verdict_of
from ...common.tables import MEMBERS_MIN
from ..input import Average
from .verified import Record

R = TypeVar("R", bound=Result)


@dataclass
class Value(Result):
    """One number at one temperature; NaN where its run has left the data of the committee.

    Where sampling noise hides the model error, `model_error` is its upper bound. `numbers` then
    has a model error of 0 beside that bound, as for every result.
    """

    temperature_K: float
    mean: float = math.nan
    sampling_error: float = math.nan
    model_error: float = math.nan  # or its upper bound
    verdict: str = "invalid"
    reason_details: list[Reason] = field(default_factory=list)
    unit: str = ""
    # the average by each
    members: list[float] = field(default_factory=list)  # type: ignore[assignment]
    # of a melting point: its shift by the errors on held-out structures, and the error of this
    dft_shift: float = math.nan
    dft_shift_error: float = math.nan
    observable: str = ""  # as in learn.toml; "" stands for its only one
    model_error_noise: float = math.nan
    model_error_is_bound: bool = False
    origin: Origin = field(default_factory=Origin, repr=False)  # its name tells numbers apart

    def __post_init__(self) -> None:
        super().__post_init__()
        given: Any = self.origin
        if isinstance(given, dict):  # from JSON
            parts: Any = {key: tuple(x) if isinstance(x, list) else x for key, x in given.items()}
            given = Origin(**parts)
        self.origin = replace(given, name=given.name or self.observable, unit=self.unit)

    @property
    def model_error_bound(self) -> Any:
        """Upper bound of the model error."""
        return self.model_error if self.model_error_is_bound else super().model_error_bound

    def numbers(self) -> dict[str, Any]:
        """The keys that every result has in JSON."""
        hidden = {"model_error": 0.0, "model_error_bound": self.model_error}
        return super().numbers() | (hidden if self.model_error_is_bound else {})

    @property
    def is_unknown(self) -> bool:
        """The runs did not even give an error."""
        return math.isnan(self.mean) and math.isnan(self.model_error)

    def is_met(self, error: float) -> bool:
        """The average is ok, and neither of its errors is larger."""
        return self.verdict == "ok" and max(self.sampling_error, self.model_error) <= error


def with_brief_departures_allowed(result: R) -> R:
    """A result without the reasons that only say that its runs left the data briefly.

    The alarm compares each atom with the extremes of a few small cells, so that it is raised now
    and then in any long run of the loop. New DFT results test the last committee in its place.
    """
    own: Any = result
    rest = [x for x in result.reason_details if x.kind != Kind.BRIEFLY_OUTSIDE_DATA]
    return (
        result
        if rest == result.reason_details
        else replace(own, verdict=verdict_of(rest), reason_details=rest)
    )


def values_of(result: Result, temperature_K: float, observable: str) -> list[Value]:
    """A value for each number of a result."""
    columns = result.mean, result.sampling_error, result.model_error_or_bound
    columns += result.model_error_noise, is_bound(result.model_error)  # type: ignore[assignment]
    members = np.reshape(result.every_member, (-1, np.size(result.mean))).T.tolist()
    names = [f"{observable}[{x}]" for x in result.origin.parts] if np.size(result.mean) > 1 else []
    rows = zip(
        *(np.ravel(x).tolist() for x in columns), members, names or [observable], strict=True
    )
    return [
        Value(
            temperature_K,
            mean,
            sampling,
            model,
            result.verdict,
            result.reason_details,
            result.unit,
            own,
            observable=observable,
            model_error_noise=noise,
            model_error_is_bound=is_hidden,
            origin=replace(result.origin, name=name, parts=(), axes=()),
        )
        for mean, sampling, model, noise, is_hidden, own, name in rows
    ]


@dataclass
class Round:
    """A committee, its errors on held-out structures, and the averages that it gives."""

    n_calculations: int  # with those that failed
    n_failed: int
    n_members: int
    rms_z: float  # error over spread
    energy_rmse_meV: float  # per atom
    force_rmse_eV_A: float
    values: list[Value]
    check: float = math.nan  # rms error over spread of new DFT results; NaN: not checked
    verification: Record | None = None

    @property
    def n_fitted(self) -> int:
        """Calculations that the committee knows: those before its verification."""
        record = self.verification
        return record.n_before if record and record.corrections else self.n_calculations

    def at(self, temperature_K: float) -> Value:
        """The average at a temperature of the input."""
        same = (value for value in self.values if value.temperature_K == temperature_K)
        return next(same, Value(temperature_K))

    def of(self, observable: str, temperature_K: float | None = None) -> list[Value]:
        """The values of an observable at one temperature, or at all."""
        own = (value for value in self.values if value.observable in (observable, ""))
        return [value for value in own if temperature_K in (value.temperature_K, None)]

    def is_met(self, average: Average) -> bool:
        """All averages are known well enough, by enough members to tell the model error."""
        return self.n_members >= MEMBERS_MIN and all(
            value.is_met(error)
            for name, error in average.errors.items()
            for kelvin in average.temperatures_K
            for value in self.of(name, kelvin) or [Value(kelvin)]
        )
