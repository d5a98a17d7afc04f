"""Settings of DFT that an output states, and that must be the same in all data.

The k-points are not among them, as they differ with the cell.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from .._messages.reasons import Kind, Reason
from ..errors import few
from ._convergence import FORMATS

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

SETTINGS_KEY = "dft_settings"  # in ``info``, as "the code: VASP; ENCUT: 520"

# Patterns by the name of the setting. The group `of` is an element or a kind of atoms.
_PATTERNS = {
    "vasp-out": {
        "ENCUT": r"ENCUT += +(?P<value>[\d.]+) eV",
        "ISMEAR": r"ISMEAR = +(?P<value>-?\d+);",
        "the width of the smearing": r"; +SIGMA += +(?P<value>[\d.]+) +broad",  # SIGMA, rounded
        "LEXCH": r"LEXCH += +(?P<value>\d+) +internal",
        "LHFCALC": r"LHFCALC = +(?P<value>[TF]) +Hartree",
        "the POTCAR": r"POTCAR: +(?P<value>\S+ (?P<of>[A-Z][a-z]?)\S*(?: \d\w+)?)",
    },
    "vasp-xml": {
        "ENCUT": r'name="ENMAX"> *(?P<value>[\d.]+)',
        "ISMEAR": r'name="ISMEAR"> *(?P<value>-?\d+)',
        "SIGMA": r'name="SIGMA"> *(?P<value>[\d.]+)',
        "GGA": r'name="GGA"> *(?P<value>\w+)',
        "LHFCALC": r'name="LHFCALC"> *(?P<value>[TF])',
        "the POTCAR": r"<c> *(?P<value>(?:PAW|US)\S* (?P<of>[A-Z][a-z]?)[^\s<]*(?: \d\w+)?)",
    },
    "espresso-out": {
        "ecutwfc": r"kinetic-energy cutoff += +(?P<value>[\d.]+)",
        "ecutrho": r"charge density cutoff += +(?P<value>[\d.]+)",
        "the functional": r"Exchange-correlation *=[^(]*\((?P<value>(?: *\d+){4})",
        "the smearing": r"k points= *\d+ +(?P<value>\S.*)",
        "the pseudopotential": r"for +(?P<of>\w+) +read from file:\s+(?:.*/)?(?P<value>\S+)",
    },
    "aims-output": {
        "the functional": r"XC: (?:Using )?(?P<value>.+)",
        "the smearing": r"Occupation type: (?P<value>.+)",
    },
    "gpaw": {
        "the cutoff in eV": r"(?:Cutoff(?: energy)?:|ecut=|(?<!solver:\n  )ecut:) *"
        r"(?P<value>[\d.]+)",
        "the functional": r"(?:Using the |\bxc[:=] ?(?:XC\(name=)?'?|xc functional:\s+name: )"
        r"(?P<value>[A-Za-z][\w-]+)(?: Exch|'|\n)",
        "the smearing": r"(?P<value>(?:Fermi-Dirac|Marzari-Vanderbilt|Methfessel-Paxton)"
        r"\W+width[=:] *[\d.]+)",
    },
    "cp2k": {
        "the cutoff in hartree": r"QS\| Density cutoff \[a.u.\]: +(?P<value>[\d.]+)",
        "the relative cutoff in hartree": r"Relative density cutoff \[a.u.\]: +(?P<value>[\d.]+)",
        "the functional": r"FUNCTIONAL\| (?P<value>\w+):",
        "the smearing in K": r"Electronic temperature \[K\]: +(?P<value>[\d.]+)",
        "the basis": r"Atomic kind: (?P<of>\S+).*\s+Orbital Basis Set +(?P<value>\S+)",
        "the potential": r"Atomic kind: (?P<of>\S+)(?:(?!Atomic kind)[\s\S])*?"
        r"Potential information for +(?P<value>\S+)",
    },
}


def settings_in(header: str, kind: str) -> str:
    """The value of `SETTINGS_KEY` for the header of an output of GPAW, or in one of `FORMATS`."""
    settings = {"the code": "GPAW" if kind == "gpaw" else FORMATS[kind].code}
    header = header.replace("\u00a0", " ")
    for name, pattern in _PATTERNS[kind].items():
        for match in re.finditer(pattern, header):
            value = re.sub(r"\d*\.\d+(?!\S)", lambda x: f"{float(x[0]):.4g}", match["value"])
            subject = f"{name} of {match['of']}" if "of" in match.groupdict() else name
            settings.setdefault(subject, " ".join(value.replace(";", ",").split()))
    return "; ".join(f"{name}: {value}" for name, value in settings.items())


def parse_settings(atoms: Atoms) -> dict[str, str]:
    """Return the settings that `SETTINGS_KEY` of a structure states, by their names."""
    parts = (part.partition(": ") for part in str(atoms.info.get(SETTINGS_KEY, "")).split("; "))
    return {name: value for name, _, value in parts if name}


def find_gpaw_log(files: Iterable[Path], since_s: float) -> Path | None:
    """Find a log of GPAW among some files, unless it is from before the time `since_s`."""
    for path in sorted(files):
        if path.is_file() and path.stat().st_mtime >= since_s:
            with open(path, "rb") as file:
                if re.search(rb"(?im)^\W*gpaw[:-]", file.read(2000)):
                    return path
    return None


def mixed_settings(
    frames: Sequence[Atoms], files: Sequence[str], ignored: Collection[str] = ()
) -> list[Reason]:
    """A reason for each setting that differs among structures, unless its name is `ignored`.

    `files` has the file of each structure.
    """
    found: dict[str, dict[str, list[str]]] = {}  # files of the structures, by setting and value
    for atoms, file in zip(frames, files, strict=True):
        for name, value in parse_settings(atoms).items():
            if name not in ignored:
                found.setdefault(name, {}).setdefault(value, []).append(file)
    if len(found.get("the code", ())) > 1:  # all else follows from it
        found = {"the code": found["the code"]}
    reasons = []
    for name, values in found.items():
        *others, usual = sorted(values, key=lambda value: len(values[value]))
        if others:
            rare = ", ".join(f"{value} in {few(values[value])}" for value in others[:3])
            fact = f"{name} is {rare}, but {usual} in {few(values[usual])}"
            advice = "compute all structures with the same settings of DFT"
            reasons.append(Reason(Kind.MIXED_SETTINGS, fact, advice, level="invalid"))
    return reasons
