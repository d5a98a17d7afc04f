"""The CUDA kernels of the built-in potential give the results of the CPU in double precision."""

import re
import shutil
import subprocess

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk

from ipi_tools import command, direct, read_members, read_properties, simulation, system
from lammps_tools import read_dump, run_lammps, write_data
from quorum_md.base.native import source_folder
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models import gpu_kernel, load_potential
from quorum_md.models.gpu_kernel import GpuPotential
from quorum_md.models.potential import find_model
from quorum_md.units import EV_A3_BAR

MODEL = "nbmotaw3"  # its members have remainders
ELEMENTS = ["Nb", "Mo", "Ta", "W"]
# errors of single precision: eV per atom for energies and virials, eV/Å for forces
ENERGY_EV, FORCE_EV_A, VIRIAL_EV = 2e-5, 1e-4, 1e-4
SHEAR = np.array([[1.02, 0.08, -0.05], [0.0, 0.97, 0.07], [0.04, 0.0, 1.01]])


def alloy(repeats, seed=0, elements=ELEMENTS, cubic=True):
    atoms = bulk("W", a=3.24, cubic=cubic) * repeats
    atoms.symbols = np.random.default_rng(seed).permutation(np.resize(elements, len(atoms)))
    atoms.rattle(0.08, seed=seed)
    return atoms


def odd_structures():
    """Return a skew cell with unwrapped atoms, one atom, a slab, a dense cell and a close pair."""
    skew = alloy((3, 2, 2), cubic=False)
    skew.set_cell(skew.cell @ SHEAR, scale_atoms=True)
    skew.positions += np.random.default_rng(0).integers(-3, 4, (12, 3)) @ skew.cell
    slab = alloy((1, 1, 3))
    slab.pbc = True, True, False
    dense = alloy((2, 1, 1))
    dense.set_cell(0.85 * dense.cell, scale_atoms=True)
    far = Atoms("NbMoW", [[0, 0, 0], [1.7, 0, 0], [256, 1, 1]])  # positions repeat after 256 Å
    return [skew, alloy(1, cubic=False), slab, dense, far]


def assert_as_on_the_cpu(atoms, members_eV, forces_eV_A, virial_eV, model=MODEL):
    (exact,) = load_potential(model, dtype="float64").evaluate(atoms, virial=True)
    scale = max(1.0, np.abs(exact.forces_eV_A).max() / 5)
    assert np.abs(members_eV - exact.member_energies_eV).max() < scale * ENERGY_EV * len(atoms)
    assert np.abs(forces_eV_A - exact.forces_eV_A).max() < scale * FORCE_EV_A
    assert np.abs(virial_eV - exact.virial_eV).max() < scale * VIRIAL_EV * len(atoms)
    return exact


def assert_batch_as_on_the_cpu(potential, structures, model=MODEL):
    assert isinstance(potential, GpuPotential)
    for atoms, x in zip(structures, potential.evaluate(structures, virial=True), strict=True):
        exact = assert_as_on_the_cpu(atoms, x.member_energies_eV, x.forces_eV_A, x.virial_eV, model)
        assert x.atom_energies_eV == pytest.approx(exact.atom_energies_eV, abs=3e-4)


def test_a_batch_of_odd_structures(gpu):
    assert_batch_as_on_the_cpu(load_potential(MODEL, "cuda"), odd_structures())


def test_some_elements_of_a_model_and_then_others(gpu):
    potential = load_potential(MODEL, "cuda")
    for elements in (["Mo", "W"], ["Nb", "W"]):
        assert_batch_as_on_the_cpu(potential, [alloy((2, 1, 1), elements=elements)])


def test_a_network_whose_sizes_are_padded(gpu, alloy_file):
    atoms = alloy(2, elements=["Ni", "Cu"])
    assert_batch_as_on_the_cpu(load_potential(alloy_file, "cuda", "float32"), [atoms], alloy_file)


def test_the_bits_depend_on_nothing_but_the_structure(gpu, monkeypatch):
    potential = load_potential(MODEL, "cuda")
    atoms = odd_structures()[0]

    def evaluate(*structures):
        last = potential.evaluate(structures, virial=True, member_energies=False)[-1]
        return last.energy_eV, last.forces_eV_A.tobytes(), last.virial_eV.tobytes()

    alone = evaluate(atoms)
    assert evaluate(alloy(1), atoms) == alone
    for size_A in (0.1, 1.0):  # within the skin of the lists, and beyond it
        moved = atoms.copy()
        moved.rattle(size_A)
        evaluate(moved)
        assert evaluate(atoms) == alone
    monkeypatch.setenv("EMULATED_ORDER", "backward")
    assert evaluate(atoms) == alone


def test_single_members_and_swaps_are_left_to_the_cpu(gpu):
    atoms = alloy((2, 1, 1))
    results = [load_potential(MODEL, device) for device in ("cuda", "cpu")]
    forces = [x.evaluate(atoms, member_forces=True)[0].member_forces_eV_A for x in results]
    np.testing.assert_array_equal(*forces)
    assert results[0].frozen(atoms).one_hop


def test_atoms_on_top_of_each_other_are_an_error_that_leaves_no_trace(gpu):
    potential = load_potential(MODEL, "cuda")
    atoms = alloy((2, 1, 1))
    crashed = atoms.copy()
    crashed.positions[1] = crashed.positions[0]
    with pytest.raises(QuorumError, match="not finite"):
        potential.evaluate(crashed)
    assert_batch_as_on_the_cpu(potential, [atoms])


@pytest.mark.parametrize("kernel", ["forces", "remainders"])
def test_a_gpu_with_wrong_results_is_not_used(emulated, monkeypatch, kernel):
    monkeypatch.setenv("EMULATED_SKIP", kernel)
    open_file = gpu_kernel.open_file
    monkeypatch.setattr(
        gpu_kernel, "open_file", lambda *x: open_file(*x) if x[1] == "cpu" else open_file(x[0])
    )
    with pytest.warns(QuorumWarning, match="(differ from those|not finite).*TorchScript runs"):
        assert not isinstance(load_potential(MODEL, "cuda"), GpuPotential)


def test_a_damaged_file_of_compiled_kernels_is_made_anew(
    emulated, alloy_file, tmp_path, monkeypatch
):
    monkeypatch.setattr(gpu_kernel, "cache_folder", lambda: tmp_path)
    load_potential(alloy_file, "cuda", "float32")
    (file,) = tmp_path.glob("cuda-*")
    stamp = file.stat().st_mtime_ns
    load_potential(alloy_file, "cuda", "float32")
    assert file.stat().st_mtime_ns == stamp
    file.write_bytes(file.read_bytes()[:5000])
    assert isinstance(load_potential(alloy_file, "cuda", "float32"), GpuPotential)


def run_script(folder, atoms, n_ranks, potential, more="run 0"):
    """Return the members, forces and virial at the end of a script, and its output."""
    write_data(folder / "start.data", atoms, ELEMENTS)
    members = " ".join(f"$(c_members[{k}]:%.17g)" for k in range(1, 33))
    pressures = " ".join(f"$(c_p[{k}]:%.17g)" for k in (1, 4, 5, 4, 2, 6, 5, 6, 3))
    script = f"""units metal
read_data start.data
{potential}
compute members all pair quorum
compute p all pressure NULL virial
thermo_style custom step pe c_p[1] c_members[1]
thermo_modify norm no format float %.12g
{more}
write_dump all custom end.dump id fx fy fz x y z modify format float %.17g
print "{members} {pressures}" file numbers.dat
"""
    run = run_lammps(script, folder, n_ranks, timeout_s=300)
    numbers = np.loadtxt(folder / "numbers.dat")
    rows = read_dump(folder / "end.dump", 6)
    atoms.positions = rows[:, 3:]
    virial_eV = numbers[32:].reshape(3, 3) * atoms.get_volume() / EV_A3_BAR
    return (numbers[:32], rows[:, :3], virial_eV), run


STYLE = f"pair_style quorum {MODEL} device cuda\npair_coeff * * Nb Mo Ta W"


def test_dynamics_on_two_ranks(gpu, tmp_path):
    """Atoms change their ranks, and the alarm looks at step 100."""
    atoms = alloy(8 if gpu == "real" else (4, 1, 1))
    more = """neighbor 0.3 bin
velocity all create 3000 1
fix move all nve
timestep 0.005
reset_timestep 85
run 20"""
    results, run = run_script(tmp_path, atoms, 2, STYLE, more)
    exact = assert_as_on_the_cpu(atoms, *results)
    assert run.thermo()["PotEng"][-1] == pytest.approx(exact.energy_eV, abs=ENERGY_EV * len(atoms))
    assert "occasional" in run.output and "Neighbor list builds = 0" not in run.output
    gpus = re.findall(r"quorum: rank (\d) on \S+ uses (cuda:\d)", run.output)
    assert gpus == [("0", "cuda:0"), ("1", "cuda:1")] or (gpu == "real" and len(gpus) == 2)


@pytest.mark.parametrize(
    "commands",
    [
        "compute e all pe/atom\nfix s all pair 1 quorum spread 0\nvariable a atom c_e+100*f_s",
        "compute s all stress/atom NULL virial\nvariable a atom c_s[1]/1e6",
        "fix s all quorum/swap 1 20 1 3000\nfix m all nve\nvariable a atom type",
        "pair_style hybrid/overlay quorum {} zero 3\npair_coeff * * quorum Nb NULL Ta W\n"
        "pair_coeff * * zero\ncompute e all pe/atom\nvariable a atom c_e",
    ],
    ids=["energies", "stress", "swaps", "hybrid"],
)
def test_values_of_atoms_are_those_of_the_cpu(gpu, tmp_path, commands):
    values = []
    for device in ("cuda", "cpu"):
        style = f"{STYLE}\n{commands}".format(f"{MODEL} device cuda").replace("cuda", device)
        more = "dump d all custom 2 a.dump id v_a\ndump_modify d delay 2 format float %.9g\nrun 2"
        results, run = run_script(tmp_path, alloy((2, 2, 1)), 1, style, more)
        assert ("kernel (float32, cuda:0" in run.output) == (device == "cuda")
        values.append(np.r_[read_dump(tmp_path / "a.dump", 1).ravel(), *map(np.ravel, results)])
    np.testing.assert_allclose(*values, rtol=0, atol=1e-3)


def test_lammps_says_why_a_gpu_fails(emulated, tmp_path, monkeypatch):
    monkeypatch.setenv("EMULATED_SKIP", "forces")
    script = "units metal\nregion b block 0 9 0 9 0 9\ncreate_box 4 b\n"
    run = run_lammps(script + STYLE.replace("cuda", "cuda kernel on"), tmp_path, check=False)
    assert re.search("CUDA kernel cannot run .* not finite.*; use kernel auto", run.errors[0])


def test_the_beads_of_i_pi_in_one_batch(gpu, tmp_path, monkeypatch):
    """With the same random numbers, they take the steps that they take one by one on the CPU."""
    monkeypatch.setenv("EMULATED_LOG", str(tmp_path / "blocks"))
    results = []
    for name, batch, device in (("batch", 4, "cuda"), ("one-by-one", 1, "cpu")):
        (folder := tmp_path / name).mkdir()
        alloy((2, 2, 1)).write(folder / "start.xyz")
        field = direct(batch, model=MODEL, device=device)
        text = simulation(force_field=field, systems=system(beads=4), steps=6)
        (folder / "input.xml").write_text(text)
        subprocess.run(command("i-pi", "input.xml"), cwd=folder, check=True, timeout=200)
        energies = read_properties(folder / "simulation.out")["potential"]
        results.append(
            np.r_[energies, read_members(next(folder.glob("*committee_pot*")))[1].ravel()]
        )
    assert np.ptp(energies) > 0.01
    np.testing.assert_allclose(*results, rtol=0, atol=8 * ENERGY_EV)
    if gpu == "emulated":  # four beads of eight atoms fill two blocks
        assert (tmp_path / "blocks").read_text().split().count("2") >= 6


@pytest.mark.gpu
@pytest.mark.parametrize(("model", "elements"), [(MODEL, ELEMENTS), ("hea25", ["Fe", "Cr", "V"])])
def test_a_large_box(model, elements):
    if not shutil.which("nvidia-smi"):
        pytest.skip("this machine has no GPU")
    assert_batch_as_on_the_cpu(load_potential(model, "cuda"), [alloy(25, 1, elements)], model)


@pytest.mark.skipif(not shutil.which("nvcc"), reason="needs nvcc")
def test_nvcc_compiles_the_kernels_and_no_step_spills_registers(tmp_path):
    parameters = load_potential(find_model(MODEL)).parameters
    hidden = parameters["net.weight_2"].shape
    sizes = 4, parameters["n_radial"], parameters["net.shift"].shape[1], parameters["n_partners"]
    words = ", ".join(map(str, (*sizes, *hidden, 32)))
    (tmp_path / "k.cu").write_text(f'#define SIZES {words}\n#include "gpu/kernels.cuh"\n')
    options = "-std=c++17 --expt-relaxed-constexpr -arch=sm_80 -cubin -Xptxas -v".split()
    nvcc = ["nvcc", *options, f"-I{source_folder()}", "k.cu"]
    done = subprocess.run(nvcc, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    spills = dict(re.findall(r"properties for (\w+)\s+.*?(\d+) bytes spill stores", done.stderr))
    assert [spills[name] for name in ("density", "network", "forces")] == ["0"] * 3
