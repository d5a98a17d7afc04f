"""Reading in chunks gives the same numbers and messages, and needs little extra memory."""

import tracemalloc

import numpy as np
import pytest

import ipi_like
import lammps_like
from quorum_md.base import tables as text_rows
from quorum_md.base.tables import NumberRows, number
from quorum_md.errors import QuorumError
from quorum_md.runs import extxyz as extxyz_run
from quorum_md.runs.ipi.outputs import read_committee, read_properties
from quorum_md.runs.lammps import load_run


def read(rows):
    numbers = NumberRows("file", "columns")
    numbers.add_many(dict(enumerate(rows, 1)))
    return numbers.finish()


@pytest.fixture(params=[1, 12, 31, 1 << 20])
def chunk(request, monkeypatch):
    monkeypatch.setattr(text_rows, "_CHUNK_CHARACTERS", request.param)


@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 6, 7, 50])
def test_numbers_whatever_the_chunk(chunk, n):
    expected = np.random.default_rng(n).normal(size=(n, 3))
    rows = [" ".join(f"{x:.17g}" for x in row) for row in expected]
    np.testing.assert_array_equal(read(rows), expected)
    for end in ("1 2", "1 2 x", "1 2 3 4"):
        with pytest.raises(QuorumError, match=f"line {n + 1}: got .*, expected 3 numbers, columns"):
            read([*rows, end])
        with pytest.raises(QuorumError, match=f"line {n + 1}: "):
            read([*rows, end, "1 2 3"])


def test_bad_rows(chunk):
    with pytest.raises(QuorumError, match="line 1: got x, expected 1 numbers"):
        read(["x"])
    with pytest.raises(QuorumError, match="holds no rows of numbers"):
        read([])


def test_short_and_long_rows_do_not_make_up_for_each_other(chunk):
    with pytest.raises(QuorumError, match="line 2: got 2 numbers, expected 3 numbers"):
        read(["1 2 3", "4 5", "6 7 8 9", "1 2 3"])


def test_words_of_numbers(chunk):
    found = read(["nan inf -inf", "1e3 +2 -.5"])
    np.testing.assert_array_equal(found, [[np.nan, np.inf, -np.inf], [1000, 2, -0.5]])


@pytest.mark.parametrize(
    "word",
    "1.5-2.5 1.5.2 1.5x 1_000 1,5 - 1e 1e- 1.5e5.2 0x10 1d3 --1 Å 1e5 1.e+05 .5 +2 -nan".split(),
)
def test_words_that_begin_as_numbers(chunk, word):
    """A fast parser may read 1.5 of 1.5x."""
    rows = [f"{k} -2.5e-07 {k}.25" for k in range(20)]
    rows[7] = f"7 {word} 7.25"
    try:
        expected = number(word)
    except ValueError:
        with pytest.raises(QuorumError, match="line 8: got 7 "):
            read(rows)
    else:
        np.testing.assert_array_equal(
            read(rows)[:, 1], [*[-2.5e-07] * 7, expected] + [-2.5e-07] * 12
        )


def test_a_header_that_grows_after_rows(tmp_path, chunk):
    path = tmp_path / "out"
    head = "# column 1 --> step : s\n# column 2 --> volume{angstrom3} : v\n"
    path.write_text(
        head + "".join(f"{k} 1\n" for k in range(20)) + "# column 3 --> time : t\n2 2\n"
    )
    with pytest.raises(QuorumError, match="for 3 numbers in a row, but rows of 2"):
        read_properties(path)


def files_of(folder, n=60, members=6):
    run = ipi_like.harmonic_run(n, members=members)
    out, committee = ipi_like.write_run(folder, run, stride=1, committee_stride=1)
    log, xyz = folder / "log.lammps", folder / "run.xyz"
    log.write_text(lammps_like.log(f"run {n}\n", lammps_like.one(run, range(n))))
    with open(xyz, "w") as file:
        for t in range(n):
            members_text = " ".join(f"{x:.9f}" for x in run["energies"][t])
            file.write(
                f"1\nProperties=species:S:1:pos:R:3 energy={run['potential'][t]:.9f} step={t} "
                f'energy_ensemble="{members_text}" Lattice="9 0 0 0 9 0 0 0 {9 + t % 7}"\nW 0 0 0\n'
            )
    return run, out, committee, log, xyz


def everything(folder):
    """All numbers and notes that the readers give for files cut at every kind of place."""
    run, out, committee, log, xyz = files_of(folder)
    found = []
    for cut in (0, 1, 9, 30, 100):
        for path, kind in ((out, "out"), (committee, "extras"), (log, "log"), (xyz, "xyz")):
            text = path.read_text()
            end = text.index("Loop time") if kind == "log" and cut else len(text)
            short = folder / f"short.{kind}"
            short.write_text(text[: end - cut])
            if kind == "out":
                table = read_properties(short)
                found += [c.values for c in table.columns]
            elif kind == "extras":
                found += read_committee(short)
            else:
                loaded = (
                    load_run(short) if kind == "log"
                    else extxyz_run.load_run(short, temperature_K=300)
                )  # fmt: skip
                found += [loaded.steps, loaded.energies_eV, loaded.notes]
                found += [column.values for column in loaded.table.columns]
    return found


def test_all_readers_whatever_the_chunk(tmp_path, monkeypatch):
    whole = everything(tmp_path)
    monkeypatch.setattr(text_rows, "_CHUNK_CHARACTERS", 500)
    for one, other in zip(whole, everything(tmp_path), strict=True):
        np.testing.assert_array_equal(one, other)


@pytest.mark.slow
def test_memory_is_that_of_the_numbers(tmp_path, monkeypatch):
    monkeypatch.setattr(text_rows, "_CHUNK_CHARACTERS", 1 << 18)
    n, members = 2500, 64
    _, out, committee, log, xyz = files_of(tmp_path, n, members)
    numbers = 8 * n * members
    for path, load in (
        (committee, read_committee),
        (log, load_run),
        (xyz, lambda path: extxyz_run.load_run(path, temperature_K=300)),
    ):
        load(path)  # modules that it needs are there now
        tracemalloc.start()
        load(path)
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        assert path.stat().st_size > 2 * numbers
        # twice where columns are sorted out of a log, and a few chunks of text
        assert peak < 2.2 * numbers + 1.25e6, (path, peak, numbers)


def test_a_file_that_grows_while_it_is_read(tmp_path):
    """The rest of an unfinished line does not count as a line of its own."""
    path = tmp_path / "log"
    path.write_text("1 2.5\n2 3")
    lines = text_rows.text_lines(path, "LAMMPS")
    assert next(lines) == "1 2.5"
    with path.open("a") as log:
        log.write(".5\n3 4.5\n")
    assert list(lines) == []
