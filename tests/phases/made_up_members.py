"""Made-up phases whose members can run by themselves, and differ from their two cumulants."""

from collections.abc import Callable
from dataclasses import dataclass

import made_up_phases
import numpy as np
from made_up_phases import K, Model, state_block

from quorum_md.phases.blocks.store import has_frames
from quorum_md.phases.planning import job_kinds, member_links
from quorum_md.phases.sampling import member_run
from quorum_md.phases.sampling.link_run import BACKWARD, FORWARD


@dataclass
class Committee(Model):
    """A `Model` with the exact free energies of its members."""

    unseen: Callable = lambda T, P, x: 0.0  # (K,) the part of g_k − g that two cumulants miss
    member_change: Callable = lambda member, T: ""  # how a member leaves the phase by itself
    link_distance: float = 0.25  # ε of a member at its own temperature and volume
    hidden_kT: float = 0.0  # per atom, released in the run of a member alone

    def isolate(self, member):
        """Return the model of one member."""

        def compute_excess(T, P, x):
            shifts = self.offsets(T, P, x) - self.spread_eV**2 / (2 * K * T) + self.unseen(T, P, x)
            return self.excess(T, P, x) + shifts[member]

        return Model(compute_excess)


def member_block(model, context, state, number, n_steps, start, member, member_K):
    """The run of a member by itself, with normal gaps on both sides of its link."""
    block = {"state": np.array(state), "member": member, "member_K": member_K}
    if change := model.member_change(member, member_K):
        return block | {"change": change, "steps": 200, "member_steps": 200}
    phase = context.store.phase
    own = state._replace(temperature_K=member_K)
    alone = model.isolate(member)
    block |= state_block(alone, context, own, number, n_steps, not phase.is_solution)
    exact = alone.g(phase, *own) / (K * member_K) - model.g(phase, *state) / (K * state[0])
    _, n_whole = member_run.count_link_steps(phase, has_frames(start), False)
    variance = 1.5 * model.link_distance**2
    generator = context.generator(f"member-{member}", state, number)
    sides = (FORWARD, variance / 2, 20), (BACKWARD, -variance / 2 - model.hidden_kT, 60)
    for side, offset, n_rows in sides:
        mean = phase.n_atoms * (exact + offset)
        gaps = generator.normal(mean, (phase.n_atoms * variance) ** 0.5, n_rows)
        block[side + "member_eV"] = K * member_K * gaps
        block[side + "sampled_eV"] = np.zeros(n_rows)
        block[side + "volume_A3"] = np.zeros(n_rows)
    return block | {"volume_ratio": 1.0, "steps": 880 + n_whole, "member_steps": 880}


def use(monkeypatch, models):
    """Let all jobs draw their blocks from `Committee`s, by the name of the phase."""

    def run_member(context, *job, **keys):
        return member_block(models[context.store.phase.name], context, *job, **keys)

    def read_start(store, state, member, plain=member_run.read_member_start):
        """Pretend that a state has kept frames."""
        if store.phase.has_swaps_at(state.fraction):
            return plain(store, state, member)
        blocks = store.blocks(member_run.name_kind(member), state)
        return {} if any(not block["change"] for block in blocks) else {"packed_scaled": None}

    made_up_phases.use(monkeypatch, models)
    n_members = len(next(iter(models.values())).offsets(1000.0, 0.0, 0.5))
    facts = made_up_phases._runner.checked_facts(None) | {"n_members": n_members}
    monkeypatch.setattr(made_up_phases._runner, "checked_facts", lambda _: facts)
    monkeypatch.setattr(job_kinds, "run_member", run_member)
    for module in job_kinds, member_links:
        monkeypatch.setattr(module, "read_member_start", read_start)
