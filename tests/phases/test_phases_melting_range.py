"""Solidus, liquidus and partition coefficients: of exact solutions, and against a T–x diagram."""

import numpy as np
import pytest
from made_up_phases import Alone, K, Model, correlated, replace_start, rms, use
from mpi4py import MPI
from scipy.optimize import brentq, fsolve
from scipy.special import softmax, xlogy
from test_phases_alloys import ORDERED, alloy, write

from quorum_md.diagram.output.figure import make_figure
from quorum_md.lammps.stability import ORDERS
from quorum_md.phases import analyse, run
from quorum_md.phases.execution import runner as _runner
from quorum_md.phases.fit.melting_range import Partition
from quorum_md.phases.output.report import lines, numbers, shortfalls
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT

ELEMENTS, SHARES = ["Al", "Co", "Cr", "Ni"], np.array([1, 3, 2, 4]) / 10
PHASES = (
    alloy("fcc", "AlCo3Cr2Ni4", ORDERED + ", atoms = 500", "fcc")
    + 'melt = { melt = "AlCo3Cr2Ni4" }'
)
MELTING_K = np.array([1050, 1700, 1900, 1550])
DRAWS = np.random.default_rng(3)
PAIRS_EV = {name: np.triu(DRAWS.normal(-0.03, 0.12, (4, 4)), 1) for name in ("fcc", "melt")}
MEMBERS_EV = {name: DRAWS.normal(0, 0.004, (8, 4)) for name in ("fcc", "melt")}
RANGE, INNER_K = "temperatures_K = [1290, 1500]", (1330, 1470)


def excess_eV(name, kelvin, c, member=None):
    """A subregular solution of elements whose entropy of melting is 1.1 k."""
    own = 1.1 * K * (MELTING_K - kelvin) @ c * (name == "melt") + 0.3 * c[0] * c[1] ** 2
    own += c @ PAIRS_EV[name] @ c + K * kelvin * c[2] ** 2 + np.arange(4) @ c
    return own + (0 if member is None else MEMBERS_EV[name][member] @ c)


def potentials_eV(name, kelvin, c, member=None):
    steps = 1e-5 * (np.eye(4) - c)
    ends = np.array([[excess_eV(name, kelvin, c + s * x, member) for s in (1, -1)] for x in steps])
    return excess_eV(name, kelvin, c, member) + ends @ [5e4, -5e4] + K * kelvin * np.log(c)


def exact(member=None):
    """Solidus and liquidus, each followed by its partition coefficients."""
    found = []
    for new, old, sign in (("melt", "fcc", -1), ("fcc", "melt", 1)):

        def gaps(z, new=new, old=old):
            first = potentials_eV(new, z[0], softmax([0, *z[1:]]), member)
            return first - potentials_eV(old, z[0], SHARES, member)

        kelvin, *logs = fsolve(gaps, [1600, *np.log(SHARES[1:] / SHARES[0])], xtol=1e-9)
        found += [kelvin, *(softmax([0, *logs]) / SHARES) ** sign]
    return np.array(found)


def composition_block(context, state, number, n_steps, start, change=lambda *_: ""):
    """Fractions that vary about the minimum of g and the bias, as in a box of these atoms."""
    phase, kelvin, targets = context.store.phase, state.temperature_K, start["targets"]
    generator, n, kT = context.generator("composition", state, number), phase.n_atoms, K * kelvin
    block = {"steps": n_steps, "targets": targets, "state": np.array(state)}
    if own := change(phase.name, targets):
        return block | {"change": own}
    mu = start.get("mu_eV", potentials_eV(phase.name, kelvin, targets) + 0.02 * np.arange(4))

    def forces(free):
        c = np.r_[1 - free.sum(), free]
        of_box = kT * (1 - 1 / (1 + KAPPA_KT * c) * (1 - c)) / (2 * n * c)
        own = potentials_eV(phase.name, kelvin, c) + of_box + KAPPA_KT * kT * (c - targets) - mu
        return own[1:] - own[0]

    free = fsolve(forces, targets[1:], xtol=1e-7)
    hessian = np.array([forces(free + x) - forces(free - x) for x in 1e-4 * np.eye(3)]) / 2e-4
    root = np.linalg.cholesky(np.linalg.inv(hessian + hessian.T) * 2 * kT / n)
    rows = free + correlated(generator, n_steps // 10, 3) @ root.T
    rows = np.column_stack([1 - rows.sum(axis=1), rows])
    gaps = n * rows @ MEMBERS_EV[phase.name].T + 0.001 * n**0.5 * correlated(
        generator, len(rows), 8
    )
    block |= {"change": "", "fractions": rows, "mu_eV": mu, "gaps_eV": gaps}
    return block | {"recorded_steps": n_steps, "outside": "", "outside_share": 0.0}


def made_up(folder, monkeypatch, seed=1, state="temperatures_K = [1600, 2200]", **faults):
    def model(name):
        return Model(
            lambda T, P, x: excess_eV(name, T, SHARES), offsets=lambda *_: MEMBERS_EV[name] @ SHARES
        )

    use(monkeypatch, {name: model(name) for name in ("fcc", "melt")})
    facts = {"masses_Da": dict.fromkeys(ELEMENTS, 60), "n_members": 8, "bulk_energy_eV": 10.0}
    monkeypatch.setattr(_runner, "checked_facts", lambda _: facts)
    monkeypatch.setattr(job_kinds, "run_at_composition", lambda *x: composition_block(*x, **faults))
    replace_start(
        monkeypatch,
        "composition",
        lambda _, job, __: (
            {"targets": np.array(job.targets)}
            | ({"mu_eV": np.array(job.mu_eV)} if job.mu_eV else {})
        ),
    )
    more = f"[goal]\nmelting_range = true\nerror_K = 8\n[run]\nseed = {seed}"
    path = write(folder, PHASES, state, more, elements=ELEMENTS)
    assert run(path, Alone()) == 0
    return analyse(path)


def column(found, key):
    parts = found.solidus, found.partition_at_solidus, found.liquidus, found.partition_at_liquidus
    return np.concatenate([np.atleast_1d(getattr(x, key)) for x in parts])


@pytest.mark.slow
def test_melting_range_of_a_subregular_solution_with_both_errors(tmp_path, monkeypatch):
    """The range is found by the run."""
    diagram = made_up(tmp_path, monkeypatch, state="")
    (found,), (crossing,) = diagram.melting_ranges, diagram.transitions
    errors = column(found, "sampling_error")
    assert (np.abs(column(found, "mean") - exact()) < 3 * errors).all()
    assert (errors < np.tile([8.1, *[0.031] * 4], 2) * np.r_[1, exact()[1:5], 1, exact()[6:]]).all()
    spreads = np.std([exact(k) for k in range(8)], axis=0, ddof=1)
    # those of the coefficients need the curvature of g in directions in which nothing has run
    assert column(found, "model_error") == pytest.approx(spreads, rel=0.4)
    assert column(found, "model_error")[[0, 5]] == pytest.approx(spreads[[0, 5]], rel=0.1)
    assert found.solidus.mean < crossing.mean < found.liquidus.mean
    assert (crossing.is_t0, found.solidus.verdict, found.liquidus.verdict) == (True, "ok", "ok")
    text = "\n".join(lines(diagram.fitted))
    assert "T₀ of fcc → melt" in text and "partition coefficient" in text
    assert numbers(diagram.fitted)["melting_ranges"][0]["elements"] == tuple(ELEMENTS)
    assert len(make_figure(diagram.fitted).axes) == 2


@pytest.mark.slow
def test_errors_of_a_melting_range_over_seeds(tmp_path, monkeypatch):
    """The errors of the temperatures include those of box and time step, which these lack."""
    scores = []
    for seed in range(16):
        (found,) = made_up(tmp_path / str(seed), monkeypatch, seed).melting_ranges
        scores.append((column(found, "mean") - exact()) / column(found, "sampling_error"))
    assert 0.75 < rms(np.delete(scores, [0, 5], axis=1)) < 1.25
    assert 0.5 < rms(np.array(scores)[:, [0, 5]]) < 1.25


@pytest.mark.slow
def test_end_at_which_a_phase_does_not_hold_is_not_ok(tmp_path, monkeypatch):
    def change(name, targets):
        return ORDERS if name == "melt" and targets[3] > 0.42 else ""

    (found,) = made_up(tmp_path, monkeypatch, change=change).melting_ranges
    assert {*found.solidus.reason_kinds} >= {"extrapolated", "orders"}
    assert found.partition_at_solidus.verdict != "ok"
    diagram = made_up(tmp_path / "none", monkeypatch, change=lambda *_: ORDERS)
    assert not diagram.melting_ranges
    assert "fcc: has no melting range" in str(shortfalls(diagram.fitted)[0])


@pytest.mark.slow
def test_one_end_is_given_without_the_other(tmp_path, monkeypatch):
    solved = Partition._solved
    monkeypatch.setattr(
        Partition, "_solved", lambda x, new, old: solved(x, new, old) if new is x.crystal else None
    )
    diagram = made_up(tmp_path, monkeypatch)
    (found,) = diagram.melting_ranges
    assert abs(found.liquidus.mean - exact()[5]) < 3 * found.liquidus.sampling_error
    assert (np.isnan(found.solidus.mean), found.solidus.verdict) == (True, "invalid")
    assert shortfalls(diagram.fitted) == ["the solidus of fcc is not found"]
    assert "no composition of melt" in " ".join(lines(diagram.fitted))
    assert make_figure(diagram.fitted)


def morse(*kinds):
    """A script in which the atom types are of two kinds, 0 and 1."""
    pairs = {0: "0.30 1.5 2.62", 1: "0.352 1.5 2.58", 2: "0.40 1.5 2.55"}
    commands = ["pair_style morse/smooth/linear 4.9"]
    for i, first in enumerate(kinds, 1):
        commands += [
            f"pair_coeff {i} {j} {pairs[first + x]}" for j, x in enumerate(kinds, 1) if j >= i
        ]
    return "\n".join([*commands, "mass * 60", ""])


@pytest.mark.slow
@pytest.mark.parametrize("formula", ["CoNi", "Co2CrNi"])
def test_alloy_equals_the_diagram_of_two_elements(tmp_path, solution, formula):
    """Cr is another name of Ni, which adds its entropy to both phases."""
    elements = ["Co", "Ni", "Cr"][: 2 + ("Cr" in formula)]
    phases = alloy("fcc", formula, ORDERED, "fcc") + f'melt = {{ melt = "{formula}" }}'
    goal = "[goal]\nmelting_range = true\nerror_K = 12\npartition_error = 0.05"
    path = write(tmp_path, phases, RANGE, goal, morse(*(x != "Co" for x in elements)), elements)
    assert run(path, MPI.COMM_WORLD) == 0
    diagram, scores = analyse(path), []
    (found,), (crossing,) = diagram.melting_ranges, diagram.transitions
    for name in ("fcc", "melt"):
        own, other = (
            diagram.free_energy(name, crossing.mean),
            solution.free_energy(name, crossing.mean, None, 0.5),
        )
        gap_eV = own.mean - other.mean - K * crossing.mean * xlogy(0.5, 0.5) * ("Cr" in formula)
        scores.append(gap_eV / np.hypot(own.sampling_error, other.sampling_error))
    gap = solution.difference("fcc", "melt", crossing.mean, None, 0.5)
    scores.append(
        gap.mean / np.hypot(gap.sampling_error, crossing.sampling_error * K * crossing.entropy_k)
    )
    ends = (
        (found.solidus, found.partition_at_solidus, 1),
        (found.liquidus, found.partition_at_liquidus, 0),
    )
    for end, partition, side in ends:
        kelvin = brentq(lambda T, k=side: fractions(solution, T)[k].mean - 0.5, *INNER_K, xtol=0.1)
        both = fractions(solution, kelvin)
        slope = (fractions(solution, kelvin + 5)[side].mean - both[side].mean) / 5
        scores.append(
            (end.mean - kelvin) / np.hypot(end.sampling_error, both[side].sampling_error / slope)
        )
        ratio = both[1].mean / both[0].mean
        scores += [*((partition.mean - ratio) / np.hypot(partition.sampling_error, 0.015))[1:]]
        assert end.verdict == "ok"
    assert np.abs(scores).max() < 3


def fractions(diagram, kelvin):
    """x of the melt and of the crystal."""
    (line,) = diagram.tie_lines(kelvin)
    return line.fractions


@pytest.fixture(scope="module")
def solution(tmp_path_factory):
    phases = alloy("fcc", "CoNi", ", fractions = [0.2, 1]", "fcc")
    phases += 'melt = { melt = "CoNi", fractions = [0, 0.8] }'
    path = write(
        tmp_path_factory.mktemp("solution"),
        phases,
        RANGE,
        "[goal]\nerror_K = 20",
        morse(0, 1),
        ["Co", "Ni"],
    )
    assert run(path, MPI.COMM_WORLD) == 0
    return analyse(path)
