"""Tables for the terminal, with the reasons of a verdict below its row."""

import textwrap
from collections.abc import Sequence

_WRAP = textwrap.TextWrapper(98, "  ", "    ", break_on_hyphens=False, break_long_words=False)


def aligned(
    rows: Sequence[Sequence[str]], reasons: Sequence[Sequence[object]] = (), n_left: int = 1
) -> list[str]:
    """The lines of a table. A reason that several rows share is written out once.

    Args:
        rows: the headings, and then the cells of each row.
        reasons: those of each row after the headings, if any.
        n_left: number of columns that are aligned left, as a column "verdict" is too.
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    is_left = [k < n_left or heading == "verdict" for k, heading in enumerate(rows[0])]
    lines, printed = list[str](), set[str]()
    for row, own in zip(rows, [(), *reasons] if reasons else [()] * len(rows), strict=True):
        cells = zip(row, widths, is_left, strict=True)
        lines.append(
            "   ".join(x.ljust(n) if left else x.rjust(n) for x, n, left in cells).rstrip()
        )
        new = [reason for reason in map(str, own) if reason not in printed]
        for sentence in [*new, "as above"] if len(new) < len(own) else new:
            lines += _WRAP.wrap(sentence)
        printed.update(new)
    return lines
