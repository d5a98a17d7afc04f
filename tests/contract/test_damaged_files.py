"""Damaged files: the right numbers or one sentence, never others in silence, never a traceback.

Files that this package writes must come back as they were or be refused, whatever happens to their
bytes. Files of other programs carry no checksum: what is read of a damaged one are finite numbers.
"""

import json
import re
import time
import warnings
import zlib
from dataclasses import asdict
from mmap import PAGESIZE
from pathlib import Path
from resource import RLIMIT_AS, getrlimit, setrlimit
from xml.etree.ElementTree import ParseError

import numpy as np
import pytest

import ipi_like
import lammps_like
from exchange_rows import harmonic_rows, write_journal
from pin_tools import write_run
from quorum_md.errors import QuorumError
from quorum_md.exchange.input import read_remd
from quorum_md.exchange.layout import RESTART
from quorum_md.exchange.records import read_exchange, read_rows, write_exchange_records
from quorum_md.exchange.report import count_exchanges
from quorum_md.exchange.run import MAGIC, CheckpointFolder
from quorum_md.ipi.input import checksum, instruction, read_state, state_line
from quorum_md.ipi.model import read_template
from quorum_md.lammps.restart_forces import write_forces
from quorum_md.models.metatomic import load_file
from quorum_md.models.potential import DATA
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.input import read_pin
from quorum_md.pinning.jobs import COLUMNS, JOB, SERIES, Checkpoint, JobFolder, Planned, read_job
from quorum_md.runs.read import Request, read_runs
from quorum_md.structures.read import read_frames
from quorum_md.structures.trajectory import Trajectory
from run_tools import read_colvar

TOKENS = (
    b"1e400 nan inf -inf -0 1_000 0x10 1,5 99999999999999999999 1e-400 - . ' \" { } [ ] # = ; "
    b"Step step \xef\xbb\xbf \x00 \xff\xfe \r \xc2\xb2 \xd9\xa3 1d5 $ & /"
).split(b" ")
MOST_BYTES = 2 << 30
SLOWEST_S = 90.0  # HDF5 may loop, and gets a minute


@pytest.fixture(autouse=True)
def little_memory():
    """Limit the memory, so that a reader that asks for gigabytes fails."""
    pages, before = int(Path("/proc/self/statm").read_text().split()[0]), getrlimit(RLIMIT_AS)
    setrlimit(RLIMIT_AS, (pages * PAGESIZE + MOST_BYTES, before[1]))
    yield
    setrlimit(RLIMIT_AS, before)


def bits(data, rng):
    """One bit flipped."""
    at = int(rng.integers(len(data)))
    return data[:at] + bytes([data[at] ^ 1 << int(rng.integers(8))]) + data[at + 1 :]


def cut(data, rng):
    """The end is missing, or something in between."""
    low, high = np.sort(rng.integers(len(data) + 1, size=2))
    return data[:low] if rng.random() < 0.5 else data[:low] + data[high:]


def swapped(data, rng):
    """Two blocks of one size have changed places."""
    if len(data) < 2:
        return data
    size = int(2 ** rng.uniform(0, np.log2(len(data) / 2)))
    low, high = np.sort(rng.integers(len(data) - size + 1, size=2))
    high = max(high, low + size)
    if high + size > len(data):
        return bits(data, rng)
    a, b = data[low : low + size], data[high : high + size]
    return data[:low] + b + data[low + size : high] + a + data[high + size :]


def worded(data, rng):
    """One word is replaced."""
    words = list(re.finditer(rb"[^\s=\"]+", data))
    if not words:
        return data
    one = words[rng.integers(len(words))]
    return data[: one.start()] + TOKENS[rng.integers(len(TOKENS))] + data[one.end() :]


def lined(data, rng):
    """A line is lost, doubled or moved; or line ends or encoding become those of Windows."""
    lines = data.splitlines(keepends=True)
    at, to = rng.integers(len(lines), size=2)
    kind = rng.integers(5)
    if kind == 0:
        return data.replace(b"\n", b"\r\n")
    if kind == 1:
        return data.decode(errors="replace").encode("utf-16")
    one = lines[at] if kind > 2 else lines.pop(at)
    lines.insert(to, b"" if kind == 2 else one)
    return b"".join(lines)


# --- files of this package ------------------------------------------------------------------------


def journal(folder):
    header, rows, _ = harmonic_rows(n=20)
    write_journal(folder, header, rows)

    def read():
        known, found = read_rows(folder)
        assert (found["attempt"] == np.arange(1, len(found) + 1)).all()
        # a journal may be read while it is written, so a missing end is not damage
        return asdict(known), rows[: len(found)].tobytes() == np.array(found, rows.dtype).tobytes()

    return ["journal.json", "journal.bin"], read


def record(folder):
    header, rows, _ = harmonic_rows(n=20)
    write_exchange_records(folder / "records.h5", header, rows)

    def read():
        runs = read_runs(Request(files=(folder / "records.h5",), discard=0))
        assert read_exchange(folder / "records.h5")[1].tobytes() == rows.tobytes()
        return [(r.temperature_K, r.energies_eV.tolist(), r.notes) for r in runs]

    return ["records.h5"], read


def checkpoint(folder):
    checkpoints = CheckpointFolder(folder, keep=2)
    checkpoints.begin(20)
    (checkpoints.part(20) / RESTART.format(0)).write_bytes(b"atoms" * 50 + MAGIC)
    write_forces(checkpoints.part(20) / RESTART.format(0), np.arange(6.0).reshape(2, 3))
    checkpoints.finish(20, {"exchange": {"number": 20}, "sizes": {"a": 1234}}, 2)
    names = [f"000020/{one}" for one in ("manifest.json", "state-000.restart", "state-000.forces")]

    def read():
        return (
            checkpoints.read(),
            (folder / names[1]).read_bytes(),
            (folder / names[2]).read_bytes(),
        )

    return names, read


def job(folder):
    of = JobFolder(folder, Planned("solid", 300.0))
    of.lock().close()
    content = {
        "kind": "solid", "temperature_K": 300.0, "pressure_GPa": 0.0, "counts": {"Ar": 4},
        "n_atoms": 4, "order_parameter": "Q", "interval_fs": 10.0, "status": "done",
    }  # fmt: skip
    of.write(content)
    (of.path / "state-000001.npz").write_bytes(b"atoms" * 20)
    rows = [" ".join(f"{t + 0.1 * k:.6g}" for k in range(len(COLUMNS))) + "\n" for t in range(9)]
    at = Checkpoint(stage=1, state="state-000001.npz")
    of.finish_block(at, rows[:5], f"# {' '.join(COLUMNS)}\n")
    of.finish_block(at, rows[5:], "")
    names = [f"{of.path.name}/{n}" for n in (JOB, SERIES, "checkpoint.json", at.state)]

    def read():
        found = read_job(of.path)
        numbers = {name: values.tolist() for name, values in found.columns.items()}
        return asdict(found) | {"columns": numbers, "members_eV": None}, of.checkpoint()

    return names, read


def model(folder):
    (folder / "model.pt").write_bytes((DATA / "nbmotaw.pt").read_bytes())

    def read():
        weights = load_file(folder / "model.pt").state_dict()
        return {name: zlib.crc32(w.numpy().tobytes()) for name, w in weights.items()}

    return ["model.pt"], read


def restart(folder):
    """An i-PI RESTART with our state. Only the part that nobody edits by hand is checked."""
    beads = "".join(
        f"<beads natoms='2'><q shape='(1, 6)'>[ {k}.5, 2, 3 ]</q></beads>" for k in "ab"
    )
    text = f"<simulation>\n<total_steps>9</total_steps>\n{beads * 9}\n</simulation>\n"
    state = {"seed": 7, "numbers": list(range(200))}
    text += instruction("sha256", checksum(text)) + state_line("state", state)
    (folder / "RESTART").write_text(text)

    def read():
        found = (folder / "RESTART").read_bytes().decode(errors="replace")
        try:
            known = read_state("RESTART", found, "state")
        except ParseError as error:  # i-PI has refused it
            raise QuorumError("no XML") from error
        if not known:  # lost, which a run with swaps or exchanges says
            raise QuorumError("no state")
        return known, re.findall("<beads.*?</beads>", found, re.DOTALL)

    return ["RESTART"], read


OURS = {f.__name__: f for f in (journal, record, checkpoint, job, model, restart)}


def tried(path, data, read, unchanged=None):
    """1 if damaged data are refused, 0 if they are read correctly."""
    with path.open("r+b") as stream:  # truncating a file first takes longer than reading it
        stream.write(data)
        stream.truncate()
    start = time.process_time()
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            found = read()
    except QuorumError as error:
        assert len(str(error)) < 1000
        return 1
    finally:
        assert time.process_time() - start < SLOWEST_S
    assert unchanged is None or found == unchanged
    return 0


def of_ours(kind, folder, trials, seed=7):
    """Number of damaged files that are refused; all others must read as before."""
    rng = np.random.default_rng(seed)
    names, read = OURS[kind](folder)
    unchanged, refused = read(), 0
    for name in names:
        whole = (folder / name).read_bytes()
        for _ in range(trials // len(names)):
            damage = (bits, cut, swapped)[rng.integers(3)]
            refused += tried(folder / name, damage(whole, rng), read, unchanged)
        (folder / name).write_bytes(whole)
        assert read() == unchanged
    return refused


@pytest.mark.parametrize("kind", OURS)
def test_our_own_files(kind, tmp_path):
    assert of_ours(kind, tmp_path, 48) > 24


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("kind", OURS)
def test_our_own_files_often(kind, seed, tmp_path):
    trials = {"record": 300, "model": 300}.get(kind, 10_000)  # others take about a millisecond
    assert of_ours(kind, tmp_path, trials, seed) > trials // 2


# --- files of other programs ----------------------------------------------------------------------


def energies(*files, **options):
    """Read the energies of a run, which must be finite."""
    for run in read_runs(Request(files=files, discard=0, **options)):
        assert np.isfinite(run.energies_eV).all() and 0 < run.temperature_K < np.inf
        assert (np.diff(run.steps) > 0).all()


def toy():
    return ipi_like.harmonic_run(n_steps=40, members=4)


def log_one(folder):
    (folder / "log.lammps").write_text(lammps_like.log(lammps_like.one(toy(), range(0, 40, 2))))
    return "log.lammps", lambda: energies(folder / "log.lammps")


def log_yaml(folder):
    (folder / "log.lammps").write_text(lammps_like.log(lammps_like.yaml(toy(), range(0, 40, 2))))
    return "log.lammps", lambda: energies(folder / "log.lammps")


def log_multi(folder):
    (folder / "log.lammps").write_text(lammps_like.log(lammps_like.multi(toy(), range(0, 40, 2))))
    return "log.lammps", lambda: energies(folder / "log.lammps")


def temper(folder, damaged):
    """Logs of two replicas that exchange temperatures, and their main log."""
    rows = "".join(f"{k} {k // 10 % 2} {1 - k // 10 % 2}\n" for k in range(0, 40, 10))
    (folder / "log").write_text(
        "LAMMPS (22 Jul 2025)\nRunning on 2 partitions\nStep T0 T1\n" + rows
    )
    for k, kelvin in enumerate((300, 330)):
        bath = lammps_like.NVT.replace("300", str(kelvin)) + f"temper 40 10 {kelvin} nvt 3 4\n"
        table = lammps_like.one(toy(), range(0, 40, 2))
        (folder / f"log.{k}").write_text(lammps_like.log(table, thermostat=bath))
    return damaged, lambda: energies(folder / "log.0")


def log_temper(folder):
    return temper(folder, "log.0")


def log_of_all(folder):
    return temper(folder, "log")


def extxyz(folder):
    run = toy()
    text = "".join(
        f'2\nLattice="9 0 0 0 9 0 0 0 9" Properties=species:S:1:pos:R:3 energy={row.mean():.12g} '
        f'step={10 * k} energy_ensemble="{" ".join(map("{:.12g}".format, row))}" pbc="T T T"\n'
        "Ar 0 0 0\nAr 4 4 4\n"
        for k, row in enumerate(run["energies"][:20])
    )
    (folder / "a.extxyz").write_text(text)
    return "a.extxyz", lambda: energies(folder / "a.extxyz", temperature_K=300.0)


def ipi(folder, damaged):
    run = toy()
    rows = ipi_like.property_rows(run, range(0, 40, 2))
    (folder / "simulation.out").write_text(ipi_like.HEADER + rows)
    (folder / "simulation.committee_pot_0").write_text(
        ipi_like.extras_rows(run["energies"], range(0, 40, 2))
    )
    (folder / "input.xml").write_text(ipi_like.INPUT)
    return damaged, lambda: energies(
        folder / "simulation.out",
        committee=(folder / "simulation.committee_pot_0",),
        input_path=folder / "input.xml",
    )


def ipi_properties(folder):
    return ipi(folder, "simulation.out")


def ipi_extras(folder):
    return ipi(folder, "simulation.committee_pot_0")


def ipi_input(folder):
    return ipi(folder, "input.xml")


def trajectory(folder):
    name, _ = extxyz(folder)
    return name, lambda: finite(Trajectory(folder / name).read())


def dump(folder):
    (folder / "a.dump").write_text(
        "".join(
            f"ITEM: TIMESTEP\n{10 * k}\nITEM: NUMBER OF ATOMS\n2\nITEM: BOX BOUNDS pp pp pp\n"
            "0 9\n0 9\n0 9\nITEM: ATOMS id element x y z\n1 Ar 0 0 0\n2 Ar 4 4 4.5\n"
            for k in range(20)
        )
    )
    return "a.dump", lambda: finite(Trajectory(folder / "a.dump", units="metal").read())


def finite(frames):
    assert np.isfinite(frames.positions).all() and np.isfinite(frames.cells).all()


def fit_data(folder):
    name, _ = extxyz(folder)
    return name, lambda: read_frames(folder / name)


def plain(path):
    """Rewrite a JSON file without its checksum, which is optional."""
    content = json.loads(path.read_text())
    del content["has_checksum"], content["checksum"]
    path.write_text(json.dumps(content | ({"version": 1} if "version" in content else {})))


def old_journal_header(folder):
    header, rows, _ = harmonic_rows(n=20)
    write_journal(folder, header, rows)
    plain(folder / "journal.json")
    (folder / "journal.bin").write_bytes(rows.tobytes())
    assert read_rows(folder)[1].tobytes() == rows.tobytes()
    return "journal.json", lambda: count_exchanges(*read_rows(folder))


def old_job(folder):
    names, _ = job(folder)
    plain(folder / names[0])
    (folder / names[2]).unlink()
    return names[0], lambda: read_job((folder / names[0]).parent)


def old_series(folder):
    name, read = old_job(folder)
    return name.replace(JOB, SERIES), read


def colvar(folder):
    rows = "".join(f" {0.1 * k:.3f} {np.sin(k):.6f}\n" for k in range(20))
    (folder / "COLVAR").write_text("#! FIELDS time q\n" + rows)
    return "COLVAR", lambda: read_colvar(folder / "COLVAR")


def template(folder):
    (folder / "start.xyz").write_text(
        "2\n# CELL(abcABC): 9 9 9 90 90 90 cell{angstrom} positions{angstrom}\nAr 0 0 0\nAr 4 4 4\n"
    )
    return "start.xyz", lambda: read_template(str(folder / "start.xyz"))


def template_extxyz(folder):
    name, _ = extxyz(folder)
    return name, lambda: read_template(str(folder / name))


def run_toml(folder):
    (folder / "run.toml").write_text(
        '[states]\ntemperatures_K = [600, 660.5]\n[lammps]\nstructure = "in.structure"\n'
        'script = "in.run"\nelements = ["Cu", "Ni"]\n[exchange]\nattempts = 20\nsteps = 10\n'
        'seed = 4711\n[checkpoint]\nevery = 10\ntime_limit = "23:50:00"\n'
    )
    return "run.toml", lambda: read_remd(str(folder / "run.toml"))


def pin_toml(folder):
    write_run(folder)
    return "run.toml", lambda: build_box(read_pin(str(folder / "run.toml")))


THEIRS = {
    f.__name__: f
    for f in (
        log_one,
        log_yaml,
        log_multi,
        log_temper,
        log_of_all,
        extxyz,
        ipi_properties,
        ipi_extras,
        ipi_input,
        colvar,
        old_journal_header,
        old_job,
        old_series,
        trajectory,
        dump,
        fit_data,
        template,
        template_extxyz,
        run_toml,
        pin_toml,
    )
}


def of_theirs(kind, folder, trials, seed=3):
    rng = np.random.default_rng(seed)
    name, read = THEIRS[kind](folder)
    read()
    whole = (folder / name).read_bytes()
    refused = 0
    for _ in range(trials):
        data = whole
        for _ in range(rng.integers(1, 3)):
            damage = (bits, cut, swapped, worded, worded, worded, lined)[rng.integers(7)]
            data = damage(data, rng) or whole
        refused += tried(folder / name, data, read)
    return refused


@pytest.mark.parametrize("kind", ["ipi_properties", "ipi_extras", "log_one", "extxyz"])
def test_extreme_numbers_in_every_column(kind, tmp_path):
    name, read = THEIRS[kind](tmp_path)
    whole = (tmp_path / name).read_bytes()
    numbers = list(re.finditer(rb"-?\d+\.\d+(e[-+]\d+)?", whole))
    refused = 0
    for one in numbers[len(numbers) // 2 :][:12]:
        for word in (b"nan", b"inf", b"-inf", b"1e308", b"-1e200", b"1e-320", b"0"):
            refused += tried(
                tmp_path / name, whole[: one.start()] + word + whole[one.end() :], read
            )
    assert refused


@pytest.mark.parametrize(
    ("kind", "changes"),
    [  # rare kinds of damage
        ("checkpoint", {"has_checksum": "hcs_checksum", '"checksum': '"cheaksum'}),
        ("restart", {"quorum-sha256": "quorum2sha256", ".5, 2, 3": ".5, -, 3"}),
        ("log_one", {"all pair quorum": "all pair"}),
        ("log_yaml", {"c_members[4]": "c_members[0]"}),
        ("log_temper", {"10 300 nvt": "10 step nvt"}),
        ("dump", {"1 Ar 0 0 0": "1\0Ar 0 0 0"}),
        ("dump", {"Ar": "²"}),
        ("dump", {"element x y z": "element x y" + " w" * 600}),
        ("extxyz", {'step=0 energy_ensemble="': 'step=0 energy_ensemble="" lost="'}),
        ("pin_toml", {'"Ar"': '"99999999999999999999"'}),
        ("fit_data", {"R:3": "R:68410269"}),
        ("template_extxyz", {"2\nLattice": "99999999999999999999\nLattice"}),
    ],
)
def test_damage_that_chance_has_found(kind, changes, tmp_path):
    names, read = (OURS | THEIRS)[kind](tmp_path)
    path = tmp_path / (names[0] if kind in OURS else names)
    unchanged, text = (read() if kind in OURS else None), path.read_text()
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new)
    tried(path, text.encode(), read, unchanged)


@pytest.mark.parametrize("data", [b"\0" * 9, b"\xff\xfe", b"\xef\xbb\xbf\n"])
@pytest.mark.parametrize("kind", THEIRS)
def test_a_file_of_nothing_but_zeros_or_a_byte_order_mark(kind, data, tmp_path):
    name, read = THEIRS[kind](tmp_path)
    tried(tmp_path / name, data, read)


@pytest.mark.parametrize("kind", THEIRS)
def test_files_of_others(kind, tmp_path):
    # a template is the first of 20 frames alone
    assert of_theirs(kind, tmp_path, 100) > (0 if kind == "template_extxyz" else 10)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("kind", THEIRS)
def test_files_of_others_often(kind, seed, tmp_path):
    # ASE takes long
    trials = {"fit_data": 2_500, "template_extxyz": 2_500}.get(kind, 10_000)
    least = 0 if kind == "template_extxyz" else trials // 10
    assert of_theirs(kind, tmp_path, trials, seed) > least
