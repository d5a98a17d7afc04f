"""Keyword learn of fix quorum/swap: energies of chains, ranks and restarts."""

import numpy as np
import pytest

from lammps_tools import run_lammps, write_data
from swap_chain import crystal

pytestmark = pytest.mark.filterwarnings("ignore:.*interaction range")
ALLOY = ["Nb", "Mo", "Ta", "W"]


def script(
    fix,
    steps,
    start="read_data box.data",
    model="nbmotaw dtype float64",
    species=ALLOY,
    units="metal",
):
    return f"""
clear
units {units}
{start}
pair_style quorum {model}
pair_coeff * * {" ".join(species)}
neighbor 0.5 bin
fix mc all quorum/swap {fix}
thermo_style custom step pe f_mc[*]
thermo_modify norm no format float %.17g
run {steps}
write_restart end.restart
"""


@pytest.mark.slow
def test_same_chain_after_restarts_and_on_two_ranks(tmp_path):
    write_data(tmp_path / "box.data", crystal((6, 4, 4), ALLOY, rattle=0.03), ALLOY)
    fix = "1 20 7 1500 types 3 1 2 learn 150 check 1"
    again = "read_restart end.restart"
    whole = run_lammps(script(fix, 170), tmp_path)
    in_parts = script(fix, 31) + script(fix, 126, again) + script(fix, 13, again)
    # the keyword may also be dropped, and be added to a plain chain
    in_parts += script("1 20 7 1500 types 3 1 2", 1, again) + script(fix, 1, again)
    *_, parts, plain, anew = run_lammps(in_parts, tmp_path, 2).tables()
    table = whole.thermo()
    assert "learned chains;" in whole.output
    for name in ("PotEng", "f_mc[1]", "f_mc[2]", "f_mc[11]", "f_mc[12]", "f_mc[13]"):
        assert parts[name][-1] == pytest.approx(table[name][-1], abs=1e-8)
    assert max(table["f_mc[4]"][-1], parts["f_mc[4]"][-1]) < 1e-8
    assert [table[f"f_mc[{k}]"][-1] for k in (8, 9, 10)] == [48] * 3
    assert np.diff(parts["f_mc[2]"])[0] > 13 * 20  # more than all plain trials
    assert anew["f_mc[1]"][0] == plain["f_mc[1]"][-1] == table["f_mc[1]"][-1] + 20


@pytest.mark.parametrize(
    ("name", "cells", "scope"),
    [
        ("weighted baseline", (3, 3, 2), "atoms around"),
        ("two hops", (3, 3, 2), "whole system"),
        pytest.param("two hops", (16, 12, 12), "region around", marks=pytest.mark.slow),
    ],
)
def test_energies_of_chains_add_up(swap_models, name, cells, scope, tmp_path):
    """In either units, whose constants differ too little to change a decision."""
    species = ["Ar", "Kr"]
    atoms = crystal(cells, species, lattice_A=2.9)
    write_data(tmp_path / "box.data", atoms, species)
    start = "read_data box.data\nregion few block 0 9 0 9 0 6"
    fix = "1 12 7 2000 learn 100 check 1 region few"
    scripts = [script(fix, 9, start, swap_models[name], species, x) for x in ("metal", "real")]
    run = run_lammps("".join(scripts), tmp_path, 2)
    metal, real = run.tables()
    assert scope in run.output
    assert metal["f_mc[2]"][-1] == real["f_mc[2]"][-1] > 24
    assert metal["f_mc[4]"][-1] < 1e-8


def test_chains_are_the_default_of_a_long_run_whose_trials_take_the_whole_system(
    swap_models, tmp_path
):
    species = ["Ar", "Kr"]
    write_data(tmp_path / "box.data", crystal((3, 3, 2), species, lattice_A=2.9), species)

    def write(steps, start="read_data box.data", words="", name="two hops", planned=600):
        fix = f"1 10 7 2000 {words}\nfix_modify mc steps {planned}"
        return script(fix, steps, start, swap_models[name], species)

    def learns(text):
        return "learning chains of swaps" in run_lammps(text, tmp_path).output

    again = "read_restart end.restart"
    whole = run_lammps(write(8), tmp_path)
    assert "chains are learned until step 200" in whole.output
    parts = run_lammps(write(3) + write(5, again, planned=0), tmp_path).tables()[-1]
    assert parts["PotEng"][-1] == pytest.approx(whole.thermo()["PotEng"][-1], abs=1e-8)
    assert parts["f_mc[1]"][-1] == whole.thermo()["f_mc[1]"][-1]
    # a run that is too short, and its continuation; the keywords; local energies
    plain = write(1, planned=599) + write(1, again) + write(1, words="learn 0")
    assert not learns(plain + write(1, words="pairs 1 2 1") + write(1, name="weighted baseline"))


@pytest.mark.parametrize(
    "words", ["-1", "yes", "10 neighbors 3", "10 sgc 0 0 0 0", "10 pairs 1 2 1"]
)
def test_refusals(words, tmp_path):
    write_data(tmp_path / "box.data", crystal((2, 2, 2), ALLOY), ALLOY)
    run = run_lammps(script(f"1 1 7 900 learn {words}", 0), tmp_path, check=False)
    assert "ERROR: fix quorum/swap: learn:" in run.output
