"""The links from a surrogate to its potential, against harmonic models with exact answers."""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from made_up_phases import Alone, Model, rms, use, write

from quorum_md import Diagram
from quorum_md.base.reasons import Kind
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps.box import Frame
from quorum_md.lammps.stability import MELTS
from quorum_md.phases import analyse, run
from quorum_md.phases.execution import runner as _runner
from quorum_md.phases.execution.preparation import describe_input
from quorum_md.phases.execution.progress import PassProgress
from quorum_md.phases.execution.workflow import run_with
from quorum_md.phases.fit.link.estimate import estimate_link
from quorum_md.phases.planning.links import find_fault_of_surrogate
from quorum_md.phases.sampling.link_run import BACKWARD, FORWARD, LINK, count_unlike_pairs
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.surrogate_rounds import SurrogateRounds
from quorum_md.units import BOLTZMANN_EV_K as K

N = 200
STATE = State(1000.0, 0.0, 0.0)
COPPER = 'fcc = { structure = "fcc", formula = "Cu" }\nmelt = { melt = "Cu" }'
RANGE = "temperatures_K = [850, 1200]"


@dataclass
class Gap:
    """A potential whose 3N springs differ from the surrogate's, and which pulls on slow modes."""

    offset_eV: object = lambda x: 0.0  # per atom
    stiffer: float = 0.0  # mean logarithm of the ratio of the springs
    scatter: float = 0.12  # of that logarithm
    of_order: float = 0.0  # force on the chemical order, in kT per standard deviation
    of_volume: float = 0.0
    hidden_kT: float = 0.0  # per atom, released in the run of the potential alone
    members: tuple = ()  # logarithms of further factors on all springs
    change: str = ""

    def compute_exact_kT(self, kelvin, x, n=N):
        slow_kT = (self.of_order**2 + self.of_volume**2) / (2 * n)
        return self.offset_eV(x) / (K * kelvin) + 1.5 * self.stiffer - slow_kT

    def draw(self, rng, state, n_steps, n=N):
        """Return a block, in whose backward run the slow modes keep their last values."""
        block = {"change": self.change, "is_refuted": True, "outside": "", "outside_share": 0.0}
        block |= {"steps": n_steps, "recorded_steps": n_steps}
        kT = K * state[0]
        springs = np.exp(self.stiffer + self.scatter * np.linspace(-1.73, 1.73, 3 * n))
        slow = rng.normal(size=(3 * max(n_steps, 100) // 10, 3))
        sides = (FORWARD, slow), (BACKWARD, slow[[-1] * (n_steps // 10)])
        for side, own in sides if n_steps else sides[:1]:
            squares = rng.normal(size=(len(own), 3 * n)) ** 2 / 2
            squares /= springs if side == BACKWARD else 1
            x = state[2] + 0.01 * own[:, 2] * (0 < state[2] < 1)
            potential = squares @ springs + own[:, :2] @ [self.of_volume, self.of_order]
            potential -= n * self.hidden_kT * (side == BACKWARD)
            block[side + "potential_eV"] = kT * potential + n * self.offset_eV(x)
            block[side + "surrogate_eV"] = kT * squares.sum(axis=1)
            block[side + "volume_A3"] = 12 * n * np.exp(0.01 * own[:, 0])
            block |= {side + "fraction": x, side + "unlike_pairs": own[:, 1:2]}
            if side == FORWARD:
                block["gaps_eV"] = kT * np.outer(squares @ springs, np.expm1(self.members))
        return block


@pytest.mark.parametrize(
    ("gap", "state"),
    [
        (Gap(stiffer=0.04), STATE),
        (Gap(of_volume=1.5), STATE),
        (Gap(lambda x: 0.1 * x, of_order=2.0), STATE._replace(fraction=0.3)),
    ],
)
def test_a_link_has_the_exact_differences_and_their_errors(gap, state):
    rng = np.random.default_rng(0)
    links = [estimate_link(state, N, [gap.draw(rng, state, 200)]) for _ in range(100)]
    exact = {
        "free_energy_kT": [gap.compute_exact_kT(1000, x.state.fraction) for x in links],
        "entropy_k": -1.5 * gap.stiffer,
        "log_volume": -0.01 * gap.of_volume,
    }
    for key, expected in exact.items():
        values, errors = np.transpose([getattr(link, key) for link in links])
        assert abs(np.mean(values - expected)) < 0.35 * errors.mean(), key
        assert 0.65 < rms((values - expected) / errors) < 1.25, key
    assert not any(link.fault for link in links)


def onsager_kT(coupling):
    """The free energy of a spin of the square Ising lattice, whose critical coupling is 0.44."""
    cosines = np.cos(np.pi * (np.arange(400) + 0.5) / 400)
    modes = np.cosh(2 * coupling) ** 2 - np.sinh(2 * coupling) * np.add.outer(cosines, cosines)
    return -np.log(2) - np.log(modes).mean() / 2


def test_the_error_covers_an_order_that_the_surrogate_never_visits():
    """The surrogate is a disordered Ising lattice, and the potential an ordered one."""
    low, middle, high = (onsager_kT(0.35 + x) for x in (-1e-3, 0, 1e-3))
    bonds = N * (low - high) / 2e-3
    variance = N * (2 * middle - low - high) / 1e-6
    rng = np.random.default_rng(0)
    scores = []
    for _ in range(10):
        block = Gap(scatter=0.02).draw(rng, STATE, 2000)
        for side in (FORWARD, BACKWARD):
            own = bonds + variance**0.5 * block[side + "unlike_pairs"][:, 0]
            block[side + "potential_eV"] -= K * 1000 * 0.12 * own
        link = estimate_link(STATE, N, [block])
        value_kT, error_kT = link.free_energy_kT
        miss_kT = value_kT - onsager_kT(0.47) + middle
        scores.append(miss_kT / np.array([error_kT, np.hypot(error_kT, link.bias_kT)]))
    without_allowance, with_allowance = rms(np.array(scores)[:, 0]), rms(np.array(scores)[:, 1])
    assert without_allowance > 4 and 0.2 < with_allowance < 1


def test_a_potential_with_the_order_of_its_surrogate_has_no_such_allowance():
    rng = np.random.default_rng(0)
    links = [estimate_link(STATE, N, [Gap(of_volume=2).draw(rng, STATE, 200)]) for _ in range(30)]
    assert np.mean([x.ordering_kT for x in links]) < 0.1 * links[0].free_energy_kT.error


def test_a_response_without_fluctuations_enters_the_error_before_it_fails_the_check():
    rng = np.random.default_rng(0)
    plain, small, large = (
        [estimate_link(STATE, N, [Gap(hidden_kT=x).draw(rng, STATE, 1000)]) for _ in range(5)]
        for x in (0, 0.015, 0.05)
    )
    assert np.median([x.free_energy_kT.error for x in plain]) < 0.001
    assert np.median([x.free_energy_kT.error for x in small]) == pytest.approx(0.0075, rel=0.2)
    assert not any(x.fault for x in small) and all("disagree" in x.fault for x in large)


def test_short_links_of_a_poor_surrogate_do_not_fail_by_chance():
    rng = np.random.default_rng(0)
    blocks = (Gap(scatter=0.26).draw(rng, STATE, 100) for _ in range(150))
    assert not any(estimate_link(STATE, N, [block]).fault for block in blocks)


def test_unlike_pairs_of_an_ordered_and_a_random_crystal():
    atoms = bulk("NiAl", "cesiumchloride", a=2.9) * (6, 6, 6)
    frame = Frame(atoms.cell.array, atoms.get_scaled_positions(), np.tile([1, 2], 216))
    assert 4 / 14 < count_unlike_pairs(frame, [1, 2])[0] < 4 / 12
    random = frame._replace(types=np.random.default_rng(0).permutation(frame.types))
    assert count_unlike_pairs(random, [1, 2]) == pytest.approx([0.25, 0.25], abs=0.015)


class LinkedRunner(_runner.LammpsRunner):
    def __init__(self, gaps):
        self.gaps = gaps

    def check_phase(self, context):
        return super().check_phase(context) | {"n_members": len(self.gaps["melt"].members)}

    def run_job(self, context, job, facts):
        if job.kind != LINK:
            return super().run_job(context, job, facts)
        rng = context.generator(LINK, job.state, job.number)
        return [
            self.gaps[job.phase].draw(rng, job.state, *job.lengths, context.store.phase.n_atoms)
        ]


@pytest.fixture
def surrogate(monkeypatch):
    """Its copper melts at 1000 K and its silver at 900 K, with an entropy of 1.2 k."""
    melt = Model(lambda T, P, x: 1.2 * K * (1000 - 100 * x - T))
    use(monkeypatch, {"fcc": Model(lambda T, P, x: 0 * x), "melt": melt})


def write_linked(folder, phases=COPPER, state=RANGE, more=""):
    path = Path(write(folder, phases, state, more))
    path.write_text(path.read_text().replace("[state]", "surrogate = true\n[state]"))
    return str(path)


def run_linked(path, fcc, melt):
    assert run_with(LinkedRunner({"fcc": fcc, "melt": melt}), path, Alone()) == 0
    return analyse(path)


def test_the_melting_point_and_the_members_are_those_of_the_potential(surrogate, tmp_path):
    members = np.array([-0.012, -0.004, 0.004, 0.012])
    melt = Gap(lambda x: 0.009, stiffer=-0.03, members=members)
    exact_K = (1200 + 0.009 / K) / (1.2 + 0.045 - 1.5 * np.r_[0, members])
    scores = []
    for seed in range(16):
        path = write_linked(tmp_path / str(seed), more=f"[run]\nseed = {seed}")
        diagram = run_linked(path, Gap(members=0 * members), melt)
        (found,) = diagram.transitions
        assert found.verdict == "ok" and not diagram.shortfalls
        assert found.members - found.mean == pytest.approx(exact_K[1:] - exact_K[0], abs=1.5)
        assert found.entropy_k == pytest.approx(1.245, abs=0.08)
        scores.append((found.mean - exact_K[0]) / found.sampling_error)
    assert 0.4 < rms(scores) < 1.4
    # the potential runs at one state, and the members score frames at a second one
    links = diagram.fitted.fits[0].links
    assert (len(links.measured), len(links.scored)) == (1, 2)
    diagram.save(tmp_path / "a.json")
    assert Diagram.load(tmp_path / "a.json").transitions[0].mean == found.mean


def test_links_get_the_steps_that_a_goal_needs(surrogate, tmp_path):
    errors_K = []
    for goal_K in (20, 4):
        path = write_linked(tmp_path, more=f"[goal]\nerror_K = {goal_K}")
        (found,) = run_linked(path, Gap(scatter=0.2), Gap(scatter=0.02)).transitions
        assert abs(found.mean - 1000) < 3 * found.sampling_error < 3 * goal_K
        errors_K.append(found.error_budget[LINK])
    assert errors_K[1] < 0.8 * errors_K[0]
    assert len([*tmp_path.glob("phases/melt/link-*/*.npz")]) == 1


def test_the_free_energy_of_a_solution_follows_its_links(surrogate, tmp_path):
    phases = COPPER.replace('"Cu"', '"CuAg", fractions = [0, 1]')
    gap = Gap(lambda x: 0.02 * x * (1 - x) + 0.002 * np.sin(7 * x), scatter=0.08, of_order=1.0)
    path = write_linked(tmp_path, phases, "temperatures_K = [800, 1100]", "[goal]\nerror_K = 30")
    diagram = run_linked(path, gap, Gap())
    term = next(x for x in diagram.fitted.phase("fcc").terms if x.name == LINK).surface
    x = np.linspace(0, 1, 21)
    states = np.column_stack([950 - 100 * x, 0 * x, x])
    exact_eV = K * states[:, 0] * gap.compute_exact_kT(states[:, 0], x, 256)
    errors_eV = np.linalg.norm(term.basis(states) @ term.root, axis=1)
    assert rms((term(states) - exact_eV) / errors_eV) < 1.5 and errors_eV.max() < 4e-4
    # the surrogate has a plain lens, but the potential's crystal melts congruently
    assert any(point.kind == "congruent" for point in diagram.transitions)
    for point in diagram.transitions:
        x = point.fractions[0]
        exact_K = (1200 - 120 * x - gap.offset_eV(x) / K) / (1.2 - 0.5 / 256)
        assert abs(point.mean - exact_K) < 3 * point.sampling_error and point.verdict == "ok"


@pytest.mark.parametrize("gap", [Gap(scatter=0.6), Gap(hidden_kT=0.1), Gap(change=MELTS)])
def test_a_failed_link_asks_for_a_refit_and_then_for_a_direct_run(gap, surrogate, tmp_path):
    path = write_linked(tmp_path, more="[goal]\nmost_steps = 40000")
    assert "another fit is needed" in run_linked(path, gap, Gap()).shortfalls[0]
    (tmp_path / "phases/surrogate").mkdir()
    SurrogateRounds(n_refits=1).write(tmp_path / "phases")
    diagram = run_linked(path, gap, Gap())
    assert not any("not finished" in x for x in diagram.shortfalls)
    (found,) = diagram.transitions
    reason = next(x for x in found.reason_details if x.kind == Kind.POOR_SURROGATE)
    assert found.verdict != "ok" and "remove surrogate" in reason.advice
    assert not any(tmp_path.glob("phases/fcc/link-*/00001.npz"))


def test_no_link_runs_between_a_failed_one_and_the_refit(surrogate, tmp_path):
    run_linked(write_linked(tmp_path), Gap(change=MELTS), Gap(change=MELTS))
    assert len([*tmp_path.glob("phases/*/link-*/*.npz")]) == 1


def test_the_time_left_has_the_links_at_the_pace_of_the_potential(surrogate, monkeypatch, tmp_path):
    """Each of two links evaluates 256 atoms 170 times, and the simulated runs take no time."""
    monkeypatch.setattr(_runner, "time_step_s", lambda *_: 10.0)
    times_s = {}
    begin_round = PassProgress.begin_round

    def note_time(progress, title, hand, *arguments):
        begin_round(progress, title, hand, *arguments)
        times_s.setdefault(hand[0].sort == LINK, progress.estimate_left_s())

    monkeypatch.setattr(PassProgress, "begin_round", note_time)
    run_linked(write_linked(tmp_path), Gap(), Gap())
    assert times_s == pytest.approx({False: 3400, True: 3400}, rel=0.02)


@pytest.mark.parametrize(("excess_eV", "needs_refit"), [(0.0, False), (-0.07, True)])
def test_a_phase_far_above_the_hull_costs_no_refit(excess_eV, needs_refit, monkeypatch, tmp_path):
    """Ideal mixing puts the solution 0.06 eV below a compound without an excess."""
    melt = Model(lambda T, P, x: 1.2 * K * (1000 - 100 * x - T))
    compound = Model(lambda T, P, x: excess_eV + 0 * x)
    use(monkeypatch, {"fcc": Model(lambda T, P, x: 0 * x), "melt": melt, "B2": compound})
    phases = COPPER.replace('"Cu"', '"CuAg", fractions = [0, 1]')
    phases += '\nB2 = { structure = "cesiumchloride", formula = "CuAg" }'
    path = write_linked(tmp_path, phases, "temperatures_K = [800, 1100]", "[goal]\nerror_K = 100")
    runner = LinkedRunner({"fcc": Gap(), "melt": Gap(), "B2": Gap(hidden_kT=0.1)})
    assert run_with(runner, path, Alone()) == 0
    fitted = analyse(path).fitted
    assert fitted.fits[fitted.phases.index("B2")].links.faults
    assert bool(find_fault_of_surrogate(fitted)) == needs_refit


def test_no_result_of_the_surrogate_alone_is_ok(surrogate, tmp_path):
    run_linked(path := write_linked(tmp_path), Gap(), Gap())
    for block in tmp_path.glob("phases/fcc/link-*/*.npz"):
        block.unlink()
    diagram = analyse(path)
    assert diagram.transitions[0].verdict == "invalid" and "not finished" in diagram.shortfalls[0]


def test_a_folder_keeps_its_route(surrogate, tmp_path):
    assert run(write(tmp_path, COPPER, RANGE), Alone()) == 0
    with pytest.raises(QuorumError, match="surrogate: .* was run without one"):
        analyse(path := write_linked(tmp_path))
    with pytest.raises(QuorumError, match="has a surrogate.*phase_diagram"):
        run(path, Alone())


@pytest.mark.parametrize(
    ("phases", "state", "named"),
    [
        (COPPER, f'{RANGE}\nnuclei = "first-order"', "nuclei"),
        (COPPER, f"{RANGE}\nvolume_A3 = 12", "volume_A3"),
        (COPPER.replace(" }", ", vacancy = true }", 1), RANGE, "vacancy"),
        ('melt = { melt = "Cu" }', RANGE, "a melt without a crystal"),
    ],
)
def test_what_no_link_corrects_is_refused(phases, state, named, tmp_path, capsys):
    assert main(["phases", write_linked(tmp_path, phases, state)]) == 2
    assert f"surrogate: does not cover {named}" in capsys.readouterr().err
    assert not (tmp_path / "phases").exists()


@pytest.mark.parametrize(("step_s", "is_advised"), [(0.001, False), (0.25, True)])
def test_only_a_long_run_names_the_faster_route(
    step_s, is_advised, surrogate, monkeypatch, tmp_path
):
    monkeypatch.setattr(_runner, "time_step_s", lambda *_: step_s)
    path = write(tmp_path, COPPER, RANGE)
    assert any(" with a surrogate" in line for line in describe_input(path, Alone()))
    for is_first_start in (True, False):
        lines = []
        assert run(path, Alone(), report=lines.append) == 0
        assert any("surrogate = true" in x for x in lines) == (is_advised and is_first_start)


def test_the_status_tells_of_the_fit_and_of_the_links(surrogate, tmp_path, capsys):
    run_linked(path := write_linked(tmp_path), Gap(), Gap())
    (tmp_path / "phases/surrogate").mkdir()
    SurrogateRounds(n_fitted=1, phases=("fcc", "melt")).write(tmp_path / "phases")
    for block in tmp_path.glob("phases/fcc/link-*/*.npz"):
        block.unlink()
    main(["phases", path, "--status"])
    status = capsys.readouterr().out
    assert "has been fitted, and is kept" in status
    assert "in the links of fcc, in.potential has not run yet" in status
    assert "in the links of melt, in.potential has run" in status
