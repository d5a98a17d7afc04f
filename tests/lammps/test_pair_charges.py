"""pair_style quorum with a model that has charges, against ASE and i-PI."""

import numpy as np
import pytest
from ase.build import bulk
from ase.io import write

import ipi_tools
from charged_models import CHARGES_E, cluster, salt, write_charged
from lammps_tools import NKTV2P, assert_refused, read_dump, run_lammps, run_one_by_one
from quorum_md.models import load_potential
from quorum_md.models.committee import assemble
from quorum_md.models.metatomic import MetatomicPotential
from quorum_md.runs.lammps import load_run
from quorum_md.units import HARTREE_EV, KCAL_MOL_EV

pytestmark = pytest.mark.slow
KSPACE = "kspace_style ewald 1e-8"
VOIGT = [0, 1, 2, 0, 0, 1], [0, 1, 2, 1, 2, 2]  # in the order of LAMMPS
OUTPUT = """compute members all pair quorum
compute atom all pe/atom
compute virial all pressure NULL virial
compute stress all stress/atom NULL virial
compute sum all reduce sum c_stress[*]
thermo_style custom step pe vol c_virial[*] c_sum[*] c_members[*]
thermo_modify norm no format float %.15g
dump d all custom 1 {tag}.dump id fx fy fz c_atom
dump_modify d format float %.15g
"""


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return write_charged(tmp_path_factory.mktemp("charged") / "charged.pt")


def system(folder, atoms, style, *, units="metal", atom_style="charge", name="start"):
    """Commands up to pair_coeff. The data file has charges of 0."""
    options = {"specorder": ["Na", "Cl"], "masses": True, "atom_style": atom_style}
    write(folder / f"{name}.data", atoms, format="lammps-data", **options)
    part = "quorum " if style.startswith("hybrid") else ""
    return f"""clear
units {units}
atom_style {atom_style}
boundary {"p p p" if atoms.pbc.all() else "f f f"}
read_data {name}.data
pair_style {style}
pair_coeff * * {part}Na Cl
"""


@pytest.mark.filterwarnings("ignore:.*uniform background")
@pytest.mark.parametrize("ranks", [1, 2])
def test_lammps_has_the_numbers_of_ase(model, tmp_path, ranks):
    scaled, twice = tmp_path / "scaled.pt", tmp_path / "twice.pt"
    assemble([MetatomicPotential(model)], scaled, description="scaled", alpha=1.5)
    parts = [MetatomicPotential(x) for x in (model, write_charged(tmp_path / "b.pt", seed=1))]
    assemble(parts, twice, description="two files with the same charges")
    free = cluster()
    free.cell = [12, 12, 12]
    free.center()
    cell, half = salt((2, 2, 1)), "variable half equal 0.5\nfix scale all adapt 1 kspace v_half"
    cases = [  # file, atoms, pair style, further lines, units, factor of the energy
        (model, cell, "quorum {}", KSPACE, "metal", 1),
        (model, cell, "quorum {} kernel off coulomb 6", KSPACE, "metal", 1),
        (model, cell, "quorum {}", "kspace_style pppm 1e-7", "real", 1 / KCAL_MOL_EV),
        (model, cell[:-1], "quorum {}", KSPACE, "metal", 1),
        (model, free, "quorum {} coulomb 12", "", "metal", 1),
        (model, cell, "quorum {}", f"{KSPACE}\n{half} pair quorum scale * * v_half", "metal", 0.5),
        (model, cell, "hybrid/overlay quorum {}", f"{KSPACE}\nrun_style respa 2 2", "metal", 1),
        (scaled, cell, "quorum {} kernel on", KSPACE, "metal", 1),
        (twice, cell, "quorum {}", KSPACE, "metal", 1),
    ]
    script = ""
    for k, (file, atoms, style, lines, units, _) in enumerate(cases):
        script += system(tmp_path, atoms, style.format(file), units=units, name=f"s{k}")
        script += f"{lines}\n{OUTPUT.format(tag=k)}run 0\n"
    tables = run_lammps(script, tmp_path, ranks).tables()
    for k, ((file, atoms, _, _, units, factor), row) in enumerate(zip(cases, tables, strict=True)):
        (exact,) = load_potential(file).evaluate(atoms, virial=True)
        numbers = np.ravel(list(row.values()))
        pe, virial, by_atoms, members = numbers[1], numbers[3:9], numbers[9:15], numbers[15:]
        close = {"rtol": 0, "err_msg": f"case {k}"}
        np.testing.assert_allclose(members / factor, exact.member_energies_eV, atol=5e-4, **close)
        np.testing.assert_allclose(members.mean(), pe, atol=1e-8, **close)
        for found in (virial * numbers[2], -by_atoms):
            found_eV = found / NKTV2P[units] / factor
            np.testing.assert_allclose(found_eV, exact.virial_eV[VOIGT], atol=3e-3, **close)
        of_atoms = np.column_stack([exact.forces_eV_A, exact.atom_energies_eV])
        found = read_dump(tmp_path / f"{k}.dump", 4) / factor
        np.testing.assert_allclose(found, of_atoms, atol=5e-5, **close)


def test_ipi_has_the_numbers_of_ase(model, tmp_path):
    atoms = salt()
    write(tmp_path / "start.xyz", atoms, format="extxyz")
    force_field = ipi_tools.direct(model=model)
    text = ipi_tools.simulation(force_field=force_field, systems=ipi_tools.system(), steps=1)
    ipi_tools.run_input(tmp_path, text)
    (exact,) = load_potential(model).evaluate(atoms)
    _, members = ipi_tools.read_members(next(tmp_path.glob("simulation.committee_pot*")))
    np.testing.assert_allclose(members[0] * HARTREE_EV, exact.member_energies_eV, atol=2e-4, rtol=0)


@pytest.mark.filterwarnings("ignore:.*column Temp")  # the runs are too short to get warm
def test_logs_of_dynamics_are_reweighted_with_the_coulomb_energy_once(model, tmp_path):
    """Also beside a fix with an energy and another style, and after a minimisation and swaps."""
    spring = "fix spring all spring/self 1.0\nfix_modify spring energy yes"
    cases = [
        ("quorum {}", "fix mc all atom/swap 10 2 1 300 types 1 2", "c_members[*]"),
        ("quorum {}", spring, "c_members[*] f_spring"),
        ("quorum {}", spring, "c_members c_members[*] f_spring"),
        ("hybrid/overlay quorum {} soft 3.5", "pair_coeff * * soft 1.0", "c_members c_members[*]"),
    ]
    script = ""
    for k, (style, lines, columns) in enumerate(cases):
        script += f"log {k}.lammps\n" + system(tmp_path, salt(), style.format(model))
        script += f"""kspace_style ewald 1e-6
{lines}
compute members all pair quorum
thermo_style custom step temp pe {columns}
thermo_modify norm no format float %.15g
minimize 0 0 1 2
fix move all nvt temp 300 300 0.1
thermo 2
run 60
"""
    first = run_lammps(script, tmp_path).tables()[0]
    np.testing.assert_allclose(np.mean([*first.values()][3:], axis=0), first["PotEng"], rtol=1e-12)
    for k in range(len(cases)):
        run = load_run(tmp_path / f"{k}.lammps", discard=0)
        assert run.reference == "mean" and run.checked
        np.testing.assert_allclose(run.energies_eV.mean(axis=1), run.table.energy_eV("PotEng"))


def test_a_run_that_would_be_wrong_is_refused_with_its_cure(model, tmp_path):
    q, plain = CHARGES_E["Na"], write_charged(tmp_path / "plain.pt", None)
    cure = f"add `set type 1 charge {q}`, `set type 2 charge {-q}`"
    free = cluster()
    free.cell, free.positions = [20, 20, 20], 2 * free.positions
    free.center()
    square = bulk("NaCl", "rocksalt", a=5.7, cubic=True) * (2, 2, 2)
    flux = "compute k all ke/atom\ncompute p all pe/atom\ncompute w all centroid/stress/atom NULL "
    flux += "pair\ncompute flux all heat/flux k p w"
    scale = "variable half equal 0.5\nfix scale all adapt 1 pair quorum scale * * v_half"
    cases = [  # changes of `system`, further lines, words of the message
        ({"atom_style": "atomic"}, KSPACE, "write `atom_style charge`, and add `kspace_style pppm"),
        ({}, "", "add `kspace_style pppm 1e-5`"),
        ({}, f"{KSPACE}\nset type 1 charge 1\nset type 2 charge -1", cure),
        ({}, f"{KSPACE}\nrun 0\nset atom 1 type 2\nrun 1 pre no", cure),
        ({}, f"{KSPACE}\nkspace_modify compute no", "compute no leaves out"),
        ({}, f"{KSPACE}\ndielectric 2", "dielectric changes"),
        ({}, f"{KSPACE}\n{scale}", "is scaled by 0.5 and kspace_style by 1"),
        ({}, f"{KSPACE}\nfix mc all quorum/swap 1 1 1 300", "use fix atom/swap"),
        ({"atoms": square}, f"{KSPACE}\nfix mc all sgcmc 1 0.1 300 0.0", "use fix atom/swap"),
        ({}, f"{KSPACE}\n{flux}", "leave out compute heat/flux"),
        ({"atoms": free}, "", "add `coulomb "),
        ({"style": f"hybrid/scaled 0.5 quorum {model}"}, KSPACE, "does not scale kspace_style"),
        (
            {"style": f"hybrid/overlay quorum {model} coul/long 9"},
            f"pair_coeff * * coul/long\n{KSPACE}",
            "counts them again",
        ),
        ({"style": f"quorum {model} coulomb far"}, KSPACE, "expected a cutoff"),
        ({"style": f"quorum {plain} coulomb 9"}, "", "leaves no charges"),
        ({"style": f"quorum {plain}"}, KSPACE, "incompatible"),
    ]
    folders = [tmp_path / str(k) for k in range(len(cases))]
    for folder, (changes, lines, _) in zip(folders, cases, strict=True):
        folder.mkdir()
        start = system(folder, **{"atoms": salt((5, 2, 2)), "style": f"quorum {model}"} | changes)
        (folder / "in.test").write_text(f"{start}{lines}\nrun 0\n")
    run_one_by_one(folders)
    for folder, (_, _, words) in zip(folders, cases, strict=True):
        assert_refused(folder, [words])


def test_members_keep_the_energy_of_kspace_when_a_command_evaluates_again(model, tmp_path):
    commands = [
        "group one id 1\nfix n one numdiff 2 0.01",
        "compute b all born/matrix numdiff 1e-3 virial\nfix a all ave/time 2 1 2 c_b[1]",
        "timestep 0.004\nfix h all hmc 2 1 600",
    ]
    start = system(tmp_path, salt((1, 1, 1)), f"quorum {model}")
    start = start.replace("read_data", "atom_modify map yes\nread_data")
    start += f"{KSPACE}\n{OUTPUT.format(tag='x')}undump d\nfix i all nve\nthermo 2\n"
    tables = run_lammps("".join(f"{start}{x}\nrun 4\n" for x in commands), tmp_path).tables()
    for command, table in zip(commands, tables, strict=True):
        members = [x for name, x in table.items() if name.startswith("c_members")]
        np.testing.assert_allclose(np.mean(members, axis=0), table["PotEng"], err_msg=command)
