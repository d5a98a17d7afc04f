"""Marks and skips for tests with a real kernel of PLUMED; `make test-plumed` brings one."""

import re
from functools import cache

import pytest

from quorum_md.base import plumed

needs_kernel = pytest.mark.skipif(
    plumed.find_kernel() is None, reason="no PLUMED kernel: `make test-plumed` brings one"
)


@cache
def _lacking():
    return set(plumed.describe(plumed.find_kernel())[1])


def need_actions(text):
    """Skip a test whose input has an action that the kernel lacks."""
    if lacking := _lacking() & set(re.findall(r"\w+", text)):
        pytest.skip(f"this PLUMED kernel lacks {', '.join(sorted(lacking))}")
