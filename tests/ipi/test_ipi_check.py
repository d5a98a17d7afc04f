"""What `quorum i-pi` refuses before i-PI opens a file, and that it lets everything else pass."""

import importlib
import re
import shutil

import numpy as np
import pytest
from ase.io import write
from ase.units import Bohr

from ipi_tools import INPUTS, PES, argon, direct, finish, simulation, start, system
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.ipi import driver
from quorum_md.ipi.run import check_input


@pytest.fixture
def folder(tmp_path, lj_file, monkeypatch):
    shutil.copy(lj_file, tmp_path / "model.pt")
    atoms = argon(2)
    write(tmp_path / "start.xyz", atoms)
    write(tmp_path / "short.xyz", atoms[:31])
    atoms.symbols[3] = "Kr"
    write(tmp_path / "krypton.xyz", atoms)
    atoms = argon(2)
    atoms.positions[4, 1] = np.nan
    write(tmp_path / "broken.xyz", atoms)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_good_input(folder, capfd):
    text = simulation(force_field=direct(2), systems=system(beads=4))
    (folder / "input.xml").write_text(text)
    before = set(folder.iterdir())
    models, summary, _ = check_input("input.xml")
    assert summary.startswith("1 systems, 4 beads in all\n")
    assert models["ff"].n_atoms == 32
    assert capfd.readouterr().out == "", "i-PI's remarks are kept for the run"
    assert set(folder.iterdir()) == before
    assert main(["i-pi", "input.xml", "--check"]) == 0
    assert "force field ff: model.pt, 5 members, 32 atoms" in capfd.readouterr().out


# swaps need two elements, a bias its file: test_ipi_swaps.py, test_ipi_exchange.py, test_ipi_bias
# water has its own committee: test_water.py
OTHERS = {INPUTS / f"{name}.xml" for name in ("swaps", "remd", "pin", "water")}


@pytest.mark.parametrize("path", sorted(set(INPUTS.glob("*.xml")) - OTHERS), ids=lambda p: p.name)
def test_inputs_to_copy(folder, path):
    text = path.read_text().replace("model: nbmotaw3", "model: model.pt")
    (folder / "input.xml").write_text(text)
    sizes = {"path_integrals.xml": "1 systems, 8 beads", "temperatures.xml": "4 systems, 4 beads"}
    assert check_input("input.xml")[1].startswith(sizes.get(path.name, "1 systems, 1 beads"))


def test_an_older_i_pi(monkeypatch):
    """Errors in it would end with exit code 0."""
    monkeypatch.delattr(driver.softexit, "lock")
    with pytest.raises(QuorumError, match=r"i-PI is older than 3\.3\.1; run `pip install"):
        importlib.reload(driver)


def test_inputs_as_they_are(monkeypatch):
    """The files of inputs/ipi fit each other and the shipped model."""
    monkeypatch.chdir(INPUTS)
    for path in INPUTS.glob("*.xml"):
        for model in check_input(path.name)[0].values():
            n_atoms = 96 if path.name == "water.xml" else 54
            assert model.n_atoms == n_atoms and model.potential.n_members == 32, path.name


REFUSED = [
    ("model.pt", "missing.pt", r"\[ffdirect\] ff: .*missing.pt: no such model file"),
    (PES.name, "my.py", r"\[ffdirect\] ff: pes_path: '.*my.py' is not a file"),
    ("model: model.pt", "model: input.xml", r"input.xml: not a metatomic model"),
    ("template: start", "template: missing", r"missing.xyz: cannot be read .No such file"),
    (
        "template: start",
        "template: short",
        r"the template short.xyz has other atoms, from atom 31 on",
    ),
    ("template: start", "template: krypton", r"element Kr is not in model.pt"),
    ("> start", "> krypton", r"the template start.xyz has other atoms, from atom 3 on"),
    ("> start", "> broken", r"\[initialize\] a position or the cell is not finite"),
    ("> start", "> missing", r"i-PI cannot use this input: .*missing.xyz"),
    ("<temperature units='kelvin'> 300.0", "<temperature> 0", r"\[ensemble\] temperature"),
    ("<temperature units='kelvin'> 300.0", "<temperature> -1", r"\[ensemble\] temperature"),
    ("<temperature units='kelvin'> 300.0 </temperature>", "", r"\[ensemble\] temperature"),
    ("forcefield='ff'", "forcefield='fff'", r"cannot use this input: .*'fff' is not in the force"),
    ("mode='nvt'", "mode='npt'", r"cannot use this input: The barostat and its mode have to"),
    ("potential{electronvolt}", "potential{elektronvolt}", r"\[output\] out: .*elektronvolt"),
    ("step, potential", "stepp, potential", r"\[output\] out: .*stepp is not a recognized"),
    (
        "filename='out'",
        "filename='committee_pot'",
        r"\[output\] two files are called committee_pot",
    ),
    (
        "extra_type='committee_pot'",
        "extra_type='pots'",
        r"\[output\] .*Extra type 'pots' is not among",
    ),
    ("extra_type=", "format='json' extra_type=", r"\[output\]: i-PI cannot use .*: json is not"),
    ("extra_type=", "bead='3' extra_type=", r"\[output\] committee_pot: .*bead index 3 does not"),
    ("> extras <", "> extras_bias <", r"Extra type 'committee_pot' is not among"),
    ("units='kelvin'", "units='K'", r"K is an undefined unit for kind temperature; write kelvin"),
    ("> 300.0", "> 300,0", r"convert string to float: ' 300,0 '; write a decimal point"),
    ("femtosecond'> 1.0", "femtosecond'> -1", r"<timestep>: got -1, expected a positive number"),
    ("<total_steps> 10", "<step> 10 </step> <total_steps> 10", r"total_steps 10 are done"),
    ("<batch_size> 1", "<batch_size> 2", r"batch_size 2 does not divide the 1 structures"),
    ("{model", "{modle: 3, model", r"\[parameters\]: modle: .*\"model\""),
    ("timestep", "timestepp", r"cannot use this input: Tag name 'timestepp'"),
    ("</simulation>", "", r"cannot use this input: line \d+, no element found"),
    ("dynamics mode='nvt'", "dynamics mode='nvtt'", r"cannot use this input: .*nvtt"),
]


@pytest.mark.parametrize(("old", "new", "words"), REFUSED, ids=[r[1] or r[0] for r in REFUSED])
def test_refused(folder, capfd, old, new, words):
    text = simulation(force_field=direct(), systems=system())
    assert old in text
    (folder / "input.xml").write_text(text.replace(old, new))
    before = set(folder.iterdir())
    with pytest.raises(QuorumError, match=words) as error:
        check_input("input.xml")
    sentence = str(error.value)
    assert sentence.startswith("input.xml: ") and "\n" not in sentence
    assert set(folder.iterdir()) == before


NVE = """<motion mode='dynamics'> <dynamics mode='nve'>
    <timestep units='femtosecond'> 1 </timestep> </dynamics> </motion>"""
RELAX = "<motion mode='minimize'> <optimizer mode='lbfgs'/> </motion>"
ENSEMBLE = re.compile("<ensemble>.*</ensemble>", re.DOTALL)
MOTION = re.compile("<motion.*</motion>", re.DOTALL)


@pytest.mark.parametrize("motion", [NVE, RELAX], ids=["nve", "relax"])
@pytest.mark.parametrize("ensemble", ["", "<ensemble> <temperature> -1 </temperature> </ensemble>"])
def test_no_temperature_where_none_is_wanted(folder, motion, ensemble):
    """As RESTART of such a run has it, too."""
    text = MOTION.sub(motion, ENSEMBLE.sub(ensemble, system(thermal=False)))
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=text))
    check_input("input.xml")


def test_thermostats(folder):
    rings = simulation(force_field=direct(), systems=system(beads=4, thermostat="svr"))
    (folder / "input.xml").write_text(rings)
    with pytest.warns(QuorumWarning, match="does not heat modes inside ring polymers"):
        check_input("input.xml")
    text = re.sub("<thermostat.*</thermostat>", "", rings)
    (folder / "input.xml").write_text(text)
    with pytest.raises(QuorumError, match="nvt has no thermostat"):
        check_input("input.xml")


def checked(folder, old, new, **how):
    """The input of a system with other words in it."""
    text = simulation(force_field=direct(), systems=system(**how))
    assert old in text
    (folder / "input.xml").write_text(text.replace(old, new, 1))
    return check_input("input.xml")


NPT = {
    "mode": "npt",
    "ensemble": "<pressure units='gigapascal'> 0 </pressure>",
    "barostat": """<barostat mode='isotropic'> <tau units='femtosecond'> 250 </tau>
<thermostat mode='langevin'> <tau units='femtosecond'> 500 </tau> </thermostat> </barostat>""",
}
KELVIN, FEMTOSECOND = " units='kelvin'> 300.0", " units='femtosecond'> "
PRESSURE = " units='gigapascal'> 0"
MEANT = "or units='atomic_unit' if it is meant"


@pytest.mark.parametrize(
    ("tag", "unit", "value", "said"),
    [
        ("<temperature", KELVIN, "300", "300 without units is 9.5e+07 K; write units='kelvin'"),
        ("mode='thermal'", KELVIN, "300", "<velocities> 300 without units is 9.5e.07 K"),
        ("<pressure", PRESSURE, "1", "1 without units is 2.9e+04 GPa; write units='gigapascal'"),
        ("<pressure", PRESSURE, "-1013", "-1013 without units is -3e.07 GPa"),
        ("<timestep", f"{FEMTOSECOND}1.0", "0.001", "<timestep> 0.001 without units is 2.4e-05 fs"),
        ("<tau", f"{FEMTOSECOND}250", "0.25", "<tau> 0.25 without units is 0.006 fs"),
        # in doubt
        ("<temperature", KELVIN, "4", f"4 without units is 1.3e.06 K; write .*, {MEANT}"),
        ("<pressure", PRESSURE, "0.1", f"0.1 without units is 2.9e.03 GPa; write .*, {MEANT}"),
        ("<timestep", f"{FEMTOSECOND}1.0", "1", f"1 without units is 0.024 fs; write .*, {MEANT}"),
        ("<tau", f"{FEMTOSECOND}100.0", "100", f"100 without units is 2.4 fs; write .*, {MEANT}"),
        ("<tau", f"{FEMTOSECOND}250", "250", f"250 without units is 6 fs; write .*, {MEANT}"),
        # as people write atomic units
        ("<temperature", KELVIN, "0.00095", ""),
        ("mode='thermal'", KELVIN, "0.00095", ""),
        ("<pressure", PRESSURE, "0.001", ""),
        ("<timestep", f"{FEMTOSECOND}1.0", "10", ""),
        ("<timestep", f"{FEMTOSECOND}1.0", "41.34", ""),
        ("<tau", f"{FEMTOSECOND}100.0", "4134", ""),
    ],
)
def test_a_unit_that_is_missing(folder, tag, unit, value, said):
    """i-PI would take 300 for 9·10⁷ K."""
    words = (f"{tag}{unit}", f"{tag}> {value}")
    if not said:
        assert checked(folder, *words, **NPT)
    elif MEANT in said:
        with pytest.warns(QuorumWarning, match=said):
            checked(folder, *words, **NPT)
    else:
        with pytest.raises(QuorumError, match=said.replace("+", r"\+")):
            checked(folder, *words, **NPT)


def test_masses_and_velocities_without_their_unit(folder):
    end = "</initialize>"
    masses = "<masses mode='manual'> [ {} ] </masses>" + end
    with pytest.raises(QuorumError, match="Ar has 39.95 electron masses; write <masses units='da"):
        checked(folder, end, masses.format("39.95"))
    with pytest.warns(QuorumWarning, match="Ar has 1 electron masses; write <masses units='da"):
        checked(folder, end, masses.format("1.0"))
    velocities = f"<velocities mode='manual'> {[5.0, -5.0] * 48} </velocities> {end}"
    with pytest.raises(QuorumError, match=r"the atoms start at \S* K; write units in <velocities>"):
        checked(folder, end, velocities, thermal=False)


def test_a_system_of_light_particles(folder):
    """It may have temperature, time step and masses of about 1."""
    text = system().replace(
        "</initialize>", "<masses mode='manual'> [ 1.0 ] </masses> </initialize>"
    )
    text = re.sub("units='kelvin'> [^<]*", "> 1 ", text)
    text = re.sub("units='femtosecond'> [^<]*", "> 0.01 ", text)
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=text))
    assert "\n3.158e+05 K in steps of 0.0002419 fs" in check_input("input.xml")[1]


@pytest.mark.parametrize("home", ["~", "$HOME", "${HOME}"])
def test_paths_of_parameters(folder, monkeypatch, home):
    (folder / "home").mkdir()
    monkeypatch.setenv("HOME", str(folder / "home"))
    for name in ("model.pt", "start.xyz"):
        shutil.copy(folder / name, folder / "home" / f"my_{name}")
    old = "{model: model.pt, template: start.xyz}"
    assert checked(folder, old, f"{{model: {home}/my_model.pt, template: {home}/my_start.xyz}}")
    with pytest.raises(QuorumError, match="template: .*the variable NO_SUCH_VARIABLE is not set"):
        checked(folder, "start.xyz}", "${NO_SUCH_VARIABLE}/a.xyz}")


def test_units_of_ase(folder):
    """As i-PI's own scripting writes them."""
    text = system().replace("units='femtosecond'> 1.0", "units='ase'> 0.098")
    text = text.replace("units='kelvin'", "units='ase'")
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=text))
    check_input("input.xml")


def test_extras_of_contracted_rings(folder):
    """i-PI drops them, and stops at its first output, unless it is told how to contract them."""
    inner = "<interpolate_extras> [ committee_pot ] </interpolate_extras>"
    old = "<force forcefield='ff'/>"
    for more, good in [("", False), (inner, True)]:
        systems = system(beads=4).replace(
            old, f"<force forcefield='ff' nbeads='1'> {more} </force>"
        )
        (folder / "input.xml").write_text(simulation(force_field=direct(), systems=systems))
        if good:
            check_input("input.xml")
        else:
            with pytest.raises(QuorumError, match="Extra type 'committee_pot' is not among"):
                check_input("input.xml")


def test_members_of_two_force_fields(folder):
    """i-PI writes those of the last alone, unless it is told to add them."""
    fields = direct() + direct().replace("name='ff'", "name='more'")
    inner = "<interpolate_extras> [ committee_pot ] </interpolate_extras>"
    for more in ("", inner):
        forces = "".join(f"<force forcefield='{x}'> {more} </force>" for x in ("ff", "more"))
        systems = system().replace("<force forcefield='ff'/>", forces)
        (folder / "input.xml").write_text(simulation(force_field=fields, systems=systems))
        if more:
            check_input("input.xml")
        else:
            with pytest.raises(QuorumError, match="writes the members of the last force field"):
                check_input("input.xml")


def plain_xyz(folder, atoms):
    """A file without units, which i-PI takes for Bohr."""
    rows = "".join(f"Ar {x:.6f} {y:.6f} {z:.6f}\n" for x, y, z in atoms.positions)
    (folder / "plain.xyz").write_text(f"{len(atoms)}\n\n{rows}")


CELL_A = "<cell mode='abc' units='angstrom'> [ 9.6, 9.6, 9.6 ] </cell>"
CELL_BOHR = "<cell mode='abc'> [ 9.6, 9.6, 9.6 ] </cell>"


@pytest.mark.parametrize(
    ("file", "cell", "words"),
    [
        ("<file mode='xyz' units='angstrom'>", CELL_A, ""),
        ("<file mode='xyz'>", CELL_A, "positions in angstrom; write units='angstrom'"),
        ("<file mode='xyz' units='angstrom'>", CELL_BOHR, "only with the cell in angstrom"),
        ("<file mode='xyz'>", CELL_BOHR, "only with the cell and positions in angstrom"),
    ],
)
def test_units_of_the_start_structure(folder, file, cell, words):
    plain_xyz(folder, argon(2))
    systems = system().replace(
        "<file mode='ase'> start.xyz </file>", f"{file} plain.xyz </file> {cell}"
    )
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=systems))
    if words:
        with pytest.raises(QuorumError, match=words):
            check_input("input.xml")
    else:
        check_input("input.xml")


def test_units_in_a_template(folder):
    """Systems made from a template are told as well where the unit is missing."""
    plain_xyz(folder, argon(2))
    start = f"<file mode='xyz'> FILE </file> {CELL_A}"
    one = system().replace("<file mode='ase'> start.xyz </file>", start)
    systems = f"""<system_template> <labels> [ FILE ] </labels>
<instance> [ plain.xyz ] </instance> <template> {one} </template> </system_template>"""
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=systems))
    with pytest.raises(QuorumError, match="only with the positions in angstrom"):
        check_input("input.xml")


def test_restart_file_has_the_right_units(folder):
    """A crystal that has evaporated is no mistake of units."""
    atoms = argon(2)
    atoms.set_cell(atoms.cell / Bohr, scale_atoms=True)
    n = len(atoms)
    beads = f"""<beads natoms='{n}' nbeads='1'> <q shape='(1, {3 * n})'>
{(atoms.positions / Bohr).ravel().tolist()} </q> <m shape='({n})'> {[72820.0] * n} </m>
<names shape='({n})'> [ {", ".join(atoms.symbols)} ] </names> </beads>
<cell shape='(3, 3)'> {(atoms.cell.array / Bohr).ravel().tolist()} </cell>"""
    systems = re.sub("<initialize.*</initialize>", beads, system(), flags=re.DOTALL)
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=systems))
    check_input("input.xml")


def test_atoms_on_top_of_each_other(folder):
    """Said, not refused: a relaxation may begin so."""
    atoms = argon(2)
    atoms.positions[4] = atoms.positions[9] + [0.0, 0.0, 1.5]
    write(folder / "start.xyz", atoms)
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=system()))
    with pytest.warns(QuorumWarning, match=r"atoms 4 \(Ar\) and 9 \(Ar\) are 1.50 Å apart"):
        check_input("input.xml")


def test_committee_of_direct_force_fields(folder):
    text = simulation(
        force_field=f"<ffcommittee name='ff'> {direct().replace('ff', 'a', 1)} </ffcommittee>",
        systems=system(),
    ).replace("<adirect name='ff' ", "<ffdirect name='a' ")
    (folder / "input.xml").write_text(text)
    with pytest.raises(QuorumError, match=r"\[ffcommittee\] ff: .* plain <ffdirect>"):
        check_input("input.xml")


def test_batch_that_systems_fill_only_together(folder):
    """Four systems fill a batch of four in threads; one after the other they would wait."""
    systems = "".join(system(prefix=f"S{i}") for i in range(4))
    for attribute, good in [("threading='true'", True), ("threading='false'", False)]:
        text = simulation(force_field=direct(4), systems=systems, attributes=attribute)
        (folder / "input.xml").write_text(text)
        if good:
            assert check_input("input.xml")[1].startswith("4 systems, 4 beads")
        else:
            with pytest.raises(QuorumError, match="batch_size 4 does not divide the 1 structures"):
                check_input("input.xml")
    text = text.replace("name='ff'", "name='ff' threaded='true'")
    (folder / "input.xml").write_text(text)
    check_input("input.xml")


def test_labels_of_the_user(folder):
    """A label that is no element says nothing about the species."""
    text = (folder / "start.xyz").read_text().replace("Ar ", "Q1 ", 1)
    (folder / "labels.xyz").write_text(text)
    names = ", ".join(["Q1"] + ["Ar"] * 31)
    systems = system().replace(
        "</initialize>", f"<labels mode='manual'> [ {names} ] </labels> </initialize>"
    )
    (folder / "input.xml").write_text(simulation(force_field=direct(), systems=systems))
    check_input("input.xml")


def test_command_line(folder, capsys):
    assert main(["i-pi", "--pes-path"]) == 0
    assert capsys.readouterr().out == f"{PES}\n"
    assert main(["i-pi"]) == 2
    assert "error: no input; give the path" in capsys.readouterr().err
    assert main(["i-pi", "missing.xml"]) == 2
    assert "error: missing.xml: no such i-PI input" in capsys.readouterr().err
    for inet in ("localhost", ":5", "a:b", "h:0", "h:70000"):
        words = ["client", "--inet", inet, "--model", "m", "--template", "t"]
        assert main(words) == 2
        assert "expected HOST:PORT" in capsys.readouterr().err


def test_help_is_quick_and_light(folder):
    """No torch and no i-PI for the help, nor for the path of the driver."""
    for words in (["i-pi", "--help"], ["client", "--help"], ["i-pi", "--pes-path"]):
        script = (
            "import sys; from quorum_md.cli import main\n"
            f"try: main({words})\nexcept SystemExit: pass\n"
            "sys.exit(any(m in sys.modules for m in ('torch', 'ipi', 'ase')))"
        )
        code, out, err = finish(start(folder, "python", "-c", script, fork=False))
        assert code == 0 and out, err
