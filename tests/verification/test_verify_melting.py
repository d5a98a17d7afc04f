"""The melting point of DFT, which is here argon with a deeper well: T_m grows with its depth."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from argon_tools import POTENTIAL, argon
from quorum_md import QuorumError
from quorum_md.averages import melting_point
from quorum_md.cli import main
from quorum_md.pinning.jobs import JOB
from quorum_md.verification import cells, frames_of_both_phases, verify_melting_point
from quorum_md.verification import melting as verification_melting

# Lengths grow too, so that the pressure is the same in reduced units.
ENERGY, LENGTH, MELTING_K = 1.03, 1.03 ** (1 / 3), 95.0
PIN = """\
[crystal]
structure = "fcc"
formula = "Ar"
lattice_A = 5.45
interface = "111"
[state]
temperatures_K = [92, 98]
pressure_GPa = 0.0915
[potential]
script = "in.pin"
elements = ["Ar"]
[run]
production_steps = 1000
"""


@pytest.fixture(scope="module")
def pinned(tmp_path_factory):
    """A folder with pin.toml, whose analysis is replaced: 95 K, entropy of fusion 1.3 k_B."""
    folder = tmp_path_factory.mktemp("pinned")
    (folder / "pin.toml").write_text(PIN)
    (folder / "in.pin").write_text(POTENTIAL)
    (folder / "pin" / "solid").mkdir(parents=True)
    (folder / "pin" / "solid" / JOB).touch()
    melting = melting_point([MELTING_K - 3, MELTING_K + 3], [-3.4e-4, 3.4e-4], [1e-6] * 2, None)
    bulks = {
        "crystal": verification_melting.Bulk(42.1, -0.0276),
        "melt": verification_melting.Bulk(46.8, -0.0172),
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        patch.setattr(verification_melting, "analyse", lambda _: SimpleNamespace(melting=melting))
        patch.setattr(verification_melting, "_bulk", lambda _, phase, __: bulks[phase])
        patch.setattr(cells, "_N_RUNS", 4)
        patch.setattr(verification_melting, "MOST_RUNS", 5)
        yield folder


@pytest.mark.slow
def test_the_melting_point_grows_with_the_depth_of_the_well(pinned, capsys):
    verification = verify_melting_point("pin.toml", argon(LENGTH, ENERGY), n_atoms=100)
    result = verification.results["melting_point"]
    assert abs(result.mean - ENERGY * MELTING_K) < 3 * result.sampling_error < result.shift
    assert result.unit == "K" and verification.n_single_points == 20

    logs = {path: path.stat().st_mtime_ns for path in Path("verify").glob("cells-100/*.log")}
    assert main(["verify", "pin.toml", "--atoms", "100", "-n", "5", "-o", "check.extxyz"]) == 0
    assert "10 frames of 108 atoms" in capsys.readouterr().out
    assert len(logs) >= 4 and all(path.stat().st_mtime_ns == time for path, time in logs.items())

    Path("in.pin").write_text(POTENTIAL.replace("shift yes", "shift no"))
    with pytest.raises(QuorumError, match="another potential"):
        frames_of_both_phases("pin.toml", n_atoms=100)


@pytest.mark.slow
def test_cells_that_leave_their_phase_are_refused(pinned):
    with pytest.raises(QuorumError, match="of 4 atoms leaves its phase"):
        frames_of_both_phases("pin.toml", n_atoms=4)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("-n 2 -o check.extxyz", "-n: got 2"),
        ("--k-points 0 1 1 -o check.extxyz", "--k-points"),
        ("--dft chek.extxyz", "--dft: chek.extxyz is not there"),
        ("--dft chek.extxyz -o more.extxyz", "--dft: chek.extxyz is not there"),
        ("--dft dft.py", "as in dft.py:calculator"),
        ("--dft dtf.py:calculator", "--dft: dtf.py is not there"),
        ("--dft dft.py:calculater", "give the `--python` that"),
        ("--dft dft.py:calculator --python /no/python", "--python: /no/python cannot be started"),
        ("--dft dft.py:calculator --error 1 --most 5", "--most"),
    ],
)
def test_bad_input_is_refused_before_the_cells_are_run(pinned, capsys, words, message):
    Path("dft.py").write_text("def calculator(atoms): ...")
    assert main(["verify", "pin.toml", "--folder", "unused", *words.split()]) == 2
    assert message in " ".join(capsys.readouterr().err.split()) and not Path("unused").exists()


def test_a_melting_point_must_be_pinned_first(tmp_path):
    (tmp_path / "pin.toml").write_text(PIN)
    (tmp_path / "in.pin").write_text(POTENTIAL)
    with pytest.raises(QuorumError, match="run `quorum pin run .*pin.toml` first"):
        frames_of_both_phases(tmp_path / "pin.toml")
