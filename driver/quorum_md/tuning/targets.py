"""Targets as users write them: "volume@300K = 20.02 ± 0.01 Å³/atom", or a result in JSON."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from ..analysis.reports import is_report, read_report, result_in, sections_in
from ..analysis.section_list import name_among
from ..averages import Result
from ..base.checks import nearest
from ..base.unit_symbols import converted_like, same_unit, split_per, symbol, unit_product
from ..base.values import convert, path
from ..errors import QuorumError, warn

Targets = Sequence[str] | Mapping[str, float | str | Result]
_KEEP = "keep"
_NUMBER = re.compile(r"\s*([-+−]?[\d.,]+(?:[eE][-+]?\d+)?)\s*(\S*)\s*")
_CONCISE = re.compile(r"([-+−]?\d+(?:[.,](\d+))?)\((\d+)\)(?![eE][-+]?\d)")  # as in 3.2400(2)
_MOST_RATIO = 1e6  # of a target to the model's value; below it, the change of the forces decides
_CELSIUS, _ZERO_CELSIUS_K = ("°C", "C", "degC"), 273.15
_FORM = "write NAME=VALUE, as in volume=1281.5 or 'melting_point=1687 ± 2 K'"


class Target(NamedTuple):
    """A value that a quantity is to have."""

    name: str
    value: float | None = None  # None keeps that of the model
    error: float = 0.0
    unit: str = ""  # empty for that of the quantity
    source: str = ""  # the file of its run, if it is named
    temperature_K: float | None = None  # of its run, if it is named

    def refusal(self, text: str) -> QuorumError:
        """An error about this target."""
        return QuorumError(f"--target {self.name}: {text}")

    def wanted(self, of_model: Result, n_atoms: int = 0) -> tuple[float, float]:
        """Value and error in the unit of the model's result; raises `QuorumError`."""
        value, error = self._convert(of_model, n_atoms)
        largest = _MOST_RATIO * (abs(of_model.mean) + of_model.sampling_error)
        if max(abs(value), error) > largest:
            got = f"{value:g} ± {error:g}" if error else f"{value:g}"
            present = f"{of_model.mean:.5g} {of_model.unit}".rstrip()
            raise self.refusal(
                f"got {got}, expected a value near the model's {present}; correct the number or "
                "the unit"
            )
        return value, error

    def _convert(self, of_model: Result, n_atoms: int) -> tuple[float, float]:
        if self.value is None:
            return float(of_model.mean), 0.0
        unit, own = self.unit, of_model.unit
        if unit in _CELSIUS and own == "K":
            return self.value + _ZERO_CELSIUS_K, self.error
        if same_unit(unit, "kg/m³") and own == "g/cm³":
            return 1e-3 * self.value, 1e-3 * self.error
        count = 1
        if n_atoms and split_per(unit)[1] == "atom" and not split_per(own)[1]:
            unit, count = split_per(unit)[0], n_atoms
        factor, converted = converted_like(unit, own) if unit else (1.0, own)
        if not same_unit(converted, own):
            expected = "K or °C" if own == "K" else own or "none"
            fact = f'got {self.value:g} with the unit "{self.unit}", expected {expected}'
            raise self.refusal(f"{fact}; correct the number or the unit")
        return count * factor * self.value, count * factor * self.error


def read_targets(targets: Targets) -> list[Target]:
    """Parse texts, or values by name; raises `QuorumError`."""
    pairs: list[tuple[str, Any]]
    if isinstance(targets, Mapping):
        pairs = [*targets.items()]
    else:
        texts = [targets] if isinstance(targets, str) else targets
        pairs = [("", x) if os.path.isfile(x) else x.rpartition("=")[::2] for x in texts]
    if not pairs:
        raise QuorumError(f"--target: got none; {_FORM}")
    return [target for name, value in pairs for target in _of_pair(name, value)]


def _of_pair(left: str, value: Any) -> Iterator[Target]:
    name, *places = (part.strip() for part in left.split("@"))
    target = Target(name)
    for place in places:
        if re.fullmatch(r"[\d.,]+\s*K", place):
            target = target._replace(temperature_K=convert(float, place, "K"))
        else:
            target = target._replace(source=path(place))
    if isinstance(value, Result):
        yield _of_result(target, value, "its result")
    elif is_report(text := str(value).strip()):
        yield from _of_report(target, path(text))
    elif not name:
        raise QuorumError(f'--target: got "{text}"; {_FORM}')
    else:
        yield target if text.lower() == _KEEP else _of_text(target, text)


def _of_text(target: Target, text: str) -> Target:
    spelled = _CONCISE.sub(lambda x: f"{x[1]} ± {x[3]}e-{len(x[2] or '')} ", text)
    parts = [_NUMBER.fullmatch(part) for part in re.split(r"±|\+/?-", spelled, maxsplit=1)]
    numbers = [part for part in parts if part]
    units = {_as_symbol(part[2]) for part in numbers if part[2]}
    if len(numbers) < len(parts) or len(units) > 1:
        raise target.refusal(f'got "{text}", expected a number, {_KEEP} or a JSON file; {_FORM}')
    try:
        value, error = (*(convert(float, part[1]) for part in numbers), 0.0)[:2]
    except QuorumError as problem:
        raise target.refusal(str(problem)) from None
    if error < 0:
        raise target.refusal(f"got the error {error:g}, expected 0 or more")
    return target._replace(value=value, error=error, unit=units.pop() if units else "")


def _as_symbol(unit: str) -> str:
    """The symbol of a typed unit, such as Å³ for "A^3"."""

    def factor(match: re.Match[str]) -> str:
        name = "Å" if match[1] == "A" else symbol(match[1], paired=False)
        return unit_product((name, int(match[2] or 1)))

    return re.sub(r"([^\W\d²³]+)\^?([23])?", factor, unit)


def _of_report(target: Target, file: str) -> Iterator[Target]:
    """The results in the JSON of a command: that of a name, or else all single numbers."""
    section, *more = sections_in(read_report(file), file)
    if more:
        raise QuorumError(f"--target: {file} has several states, expected one; write their values")
    results = {x["name"]: result_in(section, x, x["name"]) for x in section["observables"]}
    results = {name: result for name, result in results.items() if not np.ndim(result.mean)}
    if not results:
        raise QuorumError(f"--target: {file} has no result that is one number; write the values")
    if target.name:
        intended = min(results) if len(results) == 1 else name_among(target.name, [*results])
        results = {target.name: results[intended]} if intended else results
    if target.name and target.name not in results:
        raise target.refusal(f"{file} lacks it; {nearest(target.name, results)}")
    kelvin = target.temperature_K
    for name in [target.name] if target.name else results:
        is_average = results[name].unit not in ("K", "GPa")
        kelvin = section["inputs"].get("temperature_K") if is_average else None
        own = target._replace(name=name, temperature_K=target.temperature_K or kelvin)
        yield _of_result(own, results[name], file)


def _of_result(target: Target, result: Result, where: str) -> Target:
    if np.ndim(result.mean) or not np.isfinite(result.mean):
        raise target.refusal(f"{where} is not one finite number; write the value")
    if result.verdict == "invalid":
        raise target.refusal(f"{where} is invalid; mend that, or write the value")
    if result.verdict != "ok":
        warn(f"--target {target.name}: {where} is {result.verdict}")
    return target._replace(
        value=float(result.mean), error=float(result.sampling_error), unit=result.unit
    )
