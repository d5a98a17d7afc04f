"""All run files take the spellings of phases.toml, and drop no key without a word."""

import re
import tomllib
from pathlib import Path

import pytest
from ase.build import bulk

from quorum_md import QuorumError
from quorum_md.base.run_file import command_of
from quorum_md.errors import QuorumWarning
from quorum_md.exchange.input import read_remd
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.plan import check_programs, make_plan
from quorum_md.pinning.input import read_pin
from quorum_md.pinning.prepare import prepare_input

TEMPLATES = Path(__file__).parents[2] / "inputs" / "runs"
READERS = {"pin": read_pin, "learn": read_learn, "remd": read_remd}
COMMON = {
    "pin": """potential = { script = "in.eam", timestep_fs = 4 }
        phases.fcc = { structure = "fcc", formula = "Cu", lattice_A = 3.6 }
        state = { temperatures_K = [1300] }
        run = { atoms = 300, seed = 4, production_steps = 2000 }""",
    "learn": """potential = { engine = "lammps", timestep_fs = 4, ranks_per_job = 2 }
        phases.fcc = { file = "fcc.xyz", hold_shape = true }
        phases.bcc = { file = "bcc.xyz", hold_shape = true }
        state = { temperatures_K = [1300], pressure_GPa = 2 }
        run = { atoms = 300 }
        dft = { command = "true {input} {output}" }
        average = { observable = "transition_temperature", error = 20 }""",
    "remd": """potential = { elements = ["Cu"], ranks_per_job = 2, arguments = ["-sf", "opt"] }
        state = { temperatures_K = [300, 400] }
        lammps = { structure = "a", script = "b" }
        exchange = { attempts = 5, steps = 10 }
        run = { seed = 4 }
        output = { time_limit = "1:00:00" }""",
}
RELEASED = {
    "pin": """potential = { script = "in.eam", timestep_fs = 4, elements = ["Cu"] }
        crystal = { structure = "fcc", formula = "Cu", lattice_A = 3.6 }
        box = { atoms = 300 }
        state = { temperatures_K = [1300] }
        run = { seeds = [4], production_steps = 2000 }""",
    "learn": """run = { engine = "lammps", timestep_fs = 4, ranks = 2 }
        structure = { file = "fcc.xyz", atoms = 300 }
        transition = { file = "bcc.xyz", names = ["fcc", "bcc"], hold_shape = true }
        dft = { command = "true {input} {output}" }
        [average]
        observable = "transition_temperature"
        error = 20
        temperatures_K = [1300]
        pressure_GPa = 2""",
    "remd": """states = { temperatures_K = [300, 400] }
        exchange = { attempts = 5, steps = 10, seed = 4 }
        checkpoint = { time_limit = "1:00:00" }
        [lammps]
        structure = "a"
        script = "b"
        elements = ["Cu"]
        ranks_per_replica = 2
        arguments = ["-sf", "opt"]""",
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in.eam").write_text("pair_style eam/alloy\npair_coeff * * Cu_mishin1.eam.alloy Cu\n")
    Path("in.timed").write_text("include in.eam\ntimestep 0.002\n")
    for name, a_A in (("fcc", 3.6), ("bcc", 2.9)):
        bulk("Cu", name, a_A).write(f"{name}.xyz", format="extxyz")


def read(command, old="", new="", texts=COMMON):
    assert old in texts[command]
    Path("x.toml").write_text(texts[command].replace(old, new, 1))
    return READERS[command]("x.toml")


@pytest.mark.parametrize("command", READERS)
def test_both_spellings_give_the_same_settings(command):
    settings = []
    for texts in (COMMON, RELEASED):
        settings.append(read(command, texts=texts).settings)
        assert command_of("x.toml") == command
    assert settings[0] == settings[1]


@pytest.mark.parametrize("path", sorted(TEMPLATES.rglob("*.toml")), ids=lambda path: path.name)
def test_templates_show_the_common_spellings_only(path):
    command = command_of(str(path))
    assert "state" in tomllib.loads(path.read_text("utf-8"))
    former = [*read(command).settings.SPELLINGS.moved.values()] if command in READERS else []
    table = ""
    for title, key in re.findall(r"(?m)^(?:# )?(?:\[(\w+)|(\w+) =)", path.read_text("utf-8")):
        table = title or table
        assert (table, key) not in former


@pytest.mark.parametrize(
    ("command", "old", "new", "message"),
    [
        ("pin", "atoms = 300", "atoms = 0", "[run]: atoms: got 0"),
        (
            "pin",
            "atoms = 300",
            "atom = 3",
            '[run]: atom: there is no such key; did you mean "atoms"',
        ),
        ("pin", "seed = 4", "timestep_fs = 4", "no such key here; move it to [potential]"),
        ("learn", "engine", "pressure_GPa", "no such key here; move it to [state]"),
        ("remd", "elements", "seed = 3, elements", "no such key here; move it to [run]"),
        ("pin", "seed = 4", "seed = -1", "[run]: seed: got"),
        ("pin", "state", "box.atoms = 9\nstate", "atoms is there twice, as atoms in [box]"),
        ("pin", "3.6", "3.6, vacancy = true", "[phases]: fcc: vacancy: there is no such key"),
        ("pin", '"fcc",', '"fccc",', '[phases]: fcc: structure: "fccc"'),
        ("pin", "state", 'phases.b.file = "bcc.xyz"\nstate', "got 2 crystals, expected one"),
        ("pin", "state", 'phases.m.melt = "Ag"\nstate', '[phases]: m: melt: got "Ag", expected Cu'),
        ("pin", "phases.fcc", "# ", "got neither of [phases] and [search]"),
        ("pin", ", timestep_fs = 4", "", "has no `timestep`; add it, or give timestep_fs"),
        ("pin", "= 4 }", "= 4, masses_Da = [1, 2] }", "masses_Da: got 2"),
        ("learn", "[1300]", "[-1]", "[state]: temperatures_K: got"),
        ("learn", "ranks_per_job = 2", "ranks_per_job = 0", "[potential]: ranks_per_job: got 0"),
        ("learn", '"lammps"', '"lamps"', '[potential]: engine: got "lamps"'),
        ("learn", "engine", "model", "[potential]: model: there is no such key"),
        ("learn", "bcc.xyz", "none.xyz", "[phases]: bcc: file: none.xyz is not there"),
        ("learn", "true", "false", "hold_shape: give it to both"),
        ("learn", "transition_temperature", "density", "[phases]: bcc: file: is not for this"),
        ("learn", "state", 'phases.m.melt = "Cu"\nstate', "melt: is for a melting point"),
        ("remd", "1:00:00", "1 h", "[output]: time_limit: got"),
        ("remd", "[300, 400]", "[300]", "[state]: temperatures_K: got"),
        ("remd", "seed = 4", "", "[run]: seed: this key is missing"),
        ("remd", "elements", 'model = "a", script = "b", elements', "got both of the keys"),
    ],
)
def test_an_error_names_the_key_as_the_file_has_it(command, old, new, message):
    with pytest.raises(QuorumError, match=re.escape(message)):
        file = read(command, old, new)
        if command == "pin":
            prepare_input(file)


@pytest.mark.parametrize(
    ("command", "old", "new", "key"),
    [
        ("pin", "script", 'model = "absent.pt", script', "[potential]: model"),
        ("pin", "script", 'engine = "i-pi", model = "hea25", script', "[potential]: script"),
        ("pin", "in.eam", "in.timed", "[potential]: timestep_fs"),
        ("pin", "state", "box.repeats = [3, 3, 9]\nstate", "[run]: atoms"),
        ("pin", "[1300]", "[1300], guess_K = 900", "[state]: guess_K"),
        ("pin", 'structure = "fcc", formula = "Cu"', 'file = "fcc.xyz"', "fcc: lattice_A"),
        ("learn", "command", 'python = "python3", command', "[dft]: python"),
    ],
)
def test_a_key_without_effect_gets_a_warning(command, old, new, key):
    with pytest.warns(QuorumWarning, match=re.escape(f"{key}: is not used")):
        (prepare_input if command == "pin" else check_programs)(read(command, old, new))


def test_pin_and_learn_need_no_lattice_parameter():
    """Mishin's copper has 3.615 Å at rest, and 3.70 Å at its melting point."""
    assert prepare_input(read("pin", ", lattice_A = 3.6", "")).box.cell == pytest.approx(
        3.69, 0.012
    )
    plan = make_plan(read("learn", 'file = "bcc.xyz"', 'structure = "bcc", formula = "cu"'))
    assert plan.second.cell.get_volume() == pytest.approx(3.61**3 / 4)


@pytest.mark.parametrize("depth", [300, 10_000])
def test_deeply_nested_lists(tmp_path, depth):
    (tmp_path / "x.toml").write_text(f"state.temperatures_K = {'[' * depth}1{']' * depth}\n")
    with pytest.raises(QuorumError):
        read_pin(str(tmp_path / "x.toml"))
