"""The options for the figure of a T–x diagram, which `quorum phases` and `quorum plot` share."""

import argparse
from typing import Any

NAMES = "--celsius, --weight-percent and --overlay"


def collect_view_options(args: argparse.Namespace) -> dict[str, Any]:
    """Return those that are given, as arguments of `Diagram.plot`."""
    keys = "celsius", "weight_percent", "overlay"
    return {key: value for key in keys if (value := getattr(args, key, None))}
