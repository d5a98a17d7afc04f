"""Moduli, thermal expansion and elastic constants of model crystals whose answers are known."""

import json
from dataclasses import replace

import numpy as np
import pytest
from scipy.signal import lfilter
from scipy.spatial.transform import Rotation
from scipy.special import ndtr

import quorum_md
from quorum_md.analysis import check_observable
from quorum_md.base.tables import Column, Table
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.runs.columns import ColumnRoles
from quorum_md.runs.lammps.thermo_names import ALIASES
from quorum_md.runs.pool import pooled
from quorum_md.runs.run import Bias, Run
from run_tools import without_bias

K_B, GPA = 8.617333262e-5, 160.2176634  # eV/K, and GPa in an eV/Å³
ROLES = ColumnRoles("PotEng", "Temp", "Volume", ("Volume",), (), (), (), ())
BOX = ("Lx", "Ly", "Lz", "Xy", "Xz", "Yz")
STRESS = ("Pxx", "Pyy", "Pzz", "Pxy", "Pxz", "Pyz")
NAMES = ("bulk_modulus", "compressibility", "thermal_expansion")


def correlated(rng, *shape, memory=0.6):
    """Standard normal numbers that remember their predecessors along the first axis."""
    noise = rng.normal(size=(shape[0] + 50, *shape[1:]))
    return lfilter([np.sqrt(1 - memory**2)], [1, -memory], noise, axis=0)[50:]


def run_of(columns, energies_eV, kelvin, pressure_GPa=0.0, **others):
    units = {"Volume": "angstrom3", **dict.fromkeys(STRESS, "bar")}
    columns = [Column(name, units.get(name, "angstrom"), x) for name, x in columns.items()]
    table = Table(("log",), columns, "add {} to thermo_style custom", ALIASES)
    state = {"pressure_bar": 1e4 * pressure_GPa, "constant_volume": False, **others}
    return Run(table, np.arange(len(energies_eV)), energies_eV, kelvin, ROLES, **state)


class Quasiharmonic:
    """U = ½ s (V − V₀)² + ½ ω(V)² r², with 60 oscillators r. Members differ in s, V₀ and ω(V)."""

    stiffness = np.array([0.85, 0.95, 1.05, 1.15]) * 100 / GPA / 400  # eV/Å⁶
    rest_A3 = np.array([400.5, 399.4, 400.3, 399.8])
    grueneisen = np.array([2.1, 1.9, 2.0, 2.0])
    pressure_GPa = 4.0
    grid_A3 = np.linspace(330, 450, 4001)

    def terms(self, volumes_A3):
        """Static energies and squared frequencies (n, K)."""
        static = self.stiffness * (volumes_A3[:, None] - self.rest_A3) ** 2 / 2
        return static, np.exp(-2 * self.grueneisen * (volumes_A3[:, None] / 390 - 1))

    def density(self, kelvin, pressure_GPa):
        """Distribution of the volume (grid, K + 1) for the members and their mean."""
        static, squares = (np.c_[x, x.mean(axis=1)] for x in self.terms(self.grid_A3))
        free = static + pressure_GPa / GPA * self.grid_A3[:, None]
        free = free / (K_B * kelvin) + 30 * np.log(squares)
        density = np.exp(free.min(axis=0) - free)
        return density / density.sum(axis=0)

    def exact(self, name, kelvin):
        """(K + 1,) by derivatives of the mean volume, without any fluctuation."""

        def log_volume(warmer_K, more_GPa):
            return np.log(self.grid_A3 @ self.density(kelvin + warmer_K, 4.0 + more_GPa))

        if name == "thermal_expansion":
            return (log_volume(1, 0) - log_volume(-1, 0)) / 2
        compressibility = (log_volume(0, -0.01) - log_volume(0, 0.01)) / 0.02
        return 1 / compressibility if name == "bulk_modulus" else compressibility

    def run(self, rng, n, kelvin=600.0, driving=-1, bias=0.0):
        """A run that a member or the mean drives; `bias` is a further pressure in GPa."""
        density = self.density(kelvin, self.pressure_GPa + bias)[:, driving]
        volumes = np.interp(ndtr(correlated(rng, n)), density.cumsum() - density / 2, self.grid_A3)
        static, squares = self.terms(volumes)
        own = np.c_[squares, squares.mean(axis=1)][:, driving]
        thermal = K_B * kelvin * rng.gamma(30, size=n) / own
        energies = static + squares * thermal[:, None] + [-900.0, -900.3, -899.9, -900.1]
        reference = "mean" if driving == -1 else driving
        return run_of({"Volume": volumes}, energies, kelvin, 4.0, reference=reference)


def z_scores(results, exact):
    """Deviations over sampling errors of the mean (runs, …), and of the members (runs, K, …)."""
    return (
        np.array([(x.mean - exact[-1]) / x.sampling_error for x in results]),
        np.array([(x.members - exact[:-1]) / x.members_statistical_error for x in results]),
    )


def assert_standard_normal(z, widest=1.3):
    """Scores of independent runs along the first axis have the mean 0 and the width 1."""
    assert np.abs(z.mean(axis=0)).max() < 3.5 / np.sqrt(len(z))
    assert 0.72 < np.sqrt(np.mean(z**2)) < widest


@pytest.mark.parametrize("name", NAMES)
def test_values_and_errors_of_mean_and_members(name):
    model, rng = Quasiharmonic(), np.random.default_rng(1)
    results = [model.run(rng, 4000).reweight(name) for _ in range(24)]
    exact = model.exact(name, 600.0)
    for z in z_scores(results, exact):
        assert_standard_normal(z)
    errors = np.array([x.model_error for x in results])
    assert abs(errors.mean() - exact[:-1].std(ddof=1)) < 3.5 * errors.std() / np.sqrt(24)
    assert sum(x.verdict == "ok" for x in results) >= 21


def test_the_error_of_a_bulk_modulus_allows_for_a_ringing_volume():
    """A weakly damped mode has half of the variance, and its amplitude changes slowly."""
    rng = np.random.default_rng(0)
    kicks = rng.normal(size=(400, 800)) + 1j * rng.normal(size=(400, 800))
    modes = lfilter([(1 - 0.97**2) ** 0.5], [1, -0.97 * np.exp(1j)], kicks)[:, 300:].real
    exact_GPa = K_B * 600 * 1000 / 2 * GPA
    z = []
    for volumes in 1000 + modes + rng.normal(size=modes.shape):
        run = run_of({"Volume": volumes}, rng.normal(size=(500, 1)), 600.0, 4.0)
        result = run.reweight("bulk_modulus")
        z.append((result.mean - exact_GPa) / result.sampling_error)
    assert np.sqrt(np.mean(np.square(z))) == pytest.approx(1, abs=0.08)


@pytest.mark.parametrize("name", ["bulk_modulus", "thermal_expansion"])
@pytest.mark.parametrize(
    "route", ["second order", "member drives", "other temperature", "pooled", "bias"]
)
def test_weights_and_expansion(name, route):
    model, rng, results = Quasiharmonic(), np.random.default_rng(2), []
    for _ in range(12):
        run, options = model.run(rng, 3000, driving=1 if route == "member drives" else -1), {}
        if route == "second order":
            options = {"method": "cumulant", "order": 2}
        elif route == "other temperature":
            run = pooled([model.run(rng, 3000, 640.0)], 600.0)
        elif route == "pooled":
            run = pooled([model.run(rng, 1500, kelvin) for kelvin in (540.0, 660.0)], 600.0)
        elif route == "bias":
            run = model.run(rng, 3000, bias=0.5)
            run = without_bias(run, 0.5 / GPA * run.table.column("Volume").values, "f_push")
        results.append(run.reweight(name, **options))
    for z in z_scores(results, model.exact(name, 600.0)):
        assert np.abs(z.mean(axis=0)).max() < 3.5 / np.sqrt(12)
        assert 0.55 < np.sqrt(np.mean(z**2)) < 1.5


def test_a_shift_of_the_volume_is_no_change_of_the_modulus():
    """Members that differ by a pressure have one variance of the volume, in every order."""
    rng = np.random.default_rng(3)
    volumes = 1e4 + 5 * rng.normal(size=40000)
    energies = K_B * 600 * np.outer(volumes - 1e4, [-0.1, 0.0, 0.1])
    run = run_of({"Volume": volumes}, energies, 600.0)
    for options in ({"method": "direct"}, {"method": "cumulant", "order": 2}):
        result = run.reweight("bulk_modulus", **options)
        exact = K_B * 600 * GPA * (1e4 + np.array([2.5, 0, -2.5])) / 25
        assert np.abs((result.members - exact) / result.members_statistical_error).max() < 3


# --- Elastic constants ----------------------------------------------------------------------------

VOIGT = np.array([[0, 5, 4], [5, 1, 3], [4, 3, 2]])
PAIRS = np.array([(0, 0), (1, 1), (2, 2), (1, 2), (0, 2), (0, 1)]).T
SKEW_A = np.array([[12.0, 0, 0], [5.9, 11, 0], [-2, 3, 14]])


def stiffness_GPa(c11, c12, c13, c33, c44, c66):
    matrix = np.diag([c11, c11, c33, c44, c44, c66]).astype(float)
    matrix[0, 1] = matrix[1, 0] = c12
    matrix[:2, 2] = matrix[2, :2] = c13
    return matrix


def turned(matrix, angles):
    rotation = Rotation.from_euler("zyx", angles).as_matrix()
    tensor = matrix[VOIGT[:, :, None, None], VOIGT]
    tensor = np.einsum("ia,jb,kc,ld,abcd->ijkl", *[rotation] * 4, tensor)
    return tensor[(*PAIRS[:, :, None], *PAIRS)]


COPPER, ZINC = stiffness_GPa(170, 122, 122, 170, 76, 76), stiffness_GPa(165, 31, 50, 62, 40, 67)
TRIGONAL = np.zeros((6, 6))  # C14 = -C24 = C56 = 18 GPa, and C15 = -C25 = -C46 = 7 GPa
TRIGONAL[[0, 1, 4, 0, 1, 3], [3, 3, 5, 4, 4, 5]] = 18, -18, 18, 7, -7, -7
CRYSTALS = {
    "cubic": COPPER,
    "hexagonal": ZINC,
    "trigonal": ZINC + TRIGONAL + TRIGONAL.T,
    "tetragonal": stiffness_GPa(270, 177, 150, 480, 124, 194),
    "orthorhombic": ZINC + np.diag([0, 40, 0, 0, 15, 0]),
    "triclinic": turned(ZINC, [0.3, 0.7, 1.1]),
}
QUICK = [("cubic", False), ("hexagonal", True), ("trigonal", False)]


def elastic_run(rng, n, matrix, kelvin=300.0, stress=False):
    """A box whose energy is quadratic in its strain, and the matrices of members and mean.

    Members differ in all constants, in their shape at rest, and by noise from the atoms.
    """
    scales = 1 + np.array([-0.1, -0.04, 0.04, 0.1])
    members = scales[:, None, None] * matrix
    volume_A3 = np.linalg.det(SKEW_A)
    covariance = K_B * kelvin * GPA / volume_A3 * np.linalg.inv(matrix)
    strains = correlated(rng, n, 6) @ np.linalg.cholesky(covariance).T
    stresses_GPa = 0.03 * np.array([[1, -1, 1, -1]]).T * [1, 0, 1, 0, 0.5, 0]
    energies = np.einsum("ni,kij,nj->nk", strains, members, strains) / 2 + strains @ stresses_GPa.T
    energies = volume_A3 / GPA * energies + 0.2 * K_B * kelvin * rng.normal(size=(n, 1)) * [
        1,
        -1,
        -1,
        1,
    ]
    tensors = (strains * [1, 1, 1, 0.5, 0.5, 0.5])[:, VOIGT]
    boxes = np.linalg.cholesky(SKEW_A @ (np.eye(3) + 2 * tensors) @ SKEW_A.T)
    boxes[n // 2 :, 1] -= boxes[n // 2 :, 0]  # as LAMMPS flips a box
    columns = dict(zip(BOX, boxes[:, [0, 1, 2, 1, 2, 2], [0, 1, 2, 0, 0, 1]].T, strict=True))
    if stress:
        pressures_GPa = -strains @ matrix + 0.1 * rng.normal(size=(n, 6))
        columns |= dict(zip(STRESS, 1e4 * pressures_GPa.T[[0, 1, 2, 5, 4, 3]], strict=True))
    run = run_of({"Volume": np.linalg.det(boxes), **columns}, energies, kelvin)
    return run, np.array([*members, matrix])


def constants(matrices, names):
    return np.array([matrices[:, int(name[1]) - 1, int(name[2]) - 1] for name in names]).T


@pytest.mark.parametrize(
    ("symmetry", "stress"),
    [
        *QUICK,
        *(
            pytest.param(x, y, marks=pytest.mark.slow)
            for x in CRYSTALS
            for y in (False, True)
            if (x, y) not in QUICK
        ),
    ],
)
def test_elastic_constants_and_their_errors(symmetry, stress):
    rng, results = np.random.default_rng(4), []
    for _ in range(10):
        run, matrices = elastic_run(rng, 4000, CRYSTALS[symmetry], stress=stress)
        results.append(run.reweight(f"elastic_constants:{symmetry}"))
    exact = constants(matrices, results[0].origin.parts)
    for z in z_scores(results, exact):
        assert_standard_normal(z)
    errors = np.array([x.part("C44").model_error for x in results])
    assert (
        abs(errors.mean() - matrices[:-1, 3, 3].std(ddof=1)) < 4 * errors.std() / len(errors) ** 0.5
    )
    assert sum(x.verdict == "ok" for x in results) >= len(results) - 1


@pytest.mark.parametrize(
    ("matrix", "symmetry"),
    [(ZINC, "cubic"), (turned(COPPER, [0.4, 0, 0]), "cubic"), (COPPER, "hexagonal")],
)
def test_a_symmetry_that_the_crystal_lacks(matrix, symmetry):
    run, _ = elastic_run(np.random.default_rng(5), 2000, matrix)
    result = run.reweight(f"elastic_constants:{symmetry}")
    assert result.verdict == "invalid" and f"leave out :{symmetry}" in result.reasons[0]
    assert run.reweight("elastic_constants").verdict == "ok"


def test_the_stress_sharpens_and_checks_the_constants():
    run, _ = elastic_run(np.random.default_rng(6), 2000, COPPER, stress=True)
    name = "elastic_constants:cubic"
    sharp, other = run.reweight(name), replace(run, reference=0).reweight(name)
    assert (sharp.sampling_error < other.sampling_error / 3).all()  # not another potential's stress
    hot = replace(run, temperature_K=450.0).reweight(name)
    assert hot.verdict == "doubtful" and hot.reason_kinds[0] == "fluctuations_disagree"


def test_box_and_stress_of_i_pi():
    run, _ = elastic_run(np.random.default_rng(6), 500, COPPER, stress=True)
    volume, *others = run.table.columns
    box, stress = np.split(np.array([x.values for x in others]).T, 2, axis=1)
    columns = [volume, Column("cell_h", "atomic_unit", box / 0.529177210903)]
    columns.append(Column("stress_md", "gigapascal", stress / 1e4))
    other = replace(run, table=replace(run.table, columns=columns))
    means = [x.reweight("elastic_constants:cubic").mean for x in (run, other)]
    np.testing.assert_allclose(*means, rtol=1e-6)
    assert replace(other, n_beads=8).reweight("bulk_modulus").mean > 0


# --- Runs that cannot give them, and the commands -------------------------------------------------


def changed(run, **values):
    columns = [replace(x, values=values.get(x.name, x.values)) for x in run.table.columns]
    return replace(run, table=replace(run.table, columns=columns))


def test_runs_without_these_fluctuations():
    run, _ = elastic_run(np.random.default_rng(7), 200, COPPER)
    edge, fixed, elastic = run.table.column("Lx").values, np.full(200, 12.0), "elastic_constants"
    hidden = Bias("fix push", "f_push", in_energies=False)
    for other, names, words in [
        (changed(run, Volume=fixed), (*NAMES, elastic), "it is constant"),
        (replace(run, pressure_bar=None), (*NAMES, elastic), "pressure is not known"),
        (changed(run, Lz=fixed), (*NAMES, elastic), "all three edges"),
        (replace(run, roles=replace(ROLES, pressures=("Pzz",))), NAMES, "all three edges"),
        (replace(run, n_beads=8), ["thermal_expansion"], "is classical"),
        (replace(run, biases=(hidden,)), ["thermal_expansion"], "fix push acted"),
        (changed(run, Xy=0 * fixed, Xz=0 * fixed, Yz=0 * fixed), [elastic], "keyword tri"),
        (changed(run, Xy=0.4 * edge), [elastic], "keyword tri"),
        (Quasiharmonic().run(np.random.default_rng(8), 50), [elastic], "add lx ly lz xy xz yz"),
        (run, ["elastic_constants:cubik"], 'did you mean "cubic"'),
        (run, ["bulk_modulus:fcc"], "expected bulk_modulus alone"),
        (run, ["bulk_modulos"], 'thermal_expansion.* rdf.*did you mean "bulk_modulus"'),
    ]:
        for name in names:
            with pytest.raises(QuorumError, match=words):
                quorum_md.average(other, name)
    assert check_observable("bulk_modulus", one_number=True) == "bulk_modulus"
    with pytest.raises(QuorumError, match="several numbers"):
        check_observable("elastic_constants:cubic", one_number=True)


def write_log(path, run, barostat):
    names = [column.name for column in run.table.columns]
    members = [f"c_members[{k + 1}]" for k in range(4)]
    rows = np.c_[run.steps, run.energies_eV.mean(axis=1)]
    rows = np.column_stack([rows, *(x.values for x in run.table.columns), run.energies_eV])
    kelvin = f"{run.temperature_K:g}"
    head = ["LAMMPS (2 Aug 2023)", "units metal", "compute members all pair quorum"]
    head += [f"fix bath all langevin {kelvin} {kelvin} 0.1 1", "fix move all nve"]
    head += [f"fix box all {barostat}", f"run {len(rows) - 1}", "Per MPI rank memory allocation"]
    head.append(" ".join(["Step", "PotEng", *names, *members]))
    foot = f"Loop time of 1 on 1 procs for {len(rows) - 1} steps with 108 atoms"
    np.savetxt(path, rows, "%.12g", header="\n".join(head), footer=foot, comments="")


def test_from_a_log_to_formulas_and_figures(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    run, _ = elastic_run(np.random.default_rng(9), 3000, COPPER)
    write_log("log.lammps", run, "press/langevin tri 0 0 1 temp 300 300 1")
    words = ["--observable", "elastic_constants:cubic", "--observable", "bulk_modulus"]
    assert main(["reweight", "log.lammps", *words, "--json", "c.json", "--plot", "c.png"]) == 0
    assert "C44" in capsys.readouterr().out and (tmp_path / "c.png").exists()
    entry = json.loads((tmp_path / "c.json").read_text())["observables"][0]
    assert entry["names"] == ["C11", "C12", "C44"] and entry["unit"] == "GPa"
    formula = "(x.elastic_constants.C11 + 2 * x.elastic_constants.C12) / 3"
    modulus = quorum_md.combine(formula, {"x": "c.json"})
    direct = quorum_md.combine("x.bulk_modulus", {"x": "c.json"})
    assert modulus.unit == "GPa" and abs(direct.mean - 138) < 3 * direct.sampling_error
    # from the same frames, they differ only by the second order of the strain
    np.testing.assert_allclose(modulus.members, direct.members, atol=0.2 * direct.sampling_error)
    write_log("log.berendsen", run, "press/berendsen aniso 0 0 1")
    with pytest.raises(QuorumError, match="press/berendsen"):
        quorum_md.average("log.berendsen", "bulk_modulus")
