"""The vacancy of `quorum phases`: drawn blocks of a known G_f, and the harmonic limit in LAMMPS."""

import json
import re

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from harmonic_crystal import SCRIPT, vacancy_eV
from made_up_phases import K, Model, correlated, diagram_of, replace_start, rms, use, write
from test_phases_lammps import diagram_of as diagram_of_lammps

from quorum_md.cli import main
from quorum_md.diagram.vacancy import estimate_images_eV
from quorum_md.errors import QuorumError
from quorum_md.lammps.plugin import build
from quorum_md.lammps.stability import LEAVES_SITES, MELTS
from quorum_md.phases import analyse
from quorum_md.phases.output.report import shortfalls, status
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.sampling.vacancy_run import COUPLINGS
from quorum_md.phases.search.search import read_system

COPPER = 'fcc = { structure = "fcc", formula = "Cu", vacancy = true }'
ARGON = COPPER.replace("Cu", "Ar")
RANGE = "temperatures_K = [900, 1200]"
CRYSTAL = Model(lambda T, P, x: -3.5 - 5e-9 * T**2)
OFFSETS_EV, SPREADS_EV = np.array([-0.03, 0.01, 0.02]), np.array([0.02, 0.04, 0.06])


def formation_eV(kelvin, pressure_GPa=0.0):
    return 1.27 - 1.4 * K * kelvin - 4e-8 * kelvin**2 + 0.05 * pressure_GPa


def draw(monkeypatch, lag_eV=0.0, relaxation_eV=0.5, shift_eV=0.0, **replaced):
    """Let ∂U/∂λ be normal, which makes its mean linear in λ."""

    def block(context, state, number, n_steps, start):
        phase, generator = context.store.phase, context.generator("vacancy", state, number)
        kT, rows = K * state[0], n_steps // 4
        removal = formation_eV(*state[:2]) + shift_eV - CRYSTAL.g(phase, *state)
        means = 1.5 * kT * np.log(2 * np.pi * kT / 4) - removal + lag_eV * (-1) ** number
        means += 2 * relaxation_eV * (0.5 - np.array(COUPLINGS))
        noise = (2 * relaxation_eV * kT) ** 0.5 * correlated(generator, rows, len(COUPLINGS))
        # the gap of the far atoms is large, and the same in both boxes
        far = 0.1 * correlated(generator, rows, 3) + 256 * OFFSETS_EV[::-1]
        near = OFFSETS_EV + SPREADS_EV * correlated(generator, rows, 3)
        own = {key: value(state) for key, value in replaced.items()}
        return {
            "energies_eV": means + noise,
            "gaps_eV": np.stack([far * 255 / 256 + near, far], axis=1),
            **{"touches": np.zeros(rows), "spring_eV_A2": 4.0, "is_rising": number % 2},
            **{"change": "", "outside": "", "steps": 8 * n_steps, "recorded_steps": n_steps},
        } | own

    use(monkeypatch, {"fcc": CRYSTAL})
    monkeypatch.setattr(job_kinds, "run_vacancy", block)
    replace_start(monkeypatch, "vacancy", lambda *_: None)


def error_of_runs_eV(found, kelvins, n_atoms):
    """Return the error without the allowance for images, which the exact answers here lack."""
    return np.sqrt(found.sampling_error**2 - estimate_images_eV(found.mean, kelvins, n_atoms) ** 2)


@pytest.mark.parametrize(
    ("n_atoms", "kelvin", "formation_eV", "images_meV"),
    [
        (108, 1330, 1.272, 1.8),
        (128, 0, 3.575, 6.5),
        (128, 3700, 3.575, 11.1),
        (144, 2400, 2.807, 26),
    ],
    ids=["Cu", "cold W", "hot W", "Si"],
)
def test_the_allowance_covers_the_images(n_atoms, kelvin, formation_eV, images_meV):
    """The effects are those of relaxed, harmonic boxes of two sizes."""
    assert 0.2 < 1e-3 * images_meV / estimate_images_eV(formation_eV, kelvin, n_atoms) < 2.5


@pytest.mark.slow
def test_vacancy_meets_its_goal_with_true_errors(monkeypatch, tmp_path):
    draw(monkeypatch)
    kelvins, scores = np.array([940.0, 1100.0, 1180.0]), []
    for seed in range(8):
        more = f"[goal]\nvacancy_meV = 10\n[run]\nseed = {seed}"
        diagram = diagram_of(tmp_path / str(seed), COPPER, RANGE, more)
        found = diagram.vacancy("fcc", kelvins)
        n_atoms = read_system(str(tmp_path / str(seed) / "phases.toml")).phases[0].n_atoms
        errors_eV = error_of_runs_eV(found, kelvins, n_atoms)
        assert (errors_eV <= 0.01).all()
        assert found.verdict == "ok"
        scores += [*(found.mean - formation_eV(kelvins)) / errors_eV]
    assert 0.6 < rms(scores) < 1.4
    shifts = OFFSETS_EV - SPREADS_EV**2 / (2 * K * 1100)
    assert found.members[:, 1] - found.mean[1] == pytest.approx(shifts, abs=0.008)


@pytest.mark.slow
def test_vacancy_at_several_pressures_in_text_json_and_figure(monkeypatch, tmp_path, capsys):
    draw(monkeypatch, relaxation_eV=0.05)
    diagram = diagram_of(tmp_path, COPPER, f"{RANGE}\npressure_GPa = [0, 4]")
    found = diagram.vacancy("fcc", 1000, 3)
    assert abs(found.mean - formation_eV(1000, 3)) < 3 * found.sampling_error < 0.03
    path = str(tmp_path / "phases.toml")
    assert main(["phases", path, "--analyse", "--json", "--plot", str(tmp_path / "a.png")]) == 0
    numbers = json.loads(capsys.readouterr().out)["vacancies"]["fcc"]
    exponents = -np.divide(numbers["free_energy"]["mean"], numbers["temperature_K"]) / K
    assert numbers["concentration"] == pytest.approx(np.exp(exponents))
    assert main(["phases", path, "--analyse"]) == 0
    row = re.search(r"(?m)^vacancy in.*\n(.*)", capsys.readouterr().out)[1].split()
    assert float(row[-3]) == pytest.approx(np.exp(exponents[0]), rel=0.06)


@pytest.mark.parametrize(
    ("fault", "named"),
    [
        ({"lag_eV": 0.1}, "with the direction"),
        ({"relaxation_eV": 30}, "hardly overlap"),
        ({"shift_eV": -0.9}, "vacancies meet"),
        ({"touches": lambda _: np.ones(5)}, "not bound to a site"),
        ({"outside": lambda _: "a spread of 1 eV"}, "extrapolated beyond the training data"),
        ({"change": lambda x: MELTS if x[0] > 1000 else ""}, "is extrapolated from"),
    ],
)
def test_verdict_names_what_is_wrong(monkeypatch, tmp_path, fault, named):
    draw(monkeypatch, **fault)
    found = diagram_of(tmp_path, COPPER, RANGE, "[goal]\nmost_steps = 1").vacancy("fcc", 1200)
    assert found.verdict == "doubtful"
    assert named in "".join(found.reasons)


def test_vacancy_that_is_added_later_or_never_holds_is_told(monkeypatch, tmp_path):
    draw(monkeypatch, change=lambda _: LEAVES_SITES)
    with pytest.raises(QuorumError, match="give it vacancy = true"):
        diagram_of(tmp_path, COPPER.replace("true", "false"), RANGE).vacancy("fcc", 1000)
    assert (
        "Some vacancies have not run" in status(analyse(write(tmp_path, COPPER, RANGE)).fitted)[-1]
    )
    assert "is unstable everywhere with a vacancy" in str(
        shortfalls(diagram_of(tmp_path, COPPER, RANGE).fitted)[0]
    )


@pytest.mark.parametrize(
    ("phase", "state", "named"),
    [
        ('melt = "Cu"', RANGE, "a melt has no sites"),
        ('structure = "fcc", formula = "CuAg", fractions = [0, 1]', RANGE, "of a solution"),
        ('structure = "rocksalt", formula = "CuAg"', RANGE, "a chemical potential"),
        ('file = "omega.xyz"', RANGE, "several kinds of site"),
        ('structure = "fcc", formula = "Cu"', f"{RANGE}\nvolume_A3 = 12", "needs a pressure"),
        *(
            (f'structure = "{name}", formula = "Cu"', RANGE, "")
            for name in ("hcp", "bcc", "diamond")
        ),
    ],
)
def test_vacancy_that_is_not_covered_is_refused(tmp_path, phase, state, named):
    sites = [[0, 0, 0], [1 / 3, 2 / 3, 0.5], [2 / 3, 1 / 3, 0.5]]
    cell = bulk("Cu", "hcp", a=4.58, c=2.83).cell
    Atoms("Cu3", scaled_positions=sites, cell=cell, pbc=True).write(tmp_path / "omega.xyz")
    path = write(tmp_path, f"x = {{ {phase}, vacancy = true }}", state)
    if named:
        with pytest.raises(QuorumError, match=named):
            read_system(path)
    else:
        assert read_system(path).phases[0].table.vacancy


def harmonic_score(folder, pressure_GPa, goal_meV, seed=1):
    state = f"temperatures_K = 40\npressure_GPa = {pressure_GPa}"
    more = f"[goal]\nvacancy_meV = {goal_meV}\n[run]\natoms = 32\nseed = {seed}"
    found = diagram_of_lammps(folder, SCRIPT, state, ARGON, more).vacancy("fcc", 40)
    error_eV = error_of_runs_eV(found, 40, 32)
    assert error_eV < 1e-3 * goal_meV
    assert found.reason_kinds[0] == "finite_size"
    return (found.mean - vacancy_eV(40, pressure_GPa)) / error_eV


@pytest.mark.slow
def test_harmonic_vacancy_has_the_entropy_of_the_two_hessians(tmp_path):
    """That entropy is 2 k, or 7 meV."""
    assert abs(harmonic_score(tmp_path, 0, 0.5)) < 3


@pytest.mark.slow
def test_harmonic_vacancy_that_relaxes_under_pressure_has_true_errors(tmp_path):
    scores = [harmonic_score(tmp_path / str(seed), 10, 1.5, seed) for seed in range(10)]
    assert 0.5 < rms(scores) < 1.5
    assert abs(np.mean(scores)) < 3 / len(scores) ** 0.5


@pytest.mark.slow
def test_walls_keep_the_vacancy_of_a_hot_crystal_on_its_site(monkeypatch, tmp_path):
    script = "pair_style eam/alloy\npair_coeff * * Cu_mishin1.eam.alloy Cu\n"
    state, more = "temperatures_K = 1350", "[goal]\nvacancy_meV = 15\n[run]\natoms = 108"
    held = diagram_of_lammps(tmp_path / "walls", script, state, COPPER, more)
    assert held.vacancy("fcc", 1350).verdict == "ok"
    monkeypatch.setattr("quorum_md.phases.sampling.vacancy_run._WALL", 0.0)
    free = diagram_of_lammps(tmp_path / "none", script, state, COPPER, more)
    assert "leave their sites" in str(shortfalls(free.fitted)[0])


@pytest.mark.slow
def test_members_from_all_weights_are_centred_on_the_value(tmp_path, monkeypatch):
    monkeypatch.setenv("LAMMPS_PLUGIN_PATH", str(build()))
    (path := tmp_path / "phases.toml").write_text(
        '[potential]\nmodel = "nbmotaw3"\n[state]\ntemperatures_K = 1500\n[phases]\n'
        'bcc = { structure = "bcc", formula = "Mo", vacancy = true, atoms = 54 }\n'
        "[goal]\nerror_meV = 30\nvacancy_meV = 100\n"
    )
    assert main(["phases", str(path)]) == 0
    for result in (analyse(path).vacancy("bcc", 1500), analyse(path).free_energy("bcc", 1500)):
        assert abs(result.members.mean() - result.mean) < 0.01 * result.model_error


def test_the_steps_of_a_vacancy_count_against_those_of_the_free_energy(monkeypatch, tmp_path):
    draw(monkeypatch)
    goal = "[goal]\nerror_meV = 0.01\nvacancy_meV = 500\nmost_steps = {}"

    def count_steps(most_steps):
        diagram_of(tmp_path, COPPER, RANGE, goal.format(most_steps))
        return sum(int(np.load(path)["steps"]) for path in tmp_path.glob("phases/*/*/*.npz"))

    n_first = count_steps(1)
    assert n_first + 3000 <= count_steps(n_first + 3000) < n_first + 5000
