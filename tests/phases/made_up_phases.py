"""Phases with free energies in closed form, whose blocks are drawn in place of LAMMPS's.

All that follows the blocks is the product's: planning, files, fits, transitions and reports.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from scipy.special import xlogy

from quorum_md.phases import analyse, run
from quorum_md.phases.blocks.reference import SIZE_ERROR_KT, of_fluid_eV, of_springs_eV
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.execution import runner as _runner
from quorum_md.phases.execution import workflow as _workflow
from quorum_md.phases.fit import measurements, phase_runs, phonons
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.sampling import lengths
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT
from quorum_md.units import BOLTZMANN_EV_K as K
from quorum_md.units import EV_A3_GPA

MASSES = {"Cu": 63.546, "Ag": 107.8682}


class Alone:
    """The communicator of one process."""

    size, rank = 1, 0

    def bcast(self, value):
        return value

    allreduce = bcast


@dataclass
class Model:
    """g of the positions is `excess`(T, P, x) + ideal mixing − 1.5 kT ln(T / 1000 K) + 12 Å³ P."""

    excess: Callable
    change: Callable = lambda T, P, x: ""  # how it leaves its phase at a state
    friction_eV: float = 1.0  # dissipation per atom, times the steps of a leg
    offsets: Callable = lambda T, P, x: np.empty(0)  # (K,) mean gaps of the members per atom
    spread_eV: float = 0.0  # standard deviation of a member's gap in a box of one atom
    skew: float = 0.0  # part of that gap which is the square of a normal number
    strays: Callable = lambda T, P, x: False  # atoms leave their sites at a state
    jumps_eV: float = 0.0  # scatter of the periods of an anchor, beyond that of their dissipation
    anchor_offset: Callable = lambda T, P, x: 0.0  # a fault of the anchors
    change_in_box: Callable = lambda phase, T: ""  # the same, if that depends on its box
    bias: float = 0.0  # of the mean of two legs, over their squared dissipation in kT
    solute_eV: float = 5.0  # of a line: μ of its antisites, without their ideal mixing

    def g(self, phase, T, P, x):
        parts = phase.composition_at(np.asarray(x, dtype=float)).values()
        mixing = sum(xlogy(c, c) for c in parts) if phase.is_melt or phase.is_solution else 0.0
        return self.excess(T, P, x) + K * T * (mixing - 1.5 * np.log(T / 1e3)) + 12 * P / EV_A3_GPA


def correlated(generator, *shape):
    """Normal numbers of variance 1, of which three in a row are one independent one."""
    series = generator.normal(size=shape)
    for row in range(1, len(series)):
        series[row] = 0.5 * series[row - 1] + 0.75**0.5 * series[row]
    return series


def state_block(model, context, state, number, n_steps, has_swaps=True):
    phase, generator, (T, P, x) = (
        context.store.phase,
        context.generator("state", state, number),
        state,
    )
    n, rows = phase.n_atoms, n_steps // 10
    if change := model.change(*state) or model.change_in_box(phase, T):
        return {"change": change, "steps": 100}
    block = {"change": "", "steps": n_steps, "recorded_steps": n_steps}
    block |= {"outside": "", "outside_share": 0.0, "stiffness_eV_A2": 5.0}
    if not has_swaps:
        block["fixed_fraction"] = x
    elif phase.is_solution and 0 < x < 1:
        slope = (model.g(phase, T, P, x + 1e-6) - model.g(phase, T, P, x - 1e-6)) / 2e-6
        stiffness = 2 * KAPPA_KT + 1 / (x * (1 - x))
        block["mu_eV"] = slope + K * T * (1 - 2 * x) / (n * x * (1 - x)) * KAPPA_KT / stiffness
        x = block["fraction"] = np.clip(
            x + correlated(generator, rows) / (n * stiffness) ** 0.5, 1e-3, 0.999
        )
    g = lambda T, P: model.g(phase, T, P, x) + np.zeros(rows)  # noqa: E731
    enthalpy = g(T, P) - T * (g(T + 0.01, P) - g(T - 0.01, P)) / 0.02
    enthalpy -= 0 if phase.is_melt else K * T / n  # the modes of the centre of mass and the volume
    volume = (g(T, P + 1e-3) - g(T, P - 1e-3)) / 2e-3 * EV_A3_GPA
    swelling = correlated(generator, rows) * (0.0118 / n) ** 0.5
    heat = correlated(generator, rows) * K * T * (1.5 / n) ** 0.5
    block |= {
        "volume_A3": n * volume * (1 + swelling),
        "enthalpy_eV": n * (enthalpy + heat + swelling),
    }
    offsets = model.offsets(T, P, np.mean(x))
    noise = correlated(generator, rows, len(offsets))
    noise = (1 - model.skew) * noise + model.skew * (noise**2 - 1)
    block["gaps_eV"] = n * offsets + model.spread_eV * n**0.5 * noise
    block["mean_cell_A"] = phase.atoms.cell.array * [1, 1, 0.98]
    block["square_forces"] = np.ones((rows, len(context.system.file.settings.potential.elements)))
    if phase.is_melt:  # a last frame without a finite-size term of its composition
        block |= {"cell_A": phase.atoms.cell.array, "scaled": np.zeros((n, 3)), "types": np.ones(n)}
    block["has_strays"] = model.strays(*state)
    return block | {"virial_eV": np.zeros(rows), "pressures_GPa": np.full(3, P)}


def anchor_block(model, context, state, number, leg_steps):
    phase, generator = context.store.phase, context.generator("anchor", state, number)
    n, kT = phase.n_atoms, K * state[0]
    reference = of_fluid_eV(12.0, kT, n, 0.0118) if phase.is_melt else of_springs_eV(3.0, kT, n)
    mixing, of_end = (
        sum(xlogy(c, c) for c in phase.composition_at(np.asarray(x)).values())
        for x in (state[2], 0.0)
    )
    if phase.is_melt:
        reference += kT * mixing
    elif phase.is_solution and not phase.has_own_sites:
        reference += kT * (mixing - of_end)  # a shared element keeps its own sites
    work = (
        model.g(phase, *state) + model.anchor_offset(*state) - reference - 12 * state[1] / EV_A3_GPA
    )
    loss = model.friction_eV / leg_steps
    works = work + np.array([-loss, loss]) + generator.normal(size=2) * (2 * kT * loss / n) ** 0.5
    works += model.jumps_eV * generator.normal() - model.bias * loss**2 / kT
    return {
        **{"change": "", "steps": 2 * leg_steps, "leg_steps": leg_steps, "works_eV": works},
        **{"state": np.array(state), "cell_A": np.eye(3) * (12 * n) ** (1 / 3)},
        **{"spring_eV_A2": 3.0, "structure_factor": 0.0118},
    }


def solute_block(model, context, state, kind):
    """The test of a line, in which no swap was accepted."""
    phase = context.store.phase
    reach = phase.axis.index(kind.partition("-")[2]) - phase.stoichiometry
    x, mu_eV = phase.stoichiometry + 0.05 * reach, model.solute_eV - K * state[0] * np.log(19)
    block = {"change": "", "steps": 0, "target": x, "fraction": np.full(2, x), "loss_eV": 0.0}
    block |= {"guessed_mu_eV": np.sign(reach) * mu_eV, "occupancies": np.array([[0.0, 1.0]])}
    return block | {"gaps_eV": np.zeros((2, 0))}


def use(monkeypatch, models):
    """Let the jobs draw their blocks from the models, by the name of the phase."""

    def drawn(block_of):
        return lambda context, *job: block_of(models[context.store.phase.name], context, *job[:3])

    facts = {"masses_Da": MASSES, "n_members": 0, "volume_at_rest_A3": 12.0, "bulk_energy_eV": 10.0}
    facts["defects"] = []
    monkeypatch.setattr(job_kinds, "run_state", drawn(state_block))
    monkeypatch.setattr(job_kinds, "run_anchor", drawn(anchor_block))
    monkeypatch.setattr(
        job_kinds,
        "run_with_solute",
        lambda context, state, *_, kind: solute_block(
            models[context.store.phase.name], context, state, kind
        ),
    )
    monkeypatch.setattr(job_kinds, "anchor_start", lambda *_: None)
    monkeypatch.setattr(_runner, "checked_facts", lambda _: facts)
    monkeypatch.setattr(_runner, "time_step_s", lambda *_: 1e-3)
    # the blocks have no frames, but stand for a crystal with known phonons and a melt with exact S
    monkeypatch.setattr(phonons, "UNKNOWN_TERM", phonons.PhononTerm(0.0, SIZE_ERROR_KT))
    monkeypatch.setattr(phase_runs, "MELT_SIZE_ERROR_KT", 0.0)
    monkeypatch.setattr("os.fsync", lambda _: None)


def replace_start(monkeypatch, kind, read_start):
    """Let another function give the start of one kind of job."""
    row = job_kinds.JOB_KINDS[kind]._replace(read_start=read_start)
    monkeypatch.setitem(job_kinds.JOB_KINDS, kind, row)


def use_in_memory(monkeypatch, models):
    """As `use`, but blocks and tables are not written, which would take most of the time."""
    use(monkeypatch, models)
    monkeypatch.setattr(_workflow, "write_tables", lambda *_: None)
    kept = defaultdict(dict)

    def write(store, kind, state, number, block):
        kept[store.path, kind, state][number] = block

    monkeypatch.setattr(Store, "write", write)
    monkeypatch.setattr(Store, "blocks", lambda x, *job: [*kept[x.path, *job].values()])
    monkeypatch.setattr(Store, "next_number", lambda x, *job: len(kept[x.path, *job]))


def use_long_states(monkeypatch):
    """Give a T–x diagram the precision of full first states, for a test that is built on it."""
    monkeypatch.setattr(lengths, "_SHORT_STEPS", lengths.FULL_STEPS)
    monkeypatch.setattr(measurements, "allow_for_shortness", lambda mean: mean)


def as_groups(monkeypatch, n_groups):
    """Let one process do the jobs of many groups. Returns a list that gets those of each round."""
    rounds, deal = [], _workflow.Workflow._deal

    def dealt(workflow, *arguments):
        workflow.group_counts = {1: n_groups}
        rounds.append(hands := deal(workflow, *arguments))
        return [[job for hand in hands for job in hand]]

    monkeypatch.setattr(_workflow.Workflow, "_deal", dealt)
    return rounds


def write(folder, phases, state, more=""):
    """Write a run file from the texts of its tables, and return its path."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "in.potential").write_text("pair_style zero 3.0\npair_coeff * *\n")
    potential = 'script = "in.potential"\nelements = ["Cu", "Ag"]'
    text = f"[potential]\n{potential}\n[state]\n{state}\n[phases]\n{phases}\n{more}\n"
    (folder / "phases.toml").write_text(text)
    return str(folder / "phases.toml")


def diagram_of(folder, phases, state, more=""):
    path = write(folder, phases, state, more)
    assert run(path, Alone()) == 0
    return analyse(path)


def rms(scores):
    return float(np.sqrt(np.mean(np.square(scores))))
