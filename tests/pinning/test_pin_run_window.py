"""κ of pinned runs where it is chosen: by the width, by the time step, and of controls."""

from types import SimpleNamespace

import numpy as np
import pytest

from pin_tools import read
from quorum_md.errors import QuorumError
from quorum_md.pinning import bias
from quorum_md.pinning.bias import choose_kappa
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.jobs import Planned
from quorum_md.pinning.prepare import check_variable, prepare_input, stages
from quorum_md.units import thermal_energy_eV


def kappas(tmp_path, inertia, *factors):
    file = read(tmp_path)
    return [choose_kappa(file, 100.0, 10.0, inertia, one) for one in factors]


@pytest.mark.parametrize("inertia", [1e-6, 1.0])
def test_a_control_is_a_multiple(inertia, tmp_path):
    """Also where the time step is what limits κ."""
    (kappa, why), (control, of_it) = kappas(tmp_path, inertia, 1.0, 2.0)
    assert control == pytest.approx(2 * kappa, rel=1e-12)
    by_width = thermal_energy_eV(100.0) / 0.1**2
    assert kappa == pytest.approx(min(by_width, 0.09 / inertia))
    assert ("time step" in why) == (inertia == 1.0) and "times 2" in of_it


def test_a_control_too_stiff(tmp_path):
    with pytest.raises(QuorumError, match=r"kappa_eV: got 1.8, .* expected at most 1"):
        kappas(tmp_path, 1.0, 20.0)


@pytest.mark.parametrize("interface", ["110", "111", "210"])
def test_fccubic_of_a_crystal_turned_by_its_interface(interface, tmp_path):
    """The angles that the refusal says give the value of the crystal along the axes."""

    def counted(interface, more=""):
        (tmp_path / "cv.dat").write_text(
            "UNITS LENGTH=A ENERGY=eV\n"
            "cv: FCCUBIC SPECIES=@mdatoms MORE_THAN={SMAP R_0=0.45 A=8 B=8} "
            f"SWITCH={{CUBIC D_0=4.09 D_MAX=5.11}} ALPHA=27 {more}\n"
        )
        tables = {"crystal": {"interface": interface}, "order_parameter": {"plumed": "cv.dat"}}
        ready = prepare_input(read(tmp_path, **tables))
        return ready.values[0] / len(ready.box.atoms)

    straight = counted("100")
    assert straight > 0.9
    with pytest.raises(QuorumError, match=r"line 2: FCCUBIC takes the axes .* add PHI=") as error:
        counted(interface)
    angles = str(error.value).split("; add ")[1]
    assert counted(interface, angles) == pytest.approx(straight, abs=0.03)


def test_a_melt_with_crystal_left_in_it(tmp_path, monkeypatch):
    """Its Q is far from the crystal's, but too large for a melt, whatever the size of the box."""
    ready = prepare_input(read(tmp_path))
    (melt, *_) = stages(ready, Planned("liquid", 90.0))
    assert melt.name == "melt" and melt.order == 4.0
    monkeypatch.setattr(bias, "_q_and_std", lambda job: job.level)
    solid = SimpleNamespace(level=(0.8 * ready.values[0], 0.6), temperature_K=90.0)
    bias.check_phases(ready, solid, SimpleNamespace(level=(1.0, 0.5)))
    with pytest.raises(QuorumError, match="one of them melted or froze"):
        bias.check_phases(ready, solid, SimpleNamespace(level=(4.5, 0.5)))


class Series(dict):
    """Columns of a run at 90 K."""

    temperature_K = 90.0


def test_a_melt_that_boils(tmp_path):
    """A melt may be a fifth larger than its crystal, but not twice as large."""
    file = read(tmp_path)
    solid, melt, gas = (Series(volume_A3=np.full(10, x)) for x in (100.0, 120.0, 200.0))
    bias.check_melt(file, solid, melt)
    with pytest.raises(QuorumError, match="has 2 times the volume of the crystal, .* it boils"):
        bias.check_melt(file, solid, gas)


class Counter:
    """Counts atoms within some distance of their sites; flat within half of it, and beyond it."""

    text = "counter"

    def __init__(self, atoms, distance_A):
        self.places, self.distance_A = atoms.positions.copy(), distance_A

    def evaluate(self, atoms):
        away = atoms.positions - self.places
        r = np.linalg.norm(away, axis=1) / self.distance_A
        slope = np.where((r > 0.5) & (r < 1.0), -2.0, 0.0)
        value = np.clip(2 * (1 - r), 0, 1).sum()
        return float(value), slope[:, None] * away / r[:, None] / self.distance_A**2


def test_a_counter_that_is_flat_in_both_phases(tmp_path):
    """Counts all atoms, although few of them matter in a crystal or in a melt."""
    file = read(tmp_path, box={"repeats": [3, 3, 4]})
    box = build_box(file)
    crystal, pieces = check_variable(file, box, Counter(box.atoms, 1.2))
    assert crystal > 140 and pieces < 60
