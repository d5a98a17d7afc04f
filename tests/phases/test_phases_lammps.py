"""`quorum phases` with LAMMPS: free energies against exact and published values, and its guards."""

import os
import re
import signal
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.neighborlist import neighbor_list
from mpi4py import MPI
from test_phonons import BCC, STIFFNESS, integrate_modes_kT, make_matrices

import hangs
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.lammps import plugin, stability
from quorum_md.lammps.potential import ForceField
from quorum_md.lammps.stability import BOILS, DOES_NOT_FLOW, FREEZES, MELTS
from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.output.report import shortfalls
from quorum_md.phases.sampling import anchor_run as _anchor_run
from quorum_md.phases.sampling.state_dynamics import StateDynamics
from quorum_md.phases.search.search import read_system
from quorum_md.structures.symmetry import is_disordered
from quorum_md.units import BOLTZMANN_EV_K as K

BIN = Path(sys.executable).parent
SIGMA_A, EPSILON_K = 3.405, 120.0
ARGON = f"pair_style lj/cut 5.5\npair_coeff * * {EPSILON_K * K} {SIGMA_A}\npair_modify shift yes\n"
FCC = 'fcc = { structure = "fcc", formula = "Ar" }'
LOSES = "it loses some of its Bragg peaks"


def write(folder, script, state, phases, more="", potential=""):
    folder.mkdir(exist_ok=True)
    (folder / "in.potential").write_text(script)
    tables = (
        f'[potential]\nscript = "in.potential"\n{potential}\n[state]\n{state}\n[phases]\n{phases}'
    )
    (folder / "phases.toml").write_text(f"{tables}\n{more}\n")
    return str(folder / "phases.toml")


def diagram_of(*arguments, **options):
    path = write(*arguments, **options)
    assert run(path, MPI.COMM_WORLD) == 0
    return analyse(path)


def wavelength_A(mass_Da, kelvin):
    return 17.4583 / np.sqrt(mass_Da * kelvin)


def mean_log_stiffness(spring_eV_A2, n):
    """⟨ln k⟩ over the modes of an fcc crystal with springs along its bonds, on a shifted mesh."""
    crystal = bulk("Ar", "fcc", a=2**0.5)
    bonds = neighbor_list("D", crystal, 1.1)
    waves = (np.indices((n, n, n)).reshape(3, -1).T + 0.5) / n @ crystal.cell.reciprocal()
    matrices = np.einsum("qb,bi,bj->qij", 1 - np.cos(2 * np.pi * waves @ bonds.T), bonds, bonds)
    return np.log(np.linalg.eigvalsh(spring_eV_A2 * matrices)).mean()


@pytest.mark.parametrize("n_atoms", [32, 108])
def test_harmonic_crystal_of_two_sizes_has_the_free_energy_of_the_infinite_one(tmp_path, n_atoms):
    """Without the term in ln N / N the boxes would be more than five errors off."""
    script = "pair_style morse 3.6\npair_coeff * * 8 0.5 3\npair_modify shift yes\n"
    more = f"[goal]\nerror_meV = 1\n[run]\natoms = {n_atoms}"
    diagram = diagram_of(tmp_path, script, "temperatures_K = [40, 60]", FCC, more)
    kelvins = np.array([40.0, 60.0])
    coarse, fine = (mean_log_stiffness(2 * 8 * 0.5**2, n) for n in (8, 16))
    springs = 1.5 * (fine + (fine - coarse) / 7 - np.log(2 * np.pi * K * kelvins))
    at_rest_eV = -6 * 8 * (1 - np.exp(-0.3)) ** 2
    exact = at_rest_eV + K * kelvins * (3 * np.log(wavelength_A(39.948, kelvins)) + springs)
    found = diagram.free_energy("fcc", kelvins)
    assert np.abs((found.mean - exact) / found.sampling_error).max() < 2.5
    assert (found.sampling_error < 0.8 * K * kelvins / n_atoms).all()


def test_a_soft_crystal_gets_the_phonons_that_its_box_lacks(tmp_path):
    """Springs of B2 at their rest lengths; those between like atoms alone resist a shear."""
    bonds = {"1 2": (8, 3 * 0.75**0.5), "1 1": (0.4, 3), "2 2": (0.4, 3)}
    lines = [f"pair_coeff {pair} {depth_eV} 0.5 {r_A}" for pair, (depth_eV, r_A) in bonds.items()]
    script = "\n".join(["pair_style morse 3.6", *lines, "pair_modify shift yes"])
    phase = 'b2 = { structure = "cesiumchloride", formula = "ArKr", atoms = 128 }'
    state = "temperatures_K = 2\nvolume_A3 = 13.5"
    diagram = diagram_of(tmp_path, script, state, phase, potential='elements = ["Ar", "Kr"]')
    matrices_at = partial(make_matrices, BCC, 1.1, lambda r, *_: (np.where(r < 0.9, 4, 0.2), 0 * r))
    exact = integrate_modes_kT(matrices_at, (8, 16)) - 1.5 * np.log(STIFFNESS * K * 2)
    exact += 3 * np.log(wavelength_A((39.948 * 83.798) ** 0.5, 2))
    for n_bonds, (depth_eV, r_A) in zip((4, 1.5, 1.5), bonds.values(), strict=True):
        exact -= n_bonds * depth_eV * (1 - np.exp(0.5 * (r_A - 3.6))) ** 2 / (K * 2)
    found = diagram.free_energy("b2", 2) / (K * 2)
    (runs,) = diagram.fitted.all_runs
    term_kT = runs.measure_phonon_term_kT(*runs.anchors)
    assert abs(found.mean - exact) < 2 * found.sampling_error < exact - (found.mean - term_kT)


@pytest.mark.slow
def test_crystal_of_lennard_jones_at_a_fixed_volume_in_real_units(tmp_path):
    """Wirnsberger et al., doi:10.1088/2632-2153/ac6b16: with −(ln N)/N, 3.1406 and 3.1400."""
    epsilon_kcal_mol = EPSILON_K * K / 0.0433641153
    script = f"pair_style lj/cut {2.7 * SIGMA_A}\npair_coeff * * {epsilon_kcal_mol} {SIGMA_A}"
    state = f"temperatures_K = 240\nvolume_A3 = {SIGMA_A**3 / 1.28}"
    diagram = diagram_of(
        tmp_path, f"{script}\npair_modify shift yes", state, FCC, potential='units = "real"'
    )
    found = diagram.free_energy("fcc", 240) / (K * 240)
    exact = 3.1403 + 3 * np.log(wavelength_A(39.948, 240) / SIGMA_A)
    assert abs(found.mean - exact) < 3 * found.sampling_error < 0.05


@pytest.mark.slow
def test_fluid_of_lennard_jones_with_its_tail(tmp_path):
    """The excess is −2.529 kT at T* = 1 and ρ* = 0.85: Thol et al., doi:10.1063/1.4945000."""
    script = (
        f"pair_style lj/cut 10.2\npair_coeff * * {EPSILON_K * K} {SIGMA_A}\npair_modify tail yes"
    )
    volume_A3 = SIGMA_A**3 / 0.85
    state = f"temperatures_K = 120\nvolume_A3 = {volume_A3}"
    found = diagram_of(tmp_path, script, state, 'melt = { melt = "Ar" }').free_energy("melt", 120)
    exact = K * 120 * (np.log(wavelength_A(39.948, 120) ** 3 / volume_A3) - 1 - 2.529)
    assert abs(found.mean - exact) < 3 * found.sampling_error < 0.05 * K * 120
    assert found.verdict == "ok"


@pytest.mark.slow
def test_melt_of_two_alike_elements_has_the_entropy_of_mixing_and_their_masses(tmp_path):
    state, small = "temperatures_K = 100\npressure_GPa = 0.05", "[run]\natoms = 108"
    elements = 'elements = ["Ar", "Kr"]'
    pure, mixed = (
        diagram_of(
            tmp_path / x, ARGON, state, f'melt = {{ melt = "{x}" }}', small, elements
        ).free_energy("melt", 100)
        for x in ("Ar", "ArKr")
    )
    exact = K * 100 * (np.log(0.5) + 0.75 * np.log(39.948 / 83.798))
    change = mixed - pure
    assert abs(change.mean - exact) < 3 * change.sampling_error < 0.1 * abs(exact)
    assert pure.reason_kinds[0] == "finite_size"


def changes_of(diagram):
    columns = diagram.fitted.all_runs[0].columns.values()
    return {change for column in columns for change in column.changes.values()}


@pytest.mark.parametrize(
    ("phase", "kelvin", "changes"),
    [
        ('{ structure = "fcc", formula = "Ar" }', 150, {MELTS, LOSES}),
        ('{ structure = "sc", formula = "Ar" }', 10, {MELTS, LOSES}),
        ('{ file = "bct.xyz" }', 10, {"its cell changes shape", "it gets new Bragg peaks"}),
        ('{ melt = "Ar" }', 15, {DOES_NOT_FLOW, FREEZES}),
        ('{ melt = "Ar" }', 400, {BOILS}),
    ],
)  # fmt: skip
def test_phase_that_does_not_hold_gets_no_free_energy(tmp_path, phase, kelvin, changes):
    crystal = bulk("Ar", "bcc", a=4.3, cubic=True)
    crystal.set_cell(crystal.cell * [1, 1, 1.05], scale_atoms=True)
    crystal.write(tmp_path / "bct.xyz")
    diagram = diagram_of(
        tmp_path, ARGON, f"temperatures_K = {kelvin}", f"x = {phase}", "[run]\natoms = 128"
    )
    (change,) = changes_of(diagram)
    assert str(change) in map(str, changes)
    assert not diagram.phases
    assert str(shortfalls(diagram.fitted)[0]).startswith("x: is unstable in the whole range")


@pytest.mark.slow
def test_slow_melt_gets_the_steps_to_flow(tmp_path, monkeypatch):
    record = StateDynamics.record

    def demanding(run, n_steps):
        monkeypatch.setattr(stability, "_FLOW", 1.3)  # between 1000 and 6000 steps reach this
        return record(run, n_steps)

    monkeypatch.setattr(StateDynamics, "record", demanding)
    diagram = diagram_of(tmp_path, ARGON, "temperatures_K = 55", 'x = { melt = "Ar", atoms = 108 }')
    (state,) = diagram.fitted.all_runs[0].states.values()
    assert 1000 < state.steps <= 6000


@pytest.mark.parametrize(
    ("script", "elements", "named"),
    [
        (ARGON.replace("shift yes", "shift no"), "", "pair_modify shift yes"),
        (ARGON.replace("shift yes", "tail yes"), "", "`shift yes` for `tail yes`"),
        ("pair_style lj/cut 5.5\npair_coeff * * 4e-5 3.4", "", "the energy jumps"),
        (ARGON + "set type 1 charge 1", "", 'atom_style = "charge"'),
        (ARGON + "fix 1 all nve", "", "`fix` is done by quorum phases"),
        (ARGON + "fix 1 all qeq/reaxff 1 0 10 1e-6 reaxff", "", "is for variable charges"),
        (
            "pair_style comb\npair_coeff * * ffield.comb Si O",
            'elements = ["Ar", "O"]',
            "comb is for",
        ),
        ("units real\n" + ARGON, "", 'write units = "real"'),
        (ARGON + 'if "1 > 0" then "pair_modify shift no"', "", "the energy jumps"),
        (ARGON.replace("lj/cut", "lj/cutt"), "", "Unrecognized pair style"),
        ("pair_style zero 5\npair_coeff * *", "", "no volume of lowest enthalpy"),
        (ARGON + "mass 1 83.8\nmass 2 39.9", 'elements = ["Ar", "Kr"]', "masses of Kr Ar"),
    ],
)
def test_bad_potential_starts_no_run(tmp_path, script, elements, named):
    path = write(tmp_path, script, "temperatures_K = 50", FCC, "[run]\natoms = 32", elements)
    with pytest.raises(QuorumError, match=re.escape(named)):
        run(path, MPI.COMM_WORLD)
    assert not (tmp_path / "phases").exists()


@pytest.mark.parametrize(
    ("script", "potential"),
    [
        ("pair_style hybrid/overlay lj/cut 5.5 morse 5\npair_coeff * * lj/cut 0.01 3.4\n"
         "pair_coeff * * morse 0.01 1.5 3.7\npair_modify shift yes", ""),
        ("set type 1 charge 1\nset type 2 charge -1\npair_style lj/cut/coul/long 6\n"
         "pair_coeff * * 0.005 3.2\npair_modify shift yes\nkspace_style ewald 1e-4",
         'atom_style = "charge"'),
    ],
)  # fmt: skip
def test_hybrid_and_long_range_potentials_are_scaled_whole(tmp_path, capsys, script, potential):
    phases = 'B1 = { structure = "rocksalt", formula = "NaCl" }\nmelt = { melt = "NaCl" }'
    potential += '\nelements = ["Na", "Cl"]'
    path = write(tmp_path, script, "temperatures_K = 500", phases, "[run]\natoms = 64", potential)
    assert main(["phases", path, "--check"]) == 0
    assert "no committee" in capsys.readouterr().out


def checked(folder, script, phases=FCC, potential="", kelvin=50):
    """The exit code of --check."""
    state = f"temperatures_K = {kelvin}"
    return main(
        ["phases", write(folder, script, state, phases, "[run]\natoms = 32", potential), "--check"]
    )


@pytest.mark.parametrize(("shift", "code"), [(0, 2), (1, 0)])
def test_a_table_must_end_at_zero(tmp_path, capsys, shift, code):
    r = np.linspace(2, 6.8, 1000)
    x, epsilon_eV = (SIGMA_A / r) ** 6, EPSILON_K * K
    energy = 4 * epsilon_eV * (x * x - x)
    rows = np.c_[
        1 : len(r) + 1, r, energy - shift * energy[-1], 24 * epsilon_eV * (2 * x * x - x) / r
    ]
    np.savetxt(
        tmp_path / "ar.table", rows, "%d %g %g %g", header="AR\nN 1000 R 2 6.8\n", comments=""
    )
    script = "pair_style table linear 1000\npair_coeff 1 1 ar.table AR"
    assert checked(tmp_path, script, f'{FCC}\nmelt = {{ melt = "Ar" }}') == code
    assert ("jumps at the cutoff" in capsys.readouterr().err) == bool(code)


def test_steep_but_smooth_potentials_and_accelerated_styles_pass(tmp_path):
    carbon = "units metal\natom_style atomic\npair_style rebo\npair_coeff * * CH.rebo C"
    assert checked(tmp_path, carbon, 'melt = { melt = "C" }', kelvin=300) == 0
    assert checked(tmp_path, ARGON, potential='arguments = ["-sf", "omp"]') == 0
    assert checked(tmp_path, "package omp 1\n" + ARGON.replace("lj/cut", "lj/cut/omp")) == 0


def test_dispersion_by_kspace_is_refused(tmp_path, capsys):
    script = "pair_style lj/long/coul/long long off 7\npair_coeff 1 1 0.0104 3.4\n"
    assert checked(tmp_path, script + "kspace_style ewald/disp 1e-4", 'x = { melt = "Ar" }') == 2
    assert "cannot scale" in capsys.readouterr().err


def test_coulomb_forces_without_charges_are_refused(tmp_path, capsys):
    salt = bulk("NaCl", "rocksalt", a=5.6)
    salt.set_initial_charges([0.8, -0.8])
    salt.write(tmp_path / "salt.extxyz")
    script = "pair_style lj/cut/coul/dsf 0.25 6\npair_coeff * * 0.005 3.2\npair_modify shift yes"
    keys = 'atom_style = "charge"\nelements = ["Cl", "Na"]'
    assert checked(tmp_path, script, 'x = { file = "salt.extxyz" }', keys) == 2
    assert "`set type 1 charge -0.8` and `set type 2 charge 0.8`" in capsys.readouterr().err


def test_a_crash_in_a_library_becomes_a_message():
    program = (
        "import ctypes; from quorum_md.base.crashes import crash_as_error as guard\n"
        "with guard(ValueError('first')): pass\n"
        "with guard(ValueError('second')): ctypes.CDLL(None).strlen(None)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (2, "error: second\n")


def test_a_relaxed_alloy_is_disordered_and_gives_the_melt_its_composition(tmp_path):
    alloy, generator = bulk("Nb", a=3.3, cubic=True) * 3, np.random.default_rng(0)
    alloy.rattle(0.13, rng=generator)
    alloy.symbols = ["Nb", "Ti"] * 27
    assert not is_disordered(alloy)
    alloy.symbols = generator.permutation((["Nb", "Ti", "V", "Zr"] * 14)[:54]).tolist()
    assert is_disordered(alloy)
    alloy.write(tmp_path / "a.xyz")
    phases = 'bcc = { file = "a.xyz", residual_entropy_k = 1.386 }\nmelt = { melt = "NbTiVZr" }'
    path = write(tmp_path, ARGON, "temperatures_K = 50", phases, "", 'elements = "Nb Ti V Zr"')
    with pytest.warns(QuorumWarning, match="Nb14Ti14V13Zr13"):
        crystal, melt = read_system(path).phases
    assert melt.composition == crystal.composition
    assert melt.atoms.symbols.count("V") / melt.n_atoms == 13 / 54


def test_a_superionic_crystal_is_no_melt():
    crystal, generator = bulk("CaF2", "fluorite", a=5.6, cubic=True) * 3, np.random.default_rng(0)
    cell_A, flows = crystal.cell.array, crystal.numbers == 9
    watch, anywhere = stability.Watch(crystal, True, cell_A), generator.random((len(crystal), 3))
    vibrating = crystal.get_scaled_positions() + generator.normal(0, 0.02, anywhere.shape)
    assert watch.of_frame(np.where(flows[:, None], anywhere, vibrating), cell_A) == FREEZES
    assert watch.of_flow(anywhere * flows[:, None], cell_A) == DOES_NOT_FLOW
    assert not watch.of_frame(anywhere, cell_A) and not watch.of_flow(anywhere, cell_A)


@pytest.mark.slow
def test_swaps_under_a_hybrid_style_have_the_energy_of_one_style(tmp_path):
    plain = "pair_style lj/cut 5\npair_coeff * * 0.02 3.4\npair_coeff 1 2 0.021 3.4\n"
    parts = "pair_coeff * * lj/cut 1 0.02 3.4\npair_coeff 1 2 lj/cut 2 0.001 3.4\n"
    phases, found = 'fcc = { structure = "fcc", formula = "ArKr", fractions = [0, 0.3] }', []
    for name, script in (
        ("a", plain),
        ("b", f"pair_style hybrid/overlay lj/cut 5 lj/cut 5\n{parts}"),
    ):
        more = "[goal]\nerror_meV = 2\n[run]\natoms = 108", 'elements = ["Ar", "Kr"]'
        script += "pair_modify shift yes"
        diagram = diagram_of(tmp_path / name, script, "temperatures_K = [60, 63]", phases, *more)
        found.append(diagram.free_energy("fcc", 61, fraction=0.3))
    # the heat of mixing is 1.6 meV
    assert found[1].mean == pytest.approx(found[0].mean, abs=3e-4)


@pytest.mark.slow
@pytest.mark.parametrize("stuck_looks", [1, 2])
def test_atoms_that_stick_in_one_anchor_spoil_all(tmp_path, monkeypatch, stuck_looks):
    """A pair that is close in the last two looks of a period has stuck; in the last alone, not."""
    switch = _anchor_run.switch

    def with_a_close_pair(box, frame, leg_steps, *others):
        look, end = box.look, _anchor_run.SETTLING_STEPS + 2 * leg_steps

        def altered():
            seen, forces = look()
            if "128K" in box.log.parent.name and box.step > end - stuck_looks * _anchor_run.CHUNK:
                seen.scaled[1] = seen.scaled[0] + [2.0 / seen.cell_A[0, 0], 0, 0]
            return seen, forces

        box.look = altered
        return switch(box, frame, leg_steps, *others)

    monkeypatch.setattr(ForceField, "has_model", True)
    monkeypatch.setattr(Store, "needs_pair_trial", lambda *_: False)
    monkeypatch.setattr(_anchor_run, "switch", with_a_close_pair)
    state, melt = "temperatures_K = [112, 128]\nvolume_A3 = 48", 'melt = { melt = "Ar" }'
    run(path := write(tmp_path, ARGON, state, melt), MPI.COMM_WORLD)
    found = analyse(path).free_energy("melt", 120)
    assert found.verdict == ("ok" if stuck_looks == 1 else "invalid")
    assert ("sticks" in found.reason_kinds) == (stuck_looks == 2)


@pytest.mark.slow
def test_a_plugin_that_is_not_built_is_named(tmp_path):
    text = '[potential]\nmodel = "hea25"\n[state]\ntemperatures_K = 300\n[phases]\n'
    (tmp_path / "phases.toml").write_text(text + 'Cu = { structure = "fcc", formula = "Cu" }')
    given = os.environ | {"XDG_CACHE_HOME": str(tmp_path / "cache"), "LAMMPS_PLUGIN_PATH": ""}
    command = [sys.executable, "-m", "quorum_md.cli", "phases", "phases.toml"]
    done = subprocess.run(command, cwd=tmp_path, env=given, capture_output=True, text=True)
    assert done.returncode == 2 and "'quorum'; run `quorum lammps build`" in done.stderr


def test_lattice_is_found_from_beyond_a_hump_of_the_model(tmp_path, capsys):
    plugin.build()
    phases = 'Nb = { structure = "bcc", formula = "Nb", atoms = 54 }'
    text = f'[potential]\nmodel = "nbmotaw"\n[state]\ntemperatures_K = 300\n[phases]\n{phases}\n'
    (tmp_path / "phases.toml").write_text(text)
    assert main(["phases", str(tmp_path / "phases.toml"), "--check"]) == 0
    volume_A3 = float(capsys.readouterr().out.splitlines()[1].split()[4])
    assert (2 * volume_A3) ** (1 / 3) == pytest.approx(3.32, rel=0.015)


def test_lattice_of_a_noble_gas_is_found_with_a_long_cutoff(tmp_path, capsys):
    """The lattice sums of Lennard-Jones give 0.916 σ³ per atom."""
    script = "pair_style lj/cut 18\npair_coeff * * 0.003171 2.789\npair_modify shift yes"
    path = write(
        tmp_path, script, "temperatures_K = 20", FCC.replace("Ar", "Ne"), "[run]\natoms = 32"
    )
    assert main(["phases", path, "--check"]) == 0
    volume_A3 = float(capsys.readouterr().out.splitlines()[1].split()[4])
    assert volume_A3 == pytest.approx(0.916 * 2.789**3, rel=0.04)


@pytest.mark.slow
def test_swaps_of_any_pair_style_give_the_ideal_solution(tmp_path):
    """Two elements with one potential have ∂g/∂x = kT ln(x/(1 − x)), without their masses."""
    phases = 'fcc = { structure = "fcc", formula = "ArKr", fractions = [0, 0.12] }'
    diagram = diagram_of(
        tmp_path,
        ARGON,
        "temperatures_K = [30, 31]",
        phases,
        "[goal]\nerror_meV = 0.01\n[run]\natoms = 256",
        'elements = ["Ar", "Kr"]',
    )
    gaps_kT, errors_kT = [], []
    for state in (x for x in diagram.fitted.all_runs[0].states.values() if x.state.fraction):
        (slope,), (kelvin, _, x) = (
            (m for m in state.means if m.kind.startswith("slope")),
            state.state,
        )
        gaps_kT.append(slope.value_eV / (K * kelvin) - np.log(x / (1 - x)))
        errors_kT.append(
            (slope.variance_eV2 * slope.inefficiency / slope.n_rows) ** 0.5 / (K * kelvin)
        )
    error_kT = np.linalg.norm(errors_kT) / len(gaps_kT)
    assert abs(np.mean(gaps_kT)) < 3 * error_kT < 0.15


@pytest.mark.slow
def test_signal_stops_two_ranks_and_one_goes_on(tmp_path):
    more = "[goal]\nerror_meV = 0.1\n[run]\natoms = 108"
    path = write(tmp_path, ARGON, "temperatures_K = [40, 50]", FCC, more, "ranks_per_job = 1")
    child = subprocess.Popen([BIN / "mpiexec", "-n", "2", BIN / "quorum", "phases", path])
    while child.poll() is None and not any(tmp_path.glob("phases/fcc/state-*/*.npz")):
        time.sleep(0.01)
    child.send_signal(signal.SIGUSR1)
    hangs.communicate(child, timeout=120)
    assert child.returncode == 3
    kept = {x: x.read_bytes() for x in tmp_path.glob("phases/fcc/*/*.npz")}
    assert main(["phases", path]) == 0
    assert all(x.read_bytes() == content for x, content in kept.items())
    assert analyse(path).free_energy("fcc", 45).sampling_error < 1e-4


def test_the_echo_option_of_lammps_does_not_hide_a_committee(tmp_path, capsys):
    script = (
        "pair_style hybrid/scaled 0.5 lj/cut 5.5 0.5 lj/cut 5.5\npair_modify shift yes\n"
        "pair_coeff * * lj/cut 1 0.0100 3.4\npair_coeff * * lj/cut 2 0.0104 3.4\n"
    )
    assert checked(tmp_path, script, FCC, 'arguments = ["-echo", "screen"]') == 0
    assert "2 members" in capsys.readouterr().out


@pytest.mark.parametrize(("labels", "code"), [("1 Ar 2 Kr", 0), ("1 Kr 2 Ar", 2)])
def test_type_labels_must_have_the_order_of_the_elements(tmp_path, capsys, labels, code):
    script = f"labelmap atom {labels}\n{ARGON}"
    assert checked(tmp_path, script, FCC, 'elements = ["Ar", "Kr"]') == code
    assert ("calls the atom types Kr Ar" in capsys.readouterr().err) == bool(code)


@pytest.mark.parametrize("keys", ["fractions = [0, 1]", 'order = "equilibrium"'])
def test_elements_with_different_pair_styles_cannot_be_swapped(tmp_path, capsys, keys):
    script = (
        "pair_style hybrid eam eam/alloy morse 5.5\npair_coeff 1 1 eam Cu_u3.eam\n"
        "pair_coeff * * eam/alloy NiAlH_jea.eam.alloy NULL Ni\npair_coeff 1 2 morse 0.2 1.5 2.6\n"
        "pair_modify shift yes\n"
    )
    alloy = f'fcc = {{ structure = "fcc", formula = "CuNi", atoms = 108, {keys} }}'
    assert checked(tmp_path, script, alloy, 'elements = ["Cu", "Ni"]', [800, 900]) == 2
    assert "different pair styles (Cu has eam, Ni has eam/alloy)" in capsys.readouterr().err


@pytest.mark.parametrize("keys", ["lattice_A = 0.526", "lattice_A = 3.7, c_A = 0.6"])
def test_a_lattice_parameter_in_nm_is_refused(tmp_path, capsys, keys):
    assert checked(tmp_path, ARGON, f'hcp = {{ structure = "hcp", formula = "Ar", {keys} }}') == 2
    assert "expected a length in Å, at least 1" in capsys.readouterr().err


@pytest.mark.slow
def test_soft_bcc_copper_in_the_default_box_has_the_free_energy_of_a_large_one(tmp_path):
    """2000 atoms give −4.11976 ± 0.00009 eV. Without its phonons, this box is 1.4 meV lower."""
    script = "pair_style eam/alloy/opt\npair_coeff * * Cu_mishin1.eam.alloy Cu\n"
    bcc = 'bcc = { structure = "bcc", formula = "Cu" }'
    more = "[goal]\nerror_meV = 0.32\n[run]\nseed = 2"
    diagram = diagram_of(tmp_path, script, "temperatures_K = 1280", bcc, more)
    found = diagram.free_energy("bcc", 1280)
    assert found.verdict == "ok"
    assert abs(found.mean + 4.11976) < 2 * np.hypot(found.sampling_error, 0.00009) < 0.0008


@pytest.mark.slow
def test_molten_silicon_has_its_bias_in_the_error_and_meets_the_default_goal(tmp_path):
    """Coexistence gives 1671.4 K: Zhu et al., doi:10.1016/j.commatsci.2020.110065."""
    script = "pair_style sw\npair_coeff * * Si.sw Si\n"
    phases = 'diamond = { structure = "diamond", formula = "Si" }\nmelt = { melt = "Si" }'
    diagram = diagram_of(tmp_path, script, "temperatures_K = [1500, 1800]", phases)
    (found,) = diagram.transitions
    assert found.verdict == "ok" and abs(found.mean - 1671.4) < 2.5 * found.sampling_error
    of_melt_K = 3 / 200 / found.entropy_k * found.mean
    assert found.size_error == pytest.approx(of_melt_K, rel=0.03)
    assert 0.9 < found.sampling_error / np.hypot(0.005 * found.mean, of_melt_K) < 1.001
