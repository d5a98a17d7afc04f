"""The steps in outputs of DFT codes, and whether their electronic iterations have converged.

This is the one judgement for `quorum fit`, `learn` and `verify`. Codes go on after a failure, and
some even report success:

- VASP 5 prints "EDIFF is reached" when it has used all NELM iterations.
- pw.x with ``scf_must_converge = .false.`` prints "convergence has been achieved".

So the last change of the energy, or its estimated accuracy, is compared with the threshold.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from xml.etree import ElementTree

from ..base.reasons import Kind, Reason
from ..base.text import PathLike, lines_of, open_text
from ..errors import QuorumError, few

if TYPE_CHECKING:
    from ase import Atoms


CONVERGED_KEY = "scf_converged"  # in ``info``; False for a step that has not converged
_HEAD_CHARACTERS = 1 << 14


class Step(NamedTuple):
    """The lines of an output that belong to one structure. The first step has the header too."""

    text: str
    has_converged: bool | None  # None for lines without a result, as at the end of a killed run


def format_of(head: str) -> str:
    """The key of `FORMATS` for a file that begins with this text; "" for any other file."""
    return next((kind for kind, x in FORMATS.items() if re.search(x.mark, head, re.M)), "")


def format_of_file(path: PathLike) -> str:
    """The key of `FORMATS` for a file; "" for any other file, and for a folder."""
    with suppress(QuorumError), open_text(path, "") as text:
        return format_of(text.read(_HEAD_CHARACTERS))
    return ""


def steps_of(path: PathLike, kind: str) -> Iterator[Step]:
    """The steps of a file in one of `FORMATS`."""
    lines = lines_of(path, f"an output of {FORMATS[kind].code}")
    if kind == "vasp-xml":
        return _of_xml(lines)
    # a kill may have cut a number in the last line
    return _SPLITTERS[kind](line for line in lines if line.endswith("\n"))


def converged_steps(path: PathLike, kind: str) -> list[bool]:
    """Convergence of each complete step of a file in one of `FORMATS`."""
    return [x.has_converged for x in steps_of(path, kind) if x.has_converged is not None]


def check_newest_output(files: Iterable[Path], since_s: float) -> Path | None:
    """Find the newest output of DFT among some files; raises `QuorumError` unless it converged.

    Files from before the time `since_s` are those of other calculations.
    """
    times_s = {path: path.stat().st_mtime for path in files if path.is_file()}
    for path in sorted(times_s, key=times_s.__getitem__, reverse=True):
        if times_s[path] >= since_s and (kind := format_of_file(path)):
            steps = converged_steps(path, kind)
            if steps and steps[-1]:
                return path
            if steps:  # a file without any may be a copy of the banner
                advice = f"raise {FORMATS[kind].limit}"
                raise QuorumError(f"{path.name}: the electronic steps have not converged; {advice}")
    return None


# --- VASP -----------------------------------------------------------------------------------------

_SETTING = re.compile(r"^\s*(NELM|EDIFF)\s*=\s*([-+.\dEe]+)")
_ITERATION = re.compile(r"-+ Iteration\s*\S*\(\s*(\d+)\)")
_CHANGE = re.compile(r"total energy-change \(2\. order\)\s*:\s*(-?\d*\.\d+E[-+]\d+)")
_XML_ENERGIES = "scstep/energy/i[@name='e_fr_energy']"
FORCE_FIELD = "ML FREE ENERGIE"  # ends a step of VASP's own force field in an OUTCAR


def _has_converged(n_iterations: int, change_eV: float, settings: dict[str, float]) -> bool:
    return n_iterations < settings.get("NELM", 60) or abs(change_eV) < settings.get("EDIFF", 1e-4)


def _of_outcar(lines: Iterator[str]) -> Iterator[Step]:
    settings: dict[str, float] = {}
    own: list[str] = []
    n_iterations, change_eV, has_failed, n_header = 0, float("inf"), False, None
    for line in lines:
        own.append(line)
        if match := _SETTING.match(line):
            settings[match[1]] = float(match[2])
        elif "Iteration" in line and (match := _ITERATION.search(line)):
            n_iterations, change_eV = int(match[1]), float("inf")
        elif "energy-change" in line and (match := _CHANGE.search(line)):
            change_eV = float(match[1])
        elif "EDIFF was not reached" in line:  # VASP 6
            has_failed = True
        elif FORCE_FIELD in line:  # ASE skips the first of these steps, with the header
            n_header = len(own) if n_header is None else n_header
            del own[n_header:]
        elif "FREE ENERGIE OF THE ION-ELECTRON SYSTEM" in line:
            own += [next(lines, "") for _ in range(4)]  # the energies
            if not own[-1]:
                break
            is_good = not has_failed and _has_converged(n_iterations, change_eV, settings)
            yield Step("".join(own), is_good)
            own, n_iterations, has_failed, n_header = [], 0, False, 0
    yield Step("".join(own), None)


def _of_xml(lines: Iterator[str]) -> Iterator[Step]:
    settings: dict[str, float] = {}
    own: list[str] = []
    parser: ElementTree.XMLPullParser[ElementTree.Element] = ElementTree.XMLPullParser()
    with suppress(ElementTree.ParseError):  # the steps before the damage count
        for line in lines:
            own.append(line)
            parser.feed(line)
            for *_, element in parser.read_events():
                assert isinstance(element, ElementTree.Element)
                if element.tag == "i" and element.get("name") in ("NELM", "EDIFF"):
                    # those of response functions come later, under the same names
                    settings.setdefault(element.attrib["name"], float(element.text or ""))
                elif element.tag == "calculation":
                    texts = [energy.text or "" for energy in element.findall(_XML_ENERGIES)]
                    last_eV = [float("nan" if "*" in text else text) for text in texts[-2:]]
                    change_eV = last_eV[1] - last_eV[0] if len(last_eV) == 2 else float("inf")
                    n_iterations = len(element.findall("scstep"))
                    yield Step("".join(own), _has_converged(n_iterations, change_eV, settings))
                    own = []
                    element.clear()
    yield Step("".join(own), None)


# --- Quantum ESPRESSO -----------------------------------------------------------------------------

_THRESHOLD = re.compile(r"\s*(?:scf )?convergence threshold\s*=\s*(\S+)")
_ACCURACY = re.compile(r"\s*estimated scf accuracy\s*<\s*([-+.\dE]+)")
_ROUNDING = 1.05  # the threshold is printed with two digits


def _of_espresso(lines: Iterator[str]) -> Iterator[Step]:
    own: list[str] = []
    threshold_Ry, accuracy_Ry, n_atoms = float("inf"), 0.0, 0
    has_energy = is_hybrid = False
    table = range(0)  # the lines of the last table of forces or stress
    for line in lines:
        if "Program PWSCF" in line or "ATOMIC_POSITIONS" in line:
            if has_energy:
                yield Step("".join(own), accuracy_Ry <= _ROUNDING * threshold_Ry)
                own, has_energy, table = [], False, range(0)
            is_hybrid = is_hybrid and "Program PWSCF" not in line
        elif match := _THRESHOLD.match(line):
            threshold_Ry = float(match[1])
        elif match := _ACCURACY.match(line):
            accuracy_Ry = float(match[1])
        elif "number of atoms/cell" in line:
            n_atoms = int(line.split()[-1])
        elif "EXX-fraction" in line:
            is_hybrid = True
        elif line.startswith("!") and "total energy" in line:
            if is_hybrid and not line.startswith("!!"):
                continue  # ASE would take the first of these, which lacks the exact exchange
            line, has_energy = line.replace("!!", "! "), True
        elif "Forces acting on atoms" in line:
            table = range(len(own), len(own) + 2 + n_atoms)
        elif "total   stress" in line:
            table = range(len(own), len(own) + 4)
        elif "End of self-consistent calculation" in line:
            continue  # ASE would look for bands, which a failed step lacks
        own.append(line)
    text = "".join(own[: table.start] if len(own) in table else own)
    yield Step(text, accuracy_Ry <= _ROUNDING * threshold_Ry if has_energy else None)


# --- CP2K and FHI-aims ----------------------------------------------------------------------------

CP2K_START = re.compile(r" DBCSR\| (?:CPU )?Multiplication driver|.*PROGRAM STARTED AT")
_CP2K_NEXT = re.compile(rf"SCF WAVEFUNCTION OPT|SCF run |ENERGY\| Total|^(?:{CP2K_START.pattern})")
_CP2K_FAILURE = re.compile("SCF run NOT converged|outer SCF loop FAILED")
AIMS_FAILURE = re.compile("SELF-CONSISTENCY CYCLE DID NOT CONVERGE|SCF cycle not converged")


def _of_cp2k(lines: Iterator[str]) -> Iterator[Step]:
    own: list[str] = []
    has_energy = has_failed = False
    for line in lines:
        if _CP2K_NEXT.search(line) and (has_energy or CP2K_START.match(line)):
            yield Step("".join(own), not has_failed if has_energy else None)
            own, has_energy, has_failed = [], False, False
        own.append(line)
        has_energy = has_energy or "ENERGY| Total" in line
        has_failed = has_failed or _CP2K_FAILURE.search(line) is not None
    yield Step("".join(own), not has_failed if has_energy else None)


def _of_aims(lines: Iterator[str]) -> Iterator[Step]:
    """Cycles of self-consistency, without their text. A numerical stress takes several."""
    for line in lines:
        if AIMS_FAILURE.search(line):
            yield Step("", False)
        elif "Self-consistency cycle converged" in line:
            yield Step("", True)


class _Format(NamedTuple):
    code: str
    mark: str  # regular expression that the start of such a file has
    limit: str  # the setting for the number of electronic iterations


FORMATS = {  # by ASE's names, but for CP2K, which ASE does not read
    "vasp-out": _Format("VASP", r"\A\s*vasp\.\d", "NELM"),
    "vasp-xml": _Format("VASP", r"\A\s*(<\?xml.*>\s*)?<modeling>", "NELM"),
    "espresso-out": _Format("Quantum ESPRESSO", r"^\s*Program PWSCF", "electron_maxstep"),
    "aims-output": _Format("FHI-aims", r"^\s*Invoking FHI-aims", "sc_iter_limit"),
    "cp2k": _Format("CP2K", r"^ (CP2K\| version string|DBCSR\| )", "MAX_SCF"),
}
_SPLITTERS = {
    "vasp-out": _of_outcar,
    "espresso-out": _of_espresso,
    "aims-output": _of_aims,
    "cp2k": _of_cp2k,
}


# --------------------------------------------------------------------------------------------------
# Settings of DFT that an output states, and that must be the same in all data.
#
# The k-points are not among them, as they differ with the cell.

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
