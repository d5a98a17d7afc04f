"""`quorum new` and `quorum doctor`. That the inputs run is tested where they belong."""

import re
import sys

import pytest

from quorum_md.cli import main
from quorum_md.cli.options import KINDS
from quorum_md.lammps import plugin


@pytest.mark.parametrize("kind", KINDS)
def test_what_is_written_is_accepted(kind, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["new", kind]) == 0
    shown = capsys.readouterr().out
    command = shown.split("Run it:  ")[1].splitlines()[0].removesuffix(" &").split()
    if "quorum" in command:
        words = command[command.index("quorum") + 1 :]
        words = ["prepare" if word == "run" and "pin" in words else word for word in words]
        assert main([*words, "--check"]) == 0, capsys.readouterr().err
    for job in tmp_path.glob("*.sh"):
        assert job.name == "chain.sh" or f"export PATH={sys.prefix}/bin:" in job.read_text()
    assert main(["new", kind]) == 2
    assert "exists already" in capsys.readouterr().err


@pytest.mark.parametrize(
    "kind, pattern", [("i-pi-npt", "i-PI is .*ipi"), ("remd", "LAMMPS .*lammps,mpi")]
)
def test_a_missing_engine_is_reported_with_the_inputs(kind, pattern, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("quorum_md.cli.start.installed_version", lambda distribution: None)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["new", kind, str(tmp_path / "run")]) == 0
    assert re.search(rf"{pattern}\]'`?\n", capsys.readouterr().out)


def test_doctor(capsys, monkeypatch, tmp_path):
    """The doctor passes without activation, even if PATH has another MPI's mpiexec first."""
    plugin.build()
    other = tmp_path / "mpiexec"
    other.write_text("#!/bin/sh\nexit 1\n")
    other.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    code = main(["doctor"])
    shown = capsys.readouterr().out
    assert code == 0, shown
    for line in ("32 members", "mpiexec starts 2 ranks", "i-PI .* 10 steps", "LAMMPS .* 10 steps"):
        assert re.search(line, shown), shown
    assert f"PATH has {other} first: use {sys.prefix}/bin/mpiexec" in shown
    # as if mpiexec belonged to another MPI
    monkeypatch.setattr("quorum_md.cli.start.RANKS", "print(1)")
    assert main(["doctor"]) == 1
    assert re.search("MPI .*FAILS: .*use the mpiexec", capsys.readouterr().out)
