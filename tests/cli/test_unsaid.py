"""Files that lack elements or cell: the advice of each command can be followed."""

import re

import ase.io
import numpy as np
import pytest
from ase.calculators.emt import EMT

from label_tools import copper
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.structures.read import _read_without_options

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
        _read_without_options("a.xyz")


def test_a_run_file_gets_no_advice_of_options(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    write_cfg(tmp_path / "a.cfg", copper(12)[:1])
    assert main(["new", "learn"]) == 0
    text = (tmp_path / "learn.toml").read_text()
    (tmp_path / "learn.toml").write_text(re.sub(r'(?m)^file = ".*?"', 'file = "a.cfg"', text))
    assert main(["learn", "learn.toml", "--check"]) == 2
    message = capsys.readouterr().err
    assert "types 0, 1, …; write it as extended XYZ" in message and "--elements" not in message
