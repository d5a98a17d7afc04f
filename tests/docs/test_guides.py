"""The recipes of the README and the commands of the guides, as written, give the verdict ok.

Guides that print the output of an example are tested with that example.
"""

import re
import subprocess
from pathlib import Path

import pytest
from test_readme import environment as with_commands

from lammps_tools import environment

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.slow
# at the end of a row with an error; a round of `learn` without a result has none
VERDICT = re.compile(r"\d(?:\.\d| +– ).*(?:  |, )(ok|doubtful|invalid)$", re.M)
ALLOY = """units metal
lattice bcc 3.24
region box block 0 3 0 3 0 3
create_box 4 box
create_atoms 1 box
set type 1 type/subset 2 13 1
set type 1 type/subset 3 13 2
set type 1 type/subset 4 13 3
mass 1 92.906
mass 2 95.95
mass 3 180.95
mass 4 183.84
{recipe}
velocity all create 1200 1
timestep 0.002
fix baths all npt temp 600 600 0.1 iso 0 0 1
thermo 20
run 20000
"""


def find_block(page, words):
    """Return the first block of code of a page that has some words, without prompts."""
    blocks = re.findall(r"^```\w*\n(.*?)^```", (ROOT / page).read_text(), re.M | re.S)
    return re.sub(r"(?m)^\$ ", "", next(block for block in blocks if words in block))


def run_shell(script, folder):
    """Run commands, and return the verdicts that they print."""
    env = environment() | {"PATH": with_commands()["PATH"]}
    command = ["bash", "-e", "-c", script]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True)
    said = f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    assert done.returncode == 0, said
    (folder / "said.txt").write_text(said)
    return VERDICT.findall(done.stdout)


def assert_as_printed(page, words, verdicts):
    """Compare verdicts with those of the output that a page prints in the block with some words."""
    assert {*verdicts} == {*VERDICT.findall(find_block(page, words))} == {"ok"}


def test_the_recipe_for_lammps(tmp_path):
    recipe = find_block("README.md", "pair_style ")
    (tmp_path / "in.alloy").write_text(ALLOY.format(recipe=recipe))
    script = "lmp -in in.alloy -screen none\nquorum reweight log.lammps"
    assert run_shell(script, tmp_path) == ["ok", "ok"]


def test_the_recipe_for_i_pi(tmp_path):
    run_shell("quorum new i-pi-npt", tmp_path)
    field, _, output = re.split(r"(<!--.*-->)", find_block("README.md", "<ffdirect"))
    text = (tmp_path / "npt.xml").read_text()
    for old, new in (("<ffdirect.*?</ffdirect>", field), ("<trajectory[^>]*_pot.*?ory>", output)):
        text, n_replaced = re.subn(old, new, text, flags=re.S)
        assert n_replaced == 1
    (tmp_path / "input.xml").write_text(text)
    script = "quorum i-pi input.xml > said\nquorum reweight --input input.xml"
    assert run_shell(script, tmp_path) == ["ok", "ok"]


def test_averages_and_moduli(tmp_path):
    page = "docs/how-to/averages.md"
    script = f"quorum new i-pi-npt\n{find_block(page, 'quorum i-pi npt.xml')}"
    assert_as_printed(page, "potential/eV", run_shell(script, tmp_path))
    page = "docs/how-to/structure.md"
    script = find_block(page, "--observable thermal_expansion")
    assert_as_printed(page, "bulk_modulus/GPa", run_shell(script, tmp_path))
    script = "python -c \"import quorum_md; print(quorum_md.average('npt.xml', 'volume'))\""
    assert_as_printed("docs/how-to/python.md", "930.", run_shell(script, tmp_path))


def test_each_potential(tmp_path):
    page = "docs/how-to/averages.md"
    template = (ROOT / "inputs/lammps/in.potentials").read_text()
    runs = re.search(r"for n in .*done", template)[0].replace("; done", " > said; done")
    command = find_block(page, "--each potential").partition("\n")[0]
    verdicts = run_shell(f"quorum new potentials\n{runs}\n{command}", tmp_path)
    assert_as_printed(page, "--each potential", verdicts)


@pytest.mark.parametrize(
    ("page", "commands", "output"),
    [
        ("replica-exchange", ["quorum new remd"], "potential/eV"),
        ("melting-points", ["quorum new pin"], "1 of 1"),
        ("learn", ["quorum new learn"], "DFT, 300 K"),
        ("phases", ["quorum new phases", "--json cu.json"], "fcc → melt"),
    ],
    ids=["remd", "pin", "learn", "phases"],
)
def test_the_template_of_a_guide(tmp_path, page, commands, output):
    page = f"docs/how-to/{page}.md"
    script = "".join(find_block(page, words) for words in commands)
    assert_as_printed(page, output, run_shell(script, tmp_path))


def test_vacancies(tmp_path):
    page = "docs/how-to/vacancies.md"
    run_shell("quorum new phases", tmp_path)
    (tmp_path / "phases.toml").write_text(find_block(page, "vacancy = true"))
    assert_as_printed(page, "vacancy in", run_shell("quorum phases phases.toml", tmp_path))
