"""A job in the emptied box of another one gives the very block of a new box."""

from dataclasses import replace

import numpy as np
import pytest
from test_local_swaps import ALLOY, FCC, IONS, SALT, make_context

from quorum_md.lammps.box import Spares
from quorum_md.lammps.replica import Replica
from quorum_md.phases.sampling.box import Box
from quorum_md.phases.sampling.start import ideal_frame
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.system.grid import State

STATES = State(900.0, 0.0, 0.4), State(6000.0, 0.0, 0.0), State(700.0, 0.0, 1.0)
PAIRS = "pair_style morse 6.0\npair_coeff * * 0.34 1.36 2.87\npair_coeff 2 2 0.35 1.36 2.86\n"


@pytest.fixture
def opened(monkeypatch):
    """A list that gets an item for each new instance of LAMMPS."""
    instances = []

    def open_and_count(replica, inner=Replica.open):
        instances.append(replica.label)
        inner(replica)

    monkeypatch.setattr(Replica, "open", open_and_count)
    return instances


@pytest.mark.parametrize("script", [ALLOY, PAIRS], ids=["local swaps", "fix atom/swap"])
def test_no_block_depends_on_the_jobs_before_it(script, tmp_path, opened):
    """The second state melts."""
    context = make_context(tmp_path, script, FCC)
    states = *STATES, STATES[0]
    expected = [run_state(context, state, 0, 100, None) for state in states]
    opened.clear()
    with Spares() as spares:
        found = [run_state(replace(context, spares=spares), x, 0, 100, None) for x in states]
    assert [bool(block["change"]) for block in found] == [False, True, False, False]
    np.testing.assert_equal(found, expected)
    assert len(opened) == 1


@pytest.mark.parametrize(
    ("script", "crystal", "command"), [(IONS, SALT, "thermo 0"), (ALLOY, FCC, "neighbor 2 bin")]
)
def test_a_box_that_cannot_be_restored_is_closed(script, crystal, command, tmp_path, opened):
    with Spares() as spares:
        context = replace(make_context(tmp_path, script, crystal), spares=spares)
        frame = ideal_frame(context, STATES[0], np.random.default_rng(0))
        opened.clear()
        for _ in range(2):
            with Box(context, "box", tmp_path / "log", frame) as box:
                box.do(command)
    assert len(opened) == 2
