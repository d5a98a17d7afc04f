"""Options for pages and figures, which several commands share."""

from __future__ import annotations

import argparse
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..base.outputs import HtmlReportFile, inputs_among
from ..errors import QuorumError
from ..figures import check_matplotlib

if TYPE_CHECKING:
    from .html.content import Page


# --------------------------------------------------------------------------------------------------
# The option --report FILE.html, which is the same in every command.

# observables such as "volume" are not files, even if an output has the same name
_NOT_FILES = ("observable", "command_line")


def naming_files(args: argparse.Namespace) -> dict[str, Any]:
    """The arguments that may name an input or an output."""
    return {name: value for name, value in vars(args).items() if name not in _NOT_FILES}


def asks_for_page(args: argparse.Namespace) -> bool:
    """Return whether --report is given; not every command has that option."""
    return getattr(args, "report", None) is not None


def check_page_path(path: str) -> None:
    """Raise `QuorumError` if a browser would not open this file, or matplotlib is missing."""
    if Path(path).suffix.lower() not in (".html", ".htm"):
        raise QuorumError(f"--report: got {path!r}, expected a file name that ends in .html")
    check_matplotlib(path)


def write_page(args: argparse.Namespace, page: Page) -> None:
    """Write a page, with the command line and the files that it names."""
    from .html.template import html_of  # imports numpy, which --help does not wait for

    files = [*sorted(inputs_among(naming_files(args))), *page.files]
    page = replace(page, command_line=getattr(args, "command_line", ""), files=files)
    HtmlReportFile(args.report).write(html_of(page, args.report))


# --------------------------------------------------------------------------------------------------
# The options for the figure of a T–x diagram, which `quorum phases` and `quorum plot` share.

NAMES = "--celsius, --weight-percent and --overlay"


def collect_view_options(args: argparse.Namespace) -> dict[str, Any]:
    """Return those that are given, as arguments of `Diagram.plot`."""
    keys = "celsius", "weight_percent", "overlay"
    return {key: value for key in keys if (value := getattr(args, key, None))}
