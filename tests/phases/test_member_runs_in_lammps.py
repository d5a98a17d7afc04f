"""Members of every kind of committee run by themselves in LAMMPS.

The two members are one Morse potential in other units. At temperatures in the ratio of their
depths, their G/kT therefore differ by exactly 3 ln of the ratio of their lengths.
"""

import numpy as np
import pytest
from mpi4py import MPI

from morse_members import read_counts, write_members
from quorum_md.cli import main
from quorum_md.lammps import plugin
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.execution.runner import LammpsRunner
from quorum_md.phases.fit.link.member_estimate import estimate_member
from quorum_md.phases.planning.jobs import Job
from quorum_md.phases.sampling import member_run
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State
from toy_models import LennardJones, export

DEEPER = 1.15
LONGER = DEEPER ** (1 / 3)  # so that the members also correspond at one pressure
FIRST = np.array([0.32, 1.95, 2.54, 4.7])
ROWS = np.array([FIRST, FIRST * [DEEPER, 1 / LONGER, LONGER, LONGER]])
COPPER = 'structure = "fcc", formula = "Cu", lattice_A = 3.65'
ALLOY = 'structure = "fcc", formula = "CuNi", lattice_A = 3.65, fractions = [0, 1]'
INPUT = """[potential]
{}
[state]
temperatures_K = [900, 1100]
pressure_GPa = 3
[phases]
fcc = {{ {} }}
[run]
atoms = 108
"""


def write_script(folder, is_alloy=False):
    """Write the members with a shared term that no atom feels; nickel is a little larger."""
    styles = "".join(f" 0.5 morse {row[3]}" for row in ROWS)
    lines = [f"pair_style hybrid/scaled{styles} 1.0 soft 1.0", "pair_coeff * * soft 5.0"]
    for k, row in enumerate(ROWS, 1):
        lines.append(f"pair_coeff * * morse {k} {' '.join(map(str, row))}")
        if is_alloy:
            lines.append(f"pair_coeff 2 2 morse {k} {' '.join(map(str, row * [0.95, 1, 1.03, 1]))}")
    (folder / "in.committee").write_text("\n".join([*lines, "pair_modify shift yes", ""]))


def link_both(folder, keys, phase=COPPER, fraction=0.0):
    """Return the blocks of both members, which are linked to one state."""
    (folder / "phases.toml").write_text(INPUT.format(keys, phase))
    system = read_system(str(folder / "phases.toml"))
    store = Store(system, system.phases[0])
    context = JobContext(system, read_potential(system.file), store, MPI.COMM_SELF)
    runner = LammpsRunner()
    facts = runner.check_phase(context)
    state = State(1000.0, 3.0, fraction)
    store.write("state", state, 0, run_state(context, state, 0, 400, None))
    (folder / "counts").write_text("")
    jobs = (
        Job("fcc", f"member-{k}", state, 0, (300,), 0, member=k, member_K=930.0 * DEEPER**k)
        for k in range(2)
    )
    return [block for job in jobs for block in runner.run_job(context, job, facts)]


def check_exact_difference(blocks):
    assert [block["change"] for block in blocks] == ["", ""]
    first, second = (estimate_member(block, 108) for block in blocks)
    error = np.hypot(first.difference.error, second.difference.error)
    assert not (first.fault or second.fault) and error < 0.012
    assert second.difference.value - first.difference.value == pytest.approx(
        -3 * np.log(LONGER), abs=3 * error
    )
    volumes_A3 = [block["volume_A3"].mean() for block in blocks]
    assert volumes_A3[1] / volumes_A3[0] == pytest.approx(DEEPER, rel=0.005)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_members(tmp_path, ROWS)
    write_script(tmp_path)
    return tmp_path


def test_parts_of_a_script(folder):
    blocks = link_both(folder, 'script = "in.committee"')
    check_exact_difference(blocks)
    assert [block["steps"] - block["member_steps"] for block in blocks] == [51, 51]


@pytest.mark.slow
def test_a_solid_solution_keeps_its_composition_and_swaps_its_atoms(folder):
    write_script(folder, is_alloy=True)
    blocks = link_both(folder, 'script = "in.committee"\nelements = ["Cu", "Ni"]', ALLOY, 0.35)
    check_exact_difference(blocks)
    first, second = (block["types"] for block in blocks)
    assert first.sum() == second.sum() and np.mean(first != second) > 0.25
    assert blocks[0]["fixed_fraction"] == pytest.approx(0.35, abs=0.05)


@pytest.mark.slow
@pytest.mark.parametrize(
    "keys", ["", "driven_by = 0", 'driven_by = "script"\nscript = "in.potential"']
)
def test_members_in_python_run_without_each_other(keys, folder):
    plugin.build()
    blocks = link_both(folder, f'model = "members.py"\n{keys}')
    check_exact_difference(blocks)
    assert read_counts(folder)["1"] < blocks[1]["member_steps"] + 120


@pytest.mark.slow
def test_members_in_one_imported_file(folder):
    plugin.build()
    for k in range(2):
        model = LennardJones(2.28 * LONGER**k, 0.17 * DEEPER**k, 4.6 * LONGER**k, [1.0])
        export(model, folder / f"seed{k}.pt", [29], 4.6 * LONGER**k, ensemble=False)
    assert main(["import", "seed0.pt", "seed1.pt", "-o", "both.pt"]) == 0
    check_exact_difference(link_both(folder, 'model = "both.pt"'))


def test_a_member_that_is_another_potential_by_itself_fails(folder, monkeypatch):
    def isolate_other(context, member, place, plain=member_run.isolate_member):
        return plain(context, 1 - member, place)

    monkeypatch.setattr(member_run, "isolate_member", isolate_other)
    blocks = link_both(folder, 'script = "in.committee"')
    assert [block["change"].kind for block in blocks] == ["run_fails"] * 2
    assert "in the committee" in str(blocks[0]["change"])
