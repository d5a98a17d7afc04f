"""A potential is known by what LAMMPS has loaded: its identity, members, elements and charges."""

import json
import shutil
from contextlib import chdir
from dataclasses import replace

import numpy as np
import pytest
from mpi4py import MPI

import lammps
import pin_tools
import remd_tools
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.lammps import probe
from quorum_md.lammps.atom_types import name_types
from quorum_md.lammps.members import Members, Term, explain_no_committee
from quorum_md.lammps.replica import Replica
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.sampling import potential as scaling
from quorum_md.phases.sampling.anchor_run import scaled_box
from quorum_md.phases.sampling.box import Box, JobContext
from quorum_md.phases.sampling.checks import checked_facts
from quorum_md.phases.sampling.probe import choose_trial_state
from quorum_md.phases.search.search import read_system
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.input import read_pin
from quorum_md.pinning.jobs import read_job
from quorum_md.pinning.probe import probe_potential
from toml_tools import to_toml

CUNI = "pair_style eam/alloy\npair_coeff * * CuNi.eam.alloy Ni Cu\n"
COPPER = "pair_style eam\npair_coeff * * Cu_u3.eam\n"
ARGON = "pair_style lj/cut 6\npair_coeff * * 0.0103 3.4\npair_modify shift yes\n"
SALT = (
    "pair_style lj/cut/coul/dsf 0.25 8\npair_coeff * * 0.005 3.2\npair_modify shift yes\n"
    "set type 1 charge 2\nset type 2 charge -1\n"
)
PYTHON_MEMBERS = """
import numpy as np
from ase.calculators.lj import LennardJones
members = [LennardJones(epsilon=x / 10, sigma=2.3, rc=4) for x in np.loadtxt("weights")]
"""


def write_mean(*depths, sigma_A=3.4, types="* *"):
    """Return a script for the mean of Lennard-Jones potentials with these depths in 10 meV."""
    lines = ["pair_style hybrid/scaled" + f" $(1/{len(depths)}) lj/cut 6" * len(depths)]
    lines += [f"pair_coeff {types} lj/cut {k} {x / 100} {sigma_A}" for k, x in enumerate(depths, 1)]
    return "\n".join([*lines, "pair_modify shift yes\n"])


def write_phases(folder, script, formula="Ar", phases=None, **keys):
    (folder / "in.potential").write_text(script)
    tables = {"potential": {"script": "in.potential", **keys}, "state": {"temperatures_K": [20]}}
    phases = phases or {"fcc": {"structure": "fcc", "formula": formula}}
    tables |= {f"phases.{name}": x for name, x in phases.items()} | {"run": {"atoms": 32}}
    (folder / "phases.toml").write_text(to_toml(tables))
    return str(folder / "phases.toml")


def check(folder, *arguments, **keys):
    """Return the context and the facts of the first phase."""
    system = read_system(write_phases(folder, *arguments, **keys))
    store = Store(system, system.phases[0])
    context = JobContext(system, scaling.read_potential(system.file), store, MPI.COMM_SELF)
    with chdir(folder):
        return context, checked_facts(context)


def begin(context, facts):
    """Give a phase the files of a run that has begun."""
    context.store.write("state", choose_trial_state(context), 0, {"change": ""})
    context.store.write_facts(facts)


def measure_gaps(context, facts):
    """Return the energies of the members over that of their mean, less 1."""
    with Box(context, "", context.potential.root / "log", facts["probe"].frame) as box:
        energy_eV = box.set_up()
        return box.gaps_eV() / energy_eV


def run_command(folder, words):
    with chdir(folder):
        return main(words.split())


def hide(folder, script):
    """Return a script that reaches another one through a variable."""
    (folder / "hidden").write_text(script)
    return "variable name getenv QUORUM_NO_SUCH_VARIABLE\ninclude ${name}hidden\n"


# --- Identity -------------------------------------------------------------------------------------


@pytest.mark.parametrize("depths", [(0.99, 1.013), (0.98, 1.02), (1.01, 0.99), (0.99, 1, 1.01)])
def test_phases_refuse_other_members_even_with_the_same_mean(tmp_path, depths):
    begin(*check(tmp_path, hide(tmp_path, write_mean(0.99, 1.01))))
    with pytest.raises(QuorumError, match="fcc: was run with another potential"):
        check(tmp_path, hide(tmp_path, write_mean(*depths)))
    assert check(tmp_path, hide(tmp_path, write_mean(0.99001, 1.01)))[1]["n_members"] == 2


def test_a_new_phase_does_not_hide_a_changed_file(tmp_path):
    script = "variable folder string .\npair_style eam\npair_coeff * * ${folder}/own.eam\n"
    shutil.copy(remd_tools.POTENTIALS / "Cu_u3.eam", tmp_path / "own.eam")
    begin(*check(tmp_path, script, "Cu"))
    shutil.copy(remd_tools.POTENTIALS / "Cu_u6.eam", tmp_path / "own.eam")
    phases = {name: {"structure": name, "formula": "Cu"} for name in ("bcc", "fcc")}
    with pytest.raises(QuorumError, match="fcc: was run with another potential"):
        check(tmp_path, script, phases=phases)


def test_single_precision_is_the_same_potential(tmp_path):
    script = "pair_style quorum nbmotaw3 dtype {}\npair_coeff * * Nb\n"
    phases = {"bcc": {"structure": "bcc", "formula": "Nb"}}
    context, exact = check(tmp_path, script.format("float64"), phases=phases)
    begin(context, exact)
    _, rounded = check(tmp_path, script.format("float32"), phases=phases)
    assert (rounded["probe"].probe.forces_eV_A != exact["probe"].probe.forces_eV_A).any()
    assert rounded["probe"].probe.members == Members()


def test_the_rattle_of_stored_probes_stays():
    first_A = probe.rattle(np.zeros((1, 3)), 1.0)[0, 0]
    np.testing.assert_allclose(first_A, [0.0164354, -0.0276256, -0.0550832], atol=1e-7)


def write_exchange(folder, potential, **tables):
    script = f"{potential}\ntimestep 0.001\n{remd_tools.THERMOSTATS['langevin']}"
    tables = {"states": {"temperatures_K": [600, 620]}} | tables
    tables["exchange"] = {"attempts": 2, "steps": 1}
    remd_tools.write_run(folder, remd_tools.box("2 2 2"), script, **tables)


def test_replica_exchange_refuses_retrained_weights_and_drops_copies(tmp_path, capsys):
    (tmp_path / "members.py").write_text(PYTHON_MEMBERS)
    (tmp_path / "weights").write_text("0.1 0.1 0.3 0.3")
    write_exchange(tmp_path, "pair_style quorum members.py\npair_coeff * * Cu Ni")
    assert run_command(tmp_path, "remd run.toml") == 0
    assert "the 4 members count as 2" in capsys.readouterr().err
    rows = remd_tools.rows(tmp_path)
    np.testing.assert_allclose(rows["members_eV"], rows["energy_eV"][..., None] * [0.5, 1.5])
    remd_tools.change(tmp_path, "attempts = 2", "attempts = 3")
    (tmp_path / "weights").write_text("0.11 0.11 0.29 0.29")
    assert run_command(tmp_path, "remd run.toml --resume") == 2
    assert "was run with another potential" in capsys.readouterr().err


def test_another_element_is_named_by_the_check_and_beside_the_averages(tmp_path, capsys):
    write_exchange(tmp_path, "pair_style eam/alloy\npair_coeff * * AlCu.eam.alloy Cu Al")
    remd_tools.change(tmp_path, "attempts = 2", "attempts = 20")
    average = "reweight remd/records.h5 --observable potential --each temperature"
    for command in "remd run.toml --check", "remd run.toml", average:
        assert run_command(tmp_path, command) in (0, 1)
        printed = " ".join("".join(capsys.readouterr()).split())
        assert "have the names of Cu Al, but are used for Cu Ni" in printed, command


@pytest.mark.slow
def test_replica_exchange_continues_on_other_ranks(tmp_path):
    script = hide(tmp_path, write_mean(9, 11, sigma_A=2.3))
    write_exchange(tmp_path, script, lammps={"ranks_per_replica": 1})
    assert run_command(tmp_path, "remd run.toml") == 0
    remd_tools.change(tmp_path, "attempts = 2", "attempts = 3")
    remd_tools.change(tmp_path, "replica = 1", "replica = 2")
    remd_tools.remd(tmp_path, 2, "--resume")
    assert remd_tools.rows(tmp_path)["members_eV"].shape == (3, 2, 2)


def test_the_probe_writes_no_rows_to_the_files_of_a_script(tmp_path):
    script = remd_tools.CUNI + (
        "fix rows all print 1 '$(step)' append rows.${replica} screen no\n"
        "fix own all store/force\ncompute sum all reduce sum f_own[1]\n"
        "thermo_style custom step pe c_sum\n"
    )
    write_exchange(tmp_path, script)
    assert run_command(tmp_path, "remd run.toml") == 0
    assert (tmp_path / "remd" / "probe.json").exists()
    np.testing.assert_equal(*(np.loadtxt(tmp_path / f"rows.{k}") for k in (0, 1)))


def test_pinning_refuses_another_potential(tmp_path, capsys):
    pin_tools.write_run(tmp_path, run={"bulk_steps": 100, "bulk_equilibration_steps": 50})
    (tmp_path / "in.lj").write_text(hide(tmp_path, write_mean(0.9, 1.1)) + "timestep 0.01\n")
    assert run_command(tmp_path, "pin run run.toml --only 1") == 0
    job = read_job(next((tmp_path / "pin").glob("solid*")))
    np.testing.assert_allclose(job.members_eV, np.outer(job["potential_eV"], [0.9, 1.1]))
    assert run_command(tmp_path, "pin run run.toml --check") == 0
    hide(tmp_path, write_mean(0.8, 1.2))
    assert run_command(tmp_path, "pin run run.toml --only 0") == 2
    assert "was run with another potential" in capsys.readouterr().err


def test_pinning_with_i_pi_refuses_retrained_weights(tmp_path):
    (tmp_path / "members.py").write_text(PYTHON_MEMBERS)
    (tmp_path / "weights").write_text("0.1 0.3")
    keys = {"engine": "i-pi", "model": "members.py", "timestep_fs": 5}
    pin_tools.write_run(tmp_path, potential=keys)
    file = read_pin(str(tmp_path / "run.toml"))
    atoms = build_box(file).atoms
    probe_potential(file, atoms).write(file.folder)
    (file.folder / "solid").mkdir()
    (file.folder / "solid" / "job.json").write_text(json.dumps({"n_members": 2}))
    probe_potential(file, atoms)
    (tmp_path / "weights").write_text("0.11 0.29")
    with pytest.raises(QuorumError, match="was run with another potential"):
        probe_potential(file, atoms)


# --- Members --------------------------------------------------------------------------------------


def test_a_member_has_the_energy_of_all_its_styles(tmp_path):
    script = "pair_style hybrid/scaled" + " 0.5 lj/cut 6 0.5 morse 6" * 2 + "\n"
    for k, depth in enumerate((0.009, 0.011), 1):
        script += f"pair_coeff * * lj/cut {k} {depth} 3.4\n"
        script += f"pair_coeff * * morse {k} {depth} 1.5 3.8\n"
    context, facts = check(tmp_path, script + "pair_modify shift yes")
    begin(context, facts)
    on_other_rank = replace(context, potential=scaling.read_potential(context.system.file))
    np.testing.assert_allclose(measure_gaps(on_other_rank, facts), [-0.1, 0.1])


def test_members_with_type_labels(tmp_path):
    script = "labelmap atom 1 Ar\n" + write_mean(0.9, 1.1, types="Ar Ar")
    np.testing.assert_allclose(measure_gaps(*check(tmp_path, script)), [-0.1, 0.1])


def test_members_that_differ_only_in_a_later_phase_are_no_copies(tmp_path):
    script = write_mean(1, 1) + "pair_coeff 2 2 lj/cut 2 0.011 3.4"
    phases = {name: {"structure": "fcc", "formula": name} for name in ("Ar", "Kr")}
    path = tmp_path / "phases.toml"
    write_phases(tmp_path, script, phases=phases, elements=["Ar", "Kr"])
    path.write_text(path.read_text().replace("[20]", "[20, 30]"))
    system = read_system(str(path))
    store = Store(system, system.phases[0])
    context = JobContext(system, scaling.read_potential(system.file), store, MPI.COMM_SELF)
    assert checked_facts(context)["n_members"] == 2


@pytest.mark.parametrize("depths", [(0.9, 1.1, 0.9, 1.1), (0.95, 0.95, 0.95, 1.15)])
def test_copies_count_once(tmp_path, depths):
    with pytest.warns(QuorumWarning, match="lj/cut 3 equals lj/cut 1.*count as 2"):
        found = check(tmp_path, write_mean(*depths))
    np.testing.assert_allclose(measure_gaps(*found), [-0.1, 0.1])


def test_a_folder_without_a_probe_keeps_its_members(tmp_path):
    script = write_mean(0.9, 1.1, 0.9, 1.1)
    begin(check(tmp_path, ARGON)[0], {"n_members": 4})
    for _ in range(2):  # the second start has a probe
        with pytest.warns(QuorumWarning, match="has 2 distinct members, but this run keeps the 4"):
            context, facts = check(tmp_path, script)
        np.testing.assert_allclose(measure_gaps(context, facts), [-0.1, 0.1] * 2)
        context.store.write_facts(facts)


@pytest.mark.parametrize("factor", [0.25, 0.4])
def test_bare_cores_are_no_members(tmp_path, factor):
    script = "pair_style hybrid/scaled" + f" {factor} eam {factor} zbl 1 2" * 2 + "\n"
    for k, name in enumerate(("Cu_u3", "Cu_u6"), 1):
        script += f"pair_coeff * * eam {k} {name}.eam\npair_coeff * * zbl {k} 29 29\n"
    with pytest.warns(QuorumWarning, match="unlike forces and make no committee") as caught:
        assert check(tmp_path, script, "Cu")[1]["n_members"] == 0
    assert "1/4" not in str(caught[0].message)


def test_potentials_that_have_the_factor_are_not_advised_to_take_it():
    forces_eV_A = np.random.default_rng(0).normal(size=(2, 8, 3))
    terms = [Term(f"eam {k}", 0.5, True, own) for k, own in enumerate(forces_eV_A)]
    warning = explain_no_committee(terms, forces_eV_A.mean(axis=0))
    assert "run each alone" in warning and "1/K" not in warning


# --- Elements and charges -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("commands", "names"),
    [
        ("pair_coeff * * library.meam Si C NULL C Si", "C Si"),
        ("pair_coeff * * sw a.sw Si NULL; pair_coeff * * eam/fs b.fs NULL Cu", "Si Cu"),
        ("pair_coeff * * Si.tersoff Si(B)", "Si(B)"),
        ("kim interactions Ga As", "Ga As"),
        ("pair_coeff * * mW.sw mW", ""),
        ("pair_coeff * * beads.sw A B", ""),
        ("pair_coeff * * a.sw Si; pair_style lj/cut 3; pair_coeff * * 1 1", ""),
    ],
)
def test_the_names_of_types(commands, names):
    assert name_types([x.split() for x in commands.split(";")]) == names.split()


@pytest.mark.parametrize(
    ("script", "elements", "found"),
    [(CUNI, ["Cu", "Ag"], "names of Ni Cu"), ("mass 1 58.69\n" + COPPER, ["Ni"], "masses of Cu")],
)
def test_types_of_another_element(tmp_path, script, elements, found):
    with pytest.warns(QuorumWarning, match=found):
        check(tmp_path, script, elements[-1], elements=elements)


def test_a_wrong_order_behind_a_variable(tmp_path):
    with pytest.raises(QuorumError, match="calls the atom types Ni Cu, but elements are Cu Ni"):
        check(tmp_path, hide(tmp_path, CUNI + "mass * 60"), "Cu", elements=["Cu", "Ni"])


@pytest.mark.parametrize("mass_Da", [1.0, 64.928, 65.38])
def test_a_stated_mass_is_meant(tmp_path, mass_Da):
    assert check(tmp_path, f"{COPPER}mass 1 {mass_Da}", "Cu")[1]["masses_Da"] == {"Cu": mass_Da}


def test_a_net_charge(tmp_path, capsys):
    salt = {"structure": "fluorite", "formula": "SrCl2"}
    keys = {"elements": ["Cl", "Sr"], "atom_style": "charge"}
    with pytest.raises(QuorumError, match=r"salt: has \+1 e per atom"):
        check(tmp_path, SALT, phases={"salt": salt}, **keys)
    pin_tools.write_run(tmp_path, crystal=salt | {"lattice_A": 7.0}, potential=keys)
    (tmp_path / "in.lj").write_text(SALT + "timestep 0.001")
    assert run_command(tmp_path, "pin run run.toml --check") == 2
    assert "has +1 e per atom" in capsys.readouterr().err
    assert not probe.describe_net_charge({"Al": 1.42, "O": -0.945}, {"Al": 2, "O": 3})
    assert not probe.describe_net_charge({"H": 1.0}, {"H": 54})


# --- Scripts as people write them -----------------------------------------------------------------


@pytest.mark.parametrize(
    "script",
    [
        CUNI + "min_modify dmax ${dmax}\nthermo_style custom step &\n c_unknown\nlog none\n",
        CUNI.replace("Ni Cu", "Cu Cu"),
        'variable types string "Cu Ni"\n' + CUNI.replace("Ni Cu", "${types}"),
        'if "1 > 2" then "pair_style eam/fs" else "pair_style eam/alloy"\n' + CUNI.split("\n")[1],
        "variable style string eam/alloy\n" + CUNI.replace("eam/alloy", "${style}"),
        'print "mass of the atoms"\n' + CUNI,
        "boundary p p p\ninclude potential.mod",
    ],
)
def test_scripts_of_one_potential(tmp_path, script):
    (tmp_path / "potential.mod").write_text(CUNI + "min_modify dmax ${dmax}\n")
    found, plain = (check(tmp_path, x, "Cu")[1] for x in (script, CUNI.replace("Ni Cu", "Cu")))
    assert found["enthalpy_at_rest_eV"] == pytest.approx(plain["enthalpy_at_rest_eV"], abs=1e-9)
    assert found["masses_Da"]["Cu"] == plain["masses_Da"]["Cu"]


def test_commands_that_depend_on_the_box_are_refused(tmp_path):
    with pytest.raises(QuorumError, match="with its commands for another box"):
        check(tmp_path, ARGON.replace("lj/cut 6", "lj/cut $(lx/2)"))


def test_an_included_script_is_found_without_starting_lammps(tmp_path, monkeypatch):
    monkeypatch.delattr(Replica, "open")
    file = read_system(write_phases(tmp_path, "include Ta06A.snap", "Ta")).file
    assert "Ta06A.snapcoeff" in scaling.read_potential(file).files
    with pytest.raises(QuorumError, match="line 1: Ta07.snap: no such file"):
        scaling.read_potential(read_system(write_phases(tmp_path, "include Ta07.snap")).file)


def test_kim_init_comes_before_the_box(tmp_path):
    script = "variable model string M\nkim init ${model} metal\nkim interactions Ni Cu\n"
    potential = scaling.read_potential(read_system(write_phases(tmp_path, script, "Cu")).file)
    assert potential.head[-2:] == script.splitlines()[:2]
    assert potential.table.elements == ("Ni", "Cu")


@pytest.mark.parametrize("phase", [{"structure": "fcc", "formula": "Ar"}, {"melt": "Ar"}])
def test_a_lone_style_has_the_dynamics_of_hybrid_scaled(tmp_path, monkeypatch, phase):
    script = "pair_style lj/smooth/linear 6\npair_coeff * * 0.0103 3.4"
    ends = []
    for styles in ((), ("lj/smooth/linear",)):
        monkeypatch.setattr(scaling, "_LONE_STYLES", styles)
        context, facts = check(tmp_path, script, phases={"x": phase})
        with scaled_box(context, "", tmp_path / "log", facts["probe"].frame, 80) as box:
            box.do(f"variable {scaling.COUPLING} equal 1-step/200", "timestep 0.01")
            box.do("velocity all create 80 1", "fix move all nve", "run 150")
            ends.append([box.energy_eV(), *box.look()[1].ravel()])
    np.testing.assert_allclose(*ends, atol=1e-8)


@pytest.mark.parametrize(
    ("model", "energy_eV"),
    [
        ("SW_StillingerWeber_1985_Si__MO_405512056662_005", -4.3364),
        ("Sim_LAMMPS_ModifiedTersoff_KumagaiIzumiHara_2007_Si__SM_773333226968_000", -4.63),
    ],
)
def test_models_of_openkim(tmp_path, model, energy_eV):
    with lammps.lammps(cmdargs=["-log", "none", "-screen", "none"]) as instance:
        if not instance.has_package("KIM"):
            pytest.skip("needs a LAMMPS with KIM, and openkim-models")
    phases = {"diamond": {"structure": "diamond", "formula": "Si"}}
    _, facts = check(tmp_path, f"kim init {model} metal\nkim interactions Si", phases=phases)
    assert facts["enthalpy_at_rest_eV"] == pytest.approx(energy_eV, abs=1e-3)


def test_removing_a_copy_does_not_halve_the_potential_in_silence(tmp_path):
    with pytest.warns(QuorumWarning, match=r"once, with the factor \$\(1/2\)"):
        check(tmp_path, write_mean(0.99, 0.99, 1.01))
    half = "pair_style hybrid/scaled 0.5 eam\npair_coeff * * eam Cu_u3.eam\n"
    with pytest.warns(QuorumWarning, match="add up to 0.5, which weakens"):
        check(tmp_path, half, "Cu")


# --- Messages -------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["own.eam", "${stem}.eam"])
def test_phases_name_the_file_and_repeat_the_warning_on_its_element(tmp_path, capsys, name):
    shutil.copy(remd_tools.POTENTIALS / "Cu_u3.eam", tmp_path / "own.eam")
    script = f"variable stem string own\npair_style eam\npair_coeff * * {name}\n"
    write_phases(tmp_path, script, "Ni", elements=["Ni"])
    assert run_command(tmp_path, "phases phases.toml") == 0
    assert f"is read from {tmp_path}/own.eam" in "".join(capsys.readouterr())
    assert run_command(tmp_path, "phases phases.toml --analyse") == 0
    for text in capsys.readouterr().out, (tmp_path / "phases" / "results.txt").read_text():
        assert "masses of Cu" in text
    shutil.copy(remd_tools.POTENTIALS / "Cu_u6.eam", tmp_path / "own.eam")
    assert run_command(tmp_path, "phases phases.toml") == 2
    assert "change own.eam back" in capsys.readouterr().err
