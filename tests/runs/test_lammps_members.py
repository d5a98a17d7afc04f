"""Energies of members in columns of their own, and their part in the potential energy."""

import numpy as np
import pytest

import lammps_like as like
from ipi_like import harmonic_run
from lammps_like import write
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.lammps import load_run

N = 2000
RUN = harmonic_run(N, members=3)
STEPS = range(0, N, 10)
DYNAMICS = f"run {N}\n"
PAIRS = (
    "compute a all pair eam/alloy 1\ncompute b all pair eam/alloy 2\ncompute c all pair eam/fs\n"
)


def weighted(weights):
    """Member energies whose weighted mean drove the run, and the exact volume of each member."""
    weights, slopes = np.array(weights), RUN["slopes"]
    energies = RUN["energies"] - (RUN["energies"] @ weights - RUN["potential"])[:, None]
    return energies, 800 - 5 * (slopes - weights @ slopes) / RUN["kT"]


def logged(folder, energies, names, *, pair="eam", more="", thermostat="", **columns):
    """A log with the energies under these names."""
    table = {k: v for k, v in like.columns(RUN).items() if not k.startswith("c_")} | columns
    table |= {name: energies[:, k] for k, name in enumerate(names)}
    script = like.SCRIPT.replace("pair_style quorum committee.pt", f"pair_style {pair}")
    script = script.replace("compute members all pair quorum\n", more)
    text = like.one(RUN, STEPS, table=table)
    return write(folder, DYNAMICS, text, script=script, thermostat=like.NVT + thermostat)


def volumes_are(run, exact):
    volume = run.reweight("vol")
    assert np.abs((volume.members - exact) / volume.members_statistical_error).max() < 4
    assert not {*run.names()} - {"PotEng", "Volume", "f_s"}


@pytest.mark.parametrize(
    ("weights", "names", "pair"),
    [
        ([1 / 3] * 3, ["c_m1", "c_m2", "c_m3"], "eam"),
        ([0.2, 0.3, 0.5], ["v_e_1", "v_e_2", "v_e_3"], "eam"),
        ([0.2, 0.3, 0.5], ["c_a", "c_b", "c_c"], "0.2 eam/alloy 0.3 eam/alloy v_h eam/fs"),
        ([1.0, 0.0, 0.0], ["c_a", "c_b", "c_c"], "1 eam/alloy 0 eam/alloy 0.0 eam/fs"),
    ],
)
def test_columns_whose_mean_drove(weights, names, pair, tmp_path):
    """The weights follow from the numbers, or from the factors of pair_style hybrid/scaled."""
    energies, exact = weighted(weights)
    pair = pair if pair == "eam" else f"hybrid/scaled {pair}"
    path = logged(tmp_path, energies, names, pair=pair, more=PAIRS + "variable h equal 0.5\n")
    run = load_run(path)
    np.testing.assert_allclose(run.energies_eV, energies[::10], atol=1e-9)
    assert run.checked
    assert run.reference_name == ("mean" if weights[0] == weights[1] else "PotEng")
    volumes_are(run, exact)


def test_a_vector_with_unequal_weights(tmp_path):
    energies, exact = weighted([0.7, 0.2, 0.1])
    names = [f"f_members[{k}]" for k in (1, 2, 3)]
    scaled = "hybrid/scaled 0.7 eam/alloy 0.2 eam/alloy 0.1 eam/fs"
    fix = "fix members all ave/time 10 {} 10 c_a c_b c_c\n"
    path = logged(tmp_path, energies, names, pair=scaled, more=PAIRS, thermostat=fix.format(1))
    for reference in (None, "PotEng"):
        run = load_run(path, reference=reference)
        np.testing.assert_allclose(run.reference, RUN["potential"][::10])
        volumes_are(run, exact)
    with pytest.raises(QuorumError, match="--driven-by 0 differs from PotEng"):
        load_run(path, reference=0)
    path = logged(tmp_path, energies, names, pair=scaled, more=PAIRS, thermostat=fix.format(10))
    with pytest.raises(QuorumError, match="averages the energies of members over 10 steps"):
        load_run(path)


def test_what_all_members_share(tmp_path):
    """A style with the factor 1, and a restraint, are part of every member's energy."""
    energies, exact = weighted([0.4, 0.6, 0])
    shared = 3 + 0.5 * RUN["temperature"] / 300
    path = logged(
        tmp_path, (energies - shared[:, None])[:, :2], ["c_a", "c_b"], more=PAIRS,
        pair="hybrid/scaled 0.4 eam/alloy 0.6 eam/alloy 1.0 zbl 1 2",
        thermostat="fix s all spring/self 1.0\nfix_modify s energy yes\n",
        f_s=0.1 * RUN["temperature"] / 300,
    )  # fmt: skip
    run = load_run(path)
    np.testing.assert_allclose(run.energies_eV, energies[::10, :2], atol=1e-9)
    assert any("PotEng holds 3." in note for note in run.notes)
    volumes_are(run, exact[:2])


def test_one_of_several_potentials(tmp_path):
    """Frames of one potential tell the averages of another, if its whole energy is known."""
    energies, exact = weighted([0.7, 0.2, 0.1])
    scaled = "hybrid/scaled 0.7 eam/alloy 0.2 eam/alloy 0.1 eam/fs"
    path = logged(tmp_path, energies, ["c_a", "c_b", "c_c"], pair=scaled, more=PAIRS)
    run = load_run(path, members="c_b")
    np.testing.assert_allclose(run.energies_eV[:, 0], energies[::10, 1])
    volume = run.reweight("vol")
    assert volume.members[0] == pytest.approx(exact[1], abs=4 * volume.statistical_error)
    spring = "fix s all spring/self 1.0\nfix_modify s energy yes\n"
    path = logged(tmp_path, energies, ["c_a", "c_b"], pair=scaled, more=PAIRS, thermostat=spring)
    with pytest.raises(QuorumError, match=r"not a mean of c_b, and holds fix s .*name all"):
        load_run(path, members="c_b")


def test_columns_that_are_no_members(tmp_path):
    """Copies of the potential energy, and energies of its parts."""
    potential, part = RUN["potential"], RUN["temperature"]
    for energies in ([potential, potential, potential], [part, potential - part, part]):
        path = logged(tmp_path, np.column_stack(energies), ["c_e1", "c_e2", "c_x"])
        assert load_run(path).energies_eV.shape == (200, 1)


def test_names_of_the_columns(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    energies = np.hstack([RUN["energies"], RUN["energies"][:, ::-1]])
    log = logged(tmp_path, energies, ["c_m1", "c_m2", "c_m3", "c_n1", "c_n2", "c_n3"]).name
    for names in (["c_m1", "c_m2", "c_m3"], ["m1,m2,m3"], ["c_m1,", "m2", "c_m3"]):
        for words in ([log, "--member-column", *names], ["--member-column", *names, log]):
            assert main(["reweight", *words, "--observable", "vol", "--verbose"]) == 0
            assert "3 members" in capsys.readouterr().out
    with pytest.raises(QuorumError, match="not a mean of c_n1, c_n3; name all"):
        load_run(log, members="c_n1,c_n3")
    assert load_run(log, members="c_n1,c_n3", reference="pe").energies_eV.shape == (200, 2)
    assert main(["reweight", log, "--member-column", "c_m1", "c_m4"]) == 2
    assert "has no c_m1,c_m4, but c_m1, c_m2, c_m3, c_n1" in capsys.readouterr().err


def test_the_run_that_is_chosen_has_its_own_columns(tmp_path):
    table = {k: v for k, v in like.columns(RUN).items() if not k.startswith("c_")}
    parts = []
    for start, name in ((0, "c_a"), (1000, "c_b")):
        members = {f"{name}{k}": RUN["energies"][:, k] for k in range(3)}
        parts += [DYNAMICS, like.one(RUN, range(start, start + 1000, 10), table=table | members)]
    script = like.SCRIPT.replace("pair quorum", "reduce sum x").replace("style quorum", "style eam")
    path = write(tmp_path, *parts, script=script)
    for numbers, start in ((None, 1000), ([1], 0)):
        run = load_run(path, runs=numbers)
        assert run.steps[0] == start and run.energies_eV.shape == (100, 3)


CORES = "hybrid/scaled 0.5 zbl 1 2 0.5 snap 0.5 zbl 1 2 0.5 snap"
OF_CORES = "".join(f"compute {x}{k} all pair {x} {k}\n" for x in ("zbl", "snap") for k in (1, 2))


def test_members_of_two_styles(tmp_path):
    energies = weighted([0.5, 0.5, 0])[0][:, :2]
    parts = np.hstack([0.1 * energies, 0.9 * energies])
    names = ["c_zbl1", "c_zbl2", "c_snap1", "c_snap2"]
    run = load_run(logged(tmp_path, parts, names, pair=CORES, more=OF_CORES))
    np.testing.assert_allclose(run.energies_eV, energies[::10], atol=1e-9)
    with pytest.warns(QuorumWarning, match="each member has its own snap"):
        load_run(logged(tmp_path, parts, names[:2], pair=CORES, more=OF_CORES))
    with pytest.warns(QuorumWarning, match="no columns are their members"):
        load_run(logged(tmp_path, parts, [], pair=CORES))


@pytest.mark.parametrize("order", [[0, 0, 1, 1, 2, 2], [0, 1, 0, 2]])
def test_copies_count_once(tmp_path, order):
    energies, exact = weighted(np.bincount(order) / len(order))
    path = logged(tmp_path, energies[:, order], [f"c_m{k}" for k in range(len(order))])
    with pytest.warns(QuorumWarning, match="members count as 3"):
        run = load_run(path)
    np.testing.assert_allclose(run.energies_eV, energies[::10], atol=1e-9)
    volumes_are(run, exact)
