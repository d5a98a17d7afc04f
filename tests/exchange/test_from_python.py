"""`quorum_md.replica_exchange`, which runs LAMMPS."""

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT

from quorum_md import QuorumError, averages_of, load_potential, replica_exchange


def make_alloy():
    atoms = bulk("Cu", a=3.6, cubic=True) * 2
    atoms.symbols[::2] = "Ni"
    return atoms


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ({"model": None}, "expected a model file"),
        ({"temperatures_K": ()}, "temperature"),
        ({"settings": {"exchange": {"attempts": 5}}}, "is an argument too"),
        ({"settings": {"run": {"sed": 5}}}, "seed"),
    ],
)
def test_bad_arguments_start_no_run(tmp_path, alloy_file, arguments, said):
    arguments = {"model": alloy_file, "temperatures_K": [900, 1000]} | arguments
    with pytest.raises(QuorumError, match=said):
        replica_exchange(make_alloy(), folder=tmp_path, **arguments)
    assert not [*tmp_path.glob("*/checkpoints")]


@pytest.mark.slow
def test_a_run_is_extended_and_has_the_energies_of_its_frames(tmp_path, alloy_file):
    arguments = {"model": alloy_file, "temperatures_K": [900, 1000], "folder": tmp_path}
    short = replica_exchange(make_alloy(), attempts=20, **arguments)
    runs = replica_exchange(make_alloy(), attempts=60, **arguments)
    assert [x.temperature_K for x in runs] == [900, 1000]
    assert (short[0].steps[-1], runs[0].steps[-1]) == (400, 1200)
    potential = load_potential(alloy_file)
    observables = {"again": lambda x: potential.forward([x], False).energies_eV.mean()}
    for section in averages_of(runs, observables | {"pe": "pe"}, each="temperature"):
        assert section.result("again").mean == pytest.approx(section.result("pe").mean, abs=1e-3)
    with pytest.raises(QuorumError, match="other atoms or other dynamics"):
        replica_exchange(make_alloy(), attempts=60, swaps=False, **arguments)
    with pytest.raises(QuorumError, match="give these states, or another folder"):
        replica_exchange(make_alloy(), attempts=60, **arguments | {"temperatures_K": [900, 990]})


@pytest.mark.slow
def test_a_calculator_runs_at_constant_pressure(tmp_path):
    runs = replica_exchange(
        make_alloy(),
        model=EMT(),
        temperatures_K=[900, 1000],
        pressure_GPa=0,
        attempts=6,
        folder=tmp_path,
    )
    assert runs[0].pressure_GPa == 0 and np.ptp(runs[0].table.column("volume").values) > 0.1
