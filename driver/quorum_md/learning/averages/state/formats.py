"""Formats of the JSON files of `quorum learn`."""

from ....base.files import Format

ROUNDS_FORMAT = Format("quorum-md rounds", 5)
PART_FORMAT = Format("quorum-md melting part", 3)
PHASES_PART_FORMAT = Format("quorum-md transition part", 2)
