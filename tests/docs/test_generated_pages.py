"""The reference has every option and key, with its true default; inputs on the pages are real."""

import json
import re
import runpy
import tomllib
from dataclasses import MISSING, replace
from pathlib import Path

import h5py
import numpy as np
import pytest

from described_keys import undescribed
from quorum_md.base.run_file import from_table
from quorum_md.exchange.input import RemdInput, read_remd
from quorum_md.exchange.records import JournalHeader, write_exchange_records
from quorum_md.pinning.input import PinInput, read_pin
from quorum_md.runs.records import read_records, write_records

ROOT = Path(__file__).parents[2]
GENERATOR = runpy.run_path(str(ROOT / "docs" / "generated_pages.py"))


def test_options_of_subcommands_are_listed():
    page = GENERATOR["commands"]()
    assert "--stress" in page.partition("### quorum pin analyse")[2].partition("\n## ")[0]
    assert "--only" in page.partition("### quorum pin run")[2].partition("\n### ")[0]


@pytest.mark.parametrize(
    ("path", "make"), [("RUN_FILES_PAGE", "run_files"), ("READING_PAGE", "reading_runs")]
)
def test_the_committed_pages_are_current(path, make):
    page = GENERATOR[path]
    if page.read_text(encoding="utf-8") != GENERATOR[make]():
        pytest.fail(f"{page} is out of date; run `python docs/generated_pages.py`, and commit it")


@pytest.mark.parametrize("title", GENERATOR["RUN_FILES"])
def test_every_default_is_toml_for_the_true_one(title):
    kind = GENERATOR["RUN_FILES"][title]
    _, *texts = GENERATOR["run_file"](title, kind).split("### ")
    for keys, text in zip(GENERATOR["tables_of"](kind).values(), texts, strict=True):
        shown = dict(re.findall(r"^\| `(\w+)` \| [^|]+ \| ([^|]+) \| \S", text, re.M))
        for name, (_, key) in keys.items():
            true = key.default if key.default_factory is MISSING else key.default_factory()
            if shown[name] in ("needed", "–"):
                assert true is MISSING if shown[name] == "needed" else not true and true != 0
                continue
            value = tomllib.loads(f"x = {shown[name].strip('`')}")["x"]
            assert (tuple(value) if isinstance(value, list) else value) == true


def first_toml(page, kind, after=""):
    text = (ROOT / "docs" / "how-to" / page).read_text().split(after or "#", 1)[1]
    return from_table(page, kind, tomllib.loads(re.search(r"(?s)```toml\n(.*?)```", text)[1]))


def test_the_run_files_on_the_pages_are_those_of_quorum_new():
    templates = ROOT / "inputs" / "runs"
    pin = read_pin(str(templates / "pin.toml")).settings
    assert first_toml("melting-points.md", PinInput, "## Temperatures and lengths") == pin
    remd = read_remd(str(templates / "run.toml")).settings
    assert first_toml("replica-exchange.md", RemdInput) == remd


def content_of(group):
    """Attributes, datasets and groups of HDF5 as nested dictionaries."""
    inner = {k: content_of(x) if isinstance(x, h5py.Group) else None for k, x in group.items()}
    return inner | {k: json.loads(x) if k == "header" else None for k, x in group.attrs.items()}


def test_every_key_of_a_record_is_described(tmp_path):
    settings = (2, ("press",), 10, 2.0, 1, "neighbors", 1, "mean", {"k": (1.0, 2.0)}, {"a.pt": "0"})
    header = JournalHeader((300.0, 400.0), (0.0, 0.0), *settings)
    rows = np.zeros(3, header.dtype())
    rows["step"], rows["energy_eV"], rows["volume_A3"] = [10, 20, 30], 1.0, 100.0
    rows["members_eV"], rows["replicas"], rows["after"] = [0.9, 1.1], [0, 1], [0, 1]
    write_exchange_records(tmp_path / "records.h5", header, rows, n_atoms=4)
    run = read_records(tmp_path / "records.h5", discard=0)[0]
    write_records(tmp_path / "run.h5", [replace(run, first_step=0, damping_time_fs=100.0)])
    for name in ("records.h5", "run.h5"):
        with h5py.File(tmp_path / name) as record:
            content = content_of(record)
        assert not undescribed(content, "records.md", "the-file")
    content["runs"]["0"]["new"] = None
    assert undescribed(content, "records.md", "the-file") == {"runs.0.new"}
