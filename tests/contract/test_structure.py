"""Rules of the architecture: imports point one way, and analysis needs no engine."""

import ast
import re
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "driver" / "quorum_md"
# a part may import those above it
ORDER = [
    "errors",
    "units",
    "arrays",
    "_messages",
    "_io",
    "_parsing",
    "_processes",
    "_physics",
    "neighbours",
    "structures",
    "averages",
    "observables",
    "models",
    "order_parameters",
    "runs",
    "analysis",
    "swaps",
    "_dft",
    "lammps",
    "ipi",
    "_material",
    "figures",
    "diagram",
    "exchange",
    "magnetism",
    "pinning",
    "phases",
    "verification",
    "tuning",
    "_active_learning",
    "_from_potential",
    "_from_dft",
    "_phase_diagram",
    "learning",
    "_report",
    "cli",
]
# the folders of `phases`; each may import those before it
STAGES = [
    "_system",
    "_blocks",
    "_sampling",
    "_search",
    "_fit",
    "_planning",
    "_output",
    "_execution",
]
# each workflow, with the others that it builds on
WORKFLOWS = {
    "exchange": (),
    "pinning": (),
    "phases": (),
    "verification": ("pinning", "phases"),
    "tuning": ("phases", "verification"),
    "_from_potential": ("phases", "verification"),
    "_from_dft": ("phases", "verification"),
    "learning": ("pinning", "phases", "verification", "_from_dft"),
}
# parts that may use any workflow before them
USERS = {"", "_compat", "_active_learning", "_phase_diagram", "_report", "cli"}
# parts outside the order: data, and the released names and paths of all layers
UNORDERED = {"_compat", "_version", "data"}
# parts that import nothing of `HEAVY`
FREE = {"diagram", "averages", "structures", "observables", "order_parameters", "runs", "swaps"}
HEAVY = {"torch", "ipi", "lammps", "metatomic", "metatensor", "mpi4py"}


def name_of(path):
    """The dotted name of a module."""
    parts = path.relative_to(PACKAGE.parent).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


MODULES = {name_of(path): path for path in sorted(PACKAGE.rglob("*.py"))}


@cache
def imports(module):
    """All modules that a module imports, also inside functions and for type annotations."""
    return [*imports_in(module, MODULES[module])]


def imports_in(module, path):
    package = module.split(".") if path.name == "__init__.py" else module.split(".")[:-1]
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) + 1 - node.level] if node.level else []
            stem = ".".join([*base, *([node.module] if node.module else [])])
            names = [f"{stem}.{alias.name}" for alias in node.names]
            yield from (name if name in MODULES else stem for name in names)


@pytest.mark.parametrize("part", ORDER)
def test_imports_go_one_way(part):
    later = ORDER[ORDER.index(part) + 1 :]
    for module in MODULES:
        if module.split(".")[1:2] == [part]:
            names = set(imports(module))
            assert not {n for n in names if n.split(".")[1:2] and n.split(".")[1] in later}, module
            assert part not in FREE or not {n.split(".")[0] for n in names} & HEAVY, module


@pytest.mark.parametrize("stage", STAGES)
def test_a_stage_of_phases_imports_only_earlier_ones(stage):
    allowed = [[name] for name in STAGES[: STAGES.index(stage) + 1]]
    modules = [name for name in MODULES if name.startswith(f"quorum_md.phases.{stage}.")]
    assert modules
    for module in modules:
        for name in imports(module):
            parts = name.split(".")
            assert parts[:2] != ["quorum_md", "phases"] or parts[2:3] in allowed, (module, name)


def test_the_stages_of_contributing_hold_all_of_phases():
    text = (PACKAGE.parents[1] / "CONTRIBUTING.md").read_text("utf-8")
    section = text.split("## The stages of `phases`")[1].split("\n#")[0]
    assert re.findall(r"(?m)^\| `(\w+)` \|", section)[::-1] == STAGES
    parts = {name.split(".")[2] for name in MODULES if name.startswith("quorum_md.phases.")}
    assert parts - {*STAGES} == {"_diagram", "_inner"}


def test_the_layers_of_contributing_list_the_package():
    text = (PACKAGE.parents[1] / "CONTRIBUTING.md").read_text("utf-8")
    rows = re.findall(r"(?m)^\| [^|]+\| (`.*?) \|", text.split("## Layers")[1].split("\n## ")[0])
    layers = [re.findall(r"`(\w+)`", row) for row in reversed(rows)]
    parts = {name.split(".")[1] for name in MODULES if "." in name} | {"data"}
    assert {part for layer in layers for part in layer} == parts == {*ORDER} | UNORDERED
    assert [part for layer in layers for part in layer if part not in UNORDERED] == ORDER


@pytest.mark.parametrize(
    "part", ["_active_learning", "_from_potential", "_from_dft", "_phase_diagram", "phases"]
)
def test_diagrams_need_nothing_of_learn(part):
    names = {name for x in MODULES if x.startswith(f"quorum_md.{part}.") for name in imports(x)}
    assert names and not {name for name in names if name.startswith("quorum_md.learning.averages")}


def test_a_workflow_is_used_through_one_door():
    """Others import the package itself, as users do, or its `_inner`."""
    for module in MODULES:
        own = (*module.split("."), "")[1]
        for name in imports(module):
            package, part, *inside = (*name.split("."), "")
            if package == "quorum_md" and part in WORKFLOWS and part != own:
                assert own in USERS or part in WORKFLOWS.get(own, ()), (module, name)
                assert inside[0] in ("", "_inner"), (module, name)


def test_a_diagram_knows_no_engine_and_no_run_file():
    unwanted = {"_dft", "_material", "ipi", "lammps", "models", "runs", "tomllib"}
    for module in (name for name in MODULES if name.startswith("quorum_md.diagram")):
        parts = {name.removeprefix("quorum_md.").partition(".")[0] for name in imports(module)}
        assert not parts & unwanted, module
        assert "quorum_md.base.run_file" not in imports(module), module


def test_no_code_searches_the_text_of_a_reason():
    """Code that judges or steers runs decides by the kind of a reason."""
    is_reason = re.compile(r"(reason|doubt|change|sentence|\.fact|\.advice|error\))('\]|s\[0\])?$")
    cuts = {"startswith", "endswith", "partition", "rpartition", "split", "removeprefix", "replace"}
    for module, path in MODULES.items():
        if not {*module.split(".")[1:2]} & {
            *WORKFLOWS,
            "_active_learning",
            "_phase_diagram",
            "_material",
            "_report",
            "diagram",
            "averages",
            "analysis",
            "runs",
        }:
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            searched = node.value if isinstance(node, ast.Attribute) and node.attr in cuts else None
            if isinstance(node, ast.Compare) and isinstance(node.ops[0], ast.In | ast.NotIn):
                searched = node.comparators[0]
            assert not (searched and is_reason.search(ast.unparse(searched))), (module, node.lineno)


def test_no_module_imports_itself_through_others():
    graph = {module: {n for n in imports(module) if n in MODULES} - {module} for module in MODULES}
    TopologicalSorter(graph).prepare()  # raises CycleError, which names the circle


def test_one_module_knows_the_inside_of_i_pi():
    """Only `patches` uses i-PI's classes and private attributes, which a new version may change.
    `driver` may use its interfaces."""
    ours = "".join(path.read_text() for path in (PACKAGE / "ipi").glob("*.py"))
    ours += MODULES["quorum_md.models.potential"].read_text()
    # private methods and attributes of our own classes, and private functions of `patches`
    defined = {*re.findall(r"(?m)^(?: *def | {4}(?=_\w+(?::.*)? = ))(_\w+)", ours)}
    for module, path in MODULES.items():
        if module == "quorum_md.ipi.patches":
            continue
        inside = ["ipi.engine", "ipi.inputs"] + ["ipi.interfaces"] * ("driver" not in module)
        assert not [n for n in imports(module) if n.startswith(tuple(inside))], module
        if module.startswith("quorum_md.ipi."):
            for node in ast.walk(ast.parse(path.read_text())):
                if isinstance(node, ast.Attribute) and node.attr.startswith("_"):
                    own = ast.unparse(node.value) in ("self", "cls", "os")
                    assert own or node.attr in defined or node.attr.startswith("__"), (
                        module,
                        node.attr,
                    )


def is_text(node, names):
    """Return whether an expression is a string, the name of one, or a list of these."""
    if isinstance(node, ast.List | ast.Tuple):
        return any(is_text(item, names) for item in node.elts)
    if isinstance(node, ast.Constant):
        return isinstance(node.value, str)
    return isinstance(node, ast.JoinedStr) or getattr(node, "id", "") in names


def is_count(node):
    """Return whether an expression is made of whole numbers, lengths and names such as n_rows."""
    if isinstance(node, ast.BinOp):
        return is_count(node.left) and is_count(node.right)
    return bool(re.fullmatch(r"\d+|len\(.*\)|n|n_\w+", ast.unparse(node)))


def list_texts_times_truth(source):
    """Return the lines in which a text is multiplied by something other than a count."""
    tree = ast.parse(source)
    constants = (x for x in tree.body if isinstance(x, ast.Assign) and is_text(x.value, ()))
    names = {ast.unparse(x.targets[0]) for x in constants}
    products = (x for x in ast.walk(tree) if isinstance(getattr(x, "op", None), ast.Mult))
    pairs = ((x.left, x.right) for x in products if isinstance(x, ast.BinOp))
    return [
        text.lineno
        for pair in pairs
        for text, factor in (pair, pair[::-1])
        if is_text(text, names) and not is_count(factor)
    ]


def test_no_text_is_multiplied_by_a_truth_value():
    sample = 'A = "a"\n"s" * (n > 1)\nis_hot * A\n[f"{n}"] * bool(n)\n"-" * (len(A) + n_rows)'
    assert list_texts_times_truth(sample) == [2, 3, 4]
    found = {name: list_texts_times_truth(path.read_text()) for name, path in MODULES.items()}
    assert not {name: lines for name, lines in found.items() if lines}


def test_x_is_no_loop_variable_of_phases_unless_it_is_a_number():
    """There x is the mole fraction, so it has no attributes or items."""
    for module, path in MODULES.items():
        if module.startswith(("quorum_md.phases", "quorum_md.learning.surrogate")):
            tree = ast.parse(path.read_text())
            loops = ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp | ast.Lambda
            for loop in (node for node in ast.walk(tree) if isinstance(node, loops)):
                owners = (
                    node.value
                    for node in ast.walk(loop)
                    if isinstance(node, ast.Attribute | ast.Subscript)
                )
                assert "x" not in map(ast.unparse, owners), (module, loop.lineno)


def test_conversion_factors_live_in_units():
    for module, path in MODULES.items():
        if module != "quorum_md.units":
            text = path.read_text()
            for digits in ("27.2113", "0.52917", "8.61733", "1.602176", "0.0241888", "14.3996"):
                assert digits not in text, (path, digits)


def test_the_quick_check_has_a_test_of_every_package():
    root = PACKAGE.parents[1]
    rows = dict(x.split("\t") for x in (root / "tests/check.tsv").read_text().splitlines()[1:])
    assert {name for name in ORDER if (PACKAGE / name).is_dir()} <= rows.keys()
    for file, _, name in (test.partition("::") for test in rows.values()):
        assert f"def {name}(" in (root / file).read_text() if name else (root / file).exists()
