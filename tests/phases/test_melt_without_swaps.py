"""Molten solutions at fixed compositions, and potentials whose unlike pairs LAMMPS mixes."""

import made_up_phases
import numpy as np
import pytest
from scipy.optimize import brentq
from test_local_swaps import make_context
from test_phases_lammps import diagram_of

from quorum_md.base.reasons import kind_of
from quorum_md.diagram.bases import Polynomials
from quorum_md.diagram.surface import FRACTION, Stencil, fit_surface, make_states
from quorum_md.lammps.box import Frame
from quorum_md.phases import analyse
from quorum_md.phases.blocks.store import unpack_frames
from quorum_md.phases.fit import free_energy
from quorum_md.phases.fit.measurements import state_means
from quorum_md.phases.planning import job_kinds
from quorum_md.phases.sampling import anchor_run
from quorum_md.phases.sampling.anchor_run import anchor_start, energy_at, scaled_box
from quorum_md.phases.sampling.checks import checked_facts
from quorum_md.phases.sampling.lengths import FULL_STEPS
from quorum_md.phases.sampling.start import has_cavity, ideal_frame
from quorum_md.phases.sampling.state_dynamics import has_fluctuated
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.system.grid import State

KOB_ANDERSEN = """pair_style lj/cut 5.5
pair_coeff 1 1 0.10 2.2 5.5
pair_coeff 1 2 0.15 1.76 4.4
pair_coeff 2 2 0.05 1.936 4.84
pair_modify shift yes
"""
MELT = 'melt = "CuNi"'
CRYSTAL_AND_MELT = """fcc = { structure = "fcc", formula = "Cu" }
melt = { melt = "CuAg", fractions = [0.05, 0.35] }"""


def test_a_melt_whose_swaps_fail_keeps_its_state(tmp_path):
    context = make_context(tmp_path, KOB_ANDERSEN.replace("1.76", "1.5"), MELT)
    phase = context.store.phase
    state = State(1800, 15.0, 0.1)
    first = run_state(context, state, 0, 300, None)
    blocks = [first, run_state(context, state, 1, 300, first)]
    exact = round(0.1 * phase.n_atoms) / phase.n_atoms
    assert [np.mean(x["types"] == 2) for x in blocks] == [exact, exact] != [0.1, 0.1]
    means = state_means(phase, state, blocks, False)
    assert [x.kind for x in means.means] == ["enthalpy"]
    assert means.state.fraction == anchor_start(context, state, blocks)["state"][2] == exact


def test_a_cooled_melt_does_not_inherit_a_bubble(tmp_path):
    """One in molten aluminium outlasted 3000 steps, and nearly doubled its volume of melting."""
    context = make_context(tmp_path, KOB_ANDERSEN, MELT)
    hot = run_state(context, State(2400, 15.0, 0.0), 0, 300, None)
    offsets = (hot["scaled"] % 1 - 0.5) @ hot["cell_A"]
    distances_A = np.linalg.norm(offsets, axis=1, keepdims=True)
    offsets *= np.cbrt(distances_A**3 + 3.0**3) / distances_A
    cell_A = 1.06 * hot["cell_A"]
    bubble = hot | {"cell_A": cell_A, "scaled": offsets @ np.linalg.inv(cell_A) + 0.5}
    assert has_cavity(Frame.last_of(bubble)) and not has_cavity(Frame.last_of(hot))
    fresh, cooled, from_bubble = (
        run_state(context, State(2000, 15.0, 0.0), 0, 300, start) for start in (None, hot, bubble)
    )
    assert from_bubble["volume_A3"] == pytest.approx(fresh["volume_A3"])
    assert cooled["volume_A3"] != pytest.approx(fresh["volume_A3"])


def test_each_direct_cycle_begins_with_another_frame(tmp_path, monkeypatch):
    """Swaps have changed the elements between the frames, but all cycles need one composition."""
    context = make_context(tmp_path, KOB_ANDERSEN, MELT)
    state = State(3000, 15.0, 0.5)
    first = run_state(context, state, 0, 400, None)
    context.store.write("state", state, 0, first)
    start = anchor_start(context, state, [first])
    begun = []

    def note_frame(box, frame, *_):
        begun.append(frame)
        return {"change": ""}

    monkeypatch.setattr(anchor_run, "switch", note_frame)
    for number in range(4):
        anchor_run.run_anchor(context, state, number, 100, start)
    kept = {np.sort(x.scaled, axis=None).tobytes(): x for x in unpack_frames(first)}
    assert len({x.types.sum() for x in kept.values()}) > 1
    for frame in begun:
        source = kept.pop(np.sort(frame.scaled, axis=None).tobytes())
        types = dict(zip(map(tuple, source.scaled), source.types, strict=True))
        n_changed = np.sum(frame.types != [types[tuple(x)] for x in frame.scaled])
        assert n_changed == abs(source.types.sum() - frame.types.sum())
        assert (frame.types == start["types"]).all() and (frame.cell_A == start["cell_A"]).all()


def test_the_error_covers_an_excess_of_unknown_degree(monkeypatch, tmp_path):
    """The excess has a dip near one composition, as that of a melt with associates."""
    model = made_up_phases.Model(
        lambda T, P, x: -3.5 - x * (1 - x) * (0.5 + 0.2 * np.exp(-(((x - 0.4) / 0.3) ** 2)))
    )

    def run_fixed(context, state, number, n_steps, _):
        return made_up_phases.state_block(model, context, state, number, n_steps, has_swaps=False)

    made_up_phases.use_in_memory(monkeypatch, {"melt": model})
    monkeypatch.setattr(job_kinds, "run_state", run_fixed)
    scores = []
    for seed in range(5):
        melt = 'melt = { melt = "CuAg", fractions = [0, 1] }'
        diagram = made_up_phases.diagram_of(
            tmp_path / str(seed), melt, "temperatures_K = [1100, 1280]", f"[run]\nseed = {seed}"
        )
        fit = diagram.fitted.fits[0]
        for x in (0.15, 0.28, 0.42, 0.58, 0.72):  # between the columns
            found = diagram.gibbs("melt", 1200, fraction=x)
            state = np.array([1200, 0, x])
            analytic = fit.free_energy.analytic
            of_momenta_eV = analytic(state) - analytic.compute_configurational_eV(state)
            exact_eV = model.g(fit.runs.phase, *state) + of_momenta_eV
            assert found.verdict == "ok" and found.sampling_error < 0.002
            scores.append((found.mean - exact_eV) / found.sampling_error)
    assert 0.5 < made_up_phases.rms(scores) < 1.4


@pytest.mark.slow
def test_a_liquidus_without_swaps_has_close_columns_and_a_true_error(monkeypatch, tmp_path):
    """The excess is the cubic through the free energies of the melt of Kob and Andersen."""
    excess_eV = np.polynomial.Polynomial([0, -1.035, -0.195, 1.187])
    entropy_eV_K = 1.2 * made_up_phases.K
    melt = made_up_phases.Model(
        lambda T, P, x: -3.5 + entropy_eV_K * (1500 - T) + excess_eV(x), friction_eV=4.0
    )

    def run_fixed(context, state, number, n_steps, _):
        model = models[context.store.phase.name]
        return made_up_phases.state_block(model, context, state, number, n_steps, has_swaps=False)

    def drive_eV(x):
        of_mixing_eV = made_up_phases.K * 1200 * np.log(1 - x)
        return 300 * entropy_eV_K + of_mixing_eV + excess_eV(x) - x * excess_eV.deriv()(x)

    models = {"fcc": made_up_phases.Model(lambda T, P, x: -3.5), "melt": melt}
    made_up_phases.use_in_memory(monkeypatch, models)
    monkeypatch.setattr(job_kinds, "run_state", run_fixed)
    scores = []
    for seed in range(12):
        state, more = "temperatures_K = [1190, 1380]", f"[run]\nseed = {seed}"
        diagram = made_up_phases.diagram_of(tmp_path / str(seed), CRYSTAL_AND_MELT, state, more)
        found = diagram.tie_lines(1200)[0].fractions[1]
        scores.append((found.mean - brentq(drive_eV, 0.05, 0.35)) / found.sampling_error)
        assert found.sampling_error < 0.012
        runs = diagram.fitted.get_runs("melt")
        assert {x.fraction for x in runs.anchors} == {0.05, 0.1, 0.15, 0.2, 0.275, 0.35}
        assert min(x.n_periods for x in runs.anchors.values()) >= 4
    assert 0.5 < made_up_phases.rms(scores) < 1.4


def test_averaged_priors_cover_a_roughness_that_few_values_hide():
    """Each curve is drawn from one of the priors, and known at five points with an error of 1."""
    rng = np.random.default_rng(0)
    basis = Polynomials((1000, 0, 0.05), (1000, 0, 0.35), (0, 0, 8))
    rows = basis(make_states(1000, 0, np.linspace(0.05, 0.35, 5)))
    slope = Stencil.at(make_states(1000, 0, 0.2)).differentiate(FRACTION)
    rates = 0.1, 0.2, 0.35, 0.6

    def compute_widths(rate):
        return 10 * rate ** basis.orders[:, FRACTION]

    scores = {True: [], False: []}
    for rate in rng.choice(rates, 1000):
        exact = rng.normal(0, compute_widths(rate))
        values = rng.normal(rows @ exact)
        for is_averaged, own in scores.items():
            fit = fit_surface(
                basis, rows, values, compute_widths, [rates], lambda x: [x], is_averaged
            )
            miss = slope.apply(fit.surface) - slope.apply(basis) @ exact
            own.append(miss / np.sqrt(fit.surface.variance(slope)))
    assert made_up_phases.rms(scores[True]) == pytest.approx(1, abs=0.1)
    assert made_up_phases.rms(scores[False]) > 1.3


@pytest.mark.parametrize("has_swaps", [True, False])
def test_only_a_melt_without_swaps_averages_its_priors(monkeypatch, tmp_path, has_swaps):
    models = {
        "fcc": made_up_phases.Model(lambda T, P, x: -3.5),
        "melt": made_up_phases.Model(lambda T, P, x: -3.35 - 1e-4 * T - 0.3 * x * (1 - x)),
    }
    choices = set()

    def run_state(context, state, number, n_steps, _):
        model = models[context.store.phase.name]
        return made_up_phases.state_block(model, context, state, number, n_steps, has_swaps)

    def note_choice(*arguments, averages_priors=False):
        choices.add(averages_priors)
        return fit_surface(*arguments, averages_priors=averages_priors)

    made_up_phases.use_in_memory(monkeypatch, models)
    monkeypatch.setattr(job_kinds, "run_state", run_state)
    made_up_phases.diagram_of(tmp_path, CRYSTAL_AND_MELT, "temperatures_K = [1190, 1380]")
    monkeypatch.setattr(free_energy, "fit_surface", note_choice)
    assert analyse(tmp_path / "phases.toml").phases
    assert choices == {False, not has_swaps}  # the crystal never does


def test_one_state_with_swaps_spares_a_column_its_reference_state(monkeypatch, tmp_path):
    model = made_up_phases.Model(lambda T, P, x: -3.5 - 0.3 * x * (1 - x))

    def run_state(context, state, number, n_steps, _):
        has_swaps = state.temperature_K > 1150 or state.fraction != 0.03
        return made_up_phases.state_block(model, context, state, number, n_steps, has_swaps)

    made_up_phases.use_in_memory(monkeypatch, {"melt": model})
    monkeypatch.setattr(job_kinds, "run_state", run_state)
    melt = 'melt = { melt = "CuAg", fractions = [0, 1] }'
    diagram = made_up_phases.diagram_of(tmp_path, melt, "temperatures_K = [1100, 1280]")
    assert {x.fraction for x in diagram.fitted.get_runs("melt").anchors} == {0, 0.5, 1}


def test_a_composition_that_only_drifts_has_not_fluctuated():
    assert not has_fluctuated(np.array([49, 48, 49, 50, 51, 53, 54, 55]) / 200)
    assert has_fluctuated(np.array([49, 48, 49, 50, 49, 50, 49]) / 200)


def test_a_glass_is_given_up_before_its_patience_ends(tmp_path):
    context = make_context(tmp_path, KOB_ANDERSEN, MELT)
    hot = run_state(context, State(1800, 15.0, 0.2), 0, 300, None)
    cold = run_state(context, State(100, 15.0, 0.2), 0, 300, hot)
    assert kind_of(cold["change"]) == "does_not_flow" and cold["steps"] <= FULL_STEPS + 2 * 300


@pytest.mark.slow
def test_the_liquidus_of_kob_and_andersen(tmp_path):
    """Pedersen et al., Phys. Rev. Lett. 120, 165501, have x = 0.2 at T* = 1.028 and P* = 10.19."""
    phases = 'fcc = { structure = "fcc", formula = "Ni" }\n'
    phases += 'melt = { melt = "NiP", fractions = [0.05, 0.35] }'
    state = "pressure_GPa = 15.3326\ntemperatures_K = [1190, 1380]"
    diagram = diagram_of(tmp_path, KOB_ANDERSEN, state, phases, potential='elements = ["Ni", "P"]')
    assert diagram.fitted.get_runs("melt").lacks_slopes
    (line,) = diagram.tie_lines(1193)
    liquidus = line.fractions[1]
    assert abs(liquidus.mean - 0.2) < 2.5 * liquidus.sampling_error < 0.03
    # they take the crystal as pure, whose solubility our swaps cannot bound
    assert {*liquidus.reason_kinds} <= {"homogeneity_range"}


def test_mixed_pairs_have_the_reference_fluid_too(tmp_path):
    script = "pair_style lj/cut 5\npair_coeff 1 1 0.1 2.2\npair_coeff 2 2 0.4 2.2\n"
    found = []
    for unlike in ("", "pair_coeff 1 2 0.2 2.2\n"):
        context = make_context(tmp_path, script + unlike, MELT)
        frame = ideal_frame(context, State(800, 0, 0.5), np.random.default_rng(0))
        with scaled_box(context, "box", tmp_path / "log", frame, 800) as box:
            box.do("thermo_style custom step pe c_quorum_fluid")
            found.append(np.r_[energy_at(box, 0.5), box.energy_eV(), box.look()[1].ravel()])
    assert found[0] == pytest.approx(found[1], abs=1e-9)


def test_an_eam_of_one_file_for_each_element_is_accepted(tmp_path):
    script = "pair_style eam\npair_coeff 1 1 Cu_u3.eam\npair_coeff 2 2 Ni_u3.eam\n"
    assert 10 < checked_facts(make_context(tmp_path, script, MELT))["volume_at_rest_A3"] < 15
