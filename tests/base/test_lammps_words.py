"""Commands of LAMMPS are split into words as LAMMPS splits them."""

import pytest

from quorum_md.base.lammps_words import commands_of, words_of
from quorum_md.lammps.scripts import Line, join_dynamics_commands, read_script
from quorum_md.structures.beside import facts_beside


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("  fix 1\tall nve# it's a comment", ["fix", "1", "all", "nve"]),
        ('print "a # b" # c', ["print", "a # b"]),
        ("""print 'a "b" c' file x""", ["print", 'a "b" c', "file", "x"]),
        ('''print """a "#" 'b'""" ""''', ["print", """a "#" 'b'""", ""]),
        ("run $(2 * (v_a + 1))0 upto", ["run", "$(2 * (v_a + 1))0", "upto"]),
        ("labelmap atom 1 C' 2 H", ["labelmap", "atom", "1", "C'", "2", "H"]),
        ("# only a comment", []),
    ],
)
def test_words(line, words):
    assert words_of(line) == words


def test_commands_are_joined_and_numbered():
    script = "# title\n\nfix 1 all &\n  nve  # why\n   \nrun 1"
    commands = [(number, words_of(text)) for number, text in commands_of(script)]
    assert commands == [(3, ["fix", "1", "all", "nve"]), (6, ["run", "1"])]


def test_branches_of_if_are_commands(tmp_path):
    (tmp_path / "in.a").write_text("""if "$a > 1" then "units metal" else 'include "b c"'\n""")
    lines = read_script(tmp_path.joinpath, "in.a", "script")
    assert [line.words for line in lines[1:]] == [["units", "metal"], ["include", '"b c"']]


def test_the_text_that_checkpoints_hash_stays_as_released():
    line = Line("in.a", 1, ' variable  a equal "1  + $(2  + 3)" ')
    assert join_dynamics_commands([line]) == 'variable a equal "1 + $(2  + 3)"'


def test_a_dump_whose_name_is_in_quotes(tmp_path):
    script = 'units real\nmass 1 39.948\ndump 1 all atom 10 "run #1.dump"\n'
    (tmp_path / "in.argon").write_text(script)
    assert facts_beside(str(tmp_path / "run #1.dump"))[:2] == ("real", ("Ar",))
