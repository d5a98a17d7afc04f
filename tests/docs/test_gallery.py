"""The commands of the gallery draw its pictures, here from shorter runs."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import ase.io
import pytest
from test_readme import dft_like_frames

from lammps_tools import environment
from quorum_md.base.text import read_text
from quorum_md.cli import main

GALLERY = Path(__file__).parents[2] / "docs" / "gallery"
EXAMPLE = GALLERY.parents[1] / "examples" / "10-curie-temperature"
SECTIONS = {
    section.partition("\n")[0]: section
    for section in re.split(r"^## ", (GALLERY / "README.md").read_text(), flags=re.M)[1:]
}
# these show pictures of examples, whose runs are too long to repeat here
OF_EXAMPLES = [SECTIONS.pop(title) for title in ("A T–x diagram", "A P–T diagram")]
# options that shorten commands without input files
SHORT_COMMANDS = {
    "quorum curie": "quorum curie --spins 64 --measurements 100",
    "quorum fit": "quorum fit --epochs 2",
    " -var steps 250000": "",
    " -var steps 60000": "",
}
SHORTER = r"""
s/^(variable +steps +index) [0-9]+/\1 1000/
s/^(variable +trials +index) [0-9]+/\1 10/
s/(region +box block) 0 . 0 . 0 ./\1 0 4 0 4 0 4/
s/^(dump +[a-z]+ all custom) [0-9]+/\1 20/
s/^(thermo +)100\b/\120/
s/^run +5000\b/run 500/
s/^n = 6 /n = 3 /
s/^attempts = 1000/attempts = 30/
s/^temperatures_K = .92.2, 95.8, 99.4./temperatures_K = [92.2, 99.4]/
s/^production_steps = [0-9]+/production_steps = 8000/
s/^bulk_steps = [0-9]+/bulk_steps = 3000/
s/^melt_steps = [0-9]+/melt_steps = 600/
s/^error_K = 5 /error_K = 40 /
s/^error = 0.003/error = 0.02/
s/^# (.committee.)/\1/
s/^# members = 32/members = 16/
s/^# epochs = 100 /epochs = 20 /
"""
# after `quorum new`, shorten its inputs to runs of seconds
PRELUDE = """set -e
quorum() {
  command quorum "$@"
  if [ "$1" = new ]; then
    find . -name 'in.*' -o -name '*.toml' | xargs sed -i -E -f shorter.sed
  fi
}
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("gallery")
    frames = dft_like_frames(100)
    ase.io.write(folder / "dft.extxyz", frames[:70])
    ase.io.write(folder / "heldout.extxyz", frames[70:])
    (folder / "shorter.sed").write_text(SHORTER)
    for name in ("fe.dat", "fe.cif"):
        shutil.copy(EXAMPLE / name, folder)
    return folder


def pictures(section):
    return re.findall(r"^!\[.+\]\((.+)\)", section, flags=re.M)


@pytest.mark.slow
@pytest.mark.parametrize("title", SECTIONS)
def test_the_commands_draw_the_pictures(title, folder):
    section = SECTIONS[title]
    (script,) = re.findall(r"^```sh\n(.*?)^```", section, flags=re.M | re.S)
    env = environment()
    env["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{env['PATH']}"
    for command, short in SHORT_COMMANDS.items():
        script = script.replace(command, short)
    done = subprocess.run(
        ["bash", "-c", PRELUDE + script], cwd=folder, env=env, capture_output=True, text=True
    )
    assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    assert pictures(section)
    for name in pictures(section):
        (drawn,) = folder.rglob(name)
        assert drawn.stat().st_size > 10_000


def test_pictures_of_examples_have_the_commands_of_those():
    for section in OF_EXAMPLES:
        (picture,) = (GALLERY / name for name in pictures(section))
        (command,) = re.findall(r"^```sh\n(.+)\n```", section, flags=re.M)
        assert picture.exists() and command.endswith(f"--plot {picture.name}")
        assert command in picture.with_name("README.md").read_text(encoding="utf-8")


def test_the_stored_results_are_ok_but_one():
    verdicts = {
        path.name: set(re.findall(r'"verdict": "(\w+)"', read_text(path, "JSON")))
        for path in GALLERY.glob("results/*")
    }
    assert verdicts.pop("convergence.json") == {"doubtful"}
    assert len(verdicts) == 12 and all(found == {"ok"} for found in verdicts.values())


@pytest.mark.parametrize("name", ["averages", "order", "rdf", "conductivity"])
def test_the_stored_results_can_be_drawn(name, tmp_path):
    paths = sorted(map(str, GALLERY.glob(f"results/{name}.*")))
    assert main(["plot", *paths, "-o", str(tmp_path / "figure.png")]) == 0


@pytest.mark.slow
def test_one_command_draws_the_stored_diagrams(tmp_path):
    subprocess.run([sys.executable, GALLERY.parent / "redraw.py", tmp_path], check=True)
    drawn = [*tmp_path.rglob("*.png")]
    assert len(drawn) == 7 and all(path.stat().st_size > 10_000 for path in drawn)
    assert all((GALLERY.parents[1] / path.relative_to(tmp_path)).exists() for path in drawn)


def test_pictures_are_small():
    names = [name for section in SECTIONS.values() for name in pictures(section)]
    assert {path.name for path in GALLERY.glob("*.png")} == {*names}
    large = [name for name in names if (GALLERY / name).stat().st_size >= 100_000]
    assert not large, "store these pictures with a palette of 256 colours"


@pytest.mark.slow
def test_the_picture_of_the_theory(tmp_path):
    script = GALLERY.parent / "theory" / "coverage.py"
    subprocess.run([sys.executable, script, tmp_path / "coverage.png"], check=True)
    assert (tmp_path / "coverage.png").stat().st_size > 10_000
