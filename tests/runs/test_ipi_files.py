"""Readers of i-PI's files: names, units, steps, restarts and damage."""

import json
import re
from zipfile import ZipFile

import numpy as np
import pytest

from ipi_like import (
    HARTREE_EV,
    HEADER,
    INPUT,
    damage,
    extras_rows,
    harmonic_run,
    property_rows,
    write_run,
)
from quorum_md.averages import heat_capacity
from quorum_md.base.join import Rows, join_rows
from quorum_md.base.tables import energy_unit_eV
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.ipi import load_run
from quorum_md.runs.ipi.outputs import read_committee, read_properties
from quorum_md.units import EV_A3_BAR

RUN = harmonic_run(200)


@pytest.fixture
def files(tmp_path):
    return write_run(tmp_path, RUN)


def test_columns_by_name_with_units(files):
    table = read_properties(files[0])
    assert [c.name for c in table.columns][-2:] == ["volume", "cell_h"]
    np.testing.assert_allclose(table.column("volume").values, RUN["volume"][::2], rtol=1e-8)
    assert table.column("potential").unit == "electronvolt"
    assert table.column("conserved").unit == "atomic_unit"
    assert table.column("volume{angstrom3}").unit == "angstrom3"
    assert table.column("cell_h").values.shape == (100, 6)
    with pytest.raises(QuorumError, match="no column 'density'; it has step, time"):
        table.column("density")


def test_names_with_arguments_and_colons(tmp_path):
    path = tmp_path / "out"
    path.write_text(
        "# column   1     --> step : x\n"
        "# cols.    2-4   --> atom_x{angstrom}(0) : The position (x,y,z): of --> a particle.\n"
        "# column   5     --> potential{kelvin} : a\n"
        "# column   6     --> potential : b\n"
        "  0 1 2 3 4 5 \n  1 2 3 4 5 6 \n"
    )
    table = read_properties(path)
    assert table.column("atom_x").values.tolist() == [[1, 2, 3], [2, 3, 4]]
    assert table.column("potential").unit == "kelvin"
    assert table.column("potential{kelvin}").values.tolist() == [4, 5]
    assert [c.unit for c in table.columns] == ["atomic_unit", "angstrom", "kelvin", "atomic_unit"]


def test_committee_energies_in_eV(files):
    steps, energies_eV = read_committee(files[1])
    assert steps.tolist() == list(range(0, 200, 5))
    np.testing.assert_allclose(energies_eV, RUN["energies"][::5], rtol=1e-8)
    _, as_eV = read_committee(files[1], unit="electronvolt")
    np.testing.assert_allclose(as_eV * HARTREE_EV, energies_eV)
    with pytest.raises(QuorumError, match="expected an energy unit"):
        read_committee(files[1], unit="angstrom")


def test_older_header(tmp_path):
    old = tmp_path / "old"
    old.write_text(" #EXTRAS(committee_pot)# Step:  0  Bead:  0  \n1 2\n")
    assert read_committee(old)[1].shape == (1, 2)


def test_beads_are_averaged(tmp_path):
    paths = [tmp_path / f"c_{b}" for b in range(3)]
    for b, path in enumerate(paths):
        path.write_text(extras_rows(RUN["energies"] + b, range(0, 100 - 10 * b, 5)))
    steps, energies_eV = read_committee(paths)
    assert steps[-1] == 75  # the shortest: others were flushed later
    np.testing.assert_allclose(energies_eV, RUN["energies"][:80:5] + 1, rtol=1e-8)


def test_restart_replaces_the_abandoned_branch(tmp_path):
    other = harmonic_run(200, seed=1)
    out, committee = tmp_path / "out", tmp_path / "committee"
    # killed at 100, restarted from 60
    out.write_text(
        HEADER
        + property_rows(RUN, range(0, 101, 2))
        + HEADER
        + property_rows(other, range(62, 151, 2))
    )
    committee.write_text(
        extras_rows(RUN["energies"], range(0, 101, 5))
        + extras_rows(other["energies"], range(65, 151, 5))
    )
    table, (at, members_eV) = read_properties(out), read_committee(committee)
    steps = table.column("step").values.astype(int)
    rows, frames = join_rows(Rows.at("out", steps), Rows.at("committee", at))
    assert steps[rows].tolist() == list(range(0, 151, 10))
    expected = np.where(steps[rows] <= 60, RUN["potential"][:160:10], other["potential"][:160:10])
    found = table.column("potential").values[rows]
    np.testing.assert_allclose(found, expected, rtol=1e-8)
    np.testing.assert_allclose(members_eV[frames].mean(axis=1), expected, rtol=1e-8)


@pytest.mark.parametrize("cut", [1, 5, 30, 120])
def test_last_lines_cut_short(files, cut):
    out, committee = files
    for path in (out, committee):
        path.write_text(path.read_text()[:-cut])
    table, (steps, members_eV) = read_properties(out), read_committee(committee)
    assert len(table.columns[0].values) == 99
    assert steps[-1] == 190
    np.testing.assert_allclose(members_eV, RUN["energies"][:195:5], rtol=1e-8)


def test_damage_in_the_middle_is_refused(files):
    out, committee = files
    lines = out.read_text().splitlines(keepends=True)
    out.write_text("".join([*lines[:20], lines[20][:40] + "\n", *lines[21:]]))
    with pytest.raises(QuorumError, match=r"simulation.out, line 21: got 3 numbers, expected 12"):
        read_properties(out)
    out.write_text("".join([*lines[:20], lines[20].replace("e+", "x+"), *lines[21:]]))
    with pytest.raises(QuorumError, match="line 21"):
        read_properties(out)
    lines = committee.read_text().splitlines(keepends=True)
    committee.write_text("".join(lines[:7] + lines[8:]))
    with pytest.raises(QuorumError, match="line 8: expected lines .* a row of energies"):
        read_committee(committee)


def test_files_that_are_something_else(tmp_path, files):
    out, committee = files
    with pytest.raises(QuorumError, match="cannot be read"):
        read_properties(tmp_path / "missing")
    with pytest.raises(QuorumError, match="no header"):
        read_properties(committee)
    with pytest.raises(QuorumError, match="expected lines '#EXTRAS"):
        read_committee(out)
    damage(committee, "(committee_pot)", "(raw)")
    with pytest.raises(QuorumError, match="holds the extras 'raw', expected 'committee_pot'"):
        read_committee(committee)
    (tmp_path / "empty").write_text(HEADER)
    with pytest.raises(QuorumError, match="no rows of numbers"):
        read_properties(tmp_path / "empty")
    (tmp_path / "binary").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(QuorumError, match="is not text"):
        read_properties(tmp_path / "binary")


def test_energy_units():
    assert energy_unit_eV("kilojoule/mol") is None  # i-PI writes kiloj/mol
    assert energy_unit_eV("kiloj/mol") == pytest.approx(0.010364269656262174)
    assert energy_unit_eV("kilocal/mol") == pytest.approx(0.0433641153087705)
    assert energy_unit_eV("millielectronvolt") == pytest.approx(1e-3)
    assert energy_unit_eV("angstrom3") is None


def test_rows_are_matched_by_step(files):
    out, committee = files
    out.write_text(out.read_text().replace("--> step", "--> ensemble_bias"))
    with pytest.raises(QuorumError, match="has 40 rows, but .* has 100, and no steps pair them"):
        load_run(out, committee, temperature_K=300)


def test_files_of_different_runs(tmp_path, files):
    out, committee = files
    shifted = extras_rows(RUN["energies"], range(1, 200, 10))
    committee.write_text(shifted)
    with pytest.raises(QuorumError, match=r"steps 0, 2, 4, .*steps 1, 11, 21.*0 step\(s\)"):
        load_run(out, committee, temperature_K=300)
    committee.write_text(extras_rows(harmonic_run(200, seed=9)["energies"], range(0, 200, 5)))
    with pytest.raises(QuorumError, match="mean of the members .* two files of one run"):
        load_run(out, committee, temperature_K=300)


def test_reference_is_checked_and_the_remedy_fits(files):
    out, committee = files
    run = harmonic_run(200, spread_eV=0.02)
    energies = run["energies"] - run["energies"].mean(axis=1, keepdims=True)
    energies -= energies[:, 2:3]
    energies += RUN["potential"][:, None]  # member 2 drove
    committee.write_text(extras_rows(energies, range(0, 200, 5)))
    with pytest.raises(QuorumError, match="--driven-by with the member"):
        load_run(out, committee, temperature_K=300)
    assert load_run(out, committee, temperature_K=300, reference=2).checked
    with pytest.raises(QuorumError, match="a member below 6"):
        load_run(out, committee, temperature_K=300, reference=6)
    with pytest.raises(QuorumError, match='did you mean "mean"'):
        load_run(out, committee, temperature_K=300, reference="maen")
    run = load_run(out, committee, temperature_K=300, reference="potential")
    np.testing.assert_allclose(run.reference, RUN["potential"][::10], rtol=1e-8)
    committee.write_text(extras_rows(RUN["energies"] * HARTREE_EV, range(0, 200, 5)))
    with pytest.raises(QuorumError, match="--committee-unit electronvolt if the members are in eV"):
        load_run(out, committee, temperature_K=300)
    assert load_run(out, committee, temperature_K=300, committee_unit="electronvolt").checked


def test_beads_and_temperature_of_the_input(files, tmp_path):
    path = tmp_path / "beads.xml"
    path.write_text(INPUT.replace("nbeads='1'", "nbeads='4'"))
    with pytest.raises(QuorumError, match="got 1 file.* nbeads=4"):
        load_run(*files, input_path=path)
    with pytest.warns(QuorumWarning, match="averages to 297 ± . K, but 900 K is used"):
        load_run(*files, temperature_K=900)
    with pytest.warns(QuorumWarning, match="but 345 K is used"):
        assert (
            "wrong_ensemble" in load_run(*files, temperature_K=345).reweight("volume").reason_kinds
        )
    path.write_text(INPUT.replace("300", "345"))  # a long time step may explain the difference
    assert "but 345 K is used" in load_run(*files, input_path=path).notes[-1]
    assert not load_run(*files, temperature_K=300).notes
    for value in (0, -10, float("nan")):
        with pytest.raises(QuorumError, match="expected a positive number of K"):
            load_run(*files, temperature_K=value)
    with pytest.raises(QuorumError, match="give --input"):
        load_run(*files)


def test_heat_capacity_needs_volume_and_pressure(files, tmp_path):
    out, committee = files
    run = load_run(out, committee, temperature_K=300)
    with pytest.raises(QuorumError, match="the volume fluctuates, but the pressure is not known"):
        run.reweight("heat_capacity")
    path = tmp_path / "npt.xml"
    text = INPUT.replace("<ensemble>", "<ensemble><pressure units='gigapascal'>-2</pressure>")
    path.write_text(text.replace("'nvt'", "'npt'"))
    run = load_run(out, committee, input_path=path)
    assert run.pressure_bar == pytest.approx(-20_000)
    volume = run.observable("volume").values
    expected = heat_capacity(
        run.energies_eV, temperature_K=300, volume_A3=volume, pressure_bar=-20_000
    )
    assert run.reweight("heat_capacity").mean == pytest.approx(expected.mean, rel=1e-9)
    assert expected.mean != pytest.approx(heat_capacity(run.energies_eV, temperature_K=300).mean)
    out.write_text(out.read_text().replace("> volume", "> density"))
    with pytest.raises(QuorumError, match="add volume to <properties>"):
        load_run(out, committee, input_path=path).reweight("heat_capacity")
    constant = load_run(out, committee, input_path=tmp_path / "input.xml")
    assert constant.reweight("heat_capacity").mean == pytest.approx(
        heat_capacity(run.energies_eV, temperature_K=300).mean, rel=1e-9
    )
    path.write_text(text)  # nvt, which has no use for the pressure
    constant = load_run(out, committee, input_path=path)
    assert constant.pressure_bar is None and constant.constant_volume


def test_discard(files):
    run = load_run(*files, temperature_K=300, discard=0.25)
    assert run.n_discarded == 5 and run.steps[0] == 50
    reference = load_run(*files, temperature_K=300, discard=3, reference="potential").reference
    assert len(reference) == 17
    with pytest.raises(QuorumError, match="leaves 1 of 20"):
        load_run(*files, temperature_K=300, discard=19)


@pytest.mark.parametrize(
    ("name", "unit", "expected"),
    [
        # i-PI divides its internal value by its own size of the unit
        ("potential", "ase", ("electronvolt", 1.0)),
        ("potential", "kiloElectronVolt", ("electronvolt", 1e3)),
        ("potential", "automatic", ("electronvolt", HARTREE_EV)),
        ("potential", "kilocal/mol", ("electronvolt", 1.5946679e-3 * HARTREE_EV)),
        ("bead_potentials", "nanoelectronvolt", ("electronvolt", 1e-9)),
        ("temperature", "ase", ("kelvin", 1.0)),
        ("ensemble_temperature", "", ("kelvin", 1 / 3.1668152e-06)),
        ("volume", "ase", ("angstrom3", 1.0)),
        ("volume", "kiloangstrom3", ("angstrom3", 1e3)),
        ("time", "microsecond", ("picosecond", 1e6)),
        ("pressure_md", "ase", ("megapascal", 10 * EV_A3_BAR / 100)),
        ("pressure_md", "gigapascal", ("gigapascal", 1.0)),
        ("cell_h", "nanometer", ("angstrom", 10.0)),
        ("density", "g/cm3", ("g/cm3", 1.0)),
        ("scaledcoords", "ase", ("ase", 1.0)),  # without a dimension there
    ],
)
def test_units_of_columns(tmp_path, name, unit, expected):
    path = tmp_path / "out"
    written = f"{{{unit}}}" if unit else ""
    path.write_text(f"# column 1 --> step : x\n# column 2 --> {name}{written} : y\n 0 1\n 1 2\n")
    column = read_properties(path).column(f"{name}{written}")
    assert column.unit == expected[0]
    np.testing.assert_allclose(column.values, expected[1] * np.array([1, 2]), rtol=1e-6)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("mode='nvt'", "mode='nve'", "<dynamics mode='nve'> runs at constant energy"),
        ("<thermostat mode='langevin'/>", "", "'nvt'> runs at constant energy without a <thermo"),
        ("mode='nvt'", "mode='sc'", "<dynamics mode='sc'> gives beads unequal weights"),
        ("'dynamics'", "'minimize'", "<motion mode='minimize'> samples no ensemble"),
        ("'dynamics'>", "'multi'><motion mode='t_ramp'/>", "add ensemble_temperature to <prop"),
    ],
)
def test_frames_of_no_ensemble_are_refused(files, tmp_path, old, new, message):
    path = tmp_path / "input.xml"
    path.write_text(path.read_text().replace(old, new))
    with pytest.raises(QuorumError, match=message):
        load_run(*files, input_path=path)


@pytest.mark.parametrize(
    ("old", "new", "beads", "kind"),
    [
        ("langevin", "svr", 2, "wrong_ensemble"),
        ("'nvt'", "'nvt-cc'", 2, "wrong_ensemble"),
        ("langevin'/>", "gle'><C> [ 1e-3 ] </C></thermostat>", 1, "no_reweighting"),
        ("</system>", "</system><smotion mode='metad'/>", 1, "changing_bias"),
    ],
)
def test_runs_that_may_not_be_canonical(files, tmp_path, old, new, beads, kind):
    path = tmp_path / "input.xml"
    text = path.read_text().replace(old, new)
    path.write_text(text.replace("nbeads='1'", f"nbeads='{beads}'"))
    result = load_run(files[0], [files[1]] * beads, input_path=path).reweight("potential")
    assert result.verdict != "ok" and result.reason_kinds[0] == kind


LADDER_K = (300, 390)


def replicas(folder, n=3000, stride=40, columns=True):
    """Files of two replicas that exchange their temperatures, as i-PI writes them.

    Returns the runs of the states and (n,) whether the replicas are exchanged.
    """
    runs = [harmonic_run(n, seed=k, temperature_K=T) for k, T in enumerate(LADDER_K)]
    exchanged = np.random.default_rng(3).random(n // stride) < 0.5
    exchanged = np.repeat(exchanged, stride)
    exchanged[0] = False
    start, end = INPUT.index("  <system>"), INPUT.index("</simulation>")
    template = INPUT[start:end].replace("<system>", "<system prefix='NAME'>")
    (folder / "input.xml").write_text(
        f"{INPUT[:start]}<system_template><labels>[ NAME, KELVIN ]</labels>"
        f"<instance>[ a, {LADDER_K[0]} ]</instance><instance>[ b, {LADDER_K[1]} ]</instance>"
        f"<template>{template.replace('>300<', '>KELVIN<')}</template></system_template>"
        "<smotion mode='remd'><remd/></smotion></simulation>"
    )
    for prefix, other in (("a", exchanged), ("b", ~exchanged)):
        mixed = {
            key: np.where(other, runs[1][key], runs[0][key])
            for key in ("potential", "volume", "temperature")
        }
        rows = property_rows(mixed, range(n)).splitlines()
        header = HEADER
        if columns:
            header += "# column  13 --> ensemble_temperature : The target temperature.\n"
            hartree = np.where(other, *LADDER_K[::-1]) * 3.1668152e-06
            rows = [f"{row} {T:.8e}" for row, T in zip(rows, hartree, strict=True)]
        (folder / f"{prefix}_simulation.out").write_text(header + "\n".join(rows) + "\n")
        energies = mixed["potential"][:, None] + runs[0]["offsets"]
        (folder / f"{prefix}_simulation.committee_pot_0").write_text(
            extras_rows(energies, range(n))
        )
    return runs, exchanged


@pytest.mark.parametrize("columns", [True, False])
def test_files_of_replicas_are_sorted_into_states(tmp_path, columns):
    """i-PI's own exchange lets files follow replicas: each row belongs to a state."""
    runs, exchanged = replicas(tmp_path, columns=columns)
    record = tmp_path / "simulation.remd_idx"
    if not columns:  # the record of the exchanges says the same
        steps = np.flatnonzero(np.diff(exchanged))
        states = exchanged[steps + 1].astype(int)
        lines = [f"{t:10d}  {k:5d} {1 - k:5d}\n" for t, k in zip(steps, states, strict=True)]
        record.write_text("".join(lines))
    for k, prefix in enumerate("ab"):
        files = [tmp_path / f"{prefix}_simulation.{end}" for end in ("out", "committee_pot_0")]
        run = load_run(*files, input_path=tmp_path / "input.xml")
        assert run.temperature_K == LADDER_K[k] and run.stride == 1
        assert run.steps.tolist() == list(range(3000))
        mean = run.energies_eV.mean(axis=1)
        np.testing.assert_allclose(mean, runs[k]["potential"], rtol=1e-7)
        energy = run.reweight("potential")
        assert abs(energy.mean - 30 * runs[k]["kT"] + 250) < 4 * energy.statistical_error
        assert f"3000 of 6000 rows are at {LADDER_K[k]} K" in run.notes[-1]
        replica = run.table.column("replica").values
        np.testing.assert_array_equal(replica, k ^ exchanged)
        (exchange,) = run.frame_weights.exchanges
        assert exchange.followed and (exchange.frames >= 0).sum() == 3000
    # a replica alone: its rows at the temperature
    run = load_run(*files, input_path=tmp_path / "input.xml", temperature_K=300)
    assert run.steps.tolist() == list(range(3000))
    (tmp_path / "a_simulation.out").unlink()
    run = load_run(*files, input_path=tmp_path / "input.xml", temperature_K=300)
    assert run.steps.tolist() == np.flatnonzero(exchanged).tolist()
    if not columns:  # nothing says whose rows they are
        record.unlink()
        run = load_run(*files, input_path=tmp_path / "input.xml")
        assert len(run.steps) == 3000 and "as `quorum i-pi` writes them" in run.notes[0]
        assert "but 390 K is used" in run.notes[1]  # seen from the kinetic temperature
        assert not run.table.has("replica") and run.exchange == str(record)
        table = "# replica that is in each state\n# step a b\n0 0 1\n100 1 0\n2000 0 1\n"
        (tmp_path / "simulation.remd").write_text(table)
        run = load_run(*files, input_path=tmp_path / "input.xml")
        replica = run.table.column("replica").values
        assert replica[[0, 99, 100, 1999, 2000, 2999]].tolist() == [1, 1, 0, 0, 1, 1]
        assert "replica" not in run.names()
        return
    with pytest.raises(QuorumError, match="got 300 to 390 K"):
        load_run(*files)
    assert len(load_run(*files, temperature_K=300).steps) == exchanged.sum()
    with pytest.raises(QuorumError, match=r"has 0 row\(s\) at 350 K"):
        load_run(*files, temperature_K=350)


def test_a_baseline_of_ffcommittee(files, tmp_path):
    """Members are corrections δ_i. V_b + δ̄ σ²/(σ² + s²) drove the run; V_b + δ_i is wanted."""
    out, committee = files
    path, sigma_eV = tmp_path / "input.xml", 0.05
    corrections = RUN["energies"] - RUN["potential"][:, None] + 0.3
    variance = corrections.var(axis=1, ddof=1)
    driving = RUN["potential"] + corrections.mean(axis=1) * sigma_eV**2 / (sigma_eV**2 + variance)
    out.write_text(HEADER + property_rows(RUN | {"potential": driving}, range(0, 200, 2)))
    committee.write_text(extras_rows(corrections, range(0, 200, 5)))
    field = (
        "<ffcommittee name='c'><baseline_name> b </baseline_name>"
        f"<baseline_uncertainty units='electronvolt'> {sigma_eV} </baseline_uncertainty>"
        "</ffcommittee>"
    )
    text = path.read_text().replace("<system>", f"{field}<system>")
    path.write_text(
        text.replace("<ensemble>", "<forces><force forcefield='c'/></forces><ensemble>")
    )
    run = load_run(*files, input_path=path)
    expected = RUN["potential"][::10, None] + corrections[::10]
    np.testing.assert_allclose(run.energies_eV, expected, atol=1e-5)
    np.testing.assert_allclose(run.reference, driving[::10], atol=1e-5)
    assert run.reference_name == "potential" and "baseline" in run.notes[0]


def test_a_constant_offset_is_no_other_potential(files):
    out, committee = files
    committee.write_text(extras_rows(RUN["energies"] + 700, range(0, 200, 5)))
    run = load_run(*files, temperature_K=300)
    np.testing.assert_allclose(run.energies_eV, RUN["energies"][::10], atol=1e-4)
    assert run.checked and "-700 eV added" in run.notes[0]


def test_forces_beside_the_committee(files, tmp_path):
    """Half a committee, a cheap potential and PLUMED act: every member gets the common part."""
    out, committee = files
    path = tmp_path / "input.xml"
    rest = RUN["volume"] - 800
    driving = 0.5 * RUN["potential"] + rest
    out.write_text(HEADER + property_rows(RUN | {"potential": driving}, range(0, 200, 2)))
    forces = (
        "<ffsocket name='c'/><ffsocket name='d'/><ffplumed name='p'/><system><forces>"
        "<force forcefield='c' weight='0.5'/><force forcefield='d' weight='-0.3'/>"
        "<force forcefield='p'/></forces>"
    )
    damage(path, "<system>", forces)
    run = load_run(*files, input_path=path)
    expected = 0.5 * RUN["energies"] + rest[:, None]
    np.testing.assert_allclose(run.energies_eV, expected[::10], atol=1e-5)
    assert "d, p" in run.notes[0]
    (bias,) = run.biases
    assert bias.in_energies and bias.column == "pot_component(2)"
    damage(path, "'-0.3'", "'0.3'")
    with pytest.raises(QuorumError, match="may be of c or d, whose weights differ"):
        load_run(*files, input_path=path)
    damage(path, "'0.3'", "'0.5'")
    either = load_run(*files, input_path=path)
    np.testing.assert_allclose(either.energies_eV, run.energies_eV)
    assert "of one of c, d alone" in either.notes[0] and "alone" not in run.notes[0]
    out.write_text(out.read_text().replace("> potential", "> spring"))
    with pytest.raises(QuorumError, match="has no column potential, but other forces act"):
        load_run(*files, input_path=path)


def test_a_weighted_baseline_beside_other_forces(files, tmp_path):
    """A weighted baseline and another force drive the run: members get only the other energy."""
    out, committee = files
    path, other = tmp_path / "input.xml", RUN["volume"] - 800
    U = 0.7 * RUN["potential"] - 40
    rows = property_rows(RUN | {"potential": U + other}, range(0, 200, 2))
    out.write_text(HEADER + rows)
    damage(path, "<pes>custom</pes>", "<pes>custom</pes><parameters>{model: m.pt}</parameters>")
    forces = "<forces><force forcefield='ff'/><force forcefield='d3'/></forces><ensemble>"
    damage(path, "<ensemble>", forces)
    with ZipFile(tmp_path / "m.pt", "w") as archive:
        notes = {"quorum:baseline_sigma_eV": "0.1", "quorum:members": str(RUN["energies"].shape[1])}
        archive.writestr("m/extra/model-metadata", json.dumps({"extra": notes}))
    with pytest.raises(QuorumError, match=r"m.pt has a weighted baseline.*add pot_component\(0\)"):
        load_run(*files, input_path=path)
    column = "# column  13 --> pot_component(0){electronvolt} : of one force.\n"
    lines = [f"{x} {u:.9e}\n" for x, u in zip(rows.splitlines(), U[::2], strict=True)]
    out.write_text(HEADER + column + "".join(lines))
    run = load_run(*files, input_path=path)
    np.testing.assert_allclose(run.energies_eV, (RUN["energies"] + other[:, None])[::10], atol=1e-5)
    np.testing.assert_allclose(run.reference, (U + other)[::10], atol=1e-5)
    # a client does not say what it serves
    text = re.sub(
        "<ffdirect.*</ffdirect>", "<ffsocket name='ff'/><ffdebye name='d3'/>", path.read_text()
    )
    path.write_text(text)
    same = load_run(*files, input_path=path)
    np.testing.assert_allclose(same.energies_eV, run.energies_eV, atol=1e-9)
    np.testing.assert_allclose(same.reference, run.reference, atol=1e-9)
    out.write_text(HEADER + rows)
    note = "if its model has a weighted baseline, add pot_component(0) to <properties>"
    assert note in load_run(*files, input_path=path).notes[0]


def test_estimators_that_hold_the_energy(files):
    """With one bead, scaledcoords[0] is V + 3N/2 kT, so each member has its own value."""
    out, committee = files
    lines = out.read_text().splitlines()
    header = ["# cols. 13-14 --> scaledcoords : x", "# column 15 --> potential{ase}(bead=0) : x"]
    more = [
        f"{V / HARTREE_EV + 0.01:.9e} {np.cos(9 * V):.9e} {V:.9e}" for V in RUN["potential"][::2]
    ]
    rows = [f"{row} {new}" for row, new in zip(lines[7:], more, strict=True)]
    out.write_text("\n".join([*lines[:7], *header, *rows]) + "\n")
    run = load_run(*files, temperature_K=300)
    assert not [name for name in run.names() if "scaled" in name or "bead" in name]
    expected = run.reweight("potential").model_error
    for name, unit in (("scaledcoords[0]", HARTREE_EV), ("potential(bead=0)", 1)):
        assert run.reweight(name).model_error * unit == pytest.approx(expected, rel=1e-4)
    note = run.observable("scaledcoords[1]").note
    assert "its model error lacks" in note
