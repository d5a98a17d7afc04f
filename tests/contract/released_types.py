"""Record the defaults and types of a version, and pickles of its results.

    python tests/contract/released_types.py VERSION

For an earlier version, put its folder `driver` into PYTHONPATH.
"""

import ast
import contextlib
import inspect
import json
import lzma
import pickle
import pkgutil
import sys
import tempfile
import warnings
from dataclasses import fields, is_dataclass
from pathlib import Path

import json_keys
import numpy as np

RELEASED = Path(__file__).parent / "released"
BUILT_IN = {"None", "bool", "int", "float", "str", "list", "tuple", "dict", "set"}
PICKLED = ("average", "sum", "free energies", "melting point", "transport", "liquidus")


def is_literal(value):
    """True for a value whose `repr` says all about it."""
    if isinstance(value, list | tuple):
        return all(map(is_literal, value))
    return type(value) in (type(None), bool, int, float, str)


def alternatives(annotation):
    """The outer types of an annotation. All that are not built in are "other", as names change."""

    def names(node):
        if isinstance(node, ast.BinOp):
            return names(node.left) | names(node.right)
        name = ast.unparse(node).partition("[")[0]
        if name in ("Union", "Optional"):
            inner = {x for part in getattr(node.slice, "elts", [node.slice]) for x in names(part)}
            return inner | {"None"} if name == "Optional" else inner
        if name == "PathLike":  # of this package
            return {"str", "other"}
        if name.endswith(".Sections"):  # a subclass of list
            return {"list"}
        name = {"Literal": "str", "NoneType": "None"}.get(name, name)
        return {name if name in BUILT_IN else "other"}

    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    try:
        return sorted(names(ast.parse(text, mode="eval").body))
    except SyntaxError:
        return ["other"]


def declaration_of(function):
    """The defaults and types of the arguments of a function or class, and the type it returns."""
    signature = inspect.signature(function)
    public = [x for x in signature.parameters.values() if not x.name.startswith("_")]
    return {
        "defaults": {x.name: repr(x.default) for x in public if is_literal(x.default)},
        "takes": {x.name: alternatives(x.annotation) for x in public},
        "returns": alternatives(signature.return_annotation),
    }


def declarations():
    """The declaration of each public function, class and method, by its shortest name."""
    lines = (RELEASED / "documented.txt").read_text("utf-8").splitlines()
    names = {line.split()[1] for line in lines if line.startswith("argument ")}
    shortest = {pkgutil.resolve_name(x): x for x in sorted(names, key=lambda x: (-len(x), x))}
    found = {}
    for function, name in shortest.items():
        with contextlib.suppress(ValueError):  # an exception has no signature
            found[name] = declaration_of(function)
    return found


def option_defaults():
    """The default of each option of each command."""
    from quorum_md.cli import COMMANDS, parser_of

    return {
        f"{command} {option}": repr(action.default)
        for command, parser in ((x, parser_of(x)) for x in COMMANDS)
        for action in parser._actions
        for option in action.option_strings
        if is_literal(action.default) and action.dest != "help"
    }


def results():
    """Results of public functions by name. Their data are poor, so that most have reasons."""
    from quorum_md import analysis, averages, magnetism, observables, phases, pinning
    from quorum_md.analysis.transport import VISCOSITY, transport_of

    rng = np.random.default_rng(0)
    walks = rng.normal(size=(60, 5)).cumsum(axis=0)
    average = averages.reweight(walks[:, 0], 0.01 * walks[:, 1:], kT_eV=0.0259)
    shift = averages.free_energies(0.01 * walks[:, 1:], kT_eV=0.0259)
    found = {
        "average": average,
        "curve": averages.reweight(walks, 0.01 * walks[:, 1:], kT_eV=0.0259),
        "sum": average + 1,
        "free energies": shift,
        "melting point": averages.shifted_melting_point(300.0, 5.0, shift),
    }
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        json_keys.phases()
        (found["run"],) = analysis.load_runs("solid/input.xml")
        found["observable"] = found["run"].observable("potential")
        found["energy"] = analysis.average(found["run"].part(slice(15)), "potential")
        json_keys.frames()
        found["series"] = observables.compute("volume", observables.Trajectory("scored.extxyz"))
        json_keys.currents()
        found["transport"] = transport_of(["log.0"], [["log.1"], ["log.2"]])[VISCOSITY]
        json_keys.melts()
        report = pinning.analyse("pin", discard=0.9)
        found["liquidus"] = report.liquidus
        found["pinning point"] = report.branches[0].points[0]
        json_keys.magnet()
        couplings = magnetism.read_couplings(["fe.dat"], json_keys.bulk("Fe", cubic=True, a=2.866))
        found["magnet"] = magnetism.curie_temperature(couplings, n_spins=128, n=200)
        if hasattr(analysis, "locate"):  # since 0.3.0
            json_keys.staircase()
            found["position"] = analysis.locate("log.lammps", "v_q", "peak")
            json_keys.free_energies()
            diagram = phases.analyse("phases.toml")
            found["transition"] = diagram.transitions[0]
            found["phase"] = diagram.free_energy("fcc", 1000)
    return found


def leaves(value, path):
    """Pairs of a path and a value: for a result, and for all in its public fields and items."""
    yield path, value
    if is_dataclass(value):
        names = {x.name for x in fields(value)}
        if "reason_details" in names:
            names ^= {"reason_details", "reasons"}
        if hasattr(value, "sampling_error"):
            names |= {"mean", "sampling_error", "model_error", "members", "unit"}
        for name in sorted(x for x in names if not x.startswith("_") and hasattr(value, x)):
            yield from leaves(getattr(value, name), f"{path}.{name}")
    elif isinstance(value, list | tuple | dict):
        for item in value.values() if isinstance(value, dict) else value:
            yield from leaves(item, f"{path}[]")


def type_name(value):
    """The exact type of a value; for a class of the package, the nearest base from elsewhere."""
    if isinstance(value, np.ndarray):
        return f"array of {value.dtype.kind} with {value.ndim} axes"
    return next(x for x in type(value).__mro__ if "quorum_md" not in x.__module__).__name__


def types_in(named):
    """The types that occur at each path within some named results."""
    found = {}
    for name, result in named.items():
        for path, value in leaves(result, name):
            found.setdefault(path, set()).add(type_name(value))
    return {path: sorted(names) for path, names in found.items()}


def main(version):
    warnings.simplefilter("ignore")
    named = results()
    tables = {"declared": declarations(), "option": option_defaults(), "result": types_in(named)}
    rows = ([kind, *pair] for kind, table in tables.items() for pair in sorted(table.items()))
    (RELEASED / f"{version}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    pickled = pickle.dumps({name: named[name] for name in PICKLED})
    (RELEASED / f"{version}.pickle.xz").write_bytes(lzma.compress(pickled))


if __name__ == "__main__":
    main(*sys.argv[1:])
