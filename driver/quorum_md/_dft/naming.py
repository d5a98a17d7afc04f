"""The name of a calculator, from the source of the file that makes it."""

import ast
from contextlib import suppress

from .code import Code

# keywords that choose the level of theory of a foundation model
_LEVEL_KEYWORDS = ("modal", "head", "task_name", "dispersion")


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
        alias.asname or alias.name: alias.name
        for node in nodes
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if "calculator" in f"{node.module}.{alias.name}".lower() or alias.name == "GPAW"
        if not alias.name.endswith("Profile")
    }
    calls = set()
    for call in (node for node in nodes if isinstance(node, ast.Call)):
        if name := imported.get(ast.unparse(call.func)):
            given = [*call.args, *(x.value for x in call.keywords if x.arg == "model")]
            texts = [repr(x.value) for x in given if isinstance(x, ast.Constant)]
            texts += [ast.unparse(x) for x in call.keywords if x.arg in _LEVEL_KEYWORDS]
            calls.add(f"{name}({', '.join(texts)})" if texts else name)
    return calls
