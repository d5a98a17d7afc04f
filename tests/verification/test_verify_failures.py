"""`quorum verify` with calculations that fail, with folders, and with the inputs of a code."""

from pathlib import Path

import pytest
from ase.io import read

from argon_tools import argon, run_argon
from output_tools import pw
from quorum_md import QuorumError, verify
from quorum_md.cli import main
from quorum_md.errors import QuorumWarning
from quorum_md.models.dft.calculate import calculate
from quorum_md.models.dft.inputs import name_of
from quorum_md.models.dft.reference import FERROMAGNETS
from quorum_md.verification import frames_to_verify
from quorum_md.verification.files import as_words

ESPRESSO = """from ase.calculators.espresso import Espresso, EspressoProfile
def calculator(atoms):
    profile, mesh = EspressoProfile("false", "."), tuple(atoms.info["k_mesh"])
    return Espresso(profile=profile, pseudopotentials={"Ar": "Ar.upf"}, kpts=mesh)
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """The arguments for a run, and the results of its first frames."""
    folder = tmp_path_factory.mktemp("argon")
    run_argon(folder, "a", steps=2000)
    words, options = (folder / "log.a", "free_energy"), {"trajectories": folder / "a.dump"}
    frames = frames_to_verify(*words, 24, **options)
    return words, options, [calculate(atoms, argon(1.005)) for atoms in frames]


@pytest.fixture
def outputs(run, tmp_path, monkeypatch):
    """Twenty outputs of pw.x, each in a folder below dft/, beside files that are no results."""
    monkeypatch.chdir(tmp_path)
    paths = [Path(f"dft/{k:02d}/pw.out") for k in range(20)]
    for path, atoms in zip(paths, run[2], strict=False):
        path.parent.mkdir(parents=True)
        path.write_text(pw(atoms))
        path.with_name("slurm.out").write_text("started\n")
    return paths


def verified(run, dft, **options):
    verification = verify(*run[0], dft, **run[1], **options)
    reasons = verification.results["free_energy"].reason_details
    return verification, {reason.kind: reason for reason in reasons}


def steps_wanted(run, results):
    return [x.info["step"] for x in frames_to_verify(*run[0], results=results, **run[1])]


def test_failed_outputs_are_named_and_replaced_and_many_are_doubted(run, outputs):
    done = run[2]
    outputs[3].write_text(pw(done[3], accuracy_Ry=None))
    outputs[5].write_text(pw(done[5], accuracy_Ry=0.03))
    with pytest.warns(QuorumWarning) as said:
        verification, reasons = verified(run, "dft")
        assert steps_wanted(run, "dft") == [x.info["step"] for x in done[20:22]]
        assert steps_wanted(run, ["dft", done[3]]) == [done[20].info["step"]]  # it was repeated
        outputs[7].write_text(pw(done[7]).partition("End of")[0])
        _, of_three = verified(run, ["dft", *done[20:23]])
    assert verification.n_single_points == 18 and "failed_single_points" not in reasons
    assert all(str(outputs[k]) in str(x.message) for k, x in zip((3, 5), said, strict=False))
    assert "3 of 23" in str(of_three["failed_single_points"])


def test_an_empty_output_is_left_out_and_asked_for_again(run, outputs):
    outputs[3].write_text("")
    with pytest.warns(QuorumWarning, match="03.pw.out: is empty"):
        assert steps_wanted(run, outputs) == [run[2][3].info["step"]]
    with pytest.raises(QuorumError, match="is empty"):
        verified(run, outputs[3])
    with pytest.raises(QuorumError, match="has no output"):
        verified(run, "dft/03")


def test_an_output_without_forces_leaves_those_of_the_others(run, outputs):
    outputs[3].write_text(pw(run[2][3]).partition("Forces acting")[0])
    with pytest.warns(QuorumWarning, match="03.pw.out: .*no forces"):
        verification, _ = verified(run, ["dft", run[2][20]], model=argon())
    assert all(x.has_forces for x in verification.differences.values())
    assert verified(run, "dft")[0].n_single_points == 20  # without a model, forces are not used


def test_mixed_cutoffs_are_invalid(run, outputs):
    outputs[3].write_text(pw(run[2][3], cutoff_Ry=40))
    reason = verified(run, "dft")[1]["mixed_settings"]
    assert reason.level == "invalid" and f"40 in {outputs[3]}" in str(reason)


def test_mixed_k_points_are_invalid(run, outputs):
    unlisted = "Number of k-points >= 100: set verbosity='high' to print them."
    for path in outputs:
        path.write_text(f"{path.read_text()} number of k points=   108\n\n {unlisted}\n")
    assert "mixed_settings" not in verified(run, "dft")[1]
    outputs[3].write_text(outputs[3].read_text().replace("points=   108", "points=   256"))
    reason = verified(run, "dft")[1]["mixed_settings"]
    assert reason.level == "invalid" and f"k-points is 256 in {outputs[3]}" in str(reason)


def test_a_magnet_without_spin_is_doubted_until_that_is_stated(run, outputs, monkeypatch):
    monkeypatch.setitem(FERROMAGNETS, "Ar", 1.0)
    assert "without spin for Ar" in str(verified(run, "dft")[1]["magnetic_disorder"])
    assert "magnetic_disorder" not in verified(run, "dft", no_spin=True)[1]
    assert "magnetic_disorder" not in verified(run, run[2])[1]  # as from a potential
    for path in outputs:
        path.write_text(f"{path.read_text()} total magnetization = 0.00 Bohr mag/cell\n")
    assert "magnetic_disorder" not in verified(run, "dft")[1]


def test_a_calculator_whose_output_has_not_converged(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def calculator(atoms):
        is_bad = atoms.info["step"] == run[2][1].info["step"]
        Path("pw.out").write_text(pw(run[2][0], accuracy_Ry=0.03 if is_bad else 0))
        return argon(1.005)

    with pytest.warns(QuorumWarning, match="pw.out: .*not converged"):
        assert verified(run, calculator, n=4)[0].n_single_points == 4


def test_no_forces_are_blamed_that_were_not_compared(run):
    verification, reasons = verified(run, argon(1.05), n=5)
    assert "energies" in str(reasons["far_from_dft"]) and "are off" not in str(
        reasons["far_from_dft"]
    )
    assert "quorum\u00a0learn" in verification.notes[-1]


def test_many_files_become_a_pattern(outputs):
    assert as_words([*map(str, outputs)]) == "dft/*/pw.out"
    assert as_words([*map(str, outputs[1:])]).split() == [*map(str, outputs[1:])]


@pytest.mark.slow
def test_the_inputs_of_the_missing_frames(run, outputs, capsys):
    Path("dft.py").write_text(ESPRESSO)
    words = [str(run[0][0]), "--trajectory", str(run[1]["trajectories"]), "-o", "check.extxyz"]
    words += "--observable free_energy -n 22 --k-points 2 2 1 --dft dft.py:calculator dft".split()
    assert main(["verify", *words]) == 0
    assert "--dft dft verify/single-points" in capsys.readouterr().out
    inputs = [*Path("verify/single-points").glob("*/espresso.pwi")]
    assert all("2 2 1" in path.read_text() for path in inputs)
    found = sorted(read(path).positions[0, 0] for path in inputs)
    assert found == pytest.approx(sorted(x.positions[0, 0] for x in run[2][20:22]))
    Path("verify/single-points/done.out").write_text(pw(run[2][20]))
    with pytest.warns(QuorumWarning, match="has an input but no output"):
        steps_wanted(run, "verify/single-points")


@pytest.mark.slow
def test_new_inputs_never_lie_beside_results_of_other_settings(run, outputs, capsys):
    Path("dft.py").write_text(ESPRESSO)
    words = ["verify", str(run[0][0]), "--trajectory", str(run[1]["trajectories"])]
    words += "-o check.extxyz --observable free_energy -n 3 --dft dft.py:calculator".split()
    assert main([*words, "--k-points", "2", "2", "1"]) == 0
    folder = min(Path("verify/single-points").iterdir())
    (folder / "pw.out").write_text(pw(next(x for x in run[2] if name_of(x) == folder.name)))
    for more, said in ([], "is a result"), (["verify/single-points"], "have 2 2 1"):
        assert main([*words, *more, "--k-points", "3", "3", "3"]) == 2
        assert said in capsys.readouterr().err
    assert "2 2 1" in (folder / "espresso.pwi").read_text()
