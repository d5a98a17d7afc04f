"""Parts of pair_style hybrid/scaled as a committee, in `phases`, `pin` and `remd`.

The members are Lennard-Jones potentials of different depths, so their energies are proportional.
"""

import numpy as np
import pytest
from mpi4py import MPI

import pin_tools
import remd_tools
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps import members as lammps_members
from quorum_md.lammps import probe
from quorum_md.phases import analyse, run
from quorum_md.pinning.jobs import read_job
from toml_tools import to_toml

DEPTHS = np.array([0.97, 0.99, 1.04])
SPREAD = DEPTHS.std(ddof=1)
EPSILON_EV = 0.0103
FCC = {"structure": "fcc", "formula": "Ar", "atoms": 108}


def write_committee(types="* *", shared="", cutoff_A=6.8, sigma_A=3.4):
    """Return the commands of members that differ in the depth for these types."""
    factors = "${third}", "v_third", "$(1 / 3)"
    parts = " ".join(f"{factor} lj/cut {cutoff_A}" for factor in factors)
    lines = ["variable third equal 1/3", f"pair_style hybrid/scaled {parts} {shared}"]
    for number, depth in enumerate(DEPTHS, 1):
        lines.append(f"pair_coeff * * lj/cut {number} {EPSILON_EV} {sigma_A}")
        lines.append(f"pair_coeff {types} lj/cut {number} {depth * EPSILON_EV} {sigma_A}")
    return "\n".join([*lines, "pair_modify shift yes\n"])


@pytest.mark.parametrize(
    ("terms", "members"),
    [  # the factor, name and size of the forces of each; "?" acts on some types only
        ("0.5,pace 1,1; 0.5,pace 2,1.1", "pace 1; pace 2"),
        ("0.333,a,1; 0.333,b,1.1; 0.333,c,0.9", "a; b; c"),
        ("0.5,a,1; 0.5,b,1.1; 0.5,c?,0.1", "a; b"),
        ("0.5,a 1,1; 0.5,a 2,1.1; 0.5,z 1,1; 0.5,z 2,1.1", "a 1,z 1; a 2,z 2"),
        ("0.5,a,1; 0.5,b,0.3; 0.5,z,0.8", "a; b,z"),
        ("0.5,a,1; 0.5,z 1,0; 0.5,b,1.1; 0.5,z 2,0", "a,z 1; b,z 2"),
        ("0.5,z 1,0; 0.5,a,1; 0.5,z 2,0; 0.5,b,1.1", "z 1,a; z 2,b"),
        ("0.25,a 1,1; 0.25,z 1,0; 0.25,a 2,1.1; 0.25,z 2,0", ""),
        ("0.5,a,1; 0.5,z,0.1", ""),
        ("0.5,a?,1; 0.5,b?,1", ""),
        ("0.5,a,1; 0.5,b?,1", ""),
        ("0.25,a,1; 0.75,b,1", ""),
        ("0.5,a,1; 0.5,b,1; 0.5,c,1", ""),
    ],
)
def test_which_parts_are_members(terms, members):
    terms = [
        lammps_members.Term(name, float(factor), "?" not in name, np.full((2, 3), float(size)))
        for factor, name, size in (x.split(",") for x in terms.split(";"))
    ]
    groups = lammps_members.group_terms(terms, sum(x.factor * x.forces_eV_A for x in terms))
    assert "; ".join(",".join(x.name for x in group) for group in groups) == members


def write_phases(folder, script, range_K, phases, goal, elements=("Ar",)):
    (folder / "in.potential").write_text(script)
    tables = {"potential": {"script": "in.potential", "elements": [*elements]}, "goal": goal}
    tables |= {f"phases.{name}": phase for name, phase in phases.items()}
    path = folder / "phases.toml"
    path.write_text(to_toml(tables | {"state": {"temperatures_K": range_K}}))
    return str(path)


def compute_diagram(*arguments):
    path = write_phases(*arguments)
    assert run(path, MPI.COMM_WORLD) == 0
    return analyse(path)


def compute_static_energy_eV():
    """Return the energy per atom of fcc at rest, with the two shells within 5.9 Å."""
    sixths = (3.4 / np.outer(np.linspace(3.7, 3.9, 201), [1, 2**0.5])) ** 6
    at_cutoff = (3.4 / 5.9) ** 12 - (3.4 / 5.9) ** 6
    return (2 * EPSILON_EV * (sixths**2 - sixths - at_cutoff) @ [12, 6]).min()


def test_the_model_error_of_a_cold_crystal(tmp_path):
    script = write_committee(cutoff_A=5.9)
    fcc = FCC | {"atoms": 32}
    diagram = compute_diagram(tmp_path, script, [10, 11], {"fcc": fcc}, {"error_meV": 1})
    energy_eV = compute_static_energy_eV() + 1.5 * 8.617e-5 * 10
    found = diagram.free_energy("fcc", 10)
    assert found.model_error == pytest.approx(-SPREAD * energy_eV, rel=0.01)


@pytest.mark.slow
def test_a_melting_point_is_proportional_to_the_depth(tmp_path):
    phases = {"fcc": FCC, "melt": {"melt": "Ar"}}
    diagram = compute_diagram(tmp_path, write_committee(), [59.2, 68], phases, {"error_K": 2})
    (found,) = diagram.transitions
    assert abs(found.mean - 62.5) < 3 * found.sampling_error
    assert found.model_error / found.mean == pytest.approx(SPREAD, rel=0.1)


@pytest.mark.slow
def test_members_that_differ_in_unlike_pairs_are_regular_solutions(tmp_path):
    script = write_committee("1 2", cutoff_A=5.9)
    fcc = FCC | {"formula": "ArKr", "fractions": [0, 0.3]}
    goal = {"error_meV": 1}
    diagram = compute_diagram(tmp_path, script, [40, 41], {"fcc": fcc}, goal, ("Ar", "Kr"))
    energy_eV = compute_static_energy_eV() + 1.5 * 8.617e-5 * 40
    for x in (0.15, 0.3):
        found = diagram.free_energy("fcc", 40, fraction=x)
        assert found.model_error == pytest.approx(-2 * x * (1 - x) * SPREAD * energy_eV, rel=0.05)


def test_tail_corrections_are_refused(tmp_path):
    script = write_committee().replace("shift", "tail")
    with pytest.raises(QuorumError, match="line 2: hybrid/scaled does not scale tail"):
        compute_diagram(tmp_path, script, [70, 80], {"melt": {"melt": "Ar"}}, {})


def test_rounded_factors_are_named(tmp_path, capsys):
    script = write_committee().replace("1/3", "0.33")
    assert (
        main(["phases", write_phases(tmp_path, script, [10, 11], {"fcc": FCC}, {}), "--check"]) == 0
    )
    said = capsys.readouterr().err
    assert "add up to 0.9933" in said and "give each potential $(1/3)" in said


def write_exchange(folder, potential, **tables):
    script = f"{potential}\ntimestep 0.002\n{remd_tools.THERMOSTATS['nvt']}"
    return remd_tools.write_run(folder, remd_tools.box("2 2 2"), script, **tables)


def test_replica_exchange_adds_a_shared_term_to_each_member(tmp_path):
    script = write_committee(shared="1.0 morse 4", sigma_A=2.3)
    script += "pair_coeff * * morse 0.3 1.4 2.8\ncompute shared all pair morse"
    write_exchange(tmp_path, script, output={"columns": ["c_shared"]})
    remd_tools.remd(tmp_path, 2)
    rows = remd_tools.rows(tmp_path)
    own_eV = rows["energy_eV"][..., None] - rows["columns"]
    np.testing.assert_allclose(rows["members_eV"], rows["columns"] + own_eV * DEPTHS, atol=1e-9)


def test_a_path_between_two_potentials_is_no_committee(tmp_path):
    script = "pair_style hybrid/scaled ${x} lj/cut 5 $(1-v_x) morse 4\n"
    script += "pair_coeff * * lj/cut 0.1 2.3\npair_coeff * * morse 0.3 1.4 2.8"
    states = {"temperatures_K": [600, 600], "variables": {"x": [0.5, 0.4]}}
    remd_tools.remd(write_exchange(tmp_path, script, states=states))
    assert remd_tools.rows(tmp_path)["members_eV"].shape == (20, 2, 0)


def test_the_members_of_a_scaled_model_are_scaled(tmp_path):
    script = "pair_style hybrid/scaled 0.25 quorum nbmotaw outside ignore\n"
    script += "pair_coeff * * quorum Nb Mo\ncompute own all pair quorum"
    write_exchange(tmp_path, script, output={"columns": ["c_own[2]"]}, exchange={"attempts": 1})
    remd_tools.remd(tmp_path)
    rows = remd_tools.rows(tmp_path)
    np.testing.assert_allclose(rows["members_eV"][..., 1:2], 0.25 * rows["columns"], atol=1e-6)


def run_without_members(monkeypatch, folder, words):
    """Run a command as version 0.4.0 did."""
    with monkeypatch.context() as patch:
        patch.chdir(folder)
        patch.setattr(probe, "_find_committee", lambda *_: (lammps_members.Members(), ""))
        assert main(words.split()) == 0
    next(folder.glob("*/probe.json")).unlink()


def test_a_replica_exchange_without_members_continues(tmp_path, monkeypatch):
    write_exchange(tmp_path, write_committee(sigma_A=2.3))
    run_without_members(monkeypatch, tmp_path, "remd run.toml")
    remd_tools.change(tmp_path, "attempts = 20", "attempts = 22")
    remd_tools.remd(tmp_path, 2, "--resume")
    assert remd_tools.rows(tmp_path)["members_eV"].shape == (22, 4, 0)


@pytest.mark.parametrize("began_without", [False, True])
def test_pinning_records_the_members_unless_it_began_without(tmp_path, monkeypatch, began_without):
    steps = {"bulk_steps": 400, "bulk_equilibration_steps": 150, "melt_steps": 150}
    steps |= {"equilibration_steps": 50, "melt_K": 300.0, "attempts": 1}
    steps |= {"thermostat_steps": 30, "barostat_steps": 100}  # so that the bulk runs pass
    pin_tools.write_run(tmp_path, run=steps, state={"temperatures_K": [100.0]})
    (tmp_path / "in.lj").write_text(write_committee(cutoff_A=5.9) + "timestep 0.01\n")
    if began_without:
        run_without_members(monkeypatch, tmp_path, "pin prepare run.toml")
    pin_tools.pin(tmp_path, "run", "run.toml")
    job = read_job(tmp_path / "pin" / "pinned-0100.0K-0")
    assert job.n_members == (0 if began_without else 3)
    if not began_without:
        np.testing.assert_allclose(job.members_eV, np.outer(job["potential_eV"], DEPTHS), 1e-9)
