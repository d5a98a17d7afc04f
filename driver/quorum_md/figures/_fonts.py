"""Fonts for labels in scripts that the font of a figure lacks, such as Chinese."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from matplotlib.figure import Figure


def add_fallback_fonts(figure: Figure) -> str:
    """Give labels the installed fonts that have their letters; return the letters that none has."""
    from matplotlib import font_manager
    from matplotlib.text import Text

    missing = set()
    for label in (x for x in figure.findobj(Text) if not x.get_text().isascii()):
        font = font_manager.get_font(font_manager.findfont(label.get_fontproperties()))
        for letter in sorted(x for x in {*label.get_text()} if x.isalpha()):
            if font.get_char_index(ord(letter)):
                continue
            if family := _find_family(letter):
                label.set_fontfamily([*dict.fromkeys([*label.get_fontfamily(), family])])
            else:
                missing.add(letter)
    return "".join(sorted(missing))


@cache
def _find_family(letter: str) -> str:
    from matplotlib import font_manager

    for entry in font_manager.fontManager.ttflist:
        with suppress(OSError, RuntimeError):  # the list may be older than the files
            is_placeholder = entry.name.startswith("Last Resort")
            if not is_placeholder and font_manager.get_font(entry.fname).get_char_index(
                ord(letter)
            ):
                return str(entry.name)
    return ""
