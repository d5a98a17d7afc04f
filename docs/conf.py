"""The manual: `make docs` builds it into build/docs."""

import inspect
import os
import re
from dataclasses import MISSING, fields, is_dataclass
from pathlib import Path
from typing import Any, get_type_hints

from docutils import nodes
from docutils.utils.math.latex2mathml import tex2mathml
from sphinx.application import Sphinx

from quorum_md import __version__
from quorum_md.cli import COMMANDS, parser_of
from quorum_md.exchange.input import RemdInput
from quorum_md.learning.input import LearnInput
from quorum_md.pinning.input import PinInput

project, release = "quorum-md", __version__
author = "The quorum-md developers"
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
root_doc = "docs/index"  # pages lie where they are read: also in inputs/ and examples/
include_patterns = ["README.md", "docs/**.md", "*/*/README.md", "lammps_plugin/README.md"]
exclude_patterns = ["tests", "build", ".venv"]
html_theme = "furo"
html_title = "quorum-md"
html_show_copyright = False
html_math_renderer = "mathml"  # needs no network
myst_enable_extensions = ["dollarmath"]
myst_heading_anchors = 3
napoleon_use_rtype = False
autodoc_typehints = "description"
autodoc_typehints_description_target = "documented"
autodoc_member_order = "bysource"


def commands() -> str:
    """The help of every command."""
    os.environ["COLUMNS"] = "92"
    parts = ["# Commands\n"]
    for name in COMMANDS:
        parts.append(
            f"## quorum {name}\n\n```text\n{parser_of(name, all_options=True).format_help()}```\n"
        )
    return "\n".join(parts)


def comments(table: type) -> dict[str, str]:
    """Comments beside the fields of a dataclass, or in the lines above them, by field."""
    by_field, above = {}, []
    for line in inspect.getsource(table).splitlines():
        code, _, comment = line.strip().partition("# ")
        name = re.match(r"(\w+): ", code)
        if not code:
            above.append(comment)
        elif name and (above or comment):
            by_field[name[1]] = " ".join([*above, comment]).strip()
        if code:
            above = []
    return by_field


def run_file(title: str, kind: type) -> str:
    """Tables and keys of a run file from its dataclasses."""
    parts = [f"## {title}\n"]
    for table in fields(kind):
        section = get_type_hints(kind)[table.name]
        assert is_dataclass(section)
        meanings = comments(section)
        parts.append(f"### `[{table.name}]`\n\n{inspect.getdoc(section)}\n")
        parts.append("| key | default | meaning |\n|---|---|---|")
        for key in fields(section):
            default = key.default
            if key.default_factory is not MISSING:
                default = key.default_factory()
            value = "needed" if default is MISSING else f"`{default}`" if default else "–"
            text = meanings[key.name].replace("|", "\\|")
            parts.append(f"| `{key.name}` | {value} | {text} |")
        parts.append("")
    return "\n".join(parts)


def write_math(writer: Any, node: nodes.Element) -> None:
    """A formula as MathML."""
    block = isinstance(node, nodes.math_block)
    text = tex2mathml(node.astext(), as_block=block)
    writer.body.append(f'<div style="padding: 0.5em 0">{text}</div>' if block else text)
    raise nodes.SkipNode


def setup(app: Sphinx) -> None:
    """Called by Sphinx."""
    app.add_html_math_renderer("mathml", (write_math, None), (write_math, None))


generated = Path(__file__).parent / "generated"
generated.mkdir(exist_ok=True)
(generated / "commands.md").write_text(commands())
run_files = [
    "# Run files\n\nText, numbers, lists and tables as in [TOML](https://toml.io). Relative paths "
    "are those of the folder of the file.\n",
    run_file("`quorum remd`: run.toml", RemdInput),
    run_file("`quorum pin`: pin.toml", PinInput),
    run_file("`quorum learn`: learn.toml", LearnInput),
]
(generated / "run-files.md").write_text("\n".join(run_files))
