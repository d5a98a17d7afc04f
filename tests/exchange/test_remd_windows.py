"""Umbrella windows of `quorum remd`, pooled without their bias, against exact averages."""

import shutil
from types import SimpleNamespace

import numpy as np
import pytest

from exact_series import assert_unit_normal
from quorum_md.analysis import average, load_runs
from quorum_md.errors import QuorumError
from quorum_md.exchange.input import check_scripts, read_remd
from quorum_md.exchange.records import JournalHeader, add_window, state_run
from quorum_md.exchange.windows import StateBiases
from quorum_md.runs.pool import pooled
from quorum_md.runs.run import Bias
from quorum_md.units import KCAL_MOL_EV, thermal_energy_eV
from remd_tools import remd, write_run
from run_tools import without_bias

DIMER = """
units metal
atom_modify map array
region box block 0 20 0 20 0 20
create_box 1 box
create_atoms 1 single 9 10 10
create_atoms 1 single 11 10 10
mass 1 10.81
group one id 1
group two id 2
velocity all create ${temperature} ${seed} mom no
"""
BOND = """
pair_style zero 1.0
pair_coeff * *
timestep 0.001
fix md all nve
fix bath all langevin ${temperature} ${temperature} 0.05 ${seed}
fix bond one spring couple two 1.0 0 0 0 2.0
fix_modify bond energy yes
compute_modify thermo_temp extra/dof 0
variable d equal sqrt((xcm(one,x)-xcm(two,x))^2+(xcm(one,y)-xcm(two,y))^2+ &
  (xcm(one,z)-xcm(two,z))^2)
"""
# each window is half as wide as the distribution without it
PULL = "fix pull one spring couple two 3.0 0 0 0 ${at}\nfix_modify pull energy yes\n"
CENTRES_A = [1.5, 1.8, 2.1, 2.4, 2.7]


def exact(kelvin):
    r = np.linspace(0.5, 3.5, 3001)
    energy_eV = 0.5 * (r - 2) ** 2
    weights = r**2 * np.exp(-energy_eV / thermal_energy_eV(kelvin))
    return {
        "v_d": np.average(r, weights=weights),
        "potential": np.average(energy_eV, weights=weights),
    }


def write(folder, script=BOND + PULL, centres=CENTRES_A, kelvins=None, structure=DIMER, **tables):
    exchange = {"attempts": 500, "steps": 60, "seed": 1} | tables.pop("exchange", {})
    return write_run(
        folder,
        structure,
        script,
        states={"temperatures_K": kelvins or [400] * len(centres), "variables": {"at": centres}},
        lammps={"elements": ["B"]},
        exchange=exchange,
        checkpoint={"every": 10000},
        **{"output": {"columns": ["v_d", "f_pull"]}} | tables,
    )


def simulate(folder, *arguments, **options):
    remd(write(folder, *arguments, **options), 1)
    return folder / "remd" / "records.h5"


def z_scores(record, kelvin, bias="f_pull"):
    runs = load_runs(record, bias=bias)
    results = {name: average(runs, name, at_K=kelvin) for name in exact(kelvin)}
    return [
        (x.mean - exact(kelvin)[name]) / x.sampling_error for name, x in results.items()
    ], results


@pytest.fixture(scope="module")
def record(tmp_path_factory):
    return simulate(tmp_path_factory.mktemp("windows"))


def test_windows_are_pooled(record):
    z, results = z_scores(record, 400)
    assert np.abs(z).max() < 3.5
    assert results["v_d"].verdict == "ok" and results["v_d"].sampling_error < 0.02
    frames = pooled(load_runs(record, bias="f_pull"))
    assert "f_pull" not in frames.names() and [x.column for x in frames.biases] == ["f_bond"]


def test_the_refusal_names_the_bias(record):
    with pytest.raises(
        QuorumError, match="pool the windows by --bias f_pull, or .*--each potential"
    ):
        pooled(load_runs(record))


def test_the_record_has_the_unit_of_the_bias(record, tmp_path):
    shutil.copy(record, tmp_path)  # without the logs
    (first, *_) = load_runs(tmp_path / record.name, bias="f_pull")
    np.testing.assert_allclose(first.bias_eV, 1.5 * (first.table.column("v_d").values - 1.5) ** 2)
    with pytest.raises(QuorumError, match="got kj/mol, but f_pull is in"):
        load_runs(tmp_path / record.name, bias="f_pull", bias_unit="kj/mol")


def test_windows_in_real_units_with_few_steps(tmp_path):
    """Every third attempt has all energies, so that these cost a fraction of the dynamics."""
    script = (BOND + PULL).replace("timestep 0.001", "timestep 4").replace(" 0.05 ", " 50 ")
    for stiffness in (1.0, 3.0):
        script = script.replace(f"two {stiffness} ", f"two {stiffness / KCAL_MOL_EV} ")
    options = {
        "structure": DIMER.replace("metal", "real"),
        "exchange": {"steps": 6, "attempts": 900},
    }
    record = simulate(tmp_path, script, **options)
    assert {run.stride for run in load_runs(record, bias="f_pull")} == {18}
    assert np.abs(z_scores(record, 400)[0]).max() < 3.5


def test_equal_windows_are_pooled_with_their_bias(tmp_path):
    runs = load_runs(simulate(tmp_path, centres=[2.0, 2.0, 2.3], exchange={"attempts": 30}))
    assert len(pooled(runs[:2]).biases) == 2


def test_windows_without_overlap_are_doubtful(tmp_path):
    record = simulate(tmp_path, (BOND + PULL).replace("two 3.0", "two 30"), [1.7, 2.3])
    assert "distant_states" in z_scores(record, 400)[1]["v_d"].reason_kinds


@pytest.mark.parametrize(
    ("more", "columns", "expected"),
    [
        ("", ["f_pull"], True),
        ("", ["v_d"], False),
        ("pair_style soft 3\npair_coeff * * ${at}\n", ["f_pull"], False),
        ("variable a equal 2*v_at\nfix a all adapt 0 pair zero a * * v_a\n", ["f_pull"], False),
        ("fix w all spring/self ${at}\nfix_modify w energy yes\n", ["f_pull"], False),
        ("fix w all spring/self ${at}\nfix_modify w energy yes\n", ["f_pull", "f_w"], True),
        (
            "variable f equal v_at\nfix w all addforce v_f 0 0\nfix_modify w energy yes\n",
            ["f_pull"],
            False,
        ),
    ],
)
def test_windows_differ_in_recorded_biases_alone(tmp_path, more, columns, expected):
    write(tmp_path, BOND + PULL + more, output={"columns": columns})
    biases = StateBiases(check_scripts(read_remd(str(tmp_path / "run.toml"))))
    assert biases.are_windows == biases.needs_all_energies(1) == expected


def test_windows_of_a_plumed_input_and_a_spring(tmp_path):
    """Both biases differ between the states, so that both must be taken off."""
    for state, at in enumerate(CENTRES_A):
        text = f"d: DISTANCE ATOMS=1,2\nRESTRAINT ARG=d AT={at / 10} KAPPA=15000\n"
        (tmp_path / f"p.{state}.dat").write_text(text)
    script = BOND + PULL.replace("3.0", "1.5") + "fix p all quorum/bias file p.${replica}.dat\n"
    record = simulate(tmp_path, script, output={"columns": ["v_d", "f_pull", "f_p"]})
    with pytest.raises(QuorumError, match="pool the windows by --bias f_p,f_pull"):
        pooled(load_runs(record, bias="f_p"))
    assert np.abs(z_scores(record, 400, "f_p,f_pull")[0]).max() < 3.5


@pytest.mark.slow
def test_values_of_lammps_over_seeds(tmp_path):
    kelvins = [350, 380, 410, 440, 470]
    z = []
    for seed in range(1, 7):
        record = simulate(tmp_path / str(seed), kelvins=kelvins, exchange={"seed": seed})
        z.append(z_scores(record, 400)[0])
    assert np.abs(np.mean(z, axis=0)).max() < 3.5 / np.sqrt(len(z))
    assert np.abs(z).max() < 3.5


SLOPES_EV = np.array([-0.01, 0.0, 0.01])  # of the members, whose mean is x²/2


def draw_windows(kelvins, n_runs, n_attempts=600, memory=0.7, seed=1, lowest=-0.6):
    """Header and rows (runs, attempts) of windows on a spring, by exact steps of Monte Carlo."""
    rng = np.random.default_rng(seed)
    centres = np.linspace(lowest, 0.6, 5)
    kT = np.array([thermal_energy_eV(kelvin) for kelvin in kelvins])
    settings = 10, 1.0, seed, "neighbors", 1, "mean fix pull (spring)", {"at": (*centres,)}
    header = JournalHeader((*kelvins,), (None,) * 5, 3, ("x", "f_pull"), *settings)
    rows = np.zeros((n_runs, n_attempts), header.dtype())
    rows["step"] = 10 * np.arange(1, n_attempts + 1)
    rows["volume_A3"] = 1000.0
    means, widths = 0.75 * centres, np.sqrt(kT / 4)
    x = means + widths * rng.normal(size=(n_runs, 5))
    replicas = np.tile(np.arange(5), (n_runs, 1))
    for attempt, row in enumerate(rows.T):
        noise = np.sqrt(1 - memory**2) * widths * rng.normal(size=x.shape)
        x = means + memory * (x - means) + noise
        bias_eV = 1.5 * (x - centres) ** 2
        row["crossed_eV"] = 0.5 * x[..., None] ** 2 + 1.5 * (x[..., None] - centres) ** 2
        row["energy_eV"] = 0.5 * x**2 + bias_eV
        row["members_eV"] = row["energy_eV"][..., None] + x[..., None] * SLOPES_EV
        row["columns"] = np.stack([x, bias_eV], axis=2)
        row["replicas"] = replicas
        u = row["crossed_eV"] / kT
        for a in range(attempt % 2, 4, 2):
            cost = u[:, a, a + 1] + u[:, a + 1, a] - u[:, a, a] - u[:, a + 1, a + 1]
            accepted = cost < rng.exponential(size=n_runs)
            for values in (x, replicas):
                values[accepted, a : a + 2] = values[accepted, a : a + 2][:, ::-1]
    return header, rows


def pool(header, rows):
    by_state = [(Bias("fix pull (spring)", "f_pull", True, str(s)),) for s in range(5)]
    biases = SimpleNamespace(by_state=by_state, are_windows=True)
    states = [add_window(state_run("r", header, rows, s), biases, rows, s) for s in range(5)]
    freed = [without_bias(x, x.table.column("f_pull").values, "f_pull") for x in states]
    return pooled(freed, 400.0)


@pytest.mark.parametrize(("lowest", "is_doubtful"), [(0.0, True), (-0.6, False)])
def test_windows_on_one_half_are_doubtful(lowest, is_doubtful):
    header, runs = draw_windows([400.0] * 5, 4, lowest=lowest)
    assert [bool(pool(header, rows).doubts) for rows in runs] == [is_doubtful] * 4


@pytest.mark.slow
@pytest.mark.parametrize("kelvins", [[400.0] * 5, [350.0, 380.0, 410.0, 440.0, 470.0]])
def test_errors_of_windows_are_right(kelvins):
    """Without the bias ⟨x⟩ is 0, or minus the slope of a member, and the energy is kT/2."""
    header, runs = draw_windows(kelvins, 150)
    z, model_errors = [], []
    for rows in runs:
        frames = pool(header, rows)
        x, energy = frames.reweight("x"), frames.reweight("potential")
        z.append(
            [x.mean / x.sampling_error, (energy.mean - frames.kT_eV / 2) / energy.sampling_error]
        )
        model_errors.append(x.model_error)
    assert_unit_normal(z)
    assert np.mean(model_errors) == pytest.approx(SLOPES_EV.std(ddof=1), rel=0.02)
