"""`quorum view`, looked at by a browser."""

import os
import re
import shutil

import pytest
from ase.build import bulk
from ase.io import write

import hangs
from quorum_md.cli import main

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
QUIET = (  # no window, and no network
    "--headless --disable-quic --no-first-run --disable-background-networking "
    "--disable-component-update --disable-sync"
)


@pytest.fixture
def page(tmp_path, capsys):
    frames = []
    for seed in range(4):
        atoms = bulk("Nb", "bcc", 3.3, cubic=True) * 2
        atoms.symbols[::2] = "Mo"
        atoms.rattle(0.05, seed=seed)
        frames.append(atoms)
    write(tmp_path / "run.extxyz", frames)
    page = tmp_path / "view.html"
    assert main(["view", str(tmp_path / "run.extxyz"), "-o", str(page), "--most", "3"]) == 0
    assert "3 frames" in capsys.readouterr().out
    return page


def test_the_page_holds_its_data(page):
    data = page.read_text().split('type="application/json">')[1]
    for name in ("uncertainty", "spread", "unlike neighbours"):
        assert f'"{name}": {{"target"' in data
    assert main(["view", str(page.with_name("run.extxyz")), "--most", "0"]) == 2


def shown(page, *options):
    """The document after the browser has run its scripts, without these."""
    if CHROMIUM is None:
        pytest.skip("no browser to open the page with")
    command = [CHROMIUM, *QUIET.split(), f"--user-data-dir={page.parent / 'profile'}", *options]
    if os.geteuid() == 0:  # the browser does not start as root with its sandbox
        command.append("--no-sandbox")
    command += ["--virtual-time-budget=20000", "--dump-dom", page.as_uri()]
    text = hangs.run(command, capture_output=True, text=True, timeout=400).stdout
    return re.sub(r"(?s)<(script|noscript)\b.*?</\1>", "", text)


@pytest.mark.slow
def test_a_browser_draws_the_page(page):
    text = shown(page, "--enable-unsafe-swiftshader")  # WebGL in software
    assert re.search('<body[^>]* data-ready="yes"', text) and 'id="problem"' not in text


@pytest.mark.slow
def test_a_browser_without_webgl_says_why(page):
    text = shown(page, "--disable-3d-apis")
    assert re.search('<p id="problem">[^<]*WebGL', text) and "data-ready" not in text


def test_an_element_that_the_default_model_lacks(tmp_path, capsys):
    write(tmp_path / "cu.extxyz", bulk("Cu", cubic=True))
    assert main(["view", str(tmp_path / "cu.extxyz"), "-o", str(tmp_path / "view.html")]) == 2
    assert re.search(r"cu\.extxyz: element Cu .*; give a --model", capsys.readouterr().err)
