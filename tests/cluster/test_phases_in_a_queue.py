"""`quorum phases` with [dft] under a real Slurm, from the files that `quorum new` writes."""

import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from hangs import until
from quorum_md.cli import main
from slurm_tools import say, submit

pytestmark = pytest.mark.slow
DFT = "from ase.calculators.emt import EMT\n\ndef calculator(atoms):\n    return EMT()\n"
# each job notes its start and waits for a folder "go"; the first one after the trial is lost
BEFORE_DFT = """basename "$PWD" >> "$STARTS"
if [ "${PWD##*/}" != trial ]; then
    until [ -d ../../../go ]; do sleep 0.5; done
    mkdir ../../../lost 2> /dev/null && exit 1
fi
python3 """


def replace_in(name, old, new):
    text = Path(name).read_text()
    assert old in text
    Path(name).write_text(text.replace(old, new))


def list_queue():
    return sorted(say("squeue", "-h", "-o", "%A").split())


def test_jobs_outlive_their_driver_and_a_batch_script_continues(
    tmp_path, monkeypatch, capsys, slurm
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STARTS", str(tmp_path / "starts"))
    assert main("new phases --formula Cu --structure fcc --code espresso".split()) == 0
    Path("dft.py").write_text(DFT)
    replace_in("dft.sh", "python3 ", BEFORE_DFT)
    replace_in("phases.toml", '\ncalculator = "', '\nat_once = 4\ncalculations = 12\n# "')
    replace_in("phases.toml", "# command", "command")
    replace_in("phases.toml", 'formula = "Cu"', 'formula = "Cu", lattice_A = 3.6')
    assert main(["phases", "phases.toml", "--check", "--dft"]) == 3  # the budget is too small
    assert "core-hours for the 90 cells of 32 atoms" in capsys.readouterr().out

    with subprocess.Popen(
        [sys.executable, "-m", "quorum_md.cli", "phases", "phases.toml"]
    ) as driver:
        try:
            until(lambda: len(Path("starts").read_text().split()) == 5)
            queued = list_queue()
            assert main(["phases", "phases.toml", "--status"]) == 3
        finally:
            driver.send_signal(signal.SIGTERM)
    said = capsys.readouterr().out
    assert "a run is active" in said and "yet: 4; the oldest is" in said and "resume" not in said
    assert driver.returncode == 3 and list_queue() == queued

    assert main(["phases", "phases.toml", "--submit"]) == 3
    waiting = sorted(Path("phases/queued.txt").read_text().split())
    assert waiting == list_queue() and len(waiting) == 11 and {*queued} < {*waiting}

    Path("go").mkdir()
    submit(tmp_path, "phases_dft.sh")
    output = Path("phases.out")
    until(lambda: output.exists() and "ended with code" in output.read_text(), 900)
    assert "all 12 DFT calculations are spent" in output.read_text()
    starts = Counter(Path("starts").read_text().split())
    assert sorted(starts.values())[-2:] == [1, 2] and not [*Path("phases").rglob("failed.txt")]
