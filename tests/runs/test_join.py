"""Members and observables from other files, joined with a run by its steps.

The run is of a harmonic crystal, whose members differ in their stiffness.
"""

import numpy as np
import pytest
from ase import Atoms
from ase.io import write

import lammps_like as like
from quorum_md import QuorumError, average, load_runs
from quorum_md.base.join import Rows, convert_times, join_rows
from quorum_md.cli import main
from quorum_md.units import HARTREE_EV, thermal_energy_eV

KT_EV, N_ATOMS, N_ROWS, STRIDE = thermal_energy_eV(300), 8, 2401, 10
STIFFNESSES = np.array([0.94, 1.0, 1.06])
STEPS = STRIDE * np.arange(N_ROWS)
SQUARES = np.random.default_rng(1).gamma(1.5 * N_ATOMS, size=N_ROWS)  # energy over kT
MEMBERS_EV = KT_EV * np.outer(SQUARES, STIFFNESSES)
SQUARES += np.random.default_rng(2).normal(size=N_ROWS)  # else they would be taken for the energy
EXACT = 1.5 * N_ATOMS / STIFFNESSES  # averages of the squares
HEAD = f"units metal\nread_data argon.data\n  {N_ATOMS} atoms\ntimestep 0.002\n"


@pytest.fixture
def log(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    columns = {"Temp": np.full(N_ROWS, 300.0), "PotEng": MEMBERS_EV[:, 1], "v_squares": SQUARES}
    table = like.one(None, STEPS, table={k: x.repeat(STRIDE) for k, x in columns.items()})
    return like.write(
        tmp_path, f"run {STEPS[-1]}\n" + table.replace("216 atoms", "8 atoms"), script=HEAD
    )


def write_frames(rows, energies_eV=MEMBERS_EV):
    frames = [
        Atoms(
            f"Ar{N_ATOMS}",
            np.arange(3.0 * N_ATOMS).reshape(-1, 3),
            info={"step": STEPS[k], "energy": x.mean(), "energy_ensemble": x},
        )
        for k, x in zip(rows, energies_eV[rows], strict=True)
    ]
    write("scored.extxyz", frames)
    return "scored.extxyz"


def write_table(name, head, *columns):
    np.savetxt(name, np.column_stack(columns), "%.12g", header=head, comments="")
    return name


def assert_exact_members(result):
    assert np.abs(result.members - EXACT).max() < 3.5 * result.sampling_error < 0.45
    assert result.model_error == pytest.approx(EXACT.std(ddof=1), rel=0.15)


def test_scored_frames_give_their_members_to_the_log(log):
    (run,) = load_runs(log, committee=[write_frames(np.arange(0, N_ROWS, 2))], discard=0)
    assert run.stride == 2 * STRIDE and run.temperature_K == 300 and run.reference_name == "mean"
    np.testing.assert_allclose(run.energies_eV, MEMBERS_EV[::2], atol=1e-7)
    assert_exact_members(average(run, "v_squares"))


def test_a_plain_table_of_members_is_paired_by_its_length(log):
    table = write_table("members.dat", "", MEMBERS_EV[::2] / HARTREE_EV)
    (run,) = load_runs(log, committee=[table], discard=100)
    assert run.steps[0] == 100 * STRIDE
    assert_exact_members(average(run, "v_squares"))


def test_members_of_other_frames_or_in_another_unit_are_refused(log):
    with pytest.raises(QuorumError, match="fluctuates by .* against these energies"):
        load_runs(log, committee=[write_frames(np.arange(200), MEMBERS_EV[::-1])])
    with pytest.raises(QuorumError, match="--committee-unit"):
        load_runs(log, committee=[write_table("members.dat", "", MEMBERS_EV)])


@pytest.mark.parametrize(
    ("name", "head", "first", "observable"),
    [
        ("x.dat", "# step x", STEPS, "x.dat:x"),
        ("x.dat", "# time{picosecond} x", 0.002 * STEPS, "x.dat:x"),
        ("x.dat", "# Fix print output for fix x", STEPS, "x.dat:column2"),
        ("COLVAR", "#! FIELDS time x", 0.002 * STEPS, "COLVAR:x"),
        ("COLVAR", "#! FIELDS time x", 0.002 * STEPS, "x"),
    ],
)
def test_a_column_of_another_file_is_averaged_at_its_own_stride(log, name, head, first, observable):
    write_table(name, head, first[::3], SQUARES[::3])
    runs = load_runs(log, committee=[write_frames(np.arange(N_ROWS))], discard=0)
    result = average(runs, observable)
    assert result.n_frames == len(SQUARES[::3])
    assert result.mean == pytest.approx(SQUARES[::3].mean())
    assert np.abs(result.members - EXACT).max() < 3.5 * result.sampling_error


def test_the_output_has_the_steps_of_a_file_that_ends_early(log, capsys):
    write_table("x.dat", "# step x", STEPS[:600:2], SQUARES[:600:2])
    assert main(["reweight", str(log), "--observable", "x.dat:x", "--discard", "0"]) == 0
    text = " ".join(capsys.readouterr().out.split())
    assert "300 frames, steps 0 to 5980 every 20" in text and "x.dat has only the steps" in text


def test_keywords_of_loading_serve_an_average(log):
    assert_exact_members(average(log, "v_squares", committee=write_frames(np.arange(N_ROWS))))
    with pytest.raises(QuorumError, match="temperature: is no argument; .*temperature_K"):
        average(log, "pe", temperature=300)


def test_two_plain_tables_are_a_run(log):
    """They are the input of i-pi-committee-reweight."""
    members = write_table("members.dat", "", MEMBERS_EV / HARTREE_EV)
    squares = write_table("squares.dat", "", SQUARES[::2])
    runs = load_runs(squares, committee=[members], temperature_K=300, discard=0)
    assert_exact_members(average(runs, runs[0].table.columns[-1].name))


def test_rows_without_steps_are_paired_only_if_their_ends_meet():
    first, second = join_rows(Rows("a", 4), Rows("b", 10))
    assert first.tolist() == [0, 1, 2, 3] and second.tolist() == [0, 3, 6, 9]
    assert join_rows(Rows("a", 4), Rows("b", 8), ratio=3)[1].tolist() == [0, 3, 6]
    with pytest.raises(QuorumError, match="b: has 8 rows, but a has 4"):
        join_rows(Rows("a", 4), Rows("b", 8))


def test_times_between_steps_are_refused():
    assert convert_times("a", np.array([0.0, 20.0]), 2.0).tolist() == [0, 10]
    with pytest.raises(QuorumError, match="not a multiple of the time step"):
        convert_times("a", np.array([0.0, 21.0]), 2.0)
