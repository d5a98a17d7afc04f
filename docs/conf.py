"""The manual: `make docs` builds it into build/docs."""

import re
import sys
from pathlib import Path
from typing import Any

from docutils import nodes
from docutils.utils.math.latex2mathml import tex2mathml
from sphinx.application import Sphinx

from quorum_md import __version__

sys.path.insert(0, str(Path(__file__).parent))
from generated_pages import PAGES

project, release = "quorum-md", __version__
author = "The quorum-md developers"
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
root_doc = "docs/index"  # pages lie where they are read: also in inputs/ and examples/
include_patterns = ["README.md", "docs/**.md", "*/*/README.md"]
include_patterns += ["examples/README.md", "examples/15-*/*/README.md", "examples/18-*/*/README.md"]
include_patterns += [
    "examples/12-validation/hydrogen/README.md",
    "examples/12-validation/tables.md",
]
include_patterns += ["lammps_plugin/README.md", "CHANGELOG.md", "CONTRIBUTING.md"]
exclude_patterns = ["tests", "build", ".venv"]
html_theme = "furo"
html_title = "quorum-md"
html_static_path = ["wide.css"]
html_css_files = ["wide.css"]
html_show_copyright = False
html_math_renderer = "mathml"  # needs no network
myst_enable_extensions = ["dollarmath", "html_image"]
myst_heading_anchors = 3
napoleon_use_rtype = False
autodoc_typehints = "description"
autodoc_typehints_description_target = "documented"
autodoc_member_order = "bysource"


def write_math(writer: Any, node: nodes.Element) -> None:
    """A formula as MathML."""
    block = isinstance(node, nodes.math_block)
    text = tex2mathml(node.astext(), as_block=block)
    writer.body.append(f'<div style="padding: 0.5em 0">{text}</div>' if block else text)
    raise nodes.SkipNode


def add_navigation(_: Sphinx, name: str, source: list[str]) -> None:
    """Make the sidebar from the lists of the index, which a repository browser shows as well."""
    toctree = "```{{toctree}}\n:hidden:\n{}\n\n{}\n```\n\n".format
    trees = []
    if name == root_doc:
        source[0] += "".join(f"- [{Path(x).stem.capitalize()}](generated/{x})\n" for x in PAGES)
        for section in source[0].split("\n## ")[1:]:
            links = re.findall(r"(?m)^- \[(.+?)\]\((.+?)\.md\)", section)
            entries = "\n".join(f"{title} <{path}>" for title, path in links)
            trees.append(toctree(f":caption: {section.splitlines()[0]}", entries))
    elif name == "examples/README":
        trees.append(toctree(":glob:", "**/README"))
    source[0] = source[0].replace("\n\n", "\n\n" + "".join(trees), 1)


def setup(app: Sphinx) -> None:
    """Called by Sphinx."""
    app.add_html_math_renderer("mathml", (write_math, None), (write_math, None))
    app.connect("source-read", add_navigation)


generated = Path(__file__).parent / "generated"
generated.mkdir(exist_ok=True)
for page in generated.glob("*.md"):  # a page left by an earlier build would be in no toctree
    page.unlink()
for name, text_of in PAGES.items():
    (generated / name).write_text(text_of())
