"""Parts of the energies in a LAMMPS log: members, baseline, restraints, other styles."""

import numpy as np
import pytest

import lammps_like as like
from ipi_like import harmonic_run
from lammps_like import write
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs.lammps import load_run
from quorum_md.runs.pool import pooled
from run_tools import without_bias

N = 2000
RUN = harmonic_run(N)
STEPS = range(0, N, 10)
DYNAMICS = f"run {N}\n"


def baseline_run():
    """A run with a weighted baseline, whose driving energy is not the mean of the members."""
    drive = RUN["potential"] + 0.5 * np.random.default_rng(3).normal(size=N)
    return drive, {**RUN, "potential": drive}


def test_weighted_baseline(tmp_path):
    drive, run = baseline_run()
    found = load_run(write(tmp_path, DYNAMICS, like.one(run, STEPS)))
    np.testing.assert_allclose(found.reference, drive[::10])
    assert found.reference_name == "PotEng" and "weighted baseline" in found.notes[0]
    np.testing.assert_array_equal(found.energies_eV, RUN["energies"][::10])
    with pytest.raises(QuorumError, match="--driven-by mean differs from PotEng by 0.47"):
        load_run(tmp_path / "log.lammps", reference="mean")


BIASED = like.NVT + "fix pin all quorum/bias file plumed.dat\n"


def restrained(folder, *, energy="yes", fix=BIASED, bias=True, **columns):
    """Frames of V = ½ k x² + 9 more, members V + a_i x, with a restraint ½ κ (x − 1)²."""
    rng = np.random.default_rng(11)
    n, k, kappa, kT = 4000, 1.0, 0.1, RUN["kT"]
    slopes = 0.02 * np.array([-1.5, -0.5, 0.5, 1.5])
    x = rng.normal(size=(n, 10)) * np.sqrt(kT / k)
    x[:, 0] = kappa / (k + kappa) + rng.normal(size=n) * np.sqrt(kT / (k + kappa))
    potential = 0.5 * k * (x**2).sum(axis=1)
    restraint = 0.5 * kappa * (x[:, 0] - 1) ** 2
    kinetic = rng.gamma(15, kT, size=n)
    table = {"Temp": kinetic / kT * 20, "PotEng": potential + (restraint if energy == "yes" else 0)}
    table |= {"f_pin": restraint, "f_pin[1]": x[:, 0], "TotEng": table["PotEng"] + kinetic}
    table |= {f"c_members[{i + 1}]": potential + a * x[:, 0] for i, a in enumerate(slopes)}
    table |= {name: make(table) for name, make in columns.items()}
    table = {k: v for k, v in table.items() if bias or k != "f_pin"}
    fix = fix + f"fix_modify pin energy {energy}\n"
    path = write(folder, DYNAMICS, like.one(RUN, range(n), table=table), thermostat=fix)
    return path, -slopes / k, slopes


@pytest.mark.parametrize("energy", ["yes", "no"])
def test_a_restraint_is_taken_off_once(energy, tmp_path):
    """Without it ⟨x⟩_i = −a_i/k and ⟨V_i⟩_i = 5 kT − a_i²/2k, whether PotEng holds it or not."""
    path, exact, slopes = restrained(tmp_path, energy=energy)
    run = load_run(path)
    assert run.reference == "mean" and run.checked
    assert [(b.column, b.in_energies) for b in run.biases] == [("f_pin", energy == "yes")]
    assert run.reweight("f_pin[1]").mean == pytest.approx(0.1 / 1.1, abs=0.01)  # as sampled
    column = run.table.column("f_pin")
    assert column.unit == "electronvolt"
    free = without_bias(run, column.values, "f_pin")
    assert free.biases == ()
    place = free.reweight("f_pin[1]", method="direct")
    assert np.abs((place.members - exact) / place.members_statistical_error).max() < 4
    energies = free.reweight("pe", method="direct")
    exact = 5 * RUN["kT"] - slopes**2 / 2
    assert np.abs((energies.members - exact) / energies.members_statistical_error).max() < 4
    total = free.reweight("etotal", method="direct")
    exact = exact + 15 * RUN["kT"]
    assert np.abs((total.members - exact) / total.members_statistical_error).max() < 4
    # frames go to another temperature only with all that acted on them
    if energy == "yes":
        assert pooled([run], 330.0).temperature_K == 330
    else:
        with pytest.raises(QuorumError, match=r"fix pin \(quorum/bias\) acted, but its energy"):
            pooled([run], 330.0)


@pytest.mark.parametrize("style", ["custom", "one"])
def test_a_restraint_on_one_potential(style, tmp_path):
    """PotEng holds its energy; the energies of pairs and bonds, of `thermo_style one`, do not."""
    rng, kT = np.random.default_rng(2), RUN["kT"]
    x = rng.normal(size=(N, 10)) * np.sqrt(kT)
    x[:, 0] = 0.1 / 1.1 + x[:, 0] / np.sqrt(1.1)
    restraint, potential = 0.05 * (x[:, 0] - 1) ** 2, 0.5 * (x**2).sum(axis=1)
    table = {"PotEng": potential + restraint, "f_pin": restraint}
    if style == "one":
        table = {"E_pair": potential, "E_mol": np.zeros(N), "f_pin": restraint}
    script = like.SCRIPT.replace("quorum committee.pt", "eam")
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, range(N), table=table), script=script,
                         thermostat=BIASED))  # fmt: skip
    free = without_bias(run, restraint, "COLVAR:restraint.bias").reweight("pe")
    assert free.mean == pytest.approx(5 * kT, abs=4 * free.statistical_error)
    assert free.statistical_error < 0.03 * 5 * kT  # the restraint's energy is 0.3 of it


@pytest.mark.parametrize(
    "moves",
    [
        "quorum/swap 10 100 4711 300 sgc 0 -0.7",
        "atom/swap 10 100 4711 300 semi-grand yes types 1 2 mu 0 -0.7",
    ],
)
def test_chemical_potentials_hold_at_one_temperature(moves, tmp_path):
    """exp(-(U - Σ mu N)/kT): U alone does not carry frames to another temperature."""
    fix = like.NVT + f"fix mc all {moves}\n"
    table = {k: v for k, v in like.columns(RUN).items() if k != "Volume"}
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table), thermostat=fix))
    assert run.reference == "mean" and run.names() == ["PotEng"]
    with pytest.raises(QuorumError, match="fix mc .*/swap. acted.*; run there"):
        pooled([run], 310.0)


def test_a_fix_that_is_not_known(tmp_path):
    fix = like.NVT + "fix x all umbrella 3\nfix s all pair 10 quorum spread 0\n"
    run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS), thermostat=fix))
    assert len(run.doubts) == 1 and str(run.doubts[0]).startswith("fix x (umbrella) is not known")
    assert "unsupported" in run.reweight("PotEng").reason_kinds


def test_a_restraint_that_the_log_does_not_tell(tmp_path, capsys):
    path = restrained(tmp_path, bias=False)[0]
    with pytest.raises(QuorumError, match=r"\(fix pin \(quorum/bias\)\).*add f_pin to thermo"):
        load_run(path)
    path = restrained(tmp_path)[0]
    run = load_run(path)
    # a COLVAR in kJ/mol that is taken for eV
    values = run.table.column("f_pin").values
    with pytest.raises(QuorumError, match="is 96.4. times the column f_pin.*correct --bias-unit"):
        without_bias(run, values * 96.485, "COLVAR:pin.bias")
    assert without_bias(run, values, "COLVAR:pin.bias").biases == ()
    # of two, the one that is named
    fix = BIASED + "fix w all spring/self 1.0\n"
    two = load_run(restrained(tmp_path, fix=fix, f_w=lambda table: table["f_pin"] / 2)[0])
    left = without_bias(two, two.table.column("f_w").values, "f_w").biases
    assert [bias.column for bias in left] == ["f_pin"]
    path = restrained(tmp_path)[0]
    options = ["--observable", "f_pin[1]", "--bias", "f_pin"]
    assert main(["reweight", str(path), *options, "--bias-unit", "kj/mol"]) == 2
    assert "f_pin is in electronvolt; leave it out" in capsys.readouterr().err
    assert main(["reweight", str(path), *options[:2]]) == 0
    assert "fix pin (quorum/bias) acted: averages are those with it" in capsys.readouterr().out


def test_columns_that_hold_the_potential_energy(tmp_path):
    """Copies, energies per atom and sums have each member's own energy, or say what they lack."""
    script = like.SCRIPT + (
        "compute again all pe\ncompute part all reduce sum x\nvariable a equal lx/6.0\n"
        "compute k all ke/atom\ncompute kinetic all reduce sum c_k\n"
        "variable t2 equal 2*temp+v_a\nvariable square equal pe^2\nvariable p equal press*vol\n"
    )
    kinetic = 30 + RUN["temperature"]
    mean = RUN["potential"]
    more = {"E_pair": mean, "TotEng": mean + kinetic, "c_again": mean, "v_e": mean / 216,
            "v_h": mean + 0.01 * RUN["volume"], "v_t": (mean + kinetic) / 216}  # fmt: skip
    table = like.columns(RUN) | more | {"v_square": (mean + 250) ** 2, "v_other": RUN["volume"]}
    table |= {"c_part": RUN["volume"], "c_kinetic": RUN["temperature"] ** 1.1}
    table |= {"v_a": RUN["volume"] ** (1 / 3), "v_t2": RUN["temperature"] ** 0.9}
    table |= {
        "v_p": RUN["volume"] * RUN["temperature"],
        "Press": RUN["volume"] ** 2,
        "c_thermo_temp": RUN["temperature"],
    }
    path = write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table), script=script)
    run = load_run(path)
    known = ["v_square", "v_other", "c_part", "c_kinetic", "v_a", "v_t2", "v_p"]
    assert run.names() == ["PotEng", "Volume", *known]
    own = run.energies_eV
    for name, factor in (("E_pair", 1), ("c_again", 1), ("v_e", 216), ("v_t", 216)):
        found = run.observable(name)
        assert found.committee == "paired"
        differences = factor * (found.values - found.values.mean(axis=1, keepdims=True))
        np.testing.assert_allclose(differences, own - own.mean(axis=1, keepdims=True), atol=1e-6)
    enthalpy = run.observable("v_h").values - own - 0.01 * RUN["volume"][::10, None]
    np.testing.assert_allclose(enthalpy, 0, atol=1e-6)
    complete = [name for name in known if "model error lacks" not in run.observable(name).note]
    assert complete == ["c_kinetic", "v_t2"]
    assert [name for name in known if run.observable(name).doubts] == ["v_square", "v_p"]
    assert run.observable("vol").note == ""
    assert "is computed from forces" in run.observable("press").note


def test_factor_on_the_potential_alone(tmp_path):
    """Members would be weighted with differences that are too large."""
    script = like.SCRIPT.replace("quorum committee.pt", "hybrid/scaled 0.5 quorum committee.pt")
    half = {**RUN, "potential": 0.5 * RUN["potential"]}
    table = {**like.columns(half), "c_members": RUN["potential"]}
    path = write(tmp_path, DYNAMICS, like.one(half, STEPS, table=table), script=script)
    with pytest.raises(QuorumError, match="but not the energies of the members; run with `fix ad"):
        load_run(path)


def test_any_styles_of_lammps_as_members(tmp_path):
    """hybrid/scaled with factors 1/K drives by the mean, `compute pair` gives each member."""
    script = like.SCRIPT.replace("quorum committee.pt", "hybrid/scaled 0.5 eam/alloy 0.5 eam")
    path = write(tmp_path, DYNAMICS, like.one(RUN, STEPS), script=script)
    assert load_run(path).reference == "mean"


@pytest.mark.parametrize("baseline", [False, True])
def test_other_styles_cancel(baseline, tmp_path):
    """hybrid/overlay: PotEng holds another style; c_members, the energy of ours, tells the rest."""
    script = like.SCRIPT.replace(
        "quorum committee.pt", "hybrid/overlay quorum committee.pt zbl 1 2"
    )
    drive = baseline_run()[0] if baseline else RUN["potential"]
    other = 3 + np.random.default_rng(4).normal(size=N)
    run = {**RUN, "potential": drive + other}
    path = write(tmp_path, DYNAMICS, like.one(run, STEPS), script=script)
    with pytest.raises(
        QuorumError, match="pair_style hybrid/overlay.*add c_members to thermo_style"
    ):
        load_run(path)
    table = {**like.columns(run), "c_members": drive}
    path = write(tmp_path, DYNAMICS, like.one(run, STEPS, table=table), script=script)
    found = load_run(path)
    alone = load_run(write(tmp_path, DYNAMICS, like.one({**RUN, "potential": drive}, STEPS)))
    assert found.reference_name == ("c_members" if baseline else "mean")
    ours, theirs = found.reweight("vol"), alone.reweight("vol")
    np.testing.assert_allclose(ours.members, theirs.members, rtol=1e-10)
    np.testing.assert_allclose(ours.sigma_h, theirs.sigma_h, rtol=1e-10)
    total = RUN["energies"][::10] + other[::10, None]
    np.testing.assert_allclose(found.observable("pe").values, total, rtol=1e-12)
    assert any("PotEng holds" in note for note in found.notes)
    # asked for, the mean is taken without c_members
    if not baseline:
        path = write(tmp_path, DYNAMICS, like.one(run, STEPS), script=script)
        np.testing.assert_allclose(
            load_run(path, reference="mean").reweight("vol").members, theirs.members, rtol=1e-10
        )


def test_potential_energy_from_other_columns(tmp_path):
    kinetic = 30 + RUN["temperature"]
    for names in ({"TotEng": RUN["potential"] + kinetic, "KinEng": kinetic},
                  {"E_pair": RUN["potential"] - 1, "E_mol": np.ones(N)}):  # fmt: skip
        table = {k: v for k, v in {**like.columns(RUN), **names}.items() if k != "PotEng"}
        run = load_run(write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table)))
        assert run.checked and run.reference == "mean"
        np.testing.assert_allclose(run.observable("pe").values, RUN["energies"][::10])
    table = {k: v for k, v in like.columns(RUN).items() if k != "PotEng"}
    path = write(tmp_path, DYNAMICS, like.one(RUN, STEPS, table=table))
    with pytest.raises(QuorumError, match="add pe to thermo_style, or give --driven-by mean"):
        load_run(path)
    assert not load_run(path, reference="mean").checked
