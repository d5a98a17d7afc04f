"""Scripts as people write them: derived columns, repeated steps, walls, ramps, large systems."""

import numpy as np
import pytest

import ipi_like
import lammps_like as like
from quorum_md.analysis import averages_of
from quorum_md.analysis.select import of_runs
from quorum_md.averages.members import are_linear, marked
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs import ipi
from quorum_md.runs.lammps import load_run, load_runs
from quorum_md.runs.pool import pooled
from quorum_md.runs.records import read_records, write_records
from quorum_md.structures.beside import facts_beside
from quorum_md.verification.averages import average_under_driving

N = 400
RUN = ipi_like.harmonic_run(N)
ENERGIES = {name: x for name, x in like.columns(RUN).items() if name not in ("Temp", "Volume")}
NOISE = np.random.default_rng(1).normal(size=N)
STATEMENT = "quorum: kind of members: from all weights\n"


def dynamics(columns=ENERGIES, first=0, **options):
    table = {name: np.append(np.zeros(first), x) for name, x in columns.items()}
    return f"run {N}\n" + like.one(RUN, range(first, first + N), table=table, **options)


def thermostat(start_K, stop_K=None):
    return f"fix nvt all nvt temp {start_K} {stop_K or start_K} 0.1\n"


def load(folder, lines, columns):
    return load_run(like.write(folder, f"{lines}\n", dynamics(ENERGIES | columns)), discard=0)


# --- Derived columns ------------------------------------------------------------------------------

TWO = "variable a equal lx\nvariable p equal pxx\nfix x all ave/time 1 1 1 v_a v_p"


@pytest.mark.parametrize(
    ("lines", "name"),
    [
        ("variable x equal press", "v_x"),
        ('variable x equal "v_p / 1e4"\nvariable p equal -(pxx+pyy)/2', "v_x"),
        ("variable x equal c_thermo_press[3]", "v_x"),
        ("variable x equal fcm(top,z)", "v_x"),
        ("variable x equal pe^2", "v_x"),
        ("compute s all stress/atom NULL\ncompute x all reduce sum c_s[*]", "c_x[1]"),
        ("variable f atom fx*fx\ncompute x all reduce ave v_f", "c_x"),
        ("compute e all pe/atom\ncompute x top reduce sum c_e", "c_x"),
        (TWO, "f_x[2]"),
        (f"{TWO}\nvariable x equal sum(f_x)", "v_x"),
    ],
)
def test_what_is_computed_from_forces_is_doubtful_and_cannot_be_tuned(tmp_path, lines, name):
    run = load(tmp_path, lines, {name: NOISE})
    assert [reason.kind for reason in run.observable(name).doubts] == ["no_reweighting"]
    assert run.reweight(name).verdict != "ok" and name in run.names()
    with pytest.raises(QuorumError, match="computed from forces"):
        average_under_driving(run, run.observable(name))


@pytest.mark.parametrize(
    ("lines", "name"),
    [
        ("variable press equal lx\nvariable x equal v_press", "v_x"),
        ("variable x equal press\nvariable x equal vol", "v_x"),
        ("variable x equal $(press)*vol\nvariable x equal 1.5*vol", "v_x"),
        ("variable x equal c_members[1]-c_members[2]", "v_x"),
        ("variable x equal v_x", "v_x"),
        (TWO, "f_x[1]"),
        (f"{TWO}\nvariable x equal f_x[1]", "v_x"),
    ],
)
def test_functions_of_positions_inherit_no_doubt(tmp_path, lines, name):
    run = load(tmp_path, lines, {name: NOISE})
    assert not run.observable(name).doubts and name in run.names()


def test_an_energy_per_atom_is_that_of_each_member(tmp_path):
    run = load(tmp_path, "variable e equal pe/atoms", {"v_e": RUN["potential"] / 216})
    np.testing.assert_allclose(run.observable("v_e").values, RUN["energies"] / 216)
    assert not run.observable("v_e").doubts


def test_a_temperature_in_a_variable_is_not_carried_to_another(tmp_path):
    run = load(tmp_path, "variable t equal temp", {"v_t": NOISE})
    with pytest.raises(QuorumError, match="depends on momenta"):
        pooled([run], 305).observable("v_t")
    *_, carried = averages_of(run, at_K=[300, 305])
    assert [observable.name for observable, _ in carried.results] == ["PotEng"]
    words = ["reweight", run.table.path, "--at-temperature", "300", "305"]
    assert main([*words, "--json", str(tmp_path / "results.json")]) == 0


# --- Repeated steps -------------------------------------------------------------------------------

DUMP = "dump d all custom 4 {} id element x y z\n"
APPENDED = DUMP.format("run.dump") + "dump_modify d append yes\n"


def write_staircase(folder, dump):
    stages = (
        f"reset_timestep 0\n{thermostat(T)}{dump.format(T=T)}{dynamics()}undump d\n"
        for T in (100, 200, 300)
    )
    return like.write(folder, *stages)


def write_dump(path, *positions_A):
    """Write a stage for each position, about which one atom scatters."""
    box = "ITEM: BOX BOUNDS pp pp pp\n" + "0 9\n" * 3
    frames = (
        f"ITEM: TIMESTEP\n{step}\nITEM: NUMBER OF ATOMS\n1\n{box}"
        f"ITEM: ATOMS id element x y z\n1 Nb {x + 0.01 * NOISE[step]} 0 0\n"
        for x in positions_A
        for step in range(0, N, 4)
    )
    path.parent.mkdir(exist_ok=True)
    path.write_text("ITEM: UNITS\nmetal\n" + "".join(frames))
    return path


def average_position_A(run, dump):
    function = dump.with_name("my.py")
    function.write_text("def x(atoms):\n    return atoms.positions[0, 0]\n")
    (section,) = averages_of(run, f"{function}:x", trajectories=dump)
    return round(float(section.results[0][1].mean), 1)


@pytest.mark.parametrize("name", ["run.dump", "renamed.dump"])
def test_each_stage_gets_its_own_frames(tmp_path, name):
    runs = load_runs([write_staircase(tmp_path, APPENDED)])
    dump = write_dump(tmp_path / name, 1, 2, 3)
    assert [average_position_A(run, dump) for run in runs] == [1, 2, 3]
    write_records(tmp_path / "run.h5", runs)
    assert average_position_A(read_records(tmp_path / "run.h5")[1], dump) == 2
    (candidates,) = of_runs(runs[:1], [[dump]], None)
    assert candidates.structures([5])[0].positions[0, 0] == pytest.approx(1, abs=0.1)


@pytest.mark.parametrize("name", ["run.dump", "renamed.dump"])
def test_an_overwritten_dump_serves_the_last_stage_alone(tmp_path, name):
    log = write_staircase(tmp_path, DUMP.format("run.dump"))
    dump = write_dump(tmp_path / name, 3)
    assert average_position_A(load_run(log), dump) == 3
    with pytest.raises(QuorumError, match="of run 1.*--trajectory"):
        average_position_A(load_run(log, temperature_K=100), dump)


@pytest.mark.parametrize(
    "lines", [DUMP.format("/old/{T}/run.dump"), "shell cd ../{T}\n" + DUMP.format("run.dump")]
)
def test_a_dump_for_each_stage(tmp_path, lines):
    runs = load_runs([write_staircase(tmp_path, lines)])
    dump = write_dump(tmp_path / "100" / "run.dump", 1)
    assert average_position_A(runs[0], dump) == 1
    with pytest.raises(QuorumError, match="frames of run 1, expected those of run 3"):
        average_position_A(runs[2], dump)


def test_a_part_of_a_dump_serves_one_chosen_run(tmp_path):
    log = write_staircase(tmp_path, APPENDED)
    dump = write_dump(tmp_path / "part.dump", 2)
    with pytest.raises(QuorumError, match="give --runs 1"):
        averages_of(log, "rdf", each="temperature", trajectories=dump)
    assert average_position_A(load_runs([log])[1], dump) == 2


def test_the_log_of_a_dump_is_found_among_many(tmp_path):
    for k in range(120):
        (tmp_path / f"in.{k}").write_text("units real\n" + DUMP.format(f"{k}.dump"))
    like.write(tmp_path, DUMP.format("&\nrun.dump"))
    assert facts_beside(str(tmp_path / "run.dump"))[:2] == ("metal", ("Nb", "Mo"))


# --- Walls and ramps ------------------------------------------------------------------------------

WALL = "fix w all wall/reflect xlo EDGE xhi v_w\nvariable w equal "


@pytest.mark.parametrize(
    "lines", ["fix w all wall/reflect xlo EDGE", f"{WALL}9", f"{WALL}2e0*v_a\nvariable a equal 4"]
)
def test_a_hard_wall_at_rest_changes_no_weight(tmp_path, lines):
    free = pooled([load(tmp_path, "", {})], 305)
    confined = pooled([load(tmp_path, lines, {})], 305)
    np.testing.assert_array_equal(confined.weights.values, free.weights.values)


@pytest.mark.parametrize(
    "formula", ["ramp(9,8)", "9-v_a\nvariable a equal time", "xcm(all,x)", "v_b"]
)
def test_a_moving_wall_is_refused(tmp_path, formula):
    with pytest.raises(QuorumError, match="wall/reflect.*(follows v_w|may move)"):
        pooled([load(tmp_path, WALL + formula, {})], 305)


def test_runs_between_other_walls_are_not_pooled(tmp_path):
    with pytest.raises(QuorumError, match="xhi 9.* xhi 8"):
        pooled([load(tmp_path, f"{WALL}{x}", {}) for x in (8, 9)], 305)


def test_ramps_are_called_ramps(tmp_path):
    ends_K = [(300, 300), (300, 400), (400, 400), (400, 300)]
    parts = (thermostat(*ends) + dynamics(first=k * N) for k, ends in enumerate(ends_K))
    runs = load_runs([like.write(tmp_path, *parts)])
    assert [run.temperature_K for run in runs] == [300, 400]
    assert "runs 2, 4 (800 rows), on a ramp of the temperature" in runs[0].notes[0]


# --- Members --------------------------------------------------------------------------------------


@pytest.mark.parametrize("line", ["fix h all hmc 1 1 300", "compute h all fep/ta 300 xy 1.01"])
def test_members_of_trials_in_the_log_of_a_former_plugin_are_refused(tmp_path, line):
    with pytest.raises(QuorumError, match=f"{line.split()[3]}.*quorum score"):
        load(tmp_path, line, {"PotEng": RUN["potential"] - 0.3 * (NOISE > 1.5)})


def draw_large_system(is_linear=True):
    """Energies (N, 8) in eV of the members in about 100 000 atoms."""
    rng = np.random.default_rng(0)
    changes = rng.normal(0, 0.1, (8, 20))
    changes = marked(changes) if is_linear else changes - changes.mean(axis=0)
    return -1.05e6 + 20 * NOISE[:, None] + rng.normal(30, 1, (N, 20)) @ changes.T


def load_rounded(folder, energies_eV, lines, **options):
    columns = {f"c_members[{k}]": x for k, x in enumerate(energies_eV.T, 1)}
    rows = dynamics({"PotEng": energies_eV.mean(axis=1), **columns}, **options)
    return load_run(like.write(folder, lines, rows), discard=0)


@pytest.mark.parametrize("norm", ["no", "yes"])
def test_stated_members_stay_linear_in_a_rounded_log(tmp_path, norm):
    exact_eV = draw_large_system()
    lines = f"thermo_modify norm {norm}\n"
    options = {"number": "{:.8g}"} if norm == "no" else {"number": "{:.7g}", "factor": 1 / 216}
    plain = load_rounded(tmp_path, exact_eV, lines, **options)
    stated = load_rounded(tmp_path, exact_eV, f"  {STATEMENT}{lines}", **options)
    assert are_linear(stated.energies_eV) and not are_linear(plain.energies_eV)
    assert np.std(stated.energies_eV - exact_eV) < np.std(plain.energies_eV - exact_eV)
    assert stated.committee_run().is_linear


def test_members_of_several_fits_are_not_changed(tmp_path):
    exact_eV = draw_large_system(is_linear=False).round(1)
    run = load_rounded(tmp_path, exact_eV, STATEMENT)
    np.testing.assert_array_equal(run.energies_eV, exact_eV)


@pytest.mark.parametrize("is_stated", [True, False])
def test_stated_members_stay_linear_in_single_precision_with_i_pi(tmp_path, is_stated):
    energies_eV = draw_large_system().astype(np.float32).astype(float)
    large = RUN | {"energies": energies_eV, "potential": energies_eV.mean(axis=1)}
    out, committee = ipi_like.write_run(tmp_path, large, stride=1, committee_stride=1)
    if is_stated:
        ipi_like.damage(out, ipi_like.HEADER, f"{ipi_like.HEADER}# {STATEMENT}")
    run = ipi.load_run(out, committee=[committee], temperature_K=300)
    assert are_linear(run.energies_eV) == is_stated
