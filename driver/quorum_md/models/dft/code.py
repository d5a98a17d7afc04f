"""The user's DFT code: a command, or a function that returns a calculator of ASE."""

from __future__ import annotations

import ast
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ase import Atoms

from ...errors import QuorumError
from ...structures.dft_steps import parse_settings
from . import calculate

_PLACES = re.compile(r"(?<!\$)\{(input|output)\}")
_OF_SHELL = re.compile(r"\d?>>?|<|\|\|?|&&|;|2>&1|\d?[<>]\{(input|output)\}")
_SCRIPT = re.compile(r"[\w./+-]+\.(py|sh)")
# in a job script: a script beside learn.toml, as seen from the folder of a calculation
_FROM_ABOVE = re.compile(r"^[^#\n]*?(?<![\w/.])(\.\./\.\./\.\./[\w./+-]+\.(?:py|sh))\b", re.M)


@dataclass(frozen=True)
class Code:
    """A `command` with {input} and {output}, or a `calculator` as FILE.py:FUNCTION."""

    root: Path  # folder to which their paths are relative
    command: str = ""
    calculator: str = ""
    python: str = ""  # that has the calculator
    keep_wave_functions: bool = False
    reuse_process: bool = False  # one process of the calculator serves many structures
    is_of_options: bool = False  # messages name --dft and --python, not the keys of a run file
    is_start: bool = False  # messages name the keys start and start_python

    def _key(self, key: str) -> str:
        """The name under which the user gave `command`, `calculator` or `python`."""
        if self.is_start:
            return "start_python" if key == "python" else "start"
        if not self.is_of_options:
            return key
        return "--python" if key == "python" else "--dft"

    @property
    def given_words(self) -> list[str]:
        """Words of the command as the user wrote them; for a calculator its file."""
        return shlex.split(self.command) or [self.calculator.rpartition(":")[0]]

    def words(self, source: Path, target: Path) -> list[str]:
        """The command that reads a structure from `source`, and writes its results to `target`."""
        if not self.command:
            return [*self.loader(), str(source), str(target)]
        places, words = {"input": source, "output": target}, self.given_words
        if "{{" in self.command:  # braces that are doubled, as for Python's `format`
            words = [word.replace("{{", "{").replace("}}", "}") for word in words]
        return [_PLACES.sub(lambda x: str(places[x[1]]), self._placed(word)) for word in words]

    def _placed(self, word: str) -> str:
        """The whole path of a word that names a file; calculations run in other folders."""
        return str(self.root / word) if os.path.isfile(self.root / word) else word

    def loader(self) -> list[str]:
        path, _, function = self.calculator.rpartition(":")
        python = self._placed(os.path.expanduser(self.python)) if self.python else sys.executable
        return [python, str(Path(calculate.__file__)), f"{self.root / path}:{function}"]

    def check(self, folder: Path) -> None:
        """Raise `QuorumError` if a program or file is missing for calculations in this folder."""
        key, words = self._key("command" if self.command else "calculator"), self.given_words
        if shell := next(filter(_OF_SHELL.fullmatch, words), None):
            raise QuorumError(
                f"{key}: got {shell}, but no shell reads it; write bash -c '…', or a script"
            )
        for word in filter(_SCRIPT.fullmatch, words) if self.command else words:
            places = str(self.root / word), os.path.normpath(folder / word)
            if not (any(map(os.path.isfile, places)) or shutil.which(word)):
                raise QuorumError(f"{key}: {word} is not there; give its path from {self.root}")
        for script in (self.root / word for word in words if word.endswith(".sh")):
            text = script.read_text(errors="replace") if script.is_file() else ""
            for word in _FROM_ABOVE.findall(text):
                if not os.path.isfile(place := os.path.normpath(folder / word)):
                    raise QuorumError(
                        f"{key}: {script.name} names {word}, but {place} is not there; give its "
                        "whole path"
                    )
        program = self.words(folder, folder)[0]
        if not shutil.which(os.path.normpath(folder / program) if "/" in program else program):
            cure = "chmod +x it" if os.path.isfile(program) else "put it on PATH, or give its path"
            key = self._key("command" if self.command else "python")
            raise QuorumError(f"{key}: {program} cannot be started; {cure}")

    def check_import(self) -> None:
        """Raise `QuorumError` if the Python of DFT cannot load the calculator's function."""
        if self.calculator and (reason := _failure(self.loader())):
            raise QuorumError(
                f"{self._key('calculator')}: {self.calculator} cannot be loaded ({reason}); "
                f"fix it, or give the `{self._key('python')}` that has your DFT code"
            )

    def write_inputs(self, folders: Sequence[Path]) -> None:
        """Let the calculator write the input files of its code for input.extxyz in each folder."""
        names = "\0".join(str(folder.resolve()) for folder in folders)
        if reason := _failure([*self.loader(), calculate.INPUTS], names):
            raise QuorumError(
                f"{self._key('calculator')}: {self.calculator} cannot write inputs ({reason}); "
                "fix it, or leave out -o to run it"
            )


def _failure(words: Sequence[str], given: str = "") -> str:
    """The last words of a program if it fails with this standard input; else ""."""
    child = subprocess.run(words, input=given, capture_output=True, text=True, errors="replace")
    return (child.stderr.strip().splitlines() or ["no message"])[-1] if child.returncode else ""


# --------------------------------------------------------------------------------------------------
# The name of a calculator, from the source of the file that makes it.

# keywords that choose the level of theory of a foundation model
_LEVEL_KEYWORDS = ("modal", "head", "task_name", "dispersion")
_MODEL_KEYWORDS = ("model", "model_path", "model_paths", "path")
_WRAPPER_KEYWORDS = ("dft", "calc", "calcs")  # they take another calculator
_MODELS = re.compile(
    r"(SevenNet|MACE|mace_|CHGNet|diep|Metatomic|U?PET|NequIP|ORB|FAIRChem|MatterSim|M3GNet"
    r"|(CPU|GPU)?NEP|NepAse|DP(?!\w))(?![^(]*\.py:)"
)
_COMMON_NAMES = {
    r"SevenNetCalculator\('7net-([\w-]+)'\)": r"SevenNet-\1",
    r"SevenNetCalculator\('7net-([\w-]+)', modal='(\w+)'\)": r"SevenNet-\1 (\2)",
    r"mace_mp\('([\w-]+)'\)": r"MACE \1",
    "mace_mp": "MACE-MP",
    r"diep\.make_calculator": "DIEP",
    r"(\w+)Calculator": r"\1",
    "Espresso": "Quantum ESPRESSO",
    "Vasp": "VASP",
    "Aims": "FHI-aims",
}


def name_teacher(calculator: str) -> str:
    """Return the name of a known machine-learning potential, by `name_calculator`; else "DFT"."""
    return name_method(calculator, ()) if _MODELS.match(calculator) else "DFT"


def name_method(calculator: str, results: Sequence[Atoms]) -> str:
    """Return the name of a reference method for tables and figures, such as "SevenNet-0".

    `calculator` is by `name_calculator`, or "". Without it, the `results` may name their code.
    """
    for pattern, name in _COMMON_NAMES.items():
        if match := re.fullmatch(pattern, calculator):
            return match.expand(name)
    code = parse_settings(results[0]).get("the code") if results else None
    return (code if ".py:" in calculator else calculator) or calculator or code or "DFT"


def name_calculator(code: Code) -> str:
    """Return the call that makes the calculator, such as "SevenNetCalculator('7net-0')".

    If the file makes several, or has a class of its own, it is named as "dft.py:calculator".
    The file may also state the name, as in METHOD_NAME = "PBE".
    """
    calls: set[str] = set()
    with suppress(OSError, SyntaxError, ValueError):
        calls = _find_calls((code.root / code.calculator.rpartition(":")[0]).read_bytes())
    return calls.pop() if len(calls) == 1 else code.calculator


def _find_calls(source: bytes) -> set[str]:
    """Return the calls of imported calculators, with the constants that choose their model."""
    nodes = [*ast.walk(ast.parse(source))]
    for node in nodes:
        match node:
            case ast.Assign([ast.Name("METHOD_NAME")], ast.Constant(str(stated))):
                return {stated}
    if any(isinstance(node, ast.ClassDef) for node in nodes):
        return set()
    imported = {
        alias.asname or alias.name: _qualify(node.module or "", alias.name)
        for node in nodes
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if "calculator" in f"{node.module}.{alias.name}".lower() or alias.name == "GPAW"
        if not alias.name.endswith("Profile")
    }
    constants = _find_constants(nodes)
    calls = set()
    for call in (node for node in nodes if isinstance(node, ast.Call)):
        name = imported.get(ast.unparse(call.func))
        if not name:
            continue
        keywords = _collect_keywords(call, constants)
        if keywords.keys() & _WRAPPER_KEYWORDS:
            return set()
        given = [("", x) for x in call.args]
        given += [("", x) for key, x in keywords.items() if key in _MODEL_KEYWORDS]
        given += [(f"{key}=", x) for key, x in keywords.items() if key in _LEVEL_KEYWORDS]
        texts = [key + ast.unparse(constants.get(ast.unparse(x), x)) for key, x in given]
        calls.add(f"{name}({', '.join(texts)})" if texts else name)
    return calls


def _qualify(module: str, name: str) -> str:
    """Return the name of a function, after that of its package if it says nothing by itself."""
    return f"{module.partition('.')[0]}.{name}" if name == "make_calculator" else name


def _find_constants(nodes: list[ast.AST]) -> dict[str, ast.expr]:
    """Return the values of the variables that are assigned only once."""
    names = [x.id for x in nodes if isinstance(x, ast.Name) and isinstance(x.ctx, ast.Store)]
    n_assignments = Counter([*names, *(x.arg for x in nodes if isinstance(x, ast.arg))])
    values = {ast.unparse(x.targets[0]): x.value for x in nodes if isinstance(x, ast.Assign)}
    return {name: value for name, value in values.items() if n_assignments[name] == 1}


def _collect_keywords(call: ast.Call, constants: dict[str, ast.expr]) -> dict[object, ast.expr]:
    """Return the keyword arguments of a call, with those of a dictionary that it unpacks."""
    keywords: dict[object, ast.expr] = {}
    for keyword in call.keywords:
        value = constants.get(ast.unparse(keyword.value), keyword.value)
        if keyword.arg:
            keywords[keyword.arg] = keyword.value
        elif isinstance(value, ast.Dict):
            items = zip(value.keys, value.values, strict=True)
            keywords |= {key.value: x for key, x in items if isinstance(key, ast.Constant)}
        elif isinstance(value, ast.Call) and ast.unparse(value.func) == "dict":
            keywords |= {x.arg: x.value for x in value.keywords}
    return keywords
