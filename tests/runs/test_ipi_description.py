"""Fixed edges, forces of unequal weight and orientations in runs of i-PI, with exact answers."""

import numpy as np
import pytest

import ipi_like as like
from quorum_md.analysis import load_runs
from quorum_md.errors import QuorumError
from quorum_md.runs.ensemble_checks import work_ratio
from quorum_md.units import EV_A3_BAR

N_ROWS = 2000
RUN = like.harmonic_run(N_ROWS)
MEAN_EV = RUN["energies"].mean(axis=1)


def write(folder, columns, energies_eV, *changes):
    """Write an input, its properties, and the members (n, K) or (n, m, K) of its extras."""
    header = []
    first = 1
    columns = {"step": np.arange(N_ROWS), **columns}
    for name, values in columns.items():
        last = first + np.size(values[0]) - 1
        header.append(
            f"cols. {first}-{last} --> {name}" if last > first else f"column {first} --> {name}"
        )
        first = last + 1
    np.savetxt(
        folder / "simulation.out", np.column_stack([*columns.values()]), header="\n".join(header)
    )
    with open(folder / "simulation.committee_pot_0", "w") as file:
        for step, rows_eV in enumerate(energies_eV):
            file.write(f" #EXTRAS(committee_pot)# Step: {step}\n")
            np.savetxt(file, np.atleast_2d(rows_eV) / like.HARTREE_EV)
    path = folder / "input.xml"
    path.write_text(like.INPUT.replace("[ step, potential{electronvolt} ]", "[ potential ]"))
    for old, new in changes:
        like.damage(path, old, new)
    return path


def make_barostat(held):
    barostat = f"<barostat mode='flexible'><hfix>[{held}]</hfix></barostat>"
    return ("mode='nvt'>", f"mode='npt'>{barostat}"), (
        "<ensemble>",
        "<ensemble><pressure>0</pressure>",
    )


@pytest.mark.parametrize("source", ["input", "cell"])
def test_a_barostat_along_one_edge(tmp_path, source):
    """The stress along z is the exact conjugate of the volume; the other two follow it by half."""
    stress_bar = -RUN["kT"] * EV_A3_BAR * (RUN["volume"] - 800) / 25
    columns = {"potential{electronvolt}": MEAN_EV, "volume{angstrom3}": RUN["volume"]}
    columns["pressure_md{bar}"] = 2 / 3 * stress_bar
    columns["stress_md{bar}"] = np.outer(stress_bar, [0.5, 0.5, 1, 0, 0, 0])
    if source == "cell":
        columns["cell_abcABC"] = [10, 10, 0, 90, 90, 90] + np.outer(
            RUN["volume"], np.eye(6)[2] / 100
        )
    held = "xx, yy, offdiagonal" if source == "input" else "offdiagonal"
    (run,) = load_runs(write(tmp_path, columns, RUN["energies"], *make_barostat(held)))
    assert work_ratio(run)[0] == pytest.approx(1, abs=0.08)
    assert run.reweight("volume").verdict == "ok"
    for name in ("bulk_modulus", "thermal_expansion"):
        with pytest.raises(QuorumError, match=r"fixed \(x, y\)"):
            run.reweight(name)


def test_baoab_does_not_hold_fixed_edges(tmp_path):
    columns = {"potential{electronvolt}": MEAN_EV, "volume{angstrom3}": RUN["volume"]}
    changes = *make_barostat("offdiagonal"), ("<hfix>", "<thermostat mode='langevin'/><hfix>")
    assert not load_runs(write(tmp_path, columns, RUN["energies"], *changes))[0].doubts
    path = write(tmp_path, columns, RUN["energies"], *changes, ("'npt'", "'npt' splitting='baoab'"))
    assert load_runs(path)[0].reweight("volume").reason_kinds == ["unsupported"]


def make_forces(weights):
    fields = "<ffdirect name='other'><pes>custom</pes></ffdirect>"
    pairs = zip(("other", "ff"), weights, strict=True)
    forces = "".join(f"<force forcefield='{name}' weight='{x}'/>" for name, x in pairs)
    return "<system>", f"{fields}<system><forces>{forces}</forces>"


@pytest.mark.parametrize("column", ["pot_component_raw(1)", "pot_component(1)", "pot_component(0)"])
def test_the_columns_tell_which_force_has_the_members(tmp_path, column):
    other_eV = like.harmonic_run(N_ROWS, seed=1)["potential"]
    known = {"pot_component_raw(1)": MEAN_EV, "pot_component(1)": 0.3 * MEAN_EV}
    known["pot_component(0)"] = 0.7 * other_eV
    columns = {"potential{electronvolt}": 0.7 * other_eV + 0.3 * MEAN_EV}
    columns[column + "{electronvolt}"] = known[column]
    path = write(tmp_path, columns, RUN["energies"], make_forces((0.7, 0.3)))
    exact_eV = 0.3 * RUN["energies"] + 0.7 * other_eV[:, None]
    np.testing.assert_allclose(load_runs(path, discard=0)[0].energies_eV, exact_eV, rtol=1e-6)


def test_weights_that_the_columns_contradict(tmp_path):
    other_eV = like.harmonic_run(N_ROWS, seed=1)["potential"]
    columns = {"potential{electronvolt}": 0.7 * other_eV + 0.3 * MEAN_EV}
    with pytest.raises(QuorumError, match=r"add pot_component\(0\), pot_component\(1\)"):
        load_runs(write(tmp_path, columns, RUN["energies"], make_forces((0.7, 0.3))))
    columns |= {"pot_component_raw(0){electronvolt}": other_eV}
    columns |= {"pot_component_raw(1){electronvolt}": MEAN_EV}
    with pytest.raises(QuorumError, match="weights 1, 1 do not add up"):
        load_runs(write(tmp_path, columns, RUN["energies"], make_forces((1, 1))))


@pytest.mark.parametrize("weights", [[0.5, 0.5], [0.1, 0.4, 0.1, 0.15, 0.25]])
def test_members_are_averaged_over_orientations(tmp_path, weights):
    noise_eV = np.random.default_rng(2).normal(0, 0.02, (N_ROWS, len(weights), 6))
    energies_eV = RUN["energies"][:, None] + noise_eV
    exact_eV = np.average(energies_eV, axis=1, weights=weights)
    path = write(tmp_path, {"potential{electronvolt}": exact_eV.mean(axis=1)}, energies_eV)
    extras = tmp_path / "simulation.committee_pot_0"
    extras.write_text("".join(extras.read_text().splitlines(keepends=True)[:-1]))  # as after a kill
    (run,) = load_runs(path, discard=0)
    np.testing.assert_allclose(run.energies_eV, exact_eV[:-1], rtol=0, atol=1e-4)
