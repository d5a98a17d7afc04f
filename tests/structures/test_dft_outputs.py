"""Outputs of VASP, Quantum ESPRESSO, CP2K and FHI-aims: failed, killed, and with mixed settings."""

import gzip
import os
import re
import shutil
from pathlib import Path

import numpy as np
import pytest

from label_tools import assert_same_labels, changed, copper
from output_tools import aims, cp2k, outcar_head, outcar_step, pw, vasprun
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.structures.dft_outputs import check_calculation, failure_of, has_result
from quorum_md.structures.dft_steps import check_newest_output, mixed_settings
from quorum_md.structures.labels import take_results
from quorum_md.structures.read import read_frames
from quorum_md.units import EV_A3_GPA

OUTPUTS = Path(__file__).with_name("outputs")


@pytest.fixture
def frames(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    frames = copper()[:3]
    for atoms in frames:
        atoms.wrap()
    return changed(frames)


def read(name, text):
    Path(name).write_text(text)
    return read_frames(name)


def outcar(frames, **settings):
    return outcar_head(frames[0], **settings) + "".join(map(outcar_step, frames))


WRITERS = {
    "OUTCAR": outcar,
    "vasprun.xml": vasprun,
    "pw.out": lambda frames: "".join(map(pw, frames)),
    "aims.out": aims,
    "cp2k.out": lambda frames: cp2k(frames[0]),
}


@pytest.mark.parametrize("name", WRITERS)
def test_a_killed_run_gives_its_complete_steps_or_its_first_structure(frames, name):
    text, seen = WRITERS[name](frames), set()
    for end in [*range(100, len(text), 41), len(text)]:
        try:
            found = read(name, text[:end])
        except QuorumError:
            assert not seen  # only a cut header is refused
            continue
        seen.add(0 if failure_of(found) else len(found))
        for atoms, true in zip(found, frames, strict=False):
            np.testing.assert_allclose(atoms.positions, true.positions, atol=1e-6)
            results = atoms.calc.results if atoms.calc else {}
            assert "energy" in results or not has_result(atoms)
            for key in {"energy", "forces", "stress"} & results.keys():
                np.testing.assert_allclose(results[key], true.calc.results[key], atol=1e-6)
        assert len(found) == 1 or "forces" in found[-1].calc.results
    assert seen == ({0, 1} if name == "cp2k.out" else {0, 1, 2, 3})


def test_steps_of_the_force_field_of_vasp_are_no_data(frames):
    head, guesses = outcar_head(frames[0]), [outcar_step(atoms, ml="ML ") for atoms in frames]
    computed = changed(frames[::2], stress=None)
    first, last = map(outcar_step, computed)
    found = read("OUTCAR", "".join([head, guesses[0], first, *guesses[1:], last, guesses[0]]))
    take_results(found, "OUTCAR")
    assert_same_labels(found, computed)
    with pytest.raises(QuorumError, match="ML_AB"):
        read("OUTCAR", head + "".join(guesses))


def failed_outputs(atoms):
    return {
        "OUTCAR": outcar_head(atoms) + outcar_step(atoms, converges=False),
        "pw.out": pw(atoms, accuracy_Ry=0.03),
        "cp2k.out": cp2k(atoms, converges=False),
        "aims.out": aims([atoms], failing=[0]),
    }


@pytest.mark.parametrize("name", ["OUTCAR", "pw.out", "cp2k.out", "aims.out"])
def test_files_and_folders_of_calculations_are_judged_alike(frames, name):
    assert failure_of(read(name, failed_outputs(frames[0])[name]))
    with pytest.raises(QuorumError, match=f"{name}: .*not converged"):
        check_newest_output(Path().iterdir(), 0)
    os.utime(name, (5, 5))
    check_newest_output(Path().iterdir(), 10)  # it is of an earlier attempt
    assert not failure_of(read(f"second-{name}", WRITERS[name](frames)))
    check_newest_output(Path().iterdir(), 0)


def test_unconverged_steps_among_others(frames):
    real = read_frames(OUTPUTS / "pw_md.out")
    assert [*map(has_result, real)] == [False, False, True]
    assert [*map(has_result, read("aims.out", aims(frames, failing=[1])))] == [True, False, True]
    joined = pw(frames[0]) + pw(frames[1], accuracy_Ry=None) + pw(frames[2])
    take_results(found := read("pw.out", joined), "pw.out")
    assert_same_labels(found, frames[::2])


def test_the_energy_of_a_hybrid_functional_is_the_last(frames):
    inner = " EXX-fraction = 0.25\n!    total energy = -9.0 Ry\n"
    text = pw(frames[0]).replace("!    total", f"{inner}!!   total")
    take_results(found := read("pw.out", text), "pw.out")
    assert_same_labels(found, frames[:1])
    (by_ase,) = read_frames("pw.out")
    by_ase.calc.results["energy"] = -9 * 13.605692  # the first, which its calculator takes
    check_calculation(by_ase, [Path("pw.out")], 0)
    assert by_ase.get_potential_energy() == pytest.approx(frames[0].get_potential_energy())
    assert failure_of(read("pw.out", text.partition("!!")[0]))


def test_a_fit_leaves_out_a_file_that_has_failed(frames, capsys):
    Path("bad.out").write_text(pw(frames[0], accuracy_Ry=0.03))
    Path("good.out").write_text(pw(frames[1]))
    assert main(["fit", "bad.out", "good.out", "-o", "model.pt"]) == 2
    said = capsys.readouterr()
    assert "bad.out: is left out" in said.err and "good.out: 1 structures" in said.out


@pytest.mark.parametrize("name", WRITERS)
def test_outputs_are_known_by_their_content(frames, name):
    with gzip.open("01.txt.gz", "wt") as file:
        file.write(WRITERS[name](frames))
    energy_eV = read_frames("01.txt.gz")[0].get_potential_energy()
    assert energy_eV == pytest.approx(frames[0].get_potential_energy())


def test_a_reader_that_ase_has_lost(frames, monkeypatch):
    monkeypatch.delattr("ase.io.aims.get_header_chunk")
    with pytest.raises(QuorumError, match="aims.log: .*FHI-aims.*ASE no longer reads"):
        read("aims.log", aims(frames))


def test_mixed_settings_are_named(frames):
    for write, name in ((lambda x, cutoff: outcar([x], cutoff=cutoff), "OUTCAR"),
                        (lambda x, cutoff: pw(x, cutoff_Ry=cutoff), "out")):  # fmt: skip
        files = [f"{k}.{name}" for k in range(3)]
        cases = zip(files, frames, (40, 50, 40), strict=True)
        found = [read(file, write(atoms, cutoff))[0] for file, atoms, cutoff in cases]
        (reason,) = mixed_settings(found, files)
        assert reason.kind == "mixed_settings" and f"is 50 in 1.{name}, but 40 in 0." in str(reason)
        assert not mixed_settings([*found[::2], frames[0]], files)
    (reason,) = mixed_settings([found[0], *read("OUTCAR", outcar(frames[:1]))], files[:2])
    assert "VASP" in str(reason)


def test_a_fit_doubts_mixed_settings(frames, monkeypatch):
    from quorum_md.models.density import fit

    monkeypatch.setattr(fit, "outliers", lambda *_, **__: [])
    data = [read("a.out", pw(x, cutoff_Ry=30 + (k > 5)))[0] for k, x in enumerate(copper()[:8])]
    with pytest.raises(QuorumWarning, match="ecutwfc is 31 in new, but 30 in old"):  # as an error
        fit.fit_potential(data, files=["old"] * 6 + ["new"] * 2, n_members=4)


# --- CP2K -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", [7, 9, 2025])
def test_a_single_point_of_cp2k(frames, version):
    assert_same_labels(read("a.log", cp2k(frames[0], version)), frames[:1])
    again = cp2k(frames[0], version, converges=False) + cp2k(frames[1], version)
    assert_same_labels(found := read("a.log", again), frames[1:2])  # CP2K appends to a log
    assert has_result(found[0])


def test_an_unknown_unit_of_cp2k(frames):
    with pytest.raises(QuorumError, match="stresses are in atm"):
        read("a.log", cp2k(frames[0]).replace("[bar]", "[atm]"))


@pytest.fixture
def run(tmp_path):
    return shutil.copytree(OUTPUTS / "cp2k", tmp_path / "run")


def replace_in(path, pattern, text, count=0):
    path.write_text(re.sub(pattern, text, path.read_text(), count=count))


def test_dynamics_of_cp2k(run):
    frames = read_frames(run)
    assert [str(x.symbols) for x in frames] == ["SiC"] * 4
    assert frames[3].get_potential_energy() == pytest.approx(-9.2553863652 * 27.211386)
    # that of the log, without the kinetic pressure, with which sic-1.stress has 4.52 GPa
    assert EV_A3_GPA * frames[3].get_stress()[[0, 5]] == pytest.approx([-4.46776, 1.91640], 1e-5)
    assert frames[3].cell[0] == pytest.approx([4.3164405337, -0.2899207834, -0.1382356508])
    assert_same_labels(read_frames(run / "sic.log"), frames)
    for name in ("sic-1.cell", "sic-frc-1.xyz"):  # the log has them too; this cell has turned
        (run / name).unlink()
    from_log = read_frames(run)
    assert_same_labels(from_log, frames)
    np.testing.assert_allclose([x.cell for x in from_log], [x.cell for x in frames], atol=1e-6)


def test_the_cell_of_a_single_point_of_cp2k_has_more_digits_than_its_vectors(run):
    replace_in(run / "sic.log", r"(?s) MD_INI.*", "")
    (atoms,) = read_frames(run / "sic.log")
    true = np.loadtxt(run / "sic-1.cell")[0, 2:11].reshape(3, 3)
    np.testing.assert_allclose(atoms.cell, true, atol=2e-6)


def test_frames_of_cp2k_find_their_steps_in_the_log(run):
    whole = read_frames(run)
    replace_in(run / "sic.log", "run converged in +8", "run NOT converged", count=1)
    lines = (run / "sic-pos-1.xyz").read_text().splitlines(keepends=True)
    (run / "sic-pos-1.xyz").write_text("".join(lines[4:12] + lines[8:])[:-9])  # restart, and kill
    frames = read_frames(run)
    assert_same_labels(frames, whole[1:3])
    assert [*map(has_result, frames)] == [False, True]


def test_cp2k_says_what_a_folder_lacks(run):
    replace_in(run / "sic.log", r" STRESS\|.*\n", "")
    with pytest.warns(QuorumWarning, match="kinetic pressure"):
        assert "stress" not in read_frames(run)[0].calc.results
    (run / "sic.log").unlink()
    with pytest.warns(QuorumWarning, match="4 of 4 steps are in no log"):
        assert len(read_frames(run)) == 4
    (run / "sic-1.cell").unlink()
    with pytest.raises(QuorumError, match="step 0 has no cell"):
        read_frames(run)
