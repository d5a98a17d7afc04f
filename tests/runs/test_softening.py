"""Members under which a hot crystal may soften, although they lie within the limit of ε.

The made-up runs are Gaussian, and so show no sign of softening, like the real one at the end.
"""

import re
import subprocess
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import lammps_like as like
from lammps_tools import LMP
from quorum_md import average, load_runs
from quorum_md.averages.distance import thermal_share
from quorum_md.averages.ensemble import CommitteeRun, ensemble
from quorum_md.cli import main
from quorum_md.runs.relaxation import Motion
from quorum_md.units import EV_A3_BAR, thermal_energy_eV

KT_EV, N_ATOMS, N_ROWS, VOLUME_A3 = thermal_energy_eV(1300), 216, 2000, 2750.0
HEAD = "units metal\ncreate_box 1 box\ncompute motion all msd com yes\n"


def write_log(
    folder,
    members,
    *,
    softness=0.015,
    motion="vibrates",
    pressure_bar=0.0,
    heats_kB=(0.64, 1.56),
    amplitude2=0.037,
    n_equilibration=0,
):
    """Write a run of the mean; `softness` is kT/(B v), and 0 for a run at constant volume.

    `heats_kB` are the parts of the heat capacity per atom that follow the volume, and that do not.
    `amplitude2` is the mean square displacement of vibrations, in squared atomic spacings. A first
    run of `n_equilibration` steps does not print it.

    Each member has three parts of its ε: along the volume, along the enthalpy at constant volume,
    and along neither.
    """
    rng = np.random.default_rng(0)
    modes = np.sqrt(N_ROWS) * np.linalg.qr(rng.normal(size=(N_ROWS, 3)))[0]  # uncorrelated
    volumes_A3 = VOLUME_A3 * (1 + np.sqrt(softness / N_ATOMS) * modes[:, 0])
    enthalpies_eV = KT_EV * np.sqrt(N_ATOMS) * modes @ np.sqrt([*heats_kB, 0.0])
    energies_eV = enthalpies_eV - pressure_bar / EV_A3_BAR * volumes_A3
    columns = {"Temp": np.full(N_ROWS, 1300.0), "PotEng": energies_eV, "Volume": volumes_A3}
    plateau_A2 = amplitude2 * (VOLUME_A3 / N_ATOMS) ** (2 / 3) * rng.normal(1, 0.05, N_ROWS)
    squares_A2 = {"vibrates": plateau_A2, "flows": np.linspace(1, 60, N_ROWS)}
    if motion:
        columns["c_motion[4]"] = squares_A2[motion]
    for k, parts in enumerate(members):
        columns[f"c_members[{k + 1}]"] = (
            energies_eV + KT_EV * np.sqrt(1.5 * N_ATOMS) * modes @ parts
        )
    table = f"run {N_ROWS - 1 - n_equilibration}\n"
    table += like.one(None, range(n_equilibration, N_ROWS), table=columns)
    if n_equilibration:
        del columns["c_motion[4]"]
        first = like.one(None, range(n_equilibration + 1), table=columns)
        table = f"run {n_equilibration}\n{first}{table}"
    barostat = f"fix md all npt temp 1300 1300 0.1 iso {pressure_bar} {pressure_bar} 1\n"
    fix = barostat if softness else "fix md all nvt temp 1300 1300 0.1\n"
    return str(like.write(folder, table, script=HEAD, thermostat=fix))


def pair(*parts):
    return [np.array(parts), -np.array(parts)]


def find_named_members(result):
    advice = [x.advice for x in result.reason_details if x.kind == "far_members"]
    return [sorted(map(int, re.findall(r"\d", text))) for text in advice]


def average_volume(*arguments, **options):
    return average(load_runs(write_log(*arguments, **options), discard=0), "vol")


@pytest.mark.parametrize("pressure_bar", [0.0, 1e5])
@pytest.mark.parametrize(
    ("parts", "named"),
    [
        # The margin is 0.333 k. Member 1 gains 0.59, 1.53 and 0 times its parts to first order.
        ((0.0, 0.225, 0.0), [1]),  # 0.344 k
        ((0.0, -0.225, 0.0), [0]),
        ((0.08, 0.18, 0.0), []),  # 0.322 k
        ((0.3, 0.11, 0.0), [1]),  # 0.345 k
        ((0.3, 0.095, 0.0), []),  # 0.322 k
        ((0.3, 0.0, 0.0), []),  # they differ by their volume alone
        ((0.1, 0.0, 0.21), [0, 1]),  # the third part counts for both: 0.353 k
        ((0.1, 0.0, 0.2), []),  # 0.32 k
        ((0.1, 0.13, 0.17), [1]),  # 0.258 and 0.231 k add in quadrature to 0.346 k
        ((0.1, 0.11, 0.17), []),  # 0.324 k
    ],
)
def test_the_members_that_may_soften_are_named(tmp_path, parts, named, pressure_bar):
    found = average_volume(tmp_path, pair(*parts), pressure_bar=pressure_bar)
    assert find_named_members(found) == ([named] if named else [])
    assert found.verdict == ("doubtful" if named else "ok")


@pytest.mark.parametrize("options", [{"softness": 0.003}, {"motion": "flows"}])
def test_a_cold_crystal_and_a_liquid_are_not_doubted(tmp_path, options):
    assert average_volume(tmp_path, pair(0.06, -0.04, 0.23), **options).verdict == "ok"


@pytest.mark.parametrize(
    ("softness", "margin_kB"), [(0.0065, 0.462), (0.007, 0.42), (0.012, 0.358), (0.05, 0.3)]
)
def test_a_colder_crystal_has_a_wider_margin(tmp_path, softness, margin_kB):
    for excess_kB, named in ((0.01, [[1]]), (-0.01, [])):
        members = pair(0.0, (margin_kB + excess_kB) / 1.53, 0.0)
        assert find_named_members(average_volume(tmp_path, members, softness=softness)) == named


@pytest.mark.parametrize(
    ("amplitude2", "motion", "along_enthalpy", "rest", "named"),
    [
        (0.07, "vibrates", 0.205, 0.0, [[1]]),  # 0.314 k, for a margin of 0.3 k
        (0.07, "vibrates", 0.185, 0.0, []),
        (0.04, "vibrates", 0.29, 0.0, [[1]]),  # 0.444 k, for a margin of 0.43 k
        (0.04, "vibrates", 0.27, 0.0, []),
        (0.03, "vibrates", 0.29, 0.0, []),  # the margin is 0.625 k
        (0.03, "vibrates", 0.1, 0.285, [[0, 1]]),  # 0.65 k
        (0.03, "vibrates", 0.1, 0.27, []),  # 0.58 and 0.60 k
        (0.015, "vibrates", 0.1, 0.3, []),
        (0.045, "flows", 0.29, 0.0, []),
        (0.0, "", 0.29, 0.0, [[1]]),  # it may be near melting
        (0.0, "", 0.27, 0.0, []),
    ],
)
def test_vibrations_give_the_margin_at_constant_volume(
    tmp_path, amplitude2, motion, along_enthalpy, rest, named
):
    options = {"softness": 0.0, "heats_kB": (0.0, 1.56), "amplitude2": amplitude2, "motion": motion}
    log = write_log(tmp_path, pair(0.0, along_enthalpy, rest), **options)
    assert find_named_members(average(load_runs(log, discard=0), "pe")) == named


@pytest.mark.parametrize(("n_equilibration", "is_known"), [(100, True), (1500, False)])
def test_displacements_count_although_the_equilibration_lacks_them(
    tmp_path, n_equilibration, is_known
):
    options = {"softness": 0.0, "heats_kB": (0.0, 1.56), "amplitude2": 0.07}
    log = write_log(tmp_path, pair(0.0, 0.205, 0.0), n_equilibration=n_equilibration, **options)
    (run,) = load_runs(log, discard=0)
    assert len(run.steps) == N_ROWS and not run.table.has("c_motion[4]")
    assert find_named_members(average(run, "pe")) == ([[1]] if is_known else [])


def test_a_crystal_of_unknown_vibrations_is_not_taken_to_be_cold(tmp_path):
    """A few frames show a crystal by its Bragg peaks alone."""
    log = write_log(tmp_path, pair(0.0, 0.29, 0.0), softness=0.0, heats_kB=(0.0, 1.56))
    (run,) = load_runs(log, discard=0)
    relaxation = replace(run.relaxation, motions=(Motion("Cu", "vibrates", 0.0),))
    assert find_named_members(replace(run, relaxation=relaxation).reweight("pe")) == [[1]]


@pytest.mark.parametrize(("motion", "named"), [("vibrates", [[1]]), ("", [])])
def test_a_mostly_static_spread_is_doubted_only_if_the_heat_is_seen(tmp_path, motion, named):
    options = {"softness": 0.0, "heats_kB": (0.0, 1.56), "amplitude2": 0.04, "motion": motion}
    (run,) = load_runs(write_log(tmp_path, pair(0.0, 0.29, 0.0), **options), discard=0)
    shifted = replace(run, energies_eV=run.energies_eV + [-20.0, 20.0])
    assert find_named_members(average(shifted, "pe")) == named


def test_a_member_is_named_for_observables_that_do_not_follow_the_heat(tmp_path):
    """A crystal that hardly expands, as vanadium, still changes its volume when it melts."""
    log = write_log(tmp_path, pair(0.15, 0.23, 0.0), heats_kB=(0.0, 1.56))
    for name in ("vol", "heat_capacity"):
        assert find_named_members(average(load_runs(log, discard=0), name)) == [[1]]


def test_a_bound_does_not_cover_melting(tmp_path):
    found = average_volume(tmp_path, pair(0.005, 0.0, 0.22))
    assert found.model_error == 0 and find_named_members(found) == [[0, 1]]


def test_a_linear_response_is_not_doubted(tmp_path, monkeypatch):
    monkeypatch.setattr(CommitteeRun, "is_linear", True)
    assert average_volume(tmp_path, pair(0.06, -0.04, 0.23)).verdict == "ok"


def test_a_run_without_displacements_may_be_a_crystal(tmp_path):
    (reason,) = average_volume(tmp_path, pair(0.06, -0.04, 0.23), motion="").reasons
    assert reason.startswith("if this is a crystal") and "for a liquid, a traj" in reason


def test_an_energy_that_differs_mostly_by_constants_is_not_doubted(tmp_path):
    (run,) = load_runs(write_log(tmp_path, pair(0.08, 0.2, 0.0)), discard=0)
    assert average(run, "pe").reason_kinds[0] == "far_members"
    # melting would move an energy by 22 eV
    for zero_eV, verdict in ((20.0, "doubtful"), (100.0, "ok")):
        shifted = replace(run, energies_eV=run.energies_eV + [zero_eV, -zero_eV])
        assert average(shifted, "pe").verdict == verdict


@pytest.mark.parametrize(
    ("committee", "shape"), [(None, (3,)), ("paired", (2,)), ("independent", (5, 3))]
)
def test_observables_of_any_shape_and_their_functions_are_judged(tmp_path, committee, shape):
    (run,) = load_runs(write_log(tmp_path, pair(0.08, 0.2, 0.0)), discard=0)
    volume = run.observable("Volume")
    values = np.multiply.outer(volume.values, np.ones(shape))
    observable = replace(volume, name="copies", values=values, committee=committee)
    for result in (run.average(observable), run.function(np.cbrt, observable)[1]):
        assert find_named_members(result) == [[1]]


def test_the_bins_of_a_curve_have_less_of_the_second_order_than_a_number():
    rng = np.random.default_rng(0)
    run = ensemble(rng.normal(size=(2000, 2)), KT_EV, "mean", None)
    noise = rng.normal(size=(2000, 100))
    assert (thermal_share(noise[:, :9], run), thermal_share(noise, run)) == (0.5, 0.25)
    assert thermal_share(noise + run.driving_eV[:, None], run) == pytest.approx(3**-0.5, abs=0.02)


@pytest.mark.parametrize(
    ("motion", "heats_kB", "is_ok"),
    [("flows", (2.0, 1.5), True), ("flows", (0.2, 3.3), False), ("vibrates", (2.0, 1.5), False)],
)
def test_the_expansion_of_a_liquid_is_no_sign_of_a_transition(
    tmp_path, monkeypatch, motion, heats_kB, is_ok
):
    """All have the heat capacity of molten silver, and too few frames to show the second order."""
    monkeypatch.setitem(globals(), "N_ROWS", 200)
    options = {"motion": motion, "heats_kB": heats_kB, "softness": 0.003}
    found = average_volume(tmp_path, pair(0.08, 0.0, 0.28), **options)
    assert found.reason_kinds == ([] if is_ok else ["unresolved_order"])


def test_far_and_soft_members_are_named_at_once(tmp_path):
    members = [[0.05, 0.0, -0.4], [-0.1, -0.1, 0.25], [0.05, 0.1, 0.15]]
    found = average_volume(tmp_path, np.array(members))
    assert find_named_members(found) == [[0, 1]]
    assert "member 0 is too far" in found.reasons[0] and "under member 1," in found.reasons[0]
    (run,) = load_runs(str(tmp_path / "log.lammps"), discard=0)
    assert find_named_members(replace(run, own_runs=(0,)).reweight("Volume")) == [[1]]
    assert not find_named_members(replace(run, own_runs=(0, 1)).reweight("Volume"))


RIPPLE_EV = [
    *(0.0248, 0.0107, 0.0083, 0.0117, 0.0413, -0.0671, -0.0115, -0.0943, -0.0282),
    *(-0.0096, 0.0529, -0.0015, -0.0759, -0.0719, 0.0544, -0.0333, -0.0532),
]
COPPER = """units metal
lattice fcc 3.69
region box block 0 4 0 4 0 4
create_box 1 box
create_atoms 1 box
pair_style hybrid/scaled {} eam/alloy {} eam/alloy
pair_coeff * * eam/alloy 1 soft.eam.alloy Cu
pair_coeff * * eam/alloy 2 stiff.eam.alloy Cu
compute e1 all pair eam/alloy 1
compute e2 all pair eam/alloy 2
compute motion all msd com yes
neighbor 1.0 bin
timestep 0.005
velocity all create 2600 1 mom yes dist gaussian
fix move all nph iso 0 0 1.0 ptemp 1300
fix bath all langevin 1300 1300 0.1 1 zero yes
thermo_style custom step temp pe vol press c_motion[4] c_e1 c_e2
thermo_modify norm no format float %.15g
thermo 10
run 10000
"""


def write_rippled_coppers():
    """Write Mishin's copper with a ripple in its pair function, once added and once subtracted."""
    import lammps

    source = Path(lammps.__file__).parent / "share/lammps/potentials/Cu_mishin1.eam.alloy"
    lines = source.read_text().splitlines()
    _, d_rho, _, d_r, cutoff_A = map(float, lines[4].split())
    numbers = np.array(" ".join(lines[6:]).split()[:30003], float)
    embedding, density, r_phi = numbers.reshape(3, -1)[:, ::5]
    r_A = 5 * d_r * np.arange(len(r_phi))
    centres_A = np.linspace(2.0, 5.2, len(RIPPLE_EV))
    end = np.clip((5.45 - r_A) / 0.8, 0, 1)
    shapes = np.exp(-((r_A[:, None] - centres_A) ** 2) / 0.08) * (2.5 / centres_A) ** 3
    ripple_eV = shapes @ RIPPLE_EV * end**2 * (3 - 2 * end)
    head = f"\n\n\n1 Cu\n{len(r_A)} {5 * d_rho} {len(r_A)} {5 * d_r} {cutoff_A}\n{lines[5]}"
    for name, sign in (("soft", 1), ("stiff", -1)):
        table = np.r_[embedding, density, r_phi + sign * r_A * ripple_eV]
        np.savetxt(f"{name}.eam.alloy", table, header=head, comments="")


@pytest.mark.slow
def test_the_runs_of_the_named_members_give_the_model_error_of_hot_copper(
    tmp_path, monkeypatch, capsys
):
    """Alone, the members have 3348 ± 6 and 3221 ± 1 Å³; the first is superheated by 13 %."""
    monkeypatch.chdir(tmp_path)
    write_rippled_coppers()
    for name, factors in {"mean": (0.5, 0.5), "soft": (1, 0), "stiff": (0, 1)}.items():
        Path("in.copper").write_text(COPPER.format(*factors))
        words = f"-in in.copper -log {name} -screen none".split()
        subprocess.run([LMP, *words], check=True)
    alone = average("mean", "vol")
    assert alone.distances == pytest.approx([0.24, 0.24], abs=0.02) and alone.model_error < 60
    assert find_named_members(alone) == [[0, 1]]
    found = average(load_runs("mean", pool=["soft"]), "vol")
    assert found.model_error == pytest.approx(90, rel=0.2) and find_named_members(found) == [[1]]
    found = average(load_runs("mean", pool=["soft", "stiff"]), "vol")
    assert found.model_error == pytest.approx(90, rel=0.2) and found.verdict == "ok"
    main(["reweight", "mean", "--pool", "soft", "--pool", "stiff"])
    assert "members by their own runs;" in capsys.readouterr().out
