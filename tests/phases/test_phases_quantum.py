"""Quantum nuclei in `quorum phases`, against the exact harmonic crystal.

Most tests draw the blocks from the closed forms of harmonic ring polymers. The last ones run i-PI.
"""

import json
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import made_up_phases
import numpy as np
import pytest
from ase.build import bulk
from harmonic_crystal import HBAR2, SCRIPT, box, quanta_eV, quantum_part_eV
from made_up_phases import Alone, K, Model, correlated, diagram_of, rms, use, write
from mpi4py import MPI
from scipy.optimize import brentq
from test_phases_lammps import FCC
from test_phases_lammps import write as write_for_lammps

import hangs
from quorum_md.cli import main
from quorum_md.diagram.nuclei import NUCLEI
from quorum_md.diagram.surface import Stencil, make_states
from quorum_md.errors import QuorumError
from quorum_md.lammps.stability import MELTS
from quorum_md.phases import analyse, run
from quorum_md.phases.output.additions import nuclei_numbers
from quorum_md.phases.output.report import lines, shortfalls, status
from quorum_md.phases.planning import job_kinds

COPPER = 'fcc = { structure = "fcc", formula = "Cu" }'
TWO = COPPER + '\nmelt = { melt = "Cu" }'
PATHS, FIRST = '\nnuclei = "path-integrals"', '\nnuclei = "first-order"'
MODELS = {"fcc": Model(lambda *_: 0.0), "melt": Model(lambda T, *_: 0.03 * (1 - T / 100))}
SOFTER = {"fcc": 1.0, "melt": 0.9}  # factor on all frequencies
QUANTA_EV = quanta_eV(63.546)
OFFSETS_EV = np.array([-2e-3, 0.5e-3, 1.5e-3])


def exact_eV(name, kelvins, mass_Da=63.546):
    return quantum_part_eV(mass_Da / SOFTER[name] ** 2, kelvins)


def state_block(context, state, number, n_steps, start):
    phase, rows = context.store.phase, n_steps // 10
    block = made_up_phases.state_block(MODELS[phase.name], context, state, number, n_steps)
    mean = K * state[0] * 63.546 / HBAR2 * ((SOFTER[phase.name] * QUANTA_EV) ** 2).sum() / 32
    noise = correlated(context.generator("forces", state, number), rows)
    block["square_forces"] = np.outer(phase.n_atoms * mean * (1 + 0.06 * noise), [1, 0])
    frame = {"scaled": np.zeros((phase.n_atoms, 3)), "types": np.ones(phase.n_atoms, dtype=int)}
    return block | frame | {"mean_cell_A": np.eye(3), "stiffness_eV_A2": 1.0}


def paths_block(context, state, number, n_steps, start, kind):
    """Rows whose means are sums over the normal modes of the ring polymers."""
    phase, n_beads, kT = context.store.phase, len(start["beads_A"]), K * state[0]
    squares = (
        (SOFTER[phase.name] * start["scale"] * QUANTA_EV) ** 2 * 63.546 / start["masses_Da"][0]
    )
    inner = (2 * n_beads * kT * np.sin(np.pi * np.arange(n_beads) / n_beads))[:, None] ** 2
    shares = squares / (squares + inner) * phase.n_atoms / 32
    generator, rows = context.generator(kind, state, number), n_steps // 4
    noise = 1 + 0.05 * correlated(generator, rows)
    return dict(start) | {
        "kinetic_eV": kT / 2 * shares[1:].sum() * noise,
        "square_forces_per_Da": kT / HBAR2 * (shares * squares).sum() * noise,
        "gaps_eV": phase.n_atoms * OFFSETS_EV + 1e-3 * correlated(generator, rows, 3),
        "outside_share": 0.0,
        **{"change": "", "outside": "", "steps": n_steps * n_beads, "recorded_steps": n_steps},
    }


@pytest.fixture
def drawn(monkeypatch):
    use(monkeypatch, MODELS)
    monkeypatch.setattr(job_kinds, "run_state", state_block)
    monkeypatch.setattr(job_kinds, "run_paths", paths_block)


def added_eV(diagram, kelvins):
    """The term of the nuclei in the first phase, and its error without the time step's."""
    term, states = diagram.fitted.fits[0].nuclei.terms[NUCLEI], make_states(kelvins, 0, 0)
    return term(states), term.variance(Stencil.at(states)) ** 0.5


def melting_K(order):
    """The exact transition, with all orders (0) or the first (1)."""
    return brentq(
        lambda T: 0.03 * (1 - T / 100) + exact_eV("melt", T)[order] - exact_eV("fcc", T)[order],
        70,
        120,
    )


@pytest.mark.slow
@pytest.mark.parametrize(("nuclei", "order"), [(PATHS, 0), (FIRST, 1)], ids=["paths", "first"])
def test_addition_has_true_errors_between_its_states(drawn, tmp_path, nuclei, order):
    kelvins, scores = np.array([100.0, 113.0, 125.0]), []
    for seed in range(10):
        state, more = f"temperatures_K = [100, 125]{nuclei}", f"[run]\nseed = {seed}"
        values, errors = added_eV(diagram_of(tmp_path / str(seed), COPPER, state, more), kelvins)
        scores += [*(values - exact_eV("fcc", kelvins)[order]) / errors]
        assert (errors < 0.012 * values).all()
    assert 0.6 < rms(scores) < 1.4


@pytest.mark.parametrize("kelvin", [12, 30, 80, 300, 1000])
def test_nodes_and_beads_leave_less_than_is_allowed_for(drawn, monkeypatch, tmp_path, kelvin):
    """ħω/kT is 31 to 0.37. Without the term for the beads the result would be 1 to 6 % too low."""
    monkeypatch.setitem(globals(), "correlated", lambda _, *shape: np.zeros(shape))
    diagram = diagram_of(tmp_path, COPPER, f"temperatures_K = {kelvin}{PATHS}")
    assert added_eV(diagram, kelvin)[0] == pytest.approx(exact_eV("fcc", kelvin)[0], rel=1e-3)


@pytest.mark.parametrize("kelvin", [80, 150, 400, 1200])
def test_estimate_of_the_higher_orders_is_right(drawn, tmp_path, kelvin):
    diagram = diagram_of(tmp_path, COPPER, f"temperatures_K = {kelvin}{FIRST}")
    whole_eV, first_eV = exact_eV("fcc", kelvin)
    estimate_eV = diagram.fitted.fits[0].nuclei.oscillators.estimate_higher_orders_eV(
        make_states(kelvin, 0, 0)
    )
    assert estimate_eV == pytest.approx(whole_eV - first_eV, rel=0.12)
    found = diagram.free_energy("fcc", kelvin)
    missed = (first_eV - whole_eV) / found.sampling_error
    assert found.verdict == ("invalid" if missed > 4 else "doubtful" if missed > 0.4 else "ok")
    assert found.verdict == "ok" or 'nuclei = "path-integrals"' in found.reasons[0]
    assert (found.verdict == "invalid") == (kelvin == 80)


@pytest.mark.slow
def test_one_folder_serves_all_three_kinds_of_nuclei(drawn, tmp_path, capsys):
    state, more = "temperatures_K = [80, 110]", "[goal]\nerror_K = 0.3"
    classical = diagram_of(tmp_path, TWO, state, more)
    told = re.search(r"would move fcc → melt by (\S+) K", "\n".join(lines(classical.fitted)))
    assert float(told[1]) == pytest.approx(melting_K(1) - 100, rel=0.15)
    kept = {x: x.read_bytes() for x in tmp_path.glob("phases/*/*/*.npz")}
    for nuclei, order in ((FIRST, 1), (PATHS, 0)):
        path = write(tmp_path, TWO, state + nuclei, more)
        if nuclei == PATHS:
            assert "Some path integrals have not run" in status(analyse(path).fitted)[-1]
            assert analyse(path).transitions[0].verdict == "invalid"
        assert run(path, Alone()) == 0
        (found,) = (diagram := analyse(path)).transitions
        assert abs(found.mean - melting_K(order)) < 3 * found.sampling_error < 0.9
        assert ("quantum_orders" in found.reason_kinds) == (nuclei == FIRST)
        assert not shortfalls(diagram.fitted)
    assert all(x.read_bytes() == content for x, content in kept.items())
    assert main(["phases", path, "--analyse", "--json", "--plot", str(tmp_path / "a.png")]) == 0
    numbers = json.loads(capsys.readouterr().out)["nuclei"]
    assert numbers["transition_shifts"] == pytest.approx([melting_K(0) - 100], rel=0.15)
    first = numbers["phases"]["fcc"][0]
    assert first["added_eV"] == pytest.approx(exact_eV("fcc", first["temperature_K"])[0], rel=0.01)


def test_small_shift_of_a_transition_is_not_told(drawn, monkeypatch, tmp_path):
    monkeypatch.setitem(SOFTER, "melt", 1.0)
    diagram = diagram_of(tmp_path, TWO, "temperatures_K = [80, 110]", "[goal]\nerror_K = 2")
    assert diagram.transitions
    assert "quantum" not in "".join(lines(diagram.fitted))


def test_members_have_the_gaps_of_the_ring_polymers(drawn, monkeypatch, tmp_path):
    monkeypatch.setitem(MODELS, "fcc", Model(lambda *_: 0.0, offsets=lambda *_: OFFSETS_EV / 2))
    for nuclei, factor in ((FIRST, 0.5), (PATHS, 1.0)):
        diagram = diagram_of(tmp_path, COPPER, f"temperatures_K = [100, 125]{nuclei}")
        found = diagram.free_energy("fcc", 110)
        assert found.members - found.mean == pytest.approx(factor * OFFSETS_EV, abs=1e-5)
        assert ("the model error is the classical" in "".join(lines(diagram.fitted))) == (
            nuclei == FIRST
        )


@pytest.mark.parametrize("melts_K", [115, 0])
def test_phase_that_quantum_nuclei_melt_is_told(drawn, monkeypatch, tmp_path, melts_K):
    def melting(context, state, *others, kind):
        if state[0] > melts_K:
            return {"change": MELTS, "steps": 100}
        return paths_block(context, state, *others, kind)

    monkeypatch.setattr(job_kinds, "run_paths", melting)
    diagram = diagram_of(tmp_path, COPPER, f"temperatures_K = [100, 125]{PATHS}")
    verdicts = [diagram.free_energy("fcc", kelvin).verdict for kelvin in (100, 125)]
    assert verdicts == (["ok", "doubtful"] if melts_K else ["invalid", "invalid"])
    assert ("has no path integrals" in "".join(map(str, shortfalls(diagram.fitted)))) == (
        not melts_K
    )


def test_state_that_needs_too_many_beads_is_told(drawn, tmp_path):
    diagram = diagram_of(tmp_path, COPPER, f"temperatures_K = 2{PATHS}")
    assert "and 256 are the most" in str(shortfalls(diagram.fitted)[0])


@pytest.mark.parametrize(
    ("state", "potential", "named"),
    [
        ('nuclei = "quantum"', "", "path-integrals"),
        ("", "masses_Da = [36, 40]", 'give elements = ["Ar"]'),
        ("", "masses_Da = [0]", "0.1 to 10000 Da"),
    ],
)
def test_bad_nuclei_start_no_run(tmp_path, state, potential, named):
    path = write_for_lammps(tmp_path, SCRIPT, f"temperatures_K = 40\n{state}", FCC, "", potential)
    with pytest.raises(QuorumError, match=re.escape(named)):
        run(path, MPI.COMM_WORLD)
    assert not (tmp_path / "phases").exists()


def score(diagram, masses_Da, order=0):
    """The error of the addition at 40 K, over the one that is stated."""
    (found,) = nuclei_numbers(diagram.fitted)["phases"]["fcc"]
    assert found["sampling_error_eV"] < 0.015 * found["added_eV"]
    return (found["added_eV"] - quantum_part_eV(masses_Da, 40)[order]) / found["sampling_error_eV"]


@pytest.mark.slow
def test_isotopes_of_a_harmonic_crystal_share_their_classical_runs(tmp_path):
    def path_of(nuclei, script="", potential=""):
        state, more = f"temperatures_K = 40{nuclei}", "[run]\natoms = 32"
        return write_for_lammps(tmp_path, SCRIPT + script, state, FCC, more, potential)

    assert run(path := path_of(FIRST, "mass 1 300"), MPI.COMM_WORLD) == 0
    assert abs(score(analyse(path), 300, order=1)) < 3
    kept = sorted(tmp_path.glob("phases/fcc/*/*.npz"))
    with pytest.raises(QuorumError, match="other masses"):
        analyse(path := path_of(PATHS, potential="masses_Da = [900]"))
    assert run(path, MPI.COMM_WORLD) == 0
    assert abs(score(analyse(path), 900)) < 3 < abs(score(analyse(path), 900, order=1))
    assert sorted(x for x in tmp_path.glob("phases/fcc/*/*.npz") if "paths" not in str(x)) == kept


@pytest.mark.slow
def test_path_integrals_of_a_harmonic_crystal_have_true_errors(tmp_path):
    scores = []
    for seed in range(8):
        state, more = f"temperatures_K = 40{PATHS}", f"[run]\natoms = 32\nseed = {seed}"
        path = write_for_lammps(tmp_path / str(seed), SCRIPT + "mass 1 400", state, FCC, more)
        assert run(path, MPI.COMM_WORLD) == 0
        scores.append(score(analyse(path), 400))
    assert 0.5 < rms(scores) < 1.5
    assert abs(np.mean(scores)) < 3 / len(scores) ** 0.5


@pytest.mark.slow
def test_compound_of_two_masses_with_free_edges_on_two_ranks_after_a_stop(tmp_path):
    crystal = box()[:4]
    crystal.set_cell(crystal.cell / 2)
    crystal.symbols[:2] = "Kr"
    crystal.write(tmp_path / "cell.xyz")
    path = write_for_lammps(
        tmp_path,
        SCRIPT,
        f"temperatures_K = 40{PATHS}",
        'fcc = { file = "cell.xyz" }',
        "[run]\natoms = 32",
        'elements = ["Ar", "Kr"]\nmasses_Da = [200, 2000]\nranks_per_job = 2',
    )
    programs = Path(sys.executable).parent
    command = [programs / "mpiexec", "-n", "2", programs / "quorum", "phases", path]
    child = subprocess.Popen(command)
    while child.poll() is None and not any(tmp_path.glob("phases/fcc/paths-*/*.npz")):
        time.sleep(0.01)
    child.send_signal(signal.SIGUSR1)
    hangs.communicate(child, timeout=300)
    assert child.returncode == 3
    assert hangs.run(command, timeout=900, check=False).returncode == 0
    diagram = analyse(path)
    assert diagram.fitted.system.phases[0].freedom == "edges"
    assert abs(score(diagram, [2000, 2000, 200, 200] * 8)) < 3


@pytest.mark.slow
@pytest.mark.parametrize("freedom", ["all", "fixed"])
def test_ring_polymers_in_a_skew_cell_and_at_a_fixed_volume(tmp_path, freedom):
    cell = bulk("Ar", "fcc", a=3 * 2**0.5)
    if freedom == "all":  # without a symmetry; it relaxes to the cubic crystal
        strain = np.array([[1, 0.3, 0.5], [0.3, -1, 0.7], [0.5, 0.7, 0]]) / 100
        cell.set_cell(cell.cell @ (np.eye(3) + strain), scale_atoms=True)
    cell.write(tmp_path / "cell.xyz")
    state = f"temperatures_K = 40{PATHS}"
    state += f"\nvolume_A3 = {27 / 2**0.5}" if freedom == "fixed" else ""
    scores = []
    for seed in range(1, 5):
        (folder := tmp_path / str(seed)).mkdir()
        phases, more = 'fcc = { file = "../cell.xyz" }', f"[run]\natoms = 27\nseed = {seed}"
        path = write_for_lammps(folder, SCRIPT + "mass 1 600", state, phases, more)
        assert run(path, MPI.COMM_WORLD) == 0
        diagram = analyse(path)
        assert diagram.fitted.system.phases[0].freedom == freedom
        scores.append(score(diagram, 600))
    assert abs(sum(scores)) / 2 < 3 and rms(scores) < 2
