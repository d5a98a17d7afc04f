"""The option --json [FILE], which is the same in every command: without FILE it prints."""

import argparse
import os
from collections.abc import Sequence

from .._io.outputs import ReportFile
from .._parsing.values import path
from ..errors import QuorumError


def take_report(
    parser: argparse.ArgumentParser, arguments: Sequence[str]
) -> tuple[list[str], ReportFile | None]:
    """The arguments without --json and its file, and that file: "-" to print, None without --json.

    `quorum check` and `quorum cv` were released with a --json that an input may follow. There the
    next word is the file only if it ends in .json and holds no other data.
    """
    words, report = list(arguments), None
    action = parser._option_string_actions.get("--json")
    while action and (
        places := [k for k, x in enumerate(words) if x.partition("=")[0] == "--json"]
    ):
        _, equals, file = words.pop(places[0]).partition("=")
        following = words[places[0]] if places[0] < len(words) else "--"
        is_file = _is_report(path(following)) if action.nargs == 0 else following[:1] != "-"
        if not equals:
            file = words.pop(places[0]) if following == "-" or is_file else "-"
        report = ReportFile(path(file))
    return words, report


def _is_report(file: str) -> bool:
    """True for the name of a JSON file that does not exist, or that holds earlier results."""
    if not file.lower().endswith(".json"):
        return False
    try:
        if os.path.exists(file):
            ReportFile(file).check()
    except QuorumError:
        return False
    return True
