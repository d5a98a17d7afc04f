"""Ionic steps in outputs of VASP whose electronic iterations have not converged.

VASP 5 prints "EDIFF is reached" even then. Such a step has used all NELM iterations, and the last
of them has changed the energy by more than EDIFF.
"""

import re
from collections.abc import Iterable, Iterator
from xml.etree import ElementTree

CONVERGED_KEY = "scf_converged"  # in ``info``; False for such a step

_SETTING = re.compile(r"^\s*(NELM|EDIFF)\s*=\s*([-+.\dEe]+)")
_ITERATION = re.compile(r"-+ Iteration\s*\S*\(\s*(\d+)\)")
_CHANGE = re.compile(r"total energy-change \(2\. order\)\s*:\s*(-?\d*\.\d+E[-+]\d+)")
_XML_ENERGIES = "scstep/energy/i[@name='e_fr_energy']"


def converged_steps(path: str, kind: str) -> list[bool]:
    """Convergence of each step of a file in ASE's format `kind`; empty unless it is of VASP."""
    if kind == "vasp-out":
        with open(path, encoding="latin-1") as lines:
            return list(_of_outcar(lines))
    return list(_of_xml(path)) if kind == "vasp-xml" else []


def _has_converged(n_iterations: int, change_eV: float, settings: dict[str, float]) -> bool:
    return n_iterations < settings.get("NELM", 60) or abs(change_eV) < settings.get("EDIFF", 1e-4)


def _of_outcar(lines: Iterable[str]) -> Iterator[bool]:
    settings: dict[str, float] = {}
    n_iterations, change_eV, has_failed = 0, float("inf"), False
    for line in lines:
        if match := _SETTING.match(line):
            settings[match[1]] = float(match[2])
        elif "Iteration" in line and (match := _ITERATION.search(line)):
            n_iterations, change_eV = int(match[1]), float("inf")
        elif "energy-change" in line and (match := _CHANGE.search(line)):
            change_eV = float(match[1])
        elif "EDIFF was not reached" in line:  # VASP 6
            has_failed = True
        elif "FREE ENERGIE OF THE ION-ELECTRON SYSTEM" in line:  # here ASE ends a step
            yield not has_failed and _has_converged(n_iterations, change_eV, settings)
            n_iterations, has_failed = 0, False


def _of_xml(path: str) -> Iterator[bool]:
    settings: dict[str, float] = {}
    try:
        for _, element in ElementTree.iterparse(path):
            if element.tag == "i" and element.get("name") in ("NELM", "EDIFF"):
                # those of response functions come later, under the same names
                settings.setdefault(element.attrib["name"], float(element.text or ""))
            elif element.tag == "calculation":
                texts = [energy.text or "" for energy in element.findall(_XML_ENERGIES)]
                last_eV = [float("nan" if "*" in text else text) for text in texts[-2:]]
                change_eV = last_eV[1] - last_eV[0] if len(last_eV) == 2 else float("inf")
                yield _has_converged(len(element.findall("scstep")), change_eV, settings)
                element.clear()
    except ElementTree.ParseError:  # the run was killed, and ASE has read the steps before
        return
