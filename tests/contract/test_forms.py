"""A file gives the same result however editors and other systems save it.

Every reader accepts its format in every encoding and compression, or says in one sentence what is
wrong.
"""

import bz2
import codecs
import gzip
import io
import lzma
import os
import threading
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.io import write
from xopen import xopen

import ipi_like
import lammps_like
from observable_forms import dump_text, ipi_text
from quorum_md.base.text import read_text
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.exchange.input import read_remd
from quorum_md.magnetism import read_couplings
from quorum_md.order_parameters import open_variables
from quorum_md.runs.ipi.files import read_ipi_input
from quorum_md.runs.ipi.outputs import read_committee, read_properties
from quorum_md.runs.lammps import load_run
from quorum_md.runs.read import Request, kind_of, read_runs
from quorum_md.structures.read import read_frames
from quorum_md.structures.trajectory import Trajectory
from run_tools import read_colvar

INPUTS = Path(__file__).parents[2] / "inputs"
RUN = ipi_like.harmonic_run(40, members=4)


def alloy(rng, number):
    """A crystal of 16 atoms that was shaken."""
    atoms = bulk("Nb", cubic=True) * 2
    atoms.symbols = rng.choice(["Nb", "Mo"], len(atoms))
    atoms.positions += 0.1 * rng.normal(size=atoms.positions.shape)
    atoms.info |= {"energy": -100.0 - number, "step": 10 * number, "config_type": "bulk"}
    atoms.arrays["forces"] = rng.normal(size=atoms.positions.shape)
    return atoms


FRAMES = [alloy(np.random.default_rng(k), k) for k in range(3)]


def numbers_of(frames):
    """All numbers of some structures."""
    return [
        np.concatenate([one.numbers, one.cell.array.ravel(), one.positions.ravel(), one.pbc])
        for one in frames
    ]


def structures(path):
    """Numbers, energies and forces, with the results as the file has them."""
    frames = read_frames(path)
    results = [one.calc.results for one in frames if one.calc is not None]
    return numbers_of(frames) + [np.ravel(x) for one in results for x in one.values()]


def positions(path):
    """The arrays that averages over a trajectory use."""
    frames = Trajectory(path, elements=["Nb", "Mo"]).read()
    return [frames.positions, frames.cells, frames.species, frames.steps]


def averages(path):
    """Energies and steps of a run, and whether its file is recognised."""
    (run,) = read_runs(Request((path,), temperature_K=300.0))
    return [run.energies_eV, run.steps, kind_of(path) == "extxyz"]


def extended(folder, name="a.extxyz"):
    write(folder / name, FRAMES, format="extxyz")
    return folder / name


def gpumd(folder):
    """Keys of extended XYZ in small letters, as GPUMD writes them."""
    path = extended(folder)
    text = path.read_text().replace("Lattice=", "lattice=").replace("Properties=", "properties=")
    path.write_text(text)
    return path


def i_pi(folder):
    (folder / "a.pos_0.xyz").write_text(ipi_text(FRAMES))
    return folder / "a.pos_0.xyz"


def dump(folder):
    (folder / "a.dump").write_text(dump_text(FRAMES))
    return folder / "a.dump"


def of_ase(name, **how):
    """A structure in another format of ASE."""

    def make(folder):
        atoms = Atoms(FRAMES[0].symbols, FRAMES[0].positions, cell=FRAMES[0].cell, pbc=True)
        write(folder / name, atoms, **how)
        return folder / name

    return make


def log(folder):
    text = lammps_like.SCRIPT + lammps_like.NVT + "run 39\n" + lammps_like.one(RUN, range(40))
    (folder / "log.lammps").write_text(text)
    return folder / "log.lammps"


def properties(folder):
    return ipi_like.write_run(folder, RUN, stride=1, committee_stride=1)[0]


def committee(folder):
    return ipi_like.write_run(folder, RUN, stride=1, committee_stride=1)[1]


def xml(folder):
    (folder / "input.xml").write_text(ipi_like.INPUT)
    return folder / "input.xml"


def colvar(folder):
    rows = "".join(f" {0.1 * k:.6f} {k * k}\n" for k in range(20))
    (folder / "COLVAR").write_text("#! FIELDS time pin.bias\n" + rows)
    return folder / "COLVAR"


def run_toml(folder):
    for name in ("run.toml", "in.remd", "in.structure"):
        (folder / name).write_text((INPUTS / "runs" / name).read_text())
    return folder / "run.toml"


def couplings(folder):
    (folder / "fe.dat").write_text("# distance/A J/meV\n2.4827 21.0\n2.8668 12.5\n")
    return folder / "fe.dat"


def plumed(folder):
    (folder / "plumed.dat").write_text("UNITS LENGTH=A ENERGY=eV\nv: VOLUME\n")
    return folder / "plumed.dat"


FORMATS = {  # how a file is made, how it is read, and how a comment begins in it
    "extended XYZ": (extended, structures, None),
    "extended XYZ of GPUMD": (gpumd, structures, None),
    "extended XYZ as a trajectory": (extended, positions, None),
    "extended XYZ as a run": (extended, averages, None),
    "xyz of i-PI": (i_pi, structures, None),
    "xyz of i-PI as a trajectory": (i_pi, positions, None),
    "LAMMPS dump": (dump, structures, None),
    "LAMMPS dump as a trajectory": (dump, positions, None),
    "LAMMPS data": (of_ase("start.data", format="lammps-data", masses=True), structures, "# "),
    "CIF": (of_ase("a.cif"), structures, "# "),
    "POSCAR": (of_ase("POSCAR", format="vasp"), structures, None),
    "LAMMPS log": (log, lambda path: [load_run(path).energies_eV], "# "),
    "i-PI properties": (properties, lambda path: [read_properties(path).columns[3].values], "# "),
    "i-PI members": (committee, lambda path: [*read_committee(path)], None),
    "i-PI input": (xml, lambda path: [str(read_ipi_input(path).systems)], None),
    "COLVAR": (colvar, lambda path: [read_colvar(path).columns[1].values], "# "),
    "run.toml": (run_toml, lambda path: [str(read_remd(str(path)).settings)], "# "),
    "couplings": (
        couplings,
        lambda path: [read_couplings([str(path)], bulk("Fe", cubic=True)).tensors_eV],
        "# ",
    ),
    "PLUMED input": (
        plumed,
        lambda path: [open_variables(path).evaluate(FRAMES[0]).values["v"]],
        "# ",
    ),
}


def recoded(encoding, mark=b""):
    return lambda data: mark + data.decode().encode(encoding)


def compress_zstd(data):
    packed = io.BytesIO()
    with xopen(packed, "wb", threads=0, format="zst") as stream:
        stream.write(data)
    return packed.getvalue()


FORMS = {
    "byte-order mark": lambda data: codecs.BOM_UTF8 + data,
    "UTF-16 with its mark": recoded("utf-16"),
    "UTF-16 without a mark": recoded("utf-16-le"),
    "line ends of Windows": lambda data: data.replace(b"\n", b"\r\n"),
    "line ends of old Macs": lambda data: data.replace(b"\n", b"\r"),
    "gzip": gzip.compress,
    "xz": lzma.compress,
    "bzip2": bz2.compress,
    "zstd": compress_zstd,
    "mark and gzip": lambda data: gzip.compress(codecs.BOM_UTF8 + data),
    "blank lines at the end": lambda data: data + b"\n \n",
    "blanks at line ends": lambda data: data.replace(b"\n", b" \n"),
}
SUFFIXES = {"gzip": ".gz", "xz": ".xz", "bzip2": ".bz2", "zstd": ".zst", "mark and gzip": ".gz"}
# an error is right if the program that the file is for refuses this form too
REFUSED = {
    ("PLUMED input", form): "is not plain text; unpack it, or save it as UTF-8"
    for form in ("UTF-16 with its mark", "UTF-16 without a mark", *SUFFIXES)
}


def same(found, expected):
    for one, other in zip(found, expected, strict=True):
        if isinstance(other, np.ndarray):
            np.testing.assert_array_equal(one, other)
        else:
            assert one == other


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("name", FORMATS)
def test_every_format_in_every_form(tmp_path, name, form):
    make, read, _ = FORMATS[name]
    path = make(tmp_path)
    expected = read(path)
    other = path.with_name(path.name + SUFFIXES.get(form, ""))
    data = path.read_bytes()
    path.unlink()
    other.write_bytes(FORMS[form](data))
    if (name, form) in REFUSED:
        with pytest.raises(QuorumError, match=REFUSED[name, form]) as caught:
            read(other)
        assert "\n" not in str(caught.value)
    else:
        same(read(other), expected)


@pytest.mark.parametrize("encoding", ["latin-1", "gbk", "utf-8"])
@pytest.mark.parametrize("name", [name for name, (_, _, mark) in FORMATS.items() if mark])
def test_comments_in_any_encoding(tmp_path, name, encoding):
    make, read, mark = FORMATS[name]
    path = make(tmp_path)
    expected, lines = read(path), path.read_bytes().splitlines(keepends=True)
    word = {"latin-1": "Å, °C, für", "gbk": "温度 铌钼", "utf-8": "Å 温度"}[encoding]
    lines.insert(1, f"{mark}{word}\n".encode(encoding))
    path.write_bytes(b"".join(lines))
    same(read(path), expected)


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize(
    ("make", "read"), [(extended, structures), (i_pi, positions), (i_pi, structures)]
)
def test_empty_lines_between_frames(tmp_path, make, read, seed):
    """Empty lines remain where files were joined in an editor."""
    rng = np.random.default_rng(seed)
    path = make(tmp_path)
    expected, lines = read(path), path.read_text().splitlines(keepends=True)
    size = len(lines) // len(FRAMES)
    text = ""
    for number in range(len(FRAMES)):
        text += "".join(rng.choice(["\n", "  \n", "\t\n"], rng.integers(3)))
        text += "".join(lines[number * size : (number + 1) * size])
    path.write_text(text)
    same(read(path), expected)


def test_a_last_line_without_its_end(tmp_path):
    """Editors may omit the last newline, but a killed run may have cut the last number."""
    path = extended(tmp_path)
    expected = structures(path)
    path.write_text(path.read_text().rstrip("\n"))
    same(structures(path), expected)
    assert len(Trajectory(path).read()) == len(FRAMES) - 1
    path.write_text(path.read_text()[:-40])
    with pytest.warns(QuorumWarning, match="last frame is cut short"):
        assert len(read_frames(path)) == len(FRAMES) - 1


def test_what_comes_out_of_a_pipe(tmp_path):
    """`<(zcat a.xyz.gz)` of a shell can be read once, but commands look at a file several times."""
    path = extended(tmp_path)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writer = threading.Thread(target=lambda: pipe.write_bytes(path.read_bytes()))
    writer.start()
    same(structures(pipe), structures(path))
    writer.join()
    same(positions(pipe), positions(path))


@pytest.mark.parametrize("form", ["gzip", "xz", "zstd"])
def test_a_truncated_archive_gives_its_beginning(tmp_path, form):
    """A killed run leaves such a file."""
    text = "".join(f"{x}\n" for x in np.random.default_rng(0).random(100_000))
    packed = FORMS[form](text.encode())
    (tmp_path / "log").write_bytes(packed[: len(packed) // 2])
    found = read_text(tmp_path / "log", "a log")
    assert text.startswith(found) and len(found) > 0.4 * len(text)


def test_the_content_decides_on_the_compression(tmp_path):
    """A browser may unpack a download, and keep its name."""
    (tmp_path / "plain.gz").write_text("1 2\n")
    assert read_text(tmp_path / "plain.gz", "a table") == "1 2\n"
