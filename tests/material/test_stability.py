"""Changes of phase in finished runs, on trajectories that are drawn with a known change."""

import ase.io
import numpy as np
import pytest
from ase.build import bulk

from quorum_md.lammps.stability import change_in_trajectory, change_of_enthalpy

SALT = bulk("CaF2", "fluorite", a=5.5, cubic=True) * (2, 2, 3)


@pytest.mark.parametrize(
    ("mobile", "is_melt", "by_motion", "kind"),
    [
        ((), False, True, ""),
        (("F",), False, True, ""),
        (("F",), False, False, "transforms melts"),
        (("Ca", "F"), False, True, "melts"),
        (("Ca", "F"), False, False, "melts"),
        (("Ca", "F"), True, True, ""),
        (("F",), True, True, "does_not_flow"),
        ((), True, False, "freezes"),
    ],
)
def test_a_crystal_an_ionic_conductor_and_a_melt(tmp_path, mobile, is_melt, by_motion, kind):
    rng, frames = np.random.default_rng(0), [SALT.copy() for _ in range(60)]
    walks_A = rng.normal(0, 0.5, (60, len(SALT), 3)).cumsum(axis=0)
    for step, (atoms, walk_A) in enumerate(zip(frames, walks_A, strict=True)):
        atoms.positions += np.isin([*SALT.symbols], mobile)[:, None] * walk_A
        atoms.rattle(0.12, rng=rng)
        atoms.wrap()
        atoms.info["step"] = step
    ase.io.write(path := tmp_path / "run.extxyz", frames)
    change = change_in_trajectory(path, SALT, is_melt, by_motion)
    assert change.kind in kind.split() if kind else not change


def test_a_small_melt_that_freezes_late_is_found_by_its_enthalpy():
    enthalpies = np.random.default_rng(0).normal(1.0, 0.4, 120)
    assert not change_of_enthalpy(enthalpies, 0.5, is_melt=True)
    enthalpies[90:] -= 1.0
    assert change_of_enthalpy(enthalpies, 0.5, is_melt=True).kind == "freezes"
    assert change_of_enthalpy(enthalpies, 0.5, is_melt=False).kind == "melts"
