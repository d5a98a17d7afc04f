"""The look, sizes, colours and output that all figures share.

Figures do not use pyplot, with its display and global state. Only drawing imports matplotlib.
"""

from __future__ import annotations

import io
import re
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..base.outputs import FigureFile
from ..errors import QuorumError, warn

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure, SubFigure


# --------------------------------------------------------------------------------------------------
# Fonts for labels in scripts that the font of a figure lacks, such as Chinese.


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


# --------------------------------------------------------------------------------------------------
# The look, sizes, colours and output that all figures share.

SUFFIXES = (".png", ".pdf", ".svg")
# colour codes of a terminal, and the characters that XML forbids
_CONTROLS = re.compile(r"\x1b\[[\d;]*m|[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
COLUMN_IN, PAGE_IN = 83 / 25.4, 170 / 25.4  # widths of one column of a journal, and of two
# blue and orange differ for every kind of colour blindness, and in lightness on grey paper
BLUE, ORANGE, GREY, DARK = "C0", "C1", "0.6", "0.25"
_COLORS = ["#1f5f99", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#5d3a00"]
_STYLE: dict[str, Any] = {
    "axes.prop_cycle": f"cycler('color', {_COLORS})",
    "font.size": 8,
    "axes.titlesize": "medium",
    "axes.labelsize": "medium",
    "xtick.labelsize": "small",
    "ytick.labelsize": "small",
    "legend.fontsize": "small",
    "legend.frameon": False,
    "legend.handlelength": 1.5,
    "lines.linewidth": 1,
    "lines.markersize": 3,
    "errorbar.capsize": 1.5,
    "axes.linewidth": 0.6,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.formatter.useoffset": False,
    "image.cmap": "RdBu",
    "savefig.dpi": 300,
    "pdf.fonttype": 42,  # TrueType: journals refuse Type 3
    "ps.fonttype": 42,
    "svg.fonttype": "none",
    "svg.hashsalt": "quorum",  # the same numbers, the same file
    "text.usetex": False,
    "agg.path.chunksize": 10_000,  # lines of a million points
}
# the settings of the user's styles while `style` is active; None outside it
USER_STYLE: ContextVar[dict[str, Any] | None] = ContextVar("own", default=None)


def check_figure_path(path: str | Path) -> None:
    """Raise `QuorumError` if matplotlib is missing, or no figure can be written to `path`."""
    if Path(path).suffix.lower() not in SUFFIXES:
        raise QuorumError(f"{path}: expected a file name that ends in {', '.join(SUFFIXES)}")
    FigureFile(path).check()
    check_matplotlib(path)


def check_matplotlib(path: str | Path) -> None:
    """Raise `QuorumError` if matplotlib, which the file `path` needs, is missing."""
    try:
        import matplotlib  # noqa: F401
    except ImportError as error:
        raise QuorumError(f"{path}: needs matplotlib; pip install 'quorum-md[plot]'") from error


@contextmanager
def style(look: str | None = None) -> Iterator[None]:
    """Set the look of figures: ours, then the user's `matplotlibrc`, then `look`.

    `look` is a matplotlib style or a file. A nested context without `look` changes nothing.
    """
    from matplotlib import get_data_path, matplotlib_fname, rc_context, rc_params_from_file
    from matplotlib.style import library as named_styles

    if look is None and USER_STYLE.get() is not None:
        yield
        return
    if look is not None and look not in named_styles and not Path(look).is_file():
        raise QuorumError(f"--style: {look} is neither a style of matplotlib nor a file")
    settings: dict[str, Any] = {}
    file = matplotlib_fname()
    if not file.startswith(get_data_path()):
        settings |= rc_params_from_file(file, use_default_template=False)
    if look is not None and look in named_styles:
        settings |= named_styles[look]
    elif look is not None:
        settings |= rc_params_from_file(look, use_default_template=False)
    settings.pop("backend", None)
    token = USER_STYLE.set(settings)
    try:
        with rc_context(_STYLE | settings):
            yield
    finally:
        USER_STYLE.reset(token)


def new_figure(width: float, height: float) -> Figure:
    """An empty figure without a window. Its size is in inches; a user's style may override it."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    size = (USER_STYLE.get() or {}).get("figure.figsize", (width, height))
    figure = Figure(figsize=size, layout="constrained")
    FigureCanvasAgg(figure)
    return figure


def shape_of(n: int, width: float) -> tuple[int, int]:
    """Rows and columns of n panels in a width in inches, as many side by side as are readable."""
    across = min(n, max(1, int(1.5 * width / COLUMN_IN)), 2 if n == 4 else n)
    return -(-n // across), across


def height_of(n: int, width: float) -> float:
    """Inches that n panels need with their legend."""
    down, across = shape_of(n, width)
    return down * 0.75 * min(width / across, COLUMN_IN) + 0.25


def new_panels(n: int, width: float | None = None) -> tuple[Figure, list[Axes]]:
    """A figure with n panels. Its default width is one journal column, or two if n > 1."""
    width = width or (COLUMN_IN if n == 1 else PAGE_IN)
    figure = new_figure(width, height_of(n, width))
    return figure, panels_in(figure, n)


def panels_in(figure: Figure | SubFigure, n: int) -> list[Axes]:
    """Add n panels to an empty figure or a part of one."""
    down, across = shape_of(n, figure.bbox.width / figure.dpi)
    panels = figure.subplots(down, across, squeeze=False).ravel().tolist()
    for ax in panels[n:]:
        ax.remove()
    return panels[:n]


def colors(n: int) -> list[Any]:
    """Colours for n ordered things, from dark to light, unless the user's style has its own."""
    from matplotlib import colormaps

    if n == 1 or "axes.prop_cycle" in (USER_STYLE.get() or {}):
        return [f"C{k}" for k in range(n)]
    return [colormaps["viridis"](0.85 * k / (n - 1)) for k in range(n)]


def legend(figure: Figure | SubFigure, panels: Sequence[Axes], place: str = "") -> None:
    """Add one legend for all panels, by default above them.

    `place` is a matplotlib location in the first panel, or "none" for no legend.
    """
    if place == "none":
        return
    handles: dict[str, Any] = {}
    for ax in panels:
        for handle, label in zip(*ax.get_legend_handles_labels(), strict=True):
            handles.setdefault(label, handle)
    last = {"doubtful", "invalid"} & handles.keys()
    handles |= {label: handles.pop(label) for label in sorted(last)}
    if not handles:
        return
    if place:
        try:
            panels[0].legend(handles.values(), handles.keys(), loc=place)
        except ValueError as error:
            raise QuorumError(f"--legend: {error}") from error
        return
    n_labels = len(handles)
    for across in dict.fromkeys(-(-n_labels // n_rows) for n_rows in range(1, n_labels + 1)):
        options: dict[str, Any] = {"loc": "outside upper center", "ncols": across}
        box = figure.legend(handles.values(), handles.keys(), columnspacing=1.2, **options)
        if across == 1 or box.get_window_extent().width < 0.97 * figure.bbox.width:
            return
        box.remove()


def plain(text: str) -> str:
    """Escape "$" in a user's text, such as a file name, so that it does not begin a formula."""
    return text.replace("$", r"\$")


def save(figure: Figure, path: str | Path, look: str | None = None) -> None:
    """Write a figure atomically and without a date, in the format of its suffix."""
    kind = Path(path).suffix.lower().lstrip(".")
    FigureFile(path).write(rendered(figure, kind, path, look))


def rendered(figure: Figure, kind: str, path: str | Path, look: str | None = None) -> bytes:
    """A figure as "png", "pdf" or "svg", for the file `path`."""
    from matplotlib.text import Text

    metadata = {"pdf": {"CreationDate": None}, "svg": {"Date": None}}.get(kind, {})
    buffer = io.BytesIO()
    with style(look), warnings.catch_warnings():
        for label in figure.findobj(Text):
            label.set_text(_CONTROLS.sub("", label.get_text()))
        if missing := add_fallback_fonts(figure):
            warnings.filterwarnings("ignore", "Glyph")
        if missing and kind != "svg":
            warn(f"{path}: no installed font has {missing:.20}; install one, or write an SVG file")
        try:
            figure.savefig(buffer, format=kind, metadata=metadata)
        except ValueError as error:  # a formula in a label
            reason = str(error).strip().splitlines()[-1]
            raise QuorumError(f"{path}: a label cannot be drawn ({reason}); correct it") from error
    if kind == "svg":  # ticks get their labels while they are drawn
        return _CONTROLS.sub("", buffer.getvalue().decode()).encode()
    return buffer.getvalue()
