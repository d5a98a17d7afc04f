"""run.toml: what it may hold, and the sentences for what it may not."""

import os

import numpy as np
import pytest

from quorum_md.base.checks import duration_s
from quorum_md.base.gpus import choose_gpu
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.exchange.input import check_scripts, read_remd, script_identity
from quorum_md.exchange.layout import Layout, seed_of
from remd_tools import change, write_run

SCRIPT = "fix bath all langevin ${temperature} ${temperature} 0.1 ${seed}\n"


@pytest.fixture
def folder(tmp_path):
    return write_run(tmp_path, "units metal\n", SCRIPT)


def test_defaults(folder):
    file = read_remd(str(folder / "run.toml"))
    settings = file.settings
    assert settings.states.temperatures_K == (600.0, 660.0, 720.0, 790.0)
    assert settings.states.pressures_GPa == (None,) * 4
    assert settings.lammps.ranks_per_replica == 1 and settings.exchange.scheme == "neighbors"
    assert settings.output.trajectory == 0 and settings.checkpoint.every == 10
    assert file.folder == folder / "remd" and file.place("in.run") == folder / "in.run"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("[600, 660, 720, 790]", '["600", "660 K", "720,0", 7.9e2]'),
        ("[600, 660, 720, 790]", '"600 660 720 790"'),
        ("[600, 660, 720, 790]", "[790, 600, 720, 660]"),
        ("temperatures_K", "Temperatures-K"),
        ("[lammps]", "[LAMMPS]"),
        ("steps = 10", 'steps = "1_0"'),
        ("steps = 10", 'steps = 1e1\nscheme = "Neighbors"'),
        ('["Cu", "Ni"]', '["cu", "NI"]'),
        ('["Cu", "Ni"]', "[“Cu”,\u00a0“Ni”]"),
        ('["Cu", "Ni"]', '"Cu, Ni"'),
    ],
)
def test_the_same_input_as_people_type_it(folder, old, new):
    expected = check_scripts(read_remd(str(folder / "run.toml"))).settings
    change(folder, old, new)
    assert check_scripts(read_remd(str(folder / "run.toml"))).settings == expected


def test_the_order_of_the_states(folder):
    """Neighbours exchange: the ladder rises, unless the order has a meaning."""

    def states(more="", structure="units metal\n"):
        write_run(folder, structure, SCRIPT, states={"temperatures_K": [700, 600]})
        change(folder, "[700, 600]", f"[700, 600]{more}")
        found = check_scripts(read_remd(str(folder / "run.toml"))).settings.states
        return found.temperatures_K, found.pressures_GPa

    assert states() == ((600, 700), (None, None))
    assert states(structure="read_data ${replica}.data\n")[0] == (700, 600)
    (folder / "remd").mkdir()
    (folder / "remd" / "journal.json").write_text('{"temperatures_K": [700.0, 600.0]}')
    assert states()[0] == (700, 600), "a run goes on as it began"
    (folder / "remd" / "journal.json").unlink()
    script = "fix b all npt temp ${temperature} ${temperature} 1 iso ${pressure} ${pressure} 1\n"
    for kelvin, pressure, order in (
        ([600, 600], [2, 1], [(600, 1), (600, 2)]),
        ([700, 600], [2, 2], [(600, 2), (700, 2)]),
        ([700, 600], [1, 2], [(700, 1), (600, 2)]),
    ):
        write_run(
            folder,
            "units metal\n",
            script,
            states={"temperatures_K": kelvin, "pressure_GPa": pressure},
        )
        found = check_scripts(read_remd(str(folder / "run.toml"))).settings.states
        assert list(zip(found.temperatures_K, found.pressures_GPa, strict=True)) == order


def test_paths_with_a_tilde_or_a_variable(folder, monkeypatch):
    monkeypatch.setenv("HOME", str(folder / "home"))
    monkeypatch.setenv("INPUTS", str(folder))
    change(folder, "[checkpoint]", '[output]\nfolder = "~/remd"\n[checkpoint]')
    change(folder, '"in.run"', '"$INPUTS/in.run"')
    change(folder, "[exchange]", 'variables = { model = "~/a.pt", k = "$k" }\n[exchange]')
    file = check_scripts(read_remd(str(folder / "run.toml")))
    assert file.folder == folder / "home" / "remd"
    assert file.settings.lammps.variables == {"model": f"{folder}/home/a.pt", "k": "$k"}
    change(folder, "~/remd", "$NO_SUCH_VARIABLE/remd")
    with pytest.raises(QuorumError, match="folder: .* the variable NO_SUCH_VARIABLE is not set"):
        read_remd(str(folder / "run.toml"))


def test_geometric_ladder(folder):
    change(
        folder, "temperatures_K = [600, 660, 720, 790]", "lowest_K = 300\nhighest_K = 600\nn = 3"
    )
    states = read_remd(str(folder / "run.toml")).settings.states
    np.testing.assert_allclose(states.temperatures_K, [300, 300 * 2**0.5, 600])
    change(folder, "lowest_K = 300\nhighest_K = 600", "lowest_K = 600\nhighest_K = 300")
    assert read_remd(str(folder / "run.toml")).settings.states.temperatures_K[0] == 300


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (
            "seed = 4711",
            "sed = 4711",
            '[exchange]: sed: there is no such key; did you mean "seed"?',
        ),
        ("[exchange]", "[exchanges]", 'exchanges: there is no such key; did you mean "exchange"?'),
        ("seed = 4711", "", "[run]: seed: this key is missing; add it"),
        ("steps = 10", "steps = 1.5", "steps: got 1.5, expected a whole number"),
        ("steps = 10", "steps = true", "steps: got True, expected a whole number"),
        ("steps = 10", "steps = 0", "[exchange]: steps: got 0, expected a whole number of at"),
        ("[600, 660", '["hot", 660', "temperatures_K: got ['hot', 660, 720, 790], expected a list"),
        ("[600, 660", "[660, 660", "[states]: temperatures_K: got 660 K twice; drop one"),
        ("[600, 660", '["1,000", 660', 'got "1,000", which may be 1000 or 1.000 or 1 000'),
        ("[600, 660", "[inf, 660", "temperatures_K: got [inf, 660, 720, 790], expected a list"),
        ('"Ni"]', '"Nx"]', "[lammps]: elements: 'Nx' is not an element"),
        ("steps = 10", "steps = 10\nSteps = 20", "Steps: steps is there twice; remove one"),
        ("[600, 660", "[-1, 660", "[states]: temperatures_K: got [-1.0"),
        ("[600, 660, 720, 790]", "[600]", "temperatures_K: got 1, expected two or more"),
        (
            "[600, 660, 720, 790]",
            "[600, 650]\npressure_GPa = [1]",
            "pressure_GPa: got [1.0], expected",
        ),
        ("seed = 4711", 'seed = 1\nscheme = "neighbours"', 'did you mean "neighbors"?'),
        ('"in.run"', '"in.rum"', "script: in.rum: cannot be read (No such file"),
        ("seed = 4711", "seed = [", "is not valid TOML ("),
        ("steps = 10", "steps = 1,5", "numbers have a decimal point, and texts quotes"),
        ("every = 10", 'time_limit = "1 day"', 'time_limit: got "1 day", expected "HH:MM:SS"'),
        ("[exchange]", "variables = { seed = 1 }\n[exchange]", "variables: seed is set for every"),
        ("[exchange]", 'variables = { "a b" = 1 }\n[exchange]', "letters, digits and _"),
        ("[exchange]", "variables = { a = [1] }\n[exchange]", "a table, each a number or a text"),
        ("[checkpoint]", '[output]\ncolumns = ["c_a b"]\n[checkpoint]', "one word of thermo_style"),
        ("temperatures_K = [600, 660, 720, 790]", "lowest_K = 300", "expected temperatures_K, or"),
    ],
)
def test_mistakes(folder, old, new, words, capsys):
    change(folder, old, new)
    assert main(["remd", str(folder / "run.toml"), "--check"]) == 2
    message = capsys.readouterr().err
    assert words in message and message.startswith(f"error: {folder / 'run.toml'}: ")
    assert message.count("\n") == 1


@pytest.mark.parametrize(
    ("script", "words"),
    [
        (SCRIPT.replace("\n", " gjf vhalf\n"), "line 1: fix langevin with gjf"),
        (SCRIPT + "dump d all custom 9 d.dump id\n", "line 2: all states would write one file"),
        (SCRIPT + "dump d all custom 9 ${replica}.d id\n", "add `dump_modify d append yes`"),
        (SCRIPT + "fix a all ave/time 1 1 1 v_x file ${replica}.a\n", "write `append` for `file`"),
        (SCRIPT + "fix a all print 1 x append a.dat\n", "line 2: all states would write one"),
        (SCRIPT + "fix a all ave/time ${replica} 1 1 v_x append a.dat\n", "one file, a.dat; put"),
        (
            SCRIPT + "variable f string a.dat\nfix a all print 1 x append $f\n",
            "would write one file",
        ),
        (SCRIPT + "fix p all plumed plumedfile p outfile p.log\n", "would write one file, p.log"),
        (
            SCRIPT + "fix k all spring/self 1\n",
            "line 2: fix spring/self acts on the atoms but is not",
        ),
        (SCRIPT + "fix k all smd cfor 1 tether 5 5 5 0\n", "has no energy, which decisions need"),
        (SCRIPT + "run 1000\n", "line 2: `run` would be done again after every checkpoint"),
    ],
)
def test_mistakes_in_scripts(folder, script, words):
    (folder / "in.run").write_text(script)
    with pytest.raises(QuorumError) as error:
        check_scripts(read_remd(str(folder / "run.toml")))
    assert words in str(error.value)


def test_fix_plumed_may_only_print(folder):
    """Its energy is a step late, so that exchanges would be decided by another configuration."""
    (folder / "in.run").write_text(SCRIPT + "fix p all plumed plumedfile p.dat\n")
    (folder / "p.dat").write_text("d: DISTANCE ATOMS=1,2\n")
    check_scripts(read_remd(str(folder / "run.toml")))
    (folder / "p.dat").write_text("d: DISTANCE ATOMS=1,2\nRESTRAINT ARG=d AT=1 KAPPA=1\n")
    with pytest.raises(QuorumError, match="line 2: fix plumed reports the energy of the step bef"):
        check_scripts(read_remd(str(folder / "run.toml")))


FORBIDDEN = {
    "fix b all langevin 9 9 0.1 &\n1 gjf vhalf": "leave out gjf",
    "fix o all orient/fcc 0 1 1 1 1 a b": "write `fix_modify o energy yes`",
    "if '1 == 1' then 'run 100'": "would be done again",
    "include in.more": "in.more: line 2: `minimize` would be done again",
    "pair_coeff * * CuNi.eam Ni Cu": "calls the atom types Ni Cu, but elements are Cu Ni",
    "pair_coeff * * CuNi.eam NI cu": "calls the atom types Ni Cu, but elements are Cu Ni",
    "pair_coeff * * nowhere.eam Cu Ni": "nowhere.eam: no such file of a potential",
}


@pytest.mark.parametrize("words", FORBIDDEN)
def test_what_would_be_wrong_in_silence(folder, words):
    (folder / "in.more").write_text("# more\nminimize 0 0 1 1\n")
    (folder / "in.run").write_text(SCRIPT.rstrip("\n") + f"\n{words}\n")
    with pytest.raises(QuorumError) as error:
        check_scripts(read_remd(str(folder / "run.toml")))
    assert FORBIDDEN[words] in str(error.value)


def test_names_that_lammps_cannot_have(folder):
    """Letters beyond ASCII do not arrive in a command; the folder of run.toml may have them."""
    (folder / "größe.eam").write_text("")
    (folder / "in.run").write_text(SCRIPT + 'pair_coeff 1 1 "größe.eam"\n')
    with pytest.raises(QuorumError, match="line 2: größe.eam: LAMMPS takes letters beyond ASCII"):
        check_scripts(read_remd(str(folder / "run.toml")))
    (folder / "in.run").write_text(SCRIPT + "print 'größe'\n")
    check_scripts(read_remd(str(folder / "run.toml")))
    for name in ("größe", "all*", "100%"):
        write_run(folder, "units metal\n", SCRIPT, output={"folder": name})
        with pytest.raises(QuorumError, match=r"\[output\]: folder: .*: LAMMPS cannot have"):
            check_scripts(read_remd(str(folder / "run.toml")))


def test_a_variable_in_a_comment_is_not_used(folder):
    write_run(folder, "units metal\n", SCRIPT + "# ${k}\n", states={"variables": {"k": [1] * 4}})
    with pytest.raises(QuorumError, match=r"does not use \${k}"):
        check_scripts(read_remd(str(folder / "run.toml")))


def test_identity_of_a_script(folder):
    """What it reports, comments and line breaks may change; a file that it names may not."""

    def of(text):
        (folder / "in.run").write_text(text)
        return script_identity(read_remd(str(folder / "run.toml")))

    (folder / "a.eam").write_text("one")
    text = SCRIPT + "pair_coeff 1 1 a.eam\n"
    first = of(text)
    assert set(first) == {"in.run", "a.eam"}
    assert of(text.replace("1 1 a.eam", "1 1 &\n a.eam # Cu\nthermo 5")) == first
    assert of(text.replace("1 1 a.eam", "1 2 a.eam"))["in.run"] != first["in.run"]
    (folder / "a.eam").write_text("two")
    assert of(text)["a.eam"] != first["a.eam"]
    assert "a.eam" in of(SCRIPT + "variable t string a\npair_coeff 1 1 $t.eam\n")


def test_files_of_the_script(folder):
    more = "dump d all custom 9 ${replica}.d id\ndump_modify d sort id append on\n"
    more += "fix a all ave/time 1 1 1 v_x append ${replica}.a\n"
    # variables of a script that also runs alone are passed over
    (folder / "in.run").write_text(f"variable seed index 7\n{SCRIPT}{more}")
    (folder / "0.a").write_text("rows that will be more")
    file = check_scripts(read_remd(str(folder / "run.toml")))
    assert set(script_identity(file)) == {"in.run"}
    more += "log none\nprint 'no file is written' append ${replica}.b\n"
    (folder / "in.run").write_text(SCRIPT + more)
    check_scripts(read_remd(str(folder / "run.toml")))


def test_potentials_that_follow_the_temperature(folder):
    """States differ without a number in run.toml that says so."""
    springs = (
        "variable k equal ${temperature}/600\nfix t all spring/self $k\nfix_modify t energy on\n"
    )
    (folder / "in.run").write_text(SCRIPT + springs)
    states = check_scripts(read_remd(str(folder / "run.toml"))).settings.states
    assert states.variables == {"replica": (0, 1, 2, 3)}


BIAS = "UNITS LENGTH=A\nv: VOLUME\nr: RESTRAINT ARG=v AT=0 KAPPA={}\n"


def biased(folder, fix, *inputs):
    """Variables of the states of a script with a bias."""
    for s, text in enumerate(inputs):
        (folder / f"p.{s}.dat").write_text(text)
    (folder / "in.run").write_text(f"{SCRIPT}fix p all quorum/bias {fix}\n")
    return check_scripts(read_remd(str(folder / "run.toml"))).settings.states.variables


def test_inputs_of_a_bias_are_no_outputs(folder):
    """One bias for all states; and one for each, which differ in what they do or only print."""
    change(folder, "[600, 660, 720, 790]", "[600, 660]")
    one, two = BIAS.format(1), BIAS.format(2)
    assert biased(folder, "file p.0.dat", one) == {}
    assert biased(folder, "file p.${replica}.dat", one, two) == {"replica": (0, 1)}
    printing = [f"{one}PRINT ARG=v FILE=v.{s}\n" for s in range(2)]
    assert biased(folder, "file p.${replica}.dat", *printing) == {}
    identity = script_identity(read_remd(str(folder / "run.toml")))
    assert {"p.0.dat", "p.1.dat"} < set(identity)
    (folder / "p.1.dat").write_text(two)
    changed = script_identity(read_remd(str(folder / "run.toml")))
    assert [name for name in identity if identity[name] != changed[name]] == ["p.1.dat"]
    printed = f"{one}PRINT ARG=v\n"
    assert biased(folder, "file p.0.dat outfile v.${replica}", printed) == {}


@pytest.mark.parametrize(
    ("fix", "more", "words"),
    [
        (
            "file p.0.dat",
            "PRINT ARG=v FILE=v.dat",
            "p.0.dat: all states would write one file, v.dat",
        ),
        (
            "file p.0.dat outfile v.dat",
            "PRINT ARG=v",
            "all states would write one file, v.dat; put",
        ),
        ("file p.${replica}.dat", "PRINT ARG=v FILE=v RESTART=NO", "rows would be lost at"),
        ("file p.0.dat", "METAD ARG=v", "METAD needs the PLUMED kernel.* take trials of exchange"),
        ("file p.0.dat\nfix_modify p energy off", "", "write `fix_modify p energy yes`"),
    ],
)
def test_biases_that_would_go_wrong(folder, fix, more, words):
    with pytest.raises(QuorumError, match=words):
        biased(folder, fix, *[BIAS.format(1) + more] * 4)


def test_a_gpu_for_every_rank(monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,5,6,7")
    choose_gpu(6)
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "6"
    choose_gpu(1)  # the launcher's choice stays
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "6"


def test_no_such_file(capsys):
    assert main(["remd", "nothing.toml"]) == 2
    assert "nothing.toml: cannot be read (No such file" in capsys.readouterr().err


def test_time_limits():
    assert duration_s("", "23:45:10") == 85510 and duration_s("", "2-00:00:30") == 172830
    assert duration_s("", "") == np.inf


def test_seeds_are_all_different():
    seeds = {seed_of(7, state, attempt) for state in range(30) for attempt in range(0, 3000, 100)}
    assert len(seeds) == 900 and 0 < min(seeds) and max(seeds) <= 900_000_000
    assert seed_of(7, 3, 100) != seed_of(8, 3, 100)


class Ranks:
    """As much of a communicator as a layout asks for."""

    def __init__(self, size, rank):
        self.size, self.rank = size, rank

    def Split(self, color, key):
        return Ranks(1, 0)


def test_states_are_shared_among_ranks():
    own = [Layout(Ranks(3, rank), 8, 1, "run.toml").own for rank in range(3)]
    assert own == [[0, 1, 2], [3, 4, 5], [6, 7]]
    assert Layout(Ranks(8, 5), 4, 2, "run.toml").own == [2]
    with pytest.raises(QuorumError, match="ranks_per_replica: 2 does not divide the 3 ranks"):
        Layout(Ranks(3, 0), 4, 2, "run.toml")
    with pytest.raises(QuorumError, match="8 ranks for 2 states of 1 ranks each"):
        Layout(Ranks(8, 0), 2, 1, "run.toml")
