"""Parser of LAMMPS scripts: commands, and the files that they read."""

from __future__ import annotations

import filecmp
import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import dropwhile
from pathlib import Path
from typing import Any

from ..base.files import reading, sha256_of
from ..base.lammps_words import commands_of, single_spaced, unquoted, words_of
from ..base.run_file import InputFile
from ..errors import QuorumError
from ..models.potential import DATA
from .atom_types import describe_wrong_order, is_kim, name_types
from .plugin import use_shipped_potentials

# commands that do not affect the dynamics, and so may change when a run is continued
_REPORTS = (
    *("thermo", "thermo_style", "thermo_modify", "dump", "dump_modify", "undump", "print", "log"),
    *("echo", "info", "timer", "balance", "processors", "suffix", "package", "shell"),
)
# commands of output and minimisation, which the script of a potential may have without effect
OUTPUT = re.compile(
    r"thermo(_style|_modify)?|(un)?dump|dump_modify|min_(style|modify)|log|echo|restart"
    r"|write_(data|dump|restart)"
)
# commands that LAMMPS refuses once there is a box
BEFORE_BOX = ("newton", "processors", "atom_modify", "dimension", "package")
# file names that certainly belong to a potential
_FILE = re.compile(r"[\w./+-]*\.(eam|alloy|fs|adp|meam|sw|tersoff|pt|pth|pb|yace)")
_READS_FILES = re.compile(r"\w+_(style|coeff)|read_\w+|include|molecule|variable")
Place = Callable[[str], Path]  # resolves a file name of a script to its path
_PLUGIN_STYLE = re.compile(
    r"(?m)^[^#\n]*\b(pair_style|fix|variable)\b(&\s*\n|[^#\n])*\squorum(/swap|/bias)?(?![^\s\"'])"
)


@dataclass(frozen=True)
class Line:
    """A command of a script, with its file and line number."""

    file: str
    number: int
    text: str

    @property
    def words(self) -> list[str]:
        """The words of the command, with their quotes."""
        return words_of(self.text, keep_quotes=True)


def read_script(place: Place, name: str, where: str, above: tuple[str, ...] = ()) -> list[Line]:
    """Read the commands of a script and of the files that it includes; raises `QuorumError`.

    Comments are removed and continued lines joined. The quoted branches of `if` count as commands.

    Args:
        place: Resolves a file name to its path.
        name: File name of the script.
        where: The run file and key that name the script, for error messages.
        above: The scripts that include this one, to stop endless recursion.
    """
    commands: list[Line] = []
    for start, command in commands_of(_read_with_paths(place, name, where)):
        words = words_of(command)
        commands.append(Line(name, start, command))
        if words[0] == "if":
            branches = dropwhile(lambda word: word != "then", words_of(command, keep_quotes=True))
            for branch in branches:
                if unquoted(branch) != branch and words_of(unquoted(branch)):
                    commands.append(Line(name, start, unquoted(branch)))
        if words[0] == "include" and len(words) > 1:
            included = words[1]
            if included not in (name, *above) and "$" not in included and place(included).is_file():
                commands += read_script(place, included, where, (name, *above))
    return commands


def read_text(place: Place, name: str, where: str) -> str:
    """Read the raw text of a script, or raise `QuorumError`; arguments as in `read_script`."""
    with reading(f"{where}: {name}", "give the path of a LAMMPS script"):
        return place(name).read_text(encoding="utf-8", errors="replace")


def _read_with_paths(place: Place, name: str, where: str) -> str:
    """Read a script, and rewrite the names of files beside it as paths from the run folder.

    A file is sought first in the run folder, then beside the script, then among LAMMPS's
    potentials. The arguments are as in `read_script`.
    """
    text = read_text(place, name, where)
    commands = [words_of(command) for _, command in commands_of(text)]
    included = {words[-1] for words in commands if words[0] == "include"}
    named = {x for words in commands if _READS_FILES.fullmatch(words[0]) for x in words[1:]}
    for word in sorted(x for x in named if "." in x and not os.path.exists(place(x))):
        beside = place(name).parent.resolve() / word
        other = find(place, word)  # an equal file keeps the commands, which folders have stored
        found = beside if os.path.isfile(beside) else other
        # LAMMPS does not look for an included script among its potentials
        if found and (word in included or not other or not filecmp.cmp(found, other, False)):
            path = path_word(found, place("").resolve())
            path = unquoted(path) if re.fullmatch(r'"[\w./+-]+"', path) else path
            pattern = rf"""(?<!\S)(["']?){re.escape(word)}\1(?![^\s#])"""
            text = re.sub(pattern, path.replace("\\", r"\\"), text)
    return text


def read_for_lammps(
    place: Place,
    name: str,
    where: str,
    above: tuple[str, ...] = (),
    edit: Callable[[str], str] = str,
) -> str:
    """Read a script, with its file names rewritten so that it works from the run folder.

    `edit` transforms the text of each script. Included scripts whose text changes are inserted in
    place. The other arguments are as in `read_script`.
    """
    lines = edit(_read_with_paths(place, name, where)).splitlines(keepends=True)
    for k, line in enumerate(lines):
        match words_of(line):
            case ["include", other] if other not in (name, *above) and place(other).is_file():
                text = read_for_lammps(place, other, where, (name, *above), edit)
                if text != read_text(place, other, where):
                    lines[k] = text + "\n"
    return "".join(lines)


def names_plugin(text: str, above: tuple[str, ...] = ()) -> bool:
    """Return whether script text, or a script that it includes, uses a style of our plugin.

    `above` lists the scripts already being searched, to stop endless recursion.
    """
    if _PLUGIN_STYLE.search(text):
        return True
    lines = map(words_of, text.splitlines()) if "include" in text else ()
    names = (x[1] for x in lines if len(x) == 2 and x[0] == "include" and x[1] not in above)
    return any(
        names_plugin(Path(name).read_text(errors="replace"), (name, *above))
        for name in names
        if Path(name).is_file()
    )


def describe_potential_files(place: Place, lines: Iterable[Line]) -> list[str]:
    """Return `describe_files` for the files that the `pair_…` commands among `lines` name."""
    words = (x for line in lines if line.words[0].startswith("pair_") for x in words_of(line.text))
    return describe_files(place, (x for x in words if "." in x))


def find_files(place: Place, words: Iterable[str]) -> dict[str, Path]:
    """Map each of the `words` that names an existing file to its path; omit the others.

    A file is sought as in `find`, first by the whole word and then by its bare file name.
    """
    return {x: path for x in words if (path := find(place, x) or find(place, Path(x).name))}


def describe_files(place: Place, words: Iterable[str]) -> list[str]:
    """Return a list with one sentence that says from which files the potential is read.

    `words` are arguments of LAMMPS commands. The list is empty if none of them names a file.
    """
    names = [
        os.path.normpath(path) if place(word).exists() else f"{path} of LAMMPS"
        for word, path in find_files(place, words).items()
    ]
    return [f"the potential is read from {', '.join(names)}"] if names else []


def substitute(text: str, values: Mapping[str, str]) -> str:
    """Replace `${name}`, `$x` and `v_name` in a text by their `values`; others stay as they are."""
    variable = r"\$\{(\w+)\}|\$(\w)|\bv_(\w+)"
    return re.sub(variable, lambda m: values.get(m[1] or m[2] or m[3], m[0]), text)


def variable_text(value: object) -> str:
    """Format a number or text as the value of a LAMMPS variable, without loss of digits."""
    return format(value, ".17g") if isinstance(value, float) else str(value)


def path_word(path: str | os.PathLike[str], start: str | os.PathLike[str] = os.curdir) -> str:
    """Quote a path for use in a command of a LAMMPS that runs in the folder `start`.

    The path is relative to that folder, so the folder's own name does not matter. Raises
    `QuorumError` for characters that LAMMPS drops (beyond ASCII) or expands in names of restart
    files.
    """
    text = os.path.relpath(path, start)
    quote = next((mark for mark in ('"', "'", '"""') if mark not in text), "")
    if not text.isascii() or not text.isprintable() or set("*%") & set(text) or not quote:
        raise QuorumError(f"{text}: LAMMPS cannot have this name; expected ASCII without * and %")
    return f"{quote}{text}{quote}"


def is_early(words: Sequence[str]) -> bool:
    """Return whether the command with these `words` must come before the box is created."""
    return words[0] in BEFORE_BOX or is_kim(words, "init")


def list_early(lines: Sequence[Line]) -> list[str]:
    """Return the commands that must precede the box, after any variables that they may use."""
    users = (k for k, x in enumerate(lines) if is_early(x.words) and "$" in x.text)
    variables = [x.text for x in lines[: max(users, default=0)] if x.words[0] == "variable"]
    return [*variables, *(x.text for x in lines if is_early(x.words))]


def without_output(text: str) -> str:
    """Return a script without its commands of output and minimisation."""
    commands = re.findall(r'(?:"""[\s\S]*?"""|&[ \t]*\n|.)*\n?', text)
    return "".join(x for x in commands if not OUTPUT.fullmatch("".join(x.split()[:1])))


def before_box(text: str) -> tuple[list[str], str]:
    """Return the commands that must precede the box, and the script with them commented out."""
    early = []
    rest = []
    joined = False
    for line in text.splitlines():
        words = words_of(line, keep_quotes=True)
        goes_on = line.rstrip().endswith("&")
        if words and is_early(words) and not (joined or goes_on):
            early.append(" ".join(words))
            line = f"# before the box: {line}"
        rest.append(line)
        joined = goes_on
    return early, "\n".join(rest) + "\n"


def without_commands(text: str, commands: Sequence[Sequence[str]]) -> str:
    """Comment out the lines of a script whose words equal one of `commands`."""
    lines = text.splitlines(keepends=True)
    return "".join(f"# {x}" if words_of(x) in commands else x for x in lines)


def order_problem(line: Line, elements: Sequence[str]) -> str:
    """Return a message if a `pair_coeff * *` names the `elements` in another order, or ""."""
    return describe_wrong_order(name_types([line.words]), elements)


def check_folder(file: InputFile[Any]) -> None:
    """Raise `QuorumError` if LAMMPS cannot use the output folder's name in the run file `file`."""
    try:
        path_word(file.place(file.settings.output.folder), file.root)
    except QuorumError as error:
        raise file.error("output", f"folder: {error}") from error


def name_problem(line: Line, place: Place) -> str:
    """Return a message if a command names a missing potential or a non-ASCII file, or ""."""
    for name in words_of(line.text):
        if not name.isascii() and place(name).exists():
            return f"{name}: LAMMPS takes letters beyond ASCII out of its commands; rename it"
        is_potential = line.words[0] in ("pair_style", "pair_coeff") and _FILE.fullmatch(name)
        bare = Path(name).name  # LAMMPS looks for it in the folders of LAMMPS_POTENTIALS
        missing = is_potential and not (find(place, name) or find(place, bare))
        if missing and "LAMMPS_POTENTIALS" in os.environ:  # otherwise its folders are unknown
            return f"{name}: no such file of a potential; put it beside the script, or correct it"
    return ""


def find(place: Place, word: str) -> Path | None:
    """Find the file that a word names, as LAMMPS would, or a shipped model; None if neither."""
    with suppress(QuorumError):  # no LAMMPS wheel: the machine's LAMMPS may know more folders
        use_shipped_potentials()
    folders = os.environ.get("LAMMPS_POTENTIALS", "").split(os.pathsep)
    others = [Path(folder) / word for folder in folders if folder]
    paths = [place(word), *others, DATA / f"{word}.pt"]
    return next((path for path in paths if path.is_file()), None)


def join_dynamics_commands(lines: Iterable[Line]) -> str:
    """Return the commands that affect the dynamics as one text, to compare or to hash.

    It has one command per line, with single spaces. Commands of output and of performance
    (`_REPORTS`) are left out.
    """
    return "\n".join(single_spaced(line.text) for line in lines if line.words[0] not in _REPORTS)


def named_files(place: Place, lines: Iterable[Line]) -> dict[str, str]:
    """Return the SHA-256, by name, of each file or shipped model that the commands name."""
    digests = {}
    kept = (line for line in lines if line.words[0] not in _REPORTS)
    for word in sorted({word for line in kept for word in words_of(line.text)[1:]}):
        # stored runs have no digests of names with blanks, and must remain resumable
        if word and not {"$", " "} & {*word} and (file := find(place, word)):
            digests[file.name if file.parent == DATA else word] = sha256_of(file)
    return digests
