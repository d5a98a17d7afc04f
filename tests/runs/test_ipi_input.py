"""Our reader of i-PI inputs agrees with i-PI: units, templates, ensembles."""

import numpy as np
import pytest

from ipi_like import (
    INPUT,
    damage,
    harmonic_run,
    write_run,
)
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.ipi import load_run
from quorum_md.runs.ipi.files import read_ipi_input
from quorum_md.units import IPI_UNITS, ipi_unit

RUN = harmonic_run(200)


def test_input(tmp_path):
    path = tmp_path / "input.xml"
    path.write_text(INPUT)
    facts = read_ipi_input(path)
    (system,) = facts.systems
    assert (system.temperature_K, system.timestep_fs, system.n_beads) == (300, 2.0, 1)
    assert list(facts.properties) == ["simulation.out"]
    assert facts.committee == ("simulation.committee_pot",)
    assert facts.file("simulation.out", system) == tmp_path / "simulation.out"
    # among several files, the one with the potential is chosen
    other = "<properties filename='cell'> [ step, volume, pot_component(0) ] </properties>"
    damage(path, "    <properties", f"    {other}<properties")
    assert read_ipi_input(path).main == "simulation.out"
    damage(path, "volume, pot_component(0)", "potential")
    assert read_ipi_input(path).main is None
    damage(path, "<temperature units='kelvin'>300", "<temperature> 9.50044560e-04")
    assert read_ipi_input(path).systems[0].temperature_K == pytest.approx(300, rel=1e-5)
    damage(path, "<temperature> 9.50044560e-04", "<temperature units='celsius'>27")
    with pytest.raises(QuorumError, match="got units 'celsius', expected one of kelvin"):
        read_ipi_input(path)
    damage(path, "<temperature units='celsius'>27", "<temperature>300")
    with pytest.raises(QuorumError, match="<temperature> 300 without units is 9.5e.07 K; write"):
        read_ipi_input(path)
    damage(path, "<temperature>300", "<temperature units='kelvin'>-3")
    with pytest.raises(QuorumError, match="got -3, expected a positive number"):
        read_ipi_input(path)
    path.write_text("<simulation>")
    with pytest.raises(QuorumError, match="cannot be read as an input of i-PI"):
        read_ipi_input(path)
    path.write_text("<run/>")
    with pytest.raises(QuorumError, match="expected <simulation>"):
        read_ipi_input(path)
    with pytest.raises(QuorumError, match="cannot be read"):
        read_ipi_input(tmp_path / "none.xml")


def test_several_temperatures_need_a_choice(tmp_path):
    path = tmp_path / "input.xml"
    second = "<system><ensemble><temperature units='kelvin'>400</temperature></ensemble></system>"
    files = write_run(tmp_path, RUN)
    path.write_text(INPUT.replace("</simulation>", second + "</simulation>"))
    with pytest.raises(QuorumError, match="got 300 to 400 K, expected one temperature"):
        load_run(*files, input_path=path)
    assert load_run(*files, input_path=path, temperature_K=300).temperature_K == 300
    path.write_text(INPUT)
    with pytest.raises(QuorumError, match="got 350 K, but .* has 300 K"):
        load_run(*files, input_path=path, temperature_K=350)


TEMPLATE = """\
<system_template><labels> [ NAME, KELVIN ] </labels>
  <instance> [ T300, 300 ] </instance><instance> [ T30, 30 ] </instance>
  <template><system prefix='NAME'><initialize nbeads='1'/>
    <ensemble><temperature units='kelvin'> KELVIN </temperature></ensemble></system></template>
</system_template>
"""


def test_systems_are_told_apart_by_prefix(tmp_path):
    out, committee = write_run(tmp_path, RUN)
    path = tmp_path / "input.xml"
    start, end = INPUT.index("  <system>"), INPUT.index("</simulation>")
    path.write_text(INPUT[:start] + TEMPLATE + INPUT[end:])
    assert [system.temperature_K for system in read_ipi_input(path).systems] == [300, 30]
    for name in ("T300", "T30"):
        out.with_name(f"{name}_simulation.out").write_text(out.read_text())
    run = load_run(tmp_path / "T300_simulation.out", committee, input_path=path)
    assert run.temperature_K == 300
    with pytest.warns(QuorumWarning, match="30 K is used"):
        run = load_run(tmp_path / "T30_simulation.out", committee, input_path=path)
    assert run.temperature_K == 30
    with pytest.raises(QuorumError, match="expected one temperature for .*simulation.out"):
        load_run(out, committee, input_path=path)
    damaged = path.read_text().replace("[ T30, 30 ]", "[ T30 ]")
    path.write_text(damaged)
    with pytest.raises(QuorumError, match="<instance>: got 1 words, expected 2"):
        read_ipi_input(path)


def test_units_are_those_of_i_pi():
    units = pytest.importorskip("ipi.utils.units")
    for kind, known in IPI_UNITS.items():
        for name in units.UnitMap[kind]:
            for prefix in units.UnitPrefix:
                if name in ("radian", "degree") or (prefix and name == ""):
                    continue
                # i-PI rounds its pascal at the fifth digit
                expected = units.unit_to_internal(kind, prefix + name) * known["atomic_unit"]
                assert ipi_unit(kind, prefix + name) == pytest.approx(expected, rel=4e-5)
        assert ipi_unit(kind, "parsec") is None


SYSTEM = """\
<system prefix='{prefix}'><initialize nbeads='{beads}'><file mode='xyz'>a.xyz</file></initialize>
  <forces><force forcefield='ff'/></forces>
  <ensemble> {ensemble} </ensemble> {motion}
</system>
"""
DYNAMICS = (
    "<motion mode='dynamics'><dynamics mode='{}'><timestep units='{}'> {} </timestep>{}"
    "<thermostat mode='langevin'><tau>10</tau></thermostat></dynamics></motion>"
)
BAROSTAT = "<barostat mode='{}'><tau>10</tau>{}</barostat>"
RGB = BAROSTAT.format("anisotropic", "<h0> [ 9,0,0,0,9,0,0,0,9 ] </h0>")
KELVIN = "<temperature units='kelvin'> 300 </temperature>"
SYSTEMS = {
    "nvt": (KELVIN, DYNAMICS.format("nvt", "femtosecond", 2, "")),
    "ase": (
        "<temperature units='ase'>310</temperature><pressure units='ase'>0.03</pressure>",
        DYNAMICS.format("npt", "ase", 0.1, BAROSTAT.format("isotropic", "")),
    ),
    "prefixes": (
        "<temperature units='kilokelvin'>0.3</temperature> <pressure units='kilobar'>2</pressure>",
        DYNAMICS.format("npt", "attosecond", 300, BAROSTAT.format("isotropic", "")),
    ),
    "electronvolt": (
        "<temperature> 1e-3 </temperature> <pressure units='ev/ang3'> -0.01 </pressure>",
        DYNAMICS.format("npt", "automatic", 20, BAROSTAT.format("flexible", "")),
    ),
    "twice": (
        "<temperature> 1e-3 </temperature>" + KELVIN,
        DYNAMICS.format("nvt", "picosecond", 0.001, "<!-- <tau> -->"),
    ),
    "stress": (
        f"{KELVIN} <stress units='gigapascal' shape='(3,3)'> [ 5,0,0,\n 0,5,0,0,0,5]</stress>",
        DYNAMICS.format("nst", "femtosecond", 1, RGB),
    ),
    "stress and pressure": (
        f"{KELVIN} <pressure units='bar'>1</pressure> <stress shape='(3,3)' units='bar'>"
        "[5,0,0,0,5,0,0,0,5]</stress>",
        DYNAMICS.format("nst", "femtosecond", 1, RGB),
    ),
    "pressure and stress": (
        f"{KELVIN} <pressure units='bar'>1</pressure> <stress shape='(3,3)' units='bar'>"
        "[5,0,0,0,5,0,0,0,5]</stress>",
        DYNAMICS.format("npt", "femtosecond", 1, RGB),
    ),
    "unequal": (
        f"{KELVIN} <stress units='bar' shape='(3,3)'> [5,0,0,0,5,0,0,0,7] </stress>",
        DYNAMICS.format("nst", "femtosecond", 1, RGB),
    ),
    "multi": (
        KELVIN,
        "<motion mode='multi'><motion mode='atomswap'><atomswap><names>[H]</names></atomswap>"
        "</motion>" + DYNAMICS.format("nvt", "femtosecond", 2, "") + "</motion>",
    ),
}
SIMULATION = "<simulation verbosity='quiet'><ffdirect name='ff'><pes>harmonic</pes></ffdirect>{}\
</simulation>"


@pytest.mark.parametrize("name", SYSTEMS)
def test_systems_are_read_as_by_i_pi(tmp_path, monkeypatch, name):
    pytest.importorskip("ipi")
    from ipi.inputs.simulation import InputSimulation
    from ipi.utils.io.inputs.io_xml import xml_parse_file

    monkeypatch.chdir(tmp_path)
    ensemble, motion = SYSTEMS[name]
    alone = SYSTEM.format(prefix="p", beads=4, ensemble=ensemble, motion=motion)
    template = SYSTEM.format(
        prefix="NAME", beads="NAMES", ensemble=ensemble.replace("300", "T"), motion=motion
    )
    # a label that is the beginning of another, quotes, empty lines
    more = (
        "<system_template><labels> [ NAME, T, NAMES ] </labels>"
        "<instance>\n [ a, 300,\n 8 ]</instance><instance> ['b_2', '350', 2]</instance>"
        f"<template> {template} </template></system_template>"
    )
    if "units='kelvin'> 300" not in ensemble:
        more = more.replace("T, ", "QQ, ")
    path = tmp_path / "input.xml"
    path.write_text(SIMULATION.format(alone + more))
    read = InputSimulation()
    with open(path) as file:
        node = xml_parse_file(file).fields[0][1]
    read.parse(node)
    theirs = []
    for kind, one in read.extra:
        found = one.fetch() if kind.startswith("system") else []
        theirs += found if isinstance(found, list) else [found]
    ours = read_ipi_input(path).systems
    assert len(ours) == len(theirs) == 3
    for system, expected in zip(ours, theirs, strict=True):
        assert (system.prefix, system.n_beads) == (expected.prefix, expected.init.nbeads)
        kelvin = expected.ensemble.temp * IPI_UNITS["temperature"]["atomic_unit"]
        assert system.temperature_K == pytest.approx(kelvin, rel=3e-6)
        moves = getattr(expected.motion, "mlist", [expected.motion])
        moves = [move for move in moves if getattr(move, "enstype", None)]
        fs = sum(move.dt for move in moves) * IPI_UNITS["time"]["atomic_unit"]
        assert system.timestep_fs == pytest.approx(fs, rel=1e-6)
        bar = IPI_UNITS["pressure"]["atomic_unit"]
        stress = np.array(expected.ensemble.stressext) * bar
        pressure = expected.ensemble.pext * bar
        if moves[0].enstype == "nst":
            equal = np.ptp(np.diag(stress)) < 1e-9 * abs(stress).max()
            pressure = stress[0, 0] if equal else np.nan
        if np.isnan(pressure):
            assert system.pressure_bar is None
        else:
            assert system.pressure_bar == pytest.approx(pressure, rel=4e-5)
        assert system.constant_volume == (moves[0].enstype == "nvt")
        assert not system.problem and not system.bias


@pytest.mark.parametrize(
    ("value", "levels", "is_named"),
    [("True", "1", True), ("False", "1", False), ("True", "-1, 1", False), ("True", "0, 1", True)],
)
def test_direct_forces_need_the_correction_of_an_outer_step(tmp_path, value, levels, is_named):
    path = tmp_path / "input.xml"
    path.write_text(
        f"""<simulation> <ffdirect name='ff'> <pes> metatomic </pes>
        <parameters> {{model: pet.pt, non_conservative: {value}}} </parameters> </ffdirect>
        <system> <forces> <force forcefield='ff'> <mts_weights> [{levels}] </mts_weights> </force>
        </forces> </system> </simulation>"""
    )
    (system,) = read_ipi_input(path).systems
    assert [x.name for x in system.sampling.unsupported] == ["non_conservative"] * is_named
