"""Anchoring to measured values, against regular solutions in closed form."""

import json
import pickle
import sys
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

import numpy as np
import pytest
from made_up_binaries import SYSTEMS, K, make_diagram, write_system
from scipy.optimize import brentq

from quorum_md import Diagram
from quorum_md.cli import main
from quorum_md.diagram import measurements
from quorum_md.diagram.anchoring import extend_limits_K, list_matches
from quorum_md.diagram.domain import SampledRange
from quorum_md.diagram.experiment import measure_expansion
from quorum_md.diagram.measurements import look_up, make_tables
from quorum_md.diagram.output.experiment import tabulate_comparisons
from quorum_md.errors import QuorumError
from quorum_md.phases.search.search import read_system
from quorum_md.units import KJ_MOL_EV

ENDS = {
    "Cu": {"melting_K": 1900, "latent_kJ_mol": 25},
    "Ag": {"melting_K": 1500, "latent_kJ_mol": 14},
}
OMEGA_EV = -0.1  # of the melt of the system "soft"


def compute_liquidus_K(element, x, omega_eV=OMEGA_EV):
    """The temperature at which a pure crystal meets a regular melt that has x of its element."""
    latent_eV = ENDS[element]["latent_kJ_mol"] * KJ_MOL_EV
    entropy_eV_K = latent_eV / ENDS[element]["melting_K"] - K * np.log(x)
    return (latent_eV + omega_eV * (1 - x) ** 2) / entropy_eV_K


def find_eutectic(omega_eV=OMEGA_EV):
    def gap_K(x):
        return compute_liquidus_K("Ag", x, omega_eV) - compute_liquidus_K("Cu", 1 - x, omega_eV)

    x = brentq(gap_K, 0.1, 0.9)
    return compute_liquidus_K("Ag", x, omega_eV), x


@cache
def anchor_ends():
    return make_diagram("soft").anchor(ENDS)


def test_the_legend_tells_anchored_lines_from_computed_ones(tmp_path):
    _, labels = anchor_ends().plot(tmp_path / "a.png").get_legend_handles_labels()
    assert {"anchored", "computed, not anchored"} < {*labels}


def test_measured_ends_and_the_computed_excess_give_the_exact_diagram():
    eutectic, silver, copper = anchor_ends().transitions
    for point, entry in zip((copper, silver), ENDS.values(), strict=True):
        assert point.mean == pytest.approx(entry["melting_K"], abs=0.01)
        assert point.entropy_k * K * point.mean / KJ_MOL_EV == pytest.approx(entry["latent_kJ_mol"])
        assert point.sampling_error < 0.01 and np.ptp(point.members) < 0.1
    kelvin, x = find_eutectic()
    assert abs(eutectic.mean - kelvin) < 3 * eutectic.error_budget["runs"] < 15
    assert eutectic.fractions[1] == pytest.approx(x, abs=0.01)
    members_K = [
        find_eutectic(OMEGA_EV + shift)[0] - kelvin for shift in np.linspace(-0.03, 0.03, 5)
    ]
    assert eutectic.members - eutectic.mean == pytest.approx(members_K, abs=3)
    assert [x.reason_kinds for x in anchor_ends().transitions] == [["anchored"]] * 3
    assert {x.verdict for x in anchor_ends().without("measured").transitions} == {"ok"}


def test_the_error_has_the_unknown_heat_capacities():
    """Heat capacities of fusion enter by the lever rule; that of mixing only beyond the runs."""
    eutectic = anchor_ends().transitions[0]
    kelvin, x = find_eutectic()
    ends_K = np.array([1900, 1500])
    bends_K = 0.3 * (kelvin - ends_K - kelvin * np.log(kelvin / ends_K)) * [1 - x, x]
    expected_K = np.linalg.norm(bends_K) / eutectic.entropy_k
    assert eutectic.error_budget["measured"] == pytest.approx(expected_K, rel=0.05)
    assert eutectic.error_budget["extrapolation"] < 1e-3
    (line,) = anchor_ends().tie_lines(1650)
    exact = 1 - brentq(lambda y: compute_liquidus_K("Cu", y) - 1650, 0.3, 1)
    assert abs(line.fractions[1].mean - exact) < 2 * line.fractions[1].sampling_error < 0.03
    assert line.responses[1].variances["extrapolation"] > 1e-3**2


def test_a_eutectic_as_a_target_gives_the_true_excess():
    kelvin, x = find_eutectic(0.05)
    anchored = make_diagram("soft").anchor(ENDS | {"eutectic_K": kelvin})
    eutectic = anchored.transitions[0]
    assert eutectic.mean == pytest.approx(kelvin, abs=0.1)
    assert eutectic.sampling_error < 0.05 and np.ptp(eutectic.members) < 1
    assert eutectic.fractions[1] == pytest.approx(x, abs=0.01) != find_eutectic()[1]


def test_a_compound_melts_as_measured_and_leaves_the_melt_alone():
    computed = make_diagram("half")
    anchored = computed.anchor({"CuAg": {"melting_K": 1800, "latent_kJ_mol": 50}})
    melting, latent = anchored.comparisons[:2]
    assert (melting.anchored.mean, latent.anchored.mean) == pytest.approx((1800, 50), abs=0.01)
    assert melting.is_target and abs(melting.computed.mean - 1800) > 100
    before, after = (x.gibbs("liquid", 1500, fraction=0.3).mean for x in (computed, anchored))
    assert after == pytest.approx(before, abs=1e-9)


def test_a_reaction_that_a_shifted_compound_removes_is_named():
    anchored = make_diagram("compounds").anchor({"CuAg": {"melting_K": 2100, "latent_kJ_mol": 60}})
    note = tabulate_comparisons(anchored.equilibria)[1][-1]
    assert note.startswith("anchoring removes") and "Cu3Ag" in note and "congruent_K" in note
    assert len(tabulate_comparisons(anchor_ends().equilibria)[1]) == 1


def test_a_compound_with_a_range_is_found_where_it_melts_off_its_formula():
    parts = [(SimpleNamespace(stoichiometry=x), None) for x in (0.5, None)]
    point = SimpleNamespace(unit="K", phases=("β", "melt"), is_stable=True, state=(1929, 0, 0.469))
    point.balance = SimpleNamespace(parts=parts)
    measured = measurements.Measurement("NiAl", measurements.MELTING, 1911, 0.5, "")
    assert list_matches(measured, [point], ["melt"]) == [point]
    assert not list_matches(measured._replace(fraction=0.25), [point], ["melt"])


@pytest.mark.parametrize("is_melt, lowest_K", [(False, 1300), (True, 1000)])
def test_a_crystal_that_has_ordered_gains_no_colder_states(is_melt, lowest_K):
    limits_K = np.array([[1100.0, 1700, 1100, 1800], [1300, 1700, 1200, 1800]])
    sampled = SampledRange(2, np.array([0.1, 0.2]), limits_K)
    phase = SimpleNamespace(sampled=sampled, is_solution=True, is_melt=is_melt)
    extended_K = extend_limits_K(phase, SimpleNamespace(temperatures_K=(1000, 2000)), True)
    assert extended_K[:, :2].tolist() == [[1000, 2000], [lowest_K, 2000]]


def test_an_anchored_diagram_is_saved_and_pickled(tmp_path):
    anchor_ends().save(tmp_path / "saved.json")
    for copy in Diagram.load(tmp_path / "saved.json"), pickle.loads(pickle.dumps(anchor_ends())):
        assert copy.corrections == ("measured",)
        assert str(copy.transitions) == str(anchor_ends().transitions)
    assert str(pickle.loads(pickle.dumps(copy.transitions))) == str(copy.transitions)


def test_a_target_is_printed_without_its_rounding_error():
    eutectic, *ends = anchor_ends().transitions
    assert [str(x).split(",")[0] for x in ends] == [f"{x.mean:.1f} K (target)" for x in ends]
    assert len(ends) == 2 and "±" in str(eutectic)


def test_the_handbook_stands_beside_the_computed_melting():
    rows = {row.name: row for row in make_diagram("soft").comparisons}
    assert rows["melting point of Cu"].measured == pytest.approx(1357.77)
    latent = rows["latent heat of Ag"]
    assert (latent.measured, latent.anchored) == (pytest.approx(11.3), None)
    exact = 1.1 * K * 1000 / KJ_MOL_EV
    assert abs(latent.computed.mean - exact) < 3 * latent.computed.sampling_error < 1
    assert measurements.look_up({"Na": 1, "Cl": 1}).latent_eV == pytest.approx(14.08 * KJ_MOL_EV)
    assert measurements.look_up({"P": 1}) is None


def test_the_handbook_is_optional(monkeypatch):
    monkeypatch.setitem(sys.modules, "chemicals", None)
    monkeypatch.setattr(measurements, "read_handbook", measurements.read_handbook.__wrapped__)
    assert all(np.isnan(row.measured) for row in make_diagram("soft").comparisons)
    with pytest.raises(QuorumError, match="install the package chemicals"):
        make_diagram("soft").anchor({"Cu": "table"})


def write_with(monkeypatch, folder, entries):
    path = write_system(monkeypatch, folder, "soft")
    with open(path, "a") as file:
        file.write(f"\n[measured]\n{entries}\n")
    return path


@pytest.mark.parametrize(
    "entries, advice",
    [
        ('Au = "table"', "no substance of this diagram"),
        ('CuAg = "table"', "no crystal has this composition"),
        ('Cu = "tabel"', '"table" or'),
        ("Cu = 1358", "melting_K"),
        ("Cu = { melting_K = 1358 }", "give both"),
        ("Cu = { melting_K = 1358, latent_kJ_mol = 13260 }", "kJ per mole of Cu"),
        ("Cu = { melting_K = 1358, latent_kJ_mol = 0.137 }", "kJ per mole of Cu"),
        ('Cu = { phase = "Ag" }', "no crystal of this composition"),
        ('Cu = "table"\nCu2 = "table"', "the same point"),
        ("eutetic_K = 900", "eutectic"),
        ("minimum_K = 900", "congruent_K"),
        ("Cu = { melting_K = 1085, latent_kJ_mol = 13.26 }", "in °C; give 1358.15"),
        ("eutectic = { temperature_K = 900, fraction = 12.2 }", "mole fraction"),
        ("eutectoid_K = 900", "target = false"),
    ],
)
def test_a_wrong_entry_is_refused_before_a_run(monkeypatch, tmp_path, entries, advice):
    with pytest.raises(QuorumError, match=rf"\[measured\].*{advice}"):
        read_system(write_with(monkeypatch, tmp_path, entries))


def test_the_handbook_is_not_for_other_pressures(monkeypatch, tmp_path):
    monkeypatch.setitem(SYSTEMS, "soft", ("[500, 1200]\npressure_GPa = 1", SYSTEMS["soft"][1]))
    with pytest.raises(QuorumError, match="ambient pressure"):
        read_system(write_with(monkeypatch, tmp_path, 'Cu = "table"'))


@pytest.mark.slow
def test_the_command_shows_all_three_values(monkeypatch, tmp_path, capsys):
    entries = 'Cu = "table"\nAg = "table"\n'
    compared = "eutectic = { temperature_K = 1052, fraction = 0.6, target = false }"
    path = write_with(monkeypatch, tmp_path, entries + compared)
    monkeypatch.chdir(tmp_path)
    assert main(["phases", path, "--json", "a.json", "--plot", "a.png", "--report", "a.html"]) == 0
    rows = {x["name"]: x for x in json.loads((tmp_path / "a.json").read_text())["comparisons"]}
    assert (rows["melting point of Cu"]["is_target"], rows["eutectic"]["is_target"]) == (1, 0)
    assert [rows["eutectic"][x]["verdict"] for x in ("computed", "anchored")] == ["ok", "doubtful"]
    assert "CRC Handbook" in (tmp_path / "a.html").read_text()
    assert "measured values" in (tmp_path / "phases/anchored.tdb").read_text().replace("\n$", "")
    with open(path, "a") as file:
        file.write("peritectic_K = 1000\n")
    assert main(["phases", path, "--analyse"]) == 1
    assert "target = false" in " ".join(capsys.readouterr().out.split())
    assert not (tmp_path / "phases/anchored.tdb").exists()


def test_the_volume_change_is_that_at_the_melting_point():
    data = make_diagram("soft").equilibria.data
    rng = np.random.default_rng(0)
    scores = []
    point = make_diagram("soft").transitions[-1]
    for _ in range(40):
        phases = []
        for phase in data.phases:
            kelvins, _, x = phase.held_states.T
            exact_A3 = (12 + 5 * x) * np.exp((1 + phase.is_melt) * 5e-5 * kelvins)
            volumes_A3 = np.column_stack([rng.normal(exact_A3, 0.02), 0 * x + 0.02])
            phases.append(replace(phase, volumes_A3=volumes_A3))
        found = measure_expansion(replace(point, balance=point.balance.substitute(phases)))
        scores.append((found.mean - 100 * np.expm1(5e-5 * point.mean)) / found.sampling_error)
    assert abs(np.mean(scores)) < 0.4 and 0.7 < np.std(scores) < 1.3


def test_the_handbook_names_its_substance_and_lacks_suspect_entries():
    assert look_up({"Si": 1, "O": 2}).source.startswith("Silicon dioxide (cristobalite) in the CRC")
    assert not any(map(look_up, [{"Ga": 1, "As": 1}, {"Ga": 1, "Sb": 1}, {"As": 2, "O": 3}]))
    with pytest.raises(QuorumError, match="less than"):
        make_tables({"eutectic_K": 1e300})
