"""The part of a JSON file from which a diagram is rebuilt.

It holds numbers and texts only. Records are tables with the key "type", and the names of their
fields belong to the format: a renamed field needs a new version.
"""

from __future__ import annotations

import base64
import json
import math
import os
import zlib
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from ..analysis.reports import read_report
from ..averages.origin import Origin
from ..averages.result import PlainResult
from ..base.files import Format
from ..base.reasons import Reason, Sentence
from ..base.tables import PathLike
from ..errors import QuorumError
from ..migrations.stored_reasons import restored
from .anchoring import Anchoring
from .antisites import Antisites, AntisiteSeries
from .bases import Constant, Joined, Polynomials, Scaled, ThermalEnergy
from .correction import Correction, Term
from .distances import MemberDistances, MemberLink
from .domain import Domain, JudgedState, SampledRange
from .equilibria import DiagramData
from .free_energy import AnalyticPart, ElementFractions, FreeEnergy
from .measurements import Measurement
from .nuclei import FirstOrderNuclei, Oscillators, PathIntegralNuclei
from .parent import AtOrder, Minimum, ParentBasis
from .reference import MeasuredCell, MissingElectrons, ReferenceCorrection
from .results import MeltingRange
from .solubility import Defect, Solute
from .surface import Surface
from .vacancy import VacancyEnergy

KEY = "diagram"  # of that part
# The fields that earlier versions lack have defaults.
FORMAT = Format("quorum-md diagram", 7)
_ADVICE = "write it with `quorum phases phases.toml --analyse --json`"
_MOST_BYTES = 2**29  # of the unpacked data


class Remarks(NamedTuple):
    """What the maker of a diagram says about it."""

    notes: tuple[str, ...] = ()
    shortfalls: tuple[Sentence, ...] = ()
    source: str = ""  # path of the input that the free energies of the model come from


RECORDS: dict[str, Any] = {
    "analytic part": AnalyticPart,
    "anchoring": Anchoring,
    "antisite series": AntisiteSeries,
    "antisites": Antisites,
    "at order": AtOrder,
    "constant": Constant,
    "correction": Correction,
    "defect": Defect,
    "diagram": DiagramData,
    "domain": Domain,
    "element fractions": ElementFractions,
    "first-order nuclei": FirstOrderNuclei,
    "free energy": FreeEnergy,
    "joined": Joined,
    "judged state": JudgedState,
    "measured cell": MeasuredCell,
    "measurement": Measurement,
    "melting range": MeltingRange,
    "member distances": MemberDistances,
    "member link": MemberLink,
    "minimum": Minimum,
    "missing electrons": MissingElectrons,
    "origin": Origin,
    "oscillators": Oscillators,
    "parent basis": ParentBasis,
    "path-integral nuclei": PathIntegralNuclei,
    "polynomials": Polynomials,
    "reference correction": ReferenceCorrection,
    "remarks": Remarks,
    "result": PlainResult,
    "sampled range": SampledRange,
    "scaled": Scaled,
    "solute": Solute,
    "surface": Surface,
    "term": Term,
    "thermal energy": ThermalEnergy,
    "vacancy": VacancyEnergy,
}
_TYPE_NAMES = {record: name for name, record in RECORDS.items()}


def pack_diagram(data: DiagramData, remarks: Remarks, path: PathLike) -> dict[str, Any]:
    """Return the entry `KEY` for a JSON file that will be written to `path`."""
    source = remarks.source and os.path.relpath(remarks.source, Path(path).resolve().parent)
    text = json.dumps(_encode((data, remarks._replace(source=""))), separators=(",", ":"))
    packed = base64.b64encode(zlib.compress(text.encode())).decode()
    return {KEY: FORMAT.stamped({"source": source, "data": packed})}


def read_diagram_file(path: PathLike) -> tuple[DiagramData, Remarks]:
    """Read what `pack_diagram` has put into a file; raises `QuorumError`."""
    entry = read_report(path, "a diagram in JSON", _ADVICE).get(KEY)
    if not isinstance(entry, dict):
        raise QuorumError(f'{path}: lacks the key "{KEY}", which has the free energies; {_ADVICE}')
    entry = FORMAT.check(entry, path, _ADVICE)
    try:
        stream = zlib.decompressobj()
        text = stream.decompress(base64.b64decode(entry["data"]), _MOST_BYTES)
        if not stream.eof:  # only there is the checksum tested
            raise ValueError("its data are cut short")
        data, remarks = _decode(json.loads(text))
        source = entry["source"] and str(Path(path).resolve().parent / entry["source"])
    except (KeyError, TypeError, ValueError, zlib.error) as error:
        raise QuorumError(f"{path}: is damaged ({error}); {_ADVICE}") from error
    return data, remarks._replace(source=source)


def list_fields(record: Any) -> list[str]:
    """Return the names under which the fields of a dataclass or a named tuple are stored."""
    names = [x.name for x in fields(record)] if is_dataclass(record) else record._fields
    return ["reasons" if name == "reason_details" else name for name in names]


def _encode(value: Any) -> Any:
    """Return a value in the types of JSON."""
    if type(value) in _TYPE_NAMES:
        content = {name: getattr(value, name) for name in list_fields(value)}
        if isinstance(value, PlainResult):
            content["reasons"] = value.reason_details
        return {"type": _TYPE_NAMES[type(value)], **{k: _encode(x) for k, x in content.items()}}
    if isinstance(value, Reason):
        parts = [value.kind, value.fact, value.advice, value.level]
        return {"type": "reason", "parts": parts} | ({"phase": value.phase} if value.phase else {})
    if isinstance(value, np.ndarray) or (isinstance(value, float) and not math.isfinite(value)):
        content_bytes = base64.b64encode(np.asarray(value, "<f8").tobytes())
        return {"type": "array", "shape": np.shape(value), "float64": content_bytes.decode()}
    if isinstance(value, Mapping):
        return {"type": "mapping", "items": {key: _encode(x) for key, x in value.items()}}
    if isinstance(value, list | tuple):
        return [*map(_encode, value)]
    return value.item() if isinstance(value, np.generic) else value


def _decode(content: Any) -> Any:
    """Return the value that `_encode` was given; sequences become tuples."""
    if isinstance(content, list):
        return tuple(map(_decode, content))
    if not isinstance(content, dict):
        return content
    type_name = content.pop("type")
    if type_name == "reason":
        kind, fact, advice, level = content["parts"]
        return restored(fact, level, kind).but(advice=advice).locate(content.get("phase", ""))
    if type_name == "array":
        numbers = np.frombuffer(base64.b64decode(content["float64"]), "<f8")
        return numbers.astype(float).reshape(content["shape"])[()]
    if type_name == "mapping":
        return {key: _decode(x) for key, x in content["items"].items()}
    values = {key: _decode(x) for key, x in content.items()}
    if type_name == "result":
        values["reason_details"] = values.pop("reasons")
    return RECORDS[type_name](**values)
