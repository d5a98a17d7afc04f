"""What LAMMPS is asked for in pinned runs: block after block, in moving boxes, in any folder."""

import numpy as np
import pytest

from lammps_tools import ODD_NAME
from pin_tools import LJ, read
from quorum_md.lammps.replica import F, V, X
from quorum_md.order_parameters.pinned import FourierMode
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.jobs import ROW, Stage

KELVIN = 100.0


@pytest.fixture
def opened(tmp_path, monkeypatch):
    """An engine that has begun a stage, in a folder whose name LAMMPS cannot have in a command."""
    from mpi4py import MPI

    from quorum_md.pinning.engines import LammpsEngine

    engines = []
    root = tmp_path / ODD_NAME
    root.mkdir()
    monkeypatch.chdir(root)

    def make(stage, variable=None, script="", folder="job"):
        state, run = {"pressure_GPa": 0.1}, {"thermostat_steps": 20, "barostat_steps": 100}
        file = read(root, box={"repeats": [3, 3, 4]}, state=state, run=run)
        box = build_box(file)
        (root / "in.lj").write_text(script + LJ)
        place = root / folder
        place.mkdir()
        one = LammpsEngine(file, variable or FourierMode((6, 0, 0)), MPI.COMM_SELF, place, "job")
        engines.append(one)
        one.begin(box.atoms, KELVIN, 1, place / "state-000000.restart")
        one.open(stage, place / "state-000000.restart", 2, True)
        return one, place

    yield make
    for one in engines:
        one.close()


def test_noise_goes_from_block_to_block(opened):
    """The second half of a step has the noise of the first, or every block would cool."""
    stage = Stage("one", 100, KELVIN, "fixed")
    engine, folder = opened(stage)
    engine.advance(20)
    before = engine.replica.configuration().rows
    engine.save(folder / "state-000001.restart")
    engine.open(stage, folder / "state-000001.restart", 3, False)
    after = engine.replica.configuration().rows
    np.testing.assert_array_equal(after[:, F], before[:, F])
    np.testing.assert_array_equal(after[:, V], before[:, V])
    # a stage that begins has its own
    engine.open(stage, folder / "state-000001.restart", 3, True)
    assert np.abs(engine.replica.configuration().rows[:, F] - before[:, F]).max() > 1e-3


@pytest.mark.parametrize("box", ["iso", "aniso"])
def test_density_in_a_box_that_moves(box, opened):
    """The recorded Q is that of the current box, not of the box at the start of the block."""
    engine, _ = opened(Stage("one", 1000, KELVIN, box))
    start = engine.replica.lengths
    engine.advance(300)
    lengths = engine.replica.lengths
    assert np.abs(lengths / start - 1).max() > 1e-3
    x = engine.replica.configuration().rows[:, X]
    expected = abs(np.exp(2j * np.pi * 6 * x[:, 0] / lengths[0]).sum()) / np.sqrt(len(x))
    q = engine.row()[ROW.index("q")]
    assert q == pytest.approx(expected, rel=1e-12)


def test_a_folder_with_spaces(opened):
    """The script also has commands that LAMMPS wants before the box."""
    script = "newton on\natom_modify map yes sort 100 2.0\nprocessors * * 1  # along z\n"
    stage = Stage("one", 100, KELVIN, "z", kappa_eV=0.01, center=5.0)
    engine, folder = opened(stage, script=script, folder="with a space")
    engine.advance(10)
    first = engine.row()
    engine.save(folder / "state-000001.restart")
    engine.open(stage, folder / "state-000001.restart", 3, False)
    np.testing.assert_allclose(engine.row(), first, rtol=1e-7)
    assert engine.replica.lmp.extract_setting("newton_pair") == 1
    text = (folder / "in.potential").read_text()
    assert "\nnewton" not in text and "pair_style" in text
