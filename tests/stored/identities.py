"""Record the identities by which a version recognises the folders of `phases` and `pin`.

    python tests/stored/identities.py VERSION

No dynamics are run. Inputs may be added here, but not changed.
"""

import contextlib
import json
import re
import sys
import tempfile
import warnings
from pathlib import Path

import numpy as np
from ase.build import bulk
from ase.spacegroup import crystal

from quorum_md.errors import QuorumError
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.search.search import read_system
from quorum_md.pinning.input import read_pin
from quorum_md.pinning.prepare import prepare_input

RECORDED = Path(__file__).resolve().parent / "identities"
LJ = "pair_style lj/cut 6\npair_coeff * * 0.3 2.4\npair_modify shift yes\n"
PIN = """
[potential]
script = "in.included"
elements = {}
[crystal]
structure = "{}"
formula = "{}"
lattice_A = {}
[box]
repeats = [3, 3, 9]
[state]
temperatures_K = [1000]
[run]
production_steps = 20000
"""


def cells():
    """Unit cells of many symmetries, and supercells with displaced atoms, by name."""
    rng = np.random.default_rng(0)
    found = {
        "hcp": bulk("Mg"),
        "fcc": bulk("Cu"),
        "bcc": bulk("W"),
        "bi": bulk("Bi"),
        "in": bulk("In"),
        "wurtzite": bulk("ZnO", "wurtzite", a=3.25, c=5.2, u=0.382),
        "salt": bulk("NaCl", "rocksalt", a=5.6),
        "rutile": crystal(
            "TiO",
            [(0, 0, 0), (0.305, 0.305, 0)],
            spacegroup=136,
            cellpar=[4.6, 4.6, 2.96, 90, 90, 90],
        ),
        "quartz": crystal(
            "SiO",
            [(0.47, 0, 2 / 3), (0.414, 0.268, 0.785)],
            spacegroup=154,
            cellpar=[4.91, 4.91, 5.4, 90, 90, 120],
        ),
        "zirconia": crystal(
            "ZrOO",
            [(0.275, 0.04, 0.208), (0.07, 0.332, 0.345), (0.45, 0.757, 0.479)],
            spacegroup=14,
            cellpar=[5.15, 5.21, 5.32, 90, 99.2, 90],
        ),
        "titanate": crystal(
            "BaTiOO",
            [(0, 0, 0), (0.5, 0.5, 0.52), (0.5, 0.5, -0.02), (0.5, 0, 0.49)],
            spacegroup=99,
            cellpar=[3.99, 3.99, 4.03, 90, 90, 90],
        ),
        "hcp211": bulk("Ti") * (2, 1, 1),
        "fcc211": bulk("Al", cubic=True) * (2, 1, 1),
    }
    for size in (0.005, 0.02, 0.06):
        found[f"noise{size}"] = bulk("Cu", cubic=True) * 2
        found[f"noise{size}"].rattle(size, rng=rng)
    found["hot_b2"] = bulk("NiAl", "cesiumchloride", a=2.88) * 3
    found["hot_b2"].rattle(0.05, rng=rng)
    return found


def write_phases(name, phases, elements, script=LJ, more="", state=""):
    """Write a run file of `phases` and its script."""
    Path(f"in.{name}").write_text(script)
    potential = f'script = "in.{name}"' if script else ""
    text = (
        f"[potential]\n{potential}\nelements = {json.dumps(elements)}\n{more}\n[phases]\n{phases}\n"
    )
    Path(f"{name}.toml").write_text(
        f'{text}[state]\ntemperatures_K = [500, 900]\n{state}\n[output]\nfolder = "{name}"\n'
    )


def write_inputs():
    """Write all run files into the current folder."""
    for name, atoms in cells().items():
        elements = [*dict.fromkeys(atoms.symbols)]
        formula = atoms.get_chemical_formula(empirical=True)
        for suffix in ("extxyz", "cif", "vasp"):
            atoms.info.clear()
            path = f"{name}.{suffix}"
            atoms.write(path)
            if path == "quartz.cif":  # by the processor, ASE writes this 0 as 0 or as nearly 1
                text = re.sub(
                    r"(Si2 +1.0 +)\S+", r"\g<1>0.9999999999999999", Path(path).read_text()
                )
                Path(path).write_text(text)
            write_phases(
                f"{name}_{suffix}",
                f'a = {{ file = "{path}" }}\nm = {{ melt = "{formula}" }}',
                elements,
            )
    named = dict(
        fcc="Cu",
        bcc="W",
        hcp="Mg",
        diamond="Si",
        sc="Po",
        zincblende="Ga As",
        rocksalt="Na Cl",
        cesiumchloride="Ni Al",
        fluorite="Ca F2",
        wurtzite="Zn O",
    )
    for name, formula in named.items():
        elements = formula.rstrip("2").split()
        formula = formula.replace(" ", "")
        line = f'a = {{ structure = "{name}", formula = "{formula}"'
        write_phases(name, f'{line} }}\nm = {{ melt = "{formula}" }}', elements)
        write_phases(
            f"{name}_held", f"{line}, hold_shape = true, lattice_A = 4.1, atoms = 900 }}", elements
        )
    copper = 'a = { structure = "fcc", formula = "Cu" }\nm = { melt = "Cu" }'
    write_phases("volume", copper, ["Cu"], state="volume_A3 = 12")
    write_phases("masses", copper, ["Cu"], more="masses_Da = [65]")
    write_phases(
        "early",
        copper,
        ["Cu"],
        "newton on\nvariable e equal 0.3\n"
        + LJ.replace("0.3", "$e")
        + "neighbor 2 bin\nthermo 100\n",
    )
    write_phases("included", copper, ["Cu"], "include in.masses\ntimestep 0.002\n")
    write_phases("model", copper, ["Cu"], "", 'model = "hea25"')
    write_phases(
        "ice",
        'a = { structure = "ice-Ih" }\nb = { structure = "ice-Ic" }\n'
        'm = { melt = "H2O", molecular = true }',
        ["O", "H"],
        "",
        'model = "water"',
    )
    write_phases(
        "solution",
        'a = { structure = "hcp", formula = "MgZn", fractions = [0, 0.3] }\n'
        'm = { melt = "MgZn", fractions = [0, 1] }',
        ["Mg", "Zn"],
    )
    write_phases("glass", 'm = { melt = "Cu46Zr47Al7" }', ["Cu", "Zr", "Al"])
    atoms = bulk("Cu", cubic=True)
    atoms.write("cu.data", format="lammps-data", masses=True)
    write_phases("data_file", 'a = { file = "cu.data" }', ["Cu"], LJ + "mass 1 10\n")
    atoms = bulk("LiH", "rocksalt", a=4.08)
    atoms.set_masses([6.94, 1.0])
    atoms.write("lih.extxyz")
    write_phases("rounded_mass", 'a = { file = "lih.extxyz" }', ["Li", "H"], LJ + "mass * 7\n")
    for structure, elements, lattice_A in (
        ("fcc", ["Cu"], 3.7),
        ("bcc", ["W"], 3.2),
        ("zincblende", ["Ga", "As"], 5.7),
    ):
        Path(f"pin_{structure}.toml").write_text(
            PIN.format(elements, structure, "".join(elements), lattice_A)
        )


def identity_of(name):
    """The identity of a run of `pin`, or that of each phase of `phases`, as JSON has it."""
    if name.startswith("pin_"):
        return json.loads(json.dumps(prepare_input(read_pin(f"{name}.toml")).fixed))
    system = read_system(f"{name}.toml")
    return {x.name: system.fixed(read_potential(system.file), x) for x in system.phases}


def main(version):
    warnings.simplefilter("ignore")
    lines = []
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        write_inputs()
        for path in sorted(Path().glob("*.toml")):
            try:
                lines.append(f"{json.dumps([path.stem, identity_of(path.stem)])}\n")
            except QuorumError as error:
                sys.stderr.write(f"left out: {error}\n")
    (RECORDED / f"{version}.jsonl").write_text("".join(lines))


if __name__ == "__main__":
    main(*sys.argv[1:])
