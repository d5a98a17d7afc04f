"""Energies in single precision with large atomic references never decide on swaps."""

import numpy as np
import pytest
import torch
from ase.build import bulk

from lammps_tools import run_lammps
from quorum_md.base.rounding import measure_rounding_eV
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.models import load_potential
from quorum_md.swaps import SwapMonteCarlo

MODEL = """import numpy as np
from ase.calculators.emt import EMT

class Rounded(EMT):
    def calculate(self, *args, **keywords):
        super().calculate(*args, **keywords)
        self.results["energy"] = float(np.{dtype}(self.results["energy"] - 5e4 * len(self.atoms)))
        del self.results["energies"]

members = [Rounded()]
"""
SCRIPT = """units metal
lattice fcc 3.8
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box basis 2 2
mass 1 63.55
mass 2 196.97
pair_style quorum model.py
pair_coeff * * Cu Au
fix move all nvt temp 600 600 0.1
velocity all create 600 1
{moves}
run 2
"""


def make_alloy():
    atoms = bulk("Cu", a=3.8, cubic=True) * 2
    atoms.symbols[::4] = "Au"
    atoms.rattle(0.05)
    return atoms


@pytest.mark.parametrize("n_rows", [1, 40])
def test_the_estimate_is_the_noise_of_a_difference(n_rows):
    exact_eV = np.random.default_rng(0).normal(-1.5e5, 10, (2, 20_000, n_rows))
    rounded_eV = exact_eV.astype(np.float32).astype(float)
    noise_eV = np.diff((rounded_eV - exact_eV).sum(axis=2), axis=0).std()
    assert measure_rounding_eV(rounded_eV[0, 0]) == pytest.approx(noise_eV, rel=0.02)
    assert measure_rounding_eV(exact_eV[0, 0]) == 0


@pytest.mark.filterwarnings("ignore:.*is a single model")
def test_python_refuses_coarse_energies(tmp_path):
    for dtype in ("float32", "float64"):
        (tmp_path / f"{dtype}.py").write_text(MODEL.format(dtype=dtype))
    options = {"temperature_K": 600, "seed": 1}
    with pytest.raises(QuorumError, match="single precision .* 0.051 eV"):
        SwapMonteCarlo(make_alloy(), tmp_path / "float32.py", **options)
    chain = SwapMonteCarlo(make_alloy(), tmp_path / "float64.py", **options)
    chain.run(2)
    assert chain.attempts == 2


@pytest.mark.parametrize(
    ("dtype", "moves", "is_refused"),
    [
        ("float32", "fix mc all quorum/swap 1 1 1 600", True),
        ("float32", "fix mc all atom/swap 1 1 1 600 types 1 2", True),
        ("float32", "", False),
        ("float64", "fix mc all quorum/swap 1 1 1 600", False),
    ],
)
def test_lammps_refuses_coarse_energies_for_swaps(tmp_path, dtype, moves, is_refused):
    (tmp_path / "model.py").write_text(MODEL.format(dtype=dtype))
    output = run_lammps(SCRIPT.format(moves=moves), tmp_path, check=not is_refused).output
    assert ("rounds differences of the energy by 0.051 eV" in output) == is_refused


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")  # of e3nn and TorchScript
def test_mace_keeps_large_references_in_double_precision(tmp_path, monkeypatch):
    modules = pytest.importorskip("mace.modules", reason="needs the extra [train]")
    from e3nn import o3

    monkeypatch.chdir(tmp_path)
    torch.manual_seed(0)
    blocks = modules.interaction_classes
    model = modules.ScaleShiftMACE(
        r_max=4.0, num_bessel=4, num_polynomial_cutoff=5, max_ell=1, num_interactions=1,
        interaction_cls=blocks["RealAgnosticResidualInteractionBlock"],
        interaction_cls_first=blocks["RealAgnosticInteractionBlock"],
        num_elements=2, hidden_irreps=o3.Irreps("4x0e"), MLP_irreps=o3.Irreps("4x0e"),
        atomic_energies=np.array([-45230.0, -518000.0]), avg_num_neighbors=1,
        atomic_numbers=[29, 79], correlation=2, gate=torch.nn.functional.silu,
        atomic_inter_scale=1.0, atomic_inter_shift=0.0,
    )  # fmt: skip
    torch.save(model.float(), "m.model")
    atoms = make_alloy()
    try:
        exact_eV = load_potential("m.model", dtype="float64").evaluate([atoms])[0].energy_eV
        assert abs(load_potential("m.model").evaluate([atoms])[0].energy_eV - exact_eV) < 1e-4
        assert main(["import", "m.model", "-o", "m.pt"]) == 0
        assert abs(load_potential("m.pt").evaluate([atoms])[0].energy_eV - exact_eV) < 1e-4
    finally:
        torch.set_default_dtype(torch.float32)
