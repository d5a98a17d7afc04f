"""Real i-PI runs: its files as they are today, and averages that are known exactly."""

import json
import os
import re
import sys
from pathlib import Path

import numpy as np
import pytest

import forked
from ipi_like import extras_rows
from quorum_md.averages import heat_capacity
from quorum_md.errors import QuorumError
from quorum_md.runs.ipi import WORDS, load_run
from quorum_md.runs.ipi.outputs import read_committee, read_properties
from quorum_md.units import BOHR_A, BOLTZMANN_EV_K, HARTREE_EV
from run_tools import without_bias

pytest.importorskip("ipi")

DRIVER = Path(__file__).parent / "harmonic_committee_driver.py"
# as in the driver, which this process need not import
STIFFNESS = 0.05  # Hartree/Bohr²
SLOPES = np.array([-0.0010, 0.0004, 0.0015, -0.0015, 0.0006])  # Hartree/Bohr
INPUT = """\
<simulation verbosity='low'>
  <output prefix='simulation'>
    <properties stride='2' filename='out'> [ step, time{{picosecond}}, conserved,
      potential{{electronvolt}}, temperature{{kelvin}}, volume{{angstrom3}},
      atom_x{{angstrom}}(0) ] </properties>
    <trajectory filename='committee_pot' stride='5' extra_type='committee_pot'> extras </trajectory>
    <checkpoint filename='checkpoint' stride='40' overwrite='True'/>
  </output>
  <total_steps>{steps}</total_steps>
  <prng><seed>11</seed></prng>
  <ffdirect name='ff'><pes>custom</pes><pes_path>{driver}</pes_path></ffdirect>
  <system>
    <initialize nbeads='{beads}'><file mode='xyz'> init.xyz </file>
      <velocities mode='thermal' units='kelvin'> 300 </velocities></initialize>
    <forces><force forcefield='ff'/></forces>
    <motion mode='dynamics'><fixcom> False </fixcom><dynamics mode='nvt'>
      <timestep units='femtosecond'> 1 </timestep>
      <thermostat mode='{thermostat}'><tau units='femtosecond'> 5 </tau></thermostat>
    </dynamics></motion>
    <ensemble><temperature units='kelvin'> 300 </temperature></ensemble>
  </system>
</simulation>
"""
XYZ = """\
2
# CELL(abcABC): 20 20 20 90 90 90 cell{angstrom} positions{angstrom}
H 0.1 0 0
H 0 0.1 0
"""


def i_pi(folder, name):
    done = forked.run(
        [forked.BIN / "i-pi", name],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=120,
        env=os.environ | {"OMP_NUM_THREADS": "1"},
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]


def prepare(folder, steps, beads=1):
    (folder / "init.xyz").write_text(XYZ)
    thermostat = "langevin" if beads == 1 else "pile_g"
    text = INPUT.format(
        steps=steps,
        beads=beads,
        driver=DRIVER,
        thermostat=thermostat,
    )
    (folder / "input.xml").write_text(text)


@pytest.fixture(scope="module")
def run_folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ipi")
    prepare(folder, 3000)
    i_pi(folder, "input.xml")
    return folder


def test_classical_averages(run_folder):
    run = load_run(
        run_folder / "simulation.out",
        run_folder / "simulation.committee_pot_0",
        input_path=run_folder / "input.xml",
        discard=10,
    )
    assert run.checked and run.stride == 10 and run.temperature_K == 300
    assert run.energies_eV.shape == (291, 5)
    # ⟨x⟩_i = −a_i/k
    x = run.reweight("atom_x(0)[0]")
    exact = -SLOPES / STIFFNESS * BOHR_A
    assert np.all(np.abs(x.members - exact) < 4 * x.members_statistical_error)
    assert x.model_error == pytest.approx(exact.std(ddof=1), rel=0.25)
    assert x.verdict == "ok"
    across = run.reweight("atom_x(0)[1]")
    assert across.model_error < 3 * across.model_error_noise < 0.3 * x.model_error
    # ⟨V_i⟩_i = 3 kT − N a_i²/2k for two atoms
    kT = BOLTZMANN_EV_K * 300
    energy = run.reweight("potential", method="direct")
    exact = 3 * kT - SLOPES**2 / STIFFNESS * HARTREE_EV
    assert np.all(np.abs(energy.members - exact) < 4 * energy.members_statistical_error)
    assert energy.mean == pytest.approx(3 * kT, abs=4 * energy.statistical_error)
    heat = run.reweight("heat_capacity")
    by_hand = heat_capacity(run.energies_eV, temperature_K=300)
    assert heat.members.tolist() == by_hand.members.tolist()
    assert heat.mean == pytest.approx(3, abs=4 * heat.statistical_error)


def test_default_observables(run_folder):
    run = load_run(
        run_folder / "simulation.out", run_folder / "simulation.committee_pot_0", temperature_K=300
    )
    assert run.names() == ["potential"] + [f"atom_x(0)[{k}]" for k in range(3)]
    assert run.left_out() == ["conserved", "temperature", "volume"]
    assert run.expand("atom_x") == [f"atom_x(0)[{k}]" for k in range(3)]
    volume = run.reweight("volume")  # constant
    assert volume.mean == pytest.approx(run.table.column("volume").values[0])
    assert volume.statistical_error == volume.model_error == 0
    with pytest.raises(QuorumError, match="has 3 components, expected an index from 0 to 2"):
        run.reweight("atom_x(0)[7]")


def test_beads_and_restart(tmp_path):
    prepare(tmp_path, 50, beads=2)
    i_pi(tmp_path, "input.xml")
    restart = (tmp_path / "simulation.checkpoint").read_text()
    assert re.search(r"<step>\s*40\s*</step>", restart)
    restart = re.sub(r"<total_steps>\s*50\s*<", "<total_steps> 70 <", restart)
    (tmp_path / "restart.xml").write_text(restart)
    i_pi(tmp_path, "restart.xml")
    beads = [tmp_path / f"simulation.committee_pot_{b}" for b in range(2)]
    table = read_properties(tmp_path / "simulation.out")
    # 42 … 50 came twice
    assert table.column("step").values.tolist() == list(range(0, 71, 2))
    steps, _ = read_committee(beads)
    assert steps.tolist() == list(range(0, 71, 5))
    # also reads RESTART files, whose temperature is in Hartree
    run = load_run(
        tmp_path / "simulation.out", beads, input_path=tmp_path / "restart.xml", reference="mean"
    )
    assert run.checked and run.steps.tolist() == list(range(0, 71, 10))
    assert run.temperature_K == pytest.approx(300, rel=1e-5)
    with pytest.raises(QuorumError, match="is classical, but this run has 2 beads"):
        run.reweight("heat_capacity")
    with pytest.raises(QuorumError, match="all beads of it"):
        load_run(tmp_path / "simulation.out", beads[:1], temperature_K=300)


@pytest.mark.slow
def test_other_forces_weights_and_biases(tmp_path):
    """Half the committee, another spring, an offset and a bias on top: all are told apart."""
    prepare(tmp_path, 2500)
    path = tmp_path / "input.xml"
    text = path.read_text()
    spring = "<ffdirect name='{}'><pes>harmonic</pes><parameters>{{k1: {}}}</parameters></ffdirect>"
    more = spring.format("spring", 0.02) + spring.format("bias", 0.03)
    for old, new in (
        ("<forces><force forcefield='ff'/>", "<forces><force forcefield='ff' weight='0.5'/>"
         "<force forcefield='spring'/>"),
        ("</pes_path>", "</pes_path><offset units='electronvolt'> 8 </offset>"),
        ("<system>", f"{more}<system>"),
        ("</temperature>", "</temperature><bias><force forcefield='bias'/></bias>"),
        ("atom_x{angstrom}(0)", "atom_x{angstrom}(0), ensemble_bias, pot_component_raw(0)"),
    ):  # fmt: skip
        text = text.replace(old, new)
    path.write_text(text)
    i_pi(tmp_path, "input.xml")
    files = tmp_path / "simulation.out", tmp_path / "simulation.committee_pot_0"
    run = load_run(*files, input_path=path)
    assert "spring" in run.notes[0] and run.reference == "mean"
    (bias,) = run.biases
    assert (bias.column, bias.in_energies) == ("ensemble_bias", False) and "(bias)" in bias.name
    stiffness = 0.5 * STIFFNESS + 0.02

    def x_and_energy(run, total):
        x = run.reweight("atom_x(0)[0]")
        exact = -0.5 * SLOPES / total * BOHR_A
        assert np.all(np.abs(x.members - exact) < 4 * x.members_statistical_error)
        assert x.model_error == pytest.approx(exact.std(ddof=1), rel=0.3)
        energy = run.reweight("potential")
        exact = 3 * BOLTZMANN_EV_K * 300 * stiffness / total - 0.5 * 8
        assert energy.mean == pytest.approx(exact, abs=4 * energy.statistical_error)
        assert energy.statistical_error < 0.015

    x_and_energy(run, stiffness + 0.03)
    bias_eV = run.table.column("ensemble_bias").values * HARTREE_EV
    x_and_energy(without_bias(run, bias_eV, "ensemble_bias"), stiffness)
    # without the input only the half that the members are is known
    with pytest.raises(QuorumError, match="--input if forces other than the committee's act"):
        load_run(*files, temperature_K=300)
    with pytest.raises(QuorumError, match="give --committee-unit electronvolt"):
        members = np.repeat(read_committee(files[1])[1], 5, axis=0)
        (tmp_path / "eV").write_text(extras_rows(members * HARTREE_EV, range(0, 2501, 5)))
        load_run(files[0], tmp_path / "eV", input_path=path)


def test_exchange_by_i_pi_itself(tmp_path):
    """Files follow replicas: the record of exchanges and the column of temperatures agree."""
    prepare(tmp_path, 300)
    path = tmp_path / "input.xml"
    text = path.read_text().replace("volume{angstrom3}", "ensemble_temperature{kelvin}")
    start, end = text.index("<system>"), text.index("</simulation>")
    template = text[start:end].replace("<system>", "<system prefix='T'>")
    plain = "<properties filename='plain' stride='2'> [ step, potential ] </properties>"
    path.write_text(
        text[:start].replace("<trajectory", f"{plain}<trajectory", 1)
        + "<system_template><labels> [ T, TEMP ] </labels><instance> [ a, 300 ] </instance>"
        + f"<instance> [ b, 400 ] </instance><template>{template.replace(' 300 ', ' TEMP ')}"
        + "</template></system_template><smotion mode='remd'><remd><stride> 5 </stride></remd>"
        + "</smotion></simulation>"
    )
    i_pi(tmp_path, "input.xml")
    assert (tmp_path / "simulation.remd_idx").stat().st_size > 0
    for prefix, kelvin in (("a", 300), ("b", 400)):
        members = tmp_path / f"{prefix}_simulation.committee_pot_0"
        # i-PI's threads share their random numbers, so an automatic discard differs between runs
        plain, told = (
            load_run(tmp_path / f"{prefix}_simulation.{end}", members, input_path=path, discard=0)
            for end in ("plain", "out")
        )
        assert plain.steps.tolist() == told.steps.tolist() == list(range(0, 301, 10))
        np.testing.assert_array_equal(plain.energies_eV, told.energies_eV)
        stated = told.table.column("ensemble_temperature").values
        np.testing.assert_allclose(stated, kelvin, rtol=1e-6)
        # a RESTART has the temperatures that the systems were exchanged for
        restart = load_run(
            tmp_path / f"{prefix}_simulation.plain",
            members,
            input_path=tmp_path / "RESTART",
            discard=0,
        )
        np.testing.assert_array_equal(restart.energies_eV, plain.energies_eV)
        assert restart.temperature_K == pytest.approx(kelvin, rel=1e-6)


SORTING = """\
import contextlib, json, os, sys
import numpy as np
from ipi.engine.simulation import Simulation

with contextlib.redirect_stdout(None):
    simulation = Simulation.load_from_xml(open("input.xml").read(), custom_verbosity="quiet")
rng = np.random.default_rng(1)
q, p = rng.normal(size=(2, 4, 6))
for system in simulation.syslist:
    system.beads.q[:], system.beads.p[:] = q, p
arguments = {"displacedpath": "ux=1", "kinetic_ij": "0;1"} | json.loads(sys.argv[1])
same = {}
for name in simulation.syslist[0].properties.property_dict:
    key = name + f"({arguments.get(name, '')})" * (name in arguments)
    try:
        with contextlib.redirect_stdout(None):
            one, two = (np.array(s.properties[key][0], float) for s in simulation.syslist)
        same[name] = bool(np.allclose(one, two, rtol=1e-9, atol=0, equal_nan=True))
    except (Exception, SystemExit):
        same[name] = None
print(json.dumps(same), flush=True)
os._exit(0)
"""
INDEXED = ("hweights_component", "bweights_component", "pot_component", "pot_component_raw",
           "vir_component", "vir_component_raw", "atom_x", "atom_x_path", "atom_f", "atom_f_path",
           "atom_v", "atom_p")  # fmt: skip
ISOTOPES = ("scfep", "tdfep", "zetatd", "zetasc", "zetatd_4th", "zetasc_4th")


def test_properties_are_sorted_as_i_pi_computes_them(tmp_path):
    """At fixed positions and momenta, another potential changes the properties that contain it."""
    prepare(tmp_path, 1, beads=4)
    text, driver = (tmp_path / "input.xml").read_text(), DRIVER.read_text()
    driver = driver.replace("np.zeros((3, 3))", "-STIFFNESS * pos.T @ pos")
    for name, stiffness in (("soft", "0.05"), ("hard", "0.08")):
        (tmp_path / f"{name}.py").write_text(driver.replace("0.05", stiffness, 1))
    field = text[text.index("<ffdirect") : text.index("<system>")].replace(str(DRIVER), "soft.py")
    text = text.replace(str(DRIVER), "hard.py").replace("'ff'", "'hard'")
    text = text.replace("</temperature>", "</temperature><bias><force forcefield='ff'/></bias>")
    start, end = text.index("<system>"), text.index("</simulation>")
    two = text[start:end].replace("<system>", "<system prefix='b'>").replace("'hard'", "'ff'")
    (tmp_path / "input.xml").write_text(text[:start] + field + text[start:end] + two + text[end:])
    arguments = dict.fromkeys(INDEXED, "0") | {f"isotope_{one}": "alpha=2" for one in ISOTOPES}
    done = forked.run(
        [sys.executable, "-c", SORTING, json.dumps(arguments)],
        cwd=tmp_path, capture_output=True, text=True, timeout=100,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr[-2000:]
    same = json.loads(done.stdout.splitlines()[-1])
    unknown = {name for name, value in same.items() if value is None}
    # of a field that drives the dynamics, and of bosons
    assert unknown == {"Efield", "dipole", "interaction_energy", "exchange_distinct_prob",
                       "exchange_all_prob", "fermionic_sign"}  # fmt: skip
    own = {*WORDS.forces, *WORDS.with_driving, WORDS.driving, "ensemble_lp"} - unknown
    free = {*WORDS.positions, *WORDS.momenta, *WORDS.no_observable} - own - unknown - {"replica"}
    assert not own & {*WORDS.positions}
    assert {name for name, value in same.items() if value is False} == own
    assert {name for name, value in same.items() if value} == free
