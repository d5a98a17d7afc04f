"""Files that lack elements or cell: the advice of each command can be followed."""

import re

import ase.io
import numpy as np
import pytest
from ase.calculators.emt import EMT

from label_tools import changed, copper
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.structures.labels import take_results
from quorum_md.structures.read import read_without_options
from quorum_md.units import BOHR_A

COMMANDS = {
    "fit": "fit {} -o out.pt --members 4 --epochs 1 --no-fence",
    "calibrate": "calibrate hea25 {} -o out.pt",
    "baseline": "baseline hea25 member.pt --sigma 1 --align {} -o out.pt",
}


def write_cfg(path, frames):
    """Write structures as MTP does, with the type 0 for all atoms."""
    with path.open("w") as file:
        for atoms in frames:
            rows = np.hstack([atoms.positions, atoms.get_forces()])
            file.write(f"BEGIN_CFG\n Size\n {len(atoms)}\n Supercell\n")
            np.savetxt(file, atoms.cell.array)
            file.write(" AtomData: id type cartes_x cartes_y cartes_z fx fy fz\n")
            file.writelines(f"{k} 0 {' '.join(map(str, x))}\n" for k, x in enumerate(rows, 1))
            file.write(f" Energy\n {atoms.get_potential_energy()}\nEND_CFG\n\n")


@pytest.mark.parametrize("command", ["calibrate", "baseline"])
def test_elements_of_types(command, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    frames = copper(12)
    write_cfg(tmp_path / "a.cfg", frames)
    ase.io.write("a.extxyz", frames)
    if command == "baseline":
        assert main(["import", "hea25", "--member", "0", "-o", "member.pt"]) == 0
    capsys.readouterr()
    assert main(COMMANDS[command].format("a.extxyz").split()) == 0
    expected = capsys.readouterr().out
    assert main(COMMANDS[command].format("a.cfg").split()) == 2
    assert "give --elements" in capsys.readouterr().err
    assert main([*COMMANDS[command].format("a.cfg").split(), "--elements", "Cu"]) == 0
    assert capsys.readouterr().out == expected.replace("a.extxyz", "a.cfg")


@pytest.mark.slow
def test_a_fit_to_frames_without_their_cell(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    frames = [atoms.repeat(3) for atoms in copper(12)]
    for atoms in frames:
        atoms.set_cell([10.8] * 3, scale_atoms=True)
        atoms.calc = EMT()
        atoms.info["energy"], atoms.arrays["forces"] = (
            atoms.get_potential_energy(),
            atoms.get_forces(),
        )
        atoms.calc, atoms.cell, atoms.pbc = None, None, False
    ase.io.write("a.xyz", frames)
    (tmp_path / "a.xyz").write_text((tmp_path / "a.xyz").read_text().replace('pbc="F F F"', ""))
    command = COMMANDS["fit"].format("a.xyz").split()
    assert main(command) == 2 and "give --cell A B C" in capsys.readouterr().err
    assert main([*command, "--cell", "10.8", "10.8", "10.8"]) == 0
    with pytest.raises(QuorumError, match="has no cell, but is .*; write it as extended XYZ"):
        read_without_options("a.xyz")


def test_a_run_file_gets_no_advice_of_options(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    write_cfg(tmp_path / "a.cfg", copper(12)[:1])
    assert main(["new", "learn"]) == 0
    text = (tmp_path / "learn.toml").read_text()
    (tmp_path / "learn.toml").write_text(re.sub(r'(?m)^file = ".*?"', 'file = "a.cfg"', text))
    assert main(["learn", "learn.toml", "--check"]) == 2
    message = capsys.readouterr().err
    assert "types 0, 1, …; write it as extended XYZ" in message and "--elements" not in message


@pytest.mark.parametrize(
    ("name", "lattice", "options"),
    [
        ("cu-pos-1.xyz", "", "--cell 3.6 3.6 3.6"),
        ("cu-pos-1.xyz", "", "--cell 3.6 3.6 3.6 --energy-key E"),
        ("renamed.xyz", 'Lattice="3.6 0 0 0 3.6 0 0 0 3.6"', "--energy-key E"),
    ],
)
def test_hartree_of_cp2k_is_not_taken_for_ev(name, lattice, options, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    comment = f"{lattice} i =  0, time =  0.000, E =  -192.1"
    ase.io.write(name, copper(12), format="xyz", comment=comment)
    assert main(f"{COMMANDS['fit'].format(name)} {options}".split()) == 2
    assert "E in hartree and no forces; give the folder" in capsys.readouterr().err


@pytest.mark.slow
def test_lengths_of_the_structures_that_align_a_baseline(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    assert main(["import", "hea25", "--member", "0", "-o", "member.pt"]) == 0
    frames, printed = copper(12)[:3], []
    for factor, info in ((1, {}), (1 / BOHR_A, {}), (1, {"length_unit": "bohr"})):
        for atoms in frames:
            atoms.set_cell(factor * atoms.cell, scale_atoms=True)
            atoms.calc, atoms.info = None, info
        ase.io.write("a.extxyz", frames)
        capfd.readouterr()
        assert main(COMMANDS["baseline"].format("a.extxyz").split()) == 0
        printed.append(capfd.readouterr())
    assert ["state length_unit=bohr" in x.err for x in printed] == [False, True, False]
    assert printed[0].out == printed[2].out != printed[1].out
    assert "description" not in printed[0].err


def test_a_misspelt_unit_names_its_file():
    with pytest.raises(QuorumError, match="^a.extxyz: unit of stress: got '-kbarr'"):
        take_results(changed(copper(12), {"stress_unit": "-kbarr"}), "a.extxyz")
