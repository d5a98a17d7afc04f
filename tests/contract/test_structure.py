"""Rules of the architecture. import-linter enforces the layers; see pyproject.toml."""

import ast
import re
import tomllib
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "driver" / "quorum_md"
PACKAGES = {path.parent.name for path in PACKAGE.glob("*/__init__.py")}
# packages that judge or steer runs
JUDGING = "averages runs analysis exchange pinning diagram phases verification tuning learning api"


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


def is_private(name):
    return name.startswith("_") and not name.startswith("__")


def test_there_are_few_packages_and_no_private_modules():
    assert len(PACKAGES) <= 22
    private = {name for name in MODULES if any(map(is_private, name.split(".")))}
    # model files name the second one
    assert private == {"quorum_md._version", "quorum_md.models.density._charged"}


def list_private_imports(source):
    """Return the private names of the package that a source imports, or takes from a module."""
    tree = ast.parse(source)
    last_words = {name.rpartition(".")[2] for name in MODULES}
    found = []
    modules = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and (node.level or node.module.startswith("quorum_md")):
            found += [x.name for x in node.names if is_private(x.name) and x.name != "_charged"]
            modules |= {x.asname or x.name for x in node.names if x.name in last_words}
    attributes = (x for x in ast.walk(tree) if isinstance(x, ast.Attribute) and is_private(x.attr))
    return found + [x.attr for x in attributes if ast.unparse(x.value) in modules]


def test_no_file_imports_a_private_name_of_another_one():
    sample = "from .run import _a, b\nfrom quorum_md.base import files\nfiles._c, b._d"
    assert list_private_imports(sample) == ["_a", "_c"]
    folders = (ROOT / name for name in ("driver", "tests", "examples", "docs", "inputs"))
    paths = [ROOT / "setup.py", *(path for x in folders for path in x.rglob("*.py"))]
    found = {path: list_private_imports(path.read_text("utf-8")) for path in paths}
    assert not {path: names for path, names in found.items() if names}


def test_no_file_is_too_long_for_one_job():
    lengths = {name: len(path.read_text("utf-8").splitlines()) for name, path in MODULES.items()}
    assert not {name: n_lines for name, n_lines in lengths.items() if n_lines > 650}


def test_contributing_has_the_layers_that_are_enforced():
    text = (ROOT / "CONTRIBUTING.md").read_text("utf-8").split("## Layers")[1].split("\n## ")[0]
    rows = re.findall(r"(?m)^\| [^|]+\| (`.*?) \|", text)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    layers = project["tool"]["importlinter"]["contracts"][0]["layers"]
    assert re.findall(r"`(\w+)`", " ".join(rows)) == re.findall(r"\w+", " ".join(layers))


def test_no_code_searches_the_text_of_a_reason():
    """Code that judges or steers runs decides by the kind of a reason."""
    is_reason = re.compile(r"(reason|doubt|change|sentence|\.fact|\.advice|error\))('\]|s\[0\])?$")
    cuts = {"startswith", "endswith", "partition", "rpartition", "split", "removeprefix", "replace"}
    for module, path in MODULES.items():
        if not {*module.split(".")[1:2]} & {*JUDGING.split()}:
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
    rows = dict(x.split("\t") for x in (ROOT / "tests/check.tsv").read_text().splitlines()[1:])
    assert PACKAGES <= rows.keys()
    for file, _, name in (test.partition("::") for test in rows.values()):
        assert f"def {name}(" in (ROOT / file).read_text() if name else (ROOT / file).exists()
