"""The temperature of i-PI has ½kT added for each held degree of freedom, which never fluctuates."""

import numpy as np
import pytest

from ipi_like import INPUT, harmonic_run, write_run
from quorum_md.runs.ensemble_checks import heat_ratio
from quorum_md.runs.ipi import load_run
from quorum_md.runs.records import read_records, write_records

N_FRAMES, START = 4000, "<motion mode='dynamics'>"
SWAPS = "<motion mode='atomswap'><fixcom> False </fixcom></motion>"


def run_of(folder, n_atoms, n_held, text, is_canonical=True):
    rng, n_free = np.random.default_rng(1), 3 * n_atoms - n_held
    twice_kinetic_kT = rng.chisquare(n_free, N_FRAMES)
    if not is_canonical:
        twice_kinetic_kT = n_free + 0.5 * (twice_kinetic_kT - n_free)
    run = harmonic_run(N_FRAMES) | {"temperature": 100 * (twice_kinetic_kT + n_held) / n_atoms}
    run["potential"] = run["kT"] / 2 * rng.chisquare(n_free, N_FRAMES)
    out, _ = write_run(folder, run, stride=1, committee_stride=N_FRAMES)
    (folder / "input.xml").write_text(text)
    (folder / "simulation.pos_0.xyz").write_text(f"{n_atoms}\n")
    return load_run(out, None, input_path=folder / "input.xml")


def with_motion(settings):
    return INPUT.replace(START, START + settings)


@pytest.mark.parametrize(
    ("n_atoms", "n_held", "text"),
    [
        (2, 3, INPUT),
        (2, 0, with_motion("<fixcom> false </fixcom>")),
        (8, 12, with_motion("<fixatoms> [ 0, 1, 2, 3 ] </fixatoms>")),
        (2, 2, with_motion("<fixatoms_dof> [ 0, 5 ] </fixatoms_dof>")),
        (
            2,
            0,
            INPUT.replace("</motion>", "</motion></motion>").replace(
                START, f"<motion mode='multi'>{SWAPS}{START}"
            ),
        ),
    ],
    ids=["fixcom", "free", "fixatoms", "fixatoms_dof", "multi"],
)
def test_a_canonical_run_passes(tmp_path, n_atoms, n_held, text):
    run = run_of(tmp_path, n_atoms, n_held, text)
    ratio, error = heat_ratio(run)
    assert abs(ratio - 1) < 3 * error < 0.2 and not run.doubts
    write_records(tmp_path / "r.h5", [run])
    assert not read_records(tmp_path / "r.h5")[0].doubts


def test_another_ensemble_still_fails(tmp_path):
    run = run_of(tmp_path, 2, 3, INPUT, False)
    assert [x.kind for x in run.doubts] == ["wrong_ensemble"]


def test_atoms_that_a_file_holds_are_not_counted(tmp_path):
    text = with_motion("<fixatoms mode='file'> held.txt </fixatoms>")
    assert not run_of(tmp_path, 8, 12, text).doubts
