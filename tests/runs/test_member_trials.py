"""Three runs of single members stand for those of a wide committee."""

import re

import numpy as np
import pytest

import lammps_like as like
from quorum_md import average, load_runs
from quorum_md.units import thermal_energy_eV

KT_EV, N_ATOMS, STEPS = thermal_energy_eV(300), 216, range(0, 8000, 10)
SHIFTS = np.array([0.45, -0.42, 0.4, -0.39, 0.36, -0.4, 0.1, -0.1])
N_MODES = 1.5 * N_ATOMS


def write_log(folder, member, bend):
    """Write a run of the mean or of a member, which pulls on a harmonic coordinate x.

    The volume is 3000 + x Å³. With `bend` it has a term in x² too, which the mean hardly shows.
    """
    rng = np.random.default_rng(8 if member is None else member)
    forces = SHIFTS * np.sqrt(N_MODES)
    factors = np.full(8, 1 / 8) if member is None else np.eye(8)[member]
    x = rng.normal(size=STEPS[-1] + 1) + forces @ factors
    rest = rng.gamma(N_MODES, size=len(x))
    energies_eV = KT_EV * ((rest + x**2 / 2)[:, None] - np.outer(x, forces))
    columns = {"Temp": np.full(len(x), 300.0), "PotEng": energies_eV @ factors}
    columns["Volume"] = 3000 + x + bend * np.maximum(np.abs(x) - 4, 0) ** 2
    script = f"units metal\nread_data copper.data\n  {N_ATOMS} atoms\n"
    script += "pair_style hybrid/scaled" + "".join(f" {x} eam" for x in factors) + "\n"
    for k in range(1, 9):
        script += f"pair_coeff 1 1 eam {k} {k}.eam\ncompute e{k} all pair eam {k}\n"
        columns[f"c_e{k}"] = energies_eV[:, k - 1]
    text = f"run {STEPS[-1]}\n" + like.one(None, STEPS, table=columns, vector="c_e")
    return like.write(folder, text, script=script, name=f"log.{member}")


def list_named(result):
    (advice,) = (x.advice for x in result.reason_details if x.kind == "far_members")
    return [*map(int, re.findall(r"\d", re.sub(r"\(.*?\)", "", advice)))]


def average_volume(folder, members, bend=0.0):
    first, *others = (write_log(folder, k, bend) for k in (None, *members))
    return average(load_runs(first, pool=others, temperature_K=300, discard=0), "vol")


def test_the_three_farthest_members_confirm_the_others(tmp_path):
    named = list_named(average_volume(tmp_path, []))
    assert len(named) == 3 and named[:2] == [0, 1]
    result = average_volume(tmp_path, named)
    assert "far_members" not in result.reason_kinds and "confirm" in " ".join(result.notes)
    assert result.model_error == pytest.approx(np.sqrt(N_MODES) * SHIFTS.std(ddof=1), rel=0.1)


@pytest.mark.parametrize(("members", "bend"), [([0, 1, 2], 0.5), ([2, 6, 7], 0.0)])
def test_runs_that_contradict_or_are_of_near_members_confirm_nothing(tmp_path, members, bend):
    named = list_named(average_volume(tmp_path, members, bend))
    assert 0 < len(named) <= 3 and not {*named} & {*members}
