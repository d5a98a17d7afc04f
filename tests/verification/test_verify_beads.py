"""`quorum verify` for path integrals, against ring polymers in harmonic wells."""

import re
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.calculator import Calculator

from quorum_md import QuorumError, verify
from quorum_md.cli import main
from quorum_md.models.dft.calculate import calculate
from quorum_md.units import thermal_energy_eV
from quorum_md.verification import frames_to_verify

P, KT, X = 8, thermal_energy_eV(300.0), 8.0  # beads; ħω/kT of the model
SITES = bulk("LiH", "rocksalt", 4.0, cubic=True)
SPRING = 10.0  # eV/Å²
# DFT's springs over the model's: a fit finds their mean, but not their pattern
FACTORS = 1.05 + 0.08 * np.resize([1, -1, -1, 1, 1], (8, 3))
BEADS = [f"simulation.pos_{k}.xyz" for k in range(P)]
NAMES = "free_energy", "potential", "kinetic_cv", "kinetic_cv(H)", "kinetic_td"
INPUT = f"""\
<simulation>
  <output prefix='simulation'><properties filename='out'> [ step, potential{{electronvolt}},
    kinetic_cv{{electronvolt}}, kinetic_cv(H){{millielectronvolt}}, kinetic_td{{electronvolt}} ]
  </properties></output>
  <system><initialize nbeads='{P}'/>
    <motion mode='dynamics'><dynamics mode='nvt'><thermostat mode='pile_g'/></dynamics></motion>
    <ensemble><temperature units='kelvin'>300</temperature></ensemble></system>
</simulation>
"""


class Wells(Calculator):
    implemented_properties = ("energy", "forces")

    def __init__(self, factors=1.0, zero_eV=0.0):
        super().__init__()
        self.springs, self.zero_eV = SPRING * factors, zero_eV

    def calculate(self, atoms, *_):
        steps_A = (atoms.positions - SITES.positions + 2) % 4 - 2
        energy_eV = self.zero_eV + (self.springs * steps_A**2).sum() / 2
        self.results = {"energy": energy_eV, "forces": -self.springs * steps_A}


OPTIONS = {"trajectories": [BEADS], "model": Wells(zero_eV=7.0)}
RINGS = (2 * P / X * np.sin(np.pi * np.arange(P) / P)) ** 2  # stiffness of the modes, in springs


def exact_eV(factors):
    """The averages of `NAMES` for P beads; the free energy up to a constant."""
    modes = np.broadcast_to(factors, (8, 3))[..., None] + RINGS
    energies = KT / 2 * (modes[..., :1] / modes).sum(axis=(1, 2))  # potential and kinetic
    whole, of_hydrogen = energies.sum(), energies[SITES.numbers == 1].sum()
    return np.array([KT / 2 * np.log(modes).sum(), whole, whole, 1e3 * of_hydrogen, whole])


def write_run(seed, n_frames):
    """Independent frames of the model, in the files of i-PI."""
    noise = np.fft.fft(np.random.default_rng(seed).normal(size=(n_frames, 8, 3, P)))
    steps_A = np.fft.ifft(noise * np.sqrt(P * KT / SPRING / (1 + RINGS))).real
    virials_eV = SPRING / 2 * steps_A.var(axis=3).sum(axis=2) + 1.5 * KT
    stretches_A2 = ((steps_A - np.roll(steps_A, 1, axis=3)) ** 2).sum(axis=(1, 2, 3))
    columns = {
        "step": np.arange(1, n_frames + 1),
        "potential{electronvolt}": SPRING / 2 * (steps_A**2).sum(axis=(1, 2, 3)) / P,
        "kinetic_cv{electronvolt}": virials_eV.sum(axis=1),
        "kinetic_cv(H){millielectronvolt}": 1e3 * virials_eV[:, SITES.numbers == 1].sum(axis=1),
        "kinetic_td{electronvolt}": 12 * P * KT - SPRING * P / (2 * X**2) * stretches_A2,
    }
    head = "\n".join(f"column {k} --> {name} : words" for k, name in enumerate(columns, 1))
    np.savetxt("simulation.out", np.transpose([*columns.values()]), header=head)
    Path("input.xml").write_text(INPUT)
    for bead, name in enumerate(BEADS):
        lines = []
        for step, own_A in enumerate(steps_A[..., bead], 1):
            units = "positions{angstrom} cell{angstrom}"
            lines += ["8", f"# CELL(abcABC): 4 4 4 90 90 90 Step: {step} Bead: {bead} {units}"]
            rows = zip(SITES.symbols, (SITES.positions + own_A) % 4, strict=True)
            lines += [f"{symbol} {x:.6f} {y:.6f} {z:.6f}" for symbol, (x, y, z) in rows]
        Path(name).write_text("\n".join(lines) + "\n")


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def z_scores(seed, n_frames, n):
    """Misses of the shifts over their errors, and their exact values over these."""
    write_run(seed, n_frames)
    results = verify("input.xml", NAMES, Wells(FACTORS), n=n, **OPTIONS).results
    shifts, whole, own = np.transpose(
        [(x.shift, x.sampling_error, x.of_model.sampling_error) for x in map(results.get, NAMES)]
    )
    errors, exact = np.sqrt(whole**2 - own**2), exact_eV(FACTORS) - exact_eV(1.0)
    return (shifts - exact) / errors, exact / errors


@pytest.mark.slow
def test_energies_of_oscillators_with_other_springs():
    misses, sizes = z_scores(1, 100, 100)
    assert np.abs(misses).max() < 3
    assert sizes[0] > 15 and sizes[2] > 2


@pytest.mark.slow
def test_errors_of_path_integrals_are_true():
    """The free energy fails this without its term for the draw of the beads."""
    misses = np.array([z_scores(seed, 100, 60)[0] for seed in range(20)])
    assert np.abs(misses.mean(axis=0)).max() < 0.7
    assert (misses.std(axis=0) > 0.5).all() and (misses.std(axis=0) < 1.4).all()


@pytest.mark.slow
def test_two_steps_give_what_one_gives():
    write_run(2, 50)
    names, first = ("free_energy", "kinetic_cv"), OPTIONS | {"model": Wells()}
    frames = frames_to_verify("input.xml", names, 4, **first)
    assert len(frames) == 8 and len({atoms.info["step"] for atoms in frames}) == 4
    done = [calculate(atoms, Wells(FACTORS)) for atoms in frames]
    (missing,) = frames_to_verify("input.xml", names, 4, results=done[:-1], **first)
    assert np.allclose(missing.positions, frames[-1].positions)
    ase.io.write("done.extxyz", done[::-1])
    in_two = verify("input.xml", names, "done.extxyz", **first).results
    in_one = verify("input.xml", names, Wells(FACTORS), n=4, **OPTIONS).results
    for name in names:
        assert in_two[name].mean == pytest.approx(in_one[name].mean, abs=1e-4)
    short = verify("input.xml", names, done[:-1], **first)
    assert short.n_single_points == 3 and "1 of the results lack their second" in short.notes[1]
    assert short.results["free_energy"].reasons[0].startswith("3 pairs of beads do not tell")
    for atoms in done:
        del atoms.calc.results["forces"]
    with pytest.raises(QuorumError, match="has no forces"):
        verify("input.xml", names, done, **first)


def test_beads_that_cannot_serve_are_refused(capsys):
    write_run(3, 50)
    for change, named in (
        ({"trajectories": [BEADS[:1]]}, "got 1 files for a run of 8 beads"),
        ({"trajectories": [[*BEADS[1:], BEADS[1]]]}, "each bead once"),
        ({"model": None}, "as --model"),
    ):
        with pytest.raises(QuorumError, match=re.escape(named)):
            frames_to_verify("input.xml", "potential", **OPTIONS | change)
    table = Path("simulation.out")
    for path in (table, Path("input.xml")):
        path.write_text(path.read_text().replace("kinetic_cv(H)", "kinetic_cv(2)"))
    with pytest.raises(QuorumError, match="but the beads and the model give"):
        frames_to_verify("input.xml", "kinetic_cv(2)", **OPTIONS)
    coloured = "<thermostat mode='nm_gle'><C shape='(1,1,1)'>[ 1e-3 ]</C></thermostat>"
    Path("input.xml").write_text(INPUT.replace("<thermostat mode='pile_g'/>", coloured))
    words = "--input", "input.xml", "--trajectory", *BEADS, "--observable", "potential"
    assert main(["verify", *words, "-o", "check.extxyz"]) == 2
    assert "run with pile_g" in capsys.readouterr().err
