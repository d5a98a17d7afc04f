"""A calculator is known by its results, and a command by its whole files."""

import runpy
from functools import partial

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.lj import LennardJones
from dft_tools import InProcess, labelled

from quorum_md.models.dft.code import Code
from quorum_md.models.dft.handover import SCRIPT, write_calculator
from quorum_md.models.dft.labeller import (
    Labeller,
    OtherSettings,
    describe_differences,
    rank_for_comparison,
)
from quorum_md.models.dft.reference import Reference
from quorum_md.models.dft.settings import read_settings
from quorum_md.models.dft.store import Store


def test_noise_is_told_from_a_change():
    rng = np.random.default_rng(0)

    def count_refusals(change_eV):
        draws = (
            [labelled(bulk("Cu"), x) for x in rng.normal([change_eV, 0, 0, 0], 0.001)]
            for _ in range(100)
        )
        return sum(bool(describe_differences(repeats, stored)) for stored, *repeats in draws)

    assert count_refusals(0.0) <= 4 and count_refusals(0.03) == 100


def test_the_compared_structure_has_all_elements_and_forces():
    perfect, pure, mixed, large = (bulk("Cu") * (n, 1, 1) for n in (2, 2, 3, 4))
    for atoms in (perfect, mixed, large):
        atoms.symbols[0] = "Ag"
    for atoms in (pure, mixed, large):
        atoms.rattle(0.1)
    assert rank_for_comparison([*map(labelled, (perfect, pure, large, mixed))])[0] == mixed


def test_a_large_file_of_a_command_counts_whole(tmp_path):
    digests = set()
    for last in (b"1", b"2"):
        with open(tmp_path / "model", "wb") as file:
            file.seek(51_000_000)
            file.write(last)
        digests.add(read_settings(Code(tmp_path, "run model"), tmp_path).digest)
    assert len(digests) == 2


class Restartable(LennardJones):
    def __init__(self, restart=None, atoms=None, **options):
        assert restart is None
        super().__init__(**options)


@pytest.mark.parametrize(
    "given",
    [
        partial(Restartable, sigma=2),
        partial(lambda cell, sigma: LennardJones(sigma=sigma * len(cell)), sigma=2),
        lambda sigma=2, atoms=None: LennardJones(sigma=sigma * len(atoms)),
    ],
)
def test_a_structure_goes_only_to_its_own_argument(tmp_path, monkeypatch, given):
    monkeypatch.syspath_prepend(tmp_path)
    for name, content in write_calculator(given).items():
        (tmp_path / name).write_bytes(content)
    assert runpy.run_path(tmp_path / SCRIPT)["calculator"](bulk("Cu")).parameters.sigma == 2


def test_a_command_that_changes_outside_its_files_is_refused(tmp_path):
    structures = [bulk("Cu", a=3.5 + 0.02 * k) for k in range(6)]

    def label(n, offset_eV):
        (tmp_path / "settings.py").write_text(f"offset_eV = {offset_eV}\n")  # which nothing names
        dft = InProcess(tmp_path)
        reference = Reference(Code(tmp_path, "code {input} {output}"), executor=dft)
        return Labeller(reference, Store(tmp_path / "run")).label(structures[:n]), dft.inputs

    assert [len(label(n, 0.0)[1]) for n in (2, 2, 4)] == [2, 0, 3]
    with pytest.raises(OtherSettings, match="the energy by 1 meV per atom"):
        label(6, 0.001)
    assert Store(tmp_path / "run").n_done == 4
    energies_eV = [x.get_potential_energy() for x in label(6, 0.0)[0]]
    assert energies_eV == pytest.approx([labelled(x).get_potential_energy() for x in structures])
