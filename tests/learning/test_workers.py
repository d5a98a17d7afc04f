"""With `reuse_process`, the file of the calculator is loaded once for many structures."""

import os
import sys
import time
from pathlib import Path

import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from dft_tools import change

from quorum_md.models.dft.calculate import load
from quorum_md.models.dft.code import Code
from quorum_md.models.dft.labeller import Budget, Labeller, OtherSettings, OutOfTime
from quorum_md.models.dft.reference import Reference
from quorum_md.models.dft.store import Store

DFT = """import os, time
from ase.calculators.emt import EMT

shared = EMT()

def calculator(atoms):
    print("process", os.getpid(), flush=True)
    if len(atoms) == 3:
        raise RuntimeError("no convergence")
    time.sleep(600 if len(atoms) == 5 else 0)
    return shared
"""


@pytest.fixture
def labeller(tmp_path):
    (tmp_path / "dft.py").write_text(DFT)
    code = Code(tmp_path, calculator="dft.py:calculator", reuse_process=True)
    made = Labeller(Reference(code), Store(tmp_path / "learn"))
    yield made
    made.close()


def cells(*sizes):
    structures = [bulk("Cu") * (n, 1, 1) for n in sizes]
    for k, atoms in enumerate(structures):
        atoms.rattle(0.05, seed=k)
    return structures


def processes(labeller):
    texts = (path.read_text() for path in labeller.store.calculations.glob("*/output.txt"))
    return {int(text.split()[1]) for text in texts if text}


@pytest.mark.parametrize(("given", "on_import"), [(None, "passive"), ("active", "active")])
def test_threads_of_a_model_sleep_while_they_wait(tmp_path, monkeypatch, given, on_import):
    """Unless the user has chosen otherwise. A DFT program that starts later keeps its default."""
    monkeypatch.setattr("sys.path", [*sys.path])
    monkeypatch.setenv("OMP_WAIT_POLICY", given or "")
    if not given:
        monkeypatch.delenv("OMP_WAIT_POLICY")
    (tmp_path / "dft.py").write_text("import os\npolicy = os.environ['OMP_WAIT_POLICY']")
    assert load(f"{tmp_path}/dft.py:policy") == on_import
    assert os.environ.get("OMP_WAIT_POLICY") == given


@pytest.mark.slow
def test_one_process_serves_until_it_fails_or_its_file_changes(labeller, tmp_path):
    structures = cells(2, 4, 2)
    for atoms, result in zip(structures, labeller.label(structures), strict=True):
        atoms.calc = EMT()
        assert result.get_potential_energy() == pytest.approx(
            atoms.get_potential_energy(), abs=1e-6
        )
    assert len(processes(labeller)) == 1
    # the last attempt at the failing structure and the next structure each get a new process
    assert len(labeller.label(cells(3, 6))) == 1 and len(processes(labeller)) == 3
    (failed,) = labeller.store.calculations.glob("*/failed.txt")
    assert "RuntimeError: no convergence" in failed.read_text()
    change(tmp_path / "dft.py", "EMT()", "EMT(asap_cutoff=True)")
    with pytest.raises(OtherSettings):
        labeller.label(cells(8))
    labeller.close()
    assert not any(Path(f"/proc/{pid}").exists() for pid in processes(labeller))


def test_the_time_limit_ends_the_process(labeller):
    labeller.label(cells(2))
    labeller.budget = Budget(end=time.monotonic() + 0.5)
    with pytest.raises(OutOfTime):
        labeller.label(cells(5))
    with pytest.raises(ProcessLookupError):
        os.kill(*processes(labeller), 0)


@pytest.mark.slow
def test_several_processes_share_the_cores_and_keep_the_order_of_the_structures(
    tmp_path, monkeypatch
):
    """The first calculation ends only after the last one has begun."""
    (tmp_path / "dft.py").write_text(f"""import os, pathlib, time
from ase.calculators.emt import EMT

def calculator(atoms):
    assert os.environ["OMP_NUM_THREADS"] == "3"
    flag = pathlib.Path({str(tmp_path)!r}, "learn", "begun")
    if len(atoms) == 4:
        flag.touch()
    while len(atoms) == 1 and not flag.exists():
        time.sleep(0.05)
    return EMT()
""")
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    monkeypatch.setattr("quorum_md.models.dft.workers.n_cores", lambda: 6)
    code = Code(tmp_path, calculator="dft.py:calculator", reuse_process=True)
    labeller = Labeller(Reference(code, n_ranks=2), Store(tmp_path / "learn"))
    labeller.label(cells(1, 2, 4))
    labeller.close()
    assert [*map(len, labeller.frames)] == [1, 2, 4]
