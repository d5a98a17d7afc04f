"""Made-up phase diagrams are moved to a made-up DFT, whose own diagram has a closed form."""

import json
import re
import zlib
from dataclasses import replace
from itertools import product
from pathlib import Path

import made_up_phases
import numpy as np
import pytest
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read, write
from made_up_phases import K, Model, diagram_of, rms
from scipy.optimize import brentq, fsolve
from test_phases_binary import SOLUTIONS, eutectic, molten, potentials, regular

from described_keys import undescribed
from quorum_md import QuorumError
from quorum_md.cli import main
from quorum_md.figures import save
from quorum_md.units import EV_A3_GPA
from quorum_md.verification import correction, frames_of_phases, phase_cells, verify_transitions
from quorum_md.verification.boundaries import places_of_tie_lines
from quorum_md.verification.cells import UselessCells
from quorum_md.verification.correction import measure_deficits
from quorum_md.verification.frames import RunFrames
from quorum_md.verification.output import figure
from quorum_md.verification.phase_cells import SmallCells, small_starts
from quorum_md.verification.sample import Sample

FCC, BCC = (f'{x} = {{ structure = "{x}", formula = "Cu" }}\n' for x in ("fcc", "bcc"))
MELT = 'melt = { melt = "Cu" }\n'
MODELS = {
    "fcc": Model(lambda T, P, x: -3.5 + 0 * T),
    "bcc": Model(lambda T, P, x: -3.5 + 0.4 * K * (1500 - T) - 1.2e-3 * P),
    "melt": Model(lambda T, P, x: -3.5 + 1.2 * K * (1250 - T) + 3e-3 * P),
}
ZEROS_EV = {"Cu": -2911.3, "Ag": -4003.9}  # of the energy of DFT
NOISE_KT = 0.25


def drawn_sample(engine, cell, tell, most_runs):
    """Frames with random positions, which say their phase and state."""
    generator, frames = np.random.default_rng(cell.seed_offset), []
    for step in range(1, 61):
        frames.append(atoms := cell.atoms.copy())
        atoms.set_scaled_positions(generator.random((len(atoms), 3)))
        atoms.info = {"step": step, "phase": cell.name.split()[0]}
        atoms.info |= {"T": cell.temperature_K, "P": cell.pressure_GPa}
    steps = np.arange(1, 61)
    run = RunFrames(frames, 0 * steps, steps, steps * 0.618 % 1)
    return Sample(cell.name, run, 0.0 * steps, K * cell.temperature_K, None)


def ignore_deficits(cells, samples, n_points):
    """Drawn frames have no enthalpy to compare with that of the large runs."""
    return np.zeros((len(samples), 2)), np.zeros(len(samples))


@pytest.fixture
def use(monkeypatch, tmp_path):
    def state_block(model, context, *job, plain=made_up_phases.state_block):
        cell_A = context.store.phase.atoms.cell.array
        return plain(model, context, *job) | {"mean_cell_A": cell_A}

    monkeypatch.setattr(made_up_phases, "state_block", state_block)
    monkeypatch.setattr(phase_cells, "sample_of", drawn_sample)
    monkeypatch.setattr(correction, "measure_deficits", ignore_deficits)
    monkeypatch.chdir(tmp_path)
    return lambda models: made_up_phases.use(monkeypatch, models)


def dft(models, truths, seed=0):
    """A DFT with the free energies `truths`. A normal ΔV lowers them by its variance over 2kT."""

    def calculator(atoms):
        name, T, P = (atoms.info[key] for key in ("phase", "T", "P"))
        state = T, P, np.mean(atoms.symbols == "Ag")
        energy_eV = len(atoms) * (truths[name].excess(*state) - models[name].excess(*state))
        noise = np.random.default_rng([seed, zlib.crc32(atoms.positions.tobytes())]).normal()
        energy_eV += K * T * NOISE_KT * (noise + NOISE_KT / 2)
        energy_eV += sum(map(ZEROS_EV.get, atoms.symbols))
        return SinglePointCalculator(atoms, energy=energy_eV, forces=0 * atoms.positions)

    return calculator


def changed(models, **changes):
    """Models with a function added to each; all share a large one too."""

    def plus(model, change):
        def excess(T, P, x):
            return model.excess(T, P, x) + change(T, P, x) + 0.3 * K * T + 0.01 * np.sin(P)

        return Model(excess)

    return {name: plus(x, changes.get(name, lambda *_: 0)) for name, x in models.items()}


def gap(truths, first, second):
    return lambda T, P=0.0: truths[second].excess(T, P, 0) - truths[first].excess(T, P, 0)


def score(result, exact):
    return (result.mean - exact) / result.sampling_error


@pytest.mark.slow
def test_two_crystals_with_a_curved_difference(use, tmp_path):
    """The shift is 92 K; its first order would be 104 K."""
    curved = Model(lambda T, P, x: -3.5 + 0.5 * K * (1000 - T) - 6e-8 * (T - 1000) ** 2)
    models = {"fcc": MODELS["fcc"], "bcc": curved}
    truths, scores, of_shifts = changed(models, bcc=lambda *_: 0.0045), [], []
    exact_K = brentq(gap(truths, "fcc", "bcc"), 1000, 1200)
    use(models)
    for seed in range(2):
        more = f"[goal]\nerror_K = 3\n[run]\natoms = 4000\ntimestep_factor = 0.1\nseed = {seed}"
        diagram_of(tmp_path / str(seed), FCC + BCC, "temperatures_K = [850, 1250]", more)
        for draw in range(3):
            code, folder = dft(models, truths, 3 * seed + draw), f"{seed}/verify"
            found = verify_transitions(f"{seed}/phases.toml", code, folder=folder, n=50)
            result = found.results["fcc → bcc"]
            scores.append(score(result, exact_K))
            of_shifts.append(result.shift - (exact_K - 1000))
            assert result.verdict == "ok" and result.sampling_error < 7
    assert 0.4 < rms(scores) < 1.5 and abs(np.mean(of_shifts)) < 4


@pytest.mark.slow
def test_lines_and_their_triple_point(use, tmp_path, capsys):
    truths = changed(
        MODELS, melt=lambda T, P, x: 0.004 - 1e-4 * P**2, bcc=lambda T, P, x: -0.001 + 1e-4 * P
    )
    use(MODELS)
    state = "temperatures_K = [1100, 1700]\npressure_GPa = [0, 8]"
    diagram = diagram_of(
        tmp_path, FCC + BCC + MELT, state, "[run]\natoms = 4000\ntimestep_factor = 0.1"
    )
    assert main(["verify", "phases.toml", "-o", "check.extxyz"]) == 0
    assert "300 frames of 32 or 54 atoms" in capsys.readouterr().out  # five states of each phase
    found = verify_transitions("phases.toml", dft(MODELS, truths))
    *points, kelvin, pressure = found.results.values()
    scores, without = [], []
    for result in points:
        own = result.of_model
        between = gap(truths, *own.phases)
        along = {"K": lambda y: between(y, own.pressure_GPa)}  # noqa: B023
        along["GPa"] = lambda y: between(own.temperature_K, y)  # noqa: B023
        (exact,) = fsolve(along[own.unit], own.mean)
        scores.append(score(result, exact))
        without.append((own.mean - exact) / result.sampling_error)
    assert len(points) == len(diagram.transitions) > 10
    assert 0.3 < rms(scores) < 1.5 < 3 < rms(without)
    exact = fsolve(lambda y: [gap(truths, "fcc", x)(*y) for x in ("bcc", "melt")], [1400, 4])
    for result, value in zip((kelvin, pressure), exact, strict=True):
        assert abs(score(result, value)) < 3
    assert np.isnan(found.temperature_K) and len(found.lines) == 3
    save(figure(replace(found, results=dict([*found.results.items()][:-2]))), "lines.png")


def test_a_transition_along_the_pressure(use, tmp_path, monkeypatch):
    truths, cells = changed(MODELS, melt=lambda *_: 0.003), []
    monkeypatch.setattr(phase_cells, "sample_of", lambda *x: cells.append(x[1]) or drawn_sample(*x))
    use(MODELS)
    state = "temperatures_K = 1400\npressure_GPa = [0, 8]"
    diagram_of(tmp_path, FCC + MELT, state, "[run]\natoms = 1000\ntimestep_factor = 0.1")
    (result,) = verify_transitions("phases.toml", dft(MODELS, truths)).results.values()
    exact_GPa = brentq(lambda P: gap(truths, "fcc", "melt")(1400, P), 0, 8)
    assert abs(score(result, exact_GPa)) < 2.5 < -result.shift / result.sampling_error
    assert result.unit == "GPa"
    # a small melt counts as frozen if it lies kT/2 below the enthalpy of the large one
    P = cells[1].pressure_GPa
    enthalpy_eV = -3.5 + 1.2 * K * 1250 + 3e-3 * P + 1.5 * K * 1400 + 12 * P / EV_A3_GPA
    assert cells[1].limit_eV == pytest.approx(enthalpy_eV - K * 1400 / 2, abs=0.003)


@pytest.mark.parametrize(
    "state", ["[1200, 1400]\npressure_GPa = 2", "1400\npressure_GPa = [0, 8]"], ids=["T", "P"]
)
@pytest.mark.parametrize(("part", "verdict"), [(0.6, "ok"), (0.4, "doubtful")])
def test_error_of_small_melts_that_are_partly_frozen(
    use, tmp_path, monkeypatch, state, part, verdict
):
    """Each run is molten to another degree, and DFT raises the molten part by 4 meV per atom."""
    runs = np.arange(60) % 6
    degrees = part + (runs - 2.5) / 10

    def sample_of(engine, cell, *others):
        sample, n = drawn_sample(engine, cell, *others), len(cell.atoms)
        molten = degrees if cell.melt_K else 0 * degrees
        for atoms, degree in zip(sample.frames.structures, molten, strict=True):
            volume_A3 = n * (12 + degree * 3e-3 * EV_A3_GPA)
            atoms.set_cell(atoms.cell * (volume_A3 / atoms.get_volume()) ** (1 / 3))
        frames, energies_eV = replace(sample.frames, runs=runs), n * molten * 1.2 * K * 1250
        return replace(
            sample, frames=frames, energies_eV=energies_eV, pressure_GPa=cell.pressure_GPa
        )

    def code(atoms):
        degree = degrees[atoms.info["step"] - 1] if atoms.info["phase"] == "melt" else 0.0
        energy_eV = len(atoms) * degree * (1.2 * K * 1250 + 0.004)
        return SinglePointCalculator(atoms, energy=energy_eV, forces=0 * atoms.positions)

    use(MODELS)
    diagram_of(tmp_path, FCC + MELT, f"temperatures_K = {state}")
    monkeypatch.setattr(phase_cells, "sample_of", sample_of)
    (without,) = verify_transitions("phases.toml", code, n=30).results.values()
    monkeypatch.setattr(correction, "measure_deficits", measure_deficits)
    (result,) = verify_transitions("phases.toml", code, n=30).results.values()
    whole = 0.004 / (1.2 * K if result.unit == "K" else 3e-3)
    size_error = np.sqrt(result.run_error**2 - without.run_error**2)
    assert size_error == pytest.approx((1 - part) * whole, rel=0.12)
    assert result.verdict == verdict


@pytest.mark.slow
def test_a_eutectic_with_other_zeros_of_energy(use, tmp_path):
    models = {"fcc": regular(0.3), "melt": molten(0.13, 1350, 1230)}
    truths = changed({"fcc": regular(0.3), "melt": molten(0.11, 1310, 1270)})
    use(models)
    more = '[goal]\nerror_K = 5\n[run]\natoms = 1000\ntimestep_factor = 0.1\nstates = "all"'
    diagram_of(tmp_path, SOLUTIONS, "temperatures_K = [800, 1450]", more)
    found = verify_transitions("phases.toml", dft(models, truths), tie_lines=False)
    exact = eutectic(*truths.values())[0], 1270, 1310
    assert [*found.results][1:] == ["fcc → melt at x = 1", "fcc → melt at x = 0"]
    for result, kelvin in zip(found.results.values(), exact, strict=True):
        assert abs(score(result, kelvin)) < 2.5 < 4 < abs(result.shift) / result.sampling_error
    assert len(found.differences) <= 10 and not found.tie_lines
    truths = changed({"fcc": regular(0.26), "melt": molten(0.09, 1310, 1270)})
    found = verify_transitions("phases.toml", dft(models, truths))
    assert {line.phases for line in found.tie_lines} == {*product(models, models)} - {("melt",) * 2}
    scores, without = tie_scores(found, truths)
    assert 0.4 < rms(scores) < 1.5 < 3 < rms(without) and len(found.differences) <= 22


def tie_scores(found, truths):
    """z of the ends of the tie lines of DFT, and of the model's with the same errors."""
    scores, without = [], []
    for line in found.tie_lines:

        def gaps(x, line=line):
            ends = zip(line.phases, x, strict=True)
            return np.subtract(*(potentials(truths[a], line.temperature_K, b) for a, b in ends))

        exact = fsolve(gaps, [end.mean for end in line.fractions])
        for end, x in zip(line.fractions, exact, strict=True):
            scores.append(score(end, x))
            without += [(end.of_model.mean - x) / end.sampling_error] * bool(np.isfinite(end.shift))
    return scores, without


@pytest.mark.slow
def test_a_miscibility_gap_and_its_critical_point(use, tmp_path, capsys):
    models, truths = {"fcc": regular(2 * K * 900)}, changed({"fcc": regular(2 * K * 990)})
    use(models)
    more = "[goal]\nerror_K = 8\n[run]\natoms = 1000\ntimestep_factor = 0.1"
    diagram = diagram_of(tmp_path, SOLUTIONS.split("\n")[0], "temperatures_K = [600, 1100]", more)
    found = verify_transitions("phases.toml", code := dft(models, truths), n=50)
    (critical,) = found.results.values()
    assert abs(critical.mean - 990) < 3 * critical.single_point_error < 45
    assert critical.run_error > critical.shift / 3 and critical.verdict == "ok"
    scores, without = tie_scores(found, truths)
    assert rms(scores) < 1.5 < 3 < rms(without)
    # at 975 K only DFT has the gap
    assert np.isnan(found.tie_lines[-1].fractions[0].of_model.mean)
    assert main(["verify", "phases.toml", "-n", "50", "-o", "check.extxyz"]) == 0
    frames = read("check.extxyz", ":")
    for atoms in frames:
        atoms.calc = code(atoms)
    write("done.extxyz", frames)
    words = ["verify", "phases.toml", "--dft", "done.extxyz", "--json", "v.json", "--plot", "v.png"]
    assert main(words) == 0
    said = capsys.readouterr().out
    assert "x of [fcc] + fcc at 600 K" in said
    report = json.loads((tmp_path / "v.json").read_text())
    assert report["tie_lines"][0]["fractions"][0]["mean"] == pytest.approx(
        found.tie_lines[0].fractions[0].mean, abs=1e-4
    )
    assert main([*words[:4], "--no-tie-lines"]) == 2
    assert "leave out --no-tie-lines" in capsys.readouterr().err
    # the point moves by one atom, and keeps its cells
    cells = SmallCells(
        diagram.fitted,
        small_starts(diagram.fitted.system, 32),
        Path("verify/cells-32"),
        print,
    )
    before = places_of_tie_lines(cells)
    (point,) = diagram.transitions
    diagram.transitions[0] = replace(point, fractions=(point.fractions[0] + 1 / 32,))
    assert places_of_tie_lines(cells) == before
    frames[0].rattle(0.3)
    frames[0].calc = code(frames[0])
    write("done.extxyz", frames)
    assert main([*words[:4], "-n", "50", "-o", "more.extxyz"]) == 0
    said = capsys.readouterr()
    assert "1 of 350 structures are of no cell" in said.err and "more.extxyz: 1 frames" in said.out
    assert not undescribed({"tie_lines": report["tie_lines"]}, "json.md", "quorum-verify")


@pytest.fixture
def melting(use, tmp_path):
    use(MODELS)
    diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1150, 1350]")
    return lambda change_eV: dft(MODELS, changed(MODELS, melt=lambda *_: change_eV))


@pytest.mark.slow
def test_the_command_in_two_steps_while_the_run_goes_on(melting, tmp_path, capsys):
    assert main(["verify", "phases.toml", "-o", "check.extxyz"]) == 0
    frames, code = read("check.extxyz", ":"), melting(0.005)
    for atoms in frames:
        atoms.calc = code(atoms)
    write("done.extxyz", frames)
    more = "[goal]\nerror_K = 4"  # further steps move the transition, but not its cells
    diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1150, 1350]", more)
    words = ["verify", "phases.toml", "--dft", "done.extxyz", "--json", "v.json", "--plot", "v.png"]
    assert main(words) == 0
    said = capsys.readouterr().out
    assert "fcc → melt/K" in said and "bcc: has no single points" in said
    (result,) = json.loads((tmp_path / "v.json").read_text())["observables"]
    assert abs(result["mean"] - 1250 - 0.005 / 1.2 / K) < 3 * result["sampling_error"] < 20
    assert result["of_model"]["phases"] == ["fcc", "melt"]


@pytest.mark.slow
def test_a_shift_beyond_the_range_asks_for_a_wider_one(melting, tmp_path):
    code = melting(-0.02)
    (result,) = verify_transitions("phases.toml", code).results.values()
    assert result.verdict == "invalid" and "extrapolated" in result.reason_kinds
    diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1000, 1350]")
    (result,) = verify_transitions("phases.toml", code).results.values()
    assert result.verdict == "doubtful" and result.reason_kinds[0] == "far_from_dft"
    assert abs(score(result, 1250 - 0.02 / 1.2 / K)) < 3


@pytest.mark.slow
def test_a_cell_that_does_not_hold_costs_only_its_own_transition(use, tmp_path, monkeypatch):
    def sample_of(engine, cell, *others):
        if cell.melt_K:
            raise UselessCells("--atoms: the melt freezes; give more atoms")
        return drawn_sample(engine, cell, *others)

    models = MODELS | {"bcc": Model(lambda T, P, x: -3.5 + 0.4 * K * (1100 - T))}
    use(models)
    monkeypatch.setattr(phase_cells, "sample_of", sample_of)
    diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1000, 1450]")
    found = verify_transitions("phases.toml", dft(models, models))
    assert [*found.results] == ["fcc → bcc"] and "bcc → melt: is not verified" in found.notes[0]
    diagram_of(tmp_path, FCC + MELT, "temperatures_K = [1000, 1450]")
    with pytest.raises(QuorumError, match="give more atoms"):
        frames_of_phases("phases.toml")


@pytest.mark.parametrize(("above_K", "verdict"), [(1300, "doubtful"), (1900, "ok")])
def test_a_phase_without_single_points_may_replace_a_crystal(
    use, tmp_path, monkeypatch, above_K, verdict
):
    """DFT raises the melt by 3 meV. At its melting point, bcc lies 0.7 or 21 meV above fcc."""
    monkeypatch.setattr("quorum_md.verification.transitions.list_rival_places", lambda *_: [])
    models = MODELS | {"bcc": Model(lambda T, P, x: -3.5 + 0.4 * K * (above_K - T))}
    use(models)
    diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1150, 1400]", "[goal]\nerror_K = 5")
    truths = changed(models, melt=lambda *_: 0.003)
    (result,) = verify_transitions("phases.toml", dft(models, truths)).results.values()
    assert result.verdict == verdict
    assert result.reason_kinds == ["few_single_points"] * (verdict != "ok")
    for reason in result.reasons:
        assert float(re.findall(r"only (\S+) ±", reason)[0]) == pytest.approx(0.7, abs=0.8)


@pytest.mark.parametrize(("shift_eV", "name"), [(0.0, "fcc → melt"), (-0.005, "bcc → melt")])
def test_equal_crystals_are_both_verified(use, tmp_path, shift_eV, name):
    models = MODELS | {"bcc": MODELS["fcc"]}
    use(models)
    diagram_of(tmp_path, FCC + BCC + MELT, "temperatures_K = [1150, 1400]")
    found = verify_transitions("phases.toml", dft(models, changed(models, bcc=lambda *_: shift_eV)))
    stable, other = found.diagram.transitions
    assert next(iter(found.results)) == stable.title == name
    assert stable.verdict == other.verdict == "ok"
    assert abs(stable.mean - 1250 + shift_eV / (stable.entropy_k * K)) < 3 * stable.sampling_error
    assert any("fcc → melt metastable" in x for x in found.notes) == bool(shift_eV)


@pytest.mark.slow
@pytest.mark.parametrize(("above_eV", "verdict"), [(0.0015, "doubtful"), (0.05, "ok")])
def test_a_compound_without_single_points_may_split_a_tie_line(use, tmp_path, above_eV, verdict):
    pure = replace(regular(0.0), offsets=lambda *_: np.zeros(4))
    offsets_eV = np.array([-0.003, -0.001, 0.001, 0.003])
    compound = Model(lambda *at: pure.excess(*at) + above_eV, offsets=lambda *_: offsets_eV)
    melt = replace(molten(0.0, 1300, 1300), offsets=pure.offsets)
    models = {"Cu": pure, "Ag": pure, "B2": compound, "melt": melt}
    phases = SOLUTIONS.split("\n")[1] + '\nB2 = { structure = "cesiumchloride", formula = "CuAg" }'
    phases += "".join(f'\n{x} = {{ structure = "fcc", formula = "{x}" }}' for x in ("Cu", "Ag"))
    use(models)
    diagram_of(tmp_path, phases, "temperatures_K = [750, 900]", "[goal]\nerror_K = 10")
    found = verify_transitions("phases.toml", dft(models, changed(models)))
    (eutectic,) = found.results.values()
    assert eutectic.verdict == verdict
    by_phases = {line.phases: line.fractions[0].verdict for line in found.tie_lines}
    assert by_phases["Cu", "Ag"] == verdict and by_phases["Cu", "melt"] == "ok"


def test_refusals(use, tmp_path, capsys):
    def refusal(*words):
        assert main(["verify", *words, "-o", "check.extxyz"]) == 2
        return capsys.readouterr().err

    use(MODELS | {"melt": replace(MODELS["melt"], friction_eV=0.3)})
    made_up_phases.write(tmp_path, FCC + MELT, "temperatures_K = [900, 1000]")
    assert "run `quorum phases phases.toml` first" in refusal("phases.toml")
    diagram_of(tmp_path, FCC + MELT, "temperatures_K = [900, 1000]")
    assert "has no transition to verify" in refusal("phases.toml")
    assert "--observable: is not for phases.toml" in refusal("phases.toml", "--observable", "vol")
    (tmp_path / "learn.toml").write_text("[dft]\natoms = 8\n")
    assert "for one committee give the phases.toml in the folder" in refusal("learn.toml")
    assert not (tmp_path / "verify").exists()
