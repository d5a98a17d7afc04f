"""A solid solution that is kept disordered beside an ordered phase."""

from pathlib import Path

import made_up_phases
import numpy as np
import pytest
from made_up_phases import K, diagram_of
from mpi4py import MPI
from test_phases_binary import regular
from test_phases_swaps import CHAINS, ISING, ORDERING_EV, SECOND_EV, chain_eV, ising

from quorum_md.lammps import stability
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.measurements import error_of, state_means
from quorum_md.phases.sampling import restraint
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State

COMPOUND = 'B2 = { structure = "cesiumchloride", formula = "CuAg" }'
STATE = State(400.0, 0.0, 0.45)


@pytest.fixture
def context(tmp_path, monkeypatch):
    """Ising chains, whose short-range order is taken for a superlattice."""
    state = "temperatures_K = [350, 400]"
    path = Path(ising(tmp_path, CHAINS, ORDERING_EV, state, "[run]\natoms = 100"))
    path.write_text(path.read_text().replace(ISING, f"{ISING}\n{COMPOUND}"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(stability, "ORDERED", 1.0)
    system = read_system(str(path))
    store = Store(system, system.phases[0])
    return JobContext(system, read_potential(system.file), store, MPI.COMM_WORLD)


def test_a_restraint_leaves_the_slope_and_the_vibrations_exact(context, monkeypatch):
    watch = stability.Watch(context.store.phase.atoms, False, context.store.phase.atoms.cell.array)
    monkeypatch.setattr(restraint, "_MOST_ORDER", 11.0)
    orders = []

    def record(self, enforce=restraint.OrderRestraint.enforce):
        before = self.box.look()[0]
        enforce(self)
        orders.append(
            [watch.measure_strongest_order(x.types) for x in (before, self.box.look()[0])]
        )

    monkeypatch.setattr(restraint.OrderRestraint, "enforce", record)
    block = run_state(context, STATE, 0, 2000, None)
    proposed, kept = np.transpose(orders[-200:])
    assert block["is_restrained"] and kept.max() <= 11 and np.sum(proposed > 11) > 5
    means = state_means(context.store.phase, STATE, [block], False)
    x = means.state.fraction
    exact_eV = SECOND_EV + (chain_eV(400, x + 1e-4) - chain_eV(400, x - 1e-4)) / 2e-4
    slope = means.means[0]
    assert abs(slope.value_eV - exact_eV) < 3.5 * error_of(slope, [slope]) < 0.5 * K * 400
    assert abs(block["virial_eV"].mean()) < 0.05 * 3 * len(block["types"]) * K * 400


def test_a_solution_ends_if_it_presses_hard_or_has_no_compound_nearby(context, monkeypatch):
    assert (
        run_state(context, STATE._replace(fraction=0.3), 0, 300, None)["change"] == stability.ORDERS
    )
    monkeypatch.setattr(restraint, "_MOST_ORDER", 4.0)
    assert run_state(context, STATE, 0, 300, None)["change"] == stability.ORDERS


def test_results_near_a_restrained_state_are_doubtful(tmp_path, monkeypatch):
    def mark(model, context, state, *job, plain=made_up_phases.state_block):
        return plain(model, context, state, *job) | {"is_restrained": state.fraction == 0.5}

    monkeypatch.setattr(made_up_phases, "state_block", mark)
    made_up_phases.use_in_memory(monkeypatch, {"fcc": regular(0.0)})
    phase = 'fcc = { structure = "fcc", formula = "CuAg", fractions = [0, 1] }'
    diagram = diagram_of(tmp_path, phase, "temperatures_K = [900, 1000]", "")
    kinds = [diagram.free_energy("fcc", 950, fraction=x).reason_kinds for x in (0.2, 0.5)]
    assert kinds == [[], ["orders"]]
